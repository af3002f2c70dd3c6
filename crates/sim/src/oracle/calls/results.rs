//! Checks the per-target results of an RPC: they are accurate, and they justify the end of the RPC.
//!
//! A target that receives a state transfer meanwhile may skip the RPC, and reports whether the
//! state includes its effect (`CoveredByState`) or not (`MissingFromState`).

use super::super::faults::{index_after, timing_tolerance};
use super::super::transfers::Transfers;
use super::{Executions, Exemption, Rpc, Violation, first_views, tally, violation};
use crate::cluster::{StateTransferResult, value};
use crate::history::{EventKind, History, ResponseKind};
use crate::marks::SimMark;
use crate::oracle::Invariant;
use rgroups_core::services::rpc::{Failure, MemberResponse, Status, Unreachable, Wait};
use rgroups_core::{Time, Uuid, View};
use std::collections::BTreeSet;
use std::sync::Arc;

/// An RPC that ended with per-target results.
pub(super) struct EndedRpc<'a> {
    pub(super) rpc: &'a Rpc<'a>,
    /// The result of each target.
    pub(super) rows: &'a [MemberResponse],
    /// The history index at which the RPC ended.
    pub(super) to: usize,
    pub(super) transfers: &'a Transfers,
}

impl EndedRpc<'_> {
    pub(super) fn violations(&self, h: &History, executions: &Executions) -> Vec<Violation> {
        let views = self.views(h);
        let mut found: Vec<Violation> = Vec::new();
        let mut add_violation = |invariant, text: Option<String>| {
            found.extend(text.map(|t| violation(h, self.rpc, invariant, &t)));
        };
        tally::checked(Invariant::RpcResults, self.rows.len());
        tally::checked(Invariant::RpcEarlyReturn, 1);
        add_violation(Invariant::RpcResults, self.wrong_targets(h));
        for row in self.rows {
            add_violation(Invariant::RpcResults, self.wrong_status(h, row, executions, &views));
            let text = self.awaits_removed_target(h, row, executions, &views);
            add_violation(Invariant::RpcTargetRemoval, text);
        }
        add_violation(Invariant::RpcTargetRemoval, self.outlives_all_targets(h, &views));
        add_violation(Invariant::RpcEarlyReturn, self.ended_too_early());
        found
    }

    fn began(&self, h: &History) -> Time {
        h.entries[self.rpc.began].at
    }

    fn ended(&self, h: &History) -> Time {
        h.entries[self.to].at
    }

    /// Returns the view in which the RPC began and all later views until it ended. A view installed
    /// in the event-loop iteration in which it began may be its first or its second view.
    fn views(&self, h: &History) -> Vec<(Time, Arc<View>)> {
        let all = h.views_of(self.rpc.record.caller);
        let before = all.iter().filter(|(i, _)| *i < self.rpc.began).count();
        let until = self.ended(h);
        let known = all.into_iter().skip(before.saturating_sub(1));
        known.map(|(i, v)| (h.entries[i].at, v)).take_while(|(at, _)| *at <= until).collect()
    }

    /// Returns the views that were certainly (if `certain`) or possibly installed while the RPC was
    /// pending.
    fn views_while_pending<'v>(
        &self,
        h: &History,
        views: &'v [(Time, Arc<View>)],
        certain: bool,
    ) -> impl Iterator<Item = &'v (Time, Arc<View>)> {
        let (began, ended) = (self.began(h), self.ended(h));
        let during = move |at: Time| match certain {
            true => at > began && at < ended,
            false => at >= began,
        };
        views.iter().filter(move |(at, _)| during(*at))
    }

    fn is_removed(&self, h: &History, m: Uuid, v: &View) -> bool {
        !v.contains(m) || !v.from_same_view(h.id(self.rpc.record.caller), m)
    }

    /// [`Invariant::RpcResults`]: there is one row for each explicit target, or for each member of
    /// the view in which the RPC began.
    fn wrong_targets(&self, h: &History) -> Option<String> {
        let rows: Vec<Uuid> = self.rows.iter().map(|r| r.member).collect();
        let correct = match &self.rpc.record.to {
            Some(to) => {
                let mut once = BTreeSet::new();
                rows == to.iter().copied().filter(|m| once.insert(*m)).collect::<Vec<_>>()
            }
            None => first_views(h, self.rpc).iter().any(|v| *v.members == *rows),
        };
        let names: Vec<String> = rows.iter().map(|m| h.name_of(*m)).collect();
        (!correct).then(|| format!("has results for the wrong targets: {}", names.join(", ")))
    }

    /// [`Invariant::RpcResults`]: the status of a target matches the events at that target.
    fn wrong_status(
        &self,
        h: &History,
        row: &MemberResponse,
        executions: &Executions,
        views: &[(Time, Arc<View>)],
    ) -> Option<String> {
        let (op, m) = (self.rpc.op, row.member);
        let responded =
            executions.responded.get(&(op, m)).filter(|(i, _)| *i < self.to).map(|(_, g)| *g);
        let was_executed = executions.executed.contains_key(&(op, m));
        let was_removed = |certain| {
            self.views_while_pending(h, views, certain).any(|(_, v)| self.is_removed(h, m, v))
        };
        // Each status requires evidence in the history: the matching response, a view that removed
        // the target, or an expired timeout. Statuses that simulated RPCs cannot cause are wrong.
        let correct = match &row.status {
            Status::Answered(reply) => {
                responded == Some(ResponseKind::Value) && *reply == value(op, m)
            }
            Status::Failed(Failure::Error { message, .. }) => {
                responded == Some(ResponseKind::Error) && message == "asked for"
            }
            Status::Failed(Failure::CoveredByState) => {
                SimMark::RpcCoveredByState.reach();
                !was_executed && self.is_in_state(h, m, self.to, executions)
            }
            Status::Failed(Failure::MissingFromState) => {
                !was_executed && self.reported_missing_from_state(h, m)
            }
            // Only the caller's ROUTES sheds here, and only a request that has used half of its time.
            Status::Failed(Failure::Overloaded) => {
                let within = self.rpc.record.within;
                let early = self.ended(h) + timing_tolerance(within) < self.began(h) + within / 2;
                !early && !was_executed
            }
            Status::Failed(
                Failure::Busy | Failure::Unreadable | Failure::Typed(_) | Failure::ShuttingDown,
            ) => false,
            Status::NoSuchMethod => responded == Some(ResponseKind::NoSuchMethod),
            Status::Left => was_removed(false),
            Status::Unreachable(Unreachable::NotMember) => {
                !was_executed && first_views(h, self.rpc).iter().any(|v| !v.contains(m))
            }
            Status::Unreachable(Unreachable::OnlyValues) | Status::Rejected => false,
            Status::TimedOut { sent } => {
                let within = self.rpc.record.within;
                let early = self.ended(h) + timing_tolerance(within) < self.began(h) + within;
                !early && (*sent || !was_executed)
            }
            Status::NotAwaited => true,
        };
        (!correct).then(|| {
            format!(
                "{} has status {:?}, but its response was {responded:?}",
                h.name_of(m),
                row.status
            )
        })
    }

    /// Returns whether `target` received, before history index `end`, a state transfer that
    /// includes the effect of the RPC. That is the case if the provider had executed the RPC by
    /// then, or had itself received such a state.
    fn is_in_state(&self, h: &History, target: Uuid, end: usize, executions: &Executions) -> bool {
        let during = self.rpc.began..end;
        let Some(incarnation) = h.incarnation_of(target) else { return false };
        h.entries_of(incarnation).filter(|(i, _)| during.contains(i)).any(|(taken, f)| {
            let EventKind::StateFetched(_, StateTransferResult::Received(provider, _)) = f.event
            else {
                return false;
            };
            let runs = executions.executed.get(&(self.rpc.op, provider));
            runs.is_some_and(|runs| runs.iter().any(|(i, _)| *i < taken))
                || self.is_in_state(h, provider, taken, executions)
        })
    }

    /// Returns whether `target` reported during the RPC that the state that it received by state
    /// transfer lacks messages of the caller.
    fn reported_missing_from_state(&self, h: &History, target: Uuid) -> bool {
        let caller = h.id(self.rpc.record.caller);
        let report = |incarnation| self.transfers.report(incarnation, caller, self.rpc.began);
        h.incarnation_of(target).and_then(report).is_some_and(|at| at < self.to)
    }

    /// Returns the documented exemption that applies if the caller was waiting for a state transfer
    /// when the view was installed. A transfer holds back views, so the RPC learns of the removal
    /// late.
    fn state_transfer_exemption(&self, h: &History, view_installed: Time) -> Option<Exemption> {
        let iteration =
            h.entries.partition_point(|f| f.at < view_installed)..index_after(h, view_installed);
        self.transfers
            .is_fetching(self.rpc.record.caller, iteration)
            .then_some(Exemption::DelayedByStateTransfer)
    }

    /// [`Invariant::RpcTargetRemoval`]: once a view removes a target, the RPC stops waiting for it.
    /// The target must not end as timed out or still awaited, and a response that it sends after
    /// that view must not be accepted.
    fn awaits_removed_target(
        &self,
        h: &History,
        row: &MemberResponse,
        executions: &Executions,
        views: &[(Time, Arc<View>)],
    ) -> Option<String> {
        let mut views_while_pending = self.views_while_pending(h, views, true);
        let (at, _) = views_while_pending.find(|(_, v)| self.is_removed(h, row.member, v))?;
        let since = |responded: &(usize, ResponseKind)| h.entries[responded.0].at > *at;
        let late = match row.status {
            Status::TimedOut { .. } | Status::NotAwaited => true,
            Status::Answered(_) | Status::Rejected | Status::Failed(_) | Status::NoSuchMethod => {
                executions.responded.get(&(self.rpc.op, row.member)).is_some_and(since)
            }
            Status::Left | Status::Unreachable(_) => false,
        };
        let exemption = self.state_transfer_exemption(h, *at);
        let late = tally::violates(Invariant::RpcTargetRemoval, !late, exemption);
        late.then(|| {
            format!(
                "{} was removed at {at}, but has status {:?}",
                h.name_of(row.member),
                row.status
            )
        })
    }

    /// [`Invariant::RpcTargetRemoval`]: an RPC ends when all its targets have been removed.
    fn outlives_all_targets(&self, h: &History, views: &[(Time, Arc<View>)]) -> Option<String> {
        let mut open: BTreeSet<Uuid> = self.rows.iter().map(|r| r.member).collect();
        for (at, v) in self.views_while_pending(h, views, true) {
            open.retain(|m| !self.is_removed(h, *m, v));
            if open.is_empty() {
                let exemption = self.state_transfer_exemption(h, *at);
                let late = tally::violates(Invariant::RpcTargetRemoval, false, exemption);
                return late.then(|| format!("still pending after its last target left at {at}"));
            }
        }
        None
    }

    /// [`Invariant::RpcEarlyReturn`]: while a target is still awaited, an RPC ends only if it has
    /// as many values from distinct members as its wait mode requires.
    fn ended_too_early(&self) -> Option<String> {
        if self.rows.iter().all(|r| r.status != Status::NotAwaited) {
            return None;
        }
        let value = |r: &&MemberResponse| matches!(r.status, Status::Answered(_));
        let from: BTreeSet<Uuid> = self.rows.iter().filter(value).map(|r| r.member).collect();
        let satisfied = match self.rpc.record.wait {
            Wait::None => true,
            Wait::First => !from.is_empty(),
            Wait::Majority => 2 * from.len() > self.rows.len(),
            Wait::All => false,
        };
        let of = self.rows.len();
        (!satisfied).then(|| {
            format!(
                "ended early with {} of {of} values in mode {:?}",
                from.len(),
                self.rpc.record.wait
            )
        })
    }
}
