//! Mixed groups of JGroups and rgroups members, over UDP and TCP. A [`test_group::TestGroup`]
//! starts the members, and the tests drive them with the commands that [`member`] lists.
//!
//! The tests need a JDK and the class path of a compiled JGroups 5.5 in `RGROUPS_JGROUPS_CP`.
//! Those with older members need `RGROUPS_JGROUPS_5_3_CP` and `RGROUPS_JGROUPS_5_4_CP` instead.
//! They are ignored by default; `.ci/needs JGroups` runs them. The longer tests print a report,
//! which `--nocapture` shows.
#![cfg(unix)]

mod chat;
mod counters;
mod credit_limits;
#[cfg(target_os = "linux")]
mod discovery;
mod examples;
mod field_stacks;
mod map_replacement;
mod maps;
mod matrix;
mod member;
mod merges;
mod metadata;
mod migration;
mod non_members;
mod observers;
mod one_sided;
mod order;
mod own_classes;
mod pairs;
mod partition_filter;
mod peer;
mod perf_tools;
mod receipts;
mod report;
mod rpc;
mod security;
mod send;
mod slow_member;
mod soak;
mod states;
mod status;
mod stock_configs;
mod succession;
mod sync;
mod test_group;
mod variants;
mod versions;

use rgroups_test_support::Program;

/// The executable under test.
const RGROUPS: Program = Program { path: env!("CARGO_BIN_EXE_rgroups-under-test") };

/// Entry point of the Rust member processes that the other tests spawn. Tests nothing by itself.
#[test]
#[ignore = "entry point of child processes"]
fn member_process() {
    member::run_if_requested();
}
