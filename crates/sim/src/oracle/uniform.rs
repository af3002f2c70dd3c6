//! D4: in uniform order, what a member delivers every other member of its view has. So each of them delivers
//! it too, unless it ends in that view: also if the first one dies, and whichever side of a split they are on.

use super::Violation;
use crate::connections::Life;
use crate::history::{History, MessageId, What};
use rgroups_core::ViewId;
use std::collections::{BTreeMap, BTreeSet};

/// Checks D4, for messages that are delivered in the view in which they were sent.
#[must_use]
pub fn check(h: &History) -> Option<Violation> {
    let mut views: BTreeMap<Life, ViewId> = BTreeMap::new();
    let mut warned: BTreeSet<Life> = BTreeSet::new();
    let mut outlived: BTreeMap<ViewId, Vec<Life>> = BTreeMap::new();
    let mut sent_in: BTreeMap<MessageId, ViewId> = BTreeMap::new();
    let mut delivered: BTreeSet<(MessageId, Life)> = BTreeSet::new();
    let mut promised: BTreeMap<MessageId, Life> = BTreeMap::new();
    for (life, what) in h.facts.iter().filter_map(|f| Some((f.life?, &f.what))) {
        match what {
            What::View(view) => {
                warned.remove(&life);
                if let Some(before) = views.insert(life, view.id) {
                    outlived.entry(before).or_default().push(life);
                }
            }
            What::NotUniform => drop(warned.insert(life)),
            What::Sent(m) => sent_in.extend(views.get(&life).map(|view| (*m, *view))),
            What::Delivered { message, multicast: true, .. } if h.message(*message).ordered => {
                delivered.insert((*message, life));
                if !warned.contains(&life) && sent_in.get(message) == views.get(&life) {
                    promised.entry(*message).or_insert(life);
                }
            }
            _ => {}
        }
    }
    promised.into_iter().find_map(|(m, by)| {
        let wants = |l: Life| h.message(m).loopback || h.message(m).sender != l;
        let went_on = outlived.get(sent_in.get(&m)?)?;
        let lacks = went_on.iter().find(|l| wants(**l) && !delivered.contains(&(m, **l)))?;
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
                push(&mut h, A, What::NotUniform);
            }
            deliver(&mut h, A, m);
            install(&mut h, B, 4, B, &[B, C]);
            assert_eq!(check(&h).map(|v| v.invariant), (!said).then_some("D4"));
        }
    }
}
