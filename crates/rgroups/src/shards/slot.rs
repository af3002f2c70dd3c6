//! The state of one shard at one host.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rgroups::LockGuard;

pub(super) struct Slot<S> {
    /// Whether this member should own the shard.
    pub(super) is_assigned: bool,
    pub(super) phase: Phase<S>,
    /// The number of running handlers.
    pub(super) running: usize,
    /// The keys that have a running or waiting request.
    pub(super) keys: BTreeMap<Bytes, KeyQueue>,
}

pub(super) enum Phase<S> {
    /// The shard has no [owner task](super::owner).
    Idle,
    /// The task waits for the lock.
    Acquiring,
    Loading,
    /// The task pauses, because of this failure.
    Failed(String),
    /// Requests are admitted while the shard is assigned.
    Serving(Arc<Ownership<S>>),
    /// The task waits for the handlers, and saves.
    Releasing(Arc<Ownership<S>>),
}

/// A held lock, and the state that was loaded under it.
pub(super) struct Ownership<S> {
    pub(super) guard: Arc<LockGuard>,
    pub(super) state: Arc<S>,
}

#[derive(Default)]
pub(super) struct KeyQueue {
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
    pub(super) requests: usize,
}

impl<S> Default for Slot<S> {
    fn default() -> Self {
        Self { is_assigned: false, phase: Phase::Idle, running: 0, keys: BTreeMap::new() }
    }
}

impl<S> Slot<S> {
    /// Returns the ownership under which a request may start, provided that its lease is valid.
    pub(super) fn serving(&self) -> Option<&Arc<Ownership<S>>> {
        match &self.phase {
            Phase::Serving(ownership) if self.is_assigned => Some(ownership),
            _ => None,
        }
    }

    /// Returns the ownership under which a [nested request](super::nested) may start. A handover admits those
    /// until its last handler has ended.
    pub(super) fn serving_nested(&self) -> Option<&Arc<Ownership<S>>> {
        match &self.phase {
            Phase::Serving(ownership) => Some(ownership),
            Phase::Releasing(ownership) if self.running > 0 => Some(ownership),
            _ => None,
        }
    }
}
