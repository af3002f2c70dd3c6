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
//! JGroups member with a longer heartbeat interval (decision 076).

use super::report_suspects;
use crate::stack::protocol::{Facility, Interests, Protocol, Spec, Traffic};
use crate::types::capabilities::is_rgroups;
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Header, Message as WireMessage, ProtId};
use crate::{
    Batch, Cx, Dir, Event, Evidence, FailureEvent, Flow, MembershipEvent, Message, MessageRun,
    Query, Replied, RunFlow, Suspicion, Time, TimerKey, Trace, Uuid, attributes,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

attributes! {
    /// Failure detection by heartbeats (JGroups `FD_ALL3`).
    pub struct FdAll3Config for "FD_ALL3" {
        /// How long a member may be silent before it is suspected. Default 40 s; the presets use
        /// 6.5 s. Must be several times `interval`, so that one lost heartbeat causes no suspicion.
        timeout: Duration = Duration::from_secs(40),
        /// Interval between heartbeats. Default 8 s; the presets use 1 s.
        interval: Duration = Duration::from_secs(8),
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
    }
}

/// The configuration of either protocol.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatSettings {
    name: &'static str,
    id: ProtId,
    timeout: Duration,
    interval: Duration,
    /// The interval of additional checks of the timeout.
    check_interval: Option<Duration>,
}

impl From<FdAll3Config> for HeartbeatSettings {
    fn from(FdAll3Config { timeout, interval }: FdAll3Config) -> Self {
        Self { name: "FD_ALL3", id: ProtId::FD_ALL3, timeout, interval, check_interval: None }
    }
}

impl From<FdAllConfig> for HeartbeatSettings {
    fn from(FdAllConfig { timeout, interval, timeout_check_interval }: FdAllConfig) -> Self {
        let check_interval = Some(timeout_check_interval).filter(|check| *check < interval);
        Self { name: "FD_ALL", id: ProtId::FD_ALL, timeout, interval, check_interval }
    }
}

/// Sends a heartbeat and checks the timeout.
const TICK: TimerKey = TimerKey(0);
/// Only checks the timeout.
const CHECK: TimerKey = TimerKey(1);

/// When the last message of a member arrived, and the last multicast.
#[derive(Clone, Copy, Debug)]
struct LastSeen {
    any: Time,
    multicast: Time,
}

/// The FD_ALL3 or FD_ALL protocol. See the module documentation.
#[derive(Debug)]
pub struct FdAll3 {
    config: HeartbeatSettings,
    /// When a message was last received from each other member, in running time.
    last_seen: BTreeMap<Uuid, LastSeen>,
    suspects: BTreeMap<Uuid, Suspicion>,
    multicast_since_tick: bool,
    heartbeats_sent: u64,
    heartbeats_received: u64,
    suspicions: u64,
}

impl FdAll3 {
    /// Creates the protocol with the given configuration.
    #[must_use]
    pub fn new(config: impl Into<HeartbeatSettings>) -> Self {
        Self {
            config: config.into(),
            last_seen: BTreeMap::new(),
            suspects: BTreeMap::new(),
            multicast_since_tick: false,
            heartbeats_sent: 0,
            heartbeats_received: 0,
            suspicions: 0,
        }
    }

    /// Records a sign of life from `m` and clears any suspicion of it.
    fn alive(&mut self, m: Uuid, multicast: bool, cx: &mut Cx<'_>) {
        let Some(last_seen) = self.last_seen.get_mut(&m) else { return };
        last_seen.any = cx.running_time();
        if multicast {
            last_seen.multicast = last_seen.any;
        }
        if !self.suspects.is_empty() && self.suspects.remove(&m).is_some() {
            cx.raise(Dir::Up, FailureEvent::Unsuspect([m].into()));
        }
    }

    fn tick(&mut self, cx: &mut Cx<'_>) {
        if !core::mem::take(&mut self.multicast_since_tick) {
            self.heartbeats_sent += 1;
            let heartbeat =
                WireMessage::multicast(Body::Empty).with_header(self.config.id, Header::Heartbeat);
            cx.send_down(heartbeat);
        }
        self.check(cx);
        self.schedule(cx);
    }

    fn check(&mut self, cx: &mut Cx<'_>) {
        let by = cx.local();
        let mut overdue = Vec::new();
        for (m, last_seen) in &self.last_seen {
            let silent = cx.running_time().since(last_seen.any);
            // A probe makes an rgroups member check whether its multicasts arrive here.
            let heartbeat = if is_rgroups(*m) { last_seen.multicast } else { last_seen.any };
            if cx.running_time().since(heartbeat) > self.config.timeout / 2 {
                overdue.push(*m);
            }
            if silent > self.config.timeout && !self.suspects.contains_key(m) {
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
            cx.raise(Dir::Up, FailureEvent::CheckLinks(self.suspects.keys().copied().collect()));
        }
    }

    fn schedule(&mut self, cx: &mut Cx<'_>) {
        if self.last_seen.is_empty() {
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
        let is_new_suspect = |(m, seen): (&Uuid, &LastSeen)| {
            cx.running_time().since(seen.any) > self.config.timeout
                && !self.suspects.contains_key(m)
        };
        if self.last_seen.iter().any(is_new_suspect) {
            self.check(cx);
        }
        self.schedule_check(cx);
    }

    /// Keeps the records of surviving members and treats new members as just seen.
    #[cold]
    fn adopt_view(&mut self, cx: &mut Cx<'_>) {
        let (now, local) = (cx.running_time(), cx.local());
        let members: Vec<Uuid> =
            cx.group().members().iter().copied().filter(|m| *m != local).collect();
        self.last_seen.retain(|m, _| members.contains(m));
        self.suspects.retain(|m, _| members.contains(m));
        for m in members {
            self.last_seen.entry(m).or_insert(LastSeen { any: now, multicast: now });
        }
        if self.last_seen.is_empty() || cx.armed(TICK).is_none() {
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

impl Protocol for FdAll3 {
    fn spec(&self) -> Spec {
        Spec {
            name: self.config.name,
            id: Some(self.config.id),
            interests: Interests {
                down: Traffic::Multicast,
                up: Traffic::Both,
                events: true,
                deferrable_timers: true,
                ..Interests::default()
            },
            provides: &[Facility::FailureDetection],
            needs_below: &[Facility::Transport],
            needs_above: &[Facility::Membership],
        }
    }

    fn stop(&mut self, _cx: &mut Cx<'_>) {
        *self = Self::new(self.config);
    }

    fn down(&mut self, msg: &mut Message, _cx: &mut Cx<'_>) -> Flow {
        self.multicast_since_tick |= !is_retransmission(msg);
        Flow::Pass
    }

    fn run_down(&mut self, _run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        self.multicast_since_tick = true;
        RunFlow::Pass
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.alive(run.src, run.is_multicast(), cx);
        RunFlow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if !batch.messages().iter().all(is_retransmission) {
            self.alive(batch.src, batch.multicast, cx);
        }
        if batch.header_ids().intersects(crate::types::batch::ProtIdSet::of(self.config.id)) {
            let before = batch.len();
            batch.retain(|m| m.headers.get(self.config.id).is_none());
            self.heartbeats_received += (before - batch.len()) as u64;
        }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::View(_))) => self.adopt_view(cx),
            (Dir::Down, Event::Failure(FailureEvent::Unsuspect(list))) => {
                for m in list {
                    self.suspects.remove(m);
                    if let Some(last_seen) = self.last_seen.get_mut(m) {
                        last_seen.any = cx.running_time();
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
            _ => self.tick(cx),
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &crate::Group) -> Option<Replied> {
        match query {
            Query::LastSeen(m, reply) => reply.send(self.last_seen.get(m)?.any),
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
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.only_members(self.suspects.keys(), "the suspects");
        check.timer(!self.last_seen.is_empty(), TICK, "heartbeats");
        if !self.last_seen.is_empty() {
            check.total(
                self.last_seen.len() + 1,
                check.group().members().len(),
                "monitored members",
            );
        }
        if check.is_at_rest() {
            check.only_members(self.last_seen.keys(), "the monitored peers");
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
        let config =
            FdAll3Config { timeout: Duration::from_secs(4), interval: Duration::from_secs(1) };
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
        let layer = FdAll3::new(FdAllConfig { timeout, interval, timeout_check_interval });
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
