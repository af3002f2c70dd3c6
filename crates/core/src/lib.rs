//! Group communication protocols as state machines without I/O.
//!
//! A [`Stack`] implements one member. It runs a list of protocols in one loop, takes inputs that
//! carry the current time, and returns its outputs through `poll_*` methods. This crate uses no
//! clock, socket, thread, lock or OS randomness, and no behaviour depends on hash order, so the
//! same inputs always produce the same outputs.
//!
//! A [`node::Node`] adds network I/O to a stack: codecs and TCP connection management. Drivers
//! and the simulator run nodes.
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
pub use stack::app::{AppEvent, Command, OpResult};
pub use stack::event::{Dir, Event, Found, FrequentEvents, Purpose};
pub use stack::invariants::Checker;
pub(crate) use stack::marks::Mark;
pub(crate) use stack::mutants::Mutant;
pub use stack::protocol::{Facility, Flow, Interests, Protocol, Spec, Traffic};
pub use stack::query::Query;
pub use stack::timers::TimerKey;
pub use stack::trace::{DropReason, Trace};
pub use stack::{Env, Stack};
pub use types::batch::Batch;
pub use types::digest::{Digest, ReferenceDigest};
pub use types::group::{AddressBook, Group, GroupChange, SocketLimits};
pub use types::message::{Message, Ordered, Priority};
pub use types::message_run::{MessageRun, RunFlow};
pub use types::rejection::Rejection;
pub use types::rng::Rng;
pub use types::send::SendRefusal;
pub use types::suspicion::{Evidence, Suspicion};
pub use types::time::Time;
pub use types::token::{Consumed, Disposition, OpId, Pool, Receipt, SendToken, Withdrawal};
pub use types::vec_map::VecMap;
pub use types::view::{View, ViewId};
pub use types::view_change::{PeerChange, ViewChange};
pub use wire::envelope::SyncLevel;

pub use core::time::Duration;
pub use stack::context::Cx;
pub use stack::event::{
    AckEvent, DiscoveryEvent, FailureEvent, FlowEvent, FlushEvent, MembershipEvent, RouteEvent,
    StabilityEvent, StateEvent,
};
pub use stack::operation::{Notice, Operation, ServiceRequest};
pub use stack::query::{Replied, Reply};
pub use types::any_value::AnyValue;
pub use types::endpoint::Endpoint;
pub use types::message_batch::{MessageBatch, MessageList};
pub use types::token::ServiceId;
