//! Keeps the [windows](crate::driver::command_queue::DirectWindows) of direct routes up to date.

use crate::driver::command_queue::{CommandQueue, Dest};
use rgroups_core::node::Node;
use rgroups_core::wire::route::{Route, RouteFrame};
use rgroups_core::{Query, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// Up to this many waiting windows are published in every turn in which credit has arrived.
const FEW_ROUTES: usize = 8;
/// The time that each further one adds to the interval between two such updates. It bounds their share of
/// the driver's time, however many routes are blocked.
const INTERVAL_PER_ROUTE: Duration = Duration::from_micros(100);
/// The time that each entry of a copy of all windows adds to it.
const INTERVAL_PER_ENTRY: Duration = Duration::from_nanos(200);

/// The direct routes whose window must be published again.
#[derive(Debug, Default)]
pub(super) struct DirectRoutes {
    /// The routes that were used in this turn.
    used: BTreeSet<(Route, Dest)>,
    /// The routes whose window awaits credit. They are published after some has arrived.
    waiting: BTreeSet<(Route, Dest)>,
    /// The value of [`Node::grants_received`] when they last were.
    grants: u64,
    /// The earliest time at which they are published again.
    next_update: Time,
    /// The accepted bytes that ROUTES held at the last update.
    backlog: u64,
    /// The backlog beyond which the senders get a copy of all windows.
    max_backlog: u64,
    /// The number of entries of that copy.
    copied_entries: usize,
}

impl DirectRoutes {
    pub(super) fn new(max_credits: u64) -> Self {
        Self { max_backlog: max_credits, ..Self::default() }
    }

    /// Records that `payload`, which is a route frame, is passed to the stack.
    pub(super) fn note_sent(&mut self, payload: &[u8], dest: Dest) {
        if let Some(frame) = RouteFrame::read(payload) {
            self.used.insert((frame.route.to_vec().into(), dest));
        }
    }

    /// Returns when the waiting windows are due, if any may have grown.
    #[inline]
    pub(super) fn deadline(&self, node: &Node) -> Option<Time> {
        let awaits_credit = !self.waiting.is_empty() || self.backlog > 0;
        (awaits_credit && self.grants != node.grants_received()).then_some(self.next_update)
    }

    #[inline]
    pub(super) fn publish(&mut self, now: Time, node: &Node, commands: &CommandQueue) {
        if self.deadline(node).is_some_and(|at| at <= now) {
            self.grants = node.grants_received();
            self.used.append(&mut self.waiting);
            self.publish_used(node, commands, true);
            let further_routes = self.waiting.len().saturating_sub(FEW_ROUTES) as u32;
            self.next_update = now
                + INTERVAL_PER_ROUTE * further_routes
                + INTERVAL_PER_ENTRY * self.copied_entries as u32;
        } else if !self.used.is_empty() {
            self.publish_used(node, commands, false);
        }
    }

    #[inline(never)]
    fn publish_used(&mut self, node: &Node, commands: &CommandQueue, has_credit: bool) {
        self.publish_room(node, commands, has_credit);
        let stack = node.stack();
        let mut capacities = Vec::with_capacity(self.used.len());
        while let Some((route, dest)) = self.used.pop_first() {
            let capacity = stack.ask(|reply| Query::DirectCapacity(route.clone(), dest, reply));
            capacities.push((route, dest, capacity.unwrap_or_default()));
        }
        commands.with_direct_windows(|windows| {
            for (route, dest, capacity) in capacities {
                if windows.update(&route, dest, capacity) {
                    self.waiting.insert((route, dest));
                }
            }
        });
    }

    /// Keeps the copy of all windows up to date while the backlog exceeds its limit.
    fn publish_room(&mut self, node: &Node, commands: &CommandQueue, has_credit: bool) {
        let backlog = node.stack().ask(|reply| Query::DirectBacklog(reply)).unwrap_or(0);
        let previous = std::mem::replace(&mut self.backlog, backlog);
        let room = if backlog > self.max_backlog && (has_credit || backlog > previous) {
            node.stack().ask(|reply| Query::DirectRoom(reply))
        } else if backlog <= self.max_backlog && previous > self.max_backlog {
            None
        } else {
            return;
        };
        self.copied_entries = room.as_ref().map_or(0, |room| room.entries());
        // The previous copy is freed outside the lock.
        drop(commands.with_direct_windows(|windows| windows.set_room(room)));
    }

    /// Forgets the windows that are no longer needed.
    pub(super) fn forget_idle(&mut self, commands: &CommandQueue) {
        commands.with_direct_windows(|windows| {
            windows.forget_idle();
            self.waiting.retain(|(route, dest)| windows.contains(route, *dest));
        });
    }
}
