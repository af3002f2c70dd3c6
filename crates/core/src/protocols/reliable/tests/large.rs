//! Large messages over NAKACK4. A message larger than the window is sent completely or not at all,
//! and a slow consumer blocks the following ones (S0-1, S0-16).

use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::protocols::frag::{Frag2, Frag2Config};
use crate::protocols::reliable::{
    Nakack4Config, ReliableMulticast, ReliableUnicast, Unicast4Config,
};
use crate::protocols::rsvp::{Rsvp, RsvpConfig};
use crate::stack::query::WindowGauge;
use crate::testing::test_stack::{TestStack, id, pass_time, view};
use crate::types::attributes::ByteSize;
use crate::types::send;
use crate::wire::{Body, Message};
use crate::{
    AppEvent, Command, Consumed, Duration, Event, MembershipEvent, MessageBatch, OpId, OpResult,
    Query, SendRefusal,
};
use alloc::boxed::Box;
use alloc::vec::Vec;

const CAPACITY: u32 = 8;
const FRAGMENT: usize = 100;
const SECOND: Duration = Duration::from_secs(1);

fn group() -> Vec<TestStack> {
    let member = |me| {
        let nakack = Nakack4Config { capacity: CAPACITY, ..Nakack4Config::default() };
        let frag = Frag2Config { frag_size: ByteSize(FRAGMENT as u64) };
        let mut s = TestStack::without_top_probe(
            me,
            id(me),
            [
                Box::new(ReliableMulticast::new(nakack)) as Box<dyn crate::Protocol>,
                Box::new(ReliableUnicast::new(Unicast4Config::default())),
                Box::new(Frag2::new(frag)),
                Box::new(Rsvp::new(RsvpConfig::default())),
                Box::new(Admission::new(AdmissionConfig::default())),
            ]
            .into(),
        );
        s.install(view(1, &[1, 2]));
        s.event_down(Event::Membership(MembershipEvent::BecomeServer));
        s
    };
    [member(1), member(2)].into()
}

fn send(s: &mut TestStack, op: u64, fragments: usize, try_only: bool) {
    let message = Message::multicast(Body::bytes(alloc::vec![op as u8; fragments * FRAGMENT]));
    let send =
        send::SendRequest { op: Some(OpId(op)), message, try_only, deadline: None, sync: None };
    s.stack.submit(s.now, Command::Send(send));
}

/// The application events of a member: delivered message lengths, their receipts, and operation
/// results.
#[derive(Default)]
struct Events {
    lengths: Vec<usize>,
    receipts: Vec<Consumed>,
    resolved: Vec<(OpId, OpResult)>,
}

fn drain_events(s: &mut TestStack) -> Events {
    let mut all = Events::default();
    for ev in s.app_events() {
        match ev {
            AppEvent::Deliver(MessageBatch::List(d)) => {
                all.lengths.extend(d.messages.iter().map(|m| m.length()));
                all.receipts.extend(d.consumed());
            }
            AppEvent::Resolved { op, result } => all.resolved.push((op, result)),
            _ => {}
        }
    }
    all
}

fn consume(s: &mut TestStack, receipts: Vec<Consumed>) {
    s.stack.submit(s.now, Command::Consumed(receipts));
}

fn own_window(s: &TestStack) -> WindowGauge {
    let lists = s.stack.ask_all(|reply| Query::Windows(reply));
    let mut gauges = lists.into_iter().flatten();
    gauges.find(|g| g.peer == s.stack.local()).expect("there is a window")
}

#[test]
fn a_message_larger_than_the_window_arrives_whole() {
    let mut g = group();
    send(&mut g[0], 1, 100, false);
    pass_time(&mut g, SECOND * 40, |_, _, _| false);
    let (sender, receiver) = (drain_events(&mut g[0]), drain_events(&mut g[1]));
    assert_eq!(sender.resolved, [(OpId(1), OpResult::Sent)]);
    assert_eq!((sender.lengths, receiver.lengths), ([10_000].into(), [10_000].into()));
    consume(&mut g[0], sender.receipts);
    consume(&mut g[1], receiver.receipts);
    pass_time(&mut g, SECOND * 3, |_, _, _| false);
    assert_eq!(own_window(&g[0]).messages, 0);
}

#[test]
fn stalled_consumer_gets_one_large_message_and_one_window() {
    let mut g = group();
    for op in 1..=4 {
        send(&mut g[0], op, 20, false);
    }
    pass_time(&mut g, SECOND * 40, |_, _, _| false);
    // The sender consumes its loopback messages, so that only the receiver blocks it.
    let sender = drain_events(&mut g[0]);
    consume(&mut g[0], sender.receipts);
    pass_time(&mut g, SECOND * 40, |_, _, _| false);
    let receiver = drain_events(&mut g[1]);
    assert_eq!(receiver.lengths, [2_000]);
    let sent = own_window(&g[0]).received;
    assert!(sent <= 20 + i64::from(CAPACITY), "{sent} fragments");
    let (mut receipts, mut lengths) = (receiver.receipts, receiver.lengths);
    for _ in 0..10 {
        consume(&mut g[1], receipts);
        pass_time(&mut g, SECOND * 20, |_, _, _| false);
        let sender = drain_events(&mut g[0]);
        consume(&mut g[0], sender.receipts);
        let receiver = drain_events(&mut g[1]);
        receipts = receiver.receipts;
        lengths.extend(receiver.lengths);
    }
    assert_eq!(lengths, [2_000; 4]);
    assert_eq!(own_window(&g[0]).messages, 0);
}

#[test]
fn nonblocking_send_refuses_all_fragments() {
    let mut g = group();
    send(&mut g[0], 1, CAPACITY as usize, true);
    send(&mut g[0], 2, 5, true);
    let sent = own_window(&g[0]).received;
    assert_eq!(sent, i64::from(CAPACITY), "no fragment of the second message is sent");
    let resolved = drain_events(&mut g[0]).resolved;
    assert_eq!(resolved[0], (OpId(1), OpResult::Sent));
    let refused = |r: &OpResult| matches!(r, OpResult::Refused(SendRefusal::WouldBlock { by }) if by.contains(&id(2)));
    assert!(refused(&resolved[1].1), "{resolved:?}");
    assert_eq!(g[0].stack.tokens_outstanding(), 0);
}

#[test]
fn large_message_is_withdrawn_only_before_it_starts() {
    let mut g = group();
    send(&mut g[0], 1, 2 * CAPACITY as usize, false);
    send(&mut g[0], 2, 5, false);
    for op in [1, 2] {
        let now = g[0].now;
        g[0].stack.submit(now, Command::Cancel(OpId(op)));
    }
    let resolved = drain_events(&mut g[0]).resolved;
    let withdrawn = OpResult::Refused(SendRefusal::Withdrawn);
    assert_eq!(resolved, [(OpId(1), OpResult::Sent), (OpId(2), withdrawn)]);
    pass_time(&mut g, SECOND * 10, |_, _, _| false);
    assert_eq!(own_window(&g[0]).received, 2 * i64::from(CAPACITY));
}
