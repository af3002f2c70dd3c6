//! Window updates, with which the requester of a streamed state limits how much the provider sends.
//! Each gives the byte offset up to which the provider may send.
//!
//! This is an rgroups extension that is used only between rgroups members. An update is an
//! unreliable STATE_PART from the requester to the provider, a direction that JGroups never uses
//! (docs/reference/wire-extensions.md). Updates are repeated while no data arrives, so they may be
//! lost.

use super::variant::ProtocolVariant;
use crate::wire::header::StreamingKind;
use crate::wire::{Body, Decode, DecodeErrorKind, Decoded, Encode, Flags, Reader, Writer};
use crate::{Message, Uuid};

/// The version of the payload layout.
const VERSION: u8 = 1;

/// The requester's instruction to the provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WindowAction {
    /// Send chunks up to this byte offset from the start of the state.
    SendUpTo(u64),
    /// Stop sending.
    Stop,
}

/// The payload of a window update. `attempt` increases with each state request of the requester.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WindowUpdate {
    pub(super) attempt: u64,
    pub(super) action: WindowAction,
}

impl WindowUpdate {
    /// Builds the message that carries this update to `to`.
    pub(super) fn message(&self, to: Uuid) -> Message {
        let body = Body::bytes(self.to_bytes());
        let mut m = ProtocolVariant::Streamed.message(to, StreamingKind::Part, None, None, body);
        m.flags |= Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC | Flags::DONT_BUNDLE;
        m
    }

    /// Decodes the payload of an unreliable STATE_PART. Returns `None` if it is malformed.
    pub(super) fn read(m: &Message) -> Option<Self> {
        Self::from_bytes(m.body.as_bytes()?.clone()).ok()
    }
}

impl Encode for WindowUpdate {
    fn encode(&self, w: &mut impl Writer) {
        let (step, upto) = match self.action {
            WindowAction::SendUpTo(upto) => (1, upto),
            WindowAction::Stop => (2, 0),
        };
        w.u8(VERSION);
        w.u8(step);
        w.i64(self.attempt as i64);
        w.i64(upto as i64);
    }
}

impl Decode for WindowUpdate {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        if r.u8("version")? != VERSION {
            return Err(r.error("version", DecodeErrorKind::BadValue));
        }
        let step = r.u8("step")?;
        let attempt = r.i64("attempt")? as u64;
        let upto = r.i64("limit")? as u64;
        let action = match step {
            1 => WindowAction::SendUpTo(upto),
            2 => WindowAction::Stop,
            _ => return Err(r.error("step", DecodeErrorKind::BadValue)),
        };
        Ok(Self { attempt, action })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of docs/reference/wire-extensions.md.
    #[test]
    fn window_update_matches_documented_vectors() {
        let update = WindowUpdate { attempt: 3, action: WindowAction::SendUpTo(2_000_000) };
        let bytes = [1, 1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0x1e, 0x84, 0x80];
        assert_eq!(update.to_bytes()[..], bytes);
        assert_eq!(WindowUpdate::from_bytes(bytes.to_vec().into()), Ok(update));
        let stop = WindowUpdate { attempt: 3, action: WindowAction::Stop };
        let bytes = [1, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(stop.to_bytes()[..], bytes);
    }

    #[test]
    fn truncated_or_unknown_window_update_is_rejected() {
        let encoded = WindowUpdate { attempt: 3, action: WindowAction::SendUpTo(7) }.to_bytes();
        for n in 0..encoded.len() {
            assert!(WindowUpdate::from_bytes(encoded.slice(..n)).is_err(), "{n} bytes");
        }
        for (at, value) in [(0, 2), (1, 0), (1, 3)] {
            let mut bytes = encoded.to_vec();
            bytes[at] = value;
            assert!(WindowUpdate::from_bytes(bytes.into()).is_err());
        }
    }
}
