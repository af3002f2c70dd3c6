//! Five hosts on two bridges: hosts 1 to 3 on bridge `here`, hosts 4 and 5 on bridge `there`.
//!
//! Each host is a network namespace. Host n has the address 10.77.0.n.

use serde_json::Value;
#[cfg(target_os = "linux")]
use std::os::fd::AsFd;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// Runs a command and returns its standard output.
fn run(words: &str) -> Result<String, String> {
    let mut all = words.split_whitespace();
    let ended = Command::new(all.next().expect("a program")).args(all).output();
    let ended = ended.map_err(|e| format!("{words}: {e}"))?;
    match ended.status.success() {
        true => Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
        false => Err(format!("{words}: {}", String::from_utf8_lossy(&ended.stderr).trim())),
    }
}

/// A network namespace that is deleted, with its interfaces, when dropped.
#[derive(Debug)]
struct Namespace(String);

impl Namespace {
    fn new(label: &str) -> Result<Namespace, String> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let n = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("rgroups-{}-{n}-{label}", std::process::id());
        run(&format!("ip netns add {name}"))?;
        Ok(Namespace(name))
    }

    /// Runs `ip` in this namespace.
    fn ip(&self, words: &str) {
        run(&format!("ip -n {} {words}", self.0)).expect("ip");
    }

    /// Runs a command in this namespace and returns its standard output.
    fn exec(&self, words: &str) -> String {
        run(&format!("ip netns exec {} {words}", self.0)).expect("the command succeeds")
    }

    /// Appends an nftables rule to a base chain of type `kind`, which is created if necessary.
    fn add_rule(&self, kind: &str, hook: &str, priority: i32, rule: &str) {
        let chain = format!("ip test {kind}_{hook}");
        self.exec(&format!(
            "nft -- add table ip test ; \
             add chain {chain} {{ type {kind} hook {hook} priority {priority} ; }} ; \
             add rule {chain} {rule}"
        ));
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // Removal is best effort.
        let _ = run(&format!("ip netns del {}", self.0));
    }
}

/// The hosts and the bridges that connect them.
#[derive(Debug)]
pub struct Topology {
    /// The namespace that contains both bridges.
    switch: Namespace,
    hosts: Vec<Namespace>,
    /// The NAT gateways in front of hosts.
    gateways: Vec<Namespace>,
}

impl Topology {
    /// Creates the namespaces and their links. Panics without Linux, root and iproute2.
    pub fn create() -> Topology {
        let switch = Namespace::new("switch").expect("namespaces need Linux, root and iproute2");
        // If br_netfilter is loaded, a bridge may reassemble IP fragments, which a switch does not
        // do. The setting does not exist otherwise.
        let _ = run(&format!(
            "ip netns exec {} sysctl -w net.bridge.bridge-nf-call-iptables=0",
            switch.0
        ));
        for bridge in ["here", "there"] {
            switch.ip(&format!("link add {bridge} type bridge mcast_snooping 0"));
            switch.ip(&format!("link set {bridge} up"));
        }
        switch.ip("link add cable0 type veth peer name cable1");
        for (end, bridge) in [("cable0", "here"), ("cable1", "there")] {
            switch.ip(&format!("link set {end} master {bridge} up"));
        }
        let hosts = (1..=5).map(|i| host(i, &switch)).collect();
        Topology { switch, hosts, gateways: Vec::new() }
    }

    /// Sets the link between the bridges `up` or `down`.
    pub fn set_bridge_link(&self, action: &str) {
        self.switch.ip(&format!("link set cable0 {action}"));
    }

    /// Sets the bridge port of a host `up` or `down`.
    pub fn set_host_link(&self, host: usize, action: &str) {
        self.switch.ip(&format!("link set port{host} {action}"));
    }

    /// Adds (`add`) or removes (`del`) a blackhole route from `host` to `to`.
    pub fn blackhole(&self, action: &str, host: usize, to: usize) {
        self.ip(host, &format!("route {action} blackhole 10.77.0.{to}/32"));
    }

    /// Runs `ip` on a host.
    pub fn ip(&self, host: usize, words: &str) {
        self.hosts[host - 1].ip(words);
    }

    /// Limits a host's link in both directions to `rate`, such as `8mbit`.
    pub fn throttle(&self, host: usize, rate: &str) {
        self.shape(host, &format!("root tbf rate {rate} burst 32kbit latency 400ms"));
    }

    /// Like [`Self::throttle`], with queues of 256 kB whatever the rate is.
    pub fn throttle_with_long_queues(&self, host: usize, rate: &str) {
        self.shape(host, &format!("root tbf rate {rate} burst 32kbit limit 256k"));
    }

    /// Adds the queueing discipline `limit` to both directions of a host's link.
    fn shape(&self, host: usize, limit: &str) {
        let at = &self.hosts[host - 1].0;
        run(&format!("tc -n {at} qdisc add dev eth0 {limit}")).expect("tc");
        let (at, port) = (&self.switch.0, format!("port{host}"));
        run(&format!("tc -n {at} qdisc add dev {port} {limit}")).expect("tc");
    }

    /// Limits the bridge port towards a host to `rate`, with a 256 kB queue.
    pub fn limit_port(&self, host: usize, rate: &str) {
        self.switch.exec(&format!(
            "tc qdisc add dev port{host} root tbf rate {rate} burst 64k limit 256k"
        ));
    }

    /// Returns the number of bytes that a host has sent, including all headers.
    pub fn bytes_sent(&self, host: usize) -> u64 {
        let text = self.switch.exec(&format!("ip -json -statistics link show port{host}"));
        let links: Value = serde_json::from_str(&text).expect("JSON");
        links[0]["stats64"]["rx"]["bytes"].as_u64().expect("a byte count")
    }

    /// Makes a host silently drop the IP packets from other hosts that match the nftables
    /// expression `matching`, before IP reassembly.
    pub fn drop_incoming(&self, host: usize, matching: &str) {
        let rule = format!("iifname eth0 ip saddr != 10.77.0.{host} {matching} drop");
        self.hosts[host - 1].add_rule("filter", "prerouting", -450, &rule);
    }

    /// Makes a host refuse TCP connections to `ports`, such as `7900-7910`.
    pub fn reject_tcp(&self, host: usize, ports: &str) {
        let rule = format!("tcp dport {ports} reject with tcp reset");
        self.hosts[host - 1].add_rule("filter", "input", 0, &rule);
    }

    /// Runs an nftables command on `host`.
    pub fn nft(&self, host: usize, words: &str) {
        self.hosts[host - 1].exec(&format!("nft -- {words}"));
    }

    /// Returns the local and remote port of a host's established TCP connections to host `peer`.
    pub fn connections(&self, host: usize, peer: usize) -> Vec<(u16, u16)> {
        let text =
            self.hosts[host - 1].exec(&format!("ss -Htn state established dst 10.77.0.{peer}"));
        let ports = |line: &str| {
            let mut ports =
                line.split_whitespace().filter_map(|word| word.rsplit_once(':')?.1.parse().ok());
            ports.next().zip(ports.next()).expect("two socket addresses")
        };
        text.lines().map(ports).collect()
    }

    /// Moves a host behind a NAT gateway, which takes over its address and forwards the TCP ports
    /// in `mappings` (external, internal). Every such host has the internal address 172.17.0.2.
    pub fn move_behind_nat(&mut self, host: usize, mappings: &[(u16, u16)]) {
        let inner = Namespace::new(&format!("inner{host}")).expect("a namespace");
        let gateway = &self.hosts[host - 1];
        gateway.ip(&format!("link add inside type veth peer name eth0 netns {}", inner.0));
        gateway.ip("addr add 172.17.0.1/16 dev inside");
        gateway.ip("link set inside up");
        inner.ip("link set lo up");
        inner.ip("addr add 172.17.0.2/16 dev eth0");
        inner.ip("link set eth0 up");
        inner.ip("route add default via 172.17.0.1");
        gateway.exec("sysctl -w net.ipv4.ip_forward=1");
        gateway.add_rule("nat", "postrouting", 100, "oifname eth0 masquerade");
        for (external, internal) in mappings {
            let rule = format!(
                "ip daddr 10.77.0.{host} tcp dport {external} dnat to 172.17.0.2:{internal}"
            );
            gateway.add_rule("nat", "prerouting", -100, &rule);
        }
        self.gateways.push(std::mem::replace(&mut self.hosts[host - 1], inner));
    }

    /// Sets the MTU at both ends of a host's link.
    pub fn mtu(&self, host: usize, mtu: u32) {
        self.ip(host, &format!("link set eth0 mtu {mtu}"));
        self.switch.ip(&format!("link set port{host} mtu {mtu}"));
    }

    /// Returns the name of a host's network namespace.
    pub fn namespace(&self, host: usize) -> &str {
        &self.hosts[host - 1].0
    }

    /// Returns a command that runs its arguments on a host, in a mount namespace of its own.
    pub fn command(&self, host: usize) -> Command {
        let mut ip = Command::new("ip");
        ip.args(["netns", "exec", self.namespace(host)]);
        ip
    }

    /// Runs `work` on a new thread that belongs to a host, as do the threads that it starts.
    pub fn on_host<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> T {
        #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
        let namespace = std::fs::File::open(format!("/run/netns/{}", self.hosts[host - 1].0));
        let enter_and_work = || {
            #[cfg(target_os = "linux")]
            rustix::thread::move_into_link_name_space(namespace.expect("exists").as_fd(), None)
                .expect("setns");
            work()
        };
        let result = std::thread::scope(|scope| scope.spawn(enter_and_work).join());
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn host(i: usize, switch: &Namespace) -> Namespace {
    let host = Namespace::new(&format!("host{i}")).expect("a namespace");
    let bridge = if i <= 3 { "here" } else { "there" };
    switch.ip(&format!("link add port{i} type veth peer name eth0 netns {}", host.0));
    switch.ip(&format!("link set port{i} master {bridge} up"));
    host.ip("link set lo up");
    host.ip(&format!("addr add 10.77.0.{i}/24 dev eth0"));
    // Without the segment limit, a GSO batch would cross the link as one large packet.
    host.ip("link set eth0 gso_max_segs 1 up");
    host
}
