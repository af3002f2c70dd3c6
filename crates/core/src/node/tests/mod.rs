//! Tests of whole nodes, connected by in-memory sockets.

mod runs;

mod plan;

mod mesh;

mod limits;
mod non_members;
pub(crate) mod pipe;
