//! Sends a log or snapshot of any size in chunks, with a bounded number of bytes in flight.

use alloc::vec::Vec;

use bytes::Bytes;

use super::message::Chunk;

/// The size of a chunk, and of a batch of log entries, in bytes.
pub(super) const CHUNK_BYTES: usize = 32_000;

/// Maximum number of unacknowledged bytes per receiver.
pub(super) const WINDOW_BYTES: usize = 1_000_000;

/// The sending side.
#[derive(Debug)]
pub(super) struct Upload {
    bytes: Bytes,
    sent: usize,
    acknowledged: usize,
}

impl Upload {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { bytes, sent: 0, acknowledged: 0 }
    }

    pub(super) fn acknowledge(&mut self, received: u64) {
        let received = usize::try_from(received).unwrap_or(usize::MAX);
        self.acknowledged = received.clamp(self.acknowledged, self.sent);
    }

    /// Returns the next chunk that fits in the window.
    pub(super) fn next_chunk(&mut self) -> Option<Chunk> {
        let is_due = self.sent < self.bytes.len() && self.sent - self.acknowledged < WINDOW_BYTES;
        is_due.then(|| self.take(CHUNK_BYTES))
    }

    /// Returns an empty chunk, from which the receiver can tell whether it has missed one.
    pub(super) fn probe(&mut self) -> Chunk {
        self.take(0)
    }

    fn take(&mut self, limit: usize) -> Chunk {
        let start = self.sent;
        self.sent = self.bytes.len().min(start + limit);
        let bytes = self.bytes.slice(start..self.sent);
        Chunk { offset: start as u64, total: self.bytes.len() as u64, bytes }
    }
}

/// The receiving side.
#[derive(Debug, Default)]
pub(super) struct Download(Vec<u8>);

/// The state of a [`Download`] after a chunk.
pub(super) enum Received {
    /// This many bytes have arrived.
    Part(u64),
    All(Vec<u8>),
    /// A chunk is missing.
    Gap,
}

impl Download {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, chunk: &Chunk) -> Received {
        if chunk.offset != self.0.len() as u64 {
            return Received::Gap;
        }
        self.0.extend_from_slice(&chunk.bytes);
        match self.0.len() as u64 {
            received if received < chunk.total => Received::Part(received),
            _ => Received::All(core::mem::take(&mut self.0)),
        }
    }
}
