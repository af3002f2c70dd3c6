//! The target's side of RPC, which tracks the requests that the application is handling.
//!
//! Each well-formed request is emitted to the application once and gets one response, even if it
//! arrives twice. Requests beyond the concurrency limits get an `Overloaded` response, which bounds
//! memory use.
//!
//! A request counts against those limits until the application responds. Requests that a fetched
//! state supersedes (`Hints::IN_STATE`, `Hints::MISSING_FROM_STATE`) are not executed. The control
//! requests of services built on RPC are exempt, because no state contains them.

use super::client::correlator;
use super::forms::PayloadFormat;
use super::seen::RequestDeduplicator;
use super::{
    CallAnswer, Failure, Invocation, MAX_RUNNING, MAX_RUNNING_BYTES, Reply, Requested, Respond,
    SERVICE, forms,
};
use crate::stack::size;
use crate::types::capabilities;
use crate::types::small_map::SmallMap;
use crate::wire::header::{CorrelatorHeader, CorrelatorKind};
use crate::wire::{Body, Flags, Hints, ProtId};
use crate::{
    AnyValue, AppEvent, Command, Cx, Message, Notice, ServiceRequest, Time, Uuid, View, wire,
};
use alloc::format;
use alloc::string::String;

/// The running requests of all callers.
#[derive(Debug, Default)]
pub(crate) struct RpcServer {
    /// The last local id assigned to a request.
    last: u64,
    running: SmallMap<u64, Running>,
    running_bytes: u64,
    /// The request ids seen from each caller, for deduplication.
    seen: RequestDeduplicator,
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
    /// this member.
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
            return None;
        }
        if header.request != 0 && !self.seen.insert_if_new(from, header.request) {
            self.counters.duplicates += 1;
            return None;
        }
        let (payload_format, read) = forms::read_request(capabilities::is_rgroups(from), &m.body);
        let caller = Caller { member: from, id: header.request, payload_format, flags: m.flags };
        let Some((invocation, remaining)) = read else {
            self.counters.unreadable += 1;
            return caller.answer(CallAnswer::Failed(Failure::Unreadable), cx);
        };
        let replaced = Hints::IN_STATE | Hints::MISSING_FROM_STATE;
        if m.hints.intersects(replaced) {
            let included = m.hints.contains(Hints::IN_STATE);
            let failure =
                if included { Failure::CoveredByState } else { Failure::MissingFromState };
            return caller.answer(CallAnswer::Failed(failure), cx);
        }
        let bytes = m.length() as u64;
        let fits = self.running.is_empty() || self.running_bytes + bytes <= MAX_RUNNING_BYTES;
        if self.running.len() >= MAX_RUNNING || !fits {
            self.counters.overloaded += 1;
            return caller.answer(CallAnswer::Failed(Failure::Overloaded), cx);
        }
        self.counters.requests += 1;
        self.last += 1;
        let until = remaining.map(|remaining| cx.now + remaining);
        self.running_bytes += bytes;
        self.running.insert(self.last, Running { to: caller, until, bytes });
        self.emit_request(invocation, caller, until, cx);
        None
    }

    fn emit_request(
        &self,
        invocation: Invocation,
        caller: Caller,
        until: Option<Time>,
        cx: &mut Cx<'_>,
    ) {
        let (request, from, awaited) = (self.last, caller.member, caller.id != 0);
        let oob = caller.flags.contains(Flags::OOB);
        let notice =
            Notice::new(SERVICE, Requested { request, from, invocation, until, awaited, oob });
        cx.notify_app(AppEvent::Notice(Notice { fallback: Some(no_such_method), ..notice }));
    }

    /// Handles the application's response. It is discarded if the caller's deadline has passed.
    pub(crate) fn answer(
        &mut self,
        request: u64,
        answer: CallAnswer,
        cx: &mut Cx<'_>,
    ) -> Option<LocalResponse> {
        let running = self.running.remove(&request)?;
        self.running_bytes -= running.bytes;
        if running.until.is_some_and(|at| at < cx.now) {
            self.counters.answered_late += 1;
            return None;
        }
        running.to.answer(answer, cx)
    }

    #[cold]
    pub(crate) fn install(&mut self, view: &View) {
        self.seen.install(view);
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
}

impl Caller {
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
        // A response is exempt from flow control (decision 053). Waiting for credit could deadlock,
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
