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
use super::forms::PayloadFormat;
use super::seen::RequestDeduplicator;
use super::{
    CallAnswer, Failure, MAX_RUNNING, MAX_RUNNING_BYTES, NotExecuted, Reply, Requested, Respond,
    SERVICE, forms,
};
use crate::stack::size;
use crate::types::capabilities;
use crate::types::small_map::SmallMap;
use crate::wire::foreign::OpaquePayload;
use crate::wire::header::{CorrelatorHeader, CorrelatorKind};
use crate::wire::{Body, Flags, Hints, ProtId};
use crate::{
    AnyValue, AppEvent, Command, Consumed, Cx, Disposition, Message, MessageBatch, MessageList,
    Notice, Pool, Receipt, ServiceRequest, Time, Uuid, View, wire,
};
use alloc::format;
use alloc::string::String;

/// The least that a request counts towards the advanced credit, which limits their number too.
const MIN_ADVANCE: u64 = MAX_RUNNING_BYTES / MAX_RUNNING as u64;

/// The running requests of all callers.
#[derive(Debug, Default)]
pub(crate) struct RpcServer {
    /// The last local id assigned to a request.
    last: u64,
    running: SmallMap<u64, Running>,
    /// The number and the size of the requests in `running` that hold no credit.
    exempt: usize,
    exempt_bytes: u64,
    /// The credit that was returned for requests in `running`; see [`RpcServer::advance_credit`].
    advanced_bytes: u64,
    /// The request ids seen from each caller, for deduplication, by [`lane`].
    seen: [RequestDeduplicator; 4],
    counters: Counters,
}

/// Statistics of received requests.
#[derive(Debug, Default)]
struct Counters {
    requests: u64,
    duplicates: u64,
    unreadable: u64,
    overloaded: u64,
    answered_late: u64,
}

/// A request to which the application has not responded yet.
#[derive(Debug)]
struct Running {
    to: Caller,
    /// The caller's deadline, if the request carries one.
    until: Option<Time>,
    bytes: u64,
    receipt: Receipt,
    /// Whether its credit was returned ahead of the response.
    is_advanced: bool,
}

/// The destination and format of a response.
#[derive(Clone, Copy, Debug)]
struct Caller {
    member: Uuid,
    /// The caller's id of the RPC, or 0 if no response is expected.
    id: i64,
    payload_format: PayloadFormat,
    flags: Flags,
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
        if header.request != 0 && !self.seen[lane(m)].insert_if_new(from, header.request) {
            self.counters.duplicates += 1;
            consume(from, m.receipt, Disposition::Handled, cx);
            return None;
        }
        let (payload_format, read) =
            forms::read_request(capabilities::is_rgroups(from), &m.body, cx.group().decoders);
        let caller = Caller { member: from, id: header.request, payload_format, flags: m.flags };
        if m.hints.contains(Hints::IN_STATE) {
            return caller.finish(m.receipt, CallAnswer::Failed(Failure::CoveredByState), cx);
        }
        let Some(forms::Request { invocation, remaining, headers }) = read else {
            self.counters.unreadable += 1;
            return caller.refuse_unreadable(m, cx);
        };
        if m.hints.contains(Hints::MISSING_FROM_STATE) {
            return caller.refuse(m.receipt, invocation.number(), Failure::MissingFromState, cx);
        }
        let bytes = m.length() as u64;
        if m.receipt.pool == Pool::Exempt {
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
        // A one-way call has no deadline once it is sent.
        let until = if awaited { remaining.map(|remaining| cx.now + remaining) } else { None };
        self.running.insert(
            self.last,
            Running { to: caller, until, bytes, receipt: m.receipt, is_advanced: false },
        );
        let requested = Requested {
            request: self.last,
            from,
            invocation,
            until,
            awaited,
            oob: m.has(Flags::OOB),
            multicast: m.is_multicast(),
            length: bytes as usize,
            headers,
        };
        let notice = Notice::new(SERVICE, requested);
        cx.notify_app(AppEvent::Notice(Notice { fallback: Some(no_such_method), ..notice }));
        None
    }

    /// Handles the application's response. It is discarded if the caller's deadline has passed.
    pub(crate) fn answer(
        &mut self,
        request: u64,
        answer: CallAnswer,
        cx: &mut Cx<'_>,
    ) -> Option<LocalResponse> {
        let running = self.running.remove(&request)?;
        if running.is_advanced {
            self.advanced_bytes -= running.bytes.max(MIN_ADVANCE);
        } else if running.receipt.pool == Pool::Exempt {
            self.exempt -= 1;
            self.exempt_bytes -= running.bytes;
        }
        if running.until.is_some_and(|at| at <= cx.now) {
            consume(running.to.member, running.receipt, disposition_of(&answer), cx);
            self.counters.answered_late += 1;
            return None;
        }
        running.to.finish(running.receipt, answer, cx)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Returns the credit of requests whose callers wait, up to [`MAX_RUNNING_BYTES`]. Their handlers may
    /// wait for nested RPCs, which come back to this member and need that credit.
    #[cold]
    pub(crate) fn advance_credit(&mut self, cx: &mut Cx<'_>) {
        for running in self.running.values_mut() {
            if self.advanced_bytes >= MAX_RUNNING_BYTES {
                return;
            }
            let receipt @ Receipt { pool, rsvp, segment_id, .. } = running.receipt;
            if pool == Pool::Exempt || running.to.id == 0 {
                continue;
            }
            self.advanced_bytes += running.bytes.max(MIN_ADVANCE);
            running.is_advanced = true;
            running.receipt = Receipt { rsvp, segment_id, ..Receipt::default() };
            let credit = Receipt { rsvp: false, segment_id: 0, ..receipt };
            cx.mark_consumed(Consumed::one(running.to.member, credit));
        }
    }

    #[cold]
    pub(crate) fn install(&mut self, view: &View) {
        self.seen.iter_mut().for_each(|seen| seen.install(view));
    }

    pub(crate) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("requests", c.requests);
        out("requests_running", self.running.len() as u64);
        out("requests_duplicate", c.duplicates);
        out("requests_unreadable", c.unreadable);
        out("requests_overloaded", c.overloaded);
        out("requests_answered_late", c.answered_late);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let mut exempt = 0;
        let mut exempt_bytes = 0;
        let mut advanced_bytes = 0;
        for running in self.running.values() {
            if running.is_advanced {
                advanced_bytes += running.bytes.max(MIN_ADVANCE);
            } else if running.receipt.pool == Pool::Exempt {
                exempt += 1;
                exempt_bytes += running.bytes;
            }
        }
        check.total(self.exempt, exempt, "requests without credit");
        check.total(self.exempt_bytes, exempt_bytes, "bytes without credit");
        check.total(self.advanced_bytes, advanced_bytes, "advanced credit");
        self.seen.iter().for_each(|seen| seen.check_invariants(check));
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
        CallAnswer::Done(_) | CallAnswer::Failed(Failure::Typed(_) | Failure::CoveredByState) => {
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
        let Caller { member, id, payload_format, flags } = self;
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
        // response. The exemption is safe because the caller's limit on pending RPCs also limits
        // the responses to it.
        let m = message(member, kind, id, body).with_flags(flags).into_control();
        if let Some(limit) = size::exceeded(&m, cx) {
            return self.fail(format!("the result is over the limit of {limit} bytes"), cx);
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
