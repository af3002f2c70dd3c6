//! C11b: with view synchrony, members that install the same two consecutive views deliver the same
//! reliable multicasts between them, also if the first is a merged view, or raise `NotSynchronous`.
//!
//! The event is checked too, as `C11b/event`: it is a violation unless deliveries differed or a
//! documented limit applied. Every synchronous view change counts as a case.

use super::convergence::alive_at;
use super::faults::Faults;
use super::tails::{NEARLY_A_SECOND, waited_since, was_unreachable};
use super::transfers::Transfers;
use super::{Conditions, Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History, MessageId, Phase};
use rgroups_core::types::capabilities;
use rgroups_core::{Trace, View, ViewId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// One member's time in a view that another one followed.
struct Stay {
    life: Incarnation,
    /// The positions at which it installed `view` and `next`.
    span: Range<usize>,
    view: Arc<View>,
    /// `None` for the last view of a member.
    next: Option<Arc<View>>,
    /// The member raised `NotSynchronous` for `view` or `next`.
    told: bool,
    delivered: BTreeSet<MessageId>,
}

/// Checks C11b.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let stays: Vec<Stay> = h.all_lives().flat_map(|l| stays(h, l)).collect();
    if stays.is_empty() {
        return Vec::new();
    }
    // Members that are still in a view when the run ends have delivered all that they will.
    let alive = h.phase(Phase::End).map(|end| alive_at(h, end)).unwrap_or_default();
    let mut by_views: BTreeMap<(ViewId, Option<ViewId>), Vec<&Stay>> = BTreeMap::new();
    for stay in stays.iter().filter(|s| s.next.is_some() || alive.contains(&s.life)) {
        let next = stay.next.as_ref().map(|v| v.id);
        by_views.entry((stay.view.id, next)).or_default().push(stay);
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

/// Checks `NotSynchronous` events. Views must be where the stack installed them.
pub(super) fn check_events(h: &History, c: &Conditions) -> Vec<Violation> {
    let stays: Vec<Stay> = h.all_lives().flat_map(|l| stays(h, l)).collect();
    let faults = Faults::of(h);
    stays.iter().filter_map(|stay| false_event(h, c, &faults, stay, &stays)).collect()
}

fn is_synchronous(v: &View) -> bool {
    v.members.iter().all(|m| capabilities::synchronizes(*m))
}

/// The position at which `life` raised `NotSynchronous` for `view`.
fn event(h: &History, life: Incarnation, view: ViewId) -> Option<usize> {
    let names_it = |what: &EventKind| matches!(what, EventKind::Trace(Trace::NotSynchronous { view: v }) if *v == view);
    h.facts_of(life).find(|(_, f)| names_it(&f.what)).map(|(i, _)| i)
}

/// Checks the `NotSynchronous` for the view of `stay`, or counts whether one would be accepted.
fn false_event(
    h: &History,
    c: &Conditions,
    faults: &Faults,
    stay: &Stay,
    all: &[Stay],
) -> Option<Violation> {
    let (life, view) = (stay.life, &stay.view);
    let views = h.views_of(life);
    let (entered, previous) = views.iter().rfind(|(i, _)| *i < stay.span.start)?;
    let raised = event(h, life, view.id);
    let peers = || all.iter().filter(|s| s.view.id == view.id && s.life != life);
    let before =
        |s: &&Stay| s.next.as_ref().is_some_and(|v| v.id == view.id) && s.view.id == previous.id;
    let own_before = all.iter().filter(before).find(|s| s.life == life);
    let differed = |own: &Stay| {
        all.iter().filter(before).any(|s| {
            own.delivered
                .symmetric_difference(&s.delivered)
                .any(|m| h.message(*m).reliable && h.message(*m).loopback)
        })
    };
    let earlier = |m: &MessageId| delivered_before(h, life, *m, stay.span.start);
    let holds = raised.is_none()
        || own_before.is_some_and(differed)
        || peers().any(|s| s.delivered.iter().any(earlier));

    let at = raised.unwrap_or(stay.span.start).min(stay.span.start);
    let members: Vec<Incarnation> = view.members.iter().filter_map(|m| h.life_of(*m)).collect();
    let (since, until) = (waited_since(h, life, view.id, *entered, at), h.facts[at].at);
    let previous_of = |l: Incarnation| {
        let views = h.views_of(l).into_iter().map(|(_, v)| v.id);
        views.take_while(|id| id.id < view.id.id).last()
    };
    let own = h.id(life);
    let came_from_elsewhere = || {
        let same_side = members.iter().filter(|l| view.together(own, h.id(**l)));
        same_side.filter_map(|l| previous_of(*l)).any(|id| id != previous.id)
    };
    let went_elsewhere =
        || members.iter().any(|l| h.views_of(*l).iter().all(|(_, v)| v.id != view.id));
    let flush_incomplete = || {
        let is_event = |f: &Fact| matches!(f.what, EventKind::Trace(Trace::FlushIncomplete { .. }));
        h.facts
            .get(*entered..at)
            .unwrap_or_default()
            .iter()
            .any(|f| f.life == Some(life) && is_event(f))
    };
    let timed_out = until >= since + NEARLY_A_SECOND;
    let follows_merge = || views.iter().any(|(i, v)| *i <= stay.span.start && v.is_merge());
    // The traces of a turn are recorded before its views, so the order comes from the traces.
    let passes = |w: &EventKind| matches!(w, EventKind::Trace(Trace::ViewPassed { view: v, .. }) if *v == view.id);
    let is_in_turn = |f: &Fact| f.at == h.facts[stay.span.start].at;
    let passed = h.facts_of(life).filter(|(_, f)| passes(&f.what) && is_in_turn(f)).last();
    let installed = passed.map_or(stay.span.start, |(i, _)| i.min(stay.span.start));
    let limit = if raised.is_some_and(|i| i > installed) {
        // The author need not deliver it: it may want no copy, or depart first.
        (c.ordered && follows_merge()).then_some(Limit::OrderedOnBothSides)
    } else if timed_out && was_unreachable(h, faults, &members, since, until) {
        Some(Limit::UnsynchronizedView)
    } else if timed_out && went_elsewhere() || came_from_elsewhere() {
        Some(Limit::ConcurrentViews)
    } else if flush_incomplete() {
        Some(Limit::UnknownTail)
    } else {
        None
    };
    tally::violates("C11b/event", holds, limit).then(|| {
        let (who, view) = (h.name(life), view.id.id);
        Violation::new(
            "C11b",
            format!("{who} raised NotSynchronous for view {view} without a reason"),
        )
    })
}

fn delivered_before(h: &History, life: Incarnation, m: MessageId, end: usize) -> bool {
    let mut before = h.facts_of(life).take_while(|(i, _)| *i < end);
    before.any(|(_, f)| matches!(f.what, EventKind::Delivered { message, .. } if message == m))
}

/// The synchronous views that a member was in.
fn stays(h: &History, life: Incarnation) -> Vec<Stay> {
    let views = h.views_of(life);
    let mut stays = Vec::new();
    for (n, (start, view)) in views.iter().enumerate().filter(|(_, (_, v))| is_synchronous(v)) {
        let next = views.get(n + 1);
        let span = *start..next.map_or(h.facts.len(), |(i, _)| *i);
        let within = h.facts_of(life).filter(|(i, _)| span.contains(i));
        let delivered = within.filter_map(|(_, f)| match f.what {
            EventKind::Delivered { message, multicast: true, .. } => Some(message),
            _ => None,
        });
        let delivered = delivered.collect();
        let next = next.map(|(_, v)| Arc::clone(v));
        let reported = |v: &Arc<View>| !is_synchronous(v) || event(h, life, v.id).is_some();
        let told = reported(view) || next.as_ref().is_some_and(reported);
        stays.push(Stay { life, span, view: Arc::clone(view), next, told, delivered });
    }
    stays
}

/// The view in which each message was handed to the stack.
pub(super) fn sent_in(h: &History) -> BTreeMap<MessageId, ViewId> {
    let mut current: BTreeMap<Incarnation, ViewId> = BTreeMap::new();
    let mut sent = BTreeMap::new();
    for f in &h.facts {
        match (&f.what, f.life) {
            (EventKind::View(v), Some(life)) => {
                current.insert(life, v.id);
            }
            (EventKind::Sent(m), Some(life)) => {
                sent.extend(current.get(&life).map(|v| (*m, *v)));
            }
            _ => {}
        }
    }
    sent
}

fn difference(
    h: &History,
    c: &Conditions,
    a: &Stay,
    b: &Stay,
    sent_in: &BTreeMap<MessageId, ViewId>,
    transfers: &Transfers,
) -> Option<Violation> {
    // The limit under which `lacks` need not have delivered `m` in the view; `Err` if it has it in another way.
    let excuse = |m: &MessageId, lacks: &Stay| {
        let message = h.message(*m);
        let in_a_state = || {
            let taken = |f: &Fact| matches!(&f.what, EventKind::StateTaken(s) if s.contains(m));
            h.facts_of(lacks.life).any(|(_, f)| taken(f))
        };
        let no_copy = !message.loopback && lacks.life == message.sender;
        if !message.reliable || no_copy || in_a_state() {
            return Err(());
        }
        let joined = h.views_of(lacks.life).first().map(|(_, v)| Arc::clone(v));
        let sent_before_join = joined.is_some_and(|first| {
            let merged_since = || {
                let views = h.views_of(lacks.life);
                views.iter().any(|(i, v)| *i <= lacks.span.start && v.is_merge())
            };
            sent_in.get(m).is_none_or(|sent| sent.id < first.id.id) && !merged_since()
        });
        // A member that joins the sender's side directly is not sent the first fragments again.
        let joined_midway = || {
            let views = h.views_of(message.sender);
            let since_sent =
                views.iter().filter(|(_, v)| sent_in.get(m).is_none_or(|sent| v.id >= *sent));
            let since_sent: Vec<&Arc<View>> =
                since_sent.map(|(_, v)| v).filter(|v| v.id.id <= lacks.view.id.id).collect();
            let last_without = since_sent.iter().rposition(|v| !v.contains(h.id(lacks.life)));
            last_without.is_some_and(|i| since_sent[i + 1..].iter().all(|v| !v.is_merge()))
        };
        let fragmented = message.size as u64 > c.frag_size;
        let incomplete_state = transfers.limit(lacks.life, *m, usize::MAX);
        // It was in transit when the member installed an unsynchronized merge with its sender.
        let began_unsynchronized = || {
            let is_sent = |f: &Fact| matches!(f.what, EventKind::Sent(sent) if sent == *m);
            let sent = h.facts_of(message.sender).find(|(_, f)| is_sent(f)).map(|(i, _)| i);
            h.views_of(lacks.life).iter().any(|(i, v)| {
                sent.is_some_and(|sent| (sent..lacks.span.start).contains(i))
                    && v.reunites(h.id(lacks.life), h.id(message.sender))
                    && event(h, lacks.life, v.id).is_some()
            })
        };
        Ok(if a.told || b.told || (fragmented && began_unsynchronized()) {
            Some(Limit::UnsynchronizedView)
        } else if incomplete_state.is_some() {
            incomplete_state
        } else if fragmented && (sent_before_join || joined_midway()) {
            Some(Limit::SentBeforeJoin)
        } else if c.ordered && delivered_before(h, lacks.life, *m, lacks.span.start) {
            // The event names the view in which the member met the message again.
            let views = h.views_of(lacks.life);
            let told = views.iter().any(|(_, v)| event(h, lacks.life, v.id).is_some());
            told.then_some(Limit::OrderedOnBothSides)
        } else {
            None
        })
    };
    let mut differences = a.delivered.symmetric_difference(&b.delivered).filter_map(|m| {
        let (has, lacks) = if a.delivered.contains(m) { (a, b) } else { (b, a) };
        Some((*m, has, lacks, excuse(m, lacks).ok()?))
    });
    let first = differences.next();
    let worst = first.iter().copied().chain(differences).find(|d| d.3.is_none()).or(first);
    let told = (a.told || b.told).then_some(Limit::UnsynchronizedView);
    let violated = tally::violates("C11b", worst.is_none(), worst.map_or(told, |d| d.3));
    let (m, has, lacks, _) = worst.filter(|_| violated)?;
    let (has, lacks) = (h.name(has.life), h.name(lacks.life));
    let (view, sender) = (a.view.id.id, h.name(h.message(m).sender));
    let text = format!("in view {view} {has} delivered #{} of {sender}, and {lacks} did not", m.0);
    Some(Violation::new("C11b", text))
}

#[cfg(test)]
mod tests {
    use super::super::made::{conditions, deliver, names, push, send};
    use super::*;
    use crate::network::Host;
    use rgroups_core::Uuid;

    const A: Incarnation = Incarnation(0);
    const B: Incarnation = Incarnation(1);
    const C: Incarnation = Incarnation(2);

    /// A, B and C want view synchrony, and are in view 3.
    fn trio() -> History {
        let mut h = History::default();
        for (i, name) in ["A", "B", "C"].into_iter().enumerate() {
            let caps = capabilities::TAIL_REPAIR | capabilities::VIEW_SYNCHRONY;
            let id = capabilities::tagged((i as u64 + 1) << 32, 7, caps);
            h.add_life(Host(i), name.into(), id);
        }
        for n in [2, 3] {
            all_install(&mut h, n);
        }
        h
    }

    fn install(h: &mut History, life: Incarnation, n: u64) {
        let members: Vec<Uuid> = h.all_lives().map(|l| h.id(l)).collect();
        push(h, life, EventKind::View(Arc::new(View::new(n, members[0], members))));
    }

    fn all_install(h: &mut History, n: u64) {
        [A, B, C].into_iter().for_each(|l| install(h, l, n));
    }

    fn found(h: &History) -> Vec<&'static str> {
        names(&[check(h, &conditions()), check_events(h, &conditions())].concat())
    }

    #[test]
    fn a_member_without_a_message_that_another_delivered_before_the_same_view_breaks_c11b() {
        let mut h = trio();
        let m = send(&mut h, A, None);
        [A, B].into_iter().for_each(|l| deliver(&mut h, l, m));
        all_install(&mut h, 4);
        deliver(&mut h, C, m);
        all_install(&mut h, 5);
        assert_eq!(found(&h), ["C11b"]);
    }

    #[test]
    fn members_that_deliver_the_same_between_two_views_are_synchronous() {
        let mut h = trio();
        let m = send(&mut h, A, None);
        [A, B, C].into_iter().for_each(|l| deliver(&mut h, l, m));
        all_install(&mut h, 4);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn the_event_is_accepted_only_if_deliveries_differed() {
        for (receivers, expected) in [(&[A, B][..], &[][..]), (&[A, B, C], &["C11b"])] {
            let mut h = trio();
            let m = send(&mut h, A, None);
            receivers.iter().for_each(|l| deliver(&mut h, *l, m));
            let view = ViewId { id: 4, creator: h.id(A) };
            push(&mut h, C, EventKind::Trace(Trace::NotSynchronous { view }));
            all_install(&mut h, 4);
            assert_eq!(found(&h), expected);
        }
    }

    /// A sends a message of this size; a view later C is there, and A and B deliver it when all have
    /// been in one view more.
    fn that_c_came_after(size: usize) -> History {
        let mut h = trio();
        let m = send(&mut h, A, None);
        h.messages[m.0 as usize].size = size;
        let before_c = |f: &crate::history::Fact| f.life == Some(C);
        h.facts.retain(|f| !before_c(f));
        all_install(&mut h, 4);
        all_install(&mut h, 5);
        [A, B].into_iter().for_each(|l| deliver(&mut h, l, m));
        all_install(&mut h, 6);
        h
    }

    #[test]
    fn who_came_while_a_message_was_sent_in_fragments_may_lack_it() {
        let whole = conditions().frag_size as usize;
        assert!(found(&that_c_came_after(whole + 1)).is_empty());
        assert_eq!(found(&that_c_came_after(whole)), ["C11b"], "it has come in one piece");
    }

    #[test]
    fn a_message_of_an_earlier_view_counts_in_the_view_in_which_it_is_delivered() {
        let mut h = trio();
        let old = send(&mut h, A, None);
        [A, B].into_iter().for_each(|l| install(&mut h, l, 4));
        all_install(&mut h, 6);
        [A, B].into_iter().for_each(|l| deliver(&mut h, l, old));
        all_install(&mut h, 7);
        assert_eq!(found(&h), ["C11b"]);
    }
}
