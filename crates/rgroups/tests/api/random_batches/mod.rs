//! Several tasks per member send and confirm batches, among failing readers, outages and departures.
//!
//! See `docs/internals/testing.md`. `RGROUPS_SEEDS` sets the number of seeds (default 24),
//! and `RGROUPS_SEED` the first one (default 1).

mod history;
mod oracles;
mod scenario;

use rgroups_test_support::SeedRange;
use std::collections::BTreeMap;

/// The number of seeds to which the [`FLOORS`] refer.
const FLOOR_SEEDS: u64 = 24;

/// How often each situation must occur per [`FLOOR_SEEDS`] seeds.
const FLOORS: [(&str, u64); 9] = [
    ("own failure", 50),
    ("earlier failure", 200),
    ("separation", 50),
    ("departure", 10),
    ("flush with a report", 50),
    ("success on the healthy topic", 200),
    ("cancelled wait", 50),
    ("expired wait", 50),
    ("report after another handle's", 100),
];

#[test]
fn confirmations_report_what_their_handle_has_not_seen() {
    let seeds = SeedRange::from_env(1, FLOOR_SEEDS);
    let total = seeds.total();
    let mut failed = Vec::new();
    let mut coverage = BTreeMap::new();
    for seed in seeds {
        let Ok(history) = std::panic::catch_unwind(|| scenario::run(seed)) else {
            failed.push(seed);
            continue;
        };
        oracles::count_situations(&history, &mut coverage);
        let violations = oracles::check(&history);
        if !violations.is_empty() {
            failed.push(seed);
            println!("seed {seed}: {} violations, {:?}", violations.len(), history.steps);
            violations.iter().take(3).for_each(|violation| println!("  {violation}"));
            if total == 1 {
                history.views.iter().for_each(|view| println!("view: {view:?}"));
                history.messages.iter().zip(0..).for_each(|(m, index)| println!("{index}: {m:?}"));
                history.confirmations.iter().for_each(|call| println!("{call:?}"));
            }
        }
    }
    println!("coverage: {coverage:#?}");
    assert!(failed.is_empty(), "the seeds {failed:?} failed");
    for (name, floor) in FLOORS {
        let count = coverage.get(name).copied().unwrap_or(0);
        let required = floor * (total / FLOOR_SEEDS);
        assert!(count >= required, "`{name}` occurred {count} times, expected {required}");
    }
}

#[test]
fn oracles_reject_a_hidden_failure_and_an_invented_one() {
    // This seed has no fault, so every report has one cause.
    let mut history = scenario::run(4);
    assert_eq!(oracles::check(&history), [""; 0]);
    for index in 0..history.confirmations.len() {
        let call = &mut history.confirmations[index];
        if !call.outcome.is_complete() {
            continue;
        }
        let (original, caller) = (call.outcome.clone(), call.caller);
        let is_healthy = call.route() == Some(history::HEALTHY);
        let outcome = &mut call.outcome;
        if is_healthy {
            outcome.failed.push(caller);
            outcome.failed_earlier.push(caller);
        } else if !outcome.failed_own.is_empty() {
            outcome.acknowledged.append(&mut outcome.failed_own);
        } else {
            continue;
        }
        assert_ne!(oracles::check(&history), [""; 0], "{:?}", history.confirmations[index]);
        history.confirmations[index].outcome = original;
    }

    for call in &mut history.confirmations {
        let outcome = &mut call.outcome;
        outcome.failed_earlier.clear();
        let only_earlier = outcome.failed.extract_if(.., |m| !outcome.failed_own.contains(m));
        outcome.acknowledged.extend(only_earlier);
    }
    assert!(oracles::check(&history).iter().any(|why| why.contains("which is not reported")));
}

#[test]
fn failure_that_is_reported_just_after_a_merge_is_that_of_its_own_message() {
    for seed in [27_010_857, 27_011_349] {
        assert_eq!(oracles::check(&scenario::run(seed)), [""; 0], "seed {seed}");
    }
}

#[test]
fn message_that_waits_for_a_view_is_not_owed_to_the_members_that_it_removes() {
    for seed in [27_010_410_405, 27_010_410_882, 27_010_411_491] {
        assert_eq!(oracles::check(&scenario::run(seed)), [""; 0], "seed {seed}");
    }
}
