//! Serves the clients during one *epoch*: a period in which this replica leads and reaches a
//! majority without interruption.
//!
//! Writes go through the log. Reads and lease renewals wait for a *barrier*, Raft's ReadIndex, which
//! proves that no later leader existed when they arrived. Every renewal of an earlier epoch was thus
//! sent before this one began, and a session can end one lease after it was last heard in this one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use rgroups_wire::Uuid;
use tokio::sync::mpsc;

use super::ReplicaInput;
use super::machine::Applied;
use super::types::{Payload, Raft};
use super::watchers::Watchers;
use crate::config::MIN_LEASE;
use crate::context::Context;
use crate::message::{Lane, Message, ToClient, ToLeader, encode, encoded_len};
use crate::state::{Batch, Command, Effect, Operation, RequestId, SessionId};
use crate::{ReplicaConfig, Time, Watch, WatchId, micros, runtime};

/// The clock rates of members are assumed to differ by at most one part in this many.
const CLOCK_DRIFT_DIVISOR: u32 = 20;
/// How long the session of a silent member lasts while that member is in the view, at least.
const MIN_PATIENCE: Duration = Duration::from_secs(10);
/// The number of entries that may await their commit. Commands that arrive meanwhile share one.
const MAX_PROPOSALS: usize = 2;
/// The size at which an entry ends, in bytes.
const BATCH_BYTES: usize = 500_000;
/// The number of sessions that one entry closes, at most. Each removes a slice of objects.
const CLOSES_PER_BATCH: usize = 4;

/// The end of an operation that the leader has started in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Completion {
    Committed,
    BarrierPassed,
    /// This replica may no longer be the leader.
    Failed,
}

#[derive(Debug)]
struct Connection {
    number: u64,
    /// `None` until its session is open.
    session: Option<SessionId>,
    /// Its last write that has arrived, and its highest request that is applied.
    last_write: RequestId,
    last_applied: RequestId,
    /// Whether its lease has been renewed, or it has said that it needs none.
    has_renewed: bool,
}

/// Work that waits for a barrier.
#[derive(Debug)]
enum Read {
    /// It must see the writes of its connection up to `after`.
    Request {
        id: RequestId,
        floor: RequestId,
        op: Operation,
        after: RequestId,
    },
    Renewal(Time),
    Watch(WatchId, Watch),
}

/// Reads, each with its member and connection.
type Reads = Vec<(Uuid, u64, Read)>;

impl Read {
    /// Returns whether it covers a range of entries, whose expired ones it cannot remove by itself.
    fn is_range(&self) -> bool {
        match self {
            Self::Request { op, .. } => op.reads_range(),
            Self::Watch(_, watch) => matches!(watch, Watch::Map { after: None, .. }),
            Self::Renewal(_) => false,
        }
    }
}

/// What this epoch knows about a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Liveness {
    Heard(Time),
    /// Its end is proposed, so its lease must not be renewed.
    Closing,
}

pub(super) struct Leader {
    cx: Arc<Context>,
    raft: Raft,
    inputs: mpsc::UnboundedSender<ReplicaInput>,
    quota: u64,
    pub(super) epoch: u64,
    pub(super) term: u64,
    /// The local time and the log time at the start of the epoch.
    pub(super) since: Time,
    start_time: u64,
    /// Whether the epoch's first entry is applied, and with it all entries of earlier epochs.
    pub(super) is_active: bool,
    connections: BTreeMap<Uuid, Connection>,
    members: BTreeMap<SessionId, Uuid>,
    liveness: BTreeMap<SessionId, Liveness>,
    watchers: Watchers,
    commands: VecDeque<Command>,
    proposals: usize,
    /// The work for the next barrier, and for those in progress.
    reads: Reads,
    barriers: VecDeque<Reads>,
    /// When the next barrier starts although others are in progress. Waiting for them would add
    /// their round trips to the age of a lease.
    next_barrier: Time,
    /// The reads that wait for the removal of what had expired at the log time of their barrier.
    awaiting_sweep: VecDeque<(u64, Reads)>,
}

impl Drop for Leader {
    fn drop(&mut self) {
        for member in self.connections.keys() {
            self.send(*member, None, ToClient::Disconnected);
        }
    }
}

impl Leader {
    pub(super) fn new(
        (cx, config): (Arc<Context>, &ReplicaConfig),
        raft: Raft,
        inputs: mpsc::UnboundedSender<ReplicaInput>,
        (epoch, term): (u64, u64),
        log_time: u64,
    ) -> Self {
        Self {
            since: cx.now(),
            start_time: log_time.max(cx.host.wall_clock()),
            cx,
            raft,
            inputs,
            quota: config.quota,
            epoch,
            term,
            is_active: false,
            connections: BTreeMap::new(),
            members: BTreeMap::new(),
            liveness: BTreeMap::new(),
            watchers: Watchers::default(),
            commands: [Command::InitVoters(config.voters)].into(),
            proposals: 0,
            reads: Vec::new(),
            barriers: VecDeque::new(),
            next_barrier: Time::ZERO,
            awaiting_sweep: VecDeque::new(),
        }
    }

    fn log_time(&self) -> u64 {
        self.start_time.saturating_add(micros(self.cx.now().saturating_sub(self.since)))
    }

    fn send(&self, member: Uuid, lane: Option<Lane>, message: ToClient) {
        if let Some(connection) = self.connections.get(&member) {
            self.cx.send(member, lane, Message::ToClient(connection.number, message));
        }
    }

    fn send_to_session(&self, session: SessionId, message: ToClient) {
        if let Some(member) = self.members.get(&session) {
            self.send(*member, Some(Lane::Data), message);
        }
    }

    pub(super) fn disconnect(&mut self, member: Uuid) {
        self.watchers.disconnect(member);
        if let Some(session) = self.connections.remove(&member).and_then(|c| c.session) {
            self.members.remove(&session);
        }
    }

    /// Returns the session of a connection, unless it is ending.
    fn session(&self, member: Uuid, number: u64) -> Option<SessionId> {
        let session = self.connections.get(&member).filter(|c| c.number == number)?.session?;
        (self.liveness.get(&session) != Some(&Liveness::Closing)).then_some(session)
    }

    /// Handles a client's message. Returns false if its connection does not exist.
    pub(super) fn receive(&mut self, member: Uuid, number: u64, message: ToLeader) -> bool {
        if let ToLeader::Hello { lease, .. } = message {
            if self.connections.get(&member).is_none_or(|known| known.number < number) {
                self.disconnect(member);
                let connection = Connection {
                    number,
                    session: None,
                    last_write: 0,
                    last_applied: 0,
                    has_renewed: false,
                };
                self.connections.insert(member, connection);
                let lease = lease.clamp(MIN_LEASE, self.cx.config.lease);
                self.commands.push_back(Command::Open { member, lease, connection: number });
            }
            return true;
        }
        let Some(session) = self.session(member, number) else {
            // A closing session keeps its connection for the farewell.
            return self.connections.get(&member).is_some_and(|known| known.number == number);
        };
        self.liveness.insert(session, Liveness::Heard(self.cx.now()));
        let Some(connection) = self.connections.get_mut(&member) else { return false };
        match message {
            ToLeader::Request { id, floor, op } if op.is_read() => {
                let after = connection.last_write;
                self.reads.push((member, number, Read::Request { id, floor, op, after }));
            }
            ToLeader::Request { id, floor, op } => {
                connection.last_write = id;
                self.commands.push_back(Command::Request { session, id, floor, op });
            }
            ToLeader::Renew { sent, needs_lease: true } => {
                self.reads.push((member, number, Read::Renewal(sent)));
            }
            ToLeader::Watch(id, watch) => {
                self.watchers.reserve((member, id), number);
                self.reads.push((member, number, Read::Watch(id, watch)));
            }
            ToLeader::Unwatch(id) => self.watchers.remove((member, id)),
            ToLeader::Goodbye => self.close(session),
            ToLeader::Renew { needs_lease: false, .. } => connection.has_renewed = true,
            ToLeader::Hello { .. } => {}
        }
        true
    }

    fn close(&mut self, session: SessionId) {
        self.liveness.insert(session, Liveness::Closing);
        self.commands.push_back(Command::Close(session));
    }

    pub(super) fn committed(&mut self) {
        self.proposals -= 1;
        self.is_active = true;
    }

    pub(super) fn barrier_passed(&mut self, applied: &Applied) {
        let log_time = self.log_time();
        // A barrier also covers the work of all that began before it.
        let mut reads = self.barriers.pop_front().unwrap_or_default();
        if applied.state.needs_sweep(log_time) {
            let ranges: Reads = reads.extract_if(.., |(_, _, read)| read.is_range()).collect();
            if !ranges.is_empty() {
                self.awaiting_sweep.push_back((log_time, ranges));
                self.commands.push_back(Command::Tick);
            }
        }
        self.answer(reads, log_time, applied);
    }

    fn answer(&mut self, reads: Reads, log_time: u64, applied: &Applied) {
        for (member, number, read) in reads {
            let session = self.session(member, number);
            let Some(session) = session.filter(|id| applied.state.sessions.contains_key(id)) else {
                continue;
            };
            match read {
                // In the log, the read follows the write that it must see.
                Read::Request { id, floor, op, after }
                    if self.connections[&member].last_applied < after =>
                {
                    self.commands.push_back(Command::Request { session, id, floor, op });
                }
                Read::Request { id, floor, op, .. } => match applied.state.read(&op, log_time) {
                    Some(outcome) => {
                        self.send_to_session(session, ToClient::Response(id, Ok(outcome)))
                    }
                    None => self.commands.push_back(Command::Request { session, id, floor, op }),
                },
                Read::Renewal(sent) => {
                    self.send(member, None, ToClient::Renewed(sent));
                    self.connections.entry(member).and_modify(|known| known.has_renewed = true);
                }
                Read::Watch(id, watch) => self.watchers.start((member, id), watch),
            }
        }
    }

    fn dispatch(&mut self, effect: Effect, applied: &Applied) {
        match effect {
            Effect::Opened { member, connection, session, locks } => {
                let is_closing = self.liveness.get(&session) == Some(&Liveness::Closing);
                let known = self.connections.get_mut(&member).filter(|c| c.number == connection);
                let Some(known) = known else { return };
                let Some(open) = applied.state.sessions.get(&session).filter(|_| !is_closing)
                else {
                    self.send(member, Some(Lane::Data), ToClient::Disconnected);
                    return self.disconnect(member);
                };
                known.session = Some(session);
                self.members.insert(session, member);
                self.liveness.insert(session, Liveness::Heard(self.cx.now()));
                self.send_to_session(
                    session,
                    ToClient::Welcome { session, lease: open.lease, locks },
                );
            }
            Effect::Closed(session) => {
                self.liveness.remove(&session);
                if let Some(&member) = self.members.get(&session) {
                    self.send(member, Some(Lane::Data), ToClient::Farewell);
                    self.disconnect(member);
                }
            }
            Effect::Result(session, id, result) => {
                if let Some(member) = self.members.get(&session)
                    && let Some(connection) = self.connections.get_mut(member)
                {
                    connection.last_applied = connection.last_applied.max(id);
                }
                self.send_to_session(session, ToClient::Response(id, result));
            }
            Effect::Grant(session, id, token) => {
                self.send_to_session(session, ToClient::Grant(id, token));
            }
            Effect::Changed(map, change) => self.watchers.note_change(&map, &change),
            Effect::ElectionChanged(name) => self.watchers.note_election(&name),
        }
    }

    /// Returns whether a client may not have renewed its lease since the last change of leader. A lease is
    /// too short for two changes in a row. The wait is bounded, because that client may have crashed.
    pub(super) fn awaits_renewals(&self, applied: &Applied) -> bool {
        let has_renewed = |member| self.connections.get(member).is_some_and(|c| c.has_renewed);
        self.cx.now() < self.since + self.cx.config.lease / 2
            && !applied.state.sessions.values().all(|session| has_renewed(&session.member))
    }

    /// Ends the sessions of silent members, and advances the log time if something is due.
    pub(super) fn review(&mut self, applied: &Applied) {
        if !self.is_active {
            return;
        }
        let now = self.cx.now();
        let with_drift = |lease: Duration| lease + lease / CLOCK_DRIFT_DIVISOR;
        for (id, session) in &applied.state.sessions {
            let Liveness::Heard(heard) = *self.liveness.entry(*id).or_insert(Liveness::Heard(now))
            else {
                continue;
            };
            let quiet = now.saturating_sub(heard);
            if quiet <= with_drift(session.lease) {
                continue;
            }
            let network = self.cx.network();
            let round_trip = network.peers.round_trip(session.member);
            let is_in_view = network.peers.is_in_view(session.member);
            drop(network);
            // A client renews nothing until a commit has opened its connection.
            let is_connecting =
                self.connections.get(&session.member).is_some_and(|c| c.session.is_none());
            let patience = MIN_PATIENCE.max(session.lease * 2) + round_trip * 2;
            if !is_in_view || quiet > patience && !is_connecting {
                self.close(*id);
            }
        }
        if !self.commands.is_empty() {
            return;
        }
        if !applied.state.locks.is_granting() && now > self.since + with_drift(self.cx.config.lease)
        {
            self.commands.push_back(Command::EnableGrants);
        } else if applied.state.needs_sweep(self.log_time()) {
            self.commands.push_back(Command::Tick);
        }
    }

    /// Responds to the clients, and starts the next entry and the next barrier.
    pub(super) fn advance(&mut self, effects: Vec<Effect>, applied: &mut Applied) {
        effects.into_iter().for_each(|effect| self.dispatch(effect, applied));
        while self.awaiting_sweep.front().is_some_and(|(at, _)| !applied.state.needs_sweep(*at))
            && let Some((log_time, reads)) = self.awaiting_sweep.pop_front()
        {
            self.answer(reads, log_time, applied);
        }
        self.serve_watchers(applied);
        if self.proposals == 0 && applied.is_sweeping() {
            self.propose();
        }
        while !self.commands.is_empty() && self.proposals < MAX_PROPOSALS {
            self.propose();
        }
        if !self.reads.is_empty()
            && (self.barriers.is_empty() || self.cx.now() >= self.next_barrier)
        {
            self.next_barrier = self.cx.now() + self.cx.config.heartbeat_interval() / 2;
            self.barriers.push_back(std::mem::take(&mut self.reads));
            let raft = self.raft.clone();
            self.start(async move {
                let result = raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
                result.map_or(Completion::Failed, |_| Completion::BarrierPassed)
            });
        }
    }

    fn propose(&mut self) {
        let mut commands = vec![Command::Sweep];
        let mut closes = 0;
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && closes < CLOSES_PER_BATCH
            && let Some(command) = self.commands.pop_front()
        {
            bytes += encoded_len(&command);
            closes += usize::from(matches!(command, Command::Close(_)));
            commands.push(command);
        }
        let batch = Batch { term: self.term, time: self.log_time(), quota: self.quota, commands };
        let (raft, payload) = (self.raft.clone(), Payload(encode(&batch)));
        self.proposals += 1;
        self.start(async move {
            match raft.client_write(payload).await {
                Ok(response) if response.data => Completion::Committed,
                _ => Completion::Failed,
            }
        });
    }

    fn start(&self, operation: impl Future<Output = Completion> + Send + 'static) {
        let (inputs, epoch) = (self.inputs.clone(), self.epoch);
        runtime::spawn(async move {
            let _ = inputs.send(ReplicaInput::Completed(epoch, operation.await));
        });
    }

    fn serve_watchers(&mut self, applied: &mut Applied) {
        if self.watchers.serve(&self.cx, applied) {
            let inputs = self.inputs.clone();
            runtime::spawn(async move {
                tokio::task::yield_now().await;
                let _ = inputs.send(ReplicaInput::Applied);
            });
        }
    }
}
