//! Synchronous sends and flushes, which wait for acknowledgements (RSVP).

use super::Channel;
use super::send::{charge_of, dest_of};
use crate::Flags;
use crate::coop;
use crate::driver::command_queue::Path;
use crate::types::cursor::Cursor;
use crate::types::error::{SendError, refusal};
use crate::{Address, Message};
use bytes::Bytes;
use rgroups_core::node::QueueId;
use rgroups_core::stack::app;
use rgroups_core::stack::app::{FailureCauses, SyncEnd as CoreEnd};
use rgroups_core::types::incident::Incidents;
use rgroups_core::types::message::receipt_request_header;
use rgroups_core::types::send;
use rgroups_core::wire::route::{RAW, Route};
use rgroups_core::wire::{self, ProtId};
use rgroups_core::{Command, OpResult, SendRefusal};
use std::time::Duration;

pub use rgroups_core::SyncLevel;

/// Options for [`Channel::send_and_wait`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AckOptions {
    /// The point at which a receiver acknowledges. Default: [`SyncLevel::OnDeliver`], when its
    /// application has consumed the message.
    pub level: SyncLevel,
    /// The timeout, measured from the start of the operation. Default: 10 s.
    ///
    /// `None` disables the timeout. The operation still stops waiting for members that leave, and
    /// ends when the channel closes.
    pub timeout: Option<Duration>,
    /// Restricts a multicast to these members. Default `None`: all members.
    ///
    /// The send fails with [`SendError::InvalidReceivers`] if the list is empty or the message is a
    /// unicast.
    pub to: Option<Vec<Address>>,
    /// Whether the outcome reports on [earlier messages](SyncOutcome#earlier-messages). Default: `true`.
    ///
    /// If `false`, it describes only this message, and the handle's cursor does not move. This suits
    /// independent messages, such as one per request of a web server.
    pub reports_earlier: bool,
}

impl AckOptions {
    /// Sets [`level`](Self::level).
    #[must_use]
    pub fn with_level(mut self, level: SyncLevel) -> Self {
        self.level = level;
        self
    }

    /// Sets [`timeout`](Self::timeout).
    #[must_use]
    pub fn with_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        self.timeout = timeout.into();
        self
    }

    /// Sets [`to`](Self::to).
    #[must_use]
    pub fn with_receivers(mut self, to: impl IntoIterator<Item = Address>) -> Self {
        self.to = Some(to.into_iter().collect());
        self
    }

    /// Clears [`reports_earlier`](Self::reports_earlier).
    #[must_use]
    pub fn ignore_earlier(mut self) -> Self {
        self.reports_earlier = false;
        self
    }

    fn check_receivers(&self, message: &wire::Message) -> Result<(), SendError> {
        let reason = match &self.to {
            Some(_) if dest_of(message).is_some() => "does not apply to a unicast",
            Some(members) if members.is_empty() => "is empty",
            _ => return Ok(()),
        };
        Err(SendError::InvalidReceivers { reason })
    }
}

impl Default for AckOptions {
    fn default() -> Self {
        let timeout = Some(Duration::from_secs(10));
        Self { level: SyncLevel::OnDeliver, timeout, to: None, reports_earlier: true }
    }
}

/// The result of a *confirmation*: [`Channel::send_and_wait`], [`Channel::flush`] or
/// [`Topic::publish_and_wait`](crate::topic::Topic::publish_and_wait).
///
/// Every member that was waited for is in exactly one of `acknowledged`, `not_subscribed`, `failed`,
/// `left` and `missing`. The order within a list is unspecified.
///
/// # Earlier messages
///
/// From [`SyncLevel::OnContiguous`] on, a confirmation covers this member's earlier messages on the
/// same route and to the same destination, whichever handle sent them. A member that has failed one,
/// or was separated from this member meanwhile, is listed in `failed`. One that has left without
/// confirming them is listed in `left`.
///
/// Each [`Channel`] and [`Topic`](crate::topic::Topic) handle has a *cursor*, and reports such an
/// event once. No handle takes the report of another, so **give each task that sends batches its own
/// handle**. Flushes have a separate cursor in each `Channel` handle.
///
/// - Only a [complete](Self::is_complete) outcome that is returned moves the cursor. After a timeout or
///   a cancellation, the next confirmation reports the event again.
/// - A new handle starts with the events that no confirmation has reported yet.
/// - A clone copies the cursor. It also skips the events that were reported by clones which were made
///   since the original's last send, and have been dropped. A handle that is cloned for each request
///   therefore does not report one event forever.
///
/// The design follows Linux's `errseq_t`, with which `fsync` reports a write error to each open file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SyncOutcome {
    /// Members that acknowledged the message. An acknowledgement also confirms the earlier messages
    /// that this member sent to them in the same stream (multicast or unicast). At
    /// [`SyncLevel::OnDeliver`], these are the messages of the same topic, or the raw ones.
    pub acknowledged: Vec<Address>,
    /// The members in `acknowledged` that sent no RSVP acknowledgement, but count as acknowledged
    /// because a lower protocol confirmed that they received the message. These are JGroups members
    /// and, for [`Channel::confirm_delivery`] and a flush, rgroups members without RSVP.
    pub by_stability: Vec<Address>,
    /// Members that left the view before they acknowledged the message, or an
    /// [earlier one](Self#earlier-messages). They may or may not have it.
    pub left: Vec<Address>,
    /// Members that had not responded when the wait ended.
    pub missing: Vec<Address>,
    /// Members that dropped, missed or failed to process the message, or an
    /// [earlier one](Self#earlier-messages). A message fails if its reader panics, calls
    /// [`Events::fail`](crate::Events::fail), or is dropped before it has consumed the message. A flush
    /// also lists members that may lack messages of a sender that was removed during it, or of a
    /// JGroups sequencer in a stack without STABLE.
    pub failed: Vec<Address>,
    /// The members in `failed` that failed or missed this very message. Empty for a flush.
    pub failed_own: Vec<Address>,
    /// The members in `failed` that failed or missed an earlier message.
    pub failed_earlier: Vec<Address>,
    /// The members in `failed` that may lack earlier messages, because a partition or an exclusion has
    /// separated them from a sender. A member can be in several of these three lists.
    pub separated: Vec<Address>,
    /// Members that had no reader for the message: no subscription to its topic, or no
    /// [`Events`](crate::Events) that returns raw messages. For a flush, members that have discarded
    /// multicasts since the previous flush, and read none. This is neither an acknowledgement nor a
    /// failure. Only at [`SyncLevel::OnDeliver`], for a flush, and at every level for a
    /// [direct topic](crate::topic#direct-and-broadcast-topics).
    pub not_subscribed: Vec<Address>,
    /// The reason why the wait ended.
    pub end: SyncEnd,
}

impl SyncOutcome {
    fn from_core(o: app::SyncOutcome, causes: FailureCauses) -> Self {
        let addresses = |list: Vec<_>| list.into_iter().map(Address).collect();
        Self {
            acknowledged: addresses(o.acknowledged),
            by_stability: addresses(o.by_stability),
            left: addresses(o.left),
            missing: addresses(o.missing),
            failed: addresses(o.failed),
            failed_own: addresses(causes.own),
            failed_earlier: addresses(causes.earlier),
            separated: addresses(causes.separated),
            not_subscribed: addresses(o.not_subscribed),
            end: match o.end {
                CoreEnd::Complete => SyncEnd::Complete,
                CoreEnd::TimedOut => SyncEnd::TimedOut,
                // An abandoned operation has no caller left to see the result.
                CoreEnd::Closed | CoreEnd::Abandoned => SyncEnd::Closed,
            },
        }
    }

    /// Returns `true` if the wait ended with no member missing. Some may have left or failed.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.end == SyncEnd::Complete
    }

    /// Returns `true` if every member that receives messages acknowledged: none is missing, failed
    /// or left.
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.is_complete() && self.failed.is_empty() && self.left.is_empty()
    }

    /// Returns the outcome if it [is a success](Self::is_success).
    ///
    /// # Errors
    /// Returns [`SendError::Unacknowledged`] with the members that are missing, failed or left, or
    /// [`SendError::SlowMember`] if the message was not sent.
    pub fn require_all(self) -> Result<Self, SendError> {
        if self.left.is_empty() {
            return self.require_survivors();
        }
        Err(SendError::Unacknowledged { by: [self.missing, self.failed, self.left].concat() })
    }

    /// Like [`require_all`](Self::require_all), but ignores members that left.
    pub fn require_survivors(self) -> Result<Self, SendError> {
        match self.end {
            SyncEnd::Complete if self.failed.is_empty() => Ok(self),
            SyncEnd::NotSent => Err(SendError::SlowMember { by: self.missing }),
            _ => Err(SendError::Unacknowledged { by: [self.missing, self.failed].concat() }),
        }
    }
}

/// The reason why a synchronous send or flush ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncEnd {
    /// No member is missing.
    Complete,
    /// The timeout expired after the message was sent. Sending it again may deliver it twice.
    TimedOut,
    /// The channel was closed.
    Closed,
    /// The timeout expired before flow control admitted the message. Nothing was sent.
    NotSent,
}

impl Channel {
    /// Sends a message and waits until every receiver has acknowledged it at `sync.level` or has
    /// left.
    ///
    /// At the default level, a receiver acknowledges when its application has consumed the message,
    /// so a member that does not read its events causes a timeout. The loopback message counts as
    /// acknowledged once it is queued in this member's [`Events`](crate::Events).
    ///
    /// # Errors
    /// Returns [`SendError::NoRsvp`] if the stack has no RSVP, or another [`SendError`] if the
    /// message is refused as in [`Channel::send`]. Missing acknowledgements are not an error: the
    /// [`SyncOutcome`] lists the result for each member.
    ///
    /// # Cancel safety
    /// Dropping the future before the message is admitted withdraws the message. After that, it
    /// only cancels the wait.
    pub async fn send_and_wait(
        &self,
        message: Message,
        sync: AckOptions,
    ) -> Result<SyncOutcome, SendError> {
        let message = coop::charge_error(self.prepare(message)).await?;
        self.cursor.note_send();
        let result = self.send_synchronously(message, &RAW, sync).await?;
        self.outcome(result, &RAW, &self.cursor)
    }

    /// Waits until `to`, or every member if it is `None`, has the messages that this member has sent
    /// to it in that way. A `timeout` of `None` waits indefinitely.
    ///
    /// Unlike [`Channel::send_and_wait`], this works with JGroups members and needs RSVP only in this
    /// member's stack; see [`Config::with_rsvp`](crate::Config::with_rsvp). JGroups members, and
    /// rgroups members with RSVP, acknowledge once their application has consumed the messages. Other
    /// rgroups members acknowledge their arrival. rgroups applications receive the request as an empty
    /// message with the flag `RSVP`; JGroups applications do not see it.
    ///
    /// With total order, a JGroups member can acknowledge before its application has consumed the
    /// multicasts. They have been ordered by then, so the sequencer has them and retransmits them.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Channel::send_and_wait`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the wait.
    pub async fn confirm_delivery(
        &self,
        to: Option<Address>,
        timeout: Option<Duration>,
    ) -> Result<SyncOutcome, SendError> {
        let clock = &self.shared().clock;
        let deadline = timeout.map(|timeout| clock.now() + timeout);
        let request = || {
            let message = match to {
                Some(member) => Message::unicast(member, Bytes::new()),
                None => Message::multicast(Bytes::new()).with_flags(Flags::NO_TOTAL_ORDER),
            };
            let timeout = deadline.map(|at| at.since(clock.now()));
            let sync = AckOptions { timeout, ..AckOptions::default() };
            let message = message.into_framed().with_header(ProtId::GMS, receipt_request_header());
            self.send_synchronously(message, &RAW, sync)
        };
        let first = request().await?;
        let is_inferred = matches!(&first, OpResult::Synced(o) if !o.by_stability.is_empty());
        if to.is_none_or(|member| member.is_rgroups()) || !is_inferred {
            return self.outcome(first, &RAW, &self.cursor);
        }
        // A JGroups member responds before its application sees the unicasts that arrived together with
        // the request. It processes a later request only after they have been consumed.
        let mut second = self.outcome(request().await?, &RAW, &self.cursor)?;
        if second.end == SyncEnd::NotSent {
            second.end = SyncEnd::TimedOut;
        }
        Ok(second)
    }

    /// Sends `message` on `route`, and waits for its acknowledgements. The result is for
    /// [`Channel::outcome`].
    pub(crate) async fn send_synchronously(
        &self,
        message: wire::Message,
        route: &Route,
        sync: AckOptions,
    ) -> Result<OpResult, SendError> {
        let checked = sync.check_receivers(&message).and_then(|()| self.shared().check_quorum());
        coop::charge_error(checked).await?;
        let _timer =
            self.shared().timings.start(crate::driver::diagnostics::timings::Timed::SyncSend);
        let commands = &self.shared().commands;
        let (queue, cost) = charge_of(&message);
        let deadline = sync.timeout.map(|t| self.shared().clock.now() + t);
        let subset: Option<Vec<_>> = sync.to.map(|to| to.into_iter().map(|a| a.0).collect());
        let dest = dest_of(&message).map(|to| to.0);
        let receivers = if dest.is_some() { Some(dest.as_slice()) } else { subset.as_deref() };
        let path = if super::send::is_direct(&message) {
            Some(Path { is_direct: true, ..Path::new(route.clone(), None, cost) })
        } else {
            let path = Path::awaited(route.clone(), receivers, cost);
            path.map(|path| Path { skips_gate: queue == QueueId::Free, ..path })
        };
        let op = commands.next_op();
        let send = send::SendRequest {
            op: Some(op),
            message,
            try_only: false,
            deadline,
            sync: Some(send::AckOptions { level: sync.level, timeout: sync.timeout, to: subset }),
        };
        let charge = Some((queue, cost));
        let mut result = commands.call(op, Command::Send(send), deadline, charge, path).await;
        if let (OpResult::Synced(outcome), false) = (&mut result, sync.reports_earlier) {
            outcome.incidents = Incidents::default();
            outcome.accounted = Incidents::default();
        }
        Ok(result)
    }

    /// Converts the result of a confirmation on `route`, and moves `cursor`. The caller must return the
    /// outcome without awaiting anything, or a cancellation would lose its report.
    pub(crate) fn outcome(
        &self,
        result: OpResult,
        route: &Route,
        cursor: &Cursor,
    ) -> Result<SyncOutcome, SendError> {
        match result {
            OpResult::Synced(mut outcome) => {
                let causes = cursor.observe(&mut outcome, route, &self.shared().reported_incidents);
                Ok(SyncOutcome::from_core(outcome, causes))
            }
            OpResult::Refused(SendRefusal::NotSent { by }) => {
                let unsent = app::SyncOutcome { missing: by, ..app::SyncOutcome::default() };
                let outcome = SyncOutcome::from_core(unsent, FailureCauses::default());
                Ok(SyncOutcome { end: SyncEnd::NotSent, ..outcome })
            }
            OpResult::Refused(r) => Err(refusal(r)),
            // The message was sent, but no layer collects acknowledgements.
            _ => Err(SendError::NoRsvp),
        }
    }

    /// Waits until every member has consumed all multicasts that any member had sent when the flush
    /// began. A `timeout` of `None` waits indefinitely.
    ///
    /// This includes topics, fork channels and RPCs to all members. The outcome reports the
    /// [failures, separations and departures](SyncOutcome#earlier-messages) since this handle's
    /// previous flush, or since the join.
    ///
    /// At this member, raw messages only need to be queued in [`Events`](crate::Events). A flush
    /// does not block senders, and does not cover later multicasts or any unicasts. For a sender
    /// that left before the flush, it covers the multicasts that each member has received.
    ///
    /// A flush costs four small messages per other member. JGroups members and members without RSVP
    /// confirm the multicasts of rgroups members as for [`Channel::confirm_delivery`], and are listed
    /// in `by_stability`. Their own multicasts are covered as far as a member with RSVP had received
    /// them, and those of a JGroups member only at members with RSVP. If the sequencer is a JGroups
    /// member, the other JGroups members are confirmed by STABLE, which can take over a minute.
    ///
    /// Do not call this from a task that reads events or a subscription, or from the handler of a call
    /// to all members: it would wait for itself, or for other members that do the same.
    ///
    /// # Errors
    /// Returns [`SendError::NoRsvp`] if the stack has no RSVP, and [`SendError::Closed`] if the
    /// channel is closed. A timeout is reported in the [`SyncOutcome`].
    ///
    /// # Cancel safety
    /// Dropping the future cancels the wait.
    pub async fn flush(&self, timeout: Option<Duration>) -> Result<SyncOutcome, SendError> {
        let shared = self.shared();
        let (op, deadline) = (shared.commands.next_op(), timeout.map(|t| shared.clock.now() + t));
        let command = Command::Flush { op, timeout };
        let result = shared.commands.call(op, command, deadline, None, None).await;
        let mut outcome = self.outcome(result, &RAW, &self.cursor)?;
        // A flush has no message of its own.
        for member in std::mem::take(&mut outcome.failed_own) {
            if !outcome.failed_earlier.contains(&member) {
                outcome.failed_earlier.push(member);
            }
        }
        Ok(outcome)
    }
}
