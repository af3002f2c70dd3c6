//! Nothing grows for ever: three instances of a service use every feature under ever new names, while
//! short-lived members join at a rate of 10,000 per hour.
//!
//! The instances have the default configuration, a cluster key and data directories. Their anonymous
//! memory, descriptors and data directories must peak at most 5 % higher in the last third of the run
//! than in the second, and the lowest number of descriptors must not rise at all.
//!
//! `RGROUPS_DURATION` sets the duration (default 1 min). The bounded tables of a member take about 20
//! minutes to fill, so a run below [`MIN_DURATION_FOR_TREND`] only checks that the service works.

use crate::group::{GROUP_FORMATION_TIMEOUT, Testbed};
use rgroups::rpc::Method;
use rgroups::shards::{Shard, Shards};
use rgroups::topic::Item;
use rgroups::{Channel, ChannelBuilder, CloseError, Config, Map};
use rgroups_test_support::{Proc, TIMEOUT, duration_or};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};

crate::tests![resources_level_off_under_churn];

const GROUP: &str = "growth";
const INSTANCES: usize = 3;
const VISITOR_HOST: usize = 4;
const VISITORS_PER_HOUR: u32 = 10_000;
/// The number of visitors that start together. If they overlapped only by chance, the peak of the descriptors
/// would depend even more on the load of the machine.
const CONCURRENT_VISITORS: u32 = 4;
/// One in this many visitors is killed while it holds a lock and a map entry.
const KILL_EVERY: u32 = 25;
/// The interval between the operations of one workload of an instance.
const OPERATION_INTERVAL: Duration = Duration::from_millis(50);
/// The topics without subscribers that one operation publishes on. With these, an instance uses 100 new
/// names per second, and fills its table of 131,072 routes in 22 minutes.
const UNHEARD_TOPICS: u32 = 4;
/// Shorter than a visit, so that the samples include the connections of the visitors.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);
const MIN_DURATION_FOR_TREND: Duration = Duration::from_secs(60 * 60);
const MAX_GROWTH_PERCENT: u64 = 5;
/// The share of a workload's operations that may fail. The killed visitors cause a few failures.
const MAX_FAILURES_PERCENT: u64 = 1;

const DOUBLE: Method<u64, u64> = Method::new("double");
const TALLIES: Shards<String> = Shards::new("tallies", 64);
/// Counts a request in the shard of its key.
const COUNT: Method<(), u64> = Method::new("count");

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Topics, locks and keys are named after the member and a number, so no name is used twice.
#[derive(Clone, Copy, Debug)]
enum Workload {
    Topic,
    Rpc,
    Lock,
    Map,
    Shard,
}

impl Workload {
    const ALL: [Self; 5] = [Self::Topic, Self::Rpc, Self::Lock, Self::Map, Self::Shard];

    async fn run_once(self, channel: &Channel, number: u64) -> Outcome {
        let name = format!("{}-{number}", channel.name());
        match self {
            Self::Topic => {
                // The instances receive this topic through their subscriptions to the prefix.
                let topic = channel.topic::<String>(&format!("room/{name}"));
                let mut subscription = topic.subscribe().await;
                topic.publish(&"x".repeat(500)).await?;
                // The subscription ends without consuming the message, so the topic has a failure to remember.
                while !matches!(subscription.next().await, Some(Item::Message(_)) | None) {}
                for index in 0..UNHEARD_TOPICS {
                    let unheard = channel.topic::<u64>(&format!("unheard/{name}/{index}"));
                    unheard.publish_and_wait(&number).await?;
                }
            }
            Self::Rpc => assert_eq!(channel.call_any(DOUBLE, &number).await?, 2 * number),
            Self::Lock => channel.lock(&name).try_lock(TIMEOUT).await?.unlock().await?,
            Self::Map => {
                let map = channel.map::<String, u64>("recent").with_ttl(Duration::from_secs(10));
                map.put(name, number).await?;
            }
            Self::Shard => {
                TALLIES.client(channel).call(&name, COUNT, &()).await?;
            }
        }
        Ok(())
    }
}

fn builder(name: &str) -> ChannelBuilder {
    Channel::builder(Config::default()).name(name)
}

fn saved_tallies(shard: &Shard) -> Map<u32, u64> {
    shard.channel().map("tallies").fenced(shard.token())
}

/// Runs an instance until its input ends. For each line of input, it prints the numbers of successful
/// and failed operations.
pub(crate) async fn run_instance(name: &str, data_dir: &str) {
    let tallies = TALLIES.host(
        async |shard| {
            let saved = saved_tallies(&shard).get(&shard.index()).await?;
            Ok(AtomicU64::new(saved.unwrap_or(0)))
        },
        async |shard, tally: Arc<AtomicU64>| {
            saved_tallies(&shard).put(shard.index(), tally.load(Relaxed)).await?;
            Ok(())
        },
    );
    let tallies = tallies.serve(COUNT, async |tally, _, _, ()| Ok(tally.fetch_add(1, Relaxed)));
    let builder = builder(name).voters(3).data_dir(data_dir).serve(DOUBLE, async |_, n| Ok(2 * n));
    let mut builder = tallies.add_to(builder);
    let mut rooms = builder.subscribe_prefix::<String>("room/");
    let channel = builder.join(GROUP).await.expect("joins");
    tokio::spawn(async move { while rooms.next().await.is_some() {} });
    while channel.counter("started").increment().await.is_err() {}

    let counts = Arc::new(Mutex::new(BTreeMap::<String, [u64; 2]>::new()));
    for workload in Workload::ALL {
        let (channel, counts) = (channel.clone(), Arc::clone(&counts));
        tokio::spawn(async move {
            let mut ticks = tokio::time::interval(OPERATION_INTERVAL);
            for number in 0..u64::MAX {
                ticks.tick().await;
                let outcome = workload.run_once(&channel, number).await;
                if let Err(error) = &outcome {
                    eprintln!("{workload:?} failed: {error}");
                }
                let mut counts = counts.lock().expect("not poisoned");
                let [succeeded, failed] = counts.entry(format!("{workload:?}")).or_default();
                *succeeded += u64::from(outcome.is_ok());
                *failed += u64::from(outcome.is_err());
            }
        });
    }
    println!("{}", json!({"type": "ready"}));
    let mut input = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(_)) = input.next_line().await {
        let counts = counts.lock().expect("not poisoned");
        println!("{}", json!({"type": "counts", "counts": *counts}));
    }
}

/// Runs each workload once, holds a lock and a map entry until the input ends, and leaves.
pub(crate) async fn run_visitor(name: &str, port: u16) {
    let channel = builder(name).bind_port(port).store_client().join(GROUP).await.expect("joins");
    for workload in Workload::ALL {
        workload.run_once(&channel, 0).await.expect("the service works");
    }
    let _lock = channel.lock(name).try_lock(TIMEOUT).await.expect("a free lock");
    let presence = channel.map::<String, ()>("presence");
    let _entry = presence.hold(name.to_owned(), ()).await.expect("the store is available");
    println!("{}", json!({"type": "ready"}));
    let _ = BufReader::new(tokio::io::stdin()).lines().next_line().await;
    // On a busy machine, the coordinator may confirm the leave too late.
    let result = channel.shutdown(TIMEOUT).await;
    assert!(matches!(result, Ok(()) | Err(CloseError::Unconfirmed(_))), "{result:?}");
}

fn await_ready(member: &mut Proc) {
    member.find(GROUP_FORMATION_TIMEOUT, |v| v["type"] == "ready");
}

fn visit(world: &Testbed, number: u32) {
    // Each visitor has its own address, as a pod has. FD_SOCK2 uses the port that is 100 higher.
    let port = 10_000 + number / 100 % 100 * 200 + number % 100;
    let mut visitor = world.start_child(VISITOR_HOST, &format!("visitor visitor{number} {port}"));
    await_ready(&mut visitor);
    if number.is_multiple_of(KILL_EVERY) {
        visitor.kill();
    } else {
        visitor.close_input();
        let ended = visitor.wait(GROUP_FORMATION_TIMEOUT);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
}

const RESOURCES: [&str; 3] = ["anonymous memory in kB", "descriptors", "data directory in kB"];

/// The use of each of the [`RESOURCES`].
type Usage = [u64; 3];

/// The extremes of one instance in one third of the run.
#[derive(Clone, Copy, Debug)]
struct Extremes {
    peaks: Usage,
    /// The lowest number of descriptors, which occurs between visits. A leak raises it.
    resting_descriptors: u64,
}

impl Extremes {
    const WITHOUT_SAMPLES: Self = Self { peaks: [0; 3], resting_descriptors: u64::MAX };

    fn record(&mut self, sample: Usage) {
        for (peak, value) in self.peaks.iter_mut().zip(sample) {
            *peak = (*peak).max(value);
        }
        let [_, descriptors, _] = sample;
        self.resting_descriptors = self.resting_descriptors.min(descriptors);
    }

    /// Describes each figure that has grown more than is allowed.
    fn growth_since(&self, earlier: &Self) -> Vec<String> {
        let mut grown = Vec::new();
        for (index, resource) in RESOURCES.iter().enumerate() {
            let (before, after) = (earlier.peaks[index], self.peaks[index]);
            if after * 100 > before * (100 + MAX_GROWTH_PERCENT) {
                grown.push(format!("the peak of {resource} grew from {before} to {after}"));
            }
        }
        let (before, after) = (earlier.resting_descriptors, self.resting_descriptors);
        if after > before {
            grown.push(format!("the descriptors at rest grew from {before} to {after}"));
        }
        grown
    }
}

fn measure(instance: &Proc, data_dir: &Path) -> Usage {
    let [memory, descriptors] = crate::soak::resources(instance.id());
    [memory, descriptors, size_of_directory(data_dir) / 1000]
}

/// Returns the total length of the files below `path`. Files may disappear meanwhile.
fn size_of_directory(path: &Path) -> u64 {
    let mut total = 0;
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => total += size_of_directory(&entry.path()),
            Ok(metadata) => total += metadata.len(),
            Err(_) => {}
        }
    }
    total
}

/// Samples each instance, and returns its extremes in each third of the run.
fn record_extremes(
    instances: &[Proc],
    data_dirs: &[PathBuf],
    duration: Duration,
) -> Vec<[Extremes; 3]> {
    let began = Instant::now();
    let mut extremes = vec![[Extremes::WITHOUT_SAMPLES; 3]; instances.len()];
    let mut next_report = Duration::ZERO;
    while began.elapsed() < duration {
        let third = (3.0 * began.elapsed().div_duration_f64(duration)).min(2.0) as usize;
        let samples: Vec<Usage> =
            instances.iter().zip(data_dirs).map(|(instance, dir)| measure(instance, dir)).collect();
        for (thirds, sample) in extremes.iter_mut().zip(&samples) {
            thirds[third].record(*sample);
        }
        if began.elapsed() >= next_report {
            println!("{:.0?}: {RESOURCES:?} = {samples:?}", began.elapsed());
            next_report += Duration::from_secs(60);
        }
        std::thread::sleep(SAMPLE_INTERVAL);
    }
    extremes
}

fn assert_workloads_succeeded(instance: &mut Proc) {
    instance.write("counts");
    let (_, report) = instance.find(TIMEOUT, |v| v["type"] == "counts");
    println!("[succeeded, failed] = {}", report["counts"]);
    for workload in Workload::ALL {
        let count = |index: usize| {
            Value::as_u64(&report["counts"][format!("{workload:?}")][index]).unwrap_or(0)
        };
        let (succeeded, failed) = (count(0), count(1));
        let has_worked = succeeded > 100 && failed * 100 <= succeeded * MAX_FAILURES_PERCENT;
        assert!(has_worked, "{workload:?}: {}", instance.stderr());
    }
}

fn resources_level_off_under_churn() {
    let duration = duration_or(Duration::from_secs(60));
    let world = Testbed::new("tcp");
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(world.namespace(1));
    let data_dirs: Vec<PathBuf> = (1..=INSTANCES).map(|host| root.join(host.to_string())).collect();
    let mut instances = Vec::new();
    for (host, data_dir) in (1..).zip(&data_dirs) {
        let arguments = format!("instance instance{host} {}", data_dir.display());
        instances.push(world.start_child(host, &arguments));
    }
    instances.iter_mut().for_each(await_ready);

    let began = Instant::now();
    let visitor_interval = Duration::from_secs(3600) / VISITORS_PER_HOUR;
    let planned_visits = duration.div_duration_f64(visitor_interval).round() as u32;
    let visits = AtomicU64::new(0);
    let extremes = std::thread::scope(|scope| {
        for first in 0..CONCURRENT_VISITORS {
            let (world, visits) = (&world, &visits);
            scope.spawn(move || {
                for number in (first..planned_visits).step_by(CONCURRENT_VISITORS as usize) {
                    let due = visitor_interval * (number - first);
                    std::thread::sleep(due.saturating_sub(began.elapsed()));
                    if began.elapsed() > duration + TIMEOUT {
                        break;
                    }
                    visit(world, number);
                    visits.fetch_add(1, Relaxed);
                }
            });
        }
        record_extremes(&instances, &data_dirs, duration)
    });
    let visits = visits.into_inner();
    println!("{visits} of {planned_visits} visits; the peaks are those of {RESOURCES:?}");
    for (host, thirds) in (1..).zip(&extremes) {
        println!("instance {host}, by third: {thirds:?}");
    }
    instances.iter_mut().for_each(assert_workloads_succeeded);
    drop(instances);
    std::fs::remove_dir_all(&root).expect("removable");

    if duration < MIN_DURATION_FOR_TREND {
        return println!("the run was too short for a trend");
    }
    assert_eq!(visits, u64::from(planned_visits), "the machine is too slow for this rate of joins");
    let mut grown = Vec::new();
    for (host, [_, second, last]) in (1..).zip(extremes) {
        for figure in last.growth_since(&second) {
            grown.push(format!("instance {host}: {figure}"));
        }
    }
    assert!(grown.is_empty(), "{}", grown.join("\n"));
}
