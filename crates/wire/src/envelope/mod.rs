//! The *envelope*: the header in which rgroups members exchange an [`Extension`]
//! (docs/internals/wire.md).
//!
//! JGroups cannot skip a header of an unknown class, but it ignores a known class under an unknown
//! protocol id. The envelope is therefore an `EncryptHeader`, which has a byte array, under the
//! private id [`ProtId::ENVELOPE`](crate::ProtId::ENVELOPE).
//!
//! | bytes | field |
//! |-------|-------|
//! | 3 | `00 00 01` |
//! | 4 | the length of the next three fields |
//! | 1 | [`VERSION`] |
//! | varint | kind: the index of the [`Extension`] variant |
//! | … | the variant's fields, in the [postcard] format |
//! | 2 | `01 00` |

mod abandoned;
mod extension;
mod kind;
pub mod ranges;
pub mod repair;
mod rsvp;

pub use abandoned::{ALL_PREFIXES, ALL_ROUTES, Abandoned, UnconfirmedRoutes};
pub use extension::{Extension, StateContents, ViewRef};
pub use kind::{Kind, Role};
pub use rsvp::{
    AckEntry, AckList, AckProbe, AckRequest, AckResult, ConsumptionStatus, FlushStep, LastOrdered,
    StreamSeqnos, SyncLevel,
};

use crate::{Decode, DecodeErrorKind, Decoded, Encode, Reader, Writer};
use alloc::boxed::Box;
use core::convert::Infallible;
use postcard::de_flavors::{Flavor, Slice, UnexpectedEnd};
use serde::de::DeserializeOwned;

/// The version of the envelope's contents. Adding a kind does not change it.
pub const VERSION: u8 = 1;

/// The fields of `EncryptHeader` before the array: type 0, no deserialization, array present.
const CARRIER_START: [u8; 3] = [0, 0, 1];
/// The fields of `EncryptHeader` after the array: no server, no initialisation vector.
const CARRIER_END: [u8; 2] = [1, 0];
/// The size in bytes up to which contents are encoded without an allocation.
const INLINE_LEN: usize = 64;

impl Extension {
    /// Decodes the contents of an envelope. Anything that this version cannot read becomes
    /// [`Extension::Unreadable`], so that the other messages of the packet are not lost.
    #[must_use]
    pub fn from_contents(contents: &[u8]) -> Self {
        if let [VERSION, body @ ..] = contents
            && let Some(extension) = from_postcard(body)
        {
            return extension;
        }
        Extension::Unreadable(contents.into())
    }

    /// Returns the contents of this extension's envelope: the version, the kind and the fields.
    #[must_use]
    pub fn to_contents(&self) -> Box<[u8]> {
        match self {
            Extension::Unreadable(contents) => contents.clone(),
            known => postcard::to_vec(&(VERSION, known))
                .expect("postcard supports the fields of every kind")
                .into(),
        }
    }

    /// Encodes the contents into `buffer`. Returns `None` if they are too long or unreadable.
    fn encode_inline<'a>(&self, buffer: &'a mut [u8; INLINE_LEN]) -> Option<&'a mut [u8]> {
        postcard::to_slice(&(VERSION, self), buffer).ok()
    }
}

/// Decodes all of `bytes`. Lists grow as their elements are read, whatever length they declare.
pub(crate) fn from_postcard<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut deserializer = postcard::Deserializer::from_flavor(NoPreallocation(Slice::new(bytes)));
    let value = T::deserialize(&mut deserializer).ok()?;
    deserializer.finalize().ok()?.is_empty().then_some(value)
}

/// An input that claims to be empty. Postcard passes the declared length of a list on to serde, which
/// allocates for it, only if that many bytes remain.
struct NoPreallocation<'de>(Slice<'de>);

impl<'de> Flavor<'de> for NoPreallocation<'de> {
    type Remainder = &'de [u8];
    type PopError = UnexpectedEnd;
    type FinalizeError = Infallible;

    fn pop(&mut self) -> Result<u8, UnexpectedEnd> {
        self.0.pop()
    }

    fn size_hint(&self) -> Option<usize> {
        Some(0)
    }

    fn try_take_n(&mut self, count: usize) -> Result<&'de [u8], UnexpectedEnd> {
        self.0.try_take_n(count)
    }

    fn finalize(self) -> Result<Self::Remainder, Infallible> {
        self.0.finalize()
    }
}

fn write_envelope(contents: &[u8], w: &mut impl Writer) {
    w.put(&CARRIER_START);
    w.u32(contents.len() as u32);
    w.put(contents);
    w.put(&CARRIER_END);
}

impl Encode for Extension {
    fn encode(&self, w: &mut impl Writer) {
        match self.encode_inline(&mut [0; INLINE_LEN]) {
            Some(contents) => write_envelope(contents, w),
            None => write_envelope(&self.to_contents(), w),
        }
    }
}

impl Decode for Extension {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        const FIELD: &str = "envelope";
        if r.take(CARRIER_START.len(), FIELD)? != CARRIER_START {
            return Err(r.error(FIELD, DecodeErrorKind::BadValue));
        }
        let length = r.u32(FIELD)? as usize;
        let extension = Self::from_contents(r.take(length, FIELD)?);
        if r.take(CARRIER_END.len(), FIELD)? != CARRIER_END {
            return Err(r.error(FIELD, DecodeErrorKind::BadValue));
        }
        Ok(extension)
    }
}
