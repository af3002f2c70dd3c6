//! Checks that every truncated vector fails to decode, except where a field extends to the end of
//! the input.
#![allow(clippy::unwrap_used, reason = "the vectors are part of the test")]

use crate::common;

use common::{extension_vectors, reencode, vectors};
use rgroups_wire::tcp::StreamDecoder;

/// Vectors whose last field has no length prefix: byte arrays, objects of any class and Java
/// serialisation extend to the end of the buffer. A prefix decodes as a shorter value of the same
/// type.
const NO_LENGTH_PREFIX: &[&str] = &[
    "objbuf_bytes",
    "objbuf_uuid",
    "objbuf_ipaddress",
    "objbuf_viewid",
    "objbuf_arraylist_serialized",
    "objstream_arraylist_serialized",
];

/// A join response that has the subgroups of its MergeView in place of the digest. The subgroup
/// count and the zeros after it form a valid digest, so the first 61 bytes are a complete plain
/// response. JGroups parses the whole vector that way.
const PLAIN_JOIN_RSP_PREFIX: (&str, usize) = ("joinrsp_quirk_mergeview", 61);

fn is_a_shorter_value(name: &str, length: usize) -> bool {
    NO_LENGTH_PREFIX.contains(&name) || (name, length) == PLAIN_JOIN_RSP_PREFIX
}

#[test]
fn truncated_test_vectors_fail_to_decode() {
    let (mut rejected, mut shorter_values) = (0, 0);
    for v in vectors().into_iter().chain(extension_vectors()) {
        for n in 0..v.bytes.len() {
            let cut = v.bytes.slice(..n);
            match reencode(&v.kind, &cut) {
                None => {}
                Some(Err(_)) => rejected += 1,
                Some(Ok(reencoded)) => {
                    assert!(
                        is_a_shorter_value(&v.name, n),
                        "{} cut at {n} of {} was accepted",
                        v.name,
                        v.bytes.len()
                    );
                    assert_eq!(reencoded, cut, "{} cut at {n}", v.name);
                    shorter_values += 1;
                }
            }
        }
    }
    println!("{rejected} prefixes rejected, {shorter_values} are shorter values of their type");
    assert!(rejected > 10_000);
}

#[test]
fn trailing_byte_is_an_error() {
    for v in vectors().into_iter().chain(extension_vectors()) {
        let mut longer = v.bytes.to_vec();
        // Zeros after a packet are padding.
        longer.push(1);
        if NO_LENGTH_PREFIX.contains(&v.name.as_str()) || v.name == "objbuf_bytes_empty" {
            continue;
        }
        if let Some(outcome) = reencode(&v.kind, &longer.into()) {
            assert!(outcome.is_err(), "{} with a trailing byte was accepted", v.name);
        }
    }
}

#[test]
fn incomplete_stream_yields_no_item_and_no_error() {
    for v in vectors().iter().filter(|v| v.kind == "tcp_frame" || v.kind == "tcp_close") {
        for n in 0..v.bytes.len() {
            let mut stream = StreamDecoder::connector(1 << 16);
            stream.push(v.bytes.slice(..n));
            assert_eq!(stream.next_item(), Ok(None), "{} cut at {n}", v.name);
        }
    }
}
