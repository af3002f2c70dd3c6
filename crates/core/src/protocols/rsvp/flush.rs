//! Flush: when it ends, everybody has delivered all multicasts that anybody had sent when it began.
//!
//! The caller asks each member what it has multicast, then tells each what to reach, and each answers
//! when its application has consumed that much: four small unicasts for each other member, whatever
//! was sent. Nothing is blocked meanwhile. What a member misses of it is asked for at once, as the
//! numbers show it. The steps are not numbered; the caller repeats them until they are answered.
//!
//! A member answers the first step only when every multicast that it had accepted has a sequence
//! number. With total order that is a number of the sequencer, so the answer names it too.
//!
//! A JGroups member cannot be asked. Of its messages those are covered that some member of this
//! toolkit had received when it was asked, and it counts as done when STABLE says so.

use super::Rsvp;
use super::coverage::is_delivered;
use super::flush_payload::{FlushPayload, Positions, Status, Step};
use super::inbox::Source;
use super::reports::Reporter;
use crate::stack::app::{Backlog, SyncEnd, SyncOutcome};
use crate::stack::queued::{Filter, Paths};
use crate::types::capabilities;
use crate::{
    Cx, Digest, Dir, Disposition, Duration, OpId, Query, SendToken, StabilityEvent, Time, TimerKey,
    Uuid, View,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Steps without an answer are repeated after this.
const REPEAT_AFTER: Duration = Duration::from_millis(250);
pub(super) const FLUSH: TimerKey = TimerKey(u64::MAX - 1);
/// Flushes of one caller that a member takes part in at a time; the oldest is given up, and taken up
/// again when its caller repeats it.
const MOST_VISITS: usize = 16;

/// The state of both roles.
#[derive(Debug, Default)]
pub(super) struct Flushes {
    own: BTreeMap<u64, Flush>,
    /// First steps that are not answered yet, by caller and number.
    asks: BTreeMap<(Uuid, u64), Ask>,
    /// Second steps that are not answered yet, each with [`Status::incomplete`] so far.
    visits: BTreeMap<(Uuid, u64), (Visit, bool)>,
    last: u64,
    /// Failures of this member's application since each member joined the view.
    failures_here: BTreeMap<Uuid, u64>,
    not_receiving: bool,
    /// The failure count of each member that the last outcome accounted for.
    failures_reported: BTreeMap<Uuid, u64>,
}

impl Flushes {
    /// Notes what became of consumed multicasts.
    pub(super) fn note(&mut self, disposition: Disposition, members: &[Uuid]) {
        match disposition {
            Disposition::Handled => {}
            Disposition::NotReceiving => self.not_receiving = true,
            Disposition::Failed => {
                members.iter().for_each(|m| *self.failures_here.entry(*m).or_default() += 1);
            }
        }
    }

    /// Makes the next flush report the failures of `member` again.
    pub(super) fn report_again(&mut self, member: Uuid) {
        self.failures_reported.remove(&member);
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("flushes", self.last);
        out("pending_flushes", self.own.len() as u64);
    }
}

/// A flush of our own.
#[derive(Debug)]
struct Flush {
    op: OpId,
    token: SendToken,
    until: Option<Time>,
    /// Who has not said what it sent.
    unasked: Vec<Uuid>,
    /// What is to be reached, of each sender.
    target: BTreeMap<Uuid, i64>,
    /// The highest view number of the caller and of the members that have answered.
    view: u64,
    /// Who has not reached it.
    awaited: Vec<Uuid>,
    /// Who has, and with which status.
    reached: Vec<(Uuid, Status)>,
    by_stability: Vec<Uuid>,
    left: Vec<Uuid>,
    repeat_at: Time,
}

impl Flush {
    fn positions(&self) -> Positions {
        Positions { view: self.view, streams: self.target.iter().map(|(m, n)| (*m, *n)).collect() }
    }

    /// Extends the target by the answer of a member.
    fn raise(&mut self, sent: &Positions) {
        self.view = self.view.max(sent.view);
        for (m, n) in &sent.streams {
            let known = self.target.entry(*m).or_insert(*n);
            *known = (*known).max(*n);
        }
    }
}

/// What the answer to a first step waits for.
#[derive(Clone, Copy, Debug)]
enum Ask {
    /// The end of the turn, by which the driver has reported its backlog.
    Received,
    /// The driver to have submitted so many requests.
    Submitting(u64),
    /// The accepted multicasts below this serial number to have sequence numbers.
    Numbering(u64),
}

/// What the answer to a second step waits for.
#[derive(Debug)]
enum Visit {
    /// These positions to be passed to the application.
    Receiving(Vec<(Uuid, i64)>),
    /// The application to have consumed up to these places.
    Consuming(Vec<(Source, u32)>),
}

/// Inserts the entry of a caller's flush, in place of that caller's oldest if it has too many.
fn insert_bounded<T>(map: &mut BTreeMap<(Uuid, u64), T>, key: (Uuid, u64), value: T) {
    let mut of_caller = map.range((key.0, 0)..=(key.0, u64::MAX)).map(|(key, _)| *key);
    if of_caller.clone().count() >= MOST_VISITS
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

/// Whether `former` was removed from the view before its multicast `number` was delivered here.
fn ended_before(former: Uuid, number: i64, cx: &Cx<'_>) -> bool {
    let Some(list) = cx.ask_below(|reply| Query::FormerMembers(reply)) else {
        return false;
    };
    list.iter().any(|(m, delivered)| *m == former && delivered.wrapping_sub(number) < 0)
}

/// The next serial number, and the driver's backlog.
fn submissions(cx: &Cx<'_>) -> (u64, Backlog) {
    cx.ask_above(|reply| Query::Submissions(reply)).unwrap_or_default()
}

impl Rsvp {
    /// The application wants a flush.
    pub(super) fn flush(&mut self, op: OpId, until: Option<Time>, cx: &mut Cx<'_>) {
        self.flushes.last += 1;
        let number = self.flushes.last;
        let local = cx.local();
        let awaited: Vec<Uuid> = cx.group().members().to_vec();
        let unasked =
            awaited.iter().copied().filter(|m| *m == local || capabilities::flushes(*m)).collect();
        self.flushes.asks.insert((local, number), Ask::Numbering(submissions(cx).0));
        let flush = Flush {
            op,
            token: cx.app_token(op),
            until,
            unasked,
            target: BTreeMap::new(),
            view: self.streams.view(),
            awaited,
            reached: Vec::new(),
            by_stability: Vec::new(),
            left: Vec::new(),
            repeat_at: cx.now,
        };
        self.flushes.own.insert(number, flush);
        self.flush_on(cx);
    }

    /// Answers the first steps for which all earlier multicasts have their sequence numbers.
    pub(super) fn answer_asks(&mut self, cx: &mut Cx<'_>) {
        if self.flushes.asks.is_empty() {
            return;
        }
        let (next_serial, backlog) = submissions(cx);
        let is_ready = |_: &(Uuid, u64), ask: &mut Ask| loop {
            *ask = match *ask {
                Ask::Received => Ask::Submitting(backlog.accepted),
                Ask::Submitting(count) if backlog.submitted < count => return false,
                Ask::Submitting(_) => Ask::Numbering(next_serial),
                Ask::Numbering(before) => {
                    let earlier =
                        Filter { dest: None, before, paths: Paths::All, accepted_only: true };
                    let above = cx.ask_above(|reply| Query::Queued(earlier, reply)).is_some();
                    return !above && !earlier.matches_below(cx);
                }
            };
        };
        let ready = remove_if(&mut self.flushes.asks, is_ready);
        for ((caller, number), _) in ready {
            let sent = Positions { view: self.streams.view(), streams: Self::what_was_sent(cx) };
            match caller == cx.local() {
                true => self.heard_sent(number, caller, &sent, cx),
                false => {
                    cx.send_down(FlushPayload { number, step: Step::Sent(sent) }.message(caller))
                }
            }
        }
    }

    /// The last sequence number of this member, of the sequencer, and of each member that cannot be
    /// asked.
    fn what_was_sent(cx: &Cx<'_>) -> Vec<(Uuid, i64)> {
        let Some(digest) = cx.ask_below(|reply| Query::Digest(reply)) else { return Vec::new() };
        let sequencer = cx.ask_below(|reply| Query::Sequencer(reply)).unwrap_or_default();
        let told = |(m, _): &(Uuid, _)| {
            *m == cx.local() || Some(*m) == sequencer || !capabilities::flushes(*m)
        };
        digest.iter().filter(told).map(|(m, pair)| (m, pair.received)).collect()
    }

    /// The next step of each flush that is due for one, and the next time.
    pub(super) fn flush_on(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        let over = |f: &Flush| f.until.is_some_and(|at| at <= now);
        let expired: Vec<u64> =
            self.flushes.own.iter().filter(|(_, f)| over(f)).map(|(n, _)| *n).collect();
        for number in expired {
            self.end_flush(number, SyncEnd::TimedOut, cx);
        }
        let local = cx.local();
        let mut visits = Vec::new();
        for (number, flush) in self.flushes.own.iter_mut().filter(|(_, f)| f.repeat_at <= now) {
            flush.repeat_at = now + REPEAT_AFTER;
            let (to, step) = match flush.unasked.is_empty() {
                false => (flush.unasked.clone(), Step::Ask),
                true => (flush.awaited.clone(), Step::Reach(flush.positions())),
            };
            let payload = FlushPayload { number: *number, step };
            for m in to.into_iter().filter(|m| *m != local && capabilities::flushes(*m)) {
                cx.send_down(payload.message(m));
            }
            if flush.unasked.is_empty() && flush.awaited.contains(&local) {
                visits.push((*number, flush.positions()));
            }
        }
        for (number, target) in visits {
            self.visit(local, number, &target, cx);
        }
        let next = self.flushes.own.values().map(|f| match f.until {
            Some(until) => f.repeat_at.min(until),
            None => f.repeat_at,
        });
        if let Some(next) = next.min() {
            cx.arm(FLUSH, next);
        }
    }

    /// A step of `from` arrived.
    pub(super) fn flush_step(&mut self, from: Uuid, payload: FlushPayload, cx: &mut Cx<'_>) {
        if !capabilities::flushes(from) || !cx.is_member(from) || from == cx.local() {
            return;
        }
        let number = payload.number;
        match payload.step {
            Step::Ask if self.flushes.asks.contains_key(&(from, number)) => {}
            Step::Ask => insert_bounded(&mut self.flushes.asks, (from, number), Ask::Received),
            Step::Sent(sent) => self.heard_sent(number, from, &sent, cx),
            Step::Reach(target) => self.visit(from, number, &target, cx),
            Step::Reached(status) => self.reached(number, from, Some(status), cx),
            Step::Probe(position) => self.receive_probe(from, number, &position),
            Step::Missed => self.missed(from, number, cx),
        }
    }

    fn heard_sent(&mut self, number: u64, from: Uuid, sent: &Positions, cx: &mut Cx<'_>) {
        let Some(flush) = self.flushes.own.get_mut(&number) else { return };
        let Some(at) = flush.unasked.iter().position(|m| *m == from) else { return };
        flush.unasked.remove(at);
        flush.raise(sent);
        self.asked_all(number, cx);
    }

    /// If everybody was asked, the next step follows at once.
    fn asked_all(&mut self, number: u64, cx: &mut Cx<'_>) {
        let now = cx.now;
        if let Some(flush) = self.flushes.own.get_mut(&number).filter(|f| f.unasked.is_empty()) {
            flush.repeat_at = now;
            self.flush_on(cx);
        }
    }

    /// Starts waiting for `target` on behalf of `caller`, and requests the missing messages. A target
    /// of a later view is ignored; the caller repeats it.
    fn visit(&mut self, caller: Uuid, number: u64, target: &Positions, cx: &mut Cx<'_>) {
        let key = (caller, number);
        if target.view <= self.streams.view() && !self.flushes.visits.contains_key(&key) {
            let pairs = target.streams.iter().filter(|(m, _)| cx.is_member(*m));
            let sent: Digest = pairs
                .map(|(m, n)| (*m, crate::wire::SeqnoPair { delivered: *n, received: *n }))
                .collect();
            let visit = Visit::Receiving(target.streams.clone());
            insert_bounded(&mut self.flushes.visits, key, (visit, false));
            cx.raise(Dir::Down, StabilityEvent::SentSoFar(sent));
        }
    }

    /// At the end of a turn: answers the second steps whose messages are delivered and consumed.
    pub(super) fn look_at_visits(&mut self, cx: &mut Cx<'_>) {
        if self.flushes.visits.is_empty() {
            return;
        }
        let local = cx.local();
        let inboxes = &mut self.answering.inboxes;
        let is_done = |(caller, _): &(Uuid, u64), (visit, incomplete): &mut (Visit, bool)| loop {
            match visit {
                Visit::Receiving(positions) => {
                    positions.retain(|(m, n)| match cx.is_member(*m) {
                        true => !is_delivered((*m, true), *n, cx),
                        false => {
                            *incomplete |= ended_before(*m, *n, cx);
                            false
                        }
                    });
                    // The caller may be the reader of its own events: its queue is enough.
                    if !positions.is_empty() || *caller == local {
                        return positions.is_empty();
                    }
                    // Ordered messages are counted under their authors, not under the sequencer.
                    *visit = Visit::Consuming(inboxes.end_multicast_stretches());
                }
                Visit::Consuming(places) => {
                    places.retain(|(source, place)| !inboxes.is_consumed(*source, *place));
                    return places.is_empty();
                }
            }
        };
        let done = remove_if(&mut self.flushes.visits, is_done);
        for ((caller, number), (_, incomplete)) in done {
            let status = Status {
                incomplete,
                failures: self.flushes.failures_here.get(&caller).copied().unwrap_or(0),
                not_receiving: self.flushes.not_receiving && caller != local,
            };
            match caller == local {
                true => self.reached(number, local, Some(status), cx),
                false => {
                    let payload = FlushPayload { number, step: Step::Reached(status) };
                    cx.send_down(payload.message(caller));
                }
            }
        }
    }

    /// `by` has reached the target. Without a `status`, that is known from stability.
    fn reached(&mut self, number: u64, by: Uuid, status: Option<Status>, cx: &mut Cx<'_>) {
        let Some(flush) = self.flushes.own.get_mut(&number) else { return };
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

    /// Everybody in the view has delivered what `stable` says: that is how members of other toolkits
    /// are known to have reached something.
    pub(super) fn flush_stable(&mut self, stable: &Digest, cx: &mut Cx<'_>) {
        let mut reached = Vec::new();
        for (number, flush) in self.flushes.own.iter().filter(|(_, f)| f.unasked.is_empty()) {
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

    /// Stops waiting for the answers of members that left.
    pub(super) fn flush_in(&mut self, view: &View, cx: &mut Cx<'_>) {
        self.flushes.visits.retain(|(caller, _), _| view.contains(*caller));
        self.flushes.asks.retain(|(caller, _), _| view.contains(*caller));
        self.flushes.failures_here.retain(|m, _| view.contains(*m));
        self.flushes.failures_reported.retain(|m, _| view.contains(*m));
        // A member that a merge brings back has skipped what was sent while it was away.
        let local = cx.local();
        let stays = |m: &Uuid| view.contains(*m) && !view.reunites(local, *m);
        for number in self.flushes.own.keys().copied().collect::<Vec<_>>() {
            let Some(flush) = self.flushes.own.get_mut(&number) else { continue };
            let gone = flush.awaited.iter().copied().filter(|m| !stays(m));
            flush.left.extend(gone.collect::<Vec<_>>());
            flush.awaited.retain(stays);
            flush.view = flush.view.max(view.id.id);
            let asked_before = flush.unasked.is_empty();
            flush.unasked.retain(stays);
            if flush.awaited.is_empty() {
                self.end_flush(number, SyncEnd::Complete, cx);
            } else if !asked_before {
                self.asked_all(number, cx);
            }
        }
    }

    /// The caller gave up, if `op` is a flush.
    pub(super) fn withdraw_flush(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        let found = self.flushes.own.iter().find(|(_, f)| f.op == op).map(|(n, _)| *n);
        found.map(|number| self.end_flush(number, SyncEnd::Abandoned, cx)).is_some()
    }

    /// The channel closes.
    pub(super) fn close_flushes(&mut self, cx: &mut Cx<'_>) {
        for number in self.flushes.own.keys().copied().collect::<Vec<_>>() {
            self.end_flush(number, SyncEnd::Closed, cx);
        }
        self.flushes.asks.clear();
        self.flushes.visits.clear();
    }

    fn end_flush(&mut self, number: u64, end: SyncEnd, cx: &mut Cx<'_>) {
        let Some(flush) = self.flushes.own.remove(&number) else { return };
        self.flushes.asks.remove(&(cx.local(), number));
        self.flushes.visits.remove(&(cx.local(), number));
        if self.flushes.own.is_empty() {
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
            self.reports.record(flush.op, Reporter::Flush, &outcome.failed);
        }
        cx.resolve_sync(flush.token, outcome);
    }
}
