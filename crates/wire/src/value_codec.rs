//! Encoding of values: a tag byte followed by a body.
//!
//! The body differs between an object *buffer* (the value is the whole payload) and an object
//! *stream* (the value is one of several).
//!
//! | tag | type | in a buffer | in a stream |
//! |-----|------|-------------|-------------|
//! | 0 | null | | |
//! | 1, 2 | boolean | 1 byte, written with tag 1 | 1 byte, written with tag 2 |
//! | 3, 4 | byte | 1 byte | 1 byte |
//! | 5, 6 | char | u16 | u16 |
//! | 7, 8 | double | 8 bytes | 8 bytes |
//! | 9, 10 | float | 4 bytes | 4 bytes |
//! | 11, 12 | int | cint | i32 |
//! | 13, 14 | long | clong | i64 |
//! | 15, 16 | short | i16 | i16 |
//! | 17 | String | jstr | jstr |
//! | 18 | byte[] | remaining bytes | i32 length, bytes |
//! | 19 | Class | tag of the type | tag of the type |
//! | 50 | Streamable | gen | gen |
//! | 51 | Serializable | remaining bytes, opaque | remaining bytes, opaque |
//!
//! Matches `Util.objectToBuffer` and `Util.objectToStream`. JGroups writes the tags of the boxed
//! types; the decoder treats the tags of the primitive types as equivalent.

use crate::error::DecodeErrorKind;
use crate::object::{Object, Value};
use crate::primitive::WriteExt;
use crate::{Decoded, Reader, Writer};
use bytes::Bytes;

const STREAMABLE: u8 = 50;
const JAVA: u8 = 51;

/// The encoding of a value: object buffer or object stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Buffer,
    Stream,
}

impl Value {
    /// Writes the value as an object buffer: the payload of a message with flag SERIALIZED.
    pub fn encode_buffer(&self, w: &mut impl Writer) {
        self.encode_as(Encoding::Buffer, w);
    }

    /// Writes the value into an object stream.
    pub fn encode_stream(&self, w: &mut impl Writer) {
        self.encode_as(Encoding::Stream, w);
    }

    /// Reads an object buffer that occupies all of `bytes`.
    pub fn decode_buffer(bytes: Bytes) -> Decoded<Self> {
        let mut r = Reader::new(bytes);
        let v = Self::decode_as(Encoding::Buffer, &mut r)?;
        r.finish("object buffer")?;
        Ok(v)
    }

    /// Reads one value from an object stream. A [`Value::Java`] consumes the rest of `r`, because
    /// finding its end would require a full Java serialisation parser.
    pub fn decode_stream(r: &mut Reader) -> Decoded<Self> {
        Self::decode_as(Encoding::Stream, r)
    }

    /// Returns the tag of the value's type, as used in [`Value::Class`].
    #[must_use]
    pub fn tag(&self) -> u8 {
        match self {
            Value::Null => 0,
            Value::Bool(_) => 2,
            Value::Byte(_) => 4,
            Value::Char(_) => 6,
            Value::Double(_) => 8,
            Value::Float(_) => 10,
            Value::Int(_) => 12,
            Value::Long(_) => 14,
            Value::Short(_) => 16,
            Value::Str(_) => 17,
            Value::Bytes(_) => 18,
            Value::Class(_) => 19,
            Value::Streamable(_) => STREAMABLE,
            Value::Java(_) => JAVA,
        }
    }

    fn encode_as(&self, encoding: Encoding, w: &mut impl Writer) {
        match (self, encoding) {
            // Boolean is the only type for which JGroups writes different tags in the two forms.
            (Value::Bool(_), Encoding::Buffer) => w.u8(1),
            _ => w.u8(self.tag()),
        }
        match (self, encoding) {
            (Value::Null, _) => {}
            (Value::Bool(v), _) => w.bool(*v),
            (Value::Byte(v), _) => w.u8(*v as u8),
            (Value::Char(v), _) => w.u16(*v),
            (Value::Double(v), _) => w.u64(*v),
            (Value::Float(v), _) => w.u32(*v),
            (Value::Int(v), Encoding::Buffer) => w.cint(*v),
            (Value::Int(v), Encoding::Stream) => w.i32(*v),
            (Value::Long(v), Encoding::Buffer) => w.clong(*v),
            (Value::Long(v), Encoding::Stream) => w.i64(*v),
            (Value::Short(v), _) => w.i16(*v),
            (Value::Str(v), _) => w.jstr(v),
            (Value::Bytes(v), Encoding::Stream) => w.counted(Some(v)),
            (Value::Class(tag), _) => w.u8(*tag),
            (Value::Bytes(v), Encoding::Buffer) | (Value::Streamable(v) | Value::Java(v), _) => {
                w.put_shared(v);
            }
        }
    }

    fn decode_as(encoding: Encoding, r: &mut Reader) -> Decoded<Self> {
        const FIELD: &str = "object";
        Ok(match (r.u8("object tag")?, encoding) {
            (0, _) => Value::Null,
            (1 | 2, _) => Value::Bool(r.bool(FIELD)?),
            (3 | 4, _) => Value::Byte(r.u8(FIELD)? as i8),
            (5 | 6, _) => Value::Char(r.u16(FIELD)?),
            (7 | 8, _) => Value::Double(r.u64(FIELD)?),
            (9 | 10, _) => Value::Float(r.u32(FIELD)?),
            (11 | 12, Encoding::Buffer) => Value::Int(r.cint(FIELD)?),
            (11 | 12, Encoding::Stream) => Value::Int(r.i32(FIELD)?),
            (13 | 14, Encoding::Buffer) => Value::Long(r.clong(FIELD)?),
            (13 | 14, Encoding::Stream) => Value::Long(r.i64(FIELD)?),
            (15 | 16, _) => Value::Short(r.i16(FIELD)?),
            (17, _) => Value::Str(r.jstr(FIELD)?),
            (18, Encoding::Buffer) => Value::Bytes(r.rest()),
            (18, Encoding::Stream) => Value::Bytes(
                r.counted(FIELD)?.ok_or_else(|| r.error(FIELD, DecodeErrorKind::BadValue))?,
            ),
            (19, _) => Value::Class(r.u8("class tag")?),
            // In a buffer the object extends to the end, regardless of its class. In a stream that
            // is assumed if its class has no decoder, so only the last value may lack one.
            (STREAMABLE, Encoding::Buffer) => Value::Streamable(r.rest()),
            (STREAMABLE, Encoding::Stream) => {
                let start = r.position();
                match Object::decode_gen(r) {
                    Ok(_) => {}
                    Err(error) if error.is_foreign() => drop(r.rest()),
                    Err(error) => return Err(error),
                }
                Value::Streamable(r.read_since(start))
            }
            (JAVA, _) => Value::Java(r.rest()),
            (tag, _) => {
                return Err(r.error("object tag", DecodeErrorKind::BadTag(u32::from(tag))));
            }
        })
    }
}
