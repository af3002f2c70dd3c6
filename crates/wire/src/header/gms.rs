//! The header of GMS, the group membership protocol.

use super::kinds::wire_kinds;
use crate::address_codec::{decode_addr, encode_addr};
use crate::{Address, Decode, Decoded, Encode, MergeId, Reader, Writer};

/// GMS header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GmsHeader {
    /// The message kind.
    pub kind: GmsKind,
    /// The joining member, leaving member or merge leader.
    pub member: Option<Address>,
    /// The merge that the message belongs to.
    pub merge_id: Option<MergeId>,
    /// For MERGE_RSP, whether the merge is rejected.
    pub merge_rejected: bool,
}

/// Kinds of [`GmsHeader`]. The discriminants are the wire values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum GmsKind {
    /// A request to join the group.
    JoinReq = 1,
    /// The response to a join request.
    JoinRsp = 2,
    /// A request to leave the group.
    LeaveReq = 3,
    /// The response to a leave request.
    LeaveRsp = 4,
    /// A new view.
    View = 5,
    /// A request from the merge leader to the subgroup coordinators.
    MergeReq = 6,
    /// The response to a merge request.
    MergeRsp = 7,
    /// The merged view.
    InstallMergeView = 8,
    /// Cancels a merge.
    CancelMerge = 9,
    /// Acknowledges the installation of a view.
    ViewAck = 10,
    /// Like `JoinReq`, but the joining member will request the state.
    JoinReqWithState = 11,
    /// A request for the receiver's own digest.
    GetDigestReq = 13,
    /// The response to a digest request.
    GetDigestRsp = 14,
    /// A digest to install.
    InstallDigest = 15,
    /// A request for the full current view.
    GetCurrentView = 16,
}

wire_kinds!(GmsKind: u8, "GMS type", {
    JoinReq = 1 "JOIN_REQ",
    JoinRsp = 2 "JOIN_RSP",
    LeaveReq = 3 "LEAVE_REQ",
    LeaveRsp = 4 "LEAVE_RSP",
    View = 5 "VIEW",
    MergeReq = 6 "MERGE_REQ",
    MergeRsp = 7 "MERGE_RSP",
    InstallMergeView = 8 "INSTALL_MERGE_VIEW",
    CancelMerge = 9 "CANCEL_MERGE",
    ViewAck = 10 "VIEW_ACK",
    JoinReqWithState = 11 "JOIN_REQ_WITH_STATE_TRANSFER",
    GetDigestReq = 13 "GET_DIGEST_REQ",
    GetDigestRsp = 14 "GET_DIGEST_RSP",
    InstallDigest = 15 "INSTALL_DIGEST",
    GetCurrentView = 16 "GET_CURRENT_VIEW",
});

const MERGE_ID_PRESENT: u16 = 1 << 2;
const MERGE_REJECTED: u16 = 1 << 4;

/// Matches `GMS.GmsHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | type |
/// | 2 | flags: bit 2 merge id present, bit 4 merge rejected |
/// | addr | member |
/// | mergeid | if present |
impl Encode for GmsHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(self.kind.to_wire());
        let present = if self.merge_id.is_some() { MERGE_ID_PRESENT } else { 0 };
        let rejected = if self.merge_rejected { MERGE_REJECTED } else { 0 };
        w.u16(present | rejected);
        encode_addr(self.member.as_ref(), w);
        if let Some(id) = &self.merge_id {
            id.encode(w);
        }
    }
}

impl Decode for GmsHeader {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let kind = GmsKind::decode(r)?;
        let flags = r.u16("GMS flags")?;
        let member = decode_addr(r)?;
        let merge_id = match flags & MERGE_ID_PRESENT {
            0 => None,
            _ => Some(MergeId::decode(r)?),
        };
        Ok(GmsHeader { kind, member, merge_id, merge_rejected: flags & MERGE_REJECTED != 0 })
    }
}
