//! Keeps the [windows](crate::driver::command_queue::DirectWindows) of direct routes up to date.

use crate::driver::command_queue::{CommandQueue, Dest};
use rgroups_core::node::Node;
use rgroups_core::wire::route::{Route, RouteFrame};
use rgroups_core::{Query, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// Up to this many low windows are published in every turn in which credit has arrived.
const FEW_ROUTES: usize = 8;
/// The time that each further one adds to the interval between two such updates. It bounds their share of
/// the driver's time, however many routes are blocked.
const INTERVAL_PER_ROUTE: Duration = Duration::from_micros(100);

/// The direct routes whose window must be published again.
#[derive(Debug, Default)]
pub(super) struct DirectRoutes {
    /// The routes that were used in this turn.
    used: BTreeSet<(Route, Dest)>,
    /// The routes whose window is low. They are published after credit has arrived.
    low: BTreeSet<(Route, Dest)>,
    /// The value of [`Node::grants_received`] when they last were.
    grants: u64,
    /// The earliest time at which they are published again.
    next_update: Time,
    /// Whether ROUTES held accepted messages at the last update.
    has_backlog: bool,
}

impl DirectRoutes {
    /// Records that `payload`, which is a route frame, is passed to the stack.
    pub(super) fn note_sent(&mut self, payload: &[u8], dest: Dest) {
        if let Some(frame) = RouteFrame::read(payload) {
            self.note_used(frame.route.to_vec().into(), dest);
        }
    }

    pub(super) fn note_used(&mut self, route: Route, dest: Dest) {
        self.used.insert((route, dest));
    }

    /// Returns when the low windows are due, if any may have grown.
    #[inline]
    pub(super) fn deadline(&self, node: &Node) -> Option<Time> {
        let awaits_credit = !self.low.is_empty() || self.has_backlog;
        (awaits_credit && self.grants != node.grants_received()).then_some(self.next_update)
    }

    #[inline]
    pub(super) fn publish(&mut self, now: Time, node: &Node, commands: &CommandQueue) {
        if self.deadline(node).is_some_and(|at| at <= now) {
            self.grants = node.grants_received();
            self.used.append(&mut self.low);
            self.publish_used(node, commands);
            let further_routes = self.low.len().saturating_sub(FEW_ROUTES) as u32;
            self.next_update = now + INTERVAL_PER_ROUTE * further_routes;
        } else if !self.used.is_empty() {
            self.publish_used(node, commands);
        }
    }

    #[inline(never)]
    fn publish_used(&mut self, node: &Node, commands: &CommandQueue) {
        let stack = node.stack();
        let mut capacities = Vec::with_capacity(self.used.len());
        while let Some((route, dest)) = self.used.pop_first() {
            let capacity = stack.ask(|reply| Query::DirectCapacity(route.clone(), dest, reply));
            capacities.push((route, dest, capacity.unwrap_or_default()));
        }
        let backlog = stack.ask(|reply| Query::DirectBacklog(reply)).unwrap_or(0);
        self.has_backlog = backlog > 0;
        commands.with_direct_windows(|windows| {
            windows.set_backlog(backlog);
            for (route, dest, capacity) in capacities {
                if windows.update(&route, dest, capacity) {
                    self.low.insert((route, dest));
                }
            }
        });
    }

    /// Forgets the windows that are no longer needed.
    pub(super) fn forget_idle(&mut self, commands: &CommandQueue) {
        commands.with_direct_windows(|windows| {
            windows.forget_idle();
            self.low.retain(|(route, dest)| windows.contains(route, *dest));
        });
    }
}
