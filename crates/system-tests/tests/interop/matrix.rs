//! Runs two Java and two Rust members through messaging, state transfer, stability, flow control
//! and departures. The members use the stock JGroups configuration files and lose 1 % of all
//! packets.

use crate::credit_limits::BlockedLoad;
use crate::peer::{Peer, TIMEOUT};
use crate::report::{Report, versions, warnings};
use crate::test_group::TestGroup;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Multicasts per member, and unicasts per member and destination.
const MULTICASTS: u64 = 10_000;
const UNICASTS: u64 = 3_334;

/// Message size in bytes.
const SIZE: u64 = 1_000;

/// Size of a message of many fragments, in bytes.
const LARGE: u64 = 5_000_000;

/// For stacks with STABLE: each member starts a round every 5 s on average. The stock 50 s is too
/// long for a test.
const STABLE_INTERVAL: &str = "STABLE.desired_avg_gossip=5000";

/// Timeout for a load on a busy machine.
const LOAD_TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "needs JGroups"]
fn udp_with_a_java_coordinator() {
    run("udp", ["J1", "J2", "R1", "R2"]);
}

#[test]
#[ignore = "needs JGroups"]
fn udp_with_a_rust_coordinator() {
    run("udp", ["R1", "R2", "J1", "J2"]);
}

#[test]
#[ignore = "needs JGroups"]
fn tcp_with_a_java_coordinator() {
    run("tcp", ["J1", "J2", "R1", "R2"]);
}

#[test]
#[ignore = "needs JGroups"]
fn tcp_with_a_rust_coordinator() {
    run("tcp", ["R1", "R2", "J1", "J2"]);
}

#[test]
#[ignore = "needs JGroups"]
fn udp_new_with_a_java_coordinator() {
    run("udp-new", ["J1", "J2", "R1", "R2"]);
}

#[test]
#[ignore = "needs JGroups"]
fn udp_new_with_a_rust_coordinator() {
    run("udp-new", ["R1", "R2", "J1", "J2"]);
}

#[test]
#[ignore = "needs JGroups"]
fn tcp_new_with_a_java_coordinator() {
    run("tcp-new", ["J1", "J2", "R1", "R2"]);
}

#[test]
#[ignore = "needs JGroups"]
fn tcp_new_with_a_rust_coordinator() {
    run("tcp-new", ["R1", "R2", "J1", "J2"]);
}

fn run(stack: &'static str, names: [&str; 4]) {
    let world = TestGroup::new(stack);
    let first = if names[0] == "J1" { "java" } else { "rust" };
    let mut table = Report::new(&format!("{stack}-{first}-coordinator"));
    table.line(&format!("{stack}.xml; members in the order of joining: {}\n", names.join(", ")));
    table.line("| step | took |\n|---|---|");
    let members = start_group(&world, names);
    table.timed("four members, one view everywhere");
    for java in members_with_prefix(&members, 'J') {
        java.request("lossy 0.01");
    }
    exchange_load(&members);
    table.timed(&format!(
        "{MULTICASTS} multicasts and {} unicasts of each member, 1 % of packets lost: all \
         delivered once, in order and intact",
        3 * UNICASTS
    ));
    exchange_large_messages(&members);
    table.timed("5 MB from Java to all and from Rust to all");
    for (provider, requester) in [("J1", "R2"), ("R1", "J2")] {
        state(named(&members, provider), named(&members, requester));
    }
    table.timed("a state of 3 MB from Java to Rust and from Rust to Java");
    await_purge(&members);
    table.timed("every member, Java and Rust, has purged its retransmission buffers");
    for (slow, sender) in [("R1", "J1"), ("J1", "R2")] {
        // Twice as much as the credits and buffers of both sides hold.
        let load =
            BlockedLoad { stack, messages: 30_000, size: SIZE, wait: Duration::from_secs(4) };
        load.assert_blocks(named(&members, sender), named(&members, slow), UNICASTS);
        table
            .timed(&format!("{sender} waits for {slow}, which does not consume, until it resumes"));
    }
    let mut hashes = String::new();
    compare_streams(&members, &mut hashes);
    // No member was suspected: the four join views are the only views.
    for (position, m) in members.iter().enumerate() {
        let views =
            m.lines().into_iter().filter(|l| l.starts_with("view ") || l.starts_with("merge "));
        let views: Vec<String> = views.collect();
        let expected: Vec<String> =
            (position..4).map(|id| format!("view {id} {}", names[..=id].join(","))).collect();
        assert_eq!(views, expected, "{}", m.name);
    }
    let members = remove_members_one_by_one(members, names, &mut table);
    table.line("\n| warnings | |\n|---|---|");
    for (kind, count) in warnings(&members) {
        table.line(&format!("| {kind} | {count} |"));
    }
    table.line("\n| stream | messages | bytes | SHA-256 of the contents, the same at sender and receivers |");
    table.line("|---|---|---|---|");
    table.line(hashes.trim_end());
    table.print(&versions(&members));
}

/// Starts the four members in order and waits for the common view.
fn start_group(world: &TestGroup, names: [&str; 4]) -> Vec<Peer> {
    let mut members: Vec<Peer> = Vec::new();
    let rounds: &[&str] = if world.stack.ends_with("-new") { &[] } else { &[STABLE_INTERVAL] };
    let lossy = [&["DISCARD.up=0.01", "DISCARD.down=0.01"], rounds].concat();
    // JGroups sends one discovery request, and founds its own group if the request or the response
    // is lost. At 1 % loss that happens in about every tenth run.
    let discovery = if world.transport == "udp" { "PING" } else { "TCPPING" };
    let runs = format!("{discovery}.num_discovery_runs=4");
    let java = [&[runs.as_str()], rounds].concat();
    for (position, name) in names.iter().enumerate() {
        members.push(match name.starts_with('J') {
            true => world.stock_java(name, position as u16, &java),
            false => world.stock_rust(name, position as u16, &lossy),
        });
        for m in &members {
            m.expect_line(&format!("^view {position} {}$", names[..=position].join(",")));
        }
    }
    members
}

fn members_with_prefix(members: &[Peer], kind: char) -> impl Iterator<Item = &Peer> {
    members.iter().filter(move |m| m.name.starts_with(kind))
}

pub(crate) fn named<'a>(members: &'a [Peer], name: &str) -> &'a Peer {
    members.iter().find(|m| m.name == name).expect("no member has this name")
}

fn exchange_load(members: &[Peer]) {
    for m in members {
        for from in members {
            m.send_line(&format!("expect multicast {} {MULTICASTS}", from.name));
            if from.name != m.name {
                m.send_line(&format!("expect unicast {} {UNICASTS}", from.name));
            }
        }
    }
    for m in members {
        m.send_line(&format!("mcastn {MULTICASTS} {SIZE}"));
        for to in members.iter().filter(|to| to.name != m.name) {
            m.send_line(&format!("ucastn {} {UNICASTS} {SIZE}", to.name));
        }
    }
    for m in members {
        for from in members {
            m.expect_any(&format!("^got multicast {} {MULTICASTS} ", from.name), LOAD_TIMEOUT);
            if from.name != m.name {
                m.expect_any(&format!("^got unicast {} {UNICASTS} ", from.name), LOAD_TIMEOUT);
            }
        }
    }
}

fn exchange_large_messages(members: &[Peer]) {
    for sender in ["J1", "R1"] {
        for m in members {
            m.send_line(&format!("expect multicast {sender} {}", MULTICASTS + 1));
        }
        named(members, sender).send_line(&format!("mcastn 1 {LARGE}"));
        for m in members {
            m.expect_any(&format!("^got multicast {sender} {} ", MULTICASTS + 1), LOAD_TIMEOUT);
        }
    }
}

fn state(provider: &Peer, requester: &Peer) {
    let line = |reply: Vec<String>| reply.into_iter().find(|l| l.starts_with("state "));
    let provided =
        line(provider.request("state 3000000")).expect("the provider printed no state summary");
    requester.request(&format!("fetch {}", provider.name));
    assert_eq!(requester.expect_any("^state ", TIMEOUT), provided);
}

/// Waits until no member retains messages for retransmission. All messages have been delivered, so
/// a stability round purges them, or acknowledgements do in a stack without STABLE.
fn await_purge(members: &[Peer]) {
    let end = Instant::now() + 2 * TIMEOUT;
    loop {
        let retained_bytes: Vec<(&str, u64)> =
            members.iter().map(|m| (m.name.as_str(), retained_bytes(m))).collect();
        if retained_bytes.iter().all(|k| k.1 == 0) {
            return;
        }
        assert!(Instant::now() < end, "bytes kept for retransmission: {retained_bytes:?}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

fn retained_bytes(m: &Peer) -> u64 {
    let reply = m.request("kept");
    let bytes = reply.iter().find_map(|l| l.strip_prefix("kept "));
    bytes.and_then(|b| b.parse().ok()).expect("a number of bytes")
}

/// Compares the count, size and content hash of every stream at its sender and receivers, and
/// checks that no message was duplicated or reordered. Appends a report row for each stream.
pub(crate) fn compare_streams(members: &[Peer], rows: &mut String) {
    let reports: BTreeMap<&str, Vec<String>> =
        members.iter().map(|m| (m.name.as_str(), m.request("tally"))).collect();
    let line = |of: &str, start: &str| -> String {
        let found = reports[of].iter().find_map(|l| l.strip_prefix(start));
        found.unwrap_or_else(|| panic!("{of} did not print {start:?}")).to_owned()
    };
    let mut row = |stream: String, numbers: &str| {
        let n: Vec<&str> = numbers.split(' ').collect();
        assert_eq!(n[3], "0", "{stream}: out of order");
        rows.push_str(&format!("| {stream} | {} | {} | `{}` |\n", n[0], n[1], n[2]));
    };
    for s in members.iter().map(|m| m.name.as_str()) {
        let sent = line(s, "sent all ");
        for r in members.iter().map(|m| m.name.as_str()) {
            assert_eq!(line(r, &format!("tally multicast {s} ")), sent, "{s} to all, at {r}");
            if r != s {
                let sent = line(s, &format!("sent {r} "));
                assert_eq!(line(r, &format!("tally unicast {s} ")), sent, "{s} to {r}");
                row(format!("{s} to {r}"), &sent);
            }
        }
        row(format!("{s} to all"), &sent);
    }
}

/// The coordinator leaves, its successor is killed, and the third member leaves.
fn remove_members_one_by_one(
    members: Vec<Peer>,
    names: [&str; 4],
    table: &mut Report,
) -> Vec<Peer> {
    let agree = |from: usize, id: usize| {
        for m in &members[from..] {
            m.expect_line(&format!("^view {id} {}$", names[from..].join(",")));
        }
    };
    members[0].send_line("leave");
    members[0].expect_line("^left");
    agree(1, 4);
    table.timed(&format!("{} (coordinator) leaves: one view of the others", names[0]));
    members[1].signal("-KILL");
    agree(2, 5);
    table.timed(&format!("{} (coordinator) is killed: one view of the others", names[1]));
    for (from, to) in [(2, 3), (3, 2)] {
        members[from].send_line("mcast after");
        members[to].expect_any(&format!("^multicast {} after", names[from]), TIMEOUT);
    }
    members[2].send_line("leave");
    agree(3, 6);
    table.timed(&format!("{} leaves: {} continues alone", names[2], names[3]));
    members
}
