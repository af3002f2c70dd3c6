//! Entry points shared by the fuzz targets and the bounded mutation tests.
//!
//! Each function accepts arbitrary bytes, which must not cause a panic, and checks that every
//! decoded value round-trips through its encoding.

use crate::tcp::{StreamDecoder, StreamItem};
use crate::{
    Context, CounterPayload, Decode, Decoded, Encode, Exception, Extension, Frame, Header, JoinRsp,
    Message, MethodCall, PingData, ProtId, Reader, StablePayload, Value, View, ViewDigest,
};
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt::Debug;

/// Maximum frame size that [`tcp_stream`] accepts, in bytes.
const MAX_FRAME: usize = 1 << 16;

/// Decodes a packet, and checks that the fast-path decoder for message runs agrees with the general
/// decoder.
pub fn frame(data: &[u8]) {
    let packet = Bytes::copy_from_slice(data);
    if let Some((start, payloads)) = crate::RunStart::decode(Context::default(), &packet) {
        let frame = Frame::decode(packet.clone());
        let flags = start.fragment.map(|_| crate::RunFragment::FLAGS).unwrap_or_default();
        let fragment = start.fragment.map(crate::RunFragment::header);
        let matches_run = |m: &Message| {
            m.src == Some(start.src.into())
                && m.dest == start.dest.map(|dest| dest.member.into())
                && m.flags == flags
                && m.headers.fragment() == fragment
                && m.headers.len() == 2 + usize::from(start.wrapped || fragment.is_some())
        };
        let all = frame.as_ref().is_ok_and(|f| f.messages().iter().all(matches_run));
        assert!(all, "run and frame decoders disagree on source or headers");
        let headers = frame.iter().flat_map(|f| f.messages()).map(|m| m.headers.get(start.prot));
        for (header, i) in headers.zip(0..) {
            let expected = crate::seqno_header(start.dest, start.first.wrapping_add(i));
            assert_eq!(header, Some(&expected), "run and frame seqnos differ");
        }
        let bodies = frame.iter().flat_map(|f| f.messages()).map(|m| m.body.as_bytes());
        assert!(bodies.eq(payloads.iter().map(Some)), "run and frame payloads differ");
        for m in frame.iter().flat_map(|f| f.messages()).filter(|_| start.wrapped) {
            let bytes = m.body.as_bytes().cloned().unwrap_or_default();
            let fast_path = crate::Wrapped::read(&bytes).map(|w| {
                let inner = Message::multicast(crate::Body::bytes(bytes.slice_ref(w.payload)));
                assert_eq!(m.headers.get(ProtId::SEQUENCER), Some(&w.header()));
                Message {
                    src: Some(w.sender.into()),
                    ..inner.with_header(ProtId::SEQUENCER, w.header())
                }
            });
            assert_eq!(
                fast_path,
                Message::from_bytes(bytes).ok(),
                "wrapped and general message decoders disagree"
            );
        }
    }
    check_member_decoder(&packet);
    check_recovery(&packet);
    if let Ok(frame) = Frame::decode(packet) {
        let redecoded = Frame::decode(frame.to_bytes());
        assert_eq!(redecoded.as_ref(), Ok(&frame), "packet does not round-trip");
        assert!(!crate::show_frame(&frame).is_empty(), "packet is rendered as empty text");
        let _ = frame.messages().iter().map(Message::length).sum::<usize>();
    }
}

/// Decodes a packet and a nested message with foreign classes, with and without decoders.
fn check_recovery(packet: &Bytes) {
    use crate::foreign::{Decoder, Decoders};

    const DECODERS: Decoders = &[
        Decoder::magic(77, |r| r.u8("type").map(drop)),
        Decoder::magic(1900, |r| r.utf("text").map(drop)),
        Decoder::named("Order", |r| crate::Object::decode_gen(r).map(drop)),
        Decoder::message_type(40, |r| r.counted("payload").map(drop)),
    ];
    // Recovery relies on the end of the packet, so a packet with a foreign class is never padded.
    let is_padded =
        packet.ends_with(&[0]) && Frame::decode(packet.slice(..packet.len() - 1)).is_ok();
    let ordinary = Frame::decode(packet.clone()).ok().filter(|_| !is_padded);
    for decoders in [&[], DECODERS] {
        let recovered = Frame::recover(packet.clone(), decoders, &mut Default::default())
            .map(|recovered| recovered.frame);
        if let Some(ordinary) = &ordinary {
            let bodies = recovered.iter().flat_map(Frame::messages).map(|m| &m.body);
            assert!(bodies.eq(ordinary.messages().iter().map(|m| &m.body)), "recovery disagrees");
        }
        if let Ok(frame) = recovered {
            assert!(!crate::show_frame(&frame).is_empty(), "packet is rendered as empty text");
        }
        // A single message follows the version and the flags.
        let nested = packet.slice(packet.len().min(3)..);
        if let Ok(message) = Message::decode_nested(None, nested, decoders)
            && message.unknown_class().is_none()
        {
            let redecoded = Message::decode_nested(None, message.to_bytes(), decoders);
            assert_eq!(redecoded.map(|m| m.body), Ok(message.body), "payload does not round-trip");
        }
    }
}

/// Checks that [`Frame::decode_for`] differs from [`Frame::decode`] only by omitting ordinary
/// transport headers of the given cluster.
fn check_member_decoder(packet: &Bytes) {
    use crate::header::{Rtt, TpHeader};

    let complete = Frame::decode(packet.clone());
    let mut messages = complete.iter().flat_map(Frame::messages);
    let named = messages.find_map(|m| match m.headers.get(ProtId::TP) {
        Some(Header::Tp(header)) => header.cluster.clone(),
        _ => None,
    });
    let cluster = named.unwrap_or_default();
    let ordinary = Header::Tp(TpHeader { cluster: Some(cluster.clone()), rtt: Rtt::None });
    let without_ordinary = |frame: Frame| {
        let mut messages = frame.messages().to_vec();
        for m in messages.iter_mut().filter(|m| m.headers.get(ProtId::TP) == Some(&ordinary)) {
            m.headers.remove(ProtId::TP);
        }
        messages
    };
    let for_member = Frame::decode_for(Context::default(), &cluster, packet.clone());
    assert_eq!(
        for_member.map(without_ordinary).map_err(|(error, _)| error),
        complete.map(without_ordinary),
        "member and frame decoders disagree"
    );
}

/// Decodes a header: i16 protocol id, i16 magic id, body.
pub fn header(data: &[u8]) {
    fn read(r: &mut Reader) -> Decoded<(ProtId, Header)> {
        let prot = ProtId(r.i16("protocol id")?);
        let magic = r.i16("header class")?;
        Ok((prot, Header::decode(prot, magic, r)?))
    }
    if let Ok((prot, header)) = read(&mut Reader::new(Bytes::copy_from_slice(data))) {
        let mut out = Vec::new();
        out.extend_from_slice(&prot.0.to_be_bytes());
        header.encode(prot, &mut out);
        let redecoded = read(&mut Reader::new(Bytes::from(out)));
        assert_eq!(redecoded, Ok((prot, header)), "header does not round-trip");
    }
}

/// Decodes the contents of an envelope, which may hold any kind of [`Extension`].
pub fn envelope(data: &[u8]) {
    let extension = Extension::from_contents(data);
    let redecoded = Extension::from_bytes(extension.to_bytes());
    assert_eq!(redecoded, Ok(extension), "extension does not round-trip");
}

/// Decodes a route frame, and its body as a control message.
pub fn route_frame(data: &[u8]) {
    use crate::route::{OneWayCall, RouteControl, RouteFrame};

    let Some(frame) = RouteFrame::read(data) else { return };
    assert_eq!(RouteFrame::read(&frame.to_bytes()), Some(frame), "frame does not round-trip");
    let _ = OneWayCall::read(frame.body).map(|call| call.excludes(crate::Uuid::new(0, 0)));
    if let Some(control) = RouteControl::read(frame.body) {
        let encoded = control.to_frame();
        let redecoded = RouteFrame::read(&encoded).and_then(|f| RouteControl::read(f.body));
        assert_eq!(redecoded, Some(control), "control message does not round-trip");
    }
}

/// Decodes the payload of a session frame as each kind.
pub fn session_payload(data: &[u8]) {
    use crate::session::*;

    if let Some(hashes) = read_hashes(data) {
        assert_eq!(write_hashes(hashes), data, "hashes do not round-trip");
    }
    if let Some(credits) = read_credits(data) {
        assert_eq!(write_credits(credits), data, "credits do not round-trip");
    }
    let mut rest = Bytes::copy_from_slice(data);
    let mut chunk = alloc::vec::Vec::new();
    while let Some(Entry::Plain(message) | Entry::Encoded(message)) = read_chunk(&mut rest) {
        write_message(&message, &mut chunk);
    }
    assert!(data.starts_with(&chunk), "messages do not round-trip");
}

/// Runs every protocol payload decoder on the same bytes.
pub fn payload(data: &[u8]) {
    route_frame(data);
    session_payload(data);
    let data = Bytes::copy_from_slice(data);
    check_round_trip::<JoinRsp>(&data);
    check_round_trip::<ViewDigest>(&data);
    check_round_trip::<View>(&data);
    check_round_trip::<Exception>(&data);
    check_round_trip::<Message>(&data);
    check_round_trip::<StablePayload>(&data);
    check_round_trip::<MethodCall>(&data);
    check_round_trip::<CounterPayload>(&data);
    check_round_trip::<crate::header::FdSockCache>(&data);
    if let Some((size, stream)) = data.split_first_chunk() {
        let _ = crate::zlib::decompress(stream, u16::from_be_bytes(*size).into(), MAX_FRAME);
    }
    if crate::header_block::is_valid(&data) {
        let encoded = crate::header_block::encode(crate::header_block::entries(&data));
        assert_eq!(encoded, data, "header block does not round-trip");
    }
    let _ = crate::throwable::read(&data);
    java_stream(&data);
    if let Ok(value) = Value::decode_buffer(data.clone()) {
        let mut out = Vec::new();
        value.encode_buffer(&mut out);
        assert_eq!(Value::decode_buffer(Bytes::from(out)), Ok(value), "buffer does not round-trip");
    }
    if let Ok(value) = Value::decode_stream(&mut Reader::new(data.clone())) {
        let mut out = Vec::new();
        value.encode_stream(&mut out);
        let redecoded = Value::decode_stream(&mut Reader::new(Bytes::from(out)));
        assert_eq!(redecoded, Ok(value), "object stream does not round-trip");
    }
    if let Ok(list) = PingData::decode_list(&mut Reader::new(data)) {
        let mut out = Vec::new();
        PingData::encode_list(&list, &mut out);
        let redecoded = PingData::decode_list(&mut Reader::new(Bytes::from(out)));
        assert_eq!(redecoded, Ok(list), "ping data does not round-trip");
    }
}

/// Decodes a Java serialisation stream as a map and as a key, and checks that both survive a state
/// transfer.
fn java_stream(data: &Bytes) {
    use crate::java_map::{canonical_form, is_writable, read, write};

    let _ = crate::java_map::class_name(data);
    let Ok(graph) = crate::java_stream::Graph::parse(data) else { return };
    let mut entries = read(data).unwrap_or_default();
    let object = Value::Java(data.clone());
    if is_writable(&object) {
        entries.push((object, Value::Null));
    }
    for (key, value) in &entries {
        let forms = [key, value].map(canonical_form);
        let copy = write([(key, value)].into_iter()).map(|state| read(&state));
        // A stream that omits fields is ambiguous, and may parse differently with other handles.
        if !graph.is_standard {
            continue;
        }
        let Ok(Ok(copy)) = copy else { panic!("map entry does not round-trip: {copy:?}") };
        for (form, copied) in forms.into_iter().zip([&copy[0].0, &copy[0].1]) {
            // The limit on a canonical form depends on the length of the stream.
            if let (Some(form), Some(copied)) = (form, canonical_form(copied)) {
                assert_eq!(form, copied, "state transfer changes a map entry");
            }
        }
    }
}

fn check_round_trip<T: Decode + Encode + PartialEq + Debug>(data: &Bytes) {
    if let Ok(value) = T::from_bytes(data.clone()) {
        assert_eq!(T::from_bytes(value.to_bytes()), Ok(value), "value does not round-trip");
    }
}

/// Decodes a TCP stream on the accepting side. The first byte selects the chunk size, and the
/// decoded items must not depend on it.
pub fn tcp_stream(data: &[u8]) {
    let Some((&chunk_size, stream)) = data.split_first() else { return };
    let whole = items(stream, stream.len().max(1));
    let pieces = items(stream, usize::from(chunk_size).max(1));
    assert_eq!(whole, pieces, "stream items depend on the chunk size");
}

fn items(stream: &[u8], chunk: usize) -> Vec<Decoded<StreamItem>> {
    let mut decoder = StreamDecoder::acceptor(MAX_FRAME);
    let mut items = Vec::new();
    for chunk in stream.chunks(chunk) {
        decoder.push(Bytes::copy_from_slice(chunk));
        loop {
            match decoder.next_item() {
                Ok(None) => break,
                Ok(Some(item)) => {
                    if let StreamItem::Frame(bytes) = &item {
                        let _ = Frame::decode(bytes.clone());
                    }
                    items.push(Ok(item));
                }
                Err(e) => {
                    items.push(Err(e));
                    return items;
                }
            }
        }
    }
    items
}
