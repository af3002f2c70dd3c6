//! Handlers that run one after the other, caller by caller.

use rgroups_core::Uuid;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

/// Of each caller, what tells that its last request is over.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<HashMap<Uuid, oneshot::Receiver<()>>>);

/// A place in the line of a caller. The next one has its turn when this is dropped.
pub(super) struct Turn {
    before: Option<oneshot::Receiver<()>>,
    _running: oneshot::Sender<()>,
}

impl Turns {
    pub(super) fn next(&self, caller: Uuid) -> Turn {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.retain(|_, over| over.try_recv() == Err(TryRecvError::Empty));
        let (running, over) = oneshot::channel();
        Turn { before: last.insert(caller, over), _running: running }
    }
}

impl Turn {
    pub(super) async fn wait(&mut self) {
        if let Some(before) = self.before.take() {
            // Nothing is ever sent: it ends by being dropped.
            let _ = before.await;
        }
    }
}
