//! Trace events. Each is emitted once, at the place where it occurs. The simulator's invariant
//! checks, transcripts, logs and counters are all derived from them.

use crate::stack::query::WindowKind;
use crate::wire::ProtId;
use crate::{Evidence, Mark, Pool, Uuid, ViewId};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use strum::{IntoStaticStr, VariantArray};

/// An observable action of a stack.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Trace {
    /// A view passed a layer on its way up.
    ViewReachedLayer {
        /// The index of the layer; 0 is the transport.
        layer: u8,
        /// The view.
        view: ViewId,
    },
    /// State transfer holds this view back from the application.
    ViewHeld(alloc::sync::Arc<crate::View>),
    /// NAKACK sent a multicast.
    Multicast {
        /// Its sequence number.
        seqno: i64,
    },
    /// UNICAST sent a unicast.
    Unicast {
        /// The destination.
        to: Uuid,
        /// Its sequence number.
        seqno: i64,
    },
    /// The message to which NAKACK4 or UNICAST4 has just assigned a sequence number is control
    /// traffic, which does not wait for capacity in the window.
    Control {
        /// The destination; `None` for a multicast.
        to: Option<Uuid>,
        /// The payload length.
        bytes: u64,
    },
    /// This member requested the retransmission of missing messages.
    XmitRequested {
        /// The member to which the request was sent.
        from: Uuid,
        /// The original sender of the messages.
        of: Uuid,
        /// The number of messages.
        count: u32,
        /// The first and last requested sequence number.
        range: (i64, i64),
        /// The kind of window that lacks them.
        window: WindowKind,
        /// The highest sequence number that the window has delivered.
        delivered: i64,
    },
    /// A message was retransmitted.
    Retransmitted {
        /// The destination; `None` for a multicast.
        to: Option<Uuid>,
        /// The original sender.
        of: Uuid,
        /// The sequence number.
        seqno: i64,
    },
    /// Stable multicasts were purged.
    Purged {
        /// Their sender.
        of: Uuid,
        /// The highest purged sequence number.
        upto: i64,
    },
    /// STABLE: a stability vector was agreed.
    Stability {
        /// The view to which it applies.
        view: ViewId,
    },
    /// A failure detector suspects a member. The suspicion is not verified yet.
    UnverifiedSuspicion {
        /// The suspect.
        member: Uuid,
        /// The member that raised the suspicion.
        by: Uuid,
        /// The evidence.
        why: Evidence,
    },
    /// A suspicion was verified and passed to GMS.
    Suspected {
        /// The suspect.
        member: Uuid,
        /// The member that raised the suspicion.
        by: Uuid,
        /// The evidence.
        why: Evidence,
    },
    /// This process did not run although a timer was due, because the host was overloaded or the
    /// process was suspended. Failure detection extends its deadlines by the same time.
    Stalled {
        /// The length of the stall.
        time: Duration,
    },
    /// A suspect that this member is verifying has responded to another member.
    SuspectSeenAlive {
        /// The suspect.
        member: Uuid,
        /// The member that received the suspect's response and reported it to this member.
        by: Uuid,
    },
    /// A suspicion was withdrawn.
    Unsuspected {
        /// The former suspect.
        member: Uuid,
    },
    /// GMS changed its state.
    Membership {
        /// A short description: "joining", "coordinator", "leaving", "merging" …
        state: &'static str,
    },
    /// This member sent a join request.
    JoinAttempt {
        /// The destination of the request.
        coordinator: Uuid,
        /// The number of the attempt, starting at 1.
        attempt: u32,
    },
    /// Flow control charged credit for an outgoing message and passed it down. Not emitted for
    /// messages that are exempt from flow control.
    Admitted(Admitted),
    /// Flow control counted a received message in its sender's account.
    Counted {
        /// The sender.
        from: Uuid,
        /// The pool of the account.
        pool: Pool,
        /// The payload length.
        bytes: u64,
    },
    /// This member granted credit.
    Granted {
        /// The recipient of the credit.
        to: Uuid,
        /// The pool.
        pool: Pool,
        /// The amount in bytes.
        bytes: u64,
    },
    /// This member received credit.
    Credited {
        /// The member that granted it.
        from: Uuid,
        /// The pool.
        pool: Pool,
        /// The amount in bytes.
        bytes: u64,
    },
    /// This member requested credit.
    CreditRequested {
        /// The destination of the request.
        of: Uuid,
        /// The pool.
        pool: Pool,
        /// The amount in bytes.
        bytes: u64,
    },
    /// A flow-control queue became blocked.
    Blocked {
        /// The pool.
        pool: Pool,
        /// The members whose credit is exhausted.
        by: Vec<Uuid>,
    },
    /// A flow-control queue is no longer blocked.
    Unblocked {
        /// The pool.
        pool: Pool,
    },
    /// A synchronous send was acknowledged.
    RsvpAcked {
        /// The member that acknowledged.
        by: Uuid,
        /// The RSVP id of the send.
        id: u64,
    },
    /// A merge step.
    Merge {
        /// "started", "installed", "cancelled" …
        step: &'static str,
    },
    /// A step of tail repair: "frozen", "repaired".
    TailRepair {
        /// The pending view.
        view: ViewId,
        /// The step.
        step: &'static str,
    },
    /// It is unknown whether all surviving members deliver the same messages of these former
    /// members, because tail repair failed or does not cover this view change.
    FlushIncomplete {
        /// The former members.
        of: Vec<Uuid>,
    },
    /// This member discarded an ordered message whose author was only in views that it skipped. The
    /// application gets `FlushIncomplete`.
    OrderedTailDiscarded {
        /// The removed member.
        of: Uuid,
    },
    /// The change to this view is not synchronous, although this member is configured for view
    /// synchrony. Emitted before the view.
    NotSynchronous {
        /// The view.
        view: ViewId,
    },
    /// Delivered multicasts were evicted before they were stable, because the retention limit was
    /// reached. This member can no longer retransmit them if their sender fails. Emitted once per
    /// window.
    UnstableEvicted {
        /// Their sender.
        of: Uuid,
    },
    /// Multicasts were dropped because the fetched state lacks them and contains later ones of the
    /// same sender.
    MissingFromState {
        /// Their sender.
        from: Uuid,
        /// The number of messages.
        count: u64,
    },
    /// This member's send window became full of unstable multicasts, or has capacity again.
    SendWindowStatus {
        /// Whether the window is full, so that no more multicasts may be sent.
        full: bool,
    },
    /// Input from the network was dropped.
    Dropped {
        /// The reason.
        why: DropReason,
        /// The sender, if known.
        from: Option<Uuid>,
    },
    /// The state of the node's TCP connection to a peer changed.
    Link {
        /// The peer's listening address.
        peer: SocketAddr,
        /// "connected", "accepted", "rejected", "replaced", "refused", "unreachable", "lost",
        /// "closed", "closed by the peer".
        what: &'static str,
    },
    /// The node dropped an outgoing packet instead of passing it to the driver.
    Unsent {
        /// The destination; `None` for the group.
        to: Option<SocketAddr>,
        /// The reason.
        why: DropReason,
    },
    /// A step of a state transfer.
    State {
        /// "asked", "cut" (the state is requested from the application), "begins", "sent",
        /// "abandoned", "refused", "received".
        what: &'static str,
        /// The other member.
        with: Uuid,
    },
    /// FD_SOCK2 cannot reach any monitor port of a member, so only heartbeats monitor it. This is
    /// not a suspicion.
    MonitorUnreachable {
        /// The member.
        member: Uuid,
    },
    /// A branch with a coverage mark was reached.
    Mark(Mark),
}

/// A message or fragment that flow control has admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admitted {
    /// The destination; `None` for a multicast.
    pub to: Option<Uuid>,
    /// Whether the sender receives a copy of the multicast.
    pub loopback: bool,
    /// The payload length.
    pub bytes: u64,
    /// The protocols whose headers it carries.
    pub headers: Vec<ProtId>,
    /// If it is a fragment, the id of the whole message.
    pub fragment_of: Option<i64>,
}

/// The reason why network traffic was dropped. Each reason has a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantArray)]
#[non_exhaustive]
#[strum(serialize_all = "snake_case")]
pub enum DropReason {
    /// The bytes could not be decoded.
    Undecodable,
    /// A packet of another version.
    WrongVersion,
    /// A message of another cluster.
    WrongCluster,
    /// A unicast for another member.
    NotForUs,
    /// This member's own multicast, looped back by the network.
    OwnMulticast,
    /// The sender's address is not a member UUID.
    BadSender,
    /// The sender is not in the view.
    NotAMember,
    /// The message was already received.
    Duplicate,
    /// The sequence number is below the window.
    BelowWindow,
    /// The sequence number is too far above the window, or a queue is full.
    OverLimit,
    /// The message belongs to another view, merge, connection or incarnation.
    Stale,
    /// A header or payload is invalid in this context.
    Malformed,
    /// The member is leaving or has left.
    NotConnected,
    /// A fault-injection layer dropped it.
    Injected,
    /// No physical address is known.
    NoAddress,
    /// The message has the header of a protocol that the stack lacks.
    AbsentProtocol,
}

impl DropReason {
    /// The number of reasons.
    pub const COUNT: usize = Self::ALL.len();

    /// All reasons.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the name used in counters.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
