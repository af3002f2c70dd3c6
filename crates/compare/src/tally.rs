//! Counts operations, and collects their latencies.

use crate::clock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The results of a job, or the messages of a topic, since the last report.
pub(crate) struct Tally {
    successes: AtomicU64,
    failures: AtomicU64,
    /// In nanoseconds.
    latencies: Mutex<Vec<u64>>,
}

impl Tally {
    pub(crate) const fn new() -> Self {
        Self {
            successes: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            latencies: Mutex::new(Vec::new()),
        }
    }

    pub(crate) fn record(&self, is_success: bool) {
        let counter = if is_success { &self.successes } else { &self.failures };
        counter.fetch_add(1, Relaxed);
    }

    /// Records the time that has passed since `due`.
    pub(crate) fn record_latency(&self, due: u64) {
        let latency = clock::now() - due;
        self.latencies().push(latency);
    }

    /// Returns the number of successes.
    pub(crate) fn count(&self) -> u64 {
        self.successes.load(Relaxed)
    }

    /// Prints the answer to the command `id`, and starts again from zero.
    pub(crate) fn report(&self, id: u64) {
        let mut latencies = std::mem::take(&mut *self.latencies());
        latencies.sort_unstable();
        let last = latencies.len().saturating_sub(1);
        let [p50, p99, max] =
            [50, 99, 100].map(|percent| latencies.get(last * percent / 100).copied().unwrap_or(0));
        let successes = self.successes.swap(0, Relaxed);
        let failures = self.failures.swap(0, Relaxed);
        println!("{id} {successes} {failures} {p50} {p99} {max}");
    }

    fn latencies(&self) -> MutexGuard<'_, Vec<u64>> {
        self.latencies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
