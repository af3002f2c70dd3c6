//! The driver's side of state transfer, for both requester and provider.
//!
//! The protocol in the stack determines how the state is transmitted ([`TransferMode`]), but does
//! not affect the API. An application can fetch or provide a state either whole or as a stream of
//! chunks.

mod digest;
mod error;
mod mode;
mod provider;
mod requester;
mod socket;

pub(crate) use digest::StateDigest;
pub(crate) use mode::TransferMode;
pub(crate) use provider::SendProgress;
pub use provider::{StateResponder, StateWriter};
pub(crate) use requester::{ChunkQueue, Fetched};
pub use requester::{StatePart, StateReader};
pub(crate) use socket::{Acceptor, fetch as fetch_from_socket};

use crate::Address;
use bytes::Bytes;

/// Another member's state, as of the moment when that member read the [`StateResponder`] from its
/// events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    provider: Address,
    bytes: Bytes,
}

impl State {
    /// Returns the member that provided the state.
    #[must_use]
    pub fn provider(&self) -> Address {
        self.provider
    }

    /// Returns the serialised state.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Consumes the state and returns its bytes.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}
