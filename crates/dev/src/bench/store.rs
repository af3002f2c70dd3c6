//! The parent process of `store`: measures three durable voters through one client, and optionally
//! a three-member etcd in alternating rounds.

use super::baseline::{self, NamedMetric};
use super::etcd::Etcd;
use super::key;
use super::load::{Instruction, Measurements, Report, StoreRound};
use super::result::{median, percentiles};
use super::store_member::{CALLERS, VALUE_SIZE, VOTERS, directory, run_round};
use super::workers::{self, WorkerPool};
use crate::args::{MulticastOrder, StoreArgs, WorkerArgs, WorkerRole};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The metrics of one round.
#[derive(Serialize)]
struct RoundMetrics {
    write_p50_us: f64,
    write_p99_us: f64,
    puts_per_s: f64,
    gets_per_s: f64,
}

const METRICS: [NamedMetric<RoundMetrics>; 4] = [
    ("write_p50_us", |r| r.write_p50_us),
    ("write_p99_us", |r| r.write_p99_us),
    ("puts_per_s", |r| r.puts_per_s),
    ("gets_per_s", |r| r.gets_per_s),
];

/// The parent of all data directories, which is removed on drop.
struct DataDirectory(PathBuf);

impl Drop for DataDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Runs the command.
pub(super) async fn run(a: &StoreArgs, json: bool) -> Result<(), Failure> {
    let worker_args = worker_args(a);
    workers::check(&worker_args)?;
    key::print(&a.stack, json);
    let path = directory(&workers::cluster_name());
    std::fs::create_dir(&path)
        .map_err(|e| Failure::run(format!("cannot create {}: {e}", path.display())))?;
    let data = DataDirectory(path);
    let etcd = match &a.etcd {
        Some(program) => Some(Etcd::start(program, &data.0).await?),
        None => None,
    };
    let mut workers = WorkerPool::start(&worker_args, WorkerRole::Store).await?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    // Round 0 is the warm-up.
    for number in u8::from(a.warm_up.is_zero())..=a.rounds {
        let time = if number == 0 { a.warm_up } else { a.time };
        let record = |label: &str, rounds: &mut Vec<RoundMetrics>, metrics: RoundMetrics| {
            if number == 0 {
                return;
            }
            if !json {
                output::line(&format!("round {number}{label}: {}", metrics.text()));
            }
            rounds.push(metrics);
        };
        let limit = time + a.timeout;
        let on_workers = async |params| measure_workers(&mut workers, params, limit).await;
        record("", &mut ours, round(time, on_workers).await?);
        if let Some(etcd) = &etcd {
            let on_etcd = async |params| measure_etcd(etcd, params, limit).await;
            record(", etcd", &mut theirs, round(time, on_etcd).await?);
        }
    }
    let [write_p50_us, write_p99_us, puts_per_s, gets_per_s] =
        METRICS.map(|(_, of)| median(ours.iter().map(of).collect()).unwrap_or(0.0));
    let medians = RoundMetrics { write_p50_us, write_p99_us, puts_per_s, gets_per_s };
    let mut result = json!({
        "schema": 1, "bench": "store", "version": env!("CARGO_PKG_VERSION"),
        "transport": a.transport.name(), "nodes": VOTERS, "size": VALUE_SIZE, "callers": CALLERS,
        "time_s": a.time.as_secs_f64(), "config": a.stack.config, "define": a.stack.define,
        "cluster_key": key::is_used(&a.stack),
        "rounds": ours, "median": medians,
    });
    let comparison = baseline::compare(&mut result, "etcd", &ours, &theirs, &METRICS);
    if json {
        output::line(&result.to_string());
    } else {
        output::line(&format!("median:  {}{comparison}", medians.text()));
    }
    Ok(())
}

fn worker_args(a: &StoreArgs) -> WorkerArgs {
    WorkerArgs {
        nodes: VOTERS + 1,
        transport: a.transport,
        timeout: a.timeout,
        loss: 0.0,
        link: None,
        hosts: Vec::new(),
        order: MulticastOrder::Fifo,
        stack: a.stack.clone(),
    }
}

/// Runs each of the three workloads for `time`.
async fn round(
    time: Duration,
    mut measure: impl AsyncFnMut(StoreRound) -> Result<Measurements, Failure>,
) -> Result<RoundMetrics, Failure> {
    let for_ms = time.as_millis() as u64;
    let single = measure(StoreRound { callers: 1, is_read: false, for_ms }).await?;
    let puts = measure(StoreRound { callers: CALLERS, is_read: false, for_ms }).await?;
    let gets = measure(StoreRound { callers: CALLERS, is_read: true, for_ms }).await?;
    let [write_p50_us, write_p99_us, ..] = percentiles(single.latency.iter());
    let rate = |m: &Measurements| m.delivered as f64 * 1e6 / m.wall_us.max(1) as f64;
    Ok(RoundMetrics {
        write_p50_us,
        write_p99_us,
        puts_per_s: rate(&puts),
        gets_per_s: rate(&gets),
    })
}

async fn measure_workers(
    workers: &mut WorkerPool,
    params: StoreRound,
    limit: Duration,
) -> Result<Measurements, Failure> {
    workers.processes[usize::from(VOTERS)].instruct(&Instruction::StoreRound(params)).await;
    let voters: BTreeMap<usize, ()> = (0..usize::from(VOTERS)).map(|n| (n, ())).collect();
    let end = Instant::now() + limit;
    loop {
        if let (_, Report::Done(measurements)) = workers.next(end, &voters).await? {
            return Ok(measurements);
        }
    }
}

async fn measure_etcd(
    etcd: &Etcd,
    params: StoreRound,
    limit: Duration,
) -> Result<Measurements, Failure> {
    let outcome = tokio::time::timeout(limit, run_round(&etcd.client, params)).await;
    let outcome = outcome.unwrap_or_else(|_| Err("the round timed out".to_owned()));
    outcome.map_err(|e| Failure::run(format!("benchmark failed in etcd: {e}")))
}

impl RoundMetrics {
    fn text(&self) -> String {
        let RoundMetrics { write_p50_us, write_p99_us, puts_per_s, gets_per_s } = self;
        format!(
            "one caller: put p50 {write_p50_us:.0} µs, p99 {write_p99_us:.0} µs; \
             {CALLERS} callers: {puts_per_s:.0} puts/s, {gets_per_s:.0} gets/s"
        )
    }
}
