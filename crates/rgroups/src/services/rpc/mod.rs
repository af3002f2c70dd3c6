//! Remote procedure calls between members of a group.
//!
//! A [`Dispatcher`] serves named handlers, and calls the handlers of one member
//! ([`Dispatcher::call`]), all members ([`Dispatcher::call_all`]) or a subset
//! ([`Dispatcher::call_some`]). An RPC always completes by its deadline, with exactly one result
//! per target.
//!
//! ```
//! # #[cfg(feature = "rpc")]
//! # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
//! use rgroups::rpc::{CallOptions, Caller, Dispatcher};
//! use rgroups::{Channel, Config};
//!
//! let (ch, _events) = Channel::builder(Config::in_process()).name("A").connect("sums").await?;
//! let rpc = Dispatcher::builder(&ch)
//!     .handle("add", |_caller: Caller, (a, b): (i64, i64)| async move { Ok(a + b) })
//!     .build();
//! let sums = rpc.call_all::<_, i64>("add", (2i64, 3i64), CallOptions::default()).await?;
//! for (member, sum) in sums.ok() {
//!     println!("{member}: {sum}");
//!     assert_eq!(*sum, 5);
//! }
//! assert_eq!(sums.len(), 1); // one result per member, and this is the only member
//! # ch.close().await?;
//! # Ok(()) }) }
//! # #[cfg(not(feature = "rpc"))] fn main() {}
//! ```
//!
//! # Semantics
//!
//! - Handlers run concurrently on the tokio runtime in which the dispatcher was built, and start in
//!   arrival order. See [`DispatcherBuilder::threads`] and [`DispatcherBuilder::spawn_with`] for
//!   alternatives. A waiting handler does not block other handlers, so RPCs can nest to any depth.
//! - Each incarnation of a member executes a request at most once. After [`RpcError::Left`], or
//!   [`RpcError::Timeout`] with `sent`, the request may or may not have been executed.
//! - The deadline ([`CallOptions::timeout`]) covers the whole RPC, including waiting for flow
//!   control. It is sent with the request, and handlers can read the remaining time
//!   ([`Caller::remaining`]).
//! - Dropping the future cancels the RPC. A request that was already sent is still executed.
//! - A channel has at most one dispatcher. Without one, requests fail with
//!   [`RpcError::NoSuchMethod`]. Other messages are still delivered through
//!   [`Events`](crate::Events).
//! - [`handle`](DispatcherBuilder::handle) and `call` encode arguments and results with serde and
//!   postcard, which works only between rgroups members. The encoding has no type information, so
//!   both sides must use the same types: pass `3u32` for a `u32`. For JGroups members, use a
//!   [`ValueCall`] with [`Dispatcher::call_values`].

mod dispatcher;
mod filter;
mod ordering;
mod responses;
mod service;
mod tasks;
#[cfg(feature = "rpc")]
pub(crate) mod typed;
mod values;

pub(crate) use dispatcher::invoke;
pub use dispatcher::{Dispatcher, DispatcherBuilder, Targets};
pub use filter::Filter;
pub use responses::{CallOptions, Responses, RpcError};
pub use rgroups_core::services::rpc::Wait;
pub use service::Caller;
pub use tasks::Task;
pub use values::{JavaClass, MethodName, ValueCall};
