//! Mutation tests for the swarm and its oracles. Each mutant must be detected within 500 seeds;
//! most are detected within ten.
//!
//! `DeltaOnWrongBase` needs a member that missed a view, which reliable multicast normally
//! prevents. It shows only at a member that was excluded and still receives from the members that
//! excluded it.
//!
//! Most tests are named after the bug. The less obvious mutants are:
//!
//! - `SurvivorsNotAsked`: the member that decides which multicasts precede a view assumes that it
//!   already has them all.
//! - `ForwardedOnce`: messages that a departed sequencer left unordered are not sent to its
//!   successor.
//! - `AckCoversOnePath`: an acknowledgement covers only earlier messages of the same class
//!   (ordered, regular or out of band).
//! - `TailNotConfirmed`: a sender stops announcing its last seqno before all members have confirmed
//!   it.
#![cfg(feature = "mutants")]

#[allow(dead_code, reason = "only the `cluster` test uses every helper")]
#[path = "cluster/state_common.rs"]
mod state_common;

use rgroups_core::stack::mutants::Mutant;
use rgroups_sim::cluster::{Cluster, Consumption, Settings};
use rgroups_sim::explore::{Limits, Scenario, Victim, explore};
use rgroups_sim::oracle::Invariant;
use rgroups_sim::swarm;
use rgroups_sim::swarm::{Configuration, Profile, RunSpec, run_configuration, shrink};
use state_common::{SECOND, by_sender, fetch_results, plan, traffic};

/// Number of seeds within which a mutant must be detected.
const SEEDS: u64 = 500;

fn is_detected(mutant: Mutant, profile: Profile) -> bool {
    is_detected_with(mutant, RunSpec::new(profile, 5))
}

/// Returns whether some seed of `baseline` fails with the mutant and passes without it.
fn is_detected_with(mutant: Mutant, baseline: RunSpec) -> bool {
    let run_spec = RunSpec { mutant: Some(mutant.to_string()), ..baseline.clone() };
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let summary = swarm::run(1..1 + SEEDS, &[run_spec], threads, &|o| o.violations.is_empty());
    for o in &summary.failures {
        println!("{mutant}: seed {}: {}", o.seed, o.violations[0]);
    }
    // A seed that also fails without the mutant does not count as a detection.
    summary.failures.iter().any(|o| swarm::run_seed(o.seed, &baseline).violations.is_empty())
}

#[test]
fn double_credit_grant_is_detected() {
    assert!(is_detected(Mutant::CreditsGrantedTwice, Profile::Lossy));
}

#[test]
fn premature_purge_is_detected() {
    assert!(is_detected(Mutant::WindowPurgedTooEarly, Profile::Lossy));
}

#[test]
fn skipped_view_is_detected() {
    assert!(is_detected(Mutant::ViewSkipped, Profile::Mixed));
}

#[test]
fn delta_view_on_wrong_base_is_detected() {
    assert!(is_detected(Mutant::DeltaOnWrongBase, Profile::OneWay));
}

#[test]
fn merge_of_unresponsive_members_is_detected() {
    assert!(is_detected(Mutant::SilentMergedIn, Profile::Mixed));
}

#[test]
fn too_high_merge_digest_is_detected() {
    assert!(is_detected(Mutant::MergeDigestTooHigh, Profile::Partition));
}

#[test]
fn too_low_merge_digest_is_detected() {
    assert!(is_detected(Mutant::MergeDigestTooLow, Profile::Partition));
}

#[test]
fn stale_suspicion_is_detected() {
    assert!(is_detected(Mutant::SuspicionKept, Profile::Slow));
}

#[test]
fn unverified_exclusion_is_detected() {
    assert!(is_detected(Mutant::SuspicionUnverified, Profile::Slow));
}

#[test]
fn delivery_during_pending_view_is_detected() {
    // The bug shows only if a view stays pending for long enough, which happens in about one seed
    // in 500 of each profile. The test therefore tries two profiles.
    let in_one_of = |p| {
        is_detected_with(Mutant::NotHeldBackForView, RunSpec { vsync: true, ..RunSpec::new(p, 5) })
    };
    assert!([Profile::Mixed, Profile::Lan].into_iter().any(in_one_of));
}

#[test]
fn fragments_lost_in_merge_are_detected() {
    let run_spec = RunSpec { vsync: true, payloads: true, ..RunSpec::new(Profile::Partition, 5) };
    assert!(is_detected_with(Mutant::FragmentsNotRepeated, run_spec));
}

#[test]
fn decision_without_survivor_reports_is_detected() {
    let run_spec = RunSpec { vsync: true, ..RunSpec::new(Profile::Lossy, 5) };
    assert!(is_detected_with(Mutant::SurvivorsNotAsked, run_spec));
}

#[test]
fn rpc_awaiting_merged_members_is_detected() {
    let run_spec = RunSpec { calls: true, ..RunSpec::new(Profile::Partition, 5) };
    assert!(is_detected_with(Mutant::MergedTargetsAwaited, run_spec));
}

#[test]
fn rpc_ended_early_by_error_is_detected() {
    let run_spec = RunSpec { calls: true, ..RunSpec::new(Profile::Lossy, 5) };
    assert!(is_detected_with(Mutant::ErrorCountsAsValue, run_spec));
}

#[test]
fn rpc_executed_by_non_target_is_detected() {
    let run_spec = RunSpec { calls: true, ..RunSpec::new(Profile::Churn, 5) };
    assert!(is_detected_with(Mutant::SubsetIsMulticast, run_spec));
}

#[test]
fn forward_lost_with_sequencer_is_detected() {
    let run_spec = RunSpec { order: true, ..RunSpec::new(Profile::Churn, 5) };
    assert!(is_detected_with(Mutant::ForwardedOnce, run_spec));
}

#[test]
fn acknowledgement_covering_one_path_is_detected() {
    let run_spec = RunSpec { order: true, sends: true, ..RunSpec::new(Profile::Lossy, 5) };
    assert!(is_detected_with(Mutant::AckCoversOnePath, run_spec));
}

#[test]
fn unconfirmed_last_multicast_is_detected() {
    assert!(is_detected(Mutant::TailNotConfirmed, Profile::Outages));
}

#[test]
fn divergent_total_order_is_detected() {
    let run_spec = RunSpec { order: true, ..RunSpec::new(Profile::Partition, 5) };
    assert!(is_detected_with(Mutant::EverybodyOrders, run_spec));
}

#[test]
fn stability_that_restarts_prevent_is_detected() {
    assert!(is_detected(Mutant::StableNotResumed, Profile::Restarts));
}

#[test]
fn request_to_an_unlisted_address_is_detected() {
    let run_spec = RunSpec { few_seeds: true, ..RunSpec::new(Profile::Churn, 5) };
    assert!(is_detected_with(Mutant::DiscoveryUnscoped, run_spec));
}

/// Asserts that exploration finds a tail disagreement, with these faults per run.
fn assert_explorer_detects(mutant: Mutant, losses: u8, crashes: u8) {
    let scenario = Scenario { mutant: Some(mutant), ..Scenario::new(Victim::Member) };
    let limits = Limits { losses, crashes, delays: 0, max_states: None };
    let found = explore(&scenario, &limits, &mut |_| {});
    let mut violations = found.counterexamples.iter().flat_map(|c| &c.violations);
    assert!(violations.any(|v| v.invariant == Invariant::TailAgreement), "{found:?}");
}

#[test]
fn explorer_detects_missing_tail_repair() {
    assert_explorer_detects(Mutant::TailsNotRepaired, 0, 0);
}

#[test]
fn explorer_detects_tail_decision_without_reports() {
    assert_explorer_detects(Mutant::ReportsNotAwaited, 0, 0);
}

#[test]
fn explorer_detects_installation_of_a_replaced_view() {
    assert_explorer_detects(Mutant::ReplacedViewInstalled, 1, 1);
}

#[test]
fn explorer_detects_forward_lost_with_sequencer() {
    let mutant = Some(Mutant::ForwardedOnce);
    let scenario = Scenario { mutant, ..Scenario::new(Victim::Sequencer) };
    let limits = Limits { losses: 0, crashes: 0, delays: 0, max_states: Some(10_000) };
    let found = explore(&scenario, &limits, &mut |_| {});
    let mut violations = found.counterexamples.iter().flat_map(|c| &c.violations);
    assert!(violations.any(|v| v.invariant == Invariant::LastDelivery), "{found:?}");
}

/// Returns whether C, which joins with A's state, ends up with the same messages as A.
fn receives_exact_state(seed: u64, mutant: Option<Mutant>) -> bool {
    let mut c = Cluster::new(Settings { mutant, ..Settings::new(seed, plan()) });
    c.form(&["A", "B"]);
    c.run_for(5 * SECOND);
    // A consumes slowly, so its response follows the request after a delay.
    c.consumption("A", Consumption::Rate(200_000));
    traffic(&mut c, &["A", "B"], SECOND);
    c.start_with_state("C", 60 * SECOND);
    traffic(&mut c, &["A", "B"], 2 * SECOND);
    c.consumption("A", Consumption::Unlimited);
    assert!(c.run_until(60 * SECOND, |c| !fetch_results(c, "C").is_empty()));
    c.run_for(20 * SECOND);
    by_sender(&c, "C") == by_sender(&c, "A")
}

#[test]
fn late_snapshot_boundary_is_detected() {
    let faulty = Some(Mutant::StateCutTooLate);
    let caught = (1..=SEEDS).find(|seed| !receives_exact_state(*seed, faulty));
    let seed = caught.expect("the mutant is detected");
    assert!(receives_exact_state(seed, None), "seed {seed} passes without the mutant");
}

#[test]
fn failing_seed_shrinks_to_a_short_failing_script() {
    let mutant = Some("merge-digest-too-high".into());
    let run_spec = RunSpec { mutant, ..RunSpec::new(Profile::Partition, 5) };
    let within = std::time::Duration::MAX;
    let small =
        shrink(1, &run_spec, within, &mut |_| {}).expect("seed should fail with the mutant");
    assert!(small.script.len() < small.drawn / 4, "{:?}", small.script);
    let part = Configuration::draw(1, &run_spec).selected(&small.selection);
    let again = run_configuration(&part, false).0.violations;
    assert_eq!(again, small.violations);
}
