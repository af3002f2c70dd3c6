//! One member's operations on locks, counters and maps, indexed for the checker.

use crate::blackbox::record::{
    CoordinationRecord, Generation, OperationId, Request, Response, Time,
};
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Default)]
pub(crate) struct CoordinationLog {
    pub(crate) operations: BTreeMap<OperationId, Operation>,
    /// When the member first reported each generation.
    pub(crate) reported: BTreeMap<Generation, Time>,
    /// When the member first reported each generation as available. A voter then has its state.
    pub(crate) available: BTreeMap<Generation, Time>,
}

pub(crate) struct Operation {
    pub(crate) id: OperationId,
    pub(crate) request: Request,
    /// The generation at the invocation.
    pub(crate) generation: Generation,
    pub(crate) start: Time,
    /// `Time::MAX` if the operation may still take effect.
    pub(crate) end: Time,
    /// `MaybeApplied` also if the operation has not completed, or if it accessed the counter or a
    /// key of a generation that has ended meanwhile.
    pub(crate) response: Response,
    /// Ends with the release, or with the last promise of the guard if that is earlier.
    pub(crate) hold: Option<Range<Time>>,
}

impl CoordinationLog {
    pub(super) fn append(&mut self, time: Time, record: CoordinationRecord) {
        match record {
            CoordinationRecord::Status { generation, available } => {
                self.reported.entry(generation).or_insert(time);
                if available {
                    self.available.entry(generation).or_insert(time);
                }
            }
            CoordinationRecord::Invoke { id, generation, request } => {
                self.reported.entry(generation).or_insert(time);
                let (start, end, response) = (time, Time::MAX, Response::MaybeApplied);
                let operation =
                    Operation { id, request, generation, start, end, response, hold: None };
                self.operations.insert(id, operation);
            }
            CoordinationRecord::Complete { id, generation, response } => {
                if let Some(generation) = generation {
                    self.reported.entry(generation).or_insert(time);
                }
                let Some(operation) = self.operations.get_mut(&id) else { return };
                let is_certain = match response {
                    Response::Granted { .. } | Response::NotApplied => true,
                    Response::MaybeApplied => false,
                    _ => generation == Some(operation.generation),
                };
                if is_certain {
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

    /// Returns whether the member has acquired a lock, used the counter and written to the map in
    /// operations that began after `time`.
    pub(crate) fn has_succeeded_since(&self, time: Time) -> bool {
        let recent = || self.operations.values().rev().take_while(|op| op.start > time);
        recent().any(|op| matches!(op.response, Response::Granted { .. }))
            && recent().any(|op| matches!(op.response, Response::Counter(_)))
            && recent().any(|op| matches!(op.response, Response::Written { .. }))
    }
}
