//! Tests of STORE with several members. The simulator tests it under randomized faults.

mod group;
mod hostile;
mod parts;
mod vectors;

use self::group::{LEASE, Members, acquire, put};
use super::*;
use crate::{Command, ServiceRequest};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn lock_is_exclusive_and_granted_in_request_order() {
    let mut g = Members::three_voters();
    let requests = [2, 0, 1].map(|i| (i, g.call(i, acquire(true), None)));
    let mut last = 0;
    for (position, (i, hold)) in requests.into_iter().enumerate() {
        let token = g.token(hold).unwrap();
        assert!(token > last);
        last = token;
        assert!(requests[position + 1..].iter().all(|(_, op)| g.token(*op).is_none()));
        let release = g.call(i, Release { hold }, None);
        assert_eq!(g.result::<Release>(release), Some(Ok(())));
    }
}

#[test]
fn timed_out_acquire_is_not_granted_later() {
    let mut g = Members::three_voters();
    let hold = g.call(0, acquire(true), None);
    let late = g.call(1, acquire(true), Some(SECOND));
    g.run(SECOND * 2);
    assert_eq!(g.result::<Acquire>(late), Some(Err(Failure::NotGranted)));
    g.call(0, Release { hold }, None);
    let next = g.call(2, acquire(false), None);
    assert!(g.token(next).is_some());
}

#[test]
fn cancelled_waiter_is_skipped() {
    let mut g = Members::three_voters();
    let [hold, cancelled, next] = [0, 1, 2].map(|i| g.call(i, acquire(true), None));
    g.submit(1, Command::Cancel(cancelled));
    assert_eq!(g.result::<Acquire>(cancelled), Some(Err(Failure::Withdrawn)));
    g.call(0, Release { hold }, None);
    assert!(g.token(next).is_some());
}

#[test]
fn grant_from_another_view_is_ignored() {
    let mut g = Members::three_voters();
    let [_, waiting] = [1, 2].map(|i| g.call(i, acquire(true), None));
    let grant = ToClient::Grant { id: 1, token: Some(9), progress: Default::default() };
    let grant = Payload::from(grant).encode();
    g.install(&[&[1, 2, 0]]);
    g.inject(g.id(0), g.id(2), grant.clone());
    assert_eq!(g.result::<Acquire>(waiting), None);
    g.inject(g.id(1), g.id(2), grant);
    assert_eq!(g.token(waiting), Some(9), "the same grant counts if the leader sends it");
}

#[test]
fn lock_of_crashed_holder_passes_to_next_waiter() {
    let mut g = Members::three_voters();
    let [hold, next] = [0, 1].map(|i| g.call(i, acquire(true), None));
    g.install(&[&[1, 2]]);
    g.run(LEASE);
    assert_eq!(g.result::<Acquire>(next), None, "the lease may still be valid");
    g.run(SECOND);
    assert!(g.token(next).unwrap() > g.token(hold).unwrap());
}

#[test]
fn smaller_partition_loses_its_locks_in_a_merge() {
    let mut g = Members::three_voters();
    let hold = g.call(2, acquire(true), None);
    g.install(&[&[0, 1]]);
    g.install(&[&[2]]);
    g.install(&[&[0, 1], &[2]]);
    assert!(g.notices[2].contains(&StoreNotice::LockLost { hold, why: LockLoss::Revoked }));
}

#[test]
fn paused_holder_loses_lock_when_its_lease_expires() {
    let mut g = Members::three_voters();
    let hold = g.call(2, acquire(true), None);
    g.stacks[2].now += LEASE;
    let release = g.call(2, Release { hold }, None);
    assert!(g.notices[2].contains(&StoreNotice::LockLost { hold, why: LockLoss::Expired }));
    assert_eq!(g.result::<Release>(release), Some(Err(Failure::NotHeld)));
}

#[test]
fn higher_token_wins_after_a_split_brain() {
    let mut g = Members::new(&[Partitions::AllowSplitBrain; 3]);
    g.install(&[&[0, 1]]);
    g.install(&[&[2]]);
    let hold = g.call(0, acquire(true), None);
    g.call(0, put("k", "larger side"), None);
    g.run(SECOND);
    let later = g.call(2, acquire(true), None);
    g.call(2, put("k", "smaller side"), None);
    assert!(g.token(later).unwrap() > g.token(hold).unwrap());
    g.install(&[&[0, 1], &[2]]);
    let has_lost = |n: &StoreNotice| matches!(n, StoreNotice::LockLost { .. });
    assert!(g.notices[0].iter().any(has_lost) && !g.notices[2].iter().any(has_lost));
    let told = [0, 2].map(|i| g.notices[i].contains(&StoreNotice::StateLost));
    assert_eq!(told, [false, true]);
}

#[test]
fn grant_is_withheld_while_the_session_is_being_reopened() {
    let mut g = Members::new(&[Partitions::AllowSplitBrain, Partitions::NonVoter]);
    g.lose_if(|payload| matches!(payload, Payload::Renewed { .. }));
    let op = g.call(1, acquire(true), None);
    g.lose_if(|payload| matches!(payload, Payload::ToClient(ToClient::Welcome(_))));
    g.install(&[&[0, 1]]);
    g.run(SECOND);
    assert_eq!(g.result::<Acquire>(op), None, "the pending Hello does not claim the lock");
    g.lose_if(|_| false);
    g.run(SECOND);
    assert!(g.token(op).is_some());
}

#[test]
fn voter_that_lags_beyond_the_retained_log_gets_a_snapshot() {
    let mut g = Members::three_voters();
    g.submit(2, Watch::Map("m".into()).detached());
    g.install(&[&[0, 1]]);
    let value = |i| bytes::Bytes::from(alloc::vec![i; 900_000]);
    for (i, key) in (0..10).zip(["a", "b"].into_iter().cycle()) {
        g.call(0, put(key, value(i)), None);
    }
    g.install(&[&[0, 1], &[2]]);
    let last = g.notices[2].iter().rev().find_map(|notice| match notice {
        StoreNotice::Map(_, MapUpdate::Reset(entries)) => Some(entries),
        _ => None,
    });
    assert!(last.unwrap().iter().map(|(_, record)| record.value.clone()).eq([8, 9].map(value)));
}

#[test]
fn highest_ballot_causes_no_endless_exchange() {
    let mut g = Members::three_voters();
    g.inject(g.id(0), g.id(1), Payload::from(ToReplica::Prepare(1, u64::MAX)).encode());
    g.install(&[&[0, 1]]);
    g.install(&[&[0, 2]]);
    let op = g.call(0, put("k", "v"), None);
    assert!(matches!(g.result::<Execute>(op), Some(Ok(_))));
}
