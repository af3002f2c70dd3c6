//! Records which tasks wait in an operation that the driver does not track.

use super::task_id::TaskId;
use rgroups_core::OpId;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The operations of one kind that are in progress, with their tasks.
#[derive(Debug, Default)]
pub(crate) struct WaitingTasks {
    operations: Mutex<BTreeSet<(TaskId, OpId)>>,
}

/// Ends the wait when it is dropped.
#[derive(Debug)]
pub(crate) struct WaitGuard<'a> {
    tasks: &'a WaitingTasks,
    key: (TaskId, OpId),
}

impl WaitingTasks {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<(TaskId, OpId)>> {
        self.operations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the current task waits for `op`.
    #[cfg_attr(not(feature = "store"), expect(dead_code))]
    pub(crate) fn begin(&self, op: OpId) -> WaitGuard<'_> {
        let key = (TaskId::current(), op);
        self.lock().insert(key);
        WaitGuard { tasks: self, key }
    }

    pub(super) fn tasks(&self) -> Vec<TaskId> {
        self.lock().iter().map(|(task, _)| *task).collect()
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.tasks.lock().remove(&self.key);
    }
}
