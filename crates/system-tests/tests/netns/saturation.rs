//! The store on slow links that all members fill. Simulated TCP has no congestion control, so only
//! the kernel's can show these delays.

use crate::group::{GROUP_FORMATION_TIMEOUT, NAMES};
use bytes::Bytes;
use rgroups::codec::Raw;
use rgroups::security::ClusterKey;
use rgroups::topic::Item;
use rgroups::{Channel, Config};
use rgroups_test_support::Topology;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

crate::tests![
    store_is_undisturbed_while_all_members_fill_slow_links,
    store_is_undisturbed_while_all_members_fill_very_slow_links,
];

const MESSAGE_BYTES: usize = 50_000;
const DURATION: Duration = Duration::from_secs(40);

fn store_is_undisturbed_while_all_members_fill_slow_links() {
    fill_links(5, Duration::from_secs(1));
}

fn store_is_undisturbed_while_all_members_fill_very_slow_links() {
    fill_links(2, Duration::from_millis(2_500));
}

/// Lets all members begin to publish at the same moment, on links of `megabits` per second.
fn fill_links(megabits: u32, max_median_write: Duration) {
    let bytes_per_second = f64::from(megabits) * 125_000.0;
    for transport in ["tcp", "udp"] {
        let topology = Topology::create();
        let key = ClusterKey::generate().expect("a key");
        let members: Vec<(Runtime, Channel)> = (1..=NAMES.len())
            .map(|host| topology.on_host(host, || join(transport, host, &key)))
            .collect();
        let mut tasks = JoinSet::new();
        for (runtime, channel) in &members {
            // A lock is granted only once the store is ready.
            let lock = channel.lock(channel.name());
            drop(runtime.block_on(lock.try_lock(GROUP_FORMATION_TIMEOUT)).expect("a lock"));
        }
        (1..=NAMES.len())
            .for_each(|host| topology.throttle_with_long_queues(host, &format!("{megabits}mbit")));
        for (runtime, channel) in &members {
            tasks.spawn_on(use_store_beside_flood(channel.clone()), runtime.handle());
        }
        let mut writes = Vec::new();
        let mut received = 0;
        for outcome in members[0].0.block_on(tasks.join_all()) {
            writes.extend(outcome.writes);
            received += outcome.bytes_from_others;
        }
        writes.sort_unstable();
        let median = writes[writes.len() / 2];
        let capacity = bytes_per_second * DURATION.as_secs_f64() * NAMES.len() as f64;
        let utilization = received as f64 / capacity;
        println!("{transport}: median write {median:?}, utilization {utilization:.2}");
        assert!(median < max_median_write, "{transport}: {writes:?}");
        assert!(utilization > 0.6, "{transport}: the flood did not fill the links");
    }
}

/// Joins on the current thread's host. The hosts 1 to 3 are the voters.
fn join(transport: &str, host: usize, key: &ClusterKey) -> (Runtime, Channel) {
    let mut builder = Channel::builder(Config::udp()).cluster_key(key.clone());
    if transport == "tcp" {
        builder = builder.seeds((1..=NAMES.len()).map(|host| format!("10.77.0.{host}:7800")));
    }
    builder = if host <= 3 { builder.voters(3) } else { builder.store_client() };
    let builder = builder.name(NAMES[host - 1]).bind_addr([10, 77, 0, host as u8].into());
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let channel = runtime.block_on(builder.join("saturation")).expect("a group to join");
    (runtime, channel)
}

struct Outcome {
    /// The durations of the writes to the store.
    writes: Vec<Duration>,
    bytes_from_others: usize,
}

/// Panics if a write fails, the member's lock is lost, or the store changes its leader or is not ready.
async fn use_store_beside_flood(channel: Channel) -> Outcome {
    let topic = channel.topic::<Bytes>("flood").with_codec::<Raw>();
    let mut subscription = topic.subscribe().await;
    let lock = channel.lock(channel.name());
    let guard = lock.try_lock(GROUP_FORMATION_TIMEOUT).await.expect("a lock");
    let leader = || channel.store_status().and_then(|status| status.leader);
    let first_leader = leader();
    let mut outcome = Outcome { writes: Vec::new(), bytes_from_others: 0 };
    let publish = async {
        let payload = Bytes::from(vec![0; MESSAGE_BYTES]);
        loop {
            topic.publish(&payload).await.expect("the channel is open");
        }
    };
    let receive = async {
        while let Some(item) = subscription.next().await {
            if matches!(item, Item::Message(message) if message.source != channel.address()) {
                outcome.bytes_from_others += MESSAGE_BYTES;
            }
        }
    };
    let write = async {
        loop {
            let began = Instant::now();
            channel.counter("writes").increment().await.expect("the write succeeds");
            outcome.writes.push(began.elapsed());
            assert_eq!(guard.loss(), None, "{} has lost its lock", channel.name());
            assert_eq!(leader(), first_leader, "at {}", channel.name());
            sleep(Duration::from_millis(200)).await;
        }
    };
    let watch_status = async {
        let mut statuses = channel.store_statuses().expect("the member uses the store");
        while let Some(status) = statuses.next().await {
            assert!(status.is_ready, "{} is not ready: {status}", channel.name());
        }
    };
    let _ = timeout(DURATION, async { tokio::join!(publish, receive, write, watch_status) }).await;
    outcome
}
