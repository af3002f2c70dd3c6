//! The types with which openraft is instantiated.

use std::fmt;

use bytes::Bytes;
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

pub(crate) use super::entry::Entry;

/// Identifies a replica. It is random, and lives as long as the replica's log: a Raft node that lost
/// its log must never return under the same id.
pub(crate) type NodeId = u64;

/// An id that no replica has.
pub(crate) const NOBODY: NodeId = 0;

/// The description of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) zone: Option<String>,
    /// Whether it has a data directory.
    pub(crate) is_durable: bool,
}

/// An encoded [`Batch`](crate::state::Batch), which takes less memory than a decoded one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Payload(pub(crate) Bytes);

impl Payload {
    /// Has no batch, and asks every replica to hash its state as of this entry.
    pub(super) const HASH_REQUEST: Self = Self(Bytes::new());
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

openraft::declare_raft_types!(
    /// The response to an entry tells whether its batch was applied.
    pub(crate) Types: D = Payload, R = bool, Node = Node, Entry = Entry,
        AsyncRuntime = crate::runtime::Runtime
);

pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(super) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(super) type RaftSnapshot = alias::SnapshotOf<Types, crate::state::State>;
pub(super) type RaftMetrics = openraft::RaftMetrics<Types>;
pub(super) type Raft = openraft::Raft<Types, super::machine::Machine>;
