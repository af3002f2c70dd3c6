//! The store under power cuts with torn writes, partial partitions, pauses, scaling, floods,
//! faulty disks and returning old nodes.
//!
//! See `docs/internals/testing.md`. `RGROUPS_SEEDS` sets the number of seeds (default 2),
//! and `RGROUPS_SEED` the first one (default 1).

mod history;
mod scenario;

use self::scenario::{Disks, run};
use rgroups_test_support::SeedRange;
use std::collections::BTreeMap;

/// The number of seeds that `.ci/run` checks.
const CI_SEEDS: u64 = 12;

/// How often each situation must occur per [`CI_SEEDS`] seeds.
const FLOORS: [(&str, u64); 20] = [
    ("completed operation", 1_000),
    ("grant", 30),
    ("watched change", 1_000),
    ("fenced write", 10),
    ("Flood", 1),
    ("PowerCut", 3),
    ("PowerCutOfAll", 2),
    ("Links", 3),
    ("Pause", 2),
    ("Grow", 2),
    ("Shrink", 1),
    ("new voter", 3),
    ("committed transaction", 100),
    ("failed comparison", 10),
    ("TCP flood", 2),
    ("HungDisk", 2),
    ("FullDisk", 2),
    ("flipped bit", 2),
    ("refused directory", 1),
    ("returned old node", 2),
];

#[test]
fn store_is_linearizable_and_never_has_two_holders() {
    let seeds = SeedRange::from_env(1, 2);
    let total = seeds.total();
    let mut failed = Vec::new();
    let mut coverage = BTreeMap::<String, u64>::new();
    for seed in seeds {
        let Ok(history) = std::panic::catch_unwind(|| run(seed, Disks::Honest)) else {
            println!("seed {seed} panicked");
            failed.push(seed);
            continue;
        };
        for (name, count) in &history.counts {
            *coverage.entry(name.clone()).or_default() += count;
        }
        let violations = history.violations();
        if !violations.is_empty() {
            println!("seed {seed}: {violations:#?}\nsteps: {:#?}", history.steps);
            failed.push(seed);
        }
    }
    println!("coverage: {coverage:?}");
    assert!(failed.is_empty(), "the seeds {failed:?} failed");
    for (name, floor) in FLOORS {
        let count = coverage.get(name).copied().unwrap_or(0);
        let required = floor * (total / CI_SEEDS);
        assert!(count >= required, "`{name}` occurred {count} times, expected {required}");
    }
}

#[test]
#[ignore = "needs time"]
fn same_seed_gives_the_same_history() {
    for seed in SeedRange::from_env(1, 2) {
        assert!(run(seed, Disks::Honest) == run(seed, Disks::Honest), "seed {seed}");
    }
}

/// Shows that the runs depend on the sync, and that the checker notices a lost write.
#[test]
#[ignore = "needs time"]
fn disks_that_skip_the_sync_fail_the_check() {
    let is_not_linearizable = |seed| {
        // Raft's own assertions may notice the loss first.
        let history = std::panic::catch_unwind(|| run(seed, Disks::Lying));
        history.is_ok_and(|history| !history.is_linearizable())
    };
    assert!((1..=20).any(is_not_linearizable));
}
