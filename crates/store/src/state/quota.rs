//! What objects count against the quota. Each overhead is about the memory, in bytes, that an object
//! needs besides its names, key and value.

use super::State;
use crate::LockName;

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

impl State {
    /// Returns the size that counts against the quota: the [data](State::bytes), locks and sessions.
    pub(crate) fn used_bytes(&self) -> u64 {
        let sessions = self.sessions.len() as u64 * SESSION_OVERHEAD;
        self.bytes().saturating_add(self.locks.bytes() + sessions)
    }

    pub(super) fn free_bytes(&self, quota: u64) -> u64 {
        quota.saturating_sub(self.used_bytes())
    }

    pub(super) fn fits_lock(&self, name: &LockName, quota: u64) -> bool {
        let cost = lock_cost(name);
        let reserve = MIN_LOCK_RESERVE.max(quota / LOCK_RESERVE_DIVISOR);
        cost <= self.free_bytes(quota) || self.locks.bytes() + cost <= reserve
    }
}
