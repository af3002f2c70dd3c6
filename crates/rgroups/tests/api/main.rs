//! Tests of the public API over real sockets, the in-process transport and `TestNet`.

#[path = "../common/mod.rs"]
mod common;

mod accepted;
mod acknowledgements;
mod addresses;
mod channel;
mod codes;
mod composition;
mod config_broken;
mod config_files;
mod config_shipped;
mod coordination;
mod drivers;
mod election;
mod encryption;
mod eviction;
mod examples;
mod extensions;
mod fork;
mod graceful_close;
mod jgroups_counter;
mod jgroups_map;
mod lifecycle;
mod lock;
mod map;
mod membership;
mod monitor;
mod observer;
mod panics;
mod payloads;
mod prometheus;
mod random_faults;
mod rpc;
mod security;
mod shutdown;
mod simulated;
mod stability;
mod state;
mod state_stream;
mod tail;
mod testnet;
mod topics;
mod variants;
mod view_synchrony;
mod warnings;
