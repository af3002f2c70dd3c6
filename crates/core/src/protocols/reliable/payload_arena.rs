//! Copies small payloads out of their receive buffer before a [window] stores them.
//!
//! A slice of a few bytes would otherwise keep the whole buffer alive. The copies share chunks, so
//! a copy needs no allocation of its own.
//!
//! [window]: crate::protocols::reliable::window

use super::stored_message::{SharedFields, StoredMessage};
use crate::wire;
use crate::wire::{Body, ProtId};
use bytes::{Bytes, BytesMut};

/// Payloads up to this length, in bytes, are copied. Larger ones use enough of their buffer to
/// justify keeping it.
const SMALL: usize = 1024;
/// Message runs with at least this many payload bytes are not copied, because together they use
/// enough of their buffer to justify keeping it.
const LONG_RUN: usize = 16 * 1024;
/// The size of a chunk, in bytes.
const CHUNK: usize = 16 * 1024;

/// An arena for payload copies. It owns only the chunk that is being filled.
#[derive(Debug, Default)]
pub(crate) struct PayloadArena {
    chunk: BytesMut,
}

impl PayloadArena {
    /// Prepares `m` for storage by copying its payload if that is small.
    ///
    /// Also removes the transport header, whose cluster name points into the receive buffer. A
    /// retransmitted message gets a new one.
    pub(crate) fn detach(&mut self, m: &mut wire::Message) {
        m.headers.remove(ProtId::TP);
        match &mut m.body {
            Body::Bytes(Some(b))
            | Body::Nio { bytes: Some(b), .. }
            | Body::Fragment(b)
            | Body::User(_, b) => self.copy_out(b),
            Body::Opaque(payload) => self.copy_out(&mut payload.bytes),
            // These bodies are empty or were allocated during decoding.
            Body::Bytes(None)
            | Body::Nio { bytes: None, .. }
            | Body::Empty
            | Body::Object(_)
            | Body::Long(_)
            | Body::Composite(_)
            | Body::Batch { .. } => {}
        }
    }

    /// Creates a window entry from a copy of message `seqno`, detached as by
    /// [`PayloadArena::detach`]. `shared_fields` holds the fields that compact entries omit.
    pub(super) fn copy(
        &mut self,
        seqno: i64,
        m: &wire::Message,
        shared_fields: &mut SharedFields,
    ) -> StoredMessage {
        let mut stored = shared_fields.store_copy(seqno, m);
        match &mut stored {
            StoredMessage::Plain { payload, .. } | StoredMessage::Fragment { payload, .. } => {
                self.copy_out(payload)
            }
            StoredMessage::Encoded { .. } => {}
            StoredMessage::Full(m) => self.detach(m),
        }
        stored
    }

    /// Returns the payloads of a message run, ready for storage. The small payloads of a short run
    /// are copied into one contiguous block, and all others stay in place.
    pub(super) fn detach_run(&mut self, payloads: &[Bytes]) -> impl Iterator<Item = Bytes> {
        let is_long = payloads.iter().map(Bytes::len).sum::<usize>() >= LONG_RUN;
        let small = move |p: &&Bytes| !is_long && p.len() <= SMALL;
        let all = payloads.iter().filter(small).map(Bytes::len).sum();
        if self.chunk.capacity() < all {
            self.chunk = BytesMut::with_capacity(all.max(CHUNK));
        }
        payloads.iter().filter(small).for_each(|p| self.chunk.extend_from_slice(p));
        let (copies, mut at) = (self.chunk.split().freeze(), 0);
        payloads.iter().map(move |p| {
            if !small(&p) {
                return p.clone();
            }
            at += p.len();
            copies.slice(at - p.len()..at)
        })
    }

    /// Replaces `b` with a copy in the current chunk, if it is small.
    fn copy_out(&mut self, b: &mut Bytes) {
        if b.is_empty() || b.len() > SMALL {
            return;
        }
        if self.chunk.capacity() < b.len() {
            self.chunk = BytesMut::with_capacity(CHUNK);
        }
        self.chunk.extend_from_slice(b);
        *b = self.chunk.split().freeze();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_payloads_are_copied() {
        let buffer = Bytes::from(alloc::vec![7u8; 4096]);
        let mut arena = PayloadArena::default();
        let mut small = wire::Message::multicast(Body::bytes(buffer.slice(0..10)));
        let mut large = wire::Message::multicast(Body::bytes(buffer.slice(0..2000)));
        arena.detach(&mut small);
        arena.detach(&mut large);
        let at = |m: &wire::Message| m.body.as_bytes().map(|b| b.as_ptr());
        assert_ne!(at(&small), Some(buffer.as_ptr()));
        assert_eq!(at(&large), Some(buffer.as_ptr()));
        assert_eq!(small.body.as_bytes(), Some(&buffer.slice(0..10)));
    }
}
