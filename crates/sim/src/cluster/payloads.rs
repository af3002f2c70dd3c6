//! Creates the bodies that applications send and recognises them on delivery.
//!
//! A body normally embeds its `MessageId`, which takes `MIN_LEN` bytes. A shorter body is all zeros
//! and is recognised by its [`ShortMessageKey`].

use crate::history::MessageId;
use crate::payload;
use crate::payload::{Kind, MIN_LEN};
use rgroups_core::Uuid;
use rgroups_core::wire::foreign::ForeignHeader;
use rgroups_core::wire::{Body, Encode, Header, Message};
use std::collections::BTreeMap;

/// The properties that identify a short message: its sender, whether it is a multicast, its kind
/// and its size.
type ShortMessageKey = (Uuid, bool, Kind, usize);

/// Returns the size in bytes that the history records for `message`. For objects and composites it
/// is an upper bound on the encoded size; see
/// [`SentMessage::size`](crate::history::SentMessage::size).
pub(super) fn size(message: &Message) -> usize {
    /// Allowance in bytes for the addresses and RSVP headers that are added before encoding.
    const HEADER_ALLOWANCE: usize = 128;
    match message.body {
        Body::Object(_) | Body::Composite(_) => message.encoded_len() + HEADER_ALLOWANCE,
        _ => message.length(),
    }
}

/// Gives every second object and composite the header of a Java application. No member has its decoder,
/// so receivers must infer its end, also in fragments and in wrapped or encrypted messages.
pub(super) fn add_java_header(id: MessageId, message: &mut Message) {
    if matches!(message.body, Body::Object(_) | Body::Composite(_)) && id.0 % 2 == 1 {
        let bytes = format!("trace {}", id.0).into();
        let header = ForeignHeader { magic: 1900, bytes, is_inferred: false };
        message.headers.put(payload::HEADER_ID, Header::Foreign(header.into()));
    }
}

/// The bodies sent so far.
#[derive(Debug, Default)]
pub(super) struct Payloads {
    sent: BTreeMap<MessageId, (Kind, usize)>,
    /// Messages that are too short to contain their id are recognised by their shape.
    short: BTreeMap<ShortMessageKey, MessageId>,
}

impl Payloads {
    /// Creates the body of message `id`. A second short message of the same shape would be
    /// indistinguishable from the first, so it is extended to [`MIN_LEN`] bytes.
    pub(super) fn make(
        &mut self,
        id: MessageId,
        from: Uuid,
        multicast: bool,
        kind: Kind,
        size: usize,
    ) -> Body {
        let size = if kind == Kind::Empty { 0 } else { size };
        if size < MIN_LEN && *self.short.entry((from, multicast, kind, size)).or_insert(id) == id {
            return kind.wrap(vec![0; size].into());
        }
        let kind = if kind == Kind::Empty { Kind::Bytes } else { kind };
        let content = payload::make(id, size);
        self.sent.insert(id, (kind, content.len()));
        kind.wrap(content)
    }

    /// Returns the id of the message with exactly this body, or a description of the mismatch.
    pub(super) fn identify(
        &self,
        from: Uuid,
        multicast: bool,
        body: &Body,
    ) -> Result<MessageId, &'static str> {
        const UNKNOWN: &str = "the message was never sent";
        let (kind, content) =
            Kind::unwrap(body).ok_or("its payload type differs from the type sent")?;
        if content.len() < MIN_LEN && content.iter().all(|b| *b == 0) {
            return self.short.get(&(from, multicast, kind, content.len())).copied().ok_or(UNKNOWN);
        }
        let id = payload::read(&content).ok_or("its content is corrupted")?;
        match *self.sent.get(&id).ok_or(UNKNOWN)? {
            (_, size) if size != content.len() => Err("its length differs from the length sent"),
            (sent, _) if sent != kind => Err("its payload type differs from the type sent"),
            _ => Ok(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups_core::Rng;
    use rgroups_core::types::capabilities;

    #[test]
    fn bodies_of_every_kind_and_size_are_recognised() {
        let (mut payloads, from) = (Payloads::default(), capabilities::make(&mut Rng::new(1), 0));
        let shapes = Kind::ALL.into_iter().flat_map(|k| [0, 0, 3, 8, 100].map(|size| (k, size)));
        let sent: Vec<(MessageId, Body)> = (0..)
            .map(MessageId)
            .zip(shapes)
            .map(|(id, (kind, size))| (id, payloads.make(id, from, true, kind, size)))
            .collect();
        for (id, body) in &sent {
            assert_eq!(payloads.identify(from, true, body), Ok(*id));
        }
        let retyped = Kind::Object.wrap(payload::make(MessageId(4), 100));
        assert_eq!(
            payloads.identify(from, true, &retyped),
            Err("its payload type differs from the type sent")
        );
    }
}
