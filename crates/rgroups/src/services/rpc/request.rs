//! One request at its target, from the inbox to its response.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use rgroups_core::services::rpc::{
    CallAnswer, Failure, Invocation, Queueing, Reply, Respond, Serve,
};
use rgroups_core::wire::route::{OneWayCall, RouteFrame};
use rgroups_core::{ServiceRequest, Time};
use tracing::Instrument;

use super::Caller;
use super::dispatcher::Dispatcher;
use super::queue::Deadline;
use super::scheduler::{Demand, Refusal, ReplyControl, Slots};
use super::service::{Handler, error};
use crate::driver::app_tasks::work::Job;
use crate::driver::command_queue::{self, Request};
use crate::driver::delivery::{Delivery, ExemptCharge, Item, Queued, Uncharged};
use crate::driver::runtime::Task;
use crate::{Address, Channel, Flags, Headers, ObjectValue, Receipt};

/// The most bytes of running requests per method whose credit has been returned.
const MAX_UNCHARGED_BYTES: u64 = 64_000_000;

/// A request with [`Queueing::Brief`] waits for this fraction of its timeout, up to [`MAX_BRIEF_WAIT`].
const BRIEF_WAIT_DIVISOR: u32 = 20;
const MAX_BRIEF_WAIT: Duration = Duration::from_secs(1);

/// A request that has left the inbox.
#[derive(Debug)]
pub(super) struct Incoming {
    /// The id under which the stack expects a response. `None` for a framed one-way call.
    request: Option<u64>,
    from: Address,
    invocation: Invocation,
    /// `None` if they are malformed.
    headers: Option<Headers>,
    urgency: Urgency,
    queueing: Queueing,
    oob: bool,
}

/// For how long a request is worth running.
#[derive(Clone, Copy, Debug)]
enum Urgency {
    /// Nobody would learn of a refusal, so it always runs.
    OneWay,
    /// Its caller waits for the response. JGroups members send no deadline.
    Awaited(Option<Deadline>),
    /// It is awaited and totally ordered. It always starts, because other members have run it, and its
    /// timeout counts from then.
    Ordered(Option<Duration>),
}

impl Incoming {
    /// Returns `None` for a one-way call that is malformed or excludes `local`.
    pub(super) fn new(delivery: Delivery, local: Address) -> Option<Self> {
        match delivery {
            Delivery::Other(Item::Request(r)) => {
                let urgency = if !r.awaited {
                    Urgency::OneWay
                } else if r.is_ordered {
                    Urgency::Ordered(r.timeout)
                } else {
                    let deadline = r.until.zip(r.timeout);
                    Urgency::Awaited(deadline.map(|(at, timeout)| Deadline { at, timeout }))
                };
                Some(Self {
                    request: Some(r.request),
                    from: Address(r.from),
                    invocation: r.invocation,
                    headers: Headers::decode(&r.headers),
                    urgency,
                    queueing: r.queueing,
                    oob: r.oob,
                })
            }
            Delivery::Message(message) => {
                let payload = message.bytes()?;
                let frame = RouteFrame::read(payload)?;
                let call = OneWayCall::read(frame.body)?;
                if call.excludes(local.0) {
                    return None;
                }
                let args = payload.slice_ref(call.args);
                Some(Self {
                    request: None,
                    from: message.source()?,
                    invocation: Invocation::Bytes { method: String::new(), args },
                    headers: Headers::decode(frame.headers),
                    urgency: Urgency::OneWay,
                    queueing: Queueing::Unlimited,
                    oob: message.flags().contains(Flags::OOB),
                })
            }
            Delivery::Other(_) => None,
        }
    }

    /// Returns the request's id, and how long it may wait for a slot, if its caller has limited that.
    pub(super) fn max_wait(&self) -> Option<(u64, Duration)> {
        let Urgency::Awaited(Some(deadline)) = self.urgency else { return None };
        let wait = match self.queueing {
            Queueing::Unlimited => return None,
            Queueing::Brief => MAX_BRIEF_WAIT.min(deadline.timeout / BRIEF_WAIT_DIVISOR),
            Queueing::None => Duration::ZERO,
        };
        Some((self.request?, wait))
    }

    /// Describes the request to the scheduler, in which its method has the index `method`.
    pub(super) fn demand(&self, method: usize, in_order: bool) -> Demand {
        let after = if in_order && !self.oob { Some(self.from.0) } else { None };
        match self.urgency {
            Urgency::Awaited(deadline) => {
                let reply = ReplyControl::WaitAtGate(self.from.0);
                Demand { method, after, reply, refusable: self.request, deadline }
            }
            Urgency::Ordered(_) => {
                let reply = ReplyControl::KeepSlots(self.from.0);
                Demand { method, after, reply, refusable: None, deadline: None }
            }
            Urgency::OneWay => {
                Demand { method, after, reply: ReplyControl::None, refusable: None, deadline: None }
            }
        }
    }
}

/// A request that waits for the scheduler's decision.
#[derive(Debug)]
pub(super) struct Accepted {
    /// `None` once the request has been started.
    queued: Option<Queued>,
    incoming: Incoming,
    responder: Responder,
}

impl Accepted {
    pub(super) fn new(
        dispatcher: Arc<Dispatcher>,
        incoming: Incoming,
        receipt: Receipt,
        exempt_charge: Option<ExemptCharge>,
    ) -> Self {
        let shared = &dispatcher.executor.shared;
        if incoming.request.is_none() {
            shared.routes.one_way_calls.fetch_add(1, Ordering::Relaxed);
        }
        let queued = Some(receipt.count_as_queued());
        let responder = Responder {
            _job: shared.work.begin_request(),
            dispatcher,
            request: incoming.request,
            credit: Some(Credit::Held(receipt)),
            _exempt_charge: exempt_charge,
            answer: None,
            slots: None,
            channel: None,
        };
        Self { queued, incoming, responder }
    }

    pub(super) fn refuse(mut self, refusal: Refusal) {
        if refusal == Refusal::Shed {
            self.responder.dispatcher.record_shed();
        }
        self.responder.answer = Some(Err(match refusal {
            Refusal::Shed | Refusal::Expired => Failure::Overloaded,
            Refusal::Busy => Failure::Busy,
            Refusal::Abandoned => error("the caller has cancelled the request".into()),
            Refusal::ShuttingDown => Failure::ShuttingDown,
        }));
    }

    /// Runs the handler in a task, which with `inline` starts on this thread.
    pub(super) fn start(mut self, slots: Slots, inline: bool) {
        self.queued = None;
        self.responder.slots = Some(slots);
        let executor = Arc::clone(&self.responder.dispatcher.executor);
        let shared = &executor.shared;
        self.responder.channel = executor.owner.upgrade().map(Channel::new);
        let has_closed = shared.work.is_draining() && !shared.commands.is_open();
        let (Some(channel), false) = (self.responder.channel.clone(), has_closed) else {
            return self.refuse(Refusal::ShuttingDown);
        };
        let task: Task = Box::pin(async move {
            let Self { incoming, mut responder, .. } = self;
            responder.answer = Some(run(channel, incoming, &mut responder).await);
            responder.respond(command_queue::Caller::MayRunTurn);
        });
        if inline {
            shared.tasks.start_inline(task);
        } else {
            executor.workers.run(task, &shared.tasks);
        }
    }
}

async fn run(
    channel: Channel,
    incoming: Incoming,
    responder: &mut Responder,
) -> Result<Reply, Failure> {
    let Incoming { from, invocation, headers, urgency, .. } = incoming;
    let dispatcher = Arc::clone(&responder.dispatcher);
    let shared = &dispatcher.executor.shared;
    let clock = shared.clock;
    let until: Option<Time> = match urgency {
        Urgency::OneWay => None,
        // The runtime may have been too busy to start the task in time.
        Urgency::Awaited(Some(deadline)) if deadline.at <= clock.now() => {
            return Err(Failure::Overloaded);
        }
        Urgency::Awaited(deadline) => deadline.map(|deadline| deadline.at),
        Urgency::Ordered(timeout) => timeout.map(|timeout| clock.now() + timeout),
    };
    let waits = !matches!(urgency, Urgency::OneWay);
    let headers = headers.ok_or(Failure::Unreadable)?;
    let span = tracing::info_span!(parent: None, "rpc", method = dispatcher.inbox.route.name(), caller = shared.label(from));
    headers.set_parent_of(&span);
    let caller = Caller { source: from, waits, headers, until, clock, channel };
    let outcome = span.in_scope(|| match (&**dispatcher.handler, invocation) {
        (Handler::Bytes(h), Invocation::Bytes { args, .. }) => Ok(h(caller, args)),
        (Handler::Values(h), Invocation::Values(call)) => {
            Ok(h(caller, call.args.into_iter().map(ObjectValue::from_value).collect()))
        }
        (Handler::Bytes(_), Invocation::Values(_)) => {
            Err(error("this method takes typed arguments, not JGroups values".into()))
        }
        (Handler::Values(_), Invocation::Bytes { .. }) => {
            Err(error("this method takes JGroups values, not typed arguments".into()))
        }
    })?;
    let mut outcome = pin!(outcome.instrument(span));
    let deadline = if dispatcher.limits.runs_to_completion { None } else { until };
    // A handler that never waits needs no timer, and its end returns the credit.
    let mut timer = None;
    poll_fn(|cx| {
        let result = dispatcher.inbox.task().enter(|| outcome.as_mut().poll(cx));
        if result.is_pending() {
            responder.return_credit();
        }
        let (Poll::Pending, Some(at)) = (&result, deadline) else { return result };
        // A handler that exhausts the cooperative budget must not starve its timer.
        let sleep = || Box::pin(tokio::task::unconstrained(clock.sleep_until(at)));
        let expiry = timer.get_or_insert_with(sleep).as_mut().poll(cx);
        expiry.map(|()| Err(error("the deadline has passed".into())))
    })
    .await
}

#[derive(Debug)]
enum Credit {
    Held(Receipt),
    Returned(Uncharged),
}

/// Ensures that a request is consumed and gets a response, even if its handler panics or is
/// cancelled. The channel keeps the member in the group, and the job delays a shutdown, until then.
#[derive(Debug)]
struct Responder {
    dispatcher: Arc<Dispatcher>,
    request: Option<u64>,
    credit: Option<Credit>,
    _exempt_charge: Option<ExemptCharge>,
    answer: Option<Result<Reply, Failure>>,
    slots: Option<Slots>,
    channel: Option<Channel>,
    _job: Job,
}

impl Responder {
    /// Returns the credit of a running request, if the budget of its method allows.
    fn return_credit(&mut self) {
        let held = self.credit.take_if(|credit| matches!(credit, Credit::Held(_)));
        let Some(Credit::Held(receipt)) = held else { return };
        match receipt.return_credit(MAX_UNCHARGED_BYTES) {
            Ok(uncharged) => {
                self.credit = Some(Credit::Returned(uncharged));
                if let Some(request) = self.request {
                    let command = Serve::ReturnCredit(request).detached();
                    self.dispatcher.executor.shared.commands.push(Request::Command(command));
                }
            }
            Err(receipt) => self.credit = Some(Credit::Held(receipt)),
        }
    }

    /// Consumes the request and sends its response, unless that has been done.
    fn respond(&mut self, caller: command_queue::Caller) {
        let has_succeeded = matches!(self.answer, Some(Ok(_) | Err(Failure::Busy)));
        match self.credit.take() {
            Some(Credit::Held(receipt)) if has_succeeded => receipt.ack(),
            Some(Credit::Returned(uncharged)) if has_succeeded => uncharged.ack(),
            // Dropping either reports the request as failed.
            Some(_) | None => {}
        }
        let Some(request) = self.request.take() else { return };
        let cancelled = "the handler panicked or was cancelled before it responded";
        let answer = self.answer.take().unwrap_or_else(|| Err(error(cancelled.into())));
        let answer = answer.map_or_else(CallAnswer::Failed, CallAnswer::Done);
        let response = Request::Command(Respond { request, answer }.detached());
        self.dispatcher.executor.shared.commands.push_as(response, caller);
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.respond(command_queue::Caller::OnlyQueues);
        if let Some(slots) = self.slots.take() {
            self.dispatcher.executor.update(|scheduler, now| scheduler.finish(slots, now));
        }
    }
}
