//! The TCP connections of one listener, one per peer (JGroups `BaseServer`).
//!
//! A peer is identified by its listening address, which it sends in the handshake. Connections are
//! opened on demand. If both sides connect at the same time, the connection opened by the higher
//! address survives, and the frames written to the other one are retransmitted on it.
//!
//! With that rule alone, a dead connection to an old process could lock out its successor at the
//! same address. An outgoing connection therefore wins automatically only while it is new (see
//! [`LinkConfig::REJECTION_WINDOW`]). A peer that connects despite an older connection has probably
//! lost it, so the new connection is kept alongside as a *standby*. Unless the peer closes it
//! shortly, the standby replaces the outgoing connection. The transport reads it only from then on.
//!
//! Invalid data, silence or a stuck peer affect only that peer's connection, and use at most a
//! bounded queue.

use super::frames::StreamFrame;
use super::link::{Down, Implementation, Link, LinkConfig, LinkEvent, Origin, Phase, ResendBuffer};
use super::non_members::{NonMember, Usage};
use super::out::Out;
use super::peer::{IncomingDecision, Peer, State, Unidentified};
use super::{Port, RawEvent, RawOp, TrafficClass};
use crate::protocols::reliable::id_of;
use crate::stack::net::{ConnId, without_scope as key};
use crate::stack::timers::{TimerKey, Timers};
use crate::wire::tcp::{Handshake, StreamDecoder, StreamItem};
use crate::wire::{Encode, IpAddress};
use crate::{DropReason, Mark, Message, Priority, Time, VecMap};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// The receiver of link events. It must not call back into [`Links`].
pub(super) type Sink<'a> = &'a mut dyn FnMut(LinkEvent);

/// All connections of one listener.
#[derive(Debug)]
pub(super) struct Links {
    port: Port,
    /// The address of the listener.
    local_addr: SocketAddr,
    /// The encoded handshake that starts every outgoing connection.
    handshake: Bytes,
    config: LinkConfig,
    /// The idle time after which a connection is closed.
    idle: Option<Duration>,
    peers: VecMap<SocketAddr, Peer>,
    /// The peer of each connection. In [`State::AwaitingPeerConnect`], the id of the rejected connection
    /// stays here as the key of the timer.
    conns: VecMap<ConnId, SocketAddr>,
    /// Incoming connections whose handshake is not complete.
    unidentified: VecMap<ConnId, Unidentified>,
    /// Incoming connections that are not known to belong to a member of the view.
    non_members: VecMap<ConnId, NonMember>,
    /// Outgoing connections that are open, but on which the driver has not written anything yet.
    handshakes: VecMap<ConnId, SocketAddr>,
    /// At most one timer per connection, keyed by its id.
    timers: Timers,
    /// The id of the next outgoing connection.
    next_conn: u64,
    /// The number of connections accepted so far, which orders them by age.
    accepted_count: u64,
    /// Whether [`Links::shutdown`] was called.
    closed: bool,
    /// Whether a handshake may name only an address of the host that the connection comes from. Any
    /// other connection is identified by its source address, so it cannot replace that of the named
    /// peer. It is still served, because it may come from a member behind NAT or a proxy.
    pub(super) verifies_source: bool,
}

impl Links {
    /// Creates an empty set. `local_addr` is the address of the listener.
    pub(super) fn new(port: Port, local_addr: SocketAddr, config: LinkConfig) -> Self {
        let peer = IpAddress::from(local_addr);
        let (first, idle) = match port {
            Port::Transport => (0, Some(config.idle_timeout).filter(|t| !t.is_zero())),
            Port::Layer(_) => (1, None),
        };
        Self {
            port,
            local_addr: key(local_addr),
            handshake: Handshake { version: config.wire.version, peer }.to_bytes(),
            config,
            idle,
            peers: VecMap::new(),
            conns: VecMap::new(),
            unidentified: VecMap::new(),
            non_members: VecMap::new(),
            handshakes: VecMap::new(),
            timers: Timers::default(),
            next_conn: first,
            accepted_count: 0,
            closed: false,
            verifies_source: false,
        }
    }

    /// Assigns connection ids from a separate range, so that several listeners can share a driver.
    pub(super) fn with_id_range(mut self, range: u64) -> Self {
        self.next_conn += range << 48;
        self
    }

    pub(super) fn extend_handshake_timeout(&mut self, timeout: Duration) {
        self.config.handshake_timeout = self.config.handshake_timeout.max(timeout);
    }

    /// Returns whether the connection belongs to this listener.
    pub(super) fn owns_conn(&self, conn: ConnId) -> bool {
        self.conns.contains_key(&conn) || self.unidentified.contains_key(&conn)
    }

    /// Returns whether `at` is the address of this listener.
    pub(super) fn is_local_addr(&self, at: SocketAddr) -> bool {
        key(at) == self.local_addr
    }

    /// Returns whether frames can be sent to the peer immediately.
    pub(super) fn is_up(&self, peer: SocketAddr) -> bool {
        match self.peers.get(&key(peer)).map(|p| &p.state) {
            Some(State::Active { link, .. }) => link.phase != Phase::Connecting,
            Some(State::AwaitingPeerConnect { .. } | State::Backoff { .. }) | None => false,
        }
    }

    /// Returns whether a connection to the peer exists, is being opened or is expected.
    pub(super) fn is_open_or_pending(&self, peer: SocketAddr) -> bool {
        match self.peers.get(&key(peer)).map(|p| &p.state) {
            Some(State::Active { .. } | State::AwaitingPeerConnect { .. }) => true,
            Some(State::Backoff { .. }) | None => false,
        }
    }

    /// Returns whether more than [`LinkConfig::BACKLOG`] bytes for the peer are unwritten.
    pub(super) fn is_backlogged(&self, peer: SocketAddr) -> bool {
        self.unwritten(peer) > LinkConfig::BACKLOG
    }

    /// Returns the bytes for the peer that its connection has not written.
    pub(super) fn unwritten(&self, peer: SocketAddr) -> usize {
        match self.peers.get(&key(peer)).map(|p| &p.state) {
            Some(State::Active { link, .. }) => link.in_flight,
            _ => 0,
        }
    }

    /// Removes the retransmissions from `messages` of which the peer's connection still has a copy queued,
    /// and records the others.
    pub(super) fn remove_queued_retransmissions(
        &mut self,
        peer: SocketAddr,
        messages: &mut Vec<Message>,
    ) {
        let Some(State::Active { link, .. }) = self.peers.get_mut(&key(peer)).map(|p| &mut p.state)
        else {
            return;
        };
        let mut unwritten = link.in_flight;
        messages.retain(|message| {
            let id = id_of(message).filter(|_| message.priority == Priority::Retransmission);
            let is_new =
                id.is_none_or(|id| link.retransmissions.insert(id, unwritten + message.length()));
            if is_new {
                unwritten += message.length();
            }
            is_new
        });
    }

    /// Returns the peers with which the driver is in a TLS handshake that this member has begun.
    pub(super) fn handshakes(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.handshakes.values().copied()
    }

    /// Returns the peers that have a connection.
    pub(super) fn connected_peers(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.peers.iter().filter(|(_, p)| matches!(p.state, State::Active { .. })).map(|(a, _)| *a)
    }

    /// Sends a length-prefixed frame, connecting first if necessary. The frame may be lost.
    pub(super) fn send(&mut self, now: Time, to: SocketAddr, frame: StreamFrame, out: &mut Out) {
        let Some(frame) = self.send_without_connecting(now, to, frame, out) else { return };
        self.connect(now, to, out);
        if let Some(State::Active { link, .. }) = self.peers.get_mut(&key(to)).map(|p| &mut p.state)
        {
            link.write(now, to, frame, &self.config, out);
        }
    }

    /// Like [`Links::send`], but returns the frame if it needs a new connection.
    pub(super) fn send_without_connecting(
        &mut self,
        now: Time,
        to: SocketAddr,
        frame: StreamFrame,
        out: &mut Out,
    ) -> Option<StreamFrame> {
        if self.closed {
            out.unsent(now, Some(to), DropReason::NotConnected);
            return None;
        }
        match self.peers.get_mut(&key(to)).map(|p| &mut p.state) {
            Some(State::Active { link, .. }) => link.write(now, to, frame, &self.config, out),
            Some(State::AwaitingPeerConnect { resend_buffer, .. }) => {
                if !resend_buffer.push(frame) {
                    out.unsent(now, Some(to), DropReason::OverLimit);
                }
            }
            Some(State::Backoff { until }) if now < *until => {
                out.unsent(now, Some(to), DropReason::NotConnected);
            }
            Some(State::Backoff { .. }) | None => return Some(frame),
        }
        None
    }

    /// Opens a connection unless one exists, ignoring any backoff.
    #[cold]
    pub(super) fn connect(&mut self, now: Time, to: SocketAddr, out: &mut Out) {
        let peer = key(to);
        if self.is_open_or_pending(to) || self.closed {
            return;
        }
        let backoff = self.peers.get(&peer).map(|p| p.backoff);
        if backoff.is_none() && !self.has_capacity(now) {
            return out.unsent(now, Some(to), DropReason::OverLimit);
        }
        let backoff = backoff.unwrap_or_default();
        let conn = ConnId(self.next_conn);
        self.next_conn += 2;
        out.raw.push_back(RawOp::Connect { conn, port: self.port, to });
        let mut link = Link::connecting(conn, self.config.max_frame, now);
        link.in_flight = self.handshake.len();
        out.write(conn, self.handshake.clone(), TrafficClass::Urgent);
        let mut timeout = self.config.connect_timeout;
        if !backoff.is_zero() {
            // The round trip may exceed the timeout, so the attempt continues instead of the next backoff.
            timeout += backoff.max(LinkConfig::SLOW_BACKOFF);
        }
        self.arm(conn, now + timeout);
        self.conns.insert(conn, peer);
        self.peers.insert(peer, Peer { state: State::Active { link, standby: None }, backoff });
    }

    /// Returns whether another peer can be added. At the limit, first removes the peers whose
    /// backoff has expired.
    fn has_capacity(&mut self, now: Time) -> bool {
        if self.peers.len() >= self.config.max_peers {
            self.forget_failed_peers(now, Duration::ZERO);
        }
        self.peers.len() < self.config.max_peers
    }

    /// Returns whether frames to `peer` are dropped because a connection attempt has just failed.
    pub(super) fn is_backing_off(&self, now: Time, peer: SocketAddr) -> bool {
        let state = self.peers.get(&key(peer)).map(|peer| &peer.state);
        matches!(state, Some(State::Backoff { until }) if now < *until)
    }

    /// Lets the next frame to each failed peer open a connection.
    pub(super) fn clear_backoffs(&mut self) {
        self.peers.retain(|_, peer| !matches!(peer.state, State::Backoff { .. }));
    }

    /// Removes the peers whose backoff ended at least `age` ago.
    fn forget_failed_peers(&mut self, now: Time, age: Duration) {
        self.peers
            .retain(|_, p| !matches!(p.state, State::Backoff { until } if until + age <= now));
    }

    /// Processes a socket event for a connection of this listener.
    pub(super) fn on_event(&mut self, now: Time, ev: RawEvent, out: &mut Out, sink: Sink<'_>) {
        match ev {
            RawEvent::Received { conn, bytes } => self.on_received(now, conn, bytes, out, sink),
            RawEvent::Written { conn, bytes } => {
                if !self.handshakes.is_empty() {
                    self.handshakes.remove(&conn);
                }
                if let Some(link) = self.link_mut(conn) {
                    link.in_flight = link.in_flight.saturating_sub(bytes);
                    link.retransmissions.record_write(bytes, link.in_flight);
                }
            }
            RawEvent::Accepted { conn, from, .. } => self.on_accepted(now, conn, from, out),
            RawEvent::Connected { conn } => self.on_connected(now, conn, out, sink),
            RawEvent::ConnectFailed { conn, refused } => {
                let why = if refused { Down::Refused } else { Down::Unreachable };
                self.on_disconnected(now, conn, why, out, sink);
            }
            RawEvent::Closed { conn, .. } => {
                self.non_members.remove(&conn);
                if self.unidentified.remove(&conn).is_some() {
                    self.disarm(conn);
                } else {
                    self.on_disconnected(now, conn, Down::Lost, out, sink);
                }
            }
            RawEvent::Datagram { .. }
            | RawEvent::Discovery { .. }
            | RawEvent::NoHubPeers
            | RawEvent::Lookup(..) => {}
        }
    }

    fn link_mut(&mut self, conn: ConnId) -> Option<&mut Link> {
        let peer = self.conns.get(&conn)?;
        match &mut self.peers.get_mut(peer)?.state {
            State::Active { link, .. } if link.conn == conn => Some(link),
            State::Active { standby, .. } => standby.as_mut().filter(|r| r.conn == conn),
            State::AwaitingPeerConnect { .. } | State::Backoff { .. } => None,
        }
    }

    #[cold]
    fn on_accepted(&mut self, now: Time, conn: ConnId, from: SocketAddr, out: &mut Out) {
        if self.closed {
            out.counters.unidentified += 1;
            return out.abort(conn);
        }
        self.accepted_count += 1;
        let decoder = StreamDecoder::acceptor(self.config.max_frame).with_context(self.config.wire);
        self.unidentified.insert(conn, Unidentified { decoder, order: self.accepted_count, from });
        self.arm(conn, now + self.config.handshake_timeout);
        self.non_members.insert(conn, NonMember::new(from, now));
    }

    #[cold]
    fn on_connected(&mut self, now: Time, conn: ConnId, out: &mut Out, sink: Sink<'_>) {
        let Some(peer) = self.conns.get(&conn).copied() else { return };
        let reads_loser = self.reads_losing_connection();
        let Some(State::Active { link, standby }) = self.peers.get_mut(&peer).map(|p| &mut p.state)
        else {
            return;
        };
        if link.conn != conn || link.phase != Phase::Connecting {
            return;
        }
        link.phase = Phase::Unconfirmed;
        self.handshakes.insert(conn, peer);
        let rejected = if reads_loser { None } else { standby.take() };
        self.arm(conn, now + LinkConfig::REJECTION_WINDOW);
        if let Some(standby) = rejected {
            // The outgoing connection and the standby are both new, so the one opened by the higher
            // address survives. That is the outgoing one: if the peer had the higher address, its
            // connection would have been adopted instead of kept as a standby.
            if standby.decoder.is_within_item() {
                out.trace(now, || crate::Trace::Mark(Mark::RejectedConnectionUnread));
            }
            self.remove_conn(standby.conn);
            out.counters.rejected += 1;
            out.close_gracefully(standby.conn);
        }
        out.counters.made += 1;
        out.link(now, peer, "connected");
        sink(LinkEvent::Up { peer, accepted: false });
    }

    fn on_received(
        &mut self,
        now: Time,
        conn: ConnId,
        bytes: Bytes,
        out: &mut Out,
        sink: Sink<'_>,
    ) {
        if let Some(pending) = self.unidentified.get_mut(&conn) {
            pending.decoder.push(bytes);
            match pending.decoder.next_item() {
                Ok(None) => return,
                Ok(Some(StreamItem::Handshake(h))) => {
                    if !self.on_handshake(now, conn, h, out, sink) {
                        return;
                    }
                }
                Ok(Some(StreamItem::Frame(_) | StreamItem::GracefulClose)) => {
                    unreachable!("the decoder returned a frame before the handshake")
                }
                Err(error) => {
                    let from = Some(pending.from);
                    self.unidentified.remove(&conn);
                    self.disarm(conn);
                    out.counters.garbage += 1;
                    out.abort(conn);
                    return sink(LinkEvent::InvalidData { from, error });
                }
            }
        } else if let Some(link) = self.link_mut(conn) {
            link.used = now;
            link.decoder.push(bytes);
        }
        self.read(now, conn, out, sink);
    }

    /// Passes all complete frames to `sink`.
    fn read(&mut self, now: Time, conn: ConnId, out: &mut Out, sink: Sink<'_>) {
        let Some(peer) = self.conns.get(&conn).copied() else { return };
        if self.is_unread_standby(peer, conn) {
            return;
        }
        let Some(link) = self.link_mut(conn) else { return };
        let young = link.phase == Phase::Unconfirmed;
        let mut frames = false;
        let end = loop {
            match link.decoder.next_item() {
                Ok(Some(StreamItem::Frame(bytes))) => {
                    frames = true;
                    if link.implementation == Implementation::Unknown {
                        link.implementation = Implementation::of_sender(out.wire, bytes.clone());
                    }
                    sink(LinkEvent::Frame { peer, bytes });
                }
                Ok(Some(StreamItem::GracefulClose)) => break Some(Down::Graceful),
                Ok(Some(StreamItem::Handshake(_)) | None) => break None,
                Err(error) => {
                    out.counters.garbage += 1;
                    sink(LinkEvent::InvalidData { from: Some(peer), error });
                    break Some(Down::Lost);
                }
            }
        };
        let is_partial = link.decoder.is_within_item();
        if let Some(non_member) = self.non_members.get_mut(&conn) {
            non_member.on_read(now, frames, is_partial);
        }
        if young && frames {
            self.establish(now, conn);
        }
        if let Some(why) = end {
            match why {
                Down::Graceful => out.close_after_peer(conn),
                Down::Refused | Down::Unreachable | Down::Lost => out.abort(conn),
            }
            self.on_disconnected(now, conn, why, out, sink);
        }
    }

    /// Returns whether `conn` is a standby that must not be read yet. If the outgoing connection
    /// survives, the peer sends the standby's frames again on it, so unreliable messages would be
    /// delivered twice. Like any connection, a standby buffers at most one frame's worth of bytes.
    fn is_unread_standby(&self, peer: SocketAddr, conn: ConnId) -> bool {
        let state = self.peers.get(&peer).map(|p| &p.state);
        !self.reads_losing_connection()
            && matches!(state, Some(State::Active { standby: Some(standby), .. })
                if standby.conn == conn && standby.decoder.buffered() <= self.config.max_frame)
    }

    /// Marks an outgoing connection as accepted by the peer.
    #[cold]
    fn establish(&mut self, now: Time, conn: ConnId) {
        self.disarm(conn);
        self.arm_idle(now, conn);
        if let Some(link) = self.link_mut(conn) {
            link.phase = Phase::Established;
            link.resend_buffer = ResendBuffer::default();
        }
        if let Some(peer) = self.conns.get(&conn).and_then(|a| self.peers.get_mut(a)) {
            peer.backoff = Duration::ZERO;
        }
    }

    /// Processes the handshake of an incoming connection. Returns whether the connection is kept.
    #[cold]
    fn on_handshake(
        &mut self,
        now: Time,
        conn: ConnId,
        handshake: Handshake,
        out: &mut Out,
        sink: Sink<'_>,
    ) -> bool {
        let Some(pending) = self.unidentified.remove(&conn) else { return false };
        self.disarm(conn);
        let named = handshake.peer.socket_addr().map(key);
        let is_from_named_host = |at: SocketAddr| at.ip() == pending.from.ip().to_canonical();
        let peer = match named {
            Some(at) if self.verifies_source && !is_from_named_host(at) => Some(key(pending.from)),
            _ => named,
        };
        let Some(peer) = peer.filter(|p| {
            *p != self.local_addr && (self.peers.contains_key(p) || self.has_capacity(now))
        }) else {
            out.counters.unidentified += 1;
            out.abort(conn);
            return false;
        };
        let is_local = |at: SocketAddr| {
            let ip = at.ip().to_canonical();
            ip.is_loopback() || ip == self.local_addr.ip()
        };
        if is_local(pending.from) && !named.is_some_and(is_local) {
            sink(LinkEvent::Proxied);
        }
        let link = Link::accepted(conn, pending.order, pending.decoder, now);
        match self.resolve_incoming(peer, &link) {
            IncomingDecision::Reject => {
                out.counters.rejected += 1;
                out.link(now, peer, "rejected");
                out.close_gracefully(conn);
                false
            }
            IncomingDecision::KeepAsStandby => {
                self.keep_as_standby(now, peer, link, out);
                true
            }
            IncomingDecision::Adopt => {
                out.link(now, peer, "accepted");
                self.adopt(now, peer, link, out);
                sink(LinkEvent::Up { peer, accepted: true });
                true
            }
        }
    }

    /// Decides whether the incoming connection `new` replaces the current connection to `peer`.
    fn resolve_incoming(&self, peer: SocketAddr, new: &Link) -> IncomingDecision {
        let Some(State::Active { link, .. }) = self.peers.get(&peer).map(|p| &p.state) else {
            return IncomingDecision::Adopt;
        };
        let is_lower = IpAddress::from(self.local_addr) < IpAddress::from(peer);
        let is_new = match link.phase {
            Phase::Connecting => false,
            Phase::Unconfirmed => true,
            // The peer's frames may overtake the handshake of the connection that it has abandoned.
            Phase::Established => new.since < link.since + LinkConfig::REJECTION_WINDOW,
        };
        match (link.origin, new.origin) {
            // The new connection was accepted before the current one, and only its handshake
            // arrived later. The current connection is the newer one, so it stays.
            (Origin::Incoming(old), Origin::Incoming(new)) if new < old => IncomingDecision::Reject,
            (Origin::Incoming(_), _) => IncomingDecision::Adopt,
            (Origin::Outgoing, _) if is_lower => IncomingDecision::Adopt,
            (Origin::Outgoing, _) if is_new && !self.reads_losing_connection() => {
                IncomingDecision::Reject
            }
            (Origin::Outgoing, _) => IncomingDecision::KeepAsStandby,
        }
    }

    /// Returns whether the losing one of two simultaneous connections is read until the peer closes
    /// it.
    ///
    /// FD_SOCK2 must read it: a JGroups peer does not repeat a request that it sent on the losing
    /// connection, and would suspect this member if it got no response. The transport does not read
    /// it, because the peer retransmits all frames of that connection.
    fn reads_losing_connection(&self) -> bool {
        matches!(self.port, Port::Layer(_))
    }

    /// Keeps an incoming connection as a standby until it is clear which connection survives.
    fn keep_as_standby(&mut self, now: Time, peer: SocketAddr, new: Link, out: &mut Out) {
        let conn = new.conn;
        let Some(State::Active { standby, .. }) = self.peers.get_mut(&peer).map(|p| &mut p.state)
        else {
            return;
        };
        let older = standby.replace(new);
        self.conns.insert(conn, peer);
        self.arm(conn, now + LinkConfig::STANDBY_PROMOTION_DELAY);
        if let Some(older) = older {
            self.remove_conn(older.conn);
            out.close_gracefully(older.conn);
        }
    }

    /// Makes `new` the connection to `peer`. Closes the previous connection, and retransmits the
    /// frames that may have been lost on it.
    fn adopt(&mut self, now: Time, peer: SocketAddr, mut new: Link, out: &mut Out) {
        self.conns.insert(new.conn, peer);
        let resend_buffer = match self.peers.remove(&peer).map(|p| p.state) {
            Some(State::Active { link, standby }) => {
                debug_assert!(standby.is_none(), "a standby is removed before it is adopted");
                self.remove_conn(link.conn);
                out.counters.rejected += 1;
                out.link(now, peer, "replaced");
                match link.phase {
                    Phase::Connecting => out.abort(link.conn),
                    Phase::Unconfirmed | Phase::Established => out.close_gracefully(link.conn),
                }
                link.resend_buffer
            }
            Some(State::AwaitingPeerConnect { rejected_conn, resend_buffer }) => {
                self.remove_conn(rejected_conn);
                resend_buffer
            }
            Some(State::Backoff { .. }) | None => ResendBuffer::default(),
        };
        for frame in resend_buffer.into_frames() {
            new.write(now, peer, frame, &self.config, out);
        }
        self.arm_idle(now, new.conn);
        out.counters.made += 1;
        let state = State::Active { link: new, standby: None };
        self.peers.insert(peer, Peer { state, backoff: Duration::ZERO });
    }

    /// Handles the end of a connection.
    #[cold]
    fn on_disconnected(
        &mut self,
        now: Time,
        conn: ConnId,
        why: Down,
        out: &mut Out,
        sink: Sink<'_>,
    ) {
        if self.link_mut(conn).is_none() {
            // Ignore further events of a rejected connection, whose id remains only for the timer.
            return;
        }
        let Some(peer) = self.remove_conn(conn) else { return };
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        let State::Active { link, standby } = &mut entry.state else { return };
        if link.conn != conn {
            *standby = None;
            return;
        }
        if let Some(standby) = standby.take() {
            return self.promote(now, peer, standby, out, sink);
        }
        let is_lower = IpAddress::from(self.local_addr) < IpAddress::from(peer);
        if why == Down::Graceful && link.phase == Phase::Unconfirmed && is_lower {
            let resend_buffer = core::mem::take(&mut link.resend_buffer);
            entry.state = State::AwaitingPeerConnect { rejected_conn: conn, resend_buffer };
            self.conns.insert(conn, peer);
            self.arm(conn, now + LinkConfig::PEER_CONNECT_WAIT);
            return;
        }
        if link.phase == Phase::Established || why == Down::Graceful {
            self.peers.remove(&peer);
        } else {
            entry.backoff = if entry.backoff < LinkConfig::SLOW_BACKOFF {
                LinkConfig::FIRST_BACKOFF.max(entry.backoff * 2)
            } else {
                LinkConfig::MAX_BACKOFF.min(entry.backoff * 103 / 100)
            };
            // The time by which an attempt has exceeded the configured timeout counts as backoff.
            let failed_at = match link.phase {
                Phase::Connecting => now.min(link.since + self.config.connect_timeout),
                Phase::Unconfirmed | Phase::Established => now,
            };
            entry.state = State::Backoff { until: now.max(failed_at + entry.backoff) };
            out.counters.failed += 1;
            self.forget_failed_peers(now, LinkConfig::MAX_BACKOFF);
        }
        out.link(now, peer, why.into());
        sink(LinkEvent::Down { peer, why });
    }

    /// Replaces the outgoing connection with its standby.
    fn promote(
        &mut self,
        now: Time,
        peer: SocketAddr,
        standby: Link,
        out: &mut Out,
        sink: Sink<'_>,
    ) {
        let conn = standby.conn;
        self.disarm(conn);
        self.adopt(now, peer, standby, out);
        sink(LinkEvent::Up { peer, accepted: true });
        self.read(now, conn, out, sink);
    }

    /// Fires the timers that are due.
    pub(super) fn advance(&mut self, now: Time, out: &mut Out, sink: Sink<'_>) {
        let horizon = self.timers.horizon();
        while let Some((_, key)) = self.timers.take_due(now, horizon, |_| true) {
            self.on_timer(now, ConnId(key.0), out, sink);
        }
    }

    pub(super) fn has_due_timer(&self, now: Time) -> bool {
        self.timers.next_deadline().is_some_and(|at| at <= now)
    }

    #[cold]
    fn on_timer(&mut self, now: Time, conn: ConnId, out: &mut Out, sink: Sink<'_>) {
        if self.unidentified.remove(&conn).is_some() {
            out.counters.unidentified += 1;
            return out.abort(conn);
        }
        let Some(peer) = self.conns.get(&conn).copied() else { return };
        match self.peers.get_mut(&peer).map(|p| &mut p.state) {
            Some(State::Active { link, .. }) if link.conn == conn => match link.phase {
                Phase::Connecting => {
                    out.abort(conn);
                    self.on_disconnected(now, conn, Down::Unreachable, out, sink);
                }
                Phase::Unconfirmed => self.establish(now, conn),
                Phase::Established => self.close_if_idle(now, peer, conn, out, sink),
            },
            Some(State::Active { standby, .. }) => {
                if let Some(standby) = standby.take() {
                    self.promote(now, peer, standby, out, sink);
                }
            }
            Some(State::AwaitingPeerConnect { resend_buffer, .. }) => {
                // The expected connection from the peer did not arrive.
                let resend_buffer = core::mem::take(resend_buffer);
                self.remove_conn(conn);
                self.peers.remove(&peer);
                self.connect(now, peer, out);
                for frame in resend_buffer.into_frames() {
                    self.send(now, peer, frame, out);
                }
            }
            Some(State::Backoff { .. }) | None => {}
        }
    }

    /// Closes the connections to peers outside `keep`, and clears their backoff. Connections
    /// younger than two seconds are kept, because they may belong to joining members.
    #[cold]
    pub(super) fn retain(&mut self, now: Time, keep: &[SocketAddr], out: &mut Out) {
        for peer in self.peers.keys().copied().collect::<Vec<_>>() {
            let is_old = match &self.peers[&peer].state {
                State::Active { link, .. } => link.since + LinkConfig::REJECTION_WINDOW <= now,
                State::AwaitingPeerConnect { .. } => false,
                State::Backoff { .. } => true,
            };
            if is_old && !keep.iter().any(|k| key(*k) == peer) {
                self.close(now, peer, out);
            }
        }
    }

    /// Closes the connection to one peer, gracefully if possible.
    pub(super) fn close(&mut self, now: Time, peer: SocketAddr, out: &mut Out) {
        let Some(entry) = self.peers.remove(&key(peer)) else { return };
        match entry.state {
            State::Active { link, standby } => {
                out.link(now, peer, "closed");
                for link in standby.into_iter().chain([link]) {
                    self.remove_conn(link.conn);
                    // Do not wait for a stuck peer to drain its queue. Wait for a pending connect
                    // only at shutdown, when it carries this member's final messages.
                    let abandon_connect = link.phase == Phase::Connecting && !self.closed;
                    if link.in_flight > LinkConfig::MAX_RESEND_BYTES || abandon_connect {
                        out.abort(link.conn);
                    } else {
                        out.close_gracefully(link.conn);
                    }
                }
            }
            State::AwaitingPeerConnect { rejected_conn, .. } => {
                self.remove_conn(rejected_conn);
            }
            State::Backoff { .. } => {}
        }
    }

    /// Closes all connections, gracefully if possible. No connection is opened or accepted
    /// afterwards.
    #[cold]
    pub(super) fn shutdown(&mut self, now: Time, out: &mut Out) {
        self.closed = true;
        for peer in self.peers.keys().copied().collect::<Vec<_>>() {
            self.close(now, peer, out);
        }
        for (conn, _) in core::mem::take(&mut self.unidentified) {
            out.abort(conn);
        }
        self.non_members.clear();
        self.timers.clear();
    }

    /// Returns the time at which [`Links::advance`] must be called next.
    pub(super) fn deadline(&self) -> Option<Time> {
        if self.non_members.is_empty() {
            return self.timers.next_deadline();
        }
        let frames = self.non_members.values().filter_map(NonMember::deadline);
        frames.chain(self.timers.next_deadline()).min()
    }

    fn arm(&mut self, conn: ConnId, at: Time) {
        self.timers.arm(0, TimerKey(conn.0), at);
    }

    fn disarm(&mut self, conn: ConnId) {
        self.timers.disarm(0, TimerKey(conn.0));
    }

    /// Removes a connection's id and timer. Returns its peer.
    fn remove_conn(&mut self, conn: ConnId) -> Option<SocketAddr> {
        self.disarm(conn);
        self.handshakes.remove(&conn);
        self.conns.remove(&conn)
    }
}

// Expiry of idle connections (JGroups `conn_expire_time`).
impl Links {
    /// Arms the idle timer of an established connection.
    pub(super) fn arm_idle(&mut self, now: Time, conn: ConnId) {
        if let Some(idle) = self.idle {
            self.arm(conn, now + idle);
        }
    }

    /// Closes a connection that has been idle for too long, or else arms its idle timer again.
    pub(super) fn close_if_idle(
        &mut self,
        now: Time,
        peer: SocketAddr,
        conn: ConnId,
        out: &mut Out,
        sink: Sink<'_>,
    ) {
        let (Some(idle), Some(link)) = (self.idle, self.link_mut(conn)) else { return };
        let until = link.used + idle;
        if now < until || link.in_flight > 0 {
            let next_check = until.max(now + idle / 2);
            return self.arm(conn, next_check);
        }
        self.close(now, peer, out);
        sink(LinkEvent::Down { peer, why: Down::Graceful });
    }
}

// The connections of non-members; see [`super::non_members`].
impl Links {
    pub(super) fn has_non_members(&self) -> bool {
        !self.non_members.is_empty()
    }

    /// Returns the resources that each connection of a non-member uses. Connections that have ended,
    /// or whose peer `is_member` accepts, are no longer tracked.
    #[cold]
    pub(super) fn non_member_usage(
        &mut self,
        is_member: impl Fn(SocketAddr) -> bool,
    ) -> Vec<Usage> {
        let mut usage = Vec::new();
        for (conn, state) in core::mem::take(&mut self.non_members) {
            let bytes = match (self.unidentified.get(&conn), self.conns.get(&conn).copied()) {
                (Some(pending), _) => Some(pending.decoder.buffered()),
                (None, Some(peer)) if !is_member(peer) => {
                    self.link_mut(conn).map(|link| link.decoder.buffered() + link.in_flight)
                }
                (None, _) => None,
            };
            if let Some(bytes) = bytes {
                self.non_members.insert(conn, state);
                usage.push(Usage { conn, bytes, state });
            }
        }
        usage
    }
}
