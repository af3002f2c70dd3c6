//! Tracks which receivers a sender's flow control does not wait for.

use super::Limit;
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use rgroups_core::stack::query::WindowKind;
use rgroups_core::{Uuid, View};
use std::collections::{BTreeMap, BTreeSet};

/// Every sample of unread bytes as (position, receiver, sender, bytes, limit).
///
/// A sender does not wait for a receiver outside its view. The limit applies from then until the
/// receiver is back in that view and has consumed the backlog.
pub(super) fn unread(h: &History) -> Vec<(usize, Incarnation, Uuid, u64, Option<Limit>)> {
    let mut outside: BTreeSet<(Incarnation, Uuid)> = BTreeSet::new();
    let mut backlog: BTreeSet<(Incarnation, Uuid)> = BTreeSet::new();
    let mut samples = Vec::new();
    for (i, f) in h.facts.iter().enumerate() {
        let Some(life) = f.life else { continue };
        match &f.what {
            EventKind::View(v) => {
                outside.retain(|(_, sender)| *sender != h.id(life));
                let absent = h.all_lives().filter(|l| !v.contains(h.id(*l)));
                outside.extend(absent.map(|l| (l, h.id(life))));
                backlog.extend(&outside);
            }
            EventKind::Unread(list) => {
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

/// By the position of a sample of windows: the bytes of multicasts that the member keeps for senders
/// that have excluded it. They count until it is back in the sender's view and has purged some.
pub(super) fn unstable(h: &History) -> BTreeMap<usize, u64> {
    let mut views: BTreeMap<Uuid, &View> = BTreeMap::new();
    let mut purged_at_exclusion: BTreeMap<(Incarnation, Uuid), i64> = BTreeMap::new();
    let mut samples = BTreeMap::new();
    for (i, f) in h.facts.iter().enumerate() {
        let Some(life) = f.life else { continue };
        match &f.what {
            EventKind::View(view) => drop(views.insert(h.id(life), view)),
            EventKind::Windows(list) => {
                for g in list.iter().filter(|g| g.kind == WindowKind::Multicast) {
                    if views.get(&g.peer).is_some_and(|v| !v.contains(h.id(life))) {
                        purged_at_exclusion.insert((life, g.peer), g.low);
                    }
                    if purged_at_exclusion.get(&(life, g.peer)) == Some(&g.low) {
                        *samples.entry(i).or_default() += g.bytes;
                    }
                }
            }
            _ => {}
        }
    }
    samples
}
