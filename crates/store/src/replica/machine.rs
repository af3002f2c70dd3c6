//! Connects the [`State`] to openraft. The state is in memory; the storage has a snapshot of it and
//! the later entries.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use tokio::sync::mpsc;

use super::ReplicaInput;
use super::audit::Audit;
use super::types::{Entry, LogId, RaftSnapshot, SnapshotMeta, StoredMembership, Types};
use crate::lock;
use crate::message::{Identity, decode};
use crate::state::{Batch, Effect, Encoder, History, Snapshot, State};
use crate::storage::{Storage, Write};

#[derive(Clone, Debug)]
pub(crate) struct Machine {
    applied: Arc<Mutex<Applied>>,
    identity: Identity,
    /// Held while a snapshot is written. `None` once the machine must write no more.
    storage: Arc<tokio::sync::Mutex<Option<Storage>>>,
    replica: mpsc::UnboundedSender<ReplicaInput>,
    audit: Audit,
}

/// The result of the applied entries.
#[derive(Debug, Default)]
pub(super) struct Applied {
    pub(super) state: State,
    pub(super) history: History,
    /// The effects for clients that the replica has not taken yet.
    pub(super) effects: Vec<Effect>,
    pub(super) meta: SnapshotMeta,
    /// The last entry of the stored snapshot, if there is one.
    pub(super) stored: Option<Option<LogId>>,
    /// The size of the entries that were applied since a snapshot was last begun, in bytes.
    pub(super) log_bytes: u64,
}

/// Applies an entry. Returns false if its batch was ignored.
pub(super) fn apply_entry(
    state: &mut State,
    entry: &Entry,
    effects: &mut Vec<Effect>,
) -> io::Result<bool> {
    let EntryPayload::Normal(payload) = &entry.payload else { return Ok(true) };
    if entry.is_hash_request() {
        return Ok(true);
    }
    let batch: Batch = decode(&payload.0).ok_or_else(|| {
        let index = entry.log_id.index;
        io::Error::other(format!("log entry {index} is from a later version"))
    })?;
    let is_current = batch.term == entry.log_id.leader_id.term;
    if is_current {
        state.apply(&batch, effects);
    }
    Ok(is_current)
}

/// Writes the chunks of the next snapshot one at a time, so that log entries can pass between them.
pub(super) async fn write_chunks(storage: &Storage, snapshot: Snapshot) -> io::Result<()> {
    if storage.is_durable() {
        for (index, chunk) in (0..).zip(Encoder::new(snapshot)) {
            storage.write(vec![Write::Chunk(index, chunk)]).await?;
        }
    }
    Ok(())
}

impl Applied {
    fn of_snapshot(meta: SnapshotMeta, state: State) -> Self {
        let history = History::starting_after(state.time);
        Self { state, history, stored: Some(meta.last_log_id), meta, ..Self::default() }
    }

    pub(super) fn is_sweeping(&self) -> bool {
        self.state.needs_sweep(self.state.time)
    }

    fn apply(&mut self, entry: &Entry) -> io::Result<bool> {
        let mut effects = Vec::new();
        let is_applied = apply_entry(&mut self.state, entry, &mut effects)?;
        for effect in effects {
            if let Effect::Changed(map, change) = &effect {
                self.history.push(map, change.clone());
            }
            self.effects.push(effect);
        }
        self.meta.last_log_id = Some(entry.log_id);
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.meta.last_membership =
                StoredMembership::new(Some(entry.log_id), membership.clone());
        }
        self.log_bytes += super::log::size(entry);
        Ok(is_applied)
    }
}

impl Machine {
    pub(super) fn new(
        identity: Identity,
        storage: Storage,
        snapshot: Option<(SnapshotMeta, State)>,
        replica: mpsc::UnboundedSender<ReplicaInput>,
        audit: Audit,
    ) -> Self {
        let applied = snapshot.map(|(meta, state)| Applied::of_snapshot(meta, state));
        let applied = Arc::new(Mutex::new(applied.unwrap_or_default()));
        Self { applied, identity, storage: Arc::new(Some(storage).into()), replica, audit }
    }

    pub(super) fn applied(&self) -> MutexGuard<'_, Applied> {
        lock(&self.applied)
    }

    /// Waits for a snapshot that is being written, and prevents further ones.
    pub(super) async fn close(&self) {
        *self.storage.lock().await = None;
    }

    fn current(&self) -> RaftSnapshot {
        let applied = self.applied();
        RaftSnapshot { meta: applied.meta.clone(), snapshot: applied.state.clone() }
    }

    async fn store(&self, meta: &SnapshotMeta, state: &State) -> io::Result<()> {
        let storage = self.storage.lock().await;
        let storage =
            storage.as_ref().ok_or_else(|| io::Error::other("the replica has stopped"))?;
        if self.applied().stored <= Some(meta.last_log_id) {
            let snapshot = Snapshot { identity: self.identity.clone(), state: state.clone() };
            write_chunks(storage, snapshot).await?;
            storage.write(vec![Write::Snapshot(meta.clone())]).await?;
            self.applied().stored = Some(meta.last_log_id);
        }
        Ok(())
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = State;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        self.applied().log_bytes = 0;
        let current = self.current();
        self.store(&current.meta, &current.snapshot).await?;
        Ok(current)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = State;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = self.applied().meta.clone();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut input = ReplicaInput::Applied;
        while let Some((entry, responder)) = entries.try_next().await? {
            let is_applied = self.applied().apply(&entry)?;
            if entry.is_hash_request() {
                self.audit.hash(entry.log_id.index, &self.applied().state);
            }
            if let Some(responder) = responder {
                responder.send(is_applied);
            }
            if !matches!(entry.payload, EntryPayload::Normal(_)) {
                input = ReplicaInput::Review;
            }
            // The network and the leases get a turn between the slices of a mass expiry.
            if self.applied().is_sweeping() {
                tokio::task::yield_now().await;
            }
        }
        let _ = self.replica.send(input);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, state: State) -> io::Result<()> {
        self.store(meta, &state).await?;
        *self.applied() = Applied::of_snapshot(meta.clone(), state);
        Ok(())
    }

    /// Returns the current state, which is at least as recent as the stored snapshot. Keeping an older
    /// one would keep its map entries in memory too.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let has_snapshot = self.applied().stored.is_some();
        Ok(has_snapshot.then(|| self.current()))
    }
}
