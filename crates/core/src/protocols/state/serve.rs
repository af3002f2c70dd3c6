//! The provider's side of a state transfer.
//!
//! A request waits until the provider can take a cut, that is, fix the seqnos that the state
//! includes ([`super::cut`]). It also waits while this member is fetching a state itself, because
//! its application has not yet seen the messages buffered during that fetch. Both waits have a
//! timeout. The provider then takes the cut and requests the state from the application.
//!
//! Several requesters are served concurrently, each with its own cut and at most one request.
//! [`super::outgoing`] sends streamed states.

use super::cut::{Cut, DeliveryProgress, Obstacle, PartialMessages};
use super::dialect::{Dialect, ParsedHeader};
use super::fetch::Fetch;
use super::outgoing::{CHUNK_TOKEN_BIT, Outgoing, exempt};
use super::{FLUSH, StateTransfer};
use crate::stack::app::{AnswerState, StateAnswer};
use crate::stack::size;
use crate::types::capabilities;
use crate::types::suspensions::Suspension;
use crate::wire::header::StreamingKind;
use crate::wire::{Body, Exception, Flags};
use crate::{
    AppEvent, Cx, Digest, Dir, DropReason, Message, Query, SendRefusal, SendToken, StabilityEvent,
    Time, Trace, Uuid, View,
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
const STABLE_SUSPENSION: Duration = Duration::from_secs(10);
/// How long STABLE remains suspended after the state was sent, to cover its transit.
const STABLE_SUSPENSION_AFTER_SEND: Duration = Duration::from_secs(1);

/// The maximum size, in bytes, up to which a state that is sent in one message is exempt from flow
/// control. It equals the default of `STATE.window`. Without the exemption the transfer could
/// deadlock: the state would wait for the credit of earlier messages, which the requester may not
/// consume until it has the state (decision 064).
const MAX_EXEMPT: usize = 2_000_000;

/// While a cut waits for a fragmented message, the requester is notified after this delay, and then
/// every [`NOTICE_INTERVAL`].
const FIRST_NOTICE: Duration = Duration::from_millis(100);
const NOTICE_INTERVAL: Duration = Duration::from_millis(20);

/// Builds a notice that asks the requester to return the flow-control credit of the multicasts that
/// it has buffered, so that the sender of an incomplete message can send the remaining fragments.
/// The notice is an unreliable STATE_EX, whereas a refusal is a reliable one
/// (docs/reference/wire-extensions.md).
fn delay_notice(dialect: Dialect, to: Uuid) -> Message {
    let mut m = dialect.message(to, StreamingKind::Failure, None, None, Body::Empty);
    m.flags |= Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC | Flags::DONT_BUNDLE;
    m
}

/// The requests that this member is serving.
#[derive(Debug, Default)]
pub(super) struct Serving {
    /// The progress of each requester's pending request.
    pub(super) open: BTreeMap<Uuid, Step>,
    /// The id of the latest fetch attempt seen from each requester, used to ignore stale window
    /// updates.
    pub(super) attempts: BTreeMap<Uuid, u64>,
    /// State messages that still wait for flow-control credit, keyed by request id, with the
    /// requester and the token that completes the application's send.
    sending: BTreeMap<u64, (Uuid, Option<SendToken>)>,
    last_request: u64,
}

/// The phase of a request at the provider.
#[derive(Debug)]
pub(super) enum Step {
    /// The request waits for a cut, at most until `until`.
    Waiting {
        /// The requester's digest at the time of its request.
        requester_delivered: Digest,
        /// The fragmented multicasts whose first fragments the requester had at that time.
        partial: PartialMessages,
        until: Time,
        /// The earliest time to ask the requester for credit again.
        notify_at: Time,
    },
    /// The state was requested from the application.
    Asked { request: u64, cut: Cut },
    /// The state is being streamed.
    Streaming(Outgoing),
}

impl Serving {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// Returns the number of requests that occupy a slot of `max_pool`.
    fn in_progress(&self) -> usize {
        self.open.values().filter(|s| !matches!(s, Step::Waiting { .. })).count()
    }

    /// Returns the requesters that are not in `view`, and forgets their attempts.
    pub(super) fn take_departed(&mut self, view: &View) -> Vec<Uuid> {
        self.attempts.retain(|m, _| view.contains(*m));
        self.open.keys().copied().filter(|m| !view.contains(*m)).collect()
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
        self.counters.requests_received += 1;
        match self.serving.open.get(&src) {
            // The requester gave up on its previous request before the response was complete.
            Some(Step::Asked { .. } | Step::Streaming(_)) => {
                self.abandon(src, "superseded by a new request", cx);
            }
            Some(Step::Waiting { .. }) | None => {}
        }
        let flush = match cx.ask_below(|reply| Query::Barrier(reply)) {
            Some((flush, _)) => flush,
            _ => FLUSH_TIMEOUT,
        };
        let requester_delivered = h.digest.as_ref().and_then(Digest::from_wire).unwrap_or_default();
        let until = cx.now + flush;
        let partial = PartialMessages::read(m);
        self.serving.open.insert(
            src,
            Step::Waiting { requester_delivered, partial, until, notify_at: cx.now + FIRST_NOTICE },
        );
        if cx.armed(FLUSH).is_none_or(|at| at > until) {
            cx.arm(FLUSH, until);
        }
    }

    /// Takes a cut for each waiting request that is ready. Runs at the end of a turn (one
    /// event-loop iteration).
    pub(super) fn cut_where_possible(&mut self, cx: &mut Cx<'_>) {
        if !self.serving.open.values().any(|s| matches!(s, Step::Waiting { .. })) {
            return;
        }
        if matches!(self.fetch, Fetch::Fetching(_)) {
            return self.wait_for_own_state(cx);
        }
        let progress = DeliveryProgress::now(cx);
        let mut refused = Vec::new();
        let mut next: Option<Time> = None;
        let mut free_slots = self.settings.max_pool.saturating_sub(self.serving.in_progress());
        for (requester, step) in &mut self.serving.open {
            let Step::Waiting { requester_delivered, partial, until, notify_at } = step else {
                continue;
            };
            match progress.obstacle(*requester, requester_delivered, partial, &self.contained, cx) {
                Some(obstacle) if cx.now < *until => {
                    let mut wake = *until;
                    if matches!(obstacle, Obstacle::MissedFragments(_)) {
                        if cx.now >= *notify_at {
                            *notify_at = cx.now + NOTICE_INTERVAL;
                            cx.send_down(delay_notice(self.settings.dialect, *requester));
                        }
                        wake = wake.min(*notify_at);
                    }
                    next = Some(next.map_or(wake, |n| n.min(wake)));
                    continue;
                }
                Some(Obstacle::MissedFragments(of)) => {
                    let why = format!(
                        "a fragmented message from {of} that the state needs is incomplete"
                    );
                    refused.push((*requester, why));
                    continue;
                }
                Some(Obstacle::OobOutOfOrder) => {
                    let why =
                        "an OOB message was delivered ahead of messages that are still missing";
                    refused.push((*requester, why.into()));
                    continue;
                }
                Some(Obstacle::HeldForView) => {
                    refused.push((*requester, "multicasts are held for a pending view".into()));
                    continue;
                }
                Some(Obstacle::Transient) | None => {}
            }
            if free_slots == 0 {
                // The request stays queued until another transfer ends.
                continue;
            }
            free_slots -= 1;
            self.serving.last_request += 1;
            let request = self.serving.last_request;
            if !capabilities::is_rgroups(*requester) {
                // A JGroups requester overwrites its windows with the digest, so later messages
                // must remain available for retransmission.
                cx.raise(
                    Dir::Down,
                    StabilityEvent::SuspendStable(Suspension::State(*requester), STABLE_SUSPENSION),
                );
            }
            cx.trace(|| Trace::State { what: "cut", with: *requester });
            cx.notify_app(AppEvent::StateRequested { request, by: *requester });
            let digest =
                self.contained.added_to(progress.digest_for(*requester, requester_delivered));
            let contents = Some(self.contained.contents.capped(&digest, cx.group().members()));
            let cut = Cut { digest, applied: self.contained.applied.numbers(), contents };
            *step = Step::Asked { request, cut };
        }
        for (requester, why) in refused {
            self.serving.open.remove(&requester);
            self.refuse(requester, &why, cx);
        }
        match next {
            Some(at) => cx.arm(FLUSH, at),
            None => cx.disarm(FLUSH),
        }
    }

    /// Refuses the requests that time out while this member is fetching a state itself. Their
    /// requesters then try another member.
    fn wait_for_own_state(&mut self, cx: &mut Cx<'_>) {
        let waiting = self.serving.open.iter().filter_map(|(m, s)| match s {
            Step::Waiting { until, .. } => Some((*m, *until)),
            Step::Asked { .. } | Step::Streaming(_) => None,
        });
        let (late, others): (Vec<_>, Vec<_>) = waiting.partition(|(_, until)| *until <= cx.now);
        for (m, _) in late {
            self.serving.open.remove(&m);
            self.refuse(m, "the provider is fetching a state itself", cx);
        }
        if let Some(at) = others.into_iter().map(|(_, until)| until).min() {
            cx.arm(FLUSH, at);
        }
    }

    /// Handles the application's response to a request, or one step of a streamed response.
    pub(super) fn answer_request(&mut self, a: &AnswerState, cx: &mut Cx<'_>) {
        let token = a.op.map(|op| cx.app_token(op));
        let dialect = self.settings.dialect;
        let begun = match self.serving.open.get(&a.to) {
            Some(Step::Asked { request, .. }) if *request == a.request => false,
            Some(Step::Streaming(out)) if out.request == a.request => true,
            Some(Step::Asked { .. } | Step::Streaming(_) | Step::Waiting { .. }) | None => {
                return self.reject_stale_response(a, token, cx);
            }
        };
        match (&a.answer, dialect, begun) {
            (StateAnswer::Refused(why), ..) => {
                self.refuse(a.to, why, cx);
                self.serving.open.remove(&a.to);
                if let Some(token) = token {
                    cx.resolve(token, Ok(()));
                }
            }
            (StateAnswer::Whole(state), Dialect::Whole, false) => {
                self.send_state_message(a, state.as_ref(), token, cx);
            }
            (StateAnswer::Whole(state), Dialect::Streamed, false) => {
                self.begin_stream(a.to, None, true, cx);
                self.queue_chunk(a.to, &state.clone().unwrap_or_default(), cx);
                self.queue_end(a.to, token, cx);
            }
            (StateAnswer::Begins { socket }, Dialect::Streamed | Dialect::Socket, false) => {
                self.begin_stream(a.to, *socket, false, cx);
            }
            (StateAnswer::Part(bytes), Dialect::Streamed, true) => {
                self.queue_chunk(a.to, bytes, cx);
            }
            (StateAnswer::Ends, _, true) => self.queue_end(a.to, token, cx),
            // The driver used the wrong protocol, or submitted the steps out of order.
            (
                StateAnswer::Whole(_)
                | StateAnswer::Begins { .. }
                | StateAnswer::Part(_)
                | StateAnswer::Ends,
                ..,
            ) => {
                self.refuse(a.to, "the provider's application responded incorrectly", cx);
                self.abandon(a.to, "invalid response for this state transfer protocol", cx);
                if let Some(token) = token {
                    cx.resolve(token, Err(SendRefusal::Withdrawn));
                }
            }
        }
    }

    fn reject_stale_response(
        &mut self,
        a: &AnswerState,
        token: Option<SendToken>,
        cx: &mut Cx<'_>,
    ) {
        let (request, why) = (a.request, "the request is no longer pending".into());
        cx.notify_app(AppEvent::StateAbandoned { request, why });
        if let Some(token) = token {
            cx.resolve(token, Err(SendRefusal::NotMember(a.to)));
        }
    }

    fn send_state_message(
        &mut self,
        a: &AnswerState,
        state: Option<&Bytes>,
        token: Option<SendToken>,
        cx: &mut Cx<'_>,
    ) {
        let Some(Step::Asked { request, cut }) = self.serving.open.remove(&a.to) else { return };
        #[cfg(feature = "mutants")]
        let cut = match cx.mutant(crate::stack::mutants::Mutant::StateCutTooLate) {
            true => Cut { digest: super::own_digest(cx), contents: None, ..cut },
            false => cut,
        };
        let mut m = cut.answer(Dialect::Whole, a.to, None, Body::Bytes(state.cloned()));
        if let Some(why) = size::too_large(&m, cx) {
            return self.not_sent(a.to, token, why, cx);
        }
        if m.length() <= MAX_EXEMPT {
            exempt(&mut m, a.to);
        }
        m.token = Some(cx.own_token_for(request, a.op));
        self.serving.sending.insert(request, (a.to, token));
        cx.send_down(m);
    }

    /// Handles the result of sending a state or chunk: admitted by flow control, or refused.
    pub(super) fn answer_sent(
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
                if !capabilities::is_rgroups(to) {
                    cx.raise(
                        Dir::Down,
                        StabilityEvent::SuspendStable(
                            Suspension::State(to),
                            STABLE_SUSPENSION_AFTER_SEND,
                        ),
                    );
                }
                if let Some(token) = token {
                    cx.resolve(token, Ok(()));
                }
            }
            Err(why) => self.not_sent(to, token, why, cx),
        }
    }

    fn not_sent(&mut self, to: Uuid, token: Option<SendToken>, why: SendRefusal, cx: &mut Cx<'_>) {
        match &why {
            SendRefusal::TooLarge { size, limit } => {
                self.refuse(to, &format!("the state has {size} bytes; the limit is {limit}"), cx);
            }
            // The requester cannot be notified.
            SendRefusal::NotMember(_) | SendRefusal::Closed => {}
            SendRefusal::WouldBlock { .. }
            | SendRefusal::NotSent { .. }
            | SendRefusal::Withdrawn
            | SendRefusal::NoRsvp
            | SendRefusal::NoService(_)
            | SendRefusal::Dropped
            | SendRefusal::NotPrimary
            | SendRefusal::TooManyCalls { .. } => {
                self.refuse(to, "the provider's application abandoned the response", cx)
            }
        }
        if let Some(token) = token {
            cx.resolve(token, Err(why));
        }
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
        let mut m = self.settings.dialect.message(to, StreamingKind::Failure, None, None, body);
        exempt(&mut m, to);
        cx.send_down(m);
    }
}
