//! The flow control that depends on the application's readers: route windows
//! (docs/internals/flow-control.md), and the resolution of cycles among readers that send.
//!
//! Members tell each other which of their readers are blocked in a send. A reader that finds itself
//! in a cycle of the [wait-for graph](wait_graph) sends from the reply reserve, and so reads on.
//! Its route is paused meanwhile, which bounds the requests that it has to answer.

mod deadlock;
mod rations;
mod reports;
mod wait_graph;
mod waits;

use self::deadlock::Deadlocks;
use self::rations::Rations;
use self::reports::Reports;
use self::wait_graph::{Edges, WaitGraph};
use self::waits::{LocalWaits, Wait, Waits, credit_blockers};
use super::app_tasks::task_id::TaskId;
use super::command_queue::{Gate, Verdict, Waiter};
use super::delivery::Inbox;
use super::pending::Pending;
use super::shared::Shared;
use crate::Address;
use crate::log::log;
use rgroups_core::node::Node;
use rgroups_core::types::capabilities::is_rgroups;
use rgroups_core::types::send::SendRequest;
use rgroups_core::wire::route::{Route, RouteControl, RouteKind, RouteOffset, WaitStatus};
use rgroups_core::wire::{self, Body, Header, ProtId, header::ForkHeader};
use rgroups_core::{
    Command, Consumed, OpId, OpResult, Pool, Query, SendRefusal, Time, Uuid, VecMap, View,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

/// The shortest interval between two checks, and the time after which an operation counts as blocked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The least interval for each [`Wait`] that the last check has found. A check visits them all, so this bounds
/// its share of the driver's time.
const INTERVAL_PER_WAIT: Duration = Duration::from_micros(100);
/// While nothing changes, the interval grows up to this.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a send that waits for its route is reported.
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// How long a probe waits for credit. A window that is still full is probed again.
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);

/// A send that has waited for its route for [`REPORT_AFTER`].
#[derive(Debug)]
pub(super) struct BlockedRoute {
    pub(super) route: Route,
    pub(super) by: Vec<Uuid>,
    pub(super) since: Time,
}

#[derive(Debug)]
pub(super) struct Backpressure {
    shared: Arc<Shared>,
    reports: Reports,
    graph: WaitGraph,
    last_check: Time,
    /// The least time from the last check to the next.
    min_interval: Duration,
    /// When the operations or the graph last changed.
    last_change: Time,
    /// The earliest time at which an operation at the gate expires or is to be reported.
    next_gate_event: Option<Time>,
    /// The size of the reply reserve in bytes, or 0 while it is not in use.
    reserve_size: u64,
    rations: Rations,
    deadlocks: Deadlocks,
    /// The consumed messages of JGroups members, which cannot be paused, while the reserve is in use.
    withheld: Vec<Consumed>,
    /// The last [`Command::ReaderWaits`].
    reader_waits: bool,
}

impl Backpressure {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            reports: Reports::default(),
            graph: WaitGraph::default(),
            last_check: Time::ZERO,
            min_interval: CHECK_INTERVAL,
            last_change: Time::ZERO,
            next_gate_event: None,
            reserve_size: 0,
            rations: Rations::default(),
            deadlocks: Deadlocks::default(),
            withheld: Vec::new(),
            reader_waits: true,
        }
    }

    pub(super) fn note_change(&mut self, now: Time) {
        self.last_change = now;
    }

    #[inline]
    fn is_active(&self, pending: &Pending) -> bool {
        !pending.is_empty()
            || self.shared.commands.has_parked()
            || self.reader_waits
            || self.graph.0.contains_key(&self.shared.local.0)
    }

    /// Returns the time from which a turn runs the periodic check.
    #[inline]
    fn next_check(&self) -> Time {
        let quiet_for = self.last_check.since(self.last_change);
        self.last_check + (quiet_for / 2).clamp(self.min_interval, MAX_CHECK_INTERVAL)
    }

    /// Returns the time at which the driver must wake for [`Backpressure::check`].
    ///
    /// While operations start and end, their own turns run the check. An earlier deadline would wake
    /// the thread of a lent member again and again, which delays those operations.
    #[inline]
    pub(super) fn deadline(&self, pending: &Pending) -> Option<Time> {
        if !self.is_active(pending) {
            return None;
        }
        let next = self.next_check().max(self.last_change + CHECK_INTERVAL);
        Some(self.next_gate_event.map_or(next, |at| at.min(next)))
    }

    /// Returns whether [`Backpressure::check`] must run in this turn.
    #[inline]
    pub(super) fn is_due(&self, now: Time, pending: &Pending) -> bool {
        let is_gate_due = self.next_gate_event.is_some_and(|at| at <= now);
        self.is_active(pending) && (is_gate_due || self.next_check() <= now)
    }

    /// Builds the probe of a route window. As an operation that nobody awaits, it follows the messages
    /// that wait for credit, and delays neither a flush nor a leave.
    #[inline(never)]
    pub(super) fn probe(&self, now: Time, dest: Option<Uuid>, probe: RouteOffset) -> SendRequest {
        let is_fork = probe.route.is(RouteKind::Fork);
        let mut message =
            wire::Message::multicast(Body::bytes(RouteControl::Probe(probe).to_frame()));
        message.dest = dest.map(Into::into);
        if is_fork {
            // A JGroups member that is just joining must not pass it to its main channel.
            let fork = ForkHeader { stack: Some("rgroups.probe".into()), channel: None };
            message.headers.put(ProtId::FORK, Header::Fork(Box::new(fork)));
        }
        let op = Some(self.shared.commands.next_op());
        SendRequest { op, deadline: Some(now + PROBE_TIMEOUT), ..message.into() }
    }

    /// Handles a control message.
    #[inline(never)]
    pub(super) fn receive(&mut self, now: Time, from: Uuid, control: RouteControl) {
        match control {
            RouteControl::Probe(probe) => {
                self.reports.probed(from, probe);
                self.shared.routes.note_progress();
            }
            RouteControl::Consumed(report) => {
                self.shared.commands.with_gate(|gate| gate.windows.consumed(from, &report));
            }
            RouteControl::Status(status) => {
                self.graph.set(from, status);
                self.graph_changed(now);
            }
        }
    }

    fn graph_changed(&mut self, now: Time) {
        self.last_change = now;
        let paused = self.graph.paused();
        self.shared.commands.with_gate(|gate| gate.paused = paused);
    }

    fn send(&mut self, now: Time, node: &mut Node, to: Uuid, control: RouteControl) {
        if to == self.shared.local.0 {
            self.receive(now, to, control);
        } else if is_rgroups(to) && node.stack().group().is_member(to) {
            let message = wire::Message::unicast(to, Body::bytes(control.to_frame()));
            node.submit(now, Command::Send(message.into_control().into()));
        }
    }

    fn announce(&mut self, now: Time, node: &mut Node, status: &WaitStatus) {
        let local = self.shared.local.0;
        let others: Vec<Uuid> =
            node.stack().group().members().iter().copied().filter(|m| *m != local).collect();
        for member in others.into_iter().chain([local]) {
            self.send(now, node, member, RouteControl::Status(status.clone()));
        }
    }

    /// Returns the routes whose unconsumed messages at this member may keep a sender waiting.
    pub(super) fn full_routes(&self) -> BTreeSet<Route> {
        self.reports.full_routes()
    }

    /// Returns the tasks that wait in a cycle which the reserve cannot resolve.
    pub(super) fn deadlocked_tasks(&self, now: Time) -> impl Iterator<Item = TaskId> {
        self.deadlocks.confirmed(now)
    }

    /// Answers the probes whose messages have been consumed.
    #[inline]
    pub(super) fn send_reports(&mut self, now: Time, node: &mut Node) {
        if self.reports.is_empty() || !self.shared.routes.take_progress() {
            return;
        }
        let step = self.shared.inbox_limits.credit_per_sender / 32;
        for (to, report) in self.reports.due(&self.shared.routes, step.max(1)) {
            self.send(now, node, to, RouteControl::Consumed(report));
        }
    }

    #[cold]
    pub(super) fn install(&mut self, now: Time, view: &View) {
        let local = self.shared.local.0;
        self.reports
            .install(view, self.shared.commands.with_gate(|gate| gate.windows.share_of_others()));
        self.graph
            .0
            .retain(|member, _| view.contains(*member) && view.from_same_view(local, *member));
        self.graph_changed(now);
    }

    /// Repeats this member's status, which a view change may have kept from a member.
    #[cold]
    pub(super) fn repeat_status(&mut self, now: Time, node: &mut Node) {
        if let Some(status) = self.graph.0.get(&self.shared.local.0).cloned() {
            self.announce(now, node, &status);
        }
    }

    /// Keeps `consumed` from the stack, and returns true, if its credit must not be returned yet.
    #[inline]
    pub(super) fn withholds(&mut self, node: &Node, consumed: &Consumed) -> bool {
        // Under total order the credit is the sequencer's, which the replies need too.
        let withholds = self.reserve_size > 0
            && !is_rgroups(consumed.from)
            && node.stack().ask(|reply| Query::Sequencer(reply)).is_none();
        if withholds {
            self.withheld.push(*consumed);
        }
        withholds
    }

    /// Expires the operations at the gate, updates the graph, and resolves its cycles.
    #[inline(never)]
    pub(super) fn check(
        &mut self,
        now: Time,
        node: &mut Node,
        pending: &mut Pending,
    ) -> Vec<BlockedRoute> {
        self.last_check = now;
        let shared = Arc::clone(&self.shared);
        self.rations.review();
        let mut waits = waits_in_stack(now, node, pending);
        let blocked =
            shared.commands.with_gate(|gate| self.check_gate(now, node, gate, &mut waits));
        let inboxes = if waits.is_empty() { Vec::new() } else { shared.routes.holding_credit() };
        self.update_blocked_gauge(&waits);
        let count: usize = waits.values().map(BTreeMap::len).sum();
        self.min_interval =
            (INTERVAL_PER_WAIT * count as u32).clamp(CHECK_INTERVAL, MAX_CHECK_INTERVAL);

        let LocalWaits { mut status, readers } = LocalWaits::new(node, &inboxes, &waits);
        let previous = self.graph.0.remove(&shared.local.0).unwrap_or_default();
        status.paused.clone_from(&previous.paused);
        self.graph.set(shared.local.0, status.clone());
        self.allow_overdraft(now, node, &inboxes, &waits, &readers);
        let queued = node.stack().ask(|reply| Query::AcceptedBytes(reply)).unwrap_or(0)
            + node.stack().ask(|reply| Query::DirectBacklog(reply)).unwrap_or(0);
        let used = queued + shared.commands.bytes();
        let (in_cycle, verdicts) = self.resolve_cycles(now, node, &readers, used);

        status.paused = shared.commands.with_gate(|gate| {
            let reserve = &mut gate.reserve;
            if !std::mem::take(&mut reserve.was_used) && queued == 0 && in_cycle.is_empty() {
                reserve.readers.clear();
                self.reserve_size = 0;
            }
            for inbox in in_cycle {
                if !reserve.readers.iter().any(|other| Arc::ptr_eq(other, &inbox)) {
                    reserve.readers.push(inbox);
                }
            }
            reserve.free = self.reserve_size.saturating_sub(used);
            reserve.readers.iter().map(|inbox| inbox.route.clone()).collect()
        });
        if status != previous {
            self.announce(now, node, &status);
        }
        for (op, verdict) in verdicts {
            self.last_change = now;
            if let Some(parked) = shared.commands.with_gate(|gate| gate.remove(op)) {
                parked.resolve(verdict.into());
            } else if pending.set_verdict(op, verdict) {
                node.submit(now, Command::Cancel(op));
            }
        }
        if self.reserve_size == 0 && !self.withheld.is_empty() {
            node.submit(now, Command::Consumed(std::mem::take(&mut self.withheld)));
        }
        blocked
    }

    /// Ends the expired operations at the gate, and adds the others to `waits`.
    fn check_gate(
        &mut self,
        now: Time,
        node: &Node,
        gate: &mut Gate,
        waits: &mut Waits,
    ) -> Vec<BlockedRoute> {
        let mut blocked = Vec::new();
        let mut expired = Vec::new();
        let mut events = Vec::new();
        let blockers: Vec<_> =
            gate.parked.keys().map(|(route, dest)| gate.blockers(route, *dest, 0)).collect();
        for (((route, dest), queue), by) in gate.parked.iter_mut().zip(blockers) {
            let pool = if dest.is_some() { Pool::Unicast } else { Pool::Multicast };
            let timeout = node.stack().ask(|reply| Query::SendTimeout(pool, reply));
            // The messages that fill the window, or its probe, may themselves wait for credit.
            let lacking_credit = credit_blockers(node, *dest);
            for (index, (op, parked)) in queue.iter_mut().enumerate() {
                let since = *parked.since.get_or_insert(now);
                let deadline = parked.deadline.into_iter().chain(timeout.map(|t| since + t)).min();
                if deadline.is_some_and(|at| at <= now) {
                    expired.push((*op, by.clone()));
                    continue;
                }
                events.extend(deadline);
                if index == 0 && !parked.is_reported {
                    if now.since(since) < REPORT_AFTER {
                        events.push(since + REPORT_AFTER);
                    } else {
                        parked.is_reported = true;
                        blocked.push(BlockedRoute { route: route.clone(), by: by.clone(), since });
                    }
                }
                if now.since(since) >= CHECK_INTERVAL {
                    let of_task = waits.entry(parked.task).or_default();
                    for (on, by) in [(Some(route.clone()), &by), (None, &lacking_credit)] {
                        let is_at_gate = on.is_some();
                        if !is_at_gate && parked.path.is_direct {
                            continue;
                        }
                        let wait = of_task.entry((on, *dest)).or_default();
                        wait.by.clone_from(by);
                        wait.is_at_gate |= is_at_gate;
                        wait.add(*op, parked.path.is_one_way);
                    }
                }
            }
        }
        for (op, by) in expired {
            if let Some(parked) = gate.remove(op) {
                parked.resolve(OpResult::Refused(SendRefusal::NotSent { by }));
            }
        }
        self.next_gate_event = events.into_iter().min();
        blocked
    }

    /// Removes from the gauge the members that no longer block a send.
    fn update_blocked_gauge(&self, waits: &Waits) {
        let mut blocked = self.shared.blocked.lock().unwrap_or_else(PoisonError::into_inner);
        let blocks = |member: &Address| {
            waits.values().flat_map(BTreeMap::values).any(|wait| wait.by.contains(&member.0))
        };
        if let Some(blocked) = &mut *blocked
            && blocked.by.iter().any(blocks)
        {
            blocked.by.retain(blocks);
        }
    }

    /// Tells the stack whether a reader waits for something that the reserve cannot give it.
    fn allow_overdraft(
        &mut self,
        now: Time,
        node: &mut Node,
        inboxes: &[Arc<Inbox>],
        waits: &Waits,
        readers: &[(&Arc<Inbox>, &Wait)],
    ) {
        let has_idle_reader_in_cycle = readers.iter().enumerate().any(|(index, (inbox, _))| {
            !inbox.is_handling()
                && self.graph.cycle((self.shared.local.0, index), Edges::All).is_some()
        });
        let reader_waits = has_idle_reader_in_cycle
            || inboxes.iter().any(|inbox| {
                let mut of_task = waits.get(&inbox.task()).into_iter().flat_map(BTreeMap::values);
                // JGroups members are not in the graph.
                of_task.any(|wait| wait.has_awaited || wait.by.iter().any(|m| !is_rgroups(*m)))
            });
        if std::mem::replace(&mut self.reader_waits, reader_waits) != reader_waits {
            node.submit(now, Command::ReaderWaits(reader_waits));
        }
    }

    /// Returns the readers that may use the reserve, of which `used` bytes are taken, and the
    /// verdicts on their sends.
    fn resolve_cycles(
        &mut self,
        now: Time,
        node: &Node,
        readers: &[(&Arc<Inbox>, &Wait)],
        used: u64,
    ) -> (Vec<Arc<Inbox>>, BTreeMap<OpId, Verdict>) {
        let mut in_cycle = Vec::new();
        let mut verdicts = BTreeMap::new();
        let mut unresolved = BTreeMap::new();
        let members = node.stack().group().members().len() as u64;
        let limits = self.shared.inbox_limits;
        let credit = limits.credit_per_sender.max(limits.direct_credit).saturating_mul(members);
        for (index, (inbox, wait)) in readers.iter().enumerate() {
            let start = (self.shared.local.0, index);
            let sends = wait.blocking(inbox);
            if sends.is_empty() || self.graph.cycle(start, Edges::All).is_none() {
                continue;
            }
            let is_at_gate = wait.is_at_gate;
            if !inbox.is_handling() {
                // The loop sends in response to a view or a timer, and has the overdraft for that. A direct
                // message gets as much from the reserve instead.
                if is_at_gate {
                    verdicts.extend(sends.iter().map(|op| (*op, Verdict::SkipGate)));
                } else if wait.is_in_routes && used < limits.direct_credit {
                    verdicts.extend(sends.iter().map(|op| (*op, Verdict::UseReserve)));
                }
                continue;
            }
            in_cycle.push(Arc::clone(inbox));
            let size = credit.saturating_add(inbox.unfinished()).saturating_mul(2);
            self.reserve_size = self.reserve_size.max(size);
            let concurrent_send = inbox.concurrent_send();
            if used < self.reserve_size {
                if concurrent_send.is_none_or(|send| self.rations.grant(now, inbox, send)) {
                    verdicts.extend(sends.iter().map(|op| (*op, Verdict::UseReserve)));
                }
            } else if is_at_gate {
                verdicts.extend(sends.iter().map(|op| (*op, Verdict::SkipGate)));
            } else if let Some(cycle) = self.graph.cycle(start, Edges::WithoutPauses) {
                unresolved.insert(inbox.task(), cycle);
            }
        }
        if let Some(task) = self.deadlocks.update(now, unresolved.keys().copied()) {
            log!(warn, self.shared, code = "RG0446";
                "a send waits because of a deadlock or a slow reader: {}",
                self.describe(&unresolved[&task])
            );
        }
        (in_cycle, verdicts)
    }

    fn describe(&self, cycle: &[wait_graph::Node]) -> String {
        let name = |node: &wait_graph::Node| {
            let member = self.shared.label(Address(node.0));
            format!("the reader of {} at {member}", self.graph.reader(*node).route)
        };
        if let [only] = cycle {
            return format!("{} waits for itself", name(only));
        }
        let others: Vec<String> = cycle[1..].iter().chain(&cycle[..1]).map(name).collect();
        format!("{} waits for {}", name(&cycle[0]), others.join(", which waits for "))
    }
}

/// Returns the operations that have been pending in the stack for [`CHECK_INTERVAL`].
fn waits_in_stack(now: Time, node: &Node, pending: &Pending) -> Waits {
    let mut waits = Waits::new();
    let mut blockers = VecMap::new();
    let mut direct_blockers = BTreeMap::new();
    for (op, open) in pending.iter().filter(|(_, open)| now.since(open.since) >= CHECK_INTERVAL) {
        let Waiter { task, dest, is_one_way, ref direct_route } = open.waiter;
        let of_task = waits.entry(task).or_default();
        let (Some(route), Some(dest)) = (direct_route, dest) else {
            let wait = of_task.entry((None, dest.flatten())).or_default();
            if let Some(dest) = dest {
                wait.by.clone_from(
                    blockers.entry(dest).or_insert_with(|| credit_blockers(node, dest)),
                );
            }
            wait.add(*op, is_one_way);
            continue;
        };
        let ask = || node.stack().ask(|reply| Query::DirectBlockers(route.clone(), dest, reply));
        let by = direct_blockers.entry((route, dest)).or_insert_with(|| ask().unwrap_or_default());
        for (on, by) in [(Some(route.clone()), &by.members), (None, &by.by_other_routes)] {
            if on.is_some() || !by.is_empty() {
                let wait = of_task.entry((on, dest)).or_default();
                wait.by.clone_from(by);
                wait.is_in_routes = true;
                wait.add(*op, is_one_way);
            }
        }
    }
    waits
}
