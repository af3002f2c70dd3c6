//! What members send to each other. The order of variants and fields is the wire format.
//!
//! A datagram is [`VERSION`] followed by a [`Frame`] in postcard encoding.

use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use rgroups_wire::Uuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::api::{Outcome, Record, Rejection, Update, Watch, WatchId};
use crate::health::DiskInfo;
use crate::host::Priority;
use crate::replica::types::{LogId, Node, NodeId, SnapshotMeta, Types, Vote};
use crate::state::{Decoder, Operation, RequestId, SessionId, StateHash};
use crate::status::StoreId;

const VERSION: u8 = 3;

/// The number of predecessors that an identity lists.
const MAX_PREDECESSORS: usize = 32;

pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    postcard::to_vec(value).expect("all sequences have a known length").into()
}

pub(crate) fn encoded_len<T: Serialize>(value: &T) -> usize {
    postcard::serialized_size(value).expect("all sequences have a known length")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes_exact(bytes).ok()
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// Asks for a `Pong` on the same route.
    Ping(Presence, Timing),
    /// Has the time at which the ping was sent.
    Pong(Presence, Duration),
    /// Announces a change.
    Presence(Presence),
    /// A message that is not retransmitted.
    Message(Message),
    Chunk(Lane, Chunk),
    Ack(Lane, Ack),
    /// Asks the receiver to pass a datagram to this member.
    Relay(Uuid, Bytes),
    /// A datagram of this member.
    Relayed(Uuid, Bytes),
}

impl Frame {
    /// Returns the frame's priority. All chunks of a stream have the same one, because a chunk that
    /// is overtaken counts as lost.
    pub(crate) fn priority(&self) -> Priority {
        match self {
            Self::Chunk(Lane::Data, _) => Priority::Interactive,
            Self::Chunk(Lane::Bulk, _) => Priority::Bulk,
            _ => Priority::Urgent,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        encode(&(VERSION, self))
    }

    pub(crate) fn decode(datagram: &[u8]) -> Option<Self> {
        decode(datagram.strip_prefix(&[VERSION])?)
    }
}

/// What a ping carries to measure the round trip.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Timing {
    /// A time on the sender's clock.
    pub(crate) sent: Duration,
    /// The sender's estimate, for a recipient that does not ping it.
    pub(crate) round_trip: Duration,
}

/// One of the reliable streams to a peer. They do not block each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Lane {
    /// Elections.
    Control,
    /// Operations and log entries.
    Data,
    /// Snapshots and watches.
    Bulk,
}

/// A piece of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chunk {
    /// Increases whenever the sender starts a stream.
    pub(crate) stream: u64,
    pub(crate) seq: u64,
    /// Increases with every transmission, like a packet number of QUIC.
    pub(crate) transmission: u64,
    pub(crate) bytes: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ack {
    pub(crate) stream: u64,
    /// The first missing chunk.
    pub(crate) next: u64,
    /// A bitmap of the chunks from `next` on that have arrived, lowest bit first.
    pub(crate) received: Vec<u8>,
    /// The latest transmission that has arrived.
    pub(crate) transmission: u64,
}

/// What a member tells its peers about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Presence {
    /// Increases with every change.
    pub(crate) version: u64,
    pub(crate) life: Life,
    pub(crate) replica: Option<ReplicaInfo>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Life {
    #[default]
    Running,
    Leaving,
    Stopped,
    /// It is leaving, and should not wait any longer for a standby to copy the store.
    Overdue,
    /// It is only a client, because another member holds the lock of their shared data directory.
    AwaitingDirectory {
        /// That member, if the lock file names it.
        holder: Option<Uuid>,
    },
}

impl Life {
    pub(crate) fn awaits_directory(self) -> bool {
        matches!(self, Self::AwaitingDirectory { .. })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaInfo {
    pub(crate) id: NodeId,
    pub(crate) node: Node,
    pub(crate) holding: Holding,
    /// Unless it holds a copy: the voters that it last knew of.
    pub(crate) last_voters: Vec<Seat>,
    /// Whether it has failed because its copy is damaged.
    pub(crate) is_corrupt: bool,
    pub(crate) host: Option<String>,
    pub(crate) disk: DiskInfo,
}

/// What a replica holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Holding {
    /// Nothing, and it knows of no store.
    Nothing {
        /// The number of founders that it expects.
        expected: u32,
        /// Whether its settings let it be a founder.
        is_founder: bool,
        /// Whether it hears all replicas of its view, and none knows of a store.
        sees_no_store: bool,
    },
    /// Nothing, but it knows that this store exists.
    Standby(Identity),
    Copy(CopyInfo),
    /// Its storage has failed. Has the store that it knew.
    Failed(Option<Identity>),
}

/// A store, and the stores that it has replaced. These can grow, and members learn of that at
/// different times, so only `id` tells whether two identities belong to the same store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) id: StoreId,
    predecessors: Vec<StoreId>,
}

impl Identity {
    /// Creates the identity of a store that replaces `earlier`.
    pub(crate) fn new(id: StoreId, earlier: &[Self]) -> Self {
        let mut predecessors = Vec::new();
        for identity in earlier {
            predecessors.push(identity.id);
            predecessors.extend(&identity.predecessors);
        }
        predecessors.retain(|predecessor| *predecessor != id);
        predecessors.sort_unstable_by(|a, b| b.cmp(a));
        predecessors.dedup();
        if predecessors.len() > MAX_PREDECESSORS {
            // The oldest one is the most likely to be pinned.
            predecessors.drain(MAX_PREDECESSORS - 1..predecessors.len() - 1);
        }
        Self { id, predecessors }
    }

    /// Returns this identity, with `other` and its predecessors as further predecessors.
    pub(crate) fn including(&self, other: &Self) -> Self {
        Self::new(self.id, &[self.clone(), other.clone()])
    }

    /// Returns whether this is the store `id`, or has replaced it.
    pub(crate) fn continues(&self, id: StoreId) -> bool {
        self.id == id || self.predecessors.contains(&id)
    }

    /// Returns whether `other` must retire in favour of this store. After contradictory commands
    /// each lists the other, and the earlier one remains.
    pub(crate) fn succeeds(&self, other: &Self) -> bool {
        self.continues(other.id) && (!other.continues(self.id) || self.id < other.id)
    }
}

/// A replica's copy of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyInfo {
    pub(crate) identity: Identity,
    /// `false` while the founding may still fail.
    pub(crate) is_established: bool,
    pub(crate) term: u64,
    pub(crate) last_log: Option<LogId>,
    /// The entry of the membership that `voters` comes from.
    pub(crate) membership: Option<LogId>,
    /// During a change, the old and the new voters.
    pub(crate) voters: Vec<Seat>,
    /// The number of voters to maintain. Until the store is established, the number of founders that
    /// another founding needs.
    pub(crate) target_voters: u32,
    pub(crate) bytes: u64,
    pub(crate) quota: u64,
    /// Present while it is a leader that reaches a majority.
    pub(crate) leading: Option<Leading>,
    pub(crate) audit: AuditInfo,
    /// Whether this copy has a write. If not, the store may still have one.
    pub(crate) is_written: bool,
    /// See [`Lineage::suspended_by`](crate::state::Lineage::suspended_by).
    pub(crate) suspended_by: Option<StoreId>,
}

/// How the state of a replica compares with those of the voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AuditInfo {
    /// Its latest hashes, newest first.
    pub(crate) hashes: Vec<StateHash>,
    /// The last log index at which a majority had the same hash, or 0.
    pub(crate) confirmed: u64,
    /// Whether a voter has another hash, and no majority has decided between them.
    pub(crate) is_disputed: bool,
}

/// A voter, and the latest address that it is known to have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seat {
    pub(crate) id: NodeId,
    pub(crate) node: Node,
    pub(crate) member: Option<Uuid>,
    /// Whether it votes before and after the change of the membership that is in progress, if any.
    pub(crate) is_old: bool,
    pub(crate) is_new: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leading {
    /// Increases whenever this replica starts to lead.
    pub(crate) epoch: u64,
    /// Whether a voter is missing or about to change.
    pub(crate) has_vacancy: bool,
    /// The leaving replicas that may stop.
    pub(crate) released: Vec<NodeId>,
    /// Whether entries have waited for the stall timeout, and none was committed.
    pub(crate) has_stalled: bool,
    /// The voters that lack committed entries, and the number of those.
    pub(crate) lags: Vec<(NodeId, u64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Has the number of the client's connection.
    ToLeader(u64, ToLeader),
    ToClient(u64, ToClient),
    /// Has the number of the call, and the lane for the response, which is not retransmitted
    /// without one.
    Request(u64, Option<Lane>, Request),
    Response(u64, Response),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ToLeader {
    /// Opens the connection.
    Hello {
        store: StoreId,
        lease: Duration,
    },
    /// The client has the results of all requests below `floor`.
    Request {
        id: RequestId,
        floor: RequestId,
        op: Operation,
    },
    /// Keeps the session alive. `sent` is a time on the client's clock.
    Renew {
        sent: Duration,
        needs_lease: bool,
    },
    Watch(WatchId, Watch),
    Unwatch(WatchId),
    /// Ends the session.
    Goodbye,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ToClient {
    /// Has the session's lease and lock requests, with the tokens of those that are granted.
    Welcome {
        session: SessionId,
        lease: Duration,
        locks: Vec<(RequestId, Option<u64>)>,
    },
    Response(RequestId, Result<Outcome, Rejection>),
    Grant(RequestId, Option<u64>),
    /// The session's locks are valid for one lease from this time.
    Renewed(Duration),
    /// Entries that belong to the next [`Update::Content`].
    Page(WatchId, Vec<(Bytes, Record)>),
    Update(WatchId, Update),
    /// The session has ended.
    Farewell,
    /// The connection does not exist.
    Disconnected,
    /// The watches that have had an update on this connection have all changes up to this revision.
    Progress(u64),
}

/// A call to a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Raft(StoreId, NodeId, RaftRequest),
    /// Has the chunk with this index of a backup, or of the leader's snapshot.
    Upload {
        index: u64,
        chunk: Bytes,
        is_backup: bool,
    },
    /// Asks for the chunk of a backup with this index.
    Download {
        index: u64,
        is_retired: bool,
    },
    /// Continues this store alone, under a new identity.
    Recover(StoreId),
    /// Replaces `store` by the uploaded snapshot. A store that has been written needs `replace`.
    Restore {
        store: Option<StoreId>,
        replace: bool,
    },
    /// Makes the store `keep` the successor of `retire`.
    Resolve {
        keep: StoreId,
        retire: Identity,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RaftRequest {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Transfer(TransferLeaderRequest<Types>),
    /// Installs the uploaded snapshot.
    Install(Vote, SnapshotMeta),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Refused(String),
    Appended(StreamAppendResult<Types>),
    Voted(VoteResponse<Types>),
    Transferred(TransferLeaderResponse<Types>),
    Installed(SnapshotResponse<Types>),
    Uploaded,
    Chunk(Bytes),
    /// Ends a download, a recovery or a restore: the store, and its size in bytes.
    Done(StoreId, u64),
}

/// Passes `bytes` to the decoders of peer input and of backups.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    if let Some(frame) = Frame::decode(bytes) {
        assert!(Frame::decode(&frame.encode()).is_some());
    }
    let _ = decode::<Message>(bytes);
    let _ = decode::<crate::state::Batch>(bytes);
    let mut decoder = Decoder::default();
    if decoder.push(bytes).is_ok() {
        let _ = decoder.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has an encoding in hexadecimal, and its value in JSON. Together they cover every
    /// variant and field, including those of openraft, whose upgrade could change the format.
    fn check_vectors<T: Serialize + DeserializeOwned>(vectors: &str) {
        assert!(!vectors.is_empty());
        for line in vectors.lines() {
            let (hex, json) = line.split_once(' ').expect("two columns");
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
            let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
            let value: T = decode(&bytes).unwrap_or_else(|| panic!("cannot decode {line}"));
            assert_eq!(serde_json::to_string(&value).expect("valid JSON"), json);
            assert_eq!(encode(&value), bytes, "{json}");
        }
    }

    fn identity(created: u64, earlier: &[Identity]) -> Identity {
        Identity::new(StoreId { created, nonce: 0 }, earlier)
    }

    #[test]
    fn two_stores_never_succeed_each_other() {
        let (earlier, later) = (identity(1, &[]), identity(2, &[]));
        assert!(!earlier.succeeds(&earlier) && later.including(&earlier).succeeds(&earlier));
        let (earlier, later) = (earlier.including(&later), later.including(&earlier));
        assert!(earlier.succeeds(&later) && !later.succeeds(&earlier));
    }

    #[test]
    fn identity_keeps_its_first_and_its_latest_predecessors() {
        let last = (1..=40).fold(identity(0, &[]), |earlier, n| identity(n, &[earlier]));
        let listed = (0..40).filter(|n| last.succeeds(&identity(*n, &[])));
        assert!(listed.eq([0].into_iter().chain(9..40)));
    }

    #[test]
    fn frames_and_log_entries_match_their_vectors() {
        check_vectors::<Frame>(include_str!("../testdata/frames.txt"));
        check_vectors::<crate::state::Batch>(include_str!("../testdata/log-entries.txt"));
    }
}
