//! Thousands of short-lived members must leave nothing behind in the long-lived ones.

use crate::group::{GROUP_FORMATION_TIMEOUT, Testbed, exchange_messages};
use crate::members::{self, three_members};
use rgroups_test_support::{Proc, TIMEOUT, names};
use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

crate::tests![
    short_lived_members_leave_nothing_behind_over_tcp,
    short_lived_members_leave_nothing_behind_over_udp
];

/// The number of short-lived members that run at the same time.
const CONCURRENT: usize = 4;
/// One in this many short-lived members is killed instead of leaving.
const KILL_EVERY: usize = 25;
/// The time in which members close the connections to departed ones, and stop retransmitting to them.
const SETTLE_TIME: Duration = Duration::from_secs(70);
/// The time over which idle traffic is counted. MERGE3 starts a round every 15 to 45 s at random,
/// and two more rounds must not look like growth.
const IDLE_TIME: Duration = Duration::from_secs(180);
const MAX_CHURN_TIME: Duration = Duration::from_secs(900);

/// The permitted growth of anonymous memory, about 13 % of a member's resident size. The churn fills
/// the bounded tables of names, addresses, verified senders and closing connections.
const MAX_GROWTH_KB: u64 = 5_000;

/// The resources that an idle member uses.
#[derive(Debug)]
struct Usage {
    descriptors: usize,
    bytes_sent: u64,
    /// Resident memory without the pages of the executable, which the kernel may evict at any time.
    anonymous_kb: u64,
}

fn short_lived_members_leave_nothing_behind_over_tcp() {
    assert_no_growth("tcp");
}

fn short_lived_members_leave_nothing_behind_over_udp() {
    assert_no_growth("udp");
}

fn assert_no_growth(transport: &'static str) {
    let world = Testbed::new(transport);
    let mut group = three_members(&world, &[]);

    churn(&world, 0..100);
    let before = measure(&world, &group);
    churn(&world, 100..2_000);
    let after = measure(&world, &group);

    println!("usage of each member: {before:?} before, {after:?} after");
    exchange_messages(&mut group, "still a group");
    for (before, after) in before.iter().zip(&after) {
        assert!(after.descriptors * 10 <= before.descriptors * 12, "descriptors grew");
        assert!(after.bytes_sent * 10 <= before.bytes_sent * 12, "idle traffic grew");
        assert!(after.anonymous_kb <= before.anonymous_kb + MAX_GROWTH_KB, "memory grew");
    }
}

/// Runs the short-lived members with these numbers on host 4.
fn churn(world: &Testbed, numbers: Range<usize>) {
    let began = Instant::now();
    let visit = |number: usize| {
        assert!(began.elapsed() < MAX_CHURN_TIME, "only {number} members have joined");
        // Each has its own address, as a pod has. FD_SOCK2 uses the port that is 100 higher.
        let port = 10_000 + number / 20 * 200 + number % 20 * 5;
        let port = format!("-D{}.bind_port={port}", world.transport.to_uppercase());
        let mut member = members::start(world, 4, &["chat", "demo"], &[&port]);
        member.find(GROUP_FORMATION_TIMEOUT, |v| v["type"] == "view" && names(v).contains(&"A"));
        member.write("hello");
        if number.is_multiple_of(KILL_EVERY) {
            member.kill();
        } else {
            member.close_input();
            member.wait(TIMEOUT);
        }
    };
    std::thread::scope(|scope| {
        for first in 0..CONCURRENT {
            let numbers = numbers.clone().skip(first).step_by(CONCURRENT);
            scope.spawn(move || numbers.for_each(visit));
        }
    });
}

/// Returns the [`Usage`] of each member once the group is idle.
fn measure(world: &Testbed, group: &[Proc]) -> Vec<Usage> {
    sleep(SETTLE_TIME);
    let sent: Vec<u64> = (1..=group.len()).map(|host| world.bytes_sent(host)).collect();
    sleep(IDLE_TIME);
    let resources = |(index, member): (usize, &Proc)| {
        let descriptors =
            std::fs::read_dir(format!("/proc/{}/fd", member.id())).expect("running").count();
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", member.id())).expect("running");
        let anonymous = status.lines().find_map(|line| {
            line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse().ok()
        });
        let bytes_sent = world.bytes_sent(index + 1) - sent[index];
        Usage { descriptors, bytes_sent, anonymous_kb: anonymous.expect("RssAnon") }
    };
    group.iter().enumerate().map(resources).collect()
}
