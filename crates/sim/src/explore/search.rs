//! Depth-first search over all choices, expanding each state once.

use super::Limits;
use super::situation::{Scene, Situation};
use super::world::{Choice, NodeEvent, World, record};
use crate::history::History;
use crate::oracle;
use crate::oracle::{Conditions, Violation};
use rgroups_core::{Duration, Time};
use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

/// A run that violated an invariant.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The violations.
    pub violations: Vec<Violation>,
    /// A description of each choice made in the run.
    pub path_description: Vec<String>,
}

/// The statistics and findings of an exploration.
#[derive(Clone, Debug, Default)]
pub struct Exploration {
    /// Number of distinct states.
    pub states: u64,
    /// Number of states that end a run.
    pub runs: u64,
    /// Number of runs in which a member could not determine whether all members delivered the same
    /// tail (the last multicasts of the crashed member).
    pub unknown: u64,
    /// Number of runs that violated an invariant.
    pub broken: u64,
    /// Number of transitions executed.
    pub steps: u64,
    /// Number of distinct outcomes, as seen by the oracles.
    pub outcomes: u64,
    /// Number of distinct states of individual nodes.
    pub node_states: u64,
    /// Number of steps executed by individual nodes.
    pub node_steps: u64,
    /// Length of the longest run, in choices.
    pub longest: usize,
    /// Number of untried choices along the current search path.
    pub open: usize,
    /// Whether the state space was exhausted.
    pub complete: bool,
    /// The first few runs that violated an invariant.
    pub findings: Vec<Finding>,
}

/// Number of findings after which the search stops.
const MAX_FINDINGS: usize = 5;
/// Number of steps between progress reports.
const PROGRESS_STEPS: u64 = 1 << 14;

/// The faults injected so far in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct FaultsUsed {
    losses: u8,
    crashes: u8,
    /// Number of times that timers fired while packets were in flight.
    late: u8,
}

/// A state on the current search path.
struct SearchFrame {
    world: World,
    faults_used: FaultsUsed,
    choices: Vec<Choice>,
    /// Number of `choices` already tried.
    made: usize,
}

/// The oracles' verdict on an outcome.
#[derive(Clone, Copy)]
struct Verdict {
    /// Whether no invariant was violated.
    sound: bool,
    /// Whether a member reported that the survivors may have delivered different messages.
    unknown: bool,
}

/// Explores all runs of `situation` within `limits`. Calls `progress` periodically.
#[must_use]
pub fn explore(
    situation: &Situation,
    limits: &Limits,
    progress: &mut dyn FnMut(&Exploration),
) -> Exploration {
    let mut search = Search::new(situation.set_up(), *limits);
    search.run(progress);
    search.found
}

pub(super) struct Search {
    pub(super) scene: Scene,
    limits: Limits,
    /// Hashes of the visited states.
    seen: HashSet<u64>,
    path: Vec<SearchFrame>,
    /// Cached verdicts, by the hash of the outcome.
    verdicts: HashMap<u64, Verdict>,
    pub(super) found: Exploration,
}

impl Search {
    pub(super) fn new(scene: Scene, limits: Limits) -> Self {
        let mut search = Self {
            scene,
            limits,
            seen: HashSet::new(),
            path: Vec::new(),
            verdicts: HashMap::new(),
            found: Exploration::default(),
        };
        let world = search.scene.world.clone();
        search.visit(world, FaultsUsed::default());
        search
    }

    pub(super) fn run(&mut self, progress: &mut dyn FnMut(&Exploration)) {
        while self.found.findings.len() < MAX_FINDINGS
            && self.limits.at_most.is_none_or(|most| self.found.states < most)
        {
            let Some(level) = self.path.last_mut() else {
                self.found.complete = true;
                break;
            };
            let Some(choice) = level.choices.get(level.made).copied() else {
                self.path.pop();
                continue;
            };
            level.made += 1;
            let faults_used = level.faults_used.after(choice, &level.world);
            let mut world = level.world.clone();
            world.apply(choice, &mut self.scene.memo, &mut |_, _, _| {});
            self.found.steps += 1;
            self.visit(world, faults_used);
            if self.found.steps.is_multiple_of(PROGRESS_STEPS) {
                self.update_stats();
                progress(&self.found);
            }
        }
        self.update_stats();
    }

    fn update_stats(&mut self) {
        self.found.open = self.path.iter().map(|l| l.choices.len() - l.made).sum();
        self.found.outcomes = self.verdicts.len() as u64;
        (self.found.node_states, self.found.node_steps) = self.scene.memo.counts();
    }

    /// Visits a state. A new state is checked if it ends a run, and otherwise pushed for expansion.
    fn visit(&mut self, world: World, faults_used: FaultsUsed) {
        let memo = &self.scene.memo;
        if !self.seen.insert(hash(&(world.identity(memo), faults_used))) {
            return;
        }
        self.found.states += 1;
        self.found.longest = self.found.longest.max(self.path.len());
        if world.is_one_group(memo) || world.is_late() {
            return self.end(world);
        }
        let limits = &self.limits;
        let choices = world.choices(
            memo,
            faults_used.losses < limits.losses,
            faults_used.crashes < limits.crashes,
            faults_used.late < limits.late,
        );
        self.path.push(SearchFrame { world, faults_used, choices, made: 0 });
    }

    /// Delivers the packets still in flight, then checks the run with the oracles.
    fn end(&mut self, mut world: World) {
        let converged = world.is_one_group(&self.scene.memo);
        settle(&mut world, &mut self.scene, &mut |_, _, _| {});
        let outcome = hash(&(world.outcome(&self.scene.memo), converged));
        let verdict = match self.verdicts.get(&outcome) {
            Some(verdict) => *verdict,
            None => self.check_run(converged),
        };
        self.verdicts.insert(outcome, verdict);
        self.found.runs += 1;
        self.found.unknown += u64::from(verdict.unknown);
        self.found.broken += u64::from(!verdict.sound);
    }

    fn check_run(&mut self, converged: bool) -> Verdict {
        let mut history = self.scene.history.clone();
        let path_description = self.replay_path(&mut history);
        let c = conditions();
        let mut violations = oracle::tails::check(&history);
        violations.extend(oracle::delivery::check(&history, &c));
        violations.extend(oracle::views::check(&history));
        if !converged {
            let text =
                "the surviving members did not install a view of exactly themselves".to_owned();
            violations.push(Violation::new("B2", text));
        }
        let unknown = oracle::tails::any_flush_incomplete(&history);
        let sound = violations.is_empty();
        if !sound && self.found.findings.len() < MAX_FINDINGS {
            self.found.findings.push(Finding { violations, path_description });
        }
        Verdict { sound, unknown }
    }

    /// Replays the current search path into `history`. Returns a description of each choice.
    fn replay_path(&mut self, history: &mut History) -> Vec<String> {
        let mut world = self.scene.world.clone();
        let mut observer =
            |at: Time, site: usize, value: NodeEvent| record(history, at, site, &value);
        let mut path_description = Vec::new();
        for level in &self.path {
            let choice = level.choices[level.made - 1];
            path_description.push(world.describe(choice, &self.scene.memo));
            world.apply(choice, &mut self.scene.memo, &mut observer);
        }
        settle(&mut world, &mut self.scene, &mut observer);
        path_description
    }
}

/// Delivers everything in flight.
fn settle(world: &mut World, scene: &mut Scene, observer: &mut dyn FnMut(Time, usize, NodeEvent)) {
    world.run_until(Duration::from_millis(500), &mut scene.memo, observer, |_, _| false);
}

impl FaultsUsed {
    fn after(self, choice: Choice, w: &World) -> Self {
        match choice {
            Choice::Lose(_) => Self { losses: self.losses + 1, ..self },
            Choice::Crash(_) => Self { crashes: self.crashes + 1, ..self },
            Choice::Pass if !w.has_nothing_in_flight() => Self { late: self.late + 1, ..self },
            Choice::Pass | Choice::Deliver(_) | Choice::LearnOfCrash(_) => self,
        }
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut h = DefaultHasher::new();
    value.hash(&mut h);
    h.finish()
}

fn conditions() -> Conditions {
    Conditions {
        max_credits: u64::MAX,
        stable_max_bytes: u64::MAX,
        largest_message: 1_000,
        frag_size: 60_000,
        members: 4,
        lossless_and_timely: false,
        loss: 0.0,
        duplication: false,
        flow_control: false,
        ordered: false,
        states: false,
        state_padding: 0,
        windows: None,
        bounds: None,
    }
}
