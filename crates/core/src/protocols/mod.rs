//! The protocol layers.
//!
//! The default stacks are, from bottom to top: transport, discovery, MERGE3, FD_SOCK2, FD_ALL3,
//! VERIFY_SUSPECT2, BARRIER, NAKACK2, UNICAST3, STABLE, GMS, MFC, UFC, FRAG2, RSVP, STATE_TRANSFER,
//! admission and the RPC correlator. The optional SEQUENCER goes below FRAG2, and the optional ROUTES
//! above it.

pub mod admission;
pub mod barrier;
pub mod compress;
pub mod datagram;
pub mod discovery;
pub mod failure;
pub mod faults;
pub mod flow;
pub mod fork;
pub mod frag;
pub mod gms;
pub mod merge3;
pub mod observer;
pub mod reliable;
pub mod routes;
pub mod rsvp;
pub mod sequencer;
pub mod stable;
pub mod state;
mod storm;
pub mod transport;
