//! Harnesses for unit tests: a single layer, and a cluster of stacks.

pub(crate) mod cluster;
pub(crate) mod test_stack;
