//! Rows: regular multicasts of bytes by one sender that differ in payload and number alone, and whose
//! numbers follow each other. A busy sender sends nothing else, so rows pass the layers as one thing,
//! without a [`Message`] for each. A layer that cannot do that says so ([`RunFlow::Split`]), and gets the
//! same messages one by one: rows are a shorter way to say it, never something else.

use super::message_batch::plain_payload;
use crate::types::batch::Marks;
use crate::types::send;
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Header, ProtId};
use crate::{Batch, Consumed, Message, Ordered, Pool, Receipt, Uuid, wire};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

/// Multicasts in a row. None of the payloads is empty.
#[derive(Clone, Debug)]
pub struct MessageRun {
    /// The sender.
    pub src: Uuid,
    /// Whose header carries the numbers, and the number of the first message. On the way down there is
    /// none above the layer that numbers.
    pub numbers: Option<(ProtId, i64)>,
    /// What the messages carry.
    pub payloads: Vec<Bytes>,
    /// Up: in which account the messages were counted.
    pub account: Account,
    /// What total order has to do with it.
    pub order: Order,
    /// Down: the [`Message::serial`] of all its messages.
    pub serial: u64,
}

/// Where a row stands in total order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// It is not ordered, or not yet.
    None,
    /// Below SEQUENCER: the sender orders, and every payload is a [`wire::Wrapped`] multicast.
    Wrapped,
    /// Above it.
    By {
        /// The messages came in multicasts of this member, and the numbers are of those.
        sequencer: Uuid,
        /// The sender's own number of the first message.
        own: i64,
    },
}

/// What the receipts of a row have in common.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// The account.
    pub pool: Pool,
    /// Which incarnation of it.
    pub epoch: u32,
    /// What a message costs at least.
    pub floor: u64,
    /// Bytes that were counted with each payload and are no longer part of it.
    pub wrapping: u32,
    /// Where RSVP counts the messages; 0: nowhere.
    pub place: u32,
}

/// What a layer does with a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum RunFlow {
    /// It has done its part for all of it: the row travels on.
    Pass,
    /// It has done nothing yet, and wants the messages.
    Split,
}

impl Account {
    /// The receipt of a message with this payload.
    #[must_use]
    #[inline]
    pub fn receipt(&self, payload: &Bytes) -> Receipt {
        self.receipt_for(payload.len())
    }

    #[inline]
    pub(crate) fn receipt_for(&self, len: usize) -> Receipt {
        let Account { pool, epoch, floor, wrapping, place } = *self;
        let bytes = match pool {
            Pool::Exempt => 0,
            _ => u32::try_from((len as u64 + u64::from(wrapping)).max(floor)).unwrap_or(u32::MAX),
        };
        Receipt { pool, epoch, bytes, place, ..Receipt::default() }
    }
}

impl MessageRun {
    /// A row to be sent.
    #[must_use]
    pub fn sent(src: Uuid, payloads: Vec<Bytes>) -> Self {
        Self {
            src,
            numbers: None,
            payloads,
            account: Account::default(),
            order: Order::None,
            serial: 0,
        }
    }

    /// The row of a packet.
    pub(crate) fn of_packet(start: &wire::RunStart, payloads: Vec<Bytes>) -> Self {
        let order = if start.wrapped { Order::Wrapped } else { Order::None };
        Self { numbers: Some((start.prot, start.first)), order, ..Self::sent(start.src, payloads) }
    }

    /// Whose multicasts its numbers count.
    #[must_use]
    pub fn numbered_by(&self) -> Uuid {
        match self.order {
            Order::By { sequencer, .. } => sequencer,
            Order::None | Order::Wrapped => self.src,
        }
    }

    /// How many messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.payloads.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.payloads.is_empty()
    }

    /// The numbers of the first and of the last message, of this protocol.
    #[must_use]
    pub fn span(&self) -> Option<(ProtId, i64, i64)> {
        let (id, first) = self.numbers?;
        Some((id, first, first.wrapping_add(self.payloads.len() as i64 - 1)))
    }

    /// In total order, the sender's own numbers of the first and of the last message.
    #[must_use]
    pub fn own_span(&self) -> Option<(i64, i64)> {
        let Order::By { own, .. } = self.order else { return None };
        Some((own, own.wrapping_add(self.payloads.len() as i64 - 1)))
    }

    /// What all of it counts, if a message counts at least `floor` bytes.
    #[must_use]
    pub fn cost(&self, floor: u64) -> u64 {
        self.payloads.iter().map(|p| (p.len() as u64).max(floor)).sum()
    }

    /// The length of the longest payload.
    #[must_use]
    pub fn longest(&self) -> usize {
        self.payloads.iter().map(Bytes::len).max().unwrap_or(0)
    }

    /// Which layers have headers here.
    #[must_use]
    pub fn marks(&self) -> Marks {
        let mut marks = self.numbers.map(|(id, _)| Marks::of(id)).unwrap_or_default();
        if self.order == Order::Wrapped {
            marks.add(Marks::of(ProtId::SEQUENCER));
        }
        marks
    }

    /// What its consumption returns.
    #[must_use]
    pub fn consumed(&self) -> Option<Consumed> {
        let mut sum = Consumed::one(self.src, self.account.receipt(self.payloads.first()?));
        for p in &self.payloads[1..] {
            sum.absorb(&Consumed::one(self.src, self.account.receipt(p)));
        }
        Some(sum)
    }

    /// The messages as they go down, without source.
    pub fn into_messages(self) -> impl DoubleEndedIterator<Item = Message> + ExactSizeIterator {
        let MessageRun { numbers, payloads, account, order, serial, .. } = self;
        payloads.into_iter().enumerate().map(move |(i, payload)| {
            let receipt = account.receipt(&payload);
            let mut m =
                Message { receipt, serial, ..message_of(payload, order == Order::Wrapped).into() };
            if let Some((id, first)) = numbers {
                let number = first.wrapping_add(i as i64);
                match order {
                    Order::By { sequencer: by, own } => {
                        let own = own.wrapping_add(i as i64);
                        m.ordered = Some(Box::new(Ordered { by, number, own }));
                    }
                    Order::None | Order::Wrapped => {
                        m.headers.put(id, Header::NakAck(NakAckHeader::Msg(number)))
                    }
                }
            }
            m
        })
    }

    /// The messages as they go up.
    #[must_use]
    pub fn into_batch(self) -> Batch {
        let mut batch = Batch::new(self.src, true, false);
        let src = wire::Address::Uuid(self.src);
        let messages = self.into_messages().map(|mut m| {
            m.src = Some(src.clone());
            m
        });
        batch.replace(messages.collect());
        batch
    }
}

/// Takes what a message carries, if a row can hold it: nobody waits for it, and there is nothing about it
/// but a payload to everybody.
pub(crate) fn take_plain(send: &mut send::SendRequest) -> Option<Bytes> {
    let awaited = send.op.is_some() || send.sync.is_some() || send.deadline.is_some();
    let payload = plain_payload(&mut send.message).filter(|_| !awaited && !send.try_only)?;
    Some(core::mem::take(payload))
}

/// The message that a payload in a row stands for, without source and number.
pub(crate) fn message_of(payload: Bytes, wrapped: bool) -> wire::Message {
    let mut headers = wire::Headers::default();
    if wrapped && let Some(inner) = wire::Wrapped::read(&payload) {
        headers.put(ProtId::SEQUENCER, inner.header());
    }
    wire::Message { headers, ..wire::Message::multicast(Body::bytes(payload)) }
}

/// The send that a payload in a row stands for.
pub(crate) fn send_of(payload: Bytes) -> send::SendRequest {
    let message = wire::Message::multicast(Body::bytes(payload));
    send::SendRequest { op: None, message, try_only: false, deadline: None, sync: None }
}
