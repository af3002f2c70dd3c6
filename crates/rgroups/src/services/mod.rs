//! Services built on a channel.
//!
//! A service submits its requests with `Channel::request`. If it needs notices (unsolicited
//! notifications from its protocol layer), views or the channel's state, it also registers a
//! `driver::Service`. Neither the channel nor the driver depends on a specific service.

pub(crate) mod counter;
pub(crate) mod leader;
pub(crate) mod lock;
pub mod map;
pub mod rpc;
