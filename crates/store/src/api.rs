//! The operations that an application submits to the store, and their results.

use std::time::Duration;

use bytes::Bytes;
use rgroups_wire::Uuid;
use serde::{Deserialize, Serialize};

use crate::state::Expiry;
use crate::{Object, ObjectKind, Page, PageRequest, Status, Transaction};

/// Maximum encoded size of one operation, including names, keys and values, in bytes.
pub const MAX_OPERATION_BYTES: usize = 1_000_000;

/// Maximum number of pending operations of a member, and of its held or awaited locks.
pub const MAX_REQUESTS: usize = 10_000;

/// Maximum number of holders listed in a [`LockStatus`].
pub(crate) const MAX_LISTED_HOLDERS: usize = 1_000;

/// The timeout of an operation that does not specify one. An [`Acquire`] that queues has none.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies one acquisition of a lock at this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hold(pub(crate) u64);

/// Identifies one [`Watch`] of this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WatchId(pub(crate) u64);

/// The namespace of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LockKind {
    /// A mutual exclusion lock.
    Lock,
    /// A semaphore.
    Semaphore,
    /// An election, whose holder is the leader.
    Election,
}

/// Identifies a lock, semaphore or election.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockName {
    /// The namespace.
    pub kind: LockKind,
    /// The name chosen by the application.
    pub name: String,
}

/// The value of a map entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The encoded value, which the store does not interpret.
    pub value: Bytes,
    /// The *revision* of the last write: a number that increases with every change of the store.
    pub version: u64,
    pub(crate) expiry: Option<Expiry>,
}

/// How long a written map entry exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// Until it is removed.
    #[default]
    Unlimited,
    /// For this time.
    Ttl(Duration),
    /// Until the writer's session ends.
    Session,
}

/// The condition of a map write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// No condition.
    Any,
    /// The key must be absent.
    Absent,
    /// The key must be present.
    Present,
    /// The entry must have this version.
    Version(u64),
    /// The entry must have this encoded value.
    Value(Bytes),
}

/// An action on a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CounterAction {
    /// Returns the value.
    Get,
    /// Sets the value.
    Set(i64),
    /// Adds to the value, wrapping at 64 bits, and returns the new value.
    AddAndGet(i64),
    /// Sets the value to `update` if it equals `expected`. Returns the previous value.
    CompareAndSwap {
        /// The value that the counter must have.
        expected: i64,
        /// The new value.
        update: i64,
    },
    /// Deletes the counter.
    Delete,
    /// Creates the counter unless it exists, even if an earlier store may have had it. Returns the
    /// value.
    Create,
}

/// An operation on a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapAction {
    /// Reads a key.
    Get(Bytes),
    /// Sets or removes a key if the condition holds.
    Write {
        /// The encoded key.
        key: Bytes,
        /// The condition.
        expected: Expected,
        /// The new value; `None` removes the entry.
        value: Option<Bytes>,
    },
    /// Sets several keys atomically.
    PutAll(Vec<(Bytes, Bytes)>),
    /// Removes the entries whose keys have this prefix.
    Clear(Bytes),
    /// Counts the entries whose keys have this prefix. Yields [`Outcome::Count`].
    Count(Bytes),
}

/// An operation that completes as soon as it is committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Execute {
    /// Yields [`Outcome::Counter`].
    Counter {
        /// The counter.
        name: String,
        /// The value of a counter that does not exist yet.
        initial: i64,
        /// The operation.
        action: CounterAction,
    },
    /// Yields [`Outcome::Map`].
    Map {
        /// The map.
        name: String,
        /// The operation.
        action: MapAction,
        /// The lifetime of the entries that it writes.
        lifetime: Lifetime,
        /// The fencing token of a grant that must still be held.
        fence: Option<u64>,
    },
    /// Yields [`Outcome::Lock`].
    LockStatus(LockName),
    /// Changes the number of voters that the leader maintains. Yields [`Outcome::Done`].
    SetVoters(u32),
    /// Yields [`Outcome::Committed`] or [`Outcome::ComparisonFailed`].
    Transaction(Transaction),
    /// Lists the entries of the map with this name. Yields [`Outcome::Entries`].
    ListEntries(String, PageRequest),
    /// Yields [`Outcome::Objects`].
    ListObjects(ObjectKind, PageRequest),
    /// Lets the counters that a restored or recovered store lacks start from their initial values.
    /// Yields [`Outcome::Done`].
    AllowNewCounters,
}

/// The result of an [`Execute`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The operation has no value.
    Done,
    /// The value that [`CounterAction`] describes.
    Counter(i64),
    /// The result of a [`MapAction`].
    Map {
        /// Whether the condition held.
        applied: bool,
        /// The entry before the operation.
        previous: Option<Record>,
    },
    /// A number of map entries.
    Count(u64),
    /// The state of a lock.
    Lock(LockStatus),
    /// The transaction was applied at this revision.
    Committed(u64),
    /// The transaction had no effect.
    ComparisonFailed {
        /// The position of the first comparison that did not hold.
        index: u32,
        /// The version of its entry; `None` if the key was absent.
        version: Option<u64>,
    },
    /// Map entries with their keys.
    Entries(Page<(Bytes, Record)>),
    /// Objects with their names.
    Objects(Page<(String, Object)>),
}

/// Acquires a lock or permit, and yields its fencing token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// The lock.
    pub name: LockName,
    /// The maximum number of holders.
    pub permits: u32,
    /// Whether to queue. Otherwise a held lock fails with [`Rejection::Held`].
    pub wait: bool,
}

/// The holders and waiters of a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockStatus {
    /// The holders, earliest grant first. At most 1,000 are listed.
    pub holders: Vec<LockHolder>,
    /// The total number of holders.
    pub held: u32,
    /// The number of queued requests.
    pub waiting: u32,
}

/// A holder of a lock or permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    /// The member.
    pub member: Uuid,
    /// The fencing token of the grant.
    pub token: u64,
    /// The time since the grant.
    pub held_for: Duration,
}

/// A subscription to changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Watch {
    /// Follows the entries of a map.
    Map {
        /// The map.
        name: String,
        /// The prefix of the keys.
        prefix: Bytes,
        /// The revision up to which the subscriber has all changes; `None` if it has nothing.
        after: Option<u64>,
        /// Whether unavailable changes are replaced by [`Update::Content`], or else by
        /// [`Update::Missed`].
        wants_content: bool,
    },
    /// Follows the leader of an election.
    Election(String),
}

/// The change of one map entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The revision of the operation that made it.
    pub revision: u64,
    /// The encoded key.
    pub key: Bytes,
    /// The previous value, if there was one.
    pub before: Option<Bytes>,
    /// The new value; `None` if the entry was removed.
    pub after: Option<Bytes>,
}

/// What a [`Watch`] delivers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Update {
    /// The entries, in key order, at this revision.
    Content(Vec<(Bytes, Record)>, u64),
    /// All further changes up to this revision.
    Changes(Vec<Change>, u64),
    /// The changes up to this revision are no longer available.
    Missed(u64),
    /// The leader of the election, and its term.
    Leader(Option<(Uuid, u64)>),
    /// Another store has replaced the one that the earlier updates came from.
    StateLost,
}

/// The reason why the voters did not execute an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The lock is held, and the request did not queue.
    Held,
    /// The semaphore is in use with this other number of permits.
    PermitMismatch(u32),
    /// Updates of the counter may have been lost.
    StateLost,
    /// The grant with this fencing token has ended.
    Fenced(u64),
    /// The store would exceed its quota of this many bytes.
    QuotaExceeded(u64),
}

/// The reason why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The store has stopped at this member. An operation in flight may have been applied.
    Closed,
    /// The voters rejected the operation. It had no effect.
    Rejected(Rejection),
    /// The timeout expired before the operation could be sent to a leader, or before a request for
    /// a lock was answered. It had no effect.
    Unavailable(Box<Status>),
    /// The timeout expired after the operation was sent. It may still be applied.
    TimedOut {
        /// The voter that it was sent to.
        leader: Uuid,
        /// The status at the timeout.
        status: Box<Status>,
    },
    /// The lock was not granted before the timeout.
    NotGranted,
    /// This member's session ended while the operation was in flight. It was applied once or not at
    /// all.
    Uncertain,
    /// The lock to release had been lost.
    NotHeld,
    /// This member has reached [`MAX_REQUESTS`]. The operation had no effect.
    TooMany,
    /// The operation has this size in bytes, which exceeds [`MAX_OPERATION_BYTES`].
    TooLarge(usize),
}

/// The reason why a lock was lost before it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockLoss {
    /// The lease was not renewed in time.
    Expired,
    /// The member's session has ended, or another store has replaced the one that made the grant.
    Revoked,
    /// The store has stopped at this member.
    Closed,
}
