//! A message that `send` has accepted is not dropped, either by an immediate close or for lack of
//! capacity.

use crate::common;

use common::{Kind, Member, cluster, config, next, numbered};
use rgroups::security::ClusterKey;
use rgroups::{
    AckOptions, Channel, CloseError, Config, Event, Flags, Message, ObjectValue, SendError,
    block_on,
};
use std::time::Duration;

/// Counts the messages that `m` receives before the next view, which removes the sender.
fn count_messages_until_view(m: &mut Member) -> u32 {
    let mut count = 0;
    loop {
        match next(&mut m.events, common::TIMEOUT).expect("the view arrives") {
            Event::Message(_) => count += 1,
            Event::View(_) => return count,
            _ => {}
        }
    }
}

/// Blocks all traffic between `m` and the other members.
fn isolate(m: &Member) {
    let physical_addrs = block_on(m.ch.inspect()).expect("open").physical;
    m.ch.admin()
        .block(physical_addrs.into_iter().filter(|(a, _)| *a != m.ch.address()).map(|(_, at)| at));
}

/// Checks that the surviving member receives everything that a member sends just before closing.
fn sends_and_closes(config: impl Fn() -> Config) {
    for (count, size) in [(10_000, 64), (1_500, 1_000), (1, 10_000_000)] {
        for (leaver, to_all) in [(0, true), (1, true), (1, false)] {
            let mut members = cluster(&config(), 2);
            let (Member { ch, mut events }, mut survivor) =
                (members.remove(leaver), members.remove(0));
            let to = survivor.ch.address();
            std::thread::spawn(move || while block_on(events.next()).is_some() {});
            let reader = std::thread::spawn(move || count_messages_until_view(&mut survivor));
            for payload in (0..count).map(|n| numbered(n, size)) {
                let m = if to_all {
                    Message::multicast(payload)
                } else {
                    Message::unicast(to, payload)
                };
                block_on(ch.send(m)).expect("accepted");
            }
            let closed = block_on(ch.close());
            let got = reader.join().expect("the reader finishes");
            assert_eq!(
                (closed, got),
                (Ok(()), count),
                "{size} bytes from member {leaver}, multicast: {to_all}"
            );
        }
    }
}

#[test]
fn close_delivers_accepted_messages() {
    sends_and_closes(|| config(Kind::Tcp));
    sends_and_closes(|| config(Kind::Udp));
}

#[test]
fn close_delivers_accepted_messages_in_total_order() {
    sends_and_closes(|| config(Kind::Tcp).with_total_order().expect("valid"));
}

#[test]
fn close_names_members_missing_the_last_message() {
    let members = cluster(&config(Kind::InProcess), 2);
    isolate(&members[0]);
    block_on(members[0].ch.send(Message::multicast("last"))).expect("accepted");
    let closed = block_on(members[0].ch.clone().close());
    assert_eq!(closed, Err(CloseError::Undelivered { blocked_on: "B".into() }));
}

#[test]
fn sequencer_that_leaves_under_load_delivers_a_prefix_of_the_survivors_order() {
    const PER_SENDER: u32 = 500;
    let keyed = config(Kind::Tcp).with_cluster_key(ClusterKey::from_bytes([7; 32]));
    let mut members = cluster(&keyed.with_total_order().expect("valid"), 3);
    let orders: Vec<Vec<_>> = std::thread::scope(|scope| {
        let mut readers = Vec::new();
        for (index, Member { ch, events }) in (0..).zip(&mut members) {
            let ch = &*ch;
            let is_sequencer = index == 0;
            if !is_sequencer {
                scope.spawn(move || {
                    for n in 0..PER_SENDER {
                        let payload = numbered(index * PER_SENDER + n, 1_000);
                        block_on(ch.send(Message::multicast(payload))).expect("accepted");
                    }
                });
            }
            readers.push(scope.spawn(move || {
                let mut order = Vec::new();
                // The sequencer reads until its stream ends, because only a poll consumes the last message.
                while is_sequencer || order.len() < 2 * PER_SENDER as usize {
                    let is_closing = is_sequencer && !order.is_empty();
                    let event = if is_closing {
                        block_on(events.next())
                    } else {
                        next(events, common::TIMEOUT)
                    };
                    let message = match event {
                        Some(Event::Message(message)) => message,
                        None => break,
                        Some(_) => continue,
                    };
                    order.push(message.payload().clone());
                    if is_sequencer && order.len() == 1 {
                        scope.spawn(|| block_on(ch.clone().close()).expect("closes cleanly"));
                    }
                }
                order
            }));
        }
        readers.into_iter().map(|reader| reader.join().expect("the reader finishes")).collect()
    });
    assert_eq!(orders[1].len(), 2 * PER_SENDER as usize);
    assert!(orders[1] == orders[2], "the survivors agree");
    assert!(orders[1].starts_with(&orders[0]), "the sequencer agrees with them");
}

#[test]
fn message_above_max_credits_is_refused_in_total_order() {
    let small = config(Kind::InProcess).set("MFC", "max_credits", "20000");
    let members = cluster(&small.and_then(Config::with_total_order).expect("valid"), 1);
    let sent = block_on(members[0].ch.send(Message::multicast(vec![0; 50_000])));
    assert!(sent.is_err_and(|e| e.to_string().contains("limit of 19900")));
}

#[test]
fn sends_are_refused_above_the_unstable_limit() {
    for flags in [Flags::empty(), Flags::NO_FC] {
        let config = config(Kind::InProcess).set("NAKACK2", "own_limit", "100000");
        let members = cluster(&config.expect("valid"), 2);
        isolate(&members[0]);
        let accepted = (0..100).take_while(|_| {
            std::thread::sleep(Duration::from_millis(5));
            members[0].ch.try_send(Message::multicast(vec![0; 30_000]).with_flags(flags)).is_ok()
        });
        assert!(accepted.count() < 100, "{flags:?}");
    }
}

#[test]
fn idle_total_order_group_accepts_any_size_at_once() {
    for size in [1_000_000, 3_000_000, 9_000_000] {
        let mut members = cluster(&config(Kind::InProcess).with_total_order().expect("valid"), 2);
        members[1].ch.try_send(Message::multicast(vec![0; size])).expect("accepted");
        assert_eq!(common::message(&mut members[0]).len(), size);
    }
}

#[test]
fn many_unacknowledged_sends_lose_no_message() {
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
    sender.join().expect("the thread finishes");
}

#[test]
fn rsvp_flags_do_not_hide_missing_acknowledgements() {
    let short_timeout = config(Kind::InProcess).set("RSVP", "timeout", "200").expect("valid");
    let members = cluster(&short_timeout, 2);
    let (ch, non_reader) = (&members[0].ch, members[1].ch.address());
    let flagged = |flags| Message::multicast("x").with_flags(flags);
    let sent = block_on(ch.send(flagged(Flags::RSVP)));
    assert_eq!(sent, Err(SendError::Unacknowledged { by: vec![non_reader] }));
    let sync = AckOptions::default().with_timeout(Duration::from_millis(200));
    let outcome = block_on(ch.send_and_wait(flagged(Flags::RSVP_NB), sync)).expect("sent");
    assert_eq!(outcome.missing, [non_reader]);
}

/// Messages beyond the receiver's `inbound_limit` are dropped, and both sides must learn of it. The
/// test removes UFC, because an rgroups sender with flow control never exceeds the limit.
#[test]
fn inbound_limit_drops_are_reported_at_both_ends() {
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
        match next(&mut events, common::TIMEOUT).expect("every message is accounted for") {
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
    assert_eq!(waiter.join().expect("the thread finishes").expect("sent").failed, [to]);
}

#[test]
fn unreliable_messages_cost_no_credit() {
    let mut members = cluster(&config(Kind::InProcess), 2);
    let unreliable = Message::multicast("x").with_flags(Flags::NO_RELIABILITY);
    block_on(members[0].ch.send(unreliable)).expect("accepted");
    assert!(common::message(&mut members[1]).flags().contains(Flags::NO_FC));
}
