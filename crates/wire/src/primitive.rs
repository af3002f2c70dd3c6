//! Compressed integers, strings and byte containers, as methods of [`Reader`] and of [`WriteExt`],
//! which every [`Writer`] implements.
//!
//! Writing never fails. A value that exceeds a format limit (65,534 bytes for a string, 32,767 for
//! a cluster name) is truncated, a string at a character boundary, so that the following fields
//! remain readable. Reading checks every length against the remaining input before it allocates.

use crate::digest::SeqnoPair;
use crate::error::DecodeErrorKind;
use crate::{Decoded, Reader, Writer};
use alloc::string::String;
use bytes::Bytes;

/// Maximum length of a `utf` string in bytes. JGroups' streams read the length 65,535 as null.
pub(crate) const MAX_UTF: usize = 65_534;

/// Returns whether the text is the same in ASCII and in modified UTF-8.
fn is_plain_ascii(text: &[u8]) -> bool {
    text.iter().all(|b| (1..0x80).contains(b))
}

/// Returns the number of significant low-order bytes of `v`: the smallest n for which an arithmetic
/// shift by 8·n bits yields 0. Negative values never shift to 0 and take all eight bytes.
fn significant_bytes(v: i64) -> usize {
    match v {
        v if v < 0 => 8,
        v => (64 - v.leading_zeros() as usize).div_ceil(8),
    }
}

/// Variable-length JGroups encodings, available on every [`Writer`].
pub trait WriteExt: Writer {
    /// Writes a compressed 32-bit integer. Matches `Bits.writeIntCompressed`.
    ///
    /// | bytes | field |
    /// |-------|-------|
    /// | 1     | n, 0 for the value 0, else 1..4 |
    /// | n     | the low-order bytes, least significant first |
    fn cint(&mut self, v: i32) {
        let n = if v < 0 { 4 } else { significant_bytes(i64::from(v)) };
        let mut out = [0u8; 5];
        out[0] = n as u8;
        out[1..].copy_from_slice(&v.to_le_bytes());
        self.put(&out[..=n]);
    }

    /// Writes a compressed 64-bit integer: like `cint`, with up to 8 bytes. Matches
    /// `Bits.writeLongCompressed`.
    fn clong(&mut self, v: i64) {
        let n = significant_bytes(v);
        let mut out = [0u8; 9];
        out[0] = n as u8;
        out[1..].copy_from_slice(&v.to_le_bytes());
        self.put(&out[..=n]);
    }

    /// Writes a seqno pair. Matches `Bits.writeLongSequence`.
    ///
    /// | bytes | field |
    /// |-------|-------|
    /// | 1     | 0 if both are 0, else n1 << 4 \| n2 |
    /// | n1    | the first seqno, least significant byte first (the value 0 takes one byte) |
    /// | n2    | second − first, encoded the same way |
    ///
    /// If the second seqno is below the first, the difference wraps and the pair still round-trips.
    /// JGroups refuses to write such a pair.
    fn lseq(&mut self, pair: SeqnoPair) {
        let (first, delta) = (pair.delivered, pair.received.wrapping_sub(pair.delivered));
        if first == 0 && delta == 0 {
            return self.u8(0);
        }
        let (n1, n2) = (significant_bytes(first).max(1), significant_bytes(delta).max(1));
        let mut out = [0u8; 17];
        out[0] = (n1 << 4 | n2) as u8;
        out[1..9].copy_from_slice(&first.to_le_bytes());
        out[1 + n1..9 + n1].copy_from_slice(&delta.to_le_bytes());
        self.put(&out[..1 + n1 + n2]);
    }

    /// Writes a string: a u16 byte count, then modified UTF-8 (NUL as `c080`, characters above
    /// U+FFFF as two surrogates of three bytes each). Matches `DataOutput.writeUTF`.
    fn utf(&mut self, s: &str) {
        if s.len() <= MAX_UTF && is_plain_ascii(s.as_bytes()) {
            self.u16(s.len() as u16);
            return self.put(s.as_bytes());
        }
        let s = longest_prefix(s, MAX_UTF);
        self.u16(utf_len(s) as u16);
        self.modified_utf8(s);
    }

    /// Writes a string of any length in modified UTF-8, without a byte count.
    fn modified_utf8(&mut self, s: &str) {
        if s.bytes().all(|b| b != 0 && b < 0xf0) {
            return self.put(s.as_bytes());
        }
        for c in s.chars() {
            let mut utf8 = [0u8; 4];
            match c {
                '\0' => self.put(&[0xc0, 0x80]),
                '\u{10000}'.. => {
                    let mut units = [0u16; 2];
                    for u in c.encode_utf16(&mut units) {
                        self.put(&[
                            0xe0 | (*u >> 12) as u8,
                            0x80 | (*u >> 6) as u8 & 0x3f,
                            0x80 | *u as u8 & 0x3f,
                        ]);
                    }
                }
                c => self.put(c.encode_utf8(&mut utf8).as_bytes()),
            }
        }
    }

    /// Writes a string or null as JGroups' in-memory output stream does: null is the count `ffff`.
    fn nullable_utf(&mut self, s: Option<&str>) {
        match s {
            None => self.u16(0xffff),
            Some(s) => self.utf(s),
        }
    }

    /// Writes an optional string: `00`, or `01` and a utf. Matches `Bits.writeString`.
    fn str(&mut self, s: Option<&str>) {
        self.bool(s.is_some());
        if let Some(s) = s {
            self.utf(s);
        }
    }

    /// Writes a string in object encoding: `01`, an i32 count and ASCII bytes; or `00` and a utf.
    fn jstr(&mut self, s: &str) {
        self.bool(s.is_ascii());
        if s.is_ascii() {
            self.i32(s.len() as i32);
            self.put(s.as_bytes());
        } else {
            self.utf(s);
        }
    }

    /// Writes a cluster name: an i16 count (−1 is null) and the bytes. Matches
    /// `Bits.writeAsciiString`.
    fn astr(&mut self, s: Option<&[u8]>) {
        let Some(s) = s else { return self.i16(-1) };
        let s = &s[..s.len().min(i16::MAX as usize)];
        self.i16(s.len() as i16);
        self.put(s);
    }

    /// Writes optional bytes: `00`, or `01`, an i32 count and the bytes. Matches
    /// `Util.writeByteBuffer`.
    fn buf(&mut self, b: Option<&Bytes>) {
        self.bool(b.is_some());
        if let Some(b) = b {
            self.i32(b.len() as i32);
            self.put_shared(b);
        }
    }

    /// Writes bytes prefixed with an i32 count (−1 is null).
    fn counted(&mut self, b: Option<&Bytes>) {
        match b {
            None => self.i32(-1),
            Some(b) => {
                self.i32(b.len() as i32);
                self.put_shared(b);
            }
        }
    }

    /// Writes a presence byte, followed by the value if present.
    fn opt<T: crate::Encode>(&mut self, v: Option<&T>)
    where
        Self: Sized,
    {
        self.bool(v.is_some());
        if let Some(v) = v {
            v.encode(self);
        }
    }
}

impl<W: Writer + ?Sized> WriteExt for W {}

/// Returns the length of `s` in modified UTF-8, in bytes.
pub(crate) fn utf_len(s: &str) -> usize {
    s.chars().map(char_len).sum()
}

/// Returns the length of `c` in modified UTF-8, in bytes.
fn char_len(c: char) -> usize {
    match c {
        '\0' => 2,
        '\u{10000}'.. => 6,
        c => c.len_utf8(),
    }
}

/// Returns the longest prefix of `s` that takes at most `max` bytes in modified UTF-8.
fn longest_prefix(s: &str, max: usize) -> &str {
    // Modified UTF-8 is at most twice as long as UTF-8, so short strings need no counting.
    if s.len() <= max / 2 {
        return s;
    }
    let mut len = 0;
    for (at, c) in s.char_indices() {
        len += char_len(c);
        if len > max {
            return &s[..at];
        }
    }
    s
}

/// Decodes the UTF-16 code unit at the start of `b` and returns it with its encoded length.
///
/// Returns `None` for malformed input. This includes a zero byte, because NUL is encoded in two
/// bytes.
fn utf16_unit(b: &[u8]) -> Option<(u16, usize)> {
    let continuation = |i: usize| match b.get(i) {
        Some(c) if c & 0xc0 == 0x80 => Some(u16::from(c & 0x3f)),
        _ => None,
    };
    match *b.first()? {
        0 => None,
        c @ 1..=0x7f => Some((u16::from(c), 1)),
        c @ 0xc0..=0xdf => Some((u16::from(c & 0x1f) << 6 | continuation(1)?, 2)),
        c @ 0xe0..=0xef => {
            Some((u16::from(c & 0x0f) << 12 | continuation(1)? << 6 | continuation(2)?, 3))
        }
        _ => None,
    }
}

/// Decodes modified UTF-8. Unpaired surrogates become U+FFFD.
pub(crate) fn decode_utf(bytes: &[u8]) -> Option<String> {
    // Fast path: without NULs and surrogates, modified UTF-8 equals UTF-8 with no four-byte
    // sequences.
    if let Ok(s) = core::str::from_utf8(bytes)
        && s.bytes().all(|b| b != 0 && b < 0xf0)
    {
        return Some(s.into());
    }
    let mut at = 0;
    while at < bytes.len() {
        at += utf16_unit(&bytes[at..])?.1;
    }
    let mut at = 0;
    let units = core::iter::from_fn(|| {
        let (unit, n) = utf16_unit(&bytes[at..])?;
        at += n;
        Some(unit)
    });
    Some(char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect())
}

impl Reader {
    /// Reads a compressed 32-bit integer.
    pub fn cint(&mut self, field: &'static str) -> Decoded<i32> {
        Ok(self.little_endian(4, field)? as i32)
    }

    /// Reads a compressed 64-bit integer.
    pub fn clong(&mut self, field: &'static str) -> Decoded<i64> {
        Ok(self.little_endian(8, field)? as i64)
    }

    /// Reads a length byte of at most `max`, then a little-endian integer of that length.
    fn little_endian(&mut self, max: u8, field: &'static str) -> Decoded<u64> {
        let n = self.u8(field)?;
        if n > max {
            return Err(self.error(field, DecodeErrorKind::BadTag(u32::from(n))));
        }
        self.low_bytes(usize::from(n), field)
    }

    fn low_bytes(&mut self, n: usize, field: &'static str) -> Decoded<u64> {
        Ok(self.take(n, field)?.iter().rfold(0, |v, b| v << 8 | u64::from(*b)))
    }

    /// Reads a seqno pair.
    pub fn lseq(&mut self, field: &'static str) -> Decoded<SeqnoPair> {
        let lengths = self.u8(field)?;
        let (n1, n2) = (usize::from(lengths >> 4), usize::from(lengths & 15));
        if n1 > 8 || n2 > 8 {
            return Err(self.error(field, DecodeErrorKind::BadTag(u32::from(lengths))));
        }
        let delivered = self.low_bytes(n1, field)? as i64;
        let received = delivered.wrapping_add(self.low_bytes(n2, field)? as i64);
        Ok(SeqnoPair { delivered, received })
    }

    /// Reads a modified UTF-8 string. Null is an error.
    pub fn utf(&mut self, field: &'static str) -> Decoded<String> {
        self.nullable_utf(field)?.ok_or_else(|| self.error(field, DecodeErrorKind::BadValue))
    }

    /// Reads a modified UTF-8 string, or null.
    pub fn nullable_utf(&mut self, field: &'static str) -> Decoded<Option<String>> {
        let n = self.u16(field)?;
        if n == 0xffff {
            return Ok(None);
        }
        match decode_utf(self.take(usize::from(n), field)?) {
            Some(s) => Ok(Some(s)),
            None => Err(self.error(field, DecodeErrorKind::BadText)),
        }
    }

    /// Reads an optional string. As in JGroups, only `01` means present.
    pub fn str(&mut self, field: &'static str) -> Decoded<Option<String>> {
        match self.u8(field)? {
            1 => self.nullable_utf(field),
            _ => Ok(None),
        }
    }

    /// Reads a string in object encoding.
    pub fn jstr(&mut self, field: &'static str) -> Decoded<String> {
        if !self.bool(field)? {
            return self.utf(field);
        }
        let n = self.i32(field)?;
        let n = self.count(i64::from(n), 1, field)?;
        match core::str::from_utf8(self.take(n, field)?) {
            Ok(s) if s.is_ascii() => Ok(s.into()),
            _ => Err(self.error(field, DecodeErrorKind::BadText)),
        }
    }

    /// Reads a cluster name, or null.
    pub fn astr(&mut self, field: &'static str) -> Decoded<Option<Bytes>> {
        match self.i16(field)? {
            -1 => Ok(None),
            n if n < 0 => Err(self.error(field, DecodeErrorKind::TooLong(n as u64))),
            n => self.slice(n as usize, field).map(Some),
        }
    }

    /// Reads optional bytes. As in JGroups, only `01` means present.
    pub fn buf(&mut self, field: &'static str) -> Decoded<Option<Bytes>> {
        match self.u8(field)? {
            1 => self.counted(field),
            _ => Ok(None),
        }
    }

    /// Reads bytes prefixed with an i32 count (−1 is null).
    pub fn counted(&mut self, field: &'static str) -> Decoded<Option<Bytes>> {
        match self.i32(field)? {
            -1 => Ok(None),
            n => {
                let n = self.count(i64::from(n), 1, field)?;
                self.slice(n, field).map(Some)
            }
        }
    }

    /// Reads a presence byte, followed by the value if present.
    pub fn opt<T: crate::Decode>(&mut self, field: &'static str) -> Decoded<Option<T>> {
        if self.bool(field)? { T::decode(self).map(Some) } else { Ok(None) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use alloc::vec::Vec;

    fn read(bytes: &[u8]) -> Reader {
        Reader::new(Bytes::copy_from_slice(bytes))
    }

    #[test]
    fn lone_surrogate_decodes_as_replacement_character() {
        let mut r = read(&[0, 5, b'a', 0xed, 0xa0, 0xbd, b'b']);
        assert_eq!(r.utf("text").unwrap(), "a\u{fffd}b");
    }

    #[test]
    fn malformed_text_is_an_error() {
        for bad in [&[0u8, 1, 0][..], &[0, 1, 0xff], &[0, 2, 0xc3, b'x'], &[0, 1, 0xe2]] {
            assert_eq!(read(bad).utf("text").unwrap_err().kind, DecodeErrorKind::BadText);
        }
    }

    #[test]
    fn overlong_string_is_truncated_at_char_boundary() {
        let long: String = core::iter::repeat_n('\u{1f600}', 20_000).collect();
        let mut out = Vec::new();
        out.str(Some(&long));
        let back = read(&out).str("text").unwrap().unwrap();
        assert_eq!(back.chars().count(), MAX_UTF / 6);
        assert!(long.starts_with(&back));
    }

    #[test]
    fn non_minimal_compressed_int_is_accepted() {
        assert_eq!(read(&[3, 1, 0, 0]).cint("n").unwrap(), 1);
        assert_eq!(
            read(&[5, 1, 0, 0, 0, 0]).cint("n").unwrap_err().kind,
            DecodeErrorKind::BadTag(5)
        );
    }

    #[test]
    fn descending_seqno_pair_round_trips() {
        let pair = SeqnoPair { delivered: 7, received: 3 };
        let mut out = vec![];
        out.lseq(pair);
        assert_eq!(read(&out).lseq("pair").unwrap(), pair);
    }
}
