//! Headers, objects and message types of classes that a Java application defines.
//!
//! JGroups writes such a *foreign* class without a length, so the ordinary decoders stop at it. A
//! registered [`Decoder`] finds its end. Without one, [`Frame::recover`](crate::Frame::recover) infers
//! the end from what follows, so that the message can be skipped (docs/internals/wire.md).

mod class;
mod headers;
mod recover;
mod streamable;

pub use class::{Class, Decoder, Decoders};
pub use recover::{Recovered, SeenHeaders, Unreadable};
pub use streamable::Streamable;

use crate::{Body, Header, Message};
use bytes::Bytes;

/// A header of a foreign class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignHeader {
    /// The magic number of the class.
    pub magic: i16,
    /// The output of its `writeTo`. It is a copy, which does not keep the receive buffer allocated.
    pub bytes: Bytes,
    /// Whether the end of `bytes` was inferred, because the class has no decoder.
    pub is_inferred: bool,
}

/// A payload that contains a class without a decoder. It is kept for retransmission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpaquePayload {
    /// The message type.
    pub type_id: i16,
    /// The first class without a decoder.
    pub class: Class,
    /// The encoded payload.
    pub bytes: Bytes,
}

impl Message {
    /// Returns the first class of this message that has no decoder. Such a message must not reach
    /// the application.
    #[must_use]
    #[inline]
    pub fn unknown_class(&self) -> Option<Class> {
        for (_, header) in self.headers.iter() {
            if let Header::Foreign(header) = header
                && header.is_inferred
            {
                return Some(Class::Magic(header.magic));
            }
        }
        match &self.body {
            Body::Opaque(payload) => Some(payload.class.clone()),
            _ => None,
        }
    }
}
