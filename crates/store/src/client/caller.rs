//! The client's link to a task that waits for an operation.

use std::sync::{Arc, Mutex};

use rgroups_wire::Uuid;
use tokio::sync::oneshot;

use crate::{Failure, Status, Time, lock};

/// An operation's caller.
#[derive(Debug)]
pub(crate) struct Caller<T> {
    pub(crate) reply: oneshot::Sender<Result<T, Failure>>,
    pub(crate) deadline: Option<Time>,
    pub(crate) stage: SharedStage,
}

impl<T> Caller<T> {
    pub(super) fn complete(self, result: Result<T, Failure>) {
        let _ = self.reply.send(result);
    }
}

/// How far an operation has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// It has had no effect that outlasts the caller's wait.
    #[default]
    Pending,
    /// It was last sent to this leader.
    Sent(Uuid),
    /// The voters have queued the request for a lock.
    Queued,
    /// The caller has stopped waiting.
    Abandoned,
}

/// Lets a caller time out while the store's thread is busy, and still know whether its operation may
/// be applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedStage(Arc<Mutex<Stage>>);

impl SharedStage {
    /// Enters `next`. Returns false if the operation has been abandoned.
    pub(super) fn advance(&self, next: Stage) -> bool {
        let mut stage = lock(&self.0);
        if *stage == Stage::Abandoned {
            return false;
        }
        *stage = next;
        true
    }

    /// Keeps the operation from being sent, and returns the failure that describes its timeout.
    pub(crate) fn abandon(&self, status: Status) -> Failure {
        let status = Box::new(status);
        match std::mem::replace(&mut *lock(&self.0), Stage::Abandoned) {
            Stage::Pending | Stage::Abandoned => Failure::Unavailable(status),
            Stage::Sent(leader) => Failure::TimedOut { leader, status },
            Stage::Queued => Failure::NotGranted,
        }
    }
}
