//! The sending half of a connection: retains messages until they are acknowledged, and retransmits
//! them on request.
//!
//! If the acknowledgement of the last message is overdue, an rgroups member is probed, so that it
//! can detect its gaps. Any other peer is sent that message again. JGroups instead waits for a round
//! without progress, and one more round if there was progress.

use super::super::ack_tracker::is_control;
use super::super::partly_sent::PartlySentMessages;
use super::super::retransmit::{MAX_RESENT, MAX_RESENT_BYTES};
use super::super::syncs::SentSyncMessages;
use super::super::window::Window;
use super::{ConnectionState, PROBE, ReliableUnicast};
use crate::stack::query::Outstanding;
use crate::types::capabilities;
use crate::types::message::is_membership_message;
use crate::wire::header::UnicastHeader;
use crate::wire::{Body, Extension, Flags, Header, Hints, ProtId, SeqnoList};
use crate::{
    AckEvent, Cx, Dir, DropReason, Duration, Group, Mark, Message, MessageRun, RunFlow, Time,
    Trace, Uuid, ViewChange, wire,
};
use alloc::vec::Vec;

/// The delays after the last message at which the receiver is probed, unless it has acknowledged
/// that message. Without probes, a lost credit, request or response would be retransmitted only
/// after one and a half rounds.
const PROBES: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(40), Duration::from_millis(160)];
/// After this many probes that have found no loss, a connection skips one more entry of [`PROBES`],
/// up to the last. Otherwise every message of a slow stream would cost a probe and its response.
const NEEDLESS_PROBES_PER_SKIP: usize = 4;
/// The time after a loss for which a connection skips no probe.
const LOSS_MEMORY: Duration = Duration::from_secs(60);
/// The number of connections to non-members above which idle ones are removed early.
const MAX_IDLE_CONNECTIONS: usize = 128;

/// The send state for one peer.
#[derive(Debug, Default)]
pub(super) struct SendConnection {
    pub(super) window: Window,
    pub(super) state: ConnectionState,
    pub(super) conn_id: i16,
    /// Unacknowledged synchronous sends. Tracked only for JGroups peers: they may not run RSVP, so
    /// this layer's acknowledgement is reported to RSVP as the confirmation of receipt.
    syncs: SentSyncMessages,
    /// The sent fragments of messages that are not completely sent, for resending after a merge.
    pub(super) partly_sent: PartlySentMessages,
    /// The newest timestamp received, or 0 if there is none.
    timestamp: i32,
    /// When the oldest unacknowledged message became the oldest.
    oldest_unacked_since: Time,
    /// When the last message was sent.
    used_at: Time,
    /// The acknowledged sequence number in the previous round.
    acked_last_round: i64,
    /// The remaining entries of [`PROBES`]. A probe requests an acknowledgement without
    /// retransmitting a message.
    probes: &'static [Duration],
    /// Whether no acknowledgement has arrived since the last of those probes.
    is_probing: bool,
    /// The probes that were answered while no loss was remembered.
    needless_probes: usize,
    /// Until this time, the last loss is remembered.
    lossy_until: Time,
    /// If this member is leaving, the sequence number that the peer must acknowledge first.
    awaited: Option<i64>,
    /// The seqno of the last message whose loss the peer's application must learn of, or 0.
    last_application_seqno: i64,
}

/// An outgoing connection that was dropped with unacknowledged messages.
#[derive(Debug)]
pub(super) struct AbandonedConnection {
    conn_id: i16,
    /// The seqno of its last application message, if that may be lost and the peer has not been told yet.
    unreported: Option<i64>,
}

impl SendConnection {
    /// Records that a message is about to be sent.
    fn note_send(&mut self, now: Time) {
        if !self.has_unacknowledged() {
            self.oldest_unacked_since = now;
        }
        self.used_at = now;
        self.state = ConnectionState::Open;
    }

    /// Sends a probe, which follows the last message of a burst because the receiver cannot
    /// detect the loss of that message. An overdue acknowledgement also causes a probe: a slow link
    /// or application may have delayed it, and a retransmission would add to the backlog.
    fn probe(&self, peer: Uuid, cx: &mut Cx<'_>) {
        let (conn_id, highest) = (self.conn_id, self.window.received());
        let mut m = wire::Message::of_extension(peer, Extension::UnicastProbe { conn_id, highest });
        // A probe that overtook the messages would make them appear lost.
        m.flags.remove(Flags::OOB);
        cx.send_down(Message { priority: crate::Priority::Data, ..m.into() });
    }

    /// Restarts the tail loss probes.
    fn schedule_probes(&mut self, cx: &mut Cx<'_>) {
        let skipped = (self.needless_probes / NEEDLESS_PROBES_PER_SKIP).min(PROBES.len() - 1);
        self.probes = &PROBES[skipped..];
        cx.arm_by(PROBE, cx.now + PROBES[skipped]);
    }

    /// Records that the peer has requested a retransmission.
    fn note_loss(&mut self, now: Time) {
        self.needless_probes = 0;
        self.lossy_until = now + LOSS_MEMORY;
    }

    fn new(conn_id: i16, now: Time) -> Self {
        Self {
            window: Window::for_sending(),
            conn_id,
            oldest_unacked_since: now,
            used_at: now,
            ..Self::default()
        }
    }

    pub(super) fn has_unacknowledged(&self) -> bool {
        self.window.low() != self.window.received()
    }

    /// Returns whether a message is unacknowledged or only partly sent. A fragmented message never
    /// continues on another connection, so a new connection signals to the receiver that it was
    /// abandoned.
    pub(super) fn is_busy(&self) -> bool {
        self.has_unacknowledged() || !self.partly_sent.is_empty()
    }

    /// Returns what is remembered of this connection once it is dropped.
    pub(super) fn abandon(&self) -> AbandonedConnection {
        // The rest of a partly sent message would have had the next seqno.
        let next = self.window.received().wrapping_add(1);
        let last = if self.partly_sent.is_empty() { self.last_application_seqno } else { next };
        let unreported = Some(last).filter(|last| *last > self.window.low());
        AbandonedConnection { conn_id: self.conn_id, unreported }
    }

    /// Returns the number of messages that the peer must still acknowledge before this member
    /// leaves.
    fn unconfirmed(&self) -> u64 {
        self.awaited.map_or(0, |n| n.wrapping_sub(self.window.low()).max(0) as u64)
    }

    fn next_probe(&self) -> Option<Time> {
        self.probes.first().filter(|_| self.has_unacknowledged()).map(|after| self.used_at + *after)
    }

    /// Returns whether the acknowledgement of the last message is overdue. A receiver acknowledges
    /// within one round, so the acknowledgement is overdue after one and a half.
    ///
    /// It is not overdue if more than `threshold` messages are unacknowledged and the window has
    /// advanced since the previous round. A receiver that had that many messages would have
    /// acknowledged them immediately, so they must still be in flight on a slow link.
    fn is_overdue(&mut self, now: Time, interval: Duration, threshold: u32) -> bool {
        let low = self.window.low();
        let moved = core::mem::replace(&mut self.acked_last_round, low) != low;
        let many = self.window.received().wrapping_sub(low) > i64::from(threshold);
        !(moved && many) && now.since(self.used_at) >= interval + interval / 2
    }

    /// Records `timestamp` and returns the connection, unless it has seen that one or a newer one.
    /// Timestamps wrap, so they are compared by difference.
    fn accept_timestamp(&mut self, timestamp: i32) -> Option<&mut Self> {
        if self.timestamp != 0 && timestamp.wrapping_sub(self.timestamp) <= 0 {
            return None;
        }
        self.timestamp = timestamp;
        Some(self)
    }
}

impl ReliableUnicast {
    /// Resends the first fragments of partly sent messages to the peers that `view` reunites with
    /// this member. A message to a peer that has left is abandoned.
    #[cold]
    pub(super) fn resend_partly_sent(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        let mut repeated = Vec::new();
        for (peer, conn) in &mut self.sends {
            if !view.contains(*peer) {
                conn.partly_sent = PartlySentMessages::default();
            } else if view.reunites(*peer) {
                let mut fragments = conn.partly_sent.restart(true, cx);
                fragments.extend(conn.partly_sent.take_missed(cx.now));
                repeated.push((*peer, fragments));
            }
        }
        for (peer, fragments) in repeated {
            if let Some(backpressure) = &mut self.backpressure {
                backpressure.backlog.prepend(Some(peer), fragments, cx);
                self.send_queued(peer, cx);
                continue;
            }
            for mut fragment in fragments {
                self.assign_seqno(peer, &mut fragment, cx);
                cx.send_down(fragment);
            }
        }
    }

    /// Opens the next connection to `peer` with a report of the application messages that the previous one has
    /// abandoned, if there are any. Later messages can reach the peer's application before its merged view.
    #[cold]
    fn report_abandoned(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let Some(abandoned) = self.abandoned.get_mut(&peer) else { return };
        let Some(last) = abandoned.unreported.take().filter(|_| capabilities::is_rgroups(peer))
        else {
            return;
        };
        let report = Extension::UnicastsAbandoned { conn_id: abandoned.conn_id, last };
        let report = wire::Message::unicast(peer, Body::Empty)
            .with_flags(Flags::NO_FC)
            .with_extension(report);
        let mut report = Message::from(wire::Message { hints: Hints::CONTROL, ..report });
        self.assign_seqno(peer, &mut report, cx);
        if let Some(conn) = self.sends.get_mut(&peer) {
            // If this connection is abandoned too, the report must be repeated.
            conn.last_application_seqno = conn.window.received();
        }
        cx.send_down(report);
    }

    /// Assigns the next sequence number to a message to `peer` and retains a copy.
    pub(super) fn assign_seqno(&mut self, peer: Uuid, msg: &mut Message, cx: &mut Cx<'_>) {
        if !self.abandoned.is_empty() {
            self.report_abandoned(peer, cx);
        }
        let (id, next_conn_id) = (self.settings.id, &mut self.next_conn_id);
        let conn = self.sends.entry(peer).or_insert_with(|| {
            let conn_id = *next_conn_id;
            *next_conn_id = conn_id.wrapping_add(1) & i16::MAX;
            SendConnection::new(conn_id, cx.now)
        });
        conn.note_send(cx.now);
        conn.partly_sent.note(msg, cx);
        let conn_id = conn.conn_id;
        let seqno = conn.window.append(&mut msg.wire, |seqno, m| {
            let header = UnicastHeader::Data { seqno, conn_id, first: seqno == 1 };
            m.headers.put(id, Header::Unicast(header));
        });
        // SEQUENCER forwards a lost message again.
        if msg.serial != 0 && msg.headers.get(ProtId::SEQUENCER).is_none() {
            conn.last_application_seqno = seqno;
        }
        if !capabilities::is_rgroups(peer) {
            conn.syncs.note(&msg.wire, seqno);
        } else if !is_membership_message(msg) {
            // GMS messages are not probed: GMS has its own retries, and sends one message to each
            // member of a large group.
            conn.schedule_probes(cx);
        }
        self.counters.sent += 1;
        msg.priority = crate::Priority::Data;
        cx.trace(|| Trace::Unicast { to: peer, seqno });
        if self.backpressure.is_some() && is_control(msg) {
            cx.trace(|| Trace::Control { to: Some(peer), bytes: msg.length() as u64 });
        }
        self.schedule.tick_later(cx);
        self.reap_later(cx);
    }

    /// Assigns sequence numbers to a run and retains its messages. The first message of a
    /// connection has a different header, and so is never part of a run.
    pub(super) fn assign_run_seqnos(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let peer = run.to().filter(|peer| self.has_capacity_for(*peer, run, cx));
        let conn = peer.and_then(|peer| self.sends.get_mut(&peer));
        let (Some(conn), Some(dest)) = (conn.filter(|c| c.window.received() > 0), &mut run.dest)
        else {
            return RunFlow::Split;
        };
        dest.conn_id = conn.conn_id;
        let to = dest.member;
        conn.note_send(cx.now);
        if let Some(fragment) = run.fragment {
            // An outgoing run ends with the last fragment.
            conn.partly_sent.finish(fragment.id.into(), cx);
        }
        let first = conn.window.append_run(self.settings.id, run);
        run.numbers = Some((self.settings.id, first));
        if run.serial != 0 {
            conn.last_application_seqno = conn.window.received();
        }
        if capabilities::is_rgroups(to) {
            conn.schedule_probes(cx);
        }
        self.counters.sent += run.len() as u64;
        cx.trace_all(
            (0..run.len() as i64).map(|i| Trace::Unicast { to, seqno: first.wrapping_add(i) }),
        );
        self.schedule.tick_later(cx);
        self.reap_later(cx);
        RunFlow::Pass
    }

    /// Handles an acknowledgement from `peer` up to `seqno`.
    #[inline(never)]
    pub(super) fn acknowledged(
        &mut self,
        peer: Uuid,
        conn_id: i16,
        seqno: i64,
        timestamp: i32,
        cx: &mut Cx<'_>,
    ) {
        self.counters.acks_received += 1;
        let conn = self.sends.get_mut(&peer).filter(|c| c.conn_id == conn_id);
        let Some(conn) = conn.and_then(|c| c.accept_timestamp(timestamp)) else {
            return cx.drop_from_peer(DropReason::Stale, Some(peer));
        };
        if core::mem::take(&mut conn.is_probing) && cx.now >= conn.lossy_until {
            conn.needless_probes = conn.needless_probes.saturating_add(1);
        }
        if conn.window.acknowledge(seqno) {
            conn.oldest_unacked_since = cx.now;
            for id in conn.syncs.take_acknowledged(seqno) {
                cx.raise(Dir::Up, AckEvent::SyncCovered { id, by: Some(peer) });
            }
        }
    }

    /// Handles SEND_FIRST_SEQNO from `peer`, which does not know the connection. Retransmits the
    /// oldest unacknowledged message, marked as the first.
    #[cold]
    pub(super) fn send_first(&mut self, peer: Uuid, timestamp: i32, cx: &mut Cx<'_>) {
        let conn = self.sends.get_mut(&peer).filter(|c| c.has_unacknowledged());
        let Some(conn) = conn.and_then(|c| c.accept_timestamp(timestamp)) else {
            return cx.drop_from_peer(DropReason::Stale, Some(peer));
        };
        let seqno = conn.window.low().wrapping_add(1);
        let header = UnicastHeader::Data { seqno, conn_id: conn.conn_id, first: true };
        let Some(first) = conn.window.get(seqno) else { return };
        let mut first = Message::from(first);
        first.headers.put(self.settings.id, Header::Unicast(header));
        self.requests.resend(Some(peer), cx.local(), seqno, first, cx);
    }

    /// Handles a request from `peer` to retransmit the messages in `list`.
    #[cold]
    pub(super) fn handle_xmit_request(
        &mut self,
        peer: Uuid,
        list: Option<&SeqnoList>,
        cx: &mut Cx<'_>,
    ) {
        self.requests.requests_received += 1;
        let Some(list) = list else {
            return cx.drop_from_peer(DropReason::Malformed, Some(peer));
        };
        let Some(conn) = self.sends.get_mut(&peer) else {
            self.close_abandoned(peer, cx);
            return cx.drop_from_peer(DropReason::Stale, Some(peer));
        };
        conn.note_loss(cx.now);
        if self.budget.is_duplicate(peer, cx.local(), list, cx.now) {
            cx.mark(Mark::DuplicateRetransmissionRequest);
            return cx.drop_from_peer(DropReason::Duplicate, Some(peer));
        }
        crate::protocols::reliable::retransmit::report_loss(peer, cx);
        let mut bytes = 0;
        for seqno in list.iter().take(MAX_RESENT) {
            if let Some(m) = conn.window.get(seqno) {
                if !self.budget.admits(m.length(), cx.now) {
                    break;
                }
                bytes += m.length();
                self.requests.resend(Some(peer), cx.local(), seqno, m.into(), cx);
            }
            if bytes > MAX_RESENT_BYTES {
                break;
            }
        }
    }

    /// Tells a member that has returned to stop requesting the messages that were abandoned at its
    /// exclusion.
    fn close_abandoned(&self, peer: Uuid, cx: &mut Cx<'_>) {
        let Some(&AbandonedConnection { conn_id, .. }) = self.abandoned.get(&peer) else { return };
        if cx.is_member(peer) && capabilities::is_rgroups(peer) {
            let close = self.control(peer, Flags::NO_FC, UnicastHeader::Close { conn_id });
            // A queued first message that it overtook would open the connection again.
            cx.send_down(Message { priority: crate::Priority::Data, ..close.into() });
        }
    }

    /// Retransmits the last message, or sends a probe, on each connection whose acknowledgement is
    /// overdue. Abandons connections to unresponsive non-members.
    pub(super) fn resend_unacknowledged(&mut self, cx: &mut Cx<'_>) {
        let give_up = self.settings.max_retransmit_time;
        let (interval, threshold) = (self.settings.xmit_interval, self.settings.ack_threshold);
        let mut waiting = false;
        self.sends.retain(|peer, conn| {
            if !conn.has_unacknowledged() {
                return true;
            }
            if !cx.is_member(*peer) && cx.now.since(conn.oldest_unacked_since) >= give_up {
                self.counters.abandoned_messages += conn.window.messages();
                self.abandoned.insert(*peer, conn.abandon());
                return false;
            }
            waiting = true;
            let last = conn.window.received();
            if !conn.is_overdue(cx.now, interval, threshold) {
                return true;
            }
            if capabilities::is_rgroups(*peer) && cx.is_member(*peer) {
                cx.mark(Mark::OverdueUnicastProbed);
                conn.probe(*peer, cx);
            } else if let Some(m) = conn.window.get(last) {
                self.requests.resend(Some(*peer), cx.local(), last, m.into(), cx);
            }
            true
        });
        if waiting {
            self.schedule.tick_later(cx);
        }
    }

    /// Probes the members that have not acknowledged the last message of a finished burst.
    pub(super) fn probe_idle_connections(&mut self, cx: &mut Cx<'_>) {
        for (peer, conn) in &mut self.sends {
            if conn.next_probe().is_some_and(|at| at <= cx.now) {
                // Skip the probes that would precede the response to this one.
                let rtt = cx.ask_below(|reply| crate::Query::RoundTripTime(*peer, reply));
                let answered_at = cx.now + rtt.unwrap_or_default();
                let over =
                    conn.probes.partition_point(|after| conn.used_at + *after <= answered_at);
                conn.probes = &conn.probes[over..];
                if cx.is_member(*peer) {
                    conn.is_probing = true;
                    conn.probe(*peer, cx);
                }
            }
        }
        if let Some(next) = self.sends.values().filter_map(SendConnection::next_probe).min() {
            cx.arm(PROBE, next);
        }
    }

    /// Makes a leave wait until `peer` has acknowledged all messages sent so far. An rgroups member
    /// is probed; a JGroups member acknowledges on its own schedule.
    pub(super) fn request_leave_confirmation(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let Some(conn) = self.sends.get_mut(&peer).filter(|_| peer != cx.local()) else { return };
        conn.awaited.get_or_insert(conn.window.received());
        if conn.unconfirmed() > 0 && capabilities::is_rgroups(peer) {
            conn.probe(peer, cx);
        }
    }

    /// Summarizes the messages whose acknowledgement a leave still waits for, if there are any.
    pub(super) fn unconfirmed(&self, group: &Group) -> Option<Outstanding> {
        let open = self.sends.iter().filter(|(m, c)| c.unconfirmed() > 0 && group.is_member(**m));
        let count = open.clone().map(|(_, c)| c.unconfirmed()).sum();
        (count > 0).then(|| Outstanding { count, by: open.map(|(m, _)| *m).collect() })
    }

    /// Removes the idle connections to non-members before they expire, if there are many. Otherwise
    /// memory would grow with the rate at which members come and go.
    pub(super) fn limit_idle_sends(&mut self, view: &crate::View, now: Time) {
        if self.abandoned.len() > view.members.len() + MAX_IDLE_CONNECTIONS {
            self.abandoned.retain(|peer, _| view.contains(*peer));
        }
        if self.sends.len() > view.members.len() + MAX_IDLE_CONNECTIONS {
            self.sends.retain(|peer, conn| {
                let is_in_use = conn.is_busy() || now.since(conn.used_at) < ConnectionState::GRACE;
                is_in_use || view.contains(*peer)
            });
        }
    }

    /// Removes expired connections, and sends CLOSE to members so that they remove their half too.
    pub(super) fn reap_sends(&mut self, cx: &mut Cx<'_>) {
        let idle = self.settings.conn_expiry_timeout;
        let over: Vec<(Uuid, i16)> = self
            .sends
            .iter()
            .filter(|(_, c)| !c.is_busy())
            .filter(|(_, c)| self.settings.is_expired(c.state, c.used_at, idle, cx.now))
            .map(|(m, c)| (*m, c.conn_id))
            .collect();
        for (peer, conn_id) in over {
            self.sends.remove(&peer);
            if cx.is_member(peer) {
                let close = UnicastHeader::Close { conn_id };
                cx.send_down(self.control(peer, Flags::NO_FC, close));
            }
        }
    }
}
