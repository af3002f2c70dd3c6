//! View handling common to all members: accepts newer views that contain this member, installs and
//! acknowledges them, and sends views to members that missed one.

use super::admissions::Admissions;
use super::last_merge::may_have_missed_merge;
use super::payload::{DeltaError, ViewAnnouncement};
use super::unrepaired::report_unrepaired_tails;
use super::view_recovery::ViewRecovery;
use super::{Gms, MAX_EXCLUDED, Role, VIEW_RECOVERY, payload};
#[cfg(feature = "mutants")]
use crate::stack::mutants::Mutant;
use crate::types::capabilities;
use crate::{
    Cx, Digest, Dir, DropReason, GroupChange, MembershipEvent, Message, Query, StabilityEvent,
    Time, Uuid, View,
};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// Minimum interval between requests for the full view. A burst of deltas indicates only one gap.
const VIEW_REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// How the multicast receive windows (one per sender) are updated when a view is installed.
#[derive(Debug)]
pub(super) enum ReceiveWindowUpdate {
    /// Windows are created and removed to match the membership.
    MatchView,
    /// A joiner initializes its windows from this digest.
    Set(Digest),
    /// The windows of members from other subgroups advance to this digest.
    Merge(Digest),
}

/// Returns whether `m` and this member were in the same partition throughout the time before the
/// merge. If so, the receive window for `m` continues unchanged, because neither has purged
/// messages that the other may lack. Advancing the window to the merge digest would lose messages
/// that were sent but not yet received.
///
/// `merged` may list this member in a subgroup whose view is newer than `previous`, because this
/// member missed that view. It still counts as having been in that subgroup throughout, unless it
/// may have been excluded and merged back without noticing. That is possible only if it missed at
/// least two views and contributed to an earlier merge whose view it never installed
/// (`missed_merges`).
fn shared_partition_throughout(
    m: Uuid,
    local: Uuid,
    previous: &View,
    merged: &View,
    missed_merges: bool,
) -> bool {
    let continues = |s: &View| {
        let ahead = s.id.id.saturating_sub(previous.id.id);
        s.id == previous.id || ahead == 1 || ahead > 1 && !missed_merges
    };
    previous.contains(m)
        && merged.from_same_view(local, m)
        && merged.subgroups.iter().filter(|s| s.contains(local)).all(continues)
}

/// Returns whether the non-merged `view` descends from a view other than `ours`.
///
/// Joiners are appended, so a successor of `ours` starts with one of its members and preserves
/// their order. A view that breaks this rule stems from a merge that did not include this member,
/// so this member must reject it and wait for another merge. Views created by a JGroups coordinator
/// are exempt, because it may use any order.
fn diverges_from(view: &View, ours: &View) -> bool {
    let common = || view.members.iter().filter(|m| ours.contains(**m));
    let in_our_order = ours.members.iter().filter(|m| view.contains(**m)).eq(common());
    let follows = ours.contains(view.coordinator()) && in_our_order;
    !view.is_merge() && capabilities::is_rgroups(view.id.creator) && !follows
}

impl Gms {
    /// Handles VIEW.
    pub(super) fn receive_view(&mut self, src: Uuid, msg: &Message, cx: &mut Cx<'_>) {
        let Some(current) = self.latest_view().cloned() else {
            // This member is still joining. It cannot install the view without the digest in
            // JOIN_RSP, which has not arrived yet.
            return self.view_before_response(src, cx);
        };
        let Some(announced) = payload::read_view(&msg.body) else {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        };
        let id = announced.id();
        if src == cx.local() {
            return self.on_own_announcement(id);
        }
        if self.is_missed_predecessor_view(src, &announced, cx.local()) {
            return self.reannounce_with_higher_number(id.id, cx);
        }
        if id.id <= current.id.id && !self.replaces_pending(&announced) {
            // The view was retransmitted because the sender lacks this member's acknowledgement.
            if self.view.as_deref().is_some_and(|v| v.id == id) && !msg.is_multicast() {
                cx.send_down(payload::view_ack(src, id.id));
            }
            return self.send_missed_view(src, &announced, cx);
        }
        if !current.contains(src) {
            return cx.drop_from_peer(DropReason::NotAMember, Some(src));
        }
        self.highest_id = self.highest_id.max(id.id);
        let (view, digest) = match announced {
            ViewAnnouncement::Full(view, _)
                if self.contains_excluded_member(&view) || diverges_from(&view, &current) =>
            {
                return cx.drop_from_peer(DropReason::Stale, Some(src));
            }
            ViewAnnouncement::Full(view, _)
                if msg.is_multicast()
                    && view.contains(src)
                    && may_have_missed_merge(&current, &view) =>
            {
                return self.request_full_view(src, cx);
            }
            ViewAnnouncement::Full(view, digest) => (view, digest),
            #[cfg(feature = "mutants")]
            ViewAnnouncement::Delta(change) if cx.mutant(Mutant::DeltaOnWrongBase) => {
                let Ok(view) = change.apply_unchecked(&current) else { return };
                (view, None)
            }
            ViewAnnouncement::Delta(change) => match change.apply(&current) {
                // The view adds a member that a merge excluded here. The coordinator came from
                // another subgroup, never knew that member, and admitted it as a new one. Reject
                // the view, because a former member can return only through a merge.
                Ok(view) if view.members.iter().any(|m| self.excluded_by_merge.contains(m)) => {
                    return cx.drop_from_peer(DropReason::Stale, Some(src));
                }
                Ok(view) => (view, None),
                Err(DeltaError::WrongBase) => return self.request_full_view(src, cx),
                Err(DeltaError::InvalidMembership) => {
                    return cx.drop_from_peer(DropReason::Malformed, Some(src));
                }
            },
        };
        self.accept_view(src, view, digest, cx);
    }

    /// Returns whether the non-merged `view` contains a member that an earlier local view excluded.
    ///
    /// Such a view descends from the view of another partition that also listed this member. The
    /// local window for the excluded member is gone, and only a merge provides the digest for a new
    /// one. Until then this member keeps its view, and MERGE3 detects the difference.
    fn contains_excluded_member(&self, view: &View) -> bool {
        !view.is_merge()
            && view
                .members
                .iter()
                .any(|m| self.excluded.contains(m) || self.is_removed_by_pending_view(*m))
    }

    fn accept_view(&mut self, src: Uuid, view: View, digest: Option<Digest>, cx: &mut Cx<'_>) {
        if !view.contains(cx.local()) {
            if matches!(self.role, Role::Leaving(_)) {
                cx.send_down(payload::view_ack(src, view.id.id));
                return self.confirm_leave(src, cx);
            }
            // The others have excluded this member wrongly and continue without it. Only a merge
            // can correct that.
            self.counters.views_refused += 1;
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        }
        #[cfg(feature = "mutants")]
        if cx.mutant(Mutant::ViewSkipped) && view.id.id % 3 == 2 {
            return cx.send_down(payload::view_ack(src, view.id.id));
        }
        let windows = match (view.is_merge(), digest) {
            (true, Some(digest)) => ReceiveWindowUpdate::Merge(digest),
            (true, None) | (false, _) => ReceiveWindowUpdate::MatchView,
        };
        let view = Arc::new(view);
        let ack_to = view.contains(src).then_some(src);
        if ack_to.is_none() {
            // Acknowledge first, because installing the view closes the connection to the sender.
            cx.send_down(payload::view_ack(src, view.id.id));
        }
        self.install_or_defer(view, windows, src, ack_to, cx);
    }

    /// Requests the full view from `src`, whose announcement does not follow the local view.
    fn request_full_view(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        if self.view_requested_at.is_some_and(|at| cx.now.since(at) < VIEW_REQUEST_INTERVAL) {
            return;
        }
        self.view_requested_at = Some(cx.now);
        cx.send_down(match self.latest_view() {
            Some(ours) => payload::conditional_view_request(src, ours.id),
            None => payload::view_request(src),
        });
    }

    /// Handles GET_CURRENT_VIEW.
    pub(super) fn receive_view_request(&mut self, src: Uuid, msg: &Message, cx: &mut Cx<'_>) {
        let Some(view) = self.latest_view().cloned().filter(|v| v.contains(src)) else {
            return cx.drop_from_peer(DropReason::NotAMember, Some(src));
        };
        let theirs = payload::read_view_id(&msg.body);
        if theirs.is_none_or(|theirs| theirs.id < view.id.id) {
            self.send_full_view(src, theirs.map(|id| id.id), cx);
        }
    }

    /// Installs `view`. This is the only place where a view takes effect; see also
    /// [`Gms::install_or_defer`].
    ///
    /// The order is: update the windows, raise the view down and up the stack, release the held
    /// unicasts of its members, send the acknowledgement.
    pub(super) fn install(
        &mut self,
        view: Arc<View>,
        windows: ReceiveWindowUpdate,
        ack_to: Option<Uuid>,
        cx: &mut Cx<'_>,
    ) {
        assert!(view.contains(cx.local()), "a member installs only views that contain it");
        debug_assert!(self.pending.is_none(), "the pending view must be taken first");
        self.view_start_digest = self.start_digest_of(&view, &windows, cx);
        let previous = self.view.replace(Arc::clone(&view));
        if let Some(previous) = previous.as_deref() {
            report_unrepaired_tails(previous, &view, cx);
            self.check_synchrony(previous, &view, cx);
        }
        assert!(
            previous.as_deref().is_none_or(|p| p.id.id < view.id.id),
            "view numbers must increase"
        );
        self.counters.views += 1;
        self.highest_id = self.highest_id.max(view.id.id);
        self.view_requested_at = None;
        self.recovery = ViewRecovery::default();
        cx.disarm(VIEW_RECOVERY);
        if self.acks.as_ref().is_some_and(|a| a.view != view.id) {
            self.end_round(cx);
        }
        // Cancel any merge in progress, because the view that this member contributed to it is now
        // outdated.
        if self.merging.is_some() {
            self.cancel_merge(cx);
        }
        if view.is_merge() {
            // The expected merge has completed. Stop holding unicasts from excluded members,
            // because they can no longer return through it.
            self.merge_expected_until = Time::ZERO;
        }
        match &windows {
            ReceiveWindowUpdate::MatchView => {
                self.joiner_digests.retain(|m, _| view.contains(*m));
                self.note_joiners(previous.as_deref(), &view, cx);
            }
            // The digests sent to joiners no longer match the windows.
            ReceiveWindowUpdate::Set(_) | ReceiveWindowUpdate::Merge(_) => {
                self.joiner_digests.clear();
                self.admissions = Admissions::default();
            }
        }
        self.view_retransmitted = false;
        self.note_excluded(previous.as_deref(), &view, cx.local());
        cx.change(GroupChange::View(Some(Arc::clone(&view))));
        match windows {
            ReceiveWindowUpdate::MatchView => {}
            ReceiveWindowUpdate::Set(digest) => {
                cx.raise(Dir::Down, StabilityEvent::SetDigest(digest))
            }
            ReceiveWindowUpdate::Merge(digest) => {
                let missed = core::mem::take(&mut self.merges_contributed_to) > 1;
                let (from_same_view, reunited): (Vec<_>, Vec<_>) =
                    digest.iter().partition(|(m, _)| {
                        previous.as_deref().is_some_and(|p| {
                            shared_partition_throughout(*m, cx.local(), p, &view, missed)
                        })
                    });
                cx.raise(Dir::Down, StabilityEvent::MergeDigest(reunited.into_iter().collect()));
                cx.raise(
                    Dir::Down,
                    StabilityEvent::HighestSent(from_same_view.into_iter().collect()),
                );
            }
        }
        cx.raise(Dir::Down, MembershipEvent::View(Arc::clone(&view)));
        cx.raise(Dir::Up, MembershipEvent::View(Arc::clone(&view)));
        for batch in self.held.release(&view) {
            cx.deliver_up(batch);
        }
        self.schedule_expiry(cx);
        if let Some(to) = ack_to {
            cx.send_down(payload::view_ack(to, view.id.id));
        }
        // After a join or a merge, some members are new to this one and may not know its physical
        // address. MERGE3's view announcement carries that address.
        if previous.is_none() || view.is_merge() {
            cx.raise(Dir::Down, MembershipEvent::AnnounceView);
        }
        self.respond_to_joiners(&view, cx);
        self.unsuspect_blockers();
        self.update_requests(&view, cx);
        self.update_role(&view, cx);
        self.release_held_messages(cx);
    }

    /// Records the members that another coordinator's `view` adds. With view synchrony, a joiner
    /// starts at the beginning of its own first view instead.
    fn note_joiners(&mut self, previous: Option<&View>, view: &View, cx: &Cx<'_>) {
        self.admissions.retain(|m| view.contains(m));
        if view.coordinator() == cx.local() || self.view_start_digest.is_some() {
            return;
        }
        let joiners = previous.map(|previous| view.without(previous)).unwrap_or_default();
        if !joiners.is_empty()
            && let Some(digest) = cx.ask_below(|reply| Query::Digest(reply))
        {
            self.admissions.record(joiners, digest);
        }
    }

    fn note_excluded(&mut self, previous: Option<&View>, view: &View, local: Uuid) {
        if let Some(previous) = previous {
            self.excluded.extend(previous.without(view));
            if view.is_merge() && view.merges_from_different_views(local, view.coordinator()) {
                self.excluded_by_merge.extend(previous.without(view));
            }
        }
        self.excluded.retain(|m| !view.contains(*m));
        self.late_joins.retain(|m, _| !view.contains(*m));
        while self.excluded.len() > MAX_EXCLUDED {
            self.excluded.pop_first();
        }
        self.excluded_by_merge.retain(|m| self.excluded.contains(m));
    }

    fn update_role(&mut self, view: &View, cx: &mut Cx<'_>) {
        if matches!(self.role, Role::Leaving(_)) {
            return self.retarget_leave(cx);
        }
        let first = view.coordinator() == cx.local();
        if !first {
            self.full_view_sent = false;
        }
        self.enter(if first { Role::Coordinator } else { Role::Member }, cx);
    }

    /// Removes the requests that `view` fulfils. Joiners retry with a new coordinator themselves,
    /// but leavers may be gone before they can, so known leaves are forwarded.
    fn update_requests(&mut self, view: &View, cx: &mut Cx<'_>) {
        self.requests.installed(view);
        self.leave_responses.installed(view, cx.now);
        let local = cx.local();
        // A suspicion from before a merge says nothing about a member of another subgroup.
        for m in view.members.iter().filter(|m| view.merges_from_different_views(local, **m)) {
            self.requests.unsuspect(*m);
        }
        let acting = self.requests.first_surviving(view, None);
        // Drop the queued joiners if another member is now responsible for them, or after a merge.
        // A joiner that waited during the merge may meanwhile have joined another subgroup, and
        // admitting it again as a new member would make that subgroup deliver its messages twice. A
        // joiner that still wants to join repeats its request.
        if acting != Some(local) || view.is_merge() {
            self.requests.forget_joiners();
        }
        if acting == Some(local) {
            return;
        }
        if let Some(coordinator) = acting.filter(|_| view.is_merge()) {
            let leavers: Vec<Uuid> = self.requests.leavers().collect();
            for leaver in leavers {
                cx.send_down(payload::leave_request(coordinator, leaver));
            }
        }
    }
}
