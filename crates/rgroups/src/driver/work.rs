//! Counts the application code that a shutdown waits for: RPC handlers, and jobs under a lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use crate::watch::Watch;

#[derive(Debug, Default)]
pub(crate) struct Work {
    running: AtomicUsize,
    draining: AtomicBool,
    /// Signals the start of the drain, and each job that ends during it.
    changed: Watch<()>,
}

/// A running job. Dropping it marks the job as finished.
#[derive(Debug)]
pub(crate) struct Job(Arc<Work>);

impl Work {
    pub(crate) fn begin(self: &Arc<Self>) -> Job {
        self.running.fetch_add(1, SeqCst);
        Job(Arc::clone(self))
    }

    pub(crate) fn running(&self) -> usize {
        self.running.load(SeqCst)
    }

    /// Returns whether new requests must be refused. Check this after [`Work::begin`].
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(SeqCst)
    }

    pub(crate) fn start_draining(&self) {
        self.changed.modify(|()| self.draining.store(true, SeqCst));
    }

    #[cfg(feature = "store")]
    pub(crate) async fn draining(&self) {
        self.changed.wait_for(|()| self.is_draining().then_some(())).await;
    }

    /// Waits, during a drain, until no job is running.
    pub(crate) async fn idle(&self) {
        self.changed.wait_for(|()| (self.running() == 0).then_some(())).await;
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
        if self.0.is_draining() {
            self.0.changed.modify(|()| ());
        }
    }
}
