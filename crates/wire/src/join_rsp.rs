//! The payload of a GMS JOIN_RSP message.

use crate::digest::RefDigest;
use crate::error::DecodeErrorKind;
use crate::primitive::WriteExt;
use crate::view::View;
use crate::{Decode, Decoded, Encode, Reader, Writer};
use alloc::string::String;

/// The coordinator's response to a join request: a view with its digest, or the reason for the
/// rejection (`org.jgroups.protocols.pbcast.JoinRsp`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinRsp {
    /// The view that contains the joining member.
    pub view: Option<View>,
    /// The seqnos of the view's members, in the view's order.
    pub digest: Option<RefDigest>,
    /// The reason why the join was rejected.
    pub failure: Option<String>,
}

const VIEW: u8 = 1;
const DIGEST: u8 = 2;
const FAILURE: u8 = 4;
/// Replaces `VIEW` if the view is a MergeView. Sent by JGroups 5.4.13, 5.5.7 and later.
const MERGE_VIEW: u8 = 8;

impl JoinRsp {
    /// Creates a response that accepts the join.
    ///
    /// The subgroups of a MergeView are omitted: the payload has no flag for them, and a joining
    /// JGroups member would parse them as the digest.
    #[must_use]
    pub fn accept(view: &View, digest: RefDigest) -> Self {
        let view = View { subgroups: None, ..view.clone() };
        Self { view: Some(view), digest: Some(digest), failure: None }
    }

    /// Creates a response that rejects the join.
    #[must_use]
    pub fn reject(reason: &str) -> Self {
        Self { failure: Some(reason.into()), ..Self::default() }
    }

    /// Reads the fields that follow the view.
    fn decode_after_view(mut self, flags: u8, r: &mut Reader) -> Decoded<Self> {
        if flags & DIGEST != 0 {
            let digest = RefDigest::decode(r)?;
            let members = self.view.as_ref().map_or(0, |v| v.members().len());
            if digest.seqnos.len() != members {
                return Err(r.error("join digest", DecodeErrorKind::BadValue));
            }
            self.digest = Some(digest);
        }
        if flags & FAILURE != 0 {
            self.failure = Some(r.utf("failure reason")?);
        }
        Ok(self)
    }
}

/// Matches `JoinRsp.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | 01 |
/// | 1 | flags: 1 view, 2 digest, 4 failure |
/// | view | a plain view, or a MergeView whose subgroups no flag announces |
/// | digest | seqnos in the view's order |
/// | utf | failure |
impl Encode for JoinRsp {
    fn encode(&self, w: &mut impl Writer) {
        let flag = |present, flag| if present { flag } else { 0 };
        w.bool(true);
        w.u8(flag(self.view.is_some(), VIEW)
            | flag(self.digest.is_some(), DIGEST)
            | flag(self.failure.is_some(), FAILURE));
        if let Some(view) = &self.view {
            view.encode(w);
        }
        if let Some(digest) = &self.digest {
            digest.encode(w);
        }
        if let Some(failure) = &self.failure {
            w.utf(failure);
        }
    }
}

/// Reads a `JoinRsp` that extends to the end of `r`.
///
/// A JGroups coordinator whose view is a MergeView writes the subgroups between the view and the
/// digest. Recent releases announce them with flag 8 instead of flag 1. Older ones do not, so the
/// decoder also assumes subgroups if the remaining bytes do not parse exactly without them.
impl Decode for JoinRsp {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        if !r.bool("join response")? {
            return Err(r.error("join response", DecodeErrorKind::BadValue));
        }
        let flags = r.u8("join response flags")?;
        if flags & MERGE_VIEW != 0 {
            let view = Some(View::decode_merge(r)?);
            return JoinRsp { view, ..JoinRsp::default() }.decode_after_view(flags, r);
        }
        if flags & VIEW == 0 {
            return JoinRsp::default().decode_after_view(flags, r);
        }
        let mut view = View::decode(r)?;
        let mut merge_reader = r.clone();
        let plain = JoinRsp { view: Some(view.clone()), ..JoinRsp::default() };
        let plain = plain.decode_after_view(flags, r);
        if plain.is_ok() && r.remaining() == 0 {
            return plain;
        }
        let as_merge = view.decode_subgroups(&mut merge_reader).and_then(|()| {
            let rsp = JoinRsp { view: Some(view), ..JoinRsp::default() };
            rsp.decode_after_view(flags, &mut merge_reader)
        });
        match as_merge {
            Ok(rsp) if merge_reader.remaining() == 0 => {
                *r = merge_reader;
                Ok(rsp)
            }
            _ => plain,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    /// Written by the 5.5.7 branch of JGroups: two members, each from its own subgroup.
    const FLAGGED_MERGE_VIEW: &str = "\
        010a0200000000000000010000000000000000010500020200000000000000010000000000000000\
        02000000000000000200000000000000000002000000000000000000010001000000010000000000\
        000001000100010002110100110200";

    #[test]
    fn flagged_merge_view_is_decoded() {
        let byte = |at| u8::from_str_radix(&FLAGGED_MERGE_VIEW[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..FLAGGED_MERGE_VIEW.len()).step_by(2).map(byte).collect();
        let response = JoinRsp::from_bytes(bytes.into()).unwrap();
        let view = response.view.unwrap();
        assert_eq!((view.id.id, view.members().len()), (5, 2));
        let subgroups = view.subgroups.as_deref().unwrap();
        let members: Vec<_> = subgroups.iter().map(View::members).collect();
        assert_eq!(members, [&view.members()[..1], &view.members()[1..]]);
        assert_eq!(response.digest.unwrap().seqnos.len(), 2);
    }
}
