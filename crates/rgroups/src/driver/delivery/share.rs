//! Reports the consumption of messages that do not have exactly one reader.

use super::Source;
use super::held_credit::HeldCredit;
use super::item::batch_weight;
use crate::driver::command_queue::Caller;
use crate::driver::shared::Shared;
use rgroups_core::{Consumed, Disposition, MessageBatch, Pool};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// A *share*: one of several references to the same messages. They are acknowledged when the last
/// share is dropped, and their credit returns when no share has it any more.
#[derive(Clone, Debug)]
pub(crate) enum Share {
    Direct(References),
    /// The share of a reader that can be cut off.
    Revocable(Arc<Loan>),
}

#[derive(Clone, Debug)]
pub(crate) struct References {
    acknowledgement: Arc<Acknowledgement>,
    /// `None` for a reader that applies no backpressure.
    _credit: Option<Arc<Credit>>,
}

/// A share that the driver can take back from its reader. It is empty afterwards.
#[derive(Debug)]
pub(crate) struct Loan(Mutex<Option<Share>>);

impl Loan {
    fn lock(&self) -> MutexGuard<'_, Option<Share>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The loans of one reader.
#[derive(Debug, Default)]
pub(super) struct Loans(Vec<Weak<Loan>>);

impl Loans {
    /// Returns a revocable share in place of `share`.
    pub(super) fn lend(&mut self, share: Share) -> Share {
        if self.0.len() == self.0.capacity() {
            self.0.retain(|loan| loan.strong_count() > 0);
            self.0.reserve(self.0.len());
        }
        let loan = Arc::new(Loan(Mutex::new(Some(share))));
        self.0.push(Arc::downgrade(&loan));
        Share::Revocable(loan)
    }

    /// Fails the messages of all outstanding loans, and releases their credit.
    pub(super) fn revoke(&mut self) {
        for loan in self.0.drain(..).filter_map(|loan| loan.upgrade()) {
            let share = loan.lock().take();
            if let Some(share) = share {
                share.fail();
            }
        }
    }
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
    due: CreditDue,
    source: Source,
    weight: u64,
    held: Arc<HeldCredit>,
}

#[derive(Debug)]
enum CreditDue {
    Own(Consumed),
    /// Other queues hold the credit too.
    Joint {
        _credit: Arc<JointCredit>,
    },
}

/// Returns the credit of a [`JointReceipt`] when it is dropped.
#[derive(Debug)]
struct JointCredit {
    consumed: Consumed,
    shared: Weak<Shared>,
}

/// The receipt of messages that several queues get, because a topic's readers include those of prefixes.
#[derive(Debug)]
pub(super) struct JointReceipt {
    acknowledgement: Arc<Acknowledgement>,
    credit: Arc<JointCredit>,
}

impl JointReceipt {
    /// Takes over the receipt of one of the [`shareable_parts`](super::item::shareable_parts).
    pub(super) fn of(shared: &Arc<Shared>, part: &MessageBatch) -> Self {
        let consumed = part.consumed()[0];
        let shared = Arc::downgrade(shared);
        Self {
            acknowledgement: Acknowledgement::new(consumed, shared.clone()),
            credit: Arc::new(JointCredit { consumed: credit_of(consumed), shared }),
        }
    }

    /// Like [`Share::of`], for one of the queues.
    pub(super) fn share(&self, held: &Arc<HeldCredit>, part: &MessageBatch) -> Share {
        let credit = Credit {
            due: CreditDue::Joint { _credit: Arc::clone(&self.credit) },
            source: (part.sender(), part.is_multicast()),
            weight: batch_weight(part),
            held: Arc::clone(held),
        };
        Share::Direct(References {
            acknowledgement: Arc::clone(&self.acknowledgement),
            _credit: Some(Arc::new(credit)),
        })
    }

    pub(super) fn fail(&self) {
        self.acknowledgement.has_failed.store(true, Ordering::Relaxed);
    }
}

impl Acknowledgement {
    fn new(consumed: Consumed, shared: Weak<Shared>) -> Arc<Self> {
        let consumed =
            Consumed { pool: Pool::Exempt, epoch: 0, bytes: 0, reassembled: None, ..consumed };
        Arc::new(Self { consumed, has_failed: false.into(), shared })
    }
}

/// Returns the part of a report that returns credit.
fn credit_of(consumed: Consumed) -> Consumed {
    Consumed { rsvp: false, segment_id: 0, ..consumed }
}

impl Share {
    /// Takes over `weight` bytes that are counted in `held`.
    pub(super) fn new(
        held: &Arc<HeldCredit>,
        consumed: Consumed,
        multicast: bool,
        weight: u64,
    ) -> Self {
        let credit = Credit {
            due: CreditDue::Own(credit_of(consumed)),
            source: (consumed.from, multicast),
            weight,
            held: Arc::clone(held),
        };
        Self::Direct(References {
            acknowledgement: Acknowledgement::new(consumed, held.shared.clone()),
            _credit: Some(Arc::new(credit)),
        })
    }

    /// Like [`Share::new`], for one of the [`shareable_parts`](super::item::shareable_parts).
    pub(super) fn of(held: &Arc<HeldCredit>, part: &MessageBatch) -> Self {
        Self::new(held, part.consumed()[0], part.is_multicast(), batch_weight(part))
    }

    pub(super) fn without_credit(&self) -> Self {
        match self {
            Self::Direct(References { acknowledgement, .. }) => Self::Direct(References {
                acknowledgement: Arc::clone(acknowledgement),
                _credit: None,
            }),
            Self::Revocable(loan) => {
                // All holders of a loan belong to one reader.
                let mut share = loan.lock();
                let with_credit = share.take();
                *share = with_credit.as_ref().map(Self::without_credit);
                drop(share);
                self.clone()
            }
        }
    }

    pub(super) fn release_credit(&mut self) {
        *self = self.without_credit();
    }

    pub(super) fn fail(&self) {
        match self {
            Self::Direct(share) => share.acknowledgement.has_failed.store(true, Ordering::Relaxed),
            Self::Revocable(loan) => loan.lock().iter().for_each(Self::fail),
        }
    }

    /// Returns whether both refer to the same messages.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Direct(a), Self::Direct(b)) => {
                Arc::ptr_eq(&a.acknowledgement, &b.acknowledgement)
            }
            (Self::Revocable(a), Self::Revocable(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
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
            if let CreditDue::Own(consumed) = self.due {
                report(&shared, consumed);
            }
        }
    }
}

impl Drop for JointCredit {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            report(&shared, self.consumed);
        }
    }
}

fn report(shared: &Shared, consumed: Consumed) {
    let threshold = shared.inbox_limits.report_threshold;
    shared.commands.push_consumed([consumed], threshold, Caller::OnlyQueues);
}
