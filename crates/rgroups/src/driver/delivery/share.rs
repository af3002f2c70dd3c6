//! Reports the consumption of messages that do not have exactly one reader.

use super::Source;
use super::held_credit::HeldCredit;
use super::item::batch_weight;
use crate::driver::command_queue::Caller;
use crate::driver::shared::Shared;
use rgroups_core::{Consumed, Disposition, MessageBatch, Pool};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// A *share*: one of several references to the same messages. They are acknowledged when the last
/// share is dropped, and their credit returns when no share has it any more.
#[derive(Clone, Debug)]
pub(crate) struct Share {
    acknowledgement: Arc<Acknowledgement>,
    credit: Option<Arc<Credit>>,
}

/// Tells the synchronous senders the result when it is dropped.
#[derive(Debug)]
struct Acknowledgement {
    consumed: Consumed,
    has_failed: AtomicBool,
    shared: Weak<Shared>,
}

/// Returns the credit when it is dropped.
#[derive(Debug)]
struct Credit {
    consumed: Consumed,
    source: Source,
    weight: u64,
    held: Arc<HeldCredit>,
}

impl Share {
    /// Takes over `weight` bytes that are counted in `held`.
    pub(super) fn new(
        held: &Arc<HeldCredit>,
        consumed: Consumed,
        multicast: bool,
        weight: u64,
    ) -> Self {
        let acknowledgement = Acknowledgement {
            consumed: Consumed {
                pool: Pool::Exempt,
                epoch: 0,
                bytes: 0,
                reassembled: None,
                ..consumed
            },
            has_failed: false.into(),
            shared: held.shared.clone(),
        };
        let credit = Credit {
            consumed: Consumed { rsvp: false, segment_id: 0, ..consumed },
            source: (consumed.from, multicast),
            weight,
            held: Arc::clone(held),
        };
        Self { acknowledgement: Arc::new(acknowledgement), credit: Some(Arc::new(credit)) }
    }

    /// Like [`Share::new`], for one of the [`shareable_parts`](super::item::shareable_parts).
    pub(super) fn of(held: &Arc<HeldCredit>, part: &MessageBatch) -> Self {
        Self::new(held, part.consumed()[0], part.is_multicast(), batch_weight(part))
    }

    pub(super) fn without_credit(&self) -> Self {
        Self { acknowledgement: Arc::clone(&self.acknowledgement), credit: None }
    }

    pub(super) fn release_credit(&mut self) {
        self.credit = None;
    }

    pub(super) fn fail(&self) {
        self.acknowledgement.has_failed.store(true, Ordering::Relaxed);
    }

    /// Returns whether both refer to the same messages.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.acknowledgement, &other.acknowledgement)
    }
}

impl Drop for Acknowledgement {
    fn drop(&mut self) {
        if *self.has_failed.get_mut() {
            self.consumed.disposition = Disposition::Failed;
        }
        if let Some(shared) = self.shared.upgrade() {
            report(&shared, self.consumed);
        }
    }
}

impl Drop for Credit {
    fn drop(&mut self) {
        self.held.remove(self.source, self.weight);
        if let Some(shared) = self.held.shared.upgrade() {
            shared.routes.note_progress();
            report(&shared, self.consumed);
        }
    }
}

fn report(shared: &Shared, consumed: Consumed) {
    let threshold = shared.inbox_limits.report_threshold;
    shared.commands.push_consumed([consumed], threshold, Caller::OnlyQueues);
}
