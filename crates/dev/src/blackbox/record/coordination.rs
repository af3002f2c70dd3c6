//! The log records of locks, counters and maps.
//!
//! Each generation has its own counter and map keys, while the locks are the same in all of them.

use super::Time;
use serde::{Deserialize, Serialize};

/// Numbers one member's operations on locks, counters and maps.
pub(crate) type OperationId = u32;

/// Mirrors `QuorumStatus::generation`.
pub(crate) type Generation = u64;

/// A value in the map. No two writes use the same one.
pub(crate) type Value = u64;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum CoordinationRecord {
    /// The quorum status has changed.
    Status { generation: Generation, available: bool },
    /// Written before an operation, with the generation that the member reports at that time.
    Invoke { id: OperationId, generation: Generation, request: Request },
    /// Written after an operation, with the generation that the member reports at that time.
    Complete { id: OperationId, generation: Option<Generation>, response: Response },
    /// The guard that operation `id` returned has promised the lock for this period.
    Held { id: OperationId, from: Time, until: Time },
    /// Written before that guard is released.
    Releasing { id: OperationId },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    Lock {
        lock: u8,
    },
    Increment,
    ReadCounter,
    Get {
        key: u8,
    },
    Put {
        key: u8,
        value: Value,
    },
    /// Writes `value` if the key still has `expected`, and otherwise reads the key.
    Replace {
        key: u8,
        expected: Option<Value>,
        value: Value,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Response {
    Granted {
        token: u64,
    },
    Counter(i64),
    Read(Option<Entry>),
    Written {
        previous: Option<Value>,
    },
    /// An error that rules out any effect.
    NotApplied,
    /// An error for which `may_have_applied` is true.
    MaybeApplied,
    /// The error `StateLost`.
    StateLost,
}

/// Mirrors `rgroups::Versioned`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    pub(crate) version: u64,
}

impl Request {
    /// Returns the key of a map operation.
    pub(crate) fn key(self) -> Option<u8> {
        match self {
            Self::Get { key } | Self::Put { key, .. } | Self::Replace { key, .. } => Some(key),
            Self::Lock { .. } | Self::Increment | Self::ReadCounter => None,
        }
    }
}
