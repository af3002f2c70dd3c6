//! The quota, ephemeral entries, prefixes, fenced writes and updates.

use super::*;
use crate::simulated::{LEASE, change, failure, is_available, secs, simulate};
use futures_util::future::join_all;
use rgroups::{CoordinationErrorKind, Diagnose};
use serde::{Deserialize, Serialize};
use std::cell::Cell;

#[test]
fn full_store_refuses_growth_until_entries_are_removed() {
    const QUOTA: u64 = 100_000;
    simulate(async |net| {
        let [a, b, _c] = replicas(&net, |builder| durable(builder).store_quota(QUOTA)).await;
        let (map, value) = (b.map::<u8, String>("m"), "x".repeat(10_000));
        for key in 0..9 {
            map.put(key, value.clone()).await.unwrap();
        }
        let error = map.put(9, value.clone()).await.unwrap_err();
        assert_eq!(*error.kind(), CoordinationErrorKind::QuotaExceeded { quota: QUOTA });
        assert_eq!((error.code(), error.may_have_applied()), ("RG0926", false));
        assert!(map.put_all([(10, String::new()), (11, value.clone())]).await.is_err());
        assert_eq!(map.len().await, Ok(9));
        sleep(ms(200)).await;
        let report = a.monitor().report().await.unwrap().store.unwrap();
        assert!((90_000..QUOTA).contains(&report.bytes) && report.quota == QUOTA, "{report:?}");

        map.put(0, "y".repeat(10_000)).await.unwrap();
        map.remove(0).await.unwrap();
        map.put(9, value).await.unwrap();
    });
}

#[test]
fn ephemeral_entries_end_with_their_member() {
    for is_crash in [false, true] {
        simulate(async |net| {
            let [leader, b, _c] = replicas(&net, durable).await;
            let client = Node::client(&net).await;
            let (owned, map) = (client.map::<u8, u8>("m").ephemeral(), b.map::<u8, u8>("m"));
            owned.put_all([(1, 1), (2, 2)]).await.unwrap();
            map.put(2, 3).await.unwrap();
            let replica = map.replica().await.unwrap();
            let mut changes = replica.changes();
            leader.host.pause(secs(2));
            sleep(secs(12)).await;
            assert_eq!(map.get(&1).await, Ok(Some(1)), "the session survives the leader");

            let began = net.elapsed();
            if is_crash {
                client.host.crash();
            } else {
                client.leave().await;
            }
            assert_eq!(change(changes.next().await), (1, Some(1), None));
            let expected = if is_crash { LEASE - secs(1)..3 * LEASE } else { ms(0)..secs(1) };
            assert!(expected.contains(&(net.elapsed() - began)), "{:?}", net.elapsed() - began);
            assert_eq!(replica.entries(), Ok(vec![(2, 3)]), "another member has taken key 2 over");
        });
    }
}

#[test]
fn prefix_restricts_reads_and_clear() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let all = a.map::<String, u8>("m");
        // The length of a key is part of its encoding, and must not affect the prefix.
        let long = format!("a/{}", "x".repeat(300));
        let keys = ["", "a", "a/", "a/1", &long, "a0", "b/a/"];
        all.put_all(keys.map(|key| (key.to_owned(), 0))).await.unwrap();
        let part = all.clone().with_prefix("a/");
        assert_eq!(part.len().await, Ok(3));
        let listing = part.list().await.unwrap();
        assert!(listing.entries.iter().map(|(key, _)| key).eq(&keys[2..5]), "{listing:?}");
        assert!(listing.entries.iter().all(|(_, entry)| entry.version <= listing.revision));
        assert_eq!(part.replica().await.unwrap().len(), 3);

        part.clear().await.unwrap();
        assert_eq!((part.is_empty().await, all.len().await), (Ok(true), Ok(4)));
    });
}

#[test]
fn fenced_write_fails_once_its_grant_has_ended() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, volatile).await;
        let old = c.lock("l").lock().await.unwrap();
        let stale = c.map::<u32, u32>("m").fenced(old.token());
        stale.put(1, 1).await.unwrap();
        net.partition([&c.host], [&a.host, &b.host]);
        let new = a.lock("l").lock().await.unwrap();
        let current = b.map::<u32, u32>("m").fenced(new.token());
        assert_eq!(current.put(1, 2).await, Ok(Some(1)), "any member can use a token");
        net.heal();
        until(|| is_available(&c)).await;

        let fenced = CoordinationErrorKind::Fenced { token: old.token() };
        let error = stale.put(1, 3).await.unwrap_err();
        assert_eq!((error.kind(), error.code()), (&fenced, "RG0915"));
        assert_eq!(failure(stale.update(1, |value| *value += 1).await), fenced);
        assert_eq!(failure(stale.put_all([(2, 2)]).await), fenced);
        assert_eq!(failure(stale.remove(1).await), fenced);
        assert_eq!(failure(stale.clear().await), fenced);

        let token = new.token();
        new.unlock().await.unwrap();
        assert_eq!(failure(current.put(1, 4).await), CoordinationErrorKind::Fenced { token });
        assert_eq!(read(&a, 1).await, Some(2));
    });
}

#[test]
fn concurrent_updates_of_one_key_queue() {
    simulate(async |net| {
        let nodes: [Node; 3] = replicas(&net, volatile).await;
        for (key, members) in [(1, &nodes[1..2]), (2, &nodes[..])] {
            let attempts = Cell::new(0);
            let upsert = async |node: &Node| {
                let increment = |sum: &mut u32| {
                    attempts.set(attempts.get() + 1);
                    *sum += 1;
                };
                node.map::<u32, u32>("m").upsert(key, increment).await.unwrap();
            };
            join_all(members.iter().cycle().take(200).map(upsert)).await;
            assert_eq!(read(&nodes[0], key).await, Some(200));
            assert!(attempts.get() < 1_000, "{} attempts", attempts.get());
        }
    });
}

#[test]
fn update_by_an_older_type_keeps_newer_fields() {
    #[derive(Default, Serialize, Deserialize)]
    struct Old {
        visits: u32,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        visits: u32,
        email: String,
    }
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let user = |visits| New { visits, email: "ada@example.org".into() };
        let (old, new) = (a.map::<u8, Old>("users"), a.map::<u8, New>("users"));
        new.put(1, user(1)).await.unwrap();
        old.update(1, |user| user.visits += 1).await.unwrap();
        old.upsert(1, |user| user.visits += 1).await.unwrap();
        assert_eq!(new.get(&1).await, Ok(Some(user(3))));

        // If a list and its elements both change, the owner of an unknown field is ambiguous.
        let (old, new) = (a.map::<u8, Vec<Old>>("lists"), a.map::<u8, Vec<New>>("lists"));
        new.put(1, vec![user(1), user(2)]).await.unwrap();
        let error = old.update(1, |users| *users = vec![Old { visits: 3 }]).await.err().unwrap();
        assert_eq!(error.code(), "RG1003", "{error}");
        assert_eq!(new.get(&1).await, Ok(Some(vec![user(1), user(2)])));
    });
}

#[test]
fn read_does_not_overtake_an_earlier_write_of_its_member() {
    simulate(async |net| {
        let [_a, b, _c] = replicas(&net, durable).await;
        // Other writes fill the leader's pipeline.
        let other = |delay| {
            let b = &b;
            async move {
                sleep(ms(delay)).await;
                write(b, 0, 0).await;
            }
        };
        for value in 0..20 {
            let pipelined = async {
                sleep(ms(2)).await;
                futures_util::future::join(write(&b, 1, value), read(&b, 1)).await.1
            };
            assert_eq!(tokio::join!(pipelined, other(0), other(1)).0, Some(value));
        }
    });
}
