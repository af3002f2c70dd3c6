//! D1: with total order, what two members both deliver they deliver in the same order, as long as they
//! install the same views one after the other. That nothing is lost or comes twice is C1 to C6,
//! and D2 (`sequencer`).

use super::{Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::types::capabilities;
use rgroups_core::{Trace, ViewId};
use std::collections::{BTreeMap, BTreeSet};

/// What one member delivered in one view.
struct Stay {
    view: ViewId,
    delivered: Vec<MessageId>,
    /// The member keeps no copies, and ended the view with `FlushIncomplete`.
    unrepaired: bool,
}

/// Checks D1.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let lives: Vec<(Incarnation, Vec<Stay>)> = h.all_lives().map(|l| (l, stays(h, l))).collect();
    let mut found = Vec::new();
    for (i, (a, of_a)) in lives.iter().enumerate() {
        for (b, of_b) in &lives[i + 1..] {
            let runs = runs(of_a, of_b);
            let tail = unrepaired_tails(of_a, of_b);
            let outside_tail = |run: &[MessageId]| -> Vec<MessageId> {
                run.iter().copied().filter(|m| !tail.contains(m)).collect()
            };
            tally::checked("D1", runs.len());
            found.extend(runs.iter().find_map(|(x, y)| difference(h, *a, &outside_tail(x), *b, y)));
            if !tail.is_empty() {
                let same = runs.iter().all(|(x, y)| difference(h, *a, x, *b, y).is_none());
                tally::violates("D1", same, Some(Limit::NoTailRepair));
            }
            if runs.len() > 1 {
                let same = difference(h, *a, &all(of_a), *b, &all(of_b)).is_none();
                tally::violates("D1", same, Some(Limit::SeparatedMembers));
            }
        }
    }
    found
}

fn stays(h: &History, life: Incarnation) -> Vec<Stay> {
    let mut stays: Vec<Stay> = Vec::new();
    for (_, f) in h.facts_of(life) {
        match &f.what {
            EventKind::View(v) => {
                stays.push(Stay { view: v.id, delivered: Vec::new(), unrepaired: false })
            }
            EventKind::Trace(Trace::FlushIncomplete { .. })
                if !capabilities::repairs_tails(h.id(life)) =>
            {
                stays.last_mut().into_iter().for_each(|s| s.unrepaired = true);
            }
            EventKind::Delivered { message, multicast: true, .. }
                if h.message(*message).ordered =>
            {
                stays.last_mut().into_iter().for_each(|s| s.delivered.push(*message));
            }
            _ => {}
        }
    }
    stays
}

/// The messages that only one of two members delivered in a view whose tail could not be repaired. The
/// next sequencer may order them again for the other member.
fn unrepaired_tails(a: &[Stay], b: &[Stay]) -> BTreeSet<MessageId> {
    let set = |s: &Stay| s.delivered.iter().copied().collect::<BTreeSet<_>>();
    let pairs = a.iter().filter_map(|x| Some((x, b.iter().find(|y| y.view == x.view)?)));
    pairs
        .filter(|(x, y)| x.unrepaired || y.unrepaired)
        .flat_map(|(x, y)| &set(x) ^ &set(y))
        .collect()
}

/// What the two delivered while they went through the same views.
fn runs(a: &[Stay], b: &[Stay]) -> Vec<(Vec<MessageId>, Vec<MessageId>)> {
    let mut runs = Vec::new();
    let mut i = 0;
    while i < a.len() {
        let Some(j) = b.iter().position(|s| s.view == a[i].view) else {
            i += 1;
            continue;
        };
        let together = a[i..].iter().zip(&b[j..]).take_while(|(x, y)| x.view == y.view).count();
        runs.push((all(&a[i..i + together]), all(&b[j..j + together])));
        i += together;
    }
    runs
}

fn all(stays: &[Stay]) -> Vec<MessageId> {
    stays.iter().flat_map(|s| s.delivered.iter().copied()).collect()
}

fn difference(
    h: &History,
    a: Incarnation,
    of_a: &[MessageId],
    b: Incarnation,
    of_b: &[MessageId],
) -> Option<Violation> {
    let places: BTreeMap<MessageId, usize> =
        of_b.iter().enumerate().map(|(i, m)| (*m, i)).collect();
    let common: Vec<MessageId> = of_a.iter().copied().filter(|m| places.contains_key(m)).collect();
    let pair = common.windows(2).find(|p| places[&p[0]] > places[&p[1]])?;
    let of = |m: MessageId| h.name(h.message(m).sender);
    let text = format!(
        "{} delivered #{} of {} before #{} of {}, {} the other way round",
        h.name(a),
        pair[0].0,
        of(pair[0]),
        pair[1].0,
        of(pair[1]),
        h.name(b)
    );
    Some(Violation::new("D1", text))
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;

    #[test]
    fn another_order_at_another_member_breaks_d1() {
        let mut h = together();
        let (m1, m2) = (send(&mut h, A, None), send(&mut h, B, None));
        for (life, order) in [(A, [m1, m2]), (B, [m1, m2]), (C, [m2, m1])] {
            order.into_iter().for_each(|m| deliver(&mut h, life, m));
        }
        let found = check(&h);
        assert_eq!((names(&found), found.len()), (["D1"].into(), 2), "C beside A and B");
    }

    #[test]
    fn only_a_reported_tail_may_be_ordered_again() {
        let stay = |delivered: &[u32], unrepaired| Stay {
            view: view(3, A, &[A, B]).id,
            delivered: delivered.iter().map(|m| MessageId(*m)).collect(),
            unrepaired,
        };
        let tail = |reported| unrepaired_tails(&[stay(&[1, 2], reported)], &[stay(&[1], false)]);
        assert_eq!(tail(true), BTreeSet::from([MessageId(2)]));
        assert!(tail(false).is_empty());
    }

    #[test]
    fn one_order_with_gaps_breaks_nothing() {
        let mut h = together();
        let all: Vec<MessageId> = [A, B, C].map(|l| send(&mut h, l, None)).into();
        all.iter().for_each(|m| deliver(&mut h, A, *m));
        [all[0], all[2]].into_iter().for_each(|m| deliver(&mut h, B, m));
        assert!(check(&h).is_empty());
    }

    #[test]
    fn the_order_holds_from_one_common_view_into_the_next_and_not_beyond() {
        for same in [true, false] {
            let mut h = together();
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
