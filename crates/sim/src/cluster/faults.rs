//! Node lifecycle and fault injection: starts, leaves, crashes, pauses, delays and partitions.

use super::Cluster;
use super::maps::{STATE_TIMEOUT, SharedMap};
use super::member::{Consumption, Member, Process};
use super::state::StatePolicy;
use crate::addresses;
use crate::connections::{Exit, Incarnation, Proxy};
use crate::event_queue::ClockDrift;
use crate::history::EventKind;
use crate::marks::SimMark;
use crate::network::{Host, Link};
use bytes::Bytes;
use rgroups_core::node::{Node, NodeEnv, Port, RawEvent, RawOp};
use rgroups_core::plan::StackPlan;
use rgroups_core::services::map::Replicator;
use rgroups_core::stack::net::ConnId;
use rgroups_core::types::capabilities;
use rgroups_core::{Command, Duration, Rng, Uuid, View};
use rgroups_security::stream::HANDSHAKE_TIMEOUT;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

/// The name of the cluster that all nodes join.
const CLUSTER: &[u8] = b"sim";
/// The longest [handshake](Cluster::set_handshake_time) that the oracles allow for.
pub(crate) const MAX_HANDSHAKE_TIME: Duration = Duration::from_secs(3);

/// The implementation that a member's UUID advertises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Implementation {
    Rgroups,
    JGroups,
}

/// Returns a random version 4 UUID, as JGroups generates it.
fn version_4(rng: &mut Rng) -> Uuid {
    let (msb, lsb) = (rng.next_u64(), rng.next_u64());
    Uuid::new(msb & !0xf000 | 0x4000, lsb & !(0b11 << 62) | 0b10 << 62)
}

impl Cluster {
    /// Starts the nodes in order, each once the previous one has a view, and waits until every
    /// node's view contains them all.
    ///
    /// # Panics
    ///
    /// Panics if a join takes longer than 20 s, or the final wait longer than 60 s.
    pub fn form(&mut self, names: &[impl AsRef<str>]) {
        let seed = self.settings.seed;
        for name in names.iter().map(AsRef::as_ref) {
            self.start(name);
            let joined = self.run_until(Duration::from_secs(20), |c| c.view(name).is_some());
            assert!(joined, "seed {seed}: {name} failed to join");
        }
        let has_all = |v: Arc<View>| v.members.len() == names.len();
        let all_have_full_view =
            |c: &Cluster| names.iter().all(|n| c.view(n.as_ref()).is_some_and(has_all));
        assert!(
            self.run_until(Duration::from_secs(60), all_have_full_view),
            "seed {seed}: no common view formed"
        );
    }

    /// Starts and connects the named node. A restarted node has a new UUID and the same physical
    /// address. Does nothing if the node is running.
    pub fn start(&mut self, name: &str) {
        let plan = self.plan_of(name);
        self.start_with(name, &plan);
    }

    /// Like [`Cluster::start`], but with a different stack.
    ///
    /// # Panics
    ///
    /// Panics if `plan` is invalid.
    pub fn start_with(&mut self, name: &str, plan: &StackPlan) {
        self.start_as(name, plan, Implementation::Rgroups);
    }

    /// Like [`Cluster::start`], but emulates a JGroups member. Its UUID has no capability flags, so
    /// it takes no part in rgroups extensions.
    pub fn start_java(&mut self, name: &str) {
        let plan = self.plan_of(name);
        self.start_as(name, &plan, Implementation::JGroups);
    }

    /// Returns the default stack for the next process of the named node.
    fn plan_of(&self, name: &str) -> StackPlan {
        let mut plan = self.settings.plan.clone();
        if self.settings.metadata {
            // A separate generator leaves the run's other random choices unchanged.
            let mut rng = Rng::new(self.settings.seed ^ self.history.incarnations.len() as u64);
            for key in 0..rng.between(0, 3) {
                let value = name.repeat(rng.between(0, 8) as usize);
                let inserted = plan.metadata.insert(&format!("key{key}"), &value);
                inserted.expect("node names should be short enough for metadata");
            }
        }
        plan
    }

    fn start_as(&mut self, name: &str, plan: &StackPlan, implementation: Implementation) {
        let host = self.host(name).unwrap_or_else(|| self.add_member(name));
        if self.members[host.0].process.is_some() {
            return;
        }
        let member = &mut self.members[host.0];
        let restarts = member.incarnations as u16;
        SimMark::RestartChangesMonitorPort.reach_if(restarts > 0 && plan.find("FD_SOCK").is_some());
        member.incarnations += 1;
        let incarnation_name = match member.incarnations {
            1 => name.to_owned(),
            n => format!("{name}.{n}"),
        };
        let id = match implementation {
            Implementation::Rgroups => capabilities::make(&mut self.rng, plan.capabilities()),
            Implementation::JGroups => version_4(&mut self.rng),
        };
        let mut bound = addresses::bound(addresses::transport(host), plan, restarts);
        bound.socket.datagram_size = self.network.default_link.datagram_size();
        if self.settings.cluster_key {
            bound.socket.overhead = rgroups_security::datagram::OVERHEAD;
        }
        let env = NodeEnv {
            local: id,
            name: incarnation_name.as_str().into(),
            bound: bound.clone(),
            seed: self.rng.next_u64(),
            tracing: true,
        };
        let node = match Node::new(plan, env) {
            Ok(node) => node,
            Err(problems) => panic!("failed to build the stack of {name}: {problems:?}"),
        };
        #[cfg(feature = "mutants")]
        let node = {
            let mut node = node;
            if let Some(mutant) = self.settings.mutant {
                node.stack_mut().enable_mutant(mutant);
            }
            node
        };
        let incarnation = self.history.add_incarnation(host, incarnation_name, id);
        self.history.incarnations[incarnation.0].extension = plan.extension();
        self.streams.listen(incarnation, Port::Transport, addresses::transport(host));
        for (owner, at) in bound.listeners {
            self.streams.listen(incarnation, Port::Layer(owner), at);
        }
        self.with_streams(|s, cx| s.power_on(host, cx));
        let mut process = Process::new(incarnation, node);
        if !self.streams.kernel.handshake_time.is_zero() {
            process.node.extend_handshake_timeout(HANDSHAKE_TIMEOUT);
        }
        process.sealing = self.start_sealing(host);
        process.providers.0 = plan.providers().collect();
        process.commands.push_back(Command::Connect { cluster: Bytes::from_static(CLUSTER) });
        process.map = self.settings.map.then(|| SharedMap::new(Replicator::new(id)));
        self.members[host.0].process = Some(process);
        self.record(Some(incarnation), EventKind::Started);
        if self.settings.map {
            self.request_state(incarnation, None, STATE_TIMEOUT);
        }
        self.wake(incarnation, Duration::ZERO);
    }

    fn add_member(&mut self, name: &str) -> Host {
        let host = Host(self.members.len());
        let origin = self.rng.duration(Duration::from_secs(1), Duration::from_secs(100_000));
        self.members.push(Member {
            name: name.to_owned(),
            incarnations: 0,
            drift: ClockDrift { origin, ppm: 0 },
            processing_delay: Duration::ZERO,
            consumption: Consumption::Unlimited,
            state_policy: StatePolicy::default(),
            handling: super::RpcHandlerMode::default(),
            failing: false,
            process: None,
        });
        self.streams.add_host(addresses::ip(host), host);
        host
    }

    /// Sets whether the node's application fails to process the messages it consumes.
    pub fn failing(&mut self, name: &str, failing: bool) {
        if let Some(member) = self.members.iter_mut().find(|m| m.name == name) {
            member.failing = failing;
        }
        if let Some(incarnation) = self.incarnation(name) {
            self.record(Some(incarnation), EventKind::ProcessingFails(failing));
        }
    }

    /// Asks the node to leave gracefully.
    pub fn leave(&mut self, name: &str) {
        let Some(incarnation) = self.incarnation(name) else { return };
        self.record(Some(incarnation), EventKind::LeaveRequested);
        if let Some(p) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            p.commands.push_back(Command::Disconnect);
        }
        self.wake(incarnation, Duration::ZERO);
    }

    /// Makes the node's leave give up on its accepted messages after `time` from now.
    pub fn linger(&mut self, name: &str, time: Duration) {
        let now = self.now;
        if let Some(local) = self.member_mut(name).map(|member| member.drift.local(now)) {
            self.command(name, Command::LingerUntil(local + time));
        }
    }

    /// Kills the process; its kernel closes its connections.
    pub fn crash(&mut self, name: &str) {
        self.kill_process(name, Exit::Killed);
    }

    /// Powers off the node's host. The host does not respond until the node is started again.
    pub fn power_off(&mut self, name: &str) {
        self.kill_process(name, Exit::PowerOff);
    }

    fn kill_process(&mut self, name: &str, how: Exit) {
        let Some(incarnation) = self.incarnation(name) else { return };
        self.record(Some(incarnation), EventKind::Died { power_off: how == Exit::PowerOff });
        self.end_process(incarnation, how);
    }

    pub(super) fn end_process(&mut self, incarnation: Incarnation, how: Exit) {
        let host = self.history.incarnations[incarnation.0].host;
        self.with_streams(|s, cx| s.exit(host, incarnation, how, cx));
        self.members[host.0].process = None;
    }

    /// Kills the process and starts it again with a new UUID.
    pub fn restart(&mut self, name: &str) {
        self.crash(name);
        self.start(name);
    }

    /// Pauses the process. Its kernel keeps running.
    pub fn freeze(&mut self, name: &str) {
        self.set_frozen(name, true);
    }

    /// Resumes a paused process.
    pub fn resume(&mut self, name: &str) {
        self.set_frozen(name, false);
    }

    fn set_frozen(&mut self, name: &str, frozen: bool) {
        let Some(incarnation) = self.incarnation(name) else { return };
        let process = self.member_of(incarnation).and_then(|m| m.process.as_mut());
        let Some(p) = process.filter(|p| p.frozen != frozen) else { return };
        p.frozen = frozen;
        self.record(Some(incarnation), EventKind::Paused(frozen));
        self.wake(incarnation, Duration::ZERO);
        self.consume(incarnation);
    }

    /// Delays every turn of the node by `by`.
    pub fn slow(&mut self, name: &str, by: Duration) {
        let Some(member) = self.member_mut(name) else { return };
        if member.processing_delay != by {
            member.processing_delay = by;
            let incarnation = self.incarnation(name);
            self.record(incarnation, EventKind::Slowed(by));
        }
    }

    /// Sets the rate error of the node's clock, in parts per million. Has no effect while the node
    /// is running.
    pub fn drift(&mut self, name: &str, ppm: i32) {
        let host = self.host(name).unwrap_or_else(|| self.add_member(name));
        if self.members[host.0].process.is_none() {
            self.members[host.0].drift.ppm = ppm;
        }
    }

    /// Sets the consumption rate of the node's application.
    pub fn consumption(&mut self, name: &str, consumption: Consumption) {
        let Some(member) = self.member_mut(name) else { return };
        if member.consumption == consumption {
            return;
        }
        member.consumption = consumption;
        let Some(incarnation) = self.incarnation(name) else { return };
        let rate = match consumption {
            Consumption::Unlimited => None,
            Consumption::Rate(rate) => Some(rate),
            Consumption::Stopped => Some(0),
        };
        self.record(Some(incarnation), EventKind::ConsumptionRate(rate));
        self.consume(incarnation);
    }

    /// Partitions the network. Only nodes in the same group reach each other.
    pub fn partition(&mut self, groups: &[&[&str]]) {
        let hosts = groups.iter().map(|g| g.iter().filter_map(|n| self.host(n)).collect());
        let hosts: Vec<BTreeSet<Host>> = hosts.collect();
        self.network.partition(hosts);
        let groups: Vec<String> = groups.iter().map(|g| g.join(" ")).collect();
        self.record(None, EventKind::Network(format!("cut {}", groups.join(" | "))));
        self.record_blocked_links();
    }

    /// Blocks traffic from `from` to `to`.
    pub fn block_link(&mut self, from: &str, to: &str) {
        if let (Some(a), Some(b)) = (self.host(from), self.host(to)) {
            self.network.block_link(a, b);
            self.record(None, EventKind::Network(format!("cut {from} > {to}")));
            self.record_blocked_links();
        }
    }

    /// Ends all partitions and unblocks all links.
    pub fn heal(&mut self) {
        self.network.heal();
        self.record(None, EventKind::Network("heal".into()));
        self.record_blocked_links();
        self.with_streams(|s, cx| s.healed(cx));
    }

    /// Records the directions that are currently blocked.
    fn record_blocked_links(&mut self) {
        let hosts = || (0..self.members.len()).map(Host);
        let directions = hosts().flat_map(|a| hosts().map(move |b| (a, b)));
        // A path with a small MTU blocks each connection from its first large segment on.
        let limits = &self.streams.segment_limits;
        let is_blocked = |(a, b): &(Host, Host)| {
            !self.network.reaches(*a, *b)
                || a != b && (limits.contains_key(a) || limits.contains_key(b))
        };
        let blocked = directions.filter(is_blocked).collect();
        self.record(None, EventKind::Partitioned(blocked));
    }

    /// Resets all connections of the node, as a network failure would.
    pub fn reset_connections(&mut self, name: &str) {
        let Some(incarnation) = self.incarnation(name) else { return };
        self.record(Some(incarnation), EventKind::Network("connections reset".into()));
        self.with_streams(|s, cx| s.reset_all(incarnation, cx));
    }

    /// Silently drops all further packets of the node's current connections.
    pub fn black_hole_connections(&mut self, name: &str) {
        let Some(incarnation) = self.incarnation(name) else { return };
        self.record(Some(incarnation), EventKind::Network("connections black-holed".into()));
        self.with_streams(|s, cx| s.black_hole_all(incarnation, cx));
    }

    /// Drops all of the transport's IP multicasts, as a switch without an IGMP querier does.
    pub fn drop_multicasts(&mut self) {
        self.set_multicast_down(true);
    }

    /// Begins or ends [`Cluster::drop_multicasts`].
    pub fn set_multicast_down(&mut self, is_down: bool) {
        if std::mem::replace(&mut self.network.drops_multicasts, is_down) != is_down {
            self.record(None, EventKind::MulticastDown(is_down));
        }
    }

    /// Delays the first write on every new connection by `time`, as a TLS handshake between busy
    /// processes does.
    pub fn set_handshake_time(&mut self, time: Duration) {
        if std::mem::replace(&mut self.streams.kernel.handshake_time, time) == time {
            return;
        }
        self.record(None, EventKind::HandshakeTime(time));
        for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
            process.node.extend_handshake_timeout(HANDSHAKE_TIMEOUT);
        }
    }

    /// Returns the hosts that have had a proxy.
    pub(crate) fn proxied_hosts(&self) -> Vec<Host> {
        self.streams.proxies.keys().copied().collect()
    }

    /// Starts or stops the proxy of the node's host. Stopping it resets the node's connections.
    pub fn set_proxy(&mut self, name: &str, proxy: Proxy) {
        let host = self.host(name).unwrap_or_else(|| self.add_member(name));
        let previous = self.streams.proxies.insert(host, proxy);
        if proxy == Proxy::Down || previous == Some(Proxy::Down) {
            self.record(None, EventKind::ProxyDown(host, proxy == Proxy::Down));
            self.reset_connections(name);
        }
    }

    /// Silently drops TCP segments above `limit` bytes to and from the node, as a path with a small
    /// MTU does. A connection stalls at its first such segment, until the kernel aborts it.
    pub fn drop_large_segments(&mut self, name: &str, limit: usize) {
        let host = self.host(name).unwrap_or_else(|| self.add_member(name));
        self.streams.segment_limits.insert(host, limit);
        self.record(None, EventKind::Network(format!("mtu {name} {limit}")));
        self.record_blocked_links();
    }

    /// Sends the node random bytes from a non-member `times` times, both as datagrams and on
    /// connections.
    pub fn garbage(&mut self, name: &str, times: u32) {
        let Some(incarnation) = self.incarnation(name) else { return };
        let from = SocketAddr::from(([10, 255, 255, 254], 9_999));
        for i in 0..times {
            let length = self.rng.between(1, 200);
            let bytes: Bytes = (0..length).map(|_| self.rng.next_u64() as u8).collect();
            // Far above the ids of the cluster's own connections.
            let conn = ConnId(RawOp::ACCEPTED + (1 << 40) + u64::from(i));
            let port = if i % 2 == 0 { Port::Transport } else { Port::MONITOR };
            let Some(p) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) else {
                return;
            };
            p.queue(RawEvent::Datagram { from, bytes: bytes.clone() });
            p.queue(RawEvent::Accepted { conn, port, from });
            p.queue(RawEvent::Received { conn, bytes });
            if i % 3 == 0 {
                p.queue(RawEvent::Closed { conn, reset: i % 2 == 0 });
            }
        }
        self.wake(incarnation, Duration::ZERO);
    }

    /// Sets the default link between hosts.
    pub fn set_links(&mut self, link: Link) {
        self.network.default_link = link;
    }

    /// Overrides the link from one node to another.
    pub fn set_link(&mut self, from: &str, to: &str, link: Link) {
        if let (Some(a), Some(b)) = (self.host(from), self.host(to)) {
            self.network.set_link(a, b, link);
        }
    }

    /// Ends all partitions, rules, pauses, delays and consumption limits, and resets every link to
    /// `link`. Crashed nodes are not restarted.
    pub fn end_all_faults(&mut self, link: Link) {
        SimMark::LinkQueueSurvivesHeal.reach_if(self.network.has_backlog(self.now()));
        self.set_multicast_down(false);
        self.set_handshake_time(Duration::ZERO);
        self.network.reset_faults(link);
        self.streams.segment_limits.clear();
        for (host, proxy) in self.streams.proxies.clone() {
            if proxy == Proxy::Down {
                self.streams.proxies.remove(&host);
                self.record(None, EventKind::ProxyDown(host, false));
            }
        }
        self.heal();
        let names: Vec<String> = self.names().map(str::to_owned).collect();
        for name in &names {
            self.resume(name);
            self.slow(name, Duration::ZERO);
            self.consumption(name, Consumption::Unlimited);
        }
    }
}
