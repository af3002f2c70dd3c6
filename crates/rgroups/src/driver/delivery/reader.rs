//! The reading end of an inbox, which defines when a message is consumed: at the next poll.

use super::item::{Item, position, shareable_parts, source_of, weight};
use super::receipt::{Claim, Receipt, Reporter};
use super::share::Share;
use super::{Inbox, Source};
use crate::driver::app_tasks::send_counts::SendMark;
use crate::driver::command_queue::Caller;
use crate::{Address, Event, Message, coop};
use bytes::Bytes;
use rgroups_core::node::send_cost;
use rgroups_core::types::message_run::Account;
use rgroups_core::wire::Payloads;
use rgroups_core::{Consumed, Disposition, MessageBatch, MessageList, MessageRun, Pool, Uuid};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

/// The number of items that all readers of a route may read before each has yielded once. Any other task
/// of their runtime can wait for that many.
const READS_PER_ROUND: u64 = 32_768;
/// The least share of one reader, which limits the cost of switching tasks.
const MIN_READS_PER_YIELD: u64 = 8;

/// What [`Reader::take`] returns.
#[derive(Debug)]
pub(crate) enum Delivery {
    Message(Message),
    /// Any item but messages.
    Other(Item),
}

/// The state of one future that waits for the next item. Its lifetime tells a task that sends beside the
/// read from one that cancels the read to send.
#[derive(Debug, Default)]
pub(crate) struct PendingRead(Option<SendMark>);

impl PendingRead {
    /// Records a poll of the future.
    #[inline]
    pub(crate) fn note_poll(&mut self, reader: &Reader, is_pending: bool) {
        if is_pending || self.0.is_some() {
            self.0 = reader.inbox.note_pending_read(self.0);
        }
    }
}

/// Reads an inbox. Dropping it unsubscribes, and fails the messages that it holds.
#[derive(Debug)]
pub(crate) struct Reader {
    inbox: Arc<Inbox>,
    /// Items taken from the inbox that have not been read yet.
    ready: VecDeque<Item>,
    /// The unread rest of the current batch.
    batch: Batch,
    source: Source,
    share: Option<Share>,
    /// See [`Reader::seqno`] and [`Reader::position`].
    seqno: Option<(Uuid, i64)>,
    position: Option<i64>,
    /// The messages that were returned and are not consumed yet.
    held: Vec<Claim>,
    /// The consumed messages that have not been reported to the driver, their number and their weight.
    unreported: Vec<Claim>,
    unreported_messages: u64,
    unreported_weight: u64,
    /// The number of polls that were ready since this reader last made its task yield.
    ready_polls: u64,
    /// The result of the messages that are unread when the reader is dropped.
    pub(crate) unread_disposition: Disposition,
}

#[derive(Debug)]
enum Batch {
    Empty,
    List(std::vec::IntoIter<rgroups_core::Message>),
    Run { dest: Option<Address>, account: Account, payloads: UnreadPayloads },
}

type UnreadPayloads = <Payloads as IntoIterator>::IntoIter;

/// Messages of a run that count as taken. The holder must remove `count` items from `payloads`.
struct RunClaim<'a> {
    from: Address,
    dest: Option<Address>,
    count: usize,
    payloads: &'a mut UnreadPayloads,
}

/// Converts the next `count` payloads, and appends them to `items`.
#[inline(never)] // Parameters cannot alias, so the loop keeps the state of `payloads` in registers.
fn append_payloads<T>(
    items: &mut Vec<T>,
    payloads: &mut UnreadPayloads,
    count: usize,
    convert: impl Fn(Bytes) -> T,
) {
    // The length of a range is trusted, so `Vec::extend` builds its items in place.
    items.extend((0..count).map(move |_| convert(payloads.next().unwrap_or_default())));
}

impl Reader {
    pub(crate) fn new(inbox: Arc<Inbox>) -> Self {
        Self {
            inbox,
            ready: VecDeque::new(),
            batch: Batch::Empty,
            source: (Uuid::new(0, 0), false),
            share: None,
            seqno: None,
            position: None,
            held: Vec::new(),
            unreported: Vec::new(),
            unreported_messages: 0,
            unreported_weight: 0,
            ready_polls: 0,
            unread_disposition: Disposition::Failed,
        }
    }

    pub(crate) fn inbox(&self) -> &Arc<Inbox> {
        &self.inbox
    }

    /// Returns the sender of the last message.
    pub(crate) fn sender(&self) -> Address {
        Address(self.source.0)
    }

    /// Returns the multicast stream of the last message, and its seqno there. Under total order,
    /// the stream is the sequencer's.
    pub(crate) fn seqno(&self) -> Option<(Uuid, i64)> {
        self.seqno
    }

    /// Returns the [`position`] of the last message, if it is a multicast.
    pub(crate) fn position(&self) -> Option<i64> {
        self.position
    }

    /// Consumes the messages returned so far, and returns the next result of `take`, which reads
    /// this reader's buffer.
    #[inline]
    pub(crate) fn poll_next<T>(
        &mut self,
        cx: &mut Context<'_>,
        take: impl FnMut(&mut Self) -> Option<T>,
    ) -> Poll<Option<T>> {
        self.consume(Caller::MayRunTurn);
        let next = self.next(Some(cx.waker()), take);
        self.ready_polls = if next.is_ready() { self.ready_polls + 1 } else { 0 };
        if self.ready_polls >= MIN_READS_PER_YIELD
            && self.ready_polls * self.inbox.fan_out() >= READS_PER_ROUND
        {
            self.ready_polls = 0;
            coop::exhaust_budget(cx);
        }
        next
    }

    /// Like [`Reader::poll_next`], without waiting.
    pub(crate) fn try_next<T>(&mut self, take: impl FnMut(&mut Self) -> Option<T>) -> Option<T> {
        self.consume(Caller::OnlyQueues);
        match self.next(None, take) {
            Poll::Ready(next) => next,
            Poll::Pending => None,
        }
    }

    #[inline]
    fn next<T>(
        &mut self,
        waker: Option<&Waker>,
        mut take: impl FnMut(&mut Self) -> Option<T>,
    ) -> Poll<Option<T>> {
        self.inbox.note_poll();
        if self.inbox.is_cut_off() {
            self.resume();
        }
        loop {
            let next = take(self);
            self.inbox.set_handling(next.is_some() && !self.held.is_empty());
            if next.is_some() || !ready!(self.refill(waker)) {
                return Poll::Ready(next);
            }
        }
    }

    /// Replaces the buffered messages, which a cut-off has failed, by a gap.
    #[cold]
    fn resume(&mut self) {
        let mut others = VecDeque::new();
        while let Some(delivery) = self.take() {
            if let Delivery::Other(item) = delivery {
                others.push_back(item);
            }
        }
        self.fail();
        self.ready = others;
        self.inbox.resume(&mut self.ready);
    }

    /// Fetches items from the inbox. Returns false once the member has ended and none is left.
    #[inline(never)]
    pub(crate) fn refill(&mut self, waker: Option<&Waker>) -> Poll<bool> {
        // Report before sleeping: senders may be waiting for this credit.
        self.ack();
        self.inbox.refill(waker, &mut self.ready).map(|()| !self.ready.is_empty())
    }

    /// Returns the next buffered message or item.
    #[inline]
    pub(crate) fn take(&mut self) -> Option<Delivery> {
        loop {
            if let Some(RunClaim { from, dest, payloads, .. }) = self.claim_from_run(1) {
                return Some(Delivery::Message(Message::received(from, dest, payloads.next()?)));
            }
            if let Some(delivery) = self.take_from_list() {
                return Some(delivery);
            }
            match self.ready.pop_front()? {
                Item::Messages(batch, share) => self.start(batch, share),
                item => {
                    if let Item::Request(request) = &item {
                        self.inbox.taken(1, send_cost(request.length));
                        self.held.push(Claim {
                            consumed: Consumed::one(request.from, Default::default()),
                            multicast: request.multicast,
                            weight: send_cost(request.length),
                            reporter: Reporter::Response,
                        });
                    }
                    return Some(Delivery::Other(item));
                }
            }
        }
    }

    /// Appends up to `max` messages of the current run to `items`, and returns their number. `convert`
    /// makes an item from the sender, the destination and the payload.
    #[inline]
    pub(crate) fn take_from_run<T>(
        &mut self,
        max: usize,
        items: &mut Vec<T>,
        convert: impl Fn(Address, Option<Address>, Bytes) -> T,
    ) -> usize {
        let Some(RunClaim { from, dest, count, payloads }) = self.claim_from_run(max) else {
            return 0;
        };
        append_payloads(items, payloads, count, move |payload| convert(from, dest, payload));
        count
    }

    /// Accounts for up to `max` messages of the current run as taken.
    #[inline]
    fn claim_from_run(&mut self, max: usize) -> Option<RunClaim<'_>> {
        let Batch::Run { dest, account, payloads } = &mut self.batch else { return None };
        let taken = &payloads.as_slice()[..max.min(payloads.len())];
        if taken.is_empty() {
            return None;
        }
        let count = taken.len();
        let (from, multicast) = self.source;
        let (consumed, weight) = claim_on_run(from, account, taken);
        self.inbox.taken(count as u64, weight);
        let share = if count == payloads.len() { self.share.take() } else { self.share.clone() };
        self.held.push(Claim { consumed, multicast, weight, reporter: share.into() });
        if let Some((_, seqno)) = &mut self.seqno {
            *seqno = seqno.wrapping_add(count as i64);
        }
        if let Some(position) = &mut self.position {
            *position = position.wrapping_add(count as i64);
        }
        Some(RunClaim { from: Address(from), dest: *dest, count, payloads })
    }

    #[inline(never)]
    fn take_from_list(&mut self) -> Option<Delivery> {
        let Batch::List(messages) = &mut self.batch else { return None };
        let message = messages.next()?;
        let (from, multicast) = self.source;
        let weight = weight(&message);
        self.inbox.taken(1, weight);
        let share = if messages.len() == 0 { self.share.take() } else { self.share.clone() };
        self.held.push(Claim {
            consumed: Consumed::one(from, message.receipt),
            multicast,
            weight,
            reporter: share.into(),
        });
        self.seqno = message.numbered(from);
        self.position = position(from, &message);
        if let Some(class) = message.unknown_class() {
            self.fail_last();
            let skipped = Event::MessageSkipped { from: Address(from), class };
            return Some(Delivery::Other(Item::Event(skipped)));
        }
        Some(Delivery::Message(Message::delivered(Address(from), message.wire)))
    }

    #[inline(never)]
    fn start(&mut self, batch: MessageBatch, share: Option<Share>) {
        self.source = source_of(&batch);
        self.share = share;
        self.report_other_segments(segment_of(&batch));
        self.batch = match batch {
            MessageBatch::List(list) => Batch::List(list.messages.into_iter()),
            MessageBatch::Run(run) => {
                self.seqno = None;
                self.position = run.direct_position().map(|first| (first as i64).wrapping_sub(1));
                if let (Some((_, first)), true) = (run.numbers, run.is_multicast()) {
                    let position = run.sender_seqno_range().map_or(first, |(first, _)| first);
                    self.seqno = Some((run.numbered_by(), first.wrapping_sub(1)));
                    self.position = Some(position.wrapping_sub(1));
                }
                let dest = run.to().map(Address);
                let MessageRun { account, payloads, .. } = run;
                Batch::Run { dest, account, payloads: payloads.into_iter() }
            }
        };
    }

    /// Reports the consumed messages before the application starts on another segment. A flush waits
    /// for whole segments, and must not be delayed by a message that it does not cover.
    fn report_other_segments(&mut self, segment_id: u32) {
        if self.unreported.iter().any(|claim| claim.consumed.segment_id != segment_id) {
            self.report(Caller::OnlyQueues);
        }
    }

    /// Consumes the last message, which the application will not see, with this result.
    pub(crate) fn skip(&mut self, disposition: Disposition) {
        if let Some(mut claim) = self.held.pop() {
            claim.degrade(disposition);
            self.inbox.release(&mut vec![claim], Caller::OnlyQueues);
        }
    }

    /// Marks the messages that were taken last as failed. They stay held.
    pub(crate) fn fail_last(&mut self) {
        if let Some(claim) = self.held.last_mut() {
            claim.degrade(Disposition::Failed);
        }
    }

    /// Consumes the held messages as failed.
    pub(crate) fn fail(&mut self) {
        drop(self.defer());
    }

    /// Consumes the held messages, and reports at once.
    pub(crate) fn ack(&mut self) {
        self.consume(Caller::OnlyQueues);
        self.report(Caller::OnlyQueues);
    }

    /// Consumes the held messages, and returns the credit of the buffered ones, which stay unread.
    /// Buffered state requests return to the inbox.
    pub(crate) fn suspend(&mut self) {
        self.ack();
        let inbox = Arc::clone(&self.inbox);
        let Some(binding) = inbox.binding() else { return };
        let (from, multicast) = self.source;
        match &mut self.batch {
            Batch::List(rest) if rest.len() > 0 => {
                let list = MessageList { from, multicast, messages: rest.collect() };
                self.ready.push_front(Item::Messages(MessageBatch::List(list), self.share.take()));
            }
            Batch::Run { account, payloads, .. } if payloads.len() > 0 => {
                let (consumed, weight) = claim_on_run(from, account, payloads.as_slice());
                let share = || Share::new(&binding.credit, consumed, multicast, weight);
                self.share.get_or_insert_with(share).release_credit();
            }
            Batch::Empty | Batch::List(_) | Batch::Run { .. } => {}
        }
        for item in std::mem::take(&mut self.ready) {
            match item {
                Item::Messages(batch, Some(mut share)) => {
                    share.release_credit();
                    self.ready.push_back(Item::Messages(batch, Some(share)));
                }
                Item::Messages(batch, None) => {
                    for part in shareable_parts(batch, u64::MAX) {
                        let mut share = Share::of(&binding.credit, &part);
                        share.release_credit();
                        self.ready.push_back(Item::Messages(part, Some(share)));
                    }
                }
                Item::SnapshotRequest(_) => inbox.push([item]),
                item => self.ready.push_back(item),
            }
        }
    }

    /// Moves the held messages to a receipt.
    pub(crate) fn defer(&mut self) -> Receipt {
        self.report(Caller::OnlyQueues);
        Receipt { inbox: Arc::clone(&self.inbox), claims: self.held.split_off(0) }
    }

    #[inline]
    fn consume(&mut self, caller: Caller) {
        if self.held.is_empty() {
            return;
        }
        let mut is_awaited = false;
        for claim in self.held.drain(..) {
            is_awaited |= claim.consumed.rsvp || claim.consumed.reassembled.is_some();
            self.unreported_messages += u64::from(claim.consumed.messages);
            self.unreported_weight += claim.weight;
            claim.add_to(&mut self.unreported);
        }
        let threshold = self.inbox.binding().map_or(0, |binding| binding.limits.report_threshold);
        if is_awaited || self.unreported_weight >= threshold {
            self.report(caller);
        } else {
            self.inbox.set_unreported(self.unreported_messages);
        }
    }

    fn report(&mut self, caller: Caller) {
        self.unreported_messages = 0;
        self.unreported_weight = 0;
        self.inbox.set_unreported(0);
        self.inbox.release(&mut self.unreported, caller);
    }
}

/// Returns the [segment](Account::segment_id) of the first message of `batch`.
fn segment_of(batch: &MessageBatch) -> u32 {
    match batch {
        MessageBatch::Run(run) => run.account.segment_id,
        MessageBatch::List(list) => list.messages.first().map_or(0, |m| m.receipt.segment_id),
    }
}

/// Returns the report and the weight of `payloads`, which must not be empty.
#[inline]
fn claim_on_run(from: Uuid, account: &Account, payloads: &[Bytes]) -> (Consumed, u64) {
    let weight = payloads.iter().map(|payload| send_cost(payload.len())).sum();
    let consumed = Consumed {
        messages: payloads.len() as u32,
        bytes: credit_of(account, payloads, weight),
        ..Consumed::one(from, account.receipt(&payloads[0]))
    };
    (consumed, weight)
}

/// Returns the credit that `account` charged for `payloads`. Among rgroups members that is usually
/// their `weight`, which saves a pass over them.
#[inline]
fn credit_of(account: &Account, payloads: &[Bytes], weight: u64) -> u64 {
    if account.pool != Pool::Exempt && account.wrapping == 0 && account.min_cost == send_cost(0) {
        return weight;
    }
    payloads.iter().map(|payload| u64::from(account.receipt(payload).bytes)).sum()
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut later = Disposition::NotSubscribed;
        if std::thread::panicking() {
            self.unread_disposition = Disposition::Failed;
            later = Disposition::Failed;
        }
        self.inbox.unsubscribe(self.unread_disposition, later);
        // The task may have been cancelled, or have returned an error, while it handled a message.
        self.fail();
        loop {
            while self.take().is_some() {
                if let Some(claim) = self.claim_from_run(usize::MAX) {
                    claim.payloads.for_each(drop);
                }
            }
            self.held.iter_mut().for_each(|claim| claim.degrade(self.unread_disposition));
            if self.refill(None) != Poll::Ready(true) {
                return;
            }
        }
    }
}
