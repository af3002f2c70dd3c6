//! The errors of shards.

use std::fmt;

use rgroups::rpc::{CallError, RpcError};
use rgroups::{CoordinationError, Diagnose};

/// The error of a [call by key](super::ShardClient::call).
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyCallError<E> {
    /// The handler ran and returned this error.
    #[error("the RPC handler failed: {0}")]
    Handler(E),
    /// The RPC to the shard's owner failed.
    #[error(transparent)]
    Rpc(#[from] RpcError),
    /// The shard had no owner that could complete the request.
    #[error(transparent)]
    Shard(#[from] ShardError),
}

/// The reason why a shard cannot be used. A host's join returns it as the source of a
/// [`ConnectError::Hook`](rgroups::ConnectError::Hook).
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShardError {
    /// This member does not use the store or is closed, or the store was unavailable until the deadline.
    #[error("shards {name:?} need the store: {source}")]
    Store {
        /// The name of the shards.
        name: &'static str,
        /// The error of the store.
        source: CoordinationError,
    },
    /// The list of hosts had not arrived from the store by the deadline.
    #[error(
        "the call timed out before the store had named the hosts of the shards {name:?}; {store}"
    )]
    HostsUnknown {
        /// The name of the shards.
        name: &'static str,
        /// A description of the store's status.
        store: String,
    },
    /// The cluster has another number of shards under this name.
    #[error(
        "shards {name:?} have a count of {own} at this member, but of {cluster} in the cluster"
    )]
    CountMismatch {
        /// The name of the shards.
        name: &'static str,
        /// This member's count.
        own: u32,
        /// The count that the store has recorded, or that an older host has.
        cluster: u32,
    },
    /// No member hosted the shards at the deadline.
    #[error("the call timed out: no member hosts the shards {name:?}")]
    NoHost {
        /// The name of the shards.
        name: &'static str,
    },
    /// The host to which the shard is assigned did not serve it by the deadline.
    #[error("the call timed out: {host} does not serve shard {index} of {name:?}: {}", .reason.escape_debug())]
    Unavailable {
        /// The name of the shards.
        name: &'static str,
        /// The index of the shard.
        index: u32,
        /// The host's logical name, with control characters escaped.
        host: String,
        /// The last reason that is known, such as the error of `load`.
        reason: String,
    },
    /// The owner cancelled the handler, because it had lost its lease or its shutdown had run out of time.
    #[error("{host} lost shard {index} of {name:?} during the call, and cancelled the handler")]
    OwnershipLost {
        /// The name of the shards.
        name: &'static str,
        /// The index of the shard.
        index: u32,
        /// The host's logical name, with control characters escaped.
        host: String,
    },
}

impl<E> KeyCallError<E> {
    /// Returns whether the handler has run in any attempt, or may have; see [`RpcError::may_have_applied`].
    #[must_use]
    pub fn may_have_applied(&self) -> bool {
        match self {
            Self::Handler(_) => true,
            Self::Rpc(error) => error.may_have_applied(),
            Self::Shard(error) => matches!(error, ShardError::OwnershipLost { .. }),
        }
    }
}

impl Diagnose for ShardError {
    fn code(&self) -> &'static str {
        match self {
            Self::Store { source, .. } => source.code(),
            Self::HostsUnknown { .. } => "RG0921",
            Self::CountMismatch { .. } => "RG0980",
            Self::NoHost { .. } | Self::Unavailable { .. } => "RG0981",
            Self::OwnershipLost { .. } => "RG0915",
        }
    }
}

impl fmt::Debug for ShardError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let variant = match self {
            Self::Store { .. } => "Store",
            Self::HostsUnknown { .. } => "HostsUnknown",
            Self::CountMismatch { .. } => "CountMismatch",
            Self::NoHost { .. } => "NoHost",
            Self::Unavailable { .. } => "Unavailable",
            Self::OwnershipLost { .. } => "OwnershipLost",
        };
        write!(f, "{self} [{}]\n  variant: ShardError::{variant}", self.code())?;
        self.hint().map_or(Ok(()), |hint| write!(f, "\n  hint: {hint}"))
    }
}

impl<E: fmt::Debug + fmt::Display> Diagnose for KeyCallError<E> {
    fn code(&self) -> &'static str {
        match self {
            Self::Handler(error) => CallError::Handler(error).code(),
            Self::Rpc(error) => error.code(),
            Self::Shard(error) => error.code(),
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            Self::Handler(_) => None,
            Self::Rpc(error) => error.hint(),
            Self::Shard(error) => error.hint(),
        }
    }
}

impl<E: fmt::Debug> fmt::Debug for KeyCallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Handler(error) => CallError::Handler(error).fmt(f),
            Self::Rpc(error) => error.fmt(f),
            Self::Shard(error) => error.fmt(f),
        }
    }
}
