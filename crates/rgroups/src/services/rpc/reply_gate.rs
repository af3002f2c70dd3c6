//! Holds back the requests of one caller to one method while too many of their replies are unsent
//! (docs/internals/routing.md).
//!
//! The size of a reply is unknown until its handler has run, so the gate reopens like TCP's slow start: each
//! request that ends lets two more pass. Requests pass in arrival order until the oldest has used half of its
//! timeout. The newest then go first, because their replies can still arrive in time. This is adaptive LIFO
//! (Maurer, "Fail at Scale", ACM Queue 2015). A request that they keep overtaking is refused shortly before its
//! deadline, so that its caller knows that it has not run.

use std::collections::BTreeMap;
use std::time::Duration;

use rgroups_core::Time;

use super::queue::{Deadline, Ticket, Verdict, Verdicts};

#[derive(Debug, Default)]
pub(super) struct ReplyGate {
    /// The most requests that may have passed and not ended. It is 0 while the backlog of replies is full.
    limit: usize,
    passed: usize,
    waiting: BTreeMap<Ticket, Option<Deadline>>,
    /// The time after which the caller last cancelled the oldest request. It may have a timeout of its own.
    patience: Option<Duration>,
}

impl ReplyGate {
    pub(super) fn set_full(&mut self, is_full: bool) {
        self.limit = if is_full { 0 } else { self.passed + 1 };
    }

    pub(super) fn is_closed(&self) -> bool {
        self.limit == 0
    }

    pub(super) fn push(&mut self, ticket: Ticket, deadline: Option<Deadline>) {
        self.waiting.insert(ticket, deadline);
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.waiting.remove(&ticket);
    }

    /// Records that the caller has cancelled a waiting request.
    pub(super) fn note_cancellation(&mut self, ticket: Ticket, now: Time) {
        if let Some((&oldest, Some(deadline))) = self.waiting.first_key_value()
            && oldest == ticket
        {
            self.patience = Some(now.since(deadline.start()));
        }
    }

    /// Returns whether a request has used half of its time.
    fn is_late(&self, deadline: Option<Deadline>, now: Time) -> bool {
        let Some(deadline) = deadline else { return false };
        let timeout = deadline.timeout.min(self.patience.unwrap_or(Duration::MAX));
        now.since(deadline.start()) > timeout / 2
    }

    /// Records the end of a request that has passed.
    pub(super) fn finish(&mut self) {
        self.passed = self.passed.saturating_sub(1);
        if self.limit > 0 {
            self.limit += 1;
        }
    }

    /// Sheds the oldest requests if their time is up, and lets as many pass as the limit allows.
    pub(super) fn release(&mut self, now: Time, verdicts: &mut Verdicts) {
        while let Some((&oldest, &deadline)) = self.waiting.first_key_value() {
            let newest = self.waiting.values().next_back().copied().flatten();
            // The requests of a burst are late together, and may use all their time.
            let is_overtaken = !self.is_late(newest, now);
            let is_hopeless = deadline.is_some_and(|deadline| {
                let margin = if is_overtaken { deadline.timeout / 10 } else { Duration::ZERO };
                deadline.at <= now + margin
            });
            if is_hopeless {
                self.waiting.remove(&oldest);
                verdicts.push_back((oldest, Verdict::Shed));
                continue;
            }
            if self.passed >= self.limit {
                return;
            }
            let is_late = self.is_late(deadline, now);
            let next = if is_late { self.waiting.pop_last() } else { self.waiting.pop_first() };
            verdicts.extend(next.map(|(ticket, _)| (ticket, Verdict::Start)));
            self.passed += 1;
        }
    }

    /// Returns whether the gate is no longer needed.
    pub(super) fn is_idle(&self) -> bool {
        self.limit > 0 && self.waiting.is_empty() && self.passed == 0
    }
}
