//! Headers of protocols that are defined outside rgroups.
//!
//! All of them share the magic id 0x5247 ("RG", in the range that JGroups leaves to applications)
//! and carry a length, so a member or tool that does not know the protocol can still read the rest
//! of the packet.
//!
//! | bytes | field |
//! |-------|-------|
//! | 4 | length `n` |
//! | `n` | the encoded [`CustomHeader`] |

use crate::{Decode, DecodeErrorKind, Decoded, Encode, Header, Headers, ProtId, Reader, Writer};
use alloc::boxed::Box;
use bytes::Bytes;

/// The header of a custom protocol, with its codec.
pub trait CustomHeader: Encode + Decode {
    /// The protocol id. JGroups reserves the ids below 512.
    const ID: ProtId;
}

impl Headers {
    /// Adds a custom header, replacing one of the same protocol.
    pub fn put_custom<H: CustomHeader>(&mut self, header: &H) {
        self.put(H::ID, Header::Custom(Box::new(header.to_bytes())));
    }

    /// Decodes the custom header `H`, if the message has one. The result is an error if a peer sent
    /// malformed bytes under its id.
    #[must_use]
    pub fn custom<H: CustomHeader>(&self) -> Option<Decoded<H>> {
        Some(match self.get(H::ID)? {
            Header::Custom(bytes) => H::from_bytes(Bytes::clone(bytes)),
            _ => Err(Reader::new(Bytes::new()).error("custom header", DecodeErrorKind::BadValue)),
        })
    }
}

pub(super) fn encode(body: &Bytes, w: &mut impl Writer) {
    w.u32(body.len() as u32);
    w.put(body);
}

pub(super) fn decode(r: &mut Reader) -> Decoded<Box<Bytes>> {
    let len = r.u32("custom header length")?;
    Ok(Box::new(r.slice(len as usize, "custom header")?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    const VECTOR: [u8; 8] = [0x52, 0x47, 0, 0, 0, 2, 0xab, 0xcd];

    fn read(bytes: &'static [u8]) -> Decoded<Header> {
        Header::decode(
            ProtId(900),
            crate::header::class::CUSTOM,
            &mut Reader::new(Bytes::from_static(bytes)),
        )
    }

    #[test]
    fn matches_the_documented_bytes() {
        let header = Header::Custom(Box::new(Bytes::from_static(&[0xab, 0xcd])));
        let mut bytes = Vec::new();
        header.encode(ProtId(900), &mut bytes);
        assert_eq!(bytes, VECTOR);
        assert_eq!(read(&VECTOR[2..]), Ok(header));
    }

    #[test]
    fn length_beyond_the_input_is_an_error() {
        assert!(read(&VECTOR[2..7]).is_err());
        assert!(read(&[0xff; 5]).is_err());
    }
}
