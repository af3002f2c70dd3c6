//! COUNTER operations of simulated applications.

use super::Cluster;
use crate::connections::Incarnation;
use crate::history::{EventKind, ObjectOperation};
use rgroups_core::services::counter::CounterAction;
use rgroups_core::services::counter::CounterCall;
use rgroups_core::{Duration, OpId, OpResult, ServiceRequest};

/// The first operation id of counter operations. Each kind of operation has its own id range.
const OBJECT_OP_BASE: u64 = 1 << 42;

/// Returns whether `op` is a counter operation.
pub(super) fn is_object_op(op: OpId) -> bool {
    op.0 >= OBJECT_OP_BASE
}

/// Returns the zero-based index of the counter operation `op` within the run.
#[must_use]
pub fn object_op_index(op: OpId) -> u64 {
    op.0 - OBJECT_OP_BASE
}

impl Cluster {
    /// Starts an operation on `counter` at `name`. Returns `None` if `name` is not running. The
    /// result is recorded as [`EventKind::ObjectOpEnded`].
    pub fn count(
        &mut self,
        name: &str,
        counter: &str,
        action: CounterAction,
        within: Duration,
    ) -> Option<OpId> {
        let incarnation = self.incarnation(name)?;
        let op = OpId(OBJECT_OP_BASE + self.object_ops);
        self.object_ops += 1;
        let started = ObjectOperation { op, object: counter.into(), action, within };
        self.record(Some(incarnation), EventKind::ObjectOpStarted(started));
        self.member_of(incarnation)?.process.as_mut()?.object_ops.insert(op);
        let call = CounterCall { name: counter.into(), initial: 0, action };
        self.command(name, call.command(op, Some(within)));
        Some(op)
    }

    /// Records the result of an operation.
    pub(super) fn object_op_ended(&mut self, incarnation: Incarnation, op: OpId, result: OpResult) {
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            process.object_ops.remove(&op);
        }
        let result = result.output::<CounterCall>().unwrap_or_else(|e| Err(e.into()));
        self.record(Some(incarnation), EventKind::ObjectOpEnded(op, result));
    }
}
