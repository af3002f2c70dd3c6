//! The delivery path, which all [routes](rgroups_core::wire::route::Route) share
//! (docs/internals/flow-control.md).
//!
//! The [`Router`] appends each message to the [queue] of its route. Every reader of the route has an
//! [`Inbox`] with a cursor in that queue. A [`Reader`] takes the message from there, and holds a
//! [claim](receipt) on it until the application has finished with it. Only then does the stack return
//! its credit and acknowledge it.

mod backlog_index;
mod cohort;
mod held_credit;
mod inbox;
mod item;
mod limits;
mod queue;
mod reader;
mod reader_drain;
mod receipt;
mod router;
mod routes;
mod share;
mod snapshot_role;
mod stalled_readers;
mod wake_pacer;

pub(crate) use inbox::{Inbox, Progress};
pub(crate) use item::{Item, SnapshotRequest};
pub(crate) use limits::InboxLimits;
pub(crate) use queue::ExemptCharge;
pub(crate) use reader::{Delivery, PendingRead, Reader};
pub(crate) use reader_drain::ReaderDrain;
pub use receipt::Receipt;
pub(crate) use receipt::{Queued, Uncharged};
pub(crate) use router::Router;
pub(crate) use routes::Routes;
pub(crate) use snapshot_role::SnapshotRole;
pub(crate) use stalled_readers::{Excused, StalledReaders, WaitingSenders};

/// A sender, and whether the stream is its multicasts or its unicasts.
pub(crate) type Source = (rgroups_core::Uuid, bool);
