//! The safety check of tail repair: two survivors have delivered the same multicasts of a removed
//! member, or one of them has notified its application.

use super::run::{Difference, Run, required_from_index};
use super::transition::Transition;
use crate::oracle::{Exemption, Invariant, Violation, tally};
use rgroups_core::Uuid;

/// Checks the tail of every member that a view removes.
pub(super) fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for p in &run.transitions {
        for removed in p.from.without(&p.to) {
            for q in run.transitions_into_same_view(p) {
                let both_repair = p.repairs_tails(run.h) && q.repairs_tails(run.h);
                if both_repair && q.incarnation < p.incarnation && q.from.contains(removed) {
                    found.extend(disagreement(run, p, q, removed));
                }
            }
        }
    }
    found
}

/// Checks that members without tail repair, which promise only the event, raise it for every member
/// that a view removes. A sole survivor need not raise it at all.
pub(super) fn check_unrepaired(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for p in &run.transitions {
        let is_silent_sole_survivor = p.survivors().count() == 1 && p.incomplete.is_none();
        if p.repairs_tails(run.h) || is_silent_sole_survivor {
            continue;
        }
        for removed in p.from.without(&p.to) {
            if tally::violates(Invariant::TailWarning, p.reports(removed), None) {
                let text = format!(
                    "{} did not report the unrepaired tail of {} before view {}",
                    run.h.name(p.incarnation),
                    run.h.name_of(removed),
                    p.to.id.id
                );
                found.push(Violation::new(Invariant::TailAgreement, text));
            }
        }
    }
    found
}

/// Compares the multicasts of `removed` that two survivors delivered before the same view.
fn disagreement(run: &Run<'_>, p: &Transition, q: &Transition, removed: Uuid) -> Option<Violation> {
    let h = run.h;
    let sender = h.incarnation_of(removed)?;
    let since = required_from_index(h, p, sender)
        .zip(required_from_index(h, q, sender))
        .map(|(a, b)| a.max(b));
    let sender_views = h.views_of(sender);
    let is_addressed_to_both = |difference: &Difference| {
        let view = sender_views.iter().rfind(|(i, _)| *i < difference.sent_at);
        view.is_some_and(|(_, v)| {
            v.contains(h.id(p.incarnation)) && v.contains(h.id(q.incarnation))
        })
    };
    // A lost sequencer tail that explains the last difference also explains the earlier ones.
    let differences = run.differences(p, q, sender, since.unwrap_or(0));
    let last = differences.into_iter().rfind(is_addressed_to_both);

    let reported =
        |p: &Transition| p.reports(removed) || run.ordered && p.reports(p.from.coordinator());
    let had_in_view =
        |p: &Transition, q: &Transition| !p.to.is_merge() || p.from.contains(h.id(q.incarnation));
    let exemption = if reported(p) || reported(q) {
        Some(Exemption::FlushIncompleteReported)
    } else if since.is_none() || !had_in_view(p, q) && !had_in_view(q, p) {
        Some(Exemption::SeparatedMembers)
    } else if last
        .as_ref()
        .is_some_and(|d| lost_sequencer_tail(run, p, d) || lost_sequencer_tail(run, q, d))
    {
        Some(Exemption::LostSequencerTail)
    } else {
        None
    };
    if !tally::violates(Invariant::TailAgreement, last.is_none(), exemption) {
        return None;
    }
    let difference = last?;
    let text = format!(
        "before view {}, {} delivered #{} of {}, but {} did not",
        p.to.id.id,
        h.name(difference.deliverer),
        difference.message.0,
        h.name(sender),
        h.name(difference.lacking_member)
    );
    Some(Violation::new(Invariant::TailAgreement, text))
}

/// Returns whether the member of `p` raised `FlushIncomplete` for its sequencer between the send of
/// the message and `p`.
fn lost_sequencer_tail(run: &Run<'_>, p: &Transition, difference: &Difference) -> bool {
    let is_report = |earlier: &Transition| {
        earlier.incarnation == p.incarnation
            && (difference.sent_at..=p.at).contains(&earlier.at)
            && earlier.reports(earlier.from.coordinator())
    };
    run.ordered && run.transitions.iter().any(is_report)
}
