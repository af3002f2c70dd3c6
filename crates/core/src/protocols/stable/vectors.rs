//! The numbered stability vectors of a view, which serve as bases for deltas.
//!
//! A report names the vector that it is based on, or 0 if it is encoded in full. The coordinator
//! retains the last two, because a member that missed the last vector still uses the previous one.
//! Other members retain only the last vector they received.

use crate::wire::Changes;
use crate::{ReferenceDigest, View};

/// The retained vectors.
#[derive(Debug, Default)]
pub(super) struct Vectors {
    last: Option<Vector>,
    /// The vector before `last` (coordinator only).
    before: Option<Vector>,
}

#[derive(Debug)]
struct Vector {
    number: u64,
    digest: ReferenceDigest,
}

/// The reason why a received delta cannot be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeltaError {
    /// Its base vector is not retained here.
    UnknownBase,
    /// It does not match the size of the view, or contains invalid sequence numbers.
    Malformed,
}

impl Vectors {
    /// Returns the number of the last vector, or 0 if this view has none yet.
    pub(super) fn number(&self) -> u64 {
        self.last.as_ref().map_or(0, |v| v.number)
    }

    /// Returns the last vector.
    pub(super) fn last(&self) -> Option<&ReferenceDigest> {
        self.last.as_ref().map(|v| &v.digest)
    }

    /// Returns the number of retained vectors.
    pub(super) fn count(&self) -> u64 {
        u64::from(self.last.is_some()) + u64::from(self.before.is_some())
    }

    fn get(&self, number: u64) -> Option<&ReferenceDigest> {
        let all = [&self.last, &self.before].into_iter().flatten();
        all.filter(|v| v.number == number).map(|v| &v.digest).next()
    }

    /// Encodes `digest` as a delta against vector `base`, or in full if that vector is not retained
    /// or does not match.
    pub(super) fn changes(&self, base: u64, digest: &ReferenceDigest) -> Changes {
        let since =
            |base_of: &ReferenceDigest| Changes::since(base, base_of.pairs(), digest.pairs());
        self.get(base).and_then(since).unwrap_or_else(|| Changes::full(digest.pairs()))
    }

    /// Applies received `changes` to their base. `view` is the view named in the message header.
    pub(super) fn read(
        &self,
        changes: &Changes,
        view: &View,
    ) -> Result<ReferenceDigest, DeltaError> {
        let base = match changes.base() {
            0 => None,
            number => Some(self.get(number).ok_or(DeltaError::UnknownBase)?.pairs()),
        };
        let pairs = changes.apply(base, view.members.len());
        let digest = pairs.and_then(|pairs| ReferenceDigest::from_pairs(view, pairs));
        digest.ok_or(DeltaError::Malformed)
    }

    /// Adds a vector. With `keeps_two`, which the coordinator sets, the previous one is retained
    /// too.
    pub(super) fn add(&mut self, number: u64, digest: ReferenceDigest, keeps_two: bool) {
        let last = self.last.replace(Vector { number, digest });
        self.before = last.filter(|_| keeps_two);
    }
}
