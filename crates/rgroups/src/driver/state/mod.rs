//! The application's state: fetched from another member, given to others.
//!
//! How it travels depends on the protocol in the stack ([`Form`]); what the application sees does
//! not. A state can be had whole, or in pieces as it comes, and be given in the same two ways.

mod cut;
mod error;
mod form;
mod provider;
mod requester;
mod socket;

pub(crate) use cut::Cut;
pub(crate) use form::Form;
pub(crate) use provider::Outlet;
pub use provider::{StateResponder, StateWriter};
pub(crate) use requester::{Fetched, Inflow};
pub use requester::{StatePart, StateReader};
pub(crate) use socket::{Acceptor, fetch as fetch_from_socket};

use crate::Address;
use bytes::Bytes;

/// The state of another member, as it was when that member read its [`StateResponder`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    provider: Address,
    bytes: Bytes,
}

impl State {
    /// Who gave it.
    #[must_use]
    pub fn provider(&self) -> Address {
        self.provider
    }

    /// What it is.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// What it is, taken.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}
