//! The channel's methods for fetching another member's state.

use super::Channel;
use crate::coop;
use crate::{Address, State, StateError, StateReader};
use std::time::Duration;

impl Channel {
    /// Fetches the application state from another member (JGroups `JChannel.getState`).
    ///
    /// If `from` is `None`, the members are tried in view order, moving on when one leaves or
    /// refuses. Returns `Ok(None)` if there is no other member or the provider's state is absent.
    /// For a state that is larger than memory, use [`Channel::fetch_state_stream`].
    ///
    /// # Consistency with events
    /// Replace the local state with the fetched one before reading the next event. From then on,
    /// [`Events`](crate::Events) yields exactly the ordered multicasts that the state does not
    /// contain. During the transfer it yields no new ones. An out-of-band multicast may appear in
    /// both, if the provider is a JGroups member or was missing an earlier message for the whole of
    /// BARRIER's `flush_timeout`.
    ///
    /// If another task reads the events, that task must also install the state.
    ///
    /// # Errors
    /// Returns [`StateError::Timeout`] after `timeout`. `BARRIER.max_close_time` (default 60 s)
    /// also applies, because senders may be blocked during the transfer. With STATE_TRANSFER it
    /// limits the whole transfer; with STATE and STATE_SOCK it limits the time without progress.
    /// See [`StateError`] for the other errors.
    ///
    /// # Cancel safety
    /// This method is not cancel safe; use `timeout` instead. Dropping the future cancels a running
    /// transfer without loss. If the state has already arrived, it is lost together with the
    /// multicasts that it contains, and [`Event::StateDiscarded`](crate::Event::StateDiscarded) is
    /// raised.
    pub async fn fetch_state(
        &self,
        from: Option<Address>,
        timeout: Duration,
    ) -> Result<Option<State>, StateError> {
        coop::charge_error(StateReader::request(self.shared(), from, timeout))
            .await?
            .read_to_end()
            .await
    }

    /// Like [`Channel::fetch_state`], but returns the state as a stream of chunks.
    ///
    /// With STATE or STATE_SOCK, both sides need little memory for a state of any size. With
    /// STATE_TRANSFER, the state arrives as one chunk. If a provider leaves, refuses or stops
    /// responding, the next one is tried and the reader yields
    /// [`StatePart::Begins`](crate::StatePart::Begins) again.
    ///
    /// The state is consistent with the events once [`StateReader::next`] returns `None`.
    ///
    /// # Errors
    /// Returns [`StateError::Closed`] if the channel is closed. Transfer errors are returned by
    /// [`StateReader::next`].
    pub fn fetch_state_stream(
        &self,
        from: Option<Address>,
        timeout: Duration,
    ) -> Result<StateReader, StateError> {
        StateReader::request(self.shared(), from, timeout)
    }
}
