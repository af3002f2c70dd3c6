#![deny(unsafe_code)]
//! Reliable group communication: processes form a *cluster*, agree on who is in it (*views*), and
//! send messages to all of it or to one member. Messages arrive in the order their sender sent
//! them, at every member that stays, and senders go at the pace of the slowest reader. Speaks the
//! protocol of [JGroups](http://www.jgroups.org) 5.5, so Java members can be in the same cluster.
//!
//! ```
//! use rgroups::{Channel, Config, Event, Message};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
//! let (ch, mut events) = Channel::builder(Config::in_process()).name("A").connect("demo").await?;
//! ch.send(Message::multicast("hello, group")).await?; // waits when receivers are slow
//! while let Some(ev) = events.next().await {
//!     match ev {
//!         Event::View(v) => println!("members: {:?}", v.members()),
//!         Event::Message(m) => {
//!             println!("{:?}: {:?}", m.source(), m.text());
//!             break;
//!         }
//!         _ => {}
//!     }
//! }
//! ch.close().await?;
//! # Ok(()) }) }
//! ```
//!
//! With `Config::udp()` the same program finds the other members of its network.
//!
//! # What to know
//!
//! - [`docs/reference/guarantees.md`](https://github.com/rgroups/rgroups/blob/main/docs/reference/guarantees.md) lists
//!   every guarantee per stack, with its limits and the [`Event`] that signals each. In particular,
//!   messages are not replayed after a partition, and locks, counters and leaders are only safe with
//!   PRIMARY in the stack.
//! - [`Channel::send`] resolves when flow control has *accepted* the message;
//!   [`Channel::send_and_wait`] reports which members have *received* it.
//! - [`Events`] must be read: unread messages are not given back to senders as credit. That is what
//!   bounds memory everywhere without losing anything. A program may send from the loop in which it
//!   reads.
//! - Views and messages come in one stream. A message is delivered only while its sender is in the
//!   receiver's view. Delivery in the view in which it was sent requires view synchrony.
//! - The types work on any async executor; no runtime is needed. Every member has a thread of its
//!   own, so a stalled application never delays heartbeats. Without a thread:
//!   [`ChannelBuilder::connect_pumped`].
//! - Logs go through `tracing`: one line per view, warnings about what is slow, nothing per message.

mod block_on;
pub mod blocking;
mod channel;
mod config;
mod diag;
pub mod discovery;
mod driver;
mod log;
mod net;
pub mod protocol;
mod services;
mod types;

pub use block_on::block_on;
pub use channel::events::Events;
pub use channel::receiver::{Failed, Receiver};
pub use channel::{
    AckOptions, Admin, Channel, ChannelBuilder, Driver, Pump, SyncEnd, SyncLevel, SyncOutcome,
    TrySend, Views,
};
pub use config::{Config, ConfigLoader, Setting, StackFile, presets};
pub use driver::state::{State, StatePart, StateReader, StateResponder, StateWriter};
pub use driver::{Event, Step};
pub use net::bind::{
    BIND_VARIABLE, BindChoice, BindOrigin, DEFAULT_BIND_RULE, IpVersion, NetInterface,
    NoBindAddress, choose_bind_addr, interfaces,
};
pub use rgroups_core::Endpoint;
pub use services::counter::{Counter, CounterError};
pub use services::leader::{Leader, Leaders};
pub use services::lock::{Lock, LockError, LockGuard, LockHolder, LockLoss, LockStatus, Semaphore};
pub use services::{map, rpc};
pub use types::address::Address;
pub use types::codes;
pub use types::config_report::{ConfigReport, Diagnostic, Location, Severity};
pub use types::error::{CloseError, ConfigError, ConnectError, Diagnose, SendError, TrySendError};
pub use types::message::{Flags, Message, ObjectValue, Payload};
pub use types::primary_status::PrimaryStatus;
pub use types::state_error::{StateAttempt, StateError};
pub use types::stats::{
    Credit, ForeignTraffic, Gauges, Inspection, SendWindow, Stability, Stats, Suspicion, Window,
};
pub use types::view::{View, ViewDiff, ViewId};

/// The examples of the chapter on flow control are tests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/flow-control.md")]
struct FlowControlChapter;

/// Those of the chapter on partitions too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/partitions.md")]
struct PartitionChapter;

/// Those of the chapter on locks too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/locks.md")]
struct LockChapter;

/// Those of the chapter on view synchrony too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/view-synchrony.md")]
struct SynchronyChapter;

/// Those of the chapter on sends too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/sending.md")]
struct SendChapter;

/// Those of the chapter on calls too.
#[cfg(all(doctest, feature = "rpc"))]
#[doc = include_str!("../../../docs/guide/rpc.md")]
struct CallChapter;

/// Those of the chapter on maps too.
#[cfg(all(doctest, feature = "rpc"))]
#[doc = include_str!("../../../docs/guide/map.md")]
struct MapChapter;

/// And those of the chapter on states.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/state-transfer.md")]
struct StateChapter;

const _: () = {
    const fn shared<T: Send + std::marker::Sync>() {}
    shared::<Channel>();
    shared::<Message>();
    shared::<View>();
    shared::<rpc::Dispatcher>();
    const fn sent<T: Send>() {}
    sent::<Events>();
    sent::<Pump>();
};
