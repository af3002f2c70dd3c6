//! Converts a caller's clock to this member's, so that a deadline includes the time in transit.
//!
//! A message cannot arrive before it was sent. Its arrival time minus its timestamp is therefore an
//! upper bound of the offset between the two monotonic clocks, and the least such bound is the
//! estimate, as in the base delay of LEDBAT (RFC 6817). The estimate errs towards late deadlines, by the
//! transit time of the fastest message and an allowance for drift.
//!
//! The estimate is too small if the caller's clock has stopped or was slowed. All requests then seem
//! delayed, which triggers a probe. Its round trip gives a lower bound, as in NTP (RFC 5905), and that
//! exposes the error.

use crate::Time;
use core::time::Duration;

/// Two clocks are expected to diverge by one part in this many: twice the frequency tolerance of NTP.
const DRIFT_DIVISOR: i128 = 1_000;
/// The transit time from which a request casts doubt on the estimate.
const SUSPICIOUS_TRANSIT: Duration = Duration::from_millis(20);
/// The least time between two probes of one member.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// What this member knows about the clock of one caller.
#[derive(Debug, Default)]
pub(super) struct PeerClock {
    /// The sample with the least offset, allowing for its age.
    best: Option<Sample>,
    last_probe: Option<Time>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    /// This member's clock minus the caller's, in nanoseconds.
    offset: i128,
    at: Time,
}

fn offset(local: Time, remote: Time) -> i128 {
    i128::from(local.0) - i128::from(remote.0)
}

impl PeerClock {
    fn estimate(&self, now: Time) -> Option<i128> {
        let best = self.best?;
        Some(best.offset + offset(now, best.at) / DRIFT_DIVISOR)
    }

    /// Records a message that was sent at `sent` on the caller's clock, and returns how much longer it
    /// was in transit than the fastest one.
    pub(super) fn observe(&mut self, now: Time, sent: Time) -> Duration {
        let observed = offset(now, sent);
        match self.estimate(now) {
            Some(estimate) if estimate < observed => {
                Duration::from_nanos(u64::try_from(observed - estimate).unwrap_or(u64::MAX))
            }
            Some(_) | None => {
                self.best = Some(Sample { offset: observed, at: now });
                Duration::ZERO
            }
        }
    }

    /// Returns whether a request with this transit time calls for a probe, and records it if so.
    pub(super) fn should_probe(&mut self, now: Time, transit: Duration) -> bool {
        let is_recent = self.last_probe.is_some_and(|at| now.since(at) < PROBE_INTERVAL);
        if transit < SUSPICIOUS_TRANSIT || is_recent {
            return false;
        }
        self.last_probe = Some(now);
        true
    }

    /// Records the reply to the probe that was sent at `asked`. The caller replied at `replied` on its
    /// own clock.
    pub(super) fn on_reply(&mut self, now: Time, asked: Time, replied: Time) {
        let lower_bound = offset(asked, replied);
        if self.estimate(now).is_some_and(|estimate| estimate < lower_bound) {
            self.best = None;
        }
        self.observe(now, replied);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Time {
        Time::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn transit_is_measured_from_the_fastest_message_with_an_allowance_for_drift() {
        for origin in [0, 1_000_000] {
            let mut clock = PeerClock::default();
            assert_eq!(clock.observe(at(5_009), at(origin)), Duration::ZERO);
            assert_eq!(clock.observe(at(6_001), at(origin + 1_000)), Duration::ZERO);
            let transit = clock.observe(at(16_001), at(origin + 7_000));
            assert_eq!(transit, Duration::from_millis(4_000 - 10));
        }
    }

    #[test]
    fn probe_corrects_the_estimate_after_the_callers_clock_has_stopped() {
        let mut clock = PeerClock::default();
        clock.observe(at(1), at(0));
        let transit = clock.observe(at(3_001), at(1_000));
        assert!(clock.should_probe(at(3_001), transit));
        assert!(!clock.should_probe(at(3_002), transit), "a probe has just been sent");
        clock.on_reply(at(3_003), at(3_001), at(1_002));
        assert_eq!(clock.observe(at(3_101), at(1_100)), Duration::ZERO);
    }

    #[test]
    fn delayed_reply_does_not_replace_a_correct_estimate() {
        let mut clock = PeerClock::default();
        clock.observe(at(1), at(0));
        clock.on_reply(at(900), at(100), at(101));
        assert!(clock.observe(at(1_001), at(200)) >= Duration::from_millis(799));
    }

    #[test]
    fn extreme_timestamps_do_not_overflow() {
        let mut clock = PeerClock::default();
        clock.observe(Time::ZERO, Time(u64::MAX));
        assert_eq!(clock.observe(Time(u64::MAX), Time::ZERO), Duration::from_nanos(u64::MAX));
    }
}
