//! Checks that discovery sends the same bytes as JGroups 5.5.6. Uses the vectors `dgram_ping_req`,
//! `dgram_ping_rsp` and `dgram_tcpping_req`, and the request in the stream capture
//! `tcp3-join-leave`.

use crate::node::{Bound, LinkConfig, Node, NodeEnv, RawEvent, RawOp};
use crate::protocols::discovery::*;
use crate::protocols::transport::{TcpConfig, Transport, TransportConfig, UdpConfig};
use crate::testing::test_stack::Probe;
use crate::{Command, DiscoveryEvent, GroupChange, MembershipEvent, wire};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use bytes::Bytes;
use std::format;
use std::sync::Mutex;

type Events = Arc<Mutex<Vec<(Dir, Event)>>>;

const A: Uuid = Uuid::new(0xa000_0000_0000_0001, 0xb000_0000_0000_0011);
const B: Uuid = Uuid::new(0xa000_0000_0000_0002, 0xb000_0000_0000_0022);

fn node(
    me: (Uuid, &str, u16),
    cluster: &'static [u8],
    transport: impl Into<TransportConfig>,
    discovery: impl Into<DiscoveryKind>,
) -> Node {
    node_with(me, cluster, transport, discovery, Events::default())
}

fn node_with(
    me: (Uuid, &str, u16),
    cluster: &'static [u8],
    transport: impl Into<TransportConfig>,
    discovery: impl Into<DiscoveryKind>,
    events: Events,
) -> Node {
    let transport = transport.into();
    let kind = transport.kind();
    let layers: Vec<Box<dyn Protocol>> = [
        Box::new(Transport::new(transport)) as Box<dyn Protocol>,
        Box::new(Discovery::new(discovery)),
        Box::new(Joiner),
        Box::new(Probe(events)),
    ]
    .into();
    let (local, name, port) = me;
    let bound = Bound {
        transport: ([127, 0, 0, 1], port).into(),
        listeners: Vec::new(),
        socket: Default::default(),
    };
    let env = NodeEnv { local, name: name.into(), bound, seed: 1, tracing: false };
    let mut node = Node::from_layers(layers, kind, LinkConfig::default(), env);
    node.submit(Time::ZERO, Command::Connect { cluster: Bytes::from_static(cluster) });
    node.end_turn(Time::ZERO);
    node
}

/// A stub for GMS that starts discovery on connect.
#[derive(Debug)]
struct Joiner;

impl Protocol for Joiner {
    fn spec(&self) -> Spec {
        Spec {
            name: "JOINER",
            id: None,
            interests: Interests { events: true, ..Interests::default() },
            provides: &[],
            needs_below: &[],
            needs_above: &[],
        }
    }

    fn on_event(&mut self, _dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        if let Event::Membership(MembershipEvent::Connect) = ev {
            cx.raise(
                Dir::Down,
                DiscoveryEvent::FindMembers { purpose: Purpose::Join, wanted: None },
            );
        }
        Flow::Pass
    }
}

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

fn bytes(hex: &str) -> Bytes {
    let digits: Vec<u8> = hex.chars().filter_map(|c| Some(c.to_digit(16)? as u8)).collect();
    digits.chunks(2).map(|d| d[0] << 4 | d[1]).collect()
}

fn sent(node: &mut Node) -> Vec<String> {
    core::iter::from_fn(|| node.poll_raw())
        .filter_map(|op| match op {
            RawOp::Datagram { bytes, .. } | RawOp::Write { bytes, .. } => Some(hex(&bytes)),
            _ => None,
        })
        .collect()
}

const PING_REQ: &str = "\
    294602000002000302b000000000000022a00000000000000200020005003501010007636c75\
    73746572010039003c0007636c757374657200000000240000000102b000000000000022a000\
    000000000002000100014210047f0000011e79ffff";

const PING_RSP: &str = "\
    294600000003000302b000000000000022a00000000000000202b000000000000011a0000000\
    000000010002000500350200000039003c0007636c757374657200000000240000000102b000\
    000000000011a000000000000001030100014110047f0000011e78ffff";

const TCPPING_REQ: &str = "\
    294600000003000310047f0000011e7802b000000000000022a0000000000000020002000900\
    3501010007636c7573746572010039003c0007636c757374657200000000240000000102b000\
    000000000022a000000000000002000100014210047f0000011e79ffff";

const STREAM_REQ: &str = "\
    62656c6129460007047f000001458900000069294600000003000310047f000001458802b000\
    000000000022a000000000000002000200090035010100076361702d746370010039003c0007\
    6361702d74637000000000240000000102b000000000000022a0000000000000020001000142\
    10047f0000014589ffff";

fn udp(me: (Uuid, &str, u16)) -> Node {
    probed(me, Events::default())
}

/// Returns a UDP node that records in `events` the events that reach the top of its stack.
fn probed(me: (Uuid, &str, u16), events: Events) -> Node {
    node_with(me, b"cluster", UdpConfig::default(), PingConfig::default(), events)
}

#[test]
fn ping_request_matches_jgroups() {
    assert_eq!(sent(&mut udp((B, "B", 7801))), [PING_REQ]);
}

#[test]
fn tcpping_request_matches_jgroups() {
    let hosts = TcpPingConfig {
        initial_hosts: [crate::Endpoint::Addr(([127, 0, 0, 1], 7800).into())].into(),
        port_range: 0,
        ..TcpPingConfig::default()
    };
    let config = UdpConfig::default();
    let mut b = node((B, "B", 7801), b"cluster", config, hosts);
    assert_eq!(sent(&mut b), [TCPPING_REQ]);
}

#[test]
fn stream_request_follows_handshake() {
    let hosts = TcpPingConfig {
        initial_hosts: [crate::Endpoint::Addr(([127, 0, 0, 1], 17800).into())].into(),
        port_range: 0,
        ..TcpPingConfig::default()
    };
    let config = TcpConfig::default();
    let mut b = node((B, "B", 17801), b"cap-tcp", config, hosts);
    let connect = core::iter::from_fn(|| b.poll_raw()).find_map(|op| match op {
        RawOp::Connect { conn, .. } => Some(conn),
        _ => None,
    });
    let conn = connect.unwrap();
    b.receive(Time::ZERO, RawEvent::Connected { conn });
    b.end_turn(Time::ZERO);
    assert_eq!(sent(&mut b).concat(), STREAM_REQ);
}

#[test]
fn coordinator_response_matches_jgroups() {
    let mut a = udp((A, "A", 7800));
    let _ = sent(&mut a);
    let view = Arc::new(crate::View::new(0, A, [A]));
    let stack = a.stack_mut();
    stack.inject_change(GroupChange::View(Some(view)));
    stack.inject_event(Time::ZERO, 2, Dir::Down, Event::Membership(MembershipEvent::BecomeServer));
    let from = ([127, 0, 0, 1], 7801).into();
    a.receive(Time::ZERO, RawEvent::Datagram { from, bytes: bytes(PING_REQ) });
    a.end_turn(Time::ZERO);
    assert_eq!(sent(&mut a), [PING_RSP]);
}

#[test]
fn jgroups_request_provides_name_and_address() {
    let mut a = udp((A, "A", 7800));
    let from = ([127, 0, 0, 1], 7801).into();
    a.receive(Time::ZERO, RawEvent::Datagram { from, bytes: bytes(PING_REQ) });
    let book = &a.stack().group().addresses;
    assert_eq!(book.physical(B), Some(from));
    assert_eq!(book.name(B).map(|n| String::from(&**n)), Some("B".into()));
}

#[test]
fn jgroups_response_ends_search() {
    let events = Arc::default();
    let mut b = probed((B, "B", 7801), Arc::clone(&events));
    let from = ([127, 0, 0, 1], 7800).into();
    b.receive(Time::ZERO, RawEvent::Datagram { from, bytes: bytes(PING_RSP) });
    let found = Found {
        member: A,
        server: true,
        coordinator: true,
        first_hand: true,
        physical: Some(from),
    };
    let is_result = |(_, ev): &(Dir, Event)| match ev {
        Event::Discovery(DiscoveryEvent::Found { purpose: Purpose::Join, members }) => {
            *members == [found.clone()]
        }
        _ => false,
    };
    assert!(events.lock().unwrap().iter().any(is_result));
}

fn mping_node(me: (Uuid, &str, u16)) -> Node {
    node(me, b"cluster", TcpConfig::default(), MpingConfig::default())
}

/// Returns the request that a joiner multicasts on the MPING group.
fn mping_request() -> Bytes {
    let mut b = mping_node((B, "B", 7801));
    let datagrams = core::iter::from_fn(|| b.poll_raw()).filter_map(|op| match op {
        RawOp::Datagram { to: crate::node::DatagramDest::Discovery, bytes, .. } => Some(bytes),
        _ => None,
    });
    let [request] = <[Bytes; 1]>::try_from(datagrams.collect::<Vec<_>>()).unwrap();
    request
}

#[test]
fn mping_request_is_a_bare_message() {
    let m = wire::mping::decode(mping_request()).unwrap();
    assert_eq!((m.src.clone(), m.dest.clone(), m.headers.len()), (Some(B.into()), None, 1));
    let Some(Header::Ping(h)) = m.headers.get(wire::ProtId::MPING) else { panic!("{m:?}") };
    let cluster = Some(String::from("cluster"));
    assert_eq!(*h, PingHeader { kind: PingKind::Request, cluster, initial: true });
    let list = messages::payload(&m.clone().into()).unwrap();
    assert_eq!(list[0].physical.as_ref().and_then(wire::IpAddress::socket_addr), Some(at(7801)));
}

/// Advances time until a joiner sends its delayed responses to other joiners.
fn pass_response_delay(a: &mut Node) {
    let then = Time::ZERO + crate::protocols::discovery::JOINER_RESPONSE_DELAY;
    a.end_turn(Time::ZERO);
    a.advance(then, false);
    a.end_turn(then);
}

#[test]
fn mping_response_uses_transport() {
    let mut a = mping_node((A, "A", 7800));
    let _ = sent(&mut a);
    a.receive(Time::ZERO, RawEvent::Discovery { bytes: mping_request() });
    pass_response_delay(&mut a);
    let ops: Vec<RawOp> = core::iter::from_fn(|| a.poll_raw()).collect();
    let to_b = |op: &RawOp| matches!(op, RawOp::Connect { to, .. } if *to == at(7801));
    assert!(ops.iter().any(to_b), "{ops:?}");
    assert!(ops.iter().any(|op| matches!(op, RawOp::Write { bytes, .. } if bytes.len() > 30)));
}

#[test]
fn mping_request_of_other_cluster_is_ignored() {
    let config = TcpConfig::default();
    let mut a = node((A, "A", 7800), b"other", config, MpingConfig::default());
    let _ = sent(&mut a);
    a.receive(Time::ZERO, RawEvent::Discovery { bytes: mping_request() });
    a.receive(Time::ZERO, RawEvent::Discovery { bytes: Bytes::from_static(b"garbage") });
    pass_response_delay(&mut a);
    assert_eq!(a.poll_raw(), None);
    assert_eq!(a.stack().group().addresses.physical(B), None);
}

#[test]
fn tcp_discovery_ends_when_all_hosts_refuse_connections() {
    let initial_hosts = [at(7810).into(), at(7811).into()].into();
    let hosts = TcpPingConfig { initial_hosts, port_range: 0, ..TcpPingConfig::default() };
    let events = Arc::default();
    let config = TcpConfig::default();
    let mut b = node_with((B, "B", 7801), b"cluster", config, hosts, Arc::clone(&events));
    let ended = || {
        let is =
            |(_, ev): &(Dir, Event)| matches!(ev, Event::Discovery(DiscoveryEvent::Found { .. }));
        events.lock().unwrap().iter().any(is)
    };
    // The configured hosts, and the same ports on the local host.
    let connects: Vec<_> = core::iter::from_fn(|| b.poll_raw())
        .filter_map(|op| match op {
            RawOp::Connect { conn, .. } => Some(conn),
            _ => None,
        })
        .collect();
    for conn in connects {
        assert!(!ended());
        b.receive(Time::ZERO, RawEvent::ConnectFailed { conn, refused: true });
        b.end_turn(Time::ZERO);
    }
    assert!(ended());
}
