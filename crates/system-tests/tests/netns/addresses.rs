//! Members with the default stack whose address or proxy is not ready, or does not last.

use crate::group::{GROUP_FORMATION_TIMEOUT, Testbed, await_view};
use rgroups_test_support::{Proc, eventually};
use std::time::Duration;

crate::tests![
    node_exits_when_its_address_is_gone,
    node_exits_when_its_interface_is_replaced,
    node_exits_when_discovery_lists_another_address_of_its_host,
    joiner_waits_while_its_host_refuses_all_connections,
    observer_needs_only_the_ports_of_members,
    nodes_that_share_loopback_exit_when_their_host_gets_an_address,
    multicast_finds_a_coordinator_that_has_joined_through_a_seed,
    doctor_names_a_coordinator_that_its_host_cannot_reach,
];

/// Exceeds two address checks and the node's next look at its health.
const DETECTION_TIME: Duration = Duration::from_secs(16);

fn start_node(world: &Testbed, host: usize, extra_args: &[&str]) -> Proc {
    let mut node = world.start(host, &[&["node", "demo", "--voters", "1"], extra_args].concat());
    node.find(GROUP_FORMATION_TIMEOUT, |v| v["type"] == "ready");
    node
}

#[track_caller]
fn assert_exits_for_its_address(node: Proc, reason: &str) {
    let ended = node.wait(GROUP_FORMATION_TIMEOUT);
    assert!(ended.code.is_some_and(|code| code != 0), "{ended:?}");
    assert!(ended.stderr.contains("RG0219") && ended.stderr.contains(reason), "{ended:?}");
}

/// A link that is down is no reason for a restart.
fn node_exits_when_its_address_is_gone() {
    let world = Testbed::new("tcp");
    let mut node = start_node(&world, 1, &[]);
    world.set_host_link(1, "down");
    assert!(!eventually(DETECTION_TIME, || !node.is_running()), "{}", node.stderr());
    world.set_host_link(1, "up");
    world.ip(1, "addr del 10.77.0.1/24 dev eth0");
    world.ip(1, "addr add 10.77.0.31/24 dev eth0");
    assert_exits_for_its_address(node, "no longer has that address");
}

/// The address remains, but the memberships of multicast groups end with the interface.
fn node_exits_when_its_interface_is_replaced() {
    let world = Testbed::new("tcp");
    let node = start_node(&world, 1, &[]);
    world.ip(1, "link del eth0");
    world.ip(1, "link add eth0 up type veth peer name far");
    world.ip(1, "link set far up");
    world.ip(1, "addr add 10.77.0.1/24 dev eth0");
    assert_exits_for_its_address(node, "its interface was replaced");
}

fn nodes_that_share_loopback_exit_when_their_host_gets_an_address() {
    let world = Testbed::new("tcp");
    world.ip(1, "addr flush dev eth0");
    let mut nodes = [start_node(&world, 1, &["-n", "A"]), start_node(&world, 1, &["-n", "B"])];
    await_view(&mut nodes[0], &["A", "B"]);
    world.ip(1, "addr add 10.77.0.1/24 dev eth0");
    for node in nodes {
        assert_exits_for_its_address(node, "10.77.0.1 ");
    }
}

/// A member with seeds does not listen to the multicasts of discovery.
fn multicast_finds_a_coordinator_that_has_joined_through_a_seed() {
    let world = Testbed::new("tcp");
    let mut a = world.start(1, &["recv", "demo", "-n", "A", "--hosts", "10.77.0.2:7800"]);
    await_view(&mut a, &["A"]);
    let mut b = world.start(2, &["recv", "demo", "-n", "B"]);
    await_view(&mut a, &["A", "B"]);
    await_view(&mut b, &["A", "B"]);
    let mut c = world.start(3, &["recv", "demo", "-n", "C"]);
    await_view(&mut c, &["A", "B", "C"]);
    let ended = world.start(4, &["status", "demo"]).wait(GROUP_FORMATION_TIMEOUT);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

fn doctor_names_a_coordinator_that_its_host_cannot_reach() {
    let world = Testbed::new("tcp");
    let mut a = world.start(1, &["recv", "demo", "-n", "A"]);
    await_view(&mut a, &["A"]);
    let mut b = world.start(2, &["recv", "demo", "-n", "B"]);
    await_view(&mut b, &["A", "B"]);
    let names_coordinator = || {
        let ended = world.start(3, &["doctor", "--cluster", "demo"]).wait(GROUP_FORMATION_TIMEOUT);
        format!("{ended:?}").contains("the coordinator A does not respond")
    };
    assert!(!names_coordinator());
    world.nft(3, "add table ip wall");
    world.nft(3, "add chain ip wall in { type filter hook input priority 0 ; }");
    world.nft(3, "add rule ip wall in ip saddr 10.77.0.1 drop");
    assert!(names_coordinator());
}

fn node_exits_when_discovery_lists_another_address_of_its_host() {
    let world = Testbed::new("tcp");
    world.ip(1, "link add other0 up type veth peer name other1");
    world.ip(1, "link set other1 up");
    world.ip(1, "addr add 172.18.0.11/16 dev other0");
    world.ip(1, "route replace default via 172.18.0.1");
    let zone = Hosts::create(world.namespace(1));
    let mut node = start_node(&world, 1, &["--hosts", "members.test:7800"]);
    assert!(!eventually(DETECTION_TIME, || !node.is_running()), "{}", node.stderr());
    zone.list("10.77.0.1");
    assert_exits_for_its_address(node, "10.77.0.1 ");
}

/// The hosts file that `ip netns exec` mounts for one namespace.
struct Hosts(std::path::PathBuf);

impl Hosts {
    /// Lists `members.test` on loopback, which says nothing about the bind address.
    fn create(namespace: &str) -> Self {
        let hosts = Self(std::path::Path::new("/etc/netns").join(namespace));
        std::fs::create_dir_all(&hosts.0).expect("the test runs as root");
        hosts.list("127.0.0.1");
        hosts
    }

    fn list(&self, address: &str) {
        std::fs::write(self.0.join("hosts"), format!("{address} members.test\n")).expect("written");
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn joiner_waits_while_its_host_refuses_all_connections() {
    let world = Testbed::new("tcp");
    let mut first = world.start(1, &["recv", "demo", "-n", "A"]);
    await_view(&mut first, &["A"]);
    redirect_to_missing_proxy(&world, 2);
    let mut joiner = world.start(2, &["recv", "demo", "-n", "B", "--hosts", "10.77.0.1:7800"]);
    std::thread::sleep(Duration::from_secs(4));
    world.nft(2, "delete table ip mesh");
    await_view(&mut joiner, &["A", "B"]);
    assert!(!joiner.stderr().contains("RG0302"), "it has founded a group: {}", joiner.stderr());
    assert!(!joiner.stderr().contains("RG0220"), "{}", joiner.stderr());

    // The wait is bounded.
    redirect_to_missing_proxy(&world, 3);
    let mut founder = world.start(3, &["recv", "other", "-n", "C"]);
    await_view(&mut founder, &["C"]);
    assert!(founder.stderr().contains("RG0220"), "{}", founder.stderr());
}

fn redirect_to_missing_proxy(world: &Testbed, host: usize) {
    world.nft(host, "add table ip mesh");
    world.nft(host, "add chain ip mesh out { type nat hook output priority -100 ; }");
    world.nft(host, "add rule ip mesh out tcp dport 7800-7999 redirect to 15001");
}

fn observer_needs_only_the_ports_of_members() {
    let world = Testbed::new("tcp");
    world.nft(2, "add table ip wall");
    world.nft(2, "add chain ip wall in { type filter hook input priority 0 ; }");
    world.nft(2, "add rule ip wall in tcp flags syn / syn,ack tcp dport != 7800-7999 drop");
    let mut member = world.start(1, &["recv", "demo", "-n", "A"]);
    await_view(&mut member, &["A"]);
    let ended = world.start(2, &["view", "demo"]).wait(GROUP_FORMATION_TIMEOUT);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}
