//! Runs a member: its node, its sockets, and the queues to and from the application.
//!
//! A [`Member`] works in [turns](rgroups_core::stack) and never blocks inside one. Waiting between
//! turns is left to one of the [`runners`], or with [`Pump`](crate::Pump) to the caller.
//!
//! Requests reach the member through the [`command_queue`], and messages leave it through
//! [`delivery`]. The handles of a channel and its member have the [`shared`] state in common.

pub(crate) mod app_tasks;
mod backpressure;
pub(crate) mod command_queue;
pub(crate) mod delivery;
pub(crate) mod diagnostics;
mod event;
mod member;
#[cfg(test)]
pub(crate) mod mutant;
mod pending;
pub(crate) mod runners;
pub(crate) mod runtime;
mod service;
pub(crate) mod shared;
pub(crate) mod state;
#[cfg(unix)]
#[cfg(test)]
mod tests;

pub(crate) use diagnostics::budget::Budget;
pub use event::Event;
pub use member::Step;
pub(crate) use member::{Member, Providers};
pub(crate) use service::{Service, Services};
