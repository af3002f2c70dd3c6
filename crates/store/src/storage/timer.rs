//! Measures how long the disk takes to make a batch of writes durable.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::lock;

/// Times the batches of one replica. Clones share the measurement.
#[derive(Clone, Debug, Default)]
pub(crate) struct SyncTimer(Arc<Mutex<Times>>);

#[derive(Debug, Default)]
struct Times {
    /// The start of the batch in progress.
    started: Option<Instant>,
    /// The end of the last batch.
    finished: Option<Instant>,
    /// The duration of the last batch.
    last: Duration,
}

/// Ends the measurement of a batch when it is dropped.
pub(super) struct Measurement<'a>(&'a SyncTimer);

impl Drop for Measurement<'_> {
    fn drop(&mut self) {
        let mut times = lock(&self.0.0);
        times.last = times.started.take().map_or(Duration::ZERO, |at| at.elapsed());
        times.finished = Some(Instant::now());
    }
}

impl SyncTimer {
    pub(super) fn start(&self) -> Measurement<'_> {
        lock(&self.0).started = Some(Instant::now());
        Measurement(self)
    }

    /// Returns the *sync time*: the duration of the last batch, or the age of the one in progress if
    /// that is longer. It is zero without a data directory, and grows without bound on a hung disk.
    pub(crate) fn sync_time(&self) -> Duration {
        let times = lock(&self.0);
        times.started.map_or(times.last, |at| at.elapsed().max(times.last))
    }

    /// Returns the time since the last batch, or zero while one is in progress.
    pub(crate) fn idle_for(&self) -> Duration {
        let times = lock(&self.0);
        match times.started {
            Some(_) => Duration::ZERO,
            None => times.finished.map_or(Duration::MAX, |at| at.elapsed()),
        }
    }
}
