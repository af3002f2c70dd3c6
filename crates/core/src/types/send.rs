//! Send requests, and the reasons for which a send is rejected.

use crate::{OpId, ServiceId, SyncLevel, Time, Uuid, wire};
use alloc::vec::Vec;
use core::time::Duration;

/// A message to send, with its send options.
#[derive(Debug)]
pub struct SendRequest {
    /// The operation to complete with [`AppEvent::Resolved`](crate::AppEvent::Resolved); `None` if
    /// no result is wanted.
    pub op: Option<OpId>,
    /// The message. The stack sets its headers and source.
    pub message: wire::Message,
    /// Whether to fail with [`SendRefusal::WouldBlock`] instead of waiting.
    pub try_only: bool,
    /// The time at which the message is withdrawn if it has not been admitted.
    pub deadline: Option<Time>,
    /// The acknowledgements to wait for, if this is a synchronous send.
    pub sync: Option<AckOptions>,
}

impl From<wire::Message> for SendRequest {
    /// Creates a request whose result is not reported.
    fn from(message: wire::Message) -> Self {
        Self { op: None, message, try_only: false, deadline: None, sync: None }
    }
}

/// The options of a synchronous send.
#[derive(Clone, Debug)]
pub struct AckOptions {
    /// The point at which a receiver acknowledges.
    pub level: SyncLevel,
    /// The timeout, measured from submission; `None` waits indefinitely.
    pub timeout: Option<Duration>,
    /// The members to wait for; `None` selects all recipients of the message.
    pub to: Option<Vec<Uuid>>,
}

/// A synchronous send, as the admission layer passes it to RSVP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncRequest {
    /// The point at which a receiver acknowledges.
    pub level: SyncLevel,
    /// The deadline; `None` waits indefinitely.
    pub until: Option<Time>,
    /// The members to wait for; `None` selects all recipients of the message.
    pub to: Option<Vec<Uuid>>,
}

/// The reason why a message was not sent. A refused message does not use a sequence number.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SendRefusal {
    /// The channel is closed, or not yet connected.
    Closed,
    /// The destination is not in the view.
    NotMember(Uuid),
    /// The message is larger than this stack can carry.
    TooLarge {
        /// The payload size in bytes.
        size: u64,
        /// The maximum payload size in bytes.
        limit: u64,
    },
    /// The message would have to wait, and [`SendRequest::try_only`] is set.
    WouldBlock {
        /// The members that block the send.
        by: Vec<Uuid>,
    },
    /// The deadline passed before the message was admitted.
    NotSent {
        /// The members that blocked the send.
        by: Vec<Uuid>,
    },
    /// A layer dropped the message.
    Dropped,
    /// The operation was cancelled before the message was admitted.
    Withdrawn,
    /// This member has too many pending RPCs.
    TooManyCalls {
        /// The maximum number of pending RPCs.
        limit: u64,
    },
    /// Acknowledgements were requested, but no layer of this stack collects them.
    NoRsvp,
    /// No layer of this stack provides the service.
    NoService(ServiceId),
}
