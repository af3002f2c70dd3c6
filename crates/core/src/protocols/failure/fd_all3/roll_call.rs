//! Finds all failed members once a [monitor](super::rings) has missed one.
//!
//! In a *roll call*, one member requests a heartbeat from all others in every interval, and monitors
//! them all. An older member that receives the request takes over, as in the bully algorithm
//! (Garcia-Molina, "Elections in a Distributed Computing System", 1982). On each side of a
//! partition, the remaining caller is thus the member that must act on the suspicions.
//!
//! Over TCP each caller needs a connection to every member. In a large view, a member therefore first
//! passes the request to a few older members, its *delegates*, and calls only if none responds.

use super::{FdAll3, Reason, START_ROLL_CALL, Watch};
use crate::types::capabilities::probes_indirectly;
use crate::wire::{Extension, Message};
use crate::{Cx, DropReason, Time, Uuid};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// The maximum number of overdue members that a request lists.
const MAX_LISTED: usize = 16;
/// The view size above which TCP members have delegates.
const DELEGATION_THRESHOLD: usize = 32;
const MAX_DELEGATES: usize = 8;

/// This member's part in roll calls. All times are in running time.
#[derive(Debug, Default)]
pub(super) enum RollCall {
    #[default]
    Idle,
    /// This member will call unless an older one does so first.
    Scheduled {
        /// The members that other callers have listed as overdue.
        overdue: BTreeSet<Uuid>,
        delegates: Vec<Uuid>,
        since: Time,
    },
    Calling {
        since: Time,
    },
    /// An older member is calling.
    Answering {
        until: Time,
    },
}

fn earlier(time: Time, by: Duration) -> Time {
    Time::ZERO + time.since(Time::ZERO + by)
}

impl FdAll3 {
    /// Schedules, repeats or ends this member's roll call. Called once per interval.
    pub(super) fn advance_roll_call(&mut self, cx: &mut Cx<'_>) {
        let now = cx.running_time();
        let overdue = self.overdue(now);
        match self.roll_call {
            RollCall::Calling { since } => {
                if overdue.is_empty() && self.peers.values().all(|peer| peer.any >= since) {
                    self.end_roll_call();
                } else {
                    self.call(&overdue, cx);
                }
            }
            _ if !overdue.is_empty() => self.schedule_roll_call(&[], cx),
            _ => {}
        }
    }

    /// Returns members that have failed to send the heartbeats of half a timeout.
    fn overdue(&self, now: Time) -> Vec<Uuid> {
        let overdue = self.peers.iter().filter(|(_, peer)| {
            !peer.is_watched_for(Reason::Reply) && peer.silence(now) > self.config.timeout / 2
        });
        overdue.map(|(member, _)| *member).take(MAX_LISTED).collect()
    }

    /// Schedules a roll call unless one is running. The delay grows with the rank, so that few
    /// members call at once.
    fn schedule_roll_call(&mut self, listed: &[Uuid], cx: &mut Cx<'_>) {
        let listed = listed.iter().copied().filter(|m| self.peers.contains_key(m));
        match &mut self.roll_call {
            RollCall::Calling { .. } => {}
            RollCall::Answering { until } if cx.running_time() < *until => {}
            RollCall::Scheduled { overdue, .. } => overdue.extend(listed),
            RollCall::Idle | RollCall::Answering { .. } => {
                let (overdue, since): (BTreeSet<Uuid>, _) = (listed.collect(), cx.running_time());
                let rank = cx.group().rank(cx.local()).unwrap_or(0);
                let delegates = self.delegates(rank, cx);
                let mut delay = self.config.interval / 2;
                if delegates.is_empty() {
                    delay = delay / (self.peers.len() as u32 + 1) * rank as u32;
                }
                for delegate in &delegates {
                    let all = overdue.iter().copied().chain(self.overdue(since));
                    let request = Extension::RollCall(all.take(MAX_LISTED).collect());
                    cx.send_urgent(Message::of_extension(*delegate, request));
                }
                self.roll_call = RollCall::Scheduled { overdue, delegates, since };
                cx.arm(START_ROLL_CALL, cx.now + delay);
            }
        }
    }

    /// Returns an older monitor that is alive, or else the members that precede this one.
    fn delegates(&self, rank: usize, cx: &Cx<'_>) -> Vec<Uuid> {
        if self.peers.len() < DELEGATION_THRESHOLD || !cx.has_connections() {
            return Vec::new();
        }
        let older = cx.group().members()[..rank].iter().copied().filter(|m| probes_indirectly(*m));
        let is_live_monitor = |m: &Uuid| {
            self.peers.get(m).is_some_and(|peer| {
                peer.is_watched_for(Reason::Heartbeats)
                    && cx.running_time().since(peer.any) < self.config.interval * 3 / 2
            })
        };
        match older.clone().find(is_live_monitor) {
            Some(monitor) => [monitor].into(),
            None => older.rev().take(MAX_DELEGATES).collect(),
        }
    }

    /// Leaves the roll call to an older member. One lost request does not end the wait.
    fn yield_roll_call(&mut self, now: Time) {
        self.end_roll_call();
        self.roll_call = RollCall::Answering { until: now + self.config.interval * 5 / 2 };
    }

    pub(super) fn start_roll_call(&mut self, cx: &mut Cx<'_>) {
        let RollCall::Scheduled { overdue, delegates, since } = &self.roll_call else { return };
        let now = cx.running_time();
        if delegates.iter().filter_map(|m| self.peers.get(m)).any(|peer| peer.any > *since) {
            return self.yield_roll_call(now);
        }
        let since = earlier(now, self.config.timeout / 2);
        for (_, peer) in self.peers.iter_mut().filter(|(m, _)| overdue.contains(m)) {
            let watch = peer.watch.get_or_insert(Watch { reason: Reason::RollCall, since });
            watch.since = watch.since.min(since);
        }
        self.roll_call = RollCall::Calling { since: now };
        self.roll_calls += 1;
        self.call(&self.overdue(now), cx);
        // Align the checks with the start, so that each request has a whole interval.
        self.send_heartbeats(cx);
        self.schedule(cx);
    }

    /// Sends the requests. They are unicasts, because IP multicast may be what has failed.
    fn call(&mut self, overdue: &[Uuid], cx: &mut Cx<'_>) {
        // The response is due now, like the heartbeat of a monitor that was heard an interval ago.
        let since = earlier(cx.running_time(), self.config.interval);
        for (member, peer) in self.peers.iter_mut().filter(|(m, _)| probes_indirectly(**m)) {
            peer.watch.get_or_insert(Watch { reason: Reason::RollCall, since });
            cx.send_urgent(Message::of_extension(*member, Extension::RollCall(overdue.to_vec())));
        }
    }

    pub(super) fn on_roll_call(&mut self, caller: Uuid, overdue: &[Uuid], cx: &mut Cx<'_>) {
        if !self.peers.contains_key(&caller) {
            return cx.drop_from_peer(DropReason::NotAMember, Some(caller));
        }
        cx.send_urgent(self.heartbeat(Some(caller)));
        if self.monitors.is_none() {
            return;
        }
        if cx.group().rank(caller) < cx.group().rank(cx.local()) {
            self.yield_roll_call(cx.running_time());
        } else {
            self.schedule_roll_call(overdue, cx);
        }
    }

    fn end_roll_call(&mut self) {
        if let RollCall::Calling { .. } = core::mem::replace(&mut self.roll_call, RollCall::Idle) {
            for (member, peer) in &mut self.peers {
                if peer.end_watch(Reason::RollCall) {
                    self.suspects.remove(member);
                }
            }
        }
    }

    /// Returns whether some member has neither answered the roll call nor timed out. New suspicions
    /// wait for it, so that one view excludes all failed members, as with Rapid's cut detection.
    pub(super) fn is_roll_call_undecided(&self, now: Time) -> bool {
        let RollCall::Calling { since } = self.roll_call else { return false };
        self.peers.values().any(|peer| peer.any < since && peer.silence(now) <= self.config.timeout)
    }
}
