//! The handle to a member, from which all other handles are made.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use rgroups::View;
use rgroups::rpc::{CallOptions, RoutedOptions};
use rgroups::topic::Overflow;
use tokio::sync::oneshot;

use crate::address::Address;
use crate::calls::{self, Method};
use crate::counter::Counter;
use crate::election::Election;
use crate::failure::Failure;
use crate::fork::Owned;
use crate::lock::{Lock, Target};
use crate::map::Map;
use crate::operation::{Operation, Output};
use crate::stream::Stream;
use crate::subscription::Subscription;
use crate::topic::Topic;
use crate::value::{HeaderMap, Plain, to_headers};
use crate::{duration, optional_duration, runtime};

/// The longest name of a topic, in bytes.
const MAX_TOPIC_NAME: usize = 255;

type MemberFields = (Address, String, BTreeMap<String, String>);

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Channel {
    channel: Owned<rgroups::Channel>,
    was_closed: AtomicBool,
}

impl Channel {
    pub(crate) fn new(channel: rgroups::Channel) -> Self {
        Self { channel: Owned::new(channel), was_closed: false.into() }
    }
}

fn view_fields(channel: &rgroups::Channel, view: &View) -> (u64, Vec<MemberFields>, bool) {
    let fields = |&member: &rgroups::Address| {
        let name = channel.name_of(member).unwrap_or_else(|| member.to_string());
        let metadata = view.metadata_of(member).map(|(key, value)| (key.into(), value.into()));
        (Address(member), name, metadata.collect())
    };
    (view.id().id, view.members().iter().map(fields).collect(), view.is_merge())
}

fn check_topic_name(name: &str) -> PyResult<()> {
    if name.len() <= MAX_TOPIC_NAME {
        return Ok(());
    }
    let length = name.len();
    let message = format!("the topic's name has {length} bytes: expected at most {MAX_TOPIC_NAME}");
    Err(PyValueError::new_err(message))
}

#[pymethods]
impl Channel {
    fn address(&self) -> PyResult<Address> {
        Ok(Address(self.channel.get()?.address()))
    }

    fn name(&self) -> PyResult<&str> {
        Ok(self.channel.get()?.name())
    }

    fn cluster(&self) -> PyResult<&str> {
        Ok(self.channel.get()?.cluster())
    }

    fn is_open(&self) -> bool {
        self.channel.get().is_ok_and(rgroups::Channel::is_open)
    }

    fn is_inherited(&self) -> bool {
        self.channel.is_inherited()
    }

    fn name_of(&self, member: Address) -> PyResult<Option<String>> {
        Ok(self.channel.get()?.name_of(member.0))
    }

    fn store_id(&self) -> PyResult<Option<String>> {
        let status = self.channel.get()?.store_status();
        Ok(status.and_then(|status| status.id).map(|id| id.to_string()))
    }

    fn view(&self) -> PyResult<(u64, Vec<MemberFields>, bool)> {
        let channel = self.channel.get()?;
        Ok(view_fields(channel, &channel.view()))
    }

    fn views(&self) -> PyResult<Stream> {
        let channel = self.channel.get()?.clone();
        Ok(Stream::new(channel.views(), move |view| Output::new(view_fields(&channel, &view))))
    }

    fn health(&self) -> PyResult<Operation> {
        let monitor = self.channel.get()?.monitor();
        Ok(Operation::infallible(async move {
            let health = monitor.health().await;
            let reasons: Vec<String> = health.not_ready().iter().map(ToString::to_string).collect();
            (health.is_live(), health.is_ready(), reasons)
        }))
    }

    fn metrics(&self) -> PyResult<Operation> {
        let monitor = self.channel.get()?.monitor();
        Ok(Operation::infallible(async move { monitor.metrics().await }))
    }

    fn topic(&self, name: &str, echo: bool) -> PyResult<Topic> {
        check_topic_name(name)?;
        Ok(Topic::new(self.channel.get()?.topic(name).with_echo(echo)))
    }

    fn subscribe(
        &self,
        name: String,
        is_prefix: bool,
        capacity: Option<usize>,
        cut_off: Option<f64>,
    ) -> PyResult<Operation> {
        check_topic_name(&name)?;
        let overflow = match (capacity, optional_duration("the timeout of CutOff", cut_off)?) {
            (Some(capacity), _) => Overflow::DropOldest(capacity),
            (None, Some(timeout)) => Overflow::CutOff(timeout),
            (None, None) => Overflow::Backpressure,
        };
        let channel = self.channel.get()?.clone();
        if !channel.is_open() {
            let message = format!("failed to subscribe to {name:?}: the channel is closed");
            return Err(Failure::closed(message).into());
        }
        Ok(Operation::infallible(async move {
            let subscription = if is_prefix {
                channel.subscribe_prefix(&name).await
            } else {
                channel.topic(&name).subscribe().await
            };
            Subscription::new(subscription.with_overflow(overflow))
        }))
    }

    /// Calls `member`, or else any member that serves the method.
    fn call(
        &self,
        member: Option<Address>,
        method: &Method,
        argument: Plain,
        timeout: f64,
        headers: HeaderMap,
    ) -> PyResult<Operation> {
        let (channel, method) = (self.channel.get()?.clone(), method.0);
        let (timeout, headers) = (duration("timeout", timeout)?, to_headers(headers));
        Ok(match member {
            Some(Address(member)) => Operation::new(async move {
                let options = CallOptions::default().with_timeout(timeout).with_headers(headers);
                calls::response(channel.call_with(member, method, &argument.0, options).await)
            }),
            None => Operation::new(async move {
                let options = RoutedOptions::default().with_timeout(timeout).with_headers(headers);
                calls::response(channel.call_any_with(method, &argument.0, options).await)
            }),
        })
    }

    fn call_many(
        &self,
        members: Option<Vec<Address>>,
        role: Option<String>,
        method: &Method,
        argument: Plain,
        wait_for: &str,
        timeout: f64,
        headers: HeaderMap,
    ) -> PyResult<Operation> {
        let (channel, method) = (self.channel.get()?.clone(), method.0);
        let targets = calls::targets(members, role)?;
        let options = CallOptions::default()
            .with_wait(calls::wait(wait_for)?)
            .with_timeout(duration("timeout", timeout)?)
            .with_headers(to_headers(headers));
        Ok(Operation::new(async move {
            channel.call_many(targets, method, &argument.0, options).await.map(calls::responses)
        }))
    }

    fn lock(&self, name: &str) -> PyResult<Lock> {
        let channel = self.channel.get()?;
        Ok(Lock::new(channel, Target::Lock(channel.lock(name))))
    }

    fn semaphore(&self, name: &str, permits: u32) -> PyResult<Lock> {
        let channel = self.channel.get()?;
        Ok(Lock::new(channel, Target::Semaphore(channel.semaphore(name, permits))))
    }

    fn election(&self, name: &str) -> PyResult<Election> {
        Ok(Election::new(self.channel.get()?, name))
    }

    fn counter(&self, name: &str, initial: i64, timeout: f64) -> PyResult<Counter> {
        let counter = self.channel.get()?.counter(name).initially(initial);
        Ok(Counter::new(counter.with_timeout(duration("timeout", timeout)?)))
    }

    fn map(&self, name: &str, timeout: f64) -> PyResult<Map> {
        Ok(Map::new(self.channel.get()?, name, duration("timeout", timeout)?))
    }

    /// Starts the shutdown, which continues if the operation is cancelled.
    fn close(&self, timeout: f64, task: u64) -> PyResult<Operation> {
        let (channel, timeout) = (self.channel.get()?.clone(), duration("timeout", timeout)?);
        let was_closed = self.was_closed.swap(true, Ordering::Relaxed);
        let (sender, result) = oneshot::channel();
        runtime::spawn_for(task, async move {
            let _ = sender.send(channel.shutdown(timeout).await);
        })?;
        Ok(Operation::new(async move {
            match result.await {
                Ok(result) if !was_closed => result.map_err(Failure::from),
                Ok(_) => Ok(()),
                Err(_) => Err(Failure::new("CloseError", "the shutdown panicked")),
            }
        }))
    }
}
