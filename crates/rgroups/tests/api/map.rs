//! Replicated maps, in process and over sockets, across joins, crashes and merges.
//!
//! An update is a totally ordered multicast that every member applies to its replica. A merge keeps
//! the replica of one partition (the `survivors`). Other members get the entries that differed as
//! `lost`, with their own value (`ours`) and the surviving one (`theirs`). A `ValueMap` holds
//! Java-compatible values.
#![cfg(feature = "rpc")]

use crate::common;

use common::{Kind, TIMEOUT, config};
use rgroups::map::{Changes, Item, LostEntry, Map, MapError, MapEvent, ValueMap};
use rgroups::{Channel, Config, Diagnose, ObjectValue, block_on};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

fn total_order_config(kind: Kind) -> Config {
    config(kind).with_total_order().expect("valid position")
}

fn open<K: Item, V: Item>(config: &Config, name: &str) -> Map<K, V> {
    let builder = Map::builder(Channel::builder(config.clone()).name(name));
    block_on(builder.timeout(TIMEOUT).open("map")).expect("joins")
}

/// Opens the map on `n` members, and waits until each has installed the full view.
fn group(config: &Config, n: usize) -> Vec<Map<String, u64>> {
    let maps: Vec<Map<String, u64>> =
        ["A", "B", "C", "D"][..n].iter().map(|name| open(config, name)).collect();
    wait_until(|| maps.iter().all(|m| m.channel().view().members().len() == n));
    maps
}

/// Polls until `done` holds. Panics on timeout.
fn wait_until(mut done: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < end, "timed out waiting for the condition");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Forwards the events of a map to a channel, so that tests can wait for them with a timeout.
fn watch<K: Item + Send + 'static, V: Item + Send + 'static>(
    mut changes: Changes<K, V>,
) -> mpsc::Receiver<MapEvent<K, V>> {
    let (tx, rx) = mpsc::channel();
    thread::spawn(move || {
        while let Some(event) = block_on(changes.next()) {
            if tx.send(event).is_err() {
                break;
            }
        }
    });
    rx
}

/// Asserts that all replicas are equal, and returns their entries.
fn assert_replicas_equal(maps: &[Map<String, u64>]) -> Vec<(String, u64)> {
    let first = maps[0].entries().expect("decodes");
    for m in maps {
        assert_eq!(m.entries().expect("decodes"), first);
    }
    first
}

#[test]
fn update_is_on_all_replicas_when_it_returns() {
    let maps = group(&total_order_config(Kind::InProcess), 3);
    let key = || "k".to_owned();
    assert_eq!(block_on(maps[0].put(key(), 1)).expect("applied"), None);
    for m in &maps {
        assert_eq!(m.get(&key()).expect("decodes"), Some(1));
    }
    assert_eq!(block_on(maps[1].put(key(), 2)).expect("applied"), Some(1));
    assert_eq!(block_on(maps[2].put_if_absent(key(), 3)).expect("applied"), Some(2));
    assert!(!block_on(maps[2].replace_if(key(), 1, 3)).expect("applied"));
    assert!(block_on(maps[2].replace_if(key(), 2, 3)).expect("applied"));
    assert_eq!(block_on(maps[0].replace("new".into(), 3)).expect("applied"), None);
    assert!(!block_on(maps[1].remove_if(key(), 2)).expect("applied"));
    assert!(block_on(maps[1].remove_if(key(), 3)).expect("applied"));
    block_on(maps[1].put_all([("a".to_owned(), 1), ("b".to_owned(), 2)])).expect("applied");
    assert_eq!(block_on(maps[2].remove("a".into())).expect("applied"), Some(1));
    assert_eq!(assert_replicas_equal(&maps), [("b".to_owned(), 2)]);
    block_on(maps[0].clear()).expect("applied");
    assert!(maps.iter().all(Map::is_empty));
}

fn update_concurrently(kind: Kind) {
    const TIMES: u64 = 60;
    let maps = group(&total_order_config(kind), 3);
    thread::scope(|scope| {
        for m in &maps {
            scope.spawn(move || {
                for _ in 0..TIMES {
                    // Increment a shared counter with a compare-and-swap loop.
                    loop {
                        let current = block_on(m.put_if_absent("sum".into(), 0)).expect("applied");
                        let current = current.unwrap_or(0);
                        if block_on(m.replace_if("sum".into(), current, current + 1))
                            .expect("applied")
                        {
                            break;
                        }
                    }
                }
            });
        }
    });
    assert_eq!(assert_replicas_equal(&maps), [("sum".to_owned(), 3 * TIMES)]);
}

#[test]
fn concurrent_map_updates_are_serialized() {
    update_concurrently(Kind::InProcess);
}

#[test]
fn concurrent_map_updates_are_serialized_over_tcp() {
    update_concurrently(Kind::Tcp);
}

#[test]
fn replica_opened_during_updates_converges() {
    let config = total_order_config(Kind::InProcess);
    let mut maps = group(&config, 2);
    let stop = std::sync::atomic::AtomicBool::new(false);
    let joined = thread::scope(|scope| {
        for (i, m) in maps.iter().enumerate() {
            let stop = &stop;
            scope.spawn(move || {
                let mut n = 0;
                while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                    block_on(m.put(format!("{i} {}", n % 50), n)).expect("applied");
                    block_on(m.put("same".into(), n)).expect("applied");
                    n += 1;
                }
            });
        }
        thread::sleep(Duration::from_millis(50));
        let joined: Map<String, u64> = open(&config, "C");
        assert!(!joined.is_empty(), "the joining member starts with the group's entries");
        thread::sleep(Duration::from_millis(50));
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        joined
    });
    maps.push(joined);
    assert_replicas_equal(&maps);
}

#[test]
fn map_survives_a_killed_sequencer() {
    let maps = group(&total_order_config(Kind::Tcp), 3);
    block_on(maps[0].put("k".into(), 1)).expect("applied");
    maps[0].channel().kill();
    wait_until(|| maps[1..].iter().all(|m| m.channel().view().members().len() == 2));
    assert_eq!(block_on(maps[2].put("k".into(), 2)).expect("applied"), Some(1));
    assert_eq!(assert_replicas_equal(&maps[1..]), [("k".to_owned(), 2)]);
}

#[test]
fn map_changes_are_emitted_in_order() {
    let maps = group(&total_order_config(Kind::InProcess), 2);
    let rx = watch(maps[1].changes());
    block_on(maps[0].put("k".into(), 1)).expect("applied");
    block_on(maps[0].put("k".into(), 1)).expect("applied");
    block_on(maps[1].put("k".into(), 2)).expect("applied");
    block_on(maps[0].remove("k".into())).expect("applied");
    let key = || "k".to_owned();
    for expected in [
        MapEvent::Set { key: key(), value: 1, before: None },
        MapEvent::Set { key: key(), value: 2, before: Some(1) },
        MapEvent::Removed { key: key(), before: 2 },
    ] {
        assert_eq!(rx.recv_timeout(TIMEOUT).expect("an event"), expected);
    }
}

fn addresses(maps: &[Map<String, u64>]) -> Vec<SocketAddr> {
    let physical = block_on(maps[0].channel().inspect()).expect("open").physical;
    let of = |m: &Map<String, u64>| {
        physical.iter().find(|(a, _)| *a == m.channel().address()).map(|(_, at)| *at)
    };
    maps.iter().filter_map(of).collect()
}

#[test]
fn merge_keeps_larger_partition_and_reports_lost_entries() {
    let config = total_order_config(Kind::InProcess)
        .set("FD_ALL3", "timeout", "1s")
        .and_then(|c| c.set("FD_ALL3", "interval", "200ms"))
        .and_then(|c| c.set("VERIFY_SUSPECT2", "timeout", "300ms"))
        .and_then(|c| c.set("MERGE3", "min_interval", "500ms"))
        .and_then(|c| c.set("MERGE3", "max_interval", "1s"))
        .expect("valid");
    let maps = group(&config, 3);
    for key in ["same", "other", "mine"] {
        block_on(maps[0].put(key.into(), 1)).expect("applied");
    }
    let at = addresses(&maps);
    maps[..2].iter().for_each(|m| m.channel().admin().block([at[2]]));
    maps[2].channel().admin().block([at[0], at[1]]);
    wait_until(|| maps[2].channel().view().members().len() == 1);
    wait_until(|| maps[0].channel().view().members().len() == 2);
    let (majority, minority) = (watch(maps[0].changes()), watch(maps[2].changes()));
    block_on(maps[0].put("other".into(), 2)).expect("applied");
    block_on(maps[1].remove("mine".into())).expect("applied");
    block_on(maps[2].put("other".into(), 3)).expect("applied");
    block_on(maps[2].put("alone".into(), 3)).expect("applied");
    maps.iter().for_each(|m| m.channel().admin().heal());

    let merged = |rx: &mpsc::Receiver<MapEvent<String, u64>>| loop {
        let event = rx.recv_timeout(TIMEOUT).expect("the merge is reported");
        if let MapEvent::Merged { survivors, lost } = event {
            break (survivors, lost);
        }
    };
    let survivors: Vec<_> = maps[..2].iter().map(|m| m.channel().address()).collect();
    let (mut named, lost) = merged(&majority);
    named.sort();
    let mut sorted = survivors.clone();
    sorted.sort();
    assert_eq!((named, lost), (sorted, vec![]));
    let (_, mut lost) = merged(&minority);
    lost.sort_by(|a, b| a.key.cmp(&b.key));
    let one = |key: &str, ours, theirs| LostEntry { key: key.to_owned(), ours, theirs };
    let expected =
        [one("alone", Some(3), None), one("mine", Some(1), None), one("other", Some(3), Some(2))];
    assert_eq!(lost, expected);
    wait_until(|| maps[2].entries().expect("decodes") == maps[0].entries().expect("decodes"));
    block_on(maps[2].put("together".into(), 4)).expect("applied");
    assert_eq!(assert_replicas_equal(&maps).len(), 3);
}

#[test]
fn jgroups_values_keep_their_types() {
    let config = total_order_config(Kind::InProcess);
    let maps: Vec<ValueMap> = ["A", "B"].iter().map(|n| open(&config, n)).collect();
    let values = [
        ObjectValue::Bool(true),
        ObjectValue::Int(1),
        ObjectValue::Long(1),
        ObjectValue::Str("1".into()),
        ObjectValue::ByteArray(vec![1].into()),
    ];
    for v in &values {
        block_on(maps[0].put(v.clone(), v.clone())).expect("applied");
    }
    let joined: ValueMap = open(&config, "C");
    for v in &values {
        assert_eq!(joined.get(v).expect("decodes").as_ref(), Some(v));
    }
    assert_eq!(joined.len(), values.len());
}

#[test]
fn unsupported_keys_and_values_are_refused() {
    let config = total_order_config(Kind::InProcess);
    let map: ValueMap = open(&config, "A");
    let (key, null) = (|| ObjectValue::Str("k".into()), ObjectValue::Null);
    for (k, v) in [
        (key(), null.clone()),
        (null, key()),
        (ObjectValue::JavaSerialized(vec![1].into()), key()),
        (key(), ObjectValue::JGroups("a view".into())),
    ] {
        let refused = block_on(map.put(k, v)).expect_err("unsupported key or value");
        assert_eq!(refused.code(), "RG1003", "{refused}");
    }
    assert!(map.is_empty());
    block_on(map.put(key(), ObjectValue::Int(1))).expect("applied");
    let typed: Map<String, u64> = open(&config, "B");
    assert_eq!(typed.entries().expect_err("entries of another type").code(), "RG1003");
}

#[test]
fn map_without_total_order_requires_opt_in() {
    let config = config(Kind::InProcess);
    let builder = || Map::<String, u64>::builder(Channel::builder(config.clone()));
    let refused = block_on(builder().open("map")).expect_err("no SEQUENCER");
    assert!(matches!(refused, MapError::NoTotalOrder));
    assert!(refused.hint().is_some_and(|h| h.contains("with_total_order")), "{refused}");
    let map = block_on(builder().unordered().open("map")).expect("joins");
    assert_eq!(block_on(map.put("k".into(), 1)).expect("applied"), None);
}

#[test]
fn closed_map_refuses_updates() {
    let maps = group(&total_order_config(Kind::InProcess), 2);
    let rx = watch(maps[0].changes());
    block_on(maps[0].clone().close()).expect("leaves");
    let refused = block_on(maps[0].put("k".into(), 1)).expect_err("the map is closed");
    assert!(matches!(refused, MapError::Call(_)), "{refused}");
    wait_until(|| maps[1].channel().view().members().len() == 1);
    assert_eq!(block_on(maps[1].put("k".into(), 1)).expect("applied"), None);
    drop(maps);
    assert!(rx.recv_timeout(TIMEOUT).is_err(), "the stream ends without events");
}

#[test]
fn two_maps_and_a_dispatcher_share_a_channel() {
    use rgroups::rpc::{CallOptions, Dispatcher};

    let config = total_order_config(Kind::Udp);
    let maps = group(&config, 2);
    let users = maps[0].named::<u32, String>("users");
    let events = watch(maps[1].named::<u32, String>("users").changes());
    let _server = Dispatcher::builder(maps[1].channel())
        .handle("double", |_, n: u32| async move { Ok(2 * n) })
        .build();
    block_on(maps[0].put("visits".into(), 1)).expect("applied");
    block_on(maps[0].named::<u32, u32>("ages").put(7, 30)).expect("applied");
    block_on(users.put(7, "ada".into())).expect("applied");
    let set = MapEvent::Set { key: 7, value: "ada".to_owned(), before: None };
    assert_eq!(events.recv_timeout(TIMEOUT), Ok(set), "only the events of this map");

    let (client, to) = (Dispatcher::builder(users.channel()).build(), maps[1].channel().address());
    assert_eq!(block_on(client.call(to, "double", 21_u32, CallOptions::default())), Ok(42_u32));

    block_on(maps[1].clear()).expect("applied");
    block_on(maps[1].named::<u32, u32>("ages").clear()).expect("applied");
    let joiner = open::<String, u64>(&config, "C");
    assert!(joiner.is_empty() && joiner.named::<u32, u32>("ages").is_empty());
    assert_eq!(joiner.named("users").entries().expect("decodes"), [(7_u32, "ada".to_owned())]);
}
