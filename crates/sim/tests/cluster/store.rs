//! Directed scenarios of STORE: restarts, changes of the quorum and departures of lock holders.
//!
//! Every scenario also passes the oracles of STORE.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_core::services::store::{CounterAction, Failure, Rejection, VoterRefusal};
use rgroups_sim::history::EventKind;
use rgroups_sim::store::{Lock, Role, StoreCall, StoreEvent, StoreReply, StoreRequest, StoreSetup};
use rgroups_sim::{Cluster, Settings, oracle};

const SECOND: Duration = Duration::from_secs(1);
const NAMES: [&str; 6] = ["A", "B", "C", "D", "E", "F"];
const ADD: StoreRequest = StoreRequest::Count(0, CounterAction::AddAndGet(1));
const HOLD: StoreRequest =
    StoreRequest::Acquire { lock: Lock::DOOR, wait: true, hold: Duration::from_secs(1_000) };

/// Starts one member per role, and waits until locks can be granted.
fn cluster(quorum: u32, roles: &[Role]) -> Cluster {
    let hosts = roles.iter().map(|role| (*role, Duration::ZERO)).collect();
    let store = Some(StoreSetup { hosts, ..StoreSetup::new(quorum) });
    let mut c = Cluster::new(Settings { store, ..Settings::new(1, StackPlan::udp()) });
    c.form(&NAMES[..roles.len()]);
    c.run_for(SECOND * 6);
    c
}

fn events(c: &Cluster) -> impl Iterator<Item = &StoreEvent> {
    c.history().entries.iter().filter_map(|f| match &f.event {
        EventKind::Store(event) => Some(event),
        _ => None,
    })
}

fn start(c: &mut Cluster, name: &str, request: StoreRequest) -> u64 {
    let call = StoreCall { request, within: SECOND * 20, cancels: false };
    c.store_call(name, call).expect("the member runs STORE")
}

fn result(c: &Cluster, op: u64) -> Option<Result<StoreReply, Failure>> {
    events(c).find_map(|event| match event {
        StoreEvent::Ended(id, result) if *id == op => Some(result.clone()),
        _ => None,
    })
}

fn call(c: &mut Cluster, name: &str, request: StoreRequest) -> Result<StoreReply, Failure> {
    let op = start(c, name, request);
    c.run_until(SECOND * 21, |c| result(c, op).is_some());
    result(c, op).expect("the operation ends by its timeout")
}

fn restart(c: &mut Cluster, name: &str) {
    c.leave(name);
    c.run_for(SECOND * 2);
    c.start(name);
    c.run_for(SECOND * 3);
}

fn assert_nothing_lost(c: &Cluster) {
    assert!(!events(c).any(|e| matches!(e, StoreEvent::StateLost | StoreEvent::LockLost(..))));
    assert_eq!(oracle::store::check(c.history(), true), []);
}

#[test]
fn rolling_restart_keeps_the_state_and_the_locks() {
    for (quorum, voters) in [(2, 3), (3, 5)] {
        let mut c = cluster(quorum, &[vec![Role::Voter; voters], vec![Role::NonVoter]].concat());
        call(&mut c, NAMES[voters], HOLD).unwrap();
        for (n, name) in (1..).zip(&NAMES[..voters]) {
            restart(&mut c, name);
            assert_eq!(call(&mut c, name, ADD), Ok(StoreReply::Count(n)));
        }
        assert_nothing_lost(&c);
    }
}

#[test]
fn killing_two_of_three_voters_stops_the_store_and_is_reported() {
    let mut c = cluster(2, &[Role::Voter; 3]);
    call(&mut c, "C", ADD).unwrap();
    c.crash("A");
    c.crash("B");
    c.run_for(SECOND * 10);
    assert!(matches!(call(&mut c, "C", ADD), Err(Failure::Unavailable(_))));
    c.start("A");
    assert!(matches!(call(&mut c, "C", ADD), Err(Failure::Unavailable(_))), "B may have the state");
    c.start("B");
    assert_eq!(call(&mut c, "C", ADD), Err(Failure::Rejected(Rejection::StateLost)));
    assert!(events(&c).any(|event| matches!(event, StoreEvent::StateLost)));
    call(&mut c, "C", StoreRequest::Count(0, CounterAction::Set(7))).unwrap();
    assert_eq!(call(&mut c, "A", ADD), Ok(StoreReply::Count(8)));
    assert_eq!(oracle::store::check(c.history(), true), []);
}

#[test]
fn group_grows_to_five_voters_and_shrinks_to_three() {
    let mut c = cluster(2, &[Role::Voter, Role::Voter, Role::Voter, Role::Spare, Role::Spare]);
    call(&mut c, "C", HOLD).unwrap();
    let unfit = Failure::Rejected(Rejection::QuorumUnfit(3));
    assert_eq!(call(&mut c, "A", StoreRequest::SetQuorum(1)), Err(unfit));
    call(&mut c, "A", StoreRequest::SetQuorum(3)).unwrap();
    ["D", "E"].into_iter().for_each(|name| restart(&mut c, name));
    c.crash("A");
    c.crash("B");
    assert_eq!(call(&mut c, "C", ADD), Ok(StoreReply::Count(1)), "C, D and E are a quorum");
    c.start("A");
    c.start("B");
    c.run_for(SECOND * 10);
    let lower = StoreCall { request: StoreRequest::SetQuorum(2), within: SECOND, cancels: false };
    assert_eq!(c.store_call("A", lower), None, "D and E must stop voting first");
    ["D", "E"].into_iter().for_each(|name| restart(&mut c, name));
    call(&mut c, "A", lower.request).unwrap();
    c.crash("A");
    assert_eq!(call(&mut c, "D", ADD), Ok(StoreReply::Count(2)), "B and C are a quorum");
    assert_nothing_lost(&c);
}

#[test]
fn fourth_voter_is_refused_but_can_use_the_store() {
    let mut c = cluster(2, &[Role::Voter; 4]);
    let refusals = c.history().entries.iter().filter_map(|f| match f.event {
        EventKind::Store(StoreEvent::Refused(why)) => Some((f.incarnation, why)),
        _ => None,
    });
    assert!(refusals.eq([(c.incarnation("D"), VoterRefusal::TooManyVoters { quorum: 2 })]));
    assert_eq!(call(&mut c, "D", ADD), Ok(StoreReply::Count(1)));
    c.partition(&[&["A", "B"], &["C", "D"]]);
    c.run_for(SECOND * 200);
    assert!(matches!(call(&mut c, "D", ADD), Err(Failure::Unavailable(_))));
    assert_eq!(call(&mut c, "A", ADD), Ok(StoreReply::Count(2)));
    assert_nothing_lost(&c);
}

#[test]
fn holder_and_queue_survive_a_leader_crash() {
    let mut c = cluster(2, &[Role::Voter; 3]);
    let hold = StoreRequest::Acquire { lock: Lock::DOOR, wait: true, hold: SECOND * 15 };
    call(&mut c, "C", hold).unwrap();
    let waiter = start(&mut c, "B", HOLD);
    c.run_for(SECOND);
    c.crash("A");
    c.run_for(SECOND * 13);
    assert_eq!(result(&c, waiter), None);
    c.run_for(SECOND * 2);
    assert!(matches!(result(&c, waiter), Some(Ok(_))));
    assert_nothing_lost(&c);
}

#[test]
fn graceful_leave_hands_a_lock_over_without_waiting_for_a_lease() {
    for holder in ["A", "C"] {
        let mut c = cluster(2, &[Role::Voter; 3]);
        call(&mut c, holder, HOLD).unwrap();
        let waiter = start(&mut c, "B", HOLD);
        c.run_for(SECOND);
        c.leave(holder);
        c.run_for(SECOND);
        assert!(matches!(result(&c, waiter), Some(Ok(_))), "{holder} left");
        assert_eq!(oracle::store::check(c.history(), true), []);
    }
}
