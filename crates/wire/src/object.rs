//! Typed objects carried by an `ObjectMessage`, and values in JGroups' own object encodings.

use crate::{Address, Digest, SeqnoList, View, ViewId};
use alloc::string::String;
use bytes::Bytes;

/// An object of a class with a magic id, or a wrapped value.
#[derive(Clone, Debug, PartialEq)]
pub enum Object {
    /// A list of seqnos (magic 15).
    SeqnoList(SeqnoList),
    /// A `Digest` (magic 9) or `MutableDigest` (magic 10).
    Digest {
        /// Whether the class is `MutableDigest`. Both classes have the same encoding.
        mutable: bool,
        /// The digest.
        digest: Digest,
    },
    /// A `View` (magic 4), or a `MergeView` (magic 6) if it has subgroups.
    View(View),
    /// A view id (magic 5).
    ViewId(ViewId),
    /// An address of any class (magic 1, 11, 12, 13, 14, 19 or 22).
    Address(Address),
    /// A primitive, string or byte array in object stream encoding (magic 21).
    Primitive(Value),
    /// An object buffer, or null (magic 20); see [`Value::decode_buffer`].
    Wrapped(Option<Bytes>),
    /// An object of a [foreign](crate::foreign) class that has a decoder.
    Foreign(crate::foreign::Streamable),
}

/// A value in JGroups' own object encodings. Other objects are kept as opaque bytes and never
/// instantiated.
///
/// Where a variant lists two tags, the first is that of the primitive Java type and the second that
/// of the boxed type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Null (tag 0).
    Null,
    /// A `boolean` (tags 1, 2).
    Bool(bool),
    /// A `byte` (tags 3, 4).
    Byte(i8),
    /// A `char` (tags 5, 6).
    Char(u16),
    /// A `double` (tags 7, 8), stored as bits so that equality is exact.
    Double(u64),
    /// A `float` (tags 9, 10), stored as bits so that equality is exact.
    Float(u32),
    /// An `int` (tags 11, 12).
    Int(i32),
    /// A `long` (tags 13, 14).
    Long(i64),
    /// A `short` (tags 15, 16).
    Short(i16),
    /// A `String` (tag 17).
    Str(String),
    /// A `byte[]` (tag 18).
    Bytes(Bytes),
    /// A `Class` (tag 19), identified by the tag of its type.
    Class(u8),
    /// A `Streamable` object (tag 50), kept in its encoded `gen` form: `01`, magic id, body.
    Streamable(Bytes),
    /// An opaque object in Java serialisation (tag 51).
    Java(Bytes),
}
