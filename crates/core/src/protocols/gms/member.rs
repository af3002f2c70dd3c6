//! View handling common to all members: accepts newer views that contain this member, installs and
//! acknowledges them, and sends views to members that missed one.

use super::admissions::Admissions;
use super::ancestry::{Descent, read_origin};
use super::exclusion::Exclusion;
use super::payload::{DeltaError, ViewAnnouncement};
use super::postponements::Postponements;
use super::slow_responders::SlowResponders;
use super::unrepaired::report_unrepaired_tails;
use super::urgent::send_with_urgent_copy;
use super::view_recovery::ViewRecovery;
use super::{
    EXCLUSION, Gms, MAX_EXCLUDED, MAX_REMOVED_SUSPECTS, Role, SUCCESSOR, VIEW_RECOVERY, payload,
};
use crate::types::capabilities::is_rgroups;
use crate::wire::Extension;
use crate::{
    Cx, Digest, Dir, DropReason, GroupChange, Mark, MembershipEvent, Message, Mutant, Query,
    StabilityEvent, Uuid, View, ViewChange,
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

impl Gms {
    /// Handles VIEW.
    pub(super) fn receive_view(&mut self, src: Uuid, msg: &Message, cx: &mut Cx<'_>) {
        let Some(current) = self.latest_view().cloned() else {
            // This member is still joining. It cannot install the view without the digest in
            // JOIN_RSP, which has not arrived yet.
            if !is_rgroups(cx.local()) && !msg.is_multicast() {
                // An emulated JGroups member acknowledges it anyway, as `GMS.handle` does.
                cx.send_down(payload::view_ack(src, u64::MAX));
            }
            return self.view_before_response(src, msg, cx);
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
        if id.id <= current.id.id && !self.replaces_pending(&announced, cx.local()) {
            // The view answers a poll, or was retransmitted because the sender lacks this member's acknowledgement.
            if self.view.as_deref().is_some_and(|v| v.id == id) && !msg.is_multicast() {
                self.exclusion.record_same_view(src);
                cx.mark(Mark::RetransmittedViewAcknowledged);
                send_with_urgent_copy(self.view_ack(src, id.id, true, cx.local()), cx);
            }
            return self.send_missed_view(src, &announced, cx);
        }
        if !current.contains(src) {
            return cx.drop_from_peer(DropReason::NotAMember, Some(src));
        }
        self.highest_id = self.highest_id.max(id.id);
        let (view, digest) = match announced {
            ViewAnnouncement::Full(mut view, digest) => {
                if !view.is_merge() {
                    view.descends_from = read_origin(msg);
                }
                let can_ask = msg.is_multicast() && view.contains(src);
                match self.descent(&view, &current, can_ask, cx.local()) {
                    Descent::Continues => (view, digest),
                    Descent::MissedMerge => return self.request_full_view(src, &current, cx),
                    Descent::Diverges => return cx.drop_from_peer(DropReason::Stale, Some(src)),
                }
            }
            ViewAnnouncement::Delta(change) if cx.mutant(Mutant::DeltaOnWrongBase) => {
                let Ok(view) = change.apply_unchecked(&current) else { return };
                (view, None)
            }
            ViewAnnouncement::Delta(change) => match change.apply(&current) {
                Ok(view) => (view, None),
                Err(DeltaError::WrongBase) => return self.request_full_view(src, &current, cx),
                Err(DeltaError::InvalidMembership) => {
                    return cx.drop_from_peer(DropReason::Malformed, Some(src));
                }
            },
        };
        self.accept_view(src, view, digest, cx);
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
    fn request_full_view(&mut self, src: Uuid, ours: &View, cx: &mut Cx<'_>) {
        if self.view_requested_at.is_some_and(|at| cx.now.since(at) < VIEW_REQUEST_INTERVAL) {
            return;
        }
        self.view_requested_at = Some(cx.now);
        cx.send_down(payload::view_request(src, Some(ours.id)));
    }

    /// Handles GET_CURRENT_VIEW.
    pub(super) fn receive_view_request(&mut self, src: Uuid, msg: &Message, cx: &mut Cx<'_>) {
        let Some(view) = self.latest_view().cloned().filter(|v| v.contains(src)) else {
            return cx.drop_from_peer(DropReason::NotAMember, Some(src));
        };
        self.poll_if_asked(src, msg, cx);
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
        view: &ViewChange,
        windows: ReceiveWindowUpdate,
        ack_to: Option<Uuid>,
        cx: &mut Cx<'_>,
    ) {
        assert!(view.contains(cx.local()), "a member installs only views that contain it");
        debug_assert!(self.pending.is_none(), "the pending view must be taken first");
        self.view_start_digest = self.start_digest_of(view, &windows, cx);
        let previous = self.view.replace(Arc::clone(view));
        if let Some(previous) = previous.as_deref() {
            report_unrepaired_tails(view, cx);
            self.check_synchrony(previous, view, cx);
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
        self.exclusion = Exclusion::default();
        cx.disarm(EXCLUSION);
        cx.disarm(SUCCESSOR);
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
            self.merge_expected_until = cx.now;
        }
        match &windows {
            ReceiveWindowUpdate::MatchView => {
                self.joiner_digests.retain(|m, _| view.contains(*m));
                self.admissions.retain(|m| view.contains(m));
                // With view synchrony, a joiner starts at the beginning of its own first view instead.
                if view.coordinator() != cx.local() && self.view_start_digest.is_none() {
                    self.admissions.record(view, || cx.ask_below(|reply| Query::Digest(reply)));
                }
            }
            // The digests sent to joiners no longer match the windows.
            ReceiveWindowUpdate::Set(_) | ReceiveWindowUpdate::Merge(_) => {
                self.joiner_digests.clear();
                self.admissions = Admissions::default();
            }
        }
        // A merge has just heard from all its members.
        self.overdue.retain(|m| view.contains(*m) && !view.is_merge());
        self.merge_backoff.on_view(view);
        self.slow_responders = SlowResponders::default();
        self.postponements = Postponements::default();
        self.views_deferred_until = cx.now;
        self.excluded.retain(|m| !view.contains(*m));
        self.excluded.extend(previous.iter().flat_map(|previous| previous.without(view)));
        self.excluded.drain(..self.excluded.len().saturating_sub(MAX_EXCLUDED));
        let suspects = &mut self.removed_as_suspects;
        suspects.retain(|m| !view.contains(*m));
        suspects.drain(..suspects.len().saturating_sub(MAX_REMOVED_SUSPECTS));
        cx.change(GroupChange::View(Some(Arc::clone(view))));
        match windows {
            ReceiveWindowUpdate::MatchView => {}
            ReceiveWindowUpdate::Set(digest) => {
                cx.raise(Dir::Down, StabilityEvent::SetDigest(digest))
            }
            ReceiveWindowUpdate::Merge(digest) => {
                let (reunited, kept): (Vec<_>, Vec<_>) =
                    digest.iter().partition(|(m, _)| view.reunites(*m));
                cx.raise(Dir::Down, StabilityEvent::MergeDigest(reunited.into_iter().collect()));
                // On connections, the digest may have overtaken the multicasts that it covers. Their
                // senders announce them in any case.
                if !cx.has_connections() {
                    cx.raise(Dir::Down, StabilityEvent::HighestSent(kept.into_iter().collect()));
                }
            }
        }
        cx.raise(Dir::Down, MembershipEvent::View(view.clone()));
        cx.raise(Dir::Up, MembershipEvent::View(view.clone()));
        for batch in self.held.release(view) {
            cx.deliver_up(batch);
        }
        self.schedule_expiry(cx);
        if let Some(to) = ack_to {
            let may_be_takeover = previous.as_ref().is_some_and(|p| p.coordinator() != to);
            cx.send_down(self.view_ack(to, view.id.id, may_be_takeover, cx.local()));
        }
        // After a join or a merge, some members are new to this one and may not know its physical
        // address. MERGE3's view announcement carries that address.
        if previous.is_none() || view.is_merge() {
            cx.raise(Dir::Down, MembershipEvent::AnnounceView);
        }
        self.respond_to_joiners(view, cx);
        self.update_requests(view, cx);
        self.update_role(view, cx);
        self.release_held_messages(cx);
    }

    /// Builds the acknowledgement of the installed view. A new coordinator also needs the [`Admissions`].
    fn view_ack(&self, to: Uuid, view: u64, may_be_takeover: bool, local: Uuid) -> Message {
        let mut ack = payload::view_ack(to, view);
        if may_be_takeover && is_rgroups(to) {
            let sent = self.admissions.sent_before_views(local);
            ack.headers.put_extension(Extension::SentBeforeViews(sent));
        }
        ack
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
    fn update_requests(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        cx.mark_if(Mark::MergeClearsSuspicion, || {
            view.reunited.iter().any(|m| self.requests.is_suspected(*m))
        });
        cx.mark_if(Mark::MergeClearsBlocker, || {
            view.is_merge()
                && self.blockers.iter().any(|m| view.keeps(*m) && self.requests.is_suspected(*m))
        });
        // No member blocks this view any more, and a suspicion from before a merge says nothing
        // about a member of another subgroup.
        for m in core::mem::take(&mut self.blockers).iter().chain(view.reunited.iter()) {
            self.requests.unsuspect(*m);
        }
        self.requests.installed(view);
        self.leave_responses.installed(view, cx.now);
        let local = cx.local();
        let acting = self.requests.first_surviving(view, None);
        // Drop the queued joiners if another member is now responsible for them, or after a merge.
        // A joiner that waited during the merge may meanwhile have joined another subgroup, and
        // admitting it again as a new member would make that subgroup deliver its messages twice. A
        // joiner that still wants to join repeats its request.
        if acting != Some(local) || view.is_merge() {
            cx.mark_if(Mark::MergeDropsQueuedJoin, || {
                acting == Some(local) && self.requests.joiners().next().is_some()
            });
            self.requests.forget_joiners();
        }
        if acting == Some(local) {
            return;
        }
        if let Some(coordinator) = acting.filter(|_| view.is_merge()) {
            for leaver in self.requests.leavers() {
                cx.send_down(payload::leave_request(coordinator, leaver));
            }
        }
    }
}
