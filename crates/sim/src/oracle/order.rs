//! Checks total order.
//!
//! Two members deliver their common messages in the same order for as long as they install the same
//! sequence of views. Loss and duplication are covered by the `delivery` and `sequencer` oracles.
//! A sequencer that leaves cleanly must also agree with what the others deliver in later views.
//!
//! Members with `NAKACK2.discard_delivered_msgs` keep no copies of a departed member's multicasts,
//! so they cannot repair a difference in its tail. Nor can members that a second fault separates
//! during a synchronous view change; the `synchrony` oracle checks that they do not report such a
//! fault without cause.
//!
//! A member that skips a sequencer's whole term delivers that term's stream just before its next view.
//! These messages do not belong to the view that it leaves, whose own sequencer may have ordered them
//! differently on the other side of a partition.

use super::{Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::types::capabilities;
use rgroups_core::{Trace, Uuid, View, ViewId};
use std::collections::{BTreeMap, BTreeSet};

/// The ordered multicasts that one member delivered in one view.
struct ViewPeriod {
    view: ViewId,
    sequencer: Uuid,
    delivered: Vec<MessageId>,
    /// Whether the member keeps no copies with which to repair a tail, and ended the view with
    /// a `FlushIncomplete` that names the sequencer.
    unrepaired: bool,
    /// Whether the member raised `NotSynchronous` for the view that ended this one.
    unsynchronized: bool,
    /// Whether that view is a merged one with another sequencer.
    merge_replaces_sequencer: bool,
    /// The number of messages at the end of `delivered` that may belong to a skipped term.
    of_skipped_term: usize,
}

/// Checks that each pair of members delivers its common messages in the same order.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let incarnations: Vec<(Incarnation, Vec<ViewPeriod>)> =
        h.all_incarnations().map(|member| (member, periods(h, member))).collect();
    let mut found = Vec::new();
    for (i, (a, of_a)) in incarnations.iter().enumerate() {
        for (b, of_b) in &incarnations[i + 1..] {
            let common_spans = common_spans(of_a, of_b);
            let mut tail = unrepaired_tails(of_a, of_b);
            let unsynchronized = unsynchronized_tails(of_a, of_b);
            let exemption = if !tail.is_empty() {
                Exemption::NoTailRepair
            } else if !unsynchronized.is_empty() {
                Exemption::UnsynchronizedView
            } else {
                Exemption::SeparatedMembers
            };
            tail.extend(unsynchronized);
            tail.extend(skipped_terms(of_a, of_b));
            let outside_tail = |span: &[MessageId]| -> Vec<MessageId> {
                span.iter().copied().filter(|m| !tail.contains(m)).collect()
            };
            tally::checked(Invariant::TotalOrder, common_spans.len());
            found.extend(
                common_spans.iter().find_map(|(x, y)| difference(h, *a, &outside_tail(x), *b, y)),
            );
            if !tail.is_empty() {
                let same = common_spans.iter().all(|(x, y)| difference(h, *a, x, *b, y).is_none());
                tally::violates(Invariant::TotalOrder, same, Some(exemption));
            }
            if common_spans.len() > 1 {
                let same = difference(h, *a, &all(of_a), *b, &all(of_b)).is_none();
                tally::violates(Invariant::TotalOrder, same, Some(Exemption::SeparatedMembers));
            }
        }
        found.extend(difference_after_leave(h, *a, of_a, &incarnations));
    }
    found
}

/// If `leaver` left as the sequencer, compares its last view with what the other members
/// delivered from that view on. Its successor may have ordered the same messages again.
fn difference_after_leave(
    h: &History,
    leaver: Incarnation,
    of_leaver: &[ViewPeriod],
    incarnations: &[(Incarnation, Vec<ViewPeriod>)],
) -> Option<Violation> {
    let last = of_leaver.last()?;
    if last.sequencer != h.id(leaver) || !capabilities::is_rgroups(last.sequencer) {
        return None;
    }
    let events = || h.entries_of(leaver).map(|(_, entry)| &entry.event);
    let is_confirmed = events().find_map(|event| match event {
        EventKind::Left { confirmed } => Some(*confirmed),
        _ => None,
    })?;
    let has_given_up = events().any(|event| matches!(event, EventKind::Undelivered(_)));
    let exemption = (has_given_up || !is_confirmed).then_some(Exemption::IncompleteClose);
    incarnations.iter().filter(|(other, _)| *other != leaver).find_map(|(other, periods)| {
        let start = periods.iter().position(|period| period.view == last.view)?;
        let found = difference(h, leaver, &last.delivered, *other, &all(&periods[start..]));
        let is_violation = tally::violates(Invariant::TotalOrder, found.is_none(), exemption);
        found.filter(|_| is_violation)
    })
}

fn periods(h: &History, incarnation: Incarnation) -> Vec<ViewPeriod> {
    let mut periods: Vec<ViewPeriod> = Vec::new();
    let mut unsynchronized_views = BTreeSet::new();
    let mut installed: Option<&View> = None;
    // The times of the deliveries in the installed view.
    let mut delivered_at = Vec::new();
    for (_, f) in h.entries_of(incarnation) {
        match &f.event {
            EventKind::Trace(Trace::NotSynchronous { view }) => {
                unsynchronized_views.insert(*view);
            }
            EventKind::View(v) => {
                if let Some(ended) = periods.last_mut() {
                    ended.unsynchronized = unsynchronized_views.contains(&v.id);
                    ended.merge_replaces_sequencer =
                        v.is_merge() && v.coordinator() != ended.sequencer;
                    if installed.is_some_and(|previous| skips_a_term(previous, v)) {
                        ended.of_skipped_term =
                            delivered_at.iter().filter(|at| **at == f.at).count();
                    }
                }
                installed = Some(v);
                delivered_at.clear();
                periods.push(ViewPeriod {
                    view: v.id,
                    sequencer: v.coordinator(),
                    delivered: Vec::new(),
                    unrepaired: false,
                    unsynchronized: false,
                    merge_replaces_sequencer: false,
                    of_skipped_term: 0,
                })
            }
            EventKind::Trace(Trace::FlushIncomplete { of })
                if !capabilities::repairs_tails(h.id(incarnation)) =>
            {
                if let Some(period) = periods.last_mut() {
                    period.unrepaired |= of.contains(&period.sequencer);
                }
            }
            EventKind::Delivered { message, multicast: true, .. }
                if h.message(*message).ordered =>
            {
                periods.last_mut().into_iter().for_each(|s| s.delivered.push(*message));
                delivered_at.push(f.at);
            }
            _ => {}
        }
    }
    periods
}

/// Returns the messages that only one of two members delivered from a sequencer whose tail could not
/// be repaired. The next sequencer may order them again for the other member.
///
/// Without view synchrony a view can overtake the sequencer's stream, so the tail can begin in any
/// view of that sequencer's term.
fn unrepaired_tails(a: &[ViewPeriod], b: &[ViewPeriod]) -> BTreeSet<MessageId> {
    common_views(a, b)
        .filter(|&(i, j)| a[i].unrepaired || b[j].unrepaired)
        .flat_map(|(i, j)| delivered_by_one(last_term(&a[..=i]), last_term(&b[..=j])))
        .collect()
}

/// Like [`unrepaired_tails`], for the views that both members ended with `NotSynchronous`, or one of them if a
/// merge replaced the sequencer.
fn unsynchronized_tails(a: &[ViewPeriod], b: &[ViewPeriod]) -> BTreeSet<MessageId> {
    common_views(a, b)
        .filter(|&(i, j)| {
            let (x, y) = (&a[i], &b[j]);
            // A sequencer that a merge replaces does not wait until the others have its stream, so only they can tell.
            let is_replaced = x.merge_replaces_sequencer && y.merge_replaces_sequencer;
            x.unsynchronized && y.unsynchronized
                || is_replaced && (x.unsynchronized || y.unsynchronized)
        })
        .flat_map(|(i, j)| delivered_by_one(&a[i..=i], &b[j..=j]))
        .collect()
}

/// Returns whether `next` skips a view, and lacks both the sequencer of `previous` and its successor.
fn skips_a_term(previous: &View, next: &View) -> bool {
    let removed = previous.members.iter().take_while(|member| !next.contains(**member));
    next.id.id > previous.id.id + 1 && removed.count() >= 2
}

/// Returns the messages of skipped terms with which two members leave a common view for different ones.
fn skipped_terms(a: &[ViewPeriod], b: &[ViewPeriod]) -> BTreeSet<MessageId> {
    let next_view = |periods: &[ViewPeriod], index: usize| periods.get(index + 1).map(|p| p.view);
    common_views(a, b)
        .filter(|&(i, j)| next_view(a, i) != next_view(b, j))
        .flat_map(|(i, j)| [&a[i], &b[j]])
        .flat_map(|period| period.delivered.iter().rev().take(period.of_skipped_term).copied())
        .collect()
}

/// Returns the indices in `a` and `b` of each view that both members installed.
fn common_views(a: &[ViewPeriod], b: &[ViewPeriod]) -> impl Iterator<Item = (usize, usize)> {
    a.iter().enumerate().filter_map(|(i, x)| Some((i, b.iter().position(|y| y.view == x.view)?)))
}

/// Returns the last consecutive periods that have the same sequencer.
fn last_term(periods: &[ViewPeriod]) -> &[ViewPeriod] {
    periods.chunk_by(|x, y| x.sequencer == y.sequencer).next_back().unwrap_or_default()
}

/// Returns the messages that were delivered in exactly one of `a` and `b`.
fn delivered_by_one(a: &[ViewPeriod], b: &[ViewPeriod]) -> BTreeSet<MessageId> {
    &BTreeSet::from_iter(all(a)) ^ &BTreeSet::from_iter(all(b))
}

/// Returns the deliveries of both members for each sequence of consecutive views that they share.
fn common_spans(a: &[ViewPeriod], b: &[ViewPeriod]) -> Vec<(Vec<MessageId>, Vec<MessageId>)> {
    let mut common_spans = Vec::new();
    let mut i = 0;
    while i < a.len() {
        let Some(j) = b.iter().position(|s| s.view == a[i].view) else {
            i += 1;
            continue;
        };
        let shared = a[i..].iter().zip(&b[j..]).take_while(|(x, y)| x.view == y.view).count();
        common_spans.push((all(&a[i..i + shared]), all(&b[j..j + shared])));
        i += shared;
    }
    common_spans
}

fn all(periods: &[ViewPeriod]) -> Vec<MessageId> {
    periods.iter().flat_map(|s| s.delivered.iter().copied()).collect()
}

/// Reports two messages that `a` and `b` delivered in opposite orders.
fn difference(
    h: &History,
    a: Incarnation,
    of_a: &[MessageId],
    b: Incarnation,
    of_b: &[MessageId],
) -> Option<Violation> {
    let positions: BTreeMap<MessageId, usize> =
        of_b.iter().enumerate().map(|(i, m)| (*m, i)).collect();
    let common: Vec<MessageId> =
        of_a.iter().copied().filter(|m| positions.contains_key(m)).collect();
    let pair = common.windows(2).find(|p| positions[&p[0]] > positions[&p[1]])?;
    let of = |m: MessageId| h.name(h.message(m).sender);
    let text = format!(
        "{} delivered #{} of {} before #{} of {}, but {} in the opposite order",
        h.name(a),
        pair[0].0,
        of(pair[0]),
        pair[1].0,
        of(pair[1]),
        h.name(b)
    );
    Some(Violation::new(Invariant::TotalOrder, text))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn different_delivery_orders_violate_total_order() {
        let mut h = three_members_in_one_view();
        let (m1, m2) = (send(&mut h, A, None), send(&mut h, B, None));
        for (incarnation, order) in [(A, [m1, m2]), (B, [m1, m2]), (C, [m2, m1])] {
            order.into_iter().for_each(|m| deliver(&mut h, incarnation, m));
        }
        let found = check(&h);
        assert_eq!(
            (names(&found), found.len()),
            ([Invariant::TotalOrder].into(), 2),
            "C differs from A and from B"
        );
    }

    #[test]
    fn only_a_reported_tail_may_be_ordered_again() {
        let period = |delivered: &[u32], unrepaired| ViewPeriod {
            view: view(3, A, &[A, B]).id,
            sequencer: id(A),
            delivered: delivered.iter().map(|m| MessageId(*m)).collect(),
            unrepaired,
            unsynchronized: false,
            merge_replaces_sequencer: false,
            of_skipped_term: 0,
        };
        let tail =
            |reported| unrepaired_tails(&[period(&[1, 2], reported)], &[period(&[1], false)]);
        assert_eq!(tail(true), BTreeSet::from([MessageId(2)]));
        assert!(tail(false).is_empty());
    }

    #[test]
    fn tail_is_unrepaired_only_if_the_report_names_the_sequencer() {
        for named in [A, C] {
            let mut h = three_members_in_one_view();
            h.incarnations[B.0].id = capabilities::tagged(2 << 32, 7, 0);
            push(&mut h, B, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(named)] }));
            assert_eq!(periods(&h, B).last().unwrap().unrepaired, named == A);
        }
    }

    #[test]
    fn unrepaired_tail_covers_only_the_term_of_its_sequencer() {
        let period = |number, sequencer, delivered: &[u32]| ViewPeriod {
            view: view(number, sequencer, &[sequencer]).id,
            sequencer: id(sequencer),
            delivered: delivered.iter().map(|m| MessageId(*m)).collect(),
            unrepaired: number == 5,
            unsynchronized: false,
            merge_replaces_sequencer: false,
            of_skipped_term: 0,
        };
        let ahead = [period(3, B, &[1]), period(4, A, &[2, 3]), period(5, A, &[])];
        let behind = [period(3, B, &[]), period(4, A, &[]), period(5, A, &[2])];
        assert_eq!(unrepaired_tails(&ahead, &behind), BTreeSet::from([MessageId(3)]));
    }

    #[test]
    fn unsynchronized_tail_may_be_ordered_again_only_if_both_members_report_it() {
        for warned in [&[][..], &[A], &[B], &[A, B]] {
            let mut h = three_members_in_one_view();
            let (tail, next) = (send(&mut h, B, None), send(&mut h, C, None));
            deliver(&mut h, A, tail);
            for member in warned {
                let view = view(4, C, &[C, A, B]).id;
                push(&mut h, *member, EventKind::Trace(Trace::NotSynchronous { view }));
            }
            for member in [A, B] {
                install(&mut h, member, 4, C, &[C, A, B]);
                deliver(&mut h, member, next);
            }
            deliver(&mut h, B, tail);
            assert_eq!(check(&h).is_empty(), warned.len() == 2, "{warned:?}");
        }
    }

    #[test]
    fn only_a_skipped_term_may_contradict_the_sequencer_of_the_ended_view() {
        let cases = [
            (5, &[C][..], true, true),
            (5, &[C], false, false),
            (4, &[C], true, false),
            (5, &[B, C], true, false),
        ];
        for (number, members, delivers_at_the_view, passes) in cases {
            let mut h = three_members_in_one_view();
            let (m1, m2) = (send(&mut h, B, None), send(&mut h, C, None));
            [m1, m2].into_iter().for_each(|m| deliver(&mut h, A, m));
            [m2, m1].into_iter().for_each(|m| deliver(&mut h, C, m));
            install(&mut h, C, number, members[0], members);
            if delivers_at_the_view {
                let end = now(&h);
                h.entries.iter_mut().rev().take(3).for_each(|entry| entry.at = end);
            }
            let case = (number, members, delivers_at_the_view);
            assert_eq!(check(&h).is_empty(), passes, "{case:?}");
        }
    }

    #[test]
    fn same_order_with_gaps_passes() {
        let mut h = three_members_in_one_view();
        let all: Vec<MessageId> = [A, B, C].map(|member| send(&mut h, member, None)).into();
        all.iter().for_each(|m| deliver(&mut h, A, *m));
        [all[0], all[2]].into_iter().for_each(|m| deliver(&mut h, B, m));
        assert!(check(&h).is_empty());
    }

    #[test]
    fn order_is_compared_only_across_common_views() {
        for same in [true, false] {
            let mut h = three_members_in_one_view();
            let (m1, m2) = (send(&mut h, A, None), send(&mut h, B, None));
            deliver(&mut h, A, m1);
            deliver(&mut h, B, m2);
            install(&mut h, A, 4, A, &[A, B]);
            install(&mut h, B, if same { 4 } else { 5 }, A, &[A, B]);
            deliver(&mut h, A, m2);
            deliver(&mut h, B, m1);
            assert_eq!(check(&h).is_empty(), !same);
        }
    }
}
