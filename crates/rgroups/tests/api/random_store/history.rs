//! What the members of one run have observed, and its checks.

use porcupine_rs::{CheckResult, Model, Operation};
use std::collections::BTreeMap;
use std::time::Duration;

/// A position in the order of all events of a run.
pub(super) type Tick = i64;

/// An operation on a counter or a map entry. Its result is `None` if it is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Call {
    /// Has the value that it read.
    Get(i64),
    /// Has the new value, and the previous one.
    Put(i64, Option<i64>),
    /// Has the value after the increment.
    Increment(Option<i64>),
    /// A compare-and-swap. Every `new` value is unique.
    Swap { expected: i64, new: i64, succeeded: Option<bool> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) object: u8,
    pub(super) call: Call,
    pub(super) start: Tick,
    /// `Tick::MAX` if the operation may take effect at any later time.
    pub(super) end: Tick,
}

/// A period in which a member was entitled to rely on the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) token: u64,
    pub(super) from: Duration,
    pub(super) until: Duration,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    clock: Tick,
    /// `None` for an operation that certainly had no effect.
    pub(super) records: Vec<Option<Record>>,
    /// In the order in which they began.
    pub(super) grants: Vec<Grant>,
    pub(super) steps: Vec<String>,
    pub(super) problems: Vec<String>,
    pub(super) counts: BTreeMap<String, u64>,
}

/// A register whose initial value is 0.
#[derive(Clone)]
struct Register;

impl Model for Register {
    type State = i64;
    type Op = Call;
    type Metadata = ();

    fn init() -> i64 {
        0
    }

    fn step(state: &i64, call: &Call) -> (bool, i64) {
        match *call {
            Call::Get(value) => (value == *state, *state),
            Call::Put(value, previous) => (previous.is_none_or(|p| p == *state), value),
            Call::Increment(value) => (value.is_none_or(|v| v == state + 1), state + 1),
            Call::Swap { expected, new, succeeded } => {
                let matches = expected == *state;
                (succeeded.is_none_or(|s| s == matches), if matches { new } else { *state })
            }
        }
    }
}

impl History {
    pub(super) fn tick(&mut self) -> Tick {
        self.clock += 1;
        self.clock
    }

    pub(super) fn count(&mut self, situation: &str) {
        *self.counts.entry(situation.to_owned()).or_default() += 1;
    }

    fn check(&self, object: u8) -> CheckResult {
        let records = || self.records.iter().flatten().filter(|record| record.object == object);
        // A put whose value nobody has seen can be placed at the end, which the search finds slowly.
        let was_seen = |value| {
            records().any(|r| matches!(r.call, Call::Get(v) | Call::Put(_, Some(v)) if v == value))
        };
        // Increments without a result are interchangeable, and the search would try all their subsets.
        // If any choice explains the values that no increment has returned, the earliest ones do.
        let values = records().filter_map(|record| match record.call {
            Call::Get(value) | Call::Increment(Some(value)) => Some(value),
            Call::Put(..) | Call::Increment(None) | Call::Swap { .. } => None,
        });
        let was_returned = |value| records().any(|r| r.call == Call::Increment(Some(value)));
        let mut unexplained = (1..=values.max().unwrap_or(0)).filter(|value| !was_returned(*value));
        // At most one swap replaces a value. If that swap is known, the others had no effect.
        let winner = |value| {
            records().find_map(|record| match record.call {
                Call::Swap { expected, new, succeeded }
                    if expected == value && succeeded.unwrap_or_else(|| was_seen(new)) =>
                {
                    Some(new)
                }
                _ => None,
            })
        };
        let mut operations = Vec::new();
        for record in records() {
            let op = match record.call {
                Call::Put(value, None) if !was_seen(value) => continue,
                Call::Swap { expected, new, succeeded: None }
                    if winner(expected).is_some_and(|winner| winner != new) =>
                {
                    continue;
                }
                Call::Increment(None) => match unexplained.next() {
                    Some(value) => Call::Increment(Some(value)),
                    None => continue,
                },
                _ => record.call.clone(),
            };
            operations.push(Operation::<Register> {
                client_id: None,
                call_time: record.start,
                return_time: record.end,
                op,
                metadata: None,
            });
        }
        porcupine_rs::check_operations_timeout(&operations, Duration::from_secs(60))
    }

    /// Returns false only if the checker has found a violation.
    pub(super) fn is_linearizable(&self) -> bool {
        (0..super::scenario::OBJECTS).all(|object| self.check(object) != CheckResult::Illegal)
    }

    pub(super) fn violations(&self) -> Vec<String> {
        let mut violations = self.problems.clone();
        for object in 0..super::scenario::OBJECTS {
            let result = self.check(object);
            if result != CheckResult::Ok {
                violations.push(format!("the linearizability of object {object} is {result:?}"));
            }
        }
        for pair in self.grants.windows(2) {
            if pair[0].until > pair[1].from || pair[0].token >= pair[1].token {
                violations.push(format!("the grants overlap or are out of order: {pair:?}"));
            }
        }
        violations
    }
}

#[test]
fn two_swaps_of_one_value_are_not_linearizable() {
    let is_linearizable = |first, second, read| {
        let swap = |new, succeeded| Call::Swap { expected: 0, new, succeeded };
        let mut history = History::default();
        for call in [swap(1, first), swap(2, second), Call::Get(read)] {
            let (start, end) = (history.tick(), history.tick());
            history.records.push(Some(Record { object: 1, call, start, end }));
        }
        history.is_linearizable()
    };
    assert!(is_linearizable(None, Some(false), 1));
    assert!(is_linearizable(None, Some(true), 2));
    assert!(!is_linearizable(Some(true), Some(true), 2));
    assert!(!is_linearizable(Some(true), None, 2));
}
