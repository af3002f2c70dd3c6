//! How many calls of one method a caller may have pending at one worker (docs/internals/sharing-work.md).
//!
//! The *window* estimates the worker's slots that this caller gets. A refusal shrinks it, and only time lets
//! it grow. The number of refusals therefore does not depend on the load, which is the budget for retries.

use std::time::Duration;

use rgroups_core::Time;
use rgroups_core::services::rpc::Queueing;

/// The time without a refusal after which the window may grow.
const GROWTH_INTERVAL: Duration = Duration::from_millis(250);
/// The least time from a request that was refused although it could wait to the next such request.
const QUEUEING_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a worker may get another request, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Room {
    /// It is believed to have a free slot.
    Free,
    /// The request finds out whether it has more slots than its window.
    Probe,
    /// The request waits there, so that the next free slot does not idle for a round trip.
    Queue,
}

impl Room {
    pub(super) fn queueing(self) -> Queueing {
        match self {
            Self::Free | Self::Probe => Queueing::None,
            Self::Queue => Queueing::Brief,
        }
    }
}

#[derive(Debug)]
pub(super) struct WorkerWindow {
    pending: usize,
    size: usize,
    /// The probes that may be sent now, and after the next interval.
    probes: usize,
    next_probes: usize,
    grows_at: Time,
    may_queue_at: Time,
}

impl WorkerWindow {
    pub(super) fn new() -> Self {
        let now = Time::ZERO;
        Self { pending: 0, size: 0, probes: 0, next_probes: 1, grows_at: now, may_queue_at: now }
    }

    pub(super) fn pending(&self) -> usize {
        self.pending
    }

    /// Lets the window grow if that is due. Unless calls have to wait, it returns to the method's `limit`.
    pub(super) fn grow(&mut self, limit: usize, has_backlog: bool, now: Time) {
        if now < self.grows_at {
            return;
        }
        if !has_backlog || self.grows_at == Time::ZERO {
            self.size = self.size.max(limit);
        } else if self.probes == 0 {
            self.probes = self.next_probes;
            self.next_probes = self.next_probes.saturating_mul(2);
        }
        self.grows_at = now + GROWTH_INTERVAL;
    }

    pub(super) fn room(&self, now: Time) -> Option<Room> {
        if self.pending < self.size {
            Some(Room::Free)
        } else if self.probes > 0 {
            Some(Room::Probe)
        } else if self.pending == self.size && now >= self.may_queue_at {
            Some(Room::Queue)
        } else {
            None
        }
    }

    pub(super) fn start(&mut self, room: Room) {
        self.pending += 1;
        if room == Room::Probe {
            self.probes -= 1;
            self.size = self.size.saturating_add(1);
        }
    }

    pub(super) fn finish(&mut self) {
        self.pending = self.pending.saturating_sub(1);
    }

    /// Records that the worker has not run a finished request, which was sent at `sent`.
    pub(super) fn shrink(&mut self, room: Room, sent: Time, now: Time) {
        self.size = self.size.saturating_sub(1).min(self.pending);
        self.probes = 0;
        self.next_probes = 1;
        self.grows_at = now + GROWTH_INTERVAL;
        if room == Room::Queue {
            self.may_queue_at = sent + QUEUEING_INTERVAL;
        }
    }
}
