//! The results of an eviction, at the requester and at the evicted member.

use super::names::Named;
use crate::{Address, Diagnose};
use std::time::Duration;

/// The notification that another member has [evicted](crate::Channel::evict) this one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this member was evicted by {}: {}", Named(*.by), .reason.escape_debug())]
#[non_exhaustive]
pub struct Evicted {
    /// The member that requested the eviction.
    pub by: Address,
    /// The reason that it gave, unescaped.
    pub reason: String,
}

impl Diagnose for Evicted {
    fn code(&self) -> &'static str {
        "RG0315"
    }

    fn hint(&self) -> Option<String> {
        crate::codes::find(self.code()).map(|c| c.remedy.to_owned())
    }
}

/// A completed [eviction](crate::Channel::evict).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Eviction {
    /// Whether the member confirmed that it has received the reason and stops. Otherwise it may still
    /// run, and return through a merge. A JGroups member never confirms.
    pub acknowledged: bool,
}

/// An error of [`Channel::evict`](crate::Channel::evict).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EvictError {
    /// The address is not that of another member of the view.
    #[error("cannot evict {}: it is not another member of the view", Named(*.0))]
    NotMember(Address),
    /// The reason is too long. Contains its length in bytes.
    #[error("cannot evict: the reason has {0} bytes, and the limit is 256")]
    ReasonTooLong(usize),
    /// The member was still in the view at the deadline. It may have stopped nevertheless.
    #[error("timed out after {timeout:?} waiting for a view without {}", Named(*.member))]
    TimedOut {
        /// The member to evict.
        member: Address,
        /// The time waited.
        timeout: Duration,
    },
    /// The request was refused, normally because the channel is closed.
    #[error("cannot evict: {0}")]
    Refused(crate::SendError),
}

impl Diagnose for EvictError {
    fn code(&self) -> &'static str {
        match self {
            Self::Refused(error) => error.code(),
            Self::NotMember(_) | Self::ReasonTooLong(_) | Self::TimedOut { .. } => "RG0316",
        }
    }

    fn hint(&self) -> Option<String> {
        let hint = "a JGroups coordinator removes only members that no longer respond; stop the \
                    member's process instead";
        matches!(self, Self::TimedOut { .. }).then(|| hint.to_owned())
    }
}
