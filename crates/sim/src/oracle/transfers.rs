//! Accounts for state transfer in the other oracles.
//!
//! A multicast that a transferred state contains counts as delivered through that state. While a
//! member waits for a state, its stack installs views and receives multicasts that the application
//! only sees when the transfer ends.

use super::Exemption;
use crate::cluster::StateTransferResult;
use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry, MessageId};
use crate::marks::SimMark;
use rgroups_core::{OpId, Trace, Uuid, VecMap, View, ViewId};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The state transfers of a run. Events are identified by their index in the history.
#[derive(Default)]
pub(super) struct Transfers {
    /// The range of each request, which ends at `usize::MAX` if the request never ended.
    fetches: Vec<(Incarnation, Range<usize>)>,
    /// The history index at which a member first received a state that contained a message.
    covered: BTreeMap<(Incarnation, MessageId), usize>,
    /// The history index at which a member reported the loss of a message that the provider of its
    /// state had missed.
    missed: BTreeMap<(Incarnation, MessageId), usize>,
    /// The history indices at which a member reported that its state lacks messages of a sender.
    reports: Vec<(Incarnation, Uuid, usize)>,
}

impl Transfers {
    pub(super) fn of(h: &History) -> Self {
        let reports = h.entries.transfers().filter_map(|(i, f)| match f.event {
            EventKind::Trace(Trace::MissingFromState { from, .. }) => {
                Some((f.incarnation?, from, i))
            }
            _ => None,
        });
        let mut transfers = Self { reports: reports.collect(), ..Self::default() };
        let mut open: BTreeMap<(Incarnation, OpId), usize> = BTreeMap::new();
        let mut state: &[MessageId] = &[];
        for (i, f) in h.entries.transfers() {
            let Some(incarnation) = f.incarnation else { continue };
            match &f.event {
                EventKind::StateFetchStarted(op, _) => drop(open.insert((incarnation, *op), i)),
                EventKind::StateApplied(contents) => {
                    state = contents;
                    for m in state {
                        transfers.covered.entry((incarnation, *m)).or_insert(i);
                    }
                }
                EventKind::StateFetched(op, end) => {
                    let began = open.remove(&(incarnation, *op)).unwrap_or(i);
                    transfers.fetches.push((incarnation, began..i));
                    if let StateTransferResult::Received(provider, _) = end
                        && let Some(provider) = h.incarnation_of(*provider)
                        && !transfers.reports.is_empty()
                    {
                        for m in missed_by(
                            h,
                            provider,
                            state,
                            snapshot_index(h, incarnation, provider, began..i)..i,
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

    /// Returns the history index at which `incarnation` first received a state that contains `m`.
    pub(super) fn covered_at(&self, incarnation: Incarnation, m: MessageId) -> Option<usize> {
        self.covered.get(&(incarnation, m)).copied()
    }

    /// Returns whether `incarnation` received a state that contains `m` before history index `end`.
    pub(super) fn covers(&self, incarnation: Incarnation, m: MessageId, end: usize) -> bool {
        self.covered_at(incarnation, m).is_some_and(|at| at < end)
    }

    /// Returns the first history index after `start` at which `incarnation` reported that its state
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

    /// Returns the history index at which the application of `incarnation` saw a multicast that
    /// [`in_stack_order`] has put at `history_index`. If a state transfer was in progress there,
    /// the application saw the multicast only when the transfer ended.
    pub(super) fn seen_at(&self, incarnation: Incarnation, history_index: usize) -> usize {
        self.fetches_of(incarnation)
            .find(|f| f.contains(&history_index))
            .map_or(history_index, |f| f.end)
    }

    /// Returns the exemption that applies if `incarnation` received the state of a provider that
    /// missed `m`, and reported a loss before `end`.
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

    /// Returns whether `incarnation` was waiting for a state at some history index in `during`.
    pub(super) fn is_fetching(&self, incarnation: Incarnation, during: Range<usize>) -> bool {
        self.fetches_of(incarnation).any(|f| f.start < during.end && during.start < f.end)
    }
}

/// Returns the history index at which `provider` last received a state request from `requester`
/// during a transfer.
fn snapshot_index(
    h: &History,
    requester: Incarnation,
    provider: Incarnation,
    transfer: Range<usize>,
) -> usize {
    let asked = |f: &HistoryEntry| matches!(f.event, EventKind::StateRequested(by) if by == h.id(requester));
    let last = transfer
        .clone()
        .rfind(|i| h.entries[*i].incarnation == Some(provider) && asked(&h.entries[*i]));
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
    let later = h.entries[transfer.start..].iter().filter_map(|f| match f.event {
        EventKind::Delivered { message, .. } if f.incarnation == Some(provider) => Some(message),
        _ => None,
    });
    let has: BTreeSet<MessageId> = later.chain(state.iter().copied()).collect();
    let sent = h.entries[..transfer.end].iter().filter_map(|f| match f.event {
        EventKind::Sent(m) if h.message(m).to.is_none() => Some(m),
        _ => None,
    });
    sent.filter(|m| !has.contains(m)).collect()
}

/// The views that [`in_stack_order`] includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ViewFilter {
    /// The views that the application eventually saw.
    Seen,
    /// All installed views, including those that were still held back when the member ended.
    Installed,
}

/// Returns a history in which each view that a state transfer withheld from the application is
/// moved to the history index at which the stack installed it. The withheld multicasts that precede
/// such a view move with it, so their order relative to views is unchanged.
pub(super) fn in_stack_order(h: &History, views: ViewFilter) -> Cow<'_, History> {
    if !h.entries.transfers().any(|(_, f)| matches!(f.event, EventKind::StateFetchStarted(..))) {
        return Cow::Borrowed(h);
    }
    // For each history entry, the index of the entry that it will directly follow.
    let mut target_indices: Vec<usize> = (0..h.entries.len()).collect();
    let mut known: VecMap<ViewId, &Arc<View>> = VecMap::new();
    let mut seen_by_applications = BTreeSet::new();
    let mut installed: BTreeMap<(Incarnation, ViewId), usize> = BTreeMap::new();
    let mut multicasts: VecMap<Incarnation, Vec<usize>> = VecMap::new();
    for (i, f) in h.entries.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::Trace(Trace::ViewReachedLayer { view, .. }) => {
                installed.entry((incarnation, *view)).or_insert_with(|| end_of_iteration(h, i));
            }
            EventKind::Trace(Trace::ViewHeld(view)) => drop(known.insert(view.id, view)),
            EventKind::Delivered { multicast: true, .. } => {
                multicasts.entry(incarnation).or_default().push(i)
            }
            EventKind::View(view) => {
                known.insert(view.id, view);
                seen_by_applications.insert(view.id);
                let before = multicasts.remove(&incarnation).unwrap_or_default();
                let Some(at) = installed.remove(&(incarnation, view.id)) else { continue };
                before.into_iter().chain([i]).for_each(|n| target_indices[n] = n.min(at));
            }
            _ => {}
        }
    }
    let adds_views = views == ViewFilter::Installed && !installed.is_empty();
    if !adds_views && target_indices.iter().copied().eq(0..h.entries.len()) {
        return Cow::Borrowed(h);
    }
    let mut entries: Vec<(usize, Cow<'_, HistoryEntry>)> =
        target_indices.into_iter().zip(h.entries.iter().map(Cow::Borrowed)).collect();
    for ((incarnation, id), at) in installed.into_iter().filter(|_| views == ViewFilter::Installed)
    {
        let Some(view) = known.get(&id) else { continue };
        SimMark::ViewSeenByNoApplication.reach_if(!seen_by_applications.contains(&id));
        let event = EventKind::View(Arc::clone(view));
        entries.push((
            at,
            Cow::Owned(HistoryEntry {
                at: h.entries[at].at,
                incarnation: Some(incarnation),
                event,
            }),
        ));
    }
    entries.sort_by_key(|(target_index, _)| *target_index);
    let entries = entries
        .into_iter()
        .map(|(target_index, f)| HistoryEntry { at: h.entries[target_index].at, ..f.into_owned() });
    Cow::Owned(h.with_entries(entries.collect()))
}

/// Returns the index of the last history entry in the event-loop iteration that contains
/// `history_index`.
fn end_of_iteration(h: &History, history_index: usize) -> usize {
    let first = &h.entries[history_index];
    let iteration = h.entries[history_index..]
        .iter()
        .take_while(|f| f.at == first.at && f.incarnation == first.incarnation);
    history_index + iteration.count() - 1
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::oracle::Invariant;

    /// B takes the state of C while a multicast of A is in flight; the run comes to rest.
    fn violations(in_state: bool, provider_delivers: bool, reported: bool) -> Vec<Invariant> {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, None);
        deliver(&mut h, A, m);
        push(
            &mut h,
            B,
            EventKind::StateFetchStarted(OpId(1), rgroups_core::Duration::from_secs(9)),
        );
        push(&mut h, B, EventKind::StateApplied(in_state.then_some(m).into_iter().collect()));
        push(&mut h, B, EventKind::StateFetched(OpId(1), StateTransferResult::Received(id(C), 0)));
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
        assert_eq!(violations(true, true, false), []);
        assert_eq!(violations(false, true, false), [Invariant::FirstDelivery]);
        assert_eq!(violations(false, true, true), [Invariant::FirstDelivery]);
    }

    #[test]
    fn message_missed_by_provider_must_be_reported() {
        assert_eq!(violations(false, false, true), []);
        assert_eq!(violations(false, false, false), [Invariant::FirstDelivery]);
    }

    #[test]
    fn held_back_view_moves_with_earlier_multicasts() {
        let mut h = three_members_in_one_view();
        push(
            &mut h,
            B,
            EventKind::StateFetchStarted(OpId(1), rgroups_core::Duration::from_secs(9)),
        );
        let (before, after) = (send(&mut h, C, None), send(&mut h, A, None));
        let next = view(4, A, &[A, B]).id;
        push(&mut h, B, EventKind::Trace(Trace::ViewReachedLayer { layer: 0, view: next }));
        install(&mut h, A, 4, A, &[A, B]);
        let stack_time = h.entries[h.entries.len() - 2].at;
        let views = |h: &History, which| in_stack_order(h, which).views_of(B).len();
        assert_eq!((views(&h, ViewFilter::Seen), views(&h, ViewFilter::Installed)), (1, 2));

        deliver(&mut h, B, before);
        install(&mut h, B, 4, A, &[A, B]);
        deliver(&mut h, B, after);
        let moved = in_stack_order(&h, ViewFilter::Seen);
        let last: Vec<_> =
            moved.entries.iter().rev().take(4).map(|f| (f.incarnation, f.at)).collect();
        assert_eq!(last[2..], [(Some(B), stack_time); 2]);
        assert_eq!(last[0].1, h.entries.last().unwrap().at);
        assert_eq!(moved.views_of(B)[1].0, h.entries.len() - 3);
    }
}
