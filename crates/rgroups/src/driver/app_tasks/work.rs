//! Counts the application code that a shutdown waits for: RPC handlers, and jobs under a lock.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};

use crate::watch::Watch;

#[derive(Debug, Default)]
pub(crate) struct Work {
    running: AtomicUsize,
    /// The part of `running` that is RPC requests.
    requests: AtomicUsize,
    draining: AtomicBool,
    /// The first reason for which a job has reported that it could not finish.
    pub(crate) failure: OnceLock<String>,
    /// Signals the start of the drain, and each job that ends during it.
    changed: Watch<()>,
}

/// A running job. Dropping it marks the job as finished.
#[derive(Debug)]
pub(crate) struct Job {
    work: Arc<Work>,
    is_request: bool,
}

impl Work {
    pub(crate) fn begin(self: &Arc<Self>) -> Job {
        self.running.fetch_add(1, SeqCst);
        Job { work: Arc::clone(self), is_request: false }
    }

    /// Like [`Work::begin`], for an RPC request.
    pub(crate) fn begin_request(self: &Arc<Self>) -> Job {
        self.running.fetch_add(1, SeqCst);
        self.requests.fetch_add(1, SeqCst);
        Job { work: Arc::clone(self), is_request: true }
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

    pub(crate) async fn draining(&self) {
        self.changed.wait_for(|()| self.is_draining().then_some(())).await;
    }

    /// Waits until a drain has begun and all RPC requests have ended.
    #[cfg(feature = "store")]
    pub(crate) async fn requests_drained(&self) {
        let is_drained = || self.is_draining() && self.requests.load(SeqCst) == 0;
        self.changed.wait_for(|()| is_drained().then_some(())).await;
    }

    /// Waits, during a drain, until no job is running.
    pub(crate) async fn idle(&self) {
        self.changed.wait_for(|()| (self.running() == 0).then_some(())).await;
    }
}

impl Job {
    pub(crate) fn fail(self, reason: String) {
        self.work.failure.get_or_init(|| reason);
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if self.is_request {
            self.work.requests.fetch_sub(1, SeqCst);
        }
        self.work.running.fetch_sub(1, SeqCst);
        if self.work.is_draining() {
            self.work.changed.modify(|()| ());
        }
    }
}
