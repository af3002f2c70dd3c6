//! Flush: completes when every member has delivered all multicasts that any member had sent when
//! the flush began.
//!
//! In the first phase the caller asks each member for its last seqno. In the second it sends the
//! combined target to each member, which replies once its application has consumed up to that
//! target. This costs four small unicasts per member, regardless of the traffic, and blocks no
//! sends. The target reveals missing messages, which a member requests immediately. The steps are
//! sent unreliably, and the caller repeats them until it has a reply.
//!
//! A member replies in the first phase only when every multicast that it had accepted has a
//! sequence number. With total order that is a seqno of the sequencer, so the reply includes the
//! sequencer's position.
//!
//! A JGroups member does not take part. The flush covers those of its messages that some rgroups
//! member had received when it replied, and the JGroups member counts as done once STABLE reports
//! the target as stable.
//!
//! The *caller* is the member that starts the flush, and the *target* is the seqno to reach in each
//! sender's multicasts. `capabilities::flushes` tells from a flag in a member's UUID whether it
//! handles flush messages; JGroups members do not. The *driver* is the event loop that takes the
//! application's requests from a queue and submits them to the stack. Each submitted message gets a
//! local *serial number* in send order, before it has a seqno. A message is *consumed* once the
//! application has processed or discarded it, and its `Disposition` says which. Consumption is
//! counted per *segment*, a group of consecutive messages of one sender. A *probe* (a query whether
//! a member has missed a synchronous multicast) only shares the message format of flush.

use super::Rsvp;
use super::consumption::Source;
use super::coverage::is_delivered;
use super::flush_payload::{ConsumptionStatus, FlushMessage, FlushPayload, StreamSeqnos};
use super::reports::OperationKind;
use crate::stack::app::{Backlog, SyncEnd, SyncOutcome};
use crate::stack::queued::{Filter, Paths};
use crate::types::capabilities;
use crate::{
    Cx, Digest, Dir, Disposition, Duration, OpId, Query, SendToken, StabilityEvent, Time, TimerKey,
    Uuid, View,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The interval at which requests without a reply are repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(250);
pub(super) const FLUSH: TimerKey = TimerKey(u64::MAX - 1);
/// Maximum number of concurrent flushes per caller in which a member takes part. Beyond it the
/// oldest is dropped, and resumed when its caller repeats the request.
const MAX_FLUSHES_PER_CALLER: usize = 16;

/// The flush state of this member, as caller and as participant.
#[derive(Debug, Default)]
pub(super) struct Flushes {
    /// The flushes that this member started, by number.
    started: BTreeMap<u64, Flush>,
    /// Pending first-phase requests, by caller and flush number.
    seqno_requests: BTreeMap<(Uuid, u64), ReplyCondition>,
    /// Pending second-phase requests, each with its [`ConsumptionStatus::incomplete`] so far.
    targets: BTreeMap<(Uuid, u64), (TargetWait, bool)>,
    /// The number of the last flush that this member started.
    last: u64,
    /// Failures of this member's application since each member joined the view.
    local_failures: BTreeMap<Uuid, u64>,
    /// Whether this member's application discards multicasts because it has chosen not to receive.
    not_receiving: bool,
    /// For each member, its failure count as of the last flush outcome. The member is listed as
    /// failed again only if it reports a different, non-zero count.
    failures_reported: BTreeMap<Uuid, u64>,
}

impl Flushes {
    /// Records the disposition of consumed multicasts.
    pub(super) fn note(&mut self, disposition: Disposition, members: &[Uuid]) {
        match disposition {
            Disposition::Handled => {}
            Disposition::NotReceiving => self.not_receiving = true,
            Disposition::Failed => {
                members.iter().for_each(|m| *self.local_failures.entry(*m).or_default() += 1);
            }
        }
    }

    /// Makes the next flush report the failures of `member` again.
    pub(super) fn report_again(&mut self, member: Uuid) {
        self.failures_reported.remove(&member);
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("flushes", self.last);
        out("pending_flushes", self.started.len() as u64);
    }
}

/// A flush that this member started.
#[derive(Debug)]
struct Flush {
    op: OpId,
    token: SendToken,
    /// The deadline.
    until: Option<Time>,
    /// The members that have not replied in the first phase.
    unreplied: Vec<Uuid>,
    /// The seqno to reach, for each sender.
    target: BTreeMap<Uuid, i64>,
    /// The highest view number of the caller and of the members that have replied.
    view: u64,
    /// The members that have not reached the target.
    awaited: Vec<Uuid>,
    /// The members that have reached the target, with their status.
    reached: Vec<(Uuid, ConsumptionStatus)>,
    /// The members without flush support that count as done because the target is stable.
    by_stability: Vec<Uuid>,
    /// The members that left before reaching the target.
    left: Vec<Uuid>,
    repeat_at: Time,
}

impl Flush {
    fn positions(&self) -> StreamSeqnos {
        StreamSeqnos {
            view: self.view,
            streams: self.target.iter().map(|(m, n)| (*m, *n)).collect(),
        }
    }

    /// Extends the target with the reply of a member.
    fn extend_target(&mut self, sent: &StreamSeqnos) {
        self.view = self.view.max(sent.view);
        for (m, n) in &sent.streams {
            let known = self.target.entry(*m).or_insert(*n);
            *known = (*known).max(*n);
        }
    }
}

/// The condition that a first-phase reply waits for.
#[derive(Clone, Copy, Debug)]
enum ReplyCondition {
    /// The request has just arrived. It waits for the end of the turn (one event-loop iteration),
    /// by which the driver has reported how many requests it has accepted from the application.
    Received,
    /// Waits until the driver has submitted this many application requests to the stack, which are
    /// all that it had accepted when the flush request arrived.
    Submitting(u64),
    /// Waits until all accepted multicasts with a lower local serial number than this have left the
    /// send queues and been assigned sequence numbers.
    AwaitingSeqnos(u64),
}

/// The condition that a second-phase reply waits for.
#[derive(Debug)]
enum TargetWait {
    /// The messages up to these positions have been passed to the application.
    Receiving(Vec<(Uuid, i64)>),
    /// The application has consumed each sender's messages up to the segment with this id (see
    /// [`consumption`](super::consumption)).
    Consuming(Vec<(Source, u32)>),
}

/// Inserts the entry of a caller's flush, evicting that caller's oldest if it has too many.
fn insert_bounded<T>(map: &mut BTreeMap<(Uuid, u64), T>, key: (Uuid, u64), value: T) {
    let mut of_caller = map.range((key.0, 0)..=(key.0, u64::MAX)).map(|(key, _)| *key);
    if of_caller.clone().count() >= MAX_FLUSHES_PER_CALLER
        && let Some(oldest) = of_caller.next()
    {
        map.remove(&oldest);
    }
    map.insert(key, value);
}

/// Removes and returns the entries for which `is_done` holds.
fn remove_if<T>(
    map: &mut BTreeMap<(Uuid, u64), T>,
    mut is_done: impl FnMut(&(Uuid, u64), &mut T) -> bool,
) -> Vec<((Uuid, u64), T)> {
    let done: Vec<_> = map.iter_mut().filter_map(|(k, v)| is_done(k, v).then_some(*k)).collect();
    done.iter().filter_map(|key| map.remove_entry(key)).collect()
}

/// Returns whether `former` was removed from the view before its multicast `number` was delivered
/// here.
fn ended_before(former: Uuid, number: i64, cx: &Cx<'_>) -> bool {
    let Some(list) = cx.ask_below(|reply| Query::FormerMembers(reply)) else {
        return false;
    };
    list.iter().any(|(m, delivered)| *m == former && delivered.wrapping_sub(number) < 0)
}

/// Returns the next serial number and the driver's backlog.
fn submissions(cx: &Cx<'_>) -> (u64, Backlog) {
    cx.ask_above(|reply| Query::Submissions(reply)).unwrap_or_default()
}

impl Rsvp {
    /// Starts a flush for the application.
    #[cold]
    pub(super) fn flush(&mut self, op: OpId, until: Option<Time>, cx: &mut Cx<'_>) {
        self.flushes.last += 1;
        let number = self.flushes.last;
        let local = cx.local();
        let awaited: Vec<Uuid> = cx.group().members().to_vec();
        let unreplied =
            awaited.iter().copied().filter(|m| *m == local || capabilities::flushes(*m)).collect();
        self.flushes
            .seqno_requests
            .insert((local, number), ReplyCondition::AwaitingSeqnos(submissions(cx).0));
        let flush = Flush {
            op,
            token: cx.app_token(op),
            until,
            unreplied,
            target: BTreeMap::new(),
            view: self.streams.view(),
            awaited,
            reached: Vec::new(),
            by_stability: Vec::new(),
            left: Vec::new(),
            repeat_at: cx.now,
        };
        self.flushes.started.insert(number, flush);
        self.advance_flushes(cx);
    }

    /// Replies to the first-phase requests for which all earlier multicasts have sequence numbers.
    pub(super) fn reply_to_seqno_requests(&mut self, cx: &mut Cx<'_>) {
        if self.flushes.seqno_requests.is_empty() {
            return;
        }
        let (next_serial, backlog) = submissions(cx);
        let is_ready = |_: &(Uuid, u64), condition: &mut ReplyCondition| loop {
            *condition = match *condition {
                ReplyCondition::Received => ReplyCondition::Submitting(backlog.accepted),
                ReplyCondition::Submitting(count) if backlog.submitted < count => return false,
                ReplyCondition::Submitting(_) => ReplyCondition::AwaitingSeqnos(next_serial),
                ReplyCondition::AwaitingSeqnos(before) => {
                    let earlier =
                        Filter { dest: None, before, paths: Paths::All, accepted_only: true };
                    let above = cx.ask_above(|reply| Query::Queued(earlier, reply)).is_some();
                    return !above && !earlier.matches_below(cx);
                }
            };
        };
        let ready = remove_if(&mut self.flushes.seqno_requests, is_ready);
        for ((caller, number), _) in ready {
            let sent = StreamSeqnos { view: self.streams.view(), streams: Self::last_seqnos(cx) };
            match caller == cx.local() {
                true => self.handle_sent(number, caller, &sent, cx),
                false => cx.send_down(after_multicasts(
                    FlushPayload { number, step: FlushMessage::LastSeqnos(sent) }.message(caller),
                )),
            }
        }
    }

    /// Returns the last seqno of this member, of the sequencer, and of each member that does not
    /// support flush.
    fn last_seqnos(cx: &Cx<'_>) -> Vec<(Uuid, i64)> {
        let Some(digest) = cx.ask_below(|reply| Query::Digest(reply)) else { return Vec::new() };
        let sequencer = cx.ask_below(|reply| Query::Sequencer(reply)).unwrap_or_default();
        let is_reported = |(m, _): &(Uuid, _)| {
            *m == cx.local() || Some(*m) == sequencer || !capabilities::flushes(*m)
        };
        digest.iter().filter(is_reported).map(|(m, pair)| (m, pair.received)).collect()
    }

    /// Ends the expired flushes, sends the requests that are due, and rearms the timer.
    pub(super) fn advance_flushes(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        let over = |f: &Flush| f.until.is_some_and(|at| at <= now);
        let expired: Vec<u64> =
            self.flushes.started.iter().filter(|(_, f)| over(f)).map(|(n, _)| *n).collect();
        for number in expired {
            self.end_flush(number, SyncEnd::TimedOut, cx);
        }
        let local = cx.local();
        let mut targets = Vec::new();
        for (number, flush) in self.flushes.started.iter_mut().filter(|(_, f)| f.repeat_at <= now) {
            flush.repeat_at = now + REPEAT_AFTER;
            let (to, step) = match flush.unreplied.is_empty() {
                false => (flush.unreplied.clone(), FlushMessage::RequestSeqnos),
                true => (flush.awaited.clone(), FlushMessage::AwaitTarget(flush.positions())),
            };
            let payload = FlushPayload { number: *number, step };
            for m in to.into_iter().filter(|m| *m != local && capabilities::flushes(*m)) {
                cx.send_down(after_multicasts(payload.message(m)));
            }
            if flush.unreplied.is_empty() && flush.awaited.contains(&local) {
                targets.push((*number, flush.positions()));
            }
        }
        for (number, target) in targets {
            self.await_target(local, number, &target, cx);
        }
        let next = self.flushes.started.values().map(|f| match f.until {
            Some(until) => f.repeat_at.min(until),
            None => f.repeat_at,
        });
        if let Some(next) = next.min() {
            cx.arm(FLUSH, next);
        }
    }

    /// Handles a flush or probe step from `from`.
    #[cold]
    pub(super) fn flush_step(&mut self, from: Uuid, payload: FlushPayload, cx: &mut Cx<'_>) {
        if !capabilities::flushes(from) || !cx.is_member(from) || from == cx.local() {
            return;
        }
        let number = payload.number;
        match payload.step {
            FlushMessage::RequestSeqnos
                if self.flushes.seqno_requests.contains_key(&(from, number)) => {}
            FlushMessage::RequestSeqnos => insert_bounded(
                &mut self.flushes.seqno_requests,
                (from, number),
                ReplyCondition::Received,
            ),
            FlushMessage::LastSeqnos(sent) => self.handle_sent(number, from, &sent, cx),
            FlushMessage::AwaitTarget(target) => self.await_target(from, number, &target, cx),
            FlushMessage::TargetReached(status) => self.reached(number, from, Some(status), cx),
            FlushMessage::Probe(position) => self.receive_probe(from, number, &position),
            FlushMessage::Missed => self.missed(from, number, cx),
        }
    }

    fn handle_sent(&mut self, number: u64, from: Uuid, sent: &StreamSeqnos, cx: &mut Cx<'_>) {
        let Some(flush) = self.flushes.started.get_mut(&number) else { return };
        let Some(at) = flush.unreplied.iter().position(|m| *m == from) else { return };
        flush.unreplied.remove(at);
        flush.extend_target(sent);
        self.start_second_phase(number, cx);
    }

    /// Starts the second phase if all members have replied in the first.
    fn start_second_phase(&mut self, number: u64, cx: &mut Cx<'_>) {
        let now = cx.now;
        if let Some(flush) =
            self.flushes.started.get_mut(&number).filter(|f| f.unreplied.is_empty())
        {
            flush.repeat_at = now;
            self.advance_flushes(cx);
        }
    }

    /// Starts waiting for `target` on behalf of `caller`, and requests the missing messages. A target
    /// of a later view is ignored; the caller repeats it.
    fn await_target(&mut self, caller: Uuid, number: u64, target: &StreamSeqnos, cx: &mut Cx<'_>) {
        let key = (caller, number);
        if target.view <= self.streams.view() && !self.flushes.targets.contains_key(&key) {
            let pairs = target.streams.iter().filter(|(m, _)| cx.is_member(*m));
            let sent: Digest = pairs
                .map(|(m, n)| (*m, crate::wire::SeqnoPair { delivered: *n, received: *n }))
                .collect();
            let wait = TargetWait::Receiving(target.streams.clone());
            insert_bounded(&mut self.flushes.targets, key, (wait, false));
            cx.raise(Dir::Down, StabilityEvent::HighestSent(sent));
        }
    }

    /// Replies to the second-phase requests whose messages are delivered and consumed. Runs at the
    /// end of a turn.
    pub(super) fn reply_to_targets(&mut self, cx: &mut Cx<'_>) {
        if self.flushes.targets.is_empty() {
            return;
        }
        let local = cx.local();
        let tracker = &mut self.acks.tracker;
        let is_done = |(caller, _): &(Uuid, u64), (wait, incomplete): &mut (TargetWait, bool)| loop {
            match wait {
                TargetWait::Receiving(positions) => {
                    positions.retain(|(m, n)| match cx.is_member(*m) {
                        true => !is_delivered((*m, true), *n, cx),
                        false => {
                            *incomplete |= ended_before(*m, *n, cx);
                            false
                        }
                    });
                    // For its own flush, this member does not wait for consumption: it is enough
                    // that the messages are in the event queue. The task that awaits the flush may
                    // be the one that reads the events, and would deadlock.
                    if !positions.is_empty() || *caller == local {
                        return positions.is_empty();
                    }
                    // Wait for the unconsumed multicasts of all senders, not only of those in the
                    // target. The target lists totally ordered messages under the sequencer, but
                    // their consumption is counted under their authors.
                    *wait = TargetWait::Consuming(tracker.end_multicast_segments());
                }
                TargetWait::Consuming(segment_ids) => {
                    segment_ids
                        .retain(|(source, segment_id)| !tracker.is_consumed(*source, *segment_id));
                    return segment_ids.is_empty();
                }
            }
        };
        let done = remove_if(&mut self.flushes.targets, is_done);
        for ((caller, number), (_, incomplete)) in done {
            let status = ConsumptionStatus {
                incomplete,
                failures: self.flushes.local_failures.get(&caller).copied().unwrap_or(0),
                not_receiving: self.flushes.not_receiving && caller != local,
            };
            match caller == local {
                true => self.reached(number, local, Some(status), cx),
                false => {
                    let payload =
                        FlushPayload { number, step: FlushMessage::TargetReached(status) };
                    cx.send_down(payload.message(caller));
                }
            }
        }
    }

    /// Records that `by` has reached the target. `status` is `None` if `by` does not support flush
    /// and sent no reply, and STABLE has shown that it has delivered the target.
    fn reached(
        &mut self,
        number: u64,
        by: Uuid,
        status: Option<ConsumptionStatus>,
        cx: &mut Cx<'_>,
    ) {
        let Some(flush) = self.flushes.started.get_mut(&number) else { return };
        let Some(at) = flush.awaited.iter().position(|m| *m == by) else { return };
        flush.awaited.remove(at);
        flush.reached.push((by, status.unwrap_or_default()));
        if status.is_none() {
            flush.by_stability.push(by);
        }
        if flush.awaited.is_empty() {
            self.end_flush(number, SyncEnd::Complete, cx);
        }
    }

    /// Marks the members that do not support flush as done if `stable`, which every member has
    /// delivered, covers the target.
    pub(super) fn flush_stable(&mut self, stable: &Digest, cx: &mut Cx<'_>) {
        let mut reached = Vec::new();
        for (number, flush) in self.flushes.started.iter().filter(|(_, f)| f.unreplied.is_empty()) {
            let covers = |(m, n): (&Uuid, &i64)| stable.get(*m).is_none_or(|p| p.delivered >= *n);
            if flush.target.iter().all(covers) {
                let others = flush.awaited.iter().filter(|m| !capabilities::flushes(**m));
                reached.extend(others.map(|m| (*number, *m)));
            }
        }
        for (number, member) in reached {
            self.reached(number, member, None, cx);
        }
    }

    /// Stops waiting for the replies of members that left.
    #[cold]
    pub(super) fn install_flush_view(&mut self, view: &View, cx: &mut Cx<'_>) {
        self.flushes.targets.retain(|(caller, _), _| view.contains(*caller));
        self.flushes.seqno_requests.retain(|(caller, _), _| view.contains(*caller));
        self.flushes.local_failures.retain(|m, _| view.contains(*m));
        self.flushes.failures_reported.retain(|m, _| view.contains(*m));
        // A member that a merge brings back has skipped the messages sent in its absence and will
        // never deliver them, so it is treated as having left.
        let local = cx.local();
        let stays = |m: &Uuid| view.contains(*m) && !view.merges_from_different_views(local, *m);
        for number in self.flushes.started.keys().copied().collect::<Vec<_>>() {
            let Some(flush) = self.flushes.started.get_mut(&number) else { continue };
            let gone = flush.awaited.iter().copied().filter(|m| !stays(m));
            flush.left.extend(gone.collect::<Vec<_>>());
            flush.awaited.retain(stays);
            flush.view = flush.view.max(view.id.id);
            let was_in_second_phase = flush.unreplied.is_empty();
            flush.unreplied.retain(stays);
            if flush.awaited.is_empty() {
                self.end_flush(number, SyncEnd::Complete, cx);
            } else if !was_in_second_phase {
                self.start_second_phase(number, cx);
            }
        }
    }

    /// Abandons the flush `op`. Returns false if `op` is not a flush.
    pub(super) fn withdraw_flush(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        let found = self.flushes.started.iter().find(|(_, f)| f.op == op).map(|(n, _)| *n);
        found.map(|number| self.end_flush(number, SyncEnd::Abandoned, cx)).is_some()
    }

    /// Ends all flushes because the channel is closing.
    pub(super) fn close_flushes(&mut self, cx: &mut Cx<'_>) {
        for number in self.flushes.started.keys().copied().collect::<Vec<_>>() {
            self.end_flush(number, SyncEnd::Closed, cx);
        }
        self.flushes.seqno_requests.clear();
        self.flushes.targets.clear();
    }

    fn end_flush(&mut self, number: u64, end: SyncEnd, cx: &mut Cx<'_>) {
        let Some(flush) = self.flushes.started.remove(&number) else { return };
        self.flushes.seqno_requests.remove(&(cx.local(), number));
        self.flushes.targets.remove(&(cx.local(), number));
        if self.flushes.started.is_empty() {
            cx.disarm(FLUSH);
        }
        let mut outcome = SyncOutcome {
            acknowledged: Vec::new(),
            left: flush.left,
            failed: Vec::new(),
            not_receiving: Vec::new(),
            by_stability: flush.by_stability,
            missing: flush.awaited,
            end,
        };
        for (member, status) in flush.reached {
            let reported = self.flushes.failures_reported.get(&member).copied().unwrap_or(0);
            let failed = status.failures > 0 && status.failures != reported;
            if status.failures != reported && end != SyncEnd::Abandoned && cx.is_member(member) {
                self.flushes.failures_reported.insert(member, status.failures);
            }
            let list = match (failed || status.incomplete, status.not_receiving) {
                (true, _) => &mut outcome.failed,
                (false, true) => &mut outcome.not_receiving,
                (false, false) => &mut outcome.acknowledged,
            };
            list.push(member);
        }
        if end != SyncEnd::Abandoned {
            self.reports.record(flush.op, OperationKind::Flush, &outcome.failed);
        }
        cx.resolve_sync(flush.token, outcome);
    }
}

/// Keeps a message that names this member's last seqno behind the multicasts in the send queue.
fn after_multicasts(message: crate::wire::Message) -> crate::Message {
    crate::Message { priority: crate::Priority::AfterMulticasts, ..message.into() }
}
