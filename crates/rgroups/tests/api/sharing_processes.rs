//! Real processes with a cluster key share jobs and shards under load, while they scale, restart and crash.
//!
//! Each instance is this test binary. The test process makes the calls, as a client of the store.

use crate::simulated::{LEASE, ms, secs};
use rgroups::rpc::Method;
use rgroups::security::ClusterKey;
use rgroups::shards::{Shard, Shards};
use rgroups::{Channel, ChannelBuilder, Config, Map};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{interval, sleep};

const COUNTERS: Shards<u64> = Shards::new("counters", 256);
const KEYS: u64 = 1_000;
/// Adds to the key's counter, and returns its value.
const ADD: Method<u64, u64> = Method::new("add");
/// Appends its number to the file `jobs`.
const JOB: Method<u64, ()> = Method::new("job").limit(32);
/// Calls per second of each kind.
const RATE: u32 = 1_000;
/// Contains the first port, the instance's index and the test's directory.
const INSTANCE_VARIABLE: &str = "RGROUPS_SHARING_INSTANCE";

/// Lets one cluster run at a time. Two of them saturate two cores, and the tests then measure how
/// long calls wait for a CPU.
static MACHINE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

type Counters = BTreeMap<u64, u64>;

fn builder(first_port: u16, index: u16) -> ChannelBuilder {
    Channel::builder(Config::udp())
        .seeds((0..9).map(|index| format!("127.0.0.1:{}", first_port + index)))
        .bind_port(first_port + index)
        .cluster_key(ClusterKey::from_bytes([7; 32]))
        .name(format!("instance {index}"))
}

fn saved(shard: &Shard) -> Map<u32, Counters> {
    shard.channel().map("saved").fenced(shard.token())
}

/// Runs an instance until its input ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "entry point of child processes"]
async fn instance() {
    let Ok(setting) = std::env::var(INSTANCE_VARIABLE) else { return };
    let [port, index, directory] = setting.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!() };
    let directory = Path::new(directory);
    let host = COUNTERS.host(
        async |shard| Ok(Mutex::new(saved(&shard).get(&shard.index()).await?.unwrap_or_default())),
        async |shard, counters: Arc<Mutex<Counters>>| {
            let copy = counters.lock().unwrap().clone();
            Ok(saved(&shard).put(shard.index(), copy).await.map(drop)?)
        },
    );
    let host = host.serve(ADD, async |counters, _, key, amount| {
        Ok(*counters.lock().unwrap().entry(key).and_modify(|sum| *sum += amount).or_insert(amount))
    });
    let jobs =
        Arc::new(std::fs::File::options().append(true).open(directory.join("jobs")).unwrap());
    let builder = builder(port.parse().unwrap(), index.parse().unwrap());
    let builder = builder.voters(3).data_dir(directory.join(index)).serve(JOB, move |_, number| {
        let jobs = Arc::clone(&jobs);
        async move {
            sleep(ms(10)).await;
            (&*jobs).write_all(&number.to_be_bytes()).map_err(|error| error.to_string())
        }
    });
    let channel = host.add_to(builder).join("sharing").await.unwrap();
    spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    channel.shutdown(secs(30)).await.unwrap();
}

struct Cluster {
    first_port: u16,
    directory: PathBuf,
    instances: BTreeMap<u16, Child>,
    caller: Channel,
    _machine: tokio::sync::MutexGuard<'static, ()>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.instances.values_mut() {
            let _ = child.kill().and_then(|()| child.wait());
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

impl Cluster {
    async fn new(first_port: u16) -> Self {
        let machine = MACHINE.lock().await;
        let directory = std::env::temp_dir()
            .join(format!("rgroups-sharing-{}-{first_port}", std::process::id()));
        std::fs::create_dir_all(&directory).expect("a directory");
        std::fs::write(directory.join("jobs"), "").expect("a file");
        let caller = builder(first_port, 8).store_client().join("sharing").await.expect("joins");
        let mut cluster =
            Self { first_port, directory, instances: BTreeMap::new(), caller, _machine: machine };
        (0..3).for_each(|index| cluster.spawn(index));
        cluster.settle().await;
        sleep(LEASE).await;
        cluster
    }

    fn spawn(&mut self, index: u16) {
        let child = Command::new(std::env::current_exe().expect("a path"))
            .args(["--exact", "sharing_processes::instance", "--ignored", "--nocapture"])
            .env(
                INSTANCE_VARIABLE,
                format!("{} {index} {}", self.first_port, self.directory.display()),
            )
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn();
        self.instances.insert(index, child.expect("the instance starts"));
    }

    /// Waits until all instances are hosts, and the store has three voters that respond.
    async fn settle(&self) {
        let directory =
            self.caller.map::<String, u32>("rgroups.shards/counters").with_prefix("host/");
        let began = Instant::now();
        while directory.len().await != Ok(self.instances.len())
            || !crate::simulated::has_voters(&self.caller, 3)
        {
            assert!(began.elapsed() < secs(60), "{:?}", self.caller.store_status());
            sleep(ms(100)).await;
        }
        sleep(ms(500)).await;
    }

    async fn start(&mut self, index: u16) {
        self.spawn(index);
        self.settle().await;
    }

    async fn stop(&mut self, index: u16) {
        let mut child = self.instances.remove(&index).expect("it is running");
        // Waiting closes the input.
        let status = spawn_blocking(move || child.wait()).await.expect("no panic");
        assert!(status.expect("a status").success());
    }

    /// Returns how often each job has run.
    fn job_runs(&self) -> BTreeMap<u64, u32> {
        let mut runs = BTreeMap::new();
        for number in std::fs::read(self.directory.join("jobs")).expect("a file").chunks(8) {
            *runs.entry(u64::from_be_bytes(number.try_into().expect("8 bytes"))).or_default() += 1;
        }
        runs
    }
}

/// Calls of both kinds at a fixed rate.
#[derive(Default)]
struct Load {
    is_stopped: AtomicBool,
    calls: AtomicU64,
    errors: Mutex<Vec<String>>,
    longest_call_by_key: Mutex<Duration>,
}

impl Load {
    async fn run(self: Arc<Self>, channel: Channel, is_idempotent: bool) {
        let (add, job) =
            if is_idempotent { (ADD.idempotent(), JOB.idempotent()) } else { (ADD, JOB) };
        let (counters, mut calls) = (COUNTERS.client(&channel), JoinSet::new());
        let mut ticks = interval(secs(1) / RATE);
        while !self.is_stopped.load(SeqCst) {
            ticks.tick().await;
            let number = self.calls.fetch_add(1, SeqCst);
            let (load, channel, counters) = (Arc::clone(&self), channel.clone(), counters.clone());
            calls.spawn(async move {
                let (began, key) = (Instant::now(), number % KEYS);
                let by_key = async { (counters.call(&key, add, &1).await, began.elapsed()) };
                let ((added, took), done) = tokio::join!(by_key, channel.call_any(job, &number));
                let errors =
                    [added.err().map(|e| e.to_string()), done.err().map(|e| e.to_string())];
                load.errors.lock().expect("not poisoned").extend(errors.into_iter().flatten());
                let mut longest = load.longest_call_by_key.lock().expect("not poisoned");
                *longest = took.max(*longest);
            });
            while calls.try_join_next().is_some() {}
        }
        calls.join_all().await;
    }

    /// Runs the load during `change`. Requires that no call fails, and returns their number and the longest by key.
    async fn during(channel: Channel, is_idempotent: bool, change: impl Future) -> (u64, Duration) {
        let load = Arc::<Self>::default();
        let task = tokio::spawn(Arc::clone(&load).run(channel, is_idempotent));
        sleep(secs(1)).await;
        change.await;
        load.is_stopped.store(true, SeqCst);
        task.await.expect("no panic");
        let errors = load.errors.lock().expect("not poisoned");
        assert!(
            errors.is_empty(),
            "{} calls failed: {:#?}",
            errors.len(),
            &errors[..errors.len().min(5)]
        );
        let result =
            (load.calls.load(SeqCst), *load.longest_call_by_key.lock().expect("not poisoned"));
        println!("{} calls of each kind; the longest by key took {:?}", result.0, result.1);
        result
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs time"]
async fn scaling_and_a_rolling_restart_fail_no_call_and_lose_no_state() {
    let mut cluster = Cluster::new(19_100).await;
    let caller = cluster.caller.clone();
    let change = async {
        (3..8).for_each(|index| cluster.spawn(index));
        cluster.settle().await;
        for index in 0..5 {
            cluster.stop(index).await;
        }
        cluster.settle().await;
        for index in 5..8 {
            cluster.stop(index).await;
            cluster.start(index).await;
        }
    };
    let (calls, _) = Load::during(caller.clone(), false, change).await;
    assert!(cluster.job_runs().into_iter().eq((0..calls).map(|number| (number, 1))));
    let counters = COUNTERS.client(&caller);
    for key in 0..KEYS {
        assert_eq!(counters.call(&key, ADD, &0).await, Ok((calls + KEYS - 1 - key) / KEYS));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs time"]
async fn killed_instance_loses_no_idempotent_job_and_its_keys_return_after_a_lease() {
    for (first_port, kills_leader) in [(19_120, false), (19_140, true)] {
        let mut cluster = Cluster::new(first_port).await;
        let caller = cluster.caller.clone();
        let kill = async {
            let leader = caller.store_status().and_then(|status| caller.name_of(status.leader?));
            let is_leader = |index: &u16| leader == Some(format!("instance {index}"));
            let victim = (0..3).find(|index| is_leader(index) == kills_leader).expect("a leader");
            cluster.instances.get_mut(&victim).expect("it is running").kill().expect("killed");
            sleep(LEASE + secs(3)).await;
        };
        let (calls, longest) = Load::during(caller.clone(), true, kill).await;
        assert!(cluster.job_runs().into_keys().eq(0..calls));
        assert!(longest < LEASE + secs(2), "{longest:?}");
    }
}
