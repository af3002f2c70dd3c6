//! Reuses the short message lists of packets and batches.

use crate::wire::Payloads;
use crate::{Message, MessageRun};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// The maximum number of spare lists.
const MAX_LISTS: usize = 8;
/// The maximum capacity of a spare list. Longer lists amortize their allocation.
const MAX_CAPACITY: usize = 4;

/// Empty lists, kept so that a packet with one message, such as an acknowledgement, needs no
/// allocation.
#[derive(Debug, Default)]
pub(crate) struct SpareLists {
    lists: Vec<Vec<Message>>,
    /// Keeps the work items of the stack small, without an allocation for each run.
    run: Option<Box<MessageRun>>,
}

impl SpareLists {
    pub(crate) fn box_run(&mut self, run: MessageRun) -> Box<MessageRun> {
        match self.run.take() {
            Some(mut spare) => {
                *spare = run;
                spare
            }
            None => Box::new(run),
        }
    }

    pub(crate) fn unbox_run(&mut self, mut boxed: Box<MessageRun>) -> MessageRun {
        let run = MessageRun {
            payloads: core::mem::replace(&mut boxed.payloads, Payloads::new()),
            ..*boxed
        };
        self.run = Some(boxed);
        run
    }

    /// Returns an empty list with space for `capacity` messages.
    pub(crate) fn take(&mut self, capacity: usize) -> Vec<Message> {
        self.lists
            .pop_if(|list| list.capacity() >= capacity)
            .unwrap_or_else(|| Vec::with_capacity(capacity))
    }

    /// Drops the messages of `list`, and keeps its allocation if it is small.
    pub(crate) fn recycle(&mut self, mut list: Vec<Message>) {
        if (1..=MAX_CAPACITY).contains(&list.capacity()) && self.lists.len() < MAX_LISTS {
            list.clear();
            self.lists.push(list);
        }
    }
}
