//! What `send` has accepted is not dropped: not by a close that follows at once, nor for want of room.

mod common;

use common::{Kind, Member, cluster, config, next, numbered};
use rgroups::{CloseError, Config, Event, Flags, Message, block_on};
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
    assert!(sent.is_err_and(|e| e.to_string().contains("20000")));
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
