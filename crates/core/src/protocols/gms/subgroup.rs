//! The partition's side of a merge. Its representative (normally its coordinator) collects the
//! digest of its members, submits the view and digest to the [merge leader](super::merging) as the
//! partition's *contribution*, and installs the merged view. The other members reply with their own
//! digest entry.

use super::ancestry::{read_subgroup, with_origin};
use super::compatibility::MergeCandidates;
use super::member::ReceiveWindowUpdate;
use super::merge_probes::MergeProbes;
use super::merging::{MergeLeader, MergeState, share_addresses};
use super::postponements::Reason;
use super::urgent::send_with_urgent_copy;
use super::{Gms, Role, payload};
use crate::protocols::failure::all_suspects;
use crate::stack::event::AckEvent;
use crate::types::capabilities::is_rgroups;
use crate::types::suspensions::Suspension;
use crate::wire::{Extension, MergeId, SeqnoPair};
use crate::{
    Cx, Digest, Dir, DropReason, Mark, Message, Mutant, Query, StabilityEvent, Time, Trace, Uuid,
    VecMap, View,
};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// `merge_timeout` divided by this is the time after which the digest request is repeated by unicast.
const REPEAT_DIVISOR: u32 = 5;
/// The same on connections, where only the repeated request overtakes queued data.
const REPEAT_DIVISOR_ON_CONNECTIONS: u32 = 20;

/// The state of the local partition's contribution to a merge.
#[derive(Debug)]
pub(super) enum Contribution {
    /// Waiting for the members' digest entries.
    Collecting {
        digest: Digest,
        missing: BTreeSet<Uuid>,
        /// When the request is repeated, unless it has been.
        repeat_at: Option<Time>,
        until: Time,
    },
    /// Submitted to the leader; waiting for the merged view.
    Submitted,
}

impl Contribution {
    /// Returns whether the digest entry of `member` is still missing.
    fn awaits(&self, member: Uuid) -> bool {
        matches!(self, Contribution::Collecting { missing, .. } if missing.contains(&member))
    }

    /// Returns the deadline for digest entries, if they are still being collected.
    pub(super) fn until(&self) -> Option<Time> {
        match self {
            Contribution::Collecting { until, .. } => Some(*until),
            Contribution::Submitted => None,
        }
    }

    /// Returns when the digest request must be repeated.
    pub(super) fn repeat_at(&self) -> Option<Time> {
        match self {
            Contribution::Collecting { repeat_at, .. } => *repeat_at,
            Contribution::Submitted => None,
        }
    }
}

impl Gms {
    /// Joins merge `id` with the members of `listed` that are in the view and neither leaving nor
    /// suspected.
    pub(super) fn contribute(
        &mut self,
        id: MergeId,
        leader: Uuid,
        listed: &[Uuid],
        lead: Option<MergeLeader>,
        cx: &mut Cx<'_>,
    ) {
        let Some(view) = self.view.clone() else { return };
        let members: BTreeSet<Uuid> = listed
            .iter()
            .copied()
            .filter(|m| self.is_member(*m) && !self.requests.is_departing(*m))
            .collect();
        let give_up_at = cx.now + self.config.merge_timeout * 2;
        self.merge_expected_until = give_up_at;
        cx.raise(
            Dir::Down,
            StabilityEvent::SuspendStable(Suspension::Merge, self.config.merge_timeout * 2),
        );
        let alone = members.len() == 1;
        if !alone {
            // This member records its own digest entry only when this multicast request loops back,
            // so that the entry includes the seqno of the request itself.
            cx.send_down(digest_request(None, &id, &view, cx.local()));
        }
        let divisor =
            if cx.has_connections() { REPEAT_DIVISOR_ON_CONNECTIONS } else { REPEAT_DIVISOR };
        let contribution = Contribution::Collecting {
            digest: Digest::default(),
            missing: members,
            repeat_at: Some(cx.now + self.config.merge_timeout / divisor),
            until: cx.now + self.config.merge_timeout / 2,
        };
        let probes = MergeProbes::new(self.config.merge_timeout, cx.now);
        self.merging = Some(MergeState { id, leader, contribution, lead, give_up_at, probes });
        self.arm_merge_timer(cx);
        if alone {
            self.contribution_complete(cx);
        }
    }

    /// Repeats the digest request by unicast to the rgroups members that have not responded. IP multicast
    /// may have failed, and the transport would not notice before they are left out of the merge.
    pub(super) fn repeat_digest_request(&mut self, cx: &mut Cx<'_>) {
        let (Some(merging), Some(view)) = (&mut self.merging, &self.view) else { return };
        let Contribution::Collecting { missing, repeat_at, .. } = &mut merging.contribution else {
            return;
        };
        *repeat_at = None;
        for &member in missing.iter() {
            if member != cx.local() && is_rgroups(member) {
                let request = digest_request(Some(member), &merging.id, view, cx.local());
                send_with_urgent_copy(request, cx);
            }
        }
    }

    /// Handles GET_DIGEST_REQ, a request for this member's own digest entry. `merge_request` is the
    /// merge's id and the message, if it belongs to a merge.
    pub(super) fn receive_digest_request(
        &mut self,
        src: Uuid,
        merge_request: Option<(&MergeId, &Message)>,
        cx: &mut Cx<'_>,
    ) {
        let local = cx.local();
        let Some(own) = own_entry(cx) else { return };
        if src == local {
            return self.record_digest(local, own, cx);
        }
        // The id keeps a further copy from being taken for the response to another request.
        let id = merge_request.map(|(id, _)| id).filter(|_| is_rgroups(src) && is_rgroups(local));
        let takes_part = self.is_member(src)
            && !matches!(self.role, Role::Leaving(_))
            && merge_request.is_none_or(|(_, request)| self.enter_subgroup(request));
        if !takes_part {
            if let (Some(id), Some((_, request))) = (id, merge_request) {
                cx.send_urgent(self.digest_refusal(src, id, request));
            }
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        }
        if let Some((_, request)) = merge_request {
            // Two merges of the same subgroup would give its members different views.
            if read_subgroup(request) == self.view.as_ref().map(|view| view.id) {
                self.cancel_unfinished_merge(cx);
                if !self.defer_views_for_merge(cx) {
                    return cx.drop_from_peer(DropReason::Stale, Some(src));
                }
            }
            self.merge_expected_until = cx.now + self.config.merge_timeout * 2;
        }
        self.counters.merge_digests += 1;
        match id {
            Some(id) => {
                send_with_urgent_copy(payload::digest_response(src, Some(id), local, own), cx)
            }
            None => cx.send_down(payload::digest_response(src, None, local, own)),
        }
    }

    /// Keeps this member from creating a view while another one represents it in a merge. The others would
    /// install either that view or the merged one. Returns false if a view is already due, which must not
    /// wait for a further merge.
    fn defer_views_for_merge(&mut self, cx: &Cx<'_>) -> bool {
        let has_requests =
            self.view.as_ref().is_some_and(|v| self.requests.waiting_since(v).is_some());
        if has_requests && self.is_acting_coordinator(cx.local()) {
            return false;
        }
        self.views_deferred_until = cx.now + self.config.merge_timeout;
        true
    }

    /// Builds the refusal of the digest `request` of `src`. It names this member's view if one of the two may merely
    /// have missed the view of the other.
    fn digest_refusal(&self, src: Uuid, id: &MergeId, request: &Message) -> Message {
        let mut refusal = payload::digest_refusal(src, id);
        let (Some(theirs), Some(ours)) = (read_subgroup(request), self.latest_view()) else {
            return refusal;
        };
        let is_behind = ours.id.id < theirs.id
            && matches!(self.role, Role::Member)
            && !self.has_removed(src)
            && !self.has_removed(theirs.creator);
        let is_ahead = ours.id.id > theirs.id && ours.contains(src) && self.in_group();
        if is_behind || is_ahead {
            refusal.headers.put_extension(Extension::Subgroup(ours.id.into()));
        }
        refusal
    }

    /// Answers a receipt request, unless RSVP reports the progress of this member to `src`.
    pub(super) fn receive_receipt_request(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        use crate::types::capabilities::{flushes, is_rgroups};
        let uses_rsvp = flushes(cx.local()) && is_rgroups(src);
        if src != cx.local() && !uses_rsvp {
            self.receive_digest_request(src, None, cx);
        }
    }

    /// Handles GET_DIGEST_RSP. That of an rgroups member has the id of its `merge`. One without an id
    /// answers a receipt request, unless a merge waits for it.
    pub(super) fn receive_digest(
        &mut self,
        src: Uuid,
        merge: Option<&MergeId>,
        msg: &Message,
        cx: &mut Cx<'_>,
    ) {
        let merging = self.merging.as_ref().filter(|m| merge.is_none_or(|id| *id == m.id));
        let is_awaited = merging.is_some_and(|m| m.contribution.awaits(src));
        match (payload::read_digest_of(&msg.body, src), merge) {
            (Some(pair), _) if is_awaited => self.record_digest(src, pair, cx),
            (Some(_), Some(id)) if self.is_member(src) => {
                self.slow_responders.record_late_response(src, id)
            }
            (Some(_), Some(_)) => cx.drop_from_peer(DropReason::Stale, Some(src)),
            (Some(pair), None) => {
                cx.raise(Dir::Down, AckEvent::ReceiptArrived(src));
                cx.raise(Dir::Up, AckEvent::Dequeued { by: src, last: pair.delivered });
            }
            (None, _) => cx.drop_from_peer(DropReason::Malformed, Some(src)),
        }
    }

    /// Handles a GET_DIGEST_RSP with which `src` refuses to be merged in this subgroup.
    pub(super) fn receive_digest_refusal(&mut self, src: Uuid, refusal: &Message, cx: &mut Cx<'_>) {
        cx.mark_if(Mark::LeaderRefusesSubgroup, || {
            self.merging.as_ref().is_some_and(|m| m.leader == src)
        });
        self.slow_responders.record_refusal(src);
        let is_awaited = self.merging.as_ref().is_some_and(|m| m.contribution.awaits(src));
        if let Some(theirs) = read_subgroup(refusal).filter(|_| is_awaited)
            && self.postpones_merge(&[src], Reason::MissedView, cx)
        {
            if self.view.as_ref().is_some_and(|ours| ours.id.id < theirs.id) {
                self.on_newer_view(src, cx);
            }
            return self.restart_merge(cx);
        }
        self.leave_out(src, cx);
    }

    /// Ends the wait for digest entries. Members that failure detection suspects are left out of the merge, but
    /// [slow or paused ones](super::slow_responders) are not.
    pub(super) fn contribution_timed_out(&mut self, cx: &mut Cx<'_>) {
        let Some(merging) = &self.merging else { return };
        let Contribution::Collecting { digest, missing, .. } = &merging.contribution else {
            return;
        };
        let suspects = all_suspects(&VecMap::new(), cx);
        let slow =
            missing.iter().copied().filter(|m| *m != cx.local() && !suspects.contains_key(m));
        let (confirmed, unconfirmed): (Vec<Uuid>, Vec<Uuid>) =
            slow.partition(|m| self.slow_responders.has_responded(*m));
        let responders: Vec<Uuid> = digest.iter().map(|(m, _)| m).collect();
        let id = merging.id.clone();
        if self.postpones_merge(&unconfirmed, Reason::NoResponse, cx) {
            cx.mark(Mark::MergeAwaitsSilentMember);
            self.slow_responders.record_postponement(id, &responders);
            return self.restart_merge(cx);
        }
        // As for a joiner, the other side can start at what this member has delivered. No later message is stable.
        let contribution = self.merging.as_mut().map(|m| &mut m.contribution);
        let Some(Contribution::Collecting { digest, .. }) = contribution else { return };
        for member in confirmed {
            let window = cx.ask_below(|reply| Query::DigestOf(member, reply));
            if let Some(pair) = window.and_then(|window| window.get(member)) {
                digest.set(member, pair);
            }
        }
        self.contribution_complete(cx);
    }

    fn record_digest(&mut self, member: Uuid, pair: SeqnoPair, cx: &mut Cx<'_>) {
        let contribution = self.merging.as_mut().map(|m| &mut m.contribution);
        let Some(Contribution::Collecting { digest, missing, .. }) = contribution else { return };
        if missing.remove(&member) {
            digest.set(member, pair);
            if missing.is_empty() {
                self.contribution_complete(cx);
            }
        }
    }

    /// Continues the merge without `member`, which is leaving or suspected. Cancels the merge if
    /// `member` is its leader.
    pub(super) fn stop_awaiting_digest(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        if self.merging.as_ref().is_some_and(|merging| merging.leader == member) {
            self.cancel_merge(cx);
        } else {
            self.leave_out(member, cx);
        }
    }

    /// Continues the merge without `member`, unless that has responded.
    fn leave_out(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        let Some(merging) = self.merging.as_mut() else { return };
        if let Contribution::Collecting { missing, .. } = &mut merging.contribution
            && missing.remove(&member)
            && missing.is_empty()
        {
            self.contribution_complete(cx);
        }
    }

    /// Submits the collected entries. Called when all members have responded or the wait has timed
    /// out.
    pub(super) fn contribution_complete(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        let (Some(merging), Some(view)) = (self.merging.as_mut(), self.view.clone()) else {
            return;
        };
        let contribution = core::mem::replace(&mut merging.contribution, Contribution::Submitted);
        let Contribution::Collecting { mut digest, .. } = contribution else { return };
        if digest.get(local).is_none() {
            match own_entry(cx) {
                Some(own) => digest.set(local, own),
                None => return self.cancel_merge(cx),
            }
        }
        if cx.mutant(Mutant::SilentMergedIn) {
            let silent = view.members.iter().filter(|m| digest.get(**m).is_none());
            let silent: Vec<Uuid> = silent.copied().collect();
            silent.into_iter().for_each(|m| digest.set(m, SeqnoPair::default()));
        }
        let responders: Vec<Uuid> =
            view.members.iter().copied().filter(|m| digest.get(*m).is_some()).collect();
        let digest: Digest =
            responders.iter().filter_map(|m| digest.get(*m).map(|pair| (*m, pair))).collect();
        let partition = View::new(view.id.id, view.id.creator, responders)
            .with_extensions(|m| view.extension(m).cloned());
        self.submit_contribution(partition, digest, cx);
    }

    /// Handles INSTALL_MERGE_VIEW.
    pub(super) fn receive_merged_view(&mut self, src: Uuid, msg: &Message, cx: &mut Cx<'_>) {
        let from_leader =
            self.merging.as_ref().is_some_and(|m| m.leader == src && m.lead.is_none());
        if !from_leader || !self.in_group() || self.pending.is_some() {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        }
        let Some(own) = self.view.clone() else { return };
        let newer = |v: &View| own.id.id < v.id.id;
        let local = cx.local();
        match payload::read_merge_data(&msg.body) {
            Some((view, digest)) if view.contains(local) && view.is_merge() && newer(&view) => {
                // A JGroups leader merges partitions without comparing their stacks.
                match MergeCandidates::new(&own).admit(&view, cx) {
                    true => self.install_merged(Arc::new(view), digest, cx),
                    false => self.cancel_merge(cx),
                }
            }
            Some(_) | None => {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                self.cancel_merge(cx);
            }
        }
    }

    /// Installs the merged view and announces it to the local partition.
    pub(super) fn install_merged(&mut self, view: Arc<View>, digest: Digest, cx: &mut Cx<'_>) {
        let local = cx.local();
        let Some(previous) = self.view.clone() else { return };
        self.merging = None;
        cx.disarm(super::MERGE);
        cx.raise(Dir::Down, self.suspend_stable_for_view());
        cx.raise(Dir::Down, StabilityEvent::ResumeStable(Suspension::Merge));
        self.counters.merges_installed += 1;
        cx.trace(|| Trace::Merge { step: "installed" });
        let partition: BTreeSet<Uuid> =
            previous.members.iter().copied().filter(|m| *m != local && view.contains(*m)).collect();
        self.counters.merge_digests += u64::from(!partition.is_empty());
        share_addresses(partition.iter().copied(), &view, cx);
        let announcement = payload::merge_view_multicast(&view, &digest);
        self.publish(view, ReceiveWindowUpdate::Merge(digest), announcement, partition, cx);
    }
}

/// Returns this member's own digest entry: its highest delivered and received seqnos.
fn own_entry(cx: &Cx<'_>) -> Option<SeqnoPair> {
    let entry = cx.ask_below(|reply| Query::DigestOf(cx.local(), reply))?.get(cx.local())?;
    Some(crate::stack::mutants::merge_digest(entry, cx))
}

/// Builds the request for the digest entry of one member of `view`, or with `None` for those of all.
fn digest_request(to: Option<Uuid>, id: &MergeId, view: &View, local: Uuid) -> Message {
    let mut request = payload::digest_request(to, id);
    if is_rgroups(local) {
        request.headers.put_extension(Extension::Subgroup(view.id.into()));
    }
    with_origin(request, view)
}
