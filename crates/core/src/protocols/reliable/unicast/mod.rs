//! Reliable unicast (JGroups `UNICAST3` and `UNICAST4`).
//!
//! Each direction between two members is a separate connection, with an id chosen by the sender.
//! Its messages are numbered from 1, acknowledged cumulatively, and retransmitted on request.
//!
//! If the first message of a connection is missing, later ones are buffered while it is requested.
//! Messages that a member sends to itself get no sequence number, because they never leave the
//! process. Connections work before any view is installed, because the join request needs one. A
//! connection closes when it is idle, or some time after its peer has left. Unacknowledged messages
//! to a non-member are abandoned after `max_retransmit_time`.
//!
//! UNICAST3 acknowledges messages on arrival and never blocks the sender. UNICAST4 acknowledges
//! them on consumption and blocks the sender when its window is full ([`capacity`]).

mod capacity;
mod config;
mod early_messages;
mod receive;
mod send;

pub use config::{Unicast3Config, Unicast4Config, UnicastSettings};

use super::backlog::REPORT;
use super::payload_arena::PayloadArena;
use super::retransmit;
use super::retransmit::{EARLY, RequestSchedule, RetransmitBudget, TICK};
use crate::stack::query::{StreamPosition, WindowKind};
use crate::wire::header::UnicastHeader;
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{
    AckEvent, Batch, Consumed, Cx, Dir, Duration, Event, Facility, Flow, FrequentEvents, Group,
    Interests, Mark, MembershipEvent, Message, MessageRun, Protocol, Query, Replied, RunFlow, Spec,
    Time, TimerKey, Traffic, Uuid, VecMap, View, ViewChange, wire,
};
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use capacity::Backpressure;
use early_messages::EarlyMessages;
use receive::ReceiveConnection;
use send::{AbandonedConnection, SendConnection};

/// Timer for removing expired connections and early messages.
const REAP: TimerKey = TimerKey(3);
/// Timer for probing idle connections whose last message is unacknowledged.
const PROBE: TimerKey = TimerKey(5);

/// The reliable unicast layer (JGroups `UNICAST3` or `UNICAST4`).
#[derive(Debug, Default)]
pub struct ReliableUnicast {
    settings: UnicastSettings,
    /// The window limits and backlog (UNICAST4 only).
    backpressure: Option<Backpressure>,
    /// The outgoing connections, by peer.
    sends: VecMap<Uuid, SendConnection>,
    /// The last outgoing connection to each peer that was dropped with unacknowledged messages.
    abandoned: VecMap<Uuid, AbandonedConnection>,
    /// The incoming connections, by peer.
    receives: VecMap<Uuid, ReceiveConnection>,
    /// The incoming connections that have expired most recently, oldest first. They hold no messages.
    expired: VecDeque<(Uuid, ReceiveConnection)>,
    /// Messages that arrived before the first message of their connection.
    early_messages: EarlyMessages,
    view: Option<Arc<View>>,
    /// The id of the next outgoing connection. It is kept when the layer restarts, so that a new
    /// incarnation does not reuse the id of an old connection.
    next_conn_id: i16,
    /// The last timestamp (a counter) sent in an ACK or SEND_FIRST_SEQNO. It is kept when the layer
    /// restarts, because peers ignore acknowledgements with an older timestamp than the last one.
    last_timestamp: i32,
    /// The timers for retransmission requests and acknowledgements.
    schedule: RequestSchedule,
    /// Limits the retransmissions per turn.
    budget: RetransmitBudget,
    /// Holds copies of small payloads, so that they do not keep packet buffers alive.
    arena: PayloadArena,
    /// Whether [`REAP`] is armed.
    reaping: bool,
    requests: retransmit::Counters,
    counters: Counters,
}

/// The state of a connection, which follows its peer's membership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ConnectionState {
    /// The peer is not known to have left.
    #[default]
    Open,
    /// The peer has left the view. Traffic reopens the connection.
    Closing {
        /// When the peer left.
        since: Time,
    },
}

impl ConnectionState {
    /// How long missing messages are still requested from a member that has left.
    const GRACE: Duration = Duration::from_secs(3);

    /// Returns whether the peer has left and the grace period has expired.
    fn is_grace_expired(self, now: Time) -> bool {
        matches!(self, Self::Closing { since } if now.since(since) >= Self::GRACE)
    }
}

impl UnicastSettings {
    /// Returns whether a connection in this state, last used at `used_at`, has expired.
    fn is_expired(&self, state: ConnectionState, used_at: Time, idle: Duration, now: Time) -> bool {
        let has_left = matches!(state, ConnectionState::Closing { since }
            if now.since(since) >= self.conn_close_timeout);
        has_left || (!idle.is_zero() && now.since(used_at) >= idle)
    }
}

#[derive(Debug, Default)]
struct Counters {
    sent: u64,
    received: u64,
    acks_sent: u64,
    acks_received: u64,
    /// Number of SEND_FIRST_SEQNO requests sent.
    first_seqno_requests: u64,
    /// Number of unacknowledged messages that were abandoned.
    abandoned_messages: u64,
}

impl ReliableUnicast {
    /// Creates the layer from a [`Unicast3Config`] or a [`Unicast4Config`].
    #[must_use]
    pub fn new(config: impl Into<UnicastSettings>) -> Self {
        let settings = config.into();
        let s = &settings;
        Self {
            schedule: RequestSchedule::new(s.xmit_interval, s.gap_delay, s.max_xmit_req_size),
            backpressure: s.capacity.map(Backpressure::new),
            settings,
            ..Self::default()
        }
    }

    fn reset(&mut self, cx: &mut Cx<'_>) {
        self.schedule.reset(cx);
        cx.disarm(REAP);
        cx.disarm(PROBE);
        let (next_conn_id, last_timestamp) = (self.next_conn_id, self.last_timestamp);
        cx.disarm(REPORT);
        *self = Self { next_conn_id, last_timestamp, ..Self::new(self.settings) };
    }

    /// Returns the next timestamp for an ACK or SEND_FIRST_SEQNO. Skips 0, which means none.
    fn next_timestamp(&mut self) -> i32 {
        self.last_timestamp = self.last_timestamp.wrapping_add(1);
        if self.last_timestamp == 0 {
            self.last_timestamp = 1;
        }
        self.last_timestamp
    }

    /// Runs the periodic retransmissions, acknowledgements and requests (every `xmit_interval`).
    fn tick(&mut self, cx: &mut Cx<'_>) {
        self.schedule.tick_fired();
        self.resend_unacknowledged(cx);
        self.keep_senders_alive(cx);
        self.acknowledge_all(cx);
        self.request_missing(cx, false);
    }

    /// Arms [`REAP`], unless it is already armed.
    fn reap_later(&mut self, cx: &mut Cx<'_>) {
        if !self.reaping {
            self.reaping = true;
            let longest = self.settings.conn_close_timeout.max(self.settings.conn_expiry_timeout);
            let timeout = longest.min(self.settings.max_retransmit_time);
            cx.arm(REAP, cx.now + (timeout / 8).max(Duration::from_secs(1)));
        }
    }

    /// Removes expired connections and early messages.
    fn reap(&mut self, cx: &mut Cx<'_>) {
        self.reaping = false;
        self.reap_sends(cx);
        self.reap_receives(cx.now);
        let had_early_messages = !self.early_messages.is_empty();
        self.early_messages.expire(cx.now, self.settings.max_retransmit_time);
        cx.mark_if(Mark::EarlyUnicastsExpired, || {
            had_early_messages && self.early_messages.is_empty()
        });
        if !self.sends.is_empty() || !self.receives.is_empty() || !self.early_messages.is_empty() {
            self.reap_later(cx);
        }
    }

    /// Updates the connection states for a new view.
    fn install(&mut self, v: &ViewChange, now: Time) {
        self.limit_idle_sends(v, now);
        let left =
            |m: &Uuid| !v.contains(*m) && self.view.as_ref().is_some_and(|old| old.contains(*m));
        // Unacknowledged messages to a member are dropped when it leaves, so that they are not
        // retransmitted if a merge brings it back. Later messages to it open a new connection. This
        // may drop the response to its LEAVE_REQ, which is safe because a leaving member repeats
        // that request.
        self.sends.retain(|m, conn| {
            let over = left(m) && conn.is_busy();
            if over {
                self.counters.abandoned_messages += conn.window.messages();
                self.abandoned.insert(*m, conn.abandon());
            }
            !over
        });
        for (m, conn) in &mut self.receives {
            // The messages of a non-member wait in GMS, and follow the view that it returns with.
            let was_member = self.view.as_ref().is_some_and(|old| old.contains(*m));
            if was_member && !v.keeps(*m) {
                conn.separated_after = Some(conn.window.delivered());
            }
        }
        let states = self.sends.iter_mut().map(|(m, c)| (m, &mut c.state));
        let states = states.chain(self.receives.iter_mut().map(|(m, c)| (m, &mut c.state)));
        for (m, state) in states {
            if v.contains(*m) {
                *state = ConnectionState::Open;
            } else if left(m) {
                *state = ConnectionState::Closing { since: now };
            }
        }
        self.view = Some(Arc::clone(v));
    }

    fn control(&self, to: Uuid, flags: Flags, header: UnicastHeader) -> wire::Message {
        let m = wire::Message::unicast(to, Body::Empty).with_flags(flags);
        m.with_header(self.settings.id, Header::Unicast(header))
    }
}

/// Returns the unicast header of protocol `id`, if `m` has one.
fn header(m: &Message, id: ProtId) -> Option<UnicastHeader> {
    match m.headers.get(id)? {
        Header::Unicast(h) => Some(*h),
        _ => None,
    }
}

impl Protocol for ReliableUnicast {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Unicast,
                // Messages that this member sends to itself have no header, but must be counted
                // too.
                up: if self.backpressure.is_some() { Traffic::Unicast } else { Traffic::None },
                up_with: Some(ProtId::UNICAST3),
                // UNICAST4 treats control messages differently from those of other runs.
                fragment_runs: self.backpressure.is_none(),
                events: true,
                frequent_events: FrequentEvents::CALLS_PENDING,
                consumed: self.backpressure.is_some(),
                ..Interests::default()
            },
            provides: &[Facility::ReliableUnicast],
            needs_below: &[Facility::Transport],
            ..Spec::jgroups(self.settings.id)
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.reset(cx);
        if let Some(backpressure) = &mut self.backpressure {
            backpressure.start(cx);
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.refuse_all(cx);
        // Acknowledge everything received, or peers would keep retransmitting it (JGRP-1755). The
        // application will not consume it any more.
        self.receives.values_mut().for_each(|c| c.ack_tracker.renew(0));
        self.acknowledge_all(cx);
        self.reset(cx);
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let peer = msg.dest.as_ref().and_then(wire::Address::uuid);
        let Some(peer) = peer.filter(|_| !msg.has(Flags::NO_RELIABILITY)) else {
            return Flow::Pass;
        };
        if self.admit(peer, msg, cx) == Flow::Stop {
            return Flow::Stop;
        }
        if peer != cx.local() {
            self.assign_seqno(peer, msg, cx);
        }
        Flow::Pass
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.assign_run_seqnos(run, cx)
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.receive_run(run, cx)
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if batch.multicast {
            return;
        }
        if batch.src == cx.local() {
            self.count_loopback(batch, cx);
        } else {
            self.receive(batch, cx);
        }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::View(v))) => {
                self.install(v, cx.now);
                self.update_backpressure(v, cx);
                self.resend_partly_sent(v, cx);
            }
            (Dir::Down, Event::Membership(MembershipEvent::UnicastsRefused(peer))) => {
                if let Some(connection) = self.receives.get_mut(peer) {
                    connection.refused_up_to = Some(connection.window.received());
                }
            }
            (Dir::Down, Event::Membership(MembershipEvent::LeftVoluntarily(peer))) => {
                if let Some(connection) = self.receives.get_mut(peer) {
                    connection.has_left_voluntarily = true;
                }
            }
            (Dir::Down, Event::Ack(AckEvent::Confirm(Some(peer)))) => {
                self.request_leave_confirmation(*peer, cx)
            }
            (Dir::Down, other) => self.handle_flow_event(other, cx),
            (Dir::Up, _) => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            EARLY => {
                self.schedule.early_fired();
                self.request_missing(cx, true);
            }
            TICK => self.tick(cx),
            PROBE => self.probe_idle_connections(cx),
            REPORT => self.report(cx),
            _ => self.reap(cx),
        }
    }

    fn on_consumed(&mut self, receipts: &Consumed, cx: &mut Cx<'_>) {
        self.consumed(receipts, cx);
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        match query {
            Query::SendCapacity { dest: Some(peer), bytes, reply, .. } => {
                reply.send(self.send_capacity(*peer, *bytes as u64, group)?)
            }
            Query::DeliveredUpTo { of, multicast: false, reply } => {
                self.receives.get(of).and_then(|c| reply.send(c.window.delivered()))
            }
            Query::HasAcknowledged(peer, reply) => {
                reply.send(self.sends.get(peer)?.window.low() != 0)
            }
            Query::InterruptedAfter(StreamPosition::Unicast { of, conn_id }, reply) => {
                reply.send(self.receives.get(of)?.conn_id != *conn_id)
            }
            Query::RefusedUpTo(peer, reply) => reply.send(self.receives.get(peer)?.refused_up_to?),
            Query::Unsent(reply) => reply.send(self.unsent()?),
            Query::Queued(filter, reply) => {
                filter.answer(reply, self.backpressure.as_ref()?.queued(filter.dest?))
            }
            Query::Unconfirmed(reply) => reply.send(self.unconfirmed(group)?),
            Query::UnicastSendWindow(peer, reply) => {
                reply.send(self.sends.get(peer)?.window.gauge(*peer, WindowKind::UnicastSend))
            }
            Query::Windows(reply) => {
                let sends = self.sends.iter();
                let sends = sends.map(|(m, c)| c.window.gauge(*m, WindowKind::UnicastSend));
                let receives = self.receives.iter();
                let receives =
                    receives.map(|(m, c)| c.window.gauge(*m, WindowKind::UnicastReceive));
                reply.send(sends.chain(receives).collect::<Vec<_>>())
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("num_msgs_sent", c.sent);
        out("num_msgs_received", c.received);
        out("num_acks_sent", c.acks_sent);
        out("num_acks_received", c.acks_received);
        self.requests.inspect("num_xmits", out);
        out("send_first_seqno_sent", c.first_seqno_requests);
        out("given_up", c.abandoned_messages);
        out("num_send_connections", self.sends.len() as u64);
        out("num_receive_connections", self.receives.len() as u64);
        out("num_unacked_messages", self.sends.values().map(|s| s.window.messages()).sum());
        out("unacked_bytes", self.sends.values().map(|s| s.window.bytes()).sum());
        out(
            "missing_messages",
            self.receives.values().map(ReceiveConnection::missing_messages).sum(),
        );
        out("undelivered_bytes", self.receives.values().map(|r| r.window.bytes()).sum());
        if let Some(backpressure) = &self.backpressure {
            backpressure.inspect(out);
            out(
                "unconsumed_messages",
                self.receives.values().map(|r| r.ack_tracker.unconsumed()).sum(),
            );
        }
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.view(self.view.as_deref());
        self.schedule.check_invariants(check);
        self.early_messages.check_invariants(check);
        check.timer(self.reaping, REAP, "closing connections");
        if let Some(backpressure) = &self.backpressure {
            backpressure.backlog.check_invariants(check);
        }
        for connection in self.sends.values() {
            connection.window.check_invariants(check);
            connection.partly_sent.check_invariants(check);
            check.timer(
                connection.window.messages() > 0
                    && matches!(connection.state, ConnectionState::Open),
                TICK,
                "unacknowledged unicasts",
            );
        }
        for connection in self.receives.values() {
            connection.check_invariants(check);
        }
        if check.is_at_rest() {
            let group = check.group();
            let has_non_member =
                self.sends.keys().chain(self.receives.keys()).any(|peer| !group.is_member(*peer));
            check.timer(has_non_member, REAP, "connections of non-members");
        }
    }
}

#[cfg(test)]
mod tests;
