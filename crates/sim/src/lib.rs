//! Deterministic simulation of a whole cluster on one virtual clock, driven by one seed.
//!
//! A [`Cluster`] runs real nodes ([`rgroups_core::node::Node`], including codecs and connection
//! handling) over a simulated [`network`] and simulated [`connections`], and injects faults. Each
//! run is recorded as a [`history`], which the [`oracle`]s check against named invariants. A
//! [`transcript`] renders a run as text, for reading and comparison.

#![forbid(unsafe_code)]

pub mod addresses;
pub mod cluster;
pub mod connections;
pub mod coverage;
pub mod discovery;
pub mod event_queue;
pub mod explore;
pub mod filter;
mod filter_stream;
pub mod fuzzing;
pub mod headers;
pub mod history;
pub mod marks;
pub mod message_counter;
pub mod network;
pub mod oracle;
mod panics;
pub mod payload;
pub mod scale;
pub mod script;
pub mod swarm;
pub mod traffic;
pub mod transcript;

pub use cluster::{Cluster, Outgoing, Settings};
