//! The compact form of STABLE's reports and stability vectors (docs/internals/reliability.md).
//!
//! Under the standard header, these bytes replace the digest object that JGroups sends. The first
//! byte identifies the layout. Receivers drop and count payloads with an unknown one.

use crate::changes::{Changes, read_varint, varint};
use crate::error::DecodeErrorKind;
use crate::{Decode, Decoded, Encode, Reader, Writer};

/// The layout identified by the first byte of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StablePayloadKind {
    /// 2: a member's stability report.
    Report,
    /// 3: a stability vector.
    Vector,
}

impl StablePayloadKind {
    /// Returns the kind of a payload, or `None` if the payload is empty or the id is unknown.
    #[must_use]
    pub fn of(payload: &[u8]) -> Option<Self> {
        match payload.first()? {
            2 => Some(Self::Report),
            3 => Some(Self::Vector),
            _ => None,
        }
    }

    /// Returns the id on the wire.
    #[must_use]
    pub const fn to_wire(self) -> u8 {
        match self {
            Self::Report => 2,
            Self::Vector => 3,
        }
    }
}

/// A compact stability message between rgroups members. It refers to the view named in the header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StablePayload {
    /// The seqnos that one member has delivered and received, relative to a numbered stability
    /// vector.
    Report(Changes),
    /// The seqnos that all members have delivered and that any member has received.
    Vector {
        /// The number of this vector within the view, starting at 1.
        number: u64,
        /// The seqnos, in full or relative to an earlier vector.
        changes: Changes,
    },
}

/// | bytes | field |
/// |-------|-------|
/// | 1 | 2 report, 3 stability vector |
/// | varint | stability vector only: its number, starting at 1 |
/// | changes | see [`Changes`] |
impl Encode for StablePayload {
    fn encode(&self, w: &mut impl Writer) {
        match self {
            StablePayload::Report(changes) => {
                w.u8(StablePayloadKind::Report.to_wire());
                changes.encode(w);
            }
            StablePayload::Vector { number, changes } => {
                w.u8(StablePayloadKind::Vector.to_wire());
                varint(w, *number);
                changes.encode(w);
            }
        }
    }
}

impl Decode for StablePayload {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let kind = r.u8("STABLE payload")?;
        match StablePayloadKind::of(&[kind]) {
            Some(StablePayloadKind::Report) => Ok(StablePayload::Report(Changes::decode(r)?)),
            Some(StablePayloadKind::Vector) => {
                let number = read_varint(r, "vector number")?;
                let changes = Changes::decode(r)?;
                if changes.base() >= number {
                    return Err(r.error("vector base", DecodeErrorKind::BadValue));
                }
                Ok(StablePayload::Vector { number, changes })
            }
            None => Err(r.error("STABLE payload", DecodeErrorKind::BadTag(u32::from(kind)))),
        }
    }
}
