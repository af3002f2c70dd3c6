//! A queue that keeps serving requests in time when more arrive than can be served.
//!
//! Requests leave in arrival order until the oldest has used half of its timeout. The newest then go first,
//! because they can still meet their deadlines (Maurer, "Fail at Scale", ACM Queue 2015).

use std::collections::BTreeMap;

use rgroups_core::Time;
use rgroups_core::types::patience::Patience;

use super::queue::{Deadline, Ticket};

#[derive(Debug)]
pub(super) struct AdaptiveLifo<T> {
    waiting: BTreeMap<Ticket, (Option<Deadline>, T)>,
    /// One sample suffices, because a wrong estimate only changes the order.
    patience: Patience<1>,
    last_pop: Time,
}

impl<T> Default for AdaptiveLifo<T> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), patience: Patience::default(), last_pop: Time::ZERO }
    }
}

impl<T> AdaptiveLifo<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn push(&mut self, ticket: Ticket, deadline: Option<Deadline>, request: T) {
        if self.waiting.is_empty() {
            // The estimate describes the callers of an earlier backlog.
            self.patience = Patience::default();
        }
        self.waiting.insert(ticket, (deadline, request));
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<T> {
        self.waiting.remove(&ticket).map(|(_, request)| request)
    }

    /// Removes the request whose turn it is.
    pub(super) fn pop(&mut self, now: Time) -> Option<(Ticket, T)> {
        let (_, deadline) = self.oldest()?;
        let next = if self.is_late(deadline, now) {
            self.waiting.pop_last()
        } else {
            self.waiting.pop_first()
        };
        self.last_pop = now;
        next.map(|(ticket, (_, request))| (ticket, request))
    }

    pub(super) fn oldest(&self) -> Option<(Ticket, Option<Deadline>)> {
        self.waiting.first_key_value().map(|(ticket, (deadline, _))| (*ticket, *deadline))
    }

    /// Returns whether even the newest request has used half of its time, as after a burst.
    pub(super) fn are_all_late(&self, now: Time) -> bool {
        self.waiting.values().next_back().is_some_and(|(deadline, _)| self.is_late(*deadline, now))
    }

    /// Records that the caller has cancelled a waiting request.
    pub(super) fn note_cancellation(&mut self, ticket: Ticket, now: Time) {
        if let Some((oldest, Some(deadline))) = self.oldest()
            && oldest == ticket
        {
            self.patience.record(deadline, self.last_pop, now);
        }
    }

    /// Records that a request was cancelled after it had left the queue. If each one leaves just before its
    /// caller gives up, these are the only cancellations.
    pub(super) fn note_later_cancellation(&mut self, deadline: Deadline, now: Time) {
        if !self.waiting.is_empty() {
            self.patience.record(deadline, self.last_pop, now);
        }
    }

    fn is_late(&self, deadline: Option<Deadline>, now: Time) -> bool {
        let Some(deadline) = deadline else { return false };
        let deadline = self.patience.shorten(deadline);
        now.since(deadline.start()) > deadline.timeout / 2
    }
}
