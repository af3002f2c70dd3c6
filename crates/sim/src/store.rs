//! The deployment of STORE in a simulation, and the requests of simulated applications.
//!
//! Map keys are numbers, and a value is identified by the index of the operation that wrote it.

use rgroups_core::services::store::{
    CounterAction, Failure, LockKind, LockLoss, LockName, Status, VoterRefusal,
};
use rgroups_core::{Duration, Time, Uuid};
use std::collections::BTreeMap;

/// The settings of STORE, and the part that each host plays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSetup {
    /// The initial quorum, or 0 to accept split brain.
    pub quorum: u32,
    /// `STORE.lease`.
    pub lease: Duration,
    /// `STORE.recovery_timeout`.
    pub recovery_timeout: Duration,
    /// The role of each host and the lead of its wall clock. Further hosts are punctual voters.
    pub hosts: Vec<(Role, Duration)>,
}

impl StoreSetup {
    /// Returns a setup with STORE's default timeouts in which every host votes.
    #[must_use]
    pub fn new(quorum: u32) -> Self {
        let (lease, recovery_timeout) = (Duration::from_secs(5), Duration::from_secs(60));
        Self { quorum, lease, recovery_timeout, hosts: Vec::new() }
    }
}

/// How the processes of a host are configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// They vote.
    #[default]
    Voter,
    /// They vote if they start while the quorum is raised.
    Spare,
    /// They use the store without voting.
    NonVoter,
    /// Their stack has no STORE.
    Absent,
}

/// A lock, semaphore or election that applications contend for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lock {
    /// The name.
    pub name: &'static str,
    /// The namespace.
    pub kind: LockKind,
    /// The maximum number of holders.
    pub permits: u32,
}

impl Lock {
    /// A mutual exclusion lock.
    pub const DOOR: Lock = Lock { name: "door", kind: LockKind::Lock, permits: 1 };
    /// The election.
    pub const CHAIR: Lock = Lock { name: "chair", kind: LockKind::Election, permits: 1 };
    /// All locks.
    pub const ALL: [Lock; 5] = [
        Lock::DOOR,
        Lock { name: "gate", ..Lock::DOOR },
        Lock { name: "hatch", ..Lock::DOOR },
        Lock { name: "pool", kind: LockKind::Semaphore, permits: 2 },
        Lock::CHAIR,
    ];

    pub(crate) fn id(self) -> LockName {
        LockName { kind: self.kind, name: self.name.into() }
    }
}

/// The number of keys in the map that [`StoreRequest::Clear`] empties. All higher keys are in a second
/// map.
pub const CLEARED_KEYS: u32 = 8;

/// A request of an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    /// Acquires a lock.
    Acquire {
        /// The lock.
        lock: Lock,
        /// Whether the request queues.
        wait: bool,
        /// The time after which the application releases the lock.
        hold: Duration,
    },
    /// Queries the holders of a lock.
    Inspect(Lock),
    /// Runs an action on the counter with this number.
    Count(u32, CounterAction),
    /// Reads a key.
    Get(u32),
    /// Sets or removes a key.
    Write {
        /// The key.
        key: u32,
        /// The condition.
        condition: Condition,
        /// The size of the new value in bytes, at least 8; `None` removes the entry.
        size: Option<usize>,
        /// The lifetime of the entry.
        ttl: Option<Duration>,
    },
    /// Sets this key and the next one atomically.
    PutPair(u32),
    /// Removes the keys below [`CLEARED_KEYS`].
    Clear,
    /// Changes the quorum.
    SetQuorum(u32),
}

/// The condition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// No condition.
    Any,
    /// The key must be absent.
    Absent,
    /// The key must be present.
    Present,
    /// The entry must have the version that any application saw last.
    Unchanged,
}

/// A request and its time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreCall {
    /// The request.
    pub request: StoreRequest,
    /// The time limit.
    pub within: Duration,
    /// Whether the application enforces the limit by cancelling, instead of passing a timeout.
    pub cancels: bool,
}

/// A map entry as an application sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The operation that wrote the value; `u64::MAX` if the value is corrupt.
    pub writer: u64,
    /// The version.
    pub version: u64,
}

/// The result of a successful request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreReply {
    /// The request has no value that the oracles check.
    Done,
    /// The fencing token of a grant.
    Token(u64),
    /// The value of a counter.
    Count(i64),
    /// Whether the condition of a map operation held, and the entry before it.
    Entry(bool, Option<Stored>),
}

/// What an application has learned from the notices of the objects that it watches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watched {
    /// The entries of both maps.
    pub entries: BTreeMap<u32, Stored>,
    /// The leader and term of [`Lock::CHAIR`].
    pub leader: Option<(Uuid, u64)>,
}

/// An event of STORE at one process. Operations are identified by their index in the run.
#[derive(Clone, Debug)]
pub enum StoreEvent {
    /// The process was started as a voter.
    Votes,
    /// The application started an operation. The entry is the one that [`Condition::Unchanged`]
    /// refers to.
    Started(u64, StoreCall, Option<Stored>),
    /// The operation ended.
    Ended(u64, Result<StoreReply, Failure>),
    /// The application released the lock that this operation acquired.
    Released(u64),
    /// The application was told that it has lost the lock that this operation acquired.
    LockLost(u64, LockLoss),
    /// The application was told that its locks are valid until this simulated time.
    Lease(Time),
    /// The application was told the status.
    Status(Status),
    /// The application was told that updates may have been lost.
    StateLost,
    /// The application was told that its member does not vote.
    Refused(VoterRefusal),
    /// The voter's memory now holds the state of this generation, or none (0).
    Stores(u64),
    /// Sample at rest: the watched objects.
    Sampled(Watched),
}
