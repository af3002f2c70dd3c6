//! The delivery path, which all [routes](rgroups_core::wire::route::Route) share
//! (docs/internals/flow-control.md).
//!
//! The [`Router`] passes each message to the [`Inbox`] of every reader of its route. A [`Reader`]
//! takes it from there, and holds a [claim](receipt) on it until the application has finished with
//! it. Only then does the stack return its credit and acknowledge it.

mod early_gaps;
mod inbox;
mod item;
mod reader;
mod receipt;
mod router;
mod routes;
mod stalled_reader;

pub(crate) use inbox::{Inbox, InboxLimits, SnapshotRole};
pub(crate) use item::{Item, SnapshotRequest};
pub(crate) use reader::{Delivery, Reader};
pub use receipt::Receipt;
pub(crate) use router::{COPY_BELOW, Router};
pub(crate) use routes::Routes;

/// A sender, and whether the stream is its multicasts or its unicasts.
pub(crate) type Source = (rgroups_core::Uuid, bool);
