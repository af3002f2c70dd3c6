//! The encoding of typed messages, RPC arguments and map entries.
//!
//! The default is [`Cbor`]. To use another serde format, implement [`Codec`] and name it in the
//! type of a [`Method`](crate::rpc::Method), or pass it to
//! [`Topic::with_codec`](crate::topic::Topic::with_codec) or
//! [`Map::with_codec`](crate::Map::with_codec). All members must use the same codec for the same
//! object.
//!
//! ```
//! use rgroups::codec::{Codec, CodecError};
//! use serde::{Serialize, de::DeserializeOwned};
//!
//! struct Json;
//!
//! impl Codec for Json {
//!     fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
//!         Ok(serde_json::to_vec(value)?)
//!     }
//!
//!     fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
//!         Ok(serde_json::from_slice(bytes)?)
//!     }
//! }
//! ```

use crate::copier::{COPY_BELOW, Copier};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::RefCell;

/// The error of a [`Codec`].
pub type CodecError = Box<dyn std::error::Error + Send + Sync>;

/// A serde data format.
///
/// Map keys are compared by their encoding, so equal keys must encode to equal bytes.
pub trait Codec: 'static {
    /// Encodes a value.
    ///
    /// # Errors
    /// Fails if the format cannot represent the value.
    fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError>;

    /// Appends the encoding of a value to `out`. The default copies the result of [`Codec::encode`].
    ///
    /// # Errors
    /// Fails if the format cannot represent the value. `out` may then hold a part of the encoding.
    fn encode_into<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(&Self::encode(value)?);
        Ok(())
    }

    /// Decodes a value that occupies all of `bytes`, which come from the network.
    ///
    /// # Errors
    /// Fails if the bytes are not an encoding of a `T`.
    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError>;
}

/// Encodes the values of a topic. Implemented by every [`Codec`] and by [`Raw`]; implement it
/// directly for a format that does not use serde.
pub trait Encoder<T>: 'static {
    /// Appends the encoding of a value to `out`, whose existing bytes must not be changed.
    ///
    /// # Errors
    /// Fails if the format cannot represent the value.
    fn encode_value(value: &T, out: &mut Vec<u8>) -> Result<(), CodecError>;
}

/// Decodes the values of a topic. The counterpart of [`Encoder`].
pub trait Decoder<T>: 'static {
    /// Decodes a value that occupies all of `bytes`, which come from the network.
    ///
    /// `bytes` may be part of a receive buffer of 256 KiB, which stays allocated while any part of it
    /// is kept. If the value refers to its input, pass that through [`Raw`] first.
    ///
    /// # Errors
    /// Fails if the bytes are not an encoding of a `T`.
    fn decode_value(bytes: Bytes) -> Result<T, CodecError>;
}

impl<T: Serialize, C: Codec> Encoder<T> for C {
    fn encode_value(value: &T, out: &mut Vec<u8>) -> Result<(), CodecError> {
        C::encode_into(value, out)
    }
}

impl<T: DeserializeOwned, C: Codec> Decoder<T> for C {
    fn decode_value(bytes: Bytes) -> Result<T, CodecError> {
        C::decode(&bytes)
    }
}

/// The encoding of a topic of [`Bytes`], which are sent unchanged.
///
/// A received value below 32 KiB is copied out of its receive buffer, so keeping it costs its own
/// size, or 2 KiB if it has at most 512 bytes. A larger value is not copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Raw;

impl Encoder<Bytes> for Raw {
    #[inline]
    fn encode_value(value: &Bytes, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(value);
        Ok(())
    }
}

impl Decoder<Bytes> for Raw {
    #[inline]
    fn decode_value(bytes: Bytes) -> Result<Bytes, CodecError> {
        thread_local! {
            static COPIER: RefCell<Copier> = RefCell::default();
        }

        if bytes.len() as u64 >= COPY_BELOW {
            return Ok(bytes);
        }
        // The copier is unavailable while its thread ends.
        let copy = COPIER.try_with(|copier| copier.borrow_mut().copy(&bytes));
        Ok(copy.unwrap_or_else(|_| Bytes::copy_from_slice(&bytes)))
    }
}

/// CBOR (RFC 8949), the default codec.
///
/// The format is self-describing: a value of another type fails to decode, and a struct can gain
/// optional fields during a rolling upgrade. Decoding fails beyond 256 levels of nesting.
///
/// serde encodes a `Vec<u8>` as an array of integers, which is slow and up to twice as large. For
/// binary data, use [`Bytes`] (with its cargo feature `serde`), `serde_bytes`, or [`Raw`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cbor;

impl Codec for Cbor {
    fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
        let mut bytes = Vec::new();
        Self::encode_into(value, &mut bytes)?;
        Ok(bytes)
    }

    fn encode_into<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<(), CodecError> {
        match cbor2::to_writer(value, out) {
            Ok(()) => Ok(()),
            Err(cbor2::ser::Error::Value(why)) => Err(why.into()),
            Err(error) => Err(error.into()),
        }
    }

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
        use cbor2::de::{Deserializer, Error};
        let mut deserializer = Deserializer::from_slice(bytes);
        match T::deserialize(&mut deserializer) {
            Ok(value) => match bytes.len() - deserializer.offset() {
                0 => Ok(value),
                trailing => Err(format!("{trailing} trailing bytes after the value").into()),
            },
            // Unlike serde's own messages, this one of the library names no type.
            Err(Error::Semantic(_, why)) if why == "unexpected negative integer" => {
                Err(format!("{why} in a value of type {}", std::any::type_name::<T>()).into())
            }
            Err(Error::Semantic(_, why)) => Err(why.into()),
            Err(Error::Syntax(offset)) => Err(format!("invalid CBOR at byte {offset}").into()),
            Err(Error::Io(_)) => Err("the CBOR value is truncated".into()),
            Err(Error::RecursionLimitExceeded) => Err("the CBOR value is nested too deeply".into()),
        }
    }
}

/// Encodes a value, and returns an error as text.
pub(crate) fn encode<C: Codec, T: Serialize + ?Sized>(value: &T) -> Result<Bytes, String> {
    C::encode(value).map(Into::into).map_err(|why| why.to_string())
}

/// Escapes the control characters in text that comes from the network.
pub(crate) fn printable(text: &str) -> String {
    let escape = |c: char| if c.is_control() { c.escape_debug().collect() } else { c.to_string() };
    text.chars().map(escape).collect()
}

/// Decodes a value, and returns an error as text, which may quote the peer's data.
pub(crate) fn decode<C: Codec, T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    C::decode(bytes).map_err(|why| printable(&why.to_string()))
}
