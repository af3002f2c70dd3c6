//! Finds this member's readers whose tasks wait for flow control.

use crate::driver::app_tasks::task_id::TaskId;
use crate::driver::command_queue::Dest;
use crate::driver::delivery::{Inbox, Source};
use rgroups_core::node::Node;
use rgroups_core::stack::size::TOTAL_ORDER_OVERHEAD;
use rgroups_core::wire::route::{BlockedReader, Route, WaitStatus};
use rgroups_core::{OpId, Pool, Query, Uuid, VecMap};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Blocked readers starve a sender if they hold one part in this many of its unconsumed messages.
const SUBSTANTIAL: u64 = 8;

/// The operations of one task that wait for the same thing.
#[derive(Debug, Default)]
pub(super) struct Wait {
    /// The members that block them. Empty if flow control does not.
    pub(super) by: Vec<Uuid>,
    /// Those that end when their message is accepted.
    pub(super) one_way: Vec<OpId>,
    /// Whether some wait for a response.
    pub(super) has_awaited: bool,
    /// Whether they wait at the gate, rather than in the stack.
    pub(super) is_at_gate: bool,
    /// Whether they wait in ROUTES, which grants no overdraft.
    pub(super) is_in_routes: bool,
}

impl Wait {
    pub(super) fn add(&mut self, op: OpId, is_one_way: bool) {
        if is_one_way {
            self.one_way.push(op);
        } else {
            self.has_awaited = true;
        }
    }

    /// Returns the one-way operations that may keep `inbox` from being read.
    pub(super) fn blocking(&self, inbox: &Inbox) -> Vec<OpId> {
        let concurrent = inbox.concurrent_send();
        self.one_way.iter().copied().filter(|op| Some(*op) > concurrent).collect()
    }

    /// Returns whether flow control may keep `inbox` from being read.
    fn blocks(&self, inbox: &Inbox) -> bool {
        !self.by.is_empty() && (self.has_awaited || !self.blocking(inbox).is_empty())
    }
}

/// The waits of each task, by the route that blocks them (`None`: credit) and their destination.
pub(super) type Waits = BTreeMap<TaskId, BTreeMap<(Option<Route>, Dest), Wait>>;

/// Returns the members for whose credit the sends to `dest` wait.
pub(super) fn credit_blockers(node: &Node, dest: Dest) -> Vec<Uuid> {
    let stack = node.stack();
    let mut members = BTreeSet::new();
    let query = |oob| stack.ask(|reply| Query::SendCapacity { dest, oob, bytes: 0, reply });
    for capacity in [false, true].into_iter().filter_map(query) {
        members.extend(capacity.limited_by);
    }
    // Under total order, credit also waits for the sequencer, which waits for all members.
    let sequencer = stack.ask(|reply| Query::Sequencer(reply)).flatten();
    if sequencer.is_some() && (dest.is_none() || dest == sequencer && !members.is_empty()) {
        members.extend(stack.group().members());
    }
    members.into_iter().collect()
}

/// Returns whether the sequencer has run out of credit at this member, and `blocked` bytes are a
/// substantial part of it.
fn starves_sequencer(node: &Node, blocked: u64) -> bool {
    let stack = node.stack();
    let sequencer = stack.ask(|reply| Query::Sequencer(reply)).flatten();
    let accounts = stack.ask(|reply| Query::Credits(Pool::Multicast, reply)).unwrap_or_default();
    let Some(account) = accounts.iter().find(|account| Some(account.peer) == sequencer) else {
        // A stack without MFC has no accounts.
        return true;
    };
    let fragment = stack.ask(|reply| Query::FragmentSize(reply)).unwrap_or(account.max / 2);
    let spent = account.unconsumed + account.ungranted;
    spent + fragment + TOTAL_ORDER_OVERHEAD >= account.max
        && blocked * SUBSTANTIAL >= account.unconsumed
}

/// The readers that wait.
#[derive(Debug, Default)]
pub(super) struct LocalWaits<'a> {
    /// The status without its pauses.
    pub(super) status: WaitStatus,
    /// The inbox and the wait of each of `status.readers`.
    pub(super) readers: Vec<(&'a Arc<Inbox>, &'a Wait)>,
}

impl<'a> LocalWaits<'a> {
    /// `inboxes` are all that hold credit.
    pub(super) fn new(node: &Node, inboxes: &'a [Arc<Inbox>], waits: &'a Waits) -> Self {
        let stack = node.stack();
        let has_total_order = stack.ask(|reply| Query::Sequencer(reply)).is_some();
        let mut local = Self::default();
        // The credit that each route holds, and the backlog of its slowest blocked reader.
        let mut backlogs = VecMap::<Source, BTreeMap<&Route, (u64, u64)>>::new();
        let mut routes = BTreeSet::new();
        for inbox in inboxes {
            if routes.insert(&inbox.route) {
                for (source, weight) in inbox.held_by_route() {
                    backlogs.entry(source).or_default().insert(&inbox.route, (weight, 0));
                }
            }
            let Some(of_task) = waits.get(&inbox.task()) else { continue };
            if !of_task.values().any(|wait| wait.blocks(inbox)) {
                continue;
            }
            let backlog = inbox.backlog();
            let mut senders: Vec<Uuid> = backlog.keys().map(|(member, _)| *member).collect();
            if has_total_order && backlog.keys().any(|(_, multicast)| *multicast) {
                senders = stack.group().members().to_vec();
            }
            for ((route, _), wait) in of_task {
                if !wait.blocks(inbox) || senders.is_empty() {
                    continue;
                }
                local.readers.push((inbox, wait));
                local.status.readers.push(BlockedReader {
                    route: inbox.route.clone(),
                    senders: senders.clone(),
                    waits_for: wait.by.clone(),
                    waits_on: route.clone(),
                });
            }
            for (source, weight) in backlog {
                let routes = backlogs.entry(source).or_default();
                let (_, blocked) = routes.entry(&inbox.route).or_default();
                *blocked = weight.max(*blocked);
            }
        }
        let mut blocked_in_order = 0;
        for ((member, multicast), routes) in backlogs {
            let all: u64 = routes.values().map(|(all, _)| all).sum();
            let blocked: u64 = routes.values().map(|(_, blocked)| blocked).sum();
            if has_total_order && multicast {
                blocked_in_order += blocked;
            } else if blocked * SUBSTANTIAL >= all {
                local.status.starved.push(member);
            }
        }
        if blocked_in_order > 0 && starves_sequencer(node, blocked_in_order) {
            local.status.starved = stack.group().members().to_vec();
        }
        local
    }
}
