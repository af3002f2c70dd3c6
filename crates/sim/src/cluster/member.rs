//! A simulated node: its host, and the process currently running there.

use super::admission::Admission;
use super::calls::{IncomingRpc, RpcHandlerMode};
use super::maps::SharedMap;
use super::providers::Providers;
use super::state::{PartialState, StateChunk, StatePolicy, StateRequest};
use super::topics::Subscriptions;
use crate::connections::Incarnation;
use crate::event_queue::ClockDrift;
use crate::history::MessageId;
use rgroups_core::node::{Node, RawEvent};
use rgroups_core::types::incident::Incidents;
use rgroups_core::{Command, Consumed, Duration, OpId, Time, Uuid, VecMap};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A host, with the settings that persist across its incarnations.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: String,
    /// Number of processes started on this host.
    pub(super) incarnations: u32,
    /// The offset and rate error of the host's clock.
    pub(super) drift: ClockDrift,
    /// Minimum delay between an input and the turn that processes it.
    pub(super) processing_delay: Duration,
    pub(super) consumption: Consumption,
    pub(super) state_policy: StatePolicy,
    /// How the application handles RPC requests.
    pub(super) handling: RpcHandlerMode,
    /// Whether the application fails to process the messages it consumes.
    pub(super) failing: bool,
    pub(super) process: Option<Process>,
}

/// The rate at which an application consumes its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumption {
    /// Consumes immediately.
    Unlimited,
    /// Consumes this many bytes per second.
    Rate(u64),
    /// Consumes nothing.
    Stopped,
}

/// A running process.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) incarnation: Incarnation,
    pub(super) node: Node,
    /// The cluster keys, if the cluster has any.
    pub(super) sealing: Option<super::sealing::Sealing>,
    /// Whether the process is paused.
    pub(super) frozen: bool,
    /// Time of the next scheduled turn. Turns scheduled for any other time are stale and skipped.
    pub(super) turn_at: Option<Time>,
    pub(super) inputs: VecDeque<RawEvent>,
    /// Total size in bytes of the datagrams in `inputs`.
    datagram_bytes: usize,
    /// When the oldest datagram in `inputs` arrived from the network.
    pub(super) waiting_since: Option<Time>,
    pub(super) commands: VecDeque<Command>,
    pub(super) admission: Admission,
    /// The incidents that the application's only handle has reported.
    pub(super) cursor: Incidents,
    pub(super) providers: Providers,
    /// Items delivered to the application but not yet consumed.
    pub(super) unread: VecDeque<Unread>,
    /// Whether the consumption of the next unread item is already scheduled.
    pub(super) consumption_scheduled: bool,
    /// Receipts of consumed items, which the stack receives in the next turn.
    pub(super) consumed: Vec<Consumed>,
    /// The multicasts in the application's state, in order.
    pub(super) contents: Vec<MessageId>,
    /// The application's replica of the shared map.
    pub(super) map: Option<SharedMap>,
    pub(super) subscriptions: Subscriptions,
    pub(super) partial_state: Option<PartialState>,
    /// Pending COUNTER operations.
    pub(super) object_ops: BTreeSet<OpId>,
    /// Pending state transfers.
    pub(super) fetches: BTreeSet<OpId>,
    /// Pending outgoing RPCs.
    pub(super) calls: BTreeSet<OpId>,
    /// Incoming RPCs that wait for a nested RPC, keyed by the nested RPC.
    pub(super) nested: BTreeMap<OpId, IncomingRpc>,
}

/// A message, state request or state chunk that the application has not consumed.
#[derive(Debug)]
pub(super) struct Unread {
    pub(super) from: Uuid,
    pub(super) bytes: u64,
    /// The message id, if the item is an intact message.
    pub(super) message: Option<MessageId>,
    /// The receipts to pass to the stack once the item is consumed.
    pub(super) receipt: Vec<Consumed>,
    pub(super) state_request: Option<StateRequest>,
    pub(super) chunk: Option<StateChunk>,
    /// Whether it is a message of a direct topic, which ROUTES bounds instead of flow control.
    pub(super) is_direct: bool,
}

impl Unread {
    /// Returns an empty item from `from`.
    pub(super) fn empty(from: Uuid) -> Self {
        Self {
            from,
            bytes: 0,
            message: None,
            receipt: Vec::new(),
            state_request: None,
            chunk: None,
            is_direct: false,
        }
    }
}

impl Process {
    /// Size in bytes of the kernel's receive buffer for datagrams.
    const SOCKET_BUFFER: usize = 4 << 20;

    pub(super) fn new(incarnation: Incarnation, node: Node) -> Self {
        Self {
            incarnation,
            node,
            sealing: None,
            frozen: false,
            turn_at: None,
            inputs: VecDeque::new(),
            datagram_bytes: 0,
            waiting_since: None,
            commands: VecDeque::new(),
            admission: Admission::default(),
            cursor: Incidents::default(),
            providers: Providers::default(),
            unread: VecDeque::new(),
            consumption_scheduled: false,
            consumed: Vec::new(),
            contents: Vec::new(),
            map: None,
            subscriptions: Subscriptions::new(),
            partial_state: None,
            object_ops: BTreeSet::new(),
            fetches: BTreeSet::new(),
            calls: BTreeSet::new(),
            nested: BTreeMap::new(),
        }
    }

    /// Queues an input event. Returns `false` if a datagram is dropped because the buffer is full.
    pub(super) fn queue(&mut self, event: RawEvent) -> bool {
        if let RawEvent::Datagram { bytes, .. } | RawEvent::Discovery { bytes } = &event {
            if self.datagram_bytes + bytes.len() > Self::SOCKET_BUFFER {
                return false;
            }
            self.datagram_bytes += bytes.len();
        }
        self.inputs.push_back(event);
        true
    }

    pub(super) fn take_inputs(&mut self) -> VecDeque<RawEvent> {
        self.datagram_bytes = 0;
        std::mem::take(&mut self.inputs)
    }

    /// Returns the unconsumed bytes by sender.
    pub(super) fn unread_bytes(&self) -> Vec<(Uuid, u64)> {
        let mut by_sender: VecMap<Uuid, u64> = VecMap::new();
        // Chunks of a state transfer are left out, because they are limited and checked separately
        // from messages (by `STATE.window`).
        for u in self.unread.iter().filter(|u| u.chunk.is_none() && !u.is_direct) {
            *by_sender.entry(u.from).or_default() += u.bytes;
        }
        by_sender.into_iter().collect()
    }
}
