//! Runs all tasks of one member's store inside a single future.
//!
//! A single future pauses and crashes as a whole on a simulated host, and runs in the same order for
//! the same seed.

mod watch;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft_rt::{Instant as _, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioMpsc, TokioMutex, TokioOneshot};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::oneshot;
use tracing::Dispatch;

use crate::lock;

pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

struct Scope {
    spawned: Vec<Task>,
    rng: SmallRng,
}

tokio::task_local! {
    static SCOPE: Mutex<Scope>;
}

/// Runs `main`, and the tasks that it [`spawn`]s until it completes.
///
/// The `tracing` records of those tasks are discarded: openraft logs much at the level `info`, and a
/// subscriber that blocks must not stop a voter.
pub(crate) async fn run<F: Future>(seed: u64, main: F) -> F::Output {
    let scope = Scope { spawned: Vec::new(), rng: SmallRng::seed_from_u64(seed) };
    let all = async {
        let mut main = pin!(main);
        let mut tasks = FuturesUnordered::new();
        poll_fn(|cx| {
            if let Poll::Ready(output) = main.as_mut().poll(cx) {
                return Poll::Ready(output);
            }
            tracing::dispatcher::with_default(&Dispatch::none(), || {
                loop {
                    tasks.extend(SCOPE.with(|scope| std::mem::take(&mut lock(scope).spawned)));
                    while let Poll::Ready(Some(())) = tasks.poll_next_unpin(cx) {}
                    if SCOPE.with(|scope| lock(scope).spawned.is_empty()) {
                        return Poll::Pending;
                    }
                }
            })
        })
        .await
    };
    // `FuturesUnordered` yields by itself.
    tokio::task::coop::unconstrained(SCOPE.scope(Mutex::new(scope), all)).await
}

/// Starts a task. Tasks are first polled in the order in which they were spawned.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let task = Box::pin(task);
    // A destructor may spawn a task after the scope has ended.
    let _ = SCOPE.try_with(|scope| lock(scope).spawned.push(task));
}

pub(crate) fn random() -> u64 {
    SCOPE.with(|scope| lock(scope).rng.next_u64())
}

/// Adapts [`run`] and tokio's timers to openraft.
#[derive(Debug)]
pub(crate) struct Runtime;

impl openraft_rt::AsyncRuntime for Runtime {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: OptionalSend + 'static> = oneshot::Receiver<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = TokioMpsc;
    type Watch = watch::OrderedWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let (output, handle) = oneshot::channel();
        spawn(async move { drop(output.send(future.await)) });
        handle
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: TokioInstant) -> Self::Sleep {
        tokio::time::sleep(remaining(deadline))
    }

    fn timeout<R, F>(duration: Duration, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        tokio::time::timeout(duration, future)
    }

    fn timeout_at<R, F>(deadline: TokioInstant, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        tokio::time::timeout(remaining(deadline), future)
    }

    /// A panic ends all tasks, so none can observe that of another.
    fn is_panic(_: &Self::JoinError) -> bool {
        false
    }

    fn thread_rng() -> SmallRng {
        SmallRng::seed_from_u64(random())
    }

    fn new(_threads: usize) -> Self {
        Self
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime without I/O needs no OS resources").block_on(run(0, future))
    }
}

fn remaining(deadline: TokioInstant) -> Duration {
    deadline.saturating_duration_since(TokioInstant::now())
}
