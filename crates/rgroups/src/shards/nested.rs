//! Runs the calls that handlers make to a shard which their own member is handing over.
//!
//! The successor would wait for the handover, which may wait for the calling handler. Such a *nested request*
//! therefore runs at the old owner, and without an RPC, which a draining member would refuse.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rgroups::rpc::{CallError, Caller, RpcError};
use rgroups::{Address, Headers};
use tokio::sync::oneshot;

use super::handler::RunningHandler;
use super::protocol::{Rejection, Request};
use super::supervisor::HostedShards;
use super::wait::within;

type Response = Result<Bytes, CallError<Rejection>>;
type PendingResponse = Pin<Box<dyn Future<Output = Response> + Send>>;

/// One attempt of a call by key.
pub(super) struct NestedCall<'a> {
    pub(super) from: Address,
    pub(super) assignee: Option<Address>,
    pub(super) index: u32,
    pub(super) method: &'a str,
    pub(super) request: &'a Request,
    pub(super) headers: &'a Headers,
    pub(super) timeout: Duration,
}

/// A host whose type of state is erased.
trait LocalHost: Send + Sync {
    fn start(self: Arc<Self>, call: &NestedCall<'_>, outer: &Caller) -> Option<PendingResponse>;
}

tokio::task_local! {
    /// The host and the caller of the handler that is being polled.
    static HANDLER: (Arc<dyn LocalHost>, Caller);
}

/// Runs a handler, whose calls are then nested.
pub(super) async fn scope<S: Send + Sync + 'static, F: Future>(
    hosted: &Arc<HostedShards<S>>,
    caller: Caller,
    handler: F,
) -> F::Output {
    HANDLER.scope((Arc::clone(hosted) as Arc<dyn LocalHost>, caller), handler).await
}

/// Starts `call` at this member, if a handler makes it and its shard is being handed over.
pub(super) fn start(call: &NestedCall<'_>) -> Option<PendingResponse> {
    HANDLER.try_with(|(host, outer)| Arc::clone(host).start(call, outer)).ok().flatten()
}

impl<S: Send + Sync + 'static> LocalHost for HostedShards<S> {
    fn start(self: Arc<Self>, call: &NestedCall<'_>, outer: &Caller) -> Option<PendingResponse> {
        let (local, Request(name, count, ..)) = (self.channel.address(), call.request);
        let layout = self.settings.layout;
        if call.from != local || name != layout.name || *count != layout.count {
            return None;
        }
        if call.assignee == Some(local)
            && self.slots[call.index as usize].lock().serving().is_some()
        {
            return None;
        }
        let method_index =
            self.settings.methods.iter().position(|method| method.name == call.method)?;
        let running = RunningHandler::start_nested(&self, call.index)?;

        let mut caller = outer.clone();
        caller.from = local;
        caller.headers = call.headers.clone();
        let (request, timeout) = (call.request.clone(), call.timeout);
        let (sender, response) = oneshot::channel();
        let channel = self.channel.clone();
        channel.spawn(async move {
            let method = &self.settings.methods[method_index];
            let handling = (method.respond)(Arc::clone(&self), caller, request, Some(running));
            let limit = if method.runs_to_completion { Duration::MAX } else { timeout };
            if let Some(result) = within(&self.channel, limit, handling).await {
                let _ = sender.send(result);
            }
        });
        Some(Box::pin(async move {
            let message = "the handler panicked or was cancelled before it responded".to_owned();
            match within(&channel, timeout, response).await {
                Some(Ok(result)) => result.map_err(CallError::Handler),
                Some(Err(_)) => Err(RpcError::Remote { from: local, class: None, message }.into()),
                None => Err(RpcError::Timeout { from: local, sent: true }.into()),
            }
        }))
    }
}
