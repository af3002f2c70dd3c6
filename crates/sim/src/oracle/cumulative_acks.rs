//! Checks that acknowledgements are cumulative: a member that acknowledges a synchronous send or a
//! flush has also processed the earlier messages, or reports that it failed to.
//!
//! A message that a [transferred state](super::transfers) contains counts as processed.

use super::validity::Obligations;
use super::{Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId, Phase};
use rgroups_core::stack::app::{SyncEnd, SyncOutcome};
use rgroups_core::{OpId, OpResult, SyncLevel, VecMap, View};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A synchronous send or a flush that ended with an outcome.
struct SyncOp<'a> {
    caller: Incarnation,
    kind: SyncKind,
    /// The index in `History::entries` at which the operation began.
    began: usize,
    /// The index at which it ended.
    ended: usize,
    /// The caller's view when the operation began.
    view: Option<Arc<View>>,
    outcome: &'a SyncOutcome,
}

#[derive(Clone, Copy)]
enum SyncKind {
    Send(MessageId, SyncLevel),
    Flush(OpId),
}

/// The events that the checks need. Each `usize` is the event's index in the history.
#[derive(Default)]
struct Index<'a> {
    sync_ops: Vec<SyncOp<'a>>,
    /// The flushes that never ended.
    pending_flushes: BTreeMap<OpId, (Incarnation, usize)>,
    /// The history index at which the send of each message returned.
    returned: BTreeMap<MessageId, usize>,
    /// The history index at which each application consumed each message.
    consumed: BTreeMap<(Incarnation, MessageId), usize>,
    /// The reliable multicasts that each member passed to its application, in order.
    delivered: VecMap<Incarnation, Vec<(usize, MessageId)>>,
    /// Messages that an application failed to process.
    failures: Vec<(Incarnation, MessageId, usize)>,
}

impl<'a> Index<'a> {
    fn of(h: &'a History) -> Self {
        let mut index = Self::default();
        let (mut sent, mut failing) = (BTreeMap::new(), BTreeMap::new());
        for (at, entry) in h.entries.iter().enumerate() {
            let Some(incarnation) = entry.incarnation else { continue };
            let mut sync_op = |kind, began, result: &'a OpResult| {
                if let (Some(began), OpResult::Synced(outcome)) = (began, result) {
                    let views = h.views_of(incarnation).into_iter().take_while(|(i, _)| *i < began);
                    let view = views.last().map(|(_, view)| view);
                    index.sync_ops.push(SyncOp {
                        caller: incarnation,
                        kind,
                        began,
                        ended: at,
                        view,
                        outcome,
                    });
                }
            };
            match &entry.event {
                EventKind::Sent(m) => drop(sent.insert(*m, at)),
                EventKind::Resolved(m, result) => {
                    if let Some((level, _)) = sent.get(m).and_then(|_| h.message(*m).sync) {
                        sync_op(SyncKind::Send(*m, level), sent.get(m).copied(), result);
                    }
                    index.returned.insert(*m, at);
                }
                EventKind::FlushStarted(op, _) => {
                    index.pending_flushes.insert(*op, (incarnation, at));
                }
                EventKind::FlushEnded(op, result) => {
                    sync_op(
                        SyncKind::Flush(*op),
                        index.pending_flushes.remove(op).map(|(_, at)| at),
                        result,
                    );
                }
                EventKind::Delivered { message, multicast: true, .. }
                    if h.message(*message).reliable =>
                {
                    index.delivered.entry(incarnation).or_default().push((at, *message));
                }
                EventKind::ProcessingFails(on) => drop(failing.insert(incarnation, *on)),
                EventKind::Consumed(m) => {
                    index.consumed.entry((incarnation, *m)).or_insert(at);
                    if failing.get(&incarnation) == Some(&true) && h.message(*m).reliable {
                        index.failures.push((incarnation, *m, at));
                    }
                }
                _ => {}
            }
        }
        index
    }

    /// Returns whether `op` lists `member` as failed, or a complete operation with its caller and kind
    /// has done so between history index `at` and the end of `op`.
    fn reported(&self, h: &History, op: &SyncOp<'_>, member: Incarnation, at: usize) -> bool {
        let is_flush = |c: &SyncOp<'_>| matches!(c.kind, SyncKind::Flush(_));
        let moves_cursor = |c: &SyncOp<'_>| c.outcome.end == SyncEnd::Complete;
        self.sync_ops.iter().any(|c| {
            c.caller == op.caller
                && is_flush(c) == is_flush(op)
                && (at..=op.ended).contains(&c.ended)
                && (c.ended == op.ended || moves_cursor(c))
                && c.outcome.failed.contains(&h.id(member))
        })
    }

    /// Returns whether `m` is a synchronous send whose own outcome listed `member` in `left`, and moved the
    /// cursor before `later` began.
    fn reported_as_left(
        &self,
        h: &History,
        m: MessageId,
        member: Incarnation,
        later: &SyncOp<'_>,
    ) -> bool {
        self.sync_ops.iter().any(|op| {
            matches!(op.kind, SyncKind::Send(message, _) if message == m)
                && op.ended < later.began
                && op.outcome.end == SyncEnd::Complete
                && op.outcome.left.contains(&h.id(member))
        })
    }

    /// Returns whether the acknowledgement of `sync_op` by `member` also guarantees that `member`
    /// has the earlier message `m`.
    fn covers(&self, h: &History, sync_op: &SyncOp<'_>, m: MessageId, member: Incarnation) -> bool {
        let sent = h.message(m);
        match sync_op.kind {
            SyncKind::Send(_, SyncLevel::OnReceive) => false,
            SyncKind::Send(sync_message, _) => {
                let same_stream = sent.to.is_none() == h.message(sync_message).to.is_none();
                sent.sender == sync_op.caller
                    && m < sync_message
                    && same_stream
                    && member != sync_op.caller
            }
            SyncKind::Flush(_) => {
                let of_member =
                    sync_op.view.as_ref().is_some_and(|v| v.contains(h.id(sent.sender)));
                let returned = self.returned.get(&m).is_some_and(|at| *at < sync_op.began);
                sent.to.is_none() && of_member && returned
            }
        }
    }
}

impl SyncOp<'_> {
    fn violation(&self, h: &History, invariant: Invariant, why: &str) -> Violation {
        let operation = match self.kind {
            SyncKind::Send(m, _) => format!("#{}", m.0),
            SyncKind::Flush(op) => format!("flush {}", op.0 as u32),
        };
        Violation::new(invariant, format!("{operation} of {}: {why}", h.name(self.caller)))
    }

    fn acknowledged(&self, h: &History) -> impl Iterator<Item = Incarnation> {
        self.outcome.acknowledged.iter().filter_map(|m| h.incarnation_of(*m))
    }

    /// Returns whether an acknowledgement by `member` means that its application has consumed the
    /// messages.
    fn awaits_consumption(&self, member: Incarnation) -> bool {
        member != self.caller
            && !matches!(self.kind, SyncKind::Send(_, level) if level != SyncLevel::OnDeliver)
    }
}

/// Checks that an acknowledgement covers all earlier messages, that failures to process them are
/// reported, and that every flush ends.
pub(super) fn check(h: &History, obligations: &Obligations<'_>) -> Vec<Violation> {
    let index = Index::of(h);
    let mut found = Vec::new();
    for sync_op in &index.sync_ops {
        found.extend(has_earlier_messages(h, &index, obligations, sync_op));
        found.extend(has_drained_queue(h, &index, obligations, sync_op));
        found.extend(reports_failures(h, &index, sync_op));
    }
    if let Some(at_rest_index) = h.phase(Phase::AtRest) {
        for (op, (incarnation, _)) in
            index.pending_flushes.iter().filter(|(_, (_, began))| *began < at_rest_index)
        {
            if h.departure_of(*incarnation).is_none_or(|at| at > at_rest_index) {
                let text = format!("flush {} of {} never ended", op.0 as u32, h.name(*incarnation));
                found.push(Violation::new(Invariant::FlushCompletion, text));
            }
        }
        let flushes = index.sync_ops.iter().filter(|c| matches!(c.kind, SyncKind::Flush(_)));
        tally::checked(Invariant::FlushCompletion, flushes.count() + index.pending_flushes.len());
    }
    found
}

/// [`Invariant::CumulativeAck`]: a member that acknowledged has every earlier message that was
/// addressed to it.
fn has_earlier_messages(
    h: &History,
    index: &Index<'_>,
    obligations: &Obligations<'_>,
    sync_op: &SyncOp<'_>,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for member in sync_op.acknowledged(h) {
        for (m, accepted) in obligations.accepted {
            let addressed = || obligations.addressees(*m, *accepted).any(|to| to == member);
            if *accepted > sync_op.ended || !index.covers(h, sync_op, *m, member) || !addressed() {
                continue;
            }
            let consumed = index.consumed.get(&(member, *m)).is_some_and(|at| *at < sync_op.ended);
            let consumes = sync_op.awaits_consumption(member);
            let has = match consumes {
                true => consumed || obligations.transfers.covers(member, *m, sync_op.ended),
                false => obligations.has(member, *m, sync_op.ended),
            };
            let held =
                !consumes && obligations.transfers.is_fetching(member, *accepted..sync_op.ended);
            // A loss is exempt only if the caller was told. For a separation, this concerns its own
            // messages: another sender may never have returned.
            let is_own = h.message(*m).sender == sync_op.caller;
            let exemption_of = |to| match obligations.exemption(*m, to, *accepted, sync_op.ended) {
                Some(loss @ (Exemption::LostSequencerTail | Exemption::SeparatedMembers))
                    if (is_own || loss == Exemption::LostSequencerTail)
                        && !index.reported(h, sync_op, member, *accepted)
                        && !index.reported_as_left(h, *m, member, sync_op) =>
                {
                    obligations.transfers.exemption(to, *m, sync_op.ended)
                }
                other => other,
            };
            // A flush does not wait for the messages of a member that has left the caller's view,
            // so the case is also exempt if the sender of `m` was separated from the caller.
            let exemption = exemption_of(member)
                .or_else(|| exemption_of(sync_op.caller))
                .or(held.then_some(Exemption::DelayedByStateTransfer));
            if tally::violates(Invariant::CumulativeAck, has, exemption) {
                let why = format!("{} acknowledged without the earlier #{}", h.name(member), m.0);
                found.push(sync_op.violation(h, Invariant::CumulativeAck, &why));
            }
        }
    }
    found
}

/// [`Invariant::CumulativeAck`]: a member that acknowledged a flush has consumed the multicasts
/// that were queued for its application when the flush began, even if their sender has left.
fn has_drained_queue(
    h: &History,
    index: &Index<'_>,
    obligations: &Obligations<'_>,
    sync_op: &SyncOp<'_>,
) -> Option<Violation> {
    let SyncKind::Flush(_) = sync_op.kind else { return None };
    sync_op.acknowledged(h).filter(|member| sync_op.awaits_consumption(*member)).find_map(
        |member| {
            let queued =
                index.delivered.get(&member)?.iter().take_while(|(at, _)| *at < sync_op.began);
            let (_, m) = queued.into_iter().find(|(_, m)| {
                let consumed =
                    index.consumed.get(&(member, *m)).is_some_and(|at| *at < sync_op.ended);
                let has = consumed || obligations.transfers.covers(member, *m, sync_op.ended);
                tally::violates(Invariant::CumulativeAck, has, None)
            })?;
            let why = format!("{} acknowledged with #{} in its queue", h.name(member), m.0);
            Some(sync_op.violation(h, Invariant::CumulativeAck, &why))
        },
    )
}

/// [`Invariant::ReportedFailure`]: a member that failed to process a message that the operation
/// covers is not listed as having acknowledged.
///
/// A simulated application has one cursor for sends and one for flushes, so each reports a failure once.
fn reports_failures(h: &History, index: &Index<'_>, sync_op: &SyncOp<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for (member, m, at) in index.failures.iter().filter(|(_, _, at)| *at < sync_op.ended) {
        let sync_message =
            matches!(sync_op.kind, SyncKind::Send(sync_message, _) if sync_message == *m);
        let covered = sync_message || index.covers(h, sync_op, *m, *member);
        let is_listed = sync_op.acknowledged(h).any(|process| process == *member)
            || sync_op.outcome.failed.contains(&h.id(*member));
        if !covered || !is_listed || !sync_op.awaits_consumption(*member) {
            continue;
        }
        // The cursor of flushes starts at the join.
        let views = h.views_of(*member);
        let had_joined =
            views.iter().any(|(i, view)| i < at && view.contains(h.id(sync_op.caller)));
        let precedes_cursor = !had_joined && matches!(sync_op.kind, SyncKind::Flush(_));
        let exemption = precedes_cursor.then_some(Exemption::SentBeforeJoin);
        let reported = index.reported(h, sync_op, *member, *at);
        if tally::violates(Invariant::ReportedFailure, reported, exemption) {
            let why = format!("{} acknowledged but failed to process #{}", h.name(*member), m.0);
            found.push(sync_op.violation(h, Invariant::ReportedFailure, &why));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    const FLUSH: OpId = OpId(1 << 39);

    fn found(h: &History) -> Vec<Invariant> {
        let mut names = names(&super::super::delivery::check(h, &conditions()));
        let of_acks = [
            Invariant::SyncDeadline,
            Invariant::TruthfulAck,
            Invariant::CompleteOutcome,
            Invariant::SyncCompletion,
            Invariant::CumulativeAck,
            Invariant::ReportedFailure,
            Invariant::FlushCompletion,
        ];
        names.retain(|name| of_acks.contains(name));
        names
    }

    fn acknowledged_by_b() -> OpResult {
        OpResult::Synced(SyncOutcome { acknowledged: vec![id(B)], ..SyncOutcome::default() })
    }

    /// A multicasts a message, `consume` processes it at B, and B then acknowledges a flush or a
    /// later message.
    fn after(flush: bool, consume: impl Fn(&mut History, MessageId)) -> Vec<Invariant> {
        let mut h = three_members_in_one_view();
        let earlier = send(&mut h, A, None);
        deliver(&mut h, B, earlier);
        consume(&mut h, earlier);
        if flush {
            push(&mut h, A, EventKind::FlushStarted(FLUSH, None));
            push(&mut h, A, EventKind::FlushEnded(FLUSH, acknowledged_by_b()));
        } else {
            let m = send(&mut h, A, None);
            h.messages[m.0 as usize].sync = Some((SyncLevel::OnDeliver, None));
            push(&mut h, A, EventKind::Resolved(m, acknowledged_by_b()));
        }
        found(&h)
    }

    #[test]
    fn ack_without_earlier_message_violates_cumulative_ack() {
        for flush in [false, true] {
            assert_eq!(after(flush, |h, m| push(h, B, EventKind::Consumed(m))), []);
            assert_eq!(after(flush, |_, _| {}), [Invariant::CumulativeAck]);
        }
    }

    #[test]
    fn ack_hiding_a_failure_violates_reported_failure() {
        let fail = |h: &mut History, m| {
            push(h, B, EventKind::ProcessingFails(true));
            push(h, B, EventKind::Consumed(m));
        };
        assert_eq!(
            (after(false, fail), after(true, fail)),
            (vec![Invariant::ReportedFailure], vec![Invariant::ReportedFailure])
        );
    }

    #[test]
    fn unfinished_flush_violates_flush_completion() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::FlushStarted(FLUSH, None));
        phase(&mut h, Phase::AtRest);
        assert_eq!(found(&h), [Invariant::FlushCompletion]);
    }
}
