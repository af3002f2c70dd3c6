//! The client side of COUNTER, which tracks pending requests by id, each with a deadline.

use super::table::{Table, not_found};
use super::{CounterAction, CounterCall, CounterFailure, DEADLINE, MAX_NAME, Outbox};
use crate::wire::{CounterOperation, CounterOwner, CounterPayload, NamedCounter};
use crate::{Cx, OpId, SendToken, Time, Uuid};
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

/// Maximum number of pending requests.
pub(super) const MAX_PENDING: usize = 1_024;

/// The client state of one member.
#[derive(Debug, Default)]
pub(super) struct Client {
    timeout: Duration,
    last_request_id: i64,
    pending: BTreeMap<i64, Pending>,
    /// `None` while the channel is not connected.
    coordinator: Option<Uuid>,
    /// A member whose resend request has overtaken the view that makes it the coordinator.
    next_coordinator: Option<Uuid>,
    requests: u64,
    resent: u64,
    timed_out: u64,
    late: u64,
}

/// An operation in progress.
#[derive(Debug)]
struct Pending {
    token: SendToken,
    call: CounterCall,
    phase: RequestPhase,
    deadline: Time,
    /// The coordinator to which the request was last sent.
    asked: Uuid,
}

/// The phase of an operation. Each phase has its own request id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestPhase {
    /// Performing the action.
    Execute,
    /// Creating the counter, which the action did not find.
    Create,
}

impl Pending {
    /// Returns the request to send in the current phase.
    fn operation(&self) -> CounterOperation {
        if self.phase == RequestPhase::Create {
            return CounterOperation::GetOrCreate(self.call.initial);
        }
        match self.call.action {
            CounterAction::Get => CounterOperation::AddAndGet(0),
            CounterAction::Set(value) => CounterOperation::Set(value),
            CounterAction::AddAndGet(delta) => CounterOperation::AddAndGet(delta),
            CounterAction::CompareAndSwap { expected, update } => {
                CounterOperation::CompareAndSet { expected, update }
            }
            CounterAction::Delete => CounterOperation::Delete,
        }
    }

    fn send(&self, request: i64, outbox: &mut Outbox, cx: &Cx<'_>) {
        let mut send = |ask| {
            let owner = CounterOwner { member: Some(cx.local().into()), request };
            let name = self.call.name.clone();
            outbox.push_back((self.asked, CounterPayload::Ask { owner, name, ask }));
        };
        send(self.operation());
        if self.call.action == CounterAction::Delete {
            // A deletion has no response. The response to a subsequent read confirms it.
            send(CounterOperation::AddAndGet(0));
        }
    }

    /// Returns the coordinator's counter, given the value and version in its response.
    fn counter_after(&self, returned: i64, version: i64) -> NamedCounter {
        let value = match self.operation() {
            CounterOperation::CompareAndSet { expected, update } if expected == returned => update,
            _ => returned,
        };
        NamedCounter { name: self.call.name.clone(), value, version }
    }

    fn complete(self, result: Result<i64, CounterFailure>, cx: &mut Cx<'_>) {
        cx.complete::<CounterCall>(self.token, result);
    }
}

impl Client {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, ..Self::default() }
    }

    pub(super) fn call(
        &mut self,
        op: OpId,
        timeout: Option<Duration>,
        call: &CounterCall,
        outbox: &mut Outbox,
        cx: &mut Cx<'_>,
    ) {
        let token = cx.app_token(op);
        let asked = match self.admit(call) {
            Ok(coordinator) => coordinator,
            Err(why) => return cx.complete::<CounterCall>(token, Err(why)),
        };
        self.requests += 1;
        let deadline = cx.now + timeout.unwrap_or(self.timeout);
        let phase = RequestPhase::Execute;
        self.submit(Pending { token, call: call.clone(), phase, deadline, asked }, outbox, cx);
    }

    /// Returns the coordinator to which `call` is sent, or the reason for refusing it.
    fn admit(&self, call: &CounterCall) -> Result<Uuid, CounterFailure> {
        if call.name.len() > MAX_NAME {
            return Err(CounterFailure::NameTooLong { limit: MAX_NAME as u64 });
        }
        if self.pending.len() >= MAX_PENDING {
            return Err(CounterFailure::TooMany { limit: MAX_PENDING as u64 });
        }
        self.coordinator.ok_or(CounterFailure::Closed)
    }

    /// Sends the request of the current phase under a new id.
    fn submit(&mut self, pending: Pending, outbox: &mut Outbox, cx: &Cx<'_>) {
        self.last_request_id += 1;
        pending.send(self.last_request_id, outbox, cx);
        self.pending.insert(self.last_request_id, pending);
    }

    pub(super) fn install(&mut self, coordinator: Uuid, outbox: &mut Outbox, cx: &Cx<'_>) {
        self.coordinator = Some(coordinator);
        if self.next_coordinator == Some(coordinator) {
            self.next_coordinator = None;
            self.resend(coordinator, outbox, cx);
        }
    }

    /// Resends the pending requests to `to`, which has started to serve.
    pub(super) fn resend(&mut self, to: Uuid, outbox: &mut Outbox, cx: &Cx<'_>) {
        if self.coordinator != Some(to) {
            self.next_coordinator = Some(to);
            return;
        }
        for (id, pending) in &mut self.pending {
            pending.asked = to;
            pending.send(*id, outbox, cx);
            self.resent += 1;
        }
    }

    /// Handles a response: a value and its version, or an error message. The value is copied to
    /// `table`, from which the next coordinator can recover it.
    pub(super) fn on_response(
        &mut self,
        from: Uuid,
        owner: &CounterOwner,
        result: Result<(i64, i64), String>,
        table: &mut Table,
        outbox: &mut Outbox,
        cx: &mut Cx<'_>,
    ) {
        let Some(pending) = self.take_answered(from, owner, cx.local()) else {
            self.late += 1;
            return;
        };
        let phase = match result {
            Ok((value, version)) => {
                table.update(pending.counter_after(value, version));
                if pending.phase == RequestPhase::Execute {
                    return pending.complete(Ok(value), cx);
                }
                RequestPhase::Execute
            }
            Err(why) if why == not_found(&pending.call.name) => {
                if pending.call.action == CounterAction::Delete {
                    table.remove(&pending.call.name);
                    return pending.complete(Ok(0), cx);
                }
                RequestPhase::Create
            }
            Err(why) => return pending.complete(Err(CounterFailure::Refused { why }), cx),
        };
        self.submit(Pending { phase, ..pending }, outbox, cx);
    }

    /// Removes the request that a response of `from` belongs to.
    fn take_answered(&mut self, from: Uuid, owner: &CounterOwner, local: Uuid) -> Option<Pending> {
        if owner.member.as_ref()?.uuid()? != local
            || self.pending.get(&owner.request)?.asked != from
        {
            return None;
        }
        self.pending.remove(&owner.request)
    }

    /// Cancels an operation. Returns whether it was pending here.
    pub(super) fn withdraw(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        let found = self.pending.iter().find(|(_, p)| p.token.op() == Some(op)).map(|(id, _)| *id);
        let Some(pending) = found.and_then(|id| self.pending.remove(&id)) else { return false };
        pending.complete(Err(CounterFailure::Withdrawn), cx);
        true
    }

    pub(super) fn expire(&mut self, cx: &mut Cx<'_>) {
        for (id, pending) in core::mem::take(&mut self.pending) {
            if pending.deadline <= cx.now {
                self.timed_out += 1;
                let failure = CounterFailure::TimedOut { asked: pending.asked };
                pending.complete(Err(failure), cx);
            } else {
                self.pending.insert(id, pending);
            }
        }
    }

    pub(super) fn rearm(&self, cx: &mut Cx<'_>) {
        cx.set_timer(DEADLINE, self.pending.values().map(|p| p.deadline).min());
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        self.coordinator = None;
        self.next_coordinator = None;
        for pending in core::mem::take(&mut self.pending).into_values() {
            pending.complete(Err(CounterFailure::Closed), cx);
        }
        cx.disarm(DEADLINE);
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("requests", self.requests);
        out("requests_pending", self.pending.len() as u64);
        out("requests_repeated", self.resent);
        out("requests_timed_out", self.timed_out);
        out("answers_late", self.late);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.pending.is_empty(), super::DEADLINE, "counter requests");
        if check.is_at_rest() {
            check.empty(self.pending.len(), "counter requests");
            check.require(
                self.coordinator == check.group().coordinator(),
                "requests go to the coordinator",
            );
        }
    }
}
