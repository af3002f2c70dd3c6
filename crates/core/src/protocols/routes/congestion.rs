//! Sheds the requests of a route that carries fewer than its callers send (docs/internals/routing.md).
//!
//! In such a queue, each request would leave just before its deadline, and none would arrive in time. The rule
//! is that of the target's own queues: a burst may use all its time, and a standing queue only half.

use crate::Time;
use crate::types::deadline::Deadline;
use crate::types::patience::Patience;

/// The number of cancellations from which the callers' own timeout is estimated.
const PATIENCE_SAMPLES: u32 = 16;

/// A period in which the queue of a stream has not been empty.
#[derive(Debug)]
pub(super) struct Congestion {
    since: Time,
    last_admission: Time,
    patience: Patience<PATIENCE_SAMPLES>,
}

impl Congestion {
    pub(super) fn new(now: Time) -> Self {
        Self { since: now, last_admission: now, patience: Patience::default() }
    }

    /// Returns whether the first request, whose turn has come, should still be sent.
    pub(super) fn admits(&mut self, deadline: Deadline, now: Time) -> bool {
        let Deadline { at, timeout } = self.patience.shorten(deadline);
        // A burst that meets its deadlines has drained within their timeout.
        let is_standing = now.since(self.since) >= timeout;
        let is_admitted = if is_standing { at.since(now) > timeout / 2 } else { now < deadline.at };
        if is_admitted {
            self.last_admission = now;
        }
        is_admitted
    }

    /// Records that the caller has cancelled the first request.
    pub(super) fn note_cancellation(&mut self, deadline: Deadline, now: Time) {
        self.patience.record(deadline, self.last_admission, now);
    }
}
