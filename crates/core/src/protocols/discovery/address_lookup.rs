//! Schedules requests for unknown physical addresses. Each address is requested at most once every
//! two seconds and a limited number of times. All that are due share one request.

use crate::{Time, Uuid, VecMap};
use alloc::vec::Vec;
use core::time::Duration;

/// The members whose physical address is being looked up.
#[derive(Debug, Default)]
pub(super) struct AddressLookup {
    wanted: VecMap<Uuid, PendingLookup>,
}

/// The lookup of one member's address.
#[derive(Debug)]
struct PendingLookup {
    /// When the next request is sent.
    due: Time,
    /// The number of requests sent.
    requests_sent: u32,
}

impl AddressLookup {
    /// Minimum interval between requests for one member.
    pub(super) const INTERVAL: Duration = Duration::from_secs(2);
    /// Number of requests after which a lookup is abandoned, until the address is needed again.
    pub(super) const TRIES: u32 = 5;
    /// Maximum number of concurrent lookups.
    pub(super) const MAX: usize = 1024;

    /// Starts a lookup for `m`, with the first request at `due` unless one is already scheduled.
    pub(super) fn start_lookup(&mut self, m: Uuid, due: Time) {
        if let Some(w) = self.wanted.get_mut(&m) {
            // The lookup is already running. Grant it more attempts, but keep the time of its next
            // request, so that the minimum interval still holds.
            w.requests_sent = w.requests_sent.min(1);
        } else if self.wanted.len() < Self::MAX {
            self.wanted.insert(m, PendingLookup { due, requests_sent: 0 });
        }
    }

    /// Moves the first request for `m` forward to `now`.
    pub(super) fn expedite(&mut self, m: Uuid, now: Time) {
        if let Some(lookup) = self.wanted.get_mut(&m).filter(|lookup| lookup.requests_sent == 0) {
            lookup.due = now;
        }
    }

    /// Returns whether the latest request for `m` was its first.
    pub(super) fn is_first_request(&self, m: Uuid) -> bool {
        self.wanted.get(&m).is_some_and(|lookup| lookup.requests_sent == 1)
    }

    /// Ends the lookup for `m`.
    pub(super) fn found(&mut self, m: Uuid) {
        self.wanted.remove(&m);
    }

    /// Returns up to `limit` members whose request is due, and schedules their next request.
    pub(super) fn take_due(&mut self, now: Time, limit: usize) -> Vec<Uuid> {
        self.wanted.retain(|_, w| w.due > now || w.requests_sent < Self::TRIES);
        let due = self.wanted.iter_mut().filter(|(_, w)| w.due <= now).take(limit);
        due.map(|(m, w)| {
            w.due = now + Self::INTERVAL;
            w.requests_sent += 1;
            *m
        })
        .collect()
    }

    /// Returns when [`AddressLookup::take_due`] is next due.
    pub(super) fn next(&self) -> Option<Time> {
        self.wanted.values().map(|w| w.due).min()
    }

    /// Cancels all lookups.
    pub(super) fn clear(&mut self) {
        self.wanted.clear();
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.wanted.is_empty(), super::ADDRESS_LOOKUP, "address lookups");
        check.require(self.wanted.len() <= Self::MAX, "address lookups are bounded");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    #[test]
    fn address_is_requested_five_times() {
        let mut h = AddressLookup::default();
        h.start_lookup(id(1), Time::ZERO);
        let mut requests_sent = 0;
        for ms in (0..60_000).step_by(500) {
            h.start_lookup(id(2), Time::ZERO + Duration::from_secs(3600));
            requests_sent += h.take_due(Time::ZERO + Duration::from_millis(ms), 10).len();
        }
        assert_eq!(requests_sent, 5);
    }

    #[test]
    fn repeated_lookup_keeps_request_interval() {
        let mut h = AddressLookup::default();
        h.start_lookup(id(1), Time::ZERO);
        assert_eq!(h.take_due(Time::ZERO, 10), [id(1)]);
        h.start_lookup(id(1), Time::ZERO);
        assert_eq!(h.take_due(Time::ZERO + Duration::from_millis(1_999), 10), []);
        assert_eq!(h.take_due(Time::ZERO + Duration::from_secs(2), 10), [id(1)]);
    }

    #[test]
    fn excess_lookups_move_to_next_request() {
        let mut h = AddressLookup::default();
        (0..3).for_each(|n| h.start_lookup(id(n), Time::ZERO));
        assert_eq!(h.take_due(Time::ZERO, 2).len(), 2);
        assert_eq!(h.next(), Some(Time::ZERO));
        assert_eq!(h.take_due(Time::ZERO, 2).len(), 1);
    }
}
