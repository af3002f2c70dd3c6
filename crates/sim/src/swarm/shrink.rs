//! Shrinks a failing seed to the events that the failure needs.
//!
//! Events are removed as long as the same invariant is still violated: first all events of a node,
//! then ever smaller ranges. The result is a short script that fails like the seed, and is replayed
//! by listing the indices of its events. A passing run is shrunk in the same way, for as long as it
//! reaches its coverage marks.

use super::action::Seconds;
use super::draw::{Action, Configuration};
use super::run::run_configuration;
use super::{Outcome, RunSpec, node_name};
use crate::network::Link;
use crate::oracle::Violation;
use rgroups_core::Duration;
use std::collections::BTreeSet;
use std::time::Instant;

/// The part of a generated configuration to run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The schedule indices of the events to run, or `None` for all.
    pub only: Option<Vec<usize>>,
    /// Disables loss, duplication, reordering and clock drift.
    pub quiet: bool,
}

impl Selection {
    /// Returns the selection as options of `sim replay`.
    #[must_use]
    pub fn options(&self) -> String {
        let only = self.only.iter().map(|only| {
            let indices: Vec<String> = only.iter().map(usize::to_string).collect();
            format!(" --only {}", indices.join(","))
        });
        let quiet = if self.quiet { " --quiet" } else { "" };
        only.collect::<String>() + quiet
    }
}

/// The result of shrinking a failing seed.
#[derive(Clone, Debug)]
pub struct ShrinkResult {
    /// The selection that still fails.
    pub selection: Selection,
    /// Number of events in the complete schedule of the seed.
    pub drawn: usize,
    /// The remaining events, as script lines.
    pub script: Vec<String>,
    /// The violations of the selection.
    pub violations: Vec<Violation>,
    /// Number of runs performed.
    pub runs: u64,
    /// Whether removing any single event makes the failure disappear. `false` if the time limit
    /// expired before that was established.
    pub minimal: bool,
}

impl Configuration {
    /// Returns the selected part of the configuration.
    #[must_use]
    pub fn selected(&self, s: &Selection) -> Configuration {
        let mut c = self.clone();
        if let Some(only) = &s.only {
            c.schedule = only.iter().filter_map(|i| self.schedule.get(*i).cloned()).collect();
        }
        if s.quiet {
            c.link = Link { loss: 0.0, duplication: 0.0, reordering: 0.0, ..c.link };
            c.drift.fill(0);
        }
        c
    }

    /// Returns the events as script lines, each prefixed by its time.
    #[must_use]
    pub fn script(&self) -> Vec<String> {
        let line = |(at, action): &(Duration, Action)| format!("{} {action}", Seconds(*at));
        self.schedule.iter().map(line).collect()
    }
}

/// Shrinks a failing seed, taking about `within` of wall-clock time at most. Returns `None` if the
/// seed violates no invariant.
///
/// Calls `progress` with the number of remaining events after each reduction.
pub fn shrink(
    seed: u64,
    run_spec: &RunSpec,
    within: std::time::Duration,
    progress: &mut dyn FnMut(usize),
) -> Option<ShrinkResult> {
    let drawn = Configuration::draw(seed, run_spec);
    let violations = run_configuration(&drawn, false).0.violations;
    let invariant = violations.first()?.invariant;
    let fails = |outcome: &Outcome| outcome.violations.iter().any(|v| v.invariant == invariant);
    Some(minimize(&drawn, violations, &fails, within, progress))
}

/// Shrinks `scenario` to the events that it needs to reach its marks, taking about `within` of
/// wall-clock time at most. Returns `None` if it misses a mark or violates an invariant.
#[must_use]
pub fn shrink_to_marks(scenario: &Configuration, within: Duration) -> Option<Configuration> {
    let passes = |outcome: &Outcome| {
        outcome.violations.is_empty() && scenario.reaches.is_subset(&outcome.marks)
    };
    if !passes(&run_configuration(scenario, false).0) {
        return None;
    }
    let shrunk = minimize(scenario, Vec::new(), &passes, within, &mut |_| {});
    Some(scenario.selected(&shrunk.selection))
}

/// Removes events from `drawn`, which has these `violations`, while the outcome `is_wanted`.
fn minimize(
    drawn: &Configuration,
    violations: Vec<Violation>,
    is_wanted: &dyn Fn(&Outcome) -> bool,
    within: Duration,
    progress: &mut dyn FnMut(usize),
) -> ShrinkResult {
    let all: Vec<usize> = (0..drawn.schedule.len()).collect();
    let mut shrinker = Shrinker {
        best: Selection { only: Some(all), quiet: false },
        violations,
        drawn,
        is_wanted,
        deadline: Instant::now().checked_add(within),
        runs: 1,
        progress,
    };
    let quiet = Selection { quiet: true, ..shrinker.best.clone() };
    shrinker.attempt(quiet);
    for node in (0..drawn.run_spec.members).map(node_name) {
        shrinker.try_remove(|a| a.node() == Some(&node));
    }
    shrinker.try_remove(|a| matches!(a, Action::Send(..)));
    shrinker.try_remove(|a| matches!(a, Action::Rpc(..)));
    shrinker.try_remove(|a| matches!(a, Action::FetchState(..) | Action::SetStatePolicy(..)));
    let minimal = shrinker.remove_ranges();
    let Shrinker { best, violations, runs, .. } = shrinker;
    let script = drawn.selected(&best).script();
    let drawn = drawn.schedule.len();
    ShrinkResult { selection: best, drawn, script, violations, runs, minimal }
}

/// The state of the search for a smaller selection.
struct Shrinker<'a> {
    /// The complete configuration of the seed.
    drawn: &'a Configuration,
    /// Whether a selection with this outcome is adopted.
    is_wanted: &'a dyn Fn(&Outcome) -> bool,
    /// The smallest selection that was adopted.
    best: Selection,
    violations: Vec<Violation>,
    /// The wall-clock deadline, if there is one.
    deadline: Option<Instant>,
    runs: u64,
    progress: &'a mut dyn FnMut(usize),
}

impl Shrinker<'_> {
    /// Returns the schedule indices of the events that remain.
    fn remaining_events(&self) -> &[usize] {
        self.best.only.as_deref().unwrap_or_default()
    }

    fn timed_out(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Runs `selection`. If its outcome is wanted, adopts it and returns `true`.
    fn attempt(&mut self, selection: Selection) -> bool {
        if self.timed_out() {
            return false;
        }
        self.runs += 1;
        let outcome = run_configuration(&self.drawn.selected(&selection), false).0;
        if !(self.is_wanted)(&outcome) {
            return false;
        }
        self.best = selection;
        self.violations = outcome.violations;
        let left = self.remaining_events().len();
        (self.progress)(left);
        true
    }

    /// Like `attempt`, with only the events at these schedule indices.
    fn only(&mut self, only: Vec<usize>) -> bool {
        let quiet = self.best.quiet;
        self.attempt(Selection { only: Some(only), quiet })
    }

    /// Tries to remove all events of one kind.
    fn try_remove(&mut self, kind: impl Fn(&Action) -> bool) {
        let schedule = &self.drawn.schedule;
        let rest: Vec<usize> =
            self.remaining_events().iter().copied().filter(|i| !kind(&schedule[*i].1)).collect();
        if rest.len() < self.remaining_events().len() {
            self.only(rest);
        }
    }

    /// Tries to remove halves, quarters and so on. Returns `false` if the time limit expires first.
    fn remove_ranges(&mut self) -> bool {
        let mut size = self.remaining_events().len().div_ceil(2);
        loop {
            let mut shrunk = false;
            let mut from = 0;
            while from < self.remaining_events().len() {
                let part: BTreeSet<usize> =
                    self.remaining_events().iter().copied().skip(from).take(size).collect();
                let rest =
                    self.remaining_events().iter().copied().filter(|i| !part.contains(i)).collect();
                // After a removal, the next range starts at the same index.
                match self.only(rest) {
                    true => shrunk = true,
                    false => from += size,
                }
                if self.timed_out() {
                    return false;
                }
            }
            match size {
                0 | 1 if !shrunk => return true,
                0 | 1 => {}
                _ => size = size.div_ceil(2),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swarm::Profile;

    #[test]
    fn passing_seed_is_not_shrunk() {
        let run_spec = RunSpec::new(Profile::Lan, 3);
        let within = std::time::Duration::from_secs(1);
        assert!(shrink(1, &run_spec, within, &mut |_| {}).is_none());
    }

    #[test]
    fn selection_keeps_only_the_chosen_events() {
        let c = Configuration::draw(5, &RunSpec::new(Profile::Lossy, 3));
        let s = Selection { only: Some(vec![0, 3]), quiet: true };
        let part = c.selected(&s);
        assert_eq!(part.schedule.len(), 2);
        assert_eq!(part.script(), [c.script()[0].clone(), c.script()[3].clone()]);
        assert_eq!((part.link.loss, part.drift), (0.0, vec![0, 0, 0]));
    }
}
