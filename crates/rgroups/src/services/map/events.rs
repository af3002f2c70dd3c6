//! Change notifications of a map.
//!
//! Every member holds a *replica*, which all maps of its channel share. A `Namespace` selects the
//! keys of one map; its `load` returns the map's own key for a stored key, or `None` if that
//! belongs to another map. An `ObjectValue` is a key or value in its encoded form.

use super::Item;
use crate::{Address, ObjectValue};
use rgroups_core::services::map::Namespace;
use std::marker::PhantomData;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

/// An event of the local replica of a map.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum MapEvent<K, V> {
    /// A key was inserted or updated.
    Set {
        /// The key.
        key: K,
        /// The new value.
        value: V,
        /// The previous value, if there was one.
        before: Option<V>,
    },
    /// A key was removed.
    Removed {
        /// The key.
        key: K,
        /// The removed value.
        before: V,
    },
    /// Partitions merged, or this replica was found to differ after a view change. One replica was
    /// chosen to survive.
    Merged {
        /// The members whose replica survives.
        survivors: Vec<Address>,
        /// The local entries that were overwritten. Empty if this member is one of the survivors.
        lost: Vec<LostEntry<K, V>>,
    },
    /// The replicas of some members may differ from the local replica from now on.
    Diverged {
        /// The affected members.
        members: Vec<Address>,
        /// A human-readable reason.
        why: String,
    },
    /// The reader lagged, and this many events were dropped. The replica still contains every
    /// change.
    Missed(u64),
    /// An entry does not have this map's types, because another program also uses the map.
    Foreign {
        /// The decoding error.
        why: String,
    },
}

/// An entry that a merge overwrote.
#[derive(Clone, Debug, PartialEq)]
pub struct LostEntry<K, V> {
    /// The key.
    pub key: K,
    /// The local value before the merge, or `None` if the key was absent.
    pub ours: Option<V>,
    /// The value after the merge, or `None` if the key is absent.
    pub theirs: Option<V>,
}

/// An event whose keys and values are not yet decoded.
pub(super) type RawEvent = MapEvent<ObjectValue, ObjectValue>;

/// A subscription to the events of a map. Created by [`Map::changes`](super::Map::changes).
#[derive(Debug)]
pub struct Changes<K, V> {
    events: broadcast::Receiver<RawEvent>,
    namespace: Namespace,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Item, V: Item> Changes<K, V> {
    pub(super) fn new(events: broadcast::Receiver<RawEvent>, namespace: Namespace) -> Self {
        Self { events, namespace, types: PhantomData }
    }

    /// Waits for the next event. Returns `None` once the map is closed.
    ///
    /// Up to 4,096 events are buffered. If the reader lags further, the oldest are dropped and
    /// [`MapEvent::Missed`] reports how many.
    ///
    /// # Cancel safety
    /// This method is cancel safe. No event is lost.
    pub async fn next(&mut self) -> Option<MapEvent<K, V>> {
        loop {
            let raw = match self.events.recv().await {
                Ok(raw) => raw,
                Err(RecvError::Lagged(n)) => return Some(MapEvent::Missed(n)),
                Err(RecvError::Closed) => return None,
            };
            if let Some(raw) = self.select(raw) {
                return Some(typed(raw).unwrap_or_else(|why| MapEvent::Foreign { why }));
            }
        }
    }

    /// Reduces an event of the replica to the part that concerns this map.
    fn select(&self, raw: RawEvent) -> Option<RawEvent> {
        let load =
            |key: ObjectValue| self.namespace.load(key.into_value()).map(ObjectValue::from_value);
        Some(match raw {
            MapEvent::Set { key, value, before } => {
                MapEvent::Set { key: load(key)?, value, before }
            }
            MapEvent::Removed { key, before } => MapEvent::Removed { key: load(key)?, before },
            MapEvent::Merged { survivors, lost } => {
                let own = |l: LostEntry<_, _>| Some(LostEntry { key: load(l.key)?, ..l });
                MapEvent::Merged { survivors, lost: lost.into_iter().filter_map(own).collect() }
            }
            other => other,
        })
    }
}

fn optional<T: Item>(value: Option<ObjectValue>) -> Result<Option<T>, String> {
    value.map(T::from_value).transpose()
}

fn typed<K: Item, V: Item>(raw: RawEvent) -> Result<MapEvent<K, V>, String> {
    Ok(match raw {
        MapEvent::Set { key, value, before } => MapEvent::Set {
            key: K::from_value(key)?,
            value: V::from_value(value)?,
            before: optional(before)?,
        },
        MapEvent::Removed { key, before } => {
            MapEvent::Removed { key: K::from_value(key)?, before: V::from_value(before)? }
        }
        MapEvent::Merged { survivors, lost } => {
            let one = |l: LostEntry<ObjectValue, ObjectValue>| {
                Ok(LostEntry {
                    key: K::from_value(l.key)?,
                    ours: optional(l.ours)?,
                    theirs: optional(l.theirs)?,
                })
            };
            let lost = lost.into_iter().map(one).collect::<Result<_, String>>()?;
            MapEvent::Merged { survivors, lost }
        }
        MapEvent::Diverged { members, why } => MapEvent::Diverged { members, why },
        MapEvent::Missed(n) => MapEvent::Missed(n),
        MapEvent::Foreign { why } => MapEvent::Foreign { why },
    })
}
