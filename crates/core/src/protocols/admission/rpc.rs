//! Calls of methods, as far as they concern the order of messages and the state of the channel.

use crate::FlowEvent;
use super::Admission;
use super::State;
use super::outside;
use crate::Batch;
use crate::Consumed;
use crate::Cx;
use crate::Dir;
use crate::OpId;
use crate::PrimaryStatus;
use crate::SendRefusal;
use crate::TimerKey;
use crate::Withdrawal;
use crate::services::rpc::Call;
use crate::services::rpc::CallAnswer;
use crate::services::rpc::MAX_CALLS;
use crate::services::rpc::Wait;
use crate::stack::size::too_large;
use crate::wire::Address;
use crate::wire::Header;
use crate::wire::ProtId;
use crate::wire::header::CorrelatorKind;
use alloc::vec::Vec;

impl Admission {
    /// The requests enter the lines of all other messages, so that they keep their order.
    pub(super) fn call(&mut self, call: Call, cx: &mut Cx<'_>) {
        let (op, until) = (call.op, cx.now + call.timeout);
        self.calls.insert(op, Some(until));
        let token = cx.app_token(op);
        if let Some(why) = self.refusal_of_call(&call, cx) {
            return cx.resolve(token, Err(why));
        }
        cx.arm(TimerKey(op.0), until);
        let unanswered = call.wait == Wait::None;
        for mut request in self.remote_calls.begin(token, call, cx) {
            if let Some(refusal) = too_large(&request, cx) {
                cx.discard(&mut request, refusal);
            } else {
                if unanswered {
                    self.addressed.insert(request.dest.as_ref().and_then(Address::uuid));
                }
                self.enter(request, false, cx);
            }
        }
    }

    fn refusal_of_call(&self, call: &Call, cx: &Cx<'_>) -> Option<SendRefusal> {
        if self.state != State::Open || cx.group().view.is_none() {
            return Some(SendRefusal::Closed);
        }
        if outside(cx) == Some(PrimaryStatus::No) {
            return Some(SendRefusal::NotPrimary);
        }
        // The calls that fill the table may be waiting for this one.
        if crate::services::map::is_comparison(&call.ask) {
            return None;
        }
        if !self.remote_calls.has_room() {
            return Some(SendRefusal::TooManyCalls { limit: MAX_CALLS as u64 });
        }
        let limit = self.config.max_waiting;
        (self.count >= limit).then_some(SendRefusal::TooManyCalls { limit })
    }

    /// The deadline of the call has come, or its caller gave it up. What was not sent never is.
    pub(super) fn end_call(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) {
        let waits = match cause == Withdrawal::Expired {
            true => self.remote_calls.expire(op, cx),
            false => self.remote_calls.withdraw(op, cx),
        };
        if waits {
            let of_call =
                |_, w: &super::Waiting| (w.op() == Some(op)).then_some(SendRefusal::Withdrawn);
            self.refuse_waiting(of_call, cx);
            cx.raise(Dir::Down, FlowEvent::Withdraw { op, cause });
        }
    }

    pub(super) fn answer_request(&mut self, request: u64, answer: CallAnswer, cx: &mut Cx<'_>) {
        if self.state.is_closed() {
            return;
        }
        if let Some(own) = self.serving.answer(request, answer, cx) {
            self.remote_calls.answered(cx.local(), own.id, own.answer, cx);
        }
    }

    /// Requests and answers go no further: they are consumed here, as nobody has to read them.
    pub(super) fn take_calls(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        let mut owed: Vec<Consumed> = Vec::new();
        batch.retain(|m| {
            let header = match m.headers.get(ProtId::REQUEST_CORRELATOR) {
                // Other correlators belong to the application.
                Some(Header::Correlator(h)) if h.correlator == ProtId::REQUEST_CORRELATOR.0 => {
                    h.clone()
                }
                _ => return true,
            };
            match header.kind {
                CorrelatorKind::Request => {
                    // For the answer.
                    self.addressed.insert(Some(from));
                    if let Some(own) = self.serving.request(from, &header, m, cx) {
                        self.remote_calls.answered(from, own.id, own.answer, cx);
                    }
                }
                CorrelatorKind::Response | CorrelatorKind::Failure => {
                    self.remote_calls.arrived(from, &header, &m.body, cx);
                }
            }
            let one = Consumed::one(from, m.receipt);
            if !owed.iter_mut().rev().take(2).any(|sum| sum.absorb(&one)) {
                owed.push(one);
            }
            false
        });
        owed.into_iter().for_each(|sum| cx.mark_consumed(sum));
    }
}
