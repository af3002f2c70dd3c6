//! Five keyed nodes, three of them voters, under 0.1 % packet loss and rolling restarts, while
//! three library members use every service and check the results. `RGROUPS_DURATION` sets
//! the duration (default 1 min).
//!
//! Node E keeps running after its second restart, so that a leak would show. Its bounded log of
//! updates takes about ten minutes to fill, so memory is sampled only after a third of the time.

use crate::group::{NAMES, Testbed};
use crate::members;
use rgroups::rpc::Method;
use rgroups::security::Keyring;
use rgroups::topic::Item;
use rgroups::{Channel, Config};
use rgroups_test_support::http::{await_response, get, get_json};
use rgroups_test_support::{Proc, TIMEOUT, duration_or};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::time::sleep;

crate::tests![services_survive_rolling_restarts_without_leaks];

const CLIENTS: usize = 3;
const PAUSE: Duration = Duration::from_millis(150);
/// The limit on the anonymous memory of a node, in kB. A plateau above it is not flat but full.
const MAX_NODE_MEMORY: u64 = 40_000;
const RESTART_INTERVAL: Duration = Duration::from_secs(10);
const DOUBLE: Method<u64, u64> = Method::new("double");

/// The observations of all clients, in constant space.
#[derive(Debug, Default)]
struct Ledger {
    /// The number of successful operations and of errors, by name.
    counts: BTreeMap<String, u64>,
    violations: Vec<String>,
    /// The highest completed result of the counter, the lock (its token) and the election (its term).
    highest: BTreeMap<&'static str, u64>,
    /// The current holders of the lock, the semaphore and the leadership.
    holders: BTreeMap<&'static str, u32>,
}

#[derive(Clone, Default)]
struct Checker(Arc<Mutex<Ledger>>);

impl Checker {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().expect("not poisoned")
    }

    fn check(&self, name: &str, is_correct: bool, detail: impl std::fmt::Debug) {
        let mut ledger = self.ledger();
        *ledger.counts.entry(name.to_owned()).or_default() += 1;
        if !is_correct && ledger.violations.len() < 100 {
            ledger.violations.push(format!("{name}: {detail:?}"));
        }
    }

    fn highest(&self, name: &'static str) -> u64 {
        *self.ledger().highest.entry(name).or_default()
    }

    /// Checks that `value` exceeds `floor`, the highest result before its operation began.
    fn increases(&self, name: &'static str, floor: u64, value: u64) {
        self.check(name, value > floor, (floor, value));
        self.ledger().highest.entry(name).and_modify(|highest| *highest = value.max(*highest));
    }

    /// Checks that at most `limit` clients run this at once.
    async fn hold(&self, name: &'static str, limit: u32) {
        let holders = *self.ledger().holders.entry(name).and_modify(|n| *n += 1).or_insert(1);
        self.check(&format!("{name} holders"), holders <= limit, holders);
        sleep(PAUSE).await;
        self.ledger().holders.entry(name).and_modify(|n| *n -= 1);
    }

    /// Repeats `operation` in a task. A quorum always exists, so an error is a violation too.
    fn repeat<F>(
        &self,
        channel: &Channel,
        operation: impl Fn(Self, Channel, u64) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), Box<dyn std::error::Error + Send + Sync>>> + Send,
    {
        let (checker, channel) = (self.clone(), channel.clone());
        tokio::spawn(async move {
            for i in 1..u64::MAX {
                if let Err(e) = operation(checker.clone(), channel.clone(), i).await {
                    checker.check("error", false, e.to_string());
                }
                sleep(PAUSE).await;
            }
        });
    }
}

async fn use_all_services(checker: Checker, channel: Channel) {
    let (mut ticks, reader) =
        (channel.topic::<(u64, String)>("ticks").subscribe().await, checker.clone());
    tokio::spawn(async move {
        let mut last = BTreeMap::new();
        while let Some(item) = ticks.next().await {
            let Item::Message(tick) = item else {
                reader.check("topic", false, item);
                continue;
            };
            let previous = last.insert(tick.source, tick.value.0);
            reader.check("topic", previous.is_none_or(|p| p + 1 == tick.value.0), previous);
        }
    });
    checker.repeat(&channel, async |_, channel, i| {
        let padding = "x".repeat(if i % 8 == 0 { 20_000 } else { 200 });
        Ok(channel.topic("ticks").publish(&(i, padding)).await?)
    });
    checker.repeat(&channel, async |checker, channel, i| {
        let view = channel.view();
        for client in view.members().iter().filter(|m| view.metadata(**m, "client").is_some()) {
            let result = channel.call(*client, DOUBLE, &i).await;
            checker.check("rpc", result.as_ref().is_ok_and(|n| *n == 2 * i), result);
        }
        Ok(())
    });
    checker.repeat(&channel, async |checker, channel, _| {
        let floor = checker.highest("counter");
        checker.increases("counter", floor, channel.counter("n").increment().await? as u64);
        Ok(())
    });
    let map = channel.map::<String, u64>("values");
    checker.repeat(&channel, move |checker, channel, i| {
        let (map, key) = (map.clone(), format!("{} {}", channel.name(), i % 100));
        async move {
            let before = map.get(&key).await?;
            checker.check("map", before == i.checked_sub(100).filter(|i| *i > 0), (before, i));
            Ok(map.put(key, i).await.map(drop)?)
        }
    });
    checker.repeat(&channel, async |checker, channel, _| {
        let guard = channel.lock("lock").try_lock(TIMEOUT).await?;
        checker.increases("lock", checker.highest("lock"), guard.token());
        checker.hold("lock", 1).await;
        Ok(guard.unlock().await?)
    });
    checker.repeat(&channel, async |checker, channel, _| {
        let guard = channel.semaphore("semaphore", 2).try_acquire(TIMEOUT).await?;
        checker.hold("semaphore", 2).await;
        Ok(guard.unlock().await?)
    });
    checker.repeat(&channel, async |checker, channel, _| {
        let guard = channel.election("election").campaign().await?;
        checker.increases("election", checker.highest("election"), guard.token());
        checker.hold("election", 1).await;
        Ok(guard.unlock().await?)
    });
}

/// Returns the anonymous resident memory in kB, and the number of open descriptors.
pub(crate) fn resources(pid: u32) -> [u64; 2] {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("running");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("a field");
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("running").count();
    [line.trim_end_matches("kB").trim().parse().expect("a number"), descriptors as u64]
}

/// Compares the medians of the second and the last quarter of the samples.
fn assert_flat(name: &str, samples: &[[u64; 2]]) {
    let quarter = samples.len() / 4;
    let median = |part: &[[u64; 2]], i: usize| {
        let mut values: Vec<u64> = part.iter().map(|sample| sample[i]).collect();
        values.sort_unstable();
        values[values.len() / 2]
    };
    if quarter < 5 {
        return println!("{name}: too few samples for a trend: {samples:?}");
    }
    let [early, late] = [&samples[quarter..2 * quarter], &samples[samples.len() - quarter..]]
        .map(|part| [median(part, 0), median(part, 1)]);
    println!("{name}: [kB, descriptors] {early:?} -> {late:?}");
    assert!(late[0] <= early[0] + early[0] / 10 && late[1] <= early[1] + 2, "{name}: {samples:?}");
}

fn services_survive_rolling_restarts_without_leaks() {
    let duration = duration_or(Duration::from_secs(60));
    let world = Testbed::new("udp");
    (1..=5).for_each(|host| world.drop_incoming(host, "numgen random mod 1000 0"));
    let key = world.key_file.as_deref().expect("the members have a key");
    let url = |host: usize, path: &str| format!("http://10.77.0.{host}:7880/{path}");
    let await_ready = |host| world.on_host(host, || await_response(&url(host, "readyz"), 200, ""));
    let start_node = |host| {
        let options = ["--voters=3", "--http=0.0.0.0:7880"];
        let mut node = members::start(&world, host, &["node", "soak"], &options);
        node.find(TIMEOUT, |v| v["type"] == "ready");
        node
    };
    let mut nodes: Vec<Proc> = (1..=5).map(start_node).collect();
    (1..=5).for_each(await_ready);

    let checker = Checker::default();
    let start_client = |host: usize| {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let builder = Channel::builder(Config::udp())
            .name(format!("client{host}"))
            .metadata("client", "")
            .bind_addr([10, 77, 0, host as u8].into())
            .cluster_key(Keyring::from_file(key).expect("a key"))
            .store_client()
            .serve(DOUBLE, async |_, n| Ok(2 * n));
        let channel = runtime.block_on(builder.join("soak")).expect("joins");
        runtime.block_on(use_all_services(checker.clone(), channel.clone()));
        (runtime, channel)
    };
    let clients: Vec<_> =
        (1..=CLIENTS).map(|host| world.on_host(host, || start_client(host))).collect();

    let (began, mut restarts, mut counts) = (Instant::now(), 0, BTreeMap::new());
    let (mut node_samples, mut client_samples) = (Vec::new(), Vec::new());
    while began.elapsed() < duration {
        std::thread::sleep(RESTART_INTERVAL);
        let is_measuring = began.elapsed() > duration / 3;
        let snapshot = world.on_host(5, || {
            assert_eq!(get(&url(5, "metrics")).0, 200);
            get_json(&url(5, "api/v1/cluster"))
        });
        assert_ne!(snapshot["agreement"], "split", "{snapshot}");
        let [memory, _] = resources(nodes[4].id());
        assert!(memory < MAX_NODE_MEMORY, "node E uses {memory} kB");
        if is_measuring {
            node_samples.push(resources(nodes[4].id()));
            client_samples.push(resources(std::process::id()));
        }
        let index = restarts % if restarts < 10 { 5 } else { 4 };
        let old = nodes.remove(index);
        old.signal("TERM");
        let ended = old.wait(TIMEOUT);
        assert_eq!((ended.code, ended.warnings()), (Some(143), String::new()), "{}", NAMES[index]);
        nodes.insert(index, start_node(index + 1));
        await_ready(index + 1);
        restarts += 1;
        let ledger = checker.ledger();
        assert_eq!(ledger.violations, [""; 0]);
        for service in ["topic", "rpc", "counter", "map", "lock", "semaphore holders", "election"] {
            let before = counts.insert(service, ledger.counts[service]).unwrap_or(0);
            assert!(
                ledger.counts[service] > before + 10,
                "{service} has stalled: {:?}",
                ledger.counts
            );
        }
        if restarts % 10 == 0 {
            println!(
                "{:.0?}: {restarts} restarts, node E {memory} kB, {counts:?}",
                began.elapsed()
            );
        }
    }

    let ledger = checker.ledger();
    println!("{restarts} restarts, {:?}", ledger.counts);

    // Each client may have one increment in flight.
    assert!(ledger.highest["counter"].abs_diff(ledger.counts["counter"]) <= CLIENTS as u64);
    drop(ledger);
    for (_, client) in &clients {
        assert_eq!(client.store_status().map(|status| status.state_losses), Some(0));
    }
    assert_flat("node E", &node_samples);
    assert_flat("clients", &client_samples);
}
