//! Runs seeds on a thread pool. Each simulation is single-threaded and independent of the others.

use super::{Outcome, RunSpecSource, Stats, run_seed};
use crate::coverage::Coverage;
use crate::marks::Mark;
use crate::oracle::tally::Tally;
use rgroups_core::VecMap;
use rgroups_core::plan::Tier;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The combined result of a range of seeds.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of seeds run.
    pub seeds: u64,
    seeds_by_tier: VecMap<Tier, u64>,
    /// The outcomes of the failing seeds, sorted by seed.
    pub failures: Vec<Outcome>,
    /// The sum of the statistics of all seeds.
    pub total: Stats,
    /// The situations that the seeds exercised, combined.
    pub coverage: Coverage,
    /// The number of cases that the oracles (invariant checkers) checked and exempted.
    pub tally: Tally,
    /// For each coverage mark that was reached, the seeds that reached it, in no particular order.
    pub marks: VecMap<Mark, Vec<u64>>,
}

/// Runs `seeds` on `threads` threads.
///
/// The worker threads call `progress` with every outcome, in no particular order. If it returns
/// `false`, no further seed is started.
#[must_use]
pub fn run(
    seeds: Range<u64>,
    run_specs: &dyn RunSpecSource,
    threads: usize,
    progress: &(dyn Fn(&Outcome) -> bool + Sync),
) -> Summary {
    let next = AtomicU64::new(seeds.start);
    let outcomes = Mutex::new(Summary::default());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let outcome = run_seed(seed, &run_specs.run_spec(seed));
                    if !progress(&outcome) {
                        next.store(seeds.end, Ordering::Relaxed);
                    }
                    outcomes.lock().unwrap_or_else(PoisonError::into_inner).add(outcome);
                }
            });
        }
    });
    let mut summary = outcomes.into_inner().unwrap_or_else(PoisonError::into_inner);
    summary.failures.sort_by_key(|o| o.seed);
    summary
}

impl Summary {
    /// Returns the number of seeds that ran a stack of `tier`.
    #[must_use]
    pub fn seeds_in(&self, tier: Tier) -> u64 {
        self.seeds_by_tier.get(&tier).copied().unwrap_or(0)
    }

    /// Returns the number of seeds that failed with a stack of `tier`.
    #[must_use]
    pub fn failures_in(&self, tier: Tier) -> usize {
        self.failures.iter().filter(|o| o.tier == tier).count()
    }

    /// Returns the [placed](Mark::placed) marks that no seed reached.
    pub fn unreached_marks(&self) -> impl Iterator<Item = Mark> {
        Mark::placed().filter(|mark| !self.marks.contains_key(mark))
    }

    fn add(&mut self, mut o: Outcome) {
        self.coverage.add(std::mem::take(&mut o.coverage));
        self.tally.add(&o.tally);
        for mark in &o.marks {
            self.marks.entry(*mark).or_default().push(o.seed);
        }
        self.seeds += 1;
        *self.seeds_by_tier.entry(o.tier).or_default() += 1;
        self.total.messages += o.stats.messages;
        self.total.deliveries += o.stats.deliveries;
        self.total.views += o.stats.views;
        self.total.turns += o.stats.turns;
        self.total.time += o.stats.time;
        if !o.violations.is_empty() {
            self.failures.push(o);
        }
    }
}
