//! Remembers which members the recent outcomes of sends and flushes listed as failed.
//!
//! The application can drop a future after its outcome is ready, without reading it. Each failure
//! is reported only once, so the failures in that outcome would be lost. They are looked up here
//! and reported again in the next outcome.

use crate::{OpId, Uuid, VecMap, View};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// The number of outcomes with failures that are remembered exactly.
const CAPACITY: usize = 1024;

/// The kind of operation that reported a failure. Sends and flushes report independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OperationKind {
    Send,
    Flush,
}

/// The latest outcomes that listed failed members.
#[derive(Debug, Default)]
pub(super) struct FailureReports {
    recent: VecDeque<(OpId, OperationKind, Vec<Uuid>)>,
    /// For the older outcomes, the latest operation that listed each member. Any operation up to that
    /// one may have listed it too.
    older: VecMap<(OperationKind, Uuid), OpId>,
}

impl FailureReports {
    pub(super) fn record(&mut self, op: OpId, kind: OperationKind, failed: &[Uuid]) {
        if failed.is_empty() {
            return;
        }
        self.recent.push_back((op, kind, failed.to_vec()));
        for (op, kind, failed) in self.recent.drain(..self.recent.len().saturating_sub(CAPACITY)) {
            for member in failed {
                self.older
                    .entry((kind, member))
                    .and_modify(|last| *last = op.max(*last))
                    .or_insert(op);
            }
        }
    }

    /// Removes the report of `op`, and returns the failures that it may have listed.
    pub(super) fn take(&mut self, op: OpId) -> Vec<(OperationKind, Uuid)> {
        let at = self.recent.iter().rposition(|(reported, ..)| *reported == op);
        match at.and_then(|at| self.recent.remove(at)) {
            Some((_, kind, failed)) => failed.into_iter().map(|member| (kind, member)).collect(),
            None => {
                self.older.iter().filter(|(_, last)| op <= **last).map(|(key, _)| *key).collect()
            }
        }
    }

    pub(super) fn forget_departed(&mut self, view: &View) {
        self.older.retain(|(_, member), _| view.contains(*member));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    #[test]
    fn failure_is_reported_again_after_many_later_ones() {
        let mut reports = FailureReports::default();
        reports.record(OpId(1), OperationKind::Send, &[id(1)]);
        for n in 0..CAPACITY as u64 {
            reports.record(OpId(10 + n), OperationKind::Flush, &[id(2)]);
        }
        assert_eq!(reports.take(OpId(1)), [(OperationKind::Send, id(1))]);
        assert_eq!(reports.take(OpId(2)), []);
    }
}
