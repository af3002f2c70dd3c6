//! Maps.

use std::sync::Mutex;
use std::time::Duration;

use cbor2::Value;
use pyo3::prelude::*;
use rgroups::{Channel, Listing, MapEvent};

use crate::failure::Failure;
use crate::fork::Owned;
use crate::operation::{Operation, Output};
use crate::stream::Stream;
use crate::value::Plain;
use crate::{duration, locked};

/// Two handles to one map, with the same settings. Only one with string keys can have a prefix.
#[derive(Clone)]
struct Handles {
    any: rgroups::Map<Value, Value>,
    text: rgroups::Map<String, Value>,
    has_prefix: bool,
}

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Map(Owned<Handles>);

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct EntryGuard(Owned<Mutex<Option<rgroups::EntryGuard>>>);

#[pymethods]
impl EntryGuard {
    fn release(&self) {
        if let Ok(guard) = self.0.get() {
            *locked(guard) = None;
        }
    }
}

/// Wraps a value in a tuple, so that Python can tell `None` from an absent value.
fn optional(value: Option<Value>) -> Option<(Plain,)> {
    value.map(|value| (Plain(value),))
}

fn listing_fields<K: Into<Value>>(listing: Listing<K, Value>) -> (u64, Vec<(Plain, Plain, u64)>) {
    let entries = listing.entries.into_iter();
    let entries =
        entries.map(|(key, entry)| (Plain(key.into()), Plain(entry.value), entry.version));
    (listing.revision, entries.collect())
}

/// Returns the key, new value, old value and revision of a change, or the fields of `rgroups.MapGap`.
fn event_fields<K: Into<Value>>(event: MapEvent<K, Value>) -> Output {
    let (key, after, before, revision) = match event {
        MapEvent::Set { key, value, before, revision } => (key, Some(value), before, revision),
        MapEvent::Removed { key, before, revision } => (key, None, Some(before), revision),
        MapEvent::Undecodable { reason } => return Output::new(("decode", reason)),
        MapEvent::StateLost => {
            return Output::new(("state_lost", "another store has replaced the previous one"));
        }
        _ => return Output::new(("missed", "changes were dropped before they were read")),
    };
    Output::new((Plain(key.into()), optional(after), optional(before), revision))
}

impl Map {
    pub(crate) fn new(channel: &Channel, name: &str, timeout: Duration) -> Self {
        let (any, text) =
            (channel.map(name).with_timeout(timeout), channel.map(name).with_timeout(timeout));
        Self(Owned::new(Handles { any, text, has_prefix: false }))
    }

    fn with(&self, change: impl FnOnce(Handles) -> Handles) -> PyResult<Self> {
        Ok(Self(Owned::new(change(self.0.get()?.clone()))))
    }

    fn any(&self) -> Result<rgroups::Map<Value, Value>, Failure> {
        Ok(self.0.get()?.any.clone())
    }
}

#[pymethods]
impl Map {
    fn with_ttl(&self, ttl: f64) -> PyResult<Self> {
        let ttl = duration("ttl", ttl)?;
        self.with(|map| Handles { any: map.any.with_ttl(ttl), ..map })
    }

    fn ephemeral(&self) -> PyResult<Self> {
        self.with(|map| Handles { any: map.any.ephemeral(), ..map })
    }

    fn fenced(&self, token: u64) -> PyResult<Self> {
        self.with(|map| Handles { any: map.any.fenced(token), text: map.text.fenced(token), ..map })
    }

    fn with_prefix(&self, prefix: &str) -> PyResult<Self> {
        self.with(|map| Handles { text: map.text.with_prefix(prefix), has_prefix: true, ..map })
    }

    fn get(&self, key: Plain) -> PyResult<Operation> {
        let map = self.any()?;
        Ok(Operation::new(async move {
            let result = map.get_versioned(&key.0).await;
            result.map(|entry| entry.map(|entry| (Plain(entry.value), entry.version)))
        }))
    }

    fn put(&self, key: Plain, value: Plain) -> PyResult<Operation> {
        let map = self.any()?;
        Ok(Operation::new(async move { map.put(key.0, value.0).await.map(optional) }))
    }

    fn put_if_absent(&self, key: Plain, value: Plain) -> PyResult<Operation> {
        let map = self.any()?;
        Ok(Operation::new(async move { map.put_if_absent(key.0, value.0).await.map(optional) }))
    }

    fn put_all(&self, entries: Vec<(Plain, Plain)>) -> PyResult<Operation> {
        let map = self.any()?;
        let entries: Vec<_> = entries.into_iter().map(|(key, value)| (key.0, value.0)).collect();
        Ok(Operation::new(async move { map.put_all(entries).await }))
    }

    fn replace(&self, key: Plain, value: Plain) -> PyResult<Operation> {
        let map = self.any()?;
        Ok(Operation::new(async move { map.replace(key.0, value.0).await.map(optional) }))
    }

    fn replace_if(&self, key: Plain, version: u64, value: Plain) -> PyResult<Operation> {
        let map = self.any()?;
        Ok(Operation::new(async move { map.replace_if(key.0, version, value.0).await }))
    }

    fn remove(&self, key: Plain) -> PyResult<Operation> {
        let map = self.any()?;
        Ok(Operation::new(async move { map.remove(key.0).await.map(optional) }))
    }

    fn remove_if(&self, key: Plain, version: u64) -> PyResult<Operation> {
        let map = self.any()?;
        Ok(Operation::new(async move { map.remove_if(key.0, version).await }))
    }

    fn hold(&self, key: Plain, value: Plain) -> PyResult<Operation> {
        let map = self.any()?;
        Ok(Operation::new(async move {
            let result = map.hold(key.0, value.0).await;
            result.map(|guard| EntryGuard(Owned::new(Mutex::new(Some(guard)))))
        }))
    }

    fn size(&self) -> PyResult<Operation> {
        let map = self.0.get()?.text.clone();
        Ok(Operation::new(async move { map.len().await }))
    }

    fn clear(&self) -> PyResult<Operation> {
        let map = self.0.get()?.text.clone();
        Ok(Operation::new(async move { map.clear().await }))
    }

    fn list(&self) -> PyResult<Operation> {
        let map = self.0.get()?.clone();
        Ok(Operation::new(async move {
            if map.has_prefix {
                map.text.list().await.map(listing_fields)
            } else {
                map.any.list().await.map(listing_fields)
            }
        }))
    }

    fn changes_after(&self, revision: u64) -> PyResult<Stream> {
        let map = self.0.get()?;
        let stream = if map.has_prefix {
            map.text.changes_after(revision).map(|changes| Stream::new(changes, event_fields))
        } else {
            map.any.changes_after(revision).map(|changes| Stream::new(changes, event_fields))
        };
        Ok(stream.map_err(Failure::from)?)
    }
}
