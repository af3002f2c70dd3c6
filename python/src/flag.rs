//! An event that any thread, event loop or Rust task can wait for.

use pyo3::prelude::*;
use tokio::sync::watch;

use crate::failure::Failure;
use crate::fork::Owned;
use crate::operation::Operation;

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Flag(Owned<watch::Sender<bool>>);

impl Flag {
    /// Returns a future that completes once the flag is set.
    pub(crate) fn raised(&self) -> Result<impl Future<Output = ()> + Send + use<>, Failure> {
        let sender = self.0.get()?.clone();
        Ok(async move {
            // The future keeps a sender, so this cannot fail.
            let _ = sender.subscribe().wait_for(|is_set| *is_set).await;
        })
    }
}

#[pymethods]
impl Flag {
    #[new]
    fn new() -> Self {
        Self(Owned::new(watch::Sender::new(false)))
    }

    fn set(&self) -> PyResult<()> {
        self.0.get()?.send_replace(true);
        Ok(())
    }

    fn wait(&self) -> PyResult<Operation> {
        Ok(Operation::infallible(self.raised()?))
    }
}
