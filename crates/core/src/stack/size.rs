//! Limits on the size of a message.
//!
//! The size must be checked before a sequence number is assigned. A message that has one and does
//! not fit in a datagram would block all later messages permanently.

use crate::wire::{Body, Encode};
use crate::{Cx, Query, SendRefusal, wire};

/// The maximum payload size in bytes. JGroups' lengths are signed 32-bit integers; the margin is
/// for headers.
pub const MAX_PAYLOAD_LEN: u64 = i32::MAX as u64 - 1_000_000;

/// The maximum overhead of framing and of the headers below fragmentation, in bytes.
pub(crate) const HEADROOM: u64 = 1_000;

/// The maximum number of bytes that total order adds to a payload, not counting its headers.
pub const TOTAL_ORDER_OVERHEAD: u64 = 100;

/// A payload size in bytes that every stack can carry, with any headers.
const ALWAYS_FITS_LEN: usize = 16_000;

/// Returns the size of the payload in a packet, in bytes. Unlike the payload length, it includes
/// the framing between the parts of a composite or batch body.
#[must_use]
pub fn framed_payload_len(m: &wire::Message) -> usize {
    match m.body {
        Body::Composite(_) | Body::Batch { .. } => m.encoded_len(),
        _ => m.length(),
    }
}

/// Returns the largest payload, in bytes, that the layers below can carry with these headers.
pub(crate) fn payload_limit_below(headers: &wire::Headers, cx: &Cx<'_>) -> u64 {
    match cx.ask_below(|reply| Query::MaxPayload(reply)) {
        Some(max) if headers.is_empty() => max,
        Some(max) => max.saturating_sub(headers.encoded_len() as u64),
        _ => MAX_PAYLOAD_LEN,
    }
}

/// Returns the payload limit of the layers below if `m` exceeds it.
pub(crate) fn exceeded(m: &wire::Message, cx: &Cx<'_>) -> Option<u64> {
    let size = Some(framed_payload_len(m)).filter(|size| *size > ALWAYS_FITS_LEN)?;
    Some(payload_limit_below(&m.headers, cx)).filter(|limit| size as u64 > *limit)
}

/// Returns the refusal for `m` if it exceeds the payload limit of the layers below.
pub(crate) fn too_large(m: &wire::Message, cx: &Cx<'_>) -> Option<SendRefusal> {
    exceeded(m, cx).map(|limit| SendRefusal::TooLarge { size: framed_payload_len(m) as u64, limit })
}

/// Returns the size of the first fragment of a payload of `bytes` bytes.
pub(crate) fn first_fragment_len(bytes: u64, cx: &Cx<'_>) -> u64 {
    cx.ask_below(|reply| Query::FragmentSize(reply)).map_or(bytes, |size| bytes.min(size))
}
