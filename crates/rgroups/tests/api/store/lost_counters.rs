//! Counters that a restored or recovered store lacks.

use super::*;
use crate::simulated::{failure, simulate};
use rgroups::CoordinationErrorKind::StateLost;

/// Returns the only voter of a restored store, which has the counter "saved" and lacks "lost". The
/// member itself has used neither, and has read the store from its directory.
async fn restored(net: &TestNet) -> Node {
    let settings = |builder| durable(builder).voters(1);
    let mut a = Node::start(net, "A", settings).await;
    a.counter("saved").set(7).await.expect("the counter is set");
    let mut backup = Vec::new();
    a.backup_store(&mut backup).await.expect("the backup succeeds");
    a.counter("lost").set(7).await.expect("the counter is set");
    a.restore_store(&mut &backup[..], true).await.expect("the restore succeeds");
    a.host.crash();
    a.restart(settings).await;
    a
}

#[test]
fn counter_that_the_backup_lacks_is_refused_until_it_is_set() {
    simulate(async |net| {
        let a = restored(&net).await;
        let lost = a.counter("lost");
        assert_eq!(failure(lost.get().await), StateLost);
        assert_eq!(failure(lost.increment().await), StateLost);
        assert_eq!(failure(lost.compare_and_swap(0, 1).await), StateLost);
        lost.set(100).await.unwrap();
        assert_eq!(lost.increment().await, Ok(101));
    });
}

#[test]
fn create_never_changes_an_existing_counter() {
    simulate(async |net| {
        let a = restored(&net).await;
        let new = a.counter("new").initially(10);
        for expected in [11, 12] {
            new.create().await.unwrap();
            assert_eq!(new.increment().await, Ok(expected));
        }
        a.counter("saved").create().await.unwrap();
        assert_eq!(failure(a.counter("saved").increment().await), StateLost);
    });
}

#[test]
fn deleted_counter_starts_again() {
    simulate(async |net| {
        let a = restored(&net).await;
        for counter in [a.counter("saved"), a.counter("lost")] {
            counter.delete().await.unwrap();
            assert_eq!(counter.increment().await, Ok(1));
        }
    });
}

#[test]
fn operator_allows_new_counters() {
    simulate(async |net| {
        let a = restored(&net).await;
        a.allow_new_counters().await.unwrap();
        assert_eq!(a.counter("new").increment().await, Ok(1));
        assert_eq!(failure(a.counter("saved").increment().await), StateLost);
    });
}

#[test]
fn counter_that_a_recovered_copy_lacks_is_refused() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, durable).await;
        net.partition([&c.host], [&a.host, &b.host]);
        a.counter("lost").increment().await.unwrap();
        a.host.crash();
        b.host.crash();
        until(|| has_no_quorum(&c)).await;
        c.recover_store(false).await.unwrap();
        assert_eq!(failure(c.counter("lost").increment().await), StateLost);
    });
}
