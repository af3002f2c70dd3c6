//! Shrinks a failing seed to the events that the failure needs.
//!
//! Events are removed as long as the same invariant is still violated: first all events of a node,
//! then ever smaller ranges. The result is a short script that fails like the seed, and is replayed
//! by listing the indices of its events.

use super::action::Seconds;
use super::draw::{Action, Configuration};
use super::run::run_configuration;
use super::{RunSpec, node_name};
use crate::network::Link;
use crate::oracle::{Invariant, Violation};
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
    let all: Vec<usize> = (0..drawn.schedule.len()).collect();
    let mut shrinker = Shrinker {
        best: Selection { only: Some(all), quiet: false },
        violations,
        drawn: &drawn,
        invariant,
        deadline: Instant::now().checked_add(within),
        runs: 1,
        progress,
    };
    let quiet = Selection { quiet: true, ..shrinker.best.clone() };
    shrinker.attempt(quiet);
    for node in (0..run_spec.members).map(node_name) {
        shrinker.try_remove(|a| a.node() == Some(&node));
    }
    shrinker.try_remove(|a| matches!(a, Action::Send(..)));
    shrinker.try_remove(|a| matches!(a, Action::Rpc(..)));
    shrinker.try_remove(|a| matches!(a, Action::FetchState(..) | Action::SetStatePolicy(..)));
    let minimal = shrinker.remove_ranges();
    let Shrinker { best, violations, runs, .. } = shrinker;
    let script = drawn.selected(&best).script();
    let drawn = drawn.schedule.len();
    Some(ShrinkResult { selection: best, drawn, script, violations, runs, minimal })
}

/// The state of the search for a smaller failing selection.
struct Shrinker<'a> {
    /// The complete configuration of the seed.
    drawn: &'a Configuration,
    /// The invariant that a smaller selection must still violate.
    invariant: Invariant,
    /// The smallest selection found that still violates `invariant`.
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

    /// Runs `selection`. If it violates the same invariant, adopts it and returns `true`.
    fn attempt(&mut self, selection: Selection) -> bool {
        if self.timed_out() {
            return false;
        }
        self.runs += 1;
        let found = run_configuration(&self.drawn.selected(&selection), false).0.violations;
        let fails = found.iter().any(|v| v.invariant == self.invariant);
        if fails {
            self.best = selection;
            self.violations = found;
            let left = self.remaining_events().len();
            (self.progress)(left);
        }
        fails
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
