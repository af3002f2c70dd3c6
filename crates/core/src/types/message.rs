//! Messages inside a stack: the wire message plus local bookkeeping, such as its
//! [send token](crate::SendToken) and its [receipt](crate::Receipt).

use crate::types::send::SyncRequest;
use crate::types::token::{Receipt, SendToken};
use crate::wire::header::{CorrelatorKind, GmsHeader, GmsKind, NakAckHeader};
use crate::wire::session::RouteHash;
use crate::wire::{Header, ProtId};
use crate::{Time, Uuid, wire};
use alloc::boxed::Box;
use derive_more::{Deref, DerefMut};

/// A [`wire::Message`] with local metadata: its send token and acknowledgement request (going
/// down), or its flow-control receipt (going up).
///
/// A clone has no token, request, receipt or total-order position.
#[derive(Debug, Default, Deref, DerefMut)]
pub struct Message {
    /// The part that is sent over the network.
    #[deref]
    #[deref_mut]
    pub wire: wire::Message,
    /// Going down: the token to resolve when the message is admitted or refused.
    pub token: Option<SendToken>,
    /// Going up: the credit and acknowledgement that are due when the message is consumed.
    pub receipt: Receipt,
    /// Going down, from the admission layer to RSVP: the request for acknowledgements.
    pub sync: Option<Box<SyncRequest>>,
    /// Going down: the number that the admission layer gives to each application message, counting
    /// up in send order. It identifies earlier messages that are still queued; see
    /// [`crate::stack::queued`]. Fragments and clones share it; 0 for messages of protocols.
    ///
    /// Going up: the [position](wire::session::Scope::Subscribers) of a direct message, or 0.
    pub serial: u64,
    /// Going down, from the correlator to ROUTES: the RPC that a direct message or a reply belongs to.
    pub call: Option<Box<DirectCall>>,
    /// Going up: the position in total order.
    pub ordered: Option<Box<Ordered>>,
    /// Going down: how the transport schedules the message on a congested path.
    pub priority: Priority,
    /// Going up: a lower layer has dropped the message, and this one only keeps its position. It has
    /// no content, and layers should pass it on unchanged.
    pub is_tombstone: bool,
}

/// What ROUTES must know about a message of an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectCall {
    /// The hash of the method's route.
    pub method: RouteHash,
    /// The purpose of the message.
    pub role: CallRole,
    /// The deadline of a [request](CallRole::Request).
    pub deadline: Option<super::deadline::Deadline>,
}

/// The purpose of a message in an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallRole {
    /// A request that gets no reply.
    OneWay,
    /// A request whose caller waits.
    Request,
    /// It follows its request, and needs no credit.
    Cancellation,
    /// It needs no credit, and is discarded if it is unsent when it expires.
    Reply {
        /// The caller's deadline, if it has one.
        expires: Option<Time>,
        /// The caller's id of the RPC, unless this describes several replies.
        id: Option<i64>,
    },
}

/// How the transport schedules a message on a congested path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// For small messages of protocols. UDP sends them immediately. On TCP they follow the queued
    /// data, because a seqno that overtook its message would cause a retransmission.
    #[default]
    Control,
    /// UDP sends it before queued data, or drops it if the original message is itself still queued.
    /// TCP drops it if an earlier retransmission is still queued.
    Retransmission,
    /// Sent in order with the other data for the same destination.
    Data,
    /// A control unicast that reveals this member's last multicast seqno. It follows the bundled
    /// and queued multicasts, which would otherwise appear lost.
    AfterMulticasts,
    /// Precedes all queued data on every transport. For small messages that say nothing about that
    /// data, such as heartbeats and acknowledgements. The protocol must bound their volume.
    Urgent,
    /// Has its own queue, which shares the path equally with the other busy queues. Light traffic
    /// therefore goes next, and heavy traffic starves nothing. For unicasts without a seqno.
    Interactive,
    /// Like [`Priority::Interactive`], in a further queue for long transfers.
    Bulk,
}

/// The two sequence numbers of a totally ordered message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ordered {
    /// The sequencer.
    pub by: Uuid,
    /// The sequence number of the sequencer's multicast that carried the message.
    pub sequencer_seqno: i64,
    /// The original sender's sequence number, which does not change if the message is ordered
    /// again.
    pub sender_seqno: i64,
}

impl Message {
    /// Returns the [position](wire::session::Scope::Subscribers) of a received direct message.
    #[must_use]
    pub fn direct_position(&self) -> Option<u64> {
        Some(self.serial)
            .filter(|position| *position > 0 && self.hints.contains(wire::Hints::DIRECT))
    }

    /// Returns the member that assigned the sequence number of this multicast from `src`, and that
    /// sequence number. For an ordered message that member is the sequencer. Returns `None` if the
    /// message has no multicast sequence number.
    #[must_use]
    pub fn numbered(&self, src: Uuid) -> Option<(Uuid, i64)> {
        match &self.ordered {
            Some(ordered) => Some((ordered.by, ordered.sequencer_seqno)),
            None => multicast_seqno(self).map(|n| (src, n)),
        }
    }
}

impl Clone for Message {
    fn clone(&self) -> Self {
        let Self { serial, priority, is_tombstone, .. } = *self;
        Self { serial, call: self.call.clone(), priority, is_tombstone, ..self.wire.clone().into() }
    }
}

impl From<wire::Message> for Message {
    fn from(wire: wire::Message) -> Self {
        Self { wire, ..Self::default() }
    }
}

/// The protocols that assign sequence numbers to multicasts.
pub(crate) const RELIABLE_MULTICAST_IDS: [ProtId; 2] = [ProtId::NAKACK2, ProtId::NAKACK4];

/// Returns the sequence number of a multicast, or `None` if it was sent without one. A reassembled
/// message has the sequence number of the fragment that completed it.
#[must_use]
pub fn multicast_seqno(m: &wire::Message) -> Option<i64> {
    RELIABLE_MULTICAST_IDS.iter().find_map(|id| match m.headers.get(*id)? {
        Header::NakAck(NakAckHeader::Msg(n)) => Some(*n),
        _ => None,
    })
}

/// Returns whether the message is an RPC request.
pub(crate) fn is_rpc_request(m: &Message) -> bool {
    matches!(
        m.headers.get(ProtId::REQUEST_CORRELATOR),
        Some(Header::Correlator(h))
            if h.kind == CorrelatorKind::Request && h.correlator == ProtId::REQUEST_CORRELATOR.0
    )
}

/// Returns the header that makes a synchronous message a *receipt request*, which members without
/// RSVP answer too. It is the GMS header of a digest request. A JGroups member
/// responds to it once the sender's earlier messages have arrived, and does not pass it up.
#[must_use]
pub fn receipt_request_header() -> Header {
    Header::Gms(gms_header(GmsKind::GetDigestReq).into())
}

/// Returns a GMS header that has only a kind.
pub(crate) fn gms_header(kind: GmsKind) -> GmsHeader {
    GmsHeader { kind, member: None, merge_id: None, merge_rejected: false }
}

/// Returns whether `m` is a [receipt request](receipt_request_header) of the application or of GMS.
pub(crate) fn has_receipt_request_header(m: &wire::Message) -> bool {
    matches!(m.headers.get(ProtId::GMS), Some(Header::Gms(h))
        if h.kind == GmsKind::GetDigestReq && h.merge_id.is_none())
}

/// Returns whether `m` is a [receipt request](receipt_request_header) of the application.
pub(crate) fn is_receipt_request(m: &wire::Message) -> bool {
    m.headers.get(ProtId::GMS).is_some() && m.headers.ack_request().is_some()
}

/// Returns whether `m` is a message of the membership protocol. A receipt request is not: it must
/// keep its place among the application's messages.
pub(crate) fn is_membership_message(m: &wire::Message) -> bool {
    m.headers.get(ProtId::GMS).is_some() && m.headers.ack_request().is_none()
}

/// Returns the fork stack and the fork channel if `m` belongs to a fork channel.
#[must_use]
pub fn fork_of(m: &wire::Message) -> Option<(&str, &str)> {
    let Header::Fork(fork) = m.headers.get(ProtId::FORK)? else { return None };
    Some((fork.stack.as_deref().unwrap_or_default(), fork.channel.as_deref().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use crate::stack::tombstone;

    /// Otherwise the application would get an empty message instead of the report of a loss.
    #[test]
    fn clone_of_a_tombstone_is_a_tombstone() {
        assert!(tombstone::of_lost_multicasts().clone().is_tombstone);
    }
}
