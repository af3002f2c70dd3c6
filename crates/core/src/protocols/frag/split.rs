//! Splits a message into fragments. Byte payloads are sliced; any other message is encoded once and
//! its encoding is sliced.

use super::config::Variant;
use crate::wire::header::{Frag3Header, FragHeader};
use crate::wire::{Address, Body, Encode, Header, Headers, Hints, Message};
use crate::wire::{Flags, ProtId, RunFragment};
use crate::{MessageRun, Uuid};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::BytesMut;

/// Splits `msg` into fragments of at most `size` bytes with the message id `id`. Only the first
/// carries the headers of the layers above, and the receiver restores them from it.
pub(super) fn fragments(variant: Variant, msg: Message, id: i64, size: usize) -> Vec<Message> {
    let is_encoded = !matches!(msg.body, Body::Bytes(_) | Body::Nio { .. });
    // FRAG4 moves the type id from the start of the encoding to the header.
    let is_untyped = is_encoded && variant == Variant::Frag4;
    let payload = if is_untyped {
        let mut buffer = BytesMut::new();
        msg.encode_untyped(&mut buffer);
        buffer.freeze()
    } else if is_encoded {
        msg.to_bytes()
    } else {
        msg.body.as_bytes().cloned().unwrap_or_default()
    };
    let needs_deserialization = is_encoded && !is_untyped;
    let original_type = if is_untyped { msg.body.type_id() } else { 0 };
    let total = payload.len().div_ceil(size) as i32;
    let mut out = Vec::with_capacity(total as usize);
    for frag in 0..total {
        let offset = frag as usize * size;
        let slice = payload.slice(offset..payload.len().min(offset + size));
        let body = match msg.body {
            Body::Nio { direct, .. } => Body::Nio { direct, bytes: Some(slice) },
            _ if is_untyped => Body::Fragment(slice),
            _ => Body::Bytes(Some(slice)),
        };
        let header = match variant {
            Variant::Frag2 | Variant::Frag4 => {
                Header::Frag(FragHeader { id, frag, total, needs_deserialization, original_type })
            }
            Variant::Frag3 => Header::Frag3(Box::new(Frag3Header {
                id: id as i32,
                frag,
                total,
                original_length: payload.len() as i32,
                offset: offset as i32,
                needs_deserialization,
            })),
        };
        let first = frag == 0;
        let mut headers = if first { msg.headers.clone() } else { Headers::default() };
        headers.put(variant.id(), header);
        // The reliable layers must recognize every fragment of an ordered message.
        if let Some(order) = msg.headers.get(ProtId::SEQUENCER) {
            headers.put(ProtId::SEQUENCER, order.clone());
        }
        // Once the first fragment is admitted, the others must follow even if they block.
        let hints = if first { msg.hints } else { msg.hints - Hints::DONT_BLOCK };
        let (dest, src, flags) = (msg.dest.clone(), msg.src.clone(), msg.flags);
        out.push(Message { dest, src, flags, hints, headers, body });
    }
    out
}

/// Like [`fragments`] for FRAG2, but returns the fragments after the first as a run. Returns `None` unless
/// `msg` is a control unicast to another member, such as a frame of ROUTES.
///
/// No layer holds back or refuses those, so their fragments need no individual treatment.
pub(super) fn as_run(
    msg: &Message,
    id: i64,
    size: usize,
    local: Uuid,
) -> Option<(Message, MessageRun)> {
    let (Some(Address::Uuid(to)), Body::Bytes(Some(payload))) = (&msg.dest, &msg.body) else {
        return None;
    };
    let is_control = msg.flags == RunFragment::FLAGS && msg.hints == Hints::CONTROL;
    let is_own = msg.src == Some(local.into()) && msg.headers.get(ProtId::SEQUENCER).is_none();
    if !is_control || !is_own || *to == local || payload.len() <= size {
        return None;
    }
    let total = u8::try_from(payload.len().div_ceil(size)).ok()?;
    let second = RunFragment { id: u32::try_from(id).ok()?, index: 1, total };

    let header = Header::Frag(FragHeader { frag: 0, ..second.header() });
    let first = Message { body: Body::bytes(payload.slice(..size)), ..msg.clone() };
    let rest = payload[size..].chunks(size).map(|part| payload.slice_ref(part)).collect();
    let run = MessageRun { fragment: Some(second), ..MessageRun::sent_to(local, Some(*to), rest) };
    Some((first.with_header(ProtId::FRAG2, header), run))
}

/// Returns the message that cancels a partly sent message: its `first` fragment without payload.
/// JGroups ignores it as a duplicate.
pub(super) fn cancellation(first: &Message) -> Message {
    let mut m = first.clone().with_flags(Flags::NO_FC);
    m.headers.remove(ProtId::SEQUENCER);
    (m.body, m.hints) = (Body::bytes(bytes::Bytes::new()), Hints::CONTROL);
    m
}

/// Returns whether the fragment `m` with the header `f` is a [`cancellation`].
pub(crate) fn is_cancellation(f: FragHeader, m: &Message) -> bool {
    f.frag == 0 && f.total > 1 && m.body.as_bytes().is_some_and(|b| b.is_empty())
}
