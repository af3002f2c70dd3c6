//! Collects the acknowledgements of a synchronous send, and completes it.

use super::addressees::{Addressees, Status};
use super::jgroups::{RECEIPT, ShortId};
use super::ledger::{EarlyConfirmations, Ledger, Stream};
use super::probes::SyncMulticast;
use super::{MAX_SHORT_IDS, REMIND, Rsvp};
use crate::stack::app::{SyncEnd, SyncOutcome};
use crate::types::capabilities;
use crate::types::incident::{Cause, Incident, Incidents, Scope};
use crate::wire::envelope::{AckEntry, AckList, AckResult};
use crate::{
    AckEvent, AppEvent, Cx, Dir, FlowEvent, Mark, OpId, SendRefusal, SendToken, SyncLevel, Time,
    TimerKey, Trace, Uuid, ViewChange, Withdrawal,
};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;

/// A synchronous send in progress.
#[derive(Debug)]
pub(super) struct PendingSync {
    pub(super) phase: Phase,
    pub(super) addressees: Addressees,
    /// The token of the caller, if one waits for the outcome.
    pub(super) token: Option<SendToken>,
    pub(super) level: SyncLevel,
    /// The deadline.
    pub(super) until: Option<Time>,
    /// When the silent addressees are next reminded.
    pub(super) repeat_at: Time,
    /// Whether only the RSVP protocol of a JGroups addressee responds to the message.
    pub(super) relies_on_rsvp: bool,
    pub(super) carrier: Carrier,
    /// The hash of the route.
    pub(super) route: u64,
    /// The position of the message in the [`Ledger`].
    pub(super) position: u64,
    /// See [`SyncOutcome`].
    pub(super) incidents: Incidents,
    pub(super) accounted: Incidents,
}

/// How a synchronous message travels.
#[derive(Clone, Copy, Debug)]
pub(super) enum Carrier {
    /// As a unicast to each addressee.
    Unicasts,
    Multicast(SyncMulticast),
    /// On a [direct topic](super::direct), to all subscribers or to those among some members.
    Direct {
        is_subset: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Flow control holds this many copies of the message, and has admitted none.
    Queued { copies: usize },
    /// A copy was admitted, so the message can no longer be withdrawn.
    Sent,
    /// The wait for a multicast has ended, and no caller has learned which members are missing.
    /// They are still [probed](super::probes), so that a later send reports those that missed the
    /// message.
    Detached,
}

impl PendingSync {
    pub(super) fn is_queued(&self) -> bool {
        matches!(self.phase, Phase::Queued { .. })
    }

    pub(super) fn multicast(&self) -> Option<SyncMulticast> {
        match self.carrier {
            Carrier::Multicast(multicast) => Some(multicast),
            Carrier::Unicasts | Carrier::Direct { .. } => None,
        }
    }

    fn op(&self) -> Option<OpId> {
        self.token.as_ref().and_then(SendToken::op)
    }

    /// Returns the stream in which the message travels to `member`.
    fn stream(&self, member: Uuid) -> Stream {
        let dest = matches!(self.carrier, Carrier::Unicasts).then_some(member);
        Stream { route: self.route, dest }
    }

    /// Returns the streams in which the message travels.
    fn streams(&self) -> impl Iterator<Item = Stream> + use<'_> {
        let is_multicast = !matches!(self.carrier, Carrier::Unicasts);
        let multicasts = is_multicast.then_some(Stream { route: self.route, dest: None });
        let receivers = if multicasts.is_some() { &[] } else { self.addressees.members() };
        multicasts.into_iter().chain(receivers.iter().map(|member| self.stream(*member)))
    }

    /// Adds the incidents that are known when the wait begins.
    pub(super) fn begin_incidents(&mut self, ledger: &Ledger) {
        if self.level != SyncLevel::OnReceive {
            self.incidents = self.incidents_with(ledger, |_| true);
        }
    }

    /// Adds the incidents of a member that has just answered.
    fn add_incidents_of(&mut self, member: Uuid, ledger: &Ledger) {
        let known = ledger.incidents(self.stream(member));
        if self.level != SyncLevel::OnReceive && !self.incidents.has_all(&known) {
            self.incidents.add(&known.filter(|incident| incident.member == member));
        }
    }

    /// Returns the incidents so far, and those of the message's streams that `applies` accepts.
    fn incidents_with(&self, ledger: &Ledger, applies: impl Fn(&Incident) -> bool) -> Incidents {
        let mut incidents = self.incidents.clone();
        for stream in self.streams() {
            let known = ledger.incidents(stream);
            if !incidents.has_all(&known) {
                incidents.add(&known.filter(&applies));
            }
        }
        incidents
    }

    /// Enters the end of the wait in the ledger, and completes the incidents.
    fn end_incidents(&mut self, end: SyncEnd, ledger: &mut Ledger, cx: &Cx<'_>) {
        if self.level == SyncLevel::OnReceive {
            return;
        }
        let is_direct_subset = matches!(self.carrier, Carrier::Direct { is_subset: true });
        if is_direct_subset && self.level == SyncLevel::OnDeliver {
            ledger.confirm_addressees(self.route, self.addressees.answered(), self.position);
        } else if end == SyncEnd::Complete && !is_direct_subset {
            // Flow control refuses the copy for a removed member before the ledger sees that view.
            let is_removed = |stream: &Stream| stream.dest.is_some_and(|m| !cx.is_member(m));
            cx.mark_if(Mark::RemovedMemberStaysUnconfirmed, || {
                self.streams().any(|s| is_removed(&s))
            });
            for stream in self.streams().filter(|stream| !is_removed(stream)) {
                ledger.confirm(stream, self.position, self.level);
            }
        }
        let incidents =
            self.incidents_with(ledger, |incident| self.addressees.admits_late(incident));
        // No subscription has missed anything at a member that has none.
        let is_harmless = |incident: &Incident| {
            incident.cause == Cause::Separated
                && self.addressees.status(incident.member) == Some(Status::NotSubscribed)
        };
        let is_covered = |incident: &Incident| {
            let is_addressed =
                !is_direct_subset || self.addressees.status(incident.member).is_some();
            is_addressed
                && (self.level == SyncLevel::OnDeliver || incident.cause != Cause::LeftUnread)
        };
        self.incidents =
            incidents.filter(|incident| is_covered(incident) && !is_harmless(incident));
        self.accounted.add(&incidents.filter(is_harmless));
    }

    fn is_complete(&self) -> bool {
        match self.phase {
            Phase::Queued { copies } => copies == 0,
            Phase::Sent => self.addressees.is_settled(),
            Phase::Detached => !self.may_be_missed(),
        }
    }

    /// Returns whether a probe could still show that a member has missed the message.
    fn may_be_missed(&self) -> bool {
        self.multicast().is_some() && self.addressees.silent().any(capabilities::flushes)
    }
}

/// Metrics of synchronous sends.
#[derive(Debug, Default)]
pub(super) struct Counters {
    complete: u64,
    timed_out: u64,
    closed: u64,
    abandoned: u64,
    repeats: u64,
    acks_received: u64,
    /// The received acknowledgements that were duplicates, late, or for an unknown message.
    acks_ignored: u64,
    pub(super) failures_reported: u64,
}

impl Counters {
    fn end(&mut self, end: SyncEnd) {
        match end {
            SyncEnd::Complete => self.complete += 1,
            SyncEnd::TimedOut => self.timed_out += 1,
            SyncEnd::Closed => self.closed += 1,
            SyncEnd::Abandoned => self.abandoned += 1,
        }
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("syncs_complete", self.complete);
        out("syncs_timed_out", self.timed_out);
        out("syncs_closed", self.closed);
        out("syncs_abandoned", self.abandoned);
        out("sync_repeats", self.repeats);
        out("acks_received", self.acks_received);
        out("acks_ignored", self.acks_ignored);
        out("failures_told", self.failures_reported);
    }
}

impl Rsvp {
    /// Handles the responses that `by` has sent in one message.
    pub(super) fn handle_responses(&mut self, by: Uuid, list: &AckList, cx: &mut Cx<'_>) {
        if !cx.is_member(by) {
            return;
        }
        self.ledger.learn_of_reunion(by, list.reunited_in);
        self.check_late_subscribes(by, &list.entries, cx);
        for entry in list.entries.iter().filter(|e| !matches!(e, AckEntry::LateSubscribe { .. })) {
            self.handle_response(by, *entry, cx);
        }
    }

    pub(super) fn handle_response(&mut self, by: Uuid, entry: AckEntry, cx: &mut Cx<'_>) {
        match entry {
            AckEntry::Results { first, last, result } => {
                let mut from = first;
                while let Some(&id) = self.syncs.next_key(&from).filter(|id| **id <= last) {
                    self.acknowledged(by, id, result, cx);
                    from = id + 1;
                }
                self.counters.acks_ignored += u64::from(from == first);
            }
            AckEntry::Failure { id: Some(id), .. } if self.accepts_failure(by, id) => {
                self.acknowledged(by, id, AckResult::Failed, cx);
            }
            AckEntry::Failure { route, multicast, .. } => {
                self.counters.failures_reported += 1;
                let dest = if multicast { None } else { Some(by) };
                self.ledger.record_failure(Stream { route, dest }, by);
            }
            AckEntry::Loss { multicast } => {
                self.counters.failures_reported += 1;
                let scope = if multicast { Scope::Multicasts } else { Scope::Unicasts };
                self.ledger.record_loss(by, scope);
            }
            AckEntry::LateSubscribe { .. } => self.check_late_subscribes(by, &[entry], cx),
            AckEntry::LateSubscribeChecked { route, has_missed } => {
                self.end_late_subscribe(by, route, has_missed, cx);
            }
        }
    }

    /// Returns whether the send `id` takes the failure of its message at `member` as its own. It also does so
    /// if a merge has ended its wait for that member.
    fn accepts_failure(&mut self, member: Uuid, id: u64) -> bool {
        let Some(sync) = self.syncs.get_mut(&id) else { return false };
        sync.addressees.await_again_if_left(member);
        sync.addressees.awaited_mut(member).is_some()
    }

    /// Handles the response of `by` to the send `id`.
    pub(super) fn acknowledged(&mut self, by: Uuid, id: u64, result: AckResult, cx: &mut Cx<'_>) {
        let new = match result {
            AckResult::Acknowledged => Status::Acknowledged,
            AckResult::Received => Status::Received,
            AckResult::NotSubscribed => Status::NotSubscribed,
            AckResult::Failed | AckResult::Missed => Status::Failed,
        };
        self.counters.acks_received += 1;
        let Some(sync) = self.syncs.get_mut(&id) else {
            self.counters.acks_ignored += 1;
            return;
        };
        let Some(status) = sync.addressees.awaited_mut(by) else {
            self.counters.acks_ignored += 1;
            return;
        };
        *status = new;
        if new != Status::Received {
            // A member reports in order, so all that it has reported so far precedes this message.
            sync.add_incidents_of(by, &self.ledger);
        }
        if new == Status::Failed {
            self.counters.failures_reported += 1;
            let incident = self.ledger.record_failure(sync.stream(by), by);
            sync.accounted.add(&incident.into());
        }
        if !matches!(result, AckResult::Received | AckResult::Missed) {
            cx.trace(|| Trace::RsvpAcked { by, id });
        }
        if sync.is_complete() {
            self.finish_if_complete(id, cx);
        }
    }

    /// Handles a response with JGroups' RSVP header.
    #[cold]
    pub(super) fn handle_jgroups_response(&mut self, by: Uuid, id: ShortId, cx: &mut Cx<'_>) {
        if id == RECEIPT {
            return;
        }
        for send in self.jgroups.record_response(by, id).unwrap_or_default() {
            self.acknowledged(by, send, AckResult::Acknowledged, cx);
        }
    }

    /// Handles the response of `by` to the receipt request `id`.
    #[cold]
    pub(super) fn handle_receipt(&mut self, id: u64, by: Uuid, cx: &mut Cx<'_>) {
        let Some(sync) = self.syncs.get_mut(&id) else { return };
        sync.addressees.settle(Status::Inferred, |m| m == by);
        self.finish_if_complete(id, cx);
    }

    /// Handles [`AckEvent::SyncCovered`]. It replaces the acknowledgement of JGroups members, which
    /// may not run RSVP.
    pub(super) fn handle_covered(&mut self, id: u64, by: Option<Uuid>, cx: &mut Cx<'_>) {
        let Some(sync) = self.syncs.get_mut(&id) else { return };
        if sync.level == SyncLevel::OnDeliver {
            return;
        }
        let is_covered = |m| !capabilities::is_rgroups(m) && by.is_none_or(|by| by == m);
        sync.addressees.settle(Status::Inferred, is_covered);
        self.finish_if_complete(id, cx);
    }

    /// Emits `MayHaveNoRsvp` if the overdue send `id` waits for a JGroups member that has never responded.
    fn report_missing_rsvp(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(sync) = self.syncs.get(&id) else { return };
        if self.warned || !sync.relies_on_rsvp || sync.is_queued() {
            return;
        }
        let is_suspect = |m: &Uuid| !capabilities::is_rgroups(*m) && !self.jgroups.runs_rsvp(*m);
        if let Some(member) = sync.addressees.silent().find(is_suspect) {
            self.warned = true;
            cx.notify_app(AppEvent::MayHaveNoRsvp { member });
        }
    }

    /// Retransmits overdue messages to their silent addressees, and probes them.
    pub(super) fn repeat(&mut self, cx: &mut Cx<'_>) {
        let interval = self.config.resend_interval;
        // Include those that are due soon, so that the timer fires only a few times per interval.
        let due = cx.now + interval / 8;
        let mut overdue = BTreeSet::new();
        for id in self.pending_ids() {
            let Some(sync) = self.syncs.get_mut(&id).filter(|s| s.repeat_at <= due) else {
                continue;
            };
            sync.repeat_at = cx.now + interval;
            let to: Vec<Uuid> = sync.addressees.silent().collect();
            if sync.is_queued() || to.is_empty() || matches!(sync.carrier, Carrier::Direct { .. }) {
                continue;
            }
            let phase = sync.phase;
            if let Some(multicast) = sync.multicast() {
                self.probe(id, multicast, &to, cx);
            }
            if phase == Phase::Sent {
                overdue.extend(to.iter().copied());
                self.counters.repeats += to.len() as u64;
                cx.raise(Dir::Down, AckEvent::RepeatSync { id, to });
                self.report_missing_rsvp(id, cx);
            }
        }
        if !overdue.is_empty() {
            cx.raise(Dir::Down, AckEvent::Unacknowledged(overdue.into_iter().collect()));
        }
        if let Some(next) = self.syncs.values().map(|s| s.repeat_at).min() {
            cx.arm(REMIND, next);
        }
    }

    /// Handles the deadline of the send `id`.
    pub(super) fn expire(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(sync) = self.syncs.get(&id) else { return };
        // The admission layer withdraws a queued message of the application, and reports it as not
        // sent. A queued message without a caller expires when it is admitted.
        let layer_waits = sync.token.is_some() && sync.op().is_none();
        if !sync.is_queued() || layer_waits {
            self.finish(id, SyncEnd::TimedOut, cx);
        }
    }

    pub(super) fn finish_if_complete(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(sync) = self.syncs.get(&id) else { return };
        if sync.is_complete() {
            cx.mark_if(Mark::SendCompletesWithQueuedCopy, || {
                self.queued.values().any(|copy| copy.id == id)
            });
            self.finish(id, SyncEnd::Complete, cx);
        }
    }

    /// Ends the wait, and gives the caller the outcome.
    pub(super) fn finish(&mut self, id: u64, mut end: SyncEnd, cx: &mut Cx<'_>) {
        if end == SyncEnd::TimedOut {
            self.report_missing_rsvp(id, cx);
        }
        let Some(mut sync) = self.remove(id, cx) else { return };
        if sync.phase == Phase::Detached {
            return;
        }
        // The timeout or close may coincide with the view that removes the last awaited member.
        if sync.addressees.is_settled() && end != SyncEnd::Abandoned {
            end = SyncEnd::Complete;
        }
        self.counters.end(end);
        sync.end_incidents(end, &mut self.ledger, cx);
        let incidents = mem::take(&mut sync.incidents);
        let accounted = mem::take(&mut sync.accounted);
        let token = sync.token.take();
        let is_unreported = token.is_none() || end == SyncEnd::Abandoned;
        if is_unreported && end != SyncEnd::Closed && sync.may_be_missed() {
            cx.arm_if_idle(REMIND, sync.repeat_at);
            let addressees = sync.addressees.clone();
            self.syncs
                .insert(id, Box::new(PendingSync { phase: Phase::Detached, addressees, ..*sync }));
        }
        let Some(token) = token else { return };
        let outcome = sync.addressees.into_outcome(end);
        cx.resolve_sync(token, SyncOutcome { incidents, accounted, ..outcome });
    }

    pub(super) fn remove(&mut self, id: u64, cx: &mut Cx<'_>) -> Option<Box<PendingSync>> {
        let sync = self.syncs.remove(&id)?;
        cx.disarm(TimerKey(id));
        self.unordered_syncs.remove(&id);
        if self.with_short_id.remove(&id) && self.with_short_id.len() + 1 == MAX_SHORT_IDS {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
        if self.syncs.is_empty() {
            cx.disarm(REMIND);
        }
        Some(sync)
    }

    pub(super) fn pending_ids(&self) -> Vec<u64> {
        self.syncs.keys().copied().collect()
    }

    /// Handles this member's leave: admitted sends end with their outcome so far, and the others
    /// are withdrawn.
    #[cold]
    pub(super) fn disconnect(&mut self, cx: &mut Cx<'_>) {
        for id in self.pending_ids() {
            let queued = self.syncs.get(&id).filter(|sync| sync.is_queued());
            if let Some(op) = queued.and_then(|sync| sync.op()) {
                cx.raise(Dir::Down, FlowEvent::Withdraw { op, cause: Withdrawal::Closed });
            } else {
                self.finish(id, SyncEnd::Closed, cx);
            }
        }
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        for id in self.pending_ids() {
            self.finish(id, SyncEnd::Closed, cx);
        }
        for caller in mem::take(&mut self.queued).into_values().filter_map(|copy| copy.caller) {
            cx.resolve(caller, Err(SendRefusal::Closed));
        }
    }

    /// Returns what the members that `view` removes have confirmed in sends that are still pending.
    #[cold]
    pub(super) fn confirmations_of_departed(&self, view: &ViewChange) -> EarlyConfirmations {
        let mut confirmations = EarlyConfirmations::new();
        // The sends are in the order of their positions.
        for sync in self.syncs.values().filter(|sync| sync.level == SyncLevel::OnDeliver) {
            for member in sync.addressees.answered().filter(|member| !view.contains(*member)) {
                confirmations.insert((sync.stream(member), member), sync.position);
            }
        }
        confirmations
    }

    /// Stops waiting for members that left. Joining members are never awaited.
    #[cold]
    pub(super) fn install(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        self.jgroups.install(view);
        for id in self.pending_ids() {
            let Some(sync) = self.syncs.get_mut(&id) else { continue };
            if matches!(sync.carrier, Carrier::Direct { .. }) {
                // A reunion resets the session, which ends the wait if the message was sent before.
                sync.addressees.settle(Status::Left, |m| {
                    view.previous.as_ref().is_some_and(|p| p.contains(m)) && !view.contains(m)
                });
                self.finish_if_complete(id, cx);
            } else if sync
                .multicast()
                .is_none_or(|multicast| multicast.addressed_view != Some(view.id))
            {
                sync.addressees.settle(Status::Left, |m| !view.keeps(m));
                self.finish_if_complete(id, cx);
            } else {
                cx.mark_if(Mark::SendAwaitsReunitedMembers, || !view.reunited.is_empty());
            }
        }
    }

    /// Handles the withdrawal of `op`. If a copy of its message was admitted, only the wait ends,
    /// and the result is true. Otherwise the layers below must withdraw the message.
    #[cold]
    pub(super) fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) -> bool {
        let sent = self.syncs.iter().find(|(_, sync)| sync.op() == Some(op) && !sync.is_queued());
        let Some((&id, _)) = sent else { return false };
        match cause {
            Withdrawal::Cancelled => self.finish(id, SyncEnd::Abandoned, cx),
            Withdrawal::Closed => self.finish(id, SyncEnd::Closed, cx),
            Withdrawal::Expired => {}
        }
        true
    }
}
