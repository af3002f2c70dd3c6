//! The headers of the total order protocols SEQUENCER and SEQUENCER2.

use super::kinds::wire_kinds;
use crate::primitive::WriteExt;
use crate::{Decode, Decoded, Encode, Reader, Writer};

/// The header of SEQUENCER, which orders multicasts by forwarding them through the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequencerHeader {
    /// The message kind.
    pub kind: SequencerKind,
    /// The seqno assigned by the original sender.
    pub seqno: i64,
    /// Whether the original sender waits for the loopback of this message.
    pub flush_ack: bool,
}

/// Kinds of [`SequencerHeader`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequencerKind {
    /// 1: a message forwarded to the coordinator.
    Forward,
    /// 2: like `Forward`, but the sender waits for the message to be multicast back.
    Flush,
    /// 3: a multicast that originates at the coordinator.
    Bcast,
    /// 4: a forwarded message, wrapped in a multicast by the coordinator.
    WrappedBcast,
}

/// The header of SEQUENCER2, which orders multicasts by seqnos obtained from the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequencer2Header {
    /// 1 REQUEST, 2 BCAST, 3 RESPONSE.
    pub kind: u8,
    /// The first seqno.
    pub seqno: i64,
    /// The number of seqnos.
    pub count: u16,
}

wire_kinds!(SequencerKind: u8, "SEQUENCER type", {
    Forward = 1 "FORWARD",
    Flush = 2 "FLUSH",
    Bcast = 3 "BCAST",
    WrappedBcast = 4 "WRAPPED_BCAST",
});

/// Matches `SEQUENCER.SequencerHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | 1 FORWARD, 2 FLUSH, 3 BCAST, 4 WRAPPED_BCAST |
/// | clong | seqno |
/// | 1 | flush_ack |
impl Encode for SequencerHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(self.kind.to_wire());
        w.clong(self.seqno);
        w.bool(self.flush_ack);
    }
}

impl Decode for SequencerHeader {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(SequencerHeader {
            kind: SequencerKind::decode(r)?,
            seqno: r.clong("SEQUENCER seqno")?,
            flush_ack: r.bool("flush_ack")?,
        })
    }
}

/// Matches `SEQUENCER2.SequencerHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | 1 REQUEST, 2 BCAST, 3 RESPONSE |
/// | clong | first seqno |
/// | 2 | number of seqnos |
impl Encode for Sequencer2Header {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(self.kind);
        w.clong(self.seqno);
        w.u16(self.count);
    }
}

impl Decode for Sequencer2Header {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(Sequencer2Header {
            kind: r.u8("SEQUENCER2 type")?,
            seqno: r.clong("SEQUENCER2 seqno")?,
            count: r.u16("SEQUENCER2 count")?,
        })
    }
}
