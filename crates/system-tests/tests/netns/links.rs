//! Separate addresses, slow links and small MTUs.

use crate::group::{GROUP_FORMATION_TIMEOUT, NAMES, Testbed, await_view, exchange_messages};
use rgroups_test_support::Proc;
use std::time::{Duration, Instant};

crate::tests![
    members_on_separate_addresses_exchange_messages,
    insecure_members_exchange_messages_without_a_key,
    address_is_reused_immediately_after_a_kill,
    slow_link_throttles_the_sender_without_loss,
    large_messages_cross_a_small_mtu_over_tcp,
    small_datagrams_cross_a_small_mtu_over_udp,
    handshake_crosses_a_path_that_drops_large_packets,
];

const TRANSPORTS: [&str; 2] = ["udp", "tcp"];

fn members_on_separate_addresses_exchange_messages() {
    for transport in TRANSPORTS {
        let world = Testbed::new(transport);
        let mut all = world.start_five_members(&[]);
        exchange_messages(&mut all, "hello");
    }
}

fn insecure_members_exchange_messages_without_a_key() {
    for transport in TRANSPORTS {
        let world = Testbed::without_key(transport);
        let mut all = world.start_five_members(&["--insecure"]);
        exchange_messages(&mut all, "hello");
    }
}

/// The new member reuses C's host and ports while C is still in the view.
fn address_is_reused_immediately_after_a_kill() {
    for transport in TRANSPORTS {
        let world = Testbed::new(transport);
        let mut all = world.start_five_members(&[]);
        all[2].kill();
        all[2] = world.member(3, "chat", "F", &[]);
        for p in &mut all {
            await_view(p, &["A", "B", "D", "E", "F"]);
        }
        exchange_messages(&mut all, "again");
        let merges = world.sum(5, "CHANNEL.merges");
        assert_eq!(merges, 0, "{transport}: F must join without a merge");
    }
}

/// Starts `recv --summary` on hosts 2 to 5 and waits for their common view.
fn receivers(world: &Testbed, count: u64, extra_args: &[&str]) -> Vec<Proc> {
    let count = count.to_string();
    let extra_args = [&["--count", &count, "--summary"], extra_args].concat();
    let mut all: Vec<Proc> =
        (2..=5).map(|host| world.member(host, "recv", NAMES[host - 1], &extra_args)).collect();
    for p in &mut all {
        await_view(p, &NAMES[1..]);
    }
    all
}

/// Sends `count` generated messages from A, checks that B, C, D and E receive them, and returns the
/// duration.
fn send(world: &Testbed, (count, size): (u64, u64), extra_args: &[&str]) -> Duration {
    let receivers = receivers(world, count, extra_args);
    let began = Instant::now();
    let (n, bytes) = (count.to_string(), size.to_string());
    let args = [&["--count", &n, "--size", &bytes, "--members", "5"], extra_args].concat();
    let sender = world.member(1, "send", "A", &args);
    let mut took = Duration::ZERO;
    for r in receivers {
        let ended = r.wait(2 * GROUP_FORMATION_TIMEOUT);
        let summary = ended.object("summary");
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert_eq!(summary["messages"], count, "{summary}");
        assert_eq!(summary["bytes"], count * size, "{summary}");
        took = began.elapsed();
    }
    assert_eq!(sender.wait(GROUP_FORMATION_TIMEOUT).code, Some(0));
    took
}

/// 8 Mbit/s is 1 MB/s, so 4 MB take four seconds over the slow link.
fn slow_link_throttles_the_sender_without_loss() {
    for transport in TRANSPORTS {
        let world = Testbed::new(transport);
        world.throttle(4, "8mbit");
        let took = send(&world, (400, 10_000), &["-DMFC.max_credits=200k"]);
        println!("{transport}: 4 MB in {took:?}");
        assert!(took >= Duration::from_secs(3), "{transport}: {took:?}, faster than the link");
    }
}

fn large_messages_cross_a_small_mtu_over_tcp() {
    let world = Testbed::new("tcp");
    world.mtu(5, 1400);
    send(&world, (20, 200_000), &[]);
}

/// The sending host fragments datagrams for its own MTU, and the switch drops packets that exceed
/// the MTU of another link. Keeping bundles and fragments below the smallest MTU avoids this.
fn small_datagrams_cross_a_small_mtu_over_udp() {
    let world = Testbed::new("udp");
    world.mtu(5, 1400);
    send(&world, (20, 200_000), &["-DUDP.bundler.max_size=1300", "-DFRAG2.frag_size=1000"]);
}

fn handshake_crosses_a_path_that_drops_large_packets() {
    let world = Testbed::new("tcp");
    for host in [1, 2] {
        world.ip(host, "link set eth0 gso_max_segs 1");
        world.drop_incoming(host, "meta length > 1000");
    }
    let mut first = world.member(1, "chat", "A", &[]);
    await_view(&mut first, &["A"]);
    await_view(&mut world.member(2, "chat", "B", &[]), &["A", "B"]);
}
