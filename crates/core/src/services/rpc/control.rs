//! The control messages of RPC, which only rgroups members exchange.
//!
//! Each is a reliable unicast with the header of a request that expects no response. Its first byte
//! distinguishes it from the [formats of requests](super::forms). Times are in microseconds.
//!
//! | first byte | message | fields, each a clong |
//! |---|---|---|
//! | 3 | [`Control::Cancel`] | the RPC's id |
//! | 4 | [`Control::Draining`] | the last id of indirect requests, that of direct ones before a separation, a count, and for each method 16 bits of its hash (a `u16`) and its last id |
//! | 5 | [`Control::ClockProbe`] | the time of the probe |
//! | 6 | [`Control::ClockReply`] | the time of the probe, and that of the reply |

use super::client::correlator;
use super::forms::{read_time, write_time};
use super::last_ids::LastIds;
use crate::wire::header::CorrelatorKind;
use crate::wire::{Body, Hints, ProtId, Reader, WriteExt, Writer};
use crate::{Cx, Time, Uuid, wire};
use alloc::vec::Vec;

const CANCEL: u8 = 3;
const DRAINING: u8 = 4;
const CLOCK_PROBE: u8 = 5;
const CLOCK_REPLY: u8 = 6;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Control {
    /// The sender has cancelled its RPC with this id.
    Cancel { id: i64 },
    /// The sender is shutting down. It executes none of the receiver's RPCs with a later id,
    /// like an HTTP/2 endpoint after `GOAWAY` (RFC 9113, section 6.8).
    Draining(LastIds),
    /// Asks for the receiver's clock. `asked` is the time on the sender's.
    ClockProbe { asked: Time },
    /// Answers a probe. `replied` is the time on the sender's clock.
    ClockReply { asked: Time, replied: Time },
}

impl Control {
    /// Returns `None` if `body` is not a well-formed control message.
    pub(super) fn read(body: &Body) -> Option<Self> {
        let mut r = Reader::new(body.as_bytes()?.clone());
        let control = match r.u8("kind").ok()? {
            CANCEL => Self::Cancel { id: r.clong("id").ok()? },
            DRAINING => Self::Draining(LastIds::read(&mut r)?),
            CLOCK_PROBE => Self::ClockProbe { asked: read_time(&mut r)? },
            CLOCK_REPLY => {
                Self::ClockReply { asked: read_time(&mut r)?, replied: read_time(&mut r)? }
            }
            _ => return None,
        };
        r.finish("control message").ok()?;
        Some(control)
    }

    fn write(self) -> Body {
        let mut out = Vec::new();
        match self {
            Self::Cancel { id } => {
                out.u8(CANCEL);
                out.clong(id);
            }
            Self::Draining(last_ids) => {
                out.u8(DRAINING);
                last_ids.write(&mut out);
            }
            Self::ClockProbe { asked } => {
                out.u8(CLOCK_PROBE);
                write_time(asked, &mut out);
            }
            Self::ClockReply { asked, replied } => {
                out.u8(CLOCK_REPLY);
                write_time(asked, &mut out);
                write_time(replied, &mut out);
            }
        }
        Body::bytes(out)
    }

    /// Sends the message, unless `to` is not in the view. It does not delay a leave by itself.
    #[cold]
    pub(super) fn send(self, to: Uuid, cx: &mut Cx<'_>) {
        if cx.is_member(to) {
            cx.send_down(self.message(to));
        }
    }

    pub(super) fn message(self, to: Uuid) -> wire::Message {
        let header = correlator(CorrelatorKind::Request, 0, None);
        let mut message = wire::Message::unicast(to, self.write())
            .with_header(ProtId::REQUEST_CORRELATOR, header)
            .into_control();
        message.hints |= Hints::AWAITED;
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_messages_match_their_vectors() {
        let (asked, replied) = (Time(7_000), Time(258_000));
        let mut last_ids = LastIds { indirect: 5, ..LastIds::default() };
        last_ids.direct.by_method.insert(0xbeef, 9);
        for (control, vector) in [
            (Control::Cancel { id: 9 }, &b"\x03\x01\x09"[..]),
            (Control::Draining(last_ids), b"\x04\x01\x05\x00\x01\x01\xbe\xef\x01\x09"),
            (Control::ClockProbe { asked }, b"\x05\x01\x07"),
            (Control::ClockReply { asked, replied }, b"\x06\x01\x07\x02\x02\x01"),
        ] {
            assert_eq!(control.clone().write(), Body::bytes(vector));
            assert_eq!(Control::read(&Body::bytes(vector)), Some(control));
            for length in 0..vector.len() {
                assert_eq!(Control::read(&Body::bytes(&vector[..length])), None);
            }
            assert_eq!(Control::read(&Body::bytes([vector, b"\x00"].concat())), None);
        }
    }
}
