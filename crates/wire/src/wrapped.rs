//! A multicast of nothing but bytes as SEQUENCER carries it in the payload of another message (WIRE §22.1),
//! read and written without building a [`crate::Message`]. The bytes are those of that message.
//!
//! | bytes | field |
//! |-------|-------|
//! | 5 | type 0, a source and no destination, no flags |
//! | 17 | the source |
//! | 2 | one header |
//! | 5, clong, 1 | SEQUENCER's: WRAPPED_BCAST, the sender's number, no flush_ack |
//! | 4, … | the payload, which is not empty |

use crate::Encode;
use crate::Header;
use crate::ProtId;
use crate::Uuid;
use crate::Writer;
use crate::address_codec;
use crate::header::SequencerHeader;
use crate::header::SequencerKind;
use crate::header::class;
use crate::primitive::WriteExt;
use crate::run::number;

const BEFORE_SENDER: [u8; 6] = [0, 0, 2, 0, 0, address_codec::UUID];
const ONE_HEADER: [u8; 2] = [0, 1];
const BEFORE_SEQNO: [u8; 5] = {
    let ([p0, p1], [m0, m1]) = (ProtId::SEQUENCER.0.to_be_bytes(), class::SEQUENCER.to_be_bytes());
    [p0, p1, m0, m1, 4]
};

/// A wrapped multicast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wrapped<'a> {
    /// Who sent it.
    pub sender: Uuid,
    /// Its number among the ordered messages of that member.
    pub seqno: i64,
    /// What it carries.
    pub payload: &'a [u8],
}

impl<'a> Wrapped<'a> {
    /// How many bytes come before the payload, at most.
    pub const MOST_BEFORE: usize = 43;

    /// The one that `bytes` begin with, and what follows it. `None`: there is something else.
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

    /// The one that `bytes` are, to the last.
    #[must_use]
    #[inline]
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        Self::split(bytes).and_then(|(wrapped, rest)| rest.is_empty().then_some(wrapped))
    }

    /// Its header, which the multicast that carries it has too.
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

/// The number in the header, and what follows the header.
#[inline]
pub(crate) fn read_header(m: &[u8]) -> Option<(i64, &[u8])> {
    let (seqno, m) = number(m.strip_prefix(&BEFORE_SEQNO)?)?;
    Some((seqno, m.strip_prefix(&[0])?))
}
