#![deny(unsafe_code)]
// This lint finds unstable types in stable signatures.
#![warn(unnameable_types)]
// Unstable types are declared `pub`, and exported only with their feature.
#![cfg_attr(not(feature = "unstable"), allow(unreachable_pub))]
//! Clustering and reliable group communication, wire-compatible with
//! [JGroups](http://www.jgroups.org) 5.5.
//!
//! Processes join a cluster and track its membership in [`View`]s. One [`Channel`] provides
//! publish/subscribe, RPC, distributed locks, leader election, counters and replicated maps,
//! without a broker or a separate server.
//!
//! ```
//! use rgroups::topic::Item;
//! use rgroups::{Channel, Config};
//! use std::time::Duration;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let channel = Channel::builder(Config::in_process()).voters(1).join("shop").await?;
//!
//!     let changed = channel.topic::<String>("changed");
//!     let mut changes = changed.subscribe().await;
//!
//!     let prices = channel.map::<String, u64>("prices");
//!     prices.put("tea".into(), 3).await?;
//!     changed.publish(&"tea".into()).await?;
//!
//!     if let Some(Item::Message(change)) = changes.next().await {
//!         assert_eq!(prices.get(&change.value).await?, Some(3));
//!     }
//!     Ok(channel.shutdown(Duration::from_secs(10)).await?)
//! }
//! ```
//!
//! For three processes on a network, use [`Config::udp`] or [`ChannelBuilder::seeds`], and
//! `voters(3)`. The guide starts with a
//! [tutorial](https://github.com/rgroups/rgroups/blob/main/docs/guide/tutorial.md).
//!
//! # Overview
//!
//! | task | API |
//! |---|---|
//! | join and leave | [`ChannelBuilder::join`], [`Channel::shutdown`] |
//! | membership | [`Channel::views`], [`ChannelBuilder::metadata`] |
//! | publish/subscribe | [`topic`] |
//! | remote procedure calls | [`rpc`] |
//! | jobs for any worker, and state by key | [`Channel::call_any`], [`shards`] |
//! | coordination | [`Lock`], [`Semaphore`], [`Election`], [`Counter`], [`Map`] |
//! | health checks and Prometheus metrics | [`Monitor`] (cargo features `metrics` and `axum`) |
//! | authentication and encryption | [`security`] |
//! | raw messages and events | [`ChannelBuilder::connect`], [`Channel::send`], [`Events`] |
//! | a counter or map shared with Java members | `rgroups::jgroups` (cargo feature `jgroups-objects`) |
//! | tests with partitions and crashes, in virtual time | `rgroups::testing` (cargo feature `testing`) |
//!
//! # Key concepts
//!
//! - Coordination needs [voters](ChannelBuilder::voters), which replicate its state with Raft, in
//!   memory or in [data directories](ChannelBuilder::data_dir). Messages need none.
//! - Every surviving member receives a sender's messages once and in order. Messages are not
//!   replayed after a partition; a subscription reports a [`Gap`](topic::Gap) instead.
//! - [`Channel::send`] and [`Topic::publish`](topic::Topic::publish) resolve when flow control has
//!   accepted the message. [`Topic::publish_and_wait`](topic::Topic::publish_and_wait),
//!   [`Channel::send_and_wait`] and [`Channel::flush`] report which members have consumed it.
//! - Senders run at the pace of the slowest reader, which bounds memory without dropping messages.
//!   Read every [`Subscription`](topic::Subscription) and [`Events`], or drop it.
//! - RPC handlers and leader jobs run on the caller's tokio runtime. So do the protocols, but a
//!   standby thread takes over if it stalls ([`Driver`]), so that heartbeats are never delayed.
//!   Programs without a runtime can use [`block_on`].
//! - Logging uses `tracing`: one record per view, warnings about slow members and operations, and
//!   no record per message.
//! - The [guarantees](https://github.com/rgroups/rgroups/blob/main/docs/reference/guarantees.md) page
//!   lists every guarantee, with its limits and the signal of each.
//!
//! # Stability
//!
//! The cargo feature `unstable` adds items that expose the implementation, and that may change in any
//! release. To read their documentation, enable it and run `cargo doc -p rgroups`.
//!
//! - Custom layers and backends: the modules `protocol` and `discovery`, and AUTH tokens.
//! - Decoders of Java classes: `ChannelBuilder::decoders`, and the reader and writer of [`streamable`].
//! - What the `rgroups` command uses for diagnosis, such as `Channel::inspect` and `Config::explain`.

// The module `shards` names this crate as any user does, which shows that it needs only the public API.
#[cfg(feature = "store")]
extern crate self as rgroups;

mod channel;
pub mod codec;
mod config;
mod coop;
mod copier;
mod diag;
#[cfg(feature = "unstable")]
pub mod discovery;
#[cfg(not(feature = "unstable"))]
#[allow(unused_imports, reason = "the module exports them with the feature")]
mod discovery;
mod driver;
mod log;
mod net;
mod panic;
mod process;
#[cfg(feature = "unstable")]
pub mod protocol;
pub mod security;
mod services;
#[cfg(feature = "store")]
pub mod shards;
pub mod streamable;
mod sync;
#[cfg(feature = "testing")]
pub mod testing;
mod types;
mod watch;

pub use channel::events::Events;
pub use channel::{
    AckOptions, AnnotationsTooLarge, Channel, ChannelBuilder, DrainGuard, Driver, Pump, RoleViews,
    ShutdownGuard, SyncEnd, SyncLevel, SyncOutcome, Views,
};
pub use config::{Config, ConfigLoader};
pub use coop::block_on;
pub use driver::app_tasks::task_id::{separate_task, with_task_id};
pub use driver::delivery::Receipt;
pub use driver::state::{State, StatePart, StateReader, StateResponder, StateWriter};
pub use driver::{Event, Step};
pub use process::after_fork;
pub use rgroups_core::Endpoint;
pub use rgroups_core::types::metadata::MetadataError;
#[cfg(feature = "store")]
pub use services::coordination::{
    Campaign, ConflictingStore, CoordinationError, CoordinationErrorKind, Counter, Election,
    EntryGuard, JobFailure, Leader, Leaders, Listing, Lock, LockGuard, LockHolder, LockLoss,
    LockStatus, Map, MapChanges, MapEvent, MapReplica, Page, PageCursor, ParseStoreIdError,
    Semaphore, StoreBackup, StoreCopy, StoreId, StoreObject, StoreObjectKind, StoreObjectState,
    StoreObjects, StoreRole, StoreStatus, StoreStatuses, Transaction, TransactionOutcome,
    Versioned, Voter,
};
#[cfg(feature = "jgroups-objects")]
pub use services::jgroups;
pub use services::monitor::{Health, Monitor};
pub use services::observer::{ObservedView, Observer};
pub use services::{fork, rpc, topic};
pub use types::address::Address;
pub use types::config_report::ConfigReport;
pub use types::diagnose::Diagnose;
pub use types::error::{
    CloseError, ConfigError, ConnectError, ObserveError, SendError, TrySendError,
};
pub use types::eviction::{EvictError, Evicted, Eviction};
pub use types::headers::Headers;
pub use types::member_report::{Availability, NotReady};
pub use types::message::{Flags, Message, ObjectValue, Payload};
pub use types::state_error::{StateAttempt, StateError};
pub use types::stats::{Gauges, SendWindow, Stats};
pub use types::view::{View, ViewDiff, ViewId};

#[cfg(feature = "unstable")]
pub use channel::Admin;
#[cfg(feature = "unstable")]
pub use config::{Setting, StackFile, presets, registry};
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) use net::bind::BindChoice;
#[cfg(feature = "unstable")]
pub use net::bind::{
    BIND_VARIABLE, BindOrigin, IpVersion, NetInterface, NoBindAddress, choose_bind_addr, interfaces,
};
#[cfg(feature = "unstable")]
pub use net::sockopt::{report_refusal_immediately, set_dont_fragment};
#[cfg(feature = "unstable")]
pub use process::{PerProcess, fork_generation};
#[cfg(feature = "unstable")]
pub use rgroups_core::plan::Tier;
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) use types::codes;
#[cfg(feature = "unstable")]
pub use types::config_report::Location;
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) use types::config_report::{Diagnostic, Severity};
#[cfg(feature = "unstable")]
pub use types::member_report::{Directions, PeerReport, StoreReport, TopicReport};
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) use types::member_report::{MemberReport, Removal, ViewChange};
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) use types::stats::{Credit, Inspection};
#[cfg(feature = "unstable")]
pub use types::stats::{ForeignTraffic, Stability, Suspicion, Window};

/// Runs the examples of the README and the guide as doctests.
#[cfg(all(doctest, feature = "_guide"))]
mod guide {
    #[doc = include_str!("../../../README.md")]
    struct Readme;
    #[doc = include_str!("../../../docs/README.md")]
    struct Introduction;
    #[doc = include_str!("../../../docs/guide/from-redis-nats-etcd.md")]
    struct FromRedisNatsEtcd;
    #[doc = include_str!("../../../docs/guide/tutorial.md")]
    struct Tutorial;
    #[doc = include_str!("../../../docs/guide/sharing-work.md")]
    struct SharingWork;
    #[doc = include_str!("../../../docs/guide/recipes/singleton-job.md")]
    struct SingletonJob;
    #[doc = include_str!("../../../docs/guide/recipes/state-machine.md")]
    struct StateMachine;
    #[doc = include_str!("../../../docs/guide/building-a-service.md")]
    struct BuildingAService;
    #[doc = include_str!("../../../docs/guide/configuration.md")]
    struct Configuration;
    #[doc = include_str!("../../../docs/guide/coordination.md")]
    struct Coordination;
    #[doc = include_str!("../../../docs/guide/discovery.md")]
    struct Discovery;
    #[doc = include_str!("../../../docs/guide/drivers.md")]
    struct Drivers;
    #[doc = include_str!("../../../docs/guide/extending.md")]
    struct Extending;
    #[doc = include_str!("../../../docs/guide/flow-control.md")]
    struct FlowControl;
    #[doc = include_str!("../../../docs/guide/java.md")]
    struct Java;
    #[doc = include_str!("../../../docs/guide/membership.md")]
    struct Membership;
    #[doc = include_str!("../../../docs/guide/networks.md")]
    struct Networks;
    #[doc = include_str!("../../../docs/guide/operations.md")]
    struct Operations;
    #[doc = include_str!("../../../docs/guide/partitions.md")]
    struct Partitions;
    #[doc = include_str!("../../../docs/guide/rpc.md")]
    struct Rpc;
    #[doc = include_str!("../../../docs/guide/security.md")]
    struct Security;
    #[doc = include_str!("../../../docs/guide/sending.md")]
    struct Sending;
    #[doc = include_str!("../../../docs/guide/state-transfer.md")]
    struct StateTransfer;
    #[doc = include_str!("../../../docs/guide/testing.md")]
    struct Testing;
    #[doc = include_str!("../../../docs/guide/topics.md")]
    struct Topics;
    #[doc = include_str!("../../../docs/guide/total-order.md")]
    struct TotalOrder;
    #[doc = include_str!("../../../docs/guide/view-synchrony.md")]
    struct ViewSynchrony;
}

const _: () = {
    const fn assert_send_sync<T: Send + std::marker::Sync>() {}
    assert_send_sync::<Channel>();
    assert_send_sync::<Message>();
    assert_send_sync::<View>();
    assert_send_sync::<topic::Topic<u8>>();
    #[cfg(feature = "store")]
    assert_send_sync::<(Map<u8, u8>, LockGuard)>();
    const fn assert_send<T: Send>() {}
    assert_send::<Events>();
    assert_send::<Pump>();
};
