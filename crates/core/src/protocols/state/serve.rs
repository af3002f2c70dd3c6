//! The provider's side of a state transfer.
//!
//! A request waits until the provider can fix the [snapshot boundary]. It also waits while this
//! member is fetching a state itself, because its application has not yet seen the messages
//! buffered during that fetch. Both waits have a timeout. The provider then fixes the boundary and
//! requests the state from the application.
//!
//! Several requesters are served concurrently, each with its own snapshot boundary and at most one
//! request. [`super::outgoing`] sends streamed states.
//!
//! Suspending STABLE keeps the multicasts after the boundary from being purged, so that a JGroups
//! requester can still have them retransmitted.
//!
//! [snapshot boundary]: crate::protocols::state::boundary

use super::boundary::{DelayReason, DeliveryProgress, PartialMessages, SnapshotBoundary};
use super::fetch::Fetch;
use super::outgoing::{CHUNK_TOKEN_BIT, OutgoingStream, exempt_from_flow_control};
use super::variant::{ParsedHeader, ProtocolVariant};
use super::{REQUEST_WAIT, StateTransfer};
use crate::stack::app::{AnswerState, StateAnswer};
use crate::stack::size;
use crate::types::capabilities;
use crate::types::suspensions::Suspension;
use crate::wire::header::StreamingKind;
use crate::wire::{Body, Exception, Extension};
use crate::{
    AppEvent, Cx, Digest, Dir, DropReason, Mark, Message, Mutant, Query, SendRefusal, SendToken,
    StabilityEvent, Time, Trace, Uuid, VecMap, View,
};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use core::time::Duration;

/// JGroups' default of BARRIER.flush_timeout, for stacks without BARRIER.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long STABLE is suspended while the application produces a state for a JGroups requester.
pub(super) const STABLE_SUSPENSION: Duration = Duration::from_secs(10);
/// How long STABLE remains suspended after the state was sent, to cover its transit.
const STABLE_SUSPENSION_AFTER_SEND: Duration = Duration::from_secs(1);

/// The maximum size, in bytes, up to which a state that is sent in one message is exempt from flow
/// control. It equals the default of `STATE.window`. Without the exemption the transfer could
/// deadlock: the state would wait for the credit of earlier messages, which the requester may not
/// consume until it has the state.
const MAX_EXEMPT: usize = 2_000_000;

/// The requests that this member is serving.
#[derive(Debug, Default)]
pub(super) struct ProviderRequests {
    /// The progress of each requester's pending request.
    pub(super) open: VecMap<Uuid, RequestPhase>,
    /// The id of the latest fetch attempt seen from each requester, if it is an rgroups
    /// member.
    pub(super) attempts: VecMap<Uuid, u64>,
    /// State messages that still wait for flow-control credit, keyed by request id, with the
    /// requester and the token that completes the application's send.
    sending: BTreeMap<u64, (Uuid, Option<SendToken>)>,
    last_request: u64,
}

/// The phase of a request at the provider.
#[derive(Debug)]
pub(super) enum RequestPhase {
    /// The request waits until a snapshot is possible, at most until `until`.
    Waiting {
        /// The requester's digest at the time of its request.
        requester_delivered: Digest,
        /// The fragmented multicasts whose first fragments the requester had at that time.
        partial: PartialMessages,
        until: Time,
    },
    /// The state was requested from the application.
    AwaitingApplication { request: u64, boundary: SnapshotBoundary },
    /// The state is being streamed.
    Streaming(OutgoingStream),
}

impl ProviderRequests {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// Returns the number of requests that occupy a slot of `max_pool`.
    fn in_progress(&self) -> usize {
        self.open.values().filter(|s| !matches!(s, RequestPhase::Waiting { .. })).count()
    }

    /// Returns the requesters that are not in `view`, and forgets their attempts.
    pub(super) fn take_departed(&mut self, view: &View) -> Vec<Uuid> {
        self.attempts.retain(|m, _| view.contains(*m));
        self.open.keys().copied().filter(|m| !view.contains(*m)).collect()
    }

    /// Marks `m` as the answer to the latest request of `to`.
    fn add_attempt(&self, to: Uuid, m: &mut Message) {
        if let Some(attempt) = self.attempts.get(&to) {
            m.headers.put_extension(Extension::StateAttempt(*attempt));
        }
    }

    /// Discards the responses that flow control has not admitted, and returns their tokens.
    pub(super) fn close(&mut self) -> Vec<SendToken> {
        let sending = core::mem::take(&mut self.sending);
        self.attempts.clear();
        sending.into_values().filter_map(|(_, token)| token).collect()
    }
}

impl StateTransfer {
    /// Handles STATE_REQ.
    pub(super) fn on_request(&mut self, src: Uuid, h: &ParsedHeader, m: &Message, cx: &mut Cx<'_>) {
        if !cx.is_member(src) || src == cx.local() {
            return cx.drop_from_peer(DropReason::NotAMember, Some(src));
        }
        if let Some(attempt) = h.attempt {
            // Requests are out of band, so an older one can arrive after a newer one.
            if self.serving.attempts.get(&src).is_some_and(|latest| attempt < *latest) {
                return cx.drop_from_peer(DropReason::Stale, Some(src));
            }
            self.serving.attempts.insert(src, attempt);
        }
        self.counters.requests_received += 1;
        self.abandon(src, "the requester replaced its state request with a new one", cx);
        let flush = match cx.ask_below(|reply| Query::Barrier(reply)) {
            Some((flush, _)) => flush,
            _ => FLUSH_TIMEOUT,
        };
        let requester_delivered = h.digest.as_ref().and_then(Digest::from_wire).unwrap_or_default();
        let until = cx.now + flush;
        let partial = PartialMessages::read(m);
        self.serving
            .open
            .insert(src, RequestPhase::Waiting { requester_delivered, partial, until });
    }

    /// Fixes the snapshot boundary for each waiting request that is ready. Runs at the end of a
    /// turn.
    pub(super) fn serve_ready_requests(&mut self, cx: &mut Cx<'_>) {
        if self.serving.open.is_empty()
            || !self.serving.open.values().any(|s| matches!(s, RequestPhase::Waiting { .. }))
        {
            return;
        }
        let progress = DeliveryProgress::now(cx);
        let mut refused = Vec::new();
        let mut next: Option<Time> = None;
        let mut free_slots = self.settings.max_pool.saturating_sub(self.serving.in_progress());
        for (requester, phase) in &mut self.serving.open {
            let RequestPhase::Waiting { requester_delivered, partial, until } = phase else {
                continue;
            };
            let reason = if matches!(self.fetch, Fetch::Fetching(_)) {
                Some(DelayReason::Fetching)
            } else {
                let own_state = &self.state_filter;
                progress.delay_reason(*requester, requester_delivered, partial, own_state, cx)
            };
            if reason.is_some() && cx.now < *until {
                next = Some(next.map_or(*until, |n| n.min(*until)));
                continue;
            }
            if let Some(why) = reason.and_then(DelayReason::refusal) {
                refused.push((*requester, why));
                continue;
            }
            if free_slots == 0 {
                // The request stays queued until another transfer ends.
                continue;
            }
            free_slots -= 1;
            self.serving.last_request += 1;
            let request = self.serving.last_request;
            suspend_stable(*requester, STABLE_SUSPENSION, cx);
            cx.trace(|| Trace::State { what: "cut", with: *requester });
            cx.notify_app(AppEvent::StateRequested { request, by: *requester });
            let digest = self.state_filter.extend_digest(progress.digest_for(requester_delivered));
            cx.mark_if(Mark::StateListsTailOfFormerMember, || {
                digest.iter().any(|(m, pair)| {
                    !cx.is_member(m) && self.state_filter.contents.highest(m) > pair.delivered
                })
            });
            let contents = Some(self.state_filter.contents.capped(&digest, cx.group().members()));
            let boundary =
                SnapshotBoundary { digest, applied: self.state_filter.applied.entries(), contents };
            *phase = RequestPhase::AwaitingApplication { request, boundary };
        }
        for (requester, why) in refused {
            self.serving.open.remove(&requester);
            self.refuse(requester, &why, cx);
        }
        cx.set_timer(REQUEST_WAIT, next);
    }

    /// Handles the application's response to a request, or one step of a streamed response.
    pub(super) fn on_application_response(&mut self, a: &AnswerState, cx: &mut Cx<'_>) {
        let token = a.op.map(|op| cx.app_token(op));
        let variant = self.settings.variant;
        let begun = match self.serving.open.get(&a.to) {
            Some(RequestPhase::AwaitingApplication { request, .. }) if *request == a.request => {
                false
            }
            Some(RequestPhase::Streaming(out)) if out.request == a.request => true,
            _ => return self.reject_stale_response(a, token, cx),
        };
        match (&a.answer, variant, begun) {
            (StateAnswer::Refused(why), ..) => {
                self.refuse(a.to, why, cx);
                self.serving.open.remove(&a.to);
                cx.resolve_if_awaited(token, Ok(()));
            }
            (StateAnswer::Whole(state), ProtocolVariant::SingleMessage, false) => {
                self.send_state_message(a, state.as_ref(), token, cx);
            }
            (StateAnswer::Whole(state), ProtocolVariant::Streamed, false) => {
                self.begin_stream(a.to, None, true, cx);
                self.queue_chunk(a.to, &state.clone().unwrap_or_default(), cx);
                self.queue_end(a.to, token, cx);
            }
            (
                StateAnswer::Begins { socket },
                ProtocolVariant::Streamed | ProtocolVariant::Socket,
                false,
            ) => {
                self.begin_stream(a.to, *socket, false, cx);
            }
            (StateAnswer::Part(bytes), ProtocolVariant::Streamed, true) => {
                self.queue_chunk(a.to, bytes, cx);
            }
            (StateAnswer::Ends, _, true) => self.queue_end(a.to, token, cx),
            // The driver used the wrong protocol, or submitted the steps out of order.
            _ => {
                self.refuse(a.to, "the provider's application sent an invalid state response", cx);
                self.abandon(a.to, "invalid response for this state transfer protocol", cx);
                cx.resolve_if_awaited(token, Err(SendRefusal::Withdrawn));
            }
        }
    }

    fn reject_stale_response(
        &mut self,
        a: &AnswerState,
        token: Option<SendToken>,
        cx: &mut Cx<'_>,
    ) {
        let (request, why) = (a.request, "the state request is no longer pending".into());
        cx.notify_app(AppEvent::StateAbandoned { request, why });
        cx.resolve_if_awaited(token, Err(SendRefusal::NotMember(a.to)));
    }

    /// Ends the wait for the application's state for `to`. Returns the request's id and STATE_RSP.
    pub(super) fn take_response(
        &mut self,
        to: Uuid,
        socket: Option<core::net::SocketAddr>,
        body: Body,
        cx: &Cx<'_>,
    ) -> Option<(u64, Message)> {
        let phase = self.serving.open.remove(&to)?;
        let RequestPhase::AwaitingApplication { request, boundary } = phase else { return None };
        let boundary = match cx.mutant(Mutant::StateCutTooLate) {
            true => SnapshotBoundary { digest: super::own_digest(cx), contents: None, ..boundary },
            false => boundary,
        };
        let mut m = boundary.to_response(self.settings.variant, to, socket, body);
        self.serving.add_attempt(to, &mut m);
        Some((request, m))
    }

    fn send_state_message(
        &mut self,
        a: &AnswerState,
        state: Option<&Bytes>,
        token: Option<SendToken>,
        cx: &mut Cx<'_>,
    ) {
        let body = Body::Bytes(state.cloned());
        let Some((request, mut m)) = self.take_response(a.to, None, body, cx) else { return };
        if let Some(why) = size::too_large(&m, cx) {
            return self.not_sent(a.to, token, why, cx);
        }
        if m.length() <= MAX_EXEMPT {
            cx.mark_if(Mark::StateBypassesFlowControl, || {
                let dest = Some(a.to);
                cx.ask_below(|reply| Query::SendCapacity { dest, oob: false, bytes: 0, reply })
                    .is_some_and(|capacity| !capacity.immediate)
            });
            exempt_from_flow_control(&mut m, a.to);
        }
        m.token = Some(cx.own_token_for(request, a.op));
        self.serving.sending.insert(request, (a.to, token));
        cx.send_down(m);
    }

    /// Handles the result of sending a state or chunk: admitted by flow control, or refused.
    pub(super) fn on_response_sent(
        &mut self,
        request: u64,
        how: Result<(), SendRefusal>,
        cx: &mut Cx<'_>,
    ) {
        if request & CHUNK_TOKEN_BIT != 0 {
            return self.on_chunk_sent(request, &how, cx);
        }
        let Some((to, token)) = self.serving.sending.remove(&request) else { return };
        match how {
            Ok(()) => {
                self.counters.states_sent += 1;
                cx.trace(|| Trace::State { what: "sent", with: to });
                suspend_stable(to, STABLE_SUSPENSION_AFTER_SEND, cx);
                cx.resolve_if_awaited(token, Ok(()));
            }
            Err(why) => self.not_sent(to, token, why, cx),
        }
    }

    fn not_sent(&mut self, to: Uuid, token: Option<SendToken>, why: SendRefusal, cx: &mut Cx<'_>) {
        match &why {
            SendRefusal::TooLarge { size, limit } => {
                let why = format!("cannot send a state of {size} bytes: the limit is {limit}");
                self.refuse(to, &why, cx);
            }
            // The requester cannot be notified.
            SendRefusal::NotMember(_) | SendRefusal::Closed => {}
            // The requester has sent another request since.
            _ if self.serving.open.contains_key(&to) => {}
            _ => self.refuse(to, "the provider's application abandoned the response", cx),
        }
        cx.resolve_if_awaited(token, Err(why));
    }

    /// Refuses a request with a STATE_EX that JGroups can decode.
    pub(super) fn refuse(&mut self, to: Uuid, why: &str, cx: &mut Cx<'_>) {
        self.counters.refused += 1;
        cx.trace(|| Trace::State { what: "refused", with: to });
        let exception = Exception {
            class: Some(String::from("java.lang.IllegalStateException")),
            message: Some(why.into()),
            ..Exception::default()
        };
        let mut body = BytesMut::new();
        Exception::encode_nullable(Some(&exception), &mut body);
        let body = Body::Bytes(Some(body.freeze()));
        let mut m = self.settings.variant.message(to, StreamingKind::Failure, None, None, body);
        self.serving.add_attempt(to, &mut m);
        exempt_from_flow_control(&mut m, to);
        cx.send_down(m);
    }
}

/// Suspends STABLE for a JGroups requester. It overwrites its windows with the digest, so later
/// messages must remain available for retransmission.
pub(super) fn suspend_stable(requester: Uuid, duration: Duration, cx: &mut Cx<'_>) {
    if !capabilities::is_rgroups(requester) {
        cx.raise(Dir::Down, StabilityEvent::SuspendStable(Suspension::State(requester), duration));
    }
}
