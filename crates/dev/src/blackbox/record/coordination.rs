//! The log records of locks, counters and maps.

use super::Time;
use serde::{Deserialize, Serialize};

/// Numbers one member's operations on locks, counters and maps.
pub(crate) type OperationId = u32;

/// A value in the map. No two writes use the same one.
pub(crate) type Value = u64;

/// Mirrors a part of `rgroups::StoreStatus`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) id: Option<String>,
    pub(crate) state_losses: u64,
    pub(crate) is_ready: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum CoordinationRecord {
    /// The status of the store has changed.
    Status(Status),
    /// Written before an operation.
    Invoke { id: OperationId, request: Request },
    /// Written after an operation.
    Complete { id: OperationId, response: Response },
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
