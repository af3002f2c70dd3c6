//! B3 and B4: each side of a split gets on by itself, and no fault sets off a storm of views.

use super::bounds::Bounds;
use super::convergence::alive_at;
use super::faults::{Faults, Kind, by, is_within, position_after};
use super::timeliness::view_at;
use super::{Conditions, Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History};
use crate::network::Host;
use rgroups_core::{Time, Uuid};
use std::collections::BTreeSet;

/// Checks B3 and B4 where the conditions have times.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let Some(bounds) = &c.bounds else { return Vec::new() };
    let changes: Vec<&Fact> = h.facts.iter().filter(|f| is_change(&f.what)).collect();
    let mut found = storms(h, &changes, bounds);
    let faults = Faults::of(h);
    let mut cut: &[(Host, Host)] = &[];
    for (i, change) in changes.iter().enumerate() {
        if let EventKind::Split(ways) = &change.what {
            cut = ways;
        }
        let deadline = change.at + bounds.view_change() + bounds.merge();
        let lasts = changes.get(i + 1).is_none_or(|next| next.at > deadline);
        let mut others = faults.spans().iter().filter(|s| s.kind != Kind::Split);
        let hampered = others.any(|s| s.from <= deadline && s.to > change.at);
        if !cut.is_empty() && lasts && is_within(h, deadline) {
            found.extend(sides(h, cut, deadline, hampered));
        }
    }
    found
}

/// Whether this may be the reason for views.
fn is_change(what: &EventKind) -> bool {
    matches!(
        what,
        EventKind::Started
            | EventKind::LeaveAsked
            | EventKind::Died { .. }
            | EventKind::Frozen(_)
            | EventKind::Split(_)
    )
}

/// B3: those who reach each other, and nobody else, have one view of just themselves.
fn sides(h: &History, cut: &[(Host, Host)], at: Time, hampered: bool) -> Vec<Violation> {
    let alive = alive_at(h, position_after(h, at));
    let reaches =
        |a: Incarnation, b: Incarnation| !cut.contains(&(h.lives[a.0].host, h.lives[b.0].host));
    let side = |a: Incarnation| -> Vec<Incarnation> {
        alive.iter().copied().filter(|b| reaches(a, *b)).collect()
    };
    // With cuts of one direction, or of some pairs, there are no sides.
    let partial = !alive.iter().all(|a| side(*a).iter().all(|b| side(*b) == side(*a)));
    let limit = partial.then_some(Limit::PartialConnectivity);
    let limit = limit.or(hampered.then_some(Limit::DeadlinesDuringFaults));
    let is_settled = |life: Incarnation| {
        let expected: BTreeSet<Uuid> = side(life).into_iter().map(|l| h.id(l)).collect();
        let view = view_at(h, life, at);
        side(life).into_iter().all(|l| view_at(h, l, at) == view)
            && view.is_some_and(|v| expected == v.members.iter().copied().collect())
    };
    let text = format!("is not in one view with its side of the split at {at}");
    let unsettled = alive.iter().filter(|l| tally::violates("B3", is_settled(**l), limit));
    unsettled.map(|l| by(h, "B3", *l, &text)).collect()
}

/// B4: five views, and four for each change and each time that failure detection takes.
fn storms(h: &History, changes: &[&Fact], bounds: &Bounds) -> Vec<Violation> {
    let limit = |at: Time| {
        let rounds = at.since(Time::ZERO).div_duration_f64(bounds.detection) as usize;
        5 + 4 * (changes.partition_point(|f| f.at <= at) + rounds)
    };
    let storm = |life| {
        let times = h.views_of(life).into_iter().map(|(i, _)| h.facts[i].at);
        let (views, at) = (1..)
            .zip(times)
            .find(|(views, at)| tally::violates("B4", *views <= limit(*at), None))?;
        Some(by(h, "B4", life, &format!("has installed {views} views at {at}")))
    };
    h.all_lives().filter_map(storm).collect()
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;
    use rgroups_core::Duration;

    /// C is cut off for so many seconds; A and B have a view without it.
    fn split(seconds: u64, of_c: &[Incarnation]) -> Vec<Violation> {
        let mut h = together();
        let ways = [(0, 2), (2, 0), (1, 2), (2, 1)].map(|(a, b)| (Host(a), Host(b)));
        let at = now(&h);
        push_at(&mut h, at, None, EventKind::Split(ways.into()));
        install(&mut h, A, 4, A, &[A, B]);
        install(&mut h, B, 4, A, &[A, B]);
        install(&mut h, C, 4, C, of_c);
        push_at(&mut h, at + Duration::from_secs(seconds), None, EventKind::Split([].into()));
        check(&h, &conditions())
    }

    #[test]
    fn a_side_that_keeps_a_member_of_the_other_breaks_b3() {
        assert_eq!(split(48, &[C]), []);
        assert_eq!(split(47, &[C, B]), []);
        assert_eq!(names(&split(48, &[C, B])), ["B3"]);
    }

    #[test]
    fn one_view_more_than_three_starts_explain_breaks_b4() {
        let mut h = trio();
        (0..17).for_each(|n| install(&mut h, A, n, A, &[A]));
        assert_eq!(check(&h, &conditions()), []);
        install(&mut h, A, 17, A, &[A]);
        assert_eq!(names(&check(&h, &conditions())), ["B4"]);
    }
}
