//! Probes, which request an acknowledgement without retransmitting a message (rgroups members
//! only).
//!
//! A probe is sent soon after the last message of a burst, whose loss the receiver cannot detect.
//! UNICAST4 also sends one every `xmit_interval`, because there an overdue acknowledgement usually
//! indicates a slow application rather than loss. The probe carries the sender's highest sequence
//! number. The receiver requests any missing messages up to it and repeats its acknowledgement.

use crate::Message;
use crate::wire::Body;

/// The payload of an XMIT_REQ that requests no messages (docs/reference/wire-extensions.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    pub(super) conn_id: i16,
    /// The highest sequence number sent on the connection.
    pub(super) highest: i64,
}

/// The payload prefix that identifies a probe.
const PREFIX: &[u8] = b"RGP1";

impl Probe {
    pub(super) fn body(self) -> Body {
        Body::bytes([PREFIX, &self.conn_id.to_be_bytes(), &self.highest.to_be_bytes()].concat())
    }

    /// Decodes a probe. Returns `None` if `m` has any other payload.
    pub(super) fn read(m: &Message) -> Option<Self> {
        let (conn_id, highest) = m.body.as_bytes()?.strip_prefix(PREFIX)?.split_first_chunk()?;
        let highest = i64::from_be_bytes(highest.try_into().ok()?);
        Some(Self { conn_id: i16::from_be_bytes(*conn_id), highest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    const BYTES: &[u8] = b"RGP1\x01\x02\0\0\0\0\0\0\x03\x04";

    fn read(bytes: &[u8]) -> Option<Probe> {
        Probe::read(&wire::Message::multicast(Body::bytes(bytes.to_vec())).into())
    }

    #[test]
    fn probe_encoding_is_exact() {
        let probe = Probe { conn_id: 0x102, highest: 0x304 };
        assert_eq!(probe.body(), Body::bytes(BYTES));
        assert_eq!(read(BYTES), Some(probe));
        assert!((0..BYTES.len()).all(|n| read(&BYTES[..n]).is_none()));
        assert_eq!(read(&[BYTES, &[0]].concat()), None);
    }
}
