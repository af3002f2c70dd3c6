//! Detects that many members multicast the same kind of message.
//!
//! If each of n members multicasts, the group processes n² packets. The resulting delays make the
//! members repeat their messages, which sustains the overload. A member that sees such a *storm*
//! therefore suppresses its own multicasts, as in Trickle (RFC 6206).

use crate::Time;
use core::time::Duration;

/// The number of messages within [`WINDOW`] that make a storm.
const THRESHOLD: u32 = 24;
const WINDOW: Duration = Duration::from_secs(1);
/// How long a storm is assumed to last. Suppression hides whether its cause persists.
const DURATION: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct StormDetector {
    window_end: Time,
    count: u32,
    storm_end: Time,
}

impl StormDetector {
    /// Counts a received message.
    pub(super) fn record(&mut self, now: Time) {
        if now >= self.window_end {
            self.window_end = now + WINDOW;
            self.count = 0;
        }
        self.count = self.count.saturating_add(1);
        if self.count >= THRESHOLD {
            self.storm_end = now + DURATION;
        }
    }

    pub(super) fn is_active(&self, now: Time) -> bool {
        now < self.storm_end
    }
}
