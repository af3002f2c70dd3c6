//! Flush operations of simulated applications.
//!
//! Each kind of operation has its own range of `OpId`s, so that results can be told apart.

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
