//! Callback style, for programs that are shaped like Java receivers.

use crate::channel::events::Happening;
use crate::{
    Address, Event, Events, Message, PrimaryStatus, StateResponder, View, ViewId, block_on,
};
use bytes::Bytes;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::{io, panic, thread};

/// The error of a [`Receiver`] that failed to process a message. Any error converts to it, so `?`
/// works. Senders learn of it through [`SyncOutcome::failed`](crate::SyncOutcome::failed).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failed;

impl<E: std::error::Error> From<E> for Failed {
    fn from(_: E) -> Self {
        Self
    }
}

/// Is called for what happens, one call at a time, in order. A message is consumed when its call
/// has returned, so a slow receiver slows senders; it may send, and wait for it.
///
/// A callback that panics is logged (RG0435), and the receiver is called again for the next event.
/// Its message is reported to the sender as if the callback had returned [`Failed`].
pub trait Receiver: Send + 'static {
    /// A message arrived.
    fn message(&mut self, m: Message) -> impl Future<Output = ()> + Send;

    /// A message arrived, and may turn out to be more than the receiver can handle. Implement this
    /// for receivers that can fail; then [`Receiver::message`] is not called.
    fn try_message(&mut self, m: Message) -> impl Future<Output = Result<(), Failed>> + Send {
        async {
            self.message(m).await;
            Ok(())
        }
    }

    /// A view was installed.
    fn view(&mut self, v: View) -> impl Future<Output = ()> + Send {
        let _ = v;
        async {}
    }

    /// We were excluded and are joining anew.
    fn rejoining(&mut self, reason: String) -> impl Future<Output = ()> + Send {
        let _ = reason;
        async {}
    }

    /// A member was excluded, and whether all that survived it deliver the same of its last messages
    /// is not known ([`Event::FlushIncomplete`]).
    fn flush_incomplete(&mut self, of: Vec<Address>) -> impl Future<Output = ()> + Send {
        let _ = of;
        async {}
    }

    /// Reliable messages were dropped ([`Event::MessagesDropped`]).
    fn messages_dropped(&mut self, from: Address, count: u64) -> impl Future<Output = ()> + Send {
        let _ = (from, count);
        async {}
    }

    /// The caller of a state transfer dropped it after it had completed ([`Event::StateDiscarded`]).
    /// A state that was passed to [`Receiver::set_state`] is still valid.
    fn state_discarded(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// What follows until the next view is not known to be at every member ([`Event::NotUniform`]).
    fn not_uniform(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Who comes into this view may not have delivered the same before it
    /// ([`Event::NotSynchronous`]).
    fn not_synchronous(&mut self, view: ViewId) -> impl Future<Output = ()> + Send {
        let _ = view;
        async {}
    }

    /// This member is about to exclude another one ([`Event::Suspected`]).
    fn suspected(
        &mut self,
        member: Address,
        by: Address,
        reason: String,
    ) -> impl Future<Output = ()> + Send {
        let _ = (member, by, reason);
        async {}
    }

    /// Whether the installed view is the primary one is known now, or not known any more
    /// ([`Event::Primary`]).
    fn primary(
        &mut self,
        view: ViewId,
        primary_status: PrimaryStatus,
    ) -> impl Future<Output = ()> + Send {
        let _ = (view, primary_status);
        async {}
    }

    /// A member asks for the state: what the calls before this one made of it. Without an
    /// implementation the other member hears that there is none.
    fn get_state(&mut self, request: StateResponder) -> impl Future<Output = ()> + Send {
        drop(request);
        async {}
    }

    /// A state that was fetched with [`Channel::fetch_state`](crate::Channel::fetch_state): it takes
    /// the place of what the calls before this one made. The caller gets it as well.
    fn set_state(&mut self, state: Bytes) -> impl Future<Output = ()> + Send {
        let _ = state;
        async {}
    }
}

/// Calls the receiver until the events end.
fn run<R: Receiver>(mut events: Events, mut receiver: R) {
    while let Some(happening) = block_on(events.next_with_states()) {
        let is_message = matches!(happening, Happening::Event(Event::Message(_)));
        let call = AssertUnwindSafe(|| block_on(dispatch(happening, &mut receiver)));
        let result = panic::catch_unwind(call).unwrap_or_else(|_| {
            tracing::error!(code = "RG0435", "a receiver callback panicked");
            Err(Failed)
        });
        if is_message && result.is_err() {
            events.fail();
        }
    }
}

async fn dispatch<R: Receiver>(happening: Happening, receiver: &mut R) -> Result<(), Failed> {
    match happening {
        Happening::State(bytes) => receiver.set_state(bytes).await,
        Happening::Event(Event::View(v)) => receiver.view(v).await,
        Happening::Event(Event::Message(m)) => receiver.try_message(m).await?,
        Happening::Event(Event::MessagesDropped { from, count }) => {
            receiver.messages_dropped(from, count).await;
        }
        Happening::Event(Event::Rejoining { reason }) => receiver.rejoining(reason).await,
        Happening::Event(Event::FlushIncomplete { of }) => receiver.flush_incomplete(of).await,
        Happening::Event(Event::NotSynchronous { view }) => receiver.not_synchronous(view).await,
        Happening::Event(Event::StateDiscarded) => receiver.state_discarded().await,
        Happening::Event(Event::NotUniform) => receiver.not_uniform().await,
        Happening::Event(Event::Suspected { member, by, reason }) => {
            receiver.suspected(member, by, reason).await;
        }
        Happening::Event(Event::Primary { view, primary_status }) => {
            receiver.primary(view, primary_status).await;
        }
        Happening::Event(Event::StateRequested(r)) => receiver.get_state(r).await,
    }
    Ok(())
}

/// A thread of its own for the receiver, so that it needs no executor.
pub(crate) fn spawn<R: Receiver>(events: Events, receiver: R) -> io::Result<()> {
    let name = "rgroups receiver".to_owned();
    thread::Builder::new().name(name).spawn(move || run(events, receiver))?;
    Ok(())
}
