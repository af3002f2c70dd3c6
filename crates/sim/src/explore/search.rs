//! Depth-first search over all choices, expanding each state once.
//!
//! A run is one sequence of choices, from the initial state until the survivors share a view and
//! each other's multicasts, or time out. Its outcome is the events that the nodes reported, which
//! the oracles examine.

use super::Limits;
use super::global::{Choice, GlobalState, NodeEvent, record};
use super::input::reports_disagreement;
use super::scenario::{InitialState, Scenario};
use crate::history::{EventKind, History, HistoryEntry, Phase};
use crate::oracle;
use crate::oracle::{Conditions, Invariant, Violation};
use rgroups_core::{Duration, Time};
use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

/// A run that violated an invariant.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The violations.
    pub violations: Vec<Violation>,
    /// A description of each choice made in the run.
    pub path_description: Vec<String>,
}

/// The statistics and counterexamples of an exploration.
#[derive(Clone, Debug, Default)]
pub struct Exploration {
    /// Number of distinct states.
    pub states: u64,
    /// Number of states that end a run.
    pub runs: u64,
    /// Number of runs in which a member could not determine whether all members delivered the same
    /// tail.
    pub agreement_unknown_runs: u64,
    /// Number of runs that violated an invariant.
    pub violating_runs: u64,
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
    pub untried_choices: usize,
    /// Whether the state space was exhausted.
    pub complete: bool,
    /// The first few runs that violated an invariant.
    pub counterexamples: Vec<Counterexample>,
}

/// Number of counterexamples after which the search stops.
const MAX_COUNTEREXAMPLES: usize = 5;
/// Number of steps between progress reports.
const PROGRESS_STEPS: u64 = 1 << 14;

/// The faults injected so far in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct FaultsUsed {
    losses: u8,
    crashes: u8,
    /// Number of times that timers fired while packets were in flight.
    delays: u8,
}

/// A state on the current search path.
struct SearchFrame {
    global: GlobalState,
    faults_used: FaultsUsed,
    /// The choices enabled in this state.
    choices: Vec<Choice>,
    /// Number of `choices` already tried.
    tried: usize,
}

/// The oracles' verdict on an outcome.
#[derive(Clone, Copy)]
struct Verdict {
    /// Whether no invariant was violated.
    passed: bool,
    /// Whether a member reported that the survivors may have delivered different messages.
    agreement_unknown: bool,
}

/// Explores all runs of `scenario` within `limits`. Calls `progress` periodically.
#[must_use]
pub fn explore(
    scenario: &Scenario,
    limits: &Limits,
    progress: &mut dyn FnMut(&Exploration),
) -> Exploration {
    let mut search = Search::new(scenario.set_up(), *limits);
    search.run(progress);
    search.found
}

/// A search in progress.
pub(super) struct Search {
    /// The state from which every run starts, and the node state cache that all runs share.
    pub(super) initial: InitialState,
    limits: Limits,
    /// Hashes of the visited states.
    visited: HashSet<u64>,
    /// The states from the initial state to the one being expanded.
    path: Vec<SearchFrame>,
    /// Cached verdicts, by the hash of the outcome.
    verdicts: HashMap<u64, Verdict>,
    /// The statistics and counterexamples so far.
    pub(super) found: Exploration,
}

impl Search {
    pub(super) fn new(initial: InitialState, limits: Limits) -> Self {
        let mut search = Self {
            initial,
            limits,
            visited: HashSet::new(),
            path: Vec::new(),
            verdicts: HashMap::new(),
            found: Exploration::default(),
        };
        let global = search.initial.global.clone();
        search.visit(global, FaultsUsed::default());
        search
    }

    pub(super) fn run(&mut self, progress: &mut dyn FnMut(&Exploration)) {
        while self.found.counterexamples.len() < MAX_COUNTEREXAMPLES
            && self.limits.max_states.is_none_or(|most| self.found.states < most)
        {
            let Some(frame) = self.path.last_mut() else {
                self.found.complete = true;
                break;
            };
            let Some(choice) = frame.choices.get(frame.tried).copied() else {
                self.path.pop();
                continue;
            };
            frame.tried += 1;
            let faults_used = frame.faults_used.after(choice, &frame.global);
            let mut global = frame.global.clone();
            global.apply(choice, &mut self.initial.cache, &mut |_, _, _| {});
            self.found.steps += 1;
            self.visit(global, faults_used);
            if self.found.steps.is_multiple_of(PROGRESS_STEPS) {
                self.update_stats();
                progress(&self.found);
            }
        }
        self.update_stats();
    }

    fn update_stats(&mut self) {
        self.found.untried_choices = self.path.iter().map(|l| l.choices.len() - l.tried).sum();
        self.found.outcomes = self.verdicts.len() as u64;
        (self.found.node_states, self.found.node_steps) = self.initial.cache.counts();
    }

    /// Visits a state. A new state is checked if it ends a run, and otherwise pushed for expansion.
    fn visit(&mut self, global: GlobalState, faults_used: FaultsUsed) {
        let cache = &self.initial.cache;
        if !self.visited.insert(hash(&(global.identity(cache), faults_used))) {
            return;
        }
        self.found.states += 1;
        self.found.longest = self.found.longest.max(self.path.len());
        let is_finished = global.has_converged(cache) && global.has_delivered_all();
        if is_finished || global.has_timed_out() {
            return self.finish_run(global);
        }
        let limits = &self.limits;
        let choices = global.choices(
            cache,
            faults_used.losses < limits.losses,
            faults_used.crashes < limits.crashes,
            faults_used.delays < limits.delays,
        );
        self.path.push(SearchFrame { global, faults_used, choices, tried: 0 });
    }

    /// Delivers the packets still in flight, then checks the run with the oracles.
    fn finish_run(&mut self, mut global: GlobalState) {
        let converged = global.has_converged(&self.initial.cache);
        deliver_in_flight(&mut global, &mut self.initial, &mut |_, _, _| {});
        let outcome = hash(&(global.outcome(&self.initial.cache), converged));
        let verdict = match self.verdicts.get(&outcome) {
            Some(verdict) => *verdict,
            None => self.check_run(converged),
        };
        self.verdicts.insert(outcome, verdict);
        self.found.runs += 1;
        self.found.agreement_unknown_runs += u64::from(verdict.agreement_unknown);
        self.found.violating_runs += u64::from(!verdict.passed);
    }

    /// Replays the current run and checks it with the oracles. A run that has not `converged` on
    /// one view of the survivors counts as an unfinished membership change.
    fn check_run(&mut self, converged: bool) -> Verdict {
        let mut history = self.initial.history.clone();
        let path_description = self.replay_path(&mut history);
        let mut violations = check_history(&history, &self.initial.conditions);
        if !converged {
            let text =
                "the surviving members did not install a view of exactly themselves".to_owned();
            violations.push(Violation::new(Invariant::SettledMembership, text));
        }
        let agreement_unknown = history.entries.iter().any(
            |entry| matches!(&entry.event, EventKind::Trace(trace) if reports_disagreement(trace)),
        );
        let passed = violations.is_empty();
        if !passed && self.found.counterexamples.len() < MAX_COUNTEREXAMPLES {
            self.found.counterexamples.push(Counterexample { violations, path_description });
        }
        Verdict { passed, agreement_unknown }
    }

    /// Replays the current search path into `history`. Returns a description of each choice.
    fn replay_path(&mut self, history: &mut History) -> Vec<String> {
        let mut global = self.initial.global.clone();
        let mut observer =
            |at: Time, node_index: usize, value: NodeEvent| record(history, at, node_index, &value);
        let mut path_description = Vec::new();
        for frame in &self.path {
            let choice = frame.choices[frame.tried - 1];
            path_description.push(global.describe(choice, &self.initial.cache));
            global.apply(choice, &mut self.initial.cache, &mut observer);
        }
        deliver_in_flight(&mut global, &mut self.initial, &mut observer);
        let event = EventKind::Phase(Phase::AtRest);
        history.entries.push(HistoryEntry { at: global.now, incarnation: None, event });
        path_description
    }
}

/// Delivers everything in flight.
fn deliver_in_flight(
    global: &mut GlobalState,
    initial: &mut InitialState,
    observer: &mut dyn FnMut(Time, usize, NodeEvent),
) {
    global.run_until(Duration::from_millis(500), &mut initial.cache, observer, |_, _| false);
}

impl FaultsUsed {
    /// Returns the counts after making `choice` in state `w`.
    fn after(self, choice: Choice, w: &GlobalState) -> Self {
        match choice {
            Choice::Lose(_) => Self { losses: self.losses + 1, ..self },
            Choice::Crash(_) => Self { crashes: self.crashes + 1, ..self },
            Choice::AdvanceTime if !w.has_nothing_in_flight() => {
                Self { delays: self.delays + 1, ..self }
            }
            Choice::AdvanceTime | Choice::Deliver(_) | Choice::LearnOfCrash(_) => self,
        }
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut h = DefaultHasher::new();
    value.hash(&mut h);
    h.finish()
}

/// Runs the oracles that apply to the explored stack.
fn check_history(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut violations = oracle::tails::check_deliveries(h, c);
    violations.extend(oracle::tails::check_events(h, c));
    violations.extend(oracle::delivery::check(h, c));
    violations.extend(oracle::views::check(h));
    if c.ordered {
        violations.extend(oracle::order::check(h));
        violations.extend(oracle::sequencer::check(h, c));
        violations.extend(oracle::synchrony::check(h, c));
    }
    violations
}
