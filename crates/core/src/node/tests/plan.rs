//! Tests of members built from the in-process preset, on a simulated network without delay.

use crate::node::*;
use crate::plan::StackPlan;
use crate::types::send::SendRequest;
use crate::wire::Body;
use crate::{MessageBatch, OpId, OpResult, Time, wire};
use alloc::collections::VecDeque;
use alloc::string::String;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// Nodes that exchange datagrams without delay or loss, in virtual time.
struct Hub {
    nodes: Vec<Node>,
    now: Time,
    /// The application events of each node.
    events: Vec<Vec<AppEvent>>,
}

fn at(i: usize) -> SocketAddr {
    ([127, 0, 0, 1], 7001 + i as u16).into()
}

impl Hub {
    /// Creates members that all connect at the same time.
    fn of(members: usize) -> Self {
        let mut hub = Hub { nodes: Vec::new(), now: Time::ZERO, events: Vec::new() };
        (0..members).for_each(|_| hub.join());
        hub
    }

    fn join(&mut self) {
        let i = self.nodes.len();
        let env = NodeEnv {
            local: Uuid::new(1 + i as u64, 1),
            name: alloc::format!("M{i}").into(),
            bound: Bound { transport: at(i), listeners: Vec::new(), socket: Default::default() },
            seed: i as u64,
            tracing: false,
        };
        let mut node = Node::new(&StackPlan::in_process(), env).unwrap();
        node.submit(self.now, Command::Connect { cluster: Bytes::from_static(b"test") });
        self.nodes.push(node);
        self.events.push(Vec::new());
    }

    fn run(&mut self, d: Duration) {
        let end = self.now + d;
        loop {
            self.settle();
            let next = self.nodes.iter().filter_map(Node::poll_deadline).min();
            match next.filter(|at| *at <= end) {
                Some(at) => self.now = self.now.max(at),
                None => break,
            }
        }
        self.now = end;
    }

    /// Runs turns until no packet is in flight.
    fn settle(&mut self) {
        let mut packets: VecDeque<(usize, RawEvent)> = VecDeque::new();
        for i in 0..self.nodes.len() {
            self.turn(i, &mut packets);
        }
        while let Some((i, ev)) = packets.pop_front() {
            self.nodes[i].receive(self.now, ev);
            self.turn(i, &mut packets);
        }
    }

    fn turn(&mut self, i: usize, packets: &mut VecDeque<(usize, RawEvent)>) {
        let node = &mut self.nodes[i];
        node.advance(self.now, false);
        node.end_turn(self.now);
        self.events[i].extend(core::iter::from_fn(|| node.poll_app()));
        let ops: Vec<RawOp> = core::iter::from_fn(|| node.poll_raw()).collect();
        for op in ops {
            let RawOp::Datagram { to, bytes, .. } = op else { continue };
            for j in 0..self.nodes.len() {
                if to == DatagramDest::Group || to == DatagramDest::To(at(j)) {
                    packets
                        .push_back((j, RawEvent::Datagram { from: at(i), bytes: bytes.clone() }));
                }
            }
        }
    }

    fn send(&mut self, i: usize, text: &str) {
        let message = wire::Message::multicast(Body::bytes(text.as_bytes().to_vec()));
        let op = Some(OpId(1));
        let send = SendRequest { op, message, try_only: false, deadline: None, sync: None };
        self.nodes[i].submit(self.now, Command::Send(send));
    }

    /// Returns the view size at each member.
    fn sizes(&self) -> Vec<usize> {
        self.nodes.iter().map(|n| n.stack().group().members().len()).collect()
    }

    /// Returns the payloads delivered to member `i`, as text.
    fn texts(&self, i: usize) -> Vec<String> {
        let payloads = self.events[i].iter().flat_map(|e| match e {
            AppEvent::Deliver(MessageBatch::List(list)) => {
                list.messages.iter().filter_map(|m| m.body.as_bytes()).collect()
            }
            AppEvent::Deliver(MessageBatch::Run(run)) => run.payloads.iter().collect(),
            _ => Vec::new(),
        });
        payloads.filter_map(|payload| String::from_utf8(payload.to_vec()).ok()).collect()
    }
}

#[test]
fn members_that_start_together_end_in_one_group() {
    let mut hub = Hub::of(3);
    hub.run(Duration::from_secs(10));
    assert_eq!(hub.sizes(), [3, 3, 3]);
}

#[test]
fn multicast_reaches_all_members_and_completes() {
    let mut hub = Hub::of(3);
    hub.run(Duration::from_secs(10));
    hub.send(1, "hello");
    hub.run(Duration::from_secs(1));
    for i in 0..3 {
        assert_eq!(hub.texts(i), ["hello"], "member {i}");
    }
    let sent = |e: &AppEvent| matches!(e, AppEvent::Resolved { result: OpResult::Sent, .. });
    assert!(hub.events[1].iter().any(sent));
}

#[test]
fn a_message_that_needs_fragments_arrives_whole() {
    let mut hub = Hub::of(2);
    hub.run(Duration::from_secs(10));
    hub.send(0, &"x".repeat(200_000));
    hub.run(Duration::from_secs(1));
    assert_eq!(hub.texts(1).iter().map(String::len).collect::<Vec<_>>(), [200_000]);
}

#[test]
fn a_member_joins_late_and_another_leaves() {
    let mut hub = Hub::of(2);
    hub.run(Duration::from_secs(10));
    hub.join();
    hub.run(Duration::from_secs(3));
    assert_eq!(hub.sizes(), [3, 3, 3]);
    hub.nodes[0].submit(hub.now, Command::Disconnect);
    hub.run(Duration::from_secs(3));
    assert_eq!(hub.sizes()[1..], [2, 2]);
    let left = |e: &AppEvent| matches!(e, AppEvent::Disconnected { confirmed: true });
    assert!(hub.events[0].iter().any(left));
}
