//! UNICAST4 backpressure. Receivers acknowledge the messages they have consumed, and a sender
//! blocks when its [window] is full.
//!
//! Messages that a member sends to itself have no window. They are limited by the number and size
//! of those not yet consumed.
//!
//! While a local operation waits, the application may consume nothing. The limits are then relaxed
//! by one window, to avoid deadlock.
//!
//! [window]: crate::protocols::reliable::window

use super::super::ack_tracker::{AckTracker, Capacity, in_window};
use super::super::backlog::Backlog;
use super::{ReceiveConnection, ReliableUnicast};
use crate::stack::query::{Outstanding, SendCapacity};
use crate::types::capabilities;
use crate::{
    Batch, Consumed, Cx, Duration, Event, Flow, FlowEvent, Group, Message, MessageRun, Pool, Query,
    SendRefusal, Uuid, View,
};
use alloc::vec::Vec;

/// The backpressure state shared by all connections of a member.
#[derive(Debug)]
pub(super) struct Backpressure {
    capacity: Capacity,
    /// The messages that wait for window capacity.
    pub(super) backlog: Backlog,
    /// The consumption of the messages that this member sends to itself.
    loopback_tracker: AckTracker,
    /// Whether this layer tracks consumption, because there is no flow control layer above.
    counts_consumption: bool,
    /// The last epoch assigned. Epochs identify receive windows in consumption receipts.
    last_epoch: u32,
}

impl Backpressure {
    pub(super) fn new(capacity: Capacity) -> Self {
        Self {
            capacity,
            backlog: Backlog::new(Pool::Unicast),
            loopback_tracker: AckTracker::new(0, 0),
            counts_consumption: true,
            last_epoch: 0,
        }
    }

    pub(super) fn start(&mut self, cx: &Cx<'_>) {
        self.counts_consumption =
            cx.ask_above(|reply| Query::Credits(Pool::Unicast, reply)).is_none();
    }

    /// Returns the flow control pool that messages from `src` are charged to. Returns `None` if a
    /// flow control layer above tracks consumption, or if `src` is not a member. A layer above
    /// holds messages from non-members back from the application, and limits them separately.
    fn pool(&self, src: Uuid, cx: &Cx<'_>) -> Option<Pool> {
        (self.counts_consumption && cx.is_member(src)).then_some(Pool::Unicast)
    }

    fn next_epoch(&mut self) -> u32 {
        self.last_epoch = self.last_epoch.wrapping_add(1);
        self.last_epoch
    }

    /// Returns the messages to `peer` that wait for window capacity.
    pub(super) fn queued(&self, peer: Uuid) -> impl Iterator<Item = &Message> {
        self.backlog.queued(Some(peer))
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("unconsumed_own_messages", self.loopback_tracker.unconsumed());
        self.backlog.inspect(out);
    }
}

/// Interval at which one unconsumed message of a blocked JGroups sender is acknowledged, so that
/// the sender does not time out and remove the connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the members that can block messages to `peer`, which is only `peer` itself.
fn blockers(peer: Option<Uuid>) -> Vec<Uuid> {
    peer.into_iter().collect()
}

impl ReliableUnicast {
    /// Returns how many messages and bytes may be sent to `peer` without a further acknowledgement.
    fn free(&self, backpressure: &Backpressure, peer: Uuid, group: &Group) -> (u64, u64) {
        if peer == group.local {
            return backpressure.loopback_tracker.free(&backpressure.capacity, group.calls_pending);
        }
        match self.sends.get(&peer) {
            Some(conn) => backpressure.capacity.free(&conn.window, capabilities::is_rgroups(peer)),
            None => (u64::from(backpressure.capacity.messages), u64::MAX),
        }
    }

    /// Passes `msg` if it may get a sequence number now, and otherwise queues or refuses it.
    /// Messages to non-members, which only GMS sends, are not limited.
    pub(super) fn admit(&mut self, peer: Uuid, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let Some(backpressure) = &self.backpressure else { return Flow::Pass };
        let unacknowledged = self.sends.get(&peer).map_or(0, |c| in_window(&c.window));
        if !cx.is_member(peer) || backpressure.capacity.exempts(msg, unacknowledged) {
            return Flow::Pass;
        }
        let (messages, bytes) = self.free(backpressure, peer, cx.group());
        let fits = messages > 0 && msg.length() as u64 <= bytes;
        let Some(backpressure) = &mut self.backpressure else { return Flow::Pass };
        backpressure.backlog.offer(Some(peer), msg, fits, || blockers(Some(peer)), cx)
    }

    /// Sends the queued messages to `peer` that fit into its window.
    pub(super) fn send_queued(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        // Messages that this member sends to itself count against the limit only when they loop
        // back. `looping` holds the number and bytes of those sent by this loop, so that it does
        // not exceed the limit in the meantime.
        let mut looping = (0, 0);
        loop {
            let Some(backpressure) = &self.backpressure else { return };
            let (messages, bytes) = self.free(backpressure, peer, cx.group());
            let fits = |m: &Message| {
                messages > looping.0 && m.length() as u64 <= bytes.saturating_sub(looping.1)
            };
            let Some(backpressure) = &mut self.backpressure else { return };
            let Some(mut msg) = backpressure.backlog.release(Some(peer), fits, cx) else { return };
            if peer == cx.local() {
                looping.0 += 1;
                looping.1 += msg.length() as u64;
            } else {
                self.assign_seqno(peer, &mut msg, cx);
            }
            cx.send_down(msg);
        }
    }

    /// Returns whether `peer` is a JGroups member that may time out waiting for the local
    /// application. JGroups removes a connection that has been blocked for 20 s, and loses the
    /// blocked message.
    pub(super) fn may_time_out(&self, peer: Uuid) -> bool {
        let waits = |c: &ReceiveConnection| c.ack_tracker.unconsumed() > 0;
        self.backpressure.is_some()
            && !capabilities::is_rgroups(peer)
            && self.receives.get(&peer).is_some_and(waits)
    }

    /// Periodically acknowledges one unconsumed message to each JGroups sender that might
    /// otherwise time out.
    pub(super) fn keep_senders_alive(&mut self, cx: &mut Cx<'_>) {
        let Some(backpressure) = &self.backpressure else { return };
        for (peer, conn) in &mut self.receives {
            if capabilities::is_rgroups(*peer) || conn.ack_tracker.unconsumed() == 0 {
                continue;
            }
            if cx.now.since(conn.ack_advanced_at) >= KEEP_ALIVE_INTERVAL {
                conn.ack_tracker.grant_one(&backpressure.capacity);
                conn.ack_advanced_at = cx.now;
            }
            self.schedule.tick_later(cx);
        }
    }

    /// Creates the acknowledgement state for a new connection.
    pub(super) fn new_ack_tracker(&mut self, delivered: i64) -> AckTracker {
        AckTracker::new(self.backpressure.as_mut().map_or(0, Backpressure::next_epoch), delivered)
    }

    /// Counts batches from `peer` that are about to be delivered.
    pub(super) fn count<const N: usize>(
        &mut self,
        peer: Uuid,
        batches: [&mut Batch; N],
        cx: &Cx<'_>,
    ) {
        let Some(backpressure) = &self.backpressure else { return };
        let Some(conn) = self.receives.get_mut(&peer) else { return };
        for b in batches {
            conn.ack_tracker.pass_up(b, backpressure.pool(peer, cx));
        }
    }

    /// Returns whether all messages of `run` may get sequence numbers now.
    pub(super) fn has_capacity_for(&self, peer: Uuid, run: &MessageRun, cx: &Cx<'_>) -> bool {
        self.backpressure.as_ref().is_none_or(|backpressure| {
            let (messages, bytes) = self.free(backpressure, peer, cx.group());
            run.len() as u64 <= messages
                && run.cost(0) <= bytes.min(backpressure.capacity.bytes)
                && backpressure.backlog.is_empty(Some(peer))
        })
    }

    /// Counts a run that is about to be delivered.
    pub(super) fn count_run(&mut self, run: &mut MessageRun, cx: &Cx<'_>) {
        if let Some((backpressure, conn)) =
            self.backpressure.as_ref().zip(self.receives.get_mut(&run.src))
        {
            conn.ack_tracker.pass_run_up(run, backpressure.pool(run.src, cx));
        }
    }

    /// Counts a loopback batch that is about to be delivered.
    pub(super) fn count_loopback(&mut self, batch: &mut Batch, cx: &Cx<'_>) {
        if let Some(backpressure) = &mut self.backpressure {
            let pool = backpressure.pool(batch.src, cx);
            backpressure.loopback_tracker.pass_up(batch, pool);
        }
    }

    /// Records that the application consumed messages.
    pub(super) fn consumed(&mut self, receipts: &Consumed, cx: &mut Cx<'_>) {
        if receipts.pool != Pool::Unicast {
            return;
        }
        let Some(backpressure) = &mut self.backpressure else { return };
        if receipts.from == cx.local() {
            backpressure.loopback_tracker.consumed(receipts);
            self.send_queued(receipts.from, cx);
        } else if let Some(conn) = self.receives.get_mut(&receipts.from) {
            conn.ack_tracker.consumed(receipts);
            self.acknowledge_if_due(receipts.from, cx);
        }
    }

    /// Handles a new view. Refuses the queued messages to members that left, and stops counting
    /// their unconsumed messages, because not all of those will reach the application.
    #[cold]
    pub(super) fn update_backpressure(&mut self, v: &View, cx: &mut Cx<'_>) {
        let Some(backpressure) = &mut self.backpressure else { return };
        let gone =
            |dest: Option<Uuid>| dest.filter(|d| !v.contains(*d)).map(SendRefusal::NotMember);
        backpressure.backlog.refuse(gone, cx);
        for (_, conn) in self.receives.iter_mut().filter(|(m, _)| !v.contains(**m)) {
            if conn.ack_tracker.unconsumed() > 0 {
                conn.ack_tracker.renew(backpressure.next_epoch());
                self.schedule.tick_later(cx);
            }
        }
    }

    /// Handles the events from above that affect backpressure.
    pub(super) fn handle_flow_event(&mut self, ev: &Event, cx: &mut Cx<'_>) {
        let Some(backpressure) = &mut self.backpressure else { return };
        match ev {
            Event::Flow(FlowEvent::CallsPending) => {
                for m in self.receives.keys().copied().collect::<Vec<_>>() {
                    self.acknowledge_if_due(m, cx);
                }
                self.send_queued(cx.local(), cx);
            }
            Event::Flow(FlowEvent::Withdraw { op, cause }) => {
                backpressure.backlog.withdraw(*op, *cause, blockers, cx);
                // The next queued message may be small enough to fit.
                for m in cx.group().members().to_vec() {
                    self.send_queued(m, cx);
                }
            }
            _ => {}
        }
    }

    /// Refuses all queued messages, because the channel is closing.
    pub(super) fn refuse_all(&mut self, cx: &mut Cx<'_>) {
        if let Some(backpressure) = &mut self.backpressure {
            backpressure.backlog.refuse(|_| Some(SendRefusal::Closed), cx);
        }
    }

    /// Notifies the application of unicasts that have been blocked for too long.
    pub(super) fn report(&mut self, cx: &mut Cx<'_>) {
        if let Some(backpressure) = &mut self.backpressure {
            backpressure.backlog.report(blockers, cx);
        }
    }

    /// Returns the capacity for a message of `length` bytes to `peer`, or `None` with UNICAST3.
    pub(super) fn send_capacity(
        &self,
        peer: Uuid,
        length: u64,
        group: &Group,
    ) -> Option<SendCapacity> {
        let backpressure = self.backpressure.as_ref()?;
        let free = self.free(backpressure, peer, group);
        Some(backpressure.backlog.send_capacity(Some(peer), free, length, || blockers(Some(peer))))
    }

    /// Summarizes the accepted messages that wait for window capacity.
    pub(super) fn unsent(&self) -> Option<Outstanding> {
        self.backpressure.as_ref()?.backlog.unsent(blockers)
    }
}
