//! What a fetched state contains.

use rgroups_core::Uuid;
use rgroups_core::protocols::state::{Contents, Inclusion};

/// What a fetched state contains: the reader of events leaves it out.
#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) number: u64,
    contents: Contents,
}

impl Cut {
    pub(crate) fn new(number: u64, contents: Contents) -> Self {
        Self { number, contents }
    }

    /// How a multicast, given as its stream and sequence number, relates to the state.
    pub(crate) fn inclusion(&self, (stream, seqno): (Uuid, i64)) -> Inclusion {
        self.contents.inclusion(stream, seqno)
    }
}
