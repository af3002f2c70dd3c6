//! Tests of the limits on the connections of non-members, on a node that has formed a group alone.

use crate::node::dialer::{MAX_ATTEMPTS, MAX_WAITING, MIN_ATTEMPT_TIME};
use crate::node::non_members::{Budget, FRAME_TIMEOUT, MAX_BYTES, MAX_CONNECTIONS};
use crate::node::*;
use crate::plan::StackPlan;
use crate::stack::net::{ConnId, OutFrame, Route};
use crate::wire::tcp::Handshake;
use crate::wire::{Encode, ProtId, Version};
use crate::{Duration, GroupChange, View};
use alloc::sync::Arc;
use bytes::Bytes;

const MONITOR: Port = Port::Layer(ProtId::FD_SOCK2);

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn stranger(n: usize) -> SocketAddr {
    ([10, 9, 0, 5], 20_000 + n as u16).into()
}

struct Victim {
    node: Node,
    now: Time,
    accepted: u64,
}

impl Victim {
    /// Creates a node whose view has one other member, at port 7810.
    fn new() -> Self {
        let (local, other) = (Uuid::new(1, 1), Uuid::new(2, 2));
        let listeners = [(ProtId::FD_SOCK2, at(7900))].into();
        let bound = Bound { transport: at(7800), listeners, socket: Default::default() };
        let env = NodeEnv { local, name: "A".into(), bound, seed: 1, tracing: false };
        let mut node = Node::new(&StackPlan::tcp([at(7800)]), env).unwrap();
        let group = &mut node.stack.inner.group;
        group.apply(GroupChange::View(Some(Arc::new(View::new(1, local, [local, other])))));
        group.apply(GroupChange::Learn { member: other, name: None, physical: Some(at(7810)) });
        Self { node, now: Time::ZERO, accepted: 0 }
    }

    /// Accepts a connection whose handshake names the port `peer`.
    fn accept(&mut self, port: Port, peer: u16) -> ConnId {
        self.accept_from(at(40_000), port, at(peer))
    }

    fn accept_from(&mut self, from: SocketAddr, port: Port, peer: SocketAddr) -> ConnId {
        let conn = ConnId(RawOp::ACCEPTED + self.accepted);
        self.accepted += 1;
        self.node.receive(self.now, RawEvent::Accepted { conn, port, from });
        self.read(conn, &Handshake { version: Version::CURRENT, peer: peer.into() }.to_bytes());
        conn
    }

    fn read(&mut self, conn: ConnId, bytes: &[u8]) {
        self.node
            .receive(self.now, RawEvent::Received { conn, bytes: Bytes::copy_from_slice(bytes) });
    }

    /// Advances the time, and returns the connections that the node has closed.
    fn closed_after(&mut self, delay: Duration) -> Vec<ConnId> {
        self.now += delay;
        self.node.advance(self.now, false);
        let closed = |op| if let RawOp::Close { conn, .. } = op { Some(conn) } else { None };
        core::iter::from_fn(|| self.node.poll_raw()).filter_map(closed).collect()
    }

    /// Sends an empty packet to each of these ports.
    fn send(&mut self, ports: impl IntoIterator<Item = u16>) {
        let route = Route::Peers(ports.into_iter().map(at).collect());
        let (src, cluster) = (Uuid::new(1, 1), Bytes::new());
        let messages = [crate::wire::Message::default().into()].into();
        self.node.perform(
            self.now,
            NetOp::Frame(OutFrame {
                route,
                dest: None,
                src,
                cluster,
                messages,
                padding_limit: None,
            }),
        );
    }

    /// Returns the connections that the node has begun to open, with their ports.
    fn dialled(&mut self) -> Vec<(ConnId, u16)> {
        let dialled = |op| {
            if let RawOp::Connect { conn, to, .. } = op { Some((conn, to.port())) } else { None }
        };
        core::iter::from_fn(|| self.node.poll_raw()).filter_map(dialled).collect()
    }

    fn evictions(&self) -> u64 {
        self.node
            .stack()
            .foreign_traffic()
            .rejected
            .get(&Rejection::NonMemberLimit)
            .map_or(0, |r| r.1.times)
    }
}

#[test]
fn new_connections_replace_silent_ones() {
    let mut v = Victim::new();
    let members = [v.accept(Port::Transport, 7810), v.accept(MONITOR, 7910)];
    let active = v.accept(Port::Transport, 19_999);
    v.read(active, &[0, 0, 0, 1, 7]);
    let idle: Vec<_> =
        (0..MAX_CONNECTIONS + 2).map(|n| v.accept(Port::Transport, 20_000 + n as u16)).collect();
    assert_eq!(v.closed_after(Duration::ZERO), idle[..3]);
    assert_eq!(v.node.poll_deadline(), Some(Time::ZERO + FRAME_TIMEOUT));
    let mut rest = v.closed_after(FRAME_TIMEOUT);
    rest.sort();
    assert_eq!(rest, idle[3..], "only {members:?} and {active:?} stay open");
    assert_eq!(v.evictions(), idle.len() as u64);
}

#[test]
fn connections_without_handshake_are_bounded() {
    let mut v = Victim::new();
    for n in 0..=MAX_CONNECTIONS as u64 {
        let conn = ConnId(RawOp::ACCEPTED + n);
        v.node.receive(v.now, RawEvent::Accepted { conn, port: Port::Transport, from: at(4000) });
    }
    assert_eq!(v.closed_after(Duration::ZERO), [ConnId(RawOp::ACCEPTED)]);
}

#[test]
fn unfinished_frames_of_non_members_are_bounded() {
    let mut v = Victim::new();
    let sizes = [(7810, MAX_BYTES + 1), (20_000, MAX_BYTES / 2), (20_001, MAX_BYTES / 2 + 1)];
    let conns = sizes.map(|(peer, size)| {
        let conn = v.accept(Port::Transport, peer);
        v.read(conn, &60_000_000u32.to_be_bytes());
        v.read(conn, &std::vec![0; size]);
        conn
    });
    assert_eq!(v.closed_after(Duration::ZERO), [conns[2]]);
    // A byte now and then does not extend the deadline.
    assert_eq!(v.closed_after(FRAME_TIMEOUT / 2), []);
    v.read(conns[1], &[0]);
    assert_eq!(v.closed_after(FRAME_TIMEOUT / 2), [conns[1]]);
}

#[test]
fn monitor_connection_accepts_only_small_frames() {
    let mut v = Victim::new();
    let conn = v.accept(MONITOR, 7910);
    v.read(conn, &100_000u32.to_be_bytes());
    assert_eq!(v.closed_after(Duration::ZERO), [conn]);
}

#[test]
fn attempts_to_non_members_are_bounded_and_never_delay_a_member() {
    let mut v = Victim::new();
    v.send(20_000..22_000);
    let first = v.dialled();
    assert_eq!(first.len(), MAX_ATTEMPTS);
    v.send([7810]);
    assert!(matches!(v.dialled()[..], [(_, 7810)]));

    v.node.receive(v.now, RawEvent::Connected { conn: first[0].0 });
    v.node.receive(v.now, RawEvent::ConnectFailed { conn: first[1].0, refused: true });
    v.node.advance(v.now, false);
    let oldest_waiting = 22_000 - MAX_WAITING as u16;
    assert!(v.dialled().iter().map(|(_, port)| *port).eq([oldest_waiting, oldest_waiting + 1]));

    // Addresses that never respond make room for the rest.
    let mut last = None;
    for _ in 0..MAX_WAITING / MAX_ATTEMPTS {
        v.now += MIN_ATTEMPT_TIME;
        assert!(v.node.poll_deadline().is_some_and(|at| at <= v.now));
        v.node.advance(v.now, false);
        last = v.dialled().pop();
        let TransportIo::Mesh(mesh) = &v.node.io else { panic!("not TCP") };
        assert!(mesh.links.connected_peers().count() <= MAX_ATTEMPTS + 2);
    }
    assert!(matches!(last, Some((_, 21_999))), "{last:?}");
}

#[test]
fn peers_that_refused_a_connection_are_forgotten() {
    let mut v = Victim::new();
    for port in 20_000..20_010 {
        v.now += Duration::from_secs(1);
        v.send([port]);
        let (conn, _) = v.dialled()[0];
        v.node.receive(v.now, RawEvent::ConnectFailed { conn, refused: true });
    }
    let state = alloc::format!("{:?}", v.node.io);
    assert!(state.contains(":20009") && !state.contains(":20000"), "{state}");
}

#[test]
fn idle_connections_displace_only_those_of_their_source_and_listener() {
    let mut v = Victim::new();
    for (port, limit) in [(MONITOR, Budget::LAYER.connections), (Port::Transport, MAX_CONNECTIONS)]
    {
        let idle: Vec<_> =
            (0..limit).map(|n| v.accept_from(stranger(n), port, stranger(n))).collect();
        idle.iter().for_each(|conn| v.read(*conn, &[0, 0, 0, 1, 0]));
        assert_eq!(v.closed_after(Duration::ZERO), []);
        v.accept(port, 19_999);
        assert_eq!(v.closed_after(Duration::ZERO), [idle[0]]);
        let (_, traffic) = &v.node.stack().foreign_traffic().rejected[&Rejection::NonMemberLimit];
        assert_eq!(traffic.from, Some(stranger(0)));
    }
}

#[test]
fn buffered_bytes_displace_only_connections_of_their_source() {
    let mut v = Victim::new();
    let conns = [(at(19_999), 4), (stranger(0), 3), (stranger(1), 2)].map(|(from, eighths)| {
        let conn = v.accept_from(from, Port::Transport, from);
        v.read(conn, &60_000_000u32.to_be_bytes());
        v.read(conn, &std::vec![0; MAX_BYTES / 8 * eighths]);
        conn
    });
    assert_eq!(v.closed_after(Duration::ZERO), [conns[1]]);
}

#[test]
fn untrusted_connection_from_another_host_does_not_replace_that_of_a_member() {
    let mut v = Victim::new();
    v.node.trust_only_transport();
    v.accept(MONITOR, 7910);
    let impostor = v.accept_from(stranger(0), MONITOR, at(7910));
    assert_eq!(v.closed_after(Duration::ZERO), []);
    assert_eq!(v.closed_after(FRAME_TIMEOUT), [impostor]);
}
