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
    let vectors: [(FrameKind, &[u8]); 8] = [
        (FrameKind::Open { has_lost_messages: true }, &[0, 1]),
        (FrameKind::Snapshot { is_last: true }, &[1, 1]),
        (FrameKind::Subscribe, &[2]),
        (FrameKind::Unsubscribe, &[3]),
        (FrameKind::Chunk { route: ROUTE }, &[4, 1, 2, 3, 4, 5, 6, 7, 8]),
        (FrameKind::Slice { route: ROUTE, is_last: false }, &[5, 1, 2, 3, 4, 5, 6, 7, 8, 0]),
        (FrameKind::Ping, &[6]),
        (FrameKind::Report { received: 129 }, &[7, 0x81, 1]),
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
        let mut count = 0;
        let result = read_chunk(chunk[..len].to_vec().into(), |read| {
            assert_eq!(read, message[..]);
            count += 1;
        });
        assert_eq!((count, result.is_some()), (len / 11, len % 11 == 0));
    }
}
