//! Runs members with short timers on the hosts of a [`Topology`].

use crate::RGROUPS;
use derive_more::{Deref, DerefMut};
use rgroups_test_support::{CHILD_ENV, Proc, Topology, names};
use serde_json::Value;
use std::process::Command;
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

/// A topology and the settings of its members. Host n normally runs the nth of the members A to E,
/// as an `rgroups` process with JSON output.
#[derive(Deref, DerefMut)]
pub(crate) struct Testbed {
    #[deref]
    #[deref_mut]
    topology: Topology,
    /// `udp` or `tcp`.
    pub(crate) transport: &'static str,
    /// The cluster key of all members, which is deleted on drop.
    pub(crate) key_file: Option<String>,
}

impl Testbed {
    /// Creates hosts whose members share a new cluster key.
    pub(crate) fn new(transport: &'static str) -> Testbed {
        let topology = Topology::create();
        let file = format!("{}/{}.key", env!("CARGO_TARGET_TMPDIR"), topology.namespace(1));
        assert_eq!(RGROUPS.run(&["keygen", &file]).code, Some(0));
        Testbed { topology, transport, key_file: Some(file) }
    }

    /// Creates hosts whose members have no cluster key.
    pub(crate) fn without_key(transport: &'static str) -> Testbed {
        Testbed { topology: Topology::create(), transport, key_file: None }
    }

    /// Returns a command that runs its arguments on a host, with the key in its environment.
    fn member_command(&self, host: usize) -> Command {
        let mut command = self.command(host);
        match &self.key_file {
            Some(file) => command.env("RGROUPS_KEY_FILE", file),
            None => command.env_remove("RGROUPS_KEY_FILE"),
        };
        command
    }

    /// Starts an `rgroups` command on a host.
    pub(crate) fn start(&self, host: usize, command: &[&str]) -> Proc {
        let mut ip = self.member_command(host);
        ip.args([RGROUPS.path, "--json"]).args(command);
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
        self.start_child(host, &format!("load {}", words.join(" ")))
    }

    /// Starts this test binary on a host, as the [child](crate::child) with these arguments.
    pub(crate) fn start_child(&self, host: usize, arguments: &str) -> Proc {
        let mut ip = self.member_command(host);
        ip.arg(std::env::current_exe().expect("the path of the test binary"));
        ip.env(CHILD_ENV, arguments);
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

impl Drop for Testbed {
    fn drop(&mut self) {
        if let Some(file) = &self.key_file {
            let _ = std::fs::remove_file(file);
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
