//! An encoded instance of a Java class.

use super::class::{Class, NAMED};
use crate::{Reader, WriteExt, Writer};
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;

/// An instance of a Java class that implements JGroups' `Streamable`: its class, and the bytes that
/// its `writeTo` has written. Cloning shares the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Streamable {
    /// The output of `Util.writeGenericStreamable`: `01`, the magic number, the class name if that
    /// number is -1, and the body.
    encoded: Bytes,
}

impl Streamable {
    /// Creates an instance of the class with a magic number.
    ///
    /// # Panics
    /// Panics if `magic` is negative.
    #[must_use]
    pub fn with_magic(magic: i16, bytes: &[u8]) -> Self {
        assert!(magic >= 0, "the magic number {magic} is negative");
        Self { encoded: [&[1], &magic.to_be_bytes()[..], bytes].concat().into() }
    }

    /// Creates an instance of the class with a name, as returned by Java's `Class.getName()`.
    #[must_use]
    pub fn named(name: &str, bytes: &[u8]) -> Self {
        let mut encoded = Vec::new();
        encoded.bool(true);
        encoded.i16(NAMED);
        encoded.utf(name);
        encoded.put(bytes);
        Self { encoded: encoded.into() }
    }

    /// Returns the class.
    #[must_use]
    pub fn class(&self) -> Class {
        self.parts().0
    }

    /// Returns the output of the class's `writeTo`.
    #[must_use]
    pub fn bytes(&self) -> Bytes {
        self.parts().1
    }

    /// Wraps the output of JGroups' `Util.writeGenericStreamable`. Returns `None` if it is null or
    /// does not start with a class.
    #[must_use]
    pub fn from_encoded(encoded: Bytes) -> Option<Self> {
        split(&encoded)?;
        Some(Self { encoded })
    }

    /// Returns the encoding that [`Streamable::from_encoded`] accepts.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    pub(crate) fn magic(&self) -> i16 {
        i16::from_be_bytes([self.encoded[1], self.encoded[2]])
    }

    fn parts(&self) -> (Class, Bytes) {
        split(&self.encoded).expect("every constructor writes or checks the class")
    }
}

fn split(encoded: &Bytes) -> Option<(Class, Bytes)> {
    let mut r = Reader::new(encoded.clone());
    if !r.bool("object presence").ok()? {
        return None;
    }
    let magic = r.i16("object class").ok()?;
    Some((Class::decode(magic, &mut r).ok()?, r.rest()))
}

impl fmt::Debug for Streamable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (class, bytes) = self.parts();
        f.debug_struct("Streamable").field("class", &class).field("bytes", &bytes).finish()
    }
}
