//! The rate limit of `recv --rate`.

use std::time::Duration;
use tokio::time::Instant;

/// Maximum time by which the schedule may lag behind the clock. Shorter waits make up for a lag up
/// to this limit, such as that of a late timer.
const MAX_TIMER_DELAY: Duration = Duration::from_millis(100);

/// Spaces messages so that no more than a given number of bytes per second are consumed.
pub(super) struct RateLimiter {
    bytes_per_second: u64,
    /// The end of the previous wait.
    next: Option<Instant>,
}

impl RateLimiter {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, next: None }
    }

    /// Waits for as long as `bytes` take at this rate.
    pub(super) async fn wait(&mut self, bytes: usize) {
        let now = Instant::now();
        // Continue from the end of the previous wait, so that a late timer does not lower the rate.
        // Limit the lag, so that a pause of the sender is not followed by a burst above the rate.
        let start = self.next.map_or(now, |next| next.max(now - MAX_TIMER_DELAY));
        let next = start + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        self.next = Some(next);
        tokio::time::sleep_until(next).await;
    }
}
