//! The maps of the replicated state. Keys and values are opaque bytes.
//!
//! Times are log times, in microseconds. The version of an entry is the time of its last write.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::api::{Expected, MapAction, MapUpdate, Outcome, Record};
use super::state::Effect;
use crate::Duration;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Maps {
    /// The maps that have entries, by name.
    maps: BTreeMap<String, BTreeMap<Bytes, Record>>,
    /// The expiry time, map and key of each entry that expires.
    expiries: BTreeSet<(u64, String, Bytes)>,
}

impl Maps {
    pub(super) fn entries(&self, name: &str) -> Vec<(Bytes, Record)> {
        let entries = self.maps.get(name).into_iter().flatten();
        entries.map(|(key, record)| (key.clone(), record.clone())).collect()
    }

    pub(super) fn next_expiry(&self) -> Option<u64> {
        self.expiries.first().map(|(at, ..)| *at)
    }

    /// Removes the entries that have expired at `now`.
    pub(super) fn expire(&mut self, now: u64, effects: &mut Vec<Effect>) {
        while self.next_expiry().is_some_and(|at| at <= now)
            && let Some((_, name, key)) = self.expiries.pop_first()
        {
            self.set(&name, key, None, effects);
        }
    }

    pub(super) fn execute(
        &mut self,
        name: &str,
        action: &MapAction,
        ttl: Option<Duration>,
        now: u64,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        let expires = ttl.map(|ttl| now.saturating_add(super::micros(ttl)));
        let record = |value: &Bytes| Record { value: value.clone(), version: now, expires };
        let get = |key| self.maps.get(name).and_then(|map| map.get(key)).cloned();
        match action {
            MapAction::Get(key) => return Outcome::Map { applied: true, previous: get(key) },
            MapAction::Write { key, expected, value } => {
                let previous = get(key);
                let applied = match expected {
                    Expected::Any => true,
                    Expected::Absent => previous.is_none(),
                    Expected::Present => previous.is_some(),
                    Expected::Version(v) => previous.as_ref().is_some_and(|r| r.version == *v),
                };
                if applied {
                    self.set(name, key.clone(), value.as_ref().map(record), effects);
                }
                return Outcome::Map { applied, previous };
            }
            MapAction::PutAll(entries) => {
                for (key, value) in entries {
                    self.set(name, key.clone(), Some(record(value)), effects);
                }
            }
            MapAction::Clear => {
                for (key, _) in self.entries(name) {
                    self.set(name, key, None, effects);
                }
            }
        }
        Outcome::Map { applied: true, previous: None }
    }

    fn set(&mut self, name: &str, key: Bytes, record: Option<Record>, effects: &mut Vec<Effect>) {
        let map = self.maps.entry(name.into()).or_default();
        let previous = match &record {
            Some(record) => map.insert(key.clone(), record.clone()),
            None => map.remove(&key),
        };
        if map.is_empty() {
            self.maps.remove(name);
        }
        if let Some(at) = previous.as_ref().and_then(|r| r.expires) {
            self.expiries.remove(&(at, name.into(), key.clone()));
        }
        if let Some(at) = record.as_ref().and_then(|r| r.expires) {
            self.expiries.insert((at, name.into(), key.clone()));
        }
        if previous.is_some() || record.is_some() {
            effects.push(Effect::Map(name.into(), MapUpdate::Key(key, record)));
        }
    }
}
