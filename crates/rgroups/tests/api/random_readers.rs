//! Members whose one task runs a slow reader and an unrelated publisher.
//!
//! See `docs/internals/testing.md`. `RGROUPS_SEEDS` sets the number of seeds (default 8),
//! and `RGROUPS_SEED` the first one (default 1).

use crate::random_network::Network;
use crate::simulated::{join, ms, secs, size, until};
use futures_util::FutureExt;
use futures_util::future::join_all;
use rgroups::testing::TestNet;
use rgroups::topic::{Subscription, Topic};
use rgroups::{Address, Channel};
use rgroups_core::Rng;
use rgroups_test_support::SeedRange;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// `max_credits` of MFC, in bytes.
const CREDITS: usize = 100_000;
/// The messages of each publisher. They exceed the credit and the reply reserve together.
const MESSAGES: usize = 250;
/// The size of their padding, in bytes.
const SIZE: usize = 8_000;
/// How long a cycle must last before it is logged.
const CONFIRM_AFTER: Duration = secs(3);

/// A number and padding.
type Value = (usize, String);

/// What all tasks of a run have in common. A cycle needs the same situation at several members.
#[derive(Clone, Copy, Debug)]
struct Plan {
    /// The probability that a publisher pauses after a message.
    pause_probability: f64,
    polls_publisher_first: bool,
    /// Whether a publisher starts while its reader pauses. The task is then indistinguishable from a
    /// handler that replies (docs/internals/flow-control.md).
    starts_in_pause: bool,
}

/// Publishes all messages, and returns the longest time for which one has waited.
async fn publish(topic: Topic<Value>, plan: Plan, mut rng: Rng) -> Duration {
    let patience = if rng.chance(0.25) { secs(5) } else { secs(3_600) };
    let mut longest_wait = Duration::ZERO;
    sleep(if plan.starts_in_pause { secs(1) } else { ms(1) }).await;
    for number in usize::from(plan.starts_in_pause)..MESSAGES {
        let began = Instant::now();
        let value = (number, "x".repeat(SIZE));
        loop {
            if let Ok(result) = timeout(patience, topic.publish(&value)).await {
                result.expect("a slow reader causes no error");
                break;
            }
        }
        longest_wait = longest_wait.max(began.elapsed());
        if rng.chance(plan.pause_probability) {
            sleep(rng.duration(ms(1), ms(40))).await;
        }
    }
    longest_wait
}

/// Reads all messages of `publishers` members, with short and long pauses.
async fn read(mut subscription: Subscription<Value>, publishers: usize, mut rng: Rng) {
    let mut next = BTreeMap::<Address, usize>::new();
    let mut long_pause_probability = 0.9;
    while next.values().filter(|number| **number == MESSAGES).count() < publishers {
        let item = subscription.next().await.expect("open");
        let message = item.into_message().expect("no gap");
        let expected = next.entry(message.source).or_default();
        // A publish that was cancelled and repeated may arrive twice.
        assert!(message.value.0 <= *expected, "message {expected} is missing");
        *expected = (*expected).max(message.value.0 + 1);
        if rng.chance(long_pause_probability) {
            sleep(rng.duration(secs(4), secs(40))).await;
        } else if rng.chance(0.3) {
            sleep(rng.duration(ms(1), ms(30))).await;
        }
        long_pause_probability = 0.01;
    }
}

/// Spawns the task of a member, which returns the longest wait of its publisher.
fn spawn_task(
    channel: &Channel,
    subscription: Subscription<Value>,
    plan: Plan,
    rng: &mut Rng,
) -> tokio::task::JoinHandle<Duration> {
    let topic = channel.topic::<Value>("t").with_echo(false);
    let reading = read(subscription, size(channel) - 1, Rng::new(rng.next_u64()));
    let publishing = publish(topic, plan, Rng::new(rng.next_u64()));
    let mut first = reading.map(|()| Duration::ZERO).boxed();
    let mut second = publishing.boxed();
    if plan.polls_publisher_first {
        std::mem::swap(&mut first, &mut second);
    }
    tokio::spawn(async move {
        tokio::select! {
            biased;
            wait = &mut first => wait.max(second.await),
            wait = &mut second => wait.max(first.await),
        }
    })
}

/// Returns the longest wait of any publisher.
async fn run(net: TestNet, seed: u64) -> Duration {
    let mut rng = Rng::new(seed);
    let network = Network::of(seed);
    network.prepare(&net);
    net.set_latency(ms(3), ms(1));
    let config = network.preset_for_store();
    let config = config.set("MFC", "max_credits", &CREDITS.to_string()).expect("valid");
    let config = config.set("UFC", "max_credits", &CREDITS.to_string()).expect("valid");
    // The reserve begins to fill only once this queue is full.
    let config = config.set("MFC", "max_blocked", &CREDITS.to_string()).expect("valid");
    let count = rng.between(2, 3) as usize;
    let mut members = Vec::new();
    for host in &net.hosts(["A", "B", "C"])[..count] {
        members.push(join(network.declare_topics(host.builder_with(config.clone()))).await);
    }
    until(|| members.iter().all(|member| size(member) == count)).await;

    let plan = Plan {
        pause_probability: [0.0, 0.1, 1.0, 1.0][rng.below(4) as usize],
        polls_publisher_first: rng.chance(0.7),
        starts_in_pause: rng.chance(0.4),
    };
    println!("{count} members, {plan:?}");
    let subscriptions = join_all(members.iter().map(|member| member.topic("t").subscribe())).await;
    if plan.starts_in_pause {
        for member in &members {
            let first = (0, String::new());
            member.topic::<Value>("t").with_echo(false).publish(&first).await.expect("published");
        }
    }
    let readers = members.iter().zip(subscriptions);
    let tasks = join_all(readers.map(|(member, items)| spawn_task(member, items, plan, &mut rng)));
    let waits = timeout(secs(3_600), tasks).await.expect("all messages arrive");
    net.check_at_rest().await;
    waits.into_iter().map(Result::unwrap).max().expect("a member")
}

#[test]
fn slow_reader_beside_a_publisher_causes_no_error() {
    let seeds = SeedRange::from_env(1, 8);
    let total = seeds.total();
    let mut long_waits = 0;
    for seed in seeds {
        println!("seed {seed}");
        if TestNet::run(seed, async |net| run(net, seed).await) > CONFIRM_AFTER {
            long_waits += 1;
        }
    }
    assert!(long_waits >= total / 2, "a publisher waited long with only {long_waits} seeds");
}
