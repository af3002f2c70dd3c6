//! The flow-control layer: its send side, its queues and the events that unblock them.
//!
//! A wait for credit ends when credit arrives, when the blocking members leave the view, when the
//! message is withdrawn, or when the stack stops. After one second the application is notified of
//! the blocking members.
//!
//! Messages beyond the capacity of the queues wait in a layer above, until `Writable` is raised.

use super::credits::Account;
use super::grants::are_multicasts_held;
use super::send_queue::{Class, QueuedMessage, SendQueue};
use super::slow_receivers::{REMIND, REMIND_DELAY, SlowReceivers};
use super::{FlowSettings, FragmentRefusal, SlowMember, fragment_of};
use crate::protocols::stable::stability_blockers;
use crate::stack::query::{CreditAccount, Outstanding, SendCapacity};
use crate::stack::trace::Admitted;
use crate::types::capabilities;
use crate::wire::{Flags, Hints, ProtId};
use crate::{
    AppEvent, Batch, Consumed, Cx, Dir, Event, Facility, Flow, FlowEvent, FlushEvent,
    FrequentEvents, Group, Interests, Mark, MembershipEvent, Message, MessageRun, OpId, Pool,
    Protocol, Query, Replied, RunFlow, SendRefusal, Spec, TimerKey, Trace, Traffic, Uuid, VecMap,
    ViewChange, Withdrawal,
};
use alloc::vec::Vec;
use core::time::Duration;

/// The time for which a message is blocked before the application is notified.
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// The flags of a grant or a credit request that overtakes data.
pub(super) const EXPEDITED: Flags = Flags::OOB.union(Flags::DONT_BUNDLE);

/// Timer for credit requests, `Blocked` events and exclusions.
const TICK: TimerKey = TimerKey(0);

/// Timer for checking whether a credit request that is still pending shows that an earlier grant
/// was lost, in which case the credit is granted again.
pub(super) const RESYNC: TimerKey = TimerKey(1);

/// Flow control for one pool: MFC (one queue, whose messages are charged to every member) or UFC
/// (one queue per destination).
#[derive(Debug, Default)]
pub struct FlowControl {
    pub(super) pool: Pool,
    /// The protocol id of this layer's headers.
    pub(super) id: ProtId,
    pub(super) settings: FlowSettings,
    /// One account for each member of the view, including this member.
    pub(super) accounts: VecMap<Uuid, Account>,
    /// The non-empty queues by destination; `None` is the multicast queue.
    pub(super) queues: VecMap<Option<Uuid>, SendQueue>,
    /// Total payload bytes in all queues.
    pub(super) waiting_bytes: u64,
    pub(super) waiting_messages: u64,
    /// The incarnation number of the most recently opened account.
    epoch: u32,
    /// Whether too many of this member's multicasts are unstable. The multicast queue is paused
    /// while this is set.
    pub(super) window_full: bool,
    /// The last refused message, whose remaining fragments are discarded.
    pub(super) refused: FragmentRefusal,
    /// The exclusion deadlines, if the policy is `exclude`.
    pub(super) slow_receivers: Option<SlowReceivers>,
    pub(super) counters: Counters,
}

/// Metrics for [`crate::Protocol::inspect`].
#[derive(Debug, Default)]
pub(super) struct Counters {
    blockings: u64,
    blocked_time: Duration,
    pub(super) grants_sent: u64,
    pub(super) grants_received: u64,
    pub(super) requests_sent: u64,
    pub(super) requests_received: u64,
    pub(super) exclusions_requested: u64,
}

impl Protocol for FlowControl {
    fn spec(&self) -> Spec {
        let (traffic, provides): (_, &'static [Facility]) = match self.pool {
            Pool::Unicast => (Traffic::Unicast, &[Facility::UnicastCredits]),
            Pool::Multicast | Pool::Exempt | Pool::Ordered | Pool::Direct => {
                (Traffic::Multicast, &[Facility::MulticastCredits])
            }
        };
        Spec {
            interests: Interests {
                down: traffic,
                up: traffic,
                fragment_runs: true,
                events: true,
                frequent_events: FrequentEvents::CALLS_PENDING,
                consumed: true,
                ..Interests::default()
            },
            provides,
            needs_below: &[Facility::Membership, Facility::ReliableUnicast],
            ..Spec::jgroups(self.id)
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        for dest in self.blocked_destinations() {
            self.refuse_queue(dest, &SendRefusal::Closed, cx);
        }
        self.accounts.clear();
        self.slow_receivers = SlowReceivers::new(&self.settings);
        self.window_full = false;
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if Self::is_exempt(msg) || self.accounts.is_empty() {
            return Flow::Pass;
        }
        let dest = msg.dest.as_ref().and_then(crate::wire::Address::uuid);
        if msg.dest.is_some() && !dest.is_some_and(|d| self.accounts.contains_key(&d)) {
            trace_admitted(msg, cx);
            return Flow::Pass;
        }
        if self.refused.discard_if_refused(msg, cx) {
            return Flow::Stop;
        }
        let (length, limit) = (msg.length() as u64, self.settings.limits.max);
        // A message larger than the maximum credit is refused even if no account would be charged
        // for it now. Otherwise a later fragment of the same message might have to wait for credit
        // that can never suffice.
        if length > limit {
            cx.mark_if(Mark::UnchargedMessageTooLarge, || {
                self.accounts.len() == 1 && msg.hints.contains(Hints::DONT_LOOPBACK)
            });
            self.refused.refuse(msg, SendRefusal::TooLarge { size: length, limit }, cx);
            return Flow::Stop;
        }
        let class = if msg.has(Flags::OOB) { Class::Oob } else { Class::Regular };
        let loops = !msg.hints.contains(Hints::DONT_LOOPBACK);
        let queue = self.queues.get(&dest);
        if queue.is_none_or(|l| l.is_open_to(class, length)) && self.fits(dest, loops, length, cx) {
            if let Some(queue) = self.queues.get_mut(&dest) {
                queue.note_overtaking(length);
            }
            self.spend(dest, loops, length, cx.local());
            trace_admitted(msg, cx);
            return Flow::Pass;
        }
        if msg.hints.contains(Hints::DONT_BLOCK) {
            let mut by = self.members_lacking_credit(dest, loops, length, cx.local());
            self.add_stability_blockers(dest, &mut by, cx);
            self.refused.refuse(msg, SendRefusal::WouldBlock { by }, cx);
            return Flow::Stop;
        }
        self.enqueue(dest, class, core::mem::take(msg), cx);
        Flow::Stop
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        // Such fragments have the flag `NO_FC`.
        if run.fragment.is_some() { RunFlow::Pass } else { self.charge_run(run, cx) }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        self.receive_batch(batch, cx);
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if run.fragment.is_none() {
            self.count_run(run, cx);
        }
        RunFlow::Pass
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(v))) => self.install_view(v, cx),
            (Dir::Up, Event::Flush(FlushEvent::Freeze { .. })) => {
                self.refuse_view_bound(cx);
                self.send_all_queued(cx);
            }
            (Dir::Up, Event::Flow(FlowEvent::SendWindowStatus { full }))
                if self.pool == Pool::Multicast =>
            {
                self.window_full = *full;
                if !full {
                    self.send_queued(None, cx);
                }
            }
            (Dir::Down, Event::Flow(FlowEvent::CallsPending)) => self.overdraw_all(cx),
            (Dir::Down, Event::Flow(FlowEvent::ReadersProgressed)) => self.show_progress(cx),
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, cause })) => {
                self.withdraw(*op, *cause, cx)
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            RESYNC => return self.resynchronise(cx),
            REMIND => return self.remind(cx),
            _ => {}
        }
        for dest in self.blocked_destinations() {
            for class in Class::ALL {
                let Some(queue) = self.queues.get_mut(&dest) else { continue };
                if queue.request_at(class).is_some_and(|at| at <= cx.now) {
                    queue.schedule_next_request(class);
                    if self.request_missing_credit(dest, Some(class), cx) {
                        self.send_queued(dest, cx);
                    }
                }
            }
            self.report_blocked(dest, cx);
        }
        self.exclude_slow_receivers(cx);
        self.rearm(cx);
    }

    fn on_consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        self.handle_consumed(consumed, cx);
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        match query {
            Query::SendCapacity { dest, oob, bytes, reply }
                if dest.is_some() == (self.pool == Pool::Unicast) =>
            {
                let class = if *oob { Class::Oob } else { Class::Regular };
                reply.send(self.capacity(*dest, class, *bytes as u64, group.local))
            }
            Query::Unsent(reply) if self.waiting_messages > 0 => {
                let by = self.all_blockers(group.local).collect();
                reply.send(Outstanding { count: self.waiting_messages, by })
            }
            Query::Queued(filter, reply) => {
                filter.answer(reply, self.queues.get(&filter.dest)?.all().map(|w| &w.msg))
            }
            Query::Credits(pool, reply) if *pool == self.pool => {
                let one = |(m, a): (&Uuid, &Account)| self.gauge(*m, a, group.local);
                reply.send(self.accounts.iter().map(one).collect())
            }
            Query::SendTimeout(pool, reply)
                if *pool == self.pool && self.settings.slow == SlowMember::Fail =>
            {
                reply.send(self.settings.slow_timeout)
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        let average = c.blocked_time.as_micros() as u64 / c.blockings.max(1);
        let sum = |f: fn(&Account) -> u64| self.accounts.values().map(f).sum::<u64>();
        out("number_of_blockings", c.blockings);
        out("average_time_blocked_us", average);
        out("number_of_credit_responses_sent", c.grants_sent);
        out("number_of_credit_responses_received", c.grants_received);
        out("number_of_credit_requests_sent", c.requests_sent);
        out("number_of_credit_requests_received", c.requests_received);
        out("exclusions_asked", c.exclusions_requested);
        out("waiting_bytes", self.waiting_bytes);
        out("waiting_messages", self.waiting_messages);
        out("unconsumed_bytes", sum(|a| a.incoming.unconsumed()));
        out("overdraft_bytes", sum(|a| a.incoming.overdraft()));
        out(
            "lowest_credit",
            self.accounts.values().map(|a| a.outgoing.balance()).min().unwrap_or(0),
        );
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let mut messages = 0;
        let mut bytes = 0;
        for queue in self.queues.values() {
            check.require(!queue.is_empty(), "empty queues are removed");
            for queued in queue.all() {
                messages += 1;
                bytes += queued.length;
                let is_ordered = queued.msg.headers.get(ProtId::SEQUENCER).is_some();
                if is_ordered && queued.msg.is_multicast() {
                    let is_view_bound = queued.msg.hints.contains(Hints::IN_THIS_VIEW);
                    check.require(is_view_bound, "an ordered message waits only within its view");
                }
            }
        }
        check.total(self.waiting_messages, messages, "waiting messages");
        check.total(self.waiting_bytes, bytes, "waiting bytes");
        check.timer(messages > 0 && !self.window_full, TICK, "blocked messages");
        if let Some(view) = &check.group().view {
            check.total(self.accounts.len(), view.members.len(), "accounts");
        }
        let max_credits = self.settings.limits.max;
        for account in self.accounts.values() {
            check.require(
                account.outgoing.balance() <= max_credits,
                "no balance exceeds max_credits",
            );
            check.require(
                account.incoming.overdraft() <= max_credits,
                "no overdraft exceeds max_credits",
            );
            check.timer(account.incoming.resync_at().is_some(), RESYNC, "a credit request");
        }
        if check.is_at_rest() {
            check.only_members(self.accounts.keys(), "the accounts");
            check.empty(self.queues.len(), "blocked destinations");
            check.require(!self.window_full, "the send window is not full");
            for account in self.accounts.values() {
                check.require(account.incoming.unconsumed() == 0, "all messages are consumed");
            }
        }
    }
}

impl FlowControl {
    /// Creates MFC from an [`MfcConfig`](super::MfcConfig), or UFC from a
    /// [`UfcConfig`](super::UfcConfig).
    #[must_use]
    pub fn new(config: impl Into<FlowSettings>) -> Self {
        let settings = config.into();
        let id = if settings.pool == Pool::Unicast { ProtId::UFC } else { ProtId::MFC };
        Self {
            pool: settings.pool,
            id,
            settings,
            slow_receivers: SlowReceivers::new(&settings),
            ..Self::default()
        }
    }

    /// Returns whether the message bypasses flow control in both pools.
    pub(super) fn is_exempt(msg: &Message) -> bool {
        msg.has(Flags::NO_FC)
            || msg.headers.get(ProtId::MFC).is_some()
            || msg.headers.get(ProtId::UFC).is_some()
    }

    #[inline(never)]
    fn enqueue(&mut self, dest: Option<Uuid>, class: Class, msg: Message, cx: &mut Cx<'_>) {
        let length = msg.length() as u64;
        let block_time = self.settings.max_block_time;
        let queue = self.queues.entry(dest).or_insert_with(|| SendQueue::new(block_time));
        let was_empty = queue.is_empty();
        let is_head = queue.head(class).is_none();
        queue.push(class, msg, length, cx.now);
        self.waiting_bytes += length;
        self.waiting_messages += 1;
        if was_empty {
            self.counters.blockings += 1;
            let local = cx.local();
            cx.trace(|| Trace::Blocked { pool: self.pool, by: self.blockers(dest, local) });
        }
        // Only the heads of a queue determine what can be sent and how much credit is requested, so
        // a message queued behind a head needs no further action.
        if is_head {
            self.send_queued(dest, cx);
        }
    }

    /// Sends the queued messages that have credit, and requests the missing credit.
    pub(super) fn send_queued(&mut self, dest: Option<Uuid>, cx: &mut Cx<'_>) {
        while self.queues.contains_key(&dest) {
            self.send_covered(dest, cx);
            if !self.request_missing_credit(dest, None, cx) {
                break;
            }
        }
        self.rearm(cx);
    }

    pub(super) fn send_all_queued(&mut self, cx: &mut Cx<'_>) {
        for dest in self.blocked_destinations() {
            self.send_queued(dest, cx);
        }
    }

    /// Sends queued messages for as long as credit covers the next one.
    fn send_covered(&mut self, dest: Option<Uuid>, cx: &mut Cx<'_>) {
        let was_full = self.is_full();
        let local = cx.local();
        let mut moved = false;
        let Some(mut queue) = self.queues.remove(&dest) else { return };
        while let Some(class) = queue.next(|w| self.fits(dest, loops_back(w), w.length, cx)) {
            let Some(w) = queue.take(class, cx.now) else { break };
            self.spend(dest, loops_back(&w), w.length, local);
            trace_admitted(&w.msg, cx);
            self.uncount_queued(&w);
            cx.send_down(w.msg);
            moved = true;
        }
        self.put_back(dest, queue, cx);
        if was_full && moved {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }

    /// Reinserts a queue that is not empty; otherwise records the end of its blocking.
    pub(super) fn put_back(&mut self, dest: Option<Uuid>, queue: SendQueue, cx: &mut Cx<'_>) {
        if queue.is_empty() {
            self.counters.blocked_time += cx.now.since(queue.blocked_since);
            cx.trace(|| Trace::Unblocked { pool: self.pool });
        } else {
            self.queues.insert(dest, queue);
        }
    }

    pub(super) fn uncount_queued(&mut self, w: &QueuedMessage) {
        self.waiting_bytes -= w.length;
        self.waiting_messages -= 1;
    }

    /// Returns whether the queues have reached `max_blocked` or `max_blocked_messages`.
    pub(super) fn is_full(&self) -> bool {
        self.waiting_bytes >= self.settings.max_blocked
            || self.waiting_messages >= self.settings.max_blocked_messages
    }

    fn blocked_destinations(&self) -> Vec<Option<Uuid>> {
        self.queues.keys().copied().collect()
    }

    /// Returns the accounts that a message to `dest` is charged to. `loops` is whether a multicast
    /// is also delivered to this member.
    pub(super) fn targets(
        &self,
        dest: Option<Uuid>,
        loops: bool,
        local: Uuid,
    ) -> impl Iterator<Item = (Uuid, &Account)> {
        let one = dest.and_then(|d| Some((d, self.accounts.get(&d)?)));
        let all =
            self.accounts.iter().filter(move |(m, _)| dest.is_none() && (loops || **m != local));
        one.into_iter().chain(all.map(|(m, a)| (*m, a)))
    }

    /// Returns whether all targets have credit for a message and its queue is not paused.
    fn fits(&self, dest: Option<Uuid>, loops: bool, length: u64, cx: &Cx<'_>) -> bool {
        let paused = self.window_full && dest.is_none();
        let has_credit = |(_, a): (_, &Account)| a.outgoing.balance() >= a.cost(length);
        !paused && self.targets(dest, loops, cx.local()).all(has_credit)
    }

    /// Adds the members that delay stability to `by`, if the full send window pauses the queue.
    pub(super) fn add_stability_blockers(
        &self,
        dest: Option<Uuid>,
        by: &mut Vec<Uuid>,
        cx: &Cx<'_>,
    ) {
        if self.window_full && dest.is_none() {
            let more = stability_blockers(cx);
            by.extend(more.into_iter().filter(|m| !by.contains(m)).collect::<Vec<_>>());
        }
    }

    /// Returns the members whose credit does not cover a message of `length` bytes.
    #[inline(never)]
    pub(super) fn members_lacking_credit(
        &self,
        dest: Option<Uuid>,
        loops: bool,
        length: u64,
        local: Uuid,
    ) -> Vec<Uuid> {
        self.targets(dest, loops, local)
            .filter(|(_, a)| a.outgoing.balance() < a.cost(length))
            .map(|(m, _)| m)
            .collect()
    }

    fn spend(&mut self, dest: Option<Uuid>, loops: bool, length: u64, local: Uuid) {
        let charge = |a: &mut Account| a.outgoing.spend(a.cost(length));
        match dest {
            Some(d) => self.accounts.get_mut(&d).into_iter().for_each(charge),
            None => self
                .accounts
                .iter_mut()
                .filter(|(m, _)| loops || **m != local)
                .for_each(|(_, a)| charge(a)),
        }
    }

    /// Returns the cost of the queue heads on the account of `m`.
    pub(super) fn heads_cost(&self, dest: Option<Uuid>, m: Uuid, a: &Account, local: Uuid) -> u64 {
        let Some(queue) = self.queues.get(&dest) else { return 0 };
        queue.heads().filter(|w| loops_back(w) || m != local).map(|w| a.cost(w.length)).sum()
    }

    /// Returns the key of the queue that holds messages for `m`.
    pub(super) fn queue_of(&self, m: Uuid) -> Option<Uuid> {
        (self.pool == Pool::Unicast).then_some(m)
    }

    /// Returns the members that block this queue: their credit does not cover its heads.
    pub(super) fn blockers(&self, dest: Option<Uuid>, local: Uuid) -> Vec<Uuid> {
        self.targets(dest, true, local)
            .filter(|(m, a)| a.outgoing.balance() < self.heads_cost(dest, *m, a, local))
            .map(|(m, _)| m)
            .collect()
    }

    /// Returns the members that block any queue.
    pub(super) fn all_blockers(&self, local: Uuid) -> impl Iterator<Item = Uuid> {
        self.queues.keys().flat_map(move |dest| self.blockers(*dest, local))
    }

    /// Requests credit from the members that block this queue. If the head of class `due` has
    /// waited for `max_block_time`, all of them are asked. Otherwise only those are asked that are
    /// not expected to grant enough without a request. Returns whether this member granted credit
    /// to itself.
    fn request_missing_credit(
        &mut self,
        dest: Option<Uuid>,
        due: Option<Class>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let local = cx.local();
        // During a view change, multicasts that were already charged are held below this layer. A
        // receiver that got a request without having received them would wrongly conclude that
        // credit was lost, so no request is sent.
        if dest.is_none() && are_multicasts_held(cx) {
            return false;
        }
        let mut granted_to_self = false;
        for m in self.blockers(dest, local) {
            let Some(a) = self.accounts.get(&m) else { continue };
            let need = self.heads_cost(dest, m, a, local);
            let Some(a) = self.accounts.get_mut(&m) else { continue };
            if cx.group().uses_routes {
                a.outgoing.request_eagerly();
            }
            let request = a.outgoing.request(need, due.is_some(), &self.settings.limits);
            let Some((bytes, is_refill)) = request else { continue };
            // A JGroups member handles an ordered request only when its application has consumed
            // the earlier batches of unicasts. The send window bounds multicasts instead.
            let flags = if dest.is_some() && is_refill { Flags::empty() } else { EXPEDITED };
            granted_to_self |= self.request_credit(m, bytes, flags, cx);
            // A member that has missed the last multicasts without noticing would wrongly conclude
            // from the request that its grant was lost. A reminder makes it request them.
            if dest.is_none() && m != local {
                cx.arm_by(REMIND, cx.now + REMIND_DELAY);
            }
        }
        granted_to_self
    }

    /// Emits `Blocked` once for each head that has waited for [`REPORT_AFTER`].
    fn report_blocked(&mut self, dest: Option<Uuid>, cx: &mut Cx<'_>) {
        let mut by = self.blockers(dest, cx.local());
        self.add_stability_blockers(dest, &mut by, cx);
        let Some(queue) = self.queues.get_mut(&dest) else { return };
        for class in Class::ALL {
            let already_reported = queue.reported_without_op;
            let Some(w) = queue.head_mut(class) else { continue };
            if w.reported || w.head_since + REPORT_AFTER > cx.now {
                continue;
            }
            w.reported = true;
            let (op, since) = (w.msg.token.as_ref().and_then(|t| t.op()), w.head_since);
            queue.reported_without_op |= op.is_none();
            if op.is_some() || !already_reported {
                cx.notify_app(AppEvent::Blocked { op, by: by.clone(), since });
            }
        }
    }

    /// Arms [`TICK`] for the next credit request, `Blocked` event or exclusion.
    fn rearm(&mut self, cx: &mut Cx<'_>) {
        self.update_exclusion_deadlines(cx);
        let due = |queue: &SendQueue| {
            let requests = Class::ALL.into_iter().filter_map(|c| queue.request_at(c));
            let reports =
                queue.heads().filter(|w| !w.reported).map(|w| w.head_since + REPORT_AFTER);
            requests.chain(reports).min()
        };
        let excluded = self.slow_receivers.as_ref().and_then(SlowReceivers::next);
        cx.set_timer(TICK, self.queues.values().filter_map(due).chain(excluded).min());
    }

    /// Opens accounts for joining members and closes those of departed members. The accounts
    /// of reunited members are reset.
    #[cold]
    fn install_view(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        let local = cx.local();
        self.accounts.retain(|m, _| view.keeps(*m));
        self.accounts.values_mut().for_each(Account::enter_view);
        if let Some(d) = &mut self.slow_receivers {
            d.retain_open(|m| self.accounts.contains_key(m));
        }
        for m in view.members.iter().copied() {
            if !self.accounts.contains_key(&m) {
                self.epoch = self.epoch.wrapping_add(1);
                let both_rgroups = capabilities::is_rgroups(local) && capabilities::is_rgroups(m);
                let mut account = Account::new(&self.settings.limits, self.epoch, both_rgroups);
                // The reset is a grant, which a request from before the merge may cross.
                account.incoming.last_grant = view.reunites(m).then_some(cx.now);
                self.accounts.insert(m, account);
            }
        }
        let gone = |d: &Option<Uuid>| d.filter(|d| !view.contains(*d));
        let gone: Vec<Uuid> = self.queues.keys().filter_map(gone).collect();
        for dest in gone {
            self.refuse_queue(Some(dest), &SendRefusal::NotMember(dest), cx);
        }
        self.refuse_view_bound(cx);
        self.send_all_queued(cx);
    }
}

fn trace_admitted(msg: &Message, cx: &mut Cx<'_>) {
    cx.trace(|| {
        Trace::Admitted(Admitted {
            to: msg.dest.as_ref().and_then(crate::wire::Address::uuid),
            loopback: !msg.hints.contains(Hints::DONT_LOOPBACK),
            bytes: msg.length() as u64,
            headers: msg.headers.by_owner().map(|(id, _)| id).collect(),
            fragment_of: fragment_of(msg).map(|(id, _)| id),
        })
    });
}

/// Returns whether the message is looped back, and so charged to this member if it is a target.
/// Only a multicast can disable loopback; a unicast to this member ignores the hint.
pub(super) fn loops_back(w: &QueuedMessage) -> bool {
    !w.msg.is_multicast() || !w.msg.hints.contains(Hints::DONT_LOOPBACK)
}

// Removal of queued messages without sending them: at a view change, or when their operation ends.
impl FlowControl {
    /// Refuses the queued messages that were valid only in the previous view.
    pub(super) fn refuse_view_bound(&mut self, cx: &mut Cx<'_>) {
        let was_full = self.is_full();
        for dest in self.blocked_destinations() {
            let Some(mut queue) = self.queues.remove(&dest) else { continue };
            let taken = queue.take_view_bound(cx.now);
            self.put_back(dest, queue, cx);
            for mut w in taken {
                self.uncount_queued(&w);
                cx.discard(&mut w.msg, SendRefusal::WouldBlock { by: Vec::new() });
            }
        }
        if was_full && !self.is_full() {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }

    pub(super) fn refuse_queue(&mut self, dest: Option<Uuid>, why: &SendRefusal, cx: &mut Cx<'_>) {
        let was_full = self.is_full();
        let Some(mut queue) = self.queues.remove(&dest) else { return };
        let all: Vec<QueuedMessage> = queue.take_all().collect();
        for mut w in all {
            self.uncount_queued(&w);
            cx.discard(&mut w.msg, why.clone());
        }
        self.put_back(dest, queue, cx);
        if was_full {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }

    #[cold]
    pub(super) fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) {
        let was_full = self.is_full();
        for dest in self.blocked_destinations() {
            let mut by = self.blockers(dest, cx.local());
            self.add_stability_blockers(dest, &mut by, cx);
            let Some(mut queue) = self.queues.remove(&dest) else { continue };
            let taken = queue.withdraw(op, cx.now);
            self.put_back(dest, queue, cx);
            cx.mark_if(Mark::LeadingFragmentsWithdrawn, || {
                taken.first().is_some_and(|w| w.msg.token.is_none())
            });
            let any = !taken.is_empty();
            for mut w in taken {
                self.uncount_queued(&w);
                cx.mark_if(Mark::SyncSendExpiresWithoutCredit, || {
                    cause == Withdrawal::Expired && w.msg.has(Flags::RSVP)
                });
                let why = cause.refusal(|| by.clone());
                cx.discard(&mut w.msg, why);
            }
            if any {
                self.send_queued(dest, cx);
            }
        }
        if was_full && !self.is_full() {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }
}

// Replies to queries about queue capacity and account state.
impl FlowControl {
    pub(super) fn capacity(
        &self,
        dest: Option<Uuid>,
        class: Class,
        length: u64,
        local: Uuid,
    ) -> SendCapacity {
        let max = self.settings.max_blocked;
        let queue = self.queues.get(&dest);
        let (mut credit, mut lacking) = (u64::MAX, Vec::new());
        self.targets(dest, true, local).for_each(|(member, account)| {
            let balance = account.outgoing.balance();
            credit = credit.min(balance);
            if balance < account.cost(length) {
                lacking.push(member);
            }
        });
        let next = queue.is_none_or(|l| l.is_open_to(class, length));
        let paused = self.window_full && dest.is_none();
        let immediate = next && lacking.is_empty() && !paused;
        SendCapacity {
            queue_open: queue.is_none() || !self.is_full(),
            immediate,
            credit: if next { credit } else { 0 },
            free_bytes: max.saturating_sub(self.waiting_bytes),
            free_messages: self.settings.max_blocked_messages.saturating_sub(self.waiting_messages),
            limited_by: match (immediate, next) {
                (true, _) => Vec::new(),
                (false, true) => lacking,
                (false, false) => self.blockers(dest, local),
            },
        }
    }

    #[cold]
    pub(super) fn gauge(&self, peer: Uuid, a: &Account, local: Uuid) -> CreditAccount {
        let dest = self.queue_of(peer);
        let waiting = self.queues.get(&dest).into_iter().flat_map(SendQueue::all);
        let waiting = waiting.filter(|w| loops_back(w) || peer != local);
        let heads = self.heads_cost(dest, peer, a, local);
        CreditAccount {
            peer,
            balance: a.outgoing.balance(),
            shown: a.outgoing.balance() as i64 - heads as i64,
            waiting: waiting.map(|w| a.cost(w.length)).sum(),
            unconsumed: a.incoming.unconsumed(),
            ungranted: a.incoming.ungranted(),
            is_peer_waiting: a.incoming.is_requested(),
            max: self.settings.limits.max,
            charged: a.outgoing.charged(),
        }
    }
}
