//! Sequential execution of each caller's requests.

use rgroups_core::Uuid;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

/// For each caller, a signal that fires when its most recent request completes.
#[derive(Debug, Default)]
pub(super) struct CallerQueues(Mutex<HashMap<Uuid, oneshot::Receiver<()>>>);

/// A position in a caller's queue. Dropping it lets the next request run.
pub(super) struct Ticket {
    previous: Option<oneshot::Receiver<()>>,
    _running: oneshot::Sender<()>,
}

impl CallerQueues {
    /// Appends a request to the queue of `caller`.
    pub(super) fn next(&self, caller: Uuid) -> Ticket {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.retain(|_, done| done.try_recv() == Err(TryRecvError::Empty));
        let (running, done) = oneshot::channel();
        Ticket { previous: last.insert(caller, done), _running: running }
    }
}

impl Ticket {
    /// Waits until the caller's previous request has completed.
    pub(super) async fn wait(&mut self) {
        if let Some(previous) = self.previous.take() {
            // No value is ever sent: the previous ticket signals by dropping its sender.
            let _ = previous.await;
        }
    }
}
