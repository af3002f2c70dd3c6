//! Checks the layout table against the codecs: the layout alone must consume every header in the
//! vectors and captures exactly.
#![allow(clippy::unwrap_used, reason = "the vectors are part of the test")]

use crate::{common as vectors, net};

use bytes::{Bytes, BytesMut};
use rgroups_wire::header::class;
use rgroups_wire::layout::layout;
use rgroups_wire::{Frame, Header, ProtId, Reader};
use std::collections::BTreeSet;

/// Skips a header (magic id and body) using its layout, and records its class in `seen`.
fn assert_layout_consumes(name: &str, header: Bytes, seen: &mut BTreeSet<i16>) {
    let mut r = Reader::new(header);
    let magic = r.i16("magic").unwrap();
    let layout = layout(magic).unwrap_or_else(|| panic!("{name}: class {magic}"));
    layout.skip(&mut r).unwrap_or_else(|e| panic!("{name}: {e}"));
    assert_eq!(r.remaining(), 0, "{name}: bytes not covered by the layout");
    seen.insert(magic);
}

#[test]
fn vector_headers_match_their_layouts() {
    let mut seen = BTreeSet::new();
    for v in vectors::vectors().iter().filter(|v| v.kind == "header") {
        let mut r = Reader::new(v.bytes.clone());
        let prot = ProtId(r.i16("protocol").unwrap());
        let magic = r.clone().i16("magic").unwrap();
        if Header::decode(prot, magic, &mut Reader::new(v.bytes.slice(4..))).is_ok() {
            assert_layout_consumes(&v.name, r.rest(), &mut seen);
        }
    }
    // The two measurement headers and the custom header have no JGroups test vector.
    let custom = Header::Custom(Box::new(Bytes::from_static(b"body")));
    for header in [Header::Perf(7), Header::RoundTrip(Box::new([1; 8])), custom] {
        let mut bytes = BytesMut::new();
        header.encode(ProtId::UDP, &mut bytes);
        assert_layout_consumes("constructed", bytes.freeze(), &mut seen);
    }
    let without: Vec<&str> =
        class::ALL.iter().filter(|(m, _)| !seen.contains(m)).map(|(_, name)| *name).collect();
    assert_eq!(without, Vec::<&str>::new(), "classes without a vector");
}

#[test]
fn captured_headers_match_their_layouts() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/captures");
    let mut seen = BTreeSet::new();
    for file in std::fs::read_dir(dir).unwrap().map(|f| f.unwrap().path()) {
        for d in net::Capture::parse(&std::fs::read(&file).unwrap()).datagrams {
            let Ok(frame) = Frame::decode(d.payload) else { continue };
            for (prot, header) in frame.messages().iter().flat_map(|m| m.headers.iter()) {
                let mut bytes = BytesMut::new();
                header.encode(prot, &mut bytes);
                assert_layout_consumes(&format!("{file:?} {}", d.name), bytes.freeze(), &mut seen);
            }
        }
    }
    assert!(seen.len() > 15, "{seen:?}");
}
