//! State transfer with STATE and STATE_SOCK between Java and Rust members, in both directions.

use crate::member::{single_payload_summary, test_payload};
use crate::peer::{Peer, TIMEOUT};
use crate::test_group::TestGroup;
use rgroups::{
    Address, Channel, Config, Event, Events, StatePart, StateReader, StateResponder, block_on,
};
use std::time::{Duration, Instant};

const SIZE: usize = 9_000_000;

/// Runs `test` for each protocol over each transport.
fn for_each_stack(mut test: impl FnMut(TestGroup)) {
    for transport in ["udp", "tcp"] {
        for state in ["STATE", "STATE_SOCK"] {
            let world = TestGroup::new(transport);
            println!("{state} over {transport}");
            test(world.with_state(state));
        }
    }
}

/// Connects an in-process Rust member that fetches the state when it joins.
fn join_with_state(world: &TestGroup, name: &str) -> (Channel, Events, StateReader) {
    let config = Config::from_xml(&world.plan("")).expect("JGroups' file");
    let builder = Channel::builder(config).name(name);
    block_on(builder.connect_with_state_stream(&world.cluster, TIMEOUT)).expect("joins")
}

fn read(reader: &mut StateReader) -> (Option<Address>, Vec<u8>) {
    let mut state = Vec::new();
    while let Some(part) = block_on(reader.next()).expect("a state") {
        match part {
            StatePart::Begins(_) => state.clear(),
            StatePart::Bytes(bytes) => state.extend_from_slice(&bytes),
        }
    }
    (reader.provider(), state)
}

fn set_java_state(java: &Peer, size: usize) {
    // The peer may print a view while it generates the state.
    let lines = java.request(&format!("state {size}"));
    let states = lines.iter().filter(|line| line.starts_with("state ")).count();
    assert_eq!(states, 1, "the provider has a state: {lines:?}");
}

#[test]
#[ignore = "needs JGroups"]
fn java_provides_state_to_rust() {
    for_each_stack(|world| {
        let java = world.java("J");
        java.expect_line("^joined");
        set_java_state(&java, SIZE);
        java.send_line("mcast before");
        java.expect_line("^multicast J before");
        // The provider keeps sending during the transfer.
        java.send_line("steady 5 200");
        let (_channel, mut events, mut reader) = join_with_state(&world, "R");
        let (_, state) = read(&mut reader);
        assert!(state == test_payload(0, SIZE, "J", "state"), "{} bytes", state.len());
        java.send_line("steady off");
        java.send_line("mcast after");
        let after = |ev: Event| match ev {
            Event::Message(m) => m.text() == Some("after"),
            _ => false,
        };
        assert!(std::iter::from_fn(|| block_on(events.next())).any(after), "delivery continues");
    });
}

fn on_state_request(mut events: Events, provide: impl Fn(StateResponder) + Send + 'static) {
    std::thread::spawn(move || {
        while let Some(ev) = block_on(events.next()) {
            if let Event::StateRequested(r) = ev {
                provide(r);
            }
        }
    });
}

/// Writes the state in chunks of varying size.
fn provide(r: StateResponder) {
    let state = test_payload(0, SIZE, "R", "state");
    let mut writer = r.stream();
    let (mut rest, mut size) = (&state[..], 1);
    while !rest.is_empty() {
        let (piece, more) = rest.split_at(size.min(rest.len()));
        block_on(writer.write(piece.to_vec())).expect("the requester reads");
        (rest, size) = (more, size * 3 % 100_003);
    }
    block_on(writer.finish()).expect("the transfer completes");
}

#[test]
#[ignore = "needs JGroups"]
fn rust_provides_state_to_java() {
    for_each_stack(|world| {
        let (channel, events, mut reader) = join_with_state(&world, "R");
        assert_eq!(read(&mut reader), (None, Vec::new()), "the first member gets no state");
        on_state_request(events, provide);
        let java = world.java("J");
        java.expect_line("^joined");
        java.send_line("fetch R");
        let expected =
            format!("^state {}$", single_payload_summary(&test_payload(0, SIZE, "R", "state")));
        java.expect_any(&expected, TIMEOUT);
        java.expect_line("^done fetch R");
        let message = rgroups::Message::multicast("after");
        block_on(channel.send(message)).expect("sent");
        java.expect_line("^multicast R after");
    });
}

#[test]
#[ignore = "needs JGroups"]
fn transfer_fails_over_when_java_provider_is_killed() {
    for_each_stack(|world| {
        let first = world.java("J");
        first.expect_line("^joined");
        let second = world.java("K");
        second.expect_line("^view 1 J,K");
        set_java_state(&first, SIZE);
        set_java_state(&second, SIZE);
        let (_channel, _events, mut reader) = join_with_state(&world, "R");
        let begun = block_on(reader.next()).expect("the transfer starts");
        let Some(StatePart::Begins(from)) = begun else { panic!("{begun:?}") };
        assert!(matches!(block_on(reader.next()), Ok(Some(StatePart::Bytes(_)))));
        first.signal("-KILL");
        let killed = Instant::now();
        let (provider, state) = read(&mut reader);
        assert_ne!(provider, Some(from));
        assert!(state == test_payload(0, SIZE, "K", "state"), "{} bytes", state.len());
        assert!(killed.elapsed() < Duration::from_secs(30));
    });
}

#[test]
#[ignore = "needs JGroups"]
fn java_provider_survives_a_cancelled_transfer() {
    for_each_stack(|world| {
        let java = world.java("J");
        java.expect_line("^joined");
        set_java_state(&java, SIZE);
        let (channel, _events, mut reader) = join_with_state(&world, "R");
        assert!(matches!(block_on(reader.next()), Ok(Some(StatePart::Begins(_)))));
        drop(reader);
        let mut again =
            channel.fetch_state_stream(None, TIMEOUT).expect("the second request starts");
        let (_, state) = read(&mut again);
        assert!(state == test_payload(0, SIZE, "J", "state"), "{} bytes", state.len());
    });
}
