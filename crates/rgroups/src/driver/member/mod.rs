//! The event loop of one member, which moves data between the sockets, the
//! [node](rgroups_core::node::Node) and the application.
//!
//! Requests of the application arrive through the [command queue](super::command_queue), and events
//! return through the [delivery path](super::delivery).

mod direct_routes;
mod events;
#[cfg(feature = "testing")]
mod invariants;
#[cfg(feature = "testing")]
mod ledger;
mod providers;
mod stuck_readers;
mod timer_deferral;
mod transfers;

pub(crate) use providers::Providers;

use self::timer_deferral::TimerDeferral;
use self::transfers::StateTransfers;
use super::backpressure::Backpressure;
use super::command_queue::Request;
use super::diagnostics::address_check::AddressCheck;
use super::diagnostics::blocked_warnings::BlockedWarnings;
use super::diagnostics::budget::Budget;
use super::diagnostics::report;
use super::diagnostics::reporter::Reporter;
use super::diagnostics::socket_errors::SocketErrors;
use super::diagnostics::warnings::Warnings;
use super::pending::{Open, Pending};
use crate::driver::delivery::{Router, StalledReaders};
use crate::driver::shared::{Blocked, ChannelStatus, Shared};
use crate::log::log;
use crate::net::Net;
use crate::net::faults::Faults;
use crate::types::stats::Stats;
use crate::{Address, ConnectError};
use rgroups_core::node::{Node, QueueId, RawEvent, RawOp};
use rgroups_core::node::{WindowUpdate, send_cost};
use rgroups_core::protocols::admission::LONGEST_LINGER;
use rgroups_core::stack::app::Backlog;
use rgroups_core::types::send;
use rgroups_core::wire::Hints;
use rgroups_core::wire::route::Route;
use rgroups_core::{AppEvent, Command, MessageBatch, OpResult, Operation, Query, Time, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum bytes and requests that one turn takes from the command queue, so that the application
/// cannot starve network input.
const BYTES_PER_TURN: u64 = 1_000_000;
const REQUESTS_PER_TURN: usize = 1024;
/// Maximum time to flush the sockets after the member has left.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);
/// Like [`FLUSH_TIMEOUT`], for a member whose discovery provider may have to remove its entry.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time to wait for the coordinator to confirm a leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which the wall clock is read and stalled readers are looked for.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The result of [`Pump::step`](crate::Pump::step).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Step {
    /// Step again when the pump's descriptor becomes readable, and at this deadline at the latest.
    /// The deadline is not rounded, and has passed if there is more work already.
    Wait(Option<Instant>),
    /// The member has ended.
    Ended,
}

/// Whether a turn asks the OS which sockets are ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sockets {
    Poll,
    /// The caller watches the sockets, and no event has arrived.
    Skip,
}

/// The work of one turn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TurnSummary {
    pub(super) at: Time,
    pub(super) had_input: bool,
    pub(super) took_requests: bool,
    /// The number of callers that were given a result, and of requests that were passed to services.
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix lends a member to a runtime"))]
    pub(super) woken_tasks: usize,
    /// The bytes sent and received, plus a fixed cost for each message.
    pub(super) volume: u64,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Running,
    /// The stack is leaving the group.
    Leaving {
        deadline: Time,
    },
    /// The stack has left, and the sockets are being flushed.
    Flushing {
        deadline: Time,
        how: ChannelStatus,
    },
    Stopped,
}

/// A member's node, sockets and driver state.
#[derive(Debug)]
pub(crate) struct Member {
    node: Node,
    net: Net,
    shared: Arc<Shared>,
    providers: Providers,
    budget: Budget,
    /// Reports the outcome of the join to the connecting caller.
    join: Option<oneshot::Sender<Result<(), ConnectError>>>,
    phase: Phase,
    /// The last [`Command::LingerUntil`], or zero.
    linger_deadline: Time,
    pending: Pending,
    /// Network and discovery input of this turn.
    received: Vec<RawEvent>,
    /// Sends of this turn that are submitted to the stack as one batch.
    sends: Vec<send::SendRequest>,
    router: Router,
    backpressure: Backpressure,
    stalled_readers: StalledReaders,
    exclusion: stuck_readers::Exclusion,
    /// The send queues whose window may have changed, and is therefore published to the channel's
    /// handles after this turn. `max` caches the maximum credit of each queue.
    dirty_queues: Vec<QueueId>,
    max: BTreeMap<QueueId, u64>,
    /// The count of credit grants when the multicast window was last published with ample credit. It is
    /// published again after the next grant.
    grants_published: Option<u64>,
    direct_routes: direct_routes::DirectRoutes,
    /// The hashes of the routes that lack messages, for each member that is leaving without a complete close.
    abandoned_routes: BTreeMap<Uuid, BTreeSet<u64>>,
    /// Whether `Shared::blocked` is set.
    is_blocked: bool,
    stats: Stats,
    /// Start of the wait for credit that is not yet added to `stats.blocked_on_credits`.
    waiting_since: Option<Time>,
    /// Whether the logical name of a member of the view is still unknown.
    names_missing: bool,
    timer_deferral: TimerDeferral,
    warnings: Warnings,
    blocked_warnings: BlockedWarnings,
    socket_errors: SocketErrors,
    /// `None` if the member has no sockets.
    address_check: Option<AddressCheck>,
    reporter: Reporter,
    /// Whether the last turn left work, so that the next one starts without waiting.
    work_remaining: bool,
    /// The counts of requests accepted into the command queue and submitted to the stack, as last
    /// reported to the stack.
    backlog: Backlog,
    transfers: StateTransfers,
    /// When the periodic checks are due next.
    next_check: Time,

    last_turn: TurnSummary,
    /// The requests and the window updates of this turn.
    requests: Vec<Request>,
    updates: Vec<WindowUpdate>,
    #[cfg(feature = "testing")]
    ledger: ledger::Ledger,
}

impl Member {
    pub(crate) fn new(
        node: Node,
        net: Net,
        shared: Arc<Shared>,
        discard_own: bool,
        providers: Providers,
        budget: Budget,
        join: oneshot::Sender<Result<(), ConnectError>>,
    ) -> Self {
        Self {
            warnings: Warnings::new(node.stack().group().wire),
            node,
            net,
            router: Router::new(Arc::clone(&shared), discard_own),
            backpressure: Backpressure::new(Arc::clone(&shared)),
            stalled_readers: StalledReaders::default(),
            exclusion: stuck_readers::Exclusion::None,
            direct_routes: direct_routes::DirectRoutes::new(shared.inbox_limits.direct_credit),
            shared,
            providers,
            budget,
            join: Some(join),
            phase: Phase::Running,
            linger_deadline: Time::ZERO,
            pending: Pending::default(),
            received: Vec::new(),
            sends: Vec::new(),

            dirty_queues: Vec::new(),
            max: BTreeMap::new(),
            grants_published: None,
            abandoned_routes: BTreeMap::new(),
            is_blocked: false,
            stats: Stats::default(),
            waiting_since: None,
            names_missing: false,
            timer_deferral: TimerDeferral::default(),
            blocked_warnings: BlockedWarnings::default(),
            socket_errors: SocketErrors::default(),
            address_check: None,
            reporter: Reporter::default(),
            backlog: Backlog::default(),
            work_remaining: false,
            transfers: StateTransfers::default(),
            next_check: Time::ZERO,

            last_turn: TurnSummary::default(),
            requests: Vec::new(),
            updates: Vec::new(),
            #[cfg(feature = "testing")]
            ledger: ledger::Ledger::default(),
        }
    }

    /// Makes the member verify that its bind address remains usable.
    pub(crate) fn check_address(&mut self, check: AddressCheck) {
        self.address_check = Some(check);
    }

    pub(crate) fn name(&self) -> &str {
        &self.shared.name
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(super) fn now(&self) -> Time {
        self.shared.clock.now()
    }

    pub(super) fn last_turn(&self) -> TurnSummary {
        self.last_turn
    }

    pub(super) fn is_leaving(&self) -> bool {
        !matches!(self.phase, Phase::Running)
    }

    /// Returns the poller's handle, whose descriptor is readable whenever the member has input.
    #[cfg(unix)]
    pub(super) fn registry(&self) -> Arc<mio::Registry> {
        self.net.registry()
    }

    /// Returns the sockets, so that the runtime that borrows the member can watch them.
    pub(super) fn net(&mut self) -> &mut Net {
        &mut self.net
    }

    /// Blocks until there is work or `at_most` has passed, then runs one turn. Returns false once
    /// the member has ended.
    pub(crate) fn wait_and_turn(&mut self, at_most: Option<Duration>) -> bool {
        let Some(deadline) = self.prepare_to_wait() else { return false };
        let timers = deadline.map(|at| at.since(self.now()));
        self.net.wait(timers.into_iter().chain(at_most).min());
        self.turn();
        !matches!(self.phase, Phase::Stopped)
    }

    /// Runs one turn without blocking.
    pub(crate) fn step(&mut self) -> Step {
        let deadline = self.turn_now(Sockets::Poll);
        deadline.map_or(Step::Ended, |at| Step::Wait(at.map(|at| self.shared.clock.instant(at))))
    }

    /// Like [`Member::step`]. Returns the deadline of the next turn, or `None` once the member has
    /// ended.
    pub(super) fn turn_now(&mut self, sockets: Sockets) -> Option<Option<Time>> {
        if !matches!(self.phase, Phase::Stopped) {
            if sockets == Sockets::Poll {
                self.net.wait(Some(Duration::ZERO));
            }
            self.turn();
        }
        self.prepare_to_wait()
    }

    /// Runs one turn on a simulated network; see [`Member::turn_now`].
    #[cfg(feature = "testing")]
    pub(crate) fn simulated_turn(&mut self) -> Option<Option<Time>> {
        self.turn_now(Sockets::Skip)
    }

    /// Returns the time by which the next turn must run, if any, or `None` once the member has ended.
    /// If the driver may sleep until then, it is marked as asleep, so that a new request wakes it.
    fn prepare_to_wait(&self) -> Option<Option<Time>> {
        let phase_ends = match self.phase {
            Phase::Running => None,
            Phase::Leaving { deadline } | Phase::Flushing { deadline, .. } => Some(deadline),
            Phase::Stopped => return None,
        };
        if self.work_remaining || self.net.has_input() || !self.shared.commands.may_sleep() {
            return Some(Some(Time::ZERO));
        }
        let sockets =
            self.net.deadline().map(|at| self.now() + at.saturating_duration_since(Instant::now()));
        let mut waits = self.backpressure.deadline(&self.pending);
        if self.shared.routes.may_hold_credit() {
            waits = Some(waits.map_or(self.next_check, |at| at.min(self.next_check)));
        }
        let deadlines = [
            self.node.poll_deadline(),
            self.net.challenge_deadline(),
            self.direct_routes.deadline(&self.node),
            sockets,
            phase_ends,
            waits,
        ];
        Some(deadlines.into_iter().flatten().min())
    }

    /// Looks for readers that have stopped reading, and repeats what may have been lost.
    #[cold]
    fn check_periodically(&mut self, now: Time) {
        self.next_check = now + CHECK_INTERVAL;
        self.check_readers(now);
        if let Some(check) = &mut self.address_check {
            check.run(now, self.node.stack().group(), self.providers.listed(), &self.shared);
        }
        self.shared.commands.with_gate(|gate| gate.windows.repeat_probes());
        self.direct_routes.forget_idle(&self.shared.commands);
        self.backpressure.repeat_status(now, &mut self.node);
    }

    /// Handles the route control messages of this turn.
    #[inline(never)]
    fn receive_controls(&mut self, now: Time) {
        for (from, control) in self.router.controls.drain(..) {
            if self.node.stack().group().is_member(from) {
                self.backpressure.receive(now, from, control);
            }
        }
    }

    /// Tells the stack, once, that named routes are in use.
    fn note_routes(&mut self, now: Time) {
        if !self.node.stack().group().uses_routes {
            self.node.submit(now, Command::UsesRoutes);
        }
    }

    /// Reports a send that has waited since `since`, for its route or else for credit.
    #[cold]
    fn blocked(&mut self, now: Time, by: Vec<Uuid>, route: Option<&Route>, since: Time) {
        let by: Vec<Address> = by.into_iter().map(Address).collect();
        if let Some(suppressed) = self.blocked_warnings.record(now, &by) {
            report::blocked(&self.shared, &self.node, &by, route, now.since(since), suppressed);
        }
        let since = Instant::now() - now.since(since);
        *self.shared.blocked.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Blocked { by, since });
        self.is_blocked = true;
    }

    fn has_waiting_sends(&self) -> bool {
        self.pending.has_sends() || self.shared.commands.has_parked()
    }

    /// Runs one turn, which does a bounded amount of work.
    fn turn(&mut self) {
        self.shared.commands.awake();
        let now = self.shared.clock.now();

        let is_check_due = now >= self.next_check;
        if is_check_due {
            self.check_periodically(now);
        }
        let input_left = self.net.receive(now, &mut self.received);
        while let Some((from, rejected)) = self.net.take_rejected() {
            self.node.reject(now, rejected.why, from, rejected.detail);
        }
        if !self.providers.is_empty() {
            self.providers.receive(&self.shared, now, &mut self.received);
        }
        let (had_input, volume) = (self.received.iter().any(is_from_peer), self.volume());
        self.node.receive_all(now, self.received.drain(..), self.net.take_input_delay());
        // Pass the stack's notices to services before taking requests from the command queue. A
        // reply that a service queues immediately is then sent in this turn.
        let mut woken_tasks = 0;
        while let Some(ev) = self.node.stack_mut().poll_app_if(is_for_service) {
            woken_tasks += usize::from(matches!(ev, AppEvent::Notice(_)));
            self.handle_event(now, ev);
        }
        let mut requests = std::mem::take(&mut self.requests);
        let left = self.shared.commands.take(BYTES_PER_TURN, REQUESTS_PER_TURN, &mut requests);
        let took_requests = !requests.is_empty();
        #[cfg(feature = "testing")]
        self.ledger.record_returns(&requests, &self.router.released);
        self.report_backlog(now, requests.len(), left);
        if requests.iter().any(may_multicast) {
            self.dirty_queues.push(QueueId::Multicast);
        }
        for request in requests.drain(..) {
            self.perform(now, request);
        }
        self.requests = requests;
        self.submit_sends(now);
        if !self.router.released.is_empty() {
            self.node.stack_mut().submit_consumed(now, &self.router.released);
            self.router.released.clear();
        }
        if self.router.has_named_routes() {
            self.note_routes(now);
            self.backpressure.send_reports(now, &mut self.node);
        }
        if self.backpressure.is_due(now, &self.pending) {
            for send in self.backpressure.check(now, &mut self.node, &mut self.pending) {
                self.blocked(now, send.by, Some(&send.route), send.since);
            }
        }
        self.node.advance(now, self.timer_deferral.should_defer(now, input_left));
        self.node.end_turn(now);
        self.apply_raw_ops(now);
        self.net.flush();

        while let Some(ev) = self.node.poll_app() {
            self.handle_event(now, ev);
        }
        if !self.router.controls.is_empty() {
            self.receive_controls(now);
        }
        if self.names_missing {
            self.publish_names();
        }
        self.publish(now);
        self.complete_join();
        if is_check_due || self.node.stack().foreign_traffic().last_recorded == now {
            self.log_foreign_traffic(now);
        }
        if let Some(error) = self.net.take_error() {
            self.socket_errors.record(error, now, self.net.local_addr(), &self.shared);
        }
        woken_tasks += self.pending.reply(&self.shared.commands.replies);
        if !self.router.events.is_empty() {
            self.shared.routes.events.push(self.router.events.drain(..));
        }
        // Complete state fetches after queueing the events, so that the caller's event stream
        // already skips the multicasts that the state includes.
        self.transfers.reply();
        self.update_stats(now);
        self.work_remaining = left > 0 || !self.router.released.is_empty();
        let volume = self.volume() - volume;
        self.last_turn = TurnSummary { at: now, had_input, took_requests, woken_tasks, volume };
        self.advance_phase(now);
    }

    /// Returns the total of [`TurnSummary::volume`] over all completed turns.
    fn volume(&self) -> u64 {
        let Stats { bytes_sent, bytes_received, msgs_sent, msgs_received, .. } = self.stats;
        bytes_sent + bytes_received + send_cost(0) * (msgs_sent + msgs_received)
    }

    fn apply_raw_ops(&mut self, now: Time) {
        while let Some(op) = self.node.poll_raw() {
            match op {
                RawOp::Provider(owner, request) => self.providers.submit(owner, request),
                op => self.net.apply(now, op),
            }
        }
    }

    #[inline]
    fn submit_sends(&mut self, now: Time) {
        if !self.sends.is_empty() {
            self.node.submit_sends(now, self.sends.drain(..));
        }
    }

    /// Passes a request of the application to the stack. Consecutive sends are collected and
    /// submitted as one batch, before the next request of any other kind.
    fn perform(&mut self, now: Time, request: Request) {
        let command = match request {
            Request::Messages(batch, (queue, _)) => {
                self.stats.msgs_sent += batch.len() as u64;
                if let MessageBatch::List(list) = batch {
                    return list.messages.into_iter().for_each(|m| self.send(m.wire.into()));
                }
                self.stats.payload_sent += batch.payload_bytes();
                match &batch {
                    MessageBatch::Run(run) if run.is_direct => {
                        self.direct_routes.note_sent(&run.payloads[0], run.to());
                    }
                    _ => self.dirty_queues.push(queue),
                }
                self.submit_sends(now);
                return self.node.submit_batch(now, batch);
            }
            Request::Operation { op, mut command, deadline, charge, waiter, reply } => {
                let queue = charge.map(|(queue, _)| queue);
                self.pending.open(op, Open { reply, queue, waiter, since: now, verdict: None });
                self.backpressure.note_change(now);
                if let Command::Operation(Operation { timeout, .. })
                | Command::Flush { timeout, .. }
                | Command::Send(send::SendRequest {
                    sync: Some(send::AckOptions { timeout, .. }),
                    ..
                }) = &mut command
                {
                    *timeout = deadline.map(|at| at.since(now));
                }
                command
            }
            Request::GateChanged => return self.backpressure.note_change(now),
            Request::Probe(dest, probe) => {
                self.note_routes(now);
                return self.sends.push(self.backpressure.probe(now, dest, probe));
            }
            Request::Consumed(consumed) if self.backpressure.withholds(&self.node, &consumed) => {
                return;
            }
            Request::Command(Command::Disconnect) => {
                let Phase::Running = self.phase else { return };
                let linger_end = self.linger_deadline.max(now + LONGEST_LINGER);
                self.phase = Phase::Leaving { deadline: linger_end + LEAVE_TIMEOUT };
                Command::Disconnect
            }
            Request::Command(command @ Command::LingerUntil(deadline)) => {
                self.linger_deadline = deadline;
                if let Phase::Leaving { deadline: leave_deadline } = &mut self.phase {
                    *leave_deadline = (deadline + LEAVE_TIMEOUT).max(*leave_deadline);
                }
                command
            }
            Request::Consumed(consumed) => {
                self.submit_sends(now);
                return self.node.stack_mut().submit_consumed(now, &[consumed]);
            }
            Request::Command(command) => command,
            Request::FetchState { mut call, deadline, chunk_queue } => {
                call.timeout = deadline.since(now);
                self.transfers.fetch(call.op, chunk_queue);
                Command::FetchState(call)
            }
            Request::TakeState { take, assembled } => {
                self.transfers.store_assembled(take.op, assembled);
                Command::TakeState(take)
            }
            Request::ProvideState { answer, progress } => {
                self.transfers.provide(answer.request, &progress);
                Command::AnswerState(answer)
            }
            Request::Inspect(reply) => {
                self.submit_sends(now);
                return drop(reply.send(report::inspect(&self.node, &self.shared, now)));
            }
            Request::Subscribers(route, reply) => {
                let members = self.node.stack().ask(|reply| Query::Subscribers(route, reply));
                return drop(reply.send(members.unwrap_or_default()));
            }
            Request::Report(reply) => return drop(reply.send(self.report(now))),
            Request::Faults(peers) => return self.net.set_faults(Faults::new(peers)),
            Request::Abort => return self.end(ChannelStatus::Unconfirmed),
        };
        match command {
            Command::Send(send) => self.send(send),
            command => {
                self.submit_sends(now);
                self.node.submit(now, command);
            }
        }
    }

    fn send(&mut self, send: send::SendRequest) {
        let dest = send.message.dest.as_ref().and_then(|to| to.uuid());
        self.stats.payload_sent += send.message.body.as_bytes().map_or(0, |b| b.len() as u64);
        if send.message.hints.contains(Hints::DIRECT) {
            self.direct_routes.note_sent(send.message.body.as_bytes().map_or(&[], |b| b), dest);
        } else {
            self.dirty_queues.extend(dest.map(QueueId::Unicast));
        }
        self.sends.push(send);
    }

    /// Reports to the stack how many requests have been accepted into the command queue and how
    /// many of them have been submitted. A flush needs these counts to cover sends that are still
    /// in the queue. Nothing is reported while the driver keeps up.
    fn report_backlog(&mut self, now: Time, taken: usize, left: usize) {
        if left > 0 || self.backlog.submitted < self.backlog.accepted {
            let submitted = self.backlog.submitted + taken as u64;
            self.backlog = Backlog { submitted, accepted: submitted + left as u64 };
            self.node.submit(now, Command::Backlog(self.backlog));
        }
    }

    /// Completes the join once the send windows of the first view are published. Before that, the
    /// windows have no members and would not limit sends.
    fn complete_join(&mut self) {
        if let Some(join) = self.join.take_if(|_| self.node.stack().group().view.is_some()) {
            // If the future was dropped, the last handle is gone too and the member leaves.
            let _ = join.send(Ok(()));
        }
    }

    /// Logs rate-limited warnings about foreign traffic.
    #[cold]
    fn log_foreign_traffic(&mut self, now: Time) {
        let shared = &self.shared;
        let traffic = self.node.stack().foreign_traffic();
        let lines = self.warnings.lines(now, traffic, |m| shared.label(Address(m)));
        for l in lines {
            log!(warn, shared, code = l.code, jgrp = l.jgrp; "{}", l.text);
        }
    }

    /// Publishes the send windows to the channel's handles.
    fn publish(&mut self, now: Time) {
        if self.grants_published.take_if(|count| *count != self.node.grants_received()).is_some() {
            self.dirty_queues.push(QueueId::Multicast);
        }
        if !self.dirty_queues.is_empty() || self.pending.has_completed() {
            self.publish_windows();
        }
        self.direct_routes.publish(now, &self.node, &self.shared.commands);
        if !self.has_waiting_sends() && std::mem::take(&mut self.is_blocked) {
            *self.shared.blocked.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }

    #[inline(never)]
    fn publish_windows(&mut self) {
        let mut queues = std::mem::take(&mut self.dirty_queues);
        queues.extend(self.pending.completed_queues());

        queues.sort_unstable();
        queues.dedup();
        queues.retain(|&queue| {
            let completed = self.pending.take_completed(queue);
            let dest = match queue {
                QueueId::Multicast => None,
                QueueId::Unicast(to) => Some(to),
                QueueId::Free => return false,
            };
            let max = match dest.is_none_or(|to| self.node.stack().group().is_member(to)) {
                true => *self.max.entry(queue).or_insert_with(|| self.node.max_send_credit(dest)),
                false => 0,
            };
            let update = self.node.window_update(dest, max, completed);
            // While credit is missing, publish the queue again in the next turn, so that senders see
            // new credit as soon as it arrives.
            let awaits_grant = dest.is_none() && !self.node.window_grows_without_grant();
            if awaits_grant {
                self.grants_published = Some(self.node.grants_received());
            }
            let enough = if dest.is_some() || awaits_grant { max / 2 } else { max };
            let is_low =
                update.capacity.as_ref().is_some_and(|c| c.credit < enough || !c.queue_open);
            self.updates.push(update);
            is_low
        });
        self.dirty_queues = queues;
        if !self.updates.is_empty() {
            self.shared.commands.publish(self.updates.drain(..));
        }
    }

    fn update_stats(&mut self, now: Time) {
        match (!self.has_waiting_sends(), self.waiting_since) {
            (false, None) => self.waiting_since = Some(now),
            (unblocked, Some(since)) => {
                self.stats.blocked_on_credits += now.since(since);
                self.waiting_since = (!unblocked).then_some(now);
            }
            (true, None) => {}
        }
        let net = self.net.counters();
        self.stats.turns += 1;
        self.stats.system_calls = net.system_calls;
        self.stats.bytes_sent = net.bytes_sent;
        self.stats.bytes_received = net.bytes_received;
        self.stats.datagrams_sent = net.datagrams_sent;
        self.stats.datagrams_received = net.datagrams_received;
        self.stats.datagrams_dropped = net.datagrams_dropped;
        self.stats.datagrams_overflowed = net.datagrams_overflowed;
        self.stats.socket_errors = net.errors;
        *self.shared.stats.lock().unwrap_or_else(PoisonError::into_inner) = self.stats;
    }

    #[cold]
    fn flush_and_end(&mut self, now: Time, how: ChannelStatus) {
        match self.phase {
            Phase::Running | Phase::Leaving { .. } => {
                let timeout =
                    if self.providers.is_empty() { FLUSH_TIMEOUT } else { REMOVAL_TIMEOUT };
                self.phase = Phase::Flushing { deadline: now + timeout, how };
                // Let the protocols close their connections gracefully. To the members that monitor
                // this one, an abrupt close looks like a crash.
                self.node.stack_mut().stop(now);
                self.node.end_turn(now);
                self.apply_raw_ops(now);
                self.net.apply(now, RawOp::Finished);
                self.net.flush();
            }
            Phase::Flushing { .. } | Phase::Stopped => {}
        }
    }

    fn advance_phase(&mut self, now: Time) {
        match self.phase {
            Phase::Leaving { deadline } if now >= deadline => {
                self.flush_and_end(now, ChannelStatus::Unconfirmed)
            }
            Phase::Flushing { deadline, how }
                if now >= deadline || self.net.is_flushed() && self.providers.is_idle() =>
            {
                self.end(how)
            }
            Phase::Running | Phase::Leaving { .. } | Phase::Flushing { .. } | Phase::Stopped => {}
        }
    }

    /// Closes all sockets, then notifies all handles and pending operations.
    #[cold]
    fn end(&mut self, how: ChannelStatus) {
        self.phase = Phase::Stopped;
        self.net.close();
        self.providers = Providers::default();
        self.shared.commands.shut();
        self.pending = Pending::default();
        self.shared.work.start_draining();
        self.shared.routes.close();
        self.shared.services.close();
        self.transfers.close();
        self.shared.stop_listening();
        self.join = None;

        self.shared.view.modify(|w| w.closed = true);

        log!(debug, self.shared; "member ended: {how:?}");
        // Flush the log first, because the process may exit as soon as the application learns that
        // the member has ended.
        crate::log::flush();
        self.shared.ended.modify(|ended| *ended = how);
    }
}

/// Returns whether a request may use multicast credit.
fn may_multicast(request: &Request) -> bool {
    match request {
        Request::Messages(MessageBatch::Run(run), _) if run.is_direct => false,
        Request::Messages(_, (queue, _)) => !matches!(queue, QueueId::Unicast(_)),
        Request::Operation { waiter, .. } => waiter.direct_route.is_none(),
        Request::Consumed(_) | Request::GateChanged => false,
        // An RPC response is a unicast.
        Request::Command(Command::Operation(o)) => {
            o.service != rgroups_core::services::rpc::SERVICE
        }
        _ => true,
    }
}

fn is_from_peer(ev: &RawEvent) -> bool {
    matches!(ev, RawEvent::Datagram { .. } | RawEvent::Received { .. })
}

/// Returns whether the event is addressed to a service, which may respond to it within the same
/// turn.
fn is_for_service(ev: &AppEvent) -> bool {
    matches!(ev, AppEvent::Notice(_) | AppEvent::Resolved { result: OpResult::Service(_), .. })
}

/// The descriptor is readable whenever the member has input.
#[cfg(unix)]
impl std::os::fd::AsRawFd for Member {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.net.as_raw_fd()
    }
}

/// Ends the member even if its driver panics or is cancelled, so that no caller waits forever.
impl Drop for Member {
    fn drop(&mut self) {
        if !matches!(self.phase, Phase::Stopped) {
            self.end(ChannelStatus::Unconfirmed);
        }
    }
}
