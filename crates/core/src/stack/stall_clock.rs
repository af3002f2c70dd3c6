//! A clock that excludes the time during which this process was paused.

use crate::Time;
use core::time::Duration;

/// The shortest delay that counts as a stall. Shorter ones occur on every busy host, and are
/// negligible against timeouts of seconds.
const MIN_STALL: Duration = Duration::from_millis(250);

/// Measures how long the process did not run although a timer was due, because the host was
/// overloaded or the process was suspended.
///
/// The process could not receive during such a stall, so failure detection measures its deadlines
/// on this clock, which extends them by the length of the stall. A process that is always late
/// therefore suspects members correspondingly later.
#[derive(Debug, Default)]
pub(crate) struct StallClock {
    /// The time of the last input.
    last: Time,
    /// The total length of all stalls.
    stalled: Duration,
}

impl StallClock {
    /// Records an input at `now`. `deadline` is that of the earliest timer. Returns the length of
    /// the preceding stall, if there was one.
    pub(super) fn wake(&mut self, now: Time, deadline: Option<Time>) -> Option<Duration> {
        // A timer that was already due at the last input was deferred on purpose, so measure the
        // delay from that input rather than from the deadline.
        let expected = deadline.map_or(now, |d| d.max(self.last));
        self.last = now;
        let late = now.since(expected);
        if late < MIN_STALL {
            return None;
        }
        self.stalled += late;
        Some(late)
    }

    /// Returns the time of the last input, minus all stalls.
    pub(crate) fn time(&self) -> Time {
        Time::ZERO + self.last.since(Time::ZERO + self.stalled)
    }

    pub(super) fn stalled(&self) -> Duration {
        self.stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn stall_clock_does_not_count_stalled_time() {
        let mut a = StallClock::default();
        a.wake(at(1_000), None);
        a.wake(at(2_000), Some(at(2_000)));
        assert_eq!(a.time(), at(2_000));
        assert_eq!(a.wake(at(9_000), Some(at(3_000))), Some(Duration::from_secs(6)));
        assert_eq!((a.time(), a.stalled()), (at(3_000), Duration::from_secs(6)));
    }

    #[test]
    fn idle_time_is_not_a_stall() {
        let mut a = StallClock::default();
        a.wake(at(60_000), None);
        a.wake(at(120_000), Some(at(130_000)));
        assert_eq!((a.time(), a.stalled()), (at(120_000), Duration::ZERO));
    }

    #[test]
    fn deferred_timer_is_not_a_stall() {
        let mut a = StallClock::default();
        for ms in (1_000..3_000).step_by(100) {
            a.wake(at(ms), Some(at(1_000)));
        }
        assert_eq!(a.stalled(), Duration::ZERO);
    }
}
