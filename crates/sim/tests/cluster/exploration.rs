//! Checks that tail repair and a change of sequencer pass exploration.
//! `cargo dev sim explore` runs larger searches.

use rgroups_sim::explore::{Exploration, Limits, Scenario, Victim, explore};

/// Allows the given faults per run, with no packet delays and no limit on the number of states.
fn limits(losses: u8, crashes: u8) -> Limits {
    Limits { losses, crashes, delays: 0, max_states: None }
}

/// Asserts that the search completes without a violation.
fn assert_no_violations(victim: Victim, limits: &Limits) -> Exploration {
    let scenario = Scenario::new(victim);
    let found = explore(&scenario, limits, &mut |_| {});
    println!("{scenario:?}, {limits:?}: {found:?}");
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
fn sequencer_change_survives_a_loss_or_a_crash() {
    for (losses, crashes) in [(1, 0), (0, 1)] {
        let found = assert_no_violations(Victim::Sequencer, &limits(losses, crashes));
        assert!(found.outcomes > 1, "the forwards are ordered in both ways: {found:?}");
        assert_eq!(found.agreement_unknown_runs, 0, "every survivor was reachable");
    }
}
