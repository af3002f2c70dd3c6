//! Runs a member: its node, its sockets, and the queues to and from the application.
//!
//! A [`Member`] works in [turns](rgroups_core::stack) and never blocks inside one. Waiting between
//! turns is left to a driver: [`thread`] blocks on a thread of its own, which can [lend](lender)
//! the member to a tokio runtime, and [`Pump`](crate::Pump) lets the caller wait.

pub(crate) mod address_check;
mod backpressure;
mod blocked_warnings;
mod budget;
pub(crate) mod command_queue;
pub(crate) mod delivery;
mod event;
mod history;
#[cfg_attr(not(unix), expect(dead_code, reason = "only Unix lends a member to a runtime"))]
mod lender;
mod member;
#[cfg(test)]
pub(crate) mod mutant;
mod pending;
mod providers;
mod report;
mod reporter;
pub(crate) mod runtime;
mod send_counts;
mod service;
pub(crate) mod shared;
pub(crate) mod size_limits;
mod socket_errors;
pub(crate) mod state;
#[cfg(unix)]
pub(crate) mod task;
pub(crate) mod task_id;
#[cfg(unix)]
#[cfg(test)]
mod tests;
pub(crate) mod thread;
mod timer_deferral;
pub(crate) mod timings;
mod transfers;
pub(crate) mod waiting_tasks;
mod warnings;
pub(crate) mod work;

pub(crate) use budget::Budget;
pub use event::Event;
pub(crate) use member::Member;
pub use member::Step;
pub(crate) use providers::Providers;
pub(crate) use service::{Service, Services};
