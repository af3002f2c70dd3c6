//! Mutation tests for the swarm (randomized simulation) and its oracles (invariant checkers). Each
//! mutant (a deliberate protocol bug) must be detected within 500 seeds; most are detected within
//! ten.
//!
//! `DeltaOnWrongBase` needs a member that missed a view, which reliable multicast normally
//! prevents. It shows only at a member that was excluded and still receives from the members that
//! excluded it.
#![cfg(feature = "mutants")]

use rgroups_core::stack::mutants::Mutant;
use rgroups_sim::swarm;
use rgroups_sim::swarm::{Profile, Task};

/// Number of seeds within which a mutant must be detected.
const SEEDS: u64 = 500;

fn caught(mutant: Mutant, profile: Profile) -> bool {
    caught_in(mutant, Task::new(profile, 5))
}

/// Returns whether some seed of `baseline` fails with the mutant and passes without it.
fn caught_in(mutant: Mutant, baseline: Task) -> bool {
    let task = Task { mutant: Some(mutant.name().into()), ..baseline.clone() };
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let summary = swarm::run(1..1 + SEEDS, &[task], threads, &|o| o.violations.is_empty());
    for o in &summary.failures {
        println!("{}: seed {}: {}", mutant.name(), o.seed, o.violations[0]);
    }
    // A seed that also fails without the mutant does not count as a detection.
    summary.failures.iter().any(|o| swarm::run_seed(o.seed, &baseline).violations.is_empty())
}

#[test]
fn double_credit_grant_is_detected() {
    assert!(caught(Mutant::CreditsGrantedTwice, Profile::Lossy));
}

#[test]
fn premature_purge_is_detected() {
    assert!(caught(Mutant::WindowPurgedTooEarly, Profile::Lossy));
}

#[test]
fn skipped_view_is_detected() {
    assert!(caught(Mutant::ViewSkipped, Profile::Mixed));
}

#[test]
fn delta_view_on_wrong_base_is_detected() {
    assert!(caught(Mutant::DeltaOnWrongBase, Profile::OneWay));
}

#[test]
fn merge_of_unresponsive_members_is_detected() {
    assert!(caught(Mutant::SilentMergedIn, Profile::Mixed));
}

#[test]
fn too_high_merge_digest_is_detected() {
    assert!(caught(Mutant::MergeDigestTooHigh, Profile::Partition));
}

#[test]
fn too_low_merge_digest_is_detected() {
    assert!(caught(Mutant::MergeDigestTooLow, Profile::Partition));
}

#[test]
fn stale_suspicion_is_detected() {
    assert!(caught(Mutant::SuspicionKept, Profile::Slow));
}

#[test]
fn unverified_exclusion_is_detected() {
    assert!(caught(Mutant::SuspicionUnverified, Profile::Slow));
}

#[test]
fn primary_minority_is_detected() {
    let task = Task { primary: true, ..Task::new(Profile::Partition, 5) };
    assert!(caught_in(Mutant::MinorityIsPrimary, task));
}

#[test]
fn lock_grant_before_all_claims_is_detected() {
    let task = Task { locks: true, ..Task::new(Profile::Churn, 5) };
    assert!(caught_in(Mutant::ClaimsNotAwaited, task));
}

#[test]
fn lock_outliving_lease_is_detected() {
    let task = Task { locks: true, ..Task::new(Profile::Partition, 5) };
    assert!(caught_in(Mutant::LockOutlivesLease, task));
}

#[test]
fn counter_reply_before_backup_is_detected() {
    let task = Task { counters: true, ..Task::new(Profile::Partition, 5) };
    assert!(caught_in(Mutant::AnsweredBeforeBackup, task));
}

#[test]
fn counter_request_applied_twice_is_detected() {
    let task = Task { counters: true, ..Task::new(Profile::Slow, 5) };
    assert!(caught_in(Mutant::RequestsForgotten, task));
}

#[test]
fn delivery_during_pending_view_is_detected() {
    // The bug shows only if a view stays pending for long enough, which happens in about one seed
    // in 500 of each profile. The test therefore tries two profiles.
    let in_one_of =
        |p| caught_in(Mutant::NotHeldBackForView, Task { vsync: true, ..Task::new(p, 5) });
    assert!([Profile::Mixed, Profile::Lan].into_iter().any(in_one_of));
}

#[test]
fn fragments_lost_in_merge_are_detected() {
    let task = Task { vsync: true, payloads: true, ..Task::new(Profile::Partition, 5) };
    assert!(caught_in(Mutant::FragmentsNotRepeated, task));
}

#[test]
fn decision_without_survivor_reports_is_detected() {
    let task = Task { vsync: true, ..Task::new(Profile::Lossy, 5) };
    assert!(caught_in(Mutant::SurvivorsNotAsked, task));
}

#[test]
fn rpc_awaiting_merged_members_is_detected() {
    let task = Task { calls: true, ..Task::new(Profile::Partition, 5) };
    assert!(caught_in(Mutant::MergedTargetsAwaited, task));
}

#[test]
fn rpc_ended_early_by_error_is_detected() {
    let task = Task { calls: true, ..Task::new(Profile::Lossy, 5) };
    assert!(caught_in(Mutant::ErrorCountsAsValue, task));
}

#[test]
fn rpc_executed_by_non_target_is_detected() {
    let task = Task { calls: true, ..Task::new(Profile::Churn, 5) };
    assert!(caught_in(Mutant::SubsetIsMulticast, task));
}

#[test]
fn forward_lost_with_sequencer_is_detected() {
    let task = Task { order: true, ..Task::new(Profile::Churn, 5) };
    assert!(caught_in(Mutant::ForwardedOnce, task));
}

#[test]
fn acknowledgement_covering_one_path_is_detected() {
    let task = Task { order: true, sends: true, ..Task::new(Profile::Lossy, 5) };
    assert!(caught_in(Mutant::AckCoversOnePath, task));
}

#[test]
fn unconfirmed_last_multicast_is_detected() {
    assert!(caught(Mutant::TailNotConfirmed, Profile::Burst));
}

#[test]
fn divergent_total_order_is_detected() {
    let task = Task { order: true, ..Task::new(Profile::Partition, 5) };
    assert!(caught_in(Mutant::EverybodyOrders, task));
}
