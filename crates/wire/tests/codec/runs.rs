//! Tests that a message run encodes like a message list, and that no other packet decodes as a run.
#![allow(clippy::unwrap_used, reason = "the packets are built by the test")]

use bytes::{Bytes, BytesMut};
use rgroups_wire::header::{NakAckHeader, Rtt, TpHeader};
use rgroups_wire::{
    Address, Body, Context, Encode, Flags, Frame, FrameBody, Header, Message, ProtId, RunDest,
    RunFragment, RunStart, Uuid, Version, Wrapped, fuzzing, seqno_header,
};

const FROM: Uuid = Uuid::new(7 << 32, 7);
const DEMO: Bytes = Bytes::from_static(b"demo");

fn start(prot: ProtId, first: i64) -> RunStart {
    RunStart { src: FROM, cluster: DEMO, prot, first, wrapped: false, dest: None, fragment: None }
}

fn payloads(n: usize) -> Vec<Bytes> {
    (0..n).map(|i| Bytes::from(vec![i as u8; 1 + i * 7])).collect()
}

fn message(prot: ProtId, nakack_seqno: i64, payload: Bytes) -> Message {
    let tp = TpHeader { cluster: Some(DEMO), rtt: Rtt::None };
    let m = Message::multicast(Body::bytes(payload))
        .with_header(prot, Header::NakAck(NakAckHeader::Msg(nakack_seqno)))
        .with_header(ProtId::TP, Header::Tp(tp));
    Message { src: Some(FROM.into()), ..m }
}

fn list(prot: ProtId, first: i64, n: usize) -> Vec<Message> {
    let numbered = payloads(n).into_iter().zip(first..);
    numbered.map(|(p, nakack_seqno)| message(prot, nakack_seqno, p)).collect()
}

fn packet(messages: Vec<Message>) -> Bytes {
    let body =
        FrameBody::List { dest: None, src: Some(FROM.into()), cluster: Some(DEMO), messages };
    Frame { version: Version::CURRENT, multicast: true, body }.to_bytes()
}

#[test]
fn run_encoding_matches_message_list() {
    // Cover seqnos around each change of the encoded length, and both header classes.
    for first in [1, 250, 65_530, (1 << 31) - 5, i64::MAX - 30] {
        for prot in [ProtId::NAKACK2, ProtId::NAKACK4] {
            let bytes = packet(list(prot, first, 20));
            let run = start(prot, first);
            let mut written = BytesMut::new();
            run.encode(Context::default(), &payloads(20), &mut written);
            assert_eq!(written, bytes);
            let each = payloads(20).into_iter().zip(first..);
            let length = each.map(|(p, n)| run.listed_len(n, &p)).sum::<usize>();
            assert_eq!(run.list_start_len() + length, bytes.len());
            assert_eq!(
                RunStart::decode(Context::default(), &bytes),
                Some((run, payloads(20).into()))
            );
            fuzzing::frame(&bytes);
        }
    }
}

#[test]
fn unicast_runs_and_runs_of_one_match_the_general_codec() {
    let unicast = Some(RunDest { member: Uuid::new(7, 8), conn_id: 0x1234 });
    for (prot, dest) in
        [(ProtId::NAKACK2, None), (ProtId::UNICAST3, unicast), (ProtId::UNICAST4, unicast)]
    {
        for n in [1, 2, 20] {
            let to = dest.map(|dest| Address::Uuid(dest.member));
            let mut messages = list(prot, 250, n);
            for (m, seqno) in messages.iter_mut().zip(250..) {
                m.dest.clone_from(&to);
                m.headers.put(prot, seqno_header(dest, seqno));
            }
            let (src, cluster) = (Some(FROM.into()), Some(DEMO));
            let body = match n {
                1 => FrameBody::Single(messages.remove(0)),
                _ => FrameBody::List { dest: to, src, cluster, messages },
            };
            let frame = Frame { version: Version::CURRENT, multicast: dest.is_none(), body };
            let (bytes, run) = (frame.to_bytes(), RunStart { dest, ..start(prot, 250) });
            let mut written = BytesMut::new();
            run.encode(Context::default(), &payloads(n), &mut written);
            assert_eq!(written, bytes);
            let each = payloads(n).into_iter().zip(250..).map(|(p, n)| run.listed_len(n, &p));
            assert!(n == 1 || run.list_start_len() + each.sum::<usize>() == bytes.len());
            assert_eq!(
                RunStart::decode(Context::default(), &bytes),
                Some((run, payloads(n).into()))
            );
            // Whatever one changed byte makes of the packet, both decoders agree on it.
            for (at, bit) in (0..bytes.len().min(200)).flat_map(|at| [(at, 1), (at, 2), (at, 0x80)])
            {
                let mut changed = bytes.to_vec();
                changed[at] ^= bit;
                fuzzing::frame(&changed);
            }
        }
    }
}

#[test]
fn fragments_match_the_general_codec() {
    let dest = RunDest { member: Uuid::new(7, 8), conn_id: 0x1234 };
    let payload = Bytes::from_static(b"part");
    for (id, index, total) in [(1, 1, 2), (256, 12, 13), (u32::MAX, 254, 255)] {
        let fragment = RunFragment { id, index, total };
        let message = Message::unicast(dest.member, Body::bytes(payload.clone()))
            .with_flags(Flags::NO_FC)
            .with_header(ProtId::FRAG2, Header::Frag(fragment.header()))
            .with_header(ProtId::UNICAST3, seqno_header(Some(dest), 250))
            .with_header(ProtId::TP, Header::Tp(TpHeader { cluster: Some(DEMO), rtt: Rtt::None }));
        let message = Message { src: Some(FROM.into()), ..message };
        let encode = |body| Frame { version: Version::CURRENT, multicast: false, body }.to_bytes();
        let bytes = encode(FrameBody::Single(message.clone()));
        let as_list = encode(FrameBody::List {
            dest: message.dest.clone(),
            src: message.src.clone(),
            cluster: Some(DEMO),
            messages: vec![message],
        });

        let fragment = Some(fragment);
        let run = RunStart { dest: Some(dest), fragment, ..start(ProtId::UNICAST3, 250) };
        let mut written = BytesMut::new();
        run.encode(Context::default(), std::slice::from_ref(&payload), &mut written);
        assert_eq!(written, bytes);
        assert_eq!(run.list_start_len() + run.listed_len(250, &payload), as_list.len());
        let decoded = RunStart::decode(Context::default(), &bytes);
        assert_eq!(decoded, Some((run, [payload.clone()].into())));
        for at in 0..bytes.len() {
            assert_eq!(
                RunStart::decode(Context::default(), &bytes.slice(..at)),
                None,
                "cut at {at}"
            );
            for bit in 0..8 {
                let mut changed = bytes.to_vec();
                changed[at] ^= 1 << bit;
                fuzzing::frame(&changed);
            }
        }
    }
}

#[test]
fn other_lists_do_not_decode_as_runs() {
    let with = |change: &dyn Fn(&mut Vec<Message>)| {
        let mut messages = list(ProtId::NAKACK2, 10, 5);
        change(&mut messages);
        packet(messages)
    };
    let foreign = TpHeader { cluster: Some(Bytes::from_static(b"else")), rtt: Rtt::None };
    let probe = TpHeader { cluster: Some(DEMO), rtt: Rtt::Request(1) };
    let tp = |h: &TpHeader| Header::Tp(h.clone());
    let retransmitted = Header::NakAck(NakAckHeader::XmitRsp(12));
    let others: [(&str, Bytes); 12] = [
        ("a gap", with(&|m| drop(m.remove(2)))),
        ("flags", with(&|m| m[2].flags = Flags::OOB)),
        ("another sender", with(&|m| m[2].src = Some(Uuid::new(1, 1).into()))),
        ("no payload", with(&|m| m[2].body = Body::bytes(Bytes::new()))),
        ("null", with(&|m| m[2].body = Body::Bytes(None))),
        ("another type", with(&|m| m[2].body = Body::Empty)),
        ("another cluster", with(&|m| m[2].headers.put(ProtId::TP, tp(&foreign)))),
        ("a probe", with(&|m| m[2].headers.put(ProtId::TP, tp(&probe)))),
        ("retransmission", with(&|m| m[2].headers.put(ProtId::NAKACK2, retransmitted.clone()))),
        ("extra header", with(&|m| m[2].headers.put(ProtId::RSVP, Header::Heartbeat))),
        ("another protocol", with(&|m| m[2] = message(ProtId::NAKACK4, 12, Bytes::from("x")))),
        ("empty list", with(&|m| m.clear())),
    ];
    for (case, bytes) in others {
        assert_eq!(RunStart::decode(Context::default(), &bytes), None, "{case}");
        assert!(Frame::decode(bytes).is_ok(), "{case}");
    }
    let unicast = FrameBody::List {
        dest: Some(Address::Uuid(FROM)),
        src: Some(FROM.into()),
        cluster: Some(DEMO),
        messages: list(ProtId::NAKACK2, 1, 3),
    };
    let unicast = Frame { version: Version::CURRENT, multicast: false, body: unicast }.to_bytes();
    assert_eq!(RunStart::decode(Context::default(), &unicast), None);
}

#[test]
fn truncated_or_extended_run_is_rejected() {
    let bytes = packet(list(ProtId::NAKACK2, 300, 4));
    for n in 0..bytes.len() {
        assert_eq!(RunStart::decode(Context::default(), &bytes.slice(..n)), None, "cut at {n}");
    }
    let mut longer = bytes.to_vec();
    longer.extend([0, 0]);
    let padded = RunStart::decode(Context::default(), &longer.clone().into());
    assert_eq!(padded, Some((start(ProtId::NAKACK2, 300), payloads(4).into())));
    longer.push(1);
    assert_eq!(RunStart::decode(Context::default(), &longer.into()), None);
}

#[test]
fn corrupt_run_agrees_with_frame_decoder() {
    let bytes = packet(list(ProtId::NAKACK2, 300, 4));
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1 << bit;
            fuzzing::frame(&damaged);
        }
    }
}

#[test]
fn wrapped_run_agrees_with_frame_codec() {
    let outer = |(seqno, nakack_seqno)| {
        let inner =
            Wrapped { sender: Uuid::new(3, nakack_seqno as u64), seqno, payload: b"ordered" };
        assert!(inner.encoded_len() <= Wrapped::MAX_PREFIX_LEN + inner.payload.len());
        let plain = message(ProtId::NAKACK2, nakack_seqno, inner.to_bytes());
        let mut m = Message { headers: Default::default(), ..plain.clone() };
        m.headers.put(ProtId::SEQUENCER, inner.header());
        plain.headers.iter().for_each(|(id, h)| m.headers.put(id, h.clone()));
        (m, inner.to_bytes())
    };
    let (messages, payloads): (Vec<_>, Vec<_>) =
        [0, 255, 256, -1].into_iter().zip(9..).map(outer).unzip();
    let (bytes, run) = (packet(messages), RunStart { wrapped: true, ..start(ProtId::NAKACK2, 9) });
    let mut written = BytesMut::new();
    run.encode(Context::default(), &payloads, &mut written);
    assert_eq!(written, bytes);
    let length: usize = payloads.iter().map(|p| run.listed_len(9, p)).sum();
    assert_eq!(run.list_start_len() + length, bytes.len());
    assert_eq!(RunStart::decode(Context::default(), &bytes), Some((run, payloads.into())));
    for at in 0..bytes.len() {
        assert_eq!(RunStart::decode(Context::default(), &bytes.slice(..at)), None, "cut at {at}");
        for flip in [0, 1, 2, 4, 0x80, 0xff] {
            let mut changed = bytes.to_vec();
            changed[at] ^= flip;
            fuzzing::frame(&changed);
        }
    }
}
