//! A fuzz target that feeds packet sequences to a whole member of a running group.
//!
//! The group always forms in the same way, so packets that [`seed_records`] recorded have valid
//! addresses, view ids and sequence numbers.

use crate::addresses;
use crate::network::Host;
use bytes::Bytes;
use rgroups_core::RouteEvent;
use rgroups_core::node::{DatagramDest, Node, NodeEnv, RawEvent, RawOp};
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::datagram::DatagramConfig;
use rgroups_core::types::capabilities;
use rgroups_core::types::send::SendRequest;
use rgroups_core::wire::Hints;
use rgroups_core::wire::route::{Route, RouteFrame, RouteKind};
use rgroups_core::wire::{Body, Message};
use rgroups_core::{Command, Duration, Rng, Time};

/// The time that one unit of a record's delay stands for.
const DELAY_UNIT: Duration = Duration::from_millis(8);
/// The maximum number of records of one input.
const MAX_RECORDS: usize = 256;
/// The number of exchanges at one instant that counts as a livelock.
const MAX_ROUNDS: usize = 10_000;

/// Members that exchange datagrams without delay or loss.
struct Group {
    plan: StackPlan,
    nodes: Vec<Node>,
    now: Time,
    /// All datagrams that were sent.
    sent: Vec<Bytes>,
}

impl Group {
    /// Forms a group of three. The bits of `variant` select the stack.
    fn new(variant: u8) -> Self {
        let plan = if variant & 1 == 0 { StackPlan::udp() } else { StackPlan::udp_new() };
        let plan = plan.without("FD_SOCK2").with_datagrams(DatagramConfig { replica: true });
        let plan = plan.with_routes();
        let mut group = Self { plan, nodes: Vec::new(), now: Time::ZERO, sent: Vec::new() };
        (0..3).for_each(|_| group.join());
        assert!(group.nodes.iter().all(|node| node.stack().group().members().len() == 3));
        group
    }

    fn join(&mut self) {
        let index = self.nodes.len();
        let local = capabilities::make(&mut Rng::new(index as u64), self.plan.capabilities());
        let bound = addresses::bound(addresses::transport(Host(index)), &self.plan, 0);
        let env =
            NodeEnv { local, name: format!("M{index}").into(), bound, seed: 1, tracing: false };
        let mut node = Node::new(&self.plan, env).expect("the plan should be valid");
        node.submit(self.now, Command::Connect { cluster: Bytes::from_static(b"fuzz") });
        let topic = Route::new(RouteKind::Topic, "t");
        node.submit(self.now, Command::Route(RouteEvent::Subscribe(topic)));
        self.nodes.push(node);
        self.run_for(Duration::from_secs(if index == 0 { 3 } else { 0 }));
    }

    /// Multicasts a message from every member, and publishes one to a direct topic.
    fn multicast(&mut self, size: usize) {
        for node in &mut self.nodes {
            let request = SendRequest::from(Message::multicast(Body::bytes(vec![7; size])));
            node.submit(self.now, Command::Send(request));

            let (route, body) = (Route::new(RouteKind::Topic, "t"), vec![7; size]);
            let frame = RouteFrame { route: route.key(), echo: true, headers: &[], body: &body };
            let mut direct = Message::multicast(Body::bytes(frame.to_bytes()));
            direct.hints |= Hints::DIRECT;
            node.submit(self.now, Command::Send(direct.into()));
        }
    }

    fn run_for(&mut self, duration: Duration) {
        let (end, mut rounds) = (self.now + duration, 0);
        loop {
            rounds += 1;
            assert!(rounds < MAX_ROUNDS, "livelock at {}", self.now);
            if self.exchange() {
                continue;
            }
            let Some(next) =
                self.nodes.iter().filter_map(Node::poll_deadline).min().filter(|at| *at <= end)
            else {
                break;
            };
            if next > self.now {
                (self.now, rounds) = (next, 0);
            }
        }
        self.now = end;
    }

    /// Runs one turn of each member. Returns whether any datagram was sent.
    fn exchange(&mut self) -> bool {
        let before = self.sent.len();
        for index in 0..self.nodes.len() {
            self.nodes[index].advance(self.now, false);
            self.nodes[index].end_turn(self.now);
            while self.nodes[index].poll_app().is_some() {}
            while let Some(op) = self.nodes[index].poll_raw() {
                let RawOp::Datagram { to, bytes, .. } = op else { continue };
                let from = addresses::transport(Host(index));
                for (other, node) in self.nodes.iter_mut().enumerate() {
                    if to == DatagramDest::Group
                        || to == DatagramDest::To(addresses::transport(Host(other)))
                    {
                        node.receive(self.now, RawEvent::Datagram { from, bytes: bytes.clone() });
                    }
                }
                self.sent.push(bytes);
            }
        }
        self.sent.len() > before
    }
}

/// Forms a group, delivers the packets of `input` to all its members, and lets it run on.
///
/// The first byte selects the stack. Each following record is a delay byte, a 16-bit length and a
/// packet.
///
/// # Panics
///
/// Panics if a member does, or if the members exchange packets endlessly.
pub fn joined_node(input: &[u8]) {
    let Some((variant, mut input)) = input.split_first() else { return };
    let mut group = Group::new(*variant);
    for _ in 0..MAX_RECORDS {
        let Some((&[delay, high, low], rest)) = input.split_first_chunk() else { break };
        let (packet, rest) = rest.split_at(rest.len().min(u16::from_be_bytes([high, low]).into()));
        input = rest;
        let (from, bytes) = (addresses::transport(Host(9)), Bytes::copy_from_slice(packet));
        for node in &mut group.nodes {
            node.receive(group.now, RawEvent::Datagram { from, bytes: bytes.clone() });
        }
        group.run_for(DELAY_UNIT * delay.into());
    }
    group.multicast(10);
    group.run_for(Duration::from_secs(3));
}

/// Returns the records of the packets that the group of [`joined_node`] would really send next:
/// multicasts, a join, a leave and the periodic traffic.
pub fn seed_records(variant: u8) -> Vec<Vec<u8>> {
    let mut group = Group::new(variant);
    group.sent.clear();
    group.multicast(20);
    group.join();
    group.nodes[3].submit(group.now, Command::Disconnect);
    group.run_for(Duration::from_secs(2));
    group
        .sent
        .iter()
        .map(|packet| [&[0][..], &(packet.len() as u16).to_be_bytes(), packet].concat())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With `RGROUPS_FUZZ_CORPUS`, also writes the inputs to that directory.
    #[test]
    fn joined_node_survives_mutated_packet_sequences() {
        let mut rng = Rng::new(1);
        let records = [0, 1].map(seed_records);
        for n in 0..300 {
            let (mut input, records) = (vec![n as u8 % 2], &records[n % 2]);
            let first = rng.below(records.len() as u64) as usize;
            for mut record in records.iter().skip(first).take(30).cloned() {
                for _ in 0..rng.below(3) {
                    let at = 3 + rng.below(record.len() as u64 - 3) as usize;
                    record[at] =
                        [0, 1, 127, 128, 255, record[at].wrapping_add(1)][rng.below(6) as usize];
                }
                record[0] = rng.below(20) as u8;
                input.extend(record);
            }
            if let Ok(directory) = std::env::var("RGROUPS_FUZZ_CORPUS") {
                std::fs::write(format!("{directory}/{n}"), &input).unwrap();
            }
            joined_node(&input);
        }
    }
}
