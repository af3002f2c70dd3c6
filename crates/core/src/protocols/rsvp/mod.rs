//! RSVP: synchronous sends and flush (`org.jgroups.protocols.RSVP`).
//!
//! A synchronous message carries an id, and every receiver acknowledges it at the level that the
//! sender requested. The level is encoded in the top two bits of the id, and only rgroups members
//! interpret it. The wait ends when no acknowledgement is missing, at the timeout, when the channel
//! closes, or when the caller cancels it. The outcome lists every addressee. Retransmission is left
//! to the reliable layers, so REQ_ONLY is never sent as a reminder.
//!
//! `waiting` is the send side and `acks` the receive side. `flush` waits for the multicasts of
//! all members.
//!
//! The *level* of a synchronous send says when a receiver acknowledges: once the message has
//! arrived (`OnReceive`), once all earlier ones have too (`OnContiguous`), or once the application
//! has consumed them all (`OnDeliver`). An acknowledgement also *covers* (confirms) the sender's
//! earlier messages, except at the first level. A *probe* asks a member whether it has missed a
//! message and will therefore never acknowledge it.
//!
//! A `SendToken` travels with an outgoing message and is resolved when flow control *admits* the
//! message (lets it pass) or the message is refused. The *admission layer*, above this one, queues
//! the application's sends and *withdraws* those that time out or are cancelled before they are
//! admitted. The *reliable layers* are reliable multicast and unicast, below this one.

mod acks;
mod consumption;
mod coverage;
mod flush;
mod flush_payload;
mod probes;
mod receipts;
mod reports;
#[cfg(test)]
mod tests;
mod waiting;

use crate::stack::app::SyncEnd;
use crate::stack::query::SendCapacity;
use crate::types::small_map::SmallMap;
use crate::wire::ProtId;
use crate::{
    AckEvent, Batch, Consumed, Cx, Dir, Event, Facility, Flow, FlowEvent, FrequentEvents, Group,
    Interests, MembershipEvent, Message, MessageRun, Protocol, Query, Replied, RunFlow,
    SendRefusal, Spec, StabilityEvent, SyncLevel, TimerKey, Traffic, Uuid,
};
use acks::PendingAcks;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;
use coverage::StreamState;
use flush::{FLUSH, Flushes};
use waiting::{Counters, PendingSync, Unadmitted};

crate::attributes! {
    /// Synchronous sends (`RSVP`).
    pub struct RsvpConfig for "RSVP" {
        /// Time for which a message flagged `RSVP` waits for acknowledgements if the send has no
        /// timeout of its own, in milliseconds. Default 10 s.
        timeout: Duration = Duration::from_secs(10),
        /// Interval at which missing acknowledgements are reported to the reliable layers for
        /// retransmission, in milliseconds. Default 2 s.
        resend_interval: Duration = Duration::from_secs(2),
        /// Applies to messages whose sender specifies no level. If true, they are acknowledged once
        /// the application has consumed them; otherwise once they have arrived in order. Default
        /// true.
        ack_on_delivery: bool = true,
    }
}

/// Ids have 14 bits. An id is in use until every addressee has responded or left, even after a
/// timeout. With half of the ids in use, further sends wait.
const ID_MASK: u16 = 0x3fff;
pub(crate) const MAX_OUTSTANDING: usize = 0x2000;

/// Timer for retransmitting messages whose acknowledgements are overdue.
const REMIND: TimerKey = TimerKey(u64::MAX);
/// Timer for notifying senders of messages that have arrived and wait for the application.
const ARRIVAL_NOTICE: TimerKey = TimerKey(u64::MAX - 2);

/// The RSVP layer.
#[derive(Debug)]
pub struct Rsvp {
    config: RsvpConfig,
    next_id: u16,
    /// The synchronous sends whose id is in use, by id.
    syncs: SmallMap<u16, PendingSync>,
    /// Messages that flow control has not admitted yet, by the key of their token.
    unadmitted: SmallMap<u64, Unadmitted>,
    next_key: u64,
    /// JGroups members that have acknowledged a message, and so are known to run RSVP.
    known_responders: BTreeSet<Uuid>,
    /// For each JGroups member and wire id, the number of earlier sends that stopped waiting for
    /// that member without its acknowledgement. That many acknowledgements are ignored if they
    /// arrive, so that they cannot complete a later send that reuses the id.
    late_acks: BTreeMap<(Uuid, i16), u64>,
    /// Whether `MayHaveNoRsvp` was emitted.
    warned: bool,
    /// Members that failed to handle or missed a message, and that no outcome has reported to a
    /// caller yet, for example because the send had timed out. The next send at level `OnDeliver`
    /// that such a member acknowledges lists it as failed.
    unreported_failures: BTreeSet<Uuid>,
    receipts: receipts::Receipts,
    reports: reports::FailureReports,
    /// The view and sequencer, which determine the earlier messages that an acknowledgement covers.
    streams: StreamState,
    acks: PendingAcks,
    flushes: Flushes,
    probes: Vec<probes::Probe>,
    counters: Counters,
}

impl Rsvp {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: RsvpConfig) -> Self {
        Self {
            config,
            next_id: 0,
            syncs: SmallMap::default(),
            unadmitted: SmallMap::default(),
            next_key: 0,
            known_responders: BTreeSet::new(),
            late_acks: BTreeMap::new(),
            warned: false,
            unreported_failures: BTreeSet::new(),
            receipts: receipts::Receipts::default(),
            reports: reports::FailureReports::default(),
            streams: StreamState::default(),
            acks: PendingAcks::default(),
            flushes: Flushes::default(),
            probes: Vec::new(),
            counters: Counters::default(),
        }
    }
}

impl Protocol for Rsvp {
    fn spec(&self) -> Spec {
        Spec {
            name: "RSVP",
            id: Some(ProtId::RSVP),
            interests: Interests {
                down: Traffic::Both,
                up: Traffic::Both,
                events: true,
                frequent_events: FrequentEvents::SYNC_ARRIVED,
                consumed: true,
                end_turn: true,
                deferrable_timers: true,
                ..Interests::default()
            },
            provides: &[Facility::SyncSends],
            needs_below: &[Facility::ReliableMulticast, Facility::ReliableUnicast],
            needs_above: &[],
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.close(cx);
        self.close_flushes(cx);
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        self.streams.note_sent(msg);
        let asked = msg.sync.take().map(|s| *s).or_else(|| self.request_from_flags(msg, cx.now));
        match asked {
            Some(request) => self.begin(msg, request, cx),
            None => Flow::Pass,
        }
    }

    fn on_sent(&mut self, key: u64, result: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        let Some(Unadmitted { id, copy_for, caller }) = self.unadmitted.remove(&key) else {
            return;
        };
        if let Some(caller) = caller {
            cx.resolve(caller, result.clone());
        }
        if let Err(why) = result {
            return self.refused(id, copy_for, why, cx);
        }
        self.expect_receipts(id, cx);
        let Some(sync) = self.syncs.get_mut(&id) else { return };
        sync.admitted(cx.now + self.config.resend_interval);
        sync.unadmitted = sync.unadmitted.saturating_sub(1);
        if sync.until.is_some_and(|at| at <= cx.now) {
            return self.finish(id, SyncEnd::TimedOut, cx);
        }
        self.finish_if_complete(id, cx);
    }

    fn run_down(&mut self, _run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        // A run (consecutive messages processed as a unit) contains no synchronous messages.
        RunFlow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        self.receive(batch, cx);
    }

    fn run_up(&mut self, run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        match self.acks.tracker.track_run((run.src, run.is_multicast()), run.len()) {
            Some(segment_id) => {
                run.account.segment_id = segment_id;
                RunFlow::Pass
            }
            None => RunFlow::Split,
        }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                self.streams.install(view);
                self.forget_departed(view);
                self.install(view, cx);
                self.install_flush_view(view, cx);
            }
            (Dir::Up, Event::Stability(StabilityEvent::StableEverywhere(stable))) => {
                self.flush_stable(stable, cx)
            }
            (Dir::Down, Event::Ack(AckEvent::Flush { op, until })) => {
                self.flush(*op, *until, cx);
                return Flow::Stop;
            }
            (Dir::Down, Event::Ack(AckEvent::OutcomeDiscarded(op))) => {
                match self.reports.take(*op) {
                    Some((reports::OperationKind::Send, failed)) => {
                        self.unreported_failures.extend(failed)
                    }
                    Some((reports::OperationKind::Flush, failed)) => {
                        failed.into_iter().for_each(|m| self.flushes.report_again(m));
                    }
                    None => {}
                }
                return Flow::Stop;
            }
            (Dir::Up, Event::Ack(AckEvent::SyncArrived { from, id })) => {
                self.arrived(*from, *id, cx)
            }
            (Dir::Up, Event::Ack(AckEvent::Dropped { from, message, ordered })) => {
                let message = Message::from((**message).clone());
                self.acks.dropped.push((*from, Message { ordered: ordered.clone(), ..message }));
                return Flow::Stop;
            }
            (Dir::Up, Event::Ack(AckEvent::ReceiptConfirmed(by))) => self.handle_receipt(*by, cx),
            (Dir::Up, Event::Ack(AckEvent::SyncCovered { id, by })) => {
                self.handle_reliable_receipt(*id, *by, cx)
            }
            // `Closing` ends only the flushes. Synchronous sends are ended by the `Withdraw` events
            // that follow it, one for each operation.
            (Dir::Down, Event::Membership(MembershipEvent::Closing)) => self.close_flushes(cx),
            (Dir::Down, Event::Membership(MembershipEvent::Disconnect)) => {
                self.disconnect(cx);
                self.close_flushes(cx);
            }
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, cause }))
                if self.withdraw(*op, *cause, cx) || self.withdraw_flush(*op, cx) =>
            {
                return Flow::Stop;
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        if key == REMIND {
            return self.repeat(cx);
        }
        if key == FLUSH {
            return self.advance_flushes(cx);
        }
        if key == ARRIVAL_NOTICE {
            return self.send_arrival_notices(cx);
        }
        let id = key.0 as u16;
        // If flow control has not admitted the application's message yet, the timeout is left to
        // the admission layer, which withdraws the message and reports it as not sent.
        if self.syncs.get(&id).is_some_and(|s| s.admitted || s.op.is_none()) {
            self.finish(id, SyncEnd::TimedOut, cx);
        }
    }

    fn on_consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        self.consumed(consumed, cx);
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        if !self.acks.dropped.is_empty() {
            self.fail_dropped(cx);
        }
        // After this member has left it has no view, and the steps below would wrongly treat every
        // sender as departed, so they are skipped.
        if cx.group().view.is_none() {
            return;
        }
        self.acknowledge_ready(cx);
        self.reply_to_probes(cx);
        self.reply_to_seqno_requests(cx);
        self.reply_to_targets(cx);
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::PendingSyncSends(reply) => reply.send(self.syncs.len() as u64),
            Query::SyncDefaults(reply) => reply.send((self.default_level(), self.config.timeout)),
            // No id is free for another synchronous send. Reporting no capacity makes ordinary
            // messages wait as well, so that they cannot overtake a waiting synchronous one.
            Query::SendCapacity { reply, .. } if self.syncs.len() >= MAX_OUTSTANDING => {
                reply.send(SendCapacity {
                    limited_by: self.awaited_by_oldest_send(),
                    ..SendCapacity::default()
                })
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("pending_rsvp_requests", self.syncs.len() as u64);
        self.counters.inspect(out);
        self.acks.inspect(out);
        self.flushes.inspect(out);
    }
}

/// Encodes the level as 1 to 3 in the top two bits of an id. In a response, 0 means that the
/// application failed to handle the message.
fn with_level(id: u16, level: SyncLevel) -> i16 {
    let bits = match level {
        SyncLevel::OnReceive => 1,
        SyncLevel::OnContiguous => 2,
        SyncLevel::OnDeliver => 3,
    };
    (bits << 14 | id) as i16
}

/// Clears the level bits of an id.
fn without_level(wire_id: i16) -> i16 {
    (wire_id as u16 & ID_MASK) as i16
}

fn level_of(wire_id: i16) -> Option<SyncLevel> {
    match wire_id as u16 >> 14 {
        1 => Some(SyncLevel::OnReceive),
        2 => Some(SyncLevel::OnContiguous),
        3 => Some(SyncLevel::OnDeliver),
        _ => None,
    }
}
