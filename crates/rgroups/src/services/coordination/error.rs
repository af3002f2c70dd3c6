//! The error of locks, semaphores, elections, counters and maps.

use rgroups_core::services::store::{Availability, Failure, MAX_OPERATION_BYTES, Rejection};

use super::LockLoss;
use crate::types::names::{Named, list};
use crate::{Address, Diagnose};

/// An error from a lock, semaphore, election, counter or map.
///
/// The message names the operation and its object, as in `failed to acquire lock "deploy": it is
/// held`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to {operation}: {kind}")]
pub struct CoordinationError {
    operation: String,
    kind: CoordinationErrorKind,
}

/// The cause of a [`CoordinationError`]. Unless a variant says otherwise, the operation had no
/// effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CoordinationErrorKind {
    /// The channel was built without [`partitions`](crate::ChannelBuilder::partitions).
    #[error(
        "no partition policy is set; choose Partitions::Quorum(n), or \
         Partitions::AllowSplitBrain to let every partition continue"
    )]
    NoPolicy,
    /// The channel is closed. An operation in flight may have been applied.
    #[error("the channel is closed")]
    Closed,
    /// The timeout expired while this member's view had too few voters.
    #[error("{}", no_quorum(voters, *quorum))]
    NoQuorum {
        /// The voters in the view.
        voters: Vec<Address>,
        /// The quorum, or 0 if it is unknown.
        quorum: u32,
    },
    /// The timeout expired while the voters were synchronizing or recovering, or before they had
    /// answered a request for a lock.
    #[error("timed out waiting for the voters ({})", list(voters))]
    NotReady {
        /// The voters in the view.
        voters: Vec<Address>,
    },
    /// The timeout expired after the operation was sent. It may still be applied.
    #[error("voter {} timed out; the operation may have been applied", Named(*voter))]
    Timeout {
        /// The voter to which the operation was sent.
        voter: Address,
    },
    /// This member was removed from the group, or state was lost, while the operation was in flight.
    /// It was applied once or not at all.
    #[error("this member lost contact with the voters; the operation may have been applied")]
    Uncertain,
    /// Acknowledged updates of the counter may have been lost; see [`Counter`](super::Counter).
    #[error("state was lost, so the counter may have gone backwards; set it to a safe value")]
    StateLost,
    /// The lock is held, and was not granted before the timeout.
    #[error("it is held")]
    Held,
    /// The lock was lost before it was released, so another member may have held it meanwhile.
    #[error("it was lost: {0}")]
    Lost(LockLoss),
    /// The semaphore is in use with another number of permits.
    #[error("it is in use with {permits} permits")]
    PermitMismatch {
        /// The semaphore's number of permits.
        permits: u32,
    },
    /// Other members kept changing the entry until the timeout expired.
    #[error("timed out retrying after concurrent updates of the entry")]
    Conflict,
    /// The new quorum N does not fit the current voters, of which there must be N to 2N − 1.
    #[error(
        "the group has {voters} voters, which allows a quorum of {} to {voters}",
        voters / 2 + 1
    )]
    QuorumUnfit {
        /// The number of voters.
        voters: u32,
    },
    /// The group accepts split brain, so it has no quorum to change.
    #[error("the group accepts split brain and has no quorum")]
    SplitBrain,
    /// This member has too many pending operations or held locks (`STORE.max_requests`).
    #[error("this member has reached its limit of {limit} pending operations or held locks")]
    TooManyRequests {
        /// The limit.
        limit: u32,
    },
    /// The encoded operation, including names, keys and values, exceeds 1 MB.
    #[error("its size of {size} bytes exceeds the limit of {MAX_OPERATION_BYTES} bytes")]
    TooLarge {
        /// The size in bytes.
        size: usize,
    },
    /// A key or value cannot be encoded.
    #[error("failed to encode the key or value: {0}")]
    Encode(String),
    /// A stored key or value does not have the map's type. If it is the previous value that a write
    /// returns, the write was still applied.
    #[error("the stored key or value has another type: {0}")]
    Decode(String),
}

fn no_quorum(voters: &[Address], quorum: u32) -> String {
    match voters.len() {
        0 => "no quorum: the view has no voter".to_owned(),
        n => format!(
            "no quorum: the view has {n} of the {quorum} required voters ({})",
            list(voters)
        ),
    }
}

impl CoordinationErrorKind {
    /// Describes a result of another type than the operation has.
    pub(super) fn unexpected() -> Self {
        Self::Decode("the voters returned the result of another operation".to_owned())
    }

    /// Adds the operation, such as `acquire lock "deploy"`.
    pub(super) fn during(self, operation: String) -> CoordinationError {
        CoordinationError { operation, kind: self }
    }
}

impl CoordinationError {
    /// Returns the cause.
    pub fn kind(&self) -> &CoordinationErrorKind {
        &self.kind
    }

    /// Returns whether the operation may have taken effect despite the error. If not, it is safe to
    /// repeat.
    pub fn may_have_applied(&self) -> bool {
        use CoordinationErrorKind::{Closed, Decode, Lost, Timeout, Uncertain};
        matches!(self.kind, Closed | Timeout { .. } | Uncertain | Lost(_) | Decode(_))
    }
}

impl From<Failure> for CoordinationErrorKind {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::NoPolicy => Self::NoPolicy,
            // A withdrawn operation has no caller left to see the error.
            Failure::Closed | Failure::Withdrawn => Self::Closed,
            Failure::Rejected(Rejection::Held) | Failure::NotGranted => Self::Held,
            Failure::Rejected(Rejection::PermitMismatch(permits)) => {
                Self::PermitMismatch { permits }
            }
            Failure::Rejected(Rejection::StateLost) => Self::StateLost,
            Failure::Rejected(Rejection::QuorumUnfit(voters)) => Self::QuorumUnfit { voters },
            Failure::Rejected(Rejection::SplitBrain) => Self::SplitBrain,
            Failure::Unavailable(status) => {
                let voters = status.voters.into_iter().map(Address).collect();
                match status.availability {
                    Availability::NoQuorum => Self::NoQuorum { voters, quorum: status.quorum },
                    _ => Self::NotReady { voters },
                }
            }
            Failure::TimedOut { leader } => Self::Timeout { voter: Address(leader) },
            Failure::Uncertain => Self::Uncertain,
            Failure::NotHeld => Self::Lost(LockLoss::Revoked),
            Failure::TooMany(limit) => Self::TooManyRequests { limit },
            Failure::TooLarge(size) => Self::TooLarge { size },
        }
    }
}

impl Diagnose for CoordinationError {
    fn code(&self) -> &'static str {
        use CoordinationErrorKind as Kind;
        match self.kind {
            Kind::NoPolicy => "RG0920",
            Kind::Closed => "RG0411",
            Kind::NoQuorum { .. } | Kind::NotReady { .. } => "RG0921",
            Kind::QuorumUnfit { .. } | Kind::SplitBrain => "RG0922",
            Kind::StateLost => "RG0923",
            Kind::Timeout { .. } | Kind::Uncertain => "RG0924",
            Kind::Conflict => "RG0925",
            Kind::Held => "RG0912",
            Kind::PermitMismatch { .. } => "RG0913",
            Kind::TooManyRequests { .. } | Kind::TooLarge { .. } => "RG0926",
            Kind::Lost(_) => "RG0915",
            Kind::Encode(_) | Kind::Decode(_) => "RG1003",
        }
    }

    fn hint(&self) -> Option<String> {
        crate::codes::find(self.code()).map(|code| code.remedy.to_owned())
    }
}
