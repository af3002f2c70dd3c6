//! Tests that run `rgroups-dev bench` and `rgroups-dev sim`.

#[allow(dead_code, reason = "shared with the tests of rgroups-cli")]
#[path = "../../../cli/tests/common/process.rs"]
mod process;
#[allow(dead_code, reason = "shared with the tests of rgroups-cli")]
#[path = "../../../cli/tests/netns/topology.rs"]
mod topology;

mod bench;
mod netns;
mod sim;

/// The executable under test.
const PROGRAM: &str = env!("CARGO_BIN_EXE_rgroups-dev");
