//! Errors of state transfer.

use crate::Address;
use crate::Diagnose;
use crate::types::diagnose::readable_debug;
use std::fmt;
use std::time::Duration;

/// One attempt to fetch the state from a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateAttempt {
    /// The provider.
    pub member: Address,
    /// The provider's logical name, if known.
    pub name: String,
    /// A human-readable description of how the attempt ended.
    pub outcome: String,
}

impl fmt::Display for StateAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.outcome)
    }
}

/// An error from fetching or providing a state.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// Every provider that was tried left or refused.
    #[error("failed to fetch the application state: no member provided it (membership {view}): {}", listed(.tried))]
    NoProvider {
        /// The view, formatted with logical names.
        view: String,
        /// The attempts that were made.
        tried: Vec<StateAttempt>,
    },
    /// The transfer timed out.
    #[error("state transfer timed out after {after:?}: {}", listed(.tried))]
    Timeout {
        /// The elapsed time.
        after: Duration,
        /// The attempts that were made.
        tried: Vec<StateAttempt>,
    },
    /// The requested provider is not in the view.
    #[error("failed to fetch the state: {0} is not a current member of the cluster")]
    NotMember(Address),
    /// This member is already fetching a state.
    #[error("failed to fetch the state: this member's previous fetch is still running")]
    Busy,
    /// The stack has no state transfer protocol.
    #[error(
        "cannot fetch the application state: no state transfer protocol (STATE, STATE_SOCK or \
         STATE_TRANSFER) is configured"
    )]
    NotInStack,
    /// Too many multicasts without flow control arrived during the transfer. They are still
    /// delivered.
    #[error(
        "state transfer failed: multicasts sent without flow control and buffered during the \
         transfer exceeded max_held_bytes ({limit} bytes)"
    )]
    Overflow {
        /// The maximum size of the held multicasts, in bytes (`max_held_bytes`).
        limit: u64,
    },
    /// The local application stopped reading a streamed state.
    #[error("state transfer failed: the application did not read the state for {after:?}: {}", listed(.tried))]
    ReaderStalled {
        /// The time since the application last read from the state.
        after: Duration,
        /// The attempts that were made.
        tried: Vec<StateAttempt>,
    },
    /// The requester has left, has obtained the state from another provider, or has cancelled the
    /// transfer.
    #[error("state transfer to {by} was aborted: {reason}")]
    Aborted {
        /// The requester's logical name, if known.
        by: String,
        /// A human-readable reason.
        reason: String,
    },
    /// The channel is closed.
    #[error("state transfer failed: the connection to the cluster is closed")]
    Closed,
}

fn listed(tried: &[StateAttempt]) -> String {
    match tried {
        [] => "no member was asked for the state".to_owned(),
        _ => tried.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
    }
}

readable_debug!(
    StateError:
    NoProvider, Timeout, NotMember, Busy, NotInStack, Overflow, ReaderStalled, Aborted, Closed
);

impl Diagnose for StateError {
    fn code(&self) -> &'static str {
        match self {
            StateError::NoProvider { .. } => "RG0602",
            StateError::Timeout { .. } => "RG0603",
            StateError::NotMember(_) => "RG0604",
            StateError::Busy => "RG0605",
            StateError::NotInStack => "RG0606",
            StateError::Closed => "RG0607",
            StateError::ReaderStalled { .. } => "RG0608",
            StateError::Aborted { .. } => "RG0609",
            StateError::Overflow { .. } => "RG0610",
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            StateError::NoProvider { .. } => Some(
                "the provider must respond to Event::StateRequested or implement \
                 Receiver::get_state"
                    .into(),
            ),
            StateError::Timeout { .. } => Some(
                "check that the provider reads its events, increase the timeout (up to \
                 BARRIER.max_close_time), or fetch from another member"
                    .into(),
            ),
            StateError::NotInStack => {
                Some("add STATE_TRANSFER to the stack; the presets include it".into())
            }
            StateError::Overflow { .. } => Some("retry, or raise max_held_bytes".into()),
            StateError::ReaderStalled { .. } => {
                Some("call StateReader::next until it returns None, or drop the reader".into())
            }
            StateError::NotMember(_)
            | StateError::Busy
            | StateError::Closed
            | StateError::Aborted { .. } => crate::codes::remedy(self.code()),
        }
    }
}
