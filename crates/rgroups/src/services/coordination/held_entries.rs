//! Keeps the entries of [`Map::hold`](super::Map::hold) in the store.
//!
//! Guards only change the wanted state of a key. A few *writers* then bring the store in line with it, one
//! operation per key at a time. Their operations have no timeout, so a writer always learns what it has written.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use rgroups_store::{Comparison, EntryWrite, Execute, Expected, Lifetime, Outcome, Transaction};
use tokio::sync::oneshot;

use super::CoordinationErrorKind as Kind;
use super::service::{MapKey, StoreService};
use crate::Channel;
use crate::driver::Service;
use crate::driver::shared::Shared;
use crate::log::log;

/// The most operations in progress, which leaves the store's limit of requests to the application.
const MAX_WRITERS: usize = 256;
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps a map entry in the store until it is dropped. Created by [`Map::hold`](super::Map::hold).
///
/// Like a channel handle, it keeps the member in the group.
#[must_use = "the entry is removed when the guard is dropped"]
pub struct EntryGuard {
    _channel: Channel,
    entries: Arc<HeldEntries>,
    key: MapKey,
    id: GuardId,
}

/// Ids increase in the order of creation.
type GuardId = u64;

#[derive(Debug)]
struct HeldEntries {
    shared: Arc<Shared>,
    store: Arc<StoreService>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<MapKey, Entry>,
    /// The keys that wait for a writer.
    queue: VecDeque<MapKey>,
    writers: usize,
    last_id: GuardId,
    follows_sessions: bool,
    next_warning: rgroups_core::Time,
}

#[derive(Debug, Default)]
struct Entry {
    guards: BTreeMap<GuardId, Value>,
    /// The callers that wait for the first write of their guard.
    waiting: BTreeMap<GuardId, oneshot::Sender<Result<(), Kind>>>,
    written: Option<Written>,
    /// Whether a session has begun since the last write did.
    is_stale: bool,
    /// Whether the key is in the queue or with a writer.
    is_scheduled: bool,
}

#[derive(Clone, Debug)]
struct Value {
    bytes: Bytes,
    fence: Option<u64>,
}

/// The last value for which the store was updated.
#[derive(Clone, Debug)]
struct Written {
    guard: GuardId,
    bytes: Bytes,
    /// `None` if the entry in the store is someone else's.
    version: Option<u64>,
}

/// The next operation on a key.
#[derive(Debug)]
enum Step {
    /// The first write of a guard, which replaces any entry.
    Insert(GuardId, Value),
    /// A write that replaces only this member's previous value.
    Restore(GuardId, Value, Bytes),
    /// Removes the entry if it has this version.
    Remove(u64),
}

impl Entry {
    fn next_step(&mut self) -> Option<Step> {
        let is_stale = std::mem::take(&mut self.is_stale);
        let Some((&guard, value)) = self.guards.last_key_value() else {
            return self.written.as_ref()?.version.map(Step::Remove);
        };
        match &self.written {
            Some(written) if self.waiting.is_empty() => (is_stale || written.guard != guard)
                .then(|| Step::Restore(guard, value.clone(), written.bytes.clone())),
            _ => Some(Step::Insert(guard, value.clone())),
        }
    }
}

impl EntryGuard {
    /// Holds `key`, and waits until the entry is written.
    pub(super) async fn new(
        channel: &Channel,
        key: MapKey,
        bytes: Bytes,
        fence: Option<u64>,
        timeout: Duration,
    ) -> Result<Self, Kind> {
        let (shared, store) = (channel.shared(), channel.store()?);
        let new = || HeldEntries { shared: Arc::clone(shared), store, state: Mutex::default() };
        let entries = shared.services.get_or_insert_with(new).ok_or(Kind::Closed)?;
        let (sender, written) = oneshot::channel();
        let id = entries.add(&key, Value { bytes, fence }, sender);
        let guard = Self { _channel: channel.clone_without_cursor(), entries, key, id };
        let _wait = shared.wait_for_store();
        match shared.clock.timeout_at(shared.clock.now() + timeout, written).await {
            Some(result) => result.unwrap_or(Err(Kind::Closed)).map(|()| guard),
            None => Err(Kind::Unavailable(Box::new(guard.entries.store.status()))),
        }
    }
}

impl Drop for EntryGuard {
    fn drop(&mut self) {
        let mut state = self.entries.lock();
        if let Some(entry) = state.entries.get_mut(&self.key) {
            entry.guards.remove(&self.id);
            entry.waiting.remove(&self.id);
            state.schedule(&self.key);
            self.entries.start_writers(state);
        }
    }
}

impl fmt::Debug for EntryGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntryGuard").field("map", &self.key.0).finish_non_exhaustive()
    }
}

impl State {
    fn schedule(&mut self, key: &MapKey) {
        if let Some(entry) = self.entries.get_mut(key)
            && !std::mem::replace(&mut entry.is_scheduled, true)
        {
            self.queue.push_back(key.clone());
        }
    }

    /// Takes the next key that needs an operation. Otherwise counts the calling writer as ended.
    fn next_step(&mut self) -> Option<(MapKey, Step)> {
        while let Some(key) = self.queue.pop_front() {
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            if let Some(step) = entry.next_step() {
                return Some((key, step));
            }
            entry.is_scheduled = false;
            if entry.guards.is_empty() {
                self.entries.remove(&key);
            }
        }
        self.writers -= 1;
        None
    }
}

impl HeldEntries {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(
        self: &Arc<Self>,
        key: &MapKey,
        value: Value,
        waiter: oneshot::Sender<Result<(), Kind>>,
    ) -> GuardId {
        let mut state = self.lock();
        state.last_id += 1;
        let id = state.last_id;
        let entry = state.entries.entry(key.clone()).or_default();
        entry.guards.insert(id, value);
        entry.waiting.insert(id, waiter);
        state.schedule(key);
        let is_first = !std::mem::replace(&mut state.follows_sessions, true);
        // The session is read before the first write, so no change after that write is missed.
        let session = is_first.then(|| session_of(&self.store.status()));
        self.start_writers(state);
        if let Some(session) = session {
            self.shared.tasks.spawn(Box::pin(Arc::clone(self).follow_sessions(session)));
        }
        id
    }

    fn start_writers(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let count = state.queue.len().min(MAX_WRITERS - state.writers);
        state.writers += count;
        drop(state);
        for _ in 0..count {
            self.shared.tasks.spawn(Box::pin(Arc::clone(self).write_queued()));
        }
    }

    /// Schedules all keys whenever the member has a new session.
    async fn follow_sessions(self: Arc<Self>, mut current: Session) {
        loop {
            let next = self.store.host.state.wait_for(|state| {
                let session = session_of(&state.status);
                if state.is_closed() {
                    Some(None)
                } else {
                    (session != current).then_some(Some(session))
                }
            });
            let Some(next) = next.await else { return };
            current = next;
            let mut state = self.lock();
            state.entries.values_mut().for_each(|entry| entry.is_stale = true);
            for key in Vec::from_iter(state.entries.keys().cloned()) {
                state.schedule(&key);
            }
            self.start_writers(state);
        }
    }

    async fn write_queued(self: Arc<Self>) {
        loop {
            let Some((key, step)) = self.lock().next_step() else { return };
            let result = match &step {
                Step::Insert(_, value) => self.write(&key, Expected::Any, Some(value)).await,
                Step::Restore(_, value, previous) => self.restore(&key, value, previous).await,
                Step::Remove(version) => self.write(&key, Expected::Version(*version), None).await,
            };
            if !self.record(&key, step, result) {
                let clock = self.shared.clock;
                clock.sleep_until(clock.now() + RETRY_DELAY).await;
            }
            self.lock().queue.push_back(key);
        }
    }

    /// Records the result of a step. Returns false if it should be repeated after a delay.
    fn record(&self, key: &MapKey, step: Step, result: Result<Option<u64>, Kind>) -> bool {
        let mut state = self.lock();
        let now = self.shared.clock.now();
        if let (Step::Restore(..) | Step::Remove(_), Err(error)) = (&step, &result)
            && !matches!(error, Kind::Closed | Kind::Uncertain)
            && now >= state.next_warning
        {
            state.next_warning = now + WARNING_INTERVAL;
            log!(warn, self.shared, code = "RG0971";
                "failed to update a held entry of map {:?}: {error}", key.0
            );
        }
        let Some(entry) = state.entries.get_mut(key) else { return true };
        match (step, result) {
            (_, Err(Kind::Closed)) => drop(state.entries.remove(key)),
            // The session has ended, and with it any entry that the step has written.
            (_, Err(Kind::Uncertain)) => entry.is_stale = true,
            (Step::Insert(guard, value), Ok(version)) => {
                entry.written = Some(Written { guard, bytes: value.bytes, version });
                let later = entry.waiting.split_off(&(guard + 1));
                for waiter in std::mem::replace(&mut entry.waiting, later).into_values() {
                    let _ = waiter.send(Ok(()));
                }
            }
            (Step::Insert(guard, _), Err(error)) => {
                // The step may have taken the place of a restoration.
                entry.is_stale = true;
                if let Some(waiter) = entry.waiting.remove(&guard) {
                    entry.guards.remove(&guard);
                    let _ = waiter.send(Err(error));
                }
            }
            (Step::Restore(guard, value, _), result @ (Ok(_) | Err(Kind::Fenced { .. }))) => {
                let version = result.unwrap_or_else(|_| entry.written.as_ref()?.version);
                entry.written = Some(Written { guard, bytes: value.bytes, version });
            }
            (Step::Remove(_), Ok(_)) => entry.written = None,
            (Step::Restore(..) | Step::Remove(_), Err(_)) => {
                entry.is_stale = true;
                return false;
            }
        }
        true
    }

    /// Writes `value` if the key is absent or has this member's `previous` value.
    async fn restore(
        &self,
        key: &MapKey,
        value: &Value,
        previous: &Bytes,
    ) -> Result<Option<u64>, Kind> {
        // The entry of the previous session can expire between the two, so its absence is tried last.
        match self.write(key, Expected::Value(previous.clone()), Some(value)).await? {
            None => self.write(key, Expected::Absent, Some(value)).await,
            version => Ok(version),
        }
    }

    /// Sets or removes an entry. Returns the revision of the write, or `None` if `expected` did not hold.
    async fn write(
        &self,
        (map, key): &MapKey,
        expected: Expected,
        value: Option<&Value>,
    ) -> Result<Option<u64>, Kind> {
        let transaction = Transaction {
            fences: value.and_then(|value| value.fence).into_iter().collect(),
            comparisons: vec![Comparison { map: map.to_string(), key: key.clone(), expected }],
            writes: vec![EntryWrite {
                map: map.to_string(),
                key: key.clone(),
                value: value.map(|value| value.bytes.clone()),
                lifetime: Lifetime::Session,
            }],
        };
        match self.store.store.execute(Execute::Transaction(transaction), NO_TIMEOUT).await {
            Ok(Outcome::Committed(revision)) => Ok(Some(revision)),
            Ok(Outcome::ComparisonFailed { .. }) => Ok(None),
            Ok(_) => Err(Kind::unexpected()),
            Err(failure) => Err(Kind::from_store(failure)),
        }
    }
}

/// The number of state losses and the session, because two stores can use the same id.
type Session = (u64, Option<u64>);

fn session_of(status: &super::StoreStatus) -> Session {
    (status.state_losses, status.session)
}

impl Service for HeldEntries {}
