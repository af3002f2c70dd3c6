//! Services built on the group: RPC, the replicated store, and JGroups' counters and maps.

#[cfg(feature = "jgroups-objects")]
pub mod counter;
#[cfg(feature = "jgroups-objects")]
pub mod map;
pub mod rpc;
pub mod store;
