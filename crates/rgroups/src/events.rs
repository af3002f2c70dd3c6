//! What happened, as the application reads it.

use crate::Address;
use crate::Message;
use crate::PrimaryStatus;
use crate::View;
use crate::ViewId;
use crate::channel::Owner;
use crate::command_queue::Request;
use crate::event_queue::Item;
use crate::event_queue::Refill;
use crate::event_queue::give_back;
use crate::event_queue::weight;
use crate::state::Cut;
use crate::state::StateResponder;
use bytes::Bytes;
use futures_core::Stream;
use rgroups_core as core;
use rgroups_core::Command;
use rgroups_core::Consumed;
use rgroups_core::Disposition;
use rgroups_core::MessageRun;
use rgroups_core::Uuid;
use rgroups_core::protocols::state::Inclusion;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::task::Poll;

/// Something that happened, in order of delivery.
///
/// A message is always delivered in a view that contains its sender. That need not be the view in
/// which it was sent: members install a view at different times, so it can be an earlier or a later
/// one. With view synchrony, all members deliver a reliable multicast in the same view.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// A view was installed.
    View(View),
    /// A message arrived.
    Message(Message),
    /// We were excluded from the group and are joining anew; messages sent in between may be lost.
    Rejoining {
        /// Why, in words.
        reason: String,
    },
    /// A member was excluded, and whether all that survived it deliver the same of its last messages
    /// is not known: not all of them could be asked, or only JGroups members had some. Comes before
    /// the view without that member. Without this event they do deliver the same.
    ///
    /// With NAKACK4 (`udp-new`, `tcp-new`) the survivors cannot give each other messages. They compare
    /// what they have delivered, and all of them get this event if it differs. In total order, the
    /// messages of a removed sequencer include those that it ordered for other members.
    /// A Java member that survives the sequencer may deliver those in a different order. With NAKACK4,
    /// the ordered messages of any other removed member are not compared. A survivor that lags behind
    /// the sequencer discards them and gets this event at that moment, after the view. The event also
    /// names a sequencer that a merge replaces, although it stays a member: its subgroup may differ
    /// in the last messages that it ordered. It can also name a member that was only in views that
    /// this member skipped; its ordered messages are not delivered here.
    FlushIncomplete {
        /// The former members whose messages are meant.
        of: Vec<Address>,
    },
    /// The members that come into this view may not have delivered the same before it, although this
    /// member wants that (`GMS.view_synchrony`, docs/view-synchrony.md): a member of the view does
    /// not take part, or somebody did not answer in time. Comes before the view. Without this event
    /// they did deliver the same.
    ///
    /// In total order it can also follow the view that it names: after a merge, when other members
    /// deliver a message in that view which this member had delivered before it.
    NotSynchronous {
        /// The view.
        view: ViewId,
    },
    /// With [uniform order](crate::Config::with_uniform_order): the multicasts from here until the next view are
    /// not known to be at every member. Either they were on their way when the view changed, and only those who
    /// come into the next view with this member deliver them for certain; or the view has members of JGroups, which
    /// do not say what they have.
    NotUniform,
    /// Reliable messages were dropped because this member read too slowly and more than
    /// [`inbound_limit`](crate::ChannelBuilder::inbound_limit) was queued. Only a sender that ignores
    /// backpressure can cause it: a JGroups member that sets `NO_FC`, or a stack without flow
    /// control. The event follows the messages that were queued at the time.
    ///
    /// It is also raised for multicasts that a fetched state lacks although it contains later ones
    /// of the same sender, because they can no longer be delivered in order.
    MessagesDropped {
        /// Their sender.
        from: Address,
        /// How many messages were dropped since the last such event.
        count: u64,
    },
    /// This member is about to exclude another one. Comes before the view without it, at the member
    /// that makes that view; no view follows if the suspect is heard in the last moment.
    Suspected {
        /// Who.
        member: Address,
        /// Who accused it first.
        by: Address,
        /// Why, in words: "no heartbeat for 41.2 s". What verified the suspicion is not part of it:
        /// whoever is excluded has not answered.
        reason: String,
    },
    /// Whether the installed view is the primary one is known now, or not known any more. Only where
    /// the stack has PRIMARY. A view begins as [`PrimaryStatus::Unknown`].
    Primary {
        /// The view.
        view: ViewId,
        /// What is said of it.
        primary_status: PrimaryStatus,
    },
    /// A state transfer completed, but its future or [`StateReader`](crate::StateReader) was dropped
    /// before it returned. The multicasts that the state contains are not delivered, and some may
    /// have been acknowledged. Fetch the state again.
    StateDiscarded,
    /// A member asks for our state. Ignoring it tells that member that there is none.
    StateRequested(StateResponder),
}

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
            self.held_weight += crate::command_queue::cost_of(payload.len());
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
                Item::View(v) => return Some(Happening::Event(Event::View(v))),
                Item::Rejoining { reason } => {
                    return Some(Happening::Event(Event::Rejoining { reason }));
                }
                Item::FlushIncomplete { of } => {
                    return Some(Happening::Event(Event::FlushIncomplete { of }));
                }
                Item::NotSynchronous { view } => {
                    return Some(Happening::Event(Event::NotSynchronous { view }));
                }
                Item::MessagesDropped { from, count } => {
                    return Some(Happening::Event(Event::MessagesDropped { from, count }));
                }
                Item::StateDiscarded => return Some(Happening::Event(Event::StateDiscarded)),
                Item::NotUniform => return Some(Happening::Event(Event::NotUniform)),
                Item::Suspected { member, by, reason } => {
                    return Some(Happening::Event(Event::Suspected { member, by, reason }));
                }
                Item::Primary { view, primary_status } => {
                    return Some(Happening::Event(Event::Primary { view, primary_status }));
                }
                Item::StateRequested(r) => {
                    return Some(Happening::Event(Event::StateRequested(r)));
                }
                Item::State { cut, bytes } => {
                    // What follows was looked at in the stack.
                    self.cut = self.cut.take().filter(|c| c.number > cut);
                    if let Some(bytes) = bytes {
                        return Some(Happening::State(bytes));
                    }
                }
                Item::Messages { from, messages } => {
                    self.from = from;
                    self.batch = messages.into_iter();
                }
                Item::Run(row) => self.row = Some(Reading::of(row)),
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
            self.held_weight += crate::command_queue::cost_of(payload.len());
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
    use crate::command_queue::CommandQueue;
    use crate::event_queue::EventQueue;
    use crate::shared::Clock;
    use crate::shared::Ended;
    use crate::shared::Shared;
    use rgroups_core::Pool;
    use rgroups_core::Receipt;
    use rgroups_core::RsvpTag;
    use rgroups_core::wire;
    use tokio::sync::watch;

    const FROM: Uuid = Uuid::new(1, 1);

    /// Events of a channel whose driver is this test.
    fn events(report_consumed: u64) -> (mio::Poll, Events) {
        let poll = mio::Poll::new().expect("a poll");
        let waker = mio::Waker::new(poll.registry(), mio::Token(0)).expect("a waker");
        let shared = Shared {
            asked: String::new(),
            local: Address(FROM),
            name: "A".into(),
            cluster: "test".into(),
            clock: Clock::start(),
            commands: CommandQueue::new(Arc::new(waker)),
            events: EventQueue::new(1000, 16_000_000),
            largest: crate::size_limits::SizeLimits::default(),
            report_consumed,
            view: watch::Sender::default(),
            leading: watch::Sender::default(),
            ended: watch::Sender::new(Ended::Running),
            undelivered: std::sync::OnceLock::new(),
            names: watch::Sender::default(),
            stats: std::sync::Mutex::default(),
            blocked: std::sync::Mutex::default(),
            cuts: crate::shared::Cuts::default(),
            claim: std::sync::Mutex::default(),
            sends_until: std::sync::atomic::AtomicU64::new(u64::MAX),
            form: crate::state::Form::Whole,
            acceptor: std::sync::Mutex::default(),
            service: std::sync::Mutex::default(),
            map: std::sync::Mutex::default(),
        };
        (poll, Events::new(Arc::new(Owner { shared: Arc::new(shared) })))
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
        events.owner.shared.events.push(vec![Item::Messages { from: FROM, messages }]);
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
        let (_poll, mut events) = events(64_000);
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
        let (_poll, mut events) = events(0);
        let message = |seqno| {
            let header = wire::Header::NakAck(wire::header::NakAckHeader::Msg(seqno));
            let m = wire::Message::multicast(wire::Body::Empty);
            rgroups_core::Message::from(m.with_header(wire::ProtId::NAKACK2, header))
        };
        let messages = [1, 2, 3].map(message).into();
        events.owner.shared.events.push(vec![Item::Messages { from: FROM, messages }]);
        let mut contents = rgroups_core::protocols::state::Contents::up_to([(FROM, 2)]);
        contents.skip(FROM, 0, 1);
        events.owner.shared.cuts.add(contents);

        assert!(matches!(events.try_next(), Some(Event::MessagesDropped { count: 1, .. })));
        assert!(matches!(events.try_next(), Some(Event::Message(_))));
        assert!(reported(&events).iter().any(|c| c.disposition == Disposition::Failed));
        assert!(events.try_next().is_none());
    }

    #[test]
    fn a_slow_reader_returns_credit_before_it_has_read_everything() {
        let (_poll, mut events) = events(400);
        deliver(&events, &[None; 5]);
        let mut returned = Vec::new();
        for _ in 0..5 {
            assert!(events.try_next().is_some());
            returned.push(reported(&events).iter().map(|c| c.bytes).sum::<u64>());
        }
        assert_eq!(returned, [0, 0, 400, 0, 400]);
    }
}
