//! *View synchrony*: members that enter a view from the same previous view deliver the same
//! messages before they install it.
//!
//! This covers all senders, including the survivors, and applies if every member of the view
//! enables it. Such a view, and the change to it, is called synchronous. The protocol is
//! [tail repair](super) with three differences:
//!
//! - Once a member accepts the view, it neither assigns sequence numbers to its own multicasts nor
//!   delivers those of others. Both wait behind a [`MulticastGate`], which opens when the view is
//!   installed.
//! - A report contains the last sequence number that the member used. Only the first survivor acts
//!   as decider. It decides only when all have reported. A report also lists the member's fellow
//!   survivors, so that a decider that skipped a view learns of the members that joined with it.
//! - The decision contains a delivery set for each survivor, covering all messages that it sent.
//!   Members request the missing ones from their senders as usual.
//!
//! A member that is unresponsive for too long is reported to GMS as a suspect, so that a view
//! without it replaces the pending one. If that fails, a member eventually proceeds alone and
//! reports that there was no agreement. A merged view is never replaced. There, the members that
//! have reported agree among themselves and report that the agreement is incomplete.

use super::super::ReliableMulticast;
use super::{ActiveRepair, PEER_TIMEOUT, RepairPhase, decision, deliver_set};
use crate::types::message::is_membership_message;
use crate::wire::envelope::ranges::{Ranges, is_after};
use crate::wire::envelope::repair::{DeliverySet, Report, SenderState};
use crate::wire::{Flags, SeqnoPair};
use crate::{
    Batch, Cx, Digest, Dir, Duration, FlushEvent, Message, Mutant, Time, Uuid, View, ViewId,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// How long a merged view still waits for a [lost](Overtaking::lost) member after the last progress.
const LOST_MEMBER_WAIT: Duration = PEER_TIMEOUT.saturating_mul(3);

/// The state of a synchronous view change.
#[derive(Debug)]
pub(super) struct SynchronousChange {
    /// How long to wait for an unresponsive member.
    pub(super) timeout: Duration,
    /// Present once the next view waits behind this one, which is then a merged view.
    overtaking: Option<Overtaking>,
    /// The ranks of the survivors in the view.
    survivor_ranks: Ranges,
}

/// The changes that wait behind a merged view.
#[derive(Debug)]
struct Overtaking {
    /// When the first of them became known.
    since: Time,
    /// The members that are suspected, or that a later view removes.
    lost: BTreeSet<Uuid>,
}

impl SynchronousChange {
    pub(super) fn new(timeout: Duration, view: &View, survivors: &[Uuid]) -> Self {
        let positions = view.members.iter().enumerate().filter(|(_, m)| survivors.contains(m));
        let survivor_ranks = positions.map(|(i, _)| i as i64).collect();
        Self { timeout, overtaking: None, survivor_ranks }
    }

    /// Returns whether the next view waits behind this one.
    pub(super) fn is_overtaken(&self) -> bool {
        self.overtaking.is_some()
    }

    /// Returns when the decider proceeds without the unresponsive members. It does so only for a view
    /// that cannot be replaced.
    pub(super) fn collects_until(&self) -> Option<Time> {
        self.overtaking.as_ref().map(|overtaking| overtaking.since + PEER_TIMEOUT)
    }

    /// Returns when `local` proceeds alone if it still waits for the `blockers`.
    fn gives_up_at(&self, progressed_at: Time, blockers: &[Uuid], local: Uuid) -> Time {
        let at_the_latest = progressed_at + self.timeout * 3;
        let Some(Overtaking { since, lost }) = &self.overtaking else { return at_the_latest };
        if lost.contains(&local) || blockers.iter().all(|m| lost.contains(m)) {
            at_the_latest.min(progressed_at.max(*since) + LOST_MEMBER_WAIT)
        } else {
            at_the_latest
        }
    }
}

/// Holds back multicasts during a synchronous view change.
#[derive(Debug, Default)]
pub(super) enum MulticastGate {
    /// Multicasts pass.
    #[default]
    Open,
    /// Multicasts wait for the view. Received ones wait in their windows. Outgoing ones wait here,
    /// bounded by the flow control layer above.
    Closed(Vec<Message>),
}

impl MulticastGate {
    pub(super) fn close(&mut self) {
        if matches!(self, MulticastGate::Open) {
            *self = MulticastGate::Closed(Vec::new());
        }
    }
}

impl super::Repair {
    /// Returns whether multicasts are held back for a view.
    pub(in super::super) fn are_multicasts_held(&self) -> bool {
        matches!(self.gate, MulticastGate::Closed(_))
    }

    /// Takes an outgoing multicast if the gate is closed, and returns whether it did.
    ///
    /// The send completes successfully, because flow control has admitted it. GMS messages always
    /// pass, because the view change depends on them.
    pub(in super::super) fn holds_back(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> bool {
        let MulticastGate::Closed(waiting) = &mut self.gate else { return false };
        let passes = is_membership_message(msg);
        if !passes {
            cx.resolve_if_awaited(msg.token.take(), Ok(()));
            waiting.push(core::mem::take(msg));
        }
        !passes
    }

    /// Shortens the agreement, because the next view is waiting behind this one. The `lost` members are
    /// suspected, or are not in that view.
    pub(in super::super) fn expedite(&mut self, lost: &[Uuid], now: Time) {
        if let Some(synchrony) = self.active.as_mut().and_then(|r| r.synchrony.as_mut()) {
            let first = || Overtaking { since: now, lost: BTreeSet::new() };
            synchrony.overtaking.get_or_insert_with(first).lost.extend(lost);
        }
    }

    /// Returns the members for which `local` waits in a synchronous change.
    fn blockers(&self, local: Uuid) -> Vec<Uuid> {
        let Some(active) = &self.active else { return Vec::new() };
        match &active.decided {
            Some(_) => active.awaited_senders().collect(),
            None if active.rank(local) == 0 => self.unreported(local),
            None => active.survivors.first().copied().into_iter().collect(),
        }
    }

    /// Returns the outgoing multicasts that wait for the view.
    pub(in super::super) fn held_back(&self) -> &[Message] {
        match &self.gate {
            MulticastGate::Open => &[],
            MulticastGate::Closed(waiting) => waiting,
        }
    }

    /// Returns whether `m` may participate. Current members may. In a synchronous change so may any
    /// member of the pending view, which may have joined with a view that this member skipped.
    pub(super) fn is_participant(&self, m: Uuid, cx: &Cx<'_>) -> bool {
        let synchronous = self.active.as_ref().filter(|r| r.synchrony.is_some());
        cx.is_member(m) || synchronous.is_some_and(|r| r.view.contains(m))
    }

    /// Returns the members that must report: the survivors and, in a synchronous change, the
    /// members that joined with a view that this member skipped. Those are known from their
    /// multicasts or from the reports of others.
    pub(super) fn awaited(&self) -> Vec<Uuid> {
        let Some(active) = &self.active else { return Vec::new() };
        let mut all = active.survivors.clone();
        let Some(synchrony) = &active.synchrony else { return all };
        all.extend(&active.early_joiners);
        for (view, report) in self.reports.values() {
            let own =
                report.own.as_ref().filter(|own| own.survivor_ranks != synchrony.survivor_ranks);
            let Some(own) = own.filter(|_| *view == active.view.id) else { continue };
            for (position, m) in active.view.members.iter().enumerate() {
                if own.survivor_ranks.contains(position as i64) && !all.contains(m) {
                    all.push(*m);
                }
            }
        }
        all
    }

    /// Returns whether this member has the decision for `view`.
    pub(super) fn has_decided(&self, view: ViewId) -> bool {
        self.installed.contains(&view)
            || self.survivor_sets.as_ref().is_some_and(|(id, _)| *id == view)
    }

    /// Moves the entries of `digest` to the decided start of `view`. This member's windows are behind it
    /// if it has given up on some messages.
    pub(in super::super) fn raise_to_start_of(&self, view: ViewId, digest: &mut Digest) {
        let decided = self.survivor_sets.iter().filter(|(id, _)| *id == view);
        for (m, delivery_set) in decided.flat_map(|(_, delivery_sets)| delivery_sets) {
            let upto = delivery_set.upto;
            digest.raise(*m, SeqnoPair { delivered: upto, received: upto });
        }
    }

    /// Returns the delivery sets of the change in progress, once they are decided.
    pub(super) fn decided(&self) -> Option<&Vec<(Uuid, DeliverySet)>> {
        self.active.as_ref()?.decided.as_ref()
    }
}

impl ReliableMulticast {
    /// Adds this member's last sequence number and survivor set to `report` if the change is
    /// synchronous.
    pub(super) fn add_sender_state(&self, mut report: Report) -> Report {
        let synchrony = self.repair.active.as_ref().and_then(|r| r.synchrony.as_ref());
        let sent = self.send_state.window.received();
        report.own =
            synchrony.map(|s| SenderState { sent, survivor_ranks: s.survivor_ranks.clone() });
        report
    }

    /// Sets each survivor's delivery set to the last sequence number that it used. Called by the
    /// decider after it has collected the reports.
    pub(super) fn decide_survivor_sets(&mut self, cx: &mut Cx<'_>) {
        let (local, own) = (cx.local(), self.send_state.window.received());
        let awaited = self.repair.awaited();
        let reports = &self.repair.reports;
        let synchronous = self.repair.active.as_mut().filter(|active| active.synchrony.is_some());
        let Some(active) = synchronous else { return };
        let guessed = |m: &Uuid| {
            let window = self.senders.get(m).map(|s| &s.window);
            let wrong = cx.mutant(Mutant::SurvivorsNotAsked);
            window.filter(|_| wrong).map(super::super::Window::delivered)
        };
        let delivery_set = |m: &Uuid| {
            let reported = || reports.get(m)?.1.own.as_ref().map(|o| o.sent);
            let upto = if *m == local { Some(own) } else { reported() };
            let upto = guessed(m).or(upto)?;
            Some((*m, DeliverySet { upto, ahead: Ranges::default(), certain: true }))
        };
        active.decided = Some(awaited.iter().filter_map(delivery_set).collect());
        self.request_survivor_messages(cx);
    }

    /// Marks the survivors' undelivered messages as missing, so that normal retransmission recovers
    /// them.
    ///
    /// On connections, the decision overtakes messages that are still queued, and requests would queue
    /// them again. Their senders' announcements reveal a loss, so this waits until the change stalls, and
    /// then marks only the next message of each sender.
    pub(super) fn request_survivor_messages(&mut self, cx: &mut Cx<'_>) {
        if self.repair.active.as_ref().is_some_and(|r| r.awaits_queued_messages(r.since, cx)) {
            return;
        }
        let delivery_sets = self.repair.decided().cloned().unwrap_or_default();
        let is_loss_announced = cx.has_connections() && self.settings.announces;
        for (m, delivery_set) in delivery_sets {
            let Some(sender) = self.senders.get_mut(&m) else { continue };
            let next = decision::missing_from_window(&sender.window, &delivery_set).next();
            let highest = next.filter(|_| is_loss_announced).unwrap_or(delivery_set.upto);
            sender.window.note_highest(highest, cx.now);
            self.schedule.watch(&sender.window.gaps, cx);
        }
    }

    /// Returns whether all messages of survivors that must be delivered before the view have
    /// arrived. Always true if the change is not synchronous.
    pub(super) fn has_all_survivor_messages(&self) -> bool {
        let synchronous = self.repair.active.as_ref().is_some_and(|r| r.synchrony.is_some());
        let decided = self.repair.decided().is_some() && !self.repair.awaits_boundaries();
        let is_complete = |(m, delivery_set): &(Uuid, DeliverySet)| {
            let sender = self.senders.get(m);
            sender.is_none_or(|s| {
                decision::missing_from_window(&s.window, delivery_set).next().is_none()
            })
        };
        !synchronous || decided && self.repair.decided().into_iter().flatten().all(is_complete)
    }

    /// Advances a synchronous change and handles its timeouts.
    pub(super) fn advance_synchronous_change(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        let timed_out = self.repair.active.as_ref().is_some_and(|active| {
            active.synchrony.as_ref().is_some_and(|s| {
                cx.now >= active.since + s.timeout
                    || s.collects_until().is_some_and(|at| cx.now >= at)
            })
        });
        self.request_boundaries(timed_out, cx);
        self.request_survivor_messages(cx);
        let mut blockers = self.repair.blockers(local);
        let Some(active) = &self.repair.active else { return };
        let Some(synchrony) = &active.synchrony else { return };
        if cx.now >= synchrony.gives_up_at(active.progress.at, &blockers, local) {
            return self.give_up(cx);
        }
        // The decider reports unresponsive members to GMS after one timeout, and the other
        // survivors only after two. The decider goes first because it creates the view that
        // replaces this one.
        let decides = active.rank(local) == 0;
        let (timeout, waited) = (synchrony.timeout, cx.now.since(active.progress.at));
        if waited >= if decides { timeout } else { timeout * 2 } {
            blockers.retain(|m| !active.is_receiving_from(*m, cx));
            cx.raise(Dir::Up, FlushEvent::ViewBlockedBy(blockers));
        }
        match active.step {
            RepairPhase::Reporting if decides => self.collect(cx),
            RepairPhase::Fetching { .. } => self.fetch(cx),
            RepairPhase::Reporting => self.send_report(cx),
        }
    }

    /// Delivers the decided messages of all survivors, including this member, once the decision is
    /// complete or has timed out. Returns whether the agreement covers all survivors.
    pub(super) fn deliver_survivor_sets(
        &mut self,
        active: &mut ActiveRepair,
        cx: &mut Cx<'_>,
    ) -> bool {
        if active.synchrony.is_none() {
            return true;
        }
        let is_decided = active.decided.is_some();
        let mut agreed = is_decided;
        let delivery_sets = active.decided.take().unwrap_or_default();
        for (m, delivery_set) in &delivery_sets {
            let Some(sender) = self.senders.get_mut(m) else { continue };
            self.counters.received += deliver_set(*m, &mut sender.window, delivery_set, cx);
            agreed &= sender.window.delivered() == delivery_set.upto;
        }
        self.deliver_lost_loopback(cx);
        // The agreement is complete if every other survivor has a delivery set. This member needs
        // no delivery set of its own: other survivors would have waited for its report, so the
        // delivery set can be absent only if there are none.
        let local = cx.local();
        let all = active
            .survivors
            .iter()
            .all(|m| *m == local || delivery_sets.iter().any(|(of, _)| of == m));
        // Detect a member that joined in a view that this member never installed, and multicast in
        // that view. The other survivors deliver those messages before the pending view. This
        // member cannot, because the sender is not in its current view, so it reports no agreement.
        let skipped_messages = delivery_sets.iter().any(|(m, delivery_set)| {
            active.view.contains(*m) && !cx.is_member(*m) && delivery_set.upto != 0
        });
        let of_survivors = delivery_sets.into_iter().filter(|(m, _)| active.view.contains(*m));
        // The others need the decision even if this member has given up on some of its messages.
        if is_decided {
            self.repair.survivor_sets = Some((active.view.id, of_survivors.collect()));
        }
        agreed && all && !skipped_messages
    }

    /// Opens the gate after a view is installed: delivers the held multicasts of others and sends
    /// this member's own.
    pub(in super::super) fn release_held_multicasts(&mut self, cx: &mut Cx<'_>) {
        let MulticastGate::Closed(waiting) = core::mem::take(&mut self.repair.gate) else { return };
        for (m, sender) in &mut self.senders {
            let (mut batch, mut oob) = (Batch::new(*m, true, false), Batch::new(*m, true, true));
            let window = &mut sender.window;
            while let Some(msg) = window.release() {
                let to = if msg.has(Flags::OOB) { &mut oob } else { &mut batch };
                to.push(msg.into());
            }
            // Gaps do not delay out-of-band messages.
            let mut n = window.delivered();
            while is_after(window.received(), n) {
                n = n.wrapping_add(1);
                if window.holds_oob(n)
                    && let Some(msg) = window.deliver_held(n)
                {
                    oob.push(msg.into());
                }
            }
            self.counters.received += (batch.len() + oob.len()) as u64;
            cx.deliver_up(oob);
            cx.deliver_up(batch);
        }
        for msg in waiting {
            self.send_released(msg, cx);
        }
        self.report_send_window_state(cx);
    }
}
