//! The target's side of RPC, which tracks the requests that the application is handling.
//!
//! Each well-formed request is emitted to the application once and gets one response, even if it
//! arrives twice. A request is consumed when the application responds, so flow control bounds the
//! unanswered ones. Those without flow control have limits, beyond which they are `Overloaded`.
//!
//! Requests that a fetched
//! state supersedes (`Hints::IN_STATE`, `Hints::MISSING_FROM_STATE`) are not executed. The control
//! requests of services built on RPC are exempt, because no state contains them.

use super::client::correlator;
use super::clock::PeerClock;
use super::control::Control;
use super::forms::{PayloadFormat, Timing};
use super::last_ids::LastIds;
use super::seen::RequestDeduplicator;
use super::{
    Abandoned, CallAnswer, Failure, MAX_RUNNING, MAX_RUNNING_BYTES, NotExecuted, Reply, Requested,
    Respond, SERVICE, forms,
};
use crate::stack::size;
use crate::types::capabilities;
use crate::types::message::{CallRole, DirectCall};
use crate::types::small_map::SmallMap;
use crate::wire::foreign::OpaquePayload;
use crate::wire::header::{CorrelatorHeader, CorrelatorKind};
use crate::wire::session::RouteHash;
use crate::wire::{Body, Flags, Hints, ProtId};
use crate::{
    AnyValue, AppEvent, Command, Consumed, Cx, Dir, Disposition, Message, MessageBatch,
    MessageList, Notice, PeerChange, Pool, Receipt, RouteEvent, ServiceRequest, Time, Uuid, VecMap,
    ViewChange, ViewId, wire,
};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// The running requests of all callers.
#[derive(Debug, Default)]
pub(crate) struct RpcServer {
    /// The last local id assigned to a request.
    last: u64,
    running: SmallMap<u64, Running>,
    /// The keys of the requests in `running` that can be cancelled, by their caller and its id of the RPC.
    cancellable: SmallMap<(Uuid, i64), u64>,
    clocks: VecMap<Uuid, PeerClock>,
    phase: Phase,
    /// The number and the size of the requests in `running` that were sent without flow control.
    exempt: usize,
    exempt_bytes: u64,
    /// The request ids seen from each caller, for deduplication, by [`lane`].
    seen: [RequestDeduplicator; 4],
    /// The last ids of the direct requests. A session delivers those at most once.
    seen_direct: RequestDeduplicator,
    counters: Counters,
}

/// Takes the place of a method's hash in the route of the responses that refuse a request.
const REFUSALS: u64 = 0;

/// What the application has declared with [`Serve`](super::Serve).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Undeclared,
    Serving,
    Draining,
}

/// Statistics of received requests.
#[derive(Debug, Default)]
struct Counters {
    requests: u64,
    duplicates: u64,
    unreadable: u64,
    overloaded: u64,
    answered_late: u64,
    abandoned: u64,
}

/// A request to which the application has not responded yet.
#[derive(Debug)]
struct Running {
    to: Caller,
    /// The time from which the caller certainly waits no longer: its timeout after the arrival. This
    /// needs no estimate of its clock.
    respond_by: Option<Time>,
    bytes: u64,
    receipt: Receipt,
    /// Whether the request was sent without flow control.
    is_exempt: bool,
    /// The view at the request's arrival, if the caller's departure from a later one abandons it.
    abandoned_after: Option<ViewId>,
    is_cancelled: bool,
}

/// The destination and format of a response.
#[derive(Clone, Copy, Debug)]
struct Caller {
    member: Uuid,
    /// The caller's id of the RPC, or 0 if no response is expected.
    id: i64,
    payload_format: PayloadFormat,
    flags: Flags,
    /// The hash of the method's route, or 0 if the request is malformed.
    method: RouteHash,
    /// The caller's deadline on this member's clock, if it is known.
    until: Option<Time>,
}

/// A response to one of this member's own RPCs, which needs no message.
#[derive(Debug)]
pub(crate) struct LocalResponse {
    pub(crate) id: i64,
    pub(crate) answer: CallAnswer,
}

impl RpcServer {
    /// Handles a request from `from`. An immediate response is sent, or returned if the caller is
    /// this member. Either way, this type reports the consumption of `m`.
    pub(crate) fn request(
        &mut self,
        from: Uuid,
        header: &CorrelatorHeader,
        m: &Message,
        cx: &mut Cx<'_>,
    ) -> Option<LocalResponse> {
        let local = cx.local();
        let excluded = header.excluded.iter().flatten().any(|a| a.uuid() == Some(local));
        if excluded {
            consume(from, m.receipt, Disposition::Handled, cx);
            return None;
        }
        // Only a JGroups caller expects an administrative member to respond to a multicast.
        if capabilities::is_administrative(local)
            && m.is_multicast()
            && capabilities::is_rgroups(from)
        {
            return None;
        }
        let is_direct = m.hints.contains(Hints::DIRECT);
        if header.request != 0
            && !is_direct
            && !self.seen[lane(m)].insert_if_new(from, header.request)
        {
            self.counters.duplicates += 1;
            consume(from, m.receipt, Disposition::Handled, cx);
            return None;
        }
        let (payload_format, read) =
            forms::read_request(capabilities::is_rgroups(from), &m.body, cx.group().decoders);
        let method = read.as_ref().map_or(0, |request| request.invocation.route_hash());
        if header.request != 0 && is_direct {
            self.seen_direct.record_direct(from, method, header.request);
        }
        let caller = Caller {
            member: from,
            id: header.request,
            payload_format,
            flags: m.flags,
            method,
            until: None,
        };
        if m.hints.contains(Hints::IN_STATE) {
            return caller.finish(m.receipt, CallAnswer::Failed(Failure::CoveredByState), cx);
        }
        let Some(forms::Request { invocation, timing, headers }) = read else {
            self.counters.unreadable += 1;
            return caller.refuse_unreadable(m, cx);
        };
        if m.hints.contains(Hints::MISSING_FROM_STATE) {
            return caller.refuse(m.receipt, invocation.number(), Failure::MissingFromState, cx);
        }
        let bytes = m.length() as u64;
        let is_exempt = m.receipt.pool == Pool::Exempt;
        if is_exempt {
            let fits = self.exempt == 0 || self.exempt_bytes + bytes <= MAX_RUNNING_BYTES;
            if self.exempt >= MAX_RUNNING || !fits {
                self.counters.overloaded += 1;
                return caller.refuse(m.receipt, invocation.number(), Failure::Overloaded, cx);
            }
            self.exempt += 1;
            self.exempt_bytes += bytes;
        }
        self.counters.requests += 1;
        self.last += 1;
        let awaited = caller.id != 0;
        let is_ordered = m.ordered.is_some();
        let mut running = Running {
            to: caller,
            respond_by: None,
            bytes,
            receipt: m.receipt,
            is_exempt,
            abandoned_after: None,
            is_cancelled: false,
        };
        let mut until = None;
        // A one-way call has no deadline once it is sent.
        if let (Some(timing), true) = (timing, awaited) {
            running.respond_by = Some(cx.now + timing.timeout);
            // Replicas would diverge if only some of them executed an ordered request.
            if is_ordered {
                until = running.respond_by;
            } else {
                until = Some(self.deadline(from, timing, cx));
                self.cancellable.insert((from, caller.id), self.last);
                if !timing.may_end_early {
                    running.abandoned_after = cx.group().view.as_ref().map(|view| view.id);
                }
            }
        }
        running.to.until = until;
        self.running.insert(self.last, running);
        let requested = Requested {
            request: self.last,
            from,
            invocation,
            until,
            timeout: timing.map(|timing| timing.timeout),
            queueing: timing.map(|timing| timing.queueing).unwrap_or_default(),
            awaited,
            oob: m.has(Flags::OOB),
            multicast: m.is_multicast(),
            is_ordered,
            length: bytes as usize,
            headers,
        };
        let notice = Notice::new(SERVICE, requested);
        cx.notify_app(AppEvent::Notice(Notice { fallback: Some(no_such_method), ..notice }));
        None
    }

    /// Returns the deadline of a request that has just arrived, on this member's clock.
    fn deadline(&mut self, from: Uuid, timing: Timing, cx: &mut Cx<'_>) -> Time {
        if from == cx.local() {
            return timing.began + timing.timeout;
        }
        let clock = self.clocks.entry(from).or_default();
        let transit = clock.observe(cx.now, timing.began);
        if clock.should_probe(cx.now, transit) {
            Control::ClockProbe { asked: cx.now }.send(from, cx);
        }
        cx.now + timing.timeout.saturating_sub(transit)
    }

    pub(super) fn on_clock_reply(&mut self, from: Uuid, asked: Time, replied: Time, now: Time) {
        self.clocks.entry(from).or_default().on_reply(now, asked, replied);
    }

    /// Handles the cancellation of the RPC `id` by its caller.
    #[cold]
    pub(super) fn cancel(&mut self, from: Uuid, id: i64, cx: &mut Cx<'_>) {
        let Some(request) = self.cancellable.remove(&(from, id)) else {
            return cx.raise(Dir::Down, RouteEvent::CancelReply { caller: from, id });
        };
        let Some(running) = self.running.get_mut(&request) else { return };
        running.is_cancelled = true;
        running.abandoned_after = None;
        self.counters.abandoned += 1;
        cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, Abandoned { request })));
    }

    /// Handles [`Serve::ReturnCredit`](super::Serve::ReturnCredit).
    pub(super) fn return_credit(&mut self, request: u64, cx: &mut Cx<'_>) {
        let Some(running) = self.running.get_mut(&request) else { return };
        if running.receipt.pool == Pool::Exempt {
            return;
        }
        // The acknowledgement of the request still waits for the response.
        let receipt @ Receipt { rsvp, segment_id, .. } = running.receipt;
        running.receipt = Receipt { rsvp, segment_id, ..Receipt::default() };
        let credit = Receipt { rsvp: false, segment_id: 0, ..receipt };
        cx.mark_consumed(Consumed::one(running.to.member, credit));
    }

    /// Handles [`Serve::Start`](super::Serve::Start).
    #[cold]
    pub(super) fn start(&mut self, cx: &mut Cx<'_>) {
        self.enter(Phase::Serving, cx);
    }

    /// Handles [`Serve::Drain`](super::Serve::Drain).
    #[cold]
    pub(super) fn drain(&mut self, cx: &mut Cx<'_>) {
        self.enter(Phase::Draining, cx);
    }

    fn enter(&mut self, phase: Phase, cx: &mut Cx<'_>) {
        if self.phase == phase || self.phase == Phase::Draining {
            return;
        }
        self.phase = phase;
        for member in cx.group().members().to_vec() {
            self.greet(member, cx);
        }
    }

    /// Sends `member` the control message with which this member's phase begins.
    fn greet(&self, member: Uuid, cx: &mut Cx<'_>) {
        if member == cx.local() || !capabilities::is_rgroups(member) {
            return;
        }
        match self.phase {
            Phase::Undeclared => {}
            Phase::Serving => Control::ClockProbe { asked: cx.now }.send(member, cx),
            Phase::Draining => Control::Draining(self.last_ids(member)).send(member, cx),
        }
    }

    /// Returns the highest ids of the requests that have arrived from `caller`.
    pub(super) fn last_ids(&self, caller: Uuid) -> LastIds {
        let indirect = self.seen.iter().map(|seen| seen.highest(caller)).max().unwrap_or(0);
        LastIds { indirect, direct: self.seen_direct.direct_ids(caller) }
    }

    /// Handles the application's response. It is discarded if the caller waits no longer.
    pub(crate) fn answer(
        &mut self,
        request: u64,
        answer: CallAnswer,
        cx: &mut Cx<'_>,
    ) -> Option<LocalResponse> {
        let running = self.running.remove(&request)?;
        self.cancellable.remove(&(running.to.member, running.to.id));
        if running.is_exempt {
            self.exempt -= 1;
            self.exempt_bytes -= running.bytes;
        }
        if answer == CallAnswer::Failed(Failure::Overloaded) {
            self.counters.overloaded += 1;
        }
        if running.is_cancelled || running.respond_by.is_some_and(|at| at <= cx.now) {
            consume(running.to.member, running.receipt, disposition_of(&answer), cx);
            self.counters.answered_late += 1;
            return None;
        }
        running.to.finish(running.receipt, answer, cx)
    }

    #[cold]
    pub(crate) fn install(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        self.seen.iter_mut().for_each(|seen| seen.install(view));
        self.seen_direct.install(view);
        self.clocks.retain(|member, _| cx.is_member(*member));
        let mut abandoned = Vec::new();
        for running in self.running.values() {
            // A view that was held during a state transfer may be older than the request.
            let is_newer = running.abandoned_after.is_some_and(|arrival| arrival.id < view.id.id);
            if is_newer && !view.contains(running.to.member) {
                abandoned.push((running.to.member, running.to.id));
            }
        }
        for (caller, id) in abandoned {
            self.cancel(caller, id, cx);
        }
        if self.phase != Phase::Undeclared {
            for member in view.members.iter() {
                if view.peer(*member) != PeerChange::Continuing {
                    self.greet(*member, cx);
                }
            }
        }
    }

    pub(crate) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("requests", c.requests);
        out("requests_running", self.running.len() as u64);
        out("requests_duplicate", c.duplicates);
        out("requests_unreadable", c.unreadable);
        out("requests_overloaded", c.overloaded);
        out("requests_answered_late", c.answered_late);
        out("requests_abandoned", c.abandoned);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let mut exempt = 0;
        let mut exempt_bytes = 0;
        for running in self.running.values().filter(|running| running.is_exempt) {
            exempt += 1;
            exempt_bytes += running.bytes;
        }
        for (key, request) in self.cancellable.iter() {
            let caller =
                self.running.get(request).map(|running| (running.to.member, running.to.id));
            check.require(caller == Some(*key), "a cancellable request is running");
        }
        check.total(self.exempt, exempt, "requests without credit");
        check.total(self.exempt_bytes, exempt_bytes, "bytes without credit");
        self.seen.iter().for_each(|seen| seen.check_invariants(check));
        self.seen_direct.check_invariants(check);
    }
}

/// Returns the index of the deduplicator for a request. A deduplicator takes a very late request for
/// a duplicate, so requests that can overtake each other without limit must not share one. For
/// example, a state transfer holds multicasts and views while unicasts pass.
fn lane(request: &Message) -> usize {
    let overtaking = Flags::OOB | Flags::NO_FC | Flags::NO_TOTAL_ORDER;
    2 * usize::from(request.is_multicast()) + usize::from(request.flags.intersects(overtaking))
}

fn consume(from: Uuid, receipt: Receipt, disposition: Disposition, cx: &mut Cx<'_>) {
    cx.mark_consumed(Consumed { disposition, ..Consumed::one(from, receipt) });
}

fn disposition_of(answer: &CallAnswer) -> Disposition {
    match answer {
        CallAnswer::Done(_)
        | CallAnswer::Failed(Failure::Typed(_) | Failure::CoveredByState | Failure::Busy) => {
            Disposition::Handled
        }
        CallAnswer::NoSuchMethod => Disposition::NotSubscribed,
        CallAnswer::Failed(_) => Disposition::Failed,
    }
}

impl Caller {
    fn report_not_executed(self, method: Option<i16>, failure: Failure, cx: &mut Cx<'_>) {
        if let Some(method) = method {
            let notice = NotExecuted { from: self.member, method, failure };
            cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, notice)));
        }
    }

    /// Refuses a request that does not decode. If a foreign class is the cause, the application gets
    /// the request as a skipped message, and so consumes it.
    #[cold]
    fn refuse_unreadable(self, m: &Message, cx: &mut Cx<'_>) -> Option<LocalResponse> {
        let (method, class) = match &m.body {
            Body::Object(Some(object)) => (
                wire::MethodCall::number_of(object),
                wire::MethodCall::unreadable_class(object, cx.group().decoders),
            ),
            _ => (None, m.unknown_class()),
        };
        let Some(class) = class else {
            return self.refuse(m.receipt, method, Failure::Unreadable, cx);
        };
        self.report_not_executed(method, Failure::Unreadable, cx);
        let text = format!("not executed: this rgroups member has no decoder for {class}");
        let payload =
            OpaquePayload { type_id: m.body.type_id(), class, bytes: bytes::Bytes::new() };
        let mut skipped =
            Message::from(wire::Message { body: Body::Opaque(payload.into()), ..m.wire.clone() });
        skipped.receipt = m.receipt;
        let list = MessageList {
            from: self.member,
            multicast: m.is_multicast(),
            messages: [skipped].into(),
        };
        cx.notify_app(AppEvent::Deliver(MessageBatch::List(list)));
        self.fail(text, cx)
    }

    /// Responds with `failure`, and emits [`NotExecuted`] if the method has a number.
    #[cold]
    fn refuse(
        self,
        receipt: Receipt,
        method: Option<i16>,
        failure: Failure,
        cx: &mut Cx<'_>,
    ) -> Option<LocalResponse> {
        self.report_not_executed(method, failure.clone(), cx);
        self.finish(receipt, CallAnswer::Failed(failure), cx)
    }

    /// Consumes the request and responds to it.
    fn finish(
        self,
        receipt: Receipt,
        answer: CallAnswer,
        cx: &mut Cx<'_>,
    ) -> Option<LocalResponse> {
        consume(self.member, receipt, disposition_of(&answer), cx);
        self.answer(answer, cx)
    }

    #[cold]
    fn fail(self, message: String, cx: &mut Cx<'_>) -> Option<LocalResponse> {
        self.answer(CallAnswer::Failed(Failure::Error { class: None, message }), cx)
    }

    fn answer(self, answer: CallAnswer, cx: &mut Cx<'_>) -> Option<LocalResponse> {
        let Caller { member, id, payload_format, flags, method, until } = self;
        if id == 0 {
            return None;
        }
        if member == cx.local() {
            return Some(LocalResponse { id, answer });
        }
        if !cx.is_member(member) {
            return None;
        }
        if let CallAnswer::Done(Reply::Value(value)) = &answer
            && let Err(why) = value.check()
        {
            return self.fail(format!("failed to encode the result: {why}"), cx);
        }
        let (kind, body) = forms::write_response(&answer, payload_format);
        let mut flags = flags - Flags::RSVP - Flags::RSVP_NB - Flags::SERIALIZED;
        if forms::is_serialized(&answer, payload_format, &body) {
            flags |= Flags::SERIALIZED;
        }
        // A response is exempt from flow control. Waiting for credit could deadlock,
        // because the caller may consume no messages, and so return no credit, until it has the
        // response.
        let mut m = Message::from(message(member, kind, id, body).with_flags(flags).into_control());
        if let Some(limit) = size::exceeded(&m, cx) {
            return self.fail(format!("the result is over the limit of {limit} bytes"), cx);
        }
        // A refusal must not wait for the replies that may have caused it.
        let is_refusal = matches!(answer, CallAnswer::Failed(Failure::Overloaded | Failure::Busy));
        let method = if is_refusal { REFUSALS } else { method };
        let role = CallRole::Reply { expires: until, id: Some(id) };
        let call = DirectCall { method, role, deadline: None };
        if super::is_direct(cx.local(), member, Flags::empty()) {
            // The response need not overtake anything, because it has a route of its own.
            m.flags -= Flags::OOB | Flags::NO_RELIABILITY;
            super::make_direct(&mut m, call);
        } else if capabilities::has_direct_routes(cx.local()) {
            // ROUTES counts the bytes in flight by their acknowledgements.
            m.flags -= Flags::NO_RELIABILITY;
            m.call = Some(Box::new(call));
        }
        cx.send_down(m);
        None
    }
}

fn message(to: Uuid, kind: CorrelatorKind, id: i64, body: Body) -> wire::Message {
    wire::Message::unicast(to, body)
        .with_header(ProtId::REQUEST_CORRELATOR, correlator(kind, id, None))
}

/// Builds the response of an application that has no handlers.
fn no_such_method(notice: &AnyValue) -> Option<Command> {
    let request = notice.get::<Requested>()?.request;
    Some(Respond { request, answer: CallAnswer::NoSuchMethod }.detached())
}
