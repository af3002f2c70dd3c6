//! Flow control for [message runs], which are charged and counted without being split.
//!
//! [message runs]: crate::MessageRun

use super::FragmentRefusal;
use super::control::FlowControl;
use super::credits::{Account, MIN_MESSAGE_COST};
use crate::stack::trace::Admitted;
use crate::types::message_run;
use crate::wire::ProtId;
use crate::{Cx, MessageRun, RunFlow, Trace};

impl FlowControl {
    /// Charges a run if credit covers all of it and none of its kind is queued; otherwise splits
    /// it.
    pub(super) fn charge_run(&mut self, run: &MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if self.accounts.is_empty() {
            return RunFlow::Pass;
        }
        let to = run.to();
        let must_wait = self.queues.contains_key(&to) || self.window_full && to.is_none();
        // The cost of the run depends only on an account's minimum cost per message, which is
        // either 0 or `MIN_MESSAGE_COST`, so it is computed once for each case.
        let (cost_without_minimum, cost_with_minimum) = (run.cost(0), run.cost(MIN_MESSAGE_COST));
        let cost =
            |a: &Account| if a.cost(0) == 0 { cost_without_minimum } else { cost_with_minimum };
        let covers = |(_, a): (_, &Account)| a.outgoing.balance() >= cost(a);
        if must_wait || !self.targets(to, true, run.src).all(covers) {
            return RunFlow::Split;
        }
        // A run contains no fragments, so no more fragments of a refused message can follow.
        self.refused = FragmentRefusal::default();
        let spend = |a: &mut Account| a.outgoing.spend(cost(a));
        match to {
            Some(to) => self.accounts.get_mut(&to).into_iter().for_each(spend),
            None => self.accounts.values_mut().for_each(spend),
        }
        let header = (run.order == message_run::Order::Wrapped).then_some(ProtId::SEQUENCER);
        cx.trace_all(run.payloads.iter().map(|payload| {
            Trace::Admitted(Admitted {
                to,
                loopback: true,
                bytes: payload.len() as u64,
                headers: header.into_iter().collect(),
                fragment_of: None,
            })
        }));
        RunFlow::Pass
    }

    /// Counts a received run. Its messages share one receipt.
    pub(super) fn count_run(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) {
        let Some(account) = self.accounts.get_mut(&run.src) else { return };
        let min_cost = account.cost(0);
        account.incoming.arrived(run.cost(min_cost));
        run.account =
            message_run::Account { pool: self.pool, epoch: account.epoch, min_cost, ..run.account };
        let (from, pool) = (run.src, self.pool);
        let lengths = run.payloads.iter().map(|payload| payload.len() as u64);
        cx.trace_all(lengths.map(|bytes| Trace::Counted { from, pool, bytes }));
        self.grant_on_arrival(run.src, cx);
    }
}
