//! Replaces the members of a map one at a time, from Java to Rust and back, while all of them write.

use crate::maps::{java_entries, java_map, rust_entries, rust_map};
use crate::peer::{Peer, TIMEOUT};
use crate::test_group::TestGroup;
use rgroups::block_on;
use rgroups::jgroups::{MapError, ReplicatedMap};
use std::collections::VecDeque;
use std::sync::mpsc::{self, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// A member that puts distinct keys with blocking updates.
enum Writer {
    Java(Peer),
    Rust { map: ReplicatedMap, stop: mpsc::Sender<()>, thread: JoinHandle<Vec<String>> },
}

/// A member that has stopped writing.
enum Replica {
    Java(Peer),
    Rust(ReplicatedMap),
}

impl Writer {
    fn start(world: &TestGroup, name: &'static str) -> Self {
        if name.starts_with('J') {
            let java = java_map(world, name);
            java.request("startWriting");
            java.expect_line("^acknowledged");
            return Self::Java(java);
        }
        let map = rust_map(world, name);
        let (stop, stopped) = mpsc::channel();
        let writer = map.clone();
        let thread = thread::spawn(move || {
            let mut acknowledged = Vec::new();
            for i in (0..u64::MAX).take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)) {
                let key = format!("{name}-{i}");
                match block_on(writer.put(key.as_str(), 0)) {
                    Ok(_) => acknowledged.push(key),
                    // A joining Java member does not answer the updates that its state covers.
                    Err(MapError::Unconfirmed { missing })
                        if missing.iter().all(|(m, _)| !m.is_rgroups()) => {}
                    Err(why) => panic!("{key}: {why}"),
                }
            }
            acknowledged
        });
        Self::Rust { map, stop, thread }
    }

    /// Stops writing, and appends the keys whose `put` has succeeded.
    fn stop(self, acknowledged: &mut Vec<String>) -> Replica {
        match self {
            Self::Java(java) => {
                java.request("stopWriting");
                for line in java.lines() {
                    match line.strip_prefix("acknowledged ") {
                        Some(key) => acknowledged.push(key.to_owned()),
                        None => println!("{line}"),
                    }
                }
                Replica::Java(java)
            }
            Self::Rust { map, stop, thread } => {
                drop(stop);
                let keys = thread.join().expect("the writer ends");
                assert!(!keys.is_empty(), "no update of a Rust member was acknowledged");
                acknowledged.extend(keys);
                Replica::Rust(map)
            }
        }
    }
}

impl Replica {
    fn check_and_leave(self, acknowledged: &[String]) {
        let entries = match &self {
            Self::Java(java) => java_entries(java),
            Self::Rust(map) => rust_entries(map),
        };
        let is_lost =
            |key: &&String| entries.binary_search(&format!("entry string:{key} = int:0")).is_err();
        let lost: Vec<_> = acknowledged.iter().filter(is_lost).collect();
        assert!(lost.is_empty(), "lost {lost:?} of {} entries", acknowledged.len());
        println!("{} entries, {} acknowledged so far", entries.len(), acknowledged.len());
        match self {
            Self::Java(java) => drop(java.request("leave")),
            Self::Rust(map) => block_on(map.close()).expect("leaves"),
        }
    }
}

/// The oldest member leaves each time, so the coordinator, sequencer and state provider all change.
fn replace_all_members(world: &TestGroup) {
    let mut acknowledged = Vec::new();
    let mut writers = VecDeque::new();
    for name in ["J1", "J2", "J3", "R1", "R2", "R3", "J4", "J5", "J6"] {
        if writers.len() == 3
            && let Some(oldest) = writers.pop_front()
        {
            Writer::stop(oldest, &mut acknowledged).check_and_leave(&acknowledged);
        }
        writers.push_back(Writer::start(world, name));
        thread::sleep(Duration::from_millis(300));
    }
    let replicas: Vec<_> = writers.into_iter().map(|w| w.stop(&mut acknowledged)).collect();
    for replica in replicas {
        replica.check_and_leave(&acknowledged);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn replacing_members_loses_no_acknowledged_entry() {
    for transport in ["udp", "tcp"] {
        replace_all_members(&TestGroup::new(transport));
    }
}

#[test]
#[ignore = "needs JGroups"]
fn replacing_sequencers_loses_no_acknowledged_entry() {
    for transport in ["udp", "tcp"] {
        replace_all_members(&TestGroup::new(transport).with_total_order());
    }
}

#[test]
#[ignore = "needs JGroups"]
fn member_that_joins_between_the_fragments_of_an_update_gets_it() {
    for world in [TestGroup::new("udp"), TestGroup::new("tcp").with_total_order()] {
        let java = java_map(&world, "J");
        java.request("beginLargePut");
        // Let the Java member deliver the first fragment, so that the join comes after it.
        thread::sleep(Duration::from_millis(500));
        let rust = rust_map(&world, "R");
        java.request("finishLargePut");
        let end = Instant::now() + TIMEOUT;
        while rust.get("large").is_none() {
            assert!(
                Instant::now() < end,
                "the entry is lost on {}; the Java member has {} entries",
                world.stack,
                java_entries(&java).len()
            );
            thread::sleep(Duration::from_millis(20));
        }
    }
}
