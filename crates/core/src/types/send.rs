//! Send requests, and the reasons for which a send is rejected.

use crate::{OpId, ServiceId, SyncLevel, Time, Uuid, wire};
use alloc::vec::Vec;
use core::time::Duration;

/// A message to send, and how.
#[derive(Debug)]
pub struct SendRequest {
    /// The call to answer with [`AppEvent::Resolved`]; `None`: nobody waits.
    pub op: Option<OpId>,
    /// The message. Headers and source are set by the stack.
    pub message: wire::Message,
    /// Refuse instead of waiting: answer [`SendRefusal::WouldBlock`].
    pub try_only: bool,
    /// Withdraw the message if it is not admitted by then.
    pub deadline: Option<Time>,
    /// Wait for acknowledgements.
    pub sync: Option<AckOptions>,
}

impl From<wire::Message> for SendRequest {
    /// Creates a request whose result is not reported.
    fn from(message: wire::Message) -> Self {
        Self { op: None, message, try_only: false, deadline: None, sync: None }
    }
}

/// A synchronous send.
#[derive(Clone, Debug)]
pub struct AckOptions {
    /// What counts as received.
    pub level: SyncLevel,
    /// How long to wait from the call on; `None`: for ever.
    pub timeout: Option<Duration>,
    /// Whom to wait for; `None`: everybody the message goes to.
    pub to: Option<Vec<Uuid>>,
}

/// A synchronous send on its way to RSVP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncRequest {
    /// What counts as received.
    pub level: SyncLevel,
    /// When the wait ends; `None`: never.
    pub until: Option<Time>,
    /// Whom to wait for; `None`: everybody the message goes to.
    pub to: Option<Vec<Uuid>>,
}

/// Why a message was not sent. None of these uses up a sequence number.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SendRefusal {
    /// The channel is closed, or not yet connected.
    Closed,
    /// The destination is not in the view.
    NotMember(Uuid),
    /// The message is larger than this stack can carry.
    TooLarge {
        /// Its payload.
        size: u64,
        /// The limit.
        limit: u64,
    },
    /// It would have to wait, and was not to.
    WouldBlock {
        /// Who limits it.
        by: Vec<Uuid>,
    },
    /// The deadline came before it was admitted.
    NotSent {
        /// Who limited it.
        by: Vec<Uuid>,
    },
    /// A layer dropped the message.
    Dropped,
    /// The call was given up before it was admitted.
    Withdrawn,
    /// So many calls of this member are unanswered.
    TooManyCalls {
        /// The limit.
        limit: u64,
    },
    /// Acknowledgements were asked for, and no layer of this stack collects them.
    NoRsvp,
    /// No layer of this stack provides the service.
    NoService(ServiceId),
    /// This member's view is not the primary one, and PRIMARY is configured to refuse.
    NotPrimary,
}
