//! Checks reliable delivery: exactly once, in order and without gaps, between members that stay in
//! a common view.
//!
//! [`Invariant::SerialConsumption`] requires that callbacks for the ordered messages of one sender
//! do not overlap. Simulated applications have no callbacks and take their messages from one
//! stream, so the oracle checks that they take them in delivery order.
//!
//! The `validity` module checks that accepted messages arrive. A multicast that a transferred state
//! contains counts as delivered.

use super::transfers::{ViewFilter, in_stack_order};
use super::validity::Obligations;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::types::capabilities::is_rgroups;
use rgroups_core::{OpResult, Uuid, VecMap, View, ViewId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Checks the integrity, order and completeness of all deliveries. A message counts as never
/// delivered only in the phase [`AtRest`](crate::history::Phase::AtRest), because it may still be
/// in flight before then.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    check_with(h, &in_stack_order(h, ViewFilter::Installed), c)
}

/// Like [`check`], with the result of [`in_stack_order`] for the installed views.
pub(super) fn check_with(h: &History, installed: &History, c: &Conditions) -> Vec<Violation> {
    let mut found = Vec::new();
    for log in &member_logs(h) {
        found.extend(integrity(h, log));
        found.extend(fifo(h, log));
        found.extend(from_members_only(h, log));
        found.extend(unreliable_once(h, log, c));
        found.extend(consumed_in_order(h, log));
    }
    found.extend(never_retransmitted(h));
    // The addressees of a message depend on the views that the stacks installed, not on those that
    // the applications have seen.
    let h = installed;
    let (logs, accepted) = (member_logs(h), accepted(h));
    let obligations = Obligations::new(h, &logs, &accepted, c);
    found.extend(logs.iter().flat_map(|log| no_gap(h, log, &obligations)));
    found.extend(obligations.check(c));
    found.extend(super::cumulative_acks::check(h, &obligations));
    found
}

fn member_logs(h: &History) -> Vec<MemberLog> {
    h.all_incarnations().map(|member| MemberLog::of(h, member)).collect()
}

/// The views and deliveries of one incarnation.
pub(super) struct MemberLog {
    pub(super) incarnation: Incarnation,
    pub(super) id: Uuid,
    views: Vec<(usize, Arc<View>)>,
    pub(super) deliveries: Vec<Delivered>,
}

/// The delivery of one message to one member.
pub(super) struct Delivered {
    /// The history index of the delivery.
    pub(super) at: usize,
    pub(super) message: MessageId,
    from: Uuid,
    multicast: bool,
}

impl MemberLog {
    fn of(h: &History, incarnation: Incarnation) -> Self {
        let deliveries = h.entries_of(incarnation).filter_map(|(at, f)| match f.event {
            EventKind::Delivered { message, from, multicast } => {
                Some(Delivered { at, message, from, multicast })
            }
            _ => None,
        });
        MemberLog {
            incarnation,
            id: h.id(incarnation),
            views: h.views_of(incarnation),
            deliveries: deliveries.collect(),
        }
    }

    pub(super) fn view_at(&self, position: usize) -> Option<&Arc<View>> {
        let after = self.views.partition_point(|(i, _)| *i < position);
        after.checked_sub(1).map(|i| &self.views[i].1)
    }

    /// Returns the view that was installed before view `id`.
    pub(super) fn view_before(&self, id: ViewId) -> Option<ViewId> {
        let at = self.views.iter().position(|(_, v)| v.id == id)?;
        self.views.get(at.checked_sub(1)?).map(|(_, v)| v.id)
    }

    pub(super) fn views_between(&self, from: usize, to: usize) -> &[(usize, Arc<View>)] {
        let first = self.views.partition_point(|(i, _)| *i < from);
        let end = self.views.partition_point(|(i, _)| *i < to);
        &self.views[first..end.max(first)]
    }

    /// Returns the number of views installed before `position`.
    pub(super) fn views_before(&self, position: usize) -> usize {
        self.views.partition_point(|(i, _)| *i < position)
    }

    /// Returns whether `other` was in every view from history index `from` to `to`, with no merge
    /// in between.
    pub(super) fn stays_in_view_without_merge(&self, other: Uuid, from: usize, to: usize) -> bool {
        self.view_at(from).is_some_and(|v| v.contains(other))
            && self.views_between(from, to).iter().all(|(_, v)| v.contains(other) && !v.is_merge())
    }
}

/// Returns the messages that flow control admitted, with the history index of each admission. A
/// synchronous send returns later than its admission, so the history index of its start is used
/// instead.
fn accepted(h: &History) -> BTreeMap<MessageId, usize> {
    let mut sent = BTreeMap::new();
    let mut accepted = BTreeMap::new();
    for (i, f) in h.entries.iter().enumerate() {
        match &f.event {
            EventKind::Sent(m) => {
                sent.insert(*m, i);
            }
            EventKind::Resolved(m, OpResult::Sent) => {
                accepted.insert(*m, i);
            }
            EventKind::Resolved(m, OpResult::Synced(_)) => {
                accepted.extend(sent.get(m).map(|at| (*m, *at)));
            }
            _ => {}
        }
    }
    accepted
}

pub(super) fn violation(
    h: &History,
    invariant: Invariant,
    at: Incarnation,
    m: MessageId,
    why: &str,
) -> Violation {
    let sender = h.name(h.message(m).sender);
    Violation::new(invariant, format!("#{} of {sender} at {}: {why}", m.0, h.name(at)))
}

/// [`Invariant::Integrity`]: a delivered message is exactly as it was sent, and is delivered only
/// once, even across an exclusion.
fn integrity(h: &History, log: &MemberLog) -> Vec<Violation> {
    let mut found = Vec::new();
    for (_, f) in h.entries_of(log.incarnation) {
        if let EventKind::CorruptMessage { from, why } = &f.event {
            let text = format!(
                "{} received a corrupt message from {}: {why}",
                h.name(log.incarnation),
                h.name_of(*from)
            );
            found.push(Violation::new(Invariant::Integrity, text));
        }
    }
    let mut seen = BTreeSet::new();
    tally::checked(Invariant::Integrity, log.deliveries.len());
    for d in &log.deliveries {
        let sent = h.message(d.message);
        let mut report =
            |why| found.push(violation(h, Invariant::Integrity, log.incarnation, d.message, why));
        if h.id(sent.sender) != d.from {
            report("delivered with the wrong sender");
        }
        if d.multicast != sent.to.is_none() || sent.to.is_some() && !sent.is_addressed_to(log.id) {
            report("delivered to the wrong destination");
        }
        if sent.sender == log.incarnation && sent.to.is_none() && !sent.loopback {
            report("delivered to its sender although loopback is off");
        }
        if sent.reliable && !seen.insert(d.message) {
            report("delivered twice");
        }
    }
    found
}

/// [`Invariant::FifoOrder`]: the ordered multicasts of one sender, and its ordered unicasts, are
/// each delivered in FIFO order.
fn fifo(h: &History, log: &MemberLog) -> Vec<Violation> {
    let mut last: VecMap<(Uuid, bool), &Delivered> = VecMap::new();
    let mut found = Vec::new();
    for d in log.deliveries.iter().filter(|d| h.message(d.message).ordered) {
        if let Some(before) = last.insert((d.from, d.multicast), d)
            && tally::violates(Invariant::FifoOrder, before.message <= d.message, None)
        {
            let why = format!("delivered after #{}", before.message.0);
            found.push(violation(h, Invariant::FifoOrder, log.incarnation, d.message, &why));
        }
    }
    found
}

/// [`Invariant::SenderInView`]: only messages of members of the current view are delivered.
fn from_members_only(h: &History, log: &MemberLog) -> Vec<Violation> {
    tally::checked(Invariant::SenderInView, log.deliveries.len());
    let from_non_members =
        log.deliveries.iter().filter(|d| !log.view_at(d.at).is_some_and(|v| v.contains(d.from)));
    from_non_members
        .map(|d| {
            let text = "its sender is not in the view";
            violation(h, Invariant::SenderInView, log.incarnation, d.message, text)
        })
        .collect()
}

/// [`Invariant::NoGaps`]: between two messages delivered in one epoch (a period in which the sender
/// stays in the view, with no merge), no message sent in that epoch is missing. If only the sender has seen a
/// separation, the receiver must have been told of the loss.
fn no_gap(h: &History, log: &MemberLog, obligations: &Obligations<'_>) -> Vec<Violation> {
    let mut last: VecMap<(Uuid, bool), &Delivered> = VecMap::new();
    let mut found = Vec::new();
    for d in log.deliveries.iter().filter(|d| h.message(d.message).ordered) {
        let Some(before) = last.insert((d.from, d.multicast), d) else { continue };
        let separated = !log.stays_in_view_without_merge(d.from, before.at, d.at);
        tally::checked(Invariant::NoGaps, usize::from(!separated));
        // Look for a message with an id between the two deliveries that belongs to the same
        // ordered stream and was accepted for sending. It was skipped, unless a transferred state
        // contains it.
        let missing = (before.message.0 + 1..d.message.0).map(MessageId).find(|m| {
            let sent = h.message(*m);
            sent.ordered
                && h.id(sent.sender) == d.from
                && if d.multicast { sent.to.is_none() } else { sent.is_addressed_to(log.id) }
                && (sent.sender != log.incarnation || sent.loopback || sent.to.is_some())
                && obligations.accepted.get(m).is_some_and(|at| {
                    let exemption = if separated {
                        Some(Exemption::SeparatedMembers)
                    } else {
                        obligations.exemption(*m, log.incarnation, *at, d.at).filter(|exemption| {
                            *exemption != Exemption::SeparatedMembers
                                || !lacks_report_of_loss(h, log, before, d)
                        })
                    };
                    let seen = obligations.transfers.seen_at(log.incarnation, d.at);
                    let exemption =
                        exemption.or(obligations.transfers.exemption(log.incarnation, *m, seen));
                    let covered = obligations.transfers.covers(log.incarnation, *m, seen);
                    !covered && tally::violates(Invariant::NoGaps, false, exemption)
                })
        });
        if let Some(m) = missing {
            let why = format!("skipped between #{} and #{}", before.message.0, d.message.0);
            found.push(violation(h, Invariant::NoGaps, log.incarnation, m, &why));
        }
    }
    found
}

/// Returns whether the application was not told of a loss between two deliveries of one sender. Only rgroups
/// members exchange such reports.
fn lacks_report_of_loss(h: &History, log: &MemberLog, before: &Delivered, d: &Delivered) -> bool {
    let mut between =
        h.entries_of(log.incarnation).filter(|(at, _)| (before.at..d.at).contains(at));
    is_rgroups(log.id)
        && is_rgroups(d.from)
        && !between.any(|(_, entry)| matches!(entry.event, EventKind::Dropped(of) if of == d.from))
}

/// [`Invariant::UnreliableOnce`]: an unreliable message is delivered at most once, unless the
/// network duplicated it. It has no seqno by which a duplicate could be detected.
fn unreliable_once(h: &History, log: &MemberLog, c: &Conditions) -> Vec<Violation> {
    let exemption = c.duplication.then_some(Exemption::UnreliableDuplicates);
    let mut seen = BTreeSet::new();
    let unreliable = log.deliveries.iter().filter(|d| !h.message(d.message).reliable);
    let repeated = unreliable
        .filter(|d| tally::violates(Invariant::UnreliableOnce, seen.insert(d.message), exemption));
    repeated
        .map(|d| {
            let text = "unreliable message delivered twice";
            violation(h, Invariant::UnreliableOnce, log.incarnation, d.message, text)
        })
        .collect()
}

/// [`Invariant::UnreliableOnce`]: an unreliable message is never retransmitted.
fn never_retransmitted(h: &History) -> Vec<Violation> {
    let repeated = h.entries.iter().filter_map(|f| match f.event {
        EventKind::UnreliableRepeated(m) => Some((f.incarnation?, m)),
        _ => None,
    });
    repeated
        .map(|(incarnation, m)| {
            let text = "unreliable message retransmitted";
            violation(h, Invariant::UnreliableOnce, incarnation, m, text)
        })
        .collect()
}

/// [`Invariant::SerialConsumption`]: the application takes the ordered multicasts of one sender,
/// and its ordered unicasts, each in delivery order.
fn consumed_in_order(h: &History, log: &MemberLog) -> Vec<Violation> {
    let mut waiting: VecMap<(Uuid, bool), VecDeque<MessageId>> = VecMap::new();
    let mut found = Vec::new();
    for (_, f) in h.entries_of(log.incarnation) {
        match f.event {
            EventKind::Delivered { message, from, multicast } if h.message(message).ordered => {
                waiting.entry((from, multicast)).or_default().push_back(message);
            }
            EventKind::Consumed(m) if h.message(m).ordered => {
                let sent = h.message(m);
                let queue = waiting.get_mut(&(h.id(sent.sender), sent.to.is_none()));
                let holds = queue.and_then(VecDeque::pop_front) == Some(m);
                if tally::violates(Invariant::SerialConsumption, holds, None) {
                    let text = "consumed out of delivery order";
                    found.push(violation(
                        h,
                        Invariant::SerialConsumption,
                        log.incarnation,
                        m,
                        text,
                    ));
                }
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::history::Phase;

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h, &conditions()))
    }

    #[test]
    fn message_delivered_everywhere_passes() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, None);
        for incarnation in [A, B, C] {
            deliver(&mut h, incarnation, m);
        }
        phase(&mut h, Phase::AtRest);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn duplicate_delivery_violates_integrity() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, Some(B));
        deliver(&mut h, B, m);
        deliver(&mut h, B, m);
        assert!(found(&h).contains(&Invariant::Integrity));
    }

    #[test]
    fn delivery_to_wrong_member_violates_integrity() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, Some(B));
        deliver(&mut h, C, m);
        assert_eq!(found(&h), [Invariant::Integrity]);
    }

    #[test]
    fn reordered_delivery_violates_fifo_order() {
        let mut h = three_members_in_one_view();
        let (m1, m2) = (send(&mut h, A, None), send(&mut h, A, None));
        deliver(&mut h, B, m2);
        deliver(&mut h, B, m1);
        assert_eq!(found(&h), [Invariant::FifoOrder]);
    }

    #[test]
    fn out_of_band_messages_have_no_order() {
        let mut h = three_members_in_one_view();
        let (m1, m2) = (send(&mut h, A, None), send(&mut h, A, None));
        h.messages.iter_mut().for_each(|m| m.ordered = false);
        deliver(&mut h, B, m2);
        deliver(&mut h, B, m1);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn skipped_message_violates_no_gaps() {
        let mut h = three_members_in_one_view();
        let (m1, _, m3) = (send(&mut h, A, None), send(&mut h, A, None), send(&mut h, A, None));
        deliver(&mut h, B, m1);
        deliver(&mut h, B, m3);
        assert_eq!(found(&h), [Invariant::NoGaps]);
    }

    #[test]
    fn message_sent_while_excluded_may_be_skipped_after_a_report() {
        let mut h = three_members_in_one_view();
        let held = send(&mut h, A, Some(B));
        install(&mut h, B, 4, B, &[B, C]);
        let lost = send(&mut h, A, Some(B));
        let mut merged = view(5, A, &[A, B, C]);
        merged.subgroups = vec![view(3, A, &[A]), view(4, B, &[B, C])].into();
        for incarnation in [A, B, C] {
            push(&mut h, incarnation, EventKind::View(Arc::new(merged.clone())));
        }
        deliver(&mut h, B, held);
        let _ = lost;
        let next = send(&mut h, A, Some(B));
        let mut unreported = h.clone();
        deliver(&mut unreported, B, next);
        assert_eq!(found(&unreported), [Invariant::NoGaps]);
        push(&mut h, B, EventKind::Dropped(id(A)));
        deliver(&mut h, B, next);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn delivery_from_excluded_member_violates_sender_in_view() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, C, None);
        install(&mut h, A, 4, A, &[A, B]);
        deliver(&mut h, A, m);
        assert_eq!(found(&h), [Invariant::SenderInView]);
    }

    #[test]
    fn duplicate_unreliable_delivery_violates_unreliable_once() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, Some(B));
        (h.messages[0].ordered, h.messages[0].reliable) = (false, false);
        deliver(&mut h, B, m);
        deliver(&mut h, B, m);
        assert_eq!(found(&h), [Invariant::UnreliableOnce]);
    }

    #[test]
    fn retransmitted_unreliable_message_violates_unreliable_once() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, Some(B));
        push(&mut h, A, EventKind::UnreliableRepeated(m));
        assert_eq!(found(&h), [Invariant::UnreliableOnce]);
    }

    #[test]
    fn out_of_order_consumption_violates_serial_consumption() {
        let mut h = three_members_in_one_view();
        let (m1, m2) = (send(&mut h, A, Some(B)), send(&mut h, A, Some(B)));
        deliver(&mut h, B, m1);
        deliver(&mut h, B, m2);
        push(&mut h, B, EventKind::Consumed(m2));
        assert_eq!(found(&h), [Invariant::SerialConsumption]);
    }
}
