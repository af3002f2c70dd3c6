//! The operations that wait for a result from the stack.
//!
//! A [send window](rgroups_core::node::SendWindows) stays closed while one-way sends of its queue
//! are pending, so their completions are counted per queue.

use super::command_queue::{Replies, Reply, Verdict, Waiter};
use rgroups_core::node::QueueId;
use rgroups_core::types::small_map::SmallMap;
use rgroups_core::{OpId, OpResult, SendRefusal, Time};
use tokio::sync::oneshot;

/// An operation that the stack has not completed.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) reply: oneshot::Sender<OpResult>,
    /// The flow control queue of a send.
    pub(super) queue: Option<QueueId>,
    pub(super) waiter: Waiter,
    pub(super) since: Time,
    /// Replaces the result once the driver has withdrawn the send.
    pub(super) verdict: Option<Verdict>,
}

/// The pending operations of one member, of all kinds.
#[derive(Debug, Default)]
pub(super) struct Pending {
    open: SmallMap<OpId, Open>,
    /// The number of sends in `open`.
    sends: usize,
    /// Results that have not been passed to their callers yet.
    results: Vec<Reply>,
    /// The queues with a send that has completed since the last [`Pending::take_completed`], and the
    /// number of one-way sends among those.
    completed: SmallMap<QueueId, u32>,
}

impl Pending {
    pub(super) fn open(&mut self, op: OpId, open: Open) {
        self.sends += usize::from(open.queue.is_some());
        self.open.insert(op, open);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn contains(&self, op: OpId) -> bool {
        self.open.contains_key(&op)
    }

    pub(super) fn get(&self, op: OpId) -> Option<&Open> {
        self.open.get(&op)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&OpId, &Open)> {
        self.open.iter()
    }

    /// Sets [`Open::verdict`]. Returns false if the operation has ended.
    pub(super) fn set_verdict(&mut self, op: OpId, verdict: Verdict) -> bool {
        let Some(open) = self.open.get_mut(&op) else { return false };
        open.verdict = Some(verdict);
        true
    }

    /// Stores a result for [`Pending::reply`].
    pub(super) fn resolve(&mut self, op: OpId, mut result: OpResult) {
        let Some(Open { reply, queue, verdict, waiter, .. }) = self.open.remove(&op) else {
            return;
        };
        if let (Some(verdict), OpResult::Refused(SendRefusal::Withdrawn)) = (verdict, &result) {
            result = verdict.into();
        }
        if let Some(queue) = queue {
            self.sends -= 1;
            let earlier = self.take_completed(queue);
            self.completed.insert(queue, earlier + u32::from(waiter.is_one_way));
        }
        self.results.push((reply, result));
    }

    pub(super) fn has_sends(&self) -> bool {
        self.sends > 0
    }

    pub(super) fn has_completed(&self) -> bool {
        !self.completed.is_empty()
    }

    /// Returns the queues with a completed send.
    pub(super) fn completed_queues(&self) -> impl Iterator<Item = QueueId> {
        self.completed.keys().copied()
    }

    /// Returns how many one-way sends of `queue` have completed since the last call.
    pub(super) fn take_completed(&mut self, queue: QueueId) -> u32 {
        self.completed.remove(&queue).unwrap_or(0)
    }

    /// Wakes the callers. Call it after publishing the send windows, so that they see the new
    /// credit. Returns their number.
    pub(super) fn reply(&mut self, replies: &Replies) -> usize {
        let count = self.results.len();
        replies.send(&mut self.results);
        count
    }
}
