//! The parent process of `bench topics`: the throughput of topics relative to raw messages.
//!
//! The same workers run the three workloads in alternation. A ratio is the median of the ratios of
//! adjacent rounds, so that a change in the machine's speed affects both sides alike.

use super::key;
use super::load::{ROUND_NUMBERS, Round};
use super::mcast::run_round;
use super::result::median;
use super::workers::{self, WorkerPool};
use crate::args::{MulticastOrder, TopicKind, TopicsArgs, Transport, WorkerArgs, WorkerRole};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde::Serialize;
use serde_json::json;
use std::time::Duration;

/// The messages per second and member in one round of each workload.
#[derive(Serialize)]
struct Rates {
    raw: f64,
    bytes: f64,
    #[serde(rename = "struct")]
    structs: f64,
}

/// Runs the command.
pub(super) async fn run(a: &TopicsArgs, json: bool) -> Result<(), Failure> {
    for transport in &a.transport {
        workers::check(&worker_args(a, *transport))?;
    }
    if !json {
        output::line(&format!("rgroups runs {}\n", key::label(&a.stack)));
        output::line("| transport | size | raw messages | topic of bytes | topic of structs |");
        output::line("|---|---|---|---|---|");
    }
    for transport in &a.transport {
        let workers = WorkerPool::start(&worker_args(a, *transport), WorkerRole::Member).await?;
        let round = Round { senders: usize::from(a.nodes), ..Round::default() };
        let mut group = Group { workers, round, timeout: a.timeout };
        for size in &a.size {
            if !a.warm_up.is_zero() {
                group.rates(*size, a.warm_up).await?;
            }
            let mut rounds = Vec::new();
            for _ in 0..a.rounds {
                rounds.push(group.rates(*size, a.time).await?);
            }
            print(a, transport.name(), *size, &rounds, json);
        }
    }
    Ok(())
}

fn worker_args(a: &TopicsArgs, transport: Transport) -> WorkerArgs {
    WorkerArgs {
        nodes: a.nodes,
        transport,
        timeout: a.timeout,
        loss: 0.0,
        link: None,
        hosts: Vec::new(),
        order: MulticastOrder::Fifo,
        stack: a.stack.clone(),
    }
}

/// The members of one transport.
struct Group {
    workers: WorkerPool,
    /// The most recent round.
    round: Round,
    timeout: Duration,
}

impl Group {
    /// Runs one round of each workload, with raw messages between the two topics.
    async fn rates(&mut self, size: usize, time: Duration) -> Result<Rates, Failure> {
        self.round.size = size;
        self.round.for_ms = time.as_millis() as u64;
        let bytes = self.rate(Some(TopicKind::Bytes)).await?;
        let raw = self.rate(None).await?;
        let structs = self.rate(Some(TopicKind::Struct)).await?;
        Ok(Rates { raw, bytes, structs })
    }

    async fn rate(&mut self, topic: Option<TopicKind>) -> Result<f64, Failure> {
        self.round.number = (self.round.number + 1) % ROUND_NUMBERS;
        self.round.topic = topic;
        let rate = run_round(&mut self.workers, self.round, self.timeout).await?.rate();
        if rate <= 0.0 {
            return Err(Failure::usage("a round sent no message").hint("increase --time"));
        }
        Ok(rate)
    }
}

/// Prints the result for one transport and size.
fn print(a: &TopicsArgs, transport: &str, size: usize, rounds: &[Rates], json: bool) {
    let median = |of: fn(&Rates) -> f64| median(rounds.iter().map(of).collect()).unwrap_or(0.0);
    let rates = Rates {
        raw: median(|r| r.raw),
        bytes: median(|r| r.bytes),
        structs: median(|r| r.structs),
    };
    let bytes_ratio = median(|r| r.bytes / r.raw);
    let struct_ratio = median(|r| r.structs / r.raw);
    if json {
        let result = json!({
            "schema": 1, "bench": "topics", "version": env!("CARGO_PKG_VERSION"),
            "transport": transport, "nodes": a.nodes, "size": size, "time_s": a.time.as_secs_f64(),
            "config": a.stack.config, "define": a.stack.define,
            "cluster_key": key::is_used(&a.stack),
            "rounds": rounds, "msgs_per_s": rates,
            "ratio_to_raw": {"bytes": bytes_ratio, "struct": struct_ratio},
        });
        output::line(&result.to_string());
    } else {
        let Rates { raw, bytes, structs } = rates;
        output::line(&format!(
            "| {transport} | {size} B | {raw:.0}/s | {bytes:.0}/s ({bytes_ratio:.2}) | \
             {structs:.0}/s ({struct_ratio:.2}) |"
        ));
    }
}
