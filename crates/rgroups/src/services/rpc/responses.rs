//! Options, responses and errors of an RPC.

use super::service::UNDECODABLE;
use crate::Diagnose;
use crate::codec::printable;
use crate::types::diagnose::readable_debug;
use crate::types::names::Named;
use crate::{Address, Flags, Headers, SendError};
use rgroups_core::services::rpc::{Failure, MemberResponse, Reply, Status, Unreachable, Wait};
use std::time::Duration;

/// Options for an RPC (JGroups `RequestOptions`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallOptions {
    /// The responses to wait for. Default: [`Wait::All`].
    pub wait: Wait,
    /// The timeout, measured from the start of the RPC. Default: 10 s.
    pub timeout: Duration,
    /// The flags of the request. With [`Flags::OOB`], it can overtake messages that are waiting for in-order
    /// delivery. The responses of rgroups members are always reliable. Default: none.
    pub flags: Flags,
    /// The members that [`Targets::All`](super::Targets::All) and
    /// [`Targets::Role`](super::Targets::Role) skip, such as this member. Default: empty.
    pub exclude: Vec<Address>,
    /// Selects the responses that count towards `wait`. Default: `None`, which accepts all.
    pub filter: Option<super::Filter>,
    /// The headers that handlers find in [`Caller::headers`](super::Caller::headers). A call with
    /// headers to a JGroups member fails with [`RpcError::Encode`]. Default: none.
    pub headers: Headers,
}

impl CallOptions {
    /// Sets [`wait`](Self::wait).
    #[must_use]
    pub fn with_wait(mut self, wait: Wait) -> Self {
        self.wait = wait;
        self
    }

    /// Sets [`timeout`](Self::timeout).
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets [`flags`](Self::flags).
    #[must_use]
    pub fn with_flags(mut self, flags: Flags) -> Self {
        self.flags = flags;
        self
    }

    /// Sets [`exclude`](Self::exclude).
    #[must_use]
    pub fn with_exclude(mut self, exclude: impl IntoIterator<Item = Address>) -> Self {
        self.exclude = exclude.into_iter().collect();
        self
    }

    /// Sets [`filter`](Self::filter).
    #[must_use]
    pub fn with_filter(mut self, filter: super::Filter) -> Self {
        self.filter = Some(filter);
        self
    }

    /// Sets [`headers`](Self::headers).
    #[must_use]
    pub fn with_headers(mut self, headers: Headers) -> Self {
        self.headers = headers;
        self
    }
}

impl Default for CallOptions {
    fn default() -> Self {
        Self {
            wait: Wait::All,
            timeout: Duration::from_secs(10),
            flags: Flags::empty(),
            exclude: Vec::new(),
            filter: None,
            headers: Headers::new(),
        }
    }
}

/// Options for a *routed call*, whose target the library chooses: [`call_any`](crate::Channel::call_any),
/// or a call by key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoutedOptions {
    /// The timeout of the whole call, including the wait for a target and all retries. Default: 10 s.
    pub timeout: Duration,
    /// The headers that the handler finds in [`Caller::headers`](super::Caller::headers). Default: none.
    pub headers: Headers,
}

impl RoutedOptions {
    /// Sets [`timeout`](Self::timeout).
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets [`headers`](Self::headers).
    #[must_use]
    pub fn with_headers(mut self, headers: Headers) -> Self {
        self.headers = headers;
        self
    }
}

impl Default for RoutedOptions {
    fn default() -> Self {
        let CallOptions { timeout, headers, .. } = CallOptions::default();
        Self { timeout, headers }
    }
}

/// An error of a whole RPC, or of one of its targets.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RpcError {
    /// The request was not sent. The exception is [`SendError::Closed`] for an RPC that was in flight
    /// when the channel closed: its targets may have executed it.
    #[error(transparent)]
    Send(#[from] SendError),
    /// The channel was closed while a [routed call](RoutedOptions) had no request in flight. The request was
    /// not executed.
    #[error("RPC was not sent: the channel is closed")]
    Closed,
    /// This member has too many pending RPCs. The request was not sent.
    #[error("RPC was not sent: too many pending RPCs (limit {limit})")]
    TooManyCalls {
        /// The maximum number of pending RPCs.
        limit: u64,
    },
    /// No member that may be called has the role, or an administrative caller has found no application
    /// member. The request was not sent.
    #[error("RPC was not sent: there is no member to call{}", .role.as_ref().map(|r| format!(" with role {r:?}")).unwrap_or_default())]
    NoTargets {
        /// The role, or `None` for [`Targets::All`](super::Targets::All).
        role: Option<String>,
    },
    /// No member served the method at the deadline of a [`call_any`](crate::Channel::call_any), apart from
    /// those that were shutting down. The request was not executed.
    #[error("RPC timed out: no member serves the method {method:?}")]
    NotServed {
        /// The method name.
        method: String,
    },
    /// All members that serve the method were busy until the deadline of a
    /// [`call_any`](crate::Channel::call_any). The request was not executed.
    #[error(
        "RPC timed out: all members that serve the method {method:?} were busy (workers: {workers})"
    )]
    WorkersBusy {
        /// The method name.
        method: String,
        /// The number of members that serve it.
        workers: usize,
    },
    /// The arguments could not be encoded. The request was not sent.
    #[error("failed to encode the RPC arguments: {reason}")]
    Encode {
        /// The encoding error.
        reason: String,
    },
    /// The target did not respond before the timeout.
    #[error("RPC to {} timed out{}", Named(*from), if *sent { "" } else { " before it was sent" })]
    Timeout {
        /// The target.
        from: Address,
        /// Whether the request was sent. If so, it may have been executed. If not, it never will
        /// be.
        sent: bool,
    },
    /// The target left the group during the RPC, or was in another partition and rejoined through a
    /// merge. It may or may not have executed the request.
    #[error("RPC to {} got no response: that member left the cluster during the RPC", Named(*.0))]
    Left(Address),
    /// The target is not in the view. The request was not sent to it.
    #[error("RPC was not sent: {} is not a current member of the cluster", Named(*.0))]
    NotMember(Address),
    /// The target is a JGroups member, which cannot decode typed or byte arguments. Use a
    /// [`ValueCall`](super::ValueCall) instead. The request was not sent to it.
    #[error("RPC to {} was not sent: JGroups members cannot decode typed or byte arguments", Named(*.0))]
    OnlyValues(Address),
    /// The target has no handler with this name.
    #[error("RPC failed: {} has no method {method}", Named(*from))]
    NoSuchMethod {
        /// The target.
        from: Address,
        /// The method name.
        method: String,
    },
    /// The handler returned an error or panicked, or a Java method threw an exception.
    #[error("RPC failed at {}: {}{}", Named(*from), .class.as_ref().map(|c| format!("{}: ", printable(c))).unwrap_or_default(), printable(message))]
    Remote {
        /// The target.
        from: Address,
        /// The exception class, if the target is a JGroups member.
        class: Option<String>,
        /// The error message.
        message: String,
    },
    /// The target, or the link to it, has too many requests to serve this one in time. The target did not
    /// execute the request.
    #[error("{} did not execute the RPC: it is overloaded", Named(*.0))]
    Overloaded(Address),
    /// The target is shutting down. It did not execute the request, so another member can.
    #[error("{} did not execute the RPC: it is shutting down", Named(*.0))]
    ShuttingDown(Address),
    /// The target could not decode the request. It did not execute the request.
    #[error("{} did not execute the RPC: failed to decode the request", Named(*.0))]
    Unreadable(Address),
    /// The target has just joined or rejoined, and the state that it fetched already contains the
    /// effect of the request. It did not execute the request and has no result.
    #[error(
        "{} did not execute the RPC because that would apply it twice: it had just copied the \
         data of a member that had already executed the RPC", Named(*.0)
    )]
    CoveredByState(Address),
    /// The target did not execute the request. It has just fetched a state that lacks the request's
    /// effect but includes later messages from the caller, so executing the request now would
    /// violate the caller's order.
    #[error(
        "{} did not execute the RPC because that would break the sending order: it had just \
         copied another member's data, which reflects the caller's later messages but not this \
         RPC", Named(*.0)
    )]
    MissingFromState(Address),
    /// The response does not have the expected type.
    #[error("failed to decode the response from {}: {reason}", Named(*from))]
    Decode {
        /// The target.
        from: Address,
        /// The decoding error.
        reason: String,
    },
    /// The RPC completed before the target responded, because it had enough responses
    /// ([`CallOptions::wait`]).
    #[error(
        "no RPC response from {}: the RPC returned as soon as enough other members had \
         responded", Named(*.0)
    )]
    NotAwaited(Address),
    /// [`CallOptions::filter`] rejected the target's response.
    #[error("the RPC's response filter rejected the response from {}", Named(*.0))]
    Rejected(Address),
}

readable_debug!(
    RpcError:
    Send, Closed, TooManyCalls, NoTargets, NotServed, WorkersBusy, Encode, Timeout, Left, NotMember,
    OnlyValues, NoSuchMethod, Remote, Overloaded, ShuttingDown, Unreadable, CoveredByState,
    MissingFromState, Decode, NotAwaited, Rejected
);

impl RpcError {
    /// Returns whether the request has taken effect at the target, or may have, in whole or in part.
    ///
    /// If this returns `false`, the handler has not started and never will, so the call can be repeated
    /// safely. Otherwise, repeat it only if the method is idempotent.
    #[must_use]
    pub fn may_have_applied(&self) -> bool {
        match self {
            Self::Send(error) => *error == SendError::Closed,
            Self::Timeout { sent, .. } => *sent,
            Self::Left(_)
            | Self::Remote { .. }
            | Self::CoveredByState(_)
            | Self::Decode { .. }
            | Self::NotAwaited(_)
            | Self::Rejected(_) => true,
            Self::Closed
            | Self::TooManyCalls { .. }
            | Self::NoTargets { .. }
            | Self::NotServed { .. }
            | Self::WorkersBusy { .. }
            | Self::Encode { .. }
            | Self::NotMember(_)
            | Self::OnlyValues(_)
            | Self::NoSuchMethod { .. }
            | Self::Overloaded(_)
            | Self::ShuttingDown(_)
            | Self::Unreadable(_)
            | Self::MissingFromState(_) => false,
        }
    }
}

impl Diagnose for RpcError {
    fn code(&self) -> &'static str {
        match self {
            RpcError::Send(e) => e.code(),
            RpcError::Closed => "RG0411",
            RpcError::TooManyCalls { .. } => "RG0801",
            RpcError::Encode { .. } | RpcError::Decode { .. } => "RG0802",
            RpcError::Timeout { .. } => "RG0803",
            RpcError::Left(_) => "RG0804",
            RpcError::NotMember(_) => "RG0412",
            RpcError::OnlyValues(_) => "RG0805",
            RpcError::NoSuchMethod { .. } => "RG0806",
            RpcError::Remote { .. } => "RG0807",
            RpcError::Overloaded(_) => "RG0808",
            RpcError::ShuttingDown(_) => "RG0814",
            RpcError::NoTargets { .. } => "RG0815",
            RpcError::NotServed { .. } => "RG0816",
            RpcError::WorkersBusy { .. } => "RG0817",
            RpcError::Unreadable(_) => "RG0809",
            RpcError::NotAwaited(_) => "RG0810",
            RpcError::CoveredByState(_) => "RG0811",
            RpcError::Rejected(_) => "RG0812",
            RpcError::MissingFromState(_) => "RG0813",
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            RpcError::Send(e) => e.hint(),
            RpcError::Timeout { sent: false, .. } => {
                Some("the target reads too slowly: check for blocked sends".into())
            }
            RpcError::ShuttingDown(_) => Some("repeat the RPC at another member".into()),
            RpcError::NoTargets { .. } => Some("wait until such a member has joined".into()),
            RpcError::OnlyValues(_) => Some("use call_values".into()),
            RpcError::MissingFromState(_) => Some("repeat the RPC for that member".into()),
            _ => crate::codes::remedy(self.code()),
        }
    }
}

/// The results of an RPC, with exactly one entry per target (JGroups `RspList`).
///
/// The entries are in view order, or in the order in which the caller listed the targets.
#[derive(Clone, Debug, PartialEq)]
pub struct Responses<T, E = RpcError> {
    entries: Vec<(Address, Result<T, E>)>,
}

impl<T> Responses<T> {
    /// Converts the stack's responses, decoding each reply with `read`.
    pub(crate) fn new(
        entries: Vec<MemberResponse>,
        method: &str,
        read: impl Fn(Reply) -> Result<T, String>,
    ) -> Self {
        Self::with(entries, |from, status| outcome(from, status, method, &read))
    }
}

impl<T, E> Responses<T, E> {
    pub(super) fn with(
        entries: Vec<MemberResponse>,
        convert: impl Fn(Address, Status) -> Result<T, E>,
    ) -> Self {
        let one =
            |MemberResponse { member, status }| (Address(member), convert(Address(member), status));
        Self { entries: entries.into_iter().map(one).collect() }
    }

    /// Returns every target with its result.
    pub fn iter(&self) -> impl Iterator<Item = (Address, &Result<T, E>)> {
        self.entries.iter().map(|(member, entry)| (*member, entry))
    }

    /// Returns the targets that succeeded, with their values.
    pub fn ok(&self) -> impl Iterator<Item = (Address, &T)> {
        self.iter().filter_map(|(member, entry)| Some((member, entry.as_ref().ok()?)))
    }

    /// Returns the targets that failed, with their errors.
    pub fn errors(&self) -> impl Iterator<Item = (Address, &E)> {
        self.iter().filter_map(|(member, entry)| Some((member, entry.as_ref().err()?)))
    }

    /// Returns the result of `member`, or `None` if it was not a target.
    #[must_use]
    pub fn of(&self, member: Address) -> Option<&Result<T, E>> {
        self.entries.iter().find(|(m, _)| *m == member).map(|(_, entry)| entry)
    }

    /// Returns the number of targets.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns `true` if the RPC had no targets.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the values of all targets.
    ///
    /// # Errors
    /// Returns the first error if any target failed.
    pub fn require_all(self) -> Result<Vec<(Address, T)>, E> {
        self.entries.into_iter().map(|(member, entry)| Ok((member, entry?))).collect()
    }

    /// Returns the first successful entry.
    #[must_use]
    pub fn into_first(self) -> Option<(Address, T)> {
        self.entries.into_iter().find_map(|(member, entry)| Some((member, entry.ok()?)))
    }
}

impl<T, E> IntoIterator for Responses<T, E> {
    type Item = (Address, Result<T, E>);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}

pub(super) fn outcome<T>(
    from: Address,
    status: Status,
    method: &str,
    read: impl Fn(Reply) -> Result<T, String>,
) -> Result<T, RpcError> {
    Err(match status {
        Status::Answered(reply) => {
            return read(reply).map_err(|reason| RpcError::Decode { from, reason });
        }
        Status::Failed(Failure::Error { class, message }) => {
            RpcError::Remote { from, class: class.filter(|class| class != UNDECODABLE), message }
        }
        Status::Failed(Failure::Typed(_)) => RpcError::Remote {
            from,
            class: None,
            message: "the handler returned a typed error".into(),
        },
        Status::Failed(Failure::ShuttingDown) => RpcError::ShuttingDown(from),
        Status::Failed(Failure::Overloaded | Failure::Busy) => RpcError::Overloaded(from),
        Status::Failed(Failure::Unreadable) => RpcError::Unreadable(from),
        Status::Failed(Failure::CoveredByState) => RpcError::CoveredByState(from),
        Status::Failed(Failure::MissingFromState) => RpcError::MissingFromState(from),
        Status::NoSuchMethod => RpcError::NoSuchMethod { from, method: method.to_owned() },
        Status::Rejected => RpcError::Rejected(from),
        Status::Left => RpcError::Left(from),
        Status::Unreachable(Unreachable::NotMember) => RpcError::NotMember(from),
        Status::Unreachable(Unreachable::OnlyValues) => RpcError::OnlyValues(from),
        Status::TimedOut { sent } => RpcError::Timeout { from, sent },
        Status::NotAwaited => RpcError::NotAwaited(from),
    })
}
