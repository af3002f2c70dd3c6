//! Computes the partitions, the leader and the resulting view of a merge. The plan depends only on
//! the reported views, so the same reports yield the same plan.

use crate::wire::SeqnoPair;
use crate::{Digest, Uuid, VecMap, View, ViewId};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// One partition of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    /// The member that represents the partition in the merge: the coordinator if it reported this
    /// view, otherwise the lowest member that did.
    pub(super) representative: Uuid,
    /// The members, starting with the representative.
    pub(super) members: Vec<Uuid>,
    /// The view of the partition.
    pub(super) view: View,
}

/// Derives disjoint partitions from the reported views. `reports` are the full views that members
/// returned on request, and `announced` are the view ids that members announced earlier through
/// MERGE3.
///
/// Each member is assigned to the view that it reported itself, otherwise to the view whose id it
/// announced, otherwise to the newest view that contains it. The partition of an outdated view thus
/// excludes the members that have since installed another view (JGRP-1061). Only a member that
/// reported a view can be a representative, because the sender of an announcement may have died
/// since.
pub(super) fn partitions(reports: &[(Uuid, View)], announced: &[(Uuid, ViewId)]) -> Vec<Partition> {
    let mut reported: VecMap<Uuid, &View> = VecMap::new();
    for (m, v) in reports.iter().filter(|(m, v)| v.contains(*m)) {
        let newest = reported.entry(*m).or_insert(v);
        if v.id > newest.id {
            *newest = v;
        }
    }
    let views: VecMap<_, &View> = reported.values().map(|v| (v.id, *v)).collect();
    let announced_view = |m: Uuid| {
        let id = announced.iter().find(|(other, _)| *other == m).map(|(_, id)| *id)?;
        views.get(&id).filter(|v| v.contains(m)).map(|v| v.id)
    };
    let assigned_view = |m: Uuid| match reported.get(&m) {
        Some(v) => Some(v.id),
        None => {
            announced_view(m).or_else(|| views.values().rev().find(|v| v.contains(m)).map(|v| v.id))
        }
    };
    let mut partitions = Vec::new();
    for view in views.values() {
        let here = |m: &Uuid| assigned_view(*m) == Some(view.id);
        let reporters = reported.iter().filter(|(_, v)| v.id == view.id).map(|(m, _)| *m);
        let reporters: BTreeSet<Uuid> = reporters.collect();
        let coordinator = view.coordinator();
        let Some(&representative) = reporters.get(&coordinator).or(reporters.first()) else {
            continue;
        };
        let others = view.members.iter().copied().filter(|m| *m != representative && here(m));
        let members = [representative].into_iter().chain(others).collect();
        partitions.push(Partition { representative, members, view: (*view).clone() });
    }
    partitions.sort_by_key(|p| p.representative);
    partitions
}

/// Returns the merge leader: the lowest representative that is the coordinator of its own view
/// (JGRP-1451), otherwise the lowest representative (JGRP-2092).
pub(super) fn leader(partitions: &[Partition]) -> Option<Uuid> {
    let coordinators = partitions.iter().filter(|p| p.view.coordinator() == p.representative);
    let leader = coordinators.map(|p| p.representative).min();
    leader.or_else(|| partitions.iter().map(|p| p.representative).min())
}

impl Partition {
    /// Returns whether the representative may merely lag behind, because a newer view of `all` contains it.
    pub(super) fn is_lagging(&self, all: &[Partition]) -> bool {
        let mut newer = all.iter().filter(|other| other.view.id.id > self.view.id.id);
        newer.any(|other| other.view.contains(self.representative))
    }

    /// Returns whether `member` of this partition can catch up without a merge: a newer view of `all` contains it,
    /// and another member of this partition's view has installed that view.
    fn has_missed_a_view(&self, member: Uuid, all: &[Partition]) -> bool {
        all.iter().any(|other| {
            other.view.id.id > self.view.id.id
                && other.view.contains(member)
                && other.members.iter().any(|m| self.view.contains(*m))
        })
    }
}

/// Returns the members that have [missed a view](Partition::has_missed_a_view).
pub(super) fn members_with_a_missed_view(all: &[Partition]) -> Vec<Uuid> {
    let mut members = Vec::new();
    for partition in all {
        members.extend(partition.members.iter().filter(|m| partition.has_missed_a_view(**m, all)));
    }
    members
}

/// Builds the merged view and digest from the representatives' responses. Returns `None` if the merge
/// must be cancelled.
///
/// The view lists the leader first, then each partition in the order of its representative, without
/// duplicates. Its number exceeds `above` and the numbers of all partitions. The digest has the
/// highest seqnos reported for each member.
///
/// The leader is the view's creator because only it is certain to learn of the view. Any other
/// member could miss it and later create a different view with the same id.
pub(super) fn combine(
    leader: Uuid,
    responses: &VecMap<Uuid, (View, Digest)>,
    above: u64,
    is_departing: impl Fn(Uuid) -> bool,
) -> Option<(Arc<View>, Digest)> {
    let mut members: Vec<Uuid> = Vec::from([leader]);
    let listed = responses.values().flat_map(|(v, _)| v.members.iter().copied());
    for m in listed {
        if !members.contains(&m) && !is_departing(m) {
            members.push(m);
        }
    }
    // Ignore a partition with no remaining members (its representative has been suspected since).
    let has_survivors = |v: &View| v.members.iter().any(|m| members.contains(m));
    let partitions: Vec<&(View, Digest)> =
        responses.values().filter(|(v, _)| has_survivors(v)).collect();
    // A member that lagged when it reported may have installed the same view as another partition since.
    // Merging the two would separate members that have never lost contact.
    let view_ids: BTreeSet<ViewId> = partitions.iter().map(|(v, _)| v.id).collect();
    if partitions.len() < 2 || view_ids.len() < partitions.len() {
        return None;
    }
    let number = partitions.iter().map(|(v, _)| v.id.id).max()?.max(above) + 1;
    let plain = |v: &View| View::new(v.id.id, v.id.creator, Arc::clone(&v.members));
    let subgroups: Vec<View> = partitions.iter().map(|(v, _)| plain(v)).collect();
    let mut digest: Digest = members.iter().map(|m| (*m, SeqnoPair::default())).collect();
    for (_, d) in partitions {
        for (m, pair) in d.iter().filter(|(m, _)| members.contains(m)) {
            digest.raise(m, pair);
        }
    }
    let view = View { subgroups: subgroups.into(), ..View::new(number, leader, members) }
        .with_extensions(|m| responses.values().find_map(|(v, _)| v.extension(m)).cloned());
    Some((Arc::new(view), digest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{id, view};

    fn report(m: u64, n: u64, members: &[u64]) -> (Uuid, View) {
        (id(m), View::clone(&view(n, members)))
    }

    fn shape(partitions: &[Partition]) -> Vec<Vec<Uuid>> {
        partitions.iter().map(|p| p.members.clone()).collect()
    }

    fn ids(members: &[u64]) -> Vec<Uuid> {
        members.iter().map(|m| id(*m)).collect()
    }

    #[test]
    fn disjoint_views_map_to_partitions() {
        let p = partitions(&[report(1, 5, &[1, 2]), report(3, 7, &[3, 4])], &[]);
        assert_eq!(shape(&p), [ids(&[1, 2]), ids(&[3, 4])]);
        assert_eq!(leader(&p), Some(id(1)));
    }

    #[test]
    fn members_with_a_newer_view_leave_the_outdated_partition() {
        let p = partitions(&[report(1, 5, &[1, 2]), report(3, 4, &[1, 2, 3])], &[]);
        assert_eq!(shape(&p), [ids(&[1, 2]), ids(&[3])]);
    }

    #[test]
    fn member_in_two_views_is_assigned_to_the_view_it_announced() {
        let reports = [report(1, 5, &[1, 2, 3]), report(2, 6, &[2, 3])];
        assert_eq!(shape(&partitions(&reports, &[])), [ids(&[1]), ids(&[2, 3])]);
        let announced = [(id(3), reports[0].1.id)];
        assert_eq!(shape(&partitions(&reports, &announced)), [ids(&[1, 3]), ids(&[2])]);
    }

    #[test]
    fn dead_coordinator_is_not_chosen_as_merge_leader() {
        let p = partitions(&[report(3, 6, &[3, 4]), report(7, 5, &[2, 3, 7])], &[]);
        assert_eq!(shape(&p), [ids(&[3, 4]), ids(&[7, 2])]);
        assert_eq!(leader(&p), Some(id(3)));
    }

    #[test]
    fn only_a_view_that_a_fellow_member_has_installed_counts_as_missed() {
        let has_missed = |old, new| {
            let all = partitions(&[report(1, 6, new), report(3, 5, old)], &[]);
            members_with_a_missed_view(&all)
        };
        assert_eq!(has_missed(&[2, 3], &[1, 2, 3]), [id(3)]);
        assert_eq!(has_missed(&[2, 3], &[1, 2]), [], "3 has been excluded");
        assert_eq!(has_missed(&[3], &[1, 2, 3]), [], "3 accepts views of neither");
    }

    #[test]
    fn newest_report_wins() {
        let p = partitions(&[report(1, 5, &[1, 2]), report(1, 6, &[1])], &[]);
        assert_eq!(shape(&p), [ids(&[1])]);
    }

    #[test]
    fn partition_without_survivors_is_ignored() {
        let of = |n, members: &[u64]| {
            let d = members.iter().map(|m| (id(*m), SeqnoPair::default())).collect();
            (View::clone(&view(n, members)), d)
        };
        let responses: VecMap<_, _> =
            [(id(1), of(5, &[1, 2])), (id(3), of(6, &[3])), (id(4), of(7, &[4]))].into();
        let (v, _) = combine(id(1), &responses, 0, |m| m == id(3)).unwrap();
        assert_eq!((&v.members[..], v.subgroups.len()), (&ids(&[1, 2, 4])[..], 2));
        assert!(combine(id(1), &responses, 0, |m| m == id(3) || m == id(4)).is_none());
    }

    #[test]
    fn partitions_with_the_same_view_are_not_merged() {
        let of = |members: &[u64]| (View::new(5, id(1), ids(members)), Digest::default());
        let responses = [(id(1), of(&[1, 2])), (id(3), of(&[3]))].into();
        assert!(combine(id(1), &responses, 0, |_| false).is_none());
    }

    #[test]
    fn leader_creates_merged_view() {
        let of = |n, members: &[u64]| (View::clone(&view(n, members)), Digest::default());
        let responses = [(id(1), of(5, &[1, 2])), (id(3), of(6, &[3, 4]))].into();
        let (v, _) = combine(id(3), &responses, 0, |_| false).unwrap();
        assert_eq!((v.id.creator, &v.members[..]), (id(3), &ids(&[3, 1, 2, 4])[..]));
    }

    #[test]
    fn merge_deduplicates_members_and_keeps_highest_seqnos() {
        let pair = |n| SeqnoPair { delivered: n, received: n };
        let one = [(id(1), pair(4)), (id(2), pair(9))].into_iter().collect();
        let two = [(id(3), pair(2)), (id(2), pair(5))].into_iter().collect();
        let responses = [
            (id(3), (View::clone(&view(8, &[3, 2])), two)),
            (id(1), (View::clone(&view(5, &[1, 2])), one)),
        ];
        let (v, d) = combine(id(1), &responses.into_iter().collect(), 0, |_| false).unwrap();
        assert_eq!(v.members[..], ids(&[1, 2, 3])[..]);
        assert_eq!((v.id.id, v.id.creator, v.subgroups.len()), (9, id(1), 2));
        assert_eq!(d.get(id(2)), Some(pair(9)));
    }
}
