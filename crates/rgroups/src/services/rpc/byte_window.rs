//! How many bytes of requests a caller may have pending at one worker (docs/internals/sharing-work.md).
//!
//! If the link is the bottleneck, the worker refuses nothing, and requests would queue for the link until
//! each arrives too late. As in TCP Vegas, the time by which a call exceeds the fastest one measures that queue.

use std::time::Duration;

const INITIAL_SIZE: usize = 16_000_000;
const MIN_SIZE: usize = 256_000;
/// A worker returns no credit for running requests beyond this size anyway.
const MAX_SIZE: usize = 64_000_000;

#[derive(Debug)]
pub(super) struct ByteWindow {
    pending: usize,
    size: usize,
    fastest: Duration,
}

impl Default for ByteWindow {
    fn default() -> Self {
        Self { pending: 0, size: INITIAL_SIZE, fastest: Duration::MAX }
    }
}

impl ByteWindow {
    /// Returns whether another request may be sent, whatever its size.
    pub(super) fn has_room(&self) -> bool {
        self.pending < self.size
    }

    pub(super) fn start(&mut self, bytes: usize) {
        self.pending += bytes;
    }

    pub(super) fn finish(&mut self, bytes: usize) {
        self.pending = self.pending.saturating_sub(bytes);
    }

    /// Records that a request of a call with this `timeout` has ended after `latency`.
    pub(super) fn adapt(&mut self, bytes: usize, latency: Duration, timeout: Duration) {
        // At the smallest window there is no queue to speak of, so the jobs themselves take this long.
        let is_unloaded = self.size == MIN_SIZE && self.pending <= MIN_SIZE;
        self.fastest = if is_unloaded { latency } else { self.fastest.min(latency) };
        let delay = latency - self.fastest;
        if delay > timeout / 4 {
            self.size = self.size.min(self.pending).max(MIN_SIZE);
        } else if delay < timeout / 8 {
            self.size = MAX_SIZE.min(self.size + bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_quick_call_does_not_throttle_slow_jobs_for_good() {
        const BYTES: usize = 1_000_000;
        let (mut window, timeout) = (ByteWindow::default(), Duration::from_secs(10));
        window.adapt(BYTES, Duration::from_millis(1), timeout);
        for _ in 0..100 {
            while window.has_room() {
                window.start(BYTES);
            }
            window.finish(BYTES);
            window.adapt(BYTES, Duration::from_secs(3), timeout);
        }
        assert!(window.size >= INITIAL_SIZE, "{window:?}");
    }
}
