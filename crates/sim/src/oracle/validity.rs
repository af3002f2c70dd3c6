//! Checks validity: an accepted message reaches every member that stays in a view with its sender,
//! by delivery or in a transferred state.
//!
//! The message arrives within ten retransmission rounds after the last fault, wait for credit or
//! state transfer that could delay it. In any case it arrives before the run is [at
//! rest](crate::history::Phase::AtRest).

use super::delivery::{MemberLog, violation};
use super::faults::{Faults, index_after, run_lasted_until};
use super::time_bounds::TimeBounds;
use super::timeliness::TAIL_REPAIR;
use super::transfers::Transfers;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId, Phase};
use rgroups_core::{Duration, Time, Trace, Uuid, VecMap, View};
use std::collections::BTreeMap;

/// A period in which a send queue of a member waited for credit.
pub(super) struct CreditWait {
    /// The blocked sender.
    of: Incarnation,
    from: Time,
    to: Time,
}

impl CreditWait {
    pub(super) fn overlaps(&self, of: Incarnation, from: Time, to: Time) -> bool {
        self.of == of && self.from <= to && self.to >= from
    }
}

/// Returns the waits for credit. Each `Unblocked` ends the member's oldest open wait, so together
/// they last from its first blocked queue to its last unblocked one.
pub(super) fn credit_waits(h: &History) -> Vec<CreditWait> {
    let mut credit_waits: Vec<CreditWait> = Vec::new();
    for f in &h.entries {
        let (Some(of), EventKind::Trace(t)) = (f.incarnation, &f.event) else { continue };
        match t {
            Trace::Blocked { .. } => {
                credit_waits.push(CreditWait { of, from: f.at, to: Time(u64::MAX) })
            }
            Trace::Unblocked { .. } => {
                let open = credit_waits.iter_mut().find(|w| w.of == of && w.to == Time(u64::MAX));
                if let Some(w) = open {
                    w.to = f.at;
                }
            }
            _ => {}
        }
    }
    credit_waits
}

/// A member's report that it may have delivered other last multicasts of a member than its peers.
struct Disagreement {
    by: Incarnation,
    of: Uuid,
    /// The history index of the report.
    at: usize,
}

/// Returns the reported disagreements. `FlushIncomplete` names the members. `NotSynchronous` applies
/// to those that its view removes or reunites, and to a sequencer that it replaces.
fn disagreements(h: &History) -> Vec<Disagreement> {
    let mut found = Vec::new();
    for (at, entry) in h.entries.iter().enumerate() {
        let (Some(by), EventKind::Trace(trace)) = (entry.incarnation, &entry.event) else {
            continue;
        };
        match trace {
            Trace::FlushIncomplete { of } => {
                found.extend(of.iter().map(|&of| Disagreement { by, of, at }));
            }
            Trace::NotSynchronous { view } => {
                let views = h.views_of(by);
                let change = views.windows(2).find(|pair| pair[1].1.id == *view);
                let Some([(_, previous), (_, next)]) = change else { continue };
                for &of in previous.members.iter() {
                    let continues = next.contains(of) && next.from_same_view(h.id(by), of);
                    let is_replaced = of == previous.coordinator() && of != next.coordinator();
                    if !continues || is_replaced {
                        found.push(Disagreement { by, of, at });
                    }
                }
            }
            _ => {}
        }
    }
    found
}

/// A sender and its destinations; `None` for multicasts.
type Stream<'a> = (Incarnation, Option<&'a [Uuid]>);

/// The delivery obligations of a run: which members must receive each message.
pub(super) struct Obligations<'a> {
    h: &'a History,
    logs: &'a [MemberLog],
    /// The history index at which each message was accepted.
    pub(super) accepted: &'a BTreeMap<MessageId, usize>,
    pub(super) transfers: Transfers,
    /// The history index at which each message was first delivered to each member.
    delivered: BTreeMap<(Incarnation, MessageId), usize>,
    /// The history index at which each member began to leave or crashed.
    departures: Vec<Option<usize>>,
    disagreements: Vec<Disagreement>,
    /// The first and last ordered message of each sender and destination.
    streams: BTreeMap<Stream<'a>, (MessageId, MessageId)>,
    /// Whether multicasts go through the sequencer.
    in_total_order: bool,
}

impl<'a> Obligations<'a> {
    pub(super) fn new(
        h: &'a History,
        logs: &'a [MemberLog],
        accepted: &'a BTreeMap<MessageId, usize>,
        c: &Conditions,
    ) -> Self {
        let mut delivered = BTreeMap::new();
        for log in logs {
            for d in &log.deliveries {
                delivered.entry((log.incarnation, d.message)).or_insert(d.at);
            }
        }
        let mut streams = BTreeMap::new();
        for m in accepted.keys().filter(|m| h.message(**m).ordered) {
            let sent = h.message(*m);
            streams.entry((sent.sender, sent.to.as_deref())).or_insert((*m, *m)).1 = *m;
        }
        Self {
            h,
            logs,
            accepted,
            transfers: Transfers::of(h),
            delivered,
            departures: h.all_incarnations().map(|member| h.departure_of(member)).collect(),
            disagreements: disagreements(h),
            streams,
            in_total_order: c.ordered,
        }
    }

    /// Checks that accepted messages are delivered in time, including those of a member that
    /// leaves.
    pub(super) fn check(&self, c: &Conditions) -> Vec<Violation> {
        let mut found = Vec::new();
        if let Some(at_rest_index) = self.h.phase(Phase::AtRest) {
            found.extend(self.undelivered_at_rest(at_rest_index));
            found.extend(self.lost_in_leaves(at_rest_index));
        }
        if let Some(bounds) = &c.bounds {
            found.extend(self.late_deliveries(&Faults::of(self.h), bounds));
        }
        found
    }

    fn undelivered_at_rest(&self, at_rest_index: usize) -> Vec<Violation> {
        let crashed = |member: Incarnation| {
            let departure = self.departures[member.0].filter(|at| *at < at_rest_index);
            departure.map(|at| matches!(self.h.entries[at].event, EventKind::Died { .. }))
        };
        let mut found = Vec::new();
        for (m, at) in self.accepted.iter().filter(|(_, at)| **at < at_rest_index) {
            let crash = match crashed(self.h.message(*m).sender) {
                Some(true) => Some(Exemption::CrashedSender),
                // The sender left: see `lost_in_leaves`.
                Some(false) => continue,
                None => None,
            };
            let invariant = self.invariant_of(*m, *at);
            for to in self.addressees(*m, *at).filter(|to| self.is_present(*to, at_rest_index)) {
                let exemption = crash.or_else(|| self.exemption(*m, to, *at, at_rest_index));
                if tally::violates(invariant, self.has(to, *m, at_rest_index), exemption) {
                    found.push(violation(self.h, invariant, to, *m, "never delivered"));
                }
            }
        }
        found
    }

    /// [`Invariant::CleanLeave`]: the messages that a member had accepted when it closed arrive
    /// too, unless the close reports otherwise.
    fn lost_in_leaves(&self, at_rest_index: usize) -> Vec<Violation> {
        let h = self.h;
        let close = |incarnation: Incarnation| {
            let leave_began = self.departures[incarnation.0].filter(|at| *at < at_rest_index)?;
            let end = h.end_of(incarnation)?;
            let reported = h
                .entries_of(incarnation)
                .any(|(_, f)| matches!(f.event, EventKind::Undelivered(_)));
            // The way in which the member ended decides whether it may lose messages. A crash
            // without a preceding leave is checked in `undelivered_at_rest` instead.
            let exemption = match h.entries[end].event {
                EventKind::Left { confirmed } => {
                    (reported || !confirmed).then_some(Exemption::IncompleteClose)
                }
                _ if end == leave_began => return None,
                _ => Some(Exemption::CrashedSender),
            };
            Some((incarnation, (leave_began, end, exemption)))
        };
        let closes: VecMap<Incarnation, _> = h.all_incarnations().filter_map(close).collect();
        let mut found = Vec::new();
        for (m, at) in self.accepted {
            let sent = h.message(*m);
            let Some((leave_began, end, exemption)) = closes.get(&sent.sender) else { continue };
            // The outcome of a synchronous send already lists the members that lack the message.
            if sent.sync.is_some() || at > leave_began {
                continue;
            }
            let sender = &self.logs[sent.sender.0];
            for to in self.addressees(*m, *at).filter(|to| self.is_present(*to, at_rest_index)) {
                let to = &self.logs[to.0];
                let reaches =
                    |s: &Incarnation| self.logs[s.0].stays_in_view_without_merge(to.id, *at, *end);
                let connected = stay_in_common_views(sender, to, *at, *leave_began)
                    && self.senders(*m, *at, *end).iter().all(reaches);
                let exemption = exemption.or((!connected).then_some(Exemption::SeparatedMembers));
                let exemption = exemption
                    .or_else(|| self.lost_in_transit(*m, to.incarnation, *at, at_rest_index));
                let holds = self.has(to.incarnation, *m, at_rest_index);
                if tally::violates(Invariant::CleanLeave, holds, exemption) {
                    let text = "lost in a leave and not reported";
                    found.push(violation(h, Invariant::CleanLeave, to.incarnation, *m, text));
                }
            }
        }
        found
    }

    /// Checks the delivery deadline, which starts when flow control admits the message. It restarts
    /// after each fault, each wait for credit (a fragment may still be queued) and each state
    /// transfer of the receiver.
    fn late_deliveries(&self, faults: &Faults, bounds: &TimeBounds) -> Vec<Violation> {
        // A member that was recently paused or unreachable has a backlog, so each fault is extended
        // by this time.
        const RECOVERY: Duration = Duration::from_secs(1);
        let h = self.h;
        let credit_waits = credit_waits(h);
        let time =
            |history_index: usize| h.entries.get(history_index).map_or(Time(u64::MAX), |f| f.at);
        let mut found = Vec::new();
        for (m, accepted) in self.accepted {
            let (at, sent) = (h.entries[*accepted].at, h.message(*m));
            let allowed = bounds.delivery(sent.to.is_none());
            // If the fault hit the sequencer, the message also waits for the view change that
            // replaces the sequencer.
            let recovery = match self.goes_through_sequencer(*m) {
                true => RECOVERY + bounds.view_change() + TAIL_REPAIR,
                false => RECOVERY,
            };
            let senders = self.senders(*m, *accepted, h.entries.len());
            let credit_waits =
                credit_waits.iter().filter(|w| senders.contains(&w.of)).map(|w| (w.from, w.to));
            let faults = faults.spans().iter().map(|s| (s.from, s.to + recovery));
            let delays: Vec<(Time, Time)> =
                credit_waits.chain(faults).filter(|d| d.1 >= at).collect();
            for to in self.addressees(*m, *accepted) {
                let fetches = self.transfers.fetches_of(to).map(|f| (time(f.start), time(f.end)));
                let deadline =
                    extended_deadline(at, allowed, delays.iter().copied().chain(fetches));
                let end = index_after(h, deadline);
                let present = self.is_present(sent.sender, end) && self.is_present(to, end);
                if !present || !run_lasted_until(h, deadline) {
                    continue;
                }
                let exemption = self.exemption(*m, to, *accepted, end);
                if tally::violates(Invariant::DeliveryTime, self.has(to, *m, end), exemption) {
                    let text =
                        format!("sent at {at}, not delivered within {allowed:?} (by {deadline})");
                    found.push(violation(h, self.invariant_of(*m, *accepted), to, *m, &text));
                }
            }
        }
        found
    }

    fn goes_through_sequencer(&self, m: MessageId) -> bool {
        let sent = self.h.message(m);
        self.in_total_order && sent.to.is_none() && sent.ordered
    }

    /// Returns the members whose flow control can delay `m`: its sender and, with total order, the
    /// sequencers.
    fn senders(&self, m: MessageId, from: usize, to: usize) -> Vec<Incarnation> {
        let sent = self.h.message(m);
        let mut senders = vec![sent.sender];
        if self.goes_through_sequencer(m) {
            senders.extend(self.sequencers(sent.sender, from, to));
        }
        senders
    }

    /// Returns the sequencer of each view that `member` was in from history index `from` to `to`.
    fn sequencers(
        &self,
        member: Incarnation,
        from: usize,
        to: usize,
    ) -> impl Iterator<Item = Incarnation> {
        let log = &self.logs[member.0];
        let later = log.views_between(from, to).iter().map(|(_, v)| v);
        let views = log.view_at(from).into_iter().chain(later);
        views.filter_map(|v| self.h.incarnation_of(v.coordinator()))
    }

    /// Returns the addressees of a reliable message, among the members of the sender's view when it
    /// was accepted.
    pub(super) fn addressees(
        &self,
        m: MessageId,
        accepted: usize,
    ) -> impl Iterator<Item = Incarnation> {
        let sent = self.h.message(m);
        let sender = &self.logs[sent.sender.0];
        let view = sender.view_at(accepted).filter(|_| sent.reliable);
        let members = view.into_iter().flat_map(|v| v.members.iter().copied());
        let wanted = members.filter(move |id| match sent.to {
            Some(_) => sent.is_addressed_to(*id),
            None => *id != sender.id || sent.loopback,
        });
        wanted.filter_map(|id| self.h.incarnation_of(id))
    }

    fn is_present(&self, incarnation: Incarnation, history_index: usize) -> bool {
        self.departures[incarnation.0].is_none_or(|at| at > history_index)
    }

    /// Returns whether `to` had `m` before history index `end`.
    pub(super) fn has(&self, to: Incarnation, m: MessageId, end: usize) -> bool {
        self.delivered.get(&(to, m)).is_some_and(|at| *at < end)
            || self.transfers.covers(to, m, end)
    }

    /// Returns the exemption under which `to` may lack `m` at history index `end`.
    pub(super) fn exemption(
        &self,
        m: MessageId,
        to: Incarnation,
        accepted: usize,
        end: usize,
    ) -> Option<Exemption> {
        let sender = &self.logs[self.h.message(m).sender.0];
        match stay_in_common_views(sender, &self.logs[to.0], accepted, end) {
            true => self.lost_in_transit(m, to, accepted, end),
            false => Some(Exemption::SeparatedMembers),
        }
    }

    /// Returns the exemption under which `m` may be lost although `to` stayed in a view with its
    /// sender.
    fn lost_in_transit(
        &self,
        m: MessageId,
        to: Incarnation,
        from: usize,
        end: usize,
    ) -> Option<Exemption> {
        self.lost_after_ordering(m, to, from, end).or_else(|| self.transfers.exemption(to, m, end))
    }

    /// Returns the exemption under which `to` may miss a message that a sequencer has ordered.
    ///
    /// `to` or the sender must have reported a disagreement at the end of that sequencer's term, or
    /// `to` at the removal of the sender. A message that was never ordered is not exempt, because
    /// its sender must forward it again.
    fn lost_after_ordering(
        &self,
        m: MessageId,
        to: Incarnation,
        from: usize,
        end: usize,
    ) -> Option<Exemption> {
        if !self.goes_through_sequencer(m) || self.disagreements.is_empty() {
            return None;
        }
        let h = self.h;
        let sent = h.message(m);
        let reported = |by: Incarnation, of: Incarnation| {
            let mut reports = self.disagreements.iter();
            reports.any(|d| d.by == by && d.of == h.id(of) && (from..end).contains(&d.at))
        };
        let mut sequencers = self.sequencers(sent.sender, from, end);
        let exemption = if sequencers.any(|s| reported(to, s) || reported(sent.sender, s)) {
            Exemption::LostSequencerTail
        } else if reported(to, sent.sender) {
            Exemption::OrderedInSkippedView
        } else {
            return None;
        };
        // Without loopback, the history does not show that a message has returned to its sender.
        let may_be_ordered =
            !sent.loopback || h.all_incarnations().any(|member| self.has(member, m, usize::MAX));
        may_be_ordered.then_some(exemption)
    }

    /// Returns the invariant that covers `m`:
    /// - [`Invariant::OobDelivery`] for an out-of-band message.
    /// - [`Invariant::FirstDelivery`] for the first message to its destination, if sent in the
    ///   sender's first view.
    /// - [`Invariant::LastDelivery`] for the last message, whose loss no later message reveals.
    /// - [`Invariant::Delivery`] otherwise.
    fn invariant_of(&self, m: MessageId, accepted: usize) -> Invariant {
        let sent = self.h.message(m);
        let in_first_view = self.logs[sent.sender.0].views_before(accepted) == 1;
        match self.streams.get(&(sent.sender, sent.to.as_deref())).filter(|_| sent.ordered) {
            None => Invariant::OobDelivery,
            Some((first, _)) if *first == m && in_first_view => Invariant::FirstDelivery,
            Some((_, last)) if *last == m => Invariant::LastDelivery,
            Some(_) => Invariant::Delivery,
        }
    }
}

/// Returns the end of a period of length `allowed` that starts at `from` and restarts at the end of
/// each delay that overlaps it.
fn extended_deadline(
    from: Time,
    allowed: Duration,
    delays: impl Iterator<Item = (Time, Time)>,
) -> Time {
    let mut delays: Vec<(Time, Time)> = delays.collect();
    delays.sort_unstable();
    delays.into_iter().fold(from + allowed, |deadline, (begins, ends)| match begins <= deadline {
        true => deadline.max(ends + allowed),
        false => deadline,
    })
}

/// Returns whether `s` and `p` are in common views from history index `from` to `to`, with no merge
/// that reunites them. This includes the case that `p` is already in the view of `s` and is about
/// to install it.
pub(super) fn stay_in_common_views(s: &MemberLog, p: &MemberLog, from: usize, to: usize) -> bool {
    if s.incarnation == p.incarnation {
        return s.views_between(from, to).iter().all(|(_, v)| v.contains(s.id));
    }
    // A merge implies a separation, unless both members entered it from the same view. A member
    // that had yet to install its partition's view when the merged view arrived still belonged to
    // that partition.
    let separated = |v: &View| {
        v.is_merge()
            && (s.view_before(v.id) != p.view_before(v.id) || !v.from_same_view(s.id, p.id))
    };
    let stays_in_views = |log: &MemberLog, other: Uuid, since: usize| {
        log.views_between(since, to).iter().all(|(_, v)| v.contains(other) && !separated(v))
    };
    let Some(sender_view) = s.view_at(from).filter(|v| v.contains(p.id)) else { return false };
    let joined = match p.view_at(from) {
        Some(v) if v.contains(s.id) => true,
        Some(v) => v.id.id < sender_view.id.id && !p.views_between(from, to).is_empty(),
        None => !p.views_between(from, to).is_empty(),
    };
    joined && stays_in_views(s, p.id, from) && stays_in_views(p, s.id, from)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    fn found(h: &History) -> Vec<Invariant> {
        names(&super::super::delivery::check(h, &conditions()))
    }

    fn at_rest(h: &mut History) {
        phase(h, Phase::AtRest);
    }

    /// Returns a history in which A, B and C are in their second view, so that no message counts as
    /// the first after a join.
    fn settled() -> History {
        let mut h = three_started_nodes();
        for (n, incarnation) in [(2, A), (2, B), (2, C)] {
            install(&mut h, incarnation, n, A, &[A, B, C]);
        }
        for incarnation in [A, B, C] {
            install(&mut h, incarnation, 3, A, &[A, B, C]);
        }
        h
    }

    #[test]
    fn unreported_loss_in_a_leave_violates_clean_leave() {
        for (is_reported, violated) in [(false, &[Invariant::CleanLeave][..]), (true, &[])] {
            let mut h = three_members_in_one_view();
            send(&mut h, A, Some(B));
            push(&mut h, A, EventKind::LeaveRequested);
            if is_reported {
                push(&mut h, A, EventKind::Undelivered(vec![id(B)]));
            }
            push(&mut h, A, EventKind::Left { confirmed: true });
            phase(&mut h, Phase::AtRest);
            assert_eq!(found(&h), violated);
        }
    }

    #[test]
    fn undelivered_message_violates_delivery() {
        let mut h = settled();
        let (m, later) = (send(&mut h, A, None), send(&mut h, A, None));
        for (incarnation, m) in [(A, m), (A, later), (B, m), (B, later), (C, later)] {
            deliver(&mut h, incarnation, m);
        }
        at_rest(&mut h);
        assert_eq!(found(&h), [Invariant::Delivery]);
    }

    #[test]
    fn undelivered_last_message_violates_last_delivery() {
        let mut h = settled();
        let (m, last) = (send(&mut h, A, Some(B)), send(&mut h, A, Some(B)));
        deliver(&mut h, B, m);
        let _ = last;
        at_rest(&mut h);
        assert_eq!(found(&h), [Invariant::LastDelivery]);
    }

    #[test]
    fn undelivered_first_message_violates_first_delivery() {
        let mut h = three_members_in_one_view();
        let (first, m) = (send(&mut h, A, None), send(&mut h, A, None));
        for (incarnation, m) in [(A, first), (A, m), (B, first), (B, m), (C, m)] {
            deliver(&mut h, incarnation, m);
        }
        at_rest(&mut h);
        assert_eq!(found(&h), [Invariant::FirstDelivery]);
    }

    #[test]
    fn lost_oob_message_violates_oob_delivery() {
        let mut h = three_members_in_one_view();
        send(&mut h, A, Some(B));
        h.messages[0].ordered = false;
        at_rest(&mut h);
        assert_eq!(found(&h), [Invariant::OobDelivery]);
    }

    #[test]
    fn lost_unreliable_message_passes() {
        let mut h = three_members_in_one_view();
        send(&mut h, A, Some(B));
        (h.messages[0].ordered, h.messages[0].reliable) = (false, false);
        at_rest(&mut h);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn late_last_message_without_a_fault_violates_last_delivery() {
        for (fault, expected) in [(false, [Invariant::LastDelivery].as_slice()), (true, &[])] {
            let mut h = settled();
            let (first, last) = (send(&mut h, A, Some(B)), send(&mut h, A, Some(B)));
            deliver(&mut h, B, first);
            if fault {
                push(&mut h, B, EventKind::Paused(true));
            }
            push_at(&mut h, Time(30_000_000_000), Some(B), EventKind::ConsumptionRate(None));
            deliver(&mut h, B, last);
            at_rest(&mut h);
            assert_eq!(found(&h), expected);
        }
    }

    #[test]
    fn wait_for_credit_extends_the_delivery_deadline() {
        use rgroups_core::Pool;
        let mut h = settled();
        let by = vec![id(B)];
        push(&mut h, A, EventKind::Trace(Trace::Blocked { pool: Pool::Unicast, by }));
        let m = send(&mut h, A, Some(B));
        push_at(&mut h, Time(30_000_000_000), Some(B), EventKind::ConsumptionRate(None));
        push(&mut h, A, EventKind::Trace(Trace::Unblocked { pool: Pool::Unicast }));
        deliver(&mut h, B, m);
        at_rest(&mut h);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn excluded_member_may_lack_a_message() {
        let mut h = three_members_in_one_view();
        send(&mut h, A, Some(B));
        install(&mut h, A, 4, A, &[A, C]);
        at_rest(&mut h);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn other_subgroup_may_lack_messages_from_before_a_merge() {
        for (partitions, expected) in [
            ([&[A][..], &[B, C][..]], [].as_slice()),
            ([&[A, B][..], &[C][..]], &[Invariant::LastDelivery]),
        ] {
            let mut h = three_members_in_one_view();
            let (first, m) = (send(&mut h, A, Some(B)), send(&mut h, A, Some(B)));
            deliver(&mut h, B, first);
            let mut merged = view(5, A, &[A, B, C]);
            merged.subgroups = partitions.map(|p| view(3 + u64::from(p[0] != A), p[0], p)).into();
            for incarnation in [A, B, C] {
                push(&mut h, incarnation, EventKind::View(std::sync::Arc::new(merged.clone())));
            }
            at_rest(&mut h);
            let _ = m;
            assert_eq!(found(&h), expected);
        }
    }

    #[test]
    fn message_sent_before_joiner_installs_view_is_due() {
        let mut h = three_started_nodes();
        install(&mut h, A, 1, A, &[A, B]);
        send(&mut h, A, Some(B));
        install(&mut h, B, 1, A, &[A, B]);
        at_rest(&mut h);
        assert_eq!(found(&h), [Invariant::FirstDelivery]);
    }
}
