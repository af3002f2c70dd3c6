//! Keeps the [windows](crate::driver::command_queue::DirectWindows) of direct routes up to date.

use crate::driver::command_queue::{CommandQueue, Dest};
use rgroups_core::Query;
use rgroups_core::node::Node;
use rgroups_core::wire::route::{Route, RouteFrame};
use std::collections::BTreeSet;

/// The direct routes whose window must be published again.
#[derive(Debug, Default)]
pub(super) struct DirectRoutes {
    /// The routes that have sent in this turn.
    used: BTreeSet<(Route, Dest)>,
    /// The routes whose window is low. They are published whenever credit has arrived.
    low: BTreeSet<(Route, Dest)>,
    /// The value of [`Node::grants_received`] when they last were.
    grants: u64,
    /// Whether ROUTES held accepted messages then.
    has_backlog: bool,
}

impl DirectRoutes {
    /// Records that `payload`, which is a route frame, is passed to the stack.
    pub(super) fn note_sent(&mut self, payload: &[u8], dest: Dest) {
        if let Some(frame) = RouteFrame::read(payload) {
            self.used.insert((frame.route.to_vec().into(), dest));
        }
    }

    #[inline]
    pub(super) fn publish(&mut self, node: &Node, commands: &CommandQueue) {
        let may_have_room =
            (!self.low.is_empty() || self.has_backlog) && self.grants != node.grants_received();
        if may_have_room {
            self.grants = node.grants_received();
            self.used.append(&mut self.low);
        }
        if may_have_room || !self.used.is_empty() {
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
}
