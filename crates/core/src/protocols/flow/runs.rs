//! Rows of multicasts: charged, and counted, as a whole.

use super::RefusedWhole;
use super::control::FlowControl;
use super::credits::{Account, COST_FLOOR};
use crate::stack::trace::Admitted;
use crate::types::message_run;
use crate::wire::ProtId;
use crate::{Cx, MessageRun, RunFlow, Trace};

impl FlowControl {
    /// A row is charged if there is credit for all of it, and nothing waits.
    pub(super) fn charge_run(&mut self, row: &MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if self.accounts.is_empty() {
            return RunFlow::Pass;
        }
        let enters = !self.lines.contains_key(&None) && !self.window_full;
        // The two kinds of accounts there are, summed once.
        let (bare, floored) = (row.cost(0), row.cost(COST_FLOOR));
        let cost = |a: &Account| if a.cost(0) == 0 { bare } else { floored };
        let covers = |a: &Account| a.out.balance() >= cost(a);
        if !enters || !self.accounts.values().all(covers) {
            return RunFlow::Split;
        }
        // No fragment is in a row.
        self.refused = RefusedWhole::default();
        for a in self.accounts.values_mut() {
            let cost = cost(a);
            a.out.spend(cost);
        }
        let header = (row.order == message_run::Order::Wrapped).then_some(ProtId::SEQUENCER);
        cx.trace_all(row.payloads.iter().map(|payload| {
            Trace::Admitted(Admitted {
                to: None,
                loopback: true,
                bytes: payload.len() as u64,
                headers: header.into_iter().collect(),
                fragment_of: None,
            })
        }));
        RunFlow::Pass
    }

    /// The messages of a row share a receipt.
    pub(super) fn count_run(&mut self, row: &mut MessageRun, cx: &mut Cx<'_>) {
        let Some(account) = self.accounts.get_mut(&row.src) else { return };
        let floor = account.cost(0);
        account.inc.arrived(row.cost(floor));
        row.account =
            message_run::Account { pool: self.pool, epoch: account.epoch, floor, ..row.account };
        let (from, pool) = (row.src, self.pool);
        let lengths = row.payloads.iter().map(|payload| payload.len() as u64);
        cx.trace_all(lengths.map(|bytes| Trace::Counted { from, pool, bytes }));
        self.counted(row.src, cx);
    }
}
