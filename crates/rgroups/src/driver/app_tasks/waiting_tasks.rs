//! Records which tasks wait in an operation, for questions that the driver cannot answer in time.

use crate::driver::app_tasks::task_id::TaskId;
use rgroups_core::OpId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The number of buckets into which tasks are hashed.
const BUCKETS: usize = 32;

/// An operation for which a task waits, or has waited.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) op: OpId,
    is_cancelled: AtomicBool,
}

impl Waiting {
    /// Returns an operation that was not cancelled.
    pub(in crate::driver) fn new(op: OpId) -> Self {
        Self { op, is_cancelled: false.into() }
    }

    /// Returns whether the operation's future was dropped before it completed.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }
}

/// The operations of one kind that are in progress, with their tasks.
#[derive(Debug, Default)]
pub(crate) struct WaitingTasks {
    operations: Mutex<BTreeMap<(TaskId, OpId), Arc<Waiting>>>,
    /// The number of operations in each bucket, so that most tasks without one take no lock.
    counts: [AtomicU32; BUCKETS],
}

impl WaitingTasks {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(TaskId, OpId), Arc<Waiting>>> {
        self.operations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn count_of(&self, task: TaskId) -> &AtomicU32 {
        &self.counts[task.0 as usize % BUCKETS]
    }

    /// Records that the current task waits for `op`.
    pub(crate) fn begin(&self, op: OpId) -> WaitGuard<'_> {
        let task = TaskId::current();
        let waiting = Arc::new(Waiting::new(op));
        self.lock().insert((task, op), Arc::clone(&waiting));
        self.count_of(task).fetch_add(1, Relaxed);
        WaitGuard { tasks: self, task, waiting, is_complete: false }
    }

    pub(in crate::driver) fn tasks(&self) -> Vec<TaskId> {
        self.lock().keys().map(|(task, _)| *task).collect()
    }

    /// Returns the newest operation of `task`, which must be the current one.
    #[inline]
    pub(in crate::driver) fn newest_of(&self, task: TaskId) -> Option<Arc<Waiting>> {
        if self.count_of(task).load(Relaxed) == 0 {
            return None;
        }
        self.look_up(task)
    }

    #[inline(never)]
    fn look_up(&self, task: TaskId) -> Option<Arc<Waiting>> {
        let operations = self.lock();
        let (_, newest) = operations.range((task, OpId(0))..=(task, OpId(u64::MAX))).next_back()?;
        Some(Arc::clone(newest))
    }
}

/// Ends the wait when it is dropped.
#[derive(Debug)]
pub(crate) struct WaitGuard<'a> {
    tasks: &'a WaitingTasks,
    task: TaskId,
    waiting: Arc<Waiting>,
    is_complete: bool,
}

impl WaitGuard<'_> {
    /// Ends the wait of an operation that has its result.
    pub(crate) fn complete(mut self) {
        self.is_complete = true;
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.waiting.is_cancelled.store(!self.is_complete, Relaxed);
        self.tasks.lock().remove(&(self.task, self.waiting.op));
        self.tasks.count_of(self.task).fetch_sub(1, Relaxed);
    }
}
