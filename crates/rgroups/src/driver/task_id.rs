//! Identifies the running task, so that a blocked send can be traced to the stream that its task
//! reads.

use std::cell::Cell;
use std::hash::{Hash, Hasher};

thread_local! {
    /// The id that [`TaskId::enter`] has set.
    static ENTERED: Cell<Option<TaskId>> = const { Cell::new(None) };
}

/// A tokio task, a thread outside any task, or all handlers of one RPC method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskId(pub(super) u64);

impl TaskId {
    #[inline]
    pub(crate) fn current() -> Self {
        ENTERED.with(|entered| match (entered.get(), tokio::task::try_id()) {
            (Some(id), _) => id,
            (None, Some(task)) => {
                let mut number = Number(0);
                task.hash(&mut number);
                Self(number.0)
            }
            (None, None) => Self::of(entered),
        })
    }

    /// Returns an id that is unique while `value` stays in place.
    pub(crate) fn of<T>(value: &T) -> Self {
        // tokio counts its tasks from 1, and never reaches the top bit.
        Self(std::ptr::from_ref(value).addr() as u64 | 1 << 63)
    }

    /// Makes this the current id while `run` runs.
    pub(crate) fn enter<R>(self, run: impl FnOnce() -> R) -> R {
        struct Restore(Option<TaskId>);

        impl Drop for Restore {
            fn drop(&mut self) {
                ENTERED.set(self.0);
            }
        }

        let _restore = Restore(ENTERED.replace(Some(self)));
        run()
    }
}

/// Extracts the number of a tokio task id, which has no accessor.
struct Number(u64);

impl Hasher for Number {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |sum, byte| sum.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 ^= number;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
