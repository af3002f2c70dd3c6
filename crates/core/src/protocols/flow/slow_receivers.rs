//! Handles members that block messages: reminds them of multicasts that they may have missed, and
//! excludes those that grant no credit at all (`slow_member="exclude"`).
//!
//! Every grant, however small, restarts a member's timeout. A member that grants nothing for the
//! whole timeout is effectively dead to its senders, even if it responds to failure detection, so
//! the coordinator is asked to exclude it.
//!
//! A reminder (`AckEvent::Unacknowledged`) makes reliable multicast announce its last sequence
//! number again, so that receivers detect lost multicasts.

use super::control::FlowControl;
use super::credits::AckState;
use super::grants::connection;
use super::{FlowSettings, SlowMember};
use crate::{AckEvent, Cx, Dir, Evidence, MembershipEvent, Time, TimerKey, Trace, Uuid, VecMap};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// The exclusion deadlines of the members that block messages.
#[derive(Debug)]
pub(super) struct SlowReceivers {
    timeout: Duration,
    /// The interval at which an exclusion request is repeated, because the coordinator may be gone.
    retry_interval: Duration,
    /// When the exclusion of each blocking member is next requested.
    due: VecMap<Uuid, Time>,
}

impl SlowReceivers {
    /// Creates an empty set. Returns `None` unless the policy is `exclude`.
    pub(super) fn new(settings: &FlowSettings) -> Option<Self> {
        let (timeout, retry_interval) = (settings.slow_timeout, settings.max_block_time);
        match settings.slow {
            SlowMember::Exclude => Some(Self { timeout, retry_interval, due: VecMap::new() }),
            SlowMember::Wait | SlowMember::Fail => None,
        }
    }

    /// Sets the members that currently block messages.
    fn update(&mut self, overdue: &BTreeSet<Uuid>, now: Time) {
        self.due.retain(|m, _| overdue.contains(m));
        for m in overdue {
            self.due.entry(*m).or_insert(now + self.timeout);
        }
    }

    /// Restarts the timeout of `m`, which has granted credit, even if not enough.
    pub(super) fn restart(&mut self, m: Uuid, now: Time) {
        if let Some(at) = self.due.get_mut(&m) {
            *at = now + self.timeout;
        }
    }

    /// Forgets the members whose accounts were closed or reset.
    pub(super) fn retain_open(&mut self, is_open: impl Fn(&Uuid) -> bool) {
        self.due.retain(|m, _| is_open(m));
    }

    /// Returns the earliest deadline.
    pub(super) fn next(&self) -> Option<Time> {
        self.due.values().copied().min()
    }

    fn take_due(&mut self, now: Time) -> Vec<Uuid> {
        let mut outgoing = Vec::new();
        for (m, at) in &mut self.due {
            if *at <= now {
                *at = now + self.retry_interval;
                outgoing.push(*m);
            }
        }
        outgoing
    }
}

/// Timer for reminding members that were asked for multicast credit of messages that they may have
/// missed.
pub(super) const REMIND: TimerKey = TimerKey(3);

/// The time from a credit request to the first reminder. Most requests are answered sooner.
pub(super) const REMIND_DELAY: Duration = Duration::from_millis(250);

/// The interval between reminders. It equals the time after which a receiver concludes from a
/// pending credit request that its grant was lost. Reminders must be repeated because they are
/// unreliable: after a partition, the credit request is retransmitted, but the reminder that
/// followed it is not.
const REMIND_INTERVAL: Duration = Duration::from_secs(1);

impl FlowControl {
    /// Asks the layers below to remind the members with a pending request of multicasts that they may
    /// have missed.
    pub(super) fn remind(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        let blockers = self.blockers(None, local);
        let mut overdue = Vec::new();
        for (m, a) in self.accounts.iter_mut().filter(|(m, _)| **m != local) {
            // Keep reminding a member while a request to it is unacknowledged, even if this member
            // is no longer blocked. The request may arrive much later, and the receiver would still
            // treat it as evidence of lost credit.
            let in_flight =
                a.requests != AckState::Acknowledged && !a.requests.poll(connection(*m, cx));
            if in_flight || a.outgoing.has_pending_request() && blockers.contains(m) {
                overdue.push(*m);
            }
        }
        if !overdue.is_empty() {
            cx.raise(Dir::Down, AckEvent::Unacknowledged(overdue));
            cx.arm(REMIND, cx.now + REMIND_INTERVAL);
        }
    }

    /// Updates the exclusion deadlines from the members that block a queue.
    pub(super) fn update_exclusion_deadlines(&mut self, cx: &Cx<'_>) {
        if self.slow_receivers.is_none() {
            return;
        }
        let local = cx.local();
        let overdue: BTreeSet<Uuid> = self.all_blockers(local).filter(|m| *m != local).collect();
        if let Some(d) = &mut self.slow_receivers {
            d.update(&overdue, cx.now);
        }
    }

    /// Requests the exclusion of the members whose deadline has passed.
    pub(super) fn exclude_slow_receivers(&mut self, cx: &mut Cx<'_>) {
        self.update_exclusion_deadlines(cx);
        let due = self.slow_receivers.as_mut().map(|d| d.take_due(cx.now)).unwrap_or_default();
        if due.is_empty() {
            return;
        }
        self.counters.exclusions_requested += due.len() as u64;
        let by = cx.local();
        for member in due.iter().copied() {
            cx.trace(|| Trace::UnverifiedSuspicion { member, by, why: Evidence::NoCredit });
        }
        cx.raise(Dir::Down, MembershipEvent::Exclude(due));
    }
}
