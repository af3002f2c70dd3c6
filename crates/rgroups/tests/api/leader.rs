//! Leader election through the public API.
//!
//! `config(kind)` returns an isolated configuration for one transport, `join` and `cluster` start
//! members with it, and a `Member` is a channel (`ch`) with its events. The *leader* is the
//! coordinator of the view. With the PRIMARY protocol, only the *primary* partition, which has a
//! quorum, has a leader. `lease` is the time for which a member trusts its view to be primary
//! without contact to enough other members.

use crate::common;

use common::{Kind, Member, TIMEOUT, cluster, config, join};
use rgroups::{Leader, Leaders, block_on};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Waits for the next leader change. Panics on timeout.
fn next(leaders: &mut Leaders) -> Option<Leader> {
    let end = Instant::now() + TIMEOUT * 2;
    loop {
        // `next` is cancel safe: dropping the future loses no change.
        let polled = pin!(leaders.next()).poll(&mut Context::from_waker(Waker::noop()));
        match polled {
            Poll::Ready(leader) => return leader,
            Poll::Pending => assert!(Instant::now() < end, "no change"),
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn leadership_passes_to_the_next_oldest_member() {
    let mut members = cluster(&config(Kind::Tcp), 3);
    let of = |m: &Member| m.ch.leader();
    let (a, b) = (members[0].ch.address(), members[1].ch.address());
    let mut leaders: Vec<Leaders> = members.iter().map(of).collect();
    let first: Vec<Option<Leader>> = leaders.iter_mut().map(next).collect();
    let other = Some(Leader::Other(a));
    assert_eq!(first, [Some(Leader::Me), other, other]);

    // C leaving does not change the leader, so the next item is the next leader.
    let last = members.pop().expect("three");
    block_on(last.ch.close()).expect("leaves");
    assert_eq!(next(&mut leaders[2]), None, "closed");
    assert_eq!(leaders[2].latest(), Leader::None);
    let first = members.remove(0);
    block_on(first.ch.close()).expect("leaves");
    assert_eq!(next(&mut leaders[1]), Some(Leader::Me));
    assert_eq!(leaders[1].latest(), Leader::Me);
    assert_eq!(members[0].ch.view().coordinator(), b);
}

#[test]
fn only_the_primary_partition_has_a_leader() {
    let config = config(Kind::Tcp)
        .insert_above("GMS", "PRIMARY")
        .and_then(|c| c.set("PRIMARY", "quorum", "2"))
        .and_then(|c| c.set("PRIMARY", "lease", "1s"))
        .and_then(|c| c.set("FD_ALL3", "interval", "500ms"))
        .and_then(|c| c.set("FD_ALL3", "timeout", "4s"))
        .and_then(|c| c.set("MERGE3", "min_interval", "1s"))
        .and_then(|c| c.set("MERGE3", "max_interval", "2s"))
        .expect("valid");
    let first = join(&config, "A");
    let mut alone = first.ch.leader();
    assert_eq!((next(&mut alone), alone.latest()), (Some(Leader::None), Leader::None));
    let all: Vec<Member> =
        std::iter::once(first).chain(["B", "C"].map(|n| join(&config, n))).collect();
    let address = |i: usize| all[i].ch.address();
    let await_leader = |i: usize, wanted: Leader| {
        let mut leaders = all[i].ch.leader();
        while next(&mut leaders) != Some(wanted) {}
        assert_eq!(leaders.latest(), wanted);
    };
    await_leader(0, Leader::Me);
    await_leader(2, Leader::Other(address(0)));

    // Isolate the leader. It must step down before another member takes over.
    let physical = block_on(all[0].ch.inspect()).expect("open").physical;
    let at = |i: usize| {
        let found = physical.iter().find(|(a, _)| *a == address(i));
        found.expect("known").1
    };
    all[0].ch.admin().block([at(1), at(2)]);
    all[1].ch.admin().block([at(0)]);
    all[2].ch.admin().block([at(0)]);
    let mut leaders_at_b = all[1].ch.leader();
    let end = Instant::now() + TIMEOUT * 2;
    while !leaders_at_b.latest().is_me() {
        assert!(Instant::now() < end, "B did not become leader: {:?}", leaders_at_b.latest());
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(all[0].ch.leader().latest(), Leader::None);
    while next(&mut leaders_at_b) != Some(Leader::Me) {}
    await_leader(2, Leader::Other(address(1)));

    all.iter().for_each(|m| m.ch.admin().heal());
    let merged = all[0].ch.leader();
    while merged.latest() == Leader::None {
        assert!(Instant::now() < end + TIMEOUT * 2, "the partitions merge");
        std::thread::sleep(Duration::from_millis(1));
    }
}
