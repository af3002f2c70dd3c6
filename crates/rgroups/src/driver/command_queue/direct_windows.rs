//! The bytes that each direct route may queue without waiting for the stack (docs/internals/routing.md).
//!
//! These windows only spare a publisher the round trip to the driver. They may be out of date, so ROUTES
//! checks each message again, and holds it if necessary.

use rgroups_core::protocols::routes::RESERVE_PER_ROUTE;
use rgroups_core::wire::route::Route;
use std::collections::BTreeMap;

/// The most that a window admits before the driver has looked at its route again, in bytes.
const MAX_WINDOW: u64 = 512_000;

#[derive(Debug, Default)]
struct Window {
    available: u64,
    /// The admitted bytes that are still in the command queue.
    queued: u64,
}

#[derive(Debug, Default)]
pub(crate) struct DirectWindows {
    /// The routes that were used recently. Any other has a window of `idle_size`.
    windows: BTreeMap<Route, Window>,
    idle_size: u64,
    /// The bytes that ROUTES may hold although their publish has returned.
    max_backlog: u64,
    /// Whether it holds more, so that every publish must ask it.
    is_backlogged: bool,
}

impl DirectWindows {
    pub(crate) fn new(max_credits: u64) -> Self {
        let idle_size = RESERVE_PER_ROUTE.min(max_credits / 8);
        Self { idle_size, max_backlog: max_credits, ..Self::default() }
    }

    /// Takes `cost` bytes from the window of `route`. If `may_exceed` is set, a window that is not low
    /// admits a message of any size.
    #[inline]
    pub(super) fn admit(&mut self, route: &Route, cost: u64, may_exceed: bool) -> bool {
        if self.is_backlogged {
            return false;
        }
        let window = match self.windows.get_mut(route) {
            Some(window) => window,
            None => {
                let idle = Window { available: self.idle_size, queued: 0 };
                self.windows.entry(route.clone()).or_insert(idle)
            }
        };
        if cost > window.available && !(may_exceed && window.available >= self.idle_size) {
            return false;
        }
        window.available = window.available.saturating_sub(cost);
        window.queued += cost;
        true
    }

    /// Records that the driver has taken `cost` bytes of the route with this key.
    pub(super) fn submitted(&mut self, key: &[u8], cost: u64) {
        if let Some(window) = self.windows.get_mut(key) {
            window.queued -= cost;
        }
    }

    /// Sets the window of `route` from its capacity in the stack. Returns whether it is *low*: smaller
    /// than that of an idle route.
    pub(crate) fn update(&mut self, route: &Route, capacity: u64) -> bool {
        let window = self.windows.entry(route.clone()).or_default();
        window.available = capacity.min(MAX_WINDOW).saturating_sub(window.queued);
        window.available < self.idle_size
    }

    pub(crate) fn set_backlog(&mut self, bytes: u64) {
        self.is_backlogged = bytes > self.max_backlog;
    }

    /// Forgets the windows that are neither in use nor low.
    pub(crate) fn forget_idle(&mut self) {
        self.windows.retain(|_, window| window.queued > 0 || window.available < self.idle_size);
    }
}
