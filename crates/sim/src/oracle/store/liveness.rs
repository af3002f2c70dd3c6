//! Checks that operations end in time, that they succeed after the faults but never in a minority,
//! and that watched objects converge.
//!
//! To show this, the [final round](crate::history::Phase::FinalRound) acquires every lock and reads
//! the counters and keys, after all faults and earlier operations have ended.

use super::timeline::{NEVER, Operation, Timeline};
use crate::history::{EventKind, Phase};
use crate::network::Host;
use crate::oracle::objects::Timeouts;
use crate::oracle::{Invariant, Violation, tally};
use crate::store::{StoreEvent, StoreReply, StoreRequest, Watched};
use rgroups_core::Time;
use rgroups_core::services::store::{Failure, Rejection};
use std::collections::BTreeSet;

/// The links that are blocked from each time on, as pairs of sender and receiver.
type Cuts<'a> = Vec<(Time, &'a [(Host, Host)])>;

pub(super) fn check(t: &Timeline<'_>) -> Vec<Violation> {
    let timeouts = Timeouts::of(t.h);
    let mut cuts: Cuts<'_> = vec![(Time::ZERO, &[])];
    cuts.extend(t.h.entries.iter().filter_map(|f| match &f.event {
        EventKind::Partitioned(blocked) => Some((f.at, &blocked[..])),
        _ => None,
    }));
    let mut found = Vec::new();
    for op in t.operations.values() {
        let period = (op.started.at, op.ended.map(|(end, _)| end.at));
        if timeouts.is_late(Invariant::StoreDeadline, op.started.by, period, op.call.within) {
            let text = format!("operation {} outlasted {:?}", op.id, op.call.within);
            found.push(t.violation(Invariant::StoreDeadline, op.started, &text));
        }
        found.extend(minority_success(t, op, &cuts));
    }
    if let Some(start) = final_round_with_quorum(t) {
        let last = t.operations.values().filter(|op| op.started.index > start);
        found.extend(last.clone().filter_map(|op| final_failure(t, op)));
        found.extend(divergence(t, &last.collect::<Vec<_>>()));
    }
    found
}

/// Returns the history index of the final round, if enough voters run from then until it ends.
pub(super) fn final_round_with_quorum(t: &Timeline<'_>) -> Option<usize> {
    let (start, end) = (t.h.phase(Phase::FinalRound)?, t.h.phase(Phase::AtRest)?);
    let running = t.voters.keys().filter(|v| t.h.departure_of(**v).is_none_or(|i| i > end));
    (running.count() >= t.quorum(Time::ZERO..=NEVER).1.max(1)).then_some(start)
}

/// [`Invariant::StoreAvailability`]: with a quorum of voters, every operation of the final round
/// succeeds.
fn final_failure(t: &Timeline<'_>, op: &Operation<'_>) -> Option<Violation> {
    let result = op.ended.map(|(_, result)| result);
    let was_lost = || t.events.iter().any(|event| matches!(event.kind, StoreEvent::StateLost));
    let holds = match result {
        Some(Ok(_)) => true,
        // A counter from an earlier generation fails until it is set.
        Some(Err(Failure::Rejected(Rejection::StateLost))) => was_lost(),
        _ => false,
    };
    tally::violates(Invariant::StoreAvailability, holds, None).then(|| {
        let text = format!("{:?} ended with {result:?}", op.call.request);
        t.violation(Invariant::StoreAvailability, op.started, &text)
    })
}

/// [`Invariant::WatchConvergence`]: all watchers have the same entries, which the final reads
/// confirm, and no leader remains.
fn divergence(t: &Timeline<'_>, last: &[&Operation<'_>]) -> Vec<Violation> {
    let expires = |writer| {
        let request = t.operations.get(&writer).map(|op| op.call.request);
        matches!(request, Some(StoreRequest::Write { ttl: Some(_), .. }))
    };
    let contradicts = |watched: &Watched, op: &Operation<'_>| match (op.call.request, op.success())
    {
        (StoreRequest::Get(key), Some((_, StoreReply::Entry(_, read)))) => {
            let entry = watched.entries.get(&key).copied();
            entry != read && !(entry.is_none() && read.is_some_and(|r| expires(r.writer)))
        }
        _ => false,
    };
    let mut first = None;
    let mut found = Vec::new();
    for event in &t.events {
        let StoreEvent::Sampled(watched) = event.kind else { continue };
        let (other, theirs) = *first.get_or_insert((event.by, watched));
        let mut keys = watched.entries.keys().chain(theirs.entries.keys());
        let differing = keys.find(|key| watched.entries.get(key) != theirs.entries.get(key));
        let problem = if let Some(key) = differing {
            Some(format!("its replica differs from that of {} in key {key}", t.h.name(other)))
        } else if let Some(op) = last.iter().find(|op| contradicts(watched, op)) {
            Some(format!("its replica contradicts the result of operation {}", op.id))
        } else {
            watched.leader.map(|(leader, _)| format!("{} is still elected", t.h.name_of(leader)))
        };
        tally::checked(Invariant::WatchConvergence, 1);
        found.extend(problem.map(|text| t.violation(Invariant::WatchConvergence, *event, &text)));
    }
    found
}

/// [`Invariant::QuorumRequired`]: an operation succeeds only if it can have reached a quorum of
/// running voters.
fn minority_success(t: &Timeline<'_>, op: &Operation<'_>, cuts: &Cuts<'_>) -> Option<Violation> {
    let (end, _) = op.success().filter(|_| t.setup.quorum > 0)?;
    let first = cuts.partition_point(|(at, _)| *at < op.started.at).saturating_sub(1);
    let during = || cuts[first..].iter().take_while(|(at, _)| *at <= end.at);
    let is_open = |link| during().any(|(_, blocked)| !blocked.contains(&link));
    let host = |of: crate::connections::Incarnation| t.h.incarnations[of.0].host;
    let running =
        t.voters.iter().filter(|(_, r)| *r.start() <= end.at && *r.end() >= op.started.at);
    let running: Vec<Host> = running.map(|(voter, _)| host(*voter)).collect();
    let mut reached = BTreeSet::from([host(end.by)]);
    while let Some(next) = running
        .iter()
        .find(|to| !reached.contains(to) && reached.iter().any(|from| is_open((*from, **to))))
    {
        reached.insert(*next);
    }
    let voters = running.iter().filter(|voter| reached.contains(voter)).count();
    tally::violates(Invariant::QuorumRequired, voters >= t.quorum(op.started.at..=end.at).0, None)
        .then(|| {
            let text = format!("operation {} succeeded with {voters} voters", op.id);
            t.violation(Invariant::QuorumRequired, end, &text)
        })
}
