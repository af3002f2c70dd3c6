//! Round-trip time (RTT) estimation, as in RFC 9002, section 5.
//!
//! The samples come from [probes](super), which the peer answers immediately.

use crate::Time;
use core::time::Duration;

/// The probe timeout before the first sample.
const INITIAL_TIMEOUT: Duration = Duration::from_millis(200);
/// The allowance for the time that a peer takes to be scheduled and respond.
const RESPONSE_DELAY: Duration = Duration::from_millis(10);
/// The smallest queueing delay that is distinguishable from scheduling noise.
const MIN_QUEUE_DELAY: Duration = Duration::from_millis(1);
/// The most by which one sample may exceed twice the average. A longer one measures a pause of the
/// peer rather than the network.
const MAX_JUMP: Duration = Duration::from_millis(500);
/// The most by which the average may exceed eight times a sample. A longer average has measured a
/// pause, or a queue that no longer exists.
const MAX_DROP: Duration = Duration::from_millis(200);
/// The ratio of the mean delay that uniform jitter adds to [`Estimate::noise`], rounded up.
const JITTER_PER_NOISE: u32 = 5;
/// The inverse of a sample's weight in [`Estimate::noise`], once there are that many.
const NOISE_SAMPLES: u32 = 16;
/// The length of each of the two periods of a [`RecentMinimum`].
const RECENT_PERIOD: Duration = Duration::from_millis(500);

/// The round-trip time to one peer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RttEstimator(Option<Estimate>);

/// The round-trip time that a path has without a queue.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Baseline {
    pub(super) min: Duration,
    /// By how much `min` has been [raised](RttEstimator::raise_min) above the lowest sample ever.
    pub(super) rise: Duration,
    /// The delay that jitter adds to an average sample.
    pub(super) jitter: Duration,
}

/// The lowest samples of the current and the previous period.
#[derive(Clone, Copy, Debug)]
struct RecentMinimum {
    previous: Duration,
    current: Duration,
    since: Time,
}

impl RecentMinimum {
    fn update(&mut self, sample: Duration, now: Time) {
        if now.since(self.since) >= RECENT_PERIOD {
            *self = Self { previous: self.current, current: sample, since: now };
        }
        self.current = self.current.min(sample);
    }
}

#[derive(Clone, Copy, Debug)]
struct Estimate {
    /// The lowest sample since the minimum was last raised.
    min: Duration,
    /// The lowest sample ever.
    lowest: Duration,
    recent_min: RecentMinimum,
    smoothed: Duration,
    variation: Duration,
    /// The average distance of a sample from the range between its two neighbours. Unlike
    /// `variation`, it is zero while a queue grows or drains.
    noise: Duration,
    /// The number of samples in `noise`, up to [`NOISE_SAMPLES`].
    samples: u32,
    /// The last two samples, latest first.
    recent: [Duration; 2],
}

impl RttEstimator {
    pub(super) fn update(&mut self, sample: Duration, now: Time) {
        // The average would need dozens of samples to forget a pause, so the estimate starts again.
        let Some(e) = self.0.as_mut().filter(|e| e.smoothed <= sample * 8 + MAX_DROP) else {
            let min = self.0.map_or(sample, |e| e.min.min(sample));
            let lowest = self.0.map_or(sample, |e| e.lowest.min(sample));
            let recent_min = RecentMinimum { previous: sample, current: sample, since: now };
            // The first sample can measure a pause too, and would then stall the pacer.
            let smoothed = sample.min(MAX_JUMP);
            let (variation, noise, recent) = (smoothed / 2, Duration::ZERO, [smoothed; 2]);
            self.0 = Some(Estimate {
                min,
                lowest,
                recent_min,
                smoothed,
                variation,
                noise,
                samples: 1,
                recent,
            });
            return;
        };
        let sample = sample.min(e.smoothed * 2 + MAX_JUMP);
        e.min = e.min.min(sample);
        e.lowest = e.lowest.min(sample);
        e.recent_min.update(sample, now);
        e.variation = (e.variation * 3 + e.smoothed.abs_diff(sample)) / 4;
        e.smoothed = (e.smoothed * 7 + sample) / 8;
        let [previous, before] = e.recent;
        let median = previous.clamp(before.min(sample), before.max(sample));
        // A pause of either process must not pass for jitter, so one sample has a limited effect.
        let noise = previous.abs_diff(median).min(e.noise * 4 + MIN_QUEUE_DELAY);
        // A fixed weight would hide most of the jitter of a new path, which would then pass for a queue.
        e.samples = (e.samples + 1).min(NOISE_SAMPLES);
        e.noise = (e.noise * (e.samples - 1) + noise) / e.samples;
        e.recent = [sample, previous];
    }

    /// Returns the delay above the minimum that jitter adds to an average sample.
    pub(super) fn jitter(&self) -> Duration {
        self.0.map_or(Duration::ZERO, |e| e.noise * JITTER_PER_NOISE)
    }

    pub(super) fn smoothed(&self) -> Option<Duration> {
        self.0.map(|e| e.smoothed)
    }

    pub(super) fn min(&self) -> Option<Duration> {
        self.0.map(|e| e.min.min(e.smoothed))
    }

    pub(super) fn baseline(&self) -> Option<Baseline> {
        let min = self.min()?;
        Some(Baseline { min, rise: min.saturating_sub(self.0?.lowest), jitter: self.jitter() })
    }

    /// Replaces the minimum by that of the latest samples, because the route may have become longer (RFC 9002,
    /// section 5.2). Returns whether that makes a difference.
    pub(super) fn raise_min(&mut self) -> bool {
        let Some(e) = &mut self.0 else { return false };
        let recent = e.recent_min.previous.min(e.recent_min.current);
        let has_risen = recent > e.min + MIN_QUEUE_DELAY;
        if has_risen {
            e.min = recent;
        }
        has_risen
    }

    /// Returns how long to wait for the response to a probe.
    pub(super) fn probe_timeout(&self) -> Duration {
        self.0.map_or(INITIAL_TIMEOUT, |e| e.smoothed + e.variation * 4 + RESPONSE_DELAY)
    }

    /// Returns whether even the minimum is long enough to include a standing queue.
    pub(super) fn may_hide_queue(&self) -> bool {
        self.min().is_none_or(|min| min > MIN_QUEUE_DELAY)
    }

    /// Returns whether the latest samples exceed the minimum by more than `1 / divisor` of it,
    /// which shows packets waiting in a queue on the path. A queue keeps packets in order, so on a
    /// path that `reorders`, only the average delay beyond the jitter counts.
    pub(super) fn shows_queueing(&self, divisor: u32, reorders: bool) -> bool {
        self.0.is_some_and(|e| {
            let delay = if reorders {
                e.smoothed.saturating_sub(e.min + self.jitter())
            } else {
                e.recent[0].max(e.recent[1]).saturating_sub(e.min)
            };
            delay > MIN_QUEUE_DELAY.max(e.min / divisor)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_during_the_first_sample_has_a_limited_effect() {
        let mut rtt = RttEstimator::default();
        rtt.update(Duration::from_secs(12), Time::ZERO);
        assert_eq!(rtt.min(), Some(MAX_JUMP));
        assert!(rtt.probe_timeout() < Duration::from_secs(2));
    }

    #[test]
    fn first_sample_after_a_pause_restores_the_estimate() {
        let mut rtt = RttEstimator::default();
        rtt.update(Duration::from_millis(1), Time::ZERO);
        // The peer answers the probes of its pause all at once.
        for age in [8000, 7990, 7970, 7930, 7850, 7700, 7400, 6800, 5800, 4800, 3800] {
            rtt.update(Duration::from_millis(age), Time::ZERO);
        }
        rtt.update(Duration::from_millis(2), Time::ZERO);
        assert!(rtt.probe_timeout() < Duration::from_millis(20));
        assert_eq!(rtt.min(), Some(Duration::from_millis(1)));
    }

    #[test]
    fn long_round_trip_is_learned_from_further_samples() {
        let mut rtt = RttEstimator::default();
        for _ in 0..40 {
            rtt.update(Duration::from_millis(900), Time::ZERO);
        }
        assert!(rtt.min() > Some(Duration::from_millis(890)));
        assert!(!rtt.shows_queueing(8, false));
    }
}
