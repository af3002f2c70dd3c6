//! Checks that state is lost only when that is unavoidable, and never silently.
//!
//! The checks distinguish when a generation begins, in the memory of the leading voter, from when
//! an application first sees it in a status.

use super::liveness::final_round_with_quorum;
use super::timeline::{Event, Timeline};
use crate::oracle::{Invariant, Violation, tally};
use crate::store::{CLEARED_KEYS, Condition, StoreEvent, StoreRequest};
use rgroups_core::Time;
use rgroups_core::services::store::{Availability, CounterAction};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(t: &Timeline<'_>) -> Vec<Violation> {
    let mut reported: Vec<u64> = Vec::new();
    for event in &t.events {
        if let StoreEvent::Status(status) = event.kind
            && status.generation != 0
            && !reported.contains(&status.generation)
        {
            reported.push(status.generation);
        }
    }
    let mut found = Vec::new();
    for pair in reported.windows(2) {
        let begins = |e: &&Event<'_>| matches!(e.kind, StoreEvent::Stores(g) if *g == pair[1]);
        let Some(begin) = t.events.iter().find(begins) else { continue };
        tally::checked(Invariant::StoreSurvival, 1);
        found.extend(
            avoidable(t, *begin, pair[0])
                .map(|text| t.violation(Invariant::StoreSurvival, *begin, &text)),
        );
    }
    found.extend(silent_generations(t));
    found.extend(silent_counter_resets(t));
    found
}

/// [`Invariant::StoreSurvival`]: explains why the generation that began with `begin` should not
/// have replaced `previous`.
fn avoidable(t: &Timeline<'_>, begin: Event<'_>, previous: u64) -> Option<String> {
    let (low, high) = t.quorum(Time::ZERO..=begin.at);
    // A state transfer withholds views from the application, but not the voters in a status.
    let statuses = t.events_of(begin.by).filter_map(|event| match event.kind {
        StoreEvent::Status(status) if event.at <= begin.at => Some((event.at, status)),
        _ => None,
    });
    let statuses: Vec<_> = statuses.collect();
    let voters = statuses.last()?.1.voters.iter().filter_map(|m| t.h.incarnation_of(*m));
    let stored: Vec<u64> = voters.clone().map(|voter| t.stored_by(voter, begin.index)).collect();
    let holders = stored.iter().filter(|generation| **generation == previous).count();
    if holders >= high {
        return Some(format!("began a generation although {holders} voters had the previous one"));
    }
    // A voter has also lost the previous generation if it began one that was never reported.
    let newest = stored.iter().copied().max().unwrap_or(0).max(previous);
    let without = |generation| stored.iter().filter(|stored| **stored != generation).count();
    if without(previous).max(without(newest)) >= low {
        return None;
    }
    // A leader that is leaving no longer reports its availability, so the other voters count too.
    let waited_at = |voter| {
        let statuses = t.events_of(voter).filter_map(|event| match event.kind {
            StoreEvent::Status(status) if event.at < begin.at => Some((event.at, status)),
            _ => None,
        });
        let waiting = Vec::from_iter(statuses).into_iter().rev().take_while(|(_, s)| {
            s.voters.len() >= low && s.availability != Availability::Available
        });
        waiting.last().map(|(at, _)| begin.at.since(at))
    };
    let is_recovering = |voter: &_| {
        let availability = |event: &Event<'_>| match event.kind {
            StoreEvent::Status(status) if event.at < begin.at => Some(status.availability),
            _ => None,
        };
        t.events_of(*voter).filter_map(availability).last() == Some(Availability::Recovering)
    };
    let witnesses = voters.filter(is_recovering).chain([begin.by]);
    let waited = witnesses.filter_map(waited_at).max().unwrap_or_default();
    // The leader's clock may be fast.
    (waited + waited / 40 < t.setup.recovery_timeout)
        .then(|| format!("began a generation after waiting only {waited:?} for absent voters"))
}

/// [`Invariant::ReportedLoss`]: a member that saw one generation is told of the loss before it gets
/// to see the next.
fn silent_generations(t: &Timeline<'_>) -> Vec<Violation> {
    let (mut generations, mut told) = (BTreeMap::new(), BTreeSet::new());
    let mut found = Vec::new();
    for event in &t.events {
        match event.kind {
            StoreEvent::StateLost => drop(told.insert(event.by)),
            StoreEvent::Status(status) if status.generation != 0 => {
                let before = generations.insert(event.by, status.generation);
                if before == Some(status.generation) {
                    continue;
                }
                let was_told = told.remove(&event.by);
                if before.is_some() && tally::violates(Invariant::ReportedLoss, was_told, None) {
                    let text = "changed generation without StateLost";
                    found.push(t.violation(Invariant::ReportedLoss, *event, text));
                }
            }
            _ => {}
        }
    }
    found
}

/// [`Invariant::ReportedLoss`]: a member that used a counter gets an error before it reads it in
/// another generation.
fn silent_counter_resets(t: &Timeline<'_>) -> Vec<Violation> {
    let mut used = BTreeMap::new();
    let mut found = Vec::new();
    for event in &t.events {
        let StoreEvent::Ended(id, result) = event.kind else { continue };
        let Some(op) = t.operations.get(id) else { continue };
        let StoreRequest::Count(counter, action) = op.call.request else { continue };
        let (key, generation) = ((event.by, counter), op.generation());
        let is_stale = used.get(&key).is_some_and(|used| *used != generation);
        match (action, result) {
            (_, Err(_)) if !is_stale => {}
            (_, Err(_)) | (CounterAction::Delete, Ok(_)) => drop(used.remove(&key)),
            (CounterAction::Set(_), Ok(_)) => drop(used.insert(key, generation)),
            (_, Ok(_)) => {
                used.insert(key, generation);
                if tally::violates(Invariant::ReportedLoss, !is_stale, None) {
                    let text = format!("counter {counter} was reset without an error");
                    found.push(t.violation(Invariant::ReportedLoss, *event, &text));
                }
            }
        }
    }
    found
}

/// [`Invariant::ReportedLoss`]: if the only write of a key was acknowledged and is missing at rest,
/// its writer was told.
pub(super) fn unreported_discards(t: &Timeline<'_>) -> Vec<Violation> {
    if final_round_with_quorum(t).is_none() {
        return Vec::new();
    }
    let mut writes: BTreeMap<u32, Vec<_>> = BTreeMap::new();
    for op in t.operations.values() {
        if let StoreRequest::Write { key: key @ CLEARED_KEYS.., .. } = op.call.request {
            writes.entry(key).or_default().push(op);
        }
    }
    let discarded = |key: u32, op: &super::timeline::Operation<'_>| {
        let StoreRequest::Write { condition: Condition::Any, size: Some(_), ttl: None, .. } =
            op.call.request
        else {
            return None;
        };
        let (end, _) = op.success()?;
        let mut was_told = false;
        for event in t.events_of(end.by).filter(|event| event.index > end.index) {
            was_told |= matches!(event.kind, StoreEvent::StateLost);
            if let StoreEvent::Sampled(watched) = event.kind
                && tally::violates(
                    Invariant::ReportedLoss,
                    was_told || watched.entries.contains_key(&key),
                    None,
                )
            {
                let text = format!("the write of key {key} was discarded without StateLost");
                return Some(t.violation(Invariant::ReportedLoss, end, &text));
            }
        }
        None
    };
    let single = writes.iter().filter(|(_, ops)| ops.len() == 1);
    single.filter_map(|(key, ops)| discarded(*key, ops[0])).collect()
}
