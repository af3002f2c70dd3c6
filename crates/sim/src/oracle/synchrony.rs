//! Checks view synchrony (C11b): members that install the same two consecutive views deliver the
//! same reliable multicasts between them, even if the first is a merged view, or raise
//! `NotSynchronous`.
//!
//! False alarms are checked too, as `C11b/event`: raising `NotSynchronous` is a violation unless
//! deliveries differed or a documented exemption applied. The statistics count every synchronous
//! view change as a case, with or without the event.
//!
//! A *tail* is the last multicasts of a member that has left the view. A *position* is an index
//! into the recorded history of the run, whose entries are called facts.

use super::convergence::alive_at;
use super::faults::Faults;
use super::tails::{MIN_REPORT_WAIT, waited_since, was_unreachable};
use super::transfers::Transfers;
use super::{Conditions, Exemption, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History, MessageId, Phase};
use rgroups_core::types::capabilities;
use rgroups_core::{Trace, View, ViewId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The period that one member spent in one view.
struct ViewPeriod {
    incarnation: Incarnation,
    /// The positions at which the member installed `view` and `next`.
    span: Range<usize>,
    view: Arc<View>,
    /// The following view, or `None` for the last view of a member.
    next: Option<Arc<View>>,
    /// Whether `next` is not synchronous, or the member raised `NotSynchronous` for `view` or
    /// `next`.
    exempt: bool,
    delivered: BTreeSet<MessageId>,
}

/// Checks that members deliver the same multicasts between the same two views (C11b).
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
    for period in periods.iter().filter(|s| s.next.is_some() || alive.contains(&s.incarnation)) {
        let next = period.next.as_ref().map(|v| v.id);
        by_views.entry((period.view.id, next)).or_default().push(period);
    }
    let (sent_in, transfers) = (sent_in(h), Transfers::of(h));
    let mut found = Vec::new();
    for together in by_views.values() {
        for (i, a) in together.iter().enumerate() {
            let others = together[..i].iter();
            found.extend(others.filter_map(|b| difference(h, c, a, b, &sent_in, &transfers)));
        }
    }
    found
}

/// Checks that no `NotSynchronous` event was raised without cause. In `h`, each view must be at the
/// position at which the stack installed it, not where the application saw it.
pub(super) fn check_events(h: &History, c: &Conditions) -> Vec<Violation> {
    let periods: Vec<ViewPeriod> =
        h.all_incarnations().flat_map(|member| periods(h, member)).collect();
    let faults = Faults::of(h);
    periods.iter().filter_map(|period| false_event(h, c, &faults, period, &periods)).collect()
}

fn is_synchronous(v: &View) -> bool {
    v.members.iter().all(|m| capabilities::synchronizes(*m))
}

/// Returns the position at which `incarnation` raised `NotSynchronous` for `view`.
fn event(h: &History, incarnation: Incarnation, view: ViewId) -> Option<usize> {
    let is_event_for_view = |kind: &EventKind| matches!(kind, EventKind::Trace(Trace::NotSynchronous { view: v }) if *v == view);
    h.facts_of(incarnation).find(|(_, f)| is_event_for_view(&f.event)).map(|(i, _)| i)
}

/// Checks that a `NotSynchronous` event for the view of `period` had a cause. If there was no
/// event, only records in the statistics whether an exemption would have excused one.
fn false_event(
    h: &History,
    c: &Conditions,
    faults: &Faults,
    period: &ViewPeriod,
    all: &[ViewPeriod],
) -> Option<Violation> {
    let (incarnation, view) = (period.incarnation, &period.view);
    let views = h.views_of(incarnation);
    let (entered, previous) = views.iter().rfind(|(i, _)| *i < period.span.start)?;
    let raised = event(h, incarnation, view.id);
    let peers = || all.iter().filter(|s| s.view.id == view.id && s.incarnation != incarnation);
    let before = |s: &&ViewPeriod| {
        s.next.as_ref().is_some_and(|v| v.id == view.id) && s.view.id == previous.id
    };
    let own_before = all.iter().filter(before).find(|s| s.incarnation == incarnation);
    let differed = |own: &ViewPeriod| {
        all.iter().filter(before).any(|s| {
            own.delivered
                .symmetric_difference(&s.delivered)
                .any(|m| h.message(*m).reliable && h.message(*m).loopback)
        })
    };
    let earlier = |m: &MessageId| delivered_before(h, incarnation, *m, period.span.start);
    // The event is justified if deliveries in the previous view differed, or if a peer delivered
    // in this view a message that this member had delivered before it.
    let holds = raised.is_none()
        || own_before.is_some_and(differed)
        || peers().any(|s| s.delivered.iter().any(earlier));

    let at = raised.unwrap_or(period.span.start).min(period.span.start);
    let members: Vec<Incarnation> =
        view.members.iter().filter_map(|m| h.incarnation_of(*m)).collect();
    let (since, until) = (waited_since(h, incarnation, view.id, *entered, at), h.facts[at].at);
    let previous_of = |member: Incarnation| {
        let views = h.views_of(member).into_iter().map(|(_, v)| v.id);
        views.take_while(|id| id.id < view.id.id).last()
    };
    let own = h.id(incarnation);
    let peer_had_other_previous_view = || {
        let same_side = members.iter().filter(|member| view.together(own, h.id(**member)));
        same_side.filter_map(|member| previous_of(*member)).any(|id| id != previous.id)
    };
    let peer_never_installed_view =
        || members.iter().any(|member| h.views_of(*member).iter().all(|(_, v)| v.id != view.id));
    let flush_incomplete = || {
        let is_event =
            |f: &Fact| matches!(f.event, EventKind::Trace(Trace::FlushIncomplete { .. }));
        h.facts
            .get(*entered..at)
            .unwrap_or_default()
            .iter()
            .any(|f| f.incarnation == Some(incarnation) && is_event(f))
    };
    let timed_out = until >= since + MIN_REPORT_WAIT;
    let follows_merge = || views.iter().any(|(i, v)| *i <= period.span.start && v.is_merge());
    // Determine whether the event followed the view's installation. Within a turn (one event-loop
    // iteration), traces are recorded before view events, so the installation's position is taken
    // from the `ViewPassed` trace.
    let passes = |w: &EventKind| matches!(w, EventKind::Trace(Trace::ViewPassed { view: v, .. }) if *v == view.id);
    let is_in_turn = |f: &Fact| f.at == h.facts[period.span.start].at;
    let passed = h.facts_of(incarnation).filter(|(_, f)| passes(&f.event) && is_in_turn(f)).last();
    let installed = passed.map_or(period.span.start, |(i, _)| i.min(period.span.start));
    let exemption = if raised.is_some_and(|i| i > installed) {
        // An event after the installation reports a message that was ordered again after a merge.
        // The history may not show a second delivery: the sender may have disabled loopback, or may
        // depart first.
        (c.ordered && follows_merge()).then_some(Exemption::OrderedOnBothSides)
    } else if timed_out && was_unreachable(h, faults, &members, since, until) {
        Some(Exemption::UnsynchronizedView)
    } else if timed_out && peer_never_installed_view() || peer_had_other_previous_view() {
        Some(Exemption::ConcurrentViews)
    } else if flush_incomplete() {
        Some(Exemption::UnknownTail)
    } else {
        None
    };
    tally::violates("C11b/event", holds, exemption).then(|| {
        let (name, view) = (h.name(incarnation), view.id.id);
        Violation::new(
            "C11b",
            format!("{name} raised NotSynchronous for view {view} without cause"),
        )
    })
}

fn delivered_before(h: &History, incarnation: Incarnation, m: MessageId, end: usize) -> bool {
    let mut before = h.facts_of(incarnation).take_while(|(i, _)| *i < end);
    before.any(|(_, f)| matches!(f.event, EventKind::Delivered { message, .. } if message == m))
}

/// Returns the periods that a member spent in synchronous views.
fn periods(h: &History, incarnation: Incarnation) -> Vec<ViewPeriod> {
    let views = h.views_of(incarnation);
    let mut periods = Vec::new();
    for (n, (start, view)) in views.iter().enumerate().filter(|(_, (_, v))| is_synchronous(v)) {
        let next = views.get(n + 1);
        let span = *start..next.map_or(h.facts.len(), |(i, _)| *i);
        let within = h.facts_of(incarnation).filter(|(i, _)| span.contains(i));
        let delivered = within.filter_map(|(_, f)| match f.event {
            EventKind::Delivered { message, multicast: true, .. } => Some(message),
            _ => None,
        });
        let delivered = delivered.collect();
        let next = next.map(|(_, v)| Arc::clone(v));
        let reported = |v: &Arc<View>| !is_synchronous(v) || event(h, incarnation, v.id).is_some();
        let exempt = reported(view) || next.as_ref().is_some_and(reported);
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

/// Returns the view in which each message was handed to the stack.
pub(super) fn sent_in(h: &History) -> BTreeMap<MessageId, ViewId> {
    let mut current: BTreeMap<Incarnation, ViewId> = BTreeMap::new();
    let mut sent = BTreeMap::new();
    for f in &h.facts {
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
fn difference(
    h: &History,
    c: &Conditions,
    a: &ViewPeriod,
    b: &ViewPeriod,
    sent_in: &BTreeMap<MessageId, ViewId>,
    transfers: &Transfers,
) -> Option<Violation> {
    // Returns the exemption under which `lacking_member` need not have delivered `m` in the view. Returns
    // `Err` if the difference is irrelevant: `m` is unreliable, is not addressed to `lacking_member`, or
    // reached it by state transfer.
    let exemption_for = |m: &MessageId, lacking_member: &ViewPeriod| {
        let message = h.message(*m);
        let in_a_state = || {
            let taken = |f: &Fact| matches!(&f.event, EventKind::StateTaken(s) if s.contains(m));
            h.facts_of(lacking_member.incarnation).any(|(_, f)| taken(f))
        };
        let no_loopback = !message.loopback && lacking_member.incarnation == message.sender;
        if !message.reliable || no_loopback || in_a_state() {
            return Err(());
        }
        let joined = h.views_of(lacking_member.incarnation).first().map(|(_, v)| Arc::clone(v));
        let sent_before_join = joined.is_some_and(|first| {
            let merged_since = || {
                let views = h.views_of(lacking_member.incarnation);
                views.iter().any(|(i, v)| *i <= lacking_member.span.start && v.is_merge())
            };
            sent_in.get(m).is_none_or(|sent| sent.id < first.id.id) && !merged_since()
        });
        // A member that joins the sender's partition (not by a merge) while a fragmented message is
        // being sent never receives the first fragments, so it cannot deliver the message.
        let joined_midway = || {
            let views = h.views_of(message.sender);
            let since_sent =
                views.iter().filter(|(_, v)| sent_in.get(m).is_none_or(|sent| v.id >= *sent));
            let since_sent: Vec<&Arc<View>> = since_sent
                .map(|(_, v)| v)
                .filter(|v| v.id.id <= lacking_member.view.id.id)
                .collect();
            let last_without =
                since_sent.iter().rposition(|v| !v.contains(h.id(lacking_member.incarnation)));
            last_without.is_some_and(|i| since_sent[i + 1..].iter().all(|v| !v.is_merge()))
        };
        let fragmented = message.size as u64 > c.frag_size;
        let incomplete_state = transfers.exemption(lacking_member.incarnation, *m, usize::MAX);
        // The message was in flight when the member merged with the sender and raised
        // `NotSynchronous` for that merge, so the member may lack its first fragments.
        let began_unsynchronized = || {
            let is_sent = |f: &Fact| matches!(f.event, EventKind::Sent(sent) if sent == *m);
            let sent = h.facts_of(message.sender).find(|(_, f)| is_sent(f)).map(|(i, _)| i);
            h.views_of(lacking_member.incarnation).iter().any(|(i, v)| {
                sent.is_some_and(|sent| (sent..lacking_member.span.start).contains(i))
                    && v.reunites(h.id(lacking_member.incarnation), h.id(message.sender))
                    && event(h, lacking_member.incarnation, v.id).is_some()
            })
        };
        Ok(if a.exempt || b.exempt || (fragmented && began_unsynchronized()) {
            Some(Exemption::UnsynchronizedView)
        } else if incomplete_state.is_some() {
            incomplete_state
        } else if fragmented && (sent_before_join || joined_midway()) {
            Some(Exemption::SentBeforeJoin)
        } else if c.ordered
            && delivered_before(h, lacking_member.incarnation, *m, lacking_member.span.start)
        {
            // The member delivered the message in an earlier view. It raises `NotSynchronous` for
            // the view in which it received the message again, which may differ from this one, so
            // an event for any view is accepted.
            let views = h.views_of(lacking_member.incarnation);
            let exempt =
                views.iter().any(|(_, v)| event(h, lacking_member.incarnation, v.id).is_some());
            exempt.then_some(Exemption::OrderedOnBothSides)
        } else {
            None
        })
    };
    let mut differences = a.delivered.symmetric_difference(&b.delivered).filter_map(|m| {
        let (deliverer, lacking_member) = if a.delivered.contains(m) { (a, b) } else { (b, a) };
        Some((*m, deliverer, lacking_member, exemption_for(m, lacking_member).ok()?))
    });
    // Each pair of members counts as one case. Prefer a difference that has no exemption.
    let first = differences.next();
    let decisive = first.iter().copied().chain(differences).find(|d| d.3.is_none()).or(first);
    let exempt = (a.exempt || b.exempt).then_some(Exemption::UnsynchronizedView);
    let violated = tally::violates("C11b", decisive.is_none(), decisive.map_or(exempt, |d| d.3));
    let (m, deliverer, lacking_member, _) = decisive.filter(|_| violated)?;
    let (deliverer, lacking_member) =
        (h.name(deliverer.incarnation), h.name(lacking_member.incarnation));
    let (view, sender) = (a.view.id.id, h.name(h.message(m).sender));
    let text = format!(
        "in view {view}, {deliverer} delivered #{} of {sender}, but {lacking_member} did not",
        m.0
    );
    Some(Violation::new("C11b", text))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{conditions, deliver, names, push, send};
    use super::*;
    use crate::network::Host;
    use rgroups_core::Uuid;

    const A: Incarnation = Incarnation(0);
    const B: Incarnation = Incarnation(1);
    const C: Incarnation = Incarnation(2);

    /// Returns a history in which A, B and C have view synchrony and are in view 3.
    fn trio() -> History {
        let mut h = History::default();
        for (i, name) in ["A", "B", "C"].into_iter().enumerate() {
            let caps = capabilities::TAIL_REPAIR | capabilities::VIEW_SYNCHRONY;
            let id = capabilities::tagged((i as u64 + 1) << 32, 7, caps);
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

    fn found(h: &History) -> Vec<&'static str> {
        names(&[check(h, &conditions()), check_events(h, &conditions())].concat())
    }

    #[test]
    fn different_deliveries_in_a_view_violate_c11b() {
        let mut h = trio();
        let m = send(&mut h, A, None);
        [A, B].into_iter().for_each(|member| deliver(&mut h, member, m));
        all_install(&mut h, 4);
        deliver(&mut h, C, m);
        all_install(&mut h, 5);
        assert_eq!(found(&h), ["C11b"]);
    }

    #[test]
    fn equal_deliveries_between_views_pass() {
        let mut h = trio();
        let m = send(&mut h, A, None);
        [A, B, C].into_iter().for_each(|member| deliver(&mut h, member, m));
        all_install(&mut h, 4);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn not_synchronous_event_requires_different_deliveries() {
        for (receivers, expected) in [(&[A, B][..], &[][..]), (&[A, B, C], &["C11b"])] {
            let mut h = trio();
            let m = send(&mut h, A, None);
            receivers.iter().for_each(|member| deliver(&mut h, *member, m));
            let view = ViewId { id: 4, creator: h.id(A) };
            push(&mut h, C, EventKind::Trace(Trace::NotSynchronous { view }));
            all_install(&mut h, 4);
            assert_eq!(found(&h), expected);
        }
    }

    /// A sends a message of `size` bytes, and C joins in the next view. A and B deliver the message
    /// one view later.
    fn sent_before_c_joined(size: usize) -> History {
        let mut h = trio();
        let m = send(&mut h, A, None);
        h.messages[m.0 as usize].size = size;
        let before_c = |f: &crate::history::Fact| f.incarnation == Some(C);
        h.facts.retain(|f| !before_c(f));
        all_install(&mut h, 4);
        all_install(&mut h, 5);
        [A, B].into_iter().for_each(|member| deliver(&mut h, member, m));
        all_install(&mut h, 6);
        h
    }

    #[test]
    fn member_joining_between_fragments_may_lack_the_message() {
        let frag_limit = conditions().frag_size as usize;
        assert!(found(&sent_before_c_joined(frag_limit + 1)).is_empty());
        assert_eq!(
            found(&sent_before_c_joined(frag_limit)),
            ["C11b"],
            "the message is not fragmented"
        );
    }

    #[test]
    fn message_counts_in_the_view_of_its_delivery() {
        let mut h = trio();
        let old = send(&mut h, A, None);
        [A, B].into_iter().for_each(|member| install(&mut h, member, 4));
        all_install(&mut h, 6);
        [A, B].into_iter().for_each(|member| deliver(&mut h, member, old));
        all_install(&mut h, 7);
        assert_eq!(found(&h), ["C11b"]);
    }
}
