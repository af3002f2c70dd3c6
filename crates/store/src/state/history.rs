//! The latest changes of all maps, from which watches continue.
//!
//! Maps with a short history and maps with a long one have separate budgets, in which the oldest
//! changes go first. A busy map therefore cannot displace the changes of a quiet one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::map_history::MapHistory;
use crate::api::Change;

/// The size up to which the history of a map is short, in bytes.
const SHORT_HISTORY: usize = 1_000_000;
/// The total size of the short histories and of the long ones, in bytes.
const CAPACITIES: [usize; 2] = [8_000_000, 16_000_000];
/// About the memory that the history of a map needs besides its name and its changes, in bytes.
const MAP_OVERHEAD: usize = 600;

#[derive(Debug, Default)]
pub(crate) struct History {
    maps: BTreeMap<Arc<str>, MapHistory>,
    /// The maps that are not listed have not changed after this revision.
    start: u64,
    /// In the order of [`CAPACITIES`].
    budgets: [Budget; 2],
}

#[derive(Debug, Default)]
struct Budget {
    bytes: usize,
    /// The oldest revision and the name of each map that counts against it.
    maps: BTreeSet<(u64, Arc<str>)>,
}

/// Returns the index of the budget of a history, and its oldest revision.
fn place(history: &MapHistory) -> (usize, u64) {
    (usize::from(history.bytes() > SHORT_HISTORY), history.oldest_revision())
}

fn size(name: &str, history: &MapHistory) -> usize {
    name.len() + history.bytes() + MAP_OVERHEAD
}

impl History {
    /// Creates the history of a state whose earlier changes are unknown.
    pub(crate) fn starting_after(revision: u64) -> Self {
        Self { start: revision, ..Self::default() }
    }

    pub(crate) fn push(&mut self, map: &str, change: Change) {
        let name = match self.maps.get_key_value(map) {
            Some((name, _)) => Arc::clone(name),
            None => self.add(map),
        };
        self.modify(name, |history| history.push(change));
        // A long history may become a short one.
        for (budget, capacity) in CAPACITIES.into_iter().enumerate().rev() {
            while self.budgets[budget].bytes > capacity
                && let Some((_, name)) = self.budgets[budget].maps.first().cloned()
            {
                if self.maps[&name].bytes() == 0 {
                    self.remove(name);
                } else {
                    self.modify(name, MapHistory::drop_oldest_revision);
                }
            }
        }
    }

    fn add(&mut self, map: &str) -> Arc<str> {
        let name = Arc::<str>::from(map);
        let history = MapHistory::starting_after(self.start);
        let (budget, oldest) = place(&history);
        self.budgets[budget].bytes += size(map, &history);
        self.budgets[budget].maps.insert((oldest, Arc::clone(&name)));
        self.maps.insert(Arc::clone(&name), history);
        name
    }

    /// Forgets a map whose history is empty.
    fn remove(&mut self, name: Arc<str>) {
        let Some(history) = self.maps.remove(&name) else { return };
        let (budget, oldest) = place(&history);
        self.budgets[budget].bytes -= size(&name, &history);
        self.budgets[budget].maps.remove(&(oldest, name));
        self.start = self.start.max(oldest);
    }

    /// Changes the history of a map, and updates the budgets.
    fn modify(&mut self, name: Arc<str>, change: impl FnOnce(&mut MapHistory)) {
        let Some(history) = self.maps.get_mut(&name) else { return };
        let (old_budget, old_revision) = place(history);
        self.budgets[old_budget].bytes -= size(&name, history);
        change(history);
        let (budget, revision) = place(history);
        self.budgets[budget].bytes += size(&name, history);
        if (budget, revision) != (old_budget, old_revision) {
            self.budgets[old_budget].maps.remove(&(old_revision, Arc::clone(&name)));
            self.budgets[budget].maps.insert((revision, name));
        }
    }

    /// Returns the next changes of the keys of `map` that have `prefix`, and the revision up to which
    /// they are complete. `now` is the revision of the state. Returns `None` if some are gone.
    pub(crate) fn after(
        &mut self,
        revision: u64,
        (map, prefix): (&str, &Bytes),
        now: u64,
    ) -> Option<(Vec<Change>, u64)> {
        if revision > now {
            return None;
        }
        match self.maps.get_mut(map) {
            Some(history) => history.after(revision, prefix, now),
            None => (revision >= self.start).then_some((Vec::new(), now)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_maps_share_a_budget_and_report_what_is_gone() {
        let mut history = History::default();
        let value = Bytes::from(vec![0; 100_000]);
        for revision in 1..=200 {
            let after = Some(value.clone());
            let change = Change { revision, key: Bytes::new(), before: None, after };
            history.push(&revision.to_string(), change);
        }
        assert!(history.maps.len() <= CAPACITIES[0] / value.len());
        let mut count = |map, revision| {
            history.after(revision, (map, &Bytes::new()), 200).map(|(changes, _)| changes.len())
        };
        assert_eq!([count("1", 0), count("1", 150), count("200", 150)], [None, Some(0), Some(1)]);
    }
}
