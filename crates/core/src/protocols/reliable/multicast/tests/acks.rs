//! NAKACK4: acknowledgements purge the send window and apply backpressure (S0-1, S0-16, S0-20).

use super::*;
use crate::stack::query::SendCapacity;
use crate::testing::cluster::rgroups_uuid;
use crate::types::suspensions::Suspension;
use crate::{
    Command, Consumed, FlowEvent, MembershipEvent, MessageBatch, OpId, OpResult, SendRefusal,
    StabilityEvent,
};

fn config() -> Nakack4Config {
    Nakack4Config { capacity: 8, ack_threshold: 2, use_mcast_xmit: false, ..Default::default() }
}

fn new_member(me: u64, all: &[u64], config: Nakack4Config) -> TestStack {
    let layer = Box::new(ReliableMulticast::new(config)) as Box<dyn Protocol>;
    let mut s = TestStack::new(me, [layer].into());
    s.install(view(1, all));
    s.event_down(Event::Membership(MembershipEvent::BecomeServer));
    s
}

fn new_group(all: &[u64]) -> Vec<TestStack> {
    all.iter().map(|m| new_member(*m, all, config())).collect()
}

/// Returns the NAKACK4 header of `m`.
fn nak4(m: &wire::Message) -> Option<&NakAckHeader> {
    match m.headers.get(ProtId::NAKACK4) {
        Some(Header::NakAck(h)) => Some(h),
        _ => None,
    }
}

/// Returns the sequence numbers of the data messages in `sent`.
fn seqnos(sent: &[wire::Message]) -> Vec<i64> {
    let seqno_of = |m: &wire::Message| match nak4(m) {
        Some(NakAckHeader::Msg(n)) => Some(*n),
        _ => None,
    };
    sent.iter().filter_map(seqno_of).collect()
}

fn acks(sent: &[wire::Message]) -> Vec<i64> {
    let ack = |m: &wire::Message| match nak4(m) {
        Some(NakAckHeader::Ack(n)) => Some(*n),
        _ => None,
    };
    sent.iter().filter_map(ack).collect()
}

fn msg(n: i64) -> wire::Message {
    text(&n.to_string()).with_header(ProtId::NAKACK4, Header::NakAck(NakAckHeader::Msg(n)))
}

fn ack(n: i64) -> wire::Message {
    let m = wire::Message::unicast(id(1), Body::Empty).with_flags(Flags::OOB);
    m.with_header(ProtId::NAKACK4, Header::NakAck(NakAckHeader::Ack(n)))
}

/// Returns the receipts for the messages delivered to `s` since the last call.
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

fn consume_all(s: &mut TestStack) {
    let all = take_receipts(s);
    consume(s, all);
}

/// Returns member 1 of a group of two, after it has sent `n` multicasts and consumed their
/// loopback.
fn sender(n: i64) -> TestStack {
    let mut a = new_member(1, &[1, 2], config());
    for i in 1..=n {
        a.send(text(&i.to_string()), Some(OpId(i as u64)));
        consume_all(&mut a);
    }
    a
}

fn send_capacity(s: &TestStack) -> SendCapacity {
    match s.ask(|reply| Query::SendCapacity { dest: None, oob: false, bytes: 1, reply }) {
        Some(r) => r,
        other => panic!("{other:?}"),
    }
}

/// Returns the encoded NAKACK4 header of `m` in hexadecimal.
fn hex(m: &wire::Message) -> String {
    let mut out = Vec::new();
    let header = m.headers.get(ProtId::NAKACK4).expect("the message has a NAKACK4 header");
    header.encode(ProtId::NAKACK4, &mut out);
    out.iter().map(|b| alloc::format!("{b:02x}")).collect()
}

#[test]
fn header_bytes_match_jgroups() {
    let mut a = sender(0);
    for n in 1..=5 {
        a.send(text("x"), None);
        a.arrive(2, ack(n));
        consume_all(&mut a);
    }
    let sent = a.sent();
    assert_eq!(hex(&sent[4]), "0063010105");
    a.send(text("lost"), None);
    a.arrive(2, msg(1));
    a.arrive(2, msg(2));
    consume_all(&mut a);
    let sent = a.sent();
    assert_eq!(hex(&sent[0]), "0063010106");
    assert_eq!((hex(&sent[1]), sent[1].flags), ("0063050102".into(), Flags::OOB));
    assert_eq!(sent[1].dest, Some(id(2).into()));
    a.run(MS * 20);
    assert_eq!(hex(&a.sent()[0]), "0063040106");
}

#[test]
fn a_full_window_makes_the_sender_wait_in_order() {
    let mut a = sender(11);
    assert_eq!(seqnos(&a.sent()), (1..=8).collect::<Vec<_>>());
    assert_eq!(a.stack.tokens_outstanding(), 3);
    assert_eq!(
        (send_capacity(&a).immediate, send_capacity(&a).limited_by),
        (false, [id(2)].into())
    );
    a.arrive(2, ack(2));
    let sent = a.sent();
    assert_eq!(seqnos(&sent), [9, 10]);
    assert_eq!(sent[0].body.as_bytes().map(|b| b.to_vec()), Some(b"9".to_vec()));
    a.arrive(2, ack(8));
    assert_eq!(seqnos(&a.sent()), [11]);
    assert_eq!((windows(&a, 1).low, a.stack.tokens_outstanding()), (8, 0));
}

#[test]
fn blocked_send_is_reported_after_one_second() {
    let mut a = new_member(1, &[1, 2, 3], config());
    for i in 1..=9 {
        a.send(text("x"), Some(OpId(i)));
        consume_all(&mut a);
    }
    a.arrive(3, ack(5));
    a.run(Duration::from_secs(1));
    let blocked = a.app_events().into_iter().find_map(|ev| match ev {
        AppEvent::Blocked { op, by, .. } => Some((op, by)),
        _ => None,
    });
    assert_eq!(blocked, Some((Some(OpId(9)), [id(2)].into())));
}

#[test]
fn unconsumed_loopback_blocks_the_sender() {
    let mut a = new_member(1, &[1], config());
    for i in 1..=9 {
        a.send(text("x"), Some(OpId(i)));
    }
    assert_eq!(send_capacity(&a).limited_by, [id(1)]);
    let receipts = take_receipts(&mut a);
    consume(&mut a, receipts);
    assert_eq!(seqnos(&a.sent()).len(), 9);
    consume_all(&mut a);
    assert_eq!(windows(&a, 1).messages, 0);
}

#[test]
fn departed_member_no_longer_blocks_the_sender() {
    let mut a = sender(9);
    a.sent();
    a.install(view(2, &[1]));
    assert_eq!(seqnos(&a.sent()), [9]);
    consume_all(&mut a);
    assert_eq!(windows(&a, 1).messages, 0);
}

#[test]
fn joining_member_blocks_purging_until_it_acknowledges() {
    let mut a = sender(4);
    a.install(view(2, &[1, 2, 3]));
    a.arrive(2, ack(4));
    assert_eq!(windows(&a, 1).messages, 4);
    // The joining member missed all messages and learns of them from the announcement.
    a.sent();
    a.run(ROUND);
    let announced = |m: &wire::Message| nak4(m) == Some(&NakAckHeader::HighestSeqno(4));
    assert!(a.sent().iter().any(announced));
    a.arrive(3, ack(4));
    assert_eq!(windows(&a, 1).messages, 0);
    a.sent();
    a.run(ROUND * 10);
    assert!(a.sent().is_empty(), "traffic stops afterwards");
}

#[test]
fn acks_from_non_members_or_for_unsent_seqnos_are_ignored() {
    let mut a = sender(3);
    a.arrive(9, ack(3));
    assert_eq!(a.stack.dropped(DropReason::NotAMember), 1);
    a.arrive(2, ack(4));
    assert_eq!(a.stack.dropped(DropReason::Malformed), 1);
    a.arrive(2, ack(2));
    a.arrive(2, ack(1));
    assert_eq!(windows(&a, 1).low, 2);
    assert_eq!(gauge(&a, "num_unacked_messages"), 1);
}

#[test]
fn only_consumed_messages_are_acknowledged() {
    let mut b = new_member(2, &[1, 2], config());
    for n in 1..=6 {
        b.arrive(1, msg(n));
    }
    b.run(ROUND * 2);
    assert!(acks(&b.sent()).is_empty());
    let all = take_receipts(&mut b);
    assert_eq!(all.len(), 6);
    consume(&mut b, all[..2].to_vec());
    assert_eq!(acks(&b.sent()), [2]);
    consume(&mut b, all[2..3].to_vec());
    assert!(acks(&b.sent()).is_empty(), "below the threshold");
    b.run(ROUND);
    assert_eq!(acks(&b.sent()), [3], "in the next round");
    assert_eq!(windows(&b, 1).messages, 0, "receivers keep nothing");
}

#[test]
fn gms_messages_bypass_the_window_and_need_no_consumption() {
    let mut a = sender(9);
    a.sent();
    let header = Header::Gms(Box::new(wire::header::GmsHeader {
        kind: wire::header::GmsKind::View,
        member: None,
        merge_id: None,
        merge_rejected: false,
    }));
    a.send(text("view").with_header(ProtId::GMS, header.clone()), None);
    assert_eq!(seqnos(&a.sent()), [9]);
    let mut b = new_member(2, &[1, 2], config());
    b.arrive_all(1, [1, 2].map(|n| msg(n).with_header(ProtId::GMS, header.clone())));
    assert_eq!(acks(&b.sent()), [2]);
}

#[test]
fn nonblocking_send_is_refused_with_its_blockers() {
    let mut a = sender(8);
    let mut m = text("now");
    m.hints |= Hints::DONT_BLOCK;
    a.app_events();
    a.send(m, Some(OpId(99)));
    let events = a.app_events();
    let refusal = SendRefusal::WouldBlock { by: [id(2)].into() };
    let expected = OpResult::Refused(refusal);
    let is_refusal = |ev: &AppEvent| matches!(ev, AppEvent::Resolved { op: OpId(99), result } if *result == expected);
    assert!(events.iter().any(is_refusal), "{events:?}");
}

#[test]
fn queued_message_can_be_withdrawn() {
    let mut a = sender(10);
    a.sent();
    a.event_down(Event::Flow(FlowEvent::Withdraw {
        op: OpId(9),
        cause: crate::Withdrawal::Expired,
    }));
    let events = a.app_events();
    let not_sent = |ev: &AppEvent| {
        matches!(ev, AppEvent::Resolved { op: OpId(9), result: OpResult::Refused(SendRefusal::NotSent { by }) }
            if by[..] == [id(2)])
    };
    assert!(events.iter().any(not_sent), "{events:?}");
    a.arrive(2, ack(8));
    let sent = a.sent();
    assert_eq!(sent[0].body.as_bytes().map(|b| b.to_vec()), Some(b"10".to_vec()));
}

#[test]
fn stop_resolves_all_queued_sends() {
    let mut a = sender(10);
    let now = a.now;
    a.stack.stop(now);
    assert_eq!(a.stack.tokens_outstanding(), 0);
}

#[test]
fn pending_operation_acknowledges_one_window_in_advance() {
    let mut b = new_member(2, &[1, 2], config());
    for n in 1..=8 {
        b.arrive(1, msg(n));
    }
    b.sent();
    b.stack.inject_change(crate::GroupChange::CallsPending(true));
    b.event_down(Event::Flow(FlowEvent::CallsPending));
    assert_eq!(acks(&b.sent()), [8]);
    for n in 9..=16 {
        b.arrive(1, msg(n));
    }
    b.run(ROUND * 2);
    assert!(acks(&b.sent()).iter().all(|n| *n == 8), "one window and no more");
    // Messages 1 to 8 were acknowledged before they were consumed, so consuming them causes no new
    // acknowledgement.
    b.stack.inject_change(crate::GroupChange::CallsPending(false));
    let all = take_receipts(&mut b);
    consume(&mut b, all[..8].to_vec());
    assert!(acks(&b.sent()).is_empty());
    consume(&mut b, all[8..10].to_vec());
    assert_eq!(acks(&b.sent()), [10]);
}

#[test]
fn a_lost_acknowledgement_is_repeated_when_the_sender_announces() {
    let mut g = new_group(&[1, 2]);
    let mut lost = 0;
    g[0].send(text("x"), None);
    let mut lose = |_, _, m: &wire::Message| {
        let is_ack = matches!(nak4(m), Some(NakAckHeader::Ack(_)));
        lost += u32::from(is_ack);
        is_ack && lost < 3
    };
    exchange(&mut g, &mut lose);
    g.iter_mut().for_each(consume_all);
    pass_time(&mut g, ROUND * 5, &mut lose);
    assert_eq!(windows(&g[0], 1).messages, 0);
}

#[test]
fn lost_message_is_requested_only_from_its_sender() {
    let mut g = new_group(&[1, 2, 3]);
    for n in 1..=3 {
        g[0].send(text(&n.to_string()), None);
    }
    let mut asked = Vec::new();
    pass_time(&mut g, ROUND * 4, |_, to, m| {
        if let Some(NakAckHeader::XmitReq(_)) = nak4(m) {
            asked.push(to);
            return asked.len() < 4;
        }
        to == id(3) && matches!(nak4(m), Some(NakAckHeader::Msg(2)))
    });
    assert_eq!(delivered_texts(&mut g[2]), ["1", "2", "3"]);
    assert!(asked.iter().all(|to| *to == id(1)));
}

#[test]
fn suspension_withholds_acks_and_purging() {
    let mut a = sender(2);
    a.event_down(Event::Stability(StabilityEvent::SuspendStable(
        Suspension::View,
        Duration::from_secs(10),
    )));
    a.arrive(2, ack(2));
    a.arrive_all(2, (1..=4).map(msg));
    consume_all(&mut a);
    a.run(ROUND * 2);
    assert!(acks(&a.sent()).is_empty());
    assert_eq!(windows(&a, 1).messages, 2);
    a.event_down(Event::Stability(StabilityEvent::ResumeStable(Suspension::View)));
    assert_eq!(windows(&a, 1).messages, 0);
    assert_eq!(acks(&a.sent()), [4]);
}

#[test]
fn view_resume_does_not_end_a_merge_suspension() {
    let mut a = sender(2);
    a.event_down(Event::Stability(StabilityEvent::SuspendStable(
        Suspension::Merge,
        Duration::from_secs(10),
    )));
    a.event_down(Event::Stability(StabilityEvent::SuspendStable(
        Suspension::View,
        Duration::from_secs(4),
    )));
    a.arrive(2, ack(2));
    a.event_down(Event::Stability(StabilityEvent::ResumeStable(Suspension::View)));
    assert_eq!(windows(&a, 1).messages, 2);
    a.event_down(Event::Stability(StabilityEvent::ResumeStable(Suspension::Merge)));
    assert_eq!(windows(&a, 1).messages, 0);
}

#[test]
fn ack_suspension_expires() {
    let mut a = sender(9);
    a.event_down(Event::Stability(StabilityEvent::SuspendStable(
        Suspension::View,
        Duration::from_secs(10),
    )));
    a.arrive(2, ack(8));
    a.sent();
    a.run(Duration::from_secs(12));
    assert!(seqnos(&a.sent()).contains(&9));
}

#[test]
fn rgroups_members_also_limit_window_bytes() {
    let config = Nakack4Config { capacity_bytes: ByteSize(1000), ..config() };
    let layer = Box::new(ReliableMulticast::new(config)) as Box<dyn Protocol>;
    let mut a = TestStack::without_top_probe(
        1,
        rgroups_uuid(1),
        [layer, Box::new(crate::protocols::admission::Admission::new(Default::default()))].into(),
    );
    // `rgroups_uuid` UUIDs identify rgroups members.
    let both = crate::View::new(1, rgroups_uuid(1), [rgroups_uuid(1), rgroups_uuid(2)]);
    a.install(alloc::sync::Arc::new(both));
    for _ in 0..3 {
        a.send(wire::Message::multicast(Body::bytes(alloc::vec![0; 400])), None);
    }
    assert_eq!(seqnos(&a.sent()), [1, 2]);
}

#[test]
fn dynamic_buffers_never_block() {
    let config = Nakack4Config { dynamic_buffers: true, ..config() };
    let mut a = new_member(1, &[1, 2], config);
    for _ in 0..20 {
        a.send(text("x"), None);
    }
    assert_eq!(seqnos(&a.sent()).len(), 20);
}

#[test]
fn messages_without_loopback_count_as_consumed() {
    let mut a = sender(0);
    for _ in 0..8 {
        let mut m = text("x");
        m.hints |= Hints::DONT_LOOPBACK;
        a.send(m, None);
    }
    a.arrive(2, ack(8));
    assert_eq!(windows(&a, 1).messages, 0);
}

#[test]
fn joining_member_acknowledges_from_its_digest() {
    let layer = Box::new(ReliableMulticast::new(config())) as Box<dyn Protocol>;
    let mut b = TestStack::new(2, [layer].into());
    b.event_down(Event::Stability(StabilityEvent::SetDigest(digest_from(&[(1, 5, 5), (2, 0, 0)]))));
    b.install(view(2, &[1, 2]));
    b.event_down(Event::Membership(MembershipEvent::BecomeServer));
    b.arrive(1, msg(5));
    b.arrive(1, msg(6));
    consume_all(&mut b);
    assert!(acks(&b.sent()).is_empty());
    b.run(ROUND);
    assert_eq!(acks(&b.sent()), [6]);
    // A sender that has missed the acknowledgement announces again, and the acknowledgement is
    // repeated.
    let header = Header::NakAck(NakAckHeader::HighestSeqno(6));
    let m = wire::Message::multicast(Body::Empty).with_flags(Flags::OOB);
    b.arrive(1, m.with_header(ProtId::NAKACK4, header));
    b.run(ROUND);
    assert_eq!(acks(&b.sent()), [6]);
}

/// The joiner's digest is older than the messages that the sender purged before it knew the joiner.
#[test]
fn jgroups_joiner_gets_placeholders_for_purged_messages() {
    let mut sender = new_member(1, &[1], config());
    for n in 1..=4 {
        sender.send(text(&n.to_string()), None);
    }
    consume_all(&mut sender);
    pass_time(core::slice::from_mut(&mut sender), ROUND, |_, _, _| false);
    consume_all(&mut sender);
    sender.install(view(2, &[1, 2]));
    sender.send(text("5"), None);
    let mut g = [sender, new_member(2, &[1, 2], config())];
    let (mut placeholders, mut acknowledged) = (Vec::new(), 0);
    for _ in 0..3 {
        pass_time(&mut g, ROUND, |_, _, m| {
            match (nak4(m), m.headers.get(ProtId::GMS)) {
                (Some(NakAckHeader::XmitRsp(n)), Some(_)) => placeholders.push(*n),
                (Some(NakAckHeader::Ack(n)), _) => acknowledged = *n,
                _ => {}
            }
            false
        });
        consume_all(&mut g[1]);
    }
    assert_eq!((placeholders, acknowledged), ([1, 2, 3, 4].into(), 5));

    // A member whose window was rewound gets no placeholder for a message that it has acknowledged.
    g[1] = new_member(2, &[1, 2], config());
    consume_all(&mut g[0]);
    g[0].send(text("6"), None);
    for _ in 0..3 {
        pass_time(&mut g, ROUND, |_, _, m| {
            assert!(m.headers.get(ProtId::GMS).is_none(), "{m:?}");
            false
        });
    }
}

/// A member that was excluded without noticing can get this notice before the merged view.
#[test]
fn purged_messages_are_reported_before_later_ones_are_delivered() {
    let mut b = new_member(2, &[1, 2], config());
    b.arrive(1, msg(1));
    b.arrive(1, msg(5));
    consume_all(&mut b);
    for _ in 0..2 {
        let notice = wire::Extension::MulticastsPurged { last: 4 };
        b.arrive(1, wire::Message::of_extension(id(2), notice));
    }
    b.arrive(1, msg(5));
    let events = b.app_events();
    assert!(matches!(events[..], [AppEvent::Dropped { .. }, AppEvent::Deliver(_)]), "{events:?}");
}

#[test]
fn request_overtaken_by_its_ack_is_not_counted() {
    let request = |seqno: i64| {
        let header = Header::NakAck(NakAckHeader::XmitReq(Some(id(1).into())));
        retransmit::request(id(1).into(), ProtId::NAKACK4, header, [seqno].into_iter().collect())
    };
    let mut a = sender(2);
    a.arrive(2, ack(2));
    a.arrive(2, request(2));
    assert_eq!(gauge(&a, "not_found"), 0);
    a.arrive(2, request(3));
    assert_eq!(gauge(&a, "not_found"), 1);
}
