//! Checks that counters and map keys are linearizable within each generation.
//!
//! A generation outlasts restarts of the voters. In a later generation a key starts with an unknown
//! value, and a counter starts at 0 or fails until it is set. A value is identified by the
//! operation that wrote it. An [indeterminate](crate::linearizability) operation may take effect in
//! any generation that its member was in while it was pending, or never.

use super::timeline::{Operation, Timeline};
use crate::linearizability::models::{Counter, CounterOp};
use crate::linearizability::{self, Call, Model};
use crate::oracle::objects::not_linearizable;
use crate::oracle::{Invariant, Violation, tally};
use crate::store::{CLEARED_KEYS, Condition, StoreReply, StoreRequest};
use rgroups_core::services::store::CounterAction;
use std::collections::{BTreeMap, BTreeSet};

/// One key of a map, and whether it is known to start absent.
struct Key {
    starts_absent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Content {
    Unknown,
    Known(Option<u64>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum KeyOp {
    Get,
    /// `expected` is the value whose version [`Condition::Unchanged`] requires.
    Write {
        condition: Condition,
        expected: Option<u64>,
        value: Option<u64>,
    },
    /// The lifetime of this value ends.
    Expire(u64),
}

impl Model for Key {
    type State = Content;
    type Op = KeyOp;
    /// Whether the condition held and the previous value, if the operation reports them.
    type Response = Option<(bool, Option<u64>)>;

    fn initial(&self) -> Content {
        if self.starts_absent { Content::Known(None) } else { Content::Unknown }
    }

    fn step(&self, state: &Content, op: &KeyOp, reply: Option<&Self::Response>) -> Option<Content> {
        let reported = reply.copied().flatten();
        let before = match (*state, reported) {
            (Content::Known(value), Some((_, previous))) if value != previous => return None,
            (_, Some((_, previous))) => Content::Known(previous),
            (state, None) => state,
        };
        let after = match (*op, before) {
            (KeyOp::Expire(value), Content::Known(Some(held))) if held == value => {
                Content::Known(None)
            }
            (KeyOp::Get | KeyOp::Expire(_), _) => before,
            (KeyOp::Write { value, .. }, Content::Unknown) => Content::Known(value),
            (KeyOp::Write { condition, expected, value }, Content::Known(held)) => {
                let applies = match condition {
                    Condition::Any => true,
                    Condition::Absent => held.is_none(),
                    Condition::Present => held.is_some(),
                    Condition::Unchanged => held.is_some() && held == expected,
                };
                if reported.is_some_and(|(applied, _)| applied != applies) {
                    return None;
                }
                if applies { Content::Known(value) } else { before }
            }
        };
        // An indeterminate operation without an effect need not be linearized at all.
        (reply.is_some() || after != *state).then_some(after)
    }
}

pub(super) fn check(t: &Timeline<'_>) -> Vec<Violation> {
    let generations = t.operations.values().flat_map(|op| op.generations.iter().copied());
    let generations: BTreeSet<u64> = generations.filter(|generation| *generation != 0).collect();
    let first = t.events.iter().find_map(|event| match event.kind {
        crate::store::StoreEvent::Status(s) if s.generation != 0 => Some(s.generation),
        _ => None,
    });
    let mut problems = wrong_entries(t);
    for generation in generations {
        for (counter, calls) in counter_calls(t, generation) {
            let why = not_linearizable(
                Invariant::Linearizability,
                linearizability::check(&Counter(0), &calls),
            );
            problems.extend(why.map(|why| format!("counter {counter} in {generation} {why}")));
        }
        let model = Key { starts_absent: Some(generation) == first };
        for (key, calls) in key_calls(t, generation) {
            let why = not_linearizable(
                Invariant::Linearizability,
                linearizability::check(&model, &calls),
            );
            problems.extend(why.map(|why| format!("key {key} in generation {generation} {why}")));
        }
    }
    problems.into_iter().map(|text| Violation::new(Invariant::Linearizability, text)).collect()
}

/// Returns an operation as a call in `generation`, unless it had no effect there.
fn call<Op, R>(
    of: &Operation<'_>,
    generation: u64,
    op: Op,
    response: impl Fn(StoreReply) -> R,
) -> Option<Call<Op, R>> {
    let ended = match of.success() {
        Some((end, reply)) if of.generation() == generation => Some((end.at.0, response(reply))),
        None if of.is_indeterminate() && of.generations.contains(&generation) => None,
        _ => return None,
    };
    Some(Call { op, begun: of.started.at.0, ended })
}

fn counter_calls(t: &Timeline<'_>, generation: u64) -> BTreeMap<u32, Vec<Call<CounterOp, i64>>> {
    let mut calls: BTreeMap<u32, Vec<_>> = BTreeMap::new();
    for of in t.operations.values() {
        let StoreRequest::Count(counter, action) = of.call.request else { continue };
        let op = match action {
            CounterAction::Get if of.success().is_none() => continue,
            CounterAction::Get => CounterOp::Get,
            CounterAction::Set(value) => CounterOp::Set(value),
            CounterAction::Delete => CounterOp::Set(0),
            CounterAction::AddAndGet(delta) => CounterOp::AddAndGet(delta),
            CounterAction::CompareAndSwap { expected, update } => {
                CounterOp::CompareAndSwap { expected, update }
            }
        };
        let value = |reply| if let StoreReply::Count(value) = reply { value } else { i64::MIN };
        calls.entry(counter).or_default().extend(call(of, generation, op, value));
    }
    calls
}

/// Returns the keys of a request, and what it does to each.
fn key_op(of: &Operation<'_>) -> Option<(std::ops::Range<u32>, KeyOp)> {
    let set = |value| KeyOp::Write { condition: Condition::Any, expected: None, value };
    Some(match of.call.request {
        StoreRequest::Get(key) => (key..key + 1, KeyOp::Get),
        StoreRequest::Write { key, condition, size, .. } => {
            let (expected, value) = (of.seen.map(|entry| entry.writer), size.map(|_| of.id));
            (key..key + 1, KeyOp::Write { condition, expected, value })
        }
        StoreRequest::PutPair(key) => (key..key + 2, set(Some(of.id))),
        StoreRequest::Clear => (0..CLEARED_KEYS, set(None)),
        _ => return None,
    })
}

type KeyCall = Call<KeyOp, <Key as Model>::Response>;

fn key_calls(t: &Timeline<'_>, generation: u64) -> BTreeMap<u32, Vec<KeyCall>> {
    let mut calls: BTreeMap<u32, Vec<_>> = BTreeMap::new();
    let response = |reply| match reply {
        StoreReply::Entry(applied, previous) => Some((applied, previous.map(|e| e.writer))),
        _ => None,
    };
    for of in t.operations.values() {
        let Some((keys, op)) = key_op(of) else { continue };
        for key in keys {
            let calls = calls.entry(key).or_default();
            let made = call(of, generation, op, response);
            if let StoreRequest::Write { ttl: Some(ttl), size: Some(_), .. } = of.call.request {
                // A new leader's clock differs from the previous one's by less than a lease.
                let (earliest, latest) = (ttl.saturating_sub(t.setup.lease), ttl + t.setup.lease);
                let written = made.as_ref().and_then(|call| call.ended);
                let ended = written.map(|(at, _)| (at + latest.as_nanos() as u64, None));
                let begun = (of.started.at + earliest).0;
                calls.push(Call { op: KeyOp::Expire(of.id), begun, ended });
            }
            calls.extend(made);
        }
    }
    // A key that nobody has read is trivially linearizable.
    calls.retain(|_, calls| calls.len() > 1);
    calls
}

/// Finds entries whose value was never written to their key, or whose version is ambiguous.
fn wrong_entries(t: &Timeline<'_>) -> Vec<String> {
    let (mut versions, mut writers) = (BTreeMap::new(), BTreeMap::new());
    let mut problems = Vec::new();
    for of in t.operations.values() {
        let Some((_, StoreReply::Entry(_, Some(entry)))) = of.success() else { continue };
        let Some(key) = key_op(of).map(|(keys, _)| keys.start) else { continue };
        let written = t.operations.get(&entry.writer).and_then(key_op);
        let holds = written.is_some_and(|(keys, op)| keys.contains(&key) && op != KeyOp::Get)
            && *versions.entry(entry.writer).or_insert(entry.version) == entry.version
            && *writers.entry(entry.version).or_insert(entry.writer) == entry.writer;
        if tally::violates(Invariant::Linearizability, holds, None) {
            problems.push(format!("operation {} found the invalid {entry:?} in key {key}", of.id));
        }
    }
    problems
}
