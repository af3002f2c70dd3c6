//! The memory, CPU time and metrics of members that run as processes on loopback.

mod flow_sockets;
mod idle;
mod metrics;
mod state_size;

use rgroups_test_support::Program;

/// The executable under test.
const RGROUPS: Program = Program { path: env!("CARGO_BIN_EXE_rgroups-under-test") };
