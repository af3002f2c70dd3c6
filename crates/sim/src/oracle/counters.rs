//! Checks that operations on replicated counters end in time (J1) and are linearizable (K5): each
//! takes effect at one instant between its start and its end, and no acknowledged operation is
//! lost.
//!
//! The checks apply to stacks with the PRIMARY protocol, in which each primary view succeeds the
//! previous one, so that they form one chain. If a quorum of restarted processes forms a primary
//! view without a predecessor, it begins a new chain. The counters are then reset, and later
//! operations are not checked for linearizability.
//!
//! A *primary* view is the one that the PRIMARY protocol allows to make progress during a
//! partition, by default the majority. `Availability` requires success once the group has converged
//! after the last fault, unless no primary view can form. `within` is an operation's timeout. In a
//! `CounterFailure`, `asked` is the member to which the request was sent, so the operation may have
//! taken effect.
//!
//! The input is a `History`, the event log of a simulated run. An *incarnation* is one lifetime of
//! a member's process. An `Exemption` is a documented exception to an invariant.

use super::objects::{Availability, Timeouts, not_linearizable};
use super::{Exemption, Violation, primary};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, ObjectOperation};
use crate::linearizability;
use crate::linearizability::Call;
use crate::linearizability::models::{Counter, CounterOp};
use rgroups_core::Time;
use rgroups_core::services::counter::{CounterAction, CounterFailure};
use std::collections::BTreeMap;

/// An operation on a counter.
struct CounterOperation<'a> {
    /// The member that started the operation.
    by: Incarnation,
    call: &'a ObjectOperation,
    begun: Time,
    ended: Option<(Time, &'a Result<i64, CounterFailure>)>,
}

/// Checks that counter operations end in time (J1), and are linearizable and available (K5).
#[must_use]
pub fn check(h: &History, members: u64) -> Vec<Violation> {
    let operations = operations(h);
    if operations.is_empty() {
        return Vec::new();
    }
    let mut found = late(h, &operations);
    let reset = primary::new_chain_start(h).map(|at| (at, Exemption::QuorumRestart));
    let mut by_counter: BTreeMap<&str, Vec<&CounterOperation<'_>>> = BTreeMap::new();
    for operation in &operations {
        by_counter.entry(&operation.call.object).or_default().push(operation);
    }
    for (counter, operations) in by_counter {
        let why = not_linearizable("K5", reset, |end| {
            let before = operations.iter().filter(|operation| operation.begun < end);
            let calls: Vec<_> = before.filter_map(|operation| as_call(operation, end)).collect();
            linearizability::check(&Counter(0), &calls)
        });
        found.extend(why.map(|why| Violation::new("K5", format!("counter {counter} {why}"))));
    }
    found.extend(unavailable(h, members, &operations));
    found
}

fn operations(h: &History) -> Vec<CounterOperation<'_>> {
    let mut operations = Vec::new();
    let mut index_by_op = BTreeMap::new();
    for f in &h.entries {
        match (&f.event, f.incarnation) {
            (EventKind::ObjectOpStarted(call), Some(by)) => {
                index_by_op.insert(call.op, operations.len());
                operations.push(CounterOperation { by, call, begun: f.at, ended: None });
            }
            (EventKind::ObjectOpEnded(op, outcome), _) => {
                if let Some(i) = index_by_op.get(op) {
                    operations[*i].ended = Some((f.at, outcome));
                }
            }
            _ => {}
        }
    }
    operations
}

/// Converts an operation for the linearizability checker, as it stood at `end`. Returns `None` if
/// it certainly had no effect.
fn as_call(operation: &CounterOperation<'_>, end: Time) -> Option<Call<CounterOp, i64>> {
    let action = operation.call.action;
    let op = match action {
        CounterAction::Get => CounterOp::Get,
        CounterAction::Set(value) => CounterOp::Set(value),
        CounterAction::AddAndGet(delta) => CounterOp::AddAndGet(delta),
        CounterAction::CompareAndSwap { expected, update } => {
            CounterOp::CompareAndSwap { expected, update }
        }
        CounterAction::Delete => return None,
    };
    let begun = operation.begun.0;
    match operation.ended {
        Some((at, Ok(returned))) if at < end => {
            Some(Call { op, begun, ended: Some((at.0, *returned)) })
        }
        Some((_, Err(why))) if had_no_effect(why) => None,
        // A read that returned no value has no effect and constrains nothing, so it is omitted.
        Some(_) | None if op == CounterOp::Get => None,
        Some(_) | None => Some(Call { op, begun, ended: None }),
    }
}

fn had_no_effect(why: &CounterFailure) -> bool {
    !matches!(
        why,
        CounterFailure::Closed
            | CounterFailure::Unknown { .. }
            | CounterFailure::TimedOut { asked: Some(_) }
            | CounterFailure::Withdrawn
    )
}

/// J1: an operation ends by its timeout, unless its process is paused.
fn late(h: &History, operations: &[CounterOperation<'_>]) -> Vec<Violation> {
    let timeouts = Timeouts::of(h);
    let late = operations.iter().filter(|operation| {
        timeouts.is_late(
            "J1",
            operation.by,
            (operation.begun, operation.ended.map(|(at, _)| at)),
            operation.call.within,
        )
    });
    late.map(|operation| {
        let (name, within) = (h.name(operation.by), operation.call.within);
        let text = format!(
            "{name} exceeded the timeout of {within:?} on counter {}",
            operation.call.object
        );
        Violation::new("J1", text)
    })
    .collect()
}

/// K5, availability: after convergence, the operations of a member of the primary view succeed.
fn unavailable(h: &History, members: u64, operations: &[CounterOperation<'_>]) -> Vec<Violation> {
    let availability = Availability::of(h, members);
    let refused = operations.iter().filter_map(|operation| {
        let (_, result) = operation.ended?;
        availability
            .violates("K5/available", operation.begun, result.is_ok())
            .then_some((operation, result))
    });
    refused
        .map(|(operation, why)| {
            let text = format!(
                "{} failed to access counter {}: {why:?}",
                h.name(operation.by),
                operation.call.object
            );
            Violation::new("K5", text)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::history::Phase;
    use rgroups_core::{Duration, OpId, Trace, ViewId};

    fn begin(h: &mut History, by: Incarnation, n: u64, action: CounterAction) {
        let within = Duration::from_secs(1);
        let call = ObjectOperation { op: OpId(n), object: "c".into(), action, within };
        push(h, by, EventKind::ObjectOpStarted(call));
    }

    fn end(h: &mut History, by: Incarnation, n: u64, outcome: Result<i64, CounterFailure>) {
        push(h, by, EventKind::ObjectOpEnded(OpId(n), outcome));
    }

    fn add(h: &mut History, by: Incarnation, n: u64, returned: i64) {
        begin(h, by, n, CounterAction::AddAndGet(1));
        end(h, by, n, Ok(returned));
    }

    #[test]
    fn lost_increment_violates_k5() {
        let mut h = three_members_in_one_view();
        add(&mut h, A, 1, 1);
        add(&mut h, B, 2, 2);
        assert_eq!(check(&h, 3), []);
        add(&mut h, C, 3, 2);
        assert_eq!(names(&check(&h, 3)), ["K5"]);
    }

    #[test]
    fn unknown_increment_may_apply_but_refused_may_not() {
        for (why, valid) in [
            (CounterFailure::Unknown { asked: id(A) }, true),
            (CounterFailure::TimedOut { asked: Some(id(A)) }, true),
            (CounterFailure::TimedOut { asked: None }, false),
            (CounterFailure::NotPrimary, false),
        ] {
            let mut h = three_members_in_one_view();
            begin(&mut h, B, 1, CounterAction::AddAndGet(1));
            end(&mut h, B, 1, Err(why));
            add(&mut h, A, 2, 2);
            assert_eq!(check(&h, 3).is_empty(), valid);
        }
    }

    #[test]
    fn late_counter_operation_violates_j1_unless_paused() {
        for frozen in [false, true] {
            let mut h = three_members_in_one_view();
            begin(&mut h, A, 1, CounterAction::Get);
            if frozen {
                push(&mut h, A, EventKind::Paused(true));
            }
            let late = now(&h) + Duration::from_secs(2);
            let end = EventKind::ObjectOpEnded(OpId(1), Ok(0));
            push_at(&mut h, late, Some(A), end);
            assert_eq!(names(&check(&h, 3)), if frozen { vec![] } else { vec!["J1"] });
        }
    }

    #[test]
    fn unavailable_counter_at_rest_violates_k5() {
        for has_majority in [true, false] {
            let mut h = three_members_in_one_view();
            for incarnation in [A, C].into_iter().filter(|_| !has_majority) {
                push(&mut h, incarnation, EventKind::Died { power_off: false });
            }
            phase(&mut h, Phase::Converged);
            begin(&mut h, B, 1, CounterAction::Get);
            end(&mut h, B, 1, Err(CounterFailure::TimedOut { asked: None }));
            phase(&mut h, Phase::AtRest);
            assert_eq!(names(&check(&h, 3)), if has_majority { vec!["K5"] } else { vec![] });
        }
    }

    #[test]
    fn new_primary_chain_resets_counters() {
        let mut h = three_started_nodes();
        install(&mut h, A, 3, A, &[A]);
        let formed = |n, member| {
            EventKind::Trace(Trace::PrimaryFormed { view: ViewId { id: n, creator: id(member) } })
        };
        push(&mut h, A, formed(3, A));
        add(&mut h, A, 1, 1);
        install(&mut h, B, 0, B, &[B, C]);
        push(&mut h, B, formed(0, B));
        add(&mut h, B, 2, 1);
        assert_eq!(check(&h, 3), []);
    }
}
