//! A stream that one task reads at a time, and that any task can close.

use std::sync::{Arc, Mutex};

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::sync::OwnedMutexGuard;

use crate::locked;
use crate::operation::{Canceller, Operation};

pub(crate) struct Reader<S> {
    /// `None` once it is closed. A pending read holds the lock.
    stream: Arc<tokio::sync::Mutex<Option<S>>>,
    read: Mutex<Canceller>,
}

fn busy() -> PyErr {
    PyRuntimeError::new_err("another task is already waiting for the next item")
}

impl<S> Reader<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream: Arc::new(Some(stream).into()), read: Mutex::default() }
    }

    /// Calls `action` unless the stream is closed. Fails if a read is pending.
    pub(crate) fn with<R>(&self, action: impl FnOnce(&mut S) -> R) -> PyResult<Option<R>> {
        Ok(self.stream.try_lock().map_err(|_| busy())?.as_mut().map(action))
    }

    /// Starts a read. Fails if another is pending.
    pub(crate) fn read(
        &self,
        start: impl FnOnce(OwnedMutexGuard<Option<S>>) -> Operation,
    ) -> PyResult<Operation> {
        let operation = start(Arc::clone(&self.stream).try_lock_owned().map_err(|_| busy())?);
        *locked(&self.read) = operation.canceller()?;
        Ok(operation)
    }

    /// Ends a pending read, and drops the stream.
    pub(crate) fn close(&self) {
        locked(&self.read).cancel();
        if let Ok(mut stream) = self.stream.try_lock() {
            *stream = None;
        }
    }
}
