//! Finds the watches that a change concerns, without visiting any other.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use rgroups_wire::Uuid;

use crate::{Watch, WatchId};

/// A client, and one of its watches.
pub(super) type WatchKey = (Uuid, WatchId);

#[derive(Debug, Default)]
pub(super) struct WatchIndex {
    /// By name and prefix.
    maps: BTreeMap<String, BTreeMap<Bytes, BTreeSet<WatchKey>>>,
    elections: BTreeMap<String, BTreeSet<WatchKey>>,
}

fn remove_from<K: Ord>(sets: &mut BTreeMap<K, BTreeSet<WatchKey>>, subject: &K, key: WatchKey) {
    if let Some(set) = sets.get_mut(subject) {
        set.remove(&key);
        if set.is_empty() {
            sets.remove(subject);
        }
    }
}

impl WatchIndex {
    pub(super) fn insert(&mut self, watch: &Watch, key: WatchKey) {
        let set = match watch {
            Watch::Map { name, prefix, .. } => {
                self.maps.entry(name.clone()).or_default().entry(prefix.clone()).or_default()
            }
            Watch::Election(name) => self.elections.entry(name.clone()).or_default(),
        };
        set.insert(key);
    }

    pub(super) fn remove(&mut self, watch: &Watch, key: WatchKey) {
        match watch {
            Watch::Map { name, prefix, .. } => {
                let Some(prefixes) = self.maps.get_mut(name) else { return };
                remove_from(prefixes, prefix, key);
                if prefixes.is_empty() {
                    self.maps.remove(name);
                }
            }
            Watch::Election(name) => remove_from(&mut self.elections, name, key),
        }
    }

    /// Removes and returns the watches of an election.
    pub(super) fn take_election(&mut self, name: &str) -> BTreeSet<WatchKey> {
        self.elections.remove(name).unwrap_or_default()
    }

    /// Removes and returns the watches that cover a key of a map.
    pub(super) fn take_entry(&mut self, map: &str, mut key: &[u8]) -> Vec<WatchKey> {
        let mut found = Vec::new();
        let Some(prefixes) = self.maps.get_mut(map) else { return found };
        // Every listed prefix of the key is also a prefix of the key's predecessor.
        while let Some((predecessor, _)) =
            prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
        {
            let common = predecessor.iter().zip(key).take_while(|(a, b)| a == b).count();
            key = &key[..common];
            found.extend(prefixes.remove(key).unwrap_or_default());
        }
        if prefixes.is_empty() {
            self.maps.remove(map);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_wakes_only_the_watches_that_cover_its_key() {
        let mut index = WatchIndex::default();
        for (id, prefix) in (0..).zip(["", "a", "aa", "ab", "abb", "abc", "abcd", "b"]) {
            let watch = Watch::Map {
                name: "m".into(),
                prefix: prefix.into(),
                after: None,
                wants_content: true,
            };
            index.insert(&watch, (Uuid::new(1, 1), WatchId(id)));
        }
        assert!(index.take_entry("other", b"abc").is_empty());
        let ids = Vec::from_iter(index.take_entry("m", b"abc").into_iter().map(|(_, id)| id.0));
        assert_eq!(ids, [5, 3, 1, 0]);
        assert!(index.take_entry("m", b"abc").is_empty());
    }
}
