//! The wait-for graph of a group: which readers cannot send until other readers read on.

use rgroups_core::wire::route::{BlockedReader, Route, WaitStatus};
use rgroups_core::{Uuid, VecMap};
use std::collections::{BTreeMap, VecDeque};

/// A member, and the index of a reader in its status.
pub(super) type Node = (Uuid, usize);

/// The latest non-empty status of each member, including this one.
#[derive(Debug, Default)]
pub(super) struct WaitGraph(pub(super) VecMap<Uuid, WaitStatus>);

/// The edges that a search follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Edges {
    /// A paused route waits for the reserve to drain, and so for any reader that holds its member's credit.
    All,
    WithoutPauses,
}

impl WaitGraph {
    pub(super) fn set(&mut self, member: Uuid, status: WaitStatus) {
        if status == WaitStatus::default() {
            self.0.remove(&member);
        } else {
            self.0.insert(member, status);
        }
    }

    pub(super) fn reader(&self, (member, index): Node) -> &BlockedReader {
        &self.0[&member].readers[index]
    }

    /// Returns the members that have paused each route.
    pub(super) fn paused(&self) -> BTreeMap<Route, Vec<Uuid>> {
        let mut paused = BTreeMap::<Route, Vec<Uuid>>::new();
        for (member, status) in &self.0 {
            for route in &status.paused {
                paused.entry(route.clone()).or_default().push(*member);
            }
        }
        paused
    }

    /// Returns a shortest cycle through `start`, beginning with it.
    pub(super) fn cycle(&self, start: Node, edges: Edges) -> Option<Vec<Node>> {
        let mut reached_from = VecMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            for next in self.successors(node, edges) {
                if next == start {
                    let back = std::iter::successors(Some(node), |n| reached_from.get(n).copied());
                    let mut cycle: Vec<Node> = back.collect();
                    cycle.reverse();
                    return Some(cycle);
                }
                reached_from.entry(next).or_insert_with(|| {
                    queue.push_back(next);
                    node
                });
            }
        }
        None
    }

    fn successors(&self, node: Node, edges: Edges) -> Vec<Node> {
        let reader = self.reader(node);
        let route = reader.waits_on.as_ref();
        let mut successors = Vec::new();
        for (&member, status) in self.0.iter().filter(|(m, _)| reader.waits_for.contains(m)) {
            successors.extend(self.holders(member, node.0, route));
            let is_paused = |route| status.paused.iter().any(|paused| paused.covers(route));
            if edges == Edges::All && route.is_some_and(is_paused) {
                successors.extend(self.0.keys().flat_map(|at| self.holders(*at, member, None)));
            }
        }
        successors
    }

    /// Returns the blocked readers at `member` that hold the window of `sender` on `route`, or its
    /// credit if that is `None`.
    fn holders(
        &self,
        member: Uuid,
        sender: Uuid,
        route: Option<&Route>,
    ) -> impl Iterator<Item = Node> {
        let status = &self.0[&member];
        let is_starved = status.starved.contains(&sender);
        let holds = move |reader: &BlockedReader| {
            route.map_or(is_starved, |route| reader.route.covers(route))
                && reader.senders.contains(&sender)
        };
        let readers = status.readers.iter().enumerate();
        readers.filter(move |(_, reader)| holds(reader)).map(move |(index, _)| (member, index))
    }
}
