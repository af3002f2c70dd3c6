//! The context through which a running protocol reaches the rest of the stack.
//!
//! Output is queued, and processed after the protocol returns: first its *emissions* (the messages
//! and events that it created) in order, then the message that it passed on, then older work.

use crate::Rejection;
use crate::stack::net::NetOp;
use crate::stack::{Inner, Loopback, Work};
use crate::types::foreign_traffic::ForeignTrafficLog;
use crate::types::token::Owner;
use crate::{
    AnyValue, AppEvent, Batch, Consumed, Dir, Disposition, DropReason, Event, Group, GroupChange,
    Mark, Message, MessageRun, Mutant, OpResult, Operation, Protocol, Query, Receipt, Reply, Rng,
    SendRefusal, SendToken, ServiceRequest, Time, TimerKey, Trace, Uuid, wire,
};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// A protocol's access to the rest of the stack while it runs.
#[derive(derive_more::Debug)]
#[debug("Cx {{ now: {now:?}, layer: {me} }}")]
pub struct Cx<'a> {
    /// The time of the current input.
    pub now: Time,
    /// The index of the running layer; 0 is the transport.
    pub(crate) me: usize,
    pub(crate) below: &'a [Box<dyn Protocol>],
    pub(crate) above: &'a [Box<dyn Protocol>],
    pub(crate) inner: &'a mut Inner,
}

impl Cx<'_> {
    /// Returns the time on a clock that excludes stalls of this process (see
    /// [`crate::stack::Stack::stalled`]).
    ///
    /// Failure detection measures its deadlines on this clock, because the process receives nothing
    /// while it is paused.
    #[must_use]
    pub fn running_time(&self) -> Time {
        self.inner.stall_clock.time()
    }

    /// Returns the group state as it was when this layer was entered.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.inner.group
    }

    /// Returns this member's UUID.
    #[must_use]
    pub fn local(&self) -> Uuid {
        self.inner.group.local
    }

    /// Returns whether `m` is in the installed view.
    #[must_use]
    pub fn is_member(&self, m: Uuid) -> bool {
        self.inner.group.is_member(m)
    }

    /// Returns the peers that have accepted a connection of the transport on which nothing could be
    /// written yet, because its TLS handshake is in progress.
    pub(crate) fn handshakes(&self) -> &[SocketAddr] {
        &self.inner.handshakes
    }

    /// Returns how long the oldest datagram of this turn has waited in its socket, or zero if the driver
    /// does not know.
    pub(crate) fn input_delay(&self) -> crate::Duration {
        self.inner.input_delay
    }

    /// Returns the transport address of `member`, if it is known.
    pub fn address_of(&self, member: Uuid) -> Option<SocketAddr> {
        self.inner.group.addresses.physical(member)
    }

    /// Returns the bytes that the transport has queued for `member`. On TCP, it is 0 unless the member is
    /// [watched](Cx::watch_unsent).
    pub(crate) fn unsent_to(&self, member: Uuid) -> u64 {
        let queued = self.ask_below(|reply| Query::QueuedFor(member, reply));
        queued.or_else(|| self.inner.unwritten.get(&member).copied()).unwrap_or(0)
    }

    /// Has the node measure the queue of the connection to `member` from the next turn on. Until then, it is
    /// taken to have `estimate` bytes. `None` ends the measurements.
    pub(crate) fn watch_unsent(&mut self, member: Uuid, estimate: Option<u64>) {
        match estimate {
            Some(bytes) => self.inner.unwritten.insert(member, bytes),
            None => self.inner.unwritten.remove(&member),
        };
    }

    /// Stages a write to the group state. The next layer that runs sees it.
    pub fn change(&mut self, c: GroupChange) {
        self.inner.changes.push(c);
    }

    /// Stages an update of a member's logical name or physical address.
    #[cold]
    pub fn learn(&mut self, member: Uuid, name: Option<Arc<str>>, physical: Option<SocketAddr>) {
        self.change(GroupChange::Learn { member, name, physical });
    }

    /// Sends a message down, starting at the layer below this one.
    pub fn send_down(&mut self, msg: impl Into<Message>) {
        let slot = match self.inner.spare.take() {
            Some(mut slot) => {
                *slot = msg.into();
                slot
            }
            None => Box::new(msg.into()),
        };
        self.inner.out.push(Work::Down(self.me, slot));
    }

    /// Like [`Cx::send_down`], with [`Priority::Urgent`](crate::Priority::Urgent). A reliable layer
    /// below resets the priority if it assigns a seqno.
    pub fn send_urgent(&mut self, msg: impl Into<Message>) {
        self.send_down(Message { priority: crate::Priority::Urgent, ..msg.into() });
    }

    /// Returns whether the transport uses connections, on which messages wait behind earlier ones.
    #[must_use]
    pub(crate) fn has_connections(&self) -> bool {
        self.ask_below(|reply| Query::HasConnections(reply)) == Some(true)
    }

    /// Sends a batch up, starting at the layer above this one.
    pub fn deliver_up(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.inner.out.push(Work::Up(self.me + 1, batch));
        }
    }

    /// Passes a batch to this layer again, after its earlier emissions have been processed. Use it
    /// for the rest of a batch whose first part changed the group state, such as a batch split at a
    /// view.
    pub fn up_again(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.inner.out.push(Work::Up(self.me, batch));
        }
    }

    /// Loops a message of this member back, starting at the layer above this one.
    ///
    /// The message is queued as a new input of this turn, like one from the network, so that it
    /// cannot overtake other work. Consecutive regular multicasts are combined into one batch.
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

    /// Like [`Cx::loopback`], for a [message run](crate::MessageRun).
    pub(crate) fn loopback_run(&mut self, run: MessageRun) {
        self.inner.loopback.push_back((self.me + 1, Loopback::Run(run)));
    }

    /// Sends a run down, starting at the layer below this one.
    pub(crate) fn run_down(&mut self, run: MessageRun) {
        let run = self.inner.spare_lists.box_run(run);
        self.inner.out.push(Work::RunDown(self.me, run));
    }

    /// Sends a run up, starting at the layer above this one.
    pub(crate) fn run_up(&mut self, run: MessageRun) {
        let run = self.inner.spare_lists.box_run(run);
        self.inner.out.push(Work::RunUp(self.me + 1, run));
    }

    /// Emits an event, starting at the next layer in direction `dir`.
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

    /// Arms a timer of this layer, replacing any earlier deadline of `key`.
    pub fn arm(&mut self, key: TimerKey, at: Time) {
        self.mark_if(Mark::DueTimerArmedAgain, || at <= self.now && self.armed(key) == Some(at));
        self.inner.timers.arm(self.me, key, at);
    }

    /// Arms the timer `key` for `at`, unless it is already armed.
    pub fn arm_if_idle(&mut self, key: TimerKey, at: Time) {
        if self.armed(key).is_none() {
            self.arm(key, at);
        }
    }

    /// Arms the timer `key` for `at`, unless it already fires by then.
    pub fn arm_by(&mut self, key: TimerKey, at: Time) {
        if self.armed(key).is_none_or(|armed| at < armed) {
            self.arm(key, at);
        }
    }

    /// Arms the timer `key` if there is a `deadline`, and disarms it otherwise.
    pub fn set_timer(&mut self, key: TimerKey, deadline: Option<Time>) {
        match deadline {
            Some(at) => self.arm(key, at),
            None => self.disarm(key),
        }
    }

    /// Disarms a timer of this layer.
    pub fn disarm(&mut self, key: TimerKey) {
        self.inner.timers.disarm(self.me, key);
    }

    /// Returns the deadline of a timer of this layer, if it is armed.
    #[must_use]
    pub fn armed(&self, key: TimerKey) -> Option<Time> {
        self.inner.timers.armed(self.me, key)
    }

    /// Returns the stack's random number generator.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.inner.rng
    }

    /// Resolves a send token: notifies its owner that the message was admitted or refused.
    pub fn resolve(&mut self, token: SendToken, status: Result<(), SendRefusal>) {
        self.inner.tokens_resolved += 1;
        match token.owner {
            Owner::App => {
                let result = match &status {
                    Ok(()) => OpResult::Sent,
                    Err(r) => OpResult::Refused(r.clone()),
                };
                self.finish_operation(token.key, result, status);
            }
            Owner::Layer(layer) => {
                self.inner.out.push(Work::Sent(usize::from(layer), token.key, status));
            }
        }
    }

    /// Resolves the token of a send, if it has one.
    #[inline]
    pub fn resolve_if_awaited(&mut self, token: Option<SendToken>, how: Result<(), SendRefusal>) {
        if let Some(token) = token {
            self.resolve(token, how);
        }
    }

    /// Resolves a token of the application with the outcome of a synchronous send.
    pub fn resolve_sync(&mut self, token: SendToken, outcome: crate::stack::app::SyncOutcome) {
        self.inner.tokens_resolved += 1;
        assert!(token.owner == Owner::App, "only the application waits for acknowledgements");
        self.finish_operation(token.key, OpResult::Synced(outcome), Ok(()));
    }

    /// Completes an operation whose request was an `R`.
    pub fn complete<R: ServiceRequest>(&mut self, token: SendToken, output: R::Output) {
        self.inner.tokens_resolved += 1;
        self.finish_operation(token.key, OpResult::Service(AnyValue::new(output)), Ok(()));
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

    /// Completes a state transfer of the application.
    pub(crate) fn answer_fetch(
        &mut self,
        op: crate::OpId,
        result: Result<Option<crate::stack::app::FetchedState>, crate::stack::app::StateFailure>,
    ) {
        self.inner.app.push_back(AppEvent::StateFetched { op, result });
        self.inner.out.push(Work::Sent(self.inner.admission, op.0, Ok(())));
    }

    /// Reports the result to the application, and the completion to the admission layer, which
    /// tracks the pending operations.
    fn finish_operation(&mut self, op: u64, result: OpResult, status: Result<(), SendRefusal>) {
        self.inner.app.push_back(AppEvent::Resolved { op: crate::OpId(op), result });
        self.inner.out.push(Work::Sent(self.inner.admission, op, status));
    }

    /// Creates a token owned by this layer. Resolving it calls `on_sent` with `key`.
    pub fn own_token(&mut self, key: u64) -> SendToken {
        self.own_token_for(key, None)
    }

    /// Like [`Cx::own_token`], for a message that is sent on behalf of the application's operation
    /// `op`. The token records `op`, so that the message can be withdrawn if that operation is
    /// cancelled.
    pub fn own_token_for(&mut self, key: u64, op: Option<crate::OpId>) -> SendToken {
        self.inner.tokens_made += 1;
        SendToken { owner: Owner::Layer(self.me as u8), key, op }
    }

    /// Returns whether the mutant `m` is enabled.
    #[inline(always)]
    pub(crate) fn mutant(&self, m: Mutant) -> bool {
        cfg!(feature = "mutants") && self.inner.mutant == Some(m)
    }

    /// Creates the token with which an operation of the application is completed.
    pub fn app_token(&mut self, op: crate::OpId) -> SendToken {
        self.inner.tokens_made += 1;
        SendToken { owner: Owner::App, key: op.0, op: Some(op) }
    }

    /// Reports consumed messages to the layers below this one.
    pub fn mark_consumed(&mut self, consumption: Consumed) {
        self.inner.out.push(Work::Consumed(self.me, consumption));
    }

    /// Drops a message deliberately. Resolves its token with `why`, and returns its flow-control
    /// credit.
    #[cold]
    pub fn discard(&mut self, msg: &mut Message, why: SendRefusal) {
        self.resolve_if_awaited(msg.token.take(), Err(why));
        if let Some(from) = msg.src.as_ref().and_then(crate::wire::Address::uuid) {
            self.mark_dropped(from, msg.receipt);
        }
        *msg = Message::default();
    }

    /// Drops the incoming messages for which `keep` returns `false`, and returns their credit. A
    /// synchronous send that covers a dropped message reports this member as failed.
    ///
    /// A dropped message that will not be retransmitted stays in the batch as a
    /// [tombstone](Message::is_tombstone). `keep` is not called for tombstones.
    pub fn retain(
        &mut self,
        batch: &mut Batch,
        mut keep: impl FnMut(&mut Message, &mut Self) -> bool,
    ) {
        let src = batch.src;
        batch.retain(|message| {
            message.is_tombstone || keep(message, self) || self.drop_received(src, message)
        });
    }

    /// Drops a received message. Returns true if it has become a tombstone, which must be passed up.
    #[cold]
    pub(crate) fn drop_received(&mut self, from: Uuid, m: &mut Message) -> bool {
        // A message that is dropped below the reliable layers is retransmitted.
        let multicast = m.is_multicast();
        let is_lost = !m.has(wire::Flags::NO_RELIABILITY)
            && self
                .ask_below(|reply| Query::DeliveredUpTo { of: from, multicast, reply })
                .is_some();
        if is_lost {
            super::tombstone::make(from, m);
        } else {
            self.mark_dropped(from, m.receipt);
        }
        is_lost
    }

    /// Returns the credit of a received message that the application will not see.
    pub(crate) fn mark_dropped(&mut self, from: Uuid, receipt: Receipt) {
        if receipt != Receipt::default() {
            let consumed = Consumed::one(from, receipt);
            self.mark_consumed(Consumed { disposition: Disposition::Failed, ..consumed });
        }
    }

    /// Queues a network operation.
    pub fn net(&mut self, op: NetOp) {
        self.inner.net.push_back(op);
    }

    /// Emits an application event that is not ordered relative to messages and views.
    pub fn notify_app(&mut self, ev: AppEvent) {
        self.inner.app.push_back(ev);
    }

    /// Emits a trace event. The closure is called only if tracing is enabled.
    pub fn trace(&mut self, event: impl FnOnce() -> Trace) {
        if self.inner.tracing {
            self.inner.traces.push_back((self.now, event()));
        }
    }

    /// Emits a coverage mark if tracing is enabled.
    pub(crate) fn mark(&self, mark: Mark) {
        self.mark_if(mark, || true);
    }

    /// Emits a coverage mark if `condition` holds. The closure is called only if tracing is enabled.
    pub(crate) fn mark_if(&self, mark: Mark, condition: impl Fn() -> bool) {
        if self.inner.tracing && condition() {
            self.inner.marks.borrow_mut().push_back((self.now, Trace::Mark(mark)));
        }
    }

    /// Emits several trace events. The iterator is consumed only if tracing is enabled.
    pub fn trace_all(&mut self, events: impl Iterator<Item = Trace>) {
        if self.inner.tracing {
            self.inner.traces.extend(events.map(|event| (self.now, event)));
        }
    }

    /// Counts and traces dropped input from a peer. Such a drop is never a local error.
    #[cold]
    pub fn drop_from_peer(&mut self, why: DropReason, from: Option<Uuid>) {
        self.inner.dropped[why as usize] += 1;
        if let (DropReason::NotAMember, Some(sender)) = (why, from) {
            self.inner.foreign_traffic.outsider(sender, self.now);
        }
        self.trace(|| Trace::Dropped { why, from });
    }

    /// Counts a message of `sender` that failed a security check. The driver logs `detail`, in which
    /// any text of the peer must be escaped.
    pub fn reject_peer(&mut self, why: Rejection, sender: Uuid, detail: impl Into<String>) {
        let from = self.inner.group.addresses.physical(sender);
        self.inner.foreign_traffic.reject(why, detail.into(), self.now, from);
    }

    /// Counts and traces undecodable bytes from a peer.
    #[cold]
    pub fn drop_undecodable(&mut self, error: wire::DecodeError, from: Option<SocketAddr>) {
        let now = self.now;
        let why = match error.kind {
            wire::DecodeErrorKind::Version(v) => {
                self.foreign_traffic().version(wire::Version(v), now, from);
                DropReason::WrongVersion
            }
            _ => {
                self.foreign_traffic().garbage(error, now, from);
                DropReason::Undecodable
            }
        };
        self.drop_from_peer(why, None);
    }

    /// Decodes a message that is the payload of another, with the application's decoders.
    pub fn decode_nested(&mut self, bytes: bytes::Bytes) -> wire::Decoded<wire::Message> {
        wire::Message::decode_nested(None, bytes, self.group().decoders)
            .map_err(|unreadable| self.report_unreadable(unreadable))
    }

    /// Raises [`AppEvent::UnreadableClass`] if a class in the message of a member is the cause.
    #[cold]
    pub(crate) fn report_unreadable(
        &mut self,
        unreadable: wire::foreign::Unreadable,
    ) -> wire::DecodeError {
        if let Some((from, class)) = unreadable.cause
            && self.is_member(from)
        {
            self.notify_app(AppEvent::UnreadableClass { from, class });
        }
        unreadable.error
    }

    /// Returns the foreign traffic log.
    pub(crate) fn foreign_traffic(&mut self) -> &mut ForeignTrafficLog {
        &mut self.inner.foreign_traffic
    }
}
