//! Locks and semaphores, over sockets and in process.

use crate::common;

use common::{Kind, Member, TIMEOUT, cluster_with, config};
use rgroups::{
    CoordinationError, CoordinationErrorKind as ErrorKind, LockLoss, LockStatus, block_on,
};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::thread;
use std::time::Duration;

/// Starts `n` voters.
fn voters(kind: Kind, n: usize) -> Vec<Member> {
    cluster_with(&config(kind), n, |_, builder| {
        builder.voters(n as u32).lease(Duration::from_secs(2))
    })
}

fn failure<T>(result: Result<T, CoordinationError>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind().clone())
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
    contend(&voters(Kind::Udp, 3), 100);
}

#[test]
fn lock_is_exclusive_over_tcp() {
    contend(&voters(Kind::Tcp, 3), 100);
}

#[test]
fn lock_of_killed_holder_can_be_reacquired() {
    let members = voters(Kind::Tcp, 3);
    let first = block_on(members[0].ch.lock("l").lock()).expect("acquired");
    let before = first.token();
    members[0].ch.kill();
    let next = block_on(members[2].ch.lock("l").lock()).expect("acquired");
    assert!(next.token() > before);
    assert_eq!(block_on(first.lost()), LockLoss::Closed);
}

#[test]
fn semaphore_enforces_its_permit_count() {
    let members = voters(Kind::InProcess, 2);
    let of = |i: usize, permits| members[i].ch.semaphore("s", permits);
    block_on(async {
        let _one = of(0, 2).acquire().await.expect("acquired");
        let two = of(1, 2).acquire().await.expect("acquired");
        let three = of(0, 2).try_acquire(Duration::ZERO).await;
        assert_eq!(failure(three), Some(ErrorKind::Held));
        let other = of(0, 3).acquire().await;
        assert_eq!(failure(other), Some(ErrorKind::PermitMismatch { permits: 2 }));
        assert_eq!(two.unlock().await, Ok(()));
        assert!(of(0, 2).acquire().await.is_ok());
    });
}

#[test]
fn lock_fails_after_close() {
    let members = voters(Kind::InProcess, 1);
    let lock = members[0].ch.lock("l");
    let guard = block_on(lock.lock()).expect("acquired");
    block_on(members[0].ch.clone().close()).expect("leaves");
    assert_eq!(guard.loss(), Some(LockLoss::Closed));
    assert!(rgroups::LockGuard::is_lost(&guard));
    assert_eq!(failure(block_on(lock.lock())), Some(ErrorKind::Closed));
    assert_eq!(failure(block_on(lock.status(TIMEOUT))), Some(ErrorKind::Closed));
}

fn lock_status_reports_the_holder(kind: Kind) {
    let members = voters(kind, 3);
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
            assert!(holder.held_for < TIMEOUT, "{holder:?}");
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
