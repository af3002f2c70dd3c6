//! The parent process of `bench mcast`: starts the rounds and aggregates the results.
//!
//! Each round runs on a pool of worker processes that are rgroups members, and optionally on two
//! baselines: bare sockets (`--floor`) and JGroups members.

use super::load::{Instruction, Measurements, Report, Round};
use super::result::{BenchResult, RoundMeasurements};
use super::workers::WorkerPool;
use super::{java, machine, workers};
use crate::args::{McastArgs, MulticastOrder, Transport, WorkerArgs, WorkerRole};
use crate::failure::Failure;
use crate::output;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Runs `mcast`.
pub(super) async fn run(a: &McastArgs, json: bool) -> Result<(), Failure> {
    let workers = WorkerArgs { order: a.order, ..a.workers.clone() };
    workers::check(&workers)?;
    workers::print_link(&workers, json);
    measure(&McastArgs { workers, ..a.clone() }, "mcast", WorkerRole::Member, json).await
}

/// Runs `udp` or `tcp`, which measure only bare sockets.
pub(super) async fn bare(a: &McastArgs, transport: Transport, json: bool) -> Result<(), Failure> {
    let ordered = a.order != MulticastOrder::default();
    if a.floor || a.peer.is_some() || a.workers.loss > 0.0 || !a.slow.is_zero() || ordered {
        let message = "bare sockets do not support --floor, --peer, --loss, --slow or --order";
        return Err(Failure::usage(message));
    }
    let workers = WorkerArgs { transport, ..a.workers.clone() };
    let a = McastArgs { workers, ..a.clone() };
    measure(&a, transport.name(), WorkerRole::BareSockets, json).await
}

async fn measure(a: &McastArgs, bench: &str, peer: WorkerRole, json: bool) -> Result<(), Failure> {
    if a.senders.is_some_and(|s| s > a.workers.nodes) {
        return Err(Failure::usage(format!("--senders exceeds --nodes ({})", a.workers.nodes)));
    }
    let mut java = WorkerPool::start_comparison(&a.workers, a.peer, WorkerRole::Member).await?;
    let mut members = WorkerPool::start(&a.workers, peer).await?;
    let mut bare_sockets = match a.floor {
        true => Some(WorkerPool::start(&a.workers, WorkerRole::BareSockets).await?),
        false => None,
    };
    let mut outcome = BenchResult::new(a, bench);
    for number in 0..=u16::from(a.rounds) {
        let warm_up = number == 0;
        let round = Round {
            number,
            senders: usize::from(a.senders.unwrap_or(a.workers.nodes)),
            size: a.size,
            for_ms: if warm_up { a.warm_up } else { a.time }.as_millis() as u64,
            count: if warm_up { None } else { a.count },
            slow_us: a.slow.as_micros() as u64,
        };
        let warm_java = Round { for_ms: java::WARM_UP.as_millis() as u64, ..round };
        let timeout = a.workers.timeout;
        if warm_up && a.warm_up.is_zero() {
            continue;
        }
        let ours = run_round(&mut members, round, timeout).await?;
        if a.order != MulticastOrder::Fifo {
            check_total_order(&ours)?;
        }
        let bare = run_baseline(&mut bare_sockets, round, timeout).await?;
        let theirs =
            run_baseline(&mut java, if warm_up { warm_java } else { round }, timeout).await?;
        if !warm_up {
            outcome.add(&ours, bare.as_ref(), theirs.as_ref());
            if !json {
                output::line(&outcome.last_round());
            }
        }
    }
    match json {
        true => output::line(&outcome.json().to_string()),
        false => output::line(&outcome.summary()),
    }
    Ok(())
}

/// Runs the round on the workers of a baseline, if that baseline was requested.
async fn run_baseline(
    workers: &mut Option<WorkerPool>,
    round: Round,
    timeout: Duration,
) -> Result<Option<RoundMeasurements>, Failure> {
    match workers {
        Some(workers) => Ok(Some(run_round(workers, round, timeout).await?)),
        None => Ok(None),
    }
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
    let dropped = workers.dropped_by_sockets();
    let busy = machine::busy_us();
    workers.instruct(&Instruction::MulticastRound(round)).await;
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
    let busy = machine::busy_us().zip(busy).map(|(now, then)| now - then);
    let dropped = workers.dropped_by_sockets() - dropped;
    workers.wait_for_idle_jvms().await;
    Ok(RoundMeasurements { measurements: done.into_values().collect(), busy_us: busy, dropped })
}

/// Updates the progress line, if standard error is a terminal.
fn show_progress(label: &str, round: Round, delivered: &BTreeMap<usize, u64>) {
    if std::io::stderr().is_terminal() {
        let sum: u64 = delivered.values().sum();
        anstream::eprint!("\r{label} round {}: {sum} received\x1b[K\r", round.number);
    }
}
