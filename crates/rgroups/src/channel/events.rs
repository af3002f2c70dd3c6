//! The stream from which the application reads events.
//!
//! It is the [reader](crate::driver::delivery) of the unnamed route.

use crate::channel::Owner;
use crate::driver::delivery::{Delivery, Item, PendingRead, Reader};
use crate::driver::state::StateDigest;
use crate::{Address, Event, Message, Receipt, coop};
use futures_core::Stream;
use rgroups_core::Disposition;
use rgroups_core::types::state_contents::Inclusion;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The single reader of a channel's events. It implements [`Stream`], offers equivalent methods,
/// and works on any executor.
///
/// **Reading returns credit to senders.** A message counts as consumed when the stream is polled
/// again after returning it, or by [`Events::ack`]. Its credit is withheld until then. A
/// stalled reader therefore applies backpressure to senders: no message is lost and no queue grows
/// without bound.
///
/// **Dropping `Events` makes the member send-only.** Later messages are discarded, their credit is
/// returned, and synchronous sends list the member in
/// [`not_subscribed`](crate::SyncOutcome::not_subscribed). If the reader had begun to read messages,
/// the current one and those that it leaves unread are reported as
/// [`failed`](crate::SyncOutcome::failed), so call `ack` first if the current one was handled. If it is
/// dropped by a panic, all later messages fail too. To keep the other events, use
/// [`Events::ignore_messages`].
///
/// If `Events` outlives a handler that was interrupted, the next poll consumes that handler's message.
/// Use [`Events::defer`] in that case.
#[derive(Debug)]
pub struct Events {
    reader: Reader,
    filter: Filter,
}

/// Decides which of the reader's messages the application sees.
#[derive(Debug)]
struct Filter {
    owner: Arc<Owner>,
    /// Set by [`Events::ignore_messages`].
    ignores_messages: bool,
    /// The set of multicasts included in a state that was fetched while earlier messages were still
    /// unread.
    state_digest: Option<Arc<StateDigest>>,
    /// The generation of the last state digest that was loaded.
    digest_generation: u64,
}

impl Events {
    pub(crate) fn new(owner: Arc<Owner>) -> Self {
        let mut reader = Reader::new(Arc::clone(&owner.shared.routes.events));
        // An application that has read no message has not subscribed to them.
        reader.unread_disposition = Disposition::NotSubscribed;
        let filter =
            Filter { owner, ignores_messages: false, state_digest: None, digest_generation: 0 };
        Self { reader, filter }
    }

    /// Waits for the next event. Returns `None` once the channel is closed and all events have been
    /// read.
    ///
    /// # Cancel safety
    /// This method is cancel safe. An event is removed from the queue only when it is returned.
    pub async fn next(&mut self) -> Option<Event> {
        let mut read = PendingRead::default();
        std::future::poll_fn(|cx| {
            let poll = self.poll_event(cx);
            read.note_poll(&self.reader, poll.is_pending());
            poll
        })
        .await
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
        let before = buf.len();
        let end = before.saturating_add(max.max(1));
        let mut next = self.next().await;
        while let Some(event) = next {
            buf.push(event);
            if self.filter.state_digest.is_none() {
                self.reader.take_from_run(end - buf.len(), buf, |from, dest, payload| {
                    Event::Message(Message::received(from, dest, payload))
                });
            }
            if buf.len() == end {
                break;
            }
            next = self.filter.take_event(&mut self.reader);
        }
        buf.len() - before
    }

    /// Returns the next event if one is ready, without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        self.reader.try_next(|reader| self.filter.take_event(reader))
    }

    /// Consumes the messages that the last call returned, without waiting for the next poll.
    pub fn ack(&mut self) {
        self.reader.ack();
    }

    /// Keeps the messages that the last call returned unconsumed until the receipt is used.
    pub fn defer(&mut self) -> Receipt {
        self.reader.defer()
    }

    /// Reports that the application failed to process the messages that the last call returned.
    ///
    /// The synchronous sends and flushes that [cover](crate::SyncOutcome#earlier-messages) the message
    /// list this member in [`SyncOutcome::failed`](crate::SyncOutcome::failed). The message's credit
    /// is returned as usual.
    pub fn fail(&mut self) {
        self.reader.fail();
    }

    /// Stops returning messages, for a member that only needs views and other events.
    ///
    /// Messages that were not returned yet are discarded as the stream is polled. Their credit is
    /// returned, and synchronous sends list this member in
    /// [`not_subscribed`](crate::SyncOutcome::not_subscribed) instead of `acknowledged`. Keep polling
    /// the stream, or senders wait for this member. This cannot be undone.
    pub fn ignore_messages(&mut self) {
        self.reader.ack();
        self.reader.unread_disposition = Disposition::NotSubscribed;
        self.filter.ignores_messages = true;
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        coop::poll_budgeted(cx, |cx| {
            self.reader.poll_next(cx, |reader| self.filter.take_event(reader))
        })
    }
}

impl Filter {
    /// Returns the next buffered event.
    fn take_event(&mut self, reader: &mut Reader) -> Option<Event> {
        self.refresh_state_digest();
        loop {
            let event = match reader.take()? {
                Delivery::Message(message) => self.event_for(message, reader),
                Delivery::Other(Item::Event(event)) => Some(event),
                Delivery::Other(Item::Overflow { from, count }) => {
                    Some(Event::MessagesDropped { from: Address(from), count })
                }
                Delivery::Other(Item::State { generation }) => {
                    // The stack itself filters the messages that follow a state.
                    self.state_digest.take_if(|digest| digest.generation <= generation);
                    None
                }
                Delivery::Other(_) => None,
            };
            if event.is_some() {
                return event;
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

    /// Returns the event for the last message of `reader`, unless the message is skipped.
    ///
    /// If a fetched state lacks the message but contains later ones of its sender, the message can no
    /// longer be delivered in order. It is reported as failed then, and also if it is in a state that
    /// the application never received.
    fn event_for(&self, message: Message, reader: &mut Reader) -> Option<Event> {
        if self.ignores_messages {
            reader.skip(Disposition::NotSubscribed);
            return None;
        }
        reader.unread_disposition = Disposition::Failed;
        let (Some(digest), Some(seqno)) = (&self.state_digest, reader.seqno()) else {
            return Some(Event::Message(message));
        };
        match digest.inclusion(seqno) {
            Inclusion::Later => return Some(Event::Message(message)),
            Inclusion::Included if digest.is_discarded() => reader.skip(Disposition::Failed),
            Inclusion::Included => reader.skip(Disposition::Handled),
            Inclusion::Missing => {
                reader.skip(Disposition::Failed);
                return Some(Event::MessagesDropped { from: reader.sender(), count: 1 });
            }
        }
        None
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.get_mut().poll_event(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::command_queue::{CommandQueue, Request};
    use crate::driver::delivery::{InboxLimits, Routes};
    use crate::driver::runtime::{Clock, Spawner};
    use crate::driver::shared::{ChannelStatus, Shared};
    use crate::watch::Watch;
    use rgroups_core::{Consumed, MessageBatch, MessageRun, Pool, Receipt, Uuid, wire};

    const FROM: Uuid = Uuid::new(1, 1);

    /// Creates the `Events` of a channel for which the test acts as the driver.
    fn events(report_threshold: u64) -> Events {
        let shared = Shared {
            discovery_targets: String::new(),
            #[cfg(feature = "store")]
            ip: std::net::Ipv4Addr::LOCALHOST.into(),
            local: Address(FROM),
            name: "A".into(),
            cluster: "test".into(),
            clock: Clock::system(),
            commands: CommandQueue::new(
                FROM,
                std::task::Waker::noop().clone(),
                Default::default(),
                Default::default(),
                Default::default(),
            ),
            routes: Routes::default(),
            reported_incidents: crate::types::cursor::ReportedIncidents::default(),
            size_limits: crate::driver::command_queue::size_limits::SizeLimits::default(),
            inbox_limits: InboxLimits {
                exempt: 1000,
                credit_per_sender: 0,
                direct_credit: 0,
                report_threshold,
            },
            stuck_reader_timeout: None,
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
            has_fork: false,
            has_direct_routes: false,
            carriers: Default::default(),
            has_jgroups_member: false.into(),
            lacks_quorum: false.into(),
            tasks: Spawner::Fallback,
            work: Arc::default(),
            store_waits: Default::default(),
        };
        let shared = Arc::new(shared);
        Routes::add(&shared, &shared.routes.events);
        Events::new(Arc::new(Owner::new(shared)))
    }

    impl Events {
        fn shared(&self) -> &Arc<Shared> {
            &self.filter.owner.shared
        }
    }

    fn push(shared: &Shared, messages: Vec<rgroups_core::Message>) {
        let list = rgroups_core::MessageList { from: FROM, multicast: true, messages };
        shared.routes.events.push([Item::Messages(MessageBatch::List(list), None)]);
    }

    fn messages(count: usize, pool: Pool, bytes: u32) -> Vec<rgroups_core::Message> {
        let message = wire::Message::multicast(wire::Body::bytes(vec![0; bytes as usize]));
        let receipt = Receipt { pool, bytes, ..Receipt::default() };
        (0..count).map(|_| rgroups_core::Message { receipt, ..message.clone().into() }).collect()
    }

    fn deliver(events: &Events, rsvp: &[bool]) {
        let message = |&rsvp: &bool| {
            let body = wire::Body::bytes(vec![0u8; 200]);
            let mut m = rgroups_core::Message::from(wire::Message::multicast(body));
            m.receipt = Receipt { pool: Pool::Multicast, bytes: 200, rsvp, ..Receipt::default() };
            m
        };
        let messages = rsvp.iter().map(message).collect();
        push(events.shared(), messages);
    }

    fn reported(shared: &Shared) -> Vec<Consumed> {
        let mut taken = Vec::new();
        shared.commands.take(u64::MAX, usize::MAX, &mut taken);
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
        assert!(reported(events.shared()).is_empty(), "nothing is consumed yet");
        assert!(events.try_next().is_some());
        let acknowledged = |c: &Consumed| c.rsvp;
        assert!(reported(events.shared()).iter().any(acknowledged));
    }

    #[test]
    fn run_is_taken_in_bulk_up_to_the_limit() {
        let mut events = events(64_000);
        let payloads = (0..6).map(|number| vec![number].into()).collect();
        let mut run = MessageRun::sent(FROM, payloads);
        run.account.pool = Pool::Multicast;
        events.shared().routes.events.push([Item::Messages(MessageBatch::Run(run), None)]);
        assert!(events.try_next().is_some());

        let mut numbers = Vec::new();
        let mut take = |max| events.reader.take_from_run(max, &mut numbers, |_, _, bytes| bytes[0]);
        assert_eq!([take(0), take(2), take(10), take(10)], [0, 2, 3, 0]);
        assert_eq!(numbers, [1, 2, 3, 4, 5]);
    }

    #[test]
    fn credit_is_returned_early_up_to_a_budget() {
        let mut events = events(0);
        push(events.shared(), messages(3, Pool::Multicast, 500));
        let mut next_receipt = || {
            assert!(events.try_next().is_some());
            events.defer()
        };
        let budget = 2 * rgroups_core::node::send_cost(500);
        let first = next_receipt().return_credit(budget).expect("within the budget");
        let _second = next_receipt().return_credit(budget).expect("within the budget");
        let refused = next_receipt().return_credit(budget).expect_err("above the budget");
        first.ack();
        assert!(refused.return_credit(budget).is_ok());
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
        push(events.shared(), messages);
        let mut contents = rgroups_core::types::state_contents::Contents::up_to([(FROM, 2)]);
        contents.skip(FROM, 0, 1);
        events.shared().latest_state_digest.add(contents);

        assert!(matches!(events.try_next(), Some(Event::MessagesDropped { count: 1, .. })));
        assert!(matches!(events.try_next(), Some(Event::Message(_))));
        assert!(reported(events.shared()).iter().any(|c| c.disposition == Disposition::Failed));
        assert!(events.try_next().is_none());
    }

    #[test]
    fn abandoned_inbox_releases_all_messages() {
        let events = events(0);
        let shared = Arc::clone(events.shared());
        push(&shared, messages(1, Pool::Multicast, 500));
        assert!(reported(&shared).is_empty());
        drop(events);
        assert_eq!(reported(&shared)[0].bytes, 500);
        push(&shared, messages(1, Pool::Multicast, 700));
        assert_eq!(reported(&shared)[0].bytes, 700);
        assert_eq!((shared.routes.events.queued(), shared.routes.events.unconsumed()), ((0, 0), 0));
    }

    #[test]
    fn only_exempt_messages_have_a_limit() {
        let events = events(0);
        let shared = events.shared();
        push(shared, messages(3, Pool::Exempt, 500));
        assert_eq!(shared.gauges().events_queued, 2);
        assert_eq!(shared.stats().dropped_over_inbound_limit, 1);
        push(shared, messages(3, Pool::Multicast, 500));
        assert_eq!(shared.gauges().events_queued, 5);
    }

    #[test]
    fn dropped_reliable_message_fails_and_is_reported() {
        let mut events = events(0);
        push(events.shared(), messages(4, Pool::Exempt, 500));
        let released = reported(events.shared());
        assert_eq!((released[0].messages, released[0].disposition), (2, Disposition::Failed));
        let last = std::iter::from_fn(|| events.try_next()).last();
        assert!(matches!(last, Some(Event::MessagesDropped { count: 2, .. })));
    }

    #[test]
    fn slow_reader_returns_credit_incrementally() {
        let mut events = events(400);
        deliver(&events, &[false; 5]);
        let mut returned = Vec::new();
        for _ in 0..5 {
            assert!(events.try_next().is_some());
            returned.push(reported(events.shared()).iter().map(|c| c.bytes).sum::<u64>());
        }
        assert_eq!(returned, [0, 0, 400, 0, 400]);
    }
}
