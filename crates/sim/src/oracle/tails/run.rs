//! The transitions of all members of a run, and the comparison of their deliveries.

use super::transition::{Transition, transitions};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use crate::marks::SimMark;
use crate::oracle::faults::Faults;
use crate::oracle::transfers::Transfers;
use rgroups_core::types::capabilities;
use rgroups_core::{Uuid, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A reliable multicast that only one of two members delivered before a view.
pub(super) struct Difference {
    pub(super) message: MessageId,
    /// The history index at which the message was handed to the stack.
    pub(super) sent_at: usize,
    pub(super) deliverer: Incarnation,
    pub(super) lacking_member: Incarnation,
}

/// The data about a run that the checks need.
pub(super) struct Run<'a> {
    pub(super) h: &'a History,
    pub(super) transitions: Vec<Transition>,
    /// The history index at which each message was handed to the stack.
    sent: BTreeMap<MessageId, usize>,
    transfers: Transfers,
    pub(super) faults: Faults,
    /// Whether the stack has total order, in which the coordinator's tail contains messages of all
    /// members.
    pub(super) ordered: bool,
}

impl<'a> Run<'a> {
    pub(super) fn of(h: &'a History, ordered: bool) -> Self {
        let members =
            h.all_incarnations().filter(|process| capabilities::is_rgroups(h.id(*process)));
        let transitions = members.flat_map(|process| transitions(h, process)).collect();
        let (sent, transfers) = (sent(h), Transfers::of(h));
        Self { h, transitions, sent, transfers, faults: Faults::of(h), ordered }
    }

    /// Returns all transitions into the same view as `p`, including `p`.
    pub(super) fn transitions_into_same_view(&self, p: &Transition) -> Vec<&Transition> {
        self.transitions.iter().filter(|q| q.to.id == p.to.id).collect()
    }

    /// Returns the multicasts that `sender` sent after history index `since`, and that only one of
    /// the two members has.
    pub(super) fn differences(
        &self,
        p: &Transition,
        q: &Transition,
        sender: Incarnation,
        since: usize,
    ) -> Vec<Difference> {
        let h = self.h;
        let of_p = delivered(h, p, h.id(sender));
        let of_q = delivered(h, q, h.id(sender));
        let mut differences = Vec::new();
        for &message in of_p.symmetric_difference(&of_q) {
            let Some(&sent_at) = self.sent.get(&message) else { continue };
            let (deliverer, lacking_member) = if of_p.contains(&message) {
                (p.incarnation, q.incarnation)
            } else {
                (q.incarnation, p.incarnation)
            };
            let is_addressee = h.message(message).loopback || lacking_member != sender;
            if is_addressee && sent_at > since && !self.transfers.replaces(lacking_member, message)
            {
                differences.push(Difference { message, sent_at, deliverer, lacking_member });
            }
        }
        differences
    }
}

/// Returns the history index at which each message was handed to the stack.
fn sent(h: &History) -> BTreeMap<MessageId, usize> {
    let sent = h.entries.iter().enumerate().filter_map(|(i, f)| match f.event {
        EventKind::Sent(m) => Some((m, i)),
        _ => None,
    });
    sent.collect()
}

/// Returns the history index from which `p` must have the multicasts of `s`: the first view of `s`
/// that contains both, or their last merge if that is later.
///
/// Returns `None` if `s` never installed such a view, or if their last merges differ.
pub(super) fn required_from_index(h: &History, p: &Transition, s: Incarnation) -> Option<usize> {
    let own_id = h.id(p.incarnation);
    let of_s = h.views_of(s);
    let first = of_s.iter().find(|(i, v)| v.contains(own_id) && *i < p.at).map(|(i, _)| *i)?;
    // A joiner that is admitted and removed before it installs any view is a member only after that
    // removal.
    let first_installed = h.views_of(p.incarnation).first().map(|(_, v)| v.id.id)?;
    let removed =
        of_s.iter().rfind(|(i, v)| *i > first && !v.contains(own_id) && v.id.id < first_installed);
    SimMark::JoinerRemovedBeforeFirstView.reach_if(removed.is_some());
    let joined = removed.map_or(first, |(i, _)| *i);
    let merges = |views: Vec<(usize, Arc<View>)>| {
        let merged = views.into_iter().filter(|(i, v)| v.is_merge() && *i < p.at);
        merged.last().map(|(i, v)| (i, v.id))
    };
    let (of_p, of_q) = (merges(h.views_of(p.incarnation)), merges(of_s.clone()));
    match (of_p, of_q) {
        (None, None) => Some(joined),
        (Some((_, a)), Some((i, b))) if a == b => Some(joined.max(i)),
        _ => None,
    }
}

/// Returns the reliable multicasts of `s` that the member had delivered when it installed the view.
fn delivered(h: &History, p: &Transition, s: Uuid) -> BTreeSet<MessageId> {
    h.entries_of(p.incarnation)
        .take_while(|(i, _)| *i < p.at)
        .filter_map(|(_, f)| match f.event {
            EventKind::Delivered { message, from, multicast: true } if from == s => {
                Some(message).filter(|m| h.message(*m).reliable)
            }
            _ => None,
        })
        .collect()
}
