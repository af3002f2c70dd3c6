//! Checks that each side of a partition converges on its own, and that no fault causes a storm of
//! views.

use super::convergence::alive_at;
use super::faults::{FaultKind, Faults, index_after, member_violation, run_lasted_until};
use super::time_bounds::TimeBounds;
use super::timeliness::view_at;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry};
use crate::network::Host;
use rgroups_core::{Time, Uuid};
use std::collections::BTreeSet;

/// Checks that each side of a long partition converges and that the number of views is bounded.
/// Does nothing if the run has no time bounds.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let Some(bounds) = &c.bounds else { return Vec::new() };
    let changes: Vec<&HistoryEntry> = h.entries.iter().filter(|f| is_change(&f.event)).collect();
    let mut found = excessive_views(h, &changes, bounds);
    let faults = Faults::of(h);
    let mut down_links: &[(Host, Host)] = &[];
    for (i, change) in changes.iter().enumerate() {
        if let EventKind::Partitioned(links) = &change.event {
            down_links = links;
        }
        let deadline = change.at + bounds.view_change() + bounds.merge();
        let partition_lasts = changes.get(i + 1).is_none_or(|next| next.at > deadline);
        let mut others = faults.spans().iter().filter(|s| s.kind != FaultKind::Partitioned);
        let other_fault = others.any(|s| s.from <= deadline && s.to > change.at);
        if !down_links.is_empty() && partition_lasts && run_lasted_until(h, deadline) {
            found.extend(sides_converge(h, down_links, deadline, other_fault));
        }
    }
    found
}

/// Returns whether the event can cause view changes.
fn is_change(event: &EventKind) -> bool {
    matches!(
        event,
        EventKind::Started
            | EventKind::LeaveRequested
            | EventKind::Died { .. }
            | EventKind::Paused(_)
            | EventKind::Partitioned(_)
    )
}

/// [`Invariant::PartitionViews`]: the members of each side of a partition share one view that
/// contains exactly them.
fn sides_converge(
    h: &History,
    down_links: &[(Host, Host)],
    at: Time,
    other_fault: bool,
) -> Vec<Violation> {
    let alive = alive_at(h, index_after(h, at));
    let reaches = |a: Incarnation, b: Incarnation| {
        !down_links.contains(&(h.incarnations[a.0].host, h.incarnations[b.0].host))
    };
    let side = |a: Incarnation| -> Vec<Incarnation> {
        alive.iter().copied().filter(|b| reaches(a, *b)).collect()
    };
    // Sides are undefined if links are down in one direction only, or between some pairs only.
    let partial = !alive.iter().all(|a| side(*a).iter().all(|b| side(*b) == side(*a)));
    let exemption = partial.then_some(Exemption::PartialConnectivity);
    let exemption = exemption.or(other_fault.then_some(Exemption::DeadlinesDuringFaults));
    let is_settled = |incarnation: Incarnation| {
        let expected: BTreeSet<Uuid> =
            side(incarnation).into_iter().map(|member| h.id(member)).collect();
        let view = view_at(h, incarnation, at);
        side(incarnation).into_iter().all(|member| view_at(h, member, at) == view)
            && view.is_some_and(|v| expected == v.members.iter().copied().collect())
    };
    let text = format!("has not converged with its side of the partition at {at}");
    let unsettled = alive.iter().filter(|member| {
        tally::violates(Invariant::PartitionViews, is_settled(**member), exemption)
    });
    unsettled.map(|member| member_violation(h, Invariant::PartitionViews, *member, &text)).collect()
}

/// [`Invariant::BoundedViews`]: a member installs at most five views, plus four per change and four
/// per elapsed failure detection period.
fn excessive_views(h: &History, changes: &[&HistoryEntry], bounds: &TimeBounds) -> Vec<Violation> {
    let max_views = |at: Time| {
        let rounds = at.since(Time::ZERO).div_duration_f64(bounds.detection) as usize;
        5 + 4 * (changes.partition_point(|f| f.at <= at) + rounds)
    };
    let check_member = |incarnation| {
        let times = h.views_of(incarnation).into_iter().map(|(i, _)| h.entries[i].at);
        let (views, at) = (1..).zip(times).find(|(views, at)| {
            tally::violates(Invariant::BoundedViews, *views <= max_views(*at), None)
        })?;
        let text = format!("installed too many views: {views} by {at}");
        Some(member_violation(h, Invariant::BoundedViews, incarnation, &text))
    };
    h.all_incarnations().filter_map(check_member).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use rgroups_core::Duration;

    /// Isolates C for `seconds`. A and B install a view without it, and C installs a view of
    /// `of_c`.
    fn split(seconds: u64, of_c: &[Incarnation]) -> Vec<Violation> {
        let mut h = three_members_in_one_view();
        let links = [(0, 2), (2, 0), (1, 2), (2, 1)].map(|(a, b)| (Host(a), Host(b)));
        let at = now(&h);
        push_at(&mut h, at, None, EventKind::Partitioned(links.into()));
        install(&mut h, A, 4, A, &[A, B]);
        install(&mut h, B, 4, A, &[A, B]);
        install(&mut h, C, 4, C, of_c);
        push_at(&mut h, at + Duration::from_secs(seconds), None, EventKind::Partitioned([].into()));
        check(&h, &conditions())
    }

    #[test]
    fn view_spanning_a_partition_violates_partition_views() {
        assert_eq!(split(48, &[C]), []);
        assert_eq!(split(47, &[C, B]), []);
        assert_eq!(names(&split(48, &[C, B])), [Invariant::PartitionViews]);
    }

    #[test]
    fn too_many_views_violate_bounded_views() {
        let mut h = three_started_nodes();
        (0..17).for_each(|n| install(&mut h, A, n, A, &[A]));
        assert_eq!(check(&h, &conditions()), []);
        install(&mut h, A, 17, A, &[A]);
        assert_eq!(names(&check(&h, &conditions())), [Invariant::BoundedViews]);
    }
}
