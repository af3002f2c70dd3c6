//! The policies that decide whether a partition is eligible to become primary.
//!
//! Under every policy, any two partitions that are eligible to succeed the same primary view have a
//! member in common, so two disjoint partitions can never both become primary. All guarantees of
//! PRIMARY follow from that.
//!
//! The *primary* partition is the only one that is entitled to continue after a network failure,
//! and a *primary view* is its view. A member considers its view primary only for a limited time (a
//! *lease*), which contact with enough members renews.

use crate::Uuid;
use crate::types::attributes::AttrValue;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};

/// The policy that selects the primary partition of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PrimaryPolicy {
    /// The partition with more than half of the members of the last primary view.
    #[default]
    KeepMajority,
    /// Any partition with at least `quorum` members.
    StaticQuorum,
    /// The partition with the oldest member of the last primary view. As an exception, if that view
    /// had three or more members and the oldest is separated from all of them, the partition that
    /// contains all the other members is primary instead.
    KeepOldest,
}

impl AttrValue for PrimaryPolicy {
    const KIND: &'static str = "keep_majority, static_quorum or keep_oldest";
    fn parse(text: &str) -> Option<Self> {
        match text.trim().to_ascii_lowercase().as_str() {
            "keep_majority" => Some(PrimaryPolicy::KeepMajority),
            "static_quorum" => Some(PrimaryPolicy::StaticQuorum),
            "keep_oldest" => Some(PrimaryPolicy::KeepOldest),
            _ => None,
        }
    }
    fn show(&self) -> String {
        match self {
            PrimaryPolicy::KeepMajority => "keep_majority",
            PrimaryPolicy::StaticQuorum => "static_quorum",
            PrimaryPolicy::KeepOldest => "keep_oldest",
        }
        .to_string()
    }
}

/// A policy and its quorum. Must be the same on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) policy: PrimaryPolicy,
    pub(super) quorum: u32,
}

impl Rules {
    /// Returns whether a view with this number of members is eligible to become the first primary
    /// view.
    pub(super) fn meets_initial_quorum(self, members: usize) -> bool {
        members >= self.quorum as usize
    }

    /// Returns whether `partition` may succeed a primary view. `base` lists the members of that
    /// view that have not left, oldest first. The same test decides whether enough members are in
    /// contact to renew a lease.
    pub(super) fn may_succeed(self, base: &[Uuid], partition: &BTreeSet<Uuid>) -> bool {
        let survivors = base.iter().filter(|m| partition.contains(m)).count();
        match self.policy {
            PrimaryPolicy::KeepMajority => survivors * 2 > base.len(),
            PrimaryPolicy::StaticQuorum => partition.len() >= self.quorum as usize,
            PrimaryPolicy::KeepOldest => match base.first() {
                Some(oldest) if partition.contains(oldest) => survivors >= 2 || base.len() <= 2,
                Some(_) => base.len() >= 3 && survivors == base.len() - 1,
                None => false,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;
    use alloc::vec::Vec;

    fn subsets(of: &[Uuid]) -> Vec<BTreeSet<Uuid>> {
        (0..1u32 << of.len())
            .map(|bits| (0..of.len()).filter(|i| bits >> i & 1 == 1).map(|i| of[i]).collect())
            .collect()
    }

    /// This property is the basis of all guarantees of PRIMARY. It must also hold if the two
    /// partitions have different knowledge of which members have left.
    #[test]
    fn valid_successors_always_intersect() {
        let policies =
            [PrimaryPolicy::KeepMajority, PrimaryPolicy::StaticQuorum, PrimaryPolicy::KeepOldest];
        let mut pairs = 0;
        for (policy, n) in policies.into_iter().flat_map(|p| (1..=5u64).map(move |n| (p, n))) {
            let view: Vec<Uuid> = (1..=n).map(id).collect();
            let rules = Rules { policy, quorum: n as u32 / 2 + 1 };
            for gone in subsets(&view) {
                let live: Vec<Uuid> = view.iter().copied().filter(|m| !gone.contains(m)).collect();
                let known: Vec<Uuid> = gone.iter().copied().collect();
                let bases: Vec<Vec<Uuid>> = subsets(&known)
                    .iter()
                    .map(|k| view.iter().copied().filter(|m| !k.contains(m)).collect())
                    .collect();
                for (a, b) in bases.iter().flat_map(|a| bases.iter().map(move |b| (a, b))) {
                    for (p, q) in subsets(&live)
                        .iter()
                        .flat_map(|p| subsets(&live).into_iter().map(move |q| (p.clone(), q)))
                    {
                        if rules.may_succeed(a, &p) && rules.may_succeed(b, &q) {
                            pairs += 1;
                            assert!(!p.is_disjoint(&q), "{rules:?} {a:?} {p:?} {b:?} {q:?}");
                        }
                    }
                }
            }
        }
        assert!(pairs > 1_000, "{pairs}");
    }

    #[test]
    fn half_of_a_view_is_no_majority() {
        let rules = Rules { policy: PrimaryPolicy::KeepMajority, quorum: 1 };
        let base = [id(1), id(2)];
        assert!(!rules.may_succeed(&base, &[id(1)].into()));
        assert!(rules.may_succeed(&base[..1], &[id(1)].into()));
    }

    #[test]
    fn isolated_oldest_yields_unless_view_has_two_members() {
        let rules = Rules { policy: PrimaryPolicy::KeepOldest, quorum: 1 };
        let base = [id(1), id(2), id(3)];
        assert!(!rules.may_succeed(&base, &[id(1)].into()));
        assert!(rules.may_succeed(&base, &[id(2), id(3)].into()));
        assert!(rules.may_succeed(&base, &[id(1), id(3)].into()));
        assert!(!rules.may_succeed(&base, &[id(3)].into()));
        assert!(rules.may_succeed(&base[..2], &[id(1)].into()));
        assert!(!rules.may_succeed(&base[..2], &[id(2)].into()));
    }
}
