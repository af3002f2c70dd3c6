//! The latest changes of one map.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use crate::api::Change;

/// The largest operation whose changes are retained, in bytes. They must fit one message.
const MAX_REVISION_BYTES: usize = 6_000_000;
/// The size at which [`MapHistory::after`] stops, in bytes.
const READ_BYTES: usize = 400_000;
/// The number of changes that are faster to scan than to index.
const SCAN_LIMIT: usize = 64;

#[derive(Debug, Default)]
pub(super) struct MapHistory {
    /// The changes of all revisions above `start`.
    changes: VecDeque<Change>,
    start: u64,
    /// The sequence number of the first of `changes`.
    first: u64,
    /// The key and the sequence number of the oldest `changes`. Only reads extend it, so it costs
    /// nothing at a follower, or without a watch of a prefix.
    by_key: BTreeSet<(Bytes, u64)>,
    bytes: usize,
    /// The latest revision, and the size of its changes.
    latest: (u64, usize),
}

fn size(change: &Change) -> usize {
    let values = change.before.iter().chain(&change.after);
    change.key.len() + values.map(|value| value.len()).sum::<usize>() + 128
}

/// Returns whole revisions from the start of `changes`, and the revision up to which they are complete.
fn read<'a>(changes: impl Iterator<Item = &'a Change>, now: u64) -> (Vec<Change>, u64) {
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut last = 0;
    for change in changes {
        if bytes >= READ_BYTES && change.revision != last {
            return (found, last);
        }
        last = change.revision;
        bytes += size(change);
        found.push(change.clone());
    }
    (found, now)
}

impl MapHistory {
    pub(super) fn starting_after(revision: u64) -> Self {
        Self { start: revision, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the revision of the oldest change, or else the last one whose changes may be gone.
    pub(super) fn oldest_revision(&self) -> u64 {
        self.changes.front().map_or(self.start, |change| change.revision)
    }

    pub(super) fn push(&mut self, change: Change) {
        let revision = change.revision;
        if revision <= self.start {
            return;
        }
        if self.latest.0 != revision {
            self.latest = (revision, 0);
        }
        self.latest.1 += size(&change);
        if self.latest.1 > MAX_REVISION_BYTES {
            *self = Self::starting_after(revision);
            return;
        }
        self.bytes += size(&change);
        self.changes.push_back(change);
    }

    pub(super) fn drop_oldest_revision(&mut self) {
        self.start = self.oldest_revision();
        while self.oldest_revision() == self.start
            && let Some(change) = self.changes.pop_front()
        {
            self.bytes -= size(&change);
            self.by_key.remove(&(change.key, self.first));
            self.first += 1;
        }
        if self.changes.len() < self.changes.capacity() / 4 {
            self.changes.shrink_to_fit();
        }
    }

    /// See [`History::after`](super::History::after).
    pub(super) fn after(
        &mut self,
        revision: u64,
        prefix: &Bytes,
        now: u64,
    ) -> Option<(Vec<Change>, u64)> {
        if revision < self.start {
            return None;
        }
        let from = self.changes.partition_point(|change| change.revision <= revision);
        if let Some(positions) = self.look_up(prefix, from) {
            return Some(read(positions.into_iter().map(|position| &self.changes[position]), now));
        }
        Some(read(self.changes.range(from..).filter(|change| change.key.starts_with(prefix)), now))
    }

    /// Returns the positions from `from` on whose keys have `prefix`, or `None` if a scan is faster.
    fn look_up(&mut self, prefix: &Bytes, from: usize) -> Option<Vec<usize>> {
        let scan_cost = self.changes.len() - from;
        if prefix.is_empty() || scan_cost <= SCAN_LIMIT {
            return None;
        }
        for position in self.by_key.len()..self.changes.len() {
            self.by_key.insert((self.changes[position].key.clone(), self.first + position as u64));
        }
        let mut positions = Vec::new();
        for (cost, (key, number)) in self.by_key.range((prefix.clone(), 0)..).enumerate() {
            if !key.starts_with(prefix) {
                break;
            }
            if cost > scan_cost {
                return None;
            }
            let position = (number - self.first) as usize;
            if position >= from {
                positions.push(position);
            }
        }
        positions.sort_unstable();
        Some(positions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_finds_what_a_scan_finds_while_old_changes_go() {
        let mut history = MapHistory::default();
        let prefix = Bytes::from_static(b"1");
        for revision in 1..=500 {
            let key = (revision * 7 % 120).to_string().into();
            history.push(Change { revision, key, before: None, after: Some(Bytes::new()) });
            if revision > 150 {
                history.drop_oldest_revision();
            }
            let after = revision.saturating_sub(100);
            let mut expected = Vec::from(history.changes.clone());
            expected.retain(|change| change.revision > after && change.key.starts_with(&prefix));
            assert_eq!(history.after(after, &prefix, revision), Some((expected, revision)));
        }
        assert_eq!(history.by_key.len(), 150);
    }
}
