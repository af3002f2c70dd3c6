//! Flush operations of simulated applications.
//!
//! A *flush* is an application operation that waits until all members have consumed the multicasts
//! that any member sent before it. The stack reports its result under its `OpId`; each kind of
//! operation has its own id range, so that results can be told apart. An *incarnation* is one
//! process on a simulated host, from its start to its exit.

use super::Cluster;
use crate::history::EventKind;
use rgroups_core::{Command, Duration, OpId};
use std::ops::Range;

/// The operation ids of flushes.
const FLUSH_OP_IDS: Range<u64> = 1 << 39..1 << 40;

pub(super) fn is_flush(op: OpId) -> bool {
    FLUSH_OP_IDS.contains(&op.0)
}

impl Cluster {
    /// Calls `flush` on the named member. Returns `None` if it is not running.
    pub fn flush(&mut self, name: &str, timeout: Option<Duration>) -> Option<OpId> {
        let incarnation = self.incarnation(name)?;
        let op = OpId(FLUSH_OP_IDS.start + self.flushes);
        self.flushes += 1;
        self.record(Some(incarnation), EventKind::FlushStarted(op, timeout));
        self.command(name, Command::Flush { op, timeout });
        Some(op)
    }
}
