//! Tests that run the `rgroups` command.

mod browser;
#[path = "../common/mod.rs"]
mod common;
mod forge;
mod nodes;

mod chat;
mod coexistence;
mod command_line;
mod counter;
mod counters;
mod decode;
mod discovery;
mod doctor;
mod end_to_end;
mod flow_sockets;
mod idle;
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
mod stack_files;
mod state;
mod state_size;
mod store;
mod supervision;
mod terminal;
mod transfer;
mod typed;
mod up;
mod view;
mod warnings;
