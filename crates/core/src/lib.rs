//! Group communication as state machines.
//!
//! A [`Stack`] is one member: a list of protocols, run by one loop, fed with inputs that carry the
//! time, drained by polls. There is no clock, socket, thread, lock or operating-system randomness in
//! this crate, and nothing observable depends on hash order: the same inputs give the same outputs.
//! A [`node::Node`] adds the edge (codecs, TCP connection rules) and is what drivers and the
//! simulator run.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod node;
pub mod plan;
pub mod protocols;
pub mod services;
pub mod stack;
#[cfg(test)]
pub(crate) mod testing;
pub mod types;

pub use rgroups_wire as wire;
pub use rgroups_wire::Uuid;
pub use stack::Env;
pub use stack::Stack;
pub use stack::app::AppEvent;
pub use stack::app::Command;
pub use stack::app::Delivery;
pub use stack::app::OpResult;
pub use stack::app::SendRefusal;
pub use stack::event::Dir;
pub use stack::event::Event;
pub use stack::event::Found;
pub use stack::event::Purpose;
pub use stack::query::Query;
pub use stack::protocol::Cx;
pub use stack::protocol::Facility;
pub use stack::protocol::Flow;
pub use stack::protocol::Interests;
pub use stack::protocol::Protocol;
pub use stack::protocol::Spec;
pub use stack::protocol::Traffic;
pub use stack::timers::TimerKey;
pub use stack::trace::DropReason;
pub use stack::trace::Trace;
pub use types::batch::Batch;
pub use types::digest::Digest;
pub use types::digest::ReferenceDigest;
pub use types::group::AddressBook;
pub use types::group::Group;
pub use types::group::GroupChange;
pub use types::group::PrimaryClaim;
pub use types::group::PrimaryStatus;
pub use types::message::Message;
pub use types::message::Ordered;
pub use types::message_run::MessageRun;
pub use types::message_run::RunFlow;
pub use types::rng::Rng;
pub use types::suspicion::Evidence;
pub use types::suspicion::Suspicion;
pub use types::time::Time;
pub use types::token::Consumed;
pub use types::token::Disposition;
pub use types::token::OpId;
pub use types::token::Pool;
pub use types::token::Receipt;
pub use types::token::RsvpTag;
pub use types::token::SendToken;
pub use types::token::SyncLevel;
pub use types::token::Withdrawal;
pub use types::view::View;
pub use types::view::ViewId;

pub use core::time::Duration;
pub use stack::query::{Replied, Reply};
pub use stack::event::{MembershipEvent, DiscoveryEvent, FailureEvent, StabilityEvent, FlushEvent, AckEvent, FlowEvent, StateEvent};
