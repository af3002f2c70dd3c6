//! The identity of a foreign class, and its decoder.

use crate::{Decoded, Reader};
use alloc::borrow::Cow;
use core::fmt;

/// The magic number that announces a class name.
pub(crate) const NAMED: i16 = -1;

/// A Java class, as JGroups identifies it on the wire.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// A header or object whose class was registered with `ClassConfigurator.add`.
    Magic(i16),
    /// An object without a magic number, by the result of `Class.getName()`.
    Name(Cow<'static, str>),
    /// A message class that was registered with `MessageFactory.register`.
    MessageType(i16),
}

impl Class {
    /// Reads the class of an object, whose magic number has been read.
    pub(crate) fn decode(magic: i16, r: &mut Reader) -> Decoded<Self> {
        if magic == NAMED {
            return Ok(Self::Name(r.utf("class name")?.into()));
        }
        Ok(Self::Magic(magic))
    }
}

/// Escapes and shortens the name, which comes from a peer.
impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Magic(magic) => write!(f, "the class with magic number {magic}"),
            Self::Name(name) => {
                let end = name.char_indices().nth(256).map_or(name.len(), |(end, _)| end);
                write!(f, "the class {}", name[..end].escape_debug())
            }
            Self::MessageType(id) => write!(f, "the message type {id}"),
        }
    }
}

/// The decoders of a member.
pub type Decoders = &'static [Decoder];

/// Finds the end of the instances of a Java class, by reading the fields that its `writeTo` writes.
///
/// The function runs on the driver and gets untrusted input, so it must neither block nor panic.
/// JGroups' own headers, addresses and views need no decoder, and cannot be redefined.
#[derive(Clone, Debug)]
pub struct Decoder {
    pub(crate) class: Class,
    pub(crate) read: fn(&mut Reader) -> Decoded<()>,
}

impl Decoder {
    /// Creates the decoder of a [`Class::Magic`].
    #[must_use]
    pub const fn magic(magic: i16, read: fn(&mut Reader) -> Decoded<()>) -> Self {
        Self { class: Class::Magic(magic), read }
    }

    /// Creates the decoder of a [`Class::Name`], such as `com.example.Shop$Order`.
    #[must_use]
    pub const fn named(name: &'static str, read: fn(&mut Reader) -> Decoded<()>) -> Self {
        Self { class: Class::Name(Cow::Borrowed(name)), read }
    }

    /// Creates the decoder of a [`Class::MessageType`], which reads the output of `writePayload`.
    #[must_use]
    pub const fn message_type(id: i16, read: fn(&mut Reader) -> Decoded<()>) -> Self {
        Self { class: Class::MessageType(id), read }
    }
}
