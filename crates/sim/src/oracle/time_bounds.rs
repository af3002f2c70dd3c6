//! The time bounds of the invariants, derived from the timeouts of a stack.
//!
//! A *time bound* is the longest that an activity may take in a simulated run without faults.

use rgroups_core::Duration;

/// The timeouts of the stack and the latency of the network in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeBounds {
    /// The maximum one-way latency of a packet, including all delays.
    pub one_way_latency: Duration,
    /// The maximum time from a member's failure to its verified suspicion. It covers the heartbeat
    /// interval, the failure detector's timeout and verification.
    pub detection: Duration,
    /// The minimum time for which a suspect is probed (`VERIFY_SUSPECT2.timeout`).
    pub verification: Duration,
    /// The maximum delay before reconnecting to a peer.
    pub reconnection: Duration,
    /// `GMS.view_ack_collection_timeout`.
    pub view_ack_timeout: Duration,
    /// `GMS.join_timeout`, which is also the discovery timeout.
    pub join: Duration,
    /// `MERGE3.max_interval`.
    pub merge_interval: Duration,
    /// `GMS.merge_timeout`.
    pub merge_timeout: Duration,
    /// The retransmission interval of multicasts or of unicasts, whichever is longer.
    pub retransmission: Duration,
    /// The time that a receiver's link needs for the payload that flow control lets all members have in
    /// flight, or zero if the link has no rate.
    pub backlog: Duration,
    /// The maximum time for which a synchronous view change holds back multicasts: three times
    /// `GMS.view_synchrony_timeout`, or zero without view synchrony.
    pub max_multicast_hold: Duration,
}

impl TimeBounds {
    /// Returns the maximum time from a failure to a view without the failed member.
    #[must_use]
    pub fn view_change(&self) -> Duration {
        self.detection + self.view_ack_timeout + self.one_way_latency * 4
    }

    /// Returns the maximum time from the end of all faults to a single view.
    #[must_use]
    pub fn merge(&self) -> Duration {
        self.merge_interval * 3 + self.merge_timeout + self.view_change()
    }

    /// Returns the maximum time from the admission of a message to its delivery. It allows for ten
    /// retransmissions or, if that takes longer, for the backlog with its headers and losses.
    #[must_use]
    pub fn delivery(&self, multicast: bool) -> Duration {
        let hold = if multicast { self.max_multicast_hold } else { Duration::ZERO };
        (self.retransmission * 10).max(self.backlog * 2) + self.one_way_latency * 4 + hold
    }

    /// Returns the maximum time from the start of a process to its first view, provided that a
    /// coordinator responds.
    #[must_use]
    pub fn joining(&self) -> Duration {
        self.join + self.one_way_latency * 4
    }
}
