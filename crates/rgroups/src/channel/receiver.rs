//! A callback interface, as an alternative to reading [`Events`].

use crate::channel::events::Delivery;
use crate::panic::contain;
use crate::{Address, Event, Events, Message, StateResponder, View, ViewId, block_on};
use bytes::Bytes;
use std::future::Future;
use std::{io, thread};

/// The error of a [`Receiver`] that failed to process a message. Any error converts to it, so `?`
/// works. Senders learn of it through [`SyncOutcome::failed`](crate::SyncOutcome::failed).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failed;

impl<E: std::error::Error> From<E> for Failed {
    fn from(_: E) -> Self {
        Self
    }
}

/// Callbacks for a channel's events (JGroups `Receiver`). See
/// [`ChannelBuilder::connect_with`](crate::ChannelBuilder::connect_with).
///
/// Callbacks run one at a time, in event order. A message is consumed when its callback completes,
/// so a slow receiver applies backpressure to senders. A callback may send messages and await the
/// sends.
///
/// A panic in a callback is logged (`RG0435`), and the receiver is called again for the next event.
/// The message is reported to its sender as if the callback had returned [`Failed`].
pub trait Receiver: Send + 'static {
    /// Called for each delivered message.
    fn message(&mut self, m: Message) -> impl Future<Output = ()> + Send;

    /// A fallible version of [`Receiver::message`]. If you override it, `message` is not called.
    ///
    /// # Errors
    /// Return [`Failed`] to report to the sender that the message was not processed.
    fn try_message(&mut self, m: Message) -> impl Future<Output = Result<(), Failed>> + Send {
        async {
            self.message(m).await;
            Ok(())
        }
    }

    /// Called when a view is installed.
    fn view(&mut self, v: View) -> impl Future<Output = ()> + Send {
        let _ = v;
        async {}
    }

    /// Called when this member was excluded and is rejoining ([`Event::Rejoining`]).
    fn rejoining(&mut self, reason: String) -> impl Future<Output = ()> + Send {
        let _ = reason;
        async {}
    }

    /// Called when another member has evicted this one ([`Event::Evicted`]).
    fn evicted(&mut self, evicted: crate::Evicted) -> impl Future<Output = ()> + Send {
        let _ = evicted;
        async {}
    }

    /// Called when the surviving members may differ in the last messages of an excluded member
    /// ([`Event::FlushIncomplete`]).
    fn flush_incomplete(&mut self, of: Vec<Address>) -> impl Future<Output = ()> + Send {
        let _ = of;
        async {}
    }

    /// Called when reliable messages were dropped ([`Event::MessagesDropped`]).
    fn messages_dropped(&mut self, from: Address, count: u64) -> impl Future<Output = ()> + Send {
        let _ = (from, count);
        async {}
    }

    /// Called for a message with a Java class that has no decoder ([`Event::MessageSkipped`]).
    fn message_skipped(
        &mut self,
        from: Address,
        class: crate::streamable::Class,
    ) -> impl Future<Output = ()> + Send {
        let _ = (from, class);
        async {}
    }

    /// Called when a state transfer completed, but its future or reader was dropped before it
    /// returned the state ([`Event::StateDiscarded`]). A state that was passed to
    /// [`Receiver::set_state`] is still valid.
    fn state_discarded(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Called, with uniform order, when the multicasts that are delivered from now until the next
    /// view may not reach every member ([`Event::NotUniform`]).
    fn not_uniform(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Called when the members of `view` may have delivered different messages before it
    /// ([`Event::NotSynchronous`]).
    fn not_synchronous(&mut self, view: ViewId) -> impl Future<Output = ()> + Send {
        let _ = view;
        async {}
    }

    /// Called when this member is about to exclude another member ([`Event::Suspected`]).
    fn suspected(
        &mut self,
        member: Address,
        by: Address,
        reason: String,
    ) -> impl Future<Output = ()> + Send {
        let _ = (member, by, reason);
        async {}
    }

    /// Called when another member requests the state. The state must reflect exactly the earlier
    /// callbacks. The default implementation refuses the request.
    fn get_state(&mut self, request: StateResponder) -> impl Future<Output = ()> + Send {
        drop(request);
        async {}
    }

    /// Called with a state fetched by [`Channel::fetch_state`](crate::Channel::fetch_state), which
    /// replaces the effects of all earlier callbacks. The caller of `fetch_state` also receives it.
    fn set_state(&mut self, state: Bytes) -> impl Future<Output = ()> + Send {
        let _ = state;
        async {}
    }
}

/// Dispatches events to the receiver until the stream ends.
fn run<R: Receiver>(mut events: Events, mut receiver: R) {
    while let Some(delivery) = block_on(events.next_with_states()) {
        let is_message = matches!(delivery, Delivery::Event(Event::Message(_)));
        let call = || block_on(dispatch(delivery, &mut receiver));
        let result = contain(call).unwrap_or_else(|| {
            tracing::error!(code = "RG0435", "a receiver callback panicked");
            Err(Failed)
        });
        if is_message && result.is_err() {
            events.fail();
        }
    }
}

async fn dispatch<R: Receiver>(delivery: Delivery, receiver: &mut R) -> Result<(), Failed> {
    match delivery {
        Delivery::State(bytes) => receiver.set_state(bytes).await,
        Delivery::Event(Event::View(v)) => receiver.view(v).await,
        Delivery::Event(Event::Message(m)) => receiver.try_message(m).await?,
        Delivery::Event(Event::MessagesDropped { from, count }) => {
            receiver.messages_dropped(from, count).await;
        }
        Delivery::Event(Event::MessageSkipped { from, class }) => {
            receiver.message_skipped(from, class).await;
        }
        Delivery::Event(Event::Rejoining { reason }) => receiver.rejoining(reason).await,
        Delivery::Event(Event::Evicted(evicted)) => receiver.evicted(evicted).await,
        Delivery::Event(Event::FlushIncomplete { of }) => receiver.flush_incomplete(of).await,
        Delivery::Event(Event::NotSynchronous { view }) => receiver.not_synchronous(view).await,
        Delivery::Event(Event::StateDiscarded) => receiver.state_discarded().await,
        Delivery::Event(Event::NotUniform) => receiver.not_uniform().await,
        Delivery::Event(Event::Suspected { member, by, reason }) => {
            receiver.suspected(member, by, reason).await;
        }
        Delivery::Event(Event::StateRequested(r)) => receiver.get_state(r).await,
    }
    Ok(())
}

/// Runs the receiver on a dedicated thread, so that it needs no executor.
pub(crate) fn spawn<R: Receiver>(events: Events, receiver: R) -> io::Result<()> {
    let name = "rgroups receiver".to_owned();
    thread::Builder::new().name(name).spawn(move || run(events, receiver))?;
    Ok(())
}
