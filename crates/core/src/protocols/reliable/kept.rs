//! Compact storage for the messages in a window.
//!
//! Nearly all multicasts of a sender differ only in payload, flags and sequence number. For those,
//! nothing else is stored, and the message is rebuilt on demand. Every window retains thousands of
//! messages until they are stable, so the size of an entry determines its memory, cache and time
//! cost.

use crate::types::message_run::message_of;
use crate::wire;
use crate::wire::header::NakAckHeader;
use crate::wire::{Address, Body, Flags, Header, Hints, ProtId};
use alloc::boxed::Box;
use bytes::Bytes;

/// A message stored in a window.
#[derive(Clone, Debug)]
pub(super) enum Kept {
    /// A message that matches the window's [`Pattern`]. If `wrapped`, the payload is a multicast
    /// that SEQUENCER has wrapped, and the SEQUENCER header is rebuilt from the payload too.
    Plain { flags: Flags, hints: Hints, wrapped: bool, payload: Bytes },
    /// Any other message, stored in full.
    Whole(Box<wire::Message>),
}

impl Kept {
    /// Creates an entry without flags or hints for a payload that matches the window's [`Pattern`].
    pub(super) fn bare(payload: Bytes, wrapped: bool) -> Self {
        Kept::Plain { flags: Flags::default(), hints: Hints::default(), wrapped, payload }
    }

    /// Creates an entry for a message that does not match the pattern, adding its source and
    /// sequence number header.
    pub(super) fn whole(src: Option<Address>, id: ProtId, seqno: i64, m: wire::Message) -> Self {
        let m = wire::Message { src, ..m };
        let m = m.with_header(id, Header::NakAck(NakAckHeader::Msg(seqno)));
        Kept::Whole(Box::new(m))
    }

    /// Returns the payload size in bytes, as flow control counts it.
    pub(super) fn length(&self) -> usize {
        match self {
            Kept::Plain { payload, .. } => payload.len(),
            Kept::Whole(m) => m.length(),
        }
    }

    /// Returns the message flags.
    pub(super) fn flags(&self) -> Flags {
        match self {
            Kept::Plain { flags, .. } => *flags,
            Kept::Whole(m) => m.flags,
        }
    }
}

/// The source and protocol id shared by the plain messages of a window, taken from the first one.
#[derive(Clone, Debug, Default)]
pub(super) struct Pattern(Option<Common>);

/// The fields that plain entries omit.
#[derive(Clone, Debug, PartialEq)]
struct Common {
    src: Option<Address>,
    id: ProtId,
}

impl Pattern {
    /// Converts message `seqno` into an entry.
    pub(super) fn keep(&mut self, seqno: i64, m: wire::Message) -> Kept {
        if !self.fits(seqno, &m) {
            return Kept::Whole(Box::new(m));
        }
        let Body::Bytes(Some(payload)) = m.body else { return Kept::Whole(Box::new(m)) };
        Kept::Plain { flags: m.flags, hints: m.hints, wrapped: false, payload }
    }

    /// Creates an entry from a copy of message `seqno`.
    pub(super) fn keep_copy(&mut self, seqno: i64, m: &wire::Message) -> Kept {
        match &m.body {
            Body::Bytes(Some(payload)) if self.fits(seqno, m) => Kept::Plain {
                flags: m.flags,
                hints: m.hints,
                wrapped: false,
                payload: payload.clone(),
            },
            _ => Kept::Whole(Box::new(m.clone())),
        }
    }

    /// Converts an entry back into message `seqno`.
    pub(super) fn restore(&self, seqno: i64, kept: Kept) -> wire::Message {
        match (kept, &self.0) {
            (Kept::Whole(m), _) => *m,
            (Kept::Plain { flags, hints, wrapped, payload }, Some(common)) => {
                let m = wire::Message {
                    src: common.src.clone(),
                    flags,
                    hints,
                    ..message_of(payload, wrapped)
                };
                m.with_header(common.id, Header::NakAck(NakAckHeader::Msg(seqno)))
            }
            (Kept::Plain { .. }, None) => unreachable!("a plain message follows a pattern"),
        }
    }

    /// Rebuilds message `seqno` without consuming its entry.
    pub(super) fn copy(&self, seqno: i64, kept: &Kept) -> wire::Message {
        match kept {
            Kept::Whole(m) => wire::Message::clone(m),
            Kept::Plain { .. } => self.restore(seqno, kept.clone()),
        }
    }

    /// Returns whether message `seqno` can be stored as [`Kept::Plain`].
    fn fits(&mut self, seqno: i64, m: &wire::Message) -> bool {
        let Some(id) = sole_seqno_header(seqno, m) else { return false };
        self.matches_or_init(m.src.as_ref(), id)
    }

    /// Returns whether the pattern has this source and protocol id. The first call sets the
    /// pattern.
    pub(super) fn matches_or_init(&mut self, src: Option<&Address>, id: ProtId) -> bool {
        match &self.0 {
            Some(common) => common.id == id && common.src.as_ref() == src,
            None => {
                self.0 = Some(Common { src: src.cloned(), id });
                true
            }
        }
    }
}

/// Returns the protocol id of the header of `m`, if `m` is a multicast with a byte payload whose
/// only header carries `seqno`.
fn sole_seqno_header(seqno: i64, m: &wire::Message) -> Option<ProtId> {
    let plain = m.dest.is_none() && matches!(m.body, Body::Bytes(Some(_)));
    let (id, header) = m.headers.iter().next().filter(|_| plain && m.headers.len() == 1)?;
    match header {
        Header::NakAck(NakAckHeader::Msg(n)) if *n == seqno => Some(id),
        _ => None,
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
        let mut pattern = Pattern::default();
        for (m, plain) in cases {
            let copy = pattern.keep_copy(7, &m);
            assert_eq!(matches!(copy, Kept::Plain { .. }), plain, "{m:?}");
            assert_eq!(copy.length(), m.length());
            assert_eq!(pattern.copy(7, &copy), m);
            let moved = pattern.keep(7, m.clone());
            assert_eq!(matches!(moved, Kept::Plain { .. }), plain, "{m:?}");
            assert_eq!(pattern.restore(7, moved), m);
        }
    }

    #[test]
    fn a_kept_message_is_small() {
        assert!(size_of::<Kept>() <= 40, "{}", size_of::<Kept>());
    }
}
