//! Flipped bits on the disk of one voter.

use super::{durable, read, replicas, write};
use crate::simulated::{has_voters, simulate, until};
use rgroups::Diagnose;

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
