//! Tests of the public API over real sockets and the in-process transport.

#[path = "../common/mod.rs"]
mod common;

mod accepted;
mod acknowledgements;
mod addresses;
mod channel;
mod codes;
mod config_broken;
mod config_files;
mod config_shipped;
mod counter;
mod drivers;
mod examples;
mod extensions;
mod graceful_close;
mod leader;
mod lifecycle;
mod lock;
mod map;
mod membership;
mod payloads;
mod primary;
mod rpc;
mod state;
mod state_stream;
mod tail;
mod view_synchrony;
