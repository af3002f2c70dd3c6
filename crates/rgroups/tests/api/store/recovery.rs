//! Backups, restores, recoveries, and stores that meet.

use super::*;
use crate::simulated::{failure, is_available, secs, simulate};
use rgroups::{CoordinationError, CoordinationErrorKind, StoreCopy, StoreId};

pub(super) async fn backup(channel: &Channel) -> Vec<u8> {
    let mut bytes = Vec::new();
    channel.backup_store(&mut bytes).await.expect("the backup succeeds");
    bytes
}

#[track_caller]
pub(super) fn assert_refused(result: Result<StoreCopy, CoordinationError>) {
    let kind = failure(result);
    assert!(matches!(kind, CoordinationErrorKind::Refused(_)), "{kind}");
}

/// Returns whether all nodes use this store, and reach its three voters.
fn all_use(nodes: &[&Node], id: StoreId) -> bool {
    nodes.iter().all(|node| status(node).id == Some(id) && has_voters(node, 3))
}

#[test]
fn backup_restores_into_a_new_cluster() {
    simulate(async |net| {
        let old: [Node; 3] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        write(&client, 1, 1).await;
        client.counter("n").set(7).await.unwrap();
        let _held = client.lock("l").lock().await.unwrap();
        let mut bytes = Vec::new();
        let copy = client.backup_store(&mut bytes).await.unwrap();
        assert!(Some(copy.id) == status(&client).id && copy.bytes > 0, "{copy:?}");
        write(&client, 2, 2).await;
        let highest = client.lock("later").lock().await.unwrap().token();
        old.iter().chain([&client]).for_each(|node| node.host.crash());

        let [a, b, c] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        let restored = client.restore_store(&mut &bytes[..], false).await.unwrap();
        assert!(restored.id > copy.id);
        until(|| all_use(&[&a, &b, &c, &client], restored.id)).await;
        assert_eq!((read(&b, 1).await, read(&b, 2).await), (Some(1), None));
        assert!(token(&c).await > highest);

        let counter = a.counter("n");
        assert_eq!(counter.get().await, Ok(7));
        assert_eq!(failure(counter.increment().await), CoordinationErrorKind::StateLost);
        assert_eq!(failure(counter.compare_and_swap(7, 8).await), CoordinationErrorKind::StateLost);
        counter.set(100).await.unwrap();
        assert_eq!(counter.increment().await, Ok(101));
    });
}

#[test]
fn one_replica_suffices_for_a_restore() {
    simulate(async |net| {
        let old = Node::start(&net, "old", |builder| builder.voters(1)).await;
        write(&old, 1, 1).await;
        let bytes = backup(&old).await;
        old.host.crash();

        let mut a = Node::start(&net, "A", durable).await;
        assert_eq!(status(&a).availability, Availability::Founding);
        a.restore_store(&mut &bytes[..], false).await.unwrap();
        // The restored state is on the disk.
        a.host.crash();
        a.restart(durable).await;
        assert_eq!(read(&a, 1).await, Some(1));
    });
}

#[test]
fn restore_replaces_data_only_on_request() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, durable).await;
        write(&a, 1, 1).await;
        let bytes = backup(&b).await;
        write(&a, 1, 2).await;
        let guard = c.lock("l").lock().await.unwrap();
        assert_refused(b.restore_store(&mut &bytes[..], false).await);
        assert_eq!(read(&c, 1).await, Some(2));

        let restored = b.restore_store(&mut &bytes[..], true).await.unwrap();
        until(|| all_use(&[&a, &b, &c], restored.id)).await;
        assert_eq!(read(&c, 1).await, Some(1));
        assert!(token(&a).await > guard.token() && guard.loss().is_some());
        assert_eq!([&a, &b, &c].map(|node| status(node).state_losses), [1; 3]);
    });
}

#[test]
fn damaged_and_truncated_backups_are_refused() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| durable(builder).voters(1)).await;
        a.map("m").put_all((0..100).map(|key| (key, key))).await.unwrap();
        let (bytes, id) = (backup(&a).await, status(&a).id);
        for position in [0, 9, bytes.len() / 2, bytes.len() - 9, bytes.len() - 1] {
            let mut damaged = bytes.clone();
            damaged[position] ^= 1;
            assert_refused(a.restore_store(&mut &damaged[..], true).await);
            assert_refused(a.restore_store(&mut &bytes[..position], true).await);
        }
        assert_eq!((read(&a, 99).await, status(&a).id), (Some(99), id));
        a.restore_store(&mut &bytes[..], true).await.unwrap();
    });
}

#[test]
fn restore_outlasts_a_busy_replica() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let client = Node::client(&net).await;
        let bytes = backup(&client).await;
        a.host.pause(secs(2));
        client.restore_store(&mut &bytes[..], true).await.unwrap();
    });
}

#[test]
fn backup_beyond_the_quota_is_refused() {
    simulate(async |net| {
        let old = Node::start(&net, "old", |builder| builder.voters(1)).await;
        old.map("m").put_all((0..100).map(|key| (key, key))).await.unwrap();
        let bytes = backup(&old).await;
        old.host.crash();

        let new = Node::start(&net, "new", |builder| builder.voters(1).store_quota(10_000)).await;
        write(&new, 1, 7).await;
        let error = new.restore_store(&mut &bytes[..], true).await.unwrap_err();
        assert!(error.to_string().contains("quota of 10000 bytes"), "{error}");
        assert_eq!(read(&new, 1).await, Some(7));
    });
}

#[test]
fn backup_without_a_majority_must_be_asked_for() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, volatile).await;
        write(&a, 1, 1).await;
        sleep(ms(500)).await;
        a.host.crash();
        b.host.crash();
        let client = Node::client(&net).await;
        let mut bytes = Vec::new();
        let refused = failure(client.backup_store(&mut bytes).await);
        assert!(matches!(refused, CoordinationErrorKind::Unavailable(_)), "{refused}");
        assert!(bytes.is_empty());
        client.backup_stale_store(&mut bytes).await.unwrap();
        c.host.crash();
        client.host.crash();

        let new = Node::start(&net, "D", |builder| builder.voters(1)).await;
        new.restore_store(&mut &bytes[..], false).await.unwrap();
        assert_eq!(read(&new, 1).await, Some(1));
    });
}

#[test]
fn leader_that_was_just_cut_off_gives_no_backup() {
    simulate(async |net| {
        let [leader, b, c] = replicas(&net, volatile).await;
        net.partition([&leader.host], [&b.host, &c.host]);
        assert!(leader.backup_store(&mut Vec::new()).await.is_err());
    });
}

#[test]
fn recovery_is_refused_while_a_majority_is_reachable() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, durable).await;
        let id = status(&a).id;
        assert_refused(c.recover_store(false).await);
        a.host.crash();
        assert_refused(c.recover_store(false).await);
        write(&b, 1, 1).await;
        assert_eq!(status(&b).id, id);
    });
}

#[test]
fn unreachable_copies_are_discarded_only_on_request() {
    simulate(async |net| {
        let [a, b, c, standby] = replicas(&net, durable).await;
        let bytes = backup(&a).await;
        write(&a, 1, 1).await;
        sleep(secs(1)).await;
        [&a, &b, &c].iter().for_each(|node| node.host.crash());
        until(|| standby.view().members().len() == 1).await;
        let client = Node::client(&net).await;
        until(|| has_no_quorum(&client)).await;
        assert!(status(&client).to_string().contains("missing: A, B, C"), "{}", status(&client));
        assert_refused(client.restore_store(&mut &bytes[..], false).await);
        assert_refused(client.recover_store(false).await);

        assert_eq!(client.recover_store(true).await.unwrap().bytes, 0);
        assert_eq!(read(&client, 1).await, None);
    });
}

#[test]
fn recovered_store_retires_the_returning_voters_of_its_predecessor() {
    simulate(async |net| {
        let [mut a, mut b, c] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        write(&a, 1, 1).await;
        sleep(ms(500)).await;
        net.partition([&c.host], [&a.host, &b.host]);
        write(&a, 2, 2).await;
        let highest = token(&a).await;
        a.host.crash();
        b.host.crash();
        net.heal();
        until(|| has_no_quorum(&client) && has_no_quorum(&c)).await;

        let copy = client.recover_store(false).await.unwrap();
        assert_eq!(copy.member, c.address());
        assert_eq!(read(&client, 1).await, Some(1));
        write(&client, 3, 3).await;
        assert!(token(&client).await > highest);

        // The returning voters are a majority of the predecessor.
        a.restart(durable).await;
        b.restart(durable).await;
        until(|| all_use(&[&a, &b, &c, &client], copy.id)).await;
        assert_eq!(read(&a, 3).await, Some(3));
        assert_eq!([&a, &b, &c, &client].map(|node| status(node).state_losses), [1; 4]);
    });
}

#[test]
fn recovery_continues_from_the_most_complete_copy() {
    simulate(async |net| {
        let nodes: [Node; 5] = replicas(&net, durable).await;
        nodes[0].set_voters(5).await.unwrap();
        until(|| nodes.iter().all(|node| has_voters(node, 5))).await;
        let [a, b, c, behind, complete] = &nodes;
        net.partition([&behind.host], [&a.host, &b.host, &c.host, &complete.host]);
        write(complete, 1, 1).await;
        sleep(ms(500)).await;
        [a, b, c].iter().for_each(|node| node.host.crash());
        net.heal();
        until(|| has_no_quorum(behind) && has_no_quorum(complete)).await;
        assert_eq!(behind.recover_store(false).await.unwrap().member, complete.address());
        assert_eq!(read(behind, 1).await, Some(1));
    });
}

#[test]
fn automatic_recovery_waits_for_its_timeout() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, |builder| volatile(builder).recover_after(secs(8))).await;
        write(&a, 1, 1).await;
        sleep(ms(500)).await;
        a.host.crash();
        b.host.crash();
        sleep(secs(7)).await;
        assert!(has_no_quorum(&c));
        sleep(secs(6)).await;
        assert!(is_available(&c), "{}", status(&c));
        assert_eq!((read(&c, 1).await, status(&c).state_losses), (Some(1), 1));
    });
}

/// Founds a store of three voters, and then one of a single voter behind a partition. Key 1 has the
/// value 1 in the earlier store, and 2 in the later one.
pub(super) async fn two_stores(
    net: &TestNet,
    earlier: Settings,
    later: Settings,
) -> ([Node; 3], Node) {
    let earlier: [Node; 3] = replicas(net, earlier).await;
    write(&earlier[0], 1, 1).await;
    let host = net.host("later");
    net.partition([&host], earlier.iter().map(|node| &node.host));
    let later = Node { channel: join(later(host.builder()).voters(1)).await, host };
    write(&later, 1, 2).await;
    (earlier, later)
}

/// Returns the value of key 1 in the copy that `loser` has retired. Replaces the current store.
pub(super) async fn retired_value(
    operator: &Channel,
    loser: &Channel,
    id: Option<StoreId>,
) -> Option<u32> {
    let mut bytes = Vec::new();
    let copy = operator.backup_retired_store(loser.address(), &mut bytes).await.expect("retired");
    assert_eq!((Some(copy.id), copy.member), (id, loser.address()));
    let restored = operator.restore_store(&mut &bytes[..], true).await.expect("restored");
    until(|| status(operator).id == Some(restored.id)).await;
    read(operator, 1).await
}

#[test]
fn later_of_two_stores_in_memory_retires_and_keeps_its_data() {
    simulate(async |net| {
        let ([a, b, _c], later) = two_stores(&net, volatile, volatile).await;
        let (winner, loser) = (status(&a).id, status(&later).id);
        assert!(winner < loser);
        let load = Load::start(&b);
        net.heal();
        until(|| status(&later).id == winner && is_available(&later)).await;
        load.finish().await;
        assert_eq!((read(&later, 1).await, role(&later)), (Some(1), StoreRole::Standby));
        assert_eq!((status(&a).state_losses, status(&later).state_losses), (0, 1));
        assert_refused(a.backup_retired_store(b.address(), &mut Vec::new()).await);
        assert_eq!(retired_value(&a, &later, loser).await, Some(2));
    });
}

#[test]
fn earlier_of_two_stores_in_memory_retires_if_only_the_later_has_a_majority() {
    simulate(async |net| {
        let ([a, b, c], later) = two_stores(&net, volatile, volatile).await;
        let (loser, winner) = (status(&a).id, status(&later).id);
        b.host.crash();
        c.host.crash();
        until(|| has_no_quorum(&a)).await;
        net.heal();
        until(|| status(&a).id == winner && is_available(&a)).await;
        assert_eq!(read(&a, 1).await, Some(2));
        assert_eq!((status(&a).state_losses, status(&later).state_losses), (1, 0));
        assert_eq!(retired_value(&later, &a, loser).await, Some(1));
    });
}

#[test]
fn restore_that_hangs_on_a_disk_does_not_take_effect_later() {
    enum Operator {
        Exits,
        Retries,
        TimesOut,
    }
    for action in [Operator::Exits, Operator::Retries, Operator::TimesOut] {
        simulate(async |net| {
            let [leader, b, c] = replicas(&net, durable).await;
            let operator = Node::client(&net).await;
            write(&b, 1, 1).await;
            let bytes = backup(&operator).await;
            let restore = async || operator.restore_store(&mut &bytes[..], true).await;
            leader.host.hang_syncs(true);
            assert!(tokio::time::timeout(secs(8), restore()).await.is_err());
            match action {
                Operator::Exits => operator.leave().await,
                Operator::Retries => assert!(restore().await.is_ok()),
                Operator::TimesOut => sleep(secs(115)).await,
            }
            sleep(secs(1)).await;
            write(&b, 1, 2).await;
            let store = status(&b).id.unwrap();

            leader.host.hang_syncs(false);
            sleep(secs(3)).await;
            until(|| all_use(&[&leader, &b, &c], store)).await;
            assert_eq!(read(&leader, 1).await, Some(2));
        });
    }
}

#[test]
fn restore_on_a_full_disk_fails_at_once() {
    simulate(async |net| {
        let [leader, b, _c] = replicas(&net, durable).await;
        let bytes = backup(&b).await;
        leader.host.set_disk_full(true);
        let began = net.elapsed();
        assert_refused(b.restore_store(&mut &bytes[..], true).await);
        assert!(net.elapsed() < began + secs(1));
    });
}

#[test]
fn recovery_is_refused_while_a_voter_with_a_full_disk_runs() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, durable).await;
        a.host.set_disk_full(true);
        b.host.set_disk_full(true);
        until(|| status(&c).failed_replicas.len() == 2).await;
        sleep(secs(5)).await;
        assert_refused(c.recover_store(false).await);

        a.host.crash();
        b.host.crash();
        sleep(secs(3)).await;
        c.recover_store(false).await.unwrap();
    });
}
