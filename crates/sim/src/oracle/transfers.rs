//! What state transfer changes for the other oracles.
//!
//! A multicast that a transferred state contains counts as delivered through that state. While a
//! member waits for a state, its stack installs views and receives multicasts that the application
//! only sees when the transfer ends.

use super::Limit;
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
    /// From each request to its end, or to `usize::MAX`.
    fetches: Vec<(Incarnation, Range<usize>)>,
    /// The first state of a member that contained a message.
    covered: BTreeMap<(Incarnation, MessageId), usize>,
    /// Where a member reported the loss of a message that the provider of its state had missed.
    missed: BTreeMap<(Incarnation, MessageId), usize>,
    /// Where a member reported that its state lacks messages of a sender.
    reports: Vec<(Incarnation, Uuid, usize)>,
}

impl Transfers {
    pub(super) fn of(h: &History) -> Self {
        let reports = h.facts.iter().enumerate().filter_map(|(i, f)| match f.what {
            EventKind::Trace(Trace::MissingFromState { from, .. }) => Some((f.life?, from, i)),
            _ => None,
        });
        let mut transfers = Self { reports: reports.collect(), ..Self::default() };
        let mut open: BTreeMap<(Incarnation, OpId), usize> = BTreeMap::new();
        let mut state: &[MessageId] = &[];
        for (i, f) in h.facts.iter().enumerate() {
            let Some(life) = f.life else { continue };
            match &f.what {
                EventKind::FetchesState(op, _) => drop(open.insert((life, *op), i)),
                EventKind::StateTaken(contents) => {
                    state = contents;
                    for m in state {
                        transfers.covered.entry((life, *m)).or_insert(i);
                    }
                }
                EventKind::StateFetched(op, end) => {
                    let began = open.remove(&(life, *op)).unwrap_or(i);
                    transfers.fetches.push((life, began..i));
                    if let StateEnded::Given(provider, _) = end
                        && let Some(provider) = h.life_of(*provider)
                        && !transfers.reports.is_empty()
                    {
                        for m in missed_by(h, provider, state, cut(h, life, provider, began..i)..i)
                        {
                            let sender = h.id(h.message(m).sender);
                            if let Some(at) = transfers.report(life, sender, began) {
                                transfers.missed.entry((life, m)).or_insert(at);
                            }
                        }
                    }
                }
                _ => {}
            }
        }
        transfers.fetches.extend(open.into_iter().map(|((life, _), i)| (life, i..usize::MAX)));
        transfers
    }

    /// Where `life` first took a state that contains `m`.
    pub(super) fn covered_at(&self, life: Incarnation, m: MessageId) -> Option<usize> {
        self.covered.get(&(life, m)).copied()
    }

    /// Whether `life` took a state that contains `m` before position `end`.
    pub(super) fn covers(&self, life: Incarnation, m: MessageId, end: usize) -> bool {
        self.covered_at(life, m).is_some_and(|at| at < end)
    }

    /// Where `life` first reported, after position `start`, that its state lacks messages of `sender`.
    pub(super) fn report(&self, life: Incarnation, sender: Uuid, start: usize) -> Option<usize> {
        let mut reports = self.reports.iter();
        reports.find(|(l, from, at)| (*l, *from) == (life, sender) && *at > start).map(|r| r.2)
    }

    /// Where the application of `life` saw a multicast that [`in_stack_order`] has put at `position`:
    /// if it was held back, only after the state.
    pub(super) fn seen_at(&self, life: Incarnation, position: usize) -> usize {
        self.fetches_of(life).find(|f| f.contains(&position)).map_or(position, |f| f.end)
    }

    /// The limit that applies if `life` took the state of a provider that missed `m`, and reported
    /// a loss before `end`.
    pub(super) fn limit(&self, life: Incarnation, m: MessageId, end: usize) -> Option<Limit> {
        self.missed.get(&(life, m)).filter(|at| **at < end).map(|_| Limit::IncompleteProvider)
    }

    /// Whether a state ever took the place of `m` at `life`: it contains `m`, or the loss was reported.
    pub(super) fn replaces(&self, life: Incarnation, m: MessageId) -> bool {
        self.covered.contains_key(&(life, m)) || self.missed.contains_key(&(life, m))
    }

    /// The intervals in which `life` waited for a state.
    pub(super) fn fetches_of(&self, life: Incarnation) -> impl Iterator<Item = &Range<usize>> {
        self.fetches.iter().filter(move |(l, _)| *l == life).map(|(_, during)| during)
    }

    /// Whether `life` was waiting for a state at some position in `during`.
    pub(super) fn is_fetching(&self, life: Incarnation, during: Range<usize>) -> bool {
        self.fetches_of(life).any(|f| f.start < during.end && during.start < f.end)
    }
}

/// Where `provider` was last asked for its state by `requester` during a transfer.
fn cut(
    h: &History,
    requester: Incarnation,
    provider: Incarnation,
    transfer: Range<usize>,
) -> usize {
    let asked = |f: &Fact| matches!(f.what, EventKind::StateRequested(by) if by == h.id(requester));
    let last =
        transfer.clone().rfind(|i| h.facts[*i].life == Some(provider) && asked(&h.facts[*i]));
    last.unwrap_or(transfer.start)
}

/// Multicasts sent before the end of a transfer that are not in its state, and that the provider did
/// not deliver after the cut either.
fn missed_by(
    h: &History,
    provider: Incarnation,
    state: &[MessageId],
    transfer: Range<usize>,
) -> Vec<MessageId> {
    let later = h.facts[transfer.start..].iter().filter_map(|f| match f.what {
        EventKind::Delivered { message, .. } if f.life == Some(provider) => Some(message),
        _ => None,
    });
    let has: BTreeSet<MessageId> = later.chain(state.iter().copied()).collect();
    let sent = h.facts[..transfer.end].iter().filter_map(|f| match f.what {
        EventKind::Sent(m) if h.message(m).to.is_none() => Some(m),
        _ => None,
    });
    sent.filter(|m| !has.contains(m)).collect()
}

/// Which views [`in_stack_order`] reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Views {
    /// Those that the application saw in the end.
    Seen,
    /// Also those that were still held back when the member ended.
    Installed,
}

/// The history with each held-back view moved to where the stack installed it. The multicasts that
/// were held back in front of a view move with it, so their order relative to views is unchanged.
pub(super) fn in_stack_order(h: &History, views: Views) -> Cow<'_, History> {
    if !h.facts.iter().any(|f| matches!(f.what, EventKind::FetchesState(..))) {
        return Cow::Borrowed(h);
    }
    // Where each fact goes: directly after the fact at this position.
    let mut places: Vec<usize> = (0..h.facts.len()).collect();
    let mut known: BTreeMap<ViewId, &Arc<View>> = BTreeMap::new();
    let mut installed: BTreeMap<(Incarnation, ViewId), usize> = BTreeMap::new();
    let mut multicasts: BTreeMap<Incarnation, Vec<usize>> = BTreeMap::new();
    for (i, f) in h.facts.iter().enumerate() {
        let Some(life) = f.life else { continue };
        match &f.what {
            EventKind::Trace(Trace::ViewPassed { view, .. }) => {
                installed.entry((life, *view)).or_insert_with(|| end_of_turn(h, i));
            }
            EventKind::Trace(Trace::ViewHeld(view)) => drop(known.insert(view.id, view)),
            EventKind::Delivered { multicast: true, .. } => {
                multicasts.entry(life).or_default().push(i)
            }
            EventKind::View(view) => {
                known.insert(view.id, view);
                let before = multicasts.remove(&life).unwrap_or_default();
                let Some(at) = installed.remove(&(life, view.id)) else { continue };
                before.into_iter().chain([i]).for_each(|n| places[n] = n.min(at));
            }
            _ => {}
        }
    }
    let mut facts: Vec<(usize, Fact)> = places.into_iter().zip(h.facts.iter().cloned()).collect();
    for ((life, id), at) in installed.into_iter().filter(|_| views == Views::Installed) {
        let Some(view) = known.get(&id) else { continue };
        let what = EventKind::View(Arc::clone(view));
        facts.push((at, Fact { at: h.facts[at].at, life: Some(life), what }));
    }
    facts.sort_by_key(|(place, _)| *place);
    let facts = facts.into_iter().map(|(place, f)| Fact { at: h.facts[place].at, ..f });
    let mut moved = h.clone();
    moved.facts = facts.collect();
    Cow::Owned(moved)
}

/// The last fact of the turn to which the fact at `position` belongs.
fn end_of_turn(h: &History, position: usize) -> usize {
    let first = &h.facts[position];
    let turn = h.facts[position..].iter().take_while(|f| f.at == first.at && f.life == first.life);
    position + turn.count() - 1
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;

    /// B takes the state of C while a multicast of A is in flight; the run comes to rest.
    fn judged(in_state: bool, provider_delivers: bool, reported: bool) -> Vec<&'static str> {
        let mut h = together();
        let m = send(&mut h, A, None);
        deliver(&mut h, A, m);
        push(&mut h, B, EventKind::FetchesState(OpId(1), rgroups_core::Duration::from_secs(9)));
        push(&mut h, B, EventKind::StateTaken(in_state.then_some(m).into_iter().collect()));
        push(&mut h, B, EventKind::StateFetched(OpId(1), StateEnded::Given(id(C), 0)));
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
    fn a_multicast_is_delivered_through_a_state_only_if_the_state_contains_it() {
        assert_eq!(judged(true, true, false), [""; 0]);
        assert_eq!(judged(false, true, false), ["C7"]);
        assert_eq!(judged(false, true, true), ["C7"]);
    }

    #[test]
    fn a_state_may_lack_what_its_provider_never_had_only_if_that_is_reported() {
        assert_eq!(judged(false, false, true), [""; 0]);
        assert_eq!(judged(false, false, false), ["C7"]);
    }

    #[test]
    fn a_held_back_view_moves_to_its_installation_with_the_multicasts_before_it() {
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
        let last: Vec<_> = moved.facts.iter().rev().take(4).map(|f| (f.life, f.at)).collect();
        assert_eq!(last[2..], [(Some(B), stack_time); 2]);
        assert_eq!(last[0].1, h.facts.last().unwrap().at);
        assert_eq!(moved.views_of(B)[1].0, h.facts.len() - 3);
    }
}
