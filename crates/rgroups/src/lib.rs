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
//! - [`docs/guarantees.md`](https://github.com/rgroups/rgroups/blob/main/docs/guarantees.md) lists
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

mod address;
mod block_on;
pub mod blocking;
mod channel;
pub mod codes;
mod command_queue;
mod config;
mod counter;
mod diag;
mod driver;
mod error;
mod event_queue;
mod events;
mod leader;
mod lock;
pub mod map;
mod message;
mod net;
mod primary_status;
mod receiver;
pub mod rpc;
mod shared;
mod size_limits;
mod state;
mod stats;
mod view;

pub use address::Address;
pub use block_on::block_on;
pub use channel::AckOptions;
pub use channel::Admin;
pub use channel::Channel;
pub use channel::ChannelBuilder;
pub use channel::SyncEnd;
pub use channel::SyncLevel;
pub use channel::SyncOutcome;
pub use channel::TrySend;
pub use channel::Views;
pub use config::Config;
pub use config::ConfigLoader;
pub use config::ConfigReport;
pub use config::Diagnostic;
pub use config::Location;
pub use config::Setting;
pub use config::Severity;
pub use config::StackFile;
pub use config::presets;
pub use counter::Counter;
pub use counter::CounterError;
pub use driver::Pump;
pub use error::CloseError;
pub use error::ConfigError;
pub use error::ConnectError;
pub use error::Diagnose;
pub use error::SendError;
pub use error::TrySendError;
pub use events::Event;
pub use events::Events;
pub use leader::Leader;
pub use leader::Leaders;
pub use lock::Lock;
pub use lock::LockError;
pub use lock::LockGuard;
pub use lock::LockHolder;
pub use lock::LockLoss;
pub use lock::LockStatus;
pub use lock::Semaphore;
pub use message::Flags;
pub use message::Message;
pub use message::ObjectValue;
pub use message::Payload;
pub use net::bind::BIND_VARIABLE;
pub use net::bind::BindChoice;
pub use net::bind::BindOrigin;
pub use net::bind::DEFAULT_BIND_RULE;
pub use net::bind::IpVersion;
pub use net::bind::NetInterface;
pub use net::bind::NoBindAddress;
pub use net::bind::choose_bind_addr;
pub use net::bind::interfaces;
pub use primary_status::PrimaryStatus;
pub use receiver::Failed;
pub use receiver::Receiver;
pub use state::State;
pub use state::StateAttempt;
pub use state::StateError;
pub use state::StatePart;
pub use state::StateReader;
pub use state::StateResponder;
pub use state::StateWriter;
pub use stats::Credit;
pub use stats::ForeignTraffic;
pub use stats::Gauges;
pub use stats::Inspection;
pub use stats::SendWindow;
pub use stats::Stability;
pub use stats::Stats;
pub use stats::Suspicion;
pub use stats::Window;
pub use view::View;
pub use view::ViewDiff;
pub use view::ViewId;

/// The protocols, for those who write their own. The shape may change.
#[doc(hidden)]
pub use rgroups_core as core;

/// The examples of the chapter on flow control are tests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/flow-control.md")]
struct FlowControlChapter;

/// Those of the chapter on partitions too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/partitions.md")]
struct PartitionChapter;

/// Those of the chapter on locks too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/locks.md")]
struct LockChapter;

/// Those of the chapter on view synchrony too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/view-synchrony.md")]
struct SynchronyChapter;

/// Those of the chapter on sends too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/what-a-send-means.md")]
struct SendChapter;

/// Those of the chapter on calls too.
#[cfg(all(doctest, feature = "rpc"))]
#[doc = include_str!("../../../docs/rpc.md")]
struct CallChapter;

/// Those of the chapter on maps too.
#[cfg(all(doctest, feature = "rpc"))]
#[doc = include_str!("../../../docs/map.md")]
struct MapChapter;

/// And those of the chapter on states.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/state-transfer.md")]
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
