//! One member's operations on locks, counters and maps, indexed for the checker.

use crate::blackbox::record::{CoordinationRecord, OperationId, Request, Response, Status, Time};
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Default)]
pub(crate) struct CoordinationLog {
    pub(crate) operations: BTreeMap<OperationId, Operation>,
    /// Every status of the store that the member has reported.
    pub(crate) statuses: Vec<(Time, Status)>,
}

pub(crate) struct Operation {
    pub(crate) id: OperationId,
    pub(crate) request: Request,
    pub(crate) start: Time,
    /// `Time::MAX` if the operation may still take effect.
    pub(crate) end: Time,
    /// `MaybeApplied` also if the operation has not completed.
    pub(crate) response: Response,
    /// Ends with the release, or with the last promise of the guard if that is earlier.
    pub(crate) hold: Option<Range<Time>>,
}

impl CoordinationLog {
    pub(super) fn append(&mut self, time: Time, record: CoordinationRecord) {
        match record {
            CoordinationRecord::Status(status) => self.statuses.push((time, status)),
            CoordinationRecord::Invoke { id, request } => {
                let (start, end, response) = (time, Time::MAX, Response::MaybeApplied);
                let operation = Operation { id, request, start, end, response, hold: None };
                self.operations.insert(id, operation);
            }
            CoordinationRecord::Complete { id, response } => {
                if let Some(operation) = self.operations.get_mut(&id)
                    && response != Response::MaybeApplied
                {
                    (operation.end, operation.response) = (time, response);
                }
            }
            CoordinationRecord::Held { id, from, until } => {
                if let Some(operation) = self.operations.get_mut(&id) {
                    let hold = operation.hold.get_or_insert(from..until);
                    hold.end = hold.end.max(until);
                }
            }
            CoordinationRecord::Releasing { id } => {
                if let Some(hold) = self.operations.get_mut(&id).and_then(|op| op.hold.as_mut()) {
                    hold.end = hold.end.min(time);
                }
            }
        }
    }

    /// Returns whether the member has reported the store as ready at some time.
    pub(crate) fn has_been_ready(&self) -> bool {
        self.statuses.iter().any(|(_, status)| status.is_ready)
    }

    /// Returns whether the member has acquired a lock, used the counter and written to the map in
    /// operations that began after `time`.
    pub(crate) fn has_succeeded_since(&self, time: Time) -> bool {
        let recent = || self.operations.values().rev().take_while(|op| op.start > time);
        recent().any(|op| matches!(op.response, Response::Granted { .. }))
            && recent().any(|op| matches!(op.response, Response::Counter(_)))
            && recent().any(|op| matches!(op.response, Response::Written { .. }))
    }
}
