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
