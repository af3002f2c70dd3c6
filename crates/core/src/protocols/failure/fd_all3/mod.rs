//! FD_ALL3 and FD_ALL: suspect members that have been silent for `timeout`.
//!
//! Every member multicasts one heartbeat per `interval`, unless it has multicast another message
//! since the last one. Any message counts as a sign of life. Silence is measured in
//! [`Cx::running_time`], which excludes pauses of this process, so a late local timer is not
//! mistaken for a dead peer. Only the member that would be coordinator without the suspects reports
//! them. The others ask VERIFY_SUSPECT2 whether only their own links to the suspects have failed.
//! The protocol never excludes a member itself.
//!
//! A member whose heartbeats are overdue by half the timeout is probed by unicast, through
//! VERIFY_SUSPECT2. Its response keeps it in the view if only multicast has failed, or if it is a
//! JGroups member with a longer heartbeat interval (docs/internals/failure-detection.md).
//!
//! In a view of more than twice `monitors` members, monitoring is *sparse*. A member
//! then unicasts its heartbeats to a few others, and expects to hear only from:
//!
//! - those members, its monitors (module `rings`);
//! - the members that it sends to, so that any failed link is noticed once it is used;
//! - all members, while it runs a roll call because a monitor is overdue (module `roll_call`).

mod rings;
mod roll_call;

use super::report_suspects;
use crate::stack::protocol::{Facility, Interests, Protocol, Spec, Traffic};
use crate::types::capabilities::is_rgroups;
use crate::wire::header::NakAckHeader;
use crate::wire::{Address, Body, Extension, Header, Message as WireMessage, ProtId};
use crate::{
    Batch, Cx, Dir, Event, Evidence, FailureEvent, Flow, MembershipEvent, Message, MessageRun,
    Query, Replied, RunFlow, Suspicion, Time, TimerKey, Trace, Uuid, VecMap, attributes,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;
use roll_call::RollCall;

attributes! {
    /// Failure detection by heartbeats (JGroups `FD_ALL3`).
    pub struct FdAll3Config for "FD_ALL3" {
        /// How long a member may be silent before it is suspected. Default 40 s; the presets use
        /// 6.5 s. Must be several times `interval`, so that one lost heartbeat causes no suspicion.
        timeout: Duration = Duration::from_secs(40),
        /// Interval between heartbeats. Default 8 s; the presets use 1 s.
        interval: Duration = Duration::from_secs(8),
        /// Number of rgroups members that receive a member's heartbeats, once the view has more than
        /// twice as many. They come in pairs, so an odd number gives one more. With 0, all members
        /// receive them, as in JGroups. Default 4; should be the same on all members. An rgroups
        /// extension.
        monitors: u16 = 4,
    }
}

attributes! {
    /// Failure detection by heartbeats, in the wire format of JGroups `FD_ALL`.
    pub struct FdAllConfig for "FD_ALL" {
        /// How long a member may be silent before it is suspected. Default 40 s. Must be several
        /// times `interval`, so that one lost heartbeat causes no suspicion.
        timeout: Duration = Duration::from_secs(40),
        /// Interval between heartbeats. Default 8 s.
        interval: Duration = Duration::from_secs(8),
        /// Interval at which `timeout` is checked between heartbeats. Default 2 s.
        timeout_check_interval: Duration = Duration::from_secs(2),
        /// Like `FD_ALL3.monitors`. Default 4. An rgroups extension.
        monitors: u16 = 4,
    }
}

/// The configuration of either protocol.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeartbeatSettings {
    id: ProtId,
    timeout: Duration,
    interval: Duration,
    /// The interval of additional checks of the timeout.
    check_interval: Option<Duration>,
    monitors: u16,
}

impl From<FdAll3Config> for HeartbeatSettings {
    fn from(FdAll3Config { timeout, interval, monitors }: FdAll3Config) -> Self {
        Self { id: ProtId::FD_ALL3, timeout, interval, check_interval: None, monitors }
    }
}

impl From<FdAllConfig> for HeartbeatSettings {
    fn from(
        FdAllConfig { timeout, interval, timeout_check_interval, monitors }: FdAllConfig,
    ) -> Self {
        let check_interval = Some(timeout_check_interval).filter(|check| *check < interval);
        Self { id: ProtId::FD_ALL, timeout, interval, check_interval, monitors }
    }
}

/// Sends a heartbeat and checks the timeout.
const TICK: TimerKey = TimerKey(0);
/// Only checks the timeout.
const CHECK: TimerKey = TimerKey(1);
const START_ROLL_CALL: TimerKey = TimerKey(2);

/// With sparse monitoring, IP multicast is tested after this many intervals with multicasts.
const INTERVALS_PER_MULTICAST_CHECK: u32 = 5;
/// With sparse monitoring, the maximum number of links that are checked per interval.
const MAX_LINK_CHECKS: usize = 4;

/// Another member of the view. All times are in running time.
#[derive(Clone, Copy, Debug)]
struct Peer {
    /// When its last message arrived.
    any: Time,
    /// When its last multicast arrived.
    multicast: Time,
    watch: Option<Watch>,
}

/// A period in which messages of a member are expected.
#[derive(Clone, Copy, Debug)]
struct Watch {
    reason: Reason,
    since: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// The member sends its heartbeats to this one.
    Heartbeats,
    /// This member has sent to it. Any message ends the watch.
    Reply,
    /// This member runs a roll call.
    RollCall,
}

impl Peer {
    /// Returns for how long a message has been expected in vain.
    fn silence(&self, now: Time) -> Duration {
        self.watch.map_or(Duration::ZERO, |watch| now.since(self.any.max(watch.since)))
    }

    fn is_watched_for(&self, reason: Reason) -> bool {
        self.watch.is_some_and(|watch| watch.reason == reason)
    }

    /// Ends the watch if it has this reason, and returns whether it had.
    fn end_watch(&mut self, reason: Reason) -> bool {
        self.watch.take_if(|watch| watch.reason == reason).is_some()
    }

    /// Records a message to this peer. If the peer was heard recently, the message may itself be a
    /// reply, and needs none.
    fn expect_reply(&mut self, now: Time, timeout: Duration) {
        if self.watch.is_none() && now.since(self.any) > timeout / 2 {
            self.watch = Some(Watch { reason: Reason::Reply, since: now });
        }
    }
}

/// The FD_ALL3 or FD_ALL protocol. See the module documentation.
#[derive(Debug, Default)]
pub struct FdAll3 {
    config: HeartbeatSettings,
    peers: VecMap<Uuid, Peer>,
    /// The receivers of this member's heartbeats, if monitoring is sparse.
    monitors: Option<BTreeSet<Uuid>>,
    roll_call: RollCall,
    suspects: VecMap<Uuid, Suspicion>,
    /// Whether this member has multicast in this interval. With sparse monitoring, only the
    /// messages of reliable multicast count.
    multicast_since_tick: bool,
    /// The number of intervals with such multicasts since IP multicast was last tested.
    unchecked_intervals: u32,
    roll_calls: u64,
    heartbeats_sent: u64,
    heartbeats_received: u64,
    suspicions: u64,
}

impl FdAll3 {
    /// Creates the protocol with the given configuration.
    #[must_use]
    pub fn new(config: impl Into<HeartbeatSettings>) -> Self {
        Self { config: config.into(), ..Self::default() }
    }

    /// With sparse monitoring, a message counts only if its sender expects to hear from this member
    /// in turn. Otherwise it would hide a failure of the opposite direction from both ends.
    fn is_sign_of_life(&self, batch: &Batch) -> bool {
        let mut originals = batch.messages().iter().filter(|m| !is_retransmission(m));
        match &self.monitors {
            Some(monitors) if batch.multicast => {
                originals.any(|m| is_of_reliable_multicast(m) || monitors.contains(&batch.src))
            }
            _ => originals.next().is_some(),
        }
    }

    /// Records a sign of life from `m` and clears any suspicion of it.
    fn alive(&mut self, m: Uuid, multicast: bool, cx: &mut Cx<'_>) {
        let Some(peer) = self.peers.get_mut(&m) else { return };
        peer.any = cx.running_time();
        if multicast {
            peer.multicast = peer.any;
        }
        peer.end_watch(Reason::Reply);
        if !self.suspects.is_empty() && self.suspects.remove(&m).is_some() {
            cx.raise(Dir::Up, FailureEvent::Unsuspect([m].into()));
        }
    }

    fn tick(&mut self, cx: &mut Cx<'_>) {
        let has_multicast = core::mem::take(&mut self.multicast_since_tick);
        if self.monitors.is_some() {
            self.send_heartbeats(cx);
            if has_multicast {
                self.watch_multicast_receivers(cx);
            }
            self.advance_roll_call(cx);
        } else if !has_multicast {
            self.send_heartbeats(cx);
        }
        self.check(cx);
        self.schedule(cx);
    }

    fn heartbeat(&self, to: Option<Uuid>) -> WireMessage {
        let mut message = WireMessage::multicast(Body::Empty);
        message.dest = to.map(Address::from);
        message.with_header(self.config.id, Header::Heartbeat)
    }

    fn send_heartbeats(&mut self, cx: &mut Cx<'_>) {
        self.heartbeats_sent += 1;
        let Some(monitors) = &self.monitors else { return cx.send_urgent(self.heartbeat(None)) };
        for monitor in monitors {
            cx.send_urgent(self.heartbeat(Some(*monitor)));
        }
        // MERGE3 notices the end of a partition by the multicasts of the other side.
        if cx.group().is_coordinator()
            && cx.ask_below(|reply| Query::HasMulticast(reply)) == Some(true)
        {
            cx.send_urgent(self.heartbeat(None));
        }
    }

    /// Makes sure that this member's multicasts arrive, which sparse heartbeats do not show.
    fn watch_multicast_receivers(&mut self, cx: &mut Cx<'_>) {
        for peer in self.peers.values_mut() {
            peer.expect_reply(cx.running_time(), self.config.timeout);
        }
        self.unchecked_intervals += 1;
        if self.unchecked_intervals == INTERVALS_PER_MULTICAST_CHECK {
            self.unchecked_intervals = 0;
            cx.raise(Dir::Down, FailureEvent::CheckMulticast);
        }
    }

    fn watch_unicast_receiver(&mut self, receiver: Uuid, cx: &Cx<'_>) {
        if let Some(peer) = self.peers.get_mut(&receiver) {
            peer.expect_reply(cx.running_time(), self.config.timeout);
        }
    }

    fn needs_probe(&self, member: Uuid, peer: &Peer, now: Time) -> bool {
        let HeartbeatSettings { timeout, interval, .. } = self.config;
        if self.monitors.is_some() {
            // The response has one interval to prevent a roll call.
            return peer.silence(now) > (timeout / 2).saturating_sub(interval).max(interval);
        }
        // A probe makes an rgroups member check whether its multicasts arrive here.
        let heartbeat = if is_rgroups(member) { peer.multicast } else { peer.any };
        now.since(heartbeat) > timeout / 2
    }

    fn check(&mut self, cx: &mut Cx<'_>) {
        let (by, now) = (cx.local(), cx.running_time());
        let may_suspect = !self.is_roll_call_undecided(now);
        let mut overdue = Vec::new();
        for (m, peer) in &self.peers {
            if self.needs_probe(*m, peer, now) {
                overdue.push(*m);
            }
            let silent = peer.silence(now);
            if may_suspect && silent > self.config.timeout && !self.suspects.contains_key(m) {
                self.suspicions += 1;
                let (member, why) = (*m, Evidence::Silence(silent));
                self.suspects.insert(member, Suspicion { member, by, why });
                cx.trace(|| Trace::UnverifiedSuspicion { member, by, why });
            }
        }
        overdue.retain(|m| !self.suspects.contains_key(m));
        if !overdue.is_empty() {
            cx.raise(Dir::Up, FailureEvent::Probe(overdue));
        }
        if !self.suspects.is_empty() && !report_suspects(&self.suspects, cx) {
            let limit = if self.monitors.is_some() { MAX_LINK_CHECKS } else { usize::MAX };
            let peers = self.suspects.keys().copied().take(limit).collect();
            cx.raise(Dir::Up, FailureEvent::CheckLinks(peers));
        }
    }

    fn schedule(&mut self, cx: &mut Cx<'_>) {
        if self.peers.is_empty() {
            cx.disarm(TICK);
            cx.disarm(CHECK);
        } else {
            cx.arm(TICK, cx.now + self.config.interval);
            self.schedule_check(cx);
        }
    }

    fn schedule_check(&self, cx: &mut Cx<'_>) {
        if let Some(interval) = self.config.check_interval {
            cx.arm(CHECK, cx.now + interval);
        }
    }

    /// Reports the members that have timed out since the last check. Probes and repeated reports
    /// are left to the next heartbeat.
    fn check_between_heartbeats(&mut self, cx: &mut Cx<'_>) {
        let is_new_suspect = |(m, peer): (&Uuid, &Peer)| {
            peer.silence(cx.running_time()) > self.config.timeout && !self.suspects.contains_key(m)
        };
        if self.peers.iter().any(is_new_suspect) {
            self.check(cx);
        }
        self.schedule_check(cx);
    }

    /// Keeps the records of surviving members and treats new members as just seen.
    #[cold]
    fn adopt_view(&mut self, cx: &mut Cx<'_>) {
        let (now, local) = (cx.running_time(), cx.local());
        let members = cx.group().members();
        self.monitors = rings::monitors(local, members, self.config.monitors);
        self.peers.retain(|m, _| cx.is_member(*m));
        self.suspects.retain(|m, _| cx.is_member(*m));
        for m in members.iter().filter(|m| **m != local) {
            let peer =
                self.peers.entry(*m).or_insert(Peer { any: now, multicast: now, watch: None });
            let since = peer.watch.map_or(now, |watch| watch.since);
            if self.monitors.as_ref().is_none_or(|monitors| monitors.contains(m)) {
                peer.watch = Some(Watch { reason: Reason::Heartbeats, since });
            } else if peer.is_watched_for(Reason::Heartbeats) {
                // A former monitor may already have failed.
                peer.watch = Some(Watch { reason: Reason::Reply, since });
            }
        }
        if self.monitors.is_none() {
            self.roll_call = RollCall::Idle;
        }
        if self.peers.is_empty() || cx.armed(TICK).is_none() {
            self.schedule(cx);
        }
    }
}

/// Returns whether `m` is a retransmission. Another member may retransmit a message under its
/// original sender's address, so it proves neither that the original sender is alive nor, to the
/// receivers, that the retransmitting member is.
fn is_retransmission(m: &Message) -> bool {
    m.headers.iter().any(|(_, h)| matches!(h, Header::NakAck(NakAckHeader::XmitRsp(_))))
}

fn is_of_reliable_multicast(m: &Message) -> bool {
    m.headers.iter().any(|(_, h)| matches!(h, Header::NakAck(_)))
}

impl Protocol for FdAll3 {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Both,
                up: Traffic::Both,
                fragment_runs: true,
                events: true,
                deferrable_timers: true,
                ..Interests::default()
            },
            provides: &[Facility::FailureDetection],
            needs_below: &[Facility::Transport],
            needs_above: &[Facility::Membership],
            ..Spec::jgroups(self.config.id)
        }
    }

    fn stop(&mut self, _cx: &mut Cx<'_>) {
        *self = Self::new(self.config);
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if self.monitors.is_none() {
            self.multicast_since_tick |= msg.is_multicast() && !is_retransmission(msg);
        } else if let Some(receiver) = msg.dest.as_ref().and_then(Address::uuid) {
            self.watch_unicast_receiver(receiver, cx);
        } else if !self.multicast_since_tick {
            self.multicast_since_tick = is_of_reliable_multicast(msg);
        }
        Flow::Pass
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        match run.to() {
            None => self.multicast_since_tick = true,
            Some(receiver) if self.monitors.is_some() => self.watch_unicast_receiver(receiver, cx),
            Some(_) => {}
        }
        RunFlow::Pass
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.alive(run.src, run.is_multicast(), cx);
        RunFlow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if self.is_sign_of_life(batch) {
            self.alive(batch.src, batch.multicast, cx);
        }
        if batch.may_have(self.config.id) || batch.may_have(ProtId::FD_ALL3) {
            let src = batch.src;
            batch.retain(|m| {
                if let Some(Extension::RollCall(overdue)) = m.headers.extension_of(ProtId::FD_ALL3)
                {
                    self.on_roll_call(src, overdue, cx);
                    return false;
                }
                let is_heartbeat = m.headers.get(self.config.id).is_some();
                self.heartbeats_received += u64::from(is_heartbeat);
                !is_heartbeat
            });
        }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::View(_))) => self.adopt_view(cx),
            // The probe reveals missing multicasts only if heartbeats are multicast.
            (Dir::Down, Event::Failure(FailureEvent::ProbedBy(member))) => {
                if self.monitors.is_none() && cx.is_member(*member) {
                    cx.raise(Dir::Down, FailureEvent::CheckMulticast);
                }
                return Flow::Stop;
            }
            (Dir::Down, Event::Failure(FailureEvent::Unsuspect(list))) => {
                for m in list {
                    self.suspects.remove(m);
                    if let Some(peer) = self.peers.get_mut(m) {
                        peer.any = cx.running_time();
                    }
                }
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            CHECK => self.check_between_heartbeats(cx),
            START_ROLL_CALL => self.start_roll_call(cx),
            _ => self.tick(cx),
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &crate::Group) -> Option<Replied> {
        match query {
            Query::LastSeen(m, reply) => reply.send(self.peers.get(m)?.any),
            Query::SuspicionDelay(reply) => {
                reply.send(self.config.timeout.saturating_add(self.config.interval))
            }
            Query::Suspects(reply) => reply.send(self.suspects.values().copied().collect()),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("num_heartbeats_sent", self.heartbeats_sent);
        out("num_heartbeats_received", self.heartbeats_received);
        out("num_suspect_events", self.suspicions);
        out("num_roll_calls", self.roll_calls);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.only_members(self.suspects.keys(), "the suspects");
        check.timer(!self.peers.is_empty(), TICK, "heartbeats");
        if !self.peers.is_empty() {
            check.total(self.peers.len() + 1, check.group().members().len(), "monitored members");
        }
        check.only_members(self.monitors.iter().flatten(), "the monitors");
        let is_scheduled = matches!(self.roll_call, RollCall::Scheduled { .. });
        check.timer(is_scheduled, START_ROLL_CALL, "the roll call");
        let is_calling = matches!(self.roll_call, RollCall::Calling { .. });
        let is_watched = |m| self.peers.get(m).is_some_and(|peer| peer.watch.is_some());
        check.require(self.suspects.keys().all(is_watched), "every suspect is watched");
        if check.is_at_rest() {
            let is_called = self.peers.values().any(|peer| peer.is_watched_for(Reason::RollCall));
            check.require(!is_scheduled && !is_calling && !is_called, "no roll call is running");
            check.only_members(self.peers.keys(), "the monitored peers");
            check.empty(self.suspects.len(), "suspects");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{TestStack, id, view};
    use alloc::boxed::Box;
    use core::time::Duration;

    fn member(me: u64) -> TestStack {
        let config = FdAll3Config {
            timeout: Duration::from_secs(4),
            interval: Duration::from_secs(1),
            monitors: 4,
        };
        let mut s = TestStack::new(me, [Box::new(FdAll3::new(config)) as Box<dyn Protocol>].into());
        s.install(view(1, &[1, 2, 3]));
        s.above.lock().unwrap().clear();
        s
    }

    fn heartbeat() -> WireMessage {
        WireMessage::multicast(Body::Empty).with_header(ProtId::FD_ALL3, Header::Heartbeat)
    }

    fn retransmitted(m: WireMessage) -> WireMessage {
        m.with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::XmitRsp(7)))
    }

    fn suspected(s: &TestStack) -> Vec<Uuid> {
        let seen = s.above.lock().unwrap();
        let mut all: Vec<Uuid> = seen
            .iter()
            .filter_map(|(_, e)| match e {
                Event::Failure(FailureEvent::Suspect(l)) => Some(l.iter().map(|s| s.member)),
                _ => None,
            })
            .flatten()
            .collect();
        all.sort();
        all.dedup();
        all
    }

    #[test]
    fn a_silent_member_is_suspected_after_the_timeout() {
        let mut s = member(1);
        for _ in 0..4 {
            s.run(Duration::from_secs(1));
            s.arrive(2, heartbeat());
        }
        assert_eq!(suspected(&s), []);
        s.run(Duration::from_millis(1100));
        assert_eq!(suspected(&s), [id(3)]);
    }

    #[test]
    fn fd_all_checks_the_timeout_between_heartbeats() {
        let [timeout, interval, timeout_check_interval] = [12, 5, 1].map(Duration::from_secs);
        let layer =
            FdAll3::new(FdAllConfig { timeout, interval, timeout_check_interval, monitors: 4 });
        let mut s = TestStack::new(1, [Box::new(layer) as Box<dyn Protocol>].into());
        s.install(view(1, &[1, 2]));
        s.run(Duration::from_millis(12_900));
        assert_eq!(suspected(&s), []);
        s.run(Duration::from_millis(200));
        assert_eq!(suspected(&s), [id(2)]);
        let sent = s.sent();
        assert_eq!(sent.len(), 2);
        assert!(sent.iter().all(|m| m.headers.get(ProtId::FD_ALL) == Some(&Header::Heartbeat)));
    }

    #[test]
    fn only_prospective_coordinator_reports_suspects() {
        let mut s = member(2);
        for _ in 0..6 {
            s.run(Duration::from_secs(1));
            s.arrive(1, heartbeat());
        }
        assert_eq!(suspected(&s), []);
    }

    #[test]
    fn successor_suspects_coordinator_and_others_in_one_event() {
        let mut s = member(2);
        s.run(Duration::from_millis(5100));
        let seen = s.above.lock().unwrap();
        let both = seen.iter().any(|(_, e)| matches!(e, Event::Failure(FailureEvent::Suspect(l)) if l.iter().map(|s| s.member).eq([id(1), id(3)])));
        assert!(both, "{seen:?}");
    }

    #[test]
    fn any_message_is_a_sign_of_life_and_clears_suspicion() {
        let mut s = member(1);
        s.run(Duration::from_millis(5100));
        s.arrive(3, WireMessage::unicast(id(1), Body::Empty));
        let seen = s.above.lock().unwrap();
        assert!(seen.iter().any(
            |(_, e)| matches!(e, Event::Failure(FailureEvent::Unsuspect(l)) if *l == [id(3)])
        ));
    }

    #[test]
    fn retransmission_is_no_sign_of_life() {
        let mut s = member(1);
        for _ in 0..6 {
            s.run(Duration::from_secs(1));
            s.arrive(3, retransmitted(WireMessage::unicast(id(1), Body::Empty)));
            s.arrive(3, retransmitted(WireMessage::multicast(Body::Empty)));
            s.arrive(2, heartbeat());
        }
        assert_eq!(suspected(&s), [id(3)]);
    }

    #[test]
    fn retransmission_does_not_replace_heartbeat() {
        let mut s = member(1);
        s.run(Duration::from_millis(500));
        s.send(retransmitted(WireMessage::multicast(Body::Empty)), None);
        assert_eq!(s.sent().len(), 1);
        s.run(Duration::from_secs(1));
        assert_eq!(s.sent().len(), 1, "the heartbeat");
    }

    #[test]
    fn multicast_replaces_heartbeat() {
        let mut s = member(1);
        s.send(WireMessage::multicast(Body::bytes(&b"x"[..])), None);
        assert_eq!(s.sent().len(), 1);
        s.run(Duration::from_millis(1500));
        assert_eq!(s.sent().len(), 0);
        s.run(Duration::from_secs(1));
        assert_eq!(s.sent().len(), 1);
    }

    #[test]
    fn local_pause_causes_no_suspicion() {
        let mut s = member(1);
        s.now += Duration::from_secs(60);
        s.stack.advance(s.now, false);
        assert_eq!(suspected(&s), []);
        s.run(Duration::from_secs(6));
        assert_eq!(suspected(&s), [id(2), id(3)]);
    }

    #[test]
    fn tick_is_deferred_while_input_is_queued() {
        let mut s = member(1);
        s.now += Duration::from_millis(1000);
        s.stack.advance(s.now, true);
        assert!(s.sent().is_empty(), "the tick is deferred until the input is processed");
    }

    #[test]
    fn rejoined_member_gets_a_fresh_timeout() {
        let mut s = member(1);
        s.run(Duration::from_millis(3900));
        s.install(view(2, &[1, 2]));
        s.install(view(3, &[1, 2, 3]));
        s.arrive(2, heartbeat());
        s.run(Duration::from_millis(2000));
        assert_eq!(suspected(&s), [], "the timeout of member 3 restarts when it rejoins");
    }

    #[test]
    fn single_member_sends_no_heartbeats() {
        let mut s = member(1);
        s.install(view(2, &[1]));
        s.sent();
        s.run(Duration::from_secs(100));
        assert_eq!(s.sent().len(), 0);
    }
}
