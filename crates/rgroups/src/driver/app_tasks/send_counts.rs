//! Lets a task find out whether it has sent a message since an earlier point.

use crate::driver::app_tasks::task_id::TaskId;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// The number of buckets into which tasks are hashed.
const BUCKETS: usize = 64;

/// Counts the sends of each task, without a lock. A task can hide the sends of another in its bucket,
/// but they are never taken for each other.
#[derive(Debug)]
pub(crate) struct SendCounts([Bucket; BUCKETS]);

#[derive(Debug, Default)]
struct Bucket {
    last_sender: AtomicU64,
    count: AtomicU64,
}

/// A point in the sends of a task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendMark {
    task: TaskId,
    count: u64,
}

impl Default for SendCounts {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Bucket::default()))
    }
}

impl SendCounts {
    #[inline]
    fn bucket(&self, task: TaskId) -> &Bucket {
        // The low bits of an address are always 0.
        let hash = task.0 ^ (task.0 >> 12);
        &self.0[hash as usize % BUCKETS]
    }

    /// Counts a send of the current task. Calls must not overlap.
    #[inline]
    pub(in crate::driver) fn record(&self) {
        let task = TaskId::current();
        let bucket = self.bucket(task);
        bucket.last_sender.store(task.0, Relaxed);
        bucket.count.store(bucket.count.load(Relaxed) + 1, Release);
    }

    /// Returns the present point of `task`, which must be the current one.
    pub(in crate::driver) fn mark(&self, task: TaskId) -> SendMark {
        SendMark { task, count: self.bucket(task).count.load(Acquire) }
    }

    /// Returns whether `task`, which must be the current one, has certainly sent since `mark`.
    pub(in crate::driver) fn has_sent_since(&self, task: TaskId, mark: SendMark) -> bool {
        let bucket = self.bucket(task);
        mark.task == task
            && bucket.count.load(Acquire) != mark.count
            && bucket.last_sender.load(Relaxed) == task.0
    }
}
