//! Services built on the group: RPC, counters, locks and replicated maps.

pub mod counter;
pub mod lock;
pub mod map;
pub mod rpc;
