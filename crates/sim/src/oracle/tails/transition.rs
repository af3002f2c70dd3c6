//! A member's transition between two views, with the `FlushIncomplete` that it raised.
//!
//! A member's wait for the repair lasts from the trace step "frozen" until it installs the view.

use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry};
use crate::marks::SimMark;
use rgroups_core::types::capabilities;
use rgroups_core::{Time, Trace, Uuid, View, ViewId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One member's transition from a view to the next.
pub(super) struct Transition {
    pub(super) incarnation: Incarnation,
    pub(super) from: Arc<View>,
    pub(super) to: Arc<View>,
    /// The history index at which the member installed `to`.
    pub(super) at: usize,
    /// The time at which the wait for `to` began; see [`waited_since`].
    pub(super) waited_since: Time,
    /// The `FlushIncomplete` that the member raised before `to`, if any.
    pub(super) incomplete: Option<FlushIncompleteEvent>,
}

/// A `FlushIncomplete` event that was raised before a view.
pub(super) struct FlushIncompleteEvent {
    pub(super) at: Time,
    /// The earliest time at which any member began to wait for that view, or at which this member
    /// began to wait for an earlier pending view that it superseded.
    pub(super) since: Time,
    /// The departed members whose tails the event names.
    pub(super) of: Vec<Uuid>,
}

impl Transition {
    pub(super) fn repairs_tails(&self, h: &History) -> bool {
        capabilities::repairs_tails(h.id(self.incarnation))
    }

    /// Returns the surviving members, including this one. Tail repair needs a report from each.
    pub(super) fn survivors(&self) -> impl Iterator<Item = Uuid> + '_ {
        self.to.members.iter().copied().filter(|m| self.from.contains(*m))
    }

    /// Returns whether the member raised `FlushIncomplete` for the tail of `member`.
    pub(super) fn reports(&self, member: Uuid) -> bool {
        self.incomplete.as_ref().is_some_and(|event| event.of.contains(&member))
    }
}

/// Returns the transitions of one member, in order.
pub(super) fn transitions(h: &History, incarnation: Incarnation) -> Vec<Transition> {
    let views = h.views_of(incarnation);
    let raised = h.entries_of(incarnation).filter_map(|(i, f)| match &f.event {
        EventKind::Trace(Trace::FlushIncomplete { of }) => Some((i, f.at, of)),
        _ => None,
    });
    let raised: Vec<(usize, Time, &Vec<Uuid>)> = raised.collect();
    // The history lists a turn's traces before its views, so only the traces show to which of
    // several views of one turn an event belongs.
    // A view that state transfer holds has passed all layers that raise the event.
    let (mut reached_top, mut held) = (BTreeMap::new(), Vec::new());
    for (i, entry) in h.entries_of(incarnation) {
        match entry.event {
            EventKind::Trace(Trace::ViewReachedLayer { view, .. }) if !held.contains(&view) => {
                reached_top.insert(view, i);
            }
            EventKind::Trace(Trace::ViewHeld(ref view)) => held.push(view.id),
            _ => {}
        }
    }
    let end_of =
        |(at, view): &(usize, Arc<View>)| reached_top.get(&view.id).map_or(*at, |i| *i.min(at));
    let transition = |w: &[(usize, Arc<View>)]| {
        let between = end_of(&w[0])..end_of(&w[1]);
        let to = Arc::clone(&w[1].1);
        let since = waited_since(h, incarnation, to.id, w[0].0, w[1].0);
        let mut events = raised.iter().filter(|(i, _, _)| between.contains(i)).peekable();
        let is_early = events.peek().is_some_and(|(i, _, _)| *i < w[0].0);
        SimMark::WarningFollowsHeldView.reach_if(is_early && held.contains(&w[0].1.id));
        SimMark::WarningBetweenViewsOfOneTurn.reach_if(is_early && !held.contains(&w[0].1.id));
        let at = events.peek().map(|(_, at, _)| *at);
        let of = events.flat_map(|(_, _, of)| of.iter().copied()).collect();
        let incomplete = at.map(|at| FlushIncompleteEvent { at, since: since.min(at), of });
        let from = Arc::clone(&w[0].1);
        Transition { incarnation, from, to, at: w[1].0, waited_since: since, incomplete }
    };
    views.windows(2).map(transition).collect()
}

/// Returns the earliest time at which any member began to wait for `view`, or at which
/// `incarnation` began to wait for an earlier pending view that `view` superseded. The trace step
/// "frozen" marks the start of a wait.
///
/// Only history entries before `end` are considered. `previous_view_index` is the history index at
/// which `incarnation` installed its previous view.
pub(in crate::oracle) fn waited_since(
    h: &History,
    incarnation: Incarnation,
    view: ViewId,
    previous_view_index: usize,
    end: usize,
) -> Time {
    let began = |(n, f): &(usize, &HistoryEntry)| match &f.event {
        EventKind::Trace(Trace::TailRepair { view: pending, step: "frozen" }) => {
            *pending == view || f.incarnation == Some(incarnation) && *n > previous_view_index
        }
        _ => false,
    };
    let mut earlier = h.entries.repairs().take_while(|(i, _)| *i < end);
    earlier.find(began).map_or(h.entries[end].at, |(_, f)| f.at)
}
