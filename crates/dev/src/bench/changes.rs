//! The parent process of `join` and `crash`: kills and starts members, and measures when the others
//! install the new view.
//!
//! Each round kills one [worker](super::watcher) and starts a replacement. `--peer` repeats the
//! rounds with JGroups members for comparison.

use super::comparison::Comparison;
use super::load::Report;
use super::result::median;
use super::workers::{READY_TIMEOUT, WorkerPool};
use super::{baseline, clock, hosts, key, workers};
use crate::args::{ChangeArgs, WorkerRole};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The membership change that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Join,
    Crash,
}

impl Change {
    fn name(self) -> &'static str {
        match self {
            Change::Join => "join",
            Change::Crash => "crash",
        }
    }
}

/// The timings of one crash and the following join, in milliseconds.
struct RoundMetrics {
    /// The times from the kill until the first and the last survivor installed the new view.
    removal_ms: (f64, f64),
    /// The duration of the new member's `connect`.
    join_ms: f64,
    /// The time from the start of `connect` until the last member installed the new view.
    view_installed: f64,
    /// The maximum error of these times in microseconds, if the members have separate clocks.
    clock_error_us: Option<f64>,
}

/// Two intervals in milliseconds, and their maximum error due to separate clocks in microseconds.
type Timings = ((f64, f64), Option<f64>);

/// A function that extracts one metric from a round.
type MetricFn = fn(&RoundMetrics) -> f64;

/// Starts the members in `workers`, which must be empty, and runs all rounds. Also returns the join
/// time of the first member, in milliseconds.
async fn rounds(
    workers: &mut WorkerPool,
    a: &ChangeArgs,
    change: Change,
    json: bool,
) -> Result<(f64, Vec<RoundMetrics>), Failure> {
    let ((first_join_ms, _), _) = add_member(workers, READY_TIMEOUT).await?;
    for _ in 1..a.workers.nodes {
        add_member(workers, READY_TIMEOUT).await?;
    }
    if !json && change == Change::Join {
        output::line(&format!(
            "first {} started the group in {first_join_ms:.1} ms",
            workers.label
        ));
    }
    let mut rows = Vec::new();
    for number in 1..=a.rounds {
        let (removal_ms, removal_error) = kill_member(workers, a).await?;
        let ((join_ms, view_installed), join_error) =
            add_member(workers, a.workers.timeout).await?;
        let clock_error_us = removal_error.zip(join_error).map(|(a, b)| a.max(b));
        let row = RoundMetrics { removal_ms, join_ms, view_installed, clock_error_us };
        if !json {
            output::line(&format!("round {number} ({}): {}", workers.label, row.text(change)));
        }
        rows.push(row);
    }
    Ok((first_join_ms, rows))
}

/// Runs the command.
pub(super) async fn run(a: &ChangeArgs, change: Change, json: bool) -> Result<u8, Failure> {
    workers::check(&a.workers)?;
    hosts::print(&a.workers, json);
    key::print(&a.workers.stack, json);
    let mut java = Comparison::new(&a.workers, a.peer, WorkerRole::Watcher)?;
    let java_rounds = java.run(async |java| rounds(java, a, change, json).await).await;
    java.stop();
    let mut workers = WorkerPool::new(&a.workers, WorkerRole::Watcher)?;
    let (first_join_ms, rows) = rounds(&mut workers, a, change, json).await?;
    let clock_error_us = rows.iter().filter_map(|r| r.clock_error_us).reduce(f64::max);
    let median_of = |of: MetricFn| median(rows.iter().map(of).collect()).unwrap_or(0.0);
    let max_of = |of: MetricFn| rows.iter().map(of).fold(0.0, f64::max);
    let (first, last) = match change {
        Change::Join => {
            (RoundMetrics::join_ms as MetricFn, RoundMetrics::view_installed as MetricFn)
        }
        Change::Crash => {
            (RoundMetrics::first_removal_ms as MetricFn, RoundMetrics::last_removal_ms as MetricFn)
        }
    };
    let mut result = json!({
        "schema": 1, "bench": change.name(), "version": env!("CARGO_PKG_VERSION"),
        "transport": a.workers.transport.name(), "nodes": a.workers.nodes, "count": a.rounds,
        "oldest": a.oldest, "first_member_ms": first_join_ms, "clock_error_us": clock_error_us,
        "link": super::network::json(a.workers.link), "hosts": hosts::json(&a.workers),
        "config": a.workers.stack.config, "define": a.workers.stack.define,
        "cluster_key": key::is_used(&a.workers.stack),
        "rounds": rows.iter().map(RoundMetrics::json).collect::<Vec<_>>(),
        "median": {"first_ms": median_of(first), "last_ms": median_of(last),
            "alone_ms": first_join_ms},
        "max": {"first_ms": max_of(first), "last_ms": max_of(last)},
    });
    let mut java_text = String::new();
    if let Some((java_first_join_ms, theirs)) = java_rounds {
        java_text = baseline::compare(&mut result, "java", &rows, &theirs, &[("last_ms", last)]);
        baseline::compare(
            &mut result,
            "java",
            &[first_join_ms],
            &[java_first_join_ms],
            &[("alone_ms", |ms| *ms)],
        );
    }
    let (at, all) = match change {
        Change::Join => ("joined", "in all views"),
        Change::Crash => ("first view change", "last"),
    };
    let text = format!(
        "median:  {at} {:.1} ms, {all} {:.1} ms; at most {:.1} and {:.1} ms{}{java_text}",
        median_of(first),
        median_of(last),
        max_of(first),
        max_of(last),
        clock::error_text(clock_error_us)
    );
    Ok(java.print(result, text, json))
}

/// Starts a member. Returns its join time and the time until all members had the new view, in
/// milliseconds.
async fn add_member(workers: &mut WorkerPool, timeout: Duration) -> Result<Timings, Failure> {
    let number = workers.add()?;
    let size = workers.processes.len();
    let end = Instant::now() + timeout;
    let mut took = None;
    let mut view_installed = BTreeMap::new();
    while view_installed.len() < size || took.is_none() {
        match workers.next(end, &view_installed).await? {
            (n, Report::Joined { took_us }) if n == number => took = Some(took_us * 1_000),
            (n, Report::View { members, at }) if members == size => {
                view_installed.insert(n, at);
            }
            _ => {}
        }
    }
    let error_us = correct_times(workers, &mut view_installed, timeout).await?;
    // The new member does not report when it called `connect`. It installs its first view when
    // `connect` returns, so the start time is the time of that view minus the join time.
    let took = took.unwrap_or(0);
    let began = view_installed.get(&number).map_or(0, |at| at.saturating_sub(took));
    let last = view_installed.into_values().max().unwrap_or(0);
    Ok(((millis(took), millis(last.saturating_sub(began))), error_us))
}

/// Kills a member. Returns the times until the first and the last survivor had the new view, in
/// milliseconds.
async fn kill_member(workers: &mut WorkerPool, a: &ChangeArgs) -> Result<Timings, Failure> {
    let index = if a.oldest { 0 } else { workers.processes.len() - 1 };
    let mut victim = workers.processes.remove(index);
    let size = workers.processes.len();
    let began = clock::now();
    workers.kill(&mut victim).await?;
    let end = Instant::now() + a.workers.timeout;
    let mut view_installed: BTreeMap<usize, u64> = BTreeMap::new();
    while view_installed.len() < size {
        if let (n, Report::View { members, at }) = workers.next(end, &view_installed).await?
            && members == size
        {
            view_installed.insert(n, at);
        }
    }
    let error_us = correct_times(workers, &mut view_installed, a.workers.timeout).await?;
    let after = |at: Option<&u64>| millis(at.map_or(0, |at| at.saturating_sub(began)));
    Ok(((after(view_installed.values().min()), after(view_installed.values().max())), error_us))
}

/// Converts the time of each worker to this process's clock. Returns the maximum error of an
/// interval in microseconds, if the workers have separate clocks.
async fn correct_times(
    workers: &mut WorkerPool,
    times: &mut BTreeMap<usize, u64>,
    timeout: Duration,
) -> Result<Option<f64>, Failure> {
    let clocks = workers.measure_clocks(timeout).await?;
    for (worker, time) in times {
        *time = time.wrapping_add_signed(clocks.offset_ns(*worker));
    }
    Ok(clocks.error_us())
}

fn millis(ns: u64) -> f64 {
    ns as f64 / 1e6
}

impl RoundMetrics {
    /// Returns the time from the kill until the first survivor installed the new view.
    fn first_removal_ms(&self) -> f64 {
        self.removal_ms.0
    }

    /// Returns the time from the kill until the last survivor installed the new view.
    fn last_removal_ms(&self) -> f64 {
        self.removal_ms.1
    }

    /// Returns the duration of `connect`.
    fn join_ms(&self) -> f64 {
        self.join_ms
    }

    /// Returns the time from the start of `connect` until the last member installed the new view.
    fn view_installed(&self) -> f64 {
        self.view_installed
    }

    fn text(&self, change: Change) -> String {
        let (first, last) = self.removal_ms;
        match change {
            Change::Join => {
                format!(
                    "joined in {:.1} ms, in all views after {:.1} ms",
                    self.join_ms, self.view_installed
                )
            }
            Change::Crash => {
                format!("first view change after {first:.1} ms, last after {last:.1} ms")
            }
        }
    }

    fn json(&self) -> Value {
        json!({
            "gone_first_ms": self.removal_ms.0, "gone_all_ms": self.removal_ms.1,
            "joined_ms": self.join_ms, "seen_by_all_ms": self.view_installed,
        })
    }
}
