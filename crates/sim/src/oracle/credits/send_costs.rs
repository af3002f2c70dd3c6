//! Derives from the history how much flow control credit the application's messages cost, and when
//! each credit account began, that is, was opened with full credit by a join or a merge.
//!
//! `Pool::Exempt` and `Pool::Ordered` have no accounts of their own: the first bypasses flow
//! control, and the second is counted in the sequencer's account.

use super::super::Conditions;
use super::meter::MIN_MESSAGE_COST;
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::{OpResult, Pool, Time, Uuid, VecMap, View};
use std::collections::BTreeSet;

/// All messages of a run that were not refused.
pub(super) struct SendCosts<'a> {
    h: &'a History,
    frag_size: u64,
    path_fragments: bool,
    sent: VecMap<Incarnation, BTreeSet<MessageId>>,
}

impl<'a> SendCosts<'a> {
    pub(super) fn new(h: &'a History, c: &Conditions) -> Self {
        let mut sent: VecMap<Incarnation, BTreeSet<MessageId>> = VecMap::new();
        for f in &h.entries {
            match (&f.event, f.incarnation) {
                (EventKind::Sent(m), Some(incarnation)) => {
                    sent.entry(incarnation).or_default().insert(*m)
                }
                (EventKind::Resolved(m, OpResult::Refused(_)), Some(incarnation)) => {
                    sent.entry(incarnation).or_default().remove(m)
                }
                _ => continue,
            };
        }
        Self { h, frag_size: c.frag_size, path_fragments: c.path_fragments, sent }
    }

    /// Returns the maximum total cost of the messages from `sender` to `receiver` in `pool`, in
    /// bytes.
    pub(super) fn total(&self, pool: Pool, sender: Incarnation, receiver: Uuid) -> u64 {
        let to_self = self.h.id(sender) == receiver;
        let all = self.sent.get(&sender).into_iter().flatten().map(|m| self.h.message(*m));
        let addressed = all.filter(|m| match pool {
            Pool::Unicast => m.is_addressed_to(receiver),
            Pool::Multicast => m.to.is_none() && (m.loopback || !to_self),
            Pool::Exempt | Pool::Ordered | Pool::Direct => false,
        });
        addressed.map(|m| self.cost(m.size as u64)).sum()
    }

    /// Returns the cost of a message of `size` bytes. Each fragment costs at least
    /// [`MIN_MESSAGE_COST`].
    fn cost(&self, size: u64) -> u64 {
        if size <= self.frag_size {
            return size.max(MIN_MESSAGE_COST);
        }
        // The length of the last fragment is unknown if the fragment size varies.
        if self.path_fragments {
            return size + MIN_MESSAGE_COST;
        }
        match size % self.frag_size {
            0 => size,
            last => size - last + last.max(MIN_MESSAGE_COST),
        }
    }
}

/// Returns whether the account with `peer` begins with the view `now`, which follows `before`: the
/// peer is new, or the two members come from different partitions.
pub(super) fn account_begins(before: Option<&View>, now: &View, local: Uuid, peer: Uuid) -> bool {
    let known = before.is_some_and(|v| v.contains(peer)) && now.from_same_view(local, peer);
    now.contains(peer) && !known
}

/// Returns the time at which this incarnation's account with `peer` last began before the history
/// index `until`.
pub(super) fn account_start_time(
    h: &History,
    incarnation: Incarnation,
    peer: Uuid,
    until: usize,
) -> Option<Time> {
    let views = h.views_of(incarnation);
    let mut before: Option<&View> = None;
    let mut begun = None;
    for (i, v) in views.iter().take_while(|(i, _)| *i < until) {
        if account_begins(before, v, h.id(incarnation), peer) {
            begun = Some(h.entries[*i].at);
        }
        before = Some(v);
    }
    begun
}
