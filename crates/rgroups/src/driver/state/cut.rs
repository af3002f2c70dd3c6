//! What a fetched state contains.

use rgroups_core::Uuid;
use rgroups_core::types::state_contents::{Contents, Inclusion};
use std::sync::atomic::{AtomicBool, Ordering};

/// What a fetched state contains: the reader of events leaves it out.
#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) number: u64,
    contents: Contents,
    discarded: AtomicBool,
}

impl Cut {
    pub(crate) fn new(number: u64, contents: Contents) -> Self {
        Self { number, contents, discarded: AtomicBool::new(false) }
    }

    /// Records that the application never received the state.
    pub(crate) fn discard(&self) {
        self.discarded.store(true, Ordering::Release);
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.discarded.load(Ordering::Acquire)
    }

    /// How a multicast, given as its stream and sequence number, relates to the state.
    pub(crate) fn inclusion(&self, (stream, seqno): (Uuid, i64)) -> Inclusion {
        self.contents.inclusion(stream, seqno)
    }
}
