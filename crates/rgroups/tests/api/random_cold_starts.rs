//! More replicas than voters start at about the same time on empty disks, and use the store at once.
//!
//! `RGROUPS_SEEDS` sets the number of seeds (default 12), and `RGROUPS_SEED` the first one (default 1).

use crate::random_network::Network;
use crate::simulated::{has_voters, ms, secs, until};
use rgroups::testing::TestNet;
use rgroups::{Channel, ChannelBuilder};
use rgroups_core::Rng;
use rgroups_test_support::SeedRange;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// Joins after `delay`, and returns the member with the result of its first increment.
async fn start(builder: ChannelBuilder, delay: Duration) -> (Channel, i64) {
    sleep(delay).await;
    let channel = builder.join("test").await.expect("joins");
    let value = channel.counter("c").with_timeout(secs(30)).increment().await;
    (channel, value.expect("the store is founded"))
}

async fn run(seed: u64, net: TestNet) {
    let network = Network::of(seed);
    network.prepare(&net);
    let mut rng = Rng::new(seed);
    let latency = 1 + rng.below(20);
    net.set_latency(ms(latency), ms(rng.below(latency)));
    net.set_loss([0.0, 0.02, 0.1][rng.below(3) as usize]);
    let spread = [1, 20, 500][rng.below(3) as usize];
    let workers_per_host = 1 + rng.below(2);
    // Two hosts are too few to found a store.
    let early_hosts = 2 * rng.below(2) as usize;

    let hosts = Vec::from_iter((0..4 + rng.below(4)).map(|index| net.host(&format!("H{index}"))));
    let mut starts = Vec::new();
    for (index, host) in hosts.iter().enumerate() {
        host.delay_syncs(ms(rng.below(20)));
        for _ in 0..workers_per_host {
            let builder = host.builder_with(network.preset()).voters(3).shared_data_dir("store");
            starts.push(host.spawn(start(builder, ms(rng.below(spread)))));
        }
        if index < early_hosts {
            sleep(secs(2)).await;
        }
    }
    if early_hosts > 0 {
        // H1 acts on an outdated announcement of H0, which does not count as silent yet.
        sleep(ms(rng.below(10 * latency + spread))).await;
        net.block(&hosts[0], &hosts[1]);
        sleep(ms(700)).await;
        net.heal();
    }

    let mut members = Vec::new();
    let mut values = BTreeSet::new();
    for start in starts {
        let (member, value) = start.await.expect("no panic").expect("no crash");
        assert!(values.insert(value), "{value} is repeated");
        members.push(member);
    }

    until(|| members.iter().all(|member| has_voters(member, 3))).await;
    let statuses = Vec::from_iter(members.iter().filter_map(Channel::store_status));
    for status in &statuses {
        assert_eq!((status.id, status.state_losses), (statuses[0].id, 0), "{status}");
        assert!(status.conflict.is_empty(), "{status}");
    }
}

#[test]
fn replicas_found_one_store() {
    for seed in SeedRange::from_env(1, 12) {
        println!("seed {seed}");
        TestNet::run(seed, async |net| run(seed, net).await);
    }
}
