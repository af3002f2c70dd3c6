//! Tests of the transport in isolation. The stack has two layers: the transport, and above it a
//! `Probe` layer that records events.
//!
//! The member under test is member 1.

use super::*;
use crate::stack::net::{OutFrame, Route};
use crate::testing::test_stack::{Probe, id, view};
use crate::types::send;
use crate::wire::header::{Rtt, TpHeader};
use crate::wire::{Address, Body, Flags, Frame, FrameBody, Header, Version};
use crate::{
    AppEvent, Command, DiscoveryEvent, DropReason, Env, GroupChange, MembershipEvent, MessageBatch,
    OpId, OpResult, Stack, ViewChange, wire,
};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use std::sync::Mutex;

const CLUSTER: &[u8] = b"test";

struct TestTransport {
    stack: Stack,
    now: Time,
    events: Arc<Mutex<Vec<(Dir, Event)>>>,
}

fn at(member: u64) -> SocketAddr {
    ([127, 0, 0, 1], 7000 + member as u16).into()
}

impl TestTransport {
    /// Creates member 1, connected over the given transport.
    fn on(config: impl Into<TransportConfig>) -> Self {
        let events = Arc::default();
        let transport = Self::below(Probe(Arc::clone(&events)), config);
        Self { events, ..transport }
    }

    /// Like [`Self::on`], with `top` in place of the probe.
    fn below(top: impl Protocol, config: impl Into<TransportConfig>) -> Self {
        let layers: Vec<Box<dyn Protocol>> =
            [Box::new(Transport::new(config)) as _, Box::new(top) as _].into();
        let env = Env { local: id(1), name: "M1".into(), physical: at(1), seed: 1, tracing: true };
        let mut stack = Stack::new(layers, env);
        stack.submit(Time::ZERO, Command::Connect { cluster: Bytes::from_static(CLUSTER) });
        Self { stack, now: Time::ZERO, events: Arc::default() }
    }

    fn udp() -> Self {
        Self::on(UdpConfig::default())
    }

    fn tcp() -> Self {
        Self::on(TcpConfig::default())
    }

    fn add_addresses(&mut self, members: &[u64]) {
        for m in members {
            let physical = Some(at(*m));
            let change = GroupChange::Learn { member: id(*m), name: None, physical };
            self.stack.inject_change(change);
        }
    }

    fn learn_address(&mut self, member: u64) {
        self.add_addresses(&[member]);
        self.stack.inject_event(
            self.now,
            1,
            Dir::Down,
            Event::Discovery(DiscoveryEvent::AddressLearned(id(member))),
        );
    }

    fn install(&mut self, n: u64, members: &[u64]) {
        let v = view(n, members);
        self.stack.inject_change(GroupChange::View(Some(Arc::clone(&v))));
        self.stack.inject_event(
            self.now,
            1,
            Dir::Down,
            Event::Membership(MembershipEvent::View(ViewChange::new(
                None,
                v,
                self.stack.group().local,
            ))),
        );
    }

    fn send(&mut self, m: wire::Message) {
        self.send_as(m, None);
    }

    fn send_as(&mut self, message: wire::Message, op: Option<u64>) {
        let op = op.map(OpId);
        let send = send::SendRequest { op, message, try_only: false, deadline: None, sync: None };
        self.stack.submit(self.now, Command::Send(send));
    }

    fn receive(&mut self, from: Option<SocketAddr>, body: FrameBody) {
        let frame = Frame { version: Version::CURRENT, multicast: false, body };
        self.stack.receive(self.now, NetEvent::Frame { frame, from });
    }

    /// Receives a single-message packet from `from`.
    fn arrive(&mut self, from: u64, m: wire::Message) {
        self.receive(Some(at(from)), FrameBody::Single(with_sender(from, m)));
    }

    /// Receives a list of messages from `from` with the cluster name `cluster`.
    fn arrive_list(&mut self, from: u64, cluster: Option<&[u8]>, ms: Vec<wire::Message>) {
        let messages = ms.into_iter().map(|m| with_sender(from, m)).collect();
        let cluster = cluster.map(Bytes::copy_from_slice);
        let src = Some(id(from).into());
        self.receive(Some(at(from)), FrameBody::List { dest: None, src, cluster, messages });
    }

    fn advance(&mut self, d: Duration) {
        self.now += d;
        self.stack.advance(self.now, false);
        self.stack.end_turn(self.now);
    }

    fn ops(&mut self) -> Vec<NetOp> {
        self.stack.end_turn(self.now);
        core::iter::from_fn(|| self.stack.poll_net()).collect()
    }

    fn frames(&mut self) -> Vec<OutFrame> {
        let frame = |op| if let NetOp::Frame(f) = op { Some(f) } else { None };
        self.ops().into_iter().filter_map(frame).collect()
    }

    fn app_events(&mut self) -> Vec<AppEvent> {
        core::iter::from_fn(|| self.stack.poll_app()).collect()
    }

    /// Returns the deliveries as (sender, payload lengths).
    fn delivered(&mut self) -> Vec<(Uuid, Vec<usize>)> {
        let app_events = self.app_events().into_iter();
        app_events
            .filter_map(|e| match e {
                AppEvent::Deliver(MessageBatch::List(d)) => {
                    Some((d.from, d.messages.iter().map(|m| m.length()).collect()))
                }
                _ => None,
            })
            .collect()
    }

    /// Returns the number of address lookups for member `m`.
    fn lookups(&self, m: u64) -> usize {
        let events = self.events.lock().unwrap();
        events
            .iter()
            .filter(
                |(_, e)| matches!(e, Event::Discovery(DiscoveryEvent::AddressNeeded(x)) if *x == id(m)),
            )
            .count()
    }

    fn dropped(&self, why: DropReason) -> u64 {
        self.stack.dropped(why)
    }
}

fn with_sender(from: u64, mut m: wire::Message) -> wire::Message {
    m.src.get_or_insert(id(from).into());
    m
}

/// Returns a multicast of `n` bytes.
fn to_all(n: usize) -> wire::Message {
    wire::Message::multicast(Body::bytes(alloc::vec![1; n]))
}

/// Returns a unicast of `n` bytes to member `m`.
fn to(m: u64, n: usize) -> wire::Message {
    wire::Message::unicast(id(m), Body::bytes(alloc::vec![1; n]))
}

/// Returns a transport header.
fn tp(cluster: &'static [u8], rtt: Rtt) -> Header {
    Header::Tp(TpHeader { cluster: Some(Bytes::from_static(cluster)), rtt })
}

// Sending.

#[test]
fn send_sets_source_and_cluster_and_resolves_token() {
    let mut t = TestTransport::udp();
    t.send_as(to_all(10), Some(7));
    let frames = t.frames();
    let m = &frames[0].messages[0];
    assert_eq!(frames[0].route, Route::Multicast);
    assert_eq!(m.src, Some(id(1).into()));
    let (mut packet, src) = (Vec::new(), id(1).into());
    frame_writer(None, &src, &frames[0].cluster).encode_single(m, &mut packet);
    let sent = Frame::decode(packet.into()).expect("a valid packet");
    assert_eq!(sent.messages()[0].headers.get(ProtId::TP), Some(&tp(CLUSTER, Rtt::None)));
    let sent =
        |e: &AppEvent| matches!(e, AppEvent::Resolved { op: OpId(7), result: OpResult::Sent });
    assert!(t.app_events().iter().any(sent));
    assert_eq!(t.stack.tokens_outstanding(), 0);
}

#[test]
fn turn_is_bundled_per_destination_in_order() {
    let mut t = TestTransport::udp();
    t.add_addresses(&[2]);
    for n in 1..=3 {
        t.send(to_all(n));
        t.send(to(2, 10 + n));
    }
    let frames = t.frames();
    let lengths: Vec<Vec<usize>> =
        frames.iter().map(|f| f.messages.iter().map(|m| m.length()).collect()).collect();
    assert_eq!(lengths, [[1, 2, 3], [11, 12, 13]]);
    assert_eq!(frames[1].route, Route::Peer(at(2)));
    assert_eq!(frames[1].dest, Some(id(2).into()));
}

#[test]
fn full_frame_is_sent_before_end_of_turn() {
    let mut t = TestTransport::udp();
    t.send(to_all(40_000));
    assert!(t.stack.poll_net().is_none());
    t.send(to_all(40_000));
    assert!(t.stack.poll_net().is_some());
}

#[test]
fn multicasts_loop_back_with_headers_unless_disabled() {
    let mut t = TestTransport::udp();
    t.send(to_all(5).with_header(ProtId::MERGE3, Header::Heartbeat));
    let mut quiet = to_all(6);
    quiet.hints = wire::Hints::DONT_LOOPBACK;
    t.send(quiet);
    let app_events = t.app_events();
    let [AppEvent::Deliver(MessageBatch::List(d))] = &app_events[..] else {
        panic!("one delivery, not {app_events:?}")
    };
    assert_eq!((d.from, d.messages[0].length()), (id(1), 5));
    assert!(d.messages[0].headers.get(ProtId::MERGE3).is_some());
}

#[test]
fn unicasts_to_self_bypass_the_network() {
    let mut t = TestTransport::udp();
    t.send(to(1, 5));
    t.send(wire::Message::unicast(Address::from(at(1)), Body::bytes(alloc::vec![1; 6])));
    assert_eq!(t.delivered().len(), 2);
    assert!(t.frames().is_empty());
}

#[test]
fn a_physical_destination_needs_no_address_book() {
    let mut t = TestTransport::tcp();
    t.send(wire::Message::unicast(Address::from(at(9)), Body::Empty));
    assert_eq!(t.frames()[0].route, Route::Peer(at(9)));
}

#[test]
fn message_larger_than_a_datagram_is_refused() {
    let mut t = TestTransport::udp();
    t.send_as(to_all(UdpConfig::MAX_DATAGRAM), Some(1));
    let refused = |e: &AppEvent| {
        matches!(
            e,
            AppEvent::Resolved { result: OpResult::Refused(SendRefusal::TooLarge { .. }), .. }
        )
    };
    assert!(t.app_events().iter().any(refused));
    assert!(t.frames().is_empty());
}

// Unknown addresses.

#[test]
fn unicast_is_queued_until_address_is_learned() {
    let mut t = TestTransport::tcp();
    t.send(to(2, 1));
    t.send(to(2, 2));
    assert!(t.frames().is_empty());
    assert_eq!(t.lookups(2), 1);
    t.learn_address(2);
    let frames = t.frames();
    assert_eq!(frames[0].route, Route::Peer(at(2)));
    let lengths: Vec<usize> = frames[0].messages.iter().map(|m| m.length()).collect();
    assert_eq!(lengths, [1, 2]);
}

#[test]
fn queued_unicasts_are_sent_before_newer_ones() {
    let mut t = TestTransport::tcp();
    t.send(to(2, 1));
    t.add_addresses(&[2]);
    t.send(to(2, 2));
    let lengths: Vec<usize> = t.frames()[0].messages.iter().map(|m| m.length()).collect();
    assert_eq!(lengths, [1, 2]);
}

#[test]
fn address_lookup_repeats_until_queue_expires() {
    let mut t = TestTransport::tcp();
    t.send(to(2, 1));
    for _ in 0..100 {
        t.advance(Duration::from_secs(1));
    }
    assert_eq!(t.lookups(2), 30);
    assert_eq!(t.dropped(DropReason::NoAddress), 1);
}

#[test]
fn sender_address_is_learned_from_packet() {
    let mut t = TestTransport::udp();
    t.send(to(2, 1));
    t.arrive(2, to_all(3));
    assert_eq!(t.frames()[0].route, Route::Peer(at(2)));
    assert_eq!(t.stack.group().addresses.physical(id(2)), Some(at(2)));
}

#[test]
fn address_is_not_learned_from_reliable_multicast() {
    let mut t = TestTransport::udp();
    let header = wire::header::NakAckHeader::Msg(1);
    let m = to_all(3).with_header(ProtId::NAKACK2, Header::NakAck(header));
    t.receive(Some(at(3)), FrameBody::Single(with_sender(2, m)));
    assert_eq!(t.stack.group().addresses.physical(id(2)), None);
}

#[test]
fn packet_does_not_overwrite_known_address() {
    let mut t = TestTransport::udp();
    t.add_addresses(&[2]);
    t.receive(Some(at(9)), FrameBody::Single(with_sender(2, to_all(3))));
    assert_eq!(t.stack.group().addresses.physical(id(2)), Some(at(2)));
}

// Multicast on a transport without IP multicast, which sends one copy to each member.

#[test]
fn multicast_without_view_goes_to_all_known_addresses() {
    let mut t = TestTransport::tcp();
    t.add_addresses(&[2, 3]);
    t.send(to_all(1));
    assert_eq!(t.frames()[0].route, Route::Peers([at(2), at(3)].into()));
}

#[test]
fn multicast_goes_to_view_and_looks_up_unknown_members() {
    let mut t = TestTransport::tcp();
    t.add_addresses(&[2, 4]);
    t.install(1, &[1, 2, 3]);
    t.send(to_all(1));
    assert_eq!(t.frames()[0].route, Route::Peers([at(2)].into()));
    t.send(to_all(1));
    let _ = t.frames();
    assert_eq!(t.lookups(3), 1);
}

#[test]
fn excluded_member_multicasts_to_all_known_addresses() {
    let mut t = TestTransport::tcp();
    t.add_addresses(&[2, 3]);
    t.install(1, &[1, 2]);
    t.stack.inject_change(GroupChange::View(None));
    t.send(to_all(1));
    assert_eq!(t.frames()[0].route, Route::Peers([at(2), at(3)].into()));
}

#[test]
fn a_multicast_goes_to_the_view_that_it_was_sent_in() {
    let mut t = TestTransport::tcp();
    t.add_addresses(&[2, 3]);
    t.install(1, &[1, 2]);
    t.send(to_all(1));
    t.install(2, &[1, 3]);
    t.send(to_all(2));
    let routes: Vec<Route> = t.frames().into_iter().map(|f| f.route).collect();
    assert_eq!(routes, [Route::Peers([at(2)].into()), Route::Peers([at(3)].into())]);
}

#[test]
fn departed_member_stays_connected_for_five_seconds() {
    let mut t = TestTransport::tcp();
    t.add_addresses(&[2, 3]);
    t.install(1, &[1, 2, 3]);
    t.advance(Duration::from_secs(3));
    t.install(2, &[1, 2]);
    let retained = |t: &mut TestTransport| -> Vec<Vec<SocketAddr>> {
        let peers = |op| if let NetOp::RetainPeers(p) = op { Some(p) } else { None };
        t.ops().into_iter().filter_map(peers).collect()
    };
    t.advance(Duration::from_secs(2));
    assert_eq!(retained(&mut t), [[at(2), at(3)]]);
    t.advance(Duration::from_millis(2_999));
    assert!(retained(&mut t).is_empty());
    t.advance(Duration::from_millis(1));
    assert_eq!(retained(&mut t), [[at(2)]]);
}

// Receiving.

#[test]
fn message_for_another_destination_is_dropped() {
    let mut t = TestTransport::udp();
    t.arrive(2, to(3, 1));
    t.arrive(2, wire::Message::unicast(Address::from(at(3)), Body::Empty));
    assert_eq!(t.dropped(DropReason::NotForUs), 2);
    t.arrive(2, to(1, 1));
    t.arrive(2, wire::Message::unicast(Address::from(at(1)), Body::Empty));
    assert_eq!(t.delivered().len(), 2);
}

#[test]
fn a_single_message_is_dropped_only_if_it_names_another_cluster() {
    let mut t = TestTransport::udp();
    t.arrive(2, to_all(1).with_header(ProtId::TP, tp(b"other", Rtt::None)));
    assert_eq!(t.dropped(DropReason::WrongCluster), 1);
    let null = Header::Tp(TpHeader { cluster: None, rtt: Rtt::None });
    t.arrive(2, to_all(2).with_header(ProtId::TP, null));
    t.arrive(2, to_all(3));
    assert_eq!(t.delivered().len(), 2);
}

#[test]
fn foreign_list_is_dropped_except_unbundled_messages() {
    for cluster in [None, Some(&b"other"[..])] {
        let mut t = TestTransport::udp();
        let alone = to_all(2).with_flags(Flags::OOB | Flags::DONT_BUNDLE);
        t.arrive_list(2, cluster, [to_all(1), alone, to_all(3)].into());
        assert_eq!(t.delivered(), [(id(2), [2].into())]);
        assert_eq!(t.dropped(DropReason::WrongCluster), 2);
    }
}

#[test]
fn address_is_not_learned_from_another_cluster() {
    let mut t = TestTransport::udp();
    t.arrive(2, to_all(1).with_header(ProtId::TP, tp(b"other", Rtt::None)));
    assert_eq!(t.stack.group().addresses.physical(id(2)), None);
}

#[test]
fn own_multicasts_from_the_network_are_dropped() {
    let mut t = TestTransport::udp();
    t.arrive(1, to_all(1));
    t.receive(Some(at(5)), FrameBody::Single(with_sender(1, to_all(1))));
    assert_eq!(t.dropped(DropReason::OwnMulticast), 2);
    assert!(t.delivered().is_empty());
}

#[test]
fn a_sender_without_identity_is_dropped() {
    let mut t = TestTransport::udp();
    t.receive(Some(at(2)), FrameBody::Single(to_all(1)));
    let mut m = to_all(1);
    m.src = Some(at(2).into());
    t.receive(Some(at(2)), FrameBody::Single(m));
    assert_eq!(t.dropped(DropReason::BadSender), 2);
}

#[test]
fn oob_is_delivered_first_and_unbundled_individually() {
    let mut t = TestTransport::udp();
    let oob = |n| to_all(n).with_flags(Flags::OOB);
    let alone = |n| to_all(n).with_flags(Flags::OOB | Flags::DONT_BUNDLE);
    let list = [to_all(1), oob(2), alone(3), oob(4), oob(5), alone(6), to_all(7)];
    t.arrive_list(2, Some(CLUSTER), list.into());
    let lengths: Vec<Vec<usize>> = t.delivered().into_iter().map(|(_, l)| l).collect();
    assert_eq!(lengths, [&[2][..], &[3], &[4, 5], &[6], &[1, 7]]);
}

#[test]
fn messages_of_several_senders_in_a_list_are_batched_by_sender() {
    let mut t = TestTransport::udp();
    let list = [to_all(1), with_sender(3, to_all(2)), to_all(3)];
    t.arrive_list(2, Some(CLUSTER), list.into());
    let senders: Vec<Uuid> = t.delivered().into_iter().map(|(from, _)| from).collect();
    assert_eq!(senders, [id(2), id(3), id(2)]);
}

#[test]
fn round_trip_probe_is_handled_by_the_transport() {
    let mut t = TestTransport::udp();
    t.add_addresses(&[2]);
    let probe = to(1, 0).with_flags(Flags::OOB);
    t.arrive(2, probe.with_header(ProtId::TP, tp(CLUSTER, Rtt::Request(7))));
    let frames = t.frames();
    let answer = &frames[0].messages[0];
    assert_eq!(answer.headers.get(ProtId::TP), Some(&tp(CLUSTER, Rtt::Response(7))));
    assert_eq!((answer.dest.clone(), answer.flags), (Some(id(2).into()), Flags::OOB));
    t.arrive(2, to(1, 0).with_header(ProtId::TP, tp(CLUSTER, Rtt::Response(7))));
    assert!(t.delivered().is_empty());
}

#[test]
fn unreadable_packets_are_counted_by_reason() {
    let mut t = TestTransport::udp();
    let mut packet = Vec::new();
    wire::Encode::encode(&Version::new(5, 4, 0), &mut packet);
    for bytes in [packet, alloc::vec![1, 2]] {
        let error = Frame::decode(bytes.into()).unwrap_err();
        t.stack.receive(t.now, NetEvent::Undecodable { error, from: None });
    }
    let version = wire::DecodeError { what: "packet", kind: wire::DecodeErrorKind::Short, at: 0 };
    t.stack.receive(t.now, NetEvent::Undecodable { error: version, from: None });
    assert_eq!(t.dropped(DropReason::WrongVersion), 2);
    assert_eq!(t.dropped(DropReason::Undecodable), 1);
    let foreign = t.stack.foreign_traffic();
    assert!(foreign.versions.contains_key(&Version::new(5, 4, 0)), "{foreign:?}");
    assert!(foreign.garbage.is_some());
}

#[test]
fn the_names_of_other_clusters_are_remembered() {
    let mut t = TestTransport::udp();
    t.arrive_list(2, Some(b"staging"), [to_all(1), to_all(2)].into());
    t.arrive(3, to_all(1).with_header(ProtId::TP, tp(b"a\x1b[2J", Rtt::None)));
    let seen: Vec<(&[u8], u64)> =
        t.stack.foreign_traffic().clusters.iter().map(|(name, h)| (&name[..], h.times)).collect();
    assert_eq!(seen, [(&b"a\x1b[2J"[..], 1), (b"staging", 2)]);
    assert!(t.delivered().is_empty());
}

#[test]
fn stop_flushes_open_frames_before_shutdown() {
    let mut t = TestTransport::tcp();
    t.add_addresses(&[2]);
    t.send(to(2, 1));
    t.stack.stop(t.now);
    let ops = t.ops();
    assert!(matches!(&ops[..], [NetOp::Frame(_), NetOp::Shutdown]), "{ops:?}");
    t.arrive(2, to(1, 1));
    assert!(t.delivered().is_empty());
}

#[test]
fn random_probes_and_segments_never_reach_higher_layers() {
    let (mut t, mut rng) = (TestTransport::udp(), crate::Rng::new(1));
    let peer = crate::types::capabilities::make(&mut rng, 0);
    for _ in 0..20_000 {
        let index = rng.below(16) as i32;
        let rtt = if rng.chance(0.7) { Rtt::Request(index) } else { Rtt::Response(index) };
        // Small values often form a valid version, segment index and segment count.
        let payload: Vec<u8> = (0..rng.below(12)).map(|_| rng.below(3) as u8).collect();
        let mut m = to(1, 0).with_header(ProtId::TP, tp(CLUSTER, rtt));
        (m.src, m.body) = (Some(peer.into()), crate::wire::Body::bytes(payload));
        let frame = crate::wire::Frame {
            version: t.stack.group().wire.version,
            multicast: false,
            body: crate::wire::FrameBody::Single(m),
        };
        t.stack.receive(t.now, NetEvent::Frame { frame, from: Some(at(2)) });
    }
    assert!(t.delivered().is_empty());
    assert!(t.stack.dropped(crate::DropReason::Malformed) > 0);
    assert!(
        t.stack.dropped(crate::DropReason::Undecodable)
            + t.stack.dropped(crate::DropReason::WrongVersion)
            > 0
    );
}

/// Sends an empty unicast with this priority to member 2 after each message.
#[derive(Debug)]
struct AppendUnicast(Priority);

impl Protocol for AppendUnicast {
    fn spec(&self) -> Spec {
        Probe(Arc::default()).spec()
    }

    fn on_command(&mut self, command: Command, cx: &mut Cx<'_>) {
        if let Command::Send(request) = command {
            cx.send_down(request.message);
            let unicast = wire::Message::unicast(id(2), Body::Empty);
            cx.send_down(Message { priority: self.0, ..unicast.into() });
        }
    }
}

#[test]
fn after_multicasts_priority_follows_bundled_multicasts_over_tcp() {
    for (priority, expected) in [(Priority::Control, 0), (Priority::AfterMulticasts, 1)] {
        let mut transport = TestTransport::below(AppendUnicast(priority), TcpConfig::default());
        transport.add_addresses(&[2, 3]);
        transport.install(1, &[1, 2, 3]);
        transport.send(to_all(10));
        let frames = transport.frames();
        let unicast = frames.iter().position(|frame| frame.route == Route::Peer(at(2)));
        assert_eq!((frames.len(), unicast), (2, Some(expected)), "{priority:?}");
    }
}

/// A layer that sends each message with this priority.
#[derive(Debug)]
struct WithPriority(Priority);

impl Protocol for WithPriority {
    fn spec(&self) -> Spec {
        Probe(Arc::default()).spec()
    }

    fn on_command(&mut self, command: Command, cx: &mut Cx<'_>) {
        if let Command::Send(request) = command {
            cx.send_down(Message { priority: self.0, ..request.message.into() });
        }
    }
}

#[test]
fn bursts_of_every_priority_may_be_padded() {
    let (local, peer) = (id(1), crate::testing::cluster::rgroups_uuid(2));
    for priority in [Priority::Data, Priority::Interactive, Priority::Bulk] {
        let layers: [Box<dyn Protocol>; 2] =
            [Box::new(Transport::new(UdpConfig::default())), Box::new(WithPriority(priority))];
        let env = Env { local, name: "M1".into(), physical: at(1), seed: 1, tracing: true };
        let mut stack = Stack::new(layers.into(), env);
        stack.inner.group.socket.datagram_size = Some(1_472);
        stack.submit(Time::ZERO, Command::Connect { cluster: Bytes::from_static(CLUSTER) });
        stack.inject_change(GroupChange::Learn { member: peer, name: None, physical: Some(at(2)) });
        let view = Arc::new(crate::View::new(1, local, [local, peer]));
        stack.inject_change(GroupChange::View(Some(Arc::clone(&view))));
        let installed = MembershipEvent::View(ViewChange::new(None, view, local));
        stack.inject_event(Time::ZERO, 1, Dir::Down, Event::Membership(installed));

        let mut transport = TestTransport { stack, now: Time::ZERO, events: Arc::default() };
        for _ in 0..12 {
            transport.send(wire::Message::unicast(peer, Body::bytes(alloc::vec![0; 900])));
        }
        let is_padded = transport.frames().iter().any(|frame| frame.padding_limit.is_some());
        assert!(is_padded, "{priority:?}");
    }
}
