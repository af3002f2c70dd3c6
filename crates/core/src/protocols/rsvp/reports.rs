//! Remembers which members the recent outcomes of sends and flushes listed as failed.
//!
//! The application can drop a future after its outcome is ready, without reading it. Each failure
//! is reported only once, so the failures in that outcome would be lost. They are looked up here
//! and reported again in the next outcome.

use crate::{OpId, Uuid};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// The number of outcomes with failures that are remembered.
const CAPACITY: usize = 1024;

/// The kind of operation that reported a failure. Sends and flushes report independently.
#[derive(Clone, Copy, Debug)]
pub(super) enum OperationKind {
    Send,
    Flush,
}

/// The latest outcomes that listed failed members.
#[derive(Debug, Default)]
pub(super) struct FailureReports(VecDeque<(OpId, OperationKind, Vec<Uuid>)>);

impl FailureReports {
    pub(super) fn record(&mut self, op: OpId, reporter: OperationKind, failed: &[Uuid]) {
        if failed.is_empty() {
            return;
        }
        if self.0.len() == CAPACITY {
            self.0.pop_front();
        }
        self.0.push_back((op, reporter, failed.to_vec()));
    }

    /// Removes and returns the report of `op`.
    pub(super) fn take(&mut self, op: OpId) -> Option<(OperationKind, Vec<Uuid>)> {
        let at = self.0.iter().rposition(|(reported, ..)| *reported == op)?;
        self.0.remove(at).map(|(_, reporter, failed)| (reporter, failed))
    }
}
