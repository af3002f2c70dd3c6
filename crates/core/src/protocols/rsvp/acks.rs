//! The receive side of RSVP: decides when a synchronous message is acknowledged (decision 020).
//!
//! - *Received* is reported by the reliable layers ([`AckEvent::SyncArrived`]), because the message
//!   may wait in a window behind a gap.
//! - *Contiguous* holds for a regular message when it reaches this layer. An out-of-band message
//!   waits until the window has advanced past it.
//! - *Delivered* holds when the application has consumed the message and all earlier ones (see
//!   [`consumption`](super::consumption)). If that takes long, the sender is notified that the
//!   message has arrived, so that it does not retransmit it.
//!
//! These three levels are `SyncLevel::OnReceive`, `OnContiguous` and `OnDeliver`. The sender of a
//! synchronous message, which waits for the acknowledgements, encodes the level in the top two bits
//! of the id in the header (`wire_id`). A `Source` is a sender and a flag that selects its
//! multicasts (true) or its unicasts. A `Coverage` is the set of earlier messages that an
//! acknowledgement also confirms. It *spans streams* if it includes both multicasts that the sender
//! sent directly and ones that went through the total-order sequencer.
//!
//! A received message carries a `receipt`, which records the flow-control credit and the
//! acknowledgement that are due once the message is *consumed* (processed or discarded).
//! `Pool::Exempt` in a receipt means that flow control did not count the message. A `Disposition`
//! is the result of consuming a message: handled, discarded because the application has chosen not
//! to receive, or failed, in order from best to worst. `capabilities::is_rgroups` tells from flags
//! in a member's UUID whether it runs rgroups or JGroups.

use super::consumption::{ConsumptionTracker, Source};
use super::coverage::Coverage;
use super::flush_payload::FlushPayload;
use super::{ARRIVAL_NOTICE, ID_MASK, Rsvp, level_of, with_level};
use crate::types::batch::ProtIdSet;
use crate::types::capabilities;
use crate::types::small_map::SmallMap;
use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{
    Batch, Consumed, Cx, Disposition, Message, Pool, RsvpTag, SyncLevel, Time, Uuid, View, wire,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Maximum number of messages remembered as acknowledged while they were still in a receive window.
/// A message that is not remembered is acknowledged a second time when it reaches this layer.
const MAX_ACKED_IN_WINDOW: usize = 65_536;

/// The acknowledgements that this member has yet to send.
#[derive(Debug, Default)]
pub(super) struct PendingAcks {
    pub(super) tracker: ConsumptionTracker,
    /// Messages that were acknowledged while still in a window.
    acked_in_window: BTreeSet<(Uuid, i16)>,
    /// The messages that lower layers have dropped in this turn, with their senders.
    pub(super) dropped: Vec<(Uuid, Message)>,
    /// Out-of-band messages that wait for earlier messages.
    behind_gap: Vec<AckBehindGap>,
    /// Sources whose next acknowledgement no longer waits for the application. It is sent at the
    /// end of the event-loop iteration, or later if an earlier message has not arrived yet.
    consumed_sources: SmallMap<Source, ()>,
    /// Members to which this member has reported that its application failed to handle a message.
    /// That response and all later ones to such a member are sent without `OOB`, so that a later
    /// success cannot overtake the failure.
    failure_reported_to: BTreeSet<Uuid>,
    pub(super) sent: u64,
    /// The number of acknowledgements for messages that the application failed to handle.
    failures: u64,
}

/// A synchronous message that is acknowledged once the earlier messages in `coverage` have arrived.
#[derive(Debug)]
struct AckBehindGap {
    source: Source,
    coverage: Coverage,
    id: i16,
}

impl PendingAcks {
    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("acks_sent", self.sent);
        out("callbacks_failed", self.failures);
        out("acks_delayed", (self.behind_gap.len() + self.consumed_sources.len()) as u64);
    }

    /// Returns whether the message `id` of `source` has arrived and is yet to be acknowledged.
    pub(super) fn has_pending_ack(&self, source: Source, id: i16) -> bool {
        self.behind_gap.iter().any(|a| a.source == source && a.id == id)
            || self.tracker.has_pending_ack(source, id)
    }

    /// Returns whether no acknowledgement waits for a missing message.
    fn is_in_order(&self) -> bool {
        self.behind_gap.is_empty() && self.consumed_sources.is_empty()
    }
}

fn response(to: Uuid, id: i16) -> wire::Message {
    let header = RsvpHeader { kind: RsvpKind::Response, id };
    wire::Message::unicast(to, Body::Empty)
        .into_control()
        .with_flags(Flags::RSVP | Flags::OOB)
        .with_header(ProtId::RSVP, Header::Rsvp(header))
}

impl Rsvp {
    /// Tracks incoming application messages, and handles and removes RSVP's own messages.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let (src, oob) = (batch.src, batch.oob);
        let source = (src, batch.multicast);
        if !batch.header_ids().intersects(ProtIdSet::of(ProtId::RSVP)) {
            return self.acks.tracker.track_batch(source, batch.messages_mut(), &self.streams);
        }
        batch.retain(|m| {
            let Some(Header::Rsvp(h)) = m.headers.get(ProtId::RSVP) else {
                self.acks.tracker.track_message(source, m, &self.streams);
                return true;
            };
            let h = *h;
            match h.kind {
                RsvpKind::Request => {
                    self.acks.tracker.track_message(source, m, &self.streams);
                    self.handle_request(source, oob, h.id, m, cx);
                }
                RsvpKind::Response => self.acknowledged(src, h.id, cx),
                RsvpKind::RequestOnly => {
                    if let Some(payload) = FlushPayload::read(m) {
                        self.flush_step(src, payload, cx);
                    }
                }
            }
            let keep = h.kind == RsvpKind::Request;
            if !keep && m.receipt.pool != Pool::Exempt {
                cx.mark_consumed(Consumed::one(src, m.receipt));
            }
            keep
        });
    }

    /// Counts the messages that lower layers have dropped as failed. Runs at the end of a turn,
    /// because the report of a drop overtakes the earlier messages of its batch.
    #[cold]
    pub(super) fn fail_dropped(&mut self, cx: &mut Cx<'_>) {
        for (src, mut m) in core::mem::take(&mut self.acks.dropped) {
            if !cx.is_member(src) {
                continue;
            }
            let source = (src, m.is_multicast());
            self.acks.tracker.track_message(source, &mut m, &self.streams);
            if let Some(&Header::Rsvp(RsvpHeader { kind: RsvpKind::Request, id })) =
                m.headers.get(ProtId::RSVP)
            {
                self.handle_request(source, m.has(Flags::OOB), id, &mut m, cx);
            }
            let consumed = Consumed::one(src, m.receipt);
            self.consumed(&Consumed { disposition: Disposition::Failed, ..consumed }, cx);
        }
    }

    /// Returns the level that `src` requested with this id.
    fn requested_level(&self, src: Uuid, wire_id: i16, cx: &Cx<'_>) -> SyncLevel {
        if src == cx.local() {
            return self.level_of_own(wire_id);
        }
        match capabilities::is_rgroups(src) {
            true => level_of(wire_id).unwrap_or(self.default_level()),
            false => self.default_level(),
        }
    }

    /// Acknowledges the request in `m`, or schedules its acknowledgement.
    fn handle_request(
        &mut self,
        source: Source,
        oob: bool,
        wire_id: i16,
        m: &mut Message,
        cx: &mut Cx<'_>,
    ) {
        let src = source.0;
        let coverage = self.streams.coverage_of(src, m);
        match self.requested_level(src, wire_id, cx) {
            SyncLevel::OnReceive => {
                if !self.acks.acked_in_window.remove(&(src, wire_id)) {
                    self.acknowledge(src, wire_id, Disposition::Handled, cx);
                }
            }
            SyncLevel::OnContiguous => {
                if !oob && !coverage.spans_streams(m) {
                    self.acknowledge(src, wire_id, Disposition::Handled, cx);
                } else {
                    self.acks.behind_gap.push(AckBehindGap { source, coverage, id: wire_id });
                }
            }
            SyncLevel::OnDeliver => {
                m.receipt.rsvp = Some(RsvpTag { id: wire_id });
                self.acks.tracker.schedule_ack(
                    source,
                    wire_id,
                    m.receipt.segment_id,
                    coverage,
                    cx.now,
                );
                if cx.armed(ARRIVAL_NOTICE).is_none() {
                    cx.arm(ARRIVAL_NOTICE, cx.now + self.config.resend_interval / 2);
                }
            }
        }
    }

    /// Handles the arrival of a message of `from`, with all its fragments, in a receive window.
    pub(super) fn arrived(&mut self, from: Uuid, wire_id: i16, cx: &mut Cx<'_>) {
        let received = self.requested_level(from, wire_id, cx) == SyncLevel::OnReceive;
        if !received || !cx.is_member(from) {
            return;
        }
        self.acknowledge(from, wire_id, Disposition::Handled, cx);
        if self.acks.acked_in_window.len() < MAX_ACKED_IN_WINDOW {
            self.acks.acked_in_window.insert((from, wire_id));
        }
    }

    /// Records consumption by the application.
    pub(super) fn consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        let Some(source @ (_, multicast)) = self.acks.tracker.consumed(consumed) else { return };
        if multicast {
            self.flushes.note(consumed.disposition, cx.group().members());
        }
        if self.acks.tracker.may_be_due(source) {
            self.acks.consumed_sources.insert(source, ());
        }
    }

    fn acknowledge_consumed(&mut self, source: Source, cx: &mut Cx<'_>) {
        if !self.acks.tracker.may_be_due(source) {
            return;
        }
        let due = self.acks.tracker.due(source, |c| self.streams.has_delivered(source, c, cx));
        for pending in &due {
            self.acknowledge(source.0, pending.id, pending.disposition, cx);
        }
        if self.acks.tracker.may_be_due(source) {
            self.acks.consumed_sources.insert(source, ());
        } else {
            self.acks.consumed_sources.remove(&source);
        }
    }

    /// Sends the acknowledgements whose missing messages have arrived. Runs at the end of a turn
    /// (one event-loop iteration).
    pub(super) fn acknowledge_ready(&mut self, cx: &mut Cx<'_>) {
        if self.acks.is_in_order() {
            return;
        }
        let behind_gap = core::mem::take(&mut self.acks.behind_gap);
        for a in behind_gap {
            if self.streams.has_delivered(a.source, &a.coverage, cx) {
                self.acknowledge(a.source.0, a.id, Disposition::Handled, cx);
            } else {
                self.acks.behind_gap.push(a);
            }
        }
        let mut sources = core::mem::take(&mut self.acks.consumed_sources);
        while let Some((source, ())) = sources.pop_first() {
            self.acknowledge_consumed(source, cx);
        }
    }

    fn acknowledge(&mut self, to: Uuid, wire_id: i16, disposition: Disposition, cx: &mut Cx<'_>) {
        let failed = disposition == Disposition::Failed;
        self.acks.failures += u64::from(failed);
        let understands = to == cx.local() || capabilities::is_rgroups(to);
        let response_id = match (disposition, understands) {
            (Disposition::Handled, _) | (Disposition::NotReceiving, false) => wire_id,
            (Disposition::NotReceiving, true) => {
                with_level(wire_id as u16 & ID_MASK, SyncLevel::OnContiguous)
            }
            (Disposition::Failed, true) => super::without_level(wire_id),
            // JGroups has no negative acknowledgement, so no response is sent and the JGroups
            // member's send times out.
            (Disposition::Failed, false) => return,
        };
        if to == cx.local() {
            return self.acknowledged(to, response_id, cx);
        }
        if !cx.is_member(to) {
            return;
        }
        self.acks.sent += 1;
        let mut reply = response(to, response_id).with_flags(Flags::DONT_BUNDLE);
        self.acks.failure_reported_to.extend(failed.then_some(to));
        if self.acks.failure_reported_to.contains(&to) {
            reply.flags -= Flags::OOB;
        }
        cx.send_down(reply);
    }

    /// Notifies the senders of long-unconsumed multicasts that they have arrived. Each notice is
    /// sent once, early enough to prevent a retransmission. JGroups members get none, because they
    /// would mistake it for the acknowledgement.
    pub(super) fn send_arrival_notices(&mut self, cx: &mut Cx<'_>) {
        let interval = self.config.resend_interval;
        let now = cx.now;
        let until = Time(now.0.saturating_sub((interval / 4).as_nanos() as u64));
        for (to, id) in self.acks.tracker.take_unnotified(until) {
            if to != cx.local() && cx.is_member(to) && capabilities::is_rgroups(to) {
                let id = with_level(id as u16 & ID_MASK, SyncLevel::OnReceive);
                cx.send_down(response(to, id));
            }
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
        acks.failure_reported_to.retain(|m| view.contains(*m));
        acks.acked_in_window.retain(|(m, _)| view.contains(*m));
        acks.behind_gap.retain(|a| view.contains(a.source.0));
        acks.consumed_sources.retain(|(m, _)| view.contains(*m));
    }
}
