//! Exhaustive exploration of a small scenario, using the real protocol code.
//!
//! The explorer enumerates every choice of which packet arrives next, which is lost and which
//! member crashes. It therefore finds interleavings that are too unlikely for random runs.
//!
//! The search is depth-first and expands each state once. A state consists of everything that can
//! affect the future: each node's serialized state
//! ([`Node::write_state`](rgroups_core::node::Node::write_state)), the events reported to the
//! oracles, the packets and crash notifications in flight, and the time. Interleavings that reach
//! the same state are merged. States are compared by 64-bit hashes.
//!
//! Nodes cannot be cloned. Instead, each node's response to an input is memoized, so every step of
//! a node runs once regardless of the state of the other nodes.
//!
//! These bounds make the search finite. It does not find bugs that require exceeding them:
//!
//! - Packets have no latency. Timers fire when nothing is in flight, and up to [`Limits::delays`]
//!   times while packets are in flight, which then arrive after the timers.
//! - The stack has no MERGE3, failure detection, flow control or fragmentation.
//! - Every surviving member eventually learns of a crash, in any order and at any point of the tail
//!   repair.
//! - A run ends when the surviving members have installed a view of exactly themselves and have
//!   delivered each other's multicasts, or after [`CONVERGENCE_TIMEOUT`].

mod cache;
mod global;
mod input;
mod scenario;
mod search;

pub use global::{CONVERGENCE_TIMEOUT, Choice};
pub use scenario::{Scenario, Victim};
pub use search::{Counterexample, Exploration, explore};

/// The fault budget of one run, and the size limit of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of lost packets.
    pub losses: u8,
    /// Maximum number of members that crash in addition to the scenario's [`Victim`].
    pub crashes: u8,
    /// Maximum number of times that timers fire while packets are in flight, delaying them.
    pub delays: u8,
    /// Number of states after which the search stops; `None` means unlimited.
    pub max_states: Option<u64>,
}

#[cfg(test)]
mod tests;
