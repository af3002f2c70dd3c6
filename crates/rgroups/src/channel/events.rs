//! What happened, as the application reads it.

use crate::channel::Owner;
use crate::driver::command_queue::Request;
use crate::driver::event_queue::{Item, Refill, give_back, weight};
use crate::driver::state::Cut;
use crate::{Address, Event, Message};
use bytes::Bytes;
use futures_core::Stream;
use rgroups_core as core;
use rgroups_core::types::state_contents::Inclusion;
use rgroups_core::{Command, Consumed, Disposition, MessageBatch, MessageRun, Uuid};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// An event, or a state in its place among them.
#[derive(Debug)]
pub(crate) enum Happening {
    Event(Event),
    State(Bytes),
}

/// The only reader of a channel's events: a [`Stream`], and the same as methods. Works on any
/// executor.
///
/// **Reading is what keeps senders going.** A message counts as consumed when the stream is polled
/// again after it was returned, or when `Events` is dropped. Until then its bytes are not given
/// back to its sender as credit, so a reader that stops makes senders wait, and nothing is lost and
/// nothing piles up.
///
/// **Dropping `Events` makes the member a pure sender.** Later messages are discarded, their credit
/// is returned, and synchronous sends list the member in
/// [`not_receiving`](crate::SyncOutcome::not_receiving). If the reader had begun to read messages,
/// those that it leaves unread are reported as [`failed`](crate::SyncOutcome::failed). If it is
/// dropped by a panic, so are the current message and all later ones. To keep the other events, use
/// [`Events::ignore_messages`].
///
/// `Events` cannot see that a handler was interrupted. If its task is aborted, or panics without
/// dropping it, the current message counts as consumed. Call [`Events::fail`] from a drop guard in
/// that case, or use a [`Receiver`](crate::Receiver).
#[derive(Debug)]
pub struct Events {
    owner: Arc<Owner>,
    ready: VecDeque<Item>,
    from: Uuid,
    batch: std::vec::IntoIter<core::Message>,
    row: Option<Reading>,
    /// Returned by the last poll, consumed by the next one.
    held: Vec<Consumed>,
    held_weight: u64,
    /// The sender and the place of the last message that was returned, until it is consumed.
    last: Option<(Uuid, u32)>,
    /// Whether a message was ever returned.
    has_read: bool,
    /// Set by [`Events::ignore_messages`].
    ignores_messages: bool,
    /// Consumed, not yet reported.
    owed: Vec<Consumed>,
    owed_weight: u64,
    /// What a state contains that was fetched while this was unread.
    cut: Option<Arc<Cut>>,
    cut_number: u64,
}

/// A row of which messages were not returned yet.
#[derive(Debug)]
struct Reading {
    from: Uuid,
    /// Whose multicasts the numbers count.
    numbered_by: Uuid,
    account: core::types::message_run::Account,
    /// That of the last message that was returned.
    number: i64,
    /// What the messages that were returned owe, and is not held yet.
    taken: Option<Consumed>,
    payloads: std::vec::IntoIter<Bytes>,
}

impl Reading {
    fn of(row: MessageRun) -> Self {
        let number = row.numbers.map_or(0, |(_, first)| first.wrapping_sub(1));
        let numbered_by = row.numbered_by();
        let MessageRun { src: from, account, payloads, .. } = row;
        Self { from, numbered_by, account, number, taken: None, payloads: payloads.into_iter() }
    }

    /// What the next message carries. `number` is then its number.
    fn next(&mut self) -> Option<Bytes> {
        let payload = self.payloads.next()?;
        self.number = self.number.wrapping_add(1);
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
            row: None,
            held: Vec::new(),
            held_weight: 0,
            last: None,
            has_read: false,
            ignores_messages: false,
            owed: Vec::new(),
            owed_weight: 0,
            cut: None,
            cut_number: 0,
        }
    }

    /// The next event; `None` when the channel is closed and everything was read.
    ///
    /// # Cancel safety
    /// Safe: an event is taken only when it is returned.
    pub async fn next(&mut self) -> Option<Event> {
        std::future::poll_fn(|cx| self.poll_event(cx)).await
    }

    /// Appends what is ready, at most `max` events, and waits only if nothing is. Returns how many;
    /// 0 when the channel is closed and everything was read.
    ///
    /// The messages of a batch count as consumed together, when the stream is polled again.
    ///
    /// # Cancel safety
    /// Safe: events are taken only when the call returns.
    pub async fn next_batch(&mut self, buf: &mut Vec<Event>, max: usize) -> usize {
        let max = max.max(1);
        let Some(first) = self.next().await else { return 0 };
        let before = buf.len();
        buf.push(first);
        loop {
            self.take_of_run(buf, max - (buf.len() - before));
            let n = buf.len() - before;
            match (n < max).then(|| self.take_ready()).flatten() {
                Some(ev) => buf.push(ev),
                None => return n,
            }
        }
    }

    /// Takes up to `max` messages of the row that is being read, with one receipt for all.
    fn take_of_run(&mut self, buf: &mut Vec<Event>, max: usize) {
        let Some(row) = self.row.as_mut().filter(|_| self.cut.is_none()) else { return };
        let Some(taken) = &mut row.taken else { return };
        let n = row.payloads.len().min(max);
        for payload in &row.payloads.as_slice()[..n] {
            taken.bytes += u64::from(row.account.receipt(payload).bytes);
            taken.messages += 1;
            self.held_weight += rgroups_core::node::send_cost(payload.len());
        }
        row.number = row.number.wrapping_add(n as i64);
        let from = Address(row.from);
        buf.extend(
            row.payloads.by_ref().take(n).map(|p| Event::Message(Message::received(from, p))),
        );
    }

    /// The next event if there is one now.
    pub fn try_next(&mut self) -> Option<Event> {
        self.settle();
        if let Some(ev) = self.take_ready() {
            return Some(ev);
        }
        match self.refill(None) {
            Poll::Ready(()) => self.take_ready(),
            Poll::Pending => None,
        }
    }

    /// Reports that the application failed to process the message that was returned last.
    ///
    /// The next synchronous send of its sender at [`SyncLevel::OnDeliver`](crate::SyncLevel) that
    /// covers it, and the next flush of each member, list this member in
    /// [`SyncOutcome::failed`](crate::SyncOutcome::failed). Its credit is returned as usual.
    pub fn fail(&mut self) {
        self.hold_run();
        let last = self.last;
        if let Some(held) = self.held.iter_mut().rev().find(|c| Some((c.from, c.place)) == last) {
            held.disposition = Disposition::Failed;
        }
    }

    /// Stops returning messages, for a member that only needs views and other events.
    ///
    /// Messages that were not returned yet are discarded as the stream is polled. Their credit is
    /// returned, and synchronous sends list this member in
    /// [`not_receiving`](crate::SyncOutcome::not_receiving) instead of `acknowledged`. Keep polling
    /// the stream, or senders wait for this member. This cannot be undone.
    pub fn ignore_messages(&mut self) {
        self.settle();
        self.ignores_messages = true;
    }

    fn take_ready(&mut self) -> Option<Event> {
        loop {
            match self.take_happening()? {
                Happening::Event(ev) => return Some(ev),
                Happening::State(_) => {}
            }
        }
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        loop {
            match self.poll_happening(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Ready(Some(Happening::Event(ev))) => return Poll::Ready(Some(ev)),
                // Whoever reads events has the state from the call that fetched it.
                Poll::Ready(Some(Happening::State(_))) => {}
            }
        }
    }

    /// As [`Events::next`], with the states that were fetched where they belong.
    pub(crate) async fn next_with_states(&mut self) -> Option<Happening> {
        std::future::poll_fn(|cx| self.poll_happening(cx)).await
    }

    fn poll_happening(&mut self, cx: &mut Context<'_>) -> Poll<Option<Happening>> {
        self.settle();
        loop {
            if let Some(h) = self.take_happening() {
                return Poll::Ready(Some(h));
            }
            match self.refill(Some(cx)) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(()) if self.ready.is_empty() => return Poll::Ready(None),
                // Everything in it may belong to a state that was fetched: then there is more to
                // wait for.
                Poll::Ready(()) => {}
            }
        }
    }

    /// What was not read when a state was fetched, and is in it, is not returned any more.
    fn look_for_cut(&mut self) {
        let cuts = &self.owner.shared.cuts;
        if cuts.number() != self.cut_number {
            self.cut = cuts.last();
            self.cut_number = self.cut.as_ref().map_or(0, |c| c.number);
        }
    }

    /// What was returned of a row is held as one.
    fn hold_run(&mut self) {
        let taken = self.row.as_mut().and_then(|row| row.taken.take());
        self.held.extend(taken);
    }

    fn end_run(&mut self) {
        self.hold_run();
        self.row = None;
    }

    /// What was returned before is consumed now.
    fn settle(&mut self) {
        self.hold_run();
        let mut awaited = false;
        self.has_read |= self.last.take().is_some();
        for c in self.held.drain(..) {
            awaited |= c.rsvp.is_some() || c.reassembled.is_some();
            if !self.owed.iter_mut().rev().take(8).any(|o| o.absorb(&c)) {
                self.owed.push(c);
            }
        }
        self.owed_weight += std::mem::take(&mut self.held_weight);
        if awaited || self.owed_weight >= self.owner.shared.report_consumed {
            self.report();
        }
    }

    /// Like [`Events::settle`], for messages that were handled at best as `disposition` says.
    fn settle_as(&mut self, disposition: Disposition) {
        self.hold_run();
        self.held.iter_mut().for_each(|c| c.disposition = c.disposition.max(disposition));
        self.settle();
    }

    fn report(&mut self) {
        if !self.owed.is_empty() {
            let owed = std::mem::take(&mut self.owed);
            self.owner.shared.commands.push(Request::Command(Command::Consumed(owed)));
        }
        self.owner.shared.events.consumed(std::mem::take(&mut self.owed_weight));
    }

    /// `Ready` when there are events, or never will be.
    fn refill(&mut self, cx: Option<&Context<'_>>) -> Poll<()> {
        // Before sleeping: senders may be waiting for exactly this.
        self.report();
        match self.owner.shared.events.refill(cx.map(|cx| cx.waker())) {
            Refill::Items(items) => {
                self.ready = items;
                Poll::Ready(())
            }
            Refill::Nothing => Poll::Pending,
            Refill::End => Poll::Ready(()),
        }
    }

    fn take_happening(&mut self) -> Option<Happening> {
        loop {
            match self.dequeue()? {
                Happening::Event(Event::Message(_)) if self.ignores_messages => {
                    self.settle_as(Disposition::NotReceiving);
                }
                happening => return Some(happening),
            }
        }
    }

    fn dequeue(&mut self) -> Option<Happening> {
        self.look_for_cut();
        loop {
            if let Some(m) = self.batch.next() {
                give_back(&mut self.held, self.from, m.receipt);
                self.held_weight += weight(&m);
                self.last = Some((self.from, m.receipt.place));
                let number = self.cut.as_ref().and_then(|_| m.numbered(self.from));
                let m = Message::from_wire(Address(self.from), m.wire);
                match self.unless_in_state(self.from, number, m) {
                    Some(event) => return Some(Happening::Event(event)),
                    None => continue,
                }
            }
            if let Some(event) = self.next_of_run() {
                return Some(Happening::Event(event));
            }
            match self.ready.pop_front()? {
                Item::Event(event) => return Some(Happening::Event(event)),
                Item::State { cut, bytes } => {
                    // What follows was looked at in the stack.
                    self.cut = self.cut.take().filter(|c| c.number > cut);
                    if let Some(bytes) = bytes {
                        return Some(Happening::State(bytes));
                    }
                }
                Item::Messages(MessageBatch::List(list)) => {
                    self.from = list.from;
                    self.batch = list.messages.into_iter();
                }
                Item::Messages(MessageBatch::Run(run)) => self.row = Some(Reading::of(run)),
            }
        }
    }

    /// The event for a message that was just taken, unless a fetched state contains it.
    fn unless_in_state(
        &mut self,
        from: Uuid,
        number: Option<(Uuid, i64)>,
        message: Message,
    ) -> Option<Event> {
        match self.cut.as_ref().zip(number).map(|(cut, number)| cut.inclusion(number)) {
            None | Some(Inclusion::Later) => Some(Event::Message(message)),
            Some(Inclusion::Included) => {
                if self.cut.as_ref().is_some_and(|cut| cut.is_discarded()) {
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

    fn next_of_run(&mut self) -> Option<Event> {
        loop {
            let row = self.row.as_mut()?;
            let Some(payload) = row.next() else { break };
            let (from, number) = (row.from, (row.numbered_by, row.number));
            self.held_weight += rgroups_core::node::send_cost(payload.len());
            self.last = Some((from, row.account.place));
            let message = Message::received(Address(from), payload);
            if let Some(event) = self.unless_in_state(from, Some(number), message) {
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
        self.settle_as(if panicked { Disposition::Failed } else { Disposition::Handled });
        let later = if panicked { Disposition::Failed } else { Disposition::NotReceiving };
        let unread =
            if self.has_read && !self.ignores_messages { Disposition::Failed } else { later };
        while self.take_ready().is_some() {}
        self.settle_as(unread);
        self.report();
        let rest = self.owner.shared.events.abandon(unread, later);
        if !rest.is_empty() {
            self.owner.shared.commands.push(Request::Command(Command::Consumed(rest)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::command_queue::CommandQueue;
    use crate::driver::event_queue::EventQueue;
    use crate::driver::shared::{Clock, Ended, Shared};
    use rgroups_core::{Pool, Receipt, RsvpTag, wire};
    use tokio::sync::watch;

    const FROM: Uuid = Uuid::new(1, 1);

    /// Events of a channel whose driver is this test.
    fn events(report_consumed: u64) -> Events {
        let shared = Shared {
            asked: String::new(),
            local: Address(FROM),
            name: "A".into(),
            cluster: "test".into(),
            clock: Clock::start(),
            commands: CommandQueue::new(FROM, std::task::Waker::noop().clone()),
            events: EventQueue::new(1000, 16_000_000),
            largest: crate::driver::size_limits::SizeLimits::default(),
            report_consumed,
            view: watch::Sender::default(),
            leading: watch::Sender::default(),
            ended: watch::Sender::new(Ended::Running),
            undelivered: std::sync::OnceLock::new(),
            names: watch::Sender::default(),
            stats: std::sync::Mutex::default(),
            blocked: std::sync::Mutex::default(),
            cuts: crate::driver::shared::Cuts::default(),
            claim: std::sync::Mutex::default(),
            sends_until: std::sync::atomic::AtomicU64::new(u64::MAX),
            form: crate::driver::state::Form::Whole,
            acceptor: std::sync::Mutex::default(),
            services: crate::driver::Services::default(),
        };
        Events::new(Arc::new(Owner { shared: Arc::new(shared) }))
    }

    fn deliver(events: &Events, rsvp: &[Option<i16>]) {
        let message = |id: &Option<i16>| {
            let body = wire::Body::bytes(vec![0u8; 200]);
            let mut m = rgroups_core::Message::from(wire::Message::multicast(body));
            let rsvp = id.map(|id| RsvpTag { id });
            m.receipt = Receipt { pool: Pool::Multicast, bytes: 200, rsvp, ..Receipt::default() };
            m
        };
        let messages = rsvp.iter().map(message).collect();
        events.owner.shared.events.push(vec![Item::Messages(MessageBatch::List(
            rgroups_core::MessageList { from: FROM, multicast: true, messages },
        ))]);
    }

    fn reported(events: &Events) -> Vec<Consumed> {
        let taken = events.owner.shared.commands.take(u64::MAX, usize::MAX);
        let consumed = |r| match r {
            Request::Command(Command::Consumed(list)) => list,
            _ => Vec::new(),
        };
        taken.requests.into_iter().flat_map(consumed).collect()
    }

    #[test]
    fn a_synchronous_send_in_the_middle_of_a_batch_is_acknowledged_with_the_batch() {
        let mut events = events(64_000);
        deliver(&events, &[None, Some(7), None, None]);
        let mut batch = Vec::new();
        assert_eq!(crate::block_on(events.next_batch(&mut batch, 3)), 3);
        assert!(reported(&events).is_empty(), "nothing is consumed yet");
        assert!(events.try_next().is_some());
        let acknowledged = |c: &Consumed| c.rsvp == Some(RsvpTag { id: 7 });
        assert!(reported(&events).iter().any(acknowledged));
    }

    #[test]
    fn an_unread_message_that_a_fetched_state_lacks_is_reported_or_returned() {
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
        events.owner.shared.cuts.add(contents);

        assert!(matches!(events.try_next(), Some(Event::MessagesDropped { count: 1, .. })));
        assert!(matches!(events.try_next(), Some(Event::Message(_))));
        assert!(reported(&events).iter().any(|c| c.disposition == Disposition::Failed));
        assert!(events.try_next().is_none());
    }

    #[test]
    fn a_slow_reader_returns_credit_before_it_has_read_everything() {
        let mut events = events(400);
        deliver(&events, &[None; 5]);
        let mut returned = Vec::new();
        for _ in 0..5 {
            assert!(events.try_next().is_some());
            returned.push(reported(&events).iter().map(|c| c.bytes).sum::<u64>());
        }
        assert_eq!(returned, [0, 0, 400, 0, 400]);
    }
}
