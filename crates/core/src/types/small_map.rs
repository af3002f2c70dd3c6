//! An ordered map for state that usually has at most one entry, such as the pending RPCs of a caller.

use alloc::collections::BTreeMap;
use core::fmt;

/// An ordered map that stores a lone entry inline. It then runs none of the code of a [`BTreeMap`],
/// which is rarely in the processor's caches when a lone message arrives.
pub struct SmallMap<K, V> {
    /// Present only while `rest` is empty.
    first: Option<(K, V)>,
    rest: BTreeMap<K, V>,
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self { first: None, rest: BTreeMap::new() }
    }
}

impl<K: Ord, V> SmallMap<K, V> {
    /// Returns the value of `key`.
    #[inline]
    pub fn get(&self, key: &K) -> Option<&V> {
        match &self.first {
            Some((first, value)) if first == key => Some(value),
            _ if self.rest.is_empty() => None,
            _ => out_of_line(|| self.rest.get(key)),
        }
    }

    /// Returns the value of `key` mutably.
    #[inline]
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match &mut self.first {
            Some((first, value)) if first == key => Some(value),
            _ if self.rest.is_empty() => None,
            _ => out_of_line(|| self.rest.get_mut(key)),
        }
    }

    /// Returns whether `key` has a value.
    #[inline]
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Sets the value of `key`.
    #[inline]
    pub fn insert(&mut self, key: K, value: V) {
        if self.is_empty() {
            self.first = Some((key, value));
            return;
        }
        out_of_line(|| {
            self.rest.extend(self.first.take());
            self.rest.insert(key, value);
        });
    }

    /// Removes and returns the value of `key`.
    #[inline]
    pub fn remove(&mut self, key: &K) -> Option<V> {
        match self.first.take_if(|(first, _)| first == key) {
            Some((_, value)) => Some(value),
            None if self.rest.is_empty() => None,
            None => out_of_line(|| self.rest.remove(key)),
        }
    }

    /// Removes and returns the entry with the lowest key.
    #[inline]
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        match self.first.take() {
            None if !self.rest.is_empty() => out_of_line(|| self.rest.pop_first()),
            first => first,
        }
    }

    /// Returns the lowest key that is at least `from`.
    pub fn next_key(&self, from: &K) -> Option<&K> {
        match &self.first {
            Some((first, _)) => Some(first).filter(|first| *first >= from),
            None => self.rest.range(from..).next().map(|(key, _)| key),
        }
    }

    /// Removes the entries whose key `keep` rejects.
    pub fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.first.take_if(|(key, _)| !keep(key));
        self.rest.retain(|key, _| keep(key));
    }
}

impl<K, V> SmallMap<K, V> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.rest.len()
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the entries in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.first.iter().map(|(key, value)| (key, value)).chain(&self.rest)
    }

    /// Returns the keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// Returns the values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Like [`SmallMap::values`], mutably.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.first.iter_mut().map(|(_, value)| value).chain(self.rest.values_mut())
    }

    /// Like [`SmallMap::values`], by value.
    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.first.into_iter().map(|(_, value)| value).chain(self.rest.into_values())
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SmallMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Keeps the code of `operation` out of its caller.
#[inline(never)]
fn out_of_line<T>(operation: impl FnOnce() -> T) -> T {
    operation()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn behaves_like_a_btree_map() {
        let (mut map, mut model, mut rng) = (SmallMap::default(), BTreeMap::new(), Rng::new(1));
        for value in 0..10_000 {
            let key = rng.next_u64() % 4;
            match rng.next_u64() % 6 {
                0 | 1 => {
                    map.insert(key, value);
                    model.insert(key, value);
                }
                2 => assert_eq!(map.remove(&key), model.remove(&key)),
                3 => assert_eq!(map.pop_first(), model.pop_first()),
                4 => assert_eq!(map.get_mut(&key), model.get_mut(&key)),
                _ => {
                    map.retain(|k| *k != key);
                    model.retain(|k, _| *k != key);
                }
            }
            assert_eq!((map.len(), map.get(&key)), (model.len(), model.get(&key)));
            assert!(map.iter().eq(&model));
        }
    }
}
