//! Java processes that receive rgroups packets without being members: one in another cluster on the
//! same ports, one that is still joining, and one bound to the port of a crashed rgroups member.
//! They must be able to parse every packet, including the extensions that only rgroups members
//! exchange (docs/reference/wire-format.md).

use crate::peer::{Peer, TIMEOUT};
use crate::report::warnings;
use crate::test_group::TestGroup;
use std::time::Duration;

#[test]
#[ignore = "needs JGroups"]
fn udp_non_members_parse_all_packets() {
    run("udp");
}

#[test]
#[ignore = "needs JGroups"]
fn tcp_non_members_parse_all_packets() {
    run("tcp");
}

#[test]
#[ignore = "needs JGroups"]
fn udp_non_members_parse_wire_extensions() {
    run_rust_only("udp");
}

#[test]
#[ignore = "needs JGroups"]
fn tcp_non_members_parse_wire_extensions() {
    run_rust_only("tcp");
}

/// Starts a member of another cluster, a member that never finishes joining, and a process that
/// waits for a command before it binds the port of the crashed member.
fn non_members(world: &TestGroup) -> [Peer; 3] {
    let other = world.stock_java_of("other", "JX", 3, &[], &[]);
    other.expect_line("^joined");
    let joining = world.stock_java_of(&world.cluster, "JY", 4, &[], &["-Dpeer.mute=true"]);
    joining.expect_line("^starting");
    let successor = world.stock_java_of("other", "JZ", 2, &[], &["-Dpeer.wait=true"]);
    successor.expect_line("^starting");
    [other, joining, successor]
}

/// Kills `dying` and waits until `successor` has bound its port.
fn take_over_port(dying: &Peer, successor: &Peer, world: &TestGroup) {
    dying.kill_and_wait();
    successor.send_line("go");
    successor.expect_any(&format!("physical address=127.0.0.1:{}", world.port + 2), TIMEOUT);
}

/// Runs a Rust-only group next to the same non-members, to exercise the rgroups wire extensions.
/// The group uses reference digests in STABLE, repairs the last multicasts of the crashed member,
/// and transfers state in chunks.
fn run_rust_only(transport: &'static str) {
    let world = TestGroup::new(transport);
    let often = ["STABLE.desired_avg_gossip=200", "STABLE.max_bytes=20000", "states=STATE"];
    let [first, second, dying] = [("R1", 0), ("R2", 1), ("R3", 2)].map(|(name, port_offset)| {
        let member = world.stock_rust(name, port_offset, &often);
        member.expect_line("^joined");
        member
    });
    let [other, joining, successor] = non_members(&world);
    first.send_line("steady 5 3000 R2 R3");
    second.send_line("steady 5 3000 R1 R3");
    std::thread::sleep(Duration::from_secs(3));
    // Start state transfers from both the member that will crash and a surviving one. In these
    // transfers, the requester advertises to the provider how much data it can accept.
    for m in [&first, &dying] {
        m.request("state 40000000");
    }
    first.send_line("tries R3");
    second.send_line("tries R1");
    dying.send_line("tries R1");
    std::thread::sleep(Duration::from_millis(300));
    take_over_port(&dying, &successor, &world);
    for m in [&first, &second] {
        m.expect_any("^view 3 R1,R2$", TIMEOUT);
        m.expect_any("^tried ", TIMEOUT);
    }
    std::thread::sleep(Duration::from_secs(5));
    let received = second.request("counter num_bytes_received");
    assert!(received.iter().any(|l| l == "counter 40000000"), "{received:?}");
    let counted = second.request("counter delta_reports_sent");
    assert!(counted.iter().any(|l| l.starts_with("counter ") && l != "counter 0"), "{counted:?}");
    for m in [&first, &second] {
        m.request("steady off");
    }
    warnings(&[first, second, other, joining, successor]);
}

fn run(transport: &'static str) {
    let world = TestGroup::new(transport);
    let [java, rust, dying] = [("J", 0), ("R1", 1), ("R2", 2)].map(|(name, port_offset)| {
        let member = match name {
            "J" => world.stock_java(name, port_offset, &[]),
            _ => world.stock_rust(name, port_offset, &[]),
        };
        member.expect_line("^joined");
        member
    });
    let [other, joining, successor] = non_members(&world);
    for m in [&java, &rust] {
        let to = if m.name == "J" { "R1" } else { "J" };
        m.send_line(&format!("steady 5 3000 {to} R2"));
    }
    std::thread::sleep(Duration::from_secs(3));
    take_over_port(&dying, &successor, &world);
    for m in [&java, &rust] {
        m.expect_any("^view 3 J,R1$", TIMEOUT);
    }
    std::thread::sleep(Duration::from_secs(5));
    for m in [&java, &rust] {
        m.request("steady off");
    }
    warnings(&[java, rust, other, joining, successor]);
}
