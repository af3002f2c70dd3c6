//! Reuses the short message lists of packets and batches.

use crate::Message;
use alloc::vec::Vec;

/// The maximum number of spare lists.
const MAX_LISTS: usize = 8;
/// The maximum capacity of a spare list. Longer lists amortize their allocation.
const MAX_CAPACITY: usize = 4;

/// Empty lists, kept so that a packet with one message, such as an acknowledgement, needs no
/// allocation.
#[derive(Debug, Default)]
pub(crate) struct SpareLists(Vec<Vec<Message>>);

impl SpareLists {
    /// Returns an empty list with space for `capacity` messages.
    pub(crate) fn take(&mut self, capacity: usize) -> Vec<Message> {
        self.0
            .pop_if(|list| list.capacity() >= capacity)
            .unwrap_or_else(|| Vec::with_capacity(capacity))
    }

    /// Drops the messages of `list`, and keeps its allocation if it is small.
    pub(crate) fn recycle(&mut self, mut list: Vec<Message>) {
        if (1..=MAX_CAPACITY).contains(&list.capacity()) && self.0.len() < MAX_LISTS {
            list.clear();
            self.0.push(list);
        }
    }
}
