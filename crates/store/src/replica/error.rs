//! Why a replica stops, and why it refuses a request.
//!
//! Each message continues a sentence about the replica, in the log or in the caller's error.

use std::error::Error;
use std::io;
use std::time::Duration;

use crate::corruption::Corruption;
use crate::state::SnapshotError;
use crate::{Medium, StoreId};

/// A failure after which the replica gives up its copy.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplicaError {
    /// The storage cannot be opened or written, or a log entry cannot be decoded.
    #[error(transparent)]
    Storage(#[from] io::Error),
    /// The Raft node cannot start, or has stopped.
    #[error(transparent)]
    Raft(Box<dyn Error + Send + Sync>),
    /// The storage is open, but the replica cannot resume from its content.
    #[error("cannot use {}: {cause}", describe(.medium))]
    Unusable { medium: Medium, cause: Box<ReplicaError> },
    #[error("it belongs to the cluster {cluster:?}")]
    OtherCluster { cluster: String },
    #[error(
        "it holds the store {store}, but this member is pinned to {pin}; correct the pin or the \
         path, or move the directory away"
    )]
    NotPinned { store: StoreId, pin: StoreId },
    #[error("it has a log, but no store")]
    LogWithoutStore,
    #[error("it did not open within {0:?}; the disk may be hung")]
    OpenTimedOut(Duration),
    /// The member named `original` votes under the same id.
    #[error(
        "its data directory and that of {original:?} are copies of each other; start it with an \
         empty one"
    )]
    CopiedDirectory { original: String },
}

impl ReplicaError {
    /// Returns the damage that has caused this failure, if any.
    pub(super) fn corruption(&self) -> Option<&Corruption> {
        match self {
            Self::Storage(error) => Corruption::of(error),
            Self::Unusable { cause, .. } => cause.corruption(),
            _ => None,
        }
    }

    /// Wraps an error of openraft, which has one type for each operation.
    pub(super) fn raft(error: impl Error + Send + Sync + 'static) -> Self {
        Self::Raft(Box::new(error))
    }
}

fn describe(medium: &Medium) -> String {
    match medium {
        Medium::Memory => "the memory".to_owned(),
        Medium::Directory(path) => format!("the data directory {}", path.display()),
        #[cfg(feature = "testing")]
        Medium::Simulated(_) => "the simulated disk".to_owned(),
    }
}

/// The reason for refusing a request of another member. The replica keeps running.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("it is another replica")]
    OtherReplica,
    #[error("it belongs to another store")]
    OtherStore,
    #[error("it holds no copy")]
    NoCopy,
    #[error("it holds no copy of this store")]
    NoCopyOfStore,
    #[error("the store {0} has been written to, so only the option `replace` discards it")]
    Written(StoreId),
    #[error(
        "the store {0} has no leader that can confirm that it is unused, so only the option `replace` discards it"
    )]
    MaybeWritten(StoreId),
    #[error("its store cannot become the successor of {0}")]
    CannotSucceed(StoreId),
    #[error("it has retired no store")]
    NothingRetired,
    #[error("it reaches a majority of the voters")]
    HasMajority,
    #[error("its Raft node has stopped")]
    RaftStopped,
    #[error("another member uses its data directory")]
    AwaitsDirectory,
    #[error("its storage has failed")]
    StorageFailed,
    #[error("its disk has stalled")]
    Stalled,
    #[error("the transfer was interrupted")]
    Interrupted,
    #[error("the backup is invalid: {0}")]
    InvalidBackup(#[from] SnapshotError),
    #[error("the backup exceeds its store quota of {quota} bytes")]
    QuotaExceeded { quota: u64 },
    #[error(transparent)]
    UnreadableLog(io::Error),
    #[error("it follows a leader")]
    HasLeader,
    #[error("it has received a damaged log entry")]
    DamagedEntry,
    #[error("it has abandoned the command, which became outdated while it waited for its disk")]
    Outdated,
}
