//! The sliding window between one sender and one receiver, used at both ends.
//!
//! A *window* stores one sender's messages by sequence number. It tracks missing messages, buffers
//! messages that await in-order delivery, and retains messages for retransmission. Its watermarks
//! satisfy `low <= delivered <= received`: messages up to `low` are purged, messages up to
//! `delivered` are delivered, and `received` is the highest sequence number received or, in a send
//! window, sent. Sequence numbers are compared by wrapping difference, so a window may start
//! anywhere (see JGroups' `Table` and JGRP-1950).
//!
//! A message is refused if it is more than [`MAX_AHEAD`] ahead, or if it is out of order and
//! [`Limits::max_buffered_bytes`] bytes are already buffered. It is recovered later by
//! retransmission.

use super::gaps::Gaps;
use super::multicast::repair::{DeliverySet, Ranges, WindowSummary};
use super::payload_arena::PayloadArena;
use super::slots::{Slot, Slots};
use super::stored_message::{SharedFields, StoredMessage, Stream};
use crate::stack::query::{WindowGauge, WindowKind};
use crate::types::message_run::{MessageRun, Order, fragment_of, message_of};
use crate::wire::{Flags, ProtId, SeqnoPair};
use crate::{DropReason, Message, Time, Uuid, wire};
use alloc::vec::Vec;

/// Maximum distance of a sequence number from the delivered watermark.
pub(crate) const MAX_AHEAD: i64 = 1 << 20;
/// Minimum cost of a message against memory limits, in bytes. Empty messages use memory too.
pub(crate) const MIN_MESSAGE_COST: u64 = 128;

/// The memory limits of a window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    /// Maximum bytes of messages that await delivery.
    pub(crate) max_buffered_bytes: u64,
    /// The capacity of the sender's window in messages (NAKACK4), or 0. Within that capacity only
    /// the payload counts against `max_buffered_bytes`, as it does at the sender.
    pub(crate) sender_capacity: u32,
    /// Maximum bytes retained after delivery. With `None`, messages are dropped on delivery.
    pub(crate) max_retained_bytes: Option<u64>,
}

impl Limits {
    /// Buffers without limit, and retains nothing after delivery.
    pub(crate) const NO_RETENTION: Self =
        Self { max_buffered_bytes: u64::MAX, sender_capacity: 0, max_retained_bytes: None };
}

/// The outcome of offering a received message to a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acceptance {
    /// The caller must deliver the message now.
    Deliver,
    /// The window has buffered the message.
    Held,
    /// The caller must drop the message.
    Refused(DropReason),
}

/// A send or receive window.
#[derive(Clone, Debug, Default)]
pub(crate) struct Window {
    low: i64,
    delivered: i64,
    received: i64,
    limits: Limits,
    slots: Slots,
    /// The fields that compactly stored messages ([`StoredMessage`]) share.
    shared_fields: SharedFields,
    pub(crate) gaps: Gaps,
    /// Number of stored messages.
    messages: u64,
    /// Payload bytes of the stored messages.
    bytes: u64,
    /// Memory cost of the messages that await delivery, in bytes.
    held: u64,
    /// Number of delivered messages dropped because of [`Limits::max_retained_bytes`].
    evicted: u64,
    /// Whether a requested message has arrived since [`Window::take_answered`] was last called.
    answered: bool,
}

impl Window {
    /// Creates a window whose next sequence number is `delivered + 1`.
    pub(crate) fn new(delivered: i64, limits: Limits) -> Self {
        Self {
            low: delivered,
            delivered,
            received: delivered,
            limits,
            slots: Slots::new(delivered.wrapping_add(1)),
            ..Self::default()
        }
    }

    /// Creates a send window, which retains messages until they are acknowledged or stable.
    pub(crate) fn for_sending() -> Self {
        Self::new(0, Limits { max_retained_bytes: Some(u64::MAX), ..Limits::NO_RETENTION })
    }

    /// Offers the received message `seqno`. Out-of-band messages are delivered once, on arrival,
    /// and regular messages in order. While the next message awaits [`Window::release`], later
    /// regular messages are buffered behind it.
    pub(crate) fn accept(
        &mut self,
        seqno: i64,
        m: &mut Message,
        now: Time,
        arena: &mut PayloadArena,
    ) -> Acceptance {
        let next = match self.admit(seqno, m.length()) {
            Ok(ahead) => ahead == 1,
            Err(why) => return Acceptance::Refused(why),
        };
        if !next && !m.has(Flags::OOB) {
            return self.hold_arrival(seqno, m, now, arena);
        }
        self.arrived(seqno, now);
        self.deliver_arrival(seqno, &m.wire, next, arena);
        Acceptance::Deliver
    }

    /// Like [`Window::accept`], but buffers the message even if it could be delivered now.
    #[inline(never)]
    pub(crate) fn hold_arrival(
        &mut self,
        seqno: i64,
        m: &mut Message,
        now: Time,
        arena: &mut PayloadArena,
    ) -> Acceptance {
        if let Err(why) = self.admit(seqno, m.length()) {
            return Acceptance::Refused(why);
        }
        self.arrived(seqno, now);
        let mut m = core::mem::take(m).wire;
        arena.detach(&mut m);
        let stored = self.shared_fields.store(seqno, m);
        self.hold(seqno, stored);
        Acceptance::Held
    }

    /// Returns whether the buffered payload is within the byte limit, but its cost is not.
    pub(crate) fn fits_only_by_payload(&self) -> bool {
        (self.bytes..self.held).contains(&self.limits.max_buffered_bytes)
    }

    /// Returns the distance of `seqno` from the delivered watermark, if the message is new and
    /// within the limits.
    fn admit(&self, seqno: i64, length: usize) -> Result<i64, DropReason> {
        let ahead = seqno.wrapping_sub(self.delivered);
        if ahead <= 0 {
            let below = seqno.wrapping_sub(self.low) <= 0;
            return Err(if below { DropReason::BelowWindow } else { DropReason::Duplicate });
        }
        if !matches!(self.slots.get(seqno), None | Some(Slot::Empty)) {
            return Err(DropReason::Duplicate);
        }
        // The byte limit does not apply to the next message in order, or if no message awaits
        // delivery. A message larger than the limit can therefore still be accepted.
        if ahead == 1 {
            return Ok(ahead);
        }
        let needed = match ahead <= i64::from(self.limits.sender_capacity) {
            true => self.bytes + length as u64,
            false => self.held + message_cost(length),
        };
        let full = self.held > 0 && needed > self.limits.max_buffered_bytes;
        if full || ahead > MAX_AHEAD { Err(DropReason::OverLimit) } else { Ok(ahead) }
    }

    /// Returns the next message in order, if it is buffered, and marks it as delivered.
    pub(crate) fn release(&mut self) -> Option<wire::Message> {
        self.deliver_held(self.delivered.wrapping_add(1))
    }

    /// Marks the buffered message `seqno` as delivered, in or out of order, and returns it. Returns
    /// `None` if it is not awaiting delivery.
    pub(crate) fn deliver_held(&mut self, seqno: i64) -> Option<wire::Message> {
        if self.limits.max_retained_bytes.is_some() {
            let copy = self.get(seqno)?;
            return self.mark_delivered(seqno).then_some(copy);
        }
        if !self.holds(seqno) {
            return None;
        }
        let Slot::Held(m) = self.slots.take(seqno) else { return None };
        self.held -= message_cost(m.length());
        self.uncount(&m);
        self.slots.put(seqno, Slot::DeliveredAndDropped, self.low);
        self.advance();
        Some(self.shared_fields.restore(seqno, m))
    }

    /// Marks the buffered message `seqno` as delivered without returning it. Only for windows that
    /// retain messages. Returns `false` if it is not awaiting delivery.
    pub(crate) fn mark_delivered(&mut self, seqno: i64) -> bool {
        let Some(slot @ Slot::Held(_)) = self.slots.get_mut(seqno) else { return false };
        let Slot::Held(m) = core::mem::take(slot) else { return false };
        self.held -= message_cost(m.length());
        *slot = Slot::Delivered(m);
        self.advance();
        true
    }

    /// Assigns the next sequence number to an outgoing message, stores a copy and returns the
    /// number. `write_seqno` writes the number into the message. The copy counts as undelivered
    /// until the loopback arrives.
    pub(crate) fn append(
        &mut self,
        m: &mut wire::Message,
        write_seqno: impl FnOnce(i64, &mut wire::Message),
    ) -> i64 {
        let seqno = self.received.wrapping_add(1);
        self.received = seqno;
        write_seqno(seqno, m);
        let stored = self.shared_fields.store_copy(seqno, m);
        self.hold(seqno, stored);
        seqno
    }

    /// Appends an outgoing message run whose sequence numbers go into the header of protocol `id`.
    /// Returns the first sequence number.
    pub(crate) fn append_run(&mut self, id: ProtId, run: &MessageRun) -> i64 {
        let wrapped = run.order == Order::Wrapped;
        let first = self.received.wrapping_add(1);
        let stream = Stream { src: None, dest: run.dest, id };
        let plain = self.shared_fields.matches_or_init(&stream);
        for (index, payload) in run.payloads.iter().cloned().enumerate() {
            self.received = self.received.wrapping_add(1);
            let fragment = run.fragment.map(|first| first.after(index));
            let stored = match (fragment, plain) {
                (None, true) => StoredMessage::without_flags(payload, wrapped),
                (Some(fragment), true) => StoredMessage::fragment(payload, fragment),
                (None, false) => {
                    StoredMessage::full(&stream, self.received, message_of(payload, wrapped))
                }
                (Some(fragment), false) => {
                    StoredMessage::full(&stream, self.received, fragment_of(payload, fragment))
                }
            };
            self.hold(self.received, stored);
        }
        first
    }

    /// Returns whether `seqno` is next in order and no later message is known.
    pub(crate) fn can_accept_run(&self, seqno: i64) -> bool {
        let next = seqno == self.delivered.wrapping_add(1);
        next && self.received == self.delivered && self.gaps.is_empty()
    }

    /// Records a received message run as delivered, and stores it if the window retains messages.
    /// [`Window::can_accept_run`] must hold for `first`. `id` is the protocol whose header carries
    /// the sequence numbers.
    pub(crate) fn store_run(
        &mut self,
        id: ProtId,
        first: i64,
        run: &MessageRun,
        arena: &mut PayloadArena,
    ) {
        if self.limits.max_retained_bytes.is_none() {
            self.received = first.wrapping_add(run.len() as i64 - 1);
            self.delivered = self.received;
            return self.advance();
        }
        let stream = Stream { src: Some(wire::Address::Uuid(run.src)), dest: run.dest, id };
        let wrapped = run.order == Order::Wrapped;
        let plain = self.shared_fields.matches_or_init(&stream);
        let mut seqno = first;
        for payload in arena.detach_run(&run.payloads) {
            let stored = match plain {
                true => StoredMessage::without_flags(payload, wrapped),
                false => StoredMessage::full(&stream, seqno, message_of(payload, wrapped)),
            };
            self.count(&stored);
            self.slots.put(seqno, Slot::Delivered(stored), self.low);
            self.received = seqno;
            seqno = seqno.wrapping_add(1);
        }
        self.delivered = self.received;
        self.advance();
    }

    /// Marks the buffered messages `first..=last` as delivered. Returns `false` and changes nothing
    /// unless they are all buffered and next in order.
    pub(crate) fn mark_run_delivered(&mut self, first: i64, last: i64) -> bool {
        let next = first == self.delivered.wrapping_add(1);
        let span = last.wrapping_sub(first);
        let numbers = || (0..=span).map(|i| first.wrapping_add(i));
        let sent = self.received.wrapping_sub(last) >= 0;
        if !next || !sent || !numbers().all(|n| self.holds(n)) {
            return false;
        }
        numbers().all(|n| self.mark_delivered(n))
    }

    /// Copies from the replaced window `old` the record of the messages that it has delivered
    /// beyond this window's start, so that they are not delivered twice. Messages that `old` had
    /// only buffered are marked as missing and requested again.
    pub(crate) fn inherit_deliveries(&mut self, mut old: Window, now: Time) {
        let mut seqno = self.delivered.wrapping_add(1);
        while old.received.wrapping_sub(seqno) >= 0 && !old.slots.is_empty() {
            match old.slots.take(seqno) {
                Slot::Delivered(stored) => {
                    self.arrived(seqno, now);
                    let stored =
                        self.shared_fields.store(seqno, old.shared_fields.restore(seqno, stored));
                    self.count(&stored);
                    self.slots.put(seqno, Slot::Delivered(stored), self.low);
                }
                Slot::DeliveredAndDropped => {
                    self.arrived(seqno, now);
                    self.slots.put(seqno, Slot::DeliveredAndDropped, self.low);
                }
                Slot::Held(_) => self.note_highest(seqno, now),
                Slot::Empty => {}
            }
            seqno = seqno.wrapping_add(1);
        }
        self.advance();
    }

    /// Returns whether `seqno` is stored and awaits delivery.
    pub(crate) fn holds(&self, seqno: i64) -> bool {
        matches!(self.slots.get(seqno), Some(Slot::Held(_)))
    }

    /// Returns whether `seqno` is stored, delivered or not.
    pub(crate) fn has(&self, seqno: i64) -> bool {
        matches!(self.slots.get(seqno), Some(Slot::Held(_) | Slot::Delivered(_)))
    }

    /// Returns the credit that message `seqno` costs, if it is stored.
    pub(crate) fn cost_of(&self, seqno: i64) -> Option<u64> {
        match self.slots.get(seqno)? {
            Slot::Held(stored) | Slot::Delivered(stored) => Some(message_cost(stored.length())),
            Slot::Empty | Slot::DeliveredAndDropped => None,
        }
    }

    /// Returns whether a message beyond the delivered watermark was delivered out of order.
    pub(crate) fn has_out_of_order_delivery(&self) -> bool {
        let beyond = 1..=self.received.wrapping_sub(self.delivered);
        let mut slots = beyond.filter_map(|i| self.slots.get(self.delivered.wrapping_add(i)));
        slots.any(|s| matches!(s, Slot::Delivered(_) | Slot::DeliveredAndDropped))
    }

    /// Returns the undelivered ranges below messages that were delivered out of order. Each range
    /// excludes its first sequence number and includes its second.
    pub(crate) fn undelivered_ranges(&self) -> Vec<(i64, i64)> {
        let mut ranges = Vec::new();
        let mut after = self.delivered;
        for i in 1..=self.received.wrapping_sub(self.delivered) {
            let seqno = self.delivered.wrapping_add(i);
            if matches!(self.slots.get(seqno), Some(Slot::Delivered(_) | Slot::DeliveredAndDropped))
            {
                let last = seqno.wrapping_sub(1);
                ranges.extend((after != last).then_some((after, last)));
                after = seqno;
            }
        }
        ranges
    }

    /// Returns whether `seqno` is an out-of-band message that awaits delivery.
    pub(crate) fn holds_oob(&self, seqno: i64) -> bool {
        let oob = |stored: &StoredMessage| stored.flags().contains(Flags::OOB);
        matches!(self.slots.get(seqno), Some(Slot::Held(stored)) if oob(stored))
    }

    /// Returns a copy of message `seqno`, delivered or not, if it is still stored.
    pub(crate) fn get(&self, seqno: i64) -> Option<wire::Message> {
        match self.slots.get(seqno)? {
            Slot::Held(stored) | Slot::Delivered(stored) => {
                Some(self.shared_fields.copy(seqno, stored))
            }
            Slot::Empty | Slot::DeliveredAndDropped => None,
        }
    }

    /// Records that the sender has sent up to `seqno`, opening a gap for messages not seen yet.
    #[inline(never)]
    pub(crate) fn note_highest(&mut self, seqno: i64, now: Time) {
        let limit = self.delivered.wrapping_add(MAX_AHEAD);
        let upto = if seqno.wrapping_sub(limit) > 0 { limit } else { seqno };
        let known = self.known();
        if upto.wrapping_sub(known) > 0 {
            self.gaps.open(known.wrapping_add(1), upto, now);
        }
    }

    /// Drops the messages up to `upto`, but never beyond the delivered watermark. Returns the new
    /// low watermark if it moved.
    pub(crate) fn purge(&mut self, upto: i64) -> Option<i64> {
        let capped = upto.wrapping_sub(self.delivered) > 0;
        let upto = if capped { self.delivered } else { upto };
        self.drop_upto(upto)
    }

    /// Drops the messages of a send window that the receiver has acknowledged, up to `upto`.
    /// Returns `false` if `upto` was already acknowledged or never sent.
    pub(crate) fn acknowledge(&mut self, upto: i64) -> bool {
        if upto.wrapping_sub(self.received) > 0 || upto.wrapping_sub(self.low) <= 0 {
            return false;
        }
        if upto.wrapping_sub(self.delivered) > 0 {
            self.delivered = upto;
        }
        self.drop_upto(upto).is_some()
    }

    fn drop_upto(&mut self, upto: i64) -> Option<i64> {
        if upto.wrapping_sub(self.low) <= 0 {
            return None;
        }
        while self.low != upto {
            if self.slots.is_empty() {
                self.low = upto;
                break;
            }
            self.low = self.low.wrapping_add(1);
            self.drop_slot(self.low);
        }
        self.slots.trim(self.low);
        self.slots.clear_if_drained(self.low, self.received);
        Some(self.low)
    }

    #[inline(always)] // Runs once for every message that is purged.
    fn drop_slot(&mut self, seqno: i64) {
        match self.slots.take(seqno) {
            Slot::Held(m) => {
                self.held -= message_cost(m.length());
                self.uncount(&m);
            }
            Slot::Delivered(m) => self.uncount(&m),
            Slot::Empty | Slot::DeliveredAndDropped => {}
        }
    }

    /// Records the arrival of a new sequence number, opening or filling a gap.
    fn arrived(&mut self, seqno: i64, now: Time) {
        let known = self.known();
        let beyond = seqno.wrapping_sub(known);
        if beyond > 1 {
            self.gaps.open(known.wrapping_add(1), seqno.wrapping_sub(1), now);
        } else if beyond <= 0 && self.gaps.fill(seqno, now) {
            self.answered = true;
        }
        if seqno.wrapping_sub(self.received) > 0 {
            self.received = seqno;
        }
    }

    /// Records that `seqno` is delivered on arrival. `next` is whether it is next in order.
    fn deliver_arrival(
        &mut self,
        seqno: i64,
        m: &wire::Message,
        next: bool,
        arena: &mut PayloadArena,
    ) {
        if self.limits.max_retained_bytes.is_some() {
            let copy = arena.copy(seqno, m, &mut self.shared_fields);
            self.count(&copy);
            self.slots.put(seqno, Slot::Delivered(copy), self.low);
        } else if next && self.slots.is_empty() {
            self.delivered = seqno;
            self.low = seqno;
            return;
        } else {
            self.slots.put(seqno, Slot::DeliveredAndDropped, self.low);
        }
        self.advance();
    }

    /// Stores a message that awaits delivery.
    fn hold(&mut self, seqno: i64, m: StoredMessage) {
        self.held += message_cost(m.length());
        self.count(&m);
        self.slots.put(seqno, Slot::Held(m), self.low);
    }

    /// Advances the delivered watermark past messages that were delivered out of order, and the low
    /// watermark past messages that are not retained.
    fn advance(&mut self) {
        loop {
            let next = self.delivered.wrapping_add(1);
            if !matches!(self.slots.get(next), Some(Slot::Delivered(_) | Slot::DeliveredAndDropped))
            {
                break;
            }
            self.delivered = next;
        }
        match self.limits.max_retained_bytes {
            None => {
                self.drop_upto(self.delivered);
            }
            Some(limit) => self.evict(limit),
        }
    }

    /// Drops the oldest delivered messages until the retained ones cost at most `limit` bytes.
    fn evict(&mut self, limit: u64) {
        while self.retained_cost() > limit && self.low != self.delivered {
            self.low = self.low.wrapping_add(1);
            self.drop_slot(self.low);
            self.evicted += 1;
            self.slots.trim(self.low);
        }
    }

    /// Returns the memory cost of the retained delivered messages, in bytes.
    fn retained_cost(&self) -> u64 {
        (self.bytes.max(self.messages * MIN_MESSAGE_COST)).saturating_sub(self.held)
    }

    fn count(&mut self, m: &StoredMessage) {
        self.messages += 1;
        self.bytes += m.length() as u64;
    }

    fn uncount(&mut self, m: &StoredMessage) {
        self.messages -= 1;
        self.bytes -= m.length() as u64;
    }

    /// Returns the highest sequence number known to exist.
    pub(crate) fn known(&self) -> i64 {
        match self.gaps.highest() {
            Some(g) if g.wrapping_sub(self.received) > 0 => g,
            Some(_) | None => self.received,
        }
    }

    /// Returns the delivered and received watermarks as a digest entry.
    pub(crate) fn pair(&self) -> SeqnoPair {
        SeqnoPair { delivered: self.delivered, received: self.received }
    }

    /// Returns a snapshot of this window, labelled with its `kind` and the `peer` at the other end.
    pub(crate) fn gauge(&self, peer: Uuid, kind: WindowKind) -> WindowGauge {
        let Self { low, delivered, received, bytes, messages, .. } = *self;
        let known = self.known();
        WindowGauge { peer, kind, low, delivered, received, known, bytes, messages }
    }

    /// Returns the tail repair report for this window, whose sender is `of`. `delivery_set` is tail
    /// repair's earlier decision on that sender, if any.
    pub(crate) fn summary(&self, of: Uuid, delivery_set: Option<DeliverySet>) -> WindowSummary {
        let (mut missing, mut ahead) = (Ranges::default(), Ranges::default());
        let mut received = self.delivered;
        while received != self.received
            && missing.len() < Ranges::MAX_RANGES
            && ahead.len() < Ranges::MAX_RANGES
        {
            received = received.wrapping_add(1);
            match self.slots.get(received) {
                Some(Slot::Held(_)) => {}
                Some(Slot::Delivered(_) | Slot::DeliveredAndDropped) => ahead.push(received),
                Some(Slot::Empty) | None => missing.push(received),
            }
        }
        WindowSummary {
            of,
            low: self.low,
            delivered: self.delivered,
            received,
            missing,
            ahead,
            delivery_set,
        }
    }

    /// Returns the highest purged sequence number.
    pub(crate) fn low(&self) -> i64 {
        self.low
    }

    /// Returns the sequence number up to which all messages are delivered or, in a unicast send
    /// window, acknowledged.
    pub(crate) fn delivered(&self) -> i64 {
        self.delivered
    }

    /// Returns the highest sequence number received or, in a send window, sent.
    pub(crate) fn received(&self) -> i64 {
        self.received
    }

    /// Returns the number of stored messages.
    pub(crate) fn messages(&self) -> u64 {
        self.messages
    }

    /// Returns the payload size of the stored messages, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of delivered messages that the memory limit evicted before they were
    /// stable.
    pub(crate) fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Returns whether a requested message has arrived since the last call.
    pub(crate) fn take_answered(&mut self) -> bool {
        core::mem::take(&mut self.answered)
    }

    pub(crate) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let retained = self.delivered.wrapping_sub(self.low);
        let undelivered = self.received.wrapping_sub(self.delivered);
        check.require(retained >= 0 && undelivered >= 0, "low <= delivered <= received");
        let span = self.received.wrapping_sub(self.low).unsigned_abs();
        check.require(self.messages <= span, "a window has at most one message per seqno");
        check.require(self.messages > 0 || self.bytes == 0, "an empty window has no bytes");
        check.require(undelivered > 0 || self.held == 0, "only undelivered messages are held");
        if !self.gaps.is_empty() {
            self.gaps.check_invariants(check);
            check.require(
                self.known().wrapping_sub(self.delivered) > 0,
                "gaps follow the delivered messages",
            );
        }
        if check.is_at_rest() {
            check.require(self.known() == self.delivered, "all known messages are delivered");
        }
    }
}

/// Returns the cost of a message against memory limits, in bytes.
pub(crate) fn cost(m: &wire::Message) -> u64 {
    message_cost(m.length())
}

fn message_cost(length: usize) -> u64 {
    (length as u64).max(MIN_MESSAGE_COST)
}

#[cfg(test)]
mod tests;
