//! The fast path for [message runs].
//!
//! It applies when only the sequence numbers need processing: the run is next in order and its
//! sender's window has no gaps. Any other run is split into single messages.
//!
//! [message runs]: crate::MessageRun

use super::{Phase, ReliableMulticast};
use crate::{Cx, MessageRun, Mutant, RunFlow, Trace};

impl ReliableMulticast {
    /// Assigns sequence numbers to an outgoing run and retains its messages.
    pub(super) fn assign_run_seqnos(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if !self.has_capacity_for(run) || self.repair.are_multicasts_held() || self.has_given_up {
            return RunFlow::Split;
        }
        let id = self.settings.id;
        let first = self.send_state.window.append_run(id, run);
        run.numbers = Some((id, first));
        self.counters.sent += run.len() as u64;
        for i in 0..run.len() as i64 {
            cx.trace(|| Trace::Multicast { seqno: first.wrapping_add(i) });
        }
        self.send_state.sent(None, &self.settings, cx);
        self.report_send_window_state(cx);
        RunFlow::Pass
    }

    /// Receives a run from another member or from loopback.
    pub(super) fn receive_run(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let Some((id, first, last)) = run.span() else { return RunFlow::Split };
        let plain = id == self.settings.id && run.is_multicast();
        if !plain || matches!(self.phase, Phase::Joining(_)) {
            return RunFlow::Split;
        }
        if run.src == cx.local() {
            if !self.send_state.window.mark_run_delivered(first, last) {
                return RunFlow::Split;
            }
            self.count_run(run, cx);
            return RunFlow::Pass;
        }
        if cx.mutant(Mutant::NotHeldBackForView) {
            return RunFlow::Split;
        }
        match self.senders.get_mut(&run.src) {
            Some(sender)
                if !self.repair.are_multicasts_held() && sender.window.can_accept_run(first) =>
            {
                sender.window.store_run(id, first, run, &mut self.arena);
                self.counters.received += run.len() as u64;
                if sender.window.evicted() > 0 && !sender.evicting {
                    sender.evicting = true;
                    cx.trace(|| Trace::UnstableEvicted { of: run.src });
                    cx.notify_app(crate::AppEvent::UnstableEvicted { of: run.src });
                }
                self.count_run(run, cx);
                RunFlow::Pass
            }
            Some(_) | None => RunFlow::Split,
        }
    }
}
