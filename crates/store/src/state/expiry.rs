//! Removes expired entries, and the entries and locks of closed sessions.
//!
//! One command removes at most a *slice* of them, so that leases and other writes continue during a
//! mass expiry. An operation on a key first removes that entry if it has expired, and so never sees it.
//! The leader holds back counts and listings until the expired entries are gone.

use bytes::Bytes;

use super::{Effect, Expiry, Operation, SessionId, State};
use crate::{Execute, MapAction, ObjectKind};

/// What one command may still remove.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slice {
    objects: usize,
    bytes: usize,
}

impl Slice {
    const LIMITED: Self = Self { objects: 1_000, bytes: 1_000_000 };
    pub(super) const UNLIMITED: Self = Self { objects: usize::MAX, bytes: usize::MAX };

    /// Adds an object of this size. Returns false if the slice is full already.
    pub(super) fn take(&mut self, bytes: usize) -> bool {
        if self.objects == 0 || self.bytes == 0 {
            return false;
        }
        self.objects -= 1;
        self.bytes = self.bytes.saturating_sub(bytes);
        true
    }
}

impl Operation {
    /// Returns whether the operation counts or lists map entries.
    pub(crate) fn reads_range(&self) -> bool {
        matches!(
            self,
            Self::Execute(
                Execute::Map { action: MapAction::Count(_), .. }
                    | Execute::ListEntries(..)
                    | Execute::ListObjects(ObjectKind::Map, _)
            )
        )
    }
}

impl State {
    /// Returns whether something is due to be removed at the log time `now`.
    pub(crate) fn needs_sweep(&self, now: u64) -> bool {
        !self.closed.is_empty() || self.maps.next_expiry().is_some_and(|at| at <= now)
    }

    /// Removes one slice of expired entries, and one of what closed sessions have left.
    pub(super) fn sweep(&mut self, effects: &mut Vec<Effect>) {
        let mut slice = Slice::LIMITED;
        self.maps.expire(self.time, slice, effects);
        while let Some(&session) = self.closed.first()
            && self.clear_session(session, &mut slice, effects)
        {
            self.closed.remove(&session);
        }
    }

    pub(super) fn close(&mut self, session: SessionId, effects: &mut Vec<Effect>) {
        self.sessions.remove(&session);
        let mut slice = Slice::LIMITED;
        if !self.clear_session(session, &mut slice, effects) {
            self.closed.insert(session);
        }
        effects.push(Effect::Closed(session));
    }

    /// Returns whether nothing is left. The locks go last, so their next holders find no entry.
    fn clear_session(
        &mut self,
        session: SessionId,
        slice: &mut Slice,
        effects: &mut Vec<Effect>,
    ) -> bool {
        self.maps.end_session(session, self.time, slice, effects)
            && self.locks.release_all(session, slice)
    }

    fn has_expired(&self, map: &str, key: &Bytes, now: u64) -> bool {
        if !self.needs_sweep(now) {
            return false;
        }
        match self.maps.get(map, key).and_then(|record| record.expiry) {
            Some(Expiry::At(at)) => at <= now,
            Some(Expiry::WithSession(session)) => self.closed.contains(&session),
            None => false,
        }
    }

    /// Removes an entry if it has expired.
    pub(super) fn expire_entry(&mut self, map: &str, key: &Bytes, effects: &mut Vec<Effect>) {
        if self.has_expired(map, key, self.time) {
            self.maps.change(map, key, None, self.time, effects);
        }
    }

    /// Returns whether a read could see an entry that has expired at `now`.
    pub(super) fn may_read_expired(&self, op: &Operation, now: u64) -> bool {
        match op {
            Operation::Execute(Execute::Map { name, action: MapAction::Get(key), .. }) => {
                self.has_expired(name, key, now)
            }
            _ => op.reads_range() && self.needs_sweep(now),
        }
    }

    /// Rebuilds what a snapshot omits.
    pub(super) fn reindex(&mut self) {
        self.locks.recount();
        let owners = self.locks.sessions().chain(self.maps.sessions());
        self.closed = owners.filter(|session| !self.sessions.contains_key(session)).collect();
    }
}
