//! Services built on the group: RPC, and JGroups' counters and maps.

#[cfg(feature = "jgroups-objects")]
pub mod counter;
#[cfg(feature = "jgroups-objects")]
pub mod map;
pub mod rpc;
