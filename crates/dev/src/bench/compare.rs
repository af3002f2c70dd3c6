//! `bench compare`: compares two results of the same workload.

use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::{Value, json};
use std::path::Path;

/// The compared medians: each name, and whether higher is better.
const COMPARED: [(&str, bool); 15] = [
    ("msgs_per_s", true),
    ("cpu_us_per_delivery", false),
    ("latency_p50_us", false),
    ("latency_p99_us", false),
    ("peak_mb", false),
    ("cpu_us_per_call", false),
    ("calls_per_s", true),
    ("read_p50_us", false),
    ("read_p99_us", false),
    ("write_p50_us", false),
    ("write_p99_us", false),
    ("puts_per_s", true),
    ("gets_per_s", true),
    ("first_ms", false),
    ("last_ms", false),
];
/// The fields that must be equal for two results to be comparable.
const WORKLOAD_FIELDS: [&str; 21] = [
    "bench",
    "transport",
    "nodes",
    "senders",
    "size",
    "count",
    "time_s",
    "level",
    "oldest",
    "clients",
    "callers",
    "reads",
    "copies",
    "oob",
    "order",
    "loss",
    "link",
    "hosts",
    "topic",
    "slow_s",
    "cluster_key",
];

/// Runs the command.
pub(super) fn run(before: &Path, after: &Path, tolerance: f64, json: bool) -> Result<u8, Failure> {
    let (old, new) = (read(before)?, read(after)?);
    if let Some(field) = WORKLOAD_FIELDS.iter().find(|field| old[**field] != new[**field]) {
        let text = format!(
            "cannot compare different workloads: {field} is {} and {}",
            old[*field], new[*field]
        );
        return Err(Failure::usage(text));
    }
    let mut rows = rows(&old["median"], &new["median"], tolerance);
    rows.extend(load_rows(&old, &new, tolerance));
    let worse = rows.iter().any(|r| r.worse);
    if json {
        let rows: Vec<Value> = rows.iter().map(Compared::json).collect();
        output::line(&json!({"schema": 1, "worse": worse, "rows": rows}).to_string());
    } else {
        rows.iter().for_each(|r| output::line(&r.text()));
    }
    Ok(if worse { 6 } else { 0 })
}

fn read(path: &Path) -> Result<Value, Failure> {
    let wrong = |e: String| Failure::run(format!("cannot load {}: {e}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|e| wrong(e.to_string()))?;
    let value: Value = serde_json::from_str(&text).map_err(|e| wrong(e.to_string()))?;
    match value["schema"] == 1 && value["median"].is_object() {
        true => Ok(value),
        false => Err(wrong("not a result of `cargo dev-bench --json`".to_owned())),
    }
}

/// One metric in both results.
struct Compared {
    name: String,
    before: f64,
    after: f64,
    /// Whether the metric regressed by more than the tolerance.
    worse: bool,
}

fn rows(old: &Value, new: &Value, tolerance: f64) -> Vec<Compared> {
    let row = |(name, more_is_better): &(&'static str, bool)| {
        let (before, after) = (old[*name].as_f64()?, new[*name].as_f64()?);
        let allowed = before * tolerance / 100.0;
        let worse = match more_is_better {
            true => after < before - allowed,
            false => after > before + allowed,
        };
        Some(Compared { name: (*name).to_owned(), before, after, worse })
    };
    COMPARED.iter().filter_map(row).collect()
}

/// Compares the latencies at each percentage of `--load` that both results contain.
fn load_rows(old: &Value, new: &Value, tolerance: f64) -> Vec<Compared> {
    let mut all = Vec::new();
    for old in old["loads"].as_array().into_iter().flatten() {
        let percent = &old["percent"];
        let mut loads = new["loads"].as_array().into_iter().flatten();
        let Some(new) = loads.find(|load| load["percent"] == *percent) else { continue };
        let latencies = rows(&old["median"], &new["median"], tolerance)
            .into_iter()
            .filter(|row| row.name.starts_with("latency"));
        all.extend(
            latencies.map(|row| Compared { name: format!("{} at {percent} %", row.name), ..row }),
        );
    }
    all
}

impl Compared {
    fn text(&self) -> String {
        let change = (self.after / self.before - 1.0) * 100.0;
        let mark = if self.worse { "  worse" } else { "" };
        format!(
            "{:<24} {:>12.3} {:>12.3} {change:>+7.1} %{mark}",
            self.name, self.before, self.after
        )
    }

    fn json(&self) -> Value {
        json!({"name": self.name, "before": self.before, "after": self.after, "worse": self.worse})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_compared_at_equal_loads() {
        let load =
            |percent: u8, us: f64| json!({"percent": percent, "median": {"latency_p50_us": us}});
        let old = json!({"loads": [load(10, 100.0), load(50, 200.0)]});
        let rows = load_rows(&old, &json!({"loads": [load(50, 300.0), load(80, 400.0)]}), 5.0);
        let rows: Vec<_> = rows.iter().map(|row| (row.name.as_str(), row.worse)).collect();
        assert_eq!(rows, [("latency_p50_us at 50 %", true)]);
    }

    #[test]
    fn regression_beyond_tolerance_is_worse() {
        let old = json!({"msgs_per_s": 100.0, "cpu_us_per_delivery": 1.0});
        let worse = |new: Value| rows(&old, &new, 5.0).iter().map(|r| r.worse).collect::<Vec<_>>();
        assert_eq!(worse(json!({"msgs_per_s": 96.0, "cpu_us_per_delivery": 1.04})), [false, false]);
        assert_eq!(worse(json!({"msgs_per_s": 94.0, "cpu_us_per_delivery": 0.5})), [true, false]);
        assert_eq!(worse(json!({"msgs_per_s": 200.0, "cpu_us_per_delivery": 1.06})), [false, true]);
    }
}
