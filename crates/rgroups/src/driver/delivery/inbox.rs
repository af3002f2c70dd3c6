//! The ordered queue from the driver to one reader.
//!
//! Queued messages keep their [receipts](rgroups_core::Receipt), so their senders regain credit
//! only as the application consumes them. Traffic without flow control has a separate limit.

use super::Source;
use super::item::{Item, SnapshotRequest, batch_weight, singles};
use super::receipt::{Claim, Reporter, Share};
use super::stalled_reader::StalledReader;
use crate::Address;
use crate::driver::command_queue::Caller;
#[cfg(test)]
use crate::driver::mutant::Mutant;
use crate::driver::shared::Shared;
use crate::driver::task_id::TaskId;
use crate::sync::{AtomicBool, Mutex, MutexGuard};
use crate::types::gap::{Gap, Overflow};
use rgroups_core::node::send_cost;
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::admission::NO_FC_ALLOWANCE;
use rgroups_core::protocols::flow::{MfcConfig, UfcConfig};
use rgroups_core::protocols::reliable::{Nakack4Config, Unicast4Config};
use rgroups_core::services::rpc::{CallAnswer, Failure};
#[cfg(feature = "testing")]
use rgroups_core::stack::invariants::Scope;
use rgroups_core::types::capabilities;
use rgroups_core::wire::Flags;
use rgroups_core::wire::route::{Route, RouteKind};
use rgroups_core::{Consumed, Disposition, MessageBatch, Pool, Time, Uuid, VecMap};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, PoisonError, Weak};
use std::task::{Poll, Waker};

/// The capacity that an emptied buffer keeps.
const MAX_SPARE_ITEMS: usize = 64;
/// The number of consecutive gaps beyond which they are summarized as [`Gap::Separated`].
const MAX_ADJACENT_GAPS: usize = 64;

/// The limits that all inboxes of a member share, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InboxLimits {
    /// The queued messages without flow control beyond which further ones are dropped.
    pub(crate) exempt: u64,
    /// The credit or window of one sender, for multicasts and unicasts together.
    pub(crate) credit_per_sender: u64,
    /// A reader reports consumed messages once they total this much, or none are left. It is a
    /// small fraction of the credit, so that withholding it does not stall a sender.
    pub(crate) report_threshold: u64,
}

impl InboxLimits {
    pub(crate) fn new(plan: &StackPlan, exempt: u64) -> Self {
        let credits = [
            plan.config::<MfcConfig>().map(|c| c.max_credits.0),
            plan.config::<UfcConfig>().map(|c| c.max_credits.0),
        ];
        let windows = [
            plan.config::<Nakack4Config>().map(|c| c.capacity_bytes.0),
            plan.config::<Unicast4Config>().map(|c| c.capacity_bytes.0),
        ];
        let all = credits.into_iter().chain(windows).flatten();
        let thresholds = credits.into_iter().flatten().map(|credit| credit / 16);
        Self {
            exempt,
            credit_per_sender: all.fold(0, u64::saturating_add),
            report_threshold: thresholds.fold(64_000, u64::min),
        }
    }

    /// Returns how much each rgroups sender may queue in reliable messages without flow control,
    /// even beyond `exempt`. The sender throttles itself before that, so none is dropped.
    ///
    /// It may send [`NO_FC_ALLOWANCE`] bytes without flow control, plus one for every four with
    /// flow control, of which at most twice its credit are unread. The factor is a margin for large
    /// messages and for those in the sender's own queues.
    fn reserved_per_sender(&self) -> u64 {
        self.credit_per_sender.saturating_add(8 * NO_FC_ALLOWANCE)
    }
}

/// The part of a subscription in the transfer of a topic's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SnapshotRole {
    #[default]
    None,
    /// It reads nothing until it has a state. The provider may need credit to reach the request, so
    /// messages are buffered without theirs, up to [`InboxLimits::exempt`].
    Requester {
        /// Whether it was a provider before.
        has_state: bool,
    },
    Provider,
}

impl SnapshotRole {
    /// Returns the response to a request, unless this is a provider.
    fn refusal(self) -> Option<CallAnswer> {
        match self {
            Self::None => Some(CallAnswer::NoSuchMethod),
            Self::Requester { has_state: false } => Some(CallAnswer::Failed(Failure::Overloaded)),
            Self::Requester { has_state: true } => {
                Some(CallAnswer::Failed(Failure::MissingFromState))
            }
            Self::Provider => None,
        }
    }

    fn is_requester(self) -> bool {
        matches!(self, Self::Requester { .. })
    }
}

#[derive(Debug, Default)]
struct State {
    items: VecDeque<Item>,
    /// The number and the weight of the messages in `items`.
    messages: u64,
    bytes: u64,
    /// The part of `bytes` that is exempt from flow control.
    exempt: u64,
    /// The part of `exempt` that is reliable, by sender.
    exempt_reliable: VecMap<Uuid, u64>,
    /// The weight of the unconsumed messages, whether still queued or not.
    backlog: VecMap<Source, u64>,
    /// The total weight of the consumed messages.
    consumed: u64,
    overflow: Overflow,
    snapshot_role: SnapshotRole,
    /// The members whose requests were refused because this subscription was a requester itself.
    rivals: Vec<Address>,
    waker: Option<Waker>,
    /// Whether the member has ended.
    ended: bool,
    /// Set once the reader is gone: the result of all further messages.
    abandoned: Option<Disposition>,
    stall: StalledReader,
}

/// An *inbox*: the unread messages and events of one reader of a route.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) route: Route,
    state: Mutex<State>,
    /// Set before the first message arrives.
    binding: OnceLock<Binding>,
    /// The sum of `State::backlog`.
    unconsumed: AtomicU64,
    /// The [`TaskId`] of the last poll, and whether it returned a message.
    task: AtomicU64,
    is_handling: AtomicBool,
    /// The number and the weight of the messages in the reader's buffer. Only the reader writes them.
    buffered: [AtomicU64; 2],
}

/// The member that an inbox belongs to.
#[derive(Debug)]
pub(super) struct Binding {
    pub(super) shared: Weak<Shared>,
    pub(super) limits: InboxLimits,
    /// Distinguishes the inboxes of one route.
    pub(super) id: u64,
}

impl Inbox {
    pub(crate) fn new(route: Route) -> Arc<Self> {
        Arc::new(Self {
            route,
            state: Mutex::default(),
            binding: OnceLock::new(),
            unconsumed: 0.into(),
            task: 0.into(),
            is_handling: AtomicBool::new(false),
            buffered: Default::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns false if the inbox already belongs to a member.
    pub(super) fn bind(&self, binding: Binding) -> bool {
        self.binding.set(binding).is_ok()
    }

    #[inline]
    pub(super) fn binding(&self) -> Option<&Binding> {
        self.binding.get()
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.binding().is_some()
    }

    /// Appends items and wakes the reader.
    pub(crate) fn push(&self, items: impl IntoIterator<Item = Item>) {
        if let Some(waker) = self.push_quietly(items) {
            waker.wake();
        }
    }

    /// Appends items, and returns the waker of the reader. Waking it may start an RPC handler, so
    /// the caller must hold no lock by then.
    #[must_use]
    pub(super) fn push_quietly(&self, items: impl IntoIterator<Item = Item>) -> Option<Waker> {
        let mut discarded = Vec::new();
        let mut state = self.lock();
        for item in items {
            match item {
                Item::Messages(batch, share) => {
                    let weight = batch_weight(&batch);
                    self.count(&mut state, (batch.sender(), batch.is_multicast()), weight);
                    self.admit(&mut state, batch, weight, share, &mut discarded);
                }
                // Dropping a state request refuses it.
                _ if state.abandoned.is_some() => {}
                Item::Request(request) => {
                    let weight = send_cost(request.length);
                    self.count(&mut state, (request.from, request.multicast), weight);
                    state.append(Item::Request(request), 1, weight);
                }
                Item::Gap(gap) => state.append_gap(gap),
                Item::SnapshotRequest(request) => state.append_snapshot_request(request),
                item => state.items.push_back(item),
            }
        }
        #[cfg(test)]
        if Mutant::ReaderNotWoken.is_active() {
            return None;
        }
        let waker = if state.items.is_empty() { None } else { state.waker.take() };
        drop(state);
        self.release(&mut discarded, Caller::OnlyQueues);
        waker
    }

    fn count(&self, state: &mut State, source: Source, weight: u64) {
        *state.backlog.entry(source).or_default() += weight;
        self.unconsumed.fetch_add(weight, Relaxed);
    }

    /// Queues messages that have been counted, or adds them to `discarded`.
    fn admit(
        &self,
        state: &mut State,
        batch: MessageBatch,
        weight: u64,
        share: Option<Share>,
        discarded: &mut Vec<Claim>,
    ) {
        if let Some(disposition) = state.abandoned {
            return discard(&batch, share, disposition, discarded);
        }
        if !self.applies_backpressure(state) {
            return self.admit_without_credit(state, batch, share, discarded);
        }
        if !has_exempt(&batch) {
            let count = batch.len();
            return state.append(Item::Messages(batch, share), count, weight);
        }
        for single in singles(batch) {
            self.admit_within_limit(state, single, share.clone(), discarded);
        }
    }

    /// Queues one message, unless it has no flow control and exceeds the limit.
    #[cold]
    fn admit_within_limit(
        &self,
        state: &mut State,
        single: MessageBatch,
        share: Option<Share>,
        discarded: &mut Vec<Claim>,
    ) {
        let Some(Binding { shared, limits, .. }) = self.binding() else { return };
        let weight = batch_weight(&single);
        if !has_exempt(&single) {
            return state.append(Item::Messages(single, share), 1, weight);
        }
        let from = single.sender();
        let is_reliable = !matches!(&single, MessageBatch::List(list) if list.messages[0].has(Flags::NO_RELIABILITY));
        let of_sender = state.exempt_reliable.get(&from).copied().unwrap_or(0) + weight;
        let is_reserved = is_reliable
            && capabilities::is_rgroups(from)
            && of_sender <= limits.reserved_per_sender();
        if state.exempt == 0 || state.exempt + weight <= limits.exempt || is_reserved {
            state.exempt += weight;
            if is_reliable {
                state.exempt_reliable.insert(from, of_sender);
            }
            return state.append(Item::Messages(single, share), 1, weight);
        }
        // Acknowledgements never cover unreliable messages, so dropping one is not a failure.
        let mut disposition = Disposition::Handled;
        if is_reliable {
            disposition = Disposition::Failed;
            state.append_overflow(from);
        }
        discard(&single, share, disposition, discarded);
        if let Some(shared) = shared.upgrade() {
            shared.routes.count_dropped(limits.exempt);
        }
    }

    fn applies_backpressure(&self, state: &State) -> bool {
        let has_room = || self.binding().is_some_and(|b| self.unconsumed() <= b.limits.exempt);
        let is_buffering = state.snapshot_role.is_requester() && has_room();
        state.overflow == Overflow::Backpressure && !is_buffering
    }

    /// Queues messages and returns their credit. Drops the oldest ones if the policy says so.
    #[inline(never)]
    fn admit_without_credit(
        &self,
        state: &mut State,
        batch: MessageBatch,
        share: Option<Share>,
        discarded: &mut Vec<Claim>,
    ) {
        let Some(binding) = self.binding() else { return };
        for single in singles(batch) {
            let share = match &share {
                Some(share) => share.without_credit(),
                None => Share::new(&binding.shared, single.consumed()[0]).without_credit(),
            };
            let weight = batch_weight(&single);
            state.append(Item::Messages(single, Some(share)), 1, weight);
            if let Overflow::DropOldest(capacity) = state.overflow
                && state.messages > capacity.max(1) as u64
            {
                state.drop_oldest(discarded);
            }
        }
    }

    pub(crate) fn set_overflow(&self, overflow: Overflow) {
        self.change_policy(|state| state.overflow = overflow);
    }

    pub(crate) fn snapshot_role(&self) -> SnapshotRole {
        self.lock().snapshot_role
    }

    pub(crate) fn set_snapshot_role(&self, role: SnapshotRole) {
        if role.is_requester() {
            self.change_policy(|state| state.snapshot_role = role);
        } else {
            self.lock().snapshot_role = role;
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
        true
    }

    /// Puts items that the reader has taken back at the front.
    pub(super) fn put_back(&self, mut items: VecDeque<Item>) {
        self.taken(u64::MAX, u64::MAX);
        self.change_policy(|state| {
            items.append(&mut state.items);
            state.items = items;
        });
    }

    /// Applies `change`, and queues all items again.
    fn change_policy(&self, change: impl FnOnce(&mut State)) {
        let mut discarded = Vec::new();
        let mut state = self.lock();
        change(&mut state);
        state.reset_totals();
        for item in std::mem::take(&mut state.items) {
            match item {
                Item::Messages(batch, share) => {
                    let weight = batch_weight(&batch);
                    self.admit(&mut state, batch, weight, share, &mut discarded);
                }
                // Otherwise two members that fetch from each other would both wait.
                Item::SnapshotRequest(request) => state.append_snapshot_request(request),
                item => state.items.push_back(item),
            }
        }
        drop(state);
        self.report(&discarded, Caller::OnlyQueues);
    }

    /// Marks the end of the stream and wakes the reader.
    pub(crate) fn end(&self) {
        let mut state = self.lock();
        state.ended = true;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Moves queued items to `empty`, or registers `waker`. Returns `Ready` without an item once the
    /// member has ended.
    pub(super) fn refill(&self, waker: Option<&Waker>, empty: &mut VecDeque<Item>) -> Poll<()> {
        let mut state = self.lock();
        if state.items.is_empty() && !state.ended {
            #[cfg(test)]
            if Mutant::ReaderRegistersLate.is_active() {
                drop(state);
                state = self.lock();
            }
            state.waker = waker.cloned();
            return Poll::Pending;
        }
        if let Overflow::DropOldest(_) = state.overflow {
            // The others stay where they can be dropped.
            empty.extend(state.remove(0));
        } else {
            self.buffered[0].store(state.messages, Relaxed);
            self.buffered[1].store(state.bytes, Relaxed);
            state.reset_totals();
            // Swapping reuses both buffers, unless a backlog has made one large.
            empty.shrink_to(MAX_SPARE_ITEMS);
            std::mem::swap(&mut state.items, empty);
        }
        Poll::Ready(())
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
        let mut state = self.lock();
        for claim in claims {
            state.consumed += claim.weight;
            self.unconsumed.fetch_sub(claim.weight, Relaxed);
            if let Some(backlog) = state.backlog.get_mut(&claim.source()) {
                *backlog -= claim.weight;
            }
            if let (Reporter::Share(share), Disposition::Failed) =
                (&claim.reporter, claim.consumed.disposition)
            {
                share.fail();
            }
        }
        drop(state);
        let Some(shared) = self.binding().and_then(|binding| binding.shared.upgrade()) else {
            return;
        };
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

    /// Makes the inbox discard all further messages with this result.
    pub(super) fn abandon(&self, later: Disposition) {
        let mut state = self.lock();
        state.abandoned = Some(later);
        state.waker = None;
    }

    /// Returns the number and the weight of the messages that the application has not seen.
    pub(crate) fn queued(&self) -> (u64, u64) {
        let state = self.lock();
        (
            state.messages + self.buffered[0].load(Relaxed),
            state.bytes + self.buffered[1].load(Relaxed),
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
        self.unconsumed.load(Relaxed)
    }

    /// Returns the weight of the unconsumed messages of `source` that apply backpressure.
    pub(crate) fn backlog_of(&self, source: Source) -> u64 {
        let state = self.lock();
        if !self.applies_backpressure(&state) {
            return 0;
        }
        state.backlog.get(&source).copied().unwrap_or(0)
    }

    /// Returns each [`Inbox::backlog_of`] that is not 0.
    pub(crate) fn backlog(&self) -> Vec<(Source, u64)> {
        let state = self.lock();
        if !self.applies_backpressure(&state) {
            return Vec::new();
        }
        let all = state.backlog.iter().map(|(source, weight)| (*source, *weight));
        all.filter(|(_, weight)| *weight > 0).collect()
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

    /// Warns if the application has stopped reading, and forgets idle senders.
    pub(super) fn check(&self, shared: &Shared, now: Time) {
        let mut state = self.lock();
        state.backlog.retain(|_, weight| *weight > 0);
        if self.applies_backpressure(&state) {
            let progress = (state.consumed, self.unconsumed());
            state.stall.check(shared, now, progress, || self.describe());
        }
    }

    /// Panics if a running total is wrong, or the reader has missed a wakeup.
    #[cfg(feature = "testing")]
    pub(super) fn check_invariants(&self, scope: Scope) {
        let route = &self.route;
        let (_, unread) = self.queued();
        let state = self.lock();
        let mut messages = 0;
        let mut bytes = 0;
        for item in &state.items {
            if let Item::Messages(batch, _) = item {
                messages += batch.len() as u64;
                bytes += batch_weight(batch);
            } else if let Item::Request(request) = item {
                messages += 1;
                bytes += send_cost(request.length);
            }
        }
        assert_eq!(state.messages, messages, "the queued messages of {route} are miscounted");
        assert_eq!(state.bytes, bytes, "the queued bytes of {route} are miscounted");
        let exempt_reliable: u64 = state.exempt_reliable.values().sum();
        let is_nested = exempt_reliable <= state.exempt && state.exempt <= bytes;
        assert!(is_nested, "the bytes without flow control of {route} are miscounted");
        let backlog: u64 = state.backlog.values().sum();
        assert_eq!(self.unconsumed(), backlog, "the backlog of {route} is miscounted");
        assert!(unread <= backlog, "unread messages of {route} count as consumed");
        if state.waker.is_some() {
            assert!(state.items.is_empty() && !state.ended, "the reader was not woken for {route}");
        }
        if state.abandoned.is_some() {
            assert!(state.items.is_empty(), "items of {route} are queued without a reader");
        }
        if scope == Scope::AtRest {
            assert_eq!(backlog, 0, "messages of {route} are unconsumed at rest");
        }
    }
}

impl State {
    fn append(&mut self, item: Item, messages: usize, weight: u64) {
        self.messages += messages as u64;
        self.bytes += weight;
        self.items.push_back(item);
    }

    fn remove(&mut self, index: usize) -> Option<Item> {
        let item = self.items.remove(index)?;
        if let Item::Messages(batch, _) = &item {
            self.messages -= batch.len() as u64;
            self.bytes -= batch_weight(batch);
        }
        Some(item)
    }

    fn reset_totals(&mut self) {
        self.messages = 0;
        self.bytes = 0;
        if std::mem::take(&mut self.exempt) > 0 {
            self.exempt_reliable.clear();
        }
    }

    fn append_snapshot_request(&mut self, request: SnapshotRequest) {
        let Some(refusal) = self.snapshot_role.refusal() else {
            return self.items.push_back(Item::SnapshotRequest(request));
        };
        if self.snapshot_role.is_requester() && !self.rivals.contains(&request.by) {
            self.rivals.push(request.by);
        }
        request.respond(refusal);
    }

    /// Appends a gap, unless the queue already ends with one that says the same.
    fn append_gap(&mut self, mut gap: Gap) {
        let mut adjacent = self.items.iter().rev().map_while(|item| match item {
            Item::Gap(gap) => Some(gap),
            _ => None,
        });
        if adjacent.clone().count() >= MAX_ADJACENT_GAPS {
            gap = Gap::Separated;
        }
        if !adjacent.any(|other| *other == gap) {
            self.items.push_back(Item::Gap(gap));
        }
    }

    /// Records that the newest message of `sender` was dropped.
    fn append_overflow(&mut self, sender: Uuid) {
        for item in self.items.iter_mut().rev() {
            let Item::Overflow { from, count } = item else { break };
            if *from == sender {
                *count += 1;
                return;
            }
        }
        self.items.push_back(Item::Overflow { from: sender, count: 1 });
    }

    /// Replaces the oldest message by a gap.
    fn drop_oldest(&mut self, discarded: &mut Vec<Claim>) {
        let is_message = |item: &Item| matches!(item, Item::Messages(..));
        let Some(index) = self.items.iter().position(is_message) else { return };
        if let Some(Item::Messages(batch, share)) = self.remove(index) {
            discard(&batch, share, Disposition::Failed, discarded);
        }
        match index.checked_sub(1).and_then(|before| self.items.get_mut(before)) {
            Some(Item::Gap(Gap::Overflow { count })) => *count += 1,
            _ => self.items.insert(index, Item::Gap(Gap::Overflow { count: 1 })),
        }
    }
}

fn has_exempt(batch: &MessageBatch) -> bool {
    match batch {
        MessageBatch::Run(run) => run.account.pool == Pool::Exempt,
        MessageBatch::List(list) => list.messages.iter().any(|m| m.receipt.pool == Pool::Exempt),
    }
}

/// Adds the claims on messages that the application will never see.
fn discard(
    batch: &MessageBatch,
    share: Option<Share>,
    disposition: Disposition,
    claims: &mut Vec<Claim>,
) {
    let mut weight = batch_weight(batch);
    for consumed in batch.consumed() {
        let claim = Claim {
            consumed: Consumed { disposition, ..consumed },
            multicast: batch.is_multicast(),
            weight: std::mem::take(&mut weight),
            reporter: share.clone().into(),
        };
        claim.add_to(claims);
    }
}
