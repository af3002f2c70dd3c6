//! The latest changes of all maps, from which watches continue.

use std::collections::VecDeque;

use crate::api::Change;

/// The size of the retained changes, in bytes.
const CAPACITY: usize = 16_000_000;
/// The largest operation whose changes are retained, in bytes. They must fit one message.
const MAX_REVISION_BYTES: usize = 6_000_000;
/// The size at which [`History::after`] stops, in bytes.
const READ_BYTES: usize = 400_000;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The changes of all revisions above `start`, each with its map.
    changes: VecDeque<(String, Change)>,
    start: u64,
    bytes: usize,
    /// The latest revision, and the size of its changes.
    latest: (u64, usize),
}

fn size(map: &str, change: &Change) -> usize {
    let values = change.before.iter().chain(&change.after);
    map.len() + change.key.len() + values.map(|value| value.len()).sum::<usize>() + 128
}

impl History {
    /// Creates the history of a state whose earlier changes are unknown.
    pub(crate) fn starting_after(revision: u64) -> Self {
        Self { start: revision, ..Self::default() }
    }

    pub(crate) fn push(&mut self, map: String, change: Change) {
        let (revision, bytes) = (change.revision, size(&map, &change));
        if revision <= self.start {
            return;
        }
        if self.latest.0 != revision {
            self.latest = (revision, 0);
        }
        self.latest.1 += bytes;
        if self.latest.1 > MAX_REVISION_BYTES {
            *self = Self::starting_after(revision);
            return;
        }
        self.changes.push_back((map, change));
        self.bytes += bytes;
        while let Some((map, oldest)) = self.changes.front()
            && (self.bytes > CAPACITY || oldest.revision <= self.start)
        {
            self.start = oldest.revision;
            self.bytes -= size(map, oldest);
            self.changes.pop_front();
        }
    }

    /// Returns the next changes of the keys of `map` that have `prefix`, and the revision up to which
    /// they are complete. `now` is the revision of the state. Returns `None` if some are gone.
    pub(crate) fn after(
        &self,
        revision: u64,
        (map, prefix): (&str, &[u8]),
        now: u64,
    ) -> Option<(Vec<Change>, u64)> {
        if revision < self.start || revision > now {
            return None;
        }
        let first = self.changes.partition_point(|(_, change)| change.revision <= revision);
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut last = revision;
        for (name, change) in self.changes.range(first..) {
            if bytes >= READ_BYTES && change.revision != last {
                return Some((found, last));
            }
            last = change.revision;
            if name == map && change.key.starts_with(prefix) {
                bytes += size(name, change);
                found.push(change.clone());
            }
        }
        Some((found, now))
    }
}
