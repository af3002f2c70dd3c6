//! Locks at several members on a network without delay, with everything lost that a test names.

use super::payload::{Claim, ClaimState, LockPayload, Step};
use super::*;
use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::testing::solo::{Solo, exchange, pass_time};
use crate::types::group::Minority;
use crate::wire::{Encode, Message};
use crate::{
    AppEvent, Command, GroupChange, MembershipEvent, OpResult, PrimaryClaim, PrimaryStatus, View,
    ViewId,
};
use alloc::boxed::Box;

const SECOND: Duration = Duration::from_secs(1);

type Loss = Box<dyn FnMut(Uuid, Uuid, &Message) -> bool>;

/// What came of a call.
#[derive(Clone, Debug, PartialEq)]
enum Told {
    Locked(Result<u64, LockFailure>),
    Unlocked(Result<(), LockFailure>),
    Lost(LockLoss),
    Status(Result<LockStatus, LockFailure>),
}

struct Locks {
    members: Vec<Solo>,
    told: Vec<Vec<(OpId, Told)>>,
    lose: Loss,
    last_op: u64,
}

fn lock(name: &str) -> LockName {
    LockName { name: name.into(), permits: None }
}

impl Locks {
    /// Members 0 to `n` - 1 in view 1.
    fn new(n: u64) -> Self {
        let layers = || -> Vec<Box<dyn Protocol>> {
            [
                Box::new(Lock::new(LockConfig::default())) as Box<dyn Protocol>,
                Box::new(Admission::new(AdmissionConfig::default())),
            ]
            .into()
        };
        let id = |n: u64| capabilities::tagged(n << 32, n, capabilities::LOCKS);
        let members: Vec<Solo> = (1..=n).map(|i| Solo::topped(i, id(i), layers())).collect();
        let told = members.iter().map(|_| Vec::new()).collect();
        let mut g = Self { members, told, lose: Box::new(|_, _, _| false), last_op: 0 };
        let all: Vec<usize> = (0..n as usize).collect();
        g.install(1, &all);
        g
    }

    fn id(&self, i: usize) -> Uuid {
        self.members[i].stack.local()
    }

    fn view(&self, number: u64, who: &[usize]) -> View {
        let ids: Vec<Uuid> = who.iter().map(|i| self.id(*i)).collect();
        View::new(number, ids[0], ids)
    }

    fn install(&mut self, number: u64, who: &[usize]) {
        let view = self.view(number, who);
        self.install_view(view, who);
    }

    fn install_view(&mut self, view: View, who: &[usize]) {
        let view = Arc::new(view);
        for i in who {
            self.members[*i].install(Arc::clone(&view));
        }
        self.step();
    }

    fn merge(&mut self, number: u64, parts: &[&[usize]]) {
        let all: Vec<usize> = parts.concat();
        let subgroups = parts.iter().map(|p| self.view(number - 1, p)).collect();
        let view = View { subgroups, ..self.view(number, &all) };
        self.install_view(view, &all);
    }

    fn submit(&mut self, i: usize, command: Command) {
        let now = self.members[i].now;
        self.members[i].stack.submit(now, command);
        self.step();
    }

    fn acquire(&mut self, i: usize, name: LockName, within: Option<Duration>) -> OpId {
        self.last_op += 1;
        let op = OpId(self.last_op);
        self.submit(i, Acquire { name, wait: within != Some(Duration::ZERO) }.command(op, within));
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

    fn ask(&mut self, i: usize, timeout: Duration) -> OpId {
        self.last_op += 1;
        let op = OpId(self.last_op);
        self.submit(i, GetStatus { name: lock("l") }.command(op, Some(timeout)));
        op
    }

    /// What was answered at once.
    fn status(&mut self, i: usize) -> LockStatus {
        let op = self.ask(i, SECOND);
        match self.last(i, op) {
            Some(Told::Status(Ok(status))) => status,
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
        for (member, told) in self.members.iter_mut().zip(&mut self.told) {
            for ev in member.told() {
                told.extend(match ev {
                    AppEvent::Resolved { op, result: OpResult::Service(r) } => {
                        let result = r.get().cloned().map(Told::Locked);
                        let result = result.or(r.get().cloned().map(Told::Unlocked));
                        Some((op, result.or(r.take().map(Told::Status)).expect("a lock result")))
                    }
                    AppEvent::Resolved { op, result: OpResult::Refused(why) } => {
                        Some((op, Told::Locked(Err(why.into()))))
                    }
                    AppEvent::Notice(notice) => {
                        notice.body.take().map(|LockLost { hold, why }| (hold, Told::Lost(why)))
                    }
                    _ => None,
                });
            }
        }
    }

    /// What was told of a call last.
    fn last(&self, i: usize, op: OpId) -> Option<Told> {
        self.told[i].iter().rev().find(|(o, _)| *o == op).map(|(_, t)| t.clone())
    }

    fn token(&self, i: usize, op: OpId) -> Option<u64> {
        match self.last(i, op) {
            Some(Told::Locked(Ok(token))) => Some(token),
            _ => None,
        }
    }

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
fn one_has_it_and_the_others_get_it_in_the_order_in_which_they_asked() {
    let mut g = Locks::new(4);
    let holds: Vec<(usize, OpId)> = [2, 0, 3, 1].map(|i| (i, g.lock(i))).into();
    let mut before = 0;
    for (at, (i, op)) in holds.iter().enumerate() {
        let token = g.token(*i, *op).expect("it is the next");
        assert!(token > before, "tokens grow");
        before = token;
        assert!(holds[at + 1..].iter().all(|(j, o)| g.last(*j, *o).is_none()), "one has it");
        let release = g.unlock(*i, *op);
        assert_eq!(g.last(*i, release), Some(Told::Unlocked(Ok(()))));
    }
    assert_eq!((g.gauge(0, "keeper_held"), g.gauge(0, "keeper_waiting")), (0, 0));
}

#[test]
fn locks_of_other_names_have_nothing_to_do_with_it() {
    let mut g = Locks::new(2);
    let a = g.acquire(0, lock("a"), None);
    let b = g.acquire(1, lock("b"), None);
    assert!(g.token(0, a).is_some() && g.token(1, b).is_some());
}

#[test]
fn what_cannot_be_had_at_once_is_refused_to_who_does_not_wait() {
    let mut g = Locks::new(3);
    let first = g.acquire(1, lock("l"), Some(Duration::ZERO));
    assert!(g.token(1, first).is_some());
    let second = g.acquire(2, lock("l"), Some(Duration::ZERO));
    assert_eq!(g.last(2, second), Some(Told::Locked(Err(LockFailure::Taken))));
}

#[test]
fn a_wait_ends_at_its_deadline_and_is_granted_to_nobody_later() {
    let mut g = Locks::new(3);
    let has = g.lock(1);
    let op = g.acquire(2, lock("l"), Some(5 * SECOND));
    g.run(5 * SECOND - Duration::from_millis(1));
    assert_eq!(g.last(2, op), None);
    g.run(Duration::from_millis(1));
    assert_eq!(g.last(2, op), Some(Told::Locked(Err(LockFailure::TimedOut))));
    g.unlock(1, has);
    assert_eq!((g.gauge(0, "keeper_held"), g.gauge(0, "keeper_waiting")), (0, 0));
}

#[test]
fn who_gives_up_waiting_is_passed_over() {
    let mut g = Locks::new(3);
    let (has, waits, next) = (g.lock(0), g.lock(1), g.lock(2));
    g.submit(1, Command::Cancel(waits));
    assert_eq!(g.last(1, waits), Some(Told::Locked(Err(LockFailure::Withdrawn))));
    g.unlock(0, has);
    assert!(g.token(2, next).is_some());
}

#[test]
fn the_next_one_gets_what_a_dead_holder_had() {
    let mut g = Locks::new(3);
    let has = g.lock(2);
    let waits = g.lock(1);
    let before = g.token(2, has).expect("it has it");
    g.install(2, &[0, 1]);
    assert!(g.token(1, waits).is_some_and(|t| t > before));
}

#[test]
fn the_holder_keeps_it_when_the_keeper_dies_and_so_does_the_line() {
    let mut g = Locks::new(4);
    let (has, second, third) = (g.lock(3), g.lock(2), g.lock(1));
    let before = g.token(3, has).expect("it has it");
    g.install(2, &[1, 2, 3]);
    assert_eq!(g.last(3, has), Some(Told::Locked(Ok(before))), "nothing is lost");
    assert_eq!((g.last(2, second), g.last(1, third)), (None, None));
    g.unlock(3, has);
    assert!(g.token(2, second).is_some_and(|t| t > before), "who came first");
    assert_eq!(g.last(1, third), None);
}

#[test]
fn a_new_keeper_waits_for_what_everybody_has() {
    let mut g = Locks::new(3);
    let has = g.lock(2);
    let (b, c) = (g.id(1), g.id(2));
    g.lose = Box::new(move |from, to, _| (from, to) == (c, b));
    g.install(2, &[1, 2]);
    let op = g.lock(1);
    assert_eq!(g.last(1, op), None);
    g.lose = Box::new(|_, _, _| false);
    g.run(2 * SECOND);
    assert_eq!(g.last(1, op), None, "it is had by the other");
    g.unlock(2, has);
    assert!(g.token(1, op).is_some());
}

#[test]
fn what_a_keeper_of_another_view_granted_is_not_had() {
    let mut g = Locks::new(3);
    let (a, c) = (g.id(0), g.id(2));
    g.lose = Box::new(move |from, to, _| (from, to) == (a, c));
    let op = g.lock(2);
    assert_eq!(g.last(2, op), None, "the grant is lost");
    g.lose = Box::new(|_, _, _| false);
    let old = LockPayload { view: g.view(1, &[0]).id, step: Step::Granted { number: 1, token: 1 } };
    g.install(2, &[1, 2]);
    let of_new = g.token(2, op).expect("the new keeper grants it");
    let mut m = old.message(c);
    m.src = Some(a.into());
    g.members[2].arrive(0, m);
    g.step();
    assert_eq!(g.token(2, op), Some(of_new));
}

#[test]
fn in_a_merge_the_larger_part_keeps_what_it_has_and_the_other_is_told() {
    let mut g = Locks::new(5);
    g.install(2, &[0, 1]);
    g.install(2, &[2, 3, 4]);
    let (small, large) = (g.lock(1), g.lock(4));
    assert!(g.token(1, small).is_some() && g.token(4, large).is_some(), "one in each part");
    let highest = g.token(1, small).max(g.token(4, large));
    let waits = g.lock(3);
    g.merge(4, &[&[0, 1], &[2, 3, 4]]);
    assert_eq!(g.last(1, small), Some(Told::Lost(LockLoss::Merged)));
    assert!(g.token(4, large).is_some());
    g.unlock(4, large);
    assert!(g.token(3, waits) > highest, "above those of both parts");
}

#[test]
fn outside_the_primary_view_nothing_is_granted_and_what_was_had_is_lost_in_time() {
    let mut g = Locks::new(3);
    (0..3).for_each(|i| g.claim(i, PrimaryStatus::Yes, 3 * SECOND));
    let has = g.lock(2);
    assert!(g.token(2, has).is_some());
    // C is cut off; it trusts its view until its lease is over.
    g.lose = Box::new(|_, _, _| true);
    g.run(3 * SECOND - Duration::from_millis(1));
    assert!(g.token(2, has).is_some());
    g.run(Duration::from_millis(1));
    assert_eq!(g.last(2, has), Some(Told::Lost(LockLoss::NotPrimary)));
    g.claim(2, PrimaryStatus::No, Duration::ZERO);
    let refused = g.lock(2);
    assert_eq!(g.last(2, refused), Some(Told::Locked(Err(LockFailure::NotPrimary))));
}

#[test]
fn a_holder_that_stood_still_learns_of_its_loss_before_it_says_that_it_has_it() {
    let mut g = Locks::new(3);
    (0..3).for_each(|i| g.claim(i, PrimaryStatus::Yes, 3 * SECOND));
    let has = g.lock(2);
    g.members[2].now += 10 * SECOND;
    g.install(2, &[0, 1, 2]);
    assert_eq!(g.last(2, has), Some(Told::Lost(LockLoss::NotPrimary)));
    (0..3).for_each(|i| g.claim(i, PrimaryStatus::Yes, 3 * SECOND));
    let next = g.lock(1);
    assert!(g.token(1, next).is_some());
}

#[test]
fn a_grant_waits_until_the_view_is_known_to_be_the_primary_one() {
    let mut g = Locks::new(2);
    (0..2).for_each(|i| g.claim(i, PrimaryStatus::Unknown, Duration::ZERO));
    let op = g.lock(1);
    assert_eq!(g.last(1, op), None);
    g.claim(0, PrimaryStatus::Yes, 60 * SECOND);
    assert_eq!(g.last(1, op), None, "the keeper knows, the member does not");
    g.claim(1, PrimaryStatus::Yes, 60 * SECOND);
    assert!(g.token(1, op).is_some());
}

#[test]
fn as_many_as_there_are_permits_have_a_semaphore() {
    let mut g = Locks::new(3);
    let of = |permits| LockName { name: "s".into(), permits: Some(permits) };
    let has: Vec<(usize, OpId)> = [0, 1].map(|i| (i, g.acquire(i, of(2), None))).into();
    let waits = g.acquire(2, of(2), None);
    assert!(has.iter().all(|(i, op)| g.token(*i, *op).is_some()));
    assert_eq!(g.last(2, waits), None);
    let other = g.acquire(2, of(3), None);
    let told = LockFailure::OtherPermits { permits: 2 };
    assert_eq!(g.last(2, other), Some(Told::Locked(Err(told))));
    g.unlock(has[1].0, has[1].1);
    assert!(g.token(2, waits).is_some());
}

#[test]
fn what_is_not_had_is_not_given_back_and_closing_loses_everything() {
    let mut g = Locks::new(2);
    let (has, waits) = (g.lock(1), g.lock(1));
    let wrong = g.unlock(1, OpId(999));
    assert_eq!(g.last(1, wrong), Some(Told::Unlocked(Err(LockFailure::NotHeld))));
    g.submit(1, Command::Disconnect);
    assert_eq!(g.last(1, has), Some(Told::Lost(LockLoss::Closed)));
    assert_eq!(g.last(1, waits), Some(Told::Locked(Err(LockFailure::Closed))));
}

#[test]
fn everybody_can_ask_who_has_it_since_when_and_how_many_wait() {
    let mut g = Locks::new(4);
    assert_eq!(g.status(3), LockStatus::default(), "nobody");
    let has = g.lock(2);
    g.run(5 * SECOND);
    let (waits, _) = (g.lock(1), g.lock(3));
    for i in 0..4 {
        let status = g.status(i);
        let token = g.token(2, has).expect("it has it");
        let known_for = 5 * SECOND;
        let holder = LockHolder { member: g.id(2), token, known_for, inherited: false };
        assert_eq!(status, LockStatus { holders: [holder].into(), held: 1, waiting: 2 });
    }
    g.unlock(2, has);
    let status = g.status(0);
    assert_eq!((status.holders[0].member, status.waiting), (g.id(1), 1));
    assert_eq!(g.token(1, waits), Some(status.holders[0].token));
    assert_eq!(status.holders[0].known_for, Duration::ZERO);
}

#[test]
fn a_keeper_knows_since_when_over_views_and_a_new_one_says_that_it_was_before() {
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
fn a_question_is_put_again_until_it_is_answered_or_its_time_is_over() {
    let mut g = Locks::new(3);
    let (a, c) = (g.id(0), g.id(2));
    g.lose = Box::new(move |from, to, _| (from, to) == (c, a));
    let (short, long) = (g.ask(2, 3 * SECOND), g.ask(2, 10 * SECOND));
    g.run(3 * SECOND - Duration::from_millis(1));
    assert_eq!((g.last(2, short), g.last(2, long)), (None, None));
    g.run(Duration::from_millis(1));
    assert_eq!(g.last(2, short), Some(Told::Status(Err(LockFailure::NoAnswer))));
    let next = g.ask(2, 60 * SECOND);
    g.lose = Box::new(|_, _, _| false);
    g.run(2 * SECOND);
    let free = Some(Told::Status(Ok(LockStatus::default())));
    assert_eq!((g.last(2, long), g.last(2, next)), (free.clone(), free.clone()));
    // The next keeper answers once it knows what everybody has.
    g.lose = Box::new(move |from, to, _| (from, to) == (c, a));
    let at_next = g.ask(2, 60 * SECOND);
    g.install(2, &[1, 2]);
    assert_eq!(g.last(2, at_next), free);
}

#[test]
fn outside_the_primary_view_nobody_says_who_has_it() {
    let mut g = Locks::new(2);
    (0..2).for_each(|i| g.claim(i, PrimaryStatus::Unknown, Duration::ZERO));
    let (waits, given_up) = (g.ask(1, 60 * SECOND), g.ask(1, 60 * SECOND));
    assert_eq!(g.last(1, waits), None, "the keeper cannot know");
    g.submit(1, Command::Cancel(given_up));
    assert_eq!(g.last(1, given_up), Some(Told::Status(Err(LockFailure::Withdrawn))));
    (0..2).for_each(|i| g.claim(i, PrimaryStatus::Yes, 60 * SECOND));
    assert_eq!(g.last(1, waits), Some(Told::Status(Ok(LockStatus::default()))));
    (0..2).for_each(|i| g.claim(i, PrimaryStatus::Unknown, Duration::ZERO));
    let refused = g.ask(1, 60 * SECOND);
    g.claim(1, PrimaryStatus::No, Duration::ZERO);
    assert_eq!(g.last(1, refused), Some(Told::Status(Err(LockFailure::NotPrimary))));
    let at_once = g.ask(1, 60 * SECOND);
    assert_eq!(g.last(1, at_once), Some(Told::Status(Err(LockFailure::NotPrimary))));
    g.claim(1, PrimaryStatus::Unknown, Duration::ZERO);
    let closed = g.ask(1, 60 * SECOND);
    g.submit(1, Command::Disconnect);
    assert_eq!(g.last(1, closed), Some(Told::Status(Err(LockFailure::Closed))));
}

#[test]
fn of_very_many_holders_an_answer_names_some() {
    let mut g = Locks::new(1);
    let of = LockName { name: "s".into(), permits: Some(u32::MAX) };
    for _ in 0..=MOST_NAMED {
        g.acquire(0, of.clone(), None);
    }
    g.submit(0, GetStatus { name: of }.command(OpId(0), Some(SECOND)));
    let Some(Told::Status(Ok(status))) = g.last(0, OpId(0)) else { panic!("no answer") };
    assert_eq!((status.holders.len(), status.held), (MOST_NAMED, MOST_NAMED as u32 + 1));
    assert!(status.holders.is_sorted_by_key(|h| h.token));
}

/// A status with one holder.
fn one_has_it() -> LockStatus {
    let holder = LockHolder {
        member: Uuid::new(3, 4),
        token: 5,
        known_for: Duration::from_millis(6),
        inherited: true,
    };
    LockStatus { holders: [holder].into(), held: 1, waiting: 2 }
}

#[test]
fn payloads_read_as_they_were_written_and_no_part_of_one_does() {
    let view = ViewId { creator: Uuid::new(1, 2), id: 9 };
    let claim = |number, state| Claim { number, name: lock("name"), state };
    let all = [
        Step::Claims(
            [claim(1, ClaimState::Has { token: 7 }), claim(2, ClaimState::NowOrNever)].into(),
        ),
        Step::Acquire(Claim {
            name: LockName { name: "s".into(), permits: Some(3) },
            ..claim(3, ClaimState::Waits { ticket: Some(5) })
        }),
        Step::Release(4),
        Step::Ready,
        Step::Queued { number: 5, ticket: 6 },
        Step::Granted { number: 7, token: 8 },
        Step::Busy(9),
        Step::Released(10),
        Step::Lost(11),
        Step::OtherPermits { number: 12, permits: 13 },
        Step::Ask { number: 14, name: LockName { name: "s".into(), permits: Some(3) } },
        Step::Status { number: 15, status: one_has_it() },
        Step::Status { number: 16, status: LockStatus::default() },
    ];
    for step in all {
        let payload = LockPayload { view, step };
        let bytes = payload.to_bytes();
        assert_eq!(LockPayload::from_bytes(bytes.clone()), Ok(payload));
        for cut in 0..bytes.len() {
            assert!(LockPayload::from_bytes(bytes.slice(..cut)).is_err());
        }
    }
}

#[test]
fn the_bytes_of_a_claim_of_a_grant_and_of_a_status() {
    let view = ViewId { creator: Uuid::new(1, 2), id: 9 };
    let hex = |p: &LockPayload| -> String {
        p.to_bytes().iter().map(|b| alloc::format!("{b:02x}")).collect()
    };
    let of_view = "000000000000000200000000000000010000000000000009";
    let state = ClaimState::Has { token: 7 };
    let claim = Claim { number: 1, name: lock("ab"), state };
    assert_eq!(
        hex(&LockPayload { view, step: Step::Acquire(claim) }),
        alloc::format!("0402{of_view}0000000000000001000261620000000002{:016x}", 7)
    );
    assert_eq!(
        hex(&LockPayload { view, step: Step::Granted { number: 1, token: 2 } }),
        alloc::format!("0406{of_view}{:016x}{:016x}", 1, 2)
    );
    assert_eq!(
        hex(&LockPayload { view, step: Step::Ask { number: 1, name: lock("ab") } }),
        alloc::format!("040b{of_view}{:016x}0002616200000000", 1)
    );
    assert_eq!(
        hex(&LockPayload { view, step: Step::Status { number: 1, status: one_has_it() } }),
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
fn a_status_that_is_none_is_refused() {
    let view = ViewId { creator: Uuid::new(1, 2), id: 9 };
    let status = Step::Status { number: 1, status: one_has_it() };
    let good = LockPayload { view, step: status }.to_bytes();
    let with = |at: usize, byte: u8| {
        let mut bytes = good.to_vec();
        bytes[at] = byte;
        LockPayload::from_bytes(bytes.into())
    };
    let count = good.len() - 33 - 4;
    assert!(with(count, 0xff).is_err(), "more holders than there are bytes");
    assert!(with(count + 3, 2).is_err(), "one holder too many");
    assert!(with(good.len() - 1, 2).is_err(), "neither granted here nor elsewhere");
    assert!(with(good.len() - 1, 0).is_ok());
}
