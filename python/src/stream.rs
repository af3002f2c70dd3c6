//! Streams of views, leaders and map events.

use std::pin::Pin;

use futures_util::StreamExt;
use pyo3::prelude::*;

use crate::failure::Failure;
use crate::fork::Owned;
use crate::operation::{Operation, Output};
use crate::reader::Reader;

type Items = Pin<Box<dyn futures_util::Stream<Item = Output> + Send>>;

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Stream(Owned<Reader<Items>>);

impl Stream {
    pub(crate) fn new<S: futures_util::Stream + Send + 'static>(
        stream: S,
        convert: impl FnMut(S::Item) -> Output + Send + 'static,
    ) -> Self {
        Self(Owned::new(Reader::new(Box::pin(stream.map(convert)))))
    }
}

#[pymethods]
impl Stream {
    fn next(&self) -> PyResult<Operation> {
        self.0.get()?.read(|mut items| {
            Operation::of_output(async move {
                let closed = || Failure::closed("the stream has ended");
                items.as_mut().ok_or_else(closed)?.next().await.ok_or_else(closed)
            })
        })
    }

    fn close(&self) {
        if let Ok(reader) = self.0.get() {
            reader.close();
        }
    }
}
