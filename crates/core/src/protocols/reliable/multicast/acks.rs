//! NAKACK4 acknowledgements. Receivers acknowledge the messages they have consumed. The sender
//! purges messages that every member of the view has acknowledged, and blocks when its [window] is
//! full.
//!
//! When a sender installs a view with a new member, it treats the messages that it has already
//! purged as acknowledged by that member, and purges nothing more until the member acknowledges.
//! The new member starts receiving after the sequence numbers in the digest that the coordinator
//! gave it, so all later messages must still be available. To ensure this, the coordinator
//! withholds its own acknowledgements from the time it takes the digest until the view is
//! installed, which keeps the senders from purging. A sender that remains unreachable after the
//! coordinator has resumed can still purge such messages. It then instructs the new member to skip
//! them.
//!
//! [window]: crate::protocols::reliable::window

use super::super::ack_tracker::{AckTracker, Capacity, in_window};
use super::super::backlog::Backlog;
use super::super::window::Window;
use super::ReliableMulticast;
use crate::stack::query::{Outstanding, SendCapacity};
use crate::types::capabilities;
use crate::types::suspensions::Suspensions;
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Flags, Header};
use crate::{
    AckEvent, Batch, Consumed, Cx, Dir, DropReason, Event, Flow, FlowEvent, Message, MessageRun,
    Pool, Query, SendRefusal, StabilityEvent, Time, Trace, Uuid, VecMap, View, wire,
};
use alloc::vec::Vec;

/// The sequence number up to which a receiver needs no message.
#[derive(Clone, Copy, Debug)]
enum Position {
    /// The earlier messages were already purged when it joined.
    Joined(i64),
    Acknowledged(i64),
}

impl Position {
    fn seqno(&self) -> i64 {
        let (Self::Joined(seqno) | Self::Acknowledged(seqno)) = self;
        *seqno
    }
}

/// The acknowledgement state for both sending and receiving.
#[derive(Debug, Default)]
pub(super) struct Acks {
    capacity: Capacity,
    /// The position of each other member of the view.
    table: VecMap<Uuid, Position>,
    /// The consumption of this member's loopback messages.
    loopback_tracker: AckTracker,
    /// The multicasts that wait for window capacity.
    pub(super) backlog: Backlog,
    /// Whether all members also acknowledge by byte count.
    counts_bytes: bool,
    /// Whether this layer tracks consumption, because there is no flow control layer above.
    counts_consumption: bool,
    /// Suspends acknowledgements and purging while a join or merge may still need the messages.
    suspensions: Suspensions,
    /// The epoch of the newest receive window. Epochs identify windows in consumption receipts.
    last_epoch: u32,
    /// Number of acknowledgements sent.
    sent: u64,
    /// Number of acknowledgements received.
    received: u64,
}

impl Acks {
    pub(super) fn new(capacity: Capacity) -> Self {
        Self {
            capacity,
            backlog: Backlog::new(Pool::Multicast),
            counts_consumption: true,
            ..Self::default()
        }
    }

    pub(super) fn start(&mut self, cx: &Cx<'_>) {
        let credits = cx.ask_above(|reply| Query::Credits(Pool::Multicast, reply));
        self.counts_consumption = credits.is_none();
    }

    pub(super) fn stop(&mut self, cx: &mut Cx<'_>) {
        self.backlog.refuse(|_| Some(SendRefusal::Closed), cx);
    }

    fn is_suspended(&self, now: Time) -> bool {
        self.suspensions.is_active(now)
    }

    /// Returns the flow control pool that messages from `src` are charged to. Messages from
    /// non-members are not passed on and have none.
    fn pool(&self, src: Uuid, cx: &Cx<'_>) -> Option<Pool> {
        (self.counts_consumption && cx.is_member(src)).then_some(Pool::Multicast)
    }

    /// Returns the window capacity if an operation of the local application is pending. The
    /// application cannot consume messages while it waits, so up to one window of them is
    /// acknowledged before it is consumed.
    fn ahead(&self, cx: &Cx<'_>) -> Option<&Capacity> {
        cx.group().calls_pending.then_some(&self.capacity)
    }

    /// Returns the members that keep the send window from advancing.
    fn blockers(&self, window: &Window, local: Uuid) -> Vec<Uuid> {
        let low = window.low();
        let behind = self.table.iter().filter(|(_, at)| at.seqno() <= low).map(|(m, _)| *m);
        // This member is a blocker if it has not consumed its own messages. It is also named if no
        // other member is behind, because it has then suspended purging for a view change or a
        // merge.
        let own = self.loopback_tracker.ackable(window.delivered(), None) <= low
            || behind.clone().count() == 0;
        own.then_some(local).into_iter().chain(behind).collect()
    }

    /// Summarizes the accepted multicasts that wait for window capacity.
    pub(super) fn unsent(&self, window: &Window, local: Uuid) -> Option<Outstanding> {
        self.backlog.unsent(|_| self.blockers(window, local))
    }

    /// Returns whether `member` itself has acknowledged `seqno`.
    pub(super) fn is_confirmed(&self, member: Uuid, seqno: i64) -> bool {
        matches!(self.table.get(&member), Some(Position::Acknowledged(upto)) if *upto >= seqno)
    }

    /// Returns whether all other members have acknowledged `seqno`.
    pub(super) fn all_others_have(&self, seqno: i64) -> bool {
        self.table.values().all(|at| at.seqno() >= seqno)
    }

    pub(super) fn inspect(&self, window: &Window, out: &mut dyn FnMut(&str, u64)) {
        out("acks_sent", self.sent);
        out("acks_received", self.received);
        out("num_unacked_messages", in_window(window));
        out("unconsumed_own_messages", self.loopback_tracker.unconsumed());
        self.backlog.inspect(out);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.only_members(self.table.keys(), "the awaited receivers");
        self.loopback_tracker.check_invariants(check);
        self.backlog.check_invariants(check);
    }
}

impl ReliableMulticast {
    /// Passes `msg` if it may get a sequence number now, and otherwise queues or refuses it. See
    /// [`Capacity::exempts`] for the messages that bypass a full window.
    pub(super) fn admit(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let Some(acks) = &mut self.acks else { return Flow::Pass };
        let window = &self.send_state.window;
        if acks.capacity.exempts(msg, in_window(window)) {
            return Flow::Pass;
        }
        let (messages, bytes) = acks.capacity.free(window, acks.counts_bytes);
        let fits = messages > 0 && msg.length() as u64 <= bytes;
        let by = match fits && acks.backlog.is_empty(None) {
            true => Vec::new(),
            false => acks.blockers(window, cx.local()),
        };
        acks.backlog.offer(None, msg, fits, || by.clone(), cx)
    }

    /// Returns whether all messages of `run` may get sequence numbers now.
    pub(super) fn has_capacity_for(&self, run: &MessageRun) -> bool {
        self.acks.as_ref().is_none_or(|acks| {
            let (messages, bytes) = acks.capacity.free(&self.send_state.window, acks.counts_bytes);
            run.len() as u64 <= messages
                && run.cost(0) <= bytes.min(acks.capacity.bytes)
                && acks.backlog.is_empty(None)
        })
    }

    /// Counts a run that is about to be delivered, and acknowledges or purges what is due.
    pub(super) fn count_run(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        let pool = acks.pool(run.src, cx);
        if run.src == cx.local() {
            acks.loopback_tracker.pass_run_up(run, pool);
            self.purge_send_window(cx);
        } else if let Some(sender) = self.senders.get_mut(&run.src) {
            sender.ack_tracker.pass_run_up(run, pool);
            self.acknowledge_if_due(run.src, cx);
        }
    }

    /// Creates the acknowledgement state for a new receive window.
    pub(super) fn new_ack_tracker(&mut self, delivered: i64) -> AckTracker {
        let Some(acks) = &mut self.acks else { return AckTracker::new(0, delivered) };
        acks.last_epoch = acks.last_epoch.wrapping_add(1);
        AckTracker::new(acks.last_epoch, delivered)
    }

    /// Counts batches from `src` that are about to be delivered, and sends an acknowledgement if
    /// one is due.
    pub(super) fn count_and_acknowledge<const N: usize>(
        &mut self,
        src: Uuid,
        batches: [&mut Batch; N],
        cx: &mut Cx<'_>,
    ) {
        let Some(acks) = &self.acks else { return };
        let Some(sender) = self.senders.get_mut(&src) else { return };
        let pool = acks.pool(src, cx);
        for b in batches {
            sender.ack_tracker.pass_up(b, pool);
        }
        self.acknowledge_if_due(src, cx);
    }

    /// Counts a loopback batch that is about to be delivered.
    pub(super) fn count_loopback(&mut self, batch: &mut Batch, cx: &Cx<'_>) {
        if let Some(acks) = &mut self.acks {
            let pool = acks.pool(batch.src, cx);
            acks.loopback_tracker.pass_up(batch, pool);
        }
    }

    /// Records that the application consumed messages.
    pub(super) fn consumed(&mut self, receipts: &Consumed, cx: &mut Cx<'_>) {
        if receipts.pool != Pool::Multicast {
            return;
        }
        let Some(acks) = &mut self.acks else { return };
        if receipts.from == cx.local() {
            acks.loopback_tracker.consumed(receipts);
            self.purge_send_window(cx);
        } else if let Some(sender) = self.senders.get_mut(&receipts.from) {
            sender.ack_tracker.consumed(receipts);
            self.acknowledge_if_due(receipts.from, cx);
        }
    }

    /// Acknowledges to `to` immediately if the threshold is reached, and otherwise in the next
    /// round.
    fn acknowledge_if_due(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        let (Some(acks), Some(sender)) = (&self.acks, self.senders.get(&to)) else { return };
        let upto = sender.ack_tracker.ackable(sender.window.delivered(), acks.ahead(cx));
        if sender.ack_tracker.is_due(upto, &acks.capacity) && !acks.is_suspended(cx.now) {
            self.acknowledge(to, upto, cx);
        } else if sender.ack_tracker.is_ack_pending(upto) {
            self.schedule.tick_later(cx);
        }
    }

    fn acknowledge(&mut self, to: Uuid, upto: i64, cx: &mut Cx<'_>) {
        let (Some(acks), Some(sender)) = (&mut self.acks, self.senders.get_mut(&to)) else {
            return;
        };
        sender.ack_tracker.record_ack(upto);
        acks.sent += 1;
        let header = Header::NakAck(NakAckHeader::Ack(upto));
        let ack = wire::Message::unicast(to, Body::Empty).with_flags(Flags::OOB);
        cx.send_urgent(ack.with_header(self.settings.id, header));
    }

    /// Sends all pending acknowledgements. Called once per round (`xmit_interval`).
    pub(super) fn acknowledge_all(&mut self, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        if acks.is_suspended(cx.now) {
            return self.schedule.tick_later(cx);
        }
        if acks.suspensions.expire(cx.now) {
            self.purge_send_window(cx);
        }
        let Some(acks) = &self.acks else { return };
        let ahead = acks.ahead(cx);
        let pending = self.senders.iter().filter_map(|(m, s)| {
            let upto = s.ack_tracker.ackable(s.window.delivered(), ahead);
            s.ack_tracker.is_ack_pending(upto).then_some((*m, upto))
        });
        for (to, upto) in pending.collect::<Vec<_>>() {
            self.acknowledge(to, upto, cx);
        }
    }

    /// Handles an acknowledgement from `from` up to `upto`. Only members of the view count.
    pub(super) fn acknowledged(&mut self, from: Uuid, upto: i64, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        acks.received += 1;
        if upto > self.send_state.window.received() {
            return cx.drop_from_peer(DropReason::Malformed, Some(from));
        }
        match acks.table.get_mut(&from) {
            None => cx.drop_from_peer(DropReason::NotAMember, Some(from)),
            Some(known) if upto > known.seqno() => {
                *known = Position::Acknowledged(upto);
                self.purge_send_window(cx);
            }
            Some(_) => {}
        }
    }

    /// Purges the messages that all members have acknowledged, and sends the queued messages that
    /// now fit.
    pub(super) fn purge_send_window(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        loop {
            let Some(acks) = &mut self.acks else { return };
            let window = &mut self.send_state.window;
            let own = acks.loopback_tracker.ackable(window.delivered(), acks.ahead(cx));
            acks.loopback_tracker.record_ack(own);
            let least = acks.table.values().map(Position::seqno).fold(own, i64::min);
            let moved = if acks.is_suspended(cx.now) { None } else { window.purge(least) };
            if let Some(upto) = moved {
                cx.trace(|| Trace::Purged { of: local, upto });
                self.resent.forget_upto(upto);
                for id in self.syncs.take_acknowledged(upto) {
                    cx.raise(Dir::Up, AckEvent::SyncCovered { id, by: None });
                }
            }
            let (messages, bytes) = acks.capacity.free(window, acks.counts_bytes);
            let fits = |m: &Message| messages > 0 && m.length() as u64 <= bytes;
            let Some(msg) = acks.backlog.release(None, fits, cx) else { return };
            self.send_released(msg, cx);
        }
    }

    /// Updates the set of members that must acknowledge to those of view `v`.
    pub(super) fn expect_acks(&mut self, v: &View, cx: &mut Cx<'_>) {
        let local = cx.local();
        let Some(acks) = &mut self.acks else { return };
        let low = self.send_state.window.low();
        acks.table.retain(|m, _| v.contains(*m));
        for m in v.members.iter().filter(|m| **m != local) {
            acks.table.entry(*m).or_insert(Position::Joined(low));
        }
        acks.counts_bytes = v.members.iter().all(|m| capabilities::is_rgroups(*m));
        if !acks.all_others_have(self.send_state.window.received()) {
            self.announce_again(cx);
        }
        self.purge_send_window(cx);
    }

    /// Handles the events from above that affect acknowledgements.
    pub(super) fn handle_ack_event(&mut self, ev: &Event, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        match ev {
            Event::Stability(StabilityEvent::SuspendStable(reason, time)) => {
                acks.suspensions.begin(*reason, cx.now + *time);
                // A suspension that is never resumed ends by timeout. Arm the periodic timer, which
                // checks for that.
                self.schedule.tick_later(cx);
            }
            Event::Stability(StabilityEvent::ResumeStable(reason)) => {
                let was_last = acks.suspensions.end(*reason, cx.now);
                if was_last {
                    self.acknowledge_due(cx);
                }
            }
            Event::Flow(FlowEvent::CallsPending) => self.acknowledge_due(cx),
            Event::Flow(FlowEvent::Withdraw { op, cause }) => {
                let by = acks.blockers(&self.send_state.window, cx.local());
                acks.backlog.withdraw(*op, *cause, |_| by.clone(), cx);
                self.purge_send_window(cx);
            }
            _ => {}
        }
    }

    /// Sends the acknowledgements that have become due, and purges the send window.
    fn acknowledge_due(&mut self, cx: &mut Cx<'_>) {
        for m in self.senders.keys().copied().collect::<Vec<_>>() {
            self.acknowledge_if_due(m, cx);
        }
        self.purge_send_window(cx);
    }

    /// Notifies the application of multicasts that have been blocked for too long.
    pub(super) fn report(&mut self, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        let by = acks.blockers(&self.send_state.window, cx.local());
        acks.backlog.report(|_| by.clone(), cx);
    }

    /// Returns the capacity for a multicast of `length` bytes, or `None` with NAKACK2.
    pub(super) fn send_capacity(&self, length: u64, local: Uuid) -> Option<SendCapacity> {
        let acks = self.acks.as_ref()?;
        let window = &self.send_state.window;
        let by = || acks.blockers(window, local);
        Some(acks.backlog.send_capacity(
            None,
            acks.capacity.free(window, acks.counts_bytes),
            length,
            by,
        ))
    }
}
