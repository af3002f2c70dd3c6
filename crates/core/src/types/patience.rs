//! Estimates how long callers wait before they cancel, if they have a shorter timeout of their own.

use super::deadline::Deadline;
use crate::Time;
use core::time::Duration;

/// The longest wait among `SAMPLES` cancelled requests.
///
/// Only the first request of a queue is a sample, and only one between two starts. Neither a cancelled
/// batch nor a few impatient callers behind a burst can thus shorten the deadlines of others.
#[derive(Debug, Default)]
pub struct Patience<const SAMPLES: u32> {
    estimate: Option<Duration>,
    /// The number of samples for the next estimate, the longest of them, and the time of the last.
    samples: u32,
    longest: Duration,
    last_sample: Option<Time>,
}

impl<const SAMPLES: u32> Patience<SAMPLES> {
    /// Records the cancellation of the first request of a queue, which last started one at `last_start`.
    pub fn record(&mut self, cancelled: Deadline, last_start: Time, now: Time) {
        if self.last_sample.is_some_and(|at| at >= last_start) {
            return;
        }
        self.last_sample = Some(now);
        self.longest = self.longest.max(now.since(cancelled.start()));
        self.samples += 1;
        if self.samples == SAMPLES {
            self.samples = 0;
            self.estimate = Some(core::mem::take(&mut self.longest));
        }
    }

    /// Returns the deadline at which a caller is expected to give up.
    #[must_use]
    pub fn shorten(&self, deadline: Deadline) -> Deadline {
        match self.estimate {
            Some(timeout) if timeout < deadline.timeout => {
                Deadline { at: deadline.start() + timeout, timeout }
            }
            _ => deadline,
        }
    }
}
