//! Totals of a message stream, which let users compare what was sent with what was received.

use crate::output;
use sha2::{Digest, Sha256};

/// The count, size and hash of a sequence of payloads.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    hash: Sha256,
}

impl Totals {
    /// Adds one message.
    pub(crate) fn add(&mut self, payload: &[u8]) {
        self.messages += 1;
        self.bytes += payload.len() as u64;
        self.hash.update(payload);
    }

    /// Returns the SHA-256 of the concatenated payloads, in hexadecimal.
    pub(crate) fn sha256(&self) -> String {
        output::hex(&self.hash.clone().finalize())
    }
}
