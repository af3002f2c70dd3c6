//! Copies received bytes out of a large receive buffer, so that they do not keep it allocated.

use bytes::{Bytes, BytesMut};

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
    /// Returns a copy of the content of `buffer`, and clears it.
    pub(crate) fn take(&mut self, buffer: &mut BytesMut) -> Bytes {
        let copy = if buffer.len() > MAX_SHARED {
            Bytes::copy_from_slice(buffer)
        } else {
            if !self.chunk.try_reclaim(buffer.len()) {
                self.chunk = BytesMut::with_capacity(CHUNK);
            }
            self.chunk.extend_from_slice(buffer);
            self.chunk.split().freeze()
        };
        buffer.clear();
        copy
    }
}
