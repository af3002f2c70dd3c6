//! Features that only one side has, in a mixed group: rgroups' topics, locks, counters and maps,
//! and JGroups' FORK. Their messages must never reach the other side's application.

use crate::peer::{Peer, TIMEOUT};
use crate::report::warnings;
use crate::test_group::TestGroup;
use rgroups::topic::TopicError;
use rgroups::{
    AckOptions, Channel, ChannelBuilder, Config, CoordinationErrorKind, Message, SyncLevel,
    block_on,
};
use std::time::Duration;

fn builder(world: &TestGroup, name: &str) -> ChannelBuilder {
    Channel::builder(Config::from_xml(&world.plan("")).expect("JGroups' file")).name(name)
}

fn java(world: &TestGroup) -> Peer {
    let java = world.java("J");
    java.expect_line("^joined");
    java
}

/// Requires that the Java application has received nothing from `senders` so far, and that JGroups
/// has logged no error.
fn assert_undisturbed(java: Peer, senders: &[Channel]) {
    // Each marker arrives after everything that its sender has sent in the same way.
    let mut markers = Vec::new();
    for sender in senders {
        let address = sender.view().members().iter().copied().find(|m| !m.is_rgroups());
        let unicast = Message::unicast(address.expect("the Java member"), "marker");
        for (kind, message) in [("multicast", Message::multicast("marker")), ("unicast", unicast)] {
            block_on(sender.send(message)).expect("the channel is open");
            let marker = format!("{kind} {} marker", sender.name());
            java.expect_line(&format!("^{marker}$"));
            markers.push(marker);
        }
    }
    // Long messages are not printed, but appear in the tally.
    java.request("tally");
    let mut received = java.lines();
    received.retain(|line| ["multicast", "unicast", "tally"].iter().any(|k| line.starts_with(k)));
    assert_eq!(received, markers);
    warnings(&[java]);
}

#[test]
#[ignore = "needs JGroups"]
fn direct_topic_works_beside_a_java_member_which_receives_none_of_it() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let java = java(&world);
        let config = Config::from_xml(&world.plan("<RSVP/>")).expect("JGroups' file");
        let builder = |name| Channel::builder(config.clone()).name(name);
        let publisher = block_on(builder("P").join(&world.cluster)).expect("joins");
        let mut joiner = builder("S");
        let mut news = joiner.subscribe::<String>("news");
        let subscriber = block_on(joiner.join(&world.cluster)).expect("joins");
        java.expect_line("^view 2 J,P,S$");
        let topic = publisher.topic::<String>("news");
        for len in [1, 200_000] {
            let options = AckOptions::default().with_level(SyncLevel::OnContiguous);
            let outcome = block_on(topic.publish_and_wait_with(&"x".repeat(len), options)).unwrap();
            assert!(outcome.is_success(), "{outcome:?}");
            assert_eq!(outcome.acknowledged, [subscriber.address()]);
            assert!(outcome.not_subscribed.contains(&publisher.view().members()[0]));
            assert_eq!(block_on(news.next()).unwrap().into_message().unwrap().value.len(), len);
        }
        assert_undisturbed(java, &[publisher, subscriber]);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn publishing_to_a_broadcast_topic_fails_and_names_the_java_member() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let java = java(&world);
        let builder = builder(&world, "R").broadcast("news");
        let channel = block_on(builder.join(&world.cluster)).expect("joins");
        java.expect_line("^view 1 J,R$");
        let error = block_on(channel.topic::<u32>("news").publish(&7)).unwrap_err();
        let coordinator = channel.view().members()[0];
        assert!(
            matches!(error, TopicError::JGroupsMember { member, .. } if member == coordinator),
            "{error:?}"
        );
        assert!(error.to_string().contains(": J is a JGroups member"), "{error}");
        assert_undisturbed(java, &[channel]);
    }
}

/// Passes a lock between `a` and `b`, and makes each see the other's updates. `round` counts the
/// calls from 1. Returns the last fencing token, which must exceed `previous_token`.
async fn coordinate(a: &Channel, b: &Channel, round: i64, previous_token: u64) -> u64 {
    let first = a.lock("deploy").try_lock(TIMEOUT).await.expect("the lock is free");
    let refusal = b.lock("deploy").try_lock(Duration::ZERO).await.expect_err("the lock is held");
    assert_eq!(refusal.kind(), &CoordinationErrorKind::Held);
    let first_token = first.token();
    first.unlock().await.expect("the lock is still held");
    let second = b.lock("deploy").try_lock(TIMEOUT).await.expect("the lock was released");
    let token = second.token();
    second.unlock().await.expect("the lock is still held");
    assert!(previous_token < first_token && first_token < token);

    assert_eq!(a.counter("orders").increment().await, Ok(2 * round - 1));
    assert_eq!(b.counter("orders").increment().await, Ok(2 * round));

    // The value is fragmented.
    let value = |round: i64| round.to_string().repeat(100_000);
    let map = |channel: &Channel| channel.map::<u8, String>("stock");
    let previous = map(a).put(0, value(round)).await.expect("a quorum");
    assert!(previous == (round > 1).then(|| value(round - 1)), "the previous value is wrong");
    assert!(map(b).get(&0).await == Ok(Some(value(round))), "the new value is wrong");
    token
}

#[test]
#[ignore = "needs JGroups"]
fn rust_voters_coordinate_without_disturbing_a_java_member() {
    for (transport, is_java_coordinator) in
        [("udp", true), ("udp", false), ("tcp", true), ("tcp", false)]
    {
        let world = TestGroup::new(transport);
        let voter = |name| {
            let builder = builder(&world, name).voters(3);
            block_on(builder.join(&world.cluster)).expect("joins")
        };
        let early_java = is_java_coordinator.then(|| java(&world));
        let r = voter("R");
        let java = early_java.unwrap_or_else(|| java(&world));
        let (s, t) = (voter("S"), voter("T"));
        java.expect_any(if is_java_coordinator { " J,R,S,T$" } else { " R,J,S,T$" }, TIMEOUT);
        let token = block_on(coordinate(&r, &t, 1, 0));
        let status = t.store_status().expect("a replica");
        let mut voters: Vec<&str> = status.voters.iter().map(|voter| voter.name.as_str()).collect();
        voters.sort_unstable();
        assert_eq!(voters, ["R", "S", "T"]);

        // After R has left, the Java member is the coordinator in any case.
        block_on(r.close()).expect("leaves");
        java.expect_line(" J,S,T$");
        block_on(coordinate(&t, &s, 2, token));
        assert_eq!(s.store_status().expect("a replica").id, status.id);
        assert_undisturbed(java, &[s, t]);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn messages_of_a_java_fork_channel_do_not_reach_the_application() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let java = world.java_with("J", "<FORK/>", "50s");
        java.expect_line("^joined");
        let rust = world.rust("R", 1);
        java.expect_line("^view 1 J,R$");
        java.request("fork R hidden");
        java.request("mcast plain");
        rust.expect_line("^multicast J plain$");
        java.request("ucast R plain");
        rust.expect_line("^unicast J plain$");
        assert!(!rust.prints("hidden", Duration::ZERO), "{:?}", rust.lines());
        rust.send_line("counter absent_protocol");
        rust.expect_line("^counter 2$");
        let warning = rust.expect_any("RG0444", TIMEOUT);
        assert!(warning.contains("FORK"), "{warning}");
    }
}
