//! The top layer: where calls of the application enter and wait their turn.
//!
//! It checks what can be checked before anything is committed, keeps what the lines below have no
//! room for, in order, and watches the deadlines of calls. A message that went down is out of its
//! hands: taking it back is asked of the layers below, and works until flow control admits it
//! (DECISIONS 11, 12). Without flow control nothing ever waits here.

mod allowance;
mod lingering;
mod queues;

pub use allowance::ALLOWANCE as NO_FC_ALLOWANCE;
pub use lingering::LONGEST_LINGER;

use crate::protocols::reliable::LEAST_COST;
use crate::protocols::rsvp::MAX_OUTSTANDING;
use crate::stack::app;
use crate::stack::app::{StateEnd, StateFailure};
use crate::stack::query::SendCapacity;
use crate::stack::queued::{Filter, Path, Paths};
use crate::stack::size::{LARGEST, too_large};
use crate::types::send;
use crate::types::send::SyncRequest;
use crate::wire::{Address, Flags, Hints};
use crate::{
    AckEvent, AppEvent, Command, Cx, Dir, Event, Facility, Flow, FlowEvent, Group, GroupChange,
    Interests, MembershipEvent, Message, MessageRun, OpId, Operation, Pool, PrimaryStatus,
    Protocol, Query, Replied, RunFlow, SendRefusal, SendToken, Spec, StateEvent, TimerKey, Traffic,
    Uuid, ViewId, Withdrawal,
};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use allowance::Allowance;
use core::time::Duration;
use lingering::{LINGER, Lingering};
use queues::{
    LineKey, Lines, To, Waiting, covers_earlier, held_up_by, is_queued, key_of, new_first, room,
    subset, would_overtake,
};

crate::attributes! {
    /// The top layer.
    pub struct AdmissionConfig for "ADMISSION" {
        /// Messages that may wait above the protocols, all destinations together; beyond it sends
        /// are refused with "would block". Default 100,000.
        max_waiting: u64 = 100_000,
    }
}

/// The top layer of every stack.
#[derive(Debug)]
pub struct Admission {
    config: AdmissionConfig,
    state: State,
    /// What waits for room, by line.
    waiting: Lines,
    /// The serial number of the next message.
    serial: u64,
    backlog: app::Backlog,
    allowance: Allowance,
    count: u64,
    /// The application's operations that have not completed.
    calls: BTreeMap<OpId, Pending>,
    /// Calls whose time was over.
    expired: u64,
    /// What the layers below were told last.
    told_pending: bool,
    /// Too many own multicasts are not stable: no more are let down, whatever else exempts them.
    window_full: bool,
    /// How long a multicast and a unicast may wait before the call fails, if it is to fail.
    patience: [Option<Duration>; 2],
    /// To whom (`None`: all) something was sent of which nobody is told whether it has arrived.
    addressed: BTreeSet<Option<Uuid>>,
    /// The view against which the destinations of waiting messages were last checked.
    checked_view: Option<ViewId>,
}

/// Where an operation is pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pending {
    /// In this layer or below, with a deadline timer here.
    Timed,
    /// In this layer or below.
    Below,
    /// In a service above this layer.
    Above,
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    /// No view was installed since the application connected.
    Joining,
    /// Messages can be sent.
    Open,
    /// The application has closed, and what it has sent is not through.
    Lingering(Lingering),
    /// The member has left or is leaving.
    Closed,
}

impl State {
    fn is_closed(&self) -> bool {
        matches!(self, State::Lingering(_) | State::Closed)
    }
}

/// How long a call waits before the application hears who limits it (DECISIONS 16).
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// What was let down was taken: perhaps there is room for more.
const RETRY: TimerKey = TimerKey(u64::MAX - 1);

/// Reports; every other timer but [`RETRY`] and [`LINGER`] is the deadline of the call of that number.
const REPORT: TimerKey = TimerKey(u64::MAX);

impl Admission {
    /// With this configuration.
    #[must_use]
    pub fn new(config: AdmissionConfig) -> Self {
        Self {
            config,
            state: State::Joining,
            waiting: BTreeMap::new(),
            serial: 1,
            backlog: app::Backlog::default(),
            allowance: Allowance::default(),
            count: 0,
            calls: BTreeMap::new(),
            expired: 0,
            told_pending: false,
            window_full: false,
            patience: [None; 2],
            addressed: BTreeSet::new(),
            checked_view: None,
        }
    }

    fn send(&mut self, mut send: send::SendRequest, cx: &mut Cx<'_>) {
        let flagged = send.message.has(Flags::RSVP) && !send.message.has(Flags::RSVP_NB);
        if flagged
            && send.sync.is_none()
            && send.op.is_some()
            && let Some((level, timeout)) = cx.ask_below(|reply| Query::SyncDefaults(reply))
        {
            // The timeout counts from the call, and so includes the wait for credit.
            send.sync = Some(send::AckOptions { level, timeout: Some(timeout), to: None });
        }
        let until = send.sync.as_ref().and_then(|s| s.timeout).map(|t| cx.now + t);
        // What is admitted by then goes on: it is taken back only while it waits.
        let patience = self.patience[usize::from(send.message.dest.is_some())];
        let bears = patience.map(|p| cx.now + p);
        let deadline = send.deadline.into_iter().chain(until).chain(bears).min();
        let token = send.op.map(|op| {
            self.calls.insert(op, if deadline.is_some() { Pending::Timed } else { Pending::Below });
            cx.app_token(op)
        });
        if let Some(why) = self.refusal(&send, cx) {
            return refuse(token, why, cx);
        }
        let mut msg = Message::from(send.message);
        msg.sync = send.sync.map(|s| Box::new(SyncRequest { level: s.level, until, to: s.to }));
        msg.token = token;
        if msg.sync.is_some() {
            // Its caller does wait.
            msg.flags -= Flags::RSVP_NB;
        }
        if msg.sync.is_some() || msg.has(Flags::RSVP) {
            // Without a sequence number it could neither be repeated nor cover earlier messages.
            msg.flags -= Flags::NO_RELIABILITY;
        } else if msg.has(Flags::NO_RELIABILITY) {
            // If the message were lost, its id would stay in use for ever.
            msg.flags -= Flags::RSVP_NB;
        }
        if let (Some(op), Some(at)) = (send.op, deadline) {
            cx.arm(TimerKey(op.0), at);
        }
        if msg.sync.is_none() {
            self.addressed.insert(msg.dest.as_ref().and_then(Address::uuid));
        }
        self.enter(msg, send.try_only, cx);
    }

    /// Lets the message down if there is room for it and nothing of its line waits; else it waits.
    fn enter(&mut self, mut msg: Message, try_only: bool, cx: &mut Cx<'_>) {
        msg.serial = self.next_serial();
        let key = key_of(&msg);
        let bytes = msg.length() as u64;
        let behind = self.waiting.contains_key(&key);
        let mut room = self.room_for(&msg, cx);
        if msg.token.is_some() && outside(cx).is_some() {
            room.line_open = false;
            room.limited_by = awaited(cx);
        }
        let enters = !behind && room.line_open;
        if !enters && (try_only || self.count >= self.config.max_waiting) {
            return cx.discard(&mut msg, SendRefusal::WouldBlock { by: room.limited_by });
        }
        if try_only {
            // Whether it can leave at once is seen by the layer that would keep it.
            msg.hints |= Hints::DONT_BLOCK;
        }
        if enters {
            return self.let_down(msg, false, cx);
        }
        let waiting = Waiting { msg, bytes, first_since: cx.now, reported: false };
        self.waiting.entry(key).or_default().push_back(waiting);
        self.count += 1;
        self.rearm(cx);
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial - 1
    }

    /// Passes a message to the layers below. `behind_others`: messages were passed in this step
    /// that those layers do not know of yet.
    fn let_down(&mut self, mut msg: Message, behind_others: bool, cx: &mut Cx<'_>) {
        if !msg.has(Flags::NO_RELIABILITY) {
            if msg.has(Flags::NO_FC) && !self.may_bypass_credit(&msg, behind_others, cx) {
                msg.flags -= Flags::NO_FC;
            }
            if !msg.has(Flags::NO_FC) && subset(&msg).is_empty() {
                let dest = msg.dest.as_ref().and_then(Address::uuid);
                let call = msg.token.as_ref().and_then(SendToken::op);
                self.allowance.refill(dest, msg.length() as u64, call);
            }
        }
        cx.send_down(msg);
    }

    /// Whether a reliable message keeps the flag `NO_FC`. It does not if it would break the
    /// sender's order, escape its own acknowledgement's coverage, or exceed the allowance.
    fn may_bypass_credit(&mut self, msg: &Message, behind_others: bool, cx: &Cx<'_>) -> bool {
        let key = key_of(msg);
        let dest = match key.0 {
            To::All => None,
            To::One(member) => Some(member),
            To::Subset => return false,
        };
        let (path, covers) = (Path::of(msg, dest.is_none(), cx), covers_earlier(msg));
        let earlier =
            Filter { dest, before: msg.serial, paths: Paths::Only(path), accepted_only: !covers };
        let overtakes = match path {
            Path::Ordered => true,
            Path::OutOfBand if !covers => false,
            Path::OutOfBand | Path::Regular => behind_others || earlier.matches_below(cx),
        };
        let (bytes, window_full) = (msg.length() as u64, self.window_full);
        let would_wait = || !room(key, bytes, window_full, cx).immediate;
        !overtakes && self.allowance.take(dest, bytes, would_wait)
    }

    /// Why the message cannot be sent at all, if so.
    fn refusal(&self, send: &send::SendRequest, cx: &Cx<'_>) -> Option<SendRefusal> {
        if self.state != State::Open || cx.group().view.is_none() {
            return Some(SendRefusal::Closed);
        }
        let dest = match &send.message.dest {
            Some(a @ (Address::Uuid(_) | Address::Flags(_) | Address::Extended(_))) => a.uuid(),
            // Physical addresses and those of other sites are for the layers that know them.
            Some(Address::Ip(_) | Address::Site(_) | Address::SiteMaster(_))
            | Some(Address::Millis(_))
            | None => None,
        };
        let subset = send.sync.iter().flat_map(|s| s.to.iter().flatten().copied());
        if let Some(stranger) = dest.into_iter().chain(subset).find(|m| !cx.is_member(*m)) {
            return Some(SendRefusal::NotMember(stranger));
        }
        if let Some(refusal) = too_large(&send.message, cx) {
            return Some(refusal);
        }
        if send.op.is_some() && outside(cx) == Some(PrimaryStatus::No) {
            return Some(SendRefusal::NotPrimary);
        }
        let no_rsvp = send.sync.is_some() && cx.ask_below(|reply| Query::Syncs(reply)).is_none();
        no_rsvp.then_some(SendRefusal::NoRsvp)
    }

    /// A call for a state is a call like others: while it waits, this member goes on granting
    /// credit (DECISIONS 16).
    fn fetch_state(&mut self, call: app::FetchState, cx: &mut Cx<'_>) {
        self.calls.insert(call.op, Pending::Below);
        let end = match (&self.state, cx.ask_below(|reply| Query::StateLimit(reply))) {
            (State::Lingering(_) | State::Closed, _) => StateEnd::Closed,
            (State::Joining | State::Open, None) => StateEnd::NotInStack,
            (State::Joining | State::Open, Some(_)) => {
                return cx.raise(Dir::Down, StateEvent::FetchState(call));
            }
        };
        cx.answer_fetch(call.op, Err(StateFailure { end, tried: Vec::new() }));
    }

    /// RSVP answers the call, and keeps its time: what it waits for was sent already.
    fn flush(&mut self, op: OpId, timeout: Option<Duration>, cx: &mut Cx<'_>) {
        self.calls.insert(op, Pending::Below);
        let why = match cx.ask_below(|reply| Query::Syncs(reply)) {
            _ if self.state != State::Open => SendRefusal::Closed,
            None => SendRefusal::NoRsvp,
            Some(_) => {
                let until = timeout.map(|t| cx.now + t);
                return cx.raise(Dir::Down, AckEvent::Flush { op, until });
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
        self.calls.insert(op, if routed == Ok(Dir::Up) { Pending::Above } else { Pending::Below });
        if let Err(why) = routed {
            let token = cx.app_token(op);
            cx.resolve(token, Err(why));
        }
    }

    fn room(&self, key: LineKey, bytes: u64, cx: &Cx<'_>) -> SendCapacity {
        room(key, bytes, self.window_full, cx)
    }

    /// Whether this message may go down, and which members hold it up otherwise.
    fn room_for(&self, msg: &Message, cx: &Cx<'_>) -> SendCapacity {
        let mut room = self.room(key_of(msg), msg.length() as u64, cx);
        if let Some(member) = held_up_by(&self.waiting, msg) {
            (room.line_open, room.limited_by) = (false, [member].into());
        } else if would_overtake(&self.waiting, msg, cx) {
            room.line_open = false;
            if let Some(unsent) = cx.ask_below(|reply| Query::Unsent(reply)) {
                room.limited_by = unsent.by;
            }
        }
        room
    }

    /// Lets down what there is room for, line by line, each in order.
    fn retry(&mut self, cx: &mut Cx<'_>) {
        self.refuse_to_departed(cx);
        // Nothing goes down before this layer returns, so what was let down is counted here.
        let (mut bytes, mut messages) = (0u64, 0u64);
        let mut paths: Vec<Path> = Vec::new();
        let outside = outside(cx).is_some();
        let mut ids = match cx.ask_below(|reply| Query::Syncs(reply)) {
            Some(open) => (MAX_OUTSTANDING as u64).saturating_sub(open),
            _ => u64::MAX,
        };
        for key in self.waiting.keys().copied().collect::<Vec<_>>() {
            let Some(mut queue) = self.waiting.remove(&key) else { continue };
            let mut room = self.room(key, queue.front().map_or(0, |w| w.bytes), cx);
            if let (To::All, Some(left)) = (key.0, cx.ask_below(|reply| Query::OwnRoom(reply))) {
                room.free_bytes = room.free_bytes.min(left);
            }
            let mut open = room.line_open;
            // Calls wait for the view to be the primary one; what was accepted while it was goes on.
            while open
                && ids > 0
                && let Some(next) = queue.front()
                && (next.op().is_none() || !outside)
                && held_up_by(&self.waiting, &next.msg).is_none()
            {
                let path = Path::of(&next.msg, key.0 == To::All, cx);
                let unseen = paths.iter().any(|earlier| *earlier != path);
                if (unseen && covers_earlier(&next.msg))
                    || would_overtake(&self.waiting, &next.msg, cx)
                {
                    break;
                }
                if !paths.contains(&path) {
                    paths.push(path);
                }
                let Some(w) = queue.pop_front() else { break };
                self.count -= 1;
                bytes = bytes.saturating_add(w.bytes);
                messages += 1;
                ids -= u64::from(w.msg.sync.is_some() || w.msg.has(Flags::RSVP | Flags::RSVP_NB));
                open = bytes < room.free_bytes && messages < room.free_messages;
                self.let_down(w.msg, messages > 1, cx);
                new_first(&mut queue, cx.now);
            }
            if !queue.is_empty() {
                self.waiting.insert(key, queue);
            }
        }
        if messages > 0 && !self.waiting.is_empty() {
            // A line that this did not fill will not say that it has room again.
            cx.arm(RETRY, cx.now);
        }
        self.rearm(cx);
    }

    /// Takes a call's message back, wherever it waits.
    fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) {
        match self.calls.get(&op) {
            None => return,
            Some(Pending::Above) => return cx.raise(Dir::Up, FlowEvent::Withdraw { op, cause }),
            Some(Pending::Timed | Pending::Below) => {}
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
            new_first(queue, cx.now);
        }
        if queue.is_empty() {
            self.waiting.remove(&key);
        }
        if let Some(mut w) = taken {
            self.count -= 1;
            let why = cause.refusal(|| match outside(cx) {
                Some(_) => awaited(cx),
                None => self.room_for(&w.msg, cx).limited_by,
            });
            cx.discard(&mut w.msg, why);
        }
        // It may have held up another line.
        cx.arm(RETRY, cx.now);
        self.rearm(cx);
    }

    /// Refuses the waiting messages whose destinations have all left. This follows the installed view,
    /// not the view event, which a state transfer may hold back.
    fn refuse_to_departed(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = cx.group().view.as_ref().filter(|v| Some(v.id) != self.checked_view)
        else {
            return;
        };
        let view = view.clone();
        self.checked_view = Some(view.id);
        let gone = |(to, _): LineKey, w: &Waiting| {
            let named = match &to {
                To::One(member) => core::slice::from_ref(member),
                To::All | To::Subset => subset(&w.msg),
            };
            let all_gone = named.iter().all(|m| !view.contains(*m));
            named.first().filter(|_| all_gone).copied().map(SendRefusal::NotMember)
        };
        self.refuse_waiting(gone, cx);
    }

    /// Refuses what waits and `which` names.
    fn refuse_waiting(
        &mut self,
        which: impl Fn(LineKey, &Waiting) -> Option<SendRefusal>,
        cx: &mut Cx<'_>,
    ) {
        self.waiting.retain(|key, queue| {
            let before = queue.len();
            let first_goes = queue.front().is_some_and(|w| which(*key, w).is_some());
            queue.retain_mut(|w| match which(*key, w) {
                Some(why) => {
                    cx.discard(&mut w.msg, why);
                    cx.arm(RETRY, cx.now);
                    false
                }
                None => true,
            });
            self.count -= (before - queue.len()) as u64;
            if first_goes {
                new_first(queue, cx.now);
            }
            !queue.is_empty()
        });
        self.rearm(cx);
    }

    /// What is said of the view has changed: sends wait, go on, or are refused; or we leave.
    fn primacy_changed(&mut self, cx: &mut Cx<'_>) {
        match (outside(cx), cx.group().primary) {
            (Some(PrimaryStatus::No), _) => {
                let call = |_: LineKey, w: &Waiting| w.op().map(|_| SendRefusal::NotPrimary);
                self.refuse_waiting(call, cx);
            }
            (_, Some(claim)) if claim.must_leave() && self.state == State::Open => {
                // A minority must stop sending, so the leave does not wait for queued messages.
                if let Some(unsent) = self.unsent(cx) {
                    cx.notify_app(AppEvent::Undelivered { by: unsent.by });
                }
                self.leave(cx);
            }
            _ => self.retry(cx),
        }
    }

    fn report(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        let due = |w: &Waiting| !w.reported && w.first_since + REPORT_AFTER <= now;
        for w in self.waiting.values().filter_map(VecDeque::front).filter(|w| due(w)) {
            let by = match outside(cx) {
                Some(_) => awaited(cx),
                None => self.room_for(&w.msg, cx).limited_by,
            };
            cx.notify_app(AppEvent::Blocked { op: w.op(), by, since: w.first_since });
        }
        for w in self.waiting.values_mut().filter_map(VecDeque::front_mut) {
            w.reported |= due(w);
        }
    }

    fn rearm(&mut self, cx: &mut Cx<'_>) {
        let fronts = self.waiting.values().filter_map(VecDeque::front);
        let due = fronts.filter(|w| !w.reported).map(|w| w.first_since + REPORT_AFTER).min();
        match due {
            Some(at) => cx.arm(REPORT, at),
            None => cx.disarm(REPORT),
        }
    }
}

impl Protocol for Admission {
    fn spec(&self) -> Spec {
        Spec {
            name: "ADMISSION",
            id: None,
            interests: Interests {
                down: Traffic::Both,
                events: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::Admission],
            needs_below: &[],
            needs_above: &[],
        }
    }

    fn start(&mut self, _cx: &mut Cx<'_>) {
        self.state = State::Joining;
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.shut(cx);
    }

    /// A row goes down as a whole if each of its messages would go down at once.
    fn run_down(&mut self, row: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let key = (To::All, false);
        let open = self.state == State::Open && cx.group().view.is_some();
        if !open || self.waiting.contains_key(&key) || row.longest() as u64 > LARGEST {
            return RunFlow::Split;
        }
        self.addressed.insert(None);
        let room = self.room(key, row.longest() as u64, cx);
        let own = cx.ask_below(|reply| Query::OwnRoom(reply)).unwrap_or(u64::MAX);
        let cost = row.cost(LEAST_COST);
        let leaves = room.immediate && cost <= room.credit;
        let may_wait = cost <= room.free_bytes && row.len() as u64 <= room.free_messages;
        let fits = (leaves || may_wait) && cost <= own;
        if !room.line_open || !fits {
            return RunFlow::Split;
        }
        row.serial = self.next_serial();
        self.allowance.refill(None, cost, None);
        RunFlow::Pass
    }

    fn on_command(&mut self, cmd: Command, cx: &mut Cx<'_>) {
        match cmd {
            Command::Send(send) => self.send(send, cx),
            Command::Cancel(op) if !self.calls.contains_key(&op) => {
                cx.raise(Dir::Down, AckEvent::OutcomeDiscarded(op));
            }
            Command::Cancel(op) => self.withdraw(op, Withdrawal::Cancelled, cx),
            Command::FetchState(call) => self.fetch_state(call, cx),
            Command::Flush { op, timeout } => self.flush(op, timeout, cx),
            Command::Operation(operation) => self.operation(operation, cx),
            Command::AnswerState(answer) => {
                if let Some(op) = answer.op {
                    self.calls.insert(op, Pending::Below);
                }
                cx.raise(Dir::Down, StateEvent::AnswerState(answer));
            }
            Command::TakeState(take) => cx.raise(Dir::Down, StateEvent::TakeState(take)),
            Command::Backlog(backlog) => self.backlog = backlog,
            // The stack turns these into events and receipts itself.
            Command::Connect { .. }
            | Command::Disconnect
            | Command::Consumed(_)
            | Command::Overrun(_) => {}
        }
    }

    /// Queues the messages of a service above with those of the application, so that both keep
    /// their order. Control traffic is never queued.
    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if !msg.hints.contains(Hints::AWAITED) {
            self.addressed.insert(msg.dest.as_ref().and_then(Address::uuid));
        }
        if msg.hints.contains(Hints::CONTROL) {
            return Flow::Pass;
        }
        msg.hints -= Hints::AWAITED;
        self.enter(core::mem::take(msg), false, cx);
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
                    self.patience = [Pool::Multicast, Pool::Unicast].map(|p| patience(p, cx));
                }
                self.allowance.install(view);
                self.addressed.retain(|to| to.is_none_or(|m| view.contains(m)));
                self.retry(cx);
            }
            (Dir::Up, Event::Flow(FlowEvent::OwnWindow { full })) => {
                self.window_full = *full;
                self.retry(cx);
            }
            (Dir::Up, Event::Membership(MembershipEvent::Primary(_))) => self.primacy_changed(cx),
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

    fn on_sent(&mut self, key: u64, how: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        self.allowance.call_ended(OpId(key), how.is_ok());
        if self.calls.remove(&OpId(key)) == Some(Pending::Timed) {
            cx.disarm(TimerKey(key));
        }
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        self.refuse_to_departed(cx);
        // No layer announces that the messages that a synchronous send waits for were numbered.
        let mut heads = self.waiting.values().filter_map(VecDeque::front);
        if heads.any(|w| covers_earlier(&w.msg)) {
            self.retry(cx);
        }
        let pending = !self.calls.is_empty() || matches!(self.state, State::Lingering(_));
        if pending != self.told_pending {
            self.told_pending = pending;
            cx.change(GroupChange::CallsPending(pending));
            cx.raise(Dir::Down, FlowEvent::CallsPending(pending));
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::WaitsAbove(dest, reply) => {
                let to = dest.map_or(To::All, To::One);
                let waits = [false, true].iter().any(|oob| self.waiting.contains_key(&(to, *oob)));
                (waits || self.state.is_closed() || self.window_full && to == To::All)
                    .then(|| reply.send(()))?
            }
            Query::Queued(filter, reply) => {
                is_queued(&self.waiting, filter).then(|| reply.send(()))?
            }
            Query::QueueFull(reply) if self.count >= self.config.max_waiting => {
                reply.send(self.config.max_waiting)
            }
            Query::Submissions(reply) => reply.send((self.serial, self.backlog)),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("waiting_messages", self.count);
        out("pending_calls", self.calls.len() as u64);
        out("calls_expired", self.expired);
    }
}

/// What is said of the view, where sends are stopped because it is not known to be the primary one.
fn outside(cx: &Cx<'_>) -> Option<PrimaryStatus> {
    cx.group().sends_suspended(cx.now)
}

/// For whom the agreement on the view waits.
fn awaited(cx: &Cx<'_>) -> Vec<Uuid> {
    cx.ask_below(|reply| Query::PrimaryAwaits(reply)).unwrap_or_default()
}

/// How long a call may wait for credit of this pool, if it is to fail at all.
fn patience(pool: Pool, cx: &Cx<'_>) -> Option<Duration> {
    cx.ask_below(|reply| Query::SendTimeout(pool, reply))
}

fn refuse(token: Option<SendToken>, why: SendRefusal, cx: &mut Cx<'_>) {
    if let Some(t) = token {
        cx.resolve(t, Err(why));
    }
}

#[cfg(test)]
mod tests;
