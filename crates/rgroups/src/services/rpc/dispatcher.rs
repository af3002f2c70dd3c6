//! Reads the inbox of one method, and runs a handler for each request up to the method's limit.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Wake, Waker};

use rgroups_core::services::rpc::{CallAnswer, Failure, Invocation, Reply, Respond};
use rgroups_core::wire::route::{OneWayCall, Route, RouteFrame};
use rgroups_core::{ServiceRequest, Time};
use tokio::sync::Semaphore;
use tracing::Instrument;

use super::Caller;
use super::method::Limits;
use super::service::{Executor, Handler, error};
use crate::driver::command_queue::{self, Request};
use crate::driver::delivery::{Delivery, Inbox, Item, Reader, Routes};
use crate::driver::runtime::Task;
use crate::driver::shared::Shared;
use crate::driver::task_id::TaskId;
use crate::driver::work::Job;
use crate::panic::CatchDrop;
use crate::{Address, Channel, Flags, Headers, ObjectValue, Receipt};

/// A request that has left the inbox.
struct Incoming {
    /// The id under which the stack expects a response. `None` for a framed one-way call.
    request: Option<u64>,
    from: Address,
    invocation: Invocation,
    /// `None` if they are malformed.
    headers: Option<Headers>,
    until: Option<Time>,
    awaited: bool,
    oob: bool,
}

impl Incoming {
    /// Returns `None` for a one-way call that is malformed or excludes `local`.
    fn new(delivery: Delivery, local: Address) -> Option<Self> {
        match delivery {
            Delivery::Other(Item::Request(r)) => Some(Self {
                request: Some(r.request),
                from: Address(r.from),
                invocation: r.invocation,
                headers: Headers::decode(&r.headers),
                until: r.until,
                awaited: r.awaited,
                oob: r.oob,
            }),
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
                    until: None,
                    awaited: false,
                    oob: message.flags().contains(Flags::OOB),
                })
            }
            Delivery::Other(_) => None,
        }
    }
}

#[derive(Debug)]
struct State {
    reader: Reader,
    running: usize,
    /// Whether a thread is in [`Dispatcher::dispatch`], and so will see any change.
    is_dispatching: bool,
}

/// The reader of one method. Its inbox wakes it on the driver, so a request needs no further task.
#[derive(Debug)]
pub(super) struct Dispatcher {
    pub(super) inbox: Arc<Inbox>,
    state: Mutex<State>,
    handler: Arc<CatchDrop<Handler>>,
    limits: Limits,
    /// Enforces the limit if requests run in order. They then leave the inbox at once, because
    /// their order spans all methods.
    permits: Option<Semaphore>,
    executor: Arc<Executor>,
}

impl Dispatcher {
    pub(super) fn start(
        shared: &Arc<Shared>,
        route: Route,
        handler: Arc<CatchDrop<Handler>>,
        mut limits: Limits,
        executor: Arc<Executor>,
    ) -> Arc<Self> {
        let inbox = Routes::subscribe(shared, route);
        inbox.set_task(TaskId::of(&*inbox));
        inbox.set_handling(true);
        let mut permits = None;
        if executor.queues.is_some() {
            permits = Some(Semaphore::new(limits.concurrency.min(Semaphore::MAX_PERMITS)));
            limits.concurrency = usize::MAX;
        }
        let reader = Reader::new(Arc::clone(&inbox));
        let state = Mutex::new(State { reader, running: 0, is_dispatching: false });
        let dispatcher = Arc::new(Self { inbox, state, handler, limits, permits, executor });
        dispatcher.dispatch(dispatcher.lock(), false);
        dispatcher
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts handlers until the inbox is empty or the limit is reached.
    fn dispatch<'a>(self: &'a Arc<Self>, mut state: MutexGuard<'a, State>, inline: bool) {
        if std::mem::replace(&mut state.is_dispatching, true) {
            return;
        }
        while state.running < self.limits.concurrency {
            let Some(delivery) = state.reader.take() else {
                let waker = Waker::from(Arc::clone(self));
                if state.reader.refill(Some(&waker)) == Poll::Ready(true) {
                    continue;
                }
                break;
            };
            let receipt = state.reader.defer();
            if self.exceeds_inbound_limit(&delivery) {
                let shared = &self.executor.shared;
                shared.routes.count_dropped(shared.inbox_limits.exempt);
                // Acknowledgements never cover unreliable messages, so this is not a failure.
                receipt.ack();
                continue;
            }
            let Some(incoming) = Incoming::new(delivery, self.executor.shared.local) else {
                continue;
            };
            state.running += 1;
            drop(state);
            self.spawn(incoming, receipt, inline);
            state = self.lock();
        }
        state.is_dispatching = false;
    }

    /// Returns whether `delivery` is an unreliable call for which there is no room. Calls that run in
    /// order wait outside the inbox, where its own limit does not see them.
    fn exceeds_inbound_limit(&self, delivery: &Delivery) -> bool {
        let Delivery::Message(message) = delivery else { return false };
        self.permits.is_some()
            && message.flags().contains(Flags::NO_RELIABILITY)
            && self.inbox.unconsumed() > self.executor.shared.inbox_limits.exempt
    }

    fn spawn(self: &Arc<Self>, incoming: Incoming, receipt: Receipt, inline: bool) {
        let Executor { shared, owner, queues, workers, .. } = &*self.executor;
        if incoming.request.is_none() {
            shared.routes.one_way_calls.fetch_add(1, Ordering::Relaxed);
        }
        let mut responder = Responder {
            dispatcher: Arc::clone(self),
            request: incoming.request,
            receipt: Some(receipt),
            answer: None,
            channel: owner.upgrade().map(Channel::new),
            _job: shared.work.begin(),
        };
        let has_closed = shared.work.is_draining() && !shared.commands.is_open();
        let (Some(channel), false) = (responder.channel.clone(), has_closed) else {
            responder.answer = Some(Err(Failure::ShuttingDown));
            return;
        };
        let mut ticket = match queues {
            Some(queues) if !incoming.oob => Some(queues.next(incoming.from.0)),
            _ => None,
        };
        let task: Task = Box::pin(async move {
            let mut responder = responder;
            if let Some(ticket) = &mut ticket {
                ticket.wait().await;
            }
            responder.answer = Some(responder.dispatcher.run(channel, incoming).await);
            drop(responder);
        });
        if inline { shared.tasks.start_inline(task) } else { workers.run(task, &shared.tasks) }
    }

    async fn run(&self, channel: Channel, incoming: Incoming) -> Result<Reply, Failure> {
        let _permit = match &self.permits {
            Some(permits) => permits.acquire().await.ok(),
            None => None,
        };
        let Incoming { from, invocation, headers, until, awaited, .. } = incoming;
        let shared = &self.executor.shared;
        let clock = shared.clock;
        let expired = || Err(error("the deadline has passed".into()));
        if until.is_some_and(|at| at <= clock.now()) {
            return expired();
        }
        let headers = headers.ok_or(Failure::Unreadable)?;
        let span = tracing::info_span!(parent: None, "rpc", method = self.inbox.route.name(), caller = shared.label(from));
        headers.set_parent_of(&span);
        let caller = Caller { from, waits: awaited, headers, until, clock, channel };
        let outcome = span.in_scope(|| match (&**self.handler, invocation) {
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
        let deadline = if self.limits.runs_to_completion { None } else { until };
        // The timer is created only if the handler waits.
        let mut timer = None;
        poll_fn(|cx| {
            let result = self.inbox.task().enter(|| outcome.as_mut().poll(cx));
            let (Poll::Pending, Some(at)) = (&result, deadline) else { return result };
            // A handler that exhausts the cooperative budget must not starve its timer.
            let sleep = || Box::pin(tokio::task::unconstrained(clock.sleep_until(at)));
            timer.get_or_insert_with(sleep).as_mut().poll(cx).map(|()| expired())
        })
        .await
    }

    fn handler_ended(self: &Arc<Self>) {
        let mut state = self.lock();
        let was_at_limit = state.running == self.limits.concurrency;
        state.running -= 1;
        if was_at_limit {
            self.dispatch(state, false);
        }
    }
}

impl Wake for Dispatcher {
    fn wake(self: Arc<Self>) {
        self.dispatch(self.lock(), self.executor.inline);
    }
}

/// Ensures that a request is consumed and gets a response, even if its handler panics or is
/// cancelled. The channel keeps the member in the group, and the job delays a shutdown, until then.
struct Responder {
    dispatcher: Arc<Dispatcher>,
    request: Option<u64>,
    receipt: Option<Receipt>,
    answer: Option<Result<Reply, Failure>>,
    channel: Option<Channel>,
    _job: Job,
}

impl Drop for Responder {
    fn drop(&mut self) {
        if let (Some(receipt), Some(Ok(_))) = (self.receipt.take(), &self.answer) {
            receipt.ack();
        }
        if let Some(request) = self.request {
            // A handler that has returned holds no lock that a turn could need.
            let caller = match self.answer {
                Some(_) => command_queue::Caller::MayRunTurn,
                None => command_queue::Caller::OnlyQueues,
            };
            let cancelled = "the handler panicked or was cancelled before it responded";
            let answer = self.answer.take().unwrap_or_else(|| Err(error(cancelled.into())));
            let answer = answer.map_or_else(CallAnswer::Failed, CallAnswer::Done);
            let response = Request::Command(Respond { request, answer }.detached());
            self.dispatcher.executor.shared.commands.push_as(response, caller);
        }
        self.dispatcher.handler_ended();
    }
}
