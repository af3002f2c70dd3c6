//! Probes for lost members, that is, members that a view excluded although they did not request to
//! leave. For a few minutes after the exclusion, the coordinator announces its view to them every
//! few seconds. A partition that heals quickly is thus detected without waiting for the regular
//! announcements, which are up to 45 s apart.

use crate::{Cx, Time, Uuid, View};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// How long a lost member is probed.
const PROBE_DURATION: Duration = Duration::from_secs(300);
/// Minimum and maximum interval between probes.
const PROBE_INTERVAL: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(5));
/// Number of members probed at a time on transports without multicast.
const BATCH_SIZE: usize = 8;
/// Maximum number of tracked members.
const MAX_TRACKED: usize = 512;

/// The lost members, each with the time at which probing ends.
#[derive(Debug, Default)]
pub(super) struct LostMemberProbe {
    lost: Vec<(Uuid, Time)>,
    /// Members that have requested to leave.
    leaving: BTreeSet<Uuid>,
}

impl LostMemberProbe {
    /// Records that `member` is leaving, so that it is not treated as lost.
    pub(super) fn leaves(&mut self, member: Uuid) {
        if self.leaving.len() < MAX_TRACKED {
            self.leaving.insert(member);
        }
    }

    /// Updates the lost members after a view change.
    pub(super) fn view(&mut self, previous: Option<&View>, view: &View, now: Time) {
        let until = now + PROBE_DURATION;
        let gone = previous.map(|p| p.without(view)).unwrap_or_default();
        self.lost.retain(|(m, end)| !view.contains(*m) && *end > now && !gone.contains(m));
        let missed = gone.into_iter().filter(|m| !self.leaving.contains(m));
        self.lost.extend(missed.map(|m| (m, until)));
        let too_many = self.lost.len().saturating_sub(MAX_TRACKED);
        self.lost.drain(..too_many);
        self.leaving.retain(|m| view.contains(*m));
    }

    /// Returns whether any member is still being probed.
    pub(super) fn is_active(&mut self, now: Time) -> bool {
        self.lost.retain(|(_, end)| *end > now);
        !self.lost.is_empty()
    }

    /// Returns the next members to probe, in round-robin order.
    pub(super) fn next(&mut self) -> Vec<Uuid> {
        let n = self.lost.len().min(BATCH_SIZE);
        self.lost.rotate_left(n);
        self.lost.iter().rev().take(n).map(|(m, _)| *m).collect()
    }

    /// Returns the time of the next probe.
    pub(super) fn next_probe_at(cx: &mut Cx<'_>) -> Time {
        let pause = cx.rng().duration(PROBE_INTERVAL.0, PROBE_INTERVAL.1);
        cx.now + pause
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let group = check.group();
        check.require(
            !self.lost.iter().any(|(peer, _)| group.is_member(*peer)),
            "no member counts as lost",
        );
        if check.is_at_rest() {
            check.empty(self.leaving.len(), "leaving members");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{id, view};

    #[test]
    fn lost_member_is_probed_until_return_or_timeout() {
        let mut r = LostMemberProbe::default();
        r.view(None, &view(1, &[1, 2, 3]), Time::ZERO);
        assert!(!r.is_active(Time::ZERO));
        r.view(Some(&view(1, &[1, 2, 3])), &view(2, &[1]), Time::ZERO);
        assert!(r.is_active(Time::ZERO));
        r.view(Some(&view(2, &[1])), &view(3, &[1, 2]), Time::ZERO);
        assert_eq!(r.next(), [id(3)]);
        assert!(!r.is_active(Time::ZERO + PROBE_DURATION));
    }

    #[test]
    fn leaving_member_is_not_probed() {
        let mut r = LostMemberProbe::default();
        r.leaves(id(2));
        r.view(Some(&view(1, &[1, 2])), &view(2, &[1]), Time::ZERO);
        assert!(!r.is_active(Time::ZERO));
    }

    #[test]
    fn lost_members_are_probed_round_robin() {
        let mut r = LostMemberProbe::default();
        let all: Vec<u64> = (1..=20).collect();
        r.view(Some(&view(1, &all)), &view(2, &[1]), Time::ZERO);
        let probed: BTreeSet<Uuid> = (0..3).flat_map(|_| r.next()).collect();
        assert_eq!(probed.len(), 19);
    }
}
