//! Runs the handlers of RPCs as concurrent tasks, and keeps one finished task for the next request.
//! Waking that task takes less time than spawning one.

use crate::driver::runtime::{Spawner, Task};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The tasks that run handlers. Dropping it ends the idle one.
#[derive(Debug, Default)]
pub(super) struct Workers(Arc<Slot>);

#[derive(Default)]
struct Slot(Mutex<State>);

#[derive(Default)]
struct State {
    worker: Worker,
    is_closed: bool,
}

/// The state of the worker that is kept.
#[derive(Default)]
enum Worker {
    #[default]
    None,
    Idle(Waker),
    /// The worker has been woken for this handler.
    Assigned(Task),
}

impl std::fmt::Debug for Slot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Slot").finish_non_exhaustive()
    }
}

impl Slot {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Workers {
    /// Runs `handler` on the idle worker, or else on a new one.
    pub(super) fn run(&self, handler: Task, spawner: &Spawner) {
        let mut state = self.0.lock();
        if !matches!(state.worker, Worker::Idle(_)) {
            drop(state);
            return spawner.spawn(Box::pin(work(Arc::clone(&self.0), handler)));
        }
        let idle = std::mem::replace(&mut state.worker, Worker::Assigned(handler));
        drop(state);
        if let Worker::Idle(waker) = idle {
            waker.wake();
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        if let Worker::Idle(waker) = &state.worker {
            let waker = waker.clone();
            drop(state);
            waker.wake();
        }
    }
}

async fn work(slot: Arc<Slot>, first: Task) {
    first.await;
    while let Some(handler) = (NextHandler { slot: &slot, has_slot: false }).await {
        handler.await;
    }
}

/// Waits for a handler. Returns `None` if another worker is kept already, or the member has ended.
struct NextHandler<'a> {
    slot: &'a Slot,
    /// Whether `State::worker` describes this worker.
    has_slot: bool,
}

impl Future for NextHandler<'_> {
    type Output = Option<Task>;

    fn poll(mut self: std::pin::Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Task>> {
        let mut state = self.slot.lock();
        if !self.has_slot && !matches!(state.worker, Worker::None) {
            return Poll::Ready(None);
        }
        self.has_slot = false;
        match std::mem::take(&mut state.worker) {
            Worker::Assigned(handler) => Poll::Ready(Some(handler)),
            _ if state.is_closed => Poll::Ready(None),
            Worker::None | Worker::Idle(_) => {
                (state.worker, self.has_slot) = (Worker::Idle(cx.waker().clone()), true);
                Poll::Pending
            }
        }
    }
}

/// The runtime drops an idle worker when it shuts down. An assigned handler is dropped with it, which
/// responds to its caller.
impl Drop for NextHandler<'_> {
    fn drop(&mut self) {
        if self.has_slot {
            let worker = std::mem::take(&mut self.slot.lock().worker);
            drop(worker);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::oneshot;

    fn setup() -> (Runtime, Spawner, Workers) {
        let runtime = Builder::new_current_thread().build().expect("a runtime");
        let spawner = Spawner::Runtime(runtime.handle().clone());
        (runtime, spawner, Workers::default())
    }

    /// Returns a handler that reports the id of its task.
    fn handler() -> (Task, oneshot::Receiver<tokio::task::Id>) {
        let (report, id) = oneshot::channel();
        (Box::pin(async move { report.send(tokio::task::id()).expect("a receiver") }), id)
    }

    #[test]
    fn idle_worker_is_reused_and_ends_with_the_member() {
        let (runtime, spawner, workers) = setup();
        let ids = [(); 2].map(|()| {
            let (handler, id) = handler();
            workers.run(handler, &spawner);
            runtime.block_on(id).expect("the handler ran")
        });
        assert_eq!(ids[0], ids[1]);
        drop(workers);
        runtime.block_on(tokio::task::yield_now());
        assert_eq!(runtime.metrics().num_alive_tasks(), 0);
    }

    #[test]
    fn waiting_or_panicking_handler_does_not_affect_the_next() {
        let (runtime, spawner, workers) = setup();
        let others: [Task; 3] =
            [Box::pin(async {}), Box::pin(std::future::pending()), Box::pin(async { panic!() })];
        for other in others {
            let (handler, id) = handler();
            workers.run(other, &spawner);
            workers.run(handler, &spawner);
            assert!(runtime.block_on(id).is_ok());
        }
    }

    #[test]
    fn runtime_shutdown_drops_the_assigned_handler_and_later_ones() {
        let (runtime, spawner, workers) = setup();
        workers.run(Box::pin(async {}), &spawner);
        runtime.block_on(tokio::task::yield_now());
        let ((assigned, mut assigned_id), (later, mut later_id)) = (handler(), handler());
        workers.run(assigned, &spawner);
        drop(runtime);
        workers.run(later, &spawner);
        for id in [&mut assigned_id, &mut later_id] {
            assert_eq!(id.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        }
    }
}
