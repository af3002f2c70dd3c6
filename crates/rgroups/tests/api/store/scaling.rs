//! The procedure for scaling down in `docs/guide/operations.md`.

use super::*;
use crate::simulated::{secs, simulate};
use futures_util::future::join_all;
use rgroups::Config;
use rgroups_test_support::SeedRange;

/// The settings of the StatefulSet, which the procedure does not change.
fn pod(builder: ChannelBuilder) -> ChannelBuilder {
    durable(builder).named_founders(["A", "B", "C"])
}

#[test]
fn store_scales_to_any_one_voter_and_back() {
    // The first node leads, and so is the one that keeps its seat.
    for survivor in [0, 1] {
        simulate(async |net| {
            let mut nodes: [Node; 3] = replicas(&net, pod).await;
            nodes.swap(0, survivor);
            let [mut a, mut b, mut c] = nodes;
            let id = status(&a).id;
            write(&a, 1, 1).await;
            let guard = a.lock("l").lock().await.unwrap();
            let load = Load::start(&a);

            a.set_voters(1).await.unwrap();
            until(|| has_voters(&a, 1)).await;
            tokio::join!(b.leave(), c.leave());
            until(|| voters_are(&a, &[&a])).await;
            load.finish().await;
            guard.unlock().await.expect("the lock was kept");

            a.host.crash();
            a.restart(pod).await;
            write(&a, 2, 2).await;

            b.restart(pod).await;
            c.host.erase_disk();
            c.restart(pod).await;
            a.set_voters(3).await.unwrap();
            until(|| [&a, &b, &c].iter().all(|node| has_voters(node, 3))).await;
            a.host.crash();
            assert_eq!((read(&b, 1).await, read(&c, 2).await), (Some(1), Some(2)));
            assert_eq!((status(&b).id, status(&b).state_losses), (id, 0));
        });
    }
}

#[test]
fn scaling_down_too_early_is_undone_by_scaling_up() {
    simulate(async |net| {
        let [a, mut b, mut c] = replicas(&net, pod).await;
        write(&a, 1, 1).await;
        tokio::join!(b.leave(), c.leave());
        until(|| has_no_quorum(&a)).await;

        b.restart(pod).await;
        c.restart(pod).await;
        a.set_voters(1).await.unwrap();
        until(|| has_voters(&a, 1)).await;
        tokio::join!(b.leave(), c.leave());
        assert_eq!((read(&a, 1).await, status(&a).state_losses), (Some(1), 0));
    });
}

/// The leadership may pass to a voter that is leaving too, and then moves twice.
#[test]
fn lock_outlasts_the_leave_of_all_voters_on_slow_links() {
    let mut lost_in = Vec::new();
    for seed in SeedRange::from_env(1, 20) {
        TestNet::run(seed, async |net| {
            net.set_latency(ms(60), ms(60));
            net.set_loss(0.02);
            let mut members = Vec::new();
            for host in net.hosts(["A", "B", "C", "D", "E", "F"]) {
                members.push(join(volatile(host.builder_with(Config::tcp([])))).await);
            }
            let guard = members[5].lock("l").lock().await.unwrap();
            sleep(secs(3)).await;
            let voters = members.iter().filter(|member| role(member) == StoreRole::Voter);
            for result in join_all(voters.map(|voter| voter.shutdown(secs(30)))).await {
                result.expect("leaves");
            }
            sleep(secs(3)).await;
            lost_in.extend(guard.loss().map(|_| seed));
        });
    }
    assert_eq!(lost_in, [0; 0], "the lock was lost with these seeds");
}
