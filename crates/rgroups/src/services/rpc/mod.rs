//! Remote procedure calls between members of a group (JGroups `RpcDispatcher`).
//!
//! A [`Method`] defines the name and the types for both sides. Handlers are registered on the
//! builder, and the channel calls one member ([`Channel::call`](crate::Channel::call)), all members
//! ([`Channel::call_all`](crate::Channel::call_all)) or some
//! ([`Channel::call_many`](crate::Channel::call_many)). An RPC always completes by its deadline,
//! with exactly one result per target. To divide work, call any member that serves the method
//! ([`Channel::call_any`](crate::Channel::call_any)).
//!
//! ```
//! use rgroups::rpc::Method;
//! use rgroups::{Channel, Config};
//!
//! const DIVIDE: Method<(i64, i64), i64, String> = Method::new("divide");
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let channel = Channel::builder(Config::in_process())
//!     .serve(DIVIDE, |_caller, (a, b)| async move {
//!         a.checked_div(b).ok_or_else(|| "division by zero".to_owned())
//!     })
//!     .join("calculator")
//!     .await?;
//! assert_eq!(channel.call(channel.address(), DIVIDE, &(6, 3)).await?, 2);
//! for (member, result) in channel.call_all(DIVIDE, &(1, 0)).await? {
//!     println!("{member}: {result:?}");
//! }
//! # Ok(()) }
//! ```
//!
//! # Semantics
//! - Handlers run concurrently on the tokio runtime in which the channel joined. Beyond a method's
//!   [limit](Method::limit), requests wait at the target. Those that would wait too long for their
//!   deadline are refused with [`RpcError::Overloaded`]. Other methods are not affected.
//! - Each incarnation of a member executes a request at most once. After [`RpcError::Left`], or
//!   [`RpcError::Timeout`] with `sent`, the request may or may not have been executed.
//!   [`RpcError::may_have_applied`] tells whether a retry is safe.
//! - The deadline ([`CallOptions::timeout`]) covers the whole RPC, including waiting for flow
//!   control. It is sent with the request, and handlers can read the remaining time
//!   ([`Caller::remaining`]). An expired request is not started, and a running handler is cancelled
//!   unless its method [runs to completion](Method::run_to_completion). A one-way call
//!   ([`Wait::None`]) has no deadline once flow control has accepted it.
//! - Dropping the future cancels the RPC. A target discards the request unless its handler has started.
//! - A [shutdown](crate::Channel::shutdown) finishes the running handlers, and refuses other awaited requests
//!   with [`RpcError::ShuttingDown`].
//! - Typed methods work only between rgroups members. For JGroups members, use a [`ValueCall`] with
//!   [`Channel::call_values`](crate::Channel::call_values).

mod adaptive_lifo;
mod any;
mod client;
mod dispatcher;
mod executor;
mod filter;
mod method;
mod one_way;
mod pool;
mod pools;
mod queue;
mod reply_gate;
mod request;
mod responses;
mod scheduler;
mod server;
mod service;
mod targets;
mod values;
mod worker_window;
mod workers;

pub(crate) use client::call_service;
#[cfg(feature = "jgroups-objects")]
pub(crate) use client::{Callee, invoke};
pub use filter::Filter;
pub use method::{CallError, HandlerError, Method};
pub use responses::{CallOptions, Responses, RoutedOptions, RpcError};
pub use rgroups_core::services::rpc::Wait;
pub use service::Caller;
pub use targets::Targets;
pub use values::{JavaClass, MethodName, ValueCall};
