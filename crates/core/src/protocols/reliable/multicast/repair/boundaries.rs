//! The sequence numbers at which each sender's multicasts in a [synchronous](super::synchrony)
//! merged view begin (docs/internals/view-synchrony.md).
//!
//! The merge digest is collected before the members stop sending. A window that started at the
//! digest would therefore deliver, in the merged view, multicasts that the sender's own subgroup
//! delivered before that view. To prevent this, the members that a merge reunites exchange the last
//! sequence number that each used before the merged view (its *boundary*), and start their windows
//! for each other there.

use super::super::ReliableMulticast;
use crate::wire::envelope::ranges::is_after;
use crate::wire::{Extension, Message, SeqnoPair};
use crate::{Cx, DropReason, Group, Mark, Uuid, VecMap, ViewChange, ViewId};
use alloc::collections::BTreeSet;

/// The boundaries of the last synchronous merged view that this member accepted.
///
/// They outlive the installation of the view, because a slower member may still request
/// this member's boundary.
#[derive(Debug)]
pub(super) struct Boundaries {
    view: ViewId,
    /// The last sequence number that this member used before the view.
    own_boundary: i64,
    /// The boundaries received, by member.
    known: VecMap<Uuid, i64>,
    /// The members of other subgroups whose boundary has not arrived.
    missing: BTreeSet<Uuid>,
    /// Whether the view has stopped waiting for `missing`.
    timed_out: bool,
}

impl Boundaries {
    /// Builds a message to `to` with this member's boundary.
    fn message(&self, to: Uuid, is_request: bool) -> Message {
        let view = self.view.into();
        Message::of_extension(
            to,
            Extension::MergeBoundary { view, last: self.own_boundary, is_request },
        )
    }

    pub(super) fn new(view: &ViewChange, own_boundary: i64) -> Self {
        let missing = view.reunited.iter().copied().collect();
        Self { view: view.id, own_boundary, known: VecMap::new(), missing, timed_out: false }
    }
}

impl super::Repair {
    /// Returns the boundaries of the pending view, if that is a synchronous merged view.
    fn pending_boundaries(&self) -> Option<&Boundaries> {
        let view = self.active.as_ref()?.view.id;
        self.boundaries.as_ref().filter(|b| b.view == view)
    }

    /// Returns whether the pending view waits for a member of another subgroup.
    pub(super) fn awaits_boundaries(&self) -> bool {
        self.pending_boundaries().is_some_and(|b| !b.timed_out && !b.missing.is_empty())
    }

    /// Returns where the window of `member` starts in the installed view, if that is a merged view.
    pub(in super::super) fn boundary_of(&self, member: Uuid, group: &Group) -> Option<SeqnoPair> {
        let installed = group.view.as_ref()?.id;
        let last = *self.boundaries.as_ref().filter(|b| b.view == installed)?.known.get(&member)?;
        Some(SeqnoPair { delivered: last, received: last })
    }
}

impl ReliableMulticast {
    /// Requests the missing boundaries, or gives up on them if `timed_out`.
    pub(super) fn request_boundaries(&mut self, timed_out: bool, cx: &mut Cx<'_>) {
        let waits = self.repair.awaits_boundaries();
        let Some(boundaries) = self.repair.boundaries.as_mut().filter(|_| waits) else { return };
        if timed_out {
            cx.mark(Mark::MergeBoundaryTimedOut);
            boundaries.timed_out = true;
            return self.try_complete_change(cx);
        }
        for member in &boundaries.missing {
            cx.send_urgent(boundaries.message(*member, true));
        }
    }

    /// Handles a boundary from `src`. A request that arrives before this member has accepted the
    /// view is dropped. `src` still learns this member's boundary, because this member includes it
    /// in the request that it sends after accepting the view.
    pub(super) fn receive_boundary(
        &mut self,
        src: Uuid,
        view: ViewId,
        last: i64,
        is_request: bool,
        cx: &mut Cx<'_>,
    ) {
        let waited = self.repair.awaits_boundaries();
        let reunited = |b: &&mut Boundaries| {
            b.view == view && (b.missing.contains(&src) || b.known.contains_key(&src))
        };
        let Some(boundaries) = self.repair.boundaries.as_mut().filter(reunited) else {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        };
        if is_request {
            cx.send_urgent(boundaries.message(src, false));
        }
        if boundaries.missing.remove(&src) {
            boundaries.known.insert(src, last);
        }
        if waited && !self.repair.awaits_boundaries() {
            self.try_complete_change(cx);
        }
    }

    /// Returns whether every reunited member's window will start exactly at its boundary in `view`.
    pub(super) fn starts_at_boundaries(&self, view: ViewId) -> bool {
        let overrun = |(member, last): (&Uuid, &i64)| {
            self.repair.window(*member).is_some_and(|w| is_after(w.delivered(), *last))
        };
        let boundaries = self.repair.boundaries.as_ref().filter(|b| b.view == view);
        boundaries.is_none_or(|b| b.missing.is_empty() && !b.known.iter().any(overrun))
    }
}
