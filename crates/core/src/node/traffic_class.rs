//! Decides which messages may overtake which on a TCP connection (docs/internals/transport.md).

use crate::protocols::reliable::connection_id;
use crate::types::capabilities::is_rgroups;
use crate::wire::header::GmsKind;
use crate::wire::{Address, Extension, Header, ProtId};
use crate::{Message, Priority, Uuid};

/// The protocols whose reliable unicasts carry the digests of a state transfer.
const STATE_PROTOCOLS: [ProtId; 3] = [ProtId::STATE_TRANSFER, ProtId::STATE, ProtId::STATE_SOCK];

/// How a [`WriteQueue`](super::WriteQueue) schedules a frame. Frames of one class keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrafficClass {
    /// Precedes all other classes; see [`Priority::Urgent`].
    Urgent,
    /// Has its own share of the connection; see [`Priority::Interactive`].
    Interactive,
    /// Has its own share of the connection; see [`Priority::Bulk`].
    Bulk,
    /// Reliable unicasts, which include credit. They have their own share, and so overtake
    /// [`Ordered`](Self::Ordered) frames.
    Unicast,
    /// Multicasts, and the messages of protocols that may reveal a seqno. They follow all earlier
    /// reliable unicasts.
    Ordered,
    /// Reliable unicasts that keep their place among the others, and also follow all earlier
    /// [`Ordered`](Self::Ordered) frames.
    OrderedUnicast,
    /// Follows all other classes. For the announcement of a close.
    Last,
}

impl TrafficClass {
    pub(super) fn of(message: &Message) -> Self {
        match message.priority {
            Priority::Urgent => Self::Urgent,
            Priority::Interactive => Self::Interactive,
            Priority::Bulk => Self::Bulk,
            Priority::Control | Priority::AfterMulticasts => Self::Ordered,
            Priority::Data | Priority::Retransmission => Self::of_data(message),
        }
    }

    fn of_data(message: &Message) -> Self {
        let Some(dest) = message.dest.as_ref().and_then(Address::uuid) else {
            return Self::Ordered;
        };
        if connection_id(message).is_none() {
            return match message.headers.extension_of(ProtId::UNICAST3) {
                Some(Extension::UnicastProbe { .. }) => Self::Unicast,
                // The receiver has asked for this multicast, and cannot deliver later ones without it.
                _ if message.priority == Priority::Retransmission && is_rgroups(dest) => {
                    Self::Unicast
                }
                _ => Self::Ordered,
            };
        }
        if refers_to_multicasts(message) {
            return Self::OrderedUnicast;
        }
        Self::of_unicasts_to(dest)
    }

    /// Returns the class of ordinary reliable unicasts. JGroups grants every credit request in full,
    /// so a request that overtook the queued multicasts would let their queue grow.
    pub(super) fn of_unicasts_to(member: Uuid) -> Self {
        if is_rgroups(member) { Self::Unicast } else { Self::OrderedUnicast }
    }

    /// Returns the class of a frame with messages of both classes, in which neither overtakes more
    /// than it may.
    pub(super) fn combine(self, other: Self) -> Self {
        match (self.min(other), self.max(other)) {
            (Self::Unicast, Self::Ordered) => Self::OrderedUnicast,
            (_, stricter) => stricter,
        }
    }

    /// Returns whether the application's messages can have this class.
    pub(super) fn carries_application_data(self) -> bool {
        matches!(self, Self::Unicast | Self::Ordered | Self::OrderedUnicast)
    }
}

/// Returns whether a reliable unicast must follow earlier multicasts, because it carries a digest or confirms
/// them. All later unicasts then wait for those multicasts too.
fn refers_to_multicasts(message: &Message) -> bool {
    let Some(Header::Gms(header)) = message.headers.get(ProtId::GMS) else {
        return STATE_PROTOCOLS.iter().any(|id| message.headers.get(*id).is_some());
    };
    match header.kind {
        GmsKind::View
        | GmsKind::ViewAck
        | GmsKind::GetCurrentView
        | GmsKind::MergeReq
        | GmsKind::CancelMerge => false,
        // Those of a merge cause no request for a retransmission. The others are receipts.
        GmsKind::GetDigestReq | GmsKind::GetDigestRsp => header.merge_id.is_none(),
        GmsKind::MergeRsp => !header.merge_rejected,
        GmsKind::JoinReq
        | GmsKind::JoinReqWithState
        | GmsKind::JoinRsp
        | GmsKind::LeaveReq
        | GmsKind::LeaveRsp
        | GmsKind::InstallMergeView
        | GmsKind::InstallDigest => true,
    }
}
