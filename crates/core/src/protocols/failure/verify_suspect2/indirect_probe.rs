//! Probes a suspect through other members. Only members with the verification capability take part
//! (docs/reference/wire-extensions.md).
//!
//! A helper sends `AreYouDead` to the suspect on behalf of the requester and reports a response,
//! which shows that only the path between the requester and the suspect has failed.

use super::{VerifySuspect2, probe};
use crate::types::capabilities;
use crate::wire::header::{VerifyHeader, VerifyKind};
use crate::wire::{
    Body, Decode, DecodeErrorKind, Decoded, Encode, Flags, Header, Message as WireMessage, Reader,
    Writer,
};
use crate::{Cx, DropReason, Message, Time, Uuid};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Number of members asked to probe a suspect. A single one may be busy, or behind the same faulty
/// switch.
const HELPERS: usize = 3;

/// The payload that rgroups adds to a verification message. JGroups sends only the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Payload {
    /// Asks the receiver to probe this member and report if it responds.
    ProbeRequest(Uuid),
    /// Reports that this member has responded to the sender.
    Alive(Uuid),
    /// Asks the coordinator to remove this member, because a link between two members has failed.
    Remove(Uuid),
}

impl Payload {
    /// Decodes the payload of `m`. Returns `None` if it is absent or invalid.
    pub(super) fn read(m: &Message) -> Option<Self> {
        Self::from_bytes(m.body.as_bytes()?.clone()).ok()
    }
}

impl Encode for Payload {
    fn encode(&self, w: &mut impl Writer) {
        let (kind, member) = match self {
            Payload::ProbeRequest(m) => (1, m),
            Payload::Alive(m) => (2, m),
            Payload::Remove(m) => (3, m),
        };
        w.u8(kind);
        member.encode(w);
    }
}

impl Decode for Payload {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let kind = r.u8("kind")?;
        let member = Uuid::decode(r)?;
        match kind {
            1 => Ok(Payload::ProbeRequest(member)),
            2 => Ok(Payload::Alive(member)),
            3 => Ok(Payload::Remove(member)),
            _ => Err(r.error("kind", DecodeErrorKind::BadValue)),
        }
    }
}

/// The probes that this member runs for others: for each suspect, the requesters and the time of
/// their request. Suspects and requesters are members of the view.
#[derive(Debug, Default)]
pub(super) struct IndirectProbes {
    requesters_by_suspect: BTreeMap<Uuid, BTreeMap<Uuid, Time>>,
}

impl IndirectProbes {
    pub(super) fn retain(&mut self, is_member: impl Fn(Uuid) -> bool) {
        self.requesters_by_suspect.retain(|suspect, requesters| {
            requesters.retain(|requester, _| is_member(*requester));
            is_member(*suspect) && !requesters.is_empty()
        });
    }
}

impl VerifySuspect2 {
    /// Requests an indirect probe from the next members after the suspect that have the capability
    /// and are not suspected themselves.
    pub(super) fn probe_indirectly(&self, suspect: Uuid, cx: &mut Cx<'_>) {
        let members = cx.group().members();
        let Some(rank) = cx.group().rank(suspect) else { return };
        let local = cx.local();
        let helps = |m: &&Uuid| {
            **m != local && capabilities::probes_indirectly(**m) && !self.suspects.contains_key(m)
        };
        let (before, after) = members.split_at(rank);
        let helpers: Vec<Uuid> =
            after.iter().chain(before).filter(helps).take(HELPERS).copied().collect();
        for helper in helpers {
            self.send_payload(helper, VerifyKind::AreYouDead, Payload::ProbeRequest(suspect), cx);
        }
    }

    pub(super) fn send_payload(
        &self,
        to: Uuid,
        kind: VerifyKind,
        payload: Payload,
        cx: &mut Cx<'_>,
    ) {
        let header = VerifyHeader { kind, from: Some(cx.local().into()) };
        cx.send_down(
            WireMessage::unicast(to, Body::bytes(payload.to_bytes()))
                .with_flags(Flags::NO_RELIABILITY)
                .with_header(self.config.id, Header::Verify(header)),
        );
    }

    pub(super) fn receive_payload(&mut self, src: Uuid, payload: Payload, cx: &mut Cx<'_>) {
        if !cx.is_member(src) {
            return cx.drop_from_peer(DropReason::NotAMember, Some(src));
        }
        match payload {
            Payload::ProbeRequest(suspect) => {
                if suspect == cx.local() || suspect == src || !cx.is_member(suspect) {
                    return cx.drop_from_peer(DropReason::Stale, Some(src));
                }
                self.helper.requesters_by_suspect.entry(suspect).or_default().insert(src, cx.now);
                probe(self.config.id, suspect, cx);
            }
            Payload::Remove(member) => self.on_removal_request(member, src, cx),
            Payload::Alive(suspect) => {
                self.extend_timeout(suspect, src, cx);
                self.on_alive_elsewhere(suspect, src, cx);
            }
        }
    }

    /// Notifies the members that recently requested a probe that `suspect` has responded.
    pub(super) fn notify_requesters(&mut self, suspect: Uuid, cx: &mut Cx<'_>) {
        let Some(requesters) = self.helper.requesters_by_suspect.remove(&suspect) else { return };
        for (requester, since) in requesters {
            if cx.now.since(since) <= self.config.timeout {
                self.send_payload(requester, VerifyKind::IAmNotDead, Payload::Alive(suspect), cx);
            }
        }
    }
}
