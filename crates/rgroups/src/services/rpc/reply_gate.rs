//! Holds back the requests of one caller to one method while too many of their replies are unsent
//! (docs/internals/routing.md).
//!
//! The size of a reply is unknown until its handler has run, so the gate reopens like TCP's slow start: each
//! request that ends lets two more pass. Requests pass in arrival order until the oldest has used half of its
//! timeout. The newest then go first, because their replies can still arrive in time. This is adaptive LIFO
//! (Maurer, "Fail at Scale", ACM Queue 2015).

use std::collections::BTreeMap;

use rgroups_core::Time;

use super::queue::{Deadline, Ticket, Verdict, Verdicts};

#[derive(Debug, Default)]
pub(super) struct ReplyGate {
    /// The most requests that may have passed and not ended. It is 0 while the backlog of replies is full.
    limit: usize,
    passed: usize,
    waiting: BTreeMap<Ticket, Option<Deadline>>,
}

impl ReplyGate {
    pub(super) fn set_full(&mut self, is_full: bool) {
        self.limit = if is_full { 0 } else { self.passed + 1 };
    }

    pub(super) fn push(&mut self, ticket: Ticket, deadline: Option<Deadline>) {
        self.waiting.insert(ticket, deadline);
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.waiting.remove(&ticket);
    }

    /// Records the end of a request that has passed.
    pub(super) fn finish(&mut self) {
        self.passed = self.passed.saturating_sub(1);
        if self.limit > 0 {
            self.limit += 1;
        }
    }

    /// Sheds the oldest requests if they have expired, and lets as many pass as the limit allows.
    pub(super) fn release(&mut self, now: Time, verdicts: &mut Verdicts) {
        while let Some((&oldest, &deadline)) = self.waiting.first_key_value() {
            if deadline.is_some_and(|deadline| deadline.at <= now) {
                self.waiting.remove(&oldest);
                verdicts.push_back((oldest, Verdict::Shed));
                continue;
            }
            if self.passed >= self.limit {
                return;
            }
            let is_late =
                deadline.is_some_and(|deadline| deadline.at.since(now) < deadline.timeout / 2);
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
