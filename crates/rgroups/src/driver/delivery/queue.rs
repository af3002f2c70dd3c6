//! The unread messages of one route, which all its readers share.
//!
//! A queued message keeps its [receipt](rgroups_core::Receipt), so its sender regains credit only as
//! the application consumes it. Traffic without flow control has a separate limit.

use super::backlog_index::Backlog;
use super::cohort::{Cohort, Retention, Tail};
use super::held_credit::HeldCredit;
use super::item::{batch_weight, shareable_parts, singles, slice, source_of};
use super::share::{JointReceipt, Share};
use super::wake_pacer::{self, WakePacer};
use super::{Inbox, InboxLimits, Source};
use crate::driver::command_queue::Caller;
#[cfg(test)]
use crate::driver::mutant::Mutant;
use crate::driver::shared::Shared;
use crate::sync::{Mutex, MutexGuard};
use rgroups_core::node::send_cost;
#[cfg(feature = "testing")]
use rgroups_core::stack::invariants::Scope;
use rgroups_core::types::capabilities;
use rgroups_core::types::small_map::SmallMap;
use rgroups_core::wire::Flags;
use rgroups_core::wire::route::Route;
use rgroups_core::{Consumed, Disposition, MessageBatch, Pool, Time, Uuid, VecMap};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, PoisonError, Weak};
use std::task::Waker;

/// The capacity that an emptied buffer keeps.
pub(super) const MAX_SPARE_ITEMS: usize = 64;

/// A reader's place in a queue. A *position* is the number of earlier messages on the route.
#[derive(Debug)]
pub(super) struct Cursor {
    /// The [`Inbox::id`].
    id: u64,
    /// The position of the next message to read.
    pub(super) position: u64,
    /// The position at the last [`Queue::commit`].
    committed: u64,
    pub(super) retention: Retention,
}

/// Consecutive messages of one sender.
#[derive(Debug)]
struct Entry {
    batch: MessageBatch,
    /// `None` while the entry has exactly one reader, which takes it with its receipts.
    share: Option<Share>,
    /// The position of the first message.
    start: u64,
    /// The weight of all earlier messages on the route.
    offset: u64,
    weight: u64,
    arrived: Time,
    /// Set while the entry counts against the limit of messages without flow control.
    exempt: Option<Reliability>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reliability {
    Reliable,
    Unreliable,
}

impl Reliability {
    pub(super) fn of(flags: Flags) -> Self {
        if flags.contains(Flags::NO_RELIABILITY) { Self::Unreliable } else { Self::Reliable }
    }
}

/// Keeps a message that has left its queue counted against [`InboxLimits::exempt`], until it is dropped.
#[derive(Debug)]
pub(crate) struct ExemptCharge {
    queue: SharedQueue,
    from: Uuid,
    weight: u64,
    kind: Reliability,
}

impl Drop for ExemptCharge {
    fn drop(&mut self) {
        let exempt = &mut self.queue.lock().exempt;
        exempt.dequeued -= self.weight;
        exempt.subtract(self.from, self.weight, self.kind);
    }
}

impl Entry {
    #[inline]
    fn end(&self) -> u64 {
        self.start + self.batch.len() as u64
    }

    /// Returns the weight of the messages before `position`, which must not be beyond the entry.
    fn weight_before(&self, position: u64) -> u64 {
        // A list that a cursor can be inside of has one message.
        let MessageBatch::Run(run) = &self.batch else { return 0 };
        let count = position.saturating_sub(self.start) as usize;
        run.payloads[..count].iter().map(|payload| send_cost(payload.len())).sum()
    }
}

/// Messages that a cursor has passed.
#[derive(Debug)]
pub(super) struct Taken {
    pub(super) batch: MessageBatch,
    pub(super) share: Option<Share>,
    pub(super) weight: u64,
    pub(super) arrived: Time,
}

/// The weight of the messages that count against [`InboxLimits::exempt`].
#[derive(Debug, Default)]
struct ExemptWeight {
    total: u64,
    /// The part of `total` that is reliable, by sender.
    reliable: VecMap<Uuid, u64>,
    /// The part of `total` that has an [`ExemptCharge`] instead of an entry.
    dequeued: u64,
}

impl ExemptWeight {
    /// Counts a message, or returns false if it exceeds the limit.
    fn admit(&mut self, limits: &InboxLimits, from: Uuid, weight: u64, kind: Reliability) -> bool {
        let of_sender = self.reliable.get(&from).copied().unwrap_or(0) + weight;
        let is_reserved = kind == Reliability::Reliable
            && capabilities::is_rgroups(from)
            && of_sender <= limits.reserved_per_sender();
        if self.total > 0 && self.total + weight > limits.exempt && !is_reserved {
            return false;
        }
        self.add(from, weight, kind);
        true
    }

    fn add(&mut self, from: Uuid, weight: u64, kind: Reliability) {
        self.total += weight;
        if kind == Reliability::Reliable {
            *self.reliable.entry(from).or_default() += weight;
        }
    }

    fn subtract(&mut self, from: Uuid, weight: u64, kind: Reliability) {
        self.total -= weight;
        if let (Reliability::Reliable, Some(rest)) = (kind, self.reliable.get_mut(&from)) {
            *rest -= weight;
            if *rest == 0 {
                self.reliable.remove(&from);
            }
        }
    }

    #[inline]
    fn remove(&mut self, entry: &mut Entry) {
        if let Some(kind) = entry.exempt.take() {
            self.subtract(entry.batch.sender(), entry.weight, kind);
        }
    }
}

/// A handle to a [`Queue`]. Lock it after the table of routes, and after an inbox.
#[derive(Clone, Debug)]
pub(super) struct SharedQueue(Arc<Mutex<Queue>>);

impl SharedQueue {
    pub(super) fn new(shared: &Arc<Shared>, route: Route) -> Self {
        Self(Arc::new(Mutex::new(Queue {
            route,
            limits: shared.inbox_limits,
            credit: Arc::new(HeldCredit::new(Arc::downgrade(shared))),
            entries: VecDeque::new(),
            end: 0,
            end_offset: 0,
            tail_start: 0,
            first_with_credit: 0,
            failed: 0..0,
            exempt: ExemptWeight::default(),
            readers: SmallMap::default(),
            cohorts: Vec::new(),
            sleepers: SmallMap::default(),
            pacer: None,
            is_indexed: [false; 2],
            without_readers: Disposition::NotSubscribed,
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a message without flow control that a reader has taken.
    pub(super) fn charge_exempt(&self, from: Uuid, weight: u64, kind: Reliability) -> ExemptCharge {
        let exempt = &mut self.lock().exempt;
        exempt.dequeued += weight;
        exempt.add(from, weight, kind);
        ExemptCharge { queue: self.clone(), from, weight, kind }
    }

    /// Appends messages, and adds the waiting readers to `wakers`. Waking one may start an RPC
    /// handler, so the caller must hold no lock by then.
    ///
    /// With `joint`, the batch must be the part that it belongs to, and one message if it has no flow control.
    pub(super) fn deliver(
        &self,
        now: Time,
        batch: MessageBatch,
        joint: Option<&JointReceipt>,
        wakers: &mut impl Extend<Waker>,
    ) {
        let mut queue = self.lock();
        if queue.readers.is_empty() {
            return queue.refuse(&batch, joint, queue.without_readers);
        }
        if has_exempt(&batch) {
            for single in singles(batch) {
                let Some(from) = queue.append_within_limit(now, single, joint) else { continue };
                let readers = queue.readers();
                drop(queue);
                readers.iter().for_each(|inbox| inbox.note_overflow(from));
                queue = self.lock();
            }
        } else {
            queue.append(now, batch, joint, None);
        }
        #[cfg(test)]
        if Mutant::ReaderNotWoken.is_active() {
            return;
        }
        if queue.sleepers.len() >= wake_pacer::MIN_READERS
            && let Some(pacer) = &queue.pacer
        {
            let pacer = pacer.clone();
            let readers = std::mem::take(&mut queue.sleepers).into_values().collect();
            return wakers.extend([pacer.waker_of(readers)]);
        }
        while let Some((_, waker)) = queue.sleepers.pop_first() {
            wakers.extend([waker]);
        }
    }
}

/// The messages of one route that some reader has not taken yet.
#[derive(Debug)]
pub(super) struct Queue {
    route: Route,
    limits: InboxLimits,
    pub(super) credit: Arc<HeldCredit>,
    entries: VecDeque<Entry>,
    /// The position of the next message, and the weight of all earlier ones.
    end: u64,
    end_offset: u64,
    /// See [`Tail::start`].
    tail_start: u64,
    /// The entries that end at or before this position have released their credit.
    first_with_credit: u64,
    /// Positions that are known to be marked as failed.
    failed: Range<u64>,
    exempt: ExemptWeight,
    /// The inboxes, by [`Inbox::id`].
    readers: SmallMap<u64, Weak<Inbox>>,
    cohorts: Vec<Cohort>,
    /// The readers that wait for an item.
    sleepers: SmallMap<u64, Waker>,
    /// Set when the sleepers become many.
    pacer: Option<WakePacer>,
    /// For each kind of [`Backlog`], whether its index knows that this route has changed.
    is_indexed: [bool; 2],
    /// The result of the messages that arrive after the last reader has gone.
    pub(super) without_readers: Disposition,
}

impl Queue {
    /// Returns the position of the next message.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Adds a reader, which starts with the next message.
    pub(super) fn join(&mut self, id: u64, inbox: Weak<Inbox>, retention: Retention) -> Cursor {
        self.readers.insert(id, inbox);
        let cursor = Cursor { id, position: self.end, committed: self.end, retention };
        self.enter_cohort(&cursor);
        cursor
    }

    /// Removes a reader. The messages that only it would have read get the result `unread`, and its
    /// other unread messages fail.
    pub(super) fn leave(&mut self, cursor: &Cursor, unread: Disposition) {
        self.readers.remove(&cursor.id);
        self.leave_cohort(cursor);
        self.fail(cursor.position..self.end);
        self.remove_before(self.first_kept(), unread);
        self.trim();
    }

    /// Changes what is kept for a cursor.
    pub(super) fn set_retention(&mut self, cursor: &mut Cursor, retention: Retention) {
        self.share_all();
        self.leave_cohort(cursor);
        cursor.retention = retention;
        cursor.committed = cursor.position;
        self.enter_cohort(cursor);
        self.fail(cursor.position..self.next_position(cursor));
        self.trim();
        if self.next_position(cursor) < self.end {
            self.update_index(Backlog::WithCredit);
        }
    }

    fn enter_cohort(&mut self, cursor: &Cursor) {
        let index = self.cohort_of(cursor).unwrap_or_else(|| {
            self.cohorts.reserve_exact(1);
            self.cohorts.push(Cohort::new(cursor.retention));
            self.cohorts.len() - 1
        });
        self.cohorts[index].add(cursor.committed);
    }

    fn leave_cohort(&mut self, cursor: &Cursor) {
        let Some(index) = self.cohort_of(cursor) else { return };
        self.cohorts[index].remove(cursor.committed);
        if self.cohorts[index].is_empty() {
            self.cohorts.swap_remove(index);
        }
    }

    #[inline]
    fn cohort_of(&self, cursor: &Cursor) -> Option<usize> {
        self.cohorts.iter().position(|cohort| cohort.retention == cursor.retention)
    }

    pub(super) fn has_readers(&self) -> bool {
        !self.readers.is_empty()
    }

    pub(super) fn reader_count(&self) -> usize {
        self.readers.len()
    }

    pub(super) fn readers(&self) -> Vec<Arc<Inbox>> {
        self.readers.values().filter_map(Weak::upgrade).collect()
    }

    /// Returns the readers to the index of this `kind`, which the next message notifies again.
    pub(super) fn readers_for_index(&mut self, kind: Backlog) -> Vec<(u64, Weak<Inbox>)> {
        self.is_indexed[kind as usize] = false;
        self.readers.iter().map(|(id, inbox)| (*id, inbox.clone())).collect()
    }

    /// Tells the index of this `kind` that the readers may have a backlog.
    #[inline]
    pub(super) fn update_index(&mut self, kind: Backlog) {
        if !std::mem::replace(&mut self.is_indexed[kind as usize], true)
            && let Some(shared) = self.credit.shared.upgrade()
        {
            shared.routes.index(kind).add_route(&self.route);
        }
    }

    /// Sets the waker of a reader, and returns the previous one.
    #[inline]
    pub(super) fn replace_waker(&mut self, cursor: &Cursor, waker: Option<Waker>) -> Option<Waker> {
        let previous = self.sleepers.remove(&cursor.id);
        if let Some(waker) = waker {
            self.sleepers.insert(cursor.id, waker);
            if self.sleepers.len() == wake_pacer::MIN_READERS {
                self.pacer = WakePacer::for_current_runtime(self.pacer.take());
            }
        }
        previous
    }

    /// Appends one message, unless it has no flow control and exceeds the limit. Returns its sender
    /// if the readers must be told that it was dropped.
    #[cold]
    fn append_within_limit(
        &mut self,
        now: Time,
        single: MessageBatch,
        joint: Option<&JointReceipt>,
    ) -> Option<Uuid> {
        let weight = batch_weight(&single);
        self.fill_buffer(weight);
        if !has_exempt(&single) || self.credit_start().is_none() {
            self.append(now, single, joint, None);
            return None;
        }
        let from = single.sender();
        let kind = match &single {
            MessageBatch::List(list) => Reliability::of(list.messages[0].flags),
            MessageBatch::Run(_) => Reliability::Reliable,
        };
        if self.exempt.admit(&self.limits, from, weight, kind) {
            self.append(now, single, joint, Some(kind));
            return None;
        }
        if let Some(shared) = self.credit.shared.upgrade() {
            shared.routes.count_dropped(self.limits.exempt);
        }
        match kind {
            Reliability::Reliable => {
                self.refuse(&single, joint, Disposition::Failed);
                Some(from)
            }
            // Acknowledgements never cover unreliable messages, so dropping one is not a failure.
            Reliability::Unreliable => {
                self.refuse(&single, joint, Disposition::Handled);
                None
            }
        }
    }

    fn append(
        &mut self,
        now: Time,
        batch: MessageBatch,
        joint: Option<&JointReceipt>,
        exempt: Option<Reliability>,
    ) {
        let weight = batch_weight(&batch);
        let previous = self.tail();
        let start = self.end;
        let offset = self.end_offset;
        let share = joint.map(|joint| joint.share(&self.credit, &batch));
        let entry = Entry { batch, share, start, offset, weight, arrived: now, exempt };
        self.credit.add(source_of(&entry.batch), weight);
        self.fill_buffer(weight);
        self.end = entry.end();
        self.end_offset += weight;
        self.update_index(Backlog::Any);
        if self.credit_start().is_some() {
            self.update_index(Backlog::WithCredit);
        }
        if self.readers.len() == 1 && self.cohorts[0].retention == Retention::WithCredit {
            return self.entries.push_back(entry);
        }
        match entry.share {
            Some(_) => self.entries.push_back(entry),
            None => self.push_shared(entry),
        }
        self.limit_tail(start);
        for index in 0..self.cohorts.len() {
            let cohort = &self.cohorts[index];
            self.fail(cohort.first_kept(previous)..cohort.first_kept(self.tail()));
        }
        self.trim();
    }

    #[inline]
    fn tail(&self) -> Tail {
        Tail { start: self.tail_start, end: self.end }
    }

    /// Moves the start of the tail past the entries that exceed its limit, but not past `newest`.
    #[inline]
    fn limit_tail(&mut self, newest: u64) {
        let min_offset = self.end_offset.saturating_sub(self.limits.exempt);
        if self.entries.front().is_some_and(|first| first.offset < min_offset) {
            let index = self.entries.partition_point(|entry| entry.offset < min_offset);
            self.tail_start =
                self.entries.get(index).map_or(newest, |entry| entry.start.min(newest));
        }
    }

    /// Makes further messages keep their credit if `weight` more bytes overfill the buffer of a
    /// [`Retention::Buffered`] cursor.
    #[inline]
    fn fill_buffer(&mut self, weight: u64) {
        let has_room = |c: &Cohort| c.retention == Retention::Buffered && c.full_at.is_none();
        let Some(index) = self.cohorts.iter().position(has_room) else { return };
        let buffered = self.weight_from(self.cohorts[index].first_kept(self.tail()));
        if buffered + weight > self.limits.exempt {
            self.cohorts[index].full_at = Some(self.end);
        }
    }

    /// Appends the messages of an entry without a share as entries with one.
    #[inline(never)]
    fn push_shared(&mut self, entry: Entry) {
        let Entry { batch, mut start, mut offset, arrived, exempt, .. } = entry;
        // A part returns its credit as a whole, so withholding that much must not stall a sender.
        for batch in shareable_parts(batch, self.limits.report_threshold) {
            let share = Some(Share::of(&self.credit, &batch));
            let weight = batch_weight(&batch);
            let part = Entry { batch, share, start, offset, weight, arrived, exempt };
            start = part.end();
            offset += weight;
            self.entries.push_back(part);
        }
    }

    /// Gives every entry a share.
    fn share_all(&mut self) {
        if self.entries.iter().all(|entry| entry.share.is_some()) {
            return;
        }
        for entry in std::mem::take(&mut self.entries) {
            match entry.share {
                Some(_) => self.entries.push_back(entry),
                None => self.push_shared(entry),
            }
        }
    }

    /// Returns the position of the next message that is kept for `cursor`.
    #[inline]
    pub(super) fn next_position(&self, cursor: &Cursor) -> u64 {
        cursor.retention.first_kept(cursor.position, self.tail())
    }

    /// Returns the next messages of `cursor`, which must be at a kept message. Call
    /// [`Queue::commit`] afterwards.
    #[inline]
    pub(super) fn take(&mut self, cursor: &mut Cursor) -> Option<Taken> {
        let entry = self.entries.get(self.index_of(cursor.position))?;
        let Some(share) = &entry.share else {
            // All other readers have joined after this entry.
            self.remove_before(cursor.position, Disposition::Failed);
            let mut entry = self.entries.pop_front()?;
            self.exempt.remove(&mut entry);
            cursor.position = entry.end();
            let Entry { batch, weight, arrived, .. } = entry;
            return Some(Taken { batch, share: None, weight, arrived });
        };
        let first = (cursor.position - entry.start) as usize;
        let (range, share) = match cursor.retention {
            Retention::WithCredit | Retention::Revocable | Retention::Buffered => {
                (first..entry.batch.len(), share.clone())
            }
            // The others stay where they can be dropped.
            Retention::Newest(_) => (first..first + 1, share.without_credit()),
        };
        cursor.position += range.len() as u64;
        let batch = slice(&entry.batch, range);
        Some(Taken {
            weight: batch_weight(&batch),
            batch,
            share: Some(share),
            arrived: entry.arrived,
        })
    }

    /// Records the position of `cursor`, and releases what no reader needs any more.
    #[inline]
    pub(super) fn commit(&mut self, cursor: &mut Cursor) {
        if cursor.committed == cursor.position {
            return;
        }
        if let Some(index) = self.cohort_of(cursor) {
            self.cohorts[index].remove(cursor.committed);
            self.cohorts[index].add(cursor.position);
        }
        cursor.committed = cursor.position;
        self.trim();
    }

    /// Returns the index of the first entry that ends after `position`.
    #[inline]
    fn index_of(&self, position: u64) -> usize {
        if self.entries.front().is_none_or(|first| position < first.end()) {
            return 0;
        }
        self.entries.partition_point(|entry| entry.end() <= position)
    }

    fn first_kept(&self) -> u64 {
        self.cohorts.iter().map(|cohort| cohort.first_kept(self.tail())).min().unwrap_or(self.end)
    }

    /// Returns the position from which messages keep their credit, if they do.
    #[inline]
    fn credit_start(&self) -> Option<u64> {
        self.cohorts.iter().filter_map(|cohort| cohort.first_with_credit(self.tail())).min()
    }

    /// Removes the entries that no reader needs, and releases the credit that no reader holds.
    #[inline]
    fn trim(&mut self) {
        if !self.entries.is_empty() {
            self.remove_before(self.first_kept(), Disposition::Failed);
            self.release_credit();
        }
        if self.entries.is_empty() {
            self.entries.shrink_to(MAX_SPARE_ITEMS);
        }
    }

    /// Removes the entries that end at or before `position`. Those without a share get the result
    /// `unread`.
    #[inline]
    fn remove_before(&mut self, position: u64, unread: Disposition) {
        while self.entries.front().is_some_and(|first| first.end() <= position) {
            let Some(mut entry) = self.entries.pop_front() else { return };
            self.exempt.remove(&mut entry);
            if entry.share.is_none() {
                self.credit.remove(source_of(&entry.batch), entry.weight);
                self.discard(&entry.batch, unread);
            }
        }
    }

    fn release_credit(&mut self) {
        let start = self.credit_start().unwrap_or(self.end);
        let previous = std::mem::replace(&mut self.first_with_credit, start);
        let index = self.index_of(previous);
        for entry in self.entries.range_mut(index..).take_while(|entry| entry.end() <= start) {
            self.exempt.remove(entry);
            if let Some(share) = &mut entry.share {
                share.release_credit();
            }
        }
    }

    /// Marks the shared messages at these positions as failed.
    fn fail(&mut self, mut positions: Range<u64>) {
        if positions.is_empty() {
            return;
        }
        // Many readers often fail the same messages.
        if (self.failed.start..=self.failed.end).contains(&positions.start) {
            positions.start = self.failed.end;
            self.failed.end = positions.end.max(self.failed.end);
        } else {
            self.failed = positions.clone();
        }
        let entries = self.entries.range(self.index_of(positions.start)..);
        for entry in entries.take_while(|entry| entry.start < positions.end) {
            if let Some(share) = &entry.share {
                share.fail();
            }
        }
    }

    /// Gives a result to messages that no reader of this queue gets.
    fn refuse(&self, batch: &MessageBatch, joint: Option<&JointReceipt>, disposition: Disposition) {
        match joint {
            None => self.discard(batch, disposition),
            Some(joint) if disposition == Disposition::Failed => joint.fail(),
            Some(_) => {}
        }
    }

    /// Reports messages that no reader will see.
    #[inline(never)]
    fn discard(&self, batch: &MessageBatch, disposition: Disposition) {
        let Some(shared) = self.credit.shared.upgrade() else { return };
        shared.routes.note_progress();
        let consumed = batch.consumed().into_iter().map(|c| Consumed { disposition, ..c });
        shared.commands.push_consumed(consumed, self.limits.report_threshold, Caller::OnlyQueues);
    }

    fn weight_from(&self, position: u64) -> u64 {
        match self.entries.get(self.index_of(position)) {
            Some(entry) => self.end_offset - entry.offset - entry.weight_before(position),
            None => 0,
        }
    }

    /// Returns the number and the weight of the messages that are kept for `cursor`.
    pub(super) fn unread(&self, cursor: &Cursor) -> (u64, u64) {
        let position = self.next_position(cursor);
        (self.end - position, self.weight_from(position))
    }

    /// Returns when the next message of `cursor` arrived.
    pub(super) fn next_arrival(&self, cursor: &Cursor) -> Option<Time> {
        Some(self.entries.get(self.index_of(self.next_position(cursor)))?.arrived)
    }

    /// Adds the weight of the messages that are kept for `cursor` to `weights`.
    pub(super) fn add_unread(&self, cursor: &Cursor, weights: &mut VecMap<Source, u64>) {
        let position = self.next_position(cursor);
        for entry in self.entries.range(self.index_of(position)..) {
            *weights.entry(source_of(&entry.batch)).or_default() +=
                entry.weight - entry.weight_before(position);
        }
    }

    /// Returns whether new messages keep their credit for `cursor`.
    pub(super) fn keeps_credit_for(&self, cursor: &Cursor) -> bool {
        let cohort = self.cohort_of(cursor).map(|index| &self.cohorts[index]);
        cohort.is_some_and(|cohort| cohort.first_with_credit(self.tail()).is_some())
    }

    #[cfg(feature = "testing")]
    pub(super) fn is_sleeping(&self, cursor: &Cursor) -> bool {
        self.sleepers.contains_key(&cursor.id)
    }

    /// Panics if a running total is wrong, or an entry is kept without a reader.
    #[cfg(feature = "testing")]
    pub(super) fn check_invariants(&self, scope: Scope) {
        let route = &self.route;
        let mut end = self.end;
        let mut end_offset = self.end_offset;
        let mut exempt = self.exempt.dequeued;
        for entry in self.entries.iter().rev() {
            assert_eq!(entry.end(), end, "the queued messages of {route} are miscounted");
            let entry_end = entry.offset + batch_weight(&entry.batch);
            assert_eq!(entry_end, end_offset, "the queued bytes of {route} are miscounted");
            end = entry.start;
            end_offset = entry.offset;
            if entry.exempt.is_some() {
                exempt += entry.weight;
            }
        }
        let reliable: u64 = self.exempt.reliable.values().sum();
        let is_counted = reliable <= exempt && exempt == self.exempt.total;
        assert!(is_counted, "the bytes without flow control of {route} are miscounted");
        let first_kept = self.first_kept();
        assert!(end <= first_kept, "unread messages of {route} were removed");
        let is_needed = self.entries.front().is_none_or(|first| first_kept < first.end());
        assert!(is_needed, "messages of {route} are queued without a reader");
        if scope == Scope::AtRest {
            assert_eq!(self.credit.total(), 0, "messages of {route} hold credit at rest");
        }
    }
}

pub(super) fn has_exempt(batch: &MessageBatch) -> bool {
    match batch {
        MessageBatch::Run(run) => run.account.pool == Pool::Exempt,
        MessageBatch::List(list) => list.messages.iter().any(|m| m.receipt.pool == Pool::Exempt),
    }
}
