//! The requests and results of listings, which return one page at a time.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{LockKind, LockStatus};

/// Selects a page of keys, or of names in UTF-8. Both are ordered by their bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    /// The prefix of the keys.
    pub prefix: Bytes,
    /// The key after which the page starts. It need not exist.
    pub after: Option<Bytes>,
    /// The maximum number of items.
    pub limit: u32,
}

/// A part of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<T> {
    /// The revision at which the items were read.
    pub revision: u64,
    /// The items, in the order of their keys.
    pub items: Vec<T>,
    /// Whether further items follow.
    pub has_more: bool,
}

/// The namespace of an [`Object`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectKind {
    /// Maps that have entries.
    Map,
    /// Counters.
    Counter,
    /// Locks, semaphores or elections that have a holder or a waiter.
    Lock(LockKind),
}

/// The summary of a named object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Object {
    /// A map.
    Map {
        /// The number of entries.
        entries: u64,
    },
    /// A counter.
    Counter {
        /// The value.
        value: i64,
        /// Whether it may lack acknowledged updates.
        is_suspect: bool,
    },
    /// A lock, semaphore or election.
    Lock {
        /// The maximum number of holders.
        permits: u32,
        /// The holders and waiters.
        status: LockStatus,
    },
}
