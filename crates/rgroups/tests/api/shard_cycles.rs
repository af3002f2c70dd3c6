//! Handovers of shards whose handlers call shards that are being handed over too.

use crate::common::{self, Kind};
use crate::simulated::{LEASE, begin, join, ms, secs, simulate, until};
use futures_util::future::join_all;
use rgroups::rpc::{Method, RoutedOptions};
use rgroups::security::ClusterKey;
use rgroups::shards::{KeyCallError, Shard, ShardClient, Shards};
use rgroups::testing::TestNet;
use rgroups::{Channel, ChannelBuilder, Config};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const COUNT: u32 = 16;
const SETS: [Shards<u32>; 2] = [Shards::new("first", COUNT), Shards::new("second", COUNT)];
/// Counts the request, waits for this many milliseconds, and then calls along the path.
type Visit = Method<(u64, Vec<Hop>), ()>;
const VISIT: [Visit; 2] = [Method::new("visit first"), Method::new("visit second")];
/// A plain RPC that calls along the path.
const RELAY: Method<Vec<Hop>, ()> = Method::new("relay");
const CALL_TIMEOUT: Duration = secs(4);

/// One call by key.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Hop {
    set: usize,
    key: u32,
    millis: u64,
    via: Via,
}

/// How a handler makes a call.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Via {
    OwnTask,
    OtherTask,
    /// Through the coordinator.
    PlainRpc,
    /// From its own task, once its member drains.
    Drain,
}

const WAYS: [Via; 3] = [Via::OwnTask, Via::OtherTask, Via::PlainRpc];

/// Returns a call to the `n`th key of the shard `index`, whose handler takes 200 ms.
fn hop(set: usize, index: u32, n: usize, via: Via) -> Hop {
    let mut keys = (0..).filter(|key| SETS[set].shard_of(key).ok() == Some(index));
    Hop { set, key: keys.nth(n).expect("a key"), millis: 200, via }
}

#[derive(Clone)]
struct Clients([ShardClient<u32>; 2]);

impl Clients {
    fn new(channel: &Channel) -> Self {
        Self(SETS.map(|set| set.client(channel)))
    }

    async fn call(&self, path: &[Hop], timeout: Duration) -> Result<(), KeyCallError<String>> {
        let [Hop { set, key, millis, .. }, rest @ ..] = path else { return Ok(()) };
        let options = RoutedOptions::default().with_timeout(timeout);
        self.0[*set].call_with(key, VISIT[*set], &(*millis, rest.to_vec()), options).await
    }

    async fn forward(self, path: Vec<Hop>) -> Result<(), String> {
        self.call(&path, secs(10)).await.map_err(|error| error.to_string())
    }
}

struct State {
    visits: AtomicU64,
    clients: Clients,
}

async fn visit(state: &State, channel: &Channel, path: Vec<Hop>) -> Result<(), String> {
    let clients = state.clients.clone();
    match path.first().map(|hop| hop.via) {
        None => Ok(()),
        Some(Via::OwnTask) => clients.forward(path).await,
        Some(Via::OtherTask) => tokio::spawn(clients.forward(path)).await.expect("no panic"),
        Some(Via::PlainRpc) => {
            let result = channel.call(channel.view().coordinator(), RELAY, &path).await;
            result.map_err(|error| error.to_string())
        }
        Some(Via::Drain) => {
            channel.draining().await;
            clients.forward(path).await
        }
    }
}

#[derive(Clone, Default)]
struct Database(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    /// The number of requests that each saved shard has counted.
    saved: BTreeMap<(usize, u32), u64>,
    /// The member that has last loaded each shard.
    owners: BTreeMap<(usize, u32), String>,
    started: u64,
}

impl Database {
    fn lock(&self) -> MutexGuard<'_, Records> {
        self.0.lock().expect("not poisoned")
    }

    fn add_host(&self, set: usize, builder: ChannelBuilder) -> ChannelBuilder {
        let [loader, saver, recorder] = [(); 3].map(|()| self.clone());
        let load = move |shard: Shard| {
            loader.lock().owners.insert((set, shard.index()), shard.channel().name().to_owned());
            let visits = loader.lock().saved.get(&(set, shard.index())).copied().unwrap_or(0);
            async move { Ok(State { visits: visits.into(), clients: Clients::new(shard.channel()) }) }
        };
        let host = SETS[set].host(load, move |shard, state: Arc<State>| {
            saver.lock().saved.insert((set, shard.index()), state.visits.load(Relaxed));
            async { Ok(()) }
        });
        let host = host.serve(VISIT[set], move |state, caller, _, (millis, path)| {
            recorder.lock().started += 1;
            state.visits.fetch_add(1, Relaxed);
            async move {
                sleep(ms(millis)).await;
                visit(&state, caller.channel(), path).await
            }
        });
        host.add_to(builder)
    }

    #[track_caller]
    fn assert_all_saved(&self) {
        let records = self.lock();
        assert_eq!(records.saved.values().sum::<u64>(), records.started);
    }
}

/// Starts the coordinator, which relays calls and makes those of the test.
async fn start_caller(builder: ChannelBuilder) -> (Channel, Clients) {
    let builder = builder
        .serve(RELAY, async |caller, path| Clients::new(caller.channel()).forward(path).await);
    let channel = join(builder).await;
    let clients = Clients::new(&channel);
    (channel, clients)
}

struct Cluster {
    net: TestNet,
    config: Config,
    database: Database,
    clients: Clients,
}

fn with_key(builder: ChannelBuilder) -> ChannelBuilder {
    builder.cluster_key(ClusterKey::from_bytes([7; 32]))
}

impl Cluster {
    /// Starts a host of the given sets, and lets it take its shards.
    async fn start(&self, name: &str, sets: &[usize]) -> Channel {
        let mut builder = with_key(self.net.host(name).builder_with(self.config.clone()));
        for set in sets {
            builder = self.database.add_host(*set, builder);
        }
        let channel = join(builder.store_client()).await;
        sleep(secs(2)).await;
        channel
    }

    /// Shuts `leavers` down while the first handler of each path runs. Requires that nothing fails.
    async fn stop_during(&self, leavers: &[Channel], paths: impl Iterator<Item = Vec<Hop>>) {
        let calls = paths.map(async |path| self.clients.call(&path, CALL_TIMEOUT).await);
        let calls = begin(join_all(calls)).await;
        let shutdowns = join_all(leavers.iter().map(|leaver| leaver.shutdown(secs(20))));
        let (results, shutdowns) = tokio::join!(biased; calls, timeout(CALL_TIMEOUT, shutdowns));
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert!(shutdowns.expect("no save is delayed").iter().all(Result::is_ok));
    }
}

/// Runs `test` on TCP and on UDP, with a key and links of 10 Mbit/s.
fn on_both_transports(test: impl AsyncFn(Cluster)) {
    for config in [Config::tcp([]), Config::udp()] {
        simulate(async |net| {
            net.set_mtu(1_500);
            net.set_link_rate(Some(10_000_000));
            let builder = with_key(net.host("caller").builder_with(config.clone()));
            let (_caller, clients) = start_caller(builder.voters(1)).await;
            sleep(LEASE * 2).await;
            test(Cluster { net, config, database: Database::default(), clients }).await;
        });
    }
}

/// Returns a path for each shard that calls another key of the same shard.
fn loops(via: Via) -> impl Iterator<Item = Vec<Hop>> {
    (0..COUNT).map(move |index| vec![hop(0, index, 0, via), hop(0, index, 1, via)])
}

#[test]
fn call_from_another_task_or_through_a_plain_rpc_does_not_block_a_handover() {
    for via in [Via::OtherTask, Via::PlainRpc] {
        on_both_transports(async |cluster| {
            let (a, _b) = (cluster.start("A", &[0]).await, cluster.start("B", &[0]).await);
            cluster.stop_during(&[a], loops(via)).await;
        });
    }
}

#[test]
fn wait_for_a_key_whose_handler_calls_the_moving_shard_does_not_block_its_handover() {
    on_both_transports(async |cluster| {
        let _front = cluster.start("front", &[1]).await;
        let (a, _b) = (cluster.start("A", &[0]).await, cluster.start("B", &[0]).await);
        let paths = (0..COUNT).flat_map(|index| {
            let hop = |set, n, millis| Hop { millis, ..hop(set, index, n, Via::OwnTask) };
            // Both reach the moving shard at depth 1. The first then waits for the key of the second.
            [vec![hop(1, 0, 0), hop(0, 0, 600), hop(1, 1, 0)], vec![hop(1, 1, 500), hop(0, 1, 0)]]
        });
        cluster.stop_during(&[a], paths).await;
    });
}

#[test]
fn handler_that_calls_its_shard_during_the_drain_does_not_prevent_the_save() {
    on_both_transports(async |cluster| {
        let a = cluster.start("A", &[0]).await;
        let path = [hop(0, 0, 0, Via::OwnTask), hop(0, 0, 1, Via::Drain)];
        let call = begin(cluster.clients.call(&path, secs(60))).await;
        let (result, shutdown) = tokio::join!(biased; call, a.shutdown(secs(8)));
        cluster.database.assert_all_saved();
        assert!(result.unwrap_err().may_have_applied());
        assert_eq!(
            shutdown.unwrap_err().to_string(),
            "left the cluster, but 1 handlers of \"first\" were cancelled so that their shards could be saved"
        );
    });
}

#[test]
fn last_hosts_keep_their_idle_shards_for_the_running_handlers() {
    for (names, called_set) in
        [(&["A"][..], 0), (&["A"], 1), (&["A", "B", "C"], 0), (&["A", "B"], 1)]
    {
        for via in WAYS {
            println!("{names:?}, set {called_set}, {via:?}");
            on_both_transports(async |cluster| {
                let mut hosts = Vec::new();
                for name in names {
                    hosts.push(cluster.start(name, &[0, 1]).await);
                }
                // One shard is busy, so most hosts have no handler of their own.
                let paths = (1..COUNT).map(|index| {
                    let first = Hop { millis: 500, ..hop(0, 0, index as usize, via) };
                    vec![first, hop(called_set, index, 0, via)]
                });
                cluster.stop_during(&hosts, paths).await;
                cluster.database.assert_all_saved();
            });
        }
    }
}

/// Three hosts that are voters. A has left, so the leave of B ends the majority.
struct LastMajority {
    database: Database,
    hosts: Vec<Channel>,
    clients: Clients,
    /// A shard of C, which the test keeps busy.
    busy: u32,
    _caller: Channel,
}

impl LastMajority {
    async fn start(net: &TestNet, config: &Config) -> Self {
        let (database, mut hosts) = (Database::default(), Vec::new());
        let builder = |name| with_key(net.host(name).builder_with(config.clone()));
        let (_caller, clients) = start_caller(builder("caller").store_client()).await;
        for name in ["A", "B", "C"] {
            hosts.push(join(database.add_host(0, builder(name).voters(3).data_dir("d"))).await);
        }
        sleep(LEASE * 3).await;
        assert_eq!(hosts[0].shutdown(secs(20)).await, Ok(()));
        sleep(secs(2)).await;
        let owners = database.lock().owners.clone();
        let (&(_, busy), _) = owners.iter().find(|(_, owner)| *owner == "C").expect("a shard");
        Self { database, hosts, clients, busy, _caller }
    }
}

#[test]
fn hosts_keep_their_idle_shards_when_the_store_is_about_to_stop() {
    for config in [Config::tcp([]), Config::udp()] {
        simulate(async |net| {
            net.set_link_rate(Some(10_000_000));
            let LastMajority { database, hosts, clients, busy, _caller } =
                LastMajority::start(&net, &config).await;
            let calls = (0..COUNT).filter(|index| *index != busy).map(async |index| {
                let first = Hop { millis: 1_500, ..hop(0, busy, index as usize, Via::OwnTask) };
                clients.call(&[first, hop(0, index, 0, Via::OwnTask)], CALL_TIMEOUT).await
            });
            let calls = begin(join_all(calls)).await;
            let (results, shutdown) = tokio::join!(biased; calls, hosts[1].shutdown(secs(20)));
            assert!(results.iter().all(Result::is_ok), "{results:?}");
            assert_eq!(shutdown, Ok(()));
            database.assert_all_saved();
        });
    }
}

#[test]
fn shard_that_is_never_idle_is_saved_when_the_store_is_about_to_stop() {
    simulate(async |net| {
        let LastMajority { database, hosts, clients, busy, _caller } =
            LastMajority::start(&net, &Config::tcp([])).await;
        let call_forever = async |number: u32| {
            let hop = |n| hop(0, busy, (number * 2 + n) as usize, Via::OtherTask);
            sleep(ms(130) * number).await;
            loop {
                let _ = clients.call(&[hop(0), hop(1)], CALL_TIMEOUT).await;
                sleep(ms(1)).await;
            }
        };
        let stop = async {
            sleep(secs(1)).await;
            assert_eq!(hosts[1].shutdown(secs(20)).await, Ok(()));
        };
        tokio::select! {
            biased;
            _ = join_all((0..3).map(call_forever)) => unreachable!(),
            () = stop => database.assert_all_saved(),
        }
    });
}

#[test]
fn caller_with_a_short_timeout_does_not_postpone_a_handover() {
    on_both_transports(async |cluster| {
        let _a = cluster.start("A", &[0]).await;
        let slow_failures = Arc::new(AtomicU64::new(0));
        // Calls start at fixed times, so that a pause does not align them.
        let call_forever = async |number: u32| {
            let (index, is_slow) = (number % COUNT, number < COUNT);
            for round in 0..usize::MAX {
                let clients = cluster.clients.clone();
                let hop = hop(0, index, if is_slow { 1 + round % 16 } else { 0 }, Via::OwnTask);
                let (millis, timeout) = if is_slow { (600, secs(10)) } else { (0, ms(100)) };
                let failures = Arc::clone(&slow_failures);
                tokio::spawn(async move {
                    let result = clients.call(&[Hop { millis, ..hop }], timeout).await;
                    failures.fetch_add(u64::from(is_slow && result.is_err()), Relaxed);
                });
                sleep(if is_slow { ms(200) } else { ms(110) }).await;
            }
        };
        let change = async {
            sleep(secs(1)).await;
            let _b = cluster.start("B", &[0]).await;
            sleep(secs(15)).await;
            let owners = cluster.database.lock().owners.clone();
            assert!(owners.values().any(|owner| owner == "B"), "{owners:?}");
            assert_eq!(slow_failures.load(Relaxed), 0);
        };
        tokio::select! {
            biased;
            _ = join_all((0..2 * COUNT).map(call_forever)) => unreachable!(),
            () = change => {}
        }
    });
}

#[test]
fn shard_that_is_never_idle_stays_available_and_moves_once_it_is() {
    on_both_transports(async |cluster| {
        let a = cluster.start("A", &[0]).await;
        let call_repeatedly = async |number: u32| {
            let hop = |n| hop(0, number % COUNT, (number / COUNT * 2 + n) as usize, Via::OtherTask);
            let (path, end) = ([hop(0), hop(1)], cluster.net.elapsed() + secs(30));
            sleep(ms(130) * (number / COUNT)).await;
            while cluster.net.elapsed() < end {
                assert_eq!(cluster.clients.call(&path, CALL_TIMEOUT).await, Ok(()));
            }
        };
        let calls = join_all((0..3 * COUNT).map(call_repeatedly));
        let (_, b) = tokio::join!(biased; calls, cluster.start("B", &[0]));
        for host in [a, b] {
            assert_eq!(timeout(secs(2), host.shutdown(secs(20))).await, Ok(Ok(())));
        }
        cluster.database.assert_all_saved();
    });
}

#[test]
fn slow_handlers_that_overlap_do_not_postpone_a_handover() {
    on_both_transports(async |cluster| {
        let (a, _b) = (cluster.start("A", &[0]).await, cluster.start("B", &[0]).await);
        let call_forever = async |number: u32| {
            let hop = hop(0, number % COUNT, (number / COUNT) as usize, Via::OwnTask);
            let path = [Hop { millis: 3_000, ..hop }];
            sleep(secs(1) * (number / COUNT)).await;
            loop {
                assert_eq!(cluster.clients.call(&path, secs(10)).await, Ok(()));
            }
        };
        let change = async {
            sleep(ms(5_500)).await;
            assert_eq!(timeout(secs(4), a.shutdown(secs(20))).await, Ok(Ok(())));
            sleep(secs(5)).await;
        };
        tokio::select! {
            biased;
            _ = join_all((0..3 * COUNT).map(call_forever)) => unreachable!(),
            () = change => {}
        }
    });
}

/// The simulated TCP has no TLS, so this test uses sockets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cycles_block_no_handover_on_encrypted_tcp() {
    const LONG: Duration = secs(120);
    let builder = with_key(Channel::builder(common::config(Kind::Tcp)));
    let (_caller, clients) = start_caller(builder.clone().voters(1)).await;
    let (database, mut hosts) = (Database::default(), Vec::new());
    for _ in 0..2 {
        hosts.push(join(database.add_host(0, builder.clone().store_client())).await);
    }
    // The first host has a successor, and the second is the last.
    for (host, via) in hosts.iter().zip([Via::PlainRpc, Via::OtherTask]) {
        let started = database.lock().started + u64::from(COUNT / 2);
        let calls = (0..COUNT / 2).map(async |index| {
            let first = Hop { millis: 1_000, ..hop(0, index, 0, via) };
            let path = [first, hop(0, index, 1, via), hop(0, index + COUNT / 2, 0, via)];
            clients.call(&path, LONG).await
        });
        let stop = async {
            until(|| database.lock().started >= started).await;
            host.shutdown(LONG).await
        };
        let (results, shutdown) = tokio::join!(join_all(calls), stop);
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert_eq!(shutdown, Ok(()));
    }
    database.assert_all_saved();
}
