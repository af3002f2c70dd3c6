//! The upper boundary of a stack: what the application asks, and what it is told.

use crate::types::send::SendRequest;
use crate::{
    AnyValue, Consumed, MessageBatch, Notice, OpId, Operation, PrimaryStatus, SendRefusal,
    ServiceRequest, Suspicion, Time, Uuid, View, ViewId,
};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// A request of the application (or of the driver on its behalf).
#[derive(Debug)]
pub enum Command {
    /// Join `cluster`. Answered by [`AppEvent::View`] with the first view, or
    /// [`AppEvent::ConnectFailed`].
    Connect {
        /// The cluster name.
        cluster: Bytes,
    },
    /// Leave. Answered by [`AppEvent::Disconnected`].
    Disconnect,
    /// Send a message.
    Send(SendRequest),
    /// The call is no longer wanted: a message that was not admitted is withdrawn
    /// ([`SendRefusal::Withdrawn`]); one that was goes out, and only the wait ends.
    Cancel(OpId),
    /// Passes a request to a service. Completes with [`OpResult::Service`], or with
    /// [`OpResult::Refused`] if the channel is closed or the stack lacks the service.
    Operation(Operation),
    /// Wait until everybody has delivered all multicasts that anybody had sent before this call.
    /// Answered with [`OpResult::Synced`].
    Flush {
        /// The call.
        op: OpId,
        /// How long to wait; `None`: for ever.
        timeout: Option<Duration>,
    },
    /// The application consumed deliveries.
    Consumed(Vec<Consumed>),
    /// Of the driver: datagrams found no room in a socket that holds so many bytes. For a while
    /// all senders together are granted no more than that at a time.
    Overrun(u64),
    /// Reports how far the driver is behind the application, so that a flush can cover messages
    /// that were accepted but not yet submitted. A driver that submits every accepted message
    /// within one turn need not send it.
    Backlog(Backlog),
    /// Ask another member for its state. Answered by [`AppEvent::StateFetched`].
    FetchState(FetchState),
    /// The answer to [`AppEvent::StateRequested`].
    AnswerState(AnswerState),
    /// What became of the parts of a state that were told ([`AppEvent::StatePart`]).
    TakeState(TakeState),
}

/// A call for the state of another member (state transfer).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchState {
    /// The call.
    pub op: OpId,
    /// Whom to ask; `None`: the members in the order of the view, until one gives it.
    pub from: Option<Uuid>,
    /// How long it may take, counted from when there is a view.
    pub timeout: Duration,
}

/// The application's state, or a part of it, for a member that asked for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnswerState {
    /// The call to answer with [`AppEvent::Resolved`]; `None`: nobody waits.
    pub op: Option<OpId>,
    /// The number of the request.
    pub request: u64,
    /// Who asked.
    pub to: Uuid,
    /// What there is.
    pub answer: StateAnswer,
}

/// One step of an answer. Those of one request come in order: the whole state, or a beginning, parts
/// and an end; a refusal at any time. STATE_TRANSFER takes whole states only, STATE_SOCK no parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateAnswer {
    /// The state, which may be none.
    Whole(Option<Bytes>),
    /// A state follows: in parts (STATE), or over a connection to this socket (STATE_SOCK).
    Begins {
        /// Where the other member is to connect.
        socket: Option<SocketAddr>,
    },
    /// The next bytes. How far they have left is told with [`AppEvent::StateSent`]; more than a
    /// little ahead of that only fills memory.
    Part(Bytes),
    /// That was all.
    Ends,
    /// There is no state, or no more of it, and why.
    Refused(Arc<str>),
}

/// What the application did with the parts of a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakeState {
    /// The call.
    pub op: OpId,
    /// As [`AppEvent::StateBegins`] said; what is said of an earlier attempt is ignored.
    pub attempt: u64,
    /// What.
    pub taken: Taken,
}

/// How far an application has taken a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Taken {
    /// It has taken so many bytes from the beginning on; over a connection, so many have come.
    Bytes(u64),
    /// It has all of it. Only now the call ends.
    All,
    /// The connection failed (STATE_SOCK): somebody else is asked.
    Failed(Arc<str>),
}

/// The state of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedState {
    /// Who gave it.
    pub provider: Uuid,
    /// What it gave; `None` also for a state that came in parts.
    pub state: Option<Bytes>,
    /// The multicasts that it contains.
    pub contains: crate::types::state_contents::Contents,
}

/// Why there is no state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateFailure {
    /// What happened in the end.
    pub end: StateEnd,
    /// Who was asked, in order, and what became of it.
    pub tried: Vec<StateAttempt>,
}

/// How a call for a state ended without one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateEnd {
    /// Nobody who was asked gave it.
    NoProvider,
    /// The time was over.
    TimedOut {
        /// After so long.
        after: Duration,
    },
    /// The member that was to be asked is not in the view.
    NotMember(Uuid),
    /// Another call is running.
    Busy,
    /// The stack has no protocol for it.
    NotInStack,
    /// The caller gave it up.
    Withdrawn,
    /// The channel is closed.
    Closed,
    /// Too many multicasts without flow control came meanwhile. They are delivered.
    Overflow {
        /// How many bytes of them may wait (`max_held_bytes`).
        limit: u64,
    },
    /// The application took nothing of what had come.
    NotTaken {
        /// For so long.
        after: Duration,
    },
}

/// A member that was asked for its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateAttempt {
    /// Who.
    pub provider: Uuid,
    /// How many bytes of its state had come. They count for nothing.
    pub bytes: u64,
    /// What became of it.
    pub outcome: StateOutcome,
}

/// What became of one question for a state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateOutcome {
    /// There was no answer.
    Unanswered,
    /// The member left the view.
    Left,
    /// The member said why not.
    Refused(Arc<str>),
    /// Its state was older than what was delivered here already.
    Behind,
}

/// What the application is told, in order.
#[derive(Debug)]
pub enum AppEvent {
    /// A view was installed.
    View(Arc<View>),
    /// Messages.
    Deliver(MessageBatch),
    /// A call ended.
    Resolved {
        /// The call.
        op: OpId,
        /// How.
        result: OpResult,
    },
    /// The join failed for good.
    ConnectFailed {
        /// Why, in words.
        reason: Arc<str>,
    },
    /// The leave goes ahead although messages that were accepted may not have arrived.
    Undelivered {
        /// Who gave no credit for them, or has not confirmed them.
        by: Vec<Uuid>,
    },
    /// The leave is complete; `confirmed` says whether the coordinator answered.
    Disconnected {
        /// The coordinator let us go (or there was nobody else).
        confirmed: bool,
    },
    /// A call is the next to leave and waits for credit. While those before it leave, it is not.
    Blocked {
        /// The call, if somebody waits for it.
        op: Option<OpId>,
        /// Who limits it; may be this member itself.
        by: Vec<Uuid>,
        /// Since when it is the next.
        since: Time,
    },
    /// We were excluded and are joining anew.
    Rejoining {
        /// Why, in words.
        reason: Arc<str>,
    },
    /// Not all survivors could be asked what they hold of these former members, or something that
    /// one of them holds could not be had: whether all survivors deliver the same of them is not
    /// known. Told before the view without the former members; or after it, if this member lagged
    /// behind the sequencer and discards one of their messages.
    FlushIncomplete {
        /// The former members.
        of: Vec<Uuid>,
    },
    /// This member is about to exclude another one. Told before the view without it, unless it is
    /// heard of in the last moment.
    Suspected(Suspicion),
    /// This change of the view is not synchronous, although this member wants that: a member of the
    /// new view does not take part (`GMS.view_synchrony`), or nobody answered in time. Told before
    /// the view; or in it, if others deliver a message there that this member had delivered before.
    NotSynchronous {
        /// The new view.
        view: ViewId,
    },
    /// With `SEQUENCER.uniform`: what is delivered from here until the next view is not known to be at every member.
    NotUniform,
    /// Delivered multicasts of this member had to go before they were stable, because there was no
    /// room: they cannot be served to others when their sender is gone. Told once per window.
    UnstableEvicted {
        /// Whose.
        of: Uuid,
    },
    /// Multicasts were dropped because the fetched state lacks them and contains later ones of the
    /// same sender.
    MissingFromState {
        /// Their sender.
        from: Uuid,
        /// How many.
        count: u64,
    },
    /// This member forms a group of its own. Told before its first view.
    Founded {
        /// Whom it looked for, who answered and what came of it, in words.
        how: Arc<str>,
    },
    /// `by` asks for the application's state. What is told before this event belongs into it, what
    /// is told after it does not. To be answered by [`Command::AnswerState`].
    StateRequested {
        /// The number of the request.
        request: u64,
        /// Who asks.
        by: Uuid,
    },
    /// A notification from a service.
    Notice(Notice),
    /// A call for a state ended. Messages that the state contains are not told any more.
    StateFetched {
        /// The call.
        op: OpId,
        /// The state; `None` for the first member of a group.
        result: Result<Option<FetchedState>, StateFailure>,
    },
    /// `provider` begins to give its state in parts. What was told before of this call, by another
    /// member, is void: the application begins anew too. Answered by [`Command::TakeState`].
    StateBegins {
        /// The call.
        op: OpId,
        /// Which attempt this is.
        attempt: u64,
        /// Who gives it.
        provider: Uuid,
        /// Where the state is to be read from (STATE_SOCK).
        socket: Option<SocketAddr>,
    },
    /// The next bytes of the state that began last.
    StatePart {
        /// The call.
        op: OpId,
        /// The bytes.
        bytes: Bytes,
    },
    /// The provider has said that this is all. The call ends when the application has it.
    StateEnds {
        /// The call.
        op: OpId,
    },
    /// So many bytes of the state for `request` have left.
    StateSent {
        /// The number of the request.
        request: u64,
        /// From the beginning of the state.
        bytes: u64,
    },
    /// Nothing more is wanted for `request`.
    StateAbandoned {
        /// The number of the request.
        request: u64,
        /// Why, in words.
        why: Arc<str>,
    },
    /// A synchronous send is about to wait for a member of another toolkit that has acknowledged
    /// nothing so far and may have no RSVP. Told once.
    MayHaveNoRsvp {
        /// The member.
        member: Uuid,
    },
    /// What this member says of its view changed. A view begins as [`PrimaryStatus::Unknown`].
    Primary {
        /// The view.
        view: ViewId,
        /// What is said of it.
        primary_status: PrimaryStatus,
    },
    /// This member has other rules for primary views than we: none can be agreed on with it.
    PrimaryRulesDiffer {
        /// The member.
        member: Uuid,
    },
}

/// How a send ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// Flow control admitted the message; it will be delivered to every member that stays.
    Sent,
    /// A synchronous send ended.
    Synced(SyncOutcome),
    /// A service completed an operation; see [`OpResult::output`].
    Service(AnyValue),
    /// It was not sent.
    Refused(SendRefusal),
}

impl OpResult {
    /// Returns the result of an operation whose request was an `R`.
    ///
    /// # Errors
    ///
    /// Returns the reason if the operation was refused. A result of any other type means that the
    /// stack's service of that id is not the expected one: [`SendRefusal::NoService`].
    pub fn output<R: ServiceRequest>(self) -> Result<R::Output, SendRefusal> {
        match self {
            OpResult::Service(value) => value.take().ok_or(SendRefusal::NoService(R::SERVICE)),
            OpResult::Refused(why) => Err(why),
            OpResult::Sent | OpResult::Synced(_) => Err(SendRefusal::NoService(R::SERVICE)),
        }
    }
}

/// Running totals of the requests in a driver's queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Requests that the driver has accepted from the application.
    pub accepted: u64,
    /// Requests that the driver has submitted to the stack.
    pub submitted: u64,
}

/// The end of a synchronous send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncOutcome {
    /// Who acknowledged.
    pub acknowledged: Vec<Uuid>,
    /// Who left the view meanwhile.
    pub left: Vec<Uuid>,
    /// Members that dropped, or failed to process, the message or an earlier one that it covers.
    pub failed: Vec<Uuid>,
    /// Members that discarded the message because they have chosen not to receive.
    pub not_receiving: Vec<Uuid>,
    /// Of those in `acknowledged`, for whom stability or the acknowledgement of the reliable layer
    /// stands in: members of other toolkits that did not answer.
    pub by_stability: Vec<Uuid>,
    /// Who did none of it.
    pub missing: Vec<Uuid>,
    /// Why the wait ended.
    pub end: SyncEnd,
}

/// Why the wait for acknowledgements ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncEnd {
    /// Nobody is missing.
    Complete,
    /// The time was over; the message stays sent.
    TimedOut,
    /// The channel was closed.
    Closed,
    /// The caller gave the wait up; the message stays sent.
    Abandoned,
}
