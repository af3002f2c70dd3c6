//! The receive side of RSVP: decides when a synchronous message is acknowledged.
//!
//! - [`SyncLevel::OnReceive`] is reported by the reliable layers, because the message may wait in a
//!   window behind a gap.
//! - [`SyncLevel::OnContiguous`] holds for a regular message when it reaches this layer. An
//!   out-of-band message waits until the window has advanced past it.
//! - [`SyncLevel::OnDeliver`] is tracked by [`consumption`](super::consumption). If it takes long,
//!   the sender is notified that the message has arrived, so that it does not retransmit it.

use super::consumption::{ConsumptionTracker, PendingAck, Source};
use super::coverage::Coverage;
use super::jgroups::uses_envelope;
use super::lane::Lane;
use super::{ARRIVAL_NOTICE, Rsvp};
use crate::types::small_map::SmallMap;
use crate::wire::envelope::{AckRequest, AckResult, Extension};
use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::{Header, ProtId};
use crate::{Batch, Consumed, Cx, Disposition, Mark, Message, Pool, SyncLevel, Time, Uuid, View};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The acknowledgements that this member has yet to send.
#[derive(Debug, Default)]
pub(super) struct PendingAcks {
    pub(super) tracker: ConsumptionTracker,
    /// Messages that were acknowledged in this turn while still in a window. One that reaches this
    /// layer in a later turn is acknowledged again; one that is discarded leaves no entry behind.
    pub(super) acked_in_window: BTreeSet<(Uuid, u64)>,
    /// Out-of-band messages that wait for earlier messages.
    behind_gap: Vec<AckBehindGap>,
    /// Lanes whose next acknowledgement no longer waits for the application. It is sent at the
    /// end of the turn, or later if an earlier message has not arrived yet.
    consumed_lanes: SmallMap<Lane, ()>,
}

/// A synchronous message that is acknowledged once the earlier messages in `coverage` have arrived.
#[derive(Debug)]
struct AckBehindGap {
    source: Source,
    coverage: Coverage,
    id: u64,
}

impl PendingAcks {
    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("acks_delayed", (self.behind_gap.len() + self.consumed_lanes.len()) as u64);
    }

    /// Returns whether the message `id` of `source` has arrived and is yet to be acknowledged.
    pub(super) fn has_pending_ack(&self, source: Source, id: u64) -> bool {
        self.behind_gap.iter().any(|a| a.source == source && a.id == id)
            || self.tracker.has_pending_ack(source, id)
    }

    /// Returns whether no acknowledgement waits for a missing message.
    fn is_in_order(&self) -> bool {
        self.behind_gap.is_empty() && self.consumed_lanes.is_empty()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        if check.is_at_rest() {
            check.empty(self.acked_in_window.len(), "acknowledged messages in windows");
            check.empty(self.behind_gap.len(), "acknowledgements behind gaps");
            check.empty(self.consumed_lanes.len(), "due acknowledgements");
        }
    }
}

impl Rsvp {
    /// Tracks incoming application messages, and handles and removes RSVP's own messages.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let oob = batch.oob;
        let source = (src, batch.multicast);
        for tombstone in batch.messages().iter().filter(|m| m.is_tombstone) {
            self.report_tombstone(source, tombstone, cx);
        }
        if !batch.may_have(ProtId::RSVP) {
            return self.track_messages(source, batch.messages_mut());
        }
        batch.retain(|m| {
            if !self.handle_control(src, m, cx) {
                self.handle_message(source, oob, m, cx);
                return true;
            }
            if m.receipt.pool != Pool::Exempt {
                cx.mark_consumed(Consumed::one(src, m.receipt));
            }
            false
        });
    }

    /// Handles `m` and returns true if it is one of RSVP's own messages.
    fn handle_control(&mut self, src: Uuid, m: &Message, cx: &mut Cx<'_>) -> bool {
        for extension in m.headers.extensions() {
            match extension {
                Extension::Ack { id, result } => self.acknowledged(src, *id, *result, cx),
                Extension::Acks(list) => self.handle_responses(src, list, cx),
                Extension::AckProbe(probe) => self.receive_probe(src, *probe),
                Extension::Flush { number, step } => self.flush_step(src, *number, step, cx),
                _ => continue,
            }
            return true;
        }
        let Some(Header::Rsvp(header)) = m.headers.get(ProtId::RSVP) else { return false };
        if header.kind == RsvpKind::Response {
            self.handle_jgroups_response(src, header.id, cx);
        }
        header.kind != RsvpKind::Request
    }

    /// Returns the request that `m` carries, if any.
    fn request_of(&self, lane: Lane, m: &Message, cx: &Cx<'_>) -> Option<AckRequest> {
        let (src, multicast) = lane.source;
        if !uses_envelope(src, cx) {
            let &Header::Rsvp(RsvpHeader { kind: RsvpKind::Request, id }) =
                m.headers.get(ProtId::RSVP)?
            else {
                return None;
            };
            return Some(AckRequest { id: id as u64, level: self.default_level() });
        }
        let mut request = m.headers.ack_request()?;
        if multicast && src == cx.local() && !lane.is_named() {
            // The sender of a raw multicast does not wait for its own application to consume it.
            request.level = SyncLevel::OnReceive;
        }
        Some(request)
    }

    /// Tracks an application message. If it is synchronous, sends or schedules its acknowledgement.
    fn handle_message(&mut self, source: Source, oob: bool, m: &mut Message, cx: &mut Cx<'_>) {
        let lane = match self.lane_of(source, m) {
            Some(lane) => lane,
            // A JGroups member can request the acknowledgement of an RPC request.
            None if m.headers.get(ProtId::RSVP).is_some() => Lane::raw(source),
            None => return,
        };
        self.acks.tracker.track_message(lane, m, &self.streams);
        let Some(AckRequest { id, level }) = self.request_of(lane, m, cx) else { return };
        let src = source.0;
        let received = || {
            let (sequencer, seqno) =
                self.streams.position(crate::stack::queued::Path::Ordered, cx)?;
            cx.mark_if(Mark::AckAwaitsEarlierTerm, || {
                !super::coverage::is_delivered((sequencer, true), seqno, cx)
            });
            Some(seqno)
        };
        let coverage = self.streams.coverage_of(m, received);
        for extension in m.headers.extensions() {
            if let Extension::Follows(last) = *extension
                && level != SyncLevel::OnReceive
            {
                self.losses.covered.insert((src, id), last);
            }
        }
        match level {
            SyncLevel::OnReceive => {
                if !self.acks.acked_in_window.remove(&(src, id)) {
                    self.respond(src, id, AckResult::Acknowledged, cx);
                }
            }
            SyncLevel::OnContiguous => {
                if !oob && !coverage.spans_streams(m) {
                    self.respond_cumulative(source, id, AckResult::Acknowledged, cx);
                } else {
                    self.acks.behind_gap.push(AckBehindGap { source, coverage, id });
                }
            }
            SyncLevel::OnDeliver => {
                m.receipt.rsvp = true;
                self.acks.tracker.schedule_ack(lane, id, m, coverage, cx.now);
                cx.arm_if_idle(ARRIVAL_NOTICE, cx.now + self.config.resend_interval / 2);
            }
        }
    }

    /// Handles the arrival of a message of `from`, with all its fragments, in a receive window.
    pub(super) fn arrived(&mut self, from: Uuid, id: u64, cx: &mut Cx<'_>) {
        if !uses_envelope(from, cx) || !cx.is_member(from) {
            return;
        }
        self.respond(from, id, AckResult::Acknowledged, cx);

        self.acks.acked_in_window.insert((from, id));
    }

    /// Records consumption by the application.
    pub(super) fn consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        let Some(lane) = self.acks.tracker.consumed(consumed) else { return };
        if lane.is_multicast() {
            self.flushes.note(lane, consumed.disposition, cx.group().members());
        }
        if self.acks.tracker.may_be_due(lane) {
            self.acks.consumed_lanes.insert(lane, ());
        }
    }

    fn acknowledge_consumed(&mut self, lane: Lane, cx: &mut Cx<'_>) {
        if !self.acks.tracker.may_be_due(lane) {
            return;
        }
        let due = self.acks.tracker.due(lane, |c| self.streams.has_delivered(lane.source, c, cx));
        for pending in &due {
            self.acknowledge(lane, pending, cx);
        }
        if self.acks.tracker.may_be_due(lane) {
            self.acks.consumed_lanes.insert(lane, ());
        } else {
            self.acks.consumed_lanes.remove(&lane);
        }
    }

    fn acknowledge(&mut self, lane: Lane, ack: &PendingAck, cx: &mut Cx<'_>) {
        let sender = lane.source.0;
        if ack.result.has_earlier_failure {
            self.report(sender, lane.failure(None), cx);
            // A JGroups member learns of a failure only by a timeout.
            if !uses_envelope(sender, cx) {
                return;
            }
        }
        let result = match ack.result.disposition {
            Disposition::Handled => AckResult::Acknowledged,
            Disposition::NotSubscribed => AckResult::NotSubscribed,
            Disposition::Failed => {
                self.check_covered(sender, ack.id, cx);
                return self.report(sender, lane.failure(Some(ack.id)), cx);
            }
        };
        self.respond_cumulative(lane.source, ack.id, result, cx);
    }

    /// Sends the acknowledgements whose missing messages have arrived. Runs at the end of a turn.
    pub(super) fn acknowledge_ready(&mut self, cx: &mut Cx<'_>) {
        while let Some(lane) = self.acks.tracker.removed_with_failure.pop() {
            self.report(lane.source.0, lane.failure(None), cx);
        }
        if self.acks.is_in_order() {
            return;
        }
        let behind_gap = core::mem::take(&mut self.acks.behind_gap);
        for a in behind_gap {
            if self.streams.has_delivered(a.source, &a.coverage, cx) {
                self.respond_cumulative(a.source, a.id, AckResult::Acknowledged, cx);
            } else {
                self.acks.behind_gap.push(a);
            }
        }
        let mut lanes = core::mem::take(&mut self.acks.consumed_lanes);
        while let Some((lane, ())) = lanes.pop_first() {
            self.acknowledge_consumed(lane, cx);
        }
    }

    /// Notifies the senders of long-unconsumed multicasts that they have arrived. Each notice is
    /// sent once, early enough to prevent a retransmission.
    pub(super) fn send_arrival_notices(&mut self, cx: &mut Cx<'_>) {
        let interval = self.config.resend_interval;
        let now = cx.now;
        let until = Time(now.0.saturating_sub((interval / 4).as_nanos() as u64));
        for (to, id) in self.acks.tracker.take_unnotified(until) {
            self.respond(to, id, AckResult::Received, cx);
        }
        if self.acks.tracker.has_unnotified() {
            cx.arm(ARRIVAL_NOTICE, now + interval / 2);
        }
    }

    /// Drops the pending acknowledgements to members that are not in the view.
    #[cold]
    pub(super) fn forget_departed(&mut self, view: &View) {
        let acks = &mut self.acks;
        acks.tracker.retain(|m| view.contains(m));
        acks.behind_gap.retain(|a| view.contains(a.source.0));
        acks.consumed_lanes.retain(|lane| view.contains(lane.source.0));
    }
}
