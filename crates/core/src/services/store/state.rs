//! The replicated state machine. Replicas that apply the same entries have equal states.
//!
//! *Log time* is in microseconds. It starts from the wall clock, advances with the leader's
//! monotonic clock and never repeats, so it also serves as session id, entry version and fencing
//! token.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::api::{Acquire, CounterAction, Execute, LockName, MapUpdate, Outcome, Rejection};
use super::locks::Locks;
use super::maps::Maps;
use super::message::{EpochId, Progress};
use crate::{Duration, Uuid};

/// The number of epochs that the state remembers.
const HISTORY: usize = 1_024;

/// The log time at which a session was opened.
pub(super) type SessionId = u64;

/// The number that a member assigns to a request.
pub(super) type RequestId = u64;

/// Identifies an entry across all partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) epoch: EpochId,
    pub(super) index: u64,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) time: u64,
    pub(super) command: Command,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Command {
    /// The first entry of an epoch.
    Begin(EpochId),
    /// Replaces the member's session by a new one that holds `claims`.
    Open { member: Uuid, lease: Duration, claims: Vec<Claim> },
    /// Executes a request, and drops the session's results below `floor`.
    Request { session: SessionId, id: RequestId, floor: RequestId, op: Operation },
    /// Stops the renewal of a session's lease, and withdraws its queued requests.
    Fence(SessionId),
    /// Ends a session and releases its locks.
    Close(SessionId),
    /// All leases of earlier generations have expired.
    EnableGrants,
    /// Only advances the time, which expires map entries.
    Tick,
}

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Operation {
    Execute(Execute),
    Acquire(Acquire),
    /// Releases or withdraws the `Acquire` with this id.
    Release(RequestId),
}

/// A lock that a member acquired in another partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) id: RequestId,
    pub(super) request: Acquire,
    pub(super) token: u64,
}

/// One member in the replicated state. A *session* holds its locks, and the results of its recent
/// requests so that a repeated request is not executed twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) member: Uuid,
    pub(super) lease: Duration,
    /// Whether the member was removed. The session then only holds locks until its lease expires.
    pub(super) fenced: bool,
    floor: RequestId,
    results: BTreeMap<RequestId, Result<Outcome, Rejection>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Counter {
    value: i64,
    /// The generation in which it was created or last set.
    generation: u64,
}

/// A consequence of an entry that clients or watchers must learn of.
#[derive(Debug)]
pub(super) enum Effect {
    Opened(Uuid),
    Result(SessionId, RequestId, Result<Outcome, Rejection>),
    /// A lock request was granted with this token, or was removed without a release.
    Grant(SessionId, RequestId, Option<u64>),
    Holders(LockName),
    Map(String, MapUpdate),
    /// The sessions, the quorum or the permission to grant have changed.
    Housekeeping,
    /// The quorum has changed, which clients learn when they reconnect.
    QuorumChanged,
    /// The whole state was replaced.
    Replaced,
}

/// All locks, counters and maps of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    /// The log time at which the generation started; 0 if there is no state yet.
    pub(super) generation: u64,
    /// The quorum, or 0 if split brain is accepted.
    pub(super) quorum: u32,
    /// The quorum before its last change.
    pub(super) previous_quorum: u32,
    /// The index of the last applied entry.
    pub(super) index: u64,
    pub(super) time: u64,
    /// The first position of each recent epoch.
    history: VecDeque<Position>,
    /// The position and log time of the last change of a counter or map.
    pub(super) written: Option<(Position, u64)>,
    pub(super) sessions: BTreeMap<SessionId, Session>,
    pub(super) locks: Locks,
    pub(super) maps: Maps,
    counters: BTreeMap<String, Counter>,
}

impl State {
    /// Starts a new generation, which keeps the counters and maps but no session or lock.
    pub(super) fn restart(&mut self, wall_clock: u64, quorum: u32) {
        self.time = self.time.saturating_add(1).max(wall_clock);
        if self.generation == 0 {
            self.previous_quorum = quorum;
        }
        (self.generation, self.quorum) = (self.time, quorum);
        self.sessions.clear();
        self.history.clear();
        self.locks = Locks::new(quorum == 0);
    }

    pub(super) fn position(&self) -> Position {
        Position { epoch: self.history.back().map_or(0, |p| p.epoch), index: self.index }
    }

    pub(super) fn progress(&self) -> Progress {
        Progress { applied: Some(self.position()), written: self.written.map(|(at, _)| at) }
    }

    /// Returns whether the entry at `position` is known to have been applied in this generation.
    pub(super) fn contains(&self, position: Position) -> bool {
        let mut end = self.index.saturating_add(1);
        for first in self.history.iter().rev() {
            if first.epoch == position.epoch {
                return (first.index..end).contains(&position.index)
                    && position.index <= self.index;
            }
            end = first.index;
        }
        false
    }

    /// Returns the session of `member` that is not fenced.
    pub(super) fn session_of(&self, member: Uuid) -> Option<SessionId> {
        self.sessions.iter().find(|(_, s)| s.member == member && !s.fenced).map(|(id, _)| *id)
    }

    /// Applies the next entry.
    pub(super) fn apply(&mut self, entry: &Entry, effects: &mut Vec<Effect>) {
        self.index = self.index.saturating_add(1);
        self.time = self.time.saturating_add(1).max(entry.time);
        self.maps.expire(self.time, effects);
        match &entry.command {
            Command::Begin(epoch) => {
                self.history.push_back(Position { epoch: *epoch, index: self.index });
                if self.history.len() > HISTORY {
                    self.history.pop_front();
                }
            }
            Command::Open { member, lease, claims } => self.open(*member, *lease, claims, effects),
            Command::Request { session, id, floor, op } => {
                self.request(*session, *id, *floor, op, effects);
            }
            Command::Fence(session) => self.fence(*session, effects),
            Command::Close(session) => self.close(*session, effects),
            Command::EnableGrants => self.locks.enable_grants(),
            Command::Tick => {}
        }
        self.locks.grant(&mut self.time, effects);
        if !matches!(entry.command, Command::Request { .. } | Command::Tick) {
            effects.push(Effect::Housekeeping);
        }
    }

    fn open(&mut self, member: Uuid, lease: Duration, claims: &[Claim], effects: &mut Vec<Effect>) {
        match self.session_of(member) {
            Some(old) if self.quorum == 0 => self.close(old, effects),
            Some(old) => self.fence(old, effects),
            None => {}
        }
        let id = self.time;
        let session = Session { member, lease, fenced: false, floor: 0, results: BTreeMap::new() };
        self.sessions.insert(id, session);
        effects.push(Effect::Opened(member));
        for claim in claims.iter().filter(|_| self.quorum == 0) {
            self.time = self.time.max(claim.token);
            self.locks.restore(id, claim, effects);
        }
    }

    fn fence(&mut self, id: SessionId, effects: &mut Vec<Effect>) {
        let still_holds = self.locks.withdraw_all(id, effects);
        match self.sessions.get_mut(&id) {
            Some(session) if still_holds => {
                session.fenced = true;
                session.results.clear();
            }
            _ => drop(self.sessions.remove(&id)),
        }
    }

    fn close(&mut self, id: SessionId, effects: &mut Vec<Effect>) {
        self.sessions.remove(&id);
        self.locks.release_all(id, effects);
    }

    fn request(
        &mut self,
        owner: SessionId,
        id: RequestId,
        floor: RequestId,
        op: &Operation,
        effects: &mut Vec<Effect>,
    ) {
        let Some(session) = self.sessions.get_mut(&owner).filter(|s| !s.fenced) else { return };
        if floor > session.floor {
            session.floor = floor;
            session.results = session.results.split_off(&floor);
        }
        if id < session.floor {
            return;
        }
        let result = match session.results.get(&id) {
            Some(result) => result.clone(),
            None => self.execute(owner, id, op, effects),
        };
        if let Some(session) = self.sessions.get_mut(&owner) {
            session.results.insert(id, result.clone());
        }
        effects.push(Effect::Result(owner, id, result));
    }

    fn execute(
        &mut self,
        session: SessionId,
        id: RequestId,
        op: &Operation,
        effects: &mut Vec<Effect>,
    ) -> Result<Outcome, Rejection> {
        match op {
            Operation::Acquire(request) => self.locks.enqueue((session, id), request)?,
            Operation::Release(id) => self.locks.release((session, *id), effects),
            Operation::Execute(Execute::LockStatus(name)) => {
                let member = |session| Some(self.sessions.get(&session)?.member);
                return Ok(Outcome::Lock(self.locks.status(name, self.time, member)));
            }
            Operation::Execute(Execute::Counter { name, initial, action }) => {
                return self.count(name, *initial, *action).map(Outcome::Counter);
            }
            Operation::Execute(Execute::Map { name, action, ttl }) => {
                let before = effects.len();
                let outcome = self.maps.execute(name, action, *ttl, self.time, effects);
                if effects.len() > before {
                    self.written = Some((self.position(), self.time));
                }
                return Ok(outcome);
            }
            Operation::Execute(Execute::SetQuorum(quorum)) => {
                if *quorum != self.quorum {
                    self.previous_quorum = core::mem::replace(&mut self.quorum, *quorum);
                    effects.extend([Effect::Housekeeping, Effect::QuorumChanged]);
                }
            }
        }
        Ok(Outcome::Done)
    }

    fn count(&mut self, name: &str, initial: i64, action: CounterAction) -> Result<i64, Rejection> {
        let generation = self.generation;
        let stored = self.counters.get(name).copied();
        let before = stored.unwrap_or(Counter { value: initial, generation });
        let (value, result) = match action {
            CounterAction::Set(value) => (Some(value), value),
            CounterAction::Delete => (None, 0),
            // The counter may lack acknowledged updates, so continuing from it could repeat values.
            _ if before.generation != generation => return Err(Rejection::StateLost),
            CounterAction::Get => (Some(before.value), before.value),
            CounterAction::AddAndGet(delta) => {
                let sum = before.value.wrapping_add(delta);
                (Some(sum), sum)
            }
            CounterAction::CompareAndSwap { expected, update } => {
                (Some(if before.value == expected { update } else { before.value }), before.value)
            }
        };
        let after = value.map(|value| Counter { value, generation });
        if after != stored {
            match after {
                Some(counter) => self.counters.insert(name.into(), counter),
                None => self.counters.remove(name),
            };
            self.written = Some((self.position(), self.time));
        }
        Ok(result)
    }

    /// Returns the leader of an election and its term.
    pub(super) fn leader(&self, election: &LockName) -> Option<(Uuid, u64)> {
        let (session, token) = self.locks.first_holder(election)?;
        self.sessions.get(&session).filter(|s| !s.fenced).map(|s| (s.member, token))
    }
}
