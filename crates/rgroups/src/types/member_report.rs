//! A member's description of itself, which health checks, metrics and observers share.

use crate::{Address, ViewId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The state of one member at one moment. Counters are cumulative since the member started.
///
/// [`Monitor::report`](crate::Monitor::report) returns that of the local member, and
/// [`Observer::reports`](crate::Observer::reports) those of a whole cluster. Text in the report of
/// another member comes from the network, so escape it before displaying it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MemberReport {
    /// The version of rgroups, such as `0.1.0`.
    pub version: String,
    /// The time since the member started.
    pub uptime: Duration,
    /// The protocol names, from the bottom of the stack to the top.
    pub protocols: Vec<String>,
    /// The reasons why the member is not ready; empty if it is.
    pub not_ready: Vec<NotReady>,
    /// The state of the store; `None` if the member does not use it.
    pub store: Option<StoreReport>,
    /// The names of the store's voters that this member does not hear from, or whose storage does not
    /// work.
    #[serde(skip_serializing_if = "is_default")]
    pub missing_voters: Vec<String>,
    /// Reliable multicasts, including those of the protocols. A fragment counts as a message.
    pub multicasts: Directions,
    /// Reliable unicasts, counted like `multicasts`.
    pub unicasts: Directions,
    /// Bytes written to and read from sockets.
    pub bytes: Directions,
    /// Retransmission requests.
    pub retransmit_requests: Directions,
    /// The number of messages that this member has retransmitted.
    pub retransmissions: u64,
    /// The number of suspicions that failure detection has passed to this member.
    pub suspicions: u64,
    /// The total time during which at least one send was waiting.
    pub blocked: Duration,
    /// Payload bytes that were delivered and that the application has not consumed.
    pub unread_bytes: u64,
    /// Up to 32 topics to which this member subscribes: those with the highest
    /// [severity](TopicReport::severity).
    #[serde(skip_serializing_if = "is_default")]
    pub topics: BTreeMap<String, TopicReport>,
    /// The number of topics to which this member subscribes.
    #[serde(skip_serializing_if = "is_default")]
    pub topic_count: u64,
    /// The number of those topics that have unconsumed messages.
    #[serde(skip_serializing_if = "is_default")]
    pub backlogged_topics: u64,
    /// The 32-bit FNV-1a hashes of up to 2,048 names of those topics, if `topics` lacks some and the
    /// report is for an observer. See [`MemberReport::subscribes_to`].
    #[serde(skip_serializing_if = "is_default")]
    pub topic_hashes: Vec<u32>,
    /// The application's [annotations](crate::Channel::annotate).
    #[serde(skip_serializing_if = "is_default")]
    pub annotations: BTreeMap<String, String>,
    /// The multicast credit that each member grants at most, in bytes; `None` without MFC.
    pub max_credit: Option<u64>,
    /// This member's relation to each member of its view, including itself. At most 256 are listed,
    /// starting with those that block it.
    pub peers: Vec<PeerReport>,
    /// Recent views, oldest first.
    pub history: Vec<ViewChange>,
    /// The known names of the members in `history`.
    pub names: BTreeMap<Address, String>,
}

/// The backlog of a topic at one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TopicReport {
    /// The bytes that the slowest subscription has not consumed.
    #[serde(skip_serializing_if = "is_default")]
    pub unread_bytes: u64,
    /// The time since the arrival of the oldest message that a subscription is handling or has not
    /// read; zero if there is none.
    #[serde(skip_serializing_if = "is_default")]
    pub oldest_unread: Duration,
}

impl TopicReport {
    /// Returns a key that orders backlogs by their age in whole seconds, and then by their size.
    pub fn severity(&self) -> (u64, u64) {
        (self.oldest_unread.as_secs(), self.unread_bytes)
    }
}

/// Returns the 32-bit FNV-1a hash of a topic's name.
pub(crate) fn topic_hash(name: &str) -> u32 {
    name.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// A pair of counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directions {
    /// Sent by this member.
    pub sent: u64,
    /// Received by this member.
    pub received: u64,
}

/// Whether a member can use the store behind locks, elections, counters and maps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Availability {
    /// The member is looking for the leader, or the voters are electing one.
    #[default]
    Synchronizing,
    /// No store exists yet, and too few founders are present.
    Founding,
    /// The member reaches no majority of voters that can sync, or the leader has been unable to commit
    /// for ten election timeouts.
    NoQuorum,
    /// Operations are executed, or wait for a failover that began less than six election timeouts ago.
    Available,
    /// The member has found several stores and does not guess which is right, or its store was
    /// restored from a backup and is suspended because it has met the original.
    Conflict,
}

/// The state of the store, as one member knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoreReport {
    /// Whether operations are executed.
    pub availability: Availability,
    /// The number of voters.
    pub voters: u32,
    /// The number of voters that this member hears from, and whose storage works.
    pub reachable_voters: u32,
    /// The number of voters that the store keeps.
    pub target_voters: u32,
    /// Whether the store has lacked voters for at least 15 s, and this member has warned of that as its
    /// leader.
    #[serde(default)]
    pub has_lasting_shortage: bool,
    /// Whether this member is a voter.
    pub is_voter: bool,
    /// Whether this member is a replica without a data directory.
    #[serde(default)]
    pub is_in_memory: bool,
    /// Whether this member is the store's leader.
    pub is_leader: bool,
    /// How often this member has moved to another store, which may lack acknowledged updates.
    pub state_losses: u64,
    /// Whether this member knows of several stores, none of which has replaced the others.
    #[serde(default)]
    pub has_conflict: bool,
    /// The size that counts against the quota, in bytes.
    pub bytes: u64,
    /// The quota, in bytes.
    pub quota: u64,
    /// The Raft term, which increases with every election.
    pub term: u64,
    /// The index of the last entry of the leader's log.
    pub log_index: u64,
    /// The last log index at which this replica had the same state as a majority of the voters, or 0.
    #[serde(default)]
    pub verified_index: u64,
    /// The number of reachable replicas that have failed because their copies are damaged.
    #[serde(default)]
    pub corrupt_replicas: u32,
    /// The number of replicas whose states differ, while no majority shows which one is damaged.
    #[serde(default)]
    pub disputed_replicas: u32,
    /// The operations of this member that have no result yet.
    pub pending_requests: u64,
    /// The locks that this member holds.
    pub locks_held: u64,
    /// The locks that this member has lost before it released them.
    pub locks_lost: u64,
}

/// A member's relation to one member of its view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerReport {
    /// The peer.
    pub peer: Address,
    /// The unused multicast credit that the peer has granted, in bytes; `None` without MFC.
    #[serde(default, skip_serializing_if = "is_default")]
    pub credit: Option<u64>,
    /// Whether the peer exerts backpressure: a send waits for it, or less than a sixteenth of its
    /// multicast credit is left.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_blocking: bool,
    /// The number of the peer's messages that are missing or wait behind a missing one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub undelivered: u64,
    /// Whether failure detection suspects the peer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_suspected: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The installation of one view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ViewChange {
    /// The view.
    pub view: ViewId,
    /// The time of the installation by the member's wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The number of members.
    pub size: u32,
    /// The number of groups that the view merges; 0 if it is not a merge view.
    pub merged_groups: u32,
    /// Up to 64 members that were not in the previous view. In a member's first view, that member.
    pub joined: Vec<Address>,
    /// Up to 64 members of the previous view that are not in this one.
    pub removed: Vec<(Address, Removal)>,
}

/// The reason why a member was removed from the view. The variants are ordered from the least to the
/// most conclusive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "cause")]
#[non_exhaustive]
pub enum Removal {
    /// The reporting member does not know. Only the member that created the view knows every reason.
    Unknown,
    /// Failure detection suspected the member.
    Suspected {
        /// The evidence, such as "no heartbeat for 8.1 s"; `None` if only the member `by` knows it.
        evidence: Option<String>,
        /// The member that first raised the suspicion.
        by: Address,
    },
    /// Another member requested the removal, because it got no credit (`slow_member="exclude"`) or
    /// because a link failed.
    Excluded {
        /// The member that requested the removal.
        by: Address,
    },
    /// The member left voluntarily.
    Left,
    /// The member left voluntarily, but gave up on [accepted messages](crate::CloseError::Undelivered).
    LeftIncomplete,
    /// The member was [evicted](crate::Channel::evict).
    Evicted {
        /// The member that requested the eviction.
        by: Address,
        /// The reason that was given.
        reason: String,
    },
}

impl Removal {
    /// Returns the other member that caused the removal, if any.
    pub fn by(&self) -> Option<Address> {
        match self {
            Self::Unknown | Self::Left | Self::LeftIncomplete => None,
            Self::Suspected { by, .. } | Self::Excluded { by } | Self::Evicted { by, .. } => {
                Some(*by)
            }
        }
    }
}

/// A reason why a member should not be given work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NotReady {
    /// The member has left, was evicted or has failed. It is not live.
    Stopped,
    /// The member's event loop did not respond within 2 s. It is not live.
    Unresponsive,
    /// The member is shutting down.
    ShuttingDown,
    /// The group has excluded the member, which waits for a merge. A member that has stayed out waits
    /// for at most 60 s, in case the group no longer exists.
    Rejoining,
    /// A state transfer is in progress, or the member is connecting to the store or copying it.
    AwaitingState,
    /// The store is not founded, or the member reaches no majority of its voters that can commit.
    NoQuorum,
    /// The tokio runtime of the member's RPC handlers has shut down. This is permanent.
    RuntimeShutDown,
    /// The member is a replica of the store, and its storage has failed.
    StorageFailed,
    /// The member is a replica of the store, and a sync takes more than ten election timeouts.
    StorageStalled,
    /// A reader has made no progress for
    /// [`stuck_reader_timeout`](crate::ChannelBuilder::stuck_reader_timeout), and a sender waits for
    /// its credit or has had the member excluded. The member is not live, unless it is a voter without
    /// a data directory: restarting all of those would erase the store.
    ///
    /// A reader is exempt while its task waits in an operation of the channel, and if its
    /// [`Overflow`](crate::topic::Overflow) policy drops messages.
    ReaderStuck,
    /// The group has excluded the member because it cannot reach another one. It stays out until that
    /// link works, or the other member leaves.
    LinkFailed,
    /// The host has lost the member's bind address, or the member is alone and discovery shows that
    /// another address of the host is the right one. The member is not live: a restart chooses again.
    AddressUnusable,
    /// A reason that a later version has reported.
    #[serde(other)]
    Other,
}

impl std::error::Error for NotReady {}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => "stopped",
            Self::Unresponsive => "unresponsive",
            Self::ShuttingDown => "shutting down",
            Self::Rejoining => "rejoining",
            Self::AwaitingState => "waiting for state",
            Self::NoQuorum => "no quorum",
            Self::RuntimeShutDown => "handler runtime shut down",
            Self::StorageFailed => "storage failed",
            Self::StorageStalled => "storage stalled",
            Self::ReaderStuck => "reader stuck",
            Self::LinkFailed => "link to a member failed",
            Self::AddressUnusable => "bind address unusable",
            Self::Other => "not ready",
        })
    }
}

impl MemberReport {
    /// Returns whether the member subscribes to the topic `name`, or `None` if it has too many topics
    /// to tell. A collision of hashes causes a false `true` for less than one name in a million.
    #[cfg(feature = "unstable")]
    pub fn subscribes_to(&self, name: &str) -> Option<bool> {
        if self.topics.contains_key(name) || self.topic_hashes.contains(&topic_hash(name)) {
            return Some(true);
        }
        let known = self.topics.len().max(self.topic_hashes.len()) as u64;
        (known >= self.topic_count).then_some(false)
    }

    /// Returns false if a restart is the likely remedy for the member's state.
    pub(crate) fn is_live(&self) -> bool {
        let is_volatile_voter =
            self.store.is_some_and(|store| store.is_voter && store.is_in_memory);
        let needs_restart = |why: &NotReady| match why {
            NotReady::ReaderStuck => !is_volatile_voter,
            NotReady::AddressUnusable => true,
            _ => false,
        };
        !self.not_ready.iter().any(needs_restart)
    }

    /// Encodes the report as CBOR. Drops the oldest history until it has at most `limit` bytes.
    pub(crate) fn encode(mut self, limit: usize) -> Option<Vec<u8>> {
        loop {
            let bytes = cbor2::to_vec(&self).ok()?;
            if bytes.len() <= limit {
                return Some(bytes);
            }
            if self.history.is_empty() && std::mem::take(&mut self.names).is_empty() {
                return None;
            }
            self.history.drain(..self.history.len().div_ceil(2));
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        const MAX_DEPTH: usize = 16;
        let mut deserializer =
            cbor2::de::Deserializer::from_slice_with_recursion_limit(bytes, MAX_DEPTH);
        Self::deserialize(&mut deserializer).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(changes: u64) -> MemberReport {
        let member = Address::from_bits(7);
        let change = |id| ViewChange {
            view: ViewId { creator: member, id },
            unix_ms: id,
            size: 1,
            merged_groups: 0,
            joined: vec![member],
            removed: vec![(member, Removal::Evicted { by: member, reason: "slow".into() })],
        };
        MemberReport { history: (0..changes).map(change).collect(), ..MemberReport::default() }
    }

    /// The fields of version 0.1. CBOR identifies them by the same names. `M` is an address.
    const VECTOR: &str = r#"{
        "version": "0.1.0", "uptime": {"secs": 1, "nanos": 2}, "protocols": ["UDP"],
        "not_ready": ["stopped", "unresponsive", "shutting_down", "rejoining", "awaiting_state",
            "no_quorum", "runtime_shut_down", "storage_failed", "storage_stalled", "reader_stuck",
            "link_failed", "address_unusable"],
        "store": {"availability": "no_quorum", "voters": 3, "reachable_voters": 1,
            "verified_index": 3, "corrupt_replicas": 1, "disputed_replicas": 2,
            "has_conflict": true, "is_in_memory": true, "has_lasting_shortage": true,
            "target_voters": 5, "is_voter": true, "is_leader": false, "state_losses": 2, "bytes": 4,
            "quota": 6, "term": 7, "log_index": 8, "pending_requests": 9, "locks_held": 10,
            "locks_lost": 11},
        "missing_voters": ["b"],
        "multicasts": {"sent": 1, "received": 2}, "unicasts": {"sent": 3, "received": 4},
        "bytes": {"sent": 5, "received": 6}, "retransmit_requests": {"sent": 7, "received": 8},
        "retransmissions": 9, "suspicions": 10, "blocked": {"secs": 3, "nanos": 4},
        "topics": {"t": {"unread_bytes": 1, "oldest_unread": {"secs": 2, "nanos": 3}}},
        "topic_count": 40, "backlogged_topics": 1, "topic_hashes": [4], "annotations": {"k": "v"},
        "unread_bytes": 11, "max_credit": 12, "names": {M: "A"},
        "peers": [{"peer": M, "credit": 1, "is_blocking": true, "undelivered": 2,
            "is_suspected": true}],
        "history": [{"view": {"creator": M, "id": 1}, "unix_ms": 2, "size": 3, "merged_groups": 4,
            "joined": [M], "removed": [[M, {"cause": "unknown"}], [M, {"cause": "left"}],
                [M, {"cause": "left_incomplete"}],
                [M, {"cause": "suspected", "evidence": "e", "by": M}],
                [M, {"cause": "excluded", "by": M}],
                [M, {"cause": "evicted", "by": M, "reason": "r"}]]}]
    }"#;

    #[test]
    fn every_field_of_the_vector_is_preserved() {
        let json = VECTOR.replace('M', "\"00000000-0000-0000-0000-000000000007\"");
        let report: MemberReport = serde_json::from_str(&json).unwrap();
        let decoded = MemberReport::decode(&report.encode(10_000).unwrap()).unwrap();
        let actual = serde_json::to_value(decoded).unwrap();
        let expected: serde_json::Map<_, _> = serde_json::from_str(&json).unwrap();
        for (field, value) in expected {
            assert_eq!(actual[&field], value, "{field}");
        }
    }

    #[test]
    fn topic_hash_is_fnv_1a() {
        assert_eq!(["", "a", "foobar"].map(topic_hash), [0x811c_9dc5, 0xe40c_292c, 0xbf9c_f968]);
    }

    #[test]
    fn unknown_fields_and_reasons_are_tolerated() {
        let decoded = MemberReport::decode(b"\xa3\x67version\x619\x61x\x01\x69not_ready\x81\x61y");
        let (version, not_ready) = ("9".to_owned(), vec![NotReady::Other]);
        assert_eq!(decoded, Some(MemberReport { version, not_ready, ..MemberReport::default() }));
    }

    #[test]
    fn oversized_report_keeps_the_newest_history() {
        let bytes = report(64).encode(3_000).unwrap();
        assert!(bytes.len() <= 3_000);
        assert_eq!(MemberReport::decode(&bytes).unwrap().history.last(), report(64).history.last());
    }

    #[test]
    fn corrupted_reports_do_not_panic() {
        let valid = report(1).encode(usize::MAX).unwrap();
        assert_eq!(MemberReport::decode(&valid), Some(report(1)));
        for at in 0..valid.len() {
            assert_eq!(MemberReport::decode(&valid[..at]), None);
            // The initial bytes of huge and of indefinite-length integers, strings, arrays and maps.
            for byte in [0x1b, 0x5b, 0x7b, 0x7f, 0x9b, 0x9f, 0xbb, 0xbf, 0xc2, 0xff] {
                MemberReport::decode(&[&valid[..at], &[byte], &valid[at + 1..]].concat());
            }
        }
    }
}
