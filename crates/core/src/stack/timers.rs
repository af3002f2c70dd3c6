//! The timers of all layers of a stack. Timers fire in deadline order, and in the order of arming
//! if their deadlines are equal. Arming a timer again replaces its deadline.

use crate::Time;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use smallvec::SmallVec;

/// Identifies a timer within its layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerKey(pub u64);

/// A timer's layer and key.
type Id = (usize, TimerKey);
/// A timer's deadline and arming order.
type Slot = (Time, u64);

/// The most timers that wait outside the indexes.
const RECENT: usize = 4;

/// All timers of a stack.
#[derive(Debug, Default)]
pub struct Timers {
    /// The latest timers, oldest first. Most are deadlines of operations, and are disarmed before they
    /// have to be indexed.
    recent: SmallVec<(Id, Slot), RECENT>,
    /// The other timers, in firing order.
    due: BTreeMap<Slot, Id>,
    /// The reverse index of `due`.
    armed: BTreeMap<Id, Slot>,
    /// The arming order of the next timer.
    next: u64,
    /// The first deadline in `due`.
    earliest_indexed: Option<Time>,
    /// The first deadline of all, which is read several times per turn.
    earliest: Option<Time>,
}

impl Timers {
    /// Arms `(layer, key)` for `at`, replacing any other deadline. An unchanged deadline keeps its
    /// position, so that a timer that is due still fires in this turn.
    pub fn arm(&mut self, layer: usize, key: TimerKey, at: Time) {
        match self.armed(layer, key) {
            Some(armed) if armed == at => return,
            Some(_) => self.disarm(layer, key),
            None => {}
        }
        if self.recent.len() == RECENT {
            self.index_oldest();
        }
        self.recent.push(((layer, key), (at, self.next)));
        self.next += 1;
        self.earliest = Some(self.earliest.map_or(at, |earliest| earliest.min(at)));
    }

    /// Disarms `(layer, key)`, if armed.
    pub fn disarm(&mut self, layer: usize, key: TimerKey) {
        match self.recent.iter().position(|(id, _)| *id == (layer, key)) {
            Some(index) => drop(self.recent.remove(index)),
            None => self.remove_indexed((layer, key)),
        }
        self.earliest =
            self.recent.iter().map(|(_, (at, _))| *at).chain(self.earliest_indexed).min();
    }

    /// Makes room in `recent`. Its other timers may still be disarmed soon.
    #[inline(never)]
    fn index_oldest(&mut self) {
        let (id, slot @ (at, _)) = self.recent.remove(0);
        self.due.insert(slot, id);
        self.armed.insert(id, slot);
        self.earliest_indexed = Some(self.earliest_indexed.map_or(at, |earliest| earliest.min(at)));
    }

    #[inline(never)]
    fn index_recent(&mut self) {
        for (id, slot) in self.recent.drain(..) {
            self.due.insert(slot, id);
            self.armed.insert(id, slot);
        }
        self.earliest_indexed = self.earliest;
    }

    #[inline(never)]
    fn remove_indexed(&mut self, id: Id) {
        if let Some(slot) = self.armed.remove(&id) {
            self.due.remove(&slot);
            self.earliest_indexed = self.due.first_key_value().map(|((at, _), _)| *at);
        }
    }

    /// Returns the deadline of `(layer, key)`, if it is armed.
    #[must_use]
    pub fn armed(&self, layer: usize, key: TimerKey) -> Option<Time> {
        let recent = self.recent.iter().find(|(id, _)| *id == (layer, key)).map(|(_, slot)| slot);
        recent.or_else(|| self.armed.get(&(layer, key))).map(|(at, _)| *at)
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
        self.index_recent();
        let id = self
            .due
            .iter()
            .take_while(|((at, _), _)| *at <= now)
            .find(|((_, seq), (layer, _))| *seq < horizon && may_fire(*layer))
            .map(|(_, id)| *id)?;
        self.disarm(id.0, id.1);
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
        let mut all: Vec<_> =
            self.recent.iter().map(|(id, slot)| (slot, id)).chain(&self.due).collect();
        all.sort_unstable();
        all.into_iter().map(|((at, _), (layer, key))| (*at, *layer, *key))
    }

    /// Disarms all timers.
    pub fn clear(&mut self) {
        *self = Self { next: self.next, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A send arms one timer until it is admitted, and another until it is acknowledged.
    #[test]
    fn short_lived_timers_are_never_indexed() {
        let mut t = Timers::default();
        for op in 0..100 {
            t.arm(0, TimerKey(op), Time(1_000 - op));
            t.arm(1, TimerKey(op), Time(2_000 - op));
            assert!(!t.armed.contains_key(&(0, TimerKey(op))), "operation {op}");
            t.disarm(0, TimerKey(op));
            assert_eq!(t.next_deadline(), Some(Time(2_000 - op)));
        }
        for op in (1..100).rev() {
            t.disarm(1, TimerKey(op));
            assert_eq!(t.next_deadline(), Some(Time(2_001 - op)));
        }
    }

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
    fn recent_and_indexed_timers_behave_like_one_sorted_list() {
        let (mut t, mut model, mut rng) = (Timers::default(), Vec::new(), crate::Rng::new(1));
        for _ in 0..10_000 {
            let (key, at) = (TimerKey(rng.below(12)), Time(rng.below(50)));
            match rng.below(8) {
                0 => {
                    let due = model.first().filter(|(deadline, _, _)| *deadline <= at).is_some();
                    let expected = due.then(|| model.remove(0)).map(|(_, layer, key)| (layer, key));
                    assert_eq!(t.take_due(at, t.horizon(), |_| true), expected);
                }
                1..4 => {
                    t.disarm(0, key);
                    model.retain(|timer| timer.2 != key);
                }
                _ => {
                    t.arm(0, key, at);
                    if !model.contains(&(at, 0, key)) {
                        model.retain(|timer| timer.2 != key);
                        model.insert(model.partition_point(|timer| timer.0 <= at), (at, 0, key));
                    }
                    assert_eq!(t.armed(0, key), Some(at));
                }
            }
            assert_eq!(t.in_order().collect::<Vec<_>>(), model);
            assert_eq!(t.next_deadline(), model.first().map(|timer| timer.0));
        }
    }

    #[test]
    fn rearming_replaces_and_disarming_removes() {
        let mut t = Timers::default();
        t.arm(0, TimerKey(1), Time(10));
        t.arm(0, TimerKey(1), Time(30));
        assert_eq!(t.next_deadline(), Some(Time(30)));
        t.disarm(0, TimerKey(1));
        assert_eq!(t.in_order().count(), 0);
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
