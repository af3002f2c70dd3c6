//! Copies received bytes out of a large receive buffer, so that they do not keep it allocated.

use bytes::{Bytes, BytesMut};

/// Received data that is smaller than this is copied before it is kept. Anything larger is at least an
/// eighth of the buffer that it keeps alive.
pub(crate) const COPY_BELOW: u64 = 32 * 1024;

/// Copies of up to this many bytes share a chunk.
const MAX_SHARED: usize = 512;
/// The size of a chunk, in bytes. One retained message keeps its whole chunk allocated.
const CHUNK: usize = 2048;

/// Makes small copies without an allocation of their own. A chunk is reused once all its copies have
/// been dropped.
#[derive(Debug, Default)]
pub(crate) struct Copier {
    chunk: BytesMut,
}

impl Copier {
    #[inline]
    pub(crate) fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > MAX_SHARED {
            return Bytes::copy_from_slice(bytes);
        }
        if !self.chunk.try_reclaim(bytes.len()) {
            self.chunk = BytesMut::with_capacity(CHUNK);
        }
        self.chunk.extend_from_slice(bytes);
        self.chunk.split().freeze()
    }

    /// Returns a copy of the content of `buffer`, and clears it.
    pub(crate) fn take(&mut self, buffer: &mut BytesMut) -> Bytes {
        let copy = self.copy(buffer);
        buffer.clear();
        copy
    }
}
