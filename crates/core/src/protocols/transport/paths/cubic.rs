//! The CUBIC congestion window (RFC 9438), and the detector that separates congestion from random
//! loss.
//!
//! Its feedback comes from the responses to [probes](super).

use super::rtt::RttEstimator;
use crate::Time;
use core::time::Duration;

/// The scale of the cubic function, in segments per second cubed.
const C: f64 = 0.4;
/// The factor by which congestion reduces the window.
const BETA: f64 = 0.7;
/// The growth per round trip, in segments, that matches the average throughput of TCP Reno.
const RENO_GROWTH: f64 = 3.0 * (1.0 - BETA) / (1.0 + BETA);

/// The window before any feedback, in bytes (RFC 9002, section 7.2). The paths of all senders can start
/// together, and their initial windows then wait in the same queues.
pub(super) const INITIAL_WINDOW: u64 = 14_720;
/// The bytes that may always be in flight: two probe intervals. Only the pacer enforces a smaller
/// window, as in Swift (Kumar et al., 2020).
pub(super) const MIN_WINDOW: u64 = 12_000;
/// The number of minimum windows that a short switch queue holds. More senders share them.
const MAX_FULL_SHARES: f64 = 2.0;

/// The congestion window of one peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cubic {
    /// The window in bytes.
    window: f64,
    /// The datagram size in bytes, which is the unit of growth.
    segment: f64,
    /// This sender's fraction of the minimum window, at most 1.
    share: f64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    SlowStart,
    /// Congestion avoidance, since the congestion event at `since`.
    Avoidance {
        since: Time,
        /// The window at the plateau of the cubic function, in bytes.
        w_max: f64,
        /// The time from `since` to the plateau, in seconds.
        k: f64,
        /// The window that TCP Reno would have, in bytes.
        w_reno: f64,
    },
}

impl Cubic {
    /// Creates the window for datagrams of `segment` bytes.
    pub(super) fn new(segment: u64) -> Self {
        let window = INITIAL_WINDOW.max(4 * segment) as f64;
        Self { window, segment: segment as f64, share: 1.0, phase: Phase::SlowStart }
    }

    pub(super) fn window(&self) -> u64 {
        self.window as u64
    }

    /// Divides the minimum window among the members that are sending to the peer.
    pub(super) fn set_senders(&mut self, senders: u8) {
        self.share = (MAX_FULL_SHARES / f64::from(senders)).min(1.0);
        self.window = self.window.max(self.minimum());
    }

    /// Returns whether the peer has so many senders that they share the minimum window.
    pub(super) fn is_incast(&self) -> bool {
        self.share < 1.0
    }

    fn minimum(&self) -> f64 {
        (MIN_WINDOW as f64).max(2.0 * self.segment) * self.share
    }

    /// Returns the unit of growth in bytes. A whole segment would multiply a very small window.
    fn growth_unit(&self) -> f64 {
        self.segment * (self.window / MIN_WINDOW as f64).min(1.0)
    }

    pub(super) fn is_in_slow_start(&self) -> bool {
        matches!(self.phase, Phase::SlowStart)
    }

    /// Probes for the capacity of the path again.
    pub(super) fn restart_slow_start(&mut self) {
        self.phase = Phase::SlowStart;
    }

    /// Grows the window for `bytes` that have left the network. Without `reno_friendly`, only the
    /// cubic function applies, which grows slowly enough for a peer that reports loss late.
    pub(super) fn on_ack(&mut self, bytes: u64, rtt: Duration, reno_friendly: bool, now: Time) {
        let unit = self.growth_unit();
        let Phase::Avoidance { since, w_max, k, w_reno } = &mut self.phase else {
            self.window += bytes as f64;
            return;
        };
        let round_trips = (bytes as f64 / self.window).min(1.0);
        let t = (now.since(*since) + rtt).as_secs_f64() - *k;
        let target = (*w_max + C * t * t * t * unit).clamp(self.window, self.window * 1.5);
        self.window += (target - self.window) * round_trips;
        if reno_friendly {
            let growth = if *w_reno < *w_max { RENO_GROWTH } else { 1.0 };
            *w_reno += growth * unit * round_trips;
            self.window = self.window.max(*w_reno);
        }
    }

    /// Reduces the window after the loss of packets that were sent at `sent_at` or later, unless it
    /// has been reduced since then. `in_use` is the window in bytes that the sender was allowed to
    /// fill. Returns whether the window was reduced.
    pub(super) fn on_congestion(&mut self, sent_at: Time, in_use: u64, now: Time) -> bool {
        let window = self.window.min(in_use as f64);
        let (w_max, factor) = match self.phase {
            // The window has doubled in the round trip that it took to detect the loss.
            Phase::SlowStart => (window * BETA, 0.5),
            Phase::Avoidance { since, .. } if sent_at < since => return false,
            // Fast convergence: yield to a new flow by aiming below the last maximum.
            Phase::Avoidance { w_max, .. } if window < w_max => (window * (1.0 + BETA) / 2.0, BETA),
            Phase::Avoidance { .. } => (window, BETA),
        };
        self.window = (window * factor).max(self.minimum());
        let k = cube_root((w_max - self.window).max(0.0) / (C * self.growth_unit()));
        self.phase = Phase::Avoidance { since: now, w_max, k, w_reno: self.window };
        true
    }
}

/// Computes a cube root by Newton's method, because `core` has none.
fn cube_root(x: f64) -> f64 {
    (0..32).fold(x.max(1.0), |root, _| (2.0 * root + x / (root * root)) / 3.0)
}

/// The fraction of packets that a path may lose without any sign of a queue.
const TOLERATED_LOSS: f64 = 0.05;
/// The number of losses beyond the tolerated fraction that indicates congestion.
const MAX_EXCESS_LOSSES: f64 = 4.0;

/// The queueing delays, as divisors of the minimum round-trip time, that show that the path has a
/// queue, and that it may be full. The second exceeds the delay that a sender's own bursts cause.
const ANY_QUEUE: u32 = 16;
const FULL_QUEUE: u32 = 4;

/// The number of consecutive window reductions without any sign of a queue that show the minimum
/// round-trip time to be that of an empty path.
const REDUCTIONS_TO_TRUST: u32 = 6;

/// Decides whether packet loss indicates congestion.
///
/// A queue overflows only when it is full, so loss indicates congestion if the round-trip time is
/// elevated (as in TCP Veno). A queue can be too short to show in the round-trip time, so loss
/// above a fixed rate does too (as in BBR version 2).
///
/// Other flows may have kept the queue full since the first sample. Unless the minimum round-trip
/// time is too short to hide a queue, every loss therefore counts as congestion at first. If a
/// queue exists, the reductions of this and the other flows make the round-trip time vary.
#[derive(Debug, Default)]
pub(super) struct LossClassifier {
    /// The cumulative sum of the losses in excess of [`TOLERATED_LOSS`]; never negative.
    excess: f64,
    /// The consecutive window reductions without a sign of a queue, up to [`REDUCTIONS_TO_TRUST`].
    reductions: u32,
}

impl LossClassifier {
    /// Records that `lost` of `sent` packets count as lost, on a path with this
    /// [reordering window](super::reordering).
    pub(super) fn is_congestion(
        &mut self,
        sent: u64,
        lost: u64,
        reordering_window: u64,
        rtt: &RttEstimator,
    ) -> bool {
        let reorders = reordering_window > 0;
        if !rtt.may_hide_queue() {
            self.reductions = REDUCTIONS_TO_TRUST;
        }
        let trusted = self.reductions >= REDUCTIONS_TO_TRUST;
        if !trusted && rtt.shows_queueing(ANY_QUEUE, reorders) {
            self.reductions = 0;
        }
        self.excess = (self.excess + lost as f64 - sent as f64 * TOLERATED_LOSS).max(0.0);
        // Reordering hides single losses, and then reveals several at once.
        let max_excess = MAX_EXCESS_LOSSES + reordering_window as f64 / 4.0;
        let congested = lost > 0
            && (!trusted || rtt.shows_queueing(FULL_QUEUE, reorders) || self.excess > max_excess);
        if congested {
            self.excess = 0.0;
        }
        congested
    }

    /// Records a window reduction. Returns whether the recent ones have turned out to be responses
    /// to random loss.
    pub(super) fn on_reduction(&mut self) -> bool {
        let was_trusted = self.reductions >= REDUCTIONS_TO_TRUST;
        self.reductions += u32::from(!was_trusted);
        !was_trusted && self.reductions == REDUCTIONS_TO_TRUST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RTT: Duration = Duration::from_millis(50);

    #[test]
    fn window_is_reduced_once_per_round_trip() {
        let mut cubic = Cubic::new(1_000);
        cubic.on_ack(1_000_000 - INITIAL_WINDOW, RTT, true, Time::ZERO);
        assert!(cubic.on_congestion(Time::ZERO, u64::MAX, Time::ZERO + RTT));
        assert!(!cubic.on_congestion(Time::ZERO + RTT / 2, u64::MAX, Time::ZERO + RTT * 2));
        assert_eq!(cubic.window(), 500_000);
        assert!(cubic.on_congestion(Time::ZERO + RTT, u64::MAX, Time::ZERO + RTT * 2));
        assert_eq!(cubic.window(), 350_000);
    }

    #[test]
    fn window_returns_to_its_plateau_after_k_seconds() {
        let mut cubic = Cubic::new(1_000);
        cubic.on_ack(1_000_000 - INITIAL_WINDOW, RTT, true, Time::ZERO);
        cubic.on_congestion(Time::ZERO, u64::MAX, Time::ZERO);
        // K = cbrt((700 - 500) / 0.4) = 7.9 s.
        for round in 1..=158 {
            cubic.on_ack(cubic.window(), RTT, true, Time::ZERO + RTT * round);
        }
        assert!(cubic.window().abs_diff(700_000) < 1_000, "{cubic:?}");
    }

    #[test]
    fn senders_share_the_minimum_window_only_if_there_are_more_than_two() {
        let mut cubic = Cubic::new(1_000);
        assert!(!cubic.is_incast());
        for (senders, is_incast, minimum) in
            [(1, false, 12_000.0), (4, true, 6_000.0), (2, false, 12_000.0)]
        {
            cubic.set_senders(senders);
            assert_eq!((cubic.is_incast(), cubic.minimum()), (is_incast, minimum), "{senders}");
        }
    }

    fn rtt_of(samples: &[u64]) -> RttEstimator {
        let mut rtt = RttEstimator::default();
        samples.iter().for_each(|micros| rtt.update(Duration::from_micros(*micros), Time::ZERO));
        rtt
    }

    #[test]
    fn sparse_loss_is_congestion_only_with_a_queue() {
        let (idle, queued) = (rtt_of(&[200]), rtt_of(&[200, 5_000]));
        let mut classifier = LossClassifier::default();
        assert!(!(0..1_000).any(|_| classifier.is_congestion(50, 1, 0, &idle)));
        assert!(classifier.is_congestion(50, 1, 0, &queued));
        assert!(!classifier.is_congestion(50, 0, 0, &queued));
        assert!((0..3).any(|_| classifier.is_congestion(50, 5, 0, &idle)));
    }

    #[test]
    fn loss_on_a_long_path_is_congestion_until_the_delay_proves_constant() {
        let (flat, varying) = (rtt_of(&[20_000]), rtt_of(&[14_000, 20_000]));
        let mut classifier = LossClassifier::default();
        for _ in 0..100 {
            assert!(classifier.is_congestion(50, 1, 0, &varying) && !classifier.on_reduction());
        }
        assert!(
            (0..6).any(|_| classifier.is_congestion(50, 1, 0, &flat) && classifier.on_reduction())
        );
        assert!(!classifier.is_congestion(50, 1, 0, &flat));
    }
}
