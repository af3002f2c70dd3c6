//! The history of primary views, as recorded by one member and as combined for a whole view.
//!
//! PRIMARY lets at most one partition of a group consider its view *primary*, that is, entitled to
//! continue. A view becomes primary (is *formed*) once all its *voters*, the members that run
//! PRIMARY, have agreed to it. Its first voter, the *leader*, combines their histories to decide
//! whether it is eligible. An *attempt* is a view that a member has agreed to without learning the
//! outcome. A *lease* is the time for which a member may consider its view primary without contact
//! with the others. `Rules` holds the policy, such as majority, that decides whether one set of
//! members may succeed another.

use super::rules::Rules;
use crate::{Uuid, ViewId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

/// A view that is primary, or that possibly became primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Epoch {
    pub(super) id: ViewId,
    /// How long its members consider it primary without contact with each other.
    pub(super) lease: Duration,
    /// Its voting members, oldest first.
    pub(super) voters: Vec<Uuid>,
}

/// The voting history of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct VotingRecord {
    /// The latest view that the member knows to have been primary.
    pub(super) formed: Option<Epoch>,
    /// Later views that the member agreed to without learning whether all others did.
    pub(super) attempts: Vec<Epoch>,
    /// Members of these views that have resigned, that is, announced that they are leaving the
    /// group. They no longer count as voters.
    pub(super) resigned: BTreeSet<Uuid>,
}

impl VotingRecord {
    /// Records the agreement to make `next` primary, and adopts the history that the leader has
    /// combined.
    pub(super) fn attempt(&mut self, next: Epoch, history: &CombinedHistory) {
        self.formed = history.formed.clone();
        self.attempts = history.ambiguous.clone();
        self.attempts.push(next);
        self.prune_resigned();
    }

    /// Records that `epoch` has become primary, which supersedes all earlier history.
    pub(super) fn record_formed(&mut self, epoch: Epoch) {
        self.formed = Some(epoch);
        self.attempts.clear();
        self.prune_resigned();
    }

    fn prune_resigned(&mut self) {
        self.retain_relevant_resignations(None);
    }

    /// Drops the resignations of members that are neither in a recorded view nor in `current`.
    pub(super) fn retain_relevant_resignations(&mut self, current: Option<&Epoch>) {
        let epochs = self.formed.iter().chain(&self.attempts).chain(current);
        let named: BTreeSet<Uuid> = epochs.flat_map(|e| e.voters.iter().copied()).collect();
        self.resigned.retain(|m| named.contains(m));
    }
}

/// The combined voting history of all members of a view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CombinedHistory {
    /// The latest view that any of the members knows to have been primary.
    pub(super) formed: Option<Epoch>,
    /// Later views that may have become primary without any of the members knowing.
    pub(super) ambiguous: Vec<Epoch>,
}

impl CombinedHistory {
    /// Combines the voting histories of the members of a new view. Having installed that view, they
    /// can no longer agree to make an earlier one primary, so their histories are final.
    pub(super) fn of(records: &BTreeMap<Uuid, VotingRecord>) -> Self {
        // Take the newest primary view. If several members recorded it, prefer the record with the
        // fewest voters, from which the most resigned members have been removed.
        let formed = records.values().filter_map(|r| r.formed.as_ref());
        let formed = formed.max_by_key(|e| (e.id, Reverse(e.voters.len())));
        let newer = |e: &Epoch| formed.is_none_or(|f| e.id > f.id);
        let mut ambiguous: BTreeMap<ViewId, &Epoch> = BTreeMap::new();
        for e in records.values().flat_map(|r| &r.attempts).filter(|e| newer(e)) {
            ambiguous.insert(e.id, e);
        }
        // A view becomes primary only if all its voters agree. If one of its voters is in `records`
        // and has not agreed, it never will, so that view cannot have become primary and is
        // dropped.
        let all_agreed = |e: &Epoch| {
            let mut known_records = e.voters.iter().filter_map(|m| records.get(m));
            known_records.all(|r| r.attempts.iter().any(|a| a.id == e.id))
        };
        let ambiguous = ambiguous.into_values().filter(|e| all_agreed(e)).cloned().collect();
        Self { formed: formed.cloned(), ambiguous }
    }

    /// Removes the members that have resigned from the voters of each view, unless no voter would
    /// remain. A resignation is not retransmitted, so members that missed one learn of it when the
    /// leader sends them the resulting history.
    pub(super) fn without(mut self, resigned: &BTreeSet<Uuid>) -> Self {
        for epoch in self.formed.iter_mut().chain(&mut self.ambiguous) {
            let voters = without_resigned(&epoch.voters, resigned);
            if !voters.is_empty() {
                epoch.voters = voters;
            }
        }
        self
    }

    fn epochs(&self) -> impl Iterator<Item = &Epoch> {
        self.formed.iter().chain(&self.ambiguous)
    }

    /// Returns whether a view with these voters is eligible to become the next primary view.
    pub(super) fn is_eligible(
        &self,
        voters: &BTreeSet<Uuid>,
        resigned: &BTreeSet<Uuid>,
        rules: Rules,
    ) -> bool {
        let initial_quorum_met = self.formed.is_some() || rules.meets_initial_quorum(voters.len());
        let follows = |e: &Epoch| rules.may_succeed(&without_resigned(&e.voters, resigned), voters);
        initial_quorum_met && self.epochs().all(follows)
    }

    /// Returns how long members outside `voters` may still hold a lease on an earlier view.
    pub(super) fn longest_outside_lease(
        &self,
        voters: &BTreeSet<Uuid>,
        resigned: &BTreeSet<Uuid>,
    ) -> Duration {
        let elsewhere =
            |e: &&Epoch| without_resigned(&e.voters, resigned).iter().any(|m| !voters.contains(m));
        self.epochs().filter(elsewhere).map(|e| e.lease).max().unwrap_or_default()
    }
}

/// Returns the `members` that have not resigned.
pub(super) fn without_resigned(members: &[Uuid], resigned: &BTreeSet<Uuid>) -> Vec<Uuid> {
    members.iter().copied().filter(|m| !resigned.contains(m)).collect()
}
