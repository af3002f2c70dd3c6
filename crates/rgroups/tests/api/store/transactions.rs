//! Transactions, and how they combine with the other features of maps.

use super::*;
use crate::simulated::{failure, secs, simulate};
use futures_util::future::join_all;
use rgroups::TransactionOutcome::{Committed, ComparisonFailed};
use rgroups::{CoordinationErrorKind, Diagnose, MapEvent, Transaction};

async fn sole_voter(net: &TestNet) -> Node {
    Node::start(net, "A", |builder| builder.voters(1)).await
}

/// Commits a transaction whose comparisons hold, and returns its revision.
async fn commit(transaction: Transaction) -> u64 {
    match transaction.commit().await {
        Ok(Committed { revision }) => revision,
        other => panic!("{other:?}"),
    }
}

#[test]
fn entry_moves_between_maps_at_one_revision() {
    simulate(async |net| {
        let a = sole_voter(&net).await;
        let (from, to) = (a.map::<u8, u8>("from"), a.map::<String, u32>("to"));
        let version = commit(a.transaction().put(&from, &1, &7)).await;
        let mut removals = from.changes_after(version).unwrap();
        let mut insertions = to.changes_after(version).unwrap();
        let key = "job".to_owned();
        let checked = a.transaction().if_version(&from, &1, version).if_absent(&to, &key);
        let revision = commit(checked.remove(&from, &1).put(&to, &key, &7)).await;

        assert_eq!(to.get_versioned(&key).await.unwrap().unwrap().version, revision);
        assert_eq!(removals.next().await, Some(MapEvent::Removed { key: 1, before: 7, revision }));
        let inserted = MapEvent::Set { key, value: 7, before: None, revision };
        assert_eq!(insertions.next().await, Some(inserted));
    });
}

#[test]
fn first_failed_comparison_is_reported_and_nothing_is_written() {
    simulate(async |net| {
        let a = sole_voter(&net).await;
        let map = a.map::<u8, u8>("m");
        let version = commit(a.transaction().put(&map, &1, &7)).await;
        // The comparisons do not see these writes.
        let writes = a.transaction().remove(&map, &1).put(&map, &2, &7);
        let valid = || writes.clone().if_present(&map, &1).if_value(&map, &1, &7);
        for (transaction, version) in [
            (valid().if_absent(&map, &1), Some(version)),
            (valid().if_value(&map, &1, &8), Some(version)),
            (valid().if_version(&map, &1, version - 1), Some(version)),
            (valid().if_present(&map, &2), None),
            (valid().if_value(&map, &2, &7), None),
            (valid().if_version(&map, &2, 0), None),
        ] {
            let outcome = transaction.if_present(&map, &3).commit().await;
            assert_eq!(outcome, Ok(ComparisonFailed { index: 2, version }));
            assert_eq!((map.get(&1).await, map.get(&2).await), (Ok(Some(7)), Ok(None)));
        }
        commit(valid().put(&map, &2, &9)).await;
        assert_eq!((map.get(&1).await, map.get(&2).await), (Ok(None), Ok(Some(9))));
    });
}

#[test]
fn each_write_has_the_lifetime_of_its_handle() {
    simulate(async |net| {
        let a = sole_voter(&net).await;
        let client = Node::client(&net).await;
        let map = client.map::<u32, u32>("m");
        let (expiring, ephemeral) = (map.clone().with_ttl(secs(2)), map.clone().ephemeral());
        let writes = client.transaction().put(&map, &1, &0).put(&expiring, &2, &0);
        commit(writes.put(&ephemeral, &3, &0)).await;
        assert_eq!(map.len().await, Ok(3));
        sleep(secs(2)).await;
        commit(client.transaction().if_absent(&map, &2).if_present(&map, &3)).await;
        client.leave().await;
        assert_eq!((read(&a, 1).await, read(&a, 3).await), (Some(0), None));
    });
}

#[test]
fn comparison_does_not_see_an_entry_of_a_mass_expiry() {
    simulate(async |net| {
        let a = sole_voter(&net).await;
        let map = a.map::<u32, u32>("m");
        map.clone().with_ttl(secs(1)).put_all((0..5_000).map(|key| (key, 0))).await.unwrap();
        sleep(secs(1)).await;
        commit(a.transaction().if_absent(&map, &4_999).put(&map, &4_999, &1)).await;
        assert_eq!(map.list_page(10, None).await.unwrap().items.len(), 1);
        assert_eq!(read(&a, 4_999).await, Some(1));
    });
}

#[test]
fn every_fence_must_be_held() {
    simulate(async |net| {
        let a = sole_voter(&net).await;
        let kept = a.lock("kept").lock().await.unwrap();
        let released = a.lock("released").lock().await.unwrap();
        let token = released.token();
        let map = a.map::<u8, u8>("m");
        let write = a.transaction().fenced(kept.token()).put(&map, &1, &1);
        let fenced = [write.clone().fenced(token), write.remove(&map.clone().fenced(token), &2)];
        for transaction in fenced.clone() {
            commit(transaction).await;
        }
        map.clear().await.unwrap();
        released.unlock().await.unwrap();
        for transaction in fenced {
            assert_eq!(
                failure(transaction.commit().await),
                CoordinationErrorKind::Fenced { token }
            );
        }
        assert_eq!(map.len().await, Ok(0));
    });
}

#[test]
fn quota_applies_to_the_net_growth() {
    const QUOTA: u64 = 100_000;
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1).store_quota(QUOTA)).await;
        let (from, to) = (a.map::<u8, String>("from"), a.map::<u8, String>("to"));
        let value = "x".repeat(60_000);
        from.put(1, value.clone()).await.unwrap();
        let moved = a.transaction().put(&to, &1, &value).remove(&from, &1);
        // A repeated removal frees the entry only once.
        let doubled = moved.clone().remove(&from, &1).put(&to, &2, &value);
        let exceeded = CoordinationErrorKind::QuotaExceeded { quota: QUOTA };
        assert_eq!(failure(doubled.commit().await), exceeded);
        assert_eq!((from.len().await, to.len().await), (Ok(1), Ok(0)));
        commit(moved).await;
    });
}

#[test]
fn invalid_transaction_writes_nothing() {
    simulate(async |net| {
        let a = sole_voter(&net).await;
        let client = Node::client(&net).await;
        let (map, value) = (a.map::<u8, String>("m"), "x".repeat(500_000));
        let valid = a.transaction().put(&map, &1, &value);
        let too_large = failure(valid.clone().put(&map, &2, &value).commit().await);
        assert!(matches!(too_large, CoordinationErrorKind::TooLarge { .. }), "{too_large}");
        let error = valid.remove(&client.map::<u8, u8>("foreign"), &1).commit().await.unwrap_err();
        assert!(error.code() == "RG0970" && error.to_string().contains("foreign"), "{error}");
        assert_eq!(map.len().await, Ok(0));
    });
}

#[test]
fn repeated_transaction_reports_its_first_outcome() {
    simulate(async |net| {
        let [leader, b, _c] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        let map = client.map::<u32, u32>("m");
        net.block(&leader.host, &client.host);
        let claim =
            tokio::spawn(commit(client.transaction().if_absent(&map, &1).put(&map, &1, &1)));
        sleep(ms(50)).await;
        let entry = b.map::<u32, u32>("m").get_versioned(&1).await.unwrap().expect("applied");
        assert!(!claim.is_finished());
        leader.host.crash();
        assert_eq!(claim.await.unwrap(), entry.version);
    });
}

#[test]
fn competing_members_claim_each_job_once() {
    simulate(async |net| {
        let nodes: [Node; 3] = replicas(&net, volatile).await;
        nodes[0].map("pending").put_all((0..30).map(|job| (job, 0))).await.unwrap();
        let work = async |node: &Node| {
            let (pending, own) = (node.map::<u8, u8>("pending"), node.map::<u8, u8>(node.name()));
            while let Some((job, entry)) = pending.list_page(1, None).await.unwrap().items.pop() {
                let claim = node.transaction().if_version(&pending, &job, entry.version);
                let _ = claim.remove(&pending, &job).put(&own, &job, &0).commit().await.unwrap();
            }
            own.len().await.unwrap()
        };
        assert_eq!(join_all(nodes.iter().map(work)).await.iter().sum::<usize>(), 30);
    });
}
