//! Services built on the group: RPC, the replicated store, and JGroups' counters and maps.

pub mod counter;
pub mod map;
pub mod rpc;
pub mod store;
