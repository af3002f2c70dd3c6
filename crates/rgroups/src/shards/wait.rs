//! Waiting that works on any executor, and that is deterministic on a simulated network.
//!
//! tokio's `select!` and `watch` use random numbers, and its timers need its runtime.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use rgroups::Channel;
use tokio::sync::Notify;

/// A value whose changes can be awaited.
#[derive(Debug, Default)]
pub(super) struct Watched<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T> Watched<T> {
    /// Locks the value. A change through the guard wakes no task.
    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the value, and wakes the waiting tasks.
    pub(super) fn modify<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.lock());
        self.changed.notify_waiters();
        result
    }

    /// Waits until `check` returns a result.
    pub(super) async fn wait_for<R>(&self, mut check: impl FnMut(&mut T) -> Option<R>) -> R {
        loop {
            let changed = self.changed.notified();
            if let Some(result) = check(&mut self.lock()) {
                return result;
            }
            changed.await;
        }
    }

    /// Waits until `condition` holds.
    pub(super) async fn wait_until(&self, condition: impl Fn(&T) -> bool) {
        self.wait_for(|value| condition(value).then_some(())).await;
    }
}

/// Returns the output of the future that completes first.
pub(super) async fn first<T>(
    preferred: impl Future<Output = T>,
    other: impl Future<Output = T>,
) -> T {
    let (mut preferred, mut other) = (pin!(preferred), pin!(other));
    poll_fn(|cx| match preferred.as_mut().poll(cx) {
        Poll::Pending => other.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

/// Returns the output of `future`, or `None` if `interruption` completes while it is pending.
pub(super) async fn until<F: Future>(interruption: impl Future, future: F) -> Option<F::Output> {
    let (mut future, mut interruption) = (pin!(future), pin!(interruption));
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => interruption.as_mut().poll(cx).map(|_| None),
    })
    .await
}

/// Returns the output of `future`, or `None` if it is still pending after `timeout`.
pub(super) async fn within<F: Future>(
    channel: &Channel,
    timeout: Duration,
    future: F,
) -> Option<F::Output> {
    until(async { channel.sleep(timeout).await }, future).await
}
