//! The bytes that each direct route may queue without waiting for the stack (docs/internals/routing.md).
//!
//! These windows only spare a sender the round trip to the driver. They may be out of date, so ROUTES
//! checks each message again, and holds it if necessary.

use super::Dest;
use rgroups_core::protocols::routes::RESERVE_PER_ROUTE;
use rgroups_core::stack::query::DirectCapacity;
use rgroups_core::wire::route::Route;
use rgroups_core::{Uuid, VecMap};
use std::collections::BTreeMap;

/// The most that a window admits before the driver has looked at its route again, in bytes.
const MAX_WINDOW: u64 = 512_000;

#[derive(Debug, Default)]
struct Window {
    available: u64,
    /// The admitted bytes that are still in the command queue.
    queued: u64,
    limited_by: Option<Uuid>,
}

#[derive(Debug, Default)]
pub(crate) struct DirectWindows {
    /// The routes that were used recently. Any other has a window of `idle_size`.
    windows: BTreeMap<Route, VecMap<Dest, Window>>,
    idle_size: u64,
    /// The bytes that ROUTES may hold although their send has returned.
    max_backlog: u64,
    /// Whether it holds more, so that every send must ask it.
    is_backlogged: bool,
}

impl DirectWindows {
    pub(crate) fn new(max_credits: u64) -> Self {
        let idle_size = RESERVE_PER_ROUTE.min(max_credits / 8);
        Self { idle_size, max_backlog: max_credits, ..Self::default() }
    }

    /// Takes `cost` bytes from a window. If `may_exceed` is set, a window that is not low admits a message of
    /// any size. The error has the member that limits the window, if one is known.
    #[inline]
    pub(super) fn admit(
        &mut self,
        route: &Route,
        dest: Dest,
        cost: u64,
        may_exceed: bool,
    ) -> Result<(), Option<Uuid>> {
        let Self { idle_size, is_backlogged, .. } = *self;
        self.with_window(route, dest, |window| {
            let fits = cost <= window.available || may_exceed && window.available >= idle_size;
            if is_backlogged || !fits {
                return Err(window.limited_by);
            }
            window.charge(cost);
            Ok(())
        })
    }

    /// Counts a message, whether or not it fits.
    pub(super) fn exceed(&mut self, route: &Route, dest: Dest, cost: u64) {
        self.with_window(route, dest, |window| window.charge(cost));
    }

    #[inline]
    fn with_window<R>(
        &mut self,
        route: &Route,
        dest: Dest,
        change: impl FnOnce(&mut Window) -> R,
    ) -> R {
        let windows = match self.windows.get_mut(route) {
            Some(windows) => windows,
            None => self.windows.entry(route.clone()).or_default(),
        };
        let idle = || Window { available: self.idle_size, ..Window::default() };
        change(windows.entry(dest).or_insert_with(idle))
    }

    /// Records that the driver has taken `cost` bytes of the route with this key.
    pub(super) fn submitted(&mut self, key: &[u8], dest: Dest, cost: u64) {
        if let Some(window) = self.windows.get_mut(key).and_then(|windows| windows.get_mut(&dest)) {
            window.queued -= cost;
        }
    }

    /// Sets a window from its capacity in the stack. Returns whether it is *low*: smaller than that of an
    /// idle route.
    pub(crate) fn update(&mut self, route: &Route, dest: Dest, capacity: DirectCapacity) -> bool {
        let idle_size = self.idle_size;
        self.with_window(route, dest, |window| {
            window.available = capacity.bytes.min(MAX_WINDOW).saturating_sub(window.queued);
            window.limited_by = capacity.limited_by;
            window.available < idle_size
        })
    }

    pub(crate) fn set_backlog(&mut self, bytes: u64) {
        self.is_backlogged = bytes > self.max_backlog;
    }

    /// Forgets the windows that are neither in use nor low.
    pub(crate) fn forget_idle(&mut self) {
        self.windows.retain(|_, windows| {
            windows.retain(|_, window| window.queued > 0 || window.available < self.idle_size);
            !windows.is_empty()
        });
    }
}

impl Window {
    fn charge(&mut self, cost: u64) {
        self.available = self.available.saturating_sub(cost);
        self.queued += cost;
    }
}
