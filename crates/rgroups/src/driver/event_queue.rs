//! The ordered queue of events from the driver to the application.
//!
//! Queued messages keep their [receipts](rgroups_core::Receipt), so their senders regain credit
//! only as the application consumes them.

use crate::log::log;
use crate::{Address, Event};
use bytes::Bytes;
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::admission::NO_FC_ALLOWANCE;
use rgroups_core::protocols::flow::{MfcConfig, UfcConfig};
use rgroups_core::protocols::reliable::{Nakack4Config, Unicast4Config};
use rgroups_core::types::capabilities;
use rgroups_core::wire::Flags;
use rgroups_core::{Consumed, Disposition, Message, MessageBatch, Pool, Receipt, Uuid};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// Returns how many bytes of reliable messages without flow control each rgroups sender may have in
/// the event queue, even when the inbound limit is exceeded. The amount is chosen so that such
/// messages are never dropped: an rgroups sender throttles itself before reaching it, unless its
/// stack has no flow control at all.
///
/// A sender may send [`NO_FC_ALLOWANCE`] bytes without flow control, plus one byte for every four
/// that it sends with flow control. Its unread flow-controlled messages total at most twice each
/// configured credit or window, so adding each credit and window once is enough. Unicast credit
/// counts too, because multicasts in total order also use it. The allowance is multiplied by 8 as a
/// margin for large messages and for messages that wait in the sender's own queues.
pub(crate) fn reserved_per_sender(plan: &StackPlan) -> u64 {
    let backlogs = [
        plan.config::<MfcConfig>().map(|c| c.max_credits.0),
        plan.config::<UfcConfig>().map(|c| c.max_credits.0),
        plan.config::<Nakack4Config>().map(|c| c.capacity_bytes.0),
        plan.config::<Unicast4Config>().map(|c| c.capacity_bytes.0),
    ];
    backlogs.into_iter().flatten().fold(8 * NO_FC_ALLOWANCE, u64::saturating_add)
}

/// An entry of the event queue.
#[derive(Debug)]
pub(crate) enum Item {
    Messages(MessageBatch),
    /// Any event other than a message.
    Event(Event),
    /// The position of a fetched state in the event stream. `generation` is the number of states
    /// fetched so far, including this one. `bytes` is set if the state was requested in one piece.
    State {
        generation: u64,
        bytes: Option<Bytes>,
    },
}

#[derive(Debug, Default)]
struct State {
    items: VecDeque<Item>,
    messages: u64,
    bytes: u64,
    /// Queued bytes of messages that are exempt from flow control. `exempt_limit` applies to them.
    exempt: u64,
    /// The bytes in `exempt` that belong to reliable messages, by sender.
    exempt_reliable: BTreeMap<Uuid, u64>,
    /// The number of dropped reliable messages not yet reported to the reader, by sender.
    dropped: BTreeMap<Uuid, u64>,
    reader: Option<Waker>,
    /// Whether the member has ended.
    ended: bool,
    /// Set once the application has dropped its event stream. All further messages are then
    /// discarded, and reported to the stack with this outcome.
    abandoned: Option<Disposition>,
}

/// The capacity that an emptied buffer keeps.
const MAX_SPARE_ITEMS: usize = 1024;

/// The result of [`EventQueue::refill`].
#[derive(Debug)]
pub(crate) enum Refill {
    Items,
    /// No item is queued yet.
    Nothing,
    /// The member has ended and all items were taken.
    End,
}

/// The event queue.
///
/// Flow control bounds its size, because credit is replenished only for messages that the
/// application has consumed. Traffic without flow control has a separate limit.
#[derive(Debug)]
pub(crate) struct EventQueue {
    state: Mutex<State>,
    exempt_limit: u64,
    /// See [`reserved_per_sender`].
    reserved: u64,
    /// Bytes delivered but not yet consumed, whether still queued or already taken by the reader.
    unconsumed: AtomicU64,
    /// The total of consumed bytes.
    consumed: AtomicU64,
    dropped_over_limit: AtomicU64,
}

impl EventQueue {
    pub(crate) fn new(exempt_limit: u64, reserved: u64) -> Self {
        Self {
            state: Mutex::default(),
            exempt_limit,
            reserved,
            unconsumed: AtomicU64::new(0),
            consumed: AtomicU64::new(0),
            dropped_over_limit: AtomicU64::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends items to the queue. Messages are discarded instead if the reader is gone, or if they
    /// bypass flow control and exceed the limit. Returns consumption records for the discarded
    /// messages, which the caller must pass to the stack so that their senders get credit back and
    /// learn the outcome.
    pub(crate) fn push(&self, items: impl IntoIterator<Item = Item>) -> Vec<Consumed> {
        let mut released = Vec::new();
        let mut state = self.lock();
        for item in items {
            match (item, state.abandoned) {
                (item, Some(disposition)) => discard(item, disposition, &mut released),
                (Item::Messages(batch), None) => {
                    self.push_messages(&mut state, batch, &mut released)
                }
                (item, None) => state.items.push_back(item),
            }
        }
        let reader = if state.items.is_empty() { None } else { state.reader.take() };
        drop(state);
        if let Some(r) = reader {
            r.wake();
        }
        released
    }

    fn push_messages(&self, state: &mut State, batch: MessageBatch, released: &mut Vec<Consumed>) {
        let (bytes, batch) = match batch {
            MessageBatch::Run(run) if run.account.pool != Pool::Exempt => {
                (run.cost(rgroups_core::node::send_cost(0)), MessageBatch::Run(run))
            }
            batch => {
                let mut list = batch.into_list();
                self.limit_exempt(state, list.from, &mut list.messages, released);
                (list.messages.iter().map(weight).sum(), MessageBatch::List(list))
            }
        };
        if !batch.is_empty() {
            state.bytes += bytes;
            state.messages += batch.len() as u64;
            self.unconsumed.fetch_add(bytes, Ordering::Relaxed);
            state.items.push_back(Item::Messages(batch));
        }
    }

    /// Drops the messages without flow control that exceed the limit, and adds them to `released`.
    fn limit_exempt(
        &self,
        state: &mut State,
        from: Uuid,
        messages: &mut Vec<Message>,
        released: &mut Vec<Consumed>,
    ) {
        let is_exempt = |m: &Message| m.receipt.pool == Pool::Exempt;
        if !messages.iter().any(is_exempt) {
            return;
        }
        messages.retain(|m| {
            if !is_exempt(m) {
                return true;
            }
            let reliable = !m.has(Flags::NO_RELIABILITY);
            let of_sender = state.exempt_reliable.get(&from).copied().unwrap_or(0) + weight(m);
            let fits = state.exempt == 0
                || state.exempt + weight(m) <= self.exempt_limit
                || (reliable && capabilities::is_rgroups(from) && of_sender <= self.reserved);
            if fits {
                state.exempt += weight(m);
                if reliable {
                    state.exempt_reliable.insert(from, of_sender);
                }
            } else {
                if reliable {
                    *state.dropped.entry(from).or_default() += 1;
                }
                // Only a reliable message is reported as failed. Acknowledgements never cover
                // unreliable messages, so dropping one must not fail a later synchronous send.
                let disposition = if reliable { Disposition::Failed } else { Disposition::Handled };
                add(released, Consumed { disposition, ..Consumed::one(from, m.receipt) });
                if self.dropped_over_limit.fetch_add(1, Ordering::Relaxed) == 0 {
                    log!(warn, _, limit = self.exempt_limit, code = "RG0434";
                        "inbound_limit reached: dropping messages sent without flow control"
                    );
                }
            }
            fits
        });
    }

    /// Marks the end of the stream and wakes the reader.
    pub(crate) fn end(&self) {
        let mut state = self.lock();
        state.ended = true;
        let reader = state.reader.take();
        drop(state);
        if let Some(r) = reader {
            r.wake();
        }
    }

    /// Moves all queued items to `empty`. If there are none, registers `waker` for the next one.
    pub(crate) fn refill(&self, waker: Option<&Waker>, empty: &mut VecDeque<Item>) -> Refill {
        let mut state = self.lock();
        if state.items.is_empty() {
            if state.ended {
                return Refill::End;
            }
            state.reader = waker.cloned();
            return Refill::Nothing;
        }
        state.messages = 0;
        state.bytes = 0;
        state.exempt = 0;
        state.exempt_reliable.clear();
        for (from, count) in std::mem::take(&mut state.dropped) {
            state
                .items
                .push_back(Item::Event(Event::MessagesDropped { from: Address(from), count }));
        }
        // Swapping reuses both buffers, unless a backlog has made one large.
        empty.shrink_to(MAX_SPARE_ITEMS);
        std::mem::swap(&mut state.items, empty);
        Refill::Items
    }

    /// Records that `bytes` bytes were consumed.
    pub(crate) fn consumed(&self, bytes: u64) {
        self.unconsumed.fetch_sub(bytes, Ordering::Relaxed);
        self.consumed.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the total of consumed bytes, and the bytes that are not consumed yet.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.consumed.load(Ordering::Relaxed), self.unconsumed.load(Ordering::Relaxed))
    }

    /// Called when the reader is dropped. Discards the queued messages and returns their
    /// consumption records with the outcome `unread`. Messages that arrive afterwards are discarded
    /// with the outcome `later`.
    pub(crate) fn abandon(&self, unread: Disposition, later: Disposition) -> Vec<Consumed> {
        let mut released = Vec::new();
        let mut state = self.lock();
        state.abandoned = Some(later);
        state.reader = None;
        let items = std::mem::take(&mut state.items);
        self.consumed(state.bytes);
        (state.bytes, state.messages, state.exempt) = (0, 0, 0);
        drop(state);
        items.into_iter().for_each(|item| discard(item, unread, &mut released));
        released
    }

    /// Returns the queued messages, queued bytes, unconsumed bytes and dropped messages.
    pub(crate) fn gauges(&self) -> (u64, u64, u64, u64) {
        let state = self.lock();
        let unconsumed = self.unconsumed.load(Ordering::Relaxed);
        (state.messages, state.bytes, unconsumed, self.dropped_over_limit.load(Ordering::Relaxed))
    }
}

/// Returns the size that a message is accounted with, in bytes.
pub(crate) fn weight(m: &Message) -> u64 {
    rgroups_core::node::send_cost(m.receipt.bytes as usize).max(m.length() as u64)
}

/// Adds the consumption record of a handled message to `released`.
pub(crate) fn record_consumed(released: &mut Vec<Consumed>, from: Uuid, receipt: Receipt) {
    add(released, Consumed::one(from, receipt));
}

/// Adds a consumption record. To keep the list short, it is merged into one of the last eight
/// records if possible, which requires the same sender and credit pool.
fn add(released: &mut Vec<Consumed>, one: Consumed) {
    if !released.iter_mut().rev().take(8).any(|c| c.absorb(&one)) {
        released.push(one);
    }
}

/// Discards an item that the application will never see. Messages are recorded as consumed, so that
/// their credit is returned. A state request is simply dropped, which refuses it.
fn discard(item: Item, disposition: Disposition, released: &mut Vec<Consumed>) {
    if let Item::Messages(batch) = item {
        batch.consumed().into_iter().for_each(|c| add(released, Consumed { disposition, ..c }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups_core::{Receipt, wire};

    const FROM: Uuid = Uuid::new(1, 1);

    fn message(pool: Pool, bytes: usize) -> Message {
        let body = wire::Body::bytes(vec![0u8; bytes]);
        let mut m = Message::from(wire::Message::multicast(body));
        m.receipt = Receipt { pool, bytes: bytes as u32, ..Receipt::default() };
        m
    }

    fn batch(messages: Vec<Message>) -> Vec<Item> {
        vec![Item::Messages(MessageBatch::List(rgroups_core::MessageList {
            from: FROM,
            multicast: true,
            messages,
        }))]
    }

    #[test]
    fn abandoned_queue_releases_all_messages() {
        let q = EventQueue::new(1000, 16_000_000);
        assert!(q.push(batch(vec![message(Pool::Multicast, 500)])).is_empty());
        assert_eq!(q.abandon(Disposition::Failed, Disposition::NotSubscribed)[0].bytes, 500);
        assert_eq!(q.push(batch(vec![message(Pool::Multicast, 700)]))[0].bytes, 700);
        assert_eq!(q.gauges(), (0, 0, 0, 0));
    }

    #[test]
    fn only_exempt_messages_have_a_limit() {
        let q = EventQueue::new(1000, 16_000_000);
        let three = || (0..3).map(|_| message(Pool::Exempt, 500)).collect();
        q.push(batch(three()));
        assert_eq!(q.gauges().0, 2);
        assert_eq!(q.gauges().3, 1);
        q.push(batch((0..3).map(|_| message(Pool::Multicast, 500)).collect()));
        assert_eq!(q.gauges().0, 5);
    }

    #[test]
    fn dropped_reliable_message_fails_and_is_reported() {
        let q = EventQueue::new(1000, 16_000_000);
        let released = q.push(batch((0..4).map(|_| message(Pool::Exempt, 500)).collect()));
        assert_eq!((released[0].messages, released[0].disposition), (2, Disposition::Failed));
        let mut items = VecDeque::new();
        q.refill(None, &mut items);
        assert!(matches!(items.back(), Some(Item::Event(Event::MessagesDropped { count: 2, .. }))));
    }
}
