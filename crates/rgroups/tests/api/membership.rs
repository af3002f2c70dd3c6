//! Member metadata, incompatible stacks, and messages of protocols that a member lacks.

use crate::common::{
    Kind, Member, TIMEOUT, await_view, cluster, config, join, message, number, numbered,
};
use rgroups::protocol::{Cx, Flow, Interests, ProtId, Protocol, ProtocolConfig, Spec, Traffic};
use rgroups::{
    AckOptions, Address, Channel, Config, ConnectError, Diagnose, Message, MetadataError, View,
    block_on,
};
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_wire::Header;
use rgroups_wire::header::{ForkHeader, RsvpHeader, RsvpKind};

fn join_with_zone(config: &Config, zone: &str) -> Member {
    let builder = Channel::builder(config.clone()).metadata("zone", zone).metadata("empty", "");
    let (ch, events) = block_on(builder.connect("test")).expect("joins");
    Member { ch, events }
}

fn with_layer(config: &Config, layer: ProtocolConfig) -> Config {
    let mut plan = config.plan().clone();
    plan.protocols.push(layer);
    Config::from_plan(plan)
}

fn with_sequencer(config: &Config) -> Config {
    Config::from_plan(config.plan().clone().insert_below("FRAG2", SequencerConfig::default()))
}

fn join_error(config: Config) -> ConnectError {
    block_on(Channel::builder(config).connect("demo")).expect_err("the join fails")
}

#[test]
fn view_event_shows_the_metadata_of_all_members() {
    for kind in [Kind::Udp, Kind::Tcp] {
        let config = config(kind);
        let mut members =
            [join_with_zone(&config, "a"), join(&config, "B"), join_with_zone(&config, "ç")];
        let [a, b, c] = [0, 1, 2].map(|i| members[i].ch.address());
        for member in &mut members {
            let view = await_view(member, |v| v.members().len() == 3);
            assert_eq!([a, b, c].map(|m| view.metadata(m, "zone")), [Some("a"), None, Some("ç")]);
            assert_eq!(view.metadata_of(a).collect::<Vec<_>>(), [("empty", ""), ("zone", "a")]);
            assert_eq!(view.metadata_of(b).count(), 0);
        }
    }
}

#[test]
fn invalid_metadata_fails_the_connect() {
    let error = |key: &str, value: &str| {
        let builder = Channel::builder(config(Kind::InProcess)).metadata(key, value);
        block_on(builder.connect("test")).expect_err("the entry is invalid")
    };
    let reserved = error("rgroups.x", "");
    assert!(matches!(reserved, ConnectError::Metadata { reason: MetadataError::ReservedKey, .. }));
    assert_eq!(
        error("url", &"x".repeat(256)).to_string(),
        "invalid metadata entry \"url\": the value has 256 bytes, expected at most 255"
    );
}

#[test]
fn view_round_trips_through_serde() {
    let view = join_with_zone(&config(Kind::InProcess), "a").ch.view();
    let json = serde_json::to_string(&view).unwrap();
    let copy: View = serde_json::from_str(&json).unwrap();
    assert_eq!((&copy, copy.metadata(view.coordinator(), "zone")), (&view, Some("a")));

    let text = "\"00000000-0000-0001-0000-00000000000a\"";
    let address = Address::from_bits(1 << 64 | 10);
    assert_eq!(serde_json::to_string(&address).unwrap(), text);
    assert_eq!(serde_json::from_str::<Address>(text).unwrap(), address);
    assert!(serde_json::from_str::<Address>("\"a\"").is_err());
    let parse = |members: &str| {
        let id = format!(r#"{{"creator":{text},"id":1}}"#);
        serde_json::from_str::<View>(&format!(r#"{{"id":{id},"members":[{members}]}}"#))
    };
    assert!(parse(text).is_ok());
    assert!(parse("").is_err() && parse(&format!("{text},{text}")).is_err());
}

#[test]
fn incompatible_stack_fails_the_join() {
    for kind in [Kind::Udp, Kind::Tcp] {
        let plain = config(kind);
        let ordered = with_sequencer(&plain);
        let (group, _events) = block_on(Channel::builder(ordered).connect("demo")).unwrap();
        let error = join_error(plain);
        assert!(matches!(error, ConnectError::StackMismatch { .. }));
        assert_eq!(error.code(), "RG0311");
        assert_eq!(
            error.to_string(),
            "failed to join cluster \"demo\": the group runs SEQUENCER, but this member does not"
        );
        assert_eq!(group.view().id().id, 0);
    }
}

/// A custom protocol with a header id.
#[derive(Debug)]
struct Audit;

impl Protocol for Audit {
    fn spec(&self) -> Spec {
        Spec { id: Some(ProtId(950)), ..Spec::new("AUDIT") }
    }
}

#[test]
fn custom_protocol_is_part_of_the_signature() {
    let plain = config(Kind::InProcess);
    let audited = with_layer(&plain, ProtocolConfig::custom("AUDIT", || Audit));
    let (group, _events) = block_on(Channel::builder(audited).connect("demo")).unwrap();
    let error = join_error(plain).to_string();
    assert!(error.ends_with("the group runs AUDIT, but this member does not"), "{error}");
    assert_eq!(group.view().metadata_of(group.address()).count(), 0);
}

/// The message numbers to which [`Stamp`] adds a header.
const COUNTER: u32 = 1;
const JAVA_FORK: u32 = 2;
const RSVP: u32 = 3;

/// Adds the header of another protocol to a message, as a JGroups member with that protocol would.
#[derive(Debug)]
struct Stamp;

impl Protocol for Stamp {
    fn spec(&self) -> Spec {
        let interests = Interests { down: Traffic::Both, ..Interests::default() };
        Spec { interests, ..Spec::new("STAMP") }
    }

    fn down(&mut self, msg: &mut rgroups_core::Message, _cx: &mut Cx<'_>) -> Flow {
        let fork = |stack: &str| {
            Header::Fork(Box::new(ForkHeader { stack: Some(stack.into()), channel: None }))
        };
        let head = msg.body.as_bytes().and_then(|bytes| bytes.first_chunk().copied());
        let (id, header) = match head.map(u32::from_be_bytes) {
            Some(COUNTER) => (ProtId::COUNTER, Header::Counter),
            Some(JAVA_FORK) => (ProtId::FORK, fork("cache")),
            Some(RSVP) => {
                (ProtId::RSVP, Header::Rsvp(RsvpHeader { kind: RsvpKind::Request, id: 1 }))
            }
            _ => return Flow::Pass,
        };
        msg.headers.put(id, header);
        Flow::Pass
    }
}

fn stamped(config: &Config) -> Config {
    with_layer(config, ProtocolConfig::custom("STAMP", || Stamp))
}

#[test]
fn messages_of_absent_protocols_are_dropped_and_return_their_credit() {
    let base = Config::from_plan(config(Kind::InProcess).plan().clone().without("RSVP"))
        .set("MFC", "max_credits", "200000")
        .unwrap();
    let ordered = with_sequencer(&base);
    for config in [base, ordered] {
        let mut members = cluster(&stamped(&config), 2);
        // The large messages are fragmented, and together exceed the sender's credit.
        for len in [10, 150_000, 150_000] {
            for n in [COUNTER, JAVA_FORK, 0] {
                block_on(members[1].ch.send(Message::multicast(numbered(n, len)))).unwrap();
            }
            members.iter_mut().for_each(|m| assert_eq!(number(&message(m)).1, 0));
        }
        // Neither of these messages is counted as dropped.
        block_on(members[1].ch.topic::<u8>("t").publish(&1)).unwrap();
        block_on(members[1].ch.send(Message::multicast(numbered(RSVP, 10)))).unwrap();
        while number(&message(&mut members[0])).1 != RSVP {}
        let counters = block_on(members[0].ch.inspect()).unwrap().counters;
        assert!(
            counters.contains(&("DROPPED".into(), "absent_protocol".into(), 6)),
            "{counters:?}"
        );
        members.into_iter().for_each(|m| block_on(m.ch.close()).unwrap());
    }
}

#[test]
fn dropped_control_message_does_not_fail_a_synchronous_send() {
    let mut members = cluster(&stamped(&config(Kind::InProcess)), 2);
    let (sender, to) = (members[1].ch.clone(), members[0].ch.address());
    let sending = std::thread::spawn(move || {
        block_on(sender.send(Message::unicast(to, numbered(COUNTER, 10)))).expect("sent");
        let options = AckOptions::default().with_timeout(TIMEOUT);
        block_on(sender.send_and_wait(Message::unicast(to, numbered(0, 10)), options))
    });
    assert_eq!(number(&message(&mut members[0])).1, 0);
    while !sending.is_finished() {
        crate::common::next(&mut members[0].events, std::time::Duration::from_millis(5));
    }
    let outcome = sending.join().unwrap();
    assert!(outcome.as_ref().is_ok_and(rgroups::SyncOutcome::is_success), "{outcome:?}");
}
