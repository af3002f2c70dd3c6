//! Counts pairs of membership changes that occurred in sequence or concurrently.

use crate::history::{EventKind, History};
use rgroups_core::{Duration, Time, Trace, VecMap};
use std::collections::BTreeMap;
use strum::{IntoStaticStr, VariantArray};

/// An event that affects the membership or the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Change {
    /// A process starts and joins.
    Join,
    /// A member begins to leave.
    Leave,
    /// A process crashes.
    Crash,
    /// A member is suspected, after verification.
    Suspect,
    /// A suspicion is withdrawn.
    Unsuspect,
    /// A merge begins.
    MergeStart,
    /// A merge view is installed.
    MergeView,
    /// A member installs a view with a different coordinator than its previous view.
    #[strum(serialize = "new-coordinator")]
    Coordinator,
}

impl Change {
    /// All variants.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the name used in tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The distance in time between two changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Order {
    /// The second change followed after more than 20 ms, and within 10 s.
    Sequential,
    /// The second change followed within 20 ms, before all members can have learned of the first.
    Concurrent,
}

impl Order {
    /// Returns the name used in tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Order::Sequential => "then",
            Order::Concurrent => "at once with",
        }
    }
}

const CONCURRENT_WINDOW: Duration = Duration::from_millis(20);
const SEQUENTIAL_WINDOW: Duration = Duration::from_secs(10);

/// Counts pairs of changes. Each change is paired with the next change of every kind.
pub(super) fn count(h: &History, counts: &mut BTreeMap<(Change, Change, Order), u64>) {
    let changes = changes(h);
    for (i, (at, first)) in changes.iter().enumerate() {
        let mut seen = [[false; Change::ALL.len()]; 2];
        for (then, second) in
            changes[i + 1..].iter().take_while(|(t, _)| t.since(*at) <= SEQUENTIAL_WINDOW)
        {
            let order = if then.since(*at) <= CONCURRENT_WINDOW {
                Order::Concurrent
            } else {
                Order::Sequential
            };
            let cell = &mut seen[order as usize][*second as usize];
            if !std::mem::replace(cell, true) {
                *counts.entry((*first, *second, order)).or_default() += 1;
                if order == Order::Concurrent && first != second {
                    // Concurrent changes are unordered, so count both orders.
                    *counts.entry((*second, *first, order)).or_default() += 1;
                }
            }
        }
    }
}

fn changes(h: &History) -> Vec<(Time, Change)> {
    let mut last_coordinator = VecMap::new();
    let mut changes = Vec::new();
    for f in &h.entries {
        let change = match &f.event {
            EventKind::Started => Change::Join,
            EventKind::LeaveRequested => Change::Leave,
            EventKind::Died { .. } => Change::Crash,
            EventKind::Trace(Trace::Suspected { .. }) => Change::Suspect,
            EventKind::Trace(Trace::Unsuspected { .. }) => Change::Unsuspect,
            EventKind::Trace(Trace::Merge { step: "started" }) => Change::MergeStart,
            EventKind::View(v) => {
                let before = last_coordinator.insert(f.incarnation, v.coordinator());
                if before.is_some_and(|b| b != v.coordinator()) {
                    changes.push((f.at, Change::Coordinator));
                }
                match v.is_merge() {
                    true => Change::MergeView,
                    false => continue,
                }
            }
            _ => continue,
        };
        changes.push((f.at, change));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::fixtures::{A, B, C, push_at, three_started_nodes};

    fn counted(events: &[(u64, EventKind)]) -> BTreeMap<(Change, Change, Order), u64> {
        let mut h = three_started_nodes();
        h.entries.clear();
        for ((at, event), incarnation) in events.iter().cloned().zip([A, B, C]) {
            push_at(&mut h, Time(at * 1_000_000), Some(incarnation), event);
        }
        let mut counts = BTreeMap::new();
        count(&h, &mut counts);
        counts
    }

    #[test]
    fn sequential_changes_are_ordered() {
        let crash = EventKind::Died { power_off: false };
        let c =
            counted(&[(0, EventKind::Started), (500, crash), (60_000, EventKind::LeaveRequested)]);
        assert_eq!(c, [((Change::Join, Change::Crash, Order::Sequential), 1)].into());
    }

    #[test]
    fn concurrent_changes_count_in_both_orders() {
        let c = counted(&[(0, EventKind::Started), (5, EventKind::LeaveRequested)]);
        let both = [(Change::Join, Change::Leave), (Change::Leave, Change::Join)];
        assert_eq!(c, both.map(|(a, b)| ((a, b, Order::Concurrent), 1)).into());
    }
}
