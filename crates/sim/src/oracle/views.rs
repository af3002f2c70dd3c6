//! Checks the views that members install (invariant group A).
//!
//! Merges are followed through `Trace::Merge`, which has the step "started" at the merge leader and
//! "asked" at a member that contributes its subgroup.

use super::{Exemption, Invariant, Violation, is_after, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, Phase};
use crate::marks::SimMark;
use crate::transcript;
use rgroups_core::{Time, Trace, Uuid, VecMap, View, ViewId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Checks that:
/// - Views have valid members, increasing numbers and valid creators.
/// - Members agree on the view for each id, and so do the layers of a stack.
/// - Views show the metadata of their members.
/// - Merged views are formed from views that existed.
/// - No dead member returns, and views do not change after convergence.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut by_id: VecMap<ViewId, (Incarnation, Arc<View>)> = VecMap::new();
    for incarnation in h.all_incarnations() {
        let views = h.views_of(incarnation);
        tally::checked(Invariant::SelfInclusion, views.len());
        tally::checked(Invariant::ViewAgreement, views.len());
        tally::checked(Invariant::ValidMembers, views.len());
        tally::checked(Invariant::LayerAgreement, views.len());
        tally::checked(Invariant::ViewMetadata, views.len());
        tally::checked(Invariant::ViewOrder, views.len().saturating_sub(1));
        tally::checked(Invariant::ViewCreator, views.len().saturating_sub(1));
        for (_, v) in &views {
            found.extend(members_are_valid(h, incarnation, v));
            found.extend(shows_metadata(h, incarnation, v));
            let (first, known) = by_id.entry(v.id).or_insert_with(|| (incarnation, v.clone()));
            if known.members != v.members || known.subgroups.len() != v.subgroups.len() {
                let (a, b) = (transcript::view(known, h), transcript::view(v, h));
                let (p, q) = (h.name(*first), h.name(incarnation));
                let text = format!("{p} installed {a}, {q} installed {b}");
                found.push(Violation::new(Invariant::ViewAgreement, text));
            }
        }
        for pair in views.windows(2) {
            found.extend(follows(h, incarnation, &pair[0].1, &pair[1].1));
        }
        found.extend(layers_agree(h, incarnation, &views));
        found.extend(merges_are_sound(h, incarnation, &views, &by_id));
        found.extend(no_resurrection(h, incarnation, &views));
        found.extend(stays_stable(h, incarnation, &views));
        found.extend(views.iter().filter_map(|(at, v)| creator_led_merge(h, incarnation, *at, v)));
    }
    found
}

/// [`Invariant::SelfInclusion`] and [`Invariant::ValidMembers`]: a view contains the member that
/// installs it, no duplicates and no unknown members.
fn members_are_valid(h: &History, incarnation: Incarnation, v: &View) -> Option<Violation> {
    let at = |invariant, why: &str| {
        let text = format!("{} installed {}: {why}", h.name(incarnation), transcript::view(v, h));
        Some(Violation::new(invariant, text))
    };
    if !v.contains(h.id(incarnation)) {
        return at(Invariant::SelfInclusion, "the view does not contain this member");
    }
    let distinct: BTreeSet<Uuid> = v.members.iter().copied().collect();
    if distinct.len() != v.members.len() {
        return at(Invariant::ValidMembers, "the view contains a member twice");
    }
    if v.members.iter().any(|m| h.incarnation_of(*m).is_none()) {
        return at(Invariant::ValidMembers, "a member never asked to join");
    }
    None
}

/// [`Invariant::ViewMetadata`]: a view shows exactly the metadata with which each of its members
/// started.
fn shows_metadata(h: &History, incarnation: Incarnation, v: &View) -> Option<Violation> {
    let wrong = v.members_with_extensions().find_map(|(m, shown)| {
        h.incarnation_of(m).filter(|i| h.incarnations[i.0].extension.as_ref() != shown)
    })?;
    let (p, view, q) = (h.name(incarnation), transcript::view(v, h), h.name(wrong));
    let text = format!("{p} installed {view} with wrong metadata for {q}");
    Some(Violation::new(Invariant::ViewMetadata, text))
}

/// [`Invariant::ViewOrder`] and [`Invariant::ViewCreator`]: of two consecutive views, the second
/// has a higher number and a known creator.
fn follows(h: &History, incarnation: Incarnation, old: &View, new: &View) -> Option<Violation> {
    let text = |why: &str| {
        let (a, b) = (transcript::view(old, h), transcript::view(new, h));
        format!("{} installed {b} after {a}: {why}", h.name(incarnation))
    };
    if new.id.id <= old.id.id {
        return Some(Violation::new(
            Invariant::ViewOrder,
            text("the view number does not increase"),
        ));
    }
    let creator = new.id.creator;
    let creator_known = creator == new.coordinator() || old.contains(creator) || new.is_merge();
    (!creator_known)
        .then(|| Violation::new(Invariant::ViewCreator, text("its creator is not a known member")))
}

/// [`Invariant::ViewCreator`]: the creator in the id of a merged view led that merge. A member that
/// only contributed may never learn of the view, and could then reuse the id for another view.
fn creator_led_merge(
    h: &History,
    incarnation: Incarnation,
    at: usize,
    v: &View,
) -> Option<Violation> {
    let creator = h.incarnation_of(v.id.creator).filter(|_| v.is_merge())?;
    let (mut led, mut contributed) = (false, false);
    for (_, f) in h.entries_of(creator).take_while(|(i, _)| *i < at) {
        match &f.event {
            EventKind::Trace(Trace::ViewReachedLayer { view, .. }) if view.id < v.id.id => {
                (led, contributed) = (false, false);
            }
            EventKind::Trace(Trace::Merge { step: "started" }) => led = true,
            EventKind::Trace(Trace::Merge { step: "asked" }) => contributed = true,
            _ => {}
        }
    }
    (contributed && !led).then(|| {
        let (p, view) = (h.name(incarnation), transcript::view(v, h));
        let text = format!("{p} installed {view}: its creator did not lead the merge");
        Violation::new(Invariant::ViewCreator, text)
    })
}

/// [`Invariant::LayerAgreement`]: every layer that receives views receives the same ones as the
/// application, in the same order.
fn layers_agree(
    h: &History,
    incarnation: Incarnation,
    views: &[(usize, Arc<View>)],
) -> Option<Violation> {
    let app: Vec<ViewId> = views.iter().map(|(_, v)| v.id).collect();
    let mut layers: VecMap<u8, Vec<ViewId>> = VecMap::new();
    for (_, f) in h.entries_of(incarnation) {
        if let EventKind::Trace(Trace::ViewReachedLayer { layer, view }) = &f.event {
            layers.entry(*layer).or_default().push(*view);
        }
    }
    let mismatch = layers.iter().find(|(_, seen)| {
        // A process that died in the middle of an event-loop iteration may not have notified its
        // application of the last view, so only the common prefix is compared.
        let n = seen.len().min(app.len());
        seen[..n] != app[..n]
    });
    mismatch.map(|(layer, _)| {
        let text = format!(
            "layer {layer} of {} and its application saw different views",
            h.name(incarnation)
        );
        Violation::new(Invariant::LayerAgreement, text)
    })
}

/// [`Invariant::MergeSubgroups`]: a merged view is formed from views that existed, is newer than
/// all of them, and adds no member.
fn merges_are_sound(
    h: &History,
    incarnation: Incarnation,
    views: &[(usize, Arc<View>)],
    by_id: &VecMap<ViewId, (Incarnation, Arc<View>)>,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for (_, v) in views.iter().filter(|(_, v)| v.is_merge()) {
        tally::checked(Invariant::MergeSubgroups, 1);
        let mut report = |why: &str| {
            let text =
                format!("{} installed {}: {why}", h.name(incarnation), transcript::view(v, h));
            found.push(Violation::new(Invariant::MergeSubgroups, text));
        };
        if v.subgroups.iter().any(|s| s.id.id >= v.id.id) {
            report("a subgroup is not older than the merged view");
        }
        if v.members.iter().any(|m| !v.subgroups.iter().any(|s| s.contains(*m))) {
            report("a member is in no subgroup");
        }
        if v.subgroups.iter().any(|s| !s.members.iter().any(|m| v.contains(*m))) {
            report("a subgroup has no member in the merged view");
        }
        let known = |s: &View| {
            by_id.contains_key(&s.id)
                || h.entries.first_installation(s.id).is_some()
                || h.all_incarnations()
                    .any(|member| h.views_of(member).iter().any(|(_, o)| o.id == s.id))
        };
        if v.subgroups.iter().any(|s| !known(s)) {
            report("a subgroup was never installed");
        }
    }
    found
}

/// [`Invariant::NoResurrection`]: a member that left or died and was then excluded never returns
/// under the same UUID.
fn no_resurrection(
    h: &History,
    incarnation: Incarnation,
    views: &[(usize, Arc<View>)],
) -> Option<Violation> {
    for other in h.all_incarnations().filter(|o| *o != incarnation) {
        let Some(end) = h.end_of(other) else { continue };
        let departed = h.id(other);
        // A member that died before the JOIN response arrived may first appear in a view after its
        // death. That is not a return, so look for the exclusion only after its first appearance.
        let Some(first) = views.iter().position(|(_, v)| v.contains(departed)) else { continue };
        // A view that existed before the departure has excluded a live member, which may merge
        // back. It does not matter how late `incarnation` installs that view.
        let was_installed = |id| h.entries.first_installation(id).is_some_and(|i| i < end);
        let after =
            |(i, v): &(usize, Arc<View>)| *i > end && !v.contains(departed) && !was_installed(v.id);
        let excluded = views[first..].iter().position(after).map(|i| first + i);
        let follows_late_view = views[first..].windows(2).any(|pair| {
            let [(i, late), (_, next)] = pair else { return false };
            *i > end && !late.contains(departed) && next.contains(departed)
        });
        SimMark::LateViewIsNoExclusion.reach_if(follows_late_view);
        let Some(excluded) = excluded else { continue };
        let mut returns = (excluded + 1..views.len())
            .filter(|n| views[*n].1.contains(departed) && !views[n - 1].1.contains(departed));
        // A member that was excluded while it was alive may respond to a merge, and depart before its view.
        let was_excluded_alive = !views[excluded - 1].1.contains(departed);
        let violation = returns.find(|n| {
            let (i, v) = &views[*n];
            let installed = h.entries.first_installation(v.id).unwrap_or(*i);
            let began_before = merge_start(h, v, h.entries[installed].at).is_some_and(|i| i < end);
            let exemption =
                (was_excluded_alive && began_before).then_some(Exemption::UnresponsiveMember);
            tally::violates(Invariant::NoResurrection, false, exemption)
        });
        tally::checked(Invariant::NoResurrection, 1);
        if let Some((_, v)) = violation.map(|n| &views[n]) {
            let (p, q) = (h.name(other), h.name(incarnation));
            let text = format!("{p} had departed, but {q} installed {}", transcript::view(v, h));
            return Some(Violation::new(Invariant::NoResurrection, text));
        }
    }
    None
}

/// If `view` is a merged view, returns the index at which the merge that created it started: the last one that a
/// member of it started until `until`. If several leaders were merging, the result can be too late, which only
/// narrows an exemption.
pub(super) fn merge_start(h: &History, view: &View, until: Time) -> Option<usize> {
    if !view.is_merge() {
        return None;
    }
    let entries = h.entries.iter().enumerate().take_while(|(_, entry)| entry.at <= until);
    let starts = entries.filter(|(_, entry)| {
        matches!(entry.event, EventKind::Trace(Trace::Merge { step: "started" }))
            && entry.incarnation.is_some_and(|leader| view.contains(h.id(leader)))
    });
    starts.last().map(|(i, _)| i)
}

/// [`Invariant::ViewCause`]: after convergence, no member installs another view in the absence of
/// faults.
fn stays_stable(
    h: &History,
    incarnation: Incarnation,
    views: &[(usize, Arc<View>)],
) -> Option<Violation> {
    let end = h.phase(Phase::End).unwrap_or(h.entries.len());
    let takes_part = |at: usize| h.departure_of(incarnation).is_none_or(|i| i > at);
    let cases = usize::from(h.phase(Phase::Converged).is_some_and(takes_part));
    tally::checked(Invariant::ViewCause, cases);
    let (_, v) = views.iter().find(|(i, _)| *i < end && is_after(h, Phase::Converged, *i))?;
    let text =
        format!("{} installed {} after convergence", h.name(incarnation), transcript::view(v, h));
    Some(Violation::new(Invariant::ViewCause, text))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h))
    }

    #[test]
    fn identical_views_pass() {
        assert!(found(&three_members_in_one_view()).is_empty());
    }

    #[test]
    fn view_without_local_member_violates_self_inclusion() {
        let mut h = three_started_nodes();
        install(&mut h, C, 2, A, &[A, B]);
        assert_eq!(found(&h), [Invariant::SelfInclusion]);
    }

    #[test]
    fn view_without_metadata_violates_view_metadata() {
        let mut h = three_started_nodes();
        h.incarnations[B.0].extension = rgroups_core::types::extension::Extension::of([("k", "v")]);
        install(&mut h, A, 2, A, &[A, B]);
        assert_eq!(found(&h), [Invariant::ViewMetadata]);
    }

    #[test]
    fn repeated_view_number_violates_view_order() {
        let mut h = three_members_in_one_view();
        install(&mut h, B, 3, A, &[A, B, C]);
        assert_eq!(found(&h), [Invariant::ViewOrder]);
    }

    #[test]
    fn different_views_with_one_id_violate_view_agreement() {
        let mut h = three_started_nodes();
        install(&mut h, A, 2, A, &[A, B]);
        install(&mut h, B, 2, A, &[B, A]);
        assert!(found(&h).contains(&Invariant::ViewAgreement));
    }

    #[test]
    fn view_created_by_non_member_violates_view_creator() {
        let mut h = three_started_nodes();
        install(&mut h, A, 1, A, &[A, B]);
        install(&mut h, A, 2, C, &[A, B]);
        assert_eq!(found(&h), [Invariant::ViewCreator]);
    }

    #[test]
    fn merged_view_created_by_non_leader_violates_view_creator() {
        for (step, expected) in [("asked", &[Invariant::ViewCreator][..]), ("started", &[])] {
            let mut h = three_started_nodes();
            install(&mut h, A, 1, A, &[A]);
            install(&mut h, B, 1, B, &[B]);
            push(&mut h, A, EventKind::Trace(Trace::Merge { step }));
            let mut merged = view(2, A, &[A, B]);
            merged.subgroups = vec![view(1, A, &[A]), view(1, B, &[B])].into();
            push(&mut h, B, EventKind::View(Arc::new(merged)));
            assert_eq!(found(&h), expected);
        }
    }

    #[test]
    fn unknown_member_violates_valid_members() {
        let mut h = three_started_nodes();
        install(&mut h, A, 1, A, &[A, Incarnation(9)]);
        assert_eq!(found(&h), [Invariant::ValidMembers]);
    }

    #[test]
    fn layer_with_different_view_violates_layer_agreement() {
        let mut h = three_members_in_one_view();
        let seen = view(4, A, &[A]).id;
        push(&mut h, A, EventKind::Trace(Trace::ViewReachedLayer { layer: 9, view: seen }));
        assert_eq!(found(&h), [Invariant::LayerAgreement]);
    }

    #[test]
    fn merge_of_nonexistent_view_violates_merge_subgroups() {
        let mut h = three_started_nodes();
        install(&mut h, A, 1, A, &[A]);
        let mut merged = view(5, A, &[A, B]);
        merged.subgroups = vec![view(1, A, &[A]), view(3, B, &[B])].into();
        push(&mut h, A, EventKind::View(Arc::new(merged)));
        assert_eq!(found(&h), [Invariant::MergeSubgroups]);
    }

    #[test]
    fn returning_dead_member_violates_no_resurrection() {
        let mut h = three_members_in_one_view();
        push(&mut h, C, EventKind::Died { power_off: false });
        install(&mut h, A, 4, A, &[A, B]);
        install(&mut h, A, 5, A, &[A, B, C]);
        assert_eq!(found(&h), [Invariant::NoResurrection]);
    }

    #[test]
    fn excluded_member_may_return_only_with_a_merge_that_began_before_its_departure() {
        for departs_first in [false, true] {
            let mut h = three_members_in_one_view();
            install(&mut h, A, 4, A, &[A, B]);
            let started = (A, EventKind::Trace(Trace::Merge { step: "started" }));
            let died = (C, EventKind::Died { power_off: false });
            for (member, event) in if departs_first { [died, started] } else { [started, died] } {
                push(&mut h, member, event);
            }
            install(&mut h, A, 5, A, &[A]);
            let mut merged = view(6, A, &[A, C]);
            merged.subgroups = vec![view(5, A, &[A]), view(3, A, &[C])].into();
            push(&mut h, A, EventKind::View(Arc::new(merged)));
            assert_eq!(found(&h).contains(&Invariant::NoResurrection), departs_first);
        }
    }

    #[test]
    fn late_installation_of_an_earlier_exclusion_allows_a_return() {
        let mut h = three_members_in_one_view();
        let exclusion = view(4, A, &[A, B]).id;
        push(&mut h, A, EventKind::Trace(Trace::ViewReachedLayer { layer: 9, view: exclusion }));
        push(&mut h, C, EventKind::Died { power_off: false });
        install(&mut h, B, 4, A, &[A, B]);
        install(&mut h, B, 5, A, &[A, B, C]);
        assert!(!found(&h).contains(&Invariant::NoResurrection));
    }

    #[test]
    fn view_after_convergence_violates_view_cause() {
        let mut h = three_members_in_one_view();
        phase(&mut h, Phase::Converged);
        install(&mut h, A, 4, A, &[A, B, C]);
        assert_eq!(found(&h), [Invariant::ViewCause]);
    }
}
