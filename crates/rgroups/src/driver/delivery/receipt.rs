//! Claims: the duty to report the consumption of messages that have left an inbox.

use super::queue::{ExemptCharge, Reliability};
use super::share::Share;
use super::{Inbox, Source};
use crate::Flags;
use crate::driver::command_queue::Caller;
use rgroups_core::{Consumed, Disposition, Pool};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// One reader's claim on messages of one source.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) consumed: Consumed,
    pub(super) multicast: bool,
    /// The bytes that the messages count against their inbox.
    pub(super) weight: u64,
    pub(super) reporter: Reporter,
}

/// Who reports the consumption to the stack.
#[derive(Debug)]
pub(super) enum Reporter {
    /// The only reader of the messages.
    Reader,
    /// The last of several readers.
    Share(Share),
    /// The response to an RPC request implies it.
    Response,
}

impl Reporter {
    #[inline]
    fn can_absorb(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Reader, Self::Reader) => true,
            (Self::Share(share), Self::Share(other)) => share.is_same(other),
            _ => false,
        }
    }
}

impl From<Option<Share>> for Reporter {
    fn from(share: Option<Share>) -> Self {
        share.map_or(Self::Reader, Self::Share)
    }
}

impl Claim {
    pub(super) fn source(&self) -> Source {
        (self.consumed.from, self.multicast)
    }

    /// Makes the result at least as bad as `disposition`.
    pub(super) fn degrade(&mut self, disposition: Disposition) {
        self.consumed.disposition = self.consumed.disposition.max(disposition);
    }

    /// Appends this claim to `claims`, or merges it into a recent one.
    #[inline]
    pub(super) fn add_to(self, claims: &mut Vec<Claim>) {
        const RECENT: usize = 8;
        for other in claims.iter_mut().rev().take(RECENT) {
            if other.reporter.can_absorb(&self.reporter)
                && other.multicast == self.multicast
                && other.consumed.absorb(&self.consumed)
            {
                other.weight += self.weight;
                return;
            }
        }
        claims.push(self);
    }
}

/// Messages that the application has taken from a stream and not finished with. Created by
/// [`Subscription::defer`](crate::topic::Subscription::defer) and
/// [`Events::defer`](crate::Events::defer).
///
/// They hold their flow control credit, and synchronous senders wait for them, until
/// [`Receipt::ack`] is called. Dropping the receipt reports them as
/// [`failed`](crate::SyncOutcome::failed), so a task that panics or is cancelled acknowledges
/// nothing.
#[derive(Debug)]
#[must_use = "dropping a receipt reports its messages as failed"]
pub struct Receipt {
    pub(super) inbox: Arc<Inbox>,
    pub(super) claims: Vec<Claim>,
}

impl Receipt {
    /// Counts the message as queued until the result is dropped.
    pub(crate) fn count_as_queued(&self) -> Queued {
        let weight = self.claims.iter().map(|claim| claim.weight).sum();
        self.inbox.requeued[0].fetch_add(1, Relaxed);
        self.inbox.requeued[1].fetch_add(weight, Relaxed);
        Queued { inbox: Arc::clone(&self.inbox), weight }
    }

    /// Counts the message, which has these flags, against the limit of its route until the result is
    /// dropped. Returns `None` if flow control bounds it instead.
    pub(crate) fn charge_if_exempt(&self, flags: Flags) -> Option<ExemptCharge> {
        let claim = self.claims.first().filter(|claim| claim.consumed.pool == Pool::Exempt)?;
        let queue = &self.inbox.binding()?.queue;
        Some(queue.charge_exempt(claim.consumed.from, claim.weight, Reliability::of(flags)))
    }

    /// Returns the credit of the messages ahead of their acknowledgement. Fails if the messages of this
    /// inbox that are in that state would exceed `budget` bytes, unless there are none.
    pub(crate) fn return_credit(mut self, budget: u64) -> Result<Uncharged, Self> {
        let Some(binding) = self.inbox.binding() else { return Err(self) };
        let weight: u64 = self.claims.iter().map(|claim| claim.weight).sum();
        let add = |total| (total == 0 || total + weight <= budget).then_some(total + weight);
        if self.inbox.uncharged.try_update(Relaxed, Relaxed, add).is_err() {
            return Err(self);
        }
        let mut acknowledgements = Vec::new();
        for claim in &mut self.claims {
            if let Reporter::Reader = claim.reporter {
                let share =
                    Share::new(&binding.credit, claim.consumed, claim.multicast, claim.weight);
                claim.reporter = Reporter::Share(share);
            }
            if let Reporter::Share(share) = &claim.reporter {
                acknowledgements.push(share.without_credit());
            }
        }
        let uncharged = Uncharged { inbox: Arc::clone(&self.inbox), weight, acknowledgements };
        self.ack();
        Ok(uncharged)
    }

    /// Reports that the application has processed the messages.
    pub fn ack(mut self) {
        self.inbox.release(&mut self.claims, Caller::OnlyQueues);
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        self.claims.iter_mut().for_each(|claim| claim.degrade(Disposition::Failed));
        self.inbox.release(&mut self.claims, Caller::OnlyQueues);
    }
}

/// Messages that the application is processing, and whose credit has been returned. They count against
/// the budget of their inbox instead. Dropping this reports them as failed.
#[derive(Debug)]
pub(crate) struct Uncharged {
    inbox: Arc<Inbox>,
    weight: u64,
    /// Empty for an RPC request, which its response acknowledges.
    acknowledgements: Vec<Share>,
}

impl Uncharged {
    /// Reports that the application has processed the messages.
    pub(crate) fn ack(mut self) {
        self.acknowledgements.clear();
    }
}

impl Drop for Uncharged {
    fn drop(&mut self) {
        self.acknowledgements.iter().for_each(Share::fail);
        self.inbox.uncharged.fetch_sub(self.weight, Relaxed);
    }
}

/// A message that has left its inbox, but that the application has not seen yet.
#[derive(Debug)]
pub(crate) struct Queued {
    inbox: Arc<Inbox>,
    weight: u64,
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.inbox.requeued[0].fetch_sub(1, Relaxed);
        self.inbox.requeued[1].fetch_sub(self.weight, Relaxed);
    }
}
