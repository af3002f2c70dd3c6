//! Traffic of an idle group: only the periodic protocol messages, at their configured rates.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::{Cluster, Outgoing, Settings};

const MEMBERS: [&str; 3] = ["A", "B", "C"];
const MINUTES: u64 = 10;

/// Returns a group of three that has exchanged a few messages and then been idle for three minutes.
fn quiet_group(plan: StackPlan) -> Cluster {
    let mut cluster = Cluster::new(Settings { sampling: None, ..Settings::new(7, plan) });
    cluster.form(&MEMBERS);
    for from in MEMBERS {
        cluster.send(from, &Outgoing::new(None, 1000));
        cluster.send(from, &Outgoing::new(Some("A"), 1000));
    }
    cluster.run_for(Duration::from_secs(180));
    cluster
}

/// Asserts that an idle group sends exactly the message kinds in `allowed`. Each limit applies to a
/// period of `MINUTES` and counts a message once per receiver.
fn assert_idle_traffic(plan: StackPlan, allowed: &[(&str, u64)]) {
    let mut cluster = quiet_group(plan);
    cluster.start_counting_messages();
    cluster.run_for(Duration::from_secs(60 * MINUTES));
    let message_counter =
        cluster.network().message_counter().expect("counting should have started");
    for (label, sent) in message_counter.iter() {
        println!("{label}: {sent}");
        let limit = allowed.iter().find(|(l, _)| *l == label).map_or(0, |(_, limit)| *limit);
        assert!(sent <= limit, "{label}: {sent} in {MINUTES} minutes, allowed {limit}");
    }
    for (label, limit) in allowed {
        let sent = message_counter.count(label);
        assert!(sent > 0, "{label} was expected up to {limit} times, and never sent");
    }
}

/// Returns the limit for a message that each of three members sends to the other two every
/// `seconds`.
const fn limit_for_interval(seconds: u64) -> u64 {
    60 * MINUTES / seconds * 6 + 6
}

/// Limit for messages sent every `MERGE3.min_interval`.
const MERGE_INFO_LIMIT: u64 = limit_for_interval(10);
/// Limit for STABLE messages. Each interval is `STABLE.desired_avg_gossip` (50 s) times a random
/// factor of up to two.
const STABLE_LIMIT: u64 = limit_for_interval(50) * 3 / 2;

#[test]
fn idle_udp_group_sends_only_periodic_messages() {
    assert_idle_traffic(
        StackPlan::udp(),
        &[
            ("FD_ALL3 HEARTBEAT", limit_for_interval(1)),
            ("MERGE3 INFO", MERGE_INFO_LIMIT),
            ("STABLE STABLE_GOSSIP", STABLE_LIMIT),
            ("STABLE STABILITY", STABLE_LIMIT),
        ],
    );
}

#[test]
fn idle_tcp_group_sends_only_periodic_messages() {
    assert_idle_traffic(
        StackPlan::tcp(transport_addresses(3)),
        &[
            ("FD_ALL3 HEARTBEAT", limit_for_interval(1)),
            ("MERGE3 INFO", MERGE_INFO_LIMIT),
            ("STABLE STABLE_GOSSIP", STABLE_LIMIT),
            ("STABLE STABILITY", STABLE_LIMIT),
            // To the unused ports of the port range.
            ("TCPPING GET_MBRS_REQ", MERGE_INFO_LIMIT),
        ],
    );
}
