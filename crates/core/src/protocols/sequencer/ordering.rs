//! The sequencer's side: merges forwarded messages into the single stream that all members deliver.
//!
//! The sequencer's own messages share one queue with the forwarded ones. A member that is not the
//! sequencer yet can receive forwards from a sender that has already installed the next view. It
//! holds them until it installs that view, or until they are delivered through another sequencer.

use super::delivering::{reject, return_credit};
use super::{CreditBudget, Origin, Sequencer, forwarding, runs};
use crate::types::capabilities;
use crate::types::message_run::{MessageRun, Order};
use crate::wire::header::{SequencerHeader, SequencerKind};
use crate::wire::{Body, Encode, Extension, Flags, Header, ProtId, Wrapped};
use crate::{
    Batch, Consumed, Cx, DropReason, Mark, Message, Pool, Receipt, Uuid, VecMap, View, ViewChange,
    wire,
};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};

/// Maximum number of forwards held until this member becomes the sequencer. Flow control normally
/// keeps the number far lower: a sender's 4 MB of credit allow about 110,000 of the smallest
/// messages.
const MAX_HELD: usize = 1 << 20;

/// The payload bytes after which a run ends and the next one begins.
const MAX_RUN_BYTES: usize = 256_000;

/// The messages that wait to be ordered.
#[derive(Debug, Default)]
pub(super) struct OrderingQueue {
    /// At the sequencer: the messages to multicast, in order.
    queue: VecDeque<QueueEntry>,
    is_sequencer: bool,
    /// The forwards that arrived before their view, or at a sequencer that has ended its stream.
    held: VecDeque<Forwarded>,
    /// The members whose forwarding has restarted, or must restart.
    restarts: VecMap<Uuid, Restart>,
    /// The buffer in which this member's own messages are wrapped.
    chunk: BytesMut,
}

/// The numbers of the views in which an rgroups member restarts its forwarding to this one.
///
/// A restart resends all messages that have not come back. Once a forward of the member may have been
/// lost, later ones are dropped until the restart, because ordering them would skip the lost message.
#[derive(Clone, Copy, Debug, Default)]
struct Restart {
    /// The view of the latest restart that the member has announced.
    announced: i64,
    /// The view before which forwards may have been lost.
    required: i64,
}

/// An entry in the sequencer's queue.
#[derive(Debug)]
enum QueueEntry {
    /// This member's next message.
    OwnMessages,
    /// Another member's message.
    Forwarded(Forwarded),
}

/// A message that a member has forwarded.
#[derive(Debug)]
pub(super) struct Forwarded {
    from: Uuid,
    seqno: i64,
    /// Whether the sender waits for the message to come back before it forwards the next.
    acknowledge: bool,
    /// The view of the last [`Restart`] that its sender has announced, with this message or before it.
    restart_view: i64,
    payload: Body,
    receipt: Receipt,
}

impl Forwarded {
    /// Returns whether the message follows the restart that its sender had to make, if any.
    fn is_current(&self, restarts: &VecMap<Uuid, Restart>) -> bool {
        restarts.get(&self.from).is_none_or(|restart| self.restart_view >= restart.required)
    }

    /// Returns whether the message may be ordered in `view`. A restart for a merged view waits for
    /// that view, which discards the author's older messages.
    fn is_due_in(&self, view: &View) -> bool {
        self.restart_view <= view_number(view)
    }

    /// Adds the message's credit to `credit_to_return`, the credit that the caller returns in one
    /// step.
    fn add_to(&self, credit_to_return: &mut Vec<Consumed>) {
        if self.receipt.pool != Pool::Exempt {
            Consumed::one(self.from, self.receipt).add_to(credit_to_return);
        }
    }

    /// Returns the message's credit, once it is sent or dropped.
    pub(super) fn return_credit(&self, cx: &mut Cx<'_>) {
        return_credit(self.from, self.receipt, cx);
    }

    /// Returns the payload if it fully describes the message, so that it can be part of a run.
    fn plain_payload(&self) -> Option<&Bytes> {
        let Body::Bytes(Some(bytes)) = &self.payload else { return None };
        (!self.acknowledge && Wrapped::read(bytes)?.seqno == self.seqno).then_some(bytes)
    }

    /// Builds the ordered multicast, moving the payload into it.
    fn broadcast(&mut self) -> Message {
        let header = Sequencer::header(SequencerKind::WrappedBcast, self.seqno, self.acknowledge);
        let mut m = wire::Message::multicast(core::mem::take(&mut self.payload))
            .with_header(ProtId::SEQUENCER, header);
        if self.acknowledge {
            m.flags |= Flags::DONT_BUNDLE;
        }
        m.into()
    }
}

impl OrderingQueue {
    pub(super) fn is_sequencer(&self) -> bool {
        self.is_sequencer
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn held(&self) -> usize {
        self.held.len()
    }

    pub(super) fn queue_own(&mut self) {
        self.queue.push_back(QueueEntry::OwnMessages);
    }

    /// Requeues this member's message that had no credit in the previous view.
    pub(super) fn requeue_own(&mut self) {
        if self.is_sequencer {
            self.queue.push_front(QueueEntry::OwnMessages);
        }
    }

    /// Makes this member the sequencer, and queues its `own` waiting messages first.
    pub(super) fn take_over(&mut self, own: usize) {
        self.is_sequencer = true;
        self.queue.extend((0..own).map(|_| QueueEntry::OwnMessages));
    }

    /// Queues the forwards that arrived before `view`, except those that wait for a later view.
    pub(super) fn order_held(&mut self, view: &View) {
        let (due, early) = self.held.drain(..).partition(|f| f.is_due_in(view));
        self.held = early;
        self.queue.extend(due.into_iter().map(QueueEntry::Forwarded));
    }

    /// Stops ordering, and holds the queued forwards.
    pub(super) fn resign(&mut self) {
        self.is_sequencer = false;
        self.hold_forwards();
        self.queue.clear();
    }

    /// Holds the queued forwards. This member's own messages stay queued.
    pub(super) fn hold_forwards(&mut self) {
        for slot in core::mem::take(&mut self.queue) {
            match slot {
                QueueEntry::Forwarded(f) => self.held.push_back(f),
                QueueEntry::OwnMessages => self.queue_own(),
            }
        }
    }

    /// Drops the forwards that `view` makes obsolete: those of departed members, and those that their
    /// senders will repeat. `ends_term` tells that it replaces this member as the sequencer.
    pub(super) fn install(&mut self, view: &ViewChange, ends_term: bool, cx: &mut Cx<'_>) {
        self.restarts.retain(|member, _| view.contains(*member));
        for &member in view.members.iter().filter(|member| capabilities::is_rgroups(**member)) {
            if ends_term || view.reunites(member) {
                self.restarts.entry(member).or_default().required = view_number(view);
            }
        }
        let restarts = &self.restarts;
        let mut keep = |f: &Forwarded| {
            // A JGroups member announces no restart.
            let is_repeated = ends_term && !capabilities::is_rgroups(f.from);
            let is_kept = view.contains(f.from) && f.is_current(restarts) && !is_repeated;
            if !is_kept {
                f.return_credit(cx);
            }
            is_kept
        };
        self.queue.retain(|slot| match slot {
            QueueEntry::OwnMessages => true,
            QueueEntry::Forwarded(f) => keep(f),
        });
        self.held.retain(keep);
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        self.resign();
        self.restarts.clear();
        for f in self.held.drain(..) {
            f.return_credit(cx);
        }
    }
}

/// Announces that `view` has replaced this member as the sequencer. Members that installed `view`
/// before its last ordered messages arrived are holding those, because they look like early
/// messages of a later term, and can now discard them.
pub(super) fn announce_end_of_term(view: &View, cx: &mut Cx<'_>) {
    if view.members.iter().all(|m| capabilities::is_rgroups(*m)) {
        let announcement = wire::Message::multicast(Body::Empty)
            .into_control()
            .with_header(ProtId::SEQUENCER, Sequencer::header(SequencerKind::Bcast, 0, false))
            .with_extension(Extension::EndOfTerm { view: view_number(view) });
        cx.send_down(announcement);
    }
}

/// Returns the number of the view that ended its sender's term, if `m` announces that.
pub(super) fn end_of_term(m: &wire::Message) -> Option<i64> {
    match m.headers.extension_of(ProtId::SEQUENCER) {
        Some(Extension::EndOfTerm { view }) => Some(*view),
        _ => None,
    }
}

/// Returns the view's number as [`forwarding::restart_view`] represents it.
pub(super) fn view_number(view: &View) -> i64 {
    i64::try_from(view.id.id).unwrap_or(i64::MAX)
}

impl Sequencer {
    /// Takes the forwards out of a batch of unicasts.
    pub(super) fn receive_forwards(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let (waited, held) = (self.ordering.waiting(), self.ordering.held());
        batch.retain(|m| {
            if super::bypasses_order(m) {
                return true;
            }
            let Some(Header::Sequencer(h)) = m.headers.get(ProtId::SEQUENCER) else { return true };
            let SequencerHeader { kind, seqno, .. } = *h;
            let acknowledge = kind == SequencerKind::Flush;
            let is_forward = acknowledge || kind == SequencerKind::Forward;
            let Some(bytes) = m.body.as_bytes().filter(|_| is_forward) else {
                reject(src, m.receipt, DropReason::Malformed, cx);
                return false;
            };
            if let Some(view) = forwarding::restart_view(m) {
                self.ordering.restarts.entry(src).or_default().announced = view;
            }
            let restart_view =
                self.ordering.restarts.get(&src).map_or(0, |restart| restart.announced);
            let (mut rest, mut seqno) = (bytes.clone(), seqno);
            let forwarded = |seqno, bytes, receipt| Forwarded {
                from: src,
                seqno,
                acknowledge,
                restart_view,
                payload: Body::Bytes(Some(bytes)),
                receipt,
            };
            // If a forward carries several messages, the last returns the credit for all.
            while let Some((first, next)) = runs::split_off_first(&mut rest) {
                self.take_forwarded(forwarded(seqno, first, Receipt::default()), cx);
                seqno = next;
            }
            self.take_forwarded(forwarded(seqno, rest, m.receipt), cx);
            false
        });
        // A late forward can arrive after its message was delivered.
        if self.ordering.held() > held {
            self.drop_held_and_delivered(cx);
        }
        if self.ordering.waiting() > waited {
            self.send_queued(cx);
        }
    }

    fn take_forwarded(&mut self, f: Forwarded, cx: &mut Cx<'_>) {
        self.counters.received_forwards += 1;
        let is_due = self.view.as_ref().is_some_and(|view| f.is_due_in(view));
        if !f.is_current(&self.ordering.restarts) {
            cx.mark(Mark::OutdatedForwardDropped);
            self.counters.outdated += 1;
            f.return_credit(cx);
        } else if is_due && self.orders_forwards() {
            cx.mark_if(Mark::ForwardPrecedesMergedView, || {
                self.view.as_ref().is_some_and(|view| view.reunites(f.from))
                    && cx.ask_below(|reply| crate::Query::MulticastsBlocked(reply)) == Some(true)
            });
            self.ordering.queue.push_back(QueueEntry::Forwarded(f));
        } else if self.ordering.held.len() < MAX_HELD {
            self.ordering.held.push_back(f);
        } else {
            reject(f.from, f.receipt, DropReason::OverLimit, cx);
        }
    }

    /// Drops the held forwards whose messages were delivered through another sequencer in the
    /// meantime, provided that their sender supports tail repair. Such a sender has delivered the
    /// message too, and no longer waits for it.
    ///
    /// Any other sender may still need the message to be ordered again, so its forward is kept.
    /// The credit is returned in every case, because this member may never become the sequencer.
    pub(super) fn drop_held_and_delivered(&mut self, cx: &mut Cx<'_>) {
        let seen = self.delivering.seen();
        self.ordering.held.retain_mut(|f| {
            if !seen.has(f.from, f.seqno) {
                return true;
            }
            f.return_credit(cx);
            f.receipt = Receipt::default();
            !capabilities::repairs_tails(f.from)
        });
    }

    /// Requeues `f`, which had no credit in the previous view, at the front. Drops it if its sender
    /// has left or this member is no longer the sequencer.
    pub(super) fn requeue(&mut self, f: Forwarded, cx: &mut Cx<'_>) {
        let of_member = self.view.as_ref().is_some_and(|v| v.contains(f.from));
        match of_member && self.ordering.is_sequencer && f.is_current(&self.ordering.restarts) {
            true => self.ordering.queue.push_front(QueueEntry::Forwarded(f)),
            false => f.return_credit(cx),
        }
    }

    /// Multicasts the queued messages in order.
    pub(super) fn order_waiting(&mut self, cx: &mut Cx<'_>) {
        let mut budget = CreditBudget::for_ordering(self.cost_margin, cx);
        cx.mark_if(Mark::RepetitionLimitsOrdering, || {
            budget.limit == 0
                && self.ordering.waiting() > 1
                && super::capacity_below(None, 0, cx).is_some_and(|capacity| capacity.immediate)
        });
        let mut credit_to_return: Vec<Consumed> = Vec::new();
        loop {
            if self.ordering.waiting() > 1 && self.order_run(&mut budget, &mut credit_to_return, cx)
            {
                continue;
            }
            let Some(slot) = self.ordering.queue.pop_front() else { break };
            match slot {
                QueueEntry::OwnMessages => {
                    // A withdrawn message leaves its slot in the queue, so there may be no message
                    // for this slot.
                    let Some(m) = self.own_messages.broadcast_next() else { continue };
                    self.counters.broadcast += 1;
                    // Unless the body is bytes, fragments carry the encoding of the whole message.
                    let encoding = if m.body.as_bytes().is_some() { 0 } else { m.encoded_len() };
                    if !budget.admits(m.length().max(encoding), cx) {
                        cx.mark_if(Mark::EncodingExceedsOrderingBudget, || {
                            budget.left >= Some(budget.cost(m.length()))
                        });
                        self.send_blocked(m, Origin::OwnMessages, cx);
                        break;
                    }
                    cx.send_down(m);
                    self.own_messages.admitted(cx);
                }
                QueueEntry::Forwarded(mut f) => {
                    let m = f.broadcast();
                    self.counters.broadcast += 1;
                    if !budget.admits(m.length(), cx) {
                        f.payload = m.body.clone();
                        self.send_blocked(m, Origin::Forwarded(f), cx);
                        break;
                    }
                    cx.send_down(m);
                    f.add_to(&mut credit_to_return);
                }
            }
        }
        credit_to_return.into_iter().for_each(|c| cx.mark_consumed(c));
    }

    /// Multicasts the next messages as a run, as far as they qualify. Returns whether any were
    /// sent.
    fn order_run(
        &mut self,
        budget: &mut CreditBudget,
        credit_to_return: &mut Vec<Consumed>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let (mut payloads, mut bytes) = (Vec::new(), 0);
        while let Some(slot) = self.ordering.queue.front().filter(|_| bytes < MAX_RUN_BYTES) {
            let payload = match slot {
                QueueEntry::Forwarded(f) => f.plain_payload().cloned(),
                QueueEntry::OwnMessages => self
                    .own_messages
                    .next_plain_messages()
                    .next()
                    .map(|own| wrap(own, &mut self.ordering.chunk)),
            };
            let Some(payload) = payload.filter(|p| budget.admits(p.len(), cx)) else { break };
            match slot {
                QueueEntry::Forwarded(f) => f.add_to(credit_to_return),
                QueueEntry::OwnMessages => self.own_messages.admitted(cx),
            }
            self.ordering.queue.pop_front();
            bytes += payload.len();
            payloads.push(payload);
        }
        if payloads.is_empty() {
            return false;
        }
        self.counters.broadcast += payloads.len() as u64;
        cx.run_down(MessageRun {
            order: Order::Wrapped,
            ..MessageRun::sent(cx.local(), payloads.into())
        });
        true
    }
}

fn wrap(own: Wrapped<'_>, chunk: &mut BytesMut) -> Bytes {
    let max_len = Wrapped::MAX_PREFIX_LEN + own.payload.len();
    if chunk.capacity() < max_len {
        *chunk = BytesMut::with_capacity(max_len.max(MAX_RUN_BYTES / 4));
    }
    own.encode(chunk);
    chunk.split().freeze()
}
