//! Checks view synchrony in the history of a simulated run.
//!
//! If two members install the same view and then the same next view, they must deliver the same set
//! of reliable multicasts between the two installations. This also applies if the first view
//! results from a merge. A member that cannot guarantee this must notify its application with a
//! `NotSynchronous` event.
//!
//! There are two checks:
//! - `check` compares the deliveries of every such pair of members.
//! - `check_events` looks for false alarms, that is, `NotSynchronous` events that were raised
//!   although the deliveries were equal and no documented exemption applied.

use super::convergence::alive_at;
use super::faults::Faults;
use super::tails::{MIN_REPORT_WAIT, waited_since, was_unreachable};
use super::transfers::Transfers;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry, MessageId, Phase};
use rgroups_core::types::capabilities;
use rgroups_core::{Trace, VecMap, View, ViewId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The period that one member spent in one view, with the multicasts that it delivered meanwhile.
struct ViewPeriod {
    incarnation: Incarnation,
    /// The history indices from the installation of `view` to that of `next`, or to the end of the
    /// run.
    span: Range<usize>,
    view: Arc<View>,
    /// The following view, or `None` for the last view of a member.
    next: Option<Arc<View>>,
    /// Whether the member's deliveries may differ from those of other members. That is the case if
    /// `next` contains a member that does not support view synchrony, or if the member raised
    /// `NotSynchronous` for `view` or `next`.
    exempt: bool,
    /// The multicasts that the member delivered in `view`.
    delivered: BTreeSet<MessageId>,
}

/// Checks that members deliver the same multicasts between the same two views.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let periods: Vec<ViewPeriod> =
        h.all_incarnations().flat_map(|member| periods(h, member)).collect();
    if periods.is_empty() {
        return Vec::new();
    }
    // Members that are still in a view when the run ends have no deliveries outstanding, so their
    // last views can be compared too.
    let alive = h.phase(Phase::End).map(|end| alive_at(h, end)).unwrap_or_default();
    let mut by_views: BTreeMap<(ViewId, Option<ViewId>), Vec<&ViewPeriod>> = BTreeMap::new();
    for period in periods.iter().filter(|view_period| {
        view_period.next.is_some() || alive.contains(&view_period.incarnation)
    }) {
        let next = period.next.as_ref().map(|v| v.id);
        by_views.entry((period.view.id, next)).or_default().push(period);
    }
    let transfers = Transfers::of(h);
    let mut found = Vec::new();
    for same_views in by_views.values() {
        for (i, a) in same_views.iter().enumerate() {
            let others = same_views[..i].iter();
            found.extend(others.filter_map(|b| delivery_mismatch(h, c, a, b, &transfers)));
        }
    }
    found
}

/// Checks that no `NotSynchronous` event was raised without cause.
///
/// A state transfer can delay the application's notification of a view. In `h`, each view must be
/// recorded where the protocol stack installed it, not where the application was notified.
pub(super) fn check_events(h: &History, c: &Conditions) -> Vec<Violation> {
    let periods: Vec<ViewPeriod> =
        h.all_incarnations().flat_map(|member| periods(h, member)).collect();
    let faults = Faults::of(h);
    periods.iter().filter_map(|period| false_alarm(h, c, &faults, period, &periods)).collect()
}

/// Returns whether every member of the view supports view synchrony.
fn supports_view_synchrony(v: &View) -> bool {
    v.members.iter().all(|m| capabilities::synchronizes(*m))
}

/// Returns the history index at which `incarnation` raised `NotSynchronous` for `view`, if it did.
fn not_synchronous_index(h: &History, incarnation: Incarnation, view: ViewId) -> Option<usize> {
    let is_event_for_view = |kind: &EventKind| matches!(kind, EventKind::Trace(Trace::NotSynchronous { view: v }) if *v == view);
    let mut own = h.entries.repairs().filter(|(_, f)| f.incarnation == Some(incarnation));
    own.find(|(_, f)| is_event_for_view(&f.event)).map(|(i, _)| i)
}

/// Returns a violation if the member raised `NotSynchronous` for the view of `period` without
/// cause.
///
/// A view change without the event is never a violation. It is still counted in the oracle
/// statistics, under [`Invariant::SynchronyWarning`], so that they show how often an exemption
/// would hide a false alarm.
fn false_alarm(
    h: &History,
    c: &Conditions,
    faults: &Faults,
    period: &ViewPeriod,
    all_periods: &[ViewPeriod],
) -> Option<Violation> {
    let (incarnation, view) = (period.incarnation, &period.view);
    let views = h.views_of(incarnation);
    let (previous_index, previous) = views.iter().rfind(|(i, _)| *i < period.span.start)?;
    let event_index = not_synchronous_index(h, incarnation, view.id);
    let peers = || {
        all_periods.iter().filter(|view_period| {
            view_period.view.id == view.id && view_period.incarnation != incarnation
        })
    };
    let is_previous_period = |view_period: &&ViewPeriod| {
        view_period.next.as_ref().is_some_and(|v| v.id == view.id)
            && view_period.view.id == previous.id
    };
    let local_previous_period = all_periods
        .iter()
        .filter(is_previous_period)
        .find(|view_period| view_period.incarnation == incarnation);
    let deliveries_differed = |local_period: &ViewPeriod| {
        all_periods.iter().filter(is_previous_period).any(|view_period| {
            local_period
                .delivered
                .symmetric_difference(&view_period.delivered)
                .any(|m| h.message(*m).reliable && h.message(*m).loopback)
        })
    };
    let already_delivered = |m: &MessageId| delivered_before(h, incarnation, *m, period.span.start);
    // The event is justified if the members delivered different multicasts in the previous view, or
    // if a peer delivered in this view a message that this member had delivered in an earlier view.
    let holds = event_index.is_none()
        || local_previous_period.is_some_and(deliveries_differed)
        || peers().any(|view_period| view_period.delivered.iter().any(already_delivered));

    let at = event_index.unwrap_or(period.span.start).min(period.span.start);
    let members: Vec<Incarnation> =
        view.members.iter().filter_map(|m| h.incarnation_of(*m)).collect();
    let (since, until) =
        (waited_since(h, incarnation, view.id, *previous_index, at), h.entries[at].at);
    let previous_of = |member: Incarnation| {
        let views = h.views_of(member).into_iter().map(|(_, v)| v.id);
        views.take_while(|id| id.id < view.id.id).last()
    };
    let local_id = h.id(incarnation);
    let peer_had_other_previous_view = || {
        let same_subgroup =
            members.iter().filter(|member| view.from_same_view(local_id, h.id(**member)));
        same_subgroup.filter_map(|member| previous_of(*member)).any(|id| id != previous.id)
    };
    let peer_never_installed_view =
        || members.iter().any(|member| h.views_of(*member).iter().all(|(_, v)| v.id != view.id));
    let flush_incomplete = || {
        let is_event =
            |f: &HistoryEntry| matches!(f.event, EventKind::Trace(Trace::FlushIncomplete { .. }));
        h.entries
            .get(*previous_index..at)
            .unwrap_or_default()
            .iter()
            .any(|f| f.incarnation == Some(incarnation) && is_event(f))
    };
    let peer_began_previous_view_unsynchronized = || {
        let mut same_subgroup =
            members.iter().filter(|member| view.from_same_view(local_id, h.id(**member)));
        same_subgroup.any(|member| not_synchronous_index(h, *member, previous.id).is_some())
    };
    let timed_out = until >= since + MIN_REPORT_WAIT;
    let follows_merge = || views.iter().any(|(i, v)| *i <= period.span.start && v.is_merge());
    // Determine whether the event was raised before or after the view was installed. Within one
    // event-loop iteration, the simulator records the stack's traces (including `NotSynchronous`)
    // before the application's view event. The installation is therefore located by the trace that
    // a protocol layer emits when it receives the view.
    let is_view_trace = |w: &EventKind| matches!(w, EventKind::Trace(Trace::ViewReachedLayer { view: v, .. }) if *v == view.id);
    let is_same_iteration = |f: &HistoryEntry| f.at == h.entries[period.span.start].at;
    let view_trace = h
        .entries_of(incarnation)
        .filter(|(_, f)| is_view_trace(&f.event) && is_same_iteration(f))
        .last();
    let installed = view_trace.map_or(period.span.start, |(i, _)| i.min(period.span.start));
    // Find the documented exemption, if any, that allows the event despite equal deliveries.
    let exemption = if event_index.is_some_and(|i| i > installed) {
        // With total order, the sequencer of one partition may order a message, and the sequencer
        // of the merged group may order it again. A member that receives it again raises the event
        // after it has installed the view. The history may not show a second delivery that
        // justifies the event, because the sender may have disabled loopback or may depart first.
        (c.ordered && follows_merge()).then_some(Exemption::OrderedTwiceAcrossMerge)
    } else if timed_out && was_unreachable(h, faults, &members, since, until) {
        // The view change timed out because a member had departed, was paused or was unreachable.
        Some(Exemption::UnsynchronizedView)
    } else if timed_out && peer_never_installed_view() || peer_had_other_previous_view() {
        // A peer followed a different sequence of views, so it could not synchronize with this
        // member.
        Some(Exemption::ConcurrentViews)
    } else if previous.is_merge() && view.is_merge() && peer_began_previous_view_unsynchronized() {
        // That peer lacked the boundaries of the other subgroup, so its windows for them began elsewhere.
        // The difference may consist of protocol messages, which the history does not show.
        Some(Exemption::UnsynchronizedView)
    } else if flush_incomplete() {
        // The member had already reported that it may lack the last multicasts of a departed
        // member.
        Some(Exemption::FlushIncompleteReported)
    } else {
        None
    };
    tally::violates(Invariant::SynchronyWarning, holds, exemption).then(|| {
        let (name, view) = (h.name(incarnation), view.id.id);
        let text = format!("{name} raised NotSynchronous for view {view} without cause");
        Violation::new(Invariant::ViewSynchrony, text)
    })
}

/// Returns whether `incarnation` delivered `m` before the history index `end`.
fn delivered_before(h: &History, incarnation: Incarnation, m: MessageId, end: usize) -> bool {
    let mut before = h.entries_of(incarnation).take_while(|(i, _)| *i < end);
    before.any(|(_, f)| matches!(f.event, EventKind::Delivered { message, .. } if message == m))
}

/// Returns the periods that a member spent in views whose members all support view synchrony.
fn periods(h: &History, incarnation: Incarnation) -> Vec<ViewPeriod> {
    let views = h.views_of(incarnation);
    let mut periods = Vec::new();
    for (n, (start, view)) in
        views.iter().enumerate().filter(|(_, (_, v))| supports_view_synchrony(v))
    {
        let next = views.get(n + 1);
        let span = *start..next.map_or(h.entries.len(), |(i, _)| *i);
        let within = h.entries_of(incarnation).filter(|(i, _)| span.contains(i));
        let delivered = within.filter_map(|(_, f)| match f.event {
            EventKind::Delivered { message, multicast: true, .. } => Some(message),
            _ => None,
        });
        let delivered = delivered.collect();
        let next = next.map(|(_, v)| Arc::clone(v));
        let is_unsynchronized = |v: &Arc<View>| {
            !supports_view_synchrony(v) || not_synchronous_index(h, incarnation, v.id).is_some()
        };
        let exempt = is_unsynchronized(view) || next.as_ref().is_some_and(is_unsynchronized);
        periods.push(ViewPeriod {
            incarnation,
            span,
            view: Arc::clone(view),
            next,
            exempt,
            delivered,
        });
    }
    periods
}

/// Returns, for each message, the view that its sender was in when the application sent it.
pub(super) fn sending_views(h: &History) -> BTreeMap<MessageId, ViewId> {
    let mut current: VecMap<Incarnation, ViewId> = VecMap::new();
    let mut sent = BTreeMap::new();
    for f in &h.entries {
        match (&f.event, f.incarnation) {
            (EventKind::View(v), Some(incarnation)) => {
                current.insert(incarnation, v.id);
            }
            (EventKind::Sent(m), Some(incarnation)) => {
                sent.extend(current.get(&incarnation).map(|v| (*m, *v)));
            }
            _ => {}
        }
    }
    sent
}

/// Reports a multicast that only one of two members delivered between the same two views.
fn delivery_mismatch(
    h: &History,
    c: &Conditions,
    a: &ViewPeriod,
    b: &ViewPeriod,
    transfers: &Transfers,
) -> Option<Violation> {
    // Returns the exemption, if any, under which `lacking_member` need not have delivered `m` in
    // the view. Returns `Err` if the difference is irrelevant: `m` is unreliable, is not addressed
    // to `lacking_member`, or reached it by state transfer.
    let exemption_for = |m: &MessageId, lacking_member: &ViewPeriod| {
        let message = h.message(*m);
        let received_by_state_transfer = || {
            let state_contains_message = |f: &HistoryEntry| matches!(&f.event, EventKind::StateApplied(view_period) if view_period.contains(m));
            h.entries_of(lacking_member.incarnation).any(|(_, f)| state_contains_message(f))
        };
        let no_loopback = !message.loopback && lacking_member.incarnation == message.sender;
        if !message.reliable || no_loopback || received_by_state_transfer() {
            return Err(());
        }
        let fragmented = message.size as u64 > c.frag_size;
        let incomplete_state = transfers.exemption(lacking_member.incarnation, *m, usize::MAX);
        // The message was in flight when the member merged with the sender and raised
        // `NotSynchronous` for that merge, so the member may lack its first fragments.
        let in_flight_during_unsynchronized_merge = || {
            let is_sent = |f: &HistoryEntry| matches!(f.event, EventKind::Sent(sent) if sent == *m);
            let sent = h.entries_of(message.sender).find(|(_, f)| is_sent(f)).map(|(i, _)| i);
            h.views_of(lacking_member.incarnation).iter().any(|(i, v)| {
                sent.is_some_and(|sent| (sent..lacking_member.span.start).contains(i))
                    && !v.from_same_view(h.id(lacking_member.incarnation), h.id(message.sender))
                    && not_synchronous_index(h, lacking_member.incarnation, v.id).is_some()
            })
        };
        Ok(if a.exempt || b.exempt || (fragmented && in_flight_during_unsynchronized_merge()) {
            Some(Exemption::UnsynchronizedView)
        } else if incomplete_state.is_some() {
            incomplete_state
        } else if c.ordered
            && delivered_before(h, lacking_member.incarnation, *m, lacking_member.span.start)
        {
            // The member had delivered the message in an earlier view, and discarded it as a
            // duplicate when it was ordered again after a merge. It raises `NotSynchronous` for the
            // view in which the duplicate arrived, which may differ from this one, so an event for
            // any view is accepted.
            let views = h.views_of(lacking_member.incarnation);
            let exempt = views
                .iter()
                .any(|(_, v)| not_synchronous_index(h, lacking_member.incarnation, v.id).is_some());
            exempt.then_some(Exemption::OrderedTwiceAcrossMerge)
        } else {
            None
        })
    };
    let mut differences = a.delivered.symmetric_difference(&b.delivered).filter_map(|m| {
        let (deliverer, lacking_member) = if a.delivered.contains(m) { (a, b) } else { (b, a) };
        Some((*m, deliverer, lacking_member, exemption_for(m, lacking_member).ok()?))
    });
    // The statistics count one check per pair of members, so select one difference to represent the
    // pair. Prefer a difference that has no exemption, because that one is a violation.
    let first = differences.next();
    let representative = first.iter().copied().chain(differences).find(|d| d.3.is_none()).or(first);
    let exempt = (a.exempt || b.exempt).then_some(Exemption::UnsynchronizedView);
    let exemption = representative.map_or(exempt, |d| d.3);
    let violated = tally::violates(Invariant::ViewSynchrony, representative.is_none(), exemption);
    let (m, deliverer, lacking_member, _) = representative.filter(|_| violated)?;
    let (deliverer, lacking_member) =
        (h.name(deliverer.incarnation), h.name(lacking_member.incarnation));
    let (view, sender) = (a.view.id.id, h.name(h.message(m).sender));
    let text = format!(
        "in view {view}, {deliverer} delivered #{} of {sender}, but {lacking_member} did not",
        m.0
    );
    Some(Violation::new(Invariant::ViewSynchrony, text))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{conditions, deliver, names, now, push, push_at, send};
    use super::*;
    use crate::network::Host;
    use rgroups_core::Uuid;

    const A: Incarnation = Incarnation(0);
    const B: Incarnation = Incarnation(1);
    const C: Incarnation = Incarnation(2);

    /// Returns a history in which A, B and C have view synchrony and are in view 3.
    fn three_synchronous_members() -> History {
        let mut h = History::default();
        for (i, name) in ["A", "B", "C"].into_iter().enumerate() {
            let flags = capabilities::TAIL_REPAIR | capabilities::VIEW_SYNCHRONY;
            let id = capabilities::tagged((i as u64 + 1) << 32, 7, flags);
            h.add_incarnation(Host(i), name.into(), id);
        }
        for n in [2, 3] {
            all_install(&mut h, n);
        }
        h
    }

    fn install(h: &mut History, incarnation: Incarnation, n: u64) {
        let members: Vec<Uuid> = h.all_incarnations().map(|member| h.id(member)).collect();
        push(h, incarnation, EventKind::View(Arc::new(View::new(n, members[0], members))));
    }

    fn all_install(h: &mut History, n: u64) {
        [A, B, C].into_iter().for_each(|member| install(h, member, n));
    }

    fn found(h: &History) -> Vec<Invariant> {
        names(&[check(h, &conditions()), check_events(h, &conditions())].concat())
    }

    #[test]
    fn different_deliveries_in_a_view_violate_view_synchrony() {
        let mut h = three_synchronous_members();
        let m = send(&mut h, A, None);
        [A, B].into_iter().for_each(|member| deliver(&mut h, member, m));
        all_install(&mut h, 4);
        deliver(&mut h, C, m);
        all_install(&mut h, 5);
        assert_eq!(found(&h), [Invariant::ViewSynchrony]);
    }

    #[test]
    fn equal_deliveries_between_views_pass() {
        let mut h = three_synchronous_members();
        let m = send(&mut h, A, None);
        [A, B, C].into_iter().for_each(|member| deliver(&mut h, member, m));
        all_install(&mut h, 4);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn not_synchronous_event_requires_different_deliveries() {
        for (receivers, expected) in
            [(&[A, B][..], &[][..]), (&[A, B, C], &[Invariant::ViewSynchrony])]
        {
            let mut h = three_synchronous_members();
            let m = send(&mut h, A, None);
            receivers.iter().for_each(|member| deliver(&mut h, *member, m));
            let view = ViewId { id: 4, creator: h.id(A) };
            push(&mut h, C, EventKind::Trace(Trace::NotSynchronous { view }));
            all_install(&mut h, 4);
            assert_eq!(found(&h), expected);
        }
    }

    /// Returns view 4, which merges C with A and B.
    fn merged_view(h: &History) -> Arc<View> {
        let [a, b, c] = [A, B, C].map(|member| h.id(member));
        let subgroups = [View::new(3, a, [a, b]), View::new(3, c, [c])].into();
        Arc::new(View { subgroups, ..View::new(4, a, [a, b, c]) })
    }

    #[test]
    fn fragments_across_an_unsynchronized_merge_are_exempt() {
        let missed_by_c = |size: usize, warned: bool| {
            let mut h = three_synchronous_members();
            let m = send(&mut h, A, None);
            h.messages[m.0 as usize].size = size;
            let merged = merged_view(&h);
            if warned {
                push(&mut h, C, EventKind::Trace(Trace::NotSynchronous { view: merged.id }));
            }
            for member in [A, B, C] {
                push(&mut h, member, EventKind::View(Arc::clone(&merged)));
            }
            all_install(&mut h, 5);
            deliver(&mut h, A, m);
            deliver(&mut h, B, m);
            all_install(&mut h, 6);
            names(&check(&h, &conditions()))
        };
        let frag_size = conditions().frag_size as usize;
        assert!(missed_by_c(frag_size + 1, true).is_empty());
        assert_eq!(missed_by_c(frag_size, true), [Invariant::ViewSynchrony]);
        assert_eq!(missed_by_c(frag_size + 1, false), [Invariant::ViewSynchrony]);
    }

    #[test]
    fn traces_order_a_warning_and_a_view_of_one_turn() {
        // With total order, only a warning that follows the merged view is exempt.
        for (view_first, expected) in [(false, &[Invariant::ViewSynchrony][..]), (true, &[])] {
            let mut h = three_synchronous_members();
            let merged = merged_view(&h);
            let reached = Trace::ViewReachedLayer { layer: 10, view: merged.id };
            let warning = Trace::NotSynchronous { view: merged.id };
            let traces = if view_first { [reached, warning] } else { [warning, reached] };
            let turn = now(&h);
            for trace in traces {
                push_at(&mut h, turn, Some(C), EventKind::Trace(trace));
            }
            for member in [A, B, C] {
                push_at(&mut h, turn, Some(member), EventKind::View(Arc::clone(&merged)));
            }
            let ordered = Conditions { ordered: true, ..conditions() };
            assert_eq!(names(&check_events(&h, &ordered)), expected);
        }
    }

    /// A sends a message of `size` bytes, and C joins in the next view. A and B deliver the message
    /// one view later.
    fn sent_before_c_joined(size: usize) -> History {
        let mut h = three_synchronous_members();
        let m = send(&mut h, A, None);
        h.messages[m.0 as usize].size = size;
        let before_c = |f: &crate::history::HistoryEntry| f.incarnation == Some(C);
        h.entries.retain(|f| !before_c(f));
        all_install(&mut h, 4);
        all_install(&mut h, 5);
        [A, B].into_iter().for_each(|member| deliver(&mut h, member, m));
        all_install(&mut h, 6);
        h
    }

    #[test]
    fn member_joining_between_fragments_must_deliver_the_message() {
        let frag_limit = conditions().frag_size as usize;
        for size in [frag_limit, frag_limit + 1] {
            assert_eq!(found(&sent_before_c_joined(size)), [Invariant::ViewSynchrony]);
        }
    }

    #[test]
    fn message_counts_in_the_view_of_its_delivery() {
        let mut h = three_synchronous_members();
        let old = send(&mut h, A, None);
        [A, B].into_iter().for_each(|member| install(&mut h, member, 4));
        all_install(&mut h, 6);
        [A, B].into_iter().for_each(|member| deliver(&mut h, member, old));
        all_install(&mut h, 7);
        assert_eq!(found(&h), [Invariant::ViewSynchrony]);
    }
}
