//! The client's locks, and its *lease*: the time for which it may rely on them without hearing from
//! the leader.
//!
//! The lease counts from the moment at which the client sent a renewal that the leader then
//! confirmed with a majority, and therefore needs only the client's own clock (Gray and Cheriton,
//! 1989).

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Caller, Client, Stage, StatusTracker, select};
use crate::message::ToLeader;
use crate::state::{Operation, RequestId};
use crate::{Acquire, CheckScope, Failure, Hold, LockLoss, Notice, Outcome, Rejection, Time};

/// The number of renewals per lease period. A member with locks renews twice as often, because
/// the age of its last renewal shortens the outage that it can survive.
const RENEWALS_PER_LEASE: u32 = 10;
/// The interval of renewals while a grant waits for a lease.
const URGENT_RENEWAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Lease {
    length: Duration,
    pub(super) until: Time,
    pub(super) renew_at: Time,
    /// The granted requests that wait for a fresh lease, with their tokens.
    granted: BTreeMap<RequestId, u64>,
}

impl Lease {
    pub(super) fn new(length: Duration) -> Self {
        let (until, renew_at) = (Time::ZERO, Time::ZERO);
        Self { length, until, renew_at, granted: BTreeMap::new() }
    }

    /// Returns whether enough of the lease remains to hand a lock to the application.
    fn is_fresh(&self, now: Time) -> bool {
        now + self.length / 2 < self.until
    }
}

#[derive(Debug)]
pub(super) struct Lock {
    hold: Hold,
    request: Acquire,
    state: LockState,
}

#[derive(Debug)]
enum LockState {
    /// The application waits for the grant, or for a fresh lease.
    Waiting(Caller<u64>),
    Held,
    /// The lease has expired, but the voters may still list the grant. It is released when the
    /// application does so, or at this time, which gives the application a chance to stop first.
    Expired(Time),
}

impl Lock {
    fn deadline(&self) -> Option<Time> {
        match &self.state {
            LockState::Waiting(caller) => caller.deadline,
            LockState::Held => None,
            LockState::Expired(release_at) => Some(*release_at),
        }
    }
}

impl Client {
    pub(super) fn acquire(&mut self, hold: Hold, request: Acquire, caller: Caller<u64>, now: Time) {
        if self.locks.is_empty() && !self.lease.is_fresh(now) {
            self.lease.renew_at = now;
        }
        self.request_lock(Lock { hold, request, state: LockState::Waiting(caller) });
    }

    fn request_lock(&mut self, lock: Lock) {
        self.expire_at(lock.deadline());
        self.enqueue(Operation::Acquire(lock.request.clone()), None);
        self.holds.insert(lock.hold, self.last_id);
        self.locks.insert(self.last_id, lock);
    }

    fn remove_lock(&mut self, id: RequestId) -> Option<Lock> {
        let lock = self.locks.remove(&id)?;
        self.locks_held -= u64::from(matches!(lock.state, LockState::Held));
        self.holds.remove(&lock.hold);
        self.lease.granted.remove(&id);
        Some(lock)
    }

    /// Repeats a pending acquisition under a new id.
    fn acquire_again(&mut self, id: RequestId) {
        self.dequeue(id);
        if let Some(lock) = self.remove_lock(id) {
            self.request_lock(lock);
        }
    }

    pub(super) fn release(&mut self, hold: Hold, caller: Option<Caller<Outcome>>) {
        if let Some(&id) = self.holds.get(&hold) {
            if matches!(self.locks[&id].state, LockState::Held) {
                self.remove_lock(id);
                return self.enqueue(Operation::Release(id), caller);
            }
            self.withdraw_lock(id, Failure::Closed);
        }
        if let Some(caller) = caller {
            caller.complete(Err(Failure::NotHeld));
        }
    }

    /// Gives up a lock that the application does not hold. `why` fails a pending acquisition.
    fn withdraw_lock(&mut self, id: RequestId, why: Failure) {
        self.end_lock(id, why);
        if self.dequeue(id).is_none_or(|request| request.sent_to.is_some()) {
            self.enqueue(Operation::Release(id), None);
        }
    }

    /// Forgets a lock that the voters do not list. `why` fails a pending acquisition.
    pub(super) fn end_lock(&mut self, id: RequestId, why: Failure) {
        let Some(Lock { hold, state, .. }) = self.remove_lock(id) else { return };
        match state {
            LockState::Waiting(caller) => caller.complete(Err(why)),
            LockState::Held => {
                let why = if why == Failure::Closed { LockLoss::Closed } else { LockLoss::Revoked };
                self.locks_lost += 1;
                self.cx.host.notify(Notice::LockLost(hold, why));
            }
            LockState::Expired(_) => {}
        }
    }

    pub(super) fn note_queued(&self, id: RequestId) {
        if let Some(Lock { state: LockState::Waiting(caller), .. }) = self.locks.get(&id) {
            caller.stage.advance(Stage::Queued);
        }
    }

    pub(super) fn grant(&mut self, id: RequestId, token: Option<u64>) {
        match (self.locks.get(&id).map(|lock| &lock.state), token) {
            (Some(LockState::Waiting(caller)), Some(token)) => {
                caller.stage.advance(Stage::Pending);
                self.lease.granted.insert(id, token);
            }
            (Some(_), None) => self.end_lock(id, Failure::Rejected(Rejection::Held)),
            _ => {}
        }
    }

    /// Compares the locks with those that the session has when a connection opens.
    pub(super) fn reconcile_locks(
        &mut self,
        listed: BTreeMap<RequestId, Option<u64>>,
        is_new_session: bool,
    ) {
        for id in select(&self.locks, |_| true) {
            let lock = &self.locks[&id];
            let is_waiting = matches!(lock.state, LockState::Waiting(_));
            let was_sent = self.requests.get(&id).map(|request| request.sent_to.is_some());
            match listed.get(&id) {
                Some(None) => {}
                Some(token) => self.grant(id, *token),
                None if !is_waiting => {
                    self.dequeue(id);
                    self.end_lock(id, Failure::NotHeld);
                }
                None if was_sent == Some(false) => {}
                // The request is sent again under its id.
                None if was_sent == Some(true) && lock.request.wait && !is_new_session => {}
                // A refusal may have been lost, and would not be repeated for the same id.
                None => self.acquire_again(id),
            }
        }
    }

    pub(super) fn renew(&mut self, now: Time) {
        if !self.has_connection() || now < self.lease.renew_at {
            return;
        }
        let needs_lease = !self.locks.is_empty();
        let renewals = if needs_lease { 2 * RENEWALS_PER_LEASE } else { RENEWALS_PER_LEASE };
        let mut interval = self.cx.config.election_timeout.min(self.lease.length / renewals);
        if needs_lease && !self.lease.is_fresh(now) {
            interval = interval.min(URGENT_RENEWAL);
        }
        self.lease.renew_at = now + interval.max(Duration::from_millis(10));
        self.send(None, ToLeader::Renew { sent: now, needs_lease });
    }

    pub(super) fn renewed(&mut self, sent: Time, now: Time) {
        // A lease that has expired cannot be extended for the locks that it covered.
        self.expire_locks(now);
        let until = sent.min(now) + self.lease.length;
        if until > self.lease.until {
            self.lease.until = until;
            self.cx.host.notify(Notice::Lease(until));
        }
    }

    pub(super) fn complete_grants(&mut self, now: Time) {
        if !self.lease.is_fresh(now) {
            return;
        }
        for (id, token) in std::mem::take(&mut self.lease.granted) {
            if let Some(lock) = self.locks.get_mut(&id)
                && let LockState::Waiting(caller) =
                    std::mem::replace(&mut lock.state, LockState::Held)
            {
                self.locks_held += 1;
                caller.complete(Ok(token));
            }
        }
    }

    /// Gives up the held locks if the lease has expired.
    pub(crate) fn expire_locks(&mut self, now: Time) {
        if now < self.lease.until || std::mem::take(&mut self.locks_held) == 0 {
            return;
        }
        let release_at = now + self.lease.length;
        for lock in self.locks.values_mut().filter(|lock| matches!(lock.state, LockState::Held)) {
            lock.state = LockState::Expired(release_at);
            self.locks_lost += 1;
            self.cx.host.notify(Notice::LockLost(lock.hold, LockLoss::Expired));
        }
        self.expire_at(Some(release_at));
    }

    /// Withdraws the requests whose timeouts have expired, and releases expired locks.
    pub(super) fn expire_waits(&mut self, now: Time, status: &StatusTracker) {
        for id in select(&self.locks, |lock| lock.deadline().is_some_and(|at| at <= now)) {
            let is_queued = self.is_connected()
                && !self.requests.contains_key(&id)
                && !self.lease.granted.contains_key(&id);
            let why = match is_queued {
                true => Failure::NotGranted,
                false => Failure::Unavailable(Box::new(status.status.clone())),
            };
            self.withdraw_lock(id, why);
        }
        self.expire_at(self.locks.values().filter_map(Lock::deadline).min());
    }

    /// Panics if the locks contradict each other or the lease. Call it after [`Client::advance`].
    pub(crate) fn check_invariants(&self, scope: CheckScope, now: Time) {
        assert_eq!(self.holds.len(), self.locks.len(), "a hold has no lock");
        let held = self.locks.values().filter(|lock| matches!(lock.state, LockState::Held));
        assert_eq!(self.locks_held, held.count() as u64, "the held locks are miscounted");
        for (id, lock) in &self.locks {
            assert_eq!(self.holds.get(&lock.hold), Some(id), "a lock has no hold");
            if let LockState::Held = lock.state {
                assert!(now < self.lease.until, "a lock is held without a lease");
            }
            if let Some(deadline) = lock.deadline() {
                let is_scheduled = self.next_expiry.is_some_and(|at| at <= deadline);
                assert!(is_scheduled, "no timer covers the deadline of a lock");
            }
        }
        for id in self.lease.granted.keys() {
            let state = self.locks.get(id).map(|lock| &lock.state);
            assert!(matches!(state, Some(LockState::Waiting(_))), "nobody waits for a grant");
        }
        if scope == CheckScope::AtRest {
            assert!(self.requests.is_empty(), "requests are pending at rest: {:?}", self.requests);
            assert!(self.lease.granted.is_empty(), "a grant waits for a lease at rest");
        }
    }
}
