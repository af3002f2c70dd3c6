//! The compact representation of a busy sender's traffic.
//!
//! Most such traffic forms [`MessageRun`]s, which pass through the layers as a unit, without a
//! [`Message`] per payload. A layer that cannot process a run returns [`RunFlow::Split`] and
//! receives the messages individually. A run never behaves differently from its messages.

use super::message_batch::plain_payload;
use crate::types::batch::ProtIdSet;
use crate::types::send;
use crate::wire::{Body, Payloads, ProtId, RunDest, RunFragment, seqno_header};
use crate::{Batch, Consumed, Message, Ordered, Pool, Priority, Receipt, Uuid, wire};
use alloc::boxed::Box;

use bytes::Bytes;

/// A *run*: regular messages of one sender that have one destination, byte payloads and consecutive
/// sequence numbers, and differ in nothing else. No payload is empty.
///
/// Only *plain* sends can join a run: those without flags, headers or send options. The
/// exception is a run of [fragments](MessageRun::fragment).
#[derive(Clone, Debug, Default)]
pub struct MessageRun {
    /// The sender.
    pub src: Uuid,
    /// The destination of unicasts; `None` for multicasts. Its connection id is valid only together
    /// with [`MessageRun::numbers`].
    pub dest: Option<RunDest>,
    /// The protocol whose header carries the sequence numbers, and the sequence number of the first
    /// message. Going down, it is `None` above the layer that assigns them.
    pub numbers: Option<(ProtId, i64)>,
    /// The payloads, one per message.
    pub payloads: Payloads,
    /// Going up: the flow-control account in which the messages were counted.
    pub account: Account,
    /// The run's position in total order.
    pub order: Order,
    /// Going down: the [`Message::serial`] of all messages of the run. Going up: that of the first.
    pub serial: u64,
    /// Whether the messages have the hint [`DIRECT`](wire::Hints::DIRECT).
    pub is_direct: bool,
    /// The first message's position in a fragmented control unicast, if the run consists of its
    /// consecutive fragments. A layer gets such a run only if it has
    /// [asked for them](crate::Interests::fragment_runs).
    pub fragment: Option<RunFragment>,
}

/// The position of a run in total order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// The run is unordered, or not ordered yet.
    #[default]
    None,
    /// Below SEQUENCER: the sender is the sequencer, and every payload is a [`wire::Wrapped`]
    /// multicast.
    Wrapped,
    /// Above SEQUENCER: the messages are ordered and unwrapped.
    By {
        /// The member whose multicasts carried the messages. [`MessageRun::numbers`] refers to
        /// those multicasts.
        sequencer: Uuid,
        /// The original sender's sequence number of the first message.
        sender_seqno: i64,
    },
}

/// The flow-control account of a received run: the fields that the [`Receipt`]s of all its messages
/// share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// The pool of the account.
    pub pool: Pool,
    /// The incarnation of the account, which distinguishes it from earlier accounts with the same
    /// sender. Messages counted in an earlier incarnation return no credit.
    pub epoch: u32,
    /// The minimum cost of a message, in bytes. A shorter payload is charged this amount of credit.
    pub min_cost: u64,
    /// The bytes per message that flow control counted, but that a layer has since removed by
    /// unwrapping the payload. Credit is returned for them too.
    pub wrapping: u32,
    /// The id of the counter with which RSVP tracks these messages until they are consumed, so that
    /// it can acknowledge synchronous sends that follow them; 0 if there is none.
    pub segment_id: u32,
}

/// The result of offering a run to a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum RunFlow {
    /// The layer has processed the whole run, which travels on.
    Pass,
    /// The layer has done nothing, and needs the messages individually.
    Split,
}

impl Account {
    /// Returns the receipt of a message with this payload.
    #[must_use]
    #[inline]
    pub fn receipt(&self, payload: &Bytes) -> Receipt {
        self.receipt_for(payload.len())
    }

    #[inline]
    pub(crate) fn receipt_for(&self, len: usize) -> Receipt {
        let Account { pool, epoch, min_cost, wrapping, segment_id } = *self;
        let bytes = match pool {
            Pool::Exempt => 0,
            _ => {
                u32::try_from((len as u64 + u64::from(wrapping)).max(min_cost)).unwrap_or(u32::MAX)
            }
        };
        Receipt { pool, epoch, bytes, segment_id, ..Receipt::default() }
    }
}

impl MessageRun {
    /// Creates an outgoing run of multicasts.
    #[must_use]
    pub fn sent(src: Uuid, payloads: Payloads) -> Self {
        Self { src, payloads, ..Self::default() }
    }

    /// Creates an outgoing run to `dest`, or to all members.
    #[must_use]
    pub fn sent_to(src: Uuid, dest: Option<Uuid>, payloads: Payloads) -> Self {
        let dest = dest.map(|member| RunDest { member, conn_id: 0 });
        Self { dest, ..Self::sent(src, payloads) }
    }

    /// Returns the receiver of a run of unicasts.
    #[must_use]
    #[inline]
    pub fn to(&self) -> Option<Uuid> {
        self.dest.map(|dest| dest.member)
    }

    /// Returns whether the messages are multicasts.
    #[must_use]
    #[inline]
    pub fn is_multicast(&self) -> bool {
        self.dest.is_none()
    }

    /// Creates a run from a received packet.
    pub(crate) fn of_packet(start: &wire::RunStart, payloads: Payloads) -> Self {
        let order = if start.wrapped { Order::Wrapped } else { Order::None };
        Self {
            dest: start.dest,
            numbers: Some((start.prot, start.first)),
            order,
            fragment: start.fragment,
            ..Self::sent(start.src, payloads)
        }
    }

    /// Returns the member that assigned the sequence numbers.
    #[must_use]
    pub fn numbered_by(&self) -> Uuid {
        match self.order {
            Order::By { sequencer, .. } => sequencer,
            Order::None | Order::Wrapped => self.src,
        }
    }

    /// Returns the number of messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.payloads.len()
    }

    /// Returns whether the run has no messages.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.payloads.is_empty()
    }

    /// Returns the numbering protocol, and the sequence numbers of the first and last message.
    #[must_use]
    pub fn span(&self) -> Option<(ProtId, i64, i64)> {
        let (id, first) = self.numbers?;
        Some((id, first, first.wrapping_add(self.payloads.len() as i64 - 1)))
    }

    /// Returns the original sender's sequence numbers of the first and last message, if the run is
    /// ordered.
    #[must_use]
    pub fn sender_seqno_range(&self) -> Option<(i64, i64)> {
        let Order::By { sender_seqno, .. } = self.order else { return None };
        Some((sender_seqno, sender_seqno.wrapping_add(self.payloads.len() as i64 - 1)))
    }

    /// Returns the [position](Message::direct_position) of the first message of a received run.
    #[must_use]
    pub fn direct_position(&self) -> Option<u64> {
        Some(self.serial).filter(|position| *position > 0 && self.is_direct)
    }

    /// Advances the numbers of a received run past `count` messages, which the caller removes.
    pub fn skip_numbers(&mut self, count: usize) {
        if let Some((_, first)) = &mut self.numbers {
            *first = first.wrapping_add(count as i64);
        }
        if let Order::By { sender_seqno, .. } = &mut self.order {
            *sender_seqno = sender_seqno.wrapping_add(count as i64);
        }
        if let Some(fragment) = &mut self.fragment {
            *fragment = fragment.after(count);
        }
        if let Some(position) = self.direct_position() {
            self.serial = position.wrapping_add(count as u64);
        }
    }

    /// Returns the total cost in bytes, where each message costs at least `min_cost`.
    #[must_use]
    pub fn cost(&self, min_cost: u64) -> u64 {
        self.payloads.iter().map(|p| (p.len() as u64).max(min_cost)).sum()
    }

    /// Returns the length of the longest payload.
    #[must_use]
    pub fn longest(&self) -> usize {
        self.payloads.iter().map(Bytes::len).max().unwrap_or(0)
    }

    /// Returns the protocols that have a header in the messages.
    #[must_use]
    pub fn header_ids(&self) -> ProtIdSet {
        let mut header_ids = self.numbers.map(|(id, _)| ProtIdSet::of(id)).unwrap_or_default();
        if self.order == Order::Wrapped {
            header_ids.add(ProtIdSet::of(ProtId::SEQUENCER));
        }
        if self.fragment.is_some() {
            header_ids.add(ProtIdSet::of(ProtId::FRAG2));
        }
        header_ids
    }

    /// Returns the report to submit once all messages are consumed, or `None` if the run is empty.
    #[must_use]
    pub fn consumed(&self) -> Option<Consumed> {
        let mut sum = Consumed::one(self.src, self.account.receipt(self.payloads.first()?));
        for p in &self.payloads[1..] {
            sum.absorb(&Consumed::one(self.src, self.account.receipt(p)));
        }
        Some(sum)
    }

    /// Divides the run into runs whose messages have one [route](wire::route::Route) each.
    pub fn split_by_route(mut self) -> impl Iterator<Item = MessageRun> {
        let mut rest = core::mem::take(&mut self.payloads).into_vec().into_iter();
        core::iter::from_fn(move || {
            let count = wire::route::same_route_len(rest.as_slice());
            if count == 0 {
                return None;
            }
            let part = MessageRun { payloads: rest.by_ref().take(count).collect(), ..self };
            self.skip_numbers(count);
            Some(part)
        })
    }

    /// Expands the run into outgoing messages, which have no source.
    pub fn into_messages(self) -> impl DoubleEndedIterator<Item = Message> + ExactSizeIterator {
        let MessageRun {
            dest, numbers, payloads, account, order, serial, is_direct, fragment, ..
        } = self;
        payloads.into_iter().enumerate().map(move |(i, payload)| {
            let receipt = account.receipt(&payload);
            let message = match fragment {
                Some(first) => fragment_of(payload, first.after(i)),
                None => message_of(payload, order == Order::Wrapped),
            };
            let mut m = Message { receipt, serial, ..message.into() };
            m.dest = dest.map(|dest| dest.member.into());
            m.hints.set(wire::Hints::DIRECT, is_direct);
            if let Some((id, first)) = numbers {
                m.priority = Priority::Data;
                let number = first.wrapping_add(i as i64);
                match order {
                    Order::By { sequencer: by, sender_seqno } => {
                        let sender_seqno = sender_seqno.wrapping_add(i as i64);
                        m.ordered =
                            Some(Box::new(Ordered { by, sequencer_seqno: number, sender_seqno }));
                    }
                    Order::None | Order::Wrapped => m.headers.put(id, seqno_header(dest, number)),
                }
            }
            m
        })
    }

    /// Expands the run into a batch of received messages.
    #[must_use]
    pub fn into_batch(self) -> Batch {
        let mut batch = Batch::new(self.src, self.is_multicast(), false);
        let src = wire::Address::Uuid(self.src);
        let position = self.direct_position();
        let messages = self.into_messages().enumerate().map(|(index, mut m)| {
            m.src = Some(src.clone());
            if let Some(first) = position {
                m.serial = first.wrapping_add(index as u64);
            }
            m
        });
        batch.replace(messages.collect());
        batch
    }
}

/// Takes the destination and the payload of a send that can be part of a run: a plain message
/// without an operation, a deadline or other options.
pub(crate) fn take_plain(send: &mut send::SendRequest) -> Option<(Option<Uuid>, Bytes)> {
    let awaited = send.op.is_some() || send.sync.is_some() || send.deadline.is_some();
    let (dest, payload) =
        plain_payload(&mut send.message).filter(|_| !awaited && !send.try_only)?;
    Some((dest, core::mem::take(payload)))
}

/// Builds the message for a payload of a run, without source and sequence number.
pub(crate) fn message_of(payload: Bytes, wrapped: bool) -> wire::Message {
    let mut headers = wire::Headers::default();
    if wrapped && let Some(inner) = wire::Wrapped::read(&payload) {
        headers.put(ProtId::SEQUENCER, inner.header());
    }
    wire::Message { headers, ..wire::Message::multicast(Body::bytes(payload)) }
}

/// Like [`message_of`], for a run of fragments.
pub(crate) fn fragment_of(payload: Bytes, fragment: RunFragment) -> wire::Message {
    let header = wire::Header::Frag(fragment.header());
    wire::Message::multicast(Body::bytes(payload)).with_header(ProtId::FRAG2, header).into_control()
}

/// Builds the send request for a payload of a run.
pub(crate) fn send_of(dest: Option<Uuid>, payload: Bytes) -> send::SendRequest {
    let message = wire::Message { dest: dest.map(Into::into), ..message_of(payload, false) };
    send::SendRequest { op: None, message, try_only: false, deadline: None, sync: None }
}
