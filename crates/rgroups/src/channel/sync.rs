//! Sending and waiting until others have received (RSVP).

use super::Channel;
use super::send::line_of;
use crate::types::error::{SendError, refusal};
use crate::{Address, Message};
use rgroups_core::stack::app;
use rgroups_core::stack::app::SyncEnd as CoreEnd;
use rgroups_core::types::send;
use rgroups_core::{Command, OpResult, SendRefusal};
use std::time::Duration;

pub use rgroups_core::SyncLevel;

/// What a synchronous send waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckOptions {
    /// What counts as received. Default: the application has consumed it.
    pub level: SyncLevel,
    /// How long to wait, counted from the call; `None`: for ever (but never for members that leave,
    /// nor beyond the closing of the channel). Default 10 s.
    pub timeout: Option<Duration>,
    /// Restricts a multicast to these members; an empty list sends nothing. Default `None`: all
    /// members. Has no effect on a unicast.
    pub to: Option<Vec<Address>>,
}

impl Default for AckOptions {
    fn default() -> Self {
        Self { level: SyncLevel::OnDeliver, timeout: Some(Duration::from_secs(10)), to: None }
    }
}

/// The result of [`Channel::send_and_wait`] or [`Channel::flush`].
///
/// Every member that was waited for is in exactly one of `acknowledged`, `not_receiving`, `failed`,
/// `left` and `missing`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SyncOutcome {
    /// Members that acknowledged the message, and with it all earlier ones that it covers.
    pub acknowledged: Vec<Address>,
    /// The subset of `acknowledged` that is known from stability, or from the reliable layer's
    /// acknowledgement: JGroups members that did not answer because their stack has no RSVP.
    pub by_stability: Vec<Address>,
    /// Members that left the view before they acknowledged. They may or may not have the message.
    pub left: Vec<Address>,
    /// Members that had not answered when the wait ended.
    pub missing: Vec<Address>,
    /// Members that dropped or failed to process the message, or an earlier one whose failure no
    /// outcome has reported yet: a callback returned an error or panicked,
    /// [`Events::fail`](crate::Events::fail) was called, or the reader was dropped with messages
    /// unread. A flush also lists members that lack messages of a sender that was removed during
    /// it. Only at [`SyncLevel::OnDeliver`] and for a flush.
    pub failed: Vec<Address>,
    /// Members that discard all messages because they have dropped their
    /// [`Events`](crate::Events), as a pure sender does. This is not a failure. Only at
    /// [`SyncLevel::OnDeliver`] and for a flush.
    pub not_receiving: Vec<Address>,
    /// Why the wait ended.
    pub end: SyncEnd,
}

impl SyncOutcome {
    /// Whether the wait ended with no member missing. Some may have left or failed.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.end == SyncEnd::Complete
    }

    /// Whether every member that receives messages acknowledged: none is missing, failed or left.
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.survivors_acknowledged() && self.left.is_empty()
    }

    /// Like [`is_success`](Self::is_success), but ignores members that left. It is also true if all
    /// receivers left.
    #[must_use]
    pub fn survivors_acknowledged(&self) -> bool {
        self.is_complete() && self.failed.is_empty()
    }
}

/// Why a synchronous send ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncEnd {
    /// Nobody is missing.
    Complete,
    /// The time was over. The message stays sent: sending it again may deliver it twice.
    TimedOut,
    /// The channel was closed.
    Closed,
    /// The time was over before flow control admitted the message: nothing was sent.
    NotSent,
}

impl Channel {
    /// Sends, and waits until every receiver has the message as `sync.level` says, or has left.
    /// That somebody is missing is no error: the outcome lists who acknowledged and who did not.
    ///
    /// With the default level a receiver acknowledges when its application has consumed the
    /// message, so waiting for a member that does not read its events waits for the timeout. Our own
    /// copy counts as acknowledged once it is in our own [`Events`](crate::Events).
    ///
    /// # Cancel safety
    /// Dropping the future before the message was admitted withdraws it; afterwards it gives up
    /// the wait only, and the message stays sent.
    pub async fn send_and_wait(
        &self,
        message: Message,
        sync: AckOptions,
    ) -> Result<SyncOutcome, SendError> {
        let commands = &self.shared().commands;
        let (line, cost) = line_of(&message);
        let deadline = sync.timeout.map(|t| self.shared().clock.now() + t);
        let message = message.into_sent()?;
        let op = commands.next_op();
        let send = send::SendRequest {
            op: Some(op),
            message,
            try_only: false,
            deadline,
            sync: Some(send::AckOptions {
                level: sync.level,
                timeout: sync.timeout,
                to: sync.to.map(|to| to.into_iter().map(|a| a.0).collect()),
            }),
        };
        match commands.call(op, Command::Send(send), None, Some((line, cost))).await {
            OpResult::Synced(o) => Ok(o.into()),
            OpResult::Refused(SendRefusal::NotSent { by }) => Ok(SyncOutcome {
                acknowledged: Vec::new(),
                left: Vec::new(),
                missing: by.into_iter().map(Address).collect(),
                by_stability: Vec::new(),
                failed: Vec::new(),
                not_receiving: Vec::new(),
                end: SyncEnd::NotSent,
            }),
            OpResult::Refused(r) => Err(refusal(r)),
            // Sent, and the stack has nothing that counts acknowledgements.
            _ => Err(SendError::NoRsvp),
        }
    }

    /// Waits until every member has delivered all multicasts that any member had sent when this was
    /// called: its application has consumed them (this member's own need only be in its
    /// [`Events`](crate::Events)). `None` waits for ever. Nobody is stopped from sending meanwhile,
    /// and what is sent later is not waited for; nor are unicasts.
    ///
    /// Of a member that left before the call, it covers the multicasts that each member has received.
    ///
    /// It costs four small messages for each other member. JGroups members cannot be asked: of theirs
    /// it covers what some other member had received, and they are reported in `by_stability` when
    /// STABLE says that they have everything, or as missing.
    ///
    /// Call it from a task that is not the reader of the events: two members that flush and do not
    /// read wait for each other.
    ///
    /// # Cancel safety
    /// Dropping the future gives the wait up.
    pub async fn flush(&self, timeout: Option<Duration>) -> Result<SyncOutcome, SendError> {
        let shared = self.shared();
        let (op, deadline) = (shared.commands.next_op(), timeout.map(|t| shared.clock.now() + t));
        match shared.commands.call(op, Command::Flush { op, timeout }, deadline, None).await {
            OpResult::Synced(o) => Ok(o.into()),
            OpResult::Refused(r) => Err(refusal(r)),
            _ => Err(SendError::NoRsvp),
        }
    }
}

impl From<app::SyncOutcome> for SyncOutcome {
    fn from(o: app::SyncOutcome) -> Self {
        let addresses = |list: Vec<_>| list.into_iter().map(Address).collect();
        Self {
            acknowledged: addresses(o.acknowledged),
            by_stability: addresses(o.by_stability),
            left: addresses(o.left),
            missing: addresses(o.missing),
            failed: addresses(o.failed),
            not_receiving: addresses(o.not_receiving),
            end: match o.end {
                CoreEnd::Complete => SyncEnd::Complete,
                CoreEnd::TimedOut => SyncEnd::TimedOut,
                // Nobody is left to hear that a call was abandoned.
                CoreEnd::Closed | CoreEnd::Abandoned => SyncEnd::Closed,
            },
        }
    }
}
