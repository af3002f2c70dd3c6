//! The form in which the store keeps a map's keys.
//!
//! CBOR puts a string's length before its text, so strings with a common prefix would not share a
//! prefix of bytes. Such a key is therefore stored as [`TEXT`] and the text.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{self, Cbor, Codec};

/// No CBOR item starts with one of these.
const TEXT: u8 = 0xff;
/// Precedes the key of another codec if that starts with a reserved byte.
const ESCAPE: u8 = 0xfe;

pub(super) fn text_key(text: &str) -> Bytes {
    [&[TEXT], text.as_bytes()].concat().into()
}

pub(super) fn encode_key<C: Codec, K: Serialize>(key: &K) -> Result<Bytes, String> {
    let bytes = codec::encode::<C, K>(key)?;
    Ok(match bytes.first() {
        Some(&(TEXT | ESCAPE)) => [&[ESCAPE], &bytes[..]].concat().into(),
        Some(0x60..=0x7b) => match codec::decode::<Cbor, String>(&bytes) {
            Ok(text) if codec::encode::<Cbor, str>(&text)? == bytes => text_key(&text),
            _ => bytes,
        },
        _ => bytes,
    })
}

pub(super) fn decode_key<C: Codec, K: DeserializeOwned>(stored: &[u8]) -> Result<K, String> {
    match stored {
        [TEXT, text @ ..] => {
            let text = str::from_utf8(text).map_err(|error| error.to_string())?;
            codec::decode::<C, K>(&codec::encode::<Cbor, str>(text)?)
        }
        [ESCAPE, bytes @ ..] | bytes => codec::decode::<C, K>(bytes),
    }
}

/// Decodes an entry. The error names its key.
pub(super) fn decode_entry<C: Codec, K: DeserializeOwned, V: DeserializeOwned>(
    key: &[u8],
    value: &[u8],
) -> Result<(K, V), String> {
    let with_key = |reason| match key {
        [TEXT, text @ ..] => format!("key {:?}: {reason}", String::from_utf8_lossy(text)),
        _ => format!("encoded key {key:02x?}: {reason}"),
    };
    Ok((
        decode_key::<C, K>(key).map_err(with_key)?,
        codec::decode::<C, V>(value).map_err(with_key)?,
    ))
}
