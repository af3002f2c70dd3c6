//! Messages: destination, source, flags, headers, and a body of one of eight built-in types.

use crate::{Address, Extension, Flags, Headers, Hints, Object};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

/// A JGroups message. The default value is an empty multicast.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Message {
    /// The destination, or `None` for the whole group.
    pub dest: Option<Address>,
    /// The source. The transport fills it in if it is unset.
    pub src: Option<Address>,
    /// Flags that are sent with the message.
    pub flags: Flags,
    /// Process-local flags that are not sent.
    pub hints: Hints,
    /// The headers added by protocols.
    pub headers: Headers,
    /// The payload.
    pub body: Body,
}

/// The payload of a message, with one variant per JGroups message type.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Body {
    /// Type 2 (`EmptyMessage`): no payload.
    #[default]
    Empty,
    /// Type 0 (`BytesMessage`): bytes, or null.
    Bytes(Option<Bytes>),
    /// Type 1 (`NioMessage`): bytes with a direct-memory flag.
    Nio {
        /// The direct-memory flag.
        direct: bool,
        /// The bytes, or null.
        bytes: Option<Bytes>,
    },
    /// Type 3 (`ObjectMessage`): a typed object, or null.
    Object(Option<Box<Object>>),
    /// Type 4 (`LongMessage`): a 64-bit integer.
    Long(i64),
    /// Type 5 (`CompositeMessage`): nested messages.
    Composite(Vec<Message>),
    /// Type 6 (`FragmentedMessage`): a slice of another message.
    Fragment(Bytes),
    /// Type 7 (`BatchMessage`): nested messages from one original sender.
    Batch {
        /// The original sender.
        sender: Option<Address>,
        /// The messages.
        messages: Vec<Message>,
    },
    /// A user-registered type (id 32 or higher). The payload has no length prefix, so the ordinary
    /// decoders accept it only where it extends to the end of the input.
    User(i16, Bytes),
    /// A payload of any type that contains a [foreign](crate::foreign) class without a decoder.
    Opaque(Box<crate::foreign::OpaquePayload>),
}

impl Body {
    /// Creates a byte payload.
    #[must_use]
    pub fn bytes(b: impl Into<Bytes>) -> Self {
        Body::Bytes(Some(b.into()))
    }

    /// Creates a typed object payload.
    #[must_use]
    pub fn object(o: Object) -> Self {
        Body::Object(Some(Box::new(o)))
    }

    /// Returns the type id that precedes a message with this body.
    #[must_use]
    #[inline]
    pub fn type_id(&self) -> i16 {
        match self {
            Body::Bytes(_) => 0,
            Body::Nio { .. } => 1,
            Body::Empty => 2,
            Body::Object(_) => 3,
            Body::Long(_) => 4,
            Body::Composite(_) => 5,
            Body::Fragment(_) => 6,
            Body::Batch { .. } => 7,
            Body::User(id, _) => *id,
            Body::Opaque(payload) => payload.type_id,
        }
    }

    /// Returns the bytes of a non-null byte payload (types 0 and 1).
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> Option<&Bytes> {
        match self {
            Body::Bytes(b) | Body::Nio { bytes: b, .. } => b.as_ref(),
            _ => None,
        }
    }
}

impl Message {
    /// Creates a multicast message.
    #[must_use]
    #[inline]
    pub fn multicast(body: Body) -> Self {
        // `..Self::default()` would build and drop a second body for every message.
        let (flags, hints, headers) = Default::default();
        Self { dest: None, src: None, flags, hints, headers, body }
    }

    /// Creates a unicast message.
    #[must_use]
    pub fn unicast(to: impl Into<Address>, body: Body) -> Self {
        Self { dest: Some(to.into()), ..Self::multicast(body) }
    }

    /// Returns the message with `flags` added.
    #[must_use]
    pub fn with_flags(mut self, flags: Flags) -> Self {
        self.flags |= flags;
        self
    }

    /// Marks the message as control traffic, which waits neither for credit nor for capacity in a
    /// send window.
    pub fn mark_control(&mut self) {
        self.flags |= Flags::NO_FC;
        self.hints |= Hints::CONTROL;
    }

    /// Returns the message marked as control traffic; see [`Message::mark_control`].
    #[must_use]
    pub fn into_control(mut self) -> Self {
        self.mark_control();
        self
    }

    /// Returns the message with `header` added, replacing any header of the same protocol.
    #[must_use]
    #[inline]
    pub fn with_header(mut self, id: crate::ProtId, header: crate::Header) -> Self {
        self.headers.put(id, header);
        self
    }

    /// Adds an [envelope](crate::envelope) with `extension`.
    #[must_use]
    #[inline]
    pub fn with_extension(mut self, extension: Extension) -> Self {
        self.headers.put_extension(extension);
        self
    }

    /// Creates an empty unicast that carries a [control](crate::envelope::Role::Control) extension.
    /// It bypasses ordering, retransmission and flow control.
    #[must_use]
    pub fn of_extension(to: impl Into<Address>, extension: Extension) -> Self {
        Self::unicast(to, Body::Empty)
            .with_flags(Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC)
            .with_extension(extension)
    }

    /// Returns whether any of `flags` is set.
    #[must_use]
    #[inline]
    pub fn has(&self, flags: Flags) -> bool {
        self.flags.intersects(flags)
    }

    /// Returns whether the message is addressed to the whole group.
    #[must_use]
    #[inline]
    pub fn is_multicast(&self) -> bool {
        self.dest.is_none()
    }
}
