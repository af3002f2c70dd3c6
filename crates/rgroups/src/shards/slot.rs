//! The state of one shard at one host.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rgroups::{Availability, Channel, LockGuard};

use super::pause::Activity;

pub(super) struct Slot<S> {
    pub(super) assignment: Assignment,
    pub(super) phase: Phase<S>,
    pub(super) running: BTreeMap<HandlerId, HandlerTimes>,
    pub(super) last_handler: u64,
    /// The least [depth](super::nesting) that [`Phase::Serving`] admits. Only a [last host](super::last_hosts)
    /// raises it.
    pub(super) min_depth: u32,
    /// The earliest time until which a request can wait that a [pause](super::pause) has newly held.
    pub(super) held_until: Option<Duration>,
    /// The keys that have a running or waiting request.
    pub(super) keys: BTreeMap<Bytes, KeyQueue>,
}

/// The [depth](super::nesting) of a handler, and a number that is unique in its slot.
pub(super) type HandlerId = (u32, u64);

/// Times on the clock of [`Channel::uptime`].
pub(super) struct HandlerTimes {
    pub(super) started: Duration,
    pub(super) deadline: Duration,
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
    /// A shutdown has only the time for the save left, so the handlers are cancelled.
    Overdue,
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
    /// The task waits for the handlers between two [pauses](super::pause). All requests are admitted.
    Resumed(Arc<Ownership<S>>),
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
            last_handler: 0,
            min_depth: 0,
            held_until: None,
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
            Phase::Serving(ownership) | Phase::Resumed(ownership) => Some(ownership),
            _ => None,
        }
    }

    /// Returns the ownership under which a request with this [depth](super::nesting) may start.
    pub(super) fn admitting(&self, depth: u32) -> Option<&Arc<Ownership<S>>> {
        match &self.phase {
            Phase::Serving(ownership) => (depth >= self.min_depth).then_some(ownership),
            Phase::Resumed(ownership) => Some(ownership),
            Phase::Releasing(ownership) => {
                let ((least_depth, _), _) = self.running.first_key_value()?;
                (depth > *least_depth).then_some(ownership)
            }
            _ => None,
        }
    }

    /// Returns `None` if no handler is running.
    pub(super) fn activity(&self, now: Duration) -> Option<Activity> {
        let handlers = self.running.iter().map(|((depth, _), times)| Activity {
            least_depth: *depth,
            age: now.saturating_sub(times.started),
            remaining: times.deadline.saturating_sub(now),
        });
        handlers.reduce(Activity::merge)
    }

    /// Returns whether the shard holds requests back while it waits for handlers, or saves.
    pub(super) fn is_paused(&self) -> bool {
        match self.phase {
            Phase::Serving(_) => self.min_depth > 0,
            Phase::Releasing(_) => true,
            _ => false,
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
            Phase::Serving(_) if self.is_paused() => {
                Some("it has no successor, and waits for the handlers of all hosts".to_owned())
            }
            _ if !self.is_assigned() => None,
            Phase::Serving(_) | Phase::Resumed(_) => None,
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
}
