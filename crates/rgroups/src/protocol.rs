//! Custom protocol layers.
//!
//! A protocol is a state machine without I/O: the stack calls its [`Protocol`] methods, and it acts
//! through [`Cx`]. The same code therefore runs on sockets and in the simulator (`rgroups-sim`).
//!
//! 1. Declare its name and attributes with [`attributes!`].
//! 2. Implement [`ProtocolFactory`] for that configuration.
//! 3. Register it with [`ConfigLoader::register`](crate::ConfigLoader::register), and name it in a
//!    stack file; or add it to a [`StackPlan`].
//!
//! | to | use |
//! |---|---|
//! | observe, replace or drop payloads | [`Protocol::on_payload`] |
//! | add a header | [`CustomHeader`], [`Protocol::down`], [`Protocol::up`] |
//! | take requests from the application | [`ServiceRequest`], [`Channel::request`](crate::Channel::request) |
//! | notify other layers | [`Event::Extension`] |
//! | own TCP connections | [`ProtocolFactory::listener`], [`StreamOp`] |
//!
//! The example `custom_protocol` is a complete layer with a header and an attribute.

pub use rgroups_core::plan::{PlanProblem, ProtocolConfig, ProtocolFactory, Registry, StackPlan};
pub use rgroups_core::stack::invariants::Checker;
pub use rgroups_core::stack::net::{ConnId, Listener, NetEvent, NetOp, StreamEvent, StreamOp};
pub use rgroups_core::types::attributes::{AttrValue, Attributes, ByteSize};
pub use rgroups_core::wire::{
    CustomHeader, Decode, Decoded, Encode, ProtId, Reader, Writer, {self},
};
pub use rgroups_core::{
    AckEvent, AnyValue, Batch, Consumed, Cx, Dir, DiscoveryEvent, DropReason, Event, Facility,
    FailureEvent, Flow, FlowEvent, FlushEvent, FrequentEvents, Group, Interests, MembershipEvent,
    Message, MessageRun, OpId, Operation, PeerChange, Protocol, Query, Replied, Reply, RunFlow,
    SendRefusal, SendToken, ServiceId, ServiceRequest, Spec, StabilityEvent, StateEvent, Time,
    TimerKey, Traffic, Uuid, View, ViewChange, attributes,
};
