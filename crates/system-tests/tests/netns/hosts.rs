//! Hosts that have several interfaces, change their address or pause.

use crate::group::{NAMES, SETTINGS, Testbed, exchange_messages};
use crate::members::{self, await_warning, form_group, three_members};
use rgroups_test_support::{Proc, TIMEOUT, names};
use std::thread::sleep;
use std::time::Duration;

crate::tests![
    member_warns_when_its_address_is_removed,
    joiner_does_not_found_a_group_while_the_coordinator_is_paused,
    default_route_is_preferred_to_a_container_bridge,
    bind_address_follows_the_discovery_source,
    bind_address_that_discovery_does_not_list_is_named,
    doctor_names_a_path_that_drops_large_packets,
];

fn member_warns_when_its_address_is_removed() {
    let world = Testbed::new("udp");
    let all = three_members(&world, &SETTINGS);
    world.ip(3, "addr del 10.77.0.3/24 dev eth0");
    world.ip(3, "addr add 10.77.0.99/24 dev eth0");
    let warning = await_warning(&all[2..], "RG0210");
    assert!(warning.contains("10.77.0.3"), "the warning omits the local address: {warning}");
}

fn joiner_does_not_found_a_group_while_the_coordinator_is_paused() {
    let world = Testbed::new("udp");
    let chat = |host| members::start(&world, host, &["chat", "demo"], &[]);
    let mut group = form_group(2, chat);

    group[0].signal("STOP");
    let mut joiner = chat(3);
    sleep(Duration::from_secs(4));
    group[0].signal("CONT");

    let (_, first) = joiner.find(TIMEOUT, |v| v["type"] == "view" || v["error"].is_object());
    assert!(first["error"].is_object() || names(&first).contains(&"B"), "a second group: {first}");
    assert!(group[1].is_running(), "B has stopped: {}", group[1].stderr());
}

/// Both hosts have the same private address on a container bridge. The interface of the default
/// route is created later, as a bond or a VLAN can be, and its address may or may not be private.
fn default_route_is_preferred_to_a_container_bridge() {
    for network in ["100.64.0", "10.77.0"] {
        let world = Testbed::new("udp");
        for host in 1..=2 {
            for words in [
                "addr flush dev eth0",
                "link add docker0 up type bridge",
                "addr add 172.17.0.1/16 dev docker0",
                // A bridge has a carrier only if one of its ports has.
                "link add container0 type veth peer name container1",
                "link set container0 master docker0 up",
                "link set container1 up",
                "link add uplink up type bridge mcast_snooping 0",
                "link set eth0 master uplink",
                &format!("addr add {network}.{host}/24 dev uplink"),
                &format!("route add default via {network}.254"),
            ] {
                world.ip(host, words);
            }
        }
        // The kernel updates the operational state of interfaces at most once per second.
        sleep(Duration::from_secs(2));
        let mut all =
            form_group(2, |host| world.start(host, &["chat", "demo", "-n", NAMES[host - 1]]));
        exchange_messages(&mut all, network);
    }
}

/// Returns hosts 1 to 3 as containers of Docker Swarm: `eth0` is the overlay network, here with IPv6
/// too, and the default route uses a network that is local to the host.
fn overlay() -> Testbed {
    let world = Testbed::new("tcp");
    for host in 1..=3 {
        for words in [
            "link add eth1 up type veth peer name gateway",
            "link set gateway up",
            &format!("addr add 172.18.0.1{host}/16 dev eth1"),
            &format!("addr add fd77::{host}/64 dev eth0 nodad"),
            "route add default via 172.18.0.1",
        ] {
            world.ip(host, words);
        }
    }
    sleep(Duration::from_secs(2));
    world
}

/// Starts a command whose DNS discovery lists `addresses`. An IP address resolves to itself.
fn start_with_records(world: &Testbed, host: usize, addresses: &str, command: &[&str]) -> Proc {
    let query = format!("-DDNS_PING.dns_query={addresses}");
    world.start(host, &[command, &["--discovery=dns://demo", &query]].concat())
}

/// The third host is not listed, like a client.
fn bind_address_follows_the_discovery_source() {
    for addresses in ["10.77.0.1,10.77.0.2", "fd77::1,fd77::2"] {
        let world = overlay();
        let chat = |host| {
            start_with_records(&world, host, addresses, &["chat", "demo", "-n", NAMES[host - 1]])
        };
        exchange_messages(&mut form_group(3, chat), "hello");
    }
}

fn bind_address_that_discovery_does_not_list_is_named() {
    let (world, bind) = (overlay(), "-DTCP.bind_addr=172.18.0.11");
    for (addresses, cause) in [
        ("10.77.0.1,10.77.0.2", "lists this host as 10.77.0.1 (eth0)"),
        ("fd77::2", "lists only IPv6 addresses"),
    ] {
        let doctor = start_with_records(&world, 1, addresses, &["doctor", "--cluster=demo", bind])
            .wait(TIMEOUT);
        assert!(doctor.code == Some(6) && doctor.stdout.concat().contains(cause), "{doctor:?}");
        await_warning(&[start_with_records(&world, 1, addresses, &["chat", "demo", bind])], cause);
    }
}

fn doctor_names_a_path_that_drops_large_packets() {
    let world = Testbed::new("tcp");
    let start = |host, command: &[&str]| start_with_records(&world, host, "10.77.0.1", command);
    let _group = form_group(1, |host| start(host, &["chat", "demo", "-n", "A"]));
    let names_the_path = |cluster| {
        let doctor = start(2, &["doctor", "--cluster", cluster]).wait(TIMEOUT);
        doctor.stdout.concat().contains("drops large packets, so")
    };
    assert!(!names_the_path("other"));
    world.drop_incoming(1, "meta length > 1000");
    assert!(names_the_path("demo"));
}
