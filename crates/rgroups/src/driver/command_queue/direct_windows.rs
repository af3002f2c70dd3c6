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
/// The number of routes beyond which even low windows are forgotten.
const MAX_ROUTES: usize = 8_192;

#[derive(Debug, Default)]
struct Window {
    available: u64,
    /// The admitted bytes that are still in the command queue.
    queued: u64,
    limited_by: Option<Uuid>,
    /// The [epoch](DirectWindows::epoch) of the last update.
    epoch: u64,
}

/// Why a window has not admitted a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal {
    /// The member that limits the window, if one is known.
    pub(super) limited_by: Option<Uuid>,
    /// Whether the window stays closed until the driver has updated it.
    pub(super) is_outdated: bool,
}

#[derive(Debug, Default)]
pub(crate) struct DirectWindows {
    /// The routes that were used recently. Any other has a window of `idle_size`.
    windows: BTreeMap<Route, VecMap<Dest, Window>>,
    idle_size: u64,
    /// The bytes that ROUTES may hold although their send has returned.
    max_backlog: u64,
    /// The bytes that it holds.
    backlog: u64,
    /// How often the backlog has grown beyond its limit. While it is there, a window admits messages only if
    /// it was updated in this epoch. That stops the blocked routes, and no others.
    epoch: u64,
}

impl DirectWindows {
    pub(crate) fn new(max_credits: u64) -> Self {
        let idle_size = RESERVE_PER_ROUTE.min(max_credits / 8);
        Self { idle_size, max_backlog: max_credits, ..Self::default() }
    }

    /// Takes `cost` bytes from a window. If `may_exceed` is set, a window that is not low admits a message of
    /// any size.
    #[inline]
    pub(super) fn admit(
        &mut self,
        route: &Route,
        dest: Dest,
        cost: u64,
        may_exceed: bool,
    ) -> Result<(), Refusal> {
        let Self { idle_size, epoch, .. } = *self;
        let is_backlogged = self.is_backlogged();
        self.with_window(route, dest, |window| {
            if is_backlogged && window.epoch != epoch {
                window.available = 0;
                window.epoch = epoch;
                return Err(Refusal { limited_by: window.limited_by, is_outdated: true });
            }
            let fits = cost <= window.available || may_exceed && window.available >= idle_size;
            if !fits {
                return Err(Refusal { limited_by: window.limited_by, is_outdated: false });
            }
            window.charge(cost);
            Ok(())
        })
    }

    fn is_backlogged(&self) -> bool {
        self.backlog > self.max_backlog
    }

    pub(crate) fn contains(&self, route: &Route, dest: Dest) -> bool {
        self.windows.get(route).is_some_and(|windows| windows.contains_key(&dest))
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
        let Self { idle_size, epoch, max_backlog, .. } = *self;
        // A topic without subscribers has no limit, but may get one before the next update.
        let limit = MAX_WINDOW.min(max_backlog / 4 * 3);
        self.with_window(route, dest, |window| {
            window.epoch = epoch;
            window.available = capacity.bytes.min(limit).saturating_sub(window.queued);
            window.limited_by = capacity.limited_by;
            window.available < idle_size
        })
    }

    pub(crate) fn set_backlog(&mut self, bytes: u64) {
        if bytes > self.max_backlog.max(self.backlog) {
            self.epoch += 1;
        }
        self.backlog = bytes;
    }

    /// Forgets the windows that behave like that of an idle route, or all unused ones if there are too many.
    pub(crate) fn forget_idle(&mut self) {
        let has_too_many = self.windows.len() > MAX_ROUTES;
        let is_backlogged = self.is_backlogged();
        self.windows.retain(|_, windows| {
            windows.retain(|_, window| {
                let differs = is_backlogged || window.available < self.idle_size;
                window.queued > 0 || differs && !has_too_many
            });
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
