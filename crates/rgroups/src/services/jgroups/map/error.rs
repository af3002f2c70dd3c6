//! Errors of replicated maps.

use crate::Diagnose;
use crate::services::rpc::RpcError;
use crate::types::diagnose::readable_debug;
use crate::{Address, ConnectError};

/// An error from opening, reading or changing a map.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// The stack has no SEQUENCER, so replicas could diverge.
    #[error(
        "failed to open the map: the SEQUENCER protocol, which gives changes the same order on \
         all members, is not configured"
    )]
    NoTotalOrder,
    /// Joining the cluster or fetching the state failed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The fetched state is not a map of supported values.
    #[error("failed to load the fetched map state: {reason}")]
    State {
        /// The reason why the state is invalid.
        reason: String,
    },
    /// The key or value cannot be stored. The operation had no effect.
    #[error("map operation {operation} failed: {reason}")]
    Unusable {
        /// The name of the operation.
        operation: &'static str,
        /// The reason for the rejection.
        reason: String,
    },
    /// The RPC that carries the change failed before this member applied the change. The inner
    /// error determines whether it may still be applied: after [`RpcError::Timeout`] with `sent`
    /// set, the change is in flight to all members, including this one.
    #[error("map change was not applied locally: {0}")]
    Call(#[from] RpcError),
    /// This member applied the change, but other members have not confirmed it. The change is still
    /// in flight to them.
    #[error("map change was applied locally but not confirmed by all members: {}", listed(.missing))]
    Unconfirmed {
        /// The members that have not confirmed, each with its error.
        missing: Vec<(Address, RpcError)>,
    },
    /// This member replaced its replica while the change was in flight, so the result is unknown.
    /// Read the key to find out.
    #[error(
        "the map change may or may not have been applied: the cluster membership changed while \
         it was in progress"
    )]
    Uncertain,
}

fn listed(missing: &[(Address, RpcError)]) -> String {
    missing.iter().map(|(_, reason)| reason.to_string()).collect::<Vec<_>>().join("; ")
}

readable_debug!(MapError: NoTotalOrder, Connect, State, Unusable, Call, Unconfirmed, Uncertain);

impl MapError {
    /// Returns whether the operation may have taken effect despite the error. If not, it is safe to repeat.
    #[must_use]
    pub fn may_have_applied(&self) -> bool {
        match self {
            Self::Call(error) => error.may_have_applied(),
            Self::Unconfirmed { .. } | Self::Uncertain => true,
            Self::NoTotalOrder | Self::Connect(_) | Self::State { .. } | Self::Unusable { .. } => {
                false
            }
        }
    }
}

impl Diagnose for MapError {
    fn code(&self) -> &'static str {
        match self {
            MapError::Connect(e) => e.code(),
            MapError::Call(e) => e.code(),
            MapError::NoTotalOrder => "RG1001",
            MapError::State { .. } => "RG1002",
            MapError::Unusable { .. } => "RG1003",
            MapError::Unconfirmed { .. } => "RG1004",
            MapError::Uncertain => "RG1007",
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            MapError::Connect(e) => e.hint(),
            MapError::Call(e) => e.hint(),
            _ => crate::types::codes::remedy(self.code()),
        }
    }
}
