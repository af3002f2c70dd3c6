//! Splits a message into fragments. Byte payloads are sliced; any other message is encoded once and
//! its encoding is sliced.
//!
//! A fragment is *admitted* when flow control lets it pass. `Hints` are local send options that are
//! not transmitted; `DONT_BLOCK` refuses a message instead of queueing it.

use crate::wire::header::FragHeader;
use crate::wire::{Body, Encode, Header, Headers, Hints, Message, ProtId};
use alloc::vec::Vec;
use bytes::Bytes;

/// Splits `msg` into fragments of at most `size` bytes with the message id `id`. Only the first
/// carries the headers of the layers above, and the receiver restores them from it.
pub(super) fn fragments(msg: Message, id: i64, size: usize) -> Vec<Message> {
    let (body, needs_deserialization) = match &msg.body {
        Body::Bytes(_) | Body::Nio { .. } => (msg.body.as_bytes().cloned(), false),
        Body::Empty
        | Body::Object(_)
        | Body::Long(_)
        | Body::Composite(_)
        | Body::Fragment(_)
        | Body::Batch { .. }
        | Body::User(..) => (Some(encode(&msg)), true),
    };
    let payload = body.unwrap_or_default();
    let total = payload.len().div_ceil(size);
    let mut out = Vec::with_capacity(total);
    for frag in 0..total {
        let slice = payload.slice(frag * size..payload.len().min((frag + 1) * size));
        let body = match (&msg.body, needs_deserialization) {
            (Body::Nio { direct, .. }, false) => Body::Nio { direct: *direct, bytes: Some(slice) },
            _ => Body::Bytes(Some(slice)),
        };
        let first = frag == 0;
        let mut headers = if first { msg.headers.clone() } else { Headers::default() };
        headers.put(
            ProtId::FRAG2,
            Header::Frag(FragHeader {
                id,
                frag: frag as i32,
                total: total as i32,
                needs_deserialization,
                original_type: 0,
            }),
        );
        // Once the first fragment is admitted, the others must follow even if they block.
        let hints = if first { msg.hints } else { msg.hints - Hints::DONT_BLOCK };
        let (dest, src, flags) = (msg.dest.clone(), msg.src.clone(), msg.flags);
        out.push(Message { dest, src, flags, hints, headers, body });
    }
    out
}

/// Encodes `i16 type id + message`, like `Util.messageToBuffer` in JGroups.
fn encode(msg: &Message) -> Bytes {
    let mut buffer = bytes::BytesMut::new();
    msg.encode(&mut buffer);
    buffer.freeze()
}
