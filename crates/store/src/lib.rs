//! The replicated store behind the locks, elections, counters and maps of `rgroups`. Applications
//! use it through that crate.
//!
//! Every member that uses the store is a *client*. A *replica* is a member that can also hold a
//! copy. Some replicas are *voters*, which replicate a log with Raft (Ongaro and Ousterhout, 2014;
//! the `openraft` crate) and keep it in `redb`. The others are *standbys*, which the Raft *leader*
//! promotes when it needs a voter.
//!
//! The crate has no socket. Its [`Host`] carries unreliable datagrams between members, and reports
//! views, which are only hints. The design is in `docs/internals/store.md` of
//! the repository.

#![forbid(unsafe_code)]

mod admin;
mod api;
mod backup;
mod checksum;
mod client;
mod config;
mod context;
mod corruption;
mod engine;
mod handle;
mod health;
mod host;
mod listing;
mod message;
mod network;
mod replica;
mod runtime;
mod state;
mod status;
mod storage;
mod transaction;

pub use self::admin::{AdminError, CopyReport};
pub use self::api::{
    Acquire, Change, CounterAction, DEFAULT_TIMEOUT, Execute, Expected, Failure, Hold, Lifetime,
    LockHolder, LockKind, LockLoss, LockName, LockStatus, MAX_OPERATION_BYTES, MAX_REQUESTS,
    MapAction, Outcome, Record, Rejection, Update, Watch, WatchId,
};
pub use self::backup::Backup;
pub use self::config::{Config, Founders, MAX_VOTERS, Medium, ReplicaConfig};
pub use self::handle::Store;
pub use self::host::{CheckScope, Datagram, Host, Notice, Priority, ViewMember};
pub use self::listing::{Object, ObjectKind, Page, PageRequest};
pub use self::message::fuzz;
pub use self::network::fuzz_network;
pub use self::status::{
    Availability, ConflictingStore, Metrics, ParseStoreIdError, Role, Status, StoreId, Voter,
};
pub use self::storage::LOCKED_FILES;
#[cfg(feature = "testing")]
pub use self::storage::SimulatedDisk;
pub use self::transaction::{Comparison, EntryWrite, Transaction};

/// A point on the member's monotonic clock; see [`Host::now`].
type Time = std::time::Duration;

/// Locks `mutex`, even if a panic has poisoned it.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

fn micros(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
