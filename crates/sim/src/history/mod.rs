//! The *history* of a simulated run: a chronological list of timestamped entries, one per event,
//! which the [oracles](crate::oracle) read. An event's position in that list is its *history
//! index*, which also orders the events of one instant.
//!
//! Besides events, the simulator records *samples*: snapshots of a member's internal state.

mod entries;
mod topic_event;

pub use entries::HistoryEntries;
pub use topic_event::{Publication, TopicEvent};

use crate::cluster::RpcBehaviour;
use crate::connections::Incarnation;
use crate::network::Host;
use rgroups_core::protocols::admission::NO_FC_ALLOWANCE;
use rgroups_core::services::counter::{CounterAction, CounterFailure};
use rgroups_core::services::map::Change;
use rgroups_core::services::rpc::{CallOutcome, Wait};
use rgroups_core::stack::invariants::BrokenInvariant;
use rgroups_core::stack::query::{CreditAccount, WindowGauge};
use rgroups_core::types::extension::Extension;
use rgroups_core::wire::Value;
use rgroups_core::{
    Duration, OpId, OpResult, Pool, SendRefusal, SyncLevel, Time, Trace, Uuid, VecMap, View,
};
use std::sync::Arc;

/// The result of an RPC.
pub type RpcResult = Result<CallOutcome, SendRefusal>;

/// Identifies an application message within a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub u32);

/// The record of one run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// All incarnations, indexed by [`Incarnation`].
    pub incarnations: Vec<IncarnationRecord>,
    /// All application messages, indexed by [`MessageId`].
    pub messages: Vec<SentMessage>,
    /// All RPCs, indexed by [`rpc_index`](crate::cluster::rpc_index).
    pub calls: Vec<RpcRecord>,
    /// The history entries, in chronological order.
    pub entries: HistoryEntries,
    /// Every [`Trace::Admitted`] and [`Trace::Counted`]. They are kept apart from the history
    /// entries because they are numerous and only the credit oracle reads them.
    pub flow_control_entries: Vec<HistoryEntry>,
    by_identity: VecMap<Uuid, Incarnation>,
}

/// The host, name and UUID of an incarnation.
#[derive(Clone, Debug)]
pub struct IncarnationRecord {
    /// The host on which it runs.
    pub host: Host,
    /// The logical name. Later incarnations on a host have a numeric suffix, as in `B.2`.
    pub name: String,
    /// The member UUID.
    pub id: Uuid,
    /// The entries, such as metadata, that accompany the UUID in views.
    pub extension: Option<Extension>,
}

/// A message sent by an application.
#[derive(Clone, Debug)]
pub struct SentMessage {
    /// The sender.
    pub sender: Incarnation,
    /// The unicast destinations, or `None` for a multicast.
    pub to: Option<Vec<Uuid>>,
    /// Whether the message must be delivered in order. Out-of-band and unreliable messages need not
    /// be.
    pub ordered: bool,
    /// Whether the message is retransmitted when lost.
    pub reliable: bool,
    /// Whether the message has the `NO_FC` flag.
    pub no_fc: bool,
    /// Whether the sender receives its own multicast.
    pub loopback: bool,
    /// Size in bytes. For objects and composites, an upper bound on the encoding that FRAG2 would
    /// fragment.
    pub size: usize,
    /// The acknowledgement level and timeout of a synchronous send.
    pub sync: Option<(SyncLevel, Option<Duration>)>,
}

/// An RPC issued by an application.
#[derive(Clone, Debug)]
pub struct RpcRecord {
    /// The caller.
    pub caller: Incarnation,
    /// The targets, or `None` for all members.
    pub to: Option<Vec<Uuid>>,
    /// The responses that complete the RPC.
    pub wait: Wait,
    /// The timeout.
    pub within: Duration,
    /// The behaviour requested of the handlers.
    pub behaviour: RpcBehaviour,
    /// The outer RPC whose handler issued this one.
    pub nested_in: Option<OpId>,
}

/// The kind of response that an application gave to an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseKind {
    /// A return value.
    Value,
    /// An error.
    Error,
    /// The method does not exist.
    NoSuchMethod,
}

/// An operation on a counter of COUNTER.
#[derive(Clone, Debug)]
pub struct ObjectOperation {
    /// The operation id, repeated in [`EventKind::ObjectOpEnded`].
    pub op: OpId,
    /// The name of the counter.
    pub object: Arc<str>,
    /// The requested operation.
    pub action: CounterAction,
    /// The timeout.
    pub within: Duration,
}

/// An event of an application's replicated map.
#[derive(Clone, Debug)]
pub enum MapHistoryEvent {
    /// The application started a change with this id.
    ChangeStarted(usize, Change),
    /// The change with this id ended.
    ChangeEnded(usize, MapChangeResult),
    /// The RPC of a change arrived from this member.
    ChangeReceived(Uuid, rgroups_core::services::rpc::Invocation),
}

/// The result of a map change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapChangeResult {
    /// The change was applied and returned this value.
    Done(Value),
    /// The RPC was refused, or a member did not execute it in time.
    Unanswered,
    /// A state transfer replaced the change, so it has no result.
    Unknown,
}

/// A timestamped event in a run.
#[derive(Clone, Debug)]
pub struct HistoryEntry {
    /// The simulated time.
    pub at: Time,
    /// The incarnation concerned, or `None` for the network or the run as a whole.
    pub incarnation: Option<Incarnation>,
    /// The event.
    pub event: EventKind,
}

/// The event that a [`HistoryEntry`] records.
#[derive(Clone, Debug)]
pub enum EventKind {
    /// The process started and began to connect.
    Started,
    /// The process was killed, or its host lost power.
    Died {
        /// Whether the host lost power.
        power_off: bool,
    },
    /// The application requested to leave.
    LeaveRequested,
    /// The leaving member stopped waiting for these members to receive its last messages.
    Undelivered(Vec<Uuid>),
    /// The member left.
    Left {
        /// Whether the coordinator confirmed the leave.
        confirmed: bool,
    },
    /// The process was paused (`true`) or resumed.
    Paused(bool),
    /// The minimum delay between an input and the event-loop iteration that processes it was set to
    /// this duration.
    Slowed(Duration),
    /// The proxy of a host stopped (`true`) or started again.
    ProxyDown(Host, bool),
    /// IP multicast stopped (`true`) or works again.
    MulticastDown(bool),
    /// The handshakes of new connections take this long from now on.
    HandshakeTime(Duration),
    /// The application's consumption rate changed, in bytes per second. `Some(0)` means stopped and
    /// `None` unlimited.
    ConsumptionRate(Option<u64>),
    /// The join failed for this reason.
    ConnectFailed(Arc<str>),
    /// The member was excluded and is rejoining.
    Rejoining(Arc<str>),
    /// A view was installed.
    View(Arc<View>),
    /// The application sent a message.
    Sent(MessageId),
    /// The send completed with this result.
    Resolved(MessageId, OpResult),
    /// The application called `flush` with this timeout.
    FlushStarted(OpId, Option<Duration>),
    /// The flush completed with this result.
    FlushEnded(OpId, OpResult),
    /// The application began to fail to process the messages it consumes (`true`), or recovered.
    ProcessingFails(bool),
    /// The message is waiting for credit from these members.
    Blocked(Option<MessageId>, Vec<Uuid>),
    /// A message was delivered.
    Delivered {
        /// The message.
        message: MessageId,
        /// The sender, as reported by the stack.
        from: Uuid,
        /// Whether the message arrived as a multicast.
        multicast: bool,
    },
    /// The application submitted an RPC to its stack.
    RpcStarted(OpId),
    /// The RPC completed with this result.
    RpcEnded(OpId, RpcResult),
    /// The application executed this RPC from this caller.
    RpcExecuted(OpId, Uuid),
    /// The application responded to this RPC from this caller.
    RpcResponded(OpId, Uuid, ResponseKind),
    /// An event of the replicated map.
    Map(MapHistoryEvent),
    /// An event of a direct topic.
    Topic(TopicEvent),
    /// The application was notified that the remaining deliveries in this view are not guaranteed
    /// to be uniform.
    NotUniform,
    /// The application was notified that a message of this sender is missing at this position.
    Dropped(Uuid),
    /// The application started an operation on a counter of COUNTER.
    ObjectOpStarted(ObjectOperation),
    /// The counter operation completed with this value.
    ObjectOpEnded(OpId, Result<i64, CounterFailure>),
    /// The application requested a state transfer with this timeout.
    StateFetchStarted(OpId, Duration),
    /// This member requested the application's state.
    StateRequested(Uuid),
    /// The application replaced its state with a transferred one, which contains these messages.
    StateApplied(Arc<[MessageId]>),
    /// A state transfer completed with this result.
    StateFetched(OpId, crate::cluster::StateTransferResult),
    /// A delivered message matches no sent message.
    CorruptMessage {
        /// The sender, as reported by the stack.
        from: Uuid,
        /// A description of the mismatch.
        why: &'static str,
    },
    /// A trace event from the stack.
    Trace(Trace),
    /// The network changed.
    Network(String),
    /// Connectivity changed. Each pair is a blocked direction (from, to); an empty list means full
    /// connectivity.
    Partitioned(Arc<[(Host, Host)]>),
    /// Sample: the flow control accounts.
    Credits(Pool, Vec<CreditAccount>),
    /// Sample: the send and receive windows.
    Windows(Vec<WindowGauge>),
    /// Sample: bytes delivered to the application but not consumed, by sender.
    UnreadBytes(Vec<(Uuid, u64)>),
    /// Messages were purged before some members had delivered them.
    PurgedTooEarly {
        /// The sender of the purged messages.
        of: Uuid,
        /// The highest purged seqno.
        upto: i64,
        /// The lagging members, each with its highest delivered seqno.
        behind: Vec<(Uuid, i64)>,
    },
    /// Sample: bytes of partially reassembled messages.
    ReassemblyBytes(u64),
    /// Sample: open connections. When a process reports that it has finished, also whether a timer
    /// is still armed.
    Handles {
        /// The number of connections that the process has not closed.
        connections: usize,
        /// Whether a timer is armed.
        timer: bool,
    },
    /// The application was notified that this member is suspected and about to be excluded.
    SuspectNotified(Uuid),
    /// The application was notified that this member is being evicted.
    EvictionNotified(Uuid),
    /// Sample: unread bytes of a chunked state transfer, and their limit.
    StateUnread {
        /// The number of unread bytes.
        bytes: u64,
        /// `STATE.window`.
        window: u64,
    },
    /// Sample at rest: the peer of each transport connection.
    ConnectedTo(Vec<Incarnation>),
    /// Sample at rest: the members for which the stack keeps an address or a window.
    KnownPeers(Vec<Uuid>),
    /// Sample at rest: unfinished joins, leaves, suspicions and merges, and synchronous sends.
    RequestsPending(u64),
    /// Sample at rest: sends that were neither admitted nor refused.
    SendsPending(u64),
    /// A packet larger than the configured maximum was sent.
    OversizedPacket(usize),
    /// An unreliable message was sent to the same destination a second time.
    UnreliableRepeated(MessageId),
    /// The application consumed this message.
    Consumed(MessageId),
    /// Sample at rest and at process exit: seqnos that were requested for retransmission but not
    /// found.
    SeqnosNotFound(u64),
    /// Too many events occurred without simulated time advancing.
    Livelock,
    /// A turn left a layer in an inconsistent state. Recorded once per incarnation.
    InvariantBroken(BrokenInvariant),
    /// A stack panicked.
    Panicked(String),
    /// A phase of the run begins.
    Phase(Phase),
}

/// The phases of a run. Oracles check stronger properties in later phases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// All faults have ended, and the group must converge.
    Healed,
    /// The convergence period has elapsed. Views must agree and remain stable.
    Converged,
    /// Every member sends multicasts, and unicasts to every member.
    FinalRound,
    /// The run is *at rest*: faults and sends have ended, and the messages of the final round have
    /// had time to arrive.
    AtRest,
    /// Applications send nothing, and the network must be quiet.
    Quiet,
    /// Every member is asked to leave.
    End,
    /// Every member has had time to leave.
    Closed,
}

impl SentMessage {
    /// Returns whether `m` is a unicast destination of this message.
    #[must_use]
    pub fn is_addressed_to(&self, m: Uuid) -> bool {
        self.to.as_ref().is_some_and(|to| to.contains(&m))
    }
}

impl History {
    /// Returns a copy of this history with other entries.
    pub(crate) fn with_entries(&self, entries: HistoryEntries) -> Self {
        Self {
            incarnations: self.incarnations.clone(),
            messages: self.messages.clone(),
            calls: self.calls.clone(),
            entries,
            flow_control_entries: self.flow_control_entries.clone(),
            by_identity: self.by_identity.clone(),
        }
    }

    /// Adds an incarnation.
    pub fn add_incarnation(&mut self, host: Host, name: String, id: Uuid) -> Incarnation {
        let incarnation = Incarnation(self.incarnations.len());
        self.incarnations.push(IncarnationRecord { host, name, id, extension: None });
        self.by_identity.insert(id, incarnation);
        incarnation
    }

    /// Returns the incarnation with this UUID.
    #[must_use]
    pub fn incarnation_of(&self, id: Uuid) -> Option<Incarnation> {
        self.by_identity.get(&id).copied()
    }

    /// Returns the UUID of an incarnation.
    #[must_use]
    pub fn id(&self, incarnation: Incarnation) -> Uuid {
        self.incarnations[incarnation.0].id
    }

    /// Returns the name of an incarnation.
    #[must_use]
    pub fn name(&self, incarnation: Incarnation) -> &str {
        &self.incarnations[incarnation.0].name
    }

    /// Returns the name of the member with this UUID, or the short form of an unknown UUID.
    #[must_use]
    pub fn name_of(&self, id: Uuid) -> String {
        self.incarnation_of(id).map_or_else(|| id.to_string(), |l| self.name(l).to_owned())
    }

    /// Returns the record of a message.
    #[must_use]
    pub fn message(&self, id: MessageId) -> &SentMessage {
        &self.messages[id.0 as usize]
    }

    /// Returns an upper bound on the bytes from `sender` to one member that bypassed flow control.
    #[must_use]
    pub fn no_fc_bytes(&self, sender: Uuid) -> u64 {
        let sent = self.messages.iter().filter(|m| m.no_fc && self.id(m.sender) == sender);
        // A sender may bypass flow control by at most `NO_FC_ALLOWANCE` bytes of multicasts and as
        // many bytes of unicasts, so the total is capped at twice the allowance.
        sent.map(|m| m.size as u64).sum::<u64>().min(2 * NO_FC_ALLOWANCE)
    }

    /// Returns all incarnations.
    pub fn all_incarnations(&self) -> impl Iterator<Item = Incarnation> + use<> {
        (0..self.incarnations.len()).map(Incarnation)
    }

    /// Returns the history entries of one incarnation, with their history indices.
    pub fn entries_of(
        &self,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = (usize, &HistoryEntry)> {
        self.entries.of(incarnation)
    }

    /// Returns the history index at which a phase begins.
    #[must_use]
    pub fn phase(&self, phase: Phase) -> Option<usize> {
        self.entries.phase(phase)
    }

    /// Returns the views of one incarnation, with the history indices at which they were installed.
    #[must_use]
    pub fn views_of(&self, incarnation: Incarnation) -> Vec<(usize, Arc<View>)> {
        self.entries
            .lifecycle_of(incarnation)
            .filter_map(|(i, f)| match &f.event {
                EventKind::View(v) => Some((i, v.clone())),
                _ => None,
            })
            .collect()
    }

    /// Returns the history index at which the incarnation died or left, if it did.
    #[must_use]
    pub fn end_of(&self, incarnation: Incarnation) -> Option<usize> {
        self.entries
            .lifecycle_of(incarnation)
            .find(|(_, f)| matches!(f.event, EventKind::Died { .. } | EventKind::Left { .. }))
            .map(|(i, _)| i)
    }

    /// Returns the history index at which the incarnation was asked to leave.
    #[must_use]
    pub fn leave_of(&self, incarnation: Incarnation) -> Option<usize> {
        self.entries
            .lifecycle_of(incarnation)
            .find(|(_, f)| matches!(f.event, EventKind::LeaveRequested))
            .map(|(i, _)| i)
    }

    /// Returns the history index at which the incarnation was asked to leave, left or died,
    /// whichever came first. The oracles do not require the group's guarantees to hold for it after
    /// that history index.
    #[must_use]
    pub fn departure_of(&self, incarnation: Incarnation) -> Option<usize> {
        self.entries
            .lifecycle_of(incarnation)
            .find(|(_, f)| {
                matches!(
                    f.event,
                    EventKind::Died { .. } | EventKind::Left { .. } | EventKind::LeaveRequested
                )
            })
            .map(|(i, _)| i)
    }
}
