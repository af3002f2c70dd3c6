//! Topics and RPC under random load, with slow, panicking, replying and dropped subscribers.
//!
//! See `docs/internals/testing.md`. `RGROUPS_SEEDS` sets the number of seeds (default 6),
//! and `RGROUPS_SEED` the first one (default 1).

mod app;
mod filter;
mod history;
mod oracles;
mod scenario;
mod state_gaps;
mod subscriber;

use rgroups_test_support::SeedRange;
use std::collections::BTreeMap;

/// The number of seeds that `.ci/run` checks.
const CI_SEEDS: u64 = 36;

/// The number of violations that are printed for one seed.
const EXAMPLES: usize = 4;

/// How often each rule must be applied, or each situation occur, per [`CI_SEEDS`] seeds.
const FLOORS: [(&str, u64); 25] = [
    ("order", 5_000),
    ("total-order", 500),
    ("backlog", 2_000),
    ("acknowledgement", 50),
    ("cumulative-acknowledgement", 300),
    ("flush", 2_000),
    ("loss-has-gap", 100),
    ("one-way-runs", 300),
    ("response", 50),
    ("blocked publish", 200),
    ("blocked reply", 20),
    ("blocked reply on the same topic", 10),
    ("blocked one-way call", 10),
    ("reported failure", 20),
    ("subscriber panicked", 10),
    ("subscription dropped", 10),
    ("prefix subscription", 30),
    ("handler panicked", 5),
    ("state with messages", 5),
    ("graceful leave", 5),
    ("gap: dropped", 20),
    ("gap: overflow", 10),
    ("gap: cut off", 5),
    ("gap: member lost", 5),
    ("gap: separated", 5),
];

#[test]
fn topics_and_rpc_keep_their_guarantees() {
    let seeds = SeedRange::from_env(1, 6);
    let total = seeds.total();
    let mut failed = Vec::new();
    let mut coverage = BTreeMap::<&str, u64>::new();
    for seed in seeds {
        let Ok((history, mut report)) = std::panic::catch_unwind(|| scenario::run(seed)) else {
            println!("seed {seed} panicked");
            failed.push(seed);
            continue;
        };
        oracles::check(&history, &mut report);
        for (name, count) in report.counts {
            *coverage.entry(name).or_default() += count;
        }
        if report.violations.is_empty() {
            continue;
        }
        failed.push(seed);
        println!("seed {seed}: {} violations, {:?}", report.violations.len(), history.settings);
        for line in history.steps.iter().chain(report.violations.iter().take(EXAMPLES)) {
            println!("  {line}");
        }
        if total == 1 {
            history.print();
        }
    }
    println!("coverage: {coverage:#?}");
    assert!(failed.is_empty(), "the seeds {failed:?} failed; RGROUPS_SEEDS=1 prints a history");
    for (name, floor) in FLOORS {
        let count = coverage.get(name).copied().unwrap_or(0);
        let required = floor * (total / CI_SEEDS);
        assert!(count >= required, "`{name}` occurred {count} times, expected {required}");
    }
}
