//! A map that is replicated at every member (JGroups `ReplicatedHashMap`).
//!
//! A [`Change`] is an RPC to a numbered method, which every member applies to its [`Replica`].
//! Replicas stay equal as long as all apply the same changes in the same order, which SEQUENCER
//! ensures. Without it, members may apply concurrent changes of a key in different orders. A
//! joining member starts from another member's state and applies the changes that the state does
//! not contain.
//!
//! After a merge, each member's [`Replicator`] adopts the replica of the [`surviving_partition`]
//! (docs/internals/services.md).
//!
//! Keys are compared by their [canonical form](crate::wire::java_map::canonical_form), so the
//! int 1 and the long 1 are different keys, as in Java.

mod change;
mod merging;
mod replica;
mod replicator;
#[cfg(test)]
mod tests;

pub use change::{Change, Unusable};
pub use merging::{Partition, surviving_partition};
pub use replica::{Applied, Difference, Lost, Replica, SnapshotError};
pub use replicator::{Replicator, ReplicatorAction};
