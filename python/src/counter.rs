//! Counters.

use pyo3::prelude::*;

use crate::fork::Owned;
use crate::operation::Operation;

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Counter(Owned<rgroups::Counter>);

impl Counter {
    pub(crate) fn new(counter: rgroups::Counter) -> Self {
        Self(Owned::new(counter))
    }
}

#[pymethods]
impl Counter {
    fn get(&self) -> PyResult<Operation> {
        let counter = self.0.get()?.clone();
        Ok(Operation::new(async move { counter.get().await }))
    }

    fn set(&self, value: i64) -> PyResult<Operation> {
        let counter = self.0.get()?.clone();
        Ok(Operation::new(async move { counter.set(value).await }))
    }

    fn add(&self, delta: i64) -> PyResult<Operation> {
        let counter = self.0.get()?.clone();
        Ok(Operation::new(async move { counter.add(delta).await }))
    }

    fn compare_and_swap(&self, expected: i64, update: i64) -> PyResult<Operation> {
        let counter = self.0.get()?.clone();
        Ok(Operation::new(async move { counter.compare_and_swap(expected, update).await }))
    }

    fn create(&self) -> PyResult<Operation> {
        let counter = self.0.get()?.clone();
        Ok(Operation::new(async move { counter.create().await }))
    }

    fn delete(&self) -> PyResult<Operation> {
        let counter = self.0.get()?.clone();
        Ok(Operation::new(async move { counter.delete().await }))
    }
}
