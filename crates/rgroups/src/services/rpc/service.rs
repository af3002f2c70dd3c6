//! Dispatches incoming requests to a channel's handlers.
//!
//! The RPC layer of the stack announces each request with a `Requested` notice, and is answered
//! with a `Respond` command.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rgroups_core::services::rpc::{CallAnswer, Failure, Invocation, Reply, Requested, Respond};
use rgroups_core::wire::{Method, Value};
use rgroups_core::{Notice, ServiceRequest, Time};

use super::ordering::CallerQueues;
use super::values::MethodName;
use super::workers::Workers;
use crate::channel::{Extension, Owner};
use crate::driver::Service;
use crate::driver::command_queue::{self, Request};
use crate::driver::runtime::{Clock, Task};
use crate::driver::shared::Shared;
use crate::driver::work::Job;
use crate::{Address, Channel, ConfigError, ConnectError, ObjectValue};

/// The context of a request, passed to its handler.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Caller {
    /// The calling member.
    pub from: Address,
    /// Whether the caller waits for a response.
    pub waits: bool,
    until: Option<Time>,
    clock: Clock,
    channel: Channel,
}

impl Caller {
    /// Returns the time at which the caller stops waiting, or `None` if it sent no deadline. JGroups
    /// members never send one.
    pub fn deadline(&self) -> Option<Instant> {
        self.until.map(|at| self.clock.instant(at))
    }

    /// Returns the time until the caller's deadline, for use as the timeout of nested RPCs. Without
    /// a deadline, returns the default timeout of [`CallOptions`](super::CallOptions).
    pub fn remaining(&self) -> Duration {
        self.until.map_or(super::CallOptions::default().timeout, |at| at.since(self.clock.now()))
    }

    /// Returns the channel that received the request, for nested RPCs, maps and so on.
    pub fn channel(&self) -> &Channel {
        &self.channel
    }
}

/// The future that a handler returns.
type Outcome = Pin<Box<dyn Future<Output = Result<Reply, Failure>> + Send>>;

pub(super) enum Handler {
    Bytes(Box<dyn Fn(Caller, Bytes) -> Outcome + Send + Sync>),
    Values(Box<dyn Fn(Caller, Vec<ObjectValue>) -> Outcome + Send + Sync>),
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handler")
    }
}

/// The handlers that a builder has collected.
#[derive(Clone, Debug, Default)]
pub(super) struct Registry {
    pub(super) handlers: Vec<(MethodName, Arc<Handler>)>,
    pub(super) in_order: bool,
    /// Whether handlers start on the driver's thread.
    pub(super) inline: bool,
}

impl Extension for Registry {
    fn start(&self, owner: &Arc<Owner>) -> Result<(), ConnectError> {
        let (mut named, mut numbered) = (BTreeMap::new(), BTreeMap::new());
        for (method, handler) in &self.handlers {
            let replaced = match method {
                MethodName::Named(name) => named.insert(name.clone(), Arc::clone(handler)),
                MethodName::Numbered(n) => numbered.insert(*n, Arc::clone(handler)),
            };
            if replaced.is_some() {
                let problem = match method {
                    MethodName::Named(name) => format!("the RPC method {name:?} has two handlers"),
                    MethodName::Numbered(n) => format!("the RPC method {n} has two handlers"),
                };
                return Err(ConfigError::Stack(vec![problem]).into());
            }
        }
        let queues = self.in_order.then(CallerQueues::default);
        let service = Handlers {
            named,
            numbered,
            inline: self.inline,
            queues,
            workers: Workers::default(),
            owner: Arc::downgrade(owner),
        };
        owner.shared.services.insert(Arc::new(service));
        Ok(())
    }
}

/// The handlers of a running member.
#[derive(Debug)]
struct Handlers {
    named: BTreeMap<String, Arc<Handler>>,
    numbered: BTreeMap<i16, Arc<Handler>>,
    inline: bool,
    /// The per-caller queues, if requests are executed in order.
    queues: Option<CallerQueues>,
    workers: Workers,
    owner: Weak<Owner>,
}

/// Ensures that a request gets a response, even if its handler panics or is cancelled. The channel
/// keeps the member in the group, and the job delays a shutdown, until the response is queued.
struct Responder {
    channel: Channel,
    request: u64,
    answer: Option<CallAnswer>,
    _job: Job,
}

impl Drop for Responder {
    fn drop(&mut self) {
        let (shared, request) = (self.channel.shared(), self.request);
        let Some(answer) = self.answer.take() else {
            let cancelled = "the handler panicked or was cancelled before it responded";
            return respond(shared, request, CallAnswer::Failed(error(cancelled.into())));
        };
        // The handler has returned, so it holds no lock that a turn could need.
        let response = Request::Command(Respond { request, answer }.detached());
        shared.commands.push_as(response, command_queue::Caller::MayRunTurn);
    }
}

/// Passes a response to the driver. It is discarded if the driver has stopped.
#[cold]
fn respond(shared: &Shared, request: u64, answer: CallAnswer) {
    shared.commands.push(Request::Command(Respond { request, answer }.detached()));
}

pub(super) fn error(message: String) -> Failure {
    Failure::Error { class: None, message }
}

impl Handlers {
    fn find(&self, invocation: &Invocation) -> Option<Arc<Handler>> {
        let handler = match invocation {
            Invocation::Bytes { method, .. } => self.named.get(method),
            Invocation::Values(call) => match &call.method {
                Method::Named { name, .. } => self.named.get(name),
                Method::Numbered(number) => self.numbered.get(number),
            },
        };
        handler.cloned()
    }

    /// Starts the handler of a request. This runs on the driver, so it must not block.
    fn accept(&self, shared: &Shared, handler: Arc<Handler>, requested: Requested) {
        let Requested { request, from, invocation, until, awaited, oob } = requested;
        let job = shared.work.begin();
        let Some(owner) = self.owner.upgrade().filter(|_| !shared.work.is_draining()) else {
            return respond(shared, request, CallAnswer::Failed(Failure::ShuttingDown));
        };
        let (channel, clock) = (Channel::new(owner), shared.clock);
        let caller = Caller { from: Address(from), waits: awaited, until, clock, channel };
        let responder =
            Responder { channel: caller.channel.clone(), request, answer: None, _job: job };
        let mut ticket = self.queues.as_ref().filter(|_| !oob).map(|queues| queues.next(from));
        let task: Task = Box::pin(async move {
            let mut responder = responder;
            if let Some(ticket) = &mut ticket {
                ticket.wait().await;
            }
            let outcome = match (&*handler, invocation) {
                (Handler::Bytes(h), Invocation::Bytes { args, .. }) => h(caller, args).await,
                (Handler::Values(h), Invocation::Values(call)) => {
                    h(caller, call.args.into_iter().map(ObjectValue::from_value).collect()).await
                }
                (Handler::Bytes(_), Invocation::Values(_)) => {
                    Err(error("this method takes typed arguments, not JGroups values".into()))
                }
                (Handler::Values(_), Invocation::Bytes { .. }) => {
                    Err(error("this method takes JGroups values, not typed arguments".into()))
                }
            };
            responder.answer = Some(outcome.map_or_else(CallAnswer::Failed, CallAnswer::Done));
            drop(responder);
        });
        match self.inline {
            true => shared.tasks.start_inline(task),
            false => self.workers.run(task, &shared.tasks),
        }
    }
}

impl Service for Handlers {
    fn on_notice(&self, shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        let handler = notice.body.get().and_then(|r: &Requested| self.find(&r.invocation));
        let Some(handler) = handler else { return Some(notice) };
        self.accept(shared, handler, notice.body.take()?);
        None
    }
}

/// Converts a value into a reply.
pub(super) fn reply_of(value: ObjectValue) -> Reply {
    Reply::Value(value.into_value())
}

/// Converts a reply into a value.
pub(super) fn value_of(reply: Reply) -> ObjectValue {
    match reply {
        Reply::Bytes(bytes) => ObjectValue::ByteArray(bytes),
        Reply::Value(value) => ObjectValue::from_value(value),
    }
}

/// Extracts the bytes of a reply.
pub(super) fn bytes_of(reply: Reply) -> Result<Bytes, String> {
    match reply {
        Reply::Bytes(bytes) | Reply::Value(Value::Bytes(bytes)) => Ok(bytes),
        Reply::Value(_) => Err("expected bytes, found a JGroups value".to_owned()),
    }
}
