//! Channel guarantees, tested on every transport.

use crate::common;

use common::{
    Kind, Member, TIMEOUT, await_view, cluster, config, join, message, next, numbered, numbers,
};
use rgroups::{AckOptions, Event, Flags, Message, SendError, SyncEnd, TrySendError, block_on};
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Context, Waker};
use std::thread;
use std::time::{Duration, Instant};

fn multicasts_arrive_in_fifo_order(kind: Kind) {
    let mut members = cluster(&config(kind), 3);
    let addresses: Vec<_> = members.iter().map(|m| m.ch.address()).collect();
    for m in &members {
        assert_eq!(m.ch.view().members(), addresses, "in join order");
        block_on(m.ch.names_known(&m.ch.view()));
        assert_eq!(m.ch.name_of(addresses[1]).as_deref(), Some("B"));
    }
    for m in &members {
        let ch = m.ch.clone();
        thread::spawn(move || {
            for n in 0..500 {
                block_on(ch.send(Message::multicast(numbered(n, 100)))).expect("sent");
            }
        });
    }
    for m in &mut members {
        let received = numbers(m, 1500);
        for a in &addresses {
            let of_a: Vec<u32> = received.iter().filter(|(s, _)| s == a).map(|(_, n)| *n).collect();
            assert_eq!(of_a, (0..500).collect::<Vec<_>>());
        }
    }
}

fn a_unicast_reaches_only_its_destination(kind: Kind) {
    let mut members = cluster(&config(kind), 3);
    let to = members[2].ch.address();
    for n in 0..100 {
        let m = Message::unicast(to, numbered(n, 10));
        block_on(members[0].ch.send(m)).expect("sent");
    }
    block_on(members[0].ch.send(Message::multicast("to all"))).expect("sent");
    let mut received = Vec::new();
    while received.len() < 101 {
        let m = message(&mut members[2]);
        if m.dest().is_some() {
            assert_eq!(m.dest(), Some(to));
            assert_eq!(common::number(&m).1 as usize, received.iter().filter(|d| **d).count());
        }
        received.push(m.dest().is_some());
    }
    assert_eq!(message(&mut members[1]).text(), Some("to all"));
}

fn leaving_member_is_removed_from_the_view(kind: Kind) {
    let mut members = cluster(&config(kind), 3);
    let first = members.remove(0);
    let departed = first.ch.address();
    block_on(first.ch.close()).expect("the coordinator leaves gracefully");
    for m in &mut members {
        let v = await_view(m, |v| !v.contains(departed));
        assert_eq!(v.members().len(), 2);
    }
    block_on(members[0].ch.send(Message::multicast("still here"))).expect("sent");
    assert_eq!(message(&mut members[1]).text(), Some("still here"));
}

fn stalled_reader_blocks_senders_without_loss(kind: Kind) {
    const COUNT: u32 = 3000;
    let mut members = cluster(&config(kind), 2);
    let ch = members[0].ch.clone();
    let (progress, sent) = mpsc::channel();
    let sender_event_reader = thread::spawn({
        let a = members.remove(0);
        // The sender reads its own events.
        move || {
            let mut a = a;
            numbers(&mut a, COUNT as usize).len()
        }
    });
    let sender = thread::spawn(move || {
        for n in 0..COUNT {
            block_on(ch.send(Message::multicast(numbered(n, 10_000)))).expect("sent");
            progress.send(n).expect("the test is running");
        }
    });
    let mut last_sent = 0;
    while let Ok(n) = sent.recv_timeout(Duration::from_millis(1500)) {
        last_sent = n;
    }
    assert!(last_sent > 10 && last_sent < COUNT - 10, "blocked after {last_sent}");
    let held = members[0].ch.gauges();
    assert!(held.unconsumed_bytes < 8_000_000, "{held:?}");
    let received: Vec<u32> =
        numbers(&mut members[0], COUNT as usize).into_iter().map(|(_, n)| n).collect();
    assert_eq!(received, (0..COUNT).collect::<Vec<_>>());
    sender.join().expect("all sent");
    assert_eq!(sender_event_reader.join().expect("all received"), COUNT as usize);
}

/// Each member reads one message for every one it sends, while two arrive. The unread backlog
/// therefore exceeds the 2 MB credit. A member that is blocked in `send` grants an overdraft, which
/// allows a backlog of up to 4 MB.
fn sending_from_the_receive_loop_does_not_hang(kind: Kind) {
    const EACH: usize = 64;
    let config = config(kind).set("MFC", "max_credits", "2M").expect("valid");
    let members = cluster(&config, 2);
    let (done, finished) = mpsc::channel();
    for mut m in members {
        let done = done.clone();
        thread::spawn(move || {
            for n in 0..EACH as u32 {
                if n >= 20 {
                    message(&mut m);
                }
                block_on(m.ch.send(Message::multicast(numbered(n, 60_000)))).expect("sent");
            }
            numbers(&mut m, 2 * EACH - (EACH - 20));
            done.send(()).expect("the test is running");
            // Stay in the group until the other member has finished too.
            thread::sleep(Duration::from_secs(2));
        });
    }
    for _ in 0..2 {
        finished.recv_timeout(Duration::from_secs(40)).expect("both finish");
    }
}

fn a_message_of_100_mb_arrives(kind: Kind) {
    let mut members = cluster(&config(kind), 2);
    let blocks: Vec<_> = (0..100_000_000 / 256).map(|n| [n as u8; 256]).collect();
    let big = bytes::Bytes::from(blocks.into_flattened());
    let mut b = members.pop().expect("two");
    let a = members.pop().expect("one");
    let Member { ch, mut events } = a;
    let sender_event_reader =
        thread::spawn(move || block_on(async { while events.next().await.is_some() {} }));
    let sent = big.clone();
    let sender = ch.clone();
    let sending = thread::spawn(move || {
        block_on(sender.send(Message::multicast(sent))).expect("sent");
        block_on(sender.send(Message::multicast("behind it"))).expect("sent");
    });
    assert!(message(&mut b).bytes() == Some(&big), "whole and unchanged");
    assert_eq!(message(&mut b).text(), Some("behind it"));
    sending.join().expect("both sent");
    block_on(ch.close()).expect("leaves");
    sender_event_reader.join().expect("ends with the channel");
}

fn cancelled_send_is_never_delivered(kind: Kind) {
    let mut members = cluster(&config(kind), 2);
    // No member reads its events, so the credit eventually runs out.
    let mut sent = 0;
    loop {
        match members[0].ch.try_send(Message::multicast(numbered(sent, 50_000))) {
            Ok(()) => sent += 1,
            Err(TrySendError::Full { message, .. }) => {
                assert_eq!(message.len(), 50_000, "the message is returned");
                break;
            }
            Err(e) => panic!("{e}"),
        }
        assert!(sent < 10_000, "credit must run out without readers");
    }
    let ch = members[0].ch.clone();
    {
        let pending = ch.send(Message::multicast(numbered(u32::MAX, 5_000_000)));
        let mut pending = std::pin::pin!(pending);
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(pending.as_mut().poll(&mut cx).is_pending());
        thread::sleep(Duration::from_millis(50));
        assert!(pending.as_mut().poll(&mut cx).is_pending());
    }
    let mut b = members.pop().expect("two");
    let mut a = members.pop().expect("one");
    let sender_event_reader = thread::spawn(move || numbers(&mut a, sent as usize + 1).len());
    let last = thread::spawn(move || block_on(ch.send(Message::multicast(numbered(sent, 4)))));
    let received: Vec<u32> =
        numbers(&mut b, sent as usize + 1).into_iter().map(|(_, n)| n).collect();
    assert_eq!(received, (0..=sent).collect::<Vec<_>>());
    last.join().expect("ends").expect("sent");
    sender_event_reader.join().expect("all received");
}

fn synchronous_send_waits_for_consumption(kind: Kind) {
    let members = cluster(&config(kind), 3);
    let ch = members[0].ch.clone();
    let send = move |timeout| {
        let sync = AckOptions::default().with_timeout(timeout);
        block_on(ch.send_and_wait(Message::multicast("read this"), sync)).expect("sent")
    };
    let c = members[2].ch.address();
    let outcome = send(Duration::from_millis(700));
    assert_eq!(outcome.end, SyncEnd::TimedOut, "no member is reading");
    assert!(outcome.missing.contains(&c));
    let stop = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = members
        .into_iter()
        .map(|mut m| {
            let stop = Arc::clone(&stop);
            thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    next(&mut m.events, Duration::from_millis(20));
                }
            })
        })
        .collect();
    let outcome = send(Duration::from_secs(10));
    assert!(outcome.is_complete(), "{outcome:?}");
    assert!(outcome.acknowledged.contains(&c));
    stop.store(true, Ordering::Relaxed);
    readers.into_iter().for_each(|r| r.join().expect("reads"));
}

/// A send to a non-member must return an error, also with `NO_FC`. Such a send normally returns
/// without awaiting the stack's reply, which would hide the stack's refusal.
fn unicast_to_non_member_is_always_refused(kind: Kind) {
    let non_member = join(&config(kind), "S").ch.address();
    let mut members = cluster(&config(kind), 2);
    let departed = members[1].ch.address();
    block_on(members[0].ch.send(Message::unicast(departed, "welcome"))).expect("sent");
    drop(members.pop());
    let m = &mut members[0];
    await_view(m, |v| !v.contains(departed));
    for to in [non_member, departed, non_member, departed] {
        let refused = Err(SendError::NotMember(to));
        for flags in [Flags::empty(), Flags::NO_FC] {
            let message = || Message::unicast(to, "who is there?").with_flags(flags);
            assert_eq!(block_on(m.ch.send(message())), refused);
            match m.ch.try_send(message()) {
                Err(TrySendError::Other(SendError::NotMember(a))) => assert_eq!(a, to),
                other => panic!("{other:?}"),
            }
        }
    }
}

/// A send that waits for a lagging driver keeps its position in the submission order.
#[test]
fn send_waiting_for_the_driver_is_not_overtaken() {
    let builder = rgroups::Channel::builder(config(Kind::InProcess)).name("A");
    let (mut pump, mut events) = builder.connect_pumped("test").expect("prepared");
    let end = Instant::now() + TIMEOUT;
    let ch = loop {
        pump.pump(Duration::from_millis(5));
        assert!(Instant::now() < end, "joins");
        if let Some(ch) = pump.channel() {
            break ch;
        }
    };
    let exempt = |n, len| Message::multicast(numbered(n, len)).with_flags(Flags::NO_FC);
    let mut n = 0;
    while ch.try_send(exempt(n, 500_000)).is_ok() {
        n += 1;
    }
    let mut waiting_send = Box::pin(ch.send(exempt(n, 10)));
    let mut cx = Context::from_waker(Waker::noop());
    assert!(waiting_send.as_mut().poll(&mut cx).is_pending());
    while ch.try_send(exempt(n + 1, 10)).is_err() {
        assert!(pump.pump(Duration::ZERO));
    }
    let mut received = Vec::new();
    let mut pending = true;
    while received.len() < n as usize + 2 {
        assert!(Instant::now() < end, "{received:?}");
        pending = pending && waiting_send.as_mut().poll(&mut cx).is_pending();
        pump.pump(Duration::from_millis(1));
        while let Some(ev) = events.try_next() {
            if let Event::Message(m) = ev {
                received.push(common::number(&m).1);
            }
        }
    }
    assert_eq!(received, (0..n + 2).collect::<Vec<_>>());
}

fn closed_channel_refuses_sends_and_ends_events(kind: Kind) {
    let mut members = cluster(&config(kind), 2);
    let Member { ch, mut events } = members.remove(0);
    let other = ch.clone();
    let mut views = ch.views();
    block_on(ch.close()).expect("leaves");
    assert!(!other.is_open());
    let refused = block_on(other.send(Message::multicast("too late")));
    assert_eq!(refused, Err(SendError::Closed));
    block_on(async { while events.next().await.is_some() {} });
    views.latest();
    assert_eq!(block_on(views.next()), None);
    assert_eq!(block_on(other.inspect()), None);
    block_on(other.close()).expect("close is idempotent");
}

fn dropping_all_handles_leaves(kind: Kind) {
    let mut members = cluster(&config(kind), 2);
    let a = members.remove(0);
    let departed = a.ch.address();
    drop(a);
    await_view(&mut members[0], |v| !v.contains(departed));
}

fn killed_member_is_excluded(kind: Kind) {
    let mut members = cluster(&config(kind), 3);
    let departed = members[1].ch.address();
    members[1].ch.kill();
    await_view(&mut members[0], |v| !v.contains(departed));
    await_view(&mut members[2], |v| !v.contains(departed));
}

fn unread_unreliable_flood_is_bounded(kind: Kind) {
    let config = config(kind);
    let a = join(&config, "A");
    let limit = 1_000_000;
    let builder = rgroups::Channel::builder(config).name("B").inbound_limit(limit);
    let (b, _events) = block_on(builder.connect("test")).expect("joins");
    let drained = thread::spawn(move || {
        let Member { ch, events } = a;
        drop(events);
        for n in 0..600 {
            let m = Message::multicast(numbered(n, 10_000)).with_flags(Flags::NO_RELIABILITY);
            block_on(ch.send(m)).expect("sent");
        }
        ch
    });
    let end = Instant::now() + TIMEOUT;
    while b.stats().dropped_over_inbound_limit == 0 {
        assert!(Instant::now() < end, "{:?}", b.gauges());
        thread::sleep(Duration::from_millis(5));
    }
    assert!(b.gauges().events_queued_bytes <= limit as u64);
    drop(drained.join());
}

fn loopback_multicasts_can_be_discarded(kind: Kind) {
    let config = config(kind);
    let builder = rgroups::Channel::builder(config.clone()).name("A").discard_own_messages(true);
    let (ch, events) = block_on(builder.connect("test")).expect("joins");
    let mut a = Member { ch, events };
    let mut b = join(&config, "B");
    await_view(&mut a, |v| v.members().len() == 2);
    for n in 0..500 {
        // Send more than the total credit. This blocks unless the member's discarded copies of its
        // own multicasts count as consumed.
        block_on(a.ch.send(Message::multicast(numbered(n, 20_000)))).expect("sent");
        assert_eq!(common::number(&message(&mut b)).1, n);
    }
    block_on(b.ch.send(Message::multicast("from B"))).expect("sent");
    assert_eq!(message(&mut a).text(), Some("from B"));
}

macro_rules! suite {
    ($($module:ident: $kind:expr => [$($test:ident),* $(,)?]);* $(;)?) => {
        $(mod $module {
            $(#[test]
            fn $test() {
                super::$test($kind);
            })*
        })*
    };
}

suite! {
    udp: super::Kind::Udp => [
        multicasts_arrive_in_fifo_order,
        a_unicast_reaches_only_its_destination,
        leaving_member_is_removed_from_the_view,
        stalled_reader_blocks_senders_without_loss,
        sending_from_the_receive_loop_does_not_hang,
        a_message_of_100_mb_arrives,
        cancelled_send_is_never_delivered,
        synchronous_send_waits_for_consumption,
        unicast_to_non_member_is_always_refused,
        closed_channel_refuses_sends_and_ends_events,
        killed_member_is_excluded,
    ];
    tcp: super::Kind::Tcp => [
        multicasts_arrive_in_fifo_order,
        a_unicast_reaches_only_its_destination,
        leaving_member_is_removed_from_the_view,
        stalled_reader_blocks_senders_without_loss,
        sending_from_the_receive_loop_does_not_hang,
        a_message_of_100_mb_arrives,
        cancelled_send_is_never_delivered,
        synchronous_send_waits_for_consumption,
        unicast_to_non_member_is_always_refused,
        closed_channel_refuses_sends_and_ends_events,
        killed_member_is_excluded,
    ];
    in_process: super::Kind::InProcess => [
        multicasts_arrive_in_fifo_order,
        a_unicast_reaches_only_its_destination,
        leaving_member_is_removed_from_the_view,
        stalled_reader_blocks_senders_without_loss,
        sending_from_the_receive_loop_does_not_hang,
        a_message_of_100_mb_arrives,
        cancelled_send_is_never_delivered,
        synchronous_send_waits_for_consumption,
        unicast_to_non_member_is_always_refused,
        closed_channel_refuses_sends_and_ends_events,
        dropping_all_handles_leaves,
        unread_unreliable_flood_is_bounded,
        loopback_multicasts_can_be_discarded,
    ];
}
