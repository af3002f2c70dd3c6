//! A shared value whose changes can be awaited or polled.
//!
//! `tokio::sync::watch` wakes its receivers in a random order, which would make runs in
//! `rgroups::testing` irreproducible, and it has no polling interface for a `Stream`.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

#[derive(Debug, Default)]
pub(crate) struct Watch<T> {
    value: Mutex<T>,
    changed: Arc<Notify>,
}

impl<T> Watch<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Mutex::new(value), changed: Arc::default() }
    }

    /// Locks the value. A change made through the guard wakes no task.
    pub(crate) fn borrow(&self) -> MutexGuard<'_, T> {
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the value and wakes all waiting tasks.
    pub(crate) fn modify<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.borrow());
        self.changed.notify_waiters();
        result
    }

    /// Waits until `check` returns a result.
    pub(crate) async fn wait_for<R>(&self, mut check: impl FnMut(&mut T) -> Option<R>) -> R {
        let mut listener = Listener::default();
        poll_fn(|cx| listener.poll(self, cx, &mut check)).await
    }
}

/// One task's registration with a [`Watch`].
#[derive(Debug, Default)]
pub(crate) struct Listener(Option<Pin<Box<OwnedNotified>>>);

impl Clone for Listener {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Listener {
    /// Returns the result of `check`, or arranges a wakeup for the next change.
    pub(crate) fn poll<T, R>(
        &mut self,
        watch: &Watch<T>,
        cx: &mut Context<'_>,
        mut check: impl FnMut(&mut T) -> Option<R>,
    ) -> Poll<R> {
        loop {
            let mut value = watch.borrow();
            if let Some(result) = check(&mut value) {
                return Poll::Ready(result);
            }
            // Register while the value is locked, so that no change is missed.
            let changed = &watch.changed;
            let notified = self.0.get_or_insert_with(|| Box::pin(changed.clone().notified_owned()));
            drop(value);
            std::task::ready!(notified.as_mut().poll(cx));
            self.0 = None;
        }
    }
}

/// Implements `Stream` and an inherent `next` for a type with the method `poll_item`. Both use the
/// cooperative budget. A stream that reads an inbox also names its `Reader`, and the type that
/// observes the polls of `next`.
macro_rules! stream {
    ([$($generics:tt)*] $type:ty => $item:ty $(, $reader:ident: $pending_read:ty)?) => {
        impl<$($generics)*> $type {
            /// Waits for the next item. Returns `None` once the channel is closed.
            ///
            /// # Cancel safety
            /// This method is cancel safe. An item is consumed only when it is returned.
            pub async fn next(&mut self) -> Option<$item> {
                $(let mut $reader = <$pending_read>::default();)?
                std::future::poll_fn(|cx| {
                    let poll = $crate::coop::poll_budgeted(cx, |cx| self.poll_item(cx));
                    $($reader.note_poll(&self.$reader, poll.is_pending());)?
                    poll
                })
                .await
            }
        }

        impl<$($generics)*> futures_core::Stream for $type {
            type Item = $item;

            fn poll_next(
                self: std::pin::Pin<&mut Self>,
                cx: &mut std::task::Context<'_>,
            ) -> std::task::Poll<Option<$item>> {
                $crate::coop::poll_budgeted(cx, |cx| self.get_mut().poll_item(cx))
            }
        }
    };
}
pub(crate) use stream;
