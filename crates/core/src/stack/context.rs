//! The context through which a running protocol reaches the rest of the stack.
//!
//! Output is queued, and processed after the protocol returns: first its emissions in order, then
//! the message that it passed on, then older work.

use crate::stack::net::NetOp;
use crate::stack::{Inner, Loopback, Work};
use crate::types::foreign_traffic::ForeignTrafficLog;
use crate::types::token::Owner;
use crate::{
    AnyValue, AppEvent, Batch, Consumed, Dir, Disposition, DropReason, Event, Group, GroupChange,
    Message, MessageRun, OpResult, Operation, Protocol, Query, Receipt, Reply, Rng, SendRefusal,
    SendToken, ServiceRequest, Time, TimerKey, Trace, Uuid, wire,
};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// What a protocol can reach while it runs.
pub struct Cx<'a> {
    /// The time of this input.
    pub now: Time,
    pub(crate) me: usize,
    pub(crate) below: &'a [Box<dyn Protocol>],
    pub(crate) above: &'a [Box<dyn Protocol>],
    pub(crate) inner: &'a mut Inner,
}

impl core::fmt::Debug for Cx<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Cx").field("now", &self.now).field("layer", &self.me).finish()
    }
}

impl Cx<'_> {
    /// The time on a clock that stands still while this process does not run (see
    /// [`crate::stack::Stack::stalled`]). Deadlines that judge other members are measured on it: what
    /// they sent meanwhile was not heard.
    #[must_use]
    pub fn awake(&self) -> Time {
        self.inner.awake.time()
    }

    /// The facts of the group, as they were when this layer was entered.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.inner.group
    }

    /// This member.
    #[must_use]
    pub fn local(&self) -> Uuid {
        self.inner.group.local
    }

    /// Whether `m` is in the installed view.
    #[must_use]
    pub fn is_member(&self, m: Uuid) -> bool {
        self.inner.group.is_member(m)
    }

    /// Stages a write to the group; visible to the next layer that runs.
    pub fn change(&mut self, c: GroupChange) {
        self.inner.changes.push(c);
    }

    /// Stages what was learned of a member.
    pub fn learn(&mut self, member: Uuid, name: Option<Arc<str>>, physical: Option<SocketAddr>) {
        self.change(GroupChange::Learn { member, name, physical });
    }

    /// Sends a message down from below this layer.
    pub fn send_down(&mut self, msg: impl Into<Message>) {
        let mut place = self.inner.spare.take().unwrap_or_default();
        *place = msg.into();
        self.inner.out.push(Work::Down(self.me, place));
    }

    /// Sends a batch up from above this layer.
    pub fn deliver_up(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.inner.out.push(Work::Up(self.me + 1, batch));
        }
    }

    /// Enters this layer again with a batch, after what it emitted before this call: for the rest of
    /// a batch whose first part changed the group (a batch split at a view).
    pub fn up_again(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.inner.out.push(Work::Up(self.me, batch));
        }
    }

    /// Queues a copy of our own message as a new input of this turn, entering above this layer like
    /// one from the network: copies must not overtake (DECISIONS 18). Those of multicasts that were
    /// sent one after the other come back in one batch.
    pub fn loopback(&mut self, m: impl Into<Message>) {
        let (layer, m) = (self.me + 1, m.into());
        match self.inner.loopback.back_mut() {
            Some((l, Loopback::Batch(batch))) if *l == layer && batch.continues(&m) => {
                batch.push(m)
            }
            Some(_) | None => {
                let batch = Batch::of(self.inner.group.local, m);
                self.inner.loopback.push_back((layer, Loopback::Batch(batch)));
            }
        }
    }

    /// As [`Cx::loopback`], of a row.
    pub(crate) fn loopback_run(&mut self, row: MessageRun) {
        self.inner.loopback.push_back((self.me + 1, Loopback::Run(row)));
    }

    /// Sends a row down from below this layer.
    pub(crate) fn run_down(&mut self, row: MessageRun) {
        self.inner.out.push(Work::RunDown(self.me, row));
    }

    /// Sends a row up from above this layer.
    pub(crate) fn run_up(&mut self, row: MessageRun) {
        self.inner.out.push(Work::RunUp(self.me + 1, row));
    }

    /// Sends an event on its way from this layer.
    pub fn raise(&mut self, dir: Dir, ev: impl Into<Event>) {
        self.inner.out.push(Work::Event(self.me + usize::from(dir == Dir::Up), dir, ev.into()));
    }

    /// Returns the reply of the nearest layer below that has one.
    #[inline]
    pub fn ask_below<T>(&self, query: impl FnOnce(&Reply<T>) -> Query<'_>) -> Option<T> {
        Reply::collect(query, |q| {
            self.below.iter().rev().find_map(|p| p.answer(q, &self.inner.group))
        })
    }

    /// Returns the replies of all layers below, nearest first.
    pub fn ask_all_below<T>(&self, query: impl Fn(&Reply<T>) -> Query<'_>) -> Vec<T> {
        let layers = self.below.iter().rev();
        layers.filter_map(|p| Reply::collect(&query, |q| p.answer(q, &self.inner.group))).collect()
    }

    /// Returns the reply of the nearest layer above that has one.
    #[inline]
    pub fn ask_above<T>(&self, query: impl FnOnce(&Reply<T>) -> Query<'_>) -> Option<T> {
        Reply::collect(query, |q| self.above.iter().find_map(|p| p.answer(q, &self.inner.group)))
    }

    /// Arms a timer of this layer; re-arming replaces.
    pub fn arm(&mut self, key: TimerKey, at: Time) {
        self.inner.timers.arm(self.me, key, at);
    }

    /// Disarms a timer of this layer.
    pub fn disarm(&mut self, key: TimerKey) {
        self.inner.timers.disarm(self.me, key);
    }

    /// When a timer of this layer is due, if it is armed.
    #[must_use]
    pub fn armed(&self, key: TimerKey) -> Option<Time> {
        self.inner.timers.armed(self.me, key)
    }

    /// The stack's randomness.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.inner.rng
    }

    /// Resolves a token: its owner is told.
    pub fn resolve(&mut self, token: SendToken, how: Result<(), SendRefusal>) {
        self.inner.tokens_resolved += 1;
        match token.owner {
            Owner::App => {
                let result = match &how {
                    Ok(()) => OpResult::Sent,
                    Err(r) => OpResult::Refused(r.clone()),
                };
                self.answer_call(token.key, result, how);
            }
            Owner::Layer(layer) => {
                self.inner.out.push(Work::Sent(usize::from(layer), token.key, how));
            }
        }
    }

    /// Resolves a token of the application with the outcome of a synchronous send.
    pub fn resolve_sync(&mut self, token: SendToken, outcome: crate::stack::app::SyncOutcome) {
        self.inner.tokens_resolved += 1;
        assert!(token.owner == Owner::App, "only the application waits for acknowledgements");
        self.answer_call(token.key, OpResult::Synced(outcome), Ok(()));
    }

    /// Completes an operation whose request was an `R`.
    pub fn complete<R: ServiceRequest>(&mut self, token: SendToken, output: R::Output) {
        self.inner.tokens_resolved += 1;
        self.answer_call(token.key, OpResult::Service(AnyValue::new(output)), Ok(()));
    }

    /// Refuses an operation whose body the service does not understand.
    pub fn reject(&mut self, op: Option<crate::OpId>, service: crate::ServiceId) {
        if let Some(token) = op.map(|op| self.app_token(op)) {
            self.resolve(token, Err(SendRefusal::NoService(service)));
        }
    }

    /// Passes an operation to the layer that provides its service. Returns the direction in which
    /// that layer lies, or `None` if the stack has none.
    pub(crate) fn route(&mut self, operation: Operation) -> Option<Dir> {
        let (_, layer) = *self.inner.services.iter().find(|(id, _)| *id == operation.service)?;
        self.inner.out.push(Work::Operation(layer, operation));
        Some(if layer > self.me { Dir::Up } else { Dir::Down })
    }

    /// A call of the application for a state ended.
    pub(crate) fn answer_fetch(
        &mut self,
        op: crate::OpId,
        result: Result<Option<crate::stack::app::FetchedState>, crate::stack::app::StateFailure>,
    ) {
        self.inner.app.push_back(AppEvent::StateFetched { op, result });
        self.inner.out.push(Work::Sent(self.inner.admission, op.0, Ok(())));
    }

    /// The application learns the result; the entry layer, which keeps the list of calls, that the
    /// call is over.
    fn answer_call(&mut self, op: u64, result: OpResult, how: Result<(), SendRefusal>) {
        self.inner.app.push_back(AppEvent::Resolved { op: crate::OpId(op), result });
        self.inner.out.push(Work::Sent(self.inner.admission, op, how));
    }

    /// A token of this layer: resolving it calls `on_sent` with `key`.
    pub fn own_token(&mut self, key: u64) -> SendToken {
        self.own_token_for(key, None)
    }

    /// As [`Cx::own_token`], riding in place of a token of the call `op`.
    pub fn own_token_for(&mut self, key: u64, op: Option<crate::OpId>) -> SendToken {
        self.inner.tokens_made += 1;
        SendToken { owner: Owner::Layer(self.me as u8), key, op }
    }

    /// Whether the fault `m` is switched on.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn mutant(&self, m: crate::stack::mutants::Mutant) -> bool {
        self.inner.mutant == Some(m)
    }

    /// Creates the token with which an operation of the application is completed.
    pub fn app_token(&mut self, op: crate::OpId) -> SendToken {
        self.inner.tokens_made += 1;
        SendToken { owner: Owner::App, key: op.0, op: Some(op) }
    }

    /// Messages were consumed: the layers below this one are told.
    pub fn mark_consumed(&mut self, what: Consumed) {
        self.inner.out.push(Work::Consumed(self.me, what));
    }

    /// Drops a message on purpose: its token is resolved with `why`, what its receipt owes is
    /// settled as consumed.
    pub fn discard(&mut self, msg: &mut Message, why: SendRefusal) {
        if let Some(t) = msg.token.take() {
            self.resolve(t, Err(why));
        }
        if let Some(from) = msg.src.as_ref().and_then(crate::wire::Address::uuid) {
            self.mark_dropped(from, msg.receipt);
        }
        *msg = Message::default();
    }

    /// Returns the credit of a received message that the application will not see.
    pub(crate) fn mark_dropped(&mut self, from: Uuid, receipt: Receipt) {
        if receipt != Receipt::default() {
            let consumed = Consumed::one(from, receipt);
            self.mark_consumed(Consumed { disposition: Disposition::Failed, ..consumed });
        }
    }

    /// Hands an operation to the network.
    pub fn net(&mut self, op: NetOp) {
        self.inner.net.push_back(op);
    }

    /// Tells the application something that has no place in the order of messages and views.
    pub fn notify_app(&mut self, ev: AppEvent) {
        self.inner.app.push_back(ev);
    }

    /// States a fact, built only if somebody wants facts.
    pub fn trace(&mut self, fact: impl FnOnce() -> Trace) {
        if self.inner.tracing {
            self.inner.traces.push_back((self.now, fact()));
        }
    }

    /// States several facts. The iterator is consumed only if tracing is enabled.
    pub fn trace_all(&mut self, facts: impl Iterator<Item = Trace>) {
        if self.inner.tracing {
            self.inner.traces.extend(facts.map(|fact| (self.now, fact)));
        }
    }

    /// Counts and traces that something of a peer was dropped. Never an error of ours.
    pub fn drop_from_peer(&mut self, why: DropReason, from: Option<Uuid>) {
        self.inner.dropped[why as usize] += 1;
        if let (DropReason::NotAMember, Some(who)) = (why, from) {
            self.inner.strangers.outsider(who, self.now);
        }
        self.trace(|| Trace::Dropped { why, from });
    }

    /// Counts and traces bytes of a peer that could not be decoded.
    pub fn drop_undecodable(&mut self, error: wire::DecodeError, from: Option<SocketAddr>) {
        let now = self.now;
        let why = match error.kind {
            wire::DecodeErrorKind::Version(v) => {
                self.strangers().version(wire::Version(v), now, from);
                DropReason::WrongVersion
            }
            _ => {
                self.strangers().garbage(error, now, from);
                DropReason::Undecodable
            }
        };
        self.drop_from_peer(why, None);
    }

    /// Notes what was heard of processes that are not of this group.
    pub(crate) fn strangers(&mut self) -> &mut ForeignTrafficLog {
        &mut self.inner.strangers
    }
}
