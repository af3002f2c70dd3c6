//! The workloads that the disturbances consist of.

use super::victim::{Cell, SMALL_TOPIC, WINDOW};
use anyhow::{Result, anyhow};
use bytes::Bytes;
use rgroups::rpc::{CallOptions, Method};
use rgroups::topic::{Overflow, Subscription};
use rgroups::{Address, Channel, ChannelBuilder, Message};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

const FETCH: Method<(), Bytes> = Method::new("fetch");
/// Ten handlers of 100 ms each give this method a capacity of 100 calls per second.
const POOLED: Method<(), ()> = Method::new("pooled").limit(10);
/// The calls per second that [`POOLED`] must complete when it is overloaded.
const MIN_GOODPUT: usize = 70;

const STUCK_TOPICS: usize = 50;
const WATCHES: usize = 10_000;

/// One member's part in a [disturbance](super::Disturbance). It runs until the member stops.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Load {
    ReadSmall,
    ReadSteady,
    PublishSteady,
    ReadBulk,
    PublishBulk,
    PublishLarge,
    MulticastRaw,
    FetchFrom(Address),
    SubscribeWithoutReading,
    PublishToStuck,
    SubscribeToIdleTopics,
    ReadBurst,
    PublishBurst,
    Watch,
    ChangeWatched,
}

/// Counts the completed operations of a disturbance, which shows that it took place.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress(Arc<AtomicU64>);

impl Progress {
    fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Adds the methods that the workloads call.
pub(super) fn serve(builder: ChannelBuilder) -> ChannelBuilder {
    let builder = builder.serve(FETCH, |_, ()| async { Ok(payload(1_000_000)) });
    builder.serve(POOLED, |_, ()| async {
        sleep(Duration::from_millis(100)).await;
        Ok(())
    })
}

impl Load {
    /// Creates the workload's subscriptions and spawns its tasks. A task fails if it cannot continue.
    pub(super) async fn start(
        self,
        channel: Channel,
        progress: Progress,
        tasks: &mut JoinSet<Result<()>>,
    ) -> Result<()> {
        let subscribe = |name: &str| channel.topic::<Bytes>(name).subscribe();
        match self {
            Self::ReadSmall => {
                tasks.spawn(read(subscribe(SMALL_TOPIC).await));
            }
            Self::ReadSteady => {
                tasks.spawn(read(subscribe("steady").await));
            }
            Self::PublishSteady => {
                let period = Duration::from_millis(10);
                tasks.spawn(publish_every(period, channel, "steady".into(), Progress::default()));
            }
            Self::ReadBulk => {
                tasks.spawn(read(subscribe("bulk").await));
            }
            Self::PublishBulk => {
                tasks.spawn(publish(channel, "bulk", varied_sizes(), progress));
            }
            Self::PublishLarge => {
                tasks.spawn(publish(channel, "bulk", std::iter::repeat(50_000_000), progress));
            }
            Self::MulticastRaw => {
                tasks.spawn(multicast(channel, progress));
            }
            Self::FetchFrom(server) => {
                for _ in 0..30 {
                    tasks.spawn(fetch(channel.clone(), server, progress.clone()));
                }
            }
            Self::SubscribeWithoutReading => {
                let mut subscriptions = Vec::new();
                for n in 0..STUCK_TOPICS {
                    subscriptions.push(subscribe(&format!("stuck/{n}")).await);
                }
                tasks.spawn(keep(subscriptions));
            }
            Self::PublishToStuck => {
                let period = Duration::from_millis(250);
                for n in 0..STUCK_TOPICS {
                    let topic = format!("stuck/{n}");
                    tasks.spawn(publish_every(period, channel.clone(), topic, progress.clone()));
                }
            }
            Self::SubscribeToIdleTopics => {
                // One round trip for each would take longer than the whole row.
                for n in 0..100_000 {
                    let subscribing = subscribe(&format!("idle/{n}"));
                    tasks.spawn(async { read(subscribing.await).await });
                    progress.advance();
                }
            }
            Self::ReadBurst => {
                for _ in 0..10_000 {
                    tasks.spawn(read(
                        subscribe("burst").await.with_overflow(Overflow::DropOldest(256)),
                    ));
                }
            }
            Self::PublishBurst => {
                tasks.spawn(publish(channel, "burst", std::iter::repeat_n(8, 2_000), progress));
            }
            Self::Watch => {
                let rooms = channel.map::<String, u32>("rooms");
                let revision = rooms.list().await?.revision;
                for n in 0..WATCHES {
                    let room = rooms.clone().with_prefix(&format!("{n}/"));
                    let mut changes = room.changes_after(revision)?;
                    tasks.spawn(async move {
                        while changes.next().await.is_some() {}
                        Ok(())
                    });
                }
            }
            Self::ChangeWatched => {
                tasks.spawn(change_watched(channel, progress));
            }
        }
        Ok(())
    }
}

fn payload(size: usize) -> Bytes {
    vec![0; size].into()
}

/// Returns an endless, reproducible sequence of message sizes with a mean of 10 kB.
fn varied_sizes() -> impl Iterator<Item = usize> {
    let mut random = fastrand::Rng::with_seed(1);
    std::iter::repeat_with(move || random.usize(0..20_000))
}

async fn read(mut subscription: Subscription<Bytes>) -> Result<()> {
    while subscription.next().await.is_some() {}
    Ok(())
}

async fn keep(_subscriptions: Vec<Subscription<Bytes>>) -> Result<()> {
    std::future::pending().await
}

async fn publish(
    channel: Channel,
    topic: &str,
    sizes: impl Iterator<Item = usize>,
    progress: Progress,
) -> Result<()> {
    let topic = channel.topic(topic);
    for size in sizes {
        topic.publish(&payload(size)).await?;
        progress.advance();
    }
    Ok(())
}

async fn publish_every(
    period: Duration,
    channel: Channel,
    topic: String,
    progress: Progress,
) -> Result<()> {
    let topic = channel.topic(&topic);
    let mut ticks = interval(period);
    for size in varied_sizes() {
        ticks.tick().await;
        topic.publish(&payload(size)).await?;
        progress.advance();
    }
    Ok(())
}

async fn multicast(channel: Channel, progress: Progress) -> Result<()> {
    for size in varied_sizes() {
        channel.send(Message::multicast(payload(size))).await?;
        progress.advance();
    }
    Ok(())
}

async fn fetch(channel: Channel, server: Address, progress: Progress) -> Result<()> {
    loop {
        let options = CallOptions::default().with_timeout(Duration::from_secs(40));
        match channel.call_with(server, FETCH, &(), options).await {
            Ok(_) => progress.advance(),
            // The server may refuse these calls, because they are the overload.
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn change_watched(channel: Channel, progress: Progress) -> Result<()> {
    let rooms = channel.map::<String, u32>("rooms");
    let mut ticks = interval(Duration::from_secs(3));
    for round in 0..u32::MAX {
        ticks.tick().await;
        let entries: Vec<_> = (0..WATCHES).map(|n| (format!("{n}/user"), round)).collect();
        match rooms.put_all(entries).await {
            Ok(()) => progress.advance(),
            Err(error) if error.may_have_applied() => progress.advance(),
            // The victims report an unavailable store.
            Err(_) => {}
        }
    }
    Ok(())
}

/// Calls a method of `server` at 125 % of its capacity. Each second is one attempt of the returned
/// cell, which fails if too few calls succeeded in it.
pub(super) async fn overload(channel: Channel, server: Address, progress: Progress) -> Cell {
    let start = Instant::now();
    let mut ticks = interval(Duration::from_millis(8));
    let mut calls = JoinSet::new();
    while ticks.tick().await < start + WINDOW {
        let channel = channel.clone();
        let progress = progress.clone();
        calls.spawn(async move {
            let options = CallOptions::default().with_timeout(Duration::from_secs(1));
            channel.call_with(server, POOLED, &(), options).await.ok()?;
            progress.advance();
            Some(start.elapsed().as_secs())
        });
    }
    let successes = calls.join_all().await;
    let mut cell = Cell::default();
    for second in 0..WINDOW.as_secs() {
        let served = successes.iter().filter(|at| **at == Some(second)).count();
        let result = if served >= MIN_GOODPUT {
            Ok(())
        } else {
            Err(anyhow!("{served} calls succeeded in second {second}, of a capacity of 100"))
        };
        cell.merge(Cell::of(result));
    }
    cell
}
