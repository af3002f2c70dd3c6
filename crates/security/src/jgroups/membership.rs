//! The parts of GMS messages that the security protocols read and write.

use rgroups_core::Uuid;
use rgroups_core::wire::header::{GmsHeader, GmsKind};
use rgroups_core::wire::{Body, Decode as _, Encode as _, Flags, Header, JoinRsp, Message, ProtId};

pub(super) fn gms_header(message: &Message) -> Option<&GmsHeader> {
    match message.headers.get(ProtId::GMS)? {
        Header::Gms(header) => Some(header),
        _ => None,
    }
}

pub(super) fn gms_kind(message: &Message) -> Option<GmsKind> {
    gms_header(message).map(|header| header.kind)
}

pub(super) fn is_join_request(message: &Message) -> bool {
    matches!(gms_kind(message), Some(GmsKind::JoinReq | GmsKind::JoinReqWithState))
}

/// Returns whether `message` is a JOIN_RSP that rejects the joiner.
pub(super) fn is_join_rejection(message: &Message) -> bool {
    let response = || JoinRsp::from_bytes(message.body.as_bytes()?.clone()).ok();
    gms_kind(message) == Some(GmsKind::JoinRsp) && response().is_some_and(|r| r.failure.is_some())
}

/// Builds the JOIN_RSP that rejects `joiner`. It is unreliable, so that it creates no state.
pub(super) fn join_rejection(joiner: Uuid, reason: &str) -> Message {
    let header =
        GmsHeader { kind: GmsKind::JoinRsp, member: None, merge_id: None, merge_rejected: false };
    Message::unicast(joiner, Body::bytes(JoinRsp::reject(reason).to_bytes()))
        .with_flags(Flags::OOB | Flags::NO_RELIABILITY)
        .with_header(ProtId::GMS, Header::Gms(header.into()))
}
