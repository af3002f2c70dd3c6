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
use crate::{Digest, Pool, Suspicion, SyncLevel, Time, Uuid};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::Cell;
use core::time::Duration;

/// The slot in which a layer stores its reply to a [`Query`].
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

impl<T> core::fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Reply")
    }
}

/// A read-only request to other layers. The nearest layer that can reply does so.
#[derive(Debug)]
#[non_exhaustive]
pub enum Query<'a> {
    /// The digest of all multicast windows (reliable multicast).
    Digest(&'a Reply<Digest>),
    /// The digest entry of one member (reliable multicast).
    DigestOf(Uuid, &'a Reply<Digest>),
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
    /// The credit accounts of one pool (flow control).
    Credits(Pool, &'a Reply<Vec<CreditAccount>>),
    /// The receive and retransmission windows (reliable layers).
    Windows(&'a Reply<Vec<WindowGauge>>),
    /// Whether a merge is in progress (GMS).
    MergeRunning(&'a Reply<bool>),
    /// Whether, at the given time, other members may have installed a merged view that includes
    /// this member and that it has not installed yet (GMS).
    MergeImminent(Time, &'a Reply<bool>),
    /// The current suspicions (failure detection).
    Suspects(&'a Reply<Vec<Suspicion>>),
    /// Whether the member has asked to leave (GMS).
    Leaves(Uuid, &'a Reply<bool>),
    /// Whether a view that is accepted but not yet installed removes the member (GMS).
    Removed(Uuid, &'a Reply<bool>),
    /// Whether the member joins with the view that is about to be installed (GMS).
    Joins(Uuid, &'a Reply<bool>),
    /// The progress of the stability protocol (STABLE).
    Stability(&'a Reply<StabilityGauge>),
    /// The fragment size in bytes, which is the credit that a large message needs to start
    /// (fragmentation).
    FragmentSize(&'a Reply<u64>),
    /// Bytes of the member's incomplete messages (fragmentation).
    Reassembling(Uuid, &'a Reply<u64>),
    /// The number of pending synchronous sends (RSVP).
    Syncs(&'a Reply<u64>),
    /// How many more bytes of unicasts from a non-member can be held until a view includes it.
    /// Asked from below, before the unicasts are acknowledged (GMS).
    HoldCapacity {
        /// The sender.
        from: Uuid,
        /// Bytes from this sender that will arrive without a retransmission request.
        coming: u64,
        /// The same figure for all non-members together.
        coming_in_all: u64,
        /// Receives the capacity in bytes.
        reply: &'a Reply<u64>,
    },
    /// Bytes that this member may multicast before its send window is full (reliable multicast).
    SendWindowCapacity(&'a Reply<u64>),
    /// Accepted messages that are still queued. A layer replies only if it has such messages.
    Unsent(&'a Reply<Outstanding>),
    /// Whether a matching application message is queued without a sequence number. A layer replies
    /// only if it has such a message.
    Queued(Filter, &'a Reply<()>),
    /// The serial number of the next application message, and the driver's backlog (admission).
    Submissions(&'a Reply<(u64, Backlog)>),
    /// The missing responses to [`AckEvent::Confirm`](super::event::AckEvent::Confirm). A layer
    /// replies only if it is still waiting for responses (reliable layers).
    Unconfirmed(&'a Reply<Outstanding>),
    /// Whether messages to the destination are held above flow control. Admission replies only if
    /// they are, or if the channel is closed.
    HeldByAdmission(Option<Uuid>, &'a Reply<()>),
    /// The limit on queued messages. Admission replies only if the limit is reached.
    QueueFull(&'a Reply<u64>),
    /// The size in bytes up to which packets are filled (transport).
    PacketSize(&'a Reply<u64>),
    /// The maximum size in bytes of a payload plus its headers (fragmentation, else the transport).
    MaxPayload(&'a Reply<u64>),
    /// The member that orders multicasts; `None` before the first view (total order).
    Sequencer(&'a Reply<Option<Uuid>>),
    /// Whether a multicast was sent before the view that removed a member was announced, or in a
    /// skipped view that contained the member (GMS).
    PrecedesRemoval {
        /// The removed member.
        of: Uuid,
        /// The sender of the multicast.
        src: Uuid,
        /// The sequence number of the multicast.
        seqno: i64,
        /// Receives the result.
        reply: &'a Reply<bool>,
    },
    /// The sender and first sequence number of each partly received multicast (fragmentation).
    PartlyReceived(&'a Reply<BTreeSet<(Uuid, i64)>>),
    /// Whether a multicast was delivered that the digest does not cover yet (reliable multicast).
    DeliveredAhead(&'a Reply<bool>),
    /// Recently departed members with their last delivered sequence numbers, latest first
    /// (reliable multicast).
    FormerMembers(&'a Reply<Vec<(Uuid, i64)>>),
    /// The last sequence number that a member of another subgroup used before the installed merged
    /// view. Without view synchrony it is a lower bound (reliable multicast).
    MergeBoundary(Uuid, &'a Reply<i64>),
    /// The maximum size of a state in bytes (state transfer).
    StateLimit(&'a Reply<u64>),
    /// How members are discovered, for log messages: for example "by multicast" (discovery).
    DiscoveryMethod(&'a Reply<String>),
    /// `flush_timeout` and `max_close_time` (BARRIER).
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
    /// Whether messages after this position may have been skipped (reliable layers).
    InterruptedAfter(StreamPosition, &'a Reply<bool>),
    /// Whether messages of the sender are held until another view is installed (GMS, total order).
    HeldForView(Uuid, &'a Reply<bool>),
    /// Whether all multicasts are blocked for a synchronous view change (reliable multicast).
    MulticastsBlocked(&'a Reply<bool>),
    /// How long a send may wait for credit. Flow control replies only if such sends are to fail.
    SendTimeout(Pool, &'a Reply<Duration>),
    /// The level and timeout that apply to a message flagged `RSVP` (RSVP).
    SyncDefaults(&'a Reply<(SyncLevel, Duration)>),
    /// The members for which the agreement on the primary view waits (PRIMARY).
    PrimaryAwaits(&'a Reply<Vec<Uuid>>),
    /// Members of earlier primary views, or attempted ones, that have announced that they are
    /// leaving and no longer count as voters (PRIMARY).
    DepartedVoters(&'a Reply<Vec<Uuid>>),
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

/// Unfinished work that a leave waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outstanding {
    /// The number of messages or responses. It keeps changing while there is progress.
    pub count: u64,
    /// The members that block them.
    pub by: Vec<Uuid>,
}

/// The progress of the stability protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StabilityGauge {
    /// At the coordinator: the members that have not reported in the current round.
    pub waiting_for: Vec<Uuid>,
    /// At the coordinator: the senders that had unstable messages in the last complete round.
    pub held_back: Vec<HeldBack>,
    /// The multicast payload bytes delivered since the last stability event. Each message counts as
    /// at least 128 bytes.
    pub bytes: u64,
    /// The received multicast that has been unstable for the longest time.
    pub oldest: Option<Unstable>,
}

/// A multicast that is not stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unstable {
    /// The sender.
    pub sender: Uuid,
    /// The sequence number.
    pub oldest: i64,
    /// A lower bound on its arrival time, accurate to the interval between two reports.
    pub since: crate::Time,
}

/// The unstable messages of one sender, and their cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldBack {
    /// The sender.
    pub sender: Uuid,
    /// The lowest unstable sequence number.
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
    /// `balance` minus the cost of the messages at the heads of the blocked queues. May be
    /// negative.
    pub shown: i64,
    /// The cost of all messages that wait for this peer.
    pub waiting: u64,
    /// Bytes received from the peer and not yet consumed.
    pub unconsumed: u64,
    /// Bytes consumed and not yet granted back.
    pub ungranted: u64,
    /// The maximum credit.
    pub max: u64,
    /// The total cost of the messages sent to the peer since the account was opened.
    pub charged: u64,
}

/// The state of one window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowGauge {
    /// The sender, for a receive window; the destination, for a unicast send window. This member's
    /// own multicast window is also its send window.
    pub peer: Uuid,
    /// The kind of window.
    pub kind: WindowKind,
    /// The highest purged sequence number.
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
