//! What `send` has accepted is not dropped: not by a close that follows at once, nor for want of room.

use crate::common;

use common::{Kind, Member, cluster, config, next, numbered};
use rgroups::{
    AckOptions, Channel, CloseError, Config, Event, Flags, Message, ObjectValue, SendError,
    block_on,
};
use std::time::Duration;

/// How many messages come before the view in which it is alone.
fn before_the_leave(m: &mut Member) -> u32 {
    let mut count = 0;
    loop {
        match next(&mut m.events, common::PATIENCE).expect("the view comes") {
            Event::Message(_) => count += 1,
            Event::View(_) => return count,
            _ => {}
        }
    }
}

fn cut_off(m: &Member) {
    let places = block_on(m.ch.inspect()).expect("open").physical;
    m.ch.admin().block(places.into_iter().filter(|(a, _)| *a != m.ch.address()).map(|(_, at)| at));
}

fn sends_and_closes(config: impl Fn() -> Config) {
    for (count, size) in [(10_000, 64), (1_500, 1_000), (1, 10_000_000)] {
        for (leaver, to_all) in [(0, true), (1, true), (1, false)] {
            let mut members = cluster(&config(), 2);
            let (Member { ch, mut events }, mut stays) =
                (members.remove(leaver), members.remove(0));
            let to = stays.ch.address();
            std::thread::spawn(move || while block_on(events.next()).is_some() {});
            let reader = std::thread::spawn(move || before_the_leave(&mut stays));
            for payload in (0..count).map(|n| numbered(n, size)) {
                let m = if to_all {
                    Message::multicast(payload)
                } else {
                    Message::unicast(to, payload)
                };
                block_on(ch.send(m)).expect("accepted");
            }
            let closed = block_on(ch.close());
            let got = reader.join().expect("it reads");
            assert_eq!(
                (closed, got),
                (Ok(()), count),
                "{size} bytes of {leaver}, to all: {to_all}"
            );
        }
    }
}

#[test]
fn a_close_sends_what_was_accepted() {
    sends_and_closes(|| config(Kind::Tcp));
    sends_and_closes(|| config(Kind::Udp));
}

#[test]
fn a_close_sends_what_was_accepted_in_total_order() {
    sends_and_closes(|| config(Kind::Tcp).with_total_order().expect("valid"));
}

#[test]
fn a_close_names_who_has_not_got_the_last_message() {
    let members = cluster(&config(Kind::InProcess), 2);
    cut_off(&members[0]);
    block_on(members[0].ch.send(Message::multicast("last"))).expect("accepted");
    let closed = block_on(members[0].ch.clone().close());
    assert_eq!(closed, Err(CloseError::Undelivered { blocked_on: "B".into() }));
}

#[test]
fn a_message_that_no_credit_could_carry_is_refused_in_total_order_too() {
    let small = config(Kind::InProcess).set("MFC", "max_credits", "20000");
    let members = cluster(&small.and_then(Config::with_total_order).expect("valid"), 1);
    let sent = block_on(members[0].ch.send(Message::multicast(vec![0; 50_000])));
    assert!(sent.is_err_and(|e| e.to_string().contains("limit of 19900")));
}

#[test]
fn nothing_more_is_accepted_while_too_much_is_not_stable() {
    for flags in [Flags::empty(), Flags::NO_FC] {
        let config = config(Kind::InProcess).set("NAKACK2", "own_limit", "100000");
        let members = cluster(&config.expect("valid"), 2);
        cut_off(&members[0]);
        let accepted = (0..100).take_while(|_| {
            std::thread::sleep(Duration::from_millis(5));
            members[0].ch.try_send(Message::multicast(vec![0; 30_000]).with_flags(flags)).is_ok()
        });
        assert!(accepted.count() < 100, "{flags:?}");
    }
}

#[test]
fn an_idle_group_in_total_order_takes_any_size_without_waiting() {
    for size in [1_000_000, 3_000_000, 9_000_000] {
        let mut members = cluster(&config(Kind::InProcess).with_total_order().expect("valid"), 2);
        members[1].ch.try_send(Message::multicast(vec![0; size])).expect("accepted");
        assert_eq!(common::message(&mut members[0]).len(), size);
    }
}

/// There are 8,192 numbers for them.
#[test]
fn more_messages_that_ask_for_acknowledgements_than_there_are_numbers_all_arrive() {
    const COUNT: u32 = 20_000;
    let mut members = cluster(&config(Kind::InProcess), 2);
    let (ch, to) = (members[0].ch.clone(), members[1].ch.address());
    let sender = std::thread::spawn(move || {
        for n in 0..COUNT {
            let m = Message::unicast(to, numbered(n, 10)).with_flags(Flags::RSVP_NB);
            block_on(ch.send(m)).expect("accepted");
        }
    });
    std::thread::sleep(Duration::from_millis(500));
    for n in 0..COUNT {
        assert_eq!(common::number(&common::message(&mut members[1])).1, n);
    }
    sender.join().expect("it ends");
}

#[test]
fn flags_do_not_hide_that_a_message_was_not_acknowledged() {
    let impatient = config(Kind::InProcess).set("RSVP", "timeout", "200").expect("valid");
    let members = cluster(&impatient, 2);
    let (ch, deaf) = (&members[0].ch, members[1].ch.address());
    let flagged = |flags| Message::multicast("x").with_flags(flags);
    let sent = block_on(ch.send(flagged(Flags::RSVP)));
    assert_eq!(sent, Err(SendError::Unacknowledged { by: vec![deaf] }));
    let sync = AckOptions { timeout: Some(Duration::from_millis(200)), ..AckOptions::default() };
    let outcome = block_on(ch.send_and_wait(flagged(Flags::RSVP_NB), sync)).expect("sent");
    assert_eq!(outcome.missing, [deaf]);
}

/// Only a stack without flow control lets an rgroups sender exceed the limit.
#[test]
fn what_is_dropped_over_the_inbound_limit_is_reported_at_both_ends() {
    // 40 MB, twice what the receiver reserves for one sender.
    const COUNT: u64 = 800;
    let config = Config::from_plan(config(Kind::InProcess).plan().clone().without("UFC"));
    let mut a = common::join(&config, "A");
    let builder = Channel::builder(config).name("B").inbound_limit(1_000);
    let (b, mut events) = block_on(builder.connect("test")).expect("joins");
    common::await_view(&mut a, |v| v.members().len() == 2);
    let (ch, to) = (a.ch.clone(), b.address());
    for _ in 0..COUNT {
        block_on(ch.send(Message::unicast(to, vec![0; 50_000]))).expect("accepted");
    }
    while b.stats().msgs_received < COUNT {
        std::thread::sleep(Duration::from_millis(5));
    }
    let (mut read, mut dropped) = (0, 0);
    while read + dropped < COUNT {
        match next(&mut events, common::PATIENCE).expect("every message is accounted for") {
            Event::Message(_) => read += 1,
            Event::MessagesDropped { from, count } if from == ch.address() => dropped += count,
            _ => {}
        }
    }
    assert!(dropped > 0);
    let small = Message::unicast(to, ObjectValue::Str("fits".into()));
    let waiter =
        std::thread::spawn(move || block_on(ch.send_and_wait(small, AckOptions::default())));
    while !waiter.is_finished() {
        next(&mut events, Duration::from_millis(5));
    }
    assert_eq!(waiter.join().expect("it ends").expect("sent").failed, [to]);
}

#[test]
fn unreliable_messages_cost_no_credit() {
    let mut members = cluster(&config(Kind::InProcess), 2);
    let unreliable = Message::multicast("x").with_flags(Flags::NO_RELIABILITY);
    block_on(members[0].ch.send(unreliable)).expect("accepted");
    assert!(common::message(&mut members[1]).flags().contains(Flags::NO_FC));
}
