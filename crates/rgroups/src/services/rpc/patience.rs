//! Estimates how long callers wait before they cancel, if they have a shorter timeout of their own.

use std::time::Duration;

use rgroups_core::Time;

use super::queue::Deadline;

/// The longest wait among `SAMPLES` cancelled requests.
///
/// Only the first request of a queue is a sample, and only one between two starts. Neither a cancelled
/// batch nor a few impatient callers behind a burst can thus shorten the deadlines of others.
#[derive(Debug, Default)]
pub(super) struct Patience<const SAMPLES: u32> {
    estimate: Option<Duration>,
    /// The number of samples for the next estimate, the longest of them, and the time of the last.
    samples: u32,
    longest: Duration,
    last_sample: Option<Time>,
}

impl<const SAMPLES: u32> Patience<SAMPLES> {
    /// Records the cancellation of the first request of a queue, which last started one at `last_start`.
    pub(super) fn record(&mut self, cancelled: Deadline, last_start: Time, now: Time) {
        if self.last_sample.is_some_and(|at| at >= last_start) {
            return;
        }
        self.last_sample = Some(now);
        self.longest = self.longest.max(now.since(cancelled.start()));
        self.samples += 1;
        if self.samples == SAMPLES {
            self.samples = 0;
            self.estimate = Some(std::mem::take(&mut self.longest));
        }
    }

    /// Returns the deadline at which a caller is expected to give up.
    pub(super) fn shorten(&self, deadline: Deadline) -> Deadline {
        match self.estimate {
            Some(timeout) if timeout < deadline.timeout => {
                Deadline { at: deadline.start() + timeout, timeout }
            }
            _ => deadline,
        }
    }
}
