//! The entries of a history, indexed by incarnation.

use super::{EventKind, HistoryEntry, Phase};
use crate::connections::Incarnation;
use rgroups_core::{Trace, VecMap, ViewId};
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

/// A list of entries in chronological order.
///
/// Oracles look up a member's views once per message or RPC, so scanning the list would be
/// quadratic. The index is built on first use, extended by [`Self::push`], and discarded by any
/// other mutable access.
#[derive(Clone, Debug, Default)]
pub struct HistoryEntries {
    list: Vec<HistoryEntry>,
    index: OnceLock<Index>,
}

/// Indices into the list, in ascending order.
#[derive(Clone, Debug, Default)]
struct Index {
    all: VecMap<Incarnation, Vec<usize>>,
    /// Only the views and membership state changes.
    lifecycle: VecMap<Incarnation, Vec<usize>>,
    phases: Vec<(Phase, usize)>,
    /// The beginnings and ends of faults.
    faults: Vec<usize>,
    /// The events of state transfers.
    transfers: Vec<usize>,
    /// The steps of tail repairs, and the reports of unsynchronized views.
    repairs: Vec<usize>,
    first_installations: VecMap<ViewId, usize>,
}

impl Index {
    /// Adds the entry at history index `i`, which must follow all indexed entries.
    fn insert(&mut self, i: usize, entry: &HistoryEntry) {
        match entry.event {
            EventKind::Phase(phase) => self.phases.push((phase, i)),
            EventKind::Died { .. }
            | EventKind::Paused(_)
            | EventKind::Slowed(_)
            | EventKind::ProxyDown(..)
            | EventKind::MulticastDown(_)
            | EventKind::HandshakeTime(_)
            | EventKind::Partitioned(_)
            | EventKind::Network(_) => self.faults.push(i),
            EventKind::StateFetchStarted(..)
            | EventKind::StateApplied(_)
            | EventKind::StateFetched(..)
            | EventKind::Trace(Trace::MissingFromState { .. }) => self.transfers.push(i),
            EventKind::Trace(Trace::TailRepair { .. } | Trace::NotSynchronous { .. }) => {
                self.repairs.push(i)
            }
            EventKind::Trace(Trace::ViewReachedLayer { view, .. }) => {
                self.first_installations.entry(view).or_insert(i);
            }
            _ => {}
        }
        let Some(incarnation) = entry.incarnation else { return };
        self.all.entry(incarnation).or_default().push(i);
        if is_lifecycle(&entry.event) {
            self.lifecycle.entry(incarnation).or_default().push(i);
        }
    }
}

impl HistoryEntries {
    /// Appends `entry`, and keeps the index.
    pub fn push(&mut self, entry: HistoryEntry) {
        if let Some(index) = self.index.get_mut() {
            index.insert(self.list.len(), &entry);
        }
        self.list.push(entry);
    }

    /// Returns the history entries of one incarnation, with their history indices.
    pub(super) fn of(
        &self,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = (usize, &HistoryEntry)> {
        self.at(self.index().all.get(&incarnation))
    }

    /// Returns the views and membership state changes of one incarnation, with their history
    /// indices.
    pub(crate) fn lifecycle_of(
        &self,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = (usize, &HistoryEntry)> {
        self.at(self.index().lifecycle.get(&incarnation))
    }

    /// Returns the history index at which `phase` first begins.
    pub(super) fn phase(&self, phase: Phase) -> Option<usize> {
        self.index().phases.iter().find(|(p, _)| *p == phase).map(|(_, i)| *i)
    }

    /// Returns the history index at which `view` first reached a layer of any member. An application
    /// that waits for a state transfer is notified much later, or never.
    pub(crate) fn first_installation(&self, view: ViewId) -> Option<usize> {
        self.index().first_installations.get(&view).copied()
    }

    /// Returns the entries at which a fault begins or ends.
    pub(crate) fn faults(&self) -> impl Iterator<Item = &HistoryEntry> {
        self.at(Some(&self.index().faults)).map(|(_, entry)| entry)
    }

    /// Returns the entries of the requesters of state transfers, with their history indices.
    pub(crate) fn transfers(&self) -> impl Iterator<Item = (usize, &HistoryEntry)> {
        self.at(Some(&self.index().transfers))
    }

    /// Returns every [`Trace::TailRepair`] and [`Trace::NotSynchronous`], with its history index.
    pub(crate) fn repairs(&self) -> impl Iterator<Item = (usize, &HistoryEntry)> {
        self.at(Some(&self.index().repairs))
    }

    fn at<'a>(
        &'a self,
        positions: Option<&'a Vec<usize>>,
    ) -> impl Iterator<Item = (usize, &'a HistoryEntry)> {
        positions.into_iter().flatten().map(|i| (*i, &self.list[*i]))
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| {
            let mut index = Index::default();
            for (i, entry) in self.list.iter().enumerate() {
                index.insert(i, entry);
            }
            index
        })
    }
}

fn is_lifecycle(event: &EventKind) -> bool {
    matches!(
        event,
        EventKind::View(_)
            | EventKind::LeaveRequested
            | EventKind::Left { .. }
            | EventKind::Died { .. }
            | EventKind::Trace(Trace::Membership { .. })
    )
}

impl Deref for HistoryEntries {
    type Target = Vec<HistoryEntry>;

    fn deref(&self) -> &Vec<HistoryEntry> {
        &self.list
    }
}

impl DerefMut for HistoryEntries {
    fn deref_mut(&mut self) -> &mut Vec<HistoryEntry> {
        self.index.take();
        &mut self.list
    }
}

impl FromIterator<HistoryEntry> for HistoryEntries {
    fn from_iter<I: IntoIterator<Item = HistoryEntry>>(entries: I) -> Self {
        Self { list: entries.into_iter().collect(), index: OnceLock::new() }
    }
}

impl<'a> IntoIterator for &'a HistoryEntries {
    type Item = &'a HistoryEntry;
    type IntoIter = std::slice::Iter<'a, HistoryEntry>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.iter()
    }
}
