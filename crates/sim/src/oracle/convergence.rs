//! Checks convergence.
//!
//! Once all faults have ended and the group has had time to recover, the live members share one
//! view that contains exactly them, and no protocol has work in progress.

use super::{Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, Phase};
use crate::transcript;
use rgroups_core::{Trace, Uuid};
use std::collections::BTreeSet;

/// Checks the following, as far as the run has reached the phases that they need:
/// - All live members share one view, which contains no departed member.
/// - No membership change is in progress, and every leave completes.
/// - No send is pending.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    if let Some(converged) = h.phase(Phase::Converged) {
        found.extend(one_view(h, converged));
        found.extend(no_transient_state(h, converged));
    }
    for phase in [Phase::Converged, Phase::AtRest, Phase::End] {
        found.extend(h.phase(phase).into_iter().flat_map(|at| no_departed_members(h, at)));
    }
    found.extend(no_requests(h));
    found.extend(sends_ended(h));
    if h.phase(Phase::Closed).is_some() {
        found.extend(leaves_ended(h));
    }
    found
}

/// [`Invariant::CleanLeave`]: every member that was asked to leave has left.
fn leaves_ended(h: &History) -> Vec<Violation> {
    let departing = h.all_incarnations().filter(|member| h.departure_of(*member).is_some());
    departing
        .filter(|member| tally::violates(Invariant::CleanLeave, h.end_of(*member).is_some(), None))
        .map(|member| {
            let text = format!("{} never completed its leave", h.name(member));
            Violation::new(Invariant::CleanLeave, text)
        })
        .collect()
}

/// Returns the incarnations that are running at `history_index` and have not been asked to leave.
#[must_use]
pub fn alive_at(h: &History, history_index: usize) -> Vec<Incarnation> {
    h.all_incarnations()
        .filter(|member| {
            let started =
                h.entries_of(*member).find(|(_, f)| matches!(f.event, EventKind::Started));
            started.is_some_and(|(i, _)| i < history_index)
                && h.departure_of(*member).is_none_or(|i| i > history_index)
        })
        .collect()
}

/// [`Invariant::Convergence`]: at `history_index`, all live members share one view that contains
/// exactly them.
fn one_view(h: &History, history_index: usize) -> Vec<Violation> {
    let alive = alive_at(h, history_index);
    let expected: BTreeSet<Uuid> = alive.iter().map(|member| h.id(*member)).collect();
    let mut found = Vec::new();
    let mut first = None;
    tally::checked(Invariant::Convergence, alive.len());
    tally::checked(Invariant::SettledMembership, alive.len());
    for incarnation in alive {
        let views = h.views_of(incarnation);
        let last = views.iter().rev().find(|(i, _)| *i < history_index).map(|(_, v)| v);
        let Some(v) = last else {
            let text = format!("{} has not installed a view", h.name(incarnation));
            found.push(Violation::new(Invariant::Convergence, text));
            continue;
        };
        let members: BTreeSet<Uuid> = v.members.iter().copied().collect();
        if members != expected {
            let live_ids: Vec<Uuid> = expected.iter().copied().collect();
            let text = format!(
                "{} is in {}, but the live members are {}",
                h.name(incarnation),
                transcript::view(v, h),
                transcript::names(&live_ids, h)
            );
            found.push(Violation::new(Invariant::Convergence, text));
        } else if first.get_or_insert(v.id) != &v.id {
            let text = format!(
                "{} is in a different view, {}",
                h.name(incarnation),
                transcript::view(v, h)
            );
            found.push(Violation::new(Invariant::Convergence, text));
        }
    }
    found
}

/// [`Invariant::NoStaleMembers`]: at `history_index`, which is after all faults have ended, no view
/// contains a process that has ended.
fn no_departed_members(h: &History, history_index: usize) -> Vec<Violation> {
    let has_departed = |m: &Uuid| match h.incarnation_of(*m) {
        Some(incarnation) => h.end_of(incarnation).is_some_and(|end| end < history_index),
        None => true,
    };
    let mut found = Vec::new();
    for incarnation in alive_at(h, history_index) {
        let views = h.views_of(incarnation);
        let Some((_, v)) = views.iter().rev().find(|(i, _)| *i < history_index) else { continue };
        tally::checked(Invariant::NoStaleMembers, 1);
        if let Some(departed) = v.members.iter().find(|m| has_departed(m)) {
            let (name, shown) = (h.name(incarnation), transcript::view(v, h));
            let text = format!(
                "{name} is in {shown}, which contains the departed member {}",
                h.name_of(*departed)
            );
            found.push(Violation::new(Invariant::NoStaleMembers, text));
        }
    }
    found
}

/// [`Invariant::SettledMembership`]: at `history_index`, no live member is joining, leaving,
/// merging or suspended.
fn no_transient_state(h: &History, history_index: usize) -> Vec<Violation> {
    const TRANSIENT: [&str; 4] = ["joining", "leaving", "merging", "suspended"];
    let mut found = Vec::new();
    for incarnation in alive_at(h, history_index) {
        let state =
            h.entries_of(incarnation).filter(|(i, _)| *i < history_index).filter_map(|(_, f)| {
                match f.event {
                    EventKind::Trace(Trace::Membership { state }) => Some(state),
                    _ => None,
                }
            });
        if let Some(state) = state.last().filter(|s| TRANSIENT.contains(s)) {
            let text = format!("{} is still {state}", h.name(incarnation));
            found.push(Violation::new(Invariant::SettledMembership, text));
        }
    }
    found
}

/// [`Invariant::SettledMembership`]: at rest, no member has a pending membership request.
fn no_requests(h: &History) -> Vec<Violation> {
    let pending = h.entries.iter().filter_map(|f| match f.event {
        EventKind::RequestsPending(n) if n > 0 => Some((f.incarnation?, n)),
        _ => None,
    });
    let describe =
        |(incarnation, n)| format!("{} has {n} pending requests at rest", h.name(incarnation));
    pending.map(|p| Violation::new(Invariant::SettledMembership, describe(p))).collect()
}

/// Checks that no send is still pending after faults and traffic have ended.
fn sends_ended(h: &History) -> Vec<Violation> {
    let Some(rest) = h.phase(Phase::AtRest) else { return Vec::new() };
    let mut open = BTreeSet::new();
    let mut found = Vec::new();
    for (i, f) in h.entries.iter().enumerate() {
        match &f.event {
            EventKind::Sent(m) if i < rest => {
                tally::checked(Invariant::SendCompletion, 1);
                open.insert(*m);
            }
            EventKind::Resolved(m, _) if i < rest => {
                open.remove(m);
            }
            EventKind::SendsPending(n)
                if tally::violates(Invariant::ResolvedTokens, *n == 0, None) =>
            {
                let name = f.incarnation.map_or("-", |member| h.name(member));
                let text = format!("{n} sends of {name} were neither admitted nor refused");
                found.push(Violation::new(Invariant::ResolvedTokens, text));
            }
            _ => {}
        }
    }
    let alive = alive_at(h, rest);
    for m in open {
        let sender = h.message(m).sender;
        if alive.contains(&sender) {
            let text = format!("#{} of {} is still pending", m.0, h.name(sender));
            found.push(Violation::new(Invariant::SendCompletion, text));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn one_view_of_all_live_members_passes() {
        let mut h = three_members_in_one_view();
        phase(&mut h, Phase::Converged);
        assert!(check(&h).is_empty());
    }

    #[test]
    fn partitioned_group_violates_convergence() {
        let mut h = three_members_in_one_view();
        install(&mut h, C, 4, C, &[C]);
        phase(&mut h, Phase::Converged);
        assert_eq!(names(&check(&h)), [Invariant::Convergence]);
    }

    #[test]
    fn departed_member_in_view_violates_no_stale_members() {
        let mut h = three_members_in_one_view();
        push(&mut h, C, EventKind::Died { power_off: true });
        phase(&mut h, Phase::Converged);
        assert_eq!(names(&check(&h)), [Invariant::Convergence, Invariant::NoStaleMembers]);
    }

    #[test]
    fn unfinished_merge_violates_settled_membership() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::Trace(Trace::Membership { state: "merging" }));
        phase(&mut h, Phase::Converged);
        assert_eq!(names(&check(&h)), [Invariant::SettledMembership]);
    }

    #[test]
    fn pending_request_violates_settled_membership() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::RequestsPending(1));
        assert_eq!(names(&check(&h)), [Invariant::SettledMembership]);
    }

    #[test]
    fn pending_send_violates_send_completion() {
        let mut h = three_members_in_one_view();
        send(&mut h, A, None);
        h.entries.pop();
        phase(&mut h, Phase::AtRest);
        assert_eq!(names(&check(&h)), [Invariant::SendCompletion]);
    }

    #[test]
    fn unfinished_leave_violates_clean_leave() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::LeaveRequested);
        phase(&mut h, Phase::Closed);
        assert_eq!(names(&check(&h)), [Invariant::CleanLeave]);
    }

    #[test]
    fn unresolved_token_violates_resolved_tokens() {
        let mut h = three_members_in_one_view();
        phase(&mut h, Phase::AtRest);
        push(&mut h, A, EventKind::SendsPending(1));
        assert_eq!(names(&check(&h)), [Invariant::ResolvedTokens]);
    }
}
