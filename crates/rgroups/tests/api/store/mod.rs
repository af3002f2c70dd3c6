//! The store: founding, the management of voters, faults, recovery, data directories and maps.

mod congestion;
mod corruption;
mod directories;
mod faults;
mod founding;
mod founding_crashes;
mod health;
mod lineage;
mod listings;
mod lost_counters;
mod many_objects;
mod maps;
mod recovery;
mod scaling;
mod shared_directories;
mod slowness;
mod transactions;
mod upgrades;
mod voters;
mod watches;

use crate::simulated::{has_voters, is_leader, join, ms, until};
use rgroups::testing::{Host, TestNet};
use rgroups::{Availability, Channel, ChannelBuilder, StoreRole, StoreStatus};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// Adds settings to a builder.
type Settings = fn(ChannelBuilder) -> ChannelBuilder;

/// Makes the member a replica without a data directory.
fn volatile(builder: ChannelBuilder) -> ChannelBuilder {
    builder.voters(3)
}

/// Makes the member a replica with a data directory.
fn durable(builder: ChannelBuilder) -> ChannelBuilder {
    builder.voters(3).data_dir("store")
}

/// A member and its host. It dereferences to the member's channel.
struct Node {
    host: Host,
    channel: Channel,
}

impl std::ops::Deref for Node {
    type Target = Channel;

    fn deref(&self) -> &Channel {
        &self.channel
    }
}

impl Node {
    /// Starts a member on a new host.
    async fn start(
        net: &TestNet,
        name: &str,
        settings: impl FnOnce(ChannelBuilder) -> ChannelBuilder,
    ) -> Self {
        let host = net.host(name);
        Self { channel: join(settings(host.builder())).await, host }
    }

    /// Starts a member that holds no copy.
    async fn client(net: &TestNet) -> Self {
        Self::start(net, "client", ChannelBuilder::store_client).await
    }

    /// Starts another member on this host, whose previous member has stopped.
    async fn restart(&mut self, settings: impl FnOnce(ChannelBuilder) -> ChannelBuilder) {
        self.channel = join(settings(self.host.builder())).await;
    }

    async fn leave(&self) {
        self.channel.clone().close().await.expect("leaves");
    }
}

/// Starts the replicas A, B, C and so on, and waits for three voters. Returns the leader, then the
/// other voters, and then the standbys.
async fn replicas<const N: usize>(
    net: &TestNet,
    settings: impl Fn(ChannelBuilder) -> ChannelBuilder,
) -> [Node; N] {
    let mut nodes = Vec::new();
    for name in ('A'..='Z').take(N) {
        nodes.push(Node::start(net, &name.to_string(), &settings).await);
    }
    until(|| nodes.iter().all(|node| has_voters(node, 3))).await;
    nodes.sort_by_key(|node| (!is_leader(node), role(node) != StoreRole::Voter));
    nodes.try_into().ok().expect("one node per name")
}

#[track_caller]
fn status(channel: &Channel) -> StoreStatus {
    channel.store_status().expect("the member uses the store")
}

fn role(channel: &Channel) -> StoreRole {
    status(channel).role
}

fn has_no_quorum(channel: &Channel) -> bool {
    status(channel).availability == Availability::NoQuorum
}

/// Returns the names of the voters, sorted.
fn voter_names(channel: &Channel) -> Vec<String> {
    let mut names = Vec::from_iter(status(channel).voters.into_iter().map(|voter| voter.name));
    names.sort_unstable();
    names
}

/// Returns whether the voters are exactly these members, and all are reachable.
fn voters_are(channel: &Channel, voters: &[&Node]) -> bool {
    let names = voter_names(channel);
    has_voters(channel, voters.len())
        && voters.iter().all(|voter| names.iter().any(|name| name == voter.name()))
}

async fn write(channel: &Channel, key: u32, value: u32) {
    channel.map("m").put(key, value).await.expect("the write succeeds");
}

async fn read(channel: &Channel, key: u32) -> Option<u32> {
    channel.map("m").get(&key).await.expect("the read succeeds")
}

/// Acquires and releases a lock, and returns the fencing token.
async fn token(channel: &Channel) -> u64 {
    channel.lock("l").lock().await.expect("acquired").token()
}

/// A task that increments a counter of its own at one member, and checks the member's readiness.
struct Load {
    stop: tokio::sync::oneshot::Sender<()>,
    task: JoinHandle<Duration>,
}

impl Load {
    fn start(channel: &Channel) -> Self {
        let (stop, mut stopped) = tokio::sync::oneshot::channel();
        let channel = channel.clone();
        let task = tokio::spawn(async move {
            let (name, mut longest) = (channel.name(), Duration::ZERO);
            let mut statuses = channel.store_statuses().expect("the member uses the store");
            let readiness = async {
                while let Some(status) = statuses.next().await {
                    assert!(status.is_ready, "{name} is not ready: {status}");
                }
            };
            let writes = async {
                let counter = channel.counter(&channel.address().to_string());
                for expected in 1.. {
                    let began = Instant::now();
                    assert_eq!(counter.increment().await, Ok(expected), "at {name}");
                    longest = longest.max(began.elapsed());
                    if stopped.try_recv().is_ok() {
                        break;
                    }
                    sleep(ms(100)).await;
                }
            };
            tokio::select! {
                biased;
                () = readiness => panic!("{name} has closed"),
                () = writes => {}
            }
            longest
        });
        Self { stop, task }
    }

    /// Returns the duration of the slowest write. Panics if a write has failed, or if the member
    /// has ever not been ready.
    async fn finish(self) -> Duration {
        let _ = self.stop.send(());
        self.task.await.expect("the load runs undisturbed")
    }
}
