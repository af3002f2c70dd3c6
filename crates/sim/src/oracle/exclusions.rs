//! Tracks which receivers a sender's flow control does not wait for.

use super::Limit;
use crate::connections::Life;
use crate::history::{History, What};
use rgroups_core::Uuid;
use std::collections::BTreeSet;

/// Every sample of unread bytes as (position, receiver, sender, bytes, limit).
///
/// A sender does not wait for a receiver outside its view. The limit applies from then until the
/// receiver is back in that view and has consumed the backlog.
pub(super) fn unread(h: &History) -> Vec<(usize, Life, Uuid, u64, Option<Limit>)> {
    let mut outside: BTreeSet<(Life, Uuid)> = BTreeSet::new();
    let mut backlog: BTreeSet<(Life, Uuid)> = BTreeSet::new();
    let mut samples = Vec::new();
    for (i, f) in h.facts.iter().enumerate() {
        let Some(life) = f.life else { continue };
        match &f.what {
            What::View(v) => {
                outside.retain(|(_, sender)| *sender != h.id(life));
                let absent = h.all_lives().filter(|l| !v.contains(h.id(*l)));
                outside.extend(absent.map(|l| (l, h.id(life))));
                backlog.extend(&outside);
            }
            What::Unread(list) => {
                let is_unread = |s: Uuid| list.iter().any(|(from, bytes)| *from == s && *bytes > 0);
                backlog.retain(|p| p.0 != life || outside.contains(p) || is_unread(p.1));
                samples.extend(list.iter().map(|(from, bytes)| {
                    let limit = backlog.contains(&(life, *from)).then_some(Limit::ExcludedReceiver);
                    (i, life, *from, *bytes, limit)
                }));
            }
            _ => {}
        }
    }
    samples
}
