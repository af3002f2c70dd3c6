//! Examples of the exemptions from reliable delivery.

use super::Run;
use crate::cluster::StateTransferResult;
use crate::history::{EventKind, History, Phase};
use crate::oracle::fixtures::*;
use crate::oracle::{Invariant, delivery, states};
use rgroups_core::stack::app::{SyncEnd, SyncOutcome};
use rgroups_core::{Duration, OpId, OpResult, SyncLevel, Trace};

fn at_rest(mut h: History, invariant: Invariant) -> Run {
    phase(&mut h, Phase::AtRest);
    Run::new(h, delivery::check, invariant)
}

pub(super) fn receiver_is_excluded(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    send(&mut h, A, Some(B));
    install(&mut h, A, 4, A, if excused { &[A, C] } else { &[A, B] });
    at_rest(h, Invariant::FirstDelivery)
}

pub(super) fn sender_crashes(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    send(&mut h, A, Some(B));
    push(&mut h, if excused { A } else { C }, EventKind::Died { power_off: false });
    at_rest(h, Invariant::FirstDelivery)
}

pub(super) fn close_reports_the_loss(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    send(&mut h, A, Some(B));
    push(&mut h, A, EventKind::LeaveRequested);
    if excused {
        push(&mut h, A, EventKind::Undelivered(vec![id(B)]));
    }
    push(&mut h, A, EventKind::Left { confirmed: true });
    at_rest(h, Invariant::CleanLeave)
}

pub(super) fn network_duplicates_packets(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let m = send(&mut h, A, Some(B));
    h.messages[0].ordered = false;
    h.messages[0].reliable = false;
    deliver(&mut h, B, m);
    deliver(&mut h, B, m);
    let mut run = at_rest(h, Invariant::UnreliableOnce);
    run.conditions.duplication = excused;
    run
}

/// Only B delivers its multicast. View 4 then removes D, C raises `report`, and view 5 removes the
/// sequencer A.
fn lost_with_sequencer(report: Trace) -> Run {
    let mut h = three_started_nodes();
    add(&mut h, D, "D");
    for member in [A, B, C, D] {
        install(&mut h, member, 3, A, &[A, B, C, D]);
    }
    let m = send(&mut h, B, None);
    deliver(&mut h, B, m);
    for member in [D, A] {
        push(&mut h, member, EventKind::Died { power_off: false });
    }
    for member in [B, C] {
        install(&mut h, member, 4, A, &[A, B, C]);
    }
    trace(&mut h, C, report);
    for member in [B, C] {
        install(&mut h, member, 5, B, &[B, C]);
    }
    at_rest(h, Invariant::FirstDelivery).with_total_order()
}

pub(super) fn report_names_the_sequencer(excused: bool) -> Run {
    let named = if excused { A } else { D };
    lost_with_sequencer(Trace::FlushIncomplete { of: vec![id(named)] })
}

pub(super) fn unsynchronized_view_replaces_the_sequencer(excused: bool) -> Run {
    let named = if excused { view(5, B, &[B, C]) } else { view(4, A, &[A, B, C]) };
    lost_with_sequencer(Trace::NotSynchronous { view: named.id })
}

pub(super) fn lost_message_was_ordered(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let m = send(&mut h, B, None);
    if excused {
        deliver(&mut h, B, m);
    }
    push(&mut h, A, EventKind::Died { power_off: false });
    for member in [B, C] {
        trace(&mut h, member, Trace::FlushIncomplete { of: vec![id(A)] });
        install(&mut h, member, 4, B, &[B, C]);
    }
    at_rest(h, Invariant::FirstDelivery).with_total_order()
}

/// C skips view 4, in which the last multicast of B is ordered.
pub(super) fn report_names_the_departed_author(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    add(&mut h, D, "D");
    let m = send(&mut h, B, None);
    for member in [A, B, D] {
        install(&mut h, member, 4, A, &[A, B, C, D]);
        deliver(&mut h, member, m);
    }
    push(&mut h, B, EventKind::LeaveRequested);
    push(&mut h, B, EventKind::Left { confirmed: true });
    let named = if excused { B } else { D };
    trace(&mut h, C, Trace::FlushIncomplete { of: vec![id(named)] });
    install(&mut h, C, 5, A, &[A, C]);
    at_rest(h, Invariant::CleanLeave).with_total_order()
}

fn b_fetches_empty_state_from_c(h: &mut History) {
    push(h, B, EventKind::StateFetchStarted(OpId(1), Duration::from_secs(1)));
    push(h, C, EventKind::StateRequested(id(B)));
    push(h, B, EventKind::StateApplied([].into()));
    push(h, B, EventKind::StateFetched(OpId(1), StateTransferResult::Received(id(C), 0)));
}

pub(super) fn requester_reports_the_missing_sender(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let m = send(&mut h, A, None);
    deliver(&mut h, A, m);
    b_fetches_empty_state_from_c(&mut h);
    let named = if excused { A } else { C };
    trace(&mut h, B, Trace::MissingFromState { from: id(named), count: 1 });
    push(&mut h, C, EventKind::Died { power_off: false });
    at_rest(h, Invariant::FirstDelivery)
}

/// After a state transfer, only the provider delivers a multicast of A.
pub(super) fn tail_after_a_state_is_reported(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    b_fetches_empty_state_from_c(&mut h);
    let m = send(&mut h, A, None);
    deliver(&mut h, C, m);
    let named = if excused { A } else { D };
    trace(&mut h, B, Trace::FlushIncomplete { of: vec![id(named)] });
    phase(&mut h, Phase::AtRest);
    Run::new(h, |h, c| states::check(h, c.ordered), Invariant::ConsistentState)
}

/// B acknowledges a multicast before it has delivered the previous one.
pub(super) fn acknowledging_member_awaits_a_state(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let requester = if excused { B } else { C };
    push(&mut h, requester, EventKind::StateFetchStarted(OpId(1), Duration::from_secs(1)));
    send(&mut h, A, None);
    let m = send(&mut h, A, None);
    h.messages[m.0 as usize].sync = Some((SyncLevel::OnContiguous, None));
    let outcome =
        SyncOutcome { acknowledged: vec![id(B)], end: SyncEnd::Complete, ..SyncOutcome::default() };
    push(&mut h, A, EventKind::Resolved(m, OpResult::Synced(outcome)));
    Run::new(h, delivery::check, Invariant::CumulativeAck)
}

/// B fails a multicast of A, and then acknowledges a flush of C.
pub(super) fn failure_precedes_the_join_of_the_flush_caller(excused: bool) -> Run {
    let mut h = three_started_nodes();
    install(&mut h, A, 2, A, &[A, B]);
    install(&mut h, B, 2, A, if excused { &[A, B] } else { &[A, B, C] });
    let m = send(&mut h, A, None);
    deliver(&mut h, A, m);
    deliver(&mut h, B, m);
    push(&mut h, B, EventKind::ProcessingFails(true));
    push(&mut h, B, EventKind::Consumed(m));
    for member in [A, B, C] {
        install(&mut h, member, 3, A, &[A, B, C]);
    }
    let outcome = SyncOutcome { acknowledged: vec![id(B)], ..SyncOutcome::default() };
    push(&mut h, C, EventKind::FlushStarted(OpId(1), None));
    push(&mut h, C, EventKind::FlushEnded(OpId(1), OpResult::Synced(outcome)));
    Run::new(h, delivery::check, Invariant::ReportedFailure)
}
