//! Keeps a connection authenticated while the cluster key is rotated.
//!
//! TLS 1.3 authenticates a connection once. To end the access of a removed key without closing the
//! connections of members, each side sends a *proof* for every key in its keyring whenever that
//! changes: an HMAC of the TLS channel binding (RFC 9266). A connection stays open while the key of
//! the handshake, or a key that the peer has proved, is in the local keyring.
//!
//! The plaintext of such a connection is a sequence of records: a type byte, a 24-bit length and a
//! body. The body of [`PROOFS`] is a list of HMACs.

use super::Side;
use crate::keyring::Snapshot;
use crate::{ClusterKey, Keyring, Rejected};
use aws_lc_rs::hmac;
use bytes::BytesMut;
use rgroups_core::Rejection;

pub(super) const HEADER_LEN: usize = 4;
pub(super) const DATA: u8 = 0;
const PROOFS: u8 = 1;
const PROOF_LEN: usize = 32;

/// Returns the header of a record with a body of `length` bytes, which must be below 2^24.
pub(super) fn header(kind: u8, length: usize) -> [u8; HEADER_LEN] {
    (u32::from(kind) << 24 | length as u32).to_be_bytes()
}

/// The part of the incoming stream that is expected next.
enum Expecting {
    Header,
    /// This many bytes of a [`DATA`] record.
    Data(usize),
    /// The body of a [`PROOFS`] record, of this length.
    Proofs(usize),
}

/// The key proofs of one established connection.
pub(super) struct KeyProofs {
    pub(super) keys: Snapshot,
    side: Side,
    binding: [u8; 32],
    /// The key with which the peer authenticated its handshake.
    handshake_key: ClusterKey,
    /// The peer's latest proofs. They are checked late, because a key may reach the peer first.
    peer_proofs: Vec<u8>,
    expecting: Expecting,
    /// The received part of a header or of proofs.
    partial: Vec<u8>,
}

impl KeyProofs {
    pub(super) fn new(
        keys: Snapshot,
        side: Side,
        binding: [u8; 32],
        handshake_key: ClusterKey,
    ) -> Self {
        let (peer_proofs, partial) = Default::default();
        Self {
            keys,
            side,
            binding,
            handshake_key,
            peer_proofs,
            expecting: Expecting::Header,
            partial,
        }
    }

    fn hmac_key(key: &ClusterKey, prover: Side) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &*key.derive::<32>(&[b"key proof", &[prover as u8]]))
    }

    /// Returns the record that proves all local keys.
    pub(super) fn record(&self) -> Vec<u8> {
        let mut record = header(PROOFS, self.keys.keys.len() * PROOF_LEN).to_vec();
        for key in self.keys.keys.iter() {
            record.extend(hmac::sign(&Self::hmac_key(key, self.side), &self.binding).as_ref());
        }
        record
    }

    /// Returns whether the keyring has changed, or an error if the peer has no key of it any more.
    pub(super) fn refresh(&mut self) -> Result<bool, Rejected> {
        if !self.keys.refresh() {
            return Ok(false);
        }
        let peer = if self.side == Side::Client { Side::Server } else { Side::Client };
        let is_proved = |key: &ClusterKey| {
            let hmac_key = Self::hmac_key(key, peer);
            self.peer_proofs
                .chunks(PROOF_LEN)
                .any(|proof| hmac::verify(&hmac_key, &self.binding, proof).is_ok())
        };
        if self.keys.keys.iter().any(|key| key.is_same(&self.handshake_key) || is_proved(key)) {
            return Ok(true);
        }
        let detail = format!(
            "the peer has only removed cluster keys, and this member has {}",
            self.keys.ids()
        );
        Err(Rejected::new(Rejection::WrongKey, detail))
    }

    /// Appends the data in the next part of the stream to `out`, and stores any proofs.
    pub(super) fn decode(&mut self, mut input: &[u8], out: &mut BytesMut) -> Result<(), Rejected> {
        while !input.is_empty() {
            let wanted = match self.expecting {
                Expecting::Header => HEADER_LEN,
                Expecting::Data(length) | Expecting::Proofs(length) => length,
            };
            let (part, rest) = input.split_at(input.len().min(wanted - self.partial.len()));
            input = rest;
            if let Expecting::Data(length) = self.expecting {
                out.extend_from_slice(part);
                let left = length - part.len();
                self.expecting = if left == 0 { Expecting::Header } else { Expecting::Data(left) };
                continue;
            }
            self.partial.extend_from_slice(part);
            if self.partial.len() < wanted {
                break;
            }
            self.expecting = match (&self.expecting, &self.partial[..]) {
                (Expecting::Header, &[kind, a, b, c]) => {
                    match (kind, u32::from_be_bytes([0, a, b, c]) as usize) {
                        (DATA, length) => Expecting::Data(length),
                        (PROOFS, length) if length <= Keyring::MAX_KEYS * PROOF_LEN => {
                            Expecting::Proofs(length)
                        }
                        _ => {
                            return Err(Rejected::new(
                                Rejection::Forged,
                                "the peer sent an invalid record",
                            ));
                        }
                    }
                }
                _ => {
                    self.peer_proofs.clone_from(&self.partial);
                    Expecting::Header
                }
            };
            self.partial.clear();
        }
        Ok(())
    }
}
