//! Aggregates the workers' measurements into the result of a multicast benchmark.
//!
//! The output calls the JGroups baseline `java`.

use super::baseline::NamedMetric;
use super::load::{Measurements, histogram};
use super::{baseline, clock, hosts, key};
use crate::args::McastArgs;
use serde_json::{Value, json};
use std::time::Duration;

/// The raw measurements of one round.
#[derive(Debug)]
pub(super) struct RoundMeasurements {
    /// The measurements of each worker.
    pub(super) measurements: Vec<Measurements>,
    /// The CPU time of the whole machine, in microseconds, if the workers ran on this machine.
    pub(super) busy_us: Option<u64>,
    /// The number of datagrams dropped because a receive buffer was full.
    pub(super) dropped: u64,
    /// The maximum error of a latency in microseconds, if the workers have separate clocks.
    pub(super) clock_error_us: Option<f64>,
}

/// The metrics of one round.
#[derive(Clone, Debug)]
struct RoundMetrics {
    /// Messages received per second and member.
    rate: f64,
    /// The duration of the round at the slowest member, in seconds.
    wall_s: f64,
    /// The machine's CPU time per received message, in microseconds.
    cpu: Option<f64>,
    /// The workers' CPU time per received message, in microseconds.
    cpu_members: f64,
    delivered: u64,
    /// The latency at each of [`PERCENTILES`], in microseconds.
    latency_us: [f64; 4],
    clock_error_us: Option<f64>,
    peak_mb: f64,
    retransmitted: u64,
    datagrams_sent: u64,
    dropped: u64,
    /// The longest time that any member spent blocked on credit, in milliseconds.
    blocked_ms: u64,
    /// The number of event-loop iterations of all members.
    turns: u64,
    /// System calls per received message; only rgroups members count them.
    system_calls: Option<f64>,
}

/// The reported percentiles.
const PERCENTILES: [f64; 4] = [50.0, 99.0, 99.9, 100.0];

impl RoundMetrics {
    fn new(m: &RoundMeasurements) -> Self {
        let sum = |f: fn(&Measurements) -> u64| m.measurements.iter().map(f).sum::<u64>();
        let max_of = |f: fn(&Measurements) -> u64| m.measurements.iter().map(f).max().unwrap_or(0);
        let delivered = sum(|f| f.delivered);
        let each = |us: u64| us as f64 / delivered.max(1) as f64;
        let wall_s = max_of(|f| f.wall_us) as f64 / 1e6;
        Self {
            rate: delivered as f64 / m.measurements.len().max(1) as f64 / wall_s.max(1e-6),
            wall_s,
            cpu: m.busy_us.map(each),
            cpu_members: each(sum(|f| f.cpu_us)),
            delivered,
            latency_us: percentiles(m.measurements.iter().flat_map(|f| &f.latency)),
            clock_error_us: m.clock_error_us,
            peak_mb: max_of(|f| f.peak_kb) as f64 / 1e3,
            retransmitted: sum(|f| f.retransmitted),
            datagrams_sent: sum(|f| f.datagrams_sent),
            dropped: m.dropped,
            blocked_ms: max_of(|f| f.blocked_ms),
            turns: sum(|f| f.turns),
            system_calls: Some(sum(|f| f.system_calls)).filter(|n| *n > 0).map(each),
        }
    }

    fn json(&self, size: usize) -> Value {
        let [p50, p99, p999, max] = self.latency_us;
        json!({
            "msgs_per_s": self.rate.round(), "mb_per_s": self.rate * size as f64 / 1e6,
            "wall_s": self.wall_s, "cpu_us_per_delivery": self.cpu,
            "cpu_us_per_delivery_members": self.cpu_members, "delivered": self.delivered,
            "latency_us": {"p50": p50, "p99": p99, "p99.9": p999, "max": max},
            "clock_error_us": self.clock_error_us,
            "peak_mb": self.peak_mb, "retransmitted": self.retransmitted,
            "datagrams_sent": self.datagrams_sent, "datagrams_dropped": self.dropped,
            "blocked_ms": self.blocked_ms, "turns": self.turns,
            "system_calls_per_delivery": self.system_calls,
        })
    }

    fn text(&self, size: usize) -> String {
        let cpu = cpu_text(self.cpu, self.cpu_members);
        let mut text = format!(
            "{:>9.0} msg/s {:>7.1} MB/s per member, {cpu}, {:.0} MB",
            self.rate,
            self.rate * size as f64 / 1e6,
            self.peak_mb,
        );
        if self.retransmitted + self.dropped > 0 {
            text += &format!(", {} retransmitted, {} dropped", self.retransmitted, self.dropped);
        }
        text
    }
}

/// Formats the machine's CPU time per delivery, or the workers' if that is unknown.
fn cpu_text(machine_us: Option<f64>, members_us: f64) -> String {
    match machine_us {
        Some(us) => format!("{us:.3} µs of CPU per delivery"),
        None => format!("{members_us:.3} µs of process CPU per delivery"),
    }
}

/// Converts pairs of nanoseconds and count to percentiles in microseconds.
pub(super) fn percentiles<'a>(values: impl Iterator<Item = &'a (u64, u64)>) -> [f64; 4] {
    let Some(mut all) = histogram() else { return [0.0; 4] };
    values.for_each(|(v, n)| all.saturating_record_n(*v, *n));
    PERCENTILES.map(|p| all.value_at_percentile(p) as f64 / 1e3)
}

/// Returns the median; for an even number of values, the mean of the middle two.
pub(super) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let n = values.len();
    match n {
        0 => None,
        _ => Some((values[(n - 1) / 2] + values[n / 2]) / 2.0),
    }
}

/// One round, and the round of JGroups that ran immediately after it.
#[derive(Debug)]
struct Round {
    /// The workload that is being measured.
    ours: RoundMetrics,
    /// The JGroups baseline.
    java: Option<RoundMetrics>,
}

/// The results of all rounds of a workload.
pub(super) struct BenchResult {
    parameters: Value,
    size: usize,
    rounds: Vec<Round>,
}

impl BenchResult {
    pub(super) fn new(a: &McastArgs) -> Self {
        let parameters = json!({
            "schema": 1, "bench": "mcast", "version": env!("CARGO_PKG_VERSION"),
            "transport": a.workers.transport.name(), "nodes": a.workers.nodes,
            "senders": a.senders.unwrap_or(a.workers.nodes), "size": a.size, "order": a.order.name(), "count": a.count,
            "time_s": a.count.is_none().then_some(Duration::as_secs_f64(&a.time)),
            "loss": a.workers.loss, "slow_s": a.slow.as_secs_f64(),
            "link": super::network::json(a.workers.link), "hosts": hosts::json(&a.workers),
            "topic": a.topic,
            "config": a.workers.stack.config, "define": a.workers.stack.define,
            "cluster_key": key::is_used(&a.workers.stack),
        });
        Self { parameters, size: a.size, rounds: Vec::new() }
    }

    pub(super) fn add(&mut self, ours: &RoundMeasurements, java: Option<&RoundMeasurements>) {
        let java = java.map(RoundMetrics::new);
        self.rounds.push(Round { ours: RoundMetrics::new(ours), java });
    }

    /// Formats the most recent round as text.
    pub(super) fn last_round(&self) -> String {
        let Some(round) = self.rounds.last() else { return String::new() };
        let mut text = format!("round {}: {}", self.rounds.len(), round.ours.text(self.size));
        if let Some(java) = &round.java {
            text += &format!("\n  java: {}", java.text(self.size));
        }
        text
    }

    fn median(&self, of: impl Fn(&RoundMetrics) -> Option<f64>) -> Option<f64> {
        median(self.rounds.iter().filter_map(|r| of(&r.ours)).collect())
    }

    /// Returns the median of the per-round ratios of rgroups to JGroups.
    fn ratio(&self, of: impl Fn(&RoundMetrics) -> Option<f64>) -> Option<f64> {
        let each = |round: &Round| {
            let theirs = of(round.java.as_ref()?)?;
            of(&round.ours).filter(|_| theirs > 0.0).map(|o| o / theirs)
        };
        median(self.rounds.iter().filter_map(each).collect())
    }

    /// Returns the median number of messages received per second and member.
    pub(super) fn rate(&self) -> f64 {
        self.median(|r| Some(r.rate)).unwrap_or(0.0)
    }

    /// Returns the largest clock error of any round, in microseconds.
    fn clock_error_us(&self) -> Option<f64> {
        self.rounds.iter().filter_map(|r| r.ours.clock_error_us).reduce(f64::max)
    }

    /// Formats the medians of the latency percentiles as text.
    pub(super) fn latency_text(&self) -> String {
        let [p50, p99, p999] =
            [0, 1, 2].map(|i| self.median(|r| Some(r.latency_us[i])).unwrap_or(0.0));
        let error = clock::error_text(self.clock_error_us());
        format!("latency p50 {p50:.0} µs, p99 {p99:.0} µs, p99.9 {p999:.0} µs{error}")
    }

    /// Formats the medians as text.
    pub(super) fn summary(&self) -> String {
        let cpu_members = self.median(|r| Some(r.cpu_members)).unwrap_or(0.0);
        let cpu = cpu_text(self.median(|r| r.cpu), cpu_members);
        let (rate, latency) = (self.rate(), self.latency_text());
        let mut text = format!("median:  {rate:.0} msg/s per member, {cpu}, {latency}");
        let cpu_ratio = self.ratio(|r| Some(r.cpu_members));
        if let (Some(cpu), Some(rate)) = (cpu_ratio, self.ratio(|r| Some(r.rate))) {
            text +=
                &format!("\n  {cpu:.2} × the process CPU time of JGroups, {rate:.2} × its rate");
        }
        text
    }

    /// Returns the full result as JSON.
    pub(super) fn json(&self) -> Value {
        let mut all = self.parameters.clone();
        let rounds = self.rounds.iter().map(|round| {
            let mut row = round.ours.json(self.size);
            if let Some(java) = &round.java {
                row["java"] = java.json(self.size);
            }
            row
        });
        all["rounds"] = rounds.collect();
        all["clock_error_us"] = json!(self.clock_error_us());
        all["median"] = json!({
            "msgs_per_s": self.median(|r| Some(r.rate)),
            "cpu_us_per_delivery": self.median(|r| r.cpu),
            "cpu_us_per_delivery_members": self.median(|r| Some(r.cpu_members)),
            "latency_p50_us": self.median(|r| Some(r.latency_us[0])),
            "latency_p99_us": self.median(|r| Some(r.latency_us[1])),
            "latency_p99.9_us": self.median(|r| Some(r.latency_us[2])),
            "retransmitted": self.median(|r| Some(r.retransmitted as f64)),
            "datagrams_dropped": self.median(|r| Some(r.dropped as f64)),
            "peak_mb": self.median(|r| Some(r.peak_mb)),
        });
        let (ours, theirs): (Vec<_>, Vec<_>) =
            self.rounds.iter().filter_map(|r| Some((&r.ours, r.java.as_ref()?))).unzip();
        let compared: [NamedMetric<&RoundMetrics>; 3] = [
            ("msgs_per_s", |r| r.rate),
            ("cpu_us_per_delivery_members", |r| r.cpu_members),
            ("peak_mb", |r| r.peak_mb),
        ];
        baseline::compare(&mut all, "java", &ours, &theirs, &compared);
        all["cpu_ratio_to_java"] = json!(self.ratio(|r| r.cpu));
        all["cpu_members_ratio_to_java"] = json!(self.ratio(|r| Some(r.cpu_members)));
        all["rate_ratio_to_java"] = json!(self.ratio(|r| Some(r.rate)));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_median_of_per_round_ratios() {
        let measurements =
            |delivered, wall_us| Measurements { delivered, wall_us, ..Measurements::default() };
        let measured = |delivered, busy| RoundMeasurements {
            measurements: vec![measurements(delivered, 1_000_000); 2],
            busy_us: Some(busy),
            dropped: 0,
            clock_error_us: None,
        };
        let mut outcome = BenchResult { parameters: json!({}), size: 100, rounds: Vec::new() };
        for (ours, java) in [(100, 50), (300, 100), (100, 10)] {
            outcome.add(&measured(50, ours), Some(&measured(100, java)));
        }
        let json = outcome.json();
        // The CPU ratios are 4 (1 µs per message against 0.25 µs), 6 and 20.
        assert_eq!(json["cpu_ratio_to_java"], json!(6.0));
        assert_eq!(json["rate_ratio_to_java"], json!(0.5));
        assert_eq!(json["median"]["msgs_per_s"], json!(50.0));
        assert_eq!(json["rounds"][0]["java"]["delivered"], json!(200));
    }

    #[test]
    fn percentiles_are_weighted_by_count() {
        let [p50, _, _, max] = percentiles([(1_000, 99), (1_000_000, 1)].iter());
        assert!((0.9..1.1).contains(&p50) && (990.0..1_010.0).contains(&max), "{p50} {max}");
    }
}
