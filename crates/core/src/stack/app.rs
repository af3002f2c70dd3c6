//! The upper boundary of a stack: commands from the application, and events for it.

use crate::types::incident::{Cause, Incident, Incidents};
use crate::types::send::SendRequest;
use crate::{
    AnyValue, Consumed, MessageBatch, Notice, OpId, Operation, SendRefusal, ServiceRequest,
    Suspicion, Time, Uuid, View, ViewId,
};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// A request from the application, or from the driver on its behalf.
#[derive(Debug)]
pub enum Command {
    /// Joins `cluster`. Completes with [`AppEvent::View`] for the first view, or with
    /// [`AppEvent::ConnectFailed`].
    Connect {
        /// The cluster name.
        cluster: Bytes,
    },
    /// Leaves the group. Completes with [`AppEvent::Disconnected`].
    Disconnect,
    /// Makes a later [`Command::Disconnect`] wait until this time for accepted messages, whether or not
    /// they make progress. It has no result.
    LingerUntil(Time),
    /// Makes STABLE send its report now (JGroups `STABLE.gc`). It has no result.
    ReportStability,
    /// Sends a message.
    Send(SendRequest),
    /// Cancels an operation. A message that is not admitted yet is withdrawn
    /// ([`SendRefusal::Withdrawn`]). An admitted message is still sent, and only the wait ends.
    Cancel(OpId),
    /// Passes a request to a service. Completes with [`OpResult::Service`], or with
    /// [`OpResult::Refused`] if the channel is closed or the stack lacks the service.
    Operation(Operation),
    /// Waits until all members have delivered all multicasts that any member sent before this
    /// command. Completes with [`OpResult::Synced`].
    Flush {
        /// The operation.
        op: OpId,
        /// The timeout; `None` waits indefinitely.
        timeout: Option<Duration>,
    },
    /// Like [`Command::Flush`] without a timeout, but the multicasts only have to be queued for the
    /// applications. It reports no failures of consumption.
    ///
    /// A member that has not confirmed the subscription to `route` is not awaited, because the
    /// subscription will get a gap for it. It is listed as failed.
    AwaitDelivery {
        /// The operation.
        op: OpId,
        /// The hash of the topic whose state is fetched.
        route: crate::wire::session::RouteHash,
    },
    /// Reports whether a task that reads messages waits for an operation. Only then do operations
    /// cause an overdraft. True until it is first reported.
    ReaderWaits(bool),
    /// Reports that named [routes](crate::wire::route::Route) are in use; see
    /// [`Group::uses_routes`](crate::Group::uses_routes).
    UsesRoutes,
    /// Suspends or resumes merging; see
    /// [`Group::is_merging_suspended`](crate::Group::is_merging_suspended).
    SuspendMerging(bool),
    /// Suspends or resumes the admission of joiners; see
    /// [`Group::is_joining_suspended`](crate::Group::is_joining_suspended).
    SuspendJoining(bool),
    /// Asks the coordinator once to remove this member, which keeps running. [`AppEvent::Rejoining`]
    /// confirms the removal, even if it has happened earlier.
    RequestExclusion,
    /// The readers that hold credit have all made progress, although they may not have reported it yet.
    /// Flow control tells the waiting senders that would otherwise exclude this member.
    ReadersProgressed,
    /// Changes or awaits this member's interest in direct routes. The stack must have ROUTES.
    Route(crate::RouteEvent),
    /// Reports that the application has consumed delivered messages.
    Consumed(Vec<Consumed>),
    /// Reports how far the driver is behind the application, so that a flush can cover messages
    /// that were accepted but not yet submitted. A driver that submits every accepted message
    /// within one turn need not send it.
    Backlog(Backlog),
    /// Fetches the state of another member. Completes with [`AppEvent::StateFetched`].
    FetchState(FetchState),
    /// Responds to [`AppEvent::StateRequested`].
    AnswerState(AnswerState),
    /// Reports the application's progress with the parts of a state ([`AppEvent::StatePart`]).
    TakeState(TakeState),
}

/// A request to fetch the state of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchState {
    /// The operation.
    pub op: OpId,
    /// The provider; `None` tries the members in view order until one provides its state.
    pub from: Option<Uuid>,
    /// The timeout. It starts once this member has a view.
    pub timeout: Duration,
}

/// The application's state, or a part of it, for a requester.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnswerState {
    /// The operation to complete with [`AppEvent::Resolved`]; `None` if no result is wanted.
    pub op: Option<OpId>,
    /// The id of the request.
    pub request: u64,
    /// The requester.
    pub to: Uuid,
    /// The step of the response.
    pub answer: StateAnswer,
}

/// One step of the response to a state request.
///
/// A response is either `Whole`, or `Begins`, any number of `Part`s and `Ends`, in this order.
/// `Refused` is valid at any time. STATE_TRANSFER accepts only whole states, and STATE_SOCK accepts
/// no parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateAnswer {
    /// The whole state, or `None` if the application has none.
    Whole(Option<Bytes>),
    /// A state follows, in parts (STATE) or over a separate connection (STATE_SOCK).
    Begins {
        /// The address to which the requester must connect (STATE_SOCK).
        socket: Option<SocketAddr>,
    },
    /// The next bytes. [`AppEvent::StateSent`] reports how many have been sent; submitting far
    /// ahead of it only uses memory.
    Part(Bytes),
    /// The state is complete.
    Ends,
    /// The application cannot provide the state, or the rest of it, for the given reason.
    Refused(Arc<str>),
}

/// The application's progress in receiving a state in parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakeState {
    /// The operation.
    pub op: OpId,
    /// The attempt, from [`AppEvent::StateBegins`]. Reports for an earlier attempt are ignored.
    pub attempt: u64,
    /// The progress.
    pub taken: Taken,
}

/// How much of a state the application has consumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Taken {
    /// The total number of bytes consumed so far or, with STATE_SOCK, received on the connection.
    Bytes(u64),
    /// The application has the whole state. Only this report completes the operation.
    All,
    /// The connection failed (STATE_SOCK), so another provider is tried.
    Failed(Arc<str>),
}

/// The state of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedState {
    /// The member that provided it.
    pub provider: Uuid,
    /// The state; `None` if the provider has none, or if it was transferred in parts.
    pub state: Option<Bytes>,
    /// The multicasts that it contains.
    pub contains: crate::types::state_contents::Contents,
}

/// The error of a failed state transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateFailure {
    /// The final cause.
    pub end: StateEnd,
    /// The providers that were tried, in order, with their outcomes.
    pub tried: Vec<StateAttempt>,
}

/// The reason why a state transfer ended without a state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateEnd {
    /// None of the members that were tried provided a state.
    NoProvider,
    /// The operation timed out.
    TimedOut {
        /// The timeout.
        after: Duration,
    },
    /// The requested provider is not in the view.
    NotMember(Uuid),
    /// Another state transfer is in progress.
    Busy,
    /// The stack has no state transfer protocol.
    NotInStack,
    /// The caller cancelled the operation.
    Withdrawn,
    /// The channel is closed.
    Closed,
    /// Too many multicasts without flow control arrived during the transfer. They are delivered.
    Overflow {
        /// The maximum number of bytes to hold (`max_held_bytes`).
        limit: u64,
    },
    /// The application stopped consuming the parts that had arrived.
    NotTaken {
        /// The time without progress.
        after: Duration,
    },
}

/// An attempt to fetch the state from one provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateAttempt {
    /// The provider.
    pub provider: Uuid,
    /// The number of bytes received from it. They are discarded.
    pub bytes: u64,
    /// The outcome.
    pub outcome: StateOutcome,
}

/// The outcome of a failed state request to one provider.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateOutcome {
    /// The provider did not respond.
    Unanswered,
    /// The provider left the view.
    Left,
    /// The provider refused, for the given reason.
    Refused(Arc<str>),
    /// The provider's state was rejected because it lacks multicasts that this member has already
    /// delivered.
    Behind,
}

/// An event for the application. Events are emitted in order.
#[derive(Debug)]
pub enum AppEvent {
    /// A view was installed.
    View(Arc<View>),
    /// Messages were delivered.
    Deliver(MessageBatch),
    /// An operation completed.
    Resolved {
        /// The operation.
        op: OpId,
        /// The result.
        result: OpResult,
    },
    /// The join failed permanently.
    ConnectFailed {
        /// A human-readable reason.
        reason: Arc<str>,
        /// Whether this member's stack is incompatible with the group. If so, `reason` describes the
        /// difference.
        stack_mismatch: bool,
    },
    /// This member continues to leave the group, although messages that it accepted for sending may
    /// not have reached all members.
    Undelivered {
        /// The members that granted no credit for them, or have not confirmed them.
        by: Vec<Uuid>,
    },
    /// The leave is complete.
    Disconnected {
        /// Whether the coordinator confirmed the leave, or there was no other member.
        confirmed: bool,
    },
    /// A send is at the head of its queue and waits for credit. Sends further back in the queue are
    /// not reported.
    Blocked {
        /// The operation, if the send has one.
        op: Option<OpId>,
        /// The members whose credit is exhausted. May include this member.
        by: Vec<Uuid>,
        /// The time at which the send reached the head of the queue.
        since: Time,
    },
    /// This member was excluded from the group and is joining again.
    Rejoining {
        /// A human-readable reason.
        reason: Arc<str>,
    },
    /// It is unknown whether all surviving members deliver the same messages of these former
    /// members, because tail repair failed or does not cover this view change.
    ///
    /// Emitted before the view that removes them.
    FlushIncomplete {
        /// The former members.
        of: Vec<Uuid>,
    },
    /// This member is about to exclude another member. The view without the suspect follows, unless
    /// the suspect shows a sign of life at the last moment.
    Suspected(Suspicion),
    /// The members may not have delivered the same messages before this view, although this member
    /// is configured for view synchrony. Either a member of the new view does not take part
    /// (`GMS.view_synchrony`), or no response arrived in time.
    ///
    /// Emitted before the view. It is also emitted after the view if other members turn out to
    /// deliver a message in the new view that this member delivered in the previous one.
    NotSynchronous {
        /// The new view.
        view: ViewId,
    },
    /// With `SEQUENCER.uniform`: the messages delivered from now until the next view are not known
    /// to have reached every member.
    NotUniform,
    /// Messages of a member can be neither decoded nor skipped. The driver must stop this member,
    /// which would otherwise block that sender.
    UnreadableClass {
        /// The sender.
        from: Uuid,
        /// The class whose decoder is missing or wrong.
        class: crate::wire::foreign::Class,
    },
    /// A network fault was detected or has ended.
    Network(NetworkNotice),
    /// Delivered multicasts were evicted before they were stable, because the retention limit was
    /// reached. This member cannot retransmit them if their sender fails. Emitted once per window.
    UnstableEvicted {
        /// Their sender.
        of: Uuid,
    },
    /// Multicasts were dropped because the fetched state lacks them and contains later ones of the
    /// same sender, or lacks one whose first fragments this member has missed.
    MissingFromState {
        /// Their sender.
        from: Uuid,
        /// The number of messages.
        count: u64,
    },
    /// A reliable message was dropped by a layer, purged by its sender or lost with a sequencer, and
    /// is not retransmitted. Emitted in the place of that message.
    Dropped {
        /// Its sender.
        from: Uuid,
        /// Its route. `None` if it may have had any.
        route: Option<crate::wire::route::Route>,
    },
    /// This member founds a new group. Emitted before its first view.
    Founded {
        /// A human-readable account of the discovery: where it searched, which members responded,
        /// and the outcome.
        how: Arc<str>,
    },
    /// A member requests the application's state. The state must include all events emitted before
    /// this one, and none emitted after it. Respond with [`Command::AnswerState`].
    StateRequested {
        /// The id of the request.
        request: u64,
        /// The requester.
        by: Uuid,
    },
    /// A notification from a service.
    Notice(Notice),
    /// A state transfer completed. Messages that the state contains are no longer delivered.
    StateFetched {
        /// The operation.
        op: OpId,
        /// The state; `None` for the first member of a group.
        result: Result<Option<FetchedState>, StateFailure>,
    },
    /// A provider begins to send its state in parts. The application must discard any parts of this
    /// operation from an earlier provider and start over. Report progress with
    /// [`Command::TakeState`].
    StateBegins {
        /// The operation.
        op: OpId,
        /// The number of the attempt.
        attempt: u64,
        /// The provider.
        provider: Uuid,
        /// The address from which to read the state (STATE_SOCK).
        socket: Option<SocketAddr>,
    },
    /// The next bytes of the current attempt.
    StatePart {
        /// The operation.
        op: OpId,
        /// The bytes.
        bytes: Bytes,
    },
    /// The provider has sent the whole state. The operation completes when the application reports
    /// [`Taken::All`].
    StateEnds {
        /// The operation.
        op: OpId,
    },
    /// Reports progress in sending a state.
    StateSent {
        /// The id of the request.
        request: u64,
        /// The total number of bytes sent so far.
        bytes: u64,
    },
    /// The transfer of a requested state was aborted, so the application can stop producing that
    /// state.
    StateAbandoned {
        /// The id of the request.
        request: u64,
        /// A human-readable reason.
        why: Arc<str>,
    },
    /// A synchronous send is overdue, and waits for a JGroups member that has never acknowledged one and
    /// may not run RSVP. Emitted once.
    MayHaveNoRsvp {
        /// The member.
        member: Uuid,
    },
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// Flow control admitted the message. It will be delivered to every surviving member.
    Sent,
    /// A synchronous send or a flush ended.
    Synced(SyncOutcome),
    /// A service completed an operation; see [`OpResult::output`].
    Service(AnyValue),
    /// The message was not sent, or the operation was refused.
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

/// Running totals of the requests in the queue of a driver. `accepted - submitted` requests are
/// still waiting in that queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Requests that the driver has accepted from the application.
    pub accepted: u64,
    /// Requests that the driver has submitted to the stack.
    pub submitted: u64,
}

/// The outcome of a synchronous send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncOutcome {
    /// The members that acknowledged.
    pub acknowledged: Vec<Uuid>,
    /// The members that left the view during the wait.
    pub left: Vec<Uuid>,
    /// Members that dropped, or failed to process, the message itself. For a flush, members that may
    /// lack messages of a sender that was removed during it. [`SyncOutcome::observe`] adds others.
    pub failed: Vec<Uuid>,
    /// Members that discarded the message because they have chosen not to receive.
    pub not_subscribed: Vec<Uuid>,
    /// The members of `acknowledged` whose acknowledgement was inferred. These are JGroups members
    /// that did not respond, but for which the stability protocol or the reliable layer has shown
    /// that the message arrived.
    pub by_stability: Vec<Uuid>,
    /// The members that are in none of the other lists.
    pub missing: Vec<Uuid>,
    /// The reason why the wait ended.
    pub end: SyncEnd,
    /// The incidents that concern earlier messages, whether or not another outcome has had them.
    pub incidents: Incidents,
    /// The incidents that need no report, because the lists show them or they are harmless.
    pub accounted: Incidents,
}

/// Why the members in [`SyncOutcome::failed`] are listed there. A member can have several reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureCauses {
    /// They failed the message itself.
    pub own: Vec<Uuid>,
    /// They failed an earlier message.
    pub earlier: Vec<Uuid>,
    /// They may have missed earlier messages during a separation.
    pub separated: Vec<Uuid>,
}

impl SyncOutcome {
    /// Lists the members of the incidents that are not in `cursor` as failed or left. If the wait is
    /// complete, adds the incidents to `cursor`.
    pub fn observe(&mut self, cursor: &mut Incidents) -> FailureCauses {
        let mut causes = FailureCauses { own: self.failed.clone(), ..FailureCauses::default() };
        let incidents = self.incidents.clone();
        if !cursor.has_all(&incidents) {
            // Failures and separations precede departures.
            for incident in incidents.iter().filter(|incident| !cursor.has(incident)) {
                self.list(incident, &mut causes);
            }
        }
        if self.end == SyncEnd::Complete {
            let mut seen = incidents;
            seen.add(&self.accounted);
            cursor.add(&seen);
        }
        causes
    }

    fn list(&mut self, incident: &Incident, causes: &mut FailureCauses) {
        let member = incident.member;
        let cause = match incident.cause {
            _ if self.missing.contains(&member) => return,
            Cause::Failed => &mut causes.earlier,
            Cause::Separated => &mut causes.separated,
            Cause::Left | Cause::LeftUnread => {
                let lists = [&self.acknowledged, &self.not_subscribed, &self.failed, &self.left];
                if !lists.iter().any(|list| list.contains(&member)) {
                    self.left.push(member);
                }
                return;
            }
        };
        cause.push(member);
        let Self { acknowledged, by_stability, not_subscribed, left, failed, .. } = self;
        for list in [acknowledged, by_stability, not_subscribed, left] {
            list.retain(|listed| *listed != member);
        }
        if !failed.contains(&member) {
            failed.push(member);
        }
    }
}

/// The reason why a wait for acknowledgements ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncEnd {
    /// No member is missing.
    #[default]
    Complete,
    /// The wait timed out. The message is not withdrawn.
    TimedOut,
    /// The channel was closed.
    Closed,
    /// The caller cancelled the wait. The message is not withdrawn.
    Abandoned,
}

/// A network fault that an operator should know of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkNotice {
    /// The path to a member drops datagrams that fit the local interface.
    PathMtuReduced {
        /// The member.
        member: Uuid,
        /// A UDP payload size that does not arrive, in bytes.
        dropped: usize,
    },
    /// IP multicast does not reach a member, which therefore gets unicast copies.
    MulticastFailed {
        /// The member.
        member: Uuid,
    },
    /// IP multicast reaches a member again.
    MulticastRestored {
        /// The member.
        member: Uuid,
    },
    /// Connections to the FD_SOCK2 port of a member are refused although the member is alive.
    MonitorRefused {
        /// The member.
        member: Uuid,
    },
    /// TCP connections to a member carry small packets but stall on large ones, so it or this
    /// member must be removed.
    LinkWithoutProgress {
        /// The member at the other end.
        member: Uuid,
        /// The member whose removal was requested: `member` or this member.
        removed: Uuid,
    },
    /// A member responds to other members but not to this one, so one of the two must be removed.
    LinkFailed {
        /// The unreachable member.
        member: Uuid,
        /// The member whose removal was requested: `member` or this member.
        removed: Uuid,
    },
    /// This member is excluded, and stays out of the group because it cannot reach one of its members.
    StayingOut {
        /// The unreachable member.
        member: Uuid,
    },
    /// The link for which this member stayed out works again, or its other end has left the group.
    Returning {
        /// The member at the other end.
        member: Uuid,
    },
}
