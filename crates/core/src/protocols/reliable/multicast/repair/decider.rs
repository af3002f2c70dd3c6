//! The decider's role in tail repair (agreement on the last multicasts of departed members).
//!
//! The decider is the survivor that collects the reports, fetches the messages it lacks, and
//! decides once it no longer depends on any other member. The decision has one cut per sender: the
//! messages that all survivors deliver. `repair.run` is the repair in progress, and `repair.frozen`
//! holds the windows of the departed members.

use super::super::super::retransmit;
use super::super::ReliableMulticast;
use super::decision::Reporters;
use super::payload::{Cut, Holding, Report};
use super::{MISSES_VIEW, PEER_TIMEOUT, RepairPhase, decision};
use crate::types::capabilities;
use crate::wire::Header;
use crate::wire::header::NakAckHeader;
use crate::{Cx, Dir, FlushEvent, Uuid};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

impl ReliableMulticast {
    /// Starts fetching once all survivors have reported or the timeout has expired.
    pub(super) fn collect(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        let own = self.repair.own_report();
        let unreported = self.repair.unreported(local);
        let Some(run) = &mut self.repair.run else { return };
        let reports = &self.repair.reports;
        let for_view = || reports.iter().filter(|(_, (id, _))| *id == run.view.id);
        #[cfg(feature = "mutants")]
        let unreported = match cx.mutant(crate::stack::mutants::Mutant::ReportsNotAwaited) {
            true => Vec::new(),
            false => unreported,
        };
        if !unreported.is_empty() && run.collects_until(local).is_none_or(|until| cx.now < until) {
            if cx.now.since(run.view_sent_at) >= MISSES_VIEW {
                run.view_sent_at = cx.now;
                cx.raise(Dir::Up, FlushEvent::ViewMissingAt(unreported));
            }
            return;
        }
        let reporters = |of: Uuid| match unreported.is_empty()
            && (run.reunited.is_empty() || run.reunited_to_decide().contains(&of))
        {
            true if run.foreign => Reporters::AllRgroups,
            true => Reporters::All,
            false => Reporters::Some,
        };
        let repairs = capabilities::repairs_tails(local);
        // Compute cuts only for the senders that this member has not decided yet. An existing local
        // decision is final, even if another subgroup decided differently.
        let cuts = own.windows.iter().filter(|w| w.cut.is_none()).filter_map(|w| {
            let others = for_view().filter_map(|(_, (_, r))| r.of(w.of));
            let holdings: Vec<&Holding> = core::iter::once(w).chain(others).collect();
            let decide = if repairs { decision::cut } else { decision::comparison };
            Some((w.of, decide(&holdings, reporters(w.of))?))
        });
        let cuts: Vec<(Uuid, Cut)> = cuts.collect();
        if !repairs {
            return self.settle(&cuts, cx);
        }
        let timeout = run.synchrony.as_ref().map_or(PEER_TIMEOUT, |s| s.timeout);
        run.step = RepairPhase::Fetching { cuts, until: cx.now + timeout, attempts: 0 };
        self.cut_survivors(cx);
        self.fetch(cx);
    }

    /// Requests the messages that the decider lacks, or decides if it has them all. Messages that
    /// do not arrive in time are removed from the decision.
    pub(super) fn fetch(&mut self, cx: &mut Cx<'_>) {
        let missing = self.missing();
        let Some(run) = &mut self.repair.run else { return };
        let RepairPhase::Fetching { cuts, until, attempts } = &mut run.step else { return };
        if cx.now >= *until {
            for (of, cut) in cuts.iter_mut().filter(|(of, _)| missing.contains_key(of)) {
                if let Some(frozen) = self.repair.frozen.get(of) {
                    *cut = decision::shortened(&frozen.sender.window, cut);
                }
            }
        }
        if missing.is_empty() || cx.now >= *until {
            return self.decide(cx);
        }
        let reports = self.repair.reports.iter().filter(|(_, (id, _))| *id == run.view.id);
        let reports: Vec<(Uuid, &Report)> = reports.map(|(m, (_, r))| (*m, r)).collect();
        let mut wanted: BTreeMap<(Uuid, Uuid), Vec<i64>> = BTreeMap::new();
        for (of, numbers) in &missing {
            for n in numbers {
                let holder = decision::holder(&reports, *of, *n, *attempts);
                if let Some(from) = holder {
                    wanted.entry((from, *of)).or_default().push(*n);
                }
            }
        }
        *attempts += 1;
        for ((from, of), numbers) in wanted {
            for list in self.schedule.lists(numbers.iter().map(|n| (*n, *n))) {
                let header = Header::NakAck(NakAckHeader::XmitReq(Some(of.into())));
                cx.send_down(retransmit::request(from.into(), self.settings.id, header, list));
            }
        }
    }

    /// Returns the sequence numbers that remain to be fetched, by excluded member.
    fn missing(&self) -> BTreeMap<Uuid, Vec<i64>> {
        let lacking = |(of, cut): &(Uuid, Cut)| {
            let window = &self.repair.frozen.get(of)?.sender.window;
            let numbers: Vec<i64> = decision::missing_from_window(window, cut).collect();
            (!numbers.is_empty()).then_some((*of, numbers))
        };
        self.planned().iter().filter_map(lacking).collect()
    }

    /// Handles the arrival of fetched messages, and decides if none is missing any more.
    pub(super) fn fetched(&mut self, cx: &mut Cx<'_>) {
        if !self.planned().is_empty() && self.has_all_planned() {
            self.decide(cx);
        }
    }

    /// Returns whether all messages of the planned cuts have been fetched.
    pub(super) fn has_all_planned(&self) -> bool {
        self.planned().iter().all(|(of, cut)| {
            let frozen = self.repair.frozen.get(of);
            frozen.is_none_or(|f| {
                decision::missing_from_window(&f.sender.window, cut).next().is_none()
            })
        })
    }

    /// Returns the cuts that will be decided once all their messages have been fetched.
    fn planned(&self) -> &[(Uuid, Cut)] {
        match self.repair.run.as_ref().map(|r| &r.step) {
            Some(RepairPhase::Fetching { cuts, .. }) => cuts,
            Some(RepairPhase::Reporting) | None => &[],
        }
    }

    /// Applies the planned cuts, unless a synchronous view change still awaits survivors' messages.
    pub(super) fn decide(&mut self, cx: &mut Cx<'_>) {
        if !self.has_all_of_survivors() {
            // The missing messages have been requested. This function is called again when the last
            // one arrives.
            return;
        }
        let cuts = self.planned().to_vec();
        self.settle(&cuts, cx);
    }
}
