//! Tests of the tail repair oracle, with hand-built histories.
//!
//! The trace step "frozen" marks the start of a member's wait for the survivors' reports before a
//! view; a wait of `MIN_REPORT_WAIT` counts as a timeout. `RECOVERY` is how long a fault has
//! effects after its end. Members that keep no copies of delivered messages cannot repair a tail.
//! They raise `FlushIncomplete` for every removal.
//!
//! A `ConsumptionRate(None)` event only advances the time.

use super::super::fixtures::{
    A, B, C, D, add, deliver, id, install, names, now, push, push_at, send,
    three_members_in_one_view, view,
};
use super::failed_repair::{LONGEST_WAIT, RECOVERY};
use super::*;
use crate::connections::Incarnation;
use crate::history::EventKind;
use crate::network::Host;
use crate::oracle::Invariant;
use rgroups_core::types::capabilities;
use rgroups_core::{Duration, Evidence, Time, Trace, View};
use std::sync::Arc;

/// A sends one message and departs. B delivers it, and so does C if `both`. C is briefly paused
/// if `frozen`, and raises `FlushIncomplete` if `reports_incomplete`.
fn after_a_departs(both: bool, frozen: bool, reports_incomplete: bool) -> Vec<Violation> {
    let mut h = three_members_in_one_view();
    let m = send(&mut h, A, None);
    deliver(&mut h, B, m);
    if both {
        deliver(&mut h, C, m);
    }
    if frozen {
        push(&mut h, C, EventKind::Paused(true));
        push(&mut h, C, EventKind::Paused(false));
    }
    if reports_incomplete {
        push(&mut h, C, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }));
    }
    for member in [B, C] {
        install(&mut h, member, 9, B, &[B, C]);
    }
    check(&h)
}

#[test]
fn survivors_with_the_same_messages_agree() {
    assert!(after_a_departs(true, false, false).is_empty());
}

#[test]
fn different_tails_violate_tail_agreement() {
    assert_eq!(names(&after_a_departs(false, false, false)), [Invariant::TailAgreement]);
}

/// A sends one message in a view of A and `others`, and departs. Only B delivers the message.
fn sent_in_view_with(others: &[Incarnation]) -> Vec<Violation> {
    let mut h = three_members_in_one_view();
    let members: Vec<Incarnation> = core::iter::once(A).chain(others.iter().copied()).collect();
    install(&mut h, A, 8, A, &members);
    let m = send(&mut h, A, None);
    deliver(&mut h, B, m);
    for member in [B, C] {
        install(&mut h, member, 9, B, &[B, C]);
    }
    check(&h)
}

#[test]
fn message_sent_in_a_view_without_a_member_is_not_due() {
    assert_eq!(names(&sent_in_view_with(&[B, C])), [Invariant::TailAgreement]);
    assert!(sent_in_view_with(&[B]).is_empty());
}

#[test]
fn unreachable_survivor_may_raise_flush_incomplete() {
    assert!(after_a_departs(false, true, true).is_empty());
}

fn wait_for_view(h: &mut History, since: Time) {
    let frozen = Trace::TailRepair { view: view(9, B, &[B, C]).id, step: "frozen" };
    push_at(h, since, Some(B), EventKind::Trace(frozen));
}

/// Only B delivers A's last message, and raises `FlushIncomplete` after a timeout.
fn reported_difference(is_survivor_paused: bool) -> Vec<Violation> {
    let mut h = three_members_in_one_view();
    let m = send(&mut h, A, None);
    deliver(&mut h, B, m);
    if is_survivor_paused {
        push(&mut h, C, EventKind::Paused(true));
    }
    let since = now(&h);
    wait_for_view(&mut h, since);
    let incomplete = EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] });
    push_at(&mut h, since + MIN_REPORT_WAIT, Some(B), incomplete);
    for member in [B, C] {
        install(&mut h, member, 9, B, &[B, C]);
    }
    differences::check(&Run::of(&h, false))
}

#[test]
fn reported_difference_needs_a_fault_that_hinders_the_repair() {
    assert!(reported_difference(true).is_empty());
    assert_eq!(names(&reported_difference(false)), [Invariant::TailAgreement]);
}

#[test]
fn fault_justifies_flush_incomplete_only_after_timeout() {
    assert_eq!(names(&after_a_departs(true, true, true)), [Invariant::TailAgreement]);
}

#[test]
fn different_deliveries_justify_flush_incomplete() {
    assert!(after_a_departs(false, false, true).is_empty());
}

/// Runs `happens`, after which B and C both raise `FlushIncomplete` for the departed member A.
fn both_report_incomplete(happens: impl FnOnce(&mut History)) -> Vec<Violation> {
    let mut h = three_members_in_one_view();
    happens(&mut h);
    let later = now(&h) + RECOVERY;
    wait_for_view(&mut h, later);
    let later = later + MIN_REPORT_WAIT;
    for member in [B, C] {
        let of = vec![id(A)];
        push_at(&mut h, later, Some(member), EventKind::Trace(Trace::FlushIncomplete { of }));
        install(&mut h, member, 9, B, &[B, C]);
    }
    check(&h)
}

#[test]
fn flush_incomplete_without_faults_violates_tail_agreement() {
    assert_eq!(names(&both_report_incomplete(|_| {})), [Invariant::TailAgreement]);
}

/// Adds D to the view of A, B and C.
fn join_d(h: &mut History) {
    add(h, D, "D");
    for member in [A, B, C, D] {
        install(h, member, 4, A, &[A, B, C, D]);
    }
}

/// Returns whether D, the last joiner, may raise `FlushIncomplete` when A is removed.
fn joiner_may_report_incomplete(mut h: History) -> bool {
    push(&mut h, D, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }));
    for member in [B, C, D] {
        install(&mut h, member, 9, B, &[B, C, D]);
    }
    check(&h).is_empty()
}

#[test]
fn incomplete_close_justifies_flush_incomplete_only_for_a_multicast_before_a_join() {
    let is_justified = |to, is_before_join: bool| {
        let mut h = three_members_in_one_view();
        if is_before_join {
            send(&mut h, A, to);
        }
        join_d(&mut h);
        if !is_before_join {
            send(&mut h, A, to);
        }
        push(&mut h, A, EventKind::Undelivered(vec![id(B)]));
        joiner_may_report_incomplete(h)
    };
    assert!(is_justified(None, true));
    assert!(!is_justified(None, false));
    assert!(!is_justified(Some(B), true));
}

#[test]
fn silence_justifies_flush_incomplete_only_if_the_sender_was_never_heard() {
    let is_justified = |heard_for| {
        let mut h = three_members_in_one_view();
        let c_joined_at = h.entries[h.views_of(C)[0].0].at;
        join_d(&mut h);
        let why = Evidence::Silence(RECOVERY);
        let suspicion = Trace::UnverifiedSuspicion { member: id(A), by: id(C), why };
        push_at(&mut h, c_joined_at + heard_for + RECOVERY, Some(C), EventKind::Trace(suspicion));
        joiner_may_report_incomplete(h)
    };
    assert!(is_justified(Duration::ZERO));
    assert!(!is_justified(RECOVERY));
}

#[test]
fn only_faults_of_survivors_justify_flush_incomplete() {
    let partition = |a: usize, b: usize| {
        move |h: &mut History| push(h, A, EventKind::Partitioned([(Host(a), Host(b))].into()))
    };
    assert!(both_report_incomplete(partition(1, 2)).is_empty());
    assert_eq!(both_report_incomplete(partition(0, 2)).len(), 2, "A is not a survivor");
    assert!(both_report_incomplete(|h| push(h, C, EventKind::Paused(true))).is_empty());
    assert_eq!(both_report_incomplete(|h| push(h, A, EventKind::Paused(true))).len(), 2);
}

#[test]
fn competing_view_justifies_flush_incomplete_if_partitioned() {
    let competing_view = |partition: bool| {
        both_report_incomplete(move |h| {
            if partition {
                push(h, A, EventKind::Partitioned([(Host(0), Host(1))].into()));
            }
            install(h, C, 9, C, &[C, B]);
        })
    };
    // C's own event is unjustified in both cases.
    assert_eq!((competing_view(false).len(), competing_view(true).len()), (2, 1));
}

#[test]
fn missed_merge_justifies_flush_incomplete() {
    let merged = |c_too: bool| {
        both_report_incomplete(move |h| {
            let partitions = [view(3, A, &[A, B]), view(3, C, &[C])];
            let v = rgroups_core::View { subgroups: partitions.into(), ..view(5, A, &[A, B, C]) };
            for member in if c_too { vec![A, B, C] } else { vec![A, B] } {
                push(h, member, EventKind::View(Arc::new(v.clone())));
            }
        })
    };
    // C's own event is unjustified in both cases.
    assert_eq!((merged(true).len(), merged(false).len()), (2, 1));
}

#[test]
fn member_of_a_skipped_merge_is_expected_to_report() {
    for (awaited_merge, expected) in [(false, &[Invariant::TailAgreement][..]), (true, &[])] {
        let mut h = three_members_in_one_view();
        add(&mut h, D, "D");
        install(&mut h, D, 1, D, &[D]);
        let subgroups = [view(3, A, &[A, B, C]), view(1, D, &[D])].into();
        let merged = View { subgroups, ..view(4, A, &[A, B, C, D]) };
        if awaited_merge {
            let frozen = Trace::TailRepair { view: merged.id, step: "frozen" };
            push(&mut h, B, EventKind::Trace(frozen));
        }
        // Only A installs the merged view. D stays in its own view, so it never reports to B.
        push(&mut h, A, EventKind::View(Arc::new(merged)));
        let since = now(&h);
        wait_for_view(&mut h, since);
        let incomplete = Trace::FlushIncomplete { of: vec![id(A)] };
        push_at(&mut h, since + MIN_REPORT_WAIT, Some(B), EventKind::Trace(incomplete));
        install(&mut h, B, 9, B, &[B, C, D]);
        assert_eq!(names(&check(&h)), expected);
    }
}

#[test]
fn skipped_previous_view_justifies_flush_incomplete() {
    let with_extra_view = |c_too: bool| {
        both_report_incomplete(move |h| {
            for member in if c_too { vec![A, B, C] } else { vec![A, B] } {
                install(h, member, 5, A, &[A, B, C]);
            }
        })
    };
    assert_eq!((with_extra_view(true).len(), with_extra_view(false).len()), (2, 1));
}

#[test]
fn competing_view_justifies_flush_incomplete_after_healing() {
    let waits_later = |partition: bool| {
        let mut h = three_members_in_one_view();
        push(
            &mut h,
            A,
            EventKind::Partitioned(if partition { [(Host(0), Host(1))].into() } else { [].into() }),
        );
        install(&mut h, C, 9, C, &[C, B]);
        push(&mut h, A, EventKind::Partitioned([].into()));
        let later = now(&h) + LONGEST_WAIT;
        wait_for_view(&mut h, later);
        let later = later + MIN_REPORT_WAIT;
        push_at(
            &mut h,
            later,
            Some(B),
            EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }),
        );
        install(&mut h, B, 9, B, &[B, C]);
        check(&h).len()
    };
    assert_eq!((waits_later(true), waits_later(false)), (0, 1));
}

#[test]
fn partition_justifies_a_competing_view_only_during_the_merge() {
    for is_during_merge in [true, false] {
        let mut h = three_members_in_one_view();
        add(&mut h, D, "D");
        install(&mut h, D, 1, D, &[D]);
        let started = || EventKind::Trace(Trace::Merge { step: "started" });
        push(&mut h, B, started());
        push(&mut h, A, EventKind::Partitioned([(Host(1), Host(2))].into()));
        push(&mut h, A, EventKind::Partitioned([].into()));
        let later = now(&h) + RECOVERY + LONGEST_WAIT;
        if !is_during_merge {
            push_at(&mut h, later, Some(B), started());
        }
        wait_for_view(&mut h, later);
        install(&mut h, C, 9, C, &[C, B]);
        let incomplete = Trace::FlushIncomplete { of: vec![id(A)] };
        push_at(&mut h, later + MIN_REPORT_WAIT, Some(B), EventKind::Trace(incomplete));
        let subgroups = [view(3, A, &[B, C]), view(1, D, &[D])].into();
        push(&mut h, B, EventKind::View(Arc::new(View { subgroups, ..view(9, B, &[B, C, D]) })));
        assert_eq!(check(&h).is_empty(), is_during_merge);
    }
}

#[test]
fn multicast_lost_in_partition_justifies_flush_incomplete() {
    let lost_in_partition = |to: usize, had_by: Option<Incarnation>| {
        both_report_incomplete(move |h| {
            push(h, A, EventKind::Partitioned([(Host(0), Host(to))].into()));
            let m = send(h, A, None);
            deliver(h, A, m);
            push(h, A, EventKind::Partitioned([].into()));
            if let Some(member) = had_by {
                deliver(h, member, m);
            }
        })
    };
    assert!(lost_in_partition(2, None).is_empty());
    assert_eq!(lost_in_partition(9, Some(A)).len(), 2, "A's loopback delivery does not count");
    assert_eq!(lost_in_partition(9, None).len(), 2, "both survivors were reachable");
}

#[test]
fn past_fault_does_not_justify_flush_incomplete() {
    let found = both_report_incomplete(|h| {
        push(h, C, EventKind::Paused(true));
        push(h, C, EventKind::Paused(false));
        push(h, C, EventKind::ConsumptionRate(None));
    });
    assert_eq!(names(&found), [Invariant::TailAgreement]);
}

/// Removes B from a group without tail repair. The survivors, of which A is the coordinator, raise
/// `FlushIncomplete` for `named`.
fn removal_without_repair(named: &[Incarnation]) -> History {
    let mut h = History::default();
    let ids = [1, 2, 3].map(|n| capabilities::tagged(n << 32, 7, 0));
    for (i, id) in ids.into_iter().enumerate() {
        h.add_incarnation(Host(i), format!("M{i}"), id);
    }
    for member in [A, B, C] {
        push(&mut h, member, EventKind::View(Arc::new(View::new(3, ids[0], ids))));
    }
    for member in [A, C] {
        if !named.is_empty() {
            let of = named.iter().map(|m| ids[m.0]).collect();
            push(&mut h, member, EventKind::Trace(Trace::FlushIncomplete { of }));
        }
        push(&mut h, member, EventKind::View(Arc::new(View::new(4, ids[0], [ids[0], ids[2]]))));
    }
    h
}

#[test]
fn members_without_repair_must_report_exactly_the_removed_members() {
    assert!(check(&removal_without_repair(&[B])).is_empty());
    assert_eq!(check(&removal_without_repair(&[])).len(), 2);
    assert_eq!(check(&removal_without_repair(&[A, B])).len(), 2);
}

#[test]
fn sole_survivor_without_repair_reports_all_removed_members_or_none() {
    for (named, violations) in [(&[][..], 0), (&[B], 1), (&[B, C], 0)] {
        let mut h = three_members_in_one_view();
        let survivor = capabilities::tagged(9 << 32, 7, 0);
        let member = h.add_incarnation(Host(3), "M3".into(), survivor);
        let all = View::new(4, survivor, [survivor, id(B), id(C)]);
        push(&mut h, member, EventKind::View(Arc::new(all)));
        if !named.is_empty() {
            let of = named.iter().copied().map(id).collect();
            push(&mut h, member, EventKind::Trace(Trace::FlushIncomplete { of }));
        }
        push(&mut h, member, EventKind::View(Arc::new(View::new(5, survivor, [survivor]))));
        assert_eq!(check(&h).len(), violations, "{named:?}");
    }
}

#[test]
fn discard_is_a_false_alarm_if_the_member_has_all_messages() {
    for has_all in [false, true] {
        let mut h = three_members_in_one_view();
        let tail = send(&mut h, B, None);
        deliver(&mut h, A, tail);
        if has_all {
            deliver(&mut h, C, tail);
        }
        push(&mut h, C, EventKind::Trace(Trace::OrderedTailDiscarded { of: id(B) }));
        assert_eq!(check(&h).len(), usize::from(has_all));
    }
}

#[test]
fn flush_incomplete_for_skipped_view_may_be_repeated() {
    let report_incomplete = |h: &mut History, member| {
        push(h, member, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }));
    };
    let mut h = three_members_in_one_view();
    push(&mut h, C, EventKind::Paused(true));
    let frozen = Trace::TailRepair { view: view(8, B, &[B, C]).id, step: "frozen" };
    push(&mut h, B, EventKind::Trace(frozen));
    let timeout = now(&h) + MIN_REPORT_WAIT;
    push_at(&mut h, timeout, Some(B), EventKind::ConsumptionRate(None));
    report_incomplete(&mut h, B);
    install(&mut h, B, 8, B, &[B, C]);
    push(&mut h, C, EventKind::Paused(false));
    let later = now(&h) + RECOVERY * 2;
    push_at(&mut h, later, Some(C), EventKind::ConsumptionRate(None));
    report_incomplete(&mut h, C);
    install(&mut h, C, 9, B, &[B, C]);
    assert!(check(&h).is_empty());
}
