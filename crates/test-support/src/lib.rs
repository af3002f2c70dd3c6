//! Helpers for tests that run processes: on loopback ports of their own ([`Net`]), or in network
//! namespaces ([`Topology`]). [`SeedRange`] selects the seeds of a random test.

mod browser;
pub mod http;
mod net;
mod process;
mod program;
mod seed_range;
mod topology;
mod workload;

pub use browser::Browser;
pub use net::Net;
pub use process::{CHILD_ENV, CommandOutput, Proc, TIMEOUT, eventually, names};
pub use program::Program;
pub use seed_range::SeedRange;
pub use topology::Topology;
pub use workload::{duration_or, is_full_size, number_or};
