//! Selects the executor on which RPC handlers run.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};
use tokio::runtime::{Builder, Handle, Runtime};

/// The number of handler threads outside a tokio runtime.
const THREADS: usize = 4;

/// A running handler.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The tokio runtime of a dispatcher.
#[derive(Debug)]
pub(super) enum Tasks {
    /// The runtime in which the dispatcher was built.
    Ambient(Handle),
    /// A private runtime with this many threads, started by the first request. It is `None` if the
    /// OS refused to start it.
    Private(usize, OnceLock<Option<Runtime>>),
}

impl Tasks {
    /// Uses the current runtime, unless there is none or `threads` asks for a private one.
    pub(super) fn new(threads: Option<usize>) -> Self {
        match (threads, Handle::try_current()) {
            (None, Ok(handle)) => Self::Ambient(handle),
            _ => Self::Private(threads.unwrap_or(THREADS).max(1), OnceLock::new()),
        }
    }

    fn handle(&self) -> Option<&Handle> {
        let (threads, runtime) = match self {
            Self::Ambient(handle) => return Some(handle),
            Self::Private(threads, runtime) => (*threads, runtime),
        };
        let start = || {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(threads).thread_name("rgroups handler").enable_all().build()
        };
        // tokio panics if it cannot spawn a worker thread.
        runtime.get_or_init(|| catch_unwind(start).ok()?.ok()).as_ref().map(Runtime::handle)
    }

    /// Spawns the task. Without a runtime it is dropped, which fails its request.
    pub(super) fn spawn(&self, task: Task) {
        if let Some(handle) = self.handle() {
            handle.spawn(task);
        }
    }

    /// Polls the task once on this thread, and spawns it if it is still pending.
    pub(super) fn start_inline(&self, mut task: Task) {
        let Some(handle) = self.handle() else { return };
        let _runtime = handle.enter();
        // A panic in the handler, or in the destructor of one of its values, ends only the handler.
        let _ = catch_unwind(AssertUnwindSafe(move || {
            if task.as_mut().poll(&mut Context::from_waker(Waker::noop())) == Poll::Pending {
                handle.spawn(task);
            }
        }));
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        if let Self::Private(_, runtime) = self
            && let Some(runtime) = runtime.take().flatten()
        {
            // A handler may drop the last dispatcher, so this must not wait for the workers.
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{RecvTimeoutError, channel};
    use std::time::Duration;
    use tokio::sync::oneshot;

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[test]
    fn inline_task_continues_on_the_runtime() {
        let tasks = Tasks::new(Some(1));
        let (threads, seen) = channel();
        tasks.start_inline(Box::pin(async move {
            let _ = threads.send(std::thread::current().id());
            tokio::time::sleep(Duration::from_millis(20)).await;
            let _ = threads.send(std::thread::current().id());
        }));
        let here = std::thread::current().id();
        assert_eq!(seen.try_recv(), Ok(here));
        assert_ne!(seen.recv_timeout(TIMEOUT).expect("the task ends"), here);
    }

    #[test]
    fn panic_ends_only_its_task() {
        let tasks = Tasks::new(Some(1));
        let (done, ended) = channel();
        tasks.spawn(Box::pin(async { panic!("a faulty handler") }));
        tasks.start_inline(Box::pin(async { panic!("a faulty handler") }));
        tasks.spawn(Box::pin(async move { done.send(()).expect("the test waits") }));
        assert_eq!(ended.recv_timeout(TIMEOUT), Ok(()));
    }

    #[test]
    fn pending_tasks_are_dropped_with_a_private_runtime() {
        let tasks = Tasks::new(Some(2));
        let (_never, wait) = oneshot::channel::<()>();
        let (alive, gone) = channel::<()>();
        tasks.spawn(Box::pin(async move {
            let _alive = alive;
            let _ = wait.await;
        }));
        drop(tasks);
        assert_eq!(gone.recv_timeout(TIMEOUT), Err(RecvTimeoutError::Disconnected));
    }
}
