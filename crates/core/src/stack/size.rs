//! How large a message may be. That must be known before it is numbered: one that has a number and fits no
//! datagram holds up all that follow it, for ever.

use crate::wire::{Body, Encode};
use crate::{Cx, Query, SendRefusal, wire};

/// JGroups' lengths are 32-bit and signed; the rest is for headers.
pub const LARGEST: u64 = i32::MAX as u64 - 1_000_000;

/// Framing and the headers of the layers below fragmentation take at most this many bytes.
pub(crate) const HEADROOM: u64 = 1_000;

/// Total order makes a payload larger by at most this many bytes, besides its headers.
pub const WRAPPING: u64 = 100;

/// A payload that every stack carries, whatever its headers are.
const SMALL: usize = 16_000;

/// The bytes of the payload in a packet. Unlike its length, they include what stands between parts.
#[must_use]
pub fn bulk(m: &wire::Message) -> usize {
    match m.body {
        Body::Composite(_) | Body::Batch { .. } => m.encoded_len(),
        _ => m.length(),
    }
}

/// How many bytes of payload the layers below carry, with these headers.
pub(crate) fn carried_below(headers: &wire::Headers, cx: &Cx<'_>) -> u64 {
    match cx.ask_below(|reply| Query::MaxPayload(reply)) {
        Some(most) if headers.is_empty() => most,
        Some(most) => most.saturating_sub(headers.encoded_len() as u64),
        _ => LARGEST,
    }
}

/// The limit of the layers below for the payload of `m`, if it is over it.
pub(crate) fn exceeded(m: &wire::Message, cx: &Cx<'_>) -> Option<u64> {
    let size = Some(bulk(m)).filter(|size| *size > SMALL)?;
    Some(carried_below(&m.headers, cx)).filter(|limit| size as u64 > *limit)
}

/// The same as a refusal.
pub(crate) fn too_large(m: &wire::Message, cx: &Cx<'_>) -> Option<SendRefusal> {
    exceeded(m, cx).map(|limit| SendRefusal::TooLarge { size: bulk(m) as u64, limit })
}
