//! The client side of a join: finds a coordinator and sends it a join request, or forms a new
//! group.
//!
//! If a coordinator that only other members reported ignores two join requests, further second-hand
//! reports about it are ignored. Likewise, this member stops waiting for another joiner that should
//! have formed the group and did not. A coordinator that responds to discovery itself is alive, and
//! forming a second group would create a partition, so the request is repeated until the join
//! succeeds or fails. Every join thus ends in bounded time, even if discovery returns stale
//! records.

use super::ancestry::read_origin;
use super::compatibility::{MISMATCH_PREFIX, join_difference};
use super::join_history::label;
use super::member::ReceiveWindowUpdate;
use super::payload::{JoinResponse, ViewAnnouncement};
use super::{Gms, JOIN, Role, payload};
use crate::stack::event::Found;
use crate::stack::query::SearchStatus;
use crate::types::capabilities::{is_rgroups, repairs_tails, synchronizes};
use crate::types::extension::Extension;
use crate::wire::{self, ProtId, SeqnoPair};
use crate::{
    AppEvent, Cx, Digest, Dir, DiscoveryEvent, DropReason, FlushEvent, Mark, MembershipEvent,
    Message, Purpose, Query, Time, Trace, Uuid, View,
};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// Number of join requests sent to a coordinator that only other members reported.
const SECOND_HAND_ATTEMPTS: u32 = 2;

/// Maximum number of characters kept from a coordinator's rejection reason.
const MAX_REASON_CHARS: usize = 400;

/// For how many `join_timeout`s a coordinator counts as alive after it responded to discovery
/// itself, even if later rounds miss it.
const LIVENESS_TIMEOUTS: u32 = 5;

/// Minimum time before a join fails while a coordinator is alive. The coordinator may be busy with
/// a merge, which takes at most twice `merge_timeout`.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// Minimum time for which a join waits for a group to replace an unresponsive coordinator. With
/// JGroups' default timers that takes up to 50 s.
const COORDINATOR_WAIT: Duration = Duration::from_secs(60);

/// How long a join waits for the first successful lookup of the discovery source, unless
/// `must_join_timeout` is set.
const SOURCE_WAIT: Duration = Duration::from_secs(60);

/// The time allowed for verifying the suspicion of a coordinator and installing the next view.
const TAKEOVER_TIME: Duration = Duration::from_secs(10);

/// How long a joiner waits for its response after receiving the view that admits it. The response
/// is sent right after that view.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);

impl Gms {
    /// Starts a join on behalf of the application.
    pub(super) fn connect(&mut self, cx: &mut Cx<'_>) {
        if !matches!(self.role, Role::Idle | Role::Left) {
            return;
        }
        self.reset(cx);
        self.join.begin(cx.now);
        self.discover(cx);
    }

    fn discover(&mut self, cx: &mut Cx<'_>) {
        // Discovery has its own timeout. This timer is a fallback for stacks without discovery.
        let until = cx.now + self.config.join_timeout * 2;
        self.join.partial_result.clear();
        self.enter(Role::Discovering, cx);
        cx.arm(JOIN, until);
        cx.raise(Dir::Down, DiscoveryEvent::FindMembers { purpose: Purpose::Join, wanted: None });
    }

    /// Waits for `all_clients_retry_timeout` before discovery is repeated.
    fn pause(&mut self, cx: &mut Cx<'_>) {
        let until = cx.now + self.config.all_clients_retry_timeout;
        self.enter(Role::Pausing, cx);
        cx.arm(JOIN, until);
    }

    /// Handles the result of a discovery round.
    pub(super) fn found(&mut self, members: &[Found], cx: &mut Cx<'_>) {
        if !matches!(self.role, Role::Discovering) {
            return;
        }
        let local = cx.local();
        self.join.partial_result.extend_from_slice(members);
        let is_conclusive = members.iter().any(|f| f.coordinator && self.join.trusts(f));
        if !is_conclusive && is_searching(cx) {
            return;
        }
        let members = core::mem::take(&mut self.join.partial_result);
        let others: Vec<&Found> = members.iter().filter(|f| f.member != local).collect();
        self.join.record_discovery(&others, cx.now);
        let trusted = |f: &&&Found| f.coordinator && self.join.trusts(f);
        let coordinators: BTreeSet<Uuid> =
            others.iter().filter(trusted).map(|f| f.member).collect();
        if !coordinators.is_empty() {
            return self.request_join(&coordinators, cx);
        }
        // A coordinator that missed this round may still be alive, and may already have admitted
        // this member. Forming a singleton group would create a partition.
        let live = self.live_coordinators(cx.now);
        if !live.is_empty() {
            return self.request_join(&live, cx);
        }
        if self.has_live_members(cx.now) {
            return self.await_coordinator(cx);
        }
        if others.iter().any(|f| f.server) {
            // Only second-hand reports show a group, and they may be stale. Repeat discovery for up
            // to `join_timeout` before forming a new group.
            return match self.join.record_no_coordinator(cx.now) < self.config.join_timeout {
                true => self.pause(cx),
                false => self.form_group(cx),
            };
        }
        let joiners: BTreeSet<Uuid> = others.iter().map(|f| f.member).collect();
        if self.join.founder(local, &joiners) == local {
            self.form_group(cx);
        } else {
            self.pause(cx);
        }
    }

    /// Sends a join request to a random one of the least-tried coordinators, so that joiners spread
    /// across partitions. Prefers the coordinators whose UUID shows a compatible stack.
    fn request_join(&mut self, coordinators: &BTreeSet<Uuid>, cx: &mut Cx<'_>) {
        // Discovery does not report address extensions, so custom protocols are not compared here.
        let matches =
            |m: &&Uuid| join_difference((cx.local(), None), [(**m, None)].into_iter()).is_none();
        let compatible: BTreeSet<Uuid> = coordinators.iter().filter(matches).copied().collect();
        let coordinators = if compatible.is_empty() { coordinators } else { &compatible };
        let times = |m: &Uuid| self.join.requests_sent_to(*m);
        let least = coordinators.iter().map(times).min().unwrap_or(0);
        let mut candidates: Vec<Uuid> =
            coordinators.iter().copied().filter(|m| times(m) == least).collect();
        cx.rng().shuffle(&mut candidates);
        let Some(coordinator) = candidates.first().copied() else { return };
        let attempt = self.join.record_request(coordinator);
        self.counters.join_attempts += 1;
        if attempt >= SECOND_HAND_ATTEMPTS {
            self.join.distrust(coordinator);
        }
        self.enter(Role::Joining { coordinator }, cx);
        cx.trace(|| Trace::JoinAttempt { coordinator, attempt });
        cx.arm(JOIN, cx.now + self.config.join_timeout);
        self.send_join_request(coordinator, cx);
    }

    fn send_join_request(&self, coordinator: Uuid, cx: &mut Cx<'_>) {
        let address = Extension::address(cx.local(), cx.group().extension.as_ref());
        let mut request = payload::join_request(coordinator, address);
        if let Some(&view) = self.join.challenges.get(&coordinator) {
            request.headers.put_extension(wire::Extension::JoinChallenge { view });
        }
        cx.send_down(request);
    }

    /// Handles the expiry of the join timer.
    pub(super) fn join_timer(&mut self, cx: &mut Cx<'_>) {
        match self.role {
            Role::Discovering if is_searching(cx) => {
                cx.mark(Mark::JoinTimerAwaitsSearch);
                cx.arm(JOIN, cx.now + self.config.join_timeout.max(RESPONSE_GRACE));
            }
            Role::Discovering => self.found(&[], cx),
            Role::Pausing => self.discover(cx),
            Role::Joining { .. } => self.on_request_timeout(cx),
            Role::Idle | Role::Member | Role::Coordinator | Role::Leaving(_) | Role::Left => {}
        }
    }

    fn live_coordinators(&self, now: Time) -> BTreeSet<Uuid> {
        self.join.live_coordinators(now, self.config.join_timeout * LIVENESS_TIMEOUTS)
    }

    fn has_live_members(&self, now: Time) -> bool {
        self.join.has_live_members(now, self.config.join_timeout * LIVENESS_TIMEOUTS)
    }

    /// Repeats discovery because members of a group respond but their coordinator does not. It is
    /// paused or about to be replaced, and a second group would be a partition.
    fn await_coordinator(&mut self, cx: &mut Cx<'_>) {
        let detection = cx.ask_below(|reply| Query::SuspicionDelay(reply)).unwrap_or_default();
        let wait = COORDINATOR_WAIT.max(detection.saturating_add(TAKEOVER_TIME));
        if self.join.elapsed(cx.now) < wait.max(self.config.must_join_timeout) {
            return self.pause(cx);
        }
        let found = self.join.describe(cx);
        self.fail(format!("members of the group respond, but no coordinator does: {found}"), cx);
    }

    /// Repeats discovery because its source, which may list a group, has not been read.
    fn await_source(&mut self, cx: &mut Cx<'_>) {
        let wait = match self.config.must_join_timeout {
            Duration::ZERO => SOURCE_WAIT,
            timeout => timeout,
        };
        if self.join.elapsed(cx.now) < wait {
            return self.pause(cx);
        }
        let reason = format!(
            "no lookup of the discovery source succeeded, so a group may exist (RG0310 logs the \
             errors): {}",
            self.join.describe(cx)
        );
        self.fail(reason, cx);
    }

    /// Retries, forms a new group or fails after a join request has timed out.
    fn on_request_timeout(&mut self, cx: &mut Cx<'_>) {
        let max_attempts = self.config.max_join_attempts;
        let timeout = self.config.must_join_timeout;
        let is_overdue = !timeout.is_zero() && self.join.elapsed(cx.now) >= timeout;
        if !is_overdue && (max_attempts == 0 || self.join.attempts < max_attempts) {
            return self.discover(cx);
        }
        if self.live_coordinators(cx.now).is_empty() {
            return self.form_group(cx);
        }
        if !is_overdue && self.join.elapsed(cx.now) < GIVE_UP_AFTER {
            return self.discover(cx);
        }
        let reason = format!(
            "the coordinator ({}) responds to discovery, but not to {} join requests: {}",
            self.join.requested_coordinator_names(cx),
            self.join.attempts,
            self.join.describe(cx)
        );
        self.fail(reason, cx);
    }

    /// Fails the join permanently.
    fn fail(&mut self, reason: String, cx: &mut Cx<'_>) {
        self.report_failure(reason, false, cx);
    }

    /// Fails the join permanently because of this `difference` between the stacks.
    fn fail_as_incompatible(&mut self, difference: String, cx: &mut Cx<'_>) {
        self.report_failure(difference, true, cx);
    }

    fn report_failure(&mut self, reason: String, stack_mismatch: bool, cx: &mut Cx<'_>) {
        self.reset(cx);
        self.enter(Role::Idle, cx);
        cx.notify_app(AppEvent::ConnectFailed { reason: reason.into(), stack_mismatch });
    }

    /// Forms a new group because none has admitted this member, unless `must_join_timeout` forbids
    /// it.
    fn form_group(&mut self, cx: &mut Cx<'_>) {
        if self.has_live_members(cx.now) {
            return self.await_coordinator(cx);
        }
        if has_unread_source(cx) {
            return self.await_source(cx);
        }
        match self.config.must_join_timeout {
            Duration::ZERO => self.install_first_view(cx),
            timeout if self.join.elapsed(cx.now) < timeout => self.pause(cx),
            timeout => {
                let reason = format!(
                    "found no group within GMS.must_join_timeout={timeout:?}, which forbids \
                     forming a new one: {}",
                    self.join.describe(cx)
                );
                self.fail(reason, cx);
            }
        }
    }

    /// Installs the first view of a new group.
    fn install_first_view(&mut self, cx: &mut Cx<'_>) {
        cx.disarm(JOIN);
        let local = cx.local();
        cx.notify_app(AppEvent::Founded { how: self.join.describe(cx).into() });
        let digest: Digest = [(local, SeqnoPair::default())].into_iter().collect();
        let mut view =
            View::new(0, local, [local]).with_extensions(|_| cx.group().extension.clone());
        view.descends_from = is_rgroups(local).then_some(view.id);
        let view = self.classify(Arc::new(view), local);
        self.install(&view, ReceiveWindowUpdate::Set(digest), None, cx);
        cx.raise(Dir::Down, MembershipEvent::BecomeServer);
    }

    /// Handles JOIN_RSP. Until this member is in a view, it accepts a response from any coordinator
    /// that it has sent a request, however late (JGRP-687).
    pub(super) fn receive_join_response(&mut self, src: Uuid, msg: &Message, cx: &mut Cx<'_>) {
        let joining = matches!(self.role, Role::Discovering | Role::Pausing | Role::Joining { .. });
        if !joining || self.join.requests_sent_to(src) == 0 {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        }
        let challenge = self.join.challenges.get(&src).copied();
        if let Some(&wire::Extension::JoinChallenge { view }) =
            msg.headers.extension_of(ProtId::GMS)
        {
            if challenge < Some(view) {
                self.join.challenges.insert(src, view);
                self.send_join_request(src, cx);
            } else {
                // The coordinator defers the join, so the requests so far have not failed.
                self.join.attempts = 0;
            }
            return;
        }
        match payload::read_join_response(&msg.body) {
            // This is the response to an earlier admission, which a later view has revoked or superseded.
            Some(JoinResponse::Accepted(view, _)) if self.join.is_outdated(&view) => {
                cx.drop_from_peer(DropReason::Stale, Some(src));
            }
            Some(JoinResponse::Accepted(mut view, digest)) if view.contains(cx.local()) => {
                view.descends_from = read_origin(msg);
                self.accept(src, view, digest, cx);
            }
            Some(JoinResponse::Refused(reason)) => {
                let escaped: String = reason.escape_debug().take(MAX_REASON_CHARS).collect();
                match escaped.strip_prefix(MISMATCH_PREFIX) {
                    Some(difference) => self.fail_as_incompatible(difference.into(), cx),
                    None => {
                        self.fail(format!("{} rejected the join: {escaped}", label(src, cx)), cx)
                    }
                }
            }
            Some(JoinResponse::Accepted(..)) | None => {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
            }
        }
    }

    fn accept(&mut self, src: Uuid, view: View, digest: Digest, cx: &mut Cx<'_>) {
        cx.disarm(JOIN);
        let creator = view.id.creator;
        // Acknowledge to the view's creator, which collects the acknowledgements. If the creator is
        // not in the view, acknowledge to the sender of the response, which has succeeded it.
        let ack_to = if view.contains(creator) { creator } else { src };
        // A JGroups coordinator admits any stack. Of two incompatible members, the later one
        // leaves.
        let local = cx.local();
        let older = view.members_with_extensions().take_while(|(m, _)| *m != local);
        if let Some(difference) = join_difference((local, cx.group().extension.as_ref()), older) {
            cx.send_down(payload::view_ack(ack_to, view.id.id));
            cx.send_down(payload::leave_retry(src, local));
            return self.fail_as_incompatible(difference, cx);
        }
        let view = self.classify(Arc::new(view), local);
        self.install(&view, ReceiveWindowUpdate::Set(digest), Some(ack_to), cx);
        cx.raise(Dir::Down, MembershipEvent::BecomeServer);
    }

    /// Handles a view that arrives before the first view is installed. If it comes from the
    /// coordinator being joined, this member has been admitted and the response is late or lost, so
    /// discovery and the request are repeated early.
    pub(super) fn view_before_response(&mut self, src: Uuid, msg: &Message, cx: &mut Cx<'_>) {
        if let Some(ViewAnnouncement::Full(view, _)) = payload::read_view(&msg.body) {
            self.forgo_lost_response(src, &view, cx);
        }
        let asked = matches!(self.role, Role::Joining { coordinator } if coordinator == src);
        let late = cx.now + RESPONSE_GRACE;
        if asked && cx.armed(JOIN).is_some_and(|at| at > late) {
            cx.arm(JOIN, late);
        }
        cx.drop_from_peer(DropReason::Stale, Some(src));
    }

    /// Gives up the response of a coordinator that has admitted this member, if `view` removes that
    /// coordinator. The others can then agree on its last multicasts without this member.
    ///
    /// With view synchrony, a member cannot start later than the view that admitted it. It is removed
    /// instead, and joins anew.
    fn forgo_lost_response(&mut self, src: Uuid, view: &View, cx: &mut Cx<'_>) {
        let local = cx.local();
        let takes_part = repairs_tails(local) && repairs_tails(src) && !synchronizes(local);
        if takes_part && view.contains(local) && self.join.has_asked_outside(view) {
            cx.mark(Mark::JoinResponseForgone);
            self.join.forgo_views_before(view.id);
            cx.raise(Dir::Down, FlushEvent::NothingDelivered { decider: src, view: view.id });
        }
    }
}

/// Returns whether a discovery protocol has yet to report the result of its search.
fn is_searching(cx: &Cx<'_>) -> bool {
    cx.ask_all_below(|reply| Query::IsSearching(reply)).contains(&true)
}

fn has_unread_source(cx: &Cx<'_>) -> bool {
    cx.ask_all_below(|reply| Query::SearchStatus(reply)).contains(&SearchStatus::SourceUnread)
}
