//! Helpers for tests that run on a [`TestNet`], in virtual time.
//!
//! `RGROUPS_SEED` selects the seed of the network (default 1).

use rgroups::testing::{Host, TestNet};
use rgroups::{
    Availability, Channel, ChannelBuilder, CoordinationError, CoordinationErrorKind, MapEvent,
};
use rgroups_test_support::number_or;
use std::cell::Cell;
use std::fmt::Debug;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The default lease of locks and leaderships.
pub(crate) const LEASE: Duration = secs(5);

pub(crate) const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub(crate) const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

thread_local! {
    static BROADCASTS: Cell<bool> = const { Cell::new(false) };
}

/// Like [`simulate`], once with direct topics and once with broadcast ones. The latter applies to the members
/// that are started by [`join`], or from [`with_carrier`].
pub(crate) fn simulate_topics(test: impl AsyncFn(TestNet)) {
    println!("topics: direct");
    simulate(&test);
    simulate_broadcast_topics(&test);
}

/// Like [`simulate_topics`], without the run with direct topics.
pub(crate) fn simulate_broadcast_topics(test: impl AsyncFnOnce(TestNet)) {
    println!("topics: broadcast");
    BROADCASTS.set(true);
    simulate(test);
    BROADCASTS.set(false);
}

/// Returns whether [`simulate_topics`] is in its run with broadcast topics.
pub(crate) fn broadcasts() -> bool {
    BROADCASTS.get()
}

pub(crate) fn with_carrier(builder: ChannelBuilder) -> ChannelBuilder {
    if broadcasts() { builder.broadcast("") } else { builder }
}

/// Awaits the futures concurrently.
pub(crate) async fn each<F: Future, const N: usize>(futures: [F; N]) -> [F::Output; N] {
    let mut outputs = futures_util::future::join_all(futures).await.into_iter();
    std::array::from_fn(|_| outputs.next().expect("one output per future"))
}

/// Runs `test` on a new network. Panics if it has not finished after 15 virtual minutes.
pub(crate) fn simulate(test: impl AsyncFnOnce(TestNet)) {
    let limited = async |net| timeout(secs(900), test(net)).await;
    TestNet::run(number_or("RGROUPS_SEED", 1), limited).expect("the test finishes");
}

/// Waits until `condition` holds. Panics after 3 minutes.
#[track_caller]
pub(crate) fn until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let polling = async {
            while !condition() {
                sleep(ms(10)).await;
            }
        };
        assert!(timeout(secs(180), polling).await.is_ok(), "timed out waiting at {caller}");
    }
}

/// Like [`TestNet::check_at_rest`], for a run in which members have crashed.
///
/// UNICAST3 retransmits to a crashed member for 60 s, and UDP then keeps the path to it for up to
/// 20 s. Together they exceed the minute that the check waits.
pub(crate) async fn check_at_rest_after_crashes(net: &TestNet) {
    sleep(secs(25)).await;
    net.check_at_rest().await;
}

pub(crate) fn size(channel: &Channel) -> usize {
    channel.view().members().len()
}

pub(crate) fn is_available(channel: &Channel) -> bool {
    channel.store_status().is_some_and(|status| status.availability == Availability::Available)
}

/// Returns whether the store is available with `n` voters, all of which this member reaches.
pub(crate) fn has_voters(channel: &Channel, n: usize) -> bool {
    channel.store_status().is_some_and(|status| {
        status.availability == Availability::Available
            && status.leader.is_some()
            && status.voters.len() == n
            && status.voters.iter().all(|voter| voter.is_reachable)
    })
}

/// Makes the member a replica of a store that keeps three voters, and that two replicas can found.
pub(crate) fn voter(builder: ChannelBuilder) -> ChannelBuilder {
    builder.voters(3).founders(2)
}

pub(crate) async fn join(builder: ChannelBuilder) -> Channel {
    with_carrier(builder).join("test").await.expect("joins")
}

/// Starts the members A, B, C and so on, each on its own host, and waits for the full view.
pub(crate) async fn start<const N: usize>(
    net: &TestNet,
    customize: impl Fn(ChannelBuilder) -> ChannelBuilder,
) -> ([Host; N], [Channel; N]) {
    let hosts: [Host; N] = std::array::from_fn(|i| net.host(["A", "B", "C", "D", "E"][i]));
    let mut channels = Vec::new();
    for host in &hosts {
        channels.push(join(customize(host.builder())).await);
    }
    let has_all_voters = |c: &Channel| {
        c.store_status().is_none_or(|status| has_voters(c, N.min(status.target_voters as usize)))
    };
    until(|| channels.iter().all(|c| size(c) == N && has_all_voters(c))).await;
    (hosts, channels.try_into().expect("one channel per host"))
}

/// Like [`start`], but the first host and channel are those of the store's leader.
pub(crate) async fn start_leader_first<const N: usize>(
    net: &TestNet,
    customize: impl Fn(ChannelBuilder) -> ChannelBuilder,
) -> ([Host; N], [Channel; N]) {
    let (mut hosts, mut channels) = start::<N>(net, customize).await;
    let leader = channels.iter().position(is_leader).expect("the store has a leader");
    hosts.swap(0, leader);
    channels.swap(0, leader);
    (hosts, channels)
}

/// Returns whether the member is the store's leader.
pub(crate) fn is_leader(channel: &Channel) -> bool {
    channel.store_status().is_some_and(|status| status.leader == Some(channel.address()))
}

/// Returns the key, the previous value and the new value of an event that must be a change.
#[track_caller]
pub(crate) fn change<K: Debug, V: Debug>(
    event: Option<MapEvent<K, V>>,
) -> (K, Option<V>, Option<V>) {
    match event {
        Some(MapEvent::Set { key, value, before, .. }) => (key, before, Some(value)),
        Some(MapEvent::Removed { key, before, .. }) => (key, Some(before), None),
        other => panic!("expected a change, got {other:?}"),
    }
}

/// Returns the cause of an operation that must have failed.
#[track_caller]
pub(crate) fn failure<T: Debug>(result: Result<T, CoordinationError>) -> CoordinationErrorKind {
    result.expect_err("the operation fails").kind().clone()
}

/// Starts `future` and runs it for 100 ms, in which it must not complete.
pub(crate) async fn begin<F: Future>(future: F) -> std::pin::Pin<Box<F>> {
    let mut future = Box::pin(future);
    assert!(timeout(ms(100), &mut future).await.is_err(), "the operation completed early");
    future
}
