//! Checks that problems are reported to the application.
//!
//! An exclusion is preceded by a suspicion event, every affected member sees a merge, and a blocked
//! sender learns which members it is waiting for.
//!
//! The waits for credit are taken from the stack's traces, and compared with the
//! `EventKind::Blocked` notifications that the application received.

use super::faults::{member_violation, run_lasted_until};
use super::{Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use rgroups_core::{Duration, Trace, Uuid};
use std::collections::BTreeSet;

/// The maximum time for which a send queue may be blocked without an event.
const MAX_SILENT_WAIT: Duration = Duration::from_secs(5);

/// Checks that exclusions, merges and long waits for credit are reported.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    h.all_incarnations()
        .flat_map(|member| {
            [unexplained_exclusion(h, member), hidden_merge(h, member), unreported_block(h, member)]
        })
        .flatten()
        .collect()
}

/// Checks that a member missing from the next view was leaving or rejoined, or that an application
/// was notified of the suspicion.
fn unexplained_exclusion(h: &History, incarnation: Incarnation) -> Option<Violation> {
    let is_explained = |m: Uuid, until: usize| {
        let leaves =
            h.incarnation_of(m).and_then(|member| h.leave_of(member)).is_some_and(|i| i < until);
        leaves
            || h.entries.iter().enumerate().any(|(i, f)| match f.event {
                EventKind::SuspectNotified(member) | EventKind::EvictionNotified(member) => {
                    member == m && i < until
                }
                EventKind::Rejoining(_) => f.incarnation == h.incarnation_of(m),
                _ => false,
            })
    };
    h.views_of(incarnation).windows(2).find_map(|pair| {
        let ((_, before), (at, view)) = (&pair[0], &pair[1]);
        // A merged view may drop members without a suspicion or a leave, even if this member did
        // not take part in the merge.
        if view.is_merge() {
            return None;
        }
        let follows = view.id.id == before.id.id + 1;
        // A new coordinator that missed the view in which a member joined never knew of that
        // member. Its next view omits the member without any suspicion, so the case is exempt.
        let of_creator = h.views_of(h.incarnation_of(view.id.creator)?);
        let is_competing_merge =
            |v: &rgroups_core::View| v.is_merge() && v.id.id == before.id.id && v.id != before.id;
        let follows = follows && !of_creator.iter().any(|(_, v)| is_competing_merge(v));
        let creator_knew =
            |m: Uuid| of_creator.iter().any(|(_, v)| v.id.id < view.id.id && v.contains(m));
        let removed = before.without(view).into_iter().find(|m| {
            let exemption = (!follows || !creator_knew(*m)).then_some(Exemption::ConcurrentViews);
            tally::violates(Invariant::Observability, is_explained(*m, *at), exemption)
        })?;
        let text =
            format!("lost {} in view {} without a reported cause", h.name_of(removed), view.id.id);
        Some(member_violation(h, Invariant::Observability, incarnation, &text))
    })
}

/// Checks that a removed member returns only in a merged view.
fn hidden_merge(h: &History, incarnation: Incarnation) -> Option<Violation> {
    let mut removed: BTreeSet<Uuid> = BTreeSet::new();
    h.views_of(incarnation).windows(2).find_map(|pair| {
        let (before, view) = (&pair[0].1, &pair[1].1);
        removed.extend(before.without(view));
        // A joining member that was removed before it received the JOIN response joins again in an
        // ordinary view. Only a member that had installed a view with this one must return by a
        // merge.
        let had_view = |m: Uuid| {
            let its_views =
                h.incarnation_of(m).map(|member| h.views_of(member)).unwrap_or_default();
            its_views.iter().any(|(_, v)| v.id.id <= before.id.id && v.contains(h.id(incarnation)))
        };
        let returned = view.without(before).into_iter().find(|m| {
            removed.contains(m)
                && had_view(*m)
                && tally::violates(Invariant::Observability, view.is_merge(), None)
        })?;
        let text = format!(
            "saw {} return in view {}, which is not a merged view",
            h.name_of(returned),
            view.id.id
        );
        Some(member_violation(h, Invariant::Observability, incarnation, &text))
    })
}

/// Checks that a blocked send queue receives credit or is unblocked, or that the application is
/// notified.
fn unreported_block(h: &History, incarnation: Incarnation) -> Option<Violation> {
    h.entries_of(incarnation).find_map(|(i, f)| {
        let EventKind::Trace(Trace::Blocked { pool, .. }) = f.event else { return None };
        let soon = h.entries[i..].iter().take_while(|g| g.at <= f.at + MAX_SILENT_WAIT);
        // The wait is accounted for if, within `MAX_SILENT_WAIT`, an event names the blocking
        // members, the queue is unblocked, credit arrives in the second half of that time, or the
        // member stops.
        let is_accounted_for =
            soon.filter(|g| g.incarnation == f.incarnation).any(|g| match &g.event {
                EventKind::Blocked(_, by) => !by.is_empty(),
                EventKind::Trace(Trace::Unblocked { pool: p }) => *p == pool,
                EventKind::Trace(Trace::Credited { pool: p, .. }) => {
                    *p == pool && g.at > f.at + MAX_SILENT_WAIT / 2
                }
                EventKind::Died { .. } | EventKind::LeaveRequested | EventKind::Paused(true) => {
                    true
                }
                _ => false,
            });
        let text = || format!("has waited for credit since {} without an event", f.at);
        (run_lasted_until(h, f.at + MAX_SILENT_WAIT)
            && tally::violates(Invariant::Observability, is_accounted_for, None))
        .then(|| member_violation(h, Invariant::Observability, incarnation, &text()))
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use rgroups_core::Pool;

    #[test]
    fn unrequested_leave_violates_observability() {
        let mut h = three_members_in_one_view();
        push(&mut h, C, EventKind::Trace(Trace::Membership { state: "leaving" }));
        install(&mut h, A, 4, A, &[A, B]);
        assert_eq!(names(&check(&h)), [Invariant::Observability]);
    }

    #[test]
    fn unreported_exclusion_violates_observability() {
        let mut h = three_members_in_one_view();
        install(&mut h, A, 4, A, &[A, B]);
        assert_eq!(names(&check(&h)), [Invariant::Observability]);
    }

    #[test]
    fn return_without_a_merge_violates_observability() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::SuspectNotified(id(C)));
        install(&mut h, A, 4, A, &[A, B]);
        assert_eq!(check(&h), []);
        install(&mut h, A, 6, A, &[A, B, C]);
        assert_eq!(names(&check(&h)), [Invariant::Observability]);
    }

    #[test]
    fn late_blocked_event_violates_observability() {
        let notified_after = |delay| {
            let mut h = three_members_in_one_view();
            let at = now(&h);
            push(
                &mut h,
                A,
                EventKind::Trace(Trace::Blocked { pool: Pool::Unicast, by: vec![id(B)] }),
            );
            push_at(&mut h, at + delay, Some(A), EventKind::Blocked(None, vec![id(B)]));
            names(&check(&h))
        };
        assert!(notified_after(MAX_SILENT_WAIT).is_empty());
        assert_eq!(
            notified_after(MAX_SILENT_WAIT + Duration::from_nanos(1)),
            [Invariant::Observability]
        );
    }
}
