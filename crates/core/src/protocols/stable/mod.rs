//! Agreement on the multicasts that all members have delivered, so that they can be purged (JGroups
//! `STABLE`).
//!
//! Such a multicast is *stable*. Every member reports its digest to the coordinator at random
//! intervals, and whenever it has received `max_bytes` of multicasts. Once all members of the view
//! have reported, the coordinator distributes the *stability vector*: the lowest delivered and the
//! highest received sequence number of each sender. All members then purge their windows. Reports
//! and results for another view are ignored, and each view starts a new round. The code also calls
//! a report a vote, and the distributed vector a result or a stability.
//!
//! If all members of the view support it, a report contains only sequence numbers, as a delta
//! against a numbered vector ([`vectors`]). The new vector is then unicast to each member, as a
//! delta against the base of that member's report, or whole if that base is outdated.
//! Otherwise both use the JGroups format
//! ([`wire_format`]).
//!
//! STABLE messages are unreliable. A report triggered by volume is repeated until a stability
//! follows, and the coordinator then also solicits the missing reports.
//! While the send window is full, a member reports immediately and then every second. The
//! last vector is resent to a member that repeats a report, uses a base that is no longer retained,
//! or requests stable messages.
//!
//! Each result is passed down as `StabilityEvent::Stable`, which purges the windows. If some member
//! cannot reply to flush requests, as JGroups members cannot, `StableEverywhere` also carries the
//! result up to RSVP, which needs it for the multicasts of a JGroups sequencer.

mod ages;
mod collecting;
mod round;
mod vectors;
mod wire_format;

use super::reliable::{MIN_MESSAGE_COST, memory_cost};
use crate::stack::query::{HeldBack, StabilityGauge};
use crate::types::attributes::ByteSize;
use crate::types::capabilities;
use crate::types::message::multicast_seqno;
use crate::types::suspensions::Suspensions;
use crate::wire::header::{StableHeader, StableKind};
use crate::wire::{Flags, Header, Hints, ProtId};
use crate::{
    Batch, Cx, Dir, DropReason, Duration, Event, Facility, Flow, FlowEvent, Group, Interests,
    MembershipEvent, Message, MessageRun, Mutant, Protocol, Query, ReferenceDigest, Replied,
    RunFlow, Spec, StabilityEvent, Time, TimerKey, Trace, Traffic, Uuid, VecMap, View, ViewId,
};
use ages::UnstableAges;
use alloc::sync::Arc;
use alloc::vec::Vec;
use round::Round;
use vectors::{DeltaError, Vectors};
use wire_format::{Decoded, WireFormat};

crate::attributes! {
    /// Agreement on the multicasts that all members have delivered, so that they can be purged
    /// (JGroups `STABLE`).
    pub struct StableConfig for "STABLE" {
        /// Average time between periodic reports. Each interval is random, between 0 and twice this
        /// value; 0 disables periodic reports. Default 50 s.
        desired_avg_gossip: Duration = Duration::from_secs(50),
        /// Bytes of multicast payload after which a member reports, including its own multicasts
        /// and counting at least 128 bytes per message. This determines the memory used for
        /// unstable messages; 0 disables reports by volume. Default 4 MB.
        max_bytes: ByteSize = ByteSize(4_000_000),
    }
}

/// Timer for periodic reports.
const GOSSIP: TimerKey = TimerKey(1);
/// Timer for repeating a report by volume (a report triggered by `max_bytes` of multicasts or by a
/// full send window).
const REPEAT: TimerKey = TimerKey(2);
/// Timer for a deferred report by volume.
const VOLUME_REPORT: TimerKey = TimerKey(3);
/// Initial delay before a report by volume is repeated if no stability follows. It doubles with
/// each repetition.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// The number of departures after which the coordinator starts a round. Members retain the window of
/// a departed member until the next result, and periodic rounds never complete between frequent views.
const MAX_DEPARTURES: usize = 16;
/// The time that members get to install a view before they are solicited for it.
const INSTALL_PAUSE: Duration = Duration::from_millis(20);
/// Maximum delay between repetitions of a report.
const MAX_PAUSE: Duration = Duration::from_secs(16);
/// Delay before the next report if the send window is still full after a result.
const WINDOW_FULL_PAUSE: Duration = Duration::from_millis(100);
/// Minimum time between two resends of the last result to the same member.
const RESEND_PAUSE: Duration = Duration::from_millis(500);
/// The expected maximum number of periodic reports per `desired_avg_gossip` in an idle group.
const MAX_IDLE_REPORTS: u64 = 32;

/// The stability layer (JGroups `STABLE`).
#[derive(Debug, Default)]
pub struct Stable {
    config: StableConfig,
    view: Option<Arc<View>>,
    /// The wire format used in the current view.
    wire_format: WireFormat,
    /// The view changes, merges and state transfers that currently suspend STABLE.
    suspensions: Suspensions,
    /// Multicast payload bytes since the last stability or report by volume.
    bytes: u64,
    /// Multicast payload bytes since this member's first report after the last result, or `None` if
    /// it has not reported since. The next result may not cover these bytes, so they become the new
    /// value of `bytes` when it arrives.
    since_vote: Option<u64>,
    /// The number of members that views have removed since the last result.
    departures: usize,
    /// The delay before the next repetition of the report by volume.
    pause: Duration,
    /// Whether the send window is full, so that multicasts wait for stability.
    window_full: bool,
    /// The current round (coordinator only).
    round: Option<Round>,
    /// The senders with unstable messages in the last round, each with its slowest receiver.
    held_back: Vec<HeldBack>,
    /// The last stability vectors, which serve as bases for deltas.
    vectors: Vectors,
    /// The age of each sender's oldest unstable multicast.
    ages: UnstableAges,
    /// When the last vector was most recently resent to each member.
    resent_at: VecMap<Uuid, Time>,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    reports_sent: u64,
    reports_received: u64,
    stability_sent: u64,
    stability_received: u64,
    /// The reports sent by format: JGroups (this field), full and delta.
    jgroups_reports: u64,
    full_reports: u64,
    delta_reports: u64,
    /// Total size of the digests in sent reports and results, in bytes.
    digest_bytes: u64,
    view_mismatch: u64,
    unknown_base: u64,
    unknown_payload: u64,
    malformed: u64,
    vectors_resent: u64,
    /// Number of retransmission requests for messages that were already purged.
    requests_for_purged: u64,
    /// Number of reports skipped because the windows did not match the view.
    incomplete: u64,
}

impl Stable {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: StableConfig) -> Self {
        Self { config, pause: REPEAT_AFTER, ..Self::default() }
    }

    fn reset(&mut self, cx: &mut Cx<'_>) {
        cx.disarm(GOSSIP);
        cx.disarm(REPEAT);
        cx.disarm(VOLUME_REPORT);
        *self = Self::new(self.config.clone());
    }

    fn is_suspended(&mut self, now: Time) -> bool {
        if self.suspensions.expire(now) {
            self.begin_round();
        }
        self.suspensions.is_active(now)
    }

    /// Starts a new round, discarding all votes. Called when a suspension ends: a result computed
    /// from earlier votes could purge messages that the join, merge or state transfer was promised
    /// would remain available.
    fn begin_round(&mut self) {
        if let (Some(round), Some(view)) = (&mut self.round, &self.view) {
            *round = Round::new(view.members.len());
        }
    }

    /// Schedules the next periodic report.
    fn gossip_later(&mut self, cx: &mut Cx<'_>) {
        let avg = self.config.desired_avg_gossip;
        if !avg.is_zero() {
            let pause = cx.rng().duration(Duration::ZERO, avg * 2);
            cx.arm(GOSSIP, cx.now + pause);
        }
    }

    /// Returns whether to omit a report that would only repeat the last result, so that the idle
    /// load of the coordinator does not grow with the group. If another member has news, its second
    /// report makes the coordinator solicit the missing ones.
    fn skips_periodic_report(&self, cx: &mut Cx<'_>) -> bool {
        let (Some(view), Some(last)) = (&self.view, self.vectors.last()) else { return false };
        let members = view.members.len() as u64;
        members > MAX_IDLE_REPORTS
            && self.wire_format == WireFormat::Reference
            && cx.rng().below(members) >= MAX_IDLE_REPORTS
            && Self::own_digest(view, cx).as_ref() == Some(last)
    }

    /// Counts multicast payload that was received, or sent without loopback. Returns whether a
    /// report by volume is due.
    fn count(&mut self, bytes: u64) -> bool {
        self.bytes += bytes;
        if let Some(since) = &mut self.since_vote {
            *since += bytes;
        }
        self.is_due()
    }

    /// Records received multicasts, given their lowest and highest sequence numbers, and reports if
    /// the volume is reached.
    fn record_arrivals(
        &mut self,
        from: Uuid,
        numbers: Option<(i64, i64)>,
        bytes: u64,
        cx: &mut Cx<'_>,
    ) {
        if let Some((lowest, highest)) = numbers {
            self.ages.record_arrivals(from, lowest, highest, cx.now);
        }
        if bytes > 0 && self.count(bytes) {
            self.report_volume(cx);
        }
    }

    /// Returns whether `max_bytes` is reached.
    fn is_due(&self) -> bool {
        let limit = self.config.max_bytes.0;
        limit > 0 && self.bytes >= limit
    }

    /// Sends a report by volume and schedules its repetition.
    #[cold]
    fn report_volume(&mut self, cx: &mut Cx<'_>) {
        if self.is_suspended(cx.now) {
            // Retry by timer. Senders may be blocked until this report is sent, so no further
            // traffic would trigger it.
            return cx.arm(VOLUME_REPORT, cx.now + REPEAT_AFTER);
        }
        self.bytes = 0;
        // Keep the faster repetitions after a view, which solicit votes before the next view.
        if self.pause >= REPEAT_AFTER || cx.armed(REPEAT).is_none() {
            self.repeat_after(REPEAT_AFTER, cx);
        }
        self.report(cx);
    }

    /// Sends this member's digest to the coordinator as its vote.
    fn report(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone() else { return };
        if self.is_suspended(cx.now) {
            return;
        }
        let Some(digest) = Self::own_digest(&view, cx) else {
            // The windows do not match the view yet, so wait for the next report.
            self.counters.incomplete += 1;
            return;
        };
        self.counters.reports_sent += 1;
        self.since_vote.get_or_insert(0);
        self.ages.reported();
        if view.coordinator() == cx.local() {
            return self.vote(&view, cx.local(), self.vectors.number(), &digest, cx);
        }
        let coordinator = view.coordinator();
        let m = match self.wire_format {
            WireFormat::JGroups => {
                let Some(full) = digest.resolve(&view) else { return };
                self.counters.jgroups_reports += 1;
                let mut m = wire_format::jgroups_message(StableKind::Gossip, &view, &full);
                m.dest = Some(coordinator.into());
                m
            }
            WireFormat::Reference => {
                let changes = self.vectors.changes(self.vectors.number(), &digest);
                match changes.base() {
                    0 => self.counters.full_reports += 1,
                    _ => self.counters.delta_reports += 1,
                }
                wire_format::reference_message(
                    coordinator,
                    StableKind::Gossip,
                    &view,
                    wire_format::report(changes),
                )
            }
        };
        self.counters.digest_bytes += m.length() as u64;
        cx.send_down(m);
    }

    /// Returns the local digest for the members of `view`, or `None` if a window is missing.
    fn own_digest(view: &View, cx: &Cx<'_>) -> Option<ReferenceDigest> {
        let all = cx.ask_below(|reply| Query::Digest(reply))?;
        ReferenceDigest::of(view, &all)
    }

    /// Applies a stability vector. Bytes received after this member's vote are not covered by it
    /// and count towards the next report.
    fn apply_stability(&mut self, view: &View, stable: &ReferenceDigest, cx: &mut Cx<'_>) {
        let Some(full) = stable.resolve(view) else { return };
        self.bytes = self.since_vote.take().unwrap_or(0);
        self.departures = 0;
        self.ages.stable(view, stable);
        cx.disarm(REPEAT);
        cx.trace(|| Trace::Stability { view: view.id });
        if full.iter().any(|(m, _)| !capabilities::flushes(m)) {
            cx.raise(Dir::Up, StabilityEvent::StableEverywhere(full.clone()));
        }
        cx.raise(Dir::Down, StabilityEvent::Stable(full));
        // If another report is needed, send it from a timer, so that the layer below has purged its
        // windows by then.
        if self.is_due() {
            cx.arm(VOLUME_REPORT, cx.now);
        } else if self.window_full {
            cx.arm(VOLUME_REPORT, cx.now + WINDOW_FULL_PAUSE);
        }
    }

    /// Records whether the send window is full, and triggers a report if it is.
    fn set_window_full(&mut self, full: bool, cx: &mut Cx<'_>) {
        self.window_full = full;
        if full {
            cx.arm(VOLUME_REPORT, cx.now);
        }
    }

    /// Handles a report or result from another member.
    fn receive(&mut self, from: Uuid, header: &StableHeader, m: &Message, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone().filter(|_| !self.is_suspended(cx.now)) else {
            return cx.drop_from_peer(DropReason::Stale, Some(from));
        };
        if header.view.as_ref().and_then(ViewId::from_wire) != Some(view.id) {
            self.counters.view_mismatch += 1;
            let theirs = header.view.as_ref().and_then(ViewId::from_wire);
            if theirs.is_some_and(|theirs| theirs.id > view.id.id) {
                cx.raise(Dir::Up, MembershipEvent::NewerView(from));
            }
            return cx.drop_from_peer(DropReason::Stale, Some(from));
        }
        let coordinator = view.coordinator();
        let (collects, is_member) = (coordinator == cx.local(), view.contains(from));
        match wire_format::read(header.kind, m, &view) {
            Some(Decoded::JGroupsReport(digest)) if collects && is_member => {
                self.handle_report(&view, from, 0, &digest, cx);
            }
            Some(Decoded::Report(changes)) if collects && is_member => {
                match self.vectors.read(&changes, &view) {
                    Ok(digest) => self.handle_report(&view, from, changes.base(), &digest, cx),
                    Err(DeltaError::UnknownBase) => {
                        self.counters.unknown_base += 1;
                        self.resend_vector(&view, from, 0, cx);
                    }
                    Err(DeltaError::Malformed) => self.malformed(from, cx),
                }
            }
            Some(Decoded::JGroupsResult(digest)) if from == coordinator => {
                self.counters.stability_received += 1;
                self.apply_stability(&view, &digest, cx);
            }
            // Any member may forward a vector, because stable messages remain stable.
            Some(Decoded::Vector(number, changes)) if is_member && !collects => {
                if number <= self.vectors.number() {
                    return cx.drop_from_peer(DropReason::Duplicate, Some(from));
                }
                match self.vectors.read(&changes, &view) {
                    Ok(digest) => {
                        self.counters.stability_received += 1;
                        self.apply_stability(&view, &digest, cx);
                        self.vectors.add(number, digest, false);
                    }
                    // The delta cannot be applied, so ignore it. This member's next report names
                    // the vector that it does have, and the coordinator encodes the next result
                    // against that one.
                    Err(DeltaError::UnknownBase) => self.counters.unknown_base += 1,
                    Err(DeltaError::Malformed) => self.malformed(from, cx),
                }
            }
            Some(Decoded::Solicitation) if is_member => self.report(cx),
            Some(Decoded::Unknown) => {
                self.counters.unknown_payload += 1;
                cx.drop_from_peer(DropReason::Malformed, Some(from));
            }
            None => self.malformed(from, cx),
            Some(
                Decoded::JGroupsReport(_)
                | Decoded::JGroupsResult(_)
                | Decoded::Report(_)
                | Decoded::Vector(..)
                | Decoded::Solicitation,
            ) => cx.drop_from_peer(DropReason::Stale, Some(from)),
        }
    }

    fn malformed(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        self.counters.malformed += 1;
        cx.drop_from_peer(DropReason::Malformed, Some(from));
    }

    fn install(&mut self, view: &Arc<View>, cx: &mut Cx<'_>) {
        if self.view.is_none() {
            self.gossip_later(cx);
        }
        let previous = self.view.replace(Arc::clone(view));
        self.departures += previous.map_or(0, |previous| previous.without(view).len());
        self.wire_format = WireFormat::of(view);
        let collects = view.coordinator() == cx.local();
        self.round = collects.then(|| Round::new(view.members.len()));
        self.held_back.clear();
        self.since_vote = None;
        self.vectors = Vectors::default();
        self.ages.retain_members(view);
        self.resent_at.clear();
        if self.window_full {
            cx.arm(VOLUME_REPORT, cx.now + WINDOW_FULL_PAUSE);
        }
        // The view has discarded the votes. Without this, the backoff could outlast every view.
        if collects && cx.armed(REPEAT).is_some_and(|at| at > cx.now + REPEAT_AFTER) {
            self.repeat_after(REPEAT_AFTER, cx);
        }
        // JGroups members vote only once per `max_bytes`, so the other votes must be there by then.
        if self.wire_format == WireFormat::JGroups && cx.armed(REPEAT).is_some() {
            self.repeat_after(WINDOW_FULL_PAUSE, cx);
        }
        if collects && self.departures >= MAX_DEPARTURES {
            self.repeat_after(INSTALL_PAUSE, cx);
        }
    }

    /// Repeats a report by volume that no stability has followed.
    fn repeat(&mut self, cx: &mut Cx<'_>) {
        let pause = if self.window_full { REPEAT_AFTER } else { (self.pause * 2).min(MAX_PAUSE) };
        self.repeat_after(pause, cx);
        self.report(cx);
        self.solicit_votes(cx);
    }

    fn repeat_after(&mut self, pause: Duration, cx: &mut Cx<'_>) {
        self.pause = pause;
        cx.arm(REPEAT, cx.now + pause);
    }
}

/// Returns the members that, as far as is known locally, keep this member's multicasts from
/// becoming stable.
pub(crate) fn stability_blockers(cx: &Cx<'_>) -> Vec<Uuid> {
    let Some(gauge) = cx.ask_below(|reply| Query::Stability(reply)) else {
        return Vec::new();
    };
    let local = cx.local();
    let mut by = gauge.waiting_for;
    by.extend(gauge.held_back.iter().filter(|h| h.sender == local).map(|h| h.by));
    by.retain(|m| *m != local);
    if by.is_empty() {
        // No other member is known to be the cause, and only the coordinator sees all reports, so
        // name the coordinator. This may be the local member, if it has suspended STABLE for a view
        // change or a merge.
        by.extend(cx.group().members().first());
    }
    by.sort_unstable();
    by.dedup();
    by
}

impl Protocol for Stable {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Multicast,
                up: Traffic::Multicast,
                events: true,
                ..Interests::default()
            },
            provides: &[Facility::Stability],
            needs_below: &[Facility::ReliableMulticast],
            needs_above: &[Facility::Membership],
            ..Spec::jgroups(ProtId::STABLE)
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.reset(cx);
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.reset(cx);
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        // Count only multicasts that will not loop back. All others are counted in `up` when their
        // loopback arrives (JGRP-2605).
        let counts = msg.hints.contains(Hints::DONT_LOOPBACK) && !msg.has(Flags::NO_RELIABILITY);
        if counts && self.count(memory_cost(msg)) {
            // Defer the report: the message has no sequence number yet and would not be included.
            cx.arm(VOLUME_REPORT, cx.now);
        }
        Flow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        let mut bytes = 0;
        let mut numbers: Option<(i64, i64)> = None;
        if batch.may_have(ProtId::STABLE) {
            batch.retain(|m| {
                let Some(Header::Stable(h)) = m.headers.get(ProtId::STABLE) else { return true };
                self.receive(from, h, m, cx);
                false
            });
        }
        for m in batch.messages() {
            if m.is_multicast() && !m.has(Flags::NO_RELIABILITY) {
                bytes += memory_cost(m);
                if let Some(n) = multicast_seqno(m) {
                    let (lowest, highest) = numbers.unwrap_or((n, n));
                    numbers = Some((lowest.min(n), highest.max(n)));
                }
            }
        }
        self.record_arrivals(from, numbers, bytes, cx);
    }

    fn run_down(&mut self, _run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        // Message runs are counted on loopback.
        RunFlow::Pass
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let numbers = run.span().map(|(_, first, last)| (first, last));
        self.record_arrivals(run.src, numbers, run.cost(MIN_MESSAGE_COST), cx);
        RunFlow::Pass
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::View(v))) => self.install(v, cx),
            (Dir::Down, Event::Stability(StabilityEvent::SuspendStable(reason, time))) => {
                self.suspensions.begin(*reason, cx.now + *time + *time / 10);
            }
            (Dir::Down, Event::Stability(StabilityEvent::ResumeStable(reason))) => {
                if cx.mutant(Mutant::StableNotResumed) {
                    return Flow::Pass;
                }
                let was_last = self.suspensions.end(*reason, cx.now);
                if was_last {
                    self.begin_round();
                }
            }
            (Dir::Down, Event::Stability(StabilityEvent::ReportNow)) => self.report(cx),
            (Dir::Up, Event::Flow(FlowEvent::SendWindowStatus { full })) => {
                self.set_window_full(*full, cx)
            }
            (Dir::Up, Event::Stability(StabilityEvent::PurgedRequested(from))) => {
                self.answer_late_request(*from, cx)
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            VOLUME_REPORT if self.window_full => {
                self.report_volume(cx);
                self.solicit_votes(cx);
            }
            VOLUME_REPORT if self.is_due() => self.report_volume(cx),
            VOLUME_REPORT => {}
            REPEAT => self.repeat(cx),
            _ => {
                if !self.skips_periodic_report(cx) {
                    self.report(cx);
                }
                self.gossip_later(cx);
            }
        }
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        let Query::Stability(reply) = query else { return None };
        let running = self.round.as_ref().filter(|r| r.voted() > 0);
        let missing = |r: &Round| {
            let members = group.members().iter().enumerate();
            members.filter(|(i, _)| !r.has_voted(*i)).map(|(_, m)| *m).collect()
        };
        reply.send(StabilityGauge {
            waiting_for: running.map(missing).unwrap_or_default(),
            held_back: self.held_back.clone(),
            bytes: self.bytes,
            window_full: self.window_full,
            oldest: self.ages.oldest(),
        })
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("stable_sent", c.reports_sent);
        out("stable_received", c.reports_received);
        out("stability_sent", c.stability_sent);
        out("stability_received", c.stability_received);
        out("named_reports_sent", c.jgroups_reports);
        out("whole_reports_sent", c.full_reports);
        out("delta_reports_sent", c.delta_reports);
        out("stability_told_again", c.vectors_resent);
        out("digest_bytes_sent", c.digest_bytes);
        out("asked_for_stable", c.requests_for_purged);
        out("stable_discarded_view_mismatch", c.view_mismatch);
        out("stable_discarded_unknown_base", c.unknown_base);
        out("stable_discarded_unknown_payload", c.unknown_payload);
        out("stable_discarded_malformed", c.malformed);
        out("stable_skipped_incomplete", c.incomplete);
        out("bytes", self.bytes);
        out("num_votes", self.round.as_ref().map_or(0, |r| r.voted() as u64));
        // `retained_digests` counts only the tally of the current round. Stability vectors are
        // reported separately, because they are not full digests: they identify members by rank in
        // the view and store no addresses.
        out("retained_digests", u64::from(self.round.is_some()));
        out("retained_vectors", self.vectors.count());
        out("senders_held_back", self.held_back.len() as u64);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.view(self.view.as_deref());
        if let Some(round) = &self.round {
            round.check_invariants(check);
        }
        if let Some(view) = &self.view {
            let is_coordinator = view.coordinator() == check.group().local;
            check.require(
                self.round.is_some() == is_coordinator,
                "exactly the coordinator collects votes",
            );
            check.timer(!self.config.desired_avg_gossip.is_zero(), GOSSIP, "periodic reports");
        }
        check.only_members(self.resent_at.keys(), "the receivers of resent results");
        if check.is_at_rest() {
            check.require(!self.window_full, "the send window is not full");
            check.empty(self.held_back.len(), "senders with unstable messages");
        }
    }
}

#[cfg(test)]
mod tests;
