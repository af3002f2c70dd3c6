//! Counter and lock operations of simulated applications.
//!
//! *Object* is the common term for a named cluster-wide counter or lock. A held lock is identified
//! by the id (`OpId`) of the operation that acquired it, called `hold` on release. `within` is an
//! operation's timeout. An *incarnation* is one process on a simulated host, from its start to its
//! exit. `record` adds an event to the history that the invariant checkers read.

use super::{Cluster, SimEvent};
use crate::connections::Incarnation;
use crate::history::{EventKind, ObjectOperation, ObjectRequest, ObjectResult};
use rgroups_core::services::counter::{CounterAction, CounterCall};
use rgroups_core::services::lock::{Acquire, LockName, Release};
use rgroups_core::{Duration, OpId, OpResult, ServiceRequest};

/// The first operation id of counter and lock operations. Each kind of operation has its own id
/// range.
const OBJECT_OP_BASE: u64 = 1 << 42;

/// Returns whether `op` is a counter or lock operation.
pub(super) fn is_object_op(op: OpId) -> bool {
    op.0 >= OBJECT_OP_BASE
}

/// Returns the zero-based index of the counter or lock operation `op` within the run.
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
        let op = self.begin_object_op(name, counter, ObjectRequest::Counter(action), within)?;
        let call = CounterCall { name: counter.into(), initial: 0, action };
        self.command(name, call.command(op, Some(within)));
        Some(op)
    }

    /// Acquires `lock` at `name`, and releases it after `hold`. Returns `None` if `name` is not
    /// running. The result is recorded as [`EventKind::ObjectOpEnded`].
    pub fn lock(
        &mut self,
        name: &str,
        lock: &str,
        within: Duration,
        hold: Duration,
    ) -> Option<OpId> {
        let op = self.begin_object_op(name, lock, ObjectRequest::Lock { hold }, within)?;
        self.lock_hold_times.insert(op, hold);
        let name_of_lock = LockName { name: lock.into(), permits: None };
        let acquire = Acquire { name: name_of_lock, wait: !within.is_zero() };
        self.command(name, acquire.command(op, Some(within)));
        Some(op)
    }

    fn begin_object_op(
        &mut self,
        name: &str,
        object: &str,
        request: ObjectRequest,
        within: Duration,
    ) -> Option<OpId> {
        let incarnation = self.incarnation(name)?;
        let op = OpId(OBJECT_OP_BASE + self.object_ops);
        self.object_ops += 1;
        let call = ObjectOperation { op, object: object.into(), request, within };
        self.record(Some(incarnation), EventKind::ObjectOpStarted(call));
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            process.object_ops.insert(op);
        }
        Some(op)
    }

    /// Records the result of an operation, and schedules the release of an acquired lock.
    pub(super) fn object_op_ended(&mut self, incarnation: Incarnation, op: OpId, result: OpResult) {
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            process.object_ops.remove(&op);
        }
        let hold = self.lock_hold_times.remove(&op);
        let result = match hold {
            Some(_) => {
                ObjectResult::Locked(result.output::<Acquire>().unwrap_or_else(|e| Err(e.into())))
            }
            None => ObjectResult::Counted(
                result.output::<CounterCall>().unwrap_or_else(|e| Err(e.into())),
            ),
        };
        if let (ObjectResult::Locked(Ok(_)), Some(hold)) = (&result, hold) {
            let at = self.now + hold;
            self.event_queue.schedule(at, SimEvent::ReleaseLock(incarnation, op));
        }
        self.record(Some(incarnation), EventKind::ObjectOpEnded(op, result));
    }

    /// Releases a lock whose hold time has elapsed, if the process is still running.
    pub(super) fn release_lock(&mut self, incarnation: Incarnation, hold: OpId) {
        let delay = self.settings.turn_delay;
        let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) else {
            return;
        };
        process.commands.push_back(Release { hold }.detached());
        self.record(Some(incarnation), EventKind::LockReleased(hold));
        self.wake(incarnation, delay);
    }
}
