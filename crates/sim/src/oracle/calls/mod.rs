//! Checks RPCs.
//!
//! An RPC ends in time, with one result per target that matches the events at that target. No
//! member executes an RPC twice, and every response arrives.
//!
//! A target counts as having applied an RPC if it returned a value, or received the RPC's effect by
//! state transfer.

mod results;

use super::faults::{Faults, member_violation, run_lasted_until};
use super::transfers::Transfers;
use super::validity::credit_waits;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::cluster::{RpcBehaviour, has_taken_effect, rpc_index};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, Phase, ResponseKind, RpcRecord, RpcResult};
use results::EndedRpc;
use rgroups_core::services::rpc::{Failure, MemberResponse, Status, Wait};
use rgroups_core::{Duration, OpId, SendRefusal, Time, Uuid, View};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An RPC, pending or ended.
struct Rpc<'a> {
    op: OpId,
    record: &'a RpcRecord,
    /// The history index at which the RPC was submitted to the stack.
    began: usize,
    /// The history index at which the RPC ended, and its result.
    ended: Option<(usize, &'a RpcResult)>,
    /// The number of results that the caller was given.
    results: usize,
}

/// The executions and responses of all RPCs, by RPC and target.
#[derive(Default)]
struct Executions {
    /// The history index of each execution, and the caller that the target saw.
    executed: BTreeMap<(OpId, Uuid), Vec<(usize, Uuid)>>,
    /// The history index and the kind of the first response.
    responded: BTreeMap<(OpId, Uuid), (usize, ResponseKind)>,
}

/// Checks the deadline, the results and the executions of every RPC.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    if h.calls.is_empty() {
        return Vec::new();
    }
    let (rpcs, executions) = collect_rpcs(h);
    let (faults, transfers) = (Faults::of(h), Transfers::of(h));
    let mut found = Vec::new();
    for rpc in &rpcs {
        found.extend(in_time(h, rpc, &faults));
        found.extend(not_after_leaving(h, rpc));
        if rpc.results > 1 {
            found.push(violation(h, rpc, Invariant::RpcResults, "ended more than once"));
        }
        match rpc.ended {
            Some((to, Ok(outcome))) => {
                let ended = EndedRpc { rpc, rows: &outcome.responses, to, transfers: &transfers };
                found.extend(ended.violations(h, &executions));
            }
            Some((_, result)) => found.extend(refused(h, rpc, result)),
            None => {}
        }
        found.extend(completes_at_rest(h, rpc));
    }
    found.extend(at_most_once(h, &rpcs, &executions));
    found.extend(responses_arrive(h, c, &rpcs, &executions, &faults));
    found
}

fn collect_rpcs(h: &History) -> (Vec<Rpc<'_>>, Executions) {
    let mut rpcs: BTreeMap<OpId, Rpc<'_>> = BTreeMap::new();
    let mut executions = Executions::default();
    for (i, f) in h.entries.iter().enumerate() {
        match (&f.event, f.incarnation) {
            (EventKind::RpcStarted(op), _) => {
                let record = &h.calls[rpc_index(*op) as usize];
                rpcs.insert(*op, Rpc { op: *op, record, began: i, ended: None, results: 0 });
            }
            (EventKind::RpcEnded(op, result), _) => {
                if let Some(rpc) = rpcs.get_mut(op) {
                    rpc.results += 1;
                    rpc.ended.get_or_insert((i, result));
                }
            }
            (EventKind::RpcExecuted(op, by), Some(incarnation)) => {
                executions.executed.entry((*op, h.id(incarnation))).or_default().push((i, *by));
            }
            (EventKind::RpcResponded(op, _, responded), Some(incarnation)) => {
                executions.responded.entry((*op, h.id(incarnation))).or_insert((i, *responded));
            }
            _ => {}
        }
    }
    (rpcs.into_values().collect(), executions)
}

fn violation(h: &History, c: &Rpc<'_>, invariant: Invariant, text: &str) -> Violation {
    member_violation(h, invariant, c.record.caller, &format!("RPC {}: {text}", rpc_index(c.op)))
}

/// [`Invariant::CallDeadline`]: an RPC ends by its deadline, unless the caller is paused.
fn in_time(h: &History, c: &Rpc<'_>, faults: &Faults) -> Option<Violation> {
    let began = h.entries[c.began].at;
    let ended = match (c.ended, h.end_of(c.record.caller)) {
        (Some((i, _)), _) | (None, Some(i)) => h.entries[i].at,
        (None, None) => h.entries.last()?.at,
    };
    let late =
        faults.is_late(h, Invariant::CallDeadline, c.record.caller, began..ended, c.record.within);
    let text =
        || format!("began at {began}, still pending at {ended}, timeout {:?}", c.record.within);
    late.then(|| violation(h, c, Invariant::CallDeadline, &text()))
}

/// [`Invariant::CallDeadline`]: no RPC is pending after its caller has left.
fn not_after_leaving(h: &History, c: &Rpc<'_>) -> Option<Violation> {
    let left = h
        .entries
        .lifecycle_of(c.record.caller)
        .find(|(_, f)| matches!(f.event, EventKind::Left { .. }))?
        .0;
    let pending_after_leave = left > c.began && c.ended.is_none_or(|(i, _)| i > left);
    pending_after_leave
        .then(|| violation(h, c, Invariant::CallDeadline, "still pending when its caller left"))
}

/// [`Invariant::RpcResults`]: an RPC is refused only if the caller is not yet or no longer a
/// member.
fn refused(h: &History, c: &Rpc<'_>, result: &RpcResult) -> Option<Violation> {
    let end = c.ended.map_or(usize::MAX, |(i, _)| i);
    let known = || h.entries_of(c.record.caller).take_while(|(i, _)| *i <= end);
    // The caller is not a member if it is leaving or rejoining, or had no view when the RPC began.
    let is_non_member = || {
        known().any(|(_, f)| matches!(f.event, EventKind::LeaveRequested | EventKind::Rejoining(_)))
            || !known().any(|(i, f)| matches!(f.event, EventKind::View(_)) && i < c.began)
    };
    let justified = matches!(result, Err(SendRefusal::Closed)) && is_non_member();
    tally::violates(Invariant::RpcResults, justified, None).then(|| {
        violation(h, c, Invariant::RpcResults, &format!("refused without cause: {result:?}"))
    })
}

/// [`Invariant::RpcExecution`]: an RPC is executed at most once, with the right caller, and only by
/// its targets.
///
/// An RPC to all members may also reach members that join while it is in flight, and members of
/// another partition after a merge. Neither are in the view in which the RPC began.
fn at_most_once(h: &History, rpcs: &[Rpc<'_>], executions: &Executions) -> Vec<Violation> {
    let mut by_rpc: BTreeMap<OpId, Vec<_>> = BTreeMap::new();
    for execution @ ((op, _), _) in &executions.executed {
        by_rpc.entry(*op).or_default().push(execution);
    }
    let mut found = Vec::new();
    for rpc in rpcs {
        let views = first_views(h, rpc);
        let caller = h.id(rpc.record.caller);
        let is_for = |m: Uuid| match &rpc.record.to {
            Some(to) => {
                to.contains(&m) || views.iter().any(|v| is_outside_full_view(v, to, caller, m))
            }
            None => true,
        };
        for ((_, m), times) in by_rpc.get(&rpc.op).into_iter().flatten() {
            let name = h.name_of(*m);
            if tally::violates(Invariant::RpcExecution, times.len() == 1, None) {
                let text = format!("executed by {name} {} times", times.len());
                found.push(violation(h, rpc, Invariant::RpcExecution, &text));
            }
            if !is_for(*m) {
                let text = format!("executed by non-target {name}");
                found.push(violation(h, rpc, Invariant::RpcExecution, &text));
            }
            if times.iter().any(|(_, by)| *by != h.id(rpc.record.caller)) {
                let text = format!("{name} saw the wrong caller");
                found.push(violation(h, rpc, Invariant::RpcExecution, &text));
            }
        }
    }
    found
}

/// Returns whether `to` lists all members of `view`, with or without the caller, and `m` is outside
/// that view. Such an RPC is treated as an RPC to all members, so `m` may execute it.
fn is_outside_full_view(view: &View, to: &[Uuid], caller: Uuid, m: Uuid) -> bool {
    let all = view.members.iter().all(|x| *x == caller || to.contains(x));
    all && to.iter().all(|x| view.contains(*x)) && !view.contains(m)
}

/// Returns the views in which an RPC may have begun. A view that is installed in the same
/// event-loop iteration may precede or follow the RPC.
fn first_views(h: &History, c: &Rpc<'_>) -> Vec<Arc<View>> {
    let (all, began) = (h.views_of(c.record.caller), h.entries[c.began].at);
    let before = all.iter().filter(|(i, _)| *i < c.began).count();
    let mut possible: Vec<Arc<View>> = Vec::new();
    for (k, (i, v)) in all.into_iter().enumerate().skip(before.saturating_sub(1)) {
        if k < before || h.entries[i].at == began {
            possible.push(v);
        }
    }
    possible
}

/// [`Invariant::RpcExecution`]: in the absence of faults, a response arrives within the delivery
/// bound of a unicast.
fn responses_arrive(
    h: &History,
    c: &Conditions,
    rpcs: &[Rpc<'_>],
    executions: &Executions,
    faults: &Faults,
) -> Vec<Violation> {
    // A member that was recently paused or unreachable has a backlog, so the deadline does not
    // apply if a fault was active within this time before the response.
    const RECOVERY: Duration = Duration::from_secs(1);
    let Some(bounds) = &c.bounds else { return Vec::new() };
    let blocked = credit_waits(h);
    let final_round = h.phase(Phase::FinalRound);
    let by_op: BTreeMap<OpId, &Rpc<'_>> = rpcs.iter().map(|c| (c.op, c)).collect();
    let mut last_response: BTreeMap<OpId, Time> = BTreeMap::new();
    for ((op, _), (i, _)) in &executions.responded {
        let last = last_response.entry(*op).or_default();
        *last = h.entries[*i].at.max(*last);
    }
    let mut found = Vec::new();
    for ((op, m), (i, _)) in &executions.responded {
        let Some(rpc) = by_op.get(op) else { continue };
        let (Some(callee), at) = (h.incarnation_of(*m), h.entries[*i].at) else { continue };
        let deadline = at + bounds.delivery(false);
        let since = Time(at.0.saturating_sub(RECOVERY.as_nanos() as u64));
        let Some((to, Ok(outcome))) = rpc.ended else { continue };
        let caller = rpc.record.caller;
        let held = blocked.iter().any(|w| w.overlaps(callee, at, deadline));
        let ended_early = h.entries[to].at <= deadline || rpc.record.wait == Wait::None;
        let exemption = (!stay_in_common_view(h, caller, callee, since, deadline))
            .then_some(Exemption::SeparatedMembers);
        let exemption = exemption.or(held.then_some(Exemption::Backpressure));
        let exemption = exemption
            .or((!faults.none_in(since, deadline)).then_some(Exemption::DeadlinesDuringFaults));
        // The final round has no faults, and its RPCs have time to outlast any backpressure.
        let is_final = final_round.is_some_and(|start| rpc.began >= start);
        let exemption = exemption.filter(|_| !is_final);
        let arrived = |r: &MemberResponse| {
            let status = &r.status;
            matches!(status, Status::Answered(_) | Status::Failed(_) | Status::NoSuchMethod)
        };
        let received = outcome.responses.iter().any(|r| r.member == *m && arrived(r));
        // A missing response proves nothing if the RPC or the run ended before the deadline.
        if !received && (ended_early || !run_lasted_until(h, deadline)) {
            continue;
        }
        // The history has no arrival times, but an RPC ends when its last response arrives.
        let is_late = is_final
            && outcome.responses.iter().all(arrived)
            && h.entries[to].at > last_response[op] + bounds.delivery(false);
        if tally::violates(Invariant::RpcResponseTime, received && !is_late, exemption) {
            let name = h.name_of(*m);
            let text = format!("the response that {name} sent at {at} did not arrive in time");
            found.push(violation(h, rpc, Invariant::RpcExecution, &text));
        }
    }
    found
}

/// Returns whether `a` and `b` are in each other's view, and neither departs or changes its view
/// from `from` to `to`.
fn stay_in_common_view(h: &History, a: Incarnation, b: Incarnation, from: Time, to: Time) -> bool {
    [(a, b), (b, a)].into_iter().all(|(own, other)| {
        let views = h.views_of(own);
        let changes = views.iter().any(|(i, _)| (from..=to).contains(&h.entries[*i].at));
        let leaves = h.departure_of(own).is_some_and(|i| h.entries[i].at <= to);
        let before = views.iter().rev().find(|(i, _)| h.entries[*i].at < from);
        !changes && !leaves && before.is_some_and(|(_, v)| v.contains(h.id(other)))
    })
}

/// [`Invariant::RpcExecution`], and [`Invariant::NestedRpc`] for nested RPCs: all targets respond
/// to an RPC that begins after all faults have ended.
fn completes_at_rest(h: &History, c: &Rpc<'_>) -> Option<Violation> {
    let rest = h.phase(Phase::FinalRound)?;
    let invariant = match c.record.behaviour {
        RpcBehaviour::Respond => Invariant::RpcExecution,
        RpcBehaviour::Nest(_) => Invariant::NestedRpc,
        RpcBehaviour::After(_)
        | RpcBehaviour::Fail
        | RpcBehaviour::Unknown
        | RpcBehaviour::Hang => return None,
    };
    if c.began < rest || c.record.wait != Wait::All || h.phase(Phase::AtRest).is_none() {
        return None;
    }
    let all_rows = |is: fn(&Status) -> bool| match c.ended {
        Some((_, Ok(o))) => o.responses.iter().all(|r| is(&r.status)),
        _ => false,
    };
    let all = all_rows(has_taken_effect);
    let missing = !all
        && all_rows(|s| has_taken_effect(s) || *s == Status::Failed(Failure::MissingFromState));
    let exemption = missing.then_some(Exemption::IncompleteProvider);
    tally::violates(invariant, all, exemption)
        .then(|| violation(h, c, invariant, "lacks responses although no fault was active"))
}

#[cfg(test)]
mod tests;
