//! Application payloads. Each payload contains its message id, and every byte of it can be
//! verified.

use crate::history::MessageId;
use bytes::{BufMut, Bytes, BytesMut};
use memchr::memmem::Finder;
use rgroups_core::wire::{Body, Message, Object, ProtId, Value};
use std::sync::LazyLock;

/// Minimum payload size in bytes: a marker and the message id.
pub const MIN_LEN: usize = 8;

/// The id of the header that the application adds to some messages, as a Java application can.
pub(crate) const HEADER_ID: ProtId = ProtId(1900);

/// The marker at the start of every payload.
const MAGIC: u32 = 0x7267_7031;

/// The type of a message body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A byte array.
    #[default]
    Bytes,
    /// An object that holds a byte array.
    Object,
    /// Several byte arrays in one message.
    Composite,
    /// No payload; the size is ignored.
    Empty,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 4] = [Kind::Bytes, Kind::Object, Kind::Composite, Kind::Empty];

    /// Returns the name used in saved scenarios.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Kind::Bytes => "bytes",
            Kind::Object => "object",
            Kind::Composite => "composite",
            Kind::Empty => "empty",
        }
    }

    /// Wraps `content` in a body of this kind.
    #[must_use]
    pub fn wrap(self, mut content: Bytes) -> Body {
        match self {
            Kind::Bytes => Body::bytes(content),
            Kind::Object => Body::object(Object::Primitive(Value::Bytes(content))),
            Kind::Composite => {
                // The first part holds at least the marker and the id. `find_message_ids` searches packets
                // for these eight bytes and would miss them if they were split between the parts.
                let first = content.split_to((content.len() / 2).max(MIN_LEN).min(content.len()));
                Body::Composite([first, content].map(|b| Message::multicast(Body::bytes(b))).into())
            }
            Kind::Empty => Body::Empty,
        }
    }

    /// Returns the kind and content of a body. The inverse of [`Kind::wrap`].
    #[must_use]
    pub fn unwrap(body: &Body) -> Option<(Kind, Bytes)> {
        match body {
            Body::Empty => Some((Kind::Empty, Bytes::new())),
            Body::Object(Some(object)) => match &**object {
                Object::Primitive(Value::Bytes(b)) => Some((Kind::Object, b.clone())),
                _ => None,
            },
            Body::Composite(parts) => {
                let parts: Option<Vec<&[u8]>> =
                    parts.iter().map(|m| m.body.as_bytes().map(|b| &b[..])).collect();
                Some((Kind::Composite, parts?.concat().into()))
            }
            _ => Some((Kind::Bytes, body.as_bytes()?.clone())),
        }
    }
}

/// Creates the payload of a message, at least [`MIN_LEN`] bytes long.
#[must_use]
pub fn make(message: MessageId, size: usize) -> Bytes {
    let size = size.max(MIN_LEN);
    let mut b = BytesMut::with_capacity(size);
    b.put_u32(MAGIC);
    b.put_u32(message.0);
    while b.len() < size {
        let filler = filler(message, b.len());
        b.put_slice(&filler[..filler.len().min(size - b.len())]);
    }
    b.freeze()
}

/// Returns the id in a payload, if the payload is exactly as [`make`] created it.
#[must_use]
pub fn read(bytes: &[u8]) -> Option<MessageId> {
    let magic = u32::from_be_bytes(bytes.get(0..4)?.try_into().ok()?);
    let message = MessageId(u32::from_be_bytes(bytes.get(4..8)?.try_into().ok()?));
    let mut at = MIN_LEN;
    while at < bytes.len() {
        let filler = filler(message, at);
        let end = bytes.len().min(at + filler.len());
        if !filler.starts_with(&bytes[at..end]) {
            return None;
        }
        at = end;
    }
    (magic == MAGIC).then_some(message)
}

/// Returns the ids of all payloads that start within `bytes`.
pub fn find_message_ids(bytes: &[u8]) -> impl Iterator<Item = MessageId> + '_ {
    static FINDER: LazyLock<Finder<'_>> =
        LazyLock::new(|| Finder::new(&MAGIC.to_be_bytes()).into_owned());
    let begins = FINDER.find_iter(bytes).filter_map(|at| bytes.get(at..at + MIN_LEN));
    begins.map(|w| MessageId(u32::from_be_bytes([w[4], w[5], w[6], w[7]])))
}

/// Returns the next bytes of the payload of `message`, from offset `at`. All payloads repeat one
/// pattern, each from a different position.
fn filler(message: MessageId, at: usize) -> &'static [u8] {
    const PERIOD: usize = 1 << 16;
    static PATTERN: LazyLock<Vec<u8>> =
        LazyLock::new(|| (0..PERIOD).map(|i| (i * 7 + (i >> 8)) as u8).collect());
    &PATTERN[(message.0 as usize % PERIOD * 131 + at) % PERIOD..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_round_trips_and_detects_corruption() {
        let bytes = make(MessageId(77), 3_000);
        assert_eq!(read(&bytes), Some(MessageId(77)));
        let mut wrong = bytes.to_vec();
        wrong[2_345] ^= 1;
        assert_eq!(read(&wrong), None);
    }
}
