//! Limits the bytes of a TCP connection that wait in TLS and in the kernel, where nothing can
//! overtake them.
//!
//! A fixed limit would either delay urgent frames on a slow link, or let a fast one run dry between
//! two turns. The limit therefore follows the connection's rate.

use std::time::{Duration, Instant};

/// The time that the unsent bytes may take at the measured rate.
const TARGET_DELAY: Duration = Duration::from_millis(4);
/// The minimum duration of a measurement. It is a multiple of [`TARGET_DELAY`], so that the bytes
/// that only fill a raised limit cannot sustain it.
const SAMPLE_TIME: Duration = Duration::from_millis(16);

/// The limit of one connection.
#[derive(Debug)]
pub(super) struct UnsentLimit {
    bytes: usize,
    sample_start: Instant,
    /// The bytes written since `sample_start`.
    written: u64,
}

impl UnsentLimit {
    /// The initial and lowest limit, in bytes.
    pub(super) const MIN: usize = 32 << 10;
    /// The highest limit, in bytes. It is the default maximum of a send buffer on Linux.
    pub(super) const MAX: usize = 4 << 20;

    pub(super) fn new(now: Instant) -> Self {
        Self { bytes: Self::MIN, sample_start: now, written: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn record_write(&mut self, bytes: usize) {
        self.written += bytes as u64;
    }

    /// Returns whether an update can matter to a write of `queued` bytes. Light traffic thus does
    /// not read the clock.
    pub(super) fn needs_update(&self, queued: usize) -> bool {
        self.bytes > Self::MIN || queued > Self::MIN
    }

    /// Completes the measurement if it has lasted long enough. Returns whether the limit has changed.
    pub(super) fn update(&mut self, now: Instant) -> bool {
        let elapsed = now.saturating_duration_since(self.sample_start);
        if elapsed < SAMPLE_TIME {
            return false;
        }
        let target = self.written as f64 * TARGET_DELAY.div_duration_f64(elapsed);
        // Rounding saves a system call for each small change.
        let bytes = (target as usize).clamp(Self::MIN, Self::MAX).next_power_of_two();
        let has_changed = bytes != self.bytes;
        *self = Self { bytes, sample_start: now, written: 0 };
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_follows_the_rate() {
        let mut now = Instant::now();
        let mut limit = UnsentLimit::new(now);
        for (bytes_per_second, expected) in
            [(125_000_000, 512 << 10), (4_000_000_000, 4 << 20), (1_000_000, 32 << 10)]
        {
            limit.record_write(bytes_per_second);
            now += Duration::from_secs(1);
            assert!(limit.update(now));
            assert_eq!(limit.bytes(), expected);
        }
    }

    #[test]
    fn short_burst_does_not_raise_the_limit() {
        let start = Instant::now();
        let mut limit = UnsentLimit::new(start);
        limit.record_write(100_000);
        assert!(!limit.update(start + Duration::from_micros(50)));
        assert!(!limit.update(start + SAMPLE_TIME));
    }
}
