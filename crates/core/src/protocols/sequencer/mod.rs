//! SEQUENCER: total order of multicasts (`org.jgroups.protocols.SEQUENCER`).
//! The design is in docs/internals/total-order.md.
//!
//! Members send their multicasts as unicasts (*forwards*) to the first member of the view, the
//! *sequencer*, which multicasts them. Its stream defines the order. Every member unwraps that
//! stream and delivers each message as a message of its *author*, the original sender. A member
//! keeps a forwarded message until it comes back in that stream. When a sequencer's term ends, the
//! remaining messages are forwarded to the next one, in order and before any new message, and
//! receivers detect duplicates by the authors' own seqnos (`seen`).
//!
//! Tail repair ensures that the surviving members deliver the same part of a departed sequencer's
//! stream. This layer keeps the streams of two sequencers apart. A member holds the multicasts of
//! the next sequencer until it has installed the view that makes their sender the sequencer
//! (`delivering`). Likewise, the next sequencer holds the messages forwarded to it until it has
//! installed that view (`ordering`).
//!
//! Flow control works end to end: a forwarded message counts as consumed once the sequencer has
//! multicast it, and the sequencer sends only as much as its slowest receiver has granted. At most
//! one message is queued in flow control, so that the others can still be withdrawn (`forwarding`).

mod delivering;
mod forwarding;
mod ordering;
mod reassembly;
mod runs;
mod seen;
#[cfg(test)]
mod tests;
mod uniform;

use crate::protocols::flow::{FragmentRefusal, MIN_MESSAGE_COST};
use crate::protocols::gms::is_synchronous;
use crate::stack::query::{Outstanding, SendCapacity};
use crate::types::capabilities;
use crate::wire::header::{SequencerHeader, SequencerKind};
use crate::wire::{Flags, Header, Hints, ProtId};
use crate::{
    AckEvent, Batch, Consumed, Cx, Dir, Event, Facility, Flow, FlowEvent, FlushEvent,
    FrequentEvents, Group, Interests, Mark, MembershipEvent, Message, MessageRun, Mutant, Pool,
    Protocol, Query, Replied, RunFlow, SendRefusal, Spec, StateEvent, TimerKey, Traffic, Uuid,
    ViewChange, wire,
};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use delivering::DeliveryState;
use forwarding::{ForwardingMode, OwnMessages};
use ordering::{Forwarded, OrderingQueue};
use reassembly::Reassembly;
use uniform::{ADVANCE, UniformDelivery};

crate::attributes! {
    /// Total order of multicasts (`SEQUENCER`).
    pub struct SequencerConfig for "SEQUENCER" {
        /// Number of seqnos remembered per JGroups member to detect duplicates. For an rgroups
        /// member, the highest seqno is enough. Default 2000.
        delivery_table_max_size: u32 = 2000,
        /// A JGroups sequencer may lose messages that are forwarded to it before it has installed
        /// the view. After a change of sequencer, messages are therefore forwarded one at a time
        /// until this many have come back; 0 means indefinitely. Has no effect with an rgroups
        /// sequencer. Default 10.
        threshold: u32 = 10,
        /// Whether forwarded messages that have not come back are forwarded to the next sequencer.
        /// If false, they are lost with the previous one. Default true.
        flush_forward_table: bool = true,
        /// Whether this member delivers a multicast only once every member has received it. The
        /// other members need not set it. Not in JGroups. Default false.
        uniform: bool = false,
    }
}

/// Timer for repeating a forward that a JGroups sequencer has not multicast.
const REPEAT: TimerKey = TimerKey(0);
/// The time that a JGroups sequencer has to multicast a message before it is forwarded again.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// The key of the token that resumes sending. The keys of messages start at 1.
const RESUME_SENDING: u64 = 0;

/// Maximum payload bytes queued in this layer; further messages wait above it.
pub(crate) const MAX_WAITING_BYTES: u64 = 256_000;
/// The payload bytes that may be on their way through an rgroups sequencer before a member stops
/// forwarding. Credit alone would let every member queue megabytes there, which only adds delay.
const MAX_FORWARDED_BYTES: u64 = 512_000;
/// The same limit for all members together, as a multiple of the multicast credit. Grants reach the
/// sequencer behind the forwards, so it cannot multicast while a larger backlog crosses its link.
const FORWARDED_CREDITS: u64 = 4;
const MAX_WAITING: usize = 2000;

/// The SEQUENCER layer.
#[derive(Debug, Default)]
pub struct Sequencer {
    config: SequencerConfig,
    /// The installed view; `None` before the first.
    view: Option<ViewChange>,
    own_messages: OwnMessages,
    ordering: OrderingQueue,
    delivering: DeliveryState,
    uniform: UniformDelivery,
    reassembly: Reassembly,
    /// The message that was passed to flow control and is not admitted yet.
    in_flow_control: Option<BlockedMessage>,
    next_key: u64,
    /// Tracks a refused message, so that its remaining fragments are discarded too.
    refused: FragmentRefusal,
    /// The maximum cost of a multicast in bytes, assuming that the sequencer is configured like
    /// this member.
    max_cost: u64,
    /// The most that fragmentation below this layer adds to the cost of a multicast, in bytes: a
    /// short last fragment has the minimum cost.
    cost_margin: u64,
    /// Whether the layers above may be waiting for capacity.
    was_full: bool,
    phase: Phase,
    counters: Counters,
}

/// The progress of this member's leave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The channel is open.
    #[default]
    Open,
    /// The application has closed the channel, and its last messages are being ordered.
    Draining,
    /// This member orders no more forwards.
    Ended,
}

/// The single message that is queued in flow control.
#[derive(Debug)]
struct BlockedMessage {
    key: u64,
    origin: Origin,
    /// The members that blocked it.
    by: Vec<Uuid>,
}

/// The origin of the message that is queued in flow control.
#[derive(Debug)]
enum Origin {
    /// This member's first unsent message.
    OwnMessages,
    /// Another member's message, which counts as consumed once it is sent.
    Forwarded(Forwarded),
    /// A message of this member that has meanwhile come back in the ordered stream, so nothing
    /// remains to be done when flow control admits or refuses it.
    AlreadyOrdered,
}

#[derive(Debug, Default)]
struct Counters {
    forwarded: u64,
    broadcast: u64,
    received_forwards: u64,
    received_broadcasts: u64,
    delivered: u64,
    duplicates: u64,
    /// Forwards that were repeated after a timeout.
    repeated: u64,
    /// This member's messages that the sequencer skipped.
    skipped_by_sequencer: u64,
    /// Forwards that were dropped because their sender must repeat them.
    outdated: u64,
}

impl Sequencer {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: SequencerConfig) -> Self {
        Self {
            delivering: DeliveryState::new(config.delivery_table_max_size),
            uniform: UniformDelivery::new(config.uniform),
            config,
            next_key: 1,
            max_cost: u64::MAX,
            ..Self::default()
        }
    }

    /// Returns the sequencer of the installed view.
    fn sequencer(&self) -> Option<Uuid> {
        self.view.as_ref().map(|v| v.coordinator())
    }

    /// Returns whether this member accepts forwards for ordering.
    fn orders_forwards(&self) -> bool {
        self.ordering.is_sequencer() && self.phase != Phase::Ended
    }

    /// Ends the stream of a leaving member once its own messages are ordered, so that the other
    /// members can confirm all of it before the leave.
    fn end_stream_if_drained(&mut self) {
        if self.phase == Phase::Draining && self.own_messages.len() == 0 {
            self.phase = Phase::Ended;
        }
        if self.phase == Phase::Ended {
            self.ordering.hold_forwards();
        }
    }

    /// Returns whether this layer may order and forward messages: it has processed the installed
    /// view, and no synchronous view change has frozen that view. A message that it ordered now would
    /// otherwise be sent in the next view, which may have another sequencer.
    fn may_send(&self, group: &Group) -> bool {
        let here = self.view.as_ref().map(|v| v.id);
        here.is_some()
            && here == group.view.as_ref().map(|v| v.id)
            && group.pending_view.as_ref().is_none_or(|next| !is_synchronous(next))
    }

    /// Sends queued messages until one blocks in flow control.
    fn send_queued(&mut self, cx: &mut Cx<'_>) {
        self.end_stream_if_drained();
        if self.in_flow_control.is_none() && self.may_send(cx.group()) {
            let is_sequencer = self.ordering.is_sequencer() || cx.mutant(Mutant::EverybodyOrders);
            match is_sequencer {
                true => self.order_waiting(cx),
                false => self.forward_waiting(cx),
            }
        }
        self.notify_writable(cx);
    }

    /// Schedules [`Sequencer::send_queued`] for after the stack has processed the events and
    /// messages that the current handler has emitted.
    ///
    /// An emitted view or delivery can make the layers above send a new message. If queued messages
    /// were sent right away, the new one could overtake them, and receivers would then discard them
    /// as duplicates because of their lower seqnos.
    fn schedule_send_queued(&mut self, cx: &mut Cx<'_>) {
        if self.own_messages.waiting() == 0 && self.ordering.waiting() == 0 {
            return self.notify_writable(cx);
        }
        let token = cx.own_token_for(RESUME_SENDING, None);
        cx.resolve(token, Ok(()));
    }

    /// Emits `Writable` when the queue stops being full.
    fn notify_writable(&mut self, cx: &mut Cx<'_>) {
        let full = self.own_messages.is_full();
        if core::mem::replace(&mut self.was_full, full) && !full {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }

    /// Returns this layer's capacity for application messages.
    fn capacity(&self, group: &Group) -> SendCapacity {
        let immediate = self.may_send(group)
            && self.in_flow_control.is_none()
            && self.own_messages.waiting() == 0;
        let (free_bytes, free_messages) = self.own_messages.free();
        SendCapacity {
            queue_open: !self.own_messages.is_full(),
            immediate,
            credit: if immediate { free_bytes } else { 0 },
            free_bytes,
            free_messages,
            limited_by: match &self.in_flow_control {
                Some(blocked) => blocked.by.clone(),
                None if immediate => Vec::new(),
                None => self.sequencer().into_iter().collect(),
            },
        }
    }

    /// Queues `m` in flow control, until the next view at most: a message that was ordered under
    /// one sequencer must not be sent under the next.
    fn send_blocked(&mut self, mut m: Message, origin: Origin, cx: &mut Cx<'_>) {
        let key = self.next_key;
        self.next_key += 1;
        let op = match origin {
            Origin::OwnMessages => self.own_messages.next_op(),
            Origin::Forwarded(_) | Origin::AlreadyOrdered => None,
        };
        let dest = m.dest.as_ref().and_then(wire::Address::uuid);
        let by = capacity_below(dest, m.length(), cx).map(|r| r.limited_by).unwrap_or_default();
        m.token = Some(cx.own_token_for(key, op));
        m.hints |= Hints::IN_THIS_VIEW;
        self.in_flow_control = Some(BlockedMessage { key, origin, by });
        cx.send_down(m);
    }

    /// Stops tracking the message that is queued in flow control.
    fn forget_blocked(&mut self, cx: &mut Cx<'_>) {
        if let Some(Origin::Forwarded(f)) = self.in_flow_control.take().map(|m| m.origin) {
            f.return_credit(cx);
        }
    }

    /// Installs a view. The previous sequencer's messages were delivered before it.
    fn install(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        self.deliver_skipped_terms(view, cx);
        let local = cx.local();
        let former = self.sequencer();
        self.view = Some(view.clone());
        let next = view.coordinator();
        let accounts = cx.ask_below(|reply| Query::Credits(Pool::Multicast, reply));
        let max = accounts.iter().flatten().map(|a| a.max).max().unwrap_or(u64::MAX);
        let share = max.saturating_mul(FORWARDED_CREDITS) / view.members.len() as u64;
        self.own_messages.window = share.clamp(1, MAX_FORWARDED_BYTES);
        // With fragmentation below this layer, only each fragment must fit the credit.
        let fragment = cx.ask_below(|reply| Query::FragmentSize(reply));
        self.max_cost = if fragment.is_some_and(|size| size <= max) { u64::MAX } else { max };
        self.cost_margin = if fragment.is_some() { MIN_MESSAGE_COST } else { 0 };
        self.uniform.leave_view(view, cx);
        let ends_term = former == Some(local) && next != local;
        if ends_term {
            ordering::announce_end_of_term(view, cx);
        }
        self.delivering.on_view(former, view);
        self.ordering.install(view, ends_term, cx);
        self.deliver_view(view, cx);
        // Forwarding restarts if the sequencer has changed. It also restarts if a merge reunites
        // this member with the same sequencer, which has missed the forwards sent during the
        // partition.
        if former != Some(next) || view.reunites(next) {
            self.forget_blocked(cx);
            self.ordering.resign();
            self.reassembly = Reassembly::Idle;
            let kept = former.is_none() || self.config.flush_forward_table;
            let kept = kept && !cx.mutant(Mutant::ForwardedOnce);
            let pending_restart_view =
                capabilities::is_rgroups(next).then(|| ordering::view_number(view));
            if kept && !cx.mutant(Mutant::FragmentsNotRepeated) {
                self.own_messages.rewind();
            }
            let mode = ForwardingMode::for_sequencer(next);
            self.own_messages.restart(kept, mode, pending_restart_view);
            cx.disarm(REPEAT);
            if next == local {
                self.ordering.take_over(self.own_messages.waiting());
            }
        }
        self.deliver_buffered(cx);
        self.drop_held_and_delivered(cx);
        if self.orders_forwards() {
            self.ordering.order_held(view);
        }
        self.schedule_send_queued(cx);
    }

    fn header(kind: SequencerKind, seqno: i64, flush_ack: bool) -> Header {
        Header::Sequencer(SequencerHeader { kind, seqno, flush_ack })
    }
}

/// Returns whether the message bypasses total order.
fn bypasses_order(m: &wire::Message) -> bool {
    m.has(Flags::OOB | Flags::NO_TOTAL_ORDER | Flags::NO_RELIABILITY)
}

/// Returns whether `m` is a fragment other than the last.
///
/// A fragmented message counts as ordered only with its last fragment. The earlier ones may be
/// ordered again after a view change, and FRAG2 discards the duplicates.
fn is_non_final_fragment(m: &wire::Message) -> bool {
    m.headers.fragment().is_some_and(|f| f.frag < f.total.saturating_sub(1))
}

/// Returns the capacity of flow control, or `None` if the stack has none and nothing blocks.
fn capacity_below(dest: Option<Uuid>, bytes: usize, cx: &Cx<'_>) -> Option<SendCapacity> {
    cx.ask_below(|reply| Query::SendCapacity { dest, oob: false, bytes, reply })
}

/// The credit that can be spent without querying flow control again.
#[derive(Debug)]
struct CreditBudget {
    dest: Option<Uuid>,
    /// The remaining credit in bytes, or `None` before flow control is first queried.
    left: Option<u64>,
    /// An upper bound on the budget, in bytes.
    limit: u64,
    /// The bytes that are added to the cost of each message.
    margin: u64,
}

impl CreditBudget {
    fn of(dest: Option<Uuid>) -> Self {
        Self { dest, left: None, limit: u64::MAX, margin: 0 }
    }

    /// Returns the budget for ordered multicasts, which must never be too high: a message that waited
    /// in flow control unnoticed could be sent in a later term.
    fn for_ordering(margin: u64, cx: &Cx<'_>) -> Self {
        // A full send window pauses flow control.
        let limit = cx.ask_below(|reply| Query::SendWindowCapacity(reply)).unwrap_or(u64::MAX);
        Self { limit, margin, ..Self::of(None) }
    }

    /// Returns the credit that a message of `bytes` may need.
    fn cost(&self, bytes: usize) -> u64 {
        (bytes as u64).max(MIN_MESSAGE_COST) + self.margin
    }

    /// Charges a message of `bytes`, and returns whether flow control will admit it immediately.
    /// Messages go down only after this layer returns, so their cost is tracked here.
    fn admits(&mut self, bytes: usize, cx: &Cx<'_>) -> bool {
        let cost = self.cost(bytes);
        let left = self.left.get_or_insert_with(|| match capacity_below(self.dest, bytes, cx) {
            Some(capacity) if capacity.immediate => capacity.credit.min(self.limit),
            Some(_) => 0,
            None => u64::MAX,
        });
        let Some(rest) = left.checked_sub(cost) else { return false };
        *left = rest;
        true
    }
}

impl Protocol for Sequencer {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Multicast,
                up: if self.config.uniform { Traffic::Multicast } else { Traffic::None },
                events: true,
                frequent_events: FrequentEvents::SKIPPED,
                consumed: true,
                ..Interests::default()
            },
            provides: &[Facility::TotalOrder],
            needs_below: &[
                Facility::Membership,
                Facility::ReliableMulticast,
                Facility::ReliableUnicast,
            ],
            ..Spec::jgroups(ProtId::SEQUENCER)
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.own_messages.close(cx);
        self.ordering.close(cx);
        self.delivering.close(cx);
        self.forget_blocked(cx);
        self.uniform = UniformDelivery::new(self.config.uniform);
        self.reassembly = Reassembly::Idle;
        self.view = None;
        self.phase = Phase::Open;
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if bypasses_order(msg) || self.view.is_none() {
            return Flow::Pass;
        }
        cx.mark_if(Mark::SendQueuesBehindRestart, || {
            self.own_messages.awaits_restart()
                && self.in_flow_control.is_none()
                && self.may_send(cx.group())
        });
        self.send(msg, cx);
        Flow::Stop
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.send_run(run, cx)
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.receive_run(run, cx)
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if batch.oob {
            self.uniform.receive(batch, cx);
        }
        if !batch.multicast {
            return self.receive_forwards(batch, cx);
        }
        self.receive_ordered(batch, cx);
        self.uniform.record_bypassing(batch);
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                self.install(view, cx);
                return Flow::Stop;
            }
            (Dir::Up, Event::Flush(FlushEvent::Freeze { view, .. })) => {
                self.delivering.accepted_views.push(view.id)
            }
            (_, Event::Membership(MembershipEvent::Closing)) if self.phase == Phase::Open => {
                self.phase = Phase::Draining;
            }
            (_, Event::Membership(MembershipEvent::Disconnect)) => self.phase = Phase::Ended,
            (Dir::Down, Event::Ack(AckEvent::Confirm(None))) => {
                self.reassembly.request_confirmation(cx)
            }
            (Dir::Up, Event::Ack(AckEvent::Receipts { sender, consumed })) => {
                self.reassembly.record_receipts(*sender, consumed)
            }
            (Dir::Up, Event::Ack(AckEvent::Dequeued { by, last })) if self.phase != Phase::Open => {
                self.reassembly.record_dequeued(*by, *last, cx)
            }
            // A joiner skips a fragmented message that began before its first view. The other
            // members hold that message until the joiner has reported a position beyond it.
            (Dir::Up, Event::State(StateEvent::Skipped { of, .. }))
                if self.sequencer() == Some(*of) =>
            {
                self.uniform.schedule_report(cx)
            }
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, cause })) => {
                self.withdraw(*op, *cause, cx)
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match (key, &self.view) {
            (ADVANCE, Some(view)) => self.uniform.advance(view, cx),
            (ADVANCE, None) => {}
            _ => self.repeat(cx),
        }
    }

    fn on_sent(&mut self, key: u64, result: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        if key == RESUME_SENDING {
            return self.send_queued(cx);
        }
        let Some(BlockedMessage { origin, .. }) = self.in_flow_control.take_if(|l| l.key == key)
        else {
            return;
        };
        match (origin, result) {
            (Origin::OwnMessages, Ok(())) => self.own_messages.admitted(cx),
            // The sequencer is gone, so the message goes to the next one.
            (Origin::OwnMessages, Err(SendRefusal::NotMember(_))) => {}
            // Flow control refused the queued message because the view changed. It is the first to
            // be sent in the new view.
            (Origin::OwnMessages, Err(SendRefusal::WouldBlock { .. })) => {
                self.ordering.requeue_own()
            }
            (Origin::OwnMessages, Err(why)) => self.own_messages.refuse_next(why, cx),
            (Origin::Forwarded(f), Err(SendRefusal::WouldBlock { .. })) => self.requeue(f, cx),
            (Origin::Forwarded(f), _) => f.return_credit(cx),
            (Origin::AlreadyOrdered, _) => {}
        }
        self.send_queued(cx);
    }

    fn on_consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        if let Some(sequencer_credit) = self.delivering.sequencer_credit(consumed) {
            cx.mark_consumed(sequencer_credit);
        }
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        match query {
            Query::SendCapacity { dest: None, oob: false, reply, .. } if self.view.is_some() => {
                reply.send(self.capacity(group))
            }
            Query::DeliveredUpTo { of, multicast: true, reply }
                if self.sequencer() == Some(*of) =>
            {
                reply.send(self.uniform.delivered()?)
            }
            Query::Unsent(reply)
                if self.own_messages.len() > 0 || self.uniform.holds(group.local) =>
            {
                let by = match &self.in_flow_control {
                    Some(blocked) => blocked.by.clone(),
                    None => self.sequencer().into_iter().collect(),
                };
                reply.send(Outstanding { count: self.own_messages.len() as u64, by })
            }
            Query::Unconfirmed(reply) => reply.send(self.reassembly.unconfirmed(group)?),
            Query::Queued(filter, reply) if filter.dest.is_none() => {
                filter.answer(reply, self.own_messages.queued())
            }
            Query::HeldForView(of, reply) if self.delivering.holds(*of, self.sequencer()) => {
                reply.send(true)
            }
            Query::WrappingOverhead(reply) => {
                reply.send(crate::stack::size::TOTAL_ORDER_OVERHEAD as usize)
            }
            Query::Sequencer(reply) => reply.send(self.sequencer()),
            Query::LastOrdered(reply) => reply.send(self.own_messages.last_ordered?),
            Query::LastAwaitingOrder(reply) => reply.send(self.own_messages.last_seqno()?),
            Query::HasOrdered(of, seqno, reply) => {
                let seen = self.delivering.seen();
                reply.send(seen.has(*of, *seqno) && !seen.was_discarded(*of, *seqno))
            }
            Query::LacksOrdered(of, last, reply) => reply.send(self.delivering.lacks(*of, *last)),
            Query::DeliveredAhead(reply) if self.uniform.is_overtaken(self.sequencer()) => {
                reply.send(true)
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("is_coord", u64::from(self.ordering.is_sequencer()));
        out("ack_mode", u64::from(self.own_messages.stop_and_wait_acks().is_some()));
        out("num_acks", u64::from(self.own_messages.stop_and_wait_acks().unwrap_or(0)));
        out("forwarded_msgs", c.forwarded);
        out("bcast_msgs", c.broadcast);
        out("received_forwards", c.received_forwards);
        out("received_bcasts", c.received_broadcasts);
        out("delivered_bcasts", c.delivered);
        out("forward_table_size", self.own_messages.len() as u64);
        out("waiting_messages", self.own_messages.waiting() as u64);
        out("waiting_bytes", self.own_messages.waiting_bytes());
        out("waiting_forwards", self.ordering.waiting() as u64);
        out("held_forwards", self.ordering.held() as u64);
        out("held_bcasts", self.delivering.buffered_before_view() as u64);
        out("waiting_for_all", self.uniform.len() as u64);
        out("duplicates", c.duplicates);
        out("forwards_repeated", c.repeated);
        out("passed_over", c.skipped_by_sequencer);
        out("outdated_forwards", c.outdated);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.view(self.view.as_deref().map(Arc::as_ref));
        let own = &self.own_messages;
        check.require(own.waiting() <= own.len(), "unsent messages are retained");
        check.require(
            own.waiting() > 0 || own.waiting_bytes() == 0,
            "only unsent messages count as waiting",
        );
        if self.ordering.is_sequencer() && self.in_flow_control.is_none() {
            check.require(own.waiting() <= self.ordering.waiting(), "unsent messages are queued");
        }
        if let Some(view) = &self.view {
            let is_coordinator = view.coordinator() == check.group().local;
            check.require(
                is_coordinator || !self.ordering.is_sequencer(),
                "only the coordinator orders messages",
            );
        }
        if check.is_at_rest() {
            check.empty(self.own_messages.len(), "unordered own messages");
            check.empty(self.uniform.len(), "messages that await uniform delivery");
            check.empty(self.ordering.waiting(), "forwards to order");
            check.empty(self.ordering.held(), "forwards that await a view");
            check.empty(
                self.delivering.buffered_before_view(),
                "ordered messages that await a view",
            );
            check.require(self.in_flow_control.is_none(), "no message waits for credit");
        }
    }
}
