//! The procedure for scaling down in `docs/guide/operations.md`.

use super::*;
use crate::simulated::simulate;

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
