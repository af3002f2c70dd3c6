//! N1: what goes wrong is told. An exclusion has an accusation, a merge is shown to everybody whom it
//! concerns, and a sender that stands still hears for whom.

use super::faults::{by, is_within};
use super::{Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use rgroups_core::{Duration, Trace, Uuid};
use std::collections::BTreeSet;

/// No line stands still for so long without a word.
const LONG: Duration = Duration::from_secs(5);

/// Checks N1.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    h.all_lives()
        .flat_map(|l| [exclusion(h, l), hidden_merge(h, l), block(h, l)])
        .flatten()
        .collect()
}

/// Who is missing in the next view has asked to leave or was let go, or an application was told why.
fn exclusion(h: &History, life: Incarnation) -> Option<Violation> {
    let is_explained = |m: Uuid, until: usize| {
        let leaves = h.life_of(m).and_then(|l| h.leave_of(l)).is_some_and(|i| i < until);
        leaves
            || h.facts.iter().enumerate().any(|(i, f)| match f.what {
                EventKind::ToldOfSuspect(suspect) => suspect == m && i < until,
                EventKind::Rejoining(_) => f.life == h.life_of(m),
                _ => false,
            })
    };
    h.views_of(life).windows(2).find_map(|pair| {
        let ((_, before), (at, view)) = (&pair[0], &pair[1]);
        // A merge is its own cause, also one that this member was not in.
        if view.is_merge() {
            return None;
        }
        let follows = view.id.id == before.id.id + 1;
        // A successor that has missed the view of a joiner excludes nobody: it never knew of it.
        let of_creator = h.views_of(h.life_of(view.id.creator)?);
        let rival =
            |v: &rgroups_core::View| v.is_merge() && v.id.id == before.id.id && v.id != before.id;
        let follows = follows && !of_creator.iter().any(|(_, v)| rival(v));
        let knew = |m: Uuid| of_creator.iter().any(|(_, v)| v.id.id < view.id.id && v.contains(m));
        let gone = before.without(view).into_iter().find(|m| {
            let limit = (!follows || !knew(*m)).then_some(Limit::ConcurrentViews);
            tally::violates("N1", is_explained(*m, *at), limit)
        })?;
        let text =
            format!("loses {} in view {}, and nobody was told why", h.name_of(gone), view.id.id);
        Some(by(h, "N1", life, &text))
    })
}

/// Who was gone comes back only with a view that says so.
fn hidden_merge(h: &History, life: Incarnation) -> Option<Violation> {
    let mut gone: BTreeSet<Uuid> = BTreeSet::new();
    h.views_of(life).windows(2).find_map(|pair| {
        let (before, view) = (&pair[0].1, &pair[1].1);
        gone.extend(before.without(view));
        // A joiner that was dropped before it had its answer joins again.
        let had_view = |m: Uuid| {
            let theirs = h.life_of(m).map(|l| h.views_of(l)).unwrap_or_default();
            theirs.iter().any(|(_, v)| v.id.id <= before.id.id && v.contains(h.id(life)))
        };
        let back = view.without(before).into_iter().find(|m| {
            gone.contains(m) && had_view(*m) && tally::violates("N1", view.is_merge(), None)
        })?;
        let text = format!(
            "has {} back in view {}, and was told of no merge",
            h.name_of(back),
            view.id.id
        );
        Some(by(h, "N1", life, &text))
    })
}

/// A line that begins to wait gets some credit or goes on, or the application is told.
fn block(h: &History, life: Incarnation) -> Option<Violation> {
    h.facts_of(life).find_map(|(i, f)| {
        let EventKind::Trace(Trace::Blocked { pool, .. }) = f.what else { return None };
        let soon = h.facts[i..].iter().take_while(|g| g.at <= f.at + LONG);
        let ends = soon.filter(|g| g.life == f.life).any(|g| match &g.what {
            EventKind::Blocked(_, by) => !by.is_empty(),
            EventKind::Trace(Trace::Unblocked { pool: p }) => *p == pool,
            EventKind::Trace(Trace::Credited { pool: p, .. }) => {
                *p == pool && g.at > f.at + LONG / 2
            }
            EventKind::Died { .. } | EventKind::LeaveAsked | EventKind::Frozen(true) => true,
            _ => false,
        });
        let text = || format!("waits for credit since {}, and is not told", f.at);
        (is_within(h, f.at + LONG) && tally::violates("N1", ends, None))
            .then(|| by(h, "N1", life, &text()))
    })
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;
    use rgroups_core::Pool;
    use rgroups_core::types::group::Minority;

    #[test]
    fn an_unrequested_leave_breaks_n1_unless_the_minority_must_leave() {
        let mut h = together();
        push(&mut h, C, EventKind::Trace(Trace::Membership { state: "leaving" }));
        install(&mut h, A, 4, A, &[A, B]);
        assert_eq!(names(&check(&h)), ["N1"]);
        h.primary.minority = Minority::Leave;
        assert_eq!(check(&h), []);
    }

    #[test]
    fn an_exclusion_without_an_accusation_breaks_n1() {
        let mut h = together();
        install(&mut h, A, 4, A, &[A, B]);
        assert_eq!(names(&check(&h)), ["N1"]);
    }

    #[test]
    fn a_member_that_is_back_without_a_merge_breaks_n1() {
        let mut h = together();
        push(&mut h, A, EventKind::ToldOfSuspect(id(C)));
        install(&mut h, A, 4, A, &[A, B]);
        assert_eq!(check(&h), []);
        install(&mut h, A, 6, A, &[A, B, C]);
        assert_eq!(names(&check(&h)), ["N1"]);
    }

    #[test]
    fn a_sender_that_is_told_too_late_breaks_n1() {
        let told_after = |delay| {
            let mut h = together();
            let at = now(&h);
            push(
                &mut h,
                A,
                EventKind::Trace(Trace::Blocked { pool: Pool::Unicast, by: vec![id(B)] }),
            );
            push_at(&mut h, at + delay, Some(A), EventKind::Blocked(None, vec![id(B)]));
            names(&check(&h))
        };
        assert!(told_after(LONG).is_empty());
        assert_eq!(told_after(LONG + Duration::from_nanos(1)), ["N1"]);
    }
}
