//! The results of an eviction, at the requester and at the evicted member.

use super::names::Named;
use crate::streamable::Class;
use crate::types::diagnose::readable_debug;
use crate::{Address, Diagnose};
use std::fmt;
use std::time::Duration;

/// The notification that this member has stopped because of another member, which normally has
/// [evicted](crate::Channel::evict) it.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub struct Evicted {
    /// The member that requested the eviction, or that sent the unreadable messages.
    pub by: Address,
    /// The reason, unescaped.
    pub reason: String,
    /// Set if this member has stopped by itself, because it could neither decode nor skip the messages
    /// with this [Java class](crate::streamable). Staying would have blocked their sender.
    pub unreadable_class: Option<Class>,
}

impl Evicted {
    pub(crate) fn unreadable(by: Address, class: Class) -> Self {
        let reason = format!("the decoder of {class} is missing or wrong");
        Self { by, reason, unreadable_class: Some(class) }
    }
}

impl fmt::Display for Evicted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = Named(self.by);
        let reason = self.reason.escape_debug();
        match self.unreadable_class {
            Some(_) => {
                write!(f, "this member left, because it cannot read the messages of {by}: {reason}")
            }
            None => write!(f, "this member was evicted by {by}: {reason}"),
        }
    }
}

readable_debug!(Evicted);

impl Diagnose for Evicted {
    fn code(&self) -> &'static str {
        if self.unreadable_class.is_some() { "RG0452" } else { "RG0315" }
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
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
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
    Timeout {
        /// The member to evict.
        member: Address,
        /// The time waited.
        timeout: Duration,
    },
    /// The request was refused, normally because the channel is closed.
    #[error("cannot evict: {0}")]
    Refused(crate::SendError),
}

readable_debug!(EvictError: NotMember, ReasonTooLong, Timeout, Refused);

impl Diagnose for EvictError {
    fn code(&self) -> &'static str {
        match self {
            Self::Refused(error) => error.code(),
            Self::NotMember(_) | Self::ReasonTooLong(_) | Self::Timeout { .. } => "RG0316",
        }
    }

    fn hint(&self) -> Option<String> {
        let hint = "a JGroups coordinator removes only members that no longer respond; stop the \
                    member's process instead";
        matches!(self, Self::Timeout { .. }).then(|| hint.to_owned())
    }
}
