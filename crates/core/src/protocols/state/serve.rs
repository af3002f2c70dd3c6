//! The member that is asked for its state.
//!
//! A request waits until the history can be cut ([`super::cut`]). A member that is itself given a state
//! has nothing to give before that is over, as its application lacks what is held back for it. Both waits
//! end by time. Then the history is cut and the application asked. Several members are served side by
//! side, each with a cut of its own; of one member there is one request. A state in parts leaves as
//! [`super::outgoing`] says.

use super::cut::{Cut, History, Obstacle, PartialMessages};
use super::dialect::{Dialect, Said};
use super::fetch::Fetch;
use super::outgoing::{Outgoing, PART, exempt};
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
/// For so long no stability is reported while the application makes a state for a JGroups member.
const UNSTABLE: Duration = Duration::from_secs(10);
/// The same, from the moment when the state has left: until it has arrived.
const UNSTABLE_AFTER: Duration = Duration::from_secs(1);

/// A state in one message is control traffic up to this size, the default of `STATE.window`. Data
/// queued ahead of it may not be consumed until the requester has the state (decision 064).
const MAX_EXEMPT: usize = 2_000_000;

/// While a cut waits for a fragmented message, the requester is told after this delay, and then at
/// this interval.
const FIRST_NOTICE: Duration = Duration::from_millis(100);
const NOTICE_INTERVAL: Duration = Duration::from_millis(20);

/// Asks the requester to return the credit of the multicasts that it holds (docs/reference/wire-extensions.md).
fn delay_notice(dialect: Dialect, to: Uuid) -> Message {
    let mut m = dialect.message(to, StreamingKind::Failure, None, None, Body::Empty);
    m.flags |= Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC | Flags::DONT_BUNDLE;
    m
}

/// Who is being served.
#[derive(Debug, Default)]
pub(super) struct Serving {
    pub(super) open: BTreeMap<Uuid, Step>,
    /// The last attempt that each reader has spoken of.
    pub(super) attempts: BTreeMap<Uuid, u64>,
    /// States that flow control has not admitted yet: for whom, and who waits for it.
    sending: BTreeMap<u64, (Uuid, Option<SendToken>)>,
    last_request: u64,
}

#[derive(Debug)]
pub(super) enum Step {
    /// The cut has to wait, at most until then.
    Waiting {
        /// What the asking member had.
        wanted: Digest,
        partial: PartialMessages,
        until: Time,
        /// The earliest time to ask the requester for credit again.
        notify_at: Time,
    },
    /// The application was asked.
    Asked { request: u64, cut: Cut },
    /// Its state is on the way in parts.
    Giving(Outgoing),
}

impl Serving {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// How many states the application is making.
    fn in_the_making(&self) -> usize {
        self.open.values().filter(|s| !matches!(s, Step::Waiting { .. })).count()
    }

    /// Who is served and has left.
    pub(super) fn gone(&mut self, view: &View) -> Vec<Uuid> {
        self.attempts.retain(|m, _| view.contains(*m));
        self.open.keys().copied().filter(|m| !view.contains(*m)).collect()
    }

    /// The answers that flow control has not admitted are answered no more.
    pub(super) fn close(&mut self) -> Vec<SendToken> {
        let sending = core::mem::take(&mut self.sending);
        self.attempts.clear();
        sending.into_values().filter_map(|(_, token)| token).collect()
    }
}

impl StateTransfer {
    /// STATE_REQ.
    pub(super) fn requested(&mut self, src: Uuid, h: &Said, m: &Message, cx: &mut Cx<'_>) {
        if !cx.is_member(src) || src == cx.local() {
            return cx.drop_from_peer(DropReason::NotAMember, Some(src));
        }
        self.counters.requests_received += 1;
        match self.serving.open.get(&src) {
            // It has begun anew: it had given up before there was an answer, or the end of one.
            Some(Step::Asked { .. } | Step::Giving(_)) => {
                self.abandon(src, "it is asked for anew", cx);
            }
            Some(Step::Waiting { .. }) | None => {}
        }
        let flush = match cx.ask_below(|reply| Query::Barrier(reply)) {
            Some((flush, _)) => flush,
            _ => FLUSH_TIMEOUT,
        };
        let wanted = h.digest.as_ref().and_then(Digest::from_wire).unwrap_or_default();
        let until = cx.now + flush;
        let partial = PartialMessages::read(m);
        self.serving.open.insert(
            src,
            Step::Waiting { wanted, partial, until, notify_at: cx.now + FIRST_NOTICE },
        );
        if cx.armed(FLUSH).is_none_or(|at| at > until) {
            cx.arm(FLUSH, until);
        }
    }

    /// At the end of a turn: cuts for those whose wait is over.
    pub(super) fn cut_where_possible(&mut self, cx: &mut Cx<'_>) {
        if !self.serving.open.values().any(|s| matches!(s, Step::Waiting { .. })) {
            return;
        }
        if matches!(self.fetch, Fetch::Asking(_)) {
            return self.wait_for_own_state(cx);
        }
        let history = History::now(cx);
        let mut refused = Vec::new();
        let mut next: Option<Time> = None;
        let mut places = self.settings.max_pool.saturating_sub(self.serving.in_the_making());
        for (requester, step) in &mut self.serving.open {
            let Step::Waiting { wanted, partial, until, notify_at } = step else { continue };
            match history.obstacle(*requester, wanted, partial, &self.contained, cx) {
                Some(obstacle) if cx.now < *until => {
                    let mut wake = *until;
                    if matches!(obstacle, Obstacle::Torn(_)) {
                        if cx.now >= *notify_at {
                            *notify_at = cx.now + NOTICE_INTERVAL;
                            cx.send_down(delay_notice(self.settings.dialect, *requester));
                        }
                        wake = wake.min(*notify_at);
                    }
                    next = Some(next.map_or(wake, |n| n.min(wake)));
                    continue;
                }
                Some(Obstacle::Torn(of)) => {
                    let why = format!(
                        "a large message of {of} that belongs into its state is not complete"
                    );
                    refused.push((*requester, why));
                    continue;
                }
                Some(Obstacle::Ahead) => {
                    let why = "a message out of band has overtaken others that it still waits for";
                    refused.push((*requester, why.into()));
                    continue;
                }
                Some(Obstacle::HeldForView) => {
                    refused.push((*requester, "it holds multicasts for a pending view".into()));
                    continue;
                }
                Some(Obstacle::Passing) | None => {}
            }
            if places == 0 {
                // It has its turn when another one is done.
                continue;
            }
            places -= 1;
            self.serving.last_request += 1;
            let request = self.serving.last_request;
            if !capabilities::is_rgroups(*requester) {
                // It will replace its windows by the digest, and must still find what follows.
                cx.raise(
                    Dir::Down,
                    StabilityEvent::SuspendStable(Suspension::State(*requester), UNSTABLE),
                );
            }
            cx.trace(|| Trace::State { what: "cut", with: *requester });
            cx.notify_app(AppEvent::StateRequested { request, by: *requester });
            let digest = self.contained.added_to(history.digest_for(*requester, wanted));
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

    /// This member waits for a state itself: who has waited for it long enough asks another one.
    fn wait_for_own_state(&mut self, cx: &mut Cx<'_>) {
        let waiting = self.serving.open.iter().filter_map(|(m, s)| match s {
            Step::Waiting { until, .. } => Some((*m, *until)),
            Step::Asked { .. } | Step::Giving(_) => None,
        });
        let (late, others): (Vec<_>, Vec<_>) = waiting.partition(|(_, until)| *until <= cx.now);
        for (m, _) in late {
            self.serving.open.remove(&m);
            self.refuse(m, "it waits for a state itself", cx);
        }
        if let Some(at) = others.into_iter().map(|(_, until)| until).min() {
            cx.arm(FLUSH, at);
        }
    }

    /// The application has an answer, or a part of one.
    pub(super) fn answer_request(&mut self, a: &AnswerState, cx: &mut Cx<'_>) {
        let token = a.op.map(|op| cx.app_token(op));
        let dialect = self.settings.dialect;
        let begun = match self.serving.open.get(&a.to) {
            Some(Step::Asked { request, .. }) if *request == a.request => false,
            Some(Step::Giving(out)) if out.request == a.request => true,
            Some(Step::Asked { .. } | Step::Giving(_) | Step::Waiting { .. }) | None => {
                return self.too_late(a, token, cx);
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
                self.give_whole(a, state.as_ref(), token, cx);
            }
            (StateAnswer::Whole(state), Dialect::Streamed, false) => {
                self.begin_stream(a.to, None, true, cx);
                self.give_part(a.to, &state.clone().unwrap_or_default(), cx);
                self.give_end(a.to, token, cx);
            }
            (StateAnswer::Begins { socket }, Dialect::Streamed | Dialect::Socket, false) => {
                self.begin_stream(a.to, *socket, false, cx);
            }
            (StateAnswer::Part(bytes), Dialect::Streamed, true) => {
                self.give_part(a.to, bytes, cx);
            }
            (StateAnswer::Ends, _, true) => self.give_end(a.to, token, cx),
            // The driver mixes up its protocols or the order of its calls.
            (
                StateAnswer::Whole(_)
                | StateAnswer::Begins { .. }
                | StateAnswer::Part(_)
                | StateAnswer::Ends,
                ..,
            ) => {
                self.refuse(a.to, "its application answers in a wrong way", cx);
                self.abandon(a.to, "that is no answer for this protocol", cx);
                if let Some(token) = token {
                    cx.resolve(token, Err(SendRefusal::Withdrawn));
                }
            }
        }
    }

    fn too_late(&mut self, a: &AnswerState, token: Option<SendToken>, cx: &mut Cx<'_>) {
        let (request, why) = (a.request, "the other member has left or was answered".into());
        cx.notify_app(AppEvent::StateAbandoned { request, why });
        if let Some(token) = token {
            cx.resolve(token, Err(SendRefusal::NotMember(a.to)));
        }
    }

    fn give_whole(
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

    /// Flow control has admitted a state, or it could not be sent.
    pub(super) fn answer_sent(
        &mut self,
        request: u64,
        how: Result<(), SendRefusal>,
        cx: &mut Cx<'_>,
    ) {
        if request & PART != 0 {
            return self.part_left(request, &how, cx);
        }
        let Some((to, token)) = self.serving.sending.remove(&request) else { return };
        match how {
            Ok(()) => {
                self.counters.states_sent += 1;
                cx.trace(|| Trace::State { what: "sent", with: to });
                if !capabilities::is_rgroups(to) {
                    cx.raise(
                        Dir::Down,
                        StabilityEvent::SuspendStable(Suspension::State(to), UNSTABLE_AFTER),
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
                self.refuse(to, &format!("its state has {size} bytes, the limit is {limit}"), cx);
            }
            // Nobody is there to be told.
            SendRefusal::NotMember(_) | SendRefusal::Closed => {}
            SendRefusal::WouldBlock { .. }
            | SendRefusal::NotSent { .. }
            | SendRefusal::Withdrawn
            | SendRefusal::NoRsvp
            | SendRefusal::NoService(_)
            | SendRefusal::Dropped
            | SendRefusal::NotPrimary
            | SendRefusal::TooManyCalls { .. } => {
                self.refuse(to, "its application gave the answer up", cx)
            }
        }
        if let Some(token) = token {
            cx.resolve(token, Err(why));
        }
    }

    /// STATE_EX, as JGroups reads it.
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
