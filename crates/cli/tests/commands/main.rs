//! Tests that run the `rgroups` command.

mod forge;
mod nodes;

mod chat;
mod coexistence;
mod command_line;
mod counter;
mod decode;
mod discovery;
mod doctor;
mod end_to_end;
mod joining;
mod leader;
mod lock;
mod map;
mod operations;
mod page;
mod probe;
mod request;
mod secrets;
mod security;
mod sharing;
mod stack_files;
mod state;
mod store;
mod supervision;
mod terminal;
mod transfer;
mod typed;
mod up;
mod view;
mod warnings;

use rgroups_test_support::Program;

/// The executable under test.
const RGROUPS: Program = Program { path: env!("CARGO_BIN_EXE_rgroups") };
