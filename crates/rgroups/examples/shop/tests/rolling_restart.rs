//! Restarts real shop processes one by one under HTTP load, and changes their number.
//!
//! Each instance is this test binary, which runs the example's `main` if `SHOP_SEEDS` is set.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rgroups::{Channel, Config, block_on};

use crate::Result;

/// The test that the child processes run.
const TEST_NAME: &str = "tests::rolling_restart::rolling_restarts_and_resizing_lose_nothing";
/// The longest wait for any step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// What the instances have printed and the clients have seen.
#[derive(Default)]
struct Observed {
    /// The lines of all instances, which share one socket, so they are in the order of writing.
    lines: Vec<String>,
    /// The HTTP addresses to which the clients send requests.
    in_rotation: Vec<String>,
    /// The products whose price was acknowledged (`true`) or got no response.
    writes: BTreeMap<String, bool>,
    /// The results of the `stats` RPC, by instance.
    rpcs: BTreeMap<String, BTreeSet<u64>>,
    errors: Vec<String>,
}

struct Cluster {
    observed: Arc<Mutex<Observed>>,
    output: UnixStream,
    first_port: u16,
    /// Contains the data directory of each slot.
    directory: PathBuf,
    /// The process and HTTP address in each slot.
    instances: BTreeMap<u16, (Child, String)>,
    /// The number of RPCs that each stopped instance has executed.
    executed: BTreeMap<String, u64>,
    started: u16,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (child, _) in self.instances.values_mut() {
            let _ = child.kill().and_then(|()| child.wait());
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn lock(observed: &Mutex<Observed>) -> MutexGuard<'_, Observed> {
    observed.lock().expect("no client panics")
}

/// Returns the status line and the body, or `None` if the connection failed without a response.
fn request(address: &str, method: &str, path: &str) -> Option<(String, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(STEP_TIMEOUT)).ok()?;
    let head = format!("{method} {path} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.lines().next()?.to_owned(), body.to_owned()))
}

fn client(id: usize, observed: &Mutex<Observed>, stop: &AtomicBool) {
    for n in (0..).take_while(|_| !stop.load(Relaxed)) {
        std::thread::sleep(Duration::from_millis(5));
        let targets = lock(observed).in_rotation.clone();
        let (target, product) = (&targets[n % targets.len()], format!("p{id}-{n}"));
        let write = request(target, "PUT", &format!("/prices/{product}/1"));
        let stats = request(target, "GET", "/stats");
        let mut observed = lock(observed);
        observed.writes.insert(product, write.is_some());
        let failed = write.iter().chain(&stats).filter(|(status, _)| !status.contains("200"));
        observed.errors.extend(failed.map(|(status, body)| format!("{status}: {body}")));
        let results: Vec<(String, std::result::Result<u64, String>)> =
            stats.and_then(|(_, body)| serde_json::from_str(&body).ok()).unwrap_or_default();
        for (instance, result) in results {
            match result {
                Ok(count) => drop(observed.rpcs.entry(instance).or_default().insert(count)),
                // That such a request was not executed follows from the counts.
                Err(why) if why.contains("shutting down") || why.contains("left the cluster") => {}
                Err(why) => observed.errors.push(why),
            }
        }
    }
}

impl Cluster {
    fn new(first_port: u16) -> Result<Self> {
        let (output, lines) = UnixStream::pair()?;
        let observed = Arc::<Mutex<Observed>>::default();
        let sink = Arc::clone(&observed);
        std::thread::spawn(move || {
            for line in BufReader::new(lines).lines().map_while(std::io::Result::ok) {
                lock(&sink).lines.push(line);
            }
        });
        let (instances, executed) = Default::default();
        let directory = std::env::temp_dir().join(format!("rgroups-shop-{}", std::process::id()));
        Ok(Self { observed, output, first_port, directory, instances, executed, started: 0 })
    }

    fn seeds(&self) -> Vec<String> {
        (0..5).map(|slot| format!("127.0.0.1:{}", self.first_port + slot)).collect()
    }

    fn wait_for<T>(&self, what: &str, check: impl Fn(&Observed) -> Option<T>) -> T {
        let began = Instant::now();
        loop {
            if let Some(result) = check(&lock(&self.observed)) {
                return result;
            }
            assert!(began.elapsed() < STEP_TIMEOUT, "timed out waiting for {what}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits for the next line with this prefix after the first `skip` lines, and returns its rest.
    fn line(&self, skip: usize, prefix: &str) -> String {
        self.wait_for(prefix, |observed| {
            observed.lines[skip..]
                .iter()
                .find_map(|line| Some(line.split_once(prefix)?.1.to_owned()))
        })
    }

    fn start(&mut self, slot: u16) -> Result<()> {
        let skip = lock(&self.observed).lines.len();
        self.started += 1;
        let http = format!("127.0.0.1:{}", self.first_port + 200 + self.started);
        let child = Command::new(std::env::current_exe()?)
            .args(["--exact", TEST_NAME, "--nocapture"])
            .env("SHOP_HTTP", &http)
            .env("SHOP_SEEDS", self.seeds().join(","))
            .env("SHOP_PORT", (self.first_port + slot).to_string())
            .env("SHOP_DATA_DIR", self.directory.join(slot.to_string()))
            .stdout(OwnedFd::from(self.output.try_clone()?))
            .spawn()?;
        self.instances.insert(slot, (child, http.clone()));
        self.line(skip, "listening on ");
        lock(&self.observed).in_rotation.push(http);
        Ok(())
    }

    /// Sends SIGTERM while the instance is still under load.
    fn stop(&mut self, slot: u16) -> Result<()> {
        let skip = lock(&self.observed).lines.len();
        let (child, http) = self.instances.get(&slot).ok_or("the slot is empty")?;
        let http = http.clone();
        assert!(
            Command::new("sh").args(["-c", &format!("kill {}", child.id())]).status()?.success()
        );
        let count = self.line(skip, "stopped after ");
        lock(&self.observed).in_rotation.retain(|address| *address != http);
        self.executed.insert(http, count.trim_end_matches(" RPCs").parse()?);
        let (mut child, _) = self.instances.remove(&slot).ok_or("the slot is empty")?;
        assert!(child.wait()?.success());
        Ok(())
    }

    /// Waits until the leader has reported and the clients have made progress.
    fn settle(&self) {
        let (lines, writes) =
            self.wait_for("a snapshot", |o| Some((o.lines.len(), o.writes.len())));
        self.line(lines, "report in term ");
        self.wait_for("writes", |observed| (observed.writes.len() > writes + 50).then_some(()));
    }

    fn restart_all(&mut self) -> Result<()> {
        for slot in self.instances.keys().copied().collect::<Vec<_>>() {
            self.stop(slot)?;
            self.start(slot)?;
            self.settle();
        }
        Ok(())
    }
}

#[test]
fn rolling_restarts_and_resizing_lose_nothing() -> Result<()> {
    if std::env::var_os("SHOP_SEEDS").is_some() {
        return crate::main();
    }
    let mut cluster = Cluster::new(20_000 + (std::process::id() % 40) as u16 * 300)?;
    (0..3).try_for_each(|slot| cluster.start(slot))?;
    let operator = Channel::builder(Config::default()).seeds(cluster.seeds());
    let operator = operator.bind_port(cluster.first_port + 50).store_client();
    let operator = block_on(operator.join("shop"))?;
    let stop = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> = (0..4)
        .map(|id| {
            let (observed, stop) = (Arc::clone(&cluster.observed), Arc::clone(&stop));
            std::thread::spawn(move || client(id, &observed, &stop))
        })
        .collect();

    cluster.settle();
    block_on(operator.set_voters(5))?;
    (3..5).try_for_each(|slot| cluster.start(slot))?;
    cluster.restart_all()?;
    block_on(operator.set_voters(3))?;
    (0..2).try_for_each(|slot| cluster.stop(slot))?;
    cluster.restart_all()?;
    stop.store(true, Relaxed);
    clients.into_iter().for_each(|client| client.join().expect("the client succeeds"));

    let prices = block_on(operator.map::<String, u64>("prices").replica())?;
    let observed = lock(&cluster.observed);
    // The operator has no handlers, so only the instances' errors count.
    let is_relevant = |error: &&String| !error.contains(operator.name());
    assert_eq!(observed.errors.iter().find(is_relevant), None);
    for (product, is_acknowledged) in &observed.writes {
        // A request without a response was never accepted, so it must have had no effect.
        assert_eq!(prices.get(product)?.is_some(), *is_acknowledged, "{product}");
    }
    for (instance, executed) in &cluster.executed {
        // A joining member also executes multicast requests whose callers do not know it yet and
        // ignore its responses, so the first counts may be missing.
        let is_missing = |count: &u64| !observed.rpcs[instance].contains(count);
        assert_eq!(
            (executed / 2..=*executed).find(is_missing),
            None,
            "{instance} abandoned an RPC"
        );
    }
    let term = |line: &String| line.split_once("report in term ")?.1.parse::<u64>().ok();
    let mut terms: Vec<u64> = observed.lines.iter().filter_map(term).collect();
    assert!(terms.is_sorted(), "a former leader reported after its successor");
    terms.dedup();
    assert!(terms.len() >= 5, "only {} leaders", terms.len());
    assert_eq!(operator.store_status().map(|status| status.state_losses), Some(0));
    println!(
        "{} writes, {} leaders, {} restarts",
        observed.writes.len(),
        terms.len(),
        cluster.executed.len()
    );
    Ok(())
}
