//! Reports the ordered multicasts that this member has missed, so that no acknowledgement covers
//! them unnoticed (docs/internals/total-order.md).
//!
//! A loss is found by comparing an author's [`LastOrdered`] with the messages delivered here. It
//! fails the author's next cumulative acknowledgement, and the next flush of every member.

use super::Rsvp;
use super::consumption::Source;
use crate::wire::envelope::{AckResult, LastOrdered};
use crate::{AppEvent, Cx, Query, Uuid, VecMap, View};
use alloc::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The last ordered multicast that a pending acknowledgement covers, by sender and id.
    pub(super) covered: BTreeMap<(Uuid, u64), LastOrdered>,
    /// The latest missed seqno of each author.
    missed: VecMap<Uuid, i64>,
    /// The authors whose next acknowledgement fails.
    unreported: BTreeSet<Uuid>,
}

impl Losses {
    pub(super) fn forget_departed(&mut self, view: &View) {
        self.covered.retain(|(m, _), _| view.contains(*m));
        self.missed.retain(|m, _| view.contains(*m));
        self.unreported.retain(|m| view.contains(*m));
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        if check.is_at_rest() {
            check.empty(self.covered.len(), "positions of pending acknowledgements");
        }
    }
}

impl Rsvp {
    /// Records that this member has missed the message `seqno` of `author`, unless that is known.
    pub(super) fn record_loss(&mut self, author: Uuid, seqno: i64, cx: &mut Cx<'_>) {
        if self.losses.missed.get(&author).is_none_or(|known| *known < seqno) {
            self.losses.missed.insert(author, seqno);
            self.losses.unreported.insert(author);
            self.flushes.note_failure(cx.group().members());
            cx.notify_app(AppEvent::Dropped { from: author });
        }
    }

    /// Records a loss if this member lacks `last`, for which it has stopped waiting.
    pub(super) fn check_for_loss(&mut self, author: Uuid, last: LastOrdered, cx: &mut Cx<'_>) {
        if cx.ask_below(|reply| Query::LacksOrdered(author, last, reply)) == Some(true) {
            self.record_loss(author, last.seqno, cx);
        }
    }

    /// Responds to a request that covers earlier messages. An unreported loss overrides `result`.
    pub(super) fn respond_cumulative(
        &mut self,
        (sender, multicast): Source,
        id: u64,
        mut result: AckResult,
        cx: &mut Cx<'_>,
    ) {
        if let Some(last) = self.losses.covered.remove(&(sender, id)) {
            self.check_for_loss(sender, last, cx);
        }
        if multicast && self.losses.unreported.remove(&sender) {
            result = AckResult::Failed;
        }
        self.respond(sender, id, result, cx);
    }
}
