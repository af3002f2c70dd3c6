//! The TCP connections of a layer other than the transport; see [`StreamOp`].
//!
//! FD_SOCK2 is such a layer. All handles that it opens to a peer share one connection, which the
//! peer may use too.

use super::frames::StreamFrame;
use super::link::{Down, LinkConfig, LinkEvent};
use super::links::Links;
use super::out::Out;
use super::{Port, RawEvent};
use crate::stack::net::Listener;
use crate::stack::net::{ConnId, NetEvent, StreamEvent, StreamOp, without_scope};
use crate::wire::ProtId;
use crate::wire::tcp::encode_frame_length;
use crate::{Time, VecMap};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use core::net::SocketAddr;

/// Maps a layer's handles (the [`ConnId`]s that it chooses) to physical connections.
#[derive(Debug)]
pub(super) struct Streams {
    /// The protocol id of the layer.
    pub(super) owner: ProtId,
    pub(super) links: Links,
    /// The ports on which a member's listener for this layer may be. `None` allows any port.
    pub(super) listener: Option<Listener>,
    users: VecMap<SocketAddr, Users>,
    /// The peer of each handle.
    handles: VecMap<ConnId, SocketAddr>,
    /// Events for the layer, in order.
    events: VecDeque<NetEvent>,
}

/// The users of the connection to one peer.
#[derive(Debug, Default)]
struct Users {
    /// The layer's handles, and whether each was reported as connected.
    handles: Vec<(ConnId, bool)>,
    /// Whether the peer uses the connection.
    peer: bool,
}

impl Streams {
    /// `local_addr` is the address of the layer's listener, and `index` its position among the listeners.
    pub(super) fn new(
        owner: ProtId,
        index: usize,
        local_addr: SocketAddr,
        config: LinkConfig,
    ) -> Self {
        let config = LinkConfig { max_frame: LinkConfig::MAX_LAYER_FRAME, ..config };
        Self {
            owner,
            links: Links::new(Port::Layer(owner), local_addr, config).with_id_range(index as u64),
            listener: None,
            users: VecMap::new(),
            handles: VecMap::new(),
            events: VecDeque::new(),
        }
    }

    #[cold]
    pub(super) fn perform(&mut self, now: Time, op: StreamOp, out: &mut Out) {
        match op {
            StreamOp::Connect { conn, to } => self.connect(now, conn, without_scope(to), out),
            StreamOp::Send { conn, frame } => {
                if let Some(peer) = self.handles.get(&conn) {
                    self.send(now, *peer, &frame, out);
                }
            }
            StreamOp::Reply { peer, frame } => {
                if self.links.is_open_or_pending(peer) {
                    self.users.entry(peer).or_default().peer = true;
                }
                self.send(now, peer, &frame, out);
            }
            StreamOp::Close { conn } => self.close(now, conn, out),
        }
    }

    fn connect(&mut self, now: Time, conn: ConnId, to: SocketAddr, out: &mut Out) {
        // FD_SOCK2 tries a range of ports to find a peer's listener. If the peer is on this host,
        // the range includes this member's own port, which is reported as refused so that the
        // search moves on.
        if self.links.is_local_addr(to) {
            return self.emit(StreamEvent::Failed { conn, refused: true });
        }
        let connected = self.links.is_up(to);
        self.users.entry(to).or_default().handles.push((conn, connected));
        self.handles.insert(conn, to);
        if connected {
            return self.emit(StreamEvent::Connected { conn });
        }
        self.links.connect(now, to, out);
        if !self.links.is_open_or_pending(to) {
            self.down(to, Down::Unreachable);
        }
    }

    fn send(&mut self, now: Time, peer: SocketAddr, frame: &Bytes, out: &mut Out) {
        if self.links.is_open_or_pending(peer) {
            let mut bytes = BytesMut::with_capacity(4 + frame.len());
            encode_frame_length(frame.len(), &mut bytes);
            bytes.extend_from_slice(frame);
            self.links.send(now, peer, StreamFrame::ordered(bytes.freeze()), out);
        }
    }

    fn close(&mut self, now: Time, conn: ConnId, out: &mut Out) {
        let Some(peer) = self.handles.remove(&conn) else { return };
        let Some(users) = self.users.get_mut(&peer) else { return };
        users.handles.retain(|(handle, _)| *handle != conn);
        if users.handles.is_empty() && !users.peer {
            self.users.remove(&peer);
            self.links.close(now, peer, out);
        }
    }

    /// Processes a socket event; see [`Streams::poll`].
    pub(super) fn receive(&mut self, now: Time, ev: RawEvent, out: &mut Out) {
        let mut events = Vec::new();
        self.links.on_event(now, ev, out, &mut |ev| events.push(ev));
        self.translate(events);
    }

    /// Fires the timers that are due; see [`Streams::poll`].
    pub(super) fn advance(&mut self, now: Time, out: &mut Out) {
        if !self.links.has_due_timer(now) {
            return;
        }
        let mut events = Vec::new();
        self.links.advance(now, out, &mut |ev| events.push(ev));
        self.translate(events);
    }

    /// Returns the next event for the layer.
    pub(super) fn poll(&mut self) -> Option<NetEvent> {
        self.events.pop_front()
    }

    fn emit(&mut self, event: StreamEvent) {
        self.events.push_back(NetEvent::Stream(self.owner, event));
    }

    #[cold]
    fn translate(&mut self, events: Vec<LinkEvent>) {
        for ev in events {
            match ev {
                LinkEvent::Frame { peer, bytes } => {
                    self.emit(StreamEvent::Frame { peer, frame: bytes })
                }
                LinkEvent::InvalidData { from, error } => {
                    self.events.push_back(NetEvent::Undecodable { error, from });
                }
                LinkEvent::Up { peer, accepted } => self.up(peer, accepted),
                LinkEvent::Proxied => self.emit(StreamEvent::Proxied),
                LinkEvent::Down { peer, why } => self.down(peer, why),
            }
        }
    }

    /// Reports the pending handles to `peer` as connected.
    fn up(&mut self, peer: SocketAddr, accepted: bool) {
        let users = self.users.entry(peer).or_default();
        users.peer |= accepted;
        for (conn, connected) in users.handles.iter_mut().filter(|(_, connected)| !connected) {
            *connected = true;
            let event = StreamEvent::Connected { conn: *conn };
            self.events.push_back(NetEvent::Stream(self.owner, event));
        }
    }

    /// Reports the handles to `peer` as closed or failed, and removes them.
    fn down(&mut self, peer: SocketAddr, why: Down) {
        let Some(users) = self.users.remove(&peer) else { return };
        for (conn, connected) in users.handles {
            self.handles.remove(&conn);
            self.emit(match connected {
                true => StreamEvent::Closed { conn, graceful: why == Down::Graceful },
                false => StreamEvent::Failed { conn, refused: why == Down::Refused },
            });
        }
    }
}
