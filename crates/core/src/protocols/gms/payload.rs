//! Builds GMS messages and decodes their payloads (JGroups `GMS`, `JoinRsp`, `DeltaView`). The
//! decoding functions return `None` for invalid input, which the caller drops and counts.

use super::ancestry::with_origin;
use crate::types::capabilities;
use crate::types::extension::Extension;
use crate::types::message::gms_header as header;
use crate::wire::address_codec::{decode_addrs, encode_addrs};
use crate::wire::header::{GmsHeader, GmsKind};
use crate::wire::{
    Body, Decode, DeltaView, Encode, Flags, Header, JoinRsp, MergeId, ProtId, Reader, SeqnoPair,
    ViewDigest, ViewKind, WriteExt,
};
use crate::{Digest, Message, ReferenceDigest, Uuid, VecMap, View, ViewId, wire};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::BytesMut;

/// Exclusive upper bound on accepted view numbers, so that a peer cannot send a number so high that
/// later ones would overflow.
const MAX_VIEW_ID: u64 = 1 << 62;

fn message(to: Option<Uuid>, header: GmsHeader, body: Body, flags: Flags) -> Message {
    let dest = to.map(Into::into);
    let m = wire::Message { dest, flags, body, ..wire::Message::default() };
    m.with_header(ProtId::GMS, Header::Gms(header.into())).into()
}

fn of_member(kind: GmsKind, member: Uuid) -> GmsHeader {
    GmsHeader { member: Some(member.into()), ..header(kind) }
}

fn of_merge(kind: GmsKind, id: &MergeId) -> GmsHeader {
    GmsHeader { merge_id: Some(id.clone()), ..header(kind) }
}

/// Combines a merged view with its digest for encoding. If the digest has an entry for every member
/// of the view, it is encoded without addresses, in the order of the view. Otherwise it is encoded
/// with the address of each entry.
fn merged(view: &View, digest: &Digest) -> ViewDigest {
    match ReferenceDigest::of(view, digest) {
        Some(reference) => ViewDigest::view_and_reference(view.to_wire(), reference.to_wire()),
        None => ViewDigest::view_and_full(view.to_wire(), digest.to_wire()),
    }
}

fn encoded(payload: &impl Encode) -> Body {
    Body::bytes(payload.to_bytes())
}

/// Builds the JOIN_REQ of `joiner` for `coordinator`. The coordinator lists the joiner in its views
/// with this address, including any extension.
pub(super) fn join_request(coordinator: Uuid, joiner: impl Into<wire::Address>) -> Message {
    let h = GmsHeader { member: Some(joiner.into()), ..header(GmsKind::JoinReq) };
    message(Some(coordinator), h, Body::Bytes(None), Flags::OOB)
}

/// Builds the JOIN_RSP that admits `joiner`. A repeated response is sent with OOB in `flags`.
/// Returns `None` if `digest` lacks a member of the view.
pub(super) fn join_response(
    joiner: Uuid,
    view: &View,
    digest: &Digest,
    flags: Flags,
) -> Option<Message> {
    let rsp = JoinRsp::accept(&view.to_wire(), ReferenceDigest::of(view, digest)?.to_wire());
    Some(with_origin(message(Some(joiner), header(GmsKind::JoinRsp), encoded(&rsp), flags), view))
}

/// Builds the JOIN_RSP that rejects `joiner`. It is unreliable, because the joiner may run another
/// unicast protocol and never acknowledge it. If it is lost, the joiner repeats its request.
pub(super) fn join_rejection(joiner: Uuid, reason: &str) -> Message {
    let flags = Flags::OOB | Flags::NO_RELIABILITY;
    message(Some(joiner), header(GmsKind::JoinRsp), encoded(&JoinRsp::reject(reason)), flags)
}

/// Builds a LEAVE_REQ for `leaver`, addressed to `to`.
pub(super) fn leave_request(to: Uuid, leaver: Uuid) -> Message {
    message(Some(to), of_member(GmsKind::LeaveReq, leaver), Body::Empty, Flags::OOB)
}

/// Builds a repeated LEAVE_REQ. It is unreliable so that it does not queue behind a lost message.
pub(super) fn leave_retry(to: Uuid, leaver: Uuid) -> Message {
    let flags = Flags::OOB | Flags::NO_RELIABILITY;
    message(Some(to), of_member(GmsKind::LeaveReq, leaver), Body::Empty, flags)
}

fn member_list(members: impl IntoIterator<Item = wire::Address>) -> Body {
    let list: Vec<wire::Address> = members.into_iter().collect();
    let mut b = BytesMut::new();
    encode_addrs(Some(&list), &mut b);
    Body::bytes(b.freeze())
}

/// Builds the LEAVE_RSP that confirms a leave. It is unreliable because a connection to a departed
/// member would retransmit it forever.
pub(super) fn leave_response(leaver: Uuid) -> Message {
    let flags = Flags::OOB | Flags::NO_RELIABILITY;
    message(Some(leaver), header(GmsKind::LeaveRsp), Body::Empty, flags)
}

/// Builds the LEAVE_RSP that tells `leaver` that it was removed as a suspect, before it asked to leave.
pub(super) fn leave_refusal(leaver: Uuid) -> Message {
    let h = GmsHeader { merge_rejected: true, ..header(GmsKind::LeaveRsp) };
    message(Some(leaver), h, Body::Empty, Flags::OOB | Flags::NO_RELIABILITY)
}

/// Builds the multicast that announces `view`, as a delta to `base` if possible.
pub(super) fn view_multicast(view: &View, base: Option<&View>) -> Message {
    let flags = Flags::NO_RELAY | Flags::NO_FC;
    let announcement = |payload| message(None, header(GmsKind::View), encoded(&payload), flags);
    match base.and_then(|base| delta(base, view)) {
        Some(delta) => announcement(ViewDigest::delta(delta)),
        None => with_origin(announcement(ViewDigest::view(view.to_wire())), view),
    }
}

/// Builds the multicast that announces a merged view and its digest to a subgroup.
pub(super) fn merge_view_multicast(view: &View, digest: &Digest) -> Message {
    let payload = merged(view, digest);
    let flags = Flags::NO_RELAY | Flags::NO_FC | Flags::NO_TOTAL_ORDER;
    message(None, header(GmsKind::View), encoded(&payload), flags)
}

/// Builds a unicast with the full view, and with the digest if it is a merged view.
pub(super) fn view_unicast(to: Uuid, view: &View, digest: Option<&ReferenceDigest>) -> Message {
    let payload = match digest {
        Some(digest) => ViewDigest::view_and_reference(view.to_wire(), digest.to_wire()),
        None => ViewDigest::view(view.to_wire()),
    };
    let flags = Flags::OOB | Flags::NO_FC;
    with_origin(message(Some(to), header(GmsKind::View), encoded(&payload), flags), view)
}

/// Builds a VIEW_ACK. It names the view unless the recipient is a JGroups member.
pub(super) fn view_ack(to: Uuid, view: u64) -> Message {
    let flags = Flags::OOB | Flags::NO_FC;
    let mut ack = message(Some(to), header(GmsKind::ViewAck), Body::Empty, flags);
    if capabilities::is_rgroups(to) {
        ack.headers.put_extension(wire::Extension::AcknowledgedView { view });
    }
    ack
}

/// Builds a request for the current view, to be answered unless that is `ours`.
pub(super) fn view_request(to: Uuid, ours: Option<ViewId>) -> Message {
    let mut b = BytesMut::new();
    b.opt(ours.map(|id| id.to_wire()).as_ref());
    let flags = Flags::OOB | Flags::NO_FC;
    message(Some(to), header(GmsKind::GetCurrentView), Body::bytes(b.freeze()), flags)
}

/// Builds the MERGE_REQ that asks the coordinator of a subgroup to take part in merge `id`.
/// A JGroups coordinator builds its subgroup's view from `members`, so these addresses must include
/// their extensions.
pub(super) fn merge_request(
    to: Uuid,
    id: &MergeId,
    leader: Uuid,
    members: impl IntoIterator<Item = wire::Address>,
) -> Message {
    let h = GmsHeader { member: Some(leader.into()), ..of_merge(GmsKind::MergeReq, id) };
    message(Some(to), h, member_list(members), Flags::OOB)
}

/// Builds the MERGE_RSP that contributes a subgroup to merge `id`. The digest lists its members, so
/// that decoding it does not depend on the accompanying view.
pub(super) fn merge_response(to: Uuid, id: &MergeId, view: &View, digest: &Digest) -> Message {
    let payload = ViewDigest::view_and_full(view.to_wire(), digest.to_wire());
    message(Some(to), of_merge(GmsKind::MergeRsp, id), encoded(&payload), Flags::OOB)
}

/// Builds the MERGE_RSP that declines merge `id`.
pub(super) fn merge_rejection(to: Uuid, id: &MergeId) -> Message {
    let h = GmsHeader { merge_rejected: true, ..of_merge(GmsKind::MergeRsp, id) };
    message(Some(to), h, Body::Empty, Flags::OOB)
}

/// Builds the INSTALL_MERGE_VIEW for the coordinator of a subgroup.
pub(super) fn merge_installation(to: Uuid, id: &MergeId, view: &View, digest: &Digest) -> Message {
    let payload = merged(view, digest);
    let h = of_merge(GmsKind::InstallMergeView, id);
    message(Some(to), h, encoded(&payload), Flags::empty())
}

/// Builds the CANCEL_MERGE for merge `id`.
pub(super) fn merge_cancellation(to: Uuid, id: &MergeId) -> Message {
    message(Some(to), of_merge(GmsKind::CancelMerge, id), Body::Empty, Flags::empty())
}

/// Builds the request for a subgroup member's own digest entry, or with `None` for those of all.
pub(super) fn digest_request(to: Option<Uuid>, id: &MergeId) -> Message {
    message(to, of_merge(GmsKind::GetDigestReq, id), Body::Empty, Flags::OOB)
}

/// Builds a [receipt request](crate::types::message::receipt_request_header) that no application sees.
pub(super) fn receipt_request(to: Option<Uuid>) -> Message {
    message(to, header(GmsKind::GetDigestReq), Body::Empty, Flags::NO_FC | Flags::NO_TOTAL_ORDER)
}

/// Builds the GET_DIGEST_RSP with this member's own digest entry, for `merge` if that is given.
pub(super) fn digest_response(
    to: Uuid,
    merge: Option<&MergeId>,
    me: Uuid,
    pair: SeqnoPair,
) -> Message {
    let own: Digest = [(me, pair)].into_iter().collect();
    let payload = ViewDigest::digest(own.to_wire());
    let flags = Flags::OOB | Flags::NO_FC;
    let h = GmsHeader { merge_id: merge.cloned(), ..header(GmsKind::GetDigestRsp) };
    message(Some(to), h, encoded(&payload), flags)
}

/// Builds the GET_DIGEST_RSP that declines merge `id`. It is unreliable, because `to` may not be a member.
pub(super) fn digest_refusal(to: Uuid, id: &MergeId) -> Message {
    let h = GmsHeader { merge_rejected: true, ..of_merge(GmsKind::GetDigestRsp, id) };
    message(Some(to), h, Body::Empty, Flags::OOB | Flags::NO_RELIABILITY)
}

/// Returns the delta from `base` to `view`, or `None` if removing and appending members cannot
/// express the change (a merged view, or reordered members).
fn delta(base: &View, view: &View) -> Option<DeltaView> {
    if view.is_merge() {
        return None;
    }
    let (left, joined) = (base.without(view), view.without(base));
    let result = base.members.iter().filter(|m| view.contains(**m)).chain(&joined);
    let addresses = |list: &[Uuid]| list.iter().map(|m| view.address_of(*m)).collect();
    result.eq(view.members.iter()).then(|| DeltaView {
        id: view.id.to_wire(),
        reference: base.id.to_wire(),
        left: addresses(&left),
        joined: addresses(&joined),
    })
}

/// The content of a view announcement.
pub(super) enum ViewAnnouncement {
    /// A full view, with its digest if it is a merged view.
    Full(View, Option<Digest>),
    /// A delta to an earlier view.
    Delta(ViewDelta),
}

/// The difference between two views.
pub(super) struct ViewDelta {
    id: ViewId,
    /// The view that the delta applies to.
    reference: ViewId,
    left: Vec<Uuid>,
    joined: Vec<Uuid>,
    /// The extensions of the members in `joined`.
    extensions: VecMap<Uuid, Extension>,
}

impl ViewAnnouncement {
    /// Returns the id of the announced view.
    pub(super) fn id(&self) -> ViewId {
        match self {
            ViewAnnouncement::Full(v, _) => v.id,
            ViewAnnouncement::Delta(c) => c.id,
        }
    }
}

/// The reason why a delta cannot be applied.
pub(super) enum DeltaError {
    /// The delta refers to a view other than the given base.
    WrongBase,
    /// The resulting view would be empty or contain a member twice.
    InvalidMembership,
}

impl ViewDelta {
    /// Applies the delta to `base`.
    pub(super) fn apply(&self, base: &View) -> Result<View, DeltaError> {
        if self.reference != base.id {
            return Err(DeltaError::WrongBase);
        }
        self.apply_unchecked(base)
    }

    /// Like [`Self::apply`], but does not check that the delta refers to `base`.
    pub(super) fn apply_unchecked(&self, base: &View) -> Result<View, DeltaError> {
        let mut members: Vec<Uuid> =
            base.members.iter().copied().filter(|m| !self.left.contains(m)).collect();
        for m in &self.joined {
            if members.contains(m) {
                return Err(DeltaError::InvalidMembership);
            }
            members.push(*m);
        }
        if members.is_empty() {
            return Err(DeltaError::InvalidMembership);
        }
        let extension = |m| self.extensions.get(&m).or_else(|| base.extension(m)).cloned();
        let view = View::new(self.id.id, self.id.creator, members).with_extensions(extension);
        Ok(View { descends_from: base.origin(), ..view })
    }
}

fn view_and_digest(body: &Body) -> Option<ViewDigest> {
    ViewDigest::from_bytes(body.as_bytes()?.clone()).ok()
}

fn check_view_number(view: View) -> Option<View> {
    (view.id.id < MAX_VIEW_ID).then_some(view)
}

/// Decodes the payload of VIEW.
pub(super) fn read_view(body: &Body) -> Option<ViewAnnouncement> {
    let payload = view_and_digest(body)?;
    let digest = payload.resolved_digest();
    match payload.view? {
        ViewKind::Full(v) => {
            let view = check_view_number(View::from_wire(&v)?)?;
            let digest = match digest {
                Some(d) => Some(Digest::from_wire(&d)?),
                None => None,
            };
            Some(ViewAnnouncement::Full(view, digest))
        }
        ViewKind::Delta(d) => {
            let members = |list: &[wire::Address]| list.iter().map(wire::Address::uuid).collect();
            let id = ViewId::from_wire(&d.id).filter(|id| id.id < MAX_VIEW_ID)?;
            let reference = ViewId::from_wire(&d.reference)?;
            let (left, joined) = (members(&d.left), members(&d.joined));
            let (left, joined): (Option<Vec<Uuid>>, Option<Vec<Uuid>>) = (left, joined);
            let extension = |a: &wire::Address| Some((a.uuid()?, Extension::from_wire(a)?));
            let extensions = d.joined.iter().filter_map(extension).collect();
            let delta = ViewDelta { id, reference, left: left?, joined: joined?, extensions };
            Some(ViewAnnouncement::Delta(delta))
        }
    }
}

/// Decodes a view and the digest of its members, as exchanged in a merge.
pub(super) fn read_merge_data(body: &Body) -> Option<(View, Digest)> {
    let ViewAnnouncement::Full(view, Some(digest)) = read_view(body)? else { return None };
    digest.covers(&view).then_some((view, digest))
}

/// Decodes a digest without a view and returns the entry of `member`.
pub(super) fn read_digest_of(body: &Body, member: Uuid) -> Option<SeqnoPair> {
    Digest::from_wire(&view_and_digest(body)?.resolved_digest()?)?.get(member)
}

/// Decodes a list of members.
pub(super) fn read_members(body: &Body) -> Option<Vec<Uuid>> {
    let mut r = Reader::new(body.as_bytes()?.clone());
    let list = decode_addrs(&mut r, "merge members").ok()??;
    r.finish("merge members").ok()?;
    list.iter().map(wire::Address::uuid).collect()
}

/// Decodes the view id in GET_CURRENT_VIEW. A request without one is unconditional.
pub(super) fn read_view_id(body: &Body) -> Option<ViewId> {
    let mut r = Reader::new(body.as_bytes()?.clone());
    let id: Option<wire::ViewId> = r.opt("view id").ok()?;
    ViewId::from_wire(&id?)
}

/// A coordinator's response to a join request.
pub(super) enum JoinResponse {
    /// The joiner is admitted.
    Accepted(View, Digest),
    /// The joiner is rejected permanently, for the given reason.
    Refused(String),
}

/// Decodes the payload of JOIN_RSP.
pub(super) fn read_join_response(body: &Body) -> Option<JoinResponse> {
    let rsp = JoinRsp::from_bytes(body.as_bytes()?.clone()).ok()?;
    if let Some(reason) = rsp.failure {
        return Some(JoinResponse::Refused(reason));
    }
    let view = check_view_number(View::from_wire(&rsp.view?)?)?;
    let digest = ReferenceDigest::from_wire(&view, &rsp.digest?)?.resolve(&view)?;
    Some(JoinResponse::Accepted(view, digest))
}
