//! Records which multicasts a fetched state already includes, so that they are not delivered again.

use rgroups_core::Uuid;
use rgroups_core::types::state_contents::{Contents, Inclusion};
use std::sync::atomic::{AtomicBool, Ordering};

/// The set of multicasts that a fetched state contains. The event reader skips them.
///
/// `generation` counts the states that this member has fetched, so a later state has a higher one.
#[derive(Debug)]
pub(crate) struct StateDigest {
    pub(crate) generation: u64,
    contents: Contents,
    discarded: AtomicBool,
}

impl StateDigest {
    pub(crate) fn new(generation: u64, contents: Contents) -> Self {
        Self { generation, contents, discarded: AtomicBool::new(false) }
    }

    /// Records that the application never received the state.
    pub(crate) fn discard(&self) {
        self.discarded.store(true, Ordering::Release);
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.discarded.load(Ordering::Acquire)
    }

    /// Returns whether the state includes a multicast, precedes it, or lacks it while including
    /// later ones. `stream` is the member that assigned the multicast's `seqno`.
    pub(crate) fn inclusion(&self, (stream, seqno): (Uuid, i64)) -> Inclusion {
        self.contents.inclusion(stream, seqno)
    }
}
