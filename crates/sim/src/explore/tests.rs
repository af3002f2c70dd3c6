//! Checks that tail repair (agreement on the last multicasts of a departed member) passes
//! exploration, and that the explorer detects mutants. `rgroups sim explore tail-repair` runs
//! larger searches.

use super::search::Search;
use super::*;

fn limits(losses: u8, crashes: u8) -> Limits {
    Limits { losses, crashes, late: 0, at_most: None }
}

fn explored(situation: &Situation, limits: &Limits) -> Exploration {
    let found = explore(situation, limits, &mut |_| {});
    println!("{situation:?}, {limits:?}: {found:?}");
    found
}

/// Asserts that the search completes without a violation.
fn sound(victim: Victim, limits: &Limits) -> Exploration {
    let found = explored(&Situation::new(victim), limits);
    assert!(found.broken == 0, "{:?}", found.findings[0]);
    assert!(found.complete);
    found
}

#[test]
fn survivors_agree_despite_any_two_lost_packets() {
    for victim in [Victim::Member, Victim::Coordinator] {
        let found = sound(victim, &limits(2, 0));
        assert!(found.runs > 100, "{found:?}");
        assert_eq!(found.unknown, 0, "every survivor was reachable");
    }
}

#[test]
fn survivors_agree_despite_a_crash_and_a_loss() {
    for (victim, losses) in [(Victim::Member, 1), (Victim::Coordinator, 0)] {
        let found = sound(victim, &limits(losses, 1));
        assert_eq!(found.unknown, 0, "a crashed member is not awaited");
    }
}

#[test]
fn nodes_with_equal_state_behave_identically() {
    let mut search = Search::new(Situation::new(Victim::Member).set_up(), limits(0, 1));
    search.run(&mut |_| {});
    let compared = search.scene.memo.compare();
    println!("{compared} steps compared");
    assert!(compared > 1000, "{compared}");
}

#[cfg(feature = "mutants")]
fn violated_invariants(situation: &Situation, limits: &Limits) -> Vec<&'static str> {
    let found = explored(situation, limits);
    found.findings.iter().flat_map(|f| f.violations.iter().map(|v| v.invariant)).collect()
}

#[cfg(feature = "mutants")]
fn with_mutant(mutant: rgroups_core::stack::mutants::Mutant) -> Situation {
    Situation { mutant: Some(mutant), ..Situation::new(Victim::Member) }
}

#[cfg(feature = "mutants")]
#[test]
fn explorer_detects_missing_tail_repair() {
    let mutant = rgroups_core::stack::mutants::Mutant::TailsNotRepaired;
    assert!(violated_invariants(&with_mutant(mutant), &limits(0, 0)).contains(&"C11a"));
}

#[cfg(feature = "mutants")]
#[test]
fn explorer_detects_tail_decision_without_reports() {
    let mutant = rgroups_core::stack::mutants::Mutant::ReportsNotAwaited;
    assert!(violated_invariants(&with_mutant(mutant), &limits(0, 0)).contains(&"C11a"));
}

#[cfg(feature = "mutants")]
#[test]
fn explorer_detects_installation_of_a_replaced_view() {
    let mutant = rgroups_core::stack::mutants::Mutant::ReplacedViewInstalled;
    assert!(violated_invariants(&with_mutant(mutant), &limits(1, 1)).contains(&"C11a"));
}
