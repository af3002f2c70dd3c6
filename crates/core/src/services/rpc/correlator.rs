//! The layer that matches RPC responses to requests (JGroups `RequestCorrelator`).
//!
//! It sits above admission. Unicast requests and responses between rgroups members are direct messages,
//! which ROUTES queues by method. Other requests wait in the same queues as raw messages.

use super::client::RpcClient;
use super::control::Control;
use super::server::RpcServer;
use super::{Call, MAX_CALLS, Respond, SERVICE, Serve};
use crate::stack::size::too_large;
use crate::types::capabilities::is_rgroups;
use crate::types::route::route_kind;
use crate::wire::header::CorrelatorKind;
use crate::wire::route::RouteKind;
use crate::wire::{Header, ProtId};
use crate::{
    AppEvent, Batch, Consumed, Cx, Dir, Event, Facility, Flow, FlowEvent, Interests,
    MembershipEvent, MessageBatch, MessageList, OpId, Operation, Protocol, Query, SendRefusal,
    Spec, TimerKey, Uuid, Withdrawal,
};
use core::time::Duration;

/// The timeout of an RPC whose operation has none.
const UNLIMITED: Duration = Duration::from_secs(365 * 24 * 3600);

/// The top layer of every group's stack.
#[derive(Debug, Default)]
pub struct Correlator {
    client: RpcClient,
    server: RpcServer,
}

impl Correlator {
    fn call(&mut self, op: OpId, timeout: Duration, call: Call, cx: &mut Cx<'_>) {
        let token = cx.app_token(op);
        if let Some(why) = self.refusal(cx) {
            return cx.resolve(token, Err(why));
        }
        cx.arm(TimerKey(op.0), cx.now + timeout);
        for mut request in self.client.begin(op, token, timeout, call, cx) {
            match too_large(&request, cx) {
                Some(refusal) => cx.discard(&mut request, refusal),
                None => cx.send_down(request),
            }
        }
    }

    fn refusal(&self, cx: &Cx<'_>) -> Option<SendRefusal> {
        if !self.client.has_capacity() {
            return Some(SendRefusal::TooManyCalls { limit: MAX_CALLS as u64 });
        }
        let limit = cx.ask_below(|reply| Query::QueueFull(reply))?;
        Some(SendRefusal::TooManyCalls { limit })
    }

    fn serve(&mut self, command: Serve, cx: &mut Cx<'_>) {
        match command {
            Serve::Start => self.server.start(cx),
            Serve::ReturnCredit(request) => self.server.return_credit(request, cx),
            Serve::Drain => {
                self.server.drain(cx);
                self.client.on_draining(cx.local(), &self.server.last_ids(cx.local()), cx);
            }
        }
    }

    #[cold]
    fn on_control(&mut self, from: Uuid, control: Control, cx: &mut Cx<'_>) {
        match control {
            Control::Cancel { id } => self.server.cancel(from, id, cx),
            Control::Draining(last_ids) => self.client.on_draining(from, &last_ids, cx),
            Control::ClockProbe { asked } => {
                Control::ClockReply { asked, replied: cx.now }.send(from, cx);
            }
            Control::ClockReply { asked, replied } => {
                self.server.on_clock_reply(from, asked, replied, cx.now);
            }
        }
    }

    /// Ends an RPC early, and withdraws those of its requests that are still queued.
    #[cold]
    fn end(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) {
        let queued = match cause {
            Withdrawal::Expired => self.client.expire(op, cx),
            Withdrawal::Cancelled | Withdrawal::Closed => self.client.withdraw(op, cx),
        };
        if queued {
            cx.raise(Dir::Down, FlowEvent::Withdraw { op, cause });
        }
    }
}

impl Protocol for Correlator {
    fn spec(&self) -> Spec {
        Spec {
            id: Some(ProtId::REQUEST_CORRELATOR),
            interests: Interests { events: true, ..Interests::default() },
            provides: &[Facility::Service(SERVICE)],
            needs_below: &[Facility::Admission],
            ..Spec::new(SERVICE.0)
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.client.close(cx);
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        let Operation { op, timeout, body, .. } = operation;
        if let Some(op) = op {
            match body.take() {
                Some(call) => self.call(op, timeout.unwrap_or(UNLIMITED), call, cx),
                None => cx.reject(Some(op), SERVICE),
            }
        } else if let Some(command) = body.get() {
            self.serve(*command, cx);
        } else if let Some(Respond { request, answer }) = body.take()
            && let Some(local_response) = self.server.answer(request, answer, cx)
        {
            self.client.answered(cx.local(), local_response.id, local_response.answer, cx);
        }
    }

    /// Consumes requests and responses. The application never reads them as messages.
    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        let mut consumed = smallvec::SmallVec::<Consumed, 1>::new();
        batch.retain(|m| {
            let header = match m.headers.get(ProtId::REQUEST_CORRELATOR) {
                // Other correlator ids belong to the application.
                Some(Header::Correlator(h)) if h.correlator == ProtId::REQUEST_CORRELATOR.0 => h,
                _ if route_kind(from, m) == Some(RouteKind::Method) => {
                    // Emitted at once, so that a later request of this batch does not overtake it.
                    let list = MessageList {
                        from,
                        multicast: m.is_multicast(),
                        messages: [core::mem::take(m)].into(),
                    };
                    cx.notify_app(AppEvent::Deliver(MessageBatch::List(list)));
                    return false;
                }
                _ => return true,
            };
            let may_be_control = header.request == 0 && is_rgroups(from);
            let control = if may_be_control { Control::read(&m.body) } else { None };
            match (header.kind, control) {
                (CorrelatorKind::Request, Some(control)) => self.on_control(from, control, cx),
                (CorrelatorKind::Request, None) => {
                    if let Some(local_response) = self.server.request(from, header, m, cx) {
                        self.client.answered(from, local_response.id, local_response.answer, cx);
                    }
                    return false;
                }
                (CorrelatorKind::Response | CorrelatorKind::Failure, _) => {
                    self.client.on_response_message(from, header, &m.body, cx);
                }
            }
            let one = Consumed::one(from, m.receipt);
            if !consumed.iter_mut().rev().take(2).any(|sum| sum.absorb(&one)) {
                consumed.push(one);
            }
            false
        });
        consumed.iter().for_each(|sum| cx.mark_consumed(*sum));
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                self.client.install(view, cx);
                self.server.install(view, cx);
            }
            (_, Event::Membership(MembershipEvent::Disconnect | MembershipEvent::Closing)) => {
                self.client.close(cx);
            }
            (Dir::Up, Event::Flow(FlowEvent::Withdraw { op, cause })) => self.end(*op, *cause, cx),
            _ => {}
        }
        Flow::Pass
    }

    /// Each key is the deadline of the operation with that id.
    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        self.end(OpId(key.0), Withdrawal::Expired, cx);
    }

    fn on_sent(&mut self, key: u64, how: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        self.client.sent(key, how, cx);
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        self.client.inspect(out);
        self.server.inspect(out);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        self.client.check_invariants(check);
        self.server.check_invariants(check);
    }
}
