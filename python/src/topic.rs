//! Publishing.

use std::sync::Arc;

use cbor2::Value;
use pyo3::prelude::*;
use rgroups::topic::TopicError;
use rgroups::{AckOptions, SyncOutcome};

use crate::address::addresses;
use crate::duration;
use crate::failure::Failure;
use crate::fork::Owned;
use crate::operation::{Operation, Output};
use crate::value::{HeaderMap, Plain, to_headers};

type Handle = Arc<rgroups::topic::Topic<Value>>;

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Topic(Owned<Handle>);

impl Topic {
    pub(crate) fn new(topic: rgroups::topic::Topic<Value>) -> Self {
        Self(Owned::new(Arc::new(topic)))
    }

    fn handle(&self, headers: HeaderMap) -> Result<Handle, Failure> {
        let topic = self.0.get()?;
        if headers.is_none() {
            return Ok(Arc::clone(topic));
        }
        Ok(Arc::new(topic.with_headers(to_headers(headers))))
    }
}

/// Returns the fields of `rgroups.Outcome`.
fn outcome_fields(outcome: SyncOutcome) -> Output {
    let problem = outcome.clone().require_all().err().map(|error| error.to_string());
    Output::new((
        addresses(outcome.acknowledged),
        addresses(outcome.not_subscribed),
        addresses(outcome.failed),
        addresses(outcome.left),
        addresses(outcome.missing),
        problem.is_none(),
        problem,
    ))
}

#[pymethods]
impl Topic {
    fn publish(&self, value: Plain, headers: HeaderMap) -> PyResult<Operation> {
        let topic = self.handle(headers)?;
        Ok(Operation::new(async move { topic.publish(&value.0).await }))
    }

    fn try_publish(&self, value: Plain, headers: HeaderMap) -> PyResult<bool> {
        match self.handle(headers)?.try_publish(&value.0) {
            Ok(()) => Ok(true),
            Err(TopicError::Full { .. }) => Ok(false),
            Err(error) => Err(Failure::from(error).into()),
        }
    }

    fn publish_and_wait(
        &self,
        value: Plain,
        headers: HeaderMap,
        timeout: f64,
    ) -> PyResult<Operation> {
        let topic = self.handle(headers)?;
        let options = AckOptions::default().with_timeout(duration("timeout", timeout)?);
        Ok(Operation::of_output(async move {
            Ok(outcome_fields(topic.publish_and_wait_with(&value.0, options).await?))
        }))
    }

    fn subscribers(&self) -> PyResult<Operation> {
        let subscribers = self.0.get()?.subscribers();
        Ok(Operation::infallible(async move { addresses(subscribers.await) }))
    }
}
