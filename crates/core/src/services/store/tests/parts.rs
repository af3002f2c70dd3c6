//! Tests of the state machine, the log, the plan of an epoch and the lease, each on its own.

use alloc::vec::Vec;

use super::group::{LEASE, acquire, put};
use crate::Time;
use crate::services::store::CounterAction;
use crate::services::store::leader::plan::{Start, plan};
use crate::services::store::lease::Lease;
use crate::services::store::log::Summary;
use crate::services::store::state::{Command, Entry, Operation, Position};
use crate::services::store::*;

/// The session that [`open_log`] opens.
const SESSION: u64 = 12;

fn apply(log: &mut Log, command: Command) {
    log.append(Entry { time: 10, command });
    log.commit(u64::MAX);
}

fn open(log: &mut Log) {
    apply(log, Command::Begin(7));
    apply(log, Command::Open { member: Uuid::new(1, 2), lease: LEASE, claims: Vec::new() });
}

/// Returns a log with one session in which locks are granted.
pub(super) fn open_log() -> Log {
    let mut log = Log::default();
    log.restart(10, 2);
    log.ballot = 1;
    open(&mut log);
    apply(&mut log, Command::EnableGrants);
    log
}

/// Applies a request of the only session, and returns its result.
pub(super) fn request(log: &mut Log, id: u64, op: Operation) -> Option<Result<Outcome, Rejection>> {
    let session = log.state.session_of(Uuid::new(1, 2))?;
    log.effects.clear();
    apply(log, Command::Request { session, id, floor: id, op });
    log.effects.drain(..).find_map(|effect| match effect {
        Effect::Result(_, _, result) => Some(result),
        _ => None,
    })
}

fn count(action: CounterAction) -> Operation {
    Operation::Execute(Execute::Counter { name: "c".into(), initial: 0, action })
}

#[test]
fn repeated_request_is_executed_once() {
    let mut log = open_log();
    let results = [1, 1, 2, 1].map(|id| request(&mut log, id, count(CounterAction::AddAndGet(1))));
    assert_eq!(
        results,
        [Some(1), Some(1), Some(2), None].map(|n| n.map(|n| Ok(Outcome::Counter(n))))
    );
}

#[test]
fn counter_of_an_earlier_generation_fails_until_it_is_set() {
    let mut log = open_log();
    request(&mut log, 1, count(CounterAction::Set(5)));
    log.restart(0, 2);
    assert!(log.state.generation > 10, "a wall clock that is behind does not turn time back");
    open(&mut log);
    assert_eq!(request(&mut log, 1, count(CounterAction::Get)), Some(Err(Rejection::StateLost)));
    request(&mut log, 2, count(CounterAction::Set(6)));
    assert_eq!(request(&mut log, 3, count(CounterAction::Get)), Some(Ok(Outcome::Counter(6))));
}

#[test]
fn entry_expires_at_its_log_time() {
    let mut log = open_log();
    let action = MapAction::PutAll([("k".into(), "v".into())].into());
    request(
        &mut log,
        1,
        Operation::Execute(Execute::Map { name: "m".into(), action, ttl: Some(LEASE) }),
    );
    let expiry = log.state.time + 5_000_000;
    for (time, entries) in [(expiry - 1, 1), (expiry, 0)] {
        log.append(Entry { time, command: Command::Tick });
        log.commit(u64::MAX);
        assert_eq!(log.state.maps.entries("m").len(), entries);
    }
}

#[test]
fn semaphore_rejects_another_number_of_permits() {
    let mut log = open_log();
    for id in 1..=3 {
        request(&mut log, id, Operation::Acquire(Acquire { permits: 2, ..acquire(true) }));
    }
    let granted = log.state.locks.of(SESSION).into_iter().map(|(_, token)| token.is_some());
    assert!(granted.eq([true, true, false]));
    let other = request(&mut log, 4, Operation::Acquire(acquire(true)));
    assert_eq!(other, Some(Err(Rejection::PermitMismatch(2))));
}

#[test]
fn uncommitted_fence_stops_renewals() {
    let mut log = open_log();
    assert!(log.may_renew(10, SESSION) && !log.may_renew(9, SESSION));
    log.append(Entry { time: 10, command: Command::Fence(SESSION) });
    assert!(!log.may_renew(10, SESSION));
}

#[test]
fn transfer_fits_a_replica_that_has_applied_more_since() {
    let (mut leader, mut replica) = (open_log(), open_log());
    let described = replica.state.position();
    for log in [&mut leader, &mut replica] {
        request(log, 1, count(CounterAction::AddAndGet(1)));
    }
    request(&mut leader, 2, Operation::Execute(put("k", "v")));
    assert!(replica.install(&leader.transfer_to(described)));
    assert_eq!(replica.state, leader.state);
    assert!(!open_log().install(&leader.transfer_to(leader.state.position())));
}

/// Plans an epoch under a quorum of 2. Each voter has a ballot (0 if restarted) and a last index.
fn plan_for(logs: &[(u64, u64)]) -> (Start, Option<u64>, usize) {
    let voter = |(i, &(ballot, last)): (u64, &(u64, u64))| {
        let (applied, quorum) = (Position::default(), (2, 2));
        let log =
            Summary { configured: 2, generation: 1, previous_quorum: 2, ..Summary::default() };
        (Uuid::new(0, i), Summary { ballot, last, applied, quorum, ..log })
    };
    let plan = plan(&(0..).zip(logs).map(voter).collect::<Vec<_>>(), false);
    (plan.start, plan.source.map(|(member, _)| member.lsb), plan.refused.len())
}

#[test]
fn plan_continues_only_with_a_quorum_that_has_the_state() {
    assert_eq!(plan_for(&[(1, 9), (2, 5), (0, 0)]), (Start::Continue, Some(1), 0));
    assert_eq!(plan_for(&[(2, 5), (2, 6)]), (Start::Continue, Some(1), 0));
    assert_eq!(plan_for(&[(2, 5); 4]), (Start::Continue, Some(0), 1));
    assert_eq!(plan_for(&[(0, 0), (2, 5)]), (Start::RestartAfterTimeout, Some(1), 0));
    assert_eq!(plan_for(&[(0, 0), (0, 0), (2, 5)]), (Start::Restart, Some(2), 0));
    assert_eq!(plan_for(&[(2, 5)]), (Start::Never, Some(0), 0));
}

#[test]
fn lease_ends_with_the_renewal_that_a_quorum_confirmed() {
    let mut lease = Lease::default();
    let voter = |i| Uuid::new(0, i);
    assert!(!lease.confirm(voter(1), Time(10), 2, LEASE));
    assert!(!lease.confirm(voter(1), Time(20), 2, LEASE), "one voter counts once");
    assert!(lease.confirm(voter(2), Time(10), 2, LEASE));
    assert_eq!(lease.until, Time(10) + LEASE);
    assert!(lease.is_fresh(Time(10)) && !lease.is_fresh(Time(10) + LEASE / 2));
    assert!(!lease.confirm(voter(2), Time(20), 3, LEASE), "this voter requires three");
    assert!(lease.confirm(voter(3), Time(30), 2, LEASE));
    assert_eq!(lease.until, Time(20) + LEASE);
}

#[test]
fn voter_of_an_older_generation_counts_with_the_quorum_of_its_log() {
    let voter = |i, configured, generation| {
        let log = Summary { ballot: 1, quorum: (3, 3), previous_quorum: 3, ..Summary::default() };
        (Uuid::new(0, i), Summary { configured, generation, ..log })
    };
    let decided = plan(&[voter(1, 3, 20), voter(2, 3, 20), voter(3, 2, 10)], false);
    assert_eq!((decided.start, decided.refused.len()), (Start::RestartAfterTimeout, 0));
}
