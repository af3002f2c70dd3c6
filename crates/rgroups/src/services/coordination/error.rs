//! The error of locks, semaphores, elections, counters and maps.

use std::fmt;

use rgroups_store::{Failure, MAX_OPERATION_BYTES, MAX_REQUESTS, Rejection};

use super::{LockLoss, StoreStatus};
use crate::types::names::Named;
use crate::types::{codes, diagnose};
use crate::{Address, Availability, Diagnose};

/// An error from a lock, semaphore, election, counter or map.
///
/// The message names the operation and its object, as in `failed to acquire lock "deploy": it is
/// held`.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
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
    /// The channel was built without [`voters`](crate::ChannelBuilder::voters) or
    /// [`store_client`](crate::ChannelBuilder::store_client).
    #[error("this member does not use the store; call ChannelBuilder::voters or store_client")]
    NoStore,
    /// The channel is closed. An operation in flight may have been applied.
    #[error("the channel is closed")]
    Closed,
    /// The timeout expired while this member reached no leader, or before a request for a lock was
    /// answered. The status names the missing voters, or the stores that are in conflict.
    #[error("timed out; {0}")]
    Unavailable(Box<StoreStatus>),
    /// The timeout expired after the operation was sent. It may still be applied.
    #[error("voter {} timed out, and the operation may have been applied; {status}", Named(*voter))]
    Timeout {
        /// The voter to which the operation was sent.
        voter: Address,
        /// The status at the timeout.
        status: Box<StoreStatus>,
    },
    /// This member's session ended, or the store was replaced, while the operation was in flight. It
    /// was applied once or not at all.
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
    /// The write was [conditional](super::Map::fenced) on a grant that has ended.
    #[error("the lock with the fencing token {token} is no longer held")]
    Fenced {
        /// The fencing token.
        token: u64,
    },
    /// The write or lock would make the store exceed its [quota](crate::ChannelBuilder::store_quota).
    #[error("the store would exceed its quota of {quota} bytes")]
    QuotaExceeded {
        /// The quota in bytes.
        quota: u64,
    },
    /// The stored value has fields that the map's type does not know, and the
    /// [update](super::Map::update) cannot keep them.
    #[error("the stored value has fields that its type does not know, and that would be lost")]
    UnknownFields,
    /// A backup, a restore, a recovery or a change of the voters failed for this reason.
    #[error("{0}")]
    Refused(String),
    /// This member has too many pending operations or held locks.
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
    /// An argument of the operation is invalid for this reason.
    #[error("{0}")]
    InvalidArgument(String),
}

impl CoordinationErrorKind {
    pub(crate) fn from_store(failure: Failure) -> Self {
        match failure {
            Failure::Closed => Self::Closed,
            Failure::Rejected(Rejection::Held) | Failure::NotGranted => Self::Held,
            Failure::Rejected(Rejection::PermitMismatch(permits)) => {
                Self::PermitMismatch { permits }
            }
            Failure::Rejected(Rejection::StateLost) => Self::StateLost,
            Failure::Rejected(Rejection::Fenced(token)) => Self::Fenced { token },
            Failure::Rejected(Rejection::QuotaExceeded(quota)) => Self::QuotaExceeded { quota },
            Failure::Unavailable(status) => {
                Self::Unavailable(Box::new(StoreStatus::from_store(*status)))
            }
            Failure::TimedOut { leader, status } => Self::Timeout {
                voter: Address(leader),
                status: Box::new(StoreStatus::from_store(*status)),
            },
            Failure::Uncertain => Self::Uncertain,
            Failure::NotHeld => Self::Lost(LockLoss::Revoked),
            Failure::TooMany => Self::TooManyRequests { limit: MAX_REQUESTS as u32 },
            Failure::TooLarge(size) => Self::TooLarge { size },
        }
    }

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

impl fmt::Debug for CoordinationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The derived form of the kind starts with the name of its variant.
        let kind = format!("{:?}", self.kind);
        let name = kind.split([' ', '(']).next().unwrap_or_default();
        diagnose::write(self, Some(&format!("CoordinationErrorKind::{name}")), f)
    }
}

impl Diagnose for CoordinationError {
    fn code(&self) -> &'static str {
        use CoordinationErrorKind as Kind;
        if let Kind::Unavailable(status) = &self.kind
            && status.availability != Availability::Available
            && !status.conflict.is_empty()
        {
            return "RG0940";
        }
        match self.kind {
            Kind::NoStore => "RG0920",
            Kind::Closed => "RG0411",
            Kind::Unavailable(_) => "RG0921",
            Kind::Refused(_) => "RG0927",
            Kind::StateLost => "RG0923",
            Kind::Timeout { .. } | Kind::Uncertain => "RG0924",
            Kind::InvalidArgument(_) => "RG0970",
            Kind::Conflict => "RG0925",
            Kind::Held => "RG0912",
            Kind::PermitMismatch { .. } => "RG0913",
            Kind::TooManyRequests { .. } | Kind::TooLarge { .. } | Kind::QuotaExceeded { .. } => {
                "RG0926"
            }
            Kind::Lost(_) | Kind::Fenced { .. } => "RG0915",
            Kind::Encode(_) | Kind::Decode(_) | Kind::UnknownFields => "RG1003",
        }
    }

    fn hint(&self) -> Option<String> {
        match &self.kind {
            // The usual remedy includes a recovery, which would harm an available store.
            CoordinationErrorKind::Unavailable(status)
                if status.availability == Availability::Available =>
            {
                Some("retry with a longer timeout".to_owned())
            }
            CoordinationErrorKind::Unavailable(status) if !status.silent_holders.is_empty() => {
                Some(
                    "look for a stopped or traced process that has the directory's store.lock open"
                        .to_owned(),
                )
            }
            _ => codes::remedy(self.code()),
        }
    }
}
