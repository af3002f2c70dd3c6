//! Probes members that may be in another partition: those that a view excluded although they did not
//! request to leave, and coordinators that have recently announced another view.
//!
//! The list is bounded, and the probes of each member become rarer with time. A probe names its
//! member, so another process at that address drops it (docs/internals/discovery.md).

use crate::{Group, Time, Uuid, View};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// How long an excluded member is probed.
const LOST_DURATION: Duration = Duration::from_secs(24 * 60 * 60);
/// How long the coordinator of another view is probed, in case the first merge with it fails.
const SIGHTED_DURATION: Duration = Duration::from_secs(30);
/// The time since the loss of a member, divided by this, is the minimum interval between its probes.
const DECAY: u32 = 100;
/// Maximum number of tracked members. One that responds suffices to find its partition.
const MAX_TRACKED: usize = 32;

/// The members to probe.
#[derive(Debug, Default)]
pub(super) struct LostMemberProbe {
    /// Oldest first.
    lost: Vec<LostMember>,
    /// Members that have requested to leave.
    leaving: BTreeSet<Uuid>,
}

#[derive(Debug)]
struct LostMember {
    member: Uuid,
    /// Its last address, which the address book may have forgotten.
    address: Option<SocketAddr>,
    since: Time,
    until: Time,
    /// The earliest time of the next probe.
    due: Time,
}

impl LostMemberProbe {
    /// Records that `member` is leaving, so that it is not treated as lost.
    pub(super) fn leaves(&mut self, member: Uuid) {
        self.leaving.insert(member);
    }

    /// Updates the lost members after a view change.
    pub(super) fn view(&mut self, previous: Option<&View>, view: &View, group: &Group, now: Time) {
        self.lost.retain(|lost| !view.contains(lost.member));
        // The oldest members are added last, so that the likely coordinator is not evicted.
        for member in previous.map(|p| p.without(view)).unwrap_or_default().into_iter().rev() {
            let address = group.addresses.physical(member);
            // A member at the local address was this one's predecessor, and cannot return.
            if !self.leaving.contains(&member) && address != Some(group.physical) {
                self.add(member, address, now, LOST_DURATION);
            }
        }
        self.leaving.retain(|m| view.contains(*m));
    }

    /// Records that the non-member `coordinator` has announced its view.
    pub(super) fn sighted(&mut self, coordinator: Uuid, address: Option<SocketAddr>, now: Time) {
        match self.lost.iter_mut().find(|lost| lost.member == coordinator) {
            Some(lost) => (lost.since, lost.due) = (now, lost.due.min(now)),
            None => self.add(coordinator, address, now, SIGHTED_DURATION),
        }
    }

    fn add(&mut self, member: Uuid, address: Option<SocketAddr>, now: Time, duration: Duration) {
        if self.lost.len() == MAX_TRACKED {
            self.lost.remove(0);
        }
        self.lost.push(LostMember { member, address, since: now, until: now + duration, due: now });
    }

    pub(super) fn contains(&self, member: Uuid) -> bool {
        self.lost.iter().any(|lost| lost.member == member)
    }

    /// Returns the earliest time at which a probe is due.
    pub(super) fn next_due(&self) -> Option<Time> {
        self.lost.iter().map(|lost| lost.due).min()
    }

    /// Returns up to `limit` members whose probe is due, and schedules their next probe. Half of the
    /// places go to the latest losses, which the dead must not delay, and the rest go round-robin.
    pub(super) fn take_due(&mut self, now: Time, limit: usize) -> Vec<(Uuid, Option<SocketAddr>)> {
        self.lost.retain(|lost| lost.until > now);
        let mut due: Vec<_> = self.lost.iter_mut().rev().filter(|lost| lost.due <= now).collect();
        if let Some(older) = due.get_mut(limit / 2..) {
            older.sort_by_key(|lost| lost.due);
        }
        let mut members = Vec::new();
        for lost in due.into_iter().take(limit) {
            lost.due = now + now.since(lost.since) / DECAY;
            members.push((lost.member, lost.address));
        }
        members
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let group = check.group();
        check.require(
            !self.lost.iter().any(|lost| group.is_member(lost.member)),
            "no member counts as lost",
        );
        check.require(self.lost.len() <= MAX_TRACKED, "the lost members are bounded");
        if check.is_at_rest() {
            check.empty(self.leaving.len(), "leaving members");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{id, view};

    fn change_view(probe: &mut LostMemberProbe, from: &[u64], to: &[u64]) {
        let group = Group::new(id(1), "A".into(), ([127, 0, 0, 1], 7800).into());
        probe.view(Some(&view(1, from)), &view(2, to), &group, Time::ZERO);
    }

    #[test]
    fn lost_member_is_probed_until_return_or_timeout() {
        let mut r = LostMemberProbe::default();
        change_view(&mut r, &[1, 2, 3], &[1]);
        change_view(&mut r, &[1], &[1, 2]);
        assert_eq!(r.take_due(Time::ZERO, 8), [(id(3), None)]);
        assert_eq!(r.take_due(Time::ZERO + LOST_DURATION, 8), []);
        assert_eq!(r.next_due(), None);
    }

    #[test]
    fn leaving_member_is_not_probed() {
        let mut r = LostMemberProbe::default();
        r.leaves(id(2));
        change_view(&mut r, &[1, 2], &[1]);
        assert_eq!(r.next_due(), None);
    }

    #[test]
    fn predecessor_at_the_local_address_is_not_probed() {
        let mut r = LostMemberProbe::default();
        let at = SocketAddr::from(([127, 0, 0, 1], 7800));
        let mut group = Group::new(id(1), "A".into(), at);
        group.apply(crate::GroupChange::Learn { member: id(2), name: None, physical: Some(at) });
        assert_eq!(group.addresses.physical(id(2)), Some(at));
        r.view(Some(&view(1, &[2, 1])), &view(2, &[1]), &group, Time::ZERO);
        assert_eq!(r.next_due(), None);
    }

    #[test]
    fn lost_members_are_probed_round_robin() {
        let mut r = LostMemberProbe::default();
        change_view(&mut r, &(1..=100).collect::<Vec<_>>(), &[1]);
        let rounds = (1..=20).map(|s| Time::ZERO + Duration::from_secs(s));
        let probed: BTreeSet<_> = rounds.flat_map(|now| r.take_due(now, 8)).collect();
        assert_eq!(probed.len(), MAX_TRACKED);
    }
}
