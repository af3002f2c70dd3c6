//! The decider's role in [tail repair](super).
//!
//! The decider collects the reports, fetches the messages it lacks, and decides once it no longer
//! depends on any other member.

use super::super::super::retransmit;
use super::super::ReliableMulticast;
use super::decision::Reporters;
use super::{RepairPhase, VIEW_RESEND_DELAY, decision};
use crate::wire::Header;
use crate::wire::envelope::repair::{DeliverySet, Report, WindowSummary};
use crate::wire::header::NakAckHeader;
use crate::{Cx, Dir, FlushEvent, Mutant, Uuid, VecMap};
use alloc::vec::Vec;

impl ReliableMulticast {
    /// Starts fetching once all survivors have reported or the timeout has expired.
    pub(super) fn collect(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        let own = self.repair.own_report();
        let mut unreported = self.repair.unreported(local);
        let Some(active) = &mut self.repair.active else { return };
        let reports = &self.repair.reports;
        let for_view = || reports.iter().filter(|(_, (id, _))| *id == active.view.id);
        if cx.mutant(Mutant::ReportsNotAwaited) {
            unreported.clear();
        }
        if !unreported.is_empty() && active.collects_until(local).is_none_or(|until| cx.now < until)
        {
            if cx.now.since(active.view_sent_at) >= VIEW_RESEND_DELAY {
                active.view_sent_at = cx.now;
                if active.substitutes(local, cx.now) {
                    // A survivor that has the decision of the previous decider no longer reports, but
                    // it responds to a report with that decision.
                    for survivor in &unreported {
                        self.send_report_to(*survivor, cx);
                    }
                }
                cx.raise(Dir::Up, FlushEvent::ViewMissingAt(unreported));
            }
            return;
        }
        let reporters = |of: Uuid| match unreported.is_empty()
            && (active.reunited.is_empty() || active.reunited_to_decide().contains(&of))
        {
            true if active.has_jgroups_survivors => Reporters::AllRgroups,
            true => Reporters::All,
            false => Reporters::Some,
        };
        // Compute delivery sets only for the senders that this member has not decided yet. An
        // existing local decision is final, even if another subgroup decided differently.
        let delivery_sets =
            own.windows.iter().filter(|w| w.delivery_set.is_none()).filter_map(|w| {
                let others = for_view().filter_map(|(_, (_, r))| r.of(w.of));
                let summaries: Vec<&WindowSummary> = core::iter::once(w).chain(others).collect();
                Some((w.of, decision::union_of_reports(&summaries, reporters(w.of))?))
            });
        let delivery_sets: Vec<(Uuid, DeliverySet)> = delivery_sets.collect();
        active.step =
            RepairPhase::Fetching { delivery_sets, since: cx.now, requested_at: None, failures: 0 };
        self.decide_survivor_sets(cx);
        self.fetch(cx);
    }

    /// Requests the messages that the decider lacks, or decides if it has them all. Messages that
    /// do not arrive in time are removed from the decision.
    pub(super) fn fetch(&mut self, cx: &mut Cx<'_>) {
        let missing = self.missing();
        let Some(active) = &mut self.repair.active else { return };
        let RepairPhase::Fetching { since, requested_at, .. } = active.step else { return };
        let has_timed_out = cx.now >= since.max(active.progress.at) + active.timeout();
        let is_on_its_way = requested_at.is_some_and(|at| active.awaits_queued_messages(at, cx));
        let RepairPhase::Fetching { delivery_sets, requested_at, failures, .. } = &mut active.step
        else {
            return;
        };
        if has_timed_out {
            for (of, delivery_set) in
                delivery_sets.iter_mut().filter(|(of, _)| missing.contains_key(of))
            {
                if let Some(frozen) = self.repair.frozen.get(of) {
                    *delivery_set = decision::shortened(&frozen.sender.window, delivery_set);
                }
            }
        }
        if missing.is_empty() || has_timed_out {
            return self.decide(cx);
        }
        if is_on_its_way {
            return;
        }
        if requested_at.replace(cx.now).is_some_and(|at| at >= active.progress.at) {
            *failures += 1;
        }
        let reports = self.repair.reports.iter().filter(|(_, (id, _))| *id == active.view.id);
        let reports: Vec<(Uuid, &Report)> = reports.map(|(m, (_, r))| (*m, r)).collect();
        let mut wanted: VecMap<(Uuid, Uuid), Vec<i64>> = VecMap::new();
        for (of, numbers) in &missing {
            for n in numbers {
                let retransmitter = decision::pick_retransmitter(&reports, *of, *n, *failures);
                if let Some(from) = retransmitter {
                    wanted.entry((from, *of)).or_default().push(*n);
                }
            }
        }
        for ((from, of), numbers) in wanted {
            for list in self.schedule.lists(numbers.iter().map(|n| (*n, *n))) {
                let header = Header::NakAck(NakAckHeader::XmitReq(Some(of.into())));
                cx.send_urgent(retransmit::request(from.into(), self.settings.id, header, list));
            }
        }
    }

    /// Returns the sequence numbers that remain to be fetched, by excluded member.
    fn missing(&self) -> VecMap<Uuid, Vec<i64>> {
        let lacking = |(of, delivery_set): &(Uuid, DeliverySet)| {
            let window = &self.repair.frozen.get(of)?.sender.window;
            let numbers: Vec<i64> = decision::missing_from_window(window, delivery_set).collect();
            (!numbers.is_empty()).then_some((*of, numbers))
        };
        self.planned_sets().iter().filter_map(lacking).collect()
    }

    /// Handles the arrival of fetched messages, and decides if none is missing any more.
    pub(super) fn fetched(&mut self, cx: &mut Cx<'_>) {
        if !self.planned_sets().is_empty() && self.has_all_planned() {
            self.decide(cx);
        }
    }

    /// Returns whether all messages of the planned delivery sets have been fetched.
    pub(super) fn has_all_planned(&self) -> bool {
        self.planned_sets().iter().all(|(of, delivery_set)| {
            let frozen = self.repair.frozen.get(of);
            frozen.is_none_or(|f| {
                decision::missing_from_window(&f.sender.window, delivery_set).next().is_none()
            })
        })
    }

    /// Returns the delivery sets that will be decided once all their messages have been fetched.
    pub(super) fn planned_sets(&self) -> &[(Uuid, DeliverySet)] {
        match self.repair.active.as_ref().map(|r| &r.step) {
            Some(RepairPhase::Fetching { delivery_sets, .. }) => delivery_sets,
            Some(RepairPhase::Reporting) | None => &[],
        }
    }

    /// Applies the planned delivery sets, unless a synchronous view change still awaits survivors'
    /// messages.
    pub(super) fn decide(&mut self, cx: &mut Cx<'_>) {
        if !self.has_all_survivor_messages() {
            // The missing messages have been requested. This function is called again when the last
            // one arrives.
            return;
        }
        let delivery_sets = self.planned_sets().to_vec();
        self.apply_decision(&delivery_sets, cx);
    }
}
