//! Tests of whole nodes, connected by in-memory sockets.

mod runs;

mod plan;

mod mesh;

mod limits;
pub(crate) mod pipe;
