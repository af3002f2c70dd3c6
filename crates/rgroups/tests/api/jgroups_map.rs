//! The JGroups-compatible map, in process and over sockets, across joins, crashes and merges.
//!
//! An update is a totally ordered multicast that every member applies to its replica. A merge keeps
//! the replica of one partition, and the other members are told which entries they lost.

use crate::common;

use common::{Kind, TIMEOUT, config};
use rgroups::jgroups::{Changes, LostEntry, MapError, MapEvent, ReplicatedMap};
use rgroups::rpc::Method;
use rgroups::{Channel, ChannelBuilder, Config, Diagnose, Event, Message, ObjectValue, block_on};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

fn total_order_config(kind: Kind) -> Config {
    config(kind).with_total_order().expect("valid position")
}

const DOUBLE: Method<u32, u32> = Method::new("double");

fn open(config: &Config, name: &str) -> ReplicatedMap {
    open_with(Channel::builder(config.clone()).name(name))
}

fn open_with(builder: ChannelBuilder) -> ReplicatedMap {
    let channel = builder.serve(DOUBLE, |_, n| async move { Ok(2 * n) });
    block_on(ReplicatedMap::builder(channel).timeout(TIMEOUT).open("map")).expect("joins")
}

/// Opens the map on `n` members, and waits until each has installed the full view.
fn group(config: &Config, n: usize) -> Vec<ReplicatedMap> {
    let maps: Vec<ReplicatedMap> =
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
fn watch(mut changes: Changes) -> mpsc::Receiver<MapEvent> {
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
fn assert_replicas_equal(maps: &[ReplicatedMap]) -> Vec<(ObjectValue, ObjectValue)> {
    let first = maps[0].entries();
    for m in maps {
        assert_eq!(m.entries(), first);
    }
    first
}

#[test]
fn update_is_on_all_replicas_when_it_returns() {
    let maps = group(&total_order_config(Kind::InProcess), 3);
    let key = || ObjectValue::from("k");
    assert_eq!(block_on(maps[0].put(key(), 1)).expect("applied"), None);
    for m in &maps {
        assert_eq!(m.get(key()), Some(1.into()));
    }
    assert_eq!(block_on(maps[1].put(key(), 2)).expect("applied"), Some(1.into()));
    assert_eq!(block_on(maps[2].put_if_absent(key(), 3)).expect("applied"), Some(2.into()));
    assert!(!block_on(maps[2].replace_if(key(), 1, 3)).expect("applied"));
    assert!(block_on(maps[2].replace_if(key(), 2, 3)).expect("applied"));
    assert_eq!(block_on(maps[0].replace("new", 3)).expect("applied"), None);
    assert!(!block_on(maps[1].remove_if(key(), 2)).expect("applied"));
    assert!(block_on(maps[1].remove_if(key(), 3)).expect("applied"));
    block_on(maps[1].put_all([("a", 1), ("b", 2)])).expect("applied");
    assert_eq!(block_on(maps[2].remove("a")).expect("applied"), Some(1.into()));
    assert_eq!(assert_replicas_equal(&maps), [("b".into(), 2.into())]);
    block_on(maps[0].clear()).expect("applied");
    assert!(maps.iter().all(ReplicatedMap::is_empty));
}

fn update_concurrently(kind: Kind) {
    const TIMES: i32 = 60;
    let maps = group(&total_order_config(kind), 3);
    thread::scope(|scope| {
        for m in &maps {
            scope.spawn(move || {
                for _ in 0..TIMES {
                    // Increment a shared counter with a compare-and-swap loop.
                    loop {
                        let current = block_on(m.put_if_absent("sum", 0)).expect("applied");
                        let ObjectValue::Int(current) = current.unwrap_or(0.into()) else {
                            panic!("the sum is not an integer")
                        };
                        if block_on(m.replace_if("sum", current, current + 1)).expect("applied") {
                            break;
                        }
                    }
                }
            });
        }
    });
    assert_eq!(assert_replicas_equal(&maps), [("sum".into(), (3 * TIMES).into())]);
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
                    block_on(m.put(format!("{i} {}", n % 50).as_str(), n)).expect("applied");
                    block_on(m.put("same", n)).expect("applied");
                    n += 1;
                }
            });
        }
        thread::sleep(Duration::from_millis(50));
        let joined: ReplicatedMap = open(&config, "C");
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
    block_on(maps[0].put("k", 1)).expect("applied");
    maps[0].channel().kill();
    wait_until(|| maps[1..].iter().all(|m| m.channel().view().members().len() == 2));
    assert_eq!(block_on(maps[2].put("k", 2)).expect("applied"), Some(1.into()));
    assert_eq!(assert_replicas_equal(&maps[1..]), [("k".into(), 2.into())]);
}

#[test]
fn map_changes_are_emitted_in_order() {
    let maps = group(&total_order_config(Kind::InProcess), 2);
    let rx = watch(maps[1].changes());
    block_on(maps[0].put("k", 1)).expect("applied");
    block_on(maps[0].put("k", 1)).expect("applied");
    block_on(maps[1].put("k", 2)).expect("applied");
    block_on(maps[0].remove("k")).expect("applied");
    let key = || ObjectValue::from("k");
    for expected in [
        MapEvent::Set { key: key(), value: 1.into(), before: None },
        MapEvent::Set { key: key(), value: 2.into(), before: Some(1.into()) },
        MapEvent::Removed { key: key(), before: 2.into() },
    ] {
        assert_eq!(rx.recv_timeout(TIMEOUT).expect("an event"), expected);
    }
}

fn addresses(maps: &[ReplicatedMap]) -> Vec<SocketAddr> {
    let physical = block_on(maps[0].channel().inspect()).expect("open").physical;
    let of = |m: &ReplicatedMap| {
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
        block_on(maps[0].put(key, 1)).expect("applied");
    }
    let at = addresses(&maps);
    maps[..2].iter().for_each(|m| m.channel().admin().block([at[2]]));
    maps[2].channel().admin().block([at[0], at[1]]);
    wait_until(|| maps[2].channel().view().members().len() == 1);
    wait_until(|| maps[0].channel().view().members().len() == 2);
    let (majority, minority) = (watch(maps[0].changes()), watch(maps[2].changes()));
    block_on(maps[0].put("other", 2)).expect("applied");
    block_on(maps[1].remove("mine")).expect("applied");
    block_on(maps[2].put("other", 3)).expect("applied");
    block_on(maps[2].put("alone", 3)).expect("applied");
    maps.iter().for_each(|m| m.channel().admin().heal());

    let merged = |rx: &mpsc::Receiver<MapEvent>| loop {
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
    lost.sort_by_key(|entry| format!("{:?}", entry.key));
    let one = |key: &str, ours, theirs| LostEntry { key: key.into(), ours, theirs };
    let expected = [
        one("alone", Some(3.into()), None),
        one("mine", Some(1.into()), None),
        one("other", Some(3.into()), Some(2.into())),
    ];
    assert_eq!(lost, expected);
    wait_until(|| maps[2].entries() == maps[0].entries());
    block_on(maps[2].put("together", 4)).expect("applied");
    assert_eq!(assert_replicas_equal(&maps).len(), 3);
}

#[test]
fn jgroups_values_keep_their_types() {
    let config = total_order_config(Kind::InProcess);
    let maps: Vec<ReplicatedMap> = ["A", "B"].iter().map(|n| open(&config, n)).collect();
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
    let joined: ReplicatedMap = open(&config, "C");
    for v in &values {
        assert_eq!(joined.get(v.clone()).as_ref(), Some(v));
    }
    assert_eq!(joined.len(), values.len());
}

#[test]
fn unsupported_keys_and_values_are_refused() {
    let config = total_order_config(Kind::InProcess);
    let map: ReplicatedMap = open(&config, "A");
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
}

#[test]
fn map_without_total_order_requires_opt_in() {
    let config = config(Kind::InProcess);
    let builder = || ReplicatedMap::builder(Channel::builder(config.clone()));
    let refused = block_on(builder().open("map")).expect_err("no SEQUENCER");
    assert!(matches!(refused, MapError::NoTotalOrder));
    assert!(refused.hint().is_some_and(|h| h.contains("with_total_order")), "{refused}");
    let map = block_on(builder().unordered().open("map")).expect("joins");
    assert_eq!(block_on(map.put("k", 1)).expect("applied"), None);
}

#[test]
fn closed_map_refuses_updates() {
    let maps = group(&total_order_config(Kind::InProcess), 2);
    let rx = watch(maps[0].changes());
    block_on(maps[0].clone().close()).expect("leaves");
    let refused = block_on(maps[0].put("k", 1)).expect_err("the map is closed");
    assert!(matches!(refused, MapError::Call(_)), "{refused}");
    wait_until(|| maps[1].channel().view().members().len() == 1);
    assert_eq!(block_on(maps[1].put("k", 1)).expect("applied"), None);
    drop(maps);
    assert!(rx.recv_timeout(TIMEOUT).is_err(), "the stream ends without events");
}

#[test]
fn jgroups_map_shares_its_channel_with_rpcs_and_typed_maps() {
    let config = total_order_config(Kind::Udp);
    let open = |name| open_with(Channel::builder(config.clone()).name(name).voters(1));
    let maps = [open("A"), open("B")];
    let typed = |map: &ReplicatedMap, name: &str| map.channel().map::<u32, u32>(name);
    let events = watch(maps[1].changes());
    block_on(typed(&maps[0], "ages").put(7, 30)).expect("applied");
    block_on(typed(&maps[0], "sizes").put(7, 42)).expect("applied");
    block_on(maps[0].put("visits", 1)).expect("applied");
    let set = MapEvent::Set { key: "visits".into(), value: 1.into(), before: None };
    assert_eq!(events.recv_timeout(TIMEOUT), Ok(set), "only the events of this map");

    let to = maps[1].channel().address();
    assert_eq!(block_on(maps[0].channel().call(to, DOUBLE, &21)), Ok(42));

    block_on(maps[1].clear()).expect("applied");
    block_on(typed(&maps[1], "ages").clear()).expect("applied");
    let joiner = open("C");
    assert!(joiner.is_empty());
    let entries = |name| block_on(typed(&joiner, name).replica()).expect("loads").entries();
    assert_eq!(entries("ages"), Ok(vec![]));
    assert_eq!(entries("sizes"), Ok(vec![(7, 42)]));
}

#[test]
fn connected_map_receives_raw_messages() {
    let config = total_order_config(Kind::InProcess);
    let sender = open(&config, "A");
    let builder = ReplicatedMap::builder(Channel::builder(config));
    let (map, mut events) = block_on(builder.connect("map")).expect("joins");
    block_on(sender.channel().send(Message::multicast("hello"))).expect("sent");
    block_on(sender.put("k", 1)).expect("applied");
    assert_eq!(map.get("k"), Some(1.into()));
    loop {
        if let Event::Message(message) = block_on(events.next()).expect("an event") {
            break assert_eq!(message.text(), Some("hello"));
        }
    }
}
