//! Tests of probing, clearing and reporting suspects.

use super::*;
use crate::testing::test_stack::{TestStack, id, pass_time, view};
use crate::types::capabilities;
use crate::{FailureEvent, View};
use alloc::boxed::Box;
use alloc::sync::Arc;

fn member() -> TestStack {
    let config = VerifySuspect2Config { timeout: Duration::from_millis(1500), num_msgs: 3 };
    let layer = Box::new(VerifySuspect2::new(config)) as Box<dyn Protocol>;
    let mut s = TestStack::new(1, [layer].into());
    s.install(view(1, &[1, 2, 3, 4, 5]));
    s.above.lock().unwrap().clear();
    s.below.lock().unwrap().clear();
    s
}

fn suspect(s: &mut TestStack, members: &[u64]) {
    let why = Evidence::ConnectionClosed;
    let list = members.iter().map(|m| Suspicion { member: id(*m), by: id(5), why }).collect();
    s.event_up(Event::Failure(FailureEvent::Suspect(list)));
}

fn alive(m: u64) -> WireMessage {
    let header = VerifyHeader { kind: VerifyKind::IAmNotDead, from: Some(id(m).into()) };
    WireMessage::unicast(id(1), Body::Empty)
        .with_header(ProtId::VERIFY_SUSPECT2, Header::Verify(header))
}

/// Returns the suspects of each event that was passed up the stack.
fn passed(s: &TestStack) -> Vec<Vec<Uuid>> {
    let seen = s.above.lock().unwrap();
    seen.iter()
        .filter_map(|(_, e)| match e {
            Event::Failure(FailureEvent::Suspect(l)) => Some(l.iter().map(|s| s.member).collect()),
            _ => None,
        })
        .collect()
}

#[test]
fn silent_suspect_is_reported_at_timeout() {
    let mut s = member();
    suspect(&mut s, &[2]);
    s.run(Duration::from_millis(1499));
    assert!(passed(&s).is_empty());
    s.run(Duration::from_millis(2));
    assert_eq!(passed(&s), [[id(2)]]);
}

#[test]
fn response_clears_suspicion() {
    let mut s = member();
    suspect(&mut s, &[2]);
    s.run(Duration::from_millis(1400));
    s.arrive(2, alive(2));
    s.run(Duration::from_secs(10));
    assert!(passed(&s).is_empty());
    let below = s.below.lock().unwrap();
    assert!(
        below.iter().any(
            |(d, e)| *d == Dir::Down && matches!(e, Event::Failure(FailureEvent::Unsuspect(_)))
        )
    );
}

#[test]
fn each_suspect_has_its_own_timeout() {
    let mut s = member();
    // A member that suspected all others would doubt itself.
    s.install(view(2, &[1, 2, 3, 4, 5, 6]));
    suspect(&mut s, &[2, 3]);
    s.run(Duration::from_millis(500));
    suspect(&mut s, &[4, 5]);
    s.run(Duration::from_millis(1100));
    assert_eq!(passed(&s), [[id(2), id(3)]]);
    s.run(Duration::from_millis(500));
    assert_eq!(passed(&s), [[id(2), id(3)], [id(4), id(5)]]);
}

#[test]
fn suspect_is_probed_repeatedly() {
    let mut s = member();
    suspect(&mut s, &[2]);
    s.run(Duration::from_millis(1600));
    assert_eq!(s.sent().len(), 3);
}

#[test]
fn response_from_other_uuid_is_ignored() {
    let mut s = member();
    suspect(&mut s, &[2]);
    s.arrive(9, alive(2));
    s.run(Duration::from_millis(1600));
    assert_eq!(passed(&s), [[id(2)]]);
}

#[test]
fn refused_connections_end_the_wait_early() {
    let mut s = member();
    suspect(&mut s, &[2]);
    s.event_up(Event::Failure(FailureEvent::AllPortsRefused(id(2))));
    s.run(Duration::from_millis(50));
    assert_eq!(passed(&s), [[id(2)]]);
}

#[test]
fn verify_suspect_uses_its_own_protocol_id() {
    let layer = Box::new(VerifySuspect2::new(VerifySuspectConfig::default()));
    let mut s = TestStack::new(1, [layer as Box<dyn Protocol>].into());
    s.install(view(1, &[1, 2, 3]));
    suspect(&mut s, &[2]);
    let sent = s.sent();
    assert!(sent[0].headers.get(ProtId::VERIFY_SUSPECT).is_some());
    assert!(sent[0].headers.get(ProtId::VERIFY_SUSPECT2).is_none());
    let header = VerifyHeader { kind: VerifyKind::IAmNotDead, from: Some(id(2).into()) };
    let alive = WireMessage::unicast(id(1), Body::Empty)
        .with_header(ProtId::VERIFY_SUSPECT, Header::Verify(header));
    s.arrive(2, alive);
    s.run(Duration::from_secs(10));
    assert!(passed(&s).is_empty());
}

#[test]
fn probe_response_goes_to_requester() {
    let mut s = member();
    let header = VerifyHeader { kind: VerifyKind::AreYouDead, from: Some(id(3).into()) };
    let m = WireMessage::unicast(id(1), Body::Empty)
        .with_header(ProtId::VERIFY_SUSPECT2, Header::Verify(header));
    s.arrive(3, m);
    let sent = s.sent();
    assert_eq!(sent.len(), 1);
    assert_eq!(sent[0].dest, Some(id(3).into()));
}

#[test]
fn self_and_non_members_are_not_verified() {
    let mut s = member();
    suspect(&mut s, &[1, 77]);
    s.run(Duration::from_secs(3));
    assert!(passed(&s).is_empty());
    assert!(s.sent().is_empty());
}

#[test]
fn a_view_without_the_suspect_ends_its_verification() {
    let mut s = member();
    suspect(&mut s, &[2]);
    s.install(view(2, &[1, 3]));
    s.run(Duration::from_secs(3));
    assert!(passed(&s).is_empty());
}

#[test]
fn verified_suspicion_keeps_accuser_and_evidence() {
    let mut s = member();
    suspect(&mut s, &[2]);
    s.run(Duration::from_secs(2));
    let expected = Suspicion { member: id(2), by: id(5), why: Evidence::ConnectionClosed };
    let seen = s.above.lock().unwrap();
    assert!(
        seen.iter().any(
            |(_, e)| matches!(e, Event::Failure(FailureEvent::Suspect(l)) if *l == [expected])
        ),
        "{seen:?}"
    );
}

#[test]
fn local_pause_does_not_expire_verification() {
    let mut s = member();
    suspect(&mut s, &[2]);
    s.now += Duration::from_secs(60);
    s.stack.advance(s.now, false);
    assert!(passed(&s).is_empty(), "the response may be in flight");
    s.arrive(2, alive(2));
    s.run(Duration::from_secs(10));
    assert!(passed(&s).is_empty());
}

/// Returns the UUID of member `n`, with the capability flag for indirect probes.
fn member_uuid(n: u64) -> Uuid {
    capabilities::tagged(n << 32, n, capabilities::INDIRECT_PROBES)
}

/// Returns members 1 to `n` in one view, all with the verification capability.
fn group(n: u64) -> Vec<TestStack> {
    let ids: Vec<Uuid> = (1..=n).map(member_uuid).collect();
    let view = Arc::new(View::new(1, ids[0], ids));
    let start = |i| {
        let config = VerifySuspect2Config { timeout: Duration::from_millis(1500), num_msgs: 3 };
        let layers = [Box::new(VerifySuspect2::new(config)) as Box<dyn Protocol>].into();
        let mut s = TestStack::without_top_probe(i, member_uuid(i), layers);
        s.install(Arc::clone(&view));
        s
    };
    (1..=n).map(start).collect()
}

fn accuse(group: &mut [TestStack], m: u64) {
    let s = Suspicion {
        member: member_uuid(m),
        by: member_uuid(1),
        why: Evidence::Silence(Duration::ZERO),
    };
    group[0].event_up(Event::Failure(FailureEvent::Suspect([s].into())));
}

/// Returns when the first member passed the suspicion up.
fn verified_at(group: &mut [TestStack]) -> Option<Time> {
    core::iter::from_fn(|| group[0].stack.poll_trace())
        .find_map(|(at, t)| matches!(t, Trace::Suspected { .. }).then_some(at))
}

/// Returns a filter that drops all messages from `from` to `to`.
fn drop_link(from: u64, to: u64) -> impl Fn(Uuid, Uuid, &WireMessage) -> bool {
    move |a, b, _| (a, b) == (member_uuid(from), member_uuid(to))
}

#[test]
fn indirect_response_extends_verification_timeout() {
    for lost in [drop_link(2, 1), drop_link(1, 2)] {
        let mut g = group(4);
        accuse(&mut g, 2);
        pass_time(&mut g, Duration::from_secs(6), lost);
        pass_time(&mut g, Duration::from_secs(20), |_, _, _| false);
        assert_eq!(verified_at(&mut g), None);
    }
}

#[test]
fn timeout_extensions_are_bounded() {
    let mut g = group(4);
    accuse(&mut g, 2);
    pass_time(&mut g, Duration::from_secs(20), drop_link(2, 1));
    assert_eq!(verified_at(&mut g), Some(Time::ZERO + Duration::from_secs(9)));
}

#[test]
fn verification_timeout_is_not_extended_for_dead_suspect() {
    let mut g = group(4);
    accuse(&mut g, 2);
    pass_time(&mut g, Duration::from_secs(20), |from, _, _| from == member_uuid(2));
    assert_eq!(verified_at(&mut g), Some(Time::ZERO + Duration::from_millis(1500)));
}

#[test]
fn indirect_response_from_non_member_is_ignored() {
    let mut g = group(3);
    accuse(&mut g, 2);
    let alive = crate::wire::Extension::SuspectAlive(member_uuid(2));
    let mut forged = WireMessage::of_extension(member_uuid(1), alive);
    forged.src = Some(id(9).into());
    g[0].arrive(9, forged);
    pass_time(&mut g, Duration::from_secs(20), |from, _, _| from == member_uuid(2));
    assert_eq!(verified_at(&mut g), Some(Time::ZERO + Duration::from_millis(1500)));
}

#[test]
fn link_check_ends_when_the_link_recovers() {
    let mut g = group(4);
    // The two faults are short, but further apart than the time after which a link counts as failed.
    for _ in 0..2 {
        for _ in 0..2 {
            g[0].event_up(Event::Failure(FailureEvent::CheckLinks([member_uuid(2)].into())));
            pass_time(&mut g, Duration::from_millis(500), drop_link(2, 1));
        }
        pass_time(&mut g, Duration::from_secs(10), |_, _, _| false);
    }
    assert!(!g[0].app_events().iter().any(|event| matches!(event, crate::AppEvent::Network(_))));
}
