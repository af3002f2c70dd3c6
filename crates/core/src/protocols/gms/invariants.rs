//! The invariants of GMS.

use super::{ACKS, EVICT, Gms, HELD, JOIN, LEAVE, MERGE, Role};
use crate::Checker;

pub(super) fn check(layer: &Gms, check: &mut Checker<'_>) {
    check.view(layer.view.as_deref());
    let published = check.group().pending_view.as_ref().map(|view| view.id);
    check.require(
        published == layer.pending.as_ref().map(|p| p.view().id),
        "all layers see the pending view",
    );
    let is_joining = matches!(layer.role, Role::Discovering | Role::Pausing | Role::Joining { .. });
    check.timer(is_joining, JOIN, "the join");
    check.timer(matches!(layer.role, Role::Leaving(_)), LEAVE, "the leave");
    check.timer(layer.acks.is_some(), ACKS, "view acknowledgements");
    check.timer(layer.merging.is_some(), MERGE, "the merge");
    check.timer(layer.held.bytes() > 0, HELD, "unicasts of non-members");
    check.timer(!layer.evictions.is_empty(), EVICT, "evictions");
    if let Some(view) = &layer.view {
        let local = check.group().local;
        check.require(view.contains(local), "the view contains this member");
        check.require(view.id.id <= layer.highest_id, "no view exceeds the highest view number");
        if matches!(layer.role, Role::Member | Role::Coordinator) {
            let is_coordinator = matches!(layer.role, Role::Coordinator);
            check.require(
                is_coordinator == (view.coordinator() == local),
                "the role matches the view",
            );
        }
        if let Some(pending) = &layer.pending {
            check.require(
                pending.view().id.id > view.id.id,
                "a pending view is newer than the installed one",
            );
        }
    }
    if check.is_at_rest() {
        check.require(layer.pending.is_none(), "no view is pending");
        check.require(layer.acks.is_none(), "the view is acknowledged");
        check.require(layer.merging.is_none(), "no merge is running");
        check.require(layer.held.bytes() == 0, "no unicast is held");
        check.empty(layer.requests.len(), "membership requests");
        check.empty(layer.joiner_digests.len(), "digests of joiners");
        check.empty(layer.deferred_joiners.len(), "deferred joiners");
        check.empty(layer.blockers.len(), "blockers of a view");
        check.empty(layer.evictions.len(), "evictions");
    }
}
