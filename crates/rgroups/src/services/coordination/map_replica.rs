//! A local copy of a map's entries.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use rgroups_store::{Change, Update};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::map_changes::{ChangeQueue, Item};
use super::map_keys::{decode_entry, encode_key};
use super::service::WatchGuard;
use super::{CoordinationError, CoordinationErrorKind as Kind, MapChanges};
use crate::codec::{Cbor, Codec, decode};
use crate::watch::Watch;

/// A local copy of the entries of a [`Map`](super::Map). Created by
/// [`Map::replica`](super::Map::replica).
///
/// Its reads send no message and also work without a quorum, but may be stale, even for this
/// member's own last write. The copy follows the map until all clones and [`MapChanges`] are dropped.
pub struct MapReplica<K, V, C = Cbor> {
    pub(super) name: Arc<str>,
    pub(super) local: Arc<Watch<LocalMap>>,
    pub(super) watch: Arc<WatchGuard>,
    pub(super) skips_undecodable: bool,
    pub(super) types: Types<K, V, C>,
}

type Types<K, V, C> = PhantomData<fn() -> (K, V, C)>;

/// What a watch of a map has delivered.
#[derive(Debug, Default)]
pub(super) struct LocalMap {
    /// `None` until the content has arrived, and for a watch without content.
    entries: Option<BTreeMap<Bytes, Bytes>>,
    revision: u64,
    is_closed: bool,
    subscribers: Vec<Weak<Watch<ChangeQueue>>>,
}

/// Applies updates to a [`LocalMap`], and closes it when the watch ends.
pub(super) struct Feed(pub(super) Arc<Watch<LocalMap>>);

impl Feed {
    pub(super) fn apply(&self, update: Update) {
        self.0.modify(|local| local.apply(update));
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.0.modify(|local| {
            local.is_closed = true;
            local.notify(|queue| queue.is_closed = true);
        });
    }
}

impl LocalMap {
    /// Returns the outcome of loading the content, once it is known.
    pub(super) fn loaded(&mut self) -> Option<Result<(), Kind>> {
        match self.entries {
            Some(_) => Some(Ok(())),
            None => self.is_closed.then_some(Err(Kind::Closed)),
        }
    }

    pub(super) fn subscribe(&mut self) -> Arc<Watch<ChangeQueue>> {
        let queue = Arc::<Watch<ChangeQueue>>::default();
        queue.borrow().is_closed = self.is_closed;
        self.subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        self.subscribers.push(Arc::downgrade(&queue));
        queue
    }

    fn notify(&self, change: impl Fn(&mut ChangeQueue)) {
        self.subscribers.iter().filter_map(Weak::upgrade).for_each(|queue| queue.modify(&change));
    }

    fn apply(&mut self, update: Update) {
        let mut items = Vec::new();
        match update {
            Update::Content(entries, revision) => {
                self.revision = revision;
                let new = entries.into_iter().map(|(key, record)| (key, record.value)).collect();
                if let Some(old) = self.entries.take() {
                    items = differences(old, &new, revision);
                }
                self.entries = Some(new);
            }
            Update::Changes(changes, revision) => {
                self.revision = revision;
                for change in changes {
                    match (&mut self.entries, change.after.clone()) {
                        (Some(entries), Some(value)) => {
                            drop(entries.insert(change.key.clone(), value))
                        }
                        (Some(entries), None) => drop(entries.remove(&change.key)),
                        (None, _) => {}
                    }
                    items.push(Item::Change(change));
                }
            }
            Update::Missed(_) => items.push(Item::Missed),
            Update::StateLost => items.push(Item::StateLost),
            Update::Leader(_) => {}
        }
        if !items.is_empty() {
            self.notify(|queue| queue.extend(&items));
        }
    }
}

/// Returns the net changes between two contents.
fn differences(
    mut old: BTreeMap<Bytes, Bytes>,
    new: &BTreeMap<Bytes, Bytes>,
    revision: u64,
) -> Vec<Item> {
    let change = |key, before, after| Item::Change(Change { revision, key, before, after });
    let mut items = Vec::new();
    for (key, value) in new {
        let before = old.remove(key);
        if before.as_ref() != Some(value) {
            items.push(change(key.clone(), before, Some(value.clone())));
        }
    }
    items.extend(old.into_iter().map(|(key, before)| change(key, Some(before), None)));
    items
}

impl<K, V, C> MapReplica<K, V, C> {
    fn error(&self, kind: Kind) -> CoordinationError {
        kind.during(format!("read map {:?}", self.name))
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.local.borrow().entries.as_ref().map_or(0, BTreeMap::len)
    }

    /// Returns `true` if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the revision of the store up to which the copy has all changes.
    pub fn revision(&self) -> u64 {
        let WatchGuard(service, id) = &*self.watch;
        let progress = service.store.watch_progress(*id).unwrap_or(0);
        progress.max(self.local.borrow().revision)
    }

    /// Subscribes to the future changes of the copy. A copy that has to be loaded again, after a long
    /// outage, reports only the net change of each key.
    pub fn changes(&self) -> MapChanges<K, V, C> {
        MapChanges::new(self.local.borrow().subscribe(), Arc::clone(&self.watch))
    }
}

impl<K, V: DeserializeOwned, C: Codec> MapReplica<K, V, C> {
    /// Returns the value of `key`.
    ///
    /// # Errors
    /// Fails if the key cannot be encoded, or the value has another type.
    pub fn get(&self, key: &K) -> Result<Option<V>, CoordinationError>
    where
        K: Serialize,
    {
        let key = encode_key::<C, K>(key).map_err(|why| self.error(Kind::Encode(why)))?;
        let value = self.local.borrow().entries.as_ref().and_then(|all| all.get(&key).cloned());
        let value = value.map(|value| decode::<C, V>(&value)).transpose();
        value.map_err(|why| self.error(Kind::Decode(why)))
    }

    /// Returns all entries, in the order of their encoded keys. Strings are in lexicographic order.
    ///
    /// # Errors
    /// Fails if a key or a value has another type, unless the map
    /// [skips such entries](super::Map::skip_undecodable).
    pub fn entries(&self) -> Result<Vec<(K, V)>, CoordinationError>
    where
        K: DeserializeOwned,
    {
        let entries = self.local.borrow().entries.clone().unwrap_or_default();
        entries
            .iter()
            .map(|(key, value)| decode_entry::<C, K, V>(key, value))
            .filter(|entry| entry.is_ok() || !self.skips_undecodable)
            .collect::<Result<_, _>>()
            .map_err(|why| self.error(Kind::Decode(why)))
    }
}

impl<K, V, C> Clone for MapReplica<K, V, C> {
    fn clone(&self) -> Self {
        let (local, watch) = (Arc::clone(&self.local), Arc::clone(&self.watch));
        Self {
            name: Arc::clone(&self.name),
            local,
            watch,
            skips_undecodable: self.skips_undecodable,
            types: PhantomData,
        }
    }
}

impl<K, V, C> fmt::Debug for MapReplica<K, V, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MapReplica").field("name", &self.name).finish_non_exhaustive()
    }
}
