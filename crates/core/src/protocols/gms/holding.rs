//! Buffers unicasts from senders that are not in the view yet.
//!
//! A member may send as soon as it has installed a view, which can be before the receiver installs
//! it. Early unicasts are held here in order, and passed up right after the view that contains
//! their sender.
//!
//! The buffer is bounded per sender and in total. At the limit, UNICAST3 rejects the newest message
//! before acknowledging it (see [`NonMemberUnicasts::capacity`]), so that the sender retransmits
//! it. Messages that arrive without that check are dropped and counted. Messages that a member sent
//! before a view excluded it are never passed up later.

use crate::wire::Encode;
use crate::{Batch, Message, Time, Uuid, VecMap, View};
use alloc::vec::Vec;
use core::time::Duration;

/// Minimum number of bytes that a held message counts against the limits, so that the number of
/// empty messages is bounded too.
const MIN_COST: u64 = 128;

/// How long a sender's messages are held, counted from the first. A sender that is in no view by
/// then is not expected to join.
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the number of bytes that `m` counts against the limits.
pub(crate) fn cost(m: &Message) -> u64 {
    (m.wire.encoded_len() as u64).max(MIN_COST)
}

/// Limits on held messages, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    pub(super) per_sender: u64,
    pub(super) total: u64,
}

/// Unicasts that are held until a view contains their sender.
#[derive(Debug, Default)]
pub(super) struct NonMemberUnicasts {
    limits: Limits,
    senders: VecMap<Uuid, SenderQueue>,
    bytes: u64,
}

/// The held messages of one sender.
#[derive(Debug)]
struct SenderQueue {
    batches: Vec<Batch>,
    bytes: u64,
    /// When the first message was held.
    since: Time,
}

impl NonMemberUnicasts {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, senders: VecMap::new(), bytes: 0 }
    }

    /// Holds the messages of `batch` that fit within the limits. Returns the number of dropped
    /// messages.
    pub(super) fn hold(&mut self, mut batch: Batch, now: Time) -> usize {
        let offered = batch.len();
        let limits = self.limits;
        let known = self.senders.get(&batch.src).map_or(0, |queue| queue.bytes);
        let (mut own, mut total) = (known, self.bytes);
        batch.retain(|m| {
            let cost = cost(m);
            let fits = own + cost <= limits.per_sender && total + cost <= limits.total;
            if fits {
                own += cost;
                total += cost;
            }
            fits
        });
        let kept = batch.len();
        if kept > 0 {
            self.bytes = total;
            let fresh = SenderQueue { batches: Vec::new(), bytes: 0, since: now };
            let queue = self.senders.entry(batch.src).or_insert(fresh);
            queue.bytes = own;
            queue.batches.push(batch);
        }
        offered - kept
    }

    /// Returns how many more bytes from `from` can be held, given that `coming` bytes from that
    /// sender and `total_buffered` bytes from all senders are already on their way up.
    pub(super) fn capacity(&self, from: Uuid, coming: u64, total_buffered: u64) -> u64 {
        let own = self.senders.get(&from).map_or(0, |queue| queue.bytes);
        let left =
            |limit: u64, used: u64, more: u64| limit.saturating_sub(used.saturating_add(more));
        let total_left = left(self.limits.total, self.bytes, total_buffered);
        left(self.limits.per_sender, own, coming).min(total_left)
    }

    /// Returns whether any message from `from` is held.
    pub(super) fn holds(&self, from: Uuid) -> bool {
        self.senders.contains_key(&from)
    }

    /// Removes and returns the messages from members of `view`.
    pub(super) fn release(&mut self, view: &View) -> Vec<Batch> {
        let mut out = Vec::new();
        for m in view.members.iter() {
            if let Some(queue) = self.senders.remove(m) {
                self.bytes -= queue.bytes;
                out.extend(queue.batches);
            }
        }
        out
    }

    /// Drops the messages from `from` and returns their number.
    pub(super) fn forget(&mut self, from: Uuid) -> usize {
        let Some(queue) = self.senders.remove(&from) else { return 0 };
        self.bytes -= queue.bytes;
        queue.batches.iter().map(Batch::len).sum()
    }

    /// Drops the messages of senders whose timeout has expired and returns their number. The timeout
    /// restarts for the members of the `pending` view, which may wait for a slow link.
    pub(super) fn expire(&mut self, pending: Option<&View>, now: Time) -> usize {
        for (sender, queue) in &mut self.senders {
            if pending.is_some_and(|view| view.contains(*sender)) {
                queue.since = now;
            }
        }
        let expired = self.senders.iter().filter(|(_, q)| now.since(q.since) >= HOLD_TIMEOUT);
        let expired: Vec<Uuid> = expired.map(|(sender, _)| *sender).collect();
        expired.into_iter().map(|sender| self.forget(sender)).sum()
    }

    /// Returns when [`NonMemberUnicasts::expire`] is next due.
    pub(super) fn expires_at(&self) -> Option<Time> {
        self.senders.values().map(|queue| queue.since + HOLD_TIMEOUT).min()
    }

    /// Returns the number of held bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}
