//! Rows of multicasts, where nothing is to be seen but their numbers: the next ones of a sender of which
//! nothing is missing. Everything else takes the path of single messages.

use super::{Phase, ReliableMulticast};
use crate::{Cx, MessageRun, RunFlow, Trace};

impl ReliableMulticast {
    /// Gives a row its numbers and keeps it.
    pub(super) fn number_run(&mut self, row: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if self.acks.is_some() || self.repair.is_shut() {
            return RunFlow::Split;
        }
        let id = self.settings.id;
        let first = self.own.window.append_run(id, row);
        row.numbers = Some((id, first));
        self.counters.sent += row.len() as u64;
        for i in 0..row.len() as i64 {
            cx.trace(|| Trace::Multicast { seqno: first.wrapping_add(i) });
        }
        self.own.sent(None, &self.settings, cx);
        self.watch_own_window(cx);
        RunFlow::Pass
    }

    /// A row of another member, or our own copies.
    pub(super) fn receive_run(&mut self, row: &MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let Some((id, first, last)) = row.span() else { return RunFlow::Split };
        let plain = id == self.settings.id && self.acks.is_none();
        if !plain || matches!(self.phase, Phase::Joining(_)) {
            return RunFlow::Split;
        }
        if row.src == cx.local() {
            let done = self.own.window.mark_run_delivered(first, last);
            return if done { RunFlow::Pass } else { RunFlow::Split };
        }
        #[cfg(feature = "mutants")]
        if cx.mutant(crate::stack::mutants::Mutant::NotHeldBackForView) {
            return RunFlow::Split;
        }
        match self.senders.get_mut(&row.src) {
            Some(sender) if !self.repair.is_shut() && sender.window.expects(first) => {
                sender.window.take_run(id, first, row, &mut self.parking);
                self.counters.received += row.len() as u64;
                if sender.window.evicted() > 0 && !sender.evicting {
                    sender.evicting = true;
                    cx.trace(|| Trace::UnstableEvicted { of: row.src });
                    cx.notify_app(crate::AppEvent::UnstableEvicted { of: row.src });
                }
                RunFlow::Pass
            }
            Some(_) | None => RunFlow::Split,
        }
    }
}
