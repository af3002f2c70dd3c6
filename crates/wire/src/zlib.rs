//! The payloads of COMPRESS: zlib streams (RFC 1950), as written by Java's `Deflater`.

use crate::{DecodeError, DecodeErrorKind, Decoded};
use bytes::Bytes;
use miniz_oxide::{deflate, inflate};

/// Compresses `data`. The `level` ranges from 0 (no compression) to 9 (smallest output).
#[must_use]
pub fn compress(data: &[u8], level: u8) -> Bytes {
    // The exact size matters, because reliable protocols retain the buffer.
    deflate::compress_to_vec_zlib(data, level).into_boxed_slice().into()
}

/// Decompresses `data`, for which the sender has announced `size` bytes. Memory grows with the
/// output, never with the announced size.
///
/// # Errors
///
/// Fails if `size` exceeds `limit`, if the stream is invalid, or if its length differs from `size`.
pub fn decompress(data: &[u8], size: i32, limit: usize) -> Decoded<Bytes> {
    let error = |kind| DecodeError { what: "compressed payload", kind, at: 0 };
    let size = usize::try_from(size).map_err(|_| error(DecodeErrorKind::BadValue))?;
    if size > limit {
        return Err(error(DecodeErrorKind::TooLong(size as u64)));
    }
    match inflate::decompress_to_vec_zlib_with_limit(data, size) {
        Ok(output) if output.len() == size => Ok(output.into()),
        Ok(_) | Err(_) => Err(error(DecodeErrorKind::BadValue)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 300 zeros, compressed by JGroups.
    const VECTOR: [u8; 13] =
        [0x78, 0xda, 0x63, 0x60, 0x18, 0x05, 0xc4, 0x02, 0x00, 0x01, 0x2c, 0x00, 0x01];

    #[test]
    fn reads_the_output_of_jgroups_and_its_own() {
        assert_eq!(decompress(&VECTOR, 300, 300).as_deref(), Ok(&[0; 300][..]));
        assert_eq!(decompress(&compress(&[7; 300], 9), 300, 300).as_deref(), Ok(&[7; 300][..]));
    }

    #[test]
    fn rejects_wrong_sizes_and_damaged_streams() {
        let kind = |data, size, limit| decompress(data, size, limit).map_err(|e| e.kind);
        assert_eq!(kind(&VECTOR, 300, 299), Err(DecodeErrorKind::TooLong(300)));
        for size in [-1, 0, 299, 301, i32::MAX] {
            assert_eq!(kind(&VECTOR, size, usize::MAX), Err(DecodeErrorKind::BadValue), "{size}");
        }
        for end in 0..VECTOR.len() {
            assert_eq!(kind(&VECTOR[..end], 300, 300), Err(DecodeErrorKind::BadValue), "{end}");
        }
    }
}
