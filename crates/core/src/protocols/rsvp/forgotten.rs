//! The streams for which the [ledger](super::ledger) has no room.
//!
//! They share one record, which has the incidents of all of them. A Bloom filter tells them from the
//! streams that were never used, so that those start without incidents.

use super::ledger::{Record, Stream};
use crate::Rng;
use alloc::vec;
use alloc::vec::Vec;

/// The size of the filter in words: 1 MB. It mistakes 2 % of new streams after a million entries.
const WORDS: usize = 1 << 17;
/// The number of bits per stream.
const HASHES: usize = 4;

#[derive(derive_more::Debug)]
pub(super) struct ForgottenStreams {
    #[debug(skip)]
    filter: Vec<u64>,
    pub(super) record: Record,
}

impl Default for ForgottenStreams {
    fn default() -> Self {
        Self { filter: vec![0; WORDS], record: Record::default() }
    }
}

impl ForgottenStreams {
    pub(super) fn insert(&mut self, stream: Stream, record: &Record) {
        for (word, mask) in bits_of(stream) {
            self.filter[word] |= mask;
        }
        self.record.absorb(record);
    }

    /// Returns the shared record if `stream` may have been forgotten.
    pub(super) fn record_of(&self, stream: Stream) -> Option<&Record> {
        let is_present = bits_of(stream).iter().all(|(word, mask)| self.filter[*word] & mask != 0);
        is_present.then_some(&self.record)
    }
}

/// Returns the bits of `stream`, each as the index of a word and a mask.
fn bits_of(stream: Stream) -> [(usize, u64); HASHES] {
    let mut hashes = Rng::new(stream.route ^ stream.dest.map_or(0, |dest| dest.msb));
    core::array::from_fn(|_| {
        let hash = hashes.next_u64();
        ((hash >> 6) as usize % WORDS, 1 << (hash % 64))
    })
}
