//! Checks that operations on JGroups-compatible counters end in time, and succeed once the group
//! has converged. Their values are not checked, because COUNTER can lose or repeat an update.

use super::objects::{Availability, Timeouts};
use super::{Invariant, Violation};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, ObjectOperation};
use rgroups_core::Time;
use rgroups_core::services::counter::CounterFailure;
use std::collections::BTreeMap;

/// An operation on a counter.
struct CounterOperation<'a> {
    /// The member that started the operation.
    by: Incarnation,
    call: &'a ObjectOperation,
    begun: Time,
    ended: Option<(Time, &'a Result<i64, CounterFailure>)>,
}

/// Checks that counter operations end in time, and succeed after convergence.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let operations = operations(h);
    if operations.is_empty() {
        return Vec::new();
    }
    let mut found = late(h, &operations);
    found.extend(unavailable(h, &operations));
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

/// [`Invariant::CallDeadline`]: an operation ends by its timeout, unless its process is paused.
fn late(h: &History, operations: &[CounterOperation<'_>]) -> Vec<Violation> {
    let timeouts = Timeouts::of(h);
    let late = operations.iter().filter(|operation| {
        timeouts.is_late(
            Invariant::CallDeadline,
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
        Violation::new(Invariant::CallDeadline, text)
    })
    .collect()
}

/// After convergence, every operation succeeds.
fn unavailable(h: &History, operations: &[CounterOperation<'_>]) -> Vec<Violation> {
    let availability = Availability::of(h);
    let refused = operations.iter().filter_map(|operation| {
        let (_, result) = operation.ended?;
        availability
            .violates(Invariant::RpcExecution, operation.begun, result.is_ok())
            .then_some((operation, result))
    });
    refused
        .map(|(operation, why)| {
            let text = format!(
                "{} failed to access counter {}: {why:?}",
                h.name(operation.by),
                operation.call.object
            );
            Violation::new(Invariant::RpcExecution, text)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::history::Phase;
    use rgroups_core::services::counter::CounterAction;
    use rgroups_core::{Duration, OpId};

    fn begin(h: &mut History, by: Incarnation, n: u64, action: CounterAction) {
        let within = Duration::from_secs(1);
        let call = ObjectOperation { op: OpId(n), object: "c".into(), action, within };
        push(h, by, EventKind::ObjectOpStarted(call));
    }

    fn end(h: &mut History, by: Incarnation, n: u64, outcome: Result<i64, CounterFailure>) {
        push(h, by, EventKind::ObjectOpEnded(OpId(n), outcome));
    }

    #[test]
    fn late_counter_operation_violates_call_deadline_unless_paused() {
        for frozen in [false, true] {
            let mut h = three_members_in_one_view();
            begin(&mut h, A, 1, CounterAction::Get);
            if frozen {
                push(&mut h, A, EventKind::Paused(true));
            }
            let late = now(&h) + Duration::from_secs(2);
            let end = EventKind::ObjectOpEnded(OpId(1), Ok(0));
            push_at(&mut h, late, Some(A), end);
            assert_eq!(
                names(&check(&h)),
                if frozen { vec![] } else { vec![Invariant::CallDeadline] }
            );
        }
    }

    #[test]
    fn counter_must_be_available_after_convergence() {
        for converged in [true, false] {
            let mut h = three_members_in_one_view();
            if converged {
                phase(&mut h, Phase::Converged);
            }
            begin(&mut h, B, 1, CounterAction::Get);
            end(&mut h, B, 1, Err(CounterFailure::TimedOut { asked: id(A) }));
            assert_eq!(
                names(&check(&h)),
                if converged { vec![Invariant::RpcExecution] } else { vec![] }
            );
        }
    }
}
