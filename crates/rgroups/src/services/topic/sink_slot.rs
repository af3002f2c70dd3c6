//! The message that a [`Topic`](super::Topic) has accepted as a sink, and has not sent yet.

use super::TopicError;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use tokio::sync::Mutex;

enum Sending {
    Pending(Pin<Box<dyn Future<Output = Result<(), TopicError>> + Send>>),
    /// The sink has yet to return this result.
    Done(Result<(), TopicError>),
}

impl Sending {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Self::Pending(send) = self {
            *self = Self::Done(ready!(send.as_mut().poll(cx)));
        }
        Poll::Ready(())
    }
}

/// Holds at most one message. The other methods of the handle send it before their own.
#[derive(Default)]
pub(super) struct SinkSlot(Option<Box<Mutex<Sending>>>);

impl SinkSlot {
    pub(super) fn set(
        &mut self,
        send: impl Future<Output = Result<(), TopicError>> + Send + 'static,
    ) {
        self.0 = Some(Box::new(Mutex::new(Sending::Pending(Box::pin(send)))));
    }

    /// Sends the message, empties the slot, and returns the result.
    pub(super) fn poll_result(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TopicError>> {
        if let Some(sending) = &mut self.0 {
            ready!(sending.get_mut().poll(cx));
        }
        match self.0.take().map(|sending| sending.into_inner()) {
            Some(Sending::Done(result)) => Poll::Ready(result),
            Some(Sending::Pending(_)) | None => Poll::Ready(Ok(())),
        }
    }

    /// Sends the message, and keeps the result for the sink.
    #[inline]
    pub(super) async fn wait(&self) {
        let Some(sending) = &self.0 else { return };
        // Boxed, so that the future is small in the common case.
        Box::pin(async {
            let mut sending = sending.lock().await;
            std::future::poll_fn(|cx| sending.poll(cx)).await;
        })
        .await;
    }

    /// Like [`SinkSlot::wait`], but returns false instead of waiting.
    pub(super) fn try_finish(&self) -> bool {
        let Some(sending) = &self.0 else { return true };
        let cx = &mut Context::from_waker(Waker::noop());
        sending.try_lock().is_ok_and(|mut sending| sending.poll(cx).is_ready())
    }
}
