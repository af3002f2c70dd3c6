//! The merge leader: requests the view and digest of each partition from its representative
//! (normally its coordinator), combines the responses into one view, and sends that view back. Each
//! representative installs it in its own partition ([`super::subgroup`]), because only those
//! members accept its multicasts.
//!
//! A partition that does not respond is left out and merged in a later round. The participants
//! [probe](super::merge_probes) each other, and each has its own timeout.
//!
//! The *merge leader* is the representative that runs the merge.

use super::compatibility::MergeCandidates;
use super::merge_plan::Partition;
use super::merge_probes::MergeProbes;
use super::postponements::Reason;
use super::subgroup::Contribution;
use super::urgent::send_with_urgent_copy;
use super::{Gms, MERGE, Role, merge_plan, payload};
use crate::types::suspensions::Suspension;
use crate::wire::MergeId;
use crate::wire::header::{GmsHeader, GmsKind};
use crate::{
    Cx, Digest, Dir, DiscoveryEvent, DropReason, Mark, MembershipEvent, Message, Query,
    StabilityEvent, Time, Trace, Uuid, VecMap, View, ViewId,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The number of merge requests that are remembered, so that their duplicates are ignored.
const MAX_REMEMBERED_REQUESTS: usize = 32;

/// A merge in which this member participates.
#[derive(Debug)]
pub(super) struct MergeState {
    pub(super) id: MergeId,
    pub(super) leader: Uuid,
    /// The state of the local partition's contribution: its view and digest.
    pub(super) contribution: Contribution,
    /// The leader's state, if this member leads the merge.
    pub(super) lead: Option<MergeLeader>,
    /// When the merge is cancelled.
    pub(super) give_up_at: Time,
    pub(super) probes: MergeProbes,
}

impl MergeState {
    /// Returns the members of other partitions for which the `local` member waits.
    pub(super) fn awaited_peers(&self, local: Uuid) -> Vec<Uuid> {
        match &self.lead {
            Some(lead) => lead.awaited.iter().copied().filter(|m| *m != local).collect(),
            None => [self.leader].into(),
        }
    }
}

/// The responses that the merge leader has collected and still awaits.
#[derive(Debug)]
pub(super) struct MergeLeader {
    awaited: BTreeSet<Uuid>,
    responses: VecMap<Uuid, (View, Digest)>,
    /// The partitions as their members had reported them.
    partitions: Vec<Partition>,
    /// The deadline for the responses.
    until: Time,
}

impl MergeLeader {
    /// Returns the representatives that the `local` member has sent a request.
    fn requested(&self, local: Uuid) -> impl Iterator<Item = Uuid> {
        self.partitions.iter().map(|p| p.representative).filter(move |m| *m != local)
    }
}

impl Gms {
    /// Starts a merge if this member is its leader. `views` are the differing views that MERGE3
    /// collected, each with the member that reported it. `announced` are the view ids that other
    /// members announced.
    pub(super) fn merge(
        &mut self,
        views: &[(Uuid, View)],
        announced: &[(Uuid, ViewId)],
        cx: &mut Cx<'_>,
    ) {
        let local = cx.local();
        let Some(own) = self.view.clone().filter(|_| self.in_group()) else { return };
        // While a view is being installed, members briefly have different views, which looks like a
        // partition. No merge starts then, or during another merge. If the partition is real,
        // MERGE3 reports it again.
        if self.merging.is_some() || self.acks.is_some() || self.pending.is_some() {
            return;
        }
        // Incompatible partitions do not take part in the choice of the leader, so they cannot keep
        // the others from merging.
        let mut candidates = MergeCandidates::new(&own);
        let others = views.iter().filter(|(m, v)| *m != local && candidates.admit(v, cx)).cloned();
        let reports: Vec<(Uuid, View)> = others.chain([(local, View::clone(&own))]).collect();
        let partitions = merge_plan::partitions(&reports, announced);
        if partitions.len() < 2 || merge_plan::leader(&partitions) != Some(local) {
            return;
        }
        let behind = merge_plan::members_with_a_missed_view(&partitions);
        if self.postpones_merge(&behind, Reason::MissedView, cx) {
            cx.mark(Mark::MergeAwaitsMissedView);
            cx.trace(|| Trace::Merge { step: "postponed" });
            self.resend_missed_view(&own, &partitions, cx);
            // The members with another view reply, which starts the next attempt.
            return cx.raise(Dir::Down, MembershipEvent::AnnounceView);
        }
        self.lead(&partitions, cx);
    }

    /// Sends the view `own` to those of its members that have reported an older one. A member accepts a view
    /// only from a member of its current view, so it may have to request it from another one.
    fn resend_missed_view(&self, own: &View, partitions: &[Partition], cx: &mut Cx<'_>) {
        let local = cx.local();
        if own.coordinator() != local {
            return;
        }
        let is_behind = |p: &&Partition| p.view.id.id < own.id.id && p.view.contains(local);
        for partition in partitions.iter().filter(is_behind) {
            for &member in partition.members.iter().filter(|m| own.contains(**m)) {
                self.send_full_view(member, None, cx);
            }
        }
    }

    /// Starts a merge of `partitions` with this member as the leader.
    fn lead(&mut self, partitions: &[Partition], cx: &mut Cx<'_>) {
        let local = cx.local();
        self.merge_counter = self.merge_counter.wrapping_add(1);
        let id = MergeId { initiator: local.into(), id: self.merge_counter };
        self.counters.merges_started += 1;
        cx.trace(|| Trace::Merge { step: "started" });
        let mut own: Vec<Uuid> = Vec::new();
        for p in partitions {
            if p.representative == local {
                own.clone_from(&p.members);
            } else {
                let members = p.members.iter().map(|m| p.view.address_of(*m));
                let request = payload::merge_request(p.representative, &id, local, members);
                send_with_urgent_copy(request, cx);
            }
        }
        let lead = MergeLeader {
            awaited: partitions.iter().map(|p| p.representative).collect(),
            responses: VecMap::new(),
            partitions: partitions.to_vec(),
            until: cx.now + self.config.merge_timeout,
        };
        self.contribute(id, local, &own, Some(lead), cx);
    }

    /// Dispatches a merge-related message.
    pub(super) fn receive_merge(
        &mut self,
        src: Uuid,
        h: &GmsHeader,
        msg: &Message,
        cx: &mut Cx<'_>,
    ) {
        if self.view.is_none() {
            return cx.drop_from_peer(DropReason::NotConnected, Some(src));
        }
        match (h.kind, &h.merge_id) {
            (GmsKind::GetDigestReq, Some(id)) => {
                self.receive_digest_request(src, Some((id, msg)), cx)
            }
            (GmsKind::GetDigestReq, None) => self.receive_receipt_request(src, cx),
            (GmsKind::GetDigestRsp, id) if !h.merge_rejected => {
                self.receive_digest(src, id.as_ref(), msg, cx)
            }
            (GmsKind::MergeReq, Some(id)) => self.receive_merge_request(src, id, msg, cx),
            (_, Some(id)) if self.merging.as_ref().is_none_or(|m| m.id != *id) => {
                cx.drop_from_peer(DropReason::Stale, Some(src));
            }
            (GmsKind::GetDigestRsp, Some(_)) => self.receive_digest_refusal(src, msg, cx),
            (GmsKind::MergeRsp, Some(_)) => {
                self.receive_merge_response(src, h.merge_rejected, msg, cx)
            }
            (GmsKind::InstallMergeView, Some(_)) => self.receive_merged_view(src, msg, cx),
            (GmsKind::CancelMerge, Some(_)) => self.receive_cancellation(src, cx),
            _ => cx.drop_from_peer(DropReason::Malformed, Some(src)),
        }
    }

    /// Handles MERGE_RSP.
    fn receive_merge_response(
        &mut self,
        src: Uuid,
        rejected: bool,
        msg: &Message,
        cx: &mut Cx<'_>,
    ) {
        let response = payload::read_merge_data(&msg.body).filter(|(v, _)| v.contains(src));
        if response.is_none() && !rejected {
            cx.drop_from_peer(DropReason::Malformed, Some(src));
        }
        let response = response.filter(|_| !rejected);
        let view = response.as_ref().map(|(view, _)| view.id);
        if (rejected || view.is_some()) && self.must_start_again(src, view, cx) {
            return self.restart_merge(cx);
        }
        self.record_merge_response(src, response, cx);
    }

    /// Returns whether the merge rests on an outdated report of `representative`, which has responded with `view`
    /// or has rejected it.
    fn must_start_again(
        &mut self,
        representative: Uuid,
        view: Option<ViewId>,
        cx: &Cx<'_>,
    ) -> bool {
        let lead = self.merging.as_ref().and_then(|merging| merging.lead.as_ref());
        let Some(lead) = lead.filter(|lead| lead.awaited.contains(&representative)) else {
            return false;
        };
        let all = &lead.partitions;
        let Some(reported) = all.iter().find(|p| p.representative == representative) else {
            return false;
        };
        let reason = match view {
            Some(view) if view != reported.view.id => Reason::ChangedView,
            None if reported.is_lagging(all) => Reason::PendingView,
            Some(_) | None => return false,
        };
        self.postpones_merge(&[representative], reason, cx)
    }

    /// Cancels the merge before the local partition is committed to it, and causes another attempt.
    pub(super) fn restart_merge(&mut self, cx: &mut Cx<'_>) {
        if let Some(merging) = self.merging.as_ref().filter(|merging| merging.lead.is_none()) {
            send_with_urgent_copy(payload::merge_rejection(merging.leader, &merging.id), cx);
        }
        self.cancel_merge(cx);
        // The leader notices the differing views again.
        cx.raise(Dir::Down, MembershipEvent::AnnounceView);
    }

    /// Records the contribution of a partition, or with `None` that it will not contribute.
    pub(super) fn record_merge_response(
        &mut self,
        representative: Uuid,
        response: Option<(View, Digest)>,
        cx: &mut Cx<'_>,
    ) {
        let Some(lead) = self.merging.as_mut().and_then(|m| m.lead.as_mut()) else { return };
        if !lead.awaited.remove(&representative) {
            return cx.drop_from_peer(DropReason::Stale, Some(representative));
        }
        if let Some(response) = response {
            lead.responses.insert(representative, response);
        }
        if lead.awaited.is_empty() {
            self.conclude_merge(cx);
        }
    }

    /// Merges the partitions that responded. Called when all have responded or the wait has timed
    /// out.
    fn conclude_merge(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        let Some(merging) = self.merging.as_mut() else { return };
        let Some(lead) = merging.lead.as_mut() else { return };
        // A partition may have admitted members since it reported its view.
        if let Some(mut candidates) = self.view.as_deref().map(MergeCandidates::new) {
            lead.responses.retain(|_, (view, _)| candidates.admit(view, cx));
        }
        if !lead.responses.contains_key(&local) {
            return self.cancel_merge(cx);
        }
        let is_departing = |m| self.requests.is_departing(m);
        let result = merge_plan::combine(local, &lead.responses, self.highest_id, is_departing);
        let Some((view, digest)) = result else { return self.cancel_merge(cx) };
        for m in lead.requested(local) {
            let (id, responded) = (&merging.id, lead.responses.contains_key(&m));
            let takes_part = responded && view.contains(m);
            self.counters.merge_digests += u64::from(takes_part);
            if takes_part {
                share_addresses([m], &view, cx);
            }
            let decision = match takes_part {
                true => payload::merge_installation(m, id, &view, &digest),
                false => payload::merge_cancellation(m, id),
            };
            send_with_urgent_copy(decision, cx);
        }
        self.install_merged(view, digest, cx);
    }

    /// Cancels the merge. The leader also notifies the representatives.
    pub(super) fn cancel_merge(&mut self, cx: &mut Cx<'_>) {
        let Some(merging) = self.merging.take() else { return };
        cx.disarm(MERGE);
        cx.trace(|| Trace::Merge { step: "cancelled" });
        let local = cx.local();
        for m in merging.lead.iter().flat_map(|lead| lead.requested(local)) {
            send_with_urgent_copy(payload::merge_cancellation(m, &merging.id), cx);
        }
        cx.raise(Dir::Down, StabilityEvent::ResumeStable(Suspension::Merge));
    }

    /// Cancels the merge if this member leads it and lacks a response. Returns whether it did.
    pub(super) fn cancel_unfinished_merge(&mut self, cx: &mut Cx<'_>) -> bool {
        let lead = self.merging.as_ref().and_then(|merging| merging.lead.as_ref());
        let is_unfinished = lead.is_some_and(|lead| !lead.awaited.is_empty());
        if is_unfinished {
            self.cancel_merge(cx);
        }
        is_unfinished
    }

    /// Handles CANCEL_MERGE.
    fn receive_cancellation(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        match self.merging.as_ref().is_some_and(|m| m.leader == src) {
            true => self.cancel_merge(cx),
            false => cx.drop_from_peer(DropReason::Stale, Some(src)),
        }
    }

    /// Handles the expiry of one of the merge timeouts.
    pub(super) fn merge_timer(&mut self, cx: &mut Cx<'_>) {
        let Some(merging) = &self.merging else { return };
        if cx.now >= merging.give_up_at {
            return self.cancel_merge(cx);
        }
        let now = cx.now;
        let due = |at: Option<Time>| at.is_some_and(|at| at <= now);
        if due(merging.contribution.until()) {
            self.contribution_timed_out(cx);
        } else if due(merging.contribution.repeat_at()) {
            self.repeat_digest_request(cx);
        }
        let leading = self.merging.as_ref().and_then(|m| m.lead.as_ref());
        if due(leading.map(|l| l.until)) {
            self.conclude_merge(cx);
        }
        self.probe_merge_peers(cx);
        self.arm_merge_timer(cx);
    }

    pub(super) fn arm_merge_timer(&self, cx: &mut Cx<'_>) {
        let Some(m) = &self.merging else { return };
        let waits =
            [m.contribution.repeat_at(), m.contribution.until(), m.lead.as_ref().map(|l| l.until)];
        let first = waits.into_iter().flatten().fold(m.give_up_at.min(m.probes.due), Time::min);
        cx.arm(MERGE, first);
    }

    /// Handles MERGE_REQ, with which the merge leader requests the local partition's contribution.
    fn receive_merge_request(&mut self, src: Uuid, id: &MergeId, msg: &Message, cx: &mut Cx<'_>) {
        // The reliable copy of a request can arrive long after the merge that its urgent copy has started.
        if self.merging.as_ref().is_some_and(|m| m.id == *id) || self.merge_requests.contains(id) {
            return cx.drop_from_peer(DropReason::Duplicate, Some(src));
        }
        if self.merge_requests.len() == MAX_REMEMBERED_REQUESTS {
            self.merge_requests.pop_front();
        }
        self.merge_requests.push_back(id.clone());
        let busy = self.merging.is_some() || self.pending.is_some();
        let able = matches!(self.role, Role::Member | Role::Coordinator);
        let members = payload::read_members(&msg.body).unwrap_or_default();
        let quarantine_end = cx.ask_below(|reply| Query::QuarantinedUntil(src, reply));
        let is_barred = quarantine_end > Some(cx.now) && !cx.is_member(src);
        if busy || !able || is_barred || !members.contains(&cx.local()) || src == cx.local() {
            // Reject the request explicitly, so that the leader need not wait for its timeout. (A
            // busy JGroups member does not respond at all.)
            cx.trace(|| Trace::Merge { step: "rejected" });
            return send_with_urgent_copy(payload::merge_rejection(src, id), cx);
        }
        cx.trace(|| Trace::Merge { step: "asked" });
        self.contribute(id.clone(), src, &members, None, cx);
    }

    /// Submits the local partition's contribution to the leader, which may be this member.
    pub(super) fn submit_contribution(&mut self, view: View, digest: Digest, cx: &mut Cx<'_>) {
        let local = cx.local();
        let Some(merging) = self.merging.as_ref() else { return };
        if merging.leader == local {
            self.record_merge_response(local, Some((view, digest)), cx);
        } else {
            self.counters.merge_digests += 1;
            share_addresses([merging.leader], &view, cx);
            let response = payload::merge_response(merging.leader, &merging.id, &view, &digest);
            send_with_urgent_copy(response, cx);
        }
    }
}

/// Sends the names and addresses of the members of `view` ahead of a message with that view.
pub(super) fn share_addresses(to: impl IntoIterator<Item = Uuid>, view: &View, cx: &mut Cx<'_>) {
    let (to, members) = (to.into_iter().collect(), view.members.to_vec());
    cx.raise(Dir::Down, DiscoveryEvent::ShareAddresses { to, members });
}
