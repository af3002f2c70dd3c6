//! The RPC dispatcher and its builder.
//!
//! The *driver thread* runs the channel's event loop. Arguments are *typed* (encoded with serde),
//! raw bytes, or *JGroups values* (`ObjectValue`, the encoding that Java members understand).

use super::responses::{CallOptions, Responses, RpcError};
use super::service::{Caller, Executor, Handler, Handlers, bytes_of, reply_of, value_of};
use super::tasks::Task;
use super::values::{MethodName, ValueCall};
use crate::types::error::refusal;
use crate::{Address, Channel, ObjectValue};
use bytes::Bytes;
use rgroups_core::SendRefusal;
use rgroups_core::services::rpc::{Call, Invocation, MemberResponse, Reply};
use rgroups_core::wire::Method;
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;

/// Makes RPCs to other members and serves this member's handlers (JGroups `RpcDispatcher`).
///
/// Clones refer to the same dispatcher. Dropping the last one unregisters the handlers.
#[derive(Clone, Debug)]
pub struct Dispatcher {
    inner: Arc<Inner>,
}

impl From<Arc<Inner>> for Dispatcher {
    fn from(inner: Arc<Inner>) -> Self {
        Self { inner }
    }
}

#[derive(Debug)]
pub(super) struct Inner {
    channel: Channel,
    service: Arc<Handlers>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.channel.shared().services.remove(&self.service);
    }
}

/// The targets of an RPC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Targets {
    /// Every member of the view, including this one.
    #[default]
    All,
    /// The listed members.
    These(Vec<Address>),
}

impl From<Address> for Targets {
    fn from(member: Address) -> Self {
        Targets::These(vec![member])
    }
}

impl From<Vec<Address>> for Targets {
    fn from(members: Vec<Address>) -> Self {
        Targets::These(members)
    }
}

impl From<&[Address]> for Targets {
    fn from(members: &[Address]) -> Self {
        Targets::These(members.to_vec())
    }
}

/// Configures a [`Dispatcher`]. A later handler replaces an earlier one with the same name.
pub struct DispatcherBuilder {
    channel: Channel,
    handlers: HashMap<MethodName, Handler>,
    executor: Executor,
    threads: Option<usize>,
    in_order: bool,
}

impl fmt::Debug for DispatcherBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let handlers: Vec<&MethodName> = self.handlers.keys().collect();
        f.debug_struct("DispatcherBuilder").field("handlers", &handlers).finish_non_exhaustive()
    }
}

impl DispatcherBuilder {
    /// Registers a handler for `method` with typed arguments. Use a tuple for multiple arguments.
    ///
    /// If the handler returns `Err`, the caller receives its text in [`RpcError::Remote`]. A panic
    /// is reported as the same error and does not affect other requests.
    #[cfg(feature = "rpc")]
    #[must_use]
    pub fn handle<A, T, F, Fut>(self, method: &str, f: F) -> Self
    where
        A: serde::de::DeserializeOwned + Send + 'static,
        T: serde::Serialize,
        F: Fn(Caller, A) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<T, String>> + Send + 'static,
    {
        let handler = move |caller, args: Bytes| {
            // The arguments are decoded by the handler's task, not by the driver.
            let started = super::typed::read::<A>(&args).map(|args| f(caller, args));
            async move {
                let result = started
                    .map_err(|why| format!("failed to decode the arguments: {why}"))?
                    .await?;
                super::typed::write(&result)
                    .map_err(|why| format!("failed to encode the result: {why}"))
            }
        };
        self.handle_bytes(method, handler)
    }

    /// Registers a handler for `method` with a byte argument ([`Dispatcher::call_bytes`]). The
    /// empty name receives the requests of a JGroups `MessageDispatcher`.
    #[must_use]
    pub fn handle_bytes<F, Fut>(mut self, method: &str, f: F) -> Self
    where
        F: Fn(Caller, Bytes) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Bytes, String>> + Send + 'static,
    {
        let handler = Handler::Bytes(Box::new(move |caller, args| {
            let outcome = f(caller, args);
            Box::pin(async move { outcome.await.map(Reply::Bytes) })
        }));
        self.handlers.insert(method.into(), handler);
        self
    }

    /// Registers a handler for `method` with JGroups values as arguments, as sent by a JGroups
    /// `RpcDispatcher` or by [`Dispatcher::call_values`].
    ///
    /// A Java caller receives an `Err` as a `RuntimeException` with the same text. An argument that
    /// is not a JGroups value is passed as opaque bytes ([`ObjectValue::JavaSerialized`]).
    #[must_use]
    pub fn handle_values<F, Fut>(mut self, method: impl Into<MethodName>, f: F) -> Self
    where
        F: Fn(Caller, Vec<ObjectValue>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<ObjectValue, String>> + Send + 'static,
    {
        let handler = Handler::Values(Box::new(move |caller, args| {
            let outcome = f(caller, args);
            Box::pin(async move { outcome.await.map(reply_of) })
        }));
        self.handlers.insert(method.into(), handler);
        self
    }

    /// Runs handlers on a private tokio runtime with this many threads, for handlers that block.
    ///
    /// By default they run on the runtime in which [`build`](Self::build) is called. Outside a
    /// runtime the default is a private one with 4 threads.
    #[must_use]
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = Some(threads);
        self
    }

    /// Executes each caller's requests sequentially, in arrival order, as JGroups does.
    ///
    /// Requests from different callers, and those with [`Flags::OOB`](crate::Flags::OOB), still run
    /// concurrently. A nested RPC that may return to this member needs that flag. Otherwise it can
    /// queue behind the handler that awaits it, and deadlock until its deadline.
    #[must_use]
    pub fn in_order(mut self) -> Self {
        self.in_order = true;
        self
    }

    /// Starts handlers on the channel's driver thread.
    ///
    /// An RPC to a handler that never waits then takes about half the time, because no other thread
    /// is woken. Such handlers run sequentially, in request order. A handler that waits continues
    /// on the tokio runtime.
    ///
    /// Use this only for handlers that take microseconds. A handler that blocks or computes for a
    /// long time stalls the whole member, including its heartbeats.
    #[must_use]
    pub fn on_channel_thread(mut self) -> Self {
        self.executor = Executor::Channel;
        self
    }

    /// Runs handlers on a custom executor, as in `.spawn_with(|task| { tokio::spawn(task); })`.
    ///
    /// `spawn` is called on the channel's driver thread, so it must not block.
    #[must_use]
    pub fn spawn_with(mut self, spawn: impl Fn(Task) + Send + Sync + 'static) -> Self {
        self.executor = Executor::Custom(Box::new(spawn));
        self
    }

    /// Builds the dispatcher and starts serving requests. It replaces any earlier dispatcher of the
    /// channel.
    pub fn build(self) -> Dispatcher {
        let Self { channel, handlers, executor, threads, in_order } = self;
        let inner = Arc::new_cyclic(|inner| {
            let service =
                Arc::new(Handlers::new(handlers, executor, threads, in_order, inner.clone()));
            Inner { channel, service }
        });
        inner.channel.shared().services.insert(Arc::clone(&inner.service));
        Dispatcher { inner }
    }
}

impl Dispatcher {
    /// Returns a builder for a dispatcher on `channel`.
    pub fn builder(channel: &Channel) -> DispatcherBuilder {
        DispatcherBuilder {
            channel: channel.clone(),
            handlers: HashMap::new(),
            executor: Executor::Runtime,
            threads: None,
            in_order: false,
        }
    }

    /// Returns the dispatcher's channel.
    #[must_use]
    pub fn channel(&self) -> &Channel {
        &self.inner.channel
    }

    /// Calls `method` on one member and returns its result.
    ///
    /// # Errors
    /// Returns an [`RpcError`] if the request was not sent or the target returned no value of type
    /// `T`.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the RPC. A request that flow control has not admitted is
    /// withdrawn. A request that was already sent is still executed.
    #[cfg(feature = "rpc")]
    pub async fn call<A: serde::Serialize, T: serde::de::DeserializeOwned>(
        &self,
        to: Address,
        method: &str,
        args: A,
        options: CallOptions,
    ) -> Result<T, RpcError> {
        self.call_typed(to.into(), method, args, options).await?.into_only(to)
    }

    /// Calls `method` on every member of the view, including this one, except those in
    /// [`CallOptions::exclude`].
    ///
    /// # Errors
    /// Returns an [`RpcError`] if the request was not sent. Errors of individual targets are in the
    /// [`Responses`].
    ///
    /// # Cancel safety
    /// See [`Dispatcher::call`].
    #[cfg(feature = "rpc")]
    pub async fn call_all<A: serde::Serialize, T: serde::de::DeserializeOwned>(
        &self,
        method: &str,
        args: A,
        options: CallOptions,
    ) -> Result<Responses<T>, RpcError> {
        self.call_typed(Targets::All, method, args, options).await
    }

    /// Calls `method` on the given members.
    ///
    /// # Errors
    /// See [`Dispatcher::call_all`].
    ///
    /// # Cancel safety
    /// See [`Dispatcher::call`].
    #[cfg(feature = "rpc")]
    pub async fn call_some<A: serde::Serialize, T: serde::de::DeserializeOwned>(
        &self,
        to: &[Address],
        method: &str,
        args: A,
        options: CallOptions,
    ) -> Result<Responses<T>, RpcError> {
        self.call_typed(to.into(), method, args, options).await
    }

    #[cfg(feature = "rpc")]
    async fn call_typed<A: serde::Serialize, T: serde::de::DeserializeOwned>(
        &self,
        to: Targets,
        method: &str,
        args: A,
        options: CallOptions,
    ) -> Result<Responses<T>, RpcError> {
        let args = super::typed::write(&args).map_err(|why| RpcError::Encode { why })?;
        let invocation = Invocation::Bytes { method: method.to_owned(), args };
        let responses = invoke(self.channel(), to, invocation, options).await?;
        let read = |reply| super::typed::read::<T>(&bytes_of(reply)?);
        Ok(Responses::new(responses, method, read))
    }

    /// Calls `method` with raw bytes, in a format that the caller and the handler agree on.
    ///
    /// # Errors
    /// Returns an [`RpcError`] if the request was not sent. Errors of individual targets are in the
    /// [`Responses`].
    ///
    /// # Cancel safety
    /// Dropping the future cancels the RPC. A request that flow control has not admitted is
    /// withdrawn. A request that was already sent is still executed.
    pub async fn call_bytes(
        &self,
        to: impl Into<Targets>,
        method: &str,
        args: impl Into<Bytes>,
        options: CallOptions,
    ) -> Result<Responses<Bytes>, RpcError> {
        let invocation = Invocation::Bytes { method: method.to_owned(), args: args.into() };
        let responses = invoke(self.channel(), to.into(), invocation, options).await?;
        Ok(Responses::new(responses, method, bytes_of))
    }

    /// Calls a method with JGroups values as arguments.
    ///
    /// The targets can be JGroups members with an `RpcDispatcher`, and rgroups members that
    /// registered the method with [`DispatcherBuilder::handle_values`].
    ///
    /// # Errors
    /// See [`Dispatcher::call_bytes`].
    ///
    /// # Cancel safety
    /// See [`Dispatcher::call_bytes`].
    pub async fn call_values(
        &self,
        to: impl Into<Targets>,
        call: ValueCall,
        options: CallOptions,
    ) -> Result<Responses<ObjectValue>, RpcError> {
        let call = call.into_wire();
        let method = match &call.method {
            Method::Named { name, .. } => name.clone(),
            Method::Numbered(number) => format!("number {number}"),
        };
        let responses =
            invoke(self.channel(), to.into(), Invocation::Values(call), options).await?;
        Ok(Responses::new(responses, &method, |reply| Ok(value_of(reply))))
    }
}

/// Makes an RPC, and returns one response per target.
pub(crate) async fn invoke(
    channel: &Channel,
    to: Targets,
    invocation: Invocation,
    options: CallOptions,
) -> Result<Vec<MemberResponse>, RpcError> {
    let writable = match &invocation {
        Invocation::Bytes { method, .. } => rgroups_core::wire::check_name(method),
        Invocation::Values(call) => call.check(),
    };
    writable.map_err(|why| RpcError::Encode { why: why.to_string() })?;
    let CallOptions { wait, timeout, flags, exclude, filter } = options;
    let filter = filter.map(|f| f.0);
    let to = match to {
        Targets::These(members) => Some(members.into_iter().map(|m| m.0).collect()),
        Targets::All if exclude.is_empty() => None,
        Targets::All => {
            let view = channel.view();
            let called = view.members().iter().filter(|m| !exclude.contains(m));
            Some(called.map(|m| m.0).collect())
        }
    };
    let call = Call { to, invocation, wait, flags, filter };
    match channel.perform(channel.shared().commands.next_op(), call, Some(timeout)).await {
        Ok(outcome) => Ok(outcome.responses),
        Err(SendRefusal::TooManyCalls { limit }) => Err(RpcError::TooManyCalls { limit }),
        Err(why) => Err(refusal(why).into()),
    }
}
