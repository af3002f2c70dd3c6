//! The header of PING, TCPPING, MPING and the other discovery protocols.

use super::kinds::wire_kinds;
use crate::primitive::WriteExt;
use crate::{Decode, Decoded, Encode, Reader, Writer};
use alloc::string::String;

/// Discovery header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PingHeader {
    /// Request or response.
    pub kind: PingKind,
    /// The cluster being discovered. Null in responses.
    pub cluster: Option<String>,
    /// Whether this is the initial discovery for a join.
    pub initial: bool,
}

/// Kinds of [`PingHeader`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PingKind {
    /// 1: a discovery request.
    Request,
    /// 2: a discovery response.
    Response,
}

wire_kinds!(PingKind: u8, "discovery type", {
    Request = 1 "GET_MBRS_REQ",
    Response = 2 "GET_MBRS_RSP",
});

/// Matches `PingHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | 1 request, 2 response |
/// | str | cluster |
/// | 1 | initial discovery |
impl Encode for PingHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(self.kind.to_wire());
        w.str(self.cluster.as_deref());
        w.bool(self.initial);
    }
}

impl Decode for PingHeader {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(PingHeader {
            kind: PingKind::decode(r)?,
            cluster: r.str("cluster name")?,
            initial: r.bool("initial")?,
        })
    }
}
