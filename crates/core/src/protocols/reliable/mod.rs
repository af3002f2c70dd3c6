//! Reliable delivery: sequence numbers, windows and retransmission.

mod ack_tracker;
mod backlog;
mod gaps;
mod multicast;
mod partly_sent;
mod payload_arena;
mod retransmit;
mod slots;
mod stored_message;
mod syncs;
mod unicast;
mod window;

pub use multicast::{MulticastSettings, Nakack2Config, Nakack4Config, ReliableMulticast};
pub use unicast::{ReliableUnicast, Unicast3Config, Unicast4Config, UnicastSettings};

use crate::types::message::{RELIABLE_MULTICAST_IDS, multicast_seqno};
use crate::wire;
use crate::wire::ProtId;

/// Returns the sequence number of a reliable multicast or unicast.
pub(crate) fn sequence_number(m: &wire::Message) -> Option<i64> {
    multicast_seqno(m).or_else(|| syncs::unicast_seqno(m))
}

/// Like [`sequence_number`], but also for a multicast that is retransmitted by unicast.
fn carried_seqno(m: &wire::Message) -> Option<i64> {
    let retransmitted = |id| match m.headers.get(id)? {
        wire::Header::NakAck(wire::header::NakAckHeader::XmitRsp(seqno)) => Some(*seqno),
        _ => None,
    };
    sequence_number(m).or_else(|| RELIABLE_MULTICAST_IDS.into_iter().find_map(retransmitted))
}

/// Returns the identity of a reliable message, which its retransmissions share.
pub(crate) fn id_of(m: &crate::Message) -> Option<crate::stack::query::MessageId> {
    let sender = m.src.as_ref().and_then(wire::Address::uuid);
    Some((sender, connection_id(m), carried_seqno(m)?))
}

/// Returns the id of the connection that carried a unicast.
pub(crate) fn connection_id(m: &wire::Message) -> Option<i16> {
    [ProtId::UNICAST3, ProtId::UNICAST4].into_iter().find_map(|id| match m.headers.get(id)? {
        wire::Header::Unicast(wire::header::UnicastHeader::Data { conn_id, .. }) => Some(*conn_id),
        _ => None,
    })
}

/// Copies the sequence number headers to the reassembled message `whole` from its last fragment,
/// `from`.
pub(crate) fn copy_seqno_headers(whole: &mut wire::Message, from: &wire::Message) {
    for id in RELIABLE_MULTICAST_IDS.into_iter().chain([ProtId::UNICAST3, ProtId::UNICAST4]) {
        if let Some(header) = from.headers.get(id) {
            whole.headers.put(id, header.clone());
        }
    }
}

pub(crate) use window::{MIN_MESSAGE_COST, cost as memory_cost};

#[cfg(test)]
mod tests;
