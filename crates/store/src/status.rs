//! The state of the store, as one member knows it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rgroups_wire::Uuid;
use serde::{Deserialize, Serialize};

/// The identity of a store, which is one unbroken history of the state. Founding, recovering and
/// restoring each create a new one. Ids are ordered by that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreId {
    /// The time of the creation, in microseconds since 1970.
    pub(crate) created: u64,
    pub(crate) nonce: u32,
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:08x}", self.created, self.nonce)
    }
}

/// The error of parsing a [`StoreId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a store id as `rgroups store status` prints it, such as 6640f1c2a9b3e-5f0c21d7")]
#[non_exhaustive]
pub struct ParseStoreIdError;

impl FromStr for StoreId {
    type Err = ParseStoreIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (created, nonce) = text.split_once('-').ok_or(ParseStoreIdError)?;
        let id = Self {
            created: u64::from_str_radix(created, 16).map_err(|_| ParseStoreIdError)?,
            nonce: u32::from_str_radix(nonce, 16).map_err(|_| ParseStoreIdError)?,
        };
        // This rejects an id whose end is cut off.
        if id.to_string().eq_ignore_ascii_case(text) { Ok(id) } else { Err(ParseStoreIdError) }
    }
}

/// One of several stores in a cluster, none of which has replaced the others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConflictingStore {
    /// Its identity.
    pub id: StoreId,
    /// The size of its most complete reachable copy in bytes, as the quota counts it. It is updated
    /// when it has changed by a tenth. `None` if no copy is reachable.
    pub bytes: Option<u64>,
    /// Whether a majority of its voters is reachable.
    pub has_majority: bool,
    /// Whether it was restored from a backup, and has stopped serving because it met the original.
    pub is_suspended: bool,
    /// The names of its reachable replicas, sorted.
    pub replicas: Vec<String>,
}

/// Whether a member can execute operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Availability {
    /// The member is looking for the leader, or the voters are electing one.
    #[default]
    Synchronizing,
    /// No store exists, and too few founders are present.
    Founding,
    /// The member reaches no majority of the voters, or they commit nothing.
    NoQuorum,
    /// Operations are executed, or wait for a failover that has just begun.
    Available,
    /// The member cannot choose among several stores, or its store is suspended.
    Conflict,
}

/// The part of a member in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// It is not a replica.
    #[default]
    Client,
    /// It is a replica, but not a voter.
    Standby,
    /// It is a voter.
    Voter,
    /// It is a replica whose storage has failed. It continues as a client. After a failed write, it
    /// also tries to reopen its data directory.
    Failed,
}

/// A voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Its latest known name.
    pub name: String,
    /// Its latest address, if that is known.
    pub member: Option<Uuid>,
    /// Its failure domain.
    pub zone: Option<String>,
    /// Whether it has a data directory.
    pub is_durable: bool,
    /// Whether this member currently hears from it, and its storage works.
    pub is_reachable: bool,
    /// Its machine, if that is known.
    pub host: Option<String>,
    /// Its sync time, if it has an open data directory and is not silent.
    pub sync_time: Option<Duration>,
    /// The number of committed entries that it lacks, if there is a leader.
    pub lag: Option<u64>,
}

/// The state of the store, as one member knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether operations are executed.
    pub availability: Availability,
    /// The store that this member uses.
    pub store: Option<StoreId>,
    /// The leader, if this member reaches one.
    pub leader: Option<Uuid>,
    /// The voters.
    pub voters: Vec<Voter>,
    /// The number of voters that the leader maintains. Before the founding, the number of founders
    /// that are needed, or 0 if no replica is present.
    pub target_voters: u32,
    /// Before the founding: the names of the founders that are present.
    pub founders: Vec<String>,
    /// The names of the reachable replicas whose storage has failed.
    pub failed_replicas: Vec<String>,
    /// The names of the failed replicas whose copies are damaged. They need empty data directories.
    pub corrupt_replicas: Vec<String>,
    /// The names of the replicas whose states differ, while no majority shows which one is damaged.
    pub disputed_replicas: Vec<String>,
    /// Without a quorum: the members that are silent, but still hold the lock of a shared directory.
    pub silent_holders: Vec<Uuid>,
    /// The part of this member.
    pub role: Role,
    /// The id of this member's latest session.
    pub session: Option<u64>,
    /// How often this member has moved to another store, which may lack acknowledged updates.
    pub state_losses: u64,
    /// Whether this member has found the store available and, if it was needed as a voter, has
    /// copied the state. Only a fault of its own storage makes it `false` again.
    pub is_settled: bool,
    /// The names of the reachable replicas whose disk has stalled.
    pub stalled_replicas: Vec<String>,
    /// Whether this member's own disk has stalled.
    pub is_storage_stalled: bool,
    /// The stores that are in conflict, ordered by id. Empty if there is no conflict.
    pub conflict: Vec<ConflictingStore>,
}

/// Gauges and counters of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metrics {
    /// The size of the store that counts against the quota, in bytes.
    pub bytes: u64,
    /// The quota, in bytes.
    pub quota: u64,
    /// The Raft term.
    pub term: u64,
    /// The index of the last entry of the leader's log.
    pub log_index: u64,
    /// The last log index at which this replica had the same state as a majority of the voters, or 0.
    pub verified_index: u64,
    /// The operations of this member that have no result yet.
    pub pending_requests: u64,
    /// The locks that this member holds.
    pub locks_held: u64,
    /// The locks that this member has lost before it released them.
    pub locks_lost: u64,
    /// The sync time of this member's disk, or zero without a data directory.
    pub sync_time: Duration,
}
