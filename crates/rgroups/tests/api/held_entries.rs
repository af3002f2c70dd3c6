//! Map entries that last as long as their guard.

use crate::simulated::{begin, failure, join, ms, secs, simulate, start, voter};
use futures_util::future::try_join_all;
use rgroups::{Channel, CoordinationErrorKind, Map};
use tokio::time::sleep;

fn map(channel: &Channel) -> Map<u32, String> {
    channel.map("online")
}

/// Returns the value of `key` once the background writes have had time to finish.
async fn value(channel: &Channel, key: u32) -> Option<String> {
    sleep(secs(1)).await;
    map(channel).get(&key).await.expect("the store is available")
}

#[test]
fn entry_returns_after_a_partition_and_ends_with_its_guard_or_member() {
    simulate(async |net| {
        let ([a_host, b_host, c_host], [a, b, c]) = start(&net, voter).await;
        let guard = map(&c).hold(1, "c".into()).await.unwrap();
        let dropped_while_cut_off = map(&c).hold(2, "c".into()).await.unwrap();
        let _crashing = map(&b).hold(3, "b".into()).await.unwrap();
        net.partition([&a_host, &b_host], [&c_host]);
        sleep(secs(25)).await;
        assert_eq!(value(&a, 1).await, None);
        drop(dropped_while_cut_off);
        net.heal();
        sleep(secs(40)).await;
        assert_eq!((value(&a, 1).await, value(&a, 2).await), (Some("c".into()), None));
        drop(guard);
        assert_eq!(value(&a, 1).await, None);
        b_host.crash();
        sleep(secs(25)).await;
        assert_eq!(value(&a, 3).await, None);
    });
}

#[test]
fn overwritten_entry_is_neither_restored_nor_removed() {
    simulate(async |net| {
        let ([a_host, b_host, c_host], [a, _b, c]) = start(&net, voter).await;
        let [first, second] = [1, 2].map(async |key| map(&c).hold(key, "c".into()).await.unwrap());
        let (first, second) = (first.await, second.await);
        map(&a).put_all([(1, "c".into()), (2, "a".into())]).await.unwrap();
        drop(first);
        assert_eq!(value(&a, 1).await, Some("c".into()));
        net.partition([&a_host, &b_host], [&c_host]);
        sleep(secs(25)).await;
        net.heal();
        sleep(secs(40)).await;
        drop(second);
        assert_eq!(value(&a, 2).await, Some("a".into()));
    });
}

#[test]
fn entry_has_the_value_of_the_newest_guard_until_the_last_is_dropped() {
    simulate(async |net| {
        let a = join(net.host("A").builder().voters(1)).await;
        let hold = async |value: &str| map(&a).hold(1, value.into()).await.unwrap();
        let (first, second, third) = tokio::join!(hold("first"), hold("second"), hold("third"));
        drop(second);
        assert_eq!(value(&a, 1).await, Some("third".into()));
        drop(third);
        assert_eq!(value(&a, 1).await, Some("first".into()));
        drop(first);
        assert_eq!(value(&a, 1).await, None);
    });
}

#[test]
fn failed_or_cancelled_hold_leaves_no_entry() {
    simulate(async |net| {
        let (hosts, [a, _b, _c]) = start(&net, voter).await;
        let fenced = map(&a).fenced(1).hold(1, "a".into()).await;
        assert_eq!(failure(fenced), CoordinationErrorKind::Fenced { token: 1 });

        hosts[1..].iter().for_each(|host| host.pause(secs(2)));
        drop(begin(map(&a).hold(2, "a".into())).await);
        let timed_out = map(&a).with_timeout(ms(100)).hold(3, "a".into()).await;
        assert!(matches!(failure(timed_out), CoordinationErrorKind::Unavailable(_)));
        sleep(secs(10)).await;
        assert_eq!(map(&a).len().await, Ok(0));

        let plain = join(net.host("plain").builder()).await;
        assert_eq!(failure(map(&plain).hold(4, "a".into()).await), CoordinationErrorKind::NoStore);
    });
}

#[test]
fn more_entries_than_the_limit_of_requests_are_held_and_restored() {
    const COUNT: u32 = 12_000;
    simulate(async |net| {
        let [voter_host, client_host] = &net.hosts(["voter", "client"]);
        let voter = join(voter_host.builder().voters(1)).await;
        let client = join(client_host.builder().store_client()).await;
        let online = map(&client);
        let guards =
            try_join_all((0..COUNT).map(|key| online.hold(key, String::new()))).await.unwrap();
        net.partition([voter_host], [client_host]);
        sleep(secs(25)).await;
        assert_eq!(map(&voter).len().await, Ok(0));
        net.heal();
        sleep(secs(40)).await;
        assert_eq!(map(&voter).len().await, Ok(COUNT as usize));
        drop(guards);
        sleep(secs(5)).await;
        assert_eq!(map(&voter).len().await, Ok(0));
    });
}
