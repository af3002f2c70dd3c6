//! Packets with the classes of a Java application.

use crate::common::foreign_vectors;
use bytes::Bytes;
use rgroups_wire::foreign::{Class, Decoder, ForeignHeader, Streamable};
use rgroups_wire::header::NakAckHeader;
use rgroups_wire::{
    Address, Body, Encode, Frame, FrameWriter, Header, Message, Object, ProtId, Uuid,
};

const SENDER: Uuid = Uuid::new(1, 2);
const DECODERS: &[Decoder] = &[
    Decoder::magic(1900, |r| r.i32("trace").map(drop)),
    Decoder::named("Order", |r| r.take(16, "quantity and price").map(drop)),
];

fn numbered(seqno: i64, message: Message) -> Message {
    message.with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::Msg(seqno)))
}

fn order(bytes: &[u8]) -> Message {
    Message::multicast(Body::object(Object::Foreign(Streamable::named("Order", bytes))))
}

fn list(messages: &[Message]) -> Bytes {
    let src = Address::from(SENDER);
    let mut packet = Vec::new();
    FrameWriter::new(None, &src, b"demo")
        .with_transport_headers()
        .encode_list(messages, &mut packet);
    packet.into()
}

#[test]
fn golden_packets_decode_with_and_without_decoders() {
    let vectors = foreign_vectors();
    let order = Some(Class::Name("Order".into()));
    let trace = Some(Class::Magic(1900));
    for (decoders, classes) in [
        (&[][..], [&order, &None, &trace, &order, &trace, &None]),
        (&DECODERS[..1], [&order, &None, &None, &order, &order, &None]),
        (DECODERS, [&None; 6]),
    ] {
        let frame = Frame::recover(vectors[0].bytes.clone(), decoders, &mut Default::default())
            .unwrap()
            .frame;
        let messages = frame.messages();
        assert!(messages.iter().map(Message::unknown_class).eq(classes.map(Clone::clone)));
        assert_eq!(messages[0].length(), 26, "the credit that JGroups has charged");
        assert_eq!(messages[5].body, Body::bytes("six"));
        assert_eq!(list(messages), vectors[0].bytes);

        let single = Frame::recover(vectors[1].bytes.clone(), decoders, &mut Default::default())
            .unwrap()
            .frame;
        assert_eq!(single.messages()[0].body, messages[4].body);
        assert_eq!(single.to_bytes(), vectors[1].bytes);
    }
}

#[test]
fn wrong_decoder_is_named() {
    const WRONG: &[Decoder] = &[Decoder::named("Order", |r| r.take(15, "order").map(drop))];
    for vector in foreign_vectors() {
        let unreadable = Frame::recover(vector.bytes, WRONG, &mut Default::default()).unwrap_err();
        assert_eq!(unreadable.cause, Some((SENDER, Class::Name("Order".into()))));
    }
}

#[test]
fn object_cannot_pose_as_a_message() {
    let forged =
        list(&[numbered(2, Message::multicast(Body::bytes("forged"))), numbered(3, order(b""))]);
    let messages = [numbered(1, order(&forged)), numbered(2, order(b"")), numbered(3, order(b""))];
    let recovered = Frame::recover(list(&messages), &[], &mut Default::default()).unwrap();
    assert_eq!(recovered.truncated_by, Some(Class::Name("Order".into())));
    assert_eq!(recovered.frame.messages().len(), 1);
}

/// A deterministic generator (xorshift64).
struct Rng(u64);

impl Rng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % n
    }

    /// Returns fields as a Java class writes them. Small numbers resemble the start of a message.
    fn fields(&mut self, max: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        for _ in 0..self.below(max) {
            let limit = [5, 300, u64::MAX][self.below(3) as usize];
            let width = 1 << self.below(4);
            bytes.extend(&self.below(limit).to_be_bytes()[8 - width..]);
        }
        bytes
    }
}

#[test]
fn random_lists_lose_and_alter_no_readable_message() {
    const LISTS: i64 = 5_000;
    let mut rng = Rng(0x5eed);
    let mut seen = Default::default();
    let mut truncated = 0;
    for round in 0..LISTS {
        let max_headers = round as u64 % 4;
        let mut sent = Vec::new();
        for seqno in round * 20..(round + 1) * 20 {
            let mut message = match rng.below(8) {
                0..3 => Message::multicast(Body::bytes(rng.fields(20))),
                3 => Message::multicast(Body::User(40, rng.fields(20).into())),
                _ => order(&rng.fields(20)),
            };
            for magic in 1900..1900 + rng.below(max_headers + 1) as i16 {
                let header =
                    ForeignHeader { magic, bytes: rng.fields(4).into(), is_inferred: true };
                message.headers.put(ProtId(magic), Header::Foreign(header.into()));
            }
            sent.push(numbered(seqno, message));
        }
        let recovered = Frame::recover(list(&sent), &[], &mut seen)
            .unwrap_or_else(|e| panic!("{round}: {e:?}"));
        let received = recovered.frame.messages();
        assert_eq!(recovered.truncated_by.is_none(), received.len() == sent.len());
        truncated += i64::from(recovered.truncated_by.is_some());
        for (sent, received) in sent.iter().zip(received) {
            assert_eq!(
                received.headers.get(ProtId::NAKACK2),
                sent.headers.get(ProtId::NAKACK2),
                "{sent:?} became {received:?}"
            );
            if sent.unknown_class().is_none() && sent.body.as_bytes().is_some() {
                assert_eq!(received.unknown_class(), None, "{round}: {sent:?}");
            }
            if received.unknown_class().is_none() {
                assert_eq!(sent.unknown_class(), None, "{round}: {sent:?}");
                assert_eq!((&received.body, received.flags), (&sent.body, sent.flags), "{round}");
            }
        }
    }
    assert!(truncated < LISTS / 100, "{truncated} lists need a retransmission");
}
