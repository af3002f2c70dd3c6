//! The parent process of the latency benchmarks: `rtt` (unicast round trips) and `rsvp`
//! (synchronous multicasts).
//!
//! Each round runs on a pool of worker processes that are rgroups members, and optionally on
//! JGroups members.

use super::baseline::NamedMetric;
use super::comparison::Comparison;
use super::load::{Instruction, LatencyRound, Measurements, Report};
use super::result::{median, percentiles};
use super::workers::WorkerPool;
use super::{baseline, hosts, java, key, workers};
use crate::args::{CallArgs, Level, WorkerRole};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Instant;

/// The metrics of one round.
struct RoundMetrics {
    /// p50, p99, p99.9 and the maximum, in microseconds.
    latency_us: [f64; 4],
    calls: u64,
    wall_s: f64,
    /// The CPU time of all members per call, in microseconds.
    cpu: f64,
}

/// Runs `rsvp` at `level`, or `rtt` if there is no level. With `topic`, the members publish, and
/// their raw multicasts are a further baseline.
pub(super) async fn run(
    a: &CallArgs,
    level: Option<Level>,
    topic: bool,
    json: bool,
) -> Result<u8, Failure> {
    workers::check(&a.workers)?;
    hosts::print(&a.workers, json);
    key::print(&a.workers.stack, json);
    let timeout_ms = a.workers.timeout.as_millis() as u64;
    let mut java = Comparison::start(&a.workers, a.peer, WorkerRole::Caller).await?;
    let role = if a.pumped { WorkerRole::Pumped } else { WorkerRole::Caller };
    let mut workers = WorkerPool::start(&a.workers, role).await?;
    let calls = |count| LatencyRound { level, topic, count, size: a.size, timeout_ms };
    let raw_calls = |count| LatencyRound { topic: false, ..calls(count) };
    if a.warm_up > 0 {
        java.run(async |java| {
            let began = Instant::now();
            while began.elapsed() < java::WARM_UP {
                round(java, calls(a.warm_up), a).await?;
            }
            Ok(())
        })
        .await;
        round(&mut workers, calls(a.warm_up), a).await?;
        if topic {
            round(&mut workers, raw_calls(a.warm_up), a).await?;
        }
    }
    let mut rows = Vec::new();
    let mut raw_rounds = Vec::new();
    let mut java_rounds = Vec::new();
    for number in 1..=a.rounds {
        let ours = Some(round(&mut workers, calls(a.count), a).await?);
        let raw =
            if topic { Some(round(&mut workers, raw_calls(a.count), a).await?) } else { None };
        let theirs = java.run(async |java| round(java, calls(a.count), a).await).await;
        let all = [
            ("", ours, &mut rows),
            (", raw", raw, &mut raw_rounds),
            (", java", theirs, &mut java_rounds),
        ];
        for (label, row, rows) in all {
            let Some(row) = row else { continue };
            if !json {
                output::line(&format!("round {number}{label}: {}", row.text()));
            }
            rows.push(row);
        }
    }
    let median = |of: fn(&RoundMetrics) -> f64| median(rows.iter().map(of).collect());
    let (p50, p99) = (median(|r| r.latency_us[0]), median(|r| r.latency_us[1]));
    let mut result = json!({
        "schema": 1, "bench": if level.is_some() { "rsvp" } else { "rtt" },
        "version": env!("CARGO_PKG_VERSION"), "transport": a.workers.transport.name(),
        "nodes": a.workers.nodes, "size": a.size, "count": a.count,
        "level": level, "order": a.workers.order.name(), "pumped": a.pumped,
        "topic": topic.then_some("string"),
        "link": super::network::json(a.workers.link), "hosts": hosts::json(&a.workers),
        "config": a.workers.stack.config, "define": a.workers.stack.define,
        "cluster_key": key::is_used(&a.workers.stack),
        "rounds": rows.iter().map(RoundMetrics::json).collect::<Vec<_>>(),
        "median": {
            "latency_p50_us": p50, "latency_p99_us": p99,
            "latency_p99.9_us": median(|r| r.latency_us[2]),
            "cpu_us_per_call": median(|r| r.cpu),
        },
    });
    let compared: [NamedMetric<RoundMetrics>; 2] =
        [("latency_p50_us", |r| r.latency_us[0]), ("latency_p99_us", |r| r.latency_us[1])];
    let mut text =
        format!("median:  p50 {:.1} µs, p99 {:.1} µs", p50.unwrap_or(0.0), p99.unwrap_or(0.0));
    text += &baseline::compare(&mut result, "raw", &rows, &raw_rounds, &compared);
    text += &baseline::compare(&mut result, "java", &rows, &java_rounds, &compared);
    Ok(java.print(result, text, json))
}

async fn round(
    workers: &mut WorkerPool,
    calls: LatencyRound,
    a: &CallArgs,
) -> Result<RoundMetrics, Failure> {
    workers.instruct(&Instruction::LatencyRound(calls)).await;
    let mut done: BTreeMap<usize, Measurements> = BTreeMap::new();
    // The caller times out and reports each call itself; this deadline covers an unresponsive
    // caller.
    let longest = a.workers.timeout * u32::try_from(calls.count).unwrap_or(u32::MAX).min(1_000);
    let end = Instant::now() + longest;
    while done.len() < workers.processes.len() {
        let (number, report) = workers.next(end, &done).await?;
        if let Report::Done(measurements) = report {
            done.insert(number, measurements);
        }
    }
    let cpu: u64 = done.values().map(|f| f.cpu_us).sum();
    let wall = done.values().map(|f| f.wall_us).max().unwrap_or(0);
    workers.wait_for_idle_jvms().await;
    Ok(RoundMetrics {
        latency_us: percentiles(done.values().flat_map(|f| &f.latency)),
        calls: calls.count,
        wall_s: wall as f64 / 1e6,
        cpu: cpu as f64 / calls.count.max(1) as f64,
    })
}

impl RoundMetrics {
    fn text(&self) -> String {
        let [p50, p99, p999, max] = self.latency_us;
        let (calls, cpu) = (self.calls, self.cpu);
        format!(
            "{calls} calls: p50 {p50:.1} µs, p99 {p99:.1} µs, p99.9 {p999:.1} µs, max {max:.1} µs, {cpu:.1} µs of CPU each"
        )
    }

    fn json(&self) -> Value {
        let [p50, p99, p999, max] = self.latency_us;
        json!({
            "latency_us": {"p50": p50, "p99": p99, "p99.9": p999, "max": max},
            "calls": self.calls, "wall_s": self.wall_s, "cpu_us_per_call": self.cpu,
        })
    }
}
