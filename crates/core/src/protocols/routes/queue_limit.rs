//! Keeps the transport's queue to a peer short, because no route can overtake what is in it.

use crate::Time;
use core::time::Duration;

/// The limit on a slow path, in bytes.
pub(super) const MIN_LIMIT: u64 = 64_000;
/// The least time over which the rate of the path is measured.
const PERIOD: Duration = Duration::from_millis(4);
/// The time that the path needs for a queue at the limit. A fixed limit would let a fast path run dry
/// between two turns.
const QUEUE_DELAY: Duration = Duration::from_millis(8);

#[derive(Debug)]
pub(super) struct QueueLimit {
    limit: u64,
    period_start: Time,
    /// The bytes that were unsent at `period_start`, and those that were released since.
    offered: u64,
}

impl Default for QueueLimit {
    fn default() -> Self {
        Self { limit: MIN_LIMIT, period_start: Time::ZERO, offered: 0 }
    }
}

impl QueueLimit {
    /// Returns the bytes that may be released while the transport holds `unsent` bytes for the peer.
    pub(super) fn room(&mut self, unsent: u64, now: Time) -> u64 {
        let elapsed = now.since(self.period_start);
        if elapsed >= PERIOD {
            let sent = u128::from(self.offered.saturating_sub(unsent));
            let limit = sent * QUEUE_DELAY.as_nanos() / elapsed.as_nanos();
            *self = Self { limit: MIN_LIMIT.max(limit as u64), period_start: now, offered: unsent };
        }
        self.limit.saturating_sub(unsent)
    }

    /// Returns the bytes that the path carries in a short time.
    pub(super) fn limit(&self) -> u64 {
        self.limit
    }

    pub(super) fn record_release(&mut self, bytes: u64) {
        self.offered += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the queue of a path every millisecond. Returns the bytes sent in the last one, and the longest
    /// queue.
    fn saturate(bytes_per_ms: u64) -> (u64, u64) {
        let mut limit = QueueLimit::default();
        let (mut unsent, mut sent, mut longest) = (0, 0, 0);
        for ms in 0..200 {
            let room = limit.room(unsent, Time::ZERO + Duration::from_millis(ms));
            limit.record_release(room);
            unsent += room;
            longest = unsent.max(longest);
            sent = unsent.min(bytes_per_ms);
            unsent -= sent;
        }
        (sent, longest)
    }

    #[test]
    fn queue_is_short_on_a_slow_path_and_fills_a_fast_one() {
        assert_eq!(saturate(1_000), (1_000, MIN_LIMIT));
        assert_eq!(saturate(1_000_000), (1_000_000, 8_000_000));
    }
}
