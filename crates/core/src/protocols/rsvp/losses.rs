//! Reports the messages that this member lacks and whose route it does not know, so that no
//! acknowledgement covers them unnoticed. Their sender attributes the loss to all its routes with
//! unconfirmed messages.
//!
//! Such a loss is a [tombstone] without a route, or an ordered multicast that this member has missed
//! (docs/internals/total-order.md). The latter is found by comparing an author's [`LastOrdered`] with
//! the messages delivered here.

use super::Rsvp;
use super::consumption::Source;
use super::jgroups::uses_envelope;
use crate::stack::tombstone;
use crate::wire::envelope::{AckEntry, AckResult, LastOrdered};
use crate::{Batch, Cx, Message, Query, Uuid, VecMap, View};
use alloc::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The last ordered multicast that a pending acknowledgement covers, by sender and id.
    pub(super) covered: BTreeMap<(Uuid, u64), LastOrdered>,
    /// The latest missed seqno of each author.
    missed: VecMap<Uuid, i64>,
    /// The JGroups members whose next synchronous multicast gets no response, and so times out.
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
        if self.losses.missed.get(&author).is_some_and(|known| *known >= seqno) {
            return;
        }
        self.losses.missed.insert(author, seqno);
        if !uses_envelope(author, cx) {
            self.losses.unreported.insert(author);
        }
        self.report(author, AckEntry::Loss { multicast: true }, cx);
        self.flushes.note_failure(cx.group().members());
        cx.deliver_up(Batch::of(author, tombstone::of_lost_multicasts()));
    }

    /// Records a loss if this member lacks `last`, for which it has stopped waiting.
    pub(super) fn check_for_loss(&mut self, author: Uuid, last: LastOrdered, cx: &mut Cx<'_>) {
        if cx.ask_below(|reply| Query::LacksOrdered(author, last, reply)) == Some(true) {
            self.record_loss(author, last.seqno, cx);
        }
    }

    /// Reports a tombstone that shows no route. The message may have been a fragment or compressed.
    #[cold]
    pub(super) fn report_tombstone(&mut self, source: Source, m: &Message, cx: &mut Cx<'_>) {
        let (sender, multicast) = source;
        if self.lane_of(source, m).is_none_or(|lane| lane.is_named()) {
            return;
        }
        // What the sequencer could not unwrap may be of any author.
        let sequencer = cx.ask_below(|reply| Query::Sequencer(reply)).flatten();
        let is_anonymous = multicast && m.ordered.is_none() && sequencer == Some(sender);
        let senders = if is_anonymous { cx.group().members().to_vec() } else { [sender].into() };
        for sender in senders {
            self.report(sender, AckEntry::Loss { multicast }, cx);
        }
    }

    /// Responds to a request that covers earlier messages, after any loss among them was reported.
    pub(super) fn respond_cumulative(
        &mut self,
        (sender, multicast): Source,
        id: u64,
        result: AckResult,
        cx: &mut Cx<'_>,
    ) {
        self.check_covered(sender, id, cx);
        if !(multicast && self.losses.unreported.remove(&sender)) {
            self.respond(sender, id, result, cx);
        }
    }

    /// Reports a loss among the ordered multicasts that the request `id` covers.
    pub(super) fn check_covered(&mut self, sender: Uuid, id: u64, cx: &mut Cx<'_>) {
        if let Some(last) = self.losses.covered.remove(&(sender, id)) {
            self.check_for_loss(sender, last, cx);
        }
    }
}
