//! Synchronous queries between layers, each with its own reply type.
//!
//! A query carries a [`Reply`] slot. The stack offers it to one layer after another until a layer
//! fills the slot:
//!
//! ```
//! # use rgroups_core::{Cx, Digest, Query};
//! # fn example(cx: &Cx<'_>) {
//! let digest: Option<Digest> = cx.ask_below(|reply| Query::Digest(reply));
//! # }
//! ```
//!
//! `None` always means that no layer replied. A reply of the wrong type does not compile.

use crate::stack::app::Backlog;
use crate::stack::queued::Filter;
use crate::wire::envelope::{Abandoned, LastOrdered};
use crate::wire::route::Route;
use crate::wire::session::RouteHash;
use crate::{Digest, Pool, Suspicion, SyncLevel, Time, Uuid, VecMap, ViewId};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::Cell;
use core::time::Duration;

/// Identifies a reliable message: its sender, its unicast connection if any, and its seqno.
pub type MessageId = (Option<Uuid>, Option<i16>, i64);

/// The slot in which a layer stores its reply to a [`Query`].
#[derive(derive_more::Debug)]
#[debug("Reply")]
pub struct Reply<T>(Cell<Option<T>>);

/// Proof that a layer has filled a [`Reply`].
#[derive(Debug)]
pub struct Replied(());

impl<T> Reply<T> {
    /// Stores the reply. Return the result from [`Protocol::answer`](crate::Protocol::answer).
    #[inline]
    pub fn send(&self, value: T) -> Option<Replied> {
        self.0.set(Some(value));
        Some(Replied(()))
    }

    /// Builds a query, lets `offer` pass it to layers, and returns the stored reply.
    #[inline]
    pub(crate) fn collect(
        query: impl FnOnce(&Self) -> Query<'_>,
        offer: impl FnOnce(&Query<'_>) -> Option<Replied>,
    ) -> Option<T> {
        let reply = Self(Cell::new(None));
        offer(&query(&reply))?;
        reply.0.into_inner()
    }
}

/// The reply to [`Query::SearchStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchStatus {
    /// The result of a search is conclusive.
    Conclusive,
    /// No lookup of the discovery source has succeeded yet.
    SourceUnread,
}

/// A read-only request to other layers. The nearest layer that can reply does so.
///
/// Each variant holds its arguments, followed by the slot for the reply. A name in parentheses at
/// the end of a sentence is the layer that replies. GMS is the group membership protocol, and
/// admission is the layer that accepts and queues the application's sends.
#[derive(Debug)]
#[non_exhaustive]
pub enum Query<'a> {
    /// This member's [digest](crate::Digest) (reliable multicast).
    Digest(&'a Reply<Digest>),
    /// Like [`Query::Digest`], for the given sender only (reliable multicast).
    DigestOf(Uuid, &'a Reply<Digest>),
    /// Like [`Query::Digest`], but no entry is below the agreed start of the given synchronous view
    /// (reliable multicast).
    DigestAtView(ViewId, &'a Reply<Digest>),
    /// Whether a message can be admitted now, and which members limit it (flow control).
    SendCapacity {
        /// The destination; `None` for a multicast.
        dest: Option<Uuid>,
        /// Whether the message is out of band.
        oob: bool,
        /// The payload length in bytes.
        bytes: usize,
        /// Receives the capacity.
        reply: &'a Reply<SendCapacity>,
    },
    /// The credit account with each peer, in either the multicast or the unicast pool (flow
    /// control).
    Credits(Pool, &'a Reply<Vec<CreditAccount>>),
    /// The receive and retransmission windows (reliable layers).
    Windows(&'a Reply<Vec<WindowGauge>>),
    /// The send window for this member, if there is one (reliable unicast).
    UnicastSendWindow(Uuid, &'a Reply<WindowGauge>),
    /// Whether, at the given time, other members may have installed a merged view that includes
    /// this member and that it has not installed yet (GMS).
    MergeImminent(Time, &'a Reply<bool>),
    /// The current suspicions (failure detection).
    Suspects(&'a Reply<Vec<Suspicion>>),
    /// Whether the given member stays in the view, and is not known to lack it (GMS).
    CanCoordinate(Uuid, &'a Reply<bool>),
    /// The progress of the stability protocol (STABLE).
    Stability(&'a Reply<StabilityGauge>),
    /// The fragment size in bytes, which is the credit that a large message needs to start
    /// (fragmentation).
    FragmentSize(&'a Reply<u64>),
    /// The number of bytes buffered for fragmented messages of the given sender that are not
    /// completely received yet (fragmentation).
    Reassembling(Uuid, &'a Reply<u64>),
    /// The members that block further synchronous sends to subsets, because too many earlier ones
    /// are pending (RSVP). No reply means that such sends may proceed.
    SubsetBlockers(&'a Reply<Vec<Uuid>>),
    /// How many more bytes of unicasts can be buffered for a sender that is not in the view (GMS).
    ///
    /// GMS holds such unicasts until a view includes their sender, up to a limit per sender and a
    /// total limit. Reliable unicast asks before it acknowledges them, because an acknowledged
    /// message is not retransmitted if GMS has to drop it.
    HoldCapacity {
        /// The sender.
        from: Uuid,
        /// The bytes from this sender that reliable unicast has buffered and will pass up later,
        /// including a fixed overhead per message. They count against the limit per sender.
        coming: u64,
        /// The sum of `coming` over all senders that are not in the view. It counts against the
        /// total limit.
        total_buffered: u64,
        /// Receives the capacity in bytes.
        reply: &'a Reply<u64>,
    },
    /// Bytes that this member may multicast before its send window is full (reliable multicast).
    SendWindowCapacity(&'a Reply<u64>),
    /// The messages that were accepted for sending but still wait in a queue, for example for
    /// credit, and the members that block them. A layer replies only if it has such messages.
    Unsent(&'a Reply<Outstanding>),
    /// Whether an application message that matches the filter is still queued, and so has no
    /// sequence number yet. Synchronous sends and flushes wait for such messages in order not to
    /// overtake them. A layer replies only if it has a match.
    Queued(Filter, &'a Reply<()>),
    /// How far the application's sends have progressed into the stack (admission). A flush uses
    /// this to wait for all sends that preceded it.
    ///
    /// Admission numbers the application's messages consecutively, and the first value is the
    /// number that the next one will get ([`Message::serial`](crate::Message::serial)). The second
    /// value counts the requests that the driver has accepted from the application, and those that
    /// it has passed to the stack. The difference is still in the driver's queue.
    Submissions(&'a Reply<(u64, Backlog)>),
    /// The confirmations that are still missing after
    /// [`AckEvent::Confirm`](super::event::AckEvent::Confirm), with which a leaving member asks the
    /// others whether its messages have arrived. A layer replies only if it is still waiting
    /// (reliable layers).
    Unconfirmed(&'a Reply<Outstanding>),
    /// Whether a new message to the destination (`None` for a multicast) would be stopped at the
    /// admission layer, before it reaches flow control. Admission replies only if so: earlier
    /// messages to the destination are queued, the multicast send window is full, or the channel is
    /// closed.
    HeldByAdmission(Option<Uuid>, &'a Reply<()>),
    /// Whether the admission layer's queue of waiting messages is full. Admission replies only if
    /// it is, with the maximum number of messages.
    QueueFull(&'a Reply<u64>),
    /// The cost in bytes of the messages that wait in the admission layer although their sends have
    /// completed.
    AcceptedBytes(&'a Reply<u64>),
    /// What a direct route can send to one member, or else to its subscribers, without waiting (ROUTES).
    DirectCapacity(Route, Option<Uuid>, &'a Reply<DirectCapacity>),
    /// A copy of all that limits the direct routes (ROUTES).
    DirectRoom(&'a Reply<Box<dyn DirectRoom>>),
    /// The members that keep the waiting messages of such a route from being admitted (ROUTES).
    DirectBlockers(Route, Option<Uuid>, &'a Reply<DirectBlockers>),
    /// The members that are known to want a topic (ROUTES).
    Subscribers(Route, &'a Reply<Vec<Uuid>>),
    /// The members that have reported a full window at this member, each with the window (ROUTES).
    BlockedPublishers(&'a Reply<Vec<(Uuid, RouteHash)>>),
    /// The position of the next message of a direct topic. It is `None` while an accepted one with a lower
    /// serial number than this waits for a window (ROUTES).
    DirectPosition(u64, &'a Reply<Option<u64>>),
    /// Whether all addressees but the listed ones have confirmed the arrival of the messages below this
    /// position (ROUTES).
    DirectArrived(u64, Arc<[Uuid]>, &'a Reply<bool>),
    /// The members for which a subscription will get a gap, because its subscribe has completed without
    /// their confirmation. A hash selects the subscriptions to one topic (ROUTES).
    AwaitedConfirmations(Option<crate::wire::session::RouteHash>, &'a Reply<Vec<Uuid>>),
    /// The members that have not confirmed all that they were sent on the direct topic with this hash
    /// (RSVP).
    UnconfirmedAddressees(RouteHash, &'a Reply<Vec<Uuid>>),
    /// The hashes of the prefixes of the direct topic with this hash, if RSVP remembers the topic.
    TopicPrefixes(RouteHash, &'a Reply<Vec<RouteHash>>),
    /// The direct topics whose messages a leave would give up now. The lists of the receivers lack the
    /// prefixes (ROUTES).
    AbandonedTopics(&'a Reply<Abandoned>),
    /// The cost in bytes of the direct messages that wait although their sends have completed (ROUTES).
    DirectBacklog(&'a Reply<u64>),
    /// The bytes of accepted direct messages whose arrival is not confirmed, and the members that delay
    /// them. ROUTES replies only if there are any.
    UnconfirmedDirect(&'a Reply<Outstanding>),
    /// The size in bytes up to which packets are filled (transport).
    PacketSize(&'a Reply<u64>),
    /// Whether a multicast is one packet, rather than a copy for each member (transport).
    HasMulticast(&'a Reply<bool>),
    /// The bytes that a layer adds to every message that it wraps in another (total order).
    WrappingOverhead(&'a Reply<usize>),
    /// The smoothed round-trip time to the given member, once it has been measured (UDP).
    RoundTripTime(Uuid, &'a Reply<Duration>),
    /// Whether congestion control has a copy of the message queued for the member or group (UDP).
    IsQueued(MessageId, Option<Uuid>, &'a Reply<bool>),
    /// The bytes of the unicasts to the member that wait for congestion control (UDP).
    QueuedFor(Uuid, &'a Reply<u64>),
    /// A header that makes a JGroups member consume an otherwise empty message, for the probes of
    /// the UDP transport (VERIFY_SUSPECT, reliable multicast).
    ProbeHeader {
        /// Whether the member should also respond.
        needs_response: bool,
        /// Receives the header and its protocol id.
        reply: &'a Reply<(crate::wire::ProtId, crate::wire::Header)>,
    },
    /// When the last message of the given member arrived, in
    /// [`Cx::running_time`](crate::Cx::running_time) (FD_ALL3).
    LastSeen(Uuid, &'a Reply<Time>),
    /// The maximum size in bytes of a payload plus its headers (fragmentation, else the transport).
    MaxPayload(&'a Reply<u64>),
    /// The member that orders multicasts; `None` before the first view (total order).
    Sequencer(&'a Reply<Option<Uuid>>),
    /// This member's last ordered multicast, if it has one (total order).
    LastOrdered(&'a Reply<LastOrdered>),
    /// Whether this multicast of this author was addressed to the local member, which has delivered
    /// neither it nor a later one (total order).
    LacksOrdered(Uuid, LastOrdered, &'a Reply<bool>),
    /// The seqno of this member's last multicast, unless it has come back from the sequencer (total order).
    LastAwaitingOrder(&'a Reply<i64>),
    /// Whether the local member has delivered the multicast of this author with this seqno (total order).
    HasOrdered(Uuid, i64, &'a Reply<bool>),
    /// Whether this non-member may have joined and left in views that the local member skips (GMS).
    /// Other members may then have delivered its ordered messages.
    InSkippedView(Uuid, &'a Reply<bool>),
    /// The lowest first sequence number of each sender's partly received multicasts (fragmentation).
    /// This includes reassembled multicasts that SEQUENCER, above fragmentation, has not passed up.
    PartlyReceived {
        /// The sequencer, and the seqno up to which its stream has reached the asking layer.
        ordered_up_to: Option<(Uuid, i64)>,
        /// Receives the result.
        reply: &'a Reply<VecMap<Uuid, i64>>,
    },
    /// Whether a multicast was delivered out of order, ahead of an earlier one of its sender
    /// (reliable multicast, total order). The digest cannot express this, so state transfer
    /// postpones taking a snapshot.
    DeliveredAhead(&'a Reply<bool>),
    /// Recently departed members with their last delivered sequence numbers, latest first
    /// (reliable multicast).
    FormerMembers(&'a Reply<Vec<(Uuid, i64)>>),
    /// The last sequence number that the given member used for a multicast before the installed
    /// view merged its partition with this member's (reliable multicast). Without view synchrony it
    /// is a lower bound.
    MergeBoundary(Uuid, &'a Reply<i64>),
    /// The maximum size of a state in bytes (state transfer).
    StateLimit(&'a Reply<u64>),
    /// How members are discovered, for log messages: for example "by multicast" (discovery).
    DiscoveryMethod(&'a Reply<String>),
    /// Whether a joiner may conclude that no group exists if it has found none (discovery).
    SearchStatus(&'a Reply<SearchStatus>),
    /// Whether a discovery layer has yet to report the result of a joiner's search.
    IsSearching(&'a Reply<bool>),
    /// Whether a joiner can find this member's group, by multicast or because the discovery source
    /// lists one of its members (discovery).
    IsDiscoverable(&'a Reply<bool>),
    /// The `flush_timeout` and `max_close_time` attributes, in this order (BARRIER). State transfer
    /// uses them as its time limits.
    Barrier(&'a Reply<(Duration, Duration)>),
    /// The highest sequence number up to which a sender's messages were delivered upwards
    /// (reliable layers).
    DeliveredUpTo {
        /// The sender.
        of: Uuid,
        /// Selects its multicasts, rather than its unicasts to this member.
        multicast: bool,
        /// Receives the sequence number.
        reply: &'a Reply<i64>,
    },
    /// Whether the member has acknowledged a unicast, which shows that the link to it has worked in
    /// both directions (reliable unicast).
    HasAcknowledged(Uuid, &'a Reply<bool>),
    /// Whether messages that followed this position may never be delivered here (reliable layers).
    /// This happens if the multicast window was restarted at or beyond the position, or the unicast
    /// connection was replaced. Fragmentation then discards the incomplete message.
    InterruptedAfter(StreamPosition, &'a Reply<bool>),
    /// The highest seqno that had arrived on the connection from this member when GMS last dropped
    /// its unicasts (reliable unicast). No reply means that none were dropped.
    RefusedUpTo(Uuid, &'a Reply<i64>),
    /// Whether received messages of the given sender are buffered, and will not be delivered until
    /// another view is installed (GMS, total order).
    HeldForView(Uuid, &'a Reply<bool>),
    /// When a fragment of a large, unfinished multicast was last repeated for new members: by this
    /// member (reliable multicast), or by any member (fragmentation).
    FragmentRepeatedAt(&'a Reply<crate::Time>),
    /// Whether packets travel over connections (transport).
    HasConnections(&'a Reply<bool>),
    /// Until when the given member, removed for a failed link, may not merge back (VERIFY_SUSPECT2).
    QuarantinedUntil(Uuid, &'a Reply<crate::Time>),
    /// Whether a send window bounds the unacknowledged multicasts, as with NAKACK4.
    HasBoundedWindow(&'a Reply<bool>),
    /// Whether all multicasts are blocked for a synchronous view change (reliable multicast).
    MulticastsBlocked(&'a Reply<bool>),
    /// How long a send in the given pool may wait for credit before it fails. Flow control replies
    /// only if it is configured to fail sends that a slow member blocks.
    SendTimeout(Pool, &'a Reply<Duration>),
    /// The longest time until a silent member is suspected (FD_ALL3).
    SuspicionDelay(&'a Reply<Duration>),
    /// The level and timeout that apply to a message flagged `RSVP` (RSVP). No reply means that the
    /// stack has no RSVP layer.
    SyncDefaults(&'a Reply<(SyncLevel, Duration)>),
}

/// The position of a received message in the reliable stream that carried it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamPosition {
    /// In a member's multicasts.
    Multicast {
        /// The member that assigned the sequence number.
        of: Uuid,
        /// The sequence number.
        seqno: i64,
    },
    /// In a unicast connection.
    Unicast {
        /// The sender.
        of: Uuid,
        /// The connection.
        conn_id: i16,
    },
}

/// The reply to [`Query::DirectCapacity`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectCapacity {
    /// The cost of the messages that fit, in bytes.
    pub bytes: u64,
    /// The addressee with the least room, if there is any.
    pub limited_by: Option<Uuid>,
    /// The most bytes that one of the route's windows has outstanding.
    pub outstanding: u64,
}

impl DirectCapacity {
    /// The capacity of a route that no member limits.
    pub const UNLIMITED: Self = Self { bytes: u64::MAX, limited_by: None, outstanding: 0 };
}

/// The reply to [`Query::DirectRoom`]. It answers for any route without the stack, as of the query.
pub trait DirectRoom: core::fmt::Debug + Send {
    /// Answers like [`Query::DirectCapacity`].
    fn capacity(&self, route: &Route, dest: Option<Uuid>) -> DirectCapacity;

    /// Returns whether one message that costs `cost` bytes is admitted, even if it exceeds that capacity.
    fn fits(&self, route: &Route, dest: Option<Uuid>, cost: u64) -> bool;

    /// Returns the number of its entries, to which the cost of a copy is proportional.
    fn entries(&self) -> usize;
}

/// The reply to [`Query::DirectBlockers`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirectBlockers {
    /// The members that have no room for the next message.
    pub members: Vec<Uuid>,
    /// Those of them at which the unconsumed messages of other routes may be the cause.
    pub by_other_routes: Vec<Uuid>,
}

/// Messages that are not sent yet, or confirmations that are not received yet. A member waits for
/// both before it leaves the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outstanding {
    /// The number of messages, responses or bytes. It keeps changing while there is progress.
    pub count: u64,
    /// The members that block them.
    pub by: Vec<Uuid>,
}

/// The progress of the stability protocol.
///
/// In each round, the members report to the coordinator what they have delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StabilityGauge {
    /// Whether this member's multicasts wait because its send window is full.
    pub window_full: bool,
    /// At the coordinator: the members that have not reported in the current round.
    pub waiting_for: Vec<Uuid>,
    /// At the coordinator: the senders that had unstable messages in the last complete round.
    pub held_back: Vec<HeldBack>,
    /// The multicast payload bytes delivered since the last stability event. Each message counts as
    /// at least 128 bytes.
    pub bytes: u64,
    /// Of the received multicasts that are not stable yet, the one that arrived first; `None` if
    /// there is none.
    pub oldest: Option<Unstable>,
}

/// A multicast that is not yet known to have been delivered by every member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unstable {
    /// The sender.
    pub sender: Uuid,
    /// The sequence number of the multicast, which is the lowest of this sender that is not stable.
    pub oldest: i64,
    /// The earliest time at which the multicast may have arrived. Arrival times are recorded only
    /// once between two of this member's stability reports, so it may have arrived up to that
    /// interval later.
    pub since: crate::Time,
}

/// A sender whose multicasts cannot become stable yet, and the member that delays them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldBack {
    /// The sender.
    pub sender: Uuid,
    /// The sequence number of the sender's first multicast that not every member has delivered.
    pub oldest: i64,
    /// The member that has not delivered that message.
    pub by: Uuid,
}

/// The capacity of a flow-control queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SendCapacity {
    /// Whether the queue accepts the message. It may still have to wait there for credit.
    pub queue_open: bool,
    /// Whether the message would be sent immediately.
    pub immediate: bool,
    /// The payload bytes that could be sent immediately.
    pub credit: u64,
    /// The payload bytes that the queue still accepts while it is blocked.
    pub free_bytes: u64,
    /// The number of messages that the queue still accepts while it is blocked.
    pub free_messages: u64,
    /// The members that block the message, unless it is `immediate`.
    pub limited_by: Vec<Uuid>,
}

/// The send and receive sides of the credit account with one peer in one pool. All amounts are in
/// bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreditAccount {
    /// The peer. In the multicast pool, this member has an account with itself too.
    pub peer: Uuid,
    /// The unused credit that the peer has granted to this member.
    pub balance: u64,
    /// The balance for display in diagnostics: `balance` minus the cost of the first message in
    /// each blocked queue. A negative value is the credit that the peer must still grant before
    /// those messages can be sent.
    pub shown: i64,
    /// The credit needed to send all messages that are queued for this peer.
    pub waiting: u64,
    /// Bytes received from the peer that the local application has not consumed yet.
    pub unconsumed: u64,
    /// Bytes from the peer that the local application has consumed, but for which this member has
    /// not returned credit yet.
    pub ungranted: u64,
    /// Whether the peer has requested credit that this member has not granted in full.
    pub is_peer_waiting: bool,
    /// The maximum credit.
    pub max: u64,
    /// The total cost of the messages sent to the peer since the account was opened.
    pub charged: u64,
}

/// A snapshot of one window: the buffer in which a reliable layer keeps the messages of one stream
/// for ordering and retransmission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowGauge {
    /// The sender, for a receive window; the destination, for a unicast send window. This member's
    /// own multicast window is also its send window.
    pub peer: Uuid,
    /// The kind of window.
    pub kind: WindowKind,
    /// The highest sequence number whose message is no longer needed and was removed from the
    /// window.
    pub low: i64,
    /// The sequence number up to which all messages are delivered or, in a send window,
    /// acknowledged.
    pub delivered: i64,
    /// The highest sequence number received or, in a send window, sent.
    pub received: i64,
    /// The highest sequence number known to exist. It exceeds `received` if the last messages are
    /// missing.
    pub known: i64,
    /// Payload bytes held.
    pub bytes: u64,
    /// Messages held.
    pub messages: u64,
}

/// Kinds of [`WindowGauge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WindowKind {
    /// Reliable multicast, one per sender.
    Multicast,
    /// Reliable unicast, send side.
    UnicastSend,
    /// Reliable unicast, receive side.
    UnicastReceive,
}
