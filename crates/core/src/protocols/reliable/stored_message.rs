//! Compact storage for the messages in a window.
//!
//! Nearly all messages of a sender differ only in payload, flags and sequence number. For those,
//! nothing else is stored, and the message is rebuilt on demand. Every window retains thousands of
//! messages until they are stable, so the size of an entry determines its memory, cache and time
//! cost.
//!
//! A *window* is the buffer in which a reliable layer keeps one sender's messages for ordering and
//! retransmission. A message is *stable* once the STABLE protocol has found that all members
//! delivered it. `Hints` are local send options that are not transmitted. SEQUENCER, the total
//! order layer, *wraps* a multicast by encoding it as the payload of its own; `message_of` builds
//! the message for a wrapped or ordinary payload.

use crate::types::message_run::message_of;
use crate::wire;
use crate::wire::header::{NakAckHeader, UnicastHeader};
use crate::wire::{Address, Body, Flags, Header, Hints, ProtId, RunDest, seqno_header};
use alloc::boxed::Box;
use bytes::Bytes;

/// A message stored in a window.
#[derive(Clone, Debug)]
pub(super) enum StoredMessage {
    /// A message that matches the window's [`SharedFields`]. If `wrapped`, the payload is a multicast
    /// that SEQUENCER has wrapped, and the SEQUENCER header is rebuilt from the payload too.
    Plain { flags: Flags, hints: Hints, wrapped: bool, payload: Bytes },
    /// Any other message, stored in full.
    Full(Box<wire::Message>),
}

impl StoredMessage {
    /// Creates an entry without flags or hints for a payload that matches the window's [`SharedFields`].
    pub(super) fn without_flags(payload: Bytes, wrapped: bool) -> Self {
        StoredMessage::Plain { flags: Flags::default(), hints: Hints::default(), wrapped, payload }
    }

    /// Creates an entry for a message that does not match the window's shared fields.
    pub(super) fn full(stream: &Stream, seqno: i64, m: wire::Message) -> Self {
        StoredMessage::Full(Box::new(stream.complete(seqno, m)))
    }

    /// Returns the payload size in bytes, as flow control counts it.
    pub(super) fn length(&self) -> usize {
        match self {
            StoredMessage::Plain { payload, .. } => payload.len(),
            StoredMessage::Full(m) => m.length(),
        }
    }

    /// Returns the message flags.
    pub(super) fn flags(&self) -> Flags {
        match self {
            StoredMessage::Plain { flags, .. } => *flags,
            StoredMessage::Full(m) => m.flags,
        }
    }
}

/// The fields shared by the plain messages of a window, taken from the first one.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedFields(Option<Stream>);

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
            _ => StoredMessage::Full(Box::new(m.clone())),
        }
    }

    /// Converts an entry back into message `seqno`.
    pub(super) fn restore(&self, seqno: i64, stored: StoredMessage) -> wire::Message {
        match (stored, &self.0) {
            (StoredMessage::Full(m), _) => *m,
            (StoredMessage::Plain { flags, hints, wrapped, payload }, Some(common)) => common
                .complete(seqno, wire::Message { flags, hints, ..message_of(payload, wrapped) }),
            (StoredMessage::Plain { .. }, None) => {
                unreachable!("a plain entry is stored only after the shared fields are set")
            }
        }
    }

    /// Rebuilds message `seqno` without consuming its entry.
    pub(super) fn copy(&self, seqno: i64, stored: &StoredMessage) -> wire::Message {
        match stored {
            StoredMessage::Full(m) => wire::Message::clone(m),
            StoredMessage::Plain { .. } => self.restore(seqno, stored.clone()),
        }
    }

    /// Returns whether message `seqno` can be stored as [`StoredMessage::Plain`].
    #[inline]
    fn fits(&mut self, seqno: i64, m: &wire::Message) -> bool {
        let Some((id, dest)) = sole_seqno_header(seqno, m) else { return false };
        let shared = self.0.get_or_insert_with(|| Stream { src: m.src.clone(), dest, id });
        shared.id == id && shared.dest == dest && shared.src == m.src
    }

    /// Returns whether the shared fields are those of `stream`. The first call sets them.
    pub(super) fn matches_or_init(&mut self, stream: &Stream) -> bool {
        self.0.get_or_insert_with(|| stream.clone()) == stream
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
    fn a_kept_message_is_small() {
        assert!(size_of::<StoredMessage>() <= 40, "{}", size_of::<StoredMessage>());
    }
}
