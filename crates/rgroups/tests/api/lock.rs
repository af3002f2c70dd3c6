//! Locks and semaphores, over sockets and in process.
//!
//! `config(kind)` returns an isolated configuration for one transport, `join` and `cluster` start
//! members with it, and a `Member` is a channel (`ch`) with its events. The *lock server* is the
//! member that grants locks. A holder is `inherited` if an earlier server made the grant, and
//! `known_for` is how long the current server has known of it.

use crate::common;

use common::{Kind, Member, TIMEOUT, cluster, config};
use rgroups::{Diagnose, LockError, LockLoss, LockStatus, block_on};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::thread;
use std::time::Duration;

/// Returns a test configuration with LOCK.
fn lock_config(kind: Kind) -> rgroups::Config {
    config(kind).on_top("LOCK").expect("valid position")
}

/// Has each member acquire the lock `times` times. Checks mutual exclusion and that fencing tokens
/// increase.
fn contend(members: &[Member], times: usize) {
    let (inside, last) = (AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        for m in members {
            let (inside, last) = (&inside, &last);
            scope.spawn(move || {
                let lock = m.ch.lock("l");
                for _ in 0..times {
                    let guard = block_on(lock.lock()).expect("acquired");
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "mutual exclusion");
                    assert!(last.swap(guard.token(), Ordering::SeqCst) < guard.token());
                    inside.fetch_sub(1, Ordering::SeqCst);
                    block_on(guard.unlock()).expect("released");
                }
            });
        }
    });
}

#[test]
fn lock_is_exclusive_over_udp() {
    contend(&cluster(&lock_config(Kind::Udp), 3), 100);
}

#[test]
fn lock_is_exclusive_over_tcp() {
    contend(&cluster(&lock_config(Kind::Tcp), 3), 100);
}

#[test]
fn dropping_a_guard_or_acquire_releases_the_lock() {
    let members = cluster(&lock_config(Kind::InProcess), 2);
    let (a, b) = (members[0].ch.lock("l"), members[1].ch.lock("l"));
    block_on(async {
        let guard = a.lock().await.expect("acquired");
        assert_eq!(b.try_lock(Duration::ZERO).await.err(), Some(LockError::Taken));
        let short = Duration::from_millis(50);
        assert_eq!(b.try_lock(short).await.err(), Some(LockError::Timeout));
        // Cancel a pending acquire.
        {
            let mut cancelled = pin!(b.lock());
            let waits = poll_fn(|cx| Poll::Ready(cancelled.as_mut().poll(cx).is_pending())).await;
            assert!(waits);
        }
        drop(guard);
        let guard = b.lock().await.expect("acquired");
        assert_eq!(guard.unlock().await, Ok(()));
    });
}

#[test]
fn lock_of_killed_holder_can_be_reacquired() {
    let members = cluster(&lock_config(Kind::Tcp), 3);
    let first = block_on(members[0].ch.lock("l").lock()).expect("acquired");
    let before = first.token();
    members[0].ch.kill();
    let next = block_on(members[2].ch.lock("l").lock()).expect("acquired");
    assert!(next.token() > before);
    assert_eq!(block_on(first.lost()), LockLoss::Closed);
}

#[test]
fn semaphore_enforces_its_permit_count() {
    let members = cluster(&lock_config(Kind::InProcess), 2);
    let of = |i: usize, permits| members[i].ch.semaphore("s", permits);
    block_on(async {
        let _one = of(0, 2).acquire().await.expect("acquired");
        let two = of(1, 2).acquire().await.expect("acquired");
        let three = of(0, 2).try_acquire(Duration::ZERO).await;
        assert_eq!(three.err(), Some(LockError::Taken));
        let other = of(0, 3).acquire().await;
        assert_eq!(other.err(), Some(LockError::PermitMismatch { permits: 2 }));
        assert_eq!(two.unlock().await, Ok(()));
        assert!(of(0, 2).acquire().await.is_ok());
    });
}

#[test]
fn lock_fails_without_protocol_or_after_close() {
    let members = cluster(&config(Kind::InProcess), 1);
    let e = block_on(members[0].ch.lock("l").lock()).expect_err("there is no LOCK");
    assert_eq!((e.clone(), e.code()), (LockError::NotInStack, "RG0911"));
    assert!(e.hint().is_some_and(|h| h.contains("on_top")));
    let ch = members[0].ch.clone();
    let lock = ch.lock("l");
    assert_eq!(block_on(lock.status(TIMEOUT)).err(), Some(LockError::NotInStack));
    block_on(ch.close()).expect("leaves");
    assert_eq!(block_on(lock.lock()).err(), Some(LockError::Closed));
    assert_eq!(block_on(lock.status(TIMEOUT)).err(), Some(LockError::Closed));
}

fn lock_status_reports_the_holder(kind: Kind) {
    let members = cluster(&lock_config(kind), 3);
    let of = |i: usize| members[i].ch.lock("l");
    block_on(async {
        let free = of(2).status(TIMEOUT).await;
        assert_eq!(free, Ok(LockStatus::default()));
        let guard = of(1).lock().await.expect("acquired");
        let third = of(2);
        let mut waits = pin!(third.lock());
        assert!(poll_fn(|cx| Poll::Ready(waits.as_mut().poll(cx).is_pending())).await);
        for i in [2, 0, 1] {
            let status = of(i).status(TIMEOUT).await.expect("the status is returned");
            assert_eq!((status.held, status.holders.len()), (1, 1), "{status:?}");
            // Member 2 queries after its own acquire request, so it must see that waiter.
            assert!(i != 2 || status.waiting == 1, "{status:?}");
            let holder = status.holders[0];
            assert_eq!((holder.member, holder.token), (members[1].ch.address(), guard.token()));
            assert!(!holder.inherited && holder.known_for < TIMEOUT, "{holder:?}");
        }
    });
}

#[test]
fn lock_status_reports_the_holder_over_udp() {
    lock_status_reports_the_holder(Kind::Udp);
}

#[test]
fn lock_status_reports_the_holder_over_tcp() {
    lock_status_reports_the_holder(Kind::Tcp);
}
