//! The parent process of `bench mcast`: starts the rounds and aggregates the results.
//!
//! Each round runs on a pool of worker processes that are rgroups members, and optionally on
//! JGroups members.
//!
//! These rounds are limited only by flow control, so their median rate is the *capacity*. With
//! `--load`, the members then run rounds at fixed percentages of it.

use super::comparison::Comparison;
use super::load::{Instruction, Measurements, ROUND_NUMBERS, Report, Round};
use super::result::{BenchResult, RoundMeasurements};
use super::workers::WorkerPool;
use super::{hosts, java, key, machine, workers};
use crate::args::{McastArgs, MulticastOrder, WorkerArgs, WorkerRole};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Runs `mcast`.
pub(super) async fn run(a: &McastArgs, json: bool) -> Result<u8, Failure> {
    let workers = WorkerArgs { order: a.order, ..a.workers.clone() };
    workers::check(&workers)?;
    hosts::print(&workers, json);
    key::print(&workers.stack, json);
    measure(&McastArgs { workers, ..a.clone() }, json).await
}

async fn measure(a: &McastArgs, json: bool) -> Result<u8, Failure> {
    if a.senders.is_some_and(|s| s > a.workers.nodes) {
        return Err(Failure::usage(format!("--senders exceeds --nodes ({})", a.workers.nodes)));
    }
    let mut java = Comparison::start(&a.workers, a.peer, WorkerRole::Member).await?;
    let mut members = WorkerPool::start(&a.workers, WorkerRole::Member).await?;
    let mut outcome = BenchResult::new(a);
    let timeout = a.workers.timeout;
    let mut round = Round {
        senders: usize::from(a.senders.unwrap_or(a.workers.nodes)),
        size: a.size,
        topic: a.topic,
        slow_us: a.slow.as_micros() as u64,
        ..Round::default()
    };
    for number in u16::from(a.warm_up.is_zero())..=u16::from(a.rounds) {
        let warm_up = number == 0;
        round.number = number;
        round.for_ms = if warm_up { a.warm_up } else { a.time }.as_millis() as u64;
        round.count = if warm_up { None } else { a.count };
        let ours = run_members(&mut members, round, a).await?;
        let for_ms = if warm_up { java::WARM_UP.as_millis() as u64 } else { round.for_ms };
        let theirs =
            java.run(async |java| run_round(java, Round { for_ms, ..round }, timeout).await).await;
        if !warm_up {
            outcome.add(&ours, theirs.as_ref());
            if !json {
                output::line(&outcome.last_round());
            }
        }
    }
    java.stop();
    let (mut result, mut text) = (outcome.json(), outcome.summary());
    if !a.load.is_empty() {
        let (loads, lines) = offer_loads(&mut members, round, outcome.rate(), a, json).await?;
        result["loads"] = loads;
        text += &lines;
    }
    Ok(java.print(result, text, json))
}

/// Repeats `round` at each percentage in `--load` of `capacity`, which is in messages per second
/// from all senders. Returns the results as a JSON array and as lines of text.
async fn offer_loads(
    members: &mut WorkerPool,
    mut round: Round,
    capacity: f64,
    a: &McastArgs,
    json: bool,
) -> Result<(Value, String), Failure> {
    if capacity <= 0.0 {
        return Err(Failure::usage("cannot apply --load: the measured rounds sent no message")
            .hint("increase --time or --count"));
    }
    let (mut loads, mut text) = (Vec::new(), String::new());
    for percent in &a.load {
        let offered = capacity * f64::from(*percent) / 100.0;
        let rate = offered / round.senders as f64;
        round.rate = Some(rate);
        // A count, unlike a deadline, makes a sender that falls behind send every message.
        round.count = a.count.or(Some((rate * a.time.as_secs_f64()).ceil() as u64));
        let mut outcome = BenchResult::new(a);
        for _ in 0..a.rounds {
            round.number = (round.number + 1) % ROUND_NUMBERS;
            outcome.add(&run_members(members, round, a).await?, None);
            if !json {
                output::line(&format!("{percent} % load, {}", outcome.last_round()));
            }
        }
        let result = outcome.json();
        loads.push(json!({
            "percent": percent, "offered_msgs_per_s": offered,
            "rounds": result["rounds"], "median": result["median"],
            "clock_error_us": result["clock_error_us"],
        }));
        text += &format!(
            "\nat {percent} %: {offered:.0} msg/s offered, {:.0} msg/s received, {}",
            outcome.rate(),
            outcome.latency_text()
        );
    }
    Ok((loads.into(), text))
}

/// Runs one round on the measured workers, and verifies the order that `--order` promises.
async fn run_members(
    members: &mut WorkerPool,
    round: Round,
    a: &McastArgs,
) -> Result<RoundMeasurements, Failure> {
    let measured = run_round(members, round, a.workers.timeout).await?;
    if a.order != MulticastOrder::Fifo {
        check_total_order(&measured)?;
    }
    Ok(measured)
}

/// Fails unless every member received all messages in the same order.
fn check_total_order(round: &RoundMeasurements) -> Result<(), Failure> {
    let mut orders = round.measurements.iter().map(|f| f.order);
    let first = orders.next();
    match orders.all(|o| Some(o) == first) {
        true => Ok(()),
        false => Err(Failure::run("total order violated: members' delivery orders differ")),
    }
}

/// Runs one round on all workers. Fails if the unfinished workers make no progress for `timeout`.
async fn run_round(
    workers: &mut WorkerPool,
    round: Round,
    timeout: Duration,
) -> Result<RoundMeasurements, Failure> {
    let mut clocks = workers.measure_clocks(timeout).await?;
    let (dropped, busy) = (machine::dropped_by_sockets(), workers.hosts.busy_us());
    for process in &mut workers.processes {
        let round = Round { clock_offset_ns: clocks.offset_ns(process.number), ..round };
        process.instruct(&Instruction::MulticastRound(round)).await;
    }
    let mut done: BTreeMap<usize, Measurements> = BTreeMap::new();
    let mut delivered = BTreeMap::new();
    let mut end = Instant::now() + timeout;
    while done.len() < workers.processes.len() {
        let (index, report) = workers.next(end, &done).await.map_err(|f| {
            let counts: Vec<String> = delivered.values().map(u64::to_string).collect();
            f.hint(format!("messages received so far, per worker: {}", counts.join(", ")))
        })?;
        match report {
            Report::Done(measurements) => {
                done.insert(index, measurements);
                end = Instant::now() + timeout;
            }
            Report::Progress { delivered: n } => {
                // An unchanged count is not progress.
                if delivered.insert(index, n) != Some(n) {
                    end = Instant::now() + timeout;
                }
                show_progress(workers.label, round, &delivered);
            }
            _ => {}
        }
    }
    let busy_us = workers.hosts.busy_us().zip(busy).map(|(now, then)| now - then);
    let measurements: Vec<_> = done.into_values().collect();
    let dropped = workers.hosts.dropped(machine::dropped_by_sockets() - dropped, &measurements);
    clocks.include_drift(&workers.measure_clocks(timeout).await?);
    workers.wait_for_idle_jvms().await;
    Ok(RoundMeasurements { measurements, busy_us, dropped, clock_error_us: clocks.error_us() })
}

/// Updates the progress line, if standard error is a terminal.
fn show_progress(label: &str, round: Round, delivered: &BTreeMap<usize, u64>) {
    if std::io::stderr().is_terminal() {
        let sum: u64 = delivered.values().sum();
        anstream::eprint!("\r{label} round {}: {sum} received\x1b[K\r", round.number);
    }
}
