//! Digests: the highest delivered and highest received sequence number of each member.
//!
//! A [`Digest`] names its members and is self-contained. A [`ReferenceDigest`] holds only the
//! sequence numbers, in the member order of one view, and can be interpreted only with that view.

use crate::wire::SeqnoPair;
use crate::{Uuid, View, ViewId, wire};
use alloc::vec::Vec;

/// A full digest, which names each of its members once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    entries: Vec<(Uuid, SeqnoPair)>,
}

impl Digest {
    /// Returns the entry of `m`.
    #[must_use]
    pub fn get(&self, m: Uuid) -> Option<SeqnoPair> {
        self.entries.iter().find(|(x, _)| *x == m).map(|(_, p)| *p)
    }

    /// Sets the entry of `m`.
    pub fn set(&mut self, m: Uuid, pair: SeqnoPair) {
        match self.entries.iter_mut().find(|(x, _)| *x == m) {
            Some((_, p)) => *p = pair,
            None => self.entries.push((m, pair)),
        }
    }

    /// Raises each of the two sequence numbers of `m` to at least its value in `pair`.
    pub fn raise(&mut self, m: Uuid, pair: SeqnoPair) {
        let old = self.get(m).unwrap_or(pair);
        let raised = SeqnoPair {
            delivered: old.delivered.max(pair.delivered),
            received: old.received.max(pair.received),
        };
        self.set(m, raised);
    }

    /// Returns the entries in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, SeqnoPair)> + '_ {
        self.entries.iter().copied()
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the digest has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether the digest names exactly the members of `view`, in any order.
    #[must_use]
    pub fn covers(&self, view: &View) -> bool {
        self.len() == view.members.len() && view.members.iter().all(|m| self.get(*m).is_some())
    }

    /// Converts from the wire type. Returns `None` if an address is not a member UUID or occurs
    /// twice, or if an entry has a negative sequence number or `received < delivered`.
    #[must_use]
    pub fn from_wire(d: &wire::Digest) -> Option<Digest> {
        let mut out = Digest { entries: Vec::with_capacity(d.entries.len()) };
        for (a, p) in &d.entries {
            if p.delivered < 0 || p.received < p.delivered {
                return None;
            }
            out.entries.push((a.uuid()?, *p));
        }
        let mut ids: Vec<Uuid> = out.entries.iter().map(|(m, _)| *m).collect();
        ids.sort_unstable();
        (!ids.windows(2).any(|w| w[0] == w[1])).then_some(out)
    }

    /// Converts to the wire type, including the addresses.
    #[must_use]
    pub fn to_wire(&self) -> wire::Digest {
        wire::Digest { entries: self.iter().map(|(m, p)| (m.into(), p)).collect() }
    }
}

/// A digest without addresses: one pair of sequence numbers per member of a view, in view order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReferenceDigest {
    view: ViewId,
    pairs: Vec<SeqnoPair>,
}

impl ReferenceDigest {
    /// Selects the entries of the members of `view`. Returns `None` if `digest` lacks one of them.
    #[must_use]
    pub fn of(view: &View, digest: &Digest) -> Option<Self> {
        let in_order = digest.entries.iter().map(|(m, _)| m).eq(view.members.iter());
        let pairs: Option<Vec<SeqnoPair>> = match in_order {
            true => Some(digest.entries.iter().map(|(_, pair)| *pair).collect()),
            false => view.members.iter().map(|m| digest.get(*m)).collect(),
        };
        Some(Self { view: view.id, pairs: pairs? })
    }

    /// Creates a digest from pairs in view order. Returns `None` unless there is exactly one pair
    /// per member, or if a pair has a negative sequence number or `received < delivered`.
    #[must_use]
    pub fn from_pairs(view: &View, pairs: Vec<SeqnoPair>) -> Option<Self> {
        let is_valid = |p: &SeqnoPair| p.delivered >= 0 && p.received >= p.delivered;
        let fits = pairs.len() == view.members.len() && pairs.iter().all(is_valid);
        fits.then_some(Self { view: view.id, pairs })
    }

    /// Converts a wire digest that was received together with `view`. Validates it as
    /// [`from_pairs`](Self::from_pairs) does.
    #[must_use]
    pub fn from_wire(view: &View, digest: &wire::RefDigest) -> Option<Self> {
        Self::from_pairs(view, digest.seqnos.clone())
    }

    /// Converts to the wire type. The receiver needs the view to interpret it.
    #[must_use]
    pub fn to_wire(&self) -> wire::RefDigest {
        wire::RefDigest { seqnos: self.pairs.clone() }
    }

    /// Returns the id of the view that the digest refers to.
    #[must_use]
    pub fn view(&self) -> ViewId {
        self.view
    }

    /// Returns the full digest, or `None` if the digest refers to a view other than `view`.
    #[must_use]
    pub fn resolve(&self, view: &View) -> Option<Digest> {
        let fits = view.id == self.view && view.members.len() == self.pairs.len();
        let members = view.members.iter().copied();
        fits.then(|| Digest { entries: members.zip(self.pairs.iter().copied()).collect() })
    }

    /// Returns the pairs in view order.
    #[must_use]
    pub fn pairs(&self) -> &[SeqnoPair] {
        &self.pairs
    }
}

impl FromIterator<(Uuid, SeqnoPair)> for Digest {
    fn from_iter<I: IntoIterator<Item = (Uuid, SeqnoPair)>>(entries: I) -> Self {
        let mut d = Digest::default();
        for (m, p) in entries {
            d.set(m, p);
        }
        d
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{id, view};

    fn pair(delivered: i64, received: i64) -> SeqnoPair {
        SeqnoPair { delivered, received }
    }

    fn of_three() -> Digest {
        [(id(3), pair(30, 33)), (id(1), pair(10, 11)), (id(2), pair(20, 20))].into_iter().collect()
    }

    #[test]
    fn reference_pairs_are_in_view_order() {
        let reference = ReferenceDigest::of(&view(7, &[1, 2, 3]), &of_three())
            .expect("the digest has all members");
        assert_eq!(reference.pairs(), [pair(10, 11), pair(20, 20), pair(30, 33)]);
    }

    #[test]
    fn reference_requires_every_member() {
        assert_eq!(ReferenceDigest::of(&view(7, &[1, 2, 3, 4]), &of_three()), None);
    }

    #[test]
    fn reference_resolves_only_with_its_view() {
        let v = view(7, &[1, 2, 3]);
        let reference = ReferenceDigest::of(&v, &of_three()).expect("the digest has all members");
        let resolved = reference.resolve(&v).expect("the view matches");
        assert_eq!(resolved.get(id(3)), Some(pair(30, 33)));
        // The same members in a later view, and the same view number from another creator.
        assert_eq!(reference.resolve(&view(8, &[1, 2, 3])), None);
        assert_eq!(reference.resolve(&View::new(7, id(2), [id(1), id(2), id(3)])), None);
    }

    #[test]
    fn wrong_count_or_invalid_pairs_are_rejected() {
        let v = view(7, &[1, 2]);
        for pairs in [&[pair(1, 1)][..], &[pair(1, 1); 3], &[pair(2, 1); 2], &[pair(-1, 1); 2]] {
            assert_eq!(ReferenceDigest::from_pairs(&v, pairs.to_vec()), None, "{pairs:?}");
        }
    }
}
