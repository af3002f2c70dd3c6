//! D4: in uniform order, what a member delivers every other member of its view has. So each of them delivers
//! it too, unless it ends in that view: also if the first one dies, and whichever side of a split they are on.

use super::transfers::{Transfers, Views, in_stack_order};
use super::{Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::ViewId;
use std::collections::{BTreeMap, BTreeSet};

/// Checks D4.
#[must_use]
pub fn check(h: &History) -> Option<Violation> {
    let h = &in_stack_order(h, Views::Seen);
    let transfers = Transfers::of(h);
    let mut views: BTreeMap<Incarnation, ViewId> = BTreeMap::new();
    let mut warned: BTreeSet<Incarnation> = BTreeSet::new();
    let mut outlived: BTreeMap<ViewId, Vec<Incarnation>> = BTreeMap::new();
    let mut sent_in: BTreeMap<MessageId, ViewId> = BTreeMap::new();
    let mut delivered: BTreeSet<(MessageId, Incarnation)> = BTreeSet::new();
    // Who first delivered a message in a view, with and without a warning.
    let mut promised: BTreeMap<(MessageId, ViewId, bool), Incarnation> = BTreeMap::new();
    for (life, what) in h.facts.iter().filter_map(|f| Some((f.life?, &f.what))) {
        match what {
            EventKind::View(view) => {
                warned.remove(&life);
                if let Some(before) = views.insert(life, view.id) {
                    outlived.entry(before).or_default().push(life);
                }
            }
            EventKind::NotUniform => drop(warned.insert(life)),
            EventKind::Sent(m) => sent_in.extend(views.get(&life).map(|view| (*m, *view))),
            EventKind::Delivered { message, multicast: true, .. }
                if h.message(*message).ordered =>
            {
                delivered.insert((*message, life));
                if let Some(view) = views.get(&life) {
                    promised.entry((*message, *view, warned.contains(&life))).or_insert(life);
                }
            }
            _ => {}
        }
    }
    promised.into_iter().find_map(|((m, view, warned), by)| {
        let wants = |l: &&Incarnation| h.message(m).loopback || h.message(m).sender != **l;
        let was_there = |l: &Incarnation| {
            sent_in.get(&m).and_then(|v| outlived.get(v)).is_some_and(|all| all.contains(l))
        };
        let lacks = outlived.get(&view)?.iter().filter(wants).find(|l| {
            let has = delivered.contains(&(m, **l)) || transfers.covers(**l, m, usize::MAX);
            let limit = warned.then_some(Limit::NonUniformDelivery);
            let limit = limit.or((!was_there(l)).then_some(Limit::SentBeforeJoin));
            tally::violates("D4", has, limit.or(transfers.limit(**l, m, usize::MAX)))
        })?;
        let text = format!(
            "{} delivered #{} as uniform, and {} never did",
            h.name(by),
            m.0,
            h.name(*lacks)
        );
        Some(Violation::new("D4", text))
    })
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;

    #[test]
    fn a_message_that_only_one_part_delivers_breaks_d4_unless_that_was_said() {
        for said in [false, true] {
            let mut h = together();
            let m = send(&mut h, A, None);
            if said {
                push(&mut h, A, EventKind::NotUniform);
            }
            deliver(&mut h, A, m);
            install(&mut h, B, 4, B, &[B, C]);
            assert_eq!(check(&h).map(|v| v.invariant), (!said).then_some("D4"));
        }
    }
}
