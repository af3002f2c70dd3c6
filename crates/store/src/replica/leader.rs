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
use super::watchers::Watcher;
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
/// The unsent bytes of a client's watches at which they wait.
const WATCH_BACKLOG: usize = 2_000_000;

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
    /// `None` while a watch waits for a barrier.
    watchers: BTreeMap<WatchId, Option<Watcher>>,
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
    commands: VecDeque<Command>,
    proposals: usize,
    /// The work for the next barrier, and for the one in progress, with member and connection.
    reads: Vec<(Uuid, u64, Read)>,
    barrier: Vec<(Uuid, u64, Read)>,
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
            commands: [Command::InitVoters(config.voters)].into(),
            proposals: 0,
            reads: Vec::new(),
            barrier: Vec::new(),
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
                    watchers: BTreeMap::new(),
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
                connection.watchers.insert(id, None);
                self.reads.push((member, number, Read::Watch(id, watch)));
            }
            ToLeader::Unwatch(id) => drop(connection.watchers.remove(&id)),
            ToLeader::Goodbye => self.close(session),
            ToLeader::Hello { .. } | ToLeader::Renew { .. } => {}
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
        for (member, number, read) in std::mem::take(&mut self.barrier) {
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
                Read::Renewal(sent) => self.send(member, None, ToClient::Renewed(sent)),
                Read::Watch(id, watch) => {
                    let connection = self.connections.get_mut(&member);
                    if let Some(slot) = connection.and_then(|c| c.watchers.get_mut(&id)) {
                        *slot = Some(Watcher::new(watch));
                    }
                }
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
            Effect::Changed(..) => {}
        }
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
            if quiet > with_drift(session.lease)
                && (quiet > MIN_PATIENCE.max(session.lease * 2)
                    || !self.cx.network().peers.is_in_view(session.member))
            {
                self.close(*id);
            }
        }
        if !self.commands.is_empty() {
            return;
        }
        if !applied.state.locks.is_granting() && now > self.since + with_drift(self.cx.config.lease)
        {
            self.commands.push_back(Command::EnableGrants);
        } else if applied.state.maps.next_expiry().is_some_and(|at| at <= self.log_time()) {
            self.commands.push_back(Command::Tick);
        }
    }

    /// Responds to the clients, and starts the next entry and the next barrier.
    pub(super) fn advance(&mut self, effects: Vec<Effect>, applied: &Applied) {
        effects.into_iter().for_each(|effect| self.dispatch(effect, applied));
        self.serve_watchers(applied);
        while !self.commands.is_empty() && self.proposals < MAX_PROPOSALS {
            self.propose();
        }
        if self.barrier.is_empty() && !self.reads.is_empty() {
            self.barrier = std::mem::take(&mut self.reads);
            let raft = self.raft.clone();
            self.start(async move {
                let result = raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
                result.map_or(Completion::Failed, |_| Completion::BarrierPassed)
            });
        }
    }

    fn propose(&mut self) {
        let mut commands = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(command) = self.commands.pop_front()
        {
            bytes += encoded_len(&command);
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

    fn serve_watchers(&mut self, applied: &Applied) {
        let now = self.cx.now();
        for (member, connection) in self.connections.iter_mut() {
            if connection.watchers.is_empty() {
                continue;
            }
            let mut backlog = self.cx.network().backlog(*member, Lane::Bulk);
            for (id, watcher) in &mut connection.watchers {
                while backlog < WATCH_BACKLOG
                    && let Some(message) = watcher.as_mut().and_then(|w| w.next(*id, applied, now))
                {
                    backlog += encoded_len(&message);
                    let message = Message::ToClient(connection.number, message);
                    self.cx.send(*member, Some(Lane::Bulk), message);
                }
            }
        }
    }
}
