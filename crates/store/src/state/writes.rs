//! Applies writes to the maps.
//!
//! Every write checks its fences, then its comparisons and then the quota, and changes nothing unless
//! all pass. The writes of a [`MapAction`] are compact encodings of common [`Transaction`]s.

use bytes::Bytes;

use super::{Effect, Expiry, SessionId, State};
use crate::{Expected, Lifetime, MapAction, Outcome, Record, Rejection, Transaction, micros};

/// An [`EntryWrite`](crate::EntryWrite) that borrows from its operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write<'a> {
    pub(super) map: &'a str,
    pub(super) key: &'a Bytes,
    pub(super) value: Option<&'a Bytes>,
    pub(super) lifetime: Lifetime,
}

/// Executes one operation of a session.
pub(super) struct Writer<'a> {
    pub(super) state: &'a mut State,
    pub(super) session: SessionId,
    pub(super) quota: u64,
    pub(super) effects: &'a mut Vec<Effect>,
}

impl Expected {
    fn holds_for(&self, entry: Option<&Record>) -> bool {
        match self {
            Self::Any => true,
            Self::Absent => entry.is_none(),
            Self::Present => entry.is_some(),
            Self::Version(version) => entry.is_some_and(|entry| entry.version == *version),
            Self::Value(value) => entry.is_some_and(|entry| entry.value == *value),
        }
    }
}

impl Writer<'_> {
    pub(super) fn transaction(mut self, transaction: &Transaction) -> Result<Outcome, Rejection> {
        self.check_fences(&transaction.fences)?;
        for (index, comparison) in (0..).zip(&transaction.comparisons) {
            let entry = self.current(&comparison.map, &comparison.key);
            if !comparison.expected.holds_for(entry.as_ref()) {
                let version = entry.map(|entry| entry.version);
                return Ok(Outcome::ComparisonFailed { index, version });
            }
        }
        let writes = transaction.writes.iter().map(|write| Write {
            map: &write.map,
            key: &write.key,
            value: write.value.as_ref(),
            lifetime: write.lifetime,
        });
        self.commit(&Vec::from_iter(writes))?;
        Ok(Outcome::Committed(self.state.time))
    }

    pub(super) fn map_action(
        mut self,
        map: &str,
        action: &MapAction,
        lifetime: Lifetime,
        fence: Option<u64>,
    ) -> Result<Outcome, Rejection> {
        self.check_fences(fence.as_slice())?;
        match action {
            MapAction::Write { key, expected, value } => {
                let previous = self.current(map, key);
                let applied = expected.holds_for(previous.as_ref());
                if applied {
                    self.commit(&[Write { map, key, value: value.as_ref(), lifetime }])?;
                }
                return Ok(Outcome::Map { applied, previous });
            }
            MapAction::PutAll(entries) => {
                let writes = entries.iter().map(|(key, value)| Write {
                    map,
                    key,
                    value: Some(value),
                    lifetime,
                });
                self.commit(&Vec::from_iter(writes))?;
            }
            MapAction::Clear(prefix) => {
                self.state.maps.clear(map, prefix, self.state.time, self.effects);
            }
            MapAction::Get(_) | MapAction::Count(_) => {}
        }
        Ok(Outcome::Map { applied: true, previous: None })
    }

    fn check_fences(&self, tokens: &[u64]) -> Result<(), Rejection> {
        match tokens.iter().find(|token| !self.state.locks.is_held(**token)) {
            Some(token) => Err(Rejection::Fenced(*token)),
            None => Ok(()),
        }
    }

    /// Returns the entry that a comparison sees.
    fn current(&mut self, map: &str, key: &Bytes) -> Option<Record> {
        self.state.expire_entry(map, key, self.effects);
        self.state.maps.get(map, key).cloned()
    }

    /// Applies all writes at the current revision, if their net growth fits the quota.
    fn commit(&mut self, writes: &[Write<'_>]) -> Result<(), Rejection> {
        for write in writes {
            self.state.expire_entry(write.map, write.key, self.effects);
        }
        if !self.state.maps.fits(writes, self.state.free_bytes(self.quota)) {
            return Err(Rejection::QuotaExceeded(self.quota));
        }
        let now = self.state.time;
        for write in writes {
            let expiry = match write.lifetime {
                Lifetime::Unlimited => None,
                Lifetime::Ttl(ttl) => Some(Expiry::At(now.saturating_add(micros(ttl).max(1)))),
                Lifetime::Session => Some(Expiry::WithSession(self.session)),
            };
            let record =
                write.value.map(|value| Record { value: value.clone(), version: now, expiry });
            self.state.maps.change(write.map, write.key, record, now, self.effects);
        }
        Ok(())
    }
}
