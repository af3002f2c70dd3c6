//! The channel's methods for making RPCs.
//!
//! Arguments are encoded with a [codec](crate::codec), passed as raw bytes, or given as
//! [JGroups values](crate::ObjectValue) for Java members.

use bytes::Bytes;
use rgroups_core::SendRefusal;
use rgroups_core::services::rpc::{Call, Failure, Invocation, MemberResponse, Status};
use rgroups_core::wire;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::responses::{CallOptions, Responses, RpcError, outcome};
use super::service::{bytes_of, value_of};
use super::{CallError, Method, ValueCall};
use crate::codec::{self, Codec};
use crate::driver::timings::Timed;
use crate::types::error::refusal;
use crate::{Address, Channel, ObjectValue};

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

impl Channel {
    /// Calls `method` on one member, with a timeout of 10 s, and returns its result.
    ///
    /// # Errors
    /// Returns [`CallError::Handler`] with the handler's error, or [`CallError::Rpc`] if the request
    /// was not sent or the target returned no result.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the RPC. A request that flow control has not admitted is withdrawn.
    /// A request that was already sent is still executed.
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
    /// [`Responses`].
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
        let args = codec::encode::<C, A>(args).map_err(|why| RpcError::Encode { why })?;
        let invocation = Invocation::Bytes { method: method.name().to_owned(), args };
        let responses = invoke(self, to.into(), invocation, options).await?;
        let read = |reply| codec::decode::<C, T>(&bytes_of(reply)?);
        Ok(Responses::with(responses, |from, status| match status {
            Status::Failed(Failure::Typed(error)) => Err(match codec::decode::<C, E>(&error) {
                Ok(error) => CallError::Handler(error),
                Err(why) => RpcError::Decode { from, why }.into(),
            }),
            status => Ok(outcome(from, status, method.name(), read)?),
        }))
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
        let responses = invoke(self, to.into(), invocation, options).await?;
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
        let responses = invoke(self, to.into(), Invocation::Values(call), options).await?;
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
    let _timer = channel.shared().timings.start(Timed::Rpc(match &invocation {
        Invocation::Bytes { method, .. } => method,
        Invocation::Values(call) => match &call.method {
            wire::Method::Named { name, .. } => name,
            wire::Method::Numbered(_) => "numbered",
        },
    }));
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
