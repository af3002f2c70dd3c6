//! Change notifications of a JGroups-compatible map.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::watch::{Listener, Watch, stream};
use crate::{Address, ObjectValue};

/// The number of events that are buffered for a subscriber.
const CAPACITY: usize = 4_096;

/// An event of the local replica of a map.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum MapEvent {
    /// A key was inserted or updated.
    Set {
        /// The key.
        key: ObjectValue,
        /// The new value.
        value: ObjectValue,
        /// The previous value, if there was one.
        before: Option<ObjectValue>,
    },
    /// A key was removed.
    Removed {
        /// The key.
        key: ObjectValue,
        /// The removed value.
        before: ObjectValue,
    },
    /// Partitions merged, or this member rejoined after an exclusion or found that its fetched state
    /// lacks a message. One replica was chosen to survive.
    Merged {
        /// The members whose replica survives.
        survivors: Vec<Address>,
        /// The local entries that were overwritten. Empty if this member is one of the survivors.
        lost: Vec<LostEntry>,
    },
    /// The replicas of some members may differ from the local replica from now on.
    Diverged {
        /// The affected members.
        members: Vec<Address>,
        /// A human-readable reason.
        reason: String,
    },
    /// The reader lagged, and this many events were dropped. The replica still contains every
    /// change.
    Missed(u64),
}

/// An entry that a merge overwrote.
#[derive(Clone, Debug, PartialEq)]
pub struct LostEntry {
    /// The key.
    pub key: ObjectValue,
    /// The local value before the merge, or `None` if the key was absent.
    pub ours: Option<ObjectValue>,
    /// The value after the merge, or `None` if the key is absent.
    pub theirs: Option<ObjectValue>,
}

/// The unread events of one subscriber.
#[derive(Debug, Default)]
pub(super) struct EventQueue {
    events: VecDeque<MapEvent>,
    /// The number of events that were dropped from the front.
    missed: u64,
    pub(super) closed: bool,
}

impl EventQueue {
    pub(super) fn push(&mut self, event: MapEvent) {
        if self.events.len() >= CAPACITY {
            self.events.pop_front();
            self.missed += 1;
        }
        self.events.push_back(event);
    }
}

/// A [`Stream`](futures_core::Stream) of a map's events. Created by
/// [`ReplicatedMap::changes`](super::ReplicatedMap::changes).
///
/// Up to 4,096 events are buffered, and [`MapEvent::Missed`] replaces older ones. The stream ends
/// when the channel is closed and all events have been read.
#[derive(Debug)]
pub struct Changes {
    queue: Arc<Watch<EventQueue>>,
    listener: Listener,
}

impl Changes {
    pub(super) fn new(queue: Arc<Watch<EventQueue>>) -> Self {
        Self { queue, listener: Listener::default() }
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<MapEvent>> {
        self.listener.poll(&self.queue, cx, |queue| match std::mem::take(&mut queue.missed) {
            0 if queue.events.is_empty() => queue.closed.then_some(None),
            0 => Some(queue.events.pop_front()),
            missed => Some(Some(MapEvent::Missed(missed))),
        })
    }
}

stream!([] Changes => MapEvent);
