//! RSVP: synchronous sends and flush (`org.jgroups.protocols.RSVP`).
//!
//! A *synchronous send* completes when its addressees have acknowledged the message. The message
//! carries a 64-bit id and a [level](crate::SyncLevel). JGroups members get JGroups' header too,
//! which has a 16-bit id and no level. The wait also ends at the timeout, when the channel closes,
//! or when the caller cancels it. Retransmission is left to the reliable layers, so REQ_ONLY is
//! never sent.
//!
//! `send`, `waiting` and `ledger` are the send side, and `acks` and `responses` are the receive side.
//! `flush` waits for the multicasts of all members.

mod acks;
mod addressees;
mod admissions;
mod consumption;
mod coverage;
mod direct;
mod flush;
mod forgotten;
mod jgroups;
mod lane;
mod late_subscribes;
mod ledger;
mod losses;
mod overtaking;
mod probes;
mod readership;
mod responses;
mod send;
#[cfg(test)]
mod tests;
mod waiting;

use crate::stack::query::SendCapacity;
use crate::stack::queued::Path;
use crate::types::small_map::SmallMap;
use crate::wire::envelope::AckProbe;
use crate::wire::{Hints, ProtId};
use crate::{
    AckEvent, Batch, Consumed, Cx, Dir, Event, Facility, Flow, FlowEvent, FrequentEvents, Group,
    Interests, Mark, MembershipEvent, Message, MessageRun, Protocol, Query, Replied, RunFlow,
    SendRefusal, Spec, StabilityEvent, TimerKey, Traffic, Uuid,
};
use acks::PendingAcks;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;
use coverage::StreamState;
use flush::{FLUSH, Flushes};
use ledger::Stream;
use waiting::{Counters, PendingSync};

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

/// The number of messages waiting for credit at which further sends to subsets wait in the
/// admission layer. Their copies enter flow control's queues even if those are full.
const MAX_QUEUED_COPIES: usize = 16_384;

/// The number of pending sends with a 16-bit id at which further messages wait, so that fewer than
/// half of these ids are in use. Sends to rgroups members alone need no such id.
const MAX_SHORT_IDS: usize = 8192;

/// Timer for retransmitting messages whose acknowledgements are overdue. The key of a send's
/// deadline is its id.
const REMIND: TimerKey = TimerKey(u64::MAX);
/// Timer for notifying senders of messages that have arrived and wait for the application.
const ARRIVAL_NOTICE: TimerKey = TimerKey(u64::MAX - 2);
/// Timer for sending the responses that no end of a turn has sent.
const SEND_RESPONSES: TimerKey = TimerKey(u64::MAX - 3);

/// The RSVP layer.
#[derive(Debug, Default)]
pub struct Rsvp {
    config: RsvpConfig,
    /// Whether fragmentation is above this layer. Fragments do not show their route, so all messages
    /// then count as raw.
    sees_fragments: bool,
    /// The id of the latest synchronous send. The first id is 1.
    last_id: u64,
    /// They are boxed, because a B-tree moves its values at every removal.
    syncs: SmallMap<u64, Box<PendingSync>>,
    /// Messages that flow control has not admitted yet, by the key of their token.
    queued: SmallMap<u64, send::QueuedCopy>,
    /// The other multicasts whose senders wait for flow control, likewise.
    unadmitted: SmallMap<u64, admissions::UnadmittedMulticast>,
    next_key: u64,
    jgroups: jgroups::ExpectedResponses,
    /// The entries of `syncs` that wait with a 16-bit id.
    with_short_id: BTreeSet<u64>,
    /// The entries of `syncs` that a totally ordered multicast can overtake. Each such multicast says which
    /// of them it follows, so that they do not report its failure.
    unordered_syncs: BTreeSet<u64>,
    /// Whether `MayHaveNoRsvp` was emitted.
    warned: bool,
    ledger: ledger::Ledger,
    /// The view and sequencer, which determine the earlier messages that an acknowledgement covers.
    streams: StreamState,
    acks: PendingAcks,
    responses: responses::Responses,
    /// Whether [`Protocol::end_turn`] is running, and so will send the responses.
    is_ending_turn: bool,
    flushes: Flushes,
    losses: losses::Losses,
    unchecked_subscribes: late_subscribes::UncheckedSubscribes,
    /// The probes that have arrived in this turn, with their senders.
    probes: Vec<(Uuid, AckProbe)>,
    counters: Counters,
}

impl Rsvp {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: RsvpConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// If too many 16-bit ids are in use, returns the members that have not answered the oldest.
    fn short_id_blockers(&self) -> Option<Vec<Uuid>> {
        if self.with_short_id.len() < MAX_SHORT_IDS {
            return None;
        }
        let oldest = self.syncs.get(self.with_short_id.first()?)?;
        Some(oldest.addressees.silent().collect())
    }
}

impl Protocol for Rsvp {
    fn spec(&self) -> Spec {
        Spec {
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
            ..Spec::jgroups(ProtId::RSVP)
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.sees_fragments = cx.ask_above(|reply| Query::FragmentSize(reply)).is_some();
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.close(cx);
        self.close_flushes(cx);
        self.refuse_unadmitted(cx);
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        self.streams.note_sent(msg);
        let stream = self.record_sent(msg, cx);
        if !self.unordered_syncs.is_empty()
            && stream.is_some()
            && !msg.hints.contains(Hints::DIRECT)
            && Path::of(msg, msg.is_multicast(), cx) == Path::Ordered
        {
            self.streams.add_own_stream_seqno(msg, cx);
        }
        let asked = msg.sync.take().map(|s| *s).or_else(|| self.request_from_flags(msg, cx.now));
        if let Some(request) = asked {
            return self.begin(msg, request, cx);
        }
        if let Some(Stream { route, dest: None }) = stream
            && !msg.hints.contains(Hints::DIRECT)
        {
            self.follow_multicast(msg, route, cx);
        }
        Flow::Pass
    }

    fn on_sent(&mut self, key: u64, result: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        let Some(mut copy) = self.queued.remove(&key) else {
            return self.end_admission(key, result, cx);
        };
        if self.queued.len() + 1 == MAX_QUEUED_COPIES {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
        cx.resolve_if_awaited(copy.caller.take(), result.clone());
        match result {
            Ok(()) => self.admitted(&copy, cx),
            Err(why) => self.refused(&copy, why, cx),
        }
    }

    fn run_down(&mut self, run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        if !self.unordered_syncs.is_empty() && run.is_multicast() && !run.is_direct {
            return RunFlow::Split;
        }
        // A run contains no synchronous messages.
        self.record_sent_run(run);
        RunFlow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if batch.multicast && batch.src != cx.local() {
            self.ledger.record_arrival(batch.src);
        }
        self.receive(batch, cx);
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if run.is_multicast() && run.src != cx.local() {
            self.ledger.record_arrival(run.src);
        }
        self.track_run(run, cx)
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                self.streams.install(view, cx);
                self.forget_departed(view);
                self.losses.forget_departed(view);
                self.responses.forget_departed(view);
                self.ledger.install(view, cx.local(), &self.confirmations_of_departed(view));
                self.install(view, cx);
                self.review_late_subscribes(view, cx);
                self.install_flush_view(view, cx);
            }
            (Dir::Up, Event::Stability(StabilityEvent::StableEverywhere(stable))) => {
                self.flush_stable(stable, cx)
            }
            (Dir::Down, Event::Ack(AckEvent::Flush { op, until, goal })) => {
                self.flush(*op, *until, *goal, cx);
                return Flow::Stop;
            }
            (Dir::Up, Event::Ack(AckEvent::Addressed(addressed))) => {
                self.record_addressees(addressed, cx);
                return Flow::Stop;
            }
            (Dir::Up, Event::Ack(AckEvent::Unsubscribed(unsubscribed))) => {
                self.release_non_subscriber(unsubscribed, cx);
                return Flow::Stop;
            }
            (
                Dir::Up,
                &Event::Ack(AckEvent::SessionReset { peer, reunited_in, has_lost_messages }),
            ) => {
                self.handle_session_reset(peer, reunited_in, has_lost_messages, cx);
            }
            (Dir::Up, Event::Ack(AckEvent::MissedDirect)) => {
                self.flushes.note_failure(cx.group().members())
            }
            (Dir::Up, &Event::Ack(AckEvent::LateSubscribe { peer, route, is_prefix })) => {
                self.report_late_subscribe(peer, route, is_prefix, cx);
            }
            (Dir::Up, Event::Ack(AckEvent::SyncArrived { from, id })) => {
                self.arrived(*from, *id, cx)
            }
            (Dir::Up, Event::Ack(AckEvent::MissedOrdered(of, n))) => self.record_loss(*of, *n, cx),
            (Dir::Up, Event::Ack(AckEvent::ReceiptConfirmed { id, by })) => {
                self.handle_receipt(*id, *by, cx)
            }
            (Dir::Up, Event::Ack(AckEvent::Receipts { sender, consumed })) => {
                self.flush_receipts(*sender, consumed, cx)
            }
            (Dir::Up, Event::Ack(AckEvent::SyncCovered { id, by })) => {
                self.handle_covered(*id, *by, cx)
            }
            // `Closing` ends only the flushes. Synchronous sends are ended by the `Withdraw` events
            // that follow it, one for each operation.
            (Dir::Down, Event::Membership(MembershipEvent::Closing)) => self.close_flushes(cx),
            (Dir::Down, Event::Membership(MembershipEvent::Disconnect)) => {
                self.send_responses(cx);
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
        match key {
            REMIND => self.repeat(cx),
            FLUSH => self.advance_flushes(cx),
            ARRIVAL_NOTICE => self.send_arrival_notices(cx),
            SEND_RESPONSES => self.send_responses(cx),
            TimerKey(id) => self.expire(id, cx),
        }
    }

    fn on_consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        self.consumed(consumed, cx);
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        if !self.acks.acked_in_window.is_empty() {
            cx.mark(Mark::EarlyAckForgotten);
            self.acks.acked_in_window.clear();
        }
        // After this member has left it has no view, and the steps below would wrongly treat every
        // sender as departed, so they are skipped.
        if cx.group().view.is_none() {
            cx.mark_if(Mark::FlushUnansweredAfterLeave, || self.flushes.has_targets());
            return;
        }
        self.is_ending_turn = true;
        self.acknowledge_ready(cx);
        self.reply_to_probes(cx);
        self.reply_to_seqno_requests(cx);
        self.reply_to_targets(cx);
        self.send_responses(cx);
        self.is_ending_turn = false;
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::UnconfirmedAddressees(route, reply) => {
                reply.send(self.ledger.unconfirmed_addressees(*route))
            }
            Query::TopicPrefixes(route, reply) => {
                reply.send(self.ledger.prefixes(*route)?.to_vec())
            }
            Query::SyncDefaults(reply) => reply.send((self.default_level(), self.config.timeout)),
            Query::SubsetBlockers(reply) if self.queued.len() >= MAX_QUEUED_COPIES => {
                let oldest = self.queued.values().find_map(|copy| copy.dest);
                reply.send(oldest.into_iter().collect())
            }
            Query::SubsetBlockers(reply) => reply.send(self.short_id_blockers()?),
            // Ordinary messages wait too, so that they cannot overtake a synchronous one.
            Query::SendCapacity { reply, .. } => reply.send(SendCapacity {
                limited_by: self.short_id_blockers()?,
                ..SendCapacity::default()
            }),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("pending_rsvp_requests", self.syncs.len() as u64);
        out("syncs", self.last_id);
        self.counters.inspect(out);
        out("tracked_streams", self.ledger.stream_count() as u64);
        self.responses.inspect(out);
        self.acks.inspect(out);
        self.flushes.inspect(out);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.syncs.is_empty(), REMIND, "reminders");
        for (id, sync) in self.syncs.iter() {
            check.require(*id <= self.last_id, "the next send id is unused");
            check.timer(
                sync.token.is_some() && sync.until.is_some(),
                TimerKey(*id),
                "the deadline of a send",
            );
        }
        for id in &self.with_short_id {
            check.require(self.syncs.contains_key(id), "a 16-bit id belongs to a pending send");
        }
        for id in &self.unordered_syncs {
            check.require(self.syncs.contains_key(id), "an unordered send is pending");
        }
        self.flushes.check_invariants(check);
        self.acks.check_invariants(check);
        self.responses.check_invariants(check);
        if check.is_at_rest() {
            check.empty(self.syncs.len(), "synchronous sends");
            check.empty(self.queued.len(), "queued copies");
            check.empty(self.unadmitted.len(), "unadmitted multicasts");
            check.empty(self.probes.len(), "probes");
            self.losses.check_invariants(check);
        }
    }
}
