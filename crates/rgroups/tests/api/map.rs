//! Typed maps: operations, versions, expiry and change events.

use crate::simulated::{
    change, failure, join, ms, secs, simulate, size, start, start_leader_first, until, voter,
};
use futures_util::future::join_all;
use rgroups::{CoordinationErrorKind, MapEvent};
use serde_json::{Value, json};
use std::collections::HashMap;
use tokio::time::sleep;

#[test]
fn writes_return_previous_values_and_emit_changes_in_order() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, voter).await;
        let observer = join(net.host("observer").builder().store_client()).await;
        let (a, b) = (a.map::<u8, u8>("m"), b.map::<u8, u8>("m"));
        let map = observer.map::<u8, u8>("m");
        let replica = map.replica().await.unwrap();
        let mut changes = replica.changes();
        observer.map("other").put(1, 9).await.unwrap();

        assert_eq!(a.replace(1, 1).await, Ok(None));
        assert_eq!(a.update(1, |value| *value += 1).await, Ok(None));
        assert_eq!(a.put_if_absent(1, 2).await, Ok(None));
        assert_eq!(b.put_if_absent(1, 3).await, Ok(Some(2)));
        assert_eq!(b.replace(1, 4).await, Ok(Some(2)));
        assert_eq!(a.remove(1).await, Ok(Some(4)));
        assert_eq!(b.put_all([(2, 5)]).await, Ok(()));
        assert_eq!(map.get(&2).await, Ok(Some(5)));
        assert_eq!(a.clear().await, Ok(()));
        for expected in [
            (1, None, Some(2)),
            (1, Some(2), Some(4)),
            (1, Some(4), None),
            (2, None, Some(5)),
            (2, Some(5), None),
        ] {
            assert_eq!(change(changes.next().await), expected);
        }
        assert!(replica.is_empty());
        assert_eq!(observer.map("other").replica().await.unwrap().get(&1), Ok(Some(9)));
    });
}

#[test]
fn conditional_writes_compare_versions_not_values() {
    simulate(async |net| {
        let (_, [a, _b]) = start(&net, voter).await;
        // Equal hash maps have different encodings.
        let map = a.map::<u8, HashMap<u32, u32>>("m");
        let value: HashMap<_, _> = (0..20).map(|n| (n, n)).collect();
        map.put(1, value.clone()).await.unwrap();
        for _ in 0..100 {
            let read = map.get_versioned(&1).await.unwrap().unwrap();
            assert_eq!(map.replace_if(1, read.version, read.value.clone()).await, Ok(true));
            assert_eq!(map.replace_if(1, read.version, read.value).await, Ok(false));
        }
        let old = map.get_versioned(&1).await.unwrap().unwrap().version;
        map.remove(1).await.unwrap();
        map.put(1, value).await.unwrap();
        assert_eq!(map.remove_if(1, old).await, Ok(false), "a version is never reused");
        let new = map.get_versioned(&1).await.unwrap().unwrap().version;
        assert!(new > old);
        assert_eq!(map.remove_if(1, new).await, Ok(true));
    });
}

#[test]
fn concurrent_updates_are_atomic() {
    simulate(async |net| {
        let (_, members) = start::<3>(&net, voter).await;
        join_all(members.iter().map(async |member| {
            let map = member.map::<u8, u32>("m");
            for _ in 0..30 {
                map.upsert(1, |sum| *sum += 1).await.unwrap();
            }
        }))
        .await;
        assert_eq!(members[0].map("m").get(&1).await, Ok(Some(90)));
    });
}

#[test]
fn values_are_self_describing_and_a_type_mismatch_is_an_error() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, voter).await;
        let (documents, numbers) = (a.map::<u8, Value>("m"), b.map::<u8, u64>("m"));
        let replica = numbers.replica().await.unwrap();
        let mut changes = replica.changes();
        let document = json!({ "tags": ["new", null, -1.5], "count": 1 });
        documents.put(1, document.clone()).await.unwrap();
        assert_eq!(documents.get(&1).await, Ok(Some(document)));
        assert!(matches!(changes.next().await, Some(MapEvent::Undecodable { .. })));
        for kind in [
            failure(numbers.get(&1).await),
            failure(replica.get(&1)),
            failure(numbers.update(1, |n| *n += 1).await),
        ] {
            assert!(matches!(kind, CoordinationErrorKind::Decode(_)), "{kind}");
        }
        let too_large = failure(documents.put(1, "x".repeat(1_000_000).into()).await);
        assert!(matches!(too_large, CoordinationErrorKind::TooLarge { .. }), "{too_large}");
    });
}

#[test]
fn entries_expire_unless_they_are_rewritten() {
    simulate(async |net| {
        let ([host_a, _, _], [_a, b, _c]) = start_leader_first(&net, voter).await;
        let permanent = b.map::<u8, u8>("m");
        let expiring = permanent.clone().with_ttl(secs(30));
        expiring.put_all([(1, 0), (2, 0), (3, 0)]).await.unwrap();
        let began = net.elapsed();
        sleep(secs(10)).await;
        expiring.put(2, 0).await.unwrap();
        permanent.put(3, 0).await.unwrap();
        let replica = permanent.replica().await.unwrap();
        // The deadlines survive the leading voter.
        host_a.crash();
        sleep(secs(1)).await;
        let mut changes = replica.changes();
        for (key, at) in [(1, secs(30)), (2, secs(40))] {
            assert_eq!(change(changes.next().await), (key, Some(0), None));
            assert!((net.elapsed() - began).abs_diff(at) < ms(100), "{:?}", net.elapsed() - began);
            assert_eq!(permanent.get(&key).await, Ok(None));
        }
        sleep(secs(60)).await;
        assert_eq!(replica.entries(), Ok(vec![(3, 0)]));
    });
}

#[test]
fn large_map_reaches_a_new_voter() {
    const ENTRIES: u8 = 40;
    let value = |key: u8| char::from(b'0' + key).to_string().repeat(500_000);
    simulate(async |net| {
        let ([host_a, _], [a, b]) = start_leader_first(&net, voter).await;
        let map = a.map("m");
        for key in 0..ENTRIES {
            map.put(key, value(key)).await.unwrap();
        }
        let c = join(voter(net.host("C").builder())).await;
        // The join has waited for the copy, so the group can lose another voter at once.
        host_a.crash();
        let map = c.map::<u8, String>("m");
        let replica = map.replica().await.unwrap();
        assert!(
            replica.entries().unwrap().into_iter().eq((0..ENTRIES).map(|key| (key, value(key))))
        );
        until(|| size(&b) == 2).await;
        assert!(map.remove(7).await == Ok(Some(value(7))));
        assert_eq!(c.store_status().unwrap().state_losses, 0);
    });
}

#[test]
fn an_entry_of_another_type_is_named_or_skipped() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, voter).await;
        a.map("stock").put("apple".to_owned(), "3".to_owned()).await.unwrap();
        let stock = b.map::<String, u32>("stock");
        stock.put("pear".into(), 4).await.unwrap();
        let replica = stock.replica().await.unwrap();
        for kind in [failure(stock.list().await), failure(replica.entries())] {
            assert!(kind.to_string().contains(r#"key "apple""#), "{kind}");
        }

        let stock = stock.skip_undecodable();
        let listed = stock.list().await.unwrap().entries;
        assert!(listed.iter().map(|(key, _)| key).eq(["pear"]));
        assert_eq!(stock.replica().await.unwrap().entries(), Ok(vec![("pear".into(), 4)]));
    });
}
