//! Flow control between processes over real sockets: with a member that consumes 1 MB/s, with a
//! paused member, and over connections that break. Each process's peak memory is printed
//! (`--nocapture`) and must stay within the bound that the configuration implies.
//!
//! By default the tests send 2 MB with reduced credit. `RGROUPS_FULL_SIZE=1` sends 60 MB with the
//! presets' credit, which shows that memory does not depend on the amount sent.
//!
//! Ids such as S0-1 refer to docs/reference/verification.md.

use crate::RGROUPS;
use rgroups::{Channel, Config, Event, Message, block_on};
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT, is_full_size, names};
use serde_json::Value;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

const MB: u64 = 1_000_000;
/// Consumption rate of the slow member, in bytes per second.
const RATE: u64 = MB;
const MESSAGE: u64 = 10_000;
/// Memory of an idle member, without the program's code, in bytes.
const BASE_MEMORY: u64 = 5 * MB;
/// STABLE.max_bytes in both presets.
const STABLE_BYTES: u64 = 4 * MB;

/// The amount to send and the credit, in bytes.
struct Load {
    bytes: u64,
    credits: u64,
    /// The `-D` options that set the credit.
    settings: Vec<String>,
}

impl Load {
    fn new(net: &Net) -> Self {
        if is_full_size() {
            let credits = if net.transport == "udp" { 4 * MB } else { 2 * MB };
            Load { bytes: 60 * MB, credits, settings: Vec::new() }
        } else {
            let credits = MB / 5;
            let of = |p: &str| format!("-D{p}.max_credits={credits}");
            Load { bytes: 2 * MB, credits, settings: ["MFC", "UFC"].map(of).into() }
        }
    }

    fn messages(&self) -> u64 {
        self.bytes / MESSAGE
    }

    fn start(&self, net: &Net, command: &str, name: &str, options: &[&str]) -> Proc {
        let settings: Vec<&str> = self.settings.iter().map(String::as_str).collect();
        net.start(command, name, &[options, &settings[..]].concat())
    }

    /// Starts a member that receives the whole load.
    fn receiver(&self, net: &Net, name: &str, options: &[&str]) -> Proc {
        let count = self.messages().to_string();
        self.start(net, "recv", name, &[options, &["--count", &count]].concat())
    }

    /// Starts the sender, which waits for a view of `members` members.
    fn sender(&self, net: &Net, members: usize, options: &[&str]) -> Proc {
        let (members, count) = (members.to_string(), self.messages().to_string());
        let size = MESSAGE.to_string();
        let load = ["--members", &members, "--count", &count, "--size", &size];
        self.start(net, "send", "A", &[&load[..], &["--timeout", "600s"], options].concat())
    }

    fn timeout(&self) -> Duration {
        TIMEOUT * 2 + Duration::from_secs(3 * self.bytes / RATE)
    }

    /// Returns the minimum duration of the transfer in seconds: the time that the slow member needs
    /// for the bytes beyond the initial credit.
    fn min_seconds(&self) -> f64 {
        (self.bytes - self.credits) as f64 / RATE as f64
    }

    /// Returns the memory bound of a process in bytes: the base memory and one message, plus for
    /// each member twice the credit (multicast and unicast) and the messages retained until they
    /// are stable. The credit is added because the memory budget does not include it.
    fn memory_limit(&self, members: u64) -> u64 {
        BASE_MEMORY + MESSAGE + members * (2 * self.credits + STABLE_BYTES)
    }

    /// Checks that every member transferred all bytes within its memory bound, and returns the
    /// summaries.
    fn check(&self, net: &Net, members: u64, ended: Vec<(&str, CommandOutput)>) -> Vec<Value> {
        let memory_limit = self.memory_limit(members);
        let mut all = Vec::new();
        for (name, e) in ended {
            assert_eq!(e.code, Some(0), "{name}: {}", e.stderr);
            let s = e.object("summary");
            assert_eq!(s["bytes"], self.bytes, "{name}");
            let peak = s["peak_memory"].as_u64().unwrap_or(0);
            println!(
                "{} {name}: {} MB in {:.1} s, peak {:.1} MB of {:.1} MB allowed",
                net.transport,
                self.bytes / MB,
                s["seconds"].as_f64().unwrap_or(0.0),
                peak as f64 / MB as f64,
                memory_limit as f64 / MB as f64
            );
            assert!(peak <= memory_limit, "{name}: {peak} bytes, allowed {memory_limit}");
            all.push(s);
        }
        all
    }
}

fn seconds(summary: &Value) -> f64 {
    summary["seconds"].as_f64().expect("a number")
}

/// Checks that a sender of unicasts is throttled to its only receiver (S0-1, S0-15).
fn one_receiver(net: &Net) {
    let load = Load::new(net);
    let mut b = load.receiver(net, "B", &["--summary", "--rate", &RATE.to_string()]);
    b.view(TIMEOUT, &["B"]);
    let a = load.sender(net, 2, &["--to", "B"]);
    let a = a.wait(load.timeout());
    let all = load.check(net, 2, vec![("A", a), ("B", b.wait(TIMEOUT))]);
    assert!(seconds(&all[0]) >= load.min_seconds(), "A must be throttled to B's rate");
}

#[test]
fn udp_sender_is_throttled_to_its_receiver() {
    one_receiver(&Net::udp(RGROUPS));
}

#[test]
fn tcp_sender_is_throttled_to_its_receiver() {
    one_receiver(&Net::tcp(RGROUPS));
}

/// Checks that the fast members receive no earlier than the slow member's credit allows (S0-16,
/// S0-18).
fn slowest_of_group(net: &Net) {
    let load = Load::new(net);
    let mut b = load.receiver(net, "B", &["--summary"]);
    b.view(TIMEOUT, &["B"]);
    let c = load.receiver(net, "C", &["--summary"]);
    let d = load.receiver(net, "D", &["--summary", "--rate", &RATE.to_string()]);
    let a = load.sender(net, 4, &[]).wait(load.timeout());
    let [b, c, d] = [b, c, d].map(|p| p.wait(load.timeout()));
    let all = load.check(net, 4, vec![("A", a), ("B", b), ("C", c), ("D", d)]);
    for (name, summary) in ["B", "C"].iter().zip(&all[1..]) {
        // Each member starts its clock at its first message, so the clocks differ slightly.
        let took = seconds(summary) + 0.5;
        assert!(took >= load.min_seconds(), "{name} finished after {took} s");
    }
}

#[test]
fn udp_group_is_throttled_to_its_slowest_member() {
    slowest_of_group(&Net::udp(RGROUPS));
}

#[test]
fn tcp_group_is_throttled_to_its_slowest_member() {
    slowest_of_group(&Net::tcp(RGROUPS));
}

/// D stops reading its sockets, whose buffers are smaller than the credit. B and C still receive
/// everything that the credit covers, and the rest once D resumes (S0-26).
fn paused_member(net: &Net) {
    let mut load = Load::new(net);
    let is_tcp = net.transport == "tcp";
    if is_tcp {
        load.settings.extend(["send", "recv"].map(|s| format!("-DTCP.{s}_buf_size=32k")));
    }
    let mut b = load.receiver(net, "B", &[]);
    b.view(TIMEOUT, &["B"]);
    let mut c = load.receiver(net, "C", &[]);
    let mut d = load.receiver(net, "D", &["--summary"]);
    d.find(TIMEOUT, |v| v["type"] == "view" && names(v).len() == 3);
    d.signal("STOP");
    let mut a = load.sender(net, 3, &[]);
    let mut got = [0u64; 2];
    for (n, member) in [&mut b, &mut c].into_iter().enumerate() {
        while got[n] < load.credits / MESSAGE {
            member.find(TIMEOUT, |v| v["type"] == "message");
            got[n] += 1;
        }
    }
    assert!(a.is_running(), "the rest waits for D");
    d.signal("CONT");
    let a = a.wait(load.timeout());
    let d = d.wait(load.timeout());
    load.check(net, 4, vec![("A", a), ("D", d)]);
    for (name, p) in [("B", b), ("C", c)] {
        // These receivers print every message and no summary.
        let got = p.wait(load.timeout()).objects();
        let read = got.iter().filter(|v| v["type"] == "message").count() as u64;
        assert_eq!(read, load.messages() - load.credits / MESSAGE, "{name} has the rest");
    }
}

#[test]
fn udp_paused_member_blocks_only_sends_beyond_credit() {
    paused_member(&Net::udp(RGROUPS));
}

#[test]
fn tcp_paused_member_blocks_only_sends_beyond_credit() {
    paused_member(&Net::tcp(RGROUPS));
}

/// The connection between A and B breaks fifty times during a stream of multicasts (S0-20).
#[test]
fn tcp_connections_that_break_lose_nothing() {
    let messages: u32 = if is_full_size() { 10_000 } else { 1_000 };
    let address_of = |l: &TcpListener| l.local_addr().expect("bound");
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let addresses: [SocketAddr; 2] = [address_of(&listeners[0]), address_of(&listeners[1])];
    drop(listeners);
    let join = |name: &str, at: SocketAddr| {
        let config = Config::tcp(addresses.map(Into::into))
            .set("TCP", "bind_addr", "127.0.0.1")
            .and_then(|c| c.set("TCP", "bind_port", &at.port().to_string()))
            .and_then(|c| c.set("TCPPING", "port_range", "0"))
            .expect("valid");
        block_on(Channel::builder(config).name(name).connect("breaks")).expect("joined")
    };
    let (b, mut b_events) = join("B", addresses[1]);
    let (a, mut a_events) = join("A", addresses[0]);
    let loopback_reader = std::thread::spawn(move || while block_on(a_events.next()).is_some() {});
    let reader = std::thread::spawn(move || {
        let mut got = Vec::new();
        while got.len() < messages as usize {
            match block_on(b_events.next()) {
                Some(Event::Message(m)) => got.push(m.bytes().expect("bytes").to_vec()),
                Some(_) => {}
                None => break,
            }
        }
        got
    });
    for i in 0..messages {
        block_on(a.send(Message::multicast(i.to_be_bytes().to_vec()))).expect("sent");
        if i % (messages / 50) == 7 {
            // Blocking silently drops the traffic between A and B. That leaves a gap in the TCP
            // byte stream, so the connection is reset after healing.
            a.admin().block([addresses[1]]);
            std::thread::sleep(Duration::from_millis(1));
            a.admin().heal();
        }
    }
    let got = reader.join().expect("no panic");
    let expected: Vec<Vec<u8>> = (0..messages).map(|i| i.to_be_bytes().to_vec()).collect();
    assert!(got == expected, "all {messages}, in order, once: {}", got.len());
    block_on(b.close()).ok();
    block_on(a.close()).ok();
    loopback_reader.join().expect("no panic");
}
