//! The facts of a run, indexed by incarnation.

use super::{EventKind, Fact, Phase};
use crate::connections::Incarnation;
use rgroups_core::Trace;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

/// A list of facts in chronological order.
///
/// Oracles look up a member's views once per message or RPC, so scanning the list would be
/// quadratic. The index is built on first use and discarded by any mutable access.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    list: Vec<Fact>,
    index: OnceLock<Index>,
}

/// Positions in the list, in ascending order.
#[derive(Clone, Debug, Default)]
struct Index {
    all: BTreeMap<Incarnation, Vec<usize>>,
    /// Only the views and membership state changes.
    lifecycle: BTreeMap<Incarnation, Vec<usize>>,
    phases: Vec<(Phase, usize)>,
}

impl Facts {
    /// Returns the facts of one incarnation, with their positions.
    pub(super) fn of(&self, incarnation: Incarnation) -> impl Iterator<Item = (usize, &Fact)> {
        self.at(self.index().all.get(&incarnation))
    }

    /// Returns the views and membership state changes of one incarnation, with their positions.
    pub(super) fn lifecycle_of(
        &self,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = (usize, &Fact)> {
        self.at(self.index().lifecycle.get(&incarnation))
    }

    /// Returns the position at which `phase` first begins.
    pub(super) fn phase(&self, phase: Phase) -> Option<usize> {
        self.index().phases.iter().find(|(p, _)| *p == phase).map(|(_, i)| *i)
    }

    fn at<'a>(
        &'a self,
        positions: Option<&'a Vec<usize>>,
    ) -> impl Iterator<Item = (usize, &'a Fact)> {
        positions.into_iter().flatten().map(|i| (*i, &self.list[*i]))
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| {
            let mut index = Index::default();
            for (i, fact) in self.list.iter().enumerate() {
                if let EventKind::Phase(phase) = fact.event {
                    index.phases.push((phase, i));
                }
                let Some(incarnation) = fact.incarnation else { continue };
                index.all.entry(incarnation).or_default().push(i);
                if is_lifecycle(&fact.event) {
                    index.lifecycle.entry(incarnation).or_default().push(i);
                }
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

impl Deref for Facts {
    type Target = Vec<Fact>;

    fn deref(&self) -> &Vec<Fact> {
        &self.list
    }
}

impl DerefMut for Facts {
    fn deref_mut(&mut self) -> &mut Vec<Fact> {
        self.index.take();
        &mut self.list
    }
}

impl FromIterator<Fact> for Facts {
    fn from_iter<I: IntoIterator<Item = Fact>>(facts: I) -> Self {
        Self { list: facts.into_iter().collect(), index: OnceLock::new() }
    }
}

impl<'a> IntoIterator for &'a Facts {
    type Item = &'a Fact;
    type IntoIter = std::slice::Iter<'a, Fact>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.iter()
    }
}
