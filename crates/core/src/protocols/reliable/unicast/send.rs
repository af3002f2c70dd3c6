//! The sending half of a connection: messages kept until acknowledged, sent again when asked for, and
//! the last one sent again when its acknowledgement is overdue, so that the receiver sees what it
//! misses (JGroups waits until nothing moved for a round, and one more if something did).

use super::super::intake::is_control;
use super::super::retransmit::{MOST_RESENT, MOST_RESENT_BYTES};
use super::super::syncs::OwnSyncs;
use super::super::unfinished::Unfinished;
use super::super::window::Window;
use super::probe::Probe;
use super::{PROBE, ReliableUnicast, Standing};
use crate::stack::query::Outstanding;
use crate::types::capabilities;
use crate::wire::header::UnicastHeader;
use crate::wire::{Flags, Header, ProtId, SeqnoList};
use crate::{AckEvent, Cx, Dir, DropReason, Duration, Group, Message, Time, Trace, Uuid, View};
use alloc::vec::Vec;

/// When a receiver is told the last number, counted from the last message, unless it has acknowledged that.
/// A lost credit, request or answer would else be repeated after a round and a half.
const PROBES: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(40), Duration::from_millis(160)];

/// What we send to one peer.
#[derive(Debug)]
pub(super) struct SendConnection {
    pub(super) window: Window,
    pub(super) standing: Standing,
    conn_id: i16,
    /// Our messages that wait for acknowledgements; only of peers that may have no RSVP.
    syncs: OwnSyncs,
    pub(super) unfinished: Unfinished,
    /// The newest stamp seen; 0: none.
    stamp: i32,
    /// Since when the oldest unacknowledged message has been that.
    stuck_since: Time,
    used_at: Time,
    /// What was acknowledged a round ago.
    mark: i64,
    /// Those of [`PROBES`] that are left.
    probes: &'static [Duration],
    /// The number whose acknowledgement a leave waits for.
    awaited: Option<i64>,
}

impl SendConnection {
    fn new(conn_id: i16, now: Time) -> Self {
        Self {
            window: Window::for_sending(),
            standing: Standing::Open,
            conn_id,
            syncs: OwnSyncs::default(),
            unfinished: Unfinished::default(),
            stamp: 0,
            stuck_since: now,
            used_at: now,
            mark: 0,
            probes: &[],
            awaited: None,
        }
    }

    pub(super) fn has_unacknowledged(&self) -> bool {
        self.window.low() != self.window.received()
    }

    /// Whether a message is unacknowledged or only partly sent. A fragmented message never continues on
    /// another connection, so a new connection tells the receiver that it was abandoned.
    pub(super) fn is_busy(&self) -> bool {
        self.has_unacknowledged() || !self.unfinished.is_empty()
    }

    /// How many messages a leave still waits for.
    fn unconfirmed(&self) -> u64 {
        self.awaited.map_or(0, |n| n.wrapping_sub(self.window.low()).max(0) as u64)
    }

    fn next_probe(&self) -> Option<Time> {
        self.probes.first().filter(|_| self.has_unacknowledged()).map(|after| self.used_at + *after)
    }

    /// Whether the receiver should have acknowledged the last message by now. It does so within a
    /// round. While many are unacknowledged and that moves, they are on their way on a slow link:
    /// the receiver would have acknowledged them out of turn.
    fn is_overdue(&mut self, now: Time, interval: Duration, threshold: u32) -> bool {
        let low = self.window.low();
        let moved = core::mem::replace(&mut self.mark, low) != low;
        let many = self.window.received().wrapping_sub(low) > i64::from(threshold);
        !(moved && many) && now.since(self.used_at) >= interval + interval / 2
    }

    /// Whether a message with this stamp is newer than what was seen. Compared by difference: stamps
    /// wrap.
    fn is_fresh(&mut self, stamp: i32) -> bool {
        let fresh = self.stamp == 0 || stamp.wrapping_sub(self.stamp) > 0;
        if fresh {
            self.stamp = stamp;
        }
        fresh
    }
}

impl ReliableUnicast {
    /// Sends the first fragments of unfinished messages again to the peers that `view` reunites
    /// with this member. A message to a peer that has left is abandoned.
    pub(super) fn repeat_unfinished(&mut self, view: &View, cx: &mut Cx<'_>) {
        let mut repeated = Vec::new();
        for (peer, conn) in &mut self.sends {
            if !view.contains(*peer) {
                conn.unfinished = Unfinished::default();
            } else if view.reunites(cx.local(), *peer) {
                repeated.push((*peer, conn.unfinished.repeat(cx)));
            }
        }
        for (peer, fragments) in repeated {
            if let Some(bounds) = &mut self.bounds {
                bounds.backlog.prepend(Some(peer), fragments, cx);
                self.pump(peer, cx);
                continue;
            }
            for mut fragment in fragments {
                self.number(peer, &mut fragment, cx);
                cx.send_down(fragment);
            }
        }
    }

    /// Gives a message to `peer` its number and keeps a copy.
    pub(super) fn number(&mut self, peer: Uuid, msg: &mut Message, cx: &mut Cx<'_>) {
        let (id, next_conn_id) = (self.settings.id, &mut self.next_conn_id);
        let conn = self.sends.entry(peer).or_insert_with(|| {
            let conn_id = *next_conn_id;
            *next_conn_id = conn_id.wrapping_add(1) & i16::MAX;
            SendConnection::new(conn_id, cx.now)
        });
        if !conn.has_unacknowledged() {
            conn.stuck_since = cx.now;
        }
        conn.used_at = cx.now;
        conn.standing = Standing::Open;
        conn.unfinished.note(msg, cx.local());
        let conn_id = conn.conn_id;
        let seqno = conn.window.append(&mut msg.wire, |seqno, m| {
            let header = UnicastHeader::Data { seqno, conn_id, first: seqno == 1 };
            m.headers.put(id, Header::Unicast(header));
        });
        if !capabilities::is_rgroups(peer) {
            conn.syncs.note(&msg.wire, seqno);
        } else if msg.headers.get(ProtId::GMS).is_none() {
            // Membership has its own repetitions, and one message for each member of a large group.
            conn.probes = &PROBES;
            let first = cx.now + PROBES[0];
            if cx.armed(PROBE).is_none_or(|at| at > first) {
                cx.arm(PROBE, first);
            }
        }
        self.counters.sent += 1;
        cx.trace(|| Trace::Unicast { to: peer, seqno });
        if self.bounds.is_some() && is_control(msg) {
            cx.trace(|| Trace::Control { to: Some(peer), bytes: msg.length() as u64 });
        }
        self.schedule.tick_later(cx);
        self.reap_later(cx);
    }

    /// `peer` has everything up to `seqno`.
    pub(super) fn acknowledged(
        &mut self,
        peer: Uuid,
        conn_id: i16,
        seqno: i64,
        stamp: i32,
        cx: &mut Cx<'_>,
    ) {
        self.counters.acks_received += 1;
        let conn = self.sends.get_mut(&peer).filter(|c| c.conn_id == conn_id);
        let Some(conn) = conn else {
            return cx.drop_from_peer(DropReason::Stale, Some(peer));
        };
        if !conn.is_fresh(stamp) {
            return cx.drop_from_peer(DropReason::Stale, Some(peer));
        }
        if conn.window.acknowledge(seqno) {
            conn.stuck_since = cx.now;
            for id in conn.syncs.covered(seqno) {
                cx.raise(Dir::Up, AckEvent::SyncCovered { id, by: Some(peer) });
            }
            self.pump(peer, cx);
        }
    }

    /// `peer` does not know our connection: it is started again, from the first message that is not
    /// acknowledged.
    pub(super) fn send_first(&mut self, peer: Uuid, stamp: i32, cx: &mut Cx<'_>) {
        let Some(conn) = self.sends.get_mut(&peer).filter(|c| c.has_unacknowledged()) else {
            return cx.drop_from_peer(DropReason::Stale, Some(peer));
        };
        if !conn.is_fresh(stamp) {
            return cx.drop_from_peer(DropReason::Stale, Some(peer));
        }
        let seqno = conn.window.low().wrapping_add(1);
        let header = UnicastHeader::Data { seqno, conn_id: conn.conn_id, first: true };
        let Some(first) = conn.window.get(seqno) else { return };
        let mut first = Message::from(first);
        first.headers.put(self.settings.id, Header::Unicast(header));
        self.resend(peer, seqno, first, cx);
    }

    /// `peer` misses these.
    pub(super) fn serve(&mut self, peer: Uuid, list: Option<&SeqnoList>, cx: &mut Cx<'_>) {
        self.requests.requests_received += 1;
        let Some(list) = list else {
            return cx.drop_from_peer(DropReason::Malformed, Some(peer));
        };
        let Some(conn) = self.sends.get(&peer) else {
            return cx.drop_from_peer(DropReason::Stale, Some(peer));
        };
        if self.served.is_duplicate(peer, cx.local(), list, cx.now) {
            return cx.drop_from_peer(DropReason::Duplicate, Some(peer));
        }
        let mut bytes = 0;
        let mut again = Vec::new();
        for seqno in list.iter().take(MOST_RESENT) {
            if let Some(m) = conn.window.get(seqno) {
                if !self.served.admits(m.length(), cx.now) {
                    break;
                }
                bytes += m.length();
                again.push((seqno, Message::from(m)));
            }
            if bytes > MOST_RESENT_BYTES {
                break;
            }
        }
        for (seqno, m) in again {
            self.resend(peer, seqno, m, cx);
        }
    }

    fn resend(&mut self, to: Uuid, seqno: i64, m: Message, cx: &mut Cx<'_>) {
        self.requests.resend(Some(to), cx.local(), seqno, m, cx);
    }

    /// The highest number goes out again wherever its acknowledgement is overdue. Peers that are not in
    /// the view and stay silent are given up.
    pub(super) fn resend_unacknowledged(&mut self, cx: &mut Cx<'_>) {
        let give_up = self.settings.max_retransmit_time;
        let (interval, threshold) = (self.settings.xmit_interval, self.settings.ack_threshold);
        let bounded = self.bounds.is_some();
        let (mut again, mut probes) = (Vec::new(), Vec::new());
        let mut given_up = 0;
        let mut waiting = false;
        self.sends.retain(|peer, conn| {
            if !conn.has_unacknowledged() {
                return true;
            }
            if !cx.is_member(*peer) && cx.now.since(conn.stuck_since) >= give_up {
                given_up += conn.window.messages();
                return false;
            }
            waiting = true;
            let last = conn.window.received();
            if !conn.is_overdue(cx.now, interval, threshold) {
                return true;
            }
            if bounded && capabilities::is_rgroups(*peer) && cx.is_member(*peer) {
                probes.push((*peer, Probe { conn_id: conn.conn_id, highest: last }));
            } else {
                again.extend(conn.window.get(last).map(|m| (*peer, last, m)));
            }
            true
        });
        self.counters.given_up += given_up;
        for (peer, seqno, m) in again {
            self.resend(peer, seqno, m.into(), cx);
        }
        self.probe(probes, cx);
        if waiting {
            self.schedule.tick_later(cx);
        }
    }

    /// Tells members the last number of a burst that is over.
    pub(super) fn probe_tails(&mut self, cx: &mut Cx<'_>) {
        let mut probes = Vec::new();
        for (peer, conn) in &mut self.sends {
            if conn.next_probe().is_some_and(|at| at <= cx.now) {
                let over = conn.probes.partition_point(|after| conn.used_at + *after <= cx.now);
                conn.probes = &conn.probes[over..];
                let probe = Probe { conn_id: conn.conn_id, highest: conn.window.received() };
                probes.extend(cx.is_member(*peer).then_some((*peer, probe)));
            }
        }
        self.probe(probes, cx);
        if let Some(next) = self.sends.values().filter_map(SendConnection::next_probe).min() {
            cx.arm(PROBE, next);
        }
    }

    /// A leave waits for what `peer` was sent. A member of JGroups acknowledges in its own time.
    pub(super) fn ask_to_confirm(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let Some(conn) = self.sends.get_mut(&peer).filter(|_| peer != cx.local()) else { return };
        let probe = Probe { conn_id: conn.conn_id, highest: conn.window.received() };
        conn.awaited.get_or_insert(probe.highest);
        if conn.unconfirmed() > 0 && capabilities::is_rgroups(peer) {
            self.probe([(peer, probe)].into(), cx);
        }
    }

    pub(super) fn unconfirmed(&self, group: &Group) -> Option<Outstanding> {
        let open = self.sends.iter().filter(|(m, c)| c.unconfirmed() > 0 && group.is_member(**m));
        let count = open.clone().map(|(_, c)| c.unconfirmed()).sum();
        (count > 0).then(|| Outstanding { count, by: open.map(|(m, _)| *m).collect() })
    }

    fn probe(&self, probes: Vec<(Uuid, Probe)>, cx: &mut Cx<'_>) {
        for (peer, probe) in probes {
            let mut m = self.control(peer, Flags::NO_FC, UnicastHeader::XmitReq);
            m.body = probe.body();
            cx.send_down(m);
        }
    }

    /// Removes connections that are over; members are told, so that they forget theirs too.
    pub(super) fn reap_sends(&mut self, cx: &mut Cx<'_>) {
        let idle = self.settings.conn_expiry_timeout;
        let over: Vec<(Uuid, i16)> = self
            .sends
            .iter()
            .filter(|(_, c)| !c.is_busy())
            .filter(|(_, c)| self.is_over(c.standing, c.used_at, idle, cx.now))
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
