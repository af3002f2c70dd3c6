//! The bytes that each direct route may queue without waiting for the stack (docs/internals/routing.md).
//!
//! These windows only spare a sender the round trip to the driver. They may be out of date, so ROUTES
//! checks each message again, and holds it if necessary.

use super::Dest;
use rgroups_core::protocols::routes::RESERVE_PER_ROUTE;
use rgroups_core::stack::query::{DirectCapacity, DirectRoom};
use rgroups_core::wire::route::Route;
use rgroups_core::{Uuid, VecMap};
use std::collections::BTreeMap;

/// The most that a sender who can wait queues before the driver has looked at its route again, in bytes.
const MAX_UNCHECKED: u64 = 512_000;
/// The number of routes beyond which even the windows in use are forgotten.
const MAX_ROUTES: usize = 8_192;

#[derive(Clone, Copy, Debug)]
struct Window {
    capacity: DirectCapacity,
    /// Whether the stack has reported `capacity` for this route.
    is_reported: bool,
    /// The admitted bytes that `capacity` does not reflect.
    spent: u64,
    /// The admitted bytes that are still in the command queue.
    queued: u64,
    /// The [epoch](DirectWindows::epoch) of `capacity`.
    epoch: u64,
}

/// The sizes that follow from `max_credits`, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Sizes {
    /// The part of the reserve that each route has.
    least: u64,
    /// The window of a lone route.
    full: u64,
}

#[derive(Debug, Default)]
pub(crate) struct DirectWindows {
    /// The routes that were used recently. Any other is taken to be idle.
    windows: BTreeMap<Route, VecMap<Dest, Window>>,
    sizes: Sizes,
    /// The room of all routes, while ROUTES holds too many accepted messages to take any route for idle.
    room: Option<Box<dyn DirectRoom>>,
    /// How often `room` has been set. It replaces the capacities of earlier epochs.
    epoch: u64,
}

impl DirectWindows {
    pub(crate) fn new(max_credits: u64) -> Self {
        let least = RESERVE_PER_ROUTE.min(max_credits / 8);
        Self { sizes: Sizes { least, full: max_credits / 4 * 3 }, ..Self::default() }
    }

    /// Takes `cost` bytes from a window. The error has the member that limits the window, if one is known.
    #[inline]
    pub(super) fn admit(
        &mut self,
        route: &Route,
        dest: Dest,
        cost: u64,
        can_wait: bool,
    ) -> Result<(), Option<Uuid>> {
        let Self { sizes, epoch, ref room, ref mut windows } = *self;
        with_window(windows, route, dest, |stored| {
            // A refusal changes nothing, because only the driver can reopen a window.
            let mut window = *stored;
            if let Some(room) = room
                && window.epoch != epoch
            {
                window.set(room.capacity(route, dest), false, epoch);
            }
            let fits = if can_wait {
                cost <= window.unchecked_bytes(sizes)
            } else {
                // A larger message might never fit, so it needs only a window that is not low.
                let burst = window.burst_bytes(sizes, room.is_some());
                cost <= burst
                    || burst >= sizes.least
                        && room.as_ref().is_none_or(|room| room.fits(route, dest, cost))
            };
            if !fits {
                return Err(window.capacity.limited_by);
            }
            window.charge(cost);
            *stored = window;
            Ok(())
        })
    }

    pub(crate) fn contains(&self, route: &Route, dest: Dest) -> bool {
        self.windows.get(route).is_some_and(|windows| windows.contains_key(&dest))
    }

    /// Counts a message, whether or not it fits.
    pub(super) fn exceed(&mut self, route: &Route, dest: Dest, cost: u64) {
        with_window(&mut self.windows, route, dest, |window| window.charge(cost));
    }

    /// Records that the driver has taken `cost` bytes of the route with this key.
    pub(super) fn submitted(&mut self, key: &[u8], dest: Dest, cost: u64) {
        if let Some(window) = self.windows.get_mut(key).and_then(|windows| windows.get_mut(&dest)) {
            window.queued -= cost;
        }
    }

    /// Sets a window from its capacity in the stack. Returns whether it [awaits credit](Window::awaits_credit).
    pub(crate) fn update(&mut self, route: &Route, dest: Dest, capacity: DirectCapacity) -> bool {
        let Self { sizes, epoch, .. } = *self;
        with_window(&mut self.windows, route, dest, |window| {
            window.set(capacity, true, epoch);
            window.awaits_credit(sizes)
        })
    }

    /// Replaces the room of all routes, and returns the previous one.
    pub(crate) fn set_room(
        &mut self,
        room: Option<Box<dyn DirectRoom>>,
    ) -> Option<Box<dyn DirectRoom>> {
        self.epoch += 1;
        std::mem::replace(&mut self.room, room)
    }

    /// Forgets the windows that behave like that of an idle route, or all unused ones if there are too many.
    pub(crate) fn forget_idle(&mut self) {
        let has_too_many = self.windows.len() > MAX_ROUTES;
        self.windows.retain(|_, windows| {
            windows.retain(|_, window| {
                window.queued > 0 || window.awaits_credit(self.sizes) && !has_too_many
            });
            !windows.is_empty()
        });
    }
}

#[inline]
fn with_window<R>(
    all: &mut BTreeMap<Route, VecMap<Dest, Window>>,
    route: &Route,
    dest: Dest,
    change: impl FnOnce(&mut Window) -> R,
) -> R {
    let windows = match all.get_mut(route) {
        Some(windows) => windows,
        None => all.entry(route.clone()).or_default(),
    };
    change(windows.entry(dest).or_insert(Window::IDLE))
}

impl Window {
    const IDLE: Self = Self {
        capacity: DirectCapacity::UNLIMITED,
        is_reported: false,
        spent: 0,
        queued: 0,
        epoch: 0,
    };

    fn set(&mut self, capacity: DirectCapacity, is_reported: bool, epoch: u64) {
        *self = Self { capacity, is_reported, spent: self.queued, queued: self.queued, epoch };
    }

    fn charge(&mut self, cost: u64) {
        self.spent += cost;
        self.queued += cost;
    }

    /// Returns the bytes that a sender who can wait may queue. It asks the stack for the rest.
    fn unchecked_bytes(&self, sizes: Sizes) -> u64 {
        // A topic without subscribers has no limit, but may get one before the next update.
        let limit = if self.is_reported { MAX_UNCHECKED.min(sizes.full) } else { sizes.least };
        self.capacity.bytes.min(limit).saturating_sub(self.spent)
    }

    /// Returns the bytes that a sender who cannot wait may queue.
    ///
    /// Unless `is_backlogged`, the share of other routes is ignored while this one has some room. They may
    /// have returned it, which does not update this window.
    fn burst_bytes(&self, sizes: Sizes, is_backlogged: bool) -> u64 {
        let reported = self.capacity.bytes.min(sizes.full);
        let limit = if is_backlogged || reported < sizes.least {
            reported
        } else if self.is_busy(sizes) {
            reported.max(sizes.full.saturating_sub(self.capacity.outstanding))
        } else {
            sizes.full
        };
        limit.saturating_sub(self.spent)
    }

    /// Returns whether the route has too much outstanding to be taken for idle.
    fn is_busy(&self, sizes: Sizes) -> bool {
        self.capacity.outstanding > sizes.full / 8
    }

    /// Returns whether the driver must update the window when credit arrives.
    fn awaits_credit(&self, sizes: Sizes) -> bool {
        self.unchecked_bytes(sizes) < sizes.least || self.is_busy(sizes)
    }
}
