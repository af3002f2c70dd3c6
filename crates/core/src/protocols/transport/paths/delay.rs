//! Limits the congestion window so that the queue at the bottleneck stays short.
//!
//! A loss-based window alone fills the queue. That delays all traffic on the link, and starves
//! flows that keep little data queued, such as Linux TCP behind a local traffic shaper. The limit
//! therefore shrinks while the queueing delay stays above a target, as in CoDel (RFC 8289).
//!
//! If the delay stays high even at the smallest window, other flows are filling the queue. The
//! target is then raised above their delay, so that this flow competes by loss. Copa (Arun and
//! Balakrishnan, 2018) switches modes for the same reason.
//!
//! The other flows may follow the same rule, as the paths of one sender do. They would outbid each
//! other until the queue delays control traffic by seconds, so the target has a ceiling.
//!
//! The delay may instead be that of a longer route. The path then raises its minimum round-trip time.
//! That could be a mistake, so the target shrinks by the same amount, down to a margin that is much
//! smaller than one reduction. Flows that mistake each other's queue for the route thus cannot outbid
//! each other either, and the next reduction lowers the minimum again.

use super::cubic::MIN_WINDOW;
use super::feedback::Acked;
use super::rtt::Baseline;
use crate::Time;
use core::time::Duration;

/// The target for the queueing delay, unless half the minimum round-trip time or the jitter is longer.
const TARGET: Duration = Duration::from_millis(2);
/// The minimum round-trip time divided by this is the least target after that minimum was raised.
const MARGIN_DIVISOR: u32 = 8;
/// How long the delay must stay above the target. Shorter peaks are bursts or scheduling noise.
const INTERVAL: Duration = Duration::from_millis(20);
/// How long the delay must stay above the target at the smallest window to prove competition.
const COMPETITION_AFTER: Duration = Duration::from_millis(100);
/// The time within which two reductions to the smallest window show that this flow is starved.
const STARVED_WITHIN: Duration = Duration::from_secs(1);
/// How long a raised target applies. The competing flows may have ended by then.
const RAISED_FOR: Duration = Duration::from_secs(20);
/// The ceiling of a raised target. Flows that observe it keep letting the delay fall below it.
const CEILING: Duration = Duration::from_millis(25);
/// How long the delay must stay above [`CEILING`] at the smallest window to prove that a competing
/// flow ignores it.
const FOREIGN_COMPETITION_AFTER: Duration = Duration::from_secs(1);
/// The ceiling beside such a flow.
const FOREIGN_CEILING: Duration = Duration::from_millis(200);
/// The limit that a flow claims when it starts to compete, in smallest windows. The loss-based window
/// may be far too large, because a long queue drops nothing.
const COMPETING_WINDOWS: u64 = 16;

/// What an acknowledgement has shown about the delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A smaller window would remove any excess delay, as far as is known.
    Controlled,
    /// The delay persists at the smallest window, so other flows or a longer route cause it.
    Persistent,
}

/// The delay-based limit of one peer's window.
#[derive(Debug, Default)]
pub(super) struct DelayLimit {
    /// The limit in bytes.
    limit: u64,
    /// The datagram size in bytes, which is the growth per round trip.
    segment: u64,
    state: State,
    /// A raised target and the time at which it expires.
    raised: Option<(Duration, Time)>,
    /// When a reduction last reached the smallest window.
    reached_minimum: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    BelowTarget,
    /// The flow has started to compete in a long queue, and doubles its limit up to `claim` bytes. The
    /// link may instead be so slow that the smallest windows fill it, and `claim` would take seconds.
    Claiming { claim: u64 },
    /// The delay is above the target. Packets sent from `reduce_from` on cause the next reduction.
    AboveTarget { reduce_from: Time },
    /// The delay has been at least `lowest` although the window has been minimal since `since`.
    AtMinimum { since: Time, lowest: Duration },
}

impl DelayLimit {
    pub(super) fn new(segment: u64) -> Self {
        Self { limit: u64::MAX, segment, ..Self::default() }
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit
    }

    /// Raises the target slightly if reductions keep ending at the smallest window. Another flow then
    /// tolerates more delay, for example because it has never seen the queue empty, and would keep
    /// most of the link.
    fn on_minimum_reached(&mut self, target: Duration, now: Time) {
        let previous = self.reached_minimum.replace(now);
        if target <= CEILING && previous.is_some_and(|at| now.since(at) < STARVED_WITHIN) {
            self.raised = Some(((target * 21 / 20).min(CEILING), now + RAISED_FOR));
        }
    }

    /// Handles an acknowledgement. `window` is the window in use, in bytes.
    pub(super) fn on_ack(
        &mut self,
        acked: &Acked,
        baseline: Baseline,
        window: u64,
        now: Time,
    ) -> Verdict {
        let Baseline { min: min_rtt, rise, jitter } = baseline;
        self.raised.take_if(|(_, until)| now >= *until);
        // This target and the ceilings are relative to the lowest round-trip time ever.
        let nominal = self.raised.map_or(TARGET.max((min_rtt - rise) / 2), |(target, _)| target);
        let target = nominal.saturating_sub(rise).max(TARGET).max(min_rtt / MARGIN_DIVISOR);
        let delay = acked.rtt.saturating_sub(min_rtt);
        if delay <= target.max(jitter) {
            if let State::Claiming { claim } = self.state
                && self.limit < claim
            {
                self.limit += acked.bytes.min(window);
                return Verdict::Controlled;
            }
            let additive = self.segment * acked.bytes.min(window) / window;
            // An empty queue shows spare capacity, so grow by an eighth per round trip.
            let growth = if delay < (target / 4).max(jitter / 2) {
                additive.max(acked.bytes / 8)
            } else {
                additive
            };
            self.limit = self.limit.saturating_add(growth);
            self.state = State::BelowTarget;
            return Verdict::Controlled;
        }
        let minimum = MIN_WINDOW.max(2 * self.segment);
        if delay > target + CEILING {
            // A reduction takes two round trips, in which slow start would quadruple a long queue.
            self.limit = self.limit.min(window.max(minimum));
        }
        let mut verdict = Verdict::Controlled;
        self.state = match self.state {
            State::BelowTarget | State::Claiming { .. } => {
                State::AboveTarget { reduce_from: now + INTERVAL }
            }
            waiting @ State::AboveTarget { reduce_from } if acked.sent_after < reduce_from => {
                waiting
            }
            State::AboveTarget { .. } if window > minimum => {
                // Small steps would take many seconds if each waits for such a long round trip.
                let factor = (min_rtt + FOREIGN_CEILING).div_duration_f64(acked.rtt);
                let within_ceiling = (window as f64 * factor) as u64;
                self.limit = (window * 7 / 10).min(within_ceiling).max(minimum);
                if self.limit == minimum {
                    self.on_minimum_reached(nominal, now);
                }
                State::AboveTarget { reduce_from: now }
            }
            State::AboveTarget { .. } => State::AtMinimum { since: now, lowest: delay },
            State::AtMinimum { since, lowest } => {
                let (patience, ceiling) = if nominal < CEILING {
                    (COMPETITION_AFTER, CEILING)
                } else {
                    (FOREIGN_COMPETITION_AFTER, FOREIGN_CEILING)
                };
                if now.since(since) >= patience {
                    verdict = Verdict::Persistent;
                }
                if verdict == Verdict::Controlled || nominal >= ceiling {
                    self.limit = minimum;
                    State::AtMinimum { since, lowest: lowest.min(delay) }
                } else {
                    let lowest = lowest + rise;
                    self.raised = Some(((lowest * 13 / 10).min(ceiling), now + RAISED_FOR));
                    let claim = COMPETING_WINDOWS * minimum;
                    self.limit = if lowest < CEILING { claim } else { minimum };
                    State::Claiming { claim }
                }
            }
        };
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs 500 round trips through a 100 Mbit/s port at which other flows queue `others` bytes.
    /// Returns the average window in use, given a loss-based window of 200 kB.
    fn window_beside(others: u64) -> u64 {
        let (mut limit, mut now) = (DelayLimit::new(1_472), Time::ZERO);
        let mut total = 0;
        for _ in 0..500 {
            let (bytes, sent_after) = (limit.limit().min(200_000), now);
            let rtt = Duration::from_nanos((bytes + others) * 80);
            total += bytes;
            now += rtt;
            let acked =
                Acked { sent_after, rtt, bytes, packets: 0, missing: None, in_flight: bytes };
            limit.on_ack(&acked, Baseline::default(), bytes, now);
        }
        total / 500
    }

    #[test]
    fn flows_on_one_link_do_not_outbid_each_other() {
        let mut limits =
            [20_000, 50_000, 100_000].map(|limit| DelayLimit { limit, ..DelayLimit::new(1_472) });
        let window = |limit: &DelayLimit| limit.limit().min(2_500_000);
        let mut now = Time::ZERO;
        let mut longest = Duration::ZERO;
        while now.since(Time::ZERO) < Duration::from_secs(120) {
            let sent_after = now;
            let rtt = Duration::from_nanos(limits.iter().map(window).sum::<u64>() * 80);
            now += rtt;
            longest = longest.max(rtt);
            for limit in &mut limits {
                let bytes = window(limit);
                let acked =
                    Acked { sent_after, rtt, bytes, packets: 0, missing: None, in_flight: bytes };
                limit.on_ack(&acked, Baseline::default(), bytes, now);
            }
        }
        assert!(longest < Duration::from_millis(60), "{longest:?}");
    }

    #[test]
    fn flows_that_fill_a_slow_link_keep_its_queue_short() {
        // Five flows share 2, 4 or 10 Mbit/s.
        for nanos_per_byte in [4_000, 2_000, 800] {
            let mut limit = DelayLimit { limit: MIN_WINDOW, ..DelayLimit::new(1_472) };
            let mut now = Time::ZERO;
            while now.since(Time::ZERO) < Duration::from_secs(60) {
                let (bytes, sent_after) = (limit.limit(), now);
                let rtt = Duration::from_nanos(5 * bytes * nanos_per_byte);
                assert!(rtt < 2 * FOREIGN_CEILING, "{rtt:?}");
                now += rtt;
                let acked =
                    Acked { sent_after, rtt, bytes, packets: 0, missing: None, in_flight: bytes };
                limit.on_ack(&acked, Baseline::default(), bytes, now);
            }
        }
    }

    #[test]
    fn flow_competes_in_a_long_queue_of_other_traffic() {
        assert!(window_beside(1_000_000) > 50_000, "{}", window_beside(1_000_000));
    }

    #[test]
    fn queue_stays_short_unless_other_flows_fill_it() {
        assert!((MIN_WINDOW..45_000).contains(&window_beside(0)), "{}", window_beside(0));
        assert!(window_beside(200_000) > 50_000, "{}", window_beside(200_000));
    }
}
