//! UNICAST4: each send window is bounded, and messages are acknowledged on consumption (S0-1).
//!
//! Peers have plain UUIDs, and so count as JGroups members. To keep such a sender from timing out
//! while it is blocked, the receiver grants it the acknowledgement of one unconsumed message.

use super::*;
use crate::stack::query::SendCapacity;
use crate::{AppEvent, Command, MessageBatch, OpId, OpResult, SendRefusal};

fn config() -> Unicast4Config {
    Unicast4Config { capacity: 4, ack_threshold: 2, ..Default::default() }
}

fn new_non_member(me: u64) -> TestStack {
    let layer = ReliableUnicast::new(config());
    TestStack::new(me, [Box::new(layer) as Box<dyn Protocol>].into())
}

fn new_group(all: &[u64]) -> Vec<TestStack> {
    let v = view(1, all);
    let member = |m: &u64| {
        let mut s = new_non_member(*m);
        s.install(Arc::clone(&v));
        s
    };
    all.iter().map(member).collect()
}

fn header4(m: &wire::Message) -> Option<UnicastHeader> {
    header(&m.clone().into(), ProtId::UNICAST4)
}

fn data4(to: u64, s: &str, seqno: i64, conn_id: i16) -> wire::Message {
    let h = UnicastHeader::Data { seqno, conn_id, first: seqno == 1 };
    text(to, s).with_header(ProtId::UNICAST4, Header::Unicast(h))
}

fn ack4(seqno: i64, timestamp: i32) -> wire::Message {
    let h = UnicastHeader::Ack { seqno, conn_id: 0, timestamp };
    control(ProtId::UNICAST4, id(1), Flags::NO_FC, h)
}

fn seqnos(sent: &[wire::Message]) -> Vec<i64> {
    let seqno = |m: &wire::Message| match header4(m) {
        Some(UnicastHeader::Data { seqno, .. }) => Some(seqno),
        _ => None,
    };
    sent.iter().filter_map(seqno).collect()
}

fn acks(sent: &[wire::Message]) -> Vec<i64> {
    let ack = |m: &wire::Message| match header4(m) {
        Some(UnicastHeader::Ack { seqno, .. }) => Some(seqno),
        _ => None,
    };
    sent.iter().filter_map(ack).collect()
}

fn take_receipts(s: &mut TestStack) -> Vec<Consumed> {
    let receipts_of = |ev| match ev {
        AppEvent::Deliver(MessageBatch::List(d)) => d.consumed(),
        _ => Vec::new(),
    };
    s.app_events().into_iter().flat_map(receipts_of).collect()
}

fn consume(s: &mut TestStack, receipts: Vec<Consumed>) {
    s.stack.submit(s.now, Command::Consumed(receipts));
}

/// Returns member 1 after it has sent `n` messages to member 2 without an acknowledgement.
fn sender(n: u64) -> TestStack {
    let mut a = new_group(&[1, 2, 3]).remove(0);
    for i in 1..=n {
        a.send(text(2, &i.to_string()), Some(OpId(i)));
    }
    a
}

/// Returns member 2 after it has received `n` messages from member 1.
fn receiver(n: i64) -> TestStack {
    let mut b = new_group(&[1, 2]).remove(1);
    for i in 1..=n {
        b.arrive(1, data4(2, &i.to_string(), i, 0));
    }
    b
}

fn hex(m: &wire::Message) -> String {
    let mut out = Vec::new();
    let header = m.headers.get(ProtId::UNICAST4).expect("the message has a UNICAST4 header");
    header.encode(ProtId::UNICAST4, &mut out);
    out.iter().map(|b| alloc::format!("{b:02x}")).collect()
}

#[test]
fn header_bytes_match_jgroups() {
    let mut a = sender(1);
    assert_eq!(hex(&a.sent()[0]), "0064000101000001");
    a.arrive(2, data4(1, "late", 2, 3));
    assert_eq!(hex(&a.sent()[0]), "0064020101", "SEND_FIRST_SEQNO");
    let mut b = receiver(2);
    let all = take_receipts(&mut b);
    consume(&mut b, all);
    assert_eq!(hex(&b.sent()[0]), "006401010200000101");
}

#[test]
fn full_window_blocks_only_its_destination() {
    let mut a = sender(6);
    a.send(text(3, "other"), None);
    assert_eq!(seqnos(&a.sent()), [1, 2, 3, 4, 1]);
    let capacity =
        match a.ask(|reply| Query::SendCapacity { dest: Some(id(2)), oob: false, bytes: 1, reply })
        {
            Some(r) => r,
            other => panic!("{other:?}"),
        };
    assert_eq!((capacity.immediate, capacity.limited_by), (false, [id(2)].into()));
    assert_eq!(a.stack.tokens_outstanding(), 2);
    a.arrive(2, ack4(1, 1));
    assert_eq!(seqnos(&a.sent()), [5]);
    a.arrive(2, ack4(5, 2));
    assert_eq!(seqnos(&a.sent()), [6]);
    assert_eq!(a.stack.tokens_outstanding(), 0);
}

#[test]
fn free_window_reports_immediate_capacity() {
    let a = sender(0);
    let Some(SendCapacity { immediate, queue_open, .. }) =
        a.ask(|reply| Query::SendCapacity { dest: Some(id(2)), oob: false, bytes: 1, reply })
    else {
        panic!("no reply to the capacity query");
    };
    assert!(immediate && queue_open);
}

#[test]
fn blocked_send_is_reported_after_one_second() {
    let mut a = sender(5);
    a.run(Duration::from_secs(1));
    let blocked = |ev: &AppEvent| matches!(ev, AppEvent::Blocked { op: Some(OpId(5)), by, .. } if by[..] == [id(2)]);
    assert!(a.app_events().iter().any(blocked));
}

#[test]
fn queued_messages_to_a_departed_member_are_refused() {
    let mut a = sender(5);
    a.install(view(2, &[1, 3]));
    let refused = OpResult::Refused(SendRefusal::NotMember(id(2)));
    let is_refusal = |ev: &AppEvent| matches!(ev, AppEvent::Resolved { op: OpId(5), result } if *result == refused);
    assert!(a.app_events().iter().any(is_refusal));
}

#[test]
fn only_consumed_messages_are_acknowledged() {
    let mut b = receiver(4);
    b.run(ROUND * 2);
    assert!(acks(&b.sent()).is_empty());
    let all = take_receipts(&mut b);
    consume(&mut b, all[..2].to_vec());
    assert_eq!(acks(&b.sent()), [2]);
    consume(&mut b, all[2..3].to_vec());
    assert!(acks(&b.sent()).is_empty(), "below the threshold");
    b.run(ROUND);
    assert_eq!(acks(&b.sent()), [3], "in the next round");
    b.arrive(1, data4(2, "again", 4, 0));
    assert_eq!(acks(&b.sent()), [3], "a duplicate is acknowledged immediately");
}

#[test]
fn slow_consumer_gets_each_message_exactly_once() {
    let mut g = new_group(&[1, 2]);
    for i in 0..12 {
        g[0].send(text(2, &i.to_string()), None);
    }
    let mut got = Vec::new();
    for _ in 0..30 {
        // This exceeds the idle timeout of a connection.
        pass_time(&mut g, Duration::from_secs(25), |_, _, _| false);
        for ev in g[1].app_events() {
            let AppEvent::Deliver(MessageBatch::List(d)) = ev else { continue };
            let bytes = |m: &Message| m.body.as_bytes().cloned().unwrap_or_default();
            got.extend(d.messages.iter().map(|m| String::from_utf8_lossy(&bytes(m)).into_owned()));
            consume(&mut g[1], d.consumed());
        }
    }
    assert_eq!(got, (0..12).map(|n| n.to_string()).collect::<Vec<_>>());
    assert_eq!(gauge(&g[0], "num_unacked_messages"), 0);
}

#[test]
fn a_connection_whose_messages_are_not_consumed_is_kept() {
    let mut b = receiver(2);
    b.run(Duration::from_secs(60));
    assert_eq!(gauge(&b, "num_receive_connections"), 1);
    let all = take_receipts(&mut b);
    consume(&mut b, all);
    b.run(Duration::from_secs(60));
    assert_eq!(gauge(&b, "num_receive_connections"), 0);
}

#[test]
fn closed_connection_forgets_unconsumed_messages() {
    let mut b = receiver(2);
    b.arrive(
        1,
        control(ProtId::UNICAST4, id(2), Flags::NO_FC, UnicastHeader::Close { conn_id: 0 }),
    );
    b.arrive(1, data4(2, "new", 1, 1));
    b.arrive(1, data4(2, "new", 2, 1));
    b.sent();
    let all = take_receipts(&mut b);
    consume(&mut b, all[..2].to_vec());
    assert!(acks(&b.sent()).is_empty(), "the receipts belong to the old connection");
    consume(&mut b, all[2..].to_vec());
    assert_eq!(acks(&b.sent()), [2]);
}

#[test]
fn messages_of_a_departed_member_are_acknowledged() {
    let mut b = receiver(2);
    b.sent();
    b.install(view(2, &[2]));
    b.run(ROUND);
    assert_eq!(acks(&b.sent()), [2]);
}

#[test]
fn unicasts_to_self_are_bounded_by_consumption() {
    let mut a = sender(0);
    for i in 0..6 {
        a.send(text(1, &i.to_string()), Some(OpId(i)));
    }
    assert_eq!(a.stack.tokens_outstanding(), 2);
    let all = take_receipts(&mut a);
    assert_eq!(all.len(), 4);
    consume(&mut a, all);
    assert_eq!(a.stack.tokens_outstanding(), 0);
    assert_eq!(delivered_texts(&mut a), ["4", "5"]);
}

#[test]
fn stop_resolves_queued_sends_and_acknowledges() {
    let mut a = sender(6);
    a.arrive(2, data4(1, "x", 1, 0));
    a.sent();
    let now = a.now;
    a.stack.stop(now);
    assert_eq!((a.stack.tokens_outstanding(), acks(&a.sent())), (0, [1].into()));
}

#[test]
fn unicasts_to_non_members_are_not_limited() {
    let mut a = new_non_member(1);
    for _ in 0..6 {
        a.send(text(2, "join"), None);
    }
    assert_eq!(seqnos(&a.sent()).len(), 6);
}

#[test]
fn blocked_jgroups_sender_gets_periodic_grants() {
    let mut b = receiver(4);
    b.run(Duration::from_secs(4));
    assert!(acks(&b.sent()).is_empty());
    b.run(Duration::from_secs(2));
    assert_eq!(acks(&b.sent()), [1], "the grant keeps the connection alive");
    b.run(Duration::from_secs(60));
    assert_eq!(acks(&b.sent()), [2, 3, 4], "one window and no more");
    let all = take_receipts(&mut b);
    consume(&mut b, all);
    b.run(Duration::from_secs(60));
    assert!(acks(&b.sent()).is_empty());
}

#[test]
fn control_traffic_passes_a_full_window_and_its_backlog() {
    let mut a = sender(6);
    assert_eq!(seqnos(&a.sent()), [1, 2, 3, 4]);
    for _ in 0..20 {
        a.send(text(2, "control").into_control(), None);
    }
    assert_eq!(seqnos(&a.sent()), (5..=24).collect::<Vec<_>>());
}
