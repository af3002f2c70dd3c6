//! What objects count against the quota. Each overhead is about the memory, in bytes, that an object
//! needs besides its names, key and value.

use super::State;
use crate::{LockName, Rejection};

/// A map entry or a counter.
pub(super) const ENTRY_OVERHEAD: u64 = 200;
/// A map, whose first node has room for several entries.
const MAP_OVERHEAD: u64 = 1_600;
/// An entry's place in the index of expiries.
const EXPIRY_OVERHEAD: u64 = 150;
/// A holder or a waiter, including its lock.
const LOCK_OVERHEAD: u64 = 800;
const SESSION_OVERHEAD: u64 = 1_500;

/// Even in a full store, locks may use one part in this many of the quota, and at least this many
/// bytes. Otherwise a growing map would stop all elections.
const LOCK_RESERVE_DIVISOR: u64 = 10;
const MIN_LOCK_RESERVE: u64 = 64_000;

pub(super) fn map_cost(name: &str) -> u64 {
    name.len() as u64 + MAP_OVERHEAD
}

pub(super) fn expiry_cost(map: &str) -> u64 {
    map.len() as u64 + EXPIRY_OVERHEAD
}

/// Returns the cost of a holder or a waiter. The table and the index of requests both have the name.
pub(super) fn lock_cost(lock: &LockName) -> u64 {
    2 * lock.name.len() as u64 + LOCK_OVERHEAD
}

/// The quota of one [`Batch`](super::Batch).
#[derive(Clone, Copy, Debug)]
pub(super) struct Quota {
    pub(super) bytes: u64,
    /// Whether only entries and counters count; see [`Command::Sweep`](super::Command::Sweep).
    pub(super) is_legacy: bool,
}

impl Quota {
    pub(super) fn exceeded(self) -> Rejection {
        Rejection::QuotaExceeded(self.bytes)
    }
}

impl State {
    /// Returns the size that counts against the quota: the [data](State::bytes), locks and sessions.
    pub(crate) fn used_bytes(&self) -> u64 {
        let sessions = self.sessions.len() as u64 * SESSION_OVERHEAD;
        self.bytes().saturating_add(self.locks.bytes() + sessions)
    }

    pub(super) fn free_bytes(&self, quota: Quota) -> u64 {
        let used = if quota.is_legacy {
            self.bytes() - self.maps.index_bytes()
        } else {
            self.used_bytes()
        };
        quota.bytes.saturating_sub(used)
    }

    pub(super) fn fits_lock(&self, name: &LockName, quota: Quota) -> bool {
        let cost = lock_cost(name);
        let reserve = MIN_LOCK_RESERVE.max(quota.bytes / LOCK_RESERVE_DIVISOR);
        quota.is_legacy || cost <= self.free_bytes(quota) || self.locks.bytes() + cost <= reserve
    }
}
