//! Vectors of the frames of ROUTES.

use rgroups_wire::Extension;
use rgroups_wire::session::*;

const ROUTE: RouteHash = 0x0102_0304_0506_0708;

pub(crate) fn extension(kind: FrameKind) -> Extension {
    let session = SessionId { view: 7, resets: 1 };
    Extension::Session(Box::new(SessionFrame { session, number: 300, kind }))
}

#[test]
fn every_kind_of_frame_matches_its_vector() {
    let label = |window, scope| Label { window, scope };
    let unicast = label(NO_WINDOW, Scope::Unicast);
    let owner = rgroups_wire::Uuid::new(0x0102, 0x0304);
    let vectors: [(FrameKind, &[u8]); 15] = [
        (FrameKind::Open { has_lost_messages: true }, &[0, 1]),
        (FrameKind::Snapshot { version: Some(129) }, &[1, 1, 0x81, 1]),
        (FrameKind::Subscribe { version: Some(5) }, &[2, 1, 5]),
        (FrameKind::Subscribe { version: None }, &[2, 0]),
        (FrameKind::Unsubscribe, &[3]),
        (
            FrameKind::Chunk(label(ROUTE, Scope::Subscribers { position: 129 })),
            &[4, 1, 2, 3, 4, 5, 6, 7, 8, 2, 0x81, 1],
        ),
        (FrameKind::Chunk(label(ROUTE, Scope::Subset)), &[4, 1, 2, 3, 4, 5, 6, 7, 8, 1]),
        (
            FrameKind::Slice { label: unicast, route: ROUTE, is_last: true },
            &[5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 1],
        ),
        (FrameKind::Ping, &[6]),
        (FrameKind::Report { received: 129 }, &[7, 0x81, 1]),
        (FrameKind::Blocked, &[8]),
        (FrameKind::Abandon { route: ROUTE }, &[9, 1, 2, 3, 4, 5, 6, 7, 8]),
        (FrameKind::Borrow { owner }, &[10, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 3, 4]),
        (
            FrameKind::Lend { owner, version: Some(5) },
            &[11, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 3, 4, 1, 5],
        ),
        (FrameKind::Borrowed { version: 129 }, &[12, 0x81, 1]),
    ];
    for (kind, fields) in vectors {
        let contents = [&[1, 0x31, 7, 1, 0xac, 2], fields].concat();
        assert_eq!(extension(kind).to_contents()[..], contents[..], "{kind:?}");
        assert_eq!(Extension::from_contents(&contents), extension(kind));
    }
}

#[test]
fn payloads_match_their_vectors() {
    let pair = [1, 2, 3, 4, 5, 6, 7, 8, 0, 0, 0, 0, 0, 0, 1, 0];
    assert_eq!(write_hashes([ROUTE, 256]), pair[..]);
    assert!(read_hashes(&pair).unwrap().eq([ROUTE, 256]));
    assert!(read_hashes(&pair[1..]).is_none());
    assert_eq!(write_credits([(ROUTE, 256)]), pair[..]);
    assert!(read_credits(&pair).unwrap().eq([(ROUTE, 256)]));
    assert!(read_credits(&pair[8..]).is_none());

    let message = b"\xf5RG\x01\x00\x01\x01tx";
    let mut chunk = Vec::new();
    write_message(message, &mut chunk);
    write_message(message, &mut chunk);
    assert_eq!(chunk, [&[0, 9], &message[..], &[0, 9], message].concat());
    for len in 0..=chunk.len() {
        rgroups_wire::fuzzing::session_payload(&chunk[..len]);
        let mut rest = bytes::Bytes::copy_from_slice(&chunk[..len]);
        let entries: Vec<_> = std::iter::from_fn(|| read_chunk(&mut rest)).collect();
        assert_eq!(entries, vec![Entry::Plain(message[..].into()); len / 11]);
    }
    assert_eq!(Entry::read(message[..6].into()), None);
    assert_eq!(Entry::read(b"\x00\x00"[..].into()), Some(Entry::Encoded(b"\x00\x00"[..].into())));
}
