//! Follows the cycles that the reply reserve cannot resolve.
//!
//! Such a cycle is a deadlock, unless one of its readers only pauses beside an unrelated sender. The two
//! cannot be told apart, so no send fails. In both cases the readers are stuck, and are treated like others
//! that are.

use crate::driver::app_tasks::task_id::TaskId;
use rgroups_core::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a cycle must last before it counts as a deadlock.
const CONFIRM_AFTER: Duration = Duration::from_secs(3);
/// The interval of the warnings about it.
const REPEAT_WARNING_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Deadlocks {
    /// Since when each task has been in a cycle with the reserve used up.
    since: BTreeMap<TaskId, Time>,
    next_warning: Time,
}

impl Deadlocks {
    /// Replaces the tasks that are in such a cycle. Returns one of them if a warning is due.
    pub(super) fn update(
        &mut self,
        now: Time,
        tasks: impl Iterator<Item = TaskId>,
    ) -> Option<TaskId> {
        let with_start = |task| (task, self.since.get(&task).copied().unwrap_or(now));
        self.since = tasks.map(with_start).collect();
        if now < self.next_warning {
            return None;
        }
        let task = self.confirmed(now).next()?;
        self.next_warning = now + REPEAT_WARNING_AFTER;
        Some(task)
    }

    /// Returns the tasks whose cycle has lasted.
    pub(super) fn confirmed(&self, now: Time) -> impl Iterator<Item = TaskId> {
        let lasting = self.since.iter().filter(move |(_, at)| now.since(**at) >= CONFIRM_AFTER);
        lasting.map(|(task, _)| *task)
    }
}
