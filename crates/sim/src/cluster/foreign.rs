//! Foreign traffic from another cluster on the same network.
//!
//! The datagrams are obtained by running a temporary node for one turn and collecting its output.

use super::Cluster;
use bytes::Bytes;
use rgroups_core::node::{Node, NodeEnv, RawEvent, RawOp};
use rgroups_core::plan::StackPlan;
use rgroups_core::types::capabilities;
use rgroups_core::{Command, Time};
use std::net::SocketAddr;

impl Cluster {
    /// Delivers to `name` the discovery datagrams of a process that is joining a different cluster.
    pub fn foreign_discovery(&mut self, name: &str) {
        let Some(host) = self.host(name) else { return };
        let (plan, from) = (StackPlan::udp(), SocketAddr::from(([10, 255, 255, 253], 7_800)));
        let env = NodeEnv {
            local: capabilities::make(&mut self.rng, plan.capabilities()),
            name: "foreigner".into(),
            bound: crate::addresses::bound(from, &plan, 0),
            seed: self.rng.next_u64(),
            tracing: false,
        };
        let Ok(mut node) = Node::new(&plan, env) else { unreachable!("presets are valid") };
        node.submit(Time::ZERO, Command::Connect { cluster: Bytes::from_static(b"other") });
        node.advance(Time::ZERO, false);
        node.end_turn(Time::ZERO);
        while let Some(op) = node.poll_raw() {
            if let RawOp::Datagram { bytes, .. } = op {
                self.datagram_arrives(host, RawEvent::Datagram { from, bytes }, Bytes::new());
            }
        }
    }
}
