//! Tests that run `rgroups-dev bench` and `rgroups-dev sim`.

mod bench;
mod netns;
mod sim;

use rgroups_test_support::Program;

/// The executable under test.
const PROGRAM: Program = Program { path: env!("CARGO_BIN_EXE_rgroups-dev") };
