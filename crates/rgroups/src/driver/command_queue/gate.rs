//! Holds back the sends whose route is full or paused, so that they do not block the queue that all
//! routes share. ROUTES has the windows of direct messages, so only a pause holds those back here.

use super::route_windows::{Dest, RouteWindows};
use super::{Effort, Request};
use crate::driver::app_tasks::task_id::TaskId;
use crate::driver::delivery::Inbox;
#[cfg(feature = "testing")]
use rgroups_core::stack::invariants::Scope;
use rgroups_core::wire::route::{Route, RouteKind};
use rgroups_core::{OpId, OpResult, Time, Uuid};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The route and the destinations of an operation that sends.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    pub(crate) route: Route,
    pub(crate) dest: Dest,
    /// The further destinations of an operation that is sent as several unicasts. It waits only
    /// while all are blocked, because it may need only some responses.
    pub(crate) others: Vec<Uuid>,
    pub(crate) cost: u64,
    /// Whether the operation ends when its message is accepted, so that the reserve can end it.
    pub(crate) is_one_way: bool,
    /// Whether the message is only counted, and never waits at the gate.
    pub(crate) skips_gate: bool,
    /// Whether the message travels through ROUTES.
    pub(crate) is_direct: bool,
}

impl Path {
    /// Returns the path of an operation that awaits responses, and passes the route windows.
    pub(crate) fn new(route: Route, dest: Dest, cost: u64) -> Self {
        Self {
            route,
            dest,
            others: Vec::new(),
            cost,
            is_one_way: false,
            skips_gate: false,
            is_direct: false,
        }
    }

    /// Returns the path of an operation that awaits responses from `to`, or from all members.
    pub(crate) fn awaited(route: Route, to: Option<&[Uuid]>, cost: u64) -> Option<Self> {
        let mut path = Self::new(route, None, cost);
        if let Some(to) = to {
            let (first, others) = to.split_first()?;
            path.dest = Some(*first);
            path.others = others.to_vec();
        }
        Some(path)
    }

    pub(crate) fn dests(&self) -> impl Iterator<Item = Dest> {
        std::iter::once(self.dest).chain(self.others.iter().copied().map(Some))
    }
}

/// An operation that waits at the gate.
#[derive(Debug)]
pub(crate) struct Parked {
    pub(crate) request: Request,
    pub(crate) path: Path,
    pub(crate) task: TaskId,
    pub(crate) deadline: Option<Time>,
    /// When the driver first saw the operation.
    pub(crate) since: Option<Time>,
    pub(crate) is_reported: bool,
}

impl Parked {
    /// Ends the operation without submitting it.
    pub(crate) fn resolve(self, result: OpResult) {
        if let Request::Operation { reply, .. } = self.request {
            let _ = reply.send(result);
        }
    }
}

/// The *reply reserve*: memory at the sender for the messages that readers in a cycle send without
/// credit.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    /// The readers that may use it.
    pub(crate) readers: Vec<Arc<Inbox>>,
    /// The unused bytes. The last message may exceed them.
    pub(crate) free: u64,
    /// Whether it was used since the driver last looked.
    pub(crate) was_used: bool,
}

impl Reserve {
    /// Returns whether `task` handles a message of one of the readers. A
    /// [multiplexed](Inbox::concurrent_send) task must ask the driver for each send.
    pub(super) fn serves(&self, task: TaskId) -> bool {
        self.readers.iter().any(|inbox| {
            inbox.task() == task && inbox.is_handling() && inbox.concurrent_send().is_none()
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Gate {
    pub(crate) windows: RouteWindows,
    /// The members that have paused each route.
    pub(crate) paused: BTreeMap<Route, Vec<Uuid>>,
    /// The non-empty queues of waiting operations.
    pub(crate) parked: BTreeMap<(Route, Dest), BTreeMap<OpId, Parked>>,
    pub(crate) reserve: Reserve,
}

impl Gate {
    /// Returns whether a new message may pass.
    #[inline]
    pub(super) fn is_open(&mut self, route: &Route, dest: Dest, cost: u64) -> bool {
        if self.parked.is_empty() && self.paused.is_empty() && route.is(RouteKind::Raw) {
            return true;
        }
        let is_first = self.parked.is_empty() || !self.parked.contains_key(&(route.clone(), dest));
        is_first && self.has_room(route, dest, cost)
    }

    /// Returns whether a new direct message must wait.
    #[inline]
    pub(super) fn holds_direct(&self, route: &Route, dest: Dest) -> bool {
        !self.parked.is_empty() && self.parked.contains_key(&(route.clone(), dest))
            || !self.paused.is_empty() && self.paused_by(route, dest).next().is_some()
    }

    /// Returns whether a new operation may pass.
    pub(super) fn is_open_for(&mut self, path: &Path) -> bool {
        if path.is_direct {
            return path.dests().any(|dest| !self.holds_direct(&path.route, dest));
        }
        path.dests().any(|dest| self.is_open(&path.route, dest, path.cost))
    }

    /// Counts an operation that passes.
    pub(super) fn spend_for(&mut self, path: &Path) {
        if !path.is_direct {
            path.dests().for_each(|dest| self.spend(&path.route, dest, path.cost));
        }
    }

    #[inline]
    fn has_room(&mut self, route: &Route, dest: Dest, cost: u64) -> bool {
        if !self.paused.is_empty() && self.paused_by(route, dest).next().is_some() {
            return false;
        }
        route.is(RouteKind::Raw) || self.windows.has_room(route, dest, cost)
    }

    fn paused_by(&self, route: &Route, dest: Dest) -> impl Iterator<Item = Uuid> {
        let covering = self.paused.iter().filter(|(paused, _)| paused.covers(route));
        let members = covering.flat_map(|(_, members)| members).copied();
        members.filter(move |member| dest.is_none_or(|dest| dest == *member))
    }

    /// Counts a message that passes.
    #[inline]
    pub(super) fn spend(&mut self, route: &Route, dest: Dest, cost: u64) {
        if !route.is(RouteKind::Raw) {
            self.windows.spend(route, dest, cost);
        }
    }

    /// Returns the members because of which a message must wait.
    pub(crate) fn blockers(&self, route: &Route, dest: Dest, mut cost: u64) -> Vec<Uuid> {
        let queue = self.parked.get(&(route.clone(), dest));
        if let Some(first) = queue.and_then(|queue| queue.values().next()) {
            cost = first.path.cost;
        }
        let mut members = self.windows.blockers(route, dest, cost);
        members.extend(self.paused_by(route, dest));
        members.sort_unstable();
        members.dedup();
        members
    }

    /// Returns whether a message without credit is accepted into the reply reserve.
    pub(super) fn take_from_reserve(&mut self, dest: Dest, cost: u64, effort: Effort) -> bool {
        let is_entitled = match effort {
            Effort::Send => self.reserve.free > 0 && self.reserve.serves(TaskId::current()),
            Effort::Try => false,
            Effort::Reserve => true,
        };
        // The stack must refuse a message to a non-member.
        if !is_entitled || dest.is_some_and(|member| !self.windows.members.contains(&member)) {
            return false;
        }
        self.reserve.free = self.reserve.free.saturating_sub(cost);
        self.reserve.was_used = true;
        true
    }

    pub(super) fn park(&mut self, op: OpId, parked: Parked) {
        let key = (parked.path.route.clone(), parked.path.dest);
        self.parked.entry(key).or_default().insert(op, parked);
    }

    /// Removes the operation `op`, if it waits here.
    pub(crate) fn remove(&mut self, op: OpId) -> Option<Parked> {
        let parked = self.parked.values_mut().find_map(|queue| queue.remove(&op))?;
        self.parked.retain(|_, queue| !queue.is_empty());
        Some(parked)
    }

    /// Removes, counts and returns the operations that may pass now.
    pub(super) fn release(&mut self) -> Vec<Request> {
        let mut released = Vec::new();
        let mut queues = std::mem::take(&mut self.parked);
        queues.retain(|_, queue| {
            while let Some(first) = queue.first_entry() {
                let path = &first.get().path;
                if !self.is_open_for(path) {
                    return true;
                }
                self.spend_for(path);
                released.push(first.remove().request);
            }
            false
        });
        self.parked = queues;
        released
    }

    /// Panics if an operation waits without a reason, or a route window is inconsistent.
    #[cfg(feature = "testing")]
    pub(super) fn check_invariants(&self, scope: Scope) {
        self.windows.check_invariants();
        for ((route, dest), queue) in &self.parked {
            assert!(!queue.is_empty(), "an empty queue closes the gate for {route}");
            assert!(
                !self.blockers(route, *dest, 0).is_empty(),
                "a send on {route} waits for nobody"
            );
        }
        if scope == Scope::AtRest {
            assert!(self.parked.is_empty(), "sends wait at rest: {:?}", self.parked.keys());
            assert!(self.paused.is_empty(), "routes are paused at rest: {:?}", self.paused);
            assert!(self.reserve.readers.is_empty(), "the reply reserve is in use at rest");
        }
    }
}
