//! Bulk transfers over lossy, slow and partly broken paths. C sends to A and B.

use crate::group::{GROUP_FORMATION_TIMEOUT, SETTINGS, Testbed};
use crate::members::{self, form_group};
use rgroups_test_support::{Proc, TIMEOUT, eventually};
use std::time::{Duration, Instant};

crate::tests![
    transfer_progresses_with_one_percent_packet_loss,
    slow_switch_port_causes_little_retransmission,
    transfer_crosses_a_path_that_drops_large_packets,
    sender_warns_about_a_path_that_drops_large_packets,
    transfer_survives_a_path_mtu_decrease,
    one_way_failure_between_two_members_does_not_stall_the_third,
];

const SENDER: usize = 3;

/// A running transfer of generated messages.
struct Transfer {
    sender: Proc,
    /// A and B, which exit after the last message.
    receivers: Vec<Proc>,
    count: u64,
    size: u64,
}

impl Transfer {
    fn start(world: &Testbed, count: u64, size: u64, extra_args: &[&str]) -> Transfer {
        let (count_arg, size_arg) = (format!("--count={count}"), format!("--size={size}"));
        let recv = ["recv", "demo", "--summary", &count_arg];
        let receivers = form_group(2, |host| members::start(world, host, &recv, extra_args));
        let send = ["send", "demo", "--members=3", &count_arg, &size_arg];
        let sender = members::start(world, SENDER, &send, extra_args);
        Transfer { sender, receivers, count, size }
    }

    /// Asserts that both receivers get all messages within `timeout`. Returns the sender's log.
    fn finish(self, timeout: Duration) -> String {
        let sent = self.sender.wait(timeout);
        assert_eq!(sent.code, Some(0), "{sent:?}");
        for receiver in self.receivers {
            let summary = receiver.wait(TIMEOUT).object("summary");
            assert_eq!(summary["messages"], self.count, "{summary}");
            assert_eq!(summary["bytes"], self.count * self.size, "{summary}");
            assert_eq!(summary["sha256"], sent.object("summary")["sha256"], "{summary}");
        }
        sent.stderr
    }
}

/// Returns a network whose ports towards both receivers are limited to `rate`.
fn with_slow_ports(transport: &'static str, rate: &str) -> Testbed {
    let world = Testbed::new(transport);
    (1..=2).for_each(|host| world.limit_port(host, rate));
    world
}

/// Waits until the sender has put `bytes` on the wire.
fn await_bytes_sent(world: &Testbed, bytes: u64) {
    let started = eventually(GROUP_FORMATION_TIMEOUT, || world.bytes_sent(SENDER) > bytes);
    assert!(started, "the transfer did not start");
}

/// Drops IP packets above 1,300 bytes on all hosts, without an ICMP error.
fn drop_large_packets(world: &Testbed) {
    (1..=3).for_each(|host| world.drop_incoming(host, "meta length > 1300"));
}

/// Fragmented datagrams would stall this transfer by exhausting the kernel's reassembly memory.
fn transfer_progresses_with_one_percent_packet_loss() {
    let world = Testbed::new("udp");
    (1..=3).for_each(|host| world.drop_incoming(host, "numgen random mod 100 < 1"));
    Transfer::start(&world, 25_000, 1_000, &[]).finish(Duration::from_secs(25));
}

/// The second rate makes the port the bottleneck even for an unoptimized build.
fn slow_switch_port_causes_little_retransmission() {
    for (rate, count) in [("100mbit", 30_000), ("10mbit", 10_000)] {
        let world = with_slow_ports("udp", rate);
        let began = Instant::now();
        Transfer::start(&world, count, 1_000, &[]).finish(TIMEOUT);
        let overhead = world.bytes_sent(SENDER) as f64 / (count * 1_000) as f64;
        println!("{rate}: {overhead:.2} x the payload sent in {:?}", began.elapsed());
        assert!(overhead <= 1.25, "{rate}: {overhead:.2} x the payload was sent");
    }
}

fn transfer_crosses_a_path_that_drops_large_packets() {
    let world = Testbed::new("udp");
    drop_large_packets(&world);
    Transfer::start(&world, 50, 100_000, &[]).finish(2 * TIMEOUT);
}

/// The ports are slow, so that the transfer outlasts the six probe timeouts before the warning.
fn sender_warns_about_a_path_that_drops_large_packets() {
    let world = with_slow_ports("udp", "10mbit");
    drop_large_packets(&world);
    let log = Transfer::start(&world, 50, 100_000, &[]).finish(2 * TIMEOUT);
    assert!(log.contains("RG0211"), "no path MTU warning: {log}");
}

/// The ports are slow, so that most of the transfer follows the fault.
fn transfer_survives_a_path_mtu_decrease() {
    let world = with_slow_ports("udp", "20mbit");
    let transfer = Transfer::start(&world, 80, 100_000, &[]);
    await_bytes_sent(&world, 1_000_000);
    drop_large_packets(&world);
    let log = transfer.finish(2 * TIMEOUT);
    assert!(log.contains("RG0211"), "no path MTU warning: {log}");
}

/// B stops receiving from C, and neither is the coordinator. The rest of the transfer exceeds C's
/// credit with B, so A gets everything only if the group resolves the failure.
fn one_way_failure_between_two_members_does_not_stall_the_third() {
    for transport in ["udp", "tcp"] {
        let world = with_slow_ports(transport, "20mbit");
        let mut transfer = Transfer::start(&world, 10_000, 1_000, &SETTINGS);
        // If the link failed before C's first acknowledgement, B would take C for a newcomer and have it removed.
        await_bytes_sent(&world, 3_000_000);
        world.drop_incoming(2, "ip saddr 10.77.0.3");
        let healthy = transfer.receivers.remove(0).wait(2 * TIMEOUT);
        assert_eq!(healthy.object("summary")["messages"], transfer.count, "{transport}");
        // A TCP connection fails in both directions when one direction is cut.
        if transport == "udp" {
            let log = healthy.stderr + &transfer.receivers[0].stderr() + &transfer.sender.stderr();
            assert!(log.contains("RG0214"), "no one-way failure warning: {log}");
        }
    }
}
