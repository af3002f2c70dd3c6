//! Many watches, maps, locks and expiring entries.

use super::*;
use crate::simulated::{change, failure, secs, simulate};
use rgroups::{CoordinationErrorKind, MapEvent};
use std::collections::BTreeMap;
use tokio::time::timeout;

#[test]
fn large_changes_of_one_map_leave_the_history_of_another() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let quiet = a.map::<u8, u8>("quiet");
        let revision = quiet.list().await.unwrap().revision;
        quiet.put(1, 1).await.unwrap();
        let busy = a.map::<u8, String>("busy");
        for key in 0..20 {
            busy.put(key, "x".repeat(900_000)).await.unwrap();
        }
        busy.clear().await.unwrap();
        let mut changes = quiet.changes_after(revision).unwrap();
        assert_eq!(change(changes.next().await), (1, None, Some(1)));
    });
}

#[test]
fn nested_prefixes_get_their_changes_across_a_leader_change() {
    simulate(async |net| {
        let [leader, b, c] = replicas(&net, volatile).await;
        let map = b.map::<String, u8>("m");
        let revision = map.list().await.unwrap().revision;
        let keys = Vec::from_iter((0..600).map(|n| n.to_string()));
        let watch =
            |key: &String| c.map::<String, u8>("m").with_prefix(key).changes_after(revision);
        let streams = Vec::from_iter(keys.iter().map(|key| watch(key).unwrap()));
        sleep(secs(1)).await;
        map.put_all(keys.iter().map(|key| (key.clone(), 0))).await.unwrap();
        leader.host.crash();
        map.put_all(keys.iter().map(|key| (key.clone(), 1))).await.unwrap();
        sleep(secs(1)).await;
        for (prefix, mut changes) in keys.iter().zip(streams) {
            for (before, after) in [(None, Some(0)), (Some(0), Some(1))] {
                for key in keys.iter().filter(|key| key.starts_with(prefix)) {
                    assert_eq!(change(changes.next().await), (key.clone(), before, after));
                }
            }
            assert!(timeout(ms(0), changes.next()).await.is_err());
        }
    });
}

#[test]
fn idle_replica_follows_the_revision_of_the_store() {
    simulate(async |net| {
        let [leader, b, _c] = replicas(&net, volatile).await;
        let replica = b.map::<u8, u8>("idle").replica().await.unwrap();
        write(&b, 1, 1).await;
        let revision = b.map::<u32, u32>("m").list().await.unwrap().revision;
        sleep(ms(1200)).await;
        leader.host.crash();
        for _ in 0..3000 {
            assert!(replica.revision() >= revision);
            sleep(ms(1)).await;
        }
    });
}

#[test]
fn mass_expiry_is_applied_in_slices() {
    for has_ttl in [true, false] {
        simulate(async |net| {
            let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
            let client = Node::client(&net).await;
            let map = client.map::<u32, u32>("m");
            let map = if has_ttl { map.with_ttl(secs(1)) } else { map.ephemeral() };
            map.put_all((0..3500).map(|key| (key, key))).await.unwrap();
            let mut changes = a.map::<u32, u32>("m").replica().await.unwrap().changes();
            let began = net.elapsed();
            client.leave().await;
            let mut slices = BTreeMap::<u64, u32>::new();
            for _ in 0..3500 {
                let event = changes.next().await;
                let Some(MapEvent::Removed { revision, .. }) = event else { panic!("{event:?}") };
                *slices.entry(revision).or_default() += 1;
            }
            assert_eq!(Vec::from_iter(slices.into_values()), [1000, 1000, 1000, 500]);
            assert!(net.elapsed() - began < ms(1100));
        });
    }
}

#[test]
fn maps_and_locks_count_against_the_quota() {
    const QUOTA: u64 = 100_000;
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1).store_quota(QUOTA)).await;
        let exceeded = CoordinationErrorKind::QuotaExceeded { quota: QUOTA };
        let name = |n: u32| format!("{n:10000}");
        for n in 0..8 {
            a.map(&name(n)).put(1, 1).await.unwrap();
        }
        assert_eq!(failure(a.map(&name(8)).put(1, 1).await), exceeded);

        // Locks have a reserve, so that a full store still elects leaders.
        let mut guards = Vec::new();
        for n in 0..3 {
            guards.push(a.lock(&name(n)).lock().await.unwrap());
        }
        assert_eq!(failure(a.lock(&name(3)).lock().await), exceeded);
        a.map::<u8, u8>(&name(0)).clear().await.unwrap();
        assert_eq!(failure(a.map(&name(8)).put(1, 1).await), exceeded);
        drop(guards);
        a.map(&name(8)).put(1, 1).await.unwrap();
    });
}
