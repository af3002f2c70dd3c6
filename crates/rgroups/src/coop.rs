//! Cooperative scheduling: a task whose operations are always ready must still yield.
//!
//! Public futures and streams spend [tokio's budget](tokio::task::coop). Cancellation signals
//! (`Watch`, `Clock::sleep_until`) do not, so they also fire in a task that has exhausted it.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::task::coop::{self, RestoreOnPending};
use tokio::time::Instant;

thread_local! {
    /// When the current task must yield, regardless of its budget. See [`yield_within`].
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Runs a future to completion on the current thread, for programs without an async runtime.
///
/// Inside a tokio task it blocks the worker thread, and ignores the task's cooperative budget.
pub fn block_on<F: IntoFuture>(future: F) -> F::Output {
    pollster::block_on(coop::unconstrained(future.into_future()))
}

/// Like [`coop::poll_proceed`], but also enforces [`yield_within`].
#[inline]
pub(crate) fn poll_proceed(cx: &mut Context<'_>) -> Poll<RestoreOnPending> {
    if DEADLINE.get().is_some_and(|deadline| deadline <= Instant::now()) {
        DEADLINE.set(None);
        exhaust_budget(cx);
    }
    coop::poll_proceed(cx)
}

/// Calls `poll` if the task has budget, and spends one unit if it is ready.
#[inline]
pub(crate) fn poll_budgeted<T>(
    cx: &mut Context<'_>,
    poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    let budget = ready!(poll_proceed(cx));
    let output = ready!(poll(cx));
    budget.made_progress();
    Poll::Ready(output)
}

/// Spends the rest of the budget, so that the task yields at its next operation.
#[cold]
pub(crate) fn exhaust_budget(cx: &mut Context<'_>) {
    // The loop is bounded because an unconstrained task has no budget.
    for _ in 0..=u8::MAX {
        if !coop::has_budget_remaining() {
            return;
        }
        if let Poll::Ready(unit) = coop::poll_proceed(cx) {
            unit.made_progress();
        }
    }
}

/// Spends one unit of the budget, and first yields if there is none.
pub(crate) async fn consume_budget() {
    poll_fn(|cx| poll_budgeted(cx, |_| Poll::Ready(()))).await;
}

/// Spends one unit of the budget if an operation fails before it is submitted.
///
/// A submitted operation spends its unit on the reply. Yielding before the submission would reorder
/// the concurrent operations of a task.
pub(crate) async fn charge_error<T, E>(result: Result<T, E>) -> Result<T, E> {
    if result.is_err() {
        consume_budget().await;
    }
    result
}

/// Calls `poll`, whose budget ends after `limit`. The budget alone allows 128 operations, which can
/// outlast a lease.
#[cfg_attr(not(feature = "store"), expect(dead_code))]
pub(crate) fn yield_within<T>(limit: Duration, poll: impl FnOnce() -> T) -> T {
    struct Restore(Option<Instant>);

    impl Drop for Restore {
        fn drop(&mut self) {
            DEADLINE.set(self.0);
        }
    }

    let outer = Restore(DEADLINE.get());
    let deadline = Instant::now().checked_add(limit);
    DEADLINE.set(deadline.into_iter().chain(outer.0).min());
    poll()
}
