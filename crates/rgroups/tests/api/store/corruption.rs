//! Flipped bits on the disk of one voter.

use super::{durable, read, replicas, status, write};
use crate::simulated::{has_voters, simulate, until};
use crate::warnings;
use rgroups::{Diagnose, StoreRole};
use std::time::Duration;
use tokio::time::sleep;

#[test]
fn damaged_voter_forms_no_majority_with_an_outdated_one() {
    simulate(async |net| {
        let [mut intact, mut damaged, mut outdated] = replicas(&net, durable).await;
        outdated.host.crash();
        write(&intact, 1, 1).await;
        intact.host.crash();
        damaged.host.crash();
        (0..30).for_each(|_| damaged.host.flip_disk_bit());

        let error = durable(damaged.host.builder()).join("test").await.expect_err("refused");
        assert!(error.code() == "RG0922" && error.to_string().contains("corrupt"), "{error}");
        damaged.host.erase_disk();
        for node in [&mut outdated, &mut damaged, &mut intact] {
            node.restart(durable).await;
        }
        until(|| has_voters(&damaged, 3)).await;
        assert_eq!(read(&damaged, 1).await, Some(1));
    });
}

#[test]
fn damage_that_a_reopening_finds_is_reported_and_final() {
    warnings::start_recording();
    simulate(async |net| {
        let node = super::Node::start(&net, "flipped", |builder| durable(builder).voters(1)).await;
        node.host.set_disk_full(true);
        assert!(node.map("m").with_timeout(Duration::from_secs(1)).put(1, 1).await.is_err());
        (0..30).for_each(|_| node.host.flip_disk_bit());
        node.host.set_disk_full(false);
        until(|| status(&node).corrupt_replicas == ["flipped"]).await;
        warnings::repeated("flipped", "RG0960").await;

        sleep(Duration::from_secs(60)).await;
        let status = status(&node);
        assert_eq!(status.role, StoreRole::Failed);
        assert!(status.to_string().contains("the copy of flipped is corrupt"), "{status}");
    });
}
