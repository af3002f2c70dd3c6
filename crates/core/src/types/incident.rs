//! Why a member may lack messages that a confirmation covers (docs/internals/acknowledgements.md).
//!
//! The stack attaches the known incidents to every [outcome](crate::stack::app::SyncOutcome), and never
//! clears one. Each observer keeps those that it has seen as its *cursor*, as with Linux's `errseq_t`.

use crate::Uuid;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The most departures that a set keeps per scope and cause.
const MAX_DEPARTURES: usize = 16;
/// The most failures, or separations, that a set keeps per scope.
const MAX_OTHERS: usize = 256;

/// The operations to which an incident is reported. Each scope has its own positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The synchronous multicasts of a route.
    Multicasts,
    /// The synchronous unicasts of a route.
    Unicasts,
    /// Flushes.
    Flushes,
}

/// What has happened at a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// It failed to process a message, or dropped or missed one.
    Failed,
    /// It has returned from another view, and may have missed messages.
    Separated,
    /// It left before it had confirmed the arrival of all messages.
    Left,
    /// It left after all messages had arrived, but before it had confirmed their consumption.
    LeftUnread,
}

/// The latest occurrence of one cause at one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incident {
    /// The operations that report it.
    pub scope: Scope,
    /// What has happened.
    pub cause: Cause,
    /// Where it has happened.
    pub member: Uuid,
    /// A number that is higher for a later occurrence.
    pub position: u64,
}

impl Incident {
    fn key(&self) -> (Scope, Cause, Uuid) {
        (self.scope, self.cause, self.member)
    }
}

/// A set with at most one [`Incident`] per scope, cause and member. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incidents(Option<Arc<Vec<Incident>>>);

impl Incidents {
    fn as_slice(&self) -> &[Incident] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns whether the set is empty.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the incidents, ordered by scope, cause and member.
    pub fn iter(&self) -> impl Iterator<Item = &Incident> {
        self.as_slice().iter()
    }

    /// Returns whether the set has `incident`, or a later occurrence.
    #[must_use]
    pub fn has(&self, incident: &Incident) -> bool {
        let all = self.as_slice();
        let index = all.binary_search_by_key(&incident.key(), Incident::key);
        index.is_ok_and(|index| all[index].position >= incident.position)
    }

    /// Returns whether the set [has](Self::has) every incident of `other`.
    #[must_use]
    #[inline]
    pub fn has_all(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (_, None) => true,
            (Some(own), Some(others)) if Arc::ptr_eq(own, others) => true,
            _ => other.iter().all(|incident| self.has(incident)),
        }
    }

    /// Returns whether the set has, or has had to forget, a departure of `member`.
    pub(crate) fn may_have_departure(&self, member: Uuid) -> bool {
        let departures = self.iter().filter(|incident| incident.cause >= Cause::Left);
        departures.zip(1..).any(|(other, count)| other.member == member || count == MAX_DEPARTURES)
    }

    /// Returns the incidents that `keep` accepts.
    pub(crate) fn filter(&self, keep: impl Fn(&Incident) -> bool) -> Self {
        if self.iter().all(&keep) {
            return self.clone();
        }
        self.iter().copied().filter(keep).collect()
    }

    /// Adds all of `newer`. If the set is then too large, it forgets the oldest of its other incidents.
    #[inline]
    pub fn add(&mut self, newer: &Self) {
        if !self.has_all(newer) {
            self.merge(newer);
        }
    }

    #[cold]
    fn merge(&mut self, newer: &Self) {
        let all: Self = self.iter().chain(newer.iter()).copied().collect();
        let mut kept = Vec::new();
        for class in all.as_slice().chunk_by(|a, b| (a.scope, a.cause) == (b.scope, b.cause)) {
            let limit = if class[0].cause >= Cause::Left { MAX_DEPARTURES } else { MAX_OTHERS };
            let is_newer = |i: &Incident| newer.has(&Incident { position: 0, ..*i });
            let (required, mut optional): (Vec<_>, Vec<_>) =
                class.iter().copied().partition(is_newer);
            optional.sort_by_key(|incident| core::cmp::Reverse(incident.position));
            optional.truncate(limit.saturating_sub(required.len()));
            kept.extend(required);
            kept.extend(optional);
        }
        let merged: Self = kept.into_iter().collect();
        *self = if merged == *newer { newer.clone() } else { merged };
    }
}

impl FromIterator<Incident> for Incidents {
    fn from_iter<I: IntoIterator<Item = Incident>>(incidents: I) -> Self {
        let mut all: Vec<_> = incidents.into_iter().collect();
        all.sort_unstable_by_key(|incident| {
            (incident.key(), core::cmp::Reverse(incident.position))
        });
        all.dedup_by_key(|incident| incident.key());
        if all.is_empty() { Self(None) } else { Self(Some(Arc::new(all))) }
    }
}

impl From<Incident> for Incidents {
    fn from(incident: Incident) -> Self {
        Self(Some(Arc::new(Vec::from([incident]))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    fn departure(member: u64, position: u64) -> Incident {
        Incident { scope: Scope::Multicasts, cause: Cause::Left, member: id(member), position }
    }

    #[test]
    fn later_occurrence_replaces_an_earlier_one() {
        let mut set = Incidents::from(departure(1, 5));
        set.add(&departure(1, 3).into());
        assert!(set.has(&departure(1, 5)) && !set.has(&departure(1, 6)));
        set.add(&departure(1, 6).into());
        assert_eq!(set, departure(1, 6).into());
    }

    #[test]
    fn full_set_forgets_the_oldest_but_never_what_it_has_just_seen() {
        let mut set = Incidents::default();
        for n in 1..=100 {
            set.add(&departure(n, n).into());
        }
        assert_eq!(set.iter().count(), MAX_DEPARTURES);
        assert!(set.has(&departure(100, 100)) && !set.has(&departure(1, 1)));
        assert!(set.may_have_departure(id(1)));
        set.add(&departure(1, 1).into());
        assert!(set.has(&departure(1, 1)) && set.has(&departure(100, 100)));
    }
}
