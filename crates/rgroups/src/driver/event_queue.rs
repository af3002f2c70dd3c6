//! From the driver to the application: what happened, in order.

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

/// Bytes of reliable messages without flow control that each rgroups sender may have queued
/// whatever the limit. Such a sender slows down by itself before this, unless its stack has no flow
/// control at all.
///
/// A sender can queue its allowances, and the quarter of its flow-controlled backlog that refills
/// them. That backlog is at most twice each credit or window, and unicast credit serves ordered
/// multicasts too. The multiple of the allowance covers large messages and the sender's own queues.
pub(crate) fn reserved_per_sender(plan: &StackPlan) -> u64 {
    let backlogs = [
        plan.config::<MfcConfig>().map(|c| c.max_credits.0),
        plan.config::<UfcConfig>().map(|c| c.max_credits.0),
        plan.config::<Nakack4Config>().map(|c| c.capacity_bytes.0),
        plan.config::<Unicast4Config>().map(|c| c.capacity_bytes.0),
    ];
    backlogs.into_iter().flatten().fold(8 * NO_FC_ALLOWANCE, u64::saturating_add)
}

/// One thing that happened.
#[derive(Debug)]
pub(crate) enum Item {
    Messages(MessageBatch),
    /// Any event but a message.
    Event(Event),
    /// The state that was fetched belongs here; the number of its cut, and the state if it was
    /// asked for as a whole.
    State {
        cut: u64,
        bytes: Option<Bytes>,
    },
}

#[derive(Debug, Default)]
struct State {
    items: VecDeque<Item>,
    messages: u64,
    bytes: u64,
    /// Queued bytes without flow control.
    exempt: u64,
    /// The reliable ones among them, by sender.
    exempt_reliable: BTreeMap<Uuid, u64>,
    /// Dropped reliable messages that the reader has not been told of, by sender.
    dropped: BTreeMap<Uuid, u64>,
    reader: Option<Waker>,
    /// Nothing follows.
    ended: bool,
    /// Once the reader is gone: what becomes of messages.
    abandoned: Option<Disposition>,
}

/// What the reader found.
#[derive(Debug)]
pub(crate) enum Refill {
    Items(VecDeque<Item>),
    Nothing,
    End,
}

/// The queue. Its length is bounded by the credit that we granted, because only what the
/// application consumed is granted again; traffic without flow control has a limit of its own.
#[derive(Debug)]
pub(crate) struct EventQueue {
    state: Mutex<State>,
    exempt_limit: u64,
    /// See [`reserved_per_sender`].
    reserved: u64,
    /// Bytes delivered and not consumed: here, and taken by the reader but not yet given back.
    unconsumed: AtomicU64,
    refused: AtomicU64,
}

impl EventQueue {
    pub(crate) fn new(exempt_limit: u64, reserved: u64) -> Self {
        Self {
            state: Mutex::default(),
            exempt_limit,
            reserved,
            unconsumed: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends. What nobody will consume comes back: everything if the reader is gone, and exempt
    /// messages over the limit.
    pub(crate) fn push(&self, items: Vec<Item>) -> Vec<Consumed> {
        let mut back = Vec::new();
        let mut state = self.lock();
        for item in items {
            match (item, state.abandoned) {
                (item, Some(disposition)) => discard(item, disposition, &mut back),
                (Item::Messages(batch), None) => self.push_messages(&mut state, batch, &mut back),
                (item, None) => state.items.push_back(item),
            }
        }
        let reader = if state.items.is_empty() { None } else { state.reader.take() };
        drop(state);
        if let Some(r) = reader {
            r.wake();
        }
        back
    }

    fn push_messages(&self, state: &mut State, batch: MessageBatch, back: &mut Vec<Consumed>) {
        let (bytes, batch) = match batch {
            MessageBatch::Run(run) if run.account.pool != Pool::Exempt => {
                (run.cost(rgroups_core::node::send_cost(0)), MessageBatch::Run(run))
            }
            batch => {
                let mut list = batch.into_list();
                self.limit_exempt(state, list.from, &mut list.messages, back);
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

    fn limit_exempt(
        &self,
        state: &mut State,
        from: Uuid,
        messages: &mut Vec<Message>,
        back: &mut Vec<Consumed>,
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
                // No acknowledgement covers an unreliable message.
                let disposition = if reliable { Disposition::Failed } else { Disposition::Handled };
                add(back, Consumed { disposition, ..Consumed::one(from, m.receipt) });
                if self.refused.fetch_add(1, Ordering::Relaxed) == 0 {
                    log!(warn, _, limit = self.exempt_limit, code = "RG0434";
                        "inbound_limit reached: messages without flow control are dropped"
                    );
                }
            }
            fits
        });
    }

    /// Nothing follows.
    pub(crate) fn end(&self) {
        let mut state = self.lock();
        state.ended = true;
        let reader = state.reader.take();
        drop(state);
        if let Some(r) = reader {
            r.wake();
        }
    }

    /// Takes everything; with nothing there, `waker` is called when there is.
    pub(crate) fn refill(&self, waker: Option<&Waker>) -> Refill {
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
        Refill::Items(std::mem::take(&mut state.items))
    }

    /// So many bytes were given back.
    pub(crate) fn consumed(&self, bytes: u64) {
        self.unconsumed.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Discards the queued messages as `unread`, and all later ones as `later`.
    pub(crate) fn abandon(&self, unread: Disposition, later: Disposition) -> Vec<Consumed> {
        let mut back = Vec::new();
        let mut state = self.lock();
        state.abandoned = Some(later);
        state.reader = None;
        let items = std::mem::take(&mut state.items);
        self.consumed(state.bytes);
        (state.bytes, state.messages, state.exempt) = (0, 0, 0);
        drop(state);
        items.into_iter().for_each(|item| discard(item, unread, &mut back));
        back
    }

    /// Messages and bytes in the queue, bytes not consumed, messages refused.
    pub(crate) fn gauges(&self) -> (u64, u64, u64, u64) {
        let state = self.lock();
        let unconsumed = self.unconsumed.load(Ordering::Relaxed);
        (state.messages, state.bytes, unconsumed, self.refused.load(Ordering::Relaxed))
    }
}

/// What a message weighs in the queue.
pub(crate) fn weight(m: &Message) -> u64 {
    rgroups_core::node::send_cost(m.receipt.bytes as usize).max(m.length() as u64)
}

/// Adds a handled message to what is given back.
pub(crate) fn give_back(back: &mut Vec<Consumed>, from: Uuid, receipt: Receipt) {
    add(back, Consumed::one(from, receipt));
}

/// Adds to what is given back, joined with others of its account where possible.
fn add(back: &mut Vec<Consumed>, one: Consumed) {
    if !back.iter_mut().rev().take(8).any(|c| c.absorb(&one)) {
        back.push(one);
    }
}

/// Gives back the messages of an item that the application will never see. Dropping a state
/// request refuses it.
fn discard(item: Item, disposition: Disposition, back: &mut Vec<Consumed>) {
    if let Item::Messages(batch) = item {
        batch.consumed().into_iter().for_each(|c| add(back, Consumed { disposition, ..c }));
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
    fn an_abandoned_queue_gives_everything_back() {
        let q = EventQueue::new(1000, 16_000_000);
        assert!(q.push(batch(vec![message(Pool::Multicast, 500)])).is_empty());
        assert_eq!(q.abandon(Disposition::Failed, Disposition::NotReceiving)[0].bytes, 500);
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
    fn a_dropped_reliable_message_fails_and_is_announced_to_the_reader() {
        let q = EventQueue::new(1000, 16_000_000);
        let back = q.push(batch((0..4).map(|_| message(Pool::Exempt, 500)).collect()));
        assert_eq!((back[0].messages, back[0].disposition), (2, Disposition::Failed));
        let Refill::Items(items) = q.refill(None) else { panic!("messages are queued") };
        assert!(matches!(items.back(), Some(Item::Event(Event::MessagesDropped { count: 2, .. }))));
    }
}
