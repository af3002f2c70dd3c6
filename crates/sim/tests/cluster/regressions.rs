//! Replays the scenarios saved in `regressions/`. See `docs/internals/testing.md`.

use rgroups_core::Duration;
use rgroups_sim::marks::{Mark, SimMark};
use rgroups_sim::oracle::Invariant;
use rgroups_sim::swarm::{self, Configuration, Profile, RunSpec};
use std::collections::BTreeSet;
use std::path::Path;

/// Scenarios that still fail, once for each invariant that they violate. Remove an entry with its
/// fix. Until then, the violation shows that the scenario reaches its bug, and it needs no mark.
const KNOWN_FAILING: &[(&str, Invariant)] = &[];

fn saved_scenarios() -> Vec<(String, Configuration)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/regressions");
    let mut scenarios = Vec::new();
    for entry in std::fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("a readable entry").path();
        let name = path.file_stem().expect("a file name").to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).expect("a readable file");
        let scenario = text.parse().unwrap_or_else(|e| panic!("{name}: {e}"));
        scenarios.push((name, scenario));
    }
    scenarios
}

/// Runs `scenario`, and returns the reasons why it fails as a regression test.
fn problems(name: &str, scenario: &Configuration) -> Vec<String> {
    let outcome = swarm::run_configuration(scenario, false).0;
    let known: BTreeSet<Invariant> =
        KNOWN_FAILING.iter().filter(|(n, _)| *n == name).map(|(_, invariant)| *invariant).collect();
    let violated: BTreeSet<Invariant> = outcome.violations.iter().map(|v| v.invariant).collect();
    let mut problems = Vec::new();
    for violation in outcome.violations.iter().filter(|v| !known.contains(&v.invariant)) {
        problems.push(format!("{name}: {violation}"));
    }
    for invariant in known.difference(&violated) {
        problems.push(format!("{name}: no longer violates {invariant}"));
    }
    if scenario.reaches.is_empty() && known.is_empty() {
        problems.push(format!("{name}: declares no mark"));
    }
    for mark in scenario.reaches.difference(&outcome.marks) {
        problems.push(format!("{name}: does not reach {mark}"));
    }
    problems
}

#[test]
fn saved_scenarios_pass_and_reach_their_marks() {
    let problems: Vec<String> =
        saved_scenarios().iter().flat_map(|(name, scenario)| problems(name, scenario)).collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn every_mark_has_a_scenario() {
    let declared: BTreeSet<Mark> =
        saved_scenarios().into_iter().flat_map(|(_, scenario)| scenario.reaches).collect();
    let unused: Vec<Mark> = Mark::placed().filter(|mark| !declared.contains(mark)).collect();
    assert_eq!(unused, []);
}

#[test]
fn scenario_without_a_mark_fails() {
    assert_eq!(problems("calm", &"0s start A".parse().unwrap()), ["calm: declares no mark"]);
}

#[test]
fn scenario_that_misses_one_of_its_marks_fails() {
    for missed in ["merge-clears-suspicion", "rpc-covered-by-state", "delivery:crashed-sender"] {
        let text = format!(
            "reaches sole-member-gets-no-state\nreaches {missed}\nfeatures states\n0s start A"
        );
        assert_eq!(
            problems("alone", &text.parse().unwrap()),
            [format!("alone: does not reach {missed}")]
        );
    }
}

#[test]
fn unknown_mark_is_rejected() {
    let error = "reaches nothing".parse::<Configuration>().unwrap_err();
    assert_eq!(error, "line 1: unknown coverage mark \"nothing\"");
}

#[test]
fn swarm_lists_only_unreached_marks() {
    let alone = RunSpec { states: true, ..RunSpec::new(Profile::Lan, 1) };
    let unreached: Vec<Mark> = swarm::run(1..2, &[alone], 1, &|_| true).unreached_marks().collect();
    assert!(unreached.contains(&Mark::Simulator(SimMark::RpcCoveredByState)));
    assert!(!unreached.contains(&Mark::Simulator(SimMark::SoleMemberGetsNoState)));
}

#[test]
fn shrinking_keeps_the_events_that_a_mark_needs() {
    let text = "reaches sole-member-gets-no-state\nfeatures states\n0s start A\n5s send A 100";
    let shrunk = swarm::shrink_to_marks(&text.parse().unwrap(), Duration::MAX).unwrap();
    assert_eq!(shrunk.script(), ["0s start A"]);
    assert!(shrunk.to_string().starts_with("reaches sole-member-gets-no-state\n"));
}

#[test]
fn lone_members_merge_synchronously_while_multicast_fails() {
    let text = include_str!("../regressions/lone-members-merge-while-multicast-fails.txt");
    let (_, transcript) = swarm::run_configuration(&text.parse().unwrap(), true);
    assert!(transcript.iter().any(|line| line.contains("view merge")));
    assert_eq!(transcript.iter().find(|line| line.contains("is not synchronous")), None);
}
