//! Encoding traits and byte sinks.
//!
//! Each type has a single `encode` method. Sizes are computed by encoding into a [`Counter`], so a
//! size always agrees with the encoding.

use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};

/// A sink for encoded bytes.
pub trait Writer {
    /// Appends `bytes`.
    fn put(&mut self, bytes: &[u8]);

    /// Appends a shared buffer; a sink may keep a reference instead of copying.
    fn put_shared(&mut self, bytes: &Bytes) {
        self.put(bytes);
    }

    /// Writes one byte.
    fn u8(&mut self, v: u8) {
        self.put(&[v]);
    }
    /// Writes a boolean as `00` or `01`.
    fn bool(&mut self, v: bool) {
        self.put(&[u8::from(v)]);
    }
    /// Writes an unsigned 16-bit integer, big-endian.
    fn u16(&mut self, v: u16) {
        self.put(&v.to_be_bytes());
    }
    /// Writes a signed 16-bit integer, big-endian.
    fn i16(&mut self, v: i16) {
        self.put(&v.to_be_bytes());
    }
    /// Writes an unsigned 32-bit integer, big-endian.
    fn u32(&mut self, v: u32) {
        self.put(&v.to_be_bytes());
    }
    /// Writes a signed 32-bit integer, big-endian.
    fn i32(&mut self, v: i32) {
        self.put(&v.to_be_bytes());
    }
    /// Writes an unsigned 64-bit integer, big-endian.
    fn u64(&mut self, v: u64) {
        self.put(&v.to_be_bytes());
    }
    /// Writes a signed 64-bit integer, big-endian.
    fn i64(&mut self, v: i64) {
        self.put(&v.to_be_bytes());
    }
}

impl Writer for BytesMut {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Writer for Vec<u8> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A [`Writer`] that counts bytes and discards them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counter(pub usize);

impl Writer for Counter {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

/// A value that can be written in the wire format.
pub trait Encode {
    /// Appends the encoding of `self`.
    fn encode(&self, w: &mut impl Writer);

    /// Returns the number of bytes that `encode` appends.
    fn encoded_len(&self) -> usize {
        let mut n = Counter::default();
        self.encode(&mut n);
        n.0
    }

    /// Encodes the value into a new buffer.
    fn to_bytes(&self) -> Bytes {
        let mut b = BytesMut::with_capacity(self.encoded_len());
        self.encode(&mut b);
        b.freeze()
    }
}

/// A value that can be read from the wire format.
pub trait Decode: Sized {
    /// Reads one value and leaves the following bytes in the reader.
    fn decode(r: &mut crate::Reader) -> crate::Decoded<Self>;

    /// Reads one value that must occupy all of `bytes`.
    fn from_bytes(bytes: Bytes) -> crate::Decoded<Self> {
        let mut r = crate::Reader::new(bytes);
        let v = Self::decode(&mut r)?;
        r.finish("object")?;
        Ok(v)
    }
}
