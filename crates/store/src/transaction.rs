//! The request for a conditional, atomic write of several map entries.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Expected, Lifetime};

/// Writes that are applied at one revision if all fences and comparisons hold, or else not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The fencing tokens of the grants that must still be held.
    pub fences: Vec<u64>,
    /// The conditions on the entries before any of the writes.
    pub comparisons: Vec<Comparison>,
    /// The writes, in the order in which they are applied.
    pub writes: Vec<EntryWrite>,
}

/// A condition of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// The name of the map.
    pub map: String,
    /// The encoded key.
    pub key: Bytes,
    /// The condition on its entry.
    pub expected: Expected,
}

/// A write of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryWrite {
    /// The name of the map.
    pub map: String,
    /// The encoded key.
    pub key: Bytes,
    /// The new value; `None` removes the entry.
    pub value: Option<Bytes>,
    /// The lifetime of the new entry.
    pub lifetime: Lifetime,
}
