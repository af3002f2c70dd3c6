//! Holds back the requests of one caller to one method while too many of their replies are unsent
//! (docs/internals/routing.md).
//!
//! The size of a reply is unknown until its handler has run, so the gate reopens like TCP's slow start: each
//! request that ends lets two more pass. The requests wait in an [`AdaptiveLifo`]. One that others keep
//! overtaking is refused shortly before its deadline, so that its caller knows that it has not run.

use std::time::Duration;

use rgroups_core::Time;

use super::adaptive_lifo::AdaptiveLifo;
use super::queue::{Verdict, Verdicts};
use super::scheduler::Slots;

#[derive(Debug, Default)]
pub(super) struct ReplyGate {
    /// The most requests that may have passed and not ended. It is 0 while the backlog of replies is full.
    limit: usize,
    passed: usize,
    pub(super) waiting: AdaptiveLifo<()>,
    /// The slots of the ended requests that [keep them](super::scheduler::ReplyControl::KeepSlots).
    kept_slots: Vec<Slots>,
}

impl ReplyGate {
    pub(super) fn close(&mut self) {
        self.limit = 0;
    }

    /// Returns the slots that were kept while the gate was closed.
    pub(super) fn reopen(&mut self) -> Vec<Slots> {
        self.limit = self.passed + 1;
        std::mem::take(&mut self.kept_slots)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.limit == 0
    }

    /// Keeps `slots` until the gate reopens.
    pub(super) fn keep(&mut self, slots: Slots) {
        self.kept_slots.push(slots);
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
        while let Some((oldest, deadline)) = self.waiting.oldest() {
            // The requests of a burst are late together, and may use all their time.
            let is_overtaken = !self.waiting.are_all_late(now);
            let is_hopeless = deadline.is_some_and(|deadline| {
                let margin = if is_overtaken { deadline.timeout / 10 } else { Duration::ZERO };
                deadline.at <= now + margin
            });
            if is_hopeless {
                self.waiting.remove(oldest);
                verdicts.push_back((oldest, Verdict::Shed));
                continue;
            }
            if self.passed >= self.limit {
                return;
            }
            verdicts.extend(self.waiting.pop(now).map(|(ticket, ())| (ticket, Verdict::Start)));
            self.passed += 1;
        }
    }

    /// Returns whether the gate is no longer needed.
    pub(super) fn is_idle(&self) -> bool {
        self.limit > 0 && self.waiting.is_empty() && self.passed == 0
    }
}
