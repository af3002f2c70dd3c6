//! Examples of the exemptions from tail agreement, view synchrony and total order.

use super::Run;
use crate::addresses;
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use crate::network::Host;
use crate::oracle::fixtures::*;
use crate::oracle::{Invariant, order, sequencer, synchrony, tails, uniform};
use rgroups_core::types::capabilities;
use rgroups_core::{Duration, OpId, Trace, Uuid, View};

fn install_at(h: &mut History, members: &[Incarnation], view: &View) {
    for &member in members {
        push(h, member, EventKind::View(view.clone().into()));
    }
}

pub(super) fn different_tail_is_reported(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let m = send(&mut h, A, None);
    deliver(&mut h, B, m);
    let named = if excused { A } else { D };
    trace(&mut h, C, Trace::FlushIncomplete { of: vec![id(named)] });
    install_at(&mut h, &[B, C], &view(4, B, &[B, C]));
    Run::new(h, tails::check_deliveries, Invariant::TailAgreement)
}

pub(super) fn survivor_missed_the_senders_merge(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let subgroups = [view(3, A, &[A, B]), view(3, C, &[C])].into();
    let merged = View { subgroups, ..view(4, A, &[A, B, C]) };
    install_at(&mut h, if excused { &[A, B] } else { &[A, B, C] }, &merged);
    let m = send(&mut h, A, None);
    deliver(&mut h, B, m);
    install_at(&mut h, &[B, C], &view(5, B, &[B, C]));
    Run::new(h, tails::check_deliveries, Invariant::TailAgreement)
}

/// D sends one multicast before the sequencer departs and one after that, and then departs too.
pub(super) fn all_differences_precede_the_sequencer_change(excused: bool) -> Run {
    let mut h = three_started_nodes();
    add(&mut h, D, "D");
    install_at(&mut h, &[A, B, C, D], &view(3, A, &[A, B, C, D]));
    let before = send(&mut h, D, None);
    deliver(&mut h, B, before);
    trace(&mut h, C, Trace::FlushIncomplete { of: vec![id(A)] });
    install_at(&mut h, &[B, C, D], &view(4, B, &[B, C, D]));
    let after = send(&mut h, D, None);
    deliver(&mut h, B, after);
    if excused {
        deliver(&mut h, C, after);
    }
    install_at(&mut h, &[B, C], &view(5, B, &[B, C]));
    Run::new(h, tails::check_deliveries, Invariant::TailAgreement).with_total_order()
}

/// B times out while it waits for `next`, and raises `FlushIncomplete` for A, which sent nothing.
fn alarm_before(mut h: History, next: &View) -> Run {
    trace(&mut h, B, Trace::TailRepair { view: next.id, step: "frozen" });
    wait(&mut h, tails::MIN_REPORT_WAIT);
    trace(&mut h, B, Trace::FlushIncomplete { of: vec![id(A)] });
    install_at(&mut h, &[B], next);
    Run::new(h, tails::check_events, Invariant::TailAgreement)
}

pub(super) fn survivor_is_paused(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, if excused { C } else { A }, EventKind::Paused(true));
    alarm_before(h, &view(4, B, &[B, C]))
}

pub(super) fn survivors_connect_slowly(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, B, EventKind::HandshakeTime(Duration::from_secs(2)));
    let host = h.incarnations[if excused { C.0 } else { A.0 }].host;
    let connected = Trace::Link { peer: addresses::transport(host), what: "connected" };
    push(&mut h, B, EventKind::Trace(connected));
    alarm_before(h, &view(4, B, &[B, C]))
}

pub(super) fn survivor_is_in_another_subgroup(excused: bool) -> Run {
    let subgroups = if excused {
        [view(3, A, &[B]), view(4, D, &[D, C])]
    } else {
        [view(3, A, &[B, C]), view(4, D, &[D])]
    };
    let merged = View { subgroups: subgroups.into(), ..view(5, B, &[B, C, D]) };
    alarm_before(three_members_in_one_view(), &merged)
}

pub(super) fn survivor_skipped_the_previous_view(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    install_at(&mut h, if excused { &[A, B] } else { &[A, B, C] }, &view(4, A, &[A, B, C]));
    alarm_before(h, &view(5, B, &[B, C]))
}

pub(super) fn survivor_has_excluded_the_member(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    install(&mut h, C, 4, C, if excused { &[C] } else { &[C, B] });
    alarm_before(h, &view(4, B, &[B, C]))
}

pub(super) fn joiner_runs_jgroups(excused: bool) -> Run {
    let joiner = if excused { Uuid::new(1, 1) } else { id(D) };
    let next = View::new(4, id(B), [id(B), id(C), joiner]);
    alarm_before(three_members_in_one_view(), &next).with_total_order()
}

pub(super) fn discarded_message_may_be_an_rpc(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, if excused { B } else { A }, EventKind::RpcStarted(OpId(1)));
    trace(&mut h, C, Trace::OrderedTailDiscarded { of: id(B) });
    Run::new(h, tails::check_events, Invariant::TailAgreement).with_total_order()
}

/// Returns a history in which A and B have view synchrony and share view 3, and their view 4.
fn two_synchronous_members() -> (History, View) {
    let mut h = History::default();
    let flags = capabilities::TAIL_REPAIR | capabilities::VIEW_SYNCHRONY;
    let [a, b] = [1, 2].map(|n| capabilities::tagged(n << 32, 7, flags));
    h.add_incarnation(Host(0), "A".into(), a);
    h.add_incarnation(Host(1), "B".into(), b);
    install_at(&mut h, &[A, B], &View::new(3, a, [a, b]));
    (h, View::new(4, a, [a, b]))
}

pub(super) fn different_deliveries_are_reported(excused: bool) -> Run {
    let (mut h, next) = two_synchronous_members();
    let m = send(&mut h, A, None);
    deliver(&mut h, A, m);
    if excused {
        trace(&mut h, B, Trace::NotSynchronous { view: next.id });
    }
    install_at(&mut h, &[A, B], &next);
    Run::new(h, synchrony::check, Invariant::ViewSynchrony)
}

pub(super) fn both_members_report_the_reordered_view(excused: bool) -> Run {
    let (mut h, next) = two_synchronous_members();
    let first = send(&mut h, A, None);
    let second = send(&mut h, B, None);
    deliver(&mut h, A, first);
    trace(&mut h, A, Trace::NotSynchronous { view: next.id });
    if excused {
        trace(&mut h, B, Trace::NotSynchronous { view: next.id });
    }
    install_at(&mut h, &[A, B], &next);
    for (member, m) in [(A, second), (B, second), (B, first)] {
        deliver(&mut h, member, m);
    }
    Run::new(h, |h, _| order::check(h), Invariant::TotalOrder)
}

pub(super) fn reporting_member_keeps_no_copies(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let first = send(&mut h, C, None);
    let second = send(&mut h, B, None);
    deliver(&mut h, B, first);
    trace(&mut h, C, Trace::FlushIncomplete { of: vec![id(A)] });
    install_at(&mut h, &[B, C], &view(4, B, &[B, C]));
    for (member, m) in [(B, second), (C, second), (C, first)] {
        deliver(&mut h, member, m);
    }
    if excused {
        h.incarnations[C.0].id = capabilities::tagged(id(C).msb, id(C).lsb, 0);
    }
    Run::new(h, |h, _| order::check(h), Invariant::TotalOrder)
}

pub(super) fn late_warning_follows_a_merge(excused: bool) -> Run {
    let (mut h, mut next) = two_synchronous_members();
    if excused {
        next.subgroups = [h.id(A), h.id(B)].map(|member| View::new(3, member, [member])).into();
    }
    install_at(&mut h, &[B], &next);
    trace(&mut h, B, Trace::NotSynchronous { view: next.id });
    Run::new(h, synchrony::check_events, Invariant::ViewSynchrony).with_total_order()
}

pub(super) fn deliverer_raises_not_uniform(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let m = send(&mut h, A, None);
    push(&mut h, if excused { A } else { B }, EventKind::NotUniform);
    deliver(&mut h, A, m);
    install(&mut h, B, 4, B, &[B, C]);
    Run::new(h, |h, _| uniform::check(h).into_iter().collect(), Invariant::UniformDelivery)
}

/// In the first view of C, B delivers a multicast that C lacks when the sequencer departs.
pub(super) fn send_precedes_the_joiners_view(excused: bool) -> Run {
    let mut h = three_started_nodes();
    install_at(&mut h, &[A, B], &view(2, A, &[A, B]));
    let before = send(&mut h, A, None);
    install_at(&mut h, &[A, B, C], &view(3, A, &[A, B, C]));
    let after = send(&mut h, A, None);
    deliver(&mut h, B, if excused { before } else { after });
    install_at(&mut h, &[B, C], &view(4, B, &[B, C]));
    Run::new(h, sequencer::check, Invariant::SequencerFailover).with_total_order()
}

/// The sequencer A ends with the `close` events, and its successor reorders its last two messages.
fn successor_reorders_after(close: Vec<EventKind>) -> Run {
    let mut h = three_members_in_one_view();
    let first = send(&mut h, B, None);
    let second = send(&mut h, C, None);
    deliver(&mut h, A, second);
    deliver(&mut h, A, first);
    for event in close {
        push(&mut h, A, event);
    }
    install(&mut h, B, 4, B, &[B, C]);
    deliver(&mut h, B, first);
    deliver(&mut h, B, second);
    Run::new(h, |h, _| order::check(h), Invariant::TotalOrder)
}

pub(super) fn leaving_sequencer_gives_up(excused: bool) -> Run {
    let mut close = vec![EventKind::Left { confirmed: true }];
    if excused {
        close.insert(0, EventKind::Undelivered(vec![id(B)]));
    }
    successor_reorders_after(close)
}

pub(super) fn leave_of_the_sequencer_is_unconfirmed(excused: bool) -> Run {
    successor_reorders_after(vec![EventKind::Left { confirmed: !excused }])
}
