//! The state of one reader: its cursor in the queue of its route, and the items that are only its own.

use super::backlog_index::Backlog;
use super::cohort::Retention;
use super::held_credit::{HeldCredit, subtract};
use super::item::{Item, SnapshotRequest, source_of};
use super::queue::{Cursor, MAX_SPARE_ITEMS, Queue, SharedQueue, Taken};
use super::receipt::{Claim, Reporter};
use super::share::Loans;
use super::{InboxLimits, SnapshotRole, Source};
use crate::Address;
use crate::driver::app_tasks::send_counts::{SendCounts, SendMark};
use crate::driver::app_tasks::task_id::TaskId;
use crate::driver::app_tasks::waiting_tasks::{Waiting, WaitingTasks};
use crate::driver::command_queue::Caller;
#[cfg(test)]
use crate::driver::mutant::Mutant;
use crate::driver::shared::Shared;
use crate::sync::{AtomicBool, Mutex, MutexGuard};
use crate::types::gap::{Gap, Overflow};
use rgroups_core::node::send_cost;
#[cfg(feature = "testing")]
use rgroups_core::stack::invariants::Scope;
use rgroups_core::wire::route::{Route, RouteKind};
use rgroups_core::{Disposition, OpId, Time, Uuid, VecMap};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

/// The number of consecutive gaps beyond which they are summarized as [`Gap::Separated`].
const MAX_ADJACENT_GAPS: usize = 64;
/// A reader stops copying shared messages to its buffer once it has this many. Otherwise the memory of
/// a backlog would grow with the number of readers.
const MAX_COPIED_MESSAGES: u64 = 16;
/// The precision of the arrival times of buffered messages.
const ARRIVAL_PRECISION: Duration = Duration::from_millis(100);

#[derive(Debug)]
enum Phase {
    /// The member has not started. Contains the waker of the reader.
    Unbound(Option<Waker>),
    Subscribed(Cursor),
    /// The reader was [cut off](Overflow::CutOff), and has not been polled since.
    CutOff(Cursor),
    /// The reader is gone.
    Unsubscribed,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    /// The items other than messages, each with the position of the message that follows it.
    items: VecDeque<(u64, Item)>,
    /// The number and the weight of the RPC requests in `items`.
    requests: u64,
    request_bytes: u64,
    /// The weight of the unconsumed messages that the cursor has passed, and of unconsumed requests.
    backlog: VecMap<Source, u64>,
    /// The total weights that were added to `backlog`, and removed from it.
    received: u64,
    consumed: u64,
    /// The same totals as numbers of messages.
    received_messages: u64,
    consumed_messages: u64,
    /// For the messages of the last refill: each arrival time, with the value of `received` after the
    /// messages that arrived then.
    arrivals: Vec<(Time, u64)>,
    loans: Loans,
    overflow: Overflow,
    snapshot_role: SnapshotRole,
    /// The members whose requests were refused because this subscription was a requester itself.
    rivals: Vec<Address>,
    /// Whether the member has ended.
    ended: bool,
}

/// An *inbox*: the unread messages and events of one reader of a route.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) route: Route,
    state: Mutex<State>,
    /// Set before the first message arrives.
    binding: OnceLock<Binding>,
    /// The [`TaskId`] of the last poll, and whether it returned a message.
    task: AtomicU64,
    is_handling: AtomicBool,
    /// The newest send of that task that was concurrent with a read. No other lock is taken while this
    /// one is held.
    concurrent_send: std::sync::Mutex<Option<Arc<Waiting>>>,
    /// Whether the phase is [`Phase::CutOff`], which the reader checks without the lock.
    is_cut_off: AtomicBool,
    /// The number and the weight of the messages in the reader's buffer. Only the reader writes them.
    buffered: [AtomicU64; 2],
    /// The number and the weight of the messages that [still count as queued](super::Queued).
    pub(super) requeued: [AtomicU64; 2],
    /// The number of readers of the route at the last refill.
    fan_out: AtomicU64,
    /// The weight of the messages that are [`Uncharged`](super::Uncharged).
    pub(super) uncharged: AtomicU64,
    /// The number of messages that the reader has consumed and not reported yet.
    unreported: AtomicU64,
}

/// The member and the queue that an inbox belongs to.
#[derive(Debug)]
pub(super) struct Binding {
    pub(super) limits: InboxLimits,
    id: u64,
    pub(super) queue: SharedQueue,
    pub(super) credit: Arc<HeldCredit>,
    blocked_sends: Arc<WaitingTasks>,
    send_counts: Arc<SendCounts>,
}

/// Totals that change whenever a reader takes or consumes a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The weight of the messages that were returned to the application.
    read: u64,
    consumed: u64,
}

impl Inbox {
    pub(crate) fn new(route: Route) -> Arc<Self> {
        let state = State {
            phase: Phase::Unbound(None),
            items: VecDeque::new(),
            requests: 0,
            request_bytes: 0,
            backlog: VecMap::new(),
            received: 0,
            consumed: 0,
            received_messages: 0,
            consumed_messages: 0,
            arrivals: Vec::new(),
            loans: Loans::default(),
            overflow: Overflow::default(),
            snapshot_role: SnapshotRole::default(),
            rivals: Vec::new(),
            ended: false,
        };
        Arc::new(Self {
            route,
            state: Mutex::new(state),
            binding: OnceLock::new(),
            task: 0.into(),
            is_handling: AtomicBool::new(false),
            concurrent_send: Default::default(),
            is_cut_off: AtomicBool::new(false),
            buffered: Default::default(),
            requeued: Default::default(),
            fan_out: 0.into(),
            uncharged: 0.into(),
            unreported: 0.into(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes this a reader of `queue`. Returns false if the inbox already belongs to a member.
    pub(super) fn bind(self: &Arc<Self>, id: u64, shared: &Shared, queue: &SharedQueue) -> bool {
        let mut state = self.lock();
        let mut locked = queue.lock();
        let credit = Arc::clone(&locked.credit);
        let binding = Binding {
            limits: shared.inbox_limits,
            id,
            queue: queue.clone(),
            credit,
            blocked_sends: Arc::clone(&shared.routes.blocked_sends),
            send_counts: Arc::clone(&shared.commands.send_counts),
        };
        if self.binding.set(binding).is_err() {
            return false;
        }
        let retention = state.retention();
        if let Phase::Unbound(waker) = &mut state.phase {
            let cursor = locked.join(id, Arc::downgrade(self), retention);
            locked.replace_waker(&cursor, waker.take());
            state.phase = Phase::Subscribed(cursor);
        }
        true
    }

    #[inline]
    pub(super) fn binding(&self) -> Option<&Binding> {
        self.binding.get()
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.binding().is_some()
    }

    /// Returns a number that is unique among the inboxes of a member.
    pub(crate) fn id(&self) -> u64 {
        self.binding().map_or(0, |binding| binding.id)
    }

    fn shared(&self) -> Option<Arc<Shared>> {
        self.binding()?.credit.shared.upgrade()
    }

    /// Locks the queue, if the reader is subscribed. The caller must hold the lock of `phase`.
    #[inline]
    fn subscribed<'a>(
        &self,
        phase: &'a mut Phase,
    ) -> Option<(MutexGuard<'_, Queue>, &'a mut Cursor)> {
        let (Phase::Subscribed(cursor) | Phase::CutOff(cursor)) = phase else { return None };
        Some((self.binding()?.queue.lock(), cursor))
    }

    /// Appends items and wakes the reader. Messages reach all readers of the route.
    pub(crate) fn push(&self, items: impl IntoIterator<Item = Item>) {
        let mut wakers = Wakers::default();
        for item in items {
            match item {
                Item::Messages(batch, _) => {
                    if let (Some(binding), Some(shared)) = (self.binding(), self.shared()) {
                        binding.queue.deliver(shared.clock.now(), batch, None, &mut wakers);
                    }
                }
                item => wakers.extend(self.push_own(item)),
            }
        }
        wakers.first.into_iter().chain(wakers.others).for_each(Waker::wake);
    }

    /// Appends an item other than messages, and returns the waker of the reader.
    fn push_own(&self, item: Item) -> Option<Waker> {
        let mut state = self.lock();
        // Dropping a state request refuses it.
        let (mut queue, cursor) = self.subscribed(&mut state.phase)?;
        // No message lies between the gaps of a reader that is cut off.
        let position = if self.is_cut_off() { cursor.position } else { queue.end() };
        let waker = queue.replace_waker(cursor, None);
        match item {
            Item::Request(request) => {
                let source = (request.from, request.multicast);
                let weight = send_cost(request.length);
                queue.credit.add(source, weight);
                queue.update_index(Backlog::Any);
                queue.update_index(Backlog::WithCredit);
                state.count(source, weight);
                state.requests += 1;
                state.request_bytes += weight;
                state.items.push_back((position, Item::Request(request)));
            }
            Item::Gap(gap) => state.append_gap(position, gap),
            Item::Overflow { from, count } => state.append_dropped(position, from, count),
            Item::SnapshotRequest(request) => state.append_snapshot_request(position, request),
            item => state.items.push_back((position, item)),
        }
        waker
    }

    /// Records that the newest message of `sender` was dropped. The caller wakes the reader.
    #[cold]
    pub(super) fn note_overflow(&self, sender: Uuid) {
        let mut state = self.lock();
        let Some((queue, _)) = self.subscribed(&mut state.phase) else { return };
        if self.is_cut_off() {
            return;
        }
        let end = queue.end();
        state.append_dropped(end, sender, 1);
    }

    pub(crate) fn set_overflow(&self, overflow: Overflow) {
        let mut state = self.lock();
        state.overflow = overflow;
        self.apply_retention(&mut state);
    }

    pub(crate) fn snapshot_role(&self) -> SnapshotRole {
        self.lock().snapshot_role
    }

    pub(crate) fn set_snapshot_role(&self, role: SnapshotRole) {
        let mut state = self.lock();
        state.snapshot_role = role;
        self.apply_retention(&mut state);
        if !role.is_requester() {
            return;
        }
        for (position, item) in std::mem::take(&mut state.items) {
            match item {
                // Otherwise two members that fetch from each other would both wait.
                Item::SnapshotRequest(request) => state.append_snapshot_request(position, request),
                item => state.items.push_back((position, item)),
            }
        }
    }

    /// Makes a requester a provider without a fetched state, and returns true, unless it has refused
    /// one of `seniors` since the last call. That member may have done the same.
    pub(crate) fn found_state(&self, seniors: &[Address]) -> bool {
        let mut state = self.lock();
        if std::mem::take(&mut state.rivals).iter().any(|rival| seniors.contains(rival)) {
            return false;
        }
        state.snapshot_role = SnapshotRole::Provider;
        self.apply_retention(&mut state);
        true
    }

    /// Tells the queue what to keep for this reader.
    fn apply_retention(&self, state: &mut State) {
        if let Phase::CutOff(_) = state.phase {
            return;
        }
        let retention = state.retention();
        if let Some((mut queue, cursor)) = self.subscribed(&mut state.phase)
            && cursor.retention != retention
        {
            skip_dropped(&queue, cursor, &mut state.items);
            queue.set_retention(cursor, retention);
        }
    }

    /// Returns the time without progress after which the reader is to be cut off.
    pub(super) fn cut_off_after(&self) -> Option<Duration> {
        match self.lock().overflow {
            Overflow::CutOff(after) => Some(after),
            Overflow::Backpressure | Overflow::DropOldest(_) => None,
        }
    }

    /// Fails all unconsumed messages and releases their credit, unless the reader has gone beyond
    /// `progress`. Further messages fail until it is polled. Returns whether it was cut off.
    pub(super) fn cut_off(&self, progress: Progress) -> bool {
        let mut state = self.lock();
        if self.progress_in(&state) != progress {
            return false;
        }
        let Some((mut queue, cursor)) = self.subscribed(&mut state.phase) else { return false };
        queue.set_retention(cursor, Retention::Newest(0));
        let waker = queue.replace_waker(cursor, None);
        drop(queue);
        state.phase = match std::mem::replace(&mut state.phase, Phase::Unsubscribed) {
            Phase::Subscribed(cursor) => Phase::CutOff(cursor),
            phase => phase,
        };
        self.is_cut_off.store(true, Relaxed);
        state.loans.revoke();
        drop(state);
        // A reader whose deferred messages are stuck may be waiting for the next one.
        if let Some(waker) = waker {
            waker.wake();
        }
        true
    }

    #[inline]
    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Relaxed)
    }

    /// Ends a cut-off, and puts its gap at the front of `buffer`, which must have no messages.
    pub(super) fn resume(&self, buffer: &mut VecDeque<Item>) {
        self.resume_in(&mut self.lock(), buffer);
    }

    #[cold]
    fn resume_in(&self, state: &mut State, buffer: &mut VecDeque<Item>) {
        state.phase = match std::mem::replace(&mut state.phase, Phase::Unsubscribed) {
            Phase::CutOff(cursor) => Phase::Subscribed(cursor),
            phase => phase,
        };
        self.is_cut_off.store(false, Relaxed);
        let retention = state.retention();
        if let Some((mut queue, cursor)) = self.subscribed(&mut state.phase) {
            cursor.position = queue.end();
            queue.set_retention(cursor, retention);
            buffer.push_front(Item::Gap(Gap::CutOff));
        }
    }

    /// Marks the end of the stream and wakes the reader.
    pub(crate) fn end(&self) {
        let mut state = self.lock();
        state.ended = true;
        let waker = match &mut state.phase {
            Phase::Unbound(waker) => waker.take(),
            phase => self
                .subscribed(phase)
                .and_then(|(mut queue, cursor)| queue.replace_waker(cursor, None)),
        };
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Moves the next items to `empty`, or registers `waker`. Returns `Ready` without an item once
    /// the member has ended.
    pub(super) fn refill(&self, waker: Option<&Waker>, empty: &mut VecDeque<Item>) -> Poll<()> {
        empty.shrink_to(MAX_SPARE_ITEMS);
        let mut guard = self.lock();
        let state = &mut *guard;
        if let Phase::CutOff(_) = state.phase {
            self.resume_in(state, empty);
        }
        let mut subscribed = self.subscribed(&mut state.phase);
        let mut position = u64::MAX;
        if let Some((queue, cursor)) = &mut subscribed {
            skip_dropped(queue, cursor, &mut state.items);
            position = cursor.position;
            self.fan_out.store(queue.reader_count() as u64, Relaxed);
        }
        let mut messages = 0;
        let mut bytes = 0;
        let mut copied = 0;
        loop {
            while state.items.front().is_some_and(|(at, _)| *at <= position) {
                let Some((_, item)) = state.items.pop_front() else { break };
                if let Item::Request(request) = &item {
                    let weight = send_cost(request.length);
                    state.requests -= 1;
                    state.request_bytes -= weight;
                    messages += 1;
                    bytes += weight;
                }
                empty.push_back(item);
            }
            let Some((queue, cursor)) = &mut subscribed else { break };
            let is_full = match cursor.retention {
                Retention::Newest(_) => !empty.is_empty(),
                Retention::WithCredit | Retention::Revocable | Retention::Buffered => {
                    copied >= MAX_COPIED_MESSAGES
                }
            };
            if is_full {
                break;
            }
            let Some(Taken { batch, mut share, weight, arrived }) = queue.take(cursor) else {
                break;
            };
            if cursor.retention == Retention::Revocable {
                share = share.map(|share| state.loans.lend(share));
            }
            if messages == 0 {
                state.arrivals.clear();
            }
            position = cursor.position;
            messages += batch.len() as u64;
            bytes += weight;
            if share.is_some() {
                copied += batch.len() as u64;
            }
            *state.backlog.entry(source_of(&batch)).or_default() += weight;
            state.received += weight;
            state.received_messages += batch.len() as u64;
            match state.arrivals.last_mut() {
                Some((at, end)) if arrived.since(*at) < ARRIVAL_PRECISION => *end = state.received,
                _ => state.arrivals.push((arrived, state.received)),
            }
            empty.push_back(Item::Messages(batch, share));
        }
        if let Some((queue, cursor)) = &mut subscribed {
            queue.commit(cursor);
        }
        if !empty.is_empty() || state.ended {
            self.buffered[0].store(messages, Relaxed);
            self.buffered[1].store(bytes, Relaxed);
            if state.items.is_empty() {
                state.items.shrink_to(MAX_SPARE_ITEMS);
            }
            return Poll::Ready(());
        }
        #[cfg(test)]
        if Mutant::ReaderRegistersLate.is_active() {
            drop(subscribed);
            subscribed = self.subscribed(&mut state.phase);
        }
        if let Some((mut queue, cursor)) = subscribed {
            queue.replace_waker(cursor, waker.cloned());
        } else if let Phase::Unbound(registered) = &mut state.phase {
            *registered = waker.cloned();
        }
        Poll::Pending
    }

    /// Returns the number of readers of the route at the last refill.
    #[inline]
    pub(super) fn fan_out(&self) -> u64 {
        self.fan_out.load(Relaxed)
    }

    /// Reports the consumption of the claimed messages, and empties `claims`.
    #[inline]
    pub(super) fn release(&self, claims: &mut Vec<Claim>, caller: Caller) {
        if !claims.is_empty() {
            self.report(claims, caller);
            claims.clear();
        }
    }

    fn report(&self, claims: &[Claim], caller: Caller) {
        let Some(binding) = self.binding() else { return };
        let mut state = self.lock();
        for claim in claims {
            state.consumed += claim.weight;
            state.consumed_messages += u64::from(claim.consumed.messages);
            subtract(&mut state.backlog, claim.source(), claim.weight);
            match &claim.reporter {
                Reporter::Share(share) if claim.consumed.disposition == Disposition::Failed => {
                    share.fail();
                }
                Reporter::Share(_) => {}
                Reporter::Reader | Reporter::Response => {
                    binding.credit.remove(claim.source(), claim.weight);
                }
            }
        }
        drop(state);
        if claims.iter().all(|claim| matches!(claim.reporter, Reporter::Share(_))) {
            return;
        }
        let Some(shared) = self.shared() else { return };
        if !self.route.is(RouteKind::Raw) {
            shared.routes.note_progress();
        }
        let own = claims.iter().filter(|claim| matches!(claim.reporter, Reporter::Reader));
        if own.clone().next().is_some() {
            let threshold = shared.inbox_limits.report_threshold;
            let consumed = own.map(|claim| claim.consumed);
            #[cfg(test)]
            if Mutant::LeakedReceipt.is_active() {
                return;
            } else if Mutant::DoubleCreditReturn.is_active() {
                shared.commands.push_consumed(consumed.clone(), threshold, caller);
            }
            shared.commands.push_consumed(consumed, threshold, caller);
        }
    }

    /// Removes the reader from its queue. Its messages there get the result `unread`, and further
    /// ones the result `later` unless the route has another reader.
    pub(super) fn unsubscribe(&self, unread: Disposition, later: Disposition) {
        let mut state = self.lock();
        let mut waker = None;
        if let Some((mut queue, cursor)) = self.subscribed(&mut state.phase) {
            waker = queue.replace_waker(cursor, None);
            queue.without_readers = later;
            queue.leave(cursor, unread);
        }
        state.phase = Phase::Unsubscribed;
        self.is_cut_off.store(false, Relaxed);
        drop(state);
        drop(waker);
        if let Some(shared) = self.shared() {
            shared.routes.remove_if_unused(&shared, &self.route);
        }
    }

    /// Returns the number and the weight of the messages that are kept in the queue for this reader.
    fn unread_in_queue(&self, state: &mut State) -> (u64, u64) {
        self.subscribed(&mut state.phase).map_or((0, 0), |(queue, cursor)| queue.unread(cursor))
    }

    /// Returns the number and the weight of the messages that the application has not seen.
    pub(crate) fn queued(&self) -> (u64, u64) {
        let mut state = self.lock();
        let (messages, bytes) = self.unread_in_queue(&mut state);
        (
            messages
                + state.requests
                + self.buffered[0].load(Relaxed)
                + self.requeued[0].load(Relaxed),
            bytes
                + state.request_bytes
                + self.buffered[1].load(Relaxed)
                + self.requeued[1].load(Relaxed),
        )
    }

    /// Records that messages have left the reader's buffer.
    #[inline]
    pub(super) fn taken(&self, messages: u64, weight: u64) {
        for (total, amount) in self.buffered.iter().zip([messages, weight]) {
            total.store(total.load(Relaxed).saturating_sub(amount), Relaxed);
        }
    }

    /// Returns the weight of the unconsumed messages.
    pub(crate) fn unconsumed(&self) -> u64 {
        let mut state = self.lock();
        let (_, unread) = self.unread_in_queue(&mut state);
        unread + state.received - state.consumed
    }

    /// Returns the weight of the messages that the application has not finished with, including those
    /// whose credit has been returned.
    pub(crate) fn unfinished(&self) -> u64 {
        self.unconsumed() + self.uncharged.load(Relaxed)
    }

    #[inline]
    pub(super) fn set_unreported(&self, messages: u64) {
        self.unreported.store(messages, Relaxed);
    }

    /// Returns the number of messages that the application has consumed, and of those that remain.
    pub(super) fn message_counts(&self) -> (u64, u64) {
        let mut state = self.lock();
        let consumed = state.consumed_messages + self.unreported.load(Relaxed);
        let taken = state.received_messages.saturating_sub(consumed);
        match self.subscribed(&mut state.phase) {
            Some((queue, cursor)) if !self.is_cut_off() => {
                (consumed, taken + queue.unread(cursor).0)
            }
            _ => (consumed, 0),
        }
    }

    pub(super) fn has_backlog(&self, kind: Backlog) -> bool {
        let mut state = self.lock();
        let has_taken = state.received > state.consumed;
        let Some((queue, cursor)) = self.subscribed(&mut state.phase) else { return false };
        let has_backlog = has_taken || queue.next_position(cursor) < queue.end();
        match kind {
            Backlog::Any => has_backlog,
            Backlog::WithCredit => has_backlog && queue.keeps_credit_for(cursor),
        }
    }

    /// Returns the weight of the unconsumed messages of each source. It takes time in proportion to
    /// their number.
    pub(crate) fn backlog(&self) -> VecMap<Source, u64> {
        let mut state = self.lock();
        let mut backlog = state.backlog.clone();
        if let Some((queue, cursor)) = self.subscribed(&mut state.phase) {
            queue.add_unread(cursor, &mut backlog);
        }
        backlog
    }

    /// Returns the credit of each source that all readers of the route hold together.
    pub(crate) fn held_by_route(&self) -> VecMap<Source, u64> {
        self.binding().map(|binding| binding.credit.by_source()).unwrap_or_default()
    }

    #[inline]
    pub(super) fn route_holds_credit(&self) -> bool {
        self.binding().is_some_and(|binding| binding.credit.total() > 0)
    }

    pub(crate) fn progress(&self) -> Progress {
        self.progress_in(&self.lock())
    }

    fn progress_in(&self, state: &State) -> Progress {
        let unread = state.request_bytes + self.buffered[1].load(Relaxed);
        Progress { read: state.received - unread, consumed: state.consumed }
    }

    /// Returns the arrival time of the message that the application is handling, or else of its next
    /// one.
    pub(super) fn oldest_arrival(&self) -> Option<Time> {
        let mut state = self.lock();
        let Progress { read, consumed } = self.progress_in(&state);
        // The reader reports consumed messages late, so only the last one that it has read counts.
        let offset = consumed.max(read.saturating_sub(1));
        if let Some((arrived, _)) = state.arrivals.iter().find(|(_, end)| offset < *end) {
            return Some(*arrived);
        }
        let (queue, cursor) = self.subscribed(&mut state.phase)?;
        queue.next_arrival(cursor)
    }

    /// Records that the current task polls the reader.
    #[inline]
    pub(super) fn note_poll(&self) {
        let task = TaskId::current();
        self.set_task(task);
        if let Some(send) = self.binding().and_then(|binding| binding.blocked_sends.newest_of(task))
        {
            self.set_concurrent_send(Some(send));
        }
    }

    /// Records a poll of a read that has been pending since `mark`, or begins to wait if that is `None`.
    /// A task that has sent in between is multiplexed. Returns the mark for the next poll.
    pub(super) fn note_pending_read(&self, mark: Option<SendMark>) -> Option<SendMark> {
        let counts = &self.binding()?.send_counts;
        let task = TaskId::current();
        if mark.is_some_and(|mark| counts.has_sent_since(task, mark)) {
            // Such a send may have had no operation. A new id follows all that it could have had.
            let op = self.shared()?.commands.next_op();
            self.set_concurrent_send(Some(Arc::new(Waiting::new(op))));
        }
        Some(counts.mark(task))
    }

    fn set_concurrent_send(&self, send: Option<Arc<Waiting>>) {
        *self.lock_concurrent_send() = send;
    }

    fn lock_concurrent_send(&self) -> std::sync::MutexGuard<'_, Option<Arc<Waiting>>> {
        self.concurrent_send.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the newest send that was blocked while its task polled this reader, or that began while a
    /// read was pending. Neither it nor an earlier send keeps the reader from reading, and the task is
    /// *multiplexed*: it reads and sends concurrently.
    ///
    /// A cancelled send does not count. A loop over `select!` cancels it to handle the message.
    pub(crate) fn concurrent_send(&self) -> Option<OpId> {
        self.lock_concurrent_send().as_ref().filter(|send| !send.is_cancelled()).map(|send| send.op)
    }

    /// Assumes again that the sends of the reader's task may be replies.
    pub(crate) fn forget_concurrent_send(&self) {
        self.set_concurrent_send(None);
    }

    #[inline]
    pub(crate) fn set_task(&self, task: TaskId) {
        if self.task() != task {
            self.task.store(task.0, Relaxed);
        }
    }

    #[inline]
    pub(crate) fn task(&self) -> TaskId {
        TaskId(self.task.load(Relaxed))
    }

    pub(super) fn was_polled(&self) -> bool {
        self.task.load(Relaxed) != 0
    }

    #[inline]
    pub(crate) fn set_handling(&self, is_handling: bool) {
        self.is_handling.store(is_handling, Relaxed);
    }

    pub(crate) fn is_handling(&self) -> bool {
        self.is_handling.load(Relaxed)
    }

    /// Returns how log records name the reader.
    pub(crate) fn describe(&self) -> String {
        match RouteKind::of(self.route.key()) {
            Some(RouteKind::Raw) => "its events".to_owned(),
            Some(RouteKind::Method) => format!("the requests of {}", self.route),
            _ => format!("a subscription to {}", self.route),
        }
    }

    /// Panics if a running total is wrong, or the reader has missed a wakeup.
    #[cfg(feature = "testing")]
    pub(super) fn check_invariants(&self, scope: Scope) {
        let route = &self.route;
        let unconsumed = self.unconsumed();
        assert!(self.queued().1 <= unconsumed, "unread messages of {route} count as consumed");
        if scope == Scope::AtRest {
            assert_eq!(self.unfinished(), 0, "messages of {route} are unconsumed at rest");
        }
        let mut state = self.lock();
        let mut requests = 0;
        let mut bytes = 0;
        for (_, item) in &state.items {
            if let Item::Request(request) = item {
                requests += 1;
                bytes += send_cost(request.length);
            }
        }
        let counted = (state.requests, state.request_bytes);
        assert_eq!(counted, (requests, bytes), "the queued requests of {route} are miscounted");
        let backlog: u64 = state.backlog.values().sum();
        let counted = state.received - state.consumed;
        assert_eq!(counted, backlog, "the backlog of {route} is miscounted");
        let has_item = !state.items.is_empty() || state.ended;
        if let Some((queue, cursor)) = self.subscribed(&mut state.phase)
            && queue.is_sleeping(cursor)
        {
            let has_message = cursor.position < queue.end();
            assert!(!has_item && !has_message, "the reader was not woken for {route}");
        }
    }
}

impl State {
    fn retention(&self) -> Retention {
        match self.overflow {
            Overflow::DropOldest(capacity) => Retention::Newest(capacity.max(1) as u64),
            _ if self.snapshot_role.is_requester() => Retention::Buffered,
            Overflow::Backpressure => Retention::WithCredit,
            Overflow::CutOff(_) => Retention::Revocable,
        }
    }

    fn count(&mut self, source: Source, weight: u64) {
        *self.backlog.entry(source).or_default() += weight;
        self.received += weight;
        self.received_messages += 1;
    }

    fn append_snapshot_request(&mut self, position: u64, request: SnapshotRequest) {
        let Some(refusal) = self.snapshot_role.refusal() else {
            return self.items.push_back((position, Item::SnapshotRequest(request)));
        };
        if self.snapshot_role.is_requester() && !self.rivals.contains(&request.by) {
            self.rivals.push(request.by);
        }
        request.respond(refusal);
    }

    /// Appends a gap, unless one at the same position says the same.
    fn append_gap(&mut self, position: u64, mut gap: Gap) {
        let mut adjacent = self.items.iter().rev().map_while(|item| match item {
            (at, Item::Gap(gap)) if *at == position => Some(gap),
            _ => None,
        });
        if adjacent.clone().count() >= MAX_ADJACENT_GAPS {
            gap = Gap::Separated;
        }
        if !adjacent.any(|other| *other == gap) {
            self.items.push_back((position, Item::Gap(gap)));
        }
    }

    /// Appends a report of dropped messages, or adds them to an adjacent report of the same sender.
    fn append_dropped(&mut self, position: u64, sender: Uuid, dropped: u64) {
        for (_, item) in self.items.iter_mut().rev().take_while(|(at, _)| *at == position) {
            let Item::Overflow { from, count } = item else { break };
            if *from == sender {
                *count += dropped;
                return;
            }
        }
        self.items.push_back((position, Item::Overflow { from: sender, count: dropped }));
    }
}

/// Moves `cursor` past the messages that the queue has dropped for it, and puts a gap in their place.
#[inline]
fn skip_dropped(queue: &Queue, cursor: &mut Cursor, items: &mut VecDeque<(u64, Item)>) {
    let count = queue.next_position(cursor) - cursor.position;
    if count > 0 {
        let index = items.partition_point(|(at, _)| *at <= cursor.position);
        items.insert(index, (cursor.position, Item::Gap(Gap::Overflow { count })));
        cursor.position += count;
    }
}

/// The readers to wake. There is rarely more than one, which needs no allocation.
#[derive(Default)]
struct Wakers {
    first: Option<Waker>,
    others: Vec<Waker>,
}

impl Extend<Waker> for Wakers {
    fn extend<I: IntoIterator<Item = Waker>>(&mut self, wakers: I) {
        for waker in wakers {
            match self.first {
                None => self.first = Some(waker),
                Some(_) => self.others.push(waker),
            }
        }
    }
}
