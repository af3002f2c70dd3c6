//! Checks that tail repair passes exploration, and that the explorer detects mutants.
//! `cargo dev sim explore tail-repair` runs larger searches.

use super::search::Search;
use super::*;
#[cfg(feature = "mutants")]
use crate::oracle::Invariant;

/// Allows the given faults per run, with no packet delays and no limit on the number of states.
fn limits(losses: u8, crashes: u8) -> Limits {
    Limits { losses, crashes, delays: 0, max_states: None }
}

/// Runs a search and prints its statistics.
fn run_search(scenario: &Scenario, limits: &Limits) -> Exploration {
    let found = explore(scenario, limits, &mut |_| {});
    println!("{scenario:?}, {limits:?}: {found:?}");
    found
}

/// Asserts that the search completes without a violation.
fn assert_no_violations(victim: Victim, limits: &Limits) -> Exploration {
    let found = run_search(&Scenario::new(victim), limits);
    assert!(found.violating_runs == 0, "{:?}", found.counterexamples[0]);
    assert!(found.complete);
    found
}

#[test]
fn survivors_agree_despite_any_two_lost_packets() {
    for victim in [Victim::Member, Victim::Coordinator] {
        let found = assert_no_violations(victim, &limits(2, 0));
        assert!(found.runs > 100, "{found:?}");
        assert_eq!(found.agreement_unknown_runs, 0, "every survivor was reachable");
    }
}

#[test]
fn survivors_agree_despite_a_crash_and_a_loss() {
    for (victim, losses) in [(Victim::Member, 1), (Victim::Coordinator, 0)] {
        let found = assert_no_violations(victim, &limits(losses, 1));
        assert_eq!(found.agreement_unknown_runs, 0, "a crashed member is not awaited");
    }
}

#[test]
fn nodes_with_equal_state_behave_identically() {
    let mut search = Search::new(Scenario::new(Victim::Member).set_up(), limits(0, 1));
    search.run(&mut |_| {});
    let compared = search.initial.cache.check_equivalence();
    println!("{compared} steps compared");
    assert!(compared > 1000, "{compared}");
}

/// Runs a search and returns the violated invariants.
#[cfg(feature = "mutants")]
fn violated_invariants(scenario: &Scenario, limits: &Limits) -> Vec<Invariant> {
    let found = run_search(scenario, limits);
    found.counterexamples.iter().flat_map(|f| f.violations.iter().map(|v| v.invariant)).collect()
}

#[cfg(feature = "mutants")]
fn with_mutant(mutant: rgroups_core::stack::mutants::Mutant) -> Scenario {
    Scenario { mutant: Some(mutant), ..Scenario::new(Victim::Member) }
}

#[cfg(feature = "mutants")]
#[test]
fn explorer_detects_missing_tail_repair() {
    let mutant = rgroups_core::stack::mutants::Mutant::TailsNotRepaired;
    assert!(
        violated_invariants(&with_mutant(mutant), &limits(0, 0))
            .contains(&Invariant::TailAgreement)
    );
}

#[cfg(feature = "mutants")]
#[test]
fn explorer_detects_tail_decision_without_reports() {
    let mutant = rgroups_core::stack::mutants::Mutant::ReportsNotAwaited;
    assert!(
        violated_invariants(&with_mutant(mutant), &limits(0, 0))
            .contains(&Invariant::TailAgreement)
    );
}

#[cfg(feature = "mutants")]
#[test]
fn explorer_detects_installation_of_a_replaced_view() {
    let mutant = rgroups_core::stack::mutants::Mutant::ReplacedViewInstalled;
    assert!(
        violated_invariants(&with_mutant(mutant), &limits(1, 1))
            .contains(&Invariant::TailAgreement)
    );
}
