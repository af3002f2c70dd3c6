//! Tests of tail repair: malformed input and the distribution of decisions.

use super::*;
use crate::protocols::reliable::Nakack2Config;
use crate::testing::test_stack::{Probe, TestStack};
use crate::wire::envelope::ranges::Ranges;
use crate::wire::envelope::repair::{Commit, DeliverySet, Report, SenderState, WindowSummary};
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Extension, Header, ProtId};
use crate::{Event, FlushEvent, MembershipEvent, Protocol, Query};
use alloc::boxed::Box;
use alloc::sync::Arc;

fn report() -> Report {
    let window = WindowSummary {
        of: Uuid::new(1, 2),
        low: 3,
        delivered: 7,
        received: 20,
        missing: [8, 9, 12].into_iter().collect(),
        ahead: [11].into_iter().collect(),
        delivery_set: Some(DeliverySet {
            upto: 10,
            ahead: [13].into_iter().collect(),
            certain: true,
        }),
    };
    let windows = [window.clone(), WindowSummary { delivery_set: None, ..window }].into();
    Report { windows, own: None }
}

const VIEW: ViewId = ViewId { id: 4, creator: Uuid::new(1, 1) };

fn is_valid(report: Report) -> bool {
    messages::is_valid(&Extension::RepairReport(VIEW.into(), report.into()))
}

#[test]
fn report_with_own_state_needs_valid_ranks() {
    for (rank, expected) in [(-1, false), (0, true), (65_535, true), (65_536, false)] {
        let own = SenderState { sent: 7, survivor_ranks: Ranges::from_iter([rank]) };
        assert_eq!(is_valid(Report { own: Some(own), ..report() }), expected, "{rank}");
    }
}

#[test]
fn invalid_window_watermarks_are_rejected() {
    assert!(is_valid(report()));
    for (low, delivered, received) in [(5, 4, 9), (1, 9, 8), (1, 2, i64::MAX), (1, 8, 20)] {
        let window = WindowSummary { low, delivered, received, ..report().windows[0].clone() };
        assert!(
            !is_valid(Report { windows: [window].into(), own: None }),
            "{low} {delivered} {received}"
        );
    }
}

/// Returns the UUID of member `n`, which supports tail repair.
fn survivor(n: u64) -> Uuid {
    capabilities::tagged(n << 32, n, capabilities::TAIL_REPAIR)
}

fn view(n: u64, creator: u64, members: &[u64]) -> Arc<View> {
    let members: Vec<Uuid> = members.iter().map(|m| survivor(*m)).collect();
    Arc::new(View::new(n, survivor(creator), members))
}

/// Returns member 2 of the view {1, 2, 3, 9}, after it has received one message from member 9.
fn member_two() -> TestStack {
    let layers: [Box<dyn Protocol>; 2] = [
        Box::new(ReliableMulticast::new(Nakack2Config::default())),
        Box::new(Probe(Arc::default())),
    ];
    let mut s = TestStack::without_top_probe(2, survivor(2), layers.into());
    s.install(view(1, 1, &[1, 2, 3, 9]));
    s.event_down(Event::Membership(MembershipEvent::BecomeServer));
    let header = Header::NakAck(NakAckHeader::Msg(1));
    let m = crate::wire::Message::multicast(Body::bytes("x")).with_header(ProtId::NAKACK2, header);
    from(&mut s, 9, m);
    s
}

/// Passes `m` to `s` as a message from member `n`.
fn from(s: &mut TestStack, n: u64, mut m: crate::wire::Message) {
    m.src = Some(survivor(n).into());
    s.arrive(n, m);
}

/// Delivers a report from member 3 that it has no messages of member 9.
fn report_empty_tail(s: &mut TestStack, about: &View) {
    let (missing, ahead) = (Ranges::default(), Ranges::default());
    let nothing = WindowSummary {
        of: survivor(9),
        low: 0,
        delivered: 0,
        received: 0,
        missing,
        ahead,
        delivery_set: None,
    };
    let report = Report { windows: [nothing].into(), own: None };
    from(s, 3, messages::report(survivor(2), about.id, &report));
}

/// Returns the decisions that `s` has sent since the last call.
fn decisions(s: &mut TestStack) -> Vec<Commit> {
    let repairs = s.sent().into_iter();
    repairs
        .filter_map(|m| match m.headers.extension_of(ProtId::NAKACK2) {
            Some(Extension::RepairCommit(_, c)) => Some(Commit::clone(c)),
            _ => None,
        })
        .collect()
}

#[test]
fn decision_is_sent_for_the_same_view() {
    let mut s = member_two();
    let pending = view(2, 2, &[2, 3]);
    s.event_down(Event::Flush(FlushEvent::Freeze {
        view: s.change_to(Arc::clone(&pending)),
        synchronous: None,
    }));
    report_empty_tail(&mut s, &pending);
    assert_eq!(decisions(&mut s).len(), 1);
}

#[test]
fn repair_decision_is_not_sent_for_another_partitions_view() {
    let mut s = member_two();
    let pending = view(2, 2, &[2, 3]);
    s.event_down(Event::Flush(FlushEvent::Freeze {
        view: s.change_to(Arc::clone(&pending)),
        synchronous: None,
    }));
    s.run(PEER_TIMEOUT);
    s.install(pending);
    report_empty_tail(&mut s, &view(2, 1, &[1, 2, 3]));
    assert_eq!(decisions(&mut s), []);
}

#[test]
fn report_for_an_unknown_view_is_answered_on_install() {
    let mut s = member_two();
    let (first, second) = (view(2, 2, &[2, 3]), view(3, 2, &[2, 3, 4]));
    s.event_down(Event::Flush(FlushEvent::Freeze {
        view: s.change_to(Arc::clone(&first)),
        synchronous: None,
    }));
    s.run(PEER_TIMEOUT);
    s.install(first);
    report_empty_tail(&mut s, &second);
    assert_eq!(decisions(&mut s), []);
    s.install(second);
    assert_eq!(decisions(&mut s).len(), 1);
}

#[test]
fn decision_without_a_survivor_is_sent_as_uncertain() {
    let mut s = member_two();
    let pending = view(2, 2, &[2, 3]);
    s.event_down(Event::Flush(FlushEvent::Freeze {
        view: s.change_to(Arc::clone(&pending)),
        synchronous: None,
    }));
    s.run(PEER_TIMEOUT);
    s.install(Arc::clone(&pending));
    report_empty_tail(&mut s, &pending);
    let commits = decisions(&mut s);
    assert!(
        commits.len() == 1
            && commits[0].delivery_sets.iter().all(|(_, delivery_set)| !delivery_set.certain),
        "{commits:?}"
    );
}

#[test]
fn replacement_view_restores_a_frozen_window() {
    let mut s = member_two();
    s.event_down(Event::Flush(FlushEvent::Freeze {
        view: s.change_to(view(2, 1, &[1, 2, 3])),
        synchronous: None,
    }));
    s.install(view(3, 1, &[1, 2, 3, 9]));
    let digest = s.ask(|reply| Query::DigestOf(survivor(9), reply));
    let Some(d) = digest else { panic!("no reply to the digest query") };
    assert_eq!(d.iter().map(|(_, p)| p.delivered).collect::<Vec<_>>(), [1]);
}

#[test]
fn sole_survivor_forgets_undecided_tails() {
    let mut s = member_two();
    s.event_down(Event::Flush(FlushEvent::Freeze {
        view: s.change_to(view(2, 2, &[2, 3])),
        synchronous: None,
    }));
    s.install(view(3, 2, &[2]));
    s.install(view(4, 2, &[2, 4, 5]));
    // Member 4 coordinates the next view and decides. It never knew member 9.
    let next = view(5, 4, &[4, 2]);
    s.sent();
    s.event_down(Event::Flush(FlushEvent::Freeze { view: s.change_to(next), synchronous: None }));
    let repairs = s.sent().into_iter();
    let reports = repairs.filter_map(|m| match m.headers.extension_of(ProtId::NAKACK2) {
        Some(Extension::RepairReport(_, r)) => Some(Report::clone(r)),
        _ => None,
    });
    let of: Vec<Vec<Uuid>> = reports.map(|r| r.windows.iter().map(|w| w.of).collect()).collect();
    assert_eq!(of, [[survivor(5)]]);
}

#[test]
fn negative_merge_boundary_is_rejected() {
    let boundary = |last| Extension::MergeBoundary { view: VIEW.into(), last, is_request: false };
    assert!(messages::is_valid(&boundary(0)));
    assert!(!messages::is_valid(&boundary(-1)));
}
