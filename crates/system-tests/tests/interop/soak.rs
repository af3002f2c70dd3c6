//! Soak test: two Java and two Rust members send continuously while another member joins or leaves
//! every five seconds.
//!
//! ```text
//! RGROUPS_DURATION=5m cargo test -p rgroups-system-tests --test interop soak_over_tcp -- --ignored
//! ```
//!
//! `RGROUPS_SOAK_CONTROL=1` uses only Java members, to identify warnings that rgroups does not
//! cause.

use crate::matrix::{compare_streams, named};
use crate::peer::{Peer, TIMEOUT};
use crate::report::{Report, versions, warnings};
use crate::test_group::TestGroup;
use rgroups_test_support::duration_or;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The members that remain for the whole run.
const PERMANENT: [&str; 4] = ["J1", "R1", "J2", "R2"];

/// The permanent members of the control run.
const ALL_JAVA: [&str; 4] = ["J1", "J2", "J3", "J4"];

/// Each member sends one multicast and three unicasts of `SIZE` bytes per `PAUSE_MS`.
const PAUSE_MS: u64 = 20;
const SIZE: u64 = 500;

/// Interval between membership changes. The control run uses a shorter one to provoke its warnings
/// sooner.
const CHANGE_INTERVAL: Duration = Duration::from_secs(5);
const CONTROL_CHANGE_INTERVAL: Duration = Duration::from_secs(2);

/// Time before memory is sampled, to let the JIT compile and pools fill.
const WARM_UP: Duration = Duration::from_secs(60);

const DEFAULT_DURATION: Duration = Duration::from_secs(600);

#[test]
#[ignore = "needs JGroups and time"]
fn soak_over_tcp() {
    run(&TestGroup::new("tcp"), duration_or(DEFAULT_DURATION));
}

#[test]
#[ignore = "needs JGroups and time"]
fn soak_over_udp() {
    run(&TestGroup::new("udp"), duration_or(DEFAULT_DURATION));
}

fn run(world: &TestGroup, time: Duration) {
    let control = std::env::var_os("RGROUPS_SOAK_CONTROL").is_some_and(|v| v == "1");
    let (permanent, title, change) = match control {
        true => (ALL_JAVA, "control", CONTROL_CHANGE_INTERVAL),
        false => (PERMANENT, "soak", CHANGE_INTERVAL),
    };
    let mut table = Report::new(&format!("{title}-{}", world.transport));
    let members: Vec<Peer> = (0u16..)
        .zip(permanent)
        .map(|(port_offset, name)| {
            let member = start(world, name, port_offset);
            member.expect_line("^joined");
            member
        })
        .collect();
    for m in &members {
        m.expect_any("^view 3 ", TIMEOUT);
        let others: Vec<&str> = permanent.into_iter().filter(|s| *s != m.name).collect();
        m.send_line(&format!("steady {PAUSE_MS} {SIZE} {}", others.join(" ")));
    }
    let (mut transient_members, mut memory) =
        (Vec::<Peer>::new(), BTreeMap::<String, Vec<u64>>::new());
    let (began, mut present) = (Instant::now(), false);
    while began.elapsed() < time {
        let next = Instant::now() + change;
        match transient_members.last().filter(|_| present) {
            Some(transient_member) => check_order_and_leave(transient_member),
            None => transient_members.push(start_short_lived_member(
                world,
                transient_members.len(),
                control,
            )),
        }
        present = !present;
        for m in &members {
            let at = memory.entry(m.name.clone()).or_default();
            if began.elapsed() > WARM_UP.min(time / 4) {
                at.push(parse_value(&m.request("memory"), "memory "));
            }
        }
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    if let Some(transient_member) = transient_members.last().filter(|_| present) {
        check_order_and_leave(transient_member);
    }
    stop_and_drain(&members);
    let mut hashes = String::new();
    compare_streams(&members, &mut hashes);
    table.line(&format!(
        "{}.xml, {} s: {} stay and send a multicast and three unicasts of {SIZE} bytes every \
         {PAUSE_MS} ms each; {} others{} join and leave, one change every {} s. No message is lost, \
         duplicated or reordered among the permanent members.\n",
        world.transport,
        time.as_secs(),
        permanent.join(", "),
        transient_members.len(),
        if control { "" } else { ", alternately Java and Rust," },
        change.as_secs(),
    ));
    table.line("| memory | first third | last third | peak |\n|---|---|---|---|");
    for (name, samples) in &memory {
        assert_flat_memory(name, samples, &mut table);
    }
    for m in &members {
        m.send_line("leave");
        m.expect_line("^left");
    }
    table.line("\n| warnings | |\n|---|---|");
    let versions = versions(&members);
    let all: Vec<Peer> = members.into_iter().chain(transient_members).collect();
    for (kind, count) in warnings(&all) {
        table.line(&format!("| {kind} | {count} |"));
    }
    table.line("\n| stream | messages | bytes | SHA-256 of the contents, the same everywhere |");
    table.line("|---|---|---|---|");
    table.line(hashes.trim_end());
    table.print(&versions);
}

fn start(world: &TestGroup, name: &str, port_offset: u16) -> Peer {
    match name.starts_with('J') {
        true => world.stock_java(name, port_offset, &[]),
        false => world.stock_rust(name, port_offset, &[]),
    }
}

/// Starts a short-lived member. These alternate between Java and Rust and rotate through six ports.
fn start_short_lived_member(world: &TestGroup, n: usize, control: bool) -> Peer {
    let name = format!("{}V{n}", if control || n.is_multiple_of(2) { 'J' } else { 'R' });
    let transient_member = start(world, &name, 4 + n as u16 % 6);
    transient_member.expect_line("^joined");
    transient_member
}

fn check_order_and_leave(transient_member: &Peer) {
    for line in transient_member.request("tally") {
        if let Some(stream) = line.strip_prefix("tally ") {
            assert!(stream.ends_with(" 0"), "{}: out of order: {stream}", transient_member.name);
        }
    }
    transient_member.send_line("leave");
    transient_member.expect_line("^left");
}

/// Stops all senders and waits until every member has received all messages.
fn stop_and_drain(members: &[Peer]) {
    members.iter().for_each(|m| drop(m.request("steady off")));
    for sender in members {
        let sent = sender.request("tally");
        for to in members {
            if to.name != sender.name {
                let count = parse_value(&sent, &format!("sent {} ", to.name));
                to.send_line(&format!("expect unicast {} {count}", sender.name));
            }
            let count = parse_value(&sent, "sent all ");
            to.send_line(&format!("expect multicast {} {count}", sender.name));
            to.expect_any(&format!("^got multicast {} {count} ", sender.name), TIMEOUT);
        }
    }
    for m in members {
        for from in members.iter().filter(|f| f.name != m.name) {
            m.expect_any(&format!("^got unicast {} ", named(members, &from.name).name), TIMEOUT);
        }
    }
}

fn parse_value(reply: &[String], start: &str) -> u64 {
    let found = reply.iter().find_map(|l| l.strip_prefix(start)?.split(' ').next()?.parse().ok());
    found.unwrap_or_else(|| panic!("no {start:?} in {reply:?}"))
}

/// Asserts that median memory in the last third of the run is close to that in the first third. The
/// margin allows for memory that the allocator retains.
fn assert_flat_memory(name: &str, samples: &[u64], table: &mut Report) {
    let third = (samples.len() / 3).max(1);
    let median = |part: &[u64]| {
        let mut part = part.to_vec();
        part.sort_unstable();
        part[part.len() / 2]
    };
    let (first, last) = (median(&samples[..third]), median(&samples[samples.len() - third..]));
    let peak = samples.iter().max().copied().unwrap_or(0);
    let mb = |bytes: u64| format!("{:.1} MB", bytes as f64 / 1e6);
    table.line(&format!("| {name} | {} | {} | {} |", mb(first), mb(last), mb(peak)));
    assert!(last < first + first / 4 + 4_000_000, "{name} grows from {first} to {last} bytes");
}
