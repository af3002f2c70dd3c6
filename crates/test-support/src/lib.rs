//! Helpers for tests that run processes: on loopback ports of their own ([`Net`]), or in network
//! namespaces ([`Topology`]).

pub mod http;
mod net;
mod process;
mod program;
mod topology;

pub use net::Net;
pub use process::{CommandOutput, Proc, TIMEOUT, eventually, names};
pub use program::Program;
pub use topology::Topology;
