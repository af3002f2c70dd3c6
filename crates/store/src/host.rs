//! What the store needs from the member that runs it.

use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use rgroups_wire::Uuid;

use crate::{Hold, LockLoss, Status};

/// The member that runs the store. No method may block.
pub trait Host: Debug + Send + Sync {
    /// Returns the member's address.
    fn address(&self) -> Uuid;

    /// Returns the member's name.
    fn name(&self) -> &str;

    /// Returns the name of the cluster.
    fn cluster(&self) -> &str;

    /// Returns a monotonic time that includes suspends of the machine.
    fn now(&self) -> Duration;

    /// Waits until this [time](Host::now). The future works in any executor, and does not depend on
    /// the thread that runs the store.
    fn sleep_until(&self, at: Duration) -> Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

    /// Returns the wall-clock time in microseconds since 1970.
    fn wall_clock(&self) -> u64;

    /// Sends datagrams, which may be lost, duplicated or reordered.
    fn send(&self, datagrams: Vec<Datagram>);

    /// Handles a notice. It precedes the results of operations that depend on it.
    fn notify(&self, notice: Notice);

    /// Returns which invariants the store checks after each turn, if any. A violation makes the
    /// store's future panic. The checks visit every lock, so only tests enable them.
    fn check_scope(&self) -> Option<CheckScope> {
        None
    }
}

/// Selects the invariants that the store [checks](Host::check_scope).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckScope {
    /// Those that hold after every turn.
    Turn,
    /// Also those that hold when no fault or operation has occurred for a minute.
    AtRest,
}

/// An outgoing datagram. Those that are not urgent are smaller than 1 KB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The recipient, which need not be in the view.
    pub to: Uuid,
    /// The content.
    pub payload: Bytes,
    /// How it is scheduled on a congested path.
    pub priority: Priority,
}

/// The queue of a [`Datagram`]. No queue may wait for another to drain, or for the application's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Heartbeats, votes, lease renewals and acknowledgements, which precede all data.
    Urgent,
    /// Operations and log entries.
    Interactive,
    /// Snapshots and watches.
    Bulk,
}

/// A member of the view that uses the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ViewMember {
    /// Its address.
    pub address: Uuid,
    /// Whether it is a replica.
    pub is_replica: bool,
}

/// A notification from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The store has started, or has failed to open its data directory for this reason.
    Started(Result<(), String>),
    /// The status has changed.
    Status(Status),
    /// Is repeated several times per second.
    Tick,
    /// The locks of this member are valid until this [time](Host::now).
    Lease(Duration),
    /// A grant was lost before it was released.
    LockLost(Hold, LockLoss),
    /// Describes an ordinary event for the log.
    Info(String),
    /// Describes the replacement of a store.
    Conflict(String),
    /// Describes why this replica no longer keeps a copy, and whether it will try again.
    StorageFailed(String),
    /// This member stops before its disk has closed the data directory.
    CloseIncomplete,
    /// This voter stops although the majority still depends on it.
    HandoverIncomplete,
    /// This member has sent a datagram that cannot be decoded.
    Malformed(Uuid),
    /// Describes the damage because of which this replica no longer keeps a copy.
    Corrupt(String),
    /// Describes a difference between this replica's state and another, which no majority decides.
    Disputed(String),
}
