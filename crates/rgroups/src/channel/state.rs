//! Fetching the state of another member.

use super::Channel;
use crate::{Address, State, StateError, StateReader};
use std::time::Duration;

impl Channel {
    /// Asks `from` for its state, or, with `None`, the members in the order of the view until one
    /// gives it: when one leaves or refuses, the next is asked. `Ok(None)`: there is nobody else, or
    /// the provider has nothing to give.
    ///
    /// The state and the [`Events`](crate::Events) fit together exactly: put the state in the place
    /// of what you have when this returns, before you read the next event. From then on `Events`
    /// has every ordered multicast that the state does not contain, and no other; until then it
    /// gives no new ones. (An out-of-band multicast may be in both, where the provider is of JGroups or
    /// has lacked an earlier message for all of BARRIER's `flush_timeout`.) Where
    /// another task reads the events, let it also put the state in place, or use a
    /// [`Receiver`](crate::Receiver), whose `set_state` is called at the right place.
    ///
    /// Ends with an error after `timeout`. With STATE_TRANSFER it never lasts longer than
    /// BARRIER.max_close_time (60 s), because senders may have to wait meanwhile; with STATE and
    /// STATE_SOCK it is that long at most without anything moving.
    ///
    /// A state that is larger than memory: [`Channel::fetch_state_stream`].
    ///
    /// # Cancel safety
    /// Not cancel safe; use `timeout` instead. Dropping the future cancels a running transfer without
    /// loss. If the state has already arrived, it is lost together with the multicasts that it
    /// contains, and [`Event::StateDiscarded`](crate::Event::StateDiscarded) is raised.
    pub async fn fetch_state(
        &self,
        from: Option<Address>,
        timeout: Duration,
    ) -> Result<Option<State>, StateError> {
        StateReader::ask(self.shared(), from, timeout)?.whole().await
    }

    /// As [`Channel::fetch_state`], piece by piece: with STATE or STATE_SOCK in the stack, a state
    /// of any size needs little memory on both sides (with STATE_TRANSFER it comes in one piece).
    /// When a provider leaves, refuses or says nothing more, the next one is asked, and the reader
    /// says [`StatePart::Begins`] again.
    ///
    /// What was said of the state and the events is true from when the reader says that there is
    /// nothing more.
    pub fn fetch_state_stream(
        &self,
        from: Option<Address>,
        timeout: Duration,
    ) -> Result<StateReader, StateError> {
        StateReader::ask(self.shared(), from, timeout)
    }
}
