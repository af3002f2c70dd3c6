//! Resolves conflicting view numbers after a coordinator failure.
//!
//! The failed coordinator's last view may have reached some members but not its successor. The
//! successor then gives its first view the same or a lower number. Members that have the other view
//! reject it, because view numbers must increase.

use super::payload::ViewAnnouncement;
use super::requests::NextView;
use super::{Gms, Role};
use crate::types::capabilities::is_rgroups;
use crate::{Cx, Uuid, VecMap, View};
use alloc::vec::Vec;

/// Returns whether `announced` was created by the successor of the creator of `ours`: it omits that
/// creator, and its own creator is the first remaining member of `ours`, or has
/// [passed over](super::successor_check) the earlier ones. The successor may detect the failure
/// before this member does.
fn succeeds(announced: &ViewAnnouncement, ours: &View, local: Uuid) -> bool {
    let ViewAnnouncement::Full(view, _) = announced else { return false };
    let first = ours.members.iter().find(|m| view.contains(**m));
    let creator = view.id.creator;
    // This member has a view, so it is not among those that were passed over.
    let precedes_local = ours.members.iter().take_while(|m| **m != local).any(|m| *m == creator);
    let may_pass_over = is_rgroups(creator) && precedes_local && !view.is_merge();
    !view.contains(ours.id.creator) && (first == Some(&creator) || may_pass_over)
}

impl Gms {
    /// Returns whether `announced` comes from the successor of a failed coordinator and replaces
    /// that coordinator's pending view with the same number. The pending view must give way because
    /// it cannot complete: members that already wait for the successor's view will never install
    /// it.
    pub(super) fn replaces_pending(&self, announced: &ViewAnnouncement, local: Uuid) -> bool {
        let id = announced.id();
        let Some(waiting) = self.pending.as_ref().map(|p| p.view()) else { return false };
        let creator = waiting.id.creator;
        waiting.id.id == id.id
            && creator != id.creator
            && (self.requests.is_departing(creator) || succeeds(announced, waiting, local))
    }

    /// Sends the local view to `src` if `src` has succeeded a failed coordinator without receiving
    /// that coordinator's last view. This member has just rejected the view that `src` announced
    /// because its number is too low. The reply lets `src` announce its view again with a higher
    /// number.
    pub(super) fn send_missed_view(
        &self,
        src: Uuid,
        announced: &ViewAnnouncement,
        cx: &mut Cx<'_>,
    ) {
        let Some(ours) = self.latest_view() else { return };
        if announced.id().creator == src && succeeds(announced, ours, cx.local()) {
            self.send_full_view(src, None, cx);
        }
    }

    /// Returns whether `theirs`, a view received from `src`, is the last view of a failed
    /// coordinator that this member missed before taking over. That is the case if this member's
    /// own view excludes the creator of `theirs`, and `theirs` has the same or a higher number.
    /// `src` cannot accept this member's view until it is announced with a higher number.
    pub(super) fn is_missed_predecessor_view(
        &self,
        src: Uuid,
        theirs: &ViewAnnouncement,
        local: Uuid,
    ) -> bool {
        let ViewAnnouncement::Full(theirs, _) = theirs else { return false };
        let id = theirs.id;
        let ours = self.latest_view().filter(|v| v.id.creator == local && v.contains(src));
        ours.is_some_and(|v| !v.contains(id.creator) && id.id >= v.id.id)
            && id.creator != src
            && !theirs.is_merge()
            && self.merging.is_none()
            && self.pending_merge().is_none()
            && !matches!(self.role, Role::Leaving(_))
    }

    /// Announces this member's view again, with a view number above `number`.
    pub(super) fn reannounce_with_higher_number(&mut self, number: u64, cx: &mut Cx<'_>) {
        let Some(ours) = self.latest_view().cloned() else { return };
        self.highest_id = self.highest_id.max(number);
        // Members that rejected the previous announcement lack the base for a delta.
        self.full_view_sent = false;
        self.end_round(cx);
        let joiners = self.deferred_joiners.iter().copied().filter(|m| ours.contains(*m)).collect();
        let (leavers, already_in) = (Vec::new(), Vec::new());
        let members = ours.members.to_vec();
        let next = NextView { members, joiners, leavers, already_in, extensions: VecMap::new() };
        self.announce(&ours, &next, cx);
    }
}
