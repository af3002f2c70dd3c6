//! Dispatches incoming requests to a channel's handlers.
//!
//! The RPC layer of the stack announces each request with a `Requested` notice, and is answered
//! with a `Respond` command.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rgroups_core::protocols::routes::{ReplyBacklog, hash_of};
use rgroups_core::services::rpc::{
    Abandoned, CallAnswer, Failure, Invocation, Reply, Requested, Respond, Serve, numbered_route,
};
use rgroups_core::wire::route::{Route, RouteKind};
use rgroups_core::wire::{Method, Value};
use rgroups_core::{AppEvent, Command, Notice, RouteEvent, ServiceRequest, Time, VecMap};
use tokio::sync::oneshot;

use super::dispatcher::Dispatcher;
use super::executor::Executor;
use super::method::Limits;
use super::values::MethodName;
use crate::channel::{Extension, Owner};
use crate::copier::COPY_BELOW;
use crate::driver::Service;
use crate::driver::command_queue::Request;
use crate::driver::delivery::Item;
use crate::driver::runtime::{Clock, Spawner};
use crate::driver::shared::Shared;
use crate::panic::CatchDrop;
use crate::{
    Address, Channel, ConfigError, ConnectError, Headers, MemberReport, NotReady, ObjectValue,
};

/// The context of a request, passed to its handler.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Caller {
    /// The calling member.
    pub source: Address,
    /// Whether the caller waits for a response.
    pub waits: bool,
    /// The headers of the call.
    pub headers: Headers,
    pub(super) until: Option<Time>,
    pub(super) clock: Clock,
    pub(super) channel: Channel,
}

impl Caller {
    /// Returns the time at which the caller stops waiting, or `None` if it sent no deadline. JGroups
    /// members and one-way calls never send one.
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
    pub(super) handlers: Vec<(MethodName, Arc<CatchDrop<Handler>>, Limits)>,
    pub(super) in_order: bool,
    /// Whether handlers start on the driver's thread.
    pub(super) inline: bool,
}

impl Extension for Registry {
    fn start(&self, owner: &Arc<Owner>, _seed: u64) -> Result<(), ConnectError> {
        let shared = &owner.shared;
        let executor = Arc::new(Executor::new(owner, self.inline, self.in_order));
        let mut service = Handlers {
            named: BTreeMap::new(),
            numbered: VecMap::new(),
            executor: Arc::clone(&executor),
            runtime_sentinel: None,
        };
        for (method, handler, limits) in &self.handlers {
            let start = |route| {
                Dispatcher::start(route, Arc::clone(handler), *limits, Arc::clone(&executor))
            };
            let replaced = match method {
                MethodName::Named(name) => {
                    service.named.insert(name.clone(), start(Route::new(RouteKind::Method, name)))
                }
                MethodName::Numbered(n) => service.numbered.insert(*n, start(numbered_route(*n))),
            };
            if replaced.is_some() {
                let problem = match method {
                    MethodName::Named(name) => format!("the RPC method {name:?} has two handlers"),
                    MethodName::Numbered(n) => format!("the RPC method {n} has two handlers"),
                };
                return Err(ConfigError::Stack(vec![problem]).into());
            }
        }
        if let Spawner::Runtime(_) = shared.tasks
            && !self.handlers.is_empty()
        {
            let (sender, receiver) = oneshot::channel();
            shared.tasks.spawn(Box::pin(async move {
                // Resolves when the member ends and drops the sender.
                let _ = receiver.await;
            }));
            service.runtime_sentinel = Some(sender);
        }
        shared.services.insert(Arc::new(service));
        Ok(())
    }

    /// Makes the member a worker. The join does not wait for this: a caller that learns it late misses nothing.
    fn joined(&self, channel: &Channel) {
        let shared = channel.shared();
        for (method, ..) in &self.handlers {
            if let MethodName::Named(name) = method
                && shared.has_direct_routes
            {
                let announcement = RouteEvent::Subscribe(Route::new(RouteKind::Method, name));
                shared.commands.push(Request::Command(Command::Route(announcement)));
            }
        }
    }
}

/// The methods of a running member.
#[derive(Debug)]
struct Handlers {
    named: BTreeMap<String, Arc<Dispatcher>>,
    numbered: VecMap<i16, Arc<Dispatcher>>,
    executor: Arc<Executor>,
    /// Closes when the application's runtime shuts down and drops the task that holds the receiver.
    runtime_sentinel: Option<oneshot::Sender<()>>,
}

pub(super) fn error(message: String) -> Failure {
    Failure::Error { class: None, message }
}

/// The class of the error of a request whose handler has not started, because its arguments have another type.
pub(super) const UNDECODABLE: &str = "rgroups.Undecodable";

pub(super) fn undecodable(why: &str) -> Failure {
    let message = format!("failed to decode the arguments: {why}");
    Failure::Error { class: Some(UNDECODABLE.to_owned()), message }
}

pub(super) fn is_undecodable(failure: &Failure) -> bool {
    matches!(failure, Failure::Error { class: Some(class), .. } if class == UNDECODABLE)
}

impl Handlers {
    fn find(&self, invocation: &Invocation) -> Option<&Arc<Dispatcher>> {
        match invocation {
            Invocation::Bytes { method, .. } => self.named.get(method),
            Invocation::Values(call) => match &call.method {
                Method::Named { name, .. } => self.named.get(name),
                Method::Numbered(number) => self.numbered.get(number),
            },
        }
    }
}

impl Service for Handlers {
    fn report(&self, _shared: &Shared, report: &mut MemberReport) {
        if self.runtime_sentinel.as_ref().is_some_and(oneshot::Sender::is_closed) {
            report.not_ready.push(NotReady::RuntimeShutDown);
        }
    }

    fn on_notice(&self, shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        if let Some(&Abandoned { request }) = notice.body.get() {
            self.executor.update(|scheduler, now| scheduler.abandon(request, now));
            return None;
        }
        if let Some(&ReplyBacklog { caller, method, is_full }) = notice.body.get() {
            let mut dispatchers = self.named.values().chain(self.numbered.values());
            if let Some(dispatcher) = dispatchers.find(|d| hash_of(d.inbox.route.key()) == method) {
                let index = dispatcher.index;
                self.executor.update(|scheduler, now| {
                    scheduler.set_replies_full(caller, index, is_full, now)
                });
            }
            return None;
        }
        let dispatcher = notice.body.get().and_then(|r: &Requested| self.find(&r.invocation));
        let Some(dispatcher) = dispatcher else { return Some(notice) };
        let mut requested: Requested = notice.body.take()?;
        // The job keeps a shutdown from ending between this check and the request's submission.
        let _job = shared.work.begin_request();
        if shared.work.is_draining() {
            let answer = CallAnswer::Failed(Failure::ShuttingDown);
            shared
                .commands
                .push(Request::Command(Respond { request: requested.request, answer }.detached()));
            return None;
        }
        if let Invocation::Bytes { args, .. } = &mut requested.invocation
            && (args.len() as u64) < COPY_BELOW
        {
            *args = Bytes::copy_from_slice(args);
        }
        dispatcher.inbox.push([Item::Request(requested)]);
        None
    }

    /// The stack takes operations only once it has a view.
    fn on_membership(&self, shared: &Shared, _event: &AppEvent) {
        let command = if shared.work.is_draining() { Serve::Drain } else { Serve::Start };
        shared.commands.push(Request::Command(command.detached()));
    }

    fn drain(&self) -> bool {
        self.executor.update(|scheduler, now| scheduler.drain(now));
        true
    }

    fn close(&self) {
        self.executor.update(|scheduler, now| scheduler.close(now));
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
