//! Tracks which receivers a sender's flow control does not wait for.
//!
//! A receiver that is no longer in the sender's view may still get its multicasts, so its buffers
//! can exceed their bounds.

use super::Exemption;
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use rgroups_core::stack::query::WindowKind;
use rgroups_core::{Uuid, VecMap, View};
use std::collections::{BTreeMap, BTreeSet};

/// Returns every sample of unread bytes as (history index, receiver, sender, bytes, exemption).
///
/// `exemption` is the documented exemption from the memory bound, if one applies.
///
/// A sender does not wait for a receiver outside its view. The exemption applies from the exclusion
/// until the receiver is back in that view and has consumed the backlog.
pub(super) fn unread(h: &History) -> Vec<(usize, Incarnation, Uuid, u64, Option<Exemption>)> {
    // The (receiver, sender) pairs in which the receiver is not in the sender's current view.
    let mut outside: BTreeSet<(Incarnation, Uuid)> = BTreeSet::new();
    // Those pairs, plus earlier ones whose receiver still has unread bytes from the sender.
    let mut backlog: BTreeSet<(Incarnation, Uuid)> = BTreeSet::new();
    let mut samples = Vec::new();
    for (i, f) in h.entries.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::View(v) => {
                outside.retain(|(_, sender)| *sender != h.id(incarnation));
                let absent = h.all_incarnations().filter(|member| !v.contains(h.id(*member)));
                outside.extend(absent.map(|member| (member, h.id(incarnation))));
                backlog.extend(&outside);
            }
            EventKind::UnreadBytes(list) => {
                let is_unread = |s: Uuid| list.iter().any(|(from, bytes)| *from == s && *bytes > 0);
                backlog.retain(|p| p.0 != incarnation || outside.contains(p) || is_unread(p.1));
                samples.extend(list.iter().map(|(from, bytes)| {
                    let exemption = backlog
                        .contains(&(incarnation, *from))
                        .then_some(Exemption::ExcludedReceiver);
                    (i, incarnation, *from, *bytes, exemption)
                }));
            }
            _ => {}
        }
    }
    samples
}

/// Returns, by the history index of each window sample, the bytes of multicasts that the member
/// retains for senders that have excluded it.
///
/// These bytes count until the member is back in the sender's view and has purged some of them.
pub(super) fn retained_while_excluded(h: &History) -> BTreeMap<usize, u64> {
    let mut views: VecMap<Uuid, &View> = VecMap::new();
    let mut purged_at_exclusion: BTreeMap<(Incarnation, Uuid), i64> = BTreeMap::new();
    let mut samples = BTreeMap::new();
    for (i, f) in h.entries.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::View(view) => drop(views.insert(h.id(incarnation), view)),
            EventKind::Windows(list) => {
                for g in list.iter().filter(|g| g.kind == WindowKind::Multicast) {
                    if views.get(&g.peer).is_some_and(|v| !v.contains(h.id(incarnation))) {
                        purged_at_exclusion.insert((incarnation, g.peer), g.low);
                    }
                    if purged_at_exclusion.get(&(incarnation, g.peer)) == Some(&g.low) {
                        *samples.entry(i).or_default() += g.bytes;
                    }
                }
            }
            _ => {}
        }
    }
    samples
}
