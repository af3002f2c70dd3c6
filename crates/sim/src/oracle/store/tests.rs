//! Hand-written histories of three voters that violate the invariants of STORE.

use super::check;
use crate::connections::Incarnation;
use crate::history::{EventKind, History, Phase};
use crate::network::Host;
use crate::oracle::Invariant;
use crate::oracle::fixtures::*;
use crate::store::*;
use rgroups_core::services::store::{Availability, CounterAction, Failure, LockLoss, Status};
use rgroups_core::{Duration, Time};

const SECOND: Duration = Duration::from_secs(1);
const ACQUIRE: StoreRequest = StoreRequest::Acquire { lock: Lock::DOOR, wait: true, hold: SECOND };
const ADD: StoreRequest = StoreRequest::Count(0, CounterAction::AddAndGet(1));
const PUT: StoreRequest =
    StoreRequest::Write { key: 20, condition: Condition::Any, size: Some(8), ttl: None };

/// Returns a history in which three voters have had generation 1 and a long lease for 10 s.
fn voters(quorum: u32) -> History {
    let mut h = three_members_in_one_view();
    h.store = Some(StoreSetup::new(quorum));
    for voter in [A, B, C] {
        tell(&mut h, voter, StoreEvent::Votes);
        tell(&mut h, voter, StoreEvent::Stores(1));
        report(&mut h, voter, 1);
        tell(&mut h, voter, StoreEvent::Lease(Time::ZERO + SECOND * 100));
    }
    wait(&mut h, SECOND * 10);
    h
}

fn tell(h: &mut History, by: Incarnation, event: StoreEvent) {
    push(h, by, EventKind::Store(event));
}

fn wait(h: &mut History, time: Duration) {
    push_at(h, now(h) + time, None, EventKind::RequestsPending(0));
}

fn report(h: &mut History, by: Incarnation, generation: u64) {
    let (availability, voters) = (Availability::Available, [A, B, C].map(id).into());
    tell(h, by, StoreEvent::Status(Status { availability, quorum: 2, voters, generation }));
}

fn start(h: &mut History, by: Incarnation, request: StoreRequest) -> u64 {
    let op = h.entries.len() as u64;
    let call = StoreCall { request, within: SECOND, cancels: false };
    tell(h, by, StoreEvent::Started(op, call, None));
    op
}

fn run(h: &mut History, by: Incarnation, request: StoreRequest, reply: StoreReply) -> u64 {
    let op = start(h, by, request);
    tell(h, by, StoreEvent::Ended(op, Ok(reply)));
    op
}

/// Begins generation 2 at A, after the voters in `emptied` have lost their state.
fn begin_generation(h: &mut History, emptied: &[Incarnation]) {
    emptied.iter().for_each(|voter| tell(h, *voter, StoreEvent::Stores(0)));
    tell(h, A, StoreEvent::Stores(2));
    tell(h, A, StoreEvent::StateLost);
    report(h, A, 2);
}

fn come_to_rest(h: &mut History) {
    phase(h, Phase::FinalRound);
    phase(h, Phase::AtRest);
}

fn violated(h: &History) -> Vec<Invariant> {
    names(&check(h, true))
}

#[test]
fn two_lock_holders_violate_mutual_exclusion() {
    let mut h = voters(2);
    run(&mut h, A, ACQUIRE, StoreReply::Token(1));
    assert!(violated(&h).is_empty());
    run(&mut h, B, ACQUIRE, StoreReply::Token(2));
    assert_eq!(violated(&h), [Invariant::MutualExclusion]);
}

#[test]
fn lock_kept_after_its_lease_violates_mutual_exclusion() {
    let mut h = voters(2);
    run(&mut h, A, ACQUIRE, StoreReply::Token(1));
    wait(&mut h, SECOND * 100);
    assert_eq!(violated(&h), [Invariant::MutualExclusion]);
}

#[test]
fn repeated_fencing_token_violates_fencing_order() {
    let mut h = voters(2);
    let hold = run(&mut h, A, ACQUIRE, StoreReply::Token(1));
    tell(&mut h, A, StoreEvent::Released(hold));
    run(&mut h, B, ACQUIRE, StoreReply::Token(1));
    assert_eq!(violated(&h), [Invariant::FencingOrder]);
}

#[test]
fn unavailable_lock_at_rest_violates_store_availability() {
    let mut h = voters(2);
    phase(&mut h, Phase::FinalRound);
    let op = start(&mut h, A, ACQUIRE);
    tell(&mut h, A, StoreEvent::Ended(op, Err(Failure::NotGranted)));
    phase(&mut h, Phase::AtRest);
    assert_eq!(violated(&h), [Invariant::StoreAvailability]);
}

#[test]
fn late_lock_timeout_violates_store_deadline() {
    let mut h = voters(2);
    start(&mut h, A, ACQUIRE);
    wait(&mut h, SECOND * 2);
    assert_eq!(violated(&h), [Invariant::StoreDeadline]);
}

#[test]
fn lost_increment_and_stale_read_violate_linearizability() {
    let mut h = voters(2);
    run(&mut h, A, ADD, StoreReply::Count(1));
    run(&mut h, B, ADD, StoreReply::Count(1));
    assert_eq!(violated(&h), [Invariant::Linearizability]);
    let mut h = voters(2);
    run(&mut h, A, PUT, StoreReply::Entry(true, None));
    run(&mut h, B, StoreRequest::Get(20), StoreReply::Entry(true, None));
    assert_eq!(violated(&h), [Invariant::Linearizability]);
}

#[test]
fn avoidable_generation_violates_store_survival() {
    for (emptied, expected) in [(&[B, C][..], &[][..]), (&[B], &[Invariant::StoreSurvival])] {
        let mut h = voters(2);
        begin_generation(&mut h, emptied);
        assert_eq!(violated(&h), expected);
    }
    let mut h = voters(3);
    begin_generation(&mut h, &[B]);
    assert_eq!(violated(&h), [Invariant::StoreSurvival], "absent voters were not awaited");
}

#[test]
fn lock_lost_without_a_fault_violates_lock_retention() {
    let mut h = voters(2);
    let hold = run(&mut h, A, ACQUIRE, StoreReply::Token(1));
    tell(&mut h, A, StoreEvent::LockLost(hold, LockLoss::Revoked));
    assert_eq!(violated(&h), [Invariant::LockRetention]);
}

#[test]
fn different_replicas_violate_watch_convergence() {
    let mut h = voters(2);
    come_to_rest(&mut h);
    let entries = [(1, Stored { writer: 1, version: 1 })].into();
    tell(&mut h, A, StoreEvent::Sampled(Watched { entries, leader: None }));
    tell(&mut h, B, StoreEvent::Sampled(Watched::default()));
    assert_eq!(violated(&h), [Invariant::WatchConvergence]);
}

#[test]
fn write_in_a_minority_violates_quorum_required() {
    let mut h = voters(2);
    let (at, cut) = (now(&h), [(Host(0), Host(1)), (Host(0), Host(2))]);
    push_at(&mut h, at, None, EventKind::Partitioned(cut.into()));
    run(&mut h, B, ADD, StoreReply::Count(1));
    assert!(violated(&h).is_empty());
    run(&mut h, A, ADD, StoreReply::Count(2));
    assert_eq!(violated(&h), [Invariant::QuorumRequired]);
}

#[test]
fn unresolved_split_brain_violates_lock_reconciliation() {
    for (loser, expected) in [
        (Some(0), &[][..]),
        (Some(1), &[Invariant::LockReconciliation]),
        (None, &[Invariant::LockReconciliation]),
    ] {
        let mut h = voters(0);
        let holds =
            [(A, 1), (B, 2)].map(|(by, n)| (by, run(&mut h, by, ACQUIRE, StoreReply::Token(n))));
        if let Some((by, hold)) = loser.map(|i| holds[i]) {
            tell(&mut h, by, StoreEvent::LockLost(hold, LockLoss::Revoked));
        }
        wait(&mut h, SECOND * 10);
        assert_eq!(violated(&h), expected);
    }
}

#[test]
fn silent_state_loss_violates_reported_loss() {
    let mut h = voters(2);
    begin_generation(&mut h, &[B, C]);
    report(&mut h, B, 2);
    assert_eq!(violated(&h), [Invariant::ReportedLoss], "a new generation");
    let mut h = voters(2);
    run(&mut h, A, ADD, StoreReply::Count(1));
    begin_generation(&mut h, &[B, C]);
    run(&mut h, A, ADD, StoreReply::Count(1));
    assert_eq!(violated(&h), [Invariant::ReportedLoss], "a reset counter");
    let mut h = voters(0);
    run(&mut h, A, PUT, StoreReply::Entry(true, None));
    come_to_rest(&mut h);
    tell(&mut h, A, StoreEvent::Sampled(Watched::default()));
    assert_eq!(violated(&h), [Invariant::ReportedLoss], "a discarded write");
}
