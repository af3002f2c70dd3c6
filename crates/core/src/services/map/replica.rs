//! One member's replica of the map.

use super::{Change, Unusable};
use crate::wire::{DecodeError, Value, java_map};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// The entries of the map at one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    /// The entries by the canonical form of their key.
    entries: BTreeMap<Vec<u8>, Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    key: Value,
    value: Value,
}

/// The result of applying a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The reply, as in Java: the previous value, or whether the change took effect.
    pub reply: Value,
    /// The entries that changed, in the order of the change.
    pub differences: Vec<Difference>,
}

/// A key whose value has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The key.
    pub key: Value,
    /// The previous value, or `None` if the key was absent.
    pub before: Option<Value>,
    /// The new value, or `None` if the key was removed.
    pub now: Option<Value>,
}

/// A key that had a different value in a partition whose replica was discarded in a merge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    /// The key.
    pub key: Value,
    /// The discarded value, or `None` if the key was absent.
    pub ours: Option<Value>,
    /// The adopted value, or `None` if the key was removed.
    pub theirs: Option<Value>,
}

/// The reason why a snapshot cannot be created or installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum SnapshotError {
    /// The state is not a readable `java.util` map.
    #[display("the state is not a java.util map: {_0}")]
    Unreadable(DecodeError),
    /// The state has a key or value that cannot be in a map.
    Entry(Unusable),
}

impl Replica {
    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the replica has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the value of a key.
    #[must_use]
    pub fn get(&self, key: &Value) -> Option<&Value> {
        self.entries.get(&java_map::canonical_form(key)?).map(|e| &e.value)
    }

    /// Returns all entries, in the same order at all members.
    pub fn iter(&self) -> impl Iterator<Item = (&Value, &Value)> {
        self.entries.values().map(|e| (&e.key, &e.value))
    }

    /// Applies a change.
    pub fn apply(&mut self, change: Change) -> Applied {
        let mut differences = Vec::new();
        let reply = match change {
            Change::Put { key, value } => or_null(self.set(key, Some(value), &mut differences)),
            Change::PutIfAbsent { key, value } => match self.get(&key).cloned() {
                Some(before) => before,
                None => or_null(self.set(key, Some(value), &mut differences)),
            },
            Change::PutAll(entries) => {
                for (key, value) in entries {
                    self.set(key, Some(value), &mut differences);
                }
                Value::Null
            }
            Change::Remove { key } => or_null(self.set(key, None, &mut differences)),
            Change::RemoveIfEquals { key, value } => {
                let equal = self.get(&key).is_some_and(|current| are_equal(current, &value));
                if equal {
                    self.set(key, None, &mut differences);
                }
                Value::Bool(equal)
            }
            Change::Replace { key, value } => match self.get(&key) {
                Some(_) => or_null(self.set(key, Some(value), &mut differences)),
                None => Value::Null,
            },
            Change::ReplaceIfEquals { key, expected, value } => {
                let equal = self.get(&key).is_some_and(|current| are_equal(current, &expected));
                if equal {
                    self.set(key, Some(value), &mut differences);
                }
                Value::Bool(equal)
            }
            Change::Clear => self.clear(&mut differences),
        };
        Applied { reply, differences }
    }

    fn clear(&mut self, differences: &mut Vec<Difference>) -> Value {
        let removed = |e: Entry| Difference { key: e.key, before: Some(e.value), now: None };
        differences.extend(core::mem::take(&mut self.entries).into_values().map(removed));
        Value::Null
    }

    /// Sets or removes a key, and returns its previous value.
    fn set(
        &mut self,
        key: Value,
        now: Option<Value>,
        differences: &mut Vec<Difference>,
    ) -> Option<Value> {
        let encoded_key = java_map::canonical_form(&key)?;
        let before = match &now {
            Some(value) => {
                self.entries.insert(encoded_key, Entry { key: key.clone(), value: value.clone() })
            }
            None => self.entries.remove(&encoded_key),
        };
        let before = before.map(|e| e.value);
        if before != now {
            differences.push(Difference { key, before: before.clone(), now });
        }
        before
    }

    /// Encodes the replica as a state for a joining rgroups or JGroups member.
    ///
    /// # Errors
    ///
    /// Fails if a change was applied that [`Change::of_call`] would have rejected.
    pub fn snapshot(&self) -> Result<Bytes, SnapshotError> {
        java_map::write(self.entries.values().map(|e| (&e.key, &e.value)))
            .map_err(|_| SnapshotError::Entry(Unusable::Object))
    }

    /// Replaces the replica with another member's state, and returns the entries that differ.
    ///
    /// # Errors
    ///
    /// Fails if the state is not a valid map. The replica is then unchanged.
    pub fn install(&mut self, state: &Bytes) -> Result<Vec<Lost>, SnapshotError> {
        let entries = java_map::read(state).map_err(SnapshotError::Unreadable)?;
        let all = Change::PutAll(entries);
        all.check().map_err(SnapshotError::Entry)?;
        let mut new = Replica::default();
        new.apply(all);
        let old = core::mem::replace(self, new);
        Ok(old.diff_against(self))
    }

    /// Returns the entries in which this replica differs from `new`, which replaces it.
    fn diff_against(self, new: &Replica) -> Vec<Lost> {
        let added =
            new.entries.iter().filter(|(encoded_key, _)| !self.entries.contains_key(*encoded_key));
        let added = added.map(|(_, e)| Lost {
            key: e.key.clone(),
            ours: None,
            theirs: Some(e.value.clone()),
        });
        let mut lost: Vec<Lost> = added.collect();
        for (encoded_key, old) in self.entries {
            let theirs = new.entries.get(&encoded_key).map(|e| e.value.clone());
            if !theirs.as_ref().is_some_and(|theirs| are_equal(theirs, &old.value)) {
                lost.push(Lost { key: old.key, ours: Some(old.value), theirs });
            }
        }
        lost
    }
}

fn are_equal(a: &Value, b: &Value) -> bool {
    a == b || java_map::canonical_form(a).is_some_and(|a| Some(a) == java_map::canonical_form(b))
}

fn or_null(value: Option<Value>) -> Value {
    value.unwrap_or(Value::Null)
}
