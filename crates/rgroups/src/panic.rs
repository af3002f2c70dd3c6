//! Contains panics in the application's code.

use std::any::Any;
use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

#[cfg(feature = "testing")]
thread_local! {
    /// The message of the first panic that was contained during [`observe`].
    static CONTAINED: std::cell::Cell<Option<String>> = const { std::cell::Cell::new(None) };
}

/// Calls `f`, and returns `None` if it panics.
pub(crate) fn contain<T>(f: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(f)).map_err(discard).ok()
}

/// A wrapper that catches a panic in the destructor of its value, whichever owner drops it.
#[derive(Debug)]
pub(crate) struct CatchDrop<T>(Option<T>);

impl<T> CatchDrop<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T> Deref for CatchDrop<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only the destructor takes the value")
    }
}

impl<T> DerefMut for CatchDrop<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("only the destructor takes the value")
    }
}

impl<T> Drop for CatchDrop<T> {
    fn drop(&mut self) {
        contain(|| drop(self.0.take()));
    }
}

/// Runs `future`, and returns the panic's message if it panics.
#[cfg_attr(not(feature = "store"), expect(dead_code))]
pub(crate) async fn contain_async<F: Future>(future: F) -> Result<F::Output, String> {
    let mut future = pin!(future);
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(poll) => poll.map(Ok),
        Err(payload) => Poll::Ready(Err(discard(payload))),
    })
    .await
}

/// Calls `f`, and reports the message of its first panic, even if this module has contained it.
/// Other panics continue to unwind.
#[cfg(feature = "testing")]
pub(crate) fn observe<T>(f: impl FnOnce() -> T, report: impl FnOnce(String)) -> T {
    CONTAINED.set(None);
    let result = catch_unwind(AssertUnwindSafe(f));
    if let Some(message) = CONTAINED.take() {
        report(message);
    } else if let Err(payload) = &result {
        report(message(payload.as_ref()));
    }
    result.unwrap_or_else(|payload| std::panic::resume_unwind(payload))
}

/// Drops a panic's payload, and returns its message.
///
/// The payload belongs to the application too, so a panic in its destructor is also contained. The
/// payload of that second panic is leaked.
fn discard(payload: Box<dyn Any + Send>) -> String {
    let message = message(payload.as_ref());
    #[cfg(feature = "testing")]
    let _ = CONTAINED.try_with(|first| first.set(first.take().or_else(|| Some(message.clone()))));
    catch_unwind(AssertUnwindSafe(|| drop(payload))).unwrap_or_else(std::mem::forget);
    message
}

/// Returns the message in a panic's payload.
pub(crate) fn message(payload: &(dyn Any + Send)) -> String {
    if let Some(text) = payload.downcast_ref::<String>() {
        return text.clone();
    }
    payload.downcast_ref::<&str>().copied().unwrap_or("(no message)").to_owned()
}
