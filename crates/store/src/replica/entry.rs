//! An entry of the Raft log, with an end-to-end checksum.

use std::fmt;

use openraft::entry::{RaftEntry, RaftPayload};
use openraft::vote::leader_id_adv::CommittedLeaderId;
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Serialize};

use super::types::{Node, NodeId, Payload};
use crate::checksum::checksum;

type LeaderId = CommittedLeaderId<u64, NodeId>;
type Content = EntryPayload<Payload, Membership<NodeId, Node>>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) log_id: openraft::LogId<LeaderId>,
    pub(crate) payload: Content,
    /// Covers the other fields. Only the leader that proposes the entry sets it, so it reveals damage
    /// in any memory, network or disk through which the entry has passed.
    checksum: u32,
}

impl Entry {
    pub(crate) fn is_intact(&self) -> bool {
        self.checksum == checksum(&(&self.log_id, &self.payload))
    }

    /// Returns whether the entry has [`Payload::HASH_REQUEST`].
    pub(super) fn is_hash_request(&self) -> bool {
        matches!(&self.payload, EntryPayload::Normal(payload) if payload.0.is_empty())
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log entry {}", self.log_id.index)
    }
}

impl RaftEntry for Entry {
    type CommittedLeaderId = LeaderId;
    type Payload = Content;

    fn new(log_id: openraft::LogId<LeaderId>, payload: Content) -> Self {
        Self { checksum: checksum(&(&log_id, &payload)), log_id, payload }
    }

    fn log_id_parts(&self) -> (&LeaderId, u64) {
        (&self.log_id.leader_id, self.log_id.index)
    }

    fn get_membership(&self) -> Option<Membership<NodeId, Node>> {
        self.payload.get_membership()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::message::{decode, encode};
    use crate::replica::types::{LogId, Vote};

    #[test]
    fn checksum_covers_every_bit() {
        let membership = Membership::new(vec![[7].into()], BTreeMap::from([(7, Node::default())]));
        let normal = Content::Normal(Payload("batch".into()));
        for content in [Content::Blank, normal, Content::Membership(membership.unwrap())] {
            let bytes = encode(&Entry::new(LogId::new(Vote::new(3, 7).leader_id, 9), content));
            assert!(decode::<Entry>(&bytes).unwrap().is_intact());
            for bit in 0..8 * bytes.len() {
                let mut damaged = bytes.to_vec();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(decode::<Entry>(&damaged).is_none_or(|entry| !entry.is_intact()), "{bit}");
            }
        }
    }
}
