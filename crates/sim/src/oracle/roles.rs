//! Checks the coordinator role: a coordinator has only one successor, and there is exactly one
//! coordinator once faults have ended and the group has converged.
//!
//! Two different views with the same number show that two members took over as coordinator.

use super::convergence::alive_at;
use super::faults::{Faults, member_violation};
use super::time_bounds::TimeBounds;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, Phase};
use crate::transcript;
use rgroups_core::{Time, Trace, VecMap, View, ViewId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Checks that a coordinator has only one successor if the run has time bounds, and that there is
/// exactly one coordinator in the phases from convergence on.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut found = Vec::new();
    if let Some(bounds) = &c.bounds {
        found.extend(single_successor(h, &Faults::of(h), bounds));
    }
    for phase in [Phase::Converged, Phase::AtRest, Phase::End] {
        found.extend(h.phase(phase).into_iter().flat_map(|at| one_coordinator(h, at)));
    }
    found
}

/// A view, with the members that installed it and the time at which each did.
struct Installed {
    view: Arc<View>,
    by: Vec<(Incarnation, Time)>,
}

/// [`Invariant::SingleSuccessor`]: if two different views have the same number, the members that
/// are listed in both must all install the same one, unless a fault or a suspicion could have
/// separated them.
///
/// A fault can take as long as a view change to affect the views, so members count as connected
/// only if there was no fault for that long.
fn single_successor(h: &History, faults: &Faults, bounds: &TimeBounds) -> Vec<Violation> {
    let suspicions: Vec<Time> = h
        .entries
        .iter()
        .filter(|f| matches!(f.event, EventKind::Trace(Trace::Suspected { .. })))
        .map(|f| f.at)
        .collect();
    let is_undisturbed = |from: Time, to: Time| {
        let from = Time(from.0.saturating_sub(bounds.view_change().as_nanos() as u64));
        faults.none_in(from, to) && !suspicions.iter().any(|s| (from..=to).contains(s))
    };
    let mut found = Vec::new();
    for same_number in views_by_number(h).values() {
        let views: Vec<&Installed> = same_number.values().collect();
        tally::checked(Invariant::SingleSuccessor, usize::from(views.len() == 1));
        for (i, v) in views.iter().enumerate() {
            for w in &views[i + 1..] {
                found.extend(divergence(h, v, w, &is_undisturbed));
            }
        }
    }
    found
}

fn views_by_number(h: &History) -> BTreeMap<u64, VecMap<ViewId, Installed>> {
    let mut all: BTreeMap<u64, VecMap<ViewId, Installed>> = BTreeMap::new();
    for incarnation in h.all_incarnations() {
        for (i, view) in h.views_of(incarnation) {
            let same_number = all.entry(view.id.id).or_default();
            let entry = same_number
                .entry(view.id)
                .or_insert_with(|| Installed { view: view.clone(), by: Vec::new() });
            entry.by.push((incarnation, h.entries[i].at));
        }
    }
    all
}

/// Reports the first pair of members of both views in which one installed `v` and the other `w`,
/// without a fault.
fn divergence(
    h: &History,
    v: &Installed,
    w: &Installed,
    is_undisturbed: &impl Fn(Time, Time) -> bool,
) -> Option<Violation> {
    let of_both = |incarnation: &Incarnation| {
        v.view.contains(h.id(*incarnation)) && w.view.contains(h.id(*incarnation))
    };
    let in_v = v.by.iter().filter(|(member, _)| of_both(member));
    let pairs = in_v.flat_map(|(p, at)| {
        let in_w = w.by.iter().filter(|(member, _)| of_both(member));
        in_w.map(move |(q, then)| (*p, *q, *at, *then))
    });
    let (p, q, ..) = pairs.into_iter().find(|(_, _, at, then)| {
        let disturbed = !is_undisturbed(*at.min(then), *at.max(then));
        let exemption = disturbed.then_some(Exemption::ConcurrentViews);
        tally::violates(Invariant::SingleSuccessor, false, exemption)
    })?;
    let (a, b) = (transcript::view(&v.view, h), transcript::view(&w.view, h));
    let text = format!("{} installed {a} and {} {b} without a fault", h.name(p), h.name(q));
    Some(Violation::new(Invariant::SingleSuccessor, text))
}

/// [`Invariant::SingleCoordinator`]: a member acts as coordinator if and only if it is the first
/// member of its view.
fn one_coordinator(h: &History, history_index: usize) -> Vec<Violation> {
    let mut found = Vec::new();
    for incarnation in alive_at(h, history_index) {
        let views = h.views_of(incarnation);
        let Some((_, view)) = views.iter().rev().find(|(i, _)| *i < history_index) else {
            continue;
        };
        let first = view.coordinator() == h.id(incarnation);
        let acts_as_coordinator = role_at(h, incarnation, history_index) == Some("coordinator");
        if tally::violates(Invariant::SingleCoordinator, first == acts_as_coordinator, None) {
            let shown = transcript::view(view, h);
            let role = if acts_as_coordinator {
                "acts as coordinator"
            } else {
                "does not act as coordinator"
            };
            let text = format!("{role} of {shown}");
            found.push(member_violation(h, Invariant::SingleCoordinator, incarnation, &text));
        }
    }
    found
}

/// Returns the last role that GMS reported for this member before `history_index`.
pub(crate) fn role_at(
    h: &History,
    incarnation: Incarnation,
    history_index: usize,
) -> Option<&'static str> {
    let roles = h.entries.lifecycle_of(incarnation).filter_map(|(i, f)| match f.event {
        EventKind::Trace(Trace::Membership { state }) if i < history_index => Some(state),
        _ => None,
    });
    roles.last()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::network::Host;

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h, &conditions()))
    }

    fn role(h: &mut History, incarnation: Incarnation, state: &'static str) {
        push(h, incarnation, EventKind::Trace(Trace::Membership { state }));
    }

    #[test]
    fn two_successors_violate_single_successor() {
        let mut h = three_members_in_one_view();
        install(&mut h, B, 4, B, &[B, C]);
        install(&mut h, C, 4, C, &[C, B]);
        assert_eq!(found(&h), [Invariant::SingleSuccessor]);
    }

    #[test]
    fn two_successors_after_a_partition_pass() {
        let mut h = three_members_in_one_view();
        let at = now(&h);
        push_at(&mut h, at, None, EventKind::Partitioned([(Host(0), Host(1))].into()));
        install(&mut h, B, 4, B, &[B, C]);
        install(&mut h, C, 4, C, &[C, B]);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn second_coordinator_violates_single_coordinator() {
        let mut h = three_members_in_one_view();
        role(&mut h, A, "coordinator");
        role(&mut h, B, "coordinator");
        phase(&mut h, Phase::Converged);
        assert_eq!(found(&h), [Invariant::SingleCoordinator]);
    }

    #[test]
    fn missing_coordinator_violates_single_coordinator() {
        let mut h = three_members_in_one_view();
        role(&mut h, A, "member");
        phase(&mut h, Phase::Converged);
        assert_eq!(found(&h), [Invariant::SingleCoordinator]);
    }
}
