//! Tests of a node's packet I/O and connection handling without a network: their exact limits, and
//! the format of their output.
//!
//! The tests act as the driver: they supply the socket events and inspect the requested operations.

use crate::node::datagrams::{Datagrams, MAX_DATAGRAM};
use crate::node::frames::{FrameBuffer, Packet, StreamFrame};
use crate::node::link::{LinkConfig, LinkEvent};
use crate::node::links::Links;
use crate::node::mesh::Mesh;
use crate::node::out::Out;
use crate::node::{Closing, DatagramDest, Port, RawEvent, RawOp, TrafficClass};
use crate::stack::net::{ConnId, NetEvent, OutFrame, Route};
use crate::testing::test_stack::id;
use crate::types::capabilities;
use crate::wire::{Body, Frame, FrameBody, Message};
use crate::{Priority, Time, Trace};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn config() -> LinkConfig {
    LinkConfig { max_send_queue: 10_000, max_peers: 2, ..LinkConfig::default() }
}

/// Returns links with an open connection to port 1.
fn connected() -> (Links, Out, ConnId) {
    let mut out = Out { tracing: true, ..Out::default() };
    let mut links = Links::new(Port::Transport, at(9), config());
    links.connect(Time::ZERO, at(1), &mut out);
    let Some(RawOp::Connect { conn, .. }) = out.raw.pop_front() else {
        panic!("expected a connect")
    };
    links.on_event(Time::ZERO, RawEvent::Connected { conn }, &mut out, &mut |_| {});
    let handshake = 15;
    let written = RawEvent::Written { conn, bytes: handshake };
    links.on_event(Time::ZERO, written, &mut out, &mut |_| {});
    out.raw.clear();
    (links, out, conn)
}

/// Clears the queued driver operations, and returns the number of writes among them.
fn sent(out: &mut Out) -> usize {
    let n = out.raw.iter().filter(|op| matches!(op, RawOp::Write { .. })).count();
    out.raw.clear();
    n
}

#[test]
fn outgoing_connection_is_counted() {
    let (_, out, _) = connected();
    assert_eq!(out.counters.made, 1);
}

#[test]
fn send_queue_per_peer_is_bounded() {
    let (mut links, mut out, conn) = connected();
    let frame = |n: usize| StreamFrame::ordered(Bytes::from(std::vec![0; n]));
    links.send(Time::ZERO, at(1), frame(5_000), &mut out);
    links.send(Time::ZERO, at(1), frame(5_000), &mut out);
    assert_eq!(sent(&mut out), 2);
    links.send(Time::ZERO, at(1), frame(5_000), &mut out);
    assert_eq!((sent(&mut out), out.counters.unsent), (0, 1));
    for _ in 0..6 {
        links.send(Time::ZERO, at(1), frame(2_000), &mut out);
    }
    assert_eq!(sent(&mut out), 5, "small frames pass up to twice the limit");
    let written = RawEvent::Written { conn, bytes: 15_000 };
    links.on_event(Time::ZERO, written, &mut out, &mut |_| {});
    links.send(Time::ZERO, at(1), frame(5_000), &mut out);
    assert_eq!(sent(&mut out), 1);
}

#[test]
fn data_cannot_fill_the_reserve_of_a_send_queue() {
    for class in [TrafficClass::Urgent, TrafficClass::Interactive, TrafficClass::Bulk] {
        let (mut links, mut out, _) = connected();
        let mut is_taken = |len: usize, class| {
            let frame = StreamFrame { bytes: std::vec![0; len].into(), class };
            links.send(Time::ZERO, at(1), frame, &mut out);
            sent(&mut out) == 1
        };
        while is_taken(100, TrafficClass::Unicast) {}
        assert!(is_taken(LinkConfig::RESERVE, class));
        assert!(!is_taken(1, class));
    }
}

#[test]
fn urgent_message_leaves_its_bundle_only_behind_a_backlog() {
    let mut mesh = Mesh::new(at(9), LinkConfig::default());
    let mut out = Out::default();
    mesh.links.connect(Time::ZERO, at(1), &mut out);
    for expected in [&[TrafficClass::Ordered][..], &[TrafficClass::Urgent, TrafficClass::Ordered]] {
        out.raw.clear();
        let mut bundle = frame(Route::Peer(at(1)), &[LinkConfig::BACKLOG, 1]);
        bundle.messages[1].priority = Priority::Urgent;
        mesh.send_messages(Time::ZERO, &mut bundle, &mut |_| true, &mut out);
        let classes = out.raw.iter().filter_map(|op| match op {
            RawOp::Write { class, .. } => Some(*class),
            _ => None,
        });
        assert_eq!(classes.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn peers_are_bounded() {
    let mut out = Out { tracing: true, ..Out::default() };
    let mut links = Links::new(Port::Transport, at(9), config());
    for port in [1, 2, 3] {
        links.send(Time::ZERO, at(port), StreamFrame::ordered(Bytes::from_static(b"x")), &mut out);
    }
    let connects = out.raw.iter().filter(|op| matches!(op, RawOp::Connect { .. })).count();
    assert_eq!(connects, 2);
    let refused: Vec<_> = out.traces.iter().map(|(_, t)| t.clone()).collect();
    assert!(
        refused.iter().all(|t| matches!(t, Trace::Unsent { to: Some(to), .. } if *to == at(3)))
    );
}

#[test]
fn handshake_with_the_local_address_is_rejected() {
    let mut out = Out::default();
    let mut links = Links::new(Port::Transport, at(9), config());
    let conn = ConnId(RawOp::ACCEPTED);
    let accepted = RawEvent::Accepted { conn, port: Port::Transport, from: at(4000) };
    links.on_event(Time::ZERO, accepted, &mut out, &mut |_| {});
    // A handshake: the JGroups cookie "bela", the version and the address of the sender.
    let bytes = Bytes::from_static(b"bela\x29\x46\x00\x07\x04\x7f\x00\x00\x01\x00\x09");
    let mut events = Vec::new();
    let mut sink = |ev: LinkEvent| events.push(ev);
    links.on_event(Time::ZERO, RawEvent::Received { conn, bytes }, &mut out, &mut sink);
    assert_eq!(out.raw, [RawOp::Close { conn, how: Closing::Abort }]);
    assert_eq!(events, []);
}

fn frame(route: Route, payloads: &[usize]) -> OutFrame {
    let messages = payloads.iter().map(|n| {
        let mut m = Message::multicast(Body::bytes(std::vec![7; *n]));
        m.src = Some(id(1).into());
        m.into()
    });
    let cluster = Bytes::from_static(b"test");
    OutFrame {
        route,
        dest: None,
        src: id(1),
        cluster,
        messages: messages.collect(),
        padding_limit: None,
    }
}

#[test]
fn oversized_datagram_is_dropped() {
    let mut out = Out::default();
    let mut datagrams_io = Datagrams::new(at(9), MAX_DATAGRAM, Default::default());
    datagrams_io.send(Time::ZERO, Packet::Frame(&frame(Route::Multicast, &[0])), &mut out);
    let Some(RawOp::Datagram { bytes, .. }) = out.raw.pop_front() else {
        panic!("expected a datagram")
    };
    let largest = MAX_DATAGRAM - bytes.len();
    datagrams_io.send(Time::ZERO, Packet::Frame(&frame(Route::Multicast, &[largest])), &mut out);
    datagrams_io.send(
        Time::ZERO,
        Packet::Frame(&frame(Route::Multicast, &[largest + 1])),
        &mut out,
    );
    assert_eq!((out.raw.len(), out.counters.oversized), (1, 1));
}

#[test]
fn packets_are_single_or_list_and_encoded_once() {
    let mut out = Out::default();
    let mut datagrams_io = Datagrams::new(at(9), MAX_DATAGRAM, Default::default());
    datagrams_io.send(
        Time::ZERO,
        Packet::Frame(&frame(Route::Peers([at(1), at(2)].into()), &[3, 4])),
        &mut out,
    );
    datagrams_io.send(Time::ZERO, Packet::Frame(&frame(Route::Peer(at(1)), &[3])), &mut out);
    let packets: Vec<(DatagramDest, Bytes)> = out
        .raw
        .into_iter()
        .filter_map(|op| match op {
            RawOp::Datagram { to, bytes, .. } => Some((to, bytes)),
            _ => None,
        })
        .collect();
    assert_eq!(packets[0].1.as_ptr(), packets[1].1.as_ptr());
    assert_eq!((packets[0].0, packets[1].0), (DatagramDest::To(at(1)), DatagramDest::To(at(2))));
    let list = Frame::decode(packets[0].1.clone()).expect("a valid packet");
    assert!(matches!(list.body, FrameBody::List { ref messages, .. } if messages.len() == 2));
    let single = Frame::decode(packets[2].1.clone()).expect("a valid packet");
    assert!(matches!(single.body, FrameBody::Single(_)));
}

#[test]
fn own_datagrams_are_ignored() {
    let datagrams_io = Datagrams::new(at(9), MAX_DATAGRAM, Default::default());
    assert!(datagrams_io.receive(b"test", at(9), Bytes::from_static(b"x")).is_none());
    let foreign = datagrams_io.receive(b"test", at(8), Bytes::from_static(b"x"));
    assert!(matches!(foreign, Some(NetEvent::Undecodable { .. })));
}

#[test]
fn stream_frames_are_prefixed_and_share_a_buffer() {
    let mut out = Out::default();
    let mut mesh = Mesh::new(at(9), LinkConfig::default());
    let mut starts = Vec::new();
    for n in [10, 100_000, 20] {
        mesh.send(
            Time::ZERO,
            Packet::Frame(&frame(Route::Peer(at(1)), &[n])),
            &mut |_| true,
            &mut out,
        );
        let Some(RawOp::Write { bytes, .. }) = out.raw.pop_back() else {
            panic!("expected a write")
        };
        let length = u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize;
        assert_eq!(length + 4, bytes.len());
        starts.push((bytes.as_ptr() as usize, bytes.len()));
    }
    let follows = |i: usize| starts[i].0 + starts[i].1 == starts[i + 1].0;
    assert!(follows(0) && follows(1), "the frames are adjacent in one chunk");
}

#[test]
fn losing_monitor_connection_is_still_read() {
    let mut out = Out::default();
    let mut links = Links::new(Port::MONITOR, at(9), LinkConfig::default());
    links.connect(Time::ZERO, at(1), &mut out);
    let outgoing = ConnId(1);
    links.on_event(Time::ZERO, RawEvent::Connected { conn: outgoing }, &mut out, &mut |_| {});
    let conn = ConnId(RawOp::ACCEPTED);
    let accepted = RawEvent::Accepted { conn, port: Port::MONITOR, from: at(4000) };
    links.on_event(Time::ZERO, accepted, &mut out, &mut |_| {});
    let bytes = Bytes::from_static(b"bela\x29\x46\x00\x07\x04\x7f\x00\x00\x01\x00\x01\0\0\0\x01?");
    let mut events = Vec::new();
    let mut sink = |ev: LinkEvent| events.push(ev);
    links.on_event(Time::ZERO, RawEvent::Received { conn, bytes }, &mut out, &mut sink);
    assert_eq!(events, [LinkEvent::Frame { peer: at(1), bytes: Bytes::from_static(b"?") }]);
    out.raw.clear();
    links.send(Time::ZERO, at(1), StreamFrame::ordered(Bytes::from_static(b"!")), &mut out);
    assert_eq!(
        out.raw,
        [RawOp::Write {
            conn: outgoing,
            bytes: Bytes::from_static(b"!"),
            class: TrafficClass::Ordered,
            may_slice: false,
        }]
    );
}

#[test]
fn only_frames_to_an_rgroups_process_may_be_sliced() {
    let rgroups = capabilities::tagged(1, 2, 0);
    for (sender, expected) in [(rgroups, true), (crate::Uuid::new(1, 2), false)] {
        let mut out = Out::default();
        let mut links = Links::new(Port::Transport, at(9), LinkConfig::default());
        links.connect(Time::ZERO, at(1), &mut out);
        let conn = ConnId(0);
        links.on_event(Time::ZERO, RawEvent::Connected { conn }, &mut out, &mut |_| {});
        let may_slice = |links: &mut Links, out: &mut Out| {
            links.send(Time::ZERO, at(1), StreamFrame::ordered(Bytes::from_static(b"!")), out);
            matches!(out.raw.pop_back(), Some(RawOp::Write { may_slice: true, .. }))
        };
        assert!(!may_slice(&mut links, &mut out));
        let packet = OutFrame { src: sender, ..frame(Route::Peer(at(9)), &[1, 1]) };
        let bytes = FrameBuffer::default().length_prefixed(Packet::Frame(&packet)).bytes;
        links.on_event(Time::ZERO, RawEvent::Received { conn, bytes }, &mut out, &mut |_| {});
        assert_eq!(may_slice(&mut links, &mut out), expected);
    }
}

#[test]
fn idle_connection_closes_and_reopens_on_demand() {
    let mut out = Out { tracing: true, ..Out::default() };
    let idle_timeout = Duration::from_secs(10);
    let mut links = Links::new(Port::Transport, at(9), LinkConfig { idle_timeout, ..config() });
    let after = |seconds| Time::ZERO + Duration::from_secs(seconds);
    links.connect(Time::ZERO, at(1), &mut out);
    let conn = ConnId(0);
    links.on_event(Time::ZERO, RawEvent::Connected { conn }, &mut out, &mut |_| {});
    links.on_event(Time::ZERO, RawEvent::Written { conn, bytes: 15 }, &mut out, &mut |_| {});
    let run = |links: &mut Links, until: Time, out: &mut Out| {
        while let Some(due) = links.deadline().filter(|due| *due <= until) {
            links.advance(due, out, &mut |_| {});
        }
    };
    run(&mut links, after(8), &mut out);
    links.send(after(8), at(1), StreamFrame::ordered(Bytes::from_static(b"1234")), &mut out);
    run(&mut links, after(17), &mut out);
    assert!(links.is_up(at(1)), "a recent write is still in flight");
    links.on_event(after(17), RawEvent::Written { conn, bytes: 4 }, &mut out, &mut |_| {});
    run(&mut links, after(30), &mut out);
    assert!(!links.is_up(at(1)));
    assert!(
        out.raw.contains(&RawOp::Close { conn, how: Closing::Orderly }),
        "expected a graceful close: {:?}",
        out.raw
    );
    assert_eq!(links.deadline(), None);
    links.send(after(40), at(1), StreamFrame::ordered(Bytes::from_static(b"1234")), &mut out);
    assert!(links.is_open_or_pending(at(1)));
}
