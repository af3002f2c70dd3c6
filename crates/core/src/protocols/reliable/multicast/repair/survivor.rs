//! The role of every survivor in [tail repair](super).
//!
//! A survivor reports to the decider until the decision arrives, retransmits requested messages,
//! and answers late reports.

use super::super::super::payload_arena::PayloadArena;
use super::super::super::retransmit::{MAX_RESENT, MAX_RESENT_BYTES, send_unless_queued};
use super::super::super::window::Acceptance;
use super::super::{ReliableMulticast, receive, responder};
use super::decision::Reporters;
use super::{REPAIR_INTERVAL, Ranges, RepairPhase, decision, messages};
use crate::types::capabilities;
use crate::wire::Extension;
use crate::wire::envelope::repair::{Commit, Report, SenderState};
use crate::wire::header::NakAckHeader;
use crate::{Batch, Cx, Dir, DropReason, FlushEvent, Uuid, ViewId};
use alloc::vec::Vec;

/// Sends the report of a joiner that has no view, and so has neither delivered nor sent anything.
pub(in super::super) fn report_nothing_delivered(decider: Uuid, view: ViewId, cx: &mut Cx<'_>) {
    let own = SenderState { sent: 0, survivor_ranks: Ranges::default() };
    let report = Report { windows: Vec::new(), own: Some(own) };
    cx.send_urgent(messages::report(decider, view, &report));
}

impl ReliableMulticast {
    /// Sends the decider a summary of this member's windows for the departed members.
    pub(super) fn send_report(&mut self, cx: &mut Cx<'_>) {
        let Some(active) = &self.repair.active else { return };
        // The response to a report has the messages that it lacks.
        let answered_at = active.reported_at.filter(|_| active.decided.is_some());
        if answered_at.is_some_and(|at| active.awaits_queued_messages(at, cx)) {
            return;
        }
        if let Some(decider) = active.decider(cx.local(), cx.now) {
            self.send_report_to(decider, cx);
        }
    }

    /// Sends the report to `to`, which responds if it has the decision.
    pub(super) fn send_report_to(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        let report = self.repair.own_report();
        let report = self.add_sender_state(report);
        let Some(active) = &mut self.repair.active else { return };
        active.reported_at = Some(cx.now);
        cx.send_urgent(messages::report(to, active.view.id, &report));
    }

    /// Handles a message of tail repair.
    pub(in super::super) fn receive_repair(
        &mut self,
        src: Uuid,
        extension: &Extension,
        cx: &mut Cx<'_>,
    ) {
        if !messages::is_valid(extension) {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        }
        let is_participant =
            self.repair.is_participant(src, cx) && capabilities::repairs_tails(src);
        match *extension {
            Extension::MergeBoundary { view, last, is_request } => {
                self.receive_boundary(src, view.into(), last, is_request, cx);
            }
            Extension::RepairReport(view, ref report) if is_participant => {
                self.receive_report(src, view.into(), Report::clone(report), cx);
            }
            Extension::RepairCommit(view, ref commit) if is_participant => {
                self.receive_commit(src, view.into(), commit, cx);
            }
            _ => cx.drop_from_peer(DropReason::NotAMember, Some(src)),
        }
    }

    /// Handles a report. A report for the pending view counts if this member is the decider. A
    /// report for an installed view is answered, and one for an unknown view is stored. An empty
    /// report only shows that its sender is [catching up](super::progress).
    ///
    /// This function starts the decision only if all reports have arrived, even if the timeout has
    /// expired. Giving up on a member is left to the timer, because after a pause of this process
    /// the awaited report may still be in the input queue.
    fn receive_report(&mut self, src: Uuid, view: ViewId, report: Report, cx: &mut Cx<'_>) {
        if report == Report::default() {
            cx.raise(Dir::Up, FlushEvent::CatchingUp { member: src, view });
            return self.repair.wait_for_slow_member(src, view, cx);
        }
        self.repair.reports.insert(src, (view, report));
        let local = cx.local();
        match &self.repair.active {
            Some(active) if active.view.id == view => {
                let decides =
                    active.decides(local, cx.now) && matches!(active.step, RepairPhase::Reporting);
                if decides && self.repair.unreported(local).is_empty() {
                    self.collect(cx);
                }
            }
            Some(_) | None if self.repair.has_decided(view) => self.answer_report(src, cx),
            Some(_) | None => {}
        }
    }

    /// Answers all stored reports for `view`.
    pub(super) fn answer_stored_reports(&mut self, view: ViewId, cx: &mut Cx<'_>) {
        let for_view = self.repair.reports.iter().filter(|(_, (id, _))| *id == view);
        let waiting: Vec<Uuid> = for_view.map(|(m, _)| *m).collect();
        for m in waiting {
            self.answer_report(m, cx);
        }
    }

    /// Answers the report of `to` with the messages it lacks and the decisions. Sends no decision
    /// if any of the reported tails is undecided here.
    fn answer_report(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        let Some((view, report)) = self.repair.reports.remove(&to) else { return };
        let mut commit = Commit::default();
        let (mut messages, mut bytes) = (0, 0);
        if report.own.is_some() {
            // The member is waiting for a synchronous view change.
            let decided = self.repair.survivor_sets.as_ref().filter(|(id, _)| *id == view);
            let Some((_, delivery_sets)) = decided else { return };
            commit.delivery_sets.extend_from_slice(delivery_sets);
        }
        for theirs in report.windows.iter().filter(|w| w.delivery_set.is_none()) {
            let Some(frozen) = self.repair.frozen.get(&theirs.of) else {
                // This member has no window for the sender, which joined and left in views that
                // this member never installed. Normally it leaves the report unanswered, and the
                // next survivor takes over as the decider. A synchronous view change has no
                // replacement decider, so the reply tells the reporting member to deliver the
                // messages it has, with the delivery set marked uncertain.
                let alone = report
                    .own
                    .as_ref()
                    .and_then(|_| decision::union_of_reports(&[theirs], Reporters::Some));
                let Some(delivery_set) = alone else { return };
                commit.delivery_sets.push((theirs.of, delivery_set));
                continue;
            };
            let Some(delivery_set) = &frozen.delivery_set else { return };
            for n in decision::lacking_in(theirs, delivery_set) {
                let Some(kept) = frozen.sender.window.get(n) else { continue };
                let enough = messages >= MAX_RESENT || bytes >= MAX_RESENT_BYTES;
                if enough || !self.budget.admits(kept.length(), cx.now) {
                    break;
                }
                messages += 1;
                bytes += kept.length();
                let copy = responder::xmit_response(kept, theirs.of, n, to, self.settings.id);
                send_unless_queued(copy, cx);
            }
            commit.delivery_sets.push((theirs.of, delivery_set.clone()));
        }
        self.repair.counters.pushed += messages as u64;
        if !commit.delivery_sets.is_empty() {
            cx.send_urgent(messages::commit(to, view, &commit));
        }
    }

    /// Handles a decision. Applies it if no message is missing, and otherwise keeps it and reports
    /// again.
    fn receive_commit(&mut self, src: Uuid, view: ViewId, commit: &Commit, cx: &mut Cx<'_>) {
        let waits = self.repair.active.as_ref().filter(|active| active.view.id == view);
        let Some(active) = waits.filter(|_| src != cx.local()) else {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        };
        // Once `report_to_others_if_stalled` has sent reports to other survivors, they reply with
        // decisions too. Only their messages were wanted, so ignore a decision that is not from the
        // decider. A substitute decider has asked for their decisions.
        let is_awaited = active.substitutes(cx.local(), cx.now)
            || active.decider(cx.local(), cx.now) == Some(src);
        if active.stalled_replies > 0 && !is_awaited {
            return;
        }
        let synchronous = active.synchrony.is_some();
        // A response may carry only some of the missing messages. The rest come in response to the
        // next report, which is sent immediately if this response made progress and the last report
        // is not too recent. On a connection, the decision has overtaken the messages.
        let may_report_again = !cx.has_connections()
            && active.reported_at.is_none_or(|at| cx.now.since(at) >= REPAIR_INTERVAL / 10);
        let first_missing = active.first_missing;
        let is_decided = |of: Uuid| commit.delivery_sets.iter().any(|(m, _)| *m == of);
        if !self.repair.undecided().all(|(of, _)| is_decided(of)) {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        }
        let lacks = self.repair.first_lacking(&commit.delivery_sets);
        self.report_to_others_if_stalled(src, lacks, cx);
        if let Some(active) = &mut self.repair.active {
            active.decided = Some(commit.delivery_sets.clone());
        }
        if synchronous {
            self.request_survivor_messages(cx);
        }
        self.try_complete_change(cx);
        if lacks.is_some() && may_report_again && lacks != first_missing {
            self.send_report_to(src, cx);
        }
    }

    /// Applies the decision if no more messages or boundaries are awaited.
    pub(in super::super) fn try_complete_change(&mut self, cx: &mut Cx<'_>) {
        let Some(active) = &self.repair.active else { return };
        let Some(delivery_sets) = &active.decided else { return };
        if !self.has_all_survivor_messages() {
            return;
        }
        if active.synchrony.is_some() && active.rank(cx.local()) == 0 {
            if self.has_all_planned() {
                self.decide(cx);
            }
        } else if self.repair.first_lacking(delivery_sets).is_none() {
            self.apply_decision(&delivery_sets.clone(), cx);
        }
    }

    /// Also reports to another survivor if the decider has repeatedly not supplied the first
    /// missing message. The decider may lack it because it joined or merged later. Each survivor is
    /// asked for as long as that makes progress.
    fn report_to_others_if_stalled(
        &mut self,
        decider: Uuid,
        lacks: Option<(Uuid, i64)>,
        cx: &mut Cx<'_>,
    ) {
        let Some(active) = self.repair.active.as_mut().filter(|_| lacks.is_some()) else { return };
        active.stalled_replies +=
            usize::from(core::mem::replace(&mut active.first_missing, lacks) == lacks);
        let mut others =
            active.survivors.iter().copied().filter(|m| ![decider, cx.local()].contains(m)).cycle();
        if let Some(next) = active.stalled_replies.checked_sub(1).and_then(|n| others.nth(n)) {
            let view = active.view.id;
            let report = self.repair.own_report();
            cx.send_urgent(messages::report(next, view, &self.add_sender_state(report)));
        }
    }

    /// Receives messages of an excluded member that a survivor has retransmitted.
    pub(in super::super) fn receive_frozen(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let (now, id) = (cx.now, self.settings.id);
        let arena: &mut PayloadArena = &mut self.arena;
        let Some(frozen) = self.repair.frozen.get_mut(&src).filter(|f| f.delivery_set.is_none())
        else {
            return;
        };
        let window = &mut frozen.sender.window;
        let mut fetched = 0;
        batch.retain(|m| {
            if let Some(NakAckHeader::Msg(n)) = receive::header(m, id) {
                let n = *n;
                fetched += u64::from(window.hold_arrival(n, m, now, arena) == Acceptance::Held);
            }
            false
        });
        self.repair.counters.fetched += fetched;
        if fetched > 0 {
            self.try_complete_change(cx);
            self.fetched(cx);
        }
    }
}
