#![deny(unsafe_code)]
//! Reliable group communication, wire-compatible with [JGroups](http://www.jgroups.org) 5.5.
//!
//! Processes join a *cluster*, agree on its membership (*views*), and send messages to all members
//! or to one. Every surviving member receives a sender's messages in the order in which they were
//! sent, and flow control limits senders to the rate of the slowest reader. Rust and Java members
//! can share a cluster.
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
//! With `Config::udp()`, the same program discovers other members on the local network.
//!
//! # Key concepts
//!
//! - The [guarantees](https://github.com/rgroups/rgroups/blob/main/docs/reference/guarantees.md) page
//!   lists every guarantee per stack, with its limits and the [`Event`] that signals each. In
//!   particular, messages are not replayed after a partition, and locks, counters and leaders are
//!   only safe with PRIMARY in the stack.
//! - [`Channel::send`] resolves when flow control has *accepted* the message;
//!   [`Channel::send_and_wait`] reports which members have *received* it.
//! - The application must read [`Events`]. Senders regain credit only for consumed messages, which
//!   bounds memory on every member without dropping messages. It is safe to send from the loop that
//!   reads events.
//! - Views and messages arrive in one stream. A message is delivered only while its sender is in
//!   the receiver's view. Delivery in the view in which it was sent requires view synchrony.
//! - The API works on any async executor and needs no particular runtime. By default each member
//!   runs on a dedicated thread, so a stalled application never delays heartbeats. For
//!   alternatives, see [`Driver`] and [`ChannelBuilder::connect_pumped`].
//! - Logging uses `tracing`: one record per view, warnings about slow members and operations, and
//!   no record per message.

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
    BIND_VARIABLE, BindChoice, BindOrigin, IpVersion, NetInterface, NoBindAddress,
    choose_bind_addr, interfaces,
};
/// Runs a future to completion on the current thread, for programs without an async runtime.
#[doc(no_inline)]
pub use pollster::block_on;
pub use rgroups_core::Endpoint;
pub use rgroups_core::types::metadata::MetadataError;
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

/// Runs the examples of the flow control guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/flow-control.md")]
struct FlowControlChapter;

/// Runs the examples of the membership guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/membership.md")]
struct MembershipChapter;

/// Runs the examples of the partitions guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/partitions.md")]
struct PartitionChapter;

/// Runs the examples of the locks guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/locks.md")]
struct LockChapter;

/// Runs the examples of the view synchrony guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/view-synchrony.md")]
struct SynchronyChapter;

/// Runs the examples of the sending guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/sending.md")]
struct SendChapter;

/// Runs the examples of the RPC guide as doctests.
#[cfg(all(doctest, feature = "rpc"))]
#[doc = include_str!("../../../docs/guide/rpc.md")]
struct RpcChapter;

/// Runs the examples of the map guide as doctests.
#[cfg(all(doctest, feature = "rpc"))]
#[doc = include_str!("../../../docs/guide/map.md")]
struct MapChapter;

/// Runs the examples of the state transfer guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/state-transfer.md")]
struct StateChapter;

const _: () = {
    const fn assert_send_sync<T: Send + std::marker::Sync>() {}
    assert_send_sync::<Channel>();
    assert_send_sync::<Message>();
    assert_send_sync::<View>();
    assert_send_sync::<rpc::Dispatcher>();
    const fn assert_send<T: Send>() {}
    assert_send::<Events>();
    assert_send::<Pump>();
};
