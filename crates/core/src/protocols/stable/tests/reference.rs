//! Tests of the reference format, in which STABLE encodes digests as deltas against an earlier
//! stability vector (the base): choice of the base and recovery from loss.

use crate::protocols::reliable::{Nakack2Config, ReliableMulticast};
use crate::protocols::stable::*;
use crate::testing::cluster::rgroups_uuid;
use crate::testing::test_stack::{TestStack, exchange, pass_time};
use crate::types::capabilities;
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Changes, Decode, Encode, Object, SeqnoList, SeqnoPair, StablePayload};
use crate::{MembershipEvent, Rng, StabilityEvent, wire};
use alloc::boxed::Box;
use bytes::Bytes;
use core::cell::Cell;

fn member(n: u64, local: Uuid, v: &Arc<View>) -> TestStack {
    periodic_member(Duration::ZERO, n, local, v)
}

/// Returns a member that reports by volume and, on average, once per `every`.
fn periodic_member(every: Duration, n: u64, local: Uuid, v: &Arc<View>) -> TestStack {
    let reliable = Nakack2Config { use_mcast_xmit: false, ..Nakack2Config::default() };
    let config = StableConfig { desired_avg_gossip: every, max_bytes: ByteSize(1000) };
    let layers: [Box<dyn Protocol>; 3] = [
        Box::new(ReliableMulticast::new(reliable)),
        Box::new(Stable::new(config)),
        Box::new(crate::testing::test_stack::Probe(Arc::default())),
    ];
    let mut s = TestStack::without_top_probe(n, local, layers.into());
    s.install(Arc::clone(v));
    s.event_down(Event::Membership(MembershipEvent::BecomeServer));
    s
}

fn view(n: u64, members: &[Uuid]) -> Arc<View> {
    Arc::new(View::new(n, members[0], members))
}

/// Returns `n` rgroups members. Their `rgroups_uuid` UUIDs advertise support for the format.
fn group(n: u64) -> Vec<TestStack> {
    let all: Vec<Uuid> = (1..=n).map(rgroups_uuid).collect();
    let v = view(1, &all);
    (1..=n).map(|i| member(i, rgroups_uuid(i), &v)).collect()
}

fn gauge(s: &TestStack, name: &str) -> u64 {
    let mut found = None;
    s.stack.inspect(&mut |_, n, v| {
        if n == name {
            found = Some(v);
        }
    });
    found.expect("the gauge exists")
}

fn kind(m: &wire::Message) -> Option<StableKind> {
    match m.headers.get(ProtId::STABLE) {
        Some(Header::Stable(h)) => Some(h.kind),
        _ => None,
    }
}

fn payload(m: &wire::Message) -> Option<StablePayload> {
    StablePayload::from_bytes(m.body.as_bytes()?.clone()).ok()
}

/// Multicasts enough bytes from member 0 to make all members report.
fn multicast_max_bytes(g: &mut [TestStack]) {
    g[0].send(wire::Message::multicast(Body::bytes(alloc::vec![7u8; 1000])), None);
}

/// Runs one stability round and returns the STABLE messages exchanged.
fn run_round(g: &mut [TestStack]) -> Vec<wire::Message> {
    let mut seen = Vec::new();
    multicast_max_bytes(g);
    exchange(g, |_, _, m| {
        if kind(m).is_some() {
            seen.push(m.clone());
        }
        false
    });
    seen
}

fn stable_message(v: &View, by: Uuid, kind: StableKind, bytes: Bytes) -> wire::Message {
    let mut m = wire_format::reference_message(v.coordinator(), kind, v, bytes);
    m.src = Some(by.into());
    m
}

fn pairs(list: &[(i64, i64)]) -> Vec<SeqnoPair> {
    list.iter()
        .map(|(delivered, received)| SeqnoPair { delivered: *delivered, received: *received })
        .collect()
}

#[test]
fn first_report_is_full_and_later_ones_are_deltas() {
    let mut g = group(3);
    run_round(&mut g);
    assert!(g[1..].iter().all(|m| gauge(m, "whole_reports_sent") == 1));
    let second = run_round(&mut g);
    assert!(g[1..].iter().all(|m| gauge(m, "delta_reports_sent") == 1));
    let of_report = |m: &wire::Message| match payload(m) {
        Some(StablePayload::Report(c)) => Some((c.base(), c.changed())),
        _ => None,
    };
    let reports: Vec<_> = second.iter().filter_map(of_report).collect();
    assert_eq!(reports, [(1, 1), (1, 1)], "both use base 1, with one active sender");
    assert!(g.iter().all(|m| gauge(m, "num_kept_messages") == 0));
}

#[test]
fn reference_format_uses_unreliable_unicasts() {
    let mut g = group(3);
    for m in run_round(&mut g) {
        assert!(m.dest.is_some() && m.has(Flags::NO_RELIABILITY), "{m:?}");
        assert!(payload(&m).is_some());
    }
}

#[test]
fn jgroups_member_forces_the_jgroups_format() {
    let java = Uuid::new(0x4000, 9);
    assert!(!capabilities::has_reference_digests(java));
    let all = [rgroups_uuid(1), rgroups_uuid(2), java];
    let v = view(1, &all);
    let mut a = member(1, rgroups_uuid(1), &v);
    let mut b = member(2, rgroups_uuid(2), &v);
    a.send(wire::Message::multicast(Body::bytes(alloc::vec![7u8; 1000])), None);
    for mut m in a.sent() {
        m.src = Some(rgroups_uuid(1).into());
        b.arrive(1, m);
    }
    let sent = b.sent();
    let report = sent.iter().find(|m| kind(m).is_some()).expect("a report is sent");
    assert!(matches!(&report.body, Body::Object(Some(o)) if matches!(**o, Object::Digest { .. })));
}

#[test]
fn repeated_report_solicits_the_missing_votes() {
    let mut g = group(3);
    run_round(&mut g);
    // The multicast is too small to make any member report.
    g[1].send(wire::Message::multicast(Body::bytes("x")), None);
    for kept in [1, 0] {
        g[1].event_down(Event::Stability(StabilityEvent::ReportNow));
        pass_time(&mut g, REPEAT_AFTER, |_, _, _| false);
        assert_eq!(gauge(&g[1], "num_kept_messages"), kept);
    }
}

#[test]
fn member_that_missed_a_vector_gets_a_whole_one() {
    let mut g = group(3);
    run_round(&mut g);
    let (third, lost_results) = (rgroups_uuid(3), Cell::new(0));
    multicast_max_bytes(&mut g);
    exchange(&mut g, |_, to, m| {
        let lost = to == third && kind(m) == Some(StableKind::Stability);
        lost_results.set(lost_results.get() + u32::from(lost));
        lost
    });
    assert_eq!(lost_results.get(), 1);
    let seen = run_round(&mut g);
    let to_third = seen.iter().filter(|m| m.dest == Some(third.into()));
    let results: Vec<_> = to_third
        .filter_map(|m| match payload(m)? {
            StablePayload::Vector { number, changes } => Some((number, changes.base())),
            StablePayload::Report(_) => None,
        })
        .collect();
    assert_eq!(results, [(3, 0)]);
    assert_eq!(gauge(&g[0], "stable_discarded_unknown_base"), 0);
    assert_eq!(gauge(&g[2], "num_kept_messages"), 0);
}

#[test]
fn member_that_missed_two_vectors_is_resent_the_last() {
    let mut g = group(3);
    run_round(&mut g);
    let third = rgroups_uuid(3);
    for _ in 0..2 {
        multicast_max_bytes(&mut g);
        exchange(&mut g, |_, to, m| to == third && kind(m) == Some(StableKind::Stability));
    }
    run_round(&mut g);
    assert_eq!(gauge(&g[0], "stable_discarded_unknown_base"), 1);
    pass_time(&mut g, Duration::from_secs(3), |_, _, _| false);
    assert!(g.iter().all(|m| gauge(m, "num_kept_messages") == 0));
}

#[test]
fn loss_never_corrupts_later_deltas() {
    for seed in 0..20 {
        let v = view(1, &[1, 2, 3, 4].map(rgroups_uuid));
        let every = Duration::from_secs(5);
        let mut g: Vec<TestStack> =
            (1..=4).map(|i| periodic_member(every, i, rgroups_uuid(i), &v)).collect();
        let mut rng = Rng::new(seed);
        for _ in 0..40 {
            let by = rng.below(4) as usize;
            let m = wire::Message::multicast(Body::bytes(alloc::vec![7u8; 1000]));
            g[by].send(m, None);
            pass_time(&mut g, Duration::from_millis(700), |_, _, m| {
                kind(m).is_some() && rng.below(3) == 0
            });
        }
        for m in &g {
            assert_eq!(gauge(m, "stable_discarded_malformed"), 0, "seed {seed}");
        }
        pass_time(&mut g, Duration::from_secs(60), |_, _, _| false);
        let kept: Vec<u64> = g.iter().map(|m| gauge(m, "num_kept_messages")).collect();
        assert_eq!(kept, [0; 4], "seed {seed}");
    }
}

#[test]
fn invalid_and_unknown_payloads_are_only_counted() {
    let mut g = group(3);
    let v = view(1, &[rgroups_uuid(1), rgroups_uuid(2), rgroups_uuid(3)]);
    let a = &mut g[0];
    let report =
        |list: &[(i64, i64)]| StablePayload::Report(Changes::full(&pairs(list))).to_bytes();
    let gossip = |bytes| stable_message(&v, rgroups_uuid(2), StableKind::Gossip, bytes);
    a.arrive(2, gossip(report(&[(0, 0), (0, 0)])));
    a.arrive(2, gossip(Bytes::from_static(&[2, 0])));
    assert_eq!(gauge(a, "stable_discarded_malformed"), 2);
    a.arrive(2, gossip(Bytes::from_static(&[9, 1, 2, 3])));
    assert_eq!(gauge(a, "stable_discarded_unknown_payload"), 1);
    let unknown = view(2, &[rgroups_uuid(1), rgroups_uuid(2), rgroups_uuid(3)]);
    let of_another = report(&[(0, 0), (0, 0), (0, 0)]);
    a.arrive(2, stable_message(&unknown, rgroups_uuid(2), StableKind::Gossip, of_another.clone()));
    assert_eq!(gauge(a, "stable_discarded_view_mismatch"), 1);
    assert_eq!(gauge(a, "num_votes"), 0);
    a.arrive(2, gossip(of_another));
    assert_eq!(gauge(a, "num_votes"), 1);
}

#[test]
fn replies_to_stale_requests_are_rate_limited() {
    let mut g = group(3);
    run_round(&mut g);
    // Each request also names a different unsent sequence number, so that none is a duplicate.
    let ask = |n: i64| {
        let list: SeqnoList = [1, 100 + n].into_iter().collect();
        let header = Header::NakAck(NakAckHeader::XmitReq(Some(rgroups_uuid(1).into())));
        let body = Body::object(Object::SeqnoList(list));
        let mut m =
            wire::Message::unicast(rgroups_uuid(1), body).with_header(ProtId::NAKACK2, header);
        m.src = Some(rgroups_uuid(2).into());
        m
    };
    let mut replies = Vec::new();
    for n in 0..100 {
        g[0].arrive(2, ask(n));
        replies.extend(g[0].sent());
    }
    assert_eq!(replies.len(), 1, "at most one reply per half second");
    assert!(matches!(payload(&replies[0]), Some(StablePayload::Vector { number: 1, .. })));
    assert_eq!(gauge(&g[0], "asked_for_stable"), 100);
}

#[test]
fn only_the_coordinator_keeps_a_digest() {
    let mut g = group(3);
    for _ in 0..3 {
        run_round(&mut g);
    }
    let kept = |name| g.iter().map(|m| gauge(m, name)).collect::<Vec<_>>();
    assert_eq!(kept("retained_digests"), [1, 0, 0]);
    assert_eq!(kept("retained_vectors"), [2, 1, 1]);
}

#[test]
fn report_by_volume_does_not_postpone_the_solicitation_after_a_view() {
    let (local, java, joiner) = (rgroups_uuid(1), Uuid::new(0x4000, 9), rgroups_uuid(2));
    for members in [[local, java, joiner], [java, local, joiner]] {
        let mut sender = member(1, local, &view(1, &members[..2]));
        sender.send(super::payload(1000), None);
        sender.install(view(2, &members));
        sender.send(super::payload(1000), None);
        sender.run(WINDOW_FULL_PAUSE);
        let is_solicitation =
            |m: &wire::Message| kind(m).is_some() && m.dest == Some(joiner.into());
        assert!(sender.sent().iter().any(is_solicitation));
    }
}

#[test]
fn repeated_report_solicits_votes_before_the_first_result_of_a_view() {
    let mut g = group(3);
    g[1].send(wire::Message::multicast(Body::bytes("x")), None);
    exchange(&mut g, |_, _, _| false);
    for _ in 0..2 {
        g[1].event_down(Event::Stability(StabilityEvent::ReportNow));
        pass_time(&mut g, REPEAT_AFTER, |_, _, _| false);
    }
    assert_eq!(gauge(&g[1], "num_kept_messages"), 0);
}
