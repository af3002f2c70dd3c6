//! Synchronous sends between Java and Rust members.
//!
//! Members without RSVP must appear in `by_stability` once STABLE or the reliable layer has
//! confirmed receipt.

use crate::peer::Peer;
use crate::test_group::TestGroup;
use rgroups::{AckOptions, Channel, Config, Flags, Message, SyncEnd, SyncLevel, block_on};
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
/// JGroups' RSVP with a short timeout that throws an exception.
const RSVP: &str = "<RSVP timeout='3000' throw_exception_on_timeout='true'/>";

/// Starts a Java member and two `rgroups chat` members.
fn start_three_members(world: &TestGroup) -> (Peer, Peer, Peer) {
    let java = world.java_with("J", RSVP, "50s");
    java.expect_line("^joined");
    let first = world.chat("R");
    java.expect_line("^view 1 J,R");
    let second = world.chat("S");
    java.expect_line("^view 2 J,R,S");
    second.expect_line("[J, R, S]");
    (java, first, second)
}

#[test]
#[ignore = "needs JGroups"]
fn java_sender_is_acknowledged_by_rust_members() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let (java, first, second) = start_three_members(&world);
        java.send_line("rsvp surely");
        java.expect_within("^done rsvp surely", SECOND * 3);
        first.expect_line("[J] surely");
        second.expect_line("[J] surely");
    }
}

#[test]
#[ignore = "needs JGroups"]
fn java_sender_times_out_on_a_paused_rust_member() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let (java, _first, second) = start_three_members(&world);
        second.signal("-STOP");
        let began = Instant::now();
        java.send_line("rsvp hardly");
        java.expect_line("TimeoutException");
        assert!(began.elapsed() >= SECOND * 3);
        second.signal("-CONT");
    }
}

/// Connects an in-process Rust member to the group of `java`.
fn rust_member(world: &TestGroup, java: &Peer) -> Channel {
    rust_member_with(Config::udp(), world, java)
}

fn rust_member_with(config: Config, world: &TestGroup, java: &Peer) -> Channel {
    let config = config
        .set("UDP", "bind_addr", "127.0.0.1")
        .and_then(|c| c.set("UDP", "mcast_port", &world.port.to_string()))
        .and_then(|c| c.set("STABLE", "desired_avg_gossip", "1s"))
        .expect("settings of this stack");
    let builder = Channel::builder(config).name("R");
    let (channel, mut events) = block_on(builder.connect(&world.cluster)).expect("joins");
    // Messages are consumed only while the events are read.
    std::thread::spawn(move || while block_on(events.next()).is_some() {});
    java.expect_line("^view 1 J,R");
    channel
}

fn wait(channel: &Channel, level: SyncLevel, seconds: u32) -> rgroups::SyncOutcome {
    let sync = AckOptions::default().with_level(level).with_timeout(SECOND * seconds);
    block_on(channel.send_and_wait(Message::multicast("sure"), sync)).expect("the channel is open")
}

#[test]
#[ignore = "needs JGroups"]
fn rust_sender_is_acknowledged_by_java_at_every_level() {
    acknowledge_at_every_level("5.5");
}

#[test]
#[ignore = "needs JGroups 5.3 and 5.4"]
fn older_java_members_ignore_the_envelope() {
    acknowledge_at_every_level("5.3");
    acknowledge_at_every_level("5.4");
}

/// Each request has an envelope beside JGroups' header.
fn acknowledge_at_every_level(version: &'static str) {
    let world = TestGroup::of_version("udp", version);
    let java = world.java_with("J", RSVP, "50s");
    java.expect_line("^joined");
    let config = Config::udp().set("UDP", "wire_version", version).expect("a supported version");
    let channel = rust_member_with(config, &world, &java);
    for level in [SyncLevel::OnReceive, SyncLevel::OnContiguous, SyncLevel::OnDeliver] {
        let outcome = wait(&channel, level, 30);
        assert_eq!((outcome.end, outcome.acknowledged.len()), (SyncEnd::Complete, 2));
        assert!(outcome.by_stability.is_empty(), "the Java member has RSVP");
        java.expect_line("^multicast R sure");
    }
    crate::report::warnings(&[java]);
}

#[test]
#[ignore = "needs JGroups"]
fn rust_sender_times_out_on_a_paused_java_member() {
    let world = TestGroup::new("udp");
    let java = world.java_with("J", RSVP, "50s");
    java.expect_line("^joined");
    let channel = rust_member(&world, &java);
    java.signal("-STOP");
    let outcome = wait(&channel, SyncLevel::OnReceive, 2);
    let java_member = channel.view().members()[0];
    assert_eq!((outcome.end, outcome.missing), (SyncEnd::TimedOut, vec![java_member]));
    java.signal("-CONT");
}

#[test]
#[ignore = "needs JGroups"]
fn stability_stands_in_for_a_java_member_without_rsvp() {
    let world = TestGroup::new("udp");
    let java = world.java_with("J", "", "1s");
    java.expect_line("^joined");
    let channel = rust_member(&world, &java);
    let java_member = channel.view().members()[0];
    let outcome = wait(&channel, SyncLevel::OnContiguous, 60);
    assert_eq!((outcome.end, outcome.by_stability), (SyncEnd::Complete, vec![java_member]));
    let outcome = wait(&channel, SyncLevel::OnDeliver, 3);
    assert_eq!((outcome.end, outcome.missing), (SyncEnd::TimedOut, vec![java_member]));
    let flushed = block_on(channel.flush(Some(SECOND * 60))).expect("the channel is open");
    assert_eq!((flushed.end, flushed.by_stability), (SyncEnd::Complete, vec![java_member]));
    let to_java = Message::unicast(java_member, "you");
    let sync = AckOptions::default().with_level(SyncLevel::OnContiguous).with_timeout(SECOND * 30);
    let outcome = block_on(channel.send_and_wait(to_java, sync)).expect("the channel is open");
    assert_eq!((outcome.end, outcome.by_stability), (SyncEnd::Complete, vec![java_member]));
}

/// Under total order, a sender has two streams of multicasts: ordered and unordered. Once it has
/// used both, its synchronous multicasts carry an extra header that states how far it has sent in
/// each stream. A Java member must ignore that header.
#[test]
#[ignore = "needs JGroups"]
fn a_java_member_ignores_stream_positions_under_total_order() {
    let world = TestGroup::new("udp");
    let java = world.java_with("J", &format!("<SEQUENCER/>{RSVP}"), "50s");
    java.expect_line("^joined");
    let channel = rust_member_with(Config::udp().with_total_order().expect("valid"), &world, &java);
    for (text, flags) in [("unordered", Flags::OOB), ("ordered", Flags::empty())] {
        let sync = AckOptions::default().with_timeout(SECOND * 30);
        let outcome =
            block_on(channel.send_and_wait(Message::multicast(text).with_flags(flags), sync));
        assert!(outcome.expect("the channel is open").is_success());
        java.expect_line(&format!("^multicast R {text}"));
    }
}
