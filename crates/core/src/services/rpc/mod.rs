//! Remote procedure calls between members (JGroups `RequestCorrelator`).
//!
//! An RPC targets all members, a subset, or one member, and ends with one [`MemberResponse`] per
//! target. [`client`] is the caller's side, [`server`] is the target's side, and [`forms`] encodes
//! the payloads.
//!
//! This module never runs a handler or waits for one. It emits each request as a [`Requested`]
//! notice, and the application submits a [`Respond`] when it is ready, in any order. A handler
//! therefore never blocks incoming messages, although its request holds credit until the response,
//! or until [`Serve::ReturnCredit`].
//!
//! The [`Correlator`] layer owns both sides. It sits above admission, so requests share the
//! admission queues with all other messages.

pub(crate) mod client;
mod clock;
mod control;
mod correlator;
pub(crate) mod forms;
pub(crate) mod last_ids;
mod seen;
pub(crate) mod server;
#[cfg(test)]
mod tests;

use crate::types::capabilities::has_direct_routes;
use crate::types::message::DirectCall;
use crate::wire::route::{Route, RouteKind};
use crate::wire::session::RouteHash;
use crate::wire::{Flags, Hints, Method, MethodCall, Value};
use crate::{Message, ServiceId, ServiceRequest, Time, Uuid};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

pub use correlator::Correlator;

/// The id of the RPC service.
pub const SERVICE: ServiceId = ServiceId("RPC");

/// Maximum number of pending RPCs of one member. Further RPCs are refused with
/// [`SendRefusal::TooManyCalls`](crate::SendRefusal).
pub const MAX_CALLS: usize = 16_384;
/// Maximum number of unanswered requests at one member that flow control does not bound. Further
/// ones fail with [`Failure::Overloaded`].
pub const MAX_RUNNING: usize = 4_096;
/// Like [`MAX_RUNNING`], in bytes. A single request is accepted regardless of its size.
pub const MAX_RUNNING_BYTES: u64 = 64_000_000;

/// Returns whether a unicast request with these flags travels through [ROUTES](crate::protocols::routes),
/// provided that it has the rgroups format. The other flags ask to overtake what ROUTES would queue.
#[must_use]
pub fn is_direct(from: Uuid, to: Uuid, flags: Flags) -> bool {
    has_direct_routes(from)
        && has_direct_routes(to)
        && !flags.intersects(Flags::OOB | Flags::NO_FC | Flags::NO_RELIABILITY)
}

/// Returns the route of a method that JGroups identifies by number.
#[must_use]
pub fn numbered_route(number: i16) -> Route {
    Route::new(RouteKind::Method, &alloc::format!("rgroups.number {number}"))
}

/// Makes `message` a direct message of an RPC.
fn make_direct(message: &mut Message, call: DirectCall) {
    message.hints |= Hints::DIRECT;
    message.call = Some(Box::new(call));
}

/// An RPC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The targets, or `None` for all members of the view that are not administrative.
    pub to: Option<Vec<Uuid>>,
    /// Whether to send unicasts even if the targets are all members. A multicast also reaches
    /// members that join meanwhile.
    pub only_unicasts: bool,
    /// The method and its arguments.
    pub invocation: Invocation,
    /// The application's encoded headers, which only rgroups targets receive.
    pub headers: Bytes,
    /// The responses to wait for.
    pub wait: Wait,
    /// The message flags of the request and its responses.
    pub flags: Flags,
    /// Selects the acceptable replies. `None` accepts all.
    pub filter: Option<Filter>,
    /// When the application began the RPC, if it has waited before its submission. `None` means now.
    pub began: Option<Time>,
    /// Whether a target that has announced its [drain](Serve::Drain) certainly refuses the request. The
    /// RPC then does not wait for it.
    pub is_refused_in_drain: bool,
    /// How long the request may wait for a handler. Only rgroups targets learn this.
    pub queueing: Queueing,
}

/// How long a request may wait at its target for a handler, before it fails with [`Failure::Busy`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Queueing {
    /// For as long as its deadline allows.
    #[default]
    Unlimited,
    /// For a small part of its timeout, because the caller could use another target.
    Brief,
    /// It starts at once or not at all.
    None,
}

impl ServiceRequest for Call {
    const SERVICE: ServiceId = SERVICE;
    type Output = CallOutcome;
}

/// The application's response to a [`Requested`] notice. It has no result, so submit it with
/// `ServiceRequest::detached`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Respond {
    /// The id of the request.
    pub request: u64,
    /// The response.
    pub answer: CallAnswer,
}

impl ServiceRequest for Respond {
    const SERVICE: ServiceId = SERVICE;
    type Output = ();
}

/// A command of an application that has handlers. It has no result, so submit it with
/// `ServiceRequest::detached`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serve {
    /// Measures the clock of each member when it first shares a view with this one, so that even its
    /// first request expires on time.
    Start,
    /// Returns the credit of the request with this id before its response. The application must
    /// bound the memory of such requests. Without this, a nested RPC may wait for the credit that
    /// its outer request holds.
    ReturnCredit(u64),
    /// Tells all rgroups members that this one is shutting down. The application must refuse every
    /// later request with [`Failure::ShuttingDown`], unless the caller has not set
    /// [`Call::is_refused_in_drain`].
    Drain,
}

impl ServiceRequest for Serve {
    const SERVICE: ServiceId = SERVICE;
    type Output = ();
}

/// The notice that the caller of a request has cancelled it, or has left while it waited for the
/// response. The application need not execute the request, but must still respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Abandoned {
    /// The [id](Requested::request) of the request.
    pub request: u64,
}

/// The notice of a change of the members that are [draining](Serve::Drain).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draining {
    /// All such members of the view, which can include this one.
    pub members: Vec<Uuid>,
}

/// Decides whether a member's reply is acceptable (JGroups `RspFilter.isAcceptable`). A filter is
/// equal only to its clones.
#[derive(Clone, derive_more::Debug)]
#[debug("Filter")]
pub struct Filter(pub Arc<Accepts>);

type Accepts = dyn Fn(Uuid, &Reply) -> bool + Send + Sync;

impl PartialEq for Filter {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Filter {}

/// A method and its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invocation {
    /// A method whose arguments are bytes in an application-defined format. JGroups members cannot
    /// be called this way. A request from a JGroups `MessageDispatcher` arrives in this form, with
    /// an empty method name.
    Bytes {
        /// The method name.
        method: String,
        /// The encoded arguments.
        args: Bytes,
    },
    /// A method whose arguments are values in JGroups' encoding. Both rgroups and JGroups members
    /// understand it.
    Values(MethodCall),
}

impl Invocation {
    /// Returns the route of the method.
    #[must_use]
    pub fn route(&self) -> Route {
        match self {
            Self::Bytes { method, .. } => Route::new(RouteKind::Method, method),
            Self::Values(call) => match &call.method {
                Method::Named { name, .. } => Route::new(RouteKind::Method, name),
                Method::Numbered(number) => numbered_route(*number),
            },
        }
    }

    fn route_hash(&self) -> RouteHash {
        crate::protocols::routes::hash_of(self.route().key())
    }

    /// Returns the method number, if the method is identified by one.
    #[must_use]
    pub fn number(&self) -> Option<i16> {
        match self {
            Invocation::Values(MethodCall { method: Method::Numbered(n), .. }) => Some(*n),
            Invocation::Values(_) | Invocation::Bytes { .. } => None,
        }
    }
}

/// The responses that an RPC waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// No response: the RPC ends when the request has been sent (`GET_NONE`).
    None,
    /// The first acceptable reply (`GET_FIRST`).
    First,
    /// Acceptable replies from more than half of the targets (`GET_MAJORITY`).
    Majority,
    /// Responses from all targets (`GET_ALL`).
    #[default]
    All,
}

/// The result of an RPC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallOutcome {
    /// One entry per target, in view order or in the order that the caller listed them.
    pub responses: Vec<MemberResponse>,
}

/// The final result of an RPC at one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberResponse {
    /// The target.
    pub member: Uuid,
    /// The result at that target.
    pub status: Status,
}

/// The result of an RPC at one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// The target replied.
    Answered(Reply),
    /// The target replied with a value that the RPC's filter rejected.
    Rejected,
    /// The target reported a failure.
    Failed(Failure),
    /// The target has no such method.
    NoSuchMethod,
    /// The target left the view or returned in a merge, and will not respond. It may or may not
    /// have executed the request.
    Left,
    /// The request was not sent to the target.
    Unreachable(Unreachable),
    /// The RPC timed out. If `sent` is true, the target may have executed the request. Otherwise
    /// flow control had not admitted the request, and it will never be sent.
    TimedOut {
        /// Whether the request was sent.
        sent: bool,
    },
    /// The RPC ended before the target responded, because its response was not needed.
    NotAwaited,
}

/// The reason why a request was not sent to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreachable {
    /// The target is not in the view.
    NotMember,
    /// The target is a JGroups member, which understands only [`Invocation::Values`].
    OnlyValues,
}

/// The return value of a method.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Bytes in an application-defined format.
    Bytes(Bytes),
    /// A value in JGroups' encoding.
    Value(Value),
}

/// The reason why an RPC failed at a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The handler returned an error.
    Error {
        /// The kind of error. For a JGroups member, the class of the Java exception.
        class: Option<String>,
        /// The error message.
        message: String,
    },
    /// The handler of a typed method returned this encoded error.
    Typed(Bytes),
    /// The request was not executed, because the target is shutting down.
    ShuttingDown,
    /// The request was not executed, because the target is handling too many requests.
    Overloaded,
    /// The request was not executed, because no handler became free within its [`Queueing`]. This is
    /// no fault: the caller tries another target.
    Busy,
    /// The request was not executed, because the target could not decode it.
    Unreadable,
    /// The request was not executed, but the state that the target has just fetched already
    /// contains its effect.
    CoveredByState,
    /// The request was not executed. The state that the target has just fetched lacks its effect,
    /// but contains later messages of the caller.
    MissingFromState,
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallAnswer {
    /// The method returned this value.
    Done(Reply),
    /// The request failed.
    Failed(Failure),
    /// There is no such method.
    NoSuchMethod,
}

/// The notice of a request for a numbered method that was refused without reaching the application.
/// Other targets may have executed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotExecuted {
    /// The caller.
    pub from: Uuid,
    /// The method number.
    pub method: i16,
    /// The response that the caller was given.
    pub failure: Failure,
}

/// The notice of a request for the application to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requested {
    /// The local id of the request. The application must respond to every request, even one that is
    /// not awaited. Until then, it holds its sender's credit.
    pub request: u64,
    /// The caller.
    pub from: Uuid,
    /// The method and its arguments.
    pub invocation: Invocation,
    /// The caller's deadline on this member's clock, if the request carries one. For a totally ordered
    /// request, the timeout counts from its arrival.
    pub until: Option<Time>,
    /// The timeout of the whole RPC, if the request carries one.
    pub timeout: Option<Duration>,
    /// How long the request may wait for a handler.
    pub queueing: Queueing,
    /// Whether the caller waits for the response.
    pub awaited: bool,
    /// Whether the request arrived out of band, and so is unordered relative to the caller's other
    /// requests.
    pub oob: bool,
    /// Whether the request is a multicast.
    pub multicast: bool,
    /// Whether the request is totally ordered. It is then never [`Abandoned`].
    pub is_ordered: bool,
    /// The size of the request, in bytes.
    pub length: usize,
    /// The application's encoded headers.
    pub headers: Bytes,
}
