//! The two wire formats of STABLE's reports and results, which JGroups calls `Gossip` and
//! `Stability`.
//!
//! The JGroups format is a digest object that names all members. The reference format
//! (`StablePayload` in the wire crate) refers to a view instead, and contains only numbers. It is
//! used if every member of the view supports it, and is always sent by unicast.

use crate::types::capabilities;
use crate::wire::header::{StableHeader, StableKind};
use crate::wire::{
    Body, Changes, Decode, Encode, Flags, Header, Object, ProtId, StablePayload, StablePayloadKind,
};
use crate::{Digest, Message, ReferenceDigest, Uuid, View, wire};
use bytes::Bytes;

/// The wire format used in a view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WireFormat {
    /// The JGroups format, which names each member.
    #[default]
    JGroups,
    /// The rgroups format, which identifies members by their rank in the view.
    Reference,
}

impl WireFormat {
    /// Returns the format for `view`. It depends only on the view, so all members choose the same
    /// one.
    pub(super) fn of(view: &View) -> Self {
        match view.members.iter().all(|m| capabilities::has_reference_digests(*m)) {
            true => WireFormat::Reference,
            false => WireFormat::JGroups,
        }
    }
}

/// A decoded STABLE message.
#[derive(Debug)]
pub(super) enum Decoded {
    /// A report in the JGroups format.
    JGroupsReport(ReferenceDigest),
    /// A result in the JGroups format.
    JGroupsResult(ReferenceDigest),
    /// A report in the reference format.
    Report(Changes),
    /// A result in the reference format, with its vector number.
    Vector(u64, Changes),
    /// A request for a report.
    Solicitation,
    /// A payload kind from a later version.
    Unknown,
}

/// Decodes a message whose header names `view`. Returns `None` if it is malformed.
pub(super) fn read(kind: StableKind, m: &Message, view: &View) -> Option<Decoded> {
    if kind == StableKind::Gossip && m.body == Body::Empty {
        return Some(Decoded::Solicitation);
    }
    if let Some(bytes) = m.body.as_bytes() {
        return match StablePayloadKind::of(bytes) {
            None => Some(Decoded::Unknown),
            Some(_) => match (kind, StablePayload::from_bytes(bytes.clone()).ok()?) {
                (StableKind::Gossip, StablePayload::Report(c)) => Some(Decoded::Report(c)),
                (StableKind::Stability, StablePayload::Vector { number, changes }) => {
                    Some(Decoded::Vector(number, changes))
                }
                (StableKind::Gossip | StableKind::Stability, _) => None,
            },
        };
    }
    let Body::Object(Some(object)) = &m.body else { return None };
    let Object::Digest { digest, .. } = &**object else { return None };
    let digest = Digest::from_wire(digest).filter(|d| d.len() == view.members.len())?;
    let digest = ReferenceDigest::of(view, &digest)?;
    Some(match kind {
        StableKind::Gossip => Decoded::JGroupsReport(digest),
        StableKind::Stability => Decoded::JGroupsResult(digest),
    })
}

const REPORT_FLAGS: Flags = Flags::OOB.union(Flags::NO_RELIABILITY).union(Flags::NO_FC);

fn header(kind: StableKind, view: &View) -> Header {
    Header::Stable(StableHeader { kind, view: Some(view.id.to_wire()) })
}

/// Builds a message in the JGroups format.
pub(super) fn jgroups_message(kind: StableKind, view: &View, digest: &Digest) -> wire::Message {
    let object = Object::Digest { mutable: true, digest: digest.to_wire() };
    let flags = match kind {
        StableKind::Gossip => REPORT_FLAGS,
        StableKind::Stability => REPORT_FLAGS | Flags::NO_RELAY,
    };
    wire::Message::multicast(Body::object(object))
        .with_flags(flags)
        .with_header(ProtId::STABLE, header(kind, view))
}

/// Builds a unicast in the reference format.
pub(super) fn reference_message(
    to: Uuid,
    kind: StableKind,
    view: &View,
    payload: Bytes,
) -> wire::Message {
    wire::Message::unicast(to, Body::bytes(payload))
        .with_flags(REPORT_FLAGS)
        .with_header(ProtId::STABLE, header(kind, view))
}

/// Builds a request for a report.
pub(super) fn solicitation(to: Uuid, view: &View) -> wire::Message {
    wire::Message::unicast(to, Body::Empty)
        .with_flags(REPORT_FLAGS)
        .with_header(ProtId::STABLE, header(StableKind::Gossip, view))
}

/// Encodes the payload of a result.
pub(super) fn vector(number: u64, changes: Changes) -> Bytes {
    StablePayload::Vector { number, changes }.to_bytes()
}

/// Encodes the payload of a report.
pub(super) fn report(changes: Changes) -> Bytes {
    StablePayload::Report(changes).to_bytes()
}
