//! Firewalls, NAT and switches that block only some of a group's traffic.
//!
//! FD_SOCK2 uses port 7900, and the transport uses 7800. Warning RG0213 reports an unreachable
//! monitor port, and RG0212 that multicasts do not arrive.

use crate::group::{NAMES, Testbed, exchange_messages};
use crate::members::{await_warning, expect_message, form_group, three_members};
use rgroups_test_support::TIMEOUT;
use std::thread::sleep;
use std::time::{Duration, Instant};

crate::tests![
    refused_monitor_port_does_not_exclude_a_live_member,
    silently_dropped_connection_is_replaced,
    crash_behind_nat_is_detected_by_the_monitor_connection,
    unicast_replaces_multicast_that_stops,
];

/// C runs for only 20 ms out of every 100 ms, as under a CPU quota, so it responds late but well
/// within the verification timeout.
fn refused_monitor_port_does_not_exclude_a_live_member() {
    let world = Testbed::new("tcp");
    (1..=3).for_each(|host| world.reject_tcp(host, "7900-7910"));
    let mut all = three_members(&world, &[]);
    let end = Instant::now() + Duration::from_secs(10);
    while Instant::now() < end {
        all[2].signal("STOP");
        sleep(Duration::from_millis(80));
        all[2].signal("CONT");
        sleep(Duration::from_millis(20));
    }
    all[2].write("alive");
    all[..2].iter_mut().for_each(|member| expect_message(member, TIMEOUT, "alive"));
    await_warning(&all, "RG0213");
}

/// A stateful firewall loses the state of the connection between B and C. New connections work.
fn silently_dropped_connection_is_replaced() {
    let world = Testbed::new("tcp");
    let mut all = three_members(&world, &[]);
    exchange_messages(&mut all, "before");
    let mut connections = world.connections(2, 3);
    connections.retain(|(at_b, at_c)| *at_b == 7800 || *at_c == 7800);
    assert!(!connections.is_empty(), "B and C have no transport connection");
    for (at_b, at_c) in connections {
        world.drop_incoming(2, &format!("tcp sport {at_c} tcp dport {at_b}"));
        world.drop_incoming(3, &format!("tcp sport {at_b} tcp dport {at_c}"));
    }
    all[2].write("after");
    expect_message(&mut all[1], Duration::from_secs(70), "after");
}

/// All members have the same internal address, as containers on different hosts do.
fn crash_behind_nat_is_detected_by_the_monitor_connection() {
    let mut world = Testbed::new("tcp");
    (1..=3).for_each(|host| world.move_behind_nat(host, &[(17_800, 7_800), (17_900, 7_900)]));
    let mut all = form_group(3, |host| {
        let command = format!(
            "chat demo -n {} --transport tcp -DTCP.bind_addr=172.17.0.2 \
             -DTCP.external_addr=10.77.0.{host} -DTCP.external_port=17800 \
             --hosts=10.77.0.1:17800,10.77.0.2:17800,10.77.0.3:17800",
            NAMES[host - 1]
        );
        world.start(host, &command.split(' ').collect::<Vec<_>>())
    });
    exchange_messages(&mut all, "through NAT");
    // The monitor connection must persist beyond its handshake.
    sleep(Duration::from_secs(3));
    let connections = world.connections(1, 2);
    // Either member may have opened it.
    let monitored = connections.iter().any(|(local, remote)| *remote == 17_900 || *local == 7_900);
    assert!(monitored, "A has no monitor connection to B: {connections:?}");
    let killed = all[1].kill();
    let (installed, _) = all[0].view(TIMEOUT, &["A", "C"]);
    let took = installed - killed;
    assert!(took < Duration::from_secs(2), "the crash was detected after {took:?}");
}

/// A switch with IGMP snooping and no querier behaves like this. The stream lasts for more than
/// two failure detection timeouts.
fn unicast_replaces_multicast_that_stops() {
    const LINES: usize = 150;
    let world = Testbed::new("udp");
    let mut all = three_members(&world, &["-DFD_ALL3.timeout=6s", "-DFD_ALL3.interval=1s"]);
    exchange_messages(&mut all, "by multicast");
    (1..=3).for_each(|host| world.drop_incoming(host, "ip daddr 224.0.0.0/4"));
    for line in 0..LINES {
        all[2].write(&line.to_string());
        sleep(Duration::from_millis(100));
    }
    // The timeout is short, so that a late repair of the whole stream does not pass.
    let timeout = Duration::from_secs(5);
    for member in &mut all {
        (0..LINES).for_each(|line| expect_message(member, timeout, &line.to_string()));
    }
    await_warning(&all, "RG0212");
}
