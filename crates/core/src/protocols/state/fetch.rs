//! The requester's side of a state transfer.
//!
//! The requester tries one member after another until one provides its state, the operation times
//! out, or no member is left. It holds incoming multicasts and views until then, so that the
//! application sees no message that the state may also contain. A state that is older than the
//! messages already delivered would lose messages, so the request to that provider is repeated.
//!
//! A streamed transfer completes when the application has consumed the whole state
//! ([`super::receive`]). If the provider leaves, refuses or stops responding, the transfer restarts
//! from the beginning with the next member, because that member's state has a different
//! [snapshot boundary].
//!
//! [snapshot boundary]: crate::protocols::state::boundary

use super::applied::AppliedOrderedSeqnos;
use super::boundary::{PartialMessages, SnapshotBoundary};
use super::held::{FetchBuffer, Item};
use super::incoming::IncomingStream;
use super::variant::{ParsedHeader, ProtocolVariant};
use super::{FETCH, StateTransfer, own_digest};
use crate::stack::app::{
    FetchState, FetchedState, StateAttempt, StateEnd, StateFailure, StateOutcome,
};
use crate::types::capabilities;
use crate::types::state_contents::Contents;
use crate::wire::header::StreamingKind;
use crate::wire::{Body, Exception, Extension, Flags, Reader, SeqnoPair};
use crate::{
    AppEvent, Batch, Cx, Digest, Dir, DropReason, Flow, Mark, MembershipEvent, Message, OpId, Time,
    Trace, Uuid, View, ViewChange,
};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

pub(super) use super::held::FetchedStateFilter;

/// Maximum number of retries after a provider responds with a stale state. [`RETRY_DELAY`] gives
/// the provider time to receive the messages in flight.
const MAX_STALE_RETRIES: usize = 20;
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum length of a provider's failure message, in characters.
const MAX_REASON_CHARS: usize = 400;

/// The status of the application's fetch operation.
#[derive(Debug, Default)]
pub(super) enum Fetch {
    /// No operation is pending.
    #[default]
    Idle,
    /// The operation waits for the first view.
    Waiting(FetchState),
    /// The operation is in progress.
    Fetching(Fetching),
}

/// A fetch operation in progress.
#[derive(Debug)]
pub(super) struct Fetching {
    pub(super) operation: FetchState,
    /// The deadline of the whole operation.
    pub(super) until: Time,
    /// The timeout from which `until` was computed.
    pub(super) effective_timeout: Duration,
    /// The digest of the messages delivered to the application before the operation started.
    initial_digest: Digest,
    /// The last view delivered to the application.
    view: Option<Arc<View>>,
    pub(super) phase: FetchPhase,
    /// The failed attempts so far.
    tried: Vec<StateAttempt>,
    /// The multicasts and views that are buffered until the operation ends.
    pub(super) held: FetchBuffer,
}

/// The phase of the current attempt.
#[derive(Debug)]
pub(super) enum FetchPhase {
    /// A request is sent at `until`: to the provider `retry_provider`, or else to the next
    /// candidate.
    Delaying { retry_provider: Option<Uuid>, until: Time },
    /// A request was sent, and the response is pending.
    Requested { provider: Uuid, since: Time },
    /// The provider is streaming its state.
    Receiving(IncomingStream),
}

impl FetchPhase {
    /// Returns the current provider, if any.
    fn provider(&self) -> Option<Uuid> {
        match self {
            FetchPhase::Delaying { retry_provider, .. } => *retry_provider,
            FetchPhase::Requested { provider, .. } => Some(*provider),
            FetchPhase::Receiving(incoming) => Some(incoming.provider),
        }
    }
}

impl Fetch {
    /// Returns whether the application does not know `sender` as a member yet, because the view
    /// that adds it is held.
    pub(super) fn holds_view_of(&self, sender: Uuid) -> bool {
        let Fetch::Fetching(fetching) = self else { return false };
        !fetching.view.as_ref().is_some_and(|v| v.contains(sender))
            && fetching.held.has_view_with(sender)
    }

    /// Returns whether a request was sent to `m` and has not been answered.
    pub(super) fn awaits_response_of(&self, m: Uuid) -> bool {
        let Fetch::Fetching(fetching) = self else { return false };
        matches!(fetching.phase, FetchPhase::Requested { provider, .. } if provider == m)
    }

    /// Returns the operation and the stream that it is receiving, if any.
    pub(super) fn stream(&mut self) -> Option<(OpId, &mut IncomingStream)> {
        let Fetch::Fetching(fetching) = self else { return None };
        let FetchPhase::Receiving(stream) = &mut fetching.phase else { return None };
        Some((fetching.operation.op, stream))
    }

    pub(super) fn held_messages(&self) -> u64 {
        match self {
            Fetch::Idle | Fetch::Waiting(_) => 0,
            Fetch::Fetching(fetching) => fetching.held.len(),
        }
    }
}

impl Fetching {
    /// Returns whether this operation has made a failed attempt with `m`.
    fn has_tried(&self, m: Uuid) -> bool {
        self.tried.iter().any(|t| t.provider == m)
    }

    /// Records a failed attempt with `provider`.
    pub(super) fn record_failed_attempt(&mut self, provider: Uuid, outcome: StateOutcome) {
        let bytes = match &self.phase {
            FetchPhase::Receiving(i) => i.arrived(),
            FetchPhase::Requested { .. } | FetchPhase::Delaying { .. } => 0,
        };
        self.tried.push(StateAttempt { provider, bytes, outcome });
    }

    /// Returns whether an untried member could replace `provider`.
    pub(super) fn has_untried_provider(&self, provider: Uuid, cx: &Cx<'_>) -> bool {
        let other = |m: Uuid| m != provider && !self.has_tried(m);
        self.operation.from.is_none() && providers(cx).any(other)
    }

    /// Returns whether the provider's digest `theirs` lacks a message that was already delivered to
    /// this member's application.
    fn is_ahead_of(&self, theirs: &Digest, cx: &Cx<'_>) -> bool {
        self.initial_digest.iter().filter(|(m, _)| cx.is_member(*m)).any(|(m, initial_digest)| {
            theirs.get(m).map_or(0, |p| p.delivered) < initial_digest.delivered
        })
    }
}

impl StateTransfer {
    /// Handles the application's request to fetch a state.
    pub(super) fn begin_fetch(&mut self, operation: &FetchState, cx: &mut Cx<'_>) {
        if !matches!(self.fetch, Fetch::Idle) {
            let failure = StateFailure { end: StateEnd::Busy, tried: Vec::new() };
            return cx.answer_fetch(operation.op, Err(failure));
        }
        if cx.group().view.is_none() {
            self.fetch = Fetch::Waiting(operation.clone());
            return;
        }
        match operation.from.filter(|m| !cx.is_member(*m)) {
            Some(non_member) => {
                let end = StateEnd::NotMember(non_member);
                cx.answer_fetch(operation.op, Err(StateFailure { end, tried: Vec::new() }));
            }
            None => {
                self.start(operation.clone(), cx);
                self.request_from_next(cx);
            }
        }
    }

    /// Starts the operation. From now on, multicasts and views are held until it ends.
    fn start(&mut self, operation: FetchState, cx: &mut Cx<'_>) {
        // BARRIER.max_close_time limits the total duration only if the state is sent in one
        // message. A streamed transfer may take longer, as long as it makes progress.
        let max_close_time = match self.settings.variant {
            ProtocolVariant::SingleMessage => self.max_close_time(cx),
            ProtocolVariant::Streamed | ProtocolVariant::Socket => Duration::ZERO,
        };
        let effective_timeout = if max_close_time.is_zero() {
            operation.timeout
        } else {
            operation.timeout.min(max_close_time)
        };
        let until = cx.now + effective_timeout;
        self.fetch = Fetch::Fetching(Fetching {
            operation,
            until,
            effective_timeout,
            initial_digest: self.highest_delivered(cx),
            view: cx.group().view.clone(),
            phase: FetchPhase::Delaying { retry_provider: None, until: cx.now },
            tried: Vec::new(),
            held: FetchBuffer::default(),
        });
        cx.arm(FETCH, cx.now);
    }

    /// Returns this member's digest, with each seqno raised to cover messages that were delivered
    /// out of order, ahead of earlier ones. Such messages are not delivered again, so an acceptable
    /// state must contain them.
    fn highest_delivered(&self, cx: &Cx<'_>) -> Digest {
        let raise = |(m, pair): (Uuid, SeqnoPair)| {
            let delivered = pair.delivered.max(self.state_filter.contents.highest(m));
            cx.mark_if(Mark::StateMustCoverOutOfBand, || delivered > pair.delivered);
            (m, SeqnoPair { delivered, received: pair.received.max(delivered) })
        };
        own_digest(cx).iter().map(raise).collect()
    }

    /// Requests the state from the next candidate, or ends the operation if there is none.
    pub(super) fn request_from_next(&mut self, cx: &mut Cx<'_>) {
        let Fetch::Fetching(fetching) = &self.fetch else { return };
        let local = cx.local();
        let next = match fetching.operation.from {
            Some(p) if p == local => return self.end_without_state(cx),
            Some(p) => Some(p).filter(|p| !fetching.has_tried(*p)),
            None => providers(cx).find(|m| !fetching.has_tried(*m)),
        };
        let alone = fetching.tried.is_empty() && providers(cx).next().is_none();
        match next {
            Some(p) if cx.is_member(p) => self.request_from(p, cx),
            None if alone => self.end_without_state(cx),
            Some(_) | None => self.end_fetch(StateEnd::NoProvider, cx),
        }
    }

    fn request_from(&mut self, provider: Uuid, cx: &mut Cx<'_>) {
        let Fetch::Fetching(fetching) = &mut self.fetch else { return };
        fetching.phase = FetchPhase::Requested { provider, since: cx.now };
        self.attempts += 1;
        self.counters.requests_sent += 1;
        cx.trace(|| Trace::State { what: "asked", with: provider });
        // Add the senders of held messages that joined after the operation started. They get seqno
        // 0, because the application has received none of their messages.
        for m in fetching.held.highest().into_keys() {
            fetching.initial_digest.set(m, fetching.initial_digest.get(m).unwrap_or_default());
        }
        // An rgroups provider delays its snapshot until it has caught up with this digest.
        let initial_digest = capabilities::is_rgroups(provider).then_some(&fetching.initial_digest);
        let variant = self.settings.variant;
        let mut m =
            variant.message(provider, StreamingKind::Request, initial_digest, None, Body::Empty);
        m.flags |= Flags::DONT_BUNDLE | Flags::OOB | Flags::SKIP_BARRIER;
        super::outgoing::exempt_from_flow_control(&mut m, provider);
        if capabilities::is_rgroups(provider) {
            m.headers.put_extension(Extension::StateAttempt(self.attempts));
            PartialMessages::now(cx).add_to(&mut m);
        }
        cx.send_down(m);
        self.arm_fetch_timer(cx);
    }

    pub(super) fn fetch_timer(&mut self, cx: &mut Cx<'_>) {
        let Fetch::Fetching(fetching) = &mut self.fetch else { return };
        if cx.now >= fetching.until {
            let after = fetching.effective_timeout;
            return self.time_out(StateEnd::TimedOut { after }, cx);
        }
        match &fetching.phase {
            FetchPhase::Requested { .. } | FetchPhase::Receiving(_) => self.check_progress(cx),
            FetchPhase::Delaying { until, .. } if cx.now < *until => self.arm_fetch_timer(cx),
            FetchPhase::Delaying { retry_provider, .. } => {
                match retry_provider.filter(|p| cx.is_member(*p)) {
                    Some(p) => self.request_from(p, cx),
                    None => self.request_from_next(cx),
                }
            }
        }
    }

    pub(super) fn time_out(&mut self, end: StateEnd, cx: &mut Cx<'_>) {
        let Fetch::Fetching(fetching) = &mut self.fetch else { return };
        if let FetchPhase::Requested { provider, .. }
        | FetchPhase::Receiving(IncomingStream { provider, .. }) = fetching.phase
        {
            fetching.record_failed_attempt(provider, StateOutcome::Unanswered);
        }
        self.end_fetch(end, cx);
    }

    /// Handles STATE_RSP.
    pub(super) fn on_response(
        &mut self,
        src: Uuid,
        h: &ParsedHeader,
        m: &Message,
        cx: &mut Cx<'_>,
    ) {
        if !self.fetch.awaits_response_of(src) || h.attempt.is_some_and(|n| n != self.attempts) {
            cx.mark_if(Mark::LateStateResponseDropped, || self.fetch.awaits_response_of(src));
            return self.drop_unsolicited(src, cx);
        }
        let Fetch::Fetching(fetching) = &self.fetch else { return };
        let Some(boundary) = SnapshotBoundary::read(h, m) else {
            let why = "the state response has no valid digest";
            return self.fail_over(StateOutcome::Refused(why.into()), cx);
        };
        if fetching.is_ahead_of(&boundary.digest, cx) {
            return self.on_stale_state(src, cx);
        }
        if self.settings.variant != ProtocolVariant::SingleMessage {
            return self.on_stream_start(src, boundary, h.socket, cx);
        }
        let state = m.body.as_bytes().cloned();
        self.complete_fetch(src, &boundary, state, cx);
    }

    /// Completes the operation after the whole state was received.
    pub(super) fn complete_fetch(
        &mut self,
        src: Uuid,
        SnapshotBoundary { digest, applied, contents }: &SnapshotBoundary,
        state: Option<bytes::Bytes>,
        cx: &mut Cx<'_>,
    ) {
        let Fetch::Fetching(fetching) = core::mem::replace(&mut self.fetch, Fetch::Idle) else {
            return;
        };
        cx.disarm(FETCH);
        self.counters.states_received += 1;
        cx.trace(|| Trace::State { what: "received", with: src });
        let contains = contents.clone().unwrap_or_else(|| {
            // The provider sent no exact contents, so derive them from the digest. A JGroups
            // provider omits members that have left from its digest, although its state contains
            // the messages that it received from them. Treat all held messages of such members as
            // contained.
            let unlisted =
                |m: Uuid| fetching.initial_digest.get(m).is_some() && digest.get(m).is_none();
            let left = fetching
                .held
                .highest()
                .into_iter()
                .filter(|(m, _)| unlisted(*m) && !cx.is_member(*m));
            Contents::up_to(digest.iter().map(|(m, p)| (m, p.delivered)).chain(left))
        });
        self.state_filter.set(contains.clone());
        self.state_filter.applied = AppliedOrderedSeqnos::of(applied);
        // If the provider joined or merged during the fetch, its state may lack the ordered
        // messages that arrived here before that. It may not know their sequencer,
        // and so cannot list them as a gap. Record the gap here, so that a later message of the
        // same author does not make them appear to be contained in the state.
        for (sequencer, n) in fetching.held.ordered_before_arrival(src) {
            cx.mark(Mark::HeldMessagePrecedesProvider);
            self.state_filter.skip(sequencer, n - 1, n);
        }
        let fetched = FetchedState { provider: src, state, contains };
        cx.answer_fetch(fetching.operation.op, Ok(Some(fetched)));
        self.release(fetching.held, cx);
    }

    fn on_stale_state(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        let Fetch::Fetching(fetching) = &mut self.fetch else { return };
        let same = |t: &&StateAttempt| t.provider == src && t.outcome == StateOutcome::Behind;
        let exhausted = fetching.tried.iter().filter(same).count() >= MAX_STALE_RETRIES;
        fetching.record_failed_attempt(src, StateOutcome::Behind);
        if exhausted {
            return self.request_from_next(cx);
        }
        let until = cx.now + RETRY_DELAY;
        fetching.phase = FetchPhase::Delaying { retry_provider: Some(src), until };
        cx.arm(FETCH, until.min(fetching.until));
    }

    /// Handles STATE_EX.
    pub(super) fn on_refusal(&mut self, src: Uuid, h: &ParsedHeader, m: &Message, cx: &mut Cx<'_>) {
        let is_provider = self.fetch.awaits_response_of(src)
            || self.fetch.stream().is_some_and(|(_, stream)| stream.provider == src);
        if !is_provider || h.attempt.is_some_and(|n| n != self.attempts) {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        }
        self.fail_over(StateOutcome::Refused(failure_reason(m)), cx);
        // STATE_EX is the provider's last message of this transfer, so there is no later STATE_EOF
        // or STATE_EX to ignore.
        self.aborted_providers.remove(&src);
    }

    /// Handles a view. During a fetch, holds it with the messages and checks that the provider is
    /// still a member.
    pub(super) fn on_view_during_fetch(&mut self, view: &ViewChange, cx: &mut Cx<'_>) -> Flow {
        match &mut self.fetch {
            Fetch::Idle => Flow::Pass,
            // The first view is delivered immediately. Holding starts after it.
            Fetch::Waiting(operation) => {
                let operation = operation.clone();
                self.start(operation, cx);
                Flow::Pass
            }
            Fetch::Fetching(fetching) => {
                fetching.held.push(Item::View(view.clone()));
                cx.trace(|| Trace::ViewHeld(Arc::clone(view)));
                // The provider is lost if it left the view, and also if this view merges it back
                // in: it had then excluded this member and discarded the request.
                let lost = |p| !view.keeps(p);
                let provider_lost = fetching.phase.provider().is_some_and(lost);
                // The provider is no longer needed once it has sent the whole state.
                let needed = !matches!(&fetching.phase, FetchPhase::Receiving(i) if i.eof_received);
                if provider_lost && needed {
                    self.fail_over(StateOutcome::Left, cx);
                }
                Flow::Stop
            }
        }
    }

    /// Records the failure of the current provider and tries the next one.
    pub(super) fn fail_over(&mut self, outcome: StateOutcome, cx: &mut Cx<'_>) {
        let Fetch::Fetching(fetching) = &mut self.fetch else { return };
        if let Some(p) = fetching.phase.provider() {
            fetching.record_failed_attempt(p, outcome);
        }
        let pausing = FetchPhase::Delaying { retry_provider: None, until: cx.now };
        let phase = core::mem::replace(&mut fetching.phase, pausing);
        self.abort_attempt(phase, cx);
        self.request_from_next(cx);
    }

    /// Cancels the fetch operation if its id is `op`.
    pub(super) fn withdraw_fetch(&mut self, op: OpId, cx: &mut Cx<'_>) -> Flow {
        let is_current = match &self.fetch {
            Fetch::Idle => false,
            Fetch::Waiting(operation) => operation.op == op,
            Fetch::Fetching(fetching) => fetching.operation.op == op,
        };
        if !is_current {
            return Flow::Pass;
        }
        self.end_fetch(StateEnd::Withdrawn, cx);
        Flow::Stop
    }

    /// Completes the operation without a state, because there is no other member to provide one.
    fn end_without_state(&mut self, cx: &mut Cx<'_>) {
        let Fetch::Fetching(fetching) = core::mem::replace(&mut self.fetch, Fetch::Idle) else {
            return;
        };
        cx.disarm(FETCH);
        cx.answer_fetch(fetching.operation.op, Ok(None));
        self.release(fetching.held, cx);
    }

    /// Fails the operation and delivers the held messages as if no state had been requested.
    #[cold]
    pub(super) fn end_fetch(&mut self, end: StateEnd, cx: &mut Cx<'_>) {
        cx.disarm(FETCH);
        match core::mem::replace(&mut self.fetch, Fetch::Idle) {
            Fetch::Idle => {}
            Fetch::Waiting(operation) => {
                cx.answer_fetch(operation.op, Err(StateFailure { end, tried: Vec::new() }));
            }
            Fetch::Fetching(fetching) => {
                self.abort_attempt(fetching.phase, cx);
                cx.answer_fetch(
                    fetching.operation.op,
                    Err(StateFailure { end, tried: fetching.tried }),
                );
                self.release(fetching.held, cx);
            }
        }
    }

    /// Holds multicasts, and unicasts that must follow a held view. Outside a fetch, filters out
    /// the messages that the last state contains.
    pub(super) fn hold(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let Fetch::Fetching(fetching) = &mut self.fetch else {
            return self.filter_batch(batch, cx);
        };
        fetching.held.messages(core::mem::replace(batch, batch.like()));
        let limit = self.settings.max_held_bytes;
        if fetching.held.exempt_bytes() > limit {
            self.end_fetch(StateEnd::Overflow { limit }, cx);
        }
    }

    /// Returns whether multicasts of `src` may have to be held or filtered.
    pub(super) fn filters_sender(&self, src: Uuid) -> bool {
        matches!(self.fetch, Fetch::Fetching(_)) || self.state_filter.filters_sender(src)
    }

    /// Discards the messages that the state contains, and reports those that are missing from it.
    fn filter_batch(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let discarded = self.state_filter.filter_batch(batch);
        for pending_credit in discarded.pending_credit {
            self.counters.discarded += 1;
            cx.mark_consumed(pending_credit);
        }
        if discarded.missing > 0 {
            cx.mark(Mark::GapInStateReported);
            report_missing(batch.src, discarded.missing, cx);
        }
    }

    /// Handles a message that the sequencer ordered a second time, and that SEQUENCER dropped here
    /// as a duplicate. If a fetched state that lacks the message has replaced the application's
    /// state since the first delivery, the message is reported as missing: the provider delivers it
    /// now and this member does not, so the two diverge. It is also recorded as a gap, because a
    /// state that this member provides would otherwise claim to contain it.
    pub(super) fn ordered_again(
        &mut self,
        author: Uuid,
        seqno: i64,
        position: Option<(Uuid, i64)>,
        cx: &mut Cx<'_>,
    ) {
        if let Fetch::Fetching(fetching) = &mut self.fetch {
            fetching.held.push(Item::OrderedAgain { author, seqno, position });
        } else if self.state_filter.has_state && !self.state_filter.applied.has(author, seqno) {
            if let Some((sequencer, n)) = position {
                cx.mark(Mark::DiscardedCopyBecomesGap);
                self.state_filter.skip(sequencer, n - 1, n);
            }
            report_missing(author, 1, cx);
        }
    }

    /// Reports a multicast that cannot be reassembled, unless the fetched state contains it. A
    /// JGroups provider takes its snapshot without waiting for the last fragment.
    pub(super) fn missed_fragments(&mut self, author: Uuid, last: (Uuid, i64), cx: &mut Cx<'_>) {
        if let Fetch::Fetching(fetching) = &mut self.fetch {
            fetching.held.push(Item::MissedFragments(author, last));
        } else if self.state_filter.has_state && !self.state_filter.covers(last) {
            report_missing(author, 1, cx);
        }
    }

    /// Delivers the held messages and views in order, without the messages that the state contains.
    fn release(&mut self, held: FetchBuffer, cx: &mut Cx<'_>) {
        for item in held.into_items() {
            match item {
                Item::Messages(mut batch) => {
                    if batch.multicast {
                        self.filter_batch(&mut batch, cx);
                    }
                    cx.deliver_up(batch);
                }
                Item::View(view) => cx.raise(Dir::Up, MembershipEvent::View(view)),
                Item::MissedFragments(author, last) => self.missed_fragments(author, last, cx),
                Item::OrderedAgain { author, seqno, position } => {
                    self.ordered_again(author, seqno, position, cx)
                }
            }
        }
    }
}

#[cold]
fn report_missing(from: Uuid, count: u64, cx: &mut Cx<'_>) {
    cx.trace(|| Trace::MissingFromState { from, count });
    cx.notify_app(AppEvent::MissingFromState { from, count });
}

/// Extracts the message of the exception in a STATE_EX.
fn failure_reason(m: &Message) -> Arc<str> {
    let bytes = m.body.as_bytes().cloned().unwrap_or_default();
    let exception = Exception::decode_nullable(&mut Reader::new(bytes)).ok().flatten();
    let reason = exception.and_then(|e| e.message.or(e.class));
    let reason = reason.unwrap_or_else(|| String::from("state request refused without a reason"));
    reason.chars().take(MAX_REASON_CHARS).collect::<String>().into()
}

/// Returns the members to ask for the state if the application names none, in view order.
fn providers(cx: &Cx<'_>) -> impl Iterator<Item = Uuid> {
    let local = cx.local();
    let members = cx.group().members().iter().copied();
    members.filter(move |m| *m != local && capabilities::is_visible_to(*m, local))
}
