//! The loops that wait between the turns of a [`Member`](super::Member).
//!
//! Each member has a [`thread`], which can [lend](lender) it to a task of the application's tokio
//! runtime.

#[cfg_attr(not(unix), expect(dead_code, reason = "only Unix lends a member to a runtime"))]
pub(super) mod lender;
#[cfg(unix)]
pub(crate) mod task;
pub(crate) mod thread;
