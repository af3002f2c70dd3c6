//! Bounds the time for which liveness timers are deferred while input is pending.
//!
//! A turn processes a bounded amount of input. The remaining input may contain the very message
//! whose absence a timer would detect, so such timers are deferred. Under continuous load, however,
//! the member would then never send a heartbeat or exclude a crashed peer. The timers therefore
//! fire after [`MAX_DEFERRAL`], by which time the input that was queued when they expired has been
//! read.

use rgroups_core::Time;
use std::time::Duration;

/// Maximum time for which timers are deferred.
const MAX_DEFERRAL: Duration = Duration::from_secs(2);

/// Tracks how long input has been continuously pending. `since` is the time of the first of the
/// consecutive turns that each left input unprocessed.
#[derive(Debug, Default)]
pub(super) struct TimerDeferral {
    since: Option<Time>,
}

impl TimerDeferral {
    /// Returns whether timers are deferred in this turn. `input_left` is whether input is still
    /// pending.
    pub(super) fn should_defer(&mut self, now: Time, input_left: bool) -> bool {
        if !input_left {
            self.since = None;
            return false;
        }
        let since = *self.since.get_or_insert(now);
        let expired = now.since(since) >= MAX_DEFERRAL;
        if expired {
            self.since = None;
        }
        !expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuous_input_does_not_starve_timers() {
        let mut p = TimerDeferral::default();
        let at = |ms| Time::ZERO + Duration::from_millis(ms);
        assert!(p.should_defer(at(0), true));
        assert!(p.should_defer(at(1_999), true));
        assert!(!p.should_defer(at(2_000), true));
        assert!(p.should_defer(at(2_001), true), "the next deferral starts");
        assert!(!p.should_defer(at(2_002), false));
        assert!(p.should_defer(at(4_003), true), "a pause resets the deferral");
    }
}
