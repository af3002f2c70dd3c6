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
//! Direct topics have no seqnos. A member replies in the first phase only when their addressees have confirmed
//! the arrival of its earlier messages, so the second phase finds those among the unconsumed ones.
//!
//! A JGroups member, or one without RSVP, does not take part. The flush covers those of its messages
//! that some participant had received when it replied. It counts as done once every rgroups sender has
//! its receipt for the target. A JGroups sender collects no receipts, so if it is the
//! sequencer, its multicasts must become stable instead.

use super::Rsvp;
use super::addressees::{Addressees, Status};
use super::coverage::is_delivered;
use super::lane::Lane;
use super::readership::Readership;
use crate::stack::app::{Backlog, SyncEnd, SyncOutcome};
use crate::stack::event::FlushGoal;
use crate::stack::queued::{Filter, Paths};
use crate::types::capabilities;
use crate::types::incident::Incidents;
use crate::wire::envelope::{ConsumptionStatus, Extension, FlushStep, LastOrdered, StreamSeqnos};
use crate::wire::session::RouteHash;
use crate::wire::{self, Flags};
use crate::{
    AckEvent, Cx, Digest, Dir, Disposition, Duration, Mark, Message, OpId, Priority, Query,
    SendToken, StabilityEvent, Time, TimerKey, Uuid, VecMap, ViewChange,
};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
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
    seqno_requests: BTreeMap<(Uuid, u64), SeqnoRequest>,
    /// Pending second-phase requests.
    targets: BTreeMap<(Uuid, u64), Target>,
    /// The number of the last flush that this member started.
    last: u64,
    /// The number of failures of this member's application. It is never reset, because a caller
    /// that this member excludes may keep it in its own view, and remember the last count.
    failure_count: u64,
    /// For each member, `failure_count` as of the last failure since it joined the view.
    local_failures: VecMap<Uuid, u64>,
    readership: Readership,
}

impl Flushes {
    /// Returns whether a flush waits for this member to reach its target.
    pub(super) fn has_targets(&self) -> bool {
        !self.targets.is_empty()
    }

    /// Records the disposition of consumed multicasts.
    pub(super) fn note(&mut self, lane: Lane, disposition: Disposition, members: &[Uuid]) {
        self.readership.record(lane, disposition);
        if disposition == Disposition::Failed {
            self.note_failure(members);
        }
    }

    /// Fails the next flush of each of `members`.
    pub(super) fn note_failure(&mut self, members: &[Uuid]) {
        self.failure_count += 1;
        for member in members {
            self.local_failures.insert(*member, self.failure_count);
        }
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("flushes", self.last);
        out("pending_flushes", self.started.len() as u64);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.started.is_empty(), FLUSH, "flushes");
        for flush in self.started.values() {
            let has_target = flush.unconfirmed.iter().all(|(m, _)| flush.target.contains_key(m));
            check.require(has_target, "receipts are awaited only for senders in the target");
        }
        if check.is_at_rest() {
            check.empty(self.started.len(), "flushes");
            check.empty(self.seqno_requests.len(), "first-phase flush requests");
            check.empty(self.targets.len(), "second-phase flush requests");
            check.only_members(self.local_failures.keys(), "the local failure counts");
        }
    }
}

/// A flush that this member started.
#[derive(Debug)]
struct Flush {
    op: OpId,
    token: SendToken,
    /// The deadline.
    until: Option<Time>,
    goal: FlushGoal,
    /// The members that take no part, because the caller's subscription will get a gap for them.
    skipped: Arc<[Uuid]>,
    /// The members that have not replied in the first phase.
    unreplied: Vec<Uuid>,
    /// The seqno to reach, for each sender.
    target: VecMap<Uuid, i64>,
    /// The last ordered multicast of each member that has replied.
    ordered: Vec<(Uuid, LastOrdered)>,
    /// The highest view number of the caller and of the members that have replied.
    view: u64,
    /// The progress of the second phase.
    addressees: Addressees,
    /// The position in the [ledger](super::ledger) at which the flush began.
    position: u64,
    incidents: Incidents,
    /// The pairs of a sender and a non-participant that is not known to have reached its target.
    unconfirmed: BTreeSet<(Uuid, Uuid)>,
    repeat_at: Time,
}

impl Flush {
    /// Determines what the non-participants must confirm, once the target is complete.
    fn expect_receipts(&mut self, cx: &Cx<'_>) {
        let sequencer = cx.ask_below(|reply| Query::Sequencer(reply)).unwrap_or_default();
        let members: Vec<Uuid> = self.addressees.silent().filter(|m| !takes_part(*m, cx)).collect();
        let has_stable = cx.ask_below(|reply| Query::Stability(reply)).is_some();
        for (&sender, &last) in &self.target {
            let collects_receipts = capabilities::is_rgroups(sender);
            let is_covered = collects_receipts || Some(sender) == sequencer;
            let is_known = cx.is_member(sender) || self.addressees.members().contains(&sender);
            if last == 0 || !is_covered || !is_known {
                continue;
            }
            for &member in members.iter().filter(|m| **m != sender) {
                if cx.is_member(sender) && (collects_receipts || has_stable) {
                    self.unconfirmed.insert((sender, member));
                } else {
                    self.addressees.settle(Status::Failed, |m| m == member);
                }
            }
        }
        self.confirm(|_, _, _| false, cx);
    }

    /// Removes the pairs for which `is_confirmed(sender, member, target)` holds, and marks the
    /// non-participants without a remaining pair as done.
    fn confirm(&mut self, is_confirmed: impl Fn(Uuid, Uuid, i64) -> bool, cx: &Cx<'_>) {
        if !self.unreplied.is_empty() {
            return;
        }
        self.unconfirmed
            .retain(|&(sender, member)| !is_confirmed(sender, member, self.target[&sender]));
        let awaited: BTreeSet<Uuid> = self.unconfirmed.iter().map(|(_, member)| *member).collect();
        self.addressees.settle(Status::Inferred, |m| !takes_part(m, cx) && !awaited.contains(&m));
    }

    /// Asks the rgroups senders for the missing receipts.
    fn request_receipts(&self, cx: &mut Cx<'_>) {
        let senders: BTreeSet<Uuid> = self.unconfirmed.iter().map(|(sender, _)| *sender).collect();
        for sender in senders.into_iter().filter(|m| capabilities::is_rgroups(*m)) {
            cx.raise(Dir::Down, AckEvent::CollectReceipts { sender, last: self.target[&sender] });
        }
    }

    fn positions(&self) -> StreamSeqnos {
        StreamSeqnos {
            view: self.view,
            streams: self.target.iter().map(|(m, n)| (*m, *n)).collect(),
            ordered: self.ordered.clone(),
        }
    }

    /// Extends the target with the reply of a member.
    fn extend_target(&mut self, sent: &StreamSeqnos) {
        self.view = self.view.max(sent.view);
        self.ordered.extend(&sent.ordered);
        for (m, n) in &sent.streams {
            let known = self.target.entry(*m).or_insert(*n);
            *known = (*known).max(*n);
        }
    }
}

/// Returns whether `member` replies to the steps of this member's flushes.
fn takes_part(member: Uuid, cx: &Cx<'_>) -> bool {
    member == cx.local() || capabilities::flushes(member)
}

/// A pending first-phase request.
#[derive(Debug)]
struct SeqnoRequest {
    condition: ReplyCondition,
    /// Whether the reply also waits for the accepted direct messages that have no addressees yet.
    covers_unaddressed: bool,
    /// The addressees whose confirmations the reply does not wait for.
    skipped: Arc<[Uuid]>,
}

/// The condition that a first-phase reply waits for.
#[derive(Clone, Copy, Debug)]
enum ReplyCondition {
    /// The request has just arrived. It waits for the end of the turn,
    /// by which the driver has reported how many requests it has accepted from the application.
    Received,
    /// Waits until the driver has submitted this many application requests to the stack, which are
    /// all that it had accepted when the flush request arrived.
    Submitting(u64),
    /// Waits until all accepted multicasts with a lower local serial number than this have left the
    /// send queues and been assigned sequence numbers.
    AwaitingSeqnos(u64),
    /// Waits until the messages of direct topics below this position have arrived.
    AwaitingArrivals(u64),
}

/// A pending second-phase request.
#[derive(Debug)]
struct Target {
    wait: TargetWait,
    /// [`ConsumptionStatus::incomplete`] so far.
    incomplete: bool,
    ordered: Vec<(Uuid, LastOrdered)>,
}

/// The condition that a second-phase reply waits for.
#[derive(Debug)]
enum TargetWait {
    /// The messages up to these positions have been passed to the application.
    Receiving { positions: Vec<(Uuid, i64)>, awaits_consumption: bool },
    /// The application has consumed each sender's messages up to the segment with this id (see
    /// [`consumption`](super::consumption)).
    Consuming(Vec<(Lane, u32)>),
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

fn awaited_confirmations(route: Option<RouteHash>, cx: &Cx<'_>) -> Vec<Uuid> {
    cx.ask_below(|reply| Query::AwaitedConfirmations(route, reply)).unwrap_or_default()
}

/// Returns the next serial number and the driver's backlog.
fn submissions(cx: &Cx<'_>) -> (u64, Backlog) {
    cx.ask_above(|reply| Query::Submissions(reply)).unwrap_or_default()
}

impl Rsvp {
    /// Starts a flush for the application.
    #[cold]
    pub(super) fn flush(
        &mut self,
        op: OpId,
        until: Option<Time>,
        goal: FlushGoal,
        cx: &mut Cx<'_>,
    ) {
        self.flushes.last += 1;
        let number = self.flushes.last;
        let local = cx.local();
        let mut awaited: Vec<Uuid> = cx.group().members().to_vec();
        let skipped: Arc<[Uuid]> = match goal {
            FlushGoal::Consumption => Arc::default(),
            FlushGoal::Delivery(route) => awaited_confirmations(Some(route), cx).into(),
        };
        let is_asked = |m: &Uuid| takes_part(*m, cx) && !skipped.contains(m);
        let unreplied = awaited.iter().copied().filter(is_asked).collect();
        // Administrative members take part in the first phase, as senders or as the sequencer.
        awaited.retain(|m| capabilities::is_visible_to(*m, local));
        let condition = ReplyCondition::AwaitingSeqnos(submissions(cx).0);
        let mut addressees = Addressees::new(awaited);
        addressees.settle(Status::Failed, |m| skipped.contains(&m));
        let request = SeqnoRequest {
            condition,
            covers_unaddressed: goal == FlushGoal::Consumption,
            skipped: Arc::clone(&skipped),
        };
        self.flushes.seqno_requests.insert((local, number), request);
        let flush = Flush {
            op,
            token: cx.app_token(op),
            until,
            goal,
            skipped,
            unreplied,
            target: VecMap::new(),
            ordered: Vec::new(),
            view: self.streams.view(),
            addressees,
            position: self.ledger.tick(),
            incidents: self.ledger.flush_incidents().clone(),
            unconfirmed: BTreeSet::new(),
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
        let is_ready = |_: &(Uuid, u64), request: &mut SeqnoRequest| loop {
            request.condition = match request.condition {
                ReplyCondition::Received => ReplyCondition::Submitting(backlog.accepted),
                ReplyCondition::Submitting(count) if backlog.submitted < count => return false,
                ReplyCondition::Submitting(_) => ReplyCondition::AwaitingSeqnos(next_serial),
                ReplyCondition::AwaitingSeqnos(before) => {
                    let earlier =
                        Filter { dest: None, before, paths: Paths::All, accepted_only: true };
                    let above = cx.ask_above(|reply| Query::Queued(earlier, reply)).is_some();
                    if above || earlier.matches_below(cx) {
                        return false;
                    }
                    let before = if request.covers_unaddressed { before } else { 0 };
                    match cx.ask_below(|reply| Query::DirectPosition(before, reply)) {
                        Some(Some(position)) => ReplyCondition::AwaitingArrivals(position),
                        Some(None) => return false,
                        None => return true,
                    }
                }
                ReplyCondition::AwaitingArrivals(position) => {
                    let skipped = Arc::clone(&request.skipped);
                    let arrived =
                        cx.ask_below(|reply| Query::DirectArrived(position, skipped, reply));
                    return arrived != Some(false);
                }
            };
        };
        let ready = remove_if(&mut self.flushes.seqno_requests, is_ready);
        let mut pending = self.flushes.seqno_requests.values();
        if pending.any(|request| matches!(request.condition, ReplyCondition::AwaitingArrivals(_))) {
            cx.raise(Dir::Down, AckEvent::ConfirmDirect);
        }
        for ((caller, number), _) in ready {
            let streams = Self::last_seqnos(cx);
            let last = cx.ask_below(|reply| Query::LastOrdered(reply));
            let ordered = last.into_iter().map(|last| (cx.local(), last)).collect();
            let sent = StreamSeqnos { view: self.streams.view(), streams, ordered };
            self.send_step(caller, number, FlushStep::LastSeqnos(sent), cx);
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
        let mut requests = Vec::new();
        for (&number, flush) in self.flushes.started.iter_mut().filter(|(_, f)| f.repeat_at <= now)
        {
            flush.repeat_at = now + REPEAT_AFTER;
            if flush.unreplied.is_empty() {
                flush.request_receipts(cx);
                let step = match flush.goal {
                    FlushGoal::Consumption => FlushStep::AwaitTarget(flush.positions()),
                    FlushGoal::Delivery(_) => FlushStep::AwaitDelivery(flush.positions()),
                };
                requests.extend(flush.addressees.silent().map(|m| (m, number, step.clone())));
            } else {
                let others = flush.unreplied.iter().filter(|m| **m != cx.local());
                let step = match flush.goal {
                    FlushGoal::Consumption => FlushStep::RequestSeqnos,
                    FlushGoal::Delivery(_) => {
                        FlushStep::RequestSentSeqnos { skipped: flush.skipped.to_vec() }
                    }
                };
                requests.extend(others.map(|m| (*m, number, step.clone())));
            }
        }
        for (to, number, step) in requests {
            self.send_step(to, number, step, cx);
        }
        let next =
            self.flushes.started.values().flat_map(|f| [Some(f.repeat_at), f.until]).flatten();
        if let Some(next) = next.min() {
            cx.arm(FLUSH, next);
        }
    }

    /// Sends a step to `to`, which may be this member, if it takes part in flushes.
    fn send_step(&mut self, to: Uuid, number: u64, step: FlushStep, cx: &mut Cx<'_>) {
        if to == cx.local() {
            return self.flush_step(to, number, &step, cx);
        }
        if !capabilities::flushes(to) {
            return;
        }
        let is_last = matches!(step, FlushStep::TargetReached(_));
        let mut message = unreliable_message(to, Extension::Flush { number, step: Box::new(step) });
        if !is_last {
            // A seqno that overtook its multicast would cause a needless retransmission.
            message.priority = Priority::AfterMulticasts;
        }
        cx.send_down(message);
    }

    /// Handles a step of the flush `number`.
    #[cold]
    pub(super) fn flush_step(
        &mut self,
        from: Uuid,
        number: u64,
        step: &FlushStep,
        cx: &mut Cx<'_>,
    ) {
        if !cx.is_member(from) {
            return;
        }
        match step {
            FlushStep::RequestSeqnos => {
                self.queue_seqno_request((from, number), true, Arc::default())
            }
            FlushStep::RequestSentSeqnos { skipped } => {
                let is_peer = |m: &Uuid| *m != cx.local() && cx.is_member(*m);
                let skipped = skipped.iter().copied().filter(is_peer).collect();
                self.queue_seqno_request((from, number), false, skipped);
            }
            FlushStep::LastSeqnos(sent) => self.handle_sent(number, from, sent, cx),
            FlushStep::AwaitTarget(target) => self.await_target(from, number, target, true, cx),
            FlushStep::AwaitDelivery(target) => self.await_target(from, number, target, false, cx),
            FlushStep::TargetReached(status) => self.reached(number, from, *status, cx),
        }
    }

    fn queue_seqno_request(
        &mut self,
        key: (Uuid, u64),
        covers_unaddressed: bool,
        skipped: Arc<[Uuid]>,
    ) {
        let requests = &mut self.flushes.seqno_requests;
        if !requests.contains_key(&key) {
            let condition = ReplyCondition::Received;
            insert_bounded(requests, key, SeqnoRequest { condition, covers_unaddressed, skipped });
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
            flush.expect_receipts(cx);
            flush.repeat_at = now;
            self.advance_flushes(cx);
        }
    }

    /// Starts waiting for `target` on behalf of `caller`, and requests the missing messages. A
    /// target of a later view is ignored; the caller repeats it.
    fn await_target(
        &mut self,
        caller: Uuid,
        number: u64,
        target: &StreamSeqnos,
        awaits_consumption: bool,
        cx: &mut Cx<'_>,
    ) {
        let key = (caller, number);
        cx.mark_if(Mark::FlushTargetOfLaterView, || target.view > self.streams.view());
        if target.view <= self.streams.view() && !self.flushes.targets.contains_key(&key) {
            let pairs = target.streams.iter().filter(|(m, _)| cx.is_member(*m));
            let sent: Digest = pairs
                .map(|(m, n)| (*m, crate::wire::SeqnoPair { delivered: *n, received: *n }))
                .collect();
            let wait =
                TargetWait::Receiving { positions: target.streams.clone(), awaits_consumption };
            // This member may have fetched its own state without a sender that the caller has reached.
            // It must not provide that state before its subscription has had the gap.
            let is_in_target = |m: &Uuid| target.streams.iter().any(|(sender, _)| sender == m);
            let incomplete =
                !awaits_consumption && awaited_confirmations(None, cx).iter().any(is_in_target);
            let target = Target { wait, incomplete, ordered: target.ordered.clone() };
            insert_bounded(&mut self.flushes.targets, key, target);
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
        let may_have_missed = self.awaits_late_subscribes(cx);
        let tracker = &mut self.acks.tracker;
        let is_done = |(caller, _): &(Uuid, u64), Target { wait, incomplete, .. }: &mut Target| loop {
            match wait {
                TargetWait::Receiving { positions, awaits_consumption } => {
                    positions.retain(|(m, n)| match cx.is_member(*m) {
                        true => !is_delivered((*m, true), *n, cx),
                        false => {
                            *incomplete |= ended_before(*m, *n, cx);
                            false
                        }
                    });
                    if !positions.is_empty() || !*awaits_consumption {
                        return positions.is_empty();
                    }
                    // Wait for the unconsumed multicasts of all senders, not only of those in the
                    // target. The target lists totally ordered messages under the sequencer, but
                    // their consumption is counted under their authors.
                    let mut segments = tracker.end_multicast_segments();
                    if *caller == local {
                        // The task that awaits the flush may be the one that reads the raw messages.
                        segments.retain(|(lane, _)| lane.is_named());
                    }
                    *wait = TargetWait::Consuming(segments);
                }
                TargetWait::Consuming(segment_ids) => {
                    segment_ids
                        .retain(|(lane, segment_id)| !tracker.is_consumed(*lane, *segment_id));
                    return segment_ids.is_empty() && !may_have_missed;
                }
            }
        };
        let done = remove_if(&mut self.flushes.targets, is_done);
        for ((caller, number), Target { wait, incomplete, ordered }) in done {
            let not_subscribed = matches!(wait, TargetWait::Consuming(_))
                && self.flushes.readership.is_unsubscribed(caller, number, caller == local);
            for (author, last) in ordered {
                self.check_for_loss(author, last, cx);
            }
            let status = ConsumptionStatus {
                incomplete,
                failures: self.flushes.local_failures.get(&caller).copied().unwrap_or(0),
                not_subscribed,
                merged_in: self.ledger.merged_in(),
            };
            self.send_step(caller, number, FlushStep::TargetReached(status), cx);
        }
    }

    /// Records that `by` has reached the target.
    fn reached(&mut self, number: u64, by: Uuid, reply: ConsumptionStatus, cx: &mut Cx<'_>) {
        let Some(flush) = self.flushes.started.get_mut(&number) else { return };
        let Some(status) = flush.addressees.awaited_mut(by) else { return };
        *status = match reply {
            ConsumptionStatus { incomplete: true, .. } => Status::Failed,
            ConsumptionStatus { not_subscribed: true, .. } => Status::NotSubscribed,
            _ => Status::Acknowledged,
        };
        if flush.goal == FlushGoal::Consumption {
            self.ledger.record_flush_reply(by, flush.position, reply.failures, reply.merged_in);
            let known = self.ledger.flush_incidents();
            flush.incidents.add(&known.filter(|incident| incident.member == by));
        }
        if flush.addressees.is_settled() {
            self.end_flush(number, SyncEnd::Complete, cx);
        }
    }

    /// Records that every member has delivered up to `stable`, which replaces the receipts that a
    /// JGroups sequencer does not collect.
    pub(super) fn flush_stable(&mut self, stable: &Digest, cx: &mut Cx<'_>) {
        let is_stable = |sender, _, target| {
            !capabilities::is_rgroups(sender)
                && stable.get(sender).is_some_and(|pair| pair.delivered >= target)
        };
        self.confirm_flushes(is_stable, cx);
    }

    /// Records how far the non-participants have consumed the multicasts of `of`.
    pub(super) fn flush_receipts(&mut self, of: Uuid, consumed: &[(Uuid, i64)], cx: &mut Cx<'_>) {
        let is_consumed = |sender, member, target| {
            sender == of && consumed.iter().any(|&(m, seqno)| m == member && seqno >= target)
        };
        self.confirm_flushes(is_consumed, cx);
    }

    /// Applies [`Flush::confirm`] to all flushes, and ends the complete ones.
    fn confirm_flushes(&mut self, is_confirmed: impl Fn(Uuid, Uuid, i64) -> bool, cx: &mut Cx<'_>) {
        for number in self.flushes.started.keys().copied().collect::<Vec<_>>() {
            let Some(flush) = self.flushes.started.get_mut(&number) else { continue };
            flush.confirm(&is_confirmed, cx);
            if flush.addressees.is_settled() {
                self.end_flush(number, SyncEnd::Complete, cx);
            }
        }
    }

    /// Stops waiting for the replies of members that left.
    #[cold]
    pub(super) fn install_flush_view(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        self.flushes.targets.retain(|(caller, _), _| view.contains(*caller));
        self.flushes.seqno_requests.retain(|(caller, _), _| view.contains(*caller));
        self.flushes.readership.install(view);
        self.flushes.local_failures.retain(|m, _| view.contains(*m));
        for number in self.flushes.started.keys().copied().collect::<Vec<_>>() {
            let Some(flush) = self.flushes.started.get_mut(&number) else { continue };
            flush.addressees.settle(Status::Left, |m| !view.keeps(m));
            // A member may lack multicasts of a sender that has left without its receipt.
            for &(_, member) in flush.unconfirmed.iter().filter(|(sender, _)| !view.keeps(*sender))
            {
                flush.addressees.settle(Status::Failed, |m| m == member);
            }
            flush.unconfirmed.retain(|(sender, member)| view.keeps(*sender) && view.keeps(*member));
            flush.view = flush.view.max(view.id.id);
            let was_in_second_phase = flush.unreplied.is_empty();
            flush.unreplied.retain(|m| view.keeps(*m));
            if flush.addressees.is_settled() {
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
        let mut incidents = Incidents::default();
        if flush.goal == FlushGoal::Consumption {
            if end == SyncEnd::Complete {
                self.ledger.confirm_flush(flush.position);
            }
            let known = self.ledger.flush_incidents();
            incidents = flush.incidents;
            incidents.add(&known.filter(|incident| flush.addressees.admits_late(incident)));
        }
        let outcome = flush.addressees.into_outcome(end);
        cx.resolve_sync(flush.token, SyncOutcome { incidents, ..outcome });
    }
}

/// Builds a request that is repeated until it has a reply, or the reply to such a request.
pub(super) fn unreliable_message(to: Uuid, extension: Extension) -> Message {
    wire::Message::of_extension(to, extension).with_flags(Flags::DONT_BUNDLE).into()
}
