//! What runs a member: its node, its network, its queues.
//!
//! A [`Member`] does one turn at a time and never blocks in it. Who calls it is the choice of a
//! driver: [`thread`] gives every member a thread, [`Pump`] lets the caller do it.

mod budget;
mod calls;
mod holds;
mod member;
mod pump;
mod report;
mod states;
pub(crate) mod thread;
mod timer_deferral;
mod waits;
mod warnings;

pub(crate) use budget::Budget;
pub(crate) use member::Member;
pub use pump::Pump;
