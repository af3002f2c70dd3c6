//! The STORE operations of simulated applications, and the operator who configures their processes.
//!
//! The operator never runs more voters than the quorum allows: [spare](crate::store::Role::Spare)
//! hosts vote only after a higher quorum has been acknowledged, and the quorum is lowered only once
//! none of them votes.

use super::{Cluster, SimEvent};
use crate::connections::Incarnation;
use crate::history::EventKind;
use crate::network::Host;
use crate::store::{
    CLEARED_KEYS, Condition, Lock, Role, StoreCall, StoreEvent, StoreReply, StoreRequest, Stored,
    Watched,
};
use bytes::Bytes;
use rgroups_core::plan::StackPlan;
use rgroups_core::services::store::{
    Acquire, Execute, Expected, MapAction, MapUpdate, Outcome, Partitions, Record, Release,
    StoreConfig, StoreNotice, Watch,
};
use rgroups_core::types::capabilities;
use rgroups_core::{Command, Duration, OpId, OpResult, ServiceRequest};
use std::collections::{BTreeMap, BTreeSet};

/// The first operation id of STORE operations. Each kind of operation has its own id range.
const STORE_OP_BASE: u64 = 1 << 38;

/// The wall-clock time at which a simulation starts, since 1970.
const START_OF_RUN: Duration = Duration::from_secs(1_800_000_000);

/// The names of the map of the keys below [`CLEARED_KEYS`], and of the map of all others.
const MAPS: [&str; 2] = ["scratch", "archive"];

/// Returns whether `op` is a STORE operation.
pub(super) fn is_store_op(op: OpId) -> bool {
    (STORE_OP_BASE..2 * STORE_OP_BASE).contains(&op.0)
}

/// What the applications and the operator know together.
#[derive(Debug, Default)]
pub(super) struct StoreUsers {
    /// The number of operations started.
    operations: u64,
    /// The entry of each key that an application saw last.
    last_seen: BTreeMap<u32, Stored>,
    /// The quorum that was requested last.
    requested: Option<u32>,
    /// The quorum that was acknowledged last.
    acknowledged: Option<u32>,
}

/// The STORE state of one application.
#[derive(Debug, Default)]
pub(super) struct StoreApp {
    pending: BTreeMap<u64, StoreRequest>,
    held: BTreeSet<u64>,
    watched: Watched,
    /// The generation in the voter's memory.
    stores: u64,
}

impl Cluster {
    /// Adds STORE to the stack of a process that starts on `host`, as the host's role requires.
    pub(super) fn with_store(&self, plan: &StackPlan, host: Host) -> StackPlan {
        let Some(setup) = self.settings.store.as_ref().filter(|_| plan.find("STORE").is_none())
        else {
            return plan.clone();
        };
        let quorum = self.store.acknowledged.unwrap_or(setup.quorum);
        let is_raised = quorum > setup.quorum && self.store.requested == Some(quorum);
        let quorum = match self.role(host) {
            Role::Absent => return plan.clone(),
            Role::NonVoter => Partitions::NonVoter,
            Role::Spare if !is_raised => Partitions::NonVoter,
            Role::Voter | Role::Spare if quorum == 0 => Partitions::AllowSplitBrain,
            Role::Voter | Role::Spare => Partitions::Quorum(quorum),
        };
        let (lease, recovery_timeout) = (setup.lease, setup.recovery_timeout);
        let config = StoreConfig { quorum, lease, recovery_timeout, ..StoreConfig::default() };
        plan.clone().insert_above_delivery(config)
    }

    fn role(&self, host: Host) -> Role {
        let setup = self.settings.store.as_ref();
        setup.and_then(|s| s.hosts.get(host.0)).map_or(Role::Voter, |(role, _)| *role)
    }

    pub(super) fn votes(&self, incarnation: Incarnation) -> bool {
        let bits = capabilities::QUORUM_VOTER | capabilities::SPLIT_BRAIN_VOTER;
        capabilities::capabilities(self.history.id(incarnation)) & bits != 0
    }

    /// Returns the reading of a process's wall clock, in microseconds since 1970.
    pub(super) fn wall_clock(&self, incarnation: Incarnation) -> u64 {
        let host = self.history.incarnations[incarnation.0].host;
        let lead = self.settings.store.as_ref().and_then(|s| s.hosts.get(host.0));
        let origin = START_OF_RUN + lead.map_or(Duration::ZERO, |(_, lead)| *lead);
        (self.now + origin).0 / 1_000
    }

    fn store_app(&mut self, incarnation: Incarnation) -> Option<&mut StoreApp> {
        Some(&mut self.member_of(incarnation)?.process.as_mut()?.store)
    }

    fn store_user(&self, name: &str) -> Option<Incarnation> {
        self.incarnation(name).filter(|i| capabilities::has_store(self.history.id(*i)))
    }

    pub(super) fn record_store(&mut self, incarnation: Incarnation, event: StoreEvent) {
        self.record(Some(incarnation), EventKind::Store(event));
    }

    /// Starts an operation at `name` and returns its index. Returns `None` if `name` does not run
    /// STORE, or if the quorum cannot be lowered yet because a spare host still votes.
    pub fn store_call(&mut self, name: &str, call: StoreCall) -> Option<u64> {
        if let StoreRequest::SetQuorum(quorum) = call.request {
            self.store.requested = Some(quorum);
            let spares = self.members.iter().enumerate();
            let mut spares = spares.filter(|(i, _)| self.role(Host(*i)) == Role::Spare);
            if spares.any(|(_, m)| m.process.as_ref().is_some_and(|p| self.votes(p.incarnation))) {
                return None;
            }
        }
        let incarnation = self.store_user(name)?;
        let index = self.store.operations;
        self.store.operations += 1;
        let seen = match call.request {
            StoreRequest::Write { key, condition: Condition::Unchanged, .. } => {
                self.store.last_seen.get(&key).copied()
            }
            _ => None,
        };
        self.record_store(incarnation, StoreEvent::Started(index, call, seen));
        self.store_app(incarnation)?.pending.insert(index, call.request);
        self.command(name, command(index, call, seen));
        if call.cancels {
            let cancel = SimEvent::CancelStoreOp(incarnation, index);
            self.event_queue.schedule(self.now + call.within, cancel);
        }
        Some(index)
    }

    /// Makes the application at `name` watch the maps and the election.
    pub fn watch_store(&mut self, name: &str) {
        if self.store_user(name).is_some() {
            MAPS.iter().for_each(|map| self.command(name, Watch::Map((*map).into()).detached()));
            self.command(name, Watch::Election(Lock::CHAIR.name.into()).detached());
        }
    }

    /// Records what the application at `name` knows of the objects that it watches.
    pub fn sample_store(&mut self, name: &str) {
        let Some(incarnation) = self.store_user(name) else { return };
        let Some(watched) = self.store_app(incarnation).map(|a| a.watched.clone()) else { return };
        self.record_store(incarnation, StoreEvent::Sampled(watched));
    }

    /// Returns whether no running application has a pending STORE operation or holds a lock.
    #[must_use]
    pub fn store_is_idle(&self) -> bool {
        let mut processes = self.members.iter().filter_map(|m| m.process.as_ref());
        processes.all(|p| p.store.pending.is_empty() && p.store.held.is_empty())
    }

    fn submit_store_command(&mut self, incarnation: Incarnation, command: Command) {
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            process.commands.push_back(command);
            self.wake(incarnation, Duration::ZERO);
        }
    }

    pub(super) fn cancel_store_op(&mut self, incarnation: Incarnation, index: u64) {
        if self.store_app(incarnation).is_some_and(|app| app.pending.contains_key(&index)) {
            self.submit_store_command(incarnation, Command::Cancel(OpId(STORE_OP_BASE + index)));
        }
    }

    /// Releases a lock whose hold time has elapsed, even if it was lost.
    pub(super) fn release_lock(&mut self, incarnation: Incarnation, index: u64) {
        if self.store_app(incarnation).is_some_and(|app| app.held.remove(&index)) {
            self.record_store(incarnation, StoreEvent::Released(index));
            let release = Release { hold: OpId(STORE_OP_BASE + index) };
            self.submit_store_command(incarnation, release.detached());
        }
    }

    /// Records the result of an operation, and schedules the release of an acquired lock.
    pub(super) fn store_op_ended(&mut self, incarnation: Incarnation, op: OpId, result: OpResult) {
        let index = op.0 - STORE_OP_BASE;
        let Some(app) = self.store_app(incarnation) else { return };
        let result = match app.pending.remove(&index) {
            None => {
                let text = format!("STORE operation {index} ended twice");
                return self.record(Some(incarnation), EventKind::Panicked(text));
            }
            Some(StoreRequest::Acquire { hold, .. }) => {
                let token = result.output::<Acquire>().unwrap_or_else(|e| Err(e.into()));
                if token.is_ok() {
                    app.held.insert(index);
                    let release = SimEvent::ReleaseLock(incarnation, index);
                    self.event_queue.schedule(self.now + hold, release);
                }
                token.map(StoreReply::Token)
            }
            Some(request) => {
                let outcome = result.output::<Execute>().unwrap_or_else(|e| Err(e.into()));
                outcome.map(|outcome| self.store.learn(request, outcome))
            }
        };
        self.record_store(incarnation, StoreEvent::Ended(index, result));
    }

    pub(super) fn store_notice(&mut self, incarnation: Incarnation, notice: StoreNotice) {
        let Some(member) = self.member_of(incarnation) else { return };
        let Some(process) = member.process.as_mut() else { return };
        let watched = &mut process.store.watched;
        let event = match notice {
            StoreNotice::Status(status) => StoreEvent::Status(status),
            StoreNotice::Refused(why) => StoreEvent::Refused(why),
            StoreNotice::StateLost => StoreEvent::StateLost,
            StoreNotice::Lease(until) => StoreEvent::Lease(member.drift.global(until)),
            StoreNotice::LockLost { hold, why } => {
                StoreEvent::LockLost(hold.0 - STORE_OP_BASE, why)
            }
            StoreNotice::Leader(_, leader) => return watched.leader = leader,
            StoreNotice::Map(name, update) => return update_map(watched, &name, update),
        };
        self.record_store(incarnation, event);
    }

    /// Records a change of the generation that a voter has in its memory.
    pub(super) fn observe_voter(&mut self, incarnation: Incarnation) {
        if !self.votes(incarnation) {
            return;
        }
        let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) else {
            return;
        };
        let mut generation = 0;
        process.node.stack().inspect(&mut |layer, name, value| {
            if layer == "STORE" && name == "stored_generation" {
                generation = value;
            }
        });
        if std::mem::replace(&mut process.store.stores, generation) != generation {
            self.record_store(incarnation, StoreEvent::Stores(generation));
        }
    }
}

impl StoreUsers {
    fn learn(&mut self, request: StoreRequest, outcome: Outcome) -> StoreReply {
        match (request, outcome) {
            (StoreRequest::SetQuorum(quorum), _) => {
                self.acknowledged = Some(quorum);
                StoreReply::Done
            }
            (
                StoreRequest::Get(key) | StoreRequest::Write { key, .. },
                Outcome::Map { applied, previous },
            ) => {
                let previous = previous.as_ref().map(stored);
                self.last_seen.extend(previous.map(|entry| (key, entry)));
                StoreReply::Entry(applied, previous)
            }
            (_, Outcome::Counter(value)) => StoreReply::Count(value),
            _ => StoreReply::Done,
        }
    }
}

fn update_map(watched: &mut Watched, name: &str, update: MapUpdate) {
    let number = |key: &Bytes| key.first_chunk().map_or(u32::MAX, |k| u32::from_be_bytes(*k));
    match update {
        MapUpdate::Reset(entries) => {
            watched.entries.retain(|key, _| map_of(*key) != name);
            watched.entries.extend(entries.iter().map(|(key, r)| (number(key), stored(r))));
        }
        MapUpdate::Key(key, Some(r)) => drop(watched.entries.insert(number(&key), stored(&r))),
        MapUpdate::Key(key, None) => drop(watched.entries.remove(&number(&key))),
    }
}

fn map_of(key: u32) -> &'static str {
    MAPS[usize::from(key >= CLEARED_KEYS)]
}

/// Returns a value that repeats the index of its writer.
fn value(writer: u64, size: usize) -> Bytes {
    writer.to_be_bytes().repeat(size.div_ceil(8).max(1)).into()
}

fn stored(record: &Record) -> Stored {
    let writer = record.value.first_chunk().map(|index| u64::from_be_bytes(*index));
    let writer = writer.filter(|writer| value(*writer, record.value.len()) == record.value);
    Stored { writer: writer.unwrap_or(u64::MAX), version: record.version }
}

fn command(index: u64, call: StoreCall, seen: Option<Stored>) -> Command {
    // A cancelled operation must not end by its timeout first.
    let timeout = Some(if call.cancels { Duration::from_secs(3_600) } else { call.within });
    let op = OpId(STORE_OP_BASE + index);
    let encoded = |key: u32| Bytes::copy_from_slice(&key.to_be_bytes());
    let on_map = |key, action, ttl| Execute::Map { name: map_of(key).into(), action, ttl };
    let execute = match call.request {
        StoreRequest::Acquire { lock, wait, .. } => {
            return Acquire { name: lock.id(), permits: lock.permits, wait }.command(op, timeout);
        }
        StoreRequest::Inspect(lock) => Execute::LockStatus(lock.id()),
        StoreRequest::Count(counter, action) => {
            Execute::Counter { name: counter.to_string(), initial: 0, action }
        }
        StoreRequest::Get(key) => on_map(key, MapAction::Get(encoded(key)), None),
        StoreRequest::Write { key, condition, size, ttl } => {
            let expected = match condition {
                Condition::Any => Expected::Any,
                Condition::Absent => Expected::Absent,
                Condition::Present => Expected::Present,
                Condition::Unchanged => Expected::Version(seen.map_or(0, |entry| entry.version)),
            };
            let value = size.map(|size| value(index, size));
            on_map(key, MapAction::Write { key: encoded(key), expected, value }, ttl)
        }
        StoreRequest::PutPair(key) => {
            let entries = [key, key + 1].map(|key| (encoded(key), value(index, 8)));
            on_map(key, MapAction::PutAll(entries.into()), None)
        }
        StoreRequest::Clear => on_map(0, MapAction::Clear, None),
        StoreRequest::SetQuorum(quorum) => Execute::SetQuorum(quorum),
    };
    execute.command(op, timeout)
}
