//! Compact storage for the messages in a [window].
//!
//! Nearly all messages of a sender differ only in payload, flags and sequence number. For those,
//! nothing else is stored, and the message is rebuilt on demand. Every window retains thousands of
//! messages until they are stable, so the size of an entry determines its memory, cache and time
//! cost.
//!
//! [window]: crate::protocols::reliable::window

use crate::types::message_run::{fragment_of, message_of};
use crate::wire;
use crate::wire::header::{NakAckHeader, UnicastHeader};
use crate::wire::{
    Address, Body, Decode, Encode, Flags, Header, Hints, ProtId, RunDest, RunFragment, seqno_header,
};
use alloc::boxed::Box;
use bytes::{Bytes, BytesMut};

/// The longest payload of an encoded entry, in bytes.
const MAX_ENCODED_PAYLOAD: usize = 512;
/// The space that is reserved for the addresses and headers of an encoded entry, in bytes.
const ENCODED_OVERHEAD: usize = 160;
/// The size of the buffer that encoded entries share, in bytes.
const CHUNK: usize = 4096;

/// A message stored in a window.
#[derive(Clone, Debug)]
pub(super) enum StoredMessage {
    /// A message that matches the window's [`SharedFields`]. If `wrapped`, the payload is a
    /// multicast that SEQUENCER has wrapped, and the SEQUENCER header is rebuilt from the payload
    /// too.
    Plain { flags: Flags, hints: Hints, wrapped: bool, payload: Bytes },
    /// A message from a run of fragments that matches the window's [`SharedFields`]. A
    /// [`RunFragment`] has padding, which would enlarge all entries.
    Fragment { id: u32, index: u8, total: u8, payload: Bytes },
    /// A small RPC, synchronous send or acknowledgement in its wire format, with a payload of
    /// `length` bytes. That is a third of the size of `Full`, and needs no allocation of its own.
    Encoded { flags: Flags, hints: Hints, length: u16, bytes: Bytes },
    /// Any other message, stored in full.
    Full(Box<wire::Message>),
}

impl StoredMessage {
    /// Creates an entry without flags or hints for a payload that matches the window's
    /// [`SharedFields`].
    pub(super) fn without_flags(payload: Bytes, wrapped: bool) -> Self {
        StoredMessage::Plain { flags: Flags::default(), hints: Hints::default(), wrapped, payload }
    }

    /// Like [`StoredMessage::without_flags`], for a run of fragments.
    pub(super) fn fragment(payload: Bytes, RunFragment { id, index, total }: RunFragment) -> Self {
        StoredMessage::Fragment { id, index, total, payload }
    }

    /// Creates an entry for a message that does not match the window's shared fields.
    pub(super) fn full(stream: &Stream, seqno: i64, m: wire::Message) -> Self {
        StoredMessage::Full(Box::new(stream.complete(seqno, m)))
    }

    /// Returns the payload size in bytes, as flow control counts it.
    pub(super) fn length(&self) -> usize {
        match self {
            StoredMessage::Plain { payload, .. } | StoredMessage::Fragment { payload, .. } => {
                payload.len()
            }
            StoredMessage::Encoded { length, .. } => usize::from(*length),
            StoredMessage::Full(m) => m.length(),
        }
    }

    /// Returns the message flags.
    pub(super) fn flags(&self) -> Flags {
        match self {
            StoredMessage::Plain { flags, .. } | StoredMessage::Encoded { flags, .. } => *flags,
            StoredMessage::Fragment { .. } => RunFragment::FLAGS,
            StoredMessage::Full(m) => m.flags,
        }
    }
}

/// The fields shared by the plain messages of a window, taken from the first one.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedFields {
    stream: Option<Stream>,
    /// The buffer for the next encoded entries. Windows do not share one, because the entries of a
    /// stalled window would keep those of the others allocated.
    chunk: BytesMut,
}

/// The fields that plain entries omit.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stream {
    pub(super) src: Option<Address>,
    pub(super) dest: Option<RunDest>,
    /// The protocol whose header carries the sequence numbers.
    pub(super) id: ProtId,
}

impl Stream {
    /// Adds the addresses and the sequence number header to `m`.
    fn complete(&self, seqno: i64, m: wire::Message) -> wire::Message {
        let dest = self.dest.map(|dest| dest.member.into());
        wire::Message { src: self.src.clone(), dest, ..m }
            .with_header(self.id, seqno_header(self.dest, seqno))
    }
}

/// Returns the protocol id and the destination of `m`, if it has a byte payload and its only header
/// carries `seqno`.
#[inline]
fn sole_seqno_header(seqno: i64, m: &wire::Message) -> Option<(ProtId, Option<RunDest>)> {
    let plain = m.headers.len() == 1 && matches!(m.body, Body::Bytes(Some(_)));
    let (id, header) = m.headers.iter().next().filter(|_| plain)?;
    match (header, &m.dest) {
        (Header::NakAck(NakAckHeader::Msg(n)), None) if *n == seqno => Some((id, None)),
        (
            &Header::Unicast(UnicastHeader::Data { seqno: n, conn_id, first: false }),
            &Some(Address::Uuid(member)),
        ) if n == seqno => Some((id, Some(RunDest { member, conn_id }))),
        _ => None,
    }
}

/// Returns whether `m` is small, and has only fields that decoding restores exactly.
fn is_encodable(m: &wire::Message) -> bool {
    let is_uuid = |address: &Address| matches!(address, Address::Uuid(_));
    let is_simple = |header: &Header| match header {
        Header::NakAck(NakAckHeader::Msg(_))
        | Header::Unicast(UnicastHeader::Data { .. })
        | Header::Envelope(wire::Extension::AckRequest(_) | wire::Extension::Ack { .. })
        | Header::Rsvp(_) => true,
        Header::Correlator(h) => {
            h.excluded.as_ref().is_none_or(|list| list.len() <= 4 && list.iter().all(is_uuid))
        }
        _ => false,
    };
    matches!(m.body, Body::Bytes(_) | Body::Empty)
        && m.length() <= MAX_ENCODED_PAYLOAD
        && m.src.as_ref().is_none_or(is_uuid)
        && m.dest.as_ref().is_none_or(is_uuid)
        && m.headers.len() <= 3
        && m.headers.iter().all(|(_, header)| is_simple(header))
}

impl SharedFields {
    /// Converts message `seqno` into an entry.
    pub(super) fn store(&mut self, seqno: i64, m: wire::Message) -> StoredMessage {
        if !self.fits(seqno, &m) {
            return StoredMessage::Full(Box::new(m));
        }
        let Body::Bytes(Some(payload)) = m.body else { return StoredMessage::Full(Box::new(m)) };
        StoredMessage::Plain { flags: m.flags, hints: m.hints, wrapped: false, payload }
    }

    /// Creates an entry from a copy of message `seqno`.
    pub(super) fn store_copy(&mut self, seqno: i64, m: &wire::Message) -> StoredMessage {
        match &m.body {
            Body::Bytes(Some(payload)) if self.fits(seqno, m) => StoredMessage::Plain {
                flags: m.flags,
                hints: m.hints,
                wrapped: false,
                payload: payload.clone(),
            },
            _ if is_encodable(m) => self.encode(m),
            _ => StoredMessage::Full(Box::new(m.clone())),
        }
    }

    #[inline(never)]
    fn encode(&mut self, m: &wire::Message) -> StoredMessage {
        if !self.chunk.try_reclaim(ENCODED_OVERHEAD + m.length()) {
            self.chunk = BytesMut::with_capacity(CHUNK);
        }
        m.encode(&mut self.chunk);
        let (length, bytes) = (m.length() as u16, self.chunk.split().freeze());
        StoredMessage::Encoded { flags: m.flags, hints: m.hints, length, bytes }
    }

    /// Converts an entry back into message `seqno`.
    pub(super) fn restore(&self, seqno: i64, stored: StoredMessage) -> wire::Message {
        match (stored, &self.stream) {
            (StoredMessage::Full(m), _) => *m,
            (StoredMessage::Encoded { hints, bytes, .. }, _) => {
                match wire::Message::from_bytes(bytes) {
                    Ok(m) => wire::Message { hints, ..m },
                    Err(error) => unreachable!("failed to decode a stored message: {error}"),
                }
            }
            (StoredMessage::Plain { flags, hints, wrapped, payload }, Some(common)) => common
                .complete(seqno, wire::Message { flags, hints, ..message_of(payload, wrapped) }),
            (StoredMessage::Fragment { id, index, total, payload }, Some(common)) => {
                common.complete(seqno, fragment_of(payload, RunFragment { id, index, total }))
            }
            (StoredMessage::Plain { .. } | StoredMessage::Fragment { .. }, None) => {
                unreachable!("a plain entry is stored only after the shared fields are set")
            }
        }
    }

    /// Rebuilds message `seqno` without consuming its entry.
    pub(super) fn copy(&self, seqno: i64, stored: &StoredMessage) -> wire::Message {
        match stored {
            StoredMessage::Full(m) => wire::Message::clone(m),
            StoredMessage::Plain { .. }
            | StoredMessage::Fragment { .. }
            | StoredMessage::Encoded { .. } => self.restore(seqno, stored.clone()),
        }
    }

    /// Returns whether message `seqno` can be stored as [`StoredMessage::Plain`].
    #[inline]
    fn fits(&mut self, seqno: i64, m: &wire::Message) -> bool {
        let Some((id, dest)) = sole_seqno_header(seqno, m) else { return false };
        let shared = self.stream.get_or_insert_with(|| Stream { src: m.src.clone(), dest, id });
        shared.id == id && shared.dest == dest && shared.src == m.src
    }

    /// Returns whether the shared fields are those of `stream`. The first call sets them.
    pub(super) fn matches_or_init(&mut self, stream: &Stream) -> bool {
        self.stream.get_or_insert_with(|| stream.clone()) == stream
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    fn numbered(seqno: i64) -> wire::Message {
        let header = Header::NakAck(NakAckHeader::Msg(seqno));
        let m = wire::Message::multicast(Body::bytes(&b"payload"[..]));
        wire::Message { src: Some(id(1).into()), ..m.with_header(ProtId::NAKACK2, header) }
    }

    #[test]
    fn entries_round_trip_and_only_plain_ones_are_compacted() {
        let other_source = wire::Message { src: Some(id(2).into()), ..numbered(7) };
        let unicast = wire::Message { dest: Some(id(2).into()), ..numbered(7) };
        let empty = wire::Message { body: Body::Empty, ..numbered(7) };
        let null = wire::Message { body: Body::Bytes(None), ..numbered(7) };
        let rsvp = numbered(7).with_header(ProtId::RSVP, Header::Heartbeat);
        let other_id = wire::Message { headers: wire::Headers::default(), ..numbered(7) }
            .with_header(ProtId::NAKACK4, Header::NakAck(NakAckHeader::Msg(7)));
        let hinted = wire::Message { hints: Hints::DONT_LOOPBACK, ..numbered(7) };
        let cases = [
            (numbered(7), true),
            (numbered(7).with_flags(Flags::OOB), true),
            (hinted, true),
            (numbered(8), false),
            (other_source, false),
            (unicast, false),
            (empty, false),
            (null, false),
            (rsvp, false),
            (other_id, false),
        ];
        let mut shared_fields = SharedFields::default();
        for (m, plain) in cases {
            let copy = shared_fields.store_copy(7, &m);
            assert_eq!(matches!(copy, StoredMessage::Plain { .. }), plain, "{m:?}");
            assert_eq!(copy.length(), m.length());
            assert_eq!(shared_fields.copy(7, &copy), m);
            let moved = shared_fields.store(7, m.clone());
            assert_eq!(matches!(moved, StoredMessage::Plain { .. }), plain, "{m:?}");
            assert_eq!(shared_fields.restore(7, moved), m);
        }
    }

    #[test]
    fn small_rpcs_and_acknowledgements_are_encoded_and_restored_exactly() {
        use crate::wire::header::{CorrelatorHeader, CorrelatorKind, RsvpHeader, RsvpKind};
        let mut shared_fields = SharedFields::default();
        for n in [i64::MIN, -1, 0, 1, 1 << 40, i64::MAX] {
            let data = UnicastHeader::Data { seqno: n, conn_id: n as i16, first: n == 1 };
            let ack = wire::Message::unicast(id(2), Body::Empty)
                .with_flags(Flags::all())
                .with_header(
                    ProtId::RSVP,
                    Header::Rsvp(RsvpHeader { kind: RsvpKind::Response, id: n as i16 }),
                )
                .with_header(ProtId::UNICAST3, Header::Unicast(data));
            let rpc = |excluded, length| {
                let kind = CorrelatorKind::Request;
                let header = CorrelatorHeader { kind, request: n, correlator: n as i16, excluded };
                let body = Body::bytes(alloc::vec![7; length]);
                wire::Message { hints: Hints::all(), body, ..numbered(n) }
                    .with_header(ProtId::REQUEST_CORRELATOR, Header::Correlator(header))
            };
            let cases = [
                (ack, true),
                (rpc(None, 0), true),
                (rpc(Some([].into()), 1), true),
                (rpc(Some([id(3).into()].into()), MAX_ENCODED_PAYLOAD), true),
                (rpc(None, MAX_ENCODED_PAYLOAD + 1), false),
                (rpc(Some([Address::Millis(1)].into()), 1), false),
            ];
            for (m, encoded) in cases {
                let stored = shared_fields.store_copy(n, &m);
                assert_eq!(matches!(stored, StoredMessage::Encoded { .. }), encoded, "{m:?}");
                assert_eq!((stored.length(), stored.flags()), (m.length(), m.flags));
                assert_eq!(shared_fields.restore(n, stored), m);
            }
        }
    }

    #[test]
    fn a_kept_message_is_small() {
        assert!(size_of::<StoredMessage>() <= 40, "{}", size_of::<StoredMessage>());
    }
}
