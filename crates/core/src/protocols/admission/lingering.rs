//! *Lingering*: the phase between closing the channel and leaving the group.
//!
//! Members do not deliver the messages of a sender that has left. A closing member therefore delays
//! its leave: it first sends the messages that it has already accepted from the application, and
//! then waits for their receivers to confirm that they have arrived.
//!
//! A message counts as accepted once its send has been reported as successful. One that still has
//! its [`SendToken`](crate::SendToken) is refused on close.

use super::queues::{QueueKey, QueuedMessage};
use super::{Admission, State};
use crate::stack::query::Outstanding;
use crate::{
    AckEvent, AppEvent, Cx, Dir, Flow, FlowEvent, MembershipEvent, Query, SendRefusal, Time,
    TimerKey, Withdrawal,
};
use core::time::Duration;

/// Timer for checking the progress of a lingering close.
pub(super) const LINGER: TimerKey = TimerKey(u64::MAX - 2);

/// The maximum time for which a leave waits for accepted messages, unless the application has set a
/// [deadline](crate::Command::LingerUntil).
pub const LONGEST_LINGER: Duration = Duration::from_secs(10);
/// The maximum time for which such a leave waits without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
const MIN_LINGER: Duration = Duration::from_millis(20);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A leave that waits for accepted messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lingering {
    began: Time,
    outstanding: Outstanding,
    /// When `outstanding` last changed.
    last_progress: Time,
    /// Whether all messages were sent and confirmation was requested.
    confirming: bool,
}

impl Admission {
    /// Ends the application's operations. Returns `Flow::Pass` if the leave proceeds immediately.
    #[cold]
    pub(super) fn close(&mut self, cx: &mut Cx<'_>) -> Flow {
        if matches!(self.state, State::Lingering(_)) {
            return Flow::Stop;
        }
        self.state = State::Closed;
        let closed =
            |_: QueueKey, w: &QueuedMessage| w.msg.token.as_ref().map(|_| SendRefusal::Closed);
        self.refuse_waiting(closed, cx);
        self.include_ordered_stream(cx);
        if self.unconfirmed_destinations.is_empty() && !self.has_sent_direct {
            return Flow::Pass;
        }
        self.state = State::Lingering(Lingering {
            began: cx.now,
            outstanding: Outstanding::default(),
            last_progress: cx.now,
            confirming: false,
        });
        cx.raise(Dir::Down, MembershipEvent::Closing);
        // Withdraw the sends whose operation is still pending. Only messages that were already
        // reported to the application as accepted then remain queued below.
        for &op in self.operations.keys() {
            cx.raise(Dir::Down, FlowEvent::Withdraw { op, cause: Withdrawal::Closed });
        }
        cx.arm(LINGER, cx.now);
        Flow::Stop
    }

    /// Makes a sequencer wait for the multicasts that it has sent for other members. It has delivered
    /// them, and its successor could order those that no survivor has in a different way.
    fn include_ordered_stream(&mut self, cx: &Cx<'_>) {
        if cx.ask_below(|reply| Query::Sequencer(reply)) == Some(Some(cx.local())) {
            self.unconfirmed_destinations.insert(None);
        }
    }

    /// Leaves if all messages are confirmed or a timeout has expired; otherwise schedules the next
    /// check.
    pub(super) fn linger(&mut self, cx: &mut Cx<'_>) {
        let State::Lingering(wait) = &self.state else { return };
        let mut wait = wait.clone();
        let unsent = if wait.confirming { None } else { self.unsent(cx) };
        let all_sent = unsent.is_none();
        let outstanding = match wait.confirming {
            true => cx.ask_below(|reply| Query::Unconfirmed(reply)),
            false => Some(unsent.unwrap_or_default()),
        };
        let Some(outstanding) = outstanding else { return self.leave(cx) };
        if outstanding != wait.outstanding {
            (wait.outstanding, wait.last_progress) = (outstanding, cx.now);
        }
        let stalled = cx.now.since(wait.last_progress);
        let default_deadline =
            (wait.last_progress + STALL_TIMEOUT).min(wait.began + LONGEST_LINGER);
        let deadline = self.linger_deadline.unwrap_or(default_deadline);
        // A deadline that has passed already still allows for one round trip.
        if cx.now >= deadline.max(wait.began + MIN_LINGER) {
            cx.notify_app(AppEvent::Undelivered { by: wait.outstanding.by });
            if let Some(abandoned) = self.abandoned(cx) {
                cx.raise(Dir::Down, MembershipEvent::MessagesAbandoned(abandoned.into()));
            }
            return self.leave(cx);
        }
        if self.has_sent_direct && !all_sent {
            cx.raise(Dir::Down, AckEvent::ConfirmDirect);
        }
        if all_sent {
            wait.confirming = true;
            // This member may have become the sequencer since the close.
            self.include_ordered_stream(cx);
            self.unconfirmed_destinations
                .iter()
                .for_each(|to| cx.raise(Dir::Down, AckEvent::Confirm(*to)));
        }
        let interval = stalled.min(deadline.since(cx.now));
        cx.arm(LINGER, cx.now + interval.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL));
        self.state = State::Lingering(wait);
    }

    pub(super) fn leave(&mut self, cx: &mut Cx<'_>) {
        cx.raise(Dir::Up, MembershipEvent::Closing);
        self.close_immediately(cx);
        cx.raise(Dir::Down, MembershipEvent::Disconnect);
    }

    /// Closes the layer without further waiting, and refuses all queued messages.
    pub(super) fn close_immediately(&mut self, cx: &mut Cx<'_>) {
        self.state = State::Closed;
        self.unconfirmed_destinations.clear();
        self.refuse_waiting(|_, _| Some(SendRefusal::Closed), cx);
    }

    /// Returns the number of accepted messages that are still queued and the members that block
    /// them.
    fn unsent(&self, cx: &Cx<'_>) -> Option<Outstanding> {
        // A lower queue may drain while the nearest one waits, which is progress too.
        let queues = cx.ask_all_below(|reply| Query::Unsent(reply)).into_iter();
        let mut stacked = queues
            .reduce(|nearest, lower| Outstanding { count: nearest.count + lower.count, ..nearest });
        if let Some(first) = self.waiting.values().flatten().next() {
            let count = self.totals.messages + stacked.map_or(0, |below| below.count);
            stacked = Some(Outstanding { count, by: self.capacity_for(&first.msg, cx).limited_by });
        }
        // Direct routes do not pass those queues, so other members may block them.
        let Some(mut all) = cx.ask_below(|reply| Query::UnconfirmedDirect(reply)) else {
            return stacked;
        };
        if let Some(stacked) = stacked {
            all.count += stacked.count;
            all.by.extend(stacked.by);
            all.by.sort_unstable();
            all.by.dedup();
        }
        Some(all)
    }
}
