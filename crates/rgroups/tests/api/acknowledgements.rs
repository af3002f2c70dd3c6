//! A member is reported as acknowledged only if its application handled the messages.

use crate::common;

use common::{Kind, Member, TIMEOUT, await_view, cluster, config, join, message, numbered};
use rgroups::{
    AckOptions, Address, Channel, Config, Event, Events, Flags, Message, SendError, SyncOutcome,
    block_on,
};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

fn send_and_wait(ch: &Channel, message: Message) -> SyncOutcome {
    let sync = AckOptions::default().with_timeout(TIMEOUT);
    block_on(ch.send_and_wait(message, sync)).expect("sent")
}

fn flush(ch: &Channel) -> SyncOutcome {
    block_on(ch.flush(Some(TIMEOUT))).expect("open")
}

/// Returns a sender, a member that fails to handle the message "poison", and the texts that it handled.
fn with_failing_receiver(config: Config) -> (Member, Channel, mpsc::Receiver<String>) {
    let mut a = join(&config, "A");
    let (tx, handled) = mpsc::channel();
    let Member { ch: b, mut events, .. } = join(&config, "B");
    thread::spawn(move || {
        while let Some(event) = block_on(events.next()) {
            let Event::Message(message) = event else { continue };
            match message.text().expect("text") {
                "poison" => events.fail(),
                text => tx.send(text.to_owned()).expect("the test is running"),
            }
        }
    });
    await_view(&mut a, |v| v.members().len() == 2);
    (a, b, handled)
}

#[test]
fn delivery_continues_after_a_failed_message() {
    let (a, b, handled) = with_failing_receiver(config(Kind::InProcess));
    assert_eq!(send_and_wait(&a.ch, Message::multicast("poison")).failed, [b.address()]);
    assert!(send_and_wait(&a.ch, Message::multicast("next")).is_success());
    assert_eq!(handled.try_recv().as_deref(), Ok("next"));
}

#[test]
fn the_failure_of_an_earlier_message_fails_the_next_synchronous_send() {
    let ordered = config(Kind::InProcess).with_total_order().expect("valid");
    for config in [config(Kind::InProcess), ordered] {
        let (a, b, _handled) = with_failing_receiver(config);
        for flags in [Flags::empty(), Flags::OOB, Flags::RSVP_NB] {
            block_on(a.ch.send(Message::multicast("poison").with_flags(flags))).expect("sent");
            let outcome = send_and_wait(&a.ch, Message::multicast("fine"));
            assert_eq!(outcome.failed, [b.address()], "{flags:?}");
            assert!(send_and_wait(&a.ch, Message::multicast("fine")).is_success(), "{flags:?}");
        }
    }
}

#[test]
fn a_failure_is_reported_by_the_next_flush() {
    let (a, b, _handled) = with_failing_receiver(config(Kind::InProcess));
    assert!(flush(&a.ch).is_success());
    block_on(a.ch.send(Message::multicast("poison"))).expect("sent");
    assert_eq!(flush(&a.ch).failed, [b.address()]);
    assert!(flush(&a.ch).is_success());
}

/// Returns a sender, and the channel and events of a second member.
fn pair() -> (Member, Channel, Events) {
    let mut members = cluster(&config(Kind::InProcess), 2);
    let Member { ch, events } = members.remove(1);
    (members.remove(0), ch, events)
}

#[test]
fn a_member_whose_reader_panicked_fails_every_later_message() {
    let (a, b, mut events) = pair();
    let reader = thread::spawn(move || {
        while let Some(event) = block_on(events.next()) {
            assert!(!matches!(event, Event::Message(_)), "the reader panics");
        }
    });
    for _ in 0..3 {
        assert_eq!(send_and_wait(&a.ch, Message::multicast("x")).failed, [b.address()]);
        assert_eq!(flush(&a.ch).failed, [b.address()]);
    }
    assert!(reader.join().is_err());
}

#[test]
fn send_only_member_is_neither_acknowledged_nor_failed() {
    let (a, b, events) = pair();
    drop(events);
    for outcome in [send_and_wait(&a.ch, Message::multicast("x")), flush(&a.ch)] {
        assert_eq!(outcome.acknowledged, [a.ch.address()]);
        assert_eq!(outcome.not_subscribed, [b.address()]);
        assert!(outcome.is_success());
    }
}

#[test]
fn a_member_that_ignores_messages_gets_views_and_is_not_acknowledged() {
    let (Member { ch: a, events: own }, b, mut events) = pair();
    drop(own);
    events.ignore_messages();
    let reader = thread::spawn(move || {
        loop {
            match block_on(events.next()).expect("open") {
                Event::Message(m) => panic!("{m:?} was returned"),
                Event::View(v) if v.members().len() == 1 => return,
                _ => {}
            }
        }
    });
    // More than the credit of one receiver.
    for _ in 0..200 {
        block_on(a.send(Message::multicast(vec![0; 50_000]))).expect("sent");
    }
    for outcome in [send_and_wait(&a, Message::multicast("x")), flush(&a)] {
        assert!(outcome.not_subscribed.contains(&b.address()), "{outcome:?}");
        assert!(outcome.is_success());
    }
    block_on(a.close()).expect("closed");
    reader.join().expect("no message was returned");
}

/// Waits until `ch` has received `count` messages, read or not.
fn await_received(ch: &Channel, count: u64) {
    let deadline = std::time::Instant::now() + TIMEOUT;
    while ch.stats().msgs_received < count {
        assert!(std::time::Instant::now() < deadline, "the messages arrive");
        thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn messages_that_a_reader_leaves_unread_are_reported_as_failed() {
    let (a, ch, events) = pair();
    let mut b = Member { ch, events };
    for _ in 0..3 {
        block_on(a.ch.send(Message::multicast("x"))).expect("sent");
    }
    await_received(&b.ch, 3);
    message(&mut b);
    let Member { ch: b, events } = b;
    drop(events);
    assert_eq!(send_and_wait(&a.ch, Message::multicast("x")).failed, [b.address()]);
}

/// Runs `send` against a member that leaves without reading the message.
fn send_to_leaving_member<T: Send + 'static>(send: fn(Channel, Address) -> T) -> (T, Address) {
    let (a, b, _events) = pair();
    let (ch, to) = (a.ch.clone(), b.address());
    let sender = thread::spawn(move || send(ch, to));
    await_received(&b, 1);
    block_on(b.close()).expect("leaves");
    (sender.join().expect("the send ends"), to)
}

#[test]
fn a_send_whose_only_target_left_is_not_a_success() {
    let (outcome, to) =
        send_to_leaving_member(|ch, to| send_and_wait(&ch, Message::unicast(to, "x")));
    assert_eq!(outcome.left, [to]);
    assert!(outcome.is_complete() && !outcome.is_success());
}

#[test]
fn a_send_with_the_rsvp_flag_fails_if_its_only_target_left() {
    let (sent, to) = send_to_leaving_member(|ch, to| {
        block_on(ch.send(Message::unicast(to, "x").with_flags(Flags::RSVP)))
    });
    assert_eq!(sent, Err(SendError::Unacknowledged { by: vec![to] }));
}

#[test]
fn no_fc_messages_slow_their_sender_instead_of_being_dropped() {
    const SIZE: usize = 50_000;
    const COUNT: u32 = 1_000;
    for unicast in [false, true] {
        let config = config(Kind::InProcess);
        let Member { ch: a, events } = join(&config, "A");
        drop(events);
        let builder = Channel::builder(config).name("B").inbound_limit(1_000_000);
        let (ch, events) = block_on(builder.connect("test")).expect("joins");
        let mut b = Member { ch, events };
        let to = b.ch.address();
        while !a.view().contains(to) {
            thread::sleep(Duration::from_millis(2));
        }
        let sender = thread::spawn(move || {
            for n in 0..COUNT {
                let m = match unicast {
                    true => Message::unicast(to, numbered(n, SIZE)),
                    false => Message::multicast(numbered(n, SIZE)),
                };
                block_on(a.send(m.with_flags(Flags::NO_FC))).expect("sent");
            }
            a
        });
        // Wait until more than the receiver's inbound limit is queued before reading anything.
        await_received(&b.ch, 100);
        for n in 0..COUNT {
            assert_eq!(common::number(&message(&mut b)).1, n);
        }
        drop(sender.join().expect("the sender ends"));
    }
}

/// A sender may send only a limited number of bytes with `NO_FC` (its allowance), and its
/// flow-controlled traffic replenishes that allowance. With more credit, more `NO_FC` messages can
/// therefore queue up at the receiver, which must still not drop any.
#[test]
fn no_fc_messages_are_not_dropped_with_very_large_credits() {
    const SIZE: usize = 50_000;
    // 100 MB, of which 20 MB bypass flow control.
    const COUNT: u32 = 2_000;
    let config = config(Kind::InProcess).set("UFC", "max_credits", "100m").expect("valid");
    let Member { ch: a, events } = join(&config, "A");
    drop(events);
    let builder = Channel::builder(config).name("B").inbound_limit(1_000_000);
    let (ch, events) = block_on(builder.connect("test")).expect("joins");
    let mut b = Member { ch, events };
    let to = b.ch.address();
    while !a.view().contains(to) {
        thread::sleep(Duration::from_millis(2));
    }
    for n in 0..COUNT {
        let m = Message::unicast(to, numbered(n, SIZE));
        block_on(a.send(if n % 5 == 0 { m.with_flags(Flags::NO_FC) } else { m })).expect("sent");
    }
    await_received(&b.ch, COUNT.into());
    assert_eq!(b.ch.stats().dropped_over_inbound_limit, 0);
    for n in 0..COUNT {
        assert_eq!(common::number(&message(&mut b)).1, n);
    }
}

/// The driver submits about 1 MB per event-loop iteration, so most of these messages are still in
/// the command queue when the flush request arrives.
#[test]
fn a_flush_covers_messages_that_the_driver_has_not_submitted_yet() {
    const COUNT: u32 = 3_800;
    let config = config(Kind::InProcess);
    let Member { ch: a, events } = join(&config, "A");
    drop(events);
    let (mut pump, events) =
        Channel::builder(config).name("B").connect_pumped("test").expect("prepared");
    drop(events);
    let b = loop {
        pump.pump(Duration::from_millis(5));
        if let Some(ch) = pump.channel().filter(|ch| a.view().contains(ch.address())) {
            break ch;
        }
    };
    for n in 0..COUNT {
        b.try_send(Message::multicast(numbered(n, 1_000))).expect("there is credit");
    }
    let flusher = thread::spawn(move || (flush(&a), a.stats().msgs_received));
    while !flusher.is_finished() {
        thread::sleep(Duration::from_millis(200));
        pump.pump(Duration::ZERO);
    }
    let (outcome, received) = flusher.join().expect("the flush ends");
    assert!(outcome.is_success());
    assert_eq!(received, u64::from(COUNT));
}

#[test]
fn delivery_is_confirmed_by_members_without_rsvp() {
    let with_rsvp = config(Kind::InProcess);
    let without = Config::from_plan(with_rsvp.plan().clone().without("RSVP"));
    let mut receiver = join(&without, "B");
    let sender = join(&without.with_rsvp(), "A");
    let b = receiver.ch.address();
    for (to, data) in [(None, Message::multicast("data")), (Some(b), Message::unicast(b, "data"))] {
        block_on(sender.ch.send(data)).expect("sent");
        let outcome = block_on(sender.ch.confirm_delivery(to, Some(TIMEOUT))).expect("sent");
        assert!(outcome.is_success(), "{outcome:?}");
        assert_eq!(outcome.by_stability, [b]);
        assert_eq!(message(&mut receiver).text(), Some("data"));
        assert_eq!(message(&mut receiver).text(), Some(""));
    }
}

#[test]
fn empty_subset_and_subset_of_a_unicast_are_refused() {
    let a = join(&config(Kind::InProcess), "A");
    let local = a.ch.address();
    let cases = [(Message::multicast("x"), vec![]), (Message::unicast(local, "x"), vec![local])];
    for (message, to) in cases {
        let options = AckOptions::default().with_receivers(to);
        let result = block_on(a.ch.send_and_wait(message, options));
        assert!(matches!(result, Err(SendError::InvalidReceivers { .. })), "{result:?}");
    }
}
