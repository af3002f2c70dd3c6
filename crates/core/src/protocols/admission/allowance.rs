//! Bounds the reliable messages that bypass flow control with the flag `NO_FC`.
//!
//! Each destination has a token bucket. A `NO_FC` message takes its size from it, and every four
//! bytes that flow control admits put one byte back. A message that exceeds the bucket's content
//! loses its flag and waits for credit like any other. When a receiver stops consuming, flow
//! control blocks and the bucket is no longer refilled, so its backlog of such messages is at most
//! [`ALLOWANCE`] plus a quarter of its flow-controlled backlog. This needs no acknowledgement, and
//! so works with every stack and with JGroups.
//!
//! Every message counts as at least `MIN_MESSAGE_COST` bytes, so that empty messages are bounded
//! too.

use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::{OpId, Uuid, VecMap, View};
use alloc::collections::BTreeMap;

/// The size of each destination's token bucket for reliable `NO_FC` messages, in bytes.
pub const ALLOWANCE: u64 = 2_000_000;

/// The number of flow-controlled bytes that refill one byte.
const REFILL_RATIO: u64 = 4;

/// The buckets of all destinations; `None` is the multicast bucket.
#[derive(Debug, Default)]
pub(super) struct BypassBuckets {
    /// Bytes missing from each bucket that is not full.
    spent: VecMap<Option<Uuid>, u64>,
    /// Operations that refill a bucket if they succeed, with the size of their message.
    pending: BTreeMap<OpId, (Option<Uuid>, u64)>,
}

impl BypassBuckets {
    /// Takes `bytes` from the bucket of `dest`, and returns whether the message keeps its flag.
    ///
    /// The second half of the bucket is reserved for messages that would otherwise wait.
    pub(super) fn take(
        &mut self,
        dest: Option<Uuid>,
        bytes: u64,
        would_wait: impl FnOnce() -> bool,
    ) -> bool {
        let spent = self.spent.get(&dest).copied().unwrap_or(0) + bytes.max(MIN_MESSAGE_COST);
        let allowed = spent <= ALLOWANCE / 2 || (spent <= ALLOWANCE && would_wait());
        if allowed {
            self.spent.insert(dest, spent);
        }
        allowed
    }

    /// Refills the bucket of `dest` for a flow-controlled message of `bytes`. If the message
    /// belongs to an operation, the refill is deferred until the operation succeeds, because the
    /// message may still be withdrawn.
    pub(super) fn refill(&mut self, dest: Option<Uuid>, bytes: u64, operation: Option<OpId>) {
        let Some(spent) = self.spent.get_mut(&dest) else { return };
        if let Some(op) = operation {
            self.pending.insert(op, (dest, bytes));
            return;
        }
        *spent = spent.saturating_sub(bytes.max(MIN_MESSAGE_COST) / REFILL_RATIO);
        if *spent == 0 {
            self.spent.remove(&dest);
        }
    }

    /// Records the completion of an operation.
    pub(super) fn operation_ended(&mut self, op: OpId, sent: bool) {
        if !self.pending.is_empty()
            && let Some((dest, bytes)) = self.pending.remove(&op).filter(|_| sent)
        {
            self.refill(dest, bytes, None);
        }
    }

    /// Drops the buckets of members that have left.
    #[cold]
    pub(super) fn install(&mut self, view: &View) {
        self.spent.retain(|dest, _| dest.is_none_or(|m| view.contains(m)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_half_is_reserved_for_messages_that_would_wait() {
        let mut allowance = BypassBuckets::default();
        assert!(allowance.take(None, ALLOWANCE / 2, || false));
        assert!(!allowance.take(None, 1, || false));
        assert!(allowance.take(None, ALLOWANCE / 2, || true));
        assert!(!allowance.take(None, 1, || true));
        assert!(allowance.take(Some(Uuid::new(1, 1)), 1, || false), "each has its own bucket");
    }

    #[test]
    fn only_messages_that_were_sent_refill_the_bucket() {
        let mut allowance = BypassBuckets::default();
        assert!(allowance.take(None, ALLOWANCE, || true));
        allowance.refill(None, 4_000, Some(OpId(1)));
        allowance.refill(None, 4_000, Some(OpId(2)));
        allowance.operation_ended(OpId(1), false);
        assert!(!allowance.take(None, 1, || true));
        allowance.operation_ended(OpId(2), true);
        assert!(!allowance.take(None, 1_001, || true));
        assert!(allowance.take(None, 1_000, || true));
    }
}
