//! Tests of rgroups as a whole. This library has what several of the test binaries share.
//!
//! | test binary | tests |
//! |---|---|
//! | `requirements` | each requirement of the [`catalogue`] |
//! | `behaviours` | a group under adverse conditions |
//! | `processes` | the memory, CPU time and metrics of members on loopback |
//! | `rpc_load` | RPC between processes, while one is killed and one is paused |
//! | `netns` | members in network namespaces |
//! | `interop` | groups with Java members, and discovery through real servers |

pub mod catalogue;
pub mod manifests;
pub mod verification_page;
