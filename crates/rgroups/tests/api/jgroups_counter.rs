//! The JGroups-compatible counter (COUNTER), over sockets and in process.

use crate::common;

use common::{Kind, Member, cluster, config};
use rgroups::jgroups::{Counter, CounterError};
use rgroups::{Config, Diagnose, block_on};
use std::thread;
use std::time::Duration;

/// Returns a test configuration with COUNTER.
fn counter_config(kind: Kind) -> Config {
    config(kind).on_top("COUNTER").expect("valid position")
}

fn increment_concurrently(members: &[Member], times: i64) {
    thread::scope(|scope| {
        for m in members {
            scope.spawn(move || {
                let c = Counter::new(&m.ch, "sum");
                for _ in 0..times {
                    block_on(c.increment()).expect("applied");
                }
            });
        }
    });
    for m in members {
        assert_eq!(block_on(Counter::new(&m.ch, "sum").get()), Ok(times * members.len() as i64));
    }
}

#[test]
fn concurrent_increments_add_up_over_udp() {
    increment_concurrently(&cluster(&counter_config(Kind::Udp), 3), 200);
}

#[test]
fn concurrent_increments_add_up_over_tcp() {
    increment_concurrently(&cluster(&counter_config(Kind::Tcp), 3), 200);
}

#[test]
fn counter_value_survives_a_killed_coordinator() {
    let members = cluster(&counter_config(Kind::InProcess), 3);
    for m in &members {
        block_on(Counter::new(&m.ch, "sum").add(5)).expect("applied");
    }
    members[0].ch.kill();
    let c = Counter::new(&members[2].ch, "sum").with_timeout(Duration::from_secs(50));
    assert_eq!(block_on(c.increment()), Ok(16));
}

#[test]
fn a_counter_can_be_set_swapped_and_deleted() {
    let members = cluster(&counter_config(Kind::InProcess), 2);
    let c = Counter::new(&members[1].ch, "c").initially(7);
    block_on(async {
        assert_eq!(c.get().await, Ok(7));
        assert_eq!(c.set(3).await, Ok(()));
        assert_eq!(c.compare_and_swap(4, 9).await, Ok(3));
        assert_eq!(c.compare_and_swap(3, 9).await, Ok(3));
        assert_eq!(c.add(-1).await, Ok(8));
        assert_eq!(c.delete().await, Ok(()));
        assert_eq!(c.get().await, Ok(7));
    });
}

#[test]
fn counter_fails_without_protocol_or_after_close() {
    let members = cluster(&config(Kind::InProcess), 1);
    let e = block_on(Counter::new(&members[0].ch, "c").get()).expect_err("there is no COUNTER");
    assert_eq!((e.clone(), e.code()), (CounterError::NotInStack, "RG0901"));
    assert!(e.hint().is_some_and(|h| h.contains("on_top")));
    let ch = members[0].ch.clone();
    let c = Counter::new(&ch, "c");
    block_on(ch.close()).expect("leaves");
    assert_eq!(block_on(c.get()), Err(CounterError::Closed));
}

#[test]
fn member_beyond_the_configured_backups_continues_from_the_last_value() {
    crate::simulated::simulate(async |net| {
        let hosts = net.hosts(["a", "b", "c"]);
        let mut counters = Vec::new();
        for host in &hosts {
            let builder = host.builder_with(Config::udp().on_top("COUNTER").unwrap());
            let channel = crate::simulated::join(builder).await;
            counters.push(Counter::new(&channel, "n"));
        }
        counters[2].set(1_000).await.unwrap();
        net.partition(&hosts[..2], &hosts[2..]);
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(counters[2].increment().await, Ok(1_001));
    });
}
