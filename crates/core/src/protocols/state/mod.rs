//! State transfer: JGroups `STATE_TRANSFER`, `STATE` and `STATE_SOCK`.
//!
//! One member, the *requester*, fetches the application state of another, the *provider*.
//!
//! The provider fixes the snapshot boundary at the end of a turn: it takes the digest of the
//! delivered messages and appends the request to the event queue. When the application reads the
//! request, it has therefore seen exactly the messages in the digest ([`serve`]). [`boundary`]
//! decides when a snapshot is possible.
//!
//! The requester holds multicasts and views from the time of its request. It discards the messages
//! that the state contains, whether they are held or arrive later, and delivers the others after
//! the state ([`fetch`]). No receive window is moved, so the snapshot boundary is exact without any
//! retransmission.
//!
//! The state is sent in one message (STATE_TRANSFER), in chunks limited by the requester's window
//! (STATE: [`outgoing`], [`receive`]), or over a connection that the application side opens and
//! reads (STATE_SOCK).
//!
//! Between rgroups members each request has a number, the *attempt*. Responses, refusals and window
//! updates repeat it, so that those of an earlier request are ignored.
//!
//! JGroups members act as providers and requesters in the same way, except that a JGroups requester
//! overwrites its receive windows with the digest.

mod applied;
mod boundary;
mod config;
mod fetch;
mod held;
mod incoming;
mod outgoing;
mod receive;
mod serve;
mod variant;

pub use self::config::{StateConfig, StateSettings, StateSockConfig, StateTransferConfig};
pub use crate::types::state_contents::{Contents, Inclusion};

use self::fetch::Fetch;
use self::serve::ProviderRequests;
use self::serve::RequestPhase;
use self::variant::ProtocolVariant;
use crate::stack::app::StateEnd;
use crate::stack::protocol::{Facility, Interests, Protocol, Spec, Traffic};
use crate::stack::size::MAX_PAYLOAD_LEN;
use crate::wire::header::StreamingKind;
use crate::wire::{Flags, ProtId};
use crate::{
    Batch, Consumed, Cx, Digest, Dir, DropReason, Event, Flow, FlowEvent, FrequentEvents, Group,
    Mark, MembershipEvent, MessageRun, Query, Replied, RunFlow, SendRefusal, StateEvent, TimerKey,
    Uuid, wire,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The requester's next deadline (see [`fetch`]).
const FETCH: TimerKey = TimerKey(0);
/// The next deadline of a request that waits until a snapshot is possible (see [`serve`]). It is
/// named after BARRIER.flush_timeout, which limits the wait.
const REQUEST_WAIT: TimerKey = TimerKey(1);
/// The next idle timeout of an outgoing stream.
const STREAMS: TimerKey = TimerKey(2);
/// Resumes outgoing streams after flow control has admitted chunks.
const RESUME_STREAMS: TimerKey = TimerKey(3);

/// The state transfer layer. See the module documentation.
#[derive(Debug, Default)]
pub struct StateTransfer {
    settings: StateSettings,
    fetch: Fetch,
    /// The number of state requests sent, which identifies the current attempt.
    attempts: u64,
    /// JGroups providers whose transfers this member aborted. They are unaware of that and still
    /// send STATE_EOF or STATE_EX, which must not be attributed to the next request.
    aborted_providers: BTreeSet<Uuid>,
    /// The messages that the last fetched state contains, some of which may still arrive.
    state_filter: fetch::FetchedStateFilter,
    /// The requests for which this member is the provider.
    serving: ProviderRequests,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    requests_sent: u64,
    requests_received: u64,
    states_sent: u64,
    states_received: u64,
    refused: u64,
    /// The number of multicasts that were discarded because of a fetched state.
    discarded: u64,
    bytes_sent: u64,
    bytes_received: u64,
}

impl StateTransfer {
    /// Creates the layer from the configuration of one of the three protocols.
    #[must_use]
    pub fn new(config: impl Into<StateSettings>) -> Self {
        Self { settings: config.into(), ..Self::default() }
    }

    /// Removes this layer's messages from a batch and handles them.
    #[cold]
    fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let id = self.settings.variant.id();
        let mut taken = Vec::new();
        batch.retain(|m| match m.headers.remove(id) {
            None => {
                let Some(extension) = m.headers.extension_of(ProtId::STATE) else { return true };
                cx.mark_consumed(Consumed::one(src, m.receipt));
                self.on_window_update(src, extension, cx);
                false
            }
            Some(header) => {
                taken.push((header, core::mem::take(m)));
                false
            }
        });
        for (header, m) in taken {
            let Some(parsed) = self.settings.variant.read(header, &m) else {
                cx.mark_consumed(Consumed::one(src, m.receipt));
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                continue;
            };
            if parsed.kind == StreamingKind::Part && !m.has(Flags::NO_RELIABILITY) {
                // `on_chunk` is responsible for marking the message consumed.
                self.on_chunk(src, &m, cx);
                continue;
            }
            cx.mark_consumed(Consumed::one(src, m.receipt));
            let end = matches!(parsed.kind, StreamingKind::Eof | StreamingKind::Failure);
            if end && self.aborted_providers.remove(&src) {
                cx.drop_from_peer(DropReason::Stale, Some(src));
                continue;
            }
            match parsed.kind {
                StreamingKind::Request => self.on_request(src, &parsed, &m, cx),
                StreamingKind::Response => self.on_response(src, &parsed, &m, cx),
                StreamingKind::Part => cx.drop_from_peer(DropReason::Malformed, Some(src)),
                StreamingKind::Eof => self.on_eof(src, cx),
                StreamingKind::Failure => self.on_refusal(src, &parsed, &m, cx),
            }
        }
    }

    fn close(&mut self, cx: &mut Cx<'_>) {
        self.end_fetch(StateEnd::Closed, cx);
        self.aborted_providers.clear();
        let open: Vec<Uuid> = self.serving.open.keys().copied().collect();
        for to in open {
            self.abandon(to, "the channel is closed", cx);
        }
        for token in self.serving.close() {
            cx.resolve(token, Err(SendRefusal::Closed));
        }
        for timer in [FETCH, REQUEST_WAIT, STREAMS, RESUME_STREAMS] {
            cx.disarm(timer);
        }
    }
}

impl Protocol for StateTransfer {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                up: Traffic::Both,
                events: true,
                frequent_events: FrequentEvents::SKIPPED,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::StateTransfer],
            needs_below: &[
                Facility::ReliableMulticast,
                Facility::ReliableUnicast,
                Facility::Membership,
            ],
            ..Spec::jgroups(self.settings.variant.id())
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.state_filter = fetch::FetchedStateFilter::default();
        self.close(cx);
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if batch.may_have(ProtId::STATE) || batch.may_have(self.settings.variant.id()) {
            self.receive(batch, cx);
        }
        if batch.multicast || self.fetch.holds_view_of(batch.src) {
            cx.mark_if(Mark::UnicastAwaitsHeldView, || !batch.multicast && !batch.is_empty());
            self.hold(batch, cx);
        }
    }

    fn run_up(&mut self, run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        if !run.is_multicast() {
            return if self.fetch.holds_view_of(run.src) { RunFlow::Split } else { RunFlow::Pass };
        }
        let passes = !self.filters_sender(run.numbered_by())
            && run.sender_seqno_range().is_none_or(|(first, last)| {
                self.state_filter.applied.advance(run.src, first, last)
            });
        if !passes {
            return RunFlow::Split;
        }
        if let Some((_, _, last)) = run.span() {
            self.state_filter.contents.add(run.numbered_by(), last);
        }
        RunFlow::Pass
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::State(StateEvent::FetchState(f))) => self.begin_fetch(f, cx),
            (Dir::Down, Event::State(StateEvent::AnswerState(a))) => {
                self.on_application_response(a, cx)
            }
            (Dir::Down, Event::State(StateEvent::TakeState(t))) => self.take(t, cx),
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, .. })) => {
                return self.withdraw_fetch(*op, cx);
            }
            (
                Dir::Down,
                Event::Membership(MembershipEvent::Closing | MembershipEvent::Disconnect),
            ) => {
                self.close(cx);
                return Flow::Pass;
            }
            (Dir::Up, Event::State(StateEvent::Skipped { of, after, last })) => {
                self.state_filter.skip(*of, *after, *last)
            }
            (Dir::Up, Event::State(StateEvent::MissedFragments { author, last })) => {
                self.missed_fragments(*author, *last, cx)
            }
            (Dir::Up, Event::State(StateEvent::OrderedAgain { author, seqno, position })) => {
                self.ordered_again(*author, *seqno, *position, cx)
            }
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                self.state_filter.contents.enter(view);
                self.state_filter.applied.enter(view);
                self.aborted_providers.retain(|m| view.contains(*m));
                for requester in self.serving.take_departed(view) {
                    self.abandon(requester, "the requester left the group", cx);
                }
                return self.on_view_during_fetch(view, cx);
            }
            _ => return Flow::Pass,
        }
        Flow::Stop
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            FETCH => self.fetch_timer(cx),
            STREAMS => self.check_idle_streams(cx),
            RESUME_STREAMS => self.resume_streams(cx),
            // REQUEST_WAIT only forces a turn; `end_turn` then checks the waiting requests.
            _ => {}
        }
    }

    fn on_sent(&mut self, key: u64, how: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        self.on_response_sent(key, how, cx);
    }

    /// Fixes the snapshot boundary for waiting requests. Only at the end of a turn, when no message
    /// is in transit through the stack, is it known exactly which messages the application was
    /// given.
    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        self.state_filter.end_turn();
        self.serve_ready_requests(cx);
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::StateLimit(reply) => reply.send(match self.settings.variant {
                ProtocolVariant::SingleMessage => MAX_PAYLOAD_LEN,
                ProtocolVariant::Streamed | ProtocolVariant::Socket => u64::MAX,
            }),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("num_state_reqs", c.requests_received);
        out("state_reqs_sent", c.requests_sent);
        out("states_sent", c.states_sent);
        out("states_received", c.states_received);
        out("state_reqs_refused", c.refused);
        out("messages_left_out", c.discarded);
        if self.settings.variant != ProtocolVariant::SingleMessage {
            out("num_bytes_sent", c.bytes_sent);
            out("num_bytes_received", c.bytes_received);
        }
        out("open_requests", self.serving.len() as u64);
        out("held_messages", self.fetch.held_messages());
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(matches!(self.fetch, Fetch::Fetching(_)), FETCH, "the state request");
        // While a transfer is running, other requests may wait for its end instead of a timer.
        let open = &self.serving.open;
        let all_wait = open.values().all(|phase| matches!(phase, RequestPhase::Waiting { .. }));
        check.timer(all_wait && !open.is_empty(), REQUEST_WAIT, "a delayed snapshot");
        for phase in open.values() {
            check.timer(matches!(phase, RequestPhase::Streaming(_)), STREAMS, "an outgoing stream");
        }
        if check.is_at_rest() {
            check.require(matches!(self.fetch, Fetch::Idle), "no state is being fetched");
            check.only_members(self.serving.open.keys(), "the requesters");
            check.only_members(self.serving.attempts.keys(), "the past requesters");
            check.only_members(&self.aborted_providers, "the aborted providers");
        }
    }
}

/// Returns the digest of the messages that this member has delivered.
fn own_digest(cx: &Cx<'_>) -> Digest {
    let Some(mut digest) = cx.ask_below(|reply| Query::Digest(reply)) else {
        return Digest::default();
    };
    if let Some((of, delivered)) = ordered_up_to(cx)
        && let Some(pair) = digest.get(of)
    {
        digest.set(of, wire::SeqnoPair { delivered, ..pair });
    }
    digest
}

/// Returns the sequencer, and the seqno up to which its multicasts were passed up. With
/// `SEQUENCER.uniform`, that is less than the receive window counts as delivered.
fn ordered_up_to(cx: &Cx<'_>) -> Option<(Uuid, i64)> {
    let of = *cx.group().members().first()?;
    Some((of, cx.ask_below(|reply| Query::DeliveredUpTo { of, multicast: true, reply })?))
}

#[cfg(test)]
mod tests;
