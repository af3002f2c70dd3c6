//! The client side of COUNTER, which tracks pending requests by id, each with a deadline.
//!
//! An *operation* is an application request that awaits its result. A `SendToken` is the handle
//! through which a layer reports that result. A `CounterOwner` identifies a request by member and
//! request id, and `CounterPayload::Ask` is the request message.
//!
//! `capabilities::replicates_counters` tells whether a member runs the rgroups extension of
//! COUNTER, and so executes a repeated request only once. It retains `MAX_OUTCOMES` results per
//! client for that, which limits the range of pending ids. The *primary* view is the only view of a
//! partitioned group that may act, as decided by the optional PRIMARY protocol.

use super::payload::message;
use super::table::MAX_OUTCOMES;
use super::{CounterAction, CounterCall, CounterFailure, DEADLINE, MAX_NAME};
use crate::types::capabilities;
use crate::wire::{CounterOperation, CounterOwner, CounterPayload, Encode};
use crate::{Cx, OpId, PrimaryStatus, SendToken, Time, Uuid, View};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// A request to the local server.
pub(super) type LocalRequest = (CounterOwner, String, CounterOperation);

/// The client state of one member.
#[derive(Debug)]
pub(super) struct Client {
    timeout: Duration,
    /// The last assigned request id.
    last_request_id: i64,
    pending: BTreeMap<i64, Pending>,
    /// Requests for the coordinator, if that is this member.
    to_self: Vec<LocalRequest>,
    view: Option<Arc<View>>,
    /// While set, no request is sent. A new JGroups coordinator drops requests until it announces
    /// that it is ready, so the client waits for the announcement or this deadline.
    not_before: Option<Time>,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    requests: u64,
    resent: u64,
    timed_out: u64,
    /// Operations that ended with [`CounterFailure::Unknown`].
    unknown: u64,
    late: u64,
}

/// An operation in progress.
#[derive(Debug)]
struct Pending {
    token: SendToken,
    op: OpId,
    name: String,
    initial: i64,
    action: CounterAction,
    phase: RequestPhase,
    /// The deadline.
    deadline: Time,
    /// The coordinator to which the request was last sent, and when.
    last_sent: Option<(Uuid, Time)>,
    /// Whether a request for the action may be in flight.
    in_flight: bool,
}

/// The phase of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestPhase {
    /// Performing the action.
    Execute,
    /// Creating the missing counter first, with this separate request id. The action keeps its
    /// original id: if another member creates the counter, a delayed duplicate of the action may be
    /// executed, and the coordinator must then recognize the retry as the same request.
    Create(i64),
}

impl Pending {
    /// Returns the request to send in the current phase.
    fn operation(&self) -> CounterOperation {
        match (self.phase, self.action) {
            (RequestPhase::Create(_), _) => CounterOperation::GetOrCreate(self.initial),
            (RequestPhase::Execute, CounterAction::Get) => CounterOperation::AddAndGet(0),
            (RequestPhase::Execute, CounterAction::Set(v)) => CounterOperation::Set(v),
            (RequestPhase::Execute, CounterAction::AddAndGet(d)) => CounterOperation::AddAndGet(d),
            (RequestPhase::Execute, CounterAction::CompareAndSwap { expected, update }) => {
                CounterOperation::CompareAndSet { expected, update }
            }
            (RequestPhase::Execute, CounterAction::Delete) => CounterOperation::Delete,
        }
    }

    /// Returns whether executing the request twice is the same as executing it once.
    fn is_idempotent(&self) -> bool {
        match (self.phase, self.action) {
            (_, CounterAction::Get | CounterAction::AddAndGet(0)) => true,
            (RequestPhase::Create(_), _) => !self.in_flight,
            (
                RequestPhase::Execute,
                CounterAction::Set(_)
                | CounterAction::AddAndGet(_)
                | CounterAction::CompareAndSwap { .. }
                | CounterAction::Delete,
            ) => false,
        }
    }

    /// Returns whether the request can be sent to `coordinator` without the risk of a double
    /// execution.
    fn may_send(&self, coordinator: Uuid) -> bool {
        let deduplicates = |m| capabilities::replicates_counters(m);
        match self.last_sent {
            None => true,
            Some((before, _)) => {
                self.is_idempotent() || (deduplicates(before) && deduplicates(coordinator))
            }
        }
    }
}

/// The time without a response after which a request is resent to a coordinator that deduplicates.
const RESEND_AFTER: Duration = Duration::from_secs(2);
/// An upper bound on the time that a new JGroups coordinator takes to collect the members' counters
/// (reconciliation), during which it drops requests.
const RECONCILIATION: Duration = Duration::from_secs(11);

impl Client {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            last_request_id: 0,
            pending: BTreeMap::new(),
            to_self: Vec::new(),
            view: None,
            not_before: None,
            counters: Counters::default(),
        }
    }

    pub(super) fn take_loopback(&mut self) -> Vec<LocalRequest> {
        core::mem::take(&mut self.to_self)
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn call(
        &mut self,
        op: OpId,
        timeout: Option<Duration>,
        call: &CounterCall,
        cx: &mut Cx<'_>,
    ) {
        let token = cx.app_token(op);
        let oldest = self.pending.first_key_value().map_or(self.last_request_id + 1, |(id, _)| *id);
        let primary = cx.group().primary.map(|c| c.at(cx.now));
        let refused = if self.view.is_none() {
            Some(CounterFailure::Closed)
        } else if call.name.len() > MAX_NAME {
            Some(CounterFailure::NameTooLong { limit: MAX_NAME as u64 })
        } else if primary == Some(PrimaryStatus::No) {
            Some(CounterFailure::NotPrimary)
        } else if self.last_request_id + 1 - oldest >= MAX_OUTCOMES as i64 {
            Some(CounterFailure::TooMany { limit: MAX_OUTCOMES as u64 })
        } else {
            None
        };
        if let Some(why) = refused {
            return cx.complete::<CounterCall>(token, Err(why));
        }
        self.counters.requests += 1;
        let pending = Pending {
            token,
            op,
            name: call.name.clone(),
            initial: call.initial,
            action: call.action,
            phase: RequestPhase::Execute,
            deadline: cx.now + timeout.unwrap_or(self.timeout),
            last_sent: None,
            in_flight: false,
        };
        self.last_request_id += 1;
        self.pending.insert(self.last_request_id, pending);
        self.send_request(self.last_request_id, cx);
    }

    /// Sends a request to the coordinator, if that is currently possible and safe.
    fn send_request(&mut self, id: i64, cx: &mut Cx<'_>) {
        let Some(coordinator) = self.view.as_ref().map(|v| v.coordinator()) else { return };
        if self.not_before.is_some() {
            return;
        }
        let local = cx.local();
        let Some(p) = self.pending.get_mut(&id) else { return };
        if !p.may_send(coordinator) {
            return;
        }
        if p.last_sent.is_some() {
            self.counters.resent += 1;
        }
        p.last_sent = Some((coordinator, cx.now));
        p.in_flight |= p.phase == RequestPhase::Execute;
        let (name, ask) = (p.name.clone(), p.operation());
        let request = match p.phase {
            RequestPhase::Execute => id,
            RequestPhase::Create(number) => number,
        };
        let owner = CounterOwner { member: Some(local.into()), request };
        if coordinator == local {
            self.to_self.push((owner, name, ask));
            return;
        }
        let payload = CounterPayload::Ask { owner: owner.clone(), name: name.clone(), ask };
        cx.send_down(message(coordinator, payload.to_bytes()));
        if ask == CounterOperation::Delete && !capabilities::replicates_counters(coordinator) {
            // JGroups does not respond to a delete. The response to a subsequent read confirms it.
            let ask = CounterOperation::AddAndGet(0);
            let payload = CounterPayload::Ask { owner, name, ask };
            cx.send_down(message(coordinator, payload.to_bytes()));
        }
    }

    fn send_all(&mut self, cx: &mut Cx<'_>) {
        let ids: Vec<i64> = self.pending.keys().copied().collect();
        for id in ids {
            self.send_request(id, cx);
        }
    }

    pub(super) fn install(&mut self, view: &Arc<View>, cx: &mut Cx<'_>) {
        let before = self.view.replace(Arc::clone(view)).map(|v| v.coordinator());
        let coordinator = view.coordinator();
        if before == Some(coordinator) {
            return;
        }
        self.not_before = None;
        let lost = |p: &Pending| match p.last_sent {
            Some((asked, _)) if !p.may_send(coordinator) => Some(CounterFailure::Unknown { asked }),
            Some(_) | None => None,
        };
        self.fail_matching(lost, cx);
        if capabilities::replicates_counters(coordinator) {
            // A member that takes over as coordinator sends `ResendPending` when it is ready, so
            // the requests wait for that. In this member's first view no such message may come, so
            // they are sent immediately.
            if before.is_none() {
                self.send_all(cx);
            }
            return;
        }
        // A new JGroups coordinator drops requests while it reconciles the counters, so hold them
        // back. That is unnecessary if it already coordinated its partition before a merge, because
        // it then does not reconcile.
        let was_coordinator = view.subgroups.iter().any(|s| s.coordinator() == coordinator);
        if before.is_some() && !was_coordinator {
            self.not_before = Some(cx.now + RECONCILIATION);
        }
        self.send_all(cx);
    }

    /// Resends the pending requests, because the coordinator is now ready and has dropped earlier
    /// ones.
    pub(super) fn resend(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        if self.view.as_ref().map(|v| v.coordinator()) == Some(from) {
            self.not_before = None;
            self.send_all(cx);
        }
    }

    /// Resends the requests whose response is overdue.
    pub(super) fn retry(&mut self, cx: &mut Cx<'_>) {
        if self.not_before.is_some_and(|at| at <= cx.now) {
            self.not_before = None;
            return self.send_all(cx);
        }
        let Some(coordinator) = self.view.as_ref().map(|v| v.coordinator()) else { return };
        if !capabilities::replicates_counters(coordinator) {
            return;
        }
        let due = |p: &Pending| p.last_sent.is_none_or(|(_, at)| at + RESEND_AFTER <= cx.now);
        let ids: Vec<i64> = self.pending.iter().filter(|(_, p)| due(p)).map(|(i, _)| *i).collect();
        for id in ids {
            self.send_request(id, cx);
        }
    }

    /// Handles a response from the coordinator.
    pub(super) fn on_response(&mut self, response: CounterPayload, cx: &mut Cx<'_>) {
        let (owner, result) = match response {
            CounterPayload::Value { owner, value, .. } => (owner, Ok(value)),
            CounterPayload::Failed { owner, error } => (owner, Err(error.unwrap_or_default())),
            CounterPayload::FunctionResult { owner } => {
                (owner, Err("received an unexpected function result".into()))
            }
            CounterPayload::Ask { .. }
            | CounterPayload::Update(_)
            | CounterPayload::Reconcile(_)
            | CounterPayload::ResendPending
            | CounterPayload::ReconcileResponse(_) => return,
        };
        let is_own = owner.member.and_then(|m| m.uuid()) == Some(cx.local());
        let found = self.operation_of(owner.request).filter(|_| is_own);
        let Some((id, p)) = found.and_then(|id| Some((id, self.pending.get(&id)?))) else {
            self.counters.late += 1;
            return;
        };
        let is_creation = p.phase == RequestPhase::Create(owner.request);
        let missing = matches!(&result, Err(why) if *why == not_found(&p.name));
        match (result, p.action) {
            (Ok(_), _) if is_creation => self.enter_phase(id, RequestPhase::Execute, cx),
            (Err(_), CounterAction::Delete) if missing => self.complete_by_id(id, Ok(0), cx),
            (Err(_), _) if missing => match p.phase {
                RequestPhase::Execute => {
                    self.last_request_id += 1;
                    self.enter_phase(id, RequestPhase::Create(self.last_request_id), cx);
                }
                // A duplicate of an earlier request also found no counter. The creation is already
                // in progress, so ignore the response.
                RequestPhase::Create(_) => {}
            },
            (result, _) => {
                let result = result.map_err(|why| CounterFailure::Refused { why });
                self.complete_by_id(id, result, cx);
            }
        }
    }

    /// Returns the id of the pending operation that sent request `request`.
    fn operation_of(&self, request: i64) -> Option<i64> {
        if self.pending.contains_key(&request) {
            return Some(request);
        }
        let is_creation_of = |(_, p): &(&i64, &Pending)| p.phase == RequestPhase::Create(request);
        self.pending.iter().find(is_creation_of).map(|(id, _)| *id)
    }

    fn enter_phase(&mut self, id: i64, phase: RequestPhase, cx: &mut Cx<'_>) {
        if let Some(p) = self.pending.get_mut(&id) {
            p.phase = phase;
            // A coordinator that does not deduplicate was sent the request only once and has
            // responded, so nothing is in flight any more. A deduplicating coordinator may have
            // been sent duplicates that are still in flight, so its record is kept.
            if p.last_sent.is_some_and(|(m, _)| !capabilities::replicates_counters(m)) {
                p.last_sent = None;
                p.in_flight = false;
            }
        }
        self.send_request(id, cx);
    }

    fn complete_by_id(&mut self, id: i64, result: Result<i64, CounterFailure>, cx: &mut Cx<'_>) {
        if let Some(p) = self.pending.remove(&id) {
            self.end(p, result, cx);
        }
    }

    /// Fails all pending operations because the view is not primary.
    pub(super) fn fail_not_primary(&mut self, cx: &mut Cx<'_>) {
        let why = |p: &Pending| match p.last_sent {
            Some((asked, _)) if !p.is_idempotent() => Some(CounterFailure::Unknown { asked }),
            Some(_) | None => Some(CounterFailure::NotPrimary),
        };
        self.fail_matching(why, cx);
    }

    pub(super) fn withdraw(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        let found = self.pending.iter().find(|(_, p)| p.op == op).map(|(id, _)| *id);
        let Some(p) = found.and_then(|id| self.pending.remove(&id)) else { return false };
        self.end(p, Err(CounterFailure::Withdrawn), cx);
        true
    }

    pub(super) fn expire(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        let why = |p: &Pending| {
            let asked = p.last_sent.map(|(m, _)| m);
            (p.deadline <= now).then_some(CounterFailure::TimedOut { asked })
        };
        self.fail_matching(why, cx);
    }

    pub(super) fn rearm(&self, cx: &mut Cx<'_>) {
        match self.pending.values().map(|p| p.deadline).min() {
            Some(at) => cx.arm(DEADLINE, at),
            None => cx.disarm(DEADLINE),
        }
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        self.view = None;
        self.not_before = None;
        self.fail_matching(|_| Some(CounterFailure::Closed), cx);
        self.rearm(cx);
    }

    fn fail_matching(&mut self, why: impl Fn(&Pending) -> Option<CounterFailure>, cx: &mut Cx<'_>) {
        let ids: Vec<i64> = self.pending.keys().copied().collect();
        for id in ids {
            let Some(failure) = self.pending.get(&id).and_then(&why) else { continue };
            if let Some(p) = self.pending.remove(&id) {
                self.end(p, Err(failure), cx);
            }
        }
    }

    fn end(&mut self, p: Pending, result: Result<i64, CounterFailure>, cx: &mut Cx<'_>) {
        match &result {
            Err(CounterFailure::TimedOut { .. }) => self.counters.timed_out += 1,
            Err(CounterFailure::Unknown { .. }) => self.counters.unknown += 1,
            Ok(_) | Err(_) => {}
        }
        cx.complete::<CounterCall>(p.token, result);
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("requests", c.requests);
        out("requests_pending", self.pending.len() as u64);
        out("requests_repeated", c.resent);
        out("requests_timed_out", c.timed_out);
        out("requests_unknown", c.unknown);
        out("answers_late", c.late);
    }
}

/// Returns JGroups' error message for a missing counter.
pub(super) fn not_found(name: &str) -> String {
    alloc::format!("counter \"{name}\" not found")
}
