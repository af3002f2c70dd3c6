//! The timers of all layers of a stack. Timers fire in deadline order, and in the order of arming
//! if their deadlines are equal. Arming a timer again replaces its deadline.

use crate::Time;
use alloc::collections::BTreeMap;

/// Identifies a timer within its layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerKey(pub u64);

/// All timers of a stack.
#[derive(Debug, Default)]
pub struct Timers {
    /// The (layer, key) of each timer, by (deadline, arming order).
    due: BTreeMap<(Time, u64), (usize, TimerKey)>,
    /// The reverse index of `due`.
    armed: BTreeMap<(usize, TimerKey), (Time, u64)>,
    /// The arming order of the next timer.
    next: u64,
    /// The first deadline in `due`, which is read several times per turn.
    earliest: Option<Time>,
}

impl Timers {
    /// Arms `(layer, key)` for `at`, replacing any other deadline. An unchanged deadline keeps its
    /// position, so that a timer that is due still fires in this turn (one event-loop iteration).
    pub fn arm(&mut self, layer: usize, key: TimerKey, at: Time) {
        if self.armed(layer, key) == Some(at) {
            return;
        }
        self.disarm(layer, key);
        let slot = (at, self.next);
        self.next += 1;
        self.due.insert(slot, (layer, key));
        self.armed.insert((layer, key), slot);
        self.earliest = Some(self.earliest.map_or(at, |earliest| earliest.min(at)));
    }

    /// Disarms `(layer, key)`, if armed.
    pub fn disarm(&mut self, layer: usize, key: TimerKey) {
        if let Some(slot) = self.armed.remove(&(layer, key)) {
            self.remove(slot);
        }
    }

    fn remove(&mut self, slot: (Time, u64)) -> Option<(usize, TimerKey)> {
        let id = self.due.remove(&slot);
        self.earliest = self.due.first_key_value().map(|((at, _), _)| *at);
        id
    }

    /// Returns the deadline of `(layer, key)`, if it is armed.
    #[must_use]
    pub fn armed(&self, layer: usize, key: TimerKey) -> Option<Time> {
        self.armed.get(&(layer, key)).map(|(t, _)| *t)
    }

    /// Removes and returns the first timer that is due at `now`, was armed before `horizon` (see
    /// [`Timers::horizon`]), and belongs to a layer that `may_fire` accepts.
    pub fn take_due(
        &mut self,
        now: Time,
        horizon: u64,
        may_fire: impl Fn(usize) -> bool,
    ) -> Option<(usize, TimerKey)> {
        self.next_deadline().filter(|at| *at <= now)?;
        let slot = self
            .due
            .iter()
            .take_while(|((at, _), _)| *at <= now)
            .find(|((_, seq), (layer, _))| *seq < horizon && may_fire(*layer))
            .map(|(slot, _)| *slot)?;
        let id = self.remove(slot)?;
        self.armed.remove(&id);
        Some(id)
    }

    /// Returns a marker that excludes timers armed from now on from `take_due`. This keeps a timer
    /// that re-arms itself in the past from prolonging a turn indefinitely.
    #[must_use]
    pub fn horizon(&self) -> u64 {
        self.next
    }

    /// Returns the earliest deadline.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.earliest
    }

    /// Returns the armed timers with their deadlines, in firing order.
    pub fn in_order(&self) -> impl Iterator<Item = (Time, usize, TimerKey)> + '_ {
        self.due.iter().map(|((at, _), (layer, key))| (*at, *layer, *key))
    }

    /// Returns the number of armed timers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.due.len()
    }

    /// Returns whether no timer is armed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    /// Disarms all timers.
    pub fn clear(&mut self) {
        self.due.clear();
        self.armed.clear();
        self.earliest = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_by_deadline_then_by_order_of_arming() {
        let mut t = Timers::default();
        t.arm(0, TimerKey(1), Time(20));
        t.arm(1, TimerKey(1), Time(10));
        t.arm(0, TimerKey(2), Time(10));
        let h = t.horizon();
        let mut fired = alloc::vec::Vec::new();
        while let Some(f) = t.take_due(Time(20), h, |_| true) {
            fired.push(f);
        }
        assert_eq!(fired, [(1, TimerKey(1)), (0, TimerKey(2)), (0, TimerKey(1))]);
    }

    #[test]
    fn rearming_replaces_and_disarming_removes() {
        let mut t = Timers::default();
        t.arm(0, TimerKey(1), Time(10));
        t.arm(0, TimerKey(1), Time(30));
        assert_eq!(t.next_deadline(), Some(Time(30)));
        t.disarm(0, TimerKey(1));
        assert!(t.is_empty());
    }

    #[test]
    fn same_deadline_does_not_postpone_a_due_timer() {
        let mut t = Timers::default();
        t.arm(0, TimerKey(1), Time(3));
        let h = t.horizon();
        t.arm(0, TimerKey(1), Time(3));
        assert_eq!(t.take_due(Time(5), h, |_| true), Some((0, TimerKey(1))));
    }

    #[test]
    fn a_timer_armed_in_this_turn_waits_for_the_next() {
        let mut t = Timers::default();
        let h = t.horizon();
        t.arm(0, TimerKey(1), Time(0));
        assert_eq!(t.take_due(Time(5), h, |_| true), None);
        assert_eq!(t.take_due(Time(5), t.horizon(), |_| true), Some((0, TimerKey(1))));
    }
}
