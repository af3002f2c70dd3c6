//! State transfer, tested on every transport.

use crate::common;

use bytes::Bytes;
use common::{Kind, Member, cluster, config, join, message, next};
use rgroups::{AckOptions, Channel, Event, Message, StateError, SyncLevel, block_on};
use std::thread;
use std::time::Duration;

/// A timeout that tolerates a machine loaded by other tests.
const STATE_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `m` as a state provider until its channel closes. The state is the first byte of each
/// received message.
fn serve(mut m: Member) -> thread::JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut state = Vec::new();
        while let Some(ev) = block_on(m.events.next()) {
            match ev {
                Event::Message(msg) => state.push(msg.bytes().expect("bytes")[0]),
                Event::StateRequested(r) => {
                    // The requester may have left in the meantime.
                    let _ = block_on(r.send(state.clone()));
                }
                _ => {}
            }
        }
        state
    })
}

fn state_and_later_messages_form_a_gapless_history(kind: Kind) {
    let config = config(kind);
    let a = join(&config, "A");
    let ch = a.ch.clone();
    let served = serve(a);
    for n in 0..100u8 {
        block_on(ch.send(Message::multicast(vec![n]))).expect("sent");
    }
    let sender = ch.clone();
    let more = thread::spawn(move || {
        for n in 100..=250u8 {
            block_on(sender.send(Message::multicast(vec![n]))).expect("sent");
        }
    });
    let builder = Channel::builder(config).name("B");
    let (b, mut events, state) =
        block_on(builder.connect_with_state("test", STATE_TIMEOUT)).expect("joins with the state");
    let state = state.expect("A provides a state");
    assert_eq!(state.provider(), ch.address());
    let mut known = state.into_bytes().to_vec();
    assert!(
        matches!(next(&mut events, STATE_TIMEOUT), Some(Event::View(_))),
        "the view comes first"
    );
    while known.len() < 251 {
        if let Event::Message(m) = next(&mut events, STATE_TIMEOUT).expect("an event") {
            known.push(m.bytes().expect("bytes")[0]);
        }
    }
    assert_eq!(known, (0..=250).collect::<Vec<u8>>());
    more.join().expect("all sent");
    block_on(b.close()).expect("left");
    block_on(ch.close()).expect("left");
    assert_eq!(served.join().expect("served").len(), 251);
}

fn large_state_arrives_intact(kind: Kind) {
    let mut members = cluster(&config(kind), 2);
    let (b, mut a) = (members.remove(1), members.remove(0));
    let blocks: Vec<_> = (0..20_000_000 / 128).map(|n| [n as u8; 128]).collect();
    let large = Bytes::from(blocks.into_flattened());
    let expected = large.clone();
    let provider = thread::spawn(move || {
        while let Some(ev) = next(&mut a.events, STATE_TIMEOUT) {
            if let Event::StateRequested(r) = ev {
                block_on(r.send(large)).expect("sent");
                break;
            }
        }
        a
    });
    let state =
        block_on(b.ch.fetch_state(None, STATE_TIMEOUT)).expect("a state").expect("provided by A");
    assert!(state.bytes() == &expected, "{} bytes", state.bytes().len());
    provider.join().expect("provided");
}

mod over_udp {
    #[test]
    fn state_and_later_messages_form_a_gapless_history() {
        super::state_and_later_messages_form_a_gapless_history(super::Kind::Udp);
    }

    #[test]
    fn large_state_arrives_intact() {
        super::large_state_arrives_intact(super::Kind::Udp);
    }
}

mod over_tcp {
    #[test]
    fn state_and_later_messages_form_a_gapless_history() {
        super::state_and_later_messages_form_a_gapless_history(super::Kind::Tcp);
    }

    #[test]
    fn large_state_arrives_intact() {
        super::large_state_arrives_intact(super::Kind::Tcp);
    }
}

#[test]
fn the_first_member_gets_no_state() {
    let builder = Channel::builder(config(Kind::InProcess)).name("A");
    let (_a, _events, state) =
        block_on(builder.connect_with_state("test", STATE_TIMEOUT)).expect("joins");
    assert_eq!(state, None);
}

#[test]
fn unread_messages_covered_by_the_state_are_dropped() {
    let mut members = cluster(&config(Kind::InProcess), 2);
    let (mut b, a) = (members.remove(1), members.remove(0));
    let ch = a.ch.clone();
    let _served = serve(a);
    for n in 0..10u8 {
        block_on(ch.send(Message::multicast(vec![n]))).expect("sent");
    }
    // Before it requests the state, B reads one message and leaves the others queued.
    assert_eq!(message(&mut b).bytes().map(|b| b[0]), Some(0));
    let to_b = Message::unicast(b.ch.address(), "after them");
    block_on(ch.send(to_b)).expect("sent");
    let state =
        block_on(b.ch.fetch_state(None, STATE_TIMEOUT)).expect("a state").expect("provided by A");
    let known = state.into_bytes();
    assert!(known.len() >= 10, "{known:?}");
    block_on(ch.send(Message::multicast(vec![99]))).expect("sent");
    let mut read = Vec::new();
    while read.last() != Some(&99) {
        let m = message(&mut b);
        if m.dest().is_none() {
            read.push(m.bytes().expect("bytes")[0]);
        }
    }
    assert_eq!(read, [99]);
}

#[test]
fn a_state_that_arrives_for_a_dropped_reader_is_reported() {
    let mut members = cluster(&config(Kind::InProcess), 2);
    let (mut b, a) = (members.remove(1), members.remove(0));
    let ch = a.ch.clone();
    let _served = serve(a);
    block_on(ch.send(Message::multicast(vec![1]))).expect("sent");
    let contiguous = AckOptions::default().with_level(SyncLevel::OnContiguous);
    block_on(ch.send_and_wait(Message::multicast(vec![2]), contiguous)).expect("sent");

    let mut reader = b.ch.fetch_state_stream(None, STATE_TIMEOUT).expect("open");
    // With STATE_TRANSFER the first part is returned only after the transfer has completed.
    assert!(block_on(reader.next()).expect("a state").is_some());
    drop(reader);
    loop {
        match next(&mut b.events, STATE_TIMEOUT).expect("an event") {
            Event::StateDiscarded => break,
            Event::Message(m) => panic!("{m:?} is in the state"),
            _ => {}
        }
    }
}

#[test]
fn error_names_provider_that_ignores_the_request() {
    let members = cluster(&config(Kind::InProcess), 2);
    let [mut a, b]: [Member; 2] = members.try_into().expect("two");
    let alone = |ev: &Event| matches!(ev, Event::View(v) if v.members().len() == 1);
    let ignores =
        thread::spawn(
            move || while next(&mut a.events, STATE_TIMEOUT).is_some_and(|ev| !alone(&ev)) {},
        );
    let failed =
        block_on(b.ch.fetch_state(None, STATE_TIMEOUT)).expect_err("no member provides a state");
    let StateError::NoProvider { tried, .. } = &failed else { panic!("{failed}") };
    assert_eq!(tried[0].name, "A");
    assert!(failed.to_string().contains("A: its application did not respond"), "{failed}");
    drop(b);
    ignores.join().expect("the reader finishes");
}

#[test]
fn state_fetch_times_out() {
    let members = cluster(&config(Kind::InProcess), 2);
    let result = block_on(members[1].ch.fetch_state(None, Duration::from_millis(200)));
    let failed = result.expect_err("A does not read its events");
    assert!(failed.to_string().contains("A: no response"), "{failed}");
}

#[test]
fn state_fetch_fails_when_the_channel_closes() {
    let mut members = cluster(&config(Kind::InProcess), 2);
    let b = members.remove(1);
    let ch = b.ch.clone();
    let requester = thread::spawn(move || block_on(ch.fetch_state(None, STATE_TIMEOUT)));
    block_on(b.ch.close()).expect("left");
    assert_eq!(requester.join().expect("the thread finishes"), Err(StateError::Closed));
}
