//! Network partitions and their healing.

use crate::group::{NAMES, Testbed, await_view, exchange_messages};
use std::time::{Duration, Instant};

crate::tests![
    partitions_run_independently_and_merge,
    disconnected_host_merges_back,
    partitions_merge_without_ip_multicast,
    one_way_failure_excludes_a_member_until_healed,
    partition_shorter_than_the_timeout_changes_no_view,
];

const TRANSPORTS: [&str; 2] = ["udp", "tcp"];

fn partitions_run_independently_and_merge() {
    for transport in TRANSPORTS {
        let world = Testbed::new(transport);
        let mut all = world.start_five_members(&[]);
        world.set_bridge_link("down");
        let (left, right) = all.split_at_mut(3);
        left.iter_mut().for_each(|p| drop(await_view(p, &NAMES[..3])));
        right.iter_mut().for_each(|p| drop(await_view(p, &NAMES[3..])));
        exchange_messages(left, "here");
        exchange_messages(right, "there");
        world.set_bridge_link("up");
        let healed = Instant::now();
        for p in &mut all {
            assert_eq!(await_view(p, &NAMES)["merge"], true);
        }
        println!("{transport}: one view {:?} after healing", healed.elapsed());
        exchange_messages(&mut all, "together");
    }
}

fn disconnected_host_merges_back() {
    for transport in TRANSPORTS {
        let world = Testbed::new(transport);
        let mut all = world.start_five_members(&[]);
        // Host 1 runs the coordinator.
        world.set_host_link(1, "down");
        all[1..].iter_mut().for_each(|p| drop(await_view(p, &NAMES[1..])));
        await_view(&mut all[0], &NAMES[..1]);
        world.set_host_link(1, "up");
        all.iter_mut().for_each(|p| drop(await_view(p, &NAMES)));
        exchange_messages(&mut all, "back");
    }
}

fn partitions_merge_without_ip_multicast() {
    let world = Testbed::new("udp");
    let mut all = world.start_five_members(&[]);
    (1..=5).for_each(|host| world.drop_incoming(host, "ip daddr 224.0.0.0/4"));
    world.set_bridge_link("down");
    let (left, right) = all.split_at_mut(3);
    left.iter_mut().for_each(|p| drop(await_view(p, &NAMES[..3])));
    right.iter_mut().for_each(|p| drop(await_view(p, &NAMES[3..])));
    world.set_bridge_link("up");
    all.iter_mut().for_each(|p| drop(await_view(p, &NAMES)));
    exchange_messages(&mut all, "together");
}

/// Packets from E to A are dropped; all other paths work.
fn one_way_failure_excludes_a_member_until_healed() {
    let world = Testbed::new("tcp");
    let mut all = world.start_five_members(&[]);
    world.blackhole("add", 5, 1);
    await_view(&mut all[0], &NAMES[..4]);
    exchange_messages(&mut all[..4], "without E");
    world.blackhole("del", 5, 1);
    all.iter_mut().for_each(|p| drop(await_view(p, &NAMES)));
    exchange_messages(&mut all, "with E");
}

fn partition_shorter_than_the_timeout_changes_no_view() {
    for transport in TRANSPORTS {
        let world = Testbed::new(transport);
        let mut all = world.start_five_members(&[]);
        let before = world.sum(5, "CHANNEL.views");
        world.set_bridge_link("down");
        // The partition must stay shorter than the failure detection timeout.
        std::thread::sleep(Duration::from_secs(2));
        world.set_bridge_link("up");
        exchange_messages(&mut all, "still here");
        assert_eq!(world.sum(5, "CHANNEL.views"), before, "{transport}: a view was installed");
    }
}
