//! Checks that the survivors' tails differ only if the [repair could fail](super::failed_repair).
//!
//! A repair that never worked, but always raised `FlushIncomplete`, would pass the other checks: the
//! difference is reported, and the report is true.

use super::failed_repair::exemption;
use super::false_alarms::deliveries_differ;
use super::run::Run;
use super::transition::{FlushIncompleteEvent, Transition};
use crate::oracle::{Invariant, Violation, tally};

/// Reports the differences that were signalled, but had no cause.
pub(super) fn check(run: &Run<'_>) -> Vec<Violation> {
    let repairing = run.transitions.iter().filter(|p| p.repairs_tails(run.h));
    repairing.filter_map(|p| needless_difference(run, p)).collect()
}

fn needless_difference(run: &Run<'_>, p: &Transition) -> Option<Violation> {
    let incomplete = p.incomplete.as_ref()?;
    let peers = run.transitions_into_same_view(p);
    if !deliveries_differ(run, p, incomplete, &peers) {
        return None;
    }
    // The repair may have failed at another survivor than the one that notices the difference.
    let cause = peers.iter().find_map(|q| {
        let hypothetical = FlushIncompleteEvent {
            at: run.h.entries[q.at].at,
            since: q.waited_since,
            of: incomplete.of.clone(),
        };
        exemption(run, q, q.incomplete.as_ref().unwrap_or(&hypothetical))
    });
    tally::violates(Invariant::TailAgreement, false, cause).then(|| {
        let (name, view) = (run.h.name(p.incarnation), p.to.id.id);
        let text = format!(
            "{name} reported different tails before view {view}, but no fault hindered their repair"
        );
        Violation::new(Invariant::TailAgreement, text)
    })
}
