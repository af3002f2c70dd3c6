//! A Rust future that Python polls.

use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::FutureExt;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::failure::Failure;
use crate::fork::Owned;
use crate::locked;
use crate::waiter::{Waiter, WakeQueue};

/// A result that holds no Python object yet.
pub(crate) struct Output(Box<Convert>);

type Convert = dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send;
type Task = Pin<Box<dyn Future<Output = Result<Output, Failure>> + Send>>;

impl Output {
    pub(crate) fn new(value: impl for<'py> IntoPyObject<'py> + Send + 'static) -> Self {
        Self(Box::new(|py| value.into_py_any(py)))
    }
}

/// Returns the result of a poll that has not completed.
pub(crate) fn pending(py: Python<'_>) -> Py<PyAny> {
    py.NotImplemented()
}

/// What a wakeup of an operation does.
#[derive(Default)]
enum Wakeup {
    /// Python has not said where it waits.
    #[default]
    Unrequested,
    Requested(Arc<WakeQueue>, u64),
    /// The operation was woken since its last poll.
    Occurred,
}

#[derive(Default)]
struct Signal(Mutex<Wakeup>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let previous = std::mem::replace(&mut *locked(&self.0), Wakeup::Occurred);
        if let Wakeup::Requested(queue, token) = previous {
            queue.push(token);
        }
    }
}

struct State {
    /// `None` once the operation has completed or was cancelled.
    task: Mutex<Option<Task>>,
    signal: Arc<Signal>,
}

impl State {
    fn cancel(&self) {
        let task = locked(&self.task).take();
        drop(task);
        self.signal.wake_by_ref();
    }
}

/// Cancels an operation from elsewhere, if it still exists.
#[derive(Default)]
pub(crate) struct Canceller(Weak<State>);

impl Canceller {
    pub(crate) fn cancel(&self) {
        if let Some(state) = self.0.upgrade() {
            state.cancel();
        }
    }
}

#[pyclass(frozen, generic, module = "rgroups._native")]
pub(crate) struct Operation(Owned<Arc<State>>);

impl Operation {
    pub(crate) fn new<T, E>(future: impl Future<Output = Result<T, E>> + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
        E: Into<Failure>,
    {
        Self::of_output(future.map(|result| result.map(Output::new).map_err(Into::into)))
    }

    pub(crate) fn infallible<T>(future: impl Future<Output = T> + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        Self::of_output(future.map(|value| Ok(Output::new(value))))
    }

    pub(crate) fn of_output(
        future: impl Future<Output = Result<Output, Failure>> + Send + 'static,
    ) -> Self {
        let task: Task = Box::pin(future);
        Self(Owned::new(Arc::new(State { task: Mutex::new(Some(task)), signal: Arc::default() })))
    }

    pub(crate) fn canceller(&self) -> Result<Canceller, Failure> {
        Ok(Canceller(Arc::downgrade(self.0.get()?)))
    }
}

#[pymethods]
impl Operation {
    /// Polls the future as the Python task `task`. Returns its result, or `PENDING`.
    fn poll(&self, py: Python<'_>, task: u64) -> PyResult<Py<PyAny>> {
        let state = self.0.get()?;
        let Some(mut future) = locked(&state.task).take() else {
            return Err(Failure::closed("the operation was ended by a close").into());
        };
        *locked(&state.signal.0) = Wakeup::Unrequested;
        let waker = Waker::from(Arc::clone(&state.signal));
        let mut context = Context::from_waker(&waker);
        match rgroups::with_task_id(task, || future.as_mut().poll(&mut context)) {
            Poll::Ready(result) => {
                drop(future);
                (result?.0)(py)
            }
            Poll::Pending => {
                *locked(&state.task) = Some(future);
                Ok(pending(py))
            }
        }
    }

    /// Makes `token` appear in `waiter` once the operation should be polled again.
    fn notify(&self, waiter: &Waiter, token: u64) -> PyResult<()> {
        let queue = waiter.queue.get()?;
        let mut wakeup = locked(&self.0.get()?.signal.0);
        match *wakeup {
            Wakeup::Occurred => queue.push(token),
            Wakeup::Unrequested | Wakeup::Requested(..) => {
                *wakeup = Wakeup::Requested(Arc::clone(queue), token);
            }
        }
        Ok(())
    }

    /// Drops the future.
    fn cancel(&self) {
        if let Ok(state) = self.0.get() {
            *locked(&state.signal.0) = Wakeup::Unrequested;
            state.cancel();
        }
    }
}
