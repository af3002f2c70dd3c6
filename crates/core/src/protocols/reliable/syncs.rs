//! Tracks [synchronous sends] for RSVP, which sits above the reliable layers.
//!
//! The receiver detects when a synchronous message is completely in its window. The sender records
//! the sequence numbers of its synchronous messages. A fragmented message is complete when all its
//! fragments are, and only the first fragment carries the RSVP id.

use crate::wire;
use crate::wire::envelope::AckRequest;
use crate::wire::header::{FragHeader, RsvpKind, UnicastHeader};
use crate::wire::{Flags, Header, ProtId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// Maximum number of partly received messages per sender. Beyond it the oldest is forgotten, and is
/// acknowledged on delivery instead.
const MAX_PARTIAL: usize = 64;

/// The request and fragment header of a message or fragment that requests an acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncHeaders {
    request: Option<AckRequest>,
    fragment: Option<FragHeader>,
}

/// Returns the request and fragment header of `m`, if it belongs to a synchronous send.
pub(super) fn sync_headers(m: &wire::Message) -> Option<SyncHeaders> {
    if !m.flags.intersects(Flags::RSVP | Flags::RSVP_NB) {
        return None;
    }
    let request = m.headers.ack_request();
    let fragment = m.headers.fragment();
    if request.is_some() || fragment.is_some() {
        return Some(SyncHeaders { request, fragment });
    }
    // The request of a JGroups member has no level, but its sender waits too.
    match m.headers.get(ProtId::RSVP)? {
        Header::Rsvp(h) if h.kind == RsvpKind::Request => Some(SyncHeaders { request, fragment }),
        _ => None,
    }
}

/// The partly received fragmented synchronous messages of one sender.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncArrivalTracker {
    /// The incomplete messages, by fragmentation id.
    open: BTreeMap<i64, PartialMessage>,
}

/// A synchronous message of which only some fragments have arrived.
#[derive(Clone, Debug, Default)]
struct PartialMessage {
    /// The indices of the received fragments. A fragment can arrive twice, under different
    /// sequence numbers.
    received: BTreeSet<i32>,
    /// The request, known once the first fragment has arrived.
    request: Option<AckRequest>,
}

impl SyncArrivalTracker {
    /// Records that the window accepted a message with these headers. Returns the request once the
    /// message is complete.
    pub(super) fn note(&mut self, sync_headers: SyncHeaders) -> Option<AckRequest> {
        let Some(FragHeader { id: fragment, frag, total, .. }) = sync_headers.fragment else {
            return sync_headers.request;
        };
        let part = self.open.entry(fragment).or_default();
        part.received.insert(frag);
        part.request = part.request.or(sync_headers.request);
        if part.received.len() as i64 >= i64::from(total) {
            return self.open.remove(&fragment)?.request;
        }
        if self.open.len() > MAX_PARTIAL {
            self.open.pop_first();
        }
        None
    }
}

/// The first and last sequence numbers of a sent message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SeqnoRange {
    pub(super) first: i64,
    pub(super) last: i64,
}

/// The unacknowledged synchronous messages of one send window, by RSVP id.
#[derive(Debug, Default)]
pub(super) struct SentSyncMessages {
    sent: BTreeMap<u64, SeqnoRange>,
    /// The RSVP id and number of unsent fragments of each partly sent message, by fragmentation id.
    fragmented: BTreeMap<i64, (u64, i32)>,
}

impl SentSyncMessages {
    /// Records that `m` was assigned `seqno`.
    pub(super) fn note(&mut self, m: &wire::Message, seqno: i64) {
        let Some(sync_headers) = sync_headers(m) else { return };
        if let Some(AckRequest { id, .. }) = sync_headers.request {
            self.sent.insert(id, SeqnoRange { first: seqno, last: seqno });
            if let Some(FragHeader { id: fragment, total, .. }) = sync_headers.fragment {
                self.fragmented.insert(fragment, (id, total - 1));
            }
            return;
        }
        let Some(FragHeader { id: fragment, .. }) = sync_headers.fragment else { return };
        let Some((id, left)) = self.fragmented.get_mut(&fragment) else { return };
        if let Some(seqnos) = self.sent.get_mut(id) {
            seqnos.last = seqno;
        }
        *left -= 1;
        if *left <= 0 {
            self.fragmented.remove(&fragment);
        }
    }

    /// Returns the sequence numbers of message `id`, if it is completely sent and not yet
    /// removed by [`SentSyncMessages::take_acknowledged`].
    pub(super) fn seqnos(&self, id: u64) -> Option<SeqnoRange> {
        self.sent.get(&id).filter(|_| self.is_fully_sent(id)).copied()
    }

    /// Returns whether all fragments of message `id` have been sent.
    fn is_fully_sent(&self, id: u64) -> bool {
        !self.fragmented.values().any(|(open, _)| *open == id)
    }

    /// Removes the messages that end at or below `seqno`, up to which all receivers have
    /// acknowledged, and returns their RSVP ids.
    pub(super) fn take_acknowledged(&mut self, seqno: i64) -> Vec<u64> {
        let is_acked = |(_, n): &(&u64, &SeqnoRange)| seqno.wrapping_sub(n.last) >= 0;
        let ids: Vec<u64> = self.sent.iter().filter(is_acked).map(|(id, _)| *id).collect();
        let ids: Vec<u64> = ids.into_iter().filter(|id| self.is_fully_sent(*id)).collect();
        self.sent.retain(|id, _| ids.binary_search(id).is_err());
        ids
    }
}

/// Returns the sequence number of a reliable unicast.
pub(super) fn unicast_seqno(m: &wire::Message) -> Option<i64> {
    [ProtId::UNICAST3, ProtId::UNICAST4].iter().find_map(|id| match m.headers.get(*id)? {
        Header::Unicast(UnicastHeader::Data { seqno, .. }) => Some(*seqno),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Body;
    use crate::wire::envelope::{Extension, SyncLevel};

    const REQUEST: AckRequest = AckRequest { id: 7, level: SyncLevel::OnReceive };

    fn part(frag: i32, total: i32) -> wire::Message {
        let header =
            FragHeader { id: 9, frag, total, needs_deserialization: false, original_type: 0 };
        let m = wire::Message::multicast(Body::Empty)
            .with_flags(Flags::RSVP)
            .with_header(ProtId::FRAG2, Header::Frag(header));
        if frag > 0 {
            return m;
        }
        m.with_extension(Extension::AckRequest(REQUEST))
    }

    #[test]
    fn fragmented_sync_arrives_with_its_last_missing_fragment() {
        let mut sync_arrivals = SyncArrivalTracker::default();
        let mut note = |frag| sync_headers(&part(frag, 3)).and_then(|m| sync_arrivals.note(m));
        assert_eq!((note(2), note(0), note(0), note(1)), (None, None, None, Some(REQUEST)));
    }

    #[test]
    fn seqnos_of_a_fragmented_sync_span_its_fragments() {
        let mut own = SentSyncMessages::default();
        for (frag, seqno) in [(0, 4), (1, 6), (2, 7)] {
            own.note(&part(frag, 3), seqno);
        }
        assert_eq!(own.seqnos(7), Some(SeqnoRange { first: 4, last: 7 }));
        assert!(own.take_acknowledged(6).is_empty());
        assert_eq!(own.take_acknowledged(7), [7]);
    }

    #[test]
    fn partly_sent_sync_is_neither_covered_nor_retransmitted() {
        let mut own = SentSyncMessages::default();
        own.note(&part(0, 2), 1);
        assert!(own.take_acknowledged(1).is_empty());
        assert_eq!(own.seqnos(7), None, "a partly sent message is not retransmitted");
        own.note(&part(1, 2), 2);
        assert!(own.seqnos(7).is_some());
        assert_eq!(own.take_acknowledged(2), [7]);
    }
}
