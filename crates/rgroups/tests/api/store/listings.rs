//! Pages of entries and of objects.

use super::*;
use crate::simulated::simulate;
use futures_util::future::join_all;
use rgroups::{Diagnose, Page, PageCursor, StoreObjectKind, StoreObjectState};

fn keys<K: Clone, V>(page: &Page<(K, V)>) -> Vec<K> {
    page.items.iter().map(|(key, _)| key.clone()).collect()
}

#[test]
fn listing_continues_after_changes_and_a_failover() {
    simulate(async |net| {
        let [leader, b, c] = replicas(&net, volatile).await;
        let map = b.map::<u32, u32>("m");
        map.put_all([10, 20, 30, 400, 70_000].map(|key| (key, 0))).await.unwrap();
        let first = map.list_page(2, None).await.unwrap();
        assert_eq!(keys(&first), [10, 20]);
        map.remove(20).await.unwrap();
        map.put_all([(15, 0), (25, 0)]).await.unwrap();
        leader.host.crash();

        let cursor = PageCursor::from_bytes(first.next.unwrap().as_bytes());
        let last = c.map::<u32, u32>("m").list_page(4, Some(&cursor)).await.unwrap();
        assert_eq!(keys(&last), [25, 30, 400, 70_000]);
        assert!(last.next.is_none() && last.revision > first.revision, "{last:?}");
    });
}

#[test]
fn page_stays_within_its_prefix() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let map = a.map::<String, u8>("m").with_prefix("b");
        map.put_all(["a", "a1", "b", "b1", "c"].map(|key| (key.to_owned(), 0))).await.unwrap();
        for (after, expected) in [("a", &["b", "b1"][..]), ("b", &["b1"]), ("b1", &[]), ("c", &[])]
        {
            let cursor = map.cursor_after(&after.to_owned()).unwrap();
            let page = map.list_page(2, Some(&cursor)).await.unwrap();
            assert!(keys(&page) == expected && page.next.is_none(), "after {after}: {page:?}");
        }
        assert_eq!(map.list_page(0, None).await.unwrap_err().code(), "RG0970");
    });
}

#[test]
fn large_entries_end_a_page_before_its_limit() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let map = a.map::<u8, String>("m");
        map.put_all((0..2).map(|key| (key, "x".repeat(200_000)))).await.unwrap();
        let first = map.list_page(usize::MAX, None).await.unwrap();
        let second = map.list_page(usize::MAX, first.next.as_ref()).await.unwrap();
        assert_eq!((keys(&first), keys(&second), second.next), (vec![0], vec![1], None));
    });
}

#[test]
fn listing_advances_past_skipped_entries() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        a.map("m").put(1, "text".to_owned()).await.unwrap();
        write(&a, 2, 0).await;
        let map = a.map::<u32, u32>("m");
        assert_eq!(map.list_page(1, None).await.unwrap_err().code(), "RG1003");
        let map = map.skip_undecodable();
        let first = map.list_page(1, None).await.unwrap();
        let second = map.list_page(1, first.next.as_ref()).await.unwrap();
        assert_eq!((keys(&first), keys(&second)), (vec![], vec![2]));
    });
}

#[test]
fn concurrent_pages_beyond_the_window_complete() {
    simulate(async |net| {
        let [_a, b, _c] = replicas(&net, volatile).await;
        write(&b, 1, 0).await;
        let map = b.map::<u32, u32>("m");
        for page in join_all((0..100).map(|_| map.list_page(100, None))).await {
            assert_eq!(keys(&page.unwrap()), [1]);
        }
    });
}

#[test]
fn objects_are_listed_by_kind_and_prefix() {
    use StoreObjectKind::{Counter, Election, Lock, Map, Semaphore};
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let mut guards = Vec::new();
        for name in ["a", "b", "bé", "c"] {
            a.map(name).put_all([(1, 1), (2, 2)]).await.unwrap();
            a.counter(name).set(7).await.unwrap();
            guards.push(a.lock(name).lock().await.unwrap());
            guards.push(a.semaphore(name, 3).acquire().await.unwrap());
            guards.push(a.election(name).campaign().await.unwrap());
        }
        for kind in [Map, Counter, Lock, Semaphore, Election] {
            assert_eq!(a.store_objects(kind).list_page(100, None).await.unwrap().items.len(), 4);
            let objects = a.store_objects(kind).with_prefix("b");
            let first = objects.list_page(1, None).await.unwrap();
            let last = objects.list_page(1, first.next.as_ref()).await.unwrap();
            assert_eq!((&*first.items[0].name, &*last.items[0].name, last.next), ("b", "bé", None));
            match (kind, &first.items[0].state) {
                (Map, StoreObjectState::Map { entries: 2, .. }) => {}
                (Counter, StoreObjectState::Counter { value: 7, is_suspect: false, .. }) => {}
                (Lock | Election, StoreObjectState::Lock { permits: 1, status, .. })
                | (Semaphore, StoreObjectState::Lock { permits: 3, status, .. }) => {
                    assert_eq!(status.holders[0].member, a.address());
                }
                other => panic!("{other:?}"),
            }
        }
    });
}
