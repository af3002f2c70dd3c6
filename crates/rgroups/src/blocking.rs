//! A blocking API for programs without an async executor.
//!
//! Each function parks the calling thread until the operation completes. Results and errors are
//! those of the async function that it links to.

use crate::driver::state::{State, StateReader};
use crate::types::error::{CloseError, ConnectError, SendError};
use crate::{
    AckOptions, Address, ChannelBuilder, Event, Message, StateError, SyncOutcome, block_on,
};
use std::time::Duration;

/// Joins a cluster. Blocking version of [`ChannelBuilder::connect`].
pub fn connect(builder: ChannelBuilder, cluster: &str) -> Result<(Channel, Events), ConnectError> {
    let (ch, events) = block_on(builder.connect(cluster))?;
    Ok((Channel(ch), Events(events)))
}

/// Joins a cluster and fetches the state. Blocking version of
/// [`ChannelBuilder::connect_with_state`].
pub fn connect_with_state(
    builder: ChannelBuilder,
    cluster: &str,
    timeout: Duration,
) -> Result<(Channel, Events, Option<State>), ConnectError> {
    let (ch, events, state) = block_on(builder.connect_with_state(cluster, timeout))?;
    Ok((Channel(ch), Events(events), state))
}

/// Joins a cluster and streams the state. Blocking version of
/// [`ChannelBuilder::connect_with_state_stream`].
///
/// Read the chunks with `block_on(reader.next())`.
pub fn connect_with_state_stream(
    builder: ChannelBuilder,
    cluster: &str,
    timeout: Duration,
) -> Result<(Channel, Events, StateReader), ConnectError> {
    let (ch, events, state) = block_on(builder.connect_with_state_stream(cluster, timeout))?;
    Ok((Channel(ch), Events(events), state))
}

/// A channel with blocking methods. The other methods of [`crate::Channel`] are available through
/// [`std::ops::Deref`].
///
/// ```no_run
/// use rgroups::{Channel, Config, Message, blocking};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (ch, events) = blocking::connect(Channel::builder(Config::udp()).name("A"), "demo")?;
/// ch.send(Message::multicast("hello"))?;
/// for ev in events {
///     println!("{ev:?}");
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Channel(crate::Channel);

impl Channel {
    /// Sends a message. Blocking version of [`crate::Channel::send`].
    pub fn send(&self, message: Message) -> Result<(), SendError> {
        block_on(self.0.send(message))
    }

    /// Sends a message and waits for acknowledgements. Blocking version of
    /// [`crate::Channel::send_and_wait`].
    pub fn send_and_wait(
        &self,
        message: Message,
        sync: AckOptions,
    ) -> Result<SyncOutcome, SendError> {
        block_on(self.0.send_and_wait(message, sync))
    }

    /// Waits until earlier multicasts are delivered. Blocking version of [`crate::Channel::flush`].
    pub fn flush(&self, timeout: Option<Duration>) -> Result<SyncOutcome, SendError> {
        block_on(self.0.flush(timeout))
    }

    /// Fetches another member's state. Blocking version of [`crate::Channel::fetch_state`].
    ///
    /// To provide a state, call `block_on(responder.send(..))`; see
    /// [`crate::StateResponder::send`].
    pub fn fetch_state(
        &self,
        from: Option<Address>,
        timeout: Duration,
    ) -> Result<Option<State>, StateError> {
        block_on(self.0.fetch_state(from, timeout))
    }

    /// Leaves the cluster. Blocking version of [`crate::Channel::close`].
    pub fn close(self) -> Result<(), CloseError> {
        block_on(self.0.close())
    }
}

impl std::ops::Deref for Channel {
    type Target = crate::Channel;

    fn deref(&self) -> &crate::Channel {
        &self.0
    }
}

/// A blocking iterator over a channel's events. A message counts as consumed at the next call to
/// `next`.
#[derive(Debug)]
pub struct Events(crate::Events);

impl Events {
    /// Marks the last returned message as failed. See [`crate::Events::fail`].
    pub fn fail(&mut self) {
        self.0.fail();
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        block_on(self.0.next())
    }
}
