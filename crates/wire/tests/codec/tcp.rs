//! Tests of TCP stream decoding on the accepting and connecting sides.

use bytes::{Bytes, BytesMut};
use rgroups_wire::tcp::{
    FdSock2Frame, Handshake, SliceHeader, StreamDecoder, StreamItem, encode_frame_length,
    encode_graceful_close,
};
use rgroups_wire::{DecodeErrorKind, Encode, Version};
use std::net::SocketAddr;

fn handshake(version: Version, peer: &str) -> Bytes {
    let peer: SocketAddr = peer.parse().expect("valid socket address");
    Handshake { version, peer: peer.into() }.to_bytes()
}

/// Feeds `bytes` one at a time. Returns the number of bytes fed up to the first error, and the
/// error kind.
fn first_error(bytes: &[u8]) -> Option<(usize, DecodeErrorKind)> {
    let mut stream = StreamDecoder::acceptor(1000);
    for (i, b) in bytes.iter().enumerate() {
        stream.push(Bytes::copy_from_slice(&[*b]));
        if let Err(e) = stream.next_item() {
            assert_eq!(stream.next_item(), Err(e), "the error must be repeated");
            return Some((i + 1, e.kind));
        }
    }
    None
}

#[test]
fn wrong_cookie_is_rejected_at_first_wrong_byte() {
    assert_eq!(first_error(b"GET / HTTP/1.1"), Some((1, DecodeErrorKind::BadTag(b'G'.into()))));
    assert_eq!(first_error(b"belb"), Some((4, DecodeErrorKind::BadTag(b'b'.into()))));
}

#[test]
fn handshake_checks_minor_but_not_micro_version() {
    let other = Version::new(5, 4, 6);
    let refused = first_error(&handshake(other, "127.0.0.1:7800"));
    assert_eq!(refused, Some((6, DecodeErrorKind::Version(other.0))));
    assert_eq!(first_error(&handshake(Version::new(5, 5, 0), "127.0.0.1:7800")), None);
}

#[test]
fn wrong_address_length_is_rejected_immediately() {
    let mut bytes = handshake(Version::CURRENT, "127.0.0.1:7800").to_vec();
    bytes[7] = 8;
    assert_eq!(first_error(&bytes), Some((8, DecodeErrorKind::TooLong(8))));
    bytes[7] = 7;
    bytes[8] = 5;
    assert_eq!(first_error(&bytes), Some((9, DecodeErrorKind::BadTag(5))));
}

#[test]
fn stream_items_do_not_depend_on_chunk_size() {
    let hello = handshake(Version::CURRENT, "[2001:db8::1]:7800");
    assert_eq!(hello.len(), 31);
    let mut bytes = BytesMut::from(&hello[..]);
    for frame in [&b"one"[..], b"a second frame"] {
        encode_frame_length(frame.len(), &mut bytes);
        bytes.extend_from_slice(frame);
    }
    encode_graceful_close(&mut bytes);
    bytes.extend_from_slice(b"what follows is ignored");
    for chunk in 1..bytes.len() {
        let mut stream = StreamDecoder::acceptor(1000);
        let mut items = Vec::new();
        for piece in bytes.chunks(chunk) {
            stream.push(Bytes::copy_from_slice(piece));
            while let Some(item) = stream.next_item().unwrap() {
                items.push(item);
            }
        }
        assert!(matches!(&items[0], StreamItem::Handshake(h) if h.to_bytes() == hello));
        let rest = [
            StreamItem::Frame(Bytes::from_static(b"one")),
            StreamItem::Frame(Bytes::from_static(b"a second frame")),
            StreamItem::GracefulClose,
        ];
        assert_eq!(items[1..], rest, "chunks of {chunk}");
        assert_eq!(stream.buffered(), 0);
    }
}

#[test]
fn frame_within_one_chunk_is_not_copied() {
    let chunk = Bytes::from_static(&[0, 0, 0, 3, 1, 2, 3, 0, 0, 0, 1, 4]);
    let mut stream = StreamDecoder::connector(1000);
    stream.push(chunk.clone());
    let Ok(Some(StreamItem::Frame(frame))) = stream.next_item() else { panic!("no frame") };
    assert_eq!(frame.as_ptr(), chunk[4..].as_ptr());
}

#[test]
fn frame_length_is_validated() {
    let outcome = |length: i32| {
        let mut stream = StreamDecoder::connector(1000);
        stream.push(Bytes::copy_from_slice(&length.to_be_bytes()));
        stream.next_item().map_err(|e| e.kind)
    };
    assert_eq!(outcome(1000), Ok(None));
    assert_eq!(outcome(1001), Err(DecodeErrorKind::TooLong(1001)));
    assert_eq!(outcome(0), Err(DecodeErrorKind::BadValue));
    assert_eq!(outcome(-1), Err(DecodeErrorKind::BadValue));
}

#[test]
fn slices_are_joined_by_lane() {
    let first = SliceHeader { lane: 3, is_last: false, length: 2 };
    assert_eq!(first.to_bytes(), &b"\x83\x00\x00\x02"[..]);
    let bytes =
        b"\x83\0\0\x02ab\x80\0\0\x01x\0\0\0\x01!\x80\x01\0\x01y\x83\x01\0\x01c\x83\x01\0\x01d";
    for chunk in 1..=bytes.len() {
        let mut stream = StreamDecoder::connector(3);
        let mut items = Vec::new();
        for piece in bytes.chunks(chunk) {
            stream.push(Bytes::copy_from_slice(piece));
            while let Some(item) = stream.next_item().unwrap() {
                items.push(item);
            }
        }
        assert_eq!(items, ["!", "xy", "abc", "d"].map(|text| StreamItem::Frame(text.into())));
        assert!(!stream.is_within_item());
    }
}

#[test]
fn slices_are_validated() {
    let outcome = |bytes: &'static [u8]| {
        let mut stream = StreamDecoder::connector(3);
        stream.push(Bytes::from_static(bytes));
        stream.next_item().map(|_| stream.buffered()).map_err(|e| e.kind)
    };
    assert_eq!(outcome(b"\x80\0\0\x02ab\x80\0\0\x01c"), Ok(3));
    assert_eq!(outcome(b"\x80\0\0\x02ab\x80\0\0\x02cd"), Err(DecodeErrorKind::TooLong(4)));
    for header in [b"\x84\0\0\x01", b"\x80\x02\0\x01", b"\x80\x01\0\0"] {
        assert_eq!(outcome(header), Err(DecodeErrorKind::BadValue));
    }
}

#[test]
fn announced_length_does_not_allocate() {
    let mut stream = StreamDecoder::connector(i32::MAX as usize);
    stream.push(Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff, 1]));
    assert_eq!(stream.next_item(), Ok(None));
    assert_eq!(stream.buffered(), 1);
}

#[test]
fn fd_sock2_frame_without_header_is_rejected() {
    use rgroups_wire::Decode;
    let bare = Bytes::from_static(&[0, 0, 0, 0, 0]);
    assert_eq!(FdSock2Frame::from_bytes(bare).unwrap_err().kind, DecodeErrorKind::BadValue);
}
