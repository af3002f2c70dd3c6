//! The role of every member: it submits the application's operations to the leader, repeats them
//! when the leader changes, and tracks its locks and watches.
//!
//! Repeating a request is safe, because the member's [session](crate::state::Session) retains recent
//! results. The messages of a *connection* arrive in order and without loss; whenever that is in
//! doubt, the client opens a new one.

mod caller;
mod locks;
mod status;
mod watches;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rgroups_wire::Uuid;

use self::caller::Stage;
pub(crate) use self::caller::{Caller, SharedStage};
use self::locks::{Lease, Lock};
pub(crate) use self::status::StatusTracker;
pub(crate) use self::watches::WatchProgress;
use self::watches::{Sink, Watches};
use crate::context::Context;
use crate::message::{Identity, Lane, Message, ToClient, ToLeader, encoded_len};
use crate::state::{LISTING_PAGE_BYTES, Operation, RequestId, SessionId};
use crate::{
    Acquire, CounterAction, Execute, Failure, Hold, MAX_OPERATION_BYTES, MAX_REQUESTS, Metrics,
    Outcome, Rejection, StoreId, Time, Watch, WatchId,
};

/// The size of the requests that may await their responses, in bytes.
const WINDOW_BYTES: usize = 1_000_000;
/// The bytes that each request adds to the window, in addition to its encoding.
const REQUEST_OVERHEAD: usize = 500;
/// How often the timeout for opening a connection doubles, at most.
const MAX_CONNECT_DOUBLINGS: u32 = 4;

pub(crate) enum ClientInput {
    Execute(Execute, Caller<Outcome>),
    Acquire(Hold, Acquire, Caller<u64>),
    Release(Hold, Option<Caller<Outcome>>),
    Watch(WatchId, Watch, Sink),
    Unwatch(WatchId),
}

/// A leader, its store, and the epoch of its leadership.
type Target = (Uuid, StoreId, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    Down,
    /// `Hello` was sent at this time.
    Connecting(Target, Time),
    Up(Target),
    /// The leader is silent, and no other is known. It gets no new requests, but the connection
    /// stays, because a new one takes several round trips from the lease.
    Suspended(Target),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The client asks the leader to end its session.
    Leaving,
    Left,
}

#[derive(Debug)]
struct Request {
    op: Operation,
    size: usize,
    /// That of an `Acquire` is in its [`Lock`].
    caller: Option<Caller<Outcome>>,
    /// The leader to which it was last sent.
    sent_to: Option<Uuid>,
}

pub(crate) struct Client {
    cx: Arc<Context>,
    phase: Phase,
    link: Link,
    /// The number of the latest connection.
    connection: u64,
    /// The number of connections in a row that did not open in time.
    connect_timeouts: u32,
    /// The first store that this member has heard of, or the one of its latest session.
    store: Option<StoreId>,
    session: Option<SessionId>,
    last_id: RequestId,
    /// The requests that have no response yet.
    requests: BTreeMap<RequestId, Request>,
    /// The highest id sent on this connection, and the size of the sent `requests`.
    sent: (RequestId, usize),
    /// The locks that this member waits for or holds, by the id of their `Acquire`.
    locks: BTreeMap<RequestId, Lock>,
    holds: BTreeMap<Hold, RequestId>,
    lease: Lease,
    /// No request or lock expires before this time.
    next_expiry: Option<Time>,
    watches: Watches,
    /// The counters that this member has used, and whether it has yet to report their loss.
    counters: BTreeMap<String, bool>,
    state_losses: u64,
    locks_held: u64,
    locks_lost: u64,
}

impl Client {
    pub(crate) fn new(cx: Arc<Context>) -> Self {
        Self {
            lease: Lease::new(cx.config.lease),
            watches: Watches::new(Arc::clone(&cx.watch_progress)),
            cx,
            phase: Phase::Open,
            link: Link::Down,
            connection: 0,
            connect_timeouts: 0,
            store: None,
            session: None,
            last_id: 0,
            requests: BTreeMap::new(),
            sent: (0, 0),
            locks: BTreeMap::new(),
            holds: BTreeMap::new(),
            next_expiry: None,
            counters: BTreeMap::new(),
            state_losses: 0,
            locks_held: 0,
            locks_lost: 0,
        }
    }

    fn is_connected(&self) -> bool {
        matches!(self.link, Link::Up(_))
    }

    /// Returns whether a connection is open, even to a silent leader.
    fn has_connection(&self) -> bool {
        matches!(self.link, Link::Up(_) | Link::Suspended(_))
    }

    pub(crate) fn has_left(&self) -> bool {
        self.phase == Phase::Left
    }

    fn target(&self) -> Option<Target> {
        match self.link {
            Link::Down => None,
            Link::Connecting(target, _) | Link::Up(target) | Link::Suspended(target) => {
                Some(target)
            }
        }
    }

    fn metrics(&self) -> Metrics {
        Metrics {
            pending_requests: self.requests.len() as u64,
            locks_held: self.locks_held,
            locks_lost: self.locks_lost,
            ..Metrics::default()
        }
    }

    fn send(&self, lane: Option<Lane>, message: ToLeader) {
        if let Some((leader, ..)) = self.target() {
            self.cx.send(leader, lane, Message::ToLeader(self.connection, message));
        }
    }

    fn send_if_connected(&self, lane: Lane, message: ToLeader) {
        if self.has_connection() {
            self.send(Some(lane), message);
        }
    }

    /// Connects to the current leader of `store`.
    pub(crate) fn follow(&mut self, store: Option<&Identity>, leader: Option<Target>, now: Time) {
        // A client loses nothing by turning from a store that it has never used to an unrelated one.
        let is_unused =
            self.session.is_none() && !self.cx.network().peers.runs_replica(&self.cx.config);
        if let Some(store) = store
            && self.store.is_none_or(|known| is_unused && !store.continues(known))
        {
            self.store = Some(store.id);
        }
        if let Link::Up(target) | Link::Suspended(target) = self.link {
            if leader == Some(target) {
                self.link = Link::Up(target);
                return;
            }
            if leader.is_none() && self.cx.network().peers.is_silent(target.0, now) {
                self.link = Link::Suspended(target);
                return;
            }
        }
        // Opening a connection takes a commit, which may be slow.
        let factor = 3 << self.connect_timeouts.min(MAX_CONNECT_DOUBLINGS);
        let has_timed_out = match self.link {
            Link::Connecting(_, since) => {
                let round_trip = self.cx.network().peers.longest_round_trip(now);
                now > since + (self.cx.config.silence() + round_trip) * factor
            }
            Link::Down | Link::Up(_) | Link::Suspended(_) => false,
        };
        self.connect_timeouts += u32::from(has_timed_out);
        if leader == self.target() && !has_timed_out {
            return;
        }
        self.link = Link::Down;
        if let Some(target @ (_, store, _)) = leader.filter(|_| self.phase != Phase::Left) {
            self.connection += 1;
            self.link = Link::Connecting(target, now);
            self.send(Some(Lane::Data), ToLeader::Hello { store, lease: self.cx.config.lease });
        }
    }

    /// Handles the loss of messages to `member`.
    pub(crate) fn note_reset(&mut self, member: Uuid) {
        if self.target().is_some_and(|(leader, ..)| leader == member) {
            self.link = Link::Down;
        }
    }

    pub(crate) fn submit(&mut self, input: ClientInput, now: Time) {
        match input {
            ClientInput::Execute(execute, caller) => match self.refusal(&execute) {
                Some(why) => caller.complete(Err(why)),
                None => self.enqueue(Operation::Execute(execute), Some(caller)),
            },
            ClientInput::Acquire(hold, request, caller) => match self.refusal(&request) {
                Some(why) => caller.complete(Err(why)),
                None => self.acquire(hold, request, caller, now),
            },
            ClientInput::Release(hold, caller) => self.release(hold, caller),
            ClientInput::Watch(id, watch, sink) if self.phase == Phase::Open => {
                self.send_if_connected(Lane::Bulk, ToLeader::Watch(id, watch.clone()));
                self.watches.add(id, watch, sink);
            }
            ClientInput::Watch(..) => {}
            ClientInput::Unwatch(id) => {
                self.watches.remove(id);
                self.send_if_connected(Lane::Bulk, ToLeader::Unwatch(id));
            }
        }
    }

    fn refusal(&self, request: &impl serde::Serialize) -> Option<Failure> {
        match encoded_len(request) {
            _ if self.phase != Phase::Open => Some(Failure::Closed),
            size if size > MAX_OPERATION_BYTES => Some(Failure::TooLarge(size)),
            _ if self.requests.len().max(self.locks.len()) >= MAX_REQUESTS => {
                Some(Failure::TooMany)
            }
            _ => None,
        }
    }

    fn expire_at(&mut self, deadline: Option<Time>) {
        self.next_expiry = self.next_expiry.into_iter().chain(deadline).min();
    }

    fn enqueue(&mut self, op: Operation, caller: Option<Caller<Outcome>>) {
        self.expire_at(caller.as_ref().and_then(|caller| caller.deadline));
        self.last_id += 1;
        let mut size = encoded_len(&op) + REQUEST_OVERHEAD;
        if op.is_listing() {
            // The window also bounds the pages that the leader queues for this member.
            size += LISTING_PAGE_BYTES;
        }
        self.requests.insert(self.last_id, Request { op, size, caller, sent_to: None });
    }

    fn dequeue(&mut self, id: RequestId) -> Option<Request> {
        let request = self.requests.remove(&id)?;
        if id <= self.sent.0 {
            self.sent.1 = self.sent.1.saturating_sub(request.size);
        }
        Some(request)
    }

    /// Stops waiting for a request. A release is still sent, because the lock would stay held.
    fn fail(&mut self, id: RequestId, why: Failure) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        if let Some(caller) = request.caller.take() {
            caller.complete(Err(why));
        }
        if !matches!(request.op, Operation::Release(_)) {
            self.dequeue(id);
        }
    }

    pub(crate) fn receive(
        &mut self,
        from: Uuid,
        connection: u64,
        message: ToClient,
        status: &mut StatusTracker,
    ) {
        let Some(target) = self.target() else { return };
        if (from, connection) != (target.0, self.connection) {
            return;
        }
        let now = self.cx.now();
        match message {
            ToClient::Welcome { session, lease, locks } => {
                self.welcome(target, session, lease, locks);
                status.update(&self.cx, self, now);
            }
            ToClient::Farewell if self.phase == Phase::Leaving => self.phase = Phase::Left,
            ToClient::Farewell | ToClient::Disconnected => self.link = Link::Down,
            _ if !self.has_connection() => {}
            ToClient::Response(id, result) => self.respond(id, result),
            ToClient::Grant(id, token) => self.grant(id, token),
            ToClient::Renewed(sent) => self.renewed(sent, now),
            ToClient::Page(id, entries) => self.watches.add_page(id, entries),
            ToClient::Update(id, update) => self.watches.deliver(id, update),
            ToClient::Progress(revision) => self.watches.advance_to(revision),
        }
    }

    fn respond(&mut self, id: RequestId, result: Result<Outcome, Rejection>) {
        let Some(request) = self.dequeue(id) else { return };
        match (request.op, &result) {
            (Operation::Acquire(_), Ok(_)) => self.note_queued(id),
            (Operation::Acquire(_), Err(why)) => self.end_lock(id, Failure::Rejected(why.clone())),
            (Operation::Execute(Execute::Counter { name, action, .. }), Ok(_)) => {
                match action {
                    CounterAction::Delete => self.counters.remove(&name),
                    CounterAction::Get | CounterAction::Create
                        if self.counters.contains_key(&name) =>
                    {
                        None
                    }
                    _ => self.counters.insert(name, false),
                };
            }
            _ => {}
        }
        if let Some(caller) = request.caller {
            caller.complete(result.map_err(Failure::Rejected));
        }
    }

    fn welcome(
        &mut self,
        target @ (_, store, _): Target,
        session: SessionId,
        lease: Duration,
        locks: Vec<(RequestId, Option<u64>)>,
    ) {
        self.link = Link::Up(target);
        self.connect_timeouts = 0;
        self.sent = (0, 0);
        self.watches.end_connection();
        let is_new_store = self.store.replace(store).is_some_and(|known| known != store);
        let is_new_session = self.session.replace(session) != Some(session) || is_new_store;
        if is_new_store {
            self.state_losses += 1;
            self.counters.values_mut().for_each(|is_lost| *is_lost = true);
            self.watches.restart();
        }
        if is_new_session {
            self.lease = Lease::new(lease.min(self.cx.config.lease));
            // These may have been applied in a session whose results are gone.
            let is_uncertain = |request: &Request| {
                let is_write = matches!(request.op, Operation::Execute(_)) && !request.op.is_read();
                is_write && request.sent_to.is_some()
            };
            for id in select(&self.requests, is_uncertain) {
                self.fail(id, Failure::Uncertain);
            }
        }
        self.lease.renew_at = Time::ZERO;
        self.reconcile_locks(locks.into_iter().collect(), is_new_session);
        for (id, watch) in self.watches.resume() {
            self.send(Some(Lane::Bulk), ToLeader::Watch(id, watch));
        }
        if self.phase == Phase::Leaving {
            self.send(Some(Lane::Data), ToLeader::Goodbye);
        }
    }

    /// Handles expired deadlines, completes grants and sends what is due. Returns when to continue.
    pub(crate) fn advance(&mut self, now: Time, status: &StatusTracker) -> Option<Time> {
        self.expire_locks(now);
        if self.next_expiry.take_if(|at| *at <= now).is_some() {
            self.expire_requests(now, status);
            self.expire_waits(now, status);
        }
        self.renew(now);
        self.complete_grants(now);
        self.send_requests();
        let renewal = self.has_connection().then_some(self.lease.renew_at);
        let lease = Some(self.lease.until).filter(|until| *until > now);
        [self.next_expiry, renewal, lease].into_iter().flatten().min()
    }

    fn expire_requests(&mut self, now: Time, status: &StatusTracker) {
        let deadline = |request: &Request| request.caller.as_ref()?.deadline;
        for id in select(&self.requests, |request| deadline(request).is_some_and(|at| at <= now)) {
            let status = Box::new(status.status.clone());
            let why = match self.requests.get(&id).and_then(|request| request.sent_to) {
                Some(leader) => Failure::TimedOut { leader, status },
                None => Failure::Unavailable(status),
            };
            self.fail(id, why);
        }
        self.expire_at(self.requests.values().filter_map(deadline).min());
    }

    fn send_requests(&mut self) {
        let Link::Up((leader, ..)) = self.link else { return };
        while self.sent.1 < WINDOW_BYTES {
            let floor = self.requests.keys().next().copied().unwrap_or(0);
            let Some((&id, request)) = self.requests.range_mut(self.sent.0 + 1..).next() else {
                return;
            };
            // The counter may be gone, which the voters cannot tell from one that never existed.
            if let Operation::Execute(Execute::Counter { name, action, .. }) = &request.op
                && matches!(
                    action,
                    CounterAction::AddAndGet(_) | CounterAction::CompareAndSwap { .. }
                )
                && request.sent_to.is_none()
                && let Some(is_lost @ true) = self.counters.get_mut(name)
            {
                *is_lost = false;
                self.fail(id, Failure::Rejected(Rejection::StateLost));
                continue;
            }
            if let Some(caller) = &request.caller
                && !caller.stage.advance(Stage::Sent(leader))
            {
                // The caller has its error already, and does not read this one.
                self.fail(id, Failure::Closed);
                continue;
            }
            request.sent_to = Some(leader);
            self.sent = (id, self.sent.1 + request.size);
            let op = request.op.clone();
            self.send(Some(Lane::Data), ToLeader::Request { id, floor, op });
        }
    }

    /// Fails all operations. With `releases_locks`, asks the leader to end the session.
    pub(crate) fn close(&mut self, releases_locks: bool) {
        for id in select(&self.locks, |_| true) {
            self.end_lock(id, Failure::Closed);
        }
        // Their callers get `Failure::Closed`.
        self.requests.clear();
        self.watches.close();
        // A session that is still being opened holds nothing, and can be left to expire.
        let has_session = self.session.is_some();
        self.phase = if releases_locks && has_session { Phase::Leaving } else { Phase::Left };
        if self.phase == Phase::Leaving {
            self.send_if_connected(Lane::Data, ToLeader::Goodbye);
        }
    }
}

fn select<T>(all: &BTreeMap<RequestId, T>, is_wanted: impl Fn(&T) -> bool) -> Vec<RequestId> {
    all.iter().filter(|(_, value)| is_wanted(value)).map(|(id, _)| *id).collect()
}
