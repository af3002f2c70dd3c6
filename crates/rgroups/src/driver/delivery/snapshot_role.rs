//! Which subscriptions answer a request for the state of a topic.

use rgroups_core::services::rpc::{CallAnswer, Failure};

/// The part of a subscription in the transfer of a topic's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SnapshotRole {
    #[default]
    None,
    /// It reads nothing until it has a state. The provider may need credit to reach the request, so
    /// messages are buffered without theirs, up to [`exempt`](super::InboxLimits::exempt) bytes.
    Requester {
        /// Whether it was a provider before.
        has_state: bool,
    },
    Provider,
}

impl SnapshotRole {
    /// Returns the response to a request, unless this is a provider.
    pub(super) fn refusal(self) -> Option<CallAnswer> {
        match self {
            Self::None => Some(CallAnswer::NoSuchMethod),
            Self::Requester { has_state: false } => Some(CallAnswer::Failed(Failure::Overloaded)),
            Self::Requester { has_state: true } => {
                Some(CallAnswer::Failed(Failure::MissingFromState))
            }
            Self::Provider => None,
        }
    }

    pub(super) fn is_requester(self) -> bool {
        matches!(self, Self::Requester { .. })
    }
}
