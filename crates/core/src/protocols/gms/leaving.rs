//! Leaving: a member asks the coordinator, the coordinator asks the next member, and whoever is
//! asked by somebody that it had asked itself turns to the member behind.
//!
//! The answer is not reliable, so the request is repeated, also to the next coordinator when the
//! view changes (BEHAVIOURS M04). A coordinator first waits until its last view is acknowledged:
//! its successor must not make another view of the same number (M02). A member that has answered
//! other leavers stays until they acknowledge it, because it may be the last that can (decision 057). After
//! [`AppEvent::Disconnected`](crate::AppEvent::Disconnected) the driver stops the stack.

use super::payload::LeaveNotice;
use super::{Gms, LEAVE, Role, payload};
use crate::types::capabilities;
use crate::{AppEvent, Cx, DropReason, Message, Query, Time, Uuid};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// A leave that makes progress waits for at most this many `leave_timeout`s.
const MAX_TIMEOUTS: u32 = 5;

/// A leave on its way.
#[derive(Debug)]
pub(super) struct Leave {
    step: Step,
    give_up_at: Time,
    /// Progress postpones `give_up_at` no further than this.
    deadline: Time,
    /// The members that were sent our request.
    told: BTreeSet<Uuid>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The last view that we announced is still being acknowledged.
    FinishingView,
    /// `of` was asked. The request is repeated at `again_at`, to `fanout` members that may stay.
    Asked { of: Uuid, again_at: Time, fanout: usize },
    /// The leave is confirmed. Unacknowledged answers to other leavers are repeated at `again_at`.
    Answering { again_at: Time },
}

impl Gms {
    /// The application wants to leave.
    pub(super) fn disconnect(&mut self, cx: &mut Cx<'_>) {
        match self.role {
            Role::Idle | Role::Discovering | Role::Pausing => self.finish(true, cx),
            Role::Joining { coordinator } => {
                // It may be letting us in right now.
                self.start_leaving(cx);
                self.ask(coordinator, cx);
            }
            Role::Member | Role::Coordinator => {
                self.requests.forget_joiners();
                self.start_leaving(cx);
                if self.acks.is_none() {
                    self.ask_to_leave_now(cx);
                }
            }
            Role::Leaving(_) | Role::Left => {}
        }
    }

    fn start_leaving(&mut self, cx: &mut Cx<'_>) {
        let step = Step::FinishingView;
        let give_up_at = cx.now + self.config.leave_timeout;
        cx.disarm(super::JOIN);
        let deadline = cx.now + self.config.leave_timeout * MAX_TIMEOUTS;
        self.enter(Role::Leaving(Leave { step, give_up_at, deadline, told: BTreeSet::new() }), cx);
        self.arm_leave_timer(cx);
    }

    fn arm_leave_timer(&self, cx: &mut Cx<'_>) {
        let Role::Leaving(leave) = &self.role else { return };
        let at = match leave.step {
            Step::FinishingView => leave.give_up_at,
            Step::Asked { again_at, .. } | Step::Answering { again_at } => {
                again_at.min(leave.give_up_at)
            }
        };
        cx.arm(LEAVE, at);
    }

    /// Who takes over after us, as far as we know.
    fn successor(&self, local: Uuid) -> Option<Uuid> {
        self.requests.first_staying(self.latest()?, Some(local))
    }

    /// Our last view is acknowledged, or there is none: asks, with the whole time ahead.
    pub(super) fn ask_to_leave_now(&mut self, cx: &mut Cx<'_>) {
        if matches!(self.role, Role::Leaving(Leave { step: Step::FinishingView, .. })) {
            self.ask_successor(cx);
        }
    }

    fn ask_successor(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        match self.successor(local) {
            Some(of) => self.ask(of, cx),
            None => {
                // No member remains to become coordinator, so this one confirms the pending leaves.
                self.let_leavers_go(cx);
                self.confirm_leave(local, cx);
            }
        }
    }

    /// Sends the request to `of`, which has the whole `leave_timeout` to answer.
    fn ask(&mut self, of: Uuid, cx: &mut Cx<'_>) {
        let again_at = cx.now + self.config.leave_retry_interval;
        let Role::Leaving(leave) = &mut self.role else { return };
        leave.step = Step::Asked { of, again_at, fanout: 2 };
        leave.give_up_at = leave.deadline.min(cx.now + self.config.leave_timeout);
        leave.told.insert(of);
        send_request(of, payload::leave_request, cx);
        self.arm_leave_timer(cx);
    }

    /// The view or the set of those who stay has changed: the member to ask may be another one.
    pub(super) fn retarget_leave(&mut self, cx: &mut Cx<'_>) {
        let Role::Leaving(leave) = &self.role else { return };
        match leave.step {
            Step::Asked { of, .. } if self.view.is_some() => {
                if self.successor(cx.local()) != Some(of) {
                    self.ask_successor(cx);
                }
            }
            Step::FinishingView | Step::Asked { .. } | Step::Answering { .. } => {}
        }
    }

    /// `leaver` leaves while we do: it must know that we do not stay, to ask somebody behind us.
    pub(super) fn leave_together_with(&mut self, leaver: Uuid, cx: &mut Cx<'_>) {
        let local = cx.local();
        let Role::Leaving(leave) = &mut self.role else { return };
        let step = leave.step;
        if leave.told.insert(leaver) {
            send_request(leaver, payload::leave_request, cx);
        }
        if !matches!(step, Step::Asked { .. }) && self.successor(local).is_none() {
            self.let_leavers_go(cx);
        }
        self.retarget_leave(cx);
    }

    /// Answers everybody who asked to leave.
    fn let_leavers_go(&mut self, cx: &mut Cx<'_>) {
        for m in self.requests.leavers().collect::<Vec<_>>() {
            self.dismiss(m, cx);
        }
    }

    /// Tells `leaver` that it may go.
    pub(super) fn dismiss(&mut self, leaver: Uuid, cx: &mut Cx<'_>) {
        self.dismissals.answered(leaver, cx.now + self.config.leave_timeout);
        cx.send_down(payload::leave_response(leaver));
    }

    /// `by` has confirmed our leave. Acknowledges that to every member that may answer us, and
    /// finishes once our own answers are acknowledged, or after half of `leave_timeout`.
    pub(super) fn confirm_leave(&mut self, by: Uuid, cx: &mut Cx<'_>) {
        let Role::Leaving(leave) = &mut self.role else { return };
        if matches!(leave.step, Step::Answering { .. }) {
            acknowledge(by, cx);
        } else {
            leave.told.insert(by);
            leave.told.iter().for_each(|m| acknowledge(*m, cx));
            leave.step = Step::Answering { again_at: cx.now + self.config.leave_retry_interval };
            leave.give_up_at = cx.now + self.config.leave_timeout / 2;
            self.arm_leave_timer(cx);
        }
        self.finish_if_acknowledged(cx);
    }

    fn finish_if_acknowledged(&mut self, cx: &mut Cx<'_>) {
        let Role::Leaving(Leave { step: Step::Answering { .. }, give_up_at, .. }) = self.role
        else {
            return;
        };
        if cx.now >= give_up_at || self.dismissals.waiting(cx.now).is_empty() {
            self.finish(true, cx);
        }
    }

    /// `leaver` has asked again. If it is waiting for this member, tells it to keep waiting.
    pub(super) fn report_queued(&self, leaver: Uuid, cx: &mut Cx<'_>) {
        let finishing = matches!(self.role, Role::Leaving(Leave { step: Step::FinishingView, .. }));
        if capabilities::is_rgroups(leaver) && (finishing || self.acts(cx.local())) {
            cx.send_down(LeaveNotice::Queued.to(leaver));
        }
    }

    /// LEAVE_RSP.
    pub(super) fn receive_leave_answer(&mut self, src: Uuid, msg: &Message, cx: &mut Cx<'_>) {
        match LeaveNotice::read(&msg.body) {
            Some(LeaveNotice::Queued) => self.keep_waiting(cx),
            Some(LeaveNotice::Acknowledged) => {
                self.dismissals.acknowledged(src, self.is_member(src));
                self.finish_if_acknowledged(cx);
            }
            None => self.receive_dismissal(src, cx),
        }
    }

    fn keep_waiting(&mut self, cx: &Cx<'_>) {
        if let Role::Leaving(leave @ Leave { step: Step::Asked { .. }, .. }) = &mut self.role {
            leave.give_up_at = leave.deadline.min(cx.now + self.config.leave_timeout);
        }
    }

    fn receive_dismissal(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        match self.role {
            Role::Leaving(_) => self.confirm_leave(src, cx),
            // Another member had us let go: our application took nothing of what it sent. The
            // others go on without us, and a merge brings us back.
            Role::Member | Role::Coordinator if self.is_member(src) => {
                self.counters.let_go += 1;
                acknowledge(src, cx);
                let reason = "the coordinator let this member go at the request of one that waited \
                              too long for credit";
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

    /// The request is repeated, or the time is over: then we go without an answer, and the others
    /// find out by failure detection.
    pub(super) fn leave_timer(&mut self, cx: &mut Cx<'_>) {
        let again_at = cx.now + self.config.leave_retry_interval;
        let Role::Leaving(leave) = &mut self.role else { return };
        match leave.step {
            Step::FinishingView => self.ask_to_leave_now(cx),
            Step::Asked { .. } if cx.now >= leave.give_up_at => self.finish(false, cx),
            Step::Asked { of, fanout, .. } => {
                leave.step = Step::Asked { of, again_at, fanout: fanout.saturating_mul(2) };
                self.ask_again(of, fanout, cx);
                self.arm_leave_timer(cx);
            }
            Step::Answering { .. } => {
                leave.step = Step::Answering { again_at };
                for m in self.dismissals.waiting(cx.now) {
                    cx.send_down(payload::leave_response(m));
                }
                self.arm_leave_timer(cx);
                self.finish_if_acknowledged(cx);
            }
        }
    }

    /// Repeats the request to the first `fanout` members that may stay, because `of` may be gone
    /// itself, and to the other leavers, which must not wait for this member.
    fn ask_again(&mut self, of: Uuid, fanout: usize, cx: &mut Cx<'_>) {
        let local = cx.local();
        let members = self.latest().map_or(&[][..], |v| &v.members);
        let staying = members.iter().copied().filter(|m| *m != local && !self.requests.goes(*m));
        let targets: BTreeSet<Uuid> =
            staying.take(fanout).chain(self.requests.leavers()).chain([of]).collect();
        let Role::Leaving(leave) = &mut self.role else { return };
        for m in targets {
            leave.told.insert(m);
            send_request(m, payload::leave_retry, cx);
        }
    }
}

/// Sends this member's leave request to `to`, built by `plain` unless it has earlier leaves to report.
/// This member may be the only one that knows of those, and PRIMARY would count them as crashes.
fn send_request(to: Uuid, plain: fn(Uuid, Uuid) -> Message, cx: &mut Cx<'_>) {
    let request = match cx.ask_above(|reply| Query::Resigned(reply)) {
        Some(resigned) if !resigned.is_empty() && capabilities::votes(to) => {
            payload::leave_with_resigned(to, cx.local(), &resigned)
        }
        _ => plain(to, cx.local()),
    };
    cx.send_down(request);
}

/// Tells `to` that this member needs no further answer. Java members are not told.
fn acknowledge(to: Uuid, cx: &mut Cx<'_>) {
    if to != cx.local() && capabilities::is_rgroups(to) {
        cx.send_down(LeaveNotice::Acknowledged.to(to));
    }
}
