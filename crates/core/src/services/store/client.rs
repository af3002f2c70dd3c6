//! The role of every member: it submits the application's operations to the leader, repeats them
//! when the leader changes, and tracks its locks.
//!
//! Repeating a request is safe, because the member's [session](super::state::Session) retains
//! recent results. The session ends when the member is removed from the view.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::Io;
use super::api::{
    Abandon, Acquire, Availability, CounterAction, DEFAULT_TIMEOUT, Execute, Failure, LockLoss,
    MAX_OPERATION_BYTES, Outcome, Rejection, Release, SERVICE, Status, StoreNotice,
};
use super::lease::Lease;
use super::message::{EpochId, Hello, Payload, Progress, ToClient, ToLeader, Welcome, encoded_len};
use super::state::{Claim, Operation, RequestId, SessionId};
use super::transfer::WINDOW_BYTES;
use crate::{Duration, OpId, SendToken, Time, Uuid};

/// The bytes that each request adds to the window, in addition to its encoding.
const REQUEST_OVERHEAD: usize = 500;

#[derive(Debug, Default)]
pub(super) struct Client {
    pub(super) status: Status,
    pub(super) session: Option<SessionId>,
    /// Whether the session belongs to a group with a quorum.
    has_quorum: bool,
    /// The last generation that this member has used or heard of; 0 if there is none.
    known_generation: u64,
    link: Link,
    /// The most advanced state that this member has observed.
    progress: Progress,
    last_id: RequestId,
    /// The requests that have no response yet.
    requests: BTreeMap<RequestId, Request>,
    /// The highest id sent in this epoch, and the size of the sent `requests`.
    sent: (RequestId, usize),
    /// The locks that this member waits for or holds, by the id of their `Acquire`.
    locks: BTreeMap<RequestId, Lock>,
    lease: Lease,
    /// The counters that this member has used, and whether it has yet to report their loss.
    counters: BTreeMap<String, bool>,
    /// Whether the locks are left to expire when this member leaves.
    abandoned: bool,
    pub(super) state_losses: u64,
    pub(super) locks_lost: u64,
}

/// The connection to the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Link {
    /// The view has no voter, or the leader has no quorum.
    #[default]
    Down,
    /// `Hello` is repeated until the leader has replied.
    Connecting,
    Up(EpochId),
}

#[derive(Debug)]
struct Request {
    op: Operation,
    size: usize,
    /// Completes the application's operation. That of an `Acquire` is in its [`Lock`].
    caller: Option<Caller>,
    /// The leader to which it was last sent in the current session.
    sent_to: Option<Uuid>,
}

#[derive(Debug)]
struct Caller {
    token: SendToken,
    deadline: Option<Time>,
}

#[derive(Debug)]
struct Lock {
    op: OpId,
    request: Acquire,
    state: LockState,
}

#[derive(Debug)]
enum LockState {
    /// The application waits: for the grant, or with its token for a fresh lease.
    Waiting(Caller, Option<u64>),
    Held(u64),
    /// The lease has expired, but the voters may still list the grant. It is released when the
    /// application does so, or at this time, which gives the application a chance to stop first.
    Expired(Time),
}

impl Client {
    fn leader(&self) -> Option<Uuid> {
        self.status.voters.first().copied()
    }

    /// Returns the leader and its epoch, while the session is established.
    pub(super) fn epoch(&self) -> Option<(Uuid, EpochId)> {
        let Link::Up(epoch) = self.link else { return None };
        Some((self.leader()?, epoch))
    }

    pub(super) fn is_connecting(&self) -> bool {
        self.link == Link::Connecting
    }

    pub(super) fn pending(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn held(&self) -> usize {
        self.locks.values().filter(|lock| matches!(lock.state, LockState::Held(_))).count()
    }

    /// Handles a view with these voters.
    pub(super) fn install(&mut self, voters: Vec<Uuid>, io: &mut Io<'_, '_>) {
        if voters != self.status.voters {
            self.status.availability = Availability::Synchronizing;
            self.status.voters = voters;
            self.lease.renew_at = Time::ZERO;
        }
        if self.status.voters.is_empty() {
            (self.status.availability, self.link) = (Availability::NoQuorum, Link::Down);
        }
        self.connect(io);
    }

    /// Asks the leader for this member's session.
    pub(super) fn connect(&mut self, io: &mut Io<'_, '_>) {
        let Some(leader) = self.leader() else { return };
        self.link = Link::Connecting;
        let claim = |(id, lock): (&RequestId, &Lock)| match lock.state {
            LockState::Held(token) if !self.has_quorum => {
                Some(Claim { id: *id, request: lock.request.clone(), token })
            }
            _ => None,
        };
        let claims = self.locks.iter().filter_map(claim).collect();
        let hello = Hello { lease: io.config.lease, progress: self.progress, claims };
        io.send(leader, ToLeader::Hello(hello));
    }

    pub(super) fn submit(&mut self, operation: crate::Operation, io: &mut Io<'_, '_>) {
        let crate::Operation { op, timeout, body, .. } = operation;
        let now = io.cx.now;
        let caller = |op, default: Option<Duration>, io: &mut Io<'_, '_>| Caller {
            token: io.cx.app_token(op),
            deadline: timeout.or(default).map(|timeout| now + timeout),
        };
        if let Some(Release { hold }) = body.get() {
            let caller = op.map(|op| caller(op, Some(DEFAULT_TIMEOUT), io));
            self.release(*hold, caller, io);
        } else if let (Some(op), Some(request)) = (op, body.get::<Acquire>()) {
            let caller = caller(op, (!request.wait).then_some(DEFAULT_TIMEOUT), io);
            match self.refusal(request, io) {
                Some(why) => io.cx.complete::<Acquire>(caller.token, Err(why)),
                None => {
                    let state = LockState::Waiting(caller, None);
                    self.acquire(Lock { op, request: request.clone(), state });
                }
            }
        } else if let (Some(op), Some(request)) = (op, body.get::<Execute>()) {
            let caller = caller(op, Some(DEFAULT_TIMEOUT), io);
            match self.refusal(request, io) {
                Some(why) => io.cx.complete::<Execute>(caller.token, Err(why)),
                None => self.enqueue(Operation::Execute(request.clone()), Some(caller)),
            }
        } else if body.get::<Abandon>().is_some() {
            self.abandoned = true;
        } else {
            io.cx.reject(op, SERVICE);
        }
    }

    fn refusal(&self, request: &impl serde::Serialize, io: &Io<'_, '_>) -> Option<Failure> {
        let (size, limit) = (encoded_len(request), io.config.max_requests);
        if size > MAX_OPERATION_BYTES {
            return Some(Failure::TooLarge(size));
        }
        let is_full = self.requests.len().max(self.locks.len()) >= limit as usize;
        is_full.then_some(Failure::TooMany(limit))
    }

    fn enqueue(&mut self, op: Operation, caller: Option<Caller>) {
        self.last_id += 1;
        let size = encoded_len(&op) + REQUEST_OVERHEAD;
        self.requests.insert(self.last_id, Request { op, size, caller, sent_to: None });
    }

    fn dequeue(&mut self, id: RequestId) -> Option<Request> {
        let request = self.requests.remove(&id)?;
        if id <= self.sent.0 {
            self.sent.1 = self.sent.1.saturating_sub(request.size);
        }
        Some(request)
    }

    fn acquire(&mut self, lock: Lock) {
        self.enqueue(Operation::Acquire(lock.request.clone()), None);
        self.locks.insert(self.last_id, lock);
    }

    fn release(&mut self, hold: OpId, caller: Option<Caller>, io: &mut Io<'_, '_>) {
        let found = self.locks.iter().find(|(_, lock)| lock.op == hold);
        match (found.map(|(id, lock)| (*id, matches!(lock.state, LockState::Held(_)))), caller) {
            (Some((id, true)), caller) => {
                self.locks.remove(&id);
                self.enqueue(Operation::Release(id), caller);
            }
            (found, caller) => {
                if let Some((id, _)) = found {
                    self.withdraw_lock(id, Failure::Withdrawn, io);
                }
                if let Some(caller) = caller {
                    io.cx.complete::<Release>(caller.token, Err(Failure::NotHeld));
                }
            }
        }
    }

    /// Gives up a lock that the application does not hold. `why` fails a pending acquisition.
    fn withdraw_lock(&mut self, id: RequestId, why: Failure, io: &mut Io<'_, '_>) {
        self.end_lock(id, why, io);
        if self.dequeue(id).is_none_or(|request| request.sent_to.is_some()) {
            self.enqueue(Operation::Release(id), None);
        }
    }

    /// Forgets a lock that the voters do not list. `why` fails a pending acquisition.
    fn end_lock(&mut self, id: RequestId, why: Failure, io: &mut Io<'_, '_>) {
        let Some(Lock { op, state, .. }) = self.locks.remove(&id) else { return };
        match state {
            LockState::Waiting(caller, _) => io.cx.complete::<Acquire>(caller.token, Err(why)),
            LockState::Held(_) => {
                let why = if why == Failure::Closed { LockLoss::Closed } else { LockLoss::Revoked };
                self.locks_lost += 1;
                io.notify(StoreNotice::LockLost { hold: op, why });
            }
            LockState::Expired(_) => {}
        }
    }

    /// Completes a request that is not an `Acquire`.
    fn complete(request: Request, result: Result<Outcome, Failure>, io: &mut Io<'_, '_>) {
        match (request.caller, request.op) {
            (Some(caller), Operation::Release(_)) => {
                io.cx.complete::<Release>(caller.token, result.map(|_| ()));
            }
            (Some(caller), _) => io.cx.complete::<Execute>(caller.token, result),
            (None, _) => {}
        }
    }

    /// Stops waiting for a request. A release is still sent, because the lock would stay held.
    fn fail(&mut self, id: RequestId, why: Failure, io: &mut Io<'_, '_>) {
        match self.requests.get_mut(&id) {
            Some(Request { op: Operation::Release(_), caller, .. }) => {
                if let Some(caller) = caller.take() {
                    io.cx.complete::<Release>(caller.token, Err(why));
                }
            }
            _ => self.dequeue(id).into_iter().for_each(|r| Self::complete(r, Err(why.clone()), io)),
        }
    }

    /// Cancels an operation of the application. Returns whether it was pending here.
    pub(super) fn cancel(&mut self, op: OpId, io: &mut Io<'_, '_>) -> bool {
        let is_op = |caller: &Caller| caller.token.op() == Some(op);
        let waits = |lock: &Lock| matches!(&lock.state, LockState::Waiting(c, _) if is_op(c));
        if let Some((&id, _)) = self.locks.iter().find(|(_, lock)| waits(lock)) {
            self.withdraw_lock(id, Failure::Withdrawn, io);
            return true;
        }
        let found = self.requests.iter().find(|(_, r)| r.caller.as_ref().is_some_and(is_op));
        let Some((&id, _)) = found else { return false };
        self.fail(id, Failure::Withdrawn, io);
        true
    }

    /// Handles a message from the leader.
    pub(super) fn receive(&mut self, message: ToClient, io: &mut Io<'_, '_>) {
        match message {
            ToClient::Announce(Availability::Available, _) => self.connect(io),
            ToClient::Announce(availability, quorum) => {
                (self.status.availability, self.status.quorum) = (availability, quorum);
                // The leader announces again when it becomes available, but that message is lost if
                // this member has not installed the leader's view by then.
                self.link = match availability {
                    Availability::Synchronizing => Link::Connecting,
                    _ => Link::Down,
                };
            }
            ToClient::Surviving(generation) if self.known_generation == 0 => {
                self.known_generation = generation;
            }
            ToClient::Surviving(_) => {}
            ToClient::Welcome(welcome) => self.welcome(welcome, io),
            // The next `Welcome` repeats whatever is ignored here.
            _ if self.epoch().is_none() => {}
            ToClient::Response { id, result, progress } => {
                self.observe(progress);
                self.respond(id, result, io);
            }
            ToClient::Grant { id, token, progress } => {
                self.observe(progress);
                self.grant(id, token, io);
            }
        }
    }

    /// Records how far the state of the current epoch has advanced.
    pub(super) fn observe(&mut self, progress: Progress) {
        let index = |progress: Progress| progress.applied.map(|at| at.index);
        if index(progress) > index(self.progress) {
            self.progress = progress;
        }
    }

    fn respond(&mut self, id: RequestId, result: Result<Outcome, Rejection>, io: &mut Io<'_, '_>) {
        let Some(request) = self.dequeue(id) else { return };
        match (&request.op, &result) {
            (Operation::Acquire(_), Err(why)) => {
                self.end_lock(id, Failure::Rejected(why.clone()), io);
            }
            (Operation::Execute(Execute::Counter { name, action, .. }), Ok(_)) => {
                match action {
                    CounterAction::Delete => self.counters.remove(name),
                    _ => self.counters.insert(name.clone(), false),
                };
            }
            _ => {}
        }
        Self::complete(request, result.map_err(Failure::Rejected), io);
    }

    fn grant(&mut self, id: RequestId, token: Option<u64>, io: &mut Io<'_, '_>) {
        match (self.locks.get_mut(&id), token) {
            (Some(Lock { state: LockState::Waiting(_, granted), .. }), Some(_)) => *granted = token,
            (Some(Lock { state: LockState::Waiting(..), request, .. }), None) if request.wait => {
                self.acquire_again(id);
            }
            (Some(_), None) => self.end_lock(id, Failure::Rejected(Rejection::Held), io),
            _ => {}
        }
    }

    /// Repeats a pending acquisition under a new id.
    fn acquire_again(&mut self, id: RequestId) {
        self.dequeue(id);
        if let Some(mut lock) = self.locks.remove(&id) {
            if let LockState::Waiting(_, granted) = &mut lock.state {
                *granted = None;
            }
            self.acquire(lock);
        }
    }

    fn welcome(&mut self, welcome: Welcome, io: &mut Io<'_, '_>) {
        let Welcome { epoch, session, generation, quorum, .. } = welcome;
        let is_new_generation = self.status.generation != generation;
        let is_new_session = self.session.replace(session) != Some(session) || is_new_generation;
        let any_quorum = core::mem::replace(&mut self.has_quorum, quorum > 0) || quorum > 0;
        let known = core::mem::replace(&mut self.known_generation, generation);
        let is_lost = match any_quorum {
            true => is_new_generation && (welcome.recovered || ![0, generation].contains(&known)),
            false => is_new_session && welcome.diverged,
        };
        if is_new_session || self.link != Link::Up(epoch) {
            self.sent = (0, 0);
        }
        (self.link, self.progress) = (Link::Up(epoch), welcome.progress);
        self.status.availability = Availability::Available;
        (self.status.quorum, self.status.generation) = (quorum, generation);
        if is_lost {
            self.state_losses += 1;
            self.counters.values_mut().for_each(|is_lost| *is_lost = true);
            io.notify(StoreNotice::StateLost);
        }
        if is_new_session {
            if any_quorum {
                self.lease = Lease::default();
            }
            self.fail_requests_of_old_session(io);
        }
        let listed: BTreeMap<RequestId, Option<u64>> = welcome.locks.into_iter().collect();
        // A stale leader's welcome makes this member forget its locks. If it then returns to its
        // previous session, that session still holds them, and no other member can release them.
        for id in listed.keys().filter(|_| is_new_session) {
            if !self.locks.contains_key(id) {
                self.enqueue(Operation::Release(*id), None);
            }
        }
        for id in self.locks.keys().copied().collect::<Vec<_>>() {
            let is_waiting = self.locks.get(&id).is_some_and(Lock::is_waiting);
            let is_unsent = self.requests.get(&id).is_some_and(|r| r.sent_to.is_none());
            match listed.get(&id) {
                Some(None) => {}
                Some(token) => self.grant(id, *token, io),
                None if is_unsent => {}
                // The request may be in the log. If so, the release that precedes its repetition
                // removes it.
                None if is_waiting && self.requests.contains_key(&id) && !is_new_session => {
                    if self.locks.get(&id).is_some_and(|lock| !lock.request.wait) {
                        self.enqueue(Operation::Release(id), None);
                        self.acquire_again(id);
                    }
                }
                None if is_waiting => self.acquire_again(id),
                None => self.end_lock(id, Failure::NotHeld, io),
            }
        }
    }

    /// Fails the operations that may have been applied in a session whose results are gone.
    fn fail_requests_of_old_session(&mut self, io: &mut Io<'_, '_>) {
        let was_sent = |r: &Request| r.sent_to.is_some() && matches!(r.op, Operation::Execute(_));
        for id in select(&self.requests, was_sent) {
            self.fail(id, Failure::Uncertain, io);
        }
    }

    /// Handles a voter's confirmation of the lease.
    pub(super) fn renewed(&mut self, voter: Uuid, reply: &Payload, io: &mut Io<'_, '_>) {
        let Payload::Renewed { session, sent, quorum, lease } = *reply else { return };
        if self.session != Some(session) && self.has_quorum {
            return;
        }
        // A lease that has expired cannot be extended for the locks that it covered.
        self.expire_locks(io);
        let (sent, lease) = (Time(sent).min(io.cx.now), lease.min(io.config.lease));
        if self.lease.confirm(voter, sent, quorum, lease) {
            io.notify(StoreNotice::Lease(self.lease.until));
        }
    }

    /// Gives up the held locks if the lease has expired.
    pub(super) fn expire_locks(&mut self, io: &mut Io<'_, '_>) {
        #[cfg(feature = "mutants")]
        if io.cx.mutant(crate::stack::mutants::Mutant::LockOutlivesLease) {
            return;
        }
        if io.cx.now < self.lease.until {
            return;
        }
        for lock in self.locks.values_mut().filter(|l| matches!(l.state, LockState::Held(_))) {
            lock.state = LockState::Expired(io.cx.now + io.config.lease);
            self.locks_lost += 1;
            io.notify(StoreNotice::LockLost { hold: lock.op, why: LockLoss::Expired });
        }
    }

    /// Handles expired deadlines, completes grants and sends what is due.
    pub(super) fn advance(&mut self, io: &mut Io<'_, '_>) {
        self.expire_locks(io);
        self.expire_operations(io);
        self.renew(io);
        // A lock that the pending `Hello` does not claim would be revoked by the reply.
        if self.lease.is_fresh(io.cx.now) && self.epoch().is_some() {
            for lock in self.locks.values_mut() {
                if let LockState::Waiting(_, Some(token)) = lock.state
                    && let LockState::Waiting(caller, _) =
                        core::mem::replace(&mut lock.state, LockState::Held(token))
                {
                    io.cx.complete::<Acquire>(caller.token, Ok(token));
                }
            }
        }
        self.send_requests(io);
    }

    fn expire_operations(&mut self, io: &mut Io<'_, '_>) {
        let now = io.cx.now;
        let is_due = |deadline: Option<Time>| deadline.is_some_and(|at| at <= now);
        let unavailable = |status: &Status| Failure::Unavailable(status.clone());
        for id in select(&self.requests, |r| is_due(r.deadline())) {
            let why = match self.requests.get(&id).and_then(|r| r.sent_to) {
                Some(leader) => Failure::TimedOut { leader },
                None => unavailable(&self.status),
            };
            self.fail(id, why, io);
        }
        for id in select(&self.locks, |lock| is_due(lock.deadline())) {
            let is_granted = |lock: &Lock| matches!(lock.state, LockState::Waiting(_, Some(_)));
            let is_queued =
                !self.requests.contains_key(&id) && !self.locks.get(&id).is_some_and(is_granted);
            let why = match self.status.availability {
                Availability::Available if is_queued => Failure::NotGranted,
                _ => unavailable(&self.status),
            };
            self.withdraw_lock(id, why, io);
        }
    }

    fn needs_lease(&self) -> bool {
        let is_active = |lock: &Lock| !matches!(lock.state, LockState::Expired(_));
        self.session.is_some() && self.locks.values().any(is_active)
    }

    fn renew(&mut self, io: &mut Io<'_, '_>) {
        if let Some(session) = self.session
            && self.needs_lease()
            && self.lease.start_renewal(io.cx.now, io.config.lease)
        {
            let generation = self.has_quorum.then_some(self.status.generation);
            for voter in &self.status.voters {
                io.send(*voter, Payload::Renew { generation, session, sent: io.cx.now.0 });
            }
        }
    }

    fn send_requests(&mut self, io: &mut Io<'_, '_>) {
        let (Some((leader, epoch)), Some(session)) = (self.epoch(), self.session) else { return };
        while self.sent.1 < WINDOW_BYTES {
            let floor = self.requests.keys().next().copied().unwrap_or(0);
            let Some((&id, request)) = self.requests.range_mut(self.sent.0 + 1..).next() else {
                return;
            };
            // The counter may be gone, which the voters cannot tell from one that never existed.
            if let Operation::Execute(Execute::Counter { name, action, .. }) = &request.op
                && !matches!(action, CounterAction::Set(_) | CounterAction::Delete)
                && request.sent_to.is_none()
                && self.counters.get(name) == Some(&true)
            {
                self.counters.insert(name.clone(), false);
                self.fail(id, Failure::Rejected(Rejection::StateLost), io);
                continue;
            }
            request.sent_to = Some(leader);
            self.sent = (id, self.sent.1 + request.size);
            io.send(
                leader,
                ToLeader::Request { epoch, session, id, floor, op: request.op.clone() },
            );
        }
    }

    /// Returns when [`Client::advance`] is due next.
    pub(super) fn deadline(&self, now: Time) -> Option<Time> {
        let requests = self.requests.values().filter_map(Request::deadline);
        let locks = self.locks.values().filter_map(Lock::deadline);
        let lease = [self.lease.renew_at, self.lease.until];
        let lease = lease.into_iter().filter(|at| *at > now && self.needs_lease());
        requests.chain(locks).chain(lease).min()
    }

    /// Fails all operations, and asks the leader to release the locks.
    pub(super) fn close(&mut self, io: &mut Io<'_, '_>) {
        for id in select(&self.locks, |_| true) {
            self.end_lock(id, Failure::Closed, io);
        }
        for request in core::mem::take(&mut self.requests).into_values() {
            Self::complete(request, Err(Failure::Closed), io);
        }
        if let (Some(session), Some(leader)) = (self.session.take(), self.leader())
            && !self.abandoned
        {
            io.send(leader, ToLeader::Goodbye(session));
        }
        self.link = Link::Down;
    }
}

impl Request {
    fn deadline(&self) -> Option<Time> {
        self.caller.as_ref()?.deadline
    }
}

impl Lock {
    fn is_waiting(&self) -> bool {
        matches!(self.state, LockState::Waiting(..))
    }

    fn deadline(&self) -> Option<Time> {
        match &self.state {
            LockState::Waiting(caller, _) => caller.deadline,
            LockState::Held(_) => None,
            LockState::Expired(release_at) => Some(*release_at),
        }
    }
}

fn select<T>(all: &BTreeMap<RequestId, T>, is_wanted: impl Fn(&T) -> bool) -> Vec<RequestId> {
    all.iter().filter(|(_, value)| is_wanted(value)).map(|(id, _)| *id).collect()
}
