//! Accounts for state transfer in the other oracles.
//!
//! A multicast that a transferred state contains counts as delivered through that state. While a
//! member waits for a state, its stack installs views and receives multicasts that the application
//! only sees when the transfer ends.

use super::Exemption;
use crate::cluster::StateEnded;
use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History, MessageId};
use rgroups_core::{OpId, Trace, Uuid, View, ViewId};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The state transfers of a run. Positions are indices into [`History::facts`].
#[derive(Default)]
pub(super) struct Transfers {
    /// The range of each request, which ends at `usize::MAX` if the request never ended.
    fetches: Vec<(Incarnation, Range<usize>)>,
    /// The position at which a member first took a state that contained a message.
    covered: BTreeMap<(Incarnation, MessageId), usize>,
    /// The position at which a member reported the loss of a message that the provider of its state
    /// had missed.
    missed: BTreeMap<(Incarnation, MessageId), usize>,
    /// The positions at which a member reported that its state lacks messages of a sender.
    reports: Vec<(Incarnation, Uuid, usize)>,
}

impl Transfers {
    pub(super) fn of(h: &History) -> Self {
        let reports = h.facts.iter().enumerate().filter_map(|(i, f)| match f.event {
            EventKind::Trace(Trace::MissingFromState { from, .. }) => {
                Some((f.incarnation?, from, i))
            }
            _ => None,
        });
        let mut transfers = Self { reports: reports.collect(), ..Self::default() };
        let mut open: BTreeMap<(Incarnation, OpId), usize> = BTreeMap::new();
        let mut state: &[MessageId] = &[];
        for (i, f) in h.facts.iter().enumerate() {
            let Some(incarnation) = f.incarnation else { continue };
            match &f.event {
                EventKind::FetchesState(op, _) => drop(open.insert((incarnation, *op), i)),
                EventKind::StateTaken(contents) => {
                    state = contents;
                    for m in state {
                        transfers.covered.entry((incarnation, *m)).or_insert(i);
                    }
                }
                EventKind::StateFetched(op, end) => {
                    let began = open.remove(&(incarnation, *op)).unwrap_or(i);
                    transfers.fetches.push((incarnation, began..i));
                    if let StateEnded::Received(provider, _) = end
                        && let Some(provider) = h.incarnation_of(*provider)
                        && !transfers.reports.is_empty()
                    {
                        for m in missed_by(
                            h,
                            provider,
                            state,
                            snapshot_position(h, incarnation, provider, began..i)..i,
                        ) {
                            let sender = h.id(h.message(m).sender);
                            if let Some(at) = transfers.report(incarnation, sender, began) {
                                transfers.missed.entry((incarnation, m)).or_insert(at);
                            }
                        }
                    }
                }
                _ => {}
            }
        }
        transfers
            .fetches
            .extend(open.into_iter().map(|((incarnation, _), i)| (incarnation, i..usize::MAX)));
        transfers
    }

    /// Returns the position at which `incarnation` first took a state that contains `m`.
    pub(super) fn covered_at(&self, incarnation: Incarnation, m: MessageId) -> Option<usize> {
        self.covered.get(&(incarnation, m)).copied()
    }

    /// Returns whether `incarnation` took a state that contains `m` before position `end`.
    pub(super) fn covers(&self, incarnation: Incarnation, m: MessageId, end: usize) -> bool {
        self.covered_at(incarnation, m).is_some_and(|at| at < end)
    }

    /// Returns the first position after `start` at which `incarnation` reported that its state
    /// lacks messages of `sender`.
    pub(super) fn report(
        &self,
        incarnation: Incarnation,
        sender: Uuid,
        start: usize,
    ) -> Option<usize> {
        let mut reports = self.reports.iter();
        reports
            .find(|(member, from, at)| (*member, *from) == (incarnation, sender) && *at > start)
            .map(|r| r.2)
    }

    /// Returns the position at which the application of `incarnation` saw a multicast that
    /// [`in_stack_order`] has put at `position`. If a state transfer was in progress there, the
    /// application saw the multicast only when the transfer ended.
    pub(super) fn seen_at(&self, incarnation: Incarnation, position: usize) -> usize {
        self.fetches_of(incarnation).find(|f| f.contains(&position)).map_or(position, |f| f.end)
    }

    /// Returns the exemption that applies if `incarnation` took the state of a provider that missed
    /// `m`, and reported a loss before `end`.
    pub(super) fn exemption(
        &self,
        incarnation: Incarnation,
        m: MessageId,
        end: usize,
    ) -> Option<Exemption> {
        self.missed
            .get(&(incarnation, m))
            .filter(|at| **at < end)
            .map(|_| Exemption::IncompleteProvider)
    }

    /// Returns whether a state transfer ever took the place of delivering `m` to `incarnation`:
    /// either the state contains `m`, or the member reported that `m` is missing from it.
    pub(super) fn replaces(&self, incarnation: Incarnation, m: MessageId) -> bool {
        self.covered.contains_key(&(incarnation, m)) || self.missed.contains_key(&(incarnation, m))
    }

    /// Returns the ranges in which `incarnation` waited for a state.
    pub(super) fn fetches_of(
        &self,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = &Range<usize>> {
        self.fetches
            .iter()
            .filter(move |(member, _)| *member == incarnation)
            .map(|(_, during)| during)
    }

    /// Returns whether `incarnation` was waiting for a state at some position in `during`.
    pub(super) fn is_fetching(&self, incarnation: Incarnation, during: Range<usize>) -> bool {
        self.fetches_of(incarnation).any(|f| f.start < during.end && during.start < f.end)
    }
}

/// Returns the position at which `provider` last received a state request from `requester` during a
/// transfer.
fn snapshot_position(
    h: &History,
    requester: Incarnation,
    provider: Incarnation,
    transfer: Range<usize>,
) -> usize {
    let asked =
        |f: &Fact| matches!(f.event, EventKind::StateRequested(by) if by == h.id(requester));
    let last = transfer
        .clone()
        .rfind(|i| h.facts[*i].incarnation == Some(provider) && asked(&h.facts[*i]));
    last.unwrap_or(transfer.start)
}

/// Returns the multicasts sent before the end of a transfer that are not in its state, and that the
/// provider did not deliver after taking the snapshot either.
fn missed_by(
    h: &History,
    provider: Incarnation,
    state: &[MessageId],
    transfer: Range<usize>,
) -> Vec<MessageId> {
    let later = h.facts[transfer.start..].iter().filter_map(|f| match f.event {
        EventKind::Delivered { message, .. } if f.incarnation == Some(provider) => Some(message),
        _ => None,
    });
    let has: BTreeSet<MessageId> = later.chain(state.iter().copied()).collect();
    let sent = h.facts[..transfer.end].iter().filter_map(|f| match f.event {
        EventKind::Sent(m) if h.message(m).to.is_none() => Some(m),
        _ => None,
    });
    sent.filter(|m| !has.contains(m)).collect()
}

/// The views that [`in_stack_order`] includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Views {
    /// The views that the application eventually saw.
    Seen,
    /// All installed views, including those that were still held back when the member ended.
    Installed,
}

/// Returns a history in which each view that a state transfer withheld from the application is
/// moved to the position at which the stack installed it. The withheld multicasts that precede such
/// a view move with it, so their order relative to views is unchanged.
pub(super) fn in_stack_order(h: &History, views: Views) -> Cow<'_, History> {
    if !h.facts.iter().any(|f| matches!(f.event, EventKind::FetchesState(..))) {
        return Cow::Borrowed(h);
    }
    // For each fact, the position of the fact that it will directly follow.
    let mut places: Vec<usize> = (0..h.facts.len()).collect();
    let mut known: BTreeMap<ViewId, &Arc<View>> = BTreeMap::new();
    let mut installed: BTreeMap<(Incarnation, ViewId), usize> = BTreeMap::new();
    let mut multicasts: BTreeMap<Incarnation, Vec<usize>> = BTreeMap::new();
    for (i, f) in h.facts.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::Trace(Trace::ViewPassed { view, .. }) => {
                installed.entry((incarnation, *view)).or_insert_with(|| end_of_turn(h, i));
            }
            EventKind::Trace(Trace::ViewHeld(view)) => drop(known.insert(view.id, view)),
            EventKind::Delivered { multicast: true, .. } => {
                multicasts.entry(incarnation).or_default().push(i)
            }
            EventKind::View(view) => {
                known.insert(view.id, view);
                let before = multicasts.remove(&incarnation).unwrap_or_default();
                let Some(at) = installed.remove(&(incarnation, view.id)) else { continue };
                before.into_iter().chain([i]).for_each(|n| places[n] = n.min(at));
            }
            _ => {}
        }
    }
    let mut facts: Vec<(usize, Fact)> = places.into_iter().zip(h.facts.iter().cloned()).collect();
    for ((incarnation, id), at) in installed.into_iter().filter(|_| views == Views::Installed) {
        let Some(view) = known.get(&id) else { continue };
        let event = EventKind::View(Arc::clone(view));
        facts.push((at, Fact { at: h.facts[at].at, incarnation: Some(incarnation), event }));
    }
    facts.sort_by_key(|(place, _)| *place);
    let facts = facts.into_iter().map(|(place, f)| Fact { at: h.facts[place].at, ..f });
    let mut moved = h.clone();
    moved.facts = facts.collect();
    Cow::Owned(moved)
}

/// Returns the position of the last fact in the turn (one event-loop iteration) that contains
/// `position`.
fn end_of_turn(h: &History, position: usize) -> usize {
    let first = &h.facts[position];
    let turn = h.facts[position..]
        .iter()
        .take_while(|f| f.at == first.at && f.incarnation == first.incarnation);
    position + turn.count() - 1
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    /// B takes the state of C while a multicast of A is in flight; the run comes to rest.
    fn violations(in_state: bool, provider_delivers: bool, reported: bool) -> Vec<&'static str> {
        let mut h = together();
        let m = send(&mut h, A, None);
        deliver(&mut h, A, m);
        push(&mut h, B, EventKind::FetchesState(OpId(1), rgroups_core::Duration::from_secs(9)));
        push(&mut h, B, EventKind::StateTaken(in_state.then_some(m).into_iter().collect()));
        push(&mut h, B, EventKind::StateFetched(OpId(1), StateEnded::Received(id(C), 0)));
        if reported {
            push(&mut h, B, EventKind::Trace(Trace::MissingFromState { from: id(A), count: 1 }));
        }
        match provider_delivers {
            true => deliver(&mut h, C, m),
            false => push(&mut h, C, EventKind::Died { power_off: false }),
        }
        phase(&mut h, crate::history::Phase::AtRest);
        names(&super::super::delivery::check(&h, &conditions()))
    }

    #[test]
    fn state_covers_only_the_multicasts_it_contains() {
        assert_eq!(violations(true, true, false), [""; 0]);
        assert_eq!(violations(false, true, false), ["C7"]);
        assert_eq!(violations(false, true, true), ["C7"]);
    }

    #[test]
    fn message_missed_by_provider_must_be_reported() {
        assert_eq!(violations(false, false, true), [""; 0]);
        assert_eq!(violations(false, false, false), ["C7"]);
    }

    #[test]
    fn held_back_view_moves_with_earlier_multicasts() {
        let mut h = together();
        push(&mut h, B, EventKind::FetchesState(OpId(1), rgroups_core::Duration::from_secs(9)));
        let (before, after) = (send(&mut h, C, None), send(&mut h, A, None));
        let next = view(4, A, &[A, B]).id;
        push(&mut h, B, EventKind::Trace(Trace::ViewPassed { layer: 0, view: next }));
        install(&mut h, A, 4, A, &[A, B]);
        let stack_time = h.facts[h.facts.len() - 2].at;
        let views = |h: &History, which| in_stack_order(h, which).views_of(B).len();
        assert_eq!((views(&h, Views::Seen), views(&h, Views::Installed)), (1, 2));

        deliver(&mut h, B, before);
        install(&mut h, B, 4, A, &[A, B]);
        deliver(&mut h, B, after);
        let moved = in_stack_order(&h, Views::Seen);
        let last: Vec<_> =
            moved.facts.iter().rev().take(4).map(|f| (f.incarnation, f.at)).collect();
        assert_eq!(last[2..], [(Some(B), stack_time); 2]);
        assert_eq!(last[0].1, h.facts.last().unwrap().at);
        assert_eq!(moved.views_of(B)[1].0, h.facts.len() - 3);
    }
}
