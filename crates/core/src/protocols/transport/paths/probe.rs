//! The wire format of probes, their responses and packet segments
//! (docs/reference/wire-format.md).
//!
//! All three are messages with the round-trip request or response of JGroups' `TpHeader`.

use super::TrafficKind;
use crate::wire::header::{Rtt, TpHeader};
use crate::wire::{self, Body, Flags, Header, ProtId};
use crate::{Cx, Uuid};
use bytes::Bytes;
use core::time::Duration;

const VERSION: u8 = 1;

/// The meaning of the index in a round-trip request: a kind in the two low bits, and a sequence
/// number in the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    /// Requests feedback on all earlier packets of one kind.
    Feedback(TrafficKind, u32),
    /// Requests a bare response. Path MTU discovery pads it.
    Echo(u32),
    /// Carries a [`Segment`] of the packet with this number, and gets no response.
    Segment(u32),
}

impl Probe {
    /// The echo that is sent by IP multicast only, to find out whether multicast works again.
    pub(super) const MULTICAST_ECHO: Probe = Probe::Echo(0);
    /// Sequence numbers wrap at this value.
    pub(super) const SEQ_LIMIT: u32 = 1 << 30;

    pub(super) fn index(self) -> i32 {
        let (kind, seq) = match self {
            Probe::Feedback(TrafficKind::Multicast, seq) => (0, seq),
            Probe::Feedback(TrafficKind::Unicast, seq) => (1, seq),
            Probe::Echo(seq) => (2, seq),
            Probe::Segment(seq) => (3, seq),
        };
        (seq << 2 | kind).cast_signed()
    }

    pub(super) fn from_index(index: i32) -> Self {
        let seq = index.cast_unsigned() >> 2;
        match index & 3 {
            0 => Probe::Feedback(TrafficKind::Multicast, seq),
            1 => Probe::Feedback(TrafficKind::Unicast, seq),
            2 => Probe::Echo(seq),
            _ => Probe::Segment(seq),
        }
    }

    /// Builds the request to `dest`, or to the group for `None`.
    pub(super) fn request(self, dest: Option<Uuid>, body: Body, cx: &Cx<'_>) -> wire::Message {
        let (cluster, rtt) = (Some(cx.group().cluster.clone()), Rtt::Request(self.index()));
        wire::Message {
            dest: dest.map(Into::into),
            src: Some(cx.local().into()),
            flags: Flags::OOB,
            body,
            ..wire::Message::default()
        }
        .with_header(ProtId::TP, Header::Tp(TpHeader { cluster, rtt }))
    }
}

/// The payload of the response to a [`Probe::Feedback`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Report {
    /// The number of packets of the probe's kind received from its sender, wrapping around.
    pub(super) packets: u32,
    /// The bytes that the sender may have in flight without overflowing the receiver's socket.
    pub(super) receive_window: u32,
    /// The number of members that are sending to the receiver, up to 255.
    pub(super) senders: u8,
    /// The receiver's [input delay](Cx::input_delay). It is sent in microseconds, unless it is zero.
    pub(super) input_delay: Duration,
}

impl Report {
    pub(super) fn encode(self) -> Body {
        let (packets, window) = (self.packets.to_be_bytes(), self.receive_window.to_be_bytes());
        let mut bytes = [&[VERSION][..], &packets, &window, &[self.senders]].concat();
        let micros = u32::try_from(self.input_delay.as_micros()).unwrap_or(u32::MAX);
        if micros > 0 {
            bytes.extend(micros.to_be_bytes());
        }
        Body::bytes(bytes)
    }

    pub(super) fn decode(body: &Body) -> Option<Self> {
        let (packets, rest) = body.as_bytes()?.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let micros = rest.get(5..).and_then(<[u8]>::first_chunk).copied().unwrap_or_default();
        Some(Self {
            input_delay: Duration::from_micros(u32::from_be_bytes(micros).into()),
            packets: u32::from_be_bytes(*packets),
            receive_window: u32::from_be_bytes(*rest.first_chunk()?),
            senders: rest.get(4).copied().unwrap_or(1),
        })
    }
}

/// One part of a packet that is too large for its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) index: u8,
    /// The number of segments of the packet.
    pub(super) count: u8,
    pub(super) bytes: Bytes,
}

impl Segment {
    pub(super) fn encode(&self) -> Body {
        Body::bytes([&[VERSION, self.index, self.count][..], &self.bytes].concat())
    }

    pub(super) fn decode(body: &Body) -> Option<Self> {
        let payload = body.as_bytes()?;
        let [VERSION, index, count] = *payload.first_chunk()? else { return None };
        // The copy releases the buffer of the datagram, which may be much larger.
        (index < count).then(|| Self { index, count, bytes: Bytes::copy_from_slice(&payload[3..]) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_vectors() {
        for (probe, index) in [
            (Probe::Feedback(TrafficKind::Multicast, 5), 0x14),
            (Probe::Feedback(TrafficKind::Unicast, 5), 0x15),
            (Probe::Echo(5), 0x16),
            (Probe::Segment(Probe::SEQ_LIMIT - 1), -1),
        ] {
            assert_eq!((probe.index(), Probe::from_index(index)), (index, probe));
        }
        let report = Report {
            packets: 7,
            receive_window: 1_000_000,
            senders: 3,
            input_delay: Duration::ZERO,
        };
        let body = Body::bytes(&b"\x01\x00\x00\x00\x07\x00\x0f\x42\x40"[..]);
        assert_eq!(Report::decode(&body), Some(Report { senders: 1, ..report }));
        let body = Body::bytes(&b"\x01\x00\x00\x00\x07\x00\x0f\x42\x40\x03"[..]);
        assert_eq!((report.encode(), Report::decode(&body)), (body, Some(report)));
        let report = Report { input_delay: Duration::from_millis(80), ..report };
        let body = Body::bytes(&b"\x01\x00\x00\x00\x07\x00\x0f\x42\x40\x03\x00\x01\x38\x80"[..]);
        assert_eq!((report.encode(), Report::decode(&body)), (body, Some(report)));
        let segment = Segment { index: 1, count: 2, bytes: Bytes::from_static(b"\xab") };
        let body = Body::bytes(&b"\x01\x01\x02\xab"[..]);
        assert_eq!((segment.encode(), Segment::decode(&body)), (body, Some(segment)));
    }

    #[test]
    fn invalid_payloads_are_rejected() {
        for bytes in [&b""[..], b"\x01\x00", b"\x01\x02\x02x", b"\x02\x00\x02\0\0\0\0\0\0"] {
            assert_eq!(Report::decode(&Body::bytes(bytes)), None);
            assert_eq!(Segment::decode(&Body::bytes(bytes)), None);
        }
    }
}
