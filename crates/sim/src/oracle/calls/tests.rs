//! Tests of the RPC oracle, with histories that are correct or have exactly one defect.
//!
//! A `Network("on")` event only advances the time.

use super::super::fixtures::*;
use super::*;
use crate::cluster::{rpc_op, value};
use rgroups_core::services::rpc::{CallOutcome, Unreachable};
use std::sync::Arc;

const WITHIN: Duration = Duration::from_secs(2);

fn found(h: &History) -> Vec<Invariant> {
    names(&check(h, &conditions()))
}

fn at(seconds: u64) -> Time {
    Time(seconds * 1_000_000_000)
}

fn call_with(
    h: &mut History,
    from: Incarnation,
    to: Option<&[Incarnation]>,
    wait: Wait,
    e: RpcBehaviour,
) -> OpId {
    let op = rpc_op(h.calls.len());
    let to = to.map(|to| to.iter().map(|process| id(*process)).collect());
    let record =
        RpcRecord { caller: from, to, wait, within: WITHIN, behaviour: e, nested_in: None };
    h.calls.push(record);
    push(h, from, EventKind::RpcStarted(op));
    op
}

fn call(h: &mut History, from: Incarnation, to: Option<&[Incarnation]>, wait: Wait) -> OpId {
    call_with(h, from, to, wait, RpcBehaviour::Respond)
}

fn execute(h: &mut History, at: Incarnation, op: OpId, given: ResponseKind) {
    let caller = id(h.calls[rpc_index(op) as usize].caller);
    push(h, at, EventKind::RpcExecuted(op, caller));
    push(h, at, EventKind::RpcResponded(op, caller, given));
}

fn end_at(h: &mut History, moment: Time, op: OpId, rows: &[(Incarnation, Status)]) {
    let row = |(process, status): &(Incarnation, Status)| MemberResponse {
        member: id(*process),
        status: status.clone(),
    };
    let outcome = CallOutcome { responses: rows.iter().map(row).collect() };
    let caller = h.calls[rpc_index(op) as usize].caller;
    let event = EventKind::RpcEnded(op, Ok(outcome));
    push_at(h, moment, Some(caller), event);
}

fn end(h: &mut History, op: OpId, rows: &[(Incarnation, Status)]) {
    let moment = now(h);
    end_at(h, moment, op, rows);
}

fn answered(op: OpId, by: Incarnation) -> (Incarnation, Status) {
    (by, Status::Answered(value(op, id(by))))
}

const TIMED_OUT: Status = Status::TimedOut { sent: true };

#[test]
fn rpc_with_all_responses_passes() {
    let mut h = three_members_in_one_view();
    let op = call(&mut h, A, None, Wait::All);
    for process in [A, B, C] {
        execute(&mut h, process, op, ResponseKind::Value);
    }
    end(&mut h, op, &[A, B, C].map(|process| answered(op, process)));
    assert!(check(&h, &conditions()).is_empty());
}

#[test]
fn late_rpc_violates_call_deadline() {
    for (ended, violates) in [(2, false), (3, true)] {
        let mut h = three_members_in_one_view();
        let op = call(&mut h, A, Some(&[B]), Wait::All);
        end_at(&mut h, at(ended), op, &[(B, TIMED_OUT)]);
        assert_eq!(found(&h) == [Invariant::CallDeadline], violates, "{ended} s");
    }
}

#[test]
fn rpc_on_a_slow_host_may_be_two_turns_late() {
    for (late, violates) in [(380, false), (700, true)] {
        let mut h = three_members_in_one_view();
        let again = Incarnation(3);
        push(&mut h, A, EventKind::Slowed(Duration::from_millis(200)));
        h.add_incarnation(crate::network::Host(A.0), "A.2".into(), id(again));
        install(&mut h, again, 4, again, &[again, B]);
        let op = call(&mut h, again, Some(&[B]), Wait::All);
        end_at(&mut h, at(2) + Duration::from_millis(late), op, &[(B, TIMED_OUT)]);
        assert_eq!(found(&h).contains(&Invariant::CallDeadline), violates, "{late} ms");
    }
}

#[test]
fn pending_rpc_of_a_running_caller_violates_call_deadline() {
    let frozen = EventKind::Paused(true);
    for (event, violates) in [
        (EventKind::Network("on".into()), true),
        (EventKind::Died { power_off: false }, false),
        (frozen, false),
    ] {
        let mut h = three_members_in_one_view();
        call(&mut h, A, Some(&[B]), Wait::All);
        push_at(&mut h, at(1), Some(A), event);
        push_at(&mut h, at(9), None, EventKind::Network("on".into()));
        assert_eq!(found(&h) == [Invariant::CallDeadline], violates);
    }
}

#[test]
fn rpc_pending_after_leave_violates_call_deadline() {
    let mut h = three_members_in_one_view();
    call(&mut h, A, Some(&[B]), Wait::All);
    push(&mut h, A, EventKind::LeaveRequested);
    push(&mut h, A, EventKind::Left { confirmed: true });
    assert_eq!(found(&h), [Invariant::CallDeadline]);
}

#[test]
fn wrong_target_status_violates_rpc_results() {
    let error = |text: &str| Status::Failed(Failure::Error { class: None, message: text.into() });
    let non_member = Status::Unreachable(Unreachable::NotMember);
    let unsent = Status::TimedOut { sent: false };
    let of_c = Status::Answered(value(rpc_op(0), id(C)));
    let own = answered(rpc_op(0), B).1;
    for (given, status, when, valid) in [
        (Some(ResponseKind::Value), own.clone(), 0, true),
        (None, own.clone(), 0, false),
        (Some(ResponseKind::Error), own, 0, false),
        (Some(ResponseKind::Value), of_c, 0, false),
        (Some(ResponseKind::Error), error("asked for"), 0, true),
        (Some(ResponseKind::Error), error("else"), 0, false),
        (None, error("asked for"), 0, false),
        (Some(ResponseKind::Value), Status::Failed(Failure::Overloaded), 0, false),
        (Some(ResponseKind::NoSuchMethod), Status::NoSuchMethod, 0, true),
        (None, Status::NoSuchMethod, 0, false),
        (None, Status::Left, 0, false),
        (None, non_member, 0, false),
        (None, Status::Unreachable(Unreachable::OnlyValues), 0, false),
        (None, TIMED_OUT, 1, false),
        (None, TIMED_OUT, 2, true),
        (None, unsent.clone(), 2, true),
        (Some(ResponseKind::Value), unsent, 2, false),
    ] {
        let mut h = three_members_in_one_view();
        let op = call(&mut h, A, Some(&[B]), Wait::All);
        given.into_iter().for_each(|g| execute(&mut h, B, op, g));
        let moment = if when == 0 { now(&h) } else { at(when) };
        end_at(&mut h, moment, op, &[(B, status.clone())]);
        assert_eq!(found(&h).is_empty(), valid, "{given:?} {status:?}");
        assert!(valid || found(&h).contains(&Invariant::RpcResults));
    }
}

#[test]
fn wrong_duplicate_or_missing_targets_violate_rpc_results() {
    let rows = |of: &[Incarnation], op| {
        of.iter().map(|process| answered(op, *process)).collect::<Vec<_>>()
    };
    for (to, of, valid) in [
        (None, [A, B, C].as_slice(), true),
        (None, &[A, B], false),
        (None, &[A, B, C, C], false),
        (None, &[B, A, C], false),
        (Some([C, B, C].as_slice()), &[C, B], true),
        (Some(&[C, B]), &[B, C], false),
        (Some(&[B]), &[C], false),
    ] {
        let mut h = three_members_in_one_view();
        let op = call(&mut h, A, to, Wait::All);
        of.iter().for_each(|process| execute(&mut h, *process, op, ResponseKind::Value));
        end(&mut h, op, &rows(of, op));
        assert_eq!(found(&h).contains(&Invariant::RpcResults), !valid, "{to:?} {of:?}");
    }
}

#[test]
fn refused_rpc_violates_rpc_results_unless_caller_is_leaving() {
    for leaves in [true, false] {
        let mut h = three_members_in_one_view();
        if leaves {
            push(&mut h, A, EventKind::LeaveRequested);
        }
        let op = call(&mut h, A, None, Wait::All);
        let why = Err(SendRefusal::Closed);
        push(&mut h, A, EventKind::RpcEnded(op, why));
        assert_eq!(found(&h).is_empty(), leaves);
    }
}

/// A sends an RPC to B and C. C responds, and the next view removes B or, with `merge`, brings it
/// back from another partition.
fn without_b(merge: bool) -> (History, OpId) {
    let mut h = three_members_in_one_view();
    let op = call(&mut h, A, Some(&[B, C]), Wait::All);
    execute(&mut h, C, op, ResponseKind::Value);
    if merge {
        let mut merged = view(5, A, &[A, C, B]);
        merged.subgroups = vec![view(3, A, &[A, C]), view(3, B, &[B])].into();
        push(&mut h, A, EventKind::View(Arc::new(merged)));
    } else {
        install(&mut h, A, 4, A, &[A, C]);
    }
    (h, op)
}

#[test]
fn awaiting_a_departed_target_violates_rpc_target_removal() {
    for merge in [false, true] {
        for (status, when) in [(Status::Left, 1), (TIMED_OUT, 2)] {
            let (mut h, op) = without_b(merge);
            end_at(&mut h, at(when), op, &[(B, status.clone()), answered(op, C)]);
            let valid = status == Status::Left;
            assert_eq!(
                found(&h),
                if valid { vec![] } else { vec![Invariant::RpcTargetRemoval] },
                "{status:?}"
            );
        }
    }
}

#[test]
fn response_after_exclusion_violates_rpc_target_removal() {
    let (mut h, op) = without_b(false);
    push_at(&mut h, at(1), None, EventKind::Network("on".into()));
    execute(&mut h, B, op, ResponseKind::Value);
    end(&mut h, op, &[answered(op, B), answered(op, C)]);
    assert_eq!(found(&h), [Invariant::RpcTargetRemoval]);
}

#[test]
fn rpc_outliving_all_targets_violates_rpc_target_removal() {
    let mut h = three_members_in_one_view();
    let op = call(&mut h, A, Some(&[B]), Wait::All);
    install(&mut h, A, 4, A, &[A, C]);
    end_at(&mut h, at(1), op, &[(B, Status::Left)]);
    assert_eq!(found(&h), [Invariant::RpcTargetRemoval]);
}

#[test]
fn rpc_ended_early_by_an_error_violates_rpc_early_return() {
    for (wait, given, valid) in [
        (Wait::First, [ResponseKind::Value, ResponseKind::Error], true),
        (Wait::First, [ResponseKind::Error, ResponseKind::Error], false),
        (Wait::Majority, [ResponseKind::Value, ResponseKind::Value], true),
        (Wait::Majority, [ResponseKind::Value, ResponseKind::Error], false),
        (Wait::All, [ResponseKind::Value, ResponseKind::Value], false),
    ] {
        let mut h = three_members_in_one_view();
        let op = call(&mut h, A, None, wait);
        let mut rows = Vec::new();
        for (process, g) in [A, B].into_iter().zip(given) {
            execute(&mut h, process, op, g);
            rows.push(match g {
                ResponseKind::Value => answered(op, process),
                _ => {
                    let message = "asked for".into();
                    (process, Status::Failed(Failure::Error { class: None, message }))
                }
            });
        }
        rows.push((C, Status::NotAwaited));
        end(&mut h, op, &rows);
        assert_eq!(
            found(&h),
            if valid { vec![] } else { vec![Invariant::RpcEarlyReturn] },
            "{wait:?} {given:?}"
        );
    }
}

#[test]
fn duplicate_execution_violates_rpc_execution() {
    let mut h = three_members_in_one_view();
    let op = call(&mut h, A, Some(&[B]), Wait::All);
    execute(&mut h, B, op, ResponseKind::Value);
    execute(&mut h, B, op, ResponseKind::Value);
    end(&mut h, op, &[answered(op, B)]);
    assert_eq!(found(&h), [Invariant::RpcExecution]);
}

#[test]
fn execution_by_non_target_violates_rpc_execution() {
    let mut h = three_members_in_one_view();
    let op = call(&mut h, A, Some(&[B]), Wait::All);
    execute(&mut h, B, op, ResponseKind::Value);
    execute(&mut h, C, op, ResponseKind::Value);
    end(&mut h, op, &[answered(op, B)]);
    assert_eq!(found(&h), [Invariant::RpcExecution]);
}

#[test]
fn joining_member_may_execute_only_rpcs_to_all() {
    for (to, valid) in [
        (None, true),
        (Some([A, B].as_slice()), true),
        (Some(&[B]), true),
        (Some(&[A]), false),
        (Some(&[B, C]), false),
    ] {
        let mut h = three_started_nodes();
        for process in [A, B] {
            install(&mut h, process, 3, A, &[A, B]);
        }
        let op = call(&mut h, A, to, Wait::None);
        execute(&mut h, C, op, ResponseKind::Value);
        let non_member = (C, Status::Unreachable(Unreachable::NotMember));
        let rows: Vec<(Incarnation, Status)> = to
            .unwrap_or(&[A, B])
            .iter()
            .map(|process| match *process {
                C => non_member.clone(),
                process => (process, Status::NotAwaited),
            })
            .collect();
        end(&mut h, op, &rows);
        assert_eq!(found(&h).is_empty(), valid, "{to:?}");
    }
}

#[test]
fn lost_response_violates_rpc_execution() {
    for (given_after, violates) in [(Duration::ZERO, true), (Duration::from_secs(11), false)] {
        let mut h = three_members_in_one_view();
        let began = at(20);
        push_at(&mut h, began, None, EventKind::Network("on".into()));
        let op = call(&mut h, A, Some(&[B]), Wait::All);
        h.calls[0].within = Duration::from_secs(20);
        push_at(&mut h, began + given_after, None, EventKind::Network("on".into()));
        execute(&mut h, B, op, ResponseKind::Value);
        end_at(&mut h, at(40), op, &[(B, TIMED_OUT)]);
        assert_eq!(found(&h) == [Invariant::RpcExecution], violates, "{given_after:?}");
    }
}

#[test]
fn late_response_in_the_final_round_violates_rpc_execution() {
    for (ended, violates) in [(at(0) + Duration::from_millis(1), false), (at(50), true)] {
        let mut h = three_members_in_one_view();
        phase(&mut h, Phase::FinalRound);
        let op = call(&mut h, A, Some(&[B]), Wait::All);
        h.calls[0].within = Duration::from_secs(60);
        execute(&mut h, B, op, ResponseKind::Value);
        end_at(&mut h, ended, op, &[answered(op, B)]);
        assert_eq!(found(&h) == [Invariant::RpcExecution], violates, "{ended}");
    }
}

#[test]
fn missing_response_at_rest_violates_rpc_execution() {
    assert_eq!(unanswered_at_rest(RpcBehaviour::Respond), [Invariant::RpcExecution]);
    assert!(unanswered_at_rest(RpcBehaviour::Hang).is_empty());
}

#[test]
fn missing_nested_response_at_rest_violates_nested_rpc() {
    assert_eq!(unanswered_at_rest(RpcBehaviour::Nest(2)), [Invariant::NestedRpc]);
}

fn unanswered_at_rest(behaviour: RpcBehaviour) -> Vec<Invariant> {
    let mut h = three_members_in_one_view();
    phase(&mut h, Phase::FinalRound);
    let op = call_with(&mut h, A, Some(&[B]), Wait::All, behaviour);
    end_at(&mut h, at(2), op, &[(B, TIMED_OUT)]);
    phase(&mut h, Phase::AtRest);
    found(&h)
}

#[test]
fn rpc_that_ends_twice_violates_rpc_results() {
    let mut h = three_members_in_one_view();
    let op = call(&mut h, A, Some(&[B]), Wait::All);
    execute(&mut h, B, op, ResponseKind::Value);
    end(&mut h, op, &[answered(op, B)]);
    assert_eq!(found(&h), []);
    end(&mut h, op, &[answered(op, B)]);
    assert_eq!(found(&h), [Invariant::RpcResults]);
}
