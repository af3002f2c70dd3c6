//! The replicated state machine. Replicas that apply the same commands have equal states.
//!
//! *Log time* is in microseconds. It starts from the wall clock, advances with the leader's
//! monotonic clock and never repeats, so it also serves as session id, revision and fencing token.

mod expiry;
mod hash;
mod history;
mod lineage;
mod locks;
mod map_history;
mod maps;
mod missing_counters;
mod pages;
mod quota;
mod snapshot;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rgroups_wire::Uuid;
use serde::{Deserialize, Serialize};

use self::expiry::Slice;
pub(crate) use self::hash::StateHash;
pub(crate) use self::history::History;
pub(crate) use self::lineage::Lineage;
use self::locks::Locks;
use self::maps::Maps;
pub(crate) use self::maps::{Entries, Expiry, page};
use self::missing_counters::MissingCounters;
pub(crate) use self::pages::LISTING_PAGE_BYTES;
use self::quota::ENTRY_OVERHEAD;
pub(crate) use self::snapshot::{Decoder, Encoder, Snapshot, SnapshotError};
use self::writes::Writer;
use crate::api::{
    Acquire, Change, CounterAction, Execute, LockKind, LockName, LockStatus, MapAction, Outcome,
    Rejection,
};
use crate::message::Identity;
use crate::{MAX_VOTERS, StoreId};

/// The log time at which a session was opened.
pub(crate) type SessionId = u64;

/// The number that a member assigns to a request.
pub(crate) type RequestId = u64;

/// The content of one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// The Raft term in which the leader decided on the commands. A batch that enters the log in
    /// another term is ignored, because it may rest on outdated knowledge of leases.
    pub(crate) term: u64,
    pub(crate) time: u64,
    /// The leader's quota, in bytes.
    pub(crate) quota: u64,
    pub(crate) commands: Vec<Command>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Opens a session for the member, unless it has one.
    Open { member: Uuid, lease: Duration, connection: u64 },
    /// Executes a request, and drops the session's results below `floor`.
    Request { session: SessionId, id: RequestId, floor: RequestId, op: Operation },
    /// Ends a session, releases its locks and removes its entries.
    Close(SessionId),
    /// All leases of earlier stores have expired.
    EnableGrants,
    /// Sets the number of voters, unless it is set.
    InitVoters(u32),
    /// Only advances the time.
    Tick,
    /// Removes a slice of what has expired, and begins every batch.
    Sweep,
    /// Ends the store in favour of this successor, unless it has been [written](Lineage::is_written).
    Yield(Identity),
    /// Stops serving clients, because this store, which continues the origin, serves them.
    Suspend(StoreId),
}

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    Execute(Execute),
    Acquire(Acquire),
    /// Releases or withdraws the `Acquire` with this id.
    Release(RequestId),
}

/// One member in the replicated state. A *session* holds its locks, and the results of its recent
/// requests so that a repeated request is not executed twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) member: Uuid,
    pub(crate) lease: Duration,
    floor: RequestId,
    results: BTreeMap<RequestId, Result<Outcome, Rejection>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Counter {
    value: i64,
    /// Whether it may lack acknowledged updates, so that continuing from it could repeat values.
    is_suspect: bool,
}

type Counters = immutable_chunkmap::map::Map<String, Counter, 16>;

/// A consequence of a command that clients or watchers must learn of.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The session of a connection is open, and has these lock requests and tokens.
    Opened {
        member: Uuid,
        connection: u64,
        session: SessionId,
        locks: Vec<(u64, Option<u64>)>,
    },
    Closed(SessionId),
    Result(SessionId, RequestId, Result<Outcome, Rejection>),
    /// A lock request was granted with this token, or was refused because the lock is held.
    Grant(SessionId, RequestId, Option<u64>),
    Changed(String, Change),
    /// The election with this name may have another leader.
    ElectionChanged(String),
}

/// All locks, counters and maps of a store. A clone shares the counters and the maps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) time: u64,
    /// The number of voters that the leader maintains; 0 until the first leader has set it.
    pub(crate) target_voters: u32,
    pub(crate) sessions: BTreeMap<SessionId, Session>,
    pub(crate) locks: Locks,
    counters: Counters,
    counter_bytes: u64,
    /// A snapshot encodes these separately.
    #[serde(skip)]
    pub(crate) maps: Maps,
    /// A snapshot encodes this separately.
    #[serde(skip)]
    missing_counters: MissingCounters,
    /// The closed sessions that may still have entries or locks.
    #[serde(skip)]
    closed: BTreeSet<SessionId>,
    /// A snapshot encodes this separately too.
    #[serde(skip)]
    pub(crate) lineage: Lineage,
}

impl Operation {
    /// Returns whether [`State::read`] can usually answer the operation.
    pub(crate) fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Execute(
                Execute::LockStatus(_)
                    | Execute::Counter { action: CounterAction::Get, .. }
                    | Execute::Map { action: MapAction::Get(_) | MapAction::Count(_), .. }
                    | Execute::ListEntries(..)
                    | Execute::ListObjects(..)
            )
        )
    }

    /// Returns whether the result is a page of a listing.
    pub(crate) fn is_listing(&self) -> bool {
        matches!(self, Self::Execute(Execute::ListEntries(..) | Execute::ListObjects(..)))
    }
}

impl State {
    /// Prepares the state for a successor store, which keeps the counters and maps but no session.
    pub(crate) fn restart(&mut self, not_before: u64) {
        self.time = self.time.saturating_add(1).max(not_before);
        self.closed.extend(std::mem::take(&mut self.sessions).into_keys());
        let mut slice = Slice::UNLIMITED;
        for session in std::mem::take(&mut self.closed) {
            self.maps.end_session(session, self.time, &mut slice, &mut Vec::new());
        }
        self.locks = Locks::default();
        self.lineage.is_written = true;
        self.lineage.yielded_to = None;
        self.counters.iter_mut_cow().for_each(|(_, counter)| counter.is_suspect = true);
        self.missing_counters = MissingCounters::all_suspect();
    }

    /// Returns the size of the maps and counters, which a successor store keeps, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.maps.bytes().saturating_add(self.counter_bytes)
    }

    pub(crate) fn apply(&mut self, batch: &Batch, effects: &mut Vec<Effect>) {
        for command in &batch.commands {
            if self.lineage.yielded_to.is_some() {
                return;
            }
            self.time = self.time.saturating_add(1).max(batch.time);
            match *command {
                Command::Open { member, lease, connection } => {
                    let session = self.open(member, lease);
                    let locks = self.locks.of(session);
                    effects.push(Effect::Opened { member, connection, session, locks });
                }
                Command::Request { session, id, floor, ref op } => {
                    self.request((session, id), floor, op, batch.quota, effects);
                }
                Command::Close(session) => self.close(session, effects),
                Command::Sweep => self.sweep(effects),
                Command::EnableGrants => self.locks.enable_grants(),
                Command::Yield(ref successor) => self.lineage.yield_unless_written(successor),
                Command::Suspend(origin) => self.lineage.met_origin = Some(origin),
                Command::InitVoters(voters) if self.target_voters == 0 => {
                    self.target_voters = voters;
                }
                Command::InitVoters(_) | Command::Tick => {}
            }
            self.locks.grant(&mut self.time, effects);
            self.lineage.is_written |= self.locks.has_holders();
        }
    }

    /// Panics if the locks are inconsistent.
    pub(crate) fn check_invariants(&self) {
        let is_known =
            |session| self.sessions.contains_key(&session) || self.closed.contains(&session);
        self.locks.check_invariants(self.time, is_known);
    }

    fn open(&mut self, member: Uuid, lease: Duration) -> SessionId {
        if let Some((id, _)) = self.sessions.iter().find(|(_, session)| session.member == member) {
            return *id;
        }
        let session = Session { member, lease, floor: 0, results: BTreeMap::new() };
        self.sessions.insert(self.time, session);
        self.time
    }

    fn request(
        &mut self,
        (owner, id): (SessionId, RequestId),
        floor: RequestId,
        op: &Operation,
        quota: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(session) = self.sessions.get_mut(&owner) else { return };
        if floor > session.floor {
            session.floor = floor;
            session.results = session.results.split_off(&floor);
        }
        if id < session.floor {
            return;
        }
        let result = match session.results.get(&id) {
            Some(result) => result.clone(),
            None => self.execute((owner, id), op, quota, effects),
        };
        if result.is_ok() {
            self.lineage.note(op);
        }
        // A page is large, and can safely be read again.
        if !op.is_listing()
            && let Some(session) = self.sessions.get_mut(&owner)
        {
            session.results.insert(id, result.clone());
        }
        effects.push(Effect::Result(owner, id, result));
    }

    /// Answers an operation that changes nothing. Returns `None` for any other, and if expired entries
    /// must be removed first.
    pub(crate) fn read(&self, op: &Operation, now: u64) -> Option<Outcome> {
        if self.may_read_expired(op, now) {
            return None;
        }
        self.read_stored(op, now)
    }

    fn read_stored(&self, op: &Operation, now: u64) -> Option<Outcome> {
        let Operation::Execute(execute) = op else { return None };
        match execute {
            Execute::LockStatus(name) => Some(Outcome::Lock(self.lock_status(name, now))),
            Execute::Counter { name, action: CounterAction::Get, .. } => {
                Some(Outcome::Counter(self.counters.get(name)?.value))
            }
            Execute::Map { name, action, .. } => self.maps.read(name, action),
            Execute::ListEntries(name, request) => {
                Some(Outcome::Entries(self.list_entries(name, request)))
            }
            Execute::ListObjects(kind, request) => {
                Some(Outcome::Objects(self.list_objects(*kind, request, now)))
            }
            Execute::Counter { .. }
            | Execute::SetVoters(_)
            | Execute::Transaction(_)
            | Execute::AllowNewCounters => None,
        }
    }

    fn lock_status(&self, name: &LockName, now: u64) -> LockStatus {
        self.locks.status(name, now, |session| Some(self.sessions.get(&session)?.member))
    }

    fn execute(
        &mut self,
        (session, id): (SessionId, RequestId),
        op: &Operation,
        quota: u64,
        effects: &mut Vec<Effect>,
    ) -> Result<Outcome, Rejection> {
        if let Operation::Execute(Execute::Map { name, action: MapAction::Get(key), .. }) = op {
            self.expire_entry(name, key, effects);
        }
        if let Some(outcome) = self.read_stored(op, self.time) {
            return Ok(outcome);
        }
        match op {
            Operation::Acquire(request) if !self.fits_lock(&request.name, quota) => {
                return Err(Rejection::QuotaExceeded(quota));
            }
            Operation::Acquire(request) => self.locks.enqueue((session, id), request)?,
            Operation::Release(id) => self.locks.release((session, *id)),
            Operation::Execute(Execute::Counter { name, initial, action }) => {
                return self.count(name, *initial, *action, quota).map(Outcome::Counter);
            }
            Operation::Execute(Execute::Map { name, action, lifetime, fence }) => {
                let writer = Writer { state: self, session, quota, effects };
                return writer.map_action(name, action, *lifetime, *fence);
            }
            Operation::Execute(Execute::Transaction(transaction)) => {
                return Writer { state: self, session, quota, effects }.transaction(transaction);
            }
            Operation::Execute(Execute::AllowNewCounters) => {
                self.missing_counters = MissingCounters::New;
            }
            Operation::Execute(Execute::SetVoters(voters)) => {
                self.target_voters = (*voters).clamp(1, MAX_VOTERS);
            }
            Operation::Execute(
                Execute::LockStatus(_) | Execute::ListEntries(..) | Execute::ListObjects(..),
            ) => {}
        }
        Ok(Outcome::Done)
    }

    fn count(
        &mut self,
        name: &str,
        initial: i64,
        action: CounterAction,
        quota: u64,
    ) -> Result<i64, Rejection> {
        let stored = self.counters.get(name).copied();
        let size = name.len() as u64 + ENTRY_OVERHEAD;
        let before = stored.map_or(initial, |counter| counter.value);
        let is_suspect = match stored {
            Some(counter) => counter.is_suspect,
            None => self.missing_counters.is_suspect(name),
        };
        let (value, result) = match action {
            CounterAction::Delete => {
                if self.counters.remove_cow(&name.to_owned()).is_some() {
                    self.counter_bytes = self.counter_bytes.saturating_sub(size);
                }
                self.missing_counters.note_deletion(name);
                return Ok(0);
            }
            CounterAction::Set(value) => (value, value),
            CounterAction::Create if stored.is_some() => return Ok(before),
            CounterAction::Create => (initial, initial),
            _ if is_suspect => return Err(Rejection::StateLost),
            CounterAction::Get => (before, before),
            CounterAction::AddAndGet(delta) => {
                let sum = before.wrapping_add(delta);
                (sum, sum)
            }
            CounterAction::CompareAndSwap { expected, update } if before == expected => {
                (update, before)
            }
            CounterAction::CompareAndSwap { .. } => (before, before),
        };
        if stored.is_none() {
            if size > self.free_bytes(quota) {
                return Err(Rejection::QuotaExceeded(quota));
            }
            self.counter_bytes = self.counter_bytes.saturating_add(size);
        }
        self.counters.insert_cow(name.into(), Counter { value, is_suspect: false });
        Ok(result)
    }

    /// Returns the leader of an election and its term.
    pub(crate) fn leader(&self, election: &str) -> Option<(Uuid, u64)> {
        let name = LockName { kind: LockKind::Election, name: election.into() };
        let (session, token) = self.locks.first_holder(&name)?;
        Some((self.sessions.get(&session)?.member, token))
    }
}
