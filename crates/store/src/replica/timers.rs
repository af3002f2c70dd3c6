//! Decides when a follower campaigns, and when a leader steps down.
//!
//! openraft's timeouts are fixed, and its leader refuses writes once a round trip exceeds them. They
//! are therefore set far above these timers, which add the measured round trip and sync time to every
//! wait for a response. A follower waits for no response: heartbeats leave at a fixed interval. It
//! adds only one round trip, because a path with a long one delivers them irregularly.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::ServerState;
use openraft_rt_tokio::TokioInstant;

use super::types::{RaftMetrics, Vote};
use crate::{Config, Time, lock, runtime};

/// The number of syncs from a vote to the first commit: the vote and its confirmation at both voters.
const SYNCS_PER_ELECTION: u32 = 4;

/// How many times longer a leader waits for an acknowledgement while it hears a majority. A queue that
/// fills up delays the acknowledgements before any response has measured it.
const PATIENCE_WHILE_HEARD: u32 = 4;

/// The start and the end of the latest vote request or heartbeat that was answered.
#[derive(Clone, Debug, Default)]
pub(super) struct RoundTrip(Arc<Mutex<(Time, Time)>>);

impl RoundTrip {
    pub(super) fn record(&self, sent_at: Time, answered_at: Time) {
        *lock(&self.0) = (sent_at, answered_at);
    }

    /// Returns the duration of the call, or zero if it began before `start`.
    fn since(&self, start: Time) -> Duration {
        let (sent_at, answered_at) = *lock(&self.0);
        if sent_at < start { Duration::ZERO } else { answered_at.saturating_sub(sent_at) }
    }
}

/// What slows the exchanges of a node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delays {
    pub(super) sync_time: Duration,
    /// The round trip of the pings to the leader.
    pub(super) to_leader: Duration,
    /// The longest round trip of the pings to a reachable voter.
    pub(super) to_voters: Duration,
}

/// What a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// The next request of the leader with this vote.
    Heartbeat(Vote),
    /// The result of an election.
    Election,
    /// As the leader: a majority's acknowledgement of a request that was sent after this one.
    Acknowledgement(Option<TokioInstant>),
}

/// What a node does when its wait has timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeout {
    Campaign,
    StepDown,
}

#[derive(Debug)]
pub(super) struct Timers {
    election_timeout: Duration,
    silence: Duration,
    round_trip: RoundTrip,
    wait: Wait,
    since: Time,
    /// The random factor of the election timeout, in percent.
    jitter: u32,
    /// The node's vote at the last poll.
    vote: Option<Vote>,
    /// When the process last continued after a pause.
    resumed_at: Time,
}

/// Draws a factor that, with the interval between two polls, stays below 200 percent.
fn jitter() -> u32 {
    100 + (runtime::random() % 80) as u32
}

impl Timers {
    pub(super) fn new(config: &Config, round_trip: RoundTrip, now: Time) -> Self {
        Self {
            election_timeout: config.election_timeout,
            silence: config.silence(),
            round_trip,
            wait: Wait::Election,
            since: now,
            jitter: jitter(),
            vote: None,
            resumed_at: now,
        }
    }

    fn begin(&mut self, wait: Wait, now: Time) {
        self.wait = wait;
        self.since = now;
    }

    /// Notes a request of the leader that has `vote`.
    pub(super) fn hear_leader(&mut self, vote: Vote, now: Time) {
        self.begin(Wait::Heartbeat(vote), now);
    }

    /// Notes that an election begins.
    pub(super) fn await_election(&mut self, now: Time) {
        self.jitter = jitter();
        self.begin(Wait::Election, now);
    }

    /// Restarts the wait after a pause of this process, which says nothing about the other voters.
    pub(super) fn resume(&mut self, now: Time) {
        self.since = now;
        self.resumed_at = now;
    }

    /// Returns whether this node follows a leader that is not silent.
    pub(super) fn follows_leader(&self, now: Time) -> bool {
        matches!(self.wait, Wait::Heartbeat(_)) && now < self.since + self.silence
    }

    /// Returns the time that the network and the disks add to an election.
    pub(super) fn allowance(&self, delays: Delays) -> Duration {
        // A call includes the other voter's sync, but a node that has only followed has made none.
        let round_trip = self.round_trip.since(self.resumed_at).max(delays.to_voters);
        round_trip * 2 + delays.sync_time * SYNCS_PER_ELECTION
    }

    /// Follows the state of the node, and returns what is due.
    pub(super) fn poll(
        &mut self,
        metrics: &RaftMetrics,
        delays: Delays,
        hears_majority: bool,
        now: Time,
    ) -> Option<Timeout> {
        let has_voted = self.vote.replace(metrics.vote) != Some(metrics.vote);
        let allowance = self.allowance(delays);
        if metrics.membership_config.voter_ids().eq([metrics.id]) {
            // openraft elects a sole voter at once.
            self.since = now;
            return None;
        }
        if metrics.state == ServerState::Leader {
            let wait = Wait::Acknowledgement(metrics.last_quorum_acked.as_deref().copied());
            if has_voted || wait != self.wait {
                self.begin(wait, now);
            }
            // A round trip that grows suddenly is not measured until its first response arrives.
            let patience = if hears_majority { PATIENCE_WHILE_HEARD } else { 1 };
            if now < self.since + self.silence * 2 * patience + allowance {
                return None;
            }
            self.since = now;
            return Some(Timeout::StepDown);
        }
        let timeout = match self.wait {
            Wait::Heartbeat(leader) if leader >= metrics.vote => {
                self.silence + delays.to_leader + self.election_timeout * self.jitter / 100
            }
            Wait::Election if !has_voted => (self.election_timeout + allowance) * self.jitter / 100,
            Wait::Heartbeat(_) | Wait::Election | Wait::Acknowledgement(_) => {
                self.await_election(now);
                return None;
            }
        };
        if now < self.since + timeout {
            return None;
        }
        self.await_election(now);
        Some(Timeout::Campaign)
    }
}
