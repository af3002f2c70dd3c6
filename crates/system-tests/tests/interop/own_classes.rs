//! Messages whose headers and payloads have classes of the Java application (`OwnClasses.java`).

use crate::peer::{Peer, TIMEOUT};
use crate::test_group::TestGroup;
use rgroups::streamable::{Class, Decoder};
use rgroups::{Channel, Config, Diagnose, Event, Events, Message, ObjectValue, Payload, block_on};
use std::time::{Duration, Instant};

const ORDER: &str = "OwnClasses$Order";
const TRACE: i16 = 1900;
const DECODERS: &[Decoder] = &[
    Decoder::magic(TRACE, |r| r.i32("number").map(drop)),
    Decoder::named(ORDER, |r| {
        r.i32("number")?;
        r.counted("note").map(drop)
    }),
];

fn rust(world: &TestGroup, xml: &str, decoders: &'static [Decoder]) -> (Channel, Events) {
    let builder = Channel::builder(Config::from_xml(xml).expect("a valid stack"));
    block_on(builder.decoders(decoders).connect(&world.cluster)).expect("the member joins")
}

fn java(world: &TestGroup, xml: &str, view_size: usize) -> Peer {
    let java = world.java_with_xml("OwnClasses", "J", xml);
    java.expect_line(&format!("^joined {view_size}$"));
    java
}

/// Returns the next event that concerns a message.
fn next(events: &mut Events) -> Event {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match events.try_next() {
            Some(
                event @ (Event::Message(_) | Event::MessageSkipped { .. } | Event::Evicted(_)),
            ) => return event,
            Some(_) => {}
            None => std::thread::sleep(Duration::from_millis(1)),
        }
        assert!(Instant::now() < deadline, "timed out waiting for a message");
    }
}

fn number_of(message: &Message) -> u32 {
    match message.payload() {
        Payload::Object(ObjectValue::Streamable(order)) => {
            u32::from_be_bytes(*order.bytes().first_chunk().expect("a number"))
        }
        Payload::Parts(parts) => number_of(&parts[0]),
        _ => message.text().and_then(|text| text.trim().parse().ok()).expect("a number"),
    }
}

/// Checks that each message of the command is delivered or reported, in order.
fn expect_all(events: &mut Events, count: u32, kinds: &str, has_decoders: bool) {
    for (number, kind) in (0..count).zip(kinds.split(' ').cycle()) {
        let has_header = ["header", "both", "large"].contains(&kind);
        let is_readable = has_decoders || kind == "plain";
        match next(events) {
            Event::Message(message) if is_readable => {
                assert_eq!(number_of(&message), number);
                let header = message.java_header(TRACE).map(|header| header.to_vec());
                assert_eq!(header, has_header.then(|| number.to_be_bytes().to_vec()));
            }
            Event::MessageSkipped { class, .. } if !is_readable => {
                let expected =
                    if has_header { Class::Magic(TRACE) } else { Class::Name(ORDER.into()) };
                assert_eq!(class, expected, "message {number}");
            }
            other => panic!("message {number} ({kind}): {other:?}"),
        }
    }
    events.ack();
}

#[test]
#[ignore = "needs JGroups"]
fn own_classes_are_decoded_or_skipped_and_never_block_their_sender() {
    let encrypt = format!(
        "<SYM_ENCRYPT keystore_name='{}/../security/testdata/aes.p12' keystore_type='PKCS12' \
         store_password='store-secret' alias='mykey'/><BARRIER/>",
        env!("CARGO_MANIFEST_DIR")
    );
    for (transport, pattern, replacement) in [
        ("udp", "", ""),
        ("tcp", "", ""),
        ("udp", "<FRAG2", "<SEQUENCER/><FRAG4"),
        ("tcp", "<FRAG2", "<COMPRESS/><FRAG2"),
        ("tcp", "<BARRIER/>", &encrypt),
    ] {
        println!("{transport} {replacement}");
        let world = TestGroup::new(transport);
        let xml = world.plan("").replace(pattern, replacement);
        let (_skipping, mut skipped) = rust(&world, &xml, &[]);
        let (_decoding, mut decoded) = rust(&world, &xml, DECODERS);
        let java = java(&world, &xml, 3);
        // The skipped messages of each command exceed the sender's credit.
        for (count, kinds) in
            [(10_000, "object plain header object object both composite"), (80, "large plain")]
        {
            java.send_line(&format!("{count} {kinds}"));
            std::thread::scope(|scope| {
                scope.spawn(|| expect_all(&mut skipped, count, kinds, false));
                expect_all(&mut decoded, count, kinds, true);
            });
        }
    }
}

#[test]
#[ignore = "needs JGroups"]
fn skipped_message_is_not_acknowledged() {
    for decoders in [&[], DECODERS] {
        let world = TestGroup::new("tcp");
        let xml = world.plan("<RSVP timeout='3s' resend_interval='500'/>");
        let (_channel, mut events) = rust(&world, &xml, decoders);
        let java = java(&world, &xml, 2);
        java.send_line("1 synchronous");
        expect_all(&mut events, 1, "synchronous", !decoders.is_empty());
        java.expect_line("^done");
        assert_eq!(java.prints("^failed", Duration::ZERO), decoders.is_empty());
    }
}

#[test]
#[ignore = "needs JGroups"]
fn member_leaves_if_it_can_neither_decode_nor_skip() {
    const WRONG: &[Decoder] = &[Decoder::named(ORDER, |r| r.i32("number").map(drop))];
    for (decoders, kind) in [(WRONG, "object"), (&[], "ambiguous")] {
        let world = TestGroup::new("tcp");
        // Only a leave removes the member in time.
        let mut xml = world.plan("");
        let detectors = xml.find("<FD_SOCK2").unwrap()..xml.find("<VERIFY").unwrap();
        xml.replace_range(detectors, "<FD_ALL3 timeout='300s'/>");
        let java = java(&world, &xml, 1);
        let (_channel, mut events) = rust(&world, &xml, decoders);
        java.send_line(&format!("20000 {kind} plain"));
        let evicted = loop {
            if let Event::Evicted(evicted) = next(&mut events) {
                break evicted;
            }
        };
        assert_eq!(evicted.code(), "RG0452");
        assert!(evicted.to_string().contains(ORDER), "{evicted}");
        java.expect_line("^done");
    }
}

#[test]
#[ignore = "needs JGroups"]
fn batch_after_an_ambiguous_object_is_retransmitted() {
    let world = TestGroup::new("udp");
    let xml = world.plan("");
    let (_channel, mut events) = rust(&world, &xml, &[]);
    let java = java(&world, &xml, 2);
    let kinds = format!("{}ambiguous", "plain ".repeat(999));
    java.send_line(&format!("1999 {kinds}"));
    expect_all(&mut events, 1999, &kinds, false);
}
