//! The payload of flush and probe messages, a wire extension between rgroups members. It is sent
//! under RSVP's REQ_ONLY header, which JGroups never sends with a payload
//! (docs/reference/wire-extensions.md).
//!
//! A *flush* waits until every member has consumed all multicasts sent so far. The member that
//! starts it (the *caller*) first collects each member's last seqnos, and then asks all members to
//! reply once they have reached them. A *probe* asks a member whether it has missed a multicast
//! that it has not acknowledged. A *position* is a seqno in one sender's multicasts, and the
//! *sequencer* is the member that multicasts totally ordered messages for the others.

use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::{
    Body, Decode, DecodeErrorKind, Decoded, Encode, Flags, Header, ProtId, Reader, Writer,
};
use crate::{Message, Uuid, wire};
use alloc::vec::Vec;

/// The version of the payload format, which is its first byte.
const VERSION: u8 = 1;
/// The size of an entry in bytes: a UUID and a seqno.
const ENTRY_LEN: usize = 16 + 8;

/// One step of a flush, or of a [probe](super::probes).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FlushMessage {
    /// Requests the member's last multicast seqnos.
    RequestSeqnos,
    /// The reply to `RequestSeqnos`: the highest multicast seqnos that the replying member has
    /// received from itself, from its sequencer, and from the members that do not support flush.
    LastSeqnos(StreamSeqnos),
    /// Requests a reply once the receiver's application has consumed all multicasts up to these
    /// positions, which are the target of the flush.
    AwaitTarget(StreamSeqnos),
    /// Reports that the requested positions are consumed.
    TargetReached(ConsumptionStatus),
    /// Asks whether a synchronous multicast that was ordered before this position was missed.
    Probe(StreamSeqnos),
    /// The reply to `Probe`: the replying member will send no further acknowledgement of the probed
    /// message. If it has sent none so far, it has missed the message.
    Missed,
}

/// A sequence number in the multicast stream of each listed sender, taken in one view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StreamSeqnos {
    /// The number of the view in which the positions were taken. A member that has installed this
    /// view expects no more multicasts from the members that the view removed.
    pub(super) view: u64,
    /// A sequence number for each listed sender.
    pub(super) streams: Vec<(Uuid, i64)>,
}

/// The outcome of a member's consumption of multicasts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ConsumptionStatus {
    /// The number of times that the replying member's application has failed to handle multicasts
    /// since the caller of the flush joined that member's view.
    pub(super) failures: u64,
    /// Whether the member discards multicasts because it has chosen not to receive.
    pub(super) not_receiving: bool,
    /// Whether a sender in the target was removed before all of its messages had arrived.
    pub(super) incomplete: bool,
}

/// A step, with the number that the caller assigned to its flush or probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FlushPayload {
    pub(super) number: u64,
    pub(super) step: FlushMessage,
}

impl FlushPayload {
    /// Builds the message that carries this payload to `to`.
    pub(super) fn message(&self, to: Uuid) -> wire::Message {
        let header = RsvpHeader { kind: RsvpKind::RequestOnly, id: 0 };
        let m = wire::Message::unicast(to, Body::bytes(self.to_bytes()))
            .with_header(ProtId::RSVP, Header::Rsvp(header));
        match self.step {
            // Reliable and in order, so that it cannot overtake an acknowledgement.
            FlushMessage::Missed => m.into_control(),
            _ => {
                m.with_flags(Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC | Flags::DONT_BUNDLE)
            }
        }
    }

    /// Decodes the payload of a message with an RSVP header. Returns `None` for a plain REQ_ONLY or
    /// a malformed payload.
    #[cold]
    pub(super) fn read(m: &Message) -> Option<Self> {
        Self::from_bytes(m.body.as_bytes()?.clone()).ok()
    }
}

impl Encode for FlushPayload {
    fn encode(&self, w: &mut impl Writer) {
        let (kind, list): (u8, &[(Uuid, i64)]) = match &self.step {
            FlushMessage::RequestSeqnos => (1, &[]),
            FlushMessage::LastSeqnos(positions) => (2, &positions.streams),
            FlushMessage::AwaitTarget(positions) => (3, &positions.streams),
            FlushMessage::TargetReached(_) => (4, &[]),
            FlushMessage::Probe(positions) => (5, &positions.streams),
            FlushMessage::Missed => (6, &[]),
        };
        w.u8(VERSION);
        w.u8(kind);
        w.i64(self.number as i64);
        // A view has at most 65,535 members.
        let list = &list[..list.len().min(usize::from(u16::MAX))];
        w.u16(list.len() as u16);
        for (member, number) in list {
            member.encode(w);
            w.i64(*number);
        }
        if let FlushMessage::LastSeqnos(positions)
        | FlushMessage::AwaitTarget(positions)
        | FlushMessage::Probe(positions) = &self.step
        {
            w.i64(positions.view as i64);
        }
        if let FlushMessage::TargetReached(status) = &self.step
            && *status != ConsumptionStatus::default()
        {
            w.i64(status.failures as i64);
            w.bool(status.not_receiving);
            w.bool(status.incomplete);
        }
    }
}

impl Decode for FlushPayload {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        if r.u8("version")? != VERSION {
            return Err(r.error("version", DecodeErrorKind::BadValue));
        }
        let kind = r.u8("step")?;
        let number = r.i64("flush")? as u64;
        let count = usize::from(r.u16("entries")?);
        if count > r.remaining() / ENTRY_LEN {
            return Err(r.error("entries", DecodeErrorKind::BadValue));
        }
        let mut list = Vec::with_capacity(count);
        for _ in 0..count {
            list.push((Uuid::decode(r)?, r.i64("number")?));
        }
        let step = match kind {
            1 => FlushMessage::RequestSeqnos,
            2 => FlushMessage::LastSeqnos(StreamSeqnos {
                view: r.i64("view")? as u64,
                streams: list,
            }),
            3 => FlushMessage::AwaitTarget(StreamSeqnos {
                view: r.i64("view")? as u64,
                streams: list,
            }),
            4 if r.remaining() == 0 => FlushMessage::TargetReached(ConsumptionStatus::default()),
            4 => FlushMessage::TargetReached(ConsumptionStatus {
                failures: r.i64("failures")? as u64,
                not_receiving: r.bool("not receiving")?,
                incomplete: r.bool("incomplete")?,
            }),
            5 => FlushMessage::Probe(StreamSeqnos { view: r.i64("view")? as u64, streams: list }),
            6 => FlushMessage::Missed,
            _ => return Err(r.error("step", DecodeErrorKind::BadValue)),
        };
        Ok(Self { number, step })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of docs/reference/wire-extensions.md.
    #[test]
    fn flush_steps_match_the_documented_bytes() {
        let ask = FlushPayload { number: 5, step: FlushMessage::RequestSeqnos };
        assert_eq!(ask.to_bytes()[..], [1, 1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0]);
        let positions = StreamSeqnos { view: 7, streams: [(Uuid::new(1, 2), 3)].into() };
        let reach = FlushPayload { number: 5, step: FlushMessage::AwaitTarget(positions) };
        let mut bytes = alloc::vec![1, 3, 0, 0, 0, 0, 0, 0, 0, 5, 0, 1];
        // JGroups writes the least significant half first.
        bytes.extend(2u64.to_be_bytes());
        bytes.extend(1u64.to_be_bytes());
        bytes.extend(3u64.to_be_bytes());
        bytes.extend(7u64.to_be_bytes());
        assert_eq!(reach.to_bytes()[..], bytes[..]);
        assert_eq!(FlushPayload::from_bytes(bytes.into()), Ok(reach));
    }

    #[test]
    fn a_status_follows_the_last_step_unless_it_is_the_default() {
        let reached =
            |status| FlushPayload { number: 5, step: FlushMessage::TargetReached(status) };
        let plain = [1, 4, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0];
        let failed = [&plain[..], &[0, 0, 0, 0, 0, 0, 0, 2, 1, 0]].concat();
        let status = ConsumptionStatus { failures: 2, not_receiving: true, incomplete: false };
        for (status, bytes) in [(ConsumptionStatus::default(), plain.to_vec()), (status, failed)] {
            assert_eq!(reached(status).to_bytes()[..], bytes[..]);
            assert_eq!(FlushPayload::from_bytes(bytes.into()), Ok(reached(status)));
        }
    }

    #[test]
    fn probe_and_reply_match_the_documented_bytes() {
        let positions = StreamSeqnos { view: 7, streams: [(Uuid::new(1, 2), 3)].into() };
        let probe = [1, 5, 0, 0, 0, 0, 0, 1, 128, 0, 0, 1].into_iter();
        let probe = probe.chain([2u64, 1, 3, 7].into_iter().flat_map(u64::to_be_bytes)).collect();
        let missed = alloc::vec![1, 6, 0, 0, 0, 0, 0, 1, 128, 0, 0, 0];
        for (step, bytes) in
            [(FlushMessage::Probe(positions), probe), (FlushMessage::Missed, missed)]
        {
            let payload = FlushPayload { number: 0x1_8000, step };
            assert_eq!(payload.to_bytes()[..], bytes[..]);
            assert_eq!(FlushPayload::from_bytes(bytes.into()), Ok(payload));
        }
    }

    #[test]
    fn a_count_without_entries_is_refused() {
        let bytes = [1, 2, 0, 0, 0, 0, 0, 0, 0, 5, 255, 255];
        assert!(FlushPayload::from_bytes(bytes.to_vec().into()).is_err());
    }
}
