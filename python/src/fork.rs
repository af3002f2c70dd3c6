//! Keeps a forked child away from the state of its parent, whose threads it lacks.

use pyo3::prelude::*;
use rgroups::fork_generation;

use crate::failure::Failure;

/// Releases the sockets and directory locks of the parent's members.
#[pyfunction]
pub(crate) fn after_fork() {
    rgroups::after_fork();
}

/// A value that only the process which created it can use or drop.
pub(crate) struct Owned<T> {
    generation: usize,
    /// `None` only during the drop.
    value: Option<T>,
}

impl<T> Owned<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { generation: fork_generation(), value: Some(value) }
    }

    pub(crate) fn is_inherited(&self) -> bool {
        self.generation != fork_generation()
    }

    pub(crate) fn get(&self) -> Result<&T, Failure> {
        match &self.value {
            Some(value) if !self.is_inherited() => Ok(value),
            _ => Err(Failure::new("ForkError", "this object belongs to the parent process")
                .with_hint("join in each worker, after it has forked")),
        }
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if self.is_inherited() {
            std::mem::forget(self.value.take());
        }
    }
}
