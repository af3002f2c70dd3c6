//! Checks primary views in stacks with PRIMARY (invariants P1 to P3).
//!
//! There are never two primary views at once, and each primary view succeeds the previous one, so
//! that they form one *chain*. At rest (after faults and sends have ended), every member knows that
//! its view is primary. A member *trusts* a view while it holds a time-limited lease on the view's
//! primary status.
//!
//! PRIMARY is the protocol that lets at most one partition make progress. A view *forms* (becomes
//! primary) when its members have agreed to it and it may *succeed* the previous primary view. That
//! view's *voters* are its members, except those that have left. The policy requires more than half
//! of the voters (`KeepMajority`), any `quorum` members (`StaticQuorum`) or, with exceptions, the
//! oldest voter (`KeepOldest`). The *founding quorum*, needed for the first primary view, is a
//! majority of the run's nodes. `Trace::Primary` with status `Yes` grants a lease for the duration
//! `lasts`. With `Minority::Report`, members outside the primary view may still send.
//!
//! The input is a `History`, the event log of a simulated run; a *history index* is a position in
//! it. An *incarnation* is one lifetime of a member's process. Its *departure* is the start of its
//! leave, or its crash. `Faults` lists the periods of the injected faults.
//! `tally::violates(id, holds, exemption)` counts one check of invariant `id`, and returns true if
//! `holds` is false and no `Exemption` (documented exception) applies.

use super::convergence::alive_at;
use super::faults::Faults;
use super::{Exemption, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, Phase};
use rgroups_core::protocols::primary::PrimaryPolicy;
use rgroups_core::types::group::Minority;
use rgroups_core::{PrimaryStatus, Time, Trace, Uuid, View, ViewId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A period in which a member trusted a view to be primary, that is, held a lease on it.
struct Lease {
    incarnation: Incarnation,
    view: ViewId,
    from: Time,
    to: Time,
}

/// Checks that primary views never overlap (P1), form one chain (P2), and resume after faults
/// unless the majority was lost (P3).
#[must_use]
pub fn check(h: &History, members: u64) -> Vec<Violation> {
    let leases = leases(h);
    let mut found = overlapping_primaries(h, &leases);
    found.extend(broken_chain(h));
    found.extend(not_primary_at_rest(h, members, &leases));
    found
}

/// Returns the periods in which members trusted their views to be primary.
fn leases(h: &History) -> Vec<Lease> {
    let mut all: Vec<Lease> = Vec::new();
    let mut open: BTreeMap<Incarnation, usize> = BTreeMap::new();
    for f in &h.entries {
        let Some(incarnation) = f.incarnation else { continue };
        let lease = match &f.event {
            EventKind::Trace(Trace::Primary {
                view,
                primary_status: PrimaryStatus::Yes,
                lasts,
            }) => Some((*view, f.at + *lasts)),
            EventKind::Trace(Trace::Primary { .. })
            | EventKind::View(_)
            | EventKind::Died { .. }
            | EventKind::Left { .. } => None,
            _ => continue,
        };
        if let Some(last) = open.remove(&incarnation) {
            all[last].to = all[last].to.min(f.at);
        }
        if let Some((view, to)) = lease {
            open.insert(incarnation, all.len());
            all.push(Lease { incarnation, view, from: f.at, to });
        }
    }
    all
}

/// The chains of primary views. Restarted processes can begin a new one; see [`predecessor`]. A
/// view with members from two different chains also counts as the start of a new chain.
pub(super) struct Chains {
    by_view: BTreeMap<ViewId, usize>,
    leases: Vec<Lease>,
}

impl Chains {
    pub(super) fn of(h: &History) -> Self {
        let primary_views = primary_views(h);
        let mut by_view = BTreeMap::new();
        for (i, (_, view)) in primary_views.iter().enumerate() {
            let latest = |m: &Uuid| primary_views[..i].iter().rfind(|(_, v)| v.contains(*m));
            let chain = predecessor(h, &primary_views, i).map(|v| by_view[&v.id]);
            let mut of_members =
                view.members.iter().filter_map(latest).map(|(_, v)| by_view[&v.id]);
            let joins_chains = of_members.any(|other| Some(other) != chain);
            by_view.insert(view.id, chain.filter(|_| !joins_chains).unwrap_or(i));
        }
        Self { by_view, leases: leases(h) }
    }

    /// Returns the chain of the last view that this incarnation trusted to be primary, up to `at`.
    pub(super) fn at(&self, incarnation: Incarnation, at: Time) -> Option<usize> {
        let last = self
            .leases
            .iter()
            .rfind(|held_lease| held_lease.incarnation == incarnation && held_lease.from <= at)?;
        self.by_view.get(&last.view).copied()
    }
}

/// Returns the primary view that `primary_views[i]` continues: the latest earlier one with which it
/// shares a member.
///
/// Returns `None` if the view begins a new chain. That is the case if it shares no member with an
/// earlier primary view. With a static quorum, it is also the case if the view reaches the quorum
/// only by counting restarted processes, and a newer primary view has formed without any of its
/// members.
fn predecessor<'a>(h: &History, primary_views: &[(usize, &'a View)], i: usize) -> Option<&'a View> {
    let (earlier, view) = (&primary_views[..i], primary_views[i].1);
    let at = earlier.iter().rposition(|(_, v)| v.members.iter().any(|m| view.contains(*m)))?;
    let known_voters = voters(view, |m| earlier.iter().any(|(_, v)| v.contains(m)));
    let forks = h.primary.policy == PrimaryPolicy::StaticQuorum
        && at + 1 < i
        && (known_voters.len() + 1..=view.members.len()).contains(&(h.primary.quorum as usize));
    (!forks).then_some(earlier[at].1)
}

/// Returns the time at which restarted processes first began a new chain of primary views.
pub(super) fn new_chain_start(h: &History) -> Option<Time> {
    let primary_views = primary_views(h);
    let new = (1..primary_views.len()).find(|i| predecessor(h, &primary_views, *i).is_none())?;
    Some(h.entries[primary_views[new].0].at)
}

/// Returns the primary views, each with the history index at which its formation was first
/// reported.
///
/// A view forms when all members have agreed, but a paused leader may report that only after a
/// successor has formed. Such a view is listed before its successor, provided that no member ever
/// trusted it.
fn primary_views(h: &History) -> Vec<(usize, &View)> {
    let views: BTreeMap<ViewId, &View> = h
        .entries
        .iter()
        .filter_map(|f| match &f.event {
            EventKind::View(v) => Some((v.id, &**v)),
            _ => None,
        })
        .collect();
    let mut primary_views: Vec<(usize, &View)> = Vec::new();
    for (i, f) in h.entries.iter().enumerate() {
        if let EventKind::Trace(Trace::PrimaryFormed { view }) = &f.event
            && let Some(view) = views.get(view)
            && primary_views.iter().all(|(_, v)| v.id != view.id)
        {
            let follows = |v: &View| v.id > view.id && v.members.iter().any(|m| view.contains(*m));
            let successor = primary_views.iter().position(|(_, v)| follows(v));
            let insert_index =
                successor.filter(|_| leases(h).iter().all(|held_lease| held_lease.view != view.id));
            primary_views.insert(insert_index.unwrap_or(primary_views.len()), (i, view));
        }
    }
    primary_views
}

/// P1: members never trust two different views at the same time.
fn overlapping_primaries(h: &History, leases: &[Lease]) -> Vec<Violation> {
    let chains = Chains::of(h).by_view;
    let mut found = Vec::new();
    let mut newest: Option<&Lease> = None;
    let mut sorted: Vec<&Lease> = leases.iter().collect();
    sorted.sort_by_key(|held_lease| held_lease.from);
    // For each view, the earlier period that ends last. Only that one needs to be checked for
    // overlap.
    let mut ends: BTreeMap<ViewId, &Lease> = BTreeMap::new();
    for held_lease in sorted {
        if newest.is_some_and(|n| n.view != held_lease.view) || newest.is_none() {
            let other = ends.values().filter(|e| e.view != held_lease.view).find(|e| {
                let restarted = chains.get(&e.view) != chains.get(&held_lease.view);
                tally::violates(
                    "P1",
                    e.to <= held_lease.from,
                    restarted.then_some(Exemption::QuorumRestart),
                )
            });
            if let Some(o) = other {
                found.push(Violation::new(
                    "P1",
                    format!(
                        "{} considers view {} primary until {}, but {} view {} from {}",
                        h.name(o.incarnation),
                        o.view.id,
                        o.to,
                        h.name(held_lease.incarnation),
                        held_lease.view.id,
                        held_lease.from
                    ),
                ));
            }
        }
        newest = Some(held_lease);
        let end = ends.entry(held_lease.view).or_insert(held_lease);
        if held_lease.to > end.to {
            *end = held_lease;
        }
    }
    found
}

/// Returns whether the policy lets `next` succeed a primary view with these `voters`, oldest first.
fn may_succeed(h: &History, voters: &[Uuid], next: &[Uuid]) -> bool {
    let kept = voters.iter().filter(|m| next.contains(m)).count();
    match (h.primary.policy, voters) {
        (PrimaryPolicy::KeepMajority, _) => kept * 2 > voters.len(),
        (PrimaryPolicy::StaticQuorum, _) => next.len() >= h.primary.quorum as usize,
        (PrimaryPolicy::KeepOldest, []) => false,
        (PrimaryPolicy::KeepOldest, [oldest, others @ ..]) => match next.contains(oldest) {
            true => kept > 1 || others.len() <= 1,
            false => others.len() > 1 && kept == others.len(),
        },
    }
}

/// Returns the members of `view` that `counts` accepts, oldest first.
fn voters(view: &View, counts: impl Fn(Uuid) -> bool) -> Vec<Uuid> {
    view.members.iter().copied().filter(|m| counts(*m)).collect()
}

/// Returns the periods in which a member accepts no sends, because it does not know its view to be
/// primary.
pub(super) fn non_primary_periods(h: &History) -> Vec<(Incarnation, Time, Time)> {
    let mut since: BTreeMap<Incarnation, Time> = BTreeMap::new();
    let mut periods = Vec::new();
    for held_lease in leases(h).iter().filter(|_| h.primary.minority != Minority::Report) {
        let from = since.insert(held_lease.incarnation, held_lease.to).unwrap_or(Time::ZERO);
        periods.extend((from < held_lease.from).then_some((
            held_lease.incarnation,
            from,
            held_lease.from,
        )));
    }
    periods
}

/// P2: each primary view has a higher number than its predecessor, and retains enough of the
/// predecessor's members to satisfy the policy. Members that left are not counted. The first view
/// of a new chain has no predecessor.
fn broken_chain(h: &History) -> Vec<Violation> {
    let primary_views = primary_views(h);
    let left_before = |m: &Uuid, i: usize| {
        h.incarnation_of(*m).is_some_and(|member| has_asked_to_leave(h, member, i))
    };
    let mut found = Vec::new();
    for (i, pair) in primary_views.windows(2).enumerate() {
        let [(last_at, last), (at, next)] = pair else { continue };
        let Some(related) = predecessor(h, &primary_views, i + 1) else {
            tally::violates("P2", false, Some(Exemption::QuorumRestart));
            continue;
        };
        // After a restart has begun a new chain, the old chain may continue alongside it. The
        // predecessor is then the view that shares a member with `next`, not the latest one.
        let two_chains = new_chain_start(h).is_some_and(|since| since <= h.entries[*last_at].at);
        let before = if two_chains { related } else { last };
        // A member of `next` voted for it, so it counts unless it had given up its vote before the
        // view was first installed. It counts even if it left before the last member voted.
        let installed = first_installed(h, next.id).unwrap_or(*at);
        let base = voters(before, |m| match next.contains(m) {
            true => {
                !h.incarnation_of(m).is_some_and(|member| has_given_up_vote(h, member, installed))
            }
            false => !left_before(&m, *at),
        });
        let retained = base.iter().filter(|m| next.contains(**m)).count();
        tally::checked("P2", 1);
        // The view number must increase, and the policy must allow the succession unless no voter
        // remains.
        if next.id.id <= before.id.id || (!may_succeed(h, &base, &next.members) && !base.is_empty())
        {
            let text = format!(
                "primary view {} follows view {} with {retained} of its {} members",
                next.id.id,
                before.id.id,
                base.len()
            );
            found.push(Violation::new("P2", text));
        }
    }
    found
}

fn first_installed(h: &History, view: ViewId) -> Option<usize> {
    h.entries.iter().position(|f| matches!(&f.event, EventKind::View(v) if v.id == view))
}

/// Returns the exemption that applies if the members that are alive at rest cannot form a primary
/// view.
///
/// That is the case if they are fewer than the founding quorum, or not a majority of a view that
/// they must succeed. They must succeed the last primary view that one of them trusted, and each
/// later view that may have become primary.
pub(super) fn lost_majority(h: &History, members: u64) -> Option<Exemption> {
    let at_rest_index = h.phase(Phase::AtRest)?;
    let alive = alive_at(h, at_rest_index);
    let survivors: Vec<Uuid> = alive.iter().map(|member| h.id(*member)).collect();
    let quorum = members as usize / 2 + 1;
    let last = leases(h)
        .iter()
        .filter(|held_lease| alive.contains(&held_lease.incarnation))
        .map(|held_lease| held_lease.view)
        .max();
    let needs_quorum = last.is_none() || h.primary.policy == PrimaryPolicy::StaticQuorum;
    if needs_quorum && survivors.len() < quorum {
        return Some(Exemption::LostMajority);
    }
    let mut views: Vec<Arc<View>> =
        alive.iter().flat_map(|member| h.views_of(*member)).map(|v| v.1).collect();
    views.retain(|v| Some(v.id) >= last);
    views.sort_by_key(|v| v.id);
    let faults = Faults::of(h);
    // A member that left is removed from the majority calculation only if the survivors learned of
    // its leave.
    let leave_was_announced = |m: Uuid| {
        let Some(incarnation) = h.incarnation_of(m) else { return false };
        let (Some(leave_began), Some(end)) = (h.departure_of(incarnation), h.end_of(incarnation))
        else {
            return false;
        };
        let last_view = h.views_of(incarnation).pop();
        let has_excluded = |member: &Incarnation| {
            let views = h.views_of(*member);
            let mut earlier = views.iter().rev().filter(|(i, _)| *i < leave_began);
            earlier.next().is_some_and(|(_, v)| !v.contains(m))
                && earlier.any(|(_, v)| v.contains(m))
        };
        let was_notified =
            |s: &Uuid| survivors.contains(s) && !h.incarnation_of(*s).iter().any(has_excluded);
        end < at_rest_index
            && matches!(h.entries[end].event, EventKind::Left { confirmed: true })
            && last_view.is_some_and(|(_, v)| v.members.iter().any(was_notified))
            && faults.none_in(h.entries[leave_began].at, h.entries[end].at)
    };
    let is_lost = |v: &View| !may_succeed(h, &voters(v, |m| !leave_was_announced(m)), &survivors);
    // A later view that did not retain enough members of the last primary view cannot have become
    // primary, so the survivors need not succeed it.
    let base = views.iter().find(|v| Some(v.id) == last);
    let left = |m: Uuid| {
        h.incarnation_of(m).is_some_and(|member| has_asked_to_leave(h, member, at_rest_index))
    };
    let succeeds =
        |b: &View, v: &View| may_succeed(h, &voters(b, |m| v.contains(m) || !left(m)), &v.members);
    let primary_views = primary_views(h);
    let prevents_primary = |v: &View| {
        if base.is_none_or(|b| succeeds(b, v)) && is_lost(v) {
            return true;
        }
        // A survivor that agreed to `v` must also succeed the primary view before `v`, even if no
        // survivor trusted that view, and even if it belongs to another chain.
        let earlier = primary_views.iter().map(|(_, f)| *f).filter(|f| f.id < v.id);
        match earlier.filter(|f| f.members.iter().any(|m| v.contains(*m))).max_by_key(|f| f.id) {
            Some(f) => succeeds(f, v) && (is_lost(v) || Some(f.id) > last && is_lost(f)),
            None => v.members.len() >= quorum && is_lost(v),
        }
    };
    if views.iter().any(|v| prevents_primary(v)) {
        return Some(Exemption::LostMajority);
    }
    // Survivors from two different chains must succeed the last view of both chains, which may be
    // impossible, so the case is exempt.
    let chains = Chains::of(h);
    let of_survivors: Vec<usize> =
        alive.iter().filter_map(|member| chains.at(*member, h.entries[at_rest_index].at)).collect();
    of_survivors.windows(2).any(|pair| pair[0] != pair[1]).then_some(Exemption::QuorumRestart)
}

/// Returns whether the member gave up its vote before history index `end`. A closing member keeps
/// its vote until the messages that it accepted for sending have reached their receivers and it
/// starts to leave.
fn has_given_up_vote(h: &History, incarnation: Incarnation, end: usize) -> bool {
    let leaving =
        |w: &EventKind| matches!(w, EventKind::Trace(Trace::Membership { state: "leaving" }));
    h.entries_of(incarnation).any(|(i, f)| i < end && leaving(&f.event))
}

fn has_asked_to_leave(h: &History, incarnation: Incarnation, end: usize) -> bool {
    h.leave_of(incarnation).is_some_and(|i| i < end)
}

/// Checks that, after faults and sends have ended, every member considers its view primary, unless
/// the majority was lost (P3).
fn not_primary_at_rest(h: &History, members: u64, leases: &[Lease]) -> Vec<Violation> {
    let has_primary =
        h.entries.iter().any(|f| matches!(f.event, EventKind::Trace(Trace::Primary { .. })));
    let Some(at_rest_index) = h.phase(Phase::AtRest).filter(|_| has_primary) else {
        return Vec::new();
    };
    let (at, exemption) = (h.entries[at_rest_index].at, lost_majority(h, members));
    let is_present = |member: &Incarnation| {
        h.departure_of(*member).is_none_or(|i| i > at_rest_index) && !h.views_of(*member).is_empty()
    };
    let holds_lease = |member: &Incarnation| {
        leases.iter().any(|held_lease| {
            held_lease.incarnation == *member && held_lease.from <= at && at < held_lease.to
        })
    };
    h.all_incarnations()
        .filter(|member| {
            is_present(member) && tally::violates("P3", holds_lease(member), exemption)
        })
        .map(|member| {
            let text = format!("{} does not consider its view primary at rest", h.name(member));
            Violation::new("P3", text)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use rgroups_core::Duration;

    fn report_primary(
        h: &mut History,
        incarnation: Incarnation,
        n: u64,
        creator: Incarnation,
        ms: u64,
    ) {
        let view = ViewId { id: n, creator: id(creator) };
        let lasts = Duration::from_millis(ms);
        push(h, incarnation, EventKind::Trace(Trace::PrimaryFormed { view }));
        push(
            h,
            incarnation,
            EventKind::Trace(Trace::Primary { view, primary_status: PrimaryStatus::Yes, lasts }),
        );
    }

    #[test]
    fn consecutive_primary_views_pass() {
        let mut h = three_members_in_one_view();
        report_primary(&mut h, A, 3, A, 2);
        report_primary(&mut h, B, 3, A, 2);
        install(&mut h, B, 4, B, &[B, C]);
        report_primary(&mut h, B, 4, B, 2);
        assert_eq!(names(&check(&h, 3)), Vec::<&str>::new());
    }

    #[test]
    fn overlapping_primary_views_violate_p1() {
        let mut h = three_members_in_one_view();
        report_primary(&mut h, A, 3, A, 100);
        install(&mut h, B, 4, B, &[B, C]);
        report_primary(&mut h, B, 4, B, 100);
        assert_eq!(names(&check(&h, 3)), ["P1"]);
    }

    #[test]
    fn primary_view_without_majority_violates_p2() {
        let mut h = three_members_in_one_view();
        report_primary(&mut h, A, 3, A, 1);
        install(&mut h, C, 4, C, &[C]);
        report_primary(&mut h, C, 4, C, 1);
        assert_eq!(names(&check(&h, 3)), ["P2"]);
    }

    #[test]
    fn late_reported_view_violates_p2_only_if_trusted() {
        for (trusted, expected) in [(false, vec![]), (true, vec!["P2"])] {
            let mut h = three_members_in_one_view();
            report_primary(&mut h, A, 3, A, 0);
            install(&mut h, A, 4, A, &[A, B, C]);
            install(&mut h, B, 5, B, &[B, C]);
            report_primary(&mut h, B, 5, B, 0);
            push(&mut h, A, EventKind::Trace(Trace::PrimaryFormed { view: view(4, A, &[A]).id }));
            if trusted {
                report_primary(&mut h, A, 4, A, 1);
            }
            assert_eq!(names(&check(&h, 3)), expected);
        }
    }

    #[test]
    fn succession_follows_the_configured_policy() {
        use PrimaryPolicy::{KeepOldest, StaticQuorum};
        for (policy, quorum, next, allowed) in [
            (StaticQuorum, 2, &[B, C][..], true),
            (StaticQuorum, 3, &[B, C], false),
            (KeepOldest, 2, &[B, C], true),
            (KeepOldest, 2, &[A, C], true),
            (KeepOldest, 2, &[A], false),
            (KeepOldest, 2, &[B], false),
        ] {
            let mut h = three_members_in_one_view();
            (h.primary.policy, h.primary.quorum) = (policy, quorum);
            report_primary(&mut h, A, 3, A, 1);
            install(&mut h, next[0], 4, next[0], next);
            report_primary(&mut h, next[0], 4, next[0], 1);
            assert_eq!(check(&h, 3).is_empty(), allowed, "{policy:?} {next:?}");
        }
    }

    #[test]
    fn restarted_processes_may_begin_a_new_chain() {
        let mut h = three_started_nodes();
        install(&mut h, A, 3, A, &[A]);
        report_primary(&mut h, A, 3, A, 1);
        install(&mut h, B, 0, B, &[B, C]);
        report_primary(&mut h, B, 0, B, 1);
        assert_eq!(names(&check(&h, 3)), Vec::<&str>::new());
    }

    #[test]
    fn only_static_quorum_with_restarts_forks_a_chain() {
        use PrimaryPolicy::{KeepMajority, StaticQuorum};
        let restarted = Uuid::new(7, 7);
        let first = view(3, A, &[A, B, C]);
        let second = view(4, A, &[A, B]);
        let stale = View::new(4, id(C), [id(C), restarted]);
        let primary_views = [(0, &first), (1, &second), (2, &stale)];
        for (policy, quorum, begins) in
            [(StaticQuorum, 2, true), (StaticQuorum, 1, false), (KeepMajority, 2, false)]
        {
            let mut h = three_members_in_one_view();
            (h.primary.policy, h.primary.quorum) = (policy, quorum);
            assert_eq!(predecessor(&h, &primary_views, 2).is_none(), begins, "{policy:?} {quorum}");
            assert!(predecessor(&h, &[primary_views[0], primary_views[2]], 1).is_some());
        }
    }

    #[test]
    fn members_that_left_do_not_count_towards_majority() {
        let mut h = three_members_in_one_view();
        report_primary(&mut h, A, 3, A, 1);
        push(&mut h, A, EventKind::LeaveRequested);
        push(&mut h, B, EventKind::LeaveRequested);
        install(&mut h, C, 4, C, &[C]);
        report_primary(&mut h, C, 4, C, 1);
        assert_eq!(names(&check(&h, 3)), Vec::<&str>::new());
    }

    #[test]
    fn member_that_left_after_agreeing_keeps_its_vote() {
        let mut h = three_members_in_one_view();
        report_primary(&mut h, A, 3, A, 1);
        install(&mut h, A, 4, A, &[A, B]);
        push(&mut h, B, EventKind::LeaveRequested);
        report_primary(&mut h, A, 4, A, 1);
        assert_eq!(names(&check(&h, 3)), Vec::<&str>::new());
    }

    #[test]
    fn member_leaving_before_the_view_has_no_vote() {
        let mut h = three_members_in_one_view();
        report_primary(&mut h, A, 3, A, 1);
        push(&mut h, B, EventKind::LeaveRequested);
        push(&mut h, B, EventKind::Trace(Trace::Membership { state: "leaving" }));
        install(&mut h, A, 4, A, &[A, B]);
        report_primary(&mut h, A, 4, A, 1);
        assert_eq!(names(&check(&h, 3)), ["P2"]);
    }

    #[test]
    fn closing_member_votes_until_it_starts_leaving() {
        let mut h = three_members_in_one_view();
        report_primary(&mut h, A, 3, A, 1);
        push(&mut h, B, EventKind::LeaveRequested);
        install(&mut h, A, 4, A, &[A, B]);
        report_primary(&mut h, A, 4, A, 1);
        assert_eq!(names(&check(&h, 3)), Vec::<&str>::new());
    }

    #[test]
    fn new_chain_may_overlap_the_old_one() {
        let mut h = three_started_nodes();
        install(&mut h, A, 3, A, &[A]);
        report_primary(&mut h, A, 3, A, 100);
        install(&mut h, B, 0, B, &[B, C]);
        report_primary(&mut h, B, 0, B, 100);
        assert_eq!(names(&check(&h, 3)), Vec::<&str>::new());
    }

    #[test]
    fn group_must_regain_primary_unless_majority_crashed() {
        for (crashed, expected) in [(&[C][..], vec!["P3"]), (&[B, C], vec![])] {
            let mut h = three_members_in_one_view();
            report_primary(&mut h, A, 3, A, 1);
            crashed
                .iter()
                .for_each(|member| push(&mut h, *member, EventKind::Died { power_off: false }));
            phase(&mut h, Phase::AtRest);
            assert_eq!(names(&check(&h, 3)), expected);
        }
    }

    #[test]
    fn only_a_possibly_primary_view_can_lose_the_majority() {
        let [d, e, f, g] = [3, 4, 5, 6].map(Incarnation);
        for (lost, excused) in [(&[A, B, d][..], true), (&[A, g, d], false)] {
            let mut h = three_members_in_one_view();
            for (incarnation, name) in [(d, "D"), (e, "E"), (f, "F"), (g, "G")] {
                add(&mut h, incarnation, name);
            }
            report_primary(&mut h, A, 3, A, 1);
            install(&mut h, d, 4, A, lost);
            for incarnation in [A, B, C, g] {
                push(&mut h, incarnation, EventKind::Died { power_off: false });
            }
            install(&mut h, e, 1, e, &[e, f]);
            report_primary(&mut h, e, 1, e, 1);
            phase(&mut h, Phase::AtRest);
            assert_eq!(lost_majority(&h, 3).is_some(), excused, "{lost:?}");
        }
    }

    #[test]
    fn joiners_need_majority_of_earlier_primary_view() {
        let [d, e, f] = [3, 4, 5].map(Incarnation);
        for (crashed, excused) in [(&[A, B][..], true), (&[], false)] {
            let mut h = three_members_in_one_view();
            report_primary(&mut h, A, 3, A, 1);
            push(&mut h, C, EventKind::Died { power_off: false });
            for (incarnation, name) in [(d, "D"), (e, "E"), (f, "F")] {
                add(&mut h, incarnation, name);
            }
            install(&mut h, d, 4, A, &[A, B, d, e, f]);
            crashed
                .iter()
                .for_each(|member| push(&mut h, *member, EventKind::Died { power_off: false }));
            phase(&mut h, Phase::AtRest);
            assert_eq!(lost_majority(&h, 3).is_some(), excused, "{crashed:?}");
        }
    }

    #[test]
    fn sole_survivor_must_be_primary_if_it_was_before() {
        for (was_primary, expected) in [(true, vec!["P3"]), (false, vec![])] {
            let mut h = three_members_in_one_view();
            let (view, lasts) = (view(3, A, &[A]).id, Duration::ZERO);
            let primary_status = if was_primary { PrimaryStatus::Yes } else { PrimaryStatus::No };
            push(&mut h, A, EventKind::Trace(Trace::Primary { view, primary_status, lasts }));
            for incarnation in [B, C] {
                push(&mut h, incarnation, EventKind::LeaveRequested);
                push(&mut h, incarnation, EventKind::Left { confirmed: true });
            }
            phase(&mut h, Phase::AtRest);
            assert_eq!(names(&check(&h, 3)), expected);
        }
    }

    #[test]
    fn member_without_primary_status_violates_p3() {
        let mut h = three_members_in_one_view();
        report_primary(&mut h, A, 3, A, 100);
        report_primary(&mut h, B, 3, A, 100);
        phase(&mut h, Phase::AtRest);
        assert_eq!(names(&check(&h, 3)), ["P3"]);
    }
}
