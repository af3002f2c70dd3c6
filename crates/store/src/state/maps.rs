//! The maps of the replicated state. Keys and values are opaque bytes.
//!
//! The entries are in persistent trees, so a snapshot or a listing needs no copy of them.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::expiry::Slice;
use super::quota::{ENTRY_OVERHEAD, expiry_cost, map_cost};
use super::writes::Write;
use super::{Effect, SessionId};
use crate::api::{Change, Lifetime, MapAction, Outcome, Record};

/// The size at which a [`page`] ends, in bytes.
const PAGE_BYTES: usize = 400_000;

/// The entries of one map.
pub(crate) type Entries = immutable_chunkmap::map::Map<Bytes, Record, 16>;

/// When an entry ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Expiry {
    /// At this log time.
    At(u64),
    WithSession(SessionId),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Maps {
    /// The maps that have entries, by name.
    maps: immutable_chunkmap::map::Map<String, Entries, 16>,
    /// The expiry, map and key of each entry that has an expiry.
    expiries: immutable_chunkmap::map::Map<(Expiry, String, Bytes), (), 32>,
    /// The cost of the entries, and that of `maps` and `expiries` themselves.
    bytes: u64,
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + ENTRY_OVERHEAD
}

/// Returns the entries whose keys have `prefix` and follow `after`.
fn scan<'a>(
    entries: &'a Entries,
    prefix: &'a Bytes,
    after: Option<&Bytes>,
) -> impl Iterator<Item = (&'a Bytes, &'a Record)> + use<'a> {
    let start = after.map_or(Bound::Included(prefix), Bound::Excluded).cloned();
    let range = entries.range::<Bytes, _>((start, Bound::Unbounded));
    range.take_while(move |(key, _)| key.starts_with(prefix))
}

/// Returns the next entries whose keys have `prefix` and follow `after`. It is empty at the end.
pub(crate) fn page(
    entries: &Entries,
    prefix: &Bytes,
    after: Option<&Bytes>,
) -> Vec<(Bytes, Record)> {
    let mut page = Vec::new();
    let mut bytes = 0;
    for (key, record) in scan(entries, prefix, after) {
        page.push((key.clone(), record.clone()));
        bytes += key.len() + record.value.len() + 16;
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    page
}

impl Maps {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn entries(&self, name: &str) -> Entries {
        self.maps.get(name).cloned().unwrap_or_default()
    }

    /// Returns the maps from the name `start` on.
    pub(super) fn starting_at(&self, start: String) -> impl Iterator<Item = (&str, &Entries)> {
        self.maps.range(start..).map(|(name, entries)| (name.as_str(), entries))
    }

    pub(super) fn get(&self, name: &str, key: &Bytes) -> Option<&Record> {
        self.maps.get(name)?.get(key)
    }

    /// Returns the log time at which the next entry expires.
    pub(crate) fn next_expiry(&self) -> Option<u64> {
        match self.expiries.into_iter().next()? {
            ((Expiry::At(at), ..), ()) => Some(*at),
            ((Expiry::WithSession(_), ..), ()) => None,
        }
    }

    /// Returns the session of each entry that ends with one.
    pub(super) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.expiries.into_iter().filter_map(|((expiry, ..), ())| match expiry {
            Expiry::At(_) => None,
            Expiry::WithSession(session) => Some(*session),
        })
    }

    /// Removes a slice of the entries that have expired at `now`.
    pub(super) fn expire(&mut self, now: u64, mut slice: Slice, effects: &mut Vec<Effect>) {
        if self.next_expiry().is_some_and(|at| at <= now) {
            self.remove_expiring(Expiry::At(0)..=Expiry::At(now), now, &mut slice, effects);
        }
    }

    /// Removes a slice of the entries of a session. Returns whether none is left.
    pub(super) fn end_session(
        &mut self,
        id: SessionId,
        now: u64,
        slice: &mut Slice,
        effects: &mut Vec<Effect>,
    ) -> bool {
        self.remove_expiring(Expiry::WithSession(id)..=Expiry::WithSession(id), now, slice, effects)
    }

    fn remove_expiring(
        &mut self,
        range: RangeInclusive<Expiry>,
        now: u64,
        slice: &mut Slice,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let expiries = self.expiries.clone();
        for ((expiry, name, key), ()) in
            expiries.range((*range.start(), String::new(), Bytes::new())..)
        {
            if expiry > range.end() {
                break;
            }
            let value_len = self.get(name, key).map_or(0, |record| record.value.len());
            if !slice.take(name.len() + key.len() + value_len) {
                return false;
            }
            self.change(name, key, None, now, effects);
        }
        true
    }

    /// Answers an action that changes nothing. Returns `None` for any other.
    pub(super) fn read(&self, name: &str, action: &MapAction) -> Option<Outcome> {
        match action {
            MapAction::Get(key) => {
                Some(Outcome::Map { applied: true, previous: self.get(name, key).cloned() })
            }
            MapAction::Count(prefix) => {
                let entries = self.entries(name);
                let count = match prefix.is_empty() {
                    true => entries.len(),
                    false => scan(&entries, prefix, None).count(),
                };
                Some(Outcome::Count(count as u64))
            }
            MapAction::Write { .. } | MapAction::PutAll(_) | MapAction::Clear(_) => None,
        }
    }

    /// Returns whether `writes` make the maps grow by at most `free` bytes.
    pub(super) fn fits(&self, writes: &[Write<'_>], free: u64) -> bool {
        let cost = |map: &str, key: &Bytes, value: &Bytes, expires: bool| {
            let index = if expires { expiry_cost(map) } else { 0 };
            size(key, value) + index
        };
        let new_cost = |write: &Write<'_>| {
            let expires = write.lifetime != Lifetime::Unlimited;
            write.value.map_or(0, |value| cost(write.map, write.key, value, expires))
        };
        if writes.iter().map(|write| new_cost(write) + map_cost(write.map)).sum::<u64>() <= free {
            return true;
        }
        let last_writes: BTreeMap<_, _> =
            writes.iter().map(|write| ((write.map, write.key), write)).collect();
        let mut added = 0;
        let mut removed = 0;
        let mut last_new_map = None;
        for ((name, key), write) in last_writes {
            added += new_cost(write);
            if let Some(record) = self.get(name, key) {
                removed += cost(name, key, &record.value, record.expiry.is_some());
            }
            let creates_map = write.value.is_some() && self.maps.get(name).is_none();
            if creates_map && last_new_map != Some(name) {
                last_new_map = Some(name);
                added += map_cost(name);
            }
        }
        added.saturating_sub(removed) <= free
    }

    /// Removes the entries whose keys have `prefix`.
    pub(super) fn clear(
        &mut self,
        name: &str,
        prefix: &Bytes,
        now: u64,
        effects: &mut Vec<Effect>,
    ) {
        for (key, _) in scan(&self.entries(name), prefix, None) {
            self.change(name, key, None, now, effects);
        }
    }

    pub(super) fn change(
        &mut self,
        name: &str,
        key: &Bytes,
        record: Option<Record>,
        revision: u64,
        effects: &mut Vec<Effect>,
    ) {
        let after = record.as_ref().map(|record| record.value.clone());
        let before = self.set(name, key.clone(), record).map(|record| record.value);
        if before.is_some() || after.is_some() {
            let change = Change { revision, key: key.clone(), before, after };
            effects.push(Effect::Changed(name.into(), change));
        }
    }

    /// Sets or removes an entry, and returns the previous one.
    pub(super) fn set(&mut self, name: &str, key: Bytes, record: Option<Record>) -> Option<Record> {
        let entries = match self.maps.get_mut_cow(name) {
            Some(entries) => entries,
            None => {
                self.bytes += map_cost(name);
                self.maps.get_or_default_cow(name.into())
            }
        };
        let expiry = record.as_ref().and_then(|record| record.expiry);
        let previous = match record {
            Some(record) => {
                self.bytes += size(&key, &record.value);
                entries.insert_cow(key.clone(), record)
            }
            None => entries.remove_cow(&key),
        };
        if entries.len() == 0 {
            self.maps.remove_cow(&name.to_owned());
            self.bytes -= map_cost(name);
        }
        if let Some(previous) = &previous {
            self.bytes -= size(&key, &previous.value);
            if let Some(expiry) = previous.expiry {
                self.bytes -= expiry_cost(name);
                self.expiries.remove_cow(&(expiry, name.into(), key.clone()));
            }
        }
        if let Some(expiry) = expiry {
            self.bytes += expiry_cost(name);
            self.expiries.insert_cow((expiry, name.into(), key), ());
        }
        previous
    }
}
