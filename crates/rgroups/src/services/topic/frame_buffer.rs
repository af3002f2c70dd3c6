//! Builds small frames without an allocation for each.

use bytes::{Bytes, BytesMut};
use std::cell::RefCell;

/// Frames of up to this many bytes share a chunk.
const MAX_SHARED: usize = 2048;
/// The size of a chunk, in bytes.
const CHUNK: usize = 16 * 1024;

thread_local! {
    static BUFFER: RefCell<FrameBuffer> = RefCell::default();
}

#[derive(Default)]
struct FrameBuffer {
    scratch: Vec<u8>,
    chunk: BytesMut,
}

/// Returns the bytes that `write` appends to an empty vector.
#[inline]
pub(super) fn build<E>(write: impl Fn(&mut Vec<u8>) -> Result<(), E>) -> Result<Bytes, E> {
    // The thread's buffer is unavailable while the thread ends, or if an encoder publishes.
    let built = BUFFER.try_with(|buffer| Some(buffer.try_borrow_mut().ok()?.build(&write)));
    built.ok().flatten().unwrap_or_else(|| FrameBuffer::default().build(&write))
}

impl FrameBuffer {
    #[inline]
    fn build<E>(&mut self, write: impl Fn(&mut Vec<u8>) -> Result<(), E>) -> Result<Bytes, E> {
        self.scratch.clear();
        let written = write(&mut self.scratch);
        if self.scratch.len() > MAX_SHARED {
            let frame = std::mem::take(&mut self.scratch).into_boxed_slice();
            return written.map(|()| frame.into());
        }
        written?;
        if self.chunk.capacity() < self.scratch.len() {
            self.chunk = BytesMut::with_capacity(CHUNK);
        }
        self.chunk.extend_from_slice(&self.scratch);
        Ok(self.chunk.split().freeze())
    }
}
