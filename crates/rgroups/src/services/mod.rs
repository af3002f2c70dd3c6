//! Services built on a channel.
//!
//! A service submits its requests with `Channel::request`. If it needs
//! [notices](rgroups_core::Notice), views or the channel's state, it also registers a
//! `driver::Service`.

#[cfg(feature = "store")]
pub(crate) mod coordination;
pub mod fork;
#[cfg(feature = "jgroups-objects")]
pub mod jgroups;
pub(crate) mod monitor;
pub(crate) mod observer;
pub mod rpc;
pub mod topic;
