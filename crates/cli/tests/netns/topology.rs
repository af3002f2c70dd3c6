//! Five hosts on two bridges: hosts 1 to 3 on bridge `here`, hosts 4 and 5 on bridge `there`.

use crate::common::{Proc, names};
use serde_json::Value;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Timeout for a group to form on a busy machine.
pub(crate) const GROUP_FORMATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Member names, in host order.
pub(crate) const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];

/// Settings for fast failure detection and merging.
const SETTINGS: [&str; 6] = [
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
        return Some("set RGROUPS_NETNS=1 to run as root (two to three minutes)".into());
    }
    let id = Command::new("id").arg("-u").output().ok()?;
    if id.stdout.trim_ascii() != b"0" {
        return Some("not root".into());
    }
    for tool in ["ip", "tc"] {
        if Command::new(tool).arg("-V").output().is_err() {
            return Some(format!("{tool} (iproute2) is not installed"));
        }
    }
    let probe = Namespace::new("probe").err()?;
    Some(format!("no network namespaces: {probe}"))
}

/// Runs an iproute2 command.
fn run(words: &str) -> Result<(), String> {
    let mut all = words.split(' ');
    let ended = Command::new(all.next().expect("a program")).args(all).output();
    let ended = ended.map_err(|e| format!("{words}: {e}"))?;
    match ended.status.success() {
        true => Ok(()),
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
}

impl Topology {
    pub(crate) fn new(transport: &'static str) -> Topology {
        let switch = Namespace::new("switch").expect("a namespace");
        for bridge in ["here", "there"] {
            switch.ip(&format!("link add {bridge} type bridge mcast_snooping 0"));
            switch.ip(&format!("link set {bridge} up"));
        }
        switch.ip("link add cable0 type veth peer name cable1");
        for (end, bridge) in [("cable0", "here"), ("cable1", "there")] {
            switch.ip(&format!("link set {end} master {bridge} up"));
        }
        let hosts = (1..=5).map(|i| host(i, &switch)).collect();
        Topology { transport, switch, hosts }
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

    /// Sets the MTU at both ends of a host's link.
    pub(crate) fn mtu(&self, host: usize, mtu: u32) {
        self.ip(host, &format!("link set eth0 mtu {mtu}"));
        self.switch.ip(&format!("link set port{host} mtu {mtu}"));
    }

    /// Starts an `rgroups` command on a host.
    pub(crate) fn start(&self, host: usize, command: &[&str]) -> Proc {
        let mut ip = Command::new("ip");
        ip.args([
            "netns",
            "exec",
            &self.hosts[host - 1].0,
            env!("CARGO_BIN_EXE_rgroups"),
            "--json",
        ]);
        ip.args(command);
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
        let mut ip = Command::new("ip");
        ip.args(["netns", "exec", &self.hosts[host - 1].0]);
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
    host.ip("link set eth0 up");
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
