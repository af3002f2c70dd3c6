//! Selects the partition whose replica survives a merge.

use crate::{Uuid, View};
use alloc::vec::Vec;

/// A partition from before a merge, restricted to the members of the merged view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The members, in the order of the merged view.
    pub members: Vec<Uuid>,
}

/// Returns the partition whose replica all members adopt after a merge, or `None` if `view` is not
/// a merge view.
///
/// All members compute the same result: the partition with the most members in the merged view.
/// Ties go to the partition whose first member ranks first in that view.
#[must_use]
pub fn surviving_partition(view: &View) -> Option<Partition> {
    let partition = |subgroup: &View| Partition {
        members: view.members.iter().copied().filter(|m| subgroup.contains(*m)).collect(),
    };
    let partitions = view.subgroups.iter().map(partition).filter(|p| !p.members.is_empty());
    let rank = |p: &Partition| p.members.first().and_then(|m| view.rank(*m));
    partitions.min_by_key(|p| (usize::MAX - p.members.len(), rank(p)))
}
