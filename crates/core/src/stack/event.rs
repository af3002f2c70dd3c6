//! Events that layers send to each other. Events travel in order and may change a layer's state.
//! For read-only requests, see [`Query`](crate::Query).

use crate::stack::app::{AnswerState, FetchState, TakeState};
use crate::types::suspensions::Suspension;
use crate::wire::PingData;
use crate::wire::route::Route;
use crate::wire::session::RouteHash;
use crate::{AnyValue, Digest, OpId, Suspicion, Uuid, View, ViewChange, ViewId, Withdrawal};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use smallvec::SmallVec;

/// The direction in which a message or event travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dir {
    /// Towards the network.
    Down,
    /// Towards the application.
    Up,
}

/// A notification that travels layer by layer. Any layer may stop it.
#[derive(Clone, Debug, derive_more::From)]
pub enum Event {
    /// Joining, leaving, views and merges.
    Membership(MembershipEvent),
    /// Finding members and their physical addresses.
    Discovery(DiscoveryEvent),
    /// Suspecting members and verifying suspicions.
    Failure(FailureEvent),
    /// Digests, and the purging of stable multicasts.
    Stability(StabilityEvent),
    /// Agreeing on delivered messages before a view is installed.
    Flush(FlushEvent),
    /// Synchronous sends and their acknowledgements.
    Ack(AckEvent),
    /// Backpressure, and the withdrawal of queued messages.
    Flow(FlowEvent),
    /// State transfer.
    State(StateEvent),
    /// This member's interest in direct routes.
    Route(RouteEvent),
    /// An event of a protocol defined outside this crate.
    Extension(AnyValue),
}

/// Joining, leaving, views and merges.
#[derive(Clone, Debug)]
pub enum MembershipEvent {
    /// Down, from the application: joins the group.
    Connect,
    /// Down, from the application: leaves the group.
    Disconnect,
    /// Down, from the admission layer: the application is closing, and its operations end.
    /// `Disconnect` follows once its messages have arrived.
    Closing,
    /// Down, from the admission layer, before `Disconnect`: accepted multicasts or messages of topics may never
    /// arrive, so the leave must not count as graceful. Up, from GMS to ROUTES: another member leaves in that way.
    MessagesAbandoned(alloc::boxed::Box<crate::wire::envelope::Abandoned>),
    /// Down, then up, from GMS: this view is installed. `Group::view` already shows it.
    View(ViewChange),
    /// Down, from GMS at the coordinator: this view is about to be multicast. Layers create their
    /// per-member state, such as receive windows, for the members that join with it.
    PendingView(ViewChange),
    /// Down, from GMS: the join is complete, so messages may be delivered.
    BecomeServer,
    /// Up, from MERGE3 to GMS: members have different views.
    MergeViews {
        /// The views, each with the member that returned it on request.
        views: Vec<(Uuid, View)>,
        /// The view ids that were announced earlier by members that were not queried.
        announced: Vec<(Uuid, ViewId)>,
    },
    /// Down, from GMS to MERGE3: announces the view immediately.
    AnnounceView,
    /// Up, from MERGE3, STABLE and reliable multicast: the given member has a newer view, or sends
    /// although it is not in the installed view.
    NewerView(Uuid),
    /// Down, from GMS: the given member has requested to leave the group voluntarily, and is
    /// still in the view.
    Leaves(Uuid),
    /// Down, from GMS: the given member is next in line, but cannot take over, because it has not
    /// received its join response.
    LacksView(Uuid),
    /// Down, from GMS to reliable unicast: unicasts of this excluded member have been dropped.
    UnicastsRefused(Uuid),
    /// Down, from GMS at every member: the next view removes the given member at its own request.
    LeftVoluntarily(Uuid),
    /// Requests that the coordinator exclude these members. Down, from flow control: they have
    /// granted no credit for longer than the configured limit. Up, from VERIFY_SUSPECT: this member's
    /// link to another has failed, and the coordinator is a JGroups member.
    Exclude(Vec<Uuid>),
}

/// Finding members and their physical addresses.
#[derive(Clone, Debug)]
pub enum DiscoveryEvent {
    /// Down, to discovery: starts a search for members.
    FindMembers {
        /// The purpose, which is returned with the results.
        purpose: Purpose,
        /// The members to look for; `None` selects all.
        wanted: Option<Vec<Uuid>>,
    },
    /// Up, from discovery: the results of a search. Emitted once at the end of the wait for
    /// [`Purpose::Join`], and once per response otherwise.
    Found {
        /// The purpose of the search.
        purpose: Purpose,
        /// The members found.
        members: Vec<Found>,
    },
    /// Down, from GMS to discovery: sends names and physical addresses ahead of a merge message.
    ShareAddresses {
        /// The recipients.
        to: Vec<Uuid>,
        /// The members to describe.
        members: Vec<Uuid>,
    },
    /// Down, from MERGE3 to discovery: tells an rgroups member about a member with another view.
    /// It arrives there as `Found`, for [`Purpose::Merge`].
    Refer {
        /// The recipient.
        to: Uuid,
        /// The member with another view.
        member: Uuid,
    },
    /// Up, from the transport to discovery: messages to the given member are waiting for its
    /// physical address.
    AddressNeeded(Uuid),
    /// Down, from discovery to the transport: the member's entry in the address book was updated.
    AddressLearned(Uuid),
    /// Up, from the transport to discovery: no process listens at this address. `None` means that
    /// the in-process hub has no other member.
    ConnectionRefused(Option<SocketAddr>),
}

/// Suspecting members and verifying suspicions.
#[derive(Clone, Debug)]
pub enum FailureEvent {
    /// Up: these members are suspected. Suspicions are unverified below VERIFY_SUSPECT, and
    /// verified above it.
    Suspect(Vec<Suspicion>),
    /// Up, from a failure detector to GMS: the coordinator is suspected or leaving, and another member
    /// has to act on the suspicions.
    SuccessorAwaited,
    /// Down, from VERIFY_SUSPECT: these suspects are being verified.
    Verify(Vec<Uuid>),
    /// Up or down: these suspects turned out to be alive.
    Unsuspect(Vec<Uuid>),
    /// Up, from FD_SOCK2: the suspect's host refuses connections on all of its monitor ports, so
    /// its process no longer listens.
    AllPortsRefused(Uuid),
    /// Up, from FD_SOCK2 or the transport: the suspect's address still accepts connections, or is
    /// behind a proxy. A broken connection is then no evidence of a crash.
    ConnectionInconclusive(Uuid),
    /// Up, from FD_ALL3 to VERIFY_SUSPECT: the heartbeats of these members are overdue, so they are
    /// probed by unicast. They are not suspected yet.
    Probe(Vec<Uuid>),
    /// Up, from FD_ALL3 to VERIFY_SUSPECT: this member suspects these members, but is not the one
    /// to act on that. Only its own link to them may have failed.
    CheckLinks(Vec<Uuid>),
    /// Down, from VERIFY_SUSPECT to FD_ALL3: this rgroups member has probed this one, so it
    /// may be missing this member's multicasts.
    ProbedBy(Uuid),
    /// Down, from FD_ALL3 to the transport: tests whether IP multicast reaches all members.
    CheckMulticast,
    /// Up, from the transport to VERIFY_SUSPECT: the connection to this member broke.
    ConnectionLost(Uuid),
    /// Down, from VERIFY_SUSPECT to the transport: this JGroups member has answered a probe.
    ProbeAnswered(Uuid),
}

/// Digests, and the purging of stable multicasts.
#[derive(Clone, Debug)]
pub enum StabilityEvent {
    /// Down, from GMS: creates receive windows for the members of this digest that have none. A
    /// digest lists, for each sender, the highest sequence numbers delivered and received.
    SetDigest(Digest),
    /// Down, from GMS at a merge: like `SetDigest`, and also advances windows that are behind the
    /// digest.
    MergeDigest(Digest),
    /// Down, from STABLE: every member has delivered up to `delivered`. `received` is the highest
    /// sequence number that any member has received.
    Stable(Digest),
    /// Down, from GMS or state transfer: suspends the stability protocol, so that multicasts that a
    /// member may still need are not purged. It resumes at a `ResumeStable` with the same reason,
    /// or after the given timeout.
    SuspendStable(Suspension, core::time::Duration),
    /// Down: ends the given suspension of STABLE.
    ResumeStable(Suspension),
    /// Down, from an operator: STABLE sends its report without waiting for its timer.
    ReportNow,
    /// Down, from GMS at a merge and from RSVP during a flush: the highest sequence numbers that
    /// these members have sent. Unlike `MergeDigest`, this skips no messages: reliable multicast
    /// requests the retransmission of any that it lacks up to these sequence numbers.
    HighestSent(Digest),
    /// Up, from STABLE in views with JGroups members: tells the layers above up to which sequence
    /// numbers every member has delivered. The digest is that of `Stable`, which travels only down.
    StableEverywhere(Digest),
    /// Up, from reliable multicast: the given member requested multicasts that this member has
    /// already purged.
    PurgedRequested(Uuid),
}

/// Agreeing on delivered messages before a view is installed.
#[derive(Clone, Debug)]
pub enum FlushEvent {
    /// From GMS: this view is accepted, but is not installed until the surviving members agree on
    /// the last multicasts of the departed ones. Completes with `Repaired`. It travels down, and for
    /// a synchronous view change up before that, so that total order stops first.
    Freeze {
        /// The view.
        view: ViewChange,
        /// Set if the view change is synchronous: the surviving members also agree on their own
        /// messages, and wait this long for a member that does not respond.
        synchronous: Option<Duration>,
    },
    /// Up, from reliable multicast: the frozen view may be installed.
    Repaired {
        /// The id of the view.
        view: ViewId,
        /// For a synchronous view change, whether all members agreed. `false` means that no
        /// response arrived in time.
        agreed: bool,
    },
    /// Down, from GMS: a view was installed and reported to the application. Releases the messages
    /// that were held back while the members agreed on a synchronous view change.
    ReleaseHeldMessages,
    /// Down, from GMS: a further view change is waiting behind the frozen view (see `Freeze`). A
    /// view that results from a merge cannot be replaced by a later one, so reliable multicast
    /// shortens its wait for the agreement instead.
    ViewOvertaken {
        /// The members of the frozen view that are suspected, or that the further view removes.
        lost: Vec<Uuid>,
    },
    /// Down, from GMS: this member has not joined yet, and will install no view before the given one.
    /// Tail repair for that view need not wait for it.
    NothingDelivered {
        /// The member that waits for a report.
        decider: Uuid,
        /// The id of the view.
        view: ViewId,
    },
    /// Up, from reliable multicast: a member is still receiving the multicasts that precede a
    /// synchronous view.
    CatchingUp {
        /// The member.
        member: Uuid,
        /// The id of the view.
        view: ViewId,
    },
    /// Down, from SEQUENCER: view synchrony was violated. Some members deliver a message in the
    /// installed view, and others delivered it before that view.
    DeliveredInAnotherView,
    /// Up, from reliable multicast: these members block a synchronous view change.
    ViewBlockedBy(Vec<Uuid>),
    /// Up, from reliable multicast: these surviving members appear not to have received the frozen
    /// view.
    ViewMissingAt(Vec<Uuid>),
}

/// The body of [`AckEvent::Unsubscribed`].
#[derive(Clone, Debug)]
pub struct Unsubscribed {
    /// The member.
    pub peer: Uuid,
    /// The hashes of the topics.
    pub topics: alloc::collections::BTreeSet<RouteHash>,
}

/// Synchronous sends and their acknowledgements.
#[derive(Clone, Debug)]
pub enum AckEvent {
    /// Down, to ROUTES, repeatedly during a flush or a leave: asks the addressees of direct messages to
    /// confirm their arrival now.
    ConfirmDirect,
    /// Up, from ROUTES to RSVP: messages of a direct topic have been admitted.
    Addressed(alloc::boxed::Box<Addressed>),
    /// Up, from ROUTES to RSVP: a silent member has been sent topics to which it does not subscribe.
    Unsubscribed(alloc::boxed::Box<Unsubscribed>),
    /// Up, from ROUTES to RSVP: the session with a member was replaced. Neither the direct messages that it
    /// has not acknowledged nor their acknowledgements need arrive.
    SessionReset {
        /// The member.
        peer: Uuid,
        /// The number of the view that has ended a separation from it, if that is the cause.
        reunited_in: Option<u64>,
        /// Whether it may lack messages of direct topics.
        has_lost_messages: bool,
    },
    /// Up, from ROUTES to RSVP: this member may lack direct messages, although no separation has caused that.
    MissedDirect,
    /// Up, from ROUTES to RSVP: a member has confirmed a subscription whose subscribe had returned already.
    LateSubscribe {
        /// The member, which may have published without this one meanwhile.
        peer: Uuid,
        /// The hash of the topic or the prefix.
        route: RouteHash,
        /// Whether it is a prefix.
        is_prefix: bool,
    },
    /// Down, from the admission layer, repeatedly before a leave: asks the given member (`None`:
    /// every member) to confirm the messages sent to it before the first such event.
    Confirm(Option<Uuid>),
    /// Down, from RSVP or flow control: an acknowledgement of a synchronous send, or credit, is
    /// overdue from these members. The reliable layers remind them of messages that they may have
    /// missed.
    Unacknowledged(Vec<Uuid>),
    /// Up, from the reliable layers: a message that requests an acknowledgement is in the window,
    /// with all its fragments. Earlier messages may still be missing. Emitted only for the level
    /// `OnReceive` and for this member's own multicasts.
    SyncArrived {
        /// Its sender.
        from: Uuid,
        /// The id of the send.
        id: u64,
    },
    /// Up, from total order: this member has missed this author's multicast with this seqno.
    MissedOrdered(Uuid, i64),
    /// Up, from reliable multicast: GMS must send a
    /// [receipt request](crate::types::message::receipt_request_header) to this member (`None`: all).
    ReceiptRequestDue(Option<Uuid>),
    /// Down, from RSVP: a synchronous unicast that is a receipt request was sent.
    ReceiptRequested {
        /// The id of the send.
        id: u64,
        /// Its destination.
        to: Uuid,
    },
    /// Down, from GMS: this member has answered some receipt request.
    ReceiptArrived(Uuid),
    /// Down, from total order: asks this JGroups member for `Dequeued`.
    RequestReceipt(Uuid),
    /// Up, from GMS: the digest entry in a member's response to a receipt request.
    Dequeued {
        /// The member.
        by: Uuid,
        /// The seqno up to which it has dequeued its own multicasts. It may still be delivering them.
        last: i64,
    },
    /// Up, from reliable multicast: a member has answered a synchronous receipt request.
    ReceiptConfirmed {
        /// The id of the send.
        id: u64,
        /// The member.
        by: Uuid,
    },
    /// Down, repeatedly during a flush or a leave: asks an rgroups member for `Receipts`.
    CollectReceipts {
        /// The member, which may be the local one.
        sender: Uuid,
        /// The last of its multicasts that the operation covers.
        last: i64,
    },
    /// Up, from reliable multicast: the progress of the members that take no part in flushes.
    Receipts {
        /// The sender of the multicasts.
        sender: Uuid,
        /// The seqno up to which each of those members has consumed them.
        consumed: Vec<(Uuid, i64)>,
    },
    /// Down, from RSVP: retransmits a synchronous send to the members whose acknowledgement is
    /// overdue.
    RepeatSync {
        /// The id of the send.
        id: u64,
        /// The members that have not acknowledged.
        to: Vec<Uuid>,
    },
    /// Down, from the admission layer to RSVP: starts an operation that waits until all members
    /// have delivered all multicasts sent so far by any member.
    Flush {
        /// The operation.
        op: OpId,
        /// The deadline; `None` waits indefinitely.
        until: Option<crate::Time>,
        /// What the flush waits for.
        goal: FlushGoal,
    },
    /// Up, from the reliable layers: their own acknowledgements show that a synchronous send of
    /// this member and all earlier messages have arrived. RSVP can use this in place of an RSVP
    /// acknowledgement that it has not received.
    SyncCovered {
        /// The id of the send.
        id: u64,
        /// The member at which they arrived; `None` means every member of the view.
        by: Option<Uuid>,
    },
}

/// Backpressure, and the withdrawal of queued messages.
#[derive(Clone, Debug)]
pub enum FlowEvent {
    /// Down, from the admission layer: an operation of the local application is pending, after a turn
    /// in which none was.
    CallsPending,
    /// Down, from the admission layer: see [`Command::ReadersProgressed`](crate::Command).
    ReadersProgressed,
    /// Down, from the reliable layers to the transport: this JGroups member has requested a
    /// retransmission, which is its only report of packet loss.
    LossReported(Uuid),
    /// Down, from the admission layer: the operation expired or was cancelled. The layer that still
    /// queues its message removes it and reports the send as refused. A message that flow control
    /// has already admitted is not affected.
    Withdraw {
        /// The operation.
        op: OpId,
        /// The reason.
        cause: Withdrawal,
    },
    /// Up, from flow control and RSVP: a queue that was full accepts messages again.
    Writable,
    /// Up, from reliable multicast: this member's send window became full of unstable multicasts,
    /// or has capacity again.
    SendWindowStatus {
        /// Whether the window is full, so that no multicast may be admitted.
        full: bool,
    },
}

/// The content of [`AckEvent::Addressed`].
#[derive(Clone, Debug)]
pub struct Addressed {
    /// The hash of the topic, unless a higher layer has made its frame unreadable.
    pub route: Option<RouteHash>,
    /// The hashes of its prefixes.
    pub prefixes: SmallVec<RouteHash, 2>,
    /// The id of the send, if the message is synchronous.
    pub id: Option<u64>,
    /// The addressees that want the topic.
    pub subscribers: SmallVec<Uuid, 4>,
    /// The other addressees, which get a synchronous message because they have not confirmed earlier ones.
    pub former: Vec<Uuid>,
}

/// Requests to [ROUTES](crate::protocols::routes). All travel down, and unless noted from the
/// admission layer. Subscriptions count even while the member has no view.
#[derive(Clone, Debug)]
pub enum RouteEvent {
    /// Counts a subscription to the route.
    Subscribe(Route),
    /// Ends one subscription to the route.
    Unsubscribe(Route),
    /// Starts an operation that completes when the members of the view have confirmed this member's
    /// interest, or after a second. It is refused before the join.
    AwaitInterest {
        /// The route, or `None` for all that have a subscription.
        route: Option<Route>,
        /// The operation.
        op: OpId,
    },
    /// Requests a [notice](crate::protocols::routes::Servers) whenever the members that have subscribed to
    /// the route of a method change. Initially, none is taken to have.
    WatchServers(Route),
    /// Ends those notices.
    UnwatchServers(Route),
    /// From RPC: the caller waits no longer for a reply that may be unsent.
    CancelReply {
        /// The receiver of the reply.
        caller: Uuid,
        /// Its id of the RPC.
        id: i64,
    },
}

/// State transfer.
#[derive(Clone, Debug)]
pub enum StateEvent {
    /// Up, to state transfer: these multicasts are not passed to the application, although the
    /// digest counts them as delivered. A state that this member provides therefore does not
    /// contain them.
    Skipped {
        /// The member whose sequence numbers they have.
        of: Uuid,
        /// The sequence number before the first one.
        after: i64,
        /// The sequence number of the last one.
        last: i64,
    },
    /// Up, from fragmentation to state transfer: a JGroups member's multicast has ended whose first
    /// fragment was sent before this member joined. JGroups does not repeat fragments.
    MissedFragments {
        /// The member that sent it.
        author: Uuid,
        /// The stream and sequence number of its last fragment.
        last: (Uuid, i64),
    },
    /// Up, from SEQUENCER to state transfer: a message was ordered again and is not delivered, because
    /// this member has delivered it before.
    OrderedAgain {
        /// The member that sent it.
        author: Uuid,
        /// The author's own sequence number.
        seqno: i64,
        /// The stream and sequence number of the second copy, if it has them.
        position: Option<(Uuid, i64)>,
    },
    /// Down, from the admission layer to state transfer: requests the application state of another
    /// member.
    FetchState(FetchState),
    /// Down, from the admission layer to state transfer: the application's response to a request.
    AnswerState(AnswerState),
    /// Down, from the admission layer to state transfer: the application's progress in receiving a
    /// state.
    TakeState(TakeState),
}

/// The purpose of a discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Purpose {
    /// GMS is joining a group.
    Join,
    /// MERGE3 is announcing the installed view.
    Merge,
    /// The transport is resolving physical addresses, or an observer is looking for members.
    Addresses,
    /// GMS asks the wanted members, by unicast, whether they are alive and have joined.
    Probe,
}

/// What a flush waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushGoal {
    /// The applications have consumed the messages.
    Consumption,
    /// The messages are queued for the applications, so that the state of the topic with this hash
    /// can be fetched.
    Delivery(crate::wire::session::RouteHash),
}

/// A member that discovery found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The member.
    pub member: Uuid,
    /// Whether it has joined a group.
    pub server: bool,
    /// Whether it is the coordinator of its group.
    pub coordinator: bool,
    /// Whether the member itself sent this information.
    pub first_hand: bool,
    /// Its physical address, if the response included one.
    pub physical: Option<SocketAddr>,
}

impl Found {
    /// Converts discovery data received from `src`. Returns `None` if the data has no member UUID.
    #[must_use]
    pub fn from_ping(src: Uuid, p: &PingData) -> Option<Self> {
        let member = p.sender.as_ref()?.uuid()?;
        Some(Found {
            member,
            first_hand: member == src,
            server: p.server || p.coordinator,
            coordinator: p.coordinator,
            physical: p.physical.and_then(|a| a.socket_addr()),
        })
    }
}

bitflags::bitflags! {
    /// The events that can occur once per message. They reach only the layers that select them in
    /// [`Interests::frequent_events`](crate::Interests::frequent_events).
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct FrequentEvents: u8 {
        /// [`FlowEvent::CallsPending`].
        const CALLS_PENDING = 1;
        /// [`AckEvent::SyncArrived`].
        const SYNC_ARRIVED = 2;
        /// [`StateEvent::Skipped`].
        const SKIPPED = 4;
    }
}

impl Event {
    /// Returns the flag of this event, or none if the event is not frequent.
    pub(crate) fn frequency_flag(&self) -> FrequentEvents {
        match self {
            Event::Flow(FlowEvent::CallsPending) => FrequentEvents::CALLS_PENDING,
            Event::Ack(AckEvent::SyncArrived { .. }) => FrequentEvents::SYNC_ARRIVED,
            Event::State(StateEvent::Skipped { .. }) => FrequentEvents::SKIPPED,
            _ => FrequentEvents::empty(),
        }
    }

    /// Creates a [`StateEvent::Skipped`] for one multicast.
    pub(crate) fn skipped(of: Uuid, seqno: i64) -> Self {
        Event::State(StateEvent::Skipped { of, after: seqno.saturating_sub(1), last: seqno })
    }
}
