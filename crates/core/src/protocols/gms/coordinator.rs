//! The coordinator role: turns requests into views, announces them and collects acknowledgements.
//!
//! The first surviving member acts as coordinator, so a member takes over as soon as it suspects
//! all members before it. The coordinator first installs its view, then multicasts it, then
//! responds to the joiners. No member can therefore be in a view that its creator does not have.

use super::member::ReceiveWindowUpdate;
use super::requests::NextView;
use super::synchrony::is_synchronous;
use super::{ACKS, BUNDLE, Departing, Gms, Role, payload};
use crate::types::capabilities;
use crate::types::extension::Extension;
use crate::types::suspensions::Suspension;
use crate::wire::header::GmsHeader;
use crate::wire::{self, Address, Flags, ProtId, SeqnoPair};
use crate::{
    Cx, Digest, Dir, DropReason, Mark, MembershipEvent, Message, Query, StabilityEvent, Time, Uuid,
    View, ViewId,
};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// Divides the acknowledgement timeout to give the delay of the first retransmission of a view.
/// With a timeout of 2 s, the view is retransmitted after 250 ms, 750 ms and 1750 ms. One lost
/// acknowledgement must not delay the next view beyond the `leave_timeout` of members waiting for
/// it.
const FIRST_RESEND_DIVISOR: u32 = 8;

/// How long after its latest repeated fragment an unfinished multicast still defers joins.
const JOIN_DEFERRAL: Duration = Duration::from_secs(5);

/// The outstanding acknowledgements of one view.
#[derive(Debug)]
pub(super) struct AckRound {
    pub(super) view: ViewId,
    /// The members that have not acknowledged the view.
    pub(super) missing: BTreeSet<Uuid>,
    /// The delay between the last transmission of the view and the next.
    resend_after: Duration,
    give_up_at: Time,
    /// When the round began.
    since: Time,
}

impl Gms {
    /// Returns whether this member is responsible for creating the next view.
    pub(super) fn is_acting_coordinator(&self, local: Uuid) -> bool {
        let view = self.latest_view().filter(|_| self.in_group());
        view.and_then(|v| self.requests.first_surviving(v, None)) == Some(local)
    }

    /// Handles JOIN_REQ.
    pub(super) fn receive_join(
        &mut self,
        src: Uuid,
        h: &GmsHeader,
        request: &wire::Message,
        cx: &mut Cx<'_>,
    ) {
        let joiner = h.member.as_ref().and_then(Address::uuid);
        if joiner != Some(src) {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        }
        if !self.is_acting_coordinator(cx.local()) || cx.group().avoids_joiners() {
            // The joiner will retry with the coordinator that its next discovery finds.
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        }
        if self.latest_view().is_some_and(|v| v.contains(src)) && !self.requests.is_departing(src) {
            self.ask_to_keep_waiting(src, cx);
            return self.resend_join_response(src, cx);
        }
        let is_deferred =
            self.joins_deferred_until(cx).is_some() || self.is_round_prolonged(cx.now);
        if let Some(challenge) = self.challenge_for(src, is_deferred) {
            let is_echoed = request.headers.extension_of(ProtId::GMS) == Some(&challenge);
            // The repetition of an echoed challenge tells the joiner to keep waiting.
            if !is_echoed || is_deferred {
                let rejection = payload::join_rejection(src, "the join request may be outdated");
                cx.send_down(rejection.wire.with_extension(challenge));
            }
            if !is_echoed {
                cx.mark_if(Mark::JoinChallengedAfterMerge, || {
                    !is_deferred && !self.has_removed(src)
                });
                cx.mark_if(Mark::RemovedMemberChallenged, || self.has_removed(src));
                return;
            }
        }
        let extension = h.member.as_ref().and_then(Extension::from_wire);
        if self.reject_join((src, extension.as_ref()), cx) {
            return;
        }
        if !self.requests.join(src, extension, cx.now) {
            cx.drop_from_peer(DropReason::OverLimit, Some(src));
        }
    }

    /// Returns whether a view change has outlasted its timeout, because members are catching up.
    fn is_round_prolonged(&self, now: Time) -> bool {
        let timeout = self.config.view_ack_collection_timeout;
        self.acks.as_ref().is_some_and(|round| now > round.since + timeout)
    }

    /// Tells `joiner` that its requests have not failed, if its view has been pending for long. The challenge
    /// names the installed view, which does not contain the joiner, so it revokes no admission.
    fn ask_to_keep_waiting(&self, joiner: Uuid, cx: &mut Cx<'_>) {
        if let Some(view) = self.view.as_ref().filter(|view| !view.contains(joiner))
            && self.is_round_prolonged(cx.now)
            && capabilities::is_rgroups(joiner)
        {
            let rejection = payload::join_rejection(joiner, "the view is pending");
            let challenge = wire::Extension::JoinChallenge { view: view.id.id };
            cx.send_down(rejection.wire.with_extension(challenge));
        }
    }

    /// Returns until when joins wait, because they would restart the repetition of a large multicast.
    /// Other members restart theirs only with view synchrony or a bounded send
    /// window.
    fn joins_deferred_until(&self, cx: &Cx<'_>) -> Option<Time> {
        let mut repeated_at = cx.ask_below(|reply| Query::FragmentRepeatedAt(reply));
        let has_window = cx.ask_below(|reply| Query::HasBoundedWindow(reply)) == Some(true);
        if self.config.view_synchrony || has_window {
            repeated_at = repeated_at.max(cx.ask_above(|reply| Query::FragmentRepeatedAt(reply)));
        }
        Some(repeated_at? + JOIN_DEFERRAL).filter(|until| cx.now < *until)
    }

    /// Returns the challenge that `joiner` must echo if it may be a former member. Its request may
    /// then have been delayed until after its removal, and a member that has had a view can return
    /// only through a merge. After a merge, the former members of other subgroups are unknown here.
    /// A join that `is_deferred` is challenged too.
    fn challenge_for(&self, joiner: Uuid, is_deferred: bool) -> Option<wire::Extension> {
        let view = self.latest_view()?.id.id;
        let may_be_former = self.has_removed(joiner) || self.merges.has_merged();
        ((may_be_former || is_deferred) && capabilities::is_rgroups(joiner))
            .then_some(wire::Extension::JoinChallenge { view })
    }

    /// Responds to the joiners of a pending view once that view, or its replacement, is installed.
    ///
    /// An earlier response would put a joiner in a view that no other member has installed. The
    /// joiner could then be the only member to receive some messages from a sender that departs
    /// before the next view change.
    pub(super) fn respond_to_joiners(&mut self, view: &View, cx: &mut Cx<'_>) {
        let deferred_joiners = core::mem::take(&mut self.deferred_joiners);
        for m in deferred_joiners.into_iter().filter(|m| view.contains(*m)) {
            if let Some(view_start_digest) = &self.view_start_digest {
                self.joiner_digests.insert(m, Arc::new(view_start_digest.clone()));
            }
            self.resend_join_response(m, cx);
        }
    }

    /// Responds to a joiner that is already in the view but has not received a response.
    ///
    /// The joiner must receive everything multicast since it was admitted, so the digest in the
    /// response makes its receive windows start at the seqnos at which the admitting view was
    /// announced. All later messages can still be retransmitted, because STABLE purges a message
    /// only after every member, including the joiner, has reported it as delivered.
    fn resend_join_response(&mut self, joiner: Uuid, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone() else { return };
        if !view.contains(joiner) {
            self.deferred_joiners.insert(joiner);
            return;
        }
        let awaits_others = view.coordinator() != cx.local()
            || self.acks.as_ref().is_some_and(|round| round.missing.iter().any(|m| *m != joiner));
        if awaits_others && self.admissions.digest_of(joiner).is_some() {
            // Acknowledgements may still correct the digest. The joiner repeats its request.
            return;
        }
        let mut digest = self.view_start_digest.clone().or_else(|| self.digest_for(&view, &[], cx));
        cx.mark_if(Mark::JoinerOfPredecessorAnswered, || {
            self.admissions.digest_of(joiner).is_some()
        });
        let own_first = self.joiner_digests.get(&joiner).map(Arc::as_ref);
        let first = self.admissions.digest_of(joiner).or(own_first);
        if let (Some(digest), Some(first)) = (&mut digest, first) {
            // Members missing from the first digest joined later, so the joiner needs all their
            // messages.
            for m in view.members.iter().copied() {
                digest.set(m, first.get(m).unwrap_or_default());
            }
        }
        let response = digest.and_then(|d| payload::join_response(joiner, &view, &d, Flags::OOB));
        if let Some(m) = response {
            self.counters.join_digests += 1;
            cx.send_down(m);
        }
    }

    /// Creates and announces the next view, if requests are queued and no view change or merge is
    /// in progress.
    pub(super) fn process_requests(&mut self, cx: &mut Cx<'_>) {
        if self.requests.is_idle() {
            return;
        }
        let merges = self.merging.is_some() || self.pending_merge().is_some();
        if self.acks.is_some() || merges || !self.is_acting_coordinator(cx.local()) {
            return;
        }
        let Some(view) = self.latest_view().cloned() else { return };
        let Some(since) = self.requests.waiting_since(&view) else { return };
        let mut at = since + self.config.max_bundling_time;
        let joins_at = self.joins_deferred_until(cx).unwrap_or(since);
        if !view.members.iter().any(|m| self.requests.is_departing(*m)) {
            at = at.max(joins_at);
        } else if cx.now < joins_at {
            // The removal cannot wait. The joiners repeat their requests.
            self.requests.forget_joiners();
        }
        at = at.max(self.views_deferred_until);
        if cx.now < at {
            return cx.arm(BUNDLE, at);
        }
        self.requests.forget_stale_joiners(cx.now, self.config.join_timeout);
        let next = self.requests.next_view(&view);
        self.requests.forget_joiners();
        for m in &next.already_in {
            self.resend_join_response(*m, cx);
        }
        if next.members[..] != view.members[..] {
            self.announce(&view, &next, cx);
        }
    }

    /// Creates the view that follows `base`, multicasts it and responds to its joiners and leavers.
    /// The view is installed at once, or stays pending until the members have agreed on the
    /// messages that precede it.
    pub(super) fn announce(&mut self, base: &View, next: &NextView, cx: &mut Cx<'_>) {
        let local = cx.local();
        let number = base.id.id.max(self.highest_id) + 1;
        let extension = |m| base.extension(m).or_else(|| next.extensions.get(&m)).cloned();
        let view = View::new(number, next.members[0], &next.members[..]).with_extensions(extension);
        let view = Arc::new(View { descends_from: base.origin(), ..view });
        // Messages that a joiner's digest refers to must not be purged before the joiner has them.
        cx.raise(Dir::Down, self.suspend_stable_for_view());
        // Take the digest before multicasting the view: the announcement uses the coordinator's
        // next seqno, and the joiner must still receive it.
        let synchronous = is_synchronous(&view);
        let takes_over = base.coordinator() != local;
        let needed = !synchronous && (takes_over || !next.joiners.is_empty());
        let digest =
            needed.then(|| self.digest_for(&view, &next.joiners, cx)).flatten().map(Arc::new);
        // `digest` is `None` for a synchronous view, because the seqnos at which such a view starts
        // are known only when it is installed.
        if let Some(digest) = &digest {
            // A member that takes over as coordinator cannot know which members the previous
            // coordinator admitted without sending them a join response. It therefore keeps the
            // digest for all other members, in case one repeats its join request.
            let may_repeat_join = if takes_over { &view.members[1..] } else { &[] };
            for m in may_repeat_join.iter().chain(&next.joiners) {
                self.joiner_digests.insert(*m, Arc::clone(digest));
            }
            // No member with a view was admitted before these, so they need all multicasts.
            for m in &self.requests.viewless {
                self.joiner_digests.insert(*m, Arc::default());
            }
        }
        for m in &next.leavers {
            self.send_leave_response(*m, cx);
        }
        let removed = base.without(&view).into_iter();
        self.removed_as_suspects.extend(removed.filter(|m| !next.leavers.contains(m)));
        if !self.requests.volunteers.is_empty() {
            self.voluntary_leavers = self.requests.volunteers.iter().copied().collect();
        }
        self.incomplete_leavers.clone_from(&self.requests.abandoned);
        cx.mark_if(Mark::JoinerOfPendingViewInherited, || {
            base.id.creator != local
                && base.members.iter().any(|m| view.contains(*m) && !self.is_member(*m))
        });
        let is_pending = self.needs_tail_repair(&view, cx);
        if is_pending {
            // A successor needs the joiners' addresses if this member fails before it installs.
            let others = view.members.iter().copied().filter(|m| *m != local);
            let (to, members) = others.partition(|m| self.is_member(*m));
            cx.raise(Dir::Down, crate::DiscoveryEvent::ShareAddresses { to, members });
        }
        let use_delta = self.config.use_delta_views && self.full_view_sent;
        let mut announcement = payload::view_multicast(&view, use_delta.then_some(base));
        self.list_leavers(&mut announcement, local);
        let others = view.members.iter().copied().filter(|m| *m != local).collect();
        self.publish(Arc::clone(&view), ReceiveWindowUpdate::MatchView, announcement, others, cx);
        for joiner in &next.joiners {
            if is_pending {
                self.deferred_joiners.insert(*joiner);
                continue;
            }
            let response = digest
                .as_ref()
                .and_then(|d| payload::join_response(*joiner, &view, d, Flags::empty()));
            // If the digest lacks a member, no response is sent and the joiner retries.
            if let Some(m) = response {
                self.counters.join_digests += 1;
                cx.send_down(m);
            }
        }
    }

    /// Accepts `view`, multicasts its `announcement` and awaits the acknowledgements of `receivers`.
    /// A view that needs no tail repair is installed first. Any other is frozen only afterwards, so
    /// that the announcement precedes the messages of the repair.
    pub(super) fn publish(
        &mut self,
        view: Arc<View>,
        windows: ReceiveWindowUpdate,
        mut announcement: Message,
        receivers: BTreeSet<Uuid>,
        cx: &mut Cx<'_>,
    ) {
        let local = cx.local();
        let mut windows = Some(windows);
        if let Some(windows) = windows.take_if(|_| !self.needs_tail_repair(&view, cx)) {
            self.install_or_defer(Arc::clone(&view), windows, local, None, cx);
        }
        // A synchronous view change holds back reliable multicasts until its view is installed.
        if is_synchronous(&view) || self.pending.as_ref().is_some_and(|p| p.is_synchronous()) {
            announcement.wire.flags |= Flags::NO_RELIABILITY;
            // Only the members that the round waits for get a retransmission.
            self.overdue.clear();
        }
        if !receivers.is_empty() {
            cx.send_down(announcement);
        }
        self.full_view_sent =
            view.coordinator() == local && (self.full_view_sent || view.members.len() > 1);
        let overdue: Vec<Uuid> = receivers.intersection(&self.overdue).copied().collect();
        self.collect_acks(view.id, receivers, cx);
        if let Some(windows) = windows {
            self.install_or_defer(view, windows, local, None, cx);
        }
        // These members get no retransmission, and the multicast may wait behind queued data.
        for member in overdue {
            if cx.has_connections()
                && capabilities::is_rgroups(member)
                && !self.requests.is_departing(member)
            {
                self.send_full_view(member, None, cx);
            }
        }
    }

    /// Starts waiting for the members in `missing` to acknowledge the announced view.
    fn collect_acks(&mut self, view: ViewId, mut missing: BTreeSet<Uuid>, cx: &mut Cx<'_>) {
        missing.retain(|m| !self.requests.is_departing(*m));
        cx.mark_if(Mark::OverdueMemberNotAwaited, || !missing.is_disjoint(&self.overdue));
        missing.retain(|m| !self.overdue.contains(m));
        let wait = self.config.view_ack_collection_timeout;
        let resend_after = wait / FIRST_RESEND_DIVISOR;
        cx.arm(ACKS, cx.now + resend_after);
        let give_up_at = cx.now + wait;
        self.acks = Some(AckRound { view, missing, resend_after, give_up_at, since: cx.now });
        self.end_round_if_complete(cx);
    }

    /// Handles VIEW_ACK. That of a JGroups member does not name its view, and counts for the current
    /// one, as it does in JGroups.
    pub(super) fn receive_ack(&mut self, src: Uuid, ack: &wire::Message, cx: &mut Cx<'_>) {
        // A JGroups member acknowledges a retransmitted view even if it has not joined, so it may
        // still need its digest.
        if capabilities::is_rgroups(src) {
            self.joiner_digests.remove(&src);
        }
        // A queued join request of a sender that has a view is a retransmission from before it
        // joined. If the sender has been removed since, it must return by a merge. A sender without a
        // view repeats its request.
        self.requests.withdraw_join(src);
        let mut is_current = true;
        for extension in ack.headers.extensions() {
            match extension {
                wire::Extension::AcknowledgedView { view } => {
                    let awaited = self.acks.as_ref().map(|round| round.view);
                    let current = awaited.or(self.latest_view().map(|latest| latest.id));
                    is_current = current.is_none_or(|current| *view >= current.id);
                }
                wire::Extension::SentBeforeViews(sent) => self.admissions.correct(src, sent),
                _ => {}
            }
        }
        if is_current {
            self.overdue.remove(&src);
            self.stop_awaiting_ack(src, cx);
        }
    }

    /// Drops the digests of the JGroups members in `stable`. They have reported to STABLE, which they do
    /// only once they have joined.
    pub(super) fn on_stability(&mut self, stable: &Digest) {
        self.joiner_digests.retain(|m, _| capabilities::is_rgroups(*m) || stable.get(*m).is_none());
    }

    /// Stops waiting for `member`, which has acknowledged the view or never will.
    pub(super) fn stop_awaiting_ack(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        if self.acks.as_mut().is_some_and(|round| round.missing.remove(&member)) {
            self.end_round_if_complete(cx);
        }
    }

    /// Restarts the wait for the acknowledgement of `member`, which is catching up on the messages before
    /// `view`. The next view would replace `view` there, and could not be installed any sooner.
    pub(super) fn prolong_round(&mut self, member: Uuid, view: ViewId, now: Time) {
        let round = self.acks.as_mut().filter(|r| r.view == view && r.missing.contains(&member));
        if let Some(round) = round {
            round.give_up_at = now + self.config.view_ack_collection_timeout;
        }
    }

    fn end_round_if_complete(&mut self, cx: &mut Cx<'_>) {
        if self.acks.as_ref().is_some_and(|a| a.missing.is_empty()) {
            self.end_round(cx);
        }
    }

    /// Returns the event that suspends STABLE during a view change. Messages that the view's digest
    /// refers to must not be purged before the members that need them have them.
    pub(super) fn suspend_stable_for_view(&self) -> StabilityEvent {
        StabilityEvent::SuspendStable(Suspension::View, self.config.view_ack_collection_timeout * 2)
    }

    /// Ends the wait for acknowledgements, whether or not all have arrived.
    pub(super) fn end_round(&mut self, cx: &mut Cx<'_>) {
        self.acks = None;
        cx.disarm(ACKS);
        cx.raise(Dir::Down, StabilityEvent::ResumeStable(Suspension::View));
        self.request_leave_now(cx);
    }

    /// Retransmits the view, with exponential backoff, to the members that have not acknowledged
    /// it, and ends the round at the timeout. A member that still lacks the view recovers it by
    /// other means, at the latest through a merge.
    pub(super) fn ack_timer(&mut self, cx: &mut Cx<'_>) {
        let Some(round) = self.acks.as_mut() else { return };
        let is_pending =
            self.pending.as_ref().is_some_and(|p| p.is_synchronous() && p.view().id == round.view);
        if cx.now >= round.give_up_at && !is_pending {
            self.overdue.append(&mut round.missing);
            return self.end_round(cx);
        }
        round.resend_after = (round.resend_after * 2).min(self.config.view_ack_collection_timeout);
        let again_at = cx.now + round.resend_after;
        cx.arm(ACKS, if is_pending { again_at } else { again_at.min(round.give_up_at) });
        for m in round.missing.clone() {
            self.send_full_view(m, None, cx);
        }
    }

    fn queue_leave(&mut self, departing: Departing, cx: &mut Cx<'_>) {
        let leaver = departing.member;
        if self.requests.leave(leaver, cx.now) {
            if departing.is_graceful() {
                self.requests.volunteers.insert(leaver);
            }
            departing.notify(cx);
            self.stop_waiting_for(leaver, cx);
        }
    }

    /// Removes the members in `list` from the view although they have not asked to leave.
    ///
    /// If another member is the acting coordinator, it is sent a LEAVE_REQ in the name of the
    /// member to remove, and its LEAVE_RSP notifies that member. JGroups accepts a LEAVE_REQ only
    /// from the leaver itself, so this does not work if the acting coordinator is a JGroups member.
    /// Those members are passed down to failure detection instead.
    pub(super) fn exclude(&mut self, list: &[Uuid], cx: &mut Cx<'_>) {
        let local = cx.local();
        let mut others = Vec::new();
        for m in list.iter().copied() {
            if !self.is_member(m) {
                continue;
            }
            let acting = self.latest_view().and_then(|v| self.requests.first_surviving(v, Some(m)));
            let Some(acting) = acting else { continue };
            if acting == local {
                self.queue_leave(Departing::new(m, local), cx);
            } else if m == local || capabilities::is_rgroups(acting) {
                cx.send_down(payload::leave_request(acting, m));
            } else {
                others.push(m);
            }
        }
        if !others.is_empty() {
            cx.raise(Dir::Down, MembershipEvent::Exclude(others));
        }
    }

    /// Handles LEAVE_REQ, sent by the leaver itself or forwarded by another member.
    pub(super) fn receive_leave(
        &mut self,
        src: Uuid,
        h: &GmsHeader,
        request: &wire::Message,
        cx: &mut Cx<'_>,
    ) {
        let Some(leaver) = h.member.as_ref().and_then(Address::uuid) else {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        };
        if leaver != src && !self.is_member(src) || leaver == cx.local() {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        }
        let Some(latest_view) = self.latest_view() else {
            return cx.drop_from_peer(DropReason::NotConnected, Some(src));
        };
        let is_coordinator =
            latest_view.coordinator() == cx.local() || self.is_acting_coordinator(cx.local());
        let (installed, stays) = (self.is_member(leaver), latest_view.contains(leaver));
        if !stays {
            self.requests.withdraw_join(leaver);
            if self.removed_as_suspects.contains(&leaver) && capabilities::is_rgroups(leaver) {
                // Members have discarded its last unicasts, although they acknowledged them.
                cx.send_urgent(payload::leave_refusal(leaver));
            } else if installed || self.excluded.contains(&leaver) {
                // The leaver has already been removed, and the response was lost.
                self.send_leave_response(leaver, cx);
            } else if is_coordinator {
                // The sender is in no known view, so it is abandoning a join. Only the coordinator
                // confirms such a leave, because any other member may merely have missed the view
                // that admitted the sender.
                cx.send_down(payload::leave_response(leaver));
            }
            if !installed {
                return;
            }
        } else if leaver == src && self.requests.is_leaving(leaver) {
            self.report_queued(leaver, cx);
        }
        if leaver == src {
            cx.raise(Dir::Down, MembershipEvent::Leaves(leaver));
        }
        let extension = request.headers.extension_of(ProtId::GMS);
        let mut has_abandoned_messages = false;
        if let Some(wire::Extension::MessagesAbandoned(list)) = extension {
            has_abandoned_messages = true;
            if let Some(abandoned) = list.iter().find(|abandoned| abandoned.member == src) {
                self.queue_abandoned(abandoned);
                self.receive_incomplete_leavers(core::slice::from_ref(abandoned), cx);
            }
        }
        self.queue_leave(Departing { has_abandoned_messages, ..Departing::new(leaver, src) }, cx);
        if let Some(wire::Extension::LeftVoluntarily(members)) = extension {
            for &member in members {
                if member != cx.local() && self.is_member(member) {
                    self.queue_leave(Departing::new(member, member), cx);
                }
            }
        }
        if matches!(self.role, Role::Leaving(_)) {
            self.on_concurrent_leave(leaver, cx);
        }
    }

    /// Returns the local digest for the members of `view`, or `None` if a member is unknown. The
    /// entries of `joiners`, and of joiners that still wait for their response, are zero.
    fn digest_for(&self, view: &View, joiners: &[Uuid], cx: &Cx<'_>) -> Option<Digest> {
        let own = cx.ask_below(|reply| Query::Digest(reply))?;
        let pair = |m: &Uuid| match joiners.contains(m) {
            true => Some(SeqnoPair::default()),
            false => own
                .get(*m)
                .or_else(|| self.initial_entry(*m))
                .or_else(|| self.joiner_digests.contains_key(m).then(SeqnoPair::default)),
        };
        view.members.iter().map(|m| Some((*m, pair(m)?))).collect()
    }
}
