//! The builder's methods for registering RPC handlers.

use std::sync::Arc;

use bytes::Bytes;
use rgroups_core::services::rpc::{Failure, Reply};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::method::Limits;
use super::service::{Handler, Registry, error, reply_of, undecodable};
use super::{Caller, HandlerError, Method, MethodName};
use crate::codec::{self, Codec};
use crate::panic::CatchDrop;
use crate::{ChannelBuilder, ObjectValue};

/// Encodes the result of a typed handler.
fn encode_result<C: Codec, T: Serialize, E: Serialize>(
    result: Result<T, HandlerError<E>>,
) -> Result<Reply, Failure> {
    let unencodable = |why| error(format!("failed to encode the result: {why}"));
    match result {
        Ok(value) => codec::encode::<C, T>(&value).map(Reply::Bytes).map_err(unencodable),
        Err(HandlerError::Typed(e)) => {
            Err(codec::encode::<C, E>(&e).map_or_else(unencodable, Failure::Typed))
        }
        Err(HandlerError::InvalidArguments(why)) => Err(undecodable(&why)),
        Err(HandlerError::Unexpected(message)) => Err(error(message)),
    }
}

impl ChannelBuilder {
    fn register(self, method: MethodName, handler: Handler, limits: Limits) -> Self {
        self.extend(|registry: &mut Registry| {
            registry.handlers.push((method, Arc::new(CatchDrop::new(handler)), limits))
        })
    }

    /// Registers the handler of `method`. It is in place before any member can see this one.
    ///
    /// Each request runs in a task on the channel's [runtime](ChannelBuilder::runtime). A panic is
    /// reported to the caller as [`RpcError::Remote`](super::RpcError::Remote) and affects nothing
    /// else. Registering a name twice makes the join fail.
    pub fn serve<A, T, E, C, F>(
        self,
        method: Method<A, T, E, C>,
        handler: impl Fn(Caller, A) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned,
        T: Serialize,
        E: Serialize,
        C: Codec,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        self.serve_dynamic(method, move |caller, args| {
            let started = handler(caller, args);
            async move { started.await.map_err(HandlerError::Typed) }
        })
    }

    /// Like [`ChannelBuilder::serve`], for a handler that checks the type of its arguments itself, and that
    /// can fail without a panic. This suits handlers in another language; see also [`Method::from_name`].
    pub fn serve_dynamic<A, T, E, C, F>(
        self,
        method: Method<A, T, E, C>,
        handler: impl Fn(Caller, A) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned,
        T: Serialize,
        E: Serialize,
        C: Codec,
        F: Future<Output = Result<T, HandlerError<E>>> + Send + 'static,
    {
        let handler = Handler::Bytes(Box::new(move |caller, args| {
            let started = codec::decode::<C, A>(&args).map(|args| handler(caller, args));
            Box::pin(async move {
                let started = started.map_err(|why| undecodable(&why))?;
                encode_result::<C, T, E>(started.await)
            })
        }));
        self.register(method.name().into(), handler, method.limits)
    }

    /// Like [`ChannelBuilder::serve`], for a method with a byte argument
    /// ([`Channel::call_bytes`](crate::Channel::call_bytes)). The empty name receives the requests of
    /// a JGroups `MessageDispatcher`.
    pub fn serve_bytes<F>(
        self,
        method: &str,
        handler: impl Fn(Caller, Bytes) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Bytes, String>> + Send + 'static,
    {
        let handler = Handler::Bytes(Box::new(move |caller, args| {
            let started = handler(caller, args);
            Box::pin(async move { started.await.map(Reply::Bytes).map_err(error) })
        }));
        self.register(method.into(), handler, Limits::DEFAULT)
    }

    /// Like [`ChannelBuilder::serve`], for a method with JGroups values as arguments, as sent by a
    /// JGroups `RpcDispatcher` or by [`Channel::call_values`](crate::Channel::call_values).
    ///
    /// A Java caller receives an `Err` as a `RuntimeException` with the same text. An argument that is
    /// not a JGroups value is passed as opaque bytes ([`ObjectValue::JavaSerialized`]).
    pub fn serve_values<F>(
        self,
        method: impl Into<MethodName>,
        handler: impl Fn(Caller, Vec<ObjectValue>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<ObjectValue, String>> + Send + 'static,
    {
        let handler = Handler::Values(Box::new(move |caller, args| {
            let started = handler(caller, args);
            Box::pin(async move { started.await.map(reply_of).map_err(error) })
        }));
        self.register(method.into(), handler, Limits::DEFAULT)
    }

    /// Executes each caller's requests sequentially, in arrival order, as JGroups does. Default:
    /// all requests run concurrently.
    ///
    /// Requests from different callers, and those with [`Flags::OOB`](crate::Flags::OOB), still run
    /// concurrently. A nested RPC that may return to this member needs that flag. Otherwise it can
    /// queue behind the handler that awaits it, and deadlock until its deadline.
    ///
    /// Multicast requests, and those with [`Flags::NO_FC`](crate::Flags::NO_FC), may arrive in any
    /// order relative to the caller's other requests.
    pub fn serve_in_order(mut self) -> Self {
        self.serves_in_order = true;
        self.extend(|registry: &mut Registry| registry.in_order = true)
    }

    /// Starts handlers within the member's event loop, which saves a task for a handler that never
    /// waits. A handler that waits continues on the runtime.
    ///
    /// Use this only for handlers that take microseconds. A handler that blocks or computes for a
    /// long time stalls the whole member, including its heartbeats.
    pub fn serve_on_driver_thread(self) -> Self {
        self.extend(|registry: &mut Registry| registry.inline = true)
    }
}
