//! Tests of LOCK with several members on a zero-delay network with scripted message loss.
//!
//! The first member of the view is the *lock server*. An `OpId` identifies an application request,
//! and `hold` is that of the request which acquired a lock. `token` is the fencing token of a
//! grant. `TestStack` runs one member's layers in virtual time. `capabilities::tagged` builds the
//! UUID of an rgroups member with the given capability flags. The *primary* view is the only view
//! of a partitioned group that may act, as decided by the optional PRIMARY protocol.

use super::payload::{Claim, ClaimState, LockMessage, LockPayload};
use super::*;
use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::testing::test_stack::{TestStack, exchange, pass_time};
use crate::types::group::Minority;
use crate::wire::{Encode, Message};
use crate::{
    AppEvent, Command, GroupChange, MembershipEvent, OpResult, PrimaryClaim, PrimaryStatus, View,
    ViewId,
};
use alloc::boxed::Box;

const SECOND: Duration = Duration::from_secs(1);

/// Decides from its sender and receiver whether a message is dropped.
type Loss = Box<dyn FnMut(Uuid, Uuid, &Message) -> bool>;

/// The result of an operation, or the loss of its lock.
#[derive(Clone, Debug, PartialEq)]
enum Outcome {
    Locked(Result<u64, LockFailure>),
    Unlocked(Result<(), LockFailure>),
    Lost(LockLoss),
    Status(Result<LockStatus, LockFailure>),
}

/// A test group whose members run LOCK.
struct Locks {
    members: Vec<TestStack>,
    outcomes: Vec<Vec<(OpId, Outcome)>>,
    lose: Loss,
    last_op: u64,
}

fn lock(name: &str) -> LockName {
    LockName { name: name.into(), permits: None }
}

impl Locks {
    /// Creates members `0..n` in view 1.
    fn new(n: u64) -> Self {
        let layers = || -> Vec<Box<dyn Protocol>> {
            [
                Box::new(Lock::new(LockConfig::default())) as Box<dyn Protocol>,
                Box::new(Admission::new(AdmissionConfig::default())),
            ]
            .into()
        };
        let id = |n: u64| capabilities::tagged(n << 32, n, capabilities::LOCKS);
        let members: Vec<TestStack> =
            (1..=n).map(|i| TestStack::without_top_probe(i, id(i), layers())).collect();
        let outcomes = members.iter().map(|_| Vec::new()).collect();
        let mut g = Self { members, outcomes, lose: Box::new(|_, _, _| false), last_op: 0 };
        let all: Vec<usize> = (0..n as usize).collect();
        g.install(1, &all);
        g
    }

    fn id(&self, i: usize) -> Uuid {
        self.members[i].stack.local()
    }

    fn view(&self, number: u64, indices: &[usize]) -> View {
        let ids: Vec<Uuid> = indices.iter().map(|i| self.id(*i)).collect();
        View::new(number, ids[0], ids)
    }

    fn install(&mut self, number: u64, indices: &[usize]) {
        let view = self.view(number, indices);
        self.install_view(view, indices);
    }

    fn install_view(&mut self, view: View, indices: &[usize]) {
        let view = Arc::new(view);
        for i in indices {
            self.members[*i].install(Arc::clone(&view));
        }
        self.step();
    }

    fn merge(&mut self, number: u64, partitions: &[&[usize]]) {
        let all: Vec<usize> = partitions.concat();
        let subgroups = partitions.iter().map(|p| self.view(number - 1, p)).collect();
        let view = View { subgroups, ..self.view(number, &all) };
        self.install_view(view, &all);
    }

    fn submit(&mut self, i: usize, command: Command) {
        let now = self.members[i].now;
        self.members[i].stack.submit(now, command);
        self.step();
    }

    fn acquire(&mut self, i: usize, name: LockName, timeout: Option<Duration>) -> OpId {
        self.last_op += 1;
        let op = OpId(self.last_op);
        let wait = timeout != Some(Duration::ZERO);
        self.submit(i, Acquire { name, wait }.command(op, timeout));
        op
    }

    fn lock(&mut self, i: usize) -> OpId {
        self.acquire(i, lock("l"), None)
    }

    fn unlock(&mut self, i: usize, hold: OpId) -> OpId {
        self.last_op += 1;
        let op = OpId(self.last_op);
        self.submit(i, Release { hold }.command(op, None));
        op
    }

    /// Starts a status query at member `i`.
    fn start_query(&mut self, i: usize, timeout: Duration) -> OpId {
        self.last_op += 1;
        let op = OpId(self.last_op);
        self.submit(i, GetStatus { name: lock("l") }.command(op, Some(timeout)));
        op
    }

    /// Queries the status and expects an immediate response.
    fn status(&mut self, i: usize) -> LockStatus {
        let op = self.start_query(i, SECOND);
        match self.last(i, op) {
            Some(Outcome::Status(Ok(status))) => status,
            other => panic!("{other:?}"),
        }
    }

    fn step(&mut self) {
        exchange(&mut self.members, &mut self.lose);
        self.drain();
    }

    fn run(&mut self, d: Duration) {
        pass_time(&mut self.members, d, &mut self.lose);
        self.drain();
    }

    fn drain(&mut self) {
        for (member, outcomes) in self.members.iter_mut().zip(&mut self.outcomes) {
            for ev in member.app_events() {
                outcomes.extend(match ev {
                    AppEvent::Resolved { op, result: OpResult::Service(r) } => {
                        let result = r.get().cloned().map(Outcome::Locked);
                        let result = result.or(r.get().cloned().map(Outcome::Unlocked));
                        Some((op, result.or(r.take().map(Outcome::Status)).expect("a lock result")))
                    }
                    AppEvent::Resolved { op, result: OpResult::Refused(why) } => {
                        Some((op, Outcome::Locked(Err(why.into()))))
                    }
                    AppEvent::Notice(notice) => {
                        notice.body.take().map(|LockLost { hold, why }| (hold, Outcome::Lost(why)))
                    }
                    _ => None,
                });
            }
        }
    }

    /// Returns the latest outcome of operation `op` at member `i`.
    fn last(&self, i: usize, op: OpId) -> Option<Outcome> {
        self.outcomes[i].iter().rev().find(|(o, _)| *o == op).map(|(_, t)| t.clone())
    }

    fn token(&self, i: usize, op: OpId) -> Option<u64> {
        match self.last(i, op) {
            Some(Outcome::Locked(Ok(token))) => Some(token),
            _ => None,
        }
    }

    /// Sets the primary status of member `i`'s view, valid for `lasts`.
    fn claim(&mut self, i: usize, primary_status: PrimaryStatus, lasts: Duration) {
        let until = self.members[i].now + lasts;
        let claim =
            PrimaryClaim { primary_status, until, minority: Minority::Report, is_first: false };
        self.members[i].stack.inject_change(GroupChange::Primary(claim));
        self.members[i].event_up(Event::Membership(MembershipEvent::Primary(primary_status)));
        self.step();
    }

    fn gauge(&self, i: usize, name: &str) -> u64 {
        let mut found = None;
        self.members[i].stack.inspect(&mut |l, n, v| {
            if l == "LOCK" && n == name {
                found = Some(v);
            }
        });
        found.expect("the gauge exists")
    }
}

#[test]
fn lock_is_exclusive_and_granted_in_request_order() {
    let mut g = Locks::new(4);
    let holds: Vec<(usize, OpId)> = [2, 0, 3, 1].map(|i| (i, g.lock(i))).into();
    let mut before = 0;
    for (at, (i, op)) in holds.iter().enumerate() {
        let token = g.token(*i, *op).expect("the next waiter holds the lock");
        assert!(token > before, "fencing tokens increase");
        before = token;
        assert!(holds[at + 1..].iter().all(|(j, o)| g.last(*j, *o).is_none()), "only one holder");
        let release = g.unlock(*i, *op);
        assert_eq!(g.last(*i, release), Some(Outcome::Unlocked(Ok(()))));
    }
    assert_eq!((g.gauge(0, "server_held"), g.gauge(0, "server_waiting")), (0, 0));
}

#[test]
fn locks_with_different_names_are_independent() {
    let mut g = Locks::new(2);
    let a = g.acquire(0, lock("a"), None);
    let b = g.acquire(1, lock("b"), None);
    assert!(g.token(0, a).is_some() && g.token(1, b).is_some());
}

#[test]
fn non_waiting_acquire_fails_if_lock_is_held() {
    let mut g = Locks::new(3);
    let first = g.acquire(1, lock("l"), Some(Duration::ZERO));
    assert!(g.token(1, first).is_some());
    let second = g.acquire(2, lock("l"), Some(Duration::ZERO));
    assert_eq!(g.last(2, second), Some(Outcome::Locked(Err(LockFailure::Taken))));
}

#[test]
fn timed_out_acquire_is_not_granted_later() {
    let mut g = Locks::new(3);
    let held = g.lock(1);
    let op = g.acquire(2, lock("l"), Some(5 * SECOND));
    g.run(5 * SECOND - Duration::from_millis(1));
    assert_eq!(g.last(2, op), None);
    g.run(Duration::from_millis(1));
    assert_eq!(g.last(2, op), Some(Outcome::Locked(Err(LockFailure::TimedOut))));
    g.unlock(1, held);
    assert_eq!((g.gauge(0, "server_held"), g.gauge(0, "server_waiting")), (0, 0));
}

#[test]
fn cancelled_waiter_is_skipped() {
    let mut g = Locks::new(3);
    let (held, waiter, next) = (g.lock(0), g.lock(1), g.lock(2));
    g.submit(1, Command::Cancel(waiter));
    assert_eq!(g.last(1, waiter), Some(Outcome::Locked(Err(LockFailure::Withdrawn))));
    g.unlock(0, held);
    assert!(g.token(2, next).is_some());
}

#[test]
fn lock_of_crashed_holder_passes_to_next_waiter() {
    let mut g = Locks::new(3);
    let held = g.lock(2);
    let waiter = g.lock(1);
    let before = g.token(2, held).expect("the lock is held");
    g.install(2, &[0, 1]);
    assert!(g.token(1, waiter).is_some_and(|t| t > before));
}

#[test]
fn holder_and_queue_survive_server_crash() {
    let mut g = Locks::new(4);
    let (held, second, third) = (g.lock(3), g.lock(2), g.lock(1));
    let before = g.token(3, held).expect("the lock is held");
    g.install(2, &[1, 2, 3]);
    assert_eq!(g.last(3, held), Some(Outcome::Locked(Ok(before))), "the lock is retained");
    assert_eq!((g.last(2, second), g.last(1, third)), (None, None));
    g.unlock(3, held);
    assert!(g.token(2, second).is_some_and(|t| t > before), "the first waiter is granted");
    assert_eq!(g.last(1, third), None);
}

#[test]
fn new_lock_server_waits_for_all_claims() {
    let mut g = Locks::new(3);
    let held = g.lock(2);
    let (b, c) = (g.id(1), g.id(2));
    g.lose = Box::new(move |from, to, _| (from, to) == (c, b));
    g.install(2, &[1, 2]);
    let op = g.lock(1);
    assert_eq!(g.last(1, op), None);
    g.lose = Box::new(|_, _, _| false);
    g.run(2 * SECOND);
    assert_eq!(g.last(1, op), None, "the other member holds the lock");
    g.unlock(2, held);
    assert!(g.token(1, op).is_some());
}

#[test]
fn grant_from_another_view_is_ignored() {
    let mut g = Locks::new(3);
    let (a, c) = (g.id(0), g.id(2));
    g.lose = Box::new(move |from, to, _| (from, to) == (a, c));
    let op = g.lock(2);
    assert_eq!(g.last(2, op), None, "the grant is lost");
    g.lose = Box::new(|_, _, _| false);
    let old = LockPayload {
        view: g.view(1, &[0]).id,
        content: LockMessage::Granted { request_id: 1, token: 1 },
    };
    g.install(2, &[1, 2]);
    let of_new = g.token(2, op).expect("the new server grants the lock");
    let mut m = old.message(c);
    m.src = Some(a.into());
    g.members[2].arrive(0, m);
    g.step();
    assert_eq!(g.token(2, op), Some(of_new));
}

#[test]
fn smaller_partition_loses_its_locks_in_a_merge() {
    let mut g = Locks::new(5);
    g.install(2, &[0, 1]);
    g.install(2, &[2, 3, 4]);
    let (small, large) = (g.lock(1), g.lock(4));
    assert!(g.token(1, small).is_some() && g.token(4, large).is_some(), "one holder per partition");
    let highest = g.token(1, small).max(g.token(4, large));
    let waiter = g.lock(3);
    g.merge(4, &[&[0, 1], &[2, 3, 4]]);
    assert_eq!(g.last(1, small), Some(Outcome::Lost(LockLoss::Merged)));
    assert!(g.token(4, large).is_some());
    g.unlock(4, large);
    assert!(g.token(3, waiter) > highest, "the token exceeds those of both partitions");
}

#[test]
fn locks_expire_and_are_refused_outside_primary_view() {
    let mut g = Locks::new(3);
    (0..3).for_each(|i| g.claim(i, PrimaryStatus::Yes, 3 * SECOND));
    let held = g.lock(2);
    assert!(g.token(2, held).is_some());
    // Member 2 is cut off. It trusts its view until its lease expires.
    g.lose = Box::new(|_, _, _| true);
    g.run(3 * SECOND - Duration::from_millis(1));
    assert!(g.token(2, held).is_some());
    g.run(Duration::from_millis(1));
    assert_eq!(g.last(2, held), Some(Outcome::Lost(LockLoss::NotPrimary)));
    g.claim(2, PrimaryStatus::No, Duration::ZERO);
    let refused = g.lock(2);
    assert_eq!(g.last(2, refused), Some(Outcome::Locked(Err(LockFailure::NotPrimary))));
}

#[test]
fn paused_holder_loses_lock_when_its_lease_expires() {
    let mut g = Locks::new(3);
    (0..3).for_each(|i| g.claim(i, PrimaryStatus::Yes, 3 * SECOND));
    let held = g.lock(2);
    g.members[2].now += 10 * SECOND;
    g.install(2, &[0, 1, 2]);
    assert_eq!(g.last(2, held), Some(Outcome::Lost(LockLoss::NotPrimary)));
    (0..3).for_each(|i| g.claim(i, PrimaryStatus::Yes, 3 * SECOND));
    let next = g.lock(1);
    assert!(g.token(1, next).is_some());
}

#[test]
fn grant_waits_until_view_is_known_to_be_primary() {
    let mut g = Locks::new(2);
    (0..2).for_each(|i| g.claim(i, PrimaryStatus::Unknown, Duration::ZERO));
    let op = g.lock(1);
    assert_eq!(g.last(1, op), None);
    g.claim(0, PrimaryStatus::Yes, 60 * SECOND);
    assert_eq!(g.last(1, op), None, "only the server knows that the view is primary");
    g.claim(1, PrimaryStatus::Yes, 60 * SECOND);
    assert!(g.token(1, op).is_some());
}

#[test]
fn semaphore_holders_are_limited_to_its_permits() {
    let mut g = Locks::new(3);
    let of = |permits| LockName { name: "s".into(), permits: Some(permits) };
    let held: Vec<(usize, OpId)> = [0, 1].map(|i| (i, g.acquire(i, of(2), None))).into();
    let waiter = g.acquire(2, of(2), None);
    assert!(held.iter().all(|(i, op)| g.token(*i, *op).is_some()));
    assert_eq!(g.last(2, waiter), None);
    let other = g.acquire(2, of(3), None);
    let failure = LockFailure::PermitMismatch { permits: 2 };
    assert_eq!(g.last(2, other), Some(Outcome::Locked(Err(failure))));
    g.unlock(held[1].0, held[1].1);
    assert!(g.token(2, waiter).is_some());
}

#[test]
fn unheld_release_fails_and_close_loses_all_locks() {
    let mut g = Locks::new(2);
    let (held, waiter) = (g.lock(1), g.lock(1));
    let wrong = g.unlock(1, OpId(999));
    assert_eq!(g.last(1, wrong), Some(Outcome::Unlocked(Err(LockFailure::NotHeld))));
    g.submit(1, Command::Disconnect);
    assert_eq!(g.last(1, held), Some(Outcome::Lost(LockLoss::Closed)));
    assert_eq!(g.last(1, waiter), Some(Outcome::Locked(Err(LockFailure::Closed))));
}

#[test]
fn status_reports_holder_age_and_waiters() {
    let mut g = Locks::new(4);
    assert_eq!(g.status(3), LockStatus::default(), "no holder");
    let held = g.lock(2);
    g.run(5 * SECOND);
    let (waiter, _) = (g.lock(1), g.lock(3));
    for i in 0..4 {
        let status = g.status(i);
        let token = g.token(2, held).expect("the lock is held");
        let known_for = 5 * SECOND;
        let holder = LockHolder { member: g.id(2), token, known_for, inherited: false };
        assert_eq!(status, LockStatus { holders: [holder].into(), held: 1, waiting: 2 });
    }
    g.unlock(2, held);
    let status = g.status(0);
    assert_eq!((status.holders[0].member, status.waiting), (g.id(1), 1));
    assert_eq!(g.token(1, waiter), Some(status.holders[0].token));
    assert_eq!(status.holders[0].known_for, Duration::ZERO);
}

#[test]
fn grant_age_survives_views_until_the_server_changes() {
    let mut g = Locks::new(3);
    g.lock(2);
    g.run(5 * SECOND);
    g.install(2, &[0, 1, 2]);
    g.run(SECOND);
    let holder = g.status(1).holders[0];
    assert_eq!((holder.known_for, holder.inherited), (6 * SECOND, false));
    g.install(3, &[1, 2]);
    g.run(2 * SECOND);
    let holder = g.status(1).holders[0];
    assert_eq!((holder.known_for, holder.inherited), (2 * SECOND, true));
}

#[test]
fn status_query_is_retried_until_response_or_timeout() {
    let mut g = Locks::new(3);
    let (a, c) = (g.id(0), g.id(2));
    g.lose = Box::new(move |from, to, _| (from, to) == (c, a));
    let (short, long) = (g.start_query(2, 3 * SECOND), g.start_query(2, 10 * SECOND));
    g.run(3 * SECOND - Duration::from_millis(1));
    assert_eq!((g.last(2, short), g.last(2, long)), (None, None));
    g.run(Duration::from_millis(1));
    assert_eq!(g.last(2, short), Some(Outcome::Status(Err(LockFailure::NoAnswer))));
    let next = g.start_query(2, 60 * SECOND);
    g.lose = Box::new(|_, _, _| false);
    g.run(2 * SECOND);
    let free = Some(Outcome::Status(Ok(LockStatus::default())));
    assert_eq!((g.last(2, long), g.last(2, next)), (free.clone(), free.clone()));
    // The next server responds once it has all claims.
    g.lose = Box::new(move |from, to, _| (from, to) == (c, a));
    let at_next = g.start_query(2, 60 * SECOND);
    g.install(2, &[1, 2]);
    assert_eq!(g.last(2, at_next), free);
}

#[test]
fn status_query_requires_primary_view() {
    let mut g = Locks::new(2);
    (0..2).for_each(|i| g.claim(i, PrimaryStatus::Unknown, Duration::ZERO));
    let (waiter, cancelled) = (g.start_query(1, 60 * SECOND), g.start_query(1, 60 * SECOND));
    assert_eq!(g.last(1, waiter), None, "the server's view is not known to be primary");
    g.submit(1, Command::Cancel(cancelled));
    assert_eq!(g.last(1, cancelled), Some(Outcome::Status(Err(LockFailure::Withdrawn))));
    (0..2).for_each(|i| g.claim(i, PrimaryStatus::Yes, 60 * SECOND));
    assert_eq!(g.last(1, waiter), Some(Outcome::Status(Ok(LockStatus::default()))));
    (0..2).for_each(|i| g.claim(i, PrimaryStatus::Unknown, Duration::ZERO));
    let refused = g.start_query(1, 60 * SECOND);
    g.claim(1, PrimaryStatus::No, Duration::ZERO);
    assert_eq!(g.last(1, refused), Some(Outcome::Status(Err(LockFailure::NotPrimary))));
    let at_once = g.start_query(1, 60 * SECOND);
    assert_eq!(g.last(1, at_once), Some(Outcome::Status(Err(LockFailure::NotPrimary))));
    g.claim(1, PrimaryStatus::Unknown, Duration::ZERO);
    let closed = g.start_query(1, 60 * SECOND);
    g.submit(1, Command::Disconnect);
    assert_eq!(g.last(1, closed), Some(Outcome::Status(Err(LockFailure::Closed))));
}

#[test]
fn status_truncates_the_list_of_holders() {
    let mut g = Locks::new(1);
    let of = LockName { name: "s".into(), permits: Some(u32::MAX) };
    for _ in 0..=MAX_LISTED_HOLDERS {
        g.acquire(0, of.clone(), None);
    }
    g.submit(0, GetStatus { name: of }.command(OpId(0), Some(SECOND)));
    let Some(Outcome::Status(Ok(status))) = g.last(0, OpId(0)) else { panic!("no response") };
    assert_eq!(
        (status.holders.len(), status.held),
        (MAX_LISTED_HOLDERS, MAX_LISTED_HOLDERS as u32 + 1)
    );
    assert!(status.holders.is_sorted_by_key(|h| h.token));
}

/// Returns a status with one holder.
fn single_holder() -> LockStatus {
    let holder = LockHolder {
        member: Uuid::new(3, 4),
        token: 5,
        known_for: Duration::from_millis(6),
        inherited: true,
    };
    LockStatus { holders: [holder].into(), held: 1, waiting: 2 }
}

#[test]
fn lock_payloads_round_trip_and_reject_truncation() {
    let view = ViewId { creator: Uuid::new(1, 2), id: 9 };
    let claim = |request_id, state| Claim { request_id, name: lock("name"), state };
    let all = [
        LockMessage::Claims(
            [claim(1, ClaimState::Held { token: 7 }), claim(2, ClaimState::NoWait)].into(),
        ),
        LockMessage::Acquire(Claim {
            name: LockName { name: "s".into(), permits: Some(3) },
            ..claim(3, ClaimState::Waiting { queue_position: Some(5) })
        }),
        LockMessage::Release(4),
        LockMessage::Ready,
        LockMessage::Queued { request_id: 5, queue_position: 6 },
        LockMessage::Granted { request_id: 7, token: 8 },
        LockMessage::Busy(9),
        LockMessage::Released(10),
        LockMessage::Lost(11),
        LockMessage::PermitMismatch { request_id: 12, permits: 13 },
        LockMessage::Query {
            request_id: 14,
            name: LockName { name: "s".into(), permits: Some(3) },
        },
        LockMessage::Status { request_id: 15, status: single_holder() },
        LockMessage::Status { request_id: 16, status: LockStatus::default() },
    ];
    for content in all {
        let payload = LockPayload { view, content };
        let bytes = payload.to_bytes();
        assert_eq!(LockPayload::from_bytes(bytes.clone()), Ok(payload));
        for cut in 0..bytes.len() {
            assert!(LockPayload::from_bytes(bytes.slice(..cut)).is_err());
        }
    }
}

#[test]
fn lock_payloads_match_test_vectors() {
    let view = ViewId { creator: Uuid::new(1, 2), id: 9 };
    let hex = |p: &LockPayload| -> String {
        p.to_bytes().iter().map(|b| alloc::format!("{b:02x}")).collect()
    };
    let of_view = "000000000000000200000000000000010000000000000009";
    let state = ClaimState::Held { token: 7 };
    let claim = Claim { request_id: 1, name: lock("ab"), state };
    assert_eq!(
        hex(&LockPayload { view, content: LockMessage::Acquire(claim) }),
        alloc::format!("0402{of_view}0000000000000001000261620000000002{:016x}", 7)
    );
    assert_eq!(
        hex(&LockPayload { view, content: LockMessage::Granted { request_id: 1, token: 2 } }),
        alloc::format!("0406{of_view}{:016x}{:016x}", 1, 2)
    );
    assert_eq!(
        hex(&LockPayload { view, content: LockMessage::Query { request_id: 1, name: lock("ab") } }),
        alloc::format!("040b{of_view}{:016x}0002616200000000", 1)
    );
    assert_eq!(
        hex(&LockPayload {
            view,
            content: LockMessage::Status { request_id: 1, status: single_holder() }
        }),
        alloc::format!(
            "040c{of_view}{:016x}000000010000000200000001{:016x}{:016x}{:016x}{:016x}01",
            1,
            4,
            3,
            5,
            6
        )
    );
}

#[test]
fn malformed_lock_status_is_rejected() {
    let view = ViewId { creator: Uuid::new(1, 2), id: 9 };
    let status = LockMessage::Status { request_id: 1, status: single_holder() };
    let good = LockPayload { view, content: status }.to_bytes();
    let with = |at: usize, byte: u8| {
        let mut bytes = good.to_vec();
        bytes[at] = byte;
        LockPayload::from_bytes(bytes.into())
    };
    let count = good.len() - 33 - 4;
    assert!(with(count, 0xff).is_err(), "more holders than there are bytes");
    assert!(with(count + 3, 2).is_err(), "one holder too many");
    assert!(with(good.len() - 1, 2).is_err(), "invalid inherited flag");
    assert!(with(good.len() - 1, 0).is_ok());
}
