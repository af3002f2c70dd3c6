//! The stream from which the application reads events.
//!
//! The stream collects the [receipts](rgroups_core::Receipt) of consumed messages and reports them
//! to the driver.

use crate::channel::Owner;
use crate::driver::command_queue::Caller;
use crate::driver::event_queue::{Item, Refill, record_consumed, weight};
use crate::driver::state::StateDigest;
use crate::{Address, Event, Message};
use bytes::Bytes;
use futures_core::Stream;
use rgroups_core as core;
use rgroups_core::types::state_contents::Inclusion;
use rgroups_core::{Consumed, Disposition, MessageBatch, MessageRun, Uuid};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// An event, or a fetched state at its position in the event order.
#[derive(Debug)]
pub(crate) enum Delivery {
    Event(Event),
    State(Bytes),
}

/// The single reader of a channel's events. It implements [`Stream`], offers equivalent methods,
/// and works on any executor.
///
/// **Reading returns credit to senders.** A message counts as consumed when the stream is polled
/// again after returning it, or when `Events` is dropped. Its credit is withheld until then. A
/// stalled reader therefore applies backpressure to senders: no message is lost and no queue grows
/// without bound.
///
/// **Dropping `Events` makes the member send-only.** Later messages are discarded, their credit is
/// returned, and synchronous sends list the member in
/// [`not_subscribed`](crate::SyncOutcome::not_subscribed). If the reader had begun to read messages,
/// those that it leaves unread are reported as [`failed`](crate::SyncOutcome::failed). If it is
/// dropped by a panic, so are the current message and all later ones. To keep the other events, use
/// [`Events::ignore_messages`].
///
/// `Events` cannot detect that a handler was interrupted. If its task is aborted, or panics without
/// dropping it, the current message counts as consumed. Call [`Events::fail`] from a drop guard in
/// that case, or use a [`Receiver`](crate::Receiver).
#[derive(Debug)]
pub struct Events {
    owner: Arc<Owner>,
    /// Items taken from the event queue that have not been read yet.
    ready: VecDeque<Item>,
    from: Uuid,
    /// The unread rest of the current message list, whose sender is `from`.
    batch: std::vec::IntoIter<core::Message>,
    run: Option<RunReader>,
    /// Receipts of the messages returned by the last poll. The next poll consumes them.
    held: Vec<Consumed>,
    /// The bytes that the messages in `held` count against the event queue.
    held_weight: u64,
    /// Identifies the receipt of the last returned message, so that [`Events::fail`] can find it in
    /// `held`: the sender, and the id of the counter with which RSVP tracks the message
    /// (`Receipt::segment_id`). `None` once the message is consumed.
    last: Option<(Uuid, u32)>,
    /// Whether any message has been returned.
    has_read: bool,
    /// Set by [`Events::ignore_messages`].
    ignores_messages: bool,
    /// Receipts of consumed messages that have not been reported to the driver.
    unreported: Vec<Consumed>,
    /// The bytes that the messages in `unreported` count against the event queue.
    unreported_weight: u64,
    /// The set of multicasts included in a state that was fetched while earlier messages were still
    /// unread.
    state_digest: Option<Arc<StateDigest>>,
    /// The value of `Shared::generation` when this reader last loaded a state digest. If the shared
    /// generation differs, a newer state has been fetched.
    digest_generation: u64,
    /// Whether a report may run a turn of the member, which it does only from an `async` method.
    caller: Caller,
}

/// A message run that is being read.
#[derive(Debug)]
struct RunReader {
    from: Uuid,
    /// The member whose multicast stream the seqnos belong to. This is normally the sender, but in
    /// total order it is the sequencer.
    numbered_by: Uuid,
    /// The destination of unicasts.
    dest: Option<Address>,
    /// The fields that all receipts of the run share.
    account: core::types::message_run::Account,
    /// The seqno of the last returned message.
    seqno: i64,
    /// The combined receipt of the returned messages that are not yet in `Events::held`.
    taken: Option<Consumed>,
    payloads: std::vec::IntoIter<Bytes>,
    /// The payload of a run of one message, which is not in `payloads` and so needs no allocation.
    single: Option<Bytes>,
}

impl RunReader {
    fn of(run: MessageRun) -> Self {
        let seqno = run.numbers.map_or(0, |(_, first)| first.wrapping_sub(1));
        let (numbered_by, dest) = (run.numbered_by(), run.to().map(Address));
        let MessageRun { src: from, account, payloads, .. } = run;
        let (single, payloads) = match payloads.into_inner() {
            Ok([single]) => (Some(single), Vec::new()),
            Err(many) => (None, many.into_vec()),
        };
        Self {
            from,
            numbered_by,
            dest,
            account,
            seqno,
            taken: None,
            payloads: payloads.into_iter(),
            single,
        }
    }

    /// Returns the next payload and advances `seqno` to it.
    fn next(&mut self) -> Option<Bytes> {
        let payload = self.payloads.next().or_else(|| self.single.take())?;
        self.seqno = self.seqno.wrapping_add(1);
        let one = Consumed::one(self.from, self.account.receipt(&payload));
        match &mut self.taken {
            Some(sum) => {
                sum.absorb(&one);
            }
            None => self.taken = Some(one),
        }
        Some(payload)
    }
}

impl Events {
    pub(crate) fn new(owner: Arc<Owner>) -> Self {
        Self {
            owner,
            ready: VecDeque::new(),
            from: Uuid::new(0, 0),
            batch: Vec::new().into_iter(),
            run: None,
            held: Vec::new(),
            held_weight: 0,
            last: None,
            has_read: false,
            ignores_messages: false,
            unreported: Vec::new(),
            unreported_weight: 0,
            state_digest: None,
            digest_generation: 0,
            caller: Caller::OnlyQueues,
        }
    }

    /// Waits for the next event. Returns `None` once the channel is closed and all events have been
    /// read.
    ///
    /// # Cancel safety
    /// This method is cancel safe. An event is removed from the queue only when it is returned.
    pub async fn next(&mut self) -> Option<Event> {
        std::future::poll_fn(|cx| self.poll_event(cx)).await
    }

    /// Appends up to `max` events to `buf`, waiting only if none is ready. A `max` of 0 is treated
    /// as 1.
    ///
    /// Returns the number of events appended, which is 0 once the channel is closed and all events
    /// have been read. The messages of a batch are consumed together when the stream is polled
    /// again.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Events are removed from the queue only when it returns.
    pub async fn next_batch(&mut self, buf: &mut Vec<Event>, max: usize) -> usize {
        let max = max.max(1);
        let Some(first) = self.next().await else { return 0 };
        let before = buf.len();
        buf.push(first);
        loop {
            self.take_from_run(buf, max - (buf.len() - before));
            let n = buf.len() - before;
            match (n < max).then(|| self.take_ready()).flatten() {
                Some(ev) => buf.push(ev),
                None => return n,
            }
        }
    }

    /// Takes up to `max` messages from the current run, under a single receipt.
    fn take_from_run(&mut self, buf: &mut Vec<Event>, max: usize) {
        let Some(run) = self.run.as_mut().filter(|_| self.state_digest.is_none()) else { return };
        let Some(taken) = &mut run.taken else { return };
        let n = run.payloads.len().min(max);
        let (account, mut bytes, mut messages, mut weight) = (run.account, 0, 0, 0);
        for payload in &run.payloads.as_slice()[..n] {
            bytes += u64::from(account.receipt(payload).bytes);
            messages += 1;
            weight += rgroups_core::node::send_cost(payload.len());
        }
        taken.bytes += bytes;
        taken.messages += messages;
        self.held_weight += weight;
        run.seqno = run.seqno.wrapping_add(n as i64);
        let (from, dest) = (Address(run.from), run.dest);
        buf.extend(
            run.payloads.by_ref().take(n).map(|p| Event::Message(Message::received(from, dest, p))),
        );
    }

    /// Returns the next event if one is ready, without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        self.mark_consumed();
        if let Some(ev) = self.take_ready() {
            return Some(ev);
        }
        match self.refill(None) {
            Poll::Ready(()) => self.take_ready(),
            Poll::Pending => None,
        }
    }

    /// Reports that the application failed to process the most recently returned message.
    ///
    /// The sender's next synchronous send at [`SyncLevel::OnDeliver`](crate::SyncLevel) that covers
    /// the message, and each member's next flush, list this member in
    /// [`SyncOutcome::failed`](crate::SyncOutcome::failed). The message's credit is returned as
    /// usual.
    pub fn fail(&mut self) {
        self.hold_run();
        let last = self.last;
        if let Some(held) =
            self.held.iter_mut().rev().find(|c| Some((c.from, c.segment_id)) == last)
        {
            held.disposition = Disposition::Failed;
        }
    }

    /// Stops returning messages, for a member that only needs views and other events.
    ///
    /// Messages that were not returned yet are discarded as the stream is polled. Their credit is
    /// returned, and synchronous sends list this member in
    /// [`not_subscribed`](crate::SyncOutcome::not_subscribed) instead of `acknowledged`. Keep polling
    /// the stream, or senders wait for this member. This cannot be undone.
    pub fn ignore_messages(&mut self) {
        self.mark_consumed();
        self.ignores_messages = true;
    }

    /// Returns the next buffered event, skipping fetched states.
    fn take_ready(&mut self) -> Option<Event> {
        loop {
            match self.take_delivery()? {
                Delivery::Event(ev) => return Some(ev),
                Delivery::State(_) => {}
            }
        }
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        loop {
            match self.poll_delivery(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Ready(Some(Delivery::Event(ev))) => return Poll::Ready(Some(ev)),
                // Skip the state: the application gets it as the result of `fetch_state`, not as an
                // event.
                Poll::Ready(Some(Delivery::State(_))) => {}
            }
        }
    }

    /// Like [`Events::next`], but also returns fetched states at their position in the event order.
    pub(crate) async fn next_with_states(&mut self) -> Option<Delivery> {
        std::future::poll_fn(|cx| self.poll_delivery(cx)).await
    }

    fn poll_delivery(&mut self, cx: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.caller = Caller::MayRunTurn;
        self.mark_consumed();
        self.caller = Caller::OnlyQueues;
        loop {
            if let Some(h) = self.take_delivery() {
                return Poll::Ready(Some(h));
            }
            match self.refill(Some(cx)) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(()) if self.ready.is_empty() => return Poll::Ready(None),
                // New items arrived. If a fetched state already includes all of them, they are
                // skipped and the loop waits again.
                Poll::Ready(()) => {}
            }
        }
    }

    /// Checks whether a new state has been fetched, and if so loads its digest. Unread multicasts
    /// in that set are then skipped, so that the application does not apply them twice.
    fn refresh_state_digest(&mut self) {
        let latest_state_digest = &self.owner.shared.latest_state_digest;
        if latest_state_digest.generation() != self.digest_generation {
            self.state_digest = latest_state_digest.last();
            self.digest_generation = self.state_digest.as_ref().map_or(0, |c| c.generation);
        }
    }

    /// Moves the combined receipt of the current run's returned messages to `held`.
    fn hold_run(&mut self) {
        let taken = self.run.as_mut().and_then(|run| run.taken.take());
        self.held.extend(taken);
    }

    fn end_run(&mut self) {
        self.hold_run();
        self.run = None;
    }

    /// Marks all previously returned messages as consumed.
    fn mark_consumed(&mut self) {
        self.hold_run();
        let mut awaited = false;
        self.has_read |= self.last.take().is_some();
        for c in self.held.drain(..) {
            awaited |= c.rsvp || c.reassembled.is_some();
            if !self.unreported.iter_mut().rev().take(8).any(|o| o.absorb(&c)) {
                self.unreported.push(c);
            }
        }
        self.unreported_weight += std::mem::take(&mut self.held_weight);
        if awaited || self.unreported_weight >= self.owner.shared.consumed_report_threshold {
            self.report();
        }
    }

    /// Like [`Events::mark_consumed`], but reports the messages with the outcome `disposition`,
    /// unless they already have a worse one. From best to worst, the outcomes are `Handled`,
    /// `NotSubscribed` and `Failed`.
    fn mark_consumed_as(&mut self, disposition: Disposition) {
        self.hold_run();
        self.held.iter_mut().for_each(|c| c.disposition = c.disposition.max(disposition));
        self.mark_consumed();
    }

    /// Reports the consumed messages to the driver, which returns their credit to the senders.
    fn report(&mut self) {
        if !self.unreported.is_empty() {
            let shared = &self.owner.shared;
            shared.commands.push_consumed(
                &self.unreported,
                shared.consumed_report_threshold,
                self.caller,
            );
            self.unreported.clear();
        }
        self.owner.shared.events.consumed(std::mem::take(&mut self.unreported_weight));
    }

    /// Fetches items from the event queue. Returns `Ready` if there are some or the queue has
    /// ended.
    fn refill(&mut self, cx: Option<&Context<'_>>) -> Poll<()> {
        // Report before sleeping: senders may be waiting for this credit.
        self.report();
        match self.owner.shared.events.refill(cx.map(|cx| cx.waker()), &mut self.ready) {
            Refill::Items | Refill::End => Poll::Ready(()),
            Refill::Nothing => Poll::Pending,
        }
    }

    /// Like `dequeue`, but discards messages if the reader ignores them.
    fn take_delivery(&mut self) -> Option<Delivery> {
        loop {
            match self.dequeue()? {
                Delivery::Event(Event::Message(_)) if self.ignores_messages => {
                    self.mark_consumed_as(Disposition::NotSubscribed);
                }
                delivery => return Some(delivery),
            }
        }
    }

    /// Returns the next buffered event or state, skipping messages that a fetched state contains.
    fn dequeue(&mut self) -> Option<Delivery> {
        self.refresh_state_digest();
        loop {
            if let Some(m) = self.batch.next() {
                record_consumed(&mut self.held, self.from, m.receipt);
                self.held_weight += weight(&m);
                self.last = Some((self.from, m.receipt.segment_id));
                let seqno = self.state_digest.as_ref().and_then(|_| m.numbered(self.from));
                let m = Message::from_wire(Address(self.from), m.wire);
                match self.unless_in_state(self.from, seqno, m) {
                    Some(event) => return Some(Delivery::Event(event)),
                    None => continue,
                }
            }
            if let Some(event) = self.next_from_run() {
                return Some(Delivery::Event(event));
            }
            match self.ready.pop_front()? {
                Item::Event(event) => return Some(Delivery::Event(event)),
                Item::State { generation, bytes } => {
                    // The digest is needed only for messages queued before its state, because the
                    // stack itself filters later ones. Drop it, unless it belongs to a newer state.
                    self.state_digest =
                        self.state_digest.take().filter(|c| c.generation > generation);
                    if let Some(bytes) = bytes {
                        return Some(Delivery::State(bytes));
                    }
                }
                Item::Messages(MessageBatch::List(list)) => {
                    self.from = list.from;
                    self.batch = list.messages.into_iter();
                }
                Item::Messages(MessageBatch::Run(run)) => self.run = Some(RunReader::of(run)),
            }
        }
    }

    /// Returns the event for a dequeued message, or `None` if a fetched state contains the message.
    ///
    /// If the state lacks the message but contains later ones of its sender, the message can no
    /// longer be delivered in order, so the event is `MessagesDropped`. A skipped message is
    /// reported as failed in that case, and also if the application never received the state.
    fn unless_in_state(
        &mut self,
        from: Uuid,
        seqno: Option<(Uuid, i64)>,
        message: Message,
    ) -> Option<Event> {
        match self
            .state_digest
            .as_ref()
            .zip(seqno)
            .map(|(state_digest, seqno)| state_digest.inclusion(seqno))
        {
            None | Some(Inclusion::Later) => Some(Event::Message(message)),
            Some(Inclusion::Included) => {
                if self
                    .state_digest
                    .as_ref()
                    .is_some_and(|state_digest| state_digest.is_discarded())
                {
                    self.fail();
                }
                None
            }
            Some(Inclusion::Missing) => {
                self.fail();
                Some(Event::MessagesDropped { from: Address(from), count: 1 })
            }
        }
    }

    fn next_from_run(&mut self) -> Option<Event> {
        loop {
            let run = self.run.as_mut()?;
            let Some(payload) = run.next() else { break };
            let (from, seqno) =
                (run.from, run.dest.is_none().then_some((run.numbered_by, run.seqno)));
            self.held_weight += rgroups_core::node::send_cost(payload.len());
            self.last = Some((from, run.account.segment_id));
            let message = Message::received(Address(from), run.dest, payload);
            if let Some(event) = self.unless_in_state(from, seqno, message) {
                return Some(event);
            }
        }
        self.end_run();
        None
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.get_mut().poll_event(cx)
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        let panicked = std::thread::panicking();
        self.mark_consumed_as(if panicked { Disposition::Failed } else { Disposition::Handled });
        let later = if panicked { Disposition::Failed } else { Disposition::NotSubscribed };
        let unread =
            if self.has_read && !self.ignores_messages { Disposition::Failed } else { later };
        while self.take_ready().is_some() {}
        self.mark_consumed_as(unread);
        self.report();
        let rest = self.owner.shared.events.abandon(unread, later);
        if !rest.is_empty() {
            self.owner.shared.commands.push_consumed(&rest, 0, Caller::OnlyQueues);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::command_queue::{CommandQueue, Request};
    use crate::driver::event_queue::EventQueue;
    use crate::driver::runtime::{Clock, Spawner};
    use crate::driver::shared::{ChannelStatus, Shared};
    use crate::driver::subscriptions::Subscriptions;
    use crate::watch::Watch;
    use rgroups_core::{Pool, Receipt, wire};

    const FROM: Uuid = Uuid::new(1, 1);

    /// Creates the `Events` of a channel for which the test acts as the driver.
    fn events(consumed_report_threshold: u64) -> Events {
        let shared = Shared {
            discovery_targets: String::new(),
            local: Address(FROM),
            name: "A".into(),
            cluster: "test".into(),
            clock: Clock::system(),
            commands: CommandQueue::new(FROM, std::task::Waker::noop().clone()),
            events: EventQueue::new(1000, 16_000_000),
            size_limits: crate::driver::size_limits::SizeLimits::default(),
            consumed_report_threshold,
            view: Watch::default(),
            ended: Watch::new(ChannelStatus::Running),
            eviction: Default::default(),
            timings: Default::default(),
            undelivered: std::sync::OnceLock::new(),
            names: Watch::default(),
            stats: std::sync::Mutex::default(),
            blocked: std::sync::Mutex::default(),
            latest_state_digest: crate::driver::shared::LatestStateDigest::default(),
            transfer_mode: crate::driver::state::TransferMode::Whole,
            acceptor: std::sync::Mutex::default(),
            services: crate::driver::Services::default(),
            subscriptions: Subscriptions::new(1000, false),
            tasks: Spawner::Fallback,
            work: Arc::default(),
        };
        Events::new(Arc::new(Owner { shared: Arc::new(shared) }))
    }

    fn deliver(events: &Events, rsvp: &[bool]) {
        let message = |&rsvp: &bool| {
            let body = wire::Body::bytes(vec![0u8; 200]);
            let mut m = rgroups_core::Message::from(wire::Message::multicast(body));
            m.receipt = Receipt { pool: Pool::Multicast, bytes: 200, rsvp, ..Receipt::default() };
            m
        };
        let messages = rsvp.iter().map(message).collect();
        events.owner.shared.events.push(vec![Item::Messages(MessageBatch::List(
            rgroups_core::MessageList { from: FROM, multicast: true, messages },
        ))]);
    }

    fn reported(events: &Events) -> Vec<Consumed> {
        let mut taken = Vec::new();
        events.owner.shared.commands.take(u64::MAX, usize::MAX, &mut taken);
        let consumed = |r| match r {
            Request::Consumed(consumed) => Some(consumed),
            _ => None,
        };
        taken.into_iter().filter_map(consumed).collect()
    }

    #[test]
    fn sync_send_within_a_batch_is_acknowledged_with_it() {
        let mut events = events(64_000);
        deliver(&events, &[false, true, false, false]);
        let mut batch = Vec::new();
        assert_eq!(crate::block_on(events.next_batch(&mut batch, 3)), 3);
        assert!(reported(&events).is_empty(), "nothing is consumed yet");
        assert!(events.try_next().is_some());
        let acknowledged = |c: &Consumed| c.rsvp;
        assert!(reported(&events).iter().any(acknowledged));
    }

    #[test]
    fn unread_message_missing_from_state_is_reported_or_returned() {
        let mut events = events(0);
        let message = |seqno| {
            let header = wire::Header::NakAck(wire::header::NakAckHeader::Msg(seqno));
            let m = wire::Message::multicast(wire::Body::Empty);
            rgroups_core::Message::from(m.with_header(wire::ProtId::NAKACK2, header))
        };
        let messages = [1, 2, 3].map(message).into();
        events.owner.shared.events.push(vec![Item::Messages(MessageBatch::List(
            rgroups_core::MessageList { from: FROM, multicast: true, messages },
        ))]);
        let mut contents = rgroups_core::types::state_contents::Contents::up_to([(FROM, 2)]);
        contents.skip(FROM, 0, 1);
        events.owner.shared.latest_state_digest.add(contents);

        assert!(matches!(events.try_next(), Some(Event::MessagesDropped { count: 1, .. })));
        assert!(matches!(events.try_next(), Some(Event::Message(_))));
        assert!(reported(&events).iter().any(|c| c.disposition == Disposition::Failed));
        assert!(events.try_next().is_none());
    }

    #[test]
    fn slow_reader_returns_credit_incrementally() {
        let mut events = events(400);
        deliver(&events, &[false; 5]);
        let mut returned = Vec::new();
        for _ in 0..5 {
            assert!(events.try_next().is_some());
            returned.push(reported(&events).iter().map(|c| c.bytes).sum::<u64>());
        }
        assert_eq!(returned, [0, 0, 400, 0, 400]);
    }
}
