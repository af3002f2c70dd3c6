//! The role of every survivor in tail repair (agreement on the last multicasts of departed
//! members).
//!
//! A survivor reports to the decider (the survivor that collects the reports) until the decision
//! arrives, retransmits requested messages, and answers late reports. A cut is the set of one
//! sender's messages that all survivors deliver.

use super::super::super::payload_arena::PayloadArena;
use super::super::super::retransmit::{MAX_RESENT, MAX_RESENT_BYTES};
use super::super::super::window::Acceptance;
use super::super::{ReliableMulticast, receive, responder};
use super::decision::Reporters;
use super::payload::{Arrived, Commit, Cut, Holding, Report};
use super::{REPEAT, RepairPhase, decision, payload};
use crate::types::capabilities;
use crate::wire::header::NakAckHeader;
use crate::{Batch, Cx, DropReason, Uuid, ViewId};
use alloc::vec::Vec;

impl ReliableMulticast {
    /// Sends the decider a summary of this member's windows for the departed members.
    pub(super) fn send_report(&mut self, cx: &mut Cx<'_>) {
        let report = self.repair.own_report();
        let report = self.add_sender_state(report);
        let Some(run) = &mut self.repair.run else { return };
        let Some(to) = run.decider(cx.local(), cx.now) else { return };
        run.reported_at = Some(cx.now);
        cx.send_down(payload::report(to, run.view.id, &report));
    }

    /// Handles and removes the tail repair messages in a batch of unicasts.
    pub(in super::super) fn receive_repair(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        batch.retain(|m| {
            if !payload::is_repair_payload(m) {
                return true;
            }
            let is_participant =
                self.repair.is_participant(src, cx) && capabilities::share_tails(cx.local(), src);
            match payload::read(m) {
                Some(Arrived::Boundary(view, b)) => self.receive_boundary(src, view, b, cx),
                _ if !is_participant => cx.drop_from_peer(DropReason::NotAMember, Some(src)),
                Some(Arrived::Report(view, r)) => self.receive_report(src, view, r, cx),
                Some(Arrived::Commit(view, c)) => self.receive_commit(src, view, &c, cx),
                None => cx.drop_from_peer(DropReason::Malformed, Some(src)),
            }
            false
        });
    }

    /// Handles a report. A report for the pending view counts if this member is the decider. A
    /// report for an installed view is answered, and one for an unknown view is stored.
    ///
    /// This function starts the decision only if all reports have arrived, even if the timeout has
    /// expired. Giving up on a member is left to the timer, because after a pause of this process
    /// the awaited report may still be in the input queue.
    fn receive_report(&mut self, src: Uuid, view: ViewId, report: Report, cx: &mut Cx<'_>) {
        self.repair.reports.insert(src, (view, report));
        let local = cx.local();
        match &self.repair.run {
            Some(run) if run.view.id == view => {
                let decides =
                    run.decides(local, cx.now) && matches!(run.step, RepairPhase::Reporting);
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
            let decided = self.repair.survivor_cuts.as_ref().filter(|(id, _)| *id == view);
            let Some((_, cuts)) = decided else { return };
            commit.cuts.extend_from_slice(cuts);
        }
        for theirs in report.windows.iter().filter(|w| w.cut.is_none()) {
            let Some(frozen) = self.repair.frozen.get(&theirs.of) else {
                // This member has no window for the sender, which joined and left in views that
                // this member never installed. Normally it leaves the report unanswered, and the
                // next survivor takes over as the decider. A synchronous view change has no
                // replacement decider, so the reply tells the reporting member to deliver the
                // messages it has, with the cut marked uncertain.
                let alone =
                    report.own.as_ref().and_then(|_| decision::cut(&[theirs], Reporters::Some));
                let Some(cut) = alone else { return };
                commit.cuts.push((theirs.of, cut));
                continue;
            };
            let Some(cut) = &frozen.cut else { return };
            for n in theirs.lacking(cut) {
                let Some(kept) = frozen.sender.window.get(n) else { continue };
                let enough = messages >= MAX_RESENT || bytes >= MAX_RESENT_BYTES;
                if enough || !self.budget.admits(kept.length(), cx.now) {
                    break;
                }
                messages += 1;
                bytes += kept.length();
                cx.send_down(responder::xmit_response(kept, theirs.of, n, to, self.settings.id));
            }
            commit.cuts.push((theirs.of, cut.clone()));
        }
        self.repair.counters.pushed += messages as u64;
        if !commit.cuts.is_empty() {
            cx.send_down(payload::commit(to, view, &commit));
        }
    }

    /// Handles a decision. Applies it if no message is missing, and otherwise reports again.
    fn receive_commit(&mut self, src: Uuid, view: ViewId, commit: &Commit, cx: &mut Cx<'_>) {
        let waits = self.repair.run.as_ref().filter(|run| run.view.id == view);
        let Some(run) = waits.filter(|_| src != cx.local()) else {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        };
        // Once `ask_others_if_stuck` has sent reports to other survivors, they reply with decisions
        // too. Only their messages were wanted, so ignore a decision that is not from the decider.
        if run.stuck > 0 && run.decider(cx.local(), cx.now) != Some(src) {
            return;
        }
        let synchronous = run.synchrony.is_some();
        // A response may carry only some of the missing messages. The rest come in response to the
        // next report, which is sent immediately if this response made progress and the last report
        // is not too recent.
        let may_report_again = run.reported_at.is_none_or(|at| cx.now.since(at) >= REPEAT / 10);
        let lacked = run.lacked;
        let own = self.repair.own_report();
        let undecided: Vec<&Holding> = own.windows.iter().filter(|w| w.cut.is_none()).collect();
        let decided = |w: &Holding| commit.cuts.iter().find(|(m, _)| *m == w.of).map(|(_, c)| c);
        let cuts: Vec<(&Holding, &Cut)> =
            undecided.iter().filter_map(|w| Some((*w, decided(w)?))).collect();
        if cuts.len() < undecided.len() {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        }
        if !capabilities::repairs_tails(cx.local()) {
            return self.settle(&commit.cuts, cx);
        }
        let lacks = cuts.iter().find_map(|(own, cut)| Some((own.of, own.lacking(cut).next()?)));
        let complete = lacks.is_none();
        self.ask_others_if_stuck(src, lacks, cx);
        if synchronous {
            self.handle_decision(commit, cx);
        } else if complete {
            return self.settle(&commit.cuts, cx);
        }
        if !complete && may_report_again && lacks != lacked {
            self.send_report(cx);
        }
    }

    /// Also reports to another survivor if the decider has repeatedly not supplied the first
    /// missing message. The decider may lack it because it joined or merged later. Each survivor is
    /// asked for as long as that makes progress.
    fn ask_others_if_stuck(&mut self, decider: Uuid, lacks: Option<(Uuid, i64)>, cx: &mut Cx<'_>) {
        let Some(run) = self.repair.run.as_mut().filter(|_| lacks.is_some()) else { return };
        run.stuck += usize::from(core::mem::replace(&mut run.lacked, lacks) == lacks);
        let mut others =
            run.survivors.iter().copied().filter(|m| ![decider, cx.local()].contains(m)).cycle();
        if let Some(next) = run.stuck.checked_sub(1).and_then(|n| others.nth(n)) {
            let view = run.view.id;
            let report = self.repair.own_report();
            cx.send_down(payload::report(next, view, &self.add_sender_state(report)));
        }
    }

    /// Receives messages of an excluded member that a survivor has retransmitted.
    pub(in super::super) fn receive_frozen(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let (now, id) = (cx.now, self.settings.id);
        let arena: &mut PayloadArena = &mut self.arena;
        let Some(frozen) = self.repair.frozen.get_mut(&src).filter(|f| f.cut.is_none()) else {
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
            self.fetched(cx);
        }
    }
}
