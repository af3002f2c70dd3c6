//! The parent process of `bench rpc`: runs rounds of RPCs on a pool of worker processes and reports
//! throughput and latency.
//!
//! Reads fetch a payload from one member, and writes send one to `--copies` other members.
//! `--clients` members make RPCs, each with `--callers` concurrent tasks. `--peer` repeats the
//! rounds with JGroups members for comparison.

use super::baseline::NamedMetric;
use super::comparison::Comparison;
use super::load::{Instruction, Measurements, Report, RpcRound};
use super::result::{median, percentiles};
use super::workers::WorkerPool;
use super::{baseline, hosts, java, key, workers};
use crate::args::{RpcArgs, WorkerRole};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The metrics of one round.
struct RoundMetrics {
    /// Completed calls per second and calling member.
    rate: f64,
    calls: u64,
    wall_s: f64,
    /// p50, p99, p99.9 and the maximum, in microseconds.
    reads_us: [f64; 4],
    writes_us: [f64; 4],
    /// The machine's CPU time per call, in microseconds.
    cpu: Option<f64>,
    /// The members' CPU time per call, in microseconds.
    cpu_members: f64,
    peak_mb: f64,
}

/// Runs the command.
pub(super) async fn run(a: &RpcArgs, json: bool) -> Result<u8, Failure> {
    workers::check(&a.workers)?;
    hosts::print(&a.workers, json);
    key::print(&a.workers.stack, json);
    let nodes = a.workers.nodes;
    if a.clients.is_some_and(|c| c > nodes) {
        return Err(Failure::usage(format!("--clients exceeds --nodes ({nodes})")));
    }
    if a.copies >= nodes {
        let others = nodes - 1;
        return Err(Failure::usage(format!("--copies exceeds the {others} other members")));
    }
    let mut java = Comparison::start(&a.workers, a.peer, WorkerRole::Invoker).await?;
    let role = if a.inline_handlers { WorkerRole::InlineInvoker } else { WorkerRole::Invoker };
    let mut workers = WorkerPool::start(&a.workers, role).await?;
    if !a.warm_up.is_zero() {
        java.run(async |java| round(java, a, java::WARM_UP).await).await;
        round(&mut workers, a, a.warm_up).await?;
    }
    let (mut rows, mut java_rounds) = (Vec::new(), Vec::new());
    for number in 1..=a.rounds {
        let ours = Some(round(&mut workers, a, a.time).await?);
        let theirs = java.run(async |java| round(java, a, a.time).await).await;
        for (label, row, rows) in [("", ours, &mut rows), (", java", theirs, &mut java_rounds)] {
            let Some(row) = row else { continue };
            if !json {
                output::line(&format!("round {number}{label}: {}", row.text()));
            }
            rows.push(row);
        }
    }
    let compared: [NamedMetric<RoundMetrics>; 3] = [
        ("calls_per_s", |r| r.rate),
        ("write_p50_us", |r| r.writes_us[0]),
        ("write_p99_us", |r| r.writes_us[1]),
    ];
    let mut result = result(a, &rows);
    let text =
        summary(&rows) + &baseline::compare(&mut result, "java", &rows, &java_rounds, &compared);
    Ok(java.print(result, text, json))
}

async fn round(
    workers: &mut WorkerPool,
    a: &RpcArgs,
    time: Duration,
) -> Result<RoundMetrics, Failure> {
    let params = RpcRound {
        clients: usize::from(a.clients.unwrap_or(a.workers.nodes)),
        callers: a.callers,
        reads: a.reads,
        copies: usize::from(a.copies),
        size: a.size,
        oob: a.oob,
        for_ms: time.as_millis() as u64,
        timeout_ms: a.workers.timeout.as_millis() as u64,
    };
    let busy = workers.hosts.busy_us();
    workers.instruct(&Instruction::RpcRound(params)).await;
    let mut done: BTreeMap<usize, Measurements> = BTreeMap::new();
    // A call that times out fails in its own process; this deadline covers a process that hangs.
    let end = Instant::now() + time + a.workers.timeout * 2;
    while done.len() < workers.processes.len() {
        let (number, report) = workers.next(end, &done).await?;
        if let Report::Done(measurements) = report {
            done.insert(number, measurements);
        }
    }
    let busy = workers.hosts.busy_us().zip(busy).map(|(now, then)| now - then);
    workers.wait_for_idle_jvms().await;
    Ok(RoundMetrics::new(&done.into_values().collect::<Vec<_>>(), params.clients, busy))
}

impl RoundMetrics {
    fn new(measurements: &[Measurements], clients: usize, busy_us: Option<u64>) -> Self {
        let sum = |f: fn(&Measurements) -> u64| measurements.iter().map(f).sum::<u64>();
        let max_of = |f: fn(&Measurements) -> u64| measurements.iter().map(f).max().unwrap_or(0);
        let calls = sum(|f| f.delivered);
        let each = |us: u64| us as f64 / calls.max(1) as f64;
        let wall_s = max_of(|f| f.wall_us) as f64 / 1e6;
        Self {
            rate: calls as f64 / clients.max(1) as f64 / wall_s.max(1e-6),
            calls,
            wall_s,
            reads_us: percentiles(measurements.iter().flat_map(|f| &f.latency)),
            writes_us: percentiles(measurements.iter().flat_map(|f| &f.writes)),
            cpu: busy_us.map(each),
            cpu_members: each(sum(|f| f.cpu_us)),
            peak_mb: max_of(|f| f.peak_kb) as f64 / 1e3,
        }
    }

    fn text(&self) -> String {
        let ([r50, r99, ..], [w50, w99, ..]) = (self.reads_us, self.writes_us);
        format!(
            "{:.0} calls/s per member; reads p50 {r50:.0} µs, p99 {r99:.0} µs; writes p50 {w50:.0} µs, p99 {w99:.0} µs; {:.1} µs of CPU each",
            self.rate, self.cpu_members,
        )
    }

    fn json(&self) -> Value {
        let latency = |[p50, p99, p999, max]: [f64; 4]| json!({"p50": p50, "p99": p99, "p99.9": p999, "max": max});
        json!({
            "calls_per_s": self.rate.round(), "calls": self.calls, "wall_s": self.wall_s,
            "read_us": latency(self.reads_us), "write_us": latency(self.writes_us),
            "cpu_us_per_call": self.cpu, "cpu_us_per_call_members": self.cpu_members,
            "peak_mb": self.peak_mb,
        })
    }
}

fn medians(rows: &[RoundMetrics]) -> impl Fn(fn(&RoundMetrics) -> Option<f64>) -> Option<f64> {
    |of| median(rows.iter().filter_map(of).collect())
}

fn summary(rows: &[RoundMetrics]) -> String {
    let median = |of| medians(rows)(of).unwrap_or(0.0);
    format!(
        "median:  {:.0} calls/s per member; reads p50 {:.0} µs, p99 {:.0} µs; writes p50 {:.0} µs, p99 {:.0} µs; {:.1} µs of CPU each",
        median(|r| Some(r.rate)),
        median(|r| Some(r.reads_us[0])),
        median(|r| Some(r.reads_us[1])),
        median(|r| Some(r.writes_us[0])),
        median(|r| Some(r.writes_us[1])),
        median(|r| Some(r.cpu_members)),
    )
}

fn result(a: &RpcArgs, rows: &[RoundMetrics]) -> Value {
    let median = medians(rows);
    json!({
        "schema": 1, "bench": "rpc", "version": env!("CARGO_PKG_VERSION"),
        "transport": a.workers.transport.name(), "nodes": a.workers.nodes,
        "clients": a.clients.unwrap_or(a.workers.nodes), "callers": a.callers, "reads": a.reads,
        "copies": a.copies, "size": a.size, "oob": a.oob, "time_s": a.time.as_secs_f64(),
        "link": super::network::json(a.workers.link), "hosts": hosts::json(&a.workers),
        "inline_handlers": a.inline_handlers,
        "config": a.workers.stack.config, "define": a.workers.stack.define,
        "cluster_key": key::is_used(&a.workers.stack),
        "rounds": rows.iter().map(RoundMetrics::json).collect::<Vec<_>>(),
        "median": {
            "calls_per_s": median(|r| Some(r.rate)),
            "cpu_us_per_call": median(|r| Some(r.cpu_members)),
            "read_p50_us": median(|r| Some(r.reads_us[0])),
            "read_p99_us": median(|r| Some(r.reads_us[1])),
            "write_p50_us": median(|r| Some(r.writes_us[0])),
            "write_p99_us": median(|r| Some(r.writes_us[1])),
            "peak_mb": median(|r| Some(r.peak_mb)),
        },
    })
}
