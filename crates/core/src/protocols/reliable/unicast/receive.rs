//! The receiving half of a connection: delivers messages in order, requests missing ones, and
//! acknowledges at a threshold or in the next round.

use super::super::ack_tracker::AckTracker;
use super::super::syncs::{SyncArrivalTracker, SyncHeaders};
use super::super::window::{Acceptance, Limits, Window};
use super::super::{retransmit, syncs};
use super::{ConnectionState, ReliableUnicast, header};
use crate::protocols::gms::holding_cost;
use crate::stack::query::WindowKind;
use crate::stack::tombstone;
use crate::types::message::is_membership_message;
use crate::wire::header::UnicastHeader;
use crate::wire::{Extension, Flags, Header, ProtId};
use crate::{
    AckEvent, Batch, Cx, Dir, DropReason, Duration, Mark, Message, MessageRun, Query, RunFlow,
    SyncLevel, Time, Uuid,
};
use alloc::vec::Vec;

/// The receive state for one peer.
#[derive(Debug, Default)]
pub(super) struct ReceiveConnection {
    pub(super) window: Window,
    pub(super) state: ConnectionState,
    /// The acknowledgement state, which with UNICAST4 also tracks consumption.
    pub(super) ack_tracker: AckTracker,
    /// When the acknowledgement last advanced.
    pub(super) ack_advanced_at: Time,
    pub(super) conn_id: i16,
    /// The reply to [`Query::RefusedUpTo`].
    pub(super) refused_up_to: Option<i64>,
    /// The last seqno that was delivered before the latest view that separated the peer from this member.
    pub(super) separated_after: Option<i64>,
    /// Partly received synchronous messages.
    sync_arrivals: SyncArrivalTracker,
    /// Whether the current batch contained a synchronous message.
    awaited: bool,
    /// Number of messages received since the last acknowledgement.
    unacknowledged: u32,
    /// Payload bytes received since the last acknowledgement.
    unacknowledged_bytes: u64,
    /// When the last message or probe arrived.
    used_at: Time,
    /// Whether the gaps are not requested until the peer uses the connection again.
    is_dormant: bool,
    /// Whether the peer has left at its own request, so that it cannot return.
    pub(super) has_left_voluntarily: bool,
}

impl ReceiveConnection {
    /// Records that a message or probe has arrived.
    fn on_traffic(&mut self, now: Time) {
        self.used_at = now;
        self.state = ConnectionState::Open;
        self.is_dormant = false;
    }

    /// Discards the undelivered messages, but remembers the delivered ones. The peer may not have
    /// excluded this member, and then retransmits all unacknowledged messages after a merge.
    fn become_dormant(&mut self, now: Time) {
        let empty = Window::new(self.window.delivered(), WINDOW_LIMITS);
        let old = core::mem::replace(&mut self.window, empty);
        self.window.inherit_deliveries(old, now);
        self.sync_arrivals = SyncArrivalTracker::default();
        self.is_dormant = true;
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        if self.is_dormant {
            check.empty(self.window.messages() as usize, "messages of a dormant connection");
        } else {
            self.window.check_invariants(check);
        }
        self.ack_tracker.check_invariants(check);
    }

    /// Returns whether the application lacks messages of the abandoned connection `conn_id`, up to `last`, and no
    /// view has marked their position. This is the latest connection that the peer is known to have used.
    fn has_unmarked_loss(&self, conn_id: i16, last: i64) -> bool {
        let delivered = self.window.delivered();
        let has_all = self.conn_id == conn_id && delivered >= last;
        !has_all && self.separated_after != Some(delivered)
    }

    /// Returns the number of messages that are being requested.
    pub(super) fn missing_messages(&self) -> u64 {
        if self.is_dormant { 0 } else { self.window.gaps.count() }
    }

    /// Returns whether an acknowledgement is pending. With `bounded` windows (UNICAST4), messages
    /// are acknowledged on consumption, so their arrival alone does not make one pending.
    fn has_pending_ack(&self, upto: i64, bounded: bool) -> bool {
        self.ack_tracker.is_ack_pending(upto) || (!bounded && self.unacknowledged > 0)
    }

    /// Records that the window accepted a synchronous message or fragment from `peer`.
    fn arrived(&mut self, peer: Uuid, sync_headers: SyncHeaders, cx: &mut Cx<'_>) {
        self.awaited = true;
        if let Some(request) = self.sync_arrivals.note(sync_headers)
            && request.level == SyncLevel::OnReceive
        {
            cx.raise(Dir::Up, AckEvent::SyncArrived { from: peer, id: request.id });
        }
    }
}

/// Payload bytes after which an acknowledgement is sent immediately, regardless of the message
/// count. This bounds the sender's memory: it retains messages until they are acknowledged, even if
/// flow control has already returned their credit.
const ACK_BYTES: u64 = 32_000;
/// Overhead per buffered message, in bytes, when computing the capacity of the layers above.
const PER_MESSAGE: u64 = 128;
/// Maximum bytes per peer that await in-order delivery.
const MAX_HELD_BYTES: u64 = 64_000_000;
const WINDOW_LIMITS: Limits = Limits { max_buffered_bytes: MAX_HELD_BYTES, ..Limits::NO_RETENTION };
/// Number of connections at which new connections from non-members are refused.
const MAX_CONNECTIONS: usize = 8192;
/// Number of expired connections that are remembered.
const MAX_EXPIRED: usize = 64;
/// For this long after the current connection was last used, a message with an older connection id
/// is a late duplicate. After that, the peer is assumed to have reset or wrapped its ids.
const LATE_DUPLICATE_WINDOW: Duration = Duration::from_secs(10);

/// The connection that a received message belongs to.
enum ConnectionMatch {
    /// The current connection.
    Current,
    /// A new connection that starts with this message.
    New,
    /// A new connection whose first message is missing.
    FirstMissing,
    /// An older connection.
    Old,
}

/// How many more bytes from a peer the layers above can hold until a view contains the peer.
enum HoldBudget {
    /// The peer is a member, or no layer imposes a limit.
    Unlimited,
    Bytes(u64),
}

impl HoldBudget {
    /// Reserves capacity for `m` and returns whether it fits. GMS messages are not held, so they
    /// always fit.
    fn admits(&mut self, m: &Message) -> bool {
        let HoldBudget::Bytes(left) = self else { return true };
        if is_membership_message(m) {
            return true;
        }
        let rest = left.checked_sub(holding_cost(m));
        *left = rest.unwrap_or(*left);
        rest.is_some()
    }
}

/// Returns whether connection `id` was opened after `than`. Ids have 15 bits and wrap.
fn is_newer(id: i16, than: i16) -> bool {
    let ahead = id.wrapping_sub(than) & i16::MAX;
    ahead != 0 && ahead < 1 << 14
}

impl ReliableUnicast {
    /// Receives unicasts from another member. The caller delivers the messages left in `batch`.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let (peer, id) = (batch.src, self.settings.id);
        let mut oob_first = Batch::new(peer, false, true);
        let mut data = false;
        if !self.expired.is_empty() && !self.receives.contains_key(&peer) {
            self.restore_expired(peer, cx);
        }
        let mut hold = self.hold_capacity(peer, cx);
        batch.retain(|m| match header(m, id) {
            None => match m.headers.extension_of(ProtId::UNICAST3) {
                Some(&Extension::UnicastProbe { conn_id, highest }) => {
                    self.probed(peer, conn_id, highest, cx);
                    false
                }
                _ => true,
            },
            Some(UnicastHeader::Data { .. }) if !hold.admits(m) => {
                // The message is not acknowledged, so its sender will retransmit it.
                cx.drop_from_peer(DropReason::OverLimit, Some(peer));
                false
            }
            Some(UnicastHeader::Data { seqno, conn_id, first }) => {
                data = true;
                match self.match_connection(peer, conn_id, first, cx.now) {
                    ConnectionMatch::Current => self.accept(peer, seqno, m, cx),
                    ConnectionMatch::New => {
                        self.begin(peer, (conn_id, seqno), m, &mut oob_first, &mut hold, cx)
                    }
                    ConnectionMatch::FirstMissing => {
                        self.buffer_early(peer, conn_id, seqno, m, cx);
                        false
                    }
                    ConnectionMatch::Old => {
                        cx.drop_from_peer(DropReason::Stale, Some(peer));
                        false
                    }
                }
            }
            Some(UnicastHeader::Ack { seqno, conn_id, timestamp }) => {
                self.acknowledged(peer, conn_id, seqno, timestamp, cx);
                false
            }
            Some(UnicastHeader::SendFirstSeqno { timestamp }) => {
                self.send_first(peer, timestamp, cx);
                false
            }
            Some(UnicastHeader::XmitReq) => {
                self.handle_xmit_request(peer, retransmit::requested(m), cx);
                false
            }
            Some(UnicastHeader::Close { conn_id }) => {
                self.closed(peer, conn_id);
                false
            }
        });
        // Once per batch: the messages that one release causes would overtake those of the next.
        if self.backpressure.is_some() {
            self.send_queued(peer, cx);
            cx.mark_if(Mark::StateCountsTowardsAck, || {
                batch.messages().iter().any(|m| {
                    m.has(Flags::NO_FC) && m.length() > 0 && m.headers.get(ProtId::STATE).is_some()
                })
            });
        }
        if data {
            self.finish(batch, oob_first, cx);
        }
    }

    /// Returns how many more bytes may be accepted from `peer`. The layers above hold messages from
    /// a non-member until a view contains it, and have limited capacity for them. Messages still
    /// buffered in this layer count against that capacity.
    fn hold_capacity(&self, peer: Uuid, cx: &Cx<'_>) -> HoldBudget {
        if cx.is_member(peer) {
            return HoldBudget::Unlimited;
        }
        let waiting = |w: &Window| w.bytes() + w.messages() * PER_MESSAGE;
        let coming = self.receives.get(&peer).map_or(0, |c| waiting(&c.window));
        let non_members = self.receives.iter().filter(|(m, _)| !cx.is_member(**m));
        let total_buffered = non_members.map(|(_, c)| waiting(&c.window)).sum();
        cx.ask_above(|reply| Query::HoldCapacity { from: peer, coming, total_buffered, reply })
            .map_or(HoldBudget::Unlimited, HoldBudget::Bytes)
    }

    fn match_connection(
        &self,
        peer: Uuid,
        conn_id: i16,
        first: bool,
        now: Time,
    ) -> ConnectionMatch {
        match self.receives.get(&peer) {
            Some(c) if c.conn_id == conn_id => ConnectionMatch::Current,
            Some(c)
                if !is_newer(conn_id, c.conn_id)
                    && now.since(c.used_at) < LATE_DUPLICATE_WINDOW =>
            {
                ConnectionMatch::Old
            }
            Some(_) | None if first => ConnectionMatch::New,
            Some(_) | None => ConnectionMatch::FirstMissing,
        }
    }

    /// Accepts a message of the current connection. Returns whether it is to be delivered with its
    /// batch.
    fn accept(&mut self, peer: Uuid, seqno: i64, m: &mut Message, cx: &mut Cx<'_>) -> bool {
        let Some(conn) = self.receives.get_mut(&peer) else { return false };
        conn.on_traffic(cx.now);
        let bytes = m.length() as u64;
        let sync_headers = syncs::sync_headers(m);
        let acceptance = conn.window.accept(seqno, m, cx.now, &mut self.arena);
        match acceptance {
            Acceptance::Deliver | Acceptance::Held => {
                conn.unacknowledged += 1;
                conn.unacknowledged_bytes += bytes;
                if let Some(sync_headers) = sync_headers {
                    conn.arrived(peer, sync_headers, cx);
                }
            }
            Acceptance::Refused(DropReason::OverLimit) => {}
            // A duplicate shows that the sender has missed the acknowledgement, so repeat it
            // immediately.
            Acceptance::Refused(_) => {
                conn.unacknowledged = self.settings.ack_threshold;
                conn.ack_tracker.repeat_ack();
            }
        }
        match acceptance {
            Acceptance::Deliver => self.counters.received += 1,
            Acceptance::Held => {}
            Acceptance::Refused(reason) => cx.drop_from_peer(reason, Some(peer)),
        }
        matches!(acceptance, Acceptance::Deliver)
    }

    /// Opens a connection with its first message `m`, then accepts the messages buffered for it.
    /// Returns whether `m` is to be delivered with its batch.
    #[cold]
    fn begin(
        &mut self,
        peer: Uuid,
        (conn_id, seqno): (i16, i64),
        m: &mut Message,
        oob_first: &mut Batch,
        hold: &mut HoldBudget,
        cx: &mut Cx<'_>,
    ) -> bool {
        let known = self.receives.contains_key(&peer) || cx.is_member(peer);
        if !known && self.receives.len() >= MAX_CONNECTIONS {
            cx.drop_from_peer(DropReason::OverLimit, Some(peer));
            return false;
        }
        let ack_tracker = self.new_ack_tracker(seqno.wrapping_sub(1));
        let conn = ReceiveConnection {
            ack_tracker,
            ack_advanced_at: cx.now,
            window: Window::new(seqno.wrapping_sub(1), WINDOW_LIMITS),
            conn_id,
            used_at: cx.now,
            ..ReceiveConnection::default()
        };
        let previous = self.receives.insert(peer, conn);
        let mut deliver = self.accept(peer, seqno, m, cx);
        if let Some(&Extension::UnicastsAbandoned { conn_id, last }) =
            m.headers.extension_of(ProtId::UNICAST3)
        {
            deliver &= previous.is_none_or(|previous| previous.has_unmarked_loss(conn_id, last));
            cx.mark_if(Mark::AbandonedUnicastsReported, || deliver);
            tombstone::make(peer, m);
        }
        for (seqno, mut m) in self.early_messages.take(peer, conn_id) {
            if !hold.admits(&m) {
                cx.drop_from_peer(DropReason::OverLimit, Some(peer));
                continue;
            }
            let Some(conn) = self.receives.get_mut(&peer) else { break };
            if m.has(Flags::OOB) {
                if self.accept(peer, seqno, &mut m, cx) {
                    oob_first.push(m);
                }
            } else {
                let sync_headers = syncs::sync_headers(&m);
                // This message must not overtake the first one, which has not been delivered yet.
                let acceptance = conn.window.hold_arrival(seqno, &mut m, cx.now, &mut self.arena);
                if let Acceptance::Refused(reason) = acceptance {
                    cx.drop_from_peer(reason, Some(peer));
                    continue;
                }
                if let Some(sync_headers) = sync_headers {
                    conn.arrived(peer, sync_headers, cx);
                }
                conn.unacknowledged += 1;
            }
        }
        self.reap_later(cx);
        deliver
    }

    /// Buffers a message that arrived before the first one of its connection, and requests that
    /// one.
    #[cold]
    fn buffer_early(
        &mut self,
        peer: Uuid,
        conn_id: i16,
        seqno: i64,
        m: &mut Message,
        cx: &mut Cx<'_>,
    ) {
        let pause = self.settings.sync_min_interval;
        self.arena.detach(m);
        let offered = self.early_messages.offer(peer, conn_id, seqno, m, cx.now, pause);
        if offered.is_dropped {
            cx.drop_from_peer(DropReason::OverLimit, Some(peer));
        }
        if offered.requests_first {
            self.request_first(peer, cx);
        }
        self.reap_later(cx);
    }

    fn request_first(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let ask = UnicastHeader::SendFirstSeqno { timestamp: self.next_timestamp() };
        self.counters.first_seqno_requests += 1;
        cx.send_urgent(self.control(peer, Flags::OOB | Flags::NO_FC, ask));
    }

    /// Handles a probe from `peer`, which is waiting for an acknowledgement.
    #[cold]
    fn probed(&mut self, peer: Uuid, conn_id: i16, highest: i64, cx: &mut Cx<'_>) {
        let Some(conn) = self.receives.get_mut(&peer).filter(|c| c.conn_id == conn_id) else {
            return self.request_first(peer, cx);
        };
        conn.on_traffic(cx.now);
        conn.window.note_highest(highest, cx.now);
        self.schedule.watch(&conn.window.gaps, cx);
        self.acknowledge(peer, cx);
    }

    /// Receives a run of a member that is next in order on a connection without gaps. Splits any
    /// other run.
    pub(super) fn receive_run(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let (Some((id, first)), Some(dest), Some(conn)) =
            (run.numbers, run.dest, self.receives.get_mut(&run.src))
        else {
            return RunFlow::Split;
        };
        let is_current = (id, dest.conn_id) == (self.settings.id, conn.conn_id);
        if !is_current || !conn.window.can_accept_run(first) || !cx.is_member(run.src) {
            return RunFlow::Split;
        }
        conn.window.store_run(id, first, run, &mut self.arena);
        conn.on_traffic(cx.now);
        conn.unacknowledged = conn.unacknowledged.saturating_add(run.len() as u32);
        conn.unacknowledged_bytes += run.cost(0);
        self.counters.received += run.len() as u64;
        self.count_run(run, cx);
        self.acknowledge_if_due(run.src, cx);
        RunFlow::Pass
    }

    /// Completes a batch that contained data: releases the messages that are now in order, and
    /// sends or schedules an acknowledgement.
    fn finish(&mut self, batch: &mut Batch, mut oob_first: Batch, cx: &mut Cx<'_>) {
        let peer = batch.src;
        let Some(conn) = self.receives.get_mut(&peer) else { return };
        let mut released = Batch::new(peer, false, false);
        while let Some(m) = conn.window.release() {
            self.counters.received += 1;
            let regular = if batch.oob { &mut released } else { &mut *batch };
            let to = if m.has(Flags::OOB) { &mut oob_first } else { regular };
            to.push(m.into());
        }
        if core::mem::take(&mut conn.awaited) {
            conn.window.gaps.expedite();
        }
        self.schedule.watch(&conn.window.gaps, cx);
        self.count(peer, [&mut oob_first, &mut released, batch], cx);
        self.acknowledge_if_due(peer, cx);
        cx.deliver_up(oob_first);
        cx.deliver_up(released);
    }

    /// Handles CLOSE from `peer`.
    #[cold]
    fn closed(&mut self, peer: Uuid, conn_id: i16) {
        if self.receives.get(&peer).is_some_and(|c| c.conn_id == conn_id) {
            self.receives.remove(&peer);
        }
    }

    /// Acknowledges to `peer` immediately if a threshold is reached or a repetition is needed, and
    /// otherwise in the next round.
    pub(super) fn acknowledge_if_due(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let Some(conn) = self.receives.get(&peer) else { return };
        let upto = self.ackable(conn, cx);
        let due = match &self.settings.capacity {
            None => {
                conn.unacknowledged >= self.settings.ack_threshold
                    || conn.unacknowledged_bytes >= ACK_BYTES
            }
            Some(c) => conn.ack_tracker.is_due(upto, c) || conn.ack_tracker.must_repeat_ack(),
        };
        if due {
            self.acknowledge(peer, cx);
        } else if conn.has_pending_ack(upto, self.settings.capacity.is_some())
            || self.may_time_out(peer)
        {
            self.schedule.tick_later(cx);
        }
    }

    /// Returns the highest sequence number that may be acknowledged.
    fn ackable(&self, conn: &ReceiveConnection, cx: &Cx<'_>) -> i64 {
        let ahead = self.settings.capacity.as_ref().filter(|_| cx.group().calls_pending);
        conn.ack_tracker.ackable(conn.window.delivered(), ahead)
    }

    /// Sends an acknowledgement to `peer`.
    fn acknowledge(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let timestamp = self.next_timestamp();
        let Some(conn) = self.receives.get(&peer) else { return };
        let seqno = self.ackable(conn, cx);
        let Some(conn) = self.receives.get_mut(&peer) else { return };
        conn.unacknowledged = 0;
        conn.unacknowledged_bytes = 0;
        if conn.ack_tracker.record_ack(seqno) {
            conn.ack_advanced_at = cx.now;
        }
        let conn_id = conn.conn_id;
        self.counters.acks_sent += 1;
        let ack = UnicastHeader::Ack { seqno, conn_id, timestamp };
        cx.send_urgent(self.control(peer, Flags::NO_FC, ack));
    }

    /// Sends all pending acknowledgements.
    pub(super) fn acknowledge_all(&mut self, cx: &mut Cx<'_>) {
        let bounded = self.settings.capacity.is_some();
        let owed =
            self.receives.iter().filter(|(_, c)| c.has_pending_ack(self.ackable(c, cx), bounded));
        for peer in owed.map(|(m, _)| *m).collect::<Vec<_>>() {
            self.acknowledge(peer, cx);
        }
    }

    /// Sends the retransmission requests that are due, either early ones or those of the periodic
    /// round. Gives up on the gaps of an unresponsive non-member, because it has probably left or
    /// crashed.
    pub(super) fn request_missing(&mut self, cx: &mut Cx<'_>, is_early: bool) {
        let (now, timeout) = (cx.now, self.settings.max_retransmit_time);
        for (peer, conn) in &mut self.receives {
            let is_silent = now.since(conn.used_at) >= timeout || conn.state.is_grace_expired(now);
            if is_silent && conn.missing_messages() > 0 && !cx.is_member(*peer) {
                cx.mark_if(Mark::DormantConnectionKeepsDeliveries, || {
                    conn.window.has_out_of_order_delivery()
                });
                conn.become_dormant(now);
            }
            if conn.is_dormant {
                continue;
            }
            let lists = self.schedule.due(&mut conn.window.gaps, is_early, cx.now);
            let window = (WindowKind::UnicastReceive, conn.window.delivered());
            for list in lists {
                let header = (self.settings.id, Header::Unicast(UnicastHeader::XmitReq));
                self.requests.request(*peer, *peer, header, list, window, cx);
            }
        }
        for conn in self.receives.values().filter(|conn| !conn.is_dormant) {
            self.schedule.watch(&conn.window.gaps, cx);
        }
    }

    /// Sets expired connections aside. The idle timeout is twice the sender's, so that the sender
    /// closes first.
    pub(super) fn reap_receives(&mut self, now: Time) {
        let idle = self.settings.conn_expiry_timeout * 2;
        // Connections with unconsumed messages stay, because those must still be acknowledged.
        let has_expired = |c: &ReceiveConnection| {
            c.ack_tracker.unconsumed() == 0
                && self.settings.is_expired(c.state, c.used_at, idle, now)
        };
        let expired = self.receives.iter().filter(|(_, c)| has_expired(c));
        for peer in expired.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            let Some(mut conn) = self.receives.remove(&peer) else { continue };
            if conn.has_left_voluntarily {
                continue;
            }
            conn.become_dormant(now);
            if self.expired.len() == MAX_EXPIRED {
                self.expired.pop_front();
            }
            self.expired.push_back((peer, conn));
        }
    }

    /// Restores the expired connection of `peer`, if there is one. The peer may have been paused, and
    /// then retransmits the delivered messages whose acknowledgement it has missed.
    #[cold]
    fn restore_expired(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let index = self.expired.iter().position(|(of, _)| *of == peer);
        if let Some((_, conn)) = index.and_then(|index| self.expired.remove(index)) {
            self.receives.insert(peer, conn);
            self.reap_later(cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_connection_id_is_newer() {
        assert!(is_newer(1, 0) && is_newer(0, i16::MAX) && is_newer(5, i16::MAX - 5));
        assert!(!is_newer(0, 0) && !is_newer(0, 1) && !is_newer(i16::MAX, 0));
    }
}
