//! The serving side of RPC. Each Rust handler queues its request, and waits for Python's answer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use cbor2::Value;
use pyo3::prelude::*;
use rgroups::ChannelBuilder;
use rgroups::rpc::{Caller, HandlerError};
use tokio::sync::{Notify, oneshot};

use crate::address::Address;
use crate::calls::{Method, UntypedMethod};
use crate::failure::Failure;
use crate::fork::Owned;
use crate::locked;
use crate::operation::Operation;
use crate::value::{Plain, from_headers};

type Answer = Result<Value, HandlerError<Value>>;

/// A request whose answer Python owes.
#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Request(Owned<(Caller, Mutex<Option<oneshot::Sender<Answer>>>)>);

impl Request {
    /// Only the first answer counts.
    fn answer(&self, answer: Answer) -> PyResult<()> {
        let sender = locked(&self.0.get()?.1).take();
        if let Some(sender) = sender {
            // The caller's deadline may have passed.
            let _ = sender.send(answer);
        }
        Ok(())
    }
}

#[pymethods]
impl Request {
    #[getter]
    fn source(&self) -> PyResult<Address> {
        Ok(Address(self.0.get()?.0.source))
    }

    #[getter]
    fn headers(&self) -> PyResult<BTreeMap<String, String>> {
        Ok(from_headers(&self.0.get()?.0.headers))
    }

    fn remaining(&self) -> PyResult<f64> {
        Ok(self.0.get()?.0.remaining().as_secs_f64())
    }

    fn succeed(&self, result: Plain) -> PyResult<()> {
        self.answer(Ok(result.0))
    }

    fn fail(&self, error: Plain) -> PyResult<()> {
        self.answer(Err(HandlerError::Typed(error.0)))
    }

    fn reject(&self, reason: &Bound<'_, pyo3::types::PyString>) -> PyResult<()> {
        self.answer(Err(HandlerError::InvalidArguments(reason.to_string_lossy().into_owned())))
    }

    fn abort(&self, message: &Bound<'_, pyo3::types::PyString>) -> PyResult<()> {
        self.answer(Err(HandlerError::Unexpected(message.to_string_lossy().into_owned())))
    }
}

#[derive(IntoPyObject)]
enum Event {
    /// The number of a request, the index of its method, the request and its argument.
    Started((u64, usize, Request, Plain)),
    /// The number of a request whose handler must be cancelled.
    Cancelled(u64),
}

#[derive(Default)]
struct State {
    next_number: u64,
    /// The requests that Python has not taken. The methods' limits bound their number.
    waiting: BTreeMap<u64, (usize, Request, Plain)>,
    cancelled: VecDeque<u64>,
    is_closed: bool,
}

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    changed: Notify,
}

/// Withdraws a request if its Rust handler is dropped before the answer.
struct Withdrawal {
    queue: Arc<Queue>,
    /// `None` once there is nothing to withdraw.
    number: Option<u64>,
}

impl Withdrawal {
    fn disarm(mut self) {
        self.number = None;
    }
}

impl Drop for Withdrawal {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        let mut state = locked(&self.queue.state);
        let untaken = state.waiting.remove(&number);
        if untaken.is_none() {
            state.cancelled.push_back(number);
        }
        drop(state);
        self.queue.changed.notify_one();
    }
}

impl Queue {
    async fn handle(self: Arc<Self>, index: usize, caller: Caller, argument: Value) -> Answer {
        let unexpected = |message: &str| Err(HandlerError::Unexpected(message.to_owned()));
        let (sender, answer) = oneshot::channel();
        let request = Request(Owned::new((caller, Mutex::new(Some(sender)))));
        let Some(number) = self.push(index, request, Plain(argument)) else {
            return unexpected("the event loop that served this method has ended");
        };
        self.changed.notify_one();
        let withdrawal = Withdrawal { queue: self, number: Some(number) };
        let answer = answer.await;
        withdrawal.disarm();
        answer.unwrap_or_else(|_| unexpected("the handler was cancelled before it responded"))
    }

    /// Returns the number of the request, or `None` if the queue is closed.
    fn push(&self, index: usize, request: Request, argument: Plain) -> Option<u64> {
        let mut state = locked(&self.state);
        if state.is_closed {
            return None;
        }
        let number = state.next_number;
        state.next_number += 1;
        state.waiting.insert(number, (index, request, argument));
        Some(number)
    }

    /// Returns `None` once the queue is closed. Several threads may wait at once.
    async fn next(&self, can_cancel: bool) -> Option<Event> {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            {
                let mut state = locked(&self.state);
                while let Some(number) = state.cancelled.pop_front() {
                    if can_cancel {
                        return Some(Event::Cancelled(number));
                    }
                }
                if let Some((number, (index, request, argument))) = state.waiting.pop_first() {
                    return Some(Event::Started((number, index, request, argument)));
                }
                if state.is_closed {
                    return None;
                }
            }
            changed.await;
        }
    }
}

/// The requests for some methods.
#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Requests {
    queue: Owned<Arc<Queue>>,
    methods: Vec<UntypedMethod>,
    /// Whether Python can cancel the handlers. If not, they keep their slots until they return.
    can_cancel: bool,
}

impl Requests {
    pub(crate) fn register(&self, mut builder: ChannelBuilder) -> Result<ChannelBuilder, Failure> {
        for (index, &method) in self.methods.iter().enumerate() {
            let method = if self.can_cancel { method } else { method.run_to_completion() };
            let queue = Arc::clone(self.queue.get()?);
            builder = builder.serve_dynamic(method, move |caller, argument| {
                Arc::clone(&queue).handle(index, caller, argument)
            });
        }
        Ok(builder)
    }
}

#[pymethods]
impl Requests {
    #[new]
    fn new(methods: Vec<PyRef<'_, Method>>, can_cancel: bool) -> Self {
        let methods = methods.iter().map(|method| method.0).collect();
        Self { queue: Owned::new(Arc::default()), methods, can_cancel }
    }

    fn next(&self) -> PyResult<Operation> {
        let (queue, can_cancel) = (Arc::clone(self.queue.get()?), self.can_cancel);
        Ok(Operation::infallible(async move { queue.next(can_cancel).await }))
    }

    /// Fails the waiting requests, and all later ones.
    fn close(&self) {
        let Ok(queue) = self.queue.get() else { return };
        let mut state = locked(&queue.state);
        state.is_closed = true;
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        drop(waiting);
        queue.changed.notify_waiters();
    }
}
