//! Bounds the time for which merges wait for a member (docs/internals/membership.md, "Postponed merges").
//!
//! A merge is postponed if its view would separate members that have never lost contact. The cause may last, for
//! example if a link has failed in one direction, and must not keep the partitions apart.

use super::Gms;
use crate::{Cx, Query, Time, Uuid, VecMap};
use core::time::Duration;

/// How long merges wait for a pending view. Its member may be receiving a backlog over a slow link, but a
/// rejection does not tell that from a cause that lasts, such as a quarantine.
const PENDING_VIEW_LIMIT: Duration = Duration::from_secs(120);
/// The maximum number of waits per view. Members of other partitions can come and go.
const MAX_WAITS: usize = 1024;

/// Why a merge waits for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// It has not sent its digest entry, and failure detection does not suspect it.
    NoResponse,
    /// It has not received a view that contains it.
    MissedView,
    /// It has rejected the merge, and may be about to install a view that contains it.
    PendingView,
    /// It represents a partition whose view has changed since it was reported.
    ChangedView,
}

#[derive(Debug)]
struct Wait {
    total: Duration,
    last_attempt: Time,
}

/// The time for which this member has postponed merges in the installed view.
#[derive(Debug, Default)]
pub(super) struct Postponements(VecMap<(Uuid, Reason), Wait>);

impl Postponements {
    /// Records an attempt, and returns the time waited so far, or `None` if there are too many waits. The time since
    /// the previous attempt counts up to `max_interval`, because the partitions may have lost contact again.
    fn record(
        &mut self,
        key: (Uuid, Reason),
        max_interval: Duration,
        now: Time,
    ) -> Option<Duration> {
        if self.0.len() >= MAX_WAITS && !self.0.contains_key(&key) {
            return None;
        }
        let wait = self.0.entry(key).or_insert(Wait { total: Duration::ZERO, last_attempt: now });
        wait.total += now.since(wait.last_attempt).min(max_interval);
        wait.last_attempt = now;
        Some(wait.total)
    }
}

impl Gms {
    /// Returns whether the current attempt to merge is postponed for any of `members`. Merges wait for each at least
    /// as long as failure detection would.
    pub(super) fn postpones_merge(
        &mut self,
        members: &[Uuid],
        reason: Reason,
        cx: &Cx<'_>,
    ) -> bool {
        let timeout = self.config.merge_timeout;
        let detection = cx.ask_below(|reply| Query::SuspicionDelay(reply)).unwrap_or_default();
        let mut limit = detection.max(timeout * 2);
        if reason == Reason::PendingView {
            limit = limit.max(PENDING_VIEW_LIMIT);
        }
        let mut postpones = false;
        for &member in members {
            let waited = self.postponements.record((member, reason), timeout, cx.running_time());
            postpones |= waited.is_some_and(|waited| waited < limit);
        }
        postpones
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn long_interval_between_attempts_does_not_use_up_the_wait() {
        let mut postponements = Postponements::default();
        let mut attempt = |member, at| {
            postponements.record((id(member), Reason::NoResponse), 5 * SECOND, Time::ZERO + at)
        };
        assert_eq!(attempt(1, SECOND), Some(Duration::ZERO));
        assert_eq!(attempt(1, 3 * SECOND), Some(2 * SECOND));
        assert_eq!(attempt(1, 3_600 * SECOND), Some(7 * SECOND));
        assert_eq!(attempt(2, 3_600 * SECOND), Some(Duration::ZERO));
    }

    #[test]
    fn number_of_waits_is_bounded() {
        let mut postponements = Postponements::default();
        let mut attempt =
            |member| postponements.record((id(member), Reason::ChangedView), SECOND, Time::ZERO);
        assert!((1..=MAX_WAITS as u64).all(|member| attempt(member).is_some()));
        assert_eq!(attempt(MAX_WAITS as u64 + 1), None);
        assert!(attempt(1).is_some());
    }
}
