//! Estimates the round trip to a peer from its answers to pings.
//!
//! The estimate extends timeouts, so it rises quickly and falls slowly. It includes the time for which
//! datagrams wait in queues and for the CPU. No lease depends on it.

use std::time::Duration;

use crate::Time;

/// The most by which a sample raises twice the estimate. One long pause thus adds little to a timeout.
const MAX_JUMP: Duration = Duration::from_millis(500);
/// The minimum interval of samples. After a pause, a peer answers all pings at once.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(40);
/// The highest estimate.
const MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundTrip {
    estimate: Duration,
    next_sample: Time,
}

impl RoundTrip {
    pub(super) fn estimate(self) -> Duration {
        self.estimate
    }

    /// Records the answer to a ping.
    pub(super) fn record(&mut self, sent: Time, now: Time) {
        if now < self.next_sample {
            return;
        }
        self.next_sample = now + SAMPLE_INTERVAL;
        let sample = now.saturating_sub(sent).min(self.estimate * 2 + MAX_JUMP).min(MAX);
        self.estimate = sample.max((self.estimate * 7 + sample) / 8);
    }

    /// Takes over the estimate of the peer.
    pub(super) fn adopt(&mut self, estimate: Duration) {
        self.estimate = estimate.min(MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PING_INTERVAL: Duration = Duration::from_millis(250);

    #[test]
    fn long_round_trip_is_learned_within_a_second() {
        let mut round_trip = RoundTrip::default();
        for sent in (0..4).map(|number| PING_INTERVAL * number) {
            round_trip.record(sent, sent + Duration::from_secs(5));
        }
        assert_eq!(round_trip.estimate(), Duration::from_secs(5));
    }

    #[test]
    fn pause_adds_little_and_is_forgotten() {
        let mut round_trip = RoundTrip::default();
        for sent in (0..40).map(|number| PING_INTERVAL * number) {
            round_trip.record(sent, PING_INTERVAL * 40);
        }
        assert_eq!(round_trip.estimate(), MAX_JUMP);
        for sent in (41..61).map(|number| PING_INTERVAL * number) {
            round_trip.record(sent, sent);
        }
        assert!(round_trip.estimate() < MAX_JUMP / 10);
    }
}
