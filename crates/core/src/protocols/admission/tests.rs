//! Tests of early refusals and of the order of queued messages.

use super::*;
use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::testing::cluster::{Cluster, rgroups_uuid};
use crate::types::attributes::ByteSize;
use crate::types::send;
use crate::wire::Body;
use crate::{MembershipEvent, Time, wire};
use alloc::boxed::Box;

const SECOND: Duration = Duration::from_secs(1);

fn small() -> wire::Message {
    wire::Message::multicast(Body::bytes(&b"x"[..]))
}

fn cluster(credit: u64) -> Cluster {
    let max_credits = ByteSize(credit);
    let ufc = UfcConfig { max_credits, max_blocked_messages: 2, ..UfcConfig::default() };
    let mfc = MfcConfig { max_credits, max_blocked_messages: 2, ..MfcConfig::default() };
    Cluster::new(2, &mfc, &ufc, 60_000)
}

#[test]
fn nothing_is_sent_before_the_first_view_or_after_leaving() {
    use crate::testing::test_stack::TestStack;
    let layers = [Box::new(Admission::new(AdmissionConfig::default())) as Box<dyn Protocol>].into();
    let mut s = TestStack::without_top_probe(1, rgroups_uuid(1), layers);
    let refused = |s: &mut TestStack| {
        s.send(small(), Some(OpId(1)));
        s.app_events().into_iter().any(|ev| {
            let closed = crate::OpResult::Refused(SendRefusal::Closed);
            matches!(ev, AppEvent::Resolved { result, .. } if result == closed)
        })
    };
    assert!(refused(&mut s));
    let view = crate::View::new(1, rgroups_uuid(1), [rgroups_uuid(1)]);
    s.install(alloc::sync::Arc::new(view));
    assert!(!refused(&mut s));
    s.event_down(Event::Membership(MembershipEvent::Disconnect));
    assert!(refused(&mut s));
}

#[test]
fn send_to_non_member_is_refused() {
    let mut c = cluster(1000);
    let non_member = rgroups_uuid(77);
    let op = c.send(0, wire::Message::unicast(non_member, Body::Empty));
    c.step();
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::NotMember(non_member)));
}

#[test]
fn synchronous_send_requires_rsvp() {
    use crate::testing::test_stack::TestStack;
    let layers = [Box::new(Admission::new(AdmissionConfig::default())) as Box<dyn Protocol>].into();
    let mut s = TestStack::without_top_probe(1, rgroups_uuid(1), layers);
    s.install(alloc::sync::Arc::new(crate::View::new(1, rgroups_uuid(1), [rgroups_uuid(1)])));
    let sync = send::AckOptions { level: crate::SyncLevel::OnDeliver, timeout: None, to: None };
    let send = send::SendRequest {
        op: Some(OpId(1)),
        message: small(),
        try_only: false,
        deadline: None,
        sync: Some(sync),
    };
    s.stack.submit(s.now, Command::Send(send));
    let events = s.app_events();
    let no_rsvp = crate::OpResult::Refused(SendRefusal::NoRsvp);
    assert!(
        events
            .iter()
            .any(|ev| matches!(ev, AppEvent::Resolved { result, .. } if *result == no_rsvp))
    );
}

#[test]
fn queued_send_can_be_cancelled_or_expire() {
    let mut c = cluster(1000);
    c.consuming[1] = false;
    for fill in 0..3 {
        c.unicast(0, 1, 1000, fill);
    }
    let to = rgroups_uuid(2);
    let m = || wire::Message::unicast(to, Body::bytes(&b"x"[..]));
    let cancelled = c.send(0, m());
    let expired = c.send_with(0, m(), |s| s.deadline = Some(Time::ZERO + SECOND));
    assert_eq!(c.gauge(0, "ADMISSION", "waiting_messages"), 2);
    c.cancel(0, cancelled);
    c.run(SECOND);
    assert_eq!(c.refusal(0, cancelled), Some(&SendRefusal::Withdrawn));
    assert_eq!(c.refusal(0, expired), Some(&SendRefusal::NotSent { by: [to].into() }));
    assert_eq!(c.gauge(0, "ADMISSION", "waiting_messages"), 0);
}

#[test]
fn full_queue_does_not_block_other_destinations() {
    let mut c = cluster(1000);
    c.consuming[1] = false;
    for fill in 0..10 {
        c.unicast(0, 1, 1000, fill);
    }
    let own = c.unicast(0, 0, 500, 1);
    let all = c.multicast_filled(0, 500, 1);
    c.step();
    assert!(c.sent(0, own));
    assert!(c.sent(0, all));
}

#[test]
fn calls_pending_tracks_incomplete_operations() {
    let mut c = cluster(1000);
    c.consuming[1] = false;
    c.unicast(0, 1, 1000, 1);
    c.step();
    assert!(!c.members[0].stack.group().calls_pending);
    let op = c.unicast(0, 1, 1000, 2);
    c.step();
    assert!(c.members[0].stack.group().calls_pending);
    c.cancel(0, op);
    c.step();
    assert!(!c.members[0].stack.group().calls_pending);
}

#[test]
fn leaving_refuses_queued_sends() {
    let mut c = cluster(1000);
    c.consuming[1] = false;
    let ops: Vec<OpId> = (0..6).map(|fill| c.unicast(0, 1, 1000, fill)).collect();
    c.members[0].event_down(Event::Membership(MembershipEvent::Disconnect));
    c.members[0].stack.stop(Time::ZERO);
    c.step();
    assert!(ops[1..].iter().all(|op| c.refusal(0, *op) == Some(&SendRefusal::Closed)));
    assert_eq!(c.members[0].stack.tokens_outstanding(), 0);
}

#[test]
fn backlog_drains_without_a_writable_event() {
    let mfc = MfcConfig {
        max_credits: ByteSize(20_000),
        max_blocked: ByteSize(10_000),
        ..MfcConfig::default()
    };
    let mut c = Cluster::new(3, &mfc, &UfcConfig::default(), 60_000);
    let ops: Vec<OpId> = (0..200).map(|_| c.multicast_filled(0, 1000, 1)).collect();
    c.run(Duration::from_secs(1));
    assert!(ops.iter().all(|op| c.sent(0, *op)));
}
