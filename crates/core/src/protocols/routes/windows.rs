//! The bytes that each route has outstanding at one peer, and how many more it may send.
//!
//! The routes share a pool of `max_credits`. A route may hold three times what remains free, so a lone
//! one gets three quarters, and each further one three quarters of the rest. A reserve of the same size
//! lets every route have a few kilobytes outstanding, however full the pool is.

use crate::wire::session::RouteHash;
use alloc::collections::BTreeMap;

/// The most that the reserve gives one route, in bytes.
pub const RESERVE_PER_ROUTE: u64 = 16_000;
/// The number of routes that may have an *oversized* message outstanding: one that exceeds their share.
const MAX_OVERSIZED: usize = 4;

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    outstanding: u64,
    /// Whether `outstanding` is one oversized message, which counts against neither pool.
    is_oversized: bool,
}

/// The windows of one session. Only routes with outstanding bytes have state.
#[derive(Clone, Debug)]
pub(super) struct Windows {
    max_credits: u64,
    routes: BTreeMap<RouteHash, Window>,
    /// The outstanding bytes of the messages that are not oversized.
    total: u64,
    oversized: usize,
}

impl Windows {
    pub(super) fn new(max_credits: u64) -> Self {
        Self { max_credits, routes: BTreeMap::new(), total: 0, oversized: 0 }
    }

    /// Returns the bytes that `route` may send within its share or the reserve.
    pub(super) fn room(&self, route: RouteHash) -> u64 {
        let window = self.routes.get(&route).copied().unwrap_or_default();
        if window.is_oversized {
            return 0;
        }
        // The largest `room` for which `outstanding + room <= 3 * (free - room)`.
        let free = self.max_credits.saturating_sub(self.total);
        let in_share = free.saturating_mul(3).saturating_sub(window.outstanding) / 4;
        let reserve = RESERVE_PER_ROUTE.min(self.max_credits / 8);
        let free_with_reserve = self.max_credits.saturating_mul(2) - self.total;
        in_share.max(reserve.saturating_sub(window.outstanding).min(free_with_reserve))
    }

    /// Returns whether `route` may send one message that costs `cost` bytes.
    pub(super) fn fits(&self, route: RouteHash, cost: u64) -> bool {
        if cost <= self.room(route) {
            return true;
        }
        // Once too many messages are oversized, further ones may use the first half of the reserve.
        let half_of_reserve = self.max_credits.saturating_add(self.max_credits / 2);
        let fits_reserve = cost <= self.max_credits / 8 && self.total + cost <= half_of_reserve;
        self.is_idle(route) && (self.oversized < MAX_OVERSIZED || fits_reserve)
    }

    /// Counts one message that [fits](Windows::fits), or several within the [room](Windows::room).
    pub(super) fn charge(&mut self, route: RouteHash, cost: u64) {
        let is_oversized = cost > self.room(route) && self.oversized < MAX_OVERSIZED;
        let window = self.routes.entry(route).or_default();
        window.outstanding += cost;
        window.is_oversized = is_oversized;
        if is_oversized {
            self.oversized += 1;
        } else {
            self.total += cost;
        }
    }

    /// Applies the credit that the peer has returned. Any excess is ignored.
    pub(super) fn credit(&mut self, route: RouteHash, bytes: u64) {
        let Some(window) = self.routes.get_mut(&route) else { return };
        let bytes = bytes.min(window.outstanding);
        window.outstanding -= bytes;
        if !window.is_oversized {
            self.total -= bytes;
        }
        if window.outstanding == 0 {
            self.oversized -= usize::from(window.is_oversized);
            self.routes.remove(&route);
        }
    }

    pub(super) fn is_idle(&self, route: RouteHash) -> bool {
        !self.routes.contains_key(&route)
    }

    /// Returns the routes that have filled their share, and so refuse a publisher that does not wait.
    pub(super) fn full_routes(&self) -> impl Iterator<Item = RouteHash> {
        let reserve = RESERVE_PER_ROUTE.min(self.max_credits / 8);
        let is_full = move |(route, window): &(&RouteHash, &Window)| {
            !window.is_oversized && window.outstanding > reserve && self.room(**route) < reserve
        };
        self.routes.iter().filter(is_full).map(|(route, _)| *route)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// Returns the number of routes with outstanding bytes.
    pub(super) fn len(&self) -> usize {
        self.routes.len()
    }

    pub(super) fn outstanding_on(&self, route: RouteHash) -> u64 {
        self.routes.get(&route).map_or(0, |window| window.outstanding)
    }

    pub(super) fn outstanding(&self) -> u64 {
        self.routes.values().map(|window| window.outstanding).sum()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let regular = self.routes.values().filter(|window| !window.is_oversized);
        let oversized = self.routes.len() - regular.clone().count();
        check.total(self.total, regular.map(|window| window.outstanding).sum(), "window bytes");
        check.total(self.oversized, oversized, "oversized messages");
        check.require(self.total <= 2 * self.max_credits, "the windows fit the pool and reserve");
        check.require(self.oversized <= MAX_OVERSIZED, "few messages are oversized");
        if check.is_at_rest() {
            check.empty(self.routes.len(), "routes with outstanding bytes");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: u64 = 2_000_000;

    /// Sends messages of 1,000 bytes until the route is full, and returns their total.
    fn fill(windows: &mut Windows, route: RouteHash) -> u64 {
        let mut sent = 0;
        while windows.fits(route, 1_000) {
            windows.charge(route, 1_000);
            sent += 1_000;
        }
        sent
    }

    #[test]
    fn each_route_gets_three_quarters_of_the_rest_and_then_the_reserve() {
        let mut windows = Windows::new(MAX);
        let shares: alloc::vec::Vec<u64> =
            (0..200).map(|route| fill(&mut windows, route)).collect();
        assert_eq!(shares[..4], [1_500_000, 375_000, 93_000, 24_000]);
        assert!(shares[4..120].iter().all(|share| *share == RESERVE_PER_ROUTE));
        assert_eq!(shares.iter().sum::<u64>(), 2 * MAX + 4 * 1_000);

        (0..200).for_each(|route| windows.credit(route, u64::MAX));
        assert!(windows.is_empty());
        assert_eq!(fill(&mut windows, 7), 1_500_000);
    }

    #[test]
    fn oversized_message_waits_for_its_route_and_takes_no_room_from_others() {
        let mut windows = Windows::new(MAX);
        windows.charge(0, 200);
        assert!(!windows.fits(0, 50 * MAX));
        windows.credit(0, 200);
        for route in 0..4 {
            assert!(windows.fits(route, 50 * MAX));
            windows.charge(route, 50 * MAX);
            assert!(!windows.fits(route, 200));
        }
        assert!(!windows.fits(4, 50 * MAX));
        assert_eq!(windows.room(4), 1_500_000);
        windows.credit(2, 50 * MAX);
        assert!(windows.fits(4, 50 * MAX));
    }
}
