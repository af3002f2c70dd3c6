//! Fast-path codec for a plain byte multicast that SEQUENCER wraps in the payload of another
//! message.
//!
//! The encoding is identical to that of the equivalent [`crate::Message`], but no `Message` is
//! built.
//!
//! | bytes | field |
//! |-------|-------|
//! | 5 | type 0, source present, no destination, no flags |
//! | 17 | the source |
//! | 2 | header count, always 1 |
//! | 5, clong, 1 | SEQUENCER header: WRAPPED_BCAST, the sender's seqno, flush_ack unset |
//! | 4, … | the non-empty payload |

use crate::header::{FragHeader, SequencerHeader, SequencerKind, class};
use crate::primitive::WriteExt;
use crate::run::read_clong;
use crate::{Encode, Header, Message, ProtId, Uuid, Writer, address_codec};

const BEFORE_SENDER: [u8; 6] = [0, 0, 2, 0, 0, address_codec::UUID];
const ONE_HEADER: [u8; 2] = [0, 1];
const BEFORE_SEQNO: [u8; 5] = {
    let ([p0, p1], [m0, m1]) = (ProtId::SEQUENCER.0.to_be_bytes(), class::SEQUENCER.to_be_bytes());
    [p0, p1, m0, m1, 4]
};

impl Message {
    /// Decodes any multicast that SEQUENCER has wrapped in this message's payload. Returns its
    /// original sender and the multicast without its SEQUENCER header, or `None` if it is malformed.
    #[must_use]
    pub fn unwrapped(&self) -> Option<(Uuid, Message)> {
        self.unwrapped_by(|bytes| Message::decode_nested(None, bytes, &[]).ok())
    }

    /// Like [`Message::unwrapped`], with a function that decodes the payload.
    pub fn unwrapped_by(
        &self,
        decode: impl FnOnce(bytes::Bytes) -> Option<Message>,
    ) -> Option<(Uuid, Message)> {
        let mut inner = decode(self.body.as_bytes()?.clone())?;
        let sender = inner.src.as_ref()?.uuid()?;
        inner.headers.remove(ProtId::SEQUENCER)?;
        inner.is_multicast().then_some((sender, inner))
    }

    /// Returns the original sender and the header of the fragment that this message of `src` is or
    /// wraps, if any.
    #[must_use]
    pub fn carried_fragment(&self, src: Uuid) -> Option<(Uuid, FragHeader)> {
        match (self.headers.fragment(), self.headers.get(ProtId::SEQUENCER)) {
            (Some(fragment), _) => Some((src, fragment)),
            (None, Some(Header::Sequencer(h))) if h.kind == SequencerKind::WrappedBcast => {
                let (sender, inner) = self.unwrapped()?;
                Some((sender, inner.headers.fragment()?))
            }
            _ => None,
        }
    }
}

/// A multicast wrapped by SEQUENCER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wrapped<'a> {
    /// The original sender.
    pub sender: Uuid,
    /// The seqno of the message among the sender's totally ordered messages.
    pub seqno: i64,
    /// The application payload.
    pub payload: &'a [u8],
}

impl<'a> Wrapped<'a> {
    /// Maximum number of bytes that precede the payload.
    pub const MAX_PREFIX_LEN: usize = 43;

    /// Parses a wrapped multicast at the start of `bytes` and returns it with the remaining bytes.
    /// Returns `None` if the bytes have any other form.
    #[must_use]
    #[inline]
    pub fn split(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (lsb, m) = bytes.strip_prefix(&BEFORE_SENDER)?.split_first_chunk()?;
        let (msb, m) = m.split_first_chunk()?;
        let (seqno, m) = read_header(m.strip_prefix(&ONE_HEADER)?)?;
        let (len, m) = m.split_first_chunk()?;
        let len = usize::try_from(i32::from_be_bytes(*len)).ok().filter(|n| *n > 0)?;
        let (payload, rest) = m.split_at_checked(len)?;
        let sender = Uuid::new(u64::from_be_bytes(*msb), u64::from_be_bytes(*lsb));
        Some((Self { sender, seqno, payload }, rest))
    }

    /// Parses a wrapped multicast that occupies all of `bytes`.
    #[must_use]
    #[inline]
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        Self::split(bytes).and_then(|(wrapped, rest)| rest.is_empty().then_some(wrapped))
    }

    /// Returns the SEQUENCER header, which the enclosing multicast also carries.
    #[must_use]
    pub fn header(&self) -> Header {
        let kind = SequencerKind::WrappedBcast;
        Header::Sequencer(SequencerHeader { kind, seqno: self.seqno, flush_ack: false })
    }
}

impl Encode for Wrapped<'_> {
    fn encode(&self, w: &mut impl Writer) {
        w.put(&BEFORE_SENDER);
        self.sender.encode(w);
        w.put(&ONE_HEADER);
        write_header(self.seqno, w);
        w.i32(self.payload.len() as i32);
        w.put(self.payload);
    }
}

pub(crate) fn write_header(seqno: i64, w: &mut impl Writer) {
    w.put(&BEFORE_SEQNO);
    w.clong(seqno);
    w.bool(false);
}

/// Reads the SEQUENCER header and returns its seqno with the remaining bytes.
#[inline]
pub(crate) fn read_header(m: &[u8]) -> Option<(i64, &[u8])> {
    let (seqno, m) = read_clong(m.strip_prefix(&BEFORE_SEQNO)?)?;
    Some((seqno, m.strip_prefix(&[0])?))
}
