//! A [`Sealer`] on the system clock, for tools with a simple socket loop.

use super::{Datagram, Output, Sealer, Via};
use crate::{KeyError, Keyring, Rejected, Service};
use bytes::Bytes;
use rgroups_core::Time;
use std::net::SocketAddr;
use std::time::Instant;

/// Seals the datagrams of a socket if there is a keyring, and passes them through otherwise.
///
/// It has no timer: a lost challenge is repeated only when another datagram arrives.
#[derive(Debug)]
pub struct SealedSocket {
    sealer: Option<Sealer>,
    origin: Instant,
}

impl SealedSocket {
    /// Creates the state of one socket of `service`.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Sealer::new`].
    pub fn new(keyring: Option<&Keyring>, service: Service) -> Result<Self, KeyError> {
        let sealer =
            keyring.map(|keyring| Sealer::new(keyring, service, Time::ZERO)).transpose()?;
        Ok(Self { sealer, origin: Instant::now() })
    }

    /// Returns the bytes to send for `plaintext`.
    pub fn seal(&mut self, plaintext: &[u8]) -> Bytes {
        let (now, plaintext) =
            (Time::ZERO + self.origin.elapsed(), Bytes::copy_from_slice(plaintext));
        match &mut self.sealer {
            Some(sealer) => sealer.seal(now, false, plaintext),
            None => plaintext,
        }
    }

    /// Processes a received datagram, and sends any control message with `send_to`. Returns the
    /// datagrams that have been accepted or rejected, each with its source.
    pub fn open(
        &mut self,
        peer: SocketAddr,
        bytes: &[u8],
        mut send_to: impl FnMut(&[u8], SocketAddr),
    ) -> Vec<(SocketAddr, Result<Bytes, Rejected>)> {
        let (now, bytes) = (Time::ZERO + self.origin.elapsed(), Bytes::copy_from_slice(bytes));
        let Some(sealer) = &mut self.sealer else {
            let checked = super::require_plain_text(&bytes).map(|()| bytes);
            return vec![(peer, checked)];
        };
        sealer.open(now, Datagram { via: Via::Transport, peer, bytes });
        sealer.advance(now);
        let mut results = Vec::new();
        while let Some(output) = sealer.poll() {
            match output {
                Output::Deliver(datagram) => results.push((datagram.peer, Ok(datagram.bytes))),
                Output::Transmit(datagram) => send_to(&datagram.bytes, datagram.peer),
                Output::Reject(from, rejected) => results.push((from, Err(rejected))),
            }
        }
        results
    }
}
