//! Leaving the group. A member sends its leave request to the coordinator, and the coordinator
//! sends its own to the next member. If the recipient turns out to be leaving too, the request goes
//! to the member after it.
//!
//! The response is unreliable, so the request is retransmitted, and redirected when the coordinator
//! changes. A leaving coordinator first waits until its last view is acknowledged, so that its
//! successor does not create another view with the same number. A member that has responded to
//! other leavers stays until they acknowledge the response, because it may be the last member that
//! can respond. After [`AppEvent::Disconnected`](crate::AppEvent::Disconnected) the
//! driver stops the stack.

use super::{Departing, Gms, LEAVE, Role, payload};
use crate::types::capabilities;
use crate::wire::envelope::Abandoned;
use crate::wire::{self, Extension};
use crate::{AppEvent, Cx, Dir, DropReason, MembershipEvent, Message, Time, Uuid};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The most leavers and [entries](Abandoned::entries) that a view lists. A leaver without room counts as
/// having given up on all routes.
const MAX_ABANDONED_IN_VIEW: usize = 260;

/// Upper bound on the duration of a leave, in multiples of `leave_timeout`. The timeout restarts
/// when the request is redirected or reported as queued, but never beyond this bound.
const MAX_TIMEOUTS: u32 = 5;

/// A leave in progress.
#[derive(Debug)]
pub(super) struct Leave {
    phase: LeavePhase,
    /// When the current phase times out.
    give_up_at: Time,
    /// The latest time to which `give_up_at` can be postponed when the timeout restarts.
    deadline: Time,
    /// The members that were sent this member's leave request.
    notified: BTreeSet<Uuid>,
}

/// The progress of a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeavePhase {
    /// The last view that this member announced is still being acknowledged.
    FinishingView,
    /// The request was sent to `target`. It is retransmitted at `retransmit_at`, to `fanout`
    /// members that are not known to be departing.
    Requested { target: Uuid, retransmit_at: Time, fanout: usize },
    /// The leave is confirmed. Unacknowledged responses to other leavers are retransmitted at
    /// `retransmit_at`.
    Responding { retransmit_at: Time },
}

impl Gms {
    /// Starts a leave on behalf of the application.
    pub(super) fn disconnect(&mut self, cx: &mut Cx<'_>) {
        match self.role {
            Role::Idle | Role::Discovering | Role::Pausing => self.finish(true, cx),
            Role::Joining { coordinator } => {
                // The coordinator may be admitting this member right now, so it must be sent a
                // leave request although the join has not completed.
                self.start_leaving(cx);
                self.request_leave(coordinator, cx);
            }
            Role::Member | Role::Coordinator => {
                self.requests.forget_joiners();
                // The representatives would otherwise admit no joiner and refuse other merges until their probes fail.
                if self.cancel_unfinished_merge(cx) {
                    cx.mark(crate::Mark::LeavingLeaderCancelsMerge);
                }
                self.start_leaving(cx);
                if self.acks.is_none() {
                    self.request_leave_now(cx);
                }
            }
            Role::Leaving(_) | Role::Left => {}
        }
    }

    fn start_leaving(&mut self, cx: &mut Cx<'_>) {
        let phase = LeavePhase::FinishingView;
        let give_up_at = cx.now + self.config.leave_timeout;
        cx.disarm(super::JOIN);
        let deadline = cx.now + self.config.leave_timeout * MAX_TIMEOUTS;
        self.enter(
            Role::Leaving(Leave { phase, give_up_at, deadline, notified: BTreeSet::new() }),
            cx,
        );
        self.arm_leave_timer(cx);
    }

    fn arm_leave_timer(&self, cx: &mut Cx<'_>) {
        let Role::Leaving(leave) = &self.role else { return };
        let at = match leave.phase {
            LeavePhase::FinishingView => leave.give_up_at,
            LeavePhase::Requested { retransmit_at, .. }
            | LeavePhase::Responding { retransmit_at } => retransmit_at.min(leave.give_up_at),
        };
        cx.arm(LEAVE, at);
    }

    /// Returns the member that is expected to be coordinator once this one has left.
    fn successor(&self, local: Uuid) -> Option<Uuid> {
        self.requests.first_surviving(self.latest_view()?, Some(local))
    }

    /// Sends the leave request, with a full timeout, if it was waiting for the last view to be
    /// acknowledged.
    pub(super) fn request_leave_now(&mut self, cx: &mut Cx<'_>) {
        if matches!(self.role, Role::Leaving(Leave { phase: LeavePhase::FinishingView, .. })) {
            self.request_leave_from_successor(cx);
        }
    }

    fn request_leave_from_successor(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        match self.successor(local) {
            Some(target) => self.request_leave(target, cx),
            None => {
                // No member remains to become coordinator, so this one confirms the pending leaves.
                self.respond_to_all_leavers(cx);
                self.confirm_leave(local, cx);
            }
        }
    }

    /// Sends the leave request to `target`, which has a full `leave_timeout` to respond.
    fn request_leave(&mut self, target: Uuid, cx: &mut Cx<'_>) {
        let retransmit_at = cx.now + self.config.leave_retry_interval;
        let Role::Leaving(leave) = &mut self.role else { return };
        leave.phase = LeavePhase::Requested { target, retransmit_at, fanout: 2 };
        leave.give_up_at = leave.deadline.min(cx.now + self.config.leave_timeout);
        leave.notified.insert(target);
        self.send_leave_request(payload::leave_request(target, cx.local()), cx);
        self.arm_leave_timer(cx);
    }

    /// Redirects the leave request if a new view, suspicion or leave has changed the successor.
    pub(super) fn retarget_leave(&mut self, cx: &mut Cx<'_>) {
        if let Role::Leaving(Leave { phase: LeavePhase::Requested { target, .. }, .. }) = self.role
            && self.view.is_some()
            && self.successor(cx.local()) != Some(target)
        {
            self.request_leave_from_successor(cx);
        }
    }

    /// Handles a leave request from `leaver` while this member is leaving too. Sends `leaver` this
    /// member's own leave request, so that `leaver` redirects its request to a later member of the
    /// view.
    pub(super) fn on_concurrent_leave(&mut self, leaver: Uuid, cx: &mut Cx<'_>) {
        let local = cx.local();
        let Role::Leaving(leave) = &mut self.role else { return };
        let phase = leave.phase;
        if leave.notified.insert(leaver) {
            cx.send_down(self.annotate_abandonment(payload::leave_request(leaver, local)));
        }
        if !matches!(phase, LeavePhase::Requested { .. }) && self.successor(local).is_none() {
            self.respond_to_all_leavers(cx);
        }
        self.retarget_leave(cx);
    }

    /// Responds to all pending leave requests.
    fn respond_to_all_leavers(&mut self, cx: &mut Cx<'_>) {
        for m in self.requests.leavers().collect::<Vec<_>>() {
            self.send_leave_response(m, cx);
        }
    }

    /// Lists the latest voluntary leavers in `view`, a message with a view. Every copy needs the
    /// list: a member that gets the view without it reports those leavers as failed.
    fn list_voluntary_leavers(&self, view: &mut Message, local: Uuid) {
        if !self.voluntary_leavers.is_empty() && capabilities::is_rgroups(local) {
            view.headers.put_extension(Extension::LeftVoluntarily(self.voluntary_leavers.clone()));
        }
    }

    /// Like [`Gms::list_voluntary_leavers`], and also lists what the other leavers have given up on.
    pub(super) fn list_leavers(&self, view: &mut Message, local: Uuid) {
        self.list_voluntary_leavers(view, local);
        if !self.incomplete_leavers.is_empty() {
            view.headers
                .put_extension(Extension::MessagesAbandoned(self.incomplete_leavers.clone()));
        }
    }

    /// Keeps what a leaver has given up on for the view that removes it, if that has room.
    pub(super) fn queue_abandoned(&mut self, abandoned: &Abandoned) {
        let queued = &mut self.requests.abandoned;
        let entries: usize = queued.iter().chain([abandoned]).map(|a| 1 + a.entries()).sum();
        if entries <= MAX_ABANDONED_IN_VIEW && queued.iter().all(|a| a.member != abandoned.member) {
            queued.push(abandoned.clone());
        }
    }

    /// Handles the list of incomplete leaves that accompanies a view or a leave request.
    pub(super) fn receive_incomplete_leavers(&self, listed: &[Abandoned], cx: &mut Cx<'_>) {
        for abandoned in listed {
            let member = abandoned.member;
            if member != cx.local() && self.is_member(member) {
                Departing { has_abandoned_messages: true, ..Departing::new(member, member) }
                    .notify(cx);
                cx.raise(Dir::Up, MembershipEvent::MessagesAbandoned(abandoned.clone().into()));
            }
        }
    }

    /// Handles the list of voluntary leavers that accompanies a view or a leave request.
    pub(super) fn receive_voluntary_leavers(&mut self, listed: &[Uuid], cx: &mut Cx<'_>) {
        let mut leavers = listed.to_vec();
        leavers.retain(|&member| member != cx.local() && self.is_member(member));
        if leavers.is_empty() {
            return;
        }
        for &member in &leavers {
            Departing::new(member, member).notify(cx);
        }
        self.voluntary_leavers = leavers;
    }

    /// Confirms the leave of `leaver`.
    pub(super) fn send_leave_response(&mut self, leaver: Uuid, cx: &mut Cx<'_>) {
        self.leave_responses.responded(leaver, cx.now + self.config.leave_timeout);
        cx.send_urgent(payload::leave_response(leaver));
    }

    /// Handles the confirmation of this member's leave by `by`. Acknowledges it to every member
    /// that may respond, and finishes once this member's own responses are acknowledged, or after
    /// half of `leave_timeout`.
    pub(super) fn confirm_leave(&mut self, by: Uuid, cx: &mut Cx<'_>) {
        let Role::Leaving(leave) = &mut self.role else { return };
        if matches!(leave.phase, LeavePhase::Responding { .. }) {
            acknowledge(by, cx);
        } else {
            leave.notified.insert(by);
            leave.notified.iter().for_each(|m| acknowledge(*m, cx));
            leave.phase =
                LeavePhase::Responding { retransmit_at: cx.now + self.config.leave_retry_interval };
            leave.give_up_at = cx.now + self.config.leave_timeout / 2;
            self.arm_leave_timer(cx);
        }
        self.finish_if_acknowledged(cx);
    }

    fn finish_if_acknowledged(&mut self, cx: &mut Cx<'_>) {
        let Role::Leaving(Leave { phase: LeavePhase::Responding { .. }, give_up_at, .. }) =
            self.role
        else {
            return;
        };
        if cx.now >= give_up_at || self.leave_responses.waiting(cx.now).is_empty() {
            self.finish(true, cx);
        }
    }

    /// Notifies `leaver`, which has repeated its request, that the request is queued at this
    /// member.
    pub(super) fn report_queued(&self, leaver: Uuid, cx: &mut Cx<'_>) {
        let finishing =
            matches!(self.role, Role::Leaving(Leave { phase: LeavePhase::FinishingView, .. }));
        if capabilities::is_rgroups(leaver) && (finishing || self.is_acting_coordinator(cx.local()))
        {
            cx.send_urgent(wire::Message::of_extension(leaver, Extension::LeaveQueued));
        }
    }

    /// Handles an extension of `msg` that concerns a leave or an eviction.
    pub(super) fn receive_extension(
        &mut self,
        src: Uuid,
        extension: &Extension,
        msg: &Message,
        cx: &mut Cx<'_>,
    ) {
        match *extension {
            Extension::LeaveQueued => self.extend_leave_timeout(cx),
            Extension::LeaveAcknowledged => {
                self.leave_responses.acknowledged(src, self.is_member(src));
                self.eviction_acknowledged(src, cx);
                self.finish_if_acknowledged(cx);
            }
            Extension::Eviction(member) => self.receive_eviction(src, member, &msg.body, cx),
            _ => cx.drop_from_peer(DropReason::Malformed, Some(src)),
        }
    }

    fn extend_leave_timeout(&mut self, cx: &Cx<'_>) {
        if let Role::Leaving(leave @ Leave { phase: LeavePhase::Requested { .. }, .. }) =
            &mut self.role
        {
            leave.give_up_at = leave.deadline.min(cx.now + self.config.leave_timeout);
        }
    }

    pub(super) fn on_leave_confirmed(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        match self.role {
            Role::Leaving(_) => self.confirm_leave(src, cx),
            // This member did not request to leave. A sender had it removed after running out of
            // flow control credit, because the local application consumed none of that sender's
            // messages; or its link to another member failed. The others continue without this
            // member until a merge brings it back.
            Role::Member | Role::Coordinator if self.is_member(src) => {
                self.counters.forced_leaves += 1;
                acknowledge(src, cx);
                let reason = "the coordinator removed this member, because it granted no credit to \
                              a sender or could not exchange packets with another member";
                cx.notify_app(AppEvent::Rejoining { reason: reason.into() });
            }
            Role::Idle
            | Role::Discovering
            | Role::Pausing
            | Role::Joining { .. }
            | Role::Member
            | Role::Coordinator
            | Role::Left => cx.drop_from_peer(DropReason::Stale, Some(src)),
        }
    }

    /// Handles the response that this member was removed as a suspect before its request arrived.
    pub(super) fn on_leave_refused(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        match self.role {
            Role::Leaving(Leave { phase: LeavePhase::Requested { .. }, .. }) => {
                self.finish(false, cx)
            }
            _ => cx.drop_from_peer(DropReason::Stale, Some(src)),
        }
    }

    /// Retransmits the request or, at the timeout, leaves without confirmation. Failure detection
    /// then notifies the other members.
    pub(super) fn leave_timer(&mut self, cx: &mut Cx<'_>) {
        let retransmit_at = cx.now + self.config.leave_retry_interval;
        let Role::Leaving(leave) = &mut self.role else { return };
        match leave.phase {
            LeavePhase::FinishingView => self.request_leave_now(cx),
            LeavePhase::Requested { .. } if cx.now >= leave.give_up_at => self.finish(false, cx),
            LeavePhase::Requested { target, fanout, .. } => {
                leave.phase = LeavePhase::Requested {
                    target,
                    retransmit_at,
                    fanout: fanout.saturating_mul(2),
                };
                self.resend_leave(target, fanout, cx);
                self.arm_leave_timer(cx);
            }
            LeavePhase::Responding { .. } => {
                leave.phase = LeavePhase::Responding { retransmit_at };
                for m in self.leave_responses.waiting(cx.now) {
                    cx.send_urgent(payload::leave_response(m));
                }
                self.arm_leave_timer(cx);
                self.finish_if_acknowledged(cx);
            }
        }
    }

    /// Retransmits the request to the first `fanout` members that are not known to be departing,
    /// because `target` may be gone itself, and to the other leavers, which must not wait for this
    /// member.
    fn resend_leave(&mut self, target: Uuid, fanout: usize, cx: &mut Cx<'_>) {
        let local = cx.local();
        let members = self.latest_view().map_or(&[][..], |v| &v.members);
        let staying =
            members.iter().copied().filter(|m| *m != local && !self.requests.is_departing(*m));
        let targets: BTreeSet<Uuid> =
            staying.take(fanout).chain(self.requests.leavers()).chain([target]).collect();
        let Role::Leaving(leave) = &mut self.role else { return };
        leave.notified.extend(&targets);
        for m in targets {
            self.send_leave_request(payload::leave_retry(m, local), cx);
        }
    }

    /// Sends this member's leave request. A coordinator adds the leaves that it has confirmed,
    /// because its successor may have missed their view.
    fn send_leave_request(&self, mut request: Message, cx: &mut Cx<'_>) {
        let are_removed = self.voluntary_leavers.iter().all(|m| self.has_removed(*m));
        // The receiver reads only one annotation.
        if self.abandoned.is_none() && cx.group().is_coordinator() && are_removed {
            self.list_voluntary_leavers(&mut request, cx.local());
        }
        cx.send_down(self.annotate_abandonment(request));
    }

    /// Records in this member's leave request whether it has given up on accepted messages.
    fn annotate_abandonment(&self, mut request: Message) -> Message {
        if let Some(abandoned) = &self.abandoned {
            request.headers.put_extension(Extension::MessagesAbandoned([abandoned.clone()].into()));
        }
        request
    }
}

/// Notifies `to` that this member needs no further response. Sends nothing to JGroups members.
pub(super) fn acknowledge(to: Uuid, cx: &mut Cx<'_>) {
    if to != cx.local() && capabilities::is_rgroups(to) {
        cx.send_urgent(wire::Message::of_extension(to, Extension::LeaveAcknowledged));
    }
}
