//! Checks credit grants: a sender applies only the credit that the receiver granted, and only once.
//!
//! The receiver traces a grant as `Granted`, and the sender as `Credited` when it applies it.

use super::super::{Invariant, Violation, tally};
use crate::history::{EventKind, History};
use rgroups_core::{Pool, Time, Trace, Uuid, VecMap, ViewId};
use std::collections::BTreeMap;

/// A grant that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    pub(super) bytes: u64,
    /// The time at which the grant was sent.
    pub(super) at: Time,
    /// The time at which the grant was applied.
    pub(super) applied: Option<Time>,
}

/// Grants by pool, granting member and credited member.
pub(super) type Grants = BTreeMap<(Pool, Uuid, Uuid), Vec<Grant>>;

/// Matches each credit that a sender applied with an unused grant of the same size, in any order,
/// because the network may reorder grants. Credit without a matching grant is a violation.
pub(super) fn match_grants(h: &History) -> (Grants, Vec<Violation>) {
    let mut grants = Grants::new();
    let mut found = Vec::new();
    for f in &h.entries {
        let Some(incarnation) = f.incarnation else { continue };
        let local = h.id(incarnation);
        match &f.event {
            EventKind::Trace(Trace::Granted { to, pool, bytes }) => {
                let grant = Grant { bytes: *bytes, at: f.at, applied: None };
                grants.entry((*pool, local, *to)).or_default().push(grant);
            }
            EventKind::Trace(Trace::Credited { from, pool, bytes }) => {
                let list = grants.entry((*pool, *from, local)).or_default();
                let open = list.iter_mut().find(|g| g.applied.is_none() && g.bytes == *bytes);
                tally::checked(Invariant::IdempotentGrants, 1);
                match open {
                    Some(g) => g.applied = Some(f.at),
                    None => {
                        let text = format!(
                            "{} at {}: applied {bytes} bytes of credit from {} ({pool:?}) \
                             without a grant, or twice",
                            h.name(incarnation),
                            f.at,
                            h.name_of(*from)
                        );
                        found.push(Violation::new(Invariant::IdempotentGrants, text));
                    }
                }
            }
            _ => {}
        }
    }
    (grants, found)
}

/// [`Invariant::IdempotentGrants`]: credit from a non-member is ignored.
pub(super) fn from_non_members(h: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    for incarnation in h.all_incarnations() {
        let views: VecMap<ViewId, _> =
            h.views_of(incarnation).into_iter().map(|(_, v)| (v.id, v)).collect();
        let mut current = None;
        for (_, f) in h.entries_of(incarnation) {
            match &f.event {
                // The current view is taken from the layers' trace, not from the application's view
                // event. Within an event-loop iteration, all history entries of the layers are
                // recorded before those of the application, so only the trace is in the right order
                // relative to the credit.
                EventKind::Trace(Trace::ViewReachedLayer { view, .. }) => {
                    current = views.get(view).or(current)
                }
                EventKind::Trace(Trace::Credited { from, pool, bytes })
                    if current.is_some_and(|v| !v.contains(*from)) =>
                {
                    let (name, from) = (h.name(incarnation), h.name_of(*from));
                    let text = format!(
                        "{name} at {}: applied {bytes} bytes of credit \
                         from non-member {from} ({pool:?})",
                        f.at
                    );
                    found.push(Violation::new(Invariant::IdempotentGrants, text));
                }
                _ => {}
            }
        }
    }
    found
}
