//! RSVP: synchronous sends (WIRE §20, DECISIONS 5).
//!
//! A synchronous message carries a number; every receiver answers it at the level that the sender
//! asked for, which travels in the two top bits of the number and means something only between
//! members of this toolkit. The wait ends when nobody is missing, at the timeout, at the close of
//! the channel, or when the caller gives it up; the outcome names everybody. Repeating the message
//! is the business of the reliable layers: REQ_ONLY is never sent.
//!
//! [`waiting`] is the sender's half, [`answering`] the receiver's; [`flush`] waits for what everybody
//! has sent.

mod answering;
mod coverage;
mod flush;
mod flush_payload;
mod inbox;
mod probes;
mod reports;
#[cfg(test)]
mod tests;
mod waiting;

use crate::stack::app::SyncEnd;
use crate::stack::query::SendCapacity;
use crate::wire::ProtId;
use crate::{
    AckEvent, Batch, Consumed, Cx, Dir, Event, Facility, Flow, FlowEvent, Group, Interests,
    MembershipEvent, Message, MessageRun, Protocol, Query, Replied, RunFlow, SendRefusal, Spec,
    StabilityEvent, SyncLevel, TimerKey, Traffic, Uuid,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use answering::Answering;
use core::time::Duration;
use coverage::Streams;
use flush::{FLUSH, Flushes};
use waiting::{Counters, PendingSync, Unadmitted};

crate::attributes! {
    /// Synchronous sends (`RSVP`).
    pub struct RsvpConfig for "RSVP" {
        /// How long a message that is flagged RSVP waits for acknowledgements when the call names no
        /// timeout of its own. Milliseconds, default 10 s.
        timeout: Duration = Duration::from_secs(10),
        /// How often the reliable layers are told who has not acknowledged yet. Milliseconds,
        /// default 2 s.
        resend_interval: Duration = Duration::from_secs(2),
        /// Whether a message of a sender that names no level is acknowledged when the application
        /// has consumed it, else when it arrives here in order. Default true.
        ack_on_delivery: bool = true,
    }
}

/// Ids have 14 bits. An id is in use until every addressee has answered or left, even after a timeout.
/// With half of the ids in use, further sends wait.
const ID_MASK: u16 = 0x3fff;
pub(crate) const MAX_OUTSTANDING: usize = 0x2000;

const REMIND: TimerKey = TimerKey(u64::MAX);
/// Senders are told what is here and waits for the application.
const HOLDING: TimerKey = TimerKey(u64::MAX - 2);

/// Synchronous sends.
#[derive(Debug)]
pub struct Rsvp {
    config: RsvpConfig,
    next_id: u16,
    syncs: BTreeMap<u16, PendingSync>,
    /// Messages that flow control has not admitted yet, by the key of their token.
    unadmitted: BTreeMap<u64, Unadmitted>,
    next_key: u64,
    /// Members of other toolkits that have RSVP, as they have acknowledged something.
    answerers: BTreeSet<Uuid>,
    /// How many acknowledgements a JGroups member may still send for a wire id that was released
    /// without its answer. They belong to earlier sends, so they are ignored.
    late_acks: BTreeMap<(Uuid, i16), u64>,
    /// That a member may have none was said.
    warned: bool,
    /// Members whose failure no caller has seen. The next outcome reports it.
    unreported_failures: BTreeSet<Uuid>,
    reports: reports::Reports,
    streams: Streams,
    answering: Answering,
    flushes: Flushes,
    probes: Vec<probes::Probe>,
    counters: Counters,
}

impl Rsvp {
    /// With this configuration.
    #[must_use]
    pub fn new(config: RsvpConfig) -> Self {
        Self {
            config,
            next_id: 0,
            syncs: BTreeMap::new(),
            unadmitted: BTreeMap::new(),
            next_key: 0,
            answerers: BTreeSet::new(),
            late_acks: BTreeMap::new(),
            warned: false,
            unreported_failures: BTreeSet::new(),
            reports: reports::Reports::default(),
            streams: Streams::default(),
            answering: Answering::default(),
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
                consumed: true,
                end_turn: true,
                patient_timers: true,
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
        let asked = msg.sync.take().map(|s| *s).or_else(|| self.flagged(msg, cx.now));
        match asked {
            Some(request) => self.begin(msg, request, cx),
            None => Flow::Pass,
        }
    }

    fn on_sent(&mut self, key: u64, how: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        let Some(Unadmitted { id, copy_for, caller }) = self.unadmitted.remove(&key) else {
            return;
        };
        if let Some(caller) = caller {
            cx.resolve(caller, how.clone());
        }
        if let Err(why) = how {
            return self.refused(id, copy_for, why, cx);
        }
        let Some(sync) = self.syncs.get_mut(&id) else { return };
        sync.admitted(cx.now + self.config.resend_interval);
        sync.unadmitted = sync.unadmitted.saturating_sub(1);
        if sync.until.is_some_and(|at| at <= cx.now) {
            return self.finish(id, SyncEnd::TimedOut, cx);
        }
        self.finish_if_complete(id, cx);
    }

    fn run_down(&mut self, _row: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        // Nobody waits for a message of a row.
        RunFlow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        self.receive(batch, cx);
    }

    fn run_up(&mut self, row: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        match self.answering.inboxes.enter_run((row.src, true), row.len()) {
            Some(place) => {
                row.account.place = place;
                RunFlow::Pass
            }
            None => RunFlow::Split,
        }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                self.streams.install(view);
                self.forget_leavers(view);
                self.install(view, cx);
                self.flush_in(view, cx);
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
                    Some((reports::Reporter::Send, failed)) => {
                        self.unreported_failures.extend(failed)
                    }
                    Some((reports::Reporter::Flush, failed)) => {
                        failed.into_iter().for_each(|m| self.flushes.report_again(m));
                    }
                    None => {}
                }
                return Flow::Stop;
            }
            (Dir::Up, Event::Ack(AckEvent::SyncArrived { from, id })) => {
                self.arrived(*from, *id, cx)
            }
            (Dir::Up, Event::Ack(AckEvent::SyncCovered { id, by })) => self.covered(*id, *by, cx),
            // The calls of the application are withdrawn one by one after this event.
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
            return self.flush_on(cx);
        }
        if key == HOLDING {
            return self.say_what_is_here(cx);
        }
        let id = key.0 as u16;
        // One that is not admitted is withdrawn by the entry layer, whose answer is "not sent".
        if self.syncs.get(&id).is_some_and(|s| s.admitted || s.op.is_none()) {
            self.finish(id, SyncEnd::TimedOut, cx);
        }
    }

    fn on_consumed(&mut self, what: &Consumed, cx: &mut Cx<'_>) {
        self.consumed(what, cx);
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        // A member that has left has no view, so every sender would look like one that is gone.
        if cx.group().view.is_none() {
            return;
        }
        self.answer_what_is_in_order(cx);
        self.answer_probes(cx);
        self.answer_asks(cx);
        self.look_at_visits(cx);
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::Syncs(reply) => reply.send(self.syncs.len() as u64),
            Query::SyncDefaults(reply) => reply.send((self.default_level(), self.config.timeout)),
            // No id is free: everything waits, so that the order is kept.
            Query::SendCapacity { reply, .. } if self.syncs.len() >= MAX_OUTSTANDING => {
                reply.send(SendCapacity {
                    limited_by: self.missing_longest(),
                    ..SendCapacity::default()
                })
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("pending_rsvp_requests", self.syncs.len() as u64);
        self.counters.inspect(out);
        self.answering.inspect(out);
        self.flushes.inspect(out);
    }
}

/// The level in the two top bits of an id: 1 to 3; in an answer 0 says that the application could
/// not handle the message.
fn with_level(id: u16, level: SyncLevel) -> i16 {
    let bits = match level {
        SyncLevel::OnReceive => 1,
        SyncLevel::OnContiguous => 2,
        SyncLevel::OnDeliver => 3,
    };
    (bits << 14 | id) as i16
}

/// The id without a level.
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
