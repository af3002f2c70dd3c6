//! Dispatches incoming requests to a channel's handlers.
//!
//! The *driver* is the member's event loop. The RPC layer of the stack announces each request with
//! a `Requested` notice (an unsolicited notification), and is answered with a `Respond` command;
//! `detached` submits it without waiting for a result. Arguments are either bytes, which also carry
//! typed (serde) arguments, or *JGroups values*, the encoding that Java members understand.

use super::dispatcher::{Dispatcher, Inner};
use super::ordering::CallerQueues;
use super::tasks::{Task, Tasks};
use super::values::MethodName;
use crate::driver::Service;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::{Address, ObjectValue};
use bytes::Bytes;
use rgroups_core::services::rpc::{CallAnswer, Failure, Invocation, Reply, Requested, Respond};
use rgroups_core::wire::{Method, Value};
use rgroups_core::{Notice, ServiceRequest};
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The context of a request, passed to its handler.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Caller {
    /// The calling member.
    pub from: Address,
    /// The time at which the caller stops waiting, or `None` if it sent no deadline. JGroups
    /// members never send one.
    pub deadline: Option<Instant>,
    /// Whether the caller waits for a response.
    pub waits: bool,
    dispatcher: Weak<Inner>,
}

impl Caller {
    /// Returns the time until the caller's deadline, for use as the timeout of nested RPCs. Without
    /// a deadline, returns the default timeout of [`CallOptions`](super::CallOptions).
    #[must_use]
    pub fn remaining(&self) -> Duration {
        match self.deadline {
            Some(at) => at.saturating_duration_since(Instant::now()),
            None => super::CallOptions::default().timeout,
        }
    }

    /// Returns the handler's dispatcher for nested RPCs, or `None` if it has been dropped.
    ///
    /// Prefer this to capturing a clone of the dispatcher in the handler, which keeps the member in
    /// the group until the channel is closed.
    #[must_use]
    pub fn dispatcher(&self) -> Option<Dispatcher> {
        self.dispatcher.upgrade().map(Dispatcher::from)
    }
}

/// The future that a handler returns.
type Outcome = Pin<Box<dyn Future<Output = Result<Reply, String>> + Send>>;
type BytesHandler = Box<dyn Fn(Caller, Bytes) -> Outcome + Send + Sync>;
type ValuesHandler = Box<dyn Fn(Caller, Vec<ObjectValue>) -> Outcome + Send + Sync>;
/// Spawns a handler's task.
type Spawn = Box<dyn Fn(Task) + Send + Sync>;

/// The executor on which handlers run.
pub(super) enum Executor {
    /// On a tokio runtime.
    Runtime,
    /// On the driver thread, until the handler first waits.
    Channel,
    /// On a custom executor.
    Custom(Spawn),
}

pub(super) enum Handler {
    Bytes(BytesHandler),
    Values(ValuesHandler),
}

/// All handlers of a channel.
pub(super) struct Handlers {
    handlers: HashMap<MethodName, Arc<Handler>>,
    spawn: Spawn,
    /// The per-caller queues, if requests are executed in order.
    queues: Option<CallerQueues>,
    dispatcher: Weak<Inner>,
}

impl fmt::Debug for Handlers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handlers").field("handlers", &self.handlers.len()).finish_non_exhaustive()
    }
}

/// Ensures that a request gets a response, even if its handler panics or is cancelled.
struct ResponseGuard {
    shared: Arc<Shared>,
    request: u64,
    responded: bool,
}

impl ResponseGuard {
    fn respond(&mut self, answer: CallAnswer) {
        self.responded = true;
        send_response(&self.shared, self.request, answer);
    }
}

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        if !self.responded {
            self.respond(failed("the handler panicked or was cancelled before it responded"));
        }
    }
}

/// Passes a response to the driver. It is discarded if the driver has stopped.
fn send_response(shared: &Shared, request: u64, answer: CallAnswer) {
    shared.commands.push(Request::Command(Respond { request, answer }.detached()));
}

fn failed(message: &str) -> CallAnswer {
    CallAnswer::Failed(Failure::Error { class: None, message: message.to_owned() })
}

impl Handlers {
    pub(super) fn new(
        handlers: HashMap<MethodName, Handler>,
        executor: Executor,
        threads: Option<usize>,
        in_order: bool,
        dispatcher: Weak<Inner>,
    ) -> Self {
        let handlers = handlers.into_iter().map(|(name, h)| (name, Arc::new(h))).collect();
        let tasks = Tasks::new(threads);
        let spawn: Spawn = match executor {
            Executor::Runtime => Box::new(move |task| tasks.spawn(task)),
            Executor::Channel => Box::new(move |task| tasks.start_inline(task)),
            Executor::Custom(spawn) => spawn,
        };
        Self { handlers, spawn, queues: in_order.then(CallerQueues::default), dispatcher }
    }

    /// Spawns the handler for a request. This runs on the driver, so it must not block.
    fn accept(&self, shared: &Arc<Shared>, requested: Requested) {
        let Requested { request, from, invocation, until, awaited, oob } = requested;
        let name = match &invocation {
            Invocation::Bytes { method, .. } => MethodName::Named(method.clone()),
            Invocation::Values(call) => match &call.method {
                Method::Named { name, .. } => MethodName::Named(name.clone()),
                Method::Numbered(number) => MethodName::Numbered(*number),
            },
        };
        let Some(handler) = self.handlers.get(&name).cloned() else {
            return send_response(shared, request, CallAnswer::NoSuchMethod);
        };
        let caller = Caller {
            from: Address(from),
            deadline: until.map(|at| shared.clock.instant(at)),
            waits: awaited,
            dispatcher: self.dispatcher.clone(),
        };
        let mut guard = ResponseGuard { shared: Arc::clone(shared), request, responded: false };
        let mut ticket = self.queues.as_ref().filter(|_| !oob).map(|queues| queues.next(from));
        (self.spawn)(Box::pin(async move {
            if let Some(ticket) = &mut ticket {
                ticket.wait().await;
            }
            let outcome = match (&*handler, invocation) {
                (Handler::Bytes(h), Invocation::Bytes { args, .. }) => h(caller, args).await,
                (Handler::Values(h), Invocation::Values(call)) => {
                    h(caller, call.args.into_iter().map(ObjectValue::from_value).collect()).await
                }
                (Handler::Bytes(_), Invocation::Values(_)) => {
                    Err("this method takes typed arguments, not JGroups values".to_owned())
                }
                (Handler::Values(_), Invocation::Bytes { .. }) => {
                    Err("this method takes JGroups values, not typed arguments".to_owned())
                }
            };
            guard.respond(match outcome {
                Ok(reply) => CallAnswer::Done(reply),
                Err(message) => failed(&message),
            });
        }));
    }
}

impl Service for Handlers {
    fn on_notice(&self, shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        if notice.body.get::<Requested>().is_none() {
            return Some(notice);
        }
        self.accept(shared, notice.body.take()?);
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
