//! The requests that an application submits to STORE, and their results and notices.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Duration, OpId, SendRefusal, ServiceId, ServiceRequest, Time, Uuid};

/// The id of the service.
pub const SERVICE: ServiceId = ServiceId("STORE");

/// Maximum encoded size of one operation, including names, keys and values, in bytes.
pub const MAX_OPERATION_BYTES: usize = 1_000_000;

/// Maximum number of holders listed in a [`LockStatus`].
pub const MAX_LISTED_HOLDERS: usize = 1_000;

/// The timeout of an operation that does not specify one. An [`Acquire`] that queues has none.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// A number that increases with every write and is never reused.
    pub version: u64,
    /// The log time at which the entry expires, in microseconds.
    pub expires: Option<u64>,
}

/// The condition of a map write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// No condition.
    Any,
    /// The key must be absent.
    Absent,
    /// The key must be present.
    Present,
    /// The entry must have this version.
    Version(u64),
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
    /// Removes all entries.
    Clear,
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
        /// The lifetime of the entries that it writes; `None` is unlimited.
        ttl: Option<Duration>,
    },
    /// Yields [`Outcome::Lock`].
    LockStatus(LockName),
    /// Changes the quorum. Yields [`Outcome::Done`].
    SetQuorum(u32),
}

impl ServiceRequest for Execute {
    const SERVICE: ServiceId = SERVICE;
    type Output = Result<Outcome, Failure>;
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
    /// The state of a lock.
    Lock(LockStatus),
}

/// Acquires a lock or permit, and yields its fencing token. The operation's id identifies the grant
/// from then on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// The lock.
    pub name: LockName,
    /// The maximum number of holders.
    pub permits: u32,
    /// Whether to queue. Otherwise a held lock fails with [`Rejection::Held`].
    pub wait: bool,
}

impl ServiceRequest for Acquire {
    const SERVICE: ServiceId = SERVICE;
    type Output = Result<u64, Failure>;
}

/// Releases a grant. Completes when the release is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The operation that acquired it.
    pub hold: OpId,
}

impl ServiceRequest for Release {
    const SERVICE: ServiceId = SERVICE;
    type Output = Result<(), Failure>;
}

/// Prevents the release of this member's locks when it leaves, because code that relies on them may
/// still be running. They expire after a lease instead. It has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Abandon;

impl ServiceRequest for Abandon {
    const SERVICE: ServiceId = SERVICE;
    type Output = ();
}

/// Subscribes to the notices of an object, and makes a non-voter replicate the state. The first
/// notice has the object's whole content. It has no result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watch {
    /// Requests [`StoreNotice::Map`].
    Map(String),
    /// Requests [`StoreNotice::Leader`].
    Election(String),
}

impl ServiceRequest for Watch {
    const SERVICE: ServiceId = SERVICE;
    type Output = ();
}

/// The holders and waiters of a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockStatus {
    /// The holders, earliest grant first. At most [`MAX_LISTED_HOLDERS`] are listed.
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

/// The reason why the voters did not execute an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The lock is held, and the request did not queue.
    Held,
    /// The semaphore is in use with this other number of permits.
    PermitMismatch(u32),
    /// Updates of the counter may have been lost.
    StateLost,
    /// The quorum does not fit this number of voters.
    QuorumUnfit(u32),
    /// The group accepts split brain, so it has no quorum to change.
    SplitBrain,
}

/// The reason why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The stack has no STORE. The operation had no effect.
    NoPolicy,
    /// The channel is closed. An operation in flight may have been applied.
    Closed,
    /// The voters rejected the operation. It had no effect.
    Rejected(Rejection),
    /// The timeout expired before the operation could be sent to a quorum, or before the voters had
    /// answered a request for a lock. It had no effect.
    Unavailable(Status),
    /// The timeout expired after the operation was sent. It may still be applied.
    TimedOut {
        /// The voter that it was sent to.
        leader: Uuid,
    },
    /// The lock was not granted before the timeout.
    NotGranted,
    /// This member was removed from the group, or state was lost, while the operation was in
    /// flight. It was applied once or not at all.
    Uncertain,
    /// The lock to release had been lost.
    NotHeld,
    /// This member has reached `max_requests`. The operation had no effect.
    TooMany(u32),
    /// The operation has this size in bytes, which exceeds [`MAX_OPERATION_BYTES`].
    TooLarge(usize),
    /// The caller cancelled the operation.
    Withdrawn,
}

impl From<SendRefusal> for Failure {
    fn from(why: SendRefusal) -> Self {
        match why {
            SendRefusal::NoService(_) => Self::NoPolicy,
            _ => Self::Closed,
        }
    }
}

/// The reason why a lock was lost before it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockLoss {
    /// The lease was not renewed in time.
    Expired,
    /// The voters revoked the grant: this member was removed, state was lost, or a holder with a
    /// higher token was found in a merge.
    Revoked,
    /// The channel is closed.
    Closed,
}

/// Whether the voters in this member's view can execute operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    /// The voters have changed and are comparing their replicas.
    #[default]
    Synchronizing,
    /// The view has too few voters.
    NoQuorum,
    /// The view has enough voters, but too few of them have the state. They wait up to
    /// `recovery_timeout` for the others.
    Recovering,
    /// Operations are executed.
    Available,
}

/// The state of the store, as known to this member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether operations are executed.
    pub availability: Availability,
    /// The quorum; 0 if split brain is accepted, or if no voter has stated one yet.
    pub quorum: u32,
    /// The voters in the view.
    pub voters: Vec<Uuid>,
    /// The id of the *generation*, which is one unbroken history of the state; a state loss starts
    /// a new one. The id is its start in microseconds since 1970, or 0 if none is known yet.
    pub generation: u64,
}

/// The reason why a member was not admitted as a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoterRefusal {
    /// The group already has 2 × `quorum` − 1 voters.
    TooManyVoters {
        /// The group's quorum.
        quorum: u32,
    },
    /// The member is configured with a quorum that is neither the group's nor its previous one.
    QuorumDiffers {
        /// The group's quorum.
        quorum: u32,
        /// The member's quorum.
        configured: u32,
    },
}

/// A change of a watched map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapUpdate {
    /// The map now has exactly these entries.
    Reset(Vec<(Bytes, Record)>),
    /// A key was set, or removed (`None`).
    Key(Bytes, Option<Record>),
}

/// A notification from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreNotice {
    /// The status changed. It precedes all results from a new generation.
    Status(Status),
    /// This member does not vote although it is configured to.
    Refused(VoterRefusal),
    /// Acknowledged updates may have been lost.
    StateLost,
    /// The locks of this member are valid until this time.
    Lease(Time),
    /// A grant was lost before it was released.
    LockLost {
        /// The operation that acquired it.
        hold: OpId,
        /// The cause.
        why: LockLoss,
    },
    /// A watched map changed in the local replica.
    Map(String, MapUpdate),
    /// The leader and term of a watched election, according to the local replica.
    Leader(String, Option<(Uuid, u64)>),
}
