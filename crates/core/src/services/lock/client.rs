//! The lock client, which tracks the locks that this member holds and waits for, and reports
//! losses. A claim describes one such lock to the server of a new view.
//!
//! The *server* is the first member of the view that runs LOCK. It rebuilds its table from the
//! claims in each view, and is *ready* once all members have reported. An *operation* is an
//! application request that awaits its result. A `SendToken` is the handle through which a layer
//! reports that result. It is unrelated to the *fencing token*, a number that increases with each
//! grant. `hold` is the id of the operation that acquired a lock.
//!
//! The *primary* view is the only view of a partitioned group that may act, as decided by the
//! optional PRIMARY protocol. The *lease* is the time for which a member trusts that status without
//! contact to enough other members. `may_serve` holds if the stack has no PRIMARY, or if the given
//! view is currently known to be primary. Without PRIMARY, only the largest partition keeps its
//! locks in a merge.

use super::payload::{Claim, ClaimState, LockMessage, LockPayload};
use super::status::Queries;
use super::{
    Acquire, DEADLINE, GetStatus, LEASE_EXPIRY, LockFailure, LockLoss, LockLost, LockName,
    MAX_NAME, Release, RequestId, SERVICE,
};
use crate::{
    AppEvent, Cx, Duration, Notice, OpId, Operation, PrimaryStatus, SendToken, Time, Uuid, View,
    ViewId,
};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The client state of one member.
#[derive(Debug)]
pub(super) struct Client {
    max_requests: u32,
    /// The last assigned request id.
    last_request_id: RequestId,
    requests: BTreeMap<RequestId, Request>,
    view: Option<Arc<View>>,
    server: Option<Uuid>,
    /// The claims sent to this view's server, retained until it responds with `Ready`.
    claims: Option<Vec<Claim>>,
    queries: Queries,
    /// Messages for the lock server, if that is this member.
    to_self: Vec<LockPayload>,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    acquired: u64,
    timed_out: u64,
    lost: u64,
}

/// A request for a lock or permit, from acquisition until its release is acknowledged.
#[derive(Debug)]
struct Request {
    op: OpId,
    name: LockName,
    /// Whether the request was sent to this view's server.
    sent: bool,
    state: State,
}

/// The phase of a request. `token` completes the application's operation, `fence` is the fencing
/// token, `queue_position` is the position in the server's queue, and `deadline` is the deadline.
#[derive(Debug)]
enum State {
    Waiting {
        token: SendToken,
        queue_position: Option<u64>,
        no_wait: bool,
        deadline: Option<Time>,
    },
    /// The server has granted the request, but the view is not yet known to be primary.
    Granted {
        token: SendToken,
        fence: u64,
        queue_position: Option<u64>,
        deadline: Option<Time>,
    },
    Held {
        fence: u64,
    },
    /// The server has yet to acknowledge the release. `token` belongs to the operation that waits
    /// for it, if any.
    Releasing {
        token: Option<SendToken>,
    },
}

impl Client {
    pub(super) fn new(max_requests: u32) -> Self {
        Self {
            max_requests,
            last_request_id: 0,
            requests: BTreeMap::new(),
            view: None,
            server: None,
            claims: None,
            queries: Queries::default(),
            to_self: Vec::new(),
            counters: Counters::default(),
        }
    }

    pub(super) fn take_loopback(&mut self) -> Vec<LockPayload> {
        core::mem::take(&mut self.to_self)
    }

    fn id(&self) -> Option<ViewId> {
        self.view.as_ref().map(|v| v.id)
    }

    fn send(&mut self, content: LockMessage, cx: &mut Cx<'_>) {
        let (Some(view), Some(server)) = (self.id(), self.server) else { return };
        let payload = LockPayload { view, content };
        if server == cx.local() {
            self.to_self.push(payload);
        } else {
            cx.send_down(payload.message(server));
        }
    }

    fn is_ready(&self) -> bool {
        self.claims.is_none()
    }

    pub(super) fn call(&mut self, operation: &Operation, cx: &mut Cx<'_>) {
        let Operation { op, timeout, ref body, .. } = *operation;
        if let (Some(op), Some(request)) = (op, body.get()) {
            self.acquire(op, request, timeout, cx);
        } else if let (Some(op), Some(GetStatus { name })) = (op, body.get()) {
            self.query_status(op, name, timeout.unwrap_or(ROUND_TRIP_TIMEOUT), cx);
        } else if let Some(Release { hold }) = body.get() {
            self.release(op, *hold, cx);
        } else {
            cx.reject(op, SERVICE);
        }
    }

    fn acquire(&mut self, op: OpId, request: &Acquire, timeout: Option<Duration>, cx: &mut Cx<'_>) {
        let name = &request.name;
        let token = cx.app_token(op);
        if let Some(why) = self.refusal(name, cx) {
            return cx.complete::<Acquire>(token, Err(why));
        }
        let no_wait = !request.wait;
        // A non-waiting request does not queue for the lock, but still needs a round trip to the
        // server, so it gets a fixed timeout.
        let deadline = if no_wait { Some(ROUND_TRIP_TIMEOUT) } else { timeout }.map(|t| cx.now + t);
        self.last_request_id += 1;
        let state = State::Waiting { token, queue_position: None, no_wait, deadline };
        self.requests
            .insert(self.last_request_id, Request { op, name: name.clone(), sent: false, state });
        self.send_request(self.last_request_id, cx);
    }

    /// Returns the reason why a new request cannot be accepted, if any.
    fn refusal(&self, name: &LockName, cx: &Cx<'_>) -> Option<LockFailure> {
        let primary = cx.group().primary.map(|c| c.at(cx.now));
        if self.view.is_none() {
            Some(LockFailure::Closed)
        } else if name.name.len() > MAX_NAME {
            Some(LockFailure::NameTooLong { limit: MAX_NAME as u64 })
        } else if primary == Some(PrimaryStatus::No) {
            Some(LockFailure::NotPrimary)
        } else if self.requests.len() + self.queries.len() >= self.max_requests as usize {
            Some(LockFailure::TooMany { limit: u64::from(self.max_requests) })
        } else {
            None
        }
    }

    /// Starts a status query.
    fn query_status(&mut self, op: OpId, name: &LockName, timeout: Duration, cx: &mut Cx<'_>) {
        if let Some(why) = self.refusal(name, cx) {
            let token = cx.app_token(op);
            return cx.complete::<GetStatus>(token, Err(why));
        }
        let content = self.queries.register(op, name, cx.now + timeout, cx);
        if self.is_ready() {
            self.send(content, cx);
        }
    }

    /// Sends all pending queries again, because a server that was not ready has ignored them.
    fn resend_queries(&mut self, cx: &mut Cx<'_>) {
        if self.is_ready() {
            self.queries.retry().into_iter().for_each(|content| self.send(content, cx));
        }
    }

    /// Sends a request or its release to the server, if the server is ready.
    fn send_request(&mut self, request_id: RequestId, cx: &mut Cx<'_>) {
        if !self.is_ready() {
            return;
        }
        let Some(entry) = self.requests.get_mut(&request_id) else { return };
        let content = match (&entry.state, entry.sent) {
            (State::Releasing { .. }, true) => LockMessage::Release(request_id),
            (State::Releasing { .. }, false) => return self.released(request_id, cx),
            (_, true) => return,
            (_, false) => match entry.claim(request_id) {
                Some(claim) => LockMessage::Acquire(claim),
                None => return,
            },
        };
        entry.sent = true;
        self.send(content, cx);
    }

    fn release(&mut self, op: Option<OpId>, hold: OpId, cx: &mut Cx<'_>) {
        let token = op.map(|op| cx.app_token(op));
        let found = self.requests.iter_mut().find(|(_, w)| w.op == hold);
        let Some((request_id, entry)) =
            found.filter(|(_, w)| matches!(w.state, State::Held { .. }))
        else {
            if let Some(token) = token {
                let why =
                    if self.view.is_none() { LockFailure::Closed } else { LockFailure::NotHeld };
                cx.complete::<Release>(token, Err(why));
            }
            return;
        };
        let request_id = *request_id;
        entry.state = State::Releasing { token };
        self.send_request(request_id, cx);
    }

    /// Installs a view and reports all claims to its server.
    pub(super) fn install(&mut self, view: &Arc<View>, server: Option<Uuid>, cx: &mut Cx<'_>) {
        self.view = Some(Arc::clone(view));
        self.server = server;
        self.to_self.clear();
        if view.is_merge()
            && cx.group().primary.is_none()
            && !keeps_locks_in_merge(view, cx.local())
        {
            self.lose_all(LockLoss::Merged, cx);
        }
        // A process that was paused may receive the view before its lease timer fires. Give up
        // expired locks first, so that they are not claimed in the new view.
        self.check_lease_expiry(cx);
        let mut claims = Vec::new();
        for (request_id, entry) in &mut self.requests {
            entry.revert_grant();
            let claim = entry.claim(*request_id);
            entry.sent = claim.is_some();
            claims.extend(claim);
        }
        self.claims = Some(claims.clone());
        self.send(LockMessage::Claims(claims), cx);
    }

    /// Retransmits the claims and queries that have no response yet, and rechecks pending grants.
    pub(super) fn retry(&mut self, cx: &mut Cx<'_>) {
        if let Some(claims) = self.claims.clone() {
            self.send(LockMessage::Claims(claims), cx);
        }
        self.resend_queries(cx);
        self.complete_grants(cx);
    }

    /// Returns whether the retry timer is needed.
    pub(super) fn is_waiting(&self) -> bool {
        let granted = |w: &Request| matches!(w.state, State::Granted { .. });
        let unacknowledged = self.claims.is_some() || self.queries.len() > 0;
        (self.server.is_some() && unacknowledged) || self.requests.values().any(granted)
    }

    /// Handles a message from the server.
    pub(super) fn receive(&mut self, from: Uuid, payload: LockPayload, cx: &mut Cx<'_>) {
        // Ignore messages from other views and servers.
        let current = Some(payload.view) == self.id() && Some(from) == self.server;
        if !current {
            return;
        }
        match payload.content {
            LockMessage::Ready => {
                if self.claims.take().is_some() {
                    let all: Vec<RequestId> = self.requests.keys().copied().collect();
                    all.into_iter().for_each(|n| self.send_request(n, cx));
                    self.resend_queries(cx);
                }
            }
            LockMessage::Queued { request_id, queue_position } => {
                if let Some(Request {
                    state: State::Waiting { queue_position: position, .. },
                    ..
                }) = self.requests.get_mut(&request_id)
                {
                    *position = Some(queue_position);
                }
            }
            LockMessage::Granted { request_id, token } => self.granted(request_id, token, cx),
            LockMessage::Busy(request_id) => self.refused(request_id, LockFailure::Taken, cx),
            LockMessage::PermitMismatch { request_id, permits } => {
                self.refused(request_id, LockFailure::PermitMismatch { permits }, cx);
            }
            LockMessage::Released(request_id) => {
                let releasing = |w: &Request| matches!(w.state, State::Releasing { .. });
                if self.requests.get(&request_id).is_some_and(releasing) {
                    self.released(request_id, cx);
                }
            }
            LockMessage::Lost(request_id) => self.lose(request_id, LockLoss::Taken, false, cx),
            LockMessage::Status { request_id, status } => {
                self.queries.on_response(request_id, status, cx)
            }
            LockMessage::Claims(_)
            | LockMessage::Acquire(_)
            | LockMessage::Release(_)
            | LockMessage::Query { .. } => {}
        }
    }

    fn granted(&mut self, request_id: RequestId, fence: u64, cx: &mut Cx<'_>) {
        let Some(entry) = self.requests.remove(&request_id) else { return };
        let Request { op, name, sent, state } = entry;
        let state = match state {
            State::Waiting { token, queue_position, deadline, .. } => {
                State::Granted { token, fence, queue_position, deadline }
            }
            other @ (State::Granted { .. } | State::Held { .. } | State::Releasing { .. }) => other,
        };
        self.requests.insert(request_id, Request { op, name, sent, state });
        self.complete_grants(cx);
    }

    /// Completes the granted acquisitions, once the view is known to be primary.
    fn complete_grants(&mut self, cx: &mut Cx<'_>) {
        if !cx.group().may_serve(self.view.as_deref(), cx.now) {
            return;
        }
        for entry in self.requests.values_mut() {
            let State::Granted { fence, .. } = entry.state else { continue };
            let was = core::mem::replace(&mut entry.state, State::Held { fence });
            if let State::Granted { token, .. } = was {
                self.counters.acquired += 1;
                cx.complete::<Acquire>(token, Ok(fence));
            }
        }
    }

    fn refused(&mut self, request_id: RequestId, why: LockFailure, cx: &mut Cx<'_>) {
        match self.requests.remove(&request_id) {
            Some(Request { state: State::Waiting { token, .. }, .. }) => {
                cx.complete::<Acquire>(token, Err(why));
            }
            Some(entry) => {
                self.requests.insert(request_id, entry);
            }
            None => {}
        }
    }

    fn released(&mut self, request_id: RequestId, cx: &mut Cx<'_>) {
        if let Some(Request { state: State::Releasing { token: Some(token) }, .. }) =
            self.requests.remove(&request_id)
        {
            cx.complete::<Release>(token, Ok(()));
        }
    }

    /// Reports the loss of a held lock. `notify_server` is set if the server is unaware of the
    /// loss.
    fn lose(&mut self, request_id: RequestId, why: LockLoss, notify_server: bool, cx: &mut Cx<'_>) {
        let Some(entry) = self.requests.get_mut(&request_id) else { return };
        let hold = entry.op;
        match entry.state {
            State::Held { .. } => {
                self.counters.lost += 1;
                entry.state = State::Releasing { token: None };
                cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, LockLost { hold, why })));
            }
            State::Releasing { .. } => {}
            State::Waiting { .. } | State::Granted { .. } => return,
        }
        if notify_server {
            self.send_request(request_id, cx);
        } else {
            self.released(request_id, cx);
        }
    }

    fn lose_all(&mut self, why: LockLoss, cx: &mut Cx<'_>) {
        let all: Vec<RequestId> = self.requests.keys().copied().collect();
        all.into_iter().for_each(|n| self.lose(n, why, true, cx));
    }

    pub(super) fn primary_status_changed(&mut self, cx: &mut Cx<'_>) {
        let Some(claim) = cx.group().primary else { return };
        match claim.at(cx.now) {
            PrimaryStatus::Yes => {
                self.complete_grants(cx);
                self.resend_queries(cx);
            }
            PrimaryStatus::Unknown => {}
            PrimaryStatus::No => {
                self.lose_all(LockLoss::NotPrimary, cx);
                self.abort_acquires_where(|_| Some(LockFailure::NotPrimary), cx);
                self.queries.end_all(&LockFailure::NotPrimary, cx);
            }
        }
        self.check_lease_expiry(cx);
    }

    /// With PRIMARY, gives up all held locks once this member's lease on the last primary view has
    /// expired. From then on, a primary view without this member may grant them to other members.
    pub(super) fn check_lease_expiry(&mut self, cx: &mut Cx<'_>) {
        if locks_are_leased(cx) && cx.group().lease_expiry <= cx.now {
            self.lose_all(LockLoss::NotPrimary, cx);
        }
    }

    /// Cancels the operation `op`. Returns whether it belonged to this client.
    pub(super) fn withdraw(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        let is_waiting =
            |w: &Request| matches!(w.state, State::Waiting { .. } | State::Granted { .. });
        let found = self.requests.iter().find(|(_, w)| w.op == op && is_waiting(w));
        if let Some(request_id) = found.map(|(n, _)| *n) {
            self.abort_acquire(request_id, LockFailure::Withdrawn, cx);
            return true;
        }
        if self.queries.withdraw(op, cx) {
            return true;
        }
        // The operation may also be a release that waits for its acknowledgement.
        let is_waiting = |w: &Request| match &w.state {
            State::Releasing { token: Some(token) } => token.op() == Some(op),
            _ => false,
        };
        let Some(entry) = self.requests.values_mut().find(|w| is_waiting(w)) else { return false };
        let was = core::mem::replace(&mut entry.state, State::Releasing { token: None });
        if let State::Releasing { token: Some(token) } = was {
            cx.complete::<Release>(token, Err(LockFailure::Withdrawn));
        }
        true
    }

    /// Fails a pending acquisition and cancels its request at the server.
    fn abort_acquire(&mut self, request_id: RequestId, why: LockFailure, cx: &mut Cx<'_>) {
        let Some(entry) = self.requests.get_mut(&request_id) else { return };
        let was = core::mem::replace(&mut entry.state, State::Releasing { token: None });
        match was {
            State::Waiting { token, .. } | State::Granted { token, .. } => {
                cx.complete::<Acquire>(token, Err(why));
                self.send_request(request_id, cx);
            }
            other @ (State::Held { .. } | State::Releasing { .. }) => entry.state = other,
        }
    }

    fn abort_acquires_where(
        &mut self,
        why: impl Fn(&Request) -> Option<LockFailure>,
        cx: &mut Cx<'_>,
    ) {
        let all: Vec<(RequestId, LockFailure)> =
            self.requests.iter().filter_map(|(n, w)| Some((*n, why(w)?))).collect();
        all.into_iter().for_each(|(n, why)| self.abort_acquire(n, why, cx));
    }

    pub(super) fn expire(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        let is_expired = |w: &Request| w.deadline().is_some_and(|at| at <= now);
        let expired: Vec<RequestId> =
            self.requests.iter().filter(|(_, w)| is_expired(w)).map(|(n, _)| *n).collect();
        for request_id in expired {
            self.counters.timed_out += 1;
            self.abort_acquire(request_id, LockFailure::TimedOut, cx);
        }
        self.queries.expire(cx);
    }

    pub(super) fn rearm(&self, cx: &mut Cx<'_>) {
        match self
            .requests
            .values()
            .filter_map(Request::deadline)
            .chain(self.queries.deadline())
            .min()
        {
            Some(at) => cx.arm(DEADLINE, at),
            None => cx.disarm(DEADLINE),
        }
        let holds = self.requests.values().any(|w| matches!(w.state, State::Held { .. }));
        if locks_are_leased(cx) && holds {
            cx.arm(LEASE_EXPIRY, cx.group().lease_expiry);
        } else {
            cx.disarm(LEASE_EXPIRY);
        }
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        for entry in core::mem::take(&mut self.requests).into_values() {
            match entry.state {
                State::Waiting { token, .. } | State::Granted { token, .. } => {
                    cx.complete::<Acquire>(token, Err(LockFailure::Closed));
                }
                State::Held { .. } => {
                    self.counters.lost += 1;
                    cx.notify_app(AppEvent::Notice(Notice::new(
                        SERVICE,
                        LockLost { hold: entry.op, why: LockLoss::Closed },
                    )));
                }
                State::Releasing { token: Some(token) } => {
                    cx.complete::<Release>(token, Err(LockFailure::Closed));
                }
                State::Releasing { token: None } => {}
            }
        }
        self.queries.end_all(&LockFailure::Closed, cx);
        self.view = None;
        self.server = None;
        self.claims = None;
        self.rearm(cx);
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let held = self.requests.values().filter(|w| matches!(w.state, State::Held { .. })).count();
        out("held", held as u64);
        out("wanted", (self.requests.len() - held) as u64);
        out("acquired", self.counters.acquired);
        out("timed_out", self.counters.timed_out);
        out("lost", self.counters.lost);
    }
}

/// The timeout of a non-waiting acquisition, and the default timeout of a status query.
const ROUND_TRIP_TIMEOUT: Duration = Duration::from_secs(10);

impl Request {
    /// Returns the claim that describes this request, or `None` if it is being released.
    fn claim(&self, request_id: RequestId) -> Option<Claim> {
        let state = match self.state {
            State::Waiting { no_wait: true, .. } => ClaimState::NoWait,
            State::Waiting { queue_position, .. } => ClaimState::Waiting { queue_position },
            State::Granted { queue_position, .. } => ClaimState::Waiting { queue_position },
            State::Held { fence } => ClaimState::Held { token: fence },
            State::Releasing { .. } => return None,
        };
        Some(Claim { request_id, name: self.name.clone(), state })
    }

    /// Reverts a grant that the application has not seen, because it is not valid in the next view.
    fn revert_grant(&mut self) {
        if let State::Granted { fence, .. } = self.state {
            let was = core::mem::replace(&mut self.state, State::Held { fence });
            if let State::Granted { token, queue_position, deadline, .. } = was {
                // A non-waiting request has no queue position, so it is resubmitted as a waiting
                // one with its fencing token as the position.
                let (queue_position, no_wait) = (queue_position.or(Some(fence)), false);
                self.state = State::Waiting { token, queue_position, no_wait, deadline };
            }
        }
    }

    /// Returns the deadline of a pending acquisition.
    fn deadline(&self) -> Option<Time> {
        match self.state {
            State::Waiting { deadline, .. } | State::Granted { deadline, .. } => deadline,
            State::Held { .. } | State::Releasing { .. } => None,
        }
    }
}

/// Returns whether held locks expire when this member's lease on the last primary view does, which
/// is the case if the stack has PRIMARY.
fn locks_are_leased(cx: &Cx<'_>) -> bool {
    #[cfg(feature = "mutants")]
    if cx.mutant(crate::stack::mutants::Mutant::LockOutlivesLease) {
        return false;
    }
    cx.group().primary.is_some()
}

/// Returns whether the partition of `local` keeps its locks in a merge. The largest partition wins.
/// Ties go to the partition of the merged view's coordinator, or else to the lowest view id.
fn keeps_locks_in_merge(view: &View, local: Uuid) -> bool {
    let size = |s: &View| s.members.iter().filter(|m| view.contains(**m)).count();
    let order = |s: &View| (size(s), s.contains(view.coordinator()), core::cmp::Reverse(s.id));
    let Some(winner) = view.subgroups.iter().max_by_key(|s| order(s)) else { return true };
    let own = |s: &&View| s.contains(local);
    let mut own_subgroups = view.subgroups.iter().filter(own);
    own_subgroups.clone().count() > 0 && own_subgroups.all(|s| s.id == winner.id)
}
