//! Matches responses in JGroups' formats with their sends.
//!
//! These responses do not identify a send: an RSVP id has 16 bits and wraps around. They can also
//! overtake each other. They are therefore counted, and the sends that share an id are acknowledged
//! together, once the member has answered all of them.

use super::probes::SyncMulticast;
use crate::types::capabilities::is_rgroups;
use crate::{Cx, Uuid, VecMap, ViewChange};
use alloc::collections::{BTreeMap, VecDeque};
use smallvec::SmallVec;

/// Returns whether `peer` and this member exchange extensions rather than JGroups' RSVP header.
/// This member has a JGroups UUID only when a test emulates JGroups.
pub(super) fn uses_envelope(peer: Uuid, cx: &Cx<'_>) -> bool {
    (is_rgroups(peer) && is_rgroups(cx.local())) || peer == cx.local()
}

/// The id in JGroups' RSVP header.
pub(super) type ShortId = i16;

/// The id of all receipt requests. Only the responses of GMS count for it, because RSVP sees such a
/// request only if it is below GMS.
pub(super) const RECEIPT: ShortId = 0;

/// The number of unanswered ids up to which a free id is searched for: half of all ids.
const MAX_SKIPPED: usize = 1 << 15;

type SendIds = SmallVec<u64, 1>;

/// The responses that members owe.
#[derive(Debug, Default)]
pub(super) struct ExpectedResponses {
    last_id: ShortId,
    peers: VecMap<Uuid, Peer>,
    /// The admitted multicasts that may still be on their way to the sequencer, and so reach a
    /// joiner.
    in_transit: VecDeque<(SyncMulticast, ShortId)>,
}

#[derive(Debug, Default)]
struct Peer {
    /// Whether the member has ever sent an RSVP response.
    runs_rsvp: bool,
    /// Whether this layer has installed a view with the member.
    has_joined: bool,
    unanswered: BTreeMap<ShortId, Unanswered>,
}

#[derive(Debug, Default)]
struct Unanswered {
    sends: SendIds,
    /// The number of missing responses, including those to sends that have ended.
    count: u64,
}

impl ExpectedResponses {
    /// Returns the id for a new request. It avoids unanswered ids, so that a response that never
    /// comes does not hold up a later send.
    pub(super) fn next_id(&mut self) -> ShortId {
        let responders = self.peers.values().filter(|peer| peer.runs_rsvp);
        let unanswered: usize = responders.clone().map(|peer| peer.unanswered.len()).sum();
        loop {
            self.last_id = self.last_id.wrapping_add(1);
            let id = self.last_id;
            let is_free = responders.clone().all(|peer| !peer.unanswered.contains_key(&id));
            if id != RECEIPT && (is_free || unanswered > MAX_SKIPPED) {
                return id;
            }
        }
    }

    pub(super) fn runs_rsvp(&self, member: Uuid) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.runs_rsvp)
    }

    /// Records that `member` owes one more response with `id`. Returns the sends that wait for
    /// these responses, for the caller to update.
    pub(super) fn record_request(&mut self, member: Uuid, id: ShortId) -> &mut SendIds {
        let unanswered = self.peers.entry(member).or_default().unanswered.entry(id).or_default();
        unanswered.count += 1;
        &mut unanswered.sends
    }

    /// Records a response of `member`, and returns the sends that it acknowledges.
    pub(super) fn record_response(&mut self, member: Uuid, id: ShortId) -> Option<SendIds> {
        let peer = self.peers.get_mut(&member)?;
        peer.runs_rsvp = true;
        let unanswered = peer.unanswered.get_mut(&id)?;
        unanswered.count -= 1;
        if unanswered.count > 0 {
            return None;
        }
        Some(peer.unanswered.remove(&id)?.sends)
    }

    /// Records that flow control has admitted a multicast with `id`.
    pub(super) fn record_multicast(&mut self, send: SyncMulticast, id: ShortId, cx: &Cx<'_>) {
        while self.in_transit.front().is_some_and(|(oldest, _)| !oldest.is_queued(cx)) {
            self.in_transit.pop_front();
        }
        if send.is_queued(cx) {
            self.in_transit.push_back((send, id));
        }
    }

    /// Forgets the members that left, and expects joiners to answer the multicasts in transit.
    pub(super) fn install(&mut self, view: &ViewChange) {
        self.peers.retain(|member, _| view.contains(*member));
        for &member in view.members.iter() {
            let peer = self.peers.entry(member).or_default();
            if !peer.has_joined && !is_rgroups(member) {
                for (_, id) in &self.in_transit {
                    peer.unanswered
                        .entry(*id)
                        .or_insert(Unanswered { sends: SendIds::new(), count: 1 });
                }
            }
            peer.has_joined = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: Uuid = Uuid::new(1, 1);

    #[test]
    fn late_response_does_not_complete_a_later_request() {
        let mut expected = ExpectedResponses::default();
        expected.record_request(MEMBER, 1);
        expected.record_request(MEMBER, 1).push(2);
        assert_eq!(expected.record_response(MEMBER, 1), None);
        assert_eq!(expected.record_response(MEMBER, 1), Some([2].into()));
        assert_eq!(expected.record_response(MEMBER, 1), None);
    }

    #[test]
    fn unanswered_id_is_skipped() {
        let mut expected = ExpectedResponses::default();
        let lost = expected.next_id();
        expected.record_request(MEMBER, lost);
        for send in 0..70_000 {
            let id = expected.next_id();
            assert_ne!(id, RECEIPT);
            expected.record_request(MEMBER, id).push(send);
            assert_eq!(expected.record_response(MEMBER, id), Some([send].into()));
        }
    }
}
