//! Runs a test under many thread schedules, with `shuttle`.
//!
//! All threads of a test are coroutines on one system thread. They share tokio's paused clock, which
//! moves only by [`advance`]. No timer can therefore hide a lost wakeup, which ends as a deadlock.

use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::{Config, Runner};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;

/// The number of ordering constraints that a bug may need for the PCT scheduler to aim at it.
const PCT_DEPTH: usize = 3;

thread_local! {
    /// Provides the clock and the timers during an exploration.
    static RUNTIME: RefCell<Option<Rc<Runtime>>> = const { RefCell::new(None) };
}

/// Returns whether this thread runs [`explore`].
pub(crate) fn is_active() -> bool {
    RUNTIME.try_with(|runtime| runtime.borrow().is_some()).unwrap_or(false)
}

/// Runs `test` under random schedules and under PCT schedules. Panics if it panics or deadlocks.
///
/// `RGROUPS_SEEDS` sets the number of schedules of each kind, and `RGROUPS_SEED` their seed.
pub(crate) fn explore(test: fn()) {
    struct Deactivate;

    impl Drop for Deactivate {
        fn drop(&mut self) {
            RUNTIME.set(None);
        }
    }

    let setting =
        |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let seed: u64 = setting("RGROUPS_SEED", 1);
    let schedules = setting("RGROUPS_SEEDS", 200) as usize;
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build();
    let runtime = Rc::new(runtime.expect("the runtime starts"));
    let _context = runtime.enter();
    RUNTIME.set(Some(Rc::clone(&runtime)));
    let _deactivate = Deactivate;
    Runner::new(RandomScheduler::new_from_seed(seed, schedules), Config::new()).run(test);
    Runner::new(PctScheduler::new_from_seed(seed, PCT_DEPTH, schedules), Config::new()).run(test);
}

/// Lets the scheduler switch to another thread.
pub(super) fn switch() {
    // Unlike `yield_now`, this does not lower the thread's priority.
    shuttle::thread::sleep(Duration::ZERO);
}

/// Moves the clock, and wakes the threads whose timeouts expire.
pub(crate) fn advance(duration: Duration) {
    switch();
    let runtime = RUNTIME.with_borrow(Clone::clone).expect("an exploration is active");
    runtime.block_on(tokio::time::advance(duration));
}

/// Blocks the thread until `event` occurs or `timeout` expires.
pub(crate) fn wait(event: impl Future<Output = ()>, timeout: Option<Duration>) {
    match timeout {
        None => block_on(event),
        Some(Duration::ZERO) => switch(),
        Some(timeout) => drop(block_on(tokio::time::timeout(timeout, event))),
    }
}

/// Blocks the thread until `future` completes, and polls it only when its own waker was called.
///
/// The waker of `shuttle` belongs to the whole thread, which also waits for locks during a poll.
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    struct Signal(Notify);

    impl Wake for Signal {
        fn wake(self: Arc<Self>) {
            // After a failure, the runtime's shutdown fires the timers of threads that no longer exist.
            if is_active() {
                self.0.notify_one();
            }
        }
    }

    let signal = Arc::new(Signal(Notify::new()));
    let waker = Waker::from(Arc::clone(&signal));
    // After a failure, `shuttle` frees the stacks without running destructors, while tokio still points
    // to the pending futures. They must therefore be on the heap.
    let mut future = Box::pin(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        shuttle::future::block_on(Box::pin(signal.0.notified()));
    }
}
