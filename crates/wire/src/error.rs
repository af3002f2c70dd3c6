//! Decoding errors. The error type is small and `Copy`, so reporting a failure never allocates.

use core::fmt;

/// An error that describes why and where decoding failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeError {
    /// The field or object that was being read.
    pub what: &'static str,
    /// The cause of the failure.
    pub kind: DecodeErrorKind,
    /// The byte offset at which decoding stopped, from the start of the decoder's input.
    pub at: usize,
}

/// The kinds of [`DecodeError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeErrorKind {
    /// The input ended in the middle of a field.
    Short,
    /// The given number of bytes remained after the object.
    Trailing(usize),
    /// A tag, type or presence byte has an invalid value.
    BadTag(u32),
    /// A header has an unknown magic id.
    UnknownHeader(i16),
    /// An object has a class without a decoder. Holds its magic id, which is -1 for a named class.
    UnknownObject(i16),
    /// A user-defined message type without a decoder is followed by other data.
    UnknownMessageType(i16),
    /// A length or count exceeds the remaining input or a decoder limit.
    TooLong(u64),
    /// The peer uses an incompatible JGroups version.
    Version(u16),
    /// A string is not validly encoded.
    BadText,
    /// Objects are nested more deeply than any legitimate sender nests them.
    TooDeep,
    /// The field is well-formed, but its value is invalid.
    BadValue,
}

impl DecodeError {
    /// Returns whether decoding stopped at a [foreign](crate::foreign) class without a decoder.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        use DecodeErrorKind::{UnknownHeader, UnknownMessageType, UnknownObject};
        matches!(self.kind, UnknownHeader(_) | UnknownObject(_) | UnknownMessageType(_))
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, at, .. } = self;
        match self.kind {
            DecodeErrorKind::Short => write!(f, "{what}: unexpected end of input at byte {at}"),
            DecodeErrorKind::Trailing(n) => write!(f, "{what}: {n} trailing bytes at byte {at}"),
            DecodeErrorKind::BadTag(t) => write!(f, "{what}: unknown tag {t} at byte {at}"),
            DecodeErrorKind::UnknownHeader(m) => {
                write!(f, "{what}: unknown header class (magic id {m}) at byte {at}")
            }
            DecodeErrorKind::UnknownObject(m) => {
                write!(f, "{what}: unknown object class (magic id {m}) at byte {at}")
            }
            DecodeErrorKind::UnknownMessageType(id) => {
                write!(f, "{what}: unknown message type {id} at byte {at}")
            }
            DecodeErrorKind::TooLong(n) => {
                write!(f, "{what}: length {n} at byte {at} exceeds the input or a limit")
            }
            DecodeErrorKind::Version(v) => write!(
                f,
                "{what}: version {}.{}.{} is not compatible",
                v >> 11,
                (v >> 6) & 31,
                v & 63
            ),
            DecodeErrorKind::BadText => write!(f, "{what}: malformed string at byte {at}"),
            DecodeErrorKind::TooDeep => write!(f, "{what}: nested too deeply at byte {at}"),
            DecodeErrorKind::BadValue => write!(f, "{what}: invalid value at byte {at}"),
        }
    }
}

impl core::error::Error for DecodeError {}
