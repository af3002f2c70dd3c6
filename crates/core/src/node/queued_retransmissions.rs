//! Keeps a connection from queueing a retransmission more than once.
//!
//! A receiver repeats its request until the message arrives. On a slow link, each repetition would add a
//! copy to the queue, until the link carried little else.

use crate::stack::query::MessageId;
use alloc::collections::{BTreeSet, VecDeque};

/// The retransmissions that one connection has probably not written yet.
///
/// A frame counts as written once as many bytes are written as were queued up to its end. Traffic classes
/// make that an estimate. An error costs another copy, or delays the response to a further request.
#[derive(Debug, Default)]
pub(super) struct QueuedRetransmissions {
    ids: BTreeSet<MessageId>,
    /// The same messages, oldest first, each with the value of `written` at which it is forgotten.
    deadlines: VecDeque<(u64, MessageId)>,
    /// The bytes that the connection has written.
    written: u64,
}

impl QueuedRetransmissions {
    /// Records a message that ends `unwritten` bytes from the front of the queue. Returns `false` if a copy
    /// of it is still queued.
    pub(super) fn insert(&mut self, id: MessageId, unwritten: usize) -> bool {
        let is_new = self.ids.insert(id);
        if is_new {
            self.deadlines.push_back((self.written + unwritten as u64, id));
        }
        is_new
    }

    /// Records that the connection has written `bytes`, and has `unwritten` bytes left.
    pub(super) fn record_write(&mut self, bytes: usize, unwritten: usize) {
        self.written += bytes as u64;
        let is_written = |(end, _): &mut (u64, MessageId)| *end <= self.written || unwritten == 0;
        while let Some((_, id)) = self.deadlines.pop_front_if(is_written) {
            self.ids.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_queued_again_only_after_it_is_written() {
        let (first, second) = ((None, None, 1), (None, None, 2));
        let mut queued = QueuedRetransmissions::default();
        assert!(queued.insert(first, 1_000) && queued.insert(second, 2_000));
        queued.record_write(999, 1_001);
        assert!(!queued.insert(first, 2_001));
        queued.record_write(1, 1_000);
        assert!(queued.insert(first, 2_000));
        assert!(!queued.insert(second, 3_000));
    }

    /// The connection drops a frame if its queue is full.
    #[test]
    fn empty_queue_holds_no_message() {
        let mut queued = QueuedRetransmissions::default();
        assert!(queued.insert((None, None, 1), 5_000));
        queued.record_write(100, 0);
        assert!(queued.insert((None, None, 1), 1_000));
    }
}
