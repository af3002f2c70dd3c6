//! The admission layer, where application operations enter the stack (docs/internals/stack.md).
//!
//! It validates a send before anything is committed, queues messages in order while the layers
//! below have no capacity, and enforces the deadlines of operations. A message that was passed down
//! can only be withdrawn by the layers below, and only until flow control admits it. Without
//! backpressure from below, messages are not queued here.

mod abandoning;
mod allowance;
mod lingering;
mod multicast_routes;
mod queues;

pub use allowance::ALLOWANCE as NO_FC_ALLOWANCE;
pub use lingering::LONGEST_LINGER;

use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::protocols::routes;
use crate::stack::app;
use crate::stack::app::{StateEnd, StateFailure};
use crate::stack::event::FlushGoal;
use crate::stack::query::SendCapacity;
use crate::stack::queued::{Filter, Path, Paths};
use crate::stack::size::{MAX_PAYLOAD_LEN, too_large};
use crate::types::send;
use crate::types::send::SyncRequest;
use crate::types::small_map::SmallMap;
use crate::wire::{Address, Flags, Hints};
use crate::{
    AckEvent, AppEvent, Command, Cx, Dir, Event, Facility, Flow, FlowEvent, Group, GroupChange,
    Interests, Mark, MembershipEvent, Message, MessageRun, OpId, Operation, Pool, Protocol, Query,
    Replied, RouteEvent, RunFlow, SendRefusal, SendToken, Spec, StateEvent, Time, TimerKey,
    Traffic, Uuid, ViewId, Withdrawal,
};
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use allowance::BypassBuckets;
use core::time::Duration;
use lingering::{LINGER, Lingering};
use multicast_routes::MulticastRoutes;
use queues::{
    Destination, QueueKey, QueuedMessage, Queues, Totals, acks_cover_earlier, blocked_by_earlier,
    capacity, is_queued, key_of, start_head_wait, subset, would_overtake,
};

crate::attributes! {
    /// The admission layer, which queues sends under backpressure.
    pub struct AdmissionConfig for "ADMISSION" {
        /// Maximum number of messages queued above the protocols, for all destinations together.
        /// Further sends are refused with "would block". Replies that were accepted into the reserve
        /// do not count. Default 100,000.
        max_waiting: u64 = 100_000,
    }
}

/// The layer that admits application operations. It is above all configured protocols, and below
/// the RPC correlator.
#[derive(Debug, Default)]
pub struct Admission {
    config: AdmissionConfig,
    state: State,
    /// The messages that wait for capacity, by queue.
    waiting: Queues,
    /// The serial number of the next message.
    serial: u64,
    /// The driver's last report of how many requests it has accepted and submitted.
    backlog: app::Backlog,
    /// The limit on reliable messages that bypass flow control.
    allowance: BypassBuckets,
    /// The totals of `waiting`.
    totals: Totals,
    /// See [`Command::ReaderWaits`].
    reader_waits: bool,
    /// The number of `operations` that fetch a state.
    state_transfers: usize,
    /// The application's operations that have not completed.
    operations: SmallMap<OpId, PendingLocation>,
    /// The number of operations whose deadline expired.
    expired: u64,
    /// Whether an operation was pending at the end of the last turn.
    reported_pending: bool,
    /// Whether too many of this member's multicasts are unstable. While this is set, new multicasts
    /// wait here, even those that are exempt from flow control.
    window_full: bool,
    /// How long a multicast (index 0) and a unicast (index 1) may wait for credit before the send
    /// fails. `None` unless the `slow_member` policy of flow control is `fail`.
    send_timeouts: [Option<Duration>; 2],
    /// The destinations (`None` for all members) of messages whose arrival no acknowledgement or
    /// reply will confirm. Before leaving, this member asks these destinations for confirmation.
    unconfirmed_destinations: BTreeSet<Option<Uuid>>,
    multicast_routes: MulticastRoutes,
    /// Whether the application has sent a direct message, whose arrival a leave waits for too.
    has_sent_direct: bool,
    /// The last [`Command::LingerUntil`].
    linger_deadline: Option<Time>,
    /// The view against which the destinations of waiting messages were last checked.
    checked_view: Option<ViewId>,
}

/// Where an operation is pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingLocation {
    /// In this layer or below, with a deadline timer here.
    Timed,
    /// In this layer or below.
    Below,
    /// In the state transfer layer, which holds messages meanwhile.
    StateTransfer,
    /// In a service above this layer.
    Above,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum State {
    /// No view has been installed since the application connected.
    #[default]
    Joining,
    /// Messages can be sent.
    Open,
    /// The application has closed the channel, and its messages are not confirmed yet.
    Lingering(Lingering),
    /// The member has left or is leaving.
    Closed,
}

impl State {
    fn is_closed(&self) -> bool {
        matches!(self, State::Lingering(_) | State::Closed)
    }
}

/// The time for which a message is blocked before the application is notified.
const REPORT_AFTER: Duration = Duration::from_secs(1);
/// The most waiting messages that are passed down before the capacity is queried again. It bounds
/// the excess over limits that a layer reports only once they are reached, as RSVP does.
const MAX_BURST: u64 = 8192;

/// Timer for passing down more queued messages after the layers below have processed the previous
/// ones.
const RETRY: TimerKey = TimerKey(u64::MAX - 1);

/// Timer for `Blocked` events. Every other key except [`RETRY`] and [`LINGER`] is the deadline of
/// the operation with that id.
const REPORT: TimerKey = TimerKey(u64::MAX);

impl Admission {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: AdmissionConfig) -> Self {
        Self { config, serial: 1, reader_waits: true, ..Self::default() }
    }

    fn send(&mut self, mut send: send::SendRequest, cx: &mut Cx<'_>) {
        if send.message.hints.contains(Hints::CONTROL) {
            return cx.send_down(send.message);
        }
        let flagged = send.message.has(Flags::RSVP) && !send.message.has(Flags::RSVP_NB);
        if flagged
            && send.sync.is_none()
            && send.op.is_some()
            && let Some((level, timeout)) = cx.ask_below(|reply| Query::SyncDefaults(reply))
        {
            cx.mark(Mark::RsvpFlagSetsDeadline);
            // The timeout starts now, and so includes the wait for credit.
            send.sync = Some(send::AckOptions { level, timeout: Some(timeout), to: None });
        }
        let until = send.sync.as_ref().and_then(|s| s.timeout).map(|t| cx.now + t);
        // A deadline withdraws the message only if it has not been admitted by then.
        let timeout = self.send_timeouts[usize::from(send.message.dest.is_some())];
        let credit_deadline = timeout.map(|t| cx.now + t);
        let deadline = send.deadline.into_iter().chain(until).chain(credit_deadline).min();
        let token = send.op.map(|op| {
            self.operations.insert(
                op,
                if deadline.is_some() { PendingLocation::Timed } else { PendingLocation::Below },
            );
            cx.app_token(op)
        });
        if let Some(why) = self.refusal(&send, cx) {
            return cx.resolve_if_awaited(token, Err(why));
        }
        let mut msg = Message::from(send.message);
        msg.sync = send.sync.map(|s| Box::new(SyncRequest { level: s.level, until, to: s.to }));
        msg.token = token;
        if msg.sync.is_some() {
            // `RSVP_NB` means that the caller does not wait for acknowledgements. This caller has
            // asked to wait, so the flag is cleared.
            msg.flags -= Flags::RSVP_NB;
        }
        if msg.sync.is_some() || msg.has(Flags::RSVP) {
            // A synchronous message is always sent reliably. Without a sequence number it could not
            // be retransmitted, and its acknowledgement could not confirm earlier messages.
            msg.flags -= Flags::NO_RELIABILITY;
        } else if msg.has(Flags::NO_RELIABILITY) {
            // An unreliable message requests no acknowledgements. If it were lost, none would
            // arrive.
            msg.flags -= Flags::RSVP_NB;
        }
        if let (Some(op), Some(at)) = (send.op, deadline) {
            cx.arm(TimerKey(op.0), at);
        }
        if msg.hints.contains(Hints::DIRECT) {
            msg.hints.set(Hints::DONT_BLOCK, send.try_only);
            self.number_direct(&mut msg);
            return cx.send_down(msg);
        }
        if msg.sync.is_none() {
            self.unconfirmed_destinations.insert(msg.dest.as_ref().and_then(Address::uuid));
        }
        self.pass_or_queue(msg, send.try_only, cx);
    }

    /// Prepares a direct message. It never waits here, because ROUTES has a queue for each route.
    fn number_direct(&mut self, msg: &mut Message) {
        msg.serial = self.next_serial();
        self.has_sent_direct |= !msg.hints.contains(Hints::AWAITED);
        msg.hints -= Hints::AWAITED;
    }

    /// Passes the message down if there is capacity and its queue is empty; otherwise queues or
    /// refuses it.
    fn pass_or_queue(&mut self, mut msg: Message, try_only: bool, cx: &mut Cx<'_>) {
        msg.serial = self.next_serial();
        let key = key_of(&msg);
        if key.0 == Destination::All {
            self.multicast_routes.record_message(cx.local(), &msg);
        }
        let bytes = msg.length() as u64;
        let behind = self.waiting.contains_key(&key);
        let capacity = self.capacity_for(&msg, cx);
        let enters = !behind && capacity.queue_open;
        // A message without a token cannot be refused, because its send has completed.
        let is_over_limit = msg.token.is_some() && self.totals.awaited >= self.config.max_waiting;
        if !enters && (try_only || is_over_limit) {
            return cx.discard(&mut msg, SendRefusal::WouldBlock { by: capacity.limited_by });
        }
        if try_only {
            // The layer that would queue the message decides whether it can be sent immediately.
            msg.hints |= Hints::DONT_BLOCK;
        }
        if enters {
            return self.pass_down(msg, false, cx);
        }
        let waiting = QueuedMessage { msg, bytes, head_since: cx.now, reported: false };
        self.totals.add(&waiting);
        self.waiting.entry(key).or_default().push_back(waiting);
        self.rearm(cx);
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial - 1
    }

    /// Passes a message to the layers below. `behind_others` means that earlier messages were
    /// passed in this step, and those layers have not seen them yet.
    fn pass_down(&mut self, mut msg: Message, behind_others: bool, cx: &mut Cx<'_>) {
        if !msg.has(Flags::NO_RELIABILITY) {
            if msg.has(Flags::NO_FC) && !self.may_bypass_credit(&msg, behind_others, cx) {
                msg.flags -= Flags::NO_FC;
            }
            if !msg.has(Flags::NO_FC) && subset(&msg).is_empty() {
                let dest = msg.dest.as_ref().and_then(Address::uuid);
                let op = msg.token.as_ref().and_then(SendToken::op);
                self.allowance.refill(dest, msg.length() as u64, op);
            }
        }
        cx.send_down(msg);
    }

    /// Returns whether a reliable message may keep the flag `NO_FC` and so bypass flow control. It
    /// may not if it could overtake earlier messages that must be delivered first or that its
    /// acknowledgement has to confirm, or if the destination's byte allowance for such messages is
    /// used up.
    #[inline(never)]
    fn may_bypass_credit(&mut self, msg: &Message, behind_others: bool, cx: &Cx<'_>) -> bool {
        let key = key_of(msg);
        let dest = match key.0 {
            Destination::All => None,
            Destination::One(member) => Some(member),
            Destination::Subset => return false,
        };
        let (path, covers) = (Path::of(msg, dest.is_none(), cx), acks_cover_earlier(msg));
        let earlier =
            Filter { dest, before: msg.serial, paths: Paths::Only(path), accepted_only: !covers };
        let overtakes = match path {
            Path::Ordered => true,
            Path::OutOfBand if !covers => false,
            Path::OutOfBand | Path::Regular => behind_others || earlier.matches_below(cx),
        };
        let (bytes, window_full) = (msg.length() as u64, self.window_full);
        let would_wait = || !capacity(key, bytes, window_full, cx).immediate;
        !overtakes && self.allowance.take(dest, bytes, would_wait)
    }

    /// Returns the reason why the message cannot be sent at all, if there is one.
    fn refusal(&self, send: &send::SendRequest, cx: &Cx<'_>) -> Option<SendRefusal> {
        if self.state != State::Open || cx.group().view.is_none() {
            return Some(SendRefusal::Closed);
        }
        let dest = match &send.message.dest {
            Some(a @ (Address::Uuid(_) | Address::Flags(_) | Address::Extended(_))) => a.uuid(),
            // Physical and site addresses are left to the layers that handle them.
            Some(
                Address::Ip(_) | Address::Site(_) | Address::SiteMaster(_) | Address::Millis(_),
            )
            | None => None,
        };
        let subset = send.sync.iter().flat_map(|s| s.to.iter().flatten().copied());
        if let Some(non_member) = dest.into_iter().chain(subset).find(|m| !cx.is_member(*m)) {
            return Some(SendRefusal::NotMember(non_member));
        }
        if let Some(refusal) = too_large(&send.message, cx) {
            return Some(refusal);
        }
        if send.message.hints.contains(Hints::DIRECT) && !has_routes(cx) {
            return Some(SendRefusal::NoService(routes::SERVICE));
        }
        let no_rsvp =
            send.sync.is_some() && cx.ask_below(|reply| Query::SyncDefaults(reply)).is_none();
        no_rsvp.then_some(SendRefusal::NoRsvp)
    }

    /// Starts a state transfer. It counts as a pending operation, so this member keeps granting
    /// credit for unconsumed messages (overdraft) while it waits.
    #[cold]
    fn fetch_state(&mut self, request: app::FetchState, cx: &mut Cx<'_>) {
        self.operations.insert(request.op, PendingLocation::StateTransfer);
        self.state_transfers += 1;
        let end = match (&self.state, cx.ask_below(|reply| Query::StateLimit(reply))) {
            (State::Lingering(_) | State::Closed, _) => StateEnd::Closed,
            (State::Joining | State::Open, None) => StateEnd::NotInStack,
            (State::Joining | State::Open, Some(_)) => {
                return cx.raise(Dir::Down, StateEvent::FetchState(request));
            }
        };
        cx.answer_fetch(request.op, Err(StateFailure { end, tried: Vec::new() }));
    }

    /// Starts a flush. RSVP completes it and enforces its timeout. No deadline timer is needed
    /// here, because a flush only waits for earlier messages and has no message of its own to
    /// withdraw.
    #[cold]
    fn flush(&mut self, op: OpId, timeout: Option<Duration>, goal: FlushGoal, cx: &mut Cx<'_>) {
        self.operations.insert(op, PendingLocation::Below);
        let why = match cx.ask_below(|reply| Query::SyncDefaults(reply)) {
            _ if self.state != State::Open => SendRefusal::Closed,
            None => SendRefusal::NoRsvp,
            Some(_) => {
                let until = timeout.map(|t| cx.now + t);
                return cx.raise(Dir::Down, AckEvent::Flush { op, until, goal });
            }
        };
        let token = cx.app_token(op);
        cx.resolve(token, Err(why));
    }

    /// Passes an operation to its service, which completes it and enforces its timeout.
    fn operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        let Operation { service, op, .. } = operation;
        let is_open = self.state == State::Open && cx.group().view.is_some();
        let routed = match is_open {
            true => cx.route(operation).ok_or(SendRefusal::NoService(service)),
            false => Err(SendRefusal::Closed),
        };
        let Some(op) = op else { return };
        self.operations.insert(
            op,
            if routed == Ok(Dir::Up) { PendingLocation::Above } else { PendingLocation::Below },
        );
        if let Err(why) = routed {
            let token = cx.app_token(op);
            cx.resolve(token, Err(why));
        }
    }

    fn change_interest(&mut self, event: RouteEvent, cx: &mut Cx<'_>) {
        if let RouteEvent::AwaitInterest { op, .. } = event {
            self.operations.insert(op, PendingLocation::Below);
            let refusal = if self.state != State::Open {
                Some(SendRefusal::Closed)
            } else {
                (!has_routes(cx)).then_some(SendRefusal::NoService(routes::SERVICE))
            };
            if let Some(why) = refusal {
                let token = cx.app_token(op);
                return cx.resolve(token, Err(why));
            }
        }
        cx.raise(Dir::Down, event);
    }

    fn capacity(&self, key: QueueKey, bytes: u64, cx: &Cx<'_>) -> SendCapacity {
        capacity(key, bytes, self.window_full, cx)
    }

    /// Returns whether this message may be passed down, and which members block it otherwise.
    fn capacity_for(&self, msg: &Message, cx: &Cx<'_>) -> SendCapacity {
        let mut capacity = self.capacity(key_of(msg), msg.length() as u64, cx);
        if let Some(member) = blocked_by_earlier(&self.waiting, msg) {
            (capacity.queue_open, capacity.limited_by) = (false, [member].into());
        } else if would_overtake(&self.waiting, msg, cx) {
            capacity.queue_open = false;
            if let Some(unsent) = cx.ask_below(|reply| Query::Unsent(reply)) {
                capacity.limited_by = unsent.by;
            }
        }
        capacity
    }

    /// Passes down as many queued messages as there is capacity for, each queue in order.
    #[inline(never)]
    fn retry(&mut self, cx: &mut Cx<'_>) {
        self.refuse_to_departed(cx);
        // The layers below see these messages only after this method returns, so the capacity that
        // they report does not reflect them yet. Count the bytes and messages passed down here.
        let (mut bytes, mut messages) = (0u64, 0u64);
        let mut paths: Vec<Path> = Vec::new();
        for key in self.waiting.keys().copied().collect::<Vec<_>>() {
            let Some(mut queue) = self.waiting.remove(&key) else { continue };
            let mut capacity = self.capacity(key, queue.front().map_or(0, |w| w.bytes), cx);
            if let (Destination::All, Some(left)) =
                (key.0, cx.ask_below(|reply| Query::SendWindowCapacity(reply)))
            {
                capacity.free_bytes = capacity.free_bytes.min(left);
            }
            let mut open = capacity.queue_open;
            while open
                && messages < MAX_BURST
                && let Some(next) = queue.front()
                && blocked_by_earlier(&self.waiting, &next.msg).is_none()
            {
                let path = Path::of(&next.msg, key.0 == Destination::All, cx);
                let other_path_in_flight = paths.iter().any(|earlier| *earlier != path);
                if (other_path_in_flight && acks_cover_earlier(&next.msg))
                    || would_overtake(&self.waiting, &next.msg, cx)
                {
                    break;
                }
                if !paths.contains(&path) {
                    paths.push(path);
                }
                let Some(w) = queue.pop_front() else { break };
                self.totals.remove(&w);
                bytes = bytes.saturating_add(w.bytes);
                messages += 1;
                open = bytes < capacity.free_bytes && messages < capacity.free_messages;
                self.pass_down(w.msg, messages > 1, cx);
                start_head_wait(&mut queue, cx.now);
            }
            if !queue.is_empty() {
                self.waiting.insert(key, queue);
            }
        }
        if messages > 0 && !self.waiting.is_empty() {
            // The layers below emit `Writable` only after their queue was full. These messages may
            // not fill it, so retry by timer instead of waiting for that event.
            cx.arm(RETRY, cx.now);
        }
        self.rearm(cx);
    }

    /// Withdraws an operation, in whichever layer it is pending.
    #[cold]
    fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) {
        match self.operations.get(&op) {
            None => return,
            Some(PendingLocation::Above) => {
                return cx.raise(Dir::Up, FlowEvent::Withdraw { op, cause });
            }
            Some(
                PendingLocation::Timed | PendingLocation::Below | PendingLocation::StateTransfer,
            ) => {}
        }
        self.expired += u64::from(cause == Withdrawal::Expired);
        let found = self.waiting.iter().find_map(|(key, queue)| {
            queue.iter().position(|w| w.op() == Some(op)).map(|at| (*key, at))
        });
        let Some((key, at)) = found else {
            return cx.raise(Dir::Down, FlowEvent::Withdraw { op, cause });
        };
        let Some(queue) = self.waiting.get_mut(&key) else { return };
        let taken = queue.remove(at);
        if at == 0 {
            start_head_wait(queue, cx.now);
        }
        if queue.is_empty() {
            self.waiting.remove(&key);
        }
        if let Some(mut w) = taken {
            self.totals.remove(&w);
            let why = cause.refusal(|| self.capacity_for(&w.msg, cx).limited_by);
            cx.discard(&mut w.msg, why);
        }
        // The message may have blocked another queue.
        cx.arm(RETRY, cx.now);
        self.rearm(cx);
    }

    /// Refuses the waiting messages whose destinations have all left. It checks the installed view
    /// instead of waiting for the view event, because a state transfer may hold that event back.
    fn refuse_to_departed(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = cx.group().view.as_ref().filter(|v| Some(v.id) != self.checked_view)
        else {
            return;
        };
        let view = view.clone();
        self.checked_view = Some(view.id);
        let gone = |(to, _): QueueKey, w: &QueuedMessage| {
            let named = match &to {
                Destination::One(member) => core::slice::from_ref(member),
                Destination::All | Destination::Subset => subset(&w.msg),
            };
            let all_gone = named.iter().all(|m| !view.contains(*m));
            named.first().filter(|_| all_gone).copied().map(SendRefusal::NotMember)
        };
        self.refuse_waiting(gone, cx);
    }

    /// Refuses the queued messages for which `which` returns a reason.
    #[cold]
    fn refuse_waiting(
        &mut self,
        which: impl Fn(QueueKey, &QueuedMessage) -> Option<SendRefusal>,
        cx: &mut Cx<'_>,
    ) {
        self.waiting.retain(|key, queue| {
            let first_goes = queue.front().is_some_and(|w| which(*key, w).is_some());
            queue.retain_mut(|w| match which(*key, w) {
                Some(why) => {
                    cx.mark_if(Mark::SendToDepartedRefusedDuringFetch, || {
                        matches!(why, SendRefusal::NotMember(_))
                            && self
                                .operations
                                .values()
                                .any(|at| matches!(at, PendingLocation::StateTransfer))
                    });
                    self.totals.remove(w);
                    cx.discard(&mut w.msg, why);
                    cx.arm(RETRY, cx.now);
                    false
                }
                None => true,
            });

            if first_goes {
                start_head_wait(queue, cx.now);
            }
            !queue.is_empty()
        });
        self.rearm(cx);
    }

    /// Emits `Blocked` once for each queue head that has waited for [`REPORT_AFTER`].
    fn report(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        let due = |w: &QueuedMessage| !w.reported && w.head_since + REPORT_AFTER <= now;
        for w in self.waiting.values().filter_map(VecDeque::front).filter(|w| due(w)) {
            let by = self.capacity_for(&w.msg, cx).limited_by;
            cx.notify_app(AppEvent::Blocked { op: w.op(), by, since: w.head_since });
        }
        for w in self.waiting.values_mut().filter_map(VecDeque::front_mut) {
            w.reported |= due(w);
        }
    }

    fn rearm(&mut self, cx: &mut Cx<'_>) {
        let fronts = self.waiting.values().filter_map(VecDeque::front);
        let due = fronts.filter(|w| !w.reported).map(|w| w.head_since + REPORT_AFTER).min();
        cx.set_timer(REPORT, due);
    }
}

impl Protocol for Admission {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Both,
                events: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::Admission],
            ..Spec::new("ADMISSION")
        }
    }

    fn start(&mut self, _cx: &mut Cx<'_>) {
        self.state = State::Joining;
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.close_immediately(cx);
    }

    /// Passes a run down as a unit if each of its messages would be passed down immediately.
    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if run.is_direct {
            if self.state != State::Open {
                run.payloads.clear();
            }
            run.serial = self.next_serial();
            self.has_sent_direct = true;
            return RunFlow::Pass;
        }
        let to = run.to();
        let key = (to.map_or(Destination::All, Destination::One), false);
        let open =
            self.state == State::Open && to.map_or(cx.group().view.is_some(), |m| cx.is_member(m));
        let waits = |key| self.waiting.contains_key(&key);
        let behind = waits(key) || to.is_some() && waits((Destination::Subset, false));
        if !open || behind || run.longest() as u64 > MAX_PAYLOAD_LEN {
            return RunFlow::Split;
        }
        self.unconfirmed_destinations.insert(to);
        let capacity = self.capacity(key, run.longest() as u64, cx);
        let window_capacity = match to {
            None => cx.ask_below(|reply| Query::SendWindowCapacity(reply)).unwrap_or(u64::MAX),
            Some(_) => u64::MAX,
        };
        let cost = run.cost(MIN_MESSAGE_COST);
        let sent_immediately = capacity.immediate && cost <= capacity.credit;
        let may_wait = cost <= capacity.free_bytes && run.len() as u64 <= capacity.free_messages;
        let fits = (sent_immediately || may_wait) && cost <= window_capacity;
        if !capacity.queue_open || !fits {
            return RunFlow::Split;
        }
        run.serial = self.next_serial();
        if to.is_none() {
            self.multicast_routes.record_run(run);
        }
        self.allowance.refill(to, cost, None);
        RunFlow::Pass
    }

    fn on_command(&mut self, cmd: Command, cx: &mut Cx<'_>) {
        match cmd {
            Command::Send(send) => self.send(send, cx),
            Command::Cancel(op) if !self.operations.contains_key(&op) => {}
            Command::Cancel(op) => self.withdraw(op, Withdrawal::Cancelled, cx),
            Command::FetchState(request) => self.fetch_state(request, cx),
            Command::Flush { op, timeout } => self.flush(op, timeout, FlushGoal::Consumption, cx),
            Command::AwaitDelivery { op, route } => {
                self.flush(op, None, FlushGoal::Delivery(route), cx)
            }
            Command::ReaderWaits(waits) => self.reader_waits = waits,
            Command::UsesRoutes => cx.change(GroupChange::UsesRoutes),
            Command::SuspendMerging(suspends) => cx.change(GroupChange::SuspendMerging(suspends)),
            Command::SuspendJoining(suspends) => cx.change(GroupChange::SuspendJoining(suspends)),
            Command::RequestExclusion => {
                cx.raise(Dir::Down, MembershipEvent::Exclude([cx.local()].into()));
            }
            Command::ReadersProgressed => cx.raise(Dir::Down, FlowEvent::ReadersProgressed),
            Command::Route(event) => self.change_interest(event, cx),
            Command::Operation(operation) => self.operation(operation, cx),
            Command::AnswerState(answer) => {
                if let Some(op) = answer.op {
                    self.operations.insert(op, PendingLocation::Below);
                }
                cx.raise(Dir::Down, StateEvent::AnswerState(answer));
            }
            Command::TakeState(take) => cx.raise(Dir::Down, StateEvent::TakeState(take)),
            Command::Backlog(backlog) => self.backlog = backlog,
            Command::LingerUntil(deadline) => self.linger_deadline = Some(deadline),
            // The stack itself converts these into events and receipts.
            Command::Connect { .. }
            | Command::Disconnect
            | Command::ReportStability
            | Command::Consumed(_) => {}
        }
    }

    /// Queues the messages of a service above with those of the application, so that both keep
    /// their order. Control traffic is never queued.
    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if msg.hints.contains(Hints::DIRECT) {
            self.number_direct(msg);
            return Flow::Pass;
        }
        if !msg.hints.contains(Hints::AWAITED) {
            self.unconfirmed_destinations.insert(msg.dest.as_ref().and_then(Address::uuid));
        }
        msg.hints -= Hints::AWAITED;
        if msg.hints.contains(Hints::CONTROL) {
            return Flow::Pass;
        }
        self.pass_or_queue(core::mem::take(msg), false, cx);
        Flow::Stop
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::Connect)) => {
                self.state = State::Joining;
                self.window_full = false;
            }
            (Dir::Down, Event::Membership(MembershipEvent::Disconnect)) => return self.close(cx),
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, cause })) => {
                let refusal = cause.refusal(Vec::new);
                self.refuse_waiting(|_, w| (w.op() == Some(*op)).then(|| refusal.clone()), cx);
            }
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                if self.state == State::Joining {
                    self.state = State::Open;
                    self.send_timeouts =
                        [Pool::Multicast, Pool::Unicast].map(|p| send_timeout(p, cx));
                }
                self.allowance.install(view);
                self.unconfirmed_destinations.retain(|to| to.is_none_or(|m| view.contains(m)));
                self.retry(cx);
            }
            (Dir::Up, Event::Flow(FlowEvent::SendWindowStatus { full })) => {
                self.window_full = *full;
                self.retry(cx);
            }
            (Dir::Up, Event::Flow(FlowEvent::Writable)) if !self.waiting.is_empty() => {
                self.retry(cx)
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            REPORT => {
                self.report(cx);
                self.rearm(cx);
            }
            RETRY => self.retry(cx),
            LINGER => self.linger(cx),
            TimerKey(op) => self.withdraw(OpId(op), Withdrawal::Expired, cx),
        }
    }

    fn on_sent(&mut self, key: u64, result: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        self.allowance.operation_ended(OpId(key), result.is_ok());
        self.multicast_routes.operation_ended(OpId(key), result.is_ok());
        match self.operations.remove(&OpId(key)) {
            Some(PendingLocation::Timed) => cx.disarm(TimerKey(key)),
            Some(PendingLocation::StateTransfer) => self.state_transfers -= 1,
            Some(PendingLocation::Below | PendingLocation::Above) | None => {}
        }
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        self.refuse_to_departed(cx);
        // A synchronous send may be queued until earlier messages have sequence numbers. No event
        // reports when that happens, so retry at the end of every turn.
        let heads = || self.waiting.values().filter_map(VecDeque::front);
        if !self.waiting.is_empty() && heads().any(|w| acks_cover_earlier(&w.msg)) {
            self.retry(cx);
        }
        let blocks_reader =
            !self.operations.is_empty() && (self.reader_waits || self.state_transfers > 0);
        let pending = blocks_reader || matches!(self.state, State::Lingering(_));
        if pending != self.reported_pending {
            self.reported_pending = pending;
            cx.change(GroupChange::CallsPending(pending));
            if pending {
                cx.raise(Dir::Down, FlowEvent::CallsPending);
            }
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::HeldByAdmission(dest, reply) => {
                let to = dest.map_or(Destination::All, Destination::One);
                let waits = [false, true].iter().any(|oob| self.waiting.contains_key(&(to, *oob)));
                (waits || self.state.is_closed() || self.window_full && to == Destination::All)
                    .then(|| reply.send(()))?
            }
            Query::Queued(filter, reply) => {
                is_queued(&self.waiting, filter).then(|| reply.send(()))?
            }
            Query::AcceptedBytes(reply) => reply.send(self.totals.accepted_bytes),
            Query::QueueFull(reply) if self.totals.awaited >= self.config.max_waiting => {
                reply.send(self.config.max_waiting)
            }
            Query::Submissions(reply) => reply.send((self.serial, self.backlog)),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("waiting_messages", self.totals.messages);
        out("pending_calls", self.operations.len() as u64);
        out("calls_expired", self.expired);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let mut totals = Totals::default();
        for queued in self.waiting.values().flatten() {
            totals.add(queued);
        }
        check.total(self.totals.messages, totals.messages, "waiting messages");
        check.total(self.totals.awaited, totals.awaited, "awaited messages");
        check.total(self.totals.accepted_bytes, totals.accepted_bytes, "accepted bytes");
        let transfers =
            self.operations.values().filter(|at| **at == PendingLocation::StateTransfer);
        check.total(self.state_transfers, transfers.count(), "state transfers");
        check.timer(matches!(self.state, State::Lingering(_)), LINGER, "lingering");
        if check.is_at_rest() {
            check.empty(self.waiting.len(), "send queues");
            check.empty(self.operations.len(), "operations");
            check.require(!self.window_full, "the send window is not full");
            check.only_members(
                self.unconfirmed_destinations.iter().flatten(),
                "the unconfirmed destinations",
            );
        }
    }
}

fn has_routes(cx: &Cx<'_>) -> bool {
    cx.ask_below(|reply| Query::DirectBacklog(reply)).is_some()
}

/// Returns how long a send may wait for credit in this pool, if such sends are to fail.
fn send_timeout(pool: Pool, cx: &Cx<'_>) -> Option<Duration> {
    cx.ask_below(|reply| Query::SendTimeout(pool, reply))
}

#[cfg(test)]
mod tests;
