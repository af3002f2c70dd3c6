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

use serde::Serialize;
use serde::de::DeserializeOwned;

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

    /// Decodes a value that occupies all of `bytes`, which come from the network.
    ///
    /// # Errors
    /// Fails if the bytes are not an encoding of a `T`.
    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError>;
}

/// CBOR (RFC 8949), the default codec.
///
/// The format is self-describing: a value of another type fails to decode, and a struct can gain
/// optional fields during a rolling upgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cbor;

impl Codec for Cbor {
    fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
        let mut bytes = Vec::new();
        match ciborium::into_writer(value, &mut bytes) {
            Ok(()) => Ok(bytes),
            Err(ciborium::ser::Error::Value(why)) => Err(why.into()),
            Err(ciborium::ser::Error::Io(why)) => Err(why.into()),
        }
    }

    fn decode<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, CodecError> {
        use ciborium::de::Error;
        match ciborium::from_reader(&mut bytes) {
            Ok(value) if bytes.is_empty() => Ok(value),
            Ok(_) => Err(format!("{} trailing bytes after the value", bytes.len()).into()),
            Err(Error::Semantic(_, why)) => Err(why.into()),
            Err(Error::Syntax(offset)) => Err(format!("invalid CBOR at byte {offset}").into()),
            Err(Error::Io(_)) => Err("the CBOR value is truncated".into()),
            Err(Error::RecursionLimitExceeded) => Err("the CBOR value is nested too deeply".into()),
        }
    }
}

/// Encodes a value, and returns an error as text.
pub(crate) fn encode<C: Codec, T: Serialize + ?Sized>(value: &T) -> Result<bytes::Bytes, String> {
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
