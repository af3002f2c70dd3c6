//! Encoding of typed objects (`gen` in layout tables): presence byte, magic id, body.
//!
//! | bytes | field |
//! |-------|-------|
//! | 1 | 00 null, 01 present |
//! | 2 | magic id of the class |
//! | … | body of that class; it has no length prefix, so the class must be known |

use crate::error::DecodeErrorKind;
use crate::foreign::{Class, Streamable};
use crate::object::{Object, Value};
use crate::primitive::WriteExt;
use crate::{Address, Decode, Decoded, Digest, Encode, Reader, SeqnoList, View, ViewId, Writer};
use bytes::Bytes;

/// The length of the presence byte and the magic id.
const PREFIX_LEN: usize = 3;

impl Object {
    /// Returns the magic id of the object's JGroups class.
    #[must_use]
    pub fn magic(&self) -> i16 {
        match self {
            Object::View(v) if v.is_merge() => 6,
            Object::View(_) => 4,
            Object::ViewId(_) => 5,
            Object::Digest { mutable: false, .. } => 9,
            Object::Digest { mutable: true, .. } => 10,
            Object::SeqnoList(_) => 15,
            Object::Wrapped(_) => 20,
            Object::Primitive(_) => 21,
            Object::Address(a) => a.magic(),
            Object::Foreign(object) => object.magic(),
        }
    }

    /// Writes an object or null.
    pub fn encode_gen(object: Option<&Object>, w: &mut impl Writer) {
        w.bool(object.is_some());
        if let Some(object) = object {
            w.i16(object.magic());
            object.encode_body(w);
        }
    }

    /// Reads an object or null. A foreign class is an error unless `r` has its decoder.
    pub fn decode_gen(r: &mut Reader) -> Decoded<Option<Object>> {
        if !r.bool("object presence")? {
            return Ok(None);
        }
        let magic = r.i16("object class")?;
        r.nested("object", |r| Self::decode_body(magic, r)).map(Some)
    }

    fn encode_body(&self, w: &mut impl Writer) {
        match self {
            Object::SeqnoList(v) => v.encode(w),
            Object::Digest { digest, .. } => digest.encode(w),
            Object::View(v) => v.encode(w),
            Object::ViewId(v) => v.encode(w),
            Object::Address(v) => v.encode_body(w),
            Object::Primitive(v) => v.encode_stream(w),
            Object::Wrapped(v) => w.counted(v.as_ref()),
            Object::Foreign(v) => w.put(&v.encoded()[PREFIX_LEN..]),
        }
    }

    fn decode_body(magic: i16, r: &mut Reader) -> Decoded<Self> {
        Ok(match magic {
            4 => Object::View(View::decode(r)?),
            5 => Object::ViewId(ViewId::decode(r)?),
            6 => Object::View(View::decode_merge(r)?),
            9 | 10 => Object::Digest { mutable: magic == 10, digest: Digest::decode(r)? },
            15 => Object::SeqnoList(SeqnoList::decode(r)?),
            20 => Object::Wrapped(r.counted("wrapped object")?),
            // JGroups wraps a `Streamable` with magic 20. Here it could consume the rest of the input.
            21 if r.unread().first() == Some(&50) => {
                return Err(r.error("object", DecodeErrorKind::BadTag(50)));
            }
            21 => match Value::decode_stream(r)? {
                // JGroups wraps Java-serialised values with magic 20. Under magic 21 such a value
                // would consume the rest of the input.
                Value::Java(_) => return Err(r.error("object", DecodeErrorKind::BadTag(51))),
                v => Object::Primitive(v),
            },
            1 | 11 | 12 | 13 | 14 | 19 | 22 => Object::Address(Address::decode_body(magic, r)?),
            _ => {
                let start = r.position() - PREFIX_LEN;
                let class = Class::decode(magic, r)?;
                r.foreign_body(class, "object", DecodeErrorKind::UnknownObject(magic))?;
                let object = Streamable::from_encoded(r.read_since(start));
                Object::Foreign(object.ok_or(r.error("object", DecodeErrorKind::BadValue))?)
            }
        })
    }

    /// Returns the payload size that JGroups computes for the object (presence byte, magic id and
    /// body), which flow control and fragmentation use.
    ///
    /// The result differs from the encoded size if a site address contains non-ASCII text, because
    /// JGroups counts UTF-16 code units.
    #[must_use]
    pub fn java_size(object: Option<&Object>) -> usize {
        let mut written = crate::Counter::default();
        Object::encode_gen(object, &mut written);
        written.0 - object.map_or(0, Object::extra_string_bytes)
    }

    /// Returns the number of bytes by which the encoded strings in this object exceed their length
    /// in UTF-16 code units.
    fn extra_string_bytes(&self) -> usize {
        fn of(a: &Address) -> usize {
            let (site, name) = match a {
                Address::Site(s) => (&s.site, &s.name),
                Address::SiteMaster(s) => (&s.site, &s.name),
                _ => return 0,
            };
            let surplus = |s: &alloc::string::String| {
                let mut utf = crate::Counter::default();
                utf.utf(s);
                (utf.0 - 2).saturating_sub(s.encode_utf16().count())
            };
            site.iter().chain(name).map(surplus).sum()
        }
        match self {
            Object::Address(a) => of(a),
            Object::ViewId(v) => of(&v.creator),
            Object::Digest { digest, .. } => digest.entries.iter().map(|(a, _)| of(a)).sum(),
            Object::View(v) => of(&v.id.creator) + v.members().iter().map(of).sum::<usize>(),
            Object::SeqnoList(_)
            | Object::Primitive(_)
            | Object::Wrapped(_)
            | Object::Foreign(_) => 0,
        }
    }
}

/// Encodes a non-null object as a [`Value::Streamable`].
impl From<&Object> for Value {
    fn from(object: &Object) -> Self {
        let mut out = alloc::vec::Vec::new();
        Object::encode_gen(Some(object), &mut out);
        Value::Streamable(Bytes::from(out))
    }
}
