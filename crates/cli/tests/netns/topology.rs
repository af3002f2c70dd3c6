//! Five hosts on two bridges: hosts 1 to 3 on bridge `here`, hosts 4 and 5 on bridge `there`.
//!
//! Each host is a network namespace. Host n has the address 10.77.0.n and normally runs the nth of
//! the members A to E, as an `rgroups` process with JSON output.

use crate::common::{Proc, names};
use serde_json::Value;
use std::os::fd::AsFd;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Timeout for a group to form on a busy machine.
pub(crate) const GROUP_FORMATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Member names, in host order.
pub(crate) const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];

/// Settings for fast failure detection and merging.
pub(crate) const SETTINGS: [&str; 6] = [
    "-DFD_ALL3.timeout=6s",
    "-DFD_ALL3.interval=1s",
    "-DMERGE3.min_interval=1s",
    "-DMERGE3.max_interval=3s",
    "-DGMS.join_timeout=1s",
    "-DSTABLE.desired_avg_gossip=5s",
];

/// Returns the reason why these tests cannot run on this machine, if any.
pub(crate) fn missing() -> Option<String> {
    if !cfg!(target_os = "linux") {
        return Some("network namespaces require Linux".into());
    }
    if std::env::var_os("RGROUPS_NETNS").is_none() {
        return Some("set RGROUPS_NETNS=1 to run as root (about five minutes)".into());
    }
    let id = Command::new("id").arg("-u").output().ok()?;
    if id.stdout.trim_ascii() != b"0" {
        return Some("not root".into());
    }
    for (tool, package) in
        [("ip", "iproute2"), ("ss", "iproute2"), ("tc", "iproute2"), ("nft", "nftables")]
    {
        if Command::new(tool).arg("-V").output().is_err() {
            return Some(format!("{tool} ({package}) is not installed"));
        }
    }
    let probe = Namespace::new("probe").err()?;
    Some(format!("no network namespaces: {probe}"))
}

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
pub(crate) struct Topology {
    /// `udp` or `tcp`.
    pub(crate) transport: &'static str,
    /// The namespace that contains both bridges.
    switch: Namespace,
    hosts: Vec<Namespace>,
    /// The NAT gateways in front of hosts.
    gateways: Vec<Namespace>,
}

impl Topology {
    pub(crate) fn new(transport: &'static str) -> Topology {
        let switch = Namespace::new("switch").expect("a namespace");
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
        Topology { transport, switch, hosts, gateways: Vec::new() }
    }

    /// Sets the link between the bridges `up` or `down`.
    pub(crate) fn set_bridge_link(&self, action: &str) {
        self.switch.ip(&format!("link set cable0 {action}"));
    }

    /// Sets the bridge port of a host `up` or `down`.
    pub(crate) fn set_host_link(&self, host: usize, action: &str) {
        self.switch.ip(&format!("link set port{host} {action}"));
    }

    /// Adds (`add`) or removes (`del`) a blackhole route from `host` to `to`.
    pub(crate) fn blackhole(&self, action: &str, host: usize, to: usize) {
        self.ip(host, &format!("route {action} blackhole 10.77.0.{to}/32"));
    }

    /// Runs `ip` on a host.
    pub(crate) fn ip(&self, host: usize, words: &str) {
        self.hosts[host - 1].ip(words);
    }

    /// Limits a host's link in both directions to `rate`, such as `8mbit`.
    pub(crate) fn throttle(&self, host: usize, rate: &str) {
        let limit = format!("root tbf rate {rate} burst 32kbit latency 400ms");
        let at = &self.hosts[host - 1].0;
        run(&format!("tc -n {at} qdisc add dev eth0 {limit}")).expect("tc");
        let (at, port) = (&self.switch.0, format!("port{host}"));
        run(&format!("tc -n {at} qdisc add dev {port} {limit}")).expect("tc");
    }

    /// Limits the bridge port towards a host to `rate`, with a 256 kB queue.
    pub(crate) fn limit_port(&self, host: usize, rate: &str) {
        self.switch.exec(&format!(
            "tc qdisc add dev port{host} root tbf rate {rate} burst 64k limit 256k"
        ));
    }

    /// Returns the number of bytes that a host has sent, including all headers.
    pub(crate) fn bytes_sent(&self, host: usize) -> u64 {
        let text = self.switch.exec(&format!("ip -json -statistics link show port{host}"));
        let links: Value = serde_json::from_str(&text).expect("JSON");
        links[0]["stats64"]["rx"]["bytes"].as_u64().expect("a byte count")
    }

    /// Makes a host silently drop the IP packets from other hosts that match the nftables
    /// expression `matching`, before IP reassembly.
    pub(crate) fn drop_incoming(&self, host: usize, matching: &str) {
        let rule = format!("iifname eth0 ip saddr != 10.77.0.{host} {matching} drop");
        self.hosts[host - 1].add_rule("filter", "prerouting", -450, &rule);
    }

    /// Makes a host refuse TCP connections to `ports`, such as `7900-7910`.
    pub(crate) fn reject_tcp(&self, host: usize, ports: &str) {
        let rule = format!("tcp dport {ports} reject with tcp reset");
        self.hosts[host - 1].add_rule("filter", "input", 0, &rule);
    }

    /// Returns the local and remote port of a host's established TCP connections to host `peer`.
    pub(crate) fn connections(&self, host: usize, peer: usize) -> Vec<(u16, u16)> {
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
    pub(crate) fn move_behind_nat(&mut self, host: usize, mappings: &[(u16, u16)]) {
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
    pub(crate) fn mtu(&self, host: usize, mtu: u32) {
        self.ip(host, &format!("link set eth0 mtu {mtu}"));
        self.switch.ip(&format!("link set port{host} mtu {mtu}"));
    }

    /// Returns the option that makes `bench` run a member on a host. As with `ssh`, the member is
    /// not the process that `bench` starts.
    #[cfg(feature = "bench")]
    pub(crate) fn bench_host(&self, host: usize) -> String {
        let (namespace, program) = (&self.hosts[host - 1].0, env!("CARGO_BIN_EXE_rgroups"));
        format!("--host=10.77.0.{host}=ip netns exec {namespace} unshare --fork {program}")
    }

    /// Returns a command that runs its arguments on a host, in a mount namespace of its own.
    pub(crate) fn command(&self, host: usize) -> Command {
        let mut ip = Command::new("ip");
        ip.args(["netns", "exec", &self.hosts[host - 1].0]);
        ip
    }

    /// Runs `work` on a new thread that belongs to a host, as do the threads that it starts.
    pub(crate) fn on_host<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> T {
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

    /// Starts an `rgroups` command on a host.
    pub(crate) fn start(&self, host: usize, command: &[&str]) -> Proc {
        let mut ip = self.command(host);
        ip.args([env!("CARGO_BIN_EXE_rgroups"), "--json"]).args(command);
        Proc::start_command(ip)
    }

    /// Starts a load-generating member (see `load_generator`) on a host, sending `rate` messages
    /// per second.
    pub(crate) fn start_load_generator(&self, host: usize, name: &str, rate: f64) -> Proc {
        let mut words = vec![self.transport.to_owned(), name.to_owned(), rate.to_string()];
        words.extend(self.settings(host));
        words.extend(SETTINGS.map(|s| s.trim_start_matches("-D").to_owned()));
        if self.transport == "tcp" {
            let hosts: Vec<String> = (1..=5).map(|i| format!("10.77.0.{i}:7800")).collect();
            words.push("TCPPING.port_range=0".into());
            words.push(format!("TCPPING.initial_hosts={}", hosts.join(",")));
        }
        let mut ip = self.command(host);
        ip.arg(std::env::current_exe().expect("the path of the test binary"));
        ip.env(crate::load_generator::MEMBER_ENV, words.join(" "));
        Proc::start_command(ip)
    }

    /// Returns the transport settings of a member on a host.
    fn settings(&self, host: usize) -> [String; 3] {
        let transport = self.transport.to_uppercase();
        [
            format!("{transport}.bind_addr=10.77.0.{host}"),
            format!("{transport}.diag.enabled=true"),
            format!("{transport}.bind_port=7800"),
        ]
    }

    /// Starts an `rgroups` command that joins the group from a host.
    pub(crate) fn member(
        &self,
        host: usize,
        command: &str,
        name: &str,
        extra_args: &[&str],
    ) -> Proc {
        let hosts: Vec<String> = (1..=5).map(|i| format!("--hosts=10.77.0.{i}:7800")).collect();
        let settings = self.settings(host).map(|s| format!("-D{s}"));
        let mut args = vec![command, "demo", "-n", name, "--transport", self.transport];
        args.extend(settings.iter().map(String::as_str));
        args.extend(SETTINGS);
        if self.transport == "tcp" {
            args.push("-DTCPPING.port_range=0");
            args.extend(hosts.iter().map(String::as_str));
        }
        args.extend(extra_args);
        self.start(host, &args)
    }

    /// Starts a `chat` member on each host and waits for the common view.
    pub(crate) fn start_five_members(&self, extra_args: &[&str]) -> Vec<Proc> {
        let mut all: Vec<Proc> = Vec::new();
        for (i, name) in NAMES.iter().enumerate() {
            let mut p = self.member(i + 1, "chat", name, extra_args);
            p.find(GROUP_FORMATION_TIMEOUT, |v| v["type"] == "view" && names(v).len() == i + 1);
            all.push(p);
        }
        // The last member has already reported the full view.
        for p in &mut all[..4] {
            await_view(p, &NAMES);
        }
        all
    }

    /// Probes `attribute` until `members` members respond, and returns the sum of the values.
    pub(crate) fn sum(&self, members: usize, attribute: &str) -> u64 {
        let key = format!("jmx={attribute}");
        let end = Instant::now() + GROUP_FORMATION_TIMEOUT;
        loop {
            let args = ["probe", "--bind", "10.77.0.1", "--timeout", "2s", &key];
            let ended = self.start(1, &args).wait(GROUP_FORMATION_TIMEOUT);
            let responses: Vec<Value> =
                ended.objects().into_iter().filter(|o| o["type"] == "member").collect();
            if responses.len() == members {
                return responses.iter().map(value).sum();
            }
            assert!(Instant::now() < end, "expected {members} responses: {ended:?}");
        }
    }
}

/// Extracts the number from a response such as `{"MFC": "{waiting_bytes=7}"}`.
fn value(response: &Value) -> u64 {
    let entries = response["entries"].as_object().expect("entries");
    let text = entries.values().next().and_then(Value::as_str).unwrap_or_default();
    let number = text.trim_matches(['{', '}']).rsplit_once('=').map_or("", |(_, n)| n);
    number.parse().unwrap_or_else(|_| panic!("no number in {response}"))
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

/// Waits for a view of exactly these members, in any order. `members` must be sorted.
pub(crate) fn await_view(p: &mut Proc, members: &[&str]) -> Value {
    let same = |v: &Value| {
        let mut actual = names(v);
        actual.sort_unstable();
        actual == members
    };
    p.find(GROUP_FORMATION_TIMEOUT, |v| v["type"] == "view" && same(v)).1
}

/// Makes every member multicast a line, and waits until all members have received all lines.
pub(crate) fn exchange_messages(all: &mut [Proc], label: &str) {
    for (i, p) in all.iter_mut().enumerate() {
        p.write(&format!("{label} {i}"));
    }
    let n = all.len();
    for p in all.iter_mut() {
        let mut left: Vec<String> = (0..n).map(|i| format!("{label} {i}")).collect();
        while !left.is_empty() {
            let (_, v) = p.find(GROUP_FORMATION_TIMEOUT, |v| v["type"] == "message");
            left.retain(|text| v["text"] != **text);
        }
    }
}
