//! The simulator's event queue, and a model of clock drift.

use rgroups_core::{Duration, Time};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A queue of future events, ordered by time. Ties are in insertion order.
#[derive(Debug)]
pub struct EventQueue<T> {
    heap: BinaryHeap<Reverse<Entry>>,
    /// The events, which are too large to move with the entries of the heap.
    slots: Vec<Option<T>>,
    free_slots: Vec<usize>,
    /// Number of events scheduled so far.
    scheduled_count: u64,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    at: Time,
    /// Insertion index, which breaks ties between equal times.
    order: u64,
    slot: usize,
}

impl<T> Default for EventQueue<T> {
    fn default() -> Self {
        Self {
            heap: BinaryHeap::new(),
            slots: Vec::new(),
            free_slots: Vec::new(),
            scheduled_count: 0,
        }
    }
}

impl<T> EventQueue<T> {
    /// Schedules `event` for time `at`.
    pub fn schedule(&mut self, at: Time, event: T) {
        self.scheduled_count += 1;
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.heap.push(Reverse(Entry { at, order: self.scheduled_count, slot }));
    }

    /// Returns the time of the next event.
    #[must_use]
    pub fn next_event_time(&self) -> Option<Time> {
        self.heap.peek().map(|Reverse(e)| e.at)
    }

    /// Removes and returns the next event if it is due at or before `limit`.
    pub fn pop_due(&mut self, limit: Time) -> Option<(Time, T)> {
        if self.next_event_time()? > limit {
            return None;
        }
        let Reverse(Entry { at, slot, .. }) = self.heap.pop()?;
        self.free_slots.push(slot);
        Some((at, self.slots[slot].take()?))
    }
}

/// The offset and rate error of a node's clock, relative to simulated time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockDrift {
    /// The clock's reading at simulated time zero.
    pub origin: Duration,
    /// Rate error in parts per million. Negative if the clock is slow.
    pub ppm: i32,
}

impl ClockDrift {
    /// Returns the clock's reading at simulated time `now`.
    #[must_use]
    pub fn local(self, now: Time) -> Time {
        // Splitting the time avoids a 128-bit division.
        let millis = i128::from(now.0 / 1_000_000);
        let nanos = (now.0 % 1_000_000) as i64;
        let gained =
            millis * i128::from(self.ppm) + i128::from(nanos * i64::from(self.ppm) / 1_000_000);
        let reading = i128::from(now.0) + gained + self.origin.as_nanos() as i128;
        Time(u64::try_from(reading).unwrap_or(0))
    }

    /// Returns the earliest simulated time at which the clock reads at least `local`.
    #[must_use]
    pub fn global(self, local: Time) -> Time {
        let since_start = i128::from(local.0) - self.origin.as_nanos() as i128;
        let guess = since_start.max(0) * 1_000_000 / (1_000_000 + i128::from(self.ppm));
        let mut at = Time(u64::try_from(guess).unwrap_or(0).saturating_sub(2));
        // The division above rounds by less than two nanoseconds.
        while self.local(at) < local && at.0 < u64::MAX {
            at.0 += 1;
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_insertion() {
        let mut event_queue = EventQueue::default();
        event_queue.schedule(Time(5), "late");
        event_queue.schedule(Time(1), "first");
        event_queue.schedule(Time(1), "second");
        let order: Vec<_> = std::iter::from_fn(|| event_queue.pop_due(Time(9))).collect();
        assert_eq!(order, [(Time(1), "first"), (Time(1), "second"), (Time(5), "late")]);
    }

    #[test]
    fn pop_due_respects_the_limit() {
        let mut event_queue = EventQueue::default();
        event_queue.schedule(Time(5), ());
        assert_eq!(event_queue.pop_due(Time(4)), None);
        assert_eq!(event_queue.pop_due(Time(5)), Some((Time(5), ())));
    }

    #[test]
    fn global_time_inverts_local_time() {
        for ppm in [-200_000, -37, 0, 11, 300_000] {
            let drift = ClockDrift { origin: Duration::from_secs(3), ppm };
            for local in [4_000_000_000, 4_000_000_001, 77_777_777_777] {
                let at = drift.global(Time(local));
                assert!(drift.local(at) >= Time(local));
                assert!(at == Time::ZERO || drift.local(Time(at.0 - 1)) < Time(local));
            }
        }
    }
}
