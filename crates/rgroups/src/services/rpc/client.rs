//! The channel's methods for making RPCs.
//!
//! Arguments are encoded with a [codec](crate::codec), passed as raw bytes, or given as
//! [JGroups values](crate::ObjectValue) for Java members.

use bytes::Bytes;
use rgroups_core::node::send_cost;
use rgroups_core::services::rpc::{
    self, Call, Failure, Invocation, MemberResponse, Queueing, Status,
};
use rgroups_core::wire::route::{MAX_NAME, Route};
use rgroups_core::wire::{self, Encode};
use rgroups_core::{SendRefusal, ServiceRequest, Time};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::responses::{CallOptions, Responses, RpcError, outcome};
use super::service::{bytes_of, value_of};
use super::targets::{Plan, Targets};
use super::{CallError, Method, ValueCall, Wait, one_way};
use crate::codec::{self, Codec};
use crate::coop;
use crate::driver::command_queue::Path;
use crate::driver::diagnostics::timings::Timed;
use crate::types::error::refusal;
use crate::{Address, Channel, Flags, ObjectValue};

impl Channel {
    /// Calls `method` on one member, with a timeout of 10 s, and returns its result.
    ///
    /// # Errors
    /// Returns [`CallError::Handler`] with the handler's error, or [`CallError::Rpc`] if the request
    /// was not sent or the target returned no result.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the RPC. A request that flow control has not admitted is withdrawn.
    /// The target discards one that waits for a handler, unless it is totally ordered. A handler that
    /// has started continues, so the request may still be executed.
    pub async fn call<A: Serialize, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
        &self,
        to: Address,
        method: Method<A, T, E, C>,
        args: &A,
    ) -> Result<T, CallError<E>> {
        self.call_with(to, method, args, CallOptions::default()).await
    }

    /// Like [`Channel::call`], with the given options.
    pub async fn call_with<A: Serialize, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
        &self,
        to: Address,
        method: Method<A, T, E, C>,
        args: &A,
        options: CallOptions,
    ) -> Result<T, CallError<E>> {
        let only = self.call_many(to, method, args, options).await?.into_iter().next();
        only.map_or(Err(RpcError::NotMember(to).into()), |(_, result)| result)
    }

    /// Calls `method` on every member of the view, including this one, with a timeout of 10 s. See
    /// [`Channel::call_many`].
    pub async fn call_all<A: Serialize, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
        &self,
        method: Method<A, T, E, C>,
        args: &A,
    ) -> Result<Responses<T, CallError<E>>, RpcError> {
        self.call_many(Targets::All, method, args, CallOptions::default()).await
    }

    /// Calls `method` on the given members, and returns one result for each.
    ///
    /// # Errors
    /// Returns an [`RpcError`] if the request was not sent. Errors of individual targets are in the
    /// [`Responses`]. A unicast one-way call fails with [`RpcError::ShuttingDown`] if all of its
    /// targets are known to be shutting down.
    ///
    /// # Cancel safety
    /// See [`Channel::call`].
    pub async fn call_many<A: Serialize, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
        &self,
        to: impl Into<Targets>,
        method: Method<A, T, E, C>,
        args: &A,
        options: CallOptions,
    ) -> Result<Responses<T, CallError<E>>, RpcError> {
        let args = codec::encode::<C, A>(args).map_err(|reason| RpcError::Encode { reason });
        let args = coop::charge_error(args).await?;
        let invocation = Invocation::Bytes { method: method.name().to_owned(), args };
        let responses = invoke(self, Callee::Handler, to.into(), invocation, options).await?;
        Ok(Responses::with(responses, |from, status| typed_outcome(method, from, status)))
    }

    /// Calls `method` with raw bytes, in a format that the caller and the handler agree on. See
    /// [`Channel::call_many`] for errors and cancel safety.
    pub async fn call_bytes(
        &self,
        to: impl Into<Targets>,
        method: &str,
        args: impl Into<Bytes>,
        options: CallOptions,
    ) -> Result<Responses<Bytes>, RpcError> {
        let invocation = Invocation::Bytes { method: method.to_owned(), args: args.into() };
        let responses = invoke(self, Callee::Handler, to.into(), invocation, options).await?;
        Ok(Responses::new(responses, method, bytes_of))
    }

    /// Calls a method with JGroups values as arguments. The targets can be JGroups members with an
    /// `RpcDispatcher`, and rgroups members that registered the method with
    /// [`serve_values`](crate::ChannelBuilder::serve_values). See [`Channel::call_many`] for errors
    /// and cancel safety.
    pub async fn call_values(
        &self,
        to: impl Into<Targets>,
        call: ValueCall,
        options: CallOptions,
    ) -> Result<Responses<ObjectValue>, RpcError> {
        let call = call.into_wire();
        let method = match &call.method {
            wire::Method::Named { name, .. } => name.clone(),
            wire::Method::Numbered(number) => format!("number {number}"),
        };
        let responses =
            invoke(self, Callee::Handler, to.into(), Invocation::Values(call), options).await?;
        Ok(Responses::new(responses, &method, |reply| Ok(value_of(reply))))
    }
}

/// Decodes the response of one target to a typed call.
pub(super) fn typed_outcome<A, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
    method: Method<A, T, E, C>,
    from: Address,
    status: Status,
) -> Result<T, CallError<E>> {
    if let Status::Failed(Failure::Typed(error)) = status {
        return Err(match codec::decode::<C, E>(&error) {
            Ok(error) => CallError::Handler(error),
            Err(reason) => RpcError::Decode { from, reason }.into(),
        });
    }
    let read = |reply| codec::decode::<C, T>(&bytes_of(reply)?);
    Ok(outcome(from, status, method.name(), read)?)
}

/// What serves an RPC at its targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Callee {
    /// A handler of the application.
    Handler,
    /// A handler that is one of several to which a call that started at `began` can go.
    Worker { began: Time, queueing: Queueing },
    /// A service of this library, which keeps responding during a drain.
    Service,
}

/// Calls a [service](Callee::Service) of one member with raw bytes.
pub(crate) async fn call_service(
    channel: &Channel,
    to: Address,
    method: &str,
    args: Bytes,
    options: CallOptions,
) -> Result<Bytes, RpcError> {
    let invocation = Invocation::Bytes { method: method.to_owned(), args };
    let responses = invoke(channel, Callee::Service, to.into(), invocation, options).await?;
    let only = responses.into_iter().next().ok_or(RpcError::NotMember(to))?;
    outcome(to, only.status, method, bytes_of)
}

/// Makes an RPC, and returns one response per target.
pub(crate) async fn invoke(
    channel: &Channel,
    callee: Callee,
    to: Targets,
    invocation: Invocation,
    options: CallOptions,
) -> Result<Vec<MemberResponse>, RpcError> {
    let writable = match &invocation {
        Invocation::Bytes { method, .. } => rgroups_core::wire::check_name(method),
        Invocation::Values(call) => call.check(),
    };
    coop::charge_error(writable)
        .await
        .map_err(|reason| RpcError::Encode { reason: reason.to_string() })?;
    let _timer = channel.shared().timings.start(Timed::Rpc(match &invocation {
        Invocation::Bytes { method, .. } => method,
        Invocation::Values(call) => match &call.method {
            wire::Method::Named { name, .. } => name,
            wire::Method::Numbered(_) => "numbered",
        },
    }));
    coop::charge_error(channel.shared().check_quorum()).await.map_err(RpcError::Send)?;
    let plan = coop::charge_error(Plan::new(channel, to, &options.exclude)).await?;
    let jgroups_target = plan.members.iter().map(|m| Address(*m)).find(|m| !m.is_rgroups());
    if let (Some(member), false) = (jgroups_target, options.headers.is_empty()) {
        let name = channel.shared().label(member);
        let reason = format!("the call has headers, which the JGroups member {name} cannot read");
        return coop::charge_error(Err(RpcError::Encode { reason })).await;
    }
    let route = invocation.route();
    if let Invocation::Bytes { method, args } = &invocation
        && options.wait == Wait::None
        && method.len() <= MAX_NAME
    {
        let result = Box::pin(one_way::send(channel, &plan, &route, args, &options)).await;
        coop::consume_budget().await;
        return result;
    }
    let CallOptions { wait, timeout, flags, filter, headers, .. } = options;
    let headers = headers.with_trace_context().encode();
    let path = path_of(channel, &plan, route, &invocation, headers.len(), flags);
    let to = if plan.is_all { None } else { Some(plan.members.clone()) };
    let filter = filter.map(|f| f.0);
    let shared = channel.shared();
    let (began, queueing) = match callee {
        Callee::Worker { began, queueing } => (began, queueing),
        Callee::Handler | Callee::Service => (shared.clock.now(), Queueing::Unlimited),
    };
    let call = Call {
        to,
        only_unicasts: plan.is_role,
        invocation,
        headers,
        wait,
        flags,
        filter,
        began: Some(began),
        is_refused_in_drain: callee != Callee::Service,
        queueing,
    };
    let op = shared.commands.next_op();
    let deadline = Some(began + timeout);
    let command = call.command(op, Some(timeout));
    match shared.commands.call(op, command, deadline, None, path).await.output::<Call>() {
        Ok(outcome) => Ok(outcome.responses),
        Err(SendRefusal::NotSent { .. }) => {
            let unsent =
                |member| MemberResponse { member, status: Status::TimedOut { sent: false } };
            Ok(plan.members.into_iter().map(unsent).collect())
        }
        Err(SendRefusal::TooManyCalls { limit }) => Err(RpcError::TooManyCalls { limit }),
        Err(reason) => Err(refusal(reason).into()),
    }
}

/// Returns the route windows that a request is counted in.
fn path_of(
    channel: &Channel,
    plan: &Plan,
    route: Route,
    invocation: &Invocation,
    headers_len: usize,
    flags: Flags,
) -> Option<Path> {
    /// The most bytes of a request besides its method, arguments and headers.
    const OVERHEAD: usize = 20;
    let length = match invocation {
        _ if flags.intersects(Flags::NO_FC | Flags::NO_RELIABILITY) => return None,
        Invocation::Bytes { method, args } => method.len() + args.len(),
        // Such calls are meant for mixed groups, and a probe must not reach a JGroups joiner.
        Invocation::Values(_) if plan.is_multicast => return None,
        Invocation::Values(call) => call.encoded_len(),
    };
    let to = if plan.is_multicast { None } else { Some(&plan.members[..]) };
    let local = channel.address().0;
    let is_direct =
        to.is_some_and(|to| to.iter().all(|member| rpc::is_direct(local, *member, flags)));
    Some(Path {
        is_direct,
        ..Path::awaited(route, to, send_cost(OVERHEAD + length + headers_len))?
    })
}
