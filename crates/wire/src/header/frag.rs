//! The headers of the fragmentation protocols FRAG2, FRAG3 and FRAG4.

use crate::primitive::WriteExt;
use crate::{Decode, Decoded, Encode, Header, Headers, Reader, Writer};

/// The header of a message fragment in FRAG2 and FRAG4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FragHeader {
    /// The id of the original message, unique per sender.
    pub id: i64,
    /// The index of this fragment, starting at 0.
    pub frag: i32,
    /// The total number of fragments.
    pub total: i32,
    /// Whether the reassembled bytes are an encoded message rather than a payload.
    pub needs_deserialization: bool,
    /// The type id of the original message (FRAG4).
    pub original_type: i16,
}

/// The header of a message fragment in FRAG3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frag3Header {
    /// The id of the original message, unique per sender.
    pub id: i32,
    /// The index of this fragment, starting at 0.
    pub frag: i32,
    /// The total number of fragments.
    pub total: i32,
    /// The length of the whole payload, in bytes.
    pub original_length: i32,
    /// The byte offset of this fragment in the payload.
    pub offset: i32,
    /// Whether the reassembled bytes are an encoded message rather than a payload.
    pub needs_deserialization: bool,
}

impl Header {
    /// Returns the fields that the headers of all fragmentation protocols have in common, or `None`
    /// for a header of another protocol.
    #[must_use]
    #[inline]
    pub fn fragment(&self) -> Option<FragHeader> {
        match self {
            Header::Frag(header) => Some(*header),
            Header::Frag3(header) => Some(FragHeader {
                id: header.id.into(),
                frag: header.frag,
                total: header.total,
                needs_deserialization: header.needs_deserialization,
                original_type: 0,
            }),
            _ => None,
        }
    }
}

impl Headers {
    /// Returns the header of the fragmentation protocol, if the message is a fragment.
    #[must_use]
    #[inline]
    pub fn fragment(&self) -> Option<FragHeader> {
        self.iter().find_map(|(_, header)| header.fragment())
    }
}

/// Matches `FragHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | clong | id |
/// | cint | fragment index, starting at 0 |
/// | cint | number of fragments |
/// | 1 | needs deserialization |
/// | 2 | type of the original message |
impl Encode for FragHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.clong(self.id);
        w.cint(self.frag);
        w.cint(self.total);
        w.bool(self.needs_deserialization);
        w.i16(self.original_type);
    }
}

impl Decode for FragHeader {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(FragHeader {
            id: r.clong("fragment id")?,
            frag: r.cint("fragment number")?,
            total: r.cint("number of fragments")?,
            needs_deserialization: r.bool("needs deserialization")?,
            original_type: r.i16("original message type")?,
        })
    }
}

/// Matches `Frag3Header.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | cint | id |
/// | cint | fragment index, starting at 0 |
/// | cint | number of fragments |
/// | cint | length of the original payload |
/// | cint | offset of this fragment |
/// | 1 | needs deserialization |
impl Encode for Frag3Header {
    fn encode(&self, w: &mut impl Writer) {
        w.cint(self.id);
        w.cint(self.frag);
        w.cint(self.total);
        w.cint(self.original_length);
        w.cint(self.offset);
        w.bool(self.needs_deserialization);
    }
}

impl Decode for Frag3Header {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(Frag3Header {
            id: r.cint("fragment id")?,
            frag: r.cint("fragment number")?,
            total: r.cint("number of fragments")?,
            original_length: r.cint("original length")?,
            offset: r.cint("fragment offset")?,
            needs_deserialization: r.bool("needs deserialization")?,
        })
    }
}
