//! The state of one shard at one host.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rgroups::{Availability, Channel, LockGuard};

pub(super) struct Slot<S> {
    pub(super) assignment: Assignment,
    pub(super) phase: Phase<S>,
    /// The number of running handlers for each [depth](super::nesting) that has any.
    pub(super) running: BTreeMap<u32, usize>,
    /// The keys that have a running or waiting request.
    pub(super) keys: BTreeMap<Bytes, KeyQueue>,
}

/// Whether this member should own the shard, and otherwise how soon it must stop serving it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Assignment {
    Assigned,
    /// The shard is assigned to another host. Its handover waits for that host's claim.
    Offered,
    /// The handover waits only for this member's transfer limit.
    Claimed,
    /// The handover begins at once.
    Revoked,
}

pub(super) enum Phase<S> {
    /// The shard has no [owner task](super::owner).
    Idle,
    /// The task waits for the lock.
    Acquiring,
    Loading,
    /// The task pauses, because of this failure.
    Failed(String),
    /// All requests are admitted, also if the shard is no longer assigned.
    Serving(Arc<Ownership<S>>),
    /// The task waits for the handlers, and saves. Only [nested calls](super::nesting) are admitted.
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
        Self {
            assignment: Assignment::Revoked,
            phase: Phase::Idle,
            running: BTreeMap::new(),
            keys: BTreeMap::new(),
        }
    }
}

impl<S> Slot<S> {
    pub(super) fn is_assigned(&self) -> bool {
        self.assignment == Assignment::Assigned
    }

    /// Returns the ownership under which the shard is served, provided that its lease is valid.
    pub(super) fn serving(&self) -> Option<&Arc<Ownership<S>>> {
        match &self.phase {
            Phase::Serving(ownership) => Some(ownership),
            _ => None,
        }
    }

    /// Returns the ownership under which a request with this [depth](super::nesting) may start.
    pub(super) fn admitting(&self, depth: u32) -> Option<&Arc<Ownership<S>>> {
        match &self.phase {
            Phase::Serving(ownership) => Some(ownership),
            Phase::Releasing(ownership) => {
                let (least_depth, _) = self.running.first_key_value()?;
                (depth > *least_depth).then_some(ownership)
            }
            _ => None,
        }
    }

    /// Describes why this member does not serve a shard that it holds or should hold.
    pub(super) fn obstacle(&self, channel: &Channel) -> Option<String> {
        match &self.phase {
            Phase::Loading => Some("it is still loading the shard".to_owned()),
            Phase::Releasing(_) if self.running.is_empty() => {
                Some("it is still saving the shard".to_owned())
            }
            Phase::Releasing(_) => Some("its handover waits for running handlers".to_owned()),
            _ if !self.is_assigned() => None,
            Phase::Serving(_) => None,
            Phase::Failed(failure) => Some(failure.clone()),
            Phase::Idle | Phase::Acquiring => match channel.store_status() {
                Some(status) if status.availability != Availability::Available => {
                    Some(status.to_string())
                }
                _ => Some("it waits for the previous owner to release the shard".to_owned()),
            },
        }
    }

    /// Returns whether this member waits for the shard's lock.
    pub(super) fn is_acquiring(&self) -> bool {
        self.is_assigned() && matches!(self.phase, Phase::Acquiring)
    }

    /// Returns whether the shard is on its way to or from this member.
    pub(super) fn is_moving(&self) -> bool {
        self.is_acquiring() || matches!(self.phase, Phase::Loading | Phase::Releasing(_))
    }
}
