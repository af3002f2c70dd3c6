//! Keeps a forked child away from the state of its parent, whose threads it lacks.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use pyo3::prelude::*;

use crate::failure::Failure;

/// The number of forks between the process that imported the module and this one.
static DEPTH: AtomicUsize = AtomicUsize::new(0);

/// Counts every fork, including those of C code that does not run Python's hooks.
#[cfg(unix)]
#[expect(unsafe_code, reason = "std has no fork handlers")]
pub(crate) fn count_forks() -> std::io::Result<()> {
    extern "C" fn in_child() {
        DEPTH.fetch_add(1, Ordering::Relaxed);
    }

    // SAFETY: the handler is async-signal-safe, and Python never unloads a module.
    match unsafe { libc::pthread_atfork(None, None, Some(in_child)) } {
        0 => Ok(()),
        error => Err(std::io::Error::from_raw_os_error(error)),
    }
}

#[cfg(not(unix))]
pub(crate) fn count_forks() -> std::io::Result<()> {
    Ok(())
}

/// Releases the sockets and directory locks of the parent's members.
#[pyfunction]
pub(crate) fn after_fork() {
    rgroups::after_fork();
}

/// A value that only the process which created it can use or drop.
pub(crate) struct Owned<T> {
    depth: usize,
    /// `None` only during the drop.
    value: Option<T>,
}

impl<T> Owned<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { depth: DEPTH.load(Ordering::Relaxed), value: Some(value) }
    }

    pub(crate) fn is_inherited(&self) -> bool {
        self.depth != DEPTH.load(Ordering::Relaxed)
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

/// A lazy static that each process initializes anew. The first use in a process must hold the GIL,
/// so that no fork interrupts it.
pub(crate) struct PerProcess<T> {
    value: OnceLock<T>,
    of_child: OnceLock<Box<Self>>,
}

impl<T> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self { value: OnceLock::new(), of_child: OnceLock::new() }
    }

    /// Returns the cell of this process.
    pub(crate) fn cell(&self) -> &OnceLock<T> {
        let mut link = self;
        for _ in 0..DEPTH.load(Ordering::Relaxed) {
            link = link.of_child.get_or_init(|| Box::new(Self::new()));
        }
        &link.value
    }
}
