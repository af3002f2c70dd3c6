//! Checks that a sequencer change loses and duplicates no message, and delays no send for long.
//!
//! The reliable delivery invariants apply to totally ordered messages too, and ensure that messages
//! in flight arrive. [`Invariant::SequencerFailover`] adds two properties:
//! - No message is delivered twice, even if its sender was excluded and has returned.
//! - Members that move together to a view with a new sequencer have delivered the same part of the
//!   old sequencer's stream, regardless of which members sent the messages.

use super::faults::{Faults, run_lasted_until};
use super::synchrony::sending_views;
use super::timeliness::TAIL_REPAIR;
use super::transfers::Transfers;
use super::{Conditions, Exemption, Invariant, Violation, delivery, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::{Time, Trace, View, ViewId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Checks every sequencer change for lost or duplicated messages and delayed sends.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut found: Vec<Violation> =
        h.all_incarnations().flat_map(|member| duplicate_deliveries(h, member)).collect();
    let mut by_views: BTreeMap<(ViewId, ViewId), Vec<Transition>> = BTreeMap::new();
    for p in h.all_incarnations().flat_map(|member| transitions(h, member)) {
        by_views.entry((p.view.id, p.next.id)).or_default().push(p);
    }
    let sending_views = sending_views(h);
    let transfers = Transfers::of(h);
    for group in by_views.values() {
        for (i, a) in group.iter().enumerate() {
            let differs = |b| difference(h, a, b, &sending_views, &transfers);
            found.extend(group[i + 1..].iter().find_map(differs));
        }
    }
    found.extend(delayed_sends(h, c));
    found
}

fn is_ordered(h: &History, m: MessageId) -> bool {
    let sent = h.message(m);
    sent.to.is_none() && sent.ordered && sent.reliable
}

fn duplicate_deliveries(h: &History, incarnation: Incarnation) -> Vec<Violation> {
    let mut seen = BTreeSet::new();
    let delivered = h.entries_of(incarnation).filter_map(|(_, f)| match f.event {
        EventKind::Delivered { message, multicast: true, .. } => Some(message),
        _ => None,
    });
    let duplicates = delivered.filter(|m| {
        is_ordered(h, *m) && tally::violates(Invariant::SequencerFailover, seen.insert(*m), None)
    });
    duplicates
        .map(|m| {
            let text = "ordered message delivered twice";
            delivery::violation(h, Invariant::SequencerFailover, incarnation, m, text)
        })
        .collect()
}

/// One member's transition from a view to the next one, which no longer contains the sequencer.
struct Transition {
    incarnation: Incarnation,
    /// The view before `view`.
    previous_view: Option<ViewId>,
    view: Arc<View>,
    next: Arc<View>,
    /// The messages delivered before `next`.
    before: BTreeSet<MessageId>,
    /// The messages delivered in `view`.
    delivered_in_view: BTreeSet<MessageId>,
    /// The documented exemption, if any, under which this member's deliveries may differ from the
    /// others'.
    exemption: Option<Exemption>,
}

fn transitions(h: &History, incarnation: Incarnation) -> Vec<Transition> {
    let views = h.views_of(incarnation);
    let mut transitions = Vec::new();
    for (n, pair) in views.windows(2).enumerate() {
        let (view, next) = (&pair[0].1, &pair[1].1);
        if next.contains(view.coordinator()) || next.is_merge() {
            continue;
        }
        let (mut before, mut delivered_in_view) = (BTreeSet::new(), BTreeSet::new());
        let mut exemption = None;
        for (i, f) in h.entries_of(incarnation).take_while(|(i, _)| *i < pair[1].0) {
            match &f.event {
                EventKind::Delivered { message, multicast: true, .. }
                    if is_ordered(h, *message) =>
                {
                    before.insert(*message);
                    if i > pair[0].0 {
                        delivered_in_view.insert(*message);
                    }
                }
                EventKind::Trace(Trace::FlushIncomplete { .. }) if i > pair[0].0 => {
                    exemption = Some(Exemption::FlushIncompleteReported);
                }
                _ => {}
            }
        }
        let previous_view = n.checked_sub(1).map(|before| views[before].1.id);
        let (view, next) = (Arc::clone(view), Arc::clone(next));
        transitions.push(Transition {
            incarnation,
            previous_view,
            view,
            next,
            before,
            delivered_in_view,
            exemption,
        });
    }
    transitions
}

/// Reports a message that one member delivered in the view and the other did not deliver before the
/// next view. If they entered the view from different views, only messages sent in it are required.
fn difference(
    h: &History,
    a: &Transition,
    b: &Transition,
    sending_views: &BTreeMap<MessageId, ViewId>,
    transfers: &Transfers,
) -> Option<Violation> {
    let same_origin = a.previous_view.is_some() && a.previous_view == b.previous_view;
    let find_missing = |deliverer: &Transition, lacking_member: &Transition| {
        let violates = |m: &&MessageId| {
            let message = h.message(**m);
            let sent_in_view = sending_views.get(*m) == Some(&lacking_member.view.id);
            let merged = !lacking_member
                .view
                .from_same_view(h.id(lacking_member.incarnation), h.id(message.sender));
            let same_origin = same_origin && !merged;
            // The difference is exempt if either member raised `FlushIncomplete`, if the message
            // may predate the join of the member that lacks it, or if that member reported it as
            // missing from a transferred state.
            let exemption = deliverer.exemption.or(lacking_member.exemption);
            let exemption =
                exemption.or((!(sent_in_view || same_origin)).then_some(Exemption::SentBeforeJoin));
            let exemption =
                exemption.or(transfers.exemption(lacking_member.incarnation, **m, usize::MAX));
            let holds = lacking_member.before.contains(*m)
                || transfers.covers(lacking_member.incarnation, **m, usize::MAX);
            (message.loopback || message.sender != lacking_member.incarnation)
                && tally::violates(Invariant::SequencerFailover, holds, exemption)
        };
        let m = deliverer.delivered_in_view.iter().find(violates)?;
        let text = format!(
            "between views {} and {}, {} delivered #{} of {} (ordered by {}), but {} did not",
            deliverer.view.id.id,
            deliverer.next.id.id,
            h.name(deliverer.incarnation),
            m.0,
            h.name(h.message(*m).sender),
            h.name_of(deliverer.view.coordinator()),
            h.name(lacking_member.incarnation)
        );
        Some(Violation::new(Invariant::SequencerFailover, text))
    };
    find_missing(a, b).or_else(|| find_missing(b, a))
}

/// [`Invariant::TimelyFailover`]: a send that overlaps a sequencer change ends within the combined
/// bounds of a view change, tail repair and delivery. Each further fault restarts the period. On a
/// slow link, a send that waits behind an earlier one of its member has the bound of a delivery from the
/// end of that one.
fn delayed_sends(h: &History, c: &Conditions) -> Vec<Violation> {
    let Some(bounds) = &c.bounds else { return Vec::new() };
    let allowed = bounds.view_change() + TAIL_REPAIR + bounds.delivery(true);
    let faults = Faults::of(h);
    let slow_reads = slow_reads(h);
    let mut found = Vec::new();
    for incarnation in h.all_incarnations() {
        let sequencer_changes = sequencer_changes(h, incarnation);
        if sequencer_changes.is_empty() {
            continue;
        }
        let end = h.departure_of(incarnation).map_or(Time(u64::MAX), |i| h.entries[i].at);
        let mut last_end = Time(0);
        for (m, from, to) in sends(h, incarnation) {
            let previous_end = std::mem::replace(&mut last_end, to);
            let deadline = faults.deadline(from, None, allowed);
            let since = Time(from.0.saturating_sub(bounds.merge().as_nanos() as u64));
            let overlaps = sequencer_changes.iter().any(|t| *t >= from && *t <= deadline);
            if !overlaps || end <= deadline || !run_lasted_until(h, deadline) {
                continue;
            }
            let slow_reader = slow_reads.iter().any(|(f, t)| *f <= deadline && *t >= since);
            let follows_backlog = !bounds.backlog.is_zero()
                && to > deadline
                && (from..=to).contains(&previous_end)
                && to.since(previous_end) <= bounds.delivery(true);
            let exemption = slow_reader.then_some(Exemption::Backpressure);
            let exemption = exemption.or(follows_backlog.then_some(Exemption::SlowLinks));
            if tally::violates(Invariant::TimelyFailover, to <= deadline, exemption) {
                let why = format!("sent at {from}, delayed by a sequencer change until {to}");
                found.push(delivery::violation(h, Invariant::TimelyFailover, incarnation, m, &why));
            }
        }
    }
    found
}

/// Returns the times at which the member's sequencer changed.
fn sequencer_changes(h: &History, incarnation: Incarnation) -> Vec<Time> {
    let views = h.views_of(incarnation);
    let change = |w: &[(usize, Arc<View>)]| {
        (w[0].1.coordinator() != w[1].1.coordinator()).then(|| h.entries[w[1].0].at)
    };
    views.windows(2).filter_map(change).collect()
}

/// Returns the start and end times of the member's ordered multicasts, except for synchronous
/// sends. These sends complete as soon as flow control admits the message.
fn sends(h: &History, incarnation: Incarnation) -> Vec<(MessageId, Time, Time)> {
    let mut sends: BTreeMap<MessageId, (Time, Time)> = BTreeMap::new();
    for (_, f) in h.entries_of(incarnation) {
        match f.event {
            EventKind::Sent(m) if is_ordered(h, m) && h.message(m).sync.is_none() => {
                sends.insert(m, (f.at, Time(u64::MAX)));
            }
            EventKind::Resolved(m, _) => {
                sends.entry(m).and_modify(|(_, to)| *to = f.at);
            }
            _ => {}
        }
    }
    sends.into_iter().map(|(m, (from, to))| (m, from, to)).collect()
}

/// Returns the periods in which an application read slowly or not at all.
fn slow_reads(h: &History) -> Vec<(Time, Time)> {
    let mut spans: Vec<(Option<Incarnation>, Time, Time)> = Vec::new();
    for f in &h.entries {
        if let EventKind::ConsumptionRate(rate) = f.event {
            let open = spans.iter_mut().filter(|s| s.0 == f.incarnation && s.2 == Time(u64::MAX));
            open.for_each(|s| s.2 = f.at);
            if rate.is_some() {
                spans.push((f.incarnation, f.at, Time(u64::MAX)));
            }
        }
    }
    spans.into_iter().map(|(_, from, to)| (from, to)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use rgroups_core::{Duration, OpResult};

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h, &conditions()))
    }

    /// C sends a message in a view whose sequencer, A, then departs. B delivers it in that view,
    /// and so does C if `both`. C raises `FlushIncomplete` if `reports_incomplete`.
    fn after_sequencer_departs(both: bool, reports_incomplete: bool) -> History {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, C, None);
        deliver(&mut h, B, m);
        if both {
            deliver(&mut h, C, m);
        }
        if reports_incomplete {
            push(&mut h, C, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }));
        }
        [B, C].into_iter().for_each(|member| install(&mut h, member, 4, B, &[B, C]));
        if !both {
            deliver(&mut h, C, m);
        }
        h
    }

    #[test]
    fn different_sequencer_tails_violate_sequencer_failover() {
        assert_eq!(found(&after_sequencer_departs(false, false)), [Invariant::SequencerFailover]);
    }

    #[test]
    fn equal_or_reported_sequencer_tails_pass() {
        assert!(found(&after_sequencer_departs(true, false)).is_empty());
        assert!(found(&after_sequencer_departs(false, true)).is_empty());
    }

    #[test]
    fn view_keeping_the_sequencer_is_not_compared() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, None);
        deliver(&mut h, A, m);
        [A, B].into_iter().for_each(|member| install(&mut h, member, 4, A, &[A, B]));
        deliver(&mut h, B, m);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn joining_member_may_lack_earlier_messages() {
        for sent_before in [true, false] {
            let mut h = three_started_nodes();
            let old = send(&mut h, A, None);
            [A, B].into_iter().for_each(|member| install(&mut h, member, 2, A, &[A, B]));
            [A, B, C].into_iter().for_each(|member| install(&mut h, member, 3, A, &[A, B, C]));
            let new = send(&mut h, A, None);
            deliver(&mut h, B, if sent_before { old } else { new });
            [B, C].into_iter().for_each(|member| install(&mut h, member, 4, B, &[B, C]));
            assert_eq!(found(&h).is_empty(), sent_before);
        }
    }

    #[test]
    fn redelivery_after_sender_returns_violates_sequencer_failover() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, C, None);
        deliver(&mut h, B, m);
        install(&mut h, B, 4, A, &[A, B]);
        install(&mut h, B, 5, A, &[A, B, C]);
        assert!(found(&h).is_empty());
        deliver(&mut h, B, m);
        assert_eq!(found(&h), [Invariant::SequencerFailover]);
    }

    /// A crashes, B sends and installs a new view, and the send ends `seconds` later.
    fn send_ending_after(seconds: u64, inject_fault: impl Fn(&mut History)) -> Vec<Invariant> {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::Died { power_off: false });
        inject_fault(&mut h);
        let m = send(&mut h, B, None);
        h.entries.pop();
        install(&mut h, B, 4, B, &[B, C]);
        let later = now(&h) + Duration::from_secs(seconds);
        push_at(&mut h, later, Some(B), EventKind::Resolved(m, OpResult::Sent));
        push_at(&mut h, later + Duration::from_secs(60), Some(B), EventKind::ConsumptionRate(None));
        found(&h)
    }

    #[test]
    fn send_delayed_by_sequencer_change_violates_timely_failover() {
        assert!(send_ending_after(20, |_| ()).is_empty());
        assert_eq!(send_ending_after(40, |_| ()), [Invariant::TimelyFailover]);
    }

    #[test]
    fn backlog_may_outlast_a_sequencer_change_only_while_it_advances() {
        let steady: Vec<u64> = (20..=40).collect();
        for (ends, violations) in [(&steady[..], 0), (&[20, 60], 1), (&[40, 41], 1)] {
            let h = backlog_across_a_sequencer_change(ends);
            let mut slow_link = conditions();
            slow_link.bounds.as_mut().unwrap().backlog = Duration::from_secs(1);
            assert_eq!(check(&h, &slow_link).len(), violations, "{ends:?}");
        }
    }

    #[test]
    fn slow_reader_or_paused_process_may_delay_a_send() {
        let stops_reading = |h: &mut History| push(h, C, EventKind::ConsumptionRate(Some(0)));
        assert!(send_ending_after(40, stops_reading).is_empty());
        let frozen = |h: &mut History| push(h, C, EventKind::Paused(true));
        assert!(send_ending_after(40, frozen).is_empty());
    }
}
